//! Tests of the log and the state store, on real and on simulated disks. One program, so that the dependencies are
//! built once.
#![allow(clippy::unwrap_used, reason = "tests")]

mod access;
mod backup;
mod earlier_entries;
mod earlier_level;
mod earlier_version;
mod kept_headers;
mod log_crash;
mod log_damage;
mod log_files;
mod log_suite;
mod log_support;
mod openraft_suite;
mod questions;
mod requested_hash;
mod state_crash;
mod state_flush;
mod state_snapshot;
mod state_store;
mod state_support;
