//! Background tasks for access control.

use crate::config::AccessMode;
use crate::context::Context;
use crate::log_throttle::LogThrottle;
use crate::recovery::Request;
use crate::services::first_admins;
use futures_util::future::join3;
use ordo_core::{AccessChange, ChangeAccess, Command, Operate, RecordAction, WallTime};
use ordo_storage::WorkDriver;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

const TICK: Duration = Duration::from_millis(400);
/// Minimum interval between confirmations that this node's tokens and role grants are current, as long as they succeed
/// and no caller is waiting. Each confirmation costs the leader a round of heartbeats.
const CONFIRM_EVERY: Duration = Duration::from_secs(1);
/// Timeout for this node to apply the log up to the index that the leader confirmed. A later confirmation would be too
/// old to be useful.
const APPLIED_WITHIN: Duration = Duration::from_secs(4);
/// Minimum interval between state flushes caused by changed tokens or role grants.
const FLUSH_EVERY: Duration = Duration::from_secs(5);
/// Number of buffered audit rows about denied calls at which no more are collected. Rows pile up while there is no
/// leader.
const UNSENT_ROWS_MAX: usize = 100;

/// Returns whether the access control tasks must run. False only for a simulated node with access control off, which
/// also has no data directory to check for recovery requests.
pub(super) fn is_needed(context: &Context) -> bool {
    context.gate.mode != AccessMode::Off || context.store.driver() == WorkDriver::Threads
}

/// Runs the access control loops until `stop` is canceled. The loops run concurrently, so that a timeout in one delays
/// no other.
pub(super) async fn run(context: Arc<Context>, stop: CancellationToken) {
    let context = &context;
    let enforcing = async {
        if context.gate.mode == AccessMode::Required {
            join3(recheck(context), confirm(context), flush(context)).await;
        }
    };
    let fetching = async {
        if let Some(verifier) = &context.gate.verifier {
            verifier.refresh_keys_forever(&context.peers.checks).await;
        }
    };
    stop.run_until_cancelled(join3(enforcing, fetching, submit(context)))
        .await;
}

async fn recheck(context: &Context) {
    loop {
        context.tick(TICK).await;
        context.gate.recheck_streams();
    }
}

/// Repeatedly confirms that this node has missed no revocation, by applying the log up to an index confirmed by the
/// leader. Heartbeats would not prove that: they may come from a leader without a quorum, and this node may be far
/// behind.
async fn confirm(context: &Context) {
    loop {
        let asked = Instant::now();
        let mut pause = Duration::ZERO;
        if let Ok(index) = context.forwarder().forward(Vec::new()).await {
            let wait = context.raft.wait(Some(APPLIED_WITHIN));
            if wait
                .applied_index_at_least(Some(index), "access")
                .await
                .is_ok()
            {
                context.gate.confirm(asked);
                pause = CONFIRM_EVERY;
            }
        }
        context.tick(TICK).await;
        while !context.gate.take_confirmation_request() && asked.elapsed() < pause {
            context.tick(TICK).await;
        }
    }
}

/// Flushes the state whenever tokens or role grants have changed. A node that restarts without a quorum applies nothing
/// beyond its last flush, and must still know who may ask for its status.
async fn flush(context: &Context) {
    let mut flushed = context.gate.access();
    loop {
        context.tick(TICK).await;
        let access = context.gate.access();
        // A failed save needs no handling here, because a storage failure stops the node.
        if !Arc::ptr_eq(&access, &flushed) && context.machine.save().await.is_ok() {
            flushed = access;
            sleep(FLUSH_EVERY).await;
        }
    }
}

/// Periodically commits this node's pending access control commands: the initial admins from the configuration, audit
/// rows that summarize denied calls, and a request for a recovery token.
async fn submit(context: &Context) {
    let mut rows = Vec::new();
    let mut throttle = LogThrottle::default();
    loop {
        context.tick(TICK).await;
        if let (Some(_), Some(command)) = (context.proposer.run(), first_admins(context)) {
            // A failure can be ignored, because the next tick proposes the command again until the state has an admin.
            let _ = timeout(APPLIED_WITHIN, context.proposer.propose_one(command)).await;
        }
        if rows.len() < UNSENT_ROWS_MAX {
            let denials = context.gate.take_denials(context.config.node_id);
            rows.extend(
                denials
                    .into_iter()
                    .map(|denial| denial_row(context, denial)),
            );
        }
        if !rows.is_empty() && context.forwarder().forward(rows.clone()).await.is_ok() {
            rows.clear();
        }
        if context.store.driver() == WorkDriver::Threads
            && let Err(error) = recover(context).await
            && throttle.may_log()
        {
            tracing::error!(error, "cannot carry out `ordo access recover`");
        }
    }
}

fn denial_row(context: &Context, (actor, detail): (String, String)) -> Command {
    let action = match context.gate.mode {
        AccessMode::Log => "would-deny",
        _ => "denied",
    };
    Command::RecordAction(RecordAction {
        actor,
        why: String::new(),
        action: action.to_owned(),
        interface: String::new(),
        detail,
    })
}

async fn recover(context: &Context) -> Result<(), String> {
    let data_dir = &context.config.data_dir;
    let gate = &context.gate;
    let Some(request) = Request::read(data_dir)
        .await
        .map_err(|error| error.to_string())?
    else {
        return Ok(());
    };
    // Remove the request file only once this node has applied the token, so that the operator can use the token on this
    // node immediately.
    if gate.access().token_with(&request.hash).is_some() {
        tracing::warn!(
            identity = request.identity,
            "an admin token was made for recovery"
        );
        return request
            .remove(data_dir)
            .await
            .map_err(|error| error.to_string());
    }
    let command = Command::Operate(Operate {
        actor: "system:recovery".to_owned(),
        why: format!(
            "requested in the data directory of node {}",
            context.config.node_id
        ),
        command: Box::new(Command::ChangeAccess(ChangeAccess {
            now: gate.now(),
            change: AccessChange::Recover {
                identity: request.identity,
                hash: request.hash,
                expires: WallTime(request.expires_at_ms),
            },
        })),
    });
    let committed = context.forwarder().forward(vec![command]).await;
    committed
        .map(drop)
        .map_err(|status| status.message().to_owned())
}
