//! Lets a producer wait for a stage's outcome for the messages that it has sent.

use crate::admin::AdminCallKind;
use crate::cluster::Cluster;
use crate::error::CallError;
use ordo_wire::v1::{AwaitStageRequest, AwaitedMessage, StageOutcome};
use std::time::Duration;
use uuid::Uuid;

/// Time added to the call's timeout, for the node's response to arrive after its wait has ended.
const RESPONSE_MARGIN: Duration = Duration::from_millis(500);
/// The same for a call that may have to wait for a commit, or for an election.
const VERDICT_MARGIN: Duration = Duration::from_secs(10);

impl Cluster {
    /// Waits until the given messages have left a stage, for at most `limit` plus half a second. Returns one outcome
    /// per message, in order. Each message is identified by the id with which it was sent and the sequence that it got.
    ///
    /// The call takes up to 1,000 messages and a `limit` of up to a minute, and follows leader changes. The call does
    /// not wait for a stage that is paused, suspended or without workers. The role `producer` suffices.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn await_stage(
        &self,
        interface: &str,
        stage: &str,
        messages: &[(Uuid, u64)],
        limit: Duration,
    ) -> Result<Vec<StageOutcome>, CallError> {
        self.stage_outcomes(interface, stage, messages, limit, false)
            .await
    }

    /// Waits like [`Self::await_stage`] for messages that were sent [awaiting their
    /// verdict](crate::Message::awaiting_verdict), and ends their wait. An empty `stage` means the last one with
    /// `on_reject = final`.
    ///
    /// Refuse a message to its source if it is `Rejected`, and have it sent again if it is `Unknown`. Any other may be
    /// confirmed: a rejection from now on leaves a dead letter.
    ///
    /// # Errors
    /// See [`CallError`]. No message may be confirmed then. The call can be repeated.
    pub async fn verdicts(
        &self,
        interface: &str,
        stage: &str,
        messages: &[(Uuid, u64)],
        limit: Duration,
    ) -> Result<Vec<StageOutcome>, CallError> {
        self.stage_outcomes(interface, stage, messages, limit, true)
            .await
    }

    async fn stage_outcomes(
        &self,
        interface: &str,
        stage: &str,
        messages: &[(Uuid, u64)],
        limit: Duration,
        is_verdict: bool,
    ) -> Result<Vec<StageOutcome>, CallError> {
        let messages = messages.iter().map(|&(id, sequence)| AwaitedMessage {
            message_id: crate::bytes_of(id),
            sequence,
        });
        let request = AwaitStageRequest {
            interface: interface.to_owned(),
            stage: stage.to_owned(),
            messages: messages.collect(),
            wait_ms: crate::pause_ms(limit),
            is_verdict,
        };
        let margin = if is_verdict {
            VERDICT_MARGIN
        } else {
            RESPONSE_MARGIN
        };
        let admin = self.admin().timeout(limit.saturating_add(margin));
        // Not sent as a read, because a read gets only a third of the timeout per attempt.
        let response = admin.call(AdminCallKind::Repeatable, request).await?;
        Ok(response.outcomes)
    }
}
