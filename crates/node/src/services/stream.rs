//! Shared parts of the services' streams. Each service has a task per stream that waits for whatever comes first: the
//! end of the lead, replies, something to write, a frame of the client. What comes before what is its own affair.

pub(super) mod session_row;

use super::bounds::{ENDS_WITHIN, EVENTS_AHEAD, FRAMES_WAITING, READ_WITHIN};
use crate::access::Caller;
use crate::calls::leadership::{lead, not_leader, stopped};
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

/// Channel for the responses of one stream.
pub(super) type Responses<T> = mpsc::Sender<Result<T, Status>>;
/// The responses of one stream, as the client gets them.
pub(super) type ResponseStream<T> = ReceiverStream<Result<T, Status>>;

/// State common to all kinds of streams.
pub(super) struct Stream {
    pub(super) context: Arc<Context>,
    pub(super) caller: Caller,
    /// True once the stream has to end for its caller's access. What it holds is then given up without counting a loss.
    pub(super) is_excused: bool,
    pub(super) session: SessionId,
    pub(super) leadership: watch::Receiver<LeadershipStatus>,
    pub(super) run: RunId,
    /// See [`LeadershipStatus::first_run`].
    first_run: RunId,
    /// Events sent since the machine was last waited for.
    ahead: usize,
    /// Time that the client has to read what waits for it.
    pub(super) patience: Duration,
    /// Time since which something has been waiting for the client to read.
    unread_since: Option<Instant>,
}

impl Stream {
    /// Opens a stream, as soon as this node leads.
    pub(super) async fn open(context: &Arc<Context>, caller: Caller) -> Result<Self, Status> {
        let leadership = context.proposer.leadership();
        let (run, first_run) = lead(context).await?;
        Ok(Self {
            context: Arc::clone(context),
            caller,
            is_excused: false,
            session: SessionId::next(),
            leadership,
            run,
            first_run,
            ahead: 0,
            patience: READ_WITHIN,
            unread_since: None,
        })
    }

    /// Puts an event into the machine's queue, which has no limit of its own: now and then this waits until the machine
    /// has handled it, so that no client fills the queue faster than it is emptied. `size` is 1 for all but long
    /// events.
    pub(super) async fn tell(&mut self, event: Event, size: usize) -> Result<(), Failure> {
        self.context.machine.send(event);
        self.ahead += size;
        if self.ahead < EVENTS_AHEAD {
            return Ok(());
        }
        self.ahead = 0;
        let reached = self.context.machine.query(|_| ()).await;
        reached.map_err(|_| stopped(&self.context))
    }

    /// Deadline for the client to read something, while something `waits` for it.
    pub(super) fn read_by(&mut self, waits: bool) -> Instant {
        if !waits {
            self.unread_since = None;
        }
        *self.unread_since.get_or_insert_with(Instant::now) + self.patience
    }

    /// Gives the client its full time to read again: it has taken something, or nothing was there for it before.
    pub(super) const fn renew_patience(&mut self) {
        self.unread_since = None;
    }

    /// The failure of a client that does not read.
    pub(super) fn unread(&self) -> Failure {
        let text = format!(
            "the client did not read its responses for {} s: reconnect and resend unacknowledged requests",
            self.patience.as_secs_f64()
        );
        Failure::new(Reason::Superseded, text)
    }

    /// Waits until this node no longer leads, or has begun to lead again: its loops do not know the stream then. Also
    /// returns when the caller's access ends, and follows its grants until then.
    pub(super) async fn lost(&mut self) -> Failure {
        let stop = self.context.stop.clone();
        let first = self.first_run;
        tokio::select! {
            biased;
            () = stop.cancelled() => stopped(&self.context),
            _ = self.leadership.wait_for(|leadership| leadership.first_run() != Some(first)) => not_leader(&self.context),
            failure = self.caller.ended() => {
                self.is_excused = true;
                failure
            }
        }
    }

    /// Notes that the stream ends with this failure of its caller's access.
    pub(super) const fn excuse(&mut self, failure: Failure) -> Failure {
        self.is_excused = true;
        failure
    }
}

/// Runs `task` until the caller's access ends, whatever it is waiting for then. This follows a copy of the caller: the
/// task has to refresh the one that it checks against.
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
        failure = caller.ended() => Err(failure),
        done = task => Ok(done),
    }
}

/// Starts a stream's task, and answers the call with the responses that it sends.
pub(super) fn spawn<T, F>(task: impl FnOnce(Responses<T>) -> F) -> Response<ResponseStream<T>>
where
    F: Future<Output = ()> + Send + 'static,
{
    let (responses, receiver) = mpsc::channel(FRAMES_WAITING);
    tokio::spawn(task(responses).in_current_span());
    Response::new(ReceiverStream::new(receiver))
}

/// Lets other tasks run. A stream that always has another frame ready would otherwise keep the node's thread for as
/// long as its buffers last.
pub(super) async fn others_turn() {
    tokio::task::yield_now().await;
}

/// Ends a stream with its reason. A client that does not read can't keep it open.
pub(super) async fn end<T>(responses: &Responses<T>, failure: &Failure) {
    let sent = responses.send(Err(failure.to_status()));
    // A client that has left needs no reason.
    let _ = tokio::time::timeout(ENDS_WITHIN, sent).await;
}

/// Ends a stream that can't be read any further: the client is gone, or has sent something that is not a frame and is
/// sent the error.
pub(super) async fn broken<T>(responses: &Responses<T>, status: Status) {
    tracing::debug!(code = ?status.code(), "a client's stream broke");
    let sent = responses.send(Err(status));
    let _ = tokio::time::timeout(ENDS_WITHIN, sent).await;
}

/// The client's next frame as it was read; `None` when there are no more, or the stream is [`broken`].
pub(super) async fn received<Q, T>(
    frame: Result<Option<Q>, Status>,
    responses: &Responses<T>,
) -> Option<Q> {
    match frame {
        Ok(frame) => frame,
        Err(status) => {
            broken(responses, status).await;
            None
        }
    }
}
