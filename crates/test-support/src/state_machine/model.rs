//! The reference model: a second, naive implementation of the state machine's guarantees.
//!
//! The model keeps every message that ever existed, with the outcome at each destination, and recomputes everything
//! else on demand. The guarantees (numbered as in `docs/guarantees.md`) have the following meaning here:
//!
//! - 2: An accepted message is appended to a list. The position in the list is the sequence, and never changes.
//! - 3: An entry's ingests count only if the entry's `n` directly follows the last one of the same proposal run. A
//!   higher (term, run) begins at n = 1 and voids all lower ones. A producer's own numbers have no gaps: a gap is
//!   refused, a used number is never accepted for another message, and a refused number counts as used.
//! - 4: Deduplication knows the ids of unfinished messages, of messages with an open dead letter, and of the last
//!   `dedup_messages` finished messages that clients sent. For each of 16 sessions it also knows up to half as many
//!   messages whose response the session has not received. A command forgets finished messages 24 h after the end of
//!   the hour in which they finished. If the dead letter of an id's newest message was discarded, a different payload
//!   under that id is a new message. Each payload under the id then gets its own first response, as long as its message
//!   is known or a copy can still be delivered.
//! - 5: The watermark is the number of leading released messages, and a checkpoint is the number of leading messages
//!   that are done for the destination. A destination passes over a message that is not routed to it as soon as the
//!   message reaches the head.
//! - 6, 7: An answer must carry the epoch of the current grant, and is refused beyond the watermark. Every answer
//!   except `ack` must be for checkpoint + 1. A presented position acts as an acknowledgment.
//! - 8, 9: FAILED, FILTERED and CANCELLED messages are released like READY ones. A FAILED message is released only
//!   while the dead letters are within their cap and, if `on_failure` holds the message, only after a decision. A final
//!   rejection holds nothing, and leaves a dead letter outside the cap unless its sender awaits the verdict. At level 9
//!   it leaves none, and the rejection of a redrive or a copy is not final.
//! - 10: A dead letter above the watermark is redriven under its own sequence. Otherwise the redrive is a new message
//!   with a copy of the body.
//! - 11: `complete` counts from any turn since the message entered the stage or was redriven. Every other report counts
//!   only from the current turn.
//!
//! Clocks are counters that each entry advances, unless they are paused. A key is held from the release of the failed
//! message, and later messages of that key are parked when they are released. A message that re-enters is appended as a
//! new message with the same `root`, which is the model's name for the origin. The id of a root stays known as long as
//! any copy can be delivered.

use super::model_orders::OrderModel;
use super::model_watch::ExpectedEvent;
use bytes::Bytes;
use ordo_core::{
    ConsumerId, Digest, EventKind, FailCause, FeatureLevel, GiveUpCause, Header, InterfaceConfig,
    InterfaceId, MessageId, MessageKey, OnFailure, RunPosition, SenderState, TryKind,
};
use std::collections::BTreeSet;

/// The reference model's counterpart of the whole replicated state.
#[derive(Clone, Debug, Default)]
pub struct Model {
    pub level: FeatureLevel,
    pub time: u64,
    pub wall: u64,
    pub position: RunPosition,
    pub interfaces: Vec<InterfaceModel>,
    /// The watch events that the last entry is expected to produce.
    pub watch_events: Vec<ExpectedEvent>,
    /// The number of operator actions so far, each of which has an audit row.
    pub actions: u64,
}

/// The reference model of one interface.
#[derive(Clone, Debug)]
pub struct InterfaceModel {
    pub level: FeatureLevel,
    pub id: InterfaceId,
    pub name: String,
    pub version: u64,
    pub config: InterfaceConfig,
    /// Every message that ever existed; the first has sequence 1.
    pub messages: Vec<Message>,
    pub destinations: Vec<Destination>,
    /// The unresolved dead letters.
    pub dead_letters: Vec<DeadLetter>,
    pub producers: Vec<Producer>,
    /// The ids of messages that were accepted after a lookup in the store, with their sequences. An id stays until
    /// `ForgetIds` removes it.
    pub stored_ids: std::collections::BTreeMap<ordo_core::StoredId, ordo_core::Sequence>,
    pub orders: Vec<OrderModel>,
    /// The highest sequence whose record may have expired.
    pub forgotten: u64,
    /// Messages that are retained because of an open late rejection, as (sequence, origin whose payload is retained
    /// too).
    pub kept_rejected: Vec<(u64, Option<u64>)>,
    /// The last finished sequence that has left the deduplication window.
    pub dedup_evicted_through: u64,
    /// The producer sessions, ordered from least to most recently active.
    pub sessions: Vec<Session>,
    /// Finished sequences that deduplication still remembers because their producer session has not received the
    /// response.
    pub unreceived: Vec<u64>,
    /// The number of derived ids that were tried so far for copies of messages. The next id is derived from this
    /// counter.
    pub redrives: u64,
    /// The interface's clock: cluster time in milliseconds, minus the time during which the interface was paused.
    pub clock: u64,
    /// The stages, indexed by stage number. Once the stages have been changed without draining the interface, a
    /// nameless stage marks the end of the pipeline.
    pub stages: Vec<Stage>,
    /// The numbers of the current stages in pipeline order, followed by the number that marks the end of the pipeline.
    pub list: Vec<usize>,
    /// The number of consecutive messages released as FAILED. Any other outcome or an operator's decision resets the
    /// count.
    pub failures: u32,
    pub held: Vec<KeyHoldModel>,
    /// The number of key holds begun so far, which is the generation of the latest one.
    pub holds: u64,
    /// The body rows that were ever stored, as (origin, edit number, part). The part is `None` for the payload, or the
    /// row number of a set of headers.
    pub stored: BTreeSet<(u64, u16, Option<u8>)>,
    /// The last finished sequence whose payload retention has expired. A copy or a dead letter may still keep such a
    /// payload stored.
    pub payloads_gone: u64,
    /// The watch events that the current command has produced.
    pub watch_events: Vec<ExpectedEvent>,
    /// The sequences that finished undelivered because all of their destinations were removed.
    pub dropped: BTreeSet<u64>,
}

/// A stage of an interface.
#[derive(Clone, Debug)]
pub struct Stage {
    pub config: ordo_core::StageConfig,
    /// The stage's clock: the interface's clock minus the time during which the stage was suspended.
    pub clock: u64,
    pub generation: u32,
    /// The number of outages that have ended.
    pub outages: u32,
    pub outage: Option<Outage>,
    /// The lowest sequence that a worker reported as unavailable and that has had no other outcome since.
    pub suspect: Option<u64>,
}

#[derive(Clone, Debug)]
pub struct Outage {
    pub until: u64,
    pub pause: u64,
    pub probes: u32,
    /// The current probe, as (sequence, turn that the message got when it became the probe).
    pub probe: Option<(u64, u32)>,
    pub reason: String,
}

/// A hold on one key.
#[derive(Clone, Debug)]
pub struct KeyHoldModel {
    /// The destination for which the key is held, or `None` if a failure in a stage holds the key for all destinations.
    pub scope: Option<u8>,
    pub key: MessageKey,
    pub generation: u64,
    pub failed: u64,
}

/// The reason for which the first unreleased message cannot be released yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ModelWait {
    Stage,
    Operator,
    Until(u64),
    Capacity,
}

#[derive(Clone, Debug)]
pub struct Session {
    pub id: u64,
    pub since: u64,
    pub received: u64,
}

#[derive(Clone, Debug)]
pub struct Producer {
    pub name: String,
    pub last: u64,
    pub message_id: MessageId,
    pub sequence: Option<u64>,
    pub compares_contents: bool,
}

/// Contents of a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Body {
    pub payload: Bytes,
    pub headers: Vec<Header>,
}

/// Returns the number of headers, and the total bytes of their names and values.
pub fn size_of(headers: &[Header]) -> (usize, usize) {
    let bytes = headers.iter().map(|h| h.name.len() + h.value.len());
    (headers.len(), bytes.sum())
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    Pending,
    Ready,
    Failed(FailCause),
    Filtered,
    Cancelled,
    Parked,
}

/// The final outcome of a message at one destination.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeliveryEnd {
    Delivered,
    Skipped,
    Rejected,
    Passed,
    /// The destination was removed before it got the message.
    Dropped,
}

#[derive(Clone, Debug)]
pub struct Message {
    pub id: MessageId,
    pub digest: Digest,
    pub body: Body,
    /// The number of the edit that produced `body`, or 0 if the message was never edited.
    pub edit: u16,
    /// The count and total bytes of all headers ever set on the message, including those that were replaced.
    pub headers_set: (usize, usize),
    pub status: Status,
    pub stage: usize,
    /// The list of stage numbers that was current when the message was accepted, or when it was restarted from its
    /// original.
    pub list: Vec<usize>,
    pub turn: u32,
    pub entered: u32,
    pub attempts: u32,
    pub losses: u32,
    /// The number of losses that were caused by an expired lease.
    pub timeouts: u32,
    pub deferrals: u32,
    pub defer_state: Bytes,
    /// The time, on the stage's clock, at which the message fails if it is still being deferred.
    pub deadline: Option<u64>,
    /// The number of outages of the current stage that had ended when the message entered the stage.
    pub outages_before: u32,
    pub not_before: u64,
    /// The time at which the message failed, on the interface's clock.
    pub failed_at: u64,
    pub given_up: Option<GiveUpCause>,
    pub key: Option<MessageKey>,
    /// The key that the producer set, saved when a stage first changes the key (from feature level 7 on). `None` if no
    /// stage has changed the key.
    pub producer_key: Option<Option<MessageKey>>,
    /// The destinations to which the message is routed, or `None` for all.
    pub named: Option<Vec<u8>>,
    /// The destinations for which the message was cancelled after its release.
    pub cancelled_for: Vec<usize>,
    pub parked_for: Vec<usize>,
    /// If the message is an original that passes the stages again, the only destinations to which the stages may route
    /// it.
    pub only_for: Option<Vec<u8>>,
    /// The payload as it was ingested, if the interface keeps originals.
    pub original: Option<Bytes>,
    /// True if the origin's payloads stay stored until this message's own payload retention expires.
    pub keeps_root: bool,
    /// The time at which an operator gave up on the message. Cleared a day later, after which that decision no longer
    /// keeps the id known to deduplication.
    pub retained_since: Option<u64>,
    /// The outcome at each destination, indexed by destination number. `None` until the destination is done with the
    /// message.
    pub ends: Vec<Option<DeliveryEnd>>,
    pub released: bool,
    pub finished_at: Option<u64>,
    pub redrive_of: Option<(u64, Option<u8>)>,
    pub resend_of: Option<u64>,
    pub session: Option<u64>,
    /// True if the message is a copy that Ordo appended, rather than a message from a producer.
    pub derived: bool,
    /// The id under which a producer sent this message or its origin.
    pub sent_as: MessageId,
    /// The message's origin: its own sequence, unless the message is a copy.
    pub root: u64,
    /// True if the message is tracked as one of possibly several variants of its id, because copies or corrections may
    /// share the id.
    pub variant: bool,
    /// True if the message was discarded, so that a different payload under the same id is accepted as a correction.
    pub discarded: bool,
    pub corrects: Option<u64>,
    /// What a final rejection of this message means for its sender.
    pub sender: SenderState,
    /// For a root, the latest final rejection that allowed a correction.
    pub rejection: Option<Rejection>,
    pub events: Vec<EventKind>,
}

/// A final rejection after which the sender may send the message again, corrected or not.
#[derive(Clone, Copy, Debug)]
pub struct Rejection {
    /// The dead letter, or `None` if the sender was told.
    pub dead_letter: Option<(u64, Option<u8>)>,
    pub session: Option<u64>,
}

impl Message {
    /// True if the message failed in a stage, and was then discarded or got a final rejection.
    pub fn is_without_dead_letter(&self) -> bool {
        matches!(
            self.given_up,
            Some(GiveUpCause::Discarded | GiveUpCause::Rejected)
        )
    }
}

#[derive(Clone, Debug, Default)]
pub struct Destination {
    pub epoch: u64,
    pub holder: Option<(ConsumerId, String)>,
    pub suspended_until: u64,
    pub attempts: u32,
    pub reason: String,
    pub repeats: u32,
    pub turn: u32,
    /// The attempts to deliver the current head, as (result, wall time, reason).
    pub tries: Vec<(TryKind, u64, String)>,
    /// If the destination is held because the receiver refused the head: the cause, and the time on the interface's
    /// clock.
    pub refused: Option<(FailCause, u64)>,
    /// An edit of the head that applies only to this destination, as (edit number, contents).
    pub edited: Option<(u16, Body)>,
    pub delivered: u64,
    pub skipped: u64,
    /// The number of consumers that vanished while the current head was in flight.
    pub losses: u32,
    /// The number of refusals since the last successful delivery or operator decision.
    pub failures: u32,
    /// The last sequence that has been screened for key order, and so may be sent to the destination.
    pub screened: u64,
    /// The reasons of the destination's operator holds, oldest first.
    pub operator_holds: Vec<String>,
    /// The sequences that have an open late rejection.
    pub rejected_late: BTreeSet<u64>,
}

#[derive(Clone, Debug)]
pub struct DeadLetter {
    pub key: (u64, Option<u8>),
    /// A copy of the message as it was at the time of the failure.
    pub message: Message,
    pub cause: FailCause,
    pub attempts: u32,
    pub losses: u32,
    pub reason: String,
    pub redriven_as: Option<u64>,
    /// The number of stage outages that the message waited through before it failed.
    pub outages: u32,
    /// True while the message is parked, waiting for an operator's decision about the held key.
    pub parked: bool,
}

/// The kind of content that a destination's consumer receives for one sequence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DeliveredContent {
    Message,
    Skip(Status),
    Nothing,
}

impl Message {
    /// Returns true if the message was routed only to destinations that were removed before they received it.
    pub fn is_dropped(&self) -> bool {
        self.status == Status::Ready
            && self.ends.contains(&Some(DeliveryEnd::Dropped))
            && self.ends.iter().enumerate().all(|(number, end)| {
                !self.is_for(number)
                    || matches!(end, Some(DeliveryEnd::Passed | DeliveryEnd::Dropped))
            })
    }

    pub fn is_for(&self, destination: usize) -> bool {
        match &self.named {
            None => true,
            Some(named) => named.iter().any(|n| usize::from(*n) == destination),
        }
    }

    pub fn is_finished(&self) -> bool {
        self.ends.iter().all(Option::is_some)
    }

    /// Returns the message's status as one destination sees it.
    pub fn status_for(&self, destination: usize) -> Status {
        if self.cancelled_for.contains(&destination) {
            Status::Cancelled
        } else if self.parked_for.contains(&destination) {
            Status::Parked
        } else {
            self.status
        }
    }

    /// Returns the destination whose dead letter this message redrives, or `None` if the message is no such redrive.
    pub fn redriven_for(&self) -> Option<usize> {
        self.redrive_of?.1.map(usize::from)
    }
}

/// Returns the time at which a message that failed at `failed_at` is given up automatically, or `None` if only an
/// operator can end the hold.
pub fn held_until(on_failure: OnFailure, failed_at: u64) -> Option<u64> {
    match on_failure {
        OnFailure::Skip | OnFailure::HoldKey => Some(failed_at),
        OnFailure::Hold { ms } => Some(failed_at + ms),
        OnFailure::HoldThenHalt { .. } | OnFailure::Halt => None,
    }
}

/// Returns true if at least `hours` hours have passed since the end of the hour that contains `time`.
fn is_over(time: u64, hours: u64, now: u64) -> bool {
    (time / 3_600_000 + 1 + hours) * 3_600_000 <= now
}

impl InterfaceModel {
    pub fn message(&self, sequence: u64) -> Option<&Message> {
        self.messages
            .get(usize::try_from(sequence.checked_sub(1)?).ok()?)
    }

    pub fn message_mut(&mut self, sequence: u64) -> &mut Message {
        &mut self.messages[usize::try_from(sequence - 1).expect("small")]
    }

    /// Returns the destination with the given number, or `None` if it is unknown or was removed.
    pub fn destination(&self, number: usize) -> Option<&Destination> {
        let destination = self.destinations.get(number)?;
        (!self.is_removed(number)).then_some(destination)
    }

    /// Returns true if `number` refers to the placeholder of a removed destination.
    pub fn is_removed(&self, number: usize) -> bool {
        self.config
            .destinations
            .get(number)
            .is_some_and(|it| it.name.is_empty())
    }

    pub fn last(&self) -> u64 {
        self.messages.len() as u64
    }

    pub fn watermark(&self) -> u64 {
        self.messages.iter().take_while(|m| m.released).count() as u64
    }

    pub fn checkpoint(&self, destination: usize) -> u64 {
        let done = |m: &&Message| m.ends[destination].is_some();
        self.messages.iter().take_while(done).count() as u64
    }

    pub fn finished(&self) -> u64 {
        self.messages.iter().take_while(|m| m.is_finished()).count() as u64
    }

    pub fn dead_letter_bytes(&self) -> u64 {
        let dead_letters = self.dead_letters.iter();
        dead_letters
            .map(|l| l.message.body.payload.len() as u64)
            .sum()
    }

    pub fn over_cap(&self) -> bool {
        let (count, bytes) = self.capped();
        count > self.config.dead_letters_max as usize || bytes > self.config.dead_letter_bytes_max
    }

    /// Returns the number and the total size of the dead letters that count toward the cap.
    pub fn capped(&self) -> (usize, u64) {
        let all = self.dead_letters.iter();
        let capped = all.filter(|l| !l.cause.is_final_rejection());
        let bytes = capped.clone().map(|l| l.message.body.payload.len() as u64);
        (capped.count(), bytes.sum())
    }

    pub fn dead_letter(&self, key: (u64, Option<u8>)) -> Option<&DeadLetter> {
        self.dead_letters
            .iter()
            .find(|dead_letter| dead_letter.key == key)
    }

    /// Returns true if at least `hours` hours have passed since the end of the hour in which the message finished.
    fn is_old(&self, sequence: u64, hours: u64, now: u64) -> bool {
        let finished = self.message(sequence).and_then(|m| m.finished_at);
        is_over(finished.expect("it is finished"), hours, now)
    }

    /// Evicts the oldest finished messages from the deduplication window, until at most `dedup_messages` messages from
    /// producers remain.
    pub fn trim_dedup_window(&mut self) {
        let counts = |m: &&Message| m.finished_at.is_some() && !m.derived;
        let last = |modelled: &Self| {
            let from = usize::try_from(modelled.dedup_evicted_through).expect("small");
            modelled.messages[from..].iter().filter(counts).count()
        };
        while last(self) > self.config.dedup_messages as usize {
            self.dedup_evicted_through += 1;
            self.keep_unreceived(self.dedup_evicted_through);
        }
    }

    fn keep_unreceived(&mut self, sequence: u64) {
        let message = self.message(sequence).expect("in range");
        let session = message.session;
        let of = |there: &&Session| Some(there.id) == session && there.since <= sequence;
        let unreceived = self.sessions.iter().find(of).map(|s| s.received < sequence);
        if !unreceived.unwrap_or(false) || message.derived {
            return;
        }
        self.unreceived.push(sequence);
        let same = |s: &&u64| self.message(**s).expect("in range").session == session;
        let of_session: Vec<u64> = self.unreceived.iter().filter(same).copied().collect();
        if of_session.len() > (self.config.dedup_messages as usize / 2).max(1) {
            self.unreceived.retain(|s| *s != of_session[0]);
        }
    }

    /// Records that session `id` sent `sequence`, and has received the responses through sequence `received`.
    pub fn note_session(&mut self, id: u64, received: u64, sequence: u64) {
        let at = self.sessions.iter().position(|s| s.id == id);
        let mut session = match at {
            Some(at) => self.sessions.remove(at),
            None => Session {
                id,
                since: sequence,
                received: 0,
            },
        };
        if received < sequence {
            session.received = session.received.max(received);
        }
        let mut gone = Vec::new();
        if self.sessions.len() == 16 {
            gone.push(self.sessions.remove(0).id);
        }
        let messages = &self.messages;
        self.unreceived.retain(|s| {
            let of = messages[usize::try_from(*s - 1).expect("small")].session;
            let of = of.expect("its answer was not received");
            !gone.contains(&of) && (of != id || *s > session.received)
        });
        self.sessions.push(session);
    }

    /// Expires the ids and payloads of messages that finished long enough ago, and expires their records up to
    /// `through` at most.
    pub fn forget(&mut self, through: u64, now: u64) {
        for message in &mut self.messages {
            message
                .retained_since
                .take_if(|since| is_over(*since, 24, now));
        }
        while self.dedup_evicted_through < self.finished()
            && self.is_old(self.dedup_evicted_through + 1, 24, now)
        {
            self.dedup_evicted_through += 1;
        }
        let hours = self.config.keep_payload_hours.into();
        // A payload also expires with its record, without which it cannot be used.
        let gone = |next: &u64| *next <= self.forgotten || self.is_old(*next, hours, now);
        let some = self.payloads_gone + 1..=self.finished();
        self.payloads_gone += some.take_while(gone).count() as u64;
        let old: Vec<u64> = self
            .unreceived
            .iter()
            .copied()
            .filter(|s| self.is_old(*s, 24, now))
            .collect();
        self.unreceived.retain(|s| !old.contains(s));
        if self.dedup_evicted_through == self.last() && self.unreceived.is_empty() {
            self.sessions.clear();
        }
        let before = self.forgotten;
        self.forgotten = self.forgotten.max(through.min(self.dedup_evicted_through));
        self.expire_rejections(before);
    }

    /// Returns the sequence of the message with this id, if deduplication still knows the id (guarantee 4).
    pub fn known(&self, id: MessageId) -> Option<u64> {
        let of = |sequence: &u64| self.message(*sequence).expect("in range").id == id;
        (1..=self.last()).find(|sequence| of(sequence) && self.is_known(*sequence))
    }

    /// Returns true if deduplication knows the message's id because of the message itself, regardless of any copies.
    pub fn is_known(&self, sequence: u64) -> bool {
        !self.message(sequence).expect("in range").is_finished()
            || self
                .dead_letters
                .iter()
                .any(|dead_letter| dead_letter.key.0 == sequence)
            || sequence > self.dedup_evicted_through
            || self.unreceived.contains(&sequence)
    }

    /// Returns the sequences that are tracked as variants of (messages that share) the producer's id `sent_as`, oldest
    /// first.
    pub fn variants(&self, sent_as: MessageId) -> Vec<u64> {
        let of = |sequence: &u64| {
            let message = self.message(*sequence).expect("in range");
            message.variant && message.sent_as == sent_as
        };
        (1..=self.last()).filter(of).collect()
    }

    /// Looks up an incoming message for deduplication. Returns the known sequence that the message duplicates or
    /// conflicts with, and the discarded sequence that the message corrects. At most one of the two is `Some`.
    pub fn look_up_incoming(&self, id: MessageId, digest: Digest) -> (Option<u64>, Option<u64>) {
        let variants = self.variants(id);
        let Some(newest) = variants.last().copied() else {
            return (self.known(id), None);
        };
        let digest_of = |sequence: u64| self.message(sequence).expect("in range").digest;
        match variants.into_iter().rfind(|s| digest_of(*s) == digest) {
            Some(same) => (Some(same), None),
            None if self.message(newest).expect("in range").discarded => (None, Some(newest)),
            None => (Some(newest), None),
        }
    }

    /// Returns true if the message must remain tracked as a variant (one of possibly several messages under one
    /// producer's id): its id is still remembered, or a copy can still be delivered.
    pub fn keeps_variant(&self, sequence: u64) -> bool {
        sequence > self.dedup_evicted_through
            || self.unreceived.contains(&sequence)
            || self.is_in_use(sequence)
            || self
                .message(sequence)
                .is_some_and(|m| m.retained_since.is_some())
    }

    /// Returns true if any version of the origin `root` is unfinished or has a dead letter.
    pub fn is_in_use(&self, root: u64) -> bool {
        let made_of_it = |m: &Message| m.root == root;
        let unfinished = |m: &Message| made_of_it(m) && !m.is_finished();
        self.dead_letters.iter().any(|l| made_of_it(&l.message))
            || self.messages.iter().any(unfinished)
    }

    /// Returns true if the payloads and headers of the origin `root` must still be stored.
    pub fn is_stored(&self, root: u64) -> bool {
        let mut kept = self.messages.iter().skip(self.payloads_gone as usize);
        root > self.payloads_gone
            || self.is_in_use(root)
            || self
                .kept_rejected
                .iter()
                .any(|(_, kept)| *kept == Some(root))
            || kept.any(|m| m.root == root && m.keeps_root)
    }

    /// Returns what the consumer of `destination` receives for a released sequence.
    pub fn content_for(&self, sequence: u64, destination: usize) -> DeliveredContent {
        let message = self.message(sequence).expect("in range");
        match (message.is_for(destination), message.status_for(destination)) {
            (false, _) => DeliveredContent::Nothing,
            (true, Status::Ready) => DeliveredContent::Message,
            (true, status) => DeliveredContent::Skip(status),
        }
    }
}
