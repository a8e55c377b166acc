//! Starts a node's background tasks.

use super::hand_over::{self, HandOverCause};
use super::servers::{Servers, Tasks};
use super::watch_raft::watch_raft;
use super::{
    Measure, access, activity, checks, compact, compare, histories, liveness, reclaim,
    resource_exchange, scrub, tls, write_backpressure,
};
use crate::context::Context;
use crate::leader::{Timers, forget_old_records};
use crate::proposer::{ProposerTask, Replicate};
use crate::resources::monitor::{self, ResourceMonitor};
use futures_util::FutureExt;
use ordo_storage::WorkDriver;
use ordo_storage::log::Log;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// The background tasks that write proposals to the log and fire the timers of the leader loops.
pub(super) struct LoopTasks {
    pub(super) proposing: ProposerTask,
    pub(super) timers: Timers,
}

/// Starts all background tasks, which stop together with the servers.
pub(super) fn spawn(
    context: &Arc<Context>,
    log: &Log,
    loop_tasks: LoopTasks,
    consensus: impl Replicate,
    measure: Option<Measure>,
    servers: &mut Servers,
) {
    let Servers { tasks, closing, .. } = servers;
    let LoopTasks { proposing, timers } = loop_tasks;
    let machine = &context.machine;
    let driver = context.store.driver();
    tasks.spawn(
        proposing
            .run(consensus, machine.clone(), driver, closing.clone())
            .map(Ok),
    );
    tasks.spawn(timers.run(machine.clone(), closing.clone()).map(Ok));
    let proposer = context.proposer.clone();
    tasks.spawn(
        forget_old_records(
            proposer,
            machine.clone(),
            context.store.clone(),
            closing.clone(),
        )
        .map(Ok),
    );
    // These tasks examine the real disk and files, on which a simulation must not depend.
    if context.store.driver() == WorkDriver::Threads {
        tasks.spawn(write_backpressure::watch(Arc::clone(context), closing.clone()).map(Ok));
        tasks.spawn(checks::run(Arc::clone(context), closing.clone()).map(Ok));
        tasks.spawn(scrub::run(Arc::clone(context), closing.clone()).map(Ok));
    }
    tasks.spawn(activity::run(Arc::clone(context), closing.clone()).map(Ok));
    tasks.spawn(crate::repairs::check_repairs(Arc::clone(context), closing.clone()).map(Ok));
    tasks.spawn(liveness::run(Arc::clone(context), closing.clone()).map(Ok));
    tasks.spawn(histories::run(Arc::clone(context), closing.clone()));
    tasks.spawn(histories::watch_for_strangers(Arc::clone(context), closing.clone()).map(Ok));
    watch_resources(context, log, measure, closing, tasks);
    tasks.spawn(compact::watch(Arc::clone(context), log.clone(), closing.clone()).map(Ok));
    tasks.spawn(reclaim::run(Arc::clone(context), log.clone(), closing.clone()).map(Ok));
    let cluster = Arc::clone(&context.cluster);
    tasks.spawn(
        cluster
            .complete_interrupted_changes(closing.clone())
            .map(Ok),
    );
    let starting = Arc::clone(context);
    tasks.spawn(async move {
        let caught_up = starting.wait_until_caught_up();
        starting.stop.run_until_cancelled(caught_up).await;
        Ok(())
    });
    if access::is_needed(context) {
        tasks.spawn(access::run(Arc::clone(context), closing.clone()).map(Ok));
    }
    let peers = context.peers.clone();
    tasks.spawn(watch_raft(context.raft.clone(), peers, closing.clone()));
    if context.security.has_files() {
        let watch = tls::run(Arc::clone(context));
        tasks.spawn(
            closing
                .clone()
                .run_until_cancelled_owned(watch)
                .map(|_| Ok(())),
        );
    }
}

/// Starts the tasks that track the memory and disk space of all nodes, and compare their state hashes. A simulation can
/// supply `measure`, because the host's usage says nothing about a simulated node.
fn watch_resources(
    context: &Arc<Context>,
    log: &Log,
    measure: Option<Measure>,
    closing: &CancellationToken,
    tasks: &mut Tasks,
) {
    let resources = Arc::clone(&context.resources);
    let raft = context.raft.clone();
    match (measure, context.store.driver()) {
        (Some(measure), _) => {
            tasks.spawn(
                resource_exchange::measure_by(measure, resources, raft, closing.clone()).map(Ok),
            );
        }
        (None, WorkDriver::Threads) => {
            let monitor = ResourceMonitor {
                config: Arc::clone(&context.config),
                store: context.store.clone(),
                log: log.clone(),
                admission: Arc::clone(&context.admission),
                resources,
                metrics: Arc::clone(&context.metrics),
            };
            tasks.spawn(monitor::watch(monitor, raft, closing.clone()).map(Ok));
        }
        // A simulation with backups needs the polls of other members even without resource measurements, because they
        // also carry the backup status.
        (None, _) if context.backups.is_some() => {}
        (None, _) => return,
    }
    tasks.spawn(compare::run(Arc::clone(context), closing.clone()).map(Ok));
    let resources = Arc::clone(&context.resources);
    let raft = context.raft.clone();
    let config = Arc::clone(&context.config);
    let peers = context.peers.clone();
    let backups = context.backups.clone();
    let wall = Arc::clone(&context.wall);
    tasks.spawn(
        resource_exchange::poll_members(
            config,
            backups,
            resources,
            raft,
            peers,
            wall,
            closing.clone(),
        )
        .map(Ok),
    );
    let context = Arc::clone(context);
    let closing = closing.clone();
    tasks.spawn(async move {
        tokio::select! {
            biased;
            () = closing.cancelled() => {}
            () = hand_over::run(&context, HandOverCause::Shortage) => {}
        }
        Ok(())
    });
}
