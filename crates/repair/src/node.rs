//! What a repair needs of the node that leads.

use crate::Snapshot;
use ordo_core::{Command, FeatureLevel, Interface, InterfaceId, Reply};
use ordo_storage::{StateStore, StoreError};
use ordo_wire::status::Failure;

/// Reads the leader's state and its store.
pub trait Source: Sync {
    /// Takes a snapshot of an interface, together with the cluster's feature level. Unless `stale_ok` is set, it reflects
    /// every acknowledged change.
    fn snapshot(
        &self,
        name: &str,
        stale_ok: bool,
    ) -> impl Future<Output = Result<(Snapshot, FeatureLevel), Failure>> + Send;

    /// Asks about the interface of an earlier snapshot. `name` is for the failure if it has been deleted since.
    fn read_again<T: Send + 'static>(
        &self,
        name: &str,
        id: InterfaceId,
        question: impl FnOnce(&Interface) -> T + Send + 'static,
    ) -> impl Future<Output = Result<T, Failure>> + Send;

    /// Reads rows on a thread that may wait for the disk.
    fn read_store<T: Send + 'static>(
        &self,
        read: impl FnOnce(&StateStore) -> Result<T, StoreError> + Send + 'static,
    ) -> impl Future<Output = Result<T, Failure>> + Send;
}

/// Changes the state in the name of the operator who asks for the repair.
pub trait Proposer: Sync {
    /// Proposes one command and waits for its reply. A refusal is a failure.
    fn change(&self, command: Command) -> impl Future<Output = Result<Reply, Failure>> + Send;
}
