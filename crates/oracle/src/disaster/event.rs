//! What the clients of a drill record.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use uuid::Uuid;

use super::loss::Loss;
use crate::name::{Digest, Name};

/// One observation. A drill's events are in the order in which they were recorded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// Something happened on the named interface.
    On(Name, InterfaceEvent),
    /// The cluster was restored. Later events are about the new one.
    Restored(Loss),
}

/// An observation about one interface.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the variants describe their fields")]
pub enum InterfaceEvent {
    /// A sender is about to send a message for the first time, as its `number`-th. `digest` is that of the payload
    /// after all stages.
    Sent {
        message_id: Uuid,
        sender: Name,
        number: u64,
        digest: Digest,
    },
    /// The cluster accepted a message, or with `duplicate` knew it already.
    Accepted {
        message_id: Uuid,
        sequence: u64,
        duplicate: bool,
    },
    /// A worker asked an outside system for an effect. That system acts once for each idempotency `key`.
    Worked {
        message_id: Uuid,
        sequence: u64,
        stage: Name,
        key: Uuid,
    },
    /// The receiver got a delivery, and `stored` it unless its stored position covered it.
    Delivered {
        message_id: Uuid,
        incarnation: u32,
        sequence: u64,
        epoch: u64,
        digest: Digest,
        stored: bool,
    },
    /// Everything through `sequence` is in the backup or the archive.
    Archived { sequence: u64 },
    /// The operator looked at the restored interface, after the receiver had presented its position and before any
    /// release. `held` stands for both ingest and delivery. `ahead` is the position for which the destination is held.
    Inspected {
        last_sequence: u64,
        held: bool,
        ahead: Option<u64>,
    },
    /// The operator is about to release ingest.
    ReleasingIngest,
    /// The operator said that the receiver has everything through `sequence`.
    MarkedReceived { sequence: u64 },
    /// The operator is about to release delivery.
    ReleasingDelivery,
}

/// The highest sequences of an interface in the current incarnation.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Sequences {
    pub(super) accepted: u64,
    pub(super) assigned: u64,
    pub(super) delivered: u64,
}

/// The highest sequences of all interfaces.
#[derive(Clone, Debug, Default)]
pub(super) struct Progress(BTreeMap<Name, Sequences>);

impl Progress {
    pub(super) fn of(&self, interface: &Name) -> Sequences {
        self.0.get(interface).copied().unwrap_or_default()
    }
}

/// The events so far. Clones share them.
#[derive(Clone, Debug, Default)]
pub(super) struct Journal(Arc<Mutex<(Vec<Event>, Progress)>>);

impl Journal {
    pub(super) fn record(&self, interface: &Name, event: InterfaceEvent) {
        let (events, progress) = &mut *self.lock();
        let Sequences {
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
        events.push(Event::On(interface.clone(), event));
    }

    pub(super) fn restored(&self, loss: &Loss) {
        let (events, progress) = &mut *self.lock();
        events.push(Event::Restored(loss.clone()));
        *progress = Progress::default();
    }

    pub(super) fn progress(&self) -> Progress {
        self.lock().1.clone()
    }

    pub(super) fn events(&self) -> Vec<Event> {
        self.lock().0.clone()
    }

    fn lock(&self) -> MutexGuard<'_, (Vec<Event>, Progress)> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
