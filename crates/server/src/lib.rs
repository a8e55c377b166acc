//! What Ordo's long-running programs, the node and the gateway, share.
//!
//! This crate knows no route, metric or configuration key: each program declares its own.

pub mod config;
pub mod http;
pub mod http_content;
mod metrics;
pub mod oidc;
pub mod tls;
