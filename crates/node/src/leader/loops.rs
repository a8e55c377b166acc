//! Runs the dispatcher, the releaser and their timers as the state machine's observer.
//!
//! These loops run on the machine thread and read the state directly: nothing is copied or locked, and their view is
//! never stale. Effects and events only record what changed. A *round* then assigns, sends and proposes. Rounds run
//! when the thread is idle or after a few apply batches, so that under load one frame carries many messages.

use super::dispatcher::{Dispatcher, PendingLoss};
use super::events::Event;
use super::leader_view::LeaderView;
use super::memory::PREFETCH_BATCH;
use super::now::Now;
use super::outcome_waits::{OutcomeWaits, StageProgress};
use super::quarantine_log::QuarantineLog;
use super::releaser::Releaser;
use crate::access::Gate;
use crate::ids::{DestinationKey, MessageRef};
use crate::limits::QUORUM_RECHECK;
use crate::metrics::Metrics;
use crate::proposer::{LoopsLink, ProposalResult, ProposalTag, Proposer};
use crate::resources::admission::Admission;
use ordo_core::{
    ClusterTime, Command, DestinationNumber, Effect, InterfaceId, Loss, QuarantineInterface, Rules,
    State, Timings,
};
use ordo_storage::{ApplyBatch, MachineHandle, Observer, StateStore, StateView};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Number of applied batches of entries after which `run_round` is called even though more entries wait to be applied.
const BATCHES_PER_ROUND_MAX: u32 = 4;
/// Maximum number of losses in one proposal.
const LOSSES_AT_ONCE: usize = 512;

/// The leader loops: the dispatcher, the releaser and their timers. They are inactive on every node but the leader.
pub struct Loops {
    rules: &'static dyn Rules,
    proposer: Proposer,
    gate: Arc<Gate>,
    admission: Arc<Admission>,
    metrics: Arc<Metrics>,
    wake: watch::Sender<Option<Instant>>,
    leading: Option<ActiveLoops>,
    /// Scratch list of the interfaces that the current apply batch changed. The list is a field only to reuse the
    /// allocation.
    touched: Vec<InterfaceId>,
    quarantined: QuarantineLog,
    waits: OutcomeWaits,
}

/// The state of the dispatcher and releaser loops, which exists only while this node is the leader.
struct ActiveLoops {
    dispatcher: Dispatcher,
    releaser: Releaser,
    /// Number of batches of entries applied since the last `run_round`.
    batches: u32,
    /// The state's message counts and durations as of when they were last added to the metrics, or when this node
    /// became the leader.
    timings: Timings,
}

/// A task that sends `Event::Tick` to the leader loops when their next deadline has passed.
pub struct Timers(watch::Receiver<Option<Instant>>);

impl Loops {
    /// Creates the leader's dispatcher and releaser loops, which propose through `proposer`, and the timer task that
    /// wakes them.
    #[must_use]
    pub(crate) fn new(
        rules: &'static dyn Rules,
        proposer: Proposer,
        gate: Arc<Gate>,
        admission: Arc<Admission>,
        metrics: Arc<Metrics>,
    ) -> (Self, Timers) {
        let (wake, due) = watch::channel(None);
        (
            Self {
                rules,
                proposer,
                gate,
                admission,
                metrics,
                wake,
                leading: None,
                touched: Vec::new(),
                quarantined: QuarantineLog::default(),
                waits: OutcomeWaits::default(),
            },
            Timers(due),
        )
    }

    fn now(&self, state: &State) -> Now {
        let cluster = self.proposer.clock().now().max(state.cluster_time());
        Now {
            instant: Instant::now(),
            cluster,
        }
    }

    /// Passes the effects of applied entries on to dispatcher and releaser.
    fn handle_effects(&mut self, state: &State, effects: &[Effect], now: Now) {
        let Some(ActiveLoops {
            dispatcher,
            releaser,
            ..
        }) = &mut self.leading
        else {
            return;
        };
        for effects in effects.chunks(PREFETCH_BATCH) {
            let looked_at = |effect: &Effect| {
                let sequence = message_of(effect).map(|message| message.sequence);
                (effect.interface(), sequence.unwrap_or_default())
            };
            state.prefetch(effects.iter().map(looked_at));
            dispatcher.prefetch(effects.iter().filter_map(message_of));
            releaser.prefetch(effects.iter().filter_map(destination_of));
            for effect in effects {
                if let Effect::Interface { interface } = *effect {
                    self.admission.sync_interface(state, interface);
                }
                handle_effect(dispatcher, releaser, state, effect, now);
                if self.touched.last() != Some(&effect.interface()) {
                    self.touched.push(effect.interface());
                }
            }
        }
        // Sorting the ids as integers is faster, and gives the same order.
        self.touched.sort_unstable_by_key(|id| id.0.as_u128());
        self.touched.dedup();
        for touched in self.touched.chunks(PREFETCH_BATCH) {
            self.admission.update_counts(state, touched);
        }
        self.waits.mark_due(self.touched.iter().copied());
        self.touched.clear();
    }

    /// Runs one round of the leader's work: assigns messages to workers, sends deliveries, proposes pending commands,
    /// and sets the timer for the next wakeup.
    fn run_round(&mut self, view: StateView<'_>) {
        if self.leading.is_none() {
            return;
        }
        if !self.waits.is_empty() {
            self.with_waits(view, OutcomeWaits::check_due);
        }
        let state = view.state;
        let now = self.now(state);
        let has_quorum = self.proposer.has_quorum();
        let Some(leading) = &mut self.leading else {
            return;
        };
        leading.batches = 0;
        if has_quorum {
            leading.dispatcher.dispatch(state, now);
            leading.dispatcher.flush();
        }
        leading.releaser.pump(state, now, has_quorum);
        let losses = leading.dispatcher.take_losses();
        let about_stages = leading.dispatcher.take_stage_commands();
        let decided = leading.releaser.take_proposals();
        let (delivered, skipped) = leading.releaser.take_acknowledged();
        self.metrics.delivered.inc_by(delivered);
        self.metrics.skipped.inc_by(skipped);
        let counted = losses.iter().filter(|lost| !lost.excused && !lost.chain);
        self.metrics.losses.inc_by(counted.count() as u64);
        self.metrics
            .assignments_outstanding
            .set(i64::try_from(leading.dispatcher.assignments.len()).unwrap_or(i64::MAX));
        for losses in losses.chunks(LOSSES_AT_ONCE) {
            let tag = ProposalTag::Losses(
                losses
                    .iter()
                    .map(|lost| (lost.message, lost.stage, lost.turn))
                    .collect(),
            );
            self.proposer
                .propose_for_loops(losses.iter().map(command_of).collect(), tag);
        }
        if !about_stages.is_empty() {
            self.proposer
                .propose_for_loops(about_stages, ProposalTag::Stages);
        }
        for (commands, tag) in decided {
            self.proposer.propose_for_loops(commands, tag);
        }
        self.proposer.set_needs_cluster_time(
            leading.dispatcher.needs_cluster_time() || leading.releaser.needs_cluster_time(),
        );
        let due = next_wakeup(&leading.dispatcher, &leading.releaser, now, has_quorum);
        // Spurious wakeups are harmless. The timer task is notified only if the deadline has changed.
        self.wake
            .send_if_modified(|current| std::mem::replace(current, due) != due);
    }

    fn lead(&mut self, state: &State, term: u64) {
        let now = self.now(state);
        tracing::debug!(
            term,
            interfaces = state.interfaces().count(),
            "deriving work and grants from the state"
        );
        self.admission.clear();
        self.admission.dead_letter_cap.update(state);
        // Register all interfaces with admission control now. Otherwise the ingest streams would query them one by one,
        // which takes seconds with thousands of interfaces.
        for interface in state.interfaces() {
            self.admission.register(interface);
        }
        let dispatcher = Dispatcher::new(state, now);
        let mut releaser = Releaser::new(state, now);
        releaser.positions.omits_rereads = !self.rules.rereads_position();
        self.leading = Some(ActiveLoops {
            dispatcher,
            releaser,
            batches: 0,
            timings: state.timings().clone(),
        });
        for (interface, invariant) in state.broken_at_load() {
            let command = Command::QuarantineInterface(QuarantineInterface {
                interface: interface.id,
                invariant: invariant.to_owned(),
            });
            // The proposal's result is not needed.
            drop(self.proposer.propose(vec![command]));
        }
    }

    fn leader_view<'a>(&'a self, view: StateView<'a>) -> LeaderView<'a> {
        let (wall_time, times) = self.proposer.wall_times();
        LeaderView {
            state: view.state,
            store: view.store,
            applied_index: view.applied_index,
            now: self.now(view.state),
            wall_time,
            times,
            admission: Some(&self.admission),
            loops: self
                .leading
                .as_ref()
                .map(|leading| (&leading.dispatcher, &leading.releaser)),
        }
    }

    fn with_waits(
        &mut self,
        view: StateView<'_>,
        change: impl FnOnce(&mut OutcomeWaits, &LeaderView<'_>),
    ) {
        let mut waits = std::mem::take(&mut self.waits);
        change(&mut waits, &self.leader_view(view));
        self.waits = waits;
    }

    fn step_down(&mut self, store: &StateStore) {
        // Stop caching message bodies, because only a leader sends payloads.
        store.set_body_cache_enabled(false);
        // Dropping the dispatcher and the releaser drops their channel senders, which ends the client streams.
        self.leading = None;
        self.waits = OutcomeWaits::default();
        self.admission.clear();
        self.proposer.set_needs_cluster_time(false);
        self.metrics.assignments_outstanding.set(0);
        self.wake.send_replace(None);
    }
}

/// Passes one effect on to the dispatcher or the releaser, whichever it concerns.
pub(super) fn handle_effect(
    dispatcher: &mut Dispatcher,
    releaser: &mut Releaser,
    state: &State,
    effect: &Effect,
    now: Now,
) {
    match *effect {
        Effect::Work {
            interface,
            sequence,
        } => {
            let message = MessageRef {
                interface,
                sequence,
            };
            dispatcher.queue_message(state, message, now);
        }
        Effect::Passed { dependency, .. } => {
            dispatcher.probes.note_pass(dependency);
            releaser.probes.note_pass(dependency);
        }
        Effect::Order { interface, order } => releaser.track_order(state, interface, order),
        Effect::Stage { interface, stage } => {
            dispatcher.stage_changed(state, interface, stage, now)
        }
        Effect::Released { interface } => releaser.handle_release(state, interface, now),
        Effect::Destination {
            interface,
            destination,
        } => {
            let key = DestinationKey {
                interface,
                destination,
            };
            releaser.sync_destination(state, key, now);
        }
        Effect::Interface { interface } => {
            dispatcher.sync_interface(state, interface, now);
            releaser.sync_interface(state, interface, now);
        }
    }
}

/// Returns when the leader's dispatcher and releaser loops must run next. Without a quorum lease nothing is sent and
/// cluster time may stand still, so deadlines in cluster time would stay due. The loops then poll every
/// `QUORUM_RECHECK` instead.
pub(super) fn next_wakeup(
    dispatcher: &Dispatcher,
    releaser: &Releaser,
    now: Now,
    has_quorum: bool,
) -> Option<Instant> {
    let (work, by_cluster_time) = dispatcher.next(now);
    let (deliveries, suspended) = releaser.next(now);
    let after = |at: ClusterTime| {
        now.instant + Duration::from_millis(at.0.saturating_sub(now.cluster.0).max(1))
    };
    let next_check = if has_quorum {
        by_cluster_time
            .into_iter()
            .chain(suspended)
            .map(after)
            .min()
    } else {
        Some(now.instant + QUORUM_RECHECK)
    };
    work.into_iter().chain(deliveries).chain(next_check).min()
}

/// Returns the message that an `Effect::Work` asks to assign; `None` for other effects.
const fn message_of(effect: &Effect) -> Option<MessageRef> {
    let Effect::Work {
        interface,
        sequence,
    } = *effect
    else {
        return None;
    };
    Some(MessageRef {
        interface,
        sequence,
    })
}

/// Returns the destination to prefetch for an effect that may allow a delivery. For `Effect::Released`, that is the
/// interface's first destination.
const fn destination_of(effect: &Effect) -> Option<DestinationKey> {
    let (interface, destination) = match *effect {
        Effect::Released { interface } => (interface, DestinationNumber(0)),
        Effect::Destination {
            interface,
            destination,
        } => (interface, destination),
        _ => return None,
    };
    Some(DestinationKey {
        interface,
        destination,
    })
}

pub(super) fn command_of(lost: &PendingLoss) -> Command {
    Command::Loss(Loss {
        interface: lost.message.interface,
        sequence: lost.message.sequence,
        stage: lost.stage,
        turn: lost.turn,
        reason: lost.reason.clone(),
        timed_out: lost.timed_out,
        excused: lost.excused,
        chain: lost.chain,
        prefix_bytes: lost.prefix_bytes,
    })
}

impl Observer for Loops {
    type Event = Event;

    fn applied(&mut self, view: StateView<'_>, batch: &ApplyBatch) {
        self.proposer.index_applied(view.applied_index);
        self.proposer.level_applied(view.state.level());
        self.gate.update_access(view.state.access());
        self.gate.restores.update_from(view.state);
        self.quarantined
            .log_changes(view.state, &batch.effects, &self.metrics);
        if self.leading.is_none() {
            return;
        }
        let now = self.now(view.state);
        self.handle_effects(view.state, &batch.effects, now);
        if let Some(leading) = &mut self.leading {
            let timings = view.state.timings();
            self.metrics
                .timings
                .add_new_timings(&mut leading.timings, timings);
            leading.batches += 1;
            if leading.batches >= BATCHES_PER_ROUND_MAX {
                self.run_round(view);
            }
        }
    }

    fn event(&mut self, view: StateView<'_>, event: Event) {
        let state = view.state;
        let now = self.now(state);
        match (event, &mut self.leading) {
            (Event::Lead { term }, _) => {
                view.store.set_body_cache_enabled(true);
                self.lead(state, term);
            }
            (Event::Follow, _) => self.step_down(view.store),
            (Event::Ask(question), _) => question(self.leader_view(view)),
            // A stream's last events may arrive after this node has stepped down.
            (_, None) => {}
            (Event::Tick, Some(leading)) => {
                leading.dispatcher.tick(state, now);
                leading.releaser.tick(state, now);
            }
            (Event::Proposed { tag, result }, Some(leading)) => match tag {
                ProposalTag::Losses(losses) => {
                    leading.dispatcher.finish_losses(state, &losses, now);
                    self.waits
                        .mark_due(losses.iter().map(|lost| lost.0.interface));
                }
                ProposalTag::Stages => leading.dispatcher.stages_proposed(),
                tag => leading.releaser.handle_result(state, &tag, &result, now),
            },
            (Event::WorkerJoined(hello), Some(leading)) => {
                leading.dispatcher.join(state, hello, now);
            }
            (Event::WorkerCredits { session, credits }, Some(leading)) => {
                leading.dispatcher.set_credits(session, credits);
            }
            (Event::WorkerExtends { session, holds }, Some(leading)) => {
                leading.dispatcher.extend(state, session, &holds, now);
            }
            (Event::WorkerHeldBack { session, lease_ms }, Some(leading)) => {
                let until = now.cluster.after_ms(lease_ms);
                leading.dispatcher.keep_leases(session, until);
            }
            (Event::WorkerSpoke { session }, Some(leading)) => {
                leading.dispatcher.mark_responsive(session)
            }
            (Event::WorkerDrains { session }, Some(leading)) => {
                leading.dispatcher.drain(session);
                self.waits.mark_all_due();
            }
            (Event::WorkerFreed { session, freed }, Some(leading)) => {
                leading
                    .dispatcher
                    .free_reported(state, session, &freed, now);
                // A report that moves neither its message nor the watermark produces no `Effect`, so the outcome waits
                // must be rechecked here.
                self.waits
                    .mark_due(freed.iter().map(|freed| freed.message.interface));
            }
            (Event::WorkerLeft { session, excused }, Some(leading)) => {
                if excused {
                    leading.dispatcher.excuse(session);
                }
                leading.dispatcher.leave(state, session, now);
                self.waits.mark_all_due();
            }
            (Event::BeginWait(key, wait), Some(_)) => {
                self.with_waits(view, |waits, view| waits.begin(view, key, *wait));
            }
            (Event::EndWait(key), Some(_)) => {
                self.with_waits(view, |waits, view| {
                    waits.end(view, key, StageProgress::Pending)
                });
            }
            (Event::Subscribe(subscribe), Some(leading)) => {
                leading.releaser.subscribe(state, subscribe, now);
            }
            (Event::Claim(claim), Some(leading)) => {
                leading.releaser.claim(state, *claim, now.instant);
            }
            (Event::ExtendClaim(claim, keys), Some(leading)) => {
                leading
                    .releaser
                    .prefixes
                    .extend(state, claim, keys, now.instant);
            }
            (Event::Yield(claim, interface), Some(leading)) => {
                leading
                    .releaser
                    .yield_interface(state, claim, &interface, now);
            }
            (Event::CheckPositions(session), Some(leading)) => {
                leading.releaser.positions.begin_pass(session, now.instant);
            }
            (Event::Positions(session, positions), Some(leading)) => {
                leading
                    .releaser
                    .take_positions(state, session, &positions, now);
            }
            (Event::RelayReport(key, report), Some(leading)) => {
                leading.releaser.take_report(key, report);
            }
            (Event::Unsubscribe(key), Some(leading)) => {
                leading.releaser.unsubscribe(state, key, now);
            }
            (Event::ConsumerLeft { session, numbers }, Some(leading)) => {
                leading.releaser.leave(state, session, &numbers, now);
            }
        }
    }

    fn installed(&mut self, view: StateView<'_>) {
        self.proposer.level_applied(view.state.level());
        self.gate.update_access(view.state.access());
        self.gate.restores.update_from(view.state);
        self.quarantined.rescan(view.state, &self.metrics);
        // A leader never installs a snapshot. The node that sent the snapshot is therefore the leader, and this node
        // can step down without waiting for `Event::Follow`.
        self.step_down(view.store);
    }

    fn loaded(&mut self, view: StateView<'_>) {
        self.proposer.level_applied(view.state.level());
        self.gate.update_access(view.state.access());
        self.gate.restores.update_from(view.state);
        self.step_down(view.store);
        self.quarantined.rescan(view.state, &self.metrics);
    }

    fn idle(&mut self, view: StateView<'_>) {
        self.run_round(view);
    }
}

impl Timers {
    /// Wakes the leader's dispatcher and releaser at their deadlines, until `stop` is cancelled.
    pub async fn run(mut self, machine: MachineHandle<Event>, stop: CancellationToken) {
        loop {
            let due = *self.0.borrow_and_update();
            let sleep = async {
                match due {
                    Some(due) => tokio::time::sleep_until(due).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                changed = self.0.changed() => {
                    if changed.is_err() {
                        return;
                    }
                }
                () = sleep => {
                    machine.send(Event::Tick);
                    // Wait until the tick has set a new deadline, so that the expired one does not fire again in a busy
                    // loop.
                    let _ = tokio::time::timeout(QUORUM_RECHECK, self.0.changed()).await;
                }
            }
        }
    }
}

impl LoopsLink for MachineHandle<Event> {
    async fn lead(&self, term: u64) -> Option<ClusterTime> {
        self.send(Event::Lead { term });
        self.query(|view| view.state.cluster_time()).await.ok()
    }

    fn follow(&self) {
        self.send(Event::Follow);
    }

    fn proposed(&self, tag: ProposalTag, result: ProposalResult) {
        self.send(Event::Proposed { tag, result });
    }
}
