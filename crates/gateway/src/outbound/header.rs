//! Derives from the MSH header of an outgoing message which replies to expect, and how to match them.

use std::sync::Arc;

use ordo_hl7::ack::{AckMode, AckVerdict, asks_commit, is_final};
use ordo_hl7::message::Hl7Message;
use ordo_hl7::msh::is_blank;

use super::reply::party_hash;
use crate::config::{ReplyMatching, ReplyPolicy, SendConfig, SettlingReply};
use crate::connection::WriteError;
use crate::mllp::{END_OF_FRAME, START_OF_FRAME};

/// The parts of an outgoing message's MSH that decide which replies are expected and how they are matched.
#[derive(Clone, Debug)]
pub(super) struct OutgoingHeader {
    /// The `[[send]]` that delivers the message.
    pub(super) to: Arc<SendConfig>,
    /// The message's control id (MSH-10).
    pub(super) id: Box<[u8]>,
    /// The length of the first component of MSH-10.
    first_component_bytes: usize,
    /// The hash of the sending application and facility (MSH-3 and MSH-4); 0 if both are blank.
    pub(super) sender_hash: u32,
    /// Set if the outgoing message is itself an HL7 reply, such as an ACK, that the receiver need not answer. Such a
    /// message is called a *forwarded reply*.
    pub(super) forwarded: Option<ForwardedKind>,
    /// True for an outgoing ACK that waits for a reply only because its MSH-15 asks for a commit. Many senders leave
    /// `AL` there although their receiver answers no ACKs.
    pub(super) is_ack_asking_commit: bool,
    /// True if the message asks for no reply on success (MSH-15 is `NE` or `ER`), and no application reply is awaited
    /// either.
    pub(super) declines_reply: bool,
    /// True if the receiver's silence implies acceptance: the message asks for a reply only on errors, or
    /// `replies = "never"` is set.
    pub(super) expects_errors: bool,
    /// True if MSH-15 asks for a commit (CA) on success, which then precedes any application reply.
    pub(super) asks_commit: bool,
    pub(super) commit_effect: CommitEffect,
    pub(super) application_reply: ApplicationReplyMode,
}

/// The kind of an outgoing message that is itself an HL7 reply. A receiver may answer one kind and not the other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ForwardedKind {
    Ack,
    /// Any message other than an ACK that has an MSA segment, such as an ORL.
    Response,
}

/// Whether a commit (CA) from the receiver completes the delivery of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CommitEffect {
    Settles,
    /// The CA completes the delivery, unless an application reply follows within `silence_ms` and decides instead.
    SettlesAlone,
    /// The gateway keeps waiting for the application reply after the CA, but does not send the message again.
    Waits,
}

/// Whether an outgoing message asks for an application reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ApplicationReplyMode {
    Never,
    /// The message neither asks for an application reply on success nor rules one out, as with MSH-16 `ER`.
    Perhaps,
    /// The message asks for an application reply, at least on success.
    Requested,
}

impl OutgoingHeader {
    /// Returns the first component of MSH-10, which some receivers echo instead of the whole control id.
    pub(super) fn first_component(&self) -> &[u8] {
        self.id[..self.first_component_bytes.min(self.id.len())].trim_ascii()
    }

    /// Parses the header of an outgoing message. The error is the reason why the message cannot be sent over MLLP.
    pub(super) fn read(payload: &[u8], to: &Arc<SendConfig>) -> Result<Self, String> {
        let unsendable = |error| format!("the message can't be sent over MLLP: {error}");
        let message = Hl7Message::read_in(payload, to.charset).map_err(unsendable)?;
        let msh = message.msh();
        if matches!(
            to.matching,
            ReplyMatching::Unambiguous | ReplyMatching::Strict
        ) {
            msh.check_alignment()
                .and(msh.control_id())
                .map_err(unsendable)?;
        }
        for byte in [START_OF_FRAME, END_OF_FRAME] {
            if payload.contains(&byte) {
                let position = payload.iter().take_while(|other| **other != byte).count();
                return Err(WriteError::Unframable { byte, position }.to_string());
            }
        }
        let application = msh.application_acknowledgement_type().trim_ascii();
        let asks_application = matches!(application, b"AL" | b"SU");
        let accept = if asks_application && is_blank(msh.accept_acknowledgement_type()) {
            AckMode::Original
        } else {
            AckMode::of(&msh)
        };
        let declines_commit = matches!(accept, AckMode::Never | AckMode::OnError);
        let code = msh.message_type().code;
        let is_answered = match &to.answers {
            Some(types) => types.iter().any(|answered| answered.as_bytes() == code),
            None => asks_commit(&message, AckVerdict::Accept),
        };
        let is_final = is_final(&message) && !is_answered;
        let is_ack = code == b"ACK";
        let kind = if is_ack {
            ForwardedKind::Ack
        } else {
            ForwardedKind::Response
        };
        let (is_unasked, commit) = match to.awaits {
            _ if is_final => (false, CommitEffect::Settles),
            None if accept == AckMode::Original || (declines_commit && asks_application) => {
                (false, CommitEffect::SettlesAlone)
            }
            None | Some(SettlingReply::Commit) => (declines_commit, CommitEffect::Settles),
            Some(SettlingReply::Application) if matches!(application, b"NE" | b"ER") => {
                (declines_commit, CommitEffect::SettlesAlone)
            }
            Some(SettlingReply::Application) => (false, CommitEffect::Waits),
        };
        // HL7 allows a commit for an ACK, but no application reply.
        let commit = if is_ack {
            CommitEffect::Settles
        } else {
            commit
        };
        let follows = if is_final || is_ack || application == b"NE" {
            ApplicationReplyMode::Never
        } else if asks_application || accept == AckMode::Original {
            ApplicationReplyMode::Requested
        } else {
            ApplicationReplyMode::Perhaps
        };
        Ok(Self {
            to: Arc::clone(to),
            id: msh.field(10).into(),
            first_component_bytes: message
                .field("MSH", 10)
                .map_or(0, |id| id.component(1).len()),
            sender_hash: party_hash(msh.sending_application(), msh.sending_facility()),
            forwarded: is_final.then_some(kind),
            is_ack_asking_commit: is_ack && is_answered && to.answers.is_none(),
            declines_reply: is_unasked,
            expects_errors: !is_final
                && (accept == AckMode::OnError
                    || application == b"ER"
                    || to.replies == Some(ReplyPolicy::Never)),
            asks_commit: matches!(accept, AckMode::Always | AckMode::OnSuccess),
            commit_effect: commit,
            application_reply: follows,
        })
    }
}
