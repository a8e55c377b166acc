//! The implementations of the commands, one module for each, and the helpers that they share.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use ordo_cli_support::shutdown;
use ordo_client::proto::ListInterfacesRequest;
use ordo_client::{Admin, CallError, Cluster, Reason};
use ordo_operations::refused;
use ordo_wire::status::Failure;

use crate::output;

pub use ordo_operations::now_ms;
pub use ordo_operations::query::require_interfaces;

pub mod access;
pub mod apply;
pub mod audit;
pub mod backup;
pub mod cancel;
pub mod cert;
pub mod clients;
pub mod cluster;
pub mod completions;
pub mod config;
pub mod consume;
pub mod context;
mod controls;
pub mod delivery;
pub mod dev;
pub mod dlq;
mod edit;
pub mod exec;
mod expected;
pub mod gateway;
pub mod held;
pub mod interface;
pub mod manpages;
pub mod message;
mod names;
pub mod order;
mod planned;
pub mod produce;
pub mod repair;
pub mod resend;
pub mod resolve;
pub mod restore;
pub mod serve;
pub mod status;
pub mod token;
pub mod watch;
pub mod web;
pub mod why;
pub mod work;

/// How long a command waits for a response before printing the reason for the delay. Also the timeout of the call that
/// looks up the reason.
const EXPLAIN_WAIT_AFTER: Duration = Duration::from_secs(3);

/// Returns the time since the Unix epoch, by this machine's clock.
fn now() -> Duration {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
}

/// Builds the permission error for an action that needs message contents, which the node withheld because the caller
/// lacks the role `reader`.
pub fn needs_reader(action: &str) -> anyhow::Error {
    let text = format!(
        "{action} needs the role `reader` on the interface; an admin can add it with `ordo access grant`"
    );
    refused(Failure::new(Reason::PermissionDenied, text)).into()
}

/// Returns true if the call failed because the TLS handshake between this client and a node was refused. Streams would
/// retry such a failure silently.
fn is_refused_handshake(error: &CallError) -> bool {
    error.refusal().is_about_credentials() && error.refusal().reason == Reason::Unspecified
}

/// Prints a note to standard error if a worker or watch has nothing to wait for: no leader is reachable, no interface
/// has `prefix`, or one of `stages` exists on no such interface. The command keeps waiting, because any of these may
/// change. The future resolves only if the TLS handshake is refused.
async fn explain_futile_wait(cluster: &Cluster, prefix: String, stages: Vec<String>) -> CallError {
    match describe_missing(
        &cluster.admin().timeout(EXPLAIN_WAIT_AFTER),
        &prefix,
        stages,
    )
    .await
    {
        Ok(None) => {}
        Ok(Some(missing)) => output::note(&format!("waiting: {missing}")),
        Err(error) if is_refused_handshake(&error) => return error,
        // The denial may apply only to this call, which merely checks what is missing. The command's own stream reports
        // a denial if it gets one too.
        Err(error) if error.refusal().is_about_credentials() => {}
        Err(error) => output::note(&format!("waiting: {error}")),
    }
    std::future::pending().await
}

/// Describes what is still missing: an interface whose name has `prefix`, or those of `stages` that no such interface
/// has. Returns `None` if nothing is missing.
async fn describe_missing(
    admin: &Admin,
    prefix: &str,
    mut stages: Vec<String>,
) -> Result<Option<String>, CallError> {
    let mut request = ListInterfacesRequest {
        prefix: prefix.to_owned(),
        // Fetch only one interface at first, because it usually has all the stages.
        limit: 1,
        ..ListInterfacesRequest::default()
    };
    loop {
        let page = admin.list_interfaces(request.clone()).await?;
        let configs = page
            .interfaces
            .iter()
            .flat_map(|interface| &interface.config);
        for stage in configs.flat_map(|config| &config.stages) {
            stages.retain(|name| *name != stage.name);
        }
        for stage in page
            .interfaces
            .iter()
            .flat_map(|interface| &interface.removed_stages)
        {
            stages.retain(|name| *name != stage.name);
        }
        let among = match prefix {
            "" => String::new(),
            prefix => format!(" beginning with {prefix:?}"),
        };
        match page.interfaces.last() {
            None if request.after.is_empty() => {
                return Ok(Some(format!("there is no interface{among} yet")));
            }
            _ if stages.is_empty() => return Ok(None),
            Some(last) if page.more => (request.after, request.limit) = (last.name.clone(), 0),
            _ => {
                return Ok(Some(format!(
                    "no interface{among} has stage {} yet",
                    stages.join(" or ")
                )));
            }
        }
    }
}
