//! Sends the plain dead letters among the messages that failed in an outage, as one repair that keeps the order of keys.

use std::collections::BTreeMap;

use ordo_client::proto::{RepairKind, RepairSelection};
use ordo_client::{Admin, CallError, Reason};
use ordo_wire::status::Failure;

use super::plan::decide;
use super::{HoldAction, HoldPlan, Holds, PlannedHold, is_outage};
use crate::resend::{Repair, RepairPlan, Selected, reason_text};
use crate::{instance, refused};

/// For each interface of the repair, the sequences that it left out with their reasons, or why it is not finished.
#[derive(Default)]
pub(super) struct Redriven(BTreeMap<String, Result<BTreeMap<u64, &'static str>, CallError>>);

impl HoldPlan {
    /// The plan for what [`HoldSelection::decidable`](super::HoldSelection::decidable) has read. It changes nothing.
    pub async fn prepare(
        admin: &Admin,
        holds: Holds,
        decision: HoldAction,
    ) -> Result<Self, CallError> {
        let last_ms = holds.held.iter().map(|held| held.since_ms).max();
        let mut plan = Self::new(holds, decision);
        plan.add_redrive(admin).await?;
        plan.plan_id = instance::with_time_range(&plan.plan_id, (0, last_ms.unwrap_or(0) + 1));
        Ok(plan)
    }

    async fn add_redrive(&mut self, admin: &Admin) -> Result<(), CallError> {
        let mut selected = Vec::new();
        // The repair takes an interface's other failures too. If dead letter 5 and the held message 8 have the same key,
        // a retry of 8 in place would overtake 5.
        let sends_outage = is_outage(self.kind) && self.decision == HoldAction::Retry;
        let by_interface = self.holds.chunk_by_mut(|a, b| a.interface == b.interface);
        for hold in by_interface
            .filter(|holds| sends_outage && needs_repair(holds))
            .flatten()
        {
            // The message that blocks a destination is no dead letter yet.
            hold.redriven |= hold.destination.is_empty() || hold.generation > 0;
            if hold.redriven {
                Selected::dead_letter(
                    &hold.interface,
                    &hold.instance,
                    hold.sequence,
                    &hold.destination,
                )
                .add_to(&mut selected);
            }
        }
        if selected.is_empty() {
            return Ok(());
        }
        let repair = Repair {
            repeat_later: true,
            ..RepairKind::Redrive.into()
        };
        let redrive = RepairPlan::of(admin, selected, RepairSelection::Unspecified, repair).await?;
        let both = instance::step((&self.plan_id, &redrive.id));
        self.plan_id = instance::plan_id([(self.holds[0].instance.as_str(), both)]);
        self.effects.extend(redrive.effects());
        self.redrive = Some(redrive);
        Ok(())
    }

    /// The risks of its redrive that someone has to accept, by answering a question or by naming the plan's id.
    pub fn risks_to_accept(&self) -> Vec<String> {
        self.redrive
            .iter()
            .flat_map(|redrive| {
                redrive
                    .risks()
                    .into_iter()
                    .chain(redrive.keyless_redrives())
            })
            .collect()
    }

    pub(super) async fn run_redrive(&mut self, admin: &Admin) -> Redriven {
        let Some(redrive) = &mut self.redrive else {
            return Redriven::default();
        };
        let executed = redrive.execute(admin, false, || true).await;
        let results = redrive.parts.iter().map(|part| {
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
        Redriven(results.collect())
    }
}

/// True if decisions about single holds cannot send an interface's messages in order of origin. For example, if 1 and 2
/// hold their keys and 3 is parked behind 1, such decisions would send 1, 3 and 2.
fn needs_repair(holds: &[PlannedHold]) -> bool {
    let keys = || holds.iter().filter(|hold| hold.generation > 0);
    holds.iter().any(|hold| hold.redriven)
        || keys().count() > 1 && keys().any(|hold| hold.behind > 0)
}

impl Redriven {
    /// Returns what the repair did with a message, or decides about one that it did not cover.
    pub(super) async fn decide(
        &self,
        admin: &Admin,
        hold: &PlannedHold,
        action: HoldAction,
    ) -> Result<(), CallError> {
        let Some(result) = self.0.get(&hold.interface) else {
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
        // The repair ends a destination's hold if it moves the refused message behind a dead letter of the same key.
        let interface = admin.get_interface(&hold.interface).await?;
        let mut destinations = interface.destinations.iter();
        if destinations.any(|state| state.name == hold.destination && state.held) {
            decide(admin, hold, action).await
        } else {
            Ok(())
        }
    }
}
