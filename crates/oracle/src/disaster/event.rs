//! The events that the clients of a disaster drill record, and the journal that collects them.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use uuid::Uuid;

use super::loss::Loss;
use crate::name::{Digest, Name};

/// One event of a disaster drill. The check reads the events in recording order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DrillEvent {
    /// An event on the named interface.
    On(Name, InterfaceEvent),
    /// The cluster was restored or recovered, with this loss report. Later events concern the new cluster.
    Restored(Loss),
}

/// A drill event that concerns one interface.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the variants describe their fields")]
pub enum InterfaceEvent {
    /// A sender is about to send its `number`th message for the first time. `digest` is the digest that the payload
    /// must have after all stages.
    Sent {
        message_id: Uuid,
        sender: Name,
        number: u64,
        digest: Digest,
    },
    /// The cluster accepted a message. `duplicate` is true if the cluster already had it.
    Accepted {
        message_id: Uuid,
        sequence: u64,
        duplicate: bool,
    },
    /// A worker requested a side effect from a simulated outside system, which acts once per idempotency `key`.
    Worked {
        message_id: Uuid,
        sequence: u64,
        stage: Name,
        key: Uuid,
    },
    /// The receiver got a delivery. `stored` is false if the receiver's stored position identified it as a repeat.
    Delivered {
        message_id: Uuid,
        incarnation: u32,
        sequence: u64,
        epoch: u64,
        digest: Digest,
        stored: bool,
    },
    /// All messages up to and including `sequence` are in the backup or the log archive.
    Archived { sequence: u64 },
    /// The operator read the restored interface, after the receiver had presented its position and before ending any
    /// restore hold. `held` is true if both ingest and delivery are held. `ahead` is the receiver's position that
    /// caused a position hold, if any.
    Inspected {
        last_sequence: u64,
        held: bool,
        ahead: Option<u64>,
    },
    /// The operator is about to end the restore hold on ingest.
    ReleasingIngest,
    /// The operator told the cluster that the receiver has all messages up to and including `sequence`.
    MarkedReceived { sequence: u64 },
    /// The operator is about to end the restore hold on delivery.
    ReleasingDelivery,
}

/// The highest sequences of one interface that were accepted, assigned and delivered since the latest restore.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct HighestSequences {
    pub(super) accepted: u64,
    pub(super) assigned: u64,
    pub(super) delivered: u64,
}

/// The highest accepted, assigned and delivered sequences, keyed by interface name.
#[derive(Clone, Debug, Default)]
pub(super) struct DrillProgress(BTreeMap<Name, HighestSequences>);

impl DrillProgress {
    pub(super) fn of(&self, interface: &Name) -> HighestSequences {
        self.0.get(interface).copied().unwrap_or_default()
    }
}

/// The drill's recorded events, and the progress derived from them. Clones share the same journal.
#[derive(Clone, Debug, Default)]
pub(super) struct DrillJournal(Arc<Mutex<(Vec<DrillEvent>, DrillProgress)>>);

impl DrillJournal {
    pub(super) fn record(&self, interface: &Name, event: InterfaceEvent) {
        let (events, progress) = &mut *self.0.lock();
        let HighestSequences {
            accepted,
            assigned,
            delivered,
        } = progress.0.entry(interface.clone()).or_default();
        match event {
            InterfaceEvent::Accepted { sequence, .. } => *accepted = sequence.max(*accepted),
            InterfaceEvent::Worked { sequence, .. } => *assigned = sequence.max(*assigned),
            InterfaceEvent::Delivered { sequence, .. } => *delivered = sequence.max(*delivered),
            _ => {}
        }
        events.push(DrillEvent::On(interface.clone(), event));
    }

    pub(super) fn restored(&self, loss: &Loss) {
        let (events, progress) = &mut *self.0.lock();
        events.push(DrillEvent::Restored(loss.clone()));
        *progress = DrillProgress::default();
    }

    pub(super) fn progress(&self) -> DrillProgress {
        self.0.lock().1.clone()
    }

    pub(super) fn events(&self) -> Vec<DrillEvent> {
        self.0.lock().0.clone()
    }
}
