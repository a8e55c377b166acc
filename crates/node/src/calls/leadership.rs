//! Waits until this node is ready to serve as the leader, and builds the failures for calls that it cannot serve.

use crate::context::Context;
use crate::membership::NOT_A_MEMBER;
use crate::proposer::{LeadershipStatus, ProposeError, RunId};
use openraft::async_runtime::WatchReceiver;
use ordo_wire::status::Failure;
use ordo_wire::v1::Reason;
use std::time::Duration;

/// How long a call waits for a newly elected leader to apply the first entry of its term and open to clients.
const LEADER_OPEN_TIMEOUT: Duration = Duration::from_secs(1);

/// Checks that this node is the leader, waiting briefly if it was just elected. Returns the current run (series of
/// consecutively numbered proposals), and the first run of this period of leadership.
pub(crate) async fn require_leadership(context: &Context) -> Result<(RunId, RunId), Failure> {
    let mut leadership = context.proposer.leadership();
    let settled = leadership.wait_for(|leadership| *leadership != LeadershipStatus::Opening);
    let settled = tokio::time::timeout(LEADER_OPEN_TIMEOUT, settled).await;
    match settled {
        Ok(Ok(leadership)) => {
            let runs = leadership.run().zip(leadership.first_run());
            runs.ok_or_else(|| not_leader(context))
        }
        _ => Err(not_leader(context)),
    }
}

/// Builds the failure for a call to a node that is not the leader, with a redirect to the leader if one is known.
pub(crate) fn not_leader(context: &Context) -> Failure {
    let other = {
        let metrics = context.raft.metrics();
        let metrics = metrics.borrow_watched();
        if metrics.membership_config.nodes().next().is_none() {
            return Failure::new(Reason::NotInitialized, NOT_A_MEMBER);
        }
        let leader = metrics.current_leader;
        leader.filter(|leader| *leader != metrics.id)
    };
    context.cluster.redirect_to(other)
}

/// Converts a proposal's error to the failure of a call.
pub(crate) fn proposal_failure(context: &Context, error: ProposeError) -> Failure {
    match error {
        ProposeError::NotLeader {
            leader: Some(leader),
        } => context.cluster.redirect(Some(leader)),
        ProposeError::NotLeader { leader: None } | ProposeError::ShuttingDown => {
            not_leader(context)
        }
        ProposeError::RunEnded => run_ended(),
        ProposeError::Full { .. } => Failure::new(Reason::NodeFull, error.to_string())
            .retry_after(Duration::from_millis(200)),
        ProposeError::OutcomeUnknown => Failure::new(Reason::OutcomeUnknown, error.to_string()),
    }
}

/// Builds the failure that ends an ingest stream after a proposal was lost, because the stream's order can no longer be
/// guaranteed.
pub(crate) fn run_ended() -> Failure {
    let text =
        "an earlier proposal was lost: reconnect and resend from the first unacknowledged message";
    Failure::new(Reason::Superseded, text)
}

pub(crate) fn stopped(context: &Context) -> Failure {
    let hint = not_leader(context);
    Failure {
        text: "this node is shutting down".to_owned(),
        ..hint
    }
}
