//! Connects the `ordo-repair` crate to this node: gives it access to the state and the store, and runs the leader's
//! task that checks the results of repairs, and ends those whose calls were interrupted.

use crate::calls::change::propose;
use crate::context::Context;
use crate::leader::{DestinationKey, LeaderView};
use crate::queries::StateReader;
use futures_util::{StreamExt, stream};
use ordo_core::{Command, Interface, InterfaceId, Reply};
use ordo_repair::{CALL_ID_PREFIX, RepairProposer, RepairReader, RepairSnapshot, SentDeliveries};
use ordo_storage::{StateStore, StoreError};
use ordo_wire::status::Failure;
use ordo_wire::v1;
use rand::RngExt;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Interval at which the leader polls for repair checks that are due.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum number of interfaces whose repairs are checked concurrently.
const CONCURRENT_CHECKS_MAX: usize = 64;

/// A call that is running a repair under an id that its client does not know. Once this is dropped, the leader's task
/// ends what is left of that repair.
pub(crate) struct RunningCall<'a> {
    context: &'a Context,
    pub(crate) id: String,
}

impl<'a> RunningCall<'a> {
    pub(crate) fn begin(context: &'a Context) -> Self {
        let id = format!(
            "{CALL_ID_PREFIX}{:016x}",
            context.rng.lock().random::<u64>()
        );
        context.repair_calls.lock().insert(id.clone());
        Self { context, id }
    }
}

impl Drop for RunningCall<'_> {
    fn drop(&mut self) {
        self.context.repair_calls.lock().remove(&self.id);
    }
}

/// Proposes for the leader itself, without an audit row.
impl RepairProposer for StateReader {
    fn change(&self, command: Command) -> impl Future<Output = Result<Reply, Failure>> + Send {
        propose(&self.context, None, command, Vec::new())
    }
}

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
        let is_being_written = interface.destination(destination).is_some_and(|state| {
            view.is_with_relay(key, state.checkpoint.next())
                && view.hold_confirmation(key, state) != v1::HoldConfirmation::Stopped
        });
        SentDeliveries {
            is_being_written,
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
    end_interrupted_call(reader, id).await?;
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
    reader.change(command).await.map(drop)
}

/// Continues the unfinished repair of a call that no longer runs on this node, because nobody else can. If that repair
/// has appended nothing, it ends without a change.
async fn end_interrupted_call(reader: &StateReader, id: InterfaceId) -> Result<(), Failure> {
    let read = reader.read(true, move |view| {
        let interface = view.state.interface(id)?;
        Some(v1::RepairMessagesRequest {
            interface: interface.name.to_string(),
            id: ordo_repair::unfinished_call(interface)?.to_owned(),
            ..Default::default()
        })
    });
    match read.await? {
        Some(request) if !reader.context.repair_calls.lock().contains(&request.id) => {
            ordo_repair::run(reader, reader, request).await.map(drop)
        }
        _ => Ok(()),
    }
}
