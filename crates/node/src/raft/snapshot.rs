//! Transfers a snapshot, which is a directory of files, between nodes in checksummed chunks.
//!
//! ```text
//! sender    head, manifest, resume ──►          receiver reads what it has of the manifest's files
//!                                  ◄── held
//!           what is missing, end   ──►
//!                                  ◄── progress, …, vote: installed
//! ```
//! A transfer has no overall time limit, only an inactivity timeout: the receiver keeps reporting its progress until
//! the installation ends. An interrupted transfer resumes where it stopped.
//!
//! Files are read and written on dedicated threads, so that a large snapshot does not delay the log.

#[cfg(test)]
mod tests;

use futures_util::{Stream, StreamExt};
use ordo_storage::{
    ExistingFilePrefix, ReceivedSnapshot, Snapshot, SnapshotChunk, SnapshotDirectory,
    SnapshotReader, SnapshotReceiver, StateStore, StoreError, WorkDriver,
};
use ordo_wire::internal::v1 as proto;
use proto::install_snapshot_request::Part;
use proto::{InstallSnapshotRequest, InstallSnapshotResponse};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{MissedTickBehavior, interval, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

/// Size of a snapshot chunk in bytes. Small enough that, even on a slow link, a chunk arrives before the connection's
/// keep-alive check.
const CHUNK_BYTES: usize = 256 * 1024;
/// Maximum number of chunks that the sender prefetches, and that the receiver buffers before writing.
const BUFFERED_CHUNKS_MAX: usize = 16;
/// Interval between the receiver's progress reports. Shorter than the idle time after which a connection is pinged,
/// because a ping would queue behind the chunks in flight.
const PROGRESS_REPORT_EVERY: Duration = Duration::from_millis(500);
/// Capacity of the receiver's queue of responses to the snapshot's sender.
pub(crate) const ANSWERS_WAITING: usize = 4;

/// Channel on which the receiver of a snapshot queues its responses.
pub(crate) type SnapshotResponses = mpsc::Sender<Result<InstallSnapshotResponse, Status>>;

/// Starts reading the snapshot in `directory` for sending. Returns the stream of parts, and a channel on which the
/// caller must pass the list of files that the receiver already holds. If a file cannot be read, the stream ends early
/// and the receiver rejects the snapshot.
pub(crate) fn send(
    store: StateStore,
    directory: SnapshotDirectory,
    head: proto::SnapshotHead,
    driver: WorkDriver,
) -> (
    ReceiverStream<InstallSnapshotRequest>,
    oneshot::Sender<Vec<ExistingFilePrefix>>,
) {
    let (sender, receiver) = mpsc::channel(BUFFERED_CHUNKS_MAX);
    let (tell_held, held) = oneshot::channel();
    let sending = SnapshotPartSender { sender, held };
    driver.spawn("snapshot-send", async move {
        let directory_name = directory.path.display();
        match sending.run(&directory, head).await {
            Ok(()) => {}
            // A newer snapshot may have replaced this one on disk. openraft retries.
            Err(SendError::Store(error)) => {
                tracing::warn!(%error, folder = %directory_name, "the snapshot was not sent completely");
                store.snapshot_unreadable(&error);
            }
            // Log only at debug level: the caller that reads the responses reports the cause, and openraft retries
            // every few seconds.
            Err(error @ SendError::GivenUp) => {
                tracing::debug!(%error, folder = %directory_name, "the snapshot was not sent completely");
            }
        }
    });
    (ReceiverStream::new(receiver), tell_held)
}

/// Reads the receiver's responses until the snapshot is installed, and returns the receiver's vote. Passes the list of
/// files that the receiver already holds to `held`. Fails if no response arrives for `silence`.
pub(crate) async fn await_installation(
    mut answers: impl Stream<Item = Result<InstallSnapshotResponse, Status>> + Unpin,
    held: oneshot::Sender<Vec<ExistingFilePrefix>>,
    silence: Duration,
) -> Result<proto::Vote, Status> {
    let mut held = Some(held);
    loop {
        let Ok(answer) = timeout(silence, answers.next()).await else {
            return Err(inactivity_error("receiver", silence));
        };
        let answer =
            answer.unwrap_or_else(|| Err(Status::aborted("it ended without an answer")))?;
        if let Some(files) = answer.held
            && let Some(held) = held.take()
        {
            let files = files.files.into_iter();
            let files = files
                .map(|proto::SnapshotHeldFile { file, bytes }| ExistingFilePrefix { file, bytes });
            // The channel is closed if the sending task could not read a file. The receiver then responds with an
            // error.
            let _ = held.send(files.collect());
        }
        if let Some(vote) = answer.vote {
            return Ok(vote);
        }
    }
}

/// Returns the error for a transfer in which `who` ("sender" or "receiver") made no progress for `silence`.
pub(crate) fn inactivity_error(who: &str, silence: Duration) -> Status {
    let seconds = silence.as_secs_f64();
    Status::deadline_exceeded(format!(
        "the {who} of the snapshot made no progress for {seconds} s"
    ))
}

struct SnapshotPartSender {
    sender: mpsc::Sender<InstallSnapshotRequest>,
    held: oneshot::Receiver<Vec<ExistingFilePrefix>>,
}

#[derive(Debug, thiserror::Error)]
enum SendError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("the transfer was abandoned")]
    GivenUp,
}

impl SnapshotPartSender {
    async fn run(
        mut self,
        directory: &SnapshotDirectory,
        head: proto::SnapshotHead,
    ) -> Result<(), SendError> {
        let mut reader = SnapshotReader::open(directory)?;
        self.part(Part::Head(head)).await?;
        let mut asked = false;
        loop {
            if reader.is_past_manifest() && !asked {
                asked = true;
                self.part(Part::Resume(proto::SnapshotResume {})).await?;
                let held = (&mut self.held).await.map_err(|_| SendError::GivenUp)?;
                reader.skip_existing(&held)?;
            }
            let Some(chunk) = reader.next_chunk(CHUNK_BYTES)? else {
                break;
            };
            let SnapshotChunk {
                file,
                offset,
                data,
                crc32c,
            } = chunk;
            self.part(Part::Chunk(proto::SnapshotChunk {
                file,
                offset,
                data,
                crc32c,
            }))
            .await?;
        }
        self.part(Part::End(proto::SnapshotEnd {
            files: reader.files(),
            bytes: reader.bytes(),
        }))
        .await
    }

    async fn part(&self, part: Part) -> Result<(), SendError> {
        let request = InstallSnapshotRequest { part: Some(part) };
        let sent = self.sender.send(request).await;
        sent.map_err(|_| SendError::GivenUp)
    }
}

/// Receives the parts of a snapshot that follow the header, and passes the snapshot to `install`. Sends progress
/// reports and then the result to `answers`. Fails if the sender is silent for `silence` while this node makes no
/// progress either.
pub(crate) async fn receive<P, I>(
    store: StateStore,
    parts: P,
    answers: SnapshotResponses,
    silence: Duration,
    install: impl FnOnce(Snapshot) -> I,
) where
    P: Stream<Item = Result<InstallSnapshotRequest, Status>> + Unpin,
    I: Future<Output = Result<proto::Vote, Status>>,
{
    let to_sender = answers.clone();
    let work = async {
        let received = receive_parts(&store, parts, answers.clone(), silence).await?;
        install(received.snapshot.clone()).await
    };
    tokio::pin!(work);
    let mut ticks = interval(PROGRESS_REPORT_EVERY.min(silence / 4));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut last = store.snapshot_progress();
    loop {
        tokio::select! {
            biased;
            result = &mut work => {
                let answer = result.map(|vote| InstallSnapshotResponse {
                    vote: Some(vote),
                    ..InstallSnapshotResponse::default()
                });
                // If the sender has disconnected, the result can be dropped: that leader or the next will retry.
                let _ = to_sender.send(answer).await;
                return;
            }
            _ = ticks.tick() => {}
        }
        let progress = store.snapshot_progress();
        if progress != std::mem::replace(&mut last, progress) {
            // If the channel is full, the queued reports already show progress.
            let _ = to_sender.try_send(Ok(InstallSnapshotResponse {
                progress,
                ..InstallSnapshotResponse::default()
            }));
        }
    }
}

/// Receives parts until the snapshot is complete and written to disk.
async fn receive_parts<P>(
    store: &StateStore,
    mut parts: P,
    answers: SnapshotResponses,
    silence: Duration,
) -> Result<ReceivedSnapshot, Status>
where
    P: Stream<Item = Result<InstallSnapshotRequest, Status>> + Unpin,
{
    let (sender, receiver) = mpsc::channel(BUFFERED_CHUNKS_MAX);
    let (finished, done) = oneshot::channel();
    let writing = store.clone();
    store.driver().spawn("snapshot-receive", async move {
        // The result has no reader if the sender has disconnected.
        let _ = finished.send(write(&writing, receiver, answers).await);
    });
    loop {
        let part = tokio::select! {
            biased;
            // The writer has stopped early; `done` delivers its error.
            () = sender.closed() => break,
            part = next_part(store, &mut parts, silence) => part?,
        };
        let Some(part) = part else { break };
        let is_end = matches!(part, Part::End(_));
        if sender.send(part).await.is_err() || is_end {
            break;
        }
    }
    drop(sender);
    let gone = |_| {
        Err(Status::internal(
            "the thread that wrote the snapshot is gone",
        ))
    };
    let WrittenSnapshot {
        receiver,
        files,
        bytes,
    } = done.await.unwrap_or_else(gone)?;
    receiver.finish(files, bytes).await.map_err(status_of)
}

async fn next_part<P>(
    store: &StateStore,
    parts: &mut P,
    silence: Duration,
) -> Result<Option<Part>, Status>
where
    P: Stream<Item = Result<InstallSnapshotRequest, Status>> + Unpin,
{
    loop {
        let before = store.snapshot_progress();
        match timeout(silence, parts.next()).await {
            Ok(message) => return Ok(message.transpose()?.and_then(|message| message.part)),
            // This node is still making progress, so the sender is silent only because it is waiting for this node.
            Err(_) if store.snapshot_progress() != before => {}
            Err(_) => return Err(inactivity_error("sender", silence)),
        }
    }
}

/// A received snapshot whose parts are all written, with the sender's totals of files and bytes, which are not verified
/// yet.
struct WrittenSnapshot {
    receiver: SnapshotReceiver,
    files: u64,
    bytes: u64,
}

fn status_of(error: StoreError) -> Status {
    match error {
        StoreError::Transfer(what) => Status::data_loss(what),
        error => Status::internal(error.to_string()),
    }
}

async fn write(
    store: &StateStore,
    mut parts: mpsc::Receiver<Part>,
    answers: SnapshotResponses,
) -> Result<WrittenSnapshot, Status> {
    let mut receiver = SnapshotReceiver::begin(store).map_err(|error| match error {
        StoreError::Transfer(what) => Status::aborted(what),
        error => status_of(error),
    })?;
    while let Some(part) = parts.recv().await {
        match part {
            Part::Head(_) => {
                return Err(Status::invalid_argument("the snapshot has a second header"));
            }
            Part::Resume(_) => {
                let files = receiver.find_existing().map_err(status_of)?.into_iter();
                let files =
                    files.map(
                        |ExistingFilePrefix { file, bytes }| proto::SnapshotHeldFile {
                            file,
                            bytes,
                        },
                    );
                let held = Some(proto::SnapshotHeld {
                    files: files.collect(),
                });
                let answer = InstallSnapshotResponse {
                    held,
                    progress: store.snapshot_progress(),
                    ..InstallSnapshotResponse::default()
                };
                // A disconnected sender is detected by the loop that reads the parts.
                let _ = answers.send(Ok(answer)).await;
            }
            Part::Chunk(proto::SnapshotChunk {
                file,
                offset,
                data,
                crc32c,
            }) => {
                let chunk = SnapshotChunk {
                    file,
                    offset,
                    data,
                    crc32c,
                };
                receiver.chunk(&chunk).map_err(status_of)?;
            }
            Part::End(proto::SnapshotEnd { files, bytes }) => {
                return Ok(WrittenSnapshot {
                    receiver,
                    files,
                    bytes,
                });
            }
        }
    }
    Err(Status::aborted("the snapshot is incomplete"))
}
