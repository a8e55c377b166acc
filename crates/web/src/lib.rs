//! Ordo's HTTP API and web console.
//!
//! The server is a client of the cluster like any other, and has no privileges of its own: it passes each caller's
//! token to the nodes, which authorize and audit the call. If they require no roles, the server checks the token itself.
//! [`start`] runs the server with a [`Config`].

mod admission;
mod api;
mod app;
mod body;
pub mod config;
mod console;
mod error;
mod guard;
mod health;
mod login;
mod places;
mod problem;
mod server;
mod session;

pub use api::openapi;
pub use config::Config;
pub use error::StartError;
pub use server::{Server, check, start};
