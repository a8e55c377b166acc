//! Waits for what a stage makes of messages that a producer has sent.

use crate::admin::{Kind, needs_version};
use crate::cluster::Cluster;
use crate::error::CallError;
use ordo_wire::v1::{AwaitStageRequest, AwaitedMessage, StageOutcome};
use std::time::Duration;
use uuid::Uuid;

/// Time for the response of a node whose wait is over.
const RESPONDS_WITHIN: Duration = Duration::from_millis(500);

impl Cluster {
    /// Waits until messages have left a stage, for at most `limit` and half a second. Returns one outcome for each
    /// message, in order. A message is named by the id under which it was sent and the sequence that it got.
    ///
    /// The call takes up to 1,000 messages and a `limit` of up to a minute, and follows a change of the leader. It does
    /// not wait for a stage that is paused, suspended or without workers. The role `producer` suffices.
    ///
    /// # Errors
    /// See [`CallError`]. Nodes before version 0.8 refuse the call as unimplemented.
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
        let admin = self.admin().timeout(limit.saturating_add(RESPONDS_WITHIN));
        // A read would get only a third of the time on each node.
        let response = admin.call(Kind::Repeatable, request).await;
        let explain = |error| needs_version(error, "waiting for a stage", "0.8", "upgrade them");
        Ok(response.map_err(explain)?.outcomes)
    }
}
