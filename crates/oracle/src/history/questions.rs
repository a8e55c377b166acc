//! The history's types for the results of queries: watch events, counts of an interface's sequences by outcome, and the
//! audit trail.

use ordo_client::proto;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

use super::SkipCause;
use crate::name::Name;

/// The SHA-256 of an audit row and the previous row's hash.
pub type AuditHash = [u8; 32];

/// An event from the cluster's watch stream, which reports what happened to a message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WatchEvent {
    /// The cursor with which a watch can resume after this event.
    pub cursor: String,
    /// The destination that the event concerns; `None` if it concerns all destinations.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub destination: Option<Name>,
    /// Sequence of the message.
    pub sequence: u64,
    /// What happened to the message.
    pub kind: WatchKind,
    /// Reason for a skip or a failure.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<SkipCause>,
    /// The message's first sequence, shared by all copies.
    pub origin: u64,
    /// The id under which the producer sent the message.
    pub message_id: Uuid,
    /// True if the message may still be delivered later, because a dead letter or a copy of it exists.
    pub may_come: bool,
}

/// The kinds of event that a watch reports for a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WatchKind {
    /// The destination acknowledged the message.
    Delivered,
    /// The destination's checkpoint passed the message without a successful delivery.
    Skipped,
    /// An operator cancelled the message.
    Cancelled,
    /// The message failed in a stage.
    Failed,
    /// The message and those behind it are held until an operator decides.
    Held,
    /// An operator discarded the message's dead letter.
    Discarded,
    /// An event kind that this crate does not know.
    Unknown,
}

/// The cluster's counts of an interface's sequences at one destination, by outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[expect(
    missing_docs,
    reason = "the names are those of the protocol's DestinationAccount"
)]
pub struct Account {
    pub delivered: u64,
    pub failed: u64,
    pub refused: u64,
    pub filtered: u64,
    pub cancelled: u64,
    pub parked: u64,
    pub passed: u64,
    pub undelivered: u64,
    pub unreleased: u64,
}

/// The cluster's audit trail of operator actions: a hash chain of rows, of which the oldest may have expired.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditTrail {
    /// Number of the last expired row, at which the retained chain starts; 0 if no row has expired.
    pub anchor_number: u64,
    /// Hash of the row `anchor_number`.
    pub anchor_hash: AuditHash,
    /// Number of the newest row.
    pub last_number: u64,
    /// Hash of the newest row.
    pub last_hash: AuditHash,
    /// The retained rows, oldest first.
    pub rows: Vec<AuditRow>,
}

/// One row of the audit trail, which records an operator action that changed something.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditRow {
    /// The row number, starting at 1.
    pub number: u64,
    /// Time of the action, in milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// Who requested the action: the caller's identity, a part of Ordo (`system:`), or the name that a caller without
    /// credentials gave.
    pub actor: String,
    /// The reason that the caller gave for the action.
    pub why: String,
    /// The name of the action, such as `redrive`.
    pub action: String,
    /// The affected interface; empty for an action on the whole cluster.
    pub interface: Name,
    /// Text that describes the target and the result of the action.
    pub detail: String,
    /// Hash of this row and the previous row's hash, which chains it to all earlier rows.
    pub hash: AuditHash,
}

impl WatchEvent {
    /// Converts a watch event from its protobuf form.
    #[must_use]
    pub fn of(event: &proto::WatchEvent) -> Self {
        let reason = event.reason();
        Self {
            cursor: event.cursor.clone(),
            destination: (!event.destination.is_empty()).then(|| event.destination.as_str().into()),
            sequence: event.sequence,
            kind: event.kind().into(),
            cause: (reason != proto::SkipReason::Unspecified).then(|| reason.into()),
            origin: event.origin,
            message_id: Uuid::from_slice(&event.message_id).unwrap_or_default(),
            may_come: event.may_come,
        }
    }

    /// If the event is a message's final outcome at one destination, returns that destination and the skip cause, which
    /// is `None` for a delivery.
    #[must_use]
    pub fn outcome(&self) -> Option<(&Name, Option<SkipCause>)> {
        let destination = self.destination.as_ref()?;
        match self.kind {
            WatchKind::Delivered => Some((destination, None)),
            WatchKind::Skipped => {
                let cause = self.cause.unwrap_or(SkipCause::Unknown);
                Some((destination, Some(cause)))
            }
            WatchKind::Cancelled => Some((destination, Some(SkipCause::Cancelled))),
            _ => None,
        }
    }
}

impl From<proto::WatchEventKind> for WatchKind {
    fn from(kind: proto::WatchEventKind) -> Self {
        match kind {
            proto::WatchEventKind::Delivered => Self::Delivered,
            proto::WatchEventKind::Skipped => Self::Skipped,
            proto::WatchEventKind::Cancelled => Self::Cancelled,
            proto::WatchEventKind::Failed => Self::Failed,
            proto::WatchEventKind::Held => Self::Held,
            proto::WatchEventKind::Discarded => Self::Discarded,
            proto::WatchEventKind::Unspecified => Self::Unknown,
        }
    }
}

impl Account {
    /// Adds the counts from one page of the cluster's response.
    pub(crate) fn add(&mut self, part: &proto::DestinationAccount) {
        self.delivered += part.delivered;
        self.failed += part.failed;
        self.refused += part.refused;
        self.filtered += part.filtered;
        self.cancelled += part.cancelled;
        self.parked += part.parked;
        self.passed += part.passed;
        self.undelivered += part.undelivered;
        self.unreleased += part.unreleased;
    }

    /// Returns the number of sequences that were delivered or skipped at the destination.
    pub(crate) const fn ended(&self) -> u64 {
        let skipped = self.failed + self.refused + self.filtered + self.cancelled + self.parked;
        self.delivered + skipped
    }

    /// Counts one message: as delivered if `skipped` is `None`, and otherwise under its skip cause.
    pub(crate) fn count(&mut self, skipped: Option<SkipCause>) {
        let counter = match skipped {
            None => &mut self.delivered,
            Some(SkipCause::Refused) => &mut self.refused,
            Some(SkipCause::Filtered) => &mut self.filtered,
            Some(SkipCause::Cancelled) => &mut self.cancelled,
            Some(SkipCause::HeldKey) => &mut self.parked,
            Some(_) => &mut self.failed,
        };
        *counter += 1;
    }
}

impl AuditTrail {
    /// Appends one page of audit rows. Pages must be added in order.
    pub(crate) fn add(&mut self, page: &proto::ListAuditRowsResponse) {
        if self.rows.is_empty() {
            self.anchor_number = page.anchor_number;
            self.anchor_hash = hash_of(&page.anchor_hash);
        }
        self.last_number = page.last_number;
        self.last_hash = hash_of(&page.last_hash);
        self.rows.extend(page.rows.iter().map(AuditRow::of));
    }

    /// Verifies the row numbers and the hash chain, and returns a description of the first break, if any.
    #[must_use]
    pub fn first_break(&self) -> Option<String> {
        let mut number = self.anchor_number;
        let mut hash = self.anchor_hash;
        for row in &self.rows {
            if row.number != number + 1 {
                return Some(format!("row {number} is followed by row {}", row.number));
            }
            if row.hash != row.hash_after(&hash) {
                return Some(format!(
                    "row {} does not have the hash of a row behind {number}",
                    row.number
                ));
            }
            (number, hash) = (row.number, row.hash);
        }
        let is_last = (number, hash) == (self.last_number, self.last_hash);
        (!is_last).then(|| {
            format!(
                "rows end with {number}, and the last one is {}",
                self.last_number
            )
        })
    }
}

impl AuditRow {
    fn of(row: &proto::AuditRow) -> Self {
        Self {
            number: row.number,
            at_ms: row.at_ms,
            actor: row.actor.clone(),
            why: row.why.clone(),
            action: row.action.clone(),
            interface: row.interface.as_str().into(),
            detail: row.detail.clone(),
            hash: hash_of(&row.hash),
        }
    }

    /// Computes the hash that this row must have if the previous row's hash is `before`, as the protocol defines it.
    #[must_use]
    pub fn hash_after(&self, before: &AuditHash) -> AuditHash {
        let mut hash = Sha256::new();
        hash.update(before);
        hash.update(self.number.to_be_bytes());
        hash.update(self.at_ms.to_be_bytes());
        let texts = [
            &*self.actor,
            &*self.why,
            &*self.action,
            &*self.interface,
            &*self.detail,
        ];
        for text in texts {
            hash.update((text.len() as u64).to_be_bytes());
            hash.update(text);
        }
        hash.finalize().into()
    }
}

/// Converts bytes to a hash. Bytes of the wrong length give all zeros, which matches no valid row.
fn hash_of(bytes: &[u8]) -> AuditHash {
    bytes.try_into().unwrap_or_default()
}
