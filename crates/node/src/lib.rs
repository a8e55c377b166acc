//! A node of an Ordo cluster: consensus, the gRPC services, and the leader's scheduling of work and deliveries.
//!
//! [`serve()`] runs a whole node. [`start()`] does so with injected connections, clock and randomness (the *seams*),
//! for tests and simulations. The log writer and the state machine have their own threads. By default everything else
//! runs on the caller's runtime; on up to two cores, a `current_thread` runtime is best.
//!
//! The top-level modules are layered, and `layers.rs` lists their order.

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
