//! Keeps the order of a sender that asks for no replies, and closes each connection before it opens the next.
//!
//! Its connections are accepted in order, but read by separate tasks. So the first message of each waits until the earlier
//! connections of the same host have ended, or have shown that they are not such a sender's.

use std::net::IpAddr;
use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::{ConnectionLimiter, ConnectionSlot, IDLE_MIN};

const LOOK_EVERY: Duration = Duration::from_millis(10);
/// Looks at a waiting connection before it counts as open. They are counted, since this process may stall.
const IDLE_LOOKS_MAX: u32 = 100;
/// More than the buffers between a sender and the gateway hold of a closed connection.
const BUFFERED_BYTES_MAX: usize = 16 << 20;
/// Time after which a message for another interface, which may be paused, is no longer waited for.
const OTHER_INTERFACE_MAX: Duration = Duration::from_secs(10);

/// Time in which a new connection shows what its sender asks for.
const UNREAD_FOR: Duration = Duration::from_millis(100);

/// What a connection has shown about its sender.
#[derive(Default)]
pub(super) struct Sender {
    host: Option<IpAddr>,
    accepted_at: Option<Instant>,
    /// Its last message asked for a reply.
    is_answered: bool,
    /// The interface and the time of its last message, if that did not.
    unanswered: Option<(String, Instant)>,
    bytes: usize,
}

impl ConnectionLimiter {
    /// Returns true if there is no slot, and one may be taken by a sender that gets no replies.
    pub(in crate::inbound) fn is_full_with_unanswered(&self) -> bool {
        let state = self.state();
        let may_be_unanswered = |member: &super::Member| {
            member.sender.unanswered.is_some() || member.sender.is_unread()
        };
        state.members.len() >= self.max
            && state.idlest().is_none()
            && state.members.values().any(may_be_unanswered)
    }
}

impl Sender {
    pub(super) fn is_unanswered(&self) -> bool {
        self.unanswered.is_some()
    }

    fn is_unread(&self) -> bool {
        self.bytes == 0 && self.accepted_at.is_some_and(|at| at.elapsed() < UNREAD_FOR)
    }
}

impl ConnectionSlot {
    pub(in crate::inbound) fn set_host(&self, host: IpAddr) {
        self.change(|member| {
            member.sender.host = Some(host);
            member.sender.accepted_at = Some(Instant::now());
        });
    }

    /// Marks the connection as busy with a frame. `unanswered` is its interface, if it asks for no reply.
    pub(in crate::inbound) fn handles(&self, unanswered: Option<&str>, bytes: usize) {
        self.change(|member| {
            member.idle_since = None;
            member.sender.is_answered = unanswered.is_none();
            member.sender.unanswered =
                unanswered.map(|interface| (interface.to_owned(), Instant::now()));
            member.sender.bytes += bytes;
        });
    }

    /// Waits for the earlier connections, newest first.
    pub(in crate::inbound) async fn follow_earlier(&self, interface: &str) {
        // Lets their tasks see what had arrived before this frame.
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
                    let is_open = member.idle_since.is_some_and(|since| {
                        (since.elapsed() >= IDLE_MIN && looks > 1) || idle_looks >= IDLE_LOOKS_MAX
                    });
                    let is_held_up = sender.unanswered.as_ref().is_some_and(|(other, at)| {
                        other != interface && at.elapsed() >= OTHER_INTERFACE_MAX
                    });
                    sender.host == host && !sender.is_answered && !is_open && !is_held_up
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
                member.leave.clone()
            };
            // Either way it looks again.
            let _ = timeout(LOOK_EVERY, ended.cancelled()).await;
        }
    }
}
