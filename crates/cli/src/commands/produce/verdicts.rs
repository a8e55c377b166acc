//! Waits for the verdicts of a stage with `on_reject = final`, for many stored messages at a time.

use std::time::Duration;

use anyhow::Result;
use ordo_client::proto::{StageOutcome, StageOutcomeKind as Kind};
use ordo_client::{Accepted, Cluster, Original, Uuid};
use ordo_wire::limits::AWAITED_MESSAGES_MAX;

use crate::exit::PartialFailureError;

/// The command stops waiting for a stage that has decided about no message for this long.
const PATIENCE: Duration = Duration::from_secs(10);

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
    /// How long the next wait may last without progress. Zero after the stage has stalled.
    patience: Duration,
}

impl Verdicts {
    pub fn new(cluster: Cluster, interface: &str) -> Self {
        Self {
            cluster,
            interface: interface.to_owned(),
            stored: Vec::new(),
            patience: PATIENCE,
        }
    }

    pub const fn stop_waiting(&mut self) {
        self.patience = Duration::ZERO;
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
            let wait = self
                .cluster
                .await_stage(&self.interface, "", messages, self.patience);
            // The call for the verdicts reports a lasting error.
            let Ok(outcomes) = wait.await else { return };
            let left = outcomes.iter().filter(|it| it.kind() == Kind::TimedOut);
            let left = left.count();
            if left >= left_before {
                return self.stop_waiting();
            }
            self.patience = PATIENCE;
            if left == 0 {
                return;
            }
            left_before = left;
        }
    }
}
