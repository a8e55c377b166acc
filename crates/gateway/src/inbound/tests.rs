//! Senders over real connections, with the test in place of the cluster.

mod broken;
mod cases;
mod cluster;
mod limits;
mod many;
mod numbers;
mod unanswered;
mod verdicts;

use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{SinkExt, StreamExt};
use ordo_client::{Reason, SendError};
use ordo_hl7::ack::{AckCode, AckVerdict, ReceivedAck};
use ordo_hl7::msh::Msh;
use tokio::io::{AsyncWriteExt, DuplexStream};
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::timeout;
use tokio_util::codec::Framed;
use tonic::Code;
use tonic_types::{ErrorDetails, StatusExt};

use uuid::Uuid;

use tokio::net::TcpStream;

use super::intake::{IngestConfirmation, IngestResult};
use super::*;
use crate::mllp::MllpCodec;
use crate::seams::{Sockets, SystemSockets};

const LIMIT: Duration = Duration::from_secs(10);
const PEER: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 1);
/// Time without any bytes that counts as silence.
const SILENCE: Duration = Duration::from_millis(100);

/// A message as the cluster gets it, and the channel for its answer.
struct Request {
    id: Uuid,
    payload: Bytes,
    /// The digest that identifies it, if it is not the payload's own.
    digest: Option<[u8; 16]>,
    key: Bytes,
    answer: oneshot::Sender<IngestResult>,
}

impl Request {
    fn accept(self, sequence: u64) {
        self.answer(Ok(IngestConfirmation {
            sequence,
            duplicate: false,
            ..IngestConfirmation::default()
        }));
    }

    fn answer(self, answer: IngestResult) {
        self.answer
            .send(answer)
            .expect("the message is followed to its answer");
    }
}

/// Takes the place of a producer and passes every message to the test.
struct TestSink {
    requests: mpsc::UnboundedSender<Request>,
    capacity: Arc<Semaphore>,
}

impl IngestSink for TestSink {
    type Receipt = Pin<Box<dyn Future<Output = IngestResult> + Send>>;

    async fn enqueue(&self, message: ordo_client::Message) -> Result<Self::Receipt, SendError> {
        self.capacity
            .acquire()
            .await
            .map_err(|_| SendError::Closed)?
            .forget();
        let (answer, receipt) = oneshot::channel();
        let request = Request {
            id: message.message_id.unwrap(),
            payload: message.payload,
            digest: message.digest,
            key: message.key,
            answer,
        };
        self.requests.send(request).map_err(|_| SendError::Closed)?;
        Ok(Box::pin(async move {
            receipt.await.unwrap_or(Err(SendError::Closed))
        }))
    }
}

/// A listening address and the cluster behind it.
struct Bench {
    inbound: Arc<InboundListener<TestSink>>,
    requests: mpsc::UnboundedReceiver<Request>,
    capacity: Arc<Semaphore>,
}

impl Bench {
    fn new(limits: InboundConfig) -> Self {
        Self::reading(limits, MessageConfig::default())
    }

    fn reading(limits: InboundConfig, messages: MessageConfig) -> Self {
        let (sender, requests) = mpsc::unbounded_channel();
        let capacity = Arc::new(Semaphore::new(1_000));
        let sink = TestSink {
            requests: sender,
            capacity: Arc::clone(&capacity),
        };
        let tasks = TaskTracker::new();
        let abort = CancellationToken::new();
        let inbound = InboundListener {
            tls: None,
            denials: DenialTracker::default(),
            interface: "RAD".to_owned(),
            router: InterfaceRouter::One(Arc::new(IngestTarget {
                interface: "RAD".to_owned(),
                intake: Intake::new(sink, tasks.clone(), abort.clone()),
            })),
            limiter: ConnectionLimiter::new(limits.connections.unwrap_or(100)),
            metrics: Metrics::new(),
            limits,
            messages,
            numbers: None,
            stage_wait: None,
            refusals: RefusalList::in_memory(),
            reply_ids: Arc::new(ReplyIds::new()),
            warnings: LogThrottle::default(),
            stop: CancellationToken::new(),
            abort,
            tasks,
            refused_frames: Default::default(),
            sender_problems: Arc::default(),
            habits: SenderHabits::default(),
            partners: Arc::default(),
            late_replies: None,
            admin: None,
        };
        Self {
            inbound: Arc::new(inbound),
            requests,
            capacity,
        }
    }

    /// Listens on loopback.
    async fn listen(limits: InboundConfig) -> (Self, SocketAddr) {
        Self::new(limits).open().await
    }

    async fn open(self) -> (Self, SocketAddr) {
        let bench = self;
        let (listener, address) = SystemSockets
            .listen(([127, 0, 0, 1], 0).into())
            .await
            .unwrap();
        tokio::spawn(Arc::clone(&bench.inbound).listen(listener));
        (bench, address)
    }

    /// Listens on loopback, with one sender connected.
    async fn with_sender(self) -> (Self, Sender<TcpStream>) {
        let (bench, address) = self.open().await;
        (bench, connect(address).await)
    }

    /// Serves a connection in memory, for tests in which time is simulated.
    fn connect(&self) -> DuplexStream {
        let (ours, theirs) = tokio::io::duplex(64 * 1024);
        let inbound = Arc::clone(&self.inbound);
        let slot = inbound.limiter.acquire().expect("a place");
        self.inbound.tasks.spawn(async move {
            let connection = MllpConnection::new(slot.watch(theirs), inbound.limits.payload_bytes)
                .with_frame_end(inbound.limits.frame_end);
            inbound.serve(connection, PEER, &slot).await;
        });
        ours
    }

    async fn request(&mut self) -> Request {
        timeout(LIMIT, self.requests.recv())
            .await
            .expect("a message in time")
            .unwrap()
    }

    /// Returns true if nothing is handed over for a while.
    async fn is_quiet(&mut self) -> bool {
        timeout(SILENCE, self.requests.recv()).await.is_err()
    }
}

type Sender<S> = Framed<S, MllpCodec>;

async fn connect(address: SocketAddr) -> Sender<TcpStream> {
    let stream = TcpStream::connect(address).await.unwrap();
    stream.set_nodelay(true).unwrap();
    Framed::new(stream, MllpCodec::default())
}

/// Reads the next reply; `None` if the connection ends instead.
async fn reply<S: AsyncRead + Unpin>(sender: &mut Sender<S>) -> Option<ReceivedAck> {
    let frame = timeout(LIMIT, sender.next())
        .await
        .expect("a reply or an end in time")?;
    frame.ok().map(|frame| ReceivedAck::read(&frame).unwrap())
}

/// The code and MSA-2 of the next reply.
async fn code<S: AsyncRead + Unpin>(sender: &mut Sender<S>) -> (AckCode, String) {
    let ack = reply(sender).await.expect("a reply");
    (ack.code, String::from_utf8(ack.control_id).unwrap())
}

async fn assert_reply<S: AsyncRead + Unpin>(sender: &mut Sender<S>, expected: AckCode, id: &str) {
    assert_eq!(code(sender).await, (expected, id.to_owned()));
}

async fn is_silent<S: AsyncRead + Unpin>(sender: &mut Sender<S>) -> bool {
    timeout(SILENCE, sender.next()).await.is_err()
}

fn message_in_mode(control_id: &str, mode: &str) -> Bytes {
    let padding = "|".repeat(1_000);
    format!("MSH|^~\\&|HIS|WARD|LIS|LAB|20240101||ORM^O01|{control_id}|P|2.5|||{mode}\rPID|1||{padding}\r").into()
}

fn message(control_id: &str) -> Bytes {
    message_in_mode(control_id, "")
}

fn framed(payload: &[u8]) -> Vec<u8> {
    [b"\x0b", payload, b"\x1c\r"].concat()
}

/// A refusal as the client library gives it.
fn refused(reason: Reason, text: &str) -> IngestResult {
    let details = ErrorDetails::with_error_info(reason.as_str_name(), "ordo", []);
    let status = tonic::Status::with_error_details(Code::FailedPrecondition, text, details);
    let refusal = ordo_client::Refusal::from(status);
    assert_eq!(refusal.reason, reason);
    Err(SendError::Refused(Box::new(refusal)))
}
