//! Queues *late replies*: replies to messages whose delivery is already complete. They arrive on any outbound
//! connection, or at a listener.
//!
//! A receiver may answer a day's backlog at once, far faster than the cluster can store the replies, or while there is
//! no leader. The replies therefore wait in one queue, which is bounded in bytes. Acceptances are dropped before
//! rejections, and the cluster then reports those replies as overdue.

mod matching;
mod reporter;

use std::sync::Arc;
use std::time::Duration;

use ordo_client::proto::{
    AwaitingMessage, AwaitingMessages, ReplyChanges, ReplyQuery, TrackRepliesRequest,
};
use ordo_client::{Admin, CallError, Reason};
use ordo_hl7::charset::Charset;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, broadcast, mpsc, oneshot};
use tokio::time::sleep;

pub(crate) use self::reporter::Reporter;
use super::reply::MllpReply;
use crate::backoff::Backoff;
use crate::config::SendConfig;
use crate::metrics::Metrics;

/// Maximum total size of the queued late replies. Acceptances may fill only half, so that room remains for rejections.
const QUEUED_BYTES_MAX: usize = 256 << 20;
/// Capacity of the channel that broadcasts application replies from the listeners to the `[[send]]` tasks. If a lagging
/// task misses a reply, the message that waits for that reply stays held.
const BROADCAST_MAX: usize = 1_024;
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// The special `replier_hash` that marks a message which an operator skipped or canceled after it had been written.
pub(super) const WITHDRAWN_REPLIER: u32 = u32::MAX;

/// A reply that has to be matched to its message through the cluster, with the evidence for that match.
#[derive(Debug)]
pub(super) struct LateReply {
    pub(super) reply: MllpReply,
    /// The outbound connection on which the reply arrived; `None` if it arrived at a listener.
    pub(super) source: Option<ReplySource>,
    pub(super) hint: Option<MatchHint>,
    /// True if the listener received the reply as a duplicate, so that an earlier copy may have been matched already.
    pub(super) is_resent: bool,
    /// The hash of the sender of a message in flight to which the reply may also refer.
    pub(super) rival_sender: Option<u32>,
    /// The first messages found to which the reply may belong, if they appeared in the cluster only long after the
    /// reply arrived. Candidates that appear even later are ignored.
    pub(super) late_candidates: Option<Vec<AwaitingMessage>>,
}

impl LateReply {
    pub(super) fn new(reply: MllpReply) -> Self {
        Self {
            reply,
            source: None,
            hint: None,
            is_resent: false,
            rival_sender: None,
            late_candidates: None,
        }
    }
}

/// Where a late reply arrived: the `[[send]]` of the connection, and the interface that used the connection last.
#[derive(Debug)]
pub(super) struct ReplySource {
    pub(super) to: Arc<SendConfig>,
    pub(super) interface: Arc<str>,
}

/// The message to which a late reply probably refers, judging by the recent messages on the reply's connection.
#[derive(Debug)]
pub(super) struct MatchHint {
    /// The message to which the reply probably refers, as the cluster will list it once the gateway's acknowledgment is
    /// committed.
    pub(super) message: AwaitingMessage,
    /// The hash of the message's sender, if the receiver's first reply to the message was addressed to that sender.
    pub(super) addressee: Option<u32>,
    pub(super) evidence: MatchEvidence,
    /// False if the reply would add nothing to the message's history, for example because it repeats an earlier reply.
    pub(super) adds_to_history: bool,
    pub(super) was_committed: bool,
    /// True if an operator skipped or canceled the message before its reply arrived.
    pub(super) is_withdrawn: bool,
}

/// The strength of the evidence that a late reply refers to a particular recent message on the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MatchEvidence {
    /// The reply names no message, and the connection has carried only one message.
    Certain,
    /// No other recent message on the connection has the same control id, and replies are not expected on the wrong
    /// connection: none has arrived on a wrong connection lately, and no connection was lost.
    Unbroken,
    /// The reply may also refer to a message of another connection or sender.
    Likely,
    /// Another recent message on the connection has the same sender and control id.
    Ambiguous,
}

struct QueuedReply {
    late: LateReply,
    lookups: u32,
    /// Set if a listener is waiting for this reply to be processed. Dropping the channel ends the wait.
    listener: Option<oneshot::Sender<()>>,
    _bytes: OwnedSemaphorePermit,
}

/// The handle through which late replies are queued. The [`Reporter`] ends once all clones are dropped.
#[derive(Clone)]
pub(crate) struct LateReplies {
    queue: mpsc::UnboundedSender<QueuedReply>,
    bytes: Arc<Semaphore>,
    pub(super) at_listeners: broadcast::Sender<MllpReply>,
    send_configs: Arc<[Arc<SendConfig>]>,
    metrics: Metrics,
}

impl LateReplies {
    pub(super) fn add(&self, late: LateReply, listener: Option<oneshot::Sender<()>>) {
        let MllpReply { ack, body, .. } = &late.reply;
        let is_rejection = ack.is_rejection();
        let needed = size_of::<QueuedReply>() + ack.text.len() + ack.control_id.len() + body.len();
        if let Ok(bytes) = Arc::clone(&self.bytes).try_acquire_many_owned(needed as u32)
            && (is_rejection || self.bytes.available_permits() >= QUEUED_BYTES_MAX / 2)
            && let Ok(()) = self.queue.send(QueuedReply {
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

    /// Queues a message that a listener has stored, if the message is an application reply.
    ///
    /// Returns once the cluster has recorded which message the reply belongs to, or the first lookups have found no
    /// such message. The listener acknowledges the reply only then, so the receiver sends it again if this gateway
    /// fails in between.
    pub(crate) async fn offer(&self, payload: &[u8], charset: Option<Charset>, is_resent: bool) {
        let reply = match MllpReply::read(payload, charset) {
            Ok(reply) if reply.is_of_application() => reply,
            _ => return,
        };
        // Sending fails if no `[[send]]` task is subscribed, which is harmless.
        let _ = self.at_listeners.send(reply.clone());
        let (listener, done) = oneshot::channel();
        let mut late = LateReply::new(reply);
        late.is_resent = is_resent;
        self.add(late, Some(listener));
        // The channel carries no value: the task that reports late replies to the cluster drops its end when the wait
        // is over.
        let _ = done.await;
    }

    /// Returns the sender hashes of the delivered messages that still await a reply from `address` and match `query`.
    pub(super) async fn find_rival_senders(
        &self,
        admin: &Admin,
        address: &str,
        query: ReplyQuery,
    ) -> Vec<u32> {
        let found = retry_transient(|| admin.find_awaited_replies(vec![query])).await;
        let tables = || {
            self.send_configs
                .iter()
                .filter(|table| table.address == address)
        };
        let messages = found.iter().flatten().flat_map(|found| &found.messages);
        messages
            .filter(|message| tables().any(|table| matching::covers(table, message)))
            .filter_map(|message| Some(message.awaited?.sender_hash))
            .collect()
    }
}

/// Records in the cluster that the reply to a delivered message is overdue.
///
/// If the cluster was told to await that reply, it may have arrived at a listener or at another gateway. The message is
/// then left alone unless the cluster still lists it. An owed reply is left alone too, because it has its own deadline.
pub(super) async fn mark_overdue(admin: &Admin, message: AwaitingMessage) -> Result<(), CallError> {
    if let Some(awaited) = message.awaited {
        let query = ReplyQuery {
            id_hash: awaited.id_hash,
            sender_hash: awaited.sender_hash,
        };
        let found = retry_transient(|| admin.find_awaited_replies(vec![query])).await?;
        let is_missing = |found: &AwaitingMessages| {
            let mut listed = found.messages.iter();
            let own = listed.find(|other| matching::is_same(other, &message));
            own.map_or(found.more, |own| !own.is_owed && !own.is_doubtful)
        };
        if !found.iter().any(is_missing) {
            return Ok(());
        }
    }
    let changes = ReplyChanges {
        missing: message.sequence,
        ..Default::default()
    };
    track(admin, &message, changes).await
}

/// Applies `changes` to the replies that the destination of `message` awaits.
async fn track(
    admin: &Admin,
    message: &AwaitingMessage,
    changes: ReplyChanges,
) -> Result<(), CallError> {
    let request = TrackRepliesRequest {
        interface: message.interface.clone(),
        destination: message.destination.clone(),
        interface_id: message.interface_id.clone(),
        epoch: message.epoch,
        changes: Some(changes),
    };
    retry_transient(|| admin.track_replies(request.clone())).await
}

/// Retries a call with backoff until it succeeds or is refused permanently. A quarantine counts as permanent, and a
/// refusal of the credentials as transient.
pub(super) async fn retry_transient<T, F: Future<Output = Result<T, CallError>>>(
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
