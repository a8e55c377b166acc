//! What the header of an outgoing message says about the replies to it.

use ordo_hl7::ack::{AckMode, Verdict, asks_commit, is_final};
use ordo_hl7::message::Message;
use ordo_hl7::msh::is_blank;

use super::reply::party_hash;
use crate::config::{Await, Match, Replies, SendConfig};
use crate::connection::WriteError;
use crate::mllp::{END_OF_FRAME, START_OF_FRAME};

#[derive(Clone, Debug)]
pub(super) struct Header {
    /// MSH-10.
    pub(super) id: Box<[u8]>,
    /// The length of the first component of MSH-10.
    first_component_bytes: usize,
    /// The hash of MSH-3 and MSH-4.
    pub(super) sender: u32,
    /// Set if it is itself a reply, and needs no answer.
    pub(super) forwarded: Option<Forwarded>,
    /// True for an ACK that waits only because its MSH-15 asks for a commit. Many senders leave `AL` there although their
    /// receiver answers no ACKs.
    pub(super) is_asking_ack: bool,
    /// It asks for no reply that would settle it as accepted.
    pub(super) is_unasked: bool,
    /// True if a reply is expected in case of an error, so that silence says something about the receiver.
    pub(super) expects_errors: bool,
    /// It asks for a commit before any other reply.
    pub(super) asks_commit: bool,
    pub(super) commit: Commit,
    pub(super) follows: Follows,
}

/// The kinds of replies, of which a receiver may answer one and not the other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Forwarded {
    Ack,
    /// Any other message with an MSA, such as an ORL.
    Response,
}

/// Effect of a CA.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Commit {
    Settles,
    /// It settles the message unless an application reply follows shortly.
    SettlesAlone,
    /// It settles nothing, but the message is not sent again.
    Waits,
}

/// Whether the message asks for an application reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Follows {
    Never,
    Perhaps,
    /// At least if all goes well.
    Requested,
}

impl Header {
    /// MSH-10 as a receiver names it that cuts it at the first component separator.
    pub(super) fn first_component(&self) -> &[u8] {
        self.id[..self.first_component_bytes.min(self.id.len())].trim_ascii()
    }

    /// Fails with the reason why the message cannot be sent.
    pub(super) fn read(payload: &[u8], to: &SendConfig) -> Result<Self, String> {
        let unsendable = |error| format!("the message can't be sent over MLLP: {error}");
        let message = Message::read_in(payload, to.charset).map_err(unsendable)?;
        let msh = message.msh();
        if to.matching == Match::Strict {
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
            None => asks_commit(&message, Verdict::Accept),
        };
        let is_final = is_final(&message) && !is_answered;
        let is_ack = code == b"ACK";
        let kind = if is_ack {
            Forwarded::Ack
        } else {
            Forwarded::Response
        };
        let (is_unasked, commit) = match to.awaits {
            _ if is_final => (false, Commit::Settles),
            None if accept == AckMode::Original || (declines_commit && asks_application) => {
                (false, Commit::SettlesAlone)
            }
            None | Some(Await::Commit) => (declines_commit, Commit::Settles),
            Some(Await::Application) if matches!(application, b"NE" | b"ER") => {
                (declines_commit, Commit::SettlesAlone)
            }
            Some(Await::Application) => (false, Commit::Waits),
        };
        // HL7 allows a commit for an ACK, but no application reply.
        let commit = if is_ack { Commit::Settles } else { commit };
        let follows = if is_final || is_ack || application == b"NE" {
            Follows::Never
        } else if asks_application || accept == AckMode::Original {
            Follows::Requested
        } else {
            Follows::Perhaps
        };
        Ok(Self {
            id: msh.field(10).into(),
            first_component_bytes: message
                .field("MSH", 10)
                .map_or(0, |id| id.component(1).len()),
            sender: party_hash(msh.sending_application(), msh.sending_facility()),
            forwarded: is_final.then_some(kind),
            is_asking_ack: is_ack && is_answered && to.answers.is_none(),
            is_unasked,
            expects_errors: !is_final
                && (accept == AckMode::OnError
                    || application == b"ER"
                    || to.replies == Some(Replies::Never)),
            asks_commit: matches!(accept, AckMode::Always | AckMode::OnSuccess),
            commit,
            follows,
        })
    }
}
