//! The task that owns one connection to a receiver. It reads and writes MLLP frames, and checks the grant directly
//! before each write.

use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use ordo_client::Delivery;
use ordo_hl7::ack::ReceivedAck;
use ordo_tls::{HandshakeError, HandshakeFailureCause, Io};
use ordo_wire::phrases::gateway::{
    CLOSED, CONNECTION_FAILED, NO_ACKNOWLEDGEMENT, TCP_UNACKNOWLEDGED, WITHIN,
};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::MllpSender;
use super::machine::ConnectionId;
use super::transit::{TransitState, TransitTracker};
use crate::config::OutboundConfig;
use crate::connection::{MllpConnection, ReadError, WriteError};
use crate::metrics::Direction;
use crate::mllp::{FrameError, PAYLOAD_BYTES_MAX};

/// The timeout for reading the rest of a frame: in effect none, because the state machine has its own timeouts.
const UNBOUNDED: Duration = Duration::from_secs(365 * 24 * 60 * 60);
/// Maximum number of pending frames that are read before a write. A receiver that sends more is flooding the connection
/// with unsolicited data.
const PENDING_FRAMES_MAX: usize = 100_000;
/// The assumed maximum round-trip time. After one side closes, this is how long the gateway waits for a reset or a
/// reply that crossed the close.
pub(super) const ROUND_TRIP_MAX: Duration = Duration::from_millis(200);
const UNSOLICITED: &str = "the receiver keeps sending unsolicited data";

type Writes = mpsc::UnboundedReceiver<Arc<Delivery>>;

pub(super) enum SocketEvent {
    Connected,
    /// The result of a write request: true if the message was written, and false if the grant or a hold forbade the
    /// write.
    Wrote(bool),
    /// The receiver's TCP has acknowledged all messages that were written.
    Transmitted,
    Received(Bytes),
    /// The receiver sent bytes that are not a valid MLLP frame, for the given reason. The flag is true if they are
    /// an HL7 acceptance.
    Unframed(String, bool),
    /// The connection has ended; always the last event. The second field is set if a message was only partly written,
    /// and holds the frames that arrived during that write.
    Ended(SocketEnd, Option<Vec<Bytes>>),
}

/// How a connection to a receiver ended.
pub(super) enum SocketEnd {
    /// The receiver has read everything and closed the connection, or the gateway has closed it.
    Closed,
    /// The receiver has refused the TLS handshake, and so has read nothing.
    Refused(String),
    /// Retransmissions have gone unanswered, as after a firewall has forgotten the connection.
    Dead(String),
    Failed(String),
}

pub(super) struct Socket {
    pub(super) id: ConnectionId,
    pub(super) sender: Arc<MllpSender>,
    pub(super) events: mpsc::Sender<(ConnectionId, SocketEvent)>,
    pub(super) close: CancellationToken,
}

/// The state of an established connection to a receiver.
struct SocketSession<'a> {
    socket: &'a Socket,
    limits: &'a OutboundConfig,
    connection: MllpConnection<Box<dyn Io>>,
    transit: TransitTracker,
    has_received: bool,
    /// True if nothing has been received since the last write.
    is_unanswered: bool,
    interrupted: Option<Vec<Bytes>>,
}

impl Socket {
    /// Connects, and serves the connection until it ends. `label` names the connection in metrics.
    ///
    /// The driver closes the connection by dropping its end of `writes` and canceling `close`. If only `writes` is
    /// dropped, the connection is half-closed, and replies are read until `close` is canceled.
    pub(super) async fn run(self, label: Arc<str>, mut writes: Writes) {
        let MllpSender { tcp, shared, .. } = &*self.sender;
        let dialed = match self.close.run_until_cancelled(Box::pin(tcp.dial())).await {
            None => {
                return self
                    .send_event(SocketEvent::Ended(SocketEnd::Closed, None))
                    .await;
            }
            Some(Err(reason)) => {
                return self
                    .send_event(SocketEvent::Ended(SocketEnd::Failed(reason), None))
                    .await;
            }
            Some(Ok(dialed)) => dialed,
        };
        let metrics = &shared.metrics;
        let limits = &shared.limits;
        let gauges = [
            metrics.connection(Direction::Out, &label),
            metrics.transport(Direction::Out, &label, tcp.tls.is_some()),
        ];
        self.send_event(SocketEvent::Connected).await;
        let mut session = SocketSession {
            socket: &self,
            limits,
            connection: MllpConnection::new(dialed.stream, PAYLOAD_BYTES_MAX)
                .with_frame_end(limits.frame_end),
            transit: TransitTracker::new(dialed.control),
            has_received: false,
            is_unanswered: false,
            interrupted: None,
        };
        let Err(end) = session.serve(&mut writes).await;
        drop(gauges);
        let interrupted = session.interrupted.take();
        session
            .close(interrupted.is_none(), writes.is_closed())
            .await;
        self.send_event(SocketEvent::Ended(end, interrupted)).await;
    }

    async fn send_event(&self, event: SocketEvent) {
        // Sending fails only if the driver is gone. Then `writes` is closed too, which ends this task.
        let _ = self.events.send((self.id, event)).await;
    }
}

impl SocketSession<'_> {
    async fn serve(&mut self, writes: &mut Writes) -> Result<Infallible, SocketEnd> {
        loop {
            tokio::select! {
                biased;
                write = writes.recv() => {
                    self.catch_up().await?;
                    self.write(&*write.ok_or(SocketEnd::Closed)?).await?;
                }
                () = self.transit.check_due() => self.check_transit().await?,
                read = self.connection.read(pending(), UNBOUNDED) => self.handle_read(read).await?,
            }
        }
    }

    /// Closes the socket. If a message is partly written or not acknowledged by TCP, the connection is reset, so that
    /// the message cannot arrive late. Otherwise, with `is_half_closed`, replies are still read until the driver
    /// cancels the task.
    async fn close(mut self, is_written: bool, is_half_closed: bool) {
        if !is_written || self.transit.check(self.limits.ack) != TransitState::Acknowledged {
            return;
        }
        self.connection.end_writing().await;
        if is_half_closed {
            let socket = self.socket;
            let take_replies = async {
                while let Ok(Some(frame)) = self.read().await {
                    socket.send_event(SocketEvent::Received(frame)).await;
                }
            };
            socket.close.run_until_cancelled(take_replies).await;
        }
    }

    async fn check_transit(&mut self) -> Result<(), SocketEnd> {
        if !self.transit.is_pending() || self.interrupted.is_some() {
            return Ok(());
        }
        let limit = self.limits.ack;
        match self.transit.check(limit) {
            TransitState::Acknowledged => self.socket.send_event(SocketEvent::Transmitted).await,
            TransitState::Pending => {}
            TransitState::Dead => {
                return Err(SocketEnd::Dead(format!(
                    "{CONNECTION_FAILED}: {TCP_UNACKNOWLEDGED}{WITHIN}{limit:?}"
                )));
            }
        }
        Ok(())
    }

    async fn read(&mut self) -> Result<Option<Bytes>, ReadError> {
        self.connection.read(pending(), UNBOUNDED).await
    }

    /// Reads everything that has already arrived, before a write. This keeps an old frame from being mistaken for the
    /// reply to the next message, and notices a closed connection.
    async fn catch_up(&mut self) -> Result<(), SocketEnd> {
        // Yielding lets the runtime poll the socket for readiness.
        tokio::task::yield_now().await;
        for _ in 0..PENDING_FRAMES_MAX {
            let read = match tokio::task::unconstrained(self.read()).now_or_never() {
                Some(read) => read,
                None if !self.connection.has_partial_frame()
                    || self.socket.close.is_cancelled() =>
                {
                    return Ok(());
                }
                None => timeout(self.limits.silence + self.limits.frame_end, self.read())
                    .await
                    .map_err(|_| SocketEnd::Failed("a reply has begun and does not end".into()))?,
            };
            self.handle_read(read).await?;
        }
        Err(SocketEnd::Failed(UNSOLICITED.into()))
    }

    async fn write(&mut self, delivery: &Delivery) -> Result<(), SocketEnd> {
        let close = &self.socket.close;
        let may_begin = !close.is_cancelled() && delivery.try_begin();
        if may_begin {
            self.transit.begin();
            let writing = self.connection.write(delivery.payload(), self.limits.ack);
            match close.run_until_cancelled(writing).await {
                Some(Ok(())) => self.is_unanswered = true,
                Some(Err(error)) => return Err(self.end_of_write(&error).await),
                None => {
                    self.interrupted = Some(Vec::new());
                    return Err(SocketEnd::Closed);
                }
            }
        }
        self.socket.send_event(SocketEvent::Wrote(may_begin)).await;
        self.check_transit().await
    }

    /// Determines how the connection ended after a failed write. Reads what the receiver sent before it stopped
    /// reading, which may be a rejection of the message or a refusal of the TLS handshake.
    async fn end_of_write(&mut self, error: &WriteError) -> SocketEnd {
        self.interrupted = Some(Vec::new());
        for _ in 0..PENDING_FRAMES_MAX {
            match timeout(self.limits.silence, self.read()).await {
                Ok(Ok(Some(frame))) => self.interrupted.get_or_insert_default().push(frame),
                Ok(read) => match self.handle_read(read).await {
                    Err(refusal @ SocketEnd::Refused(_)) => return refusal,
                    _ => break,
                },
                Err(_) => break,
            }
        }
        SocketEnd::Failed(error.to_string())
    }

    async fn handle_read(
        &mut self,
        read: Result<Option<Bytes>, ReadError>,
    ) -> Result<(), SocketEnd> {
        let event = match read {
            Ok(Some(frame)) => SocketEvent::Received(frame),
            Ok(None) => return Err(self.end_by_receiver().await),
            Err(error @ ReadError::Frame(_)) if self.connection.is_in_sync() => {
                self.unframed(&error)
            }
            Err(error @ ReadError::Frame(_)) => {
                let event = self.unframed(&error);
                self.socket.send_event(event).await;
                return Err(SocketEnd::Failed(describe(&error)));
            }
            Err(error) => {
                // TLS 1.3 reports a refused handshake only at the first read. `Other` and `Plaintext` are excluded,
                // because they can also occur after the receiver has read a message.
                if let ReadError::Io(error) = &error
                    && !self.has_received
                    && let Some(refusal) = HandshakeError::find_in(error)
                    && !matches!(
                        refusal.cause,
                        HandshakeFailureCause::Other | HandshakeFailureCause::Plaintext
                    )
                {
                    let tcp = &self.socket.sender.tcp;
                    return Err(SocketEnd::Refused(tcp.handshake_failed(&refusal)));
                }
                return Err(SocketEnd::Failed(describe(&error)));
            }
        };
        self.has_received = true;
        self.is_unanswered = false;
        self.socket.send_event(event).await;
        self.check_transit().await
    }

    fn unframed(&mut self, error: &ReadError) -> SocketEvent {
        let text = self.connection.broken_frame().unwrap_or_default();
        let is_acceptance = ReceivedAck::read(&text).is_ok_and(|ack| !ack.is_rejection());
        SocketEvent::Unframed(describe(error), is_acceptance)
    }

    /// Determines how the connection ended after the receiver closed its side. The close is clean only if the receiver
    /// has read the last message, which a reset or missing TCP acknowledgment disproves.
    async fn end_by_receiver(&mut self) -> SocketEnd {
        if self.is_unanswered {
            sleep(ROUND_TRIP_MAX.min(self.limits.silence / 2)).await;
        }
        if let Err(end) = self.check_transit().await {
            return end;
        }
        if self.transit.is_pending() || (self.is_unanswered && self.transit.is_reset()) {
            SocketEnd::Failed(format!("{CLOSED} without reading the message"))
        } else {
            SocketEnd::Closed
        }
    }
}

fn describe(error: &ReadError) -> String {
    match error {
        ReadError::Frame(FrameError::StartExpected { .. }) => {
            format!("the receiver answered without an MLLP frame: {error}")
        }
        ReadError::Frame(_) => format!("the reply is not a valid MLLP frame: {error}"),
        ReadError::Idle | ReadError::Slow(_) | ReadError::Io(_) => {
            format!("{NO_ACKNOWLEDGEMENT}: {error}")
        }
    }
}
