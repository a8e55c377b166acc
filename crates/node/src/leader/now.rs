//! The current time for the leader loops.
//!
//! Leases and other periods are measured in cluster time, which advances by at most a second while the leader's process
//! is paused. A consumer's heartbeat timeout is measured in monotonic time, in which its stream records heartbeats. The
//! dispatcher and the releaser take both times as an argument, so that tests can set them.

use ordo_core::ClusterTime;
use tokio::time::Instant;

/// The current monotonic time and cluster time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Now {
    pub(crate) instant: Instant,
    pub(crate) cluster: ClusterTime,
}
