//! The audit row of a worker's or a consumer's session.

use super::ClientStreamState;
use crate::access::Caller;
use crate::calls::leadership::proposal_failure;
use crate::context::Context;
use crate::proposer::PendingProposal;
use ordo_core::access::Role;
use ordo_core::{Command, RecordAction};
use ordo_wire::status::Failure;
use std::fmt::Display;

/// Maximum number of items that a list in an audit row or an error message names. Further items are only counted.
const LISTED_MAX: usize = 8;

/// The state of a stream's single audit row. While the row is pending, the stream sends no payloads but is otherwise
/// served, so leases and grants do not wait for the row.
#[derive(Default)]
pub(in crate::services) enum SessionRow {
    #[default]
    Unproposed,
    Pending(PendingProposal),
    Committed,
}

impl SessionRow {
    /// Returns true if the caller is audited and the session's audit row is not proposed yet.
    pub(in crate::services) fn is_due(&self, caller: &Caller) -> bool {
        matches!(self, Self::Unproposed) && caller.is_audited()
    }

    pub(in crate::services) const fn is_pending(&self) -> bool {
        matches!(self, Self::Pending(_))
    }

    /// Proposes the session's audit row. `name` is the name that the client gives itself.
    pub(in crate::services) fn propose(
        stream: &ClientStreamState,
        action: &str,
        name: &str,
        detail: &str,
    ) -> Self {
        let address = stream.caller.address();
        let address = address.map_or_else(|| "unknown".to_owned(), |address| address.to_string());
        let name = ordo_wire::request::quoted(name);
        let row = Command::RecordAction(RecordAction {
            actor: stream.caller.name(),
            why: String::new(),
            action: action.to_owned(),
            interface: String::new(),
            detail: format!("address {address}; name {name}; {detail}"),
        });
        Self::Pending(stream.context.proposer.propose(vec![row]))
    }

    /// Waits until the pending audit row is committed. Never returns if no row is pending. Cancel safe.
    pub(in crate::services) async fn committed(
        &mut self,
        context: &Context,
    ) -> Result<(), Failure> {
        let Self::Pending(pending) = self else {
            return std::future::pending().await;
        };
        pending
            .await
            .map_err(|error| proposal_failure(context, error))?;
        *self = Self::Committed;
        Ok(())
    }
}

/// Formats the caller's grants that include `role` as a list.
pub(in crate::services) fn grants_for(caller: &Caller, role: Role) -> String {
    let grants = caller.grants().iter();
    format_list(grants.filter(|grant| grant.role.includes(role)))
}

/// Formats the first `LISTED_MAX` items as a list in parentheses, followed by the number of omitted items.
pub(in crate::services) fn format_list(mut items: impl Iterator<Item = impl Display>) -> String {
    let first = items.by_ref().take(LISTED_MAX);
    let mut first: Vec<_> = first.map(|item| item.to_string()).collect();
    match items.count() {
        0 if first.is_empty() => first.push("none".to_owned()),
        0 => {}
        more => first.push(format!("{more} more")),
    }
    format!("({})", first.join("; "))
}
