//! Shuts a node down, gracefully or after a fatal failure.

use super::servers::Servers;
use super::storage::Threads;
use super::{ServeHandle, auto_raise, storage_failed};
use crate::error::ServeError;
use openraft::async_runtime::WatchReceiver;
use ordo_storage::wait_before_exit;
use std::future::pending;
use std::pin::pin;
use std::time::Duration;
use tokio::runtime::Runtime;
use tokio::time::timeout;

/// Timeout for the leadership transfer during a graceful shutdown.
const TRANSFER_WITHIN: Duration = Duration::from_secs(3);
/// Timeout for open streams and calls to finish during a graceful shutdown.
const DRAIN_WITHIN: Duration = Duration::from_secs(6);
/// Timeout for openraft to shut down.
const RAFT_WITHIN: Duration = Duration::from_secs(5);
/// Timeout for connection tasks to exit after their connections are forcibly closed.
const CLOSE_WITHIN: Duration = Duration::from_secs(1);
/// Timeout for the runtime's blocking tasks to finish, as the last step of a shutdown.
const RUNTIME_WITHIN: Duration = Duration::from_secs(5);

/// Shuts `runtime` down and waits until the state store is closed (see [`wait_before_exit`]). Call this after
/// [`serve`](super::serve), whatever the result, and before `main` returns.
pub fn shut_down_runtime(runtime: Runtime) {
    runtime.shutdown_timeout(RUNTIME_WITHIN);
    if !wait_before_exit() {
        tracing::warn!("the state is still being read; the process ends without closing it");
    }
}

impl ServeHandle {
    /// Waits for a fatal failure of the node: a disk error, damaged data, or a server or Raft that has stopped.
    pub async fn wait_for_failure(&mut self) -> ServeError {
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
            // This channel also closes without an error if the store is dropped. The failing task then reports the
            // cause.
            Ok(error) = &mut self.failure => error,
            error = &mut tasks_failed => match error {
                // If a disk error stopped Raft, report the disk's error, which is more informative.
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

    /// Stops the node gracefully: transfers leadership, ends the streams, and flushes work in progress to disk.
    ///
    /// # Errors
    /// If the final writes to disk fail. No acknowledged data is lost even then.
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

    /// Stops the node immediately, as after a failure, without transferring leadership or draining calls.
    pub async fn abandon(self) {
        self.context.stop.cancel();
        self.servers.closing.cancel();
        if let Err(error) = self.end().await {
            tracing::debug!(%error, "after the failure");
        }
    }

    async fn end(mut self) -> Result<(), ServeError> {
        self.servers.tasks.0.shutdown().await;
        // An error here has either been reported as the node's failure already, or no longer matters.
        let _ = timeout(RAFT_WITHIN, self.context.raft.shutdown()).await;
        self.servers.peers_closing.cancel();
        self.servers.peer_task.0.shutdown().await;
        for open in self.servers.open {
            open.close_all(CLOSE_WITHIN).await;
        }
        let flushed = self.context.machine.stop().await.map_err(storage_failed);
        let failure = self.log.failure();
        if self.threads.is_some() {
            let term = auto_raise::stored::term_of(&self.log);
            auto_raise::stored::record_stop(&self.context.config.data_dir, term);
        }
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

    /// Returns the context shared by the services; for tests.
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
