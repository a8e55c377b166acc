//! Converts the state to its form in the protocol, for both queries and actions. Nothing here reads the store or waits.

pub(super) mod dead_letters;
pub(super) mod history;
pub(super) mod interfaces;
pub(super) mod messages;
pub(super) mod results;
