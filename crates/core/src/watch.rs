//! The rows that record the outcomes of messages for watches, in the order in which the log decided them.
//!
//! They are stored by log index and are the same on every replica. A watch therefore needs no state on the server, and
//! can continue from its cursor on any node.

use crate::ids::{MessageId, Sequence, WallTime};
use crate::interface::{FailCause, Status};
use crate::limits::WATCH_EVENTS_MAX;
use serde::{Deserialize, Deserializer, Serialize};
use smallvec::SmallVec;
use std::sync::Arc;

/// What one log entry decided, or [`WATCH_EVENTS_MAX`] events of it.
///
/// A row names interfaces and destinations as they were called then, so that it can be reported when they have changed,
/// or are gone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WatchRow {
    /// Time of the entry, for people.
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
    /// Name of the destination; empty for all of them.
    #[serde(serialize_with = "str::serialize", deserialize_with = "shared")]
    pub destination: Arc<str>,
    /// The events, in order.
    pub events: SmallVec<[WatchEvent; 1]>,
}

fn shared<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Arc<str>, D::Error> {
    String::deserialize(deserializer).map(Arc::from)
}

/// What became of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WatchEvent {
    /// Its sequence.
    pub sequence: Sequence,
    /// The first sequence of the message and of everything made from it.
    pub origin: Sequence,
    /// The id under which its producer sent it.
    pub message_id: MessageId,
    /// What became of it.
    pub kind: WatchKind,
    /// True if something that is kept may still be delivered in its place: a dead letter, or a message made from it.
    pub may_come: bool,
}

/// What may become of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WatchKind {
    /// The destination acknowledged it.
    Delivered,
    /// The destination got a skip marker in its place, or refused it, and is past it.
    Skipped(Status),
    /// It failed in a stage.
    Failed(FailCause),
    /// It holds back those behind it until an operator decides.
    Held,
    /// An operator cancelled what was kept of it.
    Cancelled,
    /// An operator discarded its dead letter.
    Discarded,
}

/// Splits what one entry decided into rows, each with the number of its first event.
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
