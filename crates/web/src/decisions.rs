//! The console's pages about messages, dead letters and holds, and every change that it makes.

mod actions;
mod browse;
mod content;
mod dead_letters;
mod diff;
mod download;
mod editable;
mod holds;
mod message;
mod repairs;
mod revealed;
mod search;
mod selection;
mod timeline;

use axum::Router;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::{get, post};
use ordo_client::proto::{DeadLetter, Role};
use ordo_client::{Admin, CallError};

use crate::app::App;
use crate::console::{Failure, link};
use crate::session::Visitor;

/// Exact reasons that are shown for each of several groups.
const EXACT_REASONS_MAX: usize = 5;

pub(crate) fn routes() -> Router<App> {
    Router::new()
        .route("/search", get(search::show).post(search::start))
        .route("/message", get(message::show).post(message::reveal))
        .route("/message/download", post(download::send))
        .route("/dead-letters", get(dead_letters::show))
        .route("/dead-letters.csv", get(dead_letters::export))
        .route("/holds", get(holds::show))
        .route("/repairs", get(repairs::show))
        .merge(actions::routes())
        .merge(browse::routes())
}

/// Calls that return no contents, and so leave no audit row.
fn masked(visitor: &Visitor) -> Admin {
    visitor.admin().without_contents()
}

/// Refuses early what the nodes would refuse in the end.
fn require(visitor: &Visitor, role: Role, interface: &str) -> Result<(), Failure> {
    if visitor.may(role, interface) {
        return Ok(());
    }
    let role = ordo_model::word(role.as_str_name(), "ROLE_");
    let text = format!("This needs the role {role} on interface {interface}.");
    Err(Failure::new(StatusCode::FORBIDDEN, text))
}

/// Goes to an address, or shows why there is none.
fn redirect(visitor: &Visitor, address: Result<String, Failure>) -> Response {
    match address {
        Ok(address) => Redirect::to(&address).into_response(),
        Err(failure) => failure.into_page().render(visitor),
    }
}

/// For an id that the session does not have.
fn expired(what: &str) -> Failure {
    let text = format!(
        "This {what} belongs to another session, or has been replaced by newer ones. Start it again."
    );
    Failure::new(StatusCode::GONE, text)
}

fn message_link(interface: &str, sequence: u64) -> String {
    let sequence = sequence.to_string();
    link(
        "/message",
        &[("interface", interface), ("sequence", &sequence)],
    )
}

/// The dead letters of one sequence: one for a stage, or one for each destination that refused it.
async fn dead_letters_of(
    admin: &Admin,
    interface: &str,
    sequence: u64,
) -> Result<Vec<DeadLetter>, CallError> {
    let page = admin.list_dead_letters(interface, sequence.saturating_sub(1), 1);
    let mut dead_letters = page.await?.dead_letters;
    // One that is being redriven in place says nothing of the message as it is now.
    dead_letters.retain(|dead_letter| {
        dead_letter.sequence == sequence && dead_letter.redriven_as != sequence
    });
    Ok(dead_letters)
}
