//! MLLP in: a listening address belongs to one interface, or finds each message's interface from its header (see
//! [`route`]).
//!
//! # One message at a time
//! A connection has one message in flight: its next frame is taken up only after the reply to the last was written.
//! Many connections may send at once; their messages get sequences in the order in which they were handed over.
//! A sender that asks for no replies cannot wait for that, so its connection waits for its earlier ones.
//!
//! # When a reply is sent
//! An accept (AA, CA) is written only when the message is on disk on a quorum. A duplicate (same MSH-3, MSH-4, MSH-10
//! and same bytes) is accepted again. While ingest is refused for the moment (window or backlog full, interface paused,
//! no leader, a node near its limits) the reply is *delayed*, not an error: the producer tries again by itself, in
//! order. The reply is delayed as well while the cluster refuses the gateway's credentials (see [`crate::denials`]).
//!
//! If the sender goes away meanwhile, a message already handed to the producer goes on and may well be accepted, while
//! one that was still waiting for space in the producer's queue is dropped, and so is one that finds no leader for a
//! minute. Either way the sender has had no accept and sends it again; it then joins the first try if that is still
//! under way (see [`intake`]), and is a duplicate otherwise. What asks for no accept is not sent again, and so is handed
//! over until it is taken. A sender that only ended its side of the connection gets its reply if that comes within the
//! time limit of a frame. Its message is dropped if it has had to wait, and a later one has overtaken it.
//!
//! With `reply_after`, the replies to a frame also wait for a stage (see [`stage_wait`]). On every listener, a duplicate
//! is refused while its original stands finally rejected (see [`verdicts`]).
//!
//! # Refusals
//! A well-framed payload that is no HL7 message, or contains several where that is not configured, is rejected and the
//! connection goes on. So is a broken frame, as long as it is clear where the next one begins: every frame gets one
//! reply, so that a sender who counts them is not led astray. Every refusal leaves a row in the list of
//! [`crate::refusals`], whether its sender asks for a reply or not, and may become a warning in the cluster's status
//! (see [`troubles`]).
//!
//! # End of a connection
//! Framing errors after which nothing can be understood (after one error reply, where the broken frame's header is
//! whole), a frame that does not end in time, idleness (an hour, or a second where another connection needs the place, see
//! [`connection_limiter`]), a peer that does not take its reply. One connection more than allowed is closed at once
//! where none of the others is idle.

mod answer;
mod arrival;
mod connection_limiter;
mod identity;
mod intake;
mod key;
mod known;
mod numbers;
mod replies;
mod route;
mod stage_wait;
mod stall;
mod troubles;
mod verdicts;

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::StreamExt;
use ordo_server::tls::TlsPort;
use ordo_tls::{Io, Session};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub(crate) use self::connection_limiter::ConnectionLimiter;
pub(crate) use self::intake::{Intake, InterfaceProducer, SHARE_BYTES, Sink};
pub(crate) use self::numbers::Numbers;
pub(crate) use self::replies::ReplyIds;
pub(crate) use self::route::{ClusterDirectory, InterfaceRouter, Route, Target};
pub(crate) use self::stage_wait::{StageWait, WAITING_CALLS_MAX};

use self::connection_limiter::ConnectionSlot;

use self::arrival::Arrival;
use crate::config::{InboundConfig, MessageConfig};
use crate::connection::{Connection, ReadError, WriteError};
use crate::denials::Denials;
use crate::metrics::{Direction, Metrics};
use crate::outbound::LateReplies;
use crate::refusals::Refusals;
use crate::refused_frames::RefusedFrames;
use crate::report::{PartnerCertificates, SenderTroubles};
use crate::seams::Incoming;

/// The pause after `accept` failed. Descriptors come back as connections end, not by asking at once.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The pause between looks for a free slot.
const FULL_PAUSE: Duration = Duration::from_millis(2);

/// Most warnings about peers logged in a [`WARNINGS_PERIOD`], for each listener. After that only their number is
/// logged.
const WARNINGS_MAX: u32 = 20;
const WARNINGS_PERIOD: Duration = Duration::from_secs(10);

/// State shared by the connections of one listening address.
pub(crate) struct Inbound<K> {
    /// Label for people: the interface, or the template that finds it.
    pub(crate) interface: String,
    pub(crate) tls: Option<Arc<TlsPort>>,
    pub(crate) denials: Denials,
    pub(crate) limits: InboundConfig,
    pub(crate) messages: MessageConfig,
    /// The senders' sequence numbers, where the listener looks at them.
    pub(crate) numbers: Option<Box<dyn Numbers>>,
    /// Set if replies wait for a stage.
    pub(crate) stage_wait: Option<Arc<StageWait>>,
    pub(crate) refusals: Refusals,
    pub(crate) refused_frames: Option<RefusedFrames>,
    pub(crate) troubles: Arc<SenderTroubles>,
    pub(crate) partners: Arc<PartnerCertificates>,
    /// Takes application replies, if the gateway has receivers.
    pub(crate) late: Option<LateReplies>,
    /// Tells the cluster of messages that are too large; `None` in tests without a cluster.
    pub(crate) admin: Option<ordo_client::Admin>,
    pub(crate) router: InterfaceRouter<K>,
    pub(crate) limiter: Arc<ConnectionLimiter>,
    pub(crate) metrics: Metrics,
    pub(crate) reply_ids: Arc<ReplyIds>,
    pub(crate) warnings: LogThrottle,
    /// Ends the taking of new connections and frames.
    pub(crate) stop: CancellationToken,
    /// Ends all waiting.
    pub(crate) abort: CancellationToken,
    pub(crate) tasks: TaskTracker,
}

/// Limits the number of warnings in the log.
#[derive(Default)]
pub(crate) struct LogThrottle(Mutex<ThrottleWindow>);

#[derive(Default)]
struct ThrottleWindow {
    since: Option<Instant>,
    logged: u32,
    left_out: u64,
}

impl LogThrottle {
    /// Returns true if one more warning may be logged; at the end of a period, logs the number left out.
    fn may_warn(&self, interface: &str) -> bool {
        let mut window = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if window
            .since
            .is_none_or(|since| since.elapsed() >= WARNINGS_PERIOD)
        {
            let left_out = window.left_out;
            *window = ThrottleWindow {
                since: Some(Instant::now()),
                ..ThrottleWindow::default()
            };
            if left_out > 0 {
                tracing::warn!(interface, left_out, "suppressed warnings about MLLP peers");
            }
        }
        let may = window.logged < WARNINGS_MAX;
        if may {
            window.logged += 1;
        } else {
            window.left_out += 1;
        }
        may
    }
}

impl<K: Sink> Inbound<K> {
    /// Accepts connections until `stop` is cancelled.
    pub(crate) async fn listen(self: Arc<Self>, mut incoming: Incoming) {
        loop {
            let accepted = tokio::select! {
                () = self.stop.cancelled() => return,
                Some(accepted) = incoming.next() => accepted,
            };
            let (stream, peer) = match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    tracing::warn!(interface = self.interface, %error, "an MLLP connection could not be accepted");
                    sleep(ACCEPT_PAUSE).await;
                    continue;
                }
            };
            // A sender that gets no replies would not notice a closed connection. The system's queue keeps its order.
            while self.limiter.is_full_with_unanswered() && !self.stop.is_cancelled() {
                sleep(FULL_PAUSE).await;
            }
            let Some(slot) = self.limiter.acquire() else {
                self.metrics.refused(&self.interface, "CONNECTIONS");
                let limit = self.limits.connections;
                let reason =
                    format!("the listener has {limit} busy connections (inbound.connections)");
                self.report_refused_connection(peer, None, &reason);
                if self.warnings.may_warn(&self.interface) {
                    tracing::warn!(interface = self.interface, %peer, limit, "MLLP connections are at their limit (inbound.connections): closed a new connection");
                }
                continue;
            };
            slot.set_host(peer.ip());
            let inbound = Arc::clone(&self);
            self.tasks.spawn(async move {
                tokio::select! {
                    () = inbound.abort.cancelled() => {}
                    () = inbound.open(stream, peer, &slot) => {}
                }
            });
        }
    }

    /// Performs the handshake, if the listener has TLS, and serves the connection.
    async fn open(&self, stream: Box<dyn Io>, peer: SocketAddr, slot: &ConnectionSlot) {
        let _open = self.metrics.connection(Direction::In, &self.interface);
        let accepted = match &self.tls {
            None => Some((stream, Session::default())),
            // It counts as idle meanwhile, so that stalled handshakes cannot keep other senders out.
            Some(port) => tokio::select! {
                biased;
                () = self.stop.cancelled() => None,
                accepted = self.handshake(port, stream, peer) => accepted,
                () = slot.idle(self.limits.idle) => None,
            },
        };
        let Some((stream, session)) = accepted else {
            return;
        };
        self.report_connection(peer, &session);
        // The idle time begins again.
        slot.busy();
        let _transport = self
            .metrics
            .transport(Direction::In, &self.interface, session.is_tls);
        let connection = Connection::new(slot.watch(stream), self.limits.payload_bytes)
            .with_frame_end(self.limits.frame_end);
        self.serve(connection, peer, slot).await;
    }

    /// Serves one connection until it ends.
    pub(crate) async fn serve<S>(
        &self,
        mut connection: Connection<S>,
        peer: SocketAddr,
        slot: &ConnectionSlot,
    ) where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let interface = self.interface.as_str();
        tracing::debug!(interface, %peer, "MLLP connection begins");
        let mut is_first = true;
        let mut is_unanswered = false;
        let mut idle_max = self.limits.idle;
        loop {
            let read = tokio::select! {
                biased;
                // Such a sender would not send again what is left unread.
                () = self.stop.cancelled(), if !(is_unanswered && connection.has_begun()) => break,
                read = connection.read(slot.idle(idle_max), self.limits.frame) => read,
            };
            let arrival = Arrival::now(peer);
            let replies = match read {
                Ok(Some(payload)) => {
                    let unanswered = self.unanswered_interface(&payload);
                    is_unanswered = unanswered.is_some();
                    slot.handles(unanswered.as_deref(), payload.len());
                    if std::mem::take(&mut is_first)
                        && let Some(interface) = &unanswered
                    {
                        slot.follow_earlier(interface).await;
                    }
                    let mut answer = pin!(self.answer(&payload, &arrival));
                    let gone = async {
                        if connection.ended().await.is_ok() {
                            if !is_unanswered {
                                arrival.leave();
                            }
                            sleep(self.limits.frame).await;
                        }
                    };
                    tokio::select! {
                        biased;
                        replies = &mut answer => replies,
                        () = gone => {
                            tracing::debug!(interface, %peer, "the sender left before its reply");
                            // One that would not have received an accept does not send the message again.
                            if !is_unanswered {
                                return;
                            }
                            answer.await
                        }
                    }
                }
                Ok(None) => break,
                Err(ReadError::Idle) if is_unanswered => {
                    self.metrics.unread_close();
                    if self.warnings.may_warn(interface) {
                        tracing::warn!(interface, %peer, "closing an idle connection whose sender asks for no replies; unless it notices that, its next message can be lost: raise inbound.idle_ms and inbound.connections");
                    }
                    // What the sender writes without noticing the close is still read, until the slot is needed.
                    if slot.is_given_away() || !connection.end_writing().await {
                        break;
                    }
                    idle_max = Duration::MAX;
                    continue;
                }
                Err(error @ ReadError::Frame(_)) if connection.is_understood() => {
                    let broken = connection.broken_frame();
                    self.answer_broken(broken, peer, &error).await
                }
                Err(error) => {
                    self.end_broken(connection, peer, &error).await;
                    return;
                }
            };
            for reply in replies {
                if let Err(error) = connection.write(&reply, self.limits.frame).await {
                    self.log_unwritten(peer, &error);
                    return;
                }
            }
        }
        tracing::debug!(interface, %peer, "MLLP connection ends");
        connection.close().await;
    }

    /// Replies to a broken frame, if it says whom to reply to, and closes the connection.
    async fn end_broken<S>(
        &self,
        mut connection: Connection<S>,
        peer: SocketAddr,
        error: &ReadError,
    ) where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let interface = self.interface.as_str();
        match error {
            ReadError::Idle | ReadError::Io(_) => {
                tracing::debug!(interface, %peer, %error, "MLLP connection ends");
                connection.close().await;
            }
            ReadError::Slow(_) | ReadError::Frame(_) => {
                self.metrics.refused(interface, "FRAMING");
                if self.warnings.may_warn(interface) {
                    tracing::warn!(interface, %peer, %error, "MLLP connection is closed");
                }
                let reply = match connection.broken_frame() {
                    Some(broken) => self.answer_lost(&broken, peer, error).await,
                    None => None,
                };
                if let Some(reply) = reply
                    && let Err(error) = connection.write(&reply, self.limits.frame).await
                {
                    self.log_unwritten(peer, &error);
                    return;
                }
                connection.close_early().await;
            }
        }
    }

    fn log_unwritten(&self, peer: SocketAddr, error: &WriteError) {
        // The sender got no reply and sends the message again.
        tracing::debug!(interface = self.interface, %peer, %error, "a reply could not be written");
    }
}

#[cfg(test)]
mod tests;
