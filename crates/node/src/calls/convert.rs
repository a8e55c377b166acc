//! Converts the state to protocol types, for both queries and actions. Nothing here reads the store or waits.

pub(crate) mod dead_letters;
pub(crate) mod history;
pub(crate) mod interfaces;
pub(crate) mod messages;
pub(crate) mod results;
