//! Short ids for the exact reason texts of failures. Unlike the text, an id can be used in a URL or on a command line.

use uuid::Uuid;

/// Separates the id of a dead letter group from the id of one reason in that group, as in `3fa85f645717.9c1d22ab33ef`.
pub const SEPARATOR: char = '.';

/// Returns the id of a reason text: twelve hexadecimal digits, the same on every node and client.
#[must_use]
pub fn of(reason: &str) -> String {
    let hash = Uuid::new_v5(&Uuid::NAMESPACE_OID, reason.as_bytes());
    format!("{:012x}", hash.as_u128() >> 80)
}

/// Returns the id for those dead letters of `group` that have exactly this reason.
#[must_use]
pub fn within(group: &str, reason: &str) -> String {
    format!("{group}{SEPARATOR}{}", of(reason))
}
