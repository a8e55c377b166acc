//! Tracks how the receiver replies. The configuration takes precedence, and observed behavior fills in what is not set.

use std::collections::BTreeSet;

use ordo_client::proto::{ReceiverHabits, ReplyChanges, TrackRepliesRequest};
use ordo_wire::awaited::{habits_need_reporting, merged_habits, receiver_hash};
use tokio::time::Instant;

use super::{ConnectionId, InterfaceId, SendAction, SendMachine};
use crate::config::{ReplyPolicy, SendConfig};
use crate::outbound::header::{ForwardedKind, OutgoingHeader};

/// The behavior that the gateway has observed of a receiver. Only `learned` is also stored in the cluster.
#[derive(Default)]
pub(super) struct ReceiverProfile {
    pub(super) learned: ReceiverHabits,
    /// Whether the receiver sent a commit (CA) for the last accepted message that got or asked for one; `None` before
    /// any such message.
    pub(super) commits: Option<bool>,
    /// How the receiver has treated outgoing ACKs whose MSH-15 asks for a commit.
    pub(super) ack_handling: AckHandling,
    /// True if the receiver sends replies without a matching control id. Each message then needs its own connection.
    pub(super) omits_control_id: bool,
    /// True if the receiver has echoed only the first component of a control id.
    pub(super) truncates_to_component: bool,
    /// True if the receiver has echoed only the first 20 characters of a control id.
    pub(super) truncates_to_length: bool,
    /// Set if the receiver has closed a connection shortly after a reply.
    pub(super) closes_after: Option<ClosesAfter>,
    /// The number of messages, capped at `PROVEN_AFTER`, that were written to the last connection which the receiver
    /// ended while it may not have read some outgoing ACKs or responses.
    pub(super) dropped_after: u64,
    /// True if the last wait for an application reply has expired, and no reply has come in time since. Later waits are
    /// then shortened.
    pub(super) has_reply_wait_expired: bool,
    /// The time until which a reply may arrive on a different connection than the one that carried its message.
    pub(super) stray_replies_until: Option<Instant>,
    /// When the newest message that went unanswered for at least `ack_ms` was written. Connections that have been idle
    /// since then may be dead too.
    pub(super) silent_since: Option<Instant>,
    /// The hashes of the HL7 senders (MSH-3 and MSH-4) of the messages for this receiver.
    pub(super) senders: BTreeSet<u32>,
    /// The hashes of the HL7 senders to which the receiver has correctly addressed a reply (MSH-5 and MSH-6).
    pub(super) addressed: BTreeSet<u32>,
    /// True if the receiver has addressed a late reply to the sender of its message.
    pub(super) addresses_late: bool,
    /// The newest connection on which a message was accepted or refused.
    pub(super) newest_working: ConnectionId,
    /// The latest time until which any interface without a circuit breaker was paused because the receiver was
    /// unreachable.
    pub(super) paused_until: Option<Instant>,
    /// The number of messages that the receiver has accepted or refused.
    pub(super) answers: u64,
}

/// How a receiver has treated outgoing ACKs whose MSH-15 asks for a commit.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum AckHandling {
    /// No outgoing ACK that asks for a commit has been sent yet. The first one will wait `ack_ms` for a reply.
    #[default]
    Untried,
    /// The receiver has ignored an outgoing ACK that asked for a commit, and has never answered one. Later ACKs of this
    /// kind wait only `silence_ms`.
    Ignored,
    /// The receiver has answered an outgoing ACK that asked for a commit, so such ACKs wait for a reply like any other
    /// message.
    Answered,
}

/// The kind of reply after which a receiver closes the connection.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ClosesAfter {
    AnyReply,
    /// The receiver closes the connection after the application reply to the connection's first message, which may come
    /// long after the commit.
    ApplicationReply,
}

impl SendMachine {
    /// Merges newly observed reply behavior into what is known, and shares any change with the other `[[send]]` tables
    /// for this address.
    pub fn learn(&mut self, habits: ReceiverHabits) {
        let learned = merged_habits(self.receiver.learned, habits);
        let before = std::mem::replace(&mut self.receiver.learned, learned);
        if before != learned {
            self.receiver.has_reply_wait_expired &= before.replies_later == learned.replies_later;
            let shared = &self.address.habits;
            shared.send_modify(|shared| *shared = merged_habits(*shared, learned));
            self.postpone_presumed();
        }
    }

    /// Learns which optional replies the receiver sends, from its plain acceptance (AA or CA) of the message with this
    /// header.
    pub(super) fn learn_from_acceptance(&mut self, header: &OutgoingHeader) {
        if header.is_ack_asking_commit {
            self.receiver.ack_handling = AckHandling::Answered;
        }
        self.learn(ReceiverHabits {
            answers_unasked: Some(header.declines_reply),
            answers_acks: Some(header.forwarded == Some(ForwardedKind::Ack)),
            answers_responses: Some(header.forwarded == Some(ForwardedKind::Response)),
            ..Default::default()
        });
    }

    /// Returns the receiver's effective reply behavior: the configured values, and the learned ones where nothing is
    /// configured.
    pub(super) fn habits(&self, to: &SendConfig) -> ReceiverHabits {
        let learned = self.receiver.learned;
        let guesses_answers = to.answers.is_none() && to.replies != Some(ReplyPolicy::Never);
        let is_answering_set = to.replies.map(|set| set == ReplyPolicy::Always);
        let is_untied = learned.replies_at_listener() && to.files_in_commit_order != Some(false);
        ReceiverHabits {
            answers_unasked: Some(is_answering_set.unwrap_or(learned.answers_unasked())),
            replies_later: Some(self.replies_later(to)),
            receiver_hash: Some(receiver_hash(&to.address)),
            is_answering_set: Some(is_answering_set == Some(true)),
            is_replying_set: Some(to.application_replies.is_some()),
            replies_at_listener: Some(is_untied),
            answers_acks: Some(guesses_answers && learned.answers_acks()),
            answers_responses: Some(guesses_answers && learned.answers_responses()),
        }
    }

    /// Returns true if the receiver follows its commits with application replies, as configured or learned.
    pub(super) fn replies_later(&self, to: &SendConfig) -> bool {
        let learned = self.receiver.learned.replies_later();
        to.application_replies.unwrap_or(learned)
    }

    /// Returns true if the receiver is expected to send a commit (CA) as its first reply.
    pub(super) fn commits(&self, to: &SendConfig) -> bool {
        self.receiver.commits.unwrap_or(self.replies_later(to))
    }

    /// Returns true if the message is a forwarded ACK or response, the receiver has answered that kind before, and no
    /// setting overrides this.
    pub(super) fn usually_answers(&self, header: &OutgoingHeader) -> bool {
        match header.forwarded {
            None => false,
            Some(ForwardedKind::Ack) => self.habits(&header.to).answers_acks(),
            Some(ForwardedKind::Response) => self.habits(&header.to).answers_responses(),
        }
    }

    /// Returns true for an outgoing ACK that asks for a commit, if the receiver is not known to answer ACKs.
    pub(super) fn may_go_unanswered(&self, header: &OutgoingHeader) -> bool {
        header.is_ack_asking_commit
            && header.to.replies != Some(ReplyPolicy::Never)
            && self.receiver.ack_handling != AckHandling::Answered
            && !self.habits(&header.to).answers_acks()
    }

    /// Returns true if a reply to this message was expected although silence counts as delivery. The cluster is then
    /// told that the reply is missing.
    pub(super) fn misses_reply(&self, header: &OutgoingHeader) -> bool {
        self.usually_answers(header) || self.may_go_unanswered(header)
    }

    /// Returns true if this message counts as delivered when the receiver sends no reply.
    pub(super) fn is_settled_by_silence(&self, header: &OutgoingHeader) -> bool {
        header.forwarded.is_some()
            || self.may_go_unanswered(header)
            || header.to.replies == Some(ReplyPolicy::Never)
            || (header.declines_reply && !self.habits(&header.to).answers_unasked())
    }

    /// Returns the receiver's effective reply behavior if the cluster's record for this interface needs an update.
    /// `awaits` is true if the cluster is about to start waiting for a reply.
    pub(super) fn unreported_habits(
        &self,
        id: InterfaceId,
        awaits: bool,
    ) -> Option<ReceiverHabits> {
        let stored = self.interfaces[id].update.habits?;
        Some(self.habits(self.to(id))).filter(|known| habits_need_reporting(*known, stored, awaits))
    }

    /// Reports to the cluster the `change` to an interface's awaited replies, together with any newly learned reply
    /// behavior. Sends nothing if there is neither.
    pub(super) fn track(&mut self, id: InterfaceId, change: impl FnOnce(&mut ReplyChanges)) {
        let mut changes = ReplyChanges::default();
        change(&mut changes);
        changes.habits = self.unreported_habits(id, false);
        if changes != ReplyChanges::default() {
            self.emit(SendAction::Track(TrackRepliesRequest {
                interface: self.interfaces[id].name.to_string(),
                destination: self.to(id).destination.clone(),
                epoch: self.interfaces[id].update.epoch,
                changes: Some(changes),
                ..Default::default()
            }));
        }
    }

    /// Records that, for the next `ack_ms_max`, a reply may arrive on a different connection than the one that carried
    /// its message.
    pub(super) fn expect_replies_on_any_connection(&mut self) {
        self.receiver.stray_replies_until = Some(self.now + self.limits.ack_max);
    }
}
