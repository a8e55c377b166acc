//! Tracks the bytes written to a connection until the receiver's TCP has acknowledged them.
//!
//! While bytes are unacknowledged, closing the socket discards them with a reset. After an orderly close the kernel
//! would keep retransmitting, and the message could arrive after its repeat and after later messages. Once all bytes
//! are acknowledged the close is orderly again, because a reset can make the receiver's system drop messages that its
//! application has yet to read.

use std::future::pending;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use crate::seams::{TcpControl, Transmission};

/// The kernel does not signal TCP acknowledgments, so the gateway polls for them. The interval is a quarter of the time
/// since the write, clamped between this and `CHECK_AFTER_MAX`.
const CHECK_AFTER_MIN: Duration = Duration::from_millis(5);
const CHECK_AFTER_MAX: Duration = Duration::from_millis(250);

pub(super) struct TransitTracker {
    control: Box<dyn TcpControl>,
    unacknowledged: Option<UnacknowledgedWrite>,
}

struct UnacknowledgedWrite {
    written_at: Instant,
    check_at: Instant,
    /// The time of the first of the consecutive checks that found the last TCP segment unanswered.
    unanswered_since: Option<Instant>,
}

/// Whether the receiver's TCP has acknowledged the written bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TransitState {
    Acknowledged,
    Pending,
    /// The connection is presumed dead, because TCP retransmissions have gone unanswered for too long.
    Dead,
}

impl TransitTracker {
    pub(super) fn new(control: Box<dyn TcpControl>) -> Self {
        Self {
            control,
            unacknowledged: None,
        }
    }

    /// Starts tracking a write, and makes a close discard unacknowledged bytes. Must be called before the first byte of
    /// a message is written.
    pub(super) fn begin(&mut self) {
        self.control.discard_on_close(true);
        let now = Instant::now();
        let earlier = self.unacknowledged.take();
        self.unacknowledged = Some(UnacknowledgedWrite {
            written_at: now,
            check_at: now,
            unanswered_since: earlier.and_then(|earlier| earlier.unanswered_since),
        });
    }

    /// Returns true if a write has begun and no check has found all its bytes acknowledged yet.
    pub(super) fn is_pending(&self) -> bool {
        self.unacknowledged.is_some()
    }

    pub(super) fn is_reset(&self) -> bool {
        self.control.is_reset()
    }

    /// Waits until the next check is due. Never completes while all bytes are acknowledged.
    pub(super) async fn check_due(&self) {
        match &self.unacknowledged {
            Some(unacknowledged) => sleep_until(unacknowledged.check_at).await,
            None => pending().await,
        }
    }

    /// Asks the kernel whether the written bytes are acknowledged. The connection counts as dead once retransmissions
    /// have gone unanswered for `limit`. Must not be called while a message is only partly written.
    pub(super) fn check(&mut self, limit: Duration) -> TransitState {
        let Some(unacknowledged) = &mut self.unacknowledged else {
            return TransitState::Acknowledged;
        };
        let now = Instant::now();
        let pause = (now - unacknowledged.written_at) / 4;
        unacknowledged.check_at = now + pause.clamp(CHECK_AFTER_MIN, CHECK_AFTER_MAX);
        match self.control.transmission() {
            Transmission::Acknowledged => {
                self.control.discard_on_close(false);
                self.unacknowledged = None;
                return TransitState::Acknowledged;
            }
            Transmission::Pending => unacknowledged.unanswered_since = None,
            Transmission::Unanswered(silence) => {
                // Also count from the first check that found the write unanswered, because the kernel's `silence` can
                // include time for which the connection was idle before the write.
                let since = *unacknowledged.unanswered_since.get_or_insert(now);
                if silence.min(now - since) >= limit {
                    return TransitState::Dead;
                }
            }
        }
        TransitState::Pending
    }
}
