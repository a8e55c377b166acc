//! How the receiver replies: as the configuration says, and otherwise as it was seen to.

use std::collections::BTreeSet;

use ordo_client::proto::{ReceiverHabits, ReplyChanges, TrackRepliesRequest};
use ordo_wire::awaited::{are_untold, merged_habits, receiver_hash};
use tokio::time::Instant;

use super::{ConnectionId, InterfaceId, Machine, Output};
use crate::config::Replies;
use crate::outbound::header::{Forwarded, Header};

/// What the receiver has done so far. The cluster keeps only `learned`.
#[derive(Default)]
pub(super) struct Receiver {
    pub(super) learned: ReceiverHabits,
    /// Whether it has committed the last message that asked for that.
    pub(super) commits: Option<bool>,
    /// How it has treated ACKs that ask for a commit.
    pub(super) asking_acks: AskingAcks,
    /// It sends replies that name no message.
    pub(super) is_nameless: bool,
    /// It has named a message by the first component of its control id.
    pub(super) cuts_components: bool,
    /// Set if it has closed a connection shortly after a reply.
    pub(super) closes_after: Option<ClosesAfter>,
    /// The number of messages on the last connection that it ended while forwarded replies may have been unread.
    pub(super) dropped_after: u64,
    /// The last wait for an application reply has expired, and none has come in time since.
    pub(super) was_awaited_in_vain: bool,
    /// Until then, a reply on one connection may be meant for a message of another.
    pub(super) tangled_until: Option<Instant>,
    /// When the last message was written that has had no reply for `ack_ms`. Connections that were idle then may be dead.
    pub(super) silent_since: Option<Instant>,
    /// The senders of its messages, and those that it has named in its replies to them.
    pub(super) senders: BTreeSet<u32>,
    pub(super) addressed: BTreeSet<u32>,
    /// It has named a sender in a late reply.
    pub(super) addresses_late: bool,
    /// The newest connection on which a message was settled.
    pub(super) newest_working: ConnectionId,
    /// The end of the longest pause that an interface got because it could not be reached.
    pub(super) paused_until: Option<Instant>,
    /// The number of messages that it has accepted or refused.
    pub(super) answers: u64,
}

/// What a receiver has done with ACKs whose MSH-15 asks for a commit.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum AskingAcks {
    /// None has been sent. The first is given `ack_ms`.
    #[default]
    Untried,
    /// It has left one unanswered, and has answered none. Later ones are given `silence_ms`.
    Ignored,
    /// It has answered one, so they wait like any message.
    Answered,
}

/// The reply after which a receiver closes its connections.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ClosesAfter {
    AnyReply,
    /// The application's reply to the connection's first message, which may come long after the commit.
    Filing,
}

impl Machine {
    /// Takes habits that were seen at this address, and passes new ones on to the other tables for it.
    pub fn learn(&mut self, habits: ReceiverHabits) {
        let learned = merged_habits(self.receiver.learned, habits);
        let before = std::mem::replace(&mut self.receiver.learned, learned);
        if before != learned {
            self.receiver.was_awaited_in_vain &= before.replies_later == learned.replies_later;
            let shared = &self.address.habits;
            shared.send_modify(|shared| *shared = merged_habits(*shared, learned));
        }
    }

    /// Learns from a plain acceptance of a message that may have needed none.
    pub(super) fn learn_from_acceptance(&mut self, header: &Header) {
        if header.is_asking_ack {
            self.receiver.asking_acks = AskingAcks::Answered;
        }
        self.learn(ReceiverHabits {
            answers_unasked: Some(header.is_unasked),
            answers_acks: Some(header.forwarded == Some(Forwarded::Ack)),
            answers_responses: Some(header.forwarded == Some(Forwarded::Response)),
            ..Default::default()
        });
    }

    /// The habits that are in force.
    pub(super) fn habits(&self) -> ReceiverHabits {
        let to = &self.to;
        let learned = self.receiver.learned;
        let guesses_answers = to.answers.is_none() && to.replies != Some(Replies::Never);
        let is_answering_set = to.replies.map(|set| set == Replies::Always);
        let is_untied = learned.replies_at_listener() && to.files_in_commit_order != Some(false);
        ReceiverHabits {
            answers_unasked: Some(is_answering_set.unwrap_or(learned.answers_unasked())),
            replies_later: Some(self.replies_later()),
            receiver_hash: Some(receiver_hash(&to.address)),
            is_answering_set: Some(is_answering_set == Some(true)),
            is_replying_set: Some(to.application_replies.is_some()),
            replies_at_listener: Some(is_untied),
            answers_acks: Some(guesses_answers && learned.answers_acks()),
            answers_responses: Some(guesses_answers && learned.answers_responses()),
        }
    }

    pub(super) fn replies_later(&self) -> bool {
        let learned = self.receiver.learned.replies_later();
        self.to.application_replies.unwrap_or(learned)
    }

    pub(super) fn commits(&self) -> bool {
        self.receiver.commits.unwrap_or(self.replies_later())
    }

    /// Returns true if the receiver has answered forwarded replies of this kind, and no setting says whether it does.
    pub(super) fn usually_answers(&self, header: &Header) -> bool {
        match header.forwarded {
            None => false,
            Some(Forwarded::Ack) => self.habits().answers_acks(),
            Some(Forwarded::Response) => self.habits().answers_responses(),
        }
    }

    /// Returns true for an ACK that asks for a commit from a receiver which is not known to answer ACKs.
    pub(super) fn may_go_unanswered(&self, header: &Header) -> bool {
        header.is_asking_ack
            && self.to.replies != Some(Replies::Never)
            && self.receiver.asking_acks != AskingAcks::Answered
            && !self.habits().answers_acks()
    }

    /// Returns true if the cluster is told of a missing reply when silence has settled this message.
    pub(super) fn misses_reply(&self, header: &Header) -> bool {
        self.usually_answers(header) || self.may_go_unanswered(header)
    }

    /// Returns true if the receiver's silence ends the wait for this message.
    pub(super) fn is_silence_consent(&self, header: &Header) -> bool {
        header.forwarded.is_some()
            || self.may_go_unanswered(header)
            || self.to.replies == Some(Replies::Never)
            || (header.is_unasked && !self.habits().answers_unasked())
    }

    /// The habits, if the cluster has others for this interface. `awaits` says that it is about to await a reply.
    pub(super) fn untold_habits(&self, id: InterfaceId, awaits: bool) -> Option<ReceiverHabits> {
        let stored = self.interfaces[id].update.habits?;
        Some(self.habits()).filter(|known| are_untold(*known, stored, awaits))
    }

    /// Tells the cluster of a change, and of new habits.
    pub(super) fn track(&mut self, id: InterfaceId, change: impl FnOnce(&mut ReplyChanges)) {
        let mut changes = ReplyChanges::default();
        change(&mut changes);
        changes.habits = self.untold_habits(id, false);
        if changes != ReplyChanges::default() {
            self.emit(Output::Track(TrackRepliesRequest {
                interface: self.interfaces[id].name.to_string(),
                destination: self.to.destination.clone(),
                epoch: self.interfaces[id].update.epoch,
                changes: Some(changes),
                ..Default::default()
            }));
        }
    }

    /// Notes that replies may now come on other connections than those of their messages.
    pub(super) fn tangle(&mut self) {
        self.receiver.tangled_until = Some(self.now + self.limits.ack_max);
    }
}
