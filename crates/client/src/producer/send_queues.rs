//! Keeps a producer's messages in order. This module does no I/O: it decides which messages may be sent next, and how a
//! result, a refusal or the end of a stream affects the pending ones.
//!
//! Each interface has its own queue, whose pending messages are, in order: `refused`, in flight, `waiting`. A transient
//! refusal closes the queue, because the node also refuses all later messages until a frame names the number of the
//! *latest* refusal. The queue therefore waits for the results of all its messages in flight, and for the requested
//! pause, and then resumes with the first refused message.

use super::{Acceptance, Accepted, OnRefusal, Original};
use crate::error::{Refusal, SendError};
use ordo_wire::limits::{FRAME_BYTES_TARGET, FRAME_ITEMS_MAX, FRAME_PARTS_MAX, unanswered_max};
use ordo_wire::v1::ingest_result::Result as Item;
use ordo_wire::v1::{IngestBatch, IngestMessage, IngestRequest, IngestResult, Reason};
use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::mem;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// Maximum number of messages in flight per interface while its `dedup_messages` is unknown. Every interface allows at
/// least this many.
const IN_FLIGHT_UNKNOWN: usize = 1;
/// Maximum number of messages in flight on an interface right after a refusal. Each accepted message raises the limit
/// by one. This slow start avoids flooding a full window with messages that would be refused.
const IN_FLIGHT_AFTER_REFUSAL: usize = 16;
/// Initial backoff after a refusal for which the node suggests no delay. The backoff doubles up to `PAUSE_MAX`.
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// A message that the producer has queued, and that has no result yet.
pub(super) struct PendingIngest {
    pub(super) message: IngestMessage,
    /// The producer name to which the message's producer sequence belongs, if not this producer's own.
    pub(super) producer: Option<String>,
    /// Bytes that the message counts against the producer's queue capacity.
    pub(super) cost: u32,
    /// True if the message has been sent at least once.
    pub(super) sent: bool,
    /// True if a stream ended while the message was in flight. A node may still accept that earlier send, whatever
    /// result a later stream gives.
    pub(super) in_doubt: bool,
    pub(super) reply: oneshot::Sender<Result<Acceptance, SendError>>,
}

struct SendQueue {
    name: Arc<str>,
    waiting: VecDeque<PendingIngest>,
    refused: VecDeque<PendingIngest>,
    in_flight: usize,
    /// Maximum number of messages in flight, derived from the interface's `dedup_messages`; `None` while that is
    /// unknown.
    limit: Option<usize>,
    /// A limit on the messages in flight, in addition to `limit`. A refusal lowers it, and each accepted message raises
    /// it by one.
    allowance: usize,
    /// The sequence of the most recently accepted message, sent in every batch to tell the node that the producer has
    /// the results of all earlier messages. This is not necessarily the highest sequence seen, because a recreated
    /// interface starts over at 1.
    last_accepted: u64,
    /// The node's number for the latest transient refusal on this stream; 0 for none. The number is sent in every
    /// batch, because the node refuses the interface's messages until the producer names that refusal.
    latest_refusal: u64,
    /// When the pause after a refusal ends; `None` while the queue may send.
    closed_until: Option<Instant>,
    /// Number of consecutive pauses without an accepted message, for the exponential backoff.
    pauses: u32,
    /// True if this queue is in `SendQueues::ready`.
    listed: bool,
    /// True while a query for the interface's `dedup_messages` is pending.
    is_querying_limit: bool,
}

impl SendQueue {
    fn may_send(&self) -> bool {
        let limit = self.limit.unwrap_or(IN_FLIGHT_UNKNOWN).min(self.allowance);
        self.closed_until.is_none() && self.in_flight < limit && !self.waiting.is_empty()
    }
}

/// The number of messages that have completed, and the queue capacity that they free.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct FreedCapacity {
    pub(super) messages: usize,
    pub(super) bytes: usize,
}

/// All of a producer's pending messages, in one send queue per interface.
pub(super) struct SendQueues {
    queues: Vec<SendQueue>,
    /// Indexes of the queues that may send, in round-robin order.
    ready: VecDeque<u32>,
    /// The messages in flight, each with the index of its queue, in the order sent. Results arrive in the same order.
    in_flight: VecDeque<(u32, PendingIngest)>,
    /// Queues paused by a refusal that have nothing in flight and only wait for their pause to end: a min-heap of (end
    /// of pause, queue index).
    pausing: BinaryHeap<Reverse<(Instant, u32)>>,
    /// Number of messages without a result, whether in flight or not.
    unanswered: usize,
    /// The in-flight limit for all interfaces, if the program declared their `dedup_messages`.
    limit: Option<usize>,
    /// Indexes of the queues whose interface's `dedup_messages` must be queried.
    limits_to_query: Vec<u32>,
    producer: String,
    /// A random number that identifies this producer across reconnects, so that nodes can track which messages it may
    /// replay, independently of other producers.
    session: u64,
    on_refusal: OnRefusal,
    freed: FreedCapacity,
    /// The latest transient refusal with the name of its interface, kept for logging.
    refusal: Option<(Arc<str>, Refusal)>,
}

/// The error for a node that returned more results than the number of messages sent to it.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct UnexpectedResult;

impl SendQueues {
    pub(super) fn new(producer: String, session: u64, on_refusal: OnRefusal) -> Self {
        Self {
            queues: Vec::new(),
            ready: VecDeque::new(),
            in_flight: VecDeque::new(),
            pausing: BinaryHeap::new(),
            unanswered: 0,
            limit: None,
            limits_to_query: Vec::new(),
            producer,
            session,
            on_refusal,
            freed: FreedCapacity::default(),
            refusal: None,
        }
    }

    /// Sets the `dedup_messages` that the program has declared for all interfaces, so that none needs to be queried.
    pub(super) fn with_dedup_messages(mut self, dedup_messages: Option<u32>) -> Self {
        self.limit = dedup_messages.map(unanswered_max);
        self
    }

    pub(super) fn add_queue(&mut self, name: Arc<str>) {
        self.queues.push(SendQueue {
            name,
            waiting: VecDeque::new(),
            refused: VecDeque::new(),
            in_flight: 0,
            limit: self.limit,
            allowance: usize::MAX,
            last_accepted: 0,
            latest_refusal: 0,
            closed_until: None,
            pauses: 0,
            listed: false,
            is_querying_limit: false,
        });
    }

    pub(super) fn push(&mut self, queue: u32, entry: PendingIngest) {
        self.unanswered += 1;
        let state = &mut self.queues[queue as usize];
        state.waiting.push_back(entry);
        // Query the limit only once a second message is pending. A quiet interface sends one at a time, which is always
        // allowed.
        let unanswered = state.waiting.len() + state.in_flight + state.refused.len();
        if state.limit.is_none() && !state.is_querying_limit && unanswered > IN_FLIGHT_UNKNOWN {
            state.is_querying_limit = true;
            self.limits_to_query.push(queue);
        }
        self.mark_ready(queue);
    }

    /// Takes the index and name of an interface whose `dedup_messages` must be queried.
    pub(super) fn next_limit_query(&mut self) -> Option<(u32, Arc<str>)> {
        let queue = self.limits_to_query.pop()?;
        Some((queue, Arc::clone(&self.queues[queue as usize].name)))
    }

    /// Records the result of querying an interface's `dedup_messages`. `None` means that the query failed, and it is
    /// then repeated when the next message is queued.
    pub(super) fn on_limit_result(&mut self, queue: u32, dedup_messages: Option<u32>) {
        let state = &mut self.queues[queue as usize];
        state.is_querying_limit = false;
        if let Some(known) = dedup_messages {
            state.limit = Some(unanswered_max(known));
            self.mark_ready(queue);
        }
    }

    /// Returns true if every message has a result.
    pub(super) fn is_empty(&self) -> bool {
        self.unanswered == 0
    }

    pub(super) fn has_in_flight(&self) -> bool {
        !self.in_flight.is_empty()
    }

    pub(super) fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    /// Returns when the next paused queue reopens. Queues that still have messages in flight are not considered until
    /// their results arrive.
    pub(super) fn next_opening(&self) -> Option<Instant> {
        self.pausing.peek().map(|Reverse((until, _))| *until)
    }

    /// Reopens the queues whose pause has ended, and moves their refused messages back to the front of `waiting`, in
    /// order.
    pub(super) fn open_due(&mut self, now: Instant) {
        while let Some(Reverse((until, index))) = self.pausing.peek().copied() {
            if until > now {
                return;
            }
            self.pausing.pop();
            let queue = &mut self.queues[index as usize];
            queue.closed_until = None;
            mem::swap(&mut queue.waiting, &mut queue.refused);
            queue.waiting.append(&mut queue.refused);
            self.mark_ready(index);
        }
    }

    /// Builds the next frame and marks its messages as in flight; `None` if nothing may be sent. Each batch holds
    /// consecutive messages of one interface with the same producer name. A queue with more messages than fit goes to
    /// the back of `ready`.
    pub(super) fn next_frame(&mut self) -> Option<IngestRequest> {
        let mut frame = IngestRequest::default();
        let mut bytes = 0;
        let mut messages = 0;
        let mut headers = 0;
        while bytes < FRAME_BYTES_TARGET && messages < FRAME_ITEMS_MAX {
            let Some(index) = self.ready.pop_front() else {
                break;
            };
            let queue = &mut self.queues[index as usize];
            queue.listed = false;
            let first = queue.waiting.front();
            let numbered_by = first.and_then(|entry| entry.producer.clone());
            let own_name = || self.producer.clone();
            let mut batch = IngestBatch {
                interface: queue.name.as_ref().to_owned(),
                messages: Vec::with_capacity(queue.waiting.len().min(64)),
                producer: numbered_by.clone().unwrap_or_else(own_name),
                after_refusal: queue.latest_refusal,
                session: self.session,
                heard_sequence: queue.last_accepted,
            };
            while queue.may_send() && messages < FRAME_ITEMS_MAX {
                let (next, next_headers) = queue.waiting.front().map_or((0, 0), |entry| {
                    (entry.cost as usize, entry.message.headers.len())
                });
                let full =
                    bytes + next > FRAME_BYTES_TARGET || headers + next_headers > FRAME_PARTS_MAX;
                if messages > 0 && full {
                    break;
                }
                let of_batch = |entry: &mut PendingIngest| entry.producer == numbered_by;
                let Some(mut entry) = queue.waiting.pop_front_if(of_batch) else {
                    break;
                };
                entry.sent = true;
                bytes += next;
                messages += 1;
                headers += next_headers;
                queue.in_flight += 1;
                batch.messages.push(entry.message.clone());
                self.in_flight.push_back((index, entry));
            }
            if queue.waiting.is_empty() {
                // Free the buffer, because most of many thousand interfaces are idle most of the time.
                queue.waiting = VecDeque::new();
            }
            let sent = !batch.messages.is_empty();
            if sent {
                frame.batches.push(batch);
            }
            self.mark_ready(index);
            if !sent {
                break;
            }
        }
        (messages > 0).then_some(frame)
    }

    /// Handles the result of the oldest message in flight.
    pub(super) fn on_result(
        &mut self,
        result: IngestResult,
        now: Instant,
    ) -> Result<(), UnexpectedResult> {
        let (index, entry) = self.in_flight.pop_front().ok_or(UnexpectedResult)?;
        let queue = &mut self.queues[index as usize];
        queue.in_flight -= 1;
        match result.result {
            Some(Item::Accepted(accepted)) => {
                queue.pauses = 0;
                queue.last_accepted = accepted.sequence;
                queue.allowance = queue.allowance.saturating_add(1);
                let original = Original {
                    is_discarded: accepted.original_discarded,
                    has_other_key: accepted.other_key,
                    is_rejected: accepted.original_rejection.is_some(),
                    is_unreadable: accepted.original_unreadable,
                };
                let verdict = super::Verdict {
                    is_awaited: accepted.awaits_verdict,
                    rejection_reason: accepted.original_rejection.map(String::into_boxed_str),
                };
                let accepted = Accepted {
                    sequence: accepted.sequence,
                    duplicate: accepted.duplicate,
                };
                self.answer(entry, Ok((accepted, original, verdict)));
            }
            Some(Item::Refused(refused)) if refused.refusal == 0 => {
                let mut refusal = Refusal::of_item(refused.reason, refused.text, 0);
                let expected = refused.expected_producer_sequence;
                refusal.expected_producer_sequence = (expected > 0).then_some(expected);
                let conflicting = refused.conflicting_sequence;
                refusal.sequence = (conflicting > 0).then_some(conflicting);
                // A node checks access before deduplication, so a denial does not show whether an earlier send was
                // accepted.
                let error = if entry.in_doubt && refusal.is_about_credentials() {
                    SendError::OutcomeUnknown(Box::new(refusal))
                } else {
                    SendError::Refused(Box::new(refusal))
                };
                self.answer(entry, Err(error));
            }
            Some(Item::Refused(refused)) => {
                queue.latest_refusal = refused.refusal;
                queue.allowance = IN_FLIGHT_AFTER_REFUSAL;
                let refusal =
                    Refusal::of_item(refused.reason, refused.text, refused.retry_after_ms);
                let behind_another = refusal.reason == Reason::EarlierRefused;
                if !behind_another {
                    self.refusal = Some((Arc::clone(&queue.name), refusal.clone()));
                }
                let gives_up = self.on_refusal == OnRefusal::GiveUp && !behind_another;
                let pause = if gives_up || behind_another {
                    Duration::ZERO
                } else {
                    queue.next_pause(&refusal)
                };
                let until = (now + pause).max(queue.closed_until.unwrap_or(now));
                queue.closed_until = Some(until);
                if gives_up {
                    let refusal = Box::new(refusal);
                    let error = if entry.in_doubt {
                        SendError::OutcomeUnknown(refusal)
                    } else {
                        SendError::Refused(refusal)
                    };
                    self.answer(entry, Err(error));
                } else {
                    queue.refused.push_back(entry);
                }
            }
            None => {
                let refusal = Refusal::local(
                    tonic::Code::Internal,
                    "the node sent a result that is neither accepted nor refused",
                );
                self.answer(entry, Err(SendError::OutcomeUnknown(Box::new(refusal))));
            }
        }
        self.pause_when_drained(index);
        self.mark_ready(index);
        Ok(())
    }

    /// Handles the end of the stream: moves the messages in flight back to the front of their queues, in order, and
    /// resets the refusal numbers, which are valid only on that stream.
    pub(super) fn stream_ended(&mut self) {
        while let Some((index, mut entry)) = self.in_flight.pop_back() {
            entry.in_doubt = true;
            let queue = &mut self.queues[index as usize];
            queue.in_flight -= 1;
            queue.waiting.push_front(entry);
            self.pause_when_drained(index);
        }
        for index in 0..self.queues.len() {
            self.queues[index].latest_refusal = 0;
            // A queue that a refusal has paused stays paused, and refused messages stay ahead of waiting ones.
            self.mark_ready(u32::try_from(index).expect("queues are numbered in u32"));
        }
    }

    /// Fails all pending messages with `refusal`. Those that were already sent fail with `OutcomeUnknown`.
    pub(super) fn fail_all(&mut self, refusal: &Refusal) {
        self.stream_ended();
        self.ready.clear();
        self.pausing.clear();
        let mut failed = Vec::new();
        for queue in &mut self.queues {
            queue.listed = false;
            queue.closed_until = None;
            failed.extend(queue.refused.drain(..));
            failed.extend(queue.waiting.drain(..));
        }
        for entry in failed {
            let refusal = Box::new(refusal.clone());
            let error = if entry.sent {
                SendError::OutcomeUnknown(refusal)
            } else if refusal.is_about_credentials() && !refusal.is_transient() {
                SendError::Refused(refusal)
            } else {
                SendError::Unsent(refusal)
            };
            self.answer(entry, Err(error));
        }
    }

    /// Takes the latest transient refusal, with the name of its interface.
    pub(super) fn take_refusal(&mut self) -> Option<(Arc<str>, Refusal)> {
        self.refusal.take()
    }

    /// Takes the queue capacity that was freed since the last call.
    pub(super) fn take_freed(&mut self) -> FreedCapacity {
        mem::take(&mut self.freed)
    }

    fn answer(&mut self, entry: PendingIngest, result: Result<Acceptance, SendError>) {
        self.unanswered -= 1;
        self.freed.messages += 1;
        self.freed.bytes += entry.cost as usize;
        // Sending fails if the caller has dropped the receipt, which is allowed.
        let _ = entry.reply.send(result);
    }

    /// Schedules the reopening of a queue that a refusal has paused, once it has no message in flight. Must be called
    /// whenever the queue's in-flight count drops.
    fn pause_when_drained(&mut self, index: u32) {
        let queue = &self.queues[index as usize];
        if let Some(until) = queue.closed_until
            && queue.in_flight == 0
        {
            self.pausing.push(Reverse((until, index)));
        }
    }

    /// Appends a queue to `ready` if it may send and is not there yet.
    fn mark_ready(&mut self, index: u32) {
        let queue = &mut self.queues[index as usize];
        if !queue.listed && queue.may_send() {
            queue.listed = true;
            self.ready.push_back(index);
        }
    }
}

impl SendQueue {
    fn next_pause(&mut self, refusal: &Refusal) -> Duration {
        let growing = PAUSE_MIN * 2_u32.pow(self.pauses.min(7));
        self.pauses = self.pauses.saturating_add(1);
        refusal
            .retry_after
            .unwrap_or_else(|| growing.min(PAUSE_MAX))
    }
}

#[cfg(test)]
mod tests;
