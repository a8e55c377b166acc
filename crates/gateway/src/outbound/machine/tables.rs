//! The rows of the machine's two tables.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use ordo_client::Position;
use ordo_client::proto::{AwaitedReply, RelayUpdate};
use tokio::time::Instant;

use super::{ConnectionId, InterfaceId, Job};
use crate::outbound::header::{Follows, Header};
use crate::outbound::reply::Reply;

#[derive(Default)]
pub(super) struct Interface {
    pub(super) name: Arc<str>,
    /// The epoch of its grant, while the stream to the leader lasts.
    pub(super) epoch: Option<u64>,
    pub(super) update: RelayUpdate,
    /// When the newest reply that the receiver owes is overdue.
    pub(super) replies_due_at: Option<Instant>,
    /// The delivery that awaits an answer.
    pub(super) job: Option<Box<Job>>,
    /// When the status is next told that the delivery takes long.
    pub(super) late_at: Option<Instant>,
    pub(super) flight: Option<Box<Flight>>,
    /// It is in the machine's queue or in a connection's.
    pub(super) is_queued: bool,
    pub(super) not_before: Option<Instant>,
    /// The connection of its last message.
    pub(super) home: Option<ConnectionId>,
    pub(super) binding: Option<Binding>,
    /// The receiver has closed the connection of its last answered message, and had answered no other there.
    pub(super) is_cut: bool,
    /// Failed tries since the receiver last answered one.
    pub(super) failures: u32,
    /// The number of the receiver's answers before the first failed try.
    pub(super) answers_before: u64,
    /// The message that was delivered last, and how its tries have gone.
    pub(super) current: Option<Position>,
    pub(super) tries: Tries,
}

/// What the tries of one message have shown.
#[derive(Default)]
pub(super) struct Tries {
    /// This gateway has also had the message before it.
    pub(super) has_predecessor: bool,
    /// Its header, while a copy of it has had no reply.
    pub(super) unanswered: Option<Header>,
    /// Since when the receiver may be filing a copy that came on a connection that is gone.
    pub(super) orphaned_at: Option<Instant>,
    /// When its last copy timed out. Any connection that has not been answered since then may be dead.
    pub(super) timed_out_at: Option<Instant>,
    /// The number of copies whose replies were already waited for.
    pub(super) repeats_waited: u32,
    /// It has broken a connection that worked.
    pub(super) is_suspect: bool,
    /// It was logged as repeated too often.
    pub(super) is_alarmed: bool,
    /// When the receiver first and last reported an internal error for it.
    pub(super) internal_errors: Option<(Instant, Instant)>,
    /// The first flight whose reply was not taken, because it could also mean another message.
    pub(super) doubted: Option<u64>,
}

impl Interface {
    /// Returns true if its message needs a connection.
    pub(super) fn wants_to_send(&self) -> bool {
        let is_granted = |job: &Job| Some(job.epoch) == self.epoch;
        let is_held = self.update.hold_turn != 0 && Some(self.update.epoch) == self.epoch;
        self.job.as_deref().is_some_and(is_granted) && !is_held && self.is_idle()
    }

    /// Returns true if a message was its last try.
    pub(super) fn listens_to(&self, sent: &Sent) -> bool {
        self.flight.as_ref().map(|flight| flight.number) == Some(sent.flight)
    }

    pub(super) fn is_idle(&self) -> bool {
        self.flight.as_deref().is_none_or(Flight::is_reported)
    }

    pub(super) fn progress(&self) -> Option<&Progress> {
        Some(&self.flight.as_ref()?.progress)
    }

    /// Returns true if the receiver owes a reply that is not overdue.
    pub(super) fn is_owed(&self, now: Instant) -> bool {
        self.update.owes_replies && self.replies_due_at > Some(now)
    }

    /// Returns true if the cluster keeps the awaited replies.
    pub(super) fn is_tracked(&self) -> bool {
        self.update.habits.is_some()
    }
}

/// A commit or silence has settled a message, which the receiver may not have filed yet.
#[derive(Clone, Copy)]
pub(super) struct Binding {
    pub(super) sequence: u64,
    pub(super) since: Instant,
    pub(super) expects: Expects,
}

/// Whether an application reply is expected for a settled message. That is decided at its commit.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Expects {
    Nothing,
    /// The message asks for one, but the receiver is not known to send any.
    Requested,
    /// The cluster says when it has come.
    Owed,
}

/// The last try of an interface's message.
pub(super) struct Flight {
    pub(super) number: u64,
    pub(super) connection: ConnectionId,
    pub(super) job: Job,
    pub(super) begun_at: Instant,
    /// The time from which the receiver has had time for its next reply.
    pub(super) since: Instant,
    /// The receiver's TCP has acknowledged all bytes of the message.
    pub(super) is_transmitted: bool,
    /// The first CA, if that has not settled the message. It counts in all later phases.
    pub(super) commit: Option<Reply>,
    pub(super) progress: Progress,
}

/// The phases of a try.
pub(super) enum Progress {
    /// The socket has the message.
    Writing,
    /// `unrecognized` says why the last thing that the receiver sent was not taken.
    Written { unrecognized: Option<String> },
    /// A CA has come that does not settle the message yet.
    Committed,
    /// An application reply has come in place of a commit. It is another message's if a commit follows, or if the cluster
    /// says so when asked the numbered question.
    Doubted { reply: Reply, question: Option<u64> },
    /// The cluster was told that the try has failed. A reply still counts until the next try.
    Failed,
    /// The cluster was told to hold the destination. A reply ends that hold.
    Held,
    /// A reply has come after the failure was reported. It settles the message when that is delivered again.
    Answered(Reply),
}

impl Flight {
    pub(super) fn is_reported(&self) -> bool {
        use Progress::{Answered, Failed, Held};
        matches!(self.progress, Failed | Held | Answered(_))
    }
}

#[derive(Default)]
pub(super) struct Connection {
    pub(super) phase: Phase,
    pub(super) connected_at: Option<Instant>,
    /// No connection with a higher number was dialed before its handshake ended.
    pub(super) last_dialed_with: ConnectionId,
    /// The interface that has used it last, or for which it was opened.
    pub(super) user: InterfaceId,
    /// The interfaces that wait for this very connection.
    pub(super) queue: VecDeque<InterfaceId>,
    pub(super) writing: Option<Sent>,
    /// The interfaces that wait for a reply here, oldest first.
    pub(super) awaiting: Vec<InterfaceId>,
    /// The interfaces with a binding here.
    pub(super) bound: BTreeSet<InterfaceId>,
    /// The last messages, oldest first, and the number of all.
    pub(super) recent: VecDeque<Sent>,
    pub(super) count: u64,
    /// The forwarded replies before `recent` that may be unread, for `ack_ms`.
    pub(super) older: VecDeque<Sent>,
    /// The number of the newest flight that got a reply; 0 for none.
    pub(super) answered_through: u64,
    /// When a message was last written or settled.
    pub(super) used_at: Option<Instant>,
    pub(super) replied_at: Option<Instant>,
    pub(super) replied_late_at: Option<Instant>,
    /// Set while it is half-closed: the time until which its replies are read.
    pub(super) read_until: Option<Instant>,
    /// When another connection was closed so that the receiver may serve this one, until it has worked.
    pub(super) room_made_at: Option<Instant>,
    /// The number of frames that have settled nothing.
    pub(super) ignored: u64,
    /// Its key among the free connections.
    pub(super) free: Option<(Rank, Instant)>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Phase {
    /// It is being opened, or is on probation.
    #[default]
    Dialing,
    Open,
    /// A message has had no reply here. It takes no further one, but stays open until one needs its place.
    Spent,
    /// It is closed once nothing more is expected on it.
    Draining {
        is_spent: bool,
    },
    /// With the reason for the messages that still wait there.
    Closing(&'static str),
}

/// The order in which free connections are taken.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rank {
    Working,
    Untried,
    Spent,
    /// All messages that wait there have done so for `ack_ms`.
    Stalled,
}

impl Connection {
    pub(super) fn is_spent(&self) -> bool {
        use Phase::{Closing, Draining, Spent};
        matches!(self.phase, Spent | Draining { is_spent: true } | Closing(_))
    }

    /// Returns true for a forwarded reply after which the receiver has answered nothing here.
    pub(super) fn may_be_unread(&self, sent: &Sent) -> bool {
        sent.job.header.forwarded.is_some()
            && sent.outcome == Outcome::Silent
            && sent.flight > self.answered_through
    }

    /// The time from which a binding that began at `since` counts. It lasts while the receiver works through its queue.
    pub(super) fn quiet_since(&self, since: Instant) -> Instant {
        self.replied_late_at.map_or(since, |at| at.max(since))
    }
}

/// A message that was written.
pub(super) struct Sent {
    pub(super) flight: u64,
    pub(super) interface: InterfaceId,
    pub(super) job: Job,
    pub(super) begun_at: Instant,
    pub(super) outcome: Outcome,
    /// An operator has skipped or canceled it before its reply.
    pub(super) is_withdrawn: bool,
    /// Its first reply named its sender.
    pub(super) is_addressed: bool,
    /// Tells a repetition of its last reply from another one.
    pub(super) digest: Option<u32>,
    /// What the cluster was asked to await.
    pub(super) awaited: Option<AwaitedReply>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Unanswered,
    Refused,
    Silent,
    Committed,
    /// The application has accepted it, or has refused it after its delivery.
    Filed,
}

impl Sent {
    /// Returns true if it is settled, and may get an application reply.
    pub(super) fn is_pending(&self) -> bool {
        matches!(self.outcome, Outcome::Silent | Outcome::Committed)
            && self.job.header.follows != Follows::Never
    }
}
