//! Turns the acceptance of a stored message into a refusal if a stage has finally rejected the message.
//!
//! Such a refusal is not the gateway's own. It has a count of its own, and is neither logged, listed nor stored in
//! `inbound.refused_interface`: the cluster has the message, and a worker's reason may quote its content.

use bytes::Bytes;
use ordo_hl7::ack::{ErrorCondition, Outcome, Refusal, Verdict};
use uuid::Uuid;

use super::answer::asks_reply;
use super::stage_wait::Awaited;
use super::{Inbound, Sink};
use crate::config::ListenerReplies;

/// What the stages have made of a stored message, as far as the gateway knows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum StageVerdict {
    #[default]
    NotRejected,
    /// The message stands finally rejected, for this reason.
    Rejected(String),
    /// The message is a duplicate, and the node could not read the history of its original.
    Unreadable,
}

/// A message that the gateway has stored or refused.
pub(super) struct HandedOver {
    /// The outcome without regard to the stages.
    pub(super) outcome: Outcome,
    /// The message's interface, if that is known.
    pub(super) interface: Option<String>,
    /// The id and the sequence of a stored message.
    pub(super) stored_as: Option<(Uuid, u64)>,
    pub(super) is_duplicate: bool,
    pub(super) verdict: StageVerdict,
    /// MSA-4 of the reply.
    pub(super) expected: Option<i64>,
}

impl HandedOver {
    pub(super) fn new(outcome: Outcome, interface: Option<&str>) -> Self {
        Self {
            outcome,
            interface: interface.map(str::to_owned),
            stored_as: None,
            is_duplicate: false,
            verdict: StageVerdict::NotRejected,
            expected: None,
        }
    }
}

impl<K: Sink> Inbound<K> {
    /// With `reply_after`, waits for the stored messages of a frame that ask for a reply, and notes their rejections.
    pub(super) async fn await_verdicts(&self, payloads: &[Bytes], messages: &mut [HandedOver]) {
        let Some(stage_wait) = &self.stage_wait else {
            return;
        };
        let mut awaited = Vec::new();
        for (at, message) in messages.iter().enumerate() {
            if let Some((id, sequence)) = message.stored_as
                && let Some(interface) = &message.interface
                && message.verdict == StageVerdict::NotRejected
                && let Ok(read) = self.addressed(&payloads[at])
                && (self.messages.replies == ListenerReplies::Always
                    || asks_reply(&read, Verdict::Reject)
                    || asks_reply(&read, Verdict::Accept))
            {
                awaited.push(Awaited {
                    at,
                    interface,
                    id,
                    sequence,
                });
            }
        }
        for (at, reason) in stage_wait.rejections(&awaited).await {
            messages[at].verdict = StageVerdict::Rejected(reason);
        }
    }

    /// Counts and returns the outcome that replaces a stored message's acceptance, if there is one.
    pub(super) fn refusal_by_stage(&self, message: &HandedOver) -> Option<Outcome> {
        let interface = message.interface.as_deref()?;
        match &message.verdict {
            StageVerdict::NotRejected => None,
            StageVerdict::Rejected(reason) => {
                self.metrics.stage_rejection(interface);
                let text = match reason.replace(char::is_control, " ").trim() {
                    "" => "rejected".to_owned(),
                    reason => format!("rejected: {reason}"),
                };
                Some(Outcome::Rejected(Refusal::new(ErrorCondition::Other, text)))
            }
            StageVerdict::Unreadable => {
                self.metrics.refused(interface, "ORIGINAL_UNREADABLE");
                let text = "the message is a duplicate, and it is not known whether its original was rejected; send it again";
                Some(Outcome::Failed(Refusal::new(
                    ErrorCondition::Internal,
                    text,
                )))
            }
        }
    }
}
