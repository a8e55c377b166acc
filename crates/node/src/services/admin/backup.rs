//! The Backup service, which streams the files of a fresh snapshot to an admin's client. The client uploads them to the
//! repository.

use crate::access::Caller;
use crate::backup::BackupSnapshot;
use crate::calls::audit::Actor;
use crate::calls::leadership::{not_leader, stopped};
use crate::context::Context;
use crate::services::stream::{
    ResponseStream, Responses, end, frame_or_end, spawn, while_permitted,
};
use crate::transport::service::service;
use ordo_wire::request::quoted;
use ordo_wire::status::Failure;
use ordo_wire::v1::backup_service_server::BackupService;
use ordo_wire::v1::read_backup_response::Part;
use ordo_wire::v1::{self, Reason};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use tonic::{Request, Response, Status, Streaming};

/// Maximum number of backups that a node streams to clients concurrently.
const BACKUPS_MAX: usize = 2;
const CHUNK_BYTES: usize = 256 << 10;
/// How long a client may go without requesting or reading anything before its backup stream ends. The timeout is long
/// because the client may be retrying an upload.
const IDLE_MAX: Duration = Duration::from_secs(600);

/// Implements [`BackupService`].
pub(crate) struct BackupHandler {
    context: Arc<Context>,
    slots: Arc<Semaphore>,
    /// Limits the file reads of backups. The semaphore is separate so that backups do not use up the permits for client
    /// queries.
    readers: Arc<Semaphore>,
}

impl BackupHandler {
    pub(crate) fn new(context: Arc<Context>) -> Self {
        Self {
            context,
            slots: Arc::new(Semaphore::new(BACKUPS_MAX)),
            readers: Arc::new(Semaphore::new(BACKUPS_MAX)),
        }
    }

    /// Commits the backup's audit row through the leader, and returns a log index at or after that row.
    async fn record(&self, actor: &Actor) -> Result<u64, Failure> {
        let node_id = self.context.config.node_id;
        let detail = format!("the whole state, from node {node_id}");
        let row = actor.audit_command("backup", "", detail);
        let committed = self.context.forwarder().forward(vec![row]).await;
        committed.map_err(|status| match not_leader(&self.context) {
            failure if failure.reason == Reason::NotInitialized => failure,
            _ => {
                let text = format!(
                    "node {node_id} cannot commit the audit row for a backup: {}; check `ordo cluster status`",
                    status.message()
                );
                Failure::new(Reason::Backup, text)
            }
        })
    }
}

service! {
    impl BackupService for BackupHandler {
        type ReadBackupStream = ResponseStream<v1::ReadBackupResponse>;
        fn read_backup(Streaming<v1::ReadBackupRequest>) -> ResponseStream<v1::ReadBackupResponse>;
    }
}

impl BackupHandler {
    async fn read_backup(
        &self,
        request: Request<Streaming<v1::ReadBackupRequest>>,
    ) -> Result<Response<ResponseStream<v1::ReadBackupResponse>>, Status> {
        let caller = Caller::of(&request);
        let actor = Actor::of(&request)?;
        let requests = request.into_inner();
        let slot = Arc::clone(&self.slots).try_acquire_owned().map_err(|_| {
            let text = format!(
                "node {} already serves {BACKUPS_MAX} backups; retry when one has ended",
                self.context.config.node_id
            );
            Failure::new(Reason::Backup, text)
        })?;
        let index = self.record(&actor).await?;
        Ok(spawn(|responses| {
            let sender = BackupStreamTask {
                context: Arc::clone(&self.context),
                readers: Arc::clone(&self.readers),
                responses,
                _slot: slot,
            };
            sender.run(caller, index, requests)
        }))
    }
}

/// The task that serves one `ReadBackup` stream.
struct BackupStreamTask {
    context: Arc<Context>,
    readers: Arc<Semaphore>,
    responses: Responses<v1::ReadBackupResponse>,
    _slot: OwnedSemaphorePermit,
}

impl BackupStreamTask {
    async fn run(self, caller: Caller, index: u64, requests: Streaming<v1::ReadBackupRequest>) {
        let _open = self.context.metrics.stream("backup");
        let serve = while_permitted(&caller, self.serve(index, requests));
        let failure = match self.context.stop.run_until_cancelled(serve).await {
            Some(Ok(Ok(()))) => return,
            Some(Ok(Err(failure)) | Err(failure)) => failure,
            None => stopped(&self.context),
        };
        end(&self.responses, &failure).await;
    }

    /// Sends the snapshot's list of files, and then each file that the client requests, until the client closes its
    /// side of the stream.
    async fn serve(
        &self,
        index: u64,
        mut requests: Streaming<v1::ReadBackupRequest>,
    ) -> Result<(), Failure> {
        let snapshot = BackupSnapshot::take(&self.context, index).await;
        let snapshot = Arc::new(snapshot.map_err(|error| self.failed(error))?);
        self.send(Part::Snapshot(snapshot.description.clone()))
            .await?;
        loop {
            let request = timeout(IDLE_MAX, requests.message()).await;
            let request = request.map_err(|_| self.idle())?;
            match frame_or_end(request, &self.responses).await {
                Some(request) => self.send_file(&snapshot, &request.file).await?,
                None => return Ok(()),
            }
        }
    }

    async fn send_file(&self, snapshot: &Arc<BackupSnapshot>, name: &str) -> Result<(), Failure> {
        let file = snapshot.file(name).ok_or_else(|| {
            let text = format!(
                "file is {}; allowed: a name from the snapshot's list",
                quoted(name)
            );
            Failure::field("file", text)
        })?;
        let mut offset = 0;
        loop {
            let from = Arc::clone(snapshot);
            let wanted = file.clone();
            let read = self.context.read_store_as(&self.readers, move |_| {
                from.read_at(&wanted, offset, CHUNK_BYTES)
            });
            let data = read.await.ok_or_else(|| stopped(&self.context))?;
            let data = data.map_err(|error| self.failed(error))?;
            offset += data.len() as u64;
            let last = offset == file.bytes;
            self.send(Part::Chunk(v1::BackupChunk { data, last }))
                .await?;
            if last {
                return Ok(());
            }
        }
    }

    async fn send(&self, part: Part) -> Result<(), Failure> {
        let response = v1::ReadBackupResponse { part: Some(part) };
        match timeout(IDLE_MAX, self.responses.send(Ok(response))).await {
            Ok(sent) => sent.map_err(|_| self.failed("the caller has left")),
            Err(_) => Err(self.idle()),
        }
    }

    fn idle(&self) -> Failure {
        let minutes = IDLE_MAX.as_secs() / 60;
        self.failed(format!("the caller read nothing for {minutes} minutes"))
    }

    fn failed(&self, why: impl std::fmt::Display) -> Failure {
        let node_id = self.context.config.node_id;
        let text = format!("node {node_id} cannot serve the backup: {why}");
        Failure::new(Reason::Backup, text)
    }
}
