//! The connections of one listening address, and which of them is closed to free a slot for another.
//!
//! A site has more senders than a gateway takes connections, and many of them are silent for hours. So if all slots
//! are taken and one more sender connects, the connection that has been idle longest is closed in its favour: one on
//! which no frame has begun and no reply is pending, so that nothing is cut off. Its sender connects again when it has
//! something to send. A sender that asks for no replies may not notice the close, so its connection is closed last.

mod succession;

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

/// Time that a connection must have been idle before another may take its slot: enough for a new sender to begin.
const IDLE_MIN: Duration = Duration::from_secs(1);

/// The connections of one listening address.
pub(crate) struct ConnectionLimiter {
    /// Most connections at once.
    max: usize,
    state: Mutex<LimiterState>,
}

#[derive(Default)]
struct LimiterState {
    next: u64,
    members: BTreeMap<u64, Member>,
}

struct Member {
    /// Start of its idleness; `None` while a frame has begun or is being answered.
    idle_since: Option<Instant>,
    /// Tells the connection to close and free its slot. It is also canceled once the connection has ended.
    leave: CancellationToken,
    sender: succession::Sender,
}

impl ConnectionLimiter {
    pub(crate) fn new(max: usize) -> Arc<Self> {
        let state = Mutex::default();
        Arc::new(Self { max, state })
    }

    /// Takes a slot for one more connection. If there is none, takes that of the connection that has been idle
    /// longest; returns `None` if all are busy or have been idle for less than a second.
    pub(super) fn acquire(self: &Arc<Self>) -> Option<ConnectionSlot> {
        let mut state = self.state();
        if state.members.len() >= self.max {
            let idlest = state.idlest()?;
            if let Some(member) = state.members.remove(&idlest) {
                member.leave.cancel();
            }
        }
        let number = state.next;
        state.next += 1;
        let leave = CancellationToken::new();
        let member = Member {
            idle_since: None,
            leave: leave.clone(),
            sender: succession::Sender::default(),
        };
        state.members.insert(number, member);
        drop(state);
        let limiter = Arc::clone(self);
        let guard = SlotGuard {
            limiter,
            number,
            leave,
        };
        Some(ConnectionSlot(Arc::new(guard)))
    }

    fn state(&self) -> MutexGuard<'_, LimiterState> {
        // Nothing in there can be left half changed by a panic.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl LimiterState {
    /// Finds the connection that has been idle longest, and for long enough. Senders that ask for replies come first,
    /// since they notice the close. There are at most a few thousand connections to look at.
    fn idlest(&self) -> Option<u64> {
        let idle = |(number, member): (&u64, &Member)| {
            let since = member
                .idle_since
                .filter(|since| since.elapsed() >= IDLE_MIN)?;
            Some((member.sender.is_unanswered(), since, *number))
        };
        Some(self.members.iter().filter_map(idle).min()?.2)
    }
}

/// One connection's slot; it becomes free once the last clone is dropped.
#[derive(Clone)]
pub(crate) struct ConnectionSlot(Arc<SlotGuard>);

struct SlotGuard {
    limiter: Arc<ConnectionLimiter>,
    number: u64,
    leave: CancellationToken,
}

impl ConnectionSlot {
    /// Waits until the connection has to close for being idle: after `max`, or when another needs its slot.
    ///
    /// Idleness counts from the first poll, or the first poll after something was read. A frame that begins at the very
    /// moment at which the slot is given away is still read and answered; until then there is one connection more.
    pub(super) async fn idle(&self, max: Duration) {
        let over = async {
            tokio::select! {
                () = sleep(max) => {}
                () = self.0.leave.cancelled() => {}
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

    /// Returns true if another connection has taken the slot.
    pub(super) fn is_given_away(&self) -> bool {
        self.0.leave.is_cancelled()
    }

    /// Marks the connection as busy: a frame has begun.
    pub(super) fn busy(&self) {
        self.change(|member| member.idle_since = None);
    }

    fn change(&self, change: impl FnOnce(&mut Member)) {
        // There is none if its slot has been given away.
        if let Some(member) = self.0.limiter.state().members.get_mut(&self.0.number) {
            change(member);
        }
    }

    /// Wraps the connection's stream so that reading from it ends its idleness.
    pub(super) fn watch<S>(&self, stream: S) -> Watched<S> {
        let slot = self.clone();
        Watched { stream, slot }
    }
}

impl Drop for SlotGuard {
    fn drop(&mut self) {
        self.limiter.state().members.remove(&self.number);
        self.leave.cancel();
    }
}

/// A connection's stream.
pub(super) struct Watched<S> {
    stream: S,
    slot: ConnectionSlot,
}

impl<S: AsyncRead + Unpin> AsyncRead for Watched<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = ready!(Pin::new(&mut self.stream).poll_read(context, buffer));
        if buffer.filled().len() > before {
            self.slot.busy();
        }
        Poll::Ready(read)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Watched<S> {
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
