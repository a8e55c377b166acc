//! Helpers for tests of the state machine: a map-backed store, a naive reference model, a test bench that runs them in
//! lockstep with the real state machine, and a small scenario language.

pub mod bench;
pub mod chains;
pub mod compare;
pub mod compare_store;
pub mod compare_watch;
pub mod driver;
pub mod driver_commands;
pub mod driver_repairs;
pub mod driver_reports;
pub mod key_order;
mod levels;
pub mod model;
pub mod model_commands;
pub mod model_delivery;
pub mod model_holds;
pub mod model_orders;
pub mod model_rejections;
mod model_release;
pub mod model_repair;
pub mod model_reports;
pub mod model_watch;
pub mod ops;
pub mod scenario;
pub mod scenario_config;
pub mod scenario_questions;
pub mod scenario_watch;
pub mod store;
pub mod watched;
