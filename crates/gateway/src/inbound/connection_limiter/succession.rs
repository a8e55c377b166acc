//! Preserves the message order of a sender that asks for no replies and closes each connection before opening the next.
//!
//! Such a sender's connections are accepted in order, but are read by separate tasks, which could reorder the messages.
//! So the first message on each connection waits until the earlier connections from the same host have ended, or have
//! shown that they belong to another kind of sender.

use std::net::IpAddr;
use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::{ConnectionLimiter, ConnectionSlot, IDLE_MIN, SenderReading};
use crate::report::WarningSubject;

const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Number of polls that must find an earlier connection idle before that connection counts as persistent, and is no
/// longer waited for. Polls are counted instead of time, because this process may stall.
const IDLE_POLLS_MAX: u32 = 100;
/// Upper bound on the bytes that network buffers can hold for a connection that the sender has closed. An earlier
/// connection that delivers more than this is still in use, and is no longer waited for.
const BUFFERED_BYTES_MAX: usize = 16 << 20;
/// Maximum time to wait for an earlier connection whose message is for another interface, because that interface may be
/// paused.
const OTHER_INTERFACE_MAX: Duration = Duration::from_secs(10);

/// Time that a new connection gets to deliver its first frame. Until then, the gateway assumes that the sender may be
/// one that asks for no replies.
const FIRST_FRAME_GRACE: Duration = Duration::from_millis(100);

/// What the gateway has observed about the sender on one connection.
#[derive(Default)]
pub(super) struct SenderObservations {
    host: Option<IpAddr>,
    accepted_at: Option<Instant>,
    /// True if the connection's last message asked for a reply.
    asks_for_reply: bool,
    /// The interface and the arrival time of the connection's last message, if that message asked for no reply.
    no_reply_message: Option<(String, Instant)>,
    bytes: usize,
    /// The sender of the connection's only message, if that asked for no reply.
    only_sender: Option<WarningSubject>,
}

impl ConnectionLimiter {
    /// Returns true if no slot is free or evictable, and some connection may belong to a sender that asks for no
    /// replies.
    pub(in crate::inbound) fn is_full_with_no_reply_sender(&self) -> bool {
        let state = self.state();
        let may_be_unanswered = |member: &super::TrackedConnection| {
            member.reading == SenderReading::MayNotRead || member.sender.is_awaiting_first_frame()
        };
        state.members.len() >= self.max
            && state.eviction_candidate().is_none()
            && state.members.values().any(may_be_unanswered)
    }
}

impl SenderObservations {
    /// Returns the host and the sender of the connection's only message, if that asked for no reply.
    pub(super) fn only_sender(&self) -> Option<(IpAddr, WarningSubject)> {
        self.host.zip(self.only_sender)
    }

    fn is_awaiting_first_frame(&self) -> bool {
        self.bytes == 0
            && self
                .accepted_at
                .is_some_and(|at| at.elapsed() < FIRST_FRAME_GRACE)
    }
}

impl ConnectionSlot {
    pub(in crate::inbound) fn set_host(&self, host: IpAddr) {
        self.change(|member| {
            member.sender.host = Some(host);
            member.sender.accepted_at = Some(Instant::now());
        });
    }

    /// Marks the connection as busy with a frame of `bytes` bytes. `unanswered` is the frame's interface if the frame
    /// asks for no reply, and otherwise `None`.
    pub(in crate::inbound) fn record_frame(&self, unanswered: Option<&str>, bytes: usize) {
        self.change(|member| {
            member.idle_since = None;
            member.reading = match (member.reading, unanswered) {
                (SenderReading::Reads | SenderReading::Unknown, None) => SenderReading::Reads,
                _ => SenderReading::MayNotRead,
            };
            member.sender.asks_for_reply = unanswered.is_none();
            member.sender.no_reply_message =
                unanswered.map(|interface| (interface.to_owned(), Instant::now()));
            member.sender.bytes += bytes;
            member.sender.only_sender = None;
        });
    }

    /// Names the sender of the connection's first message, which asks for no reply.
    pub(in crate::inbound) fn set_only_sender(&self, sender: WarningSubject) {
        self.change(|member| member.sender.only_sender = Some(sender));
    }

    /// Waits for the earlier connections from the same host to end, newest first, so that a message for `interface`
    /// cannot overtake their messages.
    ///
    /// An earlier connection is not waited for if it asks for replies, stays open and idle, keeps delivering more than
    /// buffers could hold, or is stuck on another interface.
    pub(in crate::inbound) async fn wait_for_earlier_connections(&self, interface: &str) {
        // Let the tasks of the earlier connections read the bytes that arrived before this frame.
        tokio::task::yield_now().await;
        let mut before = self.0.number;
        let mut idle_looks = 0;
        let mut first_seen = None;
        for looks in 0_u64.. {
            let ended = {
                let state = self.0.limiter.state();
                let host = state
                    .members
                    .get(&self.0.number)
                    .and_then(|own| own.sender.host);
                let earlier = state.members.range(..before).rfind(|(_, member)| {
                    let sender = &member.sender;
                    // The silence counts from the last byte, so that the waits of several connections overlap. The
                    // connection must also stay idle for a moment, because a task that only yields looks idle too.
                    let is_open = member.idle_since.is_some_and(|since| {
                        let is_silent = member.read_at.elapsed() >= IDLE_MIN
                            && since.elapsed() >= POLL_INTERVAL;
                        (is_silent && looks > 1) || idle_looks >= IDLE_POLLS_MAX
                    });
                    let is_held_up = sender.no_reply_message.as_ref().is_some_and(|(other, at)| {
                        other != interface && at.elapsed() >= OTHER_INTERFACE_MAX
                    });
                    sender.host == host && !sender.asks_for_reply && !is_open && !is_held_up
                });
                let Some((&number, member)) = earlier else {
                    return;
                };
                first_seen.take_if(|(seen, _)| *seen != number);
                let (_, bytes_before) = *first_seen.get_or_insert((number, member.sender.bytes));
                if member.sender.bytes - bytes_before > BUFFERED_BYTES_MAX {
                    before = number;
                }
                if member.idle_since.is_some() {
                    idle_looks += 1;
                }
                member.closed.clone()
            };
            // Check again when the earlier connection ends or the poll interval passes, whichever comes first.
            let _ = timeout(POLL_INTERVAL, ended.cancelled()).await;
        }
    }
}
