//! Builds the frames that the consumer's task sends on its stream, and tracks the answers and heartbeats that await a
//! response.

use super::check_schedule::CheckSchedule;
use super::subscription_state::SubscriptionState;
use bytes::Bytes;
use ordo_wire::lease::{BootClock, BootInstant};
use ordo_wire::limits::FRAME_SUBSCRIPTIONS_MAX;
use ordo_wire::v1::{DeliverRequest, Offer, StoredPosition};
use std::collections::VecDeque;
use std::mem;
use std::sync::Arc;
use tokio::time::Instant;

/// Total size of receivers' reply bodies at which no further answers are added to a frame.
const FRAME_REPLY_BYTES: usize = 1 << 20;

#[derive(Clone, Copy)]
struct Heartbeat {
    number: u64,
    /// The time of sending, by tokio's clock. `sent_at` is the same moment by the lease's clock, which includes
    /// suspensions.
    at: Instant,
    sent_at: BootInstant,
}

/// An answer that was sent to the leader, and whose result has not arrived yet.
#[derive(Clone, Copy)]
pub(super) struct SentAnswer {
    pub(super) subscription: u32,
    pub(super) epoch: u64,
    pub(super) sequence: u64,
}

/// The items that a consumer has yet to send on its current stream, and those that await the leader's response.
pub(super) struct Outbox {
    clock: BootClock,
    consumer_id: Bytes,
    name: String,
    subscribe: VecDeque<Arc<SubscriptionState>>,
    unsubscribe: Vec<u32>,
    pub(super) yields: Vec<Offer>,
    pub(super) check_positions: bool,
    check_schedule: CheckSchedule,
    /// Responses to the leader's position queries, in query order, to be sent with the next frame.
    pub(super) positions: Vec<StoredPosition>,
    /// Subscriptions that have answers to send, in the order in which they are added to frames.
    answering: VecDeque<Arc<SubscriptionState>>,
    /// Deadline for sending the batched answers of the subscriptions in `answering`.
    answer_at: Option<Instant>,
    /// Sent answers that await their results, which arrive in the same order.
    sent_answers: VecDeque<SentAnswer>,
    /// Sent heartbeats that await their responses, oldest first.
    heartbeats: VecDeque<Heartbeat>,
    /// Number of the last heartbeat sent. The numbering continues across streams.
    heartbeat: u64,
    heartbeat_due: bool,
    heartbeat_sent_at: Option<Instant>,
}

impl Outbox {
    pub(super) fn new(clock: BootClock, consumer_id: Bytes, name: String) -> Self {
        Self {
            clock,
            consumer_id,
            name,
            subscribe: VecDeque::new(),
            unsubscribe: Vec::new(),
            yields: Vec::new(),
            check_positions: false,
            check_schedule: CheckSchedule::default(),
            positions: Vec::new(),
            answering: VecDeque::new(),
            answer_at: None,
            sent_answers: VecDeque::new(),
            heartbeats: VecDeque::new(),
            heartbeat: 0,
            heartbeat_due: false,
            heartbeat_sent_at: None,
        }
    }

    /// Resets the outbox for a new stream: queues all `subscriptions` and a heartbeat, and discards what was pending on
    /// the old stream.
    pub(super) fn reset_for_stream<'a>(
        &mut self,
        subscriptions: impl Iterator<Item = &'a Arc<SubscriptionState>>,
    ) {
        self.subscribe = subscriptions.cloned().collect();
        self.unsubscribe.clear();
        self.yields.clear();
        self.positions.clear();
        for subscription in self.answering.drain(..) {
            // `take_answers` is called only to clear the subscription's `listed` flag. A subscription without a grant
            // has no answers.
            subscription.take_answers(&mut Vec::new());
        }
        self.answer_at = None;
        self.sent_answers.clear();
        self.heartbeats.clear();
        self.heartbeat_sent_at = None;
        self.heartbeat_due = true;
    }

    pub(super) fn subscribe(&mut self, subscription: Arc<SubscriptionState>) {
        self.subscribe.push_back(subscription);
    }

    pub(super) fn unsubscribe(&mut self, number: u32) {
        self.subscribe
            .retain(|subscription| subscription.number != number);
        self.unsubscribe.push(number);
    }

    /// Queues subscriptions that have answers, which must be sent by the time `at`.
    pub(super) fn answer(&mut self, subscriptions: Vec<Arc<SubscriptionState>>, at: Instant) {
        self.answering.extend(subscriptions);
        self.answer_at = Some(self.answer_at.map_or(at, |earlier| earlier.min(at)));
    }

    /// Queues the final frames of a closing consumer: all answers, then an unsubscribe for every subscription. A
    /// subscription with a delivery still in flight keeps its grant, which expires for lack of heartbeats only after
    /// the delivery must have been aborted.
    pub(super) fn leave(&mut self, subscriptions: impl Iterator<Item = Arc<SubscriptionState>>) {
        self.subscribe.clear();
        for subscription in subscriptions {
            let (in_hand, has_answers) = {
                let state = subscription.state();
                (
                    state.in_flight > 0 || state.is_under_way(),
                    state.has_answers(),
                )
            };
            if in_hand {
                tracing::warn!(
                    interface = subscription.to.interface,
                    "closing with a delivery in flight; its grant is left to expire"
                );
            } else {
                self.unsubscribe.push(subscription.number);
            }
            if has_answers {
                self.answering.push_back(subscription);
            }
        }
        self.answer_at = None;
    }

    /// Returns when the last heartbeat was sent; `None` if none was sent on this stream.
    pub(super) fn heartbeat_sent_at(&self) -> Option<Instant> {
        self.heartbeat_sent_at
    }

    pub(super) fn heartbeat(&mut self) {
        self.heartbeat_due = true;
    }

    pub(super) fn heartbeat_is_due(&self) -> bool {
        self.heartbeat_due
    }

    /// Returns true if the leader has responded to every sent answer and heartbeat.
    pub(super) fn is_answered(&self) -> bool {
        self.sent_answers.is_empty() && self.heartbeats.is_empty()
    }

    /// Handles the response to heartbeat `number`, and returns when that heartbeat was sent; `None` if it belongs to an
    /// earlier stream.
    pub(super) fn heartbeat_answered(&mut self, number: u64) -> Option<BootInstant> {
        let mut answered = None;
        while let Some(under_way) = self.heartbeats.front().copied()
            && under_way.number <= number
        {
            answered = (under_way.number == number).then_some(under_way.sent_at);
            self.heartbeats.pop_front();
        }
        answered
    }

    /// Returns since when the node has been unresponsive: the send time of the oldest unanswered heartbeat or, if the
    /// next heartbeat is due but not yet sent, of the last one. `None` if neither applies.
    pub(super) fn silent_since(&self) -> Option<Instant> {
        let unsent = if self.heartbeat_due {
            self.heartbeat_sent_at
        } else {
            None
        };
        self.heartbeats.front().map(|oldest| oldest.at).or(unsent)
    }

    /// Removes and returns the oldest sent answer, to which the leader's next result belongs.
    pub(super) fn pop_sent_answer(&mut self) -> Option<SentAnswer> {
        self.sent_answers.pop_front()
    }

    /// Returns the deadline of the batched answers; `None` if there are none, or if the deadline has passed.
    pub(super) fn answer_at(&self, now: Instant) -> Option<Instant> {
        self.answer_at.filter(|at| *at > now)
    }

    /// Returns true if the outbox has something to send now.
    pub(super) fn is_due(&self, now: Instant) -> bool {
        self.heartbeat_due
            || !self.subscribe.is_empty()
            || !self.unsubscribe.is_empty()
            || !self.yields.is_empty()
            || self.check_positions
            || !self.positions.is_empty()
            || (!self.answering.is_empty() && self.answer_at.is_none_or(|at| at <= now))
    }

    /// Builds the next frame. Unsubscribes are held back until all queued answers have gone out in earlier frames, so
    /// that a grant is not returned before its answers.
    pub(super) fn next_frame(&mut self, now: Instant) -> DeliverRequest {
        let mut frame = DeliverRequest::default();
        if mem::take(&mut self.heartbeat_due) {
            self.heartbeat += 1;
            self.heartbeats.push_back(Heartbeat {
                number: self.heartbeat,
                at: now,
                sent_at: self.clock.now(),
            });
            self.heartbeat_sent_at = Some(now);
            frame.heartbeat = self.heartbeat;
        }
        while frame.subscribe.len() < FRAME_SUBSCRIPTIONS_MAX
            && let Some(subscription) = self.subscribe.pop_front()
        {
            frame
                .subscribe
                .push(subscription.subscribe(&self.consumer_id, &self.name));
        }
        frame.yields = self
            .yields
            .split_off(self.yields.len().saturating_sub(FRAME_SUBSCRIPTIONS_MAX));
        frame.check_positions = mem::take(&mut self.check_positions);
        frame.positions = mem::take(&mut self.positions);
        let mut reply_bytes = 0;
        while frame.answers.len() + frame.reports.len() < FRAME_SUBSCRIPTIONS_MAX
            && reply_bytes < FRAME_REPLY_BYTES
            && let Some(subscription) = self.answering.pop_front()
        {
            let before = frame.answers.len();
            let has_more = subscription.take_answers(&mut frame.answers);
            if let Some(report) = subscription.take_report() {
                reply_bytes += report.delay.len();
                frame.reports.push(report);
            }
            if has_more {
                self.answering.push_back(subscription);
            }
            let replies = frame.answers[before..]
                .iter()
                .flat_map(|answer| &answer.reply);
            reply_bytes += replies.map(|reply| reply.body.len()).sum::<usize>();
        }
        if self.answering.is_empty() {
            self.answer_at = None;
        }
        if frame.answers.is_empty() && self.answering.is_empty() {
            frame.unsubscribe = mem::take(&mut self.unsubscribe);
        }
        self.sent_answers
            .extend(frame.answers.iter().map(|answer| SentAnswer {
                subscription: answer.subscription,
                epoch: answer.epoch,
                sequence: answer.sequence,
            }));
        self.check_schedule.apply(&mut frame, now);
        frame
    }
}
