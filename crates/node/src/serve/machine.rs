//! Starts the state machine, with the leader loops on the machine thread.

use super::storage::{OpenedStorage, Threads, drive};
use super::tasks::LoopTasks;
use super::{Seams, storage_failed};
use crate::access::Gate;
use crate::components::Components;
use crate::config::Config;
use crate::error::ServeError;
use crate::leader::{Event, Loops};
use crate::level::ClusterLevel;
use crate::metrics::Metrics;
use crate::proposer::Proposer;
use crate::resources::admission::Admission;
use crate::resources::cluster::ClusterResources;
use crate::resources::memory;
use ordo_core::Rules;
use ordo_storage::{Machine, MachineHandle, MachineOptions, WorkDriver};
use std::sync::Arc;

/// The running state machine.
pub(super) struct StartedMachine {
    /// The state machine's handle for openraft, which takes ownership of it.
    pub(super) machine: Machine<Event>,
    /// The machine and log threads; `None` in a simulation, where async tasks replace them.
    pub(super) threads: Option<Threads>,
    pub(super) loop_tasks: LoopTasks,
    pub(super) handles: ServiceHandles,
}

/// The handles through which the gRPC services read and change the state, and the access and capacity checks on their
/// calls. The leader loops share them.
pub(super) struct ServiceHandles {
    pub(super) rules: &'static dyn Rules,
    pub(super) machine: MachineHandle<Event>,
    pub(super) proposer: Proposer,
    pub(super) gate: Arc<Gate>,
    pub(super) admission: Arc<Admission>,
    pub(super) resources: Arc<ClusterResources>,
}

/// Loads the state and starts the state machine's loop, which has nothing to apply until Raft runs.
pub(super) fn start_machine<P: Components>(
    config: &Config,
    seams: &Seams,
    components: &P,
    level: Arc<ClusterLevel>,
    metrics: Arc<Metrics>,
    storage: &mut OpenedStorage,
) -> Result<StartedMachine, ServeError> {
    let waiting_max = config.limits.proposal_bytes;
    let (proposer, proposing) = Proposer::new(
        usize::try_from(waiting_max).unwrap_or(usize::MAX),
        Arc::clone(&seams.wall),
        seams.boot.clone(),
        level,
        Arc::clone(&metrics),
    );
    let admission = Admission::new(waiting_max);
    admission.dead_letter_cap.set(config.limits.dead_letters);
    let resources = ClusterResources::new(config.node_id, &config.limits, Arc::clone(&admission));
    let gate = Gate::new(
        &config.access,
        Arc::clone(&seams.wall),
        Arc::clone(&metrics),
    );
    let gate = gate.map_err(ServeError::Config)?;
    let (loops, timers) = Loops::new(
        components.rules(),
        proposer.clone(),
        Arc::clone(&gate),
        Arc::clone(&admission),
        Arc::clone(&metrics),
    );
    let options = MachineOptions {
        check_invariants: seams.check_invariants,
        install_time: seams.install_time,
        steps: Some(metrics.steps()),
        rules: components.rules(),
        first_save_percent: [34, 67, 100][config.node_id as usize % 3],
        release_memory: match storage.store.driver() {
            WorkDriver::Threads => memory::give_back,
            WorkDriver::Tasks => || (),
        },
        ..MachineOptions::default()
    };
    let (machine, machine_loop) =
        Machine::new(storage.store.clone(), components.loops(loops), options)
            .map_err(storage_failed)?;
    let threads = drive(machine_loop, storage.log_thread.take())?;
    Ok(StartedMachine {
        threads,
        loop_tasks: LoopTasks { proposing, timers },
        handles: ServiceHandles {
            rules: components.rules(),
            machine: machine.handle(),
            proposer,
            gate,
            admission,
            resources,
        },
        machine,
    })
}
