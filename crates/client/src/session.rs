//! One open stream to a node, as producers, workers and consumers keep it: opening it, both of its directions, and why
//! it ended. Each client's task waits for whatever comes first; what comes before what is its own affair.

use crate::cluster::Cluster;
use crate::dialer::{Dialed, Transport};
use crate::error::Refusal;
use ordo_wire::incarnation;
use std::future::Future;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Response, Status, Streaming};

/// Frames queued between a client's task and the connection: few, so that messages, reports and answers gather in the
/// task while the connection is busy.
const FRAMES_AHEAD: usize = 2;
/// Time limit for opening a stream, and for reading why it ended.
const OPEN_MAX: Duration = Duration::from_secs(2);
/// Longest silence of a node that is waited for.
const SILENCE_LONGEST: Duration = Duration::from_secs(64);
/// Time for which a stream must have worked before its silence counts as the first.
const WORKED_MIN: Duration = Duration::from_secs(60);

/// An open stream: requests `Q` go out, responses `A` come in.
pub(crate) struct Connection<Q, A> {
    pub(crate) address: String,
    pub(crate) opened_at: Instant,
    pub(crate) outgoing: mpsc::Sender<Q>,
    pub(crate) incoming: Incoming<A>,
}

impl<Q, A> Connection<Q, A> {
    /// Opens a stream to the node at `address`, on a connection of its own. `call` starts the call; `first` is sent
    /// before anything else.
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
            incoming: Incoming::new(frames, dialed),
        })
    }
}

/// The frames that a node sends on a stream.
pub(crate) struct Incoming<A> {
    frames: Streaming<A>,
    dialed: Dialed,
    /// The node's incarnation.
    incarnation: u32,
}

impl<A> Incoming<A> {
    pub(crate) fn new(response: Response<Streaming<A>>, dialed: Dialed) -> Self {
        let incarnation = incarnation::of_headers(response.metadata().as_ref());
        Self {
            incarnation: incarnation.unwrap_or(incarnation::FIRST),
            frames: response.into_inner(),
            dialed,
        }
    }

    /// Waits for the next frame; an error is the end of the stream. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Result<A, Refusal> {
        let frame = tokio::select! {
            biased;
            refusal = self.dialed.token_replaced() => return Err(refusal),
            frame = self.frames.message() => frame,
        };
        // Another part of this client may have reached a restored cluster since the stream began.
        self.dialed.check_incarnation(self.incarnation)?;
        frame
            .map_err(|status| self.dialed.refusal(status))?
            .ok_or_else(ended)
    }

    /// Reads why the node ended a stream that takes no more frames.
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

/// Refusal that stands for the end of a stream without a status.
fn ended() -> Refusal {
    Refusal::local(Code::Unavailable, "the node ended the stream")
}

/// The silence after which a node is given up.
///
/// On a slow link a large message takes long, and what follows it waits. If its stream were given up after the same
/// time again and again, it would start over for ever: so the time doubles. A node that is gone is noticed earlier,
/// since its connection ends, see [`endpoint`](crate::endpoint).
pub(crate) struct Patience {
    shortest: Duration,
    current: Duration,
}

impl Patience {
    pub(crate) fn new(shortest: Duration) -> Self {
        Self {
            shortest,
            current: shortest,
        }
    }

    pub(crate) fn current(&self) -> Duration {
        self.current
    }

    /// Gives up the node at `address`, whose stream was opened at `opened_at`; returns the reason.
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
        let mut patience = Patience::new(Duration::from_secs(4));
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
