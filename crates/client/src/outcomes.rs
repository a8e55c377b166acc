//! Lets a producer wait for a stage's outcome for the messages that it has sent.

use crate::admin::AdminCallKind;
use crate::cluster::Cluster;
use crate::error::CallError;
use ordo_wire::v1::{AwaitStageRequest, AwaitedMessage, StageOutcome};
use std::time::Duration;
use uuid::Uuid;

/// Time added to the call's timeout, for the node's response to arrive after its wait has ended.
const RESPONSE_MARGIN: Duration = Duration::from_millis(500);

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
        let messages = messages.iter().map(|&(id, sequence)| AwaitedMessage {
            message_id: crate::bytes_of(id),
            sequence,
        });
        let request = AwaitStageRequest {
            interface: interface.to_owned(),
            stage: stage.to_owned(),
            messages: messages.collect(),
            wait_ms: crate::pause_ms(limit),
        };
        let admin = self.admin().timeout(limit.saturating_add(RESPONSE_MARGIN));
        // Not sent as a read, because a read gets only a third of the timeout per attempt.
        let response = admin.call(AdminCallKind::Repeatable, request).await?;
        Ok(response.outcomes)
    }
}
