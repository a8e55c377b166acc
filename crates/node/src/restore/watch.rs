//! Progress and cancellation of a restore, a recovery or a verification.

use super::error::RestoreError;
use ordo_backup::TransferProgress;
use parking_lot::Mutex;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// A handle for observing the progress of a restore, recovery or verification, and for canceling it. Clones share their
/// state.
#[derive(Clone, Debug, Default)]
pub struct RestoreMonitor {
    phase: Arc<Mutex<RestorePhase>>,
    stop: CancellationToken,
}

/// The current step of a restore, recovery or verification.
#[derive(Clone, Debug, Default)]
pub enum RestorePhase {
    /// Listing the repository, or reading the data directory.
    #[default]
    Preparing,
    /// Downloading the backup.
    Downloading(TransferProgress),
    /// Loading the state into memory.
    Loading,
    /// Applying log entries.
    Replaying {
        /// The last log index applied so far.
        index: u64,
        /// The last available log index. Replay may stop earlier.
        last: u64,
    },
    /// Checking invariants and reading message bodies.
    Checking,
    /// Writing the new cluster's files.
    Writing,
}

impl RestoreMonitor {
    /// Returns the operation's current phase.
    #[must_use]
    pub fn phase(&self) -> RestorePhase {
        let phase = self.phase.lock();
        phase.clone()
    }

    /// Cancels the operation, which cleans up and returns [`RestoreError::Stopped`] unless it is already committing.
    pub fn stop(&self) {
        self.stop.cancel();
    }

    /// Fails if the operation has been canceled.
    pub(super) fn check(&self) -> Result<(), RestoreError> {
        if self.stop.is_cancelled() {
            Err(RestoreError::Stopped)
        } else {
            Ok(())
        }
    }

    /// Publishes `phase` as the current phase, and fails if the operation has been canceled.
    pub(super) fn enter(&self, phase: RestorePhase) -> Result<(), RestoreError> {
        *self.phase.lock() = phase;
        self.check()
    }

    /// Awaits `work`, or drops it if the operation is canceled first.
    ///
    /// # Errors
    /// [`RestoreError::Stopped`] if the operation is canceled.
    pub async fn until_stopped<T>(&self, work: impl Future<Output = T>) -> Result<T, RestoreError> {
        tokio::select! {
            biased;
            () = self.stop.cancelled() => Err(RestoreError::Stopped),
            done = work => Ok(done),
        }
    }
}
