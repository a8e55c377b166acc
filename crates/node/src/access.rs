//! Authenticates callers and checks their roles, against a copy of the replicated tokens and grants.
//!
//! `services::authorize` admits each call by the table in [`permissions`] and attaches its [`Caller`]. The services
//! check the interfaces that a request or a frame names.

mod caller;
mod denials;
mod gate;
mod oidc;
pub(crate) mod permissions;
mod restores;
mod usage;

pub(crate) use caller::{Caller, Credential, not_current};
pub(crate) use gate::Gate;
pub use oidc::reload_provider_keys;
