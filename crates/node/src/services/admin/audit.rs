//! Who asks for a change, and what operators did.

use super::super::response_size::ResponseSize;
use super::limit_of;
use super::messages::store_failed;
use super::reader::Reader;
use bytes::Bytes;
use ordo_core::limits::{ACTOR_BYTES_MAX, REASON_BYTES_MAX};
use ordo_core::{AuditRow, Command, Operate, RecordAction};
use ordo_storage::StateStore;
use ordo_wire::request::check_bytes;
use ordo_wire::status::Failure;
use ordo_wire::v1;
use tonic::Request;

/// Metadata of a call: who asks for it, and why.
const ACTOR: &str = "ordo-actor-bin";
const WHY: &str = "ordo-why-bin";

/// Whoever asks for a change, as the call says.
#[derive(Clone, Debug)]
pub(super) struct Actor {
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
            actor: text(ACTOR, ACTOR_BYTES_MAX)?,
            why: text(WHY, REASON_BYTES_MAX)?,
        })
    }

    /// The command that only leaves an audit row.
    pub(super) fn records(&self, action: &str, detail: String) -> Command {
        Command::RecordAction(RecordAction {
            actor: self.actor.clone(),
            why: self.why.clone(),
            action: action.to_owned(),
            interface: String::new(),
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
        request: v1::ListAuditRowsRequest,
    ) -> Result<v1::ListAuditRowsResponse, Failure> {
        let (after, limit) = (request.after_number, limit_of(request.limit));
        let chain = self.read(request.stale_ok, |view| view.state.audit().clone());
        let chain = chain.await?;
        let read = move |store: &StateStore| store.audit_rows(after, limit + 1);
        let rows = self.read_store(read).await?;
        let mut rows = rows.map_err(|error| store_failed(&error))?;
        // Some may have come since.
        rows.retain(|(number, _)| *number <= chain.last);
        let more = rows.len() > limit;
        rows.truncate(limit);
        let mut rows: Vec<_> = rows.into_iter().map(row_to_proto).collect();
        let more = ResponseSize::page().truncate(&mut rows) || more;
        let (anchor_number, anchor_hash) = chain.anchor();
        Ok(v1::ListAuditRowsResponse {
            rows,
            more,
            anchor_number,
            anchor_hash: Bytes::copy_from_slice(&anchor_hash),
            last_number: chain.last,
            last_hash: Bytes::copy_from_slice(&chain.hash),
            ..Default::default()
        })
    }
}

fn row_to_proto((number, row): (u64, AuditRow)) -> v1::AuditRow {
    v1::AuditRow {
        number,
        at_ms: row.at.0,
        actor: row.actor,
        why: row.why,
        action: row.action,
        interface: row.interface,
        detail: row.detail,
        hash: Bytes::copy_from_slice(&row.hash),
    }
}
