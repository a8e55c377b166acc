//! The hash of the state as of an entry with [`HashState`](ordo_core::HashState).
//!
//! The machine ignores such entries unless somebody waits for a hash, so that caller decides how often the state is read.

use crate::error::StoreError;
use crate::store::hash::StateHash;
use tokio::sync::{mpsc, oneshot};

/// The next hash that the log requests. Dropping this cancels it.
#[derive(Debug)]
pub struct RequestedHash {
    /// Signaled when a request is about to follow. Call [`MachineHandle::save`](crate::MachineHandle::save) then: whatever
    /// is unsaved at the request is saved in one step, during which nothing is applied.
    pub announced: mpsc::Receiver<()>,
    /// Signaled when the request is applied. From then on the scan keeps the state's table files on the disk.
    pub begun: oneshot::Receiver<()>,
    /// The result.
    pub hash: oneshot::Receiver<Result<StateHash, StoreError>>,
}

/// The machine's side of a [`RequestedHash`].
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
