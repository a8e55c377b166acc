//! Helpers that the pages about messages, dead letters and holds share with the actions.

use axum::http::StatusCode;
use axum::response::{IntoResponse, Redirect, Response};
use ordo_client::proto::{DeadLetter, Role};
use ordo_client::{Admin, CallError};

use crate::console::{PageFailure, link};
use crate::session::Visitor;

/// Maximum number of exact reason texts that are listed under each group of dead letters or holds. The page of dead
/// letters lifts this limit when it shows only one group.
pub(super) const EXACT_REASONS_MAX: usize = 5;

/// Returns an admin client whose responses omit message contents, so that ordinary reads write no audit row.
pub(super) fn admin_without_contents(visitor: &Visitor) -> Admin {
    visitor.admin().without_contents()
}

/// Fails with 403 unless the user has `role` on `interface`. This check only gives an early error; the nodes enforce
/// the roles.
pub(super) fn require_role(
    visitor: &Visitor,
    role: Role,
    interface: &str,
) -> Result<(), PageFailure> {
    if visitor.may(role, interface) {
        return Ok(());
    }
    let role = ordo_operations::word(role.as_str_name(), "ROLE_");
    let text = format!("This needs the role {role} on interface {interface}.");
    Err(PageFailure::new(StatusCode::FORBIDDEN, text))
}

/// Redirects to `address`, or renders the error page if `address` is an error.
pub(super) fn redirect(visitor: &Visitor, address: Result<String, PageFailure>) -> Response {
    match address {
        Ok(address) => Redirect::to(&address).into_response(),
        Err(failure) => failure.into_page().render(visitor),
    }
}

/// Builds the 410 error for a URL whose id refers to a value that the session does not hold. `what` names the value,
/// such as "search".
pub(super) fn expired_error(what: &str) -> PageFailure {
    let text = format!(
        "This {what} belongs to another session, or has been replaced by newer ones. Start it again."
    );
    PageFailure::new(StatusCode::GONE, text)
}

pub(super) fn message_link(interface: &str, sequence: u64) -> String {
    let sequence = sequence.to_string();
    link(
        "/message",
        &[("interface", interface), ("sequence", &sequence)],
    )
}

/// Returns the dead letters of one sequence: one if the message failed in a stage, or one for each destination that
/// refused the message.
pub(super) async fn dead_letters_of(
    admin: &Admin,
    interface: &str,
    sequence: u64,
) -> Result<Vec<DeadLetter>, CallError> {
    let page = admin.list_dead_letters(interface, sequence.saturating_sub(1), 1);
    let mut dead_letters = page.await?.dead_letters;
    // Omit a dead letter that is being redriven in place (under the same sequence), because it no longer describes the
    // message's current state.
    dead_letters.retain(|dead_letter| {
        dead_letter.sequence == sequence && dead_letter.redriven_as != sequence
    });
    Ok(dead_letters)
}
