//! Code that the streaming services share. Each stream is served by one task, which waits for the loss of leadership,
//! replies to its proposals, a chance to write, or a frame from the client. Each service chooses its own priorities
//! among these.

pub(super) mod session_row;

use super::bounds::{ENDS_WITHIN, EVENTS_AHEAD, FRAMES_WAITING, READ_WITHIN};
use crate::access::Caller;
use crate::calls::leadership::{not_leader, require_leadership, stopped};
use crate::context::Context;
use crate::leader::{Event, SessionId};
use crate::proposer::{LeadershipStatus, RunId};
use ordo_wire::status::Failure;
use ordo_wire::v1::Reason;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Response, Status};
use tracing::Instrument as _;

/// The sending end of the channel for one stream's responses.
pub(super) type Responses<T> = mpsc::Sender<Result<T, Status>>;
/// The receiving end of the channel for one stream's responses, which tonic sends to the client.
pub(super) type ResponseStream<T> = ReceiverStream<Result<T, Status>>;

/// The state that the ingest, work and delivery streams have in common.
pub(super) struct ClientStreamState {
    pub(super) context: Arc<Context>,
    pub(super) caller: Caller,
    /// True if the stream is ending because its caller's access has ended. The messages that the client holds are then
    /// taken back without counting a loss.
    pub(super) is_excused: bool,
    pub(super) session: SessionId,
    pub(super) leadership: watch::Receiver<LeadershipStatus>,
    pub(super) run: RunId,
    /// The id of the first series of proposals in the period of leadership in which this stream opened. See
    /// [`LeadershipStatus::first_run`].
    first_run: RunId,
    /// The number of events that this stream has sent since last waiting for the machine thread to catch up.
    unawaited_events: usize,
    /// How long the client may leave a response unread before the stream ends.
    pub(super) read_timeout: Duration,
    /// The time since which a response has been waiting for the client to read; `None` after the timeout was reset.
    unread_since: Option<Instant>,
}

impl ClientStreamState {
    /// Opens a stream. Fails unless this node is the leader, after waiting briefly if it was just elected.
    pub(super) async fn open(context: &Arc<Context>, caller: Caller) -> Result<Self, Status> {
        let leadership = context.proposer.leadership();
        let (run, first_run) = require_leadership(context).await?;
        Ok(Self {
            context: Arc::clone(context),
            caller,
            is_excused: false,
            session: SessionId::next(),
            leadership,
            run,
            first_run,
            unawaited_events: 0,
            read_timeout: READ_WITHIN,
            unread_since: None,
        })
    }

    /// Sends an event to the machine thread. That queue is unbounded, so after every `EVENTS_AHEAD` events this waits
    /// until the machine thread has caught up, which keeps a client from flooding the queue. `size` is the event's
    /// weight, which is 1 except for large events.
    pub(super) async fn send_event(&mut self, event: Event, size: usize) -> Result<(), Failure> {
        self.context.machine.send(event);
        self.unawaited_events += size;
        if self.unawaited_events < EVENTS_AHEAD {
            return Ok(());
        }
        self.unawaited_events = 0;
        let reached = self.context.machine.query(|_| ()).await;
        reached.map_err(|_| stopped(&self.context))
    }

    /// Returns the deadline by which the client must read a response. `waits` says whether a response is ready to be
    /// sent; while none is, the deadline keeps moving.
    pub(super) fn read_deadline(&mut self, waits: bool) -> Instant {
        if !waits {
            self.unread_since = None;
        }
        *self.unread_since.get_or_insert_with(Instant::now) + self.read_timeout
    }

    /// Restarts the client's read timeout, because the client has read a response or had none to read until now.
    pub(super) const fn reset_read_timeout(&mut self) {
        self.unread_since = None;
    }

    /// Builds the failure that ends the stream of a client that has not read its responses in time.
    pub(super) fn read_timeout_failure(&self) -> Failure {
        let text = format!(
            "the client did not read its responses for {} s: reconnect and resend unacknowledged requests",
            self.read_timeout.as_secs_f64()
        );
        Failure::new(Reason::Superseded, text)
    }

    /// Waits until the stream must end, and returns the reason: the node shuts down, the caller's access ends, or the
    /// period of leadership is over. After a re-election, the leader loops no longer know the stream. Keeps the
    /// caller's grants up to date meanwhile.
    pub(super) async fn wait_until_invalid(&mut self) -> Failure {
        let stop = self.context.stop.clone();
        let first = self.first_run;
        tokio::select! {
            biased;
            () = stop.cancelled() => stopped(&self.context),
            _ = self.leadership.wait_for(|leadership| leadership.first_run() != Some(first)) => not_leader(&self.context),
            failure = self.caller.wait_until_access_ends() => {
                self.is_excused = true;
                failure
            }
        }
    }

    /// Records that the stream ends because its caller's access has ended, so that no loss is counted. Returns
    /// `failure` unchanged.
    pub(super) const fn excuse(&mut self, failure: Failure) -> Failure {
        self.is_excused = true;
        failure
    }
}

/// Runs `task`, which is cancelled at any await point if the caller's access ends. This function watches a clone of
/// `caller`, so the task must still refresh the `Caller` that the task's own checks use.
pub(super) async fn while_permitted<T>(
    caller: &Caller,
    task: impl Future<Output = T>,
) -> Result<T, Failure> {
    if !caller.is_enforced() {
        return Ok(task.await);
    }
    let mut caller = caller.clone();
    tokio::select! {
        biased;
        failure = caller.wait_until_access_ends() => Err(failure),
        done = task => Ok(done),
    }
}

/// Spawns a stream's task, and returns the gRPC response that streams whatever the task sends.
pub(super) fn spawn<T, F>(task: impl FnOnce(Responses<T>) -> F) -> Response<ResponseStream<T>>
where
    F: Future<Output = ()> + Send + 'static,
{
    let (responses, receiver) = mpsc::channel(FRAMES_WAITING);
    tokio::spawn(task(responses).in_current_span());
    Response::new(ReceiverStream::new(receiver))
}

/// Yields to other tasks. A stream that always has another frame ready would otherwise occupy the runtime's thread
/// until its buffers are empty.
pub(super) async fn yield_to_other_tasks() {
    tokio::task::yield_now().await;
}

/// Ends a stream by sending `failure` as its final status. A timeout keeps a client that does not read from holding the
/// stream open.
pub(super) async fn end<T>(responses: &Responses<T>, failure: &Failure) {
    let sent = responses.send(Err(failure.to_status()));
    // Errors are ignored, because a client that has disconnected needs no status.
    let _ = tokio::time::timeout(ENDS_WITHIN, sent).await;
}

/// Ends a stream after a read error, and sends the error to the client. The client has either disconnected or sent an
/// invalid frame.
pub(super) async fn end_after_read_error<T>(responses: &Responses<T>, status: Status) {
    tracing::debug!(code = ?status.code(), "a client's stream broke");
    let sent = responses.send(Err(status));
    let _ = tokio::time::timeout(ENDS_WITHIN, sent).await;
}

/// Unwraps the result of reading the client's next frame. Returns `None` at the end of the stream, and after a read
/// error, which is passed to [`end_after_read_error`].
pub(super) async fn frame_or_end<Q, T>(
    frame: Result<Option<Q>, Status>,
    responses: &Responses<T>,
) -> Option<Q> {
    match frame {
        Ok(frame) => frame,
        Err(status) => {
            end_after_read_error(responses, status).await;
            None
        }
    }
}
