//! What a cluster answers to people's questions: what became of messages, where they all are, and what operators did.

use ordo_client::proto;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

use super::SkipCause;
use crate::name::Name;

/// SHA-256 over an audit row and the hash of the one before it.
pub type AuditHash = [u8; 32];

/// What a watch tells of a message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WatchEvent {
    /// Cursor to go on after.
    pub cursor: String,
    /// The destination; `None` for all of them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub destination: Option<Name>,
    /// Sequence of the message.
    pub sequence: u64,
    /// What became of it.
    pub kind: WatchKind,
    /// Reason for a skip or a failure.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<SkipCause>,
    /// First sequence of the message and of everything made from it.
    pub origin: u64,
    /// Id under which its producer sent it.
    pub message_id: Uuid,
    /// Something that is kept may still be delivered in its place.
    pub may_come: bool,
}

/// What may become of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WatchKind {
    /// The destination acknowledged it.
    Delivered,
    /// The destination is past it, and did not get it.
    Skipped,
    /// An operator cancelled it.
    Cancelled,
    /// It failed in a stage.
    Failed,
    /// What is behind it waits for an operator.
    Held,
    /// An operator discarded its dead letter.
    Discarded,
    /// A kind that this crate does not know.
    Unknown,
}

/// What became of an interface's sequences for one destination, as the cluster counts them.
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

/// What operators did, as the cluster keeps it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditTrail {
    /// Number of the last row that is no longer kept; 0 for none.
    pub anchor_number: u64,
    /// Hash of that row.
    pub anchor_hash: AuditHash,
    /// Number of the last row there is.
    pub last_number: u64,
    /// Hash of that row.
    pub last_hash: AuditHash,
    /// The rows that are kept, oldest first.
    pub rows: Vec<AuditRow>,
}

/// An operator's action that changed something.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditRow {
    /// Number of the row, from 1.
    pub number: u64,
    /// Milliseconds since 1970 (UTC).
    pub at_ms: u64,
    /// User or program that asked for it, by its own word.
    pub actor: String,
    /// Its reason.
    pub why: String,
    /// The action, in a word.
    pub action: String,
    /// The interface; empty for the cluster.
    pub interface: Name,
    /// What it was done to, and what came of it.
    pub detail: String,
    /// Hash of this row and of all before it.
    pub hash: AuditHash,
}

impl WatchEvent {
    /// Reads an event of a watch.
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

    /// For an event that says how a message ended for a destination: the destination, and why the message was skipped if
    /// it was.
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
    /// Adds the next part of an account.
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

    /// Number of messages that ended at the destination.
    pub(crate) const fn ended(&self) -> u64 {
        let skipped = self.failed + self.refused + self.filtered + self.cancelled + self.parked;
        self.delivered + skipped
    }

    /// Counts a message that was delivered, or skipped for a cause.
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
    /// Takes one page of the rows; each begins behind the last row of the one before.
    pub(crate) fn add(&mut self, page: &proto::ListAuditRowsResponse) {
        if self.rows.is_empty() {
            self.anchor_number = page.anchor_number;
            self.anchor_hash = hash_of(&page.anchor_hash);
        }
        self.last_number = page.last_number;
        self.last_hash = hash_of(&page.last_hash);
        self.rows.extend(page.rows.iter().map(AuditRow::of));
    }

    /// The first place where the rows are no chain, in words.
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

    /// The hash that the row has to have behind one with the hash `before`, as the protocol defines it.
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

/// Reads a hash; one of another length becomes zeros, which no row has.
fn hash_of(bytes: &[u8]) -> AuditHash {
    bytes.try_into().unwrap_or_default()
}
