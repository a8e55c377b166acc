//! Restarts a node within the same process as part of a rebuild. The new start deletes the node's data.

use super::{Seams, ServeHandle, start};
use crate::config::Config;
use crate::error::ServeError;
use crate::identity::IdentityError;
use ordo_storage::wait_until_closed;
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

/// Timeout for the stopped node's tasks and threads to release the state store, the data directory and the ports.
const RELEASED_WITHIN: Duration = Duration::from_secs(30);
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// Stops `node` and starts a new instance with the same configuration. If that fails, the rebuild continues when the
/// process is next started.
pub(super) async fn restart(node: ServeHandle) -> Result<ServeHandle, ServeError> {
    let config = Config::clone(&node.context.config);
    tracing::warn!("this node stops and starts again to be rebuilt");
    node.abandon().await;
    let until = Instant::now() + RELEASED_WITHIN;
    let closed = spawn_blocking(|| wait_until_closed(RELEASED_WITHIN)).await;
    if !closed.unwrap_or(false) {
        return Err(ServeError::Server {
            server: "node's own",
            error: "its state is still in use; start the node again to continue its rebuild"
                .to_owned(),
        });
    }
    loop {
        match start(config.clone(), Seams::default()).await {
            Err(ServeError::Identity(IdentityError::InUse(_)) | ServeError::Listen { .. })
                if Instant::now() < until =>
            {
                sleep(RETRY_DELAY).await;
            }
            started => return started,
        }
    }
}
