//! Stops a node.

use super::servers::Servers;
use super::storage::Threads;
use super::{ServeHandle, storage_failed};
use crate::error::ServeError;
use openraft::async_runtime::WatchReceiver;
use ordo_storage::wait_before_exit;
use std::future::pending;
use std::pin::pin;
use std::time::Duration;
use tokio::runtime::Runtime;
use tokio::time::timeout;

/// Time that another node has to take over leadership.
const TRANSFER_WITHIN: Duration = Duration::from_secs(3);
/// Time that streams and calls have to end.
const DRAIN_WITHIN: Duration = Duration::from_secs(6);
/// Time that consensus has to end.
const RAFT_WITHIN: Duration = Duration::from_secs(5);
/// Time that the task behind a connection has to notice that it is closed.
const CUT_WITHIN: Duration = Duration::from_secs(1);
/// Time that blocking work has to end, after everything else has.
const RUNTIME_WITHIN: Duration = Duration::from_secs(5);

/// Shuts `runtime` down after [`serve`](super::serve), whatever its result, and waits until the state is closed: to be
/// called before `main` returns (see [`wait_before_exit`]).
pub fn leave(runtime: Runtime) {
    runtime.shutdown_timeout(RUNTIME_WITHIN);
    if !wait_before_exit() {
        tracing::warn!("the state is still being read; the process ends without closing it");
    }
}

impl ServeHandle {
    /// Waits for a failure that the node can't survive: a disk that refuses, damage, a stopped server or consensus.
    pub async fn failed(&mut self) -> ServeError {
        let Servers {
            tasks, peer_task, ..
        } = &mut self.servers;
        let mut tasks_failed = pin!(async {
            tokio::select! {
                biased;
                error = Self::next_failure(&mut tasks.0) => error,
                error = Self::next_failure(&mut peer_task.0) => error,
            }
        });
        tokio::select! {
            biased;
            // The store can also go away without a failure; what else went away shows in the tasks.
            Ok(error) = &mut self.failure => error,
            error = &mut tasks_failed => match error {
                // If the disk stopped consensus, the disk's own error explains it better.
                error @ (ServeError::Raft(_) | ServeError::Storage(_)) => {
                    let log = self.log.failure().map(storage_failed);
                    log.or_else(|| self.failure.try_recv().ok()).unwrap_or(error)
                }
                error => error,
            },
        }
    }

    async fn next_failure(tasks: &mut tokio::task::JoinSet<Result<(), ServeError>>) -> ServeError {
        loop {
            match tasks.join_next().await {
                Some(Ok(Ok(()))) => {}
                Some(Ok(Err(error))) => return error,
                Some(Err(error)) => {
                    return ServeError::Server {
                        server: "node's own",
                        error: error.to_string(),
                    };
                }
                None => return pending().await,
            }
        }
    }

    /// Stops the node in good order: leadership goes to another node, streams end, and work in progress reaches the
    /// disk.
    ///
    /// # Errors
    /// When the disk refuses at the end; nothing acknowledged is lost even then.
    pub async fn shutdown(mut self) -> Result<(), ServeError> {
        tracing::info!("this node is stopping");
        self.context.stopping.cancel();
        if self.context.raft.is_leader() {
            match timeout(TRANSFER_WITHIN, self.context.cluster.transfer(None)).await {
                Ok(Ok(leader)) => tracing::info!(node_id = leader, "leadership was handed over"),
                Ok(Err(failure)) => {
                    tracing::info!("leadership was not handed over: {}", failure.text)
                }
                Err(_) => {
                    tracing::warn!(
                        "leadership was not handed over in time: the other nodes will elect a leader"
                    )
                }
            }
        }
        self.context.stop.cancel();
        self.servers.closing.cancel();
        let tasks = &mut self.servers.tasks.0;
        let drained = async { while tasks.join_next().await.is_some() {} };
        if timeout(DRAIN_WITHIN, drained).await.is_err() {
            tracing::info!("some connections did not end in time and are closed");
        }
        self.end().await
    }

    /// Stops at once, as after a failure, without a transfer of leadership and without waiting.
    pub async fn abandon(self) {
        self.context.stop.cancel();
        self.servers.closing.cancel();
        if let Err(error) = self.end().await {
            tracing::debug!(%error, "after the failure");
        }
    }

    async fn end(mut self) -> Result<(), ServeError> {
        self.servers.tasks.0.shutdown().await;
        // A failure here either ended the node already, or no longer matters.
        let _ = timeout(RAFT_WITHIN, self.context.raft.shutdown()).await;
        self.servers.peers_closing.cancel();
        self.servers.peer_task.0.shutdown().await;
        for open in self.servers.open {
            open.cut(CUT_WITHIN).await;
        }
        let flushed = self.context.machine.stop().await.map_err(storage_failed);
        let failure = self.log.failure();
        drop(self.context);
        self.log.close();
        let ended = self.threads.map_or(Ok(()), Threads::join);
        flushed.and(ended)?;
        failure.map_or(Ok(()), |error| Err(storage_failed(error)))
    }

    /// Returns true if this node leads; for tests.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.context.raft.is_leader()
    }

    /// The state shared by the services; for tests.
    #[must_use]
    pub fn context(&self) -> &std::sync::Arc<crate::context::Context> {
        &self.context
    }

    /// This node's current term; for tests.
    #[must_use]
    pub fn term(&self) -> u64 {
        self.context.raft.metrics().borrow_watched().current_term
    }
}
