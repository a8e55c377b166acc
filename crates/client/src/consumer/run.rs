//! The consumer's background task, which maintains a stream to the leader and passes deliveries and answers between
//! that stream and the subscriptions.

use super::outbox::Outbox;
use super::subscription_state::prefix::PrefixNotice;
use super::subscription_state::{FlushHint, SubscriptionEndAction, SubscriptionState};
use super::{CheckpointObserver, ConsumerBuilder, ConsumerShared, positions};
use crate::bytes_of;
use crate::cluster::Cluster;
use crate::error::Refusal;
use crate::leader_finder::LeaderFinder;
use crate::session::{self, StreamStallTimeout};
use ordo_wire::lease::{ABORT_WITHIN, BEGIN_WITHIN, HEARTBEAT_EVERY};
use ordo_wire::limits::RESPONSE_BYTES_MAX;
use ordo_wire::v1::delivery_service_client::DeliveryServiceClient;
use ordo_wire::v1::subscription_state::State;
use ordo_wire::v1::{self, AnswerResult, DeliverRequest, DeliverResponse, Reason};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout_at};
use tonic::Code;

/// Heartbeat interval while the consumer's lease on its grants does not allow it to start deliveries. The interval is
/// short because a newly elected leader may not answer the first heartbeats.
const HEARTBEAT_WITHOUT_LEASE: Duration = Duration::from_millis(200);
/// Initial timeout after which the consumer abandons a node that answers no heartbeat. The value leaves time to reach
/// another node before deliveries in flight must be aborted.
const GIVE_UP_AFTER: Duration = Duration::from_secs(4);
/// Grace period for handlers to drop their deliveries after these are revoked.
const ABORT_GRACE: Duration = Duration::from_secs(1);
/// How long a consumer that closes while disconnected searches for a leader to which it can return its grants.
const RETURN_GRANTS_TIMEOUT: Duration = Duration::from_secs(3);
/// How long acknowledgments are batched while more deliveries are queued.
const ACK_PAUSE: Duration = Duration::from_millis(2);

/// Delay before resubscribing after a node has ended a subscription for a transient reason.
const RESUBSCRIBE_PAUSE: Duration = Duration::from_secs(2);
/// Delay before redelivering a message whose failure could not be recorded because the interface has reached its dead
/// letter limit.
const CAP_PAUSE: Duration = Duration::from_secs(60);
const LIMIT_LOGGED_EVERY: Duration = Duration::from_secs(60);

const _: () = assert!(BEGIN_WITHIN.as_millis() < GIVE_UP_AFTER.as_millis());
const _: () = assert!(GIVE_UP_AFTER.as_millis() < ABORT_WITHIN.as_millis());

type Connection = session::OpenNodeStream<DeliverRequest, DeliverResponse>;

pub(super) struct ConsumerTask {
    cluster: Cluster,
    leader_finder: LeaderFinder,
    patience: StreamStallTimeout,
    shared: Arc<ConsumerShared>,
    close_max: Duration,
    subscriptions: BTreeMap<u32, Arc<SubscriptionState>>,
    /// Dropped subscriptions that still have a delivery in flight.
    lingering: Vec<Arc<SubscriptionState>>,
    /// New subscriptions that are held back while a dropped subscription of this consumer to the same destination still
    /// has a delivery in flight.
    blocked: Vec<Arc<SubscriptionState>>,
    /// Subscriptions that the node has ended for a transient reason, each with the time at which to resubscribe,
    /// earliest first.
    postponed: VecDeque<(Instant, Arc<SubscriptionState>)>,
    /// The numbers of subscriptions that held a grant when their stream ended, and whose state no later stream has
    /// reported yet.
    interrupted: BTreeSet<u32>,
    /// The numbers of subscriptions that were made from the offers of a dropped prefix subscription, and have not
    /// returned their grants yet.
    handing_over: BTreeSet<u32>,
    /// While closing, the deadline for returning the grants in `interrupted`. After the deadline they are left to
    /// expire.
    return_by: Option<Instant>,
    /// When a subscription's refusal with `NodeFull` was last logged. The log is rate-limited, because thousands can be
    /// refused at once.
    limit_logged_at: Option<Instant>,
    outbox: Outbox,
    checkpoints: CheckpointObserver,
}

impl ConsumerShared {
    /// Queues a subscription's answers for the consumer's task as `hint` directs, and wakes the task if needed.
    pub(super) fn schedule_answers(&self, subscription: &Arc<SubscriptionState>, hint: FlushHint) {
        if hint == FlushHint::default() {
            return;
        }
        let mut wanted = self.requests();
        if hint.list {
            wanted.answers.push(Arc::clone(subscription));
        }
        let news = hint.urgent && !wanted.urgent || hint.list && wanted.answers.len() == 1;
        wanted.urgent |= hint.urgent;
        drop(wanted);
        if news {
            self.wake_task.notify_one();
        }
    }
}

impl ConsumerTask {
    pub(super) fn new(settings: ConsumerBuilder, shared: Arc<ConsumerShared>) -> Self {
        let clock = settings.cluster.clock();
        let consumer_id = bytes_of(settings.cluster.random_uuid());
        Self {
            leader_finder: LeaderFinder::new(settings.cluster.clone()),
            cluster: settings.cluster,
            patience: StreamStallTimeout::new(GIVE_UP_AFTER),
            shared,
            close_max: settings.close_max,
            subscriptions: BTreeMap::new(),
            lingering: Vec::new(),
            blocked: Vec::new(),
            postponed: VecDeque::new(),
            interrupted: BTreeSet::new(),
            handing_over: BTreeSet::new(),
            return_by: None,
            limit_logged_at: None,
            outbox: Outbox::new(clock, consumer_id, settings.name),
            checkpoints: settings.checkpoints,
        }
    }

    /// Runs until the consumer is closed, and signals that by dropping `finished`.
    pub(super) async fn run(mut self, finished: watch::Sender<()>) {
        let shared = Arc::clone(&self.shared);
        tokio::select! {
            biased;
            () = self.keep_stream() => {}
            never = shared.lease.watch_for_suspensions() => match never {},
        }
        drop(finished);
    }

    async fn keep_stream(&mut self) {
        while self.wait_until_stream_needed().await {
            let return_by = self.return_by;
            let connecting = async {
                let address = self.leader_finder.next().await;
                (self.connect(&address).await, address)
            };
            let (connected, address) = match return_by {
                None => connecting.await,
                Some(by) => match timeout_at(by, connecting).await {
                    Ok(connected) => connected,
                    Err(_) => break,
                },
            };
            let end = match connected {
                Ok(connection) => self.exchange_frames(connection).await,
                Err(refusal) => Err(refusal),
            };
            for subscription in self.subscriptions.values() {
                if subscription.stream_ended() {
                    self.interrupted.insert(subscription.number);
                }
                // Retry returning the grant on the next stream, because the `unsubscribe` may have been lost with this
                // one.
                if subscription.state().is_handing_over {
                    self.handing_over.insert(subscription.number);
                }
            }
            let Err(refusal) = end else { break };
            self.leader_finder.failed(&address, &refusal);
            if refusal.is_final() {
                let subscriptions = mem::take(&mut self.subscriptions).into_values();
                for subscription in subscriptions.chain(mem::take(&mut self.blocked)) {
                    subscription.fail(&refusal);
                }
            }
        }
        // No more heartbeats will renew the grants, so revoke any deliveries still in flight.
        self.shared.lease.end();
    }

    /// Returns the deadline until which a closing consumer keeps trying to return the grants that it held when a stream
    /// ended; `None` if there are none or the deadline has passed.
    fn return_deadline(&mut self, now: Instant) -> Option<Instant> {
        let by = *self
            .return_by
            .get_or_insert(now + RETURN_GRANTS_TIMEOUT.min(self.close_max));
        let mut interrupted = self.interrupted.iter();
        (now < by && interrupted.any(|number| self.subscriptions.contains_key(number)))
            .then_some(by)
    }

    /// Waits until the consumer needs a stream, because it has a subscription. Returns false if the consumer is closing
    /// and has no grant left to return.
    async fn wait_until_stream_needed(&mut self) -> bool {
        loop {
            if self.shared.is_closing() {
                return self.return_deadline(Instant::now()).is_some();
            }
            self.process_requests(Instant::now());
            if !self.subscriptions.is_empty() {
                return true;
            }
            self.shared.wake_task.notified().await;
        }
    }

    /// Opens a delivery stream to `address`. The first frame carries a heartbeat and the first batch of subscriptions.
    async fn connect(&mut self, address: &str) -> Result<Connection, Refusal> {
        self.postponed.clear();
        self.outbox.reset_for_stream(self.subscriptions.values());
        let first = self.outbox.next_frame(Instant::now());
        Connection::open(
            &self.cluster,
            address,
            Some(first),
            async |channel, frames| {
                DeliveryServiceClient::new(channel)
                    .max_decoding_message_size(RESPONSE_BYTES_MAX)
                    .max_encoding_message_size(RESPONSE_BYTES_MAX)
                    .deliver(frames)
                    .await
            },
        )
        .await
    }

    /// Exchanges deliveries, answers and heartbeats on the stream until the consumer is closed. If the stream ends
    /// first, returns the reason as an error.
    async fn exchange_frames(&mut self, mut connection: Connection) -> Result<(), Refusal> {
        // Set once closing starts: the time at which deliveries in flight are revoked, and the time by which handlers
        // must have dropped them.
        let mut close_by: Option<(Instant, Instant)> = None;
        // Position queries are answered in separate tasks, which are aborted when this stream ends.
        let mut queries: JoinSet<Vec<v1::StoredPosition>> = JoinSet::new();
        loop {
            let now = Instant::now();
            self.process_requests(now);
            self.hand_over();
            self.resubscribe_postponed(now);
            let mut return_by = None;
            if self.shared.is_closing() {
                return_by = self.return_deadline(now);
                let revoked_at = now + self.close_max;
                let (revoked_at, by) =
                    *close_by.get_or_insert((revoked_at, revoked_at + ABORT_GRACE));
                if now >= revoked_at {
                    self.shared.lease.end();
                }
                if now >= by
                    || (return_by.is_none()
                        && self.subscriptions.values().all(|subscription| {
                            let state = subscription.state();
                            state.in_flight == 0 && !state.is_under_way()
                        }))
                {
                    self.leave(connection, by).await;
                    return Ok(());
                }
            }
            let next_heartbeat_at = self.next_heartbeat_at(now);
            let silent_at = self
                .outbox
                .silent_since()
                .map(|since| since + self.patience.current());
            let close_at =
                close_by.map(|(revoked_at, by)| if now < revoked_at { revoked_at } else { by });
            let ask_at = self.postponed.front().map(|(at, _)| *at);
            let wake_at = [self.outbox.answer_at(now), close_at, ask_at, return_by]
                .into_iter()
                .flatten()
                .min();
            tokio::select! {
                biased;
                () = self.shared.wake_task.notified() => {}
                () = sleep_until(silent_at.unwrap_or(now)), if silent_at.is_some() => {
                    return Err(self.patience.give_up(&connection.address, connection.opened_at));
                }
                () = sleep_until(next_heartbeat_at), if !self.outbox.heartbeat_is_due() => self.outbox.heartbeat(),
                permit = connection.outgoing.reserve(), if self.outbox.is_due(now) => match permit {
                    Ok(permit) => permit.send(self.outbox.next_frame(now)),
                    Err(_) => return Err(connection.incoming.reason_of_end().await),
                },
                Some(Ok(answers)) = queries.join_next(), if !queries.is_empty() => self.outbox.positions = answers,
                response = connection.incoming.next() => {
                    let mut response = response?;
                    let asked = mem::take(&mut response.position_queries);
                    self.leader_finder.succeeded(&connection.address);
                    self.on_response(response)?;
                    if !asked.is_empty() {
                        queries.spawn(positions::answer(asked, &self.subscriptions, &self.shared));
                    }
                }
                () = sleep_until(wake_at.unwrap_or(now)), if wake_at.is_some() => {}
            }
        }
    }

    fn next_heartbeat_at(&self, now: Instant) -> Instant {
        let pause = if self.shared.lease.may_begin() {
            HEARTBEAT_EVERY
        } else {
            HEARTBEAT_WITHOUT_LEASE
        };
        self.outbox.heartbeat_sent_at().map_or(now, |at| at + pause)
    }

    /// Takes and processes the pending requests from the consumer's handles.
    fn process_requests(&mut self, now: Instant) {
        let wanted = mem::take(&mut *self.shared.requests());
        for number in wanted.unsubscribe {
            // `Consumer::run` drops its subscriptions when the consumer closes. Keep those that held a grant when their
            // stream ended, so that `leave` can return the grants on a new stream.
            if self.shared.is_closing() && self.interrupted.contains(&number) {
                continue;
            }
            // Defer the unsubscribe while a relay's message may have reached the receiver. Returning the grant now
            // would tell the leader that the message was not sent.
            if self
                .subscriptions
                .get(&number)
                .is_some_and(|subscription| subscription.state().is_under_way())
            {
                self.shared.requests().unsubscribe.push(number);
                continue;
            }
            self.interrupted.remove(&number);
            self.shared.numbers().used.remove(&number);
            // The subscription is absent if the cluster has already ended it.
            if let Some(dropped) = self.subscriptions.remove(&number) {
                self.outbox.unsubscribe(number);
                if dropped.to.is_prefix && !self.shared.is_closing() {
                    self.begin_hand_over(number);
                }
            }
            self.blocked
                .retain(|subscription| subscription.number != number);
        }
        for (store, subscription) in wanted.awaiting_position {
            tokio::spawn(store.subscribe(subscription, Arc::clone(&self.shared)));
        }
        self.outbox.check_positions |= wanted.check_positions;
        self.outbox.yields.extend(wanted.yields);
        self.lingering.extend(wanted.lingering);
        self.lingering
            .retain(|other| other.is_lingering() && self.subscriptions.contains_key(&other.number));
        let mut asked = mem::take(&mut self.blocked);
        asked.extend(wanted.subscribe);
        // Skip subscriptions that were dropped before they were sent to the leader.
        asked.retain(|subscription| !subscription.state().dropped);
        for subscription in asked {
            // Hold back a subscription while a dropped one to the same destination has a delivery in flight. The leader
            // sees the same consumer in both, and would deliver that message again.
            if self
                .lingering
                .iter()
                .any(|other| other.has_same_target(&subscription))
            {
                self.blocked.push(subscription);
            } else {
                self.subscriptions
                    .insert(subscription.number, Arc::clone(&subscription));
                self.outbox.subscribe(subscription);
            }
        }
        if !wanted.answers.is_empty() || wanted.urgent {
            self.outbox.answer(
                wanted.answers,
                now + if wanted.urgent {
                    Duration::ZERO
                } else {
                    ACK_PAUSE
                },
            );
        }
    }

    /// Starts returning the grants of the subscriptions that were made from the offers of the dropped prefix
    /// subscription `prefix`. Waiting for them to become idle is not enough, because a suspended destination never
    /// does, and its grant would not reach the prefix's next owner.
    fn begin_hand_over(&mut self, prefix: u32) {
        for (number, subscription) in &self.subscriptions {
            let mut state = subscription.state();
            if state.offered_by.take_if(|by| *by == prefix).is_some() {
                state.is_handing_over = true;
                self.handing_over.insert(*number);
            }
        }
    }

    /// Gives back the grant of each subscription in `handing_over` once its deliveries have finished and been answered.
    fn hand_over(&mut self) {
        self.handing_over.retain(|number| {
            let Some(subscription) = self.subscriptions.get(number) else {
                return false;
            };
            let state = subscription.state();
            if state.is_handing_over && state.can_return_grant() {
                self.outbox.unsubscribe(*number);
                return false;
            }
            state.is_handing_over
        });
    }

    /// Resubscribes the postponed subscriptions whose delay has passed.
    fn resubscribe_postponed(&mut self, now: Instant) {
        while let Some((_, subscription)) = self.postponed.pop_front_if(|(at, _)| *at <= now) {
            if self.subscriptions.contains_key(&subscription.number) {
                self.outbox.subscribe(subscription);
            }
        }
    }

    fn on_response(&mut self, response: DeliverResponse) -> Result<(), Refusal> {
        if response.heartbeat > 0
            && let Some(sent_at) = self.outbox.heartbeat_answered(response.heartbeat)
        {
            self.shared.lease.renew(sent_at);
        }
        for state in response.states {
            self.on_state(state);
        }
        for offer in response.offers {
            if let Some(subscription) = self.subscriptions.get(&offer.subscription) {
                subscription.notice(PrefixNotice::Offer(offer));
            }
        }
        for update in response.updates {
            if let Some(subscription) = self.subscriptions.get(&update.subscription) {
                self.shared
                    .schedule_answers(subscription, subscription.on_relay_update(update));
            }
        }
        for deliveries in response.deliveries {
            let Some(subscription) = self.subscriptions.get(&deliveries.subscription) else {
                continue;
            };
            if deliveries
                .deliveries
                .iter()
                .any(|delivery| delivery.content.is_none())
            {
                return Err(Refusal::local(
                    Code::Internal,
                    "the node sent a delivery without content",
                ));
            }
            let hint = subscription.on_deliveries(deliveries.epoch, deliveries.deliveries);
            self.shared.schedule_answers(subscription, hint);
        }
        for result in response.results {
            self.on_result(&result)?;
        }
        Ok(())
    }

    fn on_state(&mut self, state: v1::SubscriptionState) {
        self.interrupted.remove(&state.subscription);
        let Some(subscription) = self.subscriptions.get(&state.subscription) else {
            return;
        };
        if let Some(State::Ended(ended)) = &state.state
            && ended.reason() == Reason::NodeFull
            && self
                .limit_logged_at
                .is_none_or(|at| at.elapsed() >= LIMIT_LOGGED_EVERY)
        {
            self.limit_logged_at = Some(Instant::now());
            tracing::warn!(
                interface = subscription.to.interface,
                text = ended.text,
                "a subscription was refused for a limit; retrying"
            );
        }
        // Save the position first, because the end of the subscription wakes the handler, which may accept the next
        // offered destination at once.
        if matches!(&state.state, Some(State::Ended(ended)) if ended.reason() == Reason::Unspecified)
        {
            self.shared.remember_position(subscription);
        }
        match state.state {
            Some(State::Waiting(waiting)) => subscription.wait_for_grant(waiting.holder),
            Some(State::Owned(owned)) => {
                subscription.notice(PrefixNotice::Owned(owned.habits.unwrap_or_default()))
            }
            Some(State::Granted(granted)) => {
                subscription.on_granted(&granted);
                // Overwrite any remembered position from before a restore, because the cluster has now seen that
                // position.
                self.shared.remember_position(subscription);
                self.checkpoints
                    .notify(&subscription.to, granted.checkpoint);
            }
            // A later subscription of this same consumer replaced this one. Do not resubscribe, or the two would take
            // the grant from each other forever.
            Some(State::Ended(ended))
                if ended.reason() == Reason::Replaced && self.has_later(subscription) =>
            {
                subscription.fail(&Refusal::of_item(ended.reason, ended.text, 0));
                self.subscriptions.remove(&state.subscription);
            }
            Some(State::Ended(ended)) => match subscription.on_ended(ended.reason(), ended.text) {
                SubscriptionEndAction::ResubscribeNow => {
                    self.outbox.subscribe(Arc::clone(subscription))
                }
                SubscriptionEndAction::ResubscribeLater => {
                    let at = Instant::now() + RESUBSCRIBE_PAUSE;
                    self.postponed.push_back((at, Arc::clone(subscription)));
                }
                SubscriptionEndAction::Remove => {
                    self.subscriptions.remove(&state.subscription);
                }
            },
            None => {}
        }
    }

    /// Returns true if this consumer has a newer subscription to the same destination as `earlier`.
    fn has_later(&self, earlier: &SubscriptionState) -> bool {
        let mut all = self.subscriptions.values();
        all.any(|other| {
            other.number.wrapping_sub(earlier.number).cast_signed() > 0
                && other.has_same_target(earlier)
        })
    }

    /// Handles the leader's result for the oldest sent answer. An unexpected refusal leaves the subscription's state
    /// uncertain, so it is returned as an error that ends the stream. The next stream resumes after the last handled
    /// delivery.
    fn on_result(&mut self, result: &AnswerResult) -> Result<(), Refusal> {
        let Some(answered) = self.outbox.pop_sent_answer() else {
            return Err(Refusal::local(
                Code::Internal,
                "the node sent more results than there were answers",
            ));
        };
        let reason = result.reason();
        let Some(subscription) = self.subscriptions.get(&answered.subscription) else {
            return Ok(());
        };
        if reason == Reason::Unspecified {
            subscription.confirm_replies(result.checkpoint);
            let hint = subscription.on_answer_recorded(
                answered.epoch,
                answered.sequence,
                result.checkpoint,
            );
            self.shared.schedule_answers(subscription, hint);
            self.checkpoints.notify(&subscription.to, result.checkpoint);
            return Ok(());
        }
        if !subscription.is_epoch(answered.epoch) {
            return Ok(());
        }
        tracing::warn!(
            interface = subscription.to.interface,
            sequence = answered.sequence,
            epoch = answered.epoch,
            reason = reason.as_str_name(),
            text = result.text,
            "answer refused"
        );
        if reason == Reason::CapReached {
            let text = result.text.clone();
            let hint = subscription.postpone(answered.sequence, CAP_PAUSE, text);
            self.shared.schedule_answers(subscription, hint);
            return Ok(());
        }
        let refusal =
            Refusal::of_item(result.reason, format!("answer refused: {}", result.text), 0);
        if reason == Reason::PermissionDenied {
            // Roles are granted per interface, so only this subscription fails.
            subscription.fail(&refusal);
            self.subscriptions.remove(&answered.subscription);
            self.outbox.unsubscribe(answered.subscription);
            return Ok(());
        }
        Err(refusal)
    }

    /// Sends the last answers, returns the grants, and waits for the leader's results until `by`, but at least for a
    /// second.
    async fn leave(&mut self, mut connection: Connection, by: Instant) {
        let by = by.max(Instant::now() + Duration::from_secs(1));
        self.outbox
            .leave(mem::take(&mut self.subscriptions).into_values());
        let said = async {
            while self.outbox.is_due(by) {
                let Ok(permit) = connection.outgoing.reserve().await else {
                    return;
                };
                permit.send(self.outbox.next_frame(by));
            }
            // The response to this heartbeat proves that the node has read all earlier frames.
            self.outbox.heartbeat();
            let Ok(permit) = connection.outgoing.reserve().await else {
                return;
            };
            permit.send(self.outbox.next_frame(by));
            while !self.outbox.is_answered()
                && let Ok(response) = connection.incoming.next().await
            {
                for _ in &response.results {
                    self.outbox.pop_sent_answer();
                }
                self.outbox.heartbeat_answered(response.heartbeat);
            }
        };
        if timeout_at(by, said).await.is_err() {
            tracing::debug!(
                address = connection.address,
                "closed before the results of the last answers arrived"
            );
        }
    }
}
