//! The queue of one stream's frames whose proposals are in flight.

use crate::proposer::{PendingProposal, ProposalResult};
use std::collections::VecDeque;

/// Number of bytes in flight at which a stream stops reading frames. A single frame may exceed this.
const STREAM_BYTES: usize = 4 * 1024 * 1024;

/// One stream's frames whose proposals are in flight, oldest first. The limits on their number and size apply
/// backpressure to the client.
pub(super) struct InFlightQueue<T> {
    frames: VecDeque<InFlightFrame<T>>,
    frames_max: usize,
    bytes: usize,
}

struct InFlightFrame<T> {
    frame: T,
    /// The future replies to the frame's commands; `None` if the frame had no commands to propose.
    proposed: Option<PendingProposal>,
    bytes: usize,
}

impl<T> InFlightQueue<T> {
    pub(super) const fn new(frames_max: usize) -> Self {
        Self {
            frames: VecDeque::new(),
            frames_max,
            bytes: 0,
        }
    }

    /// Returns true if the stream's next frame may be read.
    pub(super) fn has_capacity(&self) -> bool {
        self.frames.len() < self.frames_max && self.bytes < STREAM_BYTES
    }

    pub(super) fn is_empty(&self) -> bool {
        self.frames.is_empty()
    }

    pub(super) fn push(&mut self, frame: T, proposed: Option<PendingProposal>, bytes: usize) {
        self.bytes += bytes;
        self.frames.push_back(InFlightFrame {
            frame,
            proposed,
            bytes,
        });
    }

    /// Waits for the replies to the oldest frame, and removes that frame from the queue. Never returns if the queue is
    /// empty.
    pub(super) async fn next(&mut self) -> (T, ProposalResult) {
        let proposed = match self.frames.front_mut().map(|oldest| &mut oldest.proposed) {
            Some(Some(pending)) => pending.await,
            Some(None) | None => Ok(Vec::new()),
        };
        let Some(oldest) = self.frames.pop_front() else {
            return std::future::pending().await;
        };
        self.bytes -= oldest.bytes;
        (oldest.frame, proposed)
    }

    pub(super) fn clear(&mut self) {
        self.frames.clear();
        self.bytes = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[test]
    fn large_frames_fill_it_by_bytes_and_small_ones_by_number() {
        let mut outstanding = InFlightQueue::new(3);
        let next = |outstanding: &mut InFlightQueue<char>| {
            let next = outstanding.next().now_or_never();
            next.map(|(frame, proposed)| (frame, proposed.map(|replies| replies.len())))
        };
        outstanding.push('a', None, STREAM_BYTES);
        assert!(!outstanding.has_capacity(), "one large frame is enough");
        assert_eq!(next(&mut outstanding), Some(('a', Ok(0))));
        for frame in ['b', 'c', 'd'] {
            assert!(outstanding.has_capacity());
            outstanding.push(frame, None, 1);
        }
        assert!(!outstanding.has_capacity());
        assert_eq!(next(&mut outstanding), Some(('b', Ok(0))));
        assert!(outstanding.has_capacity());
        outstanding.clear();
        assert!(outstanding.is_empty() && outstanding.has_capacity());
        assert_eq!(next(&mut outstanding), None);
    }
}
