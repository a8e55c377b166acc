//! Runs repository operations on a separate thread, so that they do not slow down the node's runtime, which is
//! single-threaded on a small machine.

use super::BackupError;
use crate::backup_status::BackupStatus;
use crate::config::is_private_tmp;
use crate::context::Context;
use crate::identity::NodeIdentity;
use ordo_backup::{Repository, RepositoryWriter};
use ordo_storage::{WorkDriver, lower_priority};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread;
use std::time::Duration;
use tokio::runtime::{Builder, Handle};
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::AbortOnDropHandle;

/// Maximum number of blocking threads that one uploader uses for encryption and for writes to a directory. If the file
/// system hangs, each attempt ties up one thread.
const BLOCKING_THREADS_MAX: usize = 8;

/// A connection to the backup repository, with its own thread and async runtime. In a simulation, operations run on the
/// caller's task instead.
pub(super) struct Uploader {
    status: Arc<BackupStatus>,
    identity: Arc<NodeIdentity>,
    /// A repository to use instead of the configured one.
    repository_override: Option<Repository>,
    /// The repository's directory, if it must outlive this process and so must not be in systemd's private temporary
    /// directory.
    persistent_dir: Option<PathBuf>,
    /// The open connection. Dropped after a failure, so that the next operation reloads the credentials.
    writer: Option<RepositoryWriter>,
    /// The uploader's runtime, and a guard that stops the runtime's thread when dropped. The thread is not joined.
    runtime: Option<(Handle, DropGuard)>,
}

impl Uploader {
    pub(super) fn start(
        context: &Context,
        status: Arc<BackupStatus>,
        given: Option<Repository>,
        name: &str,
        niceness: i32,
    ) -> io::Result<Self> {
        let runtime = match context.store.driver() {
            WorkDriver::Threads => Some(spawn_runtime(name, niceness)?),
            WorkDriver::Tasks => None,
        };
        Ok(Self {
            status,
            identity: Arc::clone(&context.identity),
            persistent_dir: if given.is_none() {
                context.config.durable_backup_dir().map(PathBuf::from)
            } else {
                None
            },
            repository_override: given,
            writer: None,
            runtime,
        })
    }

    /// Drops the connection, so that the next operation reloads the credentials and encryption keys.
    pub(super) fn reopen(&mut self) {
        self.writer = None;
    }

    /// Runs `operation` on the repository directory of the cluster's current history. The operation is canceled after
    /// the timeout `within`, or when this future is dropped. Fails with `OtherHistory` if the history changed in the
    /// meantime.
    pub(super) async fn run<T, F>(
        &mut self,
        within: Duration,
        operation: impl FnOnce(RepositoryWriter) -> F + Send + 'static,
    ) -> Result<T, BackupError>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, BackupError>> + Send,
    {
        let no_cluster = || BackupError::NoLeader("this node has not joined a cluster".to_owned());
        let cluster_id = self.identity.cluster_id().ok_or_else(no_cluster)?;
        let history = self.status.history();
        let opened = self
            .writer
            .take()
            .filter(|writer| writer.directory().history() == history);
        let given = self.repository_override.clone();
        let config = self.status.config.clone();
        let lasting = self.persistent_dir.clone();
        let work = async move {
            let writer = match opened {
                Some(writer) => writer,
                None => {
                    if let Some(path) = lasting {
                        let vanishes = spawn_blocking(move || is_private_tmp(&path)).await;
                        if vanishes.map_err(|_| BackupError::Stopped)? {
                            return Err(BackupError::PrivateTmp(config.to.to_string()));
                        }
                    }
                    let repository =
                        given.map_or_else(|| Repository::open(&config.to, &config.s3), Ok)?;
                    let directory = repository.cluster(cluster_id).with_history(history);
                    directory.writer(config.load_recipients()?)
                }
            };
            let value = operation(writer.clone()).await?;
            Ok::<_, BackupError>((writer, value))
        };
        let runtime = self.runtime.as_ref().map(|(handle, _)| handle);
        let done = async {
            match runtime {
                Some(runtime) => AbortOnDropHandle::new(runtime.spawn(work))
                    .await
                    .map_err(|_| BackupError::Stopped)?,
                None => work.await,
            }
        };
        let done = timeout(within, done).await;
        let (writer, value) = done.map_err(|_| BackupError::TimedOut(within))??;
        self.writer = Some(writer);
        if self.status.history() == history {
            Ok(value)
        } else {
            Err(BackupError::OtherHistory)
        }
    }
}

fn spawn_runtime(name: &str, niceness: i32) -> io::Result<(Handle, DropGuard)> {
    // Build the runtime on the new thread. A runtime built here would be dropped in an async context if spawning
    // failed, which Tokio forbids.
    let (built, handle) = std::sync::mpsc::channel();
    let stop = CancellationToken::new();
    let stopped = stop.clone().cancelled_owned();
    let thread_name = name.to_owned();
    let run = move || {
        let runtime = Builder::new_current_thread()
            .enable_all()
            .thread_name(thread_name)
            .max_blocking_threads(BLOCKING_THREADS_MAX)
            .build();
        match runtime {
            Ok(runtime) => {
                let _ = built.send(Ok(runtime.handle().clone()));
                lower_priority(niceness);
                runtime.block_on(stopped);
                runtime.shutdown_background();
            }
            Err(error) => drop(built.send(Err(error))),
        }
    };
    thread::Builder::new().name(name.to_owned()).spawn(run)?;
    let handle = handle.recv().map_err(io::Error::other)??;
    Ok((handle, stop.drop_guard()))
}
