//! The naive model: the promises of the state machine, written down a second time, slowly.
//!
//! It keeps every message that ever existed with its fate at each destination, and counts everything else afresh
//! whenever it is asked. The guarantees (numbered as in `docs/guarantees.md`) mean the following here:
//!
//! - 2: an accepted message is pushed to the end of the list; its place is its sequence, and never changes.
//! - 3: an entry's ingests count only if its n follows the last one of its run; a higher (term, run) begins at
//!   n = 1 and voids the lower ones. A producer's own numbers are dense: a gap is refused, a used one never answered
//!   with success for another message, a refused one is used.
//! - 4: known is what is not done for some destination, what has an open dead letter, the last `dedup_messages` done
//!   ones that clients sent, and what of each session (of 16) it has no answer to, half as many. Of the done ones a
//!   command forgets those whose hour ended 24 h ago. An id whose newest message had a dead letter that was
//!   discarded takes another payload as a new message; each payload under it gets its own first answer, as long as its
//!   message is known or anything made of it can be delivered yet.
//! - 5: the watermark is the number of leading released messages, a checkpoint the number of leading ones done for
//!   that destination. A message that is not for a destination is passed over as soon as it is at its head.
//! - 6, 7: answers carry the epoch of the grant held, are refused beyond the watermark, and all but `ack` are of
//!   checkpoint + 1; a presented position acknowledges.
//! - 8, 9: FAILED, FILTERED and CANCELLED are released like READY; FAILED only while the dead letters are within their
//!   cap, and where `on_failure` holds it only after a decision.
//!   A final rejection is a failure that is discarded at once, unless the message is a redrive or a copy.
//! - 10: redriven under its own sequence above the watermark, else as a new message with a copy of the body.
//! - 11: `complete` from any turn since the stage was entered or redriven, everything else from the current turn.
//!
//! Clocks are counters that every entry moves on, unless they stand still. A key is held from the release of the message
//! that failed on; what is released of that key afterwards is parked. What enters again is a new message at the end of
//! the list, with the same root. The id of a root is known for as long as anything made from it can be delivered.

use super::model_orders::OrderModel;
use super::model_watch::ExpectedEvent;
use bytes::Bytes;
use ordo_core::{
    ConsumerId, Digest, EventKind, FailCause, FeatureLevel, GivenUp, Header, InterfaceConfig,
    InterfaceId, MessageId, MessageKey, OnFailure, RunPosition, TryKind,
};
use std::collections::BTreeSet;

/// The whole state.
#[derive(Clone, Debug, Default)]
pub struct Model {
    pub level: FeatureLevel,
    pub time: u64,
    pub wall: u64,
    pub position: RunPosition,
    pub interfaces: Vec<InterfaceModel>,
    /// What the last entry reported of messages.
    pub watch_events: Vec<ExpectedEvent>,
    /// Number of actions that operators did.
    pub actions: u64,
}

/// An interface.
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
    /// Every dead letter that is not resolved.
    pub dead_letters: Vec<DeadLetter>,
    pub producers: Vec<Producer>,
    /// The messages that were accepted with a lookup, until the leader has them forgotten.
    pub stored_ids: std::collections::BTreeMap<ordo_core::StoredId, ordo_core::Sequence>,
    pub orders: Vec<OrderModel>,
    /// Last sequence whose record may be gone.
    pub forgotten: u64,
    /// Messages that late rejections keep, each with the root whose payload it keeps.
    pub kept_rejected: Vec<(u64, Option<u64>)>,
    /// Last done message that is no longer known for being among the last ones.
    pub let_go: u64,
    /// Producers' sessions, the most recently active last.
    pub sessions: Vec<Session>,
    /// Done messages that are known because their sessions have not received the answer.
    pub unreceived: Vec<u64>,
    /// Ids that were tried for messages that the system made.
    pub redrives: u64,
    /// Milliseconds in which the interface was not paused, since cluster time began.
    pub clock: u64,
    /// By number. After a live change, one without a name stands for the end of the stages.
    pub stages: Vec<Stage>,
    /// The numbers of the current stages in order, followed by that of their end.
    pub list: Vec<usize>,
    /// Messages released as FAILED since the last other one, or the last decision of an operator.
    pub failures: u32,
    pub held: Vec<Held>,
    /// Number of holds of keys so far.
    pub holds: u64,
    /// Payloads (`None`) and headers (with their writer) that were ever stored, by root and number of edits.
    pub stored: BTreeSet<(u64, u16, Option<u8>)>,
    /// Last done message whose payload is no longer kept for its own sake.
    pub payloads_gone: u64,
    /// What the current command reported of messages.
    pub watch_events: Vec<ExpectedEvent>,
    /// The messages that have finished without a destination.
    pub dropped: BTreeSet<u64>,
}

/// A stage of an interface.
#[derive(Clone, Debug)]
pub struct Stage {
    pub config: ordo_core::StageConfig,
    /// The interface's clock without the time in which the stage was suspended.
    pub clock: u64,
    pub generation: u32,
    /// Outages that are over.
    pub outages: u32,
    pub outage: Option<Outage>,
    /// The first message that was reported unavailable, and has had no other outcome since.
    pub suspect: Option<u64>,
}

#[derive(Clone, Debug)]
pub struct Outage {
    pub until: u64,
    pub pause: u64,
    pub probes: u32,
    /// The message tried last, and the turn that it has had since.
    pub probe: Option<(u64, u32)>,
    pub reason: String,
}

/// A held key.
#[derive(Clone, Debug)]
pub struct Held {
    /// The destination for which it is held; `None` after a failure in a stage.
    pub scope: Option<u8>,
    pub key: MessageKey,
    pub generation: u64,
    pub failed: u64,
}

/// What the first unreleased message waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Waits {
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

/// Number of headers, and bytes of their names and values.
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

/// Fate of a message at one destination.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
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
    /// Number of the edit that the body is, 0 for none.
    pub edit: u16,
    /// Number and bytes of all headers ever set: replaced ones still count.
    pub headers_set: (usize, usize),
    pub status: Status,
    pub stage: usize,
    /// The list under which it was accepted, or started from its original.
    pub list: Vec<usize>,
    pub turn: u32,
    pub entered: u32,
    pub attempts: u32,
    pub losses: u32,
    /// Losses that were leases which passed.
    pub timeouts: u32,
    pub deferrals: u32,
    pub defer_state: Bytes,
    /// End of its deferrals, by the stage's clock.
    pub deadline: Option<u64>,
    /// Outages of its stage that were over when it came there.
    pub outages_before: u32,
    pub not_before: u64,
    /// Time of its failure, by the interface's clock.
    pub failed_at: u64,
    pub given_up: Option<GivenUp>,
    pub key: Option<MessageKey>,
    /// The key before the first stage that has changed it at feature level 7.
    pub producer_key: Option<Option<MessageKey>>,
    /// The destinations named; `None` for all.
    pub named: Option<Vec<u8>>,
    /// The destinations for which it was cancelled after its release.
    pub cancelled_for: Vec<usize>,
    pub parked_for: Vec<usize>,
    /// The only destinations that its stages may choose, if it runs an original through them again.
    pub only_for: Option<Vec<u8>>,
    /// The ingested payload, if that is kept.
    pub original: Option<Bytes>,
    /// True if it keeps the payloads of its root for as long as if they were its own.
    pub keeps_root: bool,
    /// When an operator gave it up, for as long as that keeps its id known.
    pub retained_since: Option<u64>,
    /// Its fate at each destination.
    pub ends: Vec<Option<End>>,
    pub released: bool,
    pub finished_at: Option<u64>,
    pub redrive_of: Option<(u64, Option<u8>)>,
    pub resend_of: Option<u64>,
    pub session: Option<u64>,
    /// True if the system made it.
    pub derived: bool,
    /// Id under which a producer sent it, or its original.
    pub sent_as: MessageId,
    /// Sequence of its original: its own, unless the system made it.
    pub root: u64,
    /// True once others may come under its id.
    pub variant: bool,
    /// True while another payload under its id corrects it.
    pub discarded: bool,
    pub corrects: Option<u64>,
    pub events: Vec<EventKind>,
}

impl Message {
    /// True if the message failed in a stage, and was then discarded or finally rejected.
    pub fn is_without_dead_letter(&self) -> bool {
        matches!(self.given_up, Some(GivenUp::Discarded | GivenUp::Rejected))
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
    /// Results of all attempts to deliver the head.
    pub tries: Vec<(TryKind, u64, String)>,
    /// Cause and time of the refusal for which it is held, by the interface's clock.
    pub refused: Option<(FailCause, u64)>,
    /// Contents of the head for this destination alone, with the number of the edit.
    pub edited: Option<(u16, Body)>,
    pub delivered: u64,
    pub skipped: u64,
    /// Consumers that vanished with the head.
    pub losses: u32,
    /// Refusals since the last delivery, or the last decision of an operator.
    pub failures: u32,
    /// The last sequence that may be sent to it.
    pub screened: u64,
    /// The reasons of its operator holds, oldest first.
    pub operator_holds: Vec<String>,
    /// Messages whose late rejection is open.
    pub rejected_late: BTreeSet<u64>,
}

#[derive(Clone, Debug)]
pub struct DeadLetter {
    pub key: (u64, Option<u8>),
    /// The message as it was when it failed.
    pub message: Message,
    pub cause: FailCause,
    pub attempts: u32,
    pub losses: u32,
    pub reason: String,
    pub redriven_as: Option<u64>,
    /// Outages of its stage that it waited through.
    pub outages: u32,
    /// True while it waits for the decision about its key.
    pub parked: bool,
}

/// Content that a consumer gets for one sequence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Sight {
    Message,
    Skip(Status),
    Nothing,
}

impl Message {
    /// True if it was for removed destinations only, and none of them got it.
    pub fn is_dropped(&self) -> bool {
        self.status == Status::Ready
            && self.ends.contains(&Some(End::Dropped))
            && self.ends.iter().enumerate().all(|(number, end)| {
                !self.is_for(number) || matches!(end, Some(End::Passed | End::Dropped))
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

    /// Its outcome for one destination.
    pub fn status_for(&self, destination: usize) -> Status {
        if self.cancelled_for.contains(&destination) {
            Status::Cancelled
        } else if self.parked_for.contains(&destination) {
            Status::Parked
        } else {
            self.status
        }
    }

    /// The destination whose dead letter it redrives.
    pub fn redriven_for(&self) -> Option<usize> {
        self.redrive_of?.1.map(usize::from)
    }
}

/// The time at which a failed message is given up: at once, later, or only by an operator.
pub fn held_until(on_failure: OnFailure, failed_at: u64) -> Option<u64> {
    match on_failure {
        OnFailure::Skip | OnFailure::HoldKey => Some(failed_at),
        OnFailure::Hold { ms } => Some(failed_at + ms),
        OnFailure::HoldThenHalt { .. } | OnFailure::Halt => None,
    }
}

/// True if the hour of a time ended that many hours ago.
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

    /// The destination with a number, unless it was removed.
    pub fn destination(&self, number: usize) -> Option<&Destination> {
        let destination = self.destinations.get(number)?;
        (!self.is_removed(number)).then_some(destination)
    }

    /// True if a number belongs to the placeholder of a removed destination.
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
        self.dead_letters.len() > self.config.dead_letters_max as usize
            || self.dead_letter_bytes() > self.config.dead_letter_bytes_max
    }

    pub fn dead_letter(&self, key: (u64, Option<u8>)) -> Option<&DeadLetter> {
        self.dead_letters
            .iter()
            .find(|dead_letter| dead_letter.key == key)
    }

    /// Returns true if the hour in which a message finished ended that many hours ago.
    fn is_old(&self, sequence: u64, hours: u64, now: u64) -> bool {
        let finished = self.message(sequence).and_then(|m| m.finished_at);
        is_over(finished.expect("it is finished"), hours, now)
    }

    /// Drops the oldest ones: only the last ones that clients sent are remembered in any case.
    pub fn let_go(&mut self) {
        let counts = |m: &&Message| m.finished_at.is_some() && !m.derived;
        let last = |modelled: &Self| {
            let from = usize::try_from(modelled.let_go).expect("small");
            modelled.messages[from..].iter().filter(counts).count()
        };
        while last(self) > self.config.dedup_messages as usize {
            self.let_go += 1;
            self.keep_unreceived(self.let_go);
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

    /// Notes that a session sent `sequence` and has received the answers through `received`.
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

    /// Forgets messages that finished long ago, and their records, through `through` at most.
    pub fn forget(&mut self, through: u64, now: u64) {
        for message in &mut self.messages {
            message
                .retained_since
                .take_if(|since| is_over(*since, 24, now));
        }
        while self.let_go < self.finished() && self.is_old(self.let_go + 1, 24, now) {
            self.let_go += 1;
        }
        let hours = self.config.keep_payload_hours.into();
        // A payload is of no use without a record.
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
        if self.let_go == self.last() && self.unreceived.is_empty() {
            self.sessions.clear();
        }
        self.forgotten = self.forgotten.max(through.min(self.let_go));
    }

    /// The sequence of a known id (guarantee 4).
    pub fn known(&self, id: MessageId) -> Option<u64> {
        let of = |sequence: &u64| self.message(*sequence).expect("in range").id == id;
        (1..=self.last()).find(|sequence| of(sequence) && self.is_known(*sequence))
    }

    /// True while the id of a message is known for its own sake.
    pub fn is_known(&self, sequence: u64) -> bool {
        !self.message(sequence).expect("in range").is_finished()
            || self
                .dead_letters
                .iter()
                .any(|dead_letter| dead_letter.key.0 == sequence)
            || sequence > self.let_go
            || self.unreceived.contains(&sequence)
    }

    /// Variants of an id, the newest last.
    pub fn variants(&self, sent_as: MessageId) -> Vec<u64> {
        let of = |sequence: &u64| {
            let message = self.message(*sequence).expect("in range");
            message.variant && message.sent_as == sent_as
        };
        (1..=self.last()).filter(of).collect()
    }

    /// Known message that a producer's message repeats or conflicts with, or else the one that it corrects.
    pub fn sent(&self, id: MessageId, digest: Digest) -> (Option<u64>, Option<u64>) {
        let variants = self.variants(id);
        let Some(newest) = variants.last().copied() else {
            return (self.known(id), None);
        };
        let digest_of = |sequence: u64| self.message(sequence).expect("in range").digest;
        match variants.into_iter().find(|s| digest_of(*s) == digest) {
            Some(same) => (Some(same), None),
            None if self.message(newest).expect("in range").discarded => (None, Some(newest)),
            None => (Some(newest), None),
        }
    }

    /// True while a message is known, or a redrive of it can still be delivered.
    pub fn keeps(&self, sequence: u64) -> bool {
        sequence > self.let_go
            || self.unreceived.contains(&sequence)
            || self.is_in_use(sequence)
            || self
                .message(sequence)
                .is_some_and(|m| m.retained_since.is_some())
    }

    /// True while a message or anything made of it is not done, or a dead letter.
    pub fn is_in_use(&self, root: u64) -> bool {
        let made_of_it = |m: &Message| m.root == root;
        let unfinished = |m: &Message| made_of_it(m) && !m.is_finished();
        self.dead_letters.iter().any(|l| made_of_it(&l.message))
            || self.messages.iter().any(unfinished)
    }

    /// True while the payloads and headers of a message are stored.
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

    /// Content that a consumer of `destination` gets for a released sequence.
    pub fn sight(&self, sequence: u64, destination: usize) -> Sight {
        let message = self.message(sequence).expect("in range");
        match (message.is_for(destination), message.status_for(destination)) {
            (false, _) => Sight::Nothing,
            (true, Status::Ready) => Sight::Message,
            (true, status) => Sight::Skip(status),
        }
    }
}
