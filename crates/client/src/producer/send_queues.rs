//! Keeps a producer's messages in order, without any input or output: which may be sent next, and what an answer, a
//! refusal or the end of a stream means for the unanswered ones.
//!
//! Each interface has a queue of its own. Its unanswered messages are, in order: `refused`, in flight, `waiting`. A
//! temporary refusal closes the queue: the node also refuses everything behind it until a frame names the *latest*
//! refusal. So the queue waits until all its messages in flight are answered, and for the requested pause, and then
//! resumes with the first refused message.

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

/// Most messages unanswered per interface until its `dedup_messages` is known: no interface can have fewer.
const IN_FLIGHT_UNKNOWN: usize = 1;
/// Most messages that an interface's queue sends after a refusal; every accepted one allows one more. So a full window
/// is not flooded with messages that come back.
const IN_FLIGHT_AFTER_REFUSAL: usize = 16;
/// Shortest and longest pause if the node names none.
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// One unanswered message.
pub(super) struct Entry {
    pub(super) message: IngestMessage,
    /// Under whose name it is numbered, where that is not the producer's own.
    pub(super) producer: Option<String>,
    /// Bytes it takes up in the producer's queue.
    pub(super) cost: u32,
    /// It has been sent on a stream at least once.
    pub(super) sent: bool,
    /// A stream ended while it was unanswered: the node may still accept it from there, whatever answer it gets
    /// elsewhere.
    pub(super) in_doubt: bool,
    pub(super) reply: oneshot::Sender<Result<Acceptance, SendError>>,
}

struct SendQueue {
    name: Arc<str>,
    waiting: VecDeque<Entry>,
    refused: VecDeque<Entry>,
    in_flight: usize,
    /// Most messages unanswered, by the interface's `dedup_messages`; `None` while unknown.
    limit: Option<usize>,
    /// Most messages in flight after a refusal; grows up to the limit.
    allowance: usize,
    /// Sequence in the latest answer, named in every batch: everything sent before it is answered, too. An interface that is
    /// created again under its name starts over at 1.
    received: u64,
    /// The latest refusal seen on this stream, named in every batch.
    latest_refusal: u64,
    /// End of the pause after a refusal; `None` while the queue is open.
    closed_until: Option<Instant>,
    /// Consecutive pauses without an accepted message.
    pauses: u32,
    /// It is on the list `ready`.
    listed: bool,
    /// The limit was requested, and no answer has come yet.
    asking: bool,
}

impl SendQueue {
    fn may_send(&self) -> bool {
        let limit = self.limit.unwrap_or(IN_FLIGHT_UNKNOWN).min(self.allowance);
        self.closed_until.is_none() && self.in_flight < limit && !self.waiting.is_empty()
    }
}

/// Space that answers have freed in the producer's queue.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Freed {
    pub(super) messages: usize,
    pub(super) bytes: usize,
}

/// All of a producer's unanswered messages.
pub(super) struct SendQueues {
    queues: Vec<SendQueue>,
    /// Interfaces whose queues may send.
    ready: VecDeque<u32>,
    /// Messages on the stream, in the order sent: results come in the same order.
    in_flight: VecDeque<(u32, Entry)>,
    /// Closed queues that only wait for the end of their pause.
    pausing: BinaryHeap<Reverse<(Instant, u32)>>,
    /// Number of unanswered messages, on the stream or not.
    unanswered: usize,
    /// Limit of every interface, if the program set it.
    limit: Option<usize>,
    /// Interfaces whose limit is unknown and has not been requested.
    unasked: Vec<u32>,
    producer: String,
    /// Identifies this producer, so that nodes know what it may send again, independently of other producers.
    session: u64,
    on_refusal: OnRefusal,
    freed: Freed,
    /// The latest temporary refusal, and its interface.
    refusal: Option<(Arc<str>, Refusal)>,
}

/// The node returned more results than it was sent messages.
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
            unasked: Vec::new(),
            producer,
            session,
            on_refusal,
            freed: Freed::default(),
            refusal: None,
        }
    }

    /// Takes what the program said of all interfaces' `dedup_messages`, so that none has to be asked.
    pub(super) fn knowing(mut self, dedup_messages: Option<u32>) -> Self {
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
            received: 0,
            latest_refusal: 0,
            closed_until: None,
            pauses: 0,
            listed: false,
            asking: false,
        });
    }

    pub(super) fn push(&mut self, queue: u32, entry: Entry) {
        self.unanswered += 1;
        let state = &mut self.queues[queue as usize];
        state.waiting.push_back(entry);
        // A quiet interface has one message at a time, for which the limit need not be requested.
        let unanswered = state.waiting.len() + state.in_flight + state.refused.len();
        if state.limit.is_none() && !state.asking && unanswered > IN_FLIGHT_UNKNOWN {
            state.asking = true;
            self.unasked.push(queue);
        }
        self.list(queue);
    }

    /// Takes an interface whose limit has to be requested.
    pub(super) fn unasked(&mut self) -> Option<(u32, Arc<str>)> {
        let queue = self.unasked.pop()?;
        Some((queue, Arc::clone(&self.queues[queue as usize].name)))
    }

    /// Records the interface's `dedup_messages`; with `None`, because the request failed, it is repeated with the next
    /// message.
    pub(super) fn learned(&mut self, queue: u32, dedup_messages: Option<u32>) {
        let state = &mut self.queues[queue as usize];
        state.asking = false;
        if let Some(known) = dedup_messages {
            state.limit = Some(unanswered_max(known));
            self.list(queue);
        }
    }

    /// Returns true if no message is unanswered.
    pub(super) fn is_empty(&self) -> bool {
        self.unanswered == 0
    }

    pub(super) fn has_in_flight(&self) -> bool {
        !self.in_flight.is_empty()
    }

    pub(super) fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    /// End of the next pause; queues with messages in flight wait for the answers first.
    pub(super) fn next_opening(&self) -> Option<Instant> {
        self.pausing.peek().map(|Reverse((until, _))| *until)
    }

    /// Reopens the queues whose pause is over: refused messages are waiting again, in order.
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
            self.list(index);
        }
    }

    /// The next frame, which is then in flight; None where nothing may be sent. A batch is one queue's run, of
    /// one producer; a queue with more left than fits stands at the end of the line.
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
                heard_sequence: queue.received,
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
                let of_batch = |entry: &mut Entry| entry.producer == numbered_by;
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
                // Most of many thousand interfaces are idle most of the time.
                queue.waiting = VecDeque::new();
            }
            let sent = !batch.messages.is_empty();
            if sent {
                frame.batches.push(batch);
            }
            self.list(index);
            if !sent {
                break;
            }
        }
        (messages > 0).then_some(frame)
    }

    /// Handles the result of the first message in flight.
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
                queue.received = accepted.sequence;
                queue.allowance = queue.allowance.saturating_add(1);
                let original = Original {
                    is_discarded: accepted.original_discarded,
                    has_other_key: accepted.other_key,
                    is_rejected: accepted.original_rejection.is_some(),
                    is_unreadable: accepted.original_unreadable,
                };
                let reason = accepted.original_rejection.map(String::into_boxed_str);
                let accepted = Accepted {
                    sequence: accepted.sequence,
                    duplicate: accepted.duplicate,
                };
                self.answer(entry, Ok((accepted, original, reason)));
            }
            Some(Item::Refused(refused)) if refused.refusal == 0 => {
                let mut refusal = Refusal::of_item(refused.reason, refused.text, 0);
                let expected = refused.expected_producer_sequence;
                refusal.expected_producer_sequence = (expected > 0).then_some(expected);
                let conflicting = refused.conflicting_sequence;
                refusal.sequence = (conflicting > 0).then_some(conflicting);
                // A denial comes before deduplication, so it says nothing about an earlier try.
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
        self.list(index);
        Ok(())
    }

    /// Handles the end of the stream: its unanswered messages are waiting again, in order. Refusal numbers belonged to
    /// it.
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
            // A closed queue keeps its pause, and refused messages stay ahead of waiting ones.
            self.list(u32::try_from(index).expect("queues are numbered in u32"));
        }
    }

    /// Fails all unanswered messages.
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

    /// Takes the latest temporary refusal, and its interface.
    pub(super) fn take_refusal(&mut self) -> Option<(Arc<str>, Refusal)> {
        self.refusal.take()
    }

    /// Takes the space freed since the last call.
    pub(super) fn take_freed(&mut self) -> Freed {
        mem::take(&mut self.freed)
    }

    fn answer(&mut self, entry: Entry, result: Result<Acceptance, SendError>) {
        self.unanswered -= 1;
        self.freed.messages += 1;
        self.freed.bytes += entry.cost as usize;
        // The receipt may have been dropped.
        let _ = entry.reply.send(result);
    }

    /// Called when an interface has one message less in flight: once it has none, only the pause keeps its queue
    /// closed.
    fn pause_when_drained(&mut self, index: u32) {
        let queue = &self.queues[index as usize];
        if let Some(until) = queue.closed_until
            && queue.in_flight == 0
        {
            self.pausing.push(Reverse((until, index)));
        }
    }

    fn list(&mut self, index: u32) {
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
