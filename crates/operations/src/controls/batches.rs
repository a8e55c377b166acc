//! Places and ends operator holds in batches, with many interfaces per call.

use ordo_client::proto::interface_change::Change;
use ordo_client::proto::{EndDeliveryHoldRequest, HoldDeliveryRequest, InterfaceChange};
use ordo_client::{Admin, CallError};
use ordo_wire::limits::INTERFACE_CHANGES_MAX;

use super::{Control, ControlOutcome, ControlPlan, PlannedControl};
use crate::calls;
use crate::resume::CALLS_MAX;

const BATCHES_AT_ONCE: usize = 2;

impl ControlPlan {
    /// Returns true if the plan places or ends holds on several interfaces.
    pub(super) fn should_batch(&self) -> bool {
        matches!(self.control, Control::Hold { .. } | Control::EndHold { .. })
            && self.interfaces.len() > 1
    }

    pub(super) async fn run_batches(
        &self,
        admin: &Admin,
        ordered: &[&PlannedControl],
        outcome: &mut ControlOutcome,
    ) {
        let most = ordered
            .iter()
            .map(|planned| match self.control {
                Control::Hold { .. } => 1,
                _ => planned.destinations.len(),
            })
            .fold(1, usize::max);
        let batches: Vec<_> = ordered.chunks(INTERFACE_CHANGES_MAX / most).collect();
        let call = |place: usize| self.run_batch(admin, batches[place]);
        let record = |place: usize, results: Vec<Result<(), CallError>>| {
            let mut is_futile = false;
            for (planned, result) in batches[place].iter().zip(results) {
                is_futile |= outcome.record(planned, result);
            }
            is_futile
        };
        calls::run(batches.len(), BATCHES_AT_ONCE, call, record).await;
    }

    /// Places or ends the holds on one batch of interfaces, and returns one result per interface.
    async fn run_batch(
        &self,
        admin: &Admin,
        batch: &[&PlannedControl],
    ) -> Vec<Result<(), CallError>> {
        let mut changes = Vec::new();
        // For each change: the index of the interface in `batch`, and the index of the destination in that interface's
        // plan.
        let mut places = Vec::new();
        for (place, planned) in batch.iter().enumerate() {
            for (at, change) in self.changes_of(planned).into_iter().enumerate() {
                changes.push(InterfaceChange {
                    change: Some(change),
                });
                places.push((place, at));
            }
        }
        let instances = places
            .iter()
            .map(|(place, _)| batch[*place].instance.clone())
            .collect();
        let refusals: Vec<_> = match admin.change_instances(changes, instances, false).await {
            Ok(results) => results
                .into_iter()
                .map(|result| result.err().map(Box::new))
                .collect(),
            // The whole batch is refused if the caller lacks a role on just one interface.
            Err(CallError::Refused(refusal)) => vec![Some(refusal); places.len()],
            Err(error) => return vec![Err(error); batch.len()],
        };
        // Retry each refused change as an individual call, which returns a specific error and waits out an election.
        let (places, mut repeated): (Vec<_>, Vec<_>) = places
            .into_iter()
            .zip(refusals)
            .filter_map(|(place, refusal)| Some((place, Err(CallError::Refused(refusal?)))))
            .unzip();
        let repeat = |number: usize| {
            let (place, at) = places[number];
            let mut part = batch[place].clone();
            part.destinations = vec![part.destinations.swap_remove(at)];
            async move { self.change(admin, &part).await }
        };
        let record = |number: usize, result| {
            repeated[number] = result;
            repeated[number].as_ref().is_err_and(calls::is_futile)
        };
        calls::run(places.len(), CALLS_MAX, repeat, record).await;
        let mut results = vec![Ok(()); batch.len()];
        for ((place, _), result) in places.into_iter().zip(repeated) {
            if result.is_err() {
                results[place] = result;
            }
        }
        results
    }

    fn changes_of(&self, planned: &PlannedControl) -> Vec<Change> {
        if let Control::Hold { reason } = &self.control {
            return vec![Change::Hold(HoldDeliveryRequest {
                interface: planned.interface.clone(),
                destination: self.destination.clone(),
                reason: reason.clone(),
            })];
        }
        let ends = planned
            .destinations
            .iter()
            .map(|at| EndDeliveryHoldRequest {
                interface: planned.interface.clone(),
                destination: at.name.clone(),
                turn: at.turn,
                reason: at.has_others.then(|| at.reason.clone()),
            });
        ends.map(Change::EndHold).collect()
    }
}
