//! A simulated laboratory: receives over MLLP, answers, and judges what reached it.
//!
//! It behaves as laboratory systems do: it files a message before it acknowledges it, discards a message whose MSH-10
//! it has filed already (and acknowledges it again), and knows nothing of Ordo. That makes its [`LabSummary`] a witness
//! from outside. It can be taken [down](Lab::down) and [up](Lab::up) on the same port, and made to answer anything at
//! all ([`LabAnswer`]).
//!
//! It keeps the control id of every message it filed, and every message if so configured, for as long as it lives: it is
//! made for demonstrations and tests, not for service.

mod records;

use std::fmt::Display;
use std::io;
use std::net::{Shutdown, SocketAddr};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::{SinkExt, StreamExt};
use ordo_cli_support::nodes::reserve;
use ordo_gateway::mllp::{MllpCodec, MllpError, PAYLOAD_BYTES_MAX};
use ordo_hl7::ack::{AckCode, ErrorCondition, Outcome, Refusal, acknowledge, reject_unreadable};
use ordo_hl7::msh::Msh;
use ordo_hl7::time::Hl7Time;
use ordo_tls::{Acceptor, Io, Protocol, Settings};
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
    /// Address to listen on; port 0 takes a free one.
    pub listen: SocketAddr,
    /// Interface under which everything it receives is recorded. `None` uses the prefix of MSH-10: `RAD-000017` belongs
    /// to `RAD`, and an id without a number to [`UNNUMBERED`].
    pub interface: Option<String>,
    /// Largest payload taken, in bytes.
    pub payload_bytes_max: usize,
    /// Discards a message whose MSH-10 was filed before. Turned off, it shows what deduplication is good for.
    pub discard_repeats: bool,
    /// Keeps every received message for [`Lab::messages`].
    pub keep_messages: bool,
    /// Accepts connections with TLS.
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

/// A laboratory's treatment of one message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LabAnswer {
    /// Files it and accepts it (AA or CA, as MSH-15 asks).
    Accept,
    /// Does not file it and answers AE or CE with this text.
    Error(String),
    /// Does not file it and answers AR or CR with this text.
    Reject(String),
    /// Neither files nor answers it.
    Silence,
    /// Files it and does not answer.
    FileSilently,
    /// Files it and closes the connection without an answer: the acknowledgement was lost.
    FileAndClose,
    /// Does not file it and accepts a control id that was never sent.
    Mismatch,
    /// Neither files nor answers it, and closes the connection.
    Drop,
    /// Files it, accepts it, and closes the connection.
    AcceptAndClose,
    /// Files it and accepts it twice.
    AcceptTwice,
    /// Files it and accepts it after this delay. The connection takes nothing else meanwhile.
    AcceptLate(Duration),
    /// Files it, answers CA and then this code on behalf of its application.
    CommitThen(AckCode),
    /// Files it and sends these bytes as they are, unframed. See [`reply`].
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

/// Builds a reply of the kind that many laboratories send whatever the message was: MSH and MSA with this code and this
/// control id.
// Not `AckCode`: the gateway's unit tests are a second build of that crate, whose types differ from the ones here.
#[must_use]
pub fn reply(code: impl Display, control_id: &[u8]) -> Bytes {
    let head = format!("MSH|^~\\&|LIS|LAB|HIS|WARD|20240101120001||ACK|ACK-1|P|2.3\rMSA|{code}|");
    [head.as_bytes(), control_id, b"\r"].concat().into()
}

/// One action in answer to a message.
enum Step {
    Frame(Bytes),
    Bytes(Bytes),
    Wait(Duration),
    Close,
}

/// A received message, as shown to the answer hook.
#[derive(Clone, Copy)]
pub struct LabMessage<'a> {
    /// Interface it is recorded under.
    pub interface: &'a str,
    /// MSH-10.
    pub control_id: &'a str,
    /// Number of earlier messages with this control id.
    pub earlier: u64,
    /// The message.
    pub payload: &'a [u8],
}

type AnswerHook = Arc<dyn Fn(&LabMessage<'_>) -> LabAnswer + Send + Sync>;

/// A running laboratory. Dropping it closes it.
pub struct Lab {
    shared: Arc<Shared>,
    address: SocketAddr,
    running: Option<Running>,
    /// Keeps the port while it is down. Only Linux lets the listener share it.
    _reservation: Option<TcpSocket>,
}

struct Shared {
    config: LabConfig,
    acceptor: Option<Acceptor>,
    records: Mutex<Records>,
    answer: Mutex<AnswerHook>,
    changed: watch::Sender<()>,
    acknowledgements: AtomicU64,
}

struct Running {
    stop: CancellationToken,
    tasks: TaskTracker,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

impl Lab {
    /// Starts a laboratory that accepts everything.
    ///
    /// # Errors
    /// If it can't listen on the address, or can't use the TLS files.
    pub async fn start(config: LabConfig) -> io::Result<Self> {
        let reservation = reserve(config.listen)?;
        let address = reservation.local_addr()?;
        let tls = config.tls.clone();
        let acceptor = tls.map(|settings| Acceptor::new(settings, Protocol::Mllp));
        let shared = Arc::new(Shared {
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

    /// Listening address, or the last one if it is down.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns true if it is listening.
    pub fn is_up(&self) -> bool {
        self.running.is_some()
    }

    /// Opens it again on the same port. Does nothing if it is up.
    ///
    /// # Errors
    /// If it can't listen on the address.
    pub async fn up(&mut self) -> io::Result<()> {
        if self.running.is_some() {
            return Ok(());
        }
        let listener = TcpListener::bind(self.address).await?;
        let running = Running {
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

    /// Calls `hook` from now on to decide how to treat a message.
    pub fn answer_with(&self, hook: impl Fn(&LabMessage<'_>) -> LabAnswer + Send + Sync + 'static) {
        *self
            .shared
            .answer
            .lock()
            .expect("no hook is called under this lock") = Arc::new(hook);
    }

    /// Summary of everything received so far.
    pub fn summary(&self) -> LabSummary {
        self.shared.records().summary()
    }

    /// Control ids filed for an interface, in the order of filing.
    pub fn filed(&self, interface: &str) -> Vec<String> {
        self.shared.records().filed(interface)
    }

    /// Every message received for an interface, repeats included, in order; none unless [`LabConfig::keep_messages`].
    pub fn messages(&self, interface: &str) -> Vec<Bytes> {
        self.shared.records().messages(interface)
    }

    /// Compares the messages filed for an interface with those it should have got: the control ids sent and not
    /// skipped, in order. Without that list nothing can be called lost.
    pub fn judge(&self, interface: &str, expected: &[String]) -> LabJudgement {
        self.shared.records().judge(interface, expected)
    }

    /// Waits until the summary satisfies `condition`, but no longer than `limit`; returns true if it does.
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
        // A last check, in case time and not a message made the condition true.
        tokio::time::timeout(limit, met).await.is_ok() || condition(&self.summary())
    }
}

impl Shared {
    fn records(&self) -> MutexGuard<'_, Records> {
        self.records
            .lock()
            .expect("nothing panics while it holds the records")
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

    /// Records a message and returns the steps to answer it.
    fn receive(&self, payload: &Bytes) -> Vec<Step> {
        let header = Msh::scan(payload).and_then(|msh| Ok((msh, msh.control_id()?)));
        let (msh, control_id) = match header {
            Ok(header) => header,
            Err(error) => {
                self.record(|records| records.unreadable += 1);
                let reply =
                    reject_unreadable(&error.into(), Hl7Time::now(), &self.acknowledgement_id());
                return vec![Step::Frame(reply)];
            }
        };
        let raw_control_id = control_id;
        let control_id = String::from_utf8_lossy(control_id);
        let (interface, number) =
            records::book_under(self.config.interface.as_deref(), &control_id);
        let earlier = self.records().arrived(interface, &control_id);
        let hook = Arc::clone(
            &self
                .answer
                .lock()
                .expect("no hook is called under this lock"),
        );
        let answer = hook(&LabMessage {
            interface,
            control_id: &control_id,
            earlier,
            payload,
        });
        self.record(|records| {
            let arrival = records::Arrival {
                control_id: &control_id,
                number,
                msh: &msh,
                payload,
            };
            records.receive(interface, &arrival, &answer, &self.config);
        });
        let acknowledged =
            |outcome| acknowledge(&msh, &outcome, Hl7Time::now(), &self.acknowledgement_id());
        let framed = |ack: Option<Bytes>| ack.map(Step::Frame).into_iter();
        let accepted = || framed(acknowledged(Outcome::Accepted));
        match answer {
            LabAnswer::Accept => accepted().collect(),
            LabAnswer::Error(text) => {
                let refusal = Refusal::new(ErrorCondition::Internal, text);
                framed(acknowledged(Outcome::Failed(refusal))).collect()
            }
            LabAnswer::Reject(text) => {
                let refusal = Refusal::new(ErrorCondition::UnknownKey, text);
                framed(acknowledged(Outcome::Rejected(refusal))).collect()
            }
            LabAnswer::Silence | LabAnswer::FileSilently => Vec::new(),
            LabAnswer::FileAndClose | LabAnswer::Drop => vec![Step::Close],
            LabAnswer::Mismatch => {
                let ack = acknowledged(Outcome::Accepted);
                framed(ack.map(|ack| with_other_control_id(&ack))).collect()
            }
            LabAnswer::AcceptAndClose => accepted().chain([Step::Close]).collect(),
            LabAnswer::AcceptTwice => accepted().chain(accepted()).collect(),
            LabAnswer::AcceptLate(pause) => {
                [Step::Wait(pause)].into_iter().chain(accepted()).collect()
            }
            LabAnswer::CommitThen(code) => [AckCode::CommitAccept, code]
                .map(|code| Step::Frame(reply(code, raw_control_id)))
                .into(),
            LabAnswer::Bytes(bytes) => vec![Step::Bytes(bytes)],
        }
    }
}

/// Builds the acknowledgement with another MSA-2.
fn with_other_control_id(ack: &Bytes) -> Bytes {
    // MSA is the last segment of an accept: CR, `MSA|AA|`, then the control id.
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
    shared: Arc<Shared>,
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
                // Most likely out of file descriptors: they become free as connections end, not by retrying at once.
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    }
    // Closing is not enough: a child that another thread is starting has a copy, which would listen until its `exec`.
    let _ = SockRef::from(&listener).shutdown(Shutdown::Both);
}

async fn serve(shared: &Shared, stream: TcpStream) {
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
                let refusal = Refusal::new(ErrorCondition::SegmentSequence, error.to_string());
                let id = shared.acknowledgement_id();
                let reply = reject_unreadable(&refusal, Hl7Time::now(), &id);
                vec![Step::Frame(reply), Step::Close]
            }
        };
        for step in steps {
            let done = match step {
                Step::Frame(reply) => framed.send(reply).await.is_ok(),
                Step::Bytes(bytes) => {
                    let stream = framed.get_mut();
                    stream.write_all(&bytes).await.is_ok() && stream.flush().await.is_ok()
                }
                Step::Wait(pause) => {
                    tokio::time::sleep(pause).await;
                    true
                }
                Step::Close => false,
            };
            if !done {
                return;
            }
        }
    }
}
