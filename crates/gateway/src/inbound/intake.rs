//! Handing messages to the producer, each once at a time.
//!
//! A sender whose reply is delayed gives up after a while, reconnects and sends the same message again. If each such
//! try were a message of its own in the producer's queue, a pause of some hours would fill it with copies. So a message
//! that is already under way is not handed over again: its sender waits for the answer to the first try.
//!
//! Messages that have waited for a leader or for credentials are handed over by their connections' tasks, in any order.
//! A sender that has given up on a message may have sent later ones, so such a message never follows a later arrival.

use std::collections::HashMap;
use std::future::Future;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use ordo_client::{Cluster, Message, Producer, ProducerBuilder, Receipt, SendError};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use uuid::Uuid;

use super::arrival::Arrival;
use super::verdicts::StageVerdict;

pub(super) type Answer = Result<Stored, SendError>;

/// A message that is on disk on a quorum.
#[derive(Clone, Debug, Default)]
pub(crate) struct Stored {
    pub(super) sequence: u64,
    pub(super) duplicate: bool,
    /// What the stages have made of a duplicate's original.
    pub(super) verdict: StageVerdict,
}

/// Takes the messages of one interface: a producer, except in tests.
pub(crate) trait Sink: Send + Sync + 'static {
    /// Future of the answer.
    type Receipt: Future<Output = Answer> + Send + 'static;

    /// Queues a message, which must have an id, once there is capacity. If the future is dropped before that, nothing
    /// is queued; after it the message can't be taken back.
    fn enqueue(
        &self,
        message: Message,
    ) -> impl Future<Output = Result<Self::Receipt, SendError>> + Send;
}

/// Most bytes that one of many interfaces may have in the queue of the producer they share.
pub(crate) const SHARE_BYTES: usize = 1 << 20;

/// Time without a leader after which a producer gives up what it has.
const GIVE_UP_AFTER: Duration = Duration::from_secs(60);

/// Time after its arrival from which a message counts as having waited. Before that, the end of its sender's side only
/// says that the sender has nothing more to write.
const WAITED_FROM: Duration = Duration::from_secs(1);

/// One interface's access to a producer.
pub(crate) struct InterfaceProducer {
    pub(crate) producer: Producer,
    pub(crate) interface: String,
    /// Limits the interface to [`SHARE_BYTES`] if it shares the producer with others.
    pub(crate) share: Option<Arc<Semaphore>>,
}

impl InterfaceProducer {
    /// Settings of the producer. It gives up what finds no leader, and [`Intake::take`] hands that over again only
    /// while its sender waits. One that has left may have sent it through another gateway: hours later the cluster
    /// would take it for a new message.
    pub(crate) fn builder(cluster: &Cluster) -> ProducerBuilder {
        cluster.producer().give_up_after(GIVE_UP_AFTER)
    }

    /// Waits until the interface's share of the queue has capacity for `bytes`.
    async fn reserve(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        let share = Arc::clone(self.share.as_ref()?);
        // A message larger than the whole share still goes through, alone.
        let bytes = u32::try_from(bytes.min(SHARE_BYTES)).unwrap_or(u32::MAX);
        share.acquire_many_owned(bytes).await.ok()
    }
}

impl Sink for InterfaceProducer {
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

/// A pending answer, with the capacity that its message takes up until then.
pub(crate) struct InterfaceReceipt {
    receipt: Receipt,
    _capacity: Option<OwnedSemaphorePermit>,
}

impl Future for InterfaceReceipt {
    type Output = Answer;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Answer> {
        // The future keeps no state of its own, so each poll may use a new one.
        let (accepted, original) = ready!(pin!(self.receipt.with_original()).poll(context))?;
        let verdict = match self.receipt.rejection_reason() {
            Some(reason) => StageVerdict::Rejected(reason.to_owned()),
            None if original.is_unreadable => StageVerdict::Unreadable,
            None => StageVerdict::NotRejected,
        };
        Poll::Ready(Ok(Stored {
            sequence: accepted.sequence,
            duplicate: accepted.duplicate,
            verdict,
        }))
    }
}

/// Hands messages to a [`Sink`].
pub(crate) struct Intake<K> {
    sink: K,
    in_flight: Arc<Mutex<InFlightMessages>>,
    /// Held while a message that has waited is compared with the newest arrival and queued.
    late_turn: tokio::sync::Mutex<()>,
    tasks: TaskTracker,
    abort: CancellationToken,
}

#[derive(Default)]
struct InFlightMessages {
    by_id: HashMap<Uuid, InFlightMessage>,
    /// The latest arrival among all messages that were handed over.
    newest_arrival: Option<Instant>,
}

struct InFlightMessage {
    payload: Bytes,
    answer: watch::Receiver<Option<Answer>>,
}

impl<K: Sink> Intake<K> {
    /// Creates an intake; `abort` ends the wait for answers that don't come.
    pub(crate) fn new(sink: K, tasks: TaskTracker, abort: CancellationToken) -> Self {
        Self {
            sink,
            in_flight: Arc::default(),
            late_turn: Default::default(),
            tasks,
            abort,
        }
    }

    /// Returns true if no message is under way.
    pub(super) fn is_idle(&self) -> bool {
        lock(&self.in_flight).by_id.is_empty()
    }

    /// Waits until everything that is on its way now has its answer.
    pub(super) async fn settled(&self) {
        let answers: Vec<_> = lock(&self.in_flight)
            .by_id
            .values()
            .map(|underway| underway.answer.clone())
            .collect();
        for mut answer in answers {
            // Where the task that follows the message was aborted, no answer will come.
            let _ = answer.wait_for(Option::is_some).await;
        }
    }

    /// Hands a message over and waits for its answer, however long that takes: again, where the sink has found no
    /// leader for it. Dropping the future does not take back a queued message. If the message is overtaken after its
    /// sender has left, the future never ends, and the connection is closed without a reply.
    pub(super) async fn take(&self, id: Uuid, message: Message, arrival: &Arrival) -> Answer {
        loop {
            match self.take_once(id, message.clone(), arrival).await {
                Err(SendError::Unsent(last) | SendError::OutcomeUnknown(last))
                    if last.is_transient() => {}
                answer => return answer,
            }
        }
    }

    async fn take_once(&self, id: Uuid, message: Message, arrival: &Arrival) -> Answer {
        let payload = &message.payload.clone();
        let turn = if arrival.at.elapsed() >= WAITED_FROM {
            Some(self.late_turn.lock().await)
        } else {
            None
        };
        let (underway, is_overtaken) = {
            let mut all = lock(&self.in_flight);
            all.newest_arrival = all.newest_arrival.max(Some(arrival.at));
            let underway = all
                .by_id
                .get(&id)
                .filter(|underway| underway.payload == payload);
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
                self.follow(id, payload, receipt)
            }
        };
        drop(turn);
        match answer.wait_for(Option::is_some).await {
            Ok(answer) => answer.clone().expect("it was waited for"),
            // The task that follows the message was aborted.
            Err(_) => Err(SendError::Closed),
        }
    }

    /// Follows a queued message to its answer, whether or not its sender still waits.
    fn follow(
        &self,
        id: Uuid,
        payload: &Bytes,
        receipt: K::Receipt,
    ) -> watch::Receiver<Option<Answer>> {
        let (sender, answer) = watch::channel(None);
        let registered = {
            let mut all = lock(&self.in_flight);
            // Another message with the same id is under way: either its bytes differ, or both came at once. The cluster
            // tells the two apart.
            let vacant = !all.by_id.contains_key(&id);
            if vacant {
                let underway = InFlightMessage {
                    payload: payload.clone(),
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
    // Nothing in there can be left half changed by a panic.
    all.lock().unwrap_or_else(PoisonError::into_inner)
}
