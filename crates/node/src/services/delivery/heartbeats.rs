//! Decides when the leader responds to a consumer's heartbeats (guarantee 6).
//!
//! A new leader measures the timeout for a silent grant holder from its own election. A heartbeat response must
//! therefore prove that no other leader was elected before the heartbeat was sent, so the response waits until a quorum
//! has confirmed that.

use crate::context::Context;
use tokio::time::Instant;

/// The oldest and the newest unanswered heartbeat of one stream, each as (number, arrival time). The response to the
/// newest also covers those in between.
#[derive(Default)]
pub(super) struct Heartbeats {
    oldest: Option<(u64, Instant)>,
    newest: Option<(u64, Instant)>,
}

impl Heartbeats {
    pub(super) fn record_arrival(&mut self, number: u64) {
        let heartbeat = Some((number, Instant::now()));
        match self.oldest {
            None => self.oldest = heartbeat,
            Some(_) => self.newest = heartbeat,
        }
    }

    /// Waits until a quorum has confirmed this leader since the oldest heartbeat arrived, and returns that heartbeat's
    /// number. Never returns if no heartbeat is unanswered. Cancel safe.
    pub(super) async fn next(&mut self, context: &Context) -> u64 {
        let Some((number, at)) = self.oldest else {
            return std::future::pending().await;
        };
        context.confirmed_since(at).await;
        self.oldest = self.newest.take();
        number
    }
}
