//! The rows of the gateway's sending state machine: `[[send]]` tables, interfaces and connections.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use ordo_client::Position;
use ordo_client::proto::{AwaitedReply, RelayUpdate};
use tokio::time::Instant;

use super::{ConnectionId, DeliveryJob, InterfaceId, SendId};
use crate::config::SendConfig;
use crate::outbound::header::{ApplicationReplyMode, OutgoingHeader};
use crate::outbound::reply::MllpReply;

/// A `[[send]]`, and the part of it that this gateway delivers.
pub(super) struct SendRow {
    pub(super) to: Arc<SendConfig>,
    /// The interfaces whose grants this gateway holds, or held before the current reconnect to the leader.
    pub(super) owned_interfaces: BTreeSet<InterfaceId>,
    pub(super) owns_prefix: bool,
}

impl SendRow {
    pub(super) fn new(to: &Arc<SendConfig>) -> Self {
        Self {
            to: Arc::clone(to),
            owned_interfaces: BTreeSet::new(),
            owns_prefix: false,
        }
    }

    pub(super) fn is_served(&self) -> bool {
        self.owns_prefix || !self.owned_interfaces.is_empty()
    }
}

/// The delivery state of one interface.
#[derive(Default)]
pub(super) struct InterfaceDelivery {
    pub(super) name: Arc<str>,
    pub(super) send: SendId,
    /// The epoch of the interface's grant; `None` without a grant, or while the stream to the leader is down.
    pub(super) epoch: Option<u64>,
    pub(super) update: RelayUpdate,
    /// When the newest application reply that the receiver owes becomes overdue.
    pub(super) replies_due_at: Option<Instant>,
    /// The delivery that the gateway has yet to answer.
    pub(super) job: Option<Box<DeliveryJob>>,
    /// When the delivery is next reported to the cluster as delayed.
    pub(super) late_at: Option<Instant>,
    pub(super) flight: Option<Box<Flight>>,
    /// True if the interface is waiting for a connection, either in the shared queue or in the queue of one connection.
    pub(super) is_queued: bool,
    pub(super) not_before: Option<Instant>,
    /// The connection to which the interface's last message was written.
    pub(super) last_connection: Option<ConnectionId>,
    pub(super) binding: Option<ConnectionBinding>,
    /// True if the receiver closed the connection right after answering this interface's last message, and answered no
    /// other message on that connection.
    pub(super) was_closed_after_reply: bool,
    /// The number of failed tries since the receiver last accepted or refused a message of this interface.
    pub(super) failures: u32,
    /// The receiver's count of answered messages at this interface's first failed try. A higher count later shows that
    /// the receiver is answering other interfaces.
    pub(super) answers_before: u64,
    /// True if the gateway has answered with a retry or a rejection since the receiver last accepted a message of this
    /// interface. The next message may then be a look-ahead.
    pub(super) is_refusing: bool,
    /// The position of the message that the cluster delivered last, to which `tries` refers.
    pub(super) current: Option<Position>,
    pub(super) tries: TryHistory,
}

/// What the gateway remembers across the tries of one message.
#[derive(Default)]
pub(super) struct TryHistory {
    /// True if this gateway also handled the interface's previous message.
    pub(super) has_predecessor: bool,
    /// The message's header, kept while an earlier transmission that may have reached the receiver is unanswered.
    pub(super) unanswered: Option<OutgoingHeader>,
    /// When the gateway found that the connection of an earlier transmission of this message was gone. The receiver may
    /// still be processing that transmission.
    pub(super) orphaned_at: Option<Instant>,
    /// When the message last timed out. Any connection that has had no reply since then may be dead.
    pub(super) timed_out_at: Option<Instant>,
    /// The number of earlier transmissions of the message whose replies are no longer awaited. A delivery with more
    /// `repeats` than this waits before it uses another connection.
    pub(super) repeats_waited: u32,
    /// True if a working connection broke while this message awaited its reply, so that the message may be the cause.
    pub(super) is_suspect: bool,
    /// True if the error about reaching `repeats_max` has been logged for this message.
    pub(super) is_alarmed: bool,
    /// True if the previous try that was sent may have been accepted, by a reply that matches no message.
    pub(super) may_be_accepted: bool,
    /// When the receiver first and last reported an internal error (code 206 or 207) for this message.
    pub(super) internal_errors: Option<(Instant, Instant)>,
    /// The number of the first flight (delivery attempt) whose reply was not accepted because it could also refer to
    /// another message.
    pub(super) doubted_flight: Option<u64>,
}

impl InterfaceDelivery {
    /// Returns true if the interface has a message that needs a connection: the grant is current, there is no hold, and
    /// no try is in progress.
    pub(super) fn wants_to_send(&self) -> bool {
        let is_granted = |job: &DeliveryJob| Some(job.epoch) == self.epoch;
        let is_held = self.update.hold_turn != 0 && Some(self.update.epoch) == self.epoch;
        self.job.as_deref().is_some_and(is_granted) && !is_held && self.is_idle()
    }

    /// Returns true if `sent` is this interface's current flight, that is, its latest try.
    pub(super) fn is_current_flight(&self, sent: &WrittenMessage) -> bool {
        self.flight.as_ref().map(|flight| flight.number) == Some(sent.flight)
    }

    /// Returns true if no try is in progress. A try that was reported as failed does not count.
    pub(super) fn is_idle(&self) -> bool {
        self.flight.as_deref().is_none_or(Flight::is_reported)
    }

    pub(super) fn progress(&self) -> Option<&FlightPhase> {
        Some(&self.flight.as_ref()?.progress)
    }

    /// Returns true if the receiver owes this interface an application reply that is not yet overdue.
    pub(super) fn is_owed_reply(&self, now: Instant) -> bool {
        self.update.owes_replies && self.replies_due_at > Some(now)
    }

    /// Returns true if the cluster tracks the replies that this interface awaits: from the leader's first update about
    /// the destination until the subscription ends.
    pub(super) fn is_tracked(&self) -> bool {
        self.update.habits.is_some()
    }
}

/// Ties an interface to its last connection after a message counted as delivered on a commit or on silence. The
/// receiver may not have processed that message yet, so the next one could overtake on another connection.
#[derive(Clone, Copy)]
pub(super) struct ConnectionBinding {
    pub(super) sequence: u64,
    pub(super) since: Instant,
    pub(super) expects: ReplyExpectation,
}

/// Whether an application reply is expected for a message that already counts as delivered. This is decided when the
/// receiver commits the message.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ReplyExpectation {
    Nothing,
    /// The message asks for an application reply, but the receiver is not known to send any.
    Requested,
    /// The receiver owes an application reply, and the cluster tells the gateway when that reply has arrived.
    Owed,
}

/// The latest try to deliver an interface's message, from the write until the reply.
pub(super) struct Flight {
    pub(super) number: u64,
    pub(super) connection: ConnectionId,
    pub(super) job: DeliveryJob,
    pub(super) begun_at: Instant,
    /// The start of the current wait for a reply, from which the timeout counts. Progress, such as a commit, restarts
    /// the wait.
    pub(super) waiting_since: Instant,
    /// True if the receiver's TCP has acknowledged all bytes of the message.
    pub(super) is_transmitted: bool,
    /// True if an acceptance that matches no message has arrived during the wait.
    pub(super) may_be_accepted: bool,
    /// The receiver's first commit (CA), if the gateway then kept waiting for the application reply. The commit is kept
    /// for the rest of this delivery attempt.
    pub(super) commit: Option<MllpReply>,
    pub(super) progress: FlightPhase,
}

/// The phases of a try to deliver a message.
pub(super) enum FlightPhase {
    /// The socket task is writing the message.
    Writing,
    /// The message is written and awaits a reply. `unrecognized` is the reason why the receiver's last frame, if any,
    /// was not accepted as that reply.
    Written { unrecognized: Option<String> },
    /// The receiver has sent a commit (CA), and the message is waiting for the application reply.
    Committed,
    /// An application reply has arrived that may belong to another message with the same control id. The reply belongs
    /// to the other message if a commit follows, or if a lookup in the cluster shows this. `question` is the number of
    /// that lookup, once started.
    Doubted {
        reply: MllpReply,
        question: Option<u64>,
    },
    /// The cluster was told that the try has failed. A reply is still accepted until the next try begins.
    Failed,
    /// The cluster was told to hold the destination. A reply to the message ends that hold.
    Held,
    /// A reply has arrived after the try was reported as failed. When the cluster redelivers the message, this reply is
    /// used instead of sending it again.
    Answered(MllpReply),
}

impl Flight {
    /// Returns true if the cluster has already been told that this try failed.
    pub(super) fn is_reported(&self) -> bool {
        use FlightPhase::{Answered, Failed, Held};
        matches!(self.progress, Failed | Held | Answered(_))
    }
}

/// The state of one connection to the receiver.
#[derive(Default)]
pub(super) struct ConnectionRow {
    pub(super) phase: ConnectionPhase,
    pub(super) connected_at: Option<Instant>,
    /// An upper bound on the ids of the connections that were dialed before this connection's handshake completed.
    pub(super) last_dialed_with: ConnectionId,
    /// The interface that used the connection last, or for which it was opened.
    pub(super) last_interface: InterfaceId,
    /// The interfaces that wait for this particular connection.
    pub(super) queue: VecDeque<InterfaceId>,
    pub(super) writing: Option<WrittenMessage>,
    /// The interfaces whose messages await a reply on this connection, oldest first.
    pub(super) awaiting: Vec<InterfaceId>,
    /// The interfaces that must stay on this connection, because the receiver may still be processing their last
    /// message.
    pub(super) bound: BTreeSet<InterfaceId>,
    /// The most recently written messages, oldest first, against which replies are matched.
    pub(super) recent: VecDeque<WrittenMessage>,
    pub(super) messages_written: u64,
    /// Forwarded replies (outgoing ACKs and responses) that were evicted from `recent` although the receiver may not
    /// have read them. They are kept for `ack_ms`.
    pub(super) older: VecDeque<WrittenMessage>,
    /// The number of the newest flight (delivery attempt) that got a reply on this connection; 0 for none.
    pub(super) answered_through: u64,
    /// When a message was last written to this connection, or the outcome of a delivery on it was last recorded.
    pub(super) used_at: Option<Instant>,
    pub(super) replied_at: Option<Instant>,
    pub(super) replied_late_at: Option<Instant>,
    /// Set while the connection is half-closed: the time until which replies are still read.
    pub(super) read_until: Option<Instant>,
    /// When another connection was closed so that the receiver could serve this one. Cleared once this connection
    /// works.
    pub(super) room_made_at: Option<Instant>,
    /// The number of received frames that matched no message.
    pub(super) ignored_frames: u64,
    /// The rank and time under which the connection is listed in the `SendMachine`'s set of free connections; `None` if
    /// it is not free.
    pub(super) free: Option<(ConnectionRank, Instant)>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum ConnectionPhase {
    /// The connection is being opened, or has to stay open for a while before the first message is written.
    #[default]
    Dialing,
    Open,
    /// A message on the connection has gone unanswered. The connection takes no further message, but stays open for a
    /// late reply until another message needs a new connection in its place.
    Spent,
    /// The connection takes no further message, and is closed once no reply is expected on it.
    Draining {
        is_spent: bool,
    },
    /// The gateway is closing the connection. The text is the failure reason for messages that still await a reply on
    /// it.
    Closing(&'static str),
}

/// The preference among free connections, best first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ConnectionRank {
    Working,
    Untried,
    Spent,
    /// Every message that awaits a reply on the connection has waited for at least `ack_ms`.
    Stalled,
}

impl ConnectionRow {
    pub(super) fn is_spent(&self) -> bool {
        use ConnectionPhase::{Closing, Draining, Spent};
        matches!(self.phase, Spent | Draining { is_spent: true } | Closing(_))
    }

    /// Returns true if `sent` is a forwarded reply (an outgoing ACK or response) that the receiver may not have read,
    /// because nothing written since has been answered on this connection.
    pub(super) fn may_be_unread(&self, sent: &WrittenMessage) -> bool {
        sent.job.header.forwarded.is_some()
            && sent.outcome == WriteOutcome::Silent
            && sent.flight > self.answered_through
    }

    /// Returns the later of `since` and the time of the last late reply on this connection. The period for which an
    /// interface must stay on this connection counts from that time, so it lasts while the receiver works through its
    /// backlog.
    pub(super) fn quiet_since(&self, since: Instant) -> Instant {
        self.replied_late_at.map_or(since, |at| at.max(since))
    }
}

/// A connection's record of a message that was written to it.
pub(super) struct WrittenMessage {
    pub(super) flight: u64,
    pub(super) interface: InterfaceId,
    pub(super) job: DeliveryJob,
    pub(super) begun_at: Instant,
    pub(super) outcome: WriteOutcome,
    /// True if an operator skipped or canceled the message before its reply arrived.
    pub(super) is_withdrawn: bool,
    /// True if the receiver's first reply was addressed to the message's sender.
    pub(super) is_addressed: bool,
    /// The hash of the last reply to this message, by which a duplicate of that reply is recognized.
    pub(super) digest: Option<u32>,
    /// The description of the expected application reply, as it was sent to the cluster with the acknowledgment.
    pub(super) awaited: Option<AwaitedReply>,
}

/// How the receiver has responded to a written message so far.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum WriteOutcome {
    Unanswered,
    Refused,
    Silent,
    Committed,
    /// The receiver's application has accepted the message, or has sent a late rejection.
    Processed,
}

impl WrittenMessage {
    /// Returns true if the message counts as delivered, after a commit or silence, and may still get an application
    /// reply.
    pub(super) fn may_get_late_reply(&self) -> bool {
        matches!(self.outcome, WriteOutcome::Silent | WriteOutcome::Committed)
            && self.job.header.application_reply != ApplicationReplyMode::Never
    }
}
