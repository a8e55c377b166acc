//! Code that the commands of `ordo` share with the demos and the benchmark: global arguments, contexts, output, exit
//! statuses, signals, and a cluster of local node processes.
//!
//! This crate does not depend on `ordo-node`, so that the crates built on it compile in parallel with the node.

pub mod args;
pub mod connection;
pub mod contexts;
pub mod exit;
pub mod files;
pub mod nodes;
pub mod output;
pub mod shutdown;
