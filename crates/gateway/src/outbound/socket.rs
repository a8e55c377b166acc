//! The task of one connection. It frames bytes, and checks the grant directly before a write.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use ordo_client::Delivery;
use ordo_tls::{Cause, HandshakeError, Io};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::dial::Tcp;
use super::machine::ConnectionId;
use crate::config::OutboundConfig;
use crate::connection::{Connection, ReadError, WriteError};
use crate::mllp::{FrameError, PAYLOAD_BYTES_MAX};

/// Time limit for a reply that has begun: in effect none, since the machine has its own.
const UNBOUNDED: Duration = Duration::from_secs(365 * 24 * 60 * 60);
/// Frames that are read before a write. A receiver that has sent more is talking to itself.
const AHEAD_MAX: usize = 100_000;
/// Time in which the reset comes if a message has crossed the end of the connection.
const RESET_WITHIN: Duration = Duration::from_millis(200);

pub(super) enum Event {
    Connected,
    /// False if the delivery may not be begun.
    Wrote(bool),
    /// A frame, or why some bytes are none.
    Received(Result<Bytes, String>),
    /// Always the last event.
    Ended(End),
}

#[derive(Default)]
pub(super) struct End {
    /// `None` if the receiver has read everything and closed the connection, or if the machine has closed it.
    pub(super) error: Option<String>,
    /// The receiver has refused the TLS handshake, and so has read nothing.
    pub(super) is_refusal: bool,
    /// Set if only a part of a message was written: the frames that arrived meanwhile.
    pub(super) interrupted: Option<Vec<Bytes>>,
}

pub(super) struct Socket {
    pub(super) id: ConnectionId,
    pub(super) tcp: Arc<Tcp>,
    pub(super) limits: OutboundConfig,
    pub(super) events: mpsc::Sender<(ConnectionId, Event)>,
    pub(super) writes: mpsc::UnboundedReceiver<Arc<Delivery>>,
    pub(super) close: CancellationToken,
}

struct Session {
    connection: Connection<Box<dyn Io>>,
    has_received: bool,
    /// Nothing was received since the last write.
    is_unanswered: bool,
}

impl End {
    fn failed(error: impl ToString) -> Self {
        Self {
            error: Some(error.to_string()),
            ..Self::default()
        }
    }
}

impl Socket {
    pub(super) async fn run(mut self) {
        let dialing = Box::pin(self.tcp.dial());
        let end = match self.close.run_until_cancelled(dialing).await {
            None => End::default(),
            Some(Err(reason)) => End::failed(reason),
            Some(Ok(stream)) => {
                self.tell(Event::Connected).await;
                let connection = Connection::new(stream, PAYLOAD_BYTES_MAX)
                    .with_frame_end(self.limits.frame_end);
                let mut session = Session {
                    connection,
                    has_received: false,
                    is_unanswered: false,
                };
                let end = self.serve(&mut session).await.err().unwrap_or_default();
                session.connection.close().await;
                end
            }
        };
        self.tell(Event::Ended(end)).await;
    }

    /// The driver drops its end of `writes` when it cancels `close`.
    async fn serve(&mut self, session: &mut Session) -> Result<(), End> {
        loop {
            tokio::select! {
                biased;
                write = self.writes.recv() => {
                    self.catch_up(session).await?;
                    let Some(delivery) = write else { return Ok(()) };
                    self.write(session, &delivery).await?;
                }
                read = session.read() => self.take(session, read).await?,
            }
        }
    }

    /// Reads what has arrived, so that it is not taken for the reply to the next message, and so that an end is noticed.
    async fn catch_up(&self, session: &mut Session) -> Result<(), End> {
        // Lets the runtime notice what has arrived.
        tokio::task::yield_now().await;
        for _ in 0..AHEAD_MAX {
            let read = match tokio::task::unconstrained(session.read()).now_or_never() {
                Some(read) => read,
                None if !session.connection.has_begun() || self.close.is_cancelled() => {
                    return Ok(());
                }
                None => timeout(self.limits.silence + self.limits.frame_end, session.read())
                    .await
                    .map_err(|_| End::failed("a reply has begun and does not end"))?,
            };
            self.take(session, read).await?;
        }
        Err(End::failed("the receiver keeps sending unsolicited data"))
    }

    async fn write(&self, session: &mut Session, delivery: &Delivery) -> Result<(), End> {
        let may_begin = !self.close.is_cancelled() && delivery.try_begin();
        if may_begin {
            let writing = session
                .connection
                .write(delivery.payload(), self.limits.ack);
            if let Some(Err(error)) = self.close.run_until_cancelled(writing).await {
                return Err(self.end_of_write(session, &error).await);
            }
            session.is_unanswered = true;
        }
        self.tell(Event::Wrote(may_begin)).await;
        Ok(())
    }

    /// The receiver may have rejected the message or refused the handshake before it stopped reading.
    async fn end_of_write(&self, session: &mut Session, error: &WriteError) -> End {
        let mut end = End::failed(error);
        let mut frames = Vec::new();
        while frames.len() < AHEAD_MAX
            && let Ok(read) = timeout(self.limits.silence, session.read()).await
        {
            if let Ok(Some(frame)) = read {
                frames.push(frame);
                continue;
            }
            if let Err(refusal) = self.take(session, read).await
                && refusal.is_refusal
            {
                end = refusal;
            }
            break;
        }
        End {
            interrupted: Some(frames),
            ..end
        }
    }

    async fn take(
        &self,
        session: &mut Session,
        read: Result<Option<Bytes>, ReadError>,
    ) -> Result<(), End> {
        let received = match read {
            Ok(Some(frame)) => Ok(frame),
            Ok(None) => {
                if session.is_unanswered {
                    sleep(RESET_WITHIN.min(self.limits.silence / 2)).await;
                    if session.connection.is_reset().await {
                        return Err(End::failed(
                            "the receiver closed the connection without reading the message",
                        ));
                    }
                }
                return Err(End::default());
            }
            Err(error @ ReadError::Frame(_)) if session.connection.is_understood() => {
                Err(describe(&error))
            }
            Err(error) => {
                // TLS 1.3 reports a refusal only at the first read. These two causes can also occur later.
                if let ReadError::Io(error) = &error
                    && !session.has_received
                    && let Some(refusal) = HandshakeError::within(error)
                    && !matches!(refusal.cause, Cause::Other | Cause::Plaintext)
                {
                    return Err(End {
                        is_refusal: true,
                        ..End::failed(self.tcp.handshake_failed(&refusal))
                    });
                }
                return Err(End::failed(describe(&error)));
            }
        };
        session.has_received = true;
        session.is_unanswered = false;
        self.tell(Event::Received(received)).await;
        Ok(())
    }

    async fn tell(&self, event: Event) {
        // Without a driver, `writes` ends too.
        let _ = self.events.send((self.id, event)).await;
    }
}

impl Session {
    async fn read(&mut self) -> Result<Option<Bytes>, ReadError> {
        self.connection
            .read(std::future::pending(), UNBOUNDED)
            .await
    }
}

fn describe(error: &ReadError) -> String {
    match error {
        ReadError::Frame(FrameError::StartExpected { .. }) => {
            format!("the receiver answered without an MLLP frame: {error}")
        }
        ReadError::Frame(_) => format!("the reply is not a valid MLLP frame: {error}"),
        ReadError::Idle | ReadError::Slow(_) | ReadError::Io(_) => {
            format!("no acknowledgement: {error}")
        }
    }
}
