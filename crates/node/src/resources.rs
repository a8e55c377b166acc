//! Tracks the memory and disk usage of this node and the others, and decides how much ingest that allows.

pub mod admission;
pub(crate) mod cluster;
pub(crate) mod disk_space;
pub(crate) mod id_claims;
pub(crate) mod memory;
pub(crate) mod monitor;
