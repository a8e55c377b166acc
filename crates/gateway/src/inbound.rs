//! Receives HL7 messages over MLLP. A listener either belongs to one interface, or derives each message's interface
//! from the message's header (see [`route`]).
//!
//! # One message at a time
//! A connection has one message in flight: the next frame is handled only after the reply to the previous one was
//! written. Many connections may send at once, and their messages get sequences in the order in which they reach the
//! producer. A sender that asks for no replies cannot wait for them to keep its order, so each of its connections waits
//! for its earlier connections instead.
//!
//! # When a reply is sent
//! An acceptance (AA, CA) is written only once a quorum has the message on disk. A duplicate (same MSH-3, MSH-4, MSH-10
//! and same bytes) is accepted again. A transient refusal of ingest (window or backlog full, interface paused, no
//! leader, a node near its limits) is not an error. The reply is *delayed* while the producer retries, in order. The
//! reply is also delayed while the cluster refuses the gateway's credentials (see [`crate::denials`]).
//!
//! If the sender disconnects meanwhile, a message that the producer has already queued stays queued and may well be
//! accepted. A message that was still waiting for space in the queue is dropped, and so is one that finds no leader for
//! a minute. Either way the sender has had no acceptance and sends the message again. The retry joins the first try if
//! that is still in flight (see [`intake`]), and is otherwise deduplicated by the cluster. A message that asks for no
//! acceptance would not be sent again, so the gateway keeps submitting it until the cluster takes it. A sender that has
//! only half-closed the connection still gets a reply that comes within the frame timeout. Its message is dropped if
//! the message has had to wait and a later message has overtaken it.
//!
//! The replies to a frame also wait for a stage with `on_reject = final` (see [`stage_wait`]). A
//! duplicate is refused as long as the first copy's final rejection stands (see [`verdicts`]). A sender that waits for
//! a reply without requesting one gets it too (see [`sender`]).
//!
//! # Refusals
//! A well-framed payload is rejected if it is not an HL7 message, or if it contains several messages and the listener
//! is not configured for that. The connection stays open. The same holds for a malformed frame, as long as the start of
//! the next frame is clear. Every frame gets one reply, so that a sender that counts replies stays in step. Every
//! refusal adds a row to the list in [`crate::refusals`], whether or not the sender asks for a reply, and may become a
//! warning in the cluster's status (see [`troubles`]). A frame whose sender is not told is also kept as a dead letter
//! (see [`crate::refused_frames`]).
//!
//! # End of a connection
//! The gateway closes a connection in these cases:
//! - A framing error hides the start of the next frame. One error reply is sent first if the malformed frame's header
//!   is complete.
//! - A frame does not end in time. In both cases, a sender that requests no replies keeps its connection, since it
//!   would not notice the close, and the gateway skips to its next frame.
//! - The connection has been idle for an hour, or for a second if another connection needs its slot (see
//!   [`connection_limiter`]), and all its messages have asked for replies.
//! - The peer does not read its reply. If it has left, the frames that it has written are still stored.
//! - The connection is new and exceeds the limit, and all others are busy with messages that ask for replies.

mod answer;
mod arrival;
mod connection_limiter;
mod habits;
mod identity;
mod intake;
mod key;
mod known;
mod numbers;
mod replies;
mod route;
mod sender;
mod stage_wait;
mod stall;
mod troubles;
mod verdicts;

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use ordo_server::tls::TlsPort;
use ordo_tls::{AcceptedSecurity, Io};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub(crate) use self::connection_limiter::ConnectionLimiter;
pub(crate) use self::habits::SenderHabits;
pub use self::identity::without_time;
pub(crate) use self::intake::{IngestSink, Intake, InterfaceProducer, SHARE_BYTES};
pub use self::key::{control_id_of, patient_of};
pub(crate) use self::numbers::SequenceNumberStore;
pub(crate) use self::replies::ReplyIds;
pub(crate) use self::route::{
    ClusterDirectory, IngestTarget, InterfaceNamingRules, InterfaceRouter,
};
pub(crate) use self::stage_wait::{StageWait, WAITING_CALLS_MAX};

use self::connection_limiter::ConnectionSlot;

use self::arrival::FrameArrival;
use self::sender::ConnectedSender;
use crate::config::{InboundConfig, MessageConfig};
use crate::connection::{MllpConnection, ReadError, WriteError};
use crate::denials::DenialTracker;
use crate::metrics::{Direction, Metrics};
use crate::outbound::LateReplies;
use crate::refusals::RefusalList;
use crate::refused_frames::RefusedFrames;
use crate::report::{PartnerCertificates, SenderProblems};
use crate::seams::Incoming;

/// Pause after `accept` fails, typically for lack of file descriptors. An immediate retry would not help, because
/// descriptors are freed only as connections end.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Interval at which a full listener polls for a free connection slot.
const FULL_PAUSE: Duration = Duration::from_millis(2);
/// Interval at which a connection that waits for a slot is reported as refused.
const FULL_REPORT_EVERY: Duration = Duration::from_secs(1);

/// Maximum number of warnings about peers that each listener logs in a [`WARNINGS_PERIOD`]. Further warnings are only
/// counted, and the count is logged.
const WARNINGS_MAX: u32 = 20;
const WARNINGS_PERIOD: Duration = Duration::from_secs(10);

/// State shared by the connections of one listening address.
pub(crate) struct InboundListener<K> {
    /// The listener's name in logs and metrics: the interface name, or the template for interface names.
    pub(crate) interface: String,
    pub(crate) tls: Option<Arc<TlsPort>>,
    pub(crate) denials: DenialTracker,
    pub(crate) limits: InboundConfig,
    pub(crate) messages: MessageConfig,
    /// The store of each sender's last HL7 sequence number (MSH-13). `None` unless the listener uses the sequence
    /// number protocol.
    pub(crate) numbers: Option<Box<dyn SequenceNumberStore>>,
    /// Delays replies until a stage has processed the messages. `None` in tests without a cluster.
    pub(crate) stage_wait: Option<Arc<StageWait>>,
    pub(crate) refusals: RefusalList,
    /// `None` in tests without a cluster.
    pub(crate) refused_frames: Option<RefusedFrames>,
    pub(crate) sender_problems: Arc<SenderProblems>,
    pub(crate) habits: SenderHabits,
    pub(crate) partners: Arc<PartnerCertificates>,
    /// The queue for late HL7 replies that receivers send to this listener. `None` if the gateway has no MLLP
    /// receivers.
    pub(crate) late_replies: Option<LateReplies>,
    /// The client that reports oversized messages to the cluster. `None` in tests without a cluster.
    pub(crate) admin: Option<ordo_client::Admin>,
    pub(crate) router: InterfaceRouter<K>,
    pub(crate) limiter: Arc<ConnectionLimiter>,
    pub(crate) metrics: Metrics,
    pub(crate) reply_ids: Arc<ReplyIds>,
    pub(crate) warnings: LogThrottle,
    /// Begins a graceful shutdown: no new connections or frames are accepted.
    pub(crate) stop: CancellationToken,
    /// Aborts all connections, including those that are waiting for a reply from the cluster.
    pub(crate) abort: CancellationToken,
    pub(crate) tasks: TaskTracker,
}

/// A rate limiter for warnings in the log.
#[derive(Default)]
pub(crate) struct LogThrottle(Mutex<ThrottleWindow>);

#[derive(Default)]
struct ThrottleWindow {
    since: Option<Instant>,
    logged: u32,
    left_out: u64,
}

impl LogThrottle {
    /// Returns true if another warning may be logged. The first call in a new period also logs how many warnings were
    /// suppressed in the previous period.
    fn may_warn(&self, interface: &str) -> bool {
        let mut window = self.0.lock();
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

impl<K: IngestSink> InboundListener<K> {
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
            self.wait_for_slot(peer).await;
            let Some(slot) = self.limiter.acquire() else {
                self.metrics.refused(&self.interface, "CONNECTIONS");
                let limit = self.limiter.max;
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

    /// Waits for a free connection slot if the new connection's sender may be one that asks for no replies, because it
    /// would not notice a close. Further connections wait in the kernel's accept queue, which keeps their order.
    async fn wait_for_slot(&self, peer: SocketAddr) {
        let mut reported_at = Instant::now();
        while self.limiter.is_full_with_no_reply_sender() && !self.stop.is_cancelled() {
            sleep(FULL_PAUSE).await;
            if reported_at.elapsed() >= FULL_REPORT_EVERY {
                reported_at = Instant::now();
                let limit = self.limiter.max;
                let reason = format!(
                    "none of the listener's {limit} connections can be closed safely, so new ones wait unread; raise \
                     inbound.connections, and have their messages sent again after the restart"
                );
                self.report_refused_connection(peer, None, &reason);
                if self.warnings.may_warn(&self.interface) {
                    tracing::warn!(interface = self.interface, %peer, "{reason}");
                }
            }
        }
    }

    /// Performs the TLS handshake if the listener has TLS, and then serves the connection.
    async fn open(&self, stream: Box<dyn Io>, peer: SocketAddr, slot: &ConnectionSlot) {
        let _open = self.metrics.connection(Direction::In, &self.interface);
        let accepted = match &self.tls {
            None => Some((stream, AcceptedSecurity::default())),
            // The connection counts as idle during the handshake, so that stalled handshakes cannot keep other senders
            // out.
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
        // Restart the idle timer, which was running during the handshake.
        slot.mark_busy();
        let _transport = self
            .metrics
            .transport(Direction::In, &self.interface, session.is_tls);
        let connection = MllpConnection::new(slot.watch(stream), self.limits.payload_bytes)
            .with_frame_end(self.limits.frame_end);
        self.serve(connection, peer, slot).await;
    }

    /// Serves one connection until it ends.
    pub(crate) async fn serve<S>(
        &self,
        mut connection: MllpConnection<S>,
        peer: SocketAddr,
        slot: &ConnectionSlot,
    ) where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let interface = self.interface.as_str();
        tracing::debug!(interface, %peer, "MLLP connection begins");
        let mut sender = ConnectedSender::new(&self.habits);
        let mut idle_max = self.limits.idle;
        let is_broken = loop {
            let read = tokio::select! {
                biased;
                // At shutdown, finish a frame that has begun if the sender asks for no replies, because that sender
                // would not resend it.
                () = self.stop.cancelled(), if !(sender.is_unanswered && connection.has_partial_frame()) => break false,
                read = connection.read(slot.idle(idle_max), self.limits.frame) => read,
            };
            let mut arrival = FrameArrival::now(peer);
            let frame = read.as_ref().ok().cloned().flatten();
            let replies = match read {
                Ok(Some(payload)) => {
                    let unanswered = self.no_reply_interface(&payload);
                    let is_first = !std::mem::replace(&mut sender.has_sent, true);
                    sender.is_unanswered = unanswered.is_some();
                    slot.record_frame(unanswered.as_deref(), payload.len());
                    if let Some(interface) = &unanswered
                        && !sender.is_identified()
                    {
                        idle_max = Duration::MAX;
                        let (subject, _) = self.identify_sender(&payload, peer);
                        if is_first {
                            slot.set_only_sender(subject);
                            slot.wait_for_earlier_connections(interface).await;
                        }
                        sender.identify(subject);
                    }
                    arrival.has_waited = sender.is_waiting();
                    let mut answer = pin!(self.answer(&payload, &arrival));
                    let gone = async {
                        if connection.wait_for_eof().await.is_ok() {
                            if sender.would_resend() {
                                arrival.mark_sender_left();
                            }
                            sleep(self.limits.frame).await;
                        } else if connection.has_next_frame() {
                            sender.unread = Some(payload.clone());
                        }
                    };
                    tokio::select! {
                        biased;
                        replies = &mut answer => replies,
                        () = gone => {
                            tracing::debug!(interface, %peer, "the sender left before its reply");
                            // A sender that expects a reply will resend the message. One that expects none will not, so
                            // keep submitting its message.
                            if sender.would_resend() {
                                return;
                            }
                            answer.await
                        }
                    }
                }
                Ok(None) => break false,
                Err(ReadError::Idle) if !sender.has_sent => {
                    self.metrics.unread_close();
                    // The sender may be one that never reads. Only half-close, so that whatever it writes without
                    // noticing the close is still read, until the listener evicts this connection.
                    if slot.is_evicted() || !connection.end_writing().await {
                        break false;
                    }
                    idle_max = Duration::MAX;
                    continue;
                }
                Err(error @ ReadError::Frame(_)) if connection.is_in_sync() => {
                    let broken = connection.broken_frame();
                    self.answer_malformed_frame(broken, peer, &error, sender.is_unanswered)
                        .await
                }
                Err(error @ (ReadError::Frame(_) | ReadError::Slow(_))) => {
                    self.metrics.refused(interface, "FRAMING");
                    if self.warnings.may_warn(interface) {
                        tracing::warn!(interface, %peer, %error, "an MLLP frame is broken");
                    }
                    let broken = connection.broken_frame();
                    let is_unread = self.expects_no_reply(broken.as_ref(), sender.is_unanswered);
                    let reply = match broken {
                        Some(broken) => {
                            self.answer_fatal_frame(&broken, peer, &error, is_unread)
                                .await
                        }
                        None => None,
                    };
                    if let Some(reply) = reply
                        && let Err(error) = connection.write(&reply, self.limits.frame).await
                    {
                        self.log_unwritten(peer, &error);
                    }
                    if !is_unread {
                        break true;
                    }
                    connection.skip_to_next_frame();
                    continue;
                }
                Err(error) => {
                    tracing::debug!(interface, %peer, %error, "an MLLP connection cannot be read");
                    break false;
                }
            };
            if replies.are_unrequested {
                sender
                    .offer(&mut connection, frame, &replies.frames, self.limits.frame)
                    .await;
                continue;
            }
            for reply in replies.frames {
                if let Err(error) = connection.write(&reply, self.limits.frame).await {
                    self.log_unwritten(peer, &error);
                    // A sender that has written further frames and left will not send them again.
                    let has_left = matches!(error, WriteError::Io(_));
                    if !has_left
                        || sender.unread.is_none()
                            && !connection.begins_frame_within(Duration::ZERO).await
                    {
                        return;
                    }
                    sender.unread = frame.or(sender.unread);
                    break;
                }
            }
        };
        if connection.was_reset() {
            sender.remember_waiting(false);
            if let Some(frame) = &sender.unread {
                self.report_reset(frame, peer);
            }
        }
        tracing::debug!(interface, %peer, "MLLP connection ends");
        if is_broken {
            connection.close_after_draining().await;
        } else {
            connection.close().await;
        }
    }

    fn log_unwritten(&self, peer: SocketAddr, error: &WriteError) {
        // No warning is needed: a sender that gets no reply sends the message again.
        tracing::debug!(interface = self.interface, %peer, %error, "a reply could not be written");
    }
}

#[cfg(test)]
mod tests;
