//! Checks that a repair for a receiver that has lost messages resends everything that the receiver lacks.

use super::families::RepairSnapshot;
use super::plan::InterfaceRepairPlan;
use ordo_core::DestinationNumber;
use ordo_wire::status::Failure;
use ordo_wire::v1::{Reason, RepairMessagesRequest, RepairSelection};

/// Returns the destination whose position hold the plan ends by resending the lost messages; `None` if the request does
/// not select missing messages. Fails if the selection is out of date, or, except in a dry run, if a lost message is no
/// longer kept.
pub(super) fn destination_to_mend(
    snapshot: &RepairSnapshot,
    request: &RepairMessagesRequest,
    plan: &InterfaceRepairPlan,
) -> Result<Option<DestinationNumber>, Failure> {
    if request.selection() != RepairSelection::Missing {
        return Ok(None);
    }
    let target = snapshot.targets.iter().find(|target| {
        request.destinations.contains(&target.name)
            && target
                .state
                .missing()
                .is_some_and(|missing| missing.eq(request.sequences.iter().copied()))
    });
    let Some(target) = target else {
        let text = "these are not the sequences that the receiver lacks now, so nothing was appended; see `ordo held`";
        return Err(Failure::new(Reason::Stale, text));
    };
    let not_kept = plan
        .response
        .left_out
        .iter()
        .flat_map(|finding| &finding.sequences)
        .max();
    if let Some(sequence) = not_kept
        && !request.dry_run
    {
        let text = format!(
            "sequence {sequence} is not kept, so nothing was appended; give the receiver everything through it in \
             another way, and record that with `ordo delivery received --through {sequence}`; the setting keep_payload \
             says how long payloads are kept"
        );
        return Err(Failure::new(Reason::Trimmed, text));
    }
    Ok(Some(target.number))
}
