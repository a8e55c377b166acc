//! A bidirectional stream to a node, as used by producers, workers and consumers: how it is opened, its two directions,
//! and why it ended. Each client's task has its own `select!` loop, and sets its own priorities among the events.

use crate::cluster::Cluster;
use crate::dialer::{ChannelContext, Transport};
use crate::error::Refusal;
use ordo_wire::incarnation;
use std::future::Future;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Response, Status, Streaming};

/// Maximum number of frames queued between a client's task and the connection. The limit is small, so that messages,
/// reports and answers accumulate into larger frames while the connection is busy.
const FRAMES_AHEAD: usize = 2;
/// Timeout for opening a stream, and for reading why a stream ended.
const OPEN_MAX: Duration = Duration::from_secs(2);
/// Upper bound for the doubling timeout on an unresponsive node.
const SILENCE_LONGEST: Duration = Duration::from_secs(64);
/// Minimum time for which a stream must have worked for a stall to reset the timeout instead of doubling it.
const WORKED_MIN: Duration = Duration::from_secs(60);

/// An open stream to a node, which sends requests of type `Q` and receives responses of type `A`.
pub(crate) struct OpenNodeStream<Q, A> {
    pub(crate) address: String,
    pub(crate) opened_at: Instant,
    pub(crate) outgoing: mpsc::Sender<Q>,
    pub(crate) incoming: IncomingFrames<A>,
}

impl<Q, A> OpenNodeStream<Q, A> {
    /// Opens a stream to the node at `address`, on a dedicated connection. `call` starts the gRPC call, and `first`, if
    /// given, is sent as the first frame.
    pub(crate) async fn open<F>(
        cluster: &Cluster,
        address: &str,
        first: Option<Q>,
        call: impl FnOnce(Transport, ReceiverStream<Q>) -> F,
    ) -> Result<Self, Refusal>
    where
        F: Future<Output = Result<Response<Streaming<A>>, Status>>,
    {
        let (outgoing, frames) = mpsc::channel(FRAMES_AHEAD);
        if let Some(first) = first {
            outgoing
                .try_send(first)
                .expect("a new channel has capacity");
        }
        let (channel, dialed) = cluster
            .channel(address)
            .map_err(|error| error.into_refusal(Code::Unavailable))?;
        let Ok(opened) = timeout(OPEN_MAX, call(channel, ReceiverStream::new(frames))).await else {
            let text = format!("{address} did not respond within {OPEN_MAX:?}");
            return Err(Refusal::local(Code::DeadlineExceeded, dialed.explain(text)));
        };
        let frames = opened.map_err(|status| dialed.refusal(status))?;
        Ok(Self {
            address: address.to_owned(),
            opened_at: Instant::now(),
            outgoing,
            incoming: IncomingFrames::new(frames, dialed),
        })
    }
}

/// The receiving half of a stream from a node.
pub(crate) struct IncomingFrames<A> {
    frames: Streaming<A>,
    dialed: ChannelContext,
    /// The node's incarnation when the stream was opened.
    incarnation: u32,
}

impl<A> IncomingFrames<A> {
    pub(crate) fn new(response: Response<Streaming<A>>, dialed: ChannelContext) -> Self {
        let incarnation = incarnation::of_headers(response.metadata().as_ref());
        Self {
            incarnation: incarnation.unwrap_or(incarnation::FIRST),
            frames: response.into_inner(),
            dialed,
        }
    }

    /// Waits for the next frame. An error means that the stream has ended. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Result<A, Refusal> {
        let frame = tokio::select! {
            biased;
            refusal = self.dialed.token_replaced() => return Err(refusal),
            frame = self.frames.message() => frame,
        };
        // End the stream if another part of this client has reached a restored cluster since the stream was opened.
        self.dialed.check_incarnation(self.incarnation)?;
        frame
            .map_err(|status| self.dialed.refusal(status))?
            .ok_or_else(ended)
    }

    /// Returns why the node ended a stream on which sending has failed, by reading the remaining frames up to the final
    /// status.
    pub(crate) async fn reason_of_end(&mut self) -> Refusal {
        let read = async {
            loop {
                if let Err(refusal) = self.next().await {
                    return refusal;
                }
            }
        };
        timeout(OPEN_MAX, read).await.unwrap_or_else(|_| ended())
    }
}

/// Returns the refusal that represents a stream ending without an error status.
fn ended() -> Refusal {
    Refusal::local(Code::Unavailable, "the node ended the stream")
}

/// An adaptive timeout after which a client abandons the stream to an unresponsive node.
///
/// On a slow link, a large message takes a long time and delays everything behind it. With a fixed timeout that message
/// would be restarted forever, so the timeout doubles with each consecutive stall. A node that is actually gone is
/// detected earlier, because its connection ends; see [`endpoint`](crate::endpoint).
pub(crate) struct StreamStallTimeout {
    shortest: Duration,
    current: Duration,
}

impl StreamStallTimeout {
    pub(crate) fn new(shortest: Duration) -> Self {
        Self {
            shortest,
            current: shortest,
        }
    }

    pub(crate) fn current(&self) -> Duration {
        self.current
    }

    /// Handles a timeout of the stream to `address`, and returns the refusal with which to end it. Doubles the timeout,
    /// or resets it if the stream had worked for at least `WORKED_MIN` since `opened_at`.
    pub(crate) fn give_up(&mut self, address: &str, opened_at: Instant) -> Refusal {
        let silent = self.current;
        let worked = opened_at.elapsed().saturating_sub(silent);
        self.current = if worked < WORKED_MIN {
            (2 * silent).min(SILENCE_LONGEST).max(self.shortest)
        } else {
            self.shortest
        };
        let text = format!("{address} did not respond for {silent:?}");
        Refusal::local(Code::DeadlineExceeded, text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::advance;

    #[tokio::test(start_paused = true)]
    async fn a_node_whose_streams_fall_silent_one_after_the_other_is_given_more_time() {
        let mut patience = StreamStallTimeout::new(Duration::from_secs(4));
        let mut after = async |worked_s| {
            let opened_at = Instant::now();
            advance(Duration::from_secs(worked_s) + patience.current()).await;
            patience.give_up("a:1", opened_at);
            patience.current().as_secs()
        };
        assert_eq!(after(3_600).await, 4);
        for expected in [8, 16, 32, 64, 64] {
            assert_eq!(after(50).await, expected);
        }
        assert_eq!(after(70).await, 4);
    }
}
