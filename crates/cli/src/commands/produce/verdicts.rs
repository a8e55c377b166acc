//! Waits for the verdicts of a stage with `on_reject = final`, for many stored messages at a time.

use std::time::{Duration, Instant};

use anyhow::Result;
use ordo_client::proto::{StageOutcome, StageOutcomeKind as Kind};
use ordo_client::{Accepted, Cluster, Original, Uuid};
use ordo_wire::limits::AWAITED_MESSAGES_MAX;

use crate::exit::PartialFailureError;

/// The command stops waiting for a stage that has decided about no message for this long.
const PATIENCE: Duration = Duration::from_secs(10);
/// The command tries waiting for a stalled stage again after this time.
const STALL_PAUSE: Duration = Duration::from_secs(60);

/// A message that the cluster has stored, and that the command has not reported yet.
pub struct StoredInput {
    pub label: String,
    pub message_id: Uuid,
    pub accepted: Accepted,
    pub original: Original,
    /// True if the message must not be reported as accepted before the cluster has given its verdict.
    pub is_marked: bool,
}

pub struct Verdicts {
    cluster: Cluster,
    interface: String,
    /// The unreported messages, in the order of the input.
    pub stored: Vec<StoredInput>,
    patience: Patience,
}

/// Decides how long a wait for the stage may last without progress.
#[derive(Clone, Copy)]
enum Patience {
    Full,
    /// The stage stalled at this time, and has shown no progress since.
    Stalled(Instant),
    /// The command was interrupted, and has time only to clear the marks.
    Ended,
}

impl Patience {
    fn limit(self, now: Instant) -> Duration {
        match self {
            Self::Full => PATIENCE,
            Self::Stalled(at) if now >= at + STALL_PAUSE => PATIENCE,
            Self::Stalled(_) | Self::Ended => Duration::ZERO,
        }
    }

    /// Returns the patience after a wait of at most `limit`, which ended at `now`.
    fn after_wait(self, limit: Duration, has_advanced: bool, now: Instant) -> Self {
        match self {
            Self::Ended => self,
            _ if has_advanced => Self::Full,
            _ if limit.is_zero() => self,
            _ => Self::Stalled(now),
        }
    }
}

impl Verdicts {
    pub fn new(cluster: Cluster, interface: &str) -> Self {
        Self {
            cluster,
            interface: interface.to_owned(),
            stored: Vec::new(),
            patience: Patience::Full,
        }
    }

    pub const fn stop_waiting(&mut self) {
        self.patience = Patience::Ended;
    }

    /// Returns true if the stored messages need no verdict, or are as many as one call takes.
    pub fn are_due(&self) -> bool {
        self.stored.len() >= AWAITED_MESSAGES_MAX
            || self.stored.first().is_some_and(|first| !first.is_marked)
    }

    /// Removes the stored messages, and returns each with its outcome. They stay if the future is dropped.
    pub async fn take(&mut self) -> Result<Vec<(StoredInput, StageOutcome)>> {
        let marked = self.stored.iter().filter(|input| input.is_marked);
        let marked: Vec<_> = marked
            .map(|input| (input.message_id, input.accepted.sequence))
            .collect();
        let mut outcomes = Vec::new().into_iter();
        if !marked.is_empty() {
            self.wait_while_stage_advances(&marked).await;
            let verdicts = self
                .cluster
                .verdicts(&self.interface, "", &marked, Duration::ZERO);
            let verdicts = verdicts.await.map_err(|error| PartialFailureError {
                text: format!(
                    "the input from {} on may be stored, but its verdicts are unknown; check with `ordo message list`",
                    self.stored[0].label
                ),
                source: error.into(),
            })?;
            outcomes = verdicts.into_iter();
        }
        let with_outcome = |input: StoredInput| {
            let outcome = if input.is_marked {
                outcomes.next().unwrap_or_default()
            } else {
                StageOutcome {
                    kind: Kind::Done.into(),
                    reason: String::new(),
                }
            };
            (input, outcome)
        };
        Ok(self.stored.drain(..).map(with_outcome).collect())
    }

    /// Waits until no message is left in the stage, the stage is known to be down, or it has stalled.
    async fn wait_while_stage_advances(&mut self, messages: &[(Uuid, u64)]) {
        let mut left_before = messages.len();
        loop {
            let limit = self.patience.limit(Instant::now());
            let wait = self
                .cluster
                .await_stage(&self.interface, "", messages, limit);
            // The call for the verdicts reports a lasting error.
            let Ok(outcomes) = wait.await else { return };
            let left = outcomes.iter().filter(|it| it.kind() == Kind::TimedOut);
            let left = left.count();
            let has_advanced = left < left_before;
            self.patience = self
                .patience
                .after_wait(limit, has_advanced, Instant::now());
            if !has_advanced || left == 0 {
                return;
            }
            left_before = left;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_does_not_prolong_the_wait_after_an_interrupt() {
        let now = Instant::now();
        let patience = Patience::Ended.after_wait(Duration::ZERO, true, now);
        assert_eq!(patience.limit(now + STALL_PAUSE), Duration::ZERO);
    }

    #[test]
    fn a_stalled_stage_is_awaited_again_after_progress_or_a_pause() {
        let start = Instant::now();
        let later = start + STALL_PAUSE / 2;
        let stalled = Patience::Full.after_wait(PATIENCE, false, start);
        let stalled = stalled.after_wait(Duration::ZERO, false, later);
        assert_eq!(stalled.limit(later), Duration::ZERO);
        assert_eq!(stalled.limit(start + STALL_PAUSE), PATIENCE);
        let advanced = stalled.after_wait(Duration::ZERO, true, later);
        assert_eq!(advanced.limit(later), PATIENCE);
    }
}
