//! Hands messages to interfaces: ordered, pipelined, replayed after a leader change.

mod run;
mod send_queues;

use crate::budget::poll_budget;
use crate::bytes_of;
use crate::cluster::Cluster;
use crate::error::{ConfigError, Refusal, SendError};
use bytes::Bytes;
use ordo_wire::limits::{BODY_BYTES_MAX, FRAME_PARTS_MAX};
use ordo_wire::v1::{Header, IngestMessage};
use send_queues::Entry;
use std::collections::HashMap;
use std::fmt;
use std::future::Future;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::sync::{Notify, Semaphore, oneshot, watch};
use tonic::Code;
use uuid::Uuid;
use xxhash_rust::xxh3::Xxh3DefaultBuilder;

/// Bytes counted for an unanswered message in addition to its payload and headers.
const ENTRY_BYTES: usize = 256;

/// A message for an interface.
#[derive(Clone, Default)]
pub struct Message {
    /// Identity on the interface. With `None` it gets a random one, so that only this producer's own replays are
    /// recognized.
    pub message_id: Option<Uuid>,
    /// Payload, opaque to the cluster.
    pub payload: Bytes,
    /// Names and values that travel with the payload.
    pub headers: Vec<Header>,
    /// Number from a dense sequence per interface, starting at 1, if a named producer numbers its messages itself.
    pub producer_sequence: Option<u64>,
    /// The name under which it is numbered, where that is not the producer's own: one that passes on what others number.
    pub producer: Option<String>,
    /// Digest that identifies the content, to tell a repetition from a conflict. `None`: payload and headers must be
    /// equal.
    pub digest: Option<[u8; 16]>,
    /// What it shares with other messages of one patient or one order, 255 bytes at most; empty for nothing.
    pub key: Bytes,
}

impl Message {
    /// Creates a message with a random id and no headers.
    #[must_use]
    pub fn new(payload: impl Into<Bytes>) -> Self {
        Self {
            payload: payload.into(),
            ..Self::default()
        }
    }

    /// Sets the id: the same id with the same payload is accepted only once, however often it is sent.
    #[must_use]
    pub fn with_id(mut self, message_id: Uuid) -> Self {
        self.message_id = Some(message_id);
        self
    }

    /// Sets what the message shares with others of one patient or one order.
    #[must_use]
    pub fn with_key(mut self, key: impl Into<Bytes>) -> Self {
        self.key = key.into();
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

    /// Identifies the content by these bytes: a repetition under the same id is the same message if they are equal,
    /// whatever else differs. For a message without headers, the payload itself is the default.
    #[must_use]
    pub fn known_by(mut self, bytes: &[u8]) -> Self {
        self.digest = Some(ordo_wire::convert::digest(bytes, &[]).0);
        self
    }

    /// Sets the number.
    #[must_use]
    pub fn numbered(mut self, producer_sequence: u64) -> Self {
        self.producer_sequence = Some(producer_sequence);
        self
    }

    /// Numbers it under another name than the producer's own.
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

/// The cluster's answer: the message is on disk on a quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Accepted {
    /// Sequence of the message on its interface.
    pub sequence: u64,
    /// The message was known already, and this repeats its first answer.
    pub duplicate: bool,
}

/// What the cluster says about the message that a duplicate repeats; see [`Receipt::with_original`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Original {
    /// An operator has discarded a dead letter of it. Sending the same contents again does not bring it back.
    pub is_discarded: bool,
    /// It was sent with another key, or only one of the two has a key.
    pub has_other_key: bool,
    /// It stands finally rejected in a stage, and [`Receipt::rejection_reason`] says why.
    pub is_rejected: bool,
    /// The node could not read its history, so it may stand finally rejected although `is_rejected` is false.
    pub is_unreadable: bool,
}

/// The cluster's answer, what it says about a duplicate's original, and the reason for that original's final rejection.
type Acceptance = (Accepted, Original, Option<Box<str>>);

/// Treatment of messages that are temporarily refused (window full, interface paused, node full).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnRefusal {
    /// Sends the message again until it is accepted; everything behind it on its interface waits.
    #[default]
    Retry,
    /// Fails the send; the messages behind it go on.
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
}

impl Cluster {
    /// Creates a producer with its defaults.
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
        }
    }
}

impl ProducerBuilder {
    /// Sets the name under which the producer numbers its messages itself ([`Message::numbered`]).
    #[must_use]
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = name.into();
        self
    }

    /// Sets the treatment of temporarily refused messages. Default: they are sent again, in order.
    #[must_use]
    pub fn on_refusal(mut self, on_refusal: OnRefusal) -> Self {
        self.on_refusal = on_refusal;
        self
    }

    /// Fails unanswered messages once no leader was found for this long. Default: they wait as long as it takes.
    #[must_use]
    pub fn give_up_after(mut self, time: Duration) -> Self {
        self.give_up_after = Some(time);
        self
    }

    /// Limits the bytes that may be unanswered at once, counting 256 more for every message. Default 64 MiB.
    #[must_use]
    pub fn queue_bytes_max(mut self, bytes: usize) -> Self {
        self.queue_bytes_max = bytes;
        self
    }

    /// Limits the time that a stream may leave messages unanswered before it is given up and everything is replayed on
    /// another. Default 10 s. It doubles while that happens again and again, so that a large message gets through a
    /// slow link.
    #[must_use]
    pub fn stall_max(mut self, time: Duration) -> Self {
        self.stall_max = time;
        self
    }

    /// Says how many finished messages each interface that it sends to knows at least, where the program has configured
    /// them (`dedup_messages`): half as many, and 10,000 at most, may be unanswered there. Default: every interface is
    /// asked for it once.
    #[must_use]
    pub fn dedup_messages(mut self, known: u32) -> Self {
        self.dedup_messages = Some(known);
        self
    }

    /// Says that the program draws the ids of its messages at random, and never sends one again. Like the ids that the
    /// library draws, they then cost the cluster no row and no lookup. Default: false.
    #[must_use]
    pub fn random_ids(mut self, are_random: bool) -> Self {
        self.random_ids = are_random;
        self
    }

    /// Starts the producer. It connects with its first message. Must be called within a tokio runtime.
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
            queue: Mutex::new(Queue::default()),
            arrived: Notify::new(),
            capacity: Semaphore::new(self.queue_bytes_max),
            outstanding: AtomicUsize::new(0),
            idle: Notify::new(),
            closed: AtomicBool::new(false),
        });
        tokio::spawn(run::ProducerTask::new(self.clone(), Arc::clone(&shared)).run(finished));
        let handle = Handle {
            shared,
            settings: self,
            finished: watching,
        };
        Ok(Producer {
            handle: Arc::new(handle),
        })
    }
}

/// Sends messages in order, many at once. Cheap to clone; clones share one stream and one order.
///
/// Messages that are unanswered when a stream ends are replayed in order on the next one, and recognized by their
/// `message_id`: a leader change loses, doubles or reorders nothing. When the last clone is dropped, queued messages
/// are still sent as long as the runtime lives; [`Producer::close`] waits for that.
#[derive(Clone)]
pub struct Producer {
    handle: Arc<Handle>,
}

struct Handle {
    shared: Arc<ProducerShared>,
    settings: ProducerBuilder,
    finished: watch::Receiver<()>,
}

/// State shared between the producer's handles and its task.
struct ProducerShared {
    queue: Mutex<Queue>,
    /// Notifies the task of new messages, or of the producer's closing.
    arrived: Notify,
    /// Bytes that may still be queued.
    capacity: Semaphore,
    /// Number of unanswered messages.
    outstanding: AtomicUsize,
    /// Notifies waiting tasks when `outstanding` becomes 0.
    idle: Notify,
    closed: AtomicBool,
}

/// Messages that the task has yet to take over.
#[derive(Default)]
struct Queue {
    /// Numbers of the interfaces, by name; the task uses the same ones.
    numbers: HashMap<Arc<str>, u32, Xxh3DefaultBuilder>,
    /// Interfaces that the task does not know yet, in the order of their numbers.
    new_queues: Vec<Arc<str>>,
    entries: Vec<(u32, Entry)>,
}

/// A message that may be queued.
struct Checked {
    message: IngestMessage,
    /// Under whose name it is numbered, where that is not the producer's own.
    producer: Option<String>,
    /// What it takes of the queue's capacity.
    cost: u32,
}

impl ProducerShared {
    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Producer {
    /// Sends a message. This call determines its place in the order, not the first poll of the future; dropping the
    /// future does not take the message back. Fails at once if the queue is full: [`Producer::enqueue`] waits.
    pub fn send(
        &self,
        interface: &str,
        message: Message,
    ) -> impl Future<Output = Result<Accepted, SendError>> + Send + 'static + use<> {
        let receipt = self.try_enqueue(interface, message);
        async move { receipt?.await }
    }

    /// Queues a message once there is capacity, and returns a receipt to await the answer on. The order of messages is
    /// the order in which these calls return.
    ///
    /// # Errors
    /// The message is invalid, or the producer is closed; nothing was sent.
    pub async fn enqueue(&self, interface: &str, message: Message) -> Result<Receipt, SendError> {
        let checked = self.checked(interface, message)?;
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
        let checked = self.checked(interface, message)?;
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

    /// Waits until all messages are answered.
    pub async fn flush(&self) {
        let shared = &self.handle.shared;
        let mut idle = pin!(shared.idle.notified());
        while shared.outstanding.load(Ordering::Acquire) > 0 {
            // Registered before the count is read again, so that no wake-up is missed in between.
            if !idle.as_mut().enable() && shared.outstanding.load(Ordering::Acquire) > 0 {
                idle.as_mut().await;
            }
            idle.set(shared.idle.notified());
        }
    }

    /// Takes no more messages, and waits until all are answered.
    pub async fn close(&self) {
        self.handle.close();
        let mut finished = self.handle.finished.clone();
        // The task never sends on this channel; it signals its end by dropping its side.
        let _ = finished.changed().await;
    }

    fn checked(&self, interface: &str, message: Message) -> Result<Checked, SendError> {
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
        let message = IngestMessage {
            message_id: bytes_of(message_id),
            payload: message.payload,
            headers: message.headers,
            producer_sequence: message.producer_sequence.unwrap_or(0),
            digest: message
                .digest
                .map(|digest| Bytes::copy_from_slice(&digest))
                .unwrap_or_default(),
            key: message.key,
            random_id: message.message_id.is_none() || self.handle.settings.random_ids,
        };
        Ok(Checked {
            message,
            producer,
            cost: u32::try_from(cost).unwrap_or(u32::MAX),
        })
    }

    fn push(&self, interface: &str, checked: Checked) -> Result<Receipt, SendError> {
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
            Entry {
                message: checked.message,
                producer: checked.producer,
                cost: checked.cost,
                sent: false,
                in_doubt: false,
                reply,
            },
        ));
        let first = queue.entries.len() == 1;
        // Counted while locked, so that the task can't subtract an answer first.
        shared.outstanding.fetch_add(1, Ordering::AcqRel);
        drop(queue);
        if first {
            shared.arrived.notify_one();
        }
        Ok(Receipt {
            answer,
            rejection_reason: None,
        })
    }
}

impl Handle {
    fn close(&self) {
        let queue = self.shared.queue();
        self.shared.closed.store(true, Ordering::Release);
        drop(queue);
        self.shared.capacity.close();
        self.shared.arrived.notify_one();
    }
}

impl Drop for Handle {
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

/// A pending answer to one message. Dropping it does not take the message back.
#[derive(Debug)]
#[must_use = "await the receipt to learn whether the message was accepted"]
pub struct Receipt {
    answer: oneshot::Receiver<Result<Acceptance, SendError>>,
    rejection_reason: Option<Box<str>>,
}

impl Future for Receipt {
    type Output = Result<Accepted, SendError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        self.poll_answer(context).map_ok(|(accepted, _)| accepted)
    }
}

impl Receipt {
    /// Waits for the answer like the receipt itself, and adds what is known about a duplicate's original. Both of its
    /// fields are false for a new message. If the future is dropped before the answer, the receipt can be awaited again.
    ///
    /// # Errors
    /// See [`SendError`].
    pub async fn with_original(&mut self) -> Result<(Accepted, Original), SendError> {
        std::future::poll_fn(|context| self.poll_answer(context)).await
    }

    /// The reason for which a duplicate's original stands finally rejected in a stage. It is known once the receipt has
    /// been awaited.
    #[must_use]
    pub fn rejection_reason(&self) -> Option<&str> {
        self.rejection_reason.as_deref()
    }

    fn poll_answer(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Result<(Accepted, Original), SendError>> {
        ready!(poll_budget(context));
        Poll::Ready(match ready!(Pin::new(&mut self.answer).poll(context)) {
            Ok(result) => result.map(|(accepted, original, reason)| {
                self.rejection_reason = reason;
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
