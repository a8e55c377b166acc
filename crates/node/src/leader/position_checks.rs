//! Asks consumers for their receivers' positions, so that a quiet destination shows a loss without another message.
//!
//! A *pass* queries all destinations of one stream, in batches. It runs when the stream claims or gets a prefix, when the
//! consumer asks for it, and after any gap. After a restore it also queries standbys, and consumers without a store, since
//! any of them may remember what the receiver got last.
//!
//! A low position makes a destination *doubted*, which gets it offered, and stops its deliveries: they would overwrite the
//! evidence. The gap counts only when the holder confirms it. For example, the answer 5 proves nothing if 6 was acknowledged after the query had left.

use super::deadlines::Deadlines;
use super::delivery_queue::Subscriber;
use super::frames::{DeliverPush, StoredPosition};
use super::now::Now;
use super::releaser::{Releaser, find};
use crate::ids::{DestinationKey, SessionId, SubscriptionKey};
use crate::proposer::Tag;
use bytes::Bytes;
use ordo_core::{
    ClusterTime, Command, Destination, Epoch, FeatureLevel, Incarnation, PrefixKey,
    PresentPosition, Sequence, State,
};
use ordo_wire::v1::PositionQuery;
use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::time::Duration;
use tokio::time::Instant;

/// Destinations that one round examines, which is also the most queries in a batch.
const POSITION_QUERIES_MAX: usize = 500;
/// Pause after a store could not be read, or a proposal has failed.
const ASK_AGAIN: Duration = Duration::from_secs(5);

/// A destination, and the subscription that can give its position.
type Subject = (SubscriptionKey, DestinationKey);

/// The streams that have queries to get or to answer.
#[derive(Debug, Default)]
pub(super) struct PositionChecks {
    streams: BTreeMap<SessionId, Check>,
    pub(super) due: Deadlines<Instant, SessionId>,
    /// The destinations whose store has not been readable, on which stream and since when.
    pub(super) unreadable: BTreeMap<DestinationKey, (SessionId, ClusterTime)>,
}

#[derive(Debug, Default)]
struct Check {
    /// A pass begins when the current one is over.
    wants_pass: bool,
    /// The prefixes that the current pass has not finished, each with the first name that is left.
    prefixes: Vec<(SubscriptionKey, PrefixKey, String)>,
    /// What is queried next.
    waiting: BTreeSet<Subject>,
    /// What could not be read. It is queried again when nothing else is left.
    unread: BTreeSet<Subject>,
    /// The batch that awaits its answer.
    asked: Vec<Asked>,
}

#[derive(Debug)]
struct Asked {
    subject: Subject,
    /// The last message that the receiver must have, or 0.
    expected: Sequence,
    /// The epoch, if the subscription had the grant.
    epoch: Option<Epoch>,
}

impl PositionChecks {
    /// Has all positions of a stream queried, from this time on.
    pub(super) fn begin_pass(&mut self, session: SessionId, at: Instant) {
        self.streams.entry(session).or_default().wants_pass = true;
        self.due.set_earlier(session, at);
    }

    /// Starts over after a failed proposal, and after a gap. That pass also shows if the gap's command came too late.
    pub(super) fn proposed(
        &mut self,
        session: SessionId,
        has_gap: bool,
        is_applied: bool,
        now: Instant,
    ) {
        if !is_applied {
            self.begin_pass(session, now + ASK_AGAIN);
        } else if has_gap {
            self.begin_pass(session, now);
        }
    }

    /// Forgets a stream that has ended.
    pub(super) fn forget(&mut self, session: SessionId) {
        if self.streams.remove(&session).is_some() {
            self.unreadable.retain(|_, (of, _)| *of != session);
        }
    }

    fn ask(&mut self, subject: Subject, now: Instant) {
        self.streams
            .entry(subject.0.session)
            .or_default()
            .waiting
            .insert(subject);
        self.due.set_earlier(subject.0.session, now);
    }
}

impl Check {
    /// Moves the next destinations of the current pass to `waiting`.
    fn walk(&mut self, state: &State) {
        let Some((claim, key, from)) = self.prefixes.pop() else {
            return;
        };
        let (name, prefix) = key.parts();
        let mut interfaces = state
            .interfaces_from(&from)
            .take_while(|interface| interface.name.starts_with(prefix));
        for interface in interfaces.by_ref().take(POSITION_QUERIES_MAX) {
            if let Some(destination) = interface.config.destination_number(name) {
                self.waiting.insert((
                    claim,
                    DestinationKey {
                        interface: interface.id,
                        destination,
                    },
                ));
            }
        }
        if let Some(next) = interfaces.next() {
            self.prefixes
                .push((claim, key.clone(), next.name.to_string()));
        }
    }
}

impl Releaser {
    fn served(&self, key: DestinationKey) -> Option<&Subscriber> {
        self.queues.get(&key)?.served()
    }

    fn end_doubt(&mut self, key: DestinationKey) {
        if self.offers.doubted.remove(&key) {
            self.note_change(key);
        }
    }

    /// Queries the holder of a destination, if it stores positions. Returns false if there is no such holder.
    fn ask_holder(&mut self, key: DestinationKey, now: Now) -> bool {
        let holder = self
            .served(key)
            .filter(|holder| holder.stores_positions)
            .map(|holder| holder.key);
        if let Some(holder) = holder {
            self.positions.ask((holder, key), now.instant);
        }
        holder.is_some()
    }

    /// Queries a new holder, unless it follows an offer and has just presented all that was acknowledged.
    pub(super) fn check_new_holder(&mut self, state: &State, key: DestinationKey, now: Now) {
        let holder = self.served(key);
        let Some((holder, (interface, destination))) = holder.zip(find(state, key)) else {
            return;
        };
        let (incarnation, sequence) = holder
            .position
            .unwrap_or((interface.incarnation, Sequence::ZERO));
        let is_named = holder.idle_after.is_none();
        if holder.stores_positions && interface.is_behind(destination, incarnation, sequence) {
            self.offers.doubted.insert(key);
        }
        if (is_named || self.offers.doubted.contains(&key)) && !self.ask_holder(key, now) {
            self.end_doubt(key);
        }
    }

    /// Queries the holder before it gets the copies for a gap, if their deliveries cannot name what it must have by then.
    pub(super) fn check_before_copies(
        &mut self,
        destination: &Destination,
        key: DestinationKey,
        now: Now,
    ) {
        if destination.is_acknowledged_before_restore
            && destination.resent().is_some()
            && self.ask_holder(key, now)
        {
            self.offers.doubted.insert(key);
        }
    }

    /// Sends the next batch of queries on one stream.
    pub(super) fn query_positions(&mut self, state: &State, now: Now) {
        let Some(session) = self.positions.due.pop_due(now.instant) else {
            return;
        };
        let Some(mut check) = self.positions.streams.remove(&session) else {
            return;
        };
        let mut inherited = Vec::new();
        if check.asked.is_empty() {
            if check.waiting.is_empty() && check.prefixes.is_empty() {
                check.waiting = mem::take(&mut check.unread);
                if mem::take(&mut check.wants_pass) {
                    self.plan_pass(state, session, &mut check, now);
                } else if check.waiting.is_empty() {
                    self.positions
                        .unreadable
                        .retain(|_, (of, _)| *of != session);
                    return;
                }
            }
            if check.waiting.len() < POSITION_QUERIES_MAX {
                check.walk(state);
            }
            inherited = self.send_queries(state, &mut check, now);
            self.positions.due.set(session, now.instant);
        }
        self.positions.streams.insert(session, check);
        for subject in inherited {
            self.positions.ask(subject, now.instant);
        }
    }

    fn plan_pass(&self, state: &State, session: SessionId, check: &mut Check, now: Now) {
        let is_restored = !state.restores().is_empty()
            && state
                .interfaces()
                .any(|interface| interface.is_newly_restored(now.cluster));
        for (key, claim) in self
            .prefixes
            .claims
            .iter()
            .filter(|(key, _)| key.session == session)
        {
            if is_restored || claim.subscriber.stores_positions && self.prefixes.owns_any(claim) {
                let parts = claim
                    .keys
                    .iter()
                    .map(|part| (*key, part.clone(), part.parts().1.to_owned()));
                check.prefixes.extend(parts);
            }
        }
        let named = self.subscriptions.of_stream(session);
        check.waiting.extend(named.filter(|(_, key)| {
            find(state, *key).is_some_and(|(_, destination)| destination.stores_positions)
        }));
    }

    /// Returns what other subscriptions have to be asked.
    fn send_queries(&mut self, state: &State, check: &mut Check, now: Now) -> Vec<Subject> {
        let mut queries = Vec::new();
        let mut stream = None;
        let mut inherited = Vec::new();
        for subject in std::iter::from_fn(|| check.waiting.pop_first()).take(POSITION_QUERIES_MAX) {
            let (subscription, key) = subject;
            let Some((interface, destination)) =
                find(state, key).filter(|(interface, _)| interface.quarantined().is_none())
            else {
                continue;
            };
            let is_it = |subscriber: &&Subscriber| {
                subscriber.key == subscription && subscriber.stores_positions
            };
            let holder = self.served(key).filter(is_it);
            let claim = self
                .prefixes
                .claims
                .get(&subscription)
                .filter(|claim| !claim.yielded.contains(&interface.id));
            let Some(subscriber) = holder.or(claim.map(|claim| &claim.subscriber)) else {
                // The subscription has ended as idle, so the owner of its prefix answers instead.
                if let Some(owner) = self.prefixes.server_of(interface, key.destination) {
                    inherited.push((owner.key, key));
                }
                continue;
            };
            let is_responsible = holder.is_some()
                || self
                    .prefixes
                    .server_of(interface, key.destination)
                    .filter(is_it)
                    .is_some();
            let expected = if is_responsible && !destination.is_out_of_step() {
                destination.last_acknowledged
            } else {
                Sequence::ZERO
            };
            if expected > Sequence::ZERO
                || claim.is_some() && interface.is_newly_restored(now.cluster)
            {
                stream.get_or_insert_with(|| subscriber.push.clone());
                check.asked.push(Asked {
                    subject,
                    expected,
                    epoch: holder.and(Some(destination.epoch)),
                });
                queries.push(PositionQuery {
                    subscription: subscription.number,
                    interface: interface.name.to_string(),
                    interface_id: Bytes::copy_from_slice(interface.id.0.as_bytes()),
                });
            } else if is_responsible {
                self.end_doubt(key);
            }
        }
        if stream.is_some_and(|stream| stream.send(DeliverPush::PositionQueries(queries)).is_err())
        {
            *check = Check::default();
        }
        inherited
    }

    /// Takes a stream's answer to its batch of queries.
    pub(crate) fn take_positions(
        &mut self,
        state: &State,
        session: SessionId,
        positions: &[StoredPosition],
        now: Now,
    ) {
        let Some(check) = self.positions.streams.get_mut(&session) else {
            return;
        };
        let asked = mem::take(&mut check.asked);
        let mut next_at = now.instant;
        let mut read = Vec::new();
        for (asked, position) in asked.into_iter().zip(positions) {
            match *position {
                StoredPosition::Unknown => {
                    check.unread.insert(asked.subject);
                    self.positions
                        .unreadable
                        .entry(asked.subject.1)
                        .or_insert((session, now.cluster));
                    next_at = now.instant + ASK_AGAIN;
                }
                StoredPosition::At(id, incarnation, sequence)
                    if id == asked.subject.1.interface =>
                {
                    read.push((asked, Some((incarnation, sequence))))
                }
                _ => read.push((asked, None)),
            }
        }
        let commands: Vec<_> = read
            .into_iter()
            .filter_map(|(asked, position)| self.compare(state, &asked, position, now))
            .collect();
        if !commands.is_empty() {
            let has_gap = commands.iter().any(|command| matches!(command, Command::PresentPosition(position) if position.read_under.is_some()));
            self.proposals
                .push((commands, Tag::Positions { session, has_gap }));
        }
        self.positions.due.set(session, next_at);
    }

    /// Returns the command that records what a position proves.
    fn compare(
        &mut self,
        state: &State,
        asked: &Asked,
        position: Option<(Incarnation, Sequence)>,
        now: Now,
    ) -> Option<Command> {
        let (_, key) = asked.subject;
        self.positions.unreadable.remove(&key);
        let (interface, destination) = find(state, key)?;
        let (incarnation, sequence) = position.unwrap_or((interface.incarnation, Sequence::ZERO));
        let is_low = interface.shared_through(incarnation, sequence) < asked.expected
            && incarnation <= interface.incarnation
            && (position.is_some() || destination.stores_positions);
        match asked.epoch {
            Some(epoch) if is_low => {
                self.offers.doubted.insert(key);
                return Some(Command::PresentPosition(PresentPosition {
                    interface: key.interface,
                    destination: key.destination,
                    incarnation,
                    sequence,
                    read_under: Some((epoch, asked.expected)),
                }));
            }
            // An answer from before the current epoch ends no doubt.
            Some(epoch)
                if epoch != destination.epoch
                    && self.offers.doubted.contains(&key)
                    && self.ask_holder(key, now) => {}
            Some(_) => {
                self.end_doubt(key);
            }
            // A grant without a subscriber is about to end or to be renewed, so the next holder confirms the gap.
            None if is_low && (self.served(key).is_none() || self.ask_holder(key, now)) => {
                self.offers.doubted.insert(key);
                self.follow_vacancy(key, Some((interface, destination)), now);
            }
            None => {}
        }
        earlier_position(state, key, position?, now)
    }
}

/// The command that presents a position from before a recent restore, if that says more than the checkpoint does.
pub(super) fn earlier_position(
    state: &State,
    key: DestinationKey,
    (incarnation, sequence): (Incarnation, Sequence),
    now: Now,
) -> Option<Command> {
    let (interface, destination) = find(state, key)?;
    let is_news = state.level() >= FeatureLevel::V8
        && incarnation < interface.incarnation
        && interface.is_newly_restored(now.cluster)
        && sequence > interface.shared_through(incarnation, destination.checkpoint);
    is_news.then_some(Command::PresentPosition(PresentPosition {
        interface: key.interface,
        destination: key.destination,
        incarnation,
        sequence,
        read_under: None,
    }))
}
