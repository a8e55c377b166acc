//! A node of an Ordo cluster: consensus, services, and the leader's work between two entries.
//!
//! [`serve()`] runs a whole node; [`start()`] does the same with the seams (connections,
//! clock, randomness) given, for tests and simulations. By default everything but the log's writer and the state
//! machine, which have threads of their own, runs on the runtime it is called from: a `current_thread` one is best on
//! up to two cores.
//!
//! Imports between the top-level modules run one way; `layers.rs` has the order.

mod access;
mod backup;
mod backup_status;
mod calls;
mod checks;
pub mod components;
pub mod config;
pub mod context;
mod divergence;
pub mod error;
mod fixed_map;
pub mod identity;
mod ids;
#[cfg(test)]
mod layers;
pub mod leader;
pub mod level;
mod limits;
mod log_throttle;
pub mod membership;
pub mod metrics;
mod overview;
pub mod proposer;
mod queries;
pub mod raft;
pub mod recovery;
mod repairs;
pub mod resources;
pub mod restore;
mod search;
pub mod serve;
pub mod services;
#[cfg(test)]
mod test_state;
pub mod transport;

pub use access::reload_provider_keys;
pub use components::Components;
pub use config::{Config, ConfigErrors, Overrides};
pub use error::ServeError;
pub use serve::{Seams, ServeHandle, SimulatedStorage, abort_on_panic, serve, start, start_with};
