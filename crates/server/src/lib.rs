//! Code that Ordo's long-running programs, such as the node and the gateway, share: configuration, HTTP, TLS and
//! metrics.
//!
//! This crate defines no route, metric or configuration key of a program: each program declares its own.

pub mod config;
pub mod http;
pub mod http_content;
mod metrics;
pub mod oidc;
pub mod tls;
