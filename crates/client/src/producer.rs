//! The producer, which sends messages to interfaces in order, pipelines them, and replays them after a leader change.

mod run;
mod send_queues;

use crate::budget::poll_budget;
use crate::bytes_of;
use crate::cluster::Cluster;
use crate::error::{ConfigError, Refusal, SendError};
use bytes::Bytes;
use ordo_wire::limits::{BODY_BYTES_MAX, FRAME_PARTS_MAX};
use ordo_wire::v1::{Header, IngestMessage};
use parking_lot::{Mutex, MutexGuard};
use send_queues::PendingIngest;
use std::collections::HashMap;
use std::fmt;
use std::future::Future;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::sync::{Notify, Semaphore, oneshot, watch};
use tonic::Code;
use uuid::Uuid;
use xxhash_rust::xxh3::Xxh3DefaultBuilder;

/// Overhead in bytes that each message counts against the queue's capacity, in addition to its payload and headers.
const ENTRY_BYTES: usize = 256;

/// A message to send to an interface.
#[derive(Clone, Default)]
pub struct Message {
    /// The id by which the interface deduplicates the message. With `None` a random id is generated, so that only this
    /// producer's own replays are recognized as duplicates.
    pub message_id: Option<Uuid>,
    /// Payload, opaque to the cluster.
    pub payload: Bytes,
    /// Name-value pairs that travel with the payload.
    pub headers: Vec<Header>,
    /// The producer's own number for the message, if it is a named producer that numbers its messages. The numbers of
    /// each interface start at 1 and have no gaps.
    pub producer_sequence: Option<u64>,
    /// The producer name to which `producer_sequence` belongs, if not this producer's own. For a producer that forwards
    /// messages numbered by others.
    pub producer: Option<String>,
    /// A digest of the contents, which tells a duplicate from a conflicting message with the same id. With `None`, a
    /// duplicate must have the same payload and headers.
    pub digest: Option<[u8; 16]>,
    /// A digest that takes the place of `digest`; see [`Message::leniently_known_by`].
    pub lenient_digest: Option<[u8; 16]>,
    /// A value shared by related messages, such as a patient or order id. At most 255 bytes; empty for no key.
    pub key: Bytes,
    /// Whether the caller tells the message's source of a final rejection; see [`Message::awaiting_verdict`].
    pub awaits_verdict: bool,
}

impl Message {
    /// Creates a message with a random id and no headers. Bytes are never converted, and a string stands for its UTF-8,
    /// so encode an HL7 message in the character set of its MSH-18 first.
    #[must_use]
    pub fn new(payload: impl Into<Bytes>) -> Self {
        Self {
            payload: payload.into(),
            ..Self::default()
        }
    }

    /// Sets the message id. A message with the same id and payload is accepted only once, however often it is sent.
    #[must_use]
    pub fn with_id(mut self, message_id: Uuid) -> Self {
        self.message_id = Some(message_id);
        self
    }

    /// Sets the key, a value shared by related messages, such as a patient or order id.
    #[must_use]
    pub fn with_key(mut self, key: impl Into<Bytes>) -> Self {
        self.key = key.into();
        self
    }

    /// Promises that the message's source is told if a stage rejects the message finally. The rejection then leaves no
    /// dead letter. If [`Receipt::awaits_verdict`] is true, get the answer from [`Cluster::verdicts`] before you confirm
    /// the message to its source.
    #[must_use]
    pub const fn awaiting_verdict(mut self) -> Self {
        self.awaits_verdict = true;
        self
    }

    /// Adds a header.
    #[must_use]
    pub fn with_header(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.headers.push(Header {
            name: name.into(),
            value: value.into(),
        });
        self
    }

    /// Sets the bytes by which the contents are compared for deduplication. A message with the same id is a duplicate
    /// if these bytes are equal, whatever else differs. For a message without headers, the default is the payload
    /// itself.
    #[must_use]
    pub fn known_by(mut self, bytes: &[u8]) -> Self {
        self.digest = Some(ordo_wire::convert::digest(bytes, &[]).0);
        self
    }

    /// Like [`Message::known_by`], for a producer that has sent messages without these bytes before: a repeat of such a
    /// message is still recognized. Has no effect below feature level 10, and unless the id is stored on disk.
    #[must_use]
    pub fn leniently_known_by(mut self, bytes: &[u8]) -> Self {
        self.lenient_digest = Some(ordo_wire::convert::digest(bytes, &[]).0);
        self
    }

    /// Sets the producer sequence, for a named producer that numbers its own messages.
    #[must_use]
    pub fn numbered(mut self, producer_sequence: u64) -> Self {
        self.producer_sequence = Some(producer_sequence);
        self
    }

    /// Sets the producer sequence under the name `producer` instead of this producer's own name.
    #[must_use]
    pub fn numbered_by(mut self, producer: impl Into<String>, producer_sequence: u64) -> Self {
        self.producer = Some(producer.into());
        self.numbered(producer_sequence)
    }
}

impl fmt::Debug for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Message")
            .field("message_id", &self.message_id)
            .field("payload_bytes", &self.payload.len())
            .field("headers", &self.headers.len())
            .field("producer_sequence", &self.producer_sequence)
            .finish()
    }
}

/// The cluster's confirmation that a message was accepted, and is durable on a quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Accepted {
    /// Sequence of the message on its interface.
    pub sequence: u64,
    /// True if the cluster already had the message. `sequence` is then the one that the message got the first time.
    pub duplicate: bool,
}

/// Information about the earlier message of which an accepted message is a duplicate; see [`Receipt::with_original`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Original {
    /// True if an operator has discarded a dead letter of the earlier message. Sending the same contents again does not
    /// bring the message back.
    pub is_discarded: bool,
    /// True if only one of the two messages has a key, or with [`ProducerBuilder::reusable_ids`] if the keys differ.
    pub has_other_key: bool,
    /// True if the earlier message got a final rejection in a stage. [`Receipt::rejection_reason`] gives the reason.
    pub is_rejected: bool,
    /// True if the node could not read the earlier message's history. That message may then have received a final
    /// rejection although `is_rejected` is false.
    pub is_unreadable: bool,
}

/// The full result of a successful send: the acceptance, information about the earlier message if this one is a
/// duplicate, and the reason if that earlier message got a final rejection in a stage.
type Acceptance = (Accepted, Original, Verdict);

/// What the response to an accepted message says about the stages' verdict.
#[derive(Debug, Default)]
struct Verdict {
    is_awaited: bool,
    rejection_reason: Option<Box<str>>,
}

/// How a producer handles a message that gets a transient refusal (window full, interface paused, node full).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnRefusal {
    /// Resends the message until it is accepted. Later messages to the same interface wait.
    #[default]
    Retry,
    /// Fails the send, and continues with the later messages.
    GiveUp,
}

/// Settings of a [`Producer`].
#[derive(Clone, Debug)]
pub struct ProducerBuilder {
    cluster: Cluster,
    name: String,
    on_refusal: OnRefusal,
    give_up_after: Option<Duration>,
    queue_bytes_max: usize,
    stall_max: Duration,
    dedup_messages: Option<u32>,
    random_ids: bool,
    reusable_ids: bool,
}

impl Cluster {
    /// Returns a builder for a producer, with default settings.
    #[must_use]
    pub fn producer(&self) -> ProducerBuilder {
        ProducerBuilder {
            cluster: self.clone(),
            name: String::new(),
            on_refusal: OnRefusal::Retry,
            give_up_after: None,
            queue_bytes_max: 64 << 20,
            stall_max: Duration::from_secs(10),
            dedup_messages: None,
            random_ids: false,
            reusable_ids: false,
        }
    }
}

impl ProducerBuilder {
    /// Sets the producer's name. A named producer must number its messages itself, with [`Message::numbered`].
    #[must_use]
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = name.into();
        self
    }

    /// Sets what happens to a message after a transient refusal. By default it is resent, in order.
    #[must_use]
    pub fn on_refusal(mut self, on_refusal: OnRefusal) -> Self {
        self.on_refusal = on_refusal;
        self
    }

    /// Makes pending messages fail once no leader has been found for this long. By default they wait indefinitely.
    #[must_use]
    pub fn give_up_after(mut self, time: Duration) -> Self {
        self.give_up_after = Some(time);
        self
    }

    /// Sets the maximum total size of the messages that await a response, counting 256 bytes of overhead per message.
    /// The default is 64 MiB.
    #[must_use]
    pub fn queue_bytes_max(mut self, bytes: usize) -> Self {
        self.queue_bytes_max = bytes;
        self
    }

    /// Sets how long a stream may go without a response before the producer abandons it, and replays the pending
    /// messages on a new stream. The default is 10 s. The timeout doubles with each consecutive stall, so that a large
    /// message can get through a slow link.
    #[must_use]
    pub fn stall_max(mut self, time: Duration) -> Self {
        self.stall_max = time;
        self
    }

    /// Declares that every interface to which this producer sends has a `dedup_messages` setting of at least `known`,
    /// for a program that configures its interfaces itself. The producer keeps at most half that many messages, and at
    /// most 10,000, in flight per interface. By default the producer queries each interface's setting once.
    #[must_use]
    pub fn dedup_messages(mut self, known: u32) -> Self {
        self.dedup_messages = Some(known);
        self
    }

    /// Declares that the program generates its message ids at random, and never sends the same id again. Like the ids
    /// that the library generates, they then cost the cluster no stored row and no lookup. The default is false.
    #[must_use]
    pub fn random_ids(mut self, are_random: bool) -> Self {
        self.random_ids = are_random;
        self
    }

    /// Declares that the program takes ids and keys from the payloads of senders who reuse their ids, as HL7 senders
    /// do. Other contents under an id that has left the nodes' memory are then a new message instead of a conflict, and
    /// a duplicate may have another key. The default is false.
    #[must_use]
    pub fn reusable_ids(mut self, are_reusable: bool) -> Self {
        self.reusable_ids = are_reusable;
        self
    }

    /// Starts the producer, which connects when the first message is sent. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// A setting has an invalid value.
    pub fn start(self) -> Result<Producer, ConfigError> {
        let range = 1024..=(u32::MAX as usize).min(Semaphore::MAX_PERMITS);
        if !range.contains(&self.queue_bytes_max) {
            let text = format!(
                "{} is out of range; allowed: {} to {}",
                self.queue_bytes_max,
                range.start(),
                range.end()
            );
            return Err(ConfigError::Field {
                field: "queue_bytes_max",
                text,
            });
        }
        let (finished, watching) = watch::channel(());
        let shared = Arc::new(ProducerShared {
            queue: Mutex::new(ProducerInbox::default()),
            wake_task: Notify::new(),
            capacity: Semaphore::new(self.queue_bytes_max),
            outstanding: AtomicUsize::new(0),
            idle: Notify::new(),
            closed: AtomicBool::new(false),
        });
        tokio::spawn(run::ProducerTask::new(self.clone(), Arc::clone(&shared)).run(finished));
        let handle = ProducerHandle {
            shared,
            settings: self,
            finished: watching,
        };
        Ok(Producer {
            handle: Arc::new(handle),
        })
    }
}

/// Sends messages in order, with many in flight at once. Cheap to clone; clones share one stream and one message order.
///
/// Messages that have no response when a stream ends are replayed in order on the next stream, and deduplicated by
/// their `message_id`. A leader change therefore does not lose, duplicate or reorder messages. When the last clone is
/// dropped, queued messages are still sent as long as the runtime lives; [`Producer::close`] waits for that.
#[derive(Clone)]
pub struct Producer {
    handle: Arc<ProducerHandle>,
}

/// The state shared by all clones of a [`Producer`]. Dropping it closes the producer.
struct ProducerHandle {
    shared: Arc<ProducerShared>,
    settings: ProducerBuilder,
    finished: watch::Receiver<()>,
}

/// State shared between a producer's handles and its background task.
struct ProducerShared {
    queue: Mutex<ProducerInbox>,
    /// Wakes the producer's task when messages are queued or the producer is closed.
    wake_task: Notify,
    /// The remaining capacity of the queue, with one permit per byte.
    capacity: Semaphore,
    /// Number of queued or sent messages that have no result yet.
    outstanding: AtomicUsize,
    /// Notifies waiting tasks when `outstanding` becomes 0.
    idle: Notify,
    closed: AtomicBool,
}

/// Messages that the producer's handles have queued, and that its task has not collected yet.
#[derive(Default)]
struct ProducerInbox {
    /// The index of each interface's send queue, by interface name. The task's `SendQueues` uses the same indexes.
    numbers: HashMap<Arc<str>, u32, Xxh3DefaultBuilder>,
    /// Names of the interfaces for which the task has yet to create a send queue, in index order.
    new_queues: Vec<Arc<str>>,
    entries: Vec<(u32, PendingIngest)>,
}

/// A message that has passed validation and is ready to be queued.
struct ValidatedMessage {
    message: IngestMessage,
    /// The producer name to which the message's producer sequence belongs, if not this producer's own.
    producer: Option<String>,
    /// Bytes that the message counts against the queue's capacity.
    cost: u32,
}

impl ProducerShared {
    fn queue(&self) -> MutexGuard<'_, ProducerInbox> {
        self.queue.lock()
    }
}

impl Producer {
    /// Sends a message. The message's place in the order is fixed by this call, not by the first poll of the future,
    /// and dropping the future does not cancel the send. Fails at once if the queue is full; use [`Producer::enqueue`]
    /// to wait instead.
    pub fn send(
        &self,
        interface: &str,
        message: Message,
    ) -> impl Future<Output = Result<Accepted, SendError>> + Send + 'static + use<> {
        let receipt = self.try_enqueue(interface, message);
        async move { receipt?.await }
    }

    /// Waits for capacity, queues a message, and returns a receipt that resolves to the cluster's response. Messages
    /// are sent in the order in which these calls return.
    ///
    /// # Errors
    /// The message is invalid, or the producer is closed; nothing was sent.
    pub async fn enqueue(&self, interface: &str, message: Message) -> Result<Receipt, SendError> {
        let checked = self.validate(interface, message)?;
        let permits = self
            .handle
            .shared
            .capacity
            .acquire_many(checked.cost)
            .await
            .map_err(|_| SendError::Closed)?;
        permits.forget();
        self.push(interface, checked)
    }

    /// Like [`Producer::enqueue`], but fails if there is no capacity.
    ///
    /// # Errors
    /// The queue is full, the message is invalid, or the producer is closed; nothing was sent.
    pub fn try_enqueue(&self, interface: &str, message: Message) -> Result<Receipt, SendError> {
        let checked = self.validate(interface, message)?;
        match self.handle.shared.capacity.try_acquire_many(checked.cost) {
            Ok(permits) => permits.forget(),
            Err(tokio::sync::TryAcquireError::Closed) => return Err(SendError::Closed),
            Err(tokio::sync::TryAcquireError::NoPermits) => {
                return Err(SendError::QueueFull {
                    limit_bytes: self.handle.settings.queue_bytes_max,
                });
            }
        }
        self.push(interface, checked)
    }

    /// Waits until every queued message has been accepted or has failed.
    pub async fn flush(&self) {
        let shared = &self.handle.shared;
        let mut idle = pin!(shared.idle.notified());
        while shared.outstanding.load(Ordering::Acquire) > 0 {
            // Register for the notification before reading the count again, so that no wakeup is lost in between.
            if !idle.as_mut().enable() && shared.outstanding.load(Ordering::Acquire) > 0 {
                idle.as_mut().await;
            }
            idle.set(shared.idle.notified());
        }
    }

    /// Stops taking messages, and waits until every queued message has been accepted or has failed.
    pub async fn close(&self) {
        self.handle.close();
        let mut finished = self.handle.finished.clone();
        // The task never sends on this channel, and signals that it has finished by dropping the sender.
        let _ = finished.changed().await;
    }

    fn validate(&self, interface: &str, message: Message) -> Result<ValidatedMessage, SendError> {
        let invalid = |field, text: &str| {
            Err(SendError::Invalid {
                field,
                text: text.to_owned(),
            })
        };
        if interface.is_empty() || interface.len() > 255 {
            return invalid("interface", "a name must have 1 to 255 bytes");
        }
        let numbered = message.producer_sequence.is_some();
        let own_name = &self.handle.settings.name;
        if numbered == message.producer.as_ref().unwrap_or(own_name).is_empty() {
            let text = "must be set if the producer has a name, and unset otherwise";
            return invalid("producer_sequence", text);
        }
        if message.producer_sequence == Some(0) {
            return invalid("producer_sequence", "is 0; producer sequences start at 1");
        }
        let count = message.headers.len();
        if count > FRAME_PARTS_MAX {
            let text =
                format!("there are {count} headers; a request allows at most {FRAME_PARTS_MAX}");
            return Err(SendError::Invalid {
                field: "headers",
                text,
            });
        }
        let headers: usize = message
            .headers
            .iter()
            .map(|header| header.name.len() + header.value.len() + 8)
            .sum();
        let bytes = message.payload.len() + headers;
        if bytes > BODY_BYTES_MAX {
            let text = format!(
                "has {bytes} bytes including headers; a request allows at most {BODY_BYTES_MAX}"
            );
            return Err(SendError::Invalid {
                field: "payload",
                text,
            });
        }
        let cost = (bytes + ENTRY_BYTES).min(self.handle.settings.queue_bytes_max);
        let message_id = message
            .message_id
            .unwrap_or_else(|| self.handle.settings.cluster.random_uuid());
        let producer = message.producer;
        let digest_bytes = |digest: Option<[u8; 16]>| {
            digest.map_or_default(|digest| Bytes::copy_from_slice(&digest))
        };
        let message = IngestMessage {
            message_id: bytes_of(message_id),
            payload: message.payload,
            headers: message.headers,
            producer_sequence: message.producer_sequence.unwrap_or(0),
            digest: digest_bytes(message.digest),
            lenient_digest: digest_bytes(message.lenient_digest),
            key: message.key,
            random_id: message.message_id.is_none() || self.handle.settings.random_ids,
            awaits_verdict: message.awaits_verdict,
            reusable_id: self.handle.settings.reusable_ids,
        };
        Ok(ValidatedMessage {
            message,
            producer,
            cost: u32::try_from(cost).unwrap_or(u32::MAX),
        })
    }

    fn push(&self, interface: &str, checked: ValidatedMessage) -> Result<Receipt, SendError> {
        let (reply, answer) = oneshot::channel();
        let shared = &self.handle.shared;
        let mut queue = shared.queue();
        if shared.closed.load(Ordering::Acquire) {
            return Err(SendError::Closed);
        }
        let number = match queue.numbers.get(interface) {
            Some(number) => *number,
            None => {
                let name: Arc<str> = interface.into();
                let number = u32::try_from(queue.numbers.len())
                    .expect("an interface takes memory: there are fewer");
                queue.numbers.insert(Arc::clone(&name), number);
                queue.new_queues.push(name);
                number
            }
        };
        queue.entries.push((
            number,
            PendingIngest {
                message: checked.message,
                producer: checked.producer,
                cost: checked.cost,
                sent: false,
                in_doubt: false,
                reply,
            },
        ));
        let first = queue.entries.len() == 1;
        // Increment while holding the lock, so that the task cannot complete this message and decrement the count
        // first.
        shared.outstanding.fetch_add(1, Ordering::AcqRel);
        drop(queue);
        if first {
            shared.wake_task.notify_one();
        }
        Ok(Receipt {
            answer,
            verdict: Verdict::default(),
        })
    }
}

impl ProducerHandle {
    fn close(&self) {
        let queue = self.shared.queue();
        self.shared.closed.store(true, Ordering::Release);
        drop(queue);
        self.shared.capacity.close();
        self.shared.wake_task.notify_one();
    }
}

impl Drop for ProducerHandle {
    fn drop(&mut self) {
        self.close();
    }
}

impl fmt::Debug for Producer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let outstanding = self.handle.shared.outstanding.load(Ordering::Acquire);
        f.debug_struct("Producer")
            .field("outstanding", &outstanding)
            .finish_non_exhaustive()
    }
}

/// A future for the cluster's response to one message. Dropping the receipt does not cancel the send.
#[derive(Debug)]
#[must_use = "await the receipt to learn whether the message was accepted"]
pub struct Receipt {
    answer: oneshot::Receiver<Result<Acceptance, SendError>>,
    verdict: Verdict,
}

impl Future for Receipt {
    type Output = Result<Accepted, SendError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        self.poll_answer(context).map_ok(|(accepted, _)| accepted)
    }
}

impl Receipt {
    /// Waits for the response, like awaiting the receipt, but also returns information about the earlier message if
    /// this one is a duplicate. All fields of the `Original` are false for a new message. If the future is dropped
    /// before the response arrives, the receipt can be awaited again.
    ///
    /// # Errors
    /// See [`SendError`].
    pub async fn with_original(&mut self) -> Result<(Accepted, Original), SendError> {
        std::future::poll_fn(|context| self.poll_answer(context)).await
    }

    /// Returns the reason if the earlier message of which this one is a duplicate got a final rejection in a stage.
    /// Available only after the receipt has been awaited.
    #[must_use]
    pub fn rejection_reason(&self) -> Option<&str> {
        self.verdict.rejection_reason.as_deref()
    }

    /// Returns true if the message was sent [awaiting its verdict](Message::awaiting_verdict), and the interface has a
    /// stage that gives one. Available only after the receipt has been awaited.
    #[must_use]
    pub const fn awaits_verdict(&self) -> bool {
        self.verdict.is_awaited
    }

    fn poll_answer(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Result<(Accepted, Original), SendError>> {
        ready!(poll_budget(context));
        Poll::Ready(match ready!(Pin::new(&mut self.answer).poll(context)) {
            Ok(result) => result.map(|(accepted, original, verdict)| {
                self.verdict = verdict;
                (accepted, original)
            }),
            Err(_) => {
                let text = "the producer's task ended";
                Err(SendError::OutcomeUnknown(Box::new(Refusal::local(
                    Code::Aborted,
                    text,
                ))))
            }
        })
    }
}
