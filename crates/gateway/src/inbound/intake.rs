//! Submits inbound messages to the producer, with at most one copy of each message in flight.
//!
//! A sender whose reply is delayed times out, reconnects and sends the same message again. If every such retry were
//! queued separately, a pause of some hours would fill the producer's queue with copies. So a message that is already
//! in flight is not queued again, and the retry waits for the result of the first try.
//!
//! Messages that have waited for a leader or for valid credentials are resubmitted by their connections' tasks, in any
//! order. A sender that has given up on such a message may have sent later ones, so the abandoned message is never
//! queued behind a later arrival.

use std::collections::HashMap;
use std::future::Future;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use ordo_client::{Cluster, Message, Producer, ProducerBuilder, Receipt, SendError};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use uuid::Uuid;

use super::arrival::FrameArrival;
use super::verdicts::StageVerdict;

pub(super) type IngestResult = Result<IngestConfirmation, SendError>;

/// The cluster's confirmation that a quorum has a message on disk.
#[derive(Clone, Debug, Default)]
pub(crate) struct IngestConfirmation {
    pub(super) sequence: u64,
    pub(super) duplicate: bool,
    /// Whether the stages' verdict is still to be awaited, or the first copy of a duplicate got a final rejection.
    pub(super) verdict: StageVerdict,
}

/// The queue for the messages of one interface. This is a producer, except in tests.
pub(crate) trait IngestSink: Send + Sync + 'static {
    /// A future that resolves to the cluster's result for a queued message.
    type Receipt: Future<Output = IngestResult> + Send + 'static;

    /// Waits for capacity and queues a message, which must have an id. If the future is dropped while waiting, nothing
    /// is queued. A queued message cannot be withdrawn.
    fn enqueue(
        &self,
        message: Message,
    ) -> impl Future<Output = Result<Self::Receipt, SendError>> + Send;
}

/// Maximum number of bytes that one interface may have in the queue of a producer that many interfaces share.
pub(crate) const SHARE_BYTES: usize = 1 << 20;

/// Time without a leader after which the producer fails its queued messages.
const GIVE_UP_AFTER: Duration = Duration::from_secs(60);

/// Age from which a message counts as delayed. If the sender half-closes the connection, a delayed message may have
/// been abandoned. For a younger message, the half-close only means that the sender has nothing more to write.
const DELAYED_AFTER: Duration = Duration::from_secs(1);

/// A producer, bound to the interface to which it sends.
pub(crate) struct InterfaceProducer {
    pub(crate) producer: Producer,
    pub(crate) interface: String,
    /// Limits the interface to [`SHARE_BYTES`] of the producer's queue. `None` if the interface has the producer to
    /// itself.
    pub(crate) share: Option<Arc<Semaphore>>,
}

impl InterfaceProducer {
    /// Returns a builder for a listener's producer. The producer fails messages that find no leader in time, and
    /// [`Intake::submit`] resubmits them only while their sender is still waiting. A sender that has left may have
    /// resent the message through another gateway, and hours later the cluster would no longer recognize the stale copy
    /// as a duplicate.
    pub(crate) fn builder(cluster: &Cluster) -> ProducerBuilder {
        cluster
            .producer()
            .reusable_ids(true)
            .give_up_after(GIVE_UP_AFTER)
    }

    /// Waits until the interface's share of the queue has capacity for `bytes`.
    async fn reserve(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        let share = Arc::clone(self.share.as_ref()?);
        // Cap the reservation, so that a message larger than the interface's whole share of the producer's queue can
        // still be sent, on its own.
        let bytes = u32::try_from(bytes.min(SHARE_BYTES)).unwrap_or(u32::MAX);
        share.acquire_many_owned(bytes).await.ok()
    }
}

impl IngestSink for InterfaceProducer {
    type Receipt = InterfaceReceipt;

    async fn enqueue(&self, message: Message) -> Result<InterfaceReceipt, SendError> {
        let capacity = self.reserve(message.payload.len()).await;
        let receipt = self.producer.enqueue(&self.interface, message).await?;
        Ok(InterfaceReceipt {
            receipt,
            _capacity: capacity,
        })
    }
}

/// The pending result of a queued message. It holds the message's part of the interface's share of the producer's queue
/// until the result arrives.
pub(crate) struct InterfaceReceipt {
    receipt: Receipt,
    _capacity: Option<OwnedSemaphorePermit>,
}

impl Future for InterfaceReceipt {
    type Output = IngestResult;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<IngestResult> {
        // The future from `with_original` keeps its state in the receipt, so each poll can create a new one.
        let (accepted, original) = ready!(pin!(self.receipt.with_original()).poll(context))?;
        let verdict = match self.receipt.rejection_reason() {
            Some(reason) => StageVerdict::Rejected(reason.to_owned()),
            None if original.is_unreadable => StageVerdict::Unreadable,
            None if self.receipt.awaits_verdict() => StageVerdict::Awaited,
            None => StageVerdict::NotRejected,
        };
        Poll::Ready(Ok(IngestConfirmation {
            sequence: accepted.sequence,
            duplicate: accepted.duplicate,
            verdict,
        }))
    }
}

/// Submits the messages of one interface to an [`IngestSink`], and merges a sender's retries with the copy that is
/// already in flight.
pub(crate) struct Intake<K> {
    sink: K,
    in_flight: Arc<Mutex<InFlightMessages>>,
    /// A lock that makes two steps atomic for a delayed message: checking that no later arrival has overtaken it, and
    /// queueing it.
    delayed_message_lock: tokio::sync::Mutex<()>,
    tasks: TaskTracker,
    abort: CancellationToken,
}

#[derive(Default)]
struct InFlightMessages {
    by_id: HashMap<Uuid, InFlightMessage>,
    /// The latest arrival time of any message that was submitted so far.
    newest_arrival: Option<Instant>,
}

struct InFlightMessage {
    contents: Contents,
    answer: watch::Receiver<Option<IngestResult>>,
}

/// What a retry must have in common with a message in flight, besides the id, in order to share its result.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Contents {
    digest: Option<[u8; 16]>,
    number: Option<u64>,
}

impl<K: IngestSink> Intake<K> {
    /// Creates an intake. Cancelling `abort` stops the tasks that wait for the results of queued messages.
    pub(crate) fn new(sink: K, tasks: TaskTracker, abort: CancellationToken) -> Self {
        Self {
            sink,
            in_flight: Arc::default(),
            delayed_message_lock: Default::default(),
            tasks,
            abort,
        }
    }

    /// Returns true if no message is in flight.
    pub(super) fn is_idle(&self) -> bool {
        lock(&self.in_flight).by_id.is_empty()
    }

    /// Waits until every message that is currently in flight has its result.
    pub(super) async fn wait_for_in_flight(&self) {
        let answers: Vec<_> = lock(&self.in_flight)
            .by_id
            .values()
            .map(|underway| underway.answer.clone())
            .collect();
        for mut answer in answers {
            // An error means that the task tracking the message was aborted, so no result will come.
            let _ = answer.wait_for(Option::is_some).await;
        }
    }

    /// Submits a message and waits for the result without a timeout, resubmitting after transient failures such as a
    /// missing leader. Dropping the future does not withdraw a queued message.
    ///
    /// If the sender has left and a later message has overtaken this one, the message is dropped. The future then never
    /// completes, and the connection is closed without a reply.
    pub(super) async fn submit(
        &self,
        id: Uuid,
        message: Message,
        arrival: &FrameArrival,
    ) -> IngestResult {
        loop {
            match self.submit_once(id, message.clone(), arrival).await {
                Err(SendError::Unsent(last) | SendError::OutcomeUnknown(last))
                    if last.is_transient() => {}
                answer => return answer,
            }
        }
    }

    async fn submit_once(
        &self,
        id: Uuid,
        message: Message,
        arrival: &FrameArrival,
    ) -> IngestResult {
        let contents = Contents {
            digest: message.lenient_digest.or(message.digest),
            number: message.producer_sequence,
        };
        let turn = if arrival.at.elapsed() >= DELAYED_AFTER {
            Some(self.delayed_message_lock.lock().await)
        } else {
            None
        };
        let (underway, is_overtaken) = {
            let mut all = lock(&self.in_flight);
            all.newest_arrival = all.newest_arrival.max(Some(arrival.at));
            let underway = all
                .by_id
                .get(&id)
                .filter(|underway| underway.contents == contents);
            (
                underway.map(|underway| underway.answer.clone()),
                all.newest_arrival > Some(arrival.at),
            )
        };
        let mut answer = match underway {
            Some(answer) => answer,
            None if turn.is_some() && is_overtaken && arrival.has_left() => {
                drop(turn);
                tracing::warn!(peer = %arrival.peer, "a message is dropped without a reply: it has waited for the cluster, its sender has left, and a later message is ahead of it");
                return std::future::pending().await;
            }
            None => {
                let receipt = self.sink.enqueue(message.with_id(id)).await?;
                self.track_in_flight(id, contents, receipt)
            }
        };
        drop(turn);
        match answer.wait_for(Option::is_some).await {
            Ok(answer) => answer.clone().expect("it was waited for"),
            // The task that tracks the message was aborted.
            Err(_) => Err(SendError::Closed),
        }
    }

    /// Registers a queued message as in flight, and spawns a task that waits for its result even if the sender
    /// disconnects. Returns a channel for that result.
    fn track_in_flight(
        &self,
        id: Uuid,
        contents: Contents,
        receipt: K::Receipt,
    ) -> watch::Receiver<Option<IngestResult>> {
        let (sender, answer) = watch::channel(None);
        let registered = {
            let mut all = lock(&self.in_flight);
            // Another message with the same id may be in flight, because the bytes differ or because both arrived at
            // once. The first stays registered, and the cluster decides whether this one is a conflict or a duplicate.
            let vacant = !all.by_id.contains_key(&id);
            if vacant {
                let underway = InFlightMessage {
                    contents,
                    answer: answer.clone(),
                };
                all.by_id.insert(id, underway);
            }
            vacant
        };
        let all = Arc::clone(&self.in_flight);
        let abort = self.abort.clone();
        self.tasks.spawn(async move {
            let answered = tokio::select! {
                biased;
                answered = receipt => Some(answered),
                () = abort.cancelled() => None,
            };
            if registered {
                lock(&all).by_id.remove(&id);
            }
            sender.send_replace(answered);
        });
        answer
    }
}

fn lock(all: &Mutex<InFlightMessages>) -> MutexGuard<'_, InFlightMessages> {
    all.lock()
}
