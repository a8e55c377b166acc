//! Writes replies to a sender that waits for them although its messages request none, as Mirth does.
//!
//! Such a sender repeats its message twice and then stays silent. A sender that never reads may repeat messages too, when an
//! operator replays them. Replies would fill its buffers, and make it reset the connection when it closes. So a reply
//! is written only while no further frame has begun, and a failed write does not end the connection.

use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::connection::MllpConnection;

/// Silence after a repeat from which its sender counts as waiting.
const WAITING_AFTER: Duration = Duration::from_secs(1);

/// Whether the sender on one connection waits for replies that it has not requested.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum UnrequestedReplies {
    #[default]
    NotAwaited,
    Awaited,
    /// A write has failed, so no further one is tried.
    Unread,
}

impl UnrequestedReplies {
    /// Writes `replies` if the sender waits for them. `limit` is the timeout of each write.
    pub(super) async fn offer<S: AsyncRead + AsyncWrite + Unpin>(
        &mut self,
        connection: &mut MllpConnection<S>,
        replies: &[Bytes],
        limit: Duration,
    ) {
        let silence = match self {
            Self::NotAwaited => WAITING_AFTER,
            Self::Awaited => Duration::ZERO,
            Self::Unread => return,
        };
        if connection.begins_frame_within(silence).await {
            *self = Self::NotAwaited;
            return;
        }
        *self = Self::Awaited;
        for reply in replies {
            if connection.write(reply, limit).await.is_err() {
                *self = Self::Unread;
                return;
            }
        }
    }
}
