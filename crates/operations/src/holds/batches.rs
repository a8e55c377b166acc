//! The steps of a hold plan that act on many messages of an interface at once: repairs that send the failed
//! messages in order, and the dismissal of final rejections.
//!
//! A single repair must cover all failed messages of an interface, or they would not arrive in order of origin. A
//! redrive accepts only dead letters, and a resend accepts no dead letters, so an interface with both dead letters and
//! the final rejections that feature level 9 has listed is reprocessed.

use std::collections::BTreeMap;

use ordo_client::proto::{DismissRejectionsRequest, RepairKind, RepairReason, RepairSelection};
use ordo_client::{Admin, CallError, Reason};
use ordo_wire::status::Failure;

use super::plan::{CALLS_MAX, decide};
use super::{HoldAction, HoldPlan, PlannedHold, SelectedHolds};
use crate::resend::{OrderChoice, RepairOptions, RepairPlan, SelectedSequences, reason_text};
use crate::{calls, instance, refused};

/// Maximum number of sequences in one call that dismisses rejections.
const DISMISSED_AT_ONCE: usize = 10_000;

/// The result of a repair for each interface, by name: the sequences that were left out, each with the reason, or the
/// error that kept the repair from finishing.
type RepairResultsByInterface = BTreeMap<String, Result<BTreeMap<u64, &'static str>, CallError>>;

/// The results of a hold plan's batch steps: repairs and dismissals.
#[derive(Default)]
pub(super) struct HoldBatchResults {
    /// One result per repair, in the order of `HoldPlan::repairs`.
    repaired: Vec<RepairResultsByInterface>,
    /// The error that stopped the dismissal of rejections for the remaining interfaces, if any.
    dismissal_error: Option<CallError>,
    /// The result for each interface for which dismissing the final rejections was attempted, by interface name.
    dismissed: BTreeMap<String, Result<(), CallError>>,
}

impl HoldPlan {
    /// Builds the plan, including any repairs, for the holds that
    /// [`HoldSelection::decidable`](super::HoldSelection::decidable) returned. Changes nothing.
    pub async fn prepare(
        admin: &Admin,
        holds: SelectedHolds,
        decision: HoldAction,
        order: OrderChoice,
    ) -> Result<Self, CallError> {
        let last_ms = holds.held.iter().map(|held| held.since_ms).max();
        let mut plan = Self::new(holds, decision);
        if decision == HoldAction::Retry {
            plan.add_repairs(admin, order).await?;
        }
        plan.plan_id = instance::with_time_range(&plan.plan_id, (0, last_ms.unwrap_or(0) + 1));
        Ok(plan)
    }

    async fn add_repairs(&mut self, admin: &Admin, order: OrderChoice) -> Result<(), CallError> {
        for ((kind, destination), selected) in self.assign_repairs() {
            let repair = RepairOptions {
                order,
                destinations: destination.into_iter().collect(),
                ..kind.into()
            };
            let selection = match kind {
                RepairKind::Redrive => RepairSelection::Unspecified,
                _ => RepairSelection::Named,
            };
            let repair = RepairPlan::of(admin, selected, selection, repair).await?;
            let both = instance::step((&self.plan_id, &repair.id));
            self.plan_id = instance::plan_id([(self.holds[0].instance.as_str(), both)]);
            self.repairs.push(repair);
        }
        Ok(())
    }

    /// Assigns holds to repairs where that is needed to preserve order, and returns the scope and sequences of each
    /// repair.
    fn assign_repairs(&mut self) -> Vec<(RepairScope, Vec<SelectedSequences>)> {
        let mut repairs: Vec<(RepairScope, Vec<SelectedSequences>)> = Vec::new();
        // Once an interface needs a repair, the repair must cover all of the interface's failures. If dead letter 5 and
        // held message 8 have the same key, retrying 8 in place would overtake 5.
        let by_interface = self.holds.chunk_by_mut(|a, b| a.interface == b.interface);
        for holds in by_interface.filter(|holds| holds.iter().any(|hold| hold.redriven)) {
            let kind = kind_of_repair(holds);
            for hold in holds {
                let is_redrive = kind == RepairKind::Redrive;
                let is_limited = !is_redrive && !hold.destination.is_empty();
                let scope = (kind, is_limited.then(|| hold.destination.clone()));
                let index = repairs.iter().position(|(known, _)| *known == scope);
                let index = index.unwrap_or_else(|| {
                    repairs.push((scope, Vec::new()));
                    repairs.len() - 1
                });
                hold.repair = Some(index);
                // A message that blocks a destination is not a dead letter yet, so a redrive cannot include it. A key
                // hold is marked already, unless only parked messages are left.
                hold.redriven |=
                    hold.generation == 0 && (!is_redrive || hold.destination.is_empty());
                if hold.redriven {
                    let mut selected = SelectedSequences::dead_letter(
                        &hold.interface,
                        &hold.instance,
                        hold.sequence,
                        &hold.destination,
                    );
                    selected.places.retain(|_| is_redrive);
                    selected.add_to(&mut repairs[index].1);
                }
            }
        }
        repairs
    }

    /// Returns the risks of the plan's repairs that the operator must accept, at a prompt or by passing the plan's id.
    /// The warning about sending final rejections is excluded, because sending them is the purpose of the command.
    pub fn risks_to_accept(&self) -> Vec<String> {
        let is_meant: fn(RepairReason) -> bool = |reason| reason != RepairReason::FinallyRejected;
        let repairs = self.repairs.iter();
        repairs
            .flat_map(|repair| repair.risks_with(is_meant))
            .collect()
    }

    /// Returns all warnings of the plan's repairs.
    pub fn warnings(&self) -> Vec<String> {
        self.repairs.iter().flat_map(RepairPlan::warnings).collect()
    }

    /// Adds what the plan's repairs do to its `effects`.
    pub fn describe_repairs(&mut self) {
        let effects = self.repairs.iter().flat_map(RepairPlan::effects);
        self.effects.extend(effects);
    }

    /// Applies [`RepairPlan::check_order`] to all repairs, so that none runs if one would be refused.
    pub fn check_order(&mut self, is_confirmed: bool) -> Result<(), CallError> {
        for repair in &mut self.repairs {
            repair.check_order(is_confirmed)?;
            if is_confirmed {
                repair.accept_unrepeatable();
            }
        }
        Ok(())
    }

    pub(super) async fn run_batches(&mut self, admin: &Admin) -> HoldBatchResults {
        let mut batches = HoldBatchResults::default();
        for repair in &mut self.repairs {
            batches.repaired.push(run_repair(admin, repair).await);
        }
        if self.is_dismissal() {
            let by_interface = self.holds.chunk_by(|a, b| a.interface == b.interface);
            let all: Vec<_> = by_interface.collect();
            let record = |index: usize, result: Result<(), CallError>| {
                let futile = result
                    .as_ref()
                    .err()
                    .filter(|error| calls::is_futile(error));
                batches.dismissal_error = batches.dismissal_error.take().or(futile.cloned());
                let interface = all[index][0].interface.clone();
                batches.dismissed.insert(interface, result);
                batches.dismissal_error.is_some()
            };
            calls::run(
                all.len(),
                CALLS_MAX,
                |index| dismiss(admin, all[index]),
                record,
            )
            .await;
        }
        batches
    }
}

/// The kind of a repair, and the destination that it is limited to, if any.
type RepairScope = (RepairKind, Option<String>);

fn kind_of_repair(holds: &[PlannedHold]) -> RepairKind {
    let has_passed_stages = |hold: &PlannedHold| hold.is_listed && !hold.destination.is_empty();
    if holds.iter().all(has_passed_stages) {
        RepairKind::Resend
    } else if holds.iter().any(|hold| hold.is_listed) {
        RepairKind::Reprocess
    } else {
        RepairKind::Redrive
    }
}

async fn run_repair(admin: &Admin, repair: &mut RepairPlan) -> RepairResultsByInterface {
    let executed = repair.execute(admin, false, || true).await;
    let results = repair.parts.iter().map(|part| {
        let left_out = part.response.left_out.iter().flat_map(|finding| {
            let sequences = finding.sequences.iter();
            sequences.map(|sequence| (*sequence, reason_text(finding.reason())))
        });
        let result = match &executed {
            Err(error) if !part.response.is_finished => Err(error.clone()),
            _ => Ok(left_out.collect()),
        };
        (part.request.interface.clone(), result)
    });
    results.collect()
}

/// Dismisses the final rejections in `holds`, which must all belong to one interface.
async fn dismiss(admin: &Admin, holds: &[PlannedHold]) -> Result<(), CallError> {
    let first = &holds[0];
    let admin = admin
        .clone()
        .for_instance(&first.interface, &first.instance);
    let mut by_destination = BTreeMap::<&str, Vec<u64>>::new();
    for hold in holds {
        let sequences = by_destination.entry(&hold.destination).or_default();
        sequences.push(hold.sequence);
    }
    for (destination, sequences) in by_destination {
        for some in sequences.chunks(DISMISSED_AT_ONCE) {
            let request = DismissRejectionsRequest {
                interface: first.interface.clone(),
                destination: destination.to_owned(),
                sequences: some.to_vec(),
                final_rejections: true,
                ..DismissRejectionsRequest::default()
            };
            admin.dismiss_rejections(request).await?;
        }
    }
    Ok(())
}

impl HoldBatchResults {
    /// Returns the result for a hold that a repair or a bulk dismissal has covered, and otherwise resolves the hold
    /// with an individual call.
    pub(super) async fn decide(
        &self,
        admin: &Admin,
        hold: &PlannedHold,
        action: HoldAction,
    ) -> Result<(), CallError> {
        if let Some(result) = self.dismissed.get(&hold.interface) {
            return result.clone();
        }
        if let Some(error) = &self.dismissal_error {
            return Err(error.clone());
        }
        let repaired = hold.repair.map(|index| &self.repaired[index]);
        let Some(result) = repaired.and_then(|repaired| repaired.get(&hold.interface)) else {
            return decide(admin, hold, action).await;
        };
        let left_out = result.as_ref().map_err(CallError::clone)?;
        if hold.redriven {
            return left_out.get(&hold.sequence).map_or(Ok(()), |reason| {
                Err(refused(Failure::new(
                    Reason::Stale,
                    format!("left out, because {reason}"),
                )))
            });
        }
        // Check that the destination is still held: the repair ends the hold if it moves the refused message behind a
        // dead letter with the same key.
        let interface = admin.get_interface(&hold.interface).await?;
        let mut destinations = interface.destinations.iter();
        if destinations.any(|state| state.name == hold.destination && state.held) {
            decide(admin, hold, action).await
        } else {
            Ok(())
        }
    }
}
