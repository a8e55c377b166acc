//! The leader's task that compares the results of repairs with their previews, and proposes its verdicts.

use super::differences::Differences;
use super::families::{EXAMINED_MAX, Families, Snapshot};
use crate::calls::change::propose;
use crate::context::Context;
use crate::queries::Reader;
use futures_util::{StreamExt, stream};
use ordo_core::{InterfaceId, RepairStep};
use ordo_wire::status::Failure;
use ordo_wire::v1;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Time between two looks for checks that are due.
const EVERY: Duration = Duration::from_millis(250);
/// Interfaces that are checked at once.
const AT_ONCE: usize = 64;

/// Runs until `closing` is canceled. A check that fails stays due, and the status shows it.
pub(crate) async fn check_repairs(context: Arc<Context>, closing: CancellationToken) {
    let reader = &Reader { context };
    let checking = async {
        loop {
            reader.context.tick(EVERY).await;
            if reader.context.proposer.run().is_none() {
                continue;
            }
            let Some(due) = reader.context.ask(|view| view.repair_checks()).await else {
                return;
            };
            let checks = stream::iter(due).for_each_concurrent(AT_ONCE, |id| async move {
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

async fn check(reader: &Reader, id: InterfaceId) -> Result<(), Failure> {
    let read = reader.read(true, move |view| {
        let interface = view
            .state
            .interface(id)
            .filter(|interface| interface.is_repair_check_due())?;
        Some((
            Snapshot::of(interface, &view),
            interface.repairs.open.check.clone()?,
        ))
    });
    let Some((snapshot, check)) = read.await? else {
        return Ok(());
    };
    // A resend of the copies reads all that the comparison needs: their families, and the later messages of their keys.
    let sequences = check.runs.iter().flat_map(|(first, last)| first.0..=last.0);
    let sequences: std::collections::BTreeSet<u64> = sequences.take(EXAMINED_MAX + 1).collect();
    let is_whole = check
        .runs
        .iter()
        .all(|(_, last)| sequences.contains(&last.0));
    let request = v1::RepairMessagesRequest {
        kind: v1::RepairKind::Resend.into(),
        sequences: sequences.into_iter().collect(),
        ..Default::default()
    };
    let families = match Families::read(reader, &snapshot, &request).await {
        // They are too many.
        Err(failure) if failure.field.is_some() => None,
        families => is_whole.then_some(families?),
    };
    let verdict = Differences::find(&snapshot, &check, families.as_ref()).await;
    let command = super::manage(id, RepairStep::Checked(check.revision, verdict));
    propose(&reader.context, None, command, Vec::new())
        .await
        .map(drop)
}
