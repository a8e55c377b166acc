//! Replies to messages that are already settled, from any connection and from the listeners.
//!
//! A receiver may answer a day's backlog at once, far faster than the cluster stores it, or while there is no leader. So
//! they wait in one queue, which has a bound in bytes. Acceptances are dropped first; their messages then become overdue.

mod matching;
mod reporter;

use std::sync::Arc;
use std::time::Duration;

use ordo_client::proto::{AwaitingMessage, ReplyQuery};
use ordo_client::{Admin, CallError, Reason};
use ordo_hl7::charset::Charset;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, broadcast, mpsc, oneshot};
use tokio::time::sleep;

pub(crate) use self::reporter::Reporter;
use super::reply::Reply;
use crate::backoff::Backoff;
use crate::config::SendConfig;
use crate::metrics::Metrics;

/// Bytes of the replies that wait. Acceptances leave half of them free.
const QUEUED_BYTES_MAX: usize = 256 << 20;
/// Replies from listeners that wait for a sender. One that it misses leaves its message held.
const BROADCAST_MAX: usize = 1_024;
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// Stands for the replier of a message that was withdrawn after it had been written.
pub(super) const WITHDRAWN: u32 = u32::MAX;

#[derive(Debug)]
pub(super) struct LateReply {
    pub(super) reply: Reply,
    /// `None` if it came to a listener.
    pub(super) origin: Option<Origin>,
    pub(super) hint: Option<Hint>,
    /// The listener had stored it before, so it may have been matched already.
    pub(super) is_resent: bool,
    /// The sender of a message in flight that it may also mean.
    pub(super) rival: Option<u32>,
    /// The first messages that were found for it, if that was long after it had come.
    pub(super) latecomers: Option<Vec<AwaitingMessage>>,
}

impl LateReply {
    pub(super) fn new(reply: Reply) -> Self {
        Self {
            reply,
            origin: None,
            hint: None,
            is_resent: false,
            rival: None,
            latecomers: None,
        }
    }
}

/// The table of the connection on which a reply came, and the interface that has used it last.
#[derive(Debug)]
pub(super) struct Origin {
    pub(super) to: Arc<SendConfig>,
    pub(super) interface: Arc<str>,
}

/// A recent message of that connection which the reply may mean.
#[derive(Debug)]
pub(super) struct Hint {
    /// As the cluster has it once its acknowledgment is committed.
    pub(super) message: AwaitingMessage,
    /// Its sender, if its first reply named that.
    pub(super) addressee: Option<u32>,
    pub(super) evidence: Evidence,
    /// False if the reply would add nothing to its history.
    pub(super) is_news: bool,
    pub(super) was_committed: bool,
    /// An operator has skipped or canceled it before its reply.
    pub(super) is_withdrawn: bool,
}

/// How strongly a connection ties a reply to one of its messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Evidence {
    /// The reply names no message, and the connection has carried only this one.
    Certain,
    /// No other message there has its control id, and lately no connection was lost and no reply has strayed.
    Unbroken,
    /// The reply may also mean a message of another connection or sender.
    Likely,
    /// Another message there has its sender and its control id.
    Twinned,
}

struct Queued {
    late: LateReply,
    lookups: u32,
    /// A listener waits until this is dropped.
    listener: Option<oneshot::Sender<()>>,
    _bytes: OwnedSemaphorePermit,
}

/// The queue's input. The [`Reporter`] ends once all clones are dropped.
#[derive(Clone)]
pub(crate) struct LateReplies {
    queue: mpsc::UnboundedSender<Queued>,
    bytes: Arc<Semaphore>,
    pub(super) at_listeners: broadcast::Sender<Reply>,
    tables: Arc<[Arc<SendConfig>]>,
    metrics: Metrics,
}

impl LateReplies {
    pub(super) fn add(&self, late: LateReply, listener: Option<oneshot::Sender<()>>) {
        let Reply { ack, body, .. } = &late.reply;
        let is_rejection = ack.is_rejection();
        let needed = size_of::<Queued>() + ack.text.len() + ack.control_id.len() + body.len();
        if let Ok(bytes) = Arc::clone(&self.bytes).try_acquire_many_owned(needed as u32)
            && (is_rejection || self.bytes.available_permits() >= QUEUED_BYTES_MAX / 2)
            && let Ok(()) = self.queue.send(Queued {
                late,
                lookups: 0,
                listener,
                _bytes: bytes,
            })
        {
            return;
        }
        let rejections = u64::from(is_rejection);
        let dropped = self.metrics.dropped_replies(1 - rejections, rejections);
        if dropped.is_power_of_two() {
            tracing::error!(
                "too many late replies are waiting to be stored in the cluster; dropping some"
            );
        }
    }

    /// Takes a message that a listener has stored, in case it is an application reply. Returns once the cluster has
    /// what follows from it, so that the sender repeats a reply which is lost with this gateway.
    pub(crate) async fn offer(&self, payload: &[u8], charset: Option<Charset>, is_resent: bool) {
        let reply = match Reply::read(payload, charset) {
            Ok(reply) if reply.is_of_application() => reply,
            _ => return,
        };
        // Mostly no sender listens.
        let _ = self.at_listeners.send(reply.clone());
        let (listener, done) = oneshot::channel();
        let mut late = LateReply::new(reply);
        late.is_resent = is_resent;
        self.add(late, Some(listener));
        // Nothing is ever sent on it.
        let _ = done.await;
    }

    /// The senders of the delivered messages that a reply from this address may mean.
    pub(super) async fn rivals(&self, admin: &Admin, address: &str, query: ReplyQuery) -> Vec<u32> {
        let found = persistently(|| admin.find_awaited_replies(vec![query])).await;
        let tables = || self.tables.iter().filter(|table| table.address == address);
        let messages = found.iter().flatten().flat_map(|found| &found.messages);
        messages
            .filter(|message| tables().any(|table| matching::covers(table, message)))
            .filter_map(|message| Some(message.awaited?.sender_hash))
            .collect()
    }
}

/// Calls until the cluster agrees, or refuses for a reason that does not pass by itself.
pub(super) async fn persistently<T, F: Future<Output = Result<T, CallError>>>(
    call: impl Fn() -> F,
) -> Result<T, CallError> {
    let mut pauses = Backoff::new(PAUSE_MIN, PAUSE_MAX);
    loop {
        match call().await {
            Ok(response) => return Ok(response),
            Err(CallError::Refused(refusal))
                if refusal.reason == Reason::Quarantined
                    || (!refusal.is_about_credentials() && !refusal.is_transient()) =>
            {
                return Err(CallError::Refused(refusal));
            }
            Err(_) => sleep(pauses.next()).await,
        }
    }
}
