//! The components of a simulated node: the production ones, wrapped with checks, crash points and planted bugs.

use crate::bugs::{self, Bug};
use crate::checker::{ClusterChecker, Voters};
use crate::commands;
use crate::points::NodeCrashPoint;
use crate::rules::{self, FaultyRules};
use crate::sim_host::{ProposalFault, SimHost};
use bytes::Bytes;
use futures_util::{FutureExt, TryFutureExt};
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::type_config::async_runtime::Oneshot as _;
use openraft::{AsyncRuntime, OptionalSend, RaftLogReader};
use ordo_core::{Command, Effect, Rules, State};
use ordo_node::Components;
use ordo_node::leader::{DeliverPush, Event, Loops, SubscribeEvent};
use ordo_node::proposer::{LeaderId, QuorumAge, Replicate, SubmitError, SubmittedEntry};
use ordo_node::raft::RaftConsensus;
use ordo_storage::{
    ApplyBatch, Entry, EntryData, EntryPayload, LogEntries, LogId, Observer, OrdoRuntime, RaftLog,
    StateView, TypeConfig, Vote,
};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// The delay before a late proposal is appended. By then the proposer has usually started a new run (a new series of
/// consecutively numbered entries).
const LATE: Duration = Duration::from_millis(150);
/// The delay before an injected refusal is reported, which is long enough for later proposals to reach the log first.
const REFUSED: Duration = Duration::from_millis(60);

/// Wraps the log, the leader loops and consensus with instrumentation, for one boot of a node.
pub struct InstrumentedComponents {
    /// The simulated machine on which the node runs.
    pub host: Arc<SimHost>,
    /// The number of this boot of the node.
    pub boot: u64,
    /// The checker that observes all nodes of the cluster.
    pub watch: ClusterChecker,
}

impl Components for InstrumentedComponents {
    type Log = WatchedLog;
    type Loops = WatchedLoops;
    type Consensus = WatchedConsensus;

    fn rules(&self) -> &'static dyn Rules {
        &FaultyRules
    }

    fn log(&self, log: RaftLog) -> WatchedLog {
        WatchedLog {
            log,
            host: Arc::clone(&self.host),
            watch: self.watch.clone(),
            vote: None,
            boot: self.boot,
            seen: false,
        }
    }

    fn loops(&self, loops: Loops) -> WatchedLoops {
        WatchedLoops {
            loops,
            host: Arc::clone(&self.host),
            watch: self.watch.clone(),
            boot: self.boot,
            nothing: State::default(),
        }
    }

    fn consensus(&self, consensus: RaftConsensus) -> WatchedConsensus {
        WatchedConsensus {
            waited: consensus.clone(),
            consensus: Arc::new(consensus),
            host: Arc::clone(&self.host),
        }
    }
}

/// The Raft log, wrapped with reports to the checker, crash points and planted bugs.
pub struct WatchedLog {
    log: RaftLog,
    host: Arc<SimHost>,
    watch: ClusterChecker,
    /// The last saved vote. With `Bug::VoteForgotten`, every vote after the first is kept only here.
    vote: Option<Vote>,
    boot: u64,
    /// Whether the log's initial contents have been reported to the checker.
    seen: bool,
}

fn dead() -> io::Error {
    io::Error::other("the machine is gone")
}

impl WatchedLog {
    /// Returns an error once an injected crash point has crashed the node. The node's tasks keep running until the end
    /// of the tick, but must have no visible effect.
    fn alive(&self) -> io::Result<()> {
        if self.host.is_dead(self.boot) {
            Err(dead())
        } else {
            Ok(())
        }
    }

    fn pass(&self, point: NodeCrashPoint) -> io::Result<()> {
        if self.host.reach_crash_point(point) {
            Err(dead())
        } else {
            Ok(())
        }
    }

    /// Implements `Bug::EntryChanged`: alters every 50th entry on node 2.
    fn changed(&self, mut entry: Entry) -> Entry {
        let index = entry.log_id.index;
        if let EntryPayload::Normal(data) = &mut entry.payload
            && bugs::has(Bug::EntryChanged)
            && self.host.id == 2
            && index.is_multiple_of(50)
        {
            *data = EntryData(rewritten(&data.0, |entry| entry.wall_time.0 += 1));
        }
        entry
    }
}

impl RaftLogStorage<TypeConfig> for WatchedLog {
    type LogReader = LogEntries;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let state = self.log.get_log_state().await?;
        if std::mem::replace(&mut self.seen, true) {
            return Ok(state);
        }
        let first = state.last_purged_log_id.map_or(0, |purged| purged.index);
        let last = state.last_log_id.map_or(0, |last| last.index);
        let mut reader = self.log.get_log_reader().await;
        let entries = reader.try_get_log_entries(first + 1..last + 1).await?;
        let vote = reader.read_vote().await?;
        self.watch
            .log_opened(&self.host, state.last_purged_log_id, &entries, vote);
        Ok(state)
    }

    async fn get_log_reader(&mut self) -> LogEntries {
        self.log.get_log_reader().await
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        // Saving a vote takes two syncs. The simulated disk's delay accounts for one, so sleep for the other.
        if !self.host.sync_time().is_zero() {
            tokio::time::sleep(self.host.sync_time()).await;
        }
        self.alive()?;
        if bugs::has(Bug::VoteForgotten) && self.vote.is_some() {
            self.vote = Some(*vote);
        } else if bugs::has(Bug::VoteBeforeSync) {
            let (sender, _) = oneshot::channel::<()>();
            let vote = ordo_storage::log::StoredVote {
                term: vote.leader_id.term,
                node_id: vote.leader_id.node_id,
                committed: vote.committed,
            };
            let done = Box::new(move |_| drop(sender));
            self.log.log().save_vote(vote, done);
        } else {
            self.vote = Some(*vote);
            self.log.save_vote(vote).await?;
        }
        self.watch.vote_saved(&self.host, vote);
        self.pass(NodeCrashPoint::VoteSaved)
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        self.log.save_committed(committed).await
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        if bugs::has(Bug::CommittedOverstated) {
            return Ok(self.log.get_log_state().await?.last_log_id);
        }
        self.log.read_committed().await
    }

    async fn append<I>(
        &mut self,
        entries: I,
        callback: IOFlushed<TypeConfig>,
    ) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        self.alive()?;
        let entries: Vec<Entry> = entries
            .into_iter()
            .map(|entry| self.changed(entry))
            .collect();
        let last = entries.last().map(|entry| entry.log_id);
        let membership = entries
            .iter()
            .any(|entry| matches!(entry.payload, EntryPayload::Membership(_)));
        self.watch.appended(&self.host, &entries);
        let (sender, flushed) = <OrdoRuntime as AsyncRuntime>::Oneshot::channel();
        self.log.append(entries, IOFlushed::signal(sender)).await?;
        if bugs::has(Bug::AckBeforeSync) {
            self.watch.acknowledged(&self.host, last);
            callback.io_completed(Ok(()));
        } else {
            let host = Arc::clone(&self.host);
            let watch = self.watch.clone();
            let boot = self.boot;
            tokio::spawn(async move {
                let result = flushed.await.unwrap_or_else(|_| Err(dead()));
                if result.is_ok() && !host.is_dead(boot) {
                    watch.acknowledged(&host, last);
                }
                callback.io_completed(result);
            });
        }
        if membership {
            self.pass(NodeCrashPoint::MembershipAppended)?;
        }
        self.pass(NodeCrashPoint::Appended)
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        self.alive()?;
        self.watch.truncated(&self.host, last_log_id);
        self.log.truncate_after(last_log_id).await?;
        self.pass(NodeCrashPoint::Truncating)
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        self.pass(NodeCrashPoint::Purging)?;
        let mut log_id = log_id;
        if bugs::has(Bug::PurgedTooFar)
            && let Some(last) = self.log.get_log_state().await?.last_log_id
        {
            log_id = last;
        }
        self.watch.purged(&self.host, log_id);
        self.log.purge(log_id).await
    }
}

/// The leader loops, wrapped with reports to the checker, crash points and planted bugs.
pub struct WatchedLoops {
    loops: Loops,
    host: Arc<SimHost>,
    watch: ClusterChecker,
    boot: u64,
    /// An empty state, which `Bug::EffectsNotRebuilt` shows to a new leader instead of the real one.
    nothing: State,
}

impl Observer for WatchedLoops {
    type Event = Event;

    fn loaded(&mut self, view: StateView<'_>) {
        self.loops.loaded(view);
    }

    fn applied(&mut self, view: StateView<'_>, batch: &ApplyBatch) {
        if self.host.is_dead(self.boot) {
            return;
        }
        rules::set_clock(self.host.wall_ms());
        let voters = Voters::seen_by(&self.host);
        let last = batch.last_log_id.index;
        self.watch.applied(&self.host, &voters, view.state, last);
        let lost;
        let batch = if bugs::has(Bug::EffectsLost) && batch.last_log_id.index.is_multiple_of(11) {
            lost = ApplyBatch {
                last_log_id: batch.last_log_id,
                effects: Vec::<Effect>::new(),
            };
            &lost
        } else {
            batch
        };
        self.loops.applied(view, batch);
        self.host.reach_crash_point(NodeCrashPoint::Applied);
    }

    fn event(&mut self, view: StateView<'_>, event: Event) {
        match event {
            _ if self.host.is_dead(self.boot) => {}
            Event::Tick if bugs::has(Bug::TimersNeverFire) => {}
            Event::Subscribe(subscribe)
                if bugs::has(Bug::IdleNeverServedAgain) && follows_idleness(view, &subscribe) => {}
            Event::Lead { term } => {
                self.watch.leads(&self.host, term, view.applied_index);
                let seen = if bugs::has(Bug::EffectsNotRebuilt) {
                    StateView {
                        state: &self.nothing,
                        ..view
                    }
                } else {
                    view
                };
                self.loops.event(seen, event);
            }
            event => {
                if let Event::Subscribe(subscribe) = &event
                    && bugs::has(Bug::GrantBeforeApplied)
                {
                    grant_at_once(view, subscribe);
                }
                self.loops.event(view, event);
            }
        }
    }

    fn installed(&mut self, view: StateView<'_>) {
        if self.host.is_dead(self.boot) {
            return;
        }
        self.watch
            .installed(&self.host, view.state, view.applied_index);
        self.loops.installed(view);
        self.host.reach_crash_point(NodeCrashPoint::Installed);
    }

    fn idle(&mut self, view: StateView<'_>) {
        if self.host.is_dead(self.boot) {
            return;
        }
        self.loops.idle(view);
        self.host.reach_crash_point(NodeCrashPoint::LoopsRan);
    }
}

/// Decodes a log entry, applies `change`, and encodes the entry again.
fn rewritten(data: &Bytes, change: impl FnOnce(&mut ordo_core::Entry)) -> Bytes {
    let mut entry =
        ordo_storage::entry::decode(data.clone()).expect("a node decodes what it encoded");
    change(&mut entry);
    ordo_storage::entry::encode(&entry)
}

/// Implements `Bug::LeasesNeverEnd`: gives the stages of each new interface a lease that outlasts the run.
fn leases_for_ever(entry: &mut ordo_core::Entry) {
    for command in &mut entry.commands {
        let command = match command {
            Command::Operate(operated) => &mut *operated.command,
            command => command,
        };
        if let Command::CreateInterface(create) = command {
            for stage in &mut create.config.stages {
                stage.lease_ms = u32::MAX;
            }
        }
    }
}

/// Returns true if the subscription was made through a prefix subscription, for a destination that has had deliveries
/// and has no grant holder now, as after an idle period.
fn follows_idleness(view: StateView<'_>, event: &SubscribeEvent) -> bool {
    let interface = view.state.interface_named(&event.interface);
    let destination =
        interface.and_then(|it| it.destination(it.config.destination_number(&event.destination)?));
    event.idle_after.is_some()
        && destination.is_some_and(|it| it.holder.is_none() && it.checkpoint.0 > 0)
}

/// Implements `Bug::GrantBeforeApplied`: tells a consumer of a grant that has not even been proposed.
fn grant_at_once(view: StateView<'_>, event: &SubscribeEvent) -> Option<()> {
    let interface = view.state.interface_named(&event.interface)?;
    let number = interface.config.destination_number(&event.destination)?;
    let destination = interface.destination(number);
    let destination = destination.filter(|there| there.holder.is_none())?;
    let granted = DeliverPush::Granted {
        number: event.key.number,
        epoch: destination.epoch.next(),
        checkpoint: destination.checkpoint,
        interface: interface.id,
        destination: number,
        incarnation: interface.incarnation,
        has_breaker: false,
        expects_position: false,
        needs_evidence: false,
    };
    event.push.send(granted).ok()
}

/// Consensus, wrapped with proposal faults, a crash point, planted bugs and counting of commands.
pub struct WatchedConsensus {
    consensus: Arc<RaftConsensus>,
    /// A second handle to the same consensus, because waiting in `changed` needs mutable access.
    waited: RaftConsensus,
    host: Arc<SimHost>,
}

impl Replicate for WatchedConsensus {
    async fn submit(&self, data: Bytes, leader: LeaderId) -> SubmittedEntry {
        match self.host.next_proposal() {
            None => {}
            Some(ProposalFault::Refused) => {
                self.host.notes.count("proposals refused");
                let refused = async {
                    tokio::time::sleep(REFUSED).await;
                    Err(SubmitError::NotLeader { leader: None })
                };
                return refused.boxed();
            }
            Some(ProposalFault::Late) => {
                self.host.notes.count("proposals late");
                let consensus = Arc::clone(&self.consensus);
                tokio::spawn(async move {
                    tokio::time::sleep(LATE).await;
                    drop(consensus.submit(data, leader).await);
                });
                return std::future::ready(Err(SubmitError::Unknown)).boxed();
            }
        }
        let data = if bugs::has(Bug::LeasesNeverEnd) {
            rewritten(&data, leases_for_ever)
        } else {
            data
        };
        if bugs::has(Bug::ProposedTwice) {
            drop(self.consensus.submit(data.clone(), leader).await);
        }
        let submitted = self.consensus.submit(data.clone(), leader).await;
        self.host.reach_crash_point(NodeCrashPoint::Submitted);
        let notes = self.host.notes.clone();
        let counted = submitted.inspect_ok(move |replies| {
            let entry = ordo_storage::entry::decode(data).expect("a node decodes what it encoded");
            for (command, reply) in entry.commands.iter().zip(replies) {
                commands::count(&notes, command, reply);
            }
        });
        counted.boxed()
    }

    fn leading(&self) -> Option<LeaderId> {
        self.consensus.leading()
    }

    async fn changed(&mut self, quorum: bool) {
        self.waited.changed(quorum).await;
    }

    fn quorum_lease(&self) -> (Duration, QuorumAge) {
        self.consensus.quorum_lease()
    }
}
