//! Decides when a consumer's heartbeats are answered (guarantee 6).
//!
//! A new leader waits for a silent holder from its own election on. So an answer may only say that no other leader was
//! elected before the heartbeat was sent: it waits until a quorum has confirmed that.

use crate::context::Context;
use tokio::time::Instant;

/// The unanswered heartbeats of one stream, each with the time of its arrival. Those between the oldest and the newest
/// are answered with the newest.
#[derive(Default)]
pub(super) struct Heartbeats {
    oldest: Option<(u64, Instant)>,
    newest: Option<(u64, Instant)>,
}

impl Heartbeats {
    pub(super) fn arrived(&mut self, number: u64) {
        let heartbeat = Some((number, Instant::now()));
        match self.oldest {
            None => self.oldest = heartbeat,
            Some(_) => self.newest = heartbeat,
        }
    }

    /// Waits until the oldest one may be answered, and returns its number; never if there is none. Cancel safe.
    pub(super) async fn next(&mut self, context: &Context) -> u64 {
        let Some((number, at)) = self.oldest else {
            return std::future::pending().await;
        };
        context.confirmed_since(at).await;
        self.oldest = self.newest.take();
        number
    }
}
