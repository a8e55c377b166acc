//! Turns values into text and back, without I/O: tables, escaping, and the written form of keys and time spans.
//!
//! This crate is separate from `ordo-operations`, so that the demos and the benchmark need not wait for that large crate
//! to compile.

pub mod escape;
mod layout;
pub mod values;

pub use layout::{Card, Row, TableInParts, grid, properties, table};
