//! Waits for this node to lead, and names the failures of calls that it cannot serve as the leader.

use crate::context::Context;
use crate::membership::NOT_A_MEMBER;
use crate::proposer::{LeadershipStatus, ProposeError, RunId};
use openraft::async_runtime::WatchReceiver;
use ordo_wire::status::Failure;
use ordo_wire::v1::Reason;
use std::time::Duration;

/// Time that a call waits for a newly elected leader to open.
const OPENS_WITHIN: Duration = Duration::from_secs(1);

/// Waits until this node leads, if it is about to. Returns the run, and the first one of this lead.
pub(crate) async fn lead(context: &Context) -> Result<(RunId, RunId), Failure> {
    let mut leadership = context.proposer.leadership();
    let settled = leadership.wait_for(|leadership| *leadership != LeadershipStatus::Opening);
    let settled = tokio::time::timeout(OPENS_WITHIN, settled).await;
    match settled {
        Ok(Ok(leadership)) => {
            let runs = leadership.run().zip(leadership.first_run());
            runs.ok_or_else(|| not_leader(context))
        }
        _ => Err(not_leader(context)),
    }
}

/// The failure of a call to a node that does not lead, with a hint at the leader.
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
pub(crate) fn failed(context: &Context, error: ProposeError) -> Failure {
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

/// The failure of an ingest stream whose order can no longer be guaranteed.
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
