//! The task that turns proposals into numbered entries.

use super::alarm::Alarm;
use super::ingest_gate::IngestGate;
use super::leadership::{LeaderTenure, Leadership, LeadershipStatus, QuorumAge, RunId};
use super::pace::EntryPacer;
use super::{
    Listener, Proposal, ProposalClass, ProposalResult, ProposalTag, ProposeError, SharedProposer,
    notify_caller,
};
use crate::limits::retention_interval;
use crate::log_throttle::LogThrottle;
use crate::metrics::gauge_of;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use openraft::vote::RaftLeaderId;
use ordo_core::{ClusterTime, Command, Entry, FeatureLevel, RaiseLevel, Reply, RunPosition};
use ordo_storage::WorkDriver;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::CancellationToken;
use tracing::{Instrument, Span, field};

/// Maximum size in bytes of an entry that combines several proposals. A larger proposal gets an entry of its own.
const ENTRY_BYTES: usize = 32 * 1024;
/// Maximum number of commands in an entry that combines several proposals.
const ENTRY_COMMANDS: usize = 1_024;
/// Maximum number of entries in flight, that is, submitted but not yet applied.
const IN_FLIGHT: usize = 48;
/// While fewer entries than this are in flight, queued commands are submitted as soon as [`EntryPacer`] allows. Otherwise
/// they accumulate until they fill an entry.
const IN_FLIGHT_EAGER: usize = 2;
/// Maximum number of bytes in flight. A single entry may be larger.
const IN_FLIGHT_BYTES: usize = 16 * 1024 * 1024;
/// Interval at which the task checks the quorum lease, advances cluster time, and submits an empty entry if one is due.
const TICK: Duration = Duration::from_millis(200);
/// Idle time after which the leader submits an empty entry while a deadline in cluster time is pending. The check may
/// come one tick late, and the log must still record the time at least once per second.
const ENTRY_EVERY: Duration = Duration::from_millis(700);
/// Maximum time that a new leader waits for a quorum's acknowledgement before submitting the term's first entry. Until
/// that acknowledgement, openraft refuses writes.
const ACKNOWLEDGED_WITHIN: Duration = Duration::from_secs(1);
/// Backoff after an entry was refused while this node is still the leader, as happens during a leadership transfer.
const REFUSAL_BACKOFF: Duration = Duration::from_millis(50);
/// Number of lease periods without a quorum's acknowledgement after which a leader steps down and ends its streams. By
/// then the other nodes have elected a new leader if they can, and a client with an idle stream would never notice.
const STEP_DOWN_LEASES: u32 = 4;
/// How long a node that is shutting down waits for its entries in flight.
const STOP_WITHIN: Duration = Duration::from_secs(5);
/// Number of low bits of a run number that count a leader's runs (series of consecutively numbered entries). The high
/// bits hold the leader's node id.
///
/// openraft lets two nodes lead in the same term, the one with the higher id later, and the later leader needs higher
/// run numbers. For example, node 1 starts at run 2^32 + 1, and node 3 in the same term at run 3 * 2^32 + 1.
const RUNS_BITS: u32 = 32;

const _: () = assert!(ENTRY_BYTES <= IN_FLIGHT_BYTES);
const _: () = assert!(IN_FLIGHT_EAGER <= IN_FLIGHT);
const _: () = assert!(ENTRY_EVERY.as_millis() + TICK.as_millis() <= 1_000);

/// Why a submitted entry got no replies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SubmitError {
    /// The entry was refused without being appended, because this node is not the leader.
    NotLeader {
        /// The leader's public address, if known.
        leader: Option<String>,
    },
    /// The entry was appended, but may or may not be committed.
    Unknown,
    /// Consensus has stopped, and the entry was not appended.
    Stopped,
}

/// A future for an entry in flight, which resolves once the entry is applied or has failed.
pub type SubmittedEntry = BoxFuture<'static, Result<Vec<Reply>, SubmitError>>;

/// Identifies a leader in consensus.
pub type LeaderId = ordo_storage::LeaderId;

/// The consensus layer, as the proposer uses it.
pub trait Replicate: Send + Sync + 'static {
    /// Submits an entry, to be appended only if this node is still the leader with the id `leader`. Entries are
    /// appended in the order of the calls.
    fn submit(&self, data: Bytes, leader: LeaderId) -> impl Future<Output = SubmittedEntry> + Send;
    /// Returns this node's leader id, or `None` while it is not the leader.
    fn leading(&self) -> Option<LeaderId>;
    /// Waits until [`Replicate::leading`] may have changed. If `quorum` is true, the wait also ends as soon as a quorum
    /// may have acknowledged this leader.
    fn changed(&mut self, quorum: bool) -> impl Future<Output = ()> + Send;
    /// Returns the length of the quorum lease, and a callback that gives the age of the quorum's last acknowledgement.
    fn quorum_lease(&self) -> (Duration, QuorumAge);
}

/// The interface through which the proposer notifies the leader loops.
pub trait LoopsLink: Send + Sync + 'static {
    /// Tells the leader loops that this node is the leader in `term`, and that the term's first entry is applied.
    /// Resolves to the state's cluster time.
    fn lead(&self, term: u64) -> impl Future<Output = Option<ClusterTime>> + Send;
    /// Tells the leader loops that this node is no longer the leader.
    fn follow(&self);
    /// Passes the result of a proposal back to the leader loops that made it.
    fn proposed(&self, tag: ProposalTag, result: ProposalResult);
}

/// Turns proposals into numbered entries; see [`super::Proposer::new`].
pub struct ProposerTask {
    shared: Arc<SharedProposer>,
    urgent_rx: mpsc::UnboundedReceiver<Proposal>,
    ingest_rx: mpsc::UnboundedReceiver<Proposal>,
}

impl ProposerTask {
    pub(super) fn new(
        shared: Arc<SharedProposer>,
        urgent_rx: mpsc::UnboundedReceiver<Proposal>,
        ingest_rx: mpsc::UnboundedReceiver<Proposal>,
    ) -> Self {
        Self {
            shared,
            urgent_rx,
            ingest_rx,
        }
    }

    /// Submits proposals until `stop` is canceled, and then waits a few seconds for the entries in flight.
    pub async fn run<R: Replicate, L: LoopsLink>(
        self,
        raft: R,
        loops: L,
        driver: WorkDriver,
        stop: CancellationToken,
    ) {
        let (lease, age) = raft.quorum_lease();
        self.shared.quorum.connect(lease, age);
        let mut core = ProposerCore {
            shared: self.shared,
            raft,
            loops,
            leadership: Leadership::Follower,
            urgent: ProposalQueue::default(),
            ingest: ProposalQueue::default(),
            in_flight: FuturesUnordered::new(),
            in_flight_bytes: 0,
            ingest_gate: IngestGate::default(),
            last_entry: Instant::now(),
            pace: EntryPacer::new(),
            alarm: Alarm::new(driver),
            hold_until: Instant::now(),
            lost_log: LogThrottle::default(),
        };
        core.run(self.urgent_rx, self.ingest_rx, stop).await;
    }
}

#[derive(Default)]
struct ProposalQueue {
    proposals: VecDeque<Proposal>,
    bytes: usize,
}

/// An entry that has been submitted but not yet applied.
struct InFlightEntry {
    run: RunId,
    bytes: usize,
    /// The number of the entry's commands that are not ingest.
    urgent: usize,
    /// The recipients of the entry's replies, in command order, each with the number of replies that it gets.
    listeners: Vec<(usize, Listener)>,
    at: Instant,
}

type CompletedEntry = (InFlightEntry, Result<Vec<Reply>, SubmitError>);

struct ProposerCore<R, L> {
    shared: Arc<SharedProposer>,
    raft: R,
    loops: L,
    leadership: Leadership,
    urgent: ProposalQueue,
    ingest: ProposalQueue,
    in_flight: FuturesUnordered<BoxFuture<'static, CompletedEntry>>,
    in_flight_bytes: usize,
    ingest_gate: IngestGate,
    last_entry: Instant,
    pace: EntryPacer,
    alarm: Alarm,
    /// Earliest time of the next submission, after consensus refused one.
    hold_until: Instant,
    /// Throttles the warning about a lost proposal. During a slow leadership transfer, every retry would log that
    /// warning.
    lost_log: LogThrottle,
}

impl<R: Replicate, L: LoopsLink> ProposerCore<R, L> {
    async fn run(
        &mut self,
        mut urgent_rx: mpsc::UnboundedReceiver<Proposal>,
        mut ingest_rx: mpsc::UnboundedReceiver<Proposal>,
        stop: CancellationToken,
    ) {
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        self.check_leadership();
        loop {
            while let Ok(proposal) = urgent_rx.try_recv() {
                self.urgent.push(proposal);
            }
            while let Ok(proposal) = ingest_rx.try_recv() {
                self.ingest.push(proposal);
            }
            let now = Instant::now();
            let held = now < self.hold_until;
            if !held {
                self.submit_all(now).await;
            }
            let paced = self.pace.wait(now);
            let waits = !paced.is_zero()
                && self.queued_bytes(now) > 0
                && self.in_flight.len() < IN_FLIGHT_EAGER;
            let held_until = self.hold_until;
            let has_quorum = self.shared.quorum.is_valid();
            // The term's first entry, and proposals queued without a valid lease, wait for a quorum's acknowledgement.
            // Only in those cases does an acknowledgement need to wake the task.
            let opens = matches!(self.leadership, Leadership::Elected { .. })
                || !has_quorum && self.queued_bytes(now) > 0;
            // `biased` polls the branches in order instead of randomly, so the choice among ready branches is
            // deterministic.
            tokio::select! {
                biased;
                () = stop.cancelled() => break,
                () = self.raft.changed(opens) => self.check_leadership(),
                Some((sent, result)) = self.in_flight.next(), if !self.in_flight.is_empty() => self.complete(sent, result).await,
                Some(proposal) = urgent_rx.recv() => self.urgent.push(proposal),
                Some(proposal) = ingest_rx.recv() => self.ingest.push(proposal),
                _ = ticks.tick() => self.tick().await,
                () = tokio::time::sleep_until(held_until), if held => {}
                () = self.alarm.wait(now + paced), if waits => {}
            }
        }
        self.stop(urgent_rx, ingest_rx).await;
    }

    async fn stop(
        &mut self,
        mut urgent_rx: mpsc::UnboundedReceiver<Proposal>,
        mut ingest_rx: mpsc::UnboundedReceiver<Proposal>,
    ) {
        urgent_rx.close();
        ingest_rx.close();
        self.shared
            .leadership
            .send_replace(LeadershipStatus::Stopping);
        while let Ok(proposal) = urgent_rx.try_recv() {
            self.urgent.push(proposal);
        }
        while let Ok(proposal) = ingest_rx.try_recv() {
            self.ingest.push(proposal);
        }
        self.refuse_all(&ProposeError::ShuttingDown);
        let deadline = Instant::now() + STOP_WITHIN;
        while !self.in_flight.is_empty() {
            match tokio::time::timeout_at(deadline, self.in_flight.next()).await {
                Ok(Some((sent, result))) => self.answer(sent, result),
                _ => break,
            }
        }
        self.shared.clock.stop();
        self.loops.follow();
    }

    /// Checks whether consensus has made this node the leader or deposed it, and updates the leadership state
    /// accordingly.
    fn check_leadership(&mut self) {
        let no_quorum = !self.shared.quorum.is_valid();
        let stepped_down = match self.leadership {
            Leadership::SteppedDown { leader, last } => Some((leader, last)),
            _ => None,
        };
        // An openraft leader considers itself the leader until it learns of another one. After stepping down, this node
        // therefore ignores that claim until a quorum acknowledges it again.
        let leading = self.raft.leading().filter(|leader| {
            !(no_quorum && stepped_down.is_some_and(|(as_leader, _)| as_leader == *leader))
        });
        if leading == self.leadership.lead().map(|lead| lead.leader) {
            return;
        }
        self.end_lead();
        let Some(leader) = leading else {
            self.refuse_all(&ProposeError::NotLeader { leader: None });
            return;
        };
        // The first entry carries cluster time 0, which leaves the state's time unchanged. Once that entry is applied,
        // `open` starts the clock from the state's time.
        self.shared.clock.clear();
        *self.shared.wall_steps() = super::WallSteps::default();
        let first = RunId {
            term: leader.term(),
            run: (leader.node_id() << RUNS_BITS) + 1,
        };
        // A leader that resumes after stepping down has the same leader id as before, and must not reuse the number of
        // an earlier run (a series of consecutively numbered entries).
        let again = stepped_down.filter(|(before, _)| *before == leader);
        let run = again.map_or(first, |(_, last)| RunId {
            run: last.run + 1,
            ..last
        });
        self.leadership = Leadership::Elected {
            lead: LeaderTenure {
                leader,
                run,
                first: run,
                n: 0,
            },
            opens_by: Instant::now() + ACKNOWLEDGED_WITHIN,
        };
        self.shared
            .leadership
            .send_replace(LeadershipStatus::Opening);
        tracing::info!(term = run.term, "elected");
    }

    /// Makes this node a follower if it was the leader: closes the client streams, and stops the cluster clock and the
    /// leader loops.
    fn end_lead(&mut self) {
        let Some(LeaderTenure { run, .. }) = self.leadership.lead().copied() else {
            return;
        };
        self.leadership = Leadership::Follower;
        // Publish the leadership status first, so that the client streams end before the leader loops drop their
        // channels.
        self.shared
            .leadership
            .send_replace(LeadershipStatus::Following);
        self.shared.clock.stop();
        self.loops.follow();
        tracing::info!(term = run.term, "this node is no longer the leader");
    }

    fn refuse_all(&mut self, error: &ProposeError) {
        let proposals = self
            .urgent
            .drain()
            .chain(self.ingest.drain())
            .collect::<Vec<_>>();
        for proposal in proposals {
            self.forget_ingest(&proposal);
            self.notify(proposal.listener, Err(error.clone()));
        }
    }

    fn forget_ingest(&self, proposal: &Proposal) {
        if matches!(proposal.class, ProposalClass::Ingest(_)) {
            self.shared
                .ingest_bytes
                .fetch_sub(proposal.bytes, Ordering::Relaxed);
        }
    }

    fn notify(&self, listener: Listener, result: ProposalResult) {
        match listener {
            Listener::Caller(sender, permits) => notify_caller(sender, permits, result),
            Listener::Loops(tag) => self.loops.proposed(tag, result),
        }
    }

    async fn submit_all(&mut self, now: Instant) {
        match self.leadership {
            Leadership::Follower | Leadership::SteppedDown { .. } => {
                self.refuse_all(&ProposeError::NotLeader { leader: None });
            }
            Leadership::Elected { lead, opens_by }
                if self.shared.quorum.is_valid() || now >= opens_by =>
            {
                self.leadership = Leadership::Opening { lead, opens_by };
                // The first entry sets the level of a new cluster, and raises an older one to the floor, before any other
                // command.
                let level = self.shared.level.unapplied_opening_level();
                if let Some(level) = level {
                    tracing::info!(
                        level = level.0,
                        "this leader raises the feature level first"
                    );
                }
                let raise = level.map(|level| Command::RaiseLevel(RaiseLevel { level }));
                self.submit(raise.into_iter().collect::<Vec<_>>(), Vec::new(), 0, 0)
                    .await;
            }
            Leadership::Elected { .. } | Leadership::Opening { .. } | Leadership::Leading(_) => {}
        }
        // Proposals stay queued while the quorum lease is invalid. Consensus would refuse them, which would end the
        // leader's run of consecutively numbered entries, and with it every ingest stream.
        while self.may_submit(now) && self.shared.quorum.is_valid() {
            self.submit_next(now).await;
        }
    }

    /// Returns the total size of the queued proposals that may go into the next entry, in bytes.
    fn queued_bytes(&self, now: Instant) -> usize {
        if self.ingest_gate.is_open(now) {
            self.urgent.bytes + self.ingest.bytes
        } else {
            self.urgent.bytes
        }
    }

    /// Returns true if another entry may be submitted now. An entry has a fixed cost, so a busy leader waits until it
    /// can fill one. For example, with 2 small entries in flight, 10 KiB of queued commands wait, but 32 KiB are
    /// submitted at once. With 48 entries in flight, everything waits.
    fn may_submit(&self, now: Instant) -> bool {
        let gathered = self.queued_bytes(now);
        let entries = self.in_flight.len();
        let may_be_small = entries < IN_FLIGHT_EAGER && self.pace.wait(now).is_zero();
        let worth_it = may_be_small || gathered >= ENTRY_BYTES;
        let fits = entries == 0 || (entries < IN_FLIGHT && self.in_flight_bytes < IN_FLIGHT_BYTES);
        self.leadership.is_open() && gathered > 0 && worth_it && fits
    }

    /// Builds one entry from queued proposals, urgent ones first, and submits it. A proposal is never split. For
    /// example, queued proposals of 20, 10 and 40 KiB become an entry of 30 KiB and, in the next call, one of 40 KiB.
    async fn submit_next(&mut self, now: Instant) {
        let run = self.leadership.lead().map(|lead| lead.run);
        let mut commands = Vec::new();
        let mut listeners = Vec::new();
        let mut bytes = 0;
        let mut ingest = 0;
        loop {
            let queue = if self.urgent.proposals.is_empty() && self.ingest_gate.is_open(now) {
                &mut self.ingest
            } else {
                &mut self.urgent
            };
            let Some(next) = queue.proposals.front() else {
                break;
            };
            let fits = bytes + next.bytes <= ENTRY_BYTES
                && commands.len() + next.commands.len() <= ENTRY_COMMANDS;
            if !commands.is_empty() && !fits {
                break;
            }
            let Some(mut proposal) = queue.pop() else {
                break;
            };
            self.forget_ingest(&proposal);
            if matches!(proposal.class, ProposalClass::Ingest(of) if Some(of) != run) {
                self.notify(proposal.listener, Err(ProposeError::RunEnded));
                continue;
            }
            bytes += proposal.bytes;
            if proposal.class != ProposalClass::Urgent {
                ingest += proposal.commands.len();
            }
            listeners.push((proposal.commands.len(), proposal.listener));
            if commands.is_empty() {
                // The entry takes over the first proposal's vector, so that a large proposal is not copied.
                commands = proposal.commands;
            } else {
                commands.append(&mut proposal.commands);
            }
        }
        if !listeners.is_empty() {
            self.submit(commands, listeners, bytes, ingest).await;
        }
    }

    /// Submits an entry with `commands`, of which `ingest` are from the ingest queue.
    async fn submit(
        &mut self,
        commands: Vec<Command>,
        listeners: Vec<(usize, Listener)>,
        bytes: usize,
        ingest: usize,
    ) {
        let Some(lead) = self.leadership.lead_mut() else {
            return;
        };
        lead.n += 1;
        let LeaderTenure { leader, run, n, .. } = *lead;
        let entry = Entry {
            cluster_time: self.shared.clock.now(),
            wall_time: self.shared.wall_time(),
            position: RunPosition {
                term: run.term,
                run: run.run,
                n,
            },
            level: level_of(&commands, self.shared.level.get()),
            commands,
        };
        let urgent = entry.commands.len() - ingest;
        let sent = InFlightEntry {
            run,
            bytes,
            urgent,
            listeners,
            at: Instant::now(),
        };
        self.shared.metrics.proposals.inc();
        self.shared
            .metrics
            .commands
            .inc_by(entry.commands.len() as u64);
        let span = span_of(&entry);
        let data = ordo_storage::entry::encode(&entry);
        let commands = entry.commands.len();
        drop(entry);
        let submitted = self.raft.submit(data, leader).await;
        self.in_flight_bytes += bytes;
        self.last_entry = Instant::now();
        self.pace.sent(self.last_entry, commands);
        self.ingest_gate.submitted(self.last_entry, urgent, ingest);
        let completed = async move {
            let result = submitted.await;
            match &result {
                Ok(_) => tracing::debug!("applied"),
                Err(error) => tracing::debug!(?error, "lost"),
            }
            (sent, result)
        };
        self.in_flight.push(Box::pin(completed.instrument(span)));
        self.update_gauges();
    }

    async fn complete(&mut self, sent: InFlightEntry, result: Result<Vec<Reply>, SubmitError>) {
        let run = sent.run;
        let failed = result.is_err();
        self.answer(sent, result);
        if failed {
            self.begin_run(run);
        } else if let Leadership::Opening { lead, .. } = self.leadership
            && lead.run == run
        {
            // In the `Opening` state the leader has submitted only one entry, so the entry just applied is its first.
            self.open(lead).await;
        }
    }

    /// Opens this node to clients once the term's first entry is applied: starts the leader loops and the cluster
    /// clock, and allows streams.
    async fn open(&mut self, lead: LeaderTenure) {
        let Some(time) = self.loops.lead(lead.run.term).await else {
            return;
        };
        self.shared.clock.start(time);
        self.leadership = Leadership::Leading(lead);
        self.shared.leadership.send_replace(lead.status());
        tracing::info!(term = lead.run.term, "leads");
    }

    /// Begins a new run (a series of consecutively numbered log entries) after an entry of the run `lost` has failed,
    /// so that no later ingest can overtake that entry.
    fn begin_run(&mut self, lost: RunId) {
        self.check_leadership();
        // Several entries of one run (a series of consecutively numbered log entries) may fail. Only the first failure
        // starts a new run.
        let Some(lead) = self.leadership.lead_mut().filter(|lead| lead.run == lost) else {
            return;
        };
        lead.run.run += 1;
        lead.n = 0;
        self.hold_until = Instant::now() + REFUSAL_BACKOFF;
        if self.lost_log.may_log() {
            tracing::warn!(
                term = lead.run.term,
                run = lead.run.run,
                "a proposal was lost: a new run begins"
            );
        }
        match self.leadership {
            Leadership::Opening { lead, opens_by } => {
                self.leadership = Leadership::Elected { lead, opens_by };
            }
            Leadership::Leading(lead) => {
                self.shared.leadership.send_replace(lead.status());
            }
            Leadership::Follower | Leadership::Elected { .. } | Leadership::SteppedDown { .. } => {}
        }
    }

    fn answer(&mut self, sent: InFlightEntry, result: Result<Vec<Reply>, SubmitError>) {
        self.in_flight_bytes -= sent.bytes;
        self.ingest_gate.ended(Instant::now(), sent.urgent);
        let took = sent.at.elapsed();
        self.pace.applied(took);
        self.shared
            .metrics
            .proposal_seconds
            .observe(took.as_secs_f64());
        self.update_gauges();
        let replies = match result {
            Ok(replies) => replies,
            Err(error) => {
                let error = ProposeError::from(error);
                for (_, listener) in sent.listeners {
                    self.notify(listener, Err(error.clone()));
                }
                return;
            }
        };
        let mut replies = replies.into_iter();
        for (count, listener) in sent.listeners {
            let own: Vec<Reply> = if count == replies.len() {
                // A single listener gets its replies without a copy.
                std::mem::take(&mut replies).collect()
            } else {
                replies.by_ref().take(count).collect()
            };
            assert_eq!(own.len(), count, "apply answers every command");
            self.notify(listener, Ok(own));
        }
    }

    fn update_gauges(&self) {
        let waiting = self.urgent.bytes + self.ingest.bytes;
        self.shared
            .metrics
            .proposals_in_flight
            .set(gauge_of(self.in_flight.len() as u64));
        self.shared
            .metrics
            .proposal_bytes
            .set(gauge_of((self.in_flight_bytes + waiting) as u64));
    }

    /// Steps down and ends all streams when no quorum has acknowledged this leader for `STEP_DOWN_LEASES` lease
    /// periods, unless a saturated link explains the delay. Resumes leading when a quorum acknowledges it again.
    ///
    /// For example, with a lease of 1 s and a last acknowledgement at 10 s, the leader stops submitting at 11 s and
    /// steps down at the first tick from 14 s on. If a quorum acknowledges it at 20 s, it reopens with the next run of
    /// the same term.
    fn check_quorum(&mut self) {
        if let Leadership::Leading(LeaderTenure { leader, run, .. }) = self.leadership
            && self.shared.quorum.is_lapsed_for(STEP_DOWN_LEASES)
            && !self.shared.is_link_full.load(Ordering::Relaxed)
        {
            tracing::warn!(
                term = run.term,
                "no quorum has responded for too long: closing client streams"
            );
            self.end_lead();
            self.leadership = Leadership::SteppedDown { leader, last: run };
            self.refuse_all(&ProposeError::NotLeader { leader: None });
        }
        if matches!(self.leadership, Leadership::SteppedDown { .. }) {
            self.check_leadership();
        }
    }

    async fn tick(&mut self) {
        self.check_quorum();
        let open = self.leadership.is_open();
        let clock = &self.shared.clock;
        // The clock advances only when read, and by at most one second per reading, so every tick must read it.
        let _ = clock.now();
        // Stop the cluster clock while the cluster may have no leader, or a different one, because that time must not
        // count.
        if open && self.shared.quorum.is_valid() {
            clock.resume();
        } else {
            clock.stop();
        }
        let idle = self.last_entry.elapsed();
        // The next leader resumes from the last cluster time in the log, so an idle leader records the time in empty
        // entries. Retention is measured in cluster time too, so one entry per retention interval is needed even when
        // no other deadline is pending.
        let is_retention_due = idle >= retention_interval();
        let due = idle >= ENTRY_EVERY
            && (is_retention_due || self.shared.needs_cluster_time.load(Ordering::Relaxed));
        let may = self.in_flight.is_empty() && self.shared.quorum.is_valid();
        if open && due && may && Instant::now() >= self.hold_until {
            self.submit(Vec::new(), Vec::new(), 0, 0).await;
        }
    }
}

impl ProposalQueue {
    fn push(&mut self, proposal: Proposal) {
        self.bytes += proposal.bytes;
        self.proposals.push_back(proposal);
    }

    fn pop(&mut self) -> Option<Proposal> {
        let proposal = self.proposals.pop_front()?;
        self.bytes -= proposal.bytes;
        Some(proposal)
    }

    fn drain(&mut self) -> impl Iterator<Item = Proposal> {
        self.bytes = 0;
        std::mem::take(&mut self.proposals).into_iter()
    }
}

/// Returns the feature level that a node must support to apply these commands in a cluster that is at `level`.
fn level_of(commands: &[Command], level: FeatureLevel) -> FeatureLevel {
    commands.iter().fold(level, |level, command| match command {
        Command::RaiseLevel(raise) => level.max(raise.level),
        Command::Operate(operated) => level_of(std::slice::from_ref(&operated.command), level),
        _ => level,
    })
}

/// Creates the tracing span of an entry, which lasts from submission until the entry is applied or lost. An entry may
/// concern many messages, so the only standard fields of the span are the log index, and the interface if all commands
/// share one.
fn span_of(entry: &Entry) -> Span {
    let only_interface = || {
        let mut interfaces = entry.commands.iter().map(Command::interface);
        let first = interfaces.next()?;
        interfaces.all(|other| other == first).then_some(first)
    };
    let RunPosition { term, run, n } = entry.position;
    tracing::debug_span!(
        "proposal",
        interface = only_interface().map(field::display),
        // The consensus layer fills this in once the index is known.
        log_index = field::Empty,
        term,
        run,
        n,
        commands = entry.commands.len(),
    )
}

impl From<SubmitError> for ProposeError {
    fn from(error: SubmitError) -> Self {
        match error {
            SubmitError::NotLeader { leader } => Self::NotLeader { leader },
            SubmitError::Unknown => Self::OutcomeUnknown,
            SubmitError::Stopped => Self::ShuttingDown,
        }
    }
}
