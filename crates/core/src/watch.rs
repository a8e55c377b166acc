//! The rows that record the outcomes of messages for watches, in the order in which the log decided them.
//!
//! The rows are keyed by log index and are the same on every replica. A watch therefore needs no state on the server,
//! and can continue from its cursor on any node.

use crate::ids::{MessageId, Sequence, WallTime};
use crate::interface::{FailCause, Status};
use crate::limits::WATCH_EVENTS_MAX;
use serde::{Deserialize, Deserializer, Serialize};
use smallvec::SmallVec;
use std::sync::Arc;

/// The watch events of one log entry. An entry with more than [`WATCH_EVENTS_MAX`] events is split into several rows.
///
/// A row contains the names that interfaces and destinations had at the time, so that the events can still be reported
/// after those are changed or deleted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WatchRow {
    /// The wall-clock time of the log entry, for display.
    pub at: WallTime,
    /// The events, in order.
    pub groups: Vec<WatchGroup>,
}

/// Consecutive events of one interface and destination.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WatchGroup {
    /// Name of the interface.
    #[serde(serialize_with = "str::serialize", deserialize_with = "shared")]
    pub interface: Arc<str>,
    /// The name of the destination; empty if the events apply to all destinations.
    #[serde(serialize_with = "str::serialize", deserialize_with = "shared")]
    pub destination: Arc<str>,
    /// The events, in order.
    pub events: SmallVec<WatchEvent, 1>,
}

fn shared<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Arc<str>, D::Error> {
    String::deserialize(deserializer).map(Arc::from)
}

/// One outcome of a message, as reported to a watch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WatchEvent {
    /// The message's sequence.
    pub sequence: Sequence,
    /// The sequence under which the message was first ingested, which all its copies share.
    pub origin: Sequence,
    /// The id under which the producer sent the message.
    pub message_id: MessageId,
    /// What happened to the message.
    pub kind: WatchKind,
    /// True if the message may still be delivered later, through a dead letter or a copy.
    pub may_come: bool,
}

/// The outcomes that a watch reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WatchKind {
    /// The destination acknowledged the message.
    Delivered,
    /// The destination has moved past the message without accepting it: it got a skip marker instead, or refused the
    /// message.
    Skipped(Status),
    /// The message failed in a stage.
    Failed(FailCause),
    /// The message blocks later messages until an operator decides.
    Held,
    /// An operator canceled the message while it was kept in a key hold.
    Cancelled,
    /// An operator discarded the message's dead letter.
    Discarded,
}

/// Splits the watch events of one log entry into rows of at most `WATCH_EVENTS_MAX` events. Returns each row with the
/// index of its first event within the entry.
pub(crate) fn rows(at: WallTime, groups: Vec<WatchGroup>) -> Vec<(u32, WatchRow)> {
    let events: usize = groups.iter().map(|group| group.events.len()).sum();
    if events <= WATCH_EVENTS_MAX {
        return vec![(0, WatchRow { at, groups })];
    }
    let mut rows = Vec::new();
    let mut row = Vec::new();
    let mut in_row = 0;
    let mut first = 0;
    for group in groups {
        let mut rest = group.events.as_slice();
        while !rest.is_empty() {
            let (events, later) = rest.split_at(rest.len().min(WATCH_EVENTS_MAX - in_row));
            rest = later;
            in_row += events.len();
            row.push(WatchGroup {
                interface: group.interface.clone(),
                destination: group.destination.clone(),
                events: events.into(),
            });
            if in_row == WATCH_EVENTS_MAX {
                let groups = std::mem::take(&mut row);
                rows.push((first, WatchRow { at, groups }));
                first += u32::try_from(in_row).expect("a row has few events");
                in_row = 0;
            }
        }
    }
    if !row.is_empty() {
        rows.push((first, WatchRow { at, groups: row }));
    }
    rows
}
