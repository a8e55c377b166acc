//! Checks that the cursor of a watch or of the audit trail is still valid after any restores since the cursor was
//! issued.

use ordo_core::{Incarnation, RestorePoint, State};
use ordo_wire::status::Failure;
use ordo_wire::v1::Reason;
use std::fmt::Display;

/// Checks that no restore has discarded history up to the cursor at `place`, which was issued in the incarnation
/// `given`.
///
/// `shared` returns the last position that the histories before and after a restore have in common, or the very
/// beginning if passed `None`. `field` and `text` are for error messages: `field` names the request's field, and `text`
/// formats a cursor.
pub(crate) fn check<P: Copy + Ord, T: Display>(
    state: &State,
    field: &str,
    (given, place): (Incarnation, P),
    shared: impl Fn(Option<&RestorePoint>) -> P,
    text: impl Fn(Incarnation, P) -> T,
) -> Result<(), Failure> {
    let current = state.incarnation();
    // A restore point with log index 0 marks a fork, with which the current history shares nothing.
    let restore = state
        .restore_after(given)
        .filter(|restore| restore.log_index > 0);
    let cursor = text(given, place);
    let shared = shared(restore);
    if given > current {
        let text = format!(
            "the cursor {cursor} is of incarnation {given}, and this node has {current}; use a node of the restored \
             cluster, or check that the cursor belongs to this one"
        );
        return Err(Failure::field(field, text));
    }
    if given == current || place <= shared {
        return Ok(());
    }
    let next = text(current, shared);
    let text = match restore {
        Some(_) => format!(
            "the cursor {cursor} is beyond what the cluster was restored to, so what was read after {} is lost; to \
             accept this, continue from the cursor {next}",
            text(given, shared)
        ),
        None => format!(
            "the cursor {cursor} is from another restore, or from nodes that were reverted or cloned; to read again \
             all that is kept, continue from the cursor {next}"
        ),
    };
    Err(Failure::new(Reason::Restored, text))
}
