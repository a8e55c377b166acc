//! Limits the number of connections of one listener, and evicts an idle connection to make room for a new one.
//!
//! A site can have more senders than the gateway has connection slots, and many senders are silent for hours. So if all
//! slots are taken and another sender connects, the connection that has been idle longest is closed. Idle means that no
//! frame has begun and no reply is pending, so nothing is cut off. The evicted sender reconnects when it has something
//! to send. A sender that asks for no replies may not notice the close, and would lose its next message. Its connection
//! is therefore not evicted, and TCP's keepalive ends it if the sender is gone. The exception is a sender that opens a
//! connection for each message and never closes one, which would otherwise take all slots.

mod succession;

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

/// Minimum idle time before a connection may be evicted. This gives a newly connected sender time to begin its first
/// frame.
const IDLE_MIN: Duration = Duration::from_secs(1);

/// A connection with a single message counts as abandoned once its sender has this many later ones of that kind.
const SUCCESSORS_MIN: usize = 64;

/// Tracks and limits the open connections of one listener.
pub(crate) struct ConnectionLimiter {
    /// Maximum number of concurrent connections.
    pub(super) max: usize,
    state: Mutex<LimiterState>,
}

#[derive(Default)]
struct LimiterState {
    next: u64,
    members: BTreeMap<u64, TrackedConnection>,
}

struct TrackedConnection {
    /// When the connection became idle. `None` while a frame is being read or answered.
    idle_since: Option<Instant>,
    /// When the connection was accepted, or bytes were last read from it.
    read_at: Instant,
    reading: SenderReading,
    /// Cancelled to evict the connection. It is also cancelled when the connection ends, which wakes the connections
    /// that are waiting for this one.
    closed: CancellationToken,
    sender: succession::SenderObservations,
}

/// Whether a connection's sender would notice a close. Connections are evicted in the order of the variants.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum SenderReading {
    /// Every message has asked for a reply.
    Reads,
    /// No message has arrived yet.
    Unknown,
    /// Some message has asked for no reply.
    MayNotRead,
}

impl ConnectionLimiter {
    pub(crate) fn new(max: usize) -> Arc<Self> {
        let state = Mutex::default();
        Arc::new(Self { max, state })
    }

    /// Takes a slot for a new connection. If none is free, evicts the connection that has been idle longest. Returns
    /// `None` if no connection may be evicted.
    pub(super) fn acquire(self: &Arc<Self>) -> Option<ConnectionSlot> {
        let mut state = self.state();
        if state.members.len() >= self.max {
            let idlest = state.eviction_candidate()?;
            if let Some(member) = state.members.remove(&idlest) {
                member.closed.cancel();
            }
        }
        let number = state.next;
        state.next += 1;
        let leave = CancellationToken::new();
        let member = TrackedConnection {
            idle_since: None,
            read_at: Instant::now(),
            reading: SenderReading::Unknown,
            closed: leave.clone(),
            sender: succession::SenderObservations::default(),
        };
        state.members.insert(number, member);
        drop(state);
        let limiter = Arc::clone(self);
        let guard = SlotGuard {
            limiter,
            number,
            closed: leave,
        };
        Some(ConnectionSlot(Arc::new(guard)))
    }

    fn state(&self) -> MutexGuard<'_, LimiterState> {
        self.state.lock()
    }
}

impl LimiterState {
    /// Returns the number of the connection to evict: the one that has been idle longest, and at least for `IDLE_MIN`.
    /// Senders that ask for replies are evicted first, because they notice the close. A linear scan is enough for a few
    /// thousand connections.
    fn eviction_candidate(&self) -> Option<u64> {
        let mut counts = BTreeMap::new();
        let idle = |(number, member): (&u64, &TrackedConnection)| {
            if member.reading == SenderReading::MayNotRead {
                let count = counts.entry(member.sender.only_sender()?).or_insert(0);
                *count += 1;
                if *count <= SUCCESSORS_MIN {
                    return None;
                }
            }
            let since = member
                .idle_since
                .filter(|since| since.elapsed() >= IDLE_MIN)?;
            Some((member.reading, since, *number))
        };
        Some(self.members.iter().rev().filter_map(idle).min()?.2)
    }
}

/// One connection's slot in the limiter. The slot is freed when the last clone is dropped.
#[derive(Clone)]
pub(crate) struct ConnectionSlot(Arc<SlotGuard>);

struct SlotGuard {
    limiter: Arc<ConnectionLimiter>,
    number: u64,
    closed: CancellationToken,
}

impl ConnectionSlot {
    /// Marks the connection as idle, and waits until it must close: after `max`, or when it is evicted.
    ///
    /// The idle time counts from the first poll, or from the first poll after something was read. A frame that begins
    /// at the very moment of the eviction is still read and answered, so the listener briefly exceeds its limit by one
    /// connection.
    pub(super) async fn idle(&self, max: Duration) {
        let over = async {
            tokio::select! {
                () = sleep(max) => {}
                () = self.0.closed.cancelled() => {}
            }
        };
        let mut over = pin!(over);
        poll_fn(|context| {
            self.change(|member| {
                member.idle_since.get_or_insert_with(Instant::now);
            });
            over.as_mut().poll(context)
        })
        .await;
    }

    /// Returns true if the connection was evicted to make room for another.
    pub(super) fn is_evicted(&self) -> bool {
        self.0.closed.is_cancelled()
    }

    /// Marks the connection as busy, which protects it from eviction and resets its idle time.
    pub(super) fn mark_busy(&self) {
        self.change(|member| {
            member.idle_since = None;
            member.read_at = Instant::now();
        });
    }

    fn change(&self, change: impl FnOnce(&mut TrackedConnection)) {
        // An evicted connection no longer has an entry.
        if let Some(member) = self.0.limiter.state().members.get_mut(&self.0.number) {
            change(member);
        }
    }

    /// Wraps the connection's stream so that every received byte marks the connection as busy.
    pub(super) fn watch<S>(&self, stream: S) -> ActivityStream<S> {
        let slot = self.clone();
        ActivityStream { stream, slot }
    }
}

impl Drop for SlotGuard {
    fn drop(&mut self) {
        self.limiter.state().members.remove(&self.number);
        self.closed.cancel();
    }
}

/// A stream wrapper that marks the connection's slot as busy whenever bytes are read.
pub(super) struct ActivityStream<S> {
    stream: S,
    slot: ConnectionSlot,
}

impl<S: AsyncRead + Unpin> AsyncRead for ActivityStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = ready!(Pin::new(&mut self.stream).poll_read(context, buffer));
        if buffer.filled().len() > before {
            self.slot.mark_busy();
        }
        Poll::Ready(read)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for ActivityStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
