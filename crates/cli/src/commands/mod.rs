//! One file per command.

use std::time::Duration;

use ordo_cli_support::shutdown;
use ordo_client::proto::ListInterfacesRequest;
use ordo_client::{Admin, CallError, Cluster};

use crate::output;

pub mod audit;
pub mod cancel;
pub mod cluster;
pub mod completions;
pub mod config;
pub mod consume;
pub mod delivery;
pub mod dlq;
pub mod exec;
pub mod gateway;
pub mod held;
pub mod interface;
pub mod message;
pub mod order;
pub mod produce;
pub mod resend;
pub mod resolve;
pub mod serve;
pub mod watch;
pub mod why;
pub mod work;

/// Time without an answer after which a person is told the reason.
const PATIENCE: Duration = Duration::from_secs(3);

/// Says on standard error if no leader can be reached, if no interface has the prefix, or if none of those has one of
/// the stages. A worker or a watch keeps waiting, since all of that may change.
fn explain_futile_wait(cluster: &Cluster, prefix: &str, stages: &[String]) {
    let admin = cluster.admin().timeout(PATIENCE);
    let (prefix, stages) = (prefix.to_owned(), stages.to_vec());
    tokio::spawn(async move {
        match missing(&admin, &prefix, stages).await {
            Ok(None) => {}
            Ok(Some(missing)) => output::note(&format!("waiting: {missing}")),
            Err(error) => output::note(&format!("waiting: {error}")),
        }
    });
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
        let configs = page.interfaces.iter().flat_map(|there| &there.config);
        for stage in configs.flat_map(|config| &config.stages) {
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
