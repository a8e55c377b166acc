//! Connects the `ordo-repair` crate to this node: gives it access to the state and the store, and runs the leader's
//! task that checks the results of repairs.

use crate::calls::change::propose;
use crate::context::Context;
use crate::leader::{DestinationKey, LeaderView};
use crate::queries::StateReader;
use futures_util::{StreamExt, stream};
use ordo_core::{Interface, InterfaceId};
use ordo_repair::{RepairReader, RepairSnapshot, SentDeliveries};
use ordo_storage::{StateStore, StoreError};
use ordo_wire::status::Failure;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Interval at which the leader polls for repair checks that are due.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum number of interfaces whose repairs are checked concurrently.
const CONCURRENT_CHECKS_MAX: usize = 64;

impl RepairReader for StateReader {
    fn snapshot(
        &self,
        name: &str,
        stale_ok: bool,
    ) -> impl Future<Output = Result<RepairSnapshot, Failure>> + Send {
        self.read_interface(name, stale_ok, snapshot_of)
    }

    fn read_again<T: Send + 'static>(
        &self,
        name: &str,
        id: InterfaceId,
        question: impl FnOnce(&Interface) -> T + Send + 'static,
    ) -> impl Future<Output = Result<T, Failure>> + Send {
        Self::read_again(self, name, id, question)
    }

    fn read_store<T: Send + 'static>(
        &self,
        read: impl FnOnce(&StateStore) -> Result<T, StoreError> + Send + 'static,
    ) -> impl Future<Output = Result<T, Failure>> + Send {
        Self::read_store(self, read)
    }
}

fn snapshot_of(interface: &Interface, view: &LeaderView<'_>) -> RepairSnapshot {
    RepairSnapshot::of(interface, |destination| {
        let key = DestinationKey {
            interface: interface.id,
            destination,
        };
        SentDeliveries {
            through: view.sent_through(key),
            is_in_flight: view.in_flight(key) > 0,
        }
    })
}

/// Runs the repair checks that are due while this node is the leader, until `closing` is canceled. A check that fails
/// stays due and is retried, and the status shows it as pending.
pub(crate) async fn check_repairs(context: Arc<Context>, closing: CancellationToken) {
    let reader = &StateReader { context };
    let checking = async {
        loop {
            reader.context.tick(POLL_INTERVAL).await;
            if reader.context.proposer.run().is_none() {
                continue;
            }
            let Some(due) = reader.context.ask(|view| view.repair_checks()).await else {
                return;
            };
            let checks =
                stream::iter(due).for_each_concurrent(CONCURRENT_CHECKS_MAX, |id| async move {
                    if let Err(failure) = check(reader, id).await {
                        tracing::debug!(
                            error = failure.text,
                            "a repair was not checked; this will be retried"
                        );
                    }
                });
            checks.await;
        }
    };
    closing.run_until_cancelled(checking).await;
}

async fn check(reader: &StateReader, id: InterfaceId) -> Result<(), Failure> {
    let read = reader.read(true, move |view| {
        let interface = view
            .state
            .interface(id)
            .filter(|interface| interface.is_repair_check_due())?;
        Some((
            snapshot_of(interface, &view),
            interface.repairs.open.check.clone()?,
        ))
    });
    let Some((snapshot, check)) = read.await? else {
        return Ok(());
    };
    let command = ordo_repair::check(reader, &snapshot, &check).await?;
    propose(&reader.context, None, command, Vec::new())
        .await
        .map(drop)
}
