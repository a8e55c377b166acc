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
    /// As far as is known, it is this gateway's to deliver.
    pub(super) is_ours: bool,
    pub(super) update: RelayUpdate,
    /// The delivery that awaits an answer.
    pub(super) job: Option<Box<Job>>,
    /// The time at which that becomes a problem, until it has.
    pub(super) late_at: Option<Instant>,
    pub(super) flight: Option<Box<Flight>>,
    /// It is in the machine's queue or in a connection's.
    pub(super) is_queued: bool,
    pub(super) not_before: Option<Instant>,
    /// The connection of its last message.
    pub(super) home: Option<ConnectionId>,
    pub(super) binding: Option<Binding>,
    /// Since when the receiver may be filing what came on a connection that is gone.
    pub(super) orphaned_at: Option<Instant>,
    /// Copies of the current message whose replies were already waited for.
    pub(super) repeats_waited: u32,
    /// Failed tries since the receiver last answered one.
    pub(super) failures: u32,
    /// The number of the receiver's answers before the first of those.
    pub(super) answers_before: u64,
    /// Its message has broken a connection that worked.
    pub(super) is_suspect: bool,
    /// The end of a pause for which the receiver could not be reached.
    pub(super) paused_until: Option<Instant>,
    /// When the receiver first and last reported an internal error for the current message.
    pub(super) internal_errors: Option<(Instant, Instant)>,
    /// The first flight whose reply was not taken, because it could also mean another message.
    pub(super) doubted: Option<u64>,
    /// The header of the current message, while a copy of it has had no reply.
    pub(super) unanswered: Option<Header>,
    /// The message that the counts above are about, and whether this gateway has seen the one before it.
    pub(super) current: Option<Position>,
    pub(super) has_predecessor: bool,
    pub(super) is_alarmed: bool,
    pub(super) wake_at: Option<Instant>,
}

impl Interface {
    /// Returns true if its message needs a connection.
    pub(super) fn wants_to_send(&self) -> bool {
        self.job
            .as_ref()
            .is_some_and(|job| Some(job.epoch) == self.epoch)
            && (self.update.hold_turn == 0 || Some(self.update.epoch) != self.epoch)
            && self.is_idle()
    }

    /// Returns true if a message was its last try.
    pub(super) fn listens_to(&self, sent: &Sent) -> bool {
        self.flight.as_ref().map(|flight| flight.number) == Some(sent.flight)
    }

    pub(super) fn is_idle(&self) -> bool {
        self.flight.as_ref().is_none_or(|flight| flight.is_reported)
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
    /// It is committed, and asks for an application reply.
    pub(super) is_requested: bool,
    /// The cluster says when its reply has come.
    pub(super) is_owed: bool,
}

/// The last try of an interface's message.
pub(super) struct Flight {
    pub(super) number: u64,
    pub(super) connection: ConnectionId,
    pub(super) job: Job,
    pub(super) begun_at: Instant,
    /// Since when the receiver has had time for its next reply; `None` while the message is being written.
    pub(super) since: Option<Instant>,
    /// A CA that has not settled it.
    pub(super) commit: Option<Reply>,
    /// An application reply that is another message's if a commit follows it, or if the cluster says so.
    pub(super) provisional: Option<Reply>,
    /// The number of that question.
    pub(super) question: Option<u64>,
    /// Why the last thing that the receiver said was not taken.
    pub(super) unrecognized: Option<String>,
    /// The cluster was told that the try has failed, but a reply still counts until the next one.
    pub(super) is_reported: bool,
    /// That answer has put the destination on hold.
    pub(super) is_held: bool,
    /// Such a reply.
    pub(super) late: Option<Reply>,
}

pub(super) struct Connection {
    pub(super) phase: Phase,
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
    /// The number of the newest flight that got a reply; 0 for none.
    pub(super) answered_through: u64,
    /// When a message was last written or settled.
    pub(super) used_at: Instant,
    pub(super) replied_at: Option<Instant>,
    pub(super) replied_late_at: Option<Instant>,
    /// It takes no further message, but stays open until one needs its place.
    pub(super) is_spent: bool,
    pub(super) has_surplus: bool,
    /// Its key among the free connections.
    pub(super) free: Option<(Rank, Instant)>,
    pub(super) wake_at: Option<Instant>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    Dialing,
    Open,
    /// It is closed once nothing more is expected on it.
    Draining,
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
    pub(super) fn new(user: InterfaceId, now: Instant) -> Self {
        Self {
            user,
            phase: Phase::Dialing,
            queue: VecDeque::new(),
            writing: None,
            awaiting: Vec::new(),
            bound: BTreeSet::new(),
            recent: VecDeque::new(),
            count: 0,
            answered_through: 0,
            used_at: now,
            replied_at: None,
            replied_late_at: None,
            is_spent: false,
            has_surplus: false,
            free: None,
            wake_at: None,
        }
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
    Accepted,
    RejectedLate,
}

impl Sent {
    /// Returns true if it is settled, and may get an application reply.
    pub(super) fn is_pending(&self) -> bool {
        matches!(self.outcome, Outcome::Silent | Outcome::Committed)
            && self.job.header.follows != Follows::Never
    }
}
