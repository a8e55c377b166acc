//! What the sender on one connection has shown: whether it requests replies, waits for them, and reads them.
//!
//! A sender may wait for replies although its messages request none, as Mirth does. It repeats its message twice and
//! then stays silent. A sender that never reads may repeat messages too, when an operator replays them. Once it has an
//! unread reply, closing its connection resets it, and its system discards what it has not sent yet. Therefore:
//! - A reply is written only while no further frame has begun, and a failed write does not end the connection.
//! - After such a reply the gateway reads far ahead, so that little stays behind at the sender.
//! - A reset shows that the sender does not read, so its next connection gets no reply.

use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite};

use super::habits::SenderHabits;
use crate::connection::MllpConnection;
use crate::report::WarningSubject;

/// Silence after a repeat from which its sender counts as waiting.
const WAITING_AFTER: Duration = Duration::from_secs(1);
/// How far a connection is read ahead after a reply that was not requested. This is the largest send buffer of Linux.
const READ_AHEAD_BYTES: usize = 4 << 20;

/// Whether a sender waits for replies that it has not requested.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum UnrequestedReplies {
    #[default]
    NotAwaited,
    Awaited,
    /// A write has failed, so no further one is tried.
    Unread,
}

pub(super) struct ConnectedSender<'a> {
    habits: &'a SenderHabits,
    /// Who sent the connection's first message that requests no reply.
    subject: Option<WarningSubject>,
    unrequested: UnrequestedReplies,
    pub(super) has_sent: bool,
    /// True if the last frame requests no reply.
    pub(super) is_unanswered: bool,
    /// The last frame, if the sender has shown that it does not read its replies.
    pub(super) unread: Option<Bytes>,
}

impl<'a> ConnectedSender<'a> {
    pub(super) fn new(habits: &'a SenderHabits) -> Self {
        Self {
            habits,
            subject: None,
            unrequested: UnrequestedReplies::default(),
            has_sent: false,
            is_unanswered: false,
            unread: None,
        }
    }

    pub(super) const fn is_identified(&self) -> bool {
        self.subject.is_some()
    }

    /// Takes over what the sender's earlier connections have shown.
    pub(super) fn identify(&mut self, subject: WarningSubject) {
        self.subject = Some(subject);
        if self.habits.is_waiting(subject) {
            self.unrequested = UnrequestedReplies::Awaited;
        }
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.unrequested == UnrequestedReplies::Awaited
    }

    /// Returns true if the sender would send its last frame again for lack of a reply.
    pub(super) const fn would_resend(&self) -> bool {
        !self.is_unanswered && self.unread.is_none()
    }

    /// Writes the unrequested `replies` to `frame` if the sender waits for them. `limit` is the timeout of each write.
    pub(super) async fn offer<S: AsyncRead + AsyncWrite + Unpin>(
        &mut self,
        connection: &mut MllpConnection<S>,
        frame: Option<Bytes>,
        replies: &[Bytes],
        limit: Duration,
    ) {
        let silence = match self.unrequested {
            UnrequestedReplies::NotAwaited => WAITING_AFTER,
            UnrequestedReplies::Awaited => Duration::ZERO,
            UnrequestedReplies::Unread => return,
        };
        let was_waiting = self.is_waiting();
        if connection.begins_frame_within(silence).await {
            self.unrequested = UnrequestedReplies::NotAwaited;
        } else {
            self.unrequested = UnrequestedReplies::Awaited;
            connection.read_ahead(READ_AHEAD_BYTES);
            for reply in replies {
                if connection.write(reply, limit).await.is_err() {
                    self.unrequested = UnrequestedReplies::Unread;
                    break;
                }
            }
        }
        if self.is_waiting() != was_waiting {
            self.remember_waiting(!was_waiting);
            self.unread = if was_waiting { frame } else { None };
        }
    }

    /// Records whether the sender's next connection gets replies that it does not request.
    pub(super) fn remember_waiting(&self, is_waiting: bool) {
        if let Some(subject) = self.subject {
            self.habits.set_waiting(subject, is_waiting);
        }
    }
}
