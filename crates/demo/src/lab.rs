//! A simulated laboratory: receives HL7 messages over MLLP, acknowledges them, and checks their order and completeness.
//!
//! Like a real laboratory system, it files (stores) a message before acknowledging it. A message whose MSH-10 is
//! already filed is discarded and acknowledged again. The laboratory knows nothing of Ordo, so its [`LabSummary`] is
//! independent evidence. Tests can take it [down](Lab::down) and [up](Lab::up) on the same port, and script any reply
//! ([`LabAnswer`]).
//!
//! Memory use is unbounded: the control id of every filed message is kept, and optionally every message. The laboratory
//! is meant for demos and tests, not for production.

mod records;

use std::fmt::Display;
use std::io;
use std::net::{Shutdown, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::{SinkExt, StreamExt};
use ordo_cli_support::nodes::reserve;
use ordo_gateway::mllp::{MllpCodec, MllpError, PAYLOAD_BYTES_MAX};
use ordo_hl7::ack::{
    AckCode, AckOutcome, AckRefusal, ErrorCondition, acknowledge, reject_unreadable,
};
use ordo_hl7::msh::Msh;
use ordo_hl7::time::Hl7Time;
use ordo_tls::{Acceptor, Io, Protocol, Settings};
use parking_lot::{Mutex, MutexGuard};
use socket2::SockRef;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::watch;
use tokio_util::codec::Framed;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub use self::records::{LabInterface, LabJudgement, LabSummary, UNNUMBERED};

use self::records::Records;

/// Configuration of a laboratory.
#[derive(Debug, Clone)]
pub struct LabConfig {
    /// Address to listen on. Port 0 picks a free port.
    pub listen: SocketAddr,
    /// Interface name under which all received messages are recorded. With `None`, the name is the prefix of MSH-10:
    /// `RAD-000017` belongs to `RAD`, and an id without a number to [`UNNUMBERED`].
    pub interface: Option<String>,
    /// Maximum accepted payload size, in bytes.
    pub payload_bytes_max: usize,
    /// Whether to discard a message whose MSH-10 was filed before. Turn this off to show what happens without
    /// deduplication.
    pub discard_repeats: bool,
    /// Whether to keep every received message for [`Lab::messages`].
    pub keep_messages: bool,
    /// TLS settings of the listener; `None` for plain TCP.
    pub tls: Option<Settings>,
}

impl Default for LabConfig {
    fn default() -> Self {
        Self {
            listen: SocketAddr::from(([127, 0, 0, 1], 0)),
            interface: None,
            payload_bytes_max: PAYLOAD_BYTES_MAX,
            discard_repeats: true,
            keep_messages: false,
            tls: None,
        }
    }
}

/// How the laboratory handles one message: whether it files (stores) the message, and how it replies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LabAnswer {
    /// Files the message and replies with an accept (AA or CA, as MSH-15 requests).
    Accept,
    /// Replies with an error (AE or CE) and this text, without filing the message.
    Error(String),
    /// Replies with a rejection (AR or CR) and this text, without filing the message.
    Reject(String),
    /// Neither files the message nor replies.
    Silence,
    /// Files the message but does not reply.
    FileSilently,
    /// Files the message and closes the connection without a reply, which simulates a lost acknowledgment.
    FileAndClose,
    /// Replies with an accept for a control id that was never sent, without filing the message.
    Mismatch,
    /// Closes the connection without filing the message or replying.
    Drop,
    /// Files the message, replies with an accept, and closes the connection.
    AcceptAndClose,
    /// Files the message and sends the accept twice.
    AcceptTwice,
    /// Files the message and replies with an accept after this delay. Nothing else is read from the connection
    /// meanwhile.
    AcceptLate(Duration),
    /// Files the message, replies with a commit (CA), and then sends an application reply with this code.
    CommitThen(AckCode),
    /// Files the message and sends these raw bytes, without MLLP framing. See [`reply`].
    Bytes(Bytes),
}

impl LabAnswer {
    fn files(&self) -> bool {
        !matches!(
            self,
            Self::Error(_) | Self::Reject(_) | Self::Silence | Self::Mismatch | Self::Drop
        )
    }
}

/// Builds a minimal acknowledgment like those of many laboratories: a fixed MSH segment that ignores the original
/// message, and an MSA segment with `code` and `control_id`.
// `code` is not an `AckCode`, because the gateway's unit tests are a second build of that crate, whose types differ
// from the ones imported here.
#[must_use]
pub fn reply(code: impl Display, control_id: &[u8]) -> Bytes {
    let head = format!("MSH|^~\\&|LIS|LAB|HIS|WARD|20240101120001||ACK|ACK-1|P|2.3\rMSA|{code}|");
    [head.as_bytes(), control_id, b"\r"].concat().into()
}

/// One step of the laboratory's reply to a message, carried out on the connection.
enum ReplyStep {
    Frame(Bytes),
    Bytes(Bytes),
    Wait(Duration),
    Close,
}

/// A received message, as passed to the hook that `Lab::answer_with` installs.
#[derive(Clone, Copy)]
pub struct LabMessage<'a> {
    /// Interface name under which the laboratory records the message.
    pub interface: &'a str,
    /// The HL7 control id (MSH-10).
    pub control_id: &'a str,
    /// Number of messages with the same control id that arrived earlier.
    pub earlier: u64,
    /// The raw HL7 message.
    pub payload: &'a [u8],
}

type AnswerHook = Arc<dyn Fn(&LabMessage<'_>) -> LabAnswer + Send + Sync>;

/// A simulated laboratory that listens for MLLP connections. Dropping it closes the listener and all connections.
pub struct Lab {
    shared: Arc<LabShared>,
    address: SocketAddr,
    running: Option<ListenerTasks>,
    /// A bound socket that reserves the port while the laboratory is down. `None` except on Linux, because other
    /// systems do not let the listener share the port with this socket.
    _reservation: Option<TcpSocket>,
}

struct LabShared {
    config: LabConfig,
    acceptor: Option<Acceptor>,
    records: Mutex<Records>,
    answer: Mutex<AnswerHook>,
    changed: watch::Sender<()>,
    acknowledgements: AtomicU64,
}

struct ListenerTasks {
    stop: CancellationToken,
    tasks: TaskTracker,
}

impl Drop for ListenerTasks {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

impl Lab {
    /// Starts a laboratory that accepts every message.
    ///
    /// # Errors
    /// If the address can't be bound, or the TLS files are unusable.
    pub async fn start(config: LabConfig) -> io::Result<Self> {
        let reservation = reserve(config.listen)?;
        let address = reservation.local_addr()?;
        let tls = config.tls.clone();
        let acceptor = tls.map(|settings| Acceptor::new(settings, Protocol::Mllp));
        let shared = Arc::new(LabShared {
            config,
            acceptor: acceptor.transpose().map_err(io::Error::other)?,
            records: Mutex::default(),
            answer: Mutex::new(Arc::new(|_| LabAnswer::Accept)),
            changed: watch::Sender::new(()),
            acknowledgements: AtomicU64::new(0),
        });
        let mut lab = Self {
            shared,
            address,
            running: None,
            _reservation: cfg!(target_os = "linux").then_some(reservation),
        };
        lab.up().await?;
        Ok(lab)
    }

    /// Returns the listening address, which stays the same while the laboratory is down.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns true if the laboratory is listening.
    pub fn is_up(&self) -> bool {
        self.running.is_some()
    }

    /// Starts listening again on the same port. Does nothing if the laboratory is already up.
    ///
    /// # Errors
    /// If the address can't be bound.
    pub async fn up(&mut self) -> io::Result<()> {
        if self.running.is_some() {
            return Ok(());
        }
        let listener = TcpListener::bind(self.address).await?;
        let running = ListenerTasks {
            stop: CancellationToken::new(),
            tasks: TaskTracker::new(),
        };
        let accepting = accept(
            Arc::clone(&self.shared),
            listener,
            running.stop.clone(),
            running.tasks.clone(),
        );
        running.tasks.spawn(accepting);
        self.running = Some(running);
        Ok(())
    }

    /// Closes the listener and every connection, and returns once all are closed. Filed messages stay filed.
    pub async fn down(&mut self) {
        if let Some(running) = self.running.take() {
            running.stop.cancel();
            running.tasks.close();
            running.tasks.wait().await;
        }
    }

    /// Installs `hook`, which decides from now on how each message is handled.
    pub fn answer_with(&self, hook: impl Fn(&LabMessage<'_>) -> LabAnswer + Send + Sync + 'static) {
        *self.shared.answer.lock() = Arc::new(hook);
    }

    /// Returns a summary of everything received so far.
    pub fn summary(&self) -> LabSummary {
        self.shared.records().summary()
    }

    /// Returns the control ids filed for an interface, in filing order.
    pub fn filed(&self, interface: &str) -> Vec<String> {
        self.shared.records().filed(interface)
    }

    /// Returns every message received for an interface in arrival order, including duplicates. Empty unless
    /// [`LabConfig::keep_messages`] is set.
    pub fn messages(&self, interface: &str) -> Vec<Bytes> {
        self.shared.records().messages(interface)
    }

    /// Compares the messages filed for an interface with `expected`, the control ids that were sent and not skipped, in
    /// order. Only this comparison can detect lost messages.
    pub fn judge(&self, interface: &str, expected: &[String]) -> LabJudgement {
        self.shared.records().judge(interface, expected)
    }

    /// Waits up to `limit` for the summary to satisfy `condition`, and returns whether it did.
    pub async fn wait_until(
        &self,
        limit: Duration,
        condition: impl Fn(&LabSummary) -> bool,
    ) -> bool {
        let mut changed = self.shared.changed.subscribe();
        let met = async {
            loop {
                changed.borrow_and_update();
                if condition(&self.summary()) {
                    return;
                }
                if changed.changed().await.is_err() {
                    return;
                }
            }
        };
        // Check once more after a timeout, because the condition may depend on elapsed time and not only on messages.
        tokio::time::timeout(limit, met).await.is_ok() || condition(&self.summary())
    }
}

impl LabShared {
    fn records(&self) -> MutexGuard<'_, Records> {
        self.records.lock()
    }

    fn record(&self, change: impl FnOnce(&mut Records)) {
        change(&mut self.records());
        self.changed.send_replace(());
    }

    fn acknowledgement_id(&self) -> String {
        format!(
            "LAB{:09}",
            self.acknowledgements.fetch_add(1, Ordering::Relaxed) + 1
        )
    }

    /// Records a received message, and returns the steps of the reply.
    fn receive(&self, payload: &Bytes) -> Vec<ReplyStep> {
        let header = Msh::scan(payload).and_then(|msh| Ok((msh, msh.control_id()?)));
        let (msh, control_id) = match header {
            Ok(header) => header,
            Err(error) => {
                self.record(|records| records.unreadable += 1);
                let reply =
                    reject_unreadable(&error.into(), Hl7Time::now(), &self.acknowledgement_id());
                return vec![ReplyStep::Frame(reply)];
            }
        };
        let raw_control_id = control_id;
        let control_id = String::from_utf8_lossy(control_id);
        let (interface, number) =
            records::classify_control_id(self.config.interface.as_deref(), &control_id);
        let earlier = self.records().arrived(interface, &control_id);
        let hook = Arc::clone(&self.answer.lock());
        let answer = hook(&LabMessage {
            interface,
            control_id: &control_id,
            earlier,
            payload,
        });
        self.record(|records| {
            let arrival = records::LabArrival {
                control_id: &control_id,
                number,
                msh: &msh,
                payload,
            };
            records.receive(interface, &arrival, &answer, &self.config);
        });
        let acknowledged =
            |outcome| acknowledge(&msh, &outcome, Hl7Time::now(), &self.acknowledgement_id());
        let framed = |ack: Option<Bytes>| ack.map(ReplyStep::Frame).into_iter();
        let accepted = || framed(acknowledged(AckOutcome::Accepted));
        match answer {
            LabAnswer::Accept => accepted().collect(),
            LabAnswer::Error(text) => {
                let refusal = AckRefusal::new(ErrorCondition::Internal, text);
                framed(acknowledged(AckOutcome::Failed(refusal))).collect()
            }
            LabAnswer::Reject(text) => {
                let refusal = AckRefusal::new(ErrorCondition::UnknownKey, text);
                framed(acknowledged(AckOutcome::Rejected(refusal))).collect()
            }
            LabAnswer::Silence | LabAnswer::FileSilently => Vec::new(),
            LabAnswer::FileAndClose | LabAnswer::Drop => vec![ReplyStep::Close],
            LabAnswer::Mismatch => {
                let ack = acknowledged(AckOutcome::Accepted);
                framed(ack.map(|ack| with_other_control_id(&ack))).collect()
            }
            LabAnswer::AcceptAndClose => accepted().chain([ReplyStep::Close]).collect(),
            LabAnswer::AcceptTwice => accepted().chain(accepted()).collect(),
            LabAnswer::AcceptLate(pause) => [ReplyStep::Wait(pause)]
                .into_iter()
                .chain(accepted())
                .collect(),
            LabAnswer::CommitThen(code) => [AckCode::CommitAccept, code]
                .map(|code| ReplyStep::Frame(reply(code, raw_control_id)))
                .into(),
            LabAnswer::Bytes(bytes) => vec![ReplyStep::Bytes(bytes)],
        }
    }
}

/// Returns a copy of the acknowledgment in which the acknowledged control id (MSA-2) is wrong.
fn with_other_control_id(ack: &Bytes) -> Bytes {
    // MSA is the last segment of an accept. The control id starts 8 bytes in, after CR and `MSA|AA|`.
    let msa = ack
        .windows(4)
        .rposition(|bytes| bytes == b"\rMSA")
        .map_or(ack.len(), |at| at + 8);
    let mut other = BytesMut::from(&ack[..msa]);
    other.extend_from_slice(b"X");
    other.extend_from_slice(&ack[msa..]);
    other.freeze()
}

async fn accept(
    shared: Arc<LabShared>,
    listener: TcpListener,
    stop: CancellationToken,
    tasks: TaskTracker,
) {
    loop {
        let accepted = tokio::select! {
            () = stop.cancelled() => break,
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok((stream, _)) => {
                shared.record(|records| records.connections += 1);
                let shared = Arc::clone(&shared);
                let stop = stop.clone();
                tasks.spawn(async move {
                    tokio::select! {
                        () = stop.cancelled() => {}
                        () = serve(&shared, stream) => {}
                    }
                });
            }
            Err(error) => {
                tracing::warn!(%error, "the simulated laboratory could not accept a connection");
                // The likely cause is a lack of file descriptors. They are freed only as connections end, so back off
                // before retrying.
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    }
    // Closing the socket is not enough: a child process that another thread is spawning holds a copy of the descriptor,
    // which would keep listening until the child's `exec`.
    let _ = SockRef::from(&listener).shutdown(Shutdown::Both);
}

async fn serve(shared: &LabShared, stream: TcpStream) {
    if let Err(error) = stream.set_nodelay(true) {
        tracing::debug!(%error, "the simulated laboratory could not set TCP_NODELAY");
    }
    let stream: Box<dyn Io> = match &shared.acceptor {
        None => Box::new(stream),
        Some(acceptor) => match acceptor.accept(stream).await {
            Ok((stream, _)) => stream,
            Err(error) => {
                tracing::warn!(%error, "a TLS handshake with the simulated laboratory failed");
                return;
            }
        },
    };
    let mut framed = Framed::new(stream, MllpCodec::new(shared.config.payload_bytes_max));
    while let Some(frame) = framed.next().await {
        let steps = match frame {
            Ok(payload) => shared.receive(&payload),
            Err(MllpError::Io(_)) => return,
            Err(error) => {
                shared.record(|records| records.framing_errors += 1);
                let refusal = AckRefusal::new(ErrorCondition::SegmentSequence, error.to_string());
                let id = shared.acknowledgement_id();
                let reply = reject_unreadable(&refusal, Hl7Time::now(), &id);
                vec![ReplyStep::Frame(reply), ReplyStep::Close]
            }
        };
        for step in steps {
            let done = match step {
                ReplyStep::Frame(reply) => framed.send(reply).await.is_ok(),
                ReplyStep::Bytes(bytes) => {
                    let stream = framed.get_mut();
                    stream.write_all(&bytes).await.is_ok() && stream.flush().await.is_ok()
                }
                ReplyStep::Wait(pause) => {
                    tokio::time::sleep(pause).await;
                    true
                }
                ReplyStep::Close => false,
            };
            if !done {
                return;
            }
        }
    }
}
