//! Where and when an inbound frame arrived, and whether its sender is still connected.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::time::Instant;

pub(crate) struct FrameArrival {
    /// The sender's address.
    pub(super) peer: SocketAddr,
    pub(super) at: Instant,
    /// True if the sender has waited for a reply on this connection that it had not requested.
    pub(super) has_waited: bool,
    /// True if the sender has closed its sending side, and so may have given up on the reply that it asked for.
    has_left: AtomicBool,
}

impl FrameArrival {
    pub(super) fn now(peer: SocketAddr) -> Self {
        Self {
            peer,
            at: Instant::now(),
            has_waited: false,
            has_left: AtomicBool::new(false),
        }
    }

    pub(super) fn mark_sender_left(&self) {
        self.has_left.store(true, Ordering::Relaxed);
    }

    pub(super) fn has_left(&self) -> bool {
        self.has_left.load(Ordering::Relaxed)
    }
}
