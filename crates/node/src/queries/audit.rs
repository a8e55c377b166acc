//! Lists the audit rows that a caller may see.

use super::StateReader;
use crate::access::Caller;
use crate::calls::arguments::{LIST_MAX, limit_of};
use crate::calls::audit::SEARCH;
use crate::calls::cursors;
use crate::calls::response_size::ResponseSize;
use crate::calls::scope::InterfaceScope;
use crate::leader::LeaderView;
use bytes::Bytes;
use ordo_core::access::Role;
use ordo_core::limits::{ACTOR_BYTES_MAX, INTERFACE_NAME_BYTES_MAX, NAME_BYTES_MAX};
use ordo_core::{AuditRow, Incarnation, RestorePoint, State};
use ordo_storage::{StateStore, StoreError};
use ordo_wire::audit::{concerns, scope_of, with_scope};
use ordo_wire::request::check_bytes;
use ordo_wire::status::Failure;
use ordo_wire::v1;

/// Number of audit rows read per batch when a filter or the caller's scope may exclude some of them.
const EXAMINED_AT_ONCE: usize = 1_000;
const WITHHELD: &str = "(withheld)";

impl StateReader {
    pub(crate) async fn audit_rows(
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
        // Omit the hashes if details may be withheld, because a hash would let the caller confirm guesses of those
        // details.
        let hash = |hash: &[u8]| {
            if filtered {
                Bytes::new()
            } else {
                Bytes::copy_from_slice(hash)
            }
        };
        let (anchor_number, anchor_hash) = chain.anchor();
        let mut unread = UnreadAuditRange::of(&request, anchor_number, chain.last);
        let actor = request.actor.to_lowercase();
        let is_wanted = |row: &AuditRow| {
            concerns(
                &row.interface,
                &row.action,
                &row.detail,
                &request.interface_prefix,
            ) && (request.action.is_empty() || row.action == request.action)
                && (actor.is_empty() || row.actor.to_lowercase().contains(&actor))
        };
        let filters = [&request.actor, &request.action, &request.interface_prefix];
        let takes_all =
            caller.may(Role::Viewer, "") && filters.iter().all(|filter| filter.is_empty());
        let seen = InterfaceScope::seen_by(caller, "");
        let mut rows = Vec::new();
        let mut examined = 0;
        while !unread.is_empty() && rows.len() < limit && examined < LIST_MAX as usize {
            let count = if takes_all {
                limit - rows.len()
            } else {
                EXAMINED_AT_ONCE
            };
            let read = move |store: &StateStore| unread.read(store, count);
            let next = self.read_store(read).await?;
            examined += count;
            if next.is_empty() {
                unread.exhaust();
            }
            for (number, mut row) in next {
                if rows.len() == limit {
                    break;
                }
                unread.advance_past(number);
                let scope = scope_of(&row.interface, &row.action, &row.detail).map(str::to_owned);
                let is_in_scope = caller.may(Role::Viewer, &row.interface);
                // A caller whose scope overlaps that of a cross-interface list, export or search sees that the action
                // happened, but not its details.
                let overlaps = scope.as_ref().is_some_and(|scope| seen.overlaps(scope));
                if !is_in_scope || row.action == SEARCH && !caller.may(Role::Reader, &row.interface)
                {
                    row.detail = match scope.filter(|scope| !scope.is_empty()) {
                        Some(prefix) => with_scope(&prefix, WITHHELD),
                        None => WITHHELD.to_owned(),
                    };
                }
                if (is_in_scope || overlaps) && is_wanted(&row) {
                    rows.push(row_to_proto(number, hash(&row.hash), row));
                }
            }
        }
        if ResponseSize::page().truncate(&mut rows)
            && let Some(last) = rows.last()
        {
            unread.advance_past(last.number);
        }
        Ok(v1::ListAuditRowsResponse {
            rows,
            more: !unread.is_empty(),
            anchor_number,
            anchor_hash: hash(&anchor_hash),
            last_number: chain.last,
            last_hash: hash(&chain.hash),
            filtered,
            through_number: unread.last_examined(),
            retention_days: chain.retention_days(),
            incarnation: incarnation.0,
        })
    }
}

/// The range of audit row numbers that a request has yet to examine: above `after`, up to and including `through`. The
/// range shrinks from the top if `newest_first` is set, and otherwise from the bottom.
#[derive(Clone, Copy)]
struct UnreadAuditRange {
    after: u64,
    through: u64,
    newest_first: bool,
}

impl UnreadAuditRange {
    fn of(request: &v1::SearchAuditRowsRequest, anchor: u64, last: u64) -> Self {
        let after = request.list.unwrap_or_default().after_number;
        Self {
            after: if request.newest_first {
                after.max(anchor)
            } else {
                after
            },
            through: request
                .before_number
                .checked_sub(1)
                .map_or(last, |number| number.min(last)),
            newest_first: request.newest_first,
        }
    }

    const fn is_empty(self) -> bool {
        self.after >= self.through
    }

    /// Reads the next rows of the range, at most `count`, in the requested order.
    fn read(self, store: &StateStore, count: usize) -> Result<Vec<(u64, AuditRow)>, StoreError> {
        let after = if self.newest_first {
            self.after.max(self.through.saturating_sub(count as u64))
        } else {
            self.after
        };
        let mut rows = store.audit_rows(after, count)?;
        // Drop rows beyond the range, which may have been appended since the request began.
        rows.retain(|(number, _)| *number <= self.through);
        if self.newest_first {
            rows.reverse();
        }
        Ok(rows)
    }

    /// Shrinks the range so that row `number` is the last one examined.
    const fn advance_past(&mut self, number: u64) {
        if self.newest_first {
            self.through = number - 1;
        } else {
            self.after = number;
        }
    }

    const fn exhaust(&mut self) {
        if self.newest_first {
            self.through = self.after;
        } else {
            self.after = self.through;
        }
    }

    /// Returns the number of the last row that was examined.
    const fn last_examined(self) -> u64 {
        if self.newest_first {
            self.through + 1
        } else {
            self.after
        }
    }
}

/// Fails if the audit row that the request continues after was lost in a restore.
fn check_cursor(state: &State, request: &v1::ListAuditRowsRequest) -> Result<(), Failure> {
    if request.after_incarnation == 0 {
        return Ok(());
    }
    let given = (Incarnation(request.after_incarnation), request.after_number);
    let shared = |restore: Option<&RestorePoint>| restore.map_or(0, |restore| restore.audit_number);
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
