//! Decides which chained stages a worker is offered with an assignment.
//!
//! The decision allocates nothing, and an assignment shares its list of stages with the one before it if they are equal,
//! as they are for interfaces with the same stages. A worker's role needs no check here: its hello names only stages
//! that the role permits, and its stream ends when it loses a grant.

use super::frames::ChainedStage;
use super::ready_queues::ReadyQueues;
use super::workers::Worker;
use ordo_core::limits::LEASE_MS_MIN;
use ordo_core::{Interface, Slot, StageConfig, StageNumber};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The stages after a message's own that a worker may run at once. `queues` has the number of each stage's queue.
pub(super) fn following<'a>(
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
        // A limit that is shorter than any lease would leave the earlier stages no time to extend theirs.
        let is_brief = (1..LEASE_MS_MIN).contains(&stage.work_ms_max);
        interface.chains_to(**number) && is_served(stage) && !is_brief
    });
    let count = offered.count();
    // A probe tries one stage, and a message that lost a worker must show which stage is the cause.
    let runs_alone =
        || slot.is_unchained() || slot.losses > 0 || interface.outage(slot.stage).is_some();
    if count == 0 || runs_alone() {
        &[]
    } else {
        &later[..count]
    }
}

/// The lease of an assignment, in milliseconds. That of a chain ends before any of its stages can exceed a limit; the
/// extension then says which stage is running.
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

/// The number of times that a stage was suspended, tried or resumed.
pub(super) fn generation(interface: &Interface, stage: StageNumber) -> u32 {
    interface
        .stages
        .get(&stage)
        .map_or(0, |state| state.generation)
}

impl ReadyQueues {
    /// The chain of an assignment in this stage; `None` if no stage follows.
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
