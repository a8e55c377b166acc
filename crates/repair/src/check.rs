//! Compares the result of a repair with its preview.

use crate::differences::Differences;
use crate::families::{EXAMINED_MAX, Families, Snapshot};
use crate::{Source, manage};
use ordo_core::{Command, RepairCheck, RepairStep};
use ordo_wire::status::Failure;
use ordo_wire::v1;

/// Returns the command that records the verdict of a check that is due.
///
/// # Errors
/// When the node cannot read.
pub async fn check(
    reader: &impl Source,
    snapshot: &Snapshot,
    check: &RepairCheck,
) -> Result<Command, Failure> {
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
    let families = match Families::read(reader, snapshot, &request).await {
        // They are too many.
        Err(failure) if failure.field.is_some() => None,
        families => is_whole.then_some(families?),
    };
    let verdict = Differences::find(snapshot, check, families.as_ref()).await;
    Ok(manage(
        snapshot.id,
        RepairStep::Checked(check.revision, verdict),
    ))
}
