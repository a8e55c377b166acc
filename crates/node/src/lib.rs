//! A node of an Ordo cluster: consensus, services, and the leader's work between two entries.
//!
//! [`serve()`] runs a whole node; [`start()`] does the same with the seams (connections,
//! clock, randomness) given, for tests and simulations. By default everything but the log's writer and the state
//! machine, which have threads of their own, runs on the runtime it is called from: a `current_thread` one is best on
//! up to two cores.

pub mod admission;
mod cluster_resources;
pub mod components;
pub mod config;
pub mod context;
mod disk_space;
pub mod error;
pub mod identity;
pub mod leader;
pub mod level;
mod limits;
pub mod membership;
mod memory;
pub mod metrics;
pub mod net;
pub mod proposer;
pub mod raft;
mod request_limiter;
mod resource_monitor;
pub mod serve;
pub mod services;
#[cfg(test)]
mod test_state;
mod write_backpressure;

pub use components::Components;
pub use config::{Config, ConfigErrors, Overrides};
pub use error::ServeError;
pub use serve::{Seams, ServeHandle, SimulatedStorage, abort_on_panic, serve, start, start_with};
