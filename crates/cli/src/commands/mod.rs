//! One file per command.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use ordo_cli_support::shutdown;
use ordo_client::proto::ListInterfacesRequest;
use ordo_client::{Admin, CallError, Cluster, Reason};
use ordo_model::refused;
use ordo_wire::status::Failure;

use crate::output;

pub use ordo_model::now_ms;
pub use ordo_model::query::require_interfaces;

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

/// Time without an answer after which the reason is printed.
const PATIENCE: Duration = Duration::from_secs(3);

/// Time since 1970, by this machine's clock.
fn now() -> Duration {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
}

/// The error for an action that needs contents which a node has withheld.
pub fn needs_reader(action: &str) -> anyhow::Error {
    let text = format!(
        "{action} needs the role `reader` on the interface; an admin can add it with `ordo access grant`"
    );
    refused(Failure::new(Reason::PermissionDenied, text)).into()
}

/// Returns true if a node and this client do not accept each other's TLS settings. Streams would retry that silently.
fn is_refused_handshake(error: &CallError) -> bool {
    error.refusal().is_about_credentials() && error.refusal().reason == Reason::Unspecified
}

/// Says on standard error if no leader can be reached, if no interface has the prefix, or if none of those has one of
/// the stages. A worker or a watch keeps waiting, since all of that may change. Resolves only if a handshake is refused.
async fn explain_futile_wait(cluster: &Cluster, prefix: String, stages: Vec<String>) -> CallError {
    match missing(&cluster.admin().timeout(PATIENCE), &prefix, stages).await {
        Ok(None) => {}
        Ok(Some(missing)) => output::note(&format!("waiting: {missing}")),
        Err(error) if is_refused_handshake(&error) => return error,
        // The command's own stream finds out whether it is denied too.
        Err(error) if error.refusal().is_about_credentials() => {}
        Err(error) => output::note(&format!("waiting: {error}")),
    }
    std::future::pending().await
}

async fn missing(
    admin: &Admin,
    prefix: &str,
    mut stages: Vec<String>,
) -> Result<Option<String>, CallError> {
    let mut request = ListInterfacesRequest {
        prefix: prefix.to_owned(),
        // The first interface usually settles it.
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
