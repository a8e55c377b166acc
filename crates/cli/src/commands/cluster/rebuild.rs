//! `ordo cluster rebuild`: replaces a node's data with a copy from the leader.

use std::time::Duration;

use anyhow::{Error, Result};
use clap::builder::NonEmptyStringValueParser;
use ordo_client::proto::{RebuildNodeRequest, RebuildStep};
use ordo_client::{Admin, CallError};
use serde_json::json;
use tokio::time::Instant;

use super::RetryPacer;
use crate::exit::{Exit, UnavailableError};
use crate::output::Output;

/// Time limit for a whole rebuild, unless `--timeout` is longer. The node has to receive the entire state.
const REBUILT_WITHIN: Duration = Duration::from_secs(3_600);
/// How long the node may be unreachable while deleting its data and restarting, unless `--timeout` is longer.
const RESTARTED_WITHIN: Duration = Duration::from_secs(120);

#[derive(Debug, clap::Args)]
pub struct Args {
    /// The node's id.
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    node_id: u64,
    /// Rebuild the node although it has not diverged.
    #[arg(long)]
    force: bool,
    /// The node's address for other nodes, as host:port. Needed only if an interrupted rebuild has left the node out of
    /// the membership and the leader's configuration does not list it.
    #[arg(long, value_name = "ADDR", value_parser = NonEmptyStringValueParser::new())]
    peer: Option<String>,
}

pub async fn run(admin: &Admin, args: Args, timeout: Duration, output: Output) -> Result<()> {
    let node_id = args.node_id;
    let mut request = RebuildNodeRequest {
        node_id,
        force: args.force,
        continue_only: false,
        peer_address: args.peer.unwrap_or_default(),
    };
    let voter = poll_until_rebuilt(admin, &mut request, timeout).await.map_err(|error| {
        if request.continue_only {
error.context(format!(
                "the rebuild is not finished; run `ordo cluster rebuild {node_id}` again to continue it"
            ))
} else {
error
}
    })?;
    let role = if voter { "voter" } else { "learner" };
    output.done(
        &format!("node {node_id} was rebuilt and is a {role} again"),
        &json!({ "node_id": node_id, "rebuilt": true, "role": role }),
    )
}

/// Polls the leader until the rebuild is done, and prints each new reason for waiting. Returns true if the rebuilt node
/// is a voter.
async fn poll_until_rebuilt(
    admin: &Admin,
    request: &mut RebuildNodeRequest,
    timeout: Duration,
) -> Result<bool> {
    let node_id = request.node_id;
    let began = Instant::now();
    let time_max = timeout.max(REBUILT_WITHIN);
    let mut retry_until = began + timeout;
    let mut waiting = RetryPacer::default();
    while began.elapsed() < time_max {
        let reason = match admin.rebuild_node(request.clone()).await {
            Ok(response) => {
                let step = response.step();
                request.continue_only = true;
                request.peer_address = response.peer_address;
                retry_until = Instant::now() + timeout.max(RESTARTED_WITHIN);
                match step {
                    RebuildStep::Done => return Ok(response.voter),
                    RebuildStep::Dropping => format!("node {node_id} drops its data"),
                    _ => format!("node {node_id} catches up"),
                }
            }
            Err(error) => {
                let is_unknown = matches!(error, CallError::OutcomeUnknown(_));
                let text = error.refusal().text.clone();
                let error = anyhow::Error::from(error);
                let may_pass = is_unknown || Exit::of(&error) == Exit::Unavailable;
                if !may_pass || Instant::now() >= retry_until {
                    return Err(error);
                }
                text
            }
        };
        waiting.pause(reason).await;
    }
    let text = format!(
        "still waiting after {} s: {}",
        time_max.as_secs(),
        waiting.reason
    );
    Err(Error::from(UnavailableError(text)))
}
