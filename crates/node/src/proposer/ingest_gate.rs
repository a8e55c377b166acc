//! Makes a saturated leader finish the messages that it has before it admits more.
//!
//! An ingest frame is larger than a worker's credits, so a fast producer would outrun the stages. Every message would
//! then be saved, evicted and read back. Many urgent commands in flight show that the node itself is the bottleneck:
//! slow or absent workers and consumers send few, and so never hold up ingest.

use std::time::Duration;
use tokio::time::Instant;

/// Number of urgent commands in flight at which the node counts as saturated.
const SATURATED_COMMANDS: usize = 1_024;
/// How long the node still counts as saturated afterwards. The count dips whenever the clients have the messages.
const SATURATED_FOR: Duration = Duration::from_millis(100);
/// On a saturated node, ingest gets one command for this many urgent ones, so that it never starves.
const URGENT_PER_INGEST: usize = 16;

/// Decides whether queued ingest may go into the next entry.
#[derive(Debug, Default)]
pub(super) struct IngestGate {
    urgent_in_flight: usize,
    saturated_until: Option<Instant>,
    /// The number of urgent commands that may still be submitted before it is the turn of ingest.
    urgent_share: usize,
}

impl IngestGate {
    /// Returns true if ingest may be submitted. While it may not, an entry is in flight, whose end wakes the proposer.
    pub(super) fn is_open(&self, now: Instant) -> bool {
        self.urgent_in_flight == 0
            || self.urgent_share == 0
            || self.saturated_until.is_none_or(|until| until <= now)
    }

    /// Records an entry with these numbers of commands.
    pub(super) fn submitted(&mut self, now: Instant, urgent: usize, ingest: usize) {
        self.urgent_in_flight += urgent;
        if ingest > 0 {
            self.urgent_share = ingest * URGENT_PER_INGEST;
        }
        self.urgent_share = self.urgent_share.saturating_sub(urgent);
        self.note_load(now);
    }

    /// Records that an entry with this many urgent commands is applied or lost.
    pub(super) fn ended(&mut self, now: Instant, urgent: usize) {
        self.note_load(now);
        self.urgent_in_flight -= urgent;
    }

    fn note_load(&mut self, now: Instant) {
        if self.urgent_in_flight >= SATURATED_COMMANDS {
            self.saturated_until = Some(now + SATURATED_FOR);
        }
    }
}
