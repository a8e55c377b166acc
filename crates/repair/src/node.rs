//! The traits through which a repair reads from the leader node and proposes commands.

use crate::RepairSnapshot;
use ordo_core::{Command, Interface, InterfaceId, Reply};
use ordo_storage::{StateStore, StoreError};
use ordo_wire::status::Failure;

/// Read access to the leader's in-memory state and to the state store.
pub trait RepairReader: Sync {
    /// Returns a snapshot of an interface. Unless `stale_ok` is set, the snapshot reflects every acknowledged change.
    fn snapshot(
        &self,
        name: &str,
        stale_ok: bool,
    ) -> impl Future<Output = Result<RepairSnapshot, Failure>> + Send;

    /// Runs `question` on the current state of the interface `id`, of which a snapshot was taken earlier. `name` is
    /// only for the error if the interface has since been deleted.
    fn read_again<T: Send + 'static>(
        &self,
        name: &str,
        id: InterfaceId,
        question: impl FnOnce(&Interface) -> T + Send + 'static,
    ) -> impl Future<Output = Result<T, Failure>> + Send;

    /// Runs `read` on the state store, on a thread that may block on the disk.
    fn read_store<T: Send + 'static>(
        &self,
        read: impl FnOnce(&StateStore) -> Result<T, StoreError> + Send + 'static,
    ) -> impl Future<Output = Result<T, Failure>> + Send;
}

/// Proposes commands on behalf of the operator who requested the repair.
pub trait RepairProposer: Sync {
    /// Proposes one command and waits for the reply. A refusal by apply is returned as an error.
    fn change(&self, command: Command) -> impl Future<Output = Result<Reply, Failure>> + Send;
}
