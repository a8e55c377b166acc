//! Asks consumers for their receivers' stored positions, so that lost messages are noticed even on a destination
//! without traffic.
//!
//! A *pass* queries all destinations of one stream, in batches. A pass runs when the stream claims or gets a prefix,
//! when the consumer asks for one, and after any gap is found. After a restore, a pass also queries standbys and
//! consumers without a position store, since any of them may remember what the receiver got last.
//!
//! A low position makes a destination *doubted*. A doubted destination is offered to the prefix's owner, and gets no
//! deliveries, which would overwrite the evidence. The gap counts only when the holder of the grant confirms it. For
//! example, the answer 5 proves nothing if 6 was acknowledged after the query was sent.

use super::deadlines::Deadlines;
use super::delivery_queue::Subscriber;
use super::frames::{DeliverPush, StoredPosition};
use super::now::Now;
use super::releaser::{Releaser, find};
use crate::ids::{DestinationKey, SessionId, SubscriptionKey};
use crate::proposer::ProposalTag;
use bytes::Bytes;
use ordo_core::{
    ClusterTime, Command, Destination, Epoch, Incarnation, PrefixKey, PresentPosition, Sequence,
    State,
};
use ordo_wire::v1::PositionQuery;
use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::time::Duration;
use tokio::time::Instant;

/// Maximum number of destinations that one step of a position check examines, and so of queries in one batch.
const POSITION_QUERIES_MAX: usize = 500;
/// Backoff after a position store could not be read, or a proposal has failed.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// The target of a position query: the subscription to ask, and the destination to ask about.
type PositionTarget = (SubscriptionKey, DestinationKey);

/// The position checks in progress on all consumer streams.
#[derive(Debug, Default)]
pub(super) struct PositionChecks {
    streams: BTreeMap<SessionId, StreamPositionCheck>,
    pub(super) due: Deadlines<Instant, SessionId>,
    /// The destinations whose position store could not be read, each with the stream that said so and the time of the
    /// first failure.
    pub(super) unreadable: BTreeMap<DestinationKey, (SessionId, ClusterTime)>,
    /// True only under the faulty rules of a simulation; see [`Rules::rereads_position`](ordo_core::Rules).
    pub(super) omits_rereads: bool,
}

/// The progress of the position check on one consumer stream.
#[derive(Debug, Default)]
struct StreamPositionCheck {
    /// True if another pass over the stream's receiver positions is to begin when the current one ends.
    wants_pass: bool,
    /// The interface prefixes that the current pass of position queries has not finished, as (subscription, prefix,
    /// interface name at which to resume).
    prefixes: Vec<(SubscriptionKey, PrefixKey, String)>,
    /// The destinations to query next.
    waiting: BTreeSet<PositionTarget>,
    /// The destinations whose position could not be read. They are queried again when nothing else is left.
    unreadable: BTreeSet<PositionTarget>,
    /// The batch of queries that was sent and awaits its answer.
    in_flight: Vec<PendingPositionQuery>,
}

#[derive(Debug)]
struct PendingPositionQuery {
    subject: PositionTarget,
    /// The last message that the receiver must have stored; 0 if nothing is expected.
    expected: Sequence,
    /// The grant's epoch when the query was sent; `None` if the subscription did not hold the grant.
    epoch: Option<Epoch>,
}

impl PositionChecks {
    /// Schedules a pass that queries all receiver positions of a consumer stream, to begin at `at` or when the current
    /// pass ends.
    pub(super) fn begin_pass(&mut self, session: SessionId, at: Instant) {
        self.streams.entry(session).or_default().wants_pass = true;
        self.due.set_earlier(session, at);
    }

    /// Handles the result of proposing the receiver positions that a stream reported. All of the stream's positions are
    /// queried again after a failed proposal, and after one that recorded lost messages (a gap). Those queries also
    /// reveal whether the gap's command came too late to take effect.
    pub(super) fn handle_result(
        &mut self,
        session: SessionId,
        has_gap: bool,
        is_applied: bool,
        now: Instant,
    ) {
        if !is_applied {
            self.begin_pass(session, now + RETRY_DELAY);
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

    fn ask(&mut self, subject: PositionTarget, now: Instant) {
        self.streams
            .entry(subject.0.session)
            .or_default()
            .waiting
            .insert(subject);
        self.due.set_earlier(subject.0.session, now);
    }
}

impl StreamPositionCheck {
    /// Moves the next destinations of the current pass of position queries to `waiting`.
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
    fn active_subscriber(&self, key: DestinationKey) -> Option<&Subscriber> {
        self.queues.get(&key)?.active_subscriber()
    }

    fn end_doubt(&mut self, key: DestinationKey) {
        if self.offers.doubted.remove(&key) {
            self.note_change(key);
        }
    }

    /// Queues a position query for the holder of a destination's grant. Returns false if no connected holder stores
    /// positions.
    fn ask_holder(&mut self, key: DestinationKey, now: Now) -> bool {
        let holder = self
            .active_subscriber(key)
            .filter(|holder| holder.stores_positions)
            .map(|holder| holder.key);
        if let Some(holder) = holder {
            self.positions.ask((holder, key), now.instant);
        }
        holder.is_some()
    }

    /// Queries the position of a grant's new holder. No query is needed if the holder subscribed in response to an
    /// offer, and presented a position that covers everything acknowledged.
    pub(super) fn check_new_holder(&mut self, state: &State, key: DestinationKey, now: Now) {
        let holder = self.active_subscriber(key);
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

    /// Queries the receiver's position from the grant holder before copies of missing messages are delivered after a
    /// restore. Those deliveries cannot name the last acknowledged message, so the receiver cannot detect a further gap
    /// itself.
    pub(super) fn check_before_copies(
        &mut self,
        destination: &Destination,
        key: DestinationKey,
        now: Now,
    ) {
        if destination.is_acknowledged_before_restore
            && destination.resent_gap().is_some()
            && self.ask_holder(key, now)
        {
            self.offers.doubted.insert(key);
        }
    }

    /// Queries the receiver's position from the grant holder before delivery goes back to the head after a look-ahead.
    /// A refused try may have been committed after all, and the receiver would then acknowledge the head unseen.
    ///
    /// A doubted destination is queried too, since the position that ended its look-ahead has not ended the doubt.
    pub(super) fn check_before_going_back(&mut self, state: &State, key: DestinationKey, now: Now) {
        let goes_back =
            find(state, key).is_some_and(|(interface, _)| interface.has_gone_back(key.destination));
        if (goes_back && !self.positions.omits_rereads || self.offers.doubted.contains(&key))
            && self.ask_holder(key, now)
        {
            self.offers.doubted.insert(key);
        }
    }

    /// Sends the next batch of position queries on one stream that is due.
    pub(super) fn query_positions(&mut self, state: &State, now: Now) {
        let Some(session) = self.positions.due.pop_due(now.instant) else {
            return;
        };
        let Some(mut check) = self.positions.streams.remove(&session) else {
            return;
        };
        let mut inherited = Vec::new();
        if check.in_flight.is_empty() {
            if check.waiting.is_empty() && check.prefixes.is_empty() {
                check.waiting = mem::take(&mut check.unreadable);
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

    fn plan_pass(
        &self,
        state: &State,
        session: SessionId,
        check: &mut StreamPositionCheck,
        now: Now,
    ) {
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

    /// Sends a batch of position queries from `check.waiting`. Returns the queries whose subscription has ended,
    /// readdressed to the consumer that owns the interface's name prefix.
    fn send_queries(
        &mut self,
        state: &State,
        check: &mut StreamPositionCheck,
        now: Now,
    ) -> Vec<PositionTarget> {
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
            let holder = self.active_subscriber(key).filter(is_it);
            let claim = self
                .prefixes
                .claims
                .get(&subscription)
                .filter(|claim| !claim.yielded.contains(&interface.id));
            let Some(subscriber) = holder.or(claim.map(|claim| &claim.subscriber)) else {
                // The subscription has ended after the idle timeout, so ask the consumer that owns the interface's name
                // prefix instead.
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
            let expected = if is_responsible && !destination.is_ahead_or_behind() {
                destination.last_acknowledged
            } else {
                Sequence::ZERO
            };
            if expected > Sequence::ZERO
                || holder.is_some() && interface.has_gone_back(key.destination)
                || claim.is_some() && interface.is_newly_restored(now.cluster)
            {
                stream.get_or_insert_with(|| subscriber.push.clone());
                check.in_flight.push(PendingPositionQuery {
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
            *check = StreamPositionCheck::default();
        }
        inherited
    }

    /// Handles a stream's answer to its batch of position queries.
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
        let asked = mem::take(&mut check.in_flight);
        let mut next_at = now.instant;
        let mut read = Vec::new();
        for (asked, position) in asked.into_iter().zip(positions) {
            match *position {
                StoredPosition::Unknown => {
                    check.unreadable.insert(asked.subject);
                    self.positions
                        .unreadable
                        .entry(asked.subject.1)
                        .or_insert((session, now.cluster));
                    next_at = now.instant + RETRY_DELAY;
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
            .filter_map(|(asked, position)| self.compare_position(state, &asked, position, now))
            .collect();
        if !commands.is_empty() {
            let has_gap = commands.iter().any(|command| matches!(command, Command::PresentPosition(position) if position.read_under.is_some()));
            self.proposals
                .push((commands, ProposalTag::Positions { session, has_gap }));
        }
        self.positions.due.set(session, next_at);
    }

    /// Compares a receiver's reported position with the expected one, and updates whether the receiver is suspected of
    /// having lost messages. Returns a command if the position confirms such a loss, or adds information about the time
    /// before a restore.
    fn compare_position(
        &mut self,
        state: &State,
        asked: &PendingPositionQuery,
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
            Some(_) if interface.is_past_look_ahead(destination, incarnation, sequence) => {
                return Some(Command::PresentPosition(PresentPosition {
                    interface: key.interface,
                    destination: key.destination,
                    incarnation,
                    sequence,
                    read_under: None,
                }));
            }
            // An answer from an earlier epoch cannot disprove that the receiver has lost messages, so the current grant
            // holder is asked again.
            Some(epoch)
                if epoch != destination.epoch
                    && self.offers.doubted.contains(&key)
                    && self.ask_holder(key, now) => {}
            Some(_) => {
                self.end_doubt(key);
            }
            // Only the grant holder can confirm that the receiver has lost messages. A grant without a subscriber is
            // about to end or to be renewed, so in that case the next holder is asked.
            None if is_low
                && (self.active_subscriber(key).is_none() || self.ask_holder(key, now)) =>
            {
                self.offers.doubted.insert(key);
                self.track_vacancy(key, Some((interface, destination)), now);
            }
            None => {}
        }
        earlier_position(state, key, position?, now)
    }
}

/// Returns a command that records a position from before a recent restore, if the position is ahead of the
/// destination's checkpoint.
pub(super) fn earlier_position(
    state: &State,
    key: DestinationKey,
    (incarnation, sequence): (Incarnation, Sequence),
    now: Now,
) -> Option<Command> {
    let (interface, destination) = find(state, key)?;
    let is_news = incarnation < interface.incarnation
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
