//! From a frame to its replies.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ordo_client::{Reason, SendError};
use ordo_hl7::ack::{
    ErrorCondition, Outcome, Refusal, Verdict, acknowledge_unasked, acknowledge_with, asks_commit,
    is_final, reject_unreadable_with, reply_code,
};
use ordo_hl7::batch::{Frame, MESSAGES_MAX};
use ordo_hl7::charset::Reading;
use ordo_hl7::message::Message;
use ordo_hl7::msh::{Msh, MshError, from_header, is_segment_end};
use ordo_hl7::time::Hl7Time;
use tokio::time::{Instant, timeout};
use uuid::Uuid;

use super::arrival::Arrival;
use super::identity::{canonical, message_id};
use super::intake::Answer;
use super::key::{headers_of, key_of};
use super::verdicts::HandedOver;
use super::{Inbound, Sink, Target, replies};
use crate::config::{Batch, ListenerReplies};
use crate::connection::ReadError;
use crate::metrics::{Direction, reason};
use crate::mllp::FrameError;
use crate::refusals::Refused;

/// Time for which a reply waits while the cluster is told that its message is too large.
const NOTED_WITHIN: Duration = Duration::from_secs(5);

impl<K: Sink> Inbound<K> {
    /// Hands over the messages of a frame and returns the replies, in order. If the future is dropped, no further
    /// message is handed over.
    pub(super) async fn answer(&self, payload: &Bytes, arrival: &Arrival) -> Vec<Bytes> {
        let peer = arrival.peer;
        let Some(frame) = Frame::open(payload) else {
            return self
                .answer_messages(std::slice::from_ref(payload), arrival)
                .await;
        };
        let Some(text) = frame.refusal(self.messages.batch) else {
            let replies = self.answer_messages(&frame.messages, arrival).await;
            return self.enveloped(&frame, replies);
        };
        self.metrics.frame(&self.interface);
        self.metrics.refused(&self.interface, "BATCH");
        let outcome = Outcome::Rejected(Refusal::new(ErrorCondition::SegmentSequence, text));
        let is_identified = |message: &&Bytes| self.identified(message).is_some();
        let mut identified = frame.messages.iter().filter(is_identified).peekable();
        let first = identified.peek().copied();
        // The reply to the first message, or to nobody if the frame was cut within its header.
        let addressed = first.map_or(&[][..], |first| first);
        let refused = self.note(&self.interface, addressed, &outcome, peer);
        // Their numbers are not used up: they may come again, or one by one.
        let reply = |message: &[u8]| self.reply(message, &outcome, None);
        let splits = self.messages.batch == Batch::Split && frame.messages.len() <= MESSAGES_MAX;
        let replies = if splits && first.is_some() {
            // The sender expects a reply to each message.
            self.enveloped(
                &frame,
                identified.filter_map(|message| reply(message)).collect(),
            )
        } else {
            reply(addressed).into_iter().collect()
        };
        self.keep(payload, refused, replies.first());
        replies
    }

    /// The interface of a frame whose sender expects no reply if all goes well.
    pub(super) fn unanswered_interface(&self, payload: &Bytes) -> Option<String> {
        let message = match Message::read_in(payload, self.messages.charset) {
            Err(MshError::Batch) => {
                return self.unanswered_interface(Frame::open(payload)?.messages.first()?);
            }
            read => read.ok()?,
        };
        (!asks_reply(&message, Verdict::Accept)).then(|| self.router.name_of(&message.msh()))
    }

    /// Puts the replies to a frame's messages into an envelope, if the frame had one.
    fn enveloped(&self, frame: &Frame, replies: Vec<Bytes>) -> Vec<Bytes> {
        let first = frame
            .messages
            .first()
            .and_then(|first| self.addressed(first).ok());
        let reading = first.map_or(Reading::Bytes, |first| first.msh().reading());
        let time = Hl7Time::now().to_string();
        match frame.reply(&replies, reading, &time, &self.reply_ids.next()) {
            // No message asks for a reply.
            Some(_) if replies.is_empty() => Vec::new(),
            Some(reply) => vec![reply],
            None => replies,
        }
    }

    /// Hands over all messages before it waits for a stage, so that the stage can work on them in parallel.
    async fn answer_messages(&self, payloads: &[Bytes], arrival: &Arrival) -> Vec<Bytes> {
        let peer = arrival.peer;
        let mut messages = Vec::with_capacity(payloads.len());
        let mut replies = Vec::with_capacity(payloads.len());
        for payload in payloads {
            let mut message = self.hand_over(payload, arrival).await;
            let outcome = &message.outcome;
            let interface = message.interface.as_deref().unwrap_or(&self.interface);
            let refused = self.note(interface, payload, outcome, peer);
            // A stored message has used its number, whatever a stage makes of it.
            message.expected = self.expected(payload, outcome.verdict()).await;
            let reply = self.reply(payload, outcome, message.expected);
            self.keep(payload, refused, reply.as_ref());
            messages.push(message);
            replies.push(reply);
        }
        // This follows the refusals, so that a batch gets through wherever its bad messages stand.
        for (at, message) in messages.iter().enumerate() {
            if message.outcome == Outcome::Accepted {
                self.report_stored(&payloads[at], peer, message, replies[at].is_some());
            }
        }
        self.await_verdicts(payloads, &mut messages).await;
        for (at, message) in messages.iter().enumerate() {
            if let Some(outcome) = self.refusal_by_stage(message) {
                replies[at] = self.reply(&payloads[at], &outcome, message.expected);
            }
        }
        replies.into_iter().flatten().collect()
    }

    pub(super) async fn hand_over(&self, payload: &Bytes, arrival: &Arrival) -> HandedOver {
        let peer = arrival.peer;
        let begin = Instant::now();
        let read = match self.read(payload) {
            Ok(read) => read,
            Err(refusal) => {
                self.metrics.frame(&self.interface);
                self.metrics.refused(&self.interface, "UNREADABLE");
                return HandedOver::new(Outcome::Rejected(refusal), None);
            }
        };
        let mut again = true;
        loop {
            let target = match self.router.of(&read.msh, &self.denials).await {
                Ok(target) => target,
                Err(refused) => {
                    self.metrics.frame(&self.interface);
                    self.metrics.refused(&self.interface, "NO_INTERFACE");
                    return HandedOver::new(refused, None);
                }
            };
            let interface = target.interface.as_str();
            if again {
                self.metrics.frame(interface);
            }
            let _waiting = self.metrics.waiting(Direction::In, interface);
            let Some(answer) = self.submit(payload, &read, &target, arrival).await else {
                return HandedOver::new(Outcome::Accepted, Some(interface));
            };
            if is_gone(&answer) && std::mem::take(&mut again) && self.router.forget(interface) {
                continue;
            }
            return match answer {
                Ok(accepted) => {
                    let took = begin.elapsed();
                    self.metrics.accepted(interface, took, accepted.duplicate);
                    let sequence = accepted.sequence;
                    tracing::debug!(interface, %peer, sequence, "accepted");
                    if let Some(late) = &self.late
                        && read.is_reply
                    {
                        late.offer(payload, self.messages.charset, accepted.duplicate)
                            .await;
                    }
                    HandedOver {
                        stored_as: Some((read.id, sequence)),
                        is_duplicate: accepted.duplicate,
                        verdict: accepted.verdict,
                        ..HandedOver::new(Outcome::Accepted, Some(interface))
                    }
                }
                Err(error) => {
                    self.metrics.refused(interface, reason(&error));
                    if matches!(&error, SendError::Refused(refusal) if refusal.reason == Reason::TooLarge)
                    {
                        self.note_oversized(interface).await;
                    }
                    let outcome = replies::outcome(interface, self.messages.identity, &error);
                    HandedOver::new(outcome, Some(interface))
                }
            };
        }
    }

    /// Submits a message, again and again while the cluster refuses the gateway's credentials. `None` if there is
    /// nothing to store.
    async fn submit(
        &self,
        payload: &[u8],
        read: &Read<'_>,
        target: &Arc<Target<K>>,
        arrival: &Arrival,
    ) -> Option<Answer> {
        loop {
            let answer = match self.link(&read.msh, target) {
                None => {
                    target
                        .intake
                        .take(read.id, read.message.clone(), arrival)
                        .await
                }
                Some(link) => link.take(read.id, &read.message, arrival).await?,
            };
            if let Err(
                SendError::Refused(refusal)
                | SendError::Unsent(refusal)
                | SendError::OutcomeUnknown(refusal),
            ) = &answer
                && self.denials.wait_to_retry(refusal).await
            {
                self.report_denial(payload, arrival.peer, refusal);
                continue;
            }
            return Some(answer);
        }
    }

    /// Reads a message into the form in which the cluster gets it.
    fn read<'a>(&self, payload: &'a Bytes) -> Result<Read<'a>, Refusal> {
        let read = Message::read_in(payload, self.messages.charset)?;
        read.msh().check_alignment()?;
        check_controls(payload)?;
        let known_by = canonical(payload, &read, &self.messages.ignored);
        let id = message_id(self.messages.identity, &read.msh(), &known_by)?;
        let mut message = ordo_client::Message::new(payload.clone()).known_by(&known_by);
        if let Some(field) = &self.messages.key {
            message = message.with_key(payload.slice_ref(key_of(field, &read)?));
        }
        message.headers = headers_of(&self.messages.headers, &read);
        let msh = read.msh();
        self.check_number(&msh)?;
        let is_reply = read
            .segments()
            .skip(1)
            .find(|segment| !matches!(segment.name(), b"SFT" | b"UAC" | b"ARV"))
            .is_some_and(|segment| segment.name() == b"MSA");
        Ok(Read {
            msh,
            id,
            message,
            is_reply,
        })
    }

    /// Reads a message in order to reply to it or to name it. A shifted header is read in a character set that puts its
    /// fields in place, or not at all: a reply must never name a wrong control id.
    pub(super) fn addressed<'a>(&self, payload: &'a [u8]) -> Result<Message<'a>, MshError> {
        let message = Message::read_in(payload, self.messages.charset)?;
        if message.msh().check_alignment().is_ok() {
            return Ok(message);
        }
        let message = Message::read_in(payload, message.msh().aligning_charset())?;
        message.msh().check_alignment().map(|()| message)
    }

    /// The reply, where the message asks for one. Bytes without a header get one all the same: whoever sent them waits.
    /// `expected` is the sequence number that it names.
    pub(super) fn reply(
        &self,
        payload: &[u8],
        outcome: &Outcome,
        expected: Option<i64>,
    ) -> Option<Bytes> {
        let time = Hl7Time::now();
        let id = self.reply_ids.next();
        let codes = self.messages.reply_codes;
        match self.addressed(payload) {
            Ok(message) if asks_reply(&message, outcome.verdict()) => {
                acknowledge_with(codes, &message.msh(), outcome, expected, time, &id)
            }
            Ok(message) if self.messages.replies == ListenerReplies::Always => {
                acknowledge_unasked(codes, &message.msh(), outcome, expected, time, &id)
            }
            Ok(_) => None,
            Err(error) => {
                let refusal = outcome.refusal().cloned();
                let refusal = refusal.unwrap_or_else(|| Refusal::from(error));
                Some(reject_unreadable_with(codes, &refusal, time, &id))
            }
        }
    }

    /// Replies to a broken frame after which the connection goes on: to its message if that can be identified, else
    /// without addressing anyone, so that every frame gets one reply.
    pub(super) async fn answer_broken(
        &self,
        broken: Option<Bytes>,
        peer: SocketAddr,
        error: &ReadError,
    ) -> Vec<Bytes> {
        self.metrics.refused(&self.interface, "FRAMING");
        let outcome = replies::of_broken_frame(error);
        let broken = broken.unwrap_or_default();
        let known = self.identified(&broken).is_some();
        let header = if known { &broken[..] } else { &[] };
        let refused = self.note(&self.interface, header, &outcome, peer);
        // What was broken off by another frame is being sent again: its number is still to come.
        let verdict = match error {
            ReadError::Frame(FrameError::StartInsideFrame { .. }) => Verdict::Error,
            _ => outcome.verdict(),
        };
        let expected = if known {
            self.expected(header, verdict).await
        } else {
            None
        };
        let reply = self.reply(header, &outcome, expected);
        self.keep(&broken, refused, reply.as_ref());
        reply.into_iter().collect()
    }

    /// Replies to a frame after which the connection can't be understood, if it says whom to reply to.
    pub(super) async fn answer_lost(
        &self,
        broken: &[u8],
        peer: SocketAddr,
        error: &ReadError,
    ) -> Option<Bytes> {
        let outcome = replies::of_broken_frame(error);
        let known = self.identified(broken).is_some();
        let header = if known { broken } else { &[] };
        if matches!(error, ReadError::Frame(FrameError::Oversized { .. })) {
            if let Some(msh) = self.identified(broken) {
                // A new sender's interface has to exist for the status to show its problem. The note logs a failure.
                let _ = timeout(NOTED_WITHIN, self.router.of(&msh, &self.denials)).await;
            }
            let routed = self.identified(broken).map(|msh| self.router.name_of(&msh));
            self.note_oversized(routed.as_ref().unwrap_or(&self.interface))
                .await;
        }
        let refused = self.note(&self.interface, header, &outcome, peer);
        let reply = if known {
            self.reply(
                broken,
                &outcome,
                self.expected(broken, outcome.verdict()).await,
            )
        } else {
            None
        };
        self.keep(broken, refused, reply.as_ref());
        reply
    }

    /// Has the status show a refusal for size, since the sender may not read the reply.
    async fn note_oversized(&self, interface: &str) {
        let Some(admin) = &self.admin else { return };
        let limit = u32::try_from(self.limits.payload_bytes).unwrap_or(u32::MAX);
        let noted = timeout(NOTED_WITHIN, admin.note_oversized(interface, limit)).await;
        if !matches!(noted, Ok(Ok(()))) && self.warnings.may_warn(&self.interface) {
            tracing::warn!(
                interface = self.interface,
                "a message was too large, and `ordo status` does not show that"
            );
        }
    }

    /// Header of a broken frame, if it is complete and names its message. A header cut within MSH-10 would name
    /// another.
    fn identified<'a>(&self, broken: &'a [u8]) -> Option<Msh<'a>> {
        let msh = self.addressed(broken).ok()?.msh();
        let header = from_header(broken);
        let is_whole = header.iter().any(|byte| is_segment_end(*byte));
        (is_whole && msh.control_id().is_ok()).then_some(msh)
    }

    /// Logs and reports a refusal, and adds it to the list of refusals. Only the list gets the control id, which is content.
    fn note(
        &self,
        interface: &str,
        payload: &[u8],
        outcome: &Outcome,
        peer: SocketAddr,
    ) -> Option<Refused> {
        let refusal = outcome.refusal()?;
        let reason = refusal.text.as_str();
        let control_id = self
            .addressed(payload)
            .map(|message| message.msh().field(10).to_vec())
            .unwrap_or_default();
        if self.warnings.may_warn(interface) {
            tracing::warn!(interface, %peer, reason, "a message was refused");
        } else {
            tracing::debug!(interface, %peer, reason, "a message was refused");
        }
        self.report_refusal(payload, peer, outcome.verdict(), reason);
        let refused = Refused::now(interface, &peer.to_string(), &control_id, reason);
        self.refusals.add(refused.clone());
        Some(refused)
    }

    /// Has a frame stored if it was refused, and if the gateway is configured to.
    fn keep(&self, frame: &[u8], refused: Option<Refused>, reply: Option<&Bytes>) {
        if let Some((frames, refused)) = self.refused_frames.as_ref().zip(refused) {
            frames.add(frame, &refused, reply.map_or(&[], |reply| reply));
        }
    }
}

/// A parsed message.
struct Read<'a> {
    msh: Msh<'a>,
    id: Uuid,
    message: ordo_client::Message,
    is_reply: bool,
}

/// Returns true if a message asks for a reply with this verdict.
pub(super) fn asks_reply(message: &Message<'_>, verdict: Verdict) -> bool {
    if is_final(message) {
        asks_commit(message, verdict)
    } else {
        reply_code(&message.msh(), verdict).is_some()
    }
}

/// Returns true if the interface no longer exists.
fn is_gone(answer: &Answer) -> bool {
    matches!(answer, Err(SendError::Refused(refusal)) if refusal.reason == Reason::UnknownInterface)
}

/// Refuses control bytes inside text, except segment ends and the escape and shifts of ISO 2022, which HL7 uses, and
/// tabs, which are common in notes.
fn check_controls(payload: &[u8]) -> Result<(), Refusal> {
    let allowed = |byte: u8| matches!(byte, 0x20..|b'\t'| b'\n' | b'\r' | 0x0e | 0x0f | 0x1b);
    let Some(at) = payload.iter().position(|byte| !allowed(*byte)) else {
        return Ok(());
    };
    Err(Refusal::new(
        ErrorCondition::DataType,
        format!(
            "a control byte inside the text of the message: 0x{:02x} at byte {at}; allowed: line ends, ESC, SO, SI and tabs",
            payload[at]
        ),
    ))
}
