//! Handles one inbound frame: parses its messages, submits them to the cluster, and builds the HL7 replies.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ordo_client::{Reason, SendError};
use ordo_hl7::ack::{
    AckOutcome, AckRefusal, AckVerdict, ErrorCondition, acknowledge_unasked, acknowledge_with,
    asks_commit, is_final, reject_unreadable_with, reply_code,
};
use ordo_hl7::batch::{BatchFrame, MESSAGES_MAX};
use ordo_hl7::charset::ReadingMode;
use ordo_hl7::message::Hl7Message;
use ordo_hl7::msh::{Msh, MshError, from_header, is_segment_end};
use ordo_hl7::time::Hl7Time;
use tokio::time::{Instant, timeout};

use super::arrival::FrameArrival;
use super::identity::Identity;
use super::intake::IngestResult;
use super::key::{headers_of, key_of};
use super::verdicts::InboundMessageResult;
use super::{InboundListener, IngestSink, IngestTarget, replies};
use crate::config::{BatchPolicy, ListenerReplies};
use crate::connection::ReadError;
use crate::metrics::{Direction, reason};
use crate::mllp::FrameError;
use crate::refusals::Refused;
use crate::report::WarningSubject;

/// Timeout for reporting an oversized message to the cluster. The reply to the sender waits for that report.
const OVERSIZE_REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// The replies to one frame, in order.
pub(super) struct FrameReplies {
    pub(super) frames: Vec<Bytes>,
    /// True if the sender has requested none of them, so that they are written only if it waits.
    pub(super) are_unrequested: bool,
}

impl FrameReplies {
    const fn requested(frames: Vec<Bytes>) -> Self {
        Self {
            frames,
            are_unrequested: false,
        }
    }
}

impl<K: IngestSink> InboundListener<K> {
    /// Submits the messages of a frame to the cluster, and returns the replies in order. If the future is dropped, no
    /// further message is submitted.
    pub(super) async fn answer(&self, payload: &Bytes, arrival: &FrameArrival) -> FrameReplies {
        let peer = arrival.peer;
        let Some(frame) = BatchFrame::open(payload) else {
            return self
                .answer_messages(std::slice::from_ref(payload), arrival)
                .await;
        };
        let Some(text) = frame.refusal(self.messages.batch) else {
            let replies = self.answer_messages(&frame.messages, arrival).await;
            let frames = self.wrap_replies(&frame, replies.frames);
            return FrameReplies { frames, ..replies };
        };
        self.metrics.frame(&self.interface);
        self.metrics.refused(&self.interface, "BATCH");
        let outcome = AckOutcome::Rejected(AckRefusal::new(ErrorCondition::SegmentSequence, text));
        let is_identified = |message: &&Bytes| self.identifying_header(message).is_some();
        let mut identified = frame.messages.iter().filter(is_identified).peekable();
        let first = identified.peek().copied();
        // The refusal is addressed to the first identifiable message, or to no message if there is none, as when the
        // header is truncated.
        let addressed = first.map_or(&[][..], |first| first);
        let refused = self.record_refusal(&self.interface, addressed, &outcome, peer);
        // The replies carry no MSA-4, and the messages' sequence numbers (MSH-13) are not consumed, because the sender
        // may resend the messages, together or one by one.
        let reply = |message: &[u8]| self.reply(message, &outcome, None);
        let splits =
            self.messages.batch == BatchPolicy::Split && frame.messages.len() <= MESSAGES_MAX;
        let replies = if splits && first.is_some() {
            // The listener splits batches, so the sender expects a separate reply to each message.
            self.wrap_replies(
                &frame,
                identified.filter_map(|message| reply(message)).collect(),
            )
        } else {
            reply(addressed).into_iter().collect()
        };
        self.store_refused_frame(payload, refused, replies.first(), true)
            .await;
        FrameReplies::requested(replies)
    }

    /// Returns the interface of a frame whose sender expects no reply on success. Returns `None` if the sender expects
    /// a reply or the frame is unreadable. In a batch, the first message decides.
    pub(super) fn no_reply_interface(&self, payload: &Bytes) -> Option<String> {
        let message = match Hl7Message::read_in(payload, self.messages.charset) {
            Err(MshError::Batch) => {
                return self.no_reply_interface(BatchFrame::open(payload)?.messages.first()?);
            }
            read => read.ok()?,
        };
        (!asks_reply(&message, AckVerdict::Accept)).then(|| self.router.name_of(&message.msh()))
    }

    /// Wraps the replies to a frame's messages in an HL7 batch envelope, if the frame had one.
    fn wrap_replies(&self, frame: &BatchFrame, replies: Vec<Bytes>) -> Vec<Bytes> {
        let first = frame
            .messages
            .first()
            .and_then(|first| self.parse_for_reply(first).ok());
        let reading = first.map_or(ReadingMode::Bytes, |first| first.msh().reading());
        let time = Hl7Time::now().to_string();
        match frame.reply(&replies, reading, &time, &self.reply_ids.next()) {
            // No message asked for a reply, so do not send an empty envelope.
            Some(_) if replies.is_empty() => Vec::new(),
            Some(reply) => vec![reply],
            None => replies,
        }
    }

    /// Submits the messages of one frame and returns their replies. All messages are submitted before the wait for a
    /// stage begins, so that the stage can process them in parallel.
    async fn answer_messages(&self, payloads: &[Bytes], arrival: &FrameArrival) -> FrameReplies {
        let peer = arrival.peer;
        let mut messages = Vec::with_capacity(payloads.len());
        let mut replies = Vec::with_capacity(payloads.len());
        for payload in payloads {
            let mut message = self.ingest_message(payload, arrival).await;
            let outcome = &message.outcome;
            let interface = message.interface.as_deref().unwrap_or(&self.interface);
            let refused = self.record_refusal(interface, payload, outcome, peer);
            // A stored message consumes its sequence number (MSH-13) even if a stage rejects it later, so the next
            // expected number (MSA-4) is determined before waiting for the stage's outcome.
            message.expected = self.expected_number(payload, outcome.verdict()).await;
            let reply = self.reply(payload, outcome, message.expected);
            self.store_refused_frame(payload, refused, reply.as_ref(), !arrival.has_waited)
                .await;
            messages.push(message);
            replies.push(reply);
        }
        // Report the stored messages after the refusals, so that a partly accepted batch clears the sender's warning
        // wherever the refused messages are in the batch.
        let mut may_wait = arrival.has_waited;
        for (at, message) in messages.iter().enumerate() {
            let is_answered = replies[at].is_some() || arrival.has_waited;
            if message.outcome == AckOutcome::Accepted {
                may_wait |= self.report_stored(&payloads[at], peer, message, is_answered);
            } else if !is_answered {
                may_wait |= self.report_unanswered_refusal(&payloads[at], peer);
            }
        }
        self.await_verdicts(payloads, &mut messages).await;
        for (at, message) in messages.iter_mut().enumerate() {
            if let Some(outcome) = self.refusal_by_stage(message) {
                replies[at] = self.reply(&payloads[at], &outcome, message.expected);
                message.outcome = outcome;
            }
        }
        let requested: Vec<_> = replies.into_iter().flatten().collect();
        if self.messages.replies != ListenerReplies::AsAwaited || !requested.is_empty() || !may_wait
        {
            return FrameReplies::requested(requested);
        }
        let unrequested = payloads
            .iter()
            .zip(&messages)
            .filter_map(|(payload, message)| {
                self.reply_as(
                    ListenerReplies::Always,
                    payload,
                    &message.outcome,
                    message.expected,
                )
            });
        FrameReplies {
            frames: unrequested.collect(),
            are_unrequested: true,
        }
    }

    /// Parses one message, finds its interface and submits it to the cluster. If a routed interface turns out to have
    /// been deleted, the lookup and the submission are repeated once.
    pub(super) async fn ingest_message(
        &self,
        payload: &Bytes,
        arrival: &FrameArrival,
    ) -> InboundMessageResult {
        let peer = arrival.peer;
        let begin = Instant::now();
        let mut read = match self.parse_message(payload) {
            Ok(read) => read,
            Err(refusal) => {
                self.metrics.frame(&self.interface);
                self.metrics.refused(&self.interface, "UNREADABLE");
                return InboundMessageResult::new(AckOutcome::Rejected(refusal), None);
            }
        };
        let own_id = read.identity.id;
        let mut again = true;
        loop {
            let target = match self.router.resolve(&read.msh, &self.denials).await {
                Ok(target) => target,
                Err(refused) => {
                    self.metrics.frame(&self.interface);
                    self.metrics.refused(&self.interface, "NO_INTERFACE");
                    return InboundMessageResult::new(refused, None);
                }
            };
            let interface = target.interface.as_str();
            if again {
                self.metrics.frame(interface);
            }
            let _waiting = self.metrics.waiting(Direction::In, interface);
            let Some(answer) = self.submit(payload, &mut read, &target, arrival).await else {
                return InboundMessageResult::new(AckOutcome::Accepted, Some(interface));
            };
            if is_refused_for(&answer, Reason::UnknownInterface)
                && std::mem::take(&mut again)
                && self.router.forget(interface)
            {
                continue;
            }
            return match answer {
                Ok(accepted) => {
                    let took = begin.elapsed();
                    self.metrics.accepted(interface, took, accepted.duplicate);
                    let sequence = accepted.sequence;
                    tracing::debug!(interface, %peer, sequence, "accepted");
                    if let Some(late) = &self.late_replies
                        && read.is_reply
                    {
                        late.offer(payload, self.messages.charset, accepted.duplicate)
                            .await;
                    }
                    InboundMessageResult {
                        stored_as: Some((read.identity.id, sequence)),
                        is_duplicate: accepted.duplicate,
                        has_reused_id: read.identity.id != own_id,
                        verdict: accepted.verdict,
                        ..InboundMessageResult::new(AckOutcome::Accepted, Some(interface))
                    }
                }
                Err(error) => {
                    self.metrics.refused(interface, reason(&error));
                    if matches!(&error, SendError::Refused(refusal) if refusal.reason == Reason::TooLarge)
                    {
                        self.report_oversized(interface).await;
                    }
                    let outcome =
                        replies::outcome_of_send_error(interface, self.messages.identity, &error);
                    InboundMessageResult::new(outcome, Some(interface))
                }
            };
        }
    }

    /// Submits a message to the cluster, retrying for as long as the cluster refuses the gateway's credentials. Returns
    /// `None` for a control message of the sequence number protocol, which is not stored.
    ///
    /// A sender that gets no replies cannot learn that it has reused a control id, so its message then gets another id.
    async fn submit(
        &self,
        payload: &[u8],
        read: &mut ParsedInboundMessage<'_>,
        target: &Arc<IngestTarget<K>>,
        arrival: &FrameArrival,
    ) -> Option<IngestResult> {
        let mut numbered = self.numbered_submission(&read.msh, target);
        let mut may_change_id = read.is_never_answered;
        // Under an id that is known to be reused, the contents of its first message with another time are new too.
        let reused =
            WarningSubject::of(&[target.interface.as_bytes(), read.identity.id.as_bytes()]);
        let mut has_reused_id = may_change_id && self.habits.is_reused(reused);
        loop {
            if std::mem::take(&mut has_reused_id) {
                may_change_id = false;
                read.identity.id = read.identity.substitute_id();
            }
            let id = read.identity.id;
            let answer = match &numbered {
                None => {
                    target
                        .intake
                        .submit(id, read.message.clone(), arrival)
                        .await
                }
                Some(link) => link.submit(id, &read.message, arrival).await?,
            };
            if is_refused_for(&answer, Reason::ConflictingPayload) && may_change_id {
                has_reused_id = true;
                self.habits.set_reused(reused);
                // The conflict has consumed the message's sequence number.
                numbered = None;
                continue;
            }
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

    /// Parses and validates an HL7 message, and builds the Ordo message for it, with id, key and headers.
    fn parse_message<'a>(
        &self,
        payload: &'a Bytes,
    ) -> Result<ParsedInboundMessage<'a>, AckRefusal> {
        let read = Hl7Message::read_in(payload, self.messages.charset)?;
        read.msh().check_alignment()?;
        check_controls(payload)?;
        let identity = Identity::of(payload, &read, &self.messages)?;
        let key = payload.slice_ref(key_of(&self.messages.key, &read)?);
        let mut message = ordo_client::Message::new(payload.clone())
            .known_by(&identity.contents)
            .with_key(key);
        if let Some(contents) = &identity.lenient_contents {
            message = message.leniently_known_by(contents);
        }
        message.headers = headers_of(&self.messages.headers, &read);
        message.awaits_verdict = self.tells_verdict(&read);
        let msh = read.msh();
        self.check_number(&msh)?;
        let is_reply = read
            .segments()
            .skip(1)
            .find(|segment| !matches!(segment.name(), b"SFT" | b"UAC" | b"ARV"))
            .is_some_and(|segment| segment.name() == b"MSA");
        Ok(ParsedInboundMessage {
            msh,
            identity,
            message,
            is_reply,
            is_never_answered: !self.may_get_reply(&read),
        })
    }

    /// Parses a message only in order to reply to it or to identify it. If a character set mismatch has shifted the
    /// header's fields, tries a character set that realigns them. Fails if none does, because a reply must never name a
    /// wrong control id.
    pub(super) fn parse_for_reply<'a>(
        &self,
        payload: &'a [u8],
    ) -> Result<Hl7Message<'a>, MshError> {
        let message = Hl7Message::read_in(payload, self.messages.charset)?;
        if message.msh().check_alignment().is_ok() {
            return Ok(message);
        }
        let message = Hl7Message::read_in(payload, message.msh().aligning_charset())?;
        message.msh().check_alignment().map(|()| message)
    }

    /// Builds the HL7 reply to a message, or returns `None` if no reply is due. A payload without a readable header
    /// always gets a reply, because its sender may be waiting for one. `expected` is the expected sequence number, for
    /// MSA-4.
    pub(super) fn reply(
        &self,
        payload: &[u8],
        outcome: &AckOutcome,
        expected: Option<i64>,
    ) -> Option<Bytes> {
        self.reply_as(self.messages.replies, payload, outcome, expected)
    }

    fn reply_as(
        &self,
        replies: ListenerReplies,
        payload: &[u8],
        outcome: &AckOutcome,
        expected: Option<i64>,
    ) -> Option<Bytes> {
        let time = Hl7Time::now();
        let id = self.reply_ids.next();
        let codes = self.messages.reply_codes;
        match self.parse_for_reply(payload) {
            Ok(message) if asks_reply(&message, outcome.verdict()) => {
                acknowledge_with(codes, &message.msh(), outcome, expected, time, &id)
            }
            Ok(message) if replies == ListenerReplies::Always => {
                acknowledge_unasked(codes, &message.msh(), outcome, expected, time, &id)
            }
            Ok(_) => None,
            Err(error) => {
                let refusal = outcome.refusal().cloned();
                let refusal = refusal.unwrap_or_else(|| AckRefusal::from(error));
                Some(reject_unreadable_with(codes, &refusal, time, &id))
            }
        }
    }

    /// Builds the reply to a malformed frame after which the connection stays usable. If the frame's message cannot be
    /// identified, the reply names no message, so that every frame still gets one reply. `is_unanswered` is true
    /// if the connection's last message requested none.
    pub(super) async fn answer_malformed_frame(
        &self,
        broken: Option<Bytes>,
        peer: SocketAddr,
        error: &ReadError,
        is_unanswered: bool,
    ) -> FrameReplies {
        self.metrics.refused(&self.interface, "FRAMING");
        let outcome = replies::of_broken_frame(error);
        let broken = broken.unwrap_or_default();
        let known = self.identifying_header(&broken).is_some();
        let header = if known { &broken[..] } else { &[] };
        let refused = self.record_refusal(&self.interface, header, &outcome, peer);
        // If a new frame interrupted this one, the sender is resending the message, so do not consume its sequence
        // number (MSH-13).
        let verdict = match error {
            ReadError::Frame(FrameError::StartInsideFrame { .. }) => AckVerdict::Error,
            _ => outcome.verdict(),
        };
        let expected = if known {
            self.expected_number(header, verdict).await
        } else {
            None
        };
        let reply = if known || !self.expects_no_reply(None, is_unanswered) {
            self.reply(header, &outcome, expected)
        } else {
            None
        };
        self.store_refused_frame(&broken, refused, reply.as_ref(), true)
            .await;
        FrameReplies::requested(reply.into_iter().collect())
    }

    /// Returns true if the sender of a broken frame expects no reply on success. Without a header in the frame, that is
    /// `is_unanswered`, which says so of the connection's last message.
    pub(super) fn expects_no_reply(&self, broken: Option<&Bytes>, is_unanswered: bool) -> bool {
        let known = broken.filter(|broken| self.identifying_header(broken).is_some());
        self.messages.replies != ListenerReplies::Always
            && known.map_or(is_unanswered, |known| {
                self.no_reply_interface(known).is_some()
            })
    }

    /// Builds the reply to a frame whose end cannot be found. Returns `None` if the frame's header does not identify the
    /// message. `is_unread` is true if the sender would not notice that its connection is closed.
    pub(super) async fn answer_fatal_frame(
        &self,
        broken: &[u8],
        peer: SocketAddr,
        error: &ReadError,
        is_unread: bool,
    ) -> Option<Bytes> {
        let outcome = replies::of_broken_frame(error);
        let known = self.identifying_header(broken).is_some();
        let header = if known { broken } else { &[] };
        if matches!(error, ReadError::Frame(FrameError::Oversized { .. })) {
            if let Some(msh) = self.identifying_header(broken) {
                // Look the interface up, which may create it: the status can show a new sender's problem only on an
                // existing interface. If this fails, `report_oversized` logs a warning.
                let _ = timeout(
                    OVERSIZE_REPORT_TIMEOUT,
                    self.router.resolve(&msh, &self.denials),
                )
                .await;
            }
            let routed = self
                .identifying_header(broken)
                .map(|msh| self.router.name_of(&msh));
            self.report_oversized(routed.as_ref().unwrap_or(&self.interface))
                .await;
        }
        let refused = self.record_refusal(&self.interface, header, &outcome, peer);
        let reply = if known {
            self.reply(
                broken,
                &outcome,
                self.expected_number(broken, outcome.verdict()).await,
            )
        } else {
            None
        };
        self.store_refused_frame(broken, refused, reply.as_ref(), is_unread)
            .await;
        reply
    }

    /// Reports an oversized message to the cluster, so that `ordo status` shows the refusal even if the sender ignores
    /// the reply.
    async fn report_oversized(&self, interface: &str) {
        let Some(admin) = &self.admin else { return };
        let limit = u32::try_from(self.limits.payload_bytes).unwrap_or(u32::MAX);
        let noted = timeout(
            OVERSIZE_REPORT_TIMEOUT,
            admin.note_oversized(interface, limit),
        )
        .await;
        if !matches!(noted, Ok(Ok(()))) && self.warnings.may_warn(&self.interface) {
            tracing::warn!(
                interface = self.interface,
                "a message was too large, and `ordo status` does not show that"
            );
        }
    }

    /// Returns the header of a malformed frame, if the header segment is complete and has a control id. A header that
    /// is truncated within MSH-10 could identify the wrong message.
    fn identifying_header<'a>(&self, broken: &'a [u8]) -> Option<Msh<'a>> {
        let msh = self.parse_for_reply(broken).ok()?.msh();
        let header = from_header(broken);
        let is_whole = header.iter().any(|byte| is_segment_end(*byte));
        (is_whole && msh.control_id().is_ok()).then_some(msh)
    }

    /// If `outcome` is a refusal, logs it, reports it to the cluster and adds it to the gateway's list of refusals for
    /// operators. The control id counts as message content, so it goes only into that list.
    fn record_refusal(
        &self,
        interface: &str,
        payload: &[u8],
        outcome: &AckOutcome,
        peer: SocketAddr,
    ) -> Option<Refused> {
        let refusal = outcome.refusal()?;
        let reason = refusal.text.as_str();
        let control_id = self
            .parse_for_reply(payload)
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

    /// Offers a frame and its reply for storage, if the frame was refused. `needs_reply` is true if nothing
    /// else would tell its sender of the refusal.
    async fn store_refused_frame(
        &self,
        frame: &[u8],
        refused: Option<Refused>,
        reply: Option<&Bytes>,
        needs_reply: bool,
    ) {
        if let Some((frames, refused)) = self.refused_frames.as_ref().zip(refused) {
            match reply {
                None if needs_reply => frames.add_untold(frame, &refused).await,
                _ => frames.add(frame, &refused, reply.map_or(&[], |reply| reply)),
            }
        }
    }
}

/// A parsed and validated inbound message, ready to be submitted to the cluster.
struct ParsedInboundMessage<'a> {
    msh: Msh<'a>,
    identity: Identity<'a>,
    message: ordo_client::Message,
    is_reply: bool,
    /// True if neither an acceptance nor a refusal is due to the sender.
    is_never_answered: bool,
}

/// Returns true if a message asks for a reply with this verdict.
pub(super) fn asks_reply(message: &Hl7Message<'_>, verdict: AckVerdict) -> bool {
    if is_final(message) {
        asks_commit(message, verdict)
    } else {
        reply_code(&message.msh(), verdict).is_some()
    }
}

fn is_refused_for(answer: &IngestResult, reason: Reason) -> bool {
    matches!(answer, Err(SendError::Refused(refusal)) if refusal.reason == reason)
}

/// Refuses a payload that contains control bytes. Allowed are segment terminators, the ISO 2022 escape and shift bytes
/// that HL7 uses, and tabs, which are common in notes.
fn check_controls(payload: &[u8]) -> Result<(), AckRefusal> {
    let allowed = |byte: u8| matches!(byte, 0x20..|b'\t'| b'\n' | b'\r' | 0x0e | 0x0f | 0x1b);
    let Some(at) = payload.iter().position(|byte| !allowed(*byte)) else {
        return Ok(());
    };
    Err(AckRefusal::new(
        ErrorCondition::DataType,
        format!(
            "a control byte inside the text of the message: 0x{:02x} at byte {at}; allowed: line ends, ESC, SO, SI and tabs",
            payload[at]
        ),
    ))
}
