//! Decides which chained stages a worker is offered with an assignment.
//!
//! The decision allocates nothing. Consecutive assignments share their list of stages if the lists are equal, as they
//! are for interfaces with the same stages. A worker's role needs no check here: the worker's hello names only stages
//! that the role permits, and the stream ends when the worker loses a role grant.

use super::frames::ChainedStage;
use super::ready_queues::ReadyQueues;
use super::workers::Worker;
use ordo_core::limits::LEASE_MS_MIN;
use ordo_core::{Interface, Slot, StageConfig, StageNumber};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Returns the stages after the message's current one that `worker` may run in the same assignment. `queues` maps each
/// stage name to a ready queue's index.
pub(super) fn offered_stages<'a>(
    interface: &'a Interface,
    slot: &Slot,
    worker: &Worker,
    queues: &BTreeMap<String, usize>,
) -> &'a [StageNumber] {
    if !worker.chains {
        return &[];
    }
    let later = interface.stages_left(slot).get(1..).unwrap_or_default();
    let is_served = |stage: &StageConfig| {
        let queue = queues.get(&stage.name);
        queue.is_some_and(|queue| worker.stages.binary_search(queue).is_ok())
    };
    let offered = later.iter().take_while(|number| {
        let Some(stage) = interface.config.stage(**number) else {
            return false;
        };
        // A chain's first lease is the shortest limit of all its stages. With a `work_ms_max` below the minimum lease,
        // the worker would have no time to extend that lease during the earlier stages.
        let is_brief = (1..LEASE_MS_MIN).contains(&stage.work_ms_max);
        interface.chains_to(**number) && is_served(stage) && !is_brief
    });
    let count = offered.count();
    // A probe tests a single stage. A message that has lost a worker also runs stage by stage, so that the next loss
    // shows which stage is the cause.
    let runs_alone =
        || slot.is_unchained() || slot.losses > 0 || interface.outage(slot.stage).is_some();
    if count == 0 || runs_alone() {
        &[]
    } else {
        &later[..count]
    }
}

/// Returns the length of an assignment's first lease, in milliseconds. For a chain, this is the shortest `lease_ms` or
/// `work_ms_max` of all its stages, because the leader does not know which stage is running until the worker extends
/// the lease.
pub(super) fn lease_ms(
    interface: &Interface,
    stage: &StageConfig,
    following: &[StageNumber],
) -> u32 {
    if following.is_empty() {
        return stage.lease_ms;
    }
    let all = following
        .iter()
        .filter_map(|number| interface.config.stage(*number))
        .chain([stage]);
    let limits = all.flat_map(|stage| [stage.lease_ms, stage.work_ms_max]);
    limits.filter(|ms| *ms > 0).fold(stage.lease_ms, u32::min)
}

/// Returns a stage's generation, which rises whenever the stage is suspended or resumed, or a probe fails.
pub(super) fn generation(interface: &Interface, stage: StageNumber) -> u32 {
    interface
        .stages
        .get(&stage)
        .map_or(0, |state| state.generation)
}

impl ReadyQueues {
    /// Builds the chain for an assignment from the stages in `following`, reusing the previous chain if it is equal.
    /// Returns `None` if `following` is empty.
    pub(super) fn chain_of(
        &mut self,
        interface: &Interface,
        following: &[StageNumber],
    ) -> Option<Arc<Vec<ChainedStage>>> {
        if following.is_empty() {
            return None;
        }
        let stages = following.iter().map(|number| {
            (
                interface.stage_name(*number),
                generation(interface, *number),
            )
        });
        let last = self.last_chain.iter().flat_map(|chain| chain.iter());
        if !last
            .map(|stage| (&*stage.name, stage.generation))
            .eq(stages.clone())
        {
            let stages = stages.map(|(name, generation)| ChainedStage {
                name: name.into(),
                generation,
            });
            self.last_chain = Some(Arc::new(stages.collect()));
        }
        self.last_chain.clone()
    }
}
