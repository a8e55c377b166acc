//! Progress and cancellation of a restore, a recovery or a verification.

use super::error::RestoreError;
use ordo_backup::Progress;
use std::sync::{Arc, Mutex, PoisonError};
use tokio_util::sync::CancellationToken;

/// Shows what an operation is doing, and stops it. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct Watch {
    phase: Arc<Mutex<Phase>>,
    stop: CancellationToken,
}

/// What an operation is doing.
#[derive(Clone, Debug, Default)]
pub enum Phase {
    /// It reads the repository's listing, or the data directory.
    #[default]
    Preparing,
    /// It downloads the backup.
    Downloading(Progress),
    /// It loads the state into memory.
    Loading,
    /// It applies log entries.
    Replaying {
        /// The last index applied.
        index: u64,
        /// The index at which it stops at the latest.
        last: u64,
    },
    /// It checks invariants and reads bodies.
    Checking,
    /// It writes the new cluster's files.
    Writing,
}

impl Watch {
    /// What the operation is doing now.
    #[must_use]
    pub fn phase(&self) -> Phase {
        let phase = self.phase.lock().unwrap_or_else(PoisonError::into_inner);
        phase.clone()
    }

    /// Makes the operation clean up and return [`RestoreError::Stopped`], unless it is about to succeed.
    pub fn stop(&self) {
        self.stop.cancel();
    }

    /// Fails if the operation has to stop.
    pub(super) fn check(&self) -> Result<(), RestoreError> {
        if self.stop.is_cancelled() {
            Err(RestoreError::Stopped)
        } else {
            Ok(())
        }
    }

    /// Goes on with `phase`, unless the operation has to stop.
    pub(super) fn enter(&self, phase: Phase) -> Result<(), RestoreError> {
        *self.phase.lock().unwrap_or_else(PoisonError::into_inner) = phase;
        self.check()
    }

    /// Awaits `work`, or drops it if the operation has to stop.
    ///
    /// # Errors
    /// [`RestoreError::Stopped`] in that case.
    pub async fn until_stopped<T>(&self, work: impl Future<Output = T>) -> Result<T, RestoreError> {
        tokio::select! {
            biased;
            () = self.stop.cancelled() => Err(RestoreError::Stopped),
            done = work => Ok(done),
        }
    }
}
