//! Delivers the hash of the state as of a log entry with a [`HashState`](ordo_core::HashState) command.
//!
//! The machine thread ignores such entries unless a caller has subscribed to the next hash, so the subscriber controls
//! how often the state is scanned.

use crate::error::StoreError;
use crate::store::hash::StateHash;
use tokio::sync::{mpsc, oneshot};

/// A subscription to the next state hash that a log entry requests. Dropping the subscription cancels the hash.
#[derive(Debug)]
pub struct RequestedHash {
    /// Signaled when a log entry announces an upcoming hash request. The subscriber should then call
    /// [`MachineHandle::save`](crate::MachineHandle::save), because changes that are still unsaved at the request are
    /// saved in one step that blocks apply.
    pub announced: mpsc::Receiver<()>,
    /// Signaled when the hash request is applied and the scan starts. Until the scan ends, the table files that it
    /// reads can't be deleted.
    pub begun: oneshot::Receiver<()>,
    /// Receives the hash, or the error that ended the scan.
    pub hash: oneshot::Receiver<Result<StateHash, StoreError>>,
}

/// The sending halves of a [`RequestedHash`]'s channels, held by the machine thread.
pub(crate) struct HashWaiter {
    pub(super) announced: mpsc::Sender<()>,
    pub(super) begun: oneshot::Sender<()>,
    pub(super) hash: oneshot::Sender<Result<StateHash, StoreError>>,
}

pub(super) fn channel() -> (HashWaiter, RequestedHash) {
    let announced = mpsc::channel(1);
    let begun = oneshot::channel();
    let hash = oneshot::channel();
    let waiter = HashWaiter {
        announced: announced.0,
        begun: begun.0,
        hash: hash.0,
    };
    let requested = RequestedHash {
        announced: announced.1,
        begun: begun.1,
        hash: hash.1,
    };
    (waiter, requested)
}
