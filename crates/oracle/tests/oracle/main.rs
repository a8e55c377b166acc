//! The checks against correct and broken histories, and the actors against a real node.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
#![allow(
    clippy::ptr_arg,
    reason = "all mutations have one type, and some add events"
)]

mod access;
mod actors;
mod decisions;
mod disaster;
mod generated;
mod keys;
mod mutations;
mod questions;
mod scenario;
mod sequential;
mod small;
