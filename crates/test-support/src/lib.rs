//! Fakes and helpers that tests, benchmarks, simulations and fuzz targets share. The `ordo` program never depends on
//! this crate.
//!
//! | Item | Feature | Purpose |
//! | --- | --- | --- |
//! | `state_machine` | | a reference model of the state machine, a command generator and a scenario language |
//! | `commands` | | builders of common commands and entries |
//! | `traffic` | | the log entries of a busy cluster, for benchmarks |
//! | `mllp_cases` | | messages and replies with unusual framing or encoding |
//! | `damage` | `wire` | corrupted protobuf messages |
//! | `by_prost` | `storage`, `wire` | a reference codec for log entries |
//! | `MemDisk`, `MemoryState` | `storage` | the log's disk and the state's engine in memory, with crashes and faults |
//! | `scripted_node` | `client` | a gRPC server whose responses a test scripts |
//! | `waiting` | `waiting` | bounded waiting for a condition |
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
#![allow(missing_docs, reason = "test code, which is public only to be shared")]

#[cfg(all(feature = "storage", feature = "wire"))]
pub mod by_prost;
pub mod commands;
#[cfg(feature = "wire")]
pub mod damage;
#[cfg(feature = "storage")]
mod mem_disk;
#[cfg(feature = "storage")]
mod memory_state;
pub mod mllp_cases;
#[cfg(feature = "client")]
pub mod scripted_node;
pub mod state_machine;
pub mod traffic;
#[cfg(feature = "waiting")]
pub mod waiting;

#[cfg(feature = "storage")]
pub use mem_disk::MemDisk;
#[cfg(feature = "storage")]
pub use memory_state::{FlawedOperation, MemoryRows, MemoryState};
