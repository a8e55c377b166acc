//! Checks a finished repair by comparing the result with the preview.

use crate::differences::Differences;
use crate::families::{EXAMINED_MAX, Families, RepairSnapshot};
use crate::{RepairReader, manage};
use ordo_core::{Command, RepairCheck, RepairStep};
use ordo_wire::status::Failure;
use ordo_wire::v1;

/// Runs a repair check that is due, and returns the command that records the verdict.
///
/// # Errors
/// If the node cannot read its state or store.
pub async fn check(
    reader: &impl RepairReader,
    snapshot: &RepairSnapshot,
    check: &RepairCheck,
) -> Result<Command, Failure> {
    // Pretend to resend the repair's copies. Planning a resend reads everything that the comparison needs: all versions
    // of the copied messages, and the later messages with the same keys.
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
    let families = match Families::read(reader, snapshot, &request).await {
        // There are too many messages to examine, so the verdict will be `Unknown`.
        Err(failure) if failure.field.is_some() => None,
        families => is_whole.then_some(families?),
    };
    let verdict = Differences::find(snapshot, check, families.as_ref()).await;
    Ok(manage(
        snapshot.id,
        RepairStep::Checked(check.revision, verdict),
    ))
}
