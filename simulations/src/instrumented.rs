//! Components of a simulated node: the product's own, with observers, crash points and planted bugs in between.

use crate::bugs::{self, Bug};
use crate::checker::{Voters, Watch};
use crate::commands;
use crate::points::Point;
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
use ordo_node::proposer::{LeaderId, QuorumAge, Replicate, SubmitError, Submitted};
use ordo_node::raft::RaftConsensus;
use ordo_storage::{
    ApplyBatch, Entry, EntryData, EntryPayload, LogEntries, LogId, Observer, OrdoRuntime, RaftLog,
    TypeConfig, View, Vote,
};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// Delay after which a late proposal is appended: most of the time that is in a later run.
const LATE: Duration = Duration::from_millis(150);
/// Delay before a refusal is reported: everything proposed meanwhile is in the log.
const REFUSED: Duration = Duration::from_millis(60);

/// Environment of one start of a node.
pub struct Instrumented {
    /// The node's machine.
    pub host: Arc<SimHost>,
    /// Number of this start.
    pub boot: u64,
    /// Observer of all nodes of the run.
    pub watch: Watch,
}

impl Components for Instrumented {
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

/// The log, with observers.
pub struct WatchedLog {
    log: RaftLog,
    host: Arc<SimHost>,
    watch: Watch,
    /// The last vote, if a bug keeps it from the disk.
    vote: Option<Vote>,
    boot: u64,
    /// The watch has seen the initial contents of the log.
    seen: bool,
}

fn dead() -> io::Error {
    io::Error::other("the machine is gone")
}

impl WatchedLog {
    /// Fails once a trap has taken the node down: its tasks still run until the end of the tick, but their effects must
    /// not be seen.
    fn alive(&self) -> io::Result<()> {
        if self.host.is_dead(self.boot) {
            Err(dead())
        } else {
            Ok(())
        }
    }

    fn pass(&self, point: Point) -> io::Result<()> {
        if self.host.pass(point) {
            Err(dead())
        } else {
            Ok(())
        }
    }

    /// Planted bug: writes other bytes on one node than on the others.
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
        // A vote takes two syncs, of which the disk's delay covers one.
        if !self.host.sync_time().is_zero() {
            tokio::time::sleep(self.host.sync_time()).await;
        }
        self.alive()?;
        if bugs::has(Bug::VoteForgotten) && self.vote.is_some() {
            self.vote = Some(*vote);
        } else if bugs::has(Bug::VoteBeforeSync) {
            let (sender, _) = oneshot::channel::<()>();
            let vote = ordo_storage::log::Vote {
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
        self.pass(Point::VoteSaved)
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
            self.pass(Point::MembershipAppended)?;
        }
        self.pass(Point::Appended)
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        self.alive()?;
        self.watch.truncated(&self.host, last_log_id);
        self.log.truncate_after(last_log_id).await?;
        self.pass(Point::Truncating)
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        self.pass(Point::Purging)?;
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

/// The leader's loops, with observers.
pub struct WatchedLoops {
    loops: Loops,
    host: Arc<SimHost>,
    watch: Watch,
    boot: u64,
    /// State shown to a leader that a bug keeps from seeing the real one.
    nothing: State,
}

impl Observer for WatchedLoops {
    type Event = Event;

    fn loaded(&mut self, view: View<'_>) {
        self.loops.loaded(view);
    }

    fn applied(&mut self, view: View<'_>, batch: &ApplyBatch) {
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
        self.host.pass(Point::Applied);
    }

    fn event(&mut self, view: View<'_>, event: Event) {
        match event {
            _ if self.host.is_dead(self.boot) => {}
            Event::Tick if bugs::has(Bug::TimersNeverFire) => {}
            Event::Subscribe(subscribe)
                if bugs::has(Bug::IdleNeverServedAgain) && follows_idleness(view, &subscribe) => {}
            Event::Lead { term } => {
                self.watch.leads(&self.host, term, view.applied_index);
                let seen = if bugs::has(Bug::EffectsNotRebuilt) {
                    View {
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

    fn installed(&mut self, view: View<'_>) {
        if self.host.is_dead(self.boot) {
            return;
        }
        self.watch
            .installed(&self.host, view.state, view.applied_index);
        self.loops.installed(view);
        self.host.pass(Point::Installed);
    }

    fn idle(&mut self, view: View<'_>) {
        if self.host.is_dead(self.boot) {
            return;
        }
        self.loops.idle(view);
        self.host.pass(Point::LoopsRan);
    }
}

/// Applies `change` to an entry's bytes.
fn rewritten(data: &Bytes, change: impl FnOnce(&mut ordo_core::Entry)) -> Bytes {
    let mut entry = ordo_wire::entry::decode(data.clone()).expect("a node decodes what it encoded");
    change(&mut entry);
    ordo_wire::entry::encode(&entry)
}

/// Planted bug: makes leases so long that nobody sees their end.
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

/// Returns true if a subscription follows the offer of a destination that had deliveries, and has no holder now.
fn follows_idleness(view: View<'_>, event: &SubscribeEvent) -> bool {
    let interface = view.state.interface_named(&event.interface);
    let destination =
        interface.and_then(|it| it.destination(it.config.destination_number(&event.destination)?));
    event.idle_after.is_some()
        && destination.is_some_and(|it| it.holder.is_none() && it.checkpoint.0 > 0)
}

/// Planted bug: tells a consumer of a grant that is not even proposed.
fn grant_at_once(view: View<'_>, event: &SubscribeEvent) -> Option<()> {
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
    };
    event.push.send(granted).ok()
}

/// Consensus, with observers.
pub struct WatchedConsensus {
    consensus: Arc<RaftConsensus>,
    /// The same consensus, for proposals that are waited for.
    waited: RaftConsensus,
    host: Arc<SimHost>,
}

impl Replicate for WatchedConsensus {
    async fn submit(&self, data: Bytes, leader: LeaderId) -> Submitted {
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
        self.host.pass(Point::Submitted);
        let notes = self.host.notes.clone();
        let counted = submitted.inspect_ok(move |replies| {
            let entry = ordo_wire::entry::decode(data).expect("a node decodes what it encoded");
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
