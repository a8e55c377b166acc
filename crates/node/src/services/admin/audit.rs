//! Who asks for a change, and what operators did.

use super::super::cursors;
use super::super::response_size::ResponseSize;
use super::messages::store_failed;
use super::reader::Reader;
use super::{LIST_MAX, limit_of};
use crate::access::Caller;
use crate::context::Context;
use crate::leader::LeaderView;
use bytes::Bytes;
use ordo_core::access::Role;
use ordo_core::limits::{
    ACTOR_BYTES_MAX, INTERFACE_NAME_BYTES_MAX, NAME_BYTES_MAX, REASON_BYTES_MAX,
};
use ordo_core::{AuditRow, Command, Incarnation, Operate, RecordAction, RestorePoint, State};
use ordo_storage::{StateStore, StoreError};
use ordo_wire::request::check_bytes;
use ordo_wire::status::Failure;
use ordo_wire::v1;
use tonic::Request;

/// Metadata of a call: who asks for it, and why.
const ACTOR: &str = "ordo-actor-bin";
const WHY: &str = "ordo-why-bin";

/// The action of a search's row. Its detail may quote keys and header values.
pub(super) const SEARCH: &str = "search";
/// Rows that are read at once for a caller who sees only some of them.
const EXAMINED_AT_ONCE: usize = 1_000;

/// The actor and the reason for the audit rows of a call.
#[derive(Clone, Debug)]
pub(in crate::services) struct Actor {
    actor: String,
    why: String,
}

impl Actor {
    pub(super) fn of<T>(request: &Request<T>) -> Result<Self, Failure> {
        let text = |name: &'static str, bytes_max| {
            let value = request.metadata().get_bin(name);
            let bytes = value.and_then(|value| value.to_bytes().ok());
            let text = String::from_utf8(bytes.unwrap_or_default().to_vec());
            let text = text.map_err(|_| Failure::field(name, format!("{name} is not UTF-8")))?;
            check_bytes(name, &text, bytes_max)?;
            Ok::<_, Failure>(text)
        };
        Ok(Self {
            actor: Caller::of(request).actor(text(ACTOR, ACTOR_BYTES_MAX)?),
            why: text(WHY, REASON_BYTES_MAX)?,
        })
    }

    /// The actor of a call that leaves a row only if its caller is audited.
    pub(super) fn if_audited<T>(request: &Request<T>) -> Result<Option<Self>, Failure> {
        let is_audited = Caller::of(request).is_audited();
        is_audited.then(|| Self::of(request)).transpose()
    }

    /// Leaves a row about a call that any node serves, also without a leader.
    pub(super) async fn record_if_possible(&self, context: &Context, action: &str, detail: String) {
        let record = self.records(action, "", detail);
        if let Err(status) = context.forwarder().forward(vec![record]).await {
            let error = status.message();
            tracing::warn!(action, error, "the audit row may not have been written");
        }
    }

    /// The command that only leaves an audit row. An `interface` needs feature level 3.
    pub(super) fn records(&self, action: &str, interface: &str, detail: String) -> Command {
        Command::RecordAction(RecordAction {
            actor: self.actor.clone(),
            why: self.why.clone(),
            action: action.to_owned(),
            interface: interface.to_owned(),
            detail,
        })
    }

    /// The command that leaves an audit row where it changes something.
    pub(super) fn asks_for(&self, command: Command) -> Command {
        Command::Operate(Operate {
            actor: self.actor.clone(),
            why: self.why.clone(),
            command: Box::new(command),
        })
    }
}

impl Reader {
    pub(super) async fn audit_rows(
        &self,
        caller: &Caller,
        request: v1::SearchAuditRowsRequest,
    ) -> Result<v1::ListAuditRowsResponse, Failure> {
        let list = request.list.unwrap_or_default();
        let limit = limit_of(list.limit);
        check_bytes("actor", &request.actor, ACTOR_BYTES_MAX)?;
        check_bytes("action", &request.action, NAME_BYTES_MAX)?;
        check_bytes(
            "interface_prefix",
            &request.interface_prefix,
            INTERFACE_NAME_BYTES_MAX,
        )?;
        let look = move |view: LeaderView<'_>| {
            check_cursor(view.state, &list)?;
            Ok::<_, Failure>((view.state.audit().clone(), view.state.incarnation()))
        };
        let (chain, incarnation) = self.read(list.stale_ok, look).await??;
        let filtered = !caller.may(Role::Reader, "");
        // A hash would confirm guesses of what is left out.
        let hash = |hash: &[u8]| match filtered {
            true => Bytes::new(),
            false => Bytes::copy_from_slice(hash),
        };
        let (anchor_number, anchor_hash) = chain.anchor();
        let mut unread = Unread::of(&request, anchor_number, chain.last);
        let actor = request.actor.to_lowercase();
        let is_wanted = |row: &AuditRow| {
            row.interface.starts_with(&request.interface_prefix)
                && (request.action.is_empty() || row.action == request.action)
                && (actor.is_empty() || row.actor.to_lowercase().contains(&actor))
        };
        let filters = [&request.actor, &request.action, &request.interface_prefix];
        let takes_all = caller.may(Role::Viewer, "") && filters.iter().all(|it| it.is_empty());
        let (mut rows, mut examined) = (Vec::new(), 0);
        while !unread.is_empty() && rows.len() < limit && examined < LIST_MAX as usize {
            let count = match takes_all {
                true => limit - rows.len(),
                false => EXAMINED_AT_ONCE,
            };
            let read = move |store: &StateStore| unread.read(store, count);
            let next = self.read_store(read).await?;
            let next = next.map_err(|error| store_failed(&error))?;
            examined += count;
            if next.is_empty() {
                unread.pass_all();
            }
            for (number, mut row) in next {
                if rows.len() == limit {
                    break;
                }
                unread.pass(number);
                if row.action == SEARCH && !caller.may(Role::Reader, &row.interface) {
                    "(withheld)".clone_into(&mut row.detail);
                }
                if caller.may(Role::Viewer, &row.interface) && is_wanted(&row) {
                    rows.push(row_to_proto(number, hash(&row.hash), row));
                }
            }
        }
        if ResponseSize::page().truncate(&mut rows)
            && let Some(last) = rows.last()
        {
            unread.pass(last.number);
        }
        Ok(v1::ListAuditRowsResponse {
            rows,
            more: !unread.is_empty(),
            anchor_number,
            anchor_hash: hash(&anchor_hash),
            last_number: chain.last,
            last_hash: hash(&chain.hash),
            filtered,
            through_number: unread.passed(),
            retention_days: chain.retention_days(),
            incarnation: incarnation.0,
        })
    }
}

/// The numbers of the rows that a request has yet to examine, from one end or the other.
#[derive(Clone, Copy)]
struct Unread {
    after: u64,
    through: u64,
    newest_first: bool,
}

impl Unread {
    fn of(request: &v1::SearchAuditRowsRequest, anchor: u64, last: u64) -> Self {
        let after = request.list.unwrap_or_default().after_number;
        Self {
            after: match request.newest_first {
                true => after.max(anchor),
                false => after,
            },
            through: request
                .before_number
                .checked_sub(1)
                .map_or(last, |it| it.min(last)),
            newest_first: request.newest_first,
        }
    }

    const fn is_empty(self) -> bool {
        self.after >= self.through
    }

    /// The next rows, at most `count`.
    fn read(self, store: &StateStore, count: usize) -> Result<Vec<(u64, AuditRow)>, StoreError> {
        let after = match self.newest_first {
            true => self.after.max(self.through.saturating_sub(count as u64)),
            false => self.after,
        };
        let mut rows = store.audit_rows(after, count)?;
        // Some may have come since.
        rows.retain(|(number, _)| *number <= self.through);
        if self.newest_first {
            rows.reverse();
        }
        Ok(rows)
    }

    /// Makes a row the last one that was examined.
    const fn pass(&mut self, number: u64) {
        match self.newest_first {
            true => self.through = number - 1,
            false => self.after = number,
        }
    }

    const fn pass_all(&mut self) {
        match self.newest_first {
            true => self.through = self.after,
            false => self.after = self.through,
        }
    }

    /// The last row that was examined.
    const fn passed(self) -> u64 {
        match self.newest_first {
            true => self.through + 1,
            false => self.after,
        }
    }
}

/// Fails if a restore has lost the row that the request continues after.
fn check_cursor(state: &State, request: &v1::ListAuditRowsRequest) -> Result<(), Failure> {
    if request.after_incarnation == 0 {
        return Ok(());
    }
    let given = (Incarnation(request.after_incarnation), request.after_number);
    let shared = |restore: Option<&RestorePoint>| restore.map_or(0, |it| it.audit_number);
    let text = |incarnation, number: u64| match incarnation {
        Incarnation::FIRST => number.to_string(),
        _ => format!("{incarnation}:{number}"),
    };
    cursors::check(state, "after_incarnation", given, shared, text)
}

fn row_to_proto(number: u64, hash: Bytes, row: AuditRow) -> v1::AuditRow {
    v1::AuditRow {
        number,
        at_ms: row.at.0,
        actor: row.actor,
        why: row.why,
        action: row.action,
        interface: row.interface,
        detail: row.detail,
        hash,
    }
}
