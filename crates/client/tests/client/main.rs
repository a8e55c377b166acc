//! The client library against nodes that do what a test tells them.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod admin;
mod consumer;
mod credentials;
mod incarnation;
mod producer;
mod support;
mod tls;
mod worker;

#[path = "../../examples/worker.rs"]
#[allow(dead_code, reason = "only the example's test runs here")]
mod worker_example;
