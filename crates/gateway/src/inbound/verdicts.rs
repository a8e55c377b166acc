//! Turns the acceptance of a stored message into a refusal if the message got a final rejection in a stage.
//!
//! Such a refusal is kept apart from the gateway's own refusals. It has a separate metric, and is not logged, listed or
//! stored in `inbound.refused_interface`, because the cluster already has the message and a worker's reason may quote
//! message content.

use bytes::Bytes;
use ordo_hl7::ack::{AckOutcome, AckRefusal, AckVerdict, ErrorCondition};
use ordo_hl7::message::Hl7Message;
use uuid::Uuid;

use super::answer::asks_reply;
use super::stage_wait::AwaitedInboundMessage;
use super::{InboundListener, IngestSink};
use crate::config::ListenerReplies;

/// Whether a stored message got a final rejection in a stage, as far as the gateway knows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum StageVerdict {
    #[default]
    NotRejected,
    /// The message is marked as awaiting its verdict, and must not be accepted before the cluster has given one.
    Awaited,
    /// The message got a final rejection in a stage, for this reason.
    Rejected(String),
    /// The verdict is unknown, for example because the node could not read the history of the message that a duplicate
    /// repeats.
    Unreadable,
}

/// The result of handling one inbound message, which was either stored or refused. The HL7 reply is built from this.
pub(super) struct InboundMessageResult {
    /// The outcome of ingest, until a rejection by a stage replaces it.
    pub(super) outcome: AckOutcome,
    /// The message's interface. `None` if the message could not be parsed or routed.
    pub(super) interface: Option<String>,
    /// The message's id and sequence. `None` if the message was not stored.
    pub(super) stored_as: Option<(Uuid, u64)>,
    pub(super) is_duplicate: bool,
    /// True if the message was stored under a substitute for its id.
    pub(super) has_reused_id: bool,
    pub(super) verdict: StageVerdict,
    /// The expected HL7 sequence number, for MSA-4 of the reply. `None` if the sequence number protocol does not apply.
    pub(super) expected: Option<i64>,
}

impl InboundMessageResult {
    pub(super) fn new(outcome: AckOutcome, interface: Option<&str>) -> Self {
        Self {
            outcome,
            interface: interface.map(str::to_owned),
            stored_as: None,
            is_duplicate: false,
            has_reused_id: false,
            verdict: StageVerdict::NotRejected,
            expected: None,
        }
    }
}

impl<K: IngestSink> InboundListener<K> {
    /// Returns true if a message's sender is told either verdict. A sender that takes silence for an acceptance may
    /// never read a refusal.
    pub(super) fn tells_verdict(&self, message: &Hl7Message<'_>) -> bool {
        self.stage_wait.is_some()
            && (self.messages.replies == ListenerReplies::Always
                || asks_reply(message, AckVerdict::Reject)
                    && asks_reply(message, AckVerdict::Accept))
    }

    /// Waits until the frame's messages have left the stage that gives the verdict, and sets their `verdict`. That
    /// concerns the marked messages, and with `reply_after` every stored message that may get a reply.
    pub(super) async fn await_verdicts(
        &self,
        payloads: &[Bytes],
        messages: &mut [InboundMessageResult],
    ) {
        let Some(stage_wait) = &self.stage_wait else {
            return;
        };
        let mut awaited = Vec::new();
        for (at, message) in messages.iter().enumerate() {
            if let Some((id, sequence)) = message.stored_as
                && let Some(interface) = &message.interface
                && (message.verdict == StageVerdict::Awaited
                    || message.verdict == StageVerdict::NotRejected
                        && stage_wait.names_stage()
                        && (self.parse_for_reply(&payloads[at]))
                            .is_ok_and(|read| self.may_get_reply(&read)))
            {
                awaited.push(AwaitedInboundMessage {
                    index: at,
                    interface,
                    id,
                    sequence,
                    is_marked: message.verdict == StageVerdict::Awaited,
                });
            }
        }
        for (at, verdict) in stage_wait.verdicts(&awaited).await {
            messages[at].verdict = verdict;
        }
    }

    pub(super) fn may_get_reply(&self, message: &Hl7Message<'_>) -> bool {
        self.messages.replies == ListenerReplies::Always
            || asks_reply(message, AckVerdict::Reject)
            || asks_reply(message, AckVerdict::Accept)
    }

    /// Returns the refusal that replaces a stored message's acceptance because of a stage's verdict, and counts the
    /// refusal in the metrics. Returns `None` if the acceptance stands.
    pub(super) fn refusal_by_stage(&self, message: &InboundMessageResult) -> Option<AckOutcome> {
        let interface = message.interface.as_deref()?;
        match &message.verdict {
            StageVerdict::NotRejected => None,
            StageVerdict::Rejected(reason) => {
                self.metrics.stage_rejection(interface);
                let text = match reason.replace(char::is_control, " ").trim() {
                    "" => "rejected".to_owned(),
                    reason => format!("rejected: {reason}"),
                };
                Some(AckOutcome::Rejected(AckRefusal::new(
                    ErrorCondition::Other,
                    text,
                )))
            }
            StageVerdict::Unreadable | StageVerdict::Awaited => {
                self.metrics.refused(interface, "ORIGINAL_UNREADABLE");
                let text = "the message is stored, but it is not known whether it was rejected; send it again";
                Some(AckOutcome::Failed(AckRefusal::new(
                    ErrorCondition::Internal,
                    text,
                )))
            }
        }
    }
}
