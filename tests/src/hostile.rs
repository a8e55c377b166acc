//! Hostile clients, the honest ones beside them, and the resources that the nodes use meanwhile.

use crate::Nodes;
use crate::traffic::{Figures, Traffic, Workload};
use anyhow::Result;
use ordo_client::Cluster;
use parking_lot::Mutex;
use std::io;
use std::net::SocketAddr;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::thread;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::runtime::{Builder, Runtime};
use tokio::task::block_in_place;
use tokio_util::sync::{CancellationToken, DropGuard};

/// First bytes of every HTTP/2 connection.
pub const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// HTTP/2 frame types and flags.
pub const DATA: u8 = 0;
/// Frame with a request's head, or a part of it.
pub const HEADERS: u8 = 1;
/// Frame that ends one stream.
pub const RST_STREAM: u8 = 3;
/// Frame with settings of the connection.
pub const SETTINGS: u8 = 4;
/// Frame that asks for an answer.
pub const PING: u8 = 6;
/// Frame that ends a connection.
pub const GOAWAY: u8 = 7;
/// Frame with more of a head.
pub const CONTINUATION: u8 = 9;
/// Flag of the last frame of a head.
pub const END_HEADERS: u8 = 4;

/// Builds an HTTP/2 frame.
///
/// # Panics
/// When the payload has 16 MiB or more.
#[must_use]
pub fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).expect("a frame is short");
    assert!(length < 1 << 24, "a frame's length has three bytes");
    let mut frame = length.to_be_bytes()[1..].to_vec();
    frame.extend([kind, flags]);
    frame.extend(stream.to_be_bytes());
    frame.extend(payload);
    frame
}

/// Encodes a header in HPACK without any table; names and values must be shorter than 127 bytes.
///
/// # Panics
/// When one is longer.
#[must_use]
pub fn header(name: &str, value: &str) -> Vec<u8> {
    let mut bytes = vec![0];
    for text in [name, value] {
        let length = u8::try_from(text.len()).ok().filter(|length| *length < 127);
        bytes.push(length.expect("a short text"));
        bytes.extend(text.as_bytes());
    }
    bytes
}

/// Builds the head of a gRPC request.
#[must_use]
pub fn request(stream: u32, path: &str) -> Vec<u8> {
    let head: Vec<u8> = [
        (":method", "POST"),
        (":scheme", "http"),
        (":path", path),
        (":authority", "ordo"),
        ("content-type", "application/grpc"),
        ("te", "trailers"),
    ]
    .iter()
    .flat_map(|(name, value)| header(name, value))
    .collect();
    frame(HEADERS, END_HEADERS, stream, &head)
}

/// Frames a gRPC message as a stream's data.
///
/// # Panics
/// When it has 4 GiB or more.
#[must_use]
pub fn framed(message: &[u8]) -> Vec<u8> {
    let length = u32::try_from(message.len()).expect("a message is short");
    let mut framed = vec![0];
    framed.extend(length.to_be_bytes());
    framed.extend(message);
    framed
}

/// End of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// With a GOAWAY frame and this HTTP/2 error code.
    GoAway(u32),
    /// Without any explanation.
    Closed,
}

/// A hand-made HTTP/2 connection.
#[derive(Debug)]
pub struct Raw(TcpStream);

impl Raw {
    /// Connects and sends the preface with `settings`: identifier and value.
    ///
    /// # Errors
    /// When nobody listens there.
    pub async fn open(address: SocketAddr, settings: &[(u16, u32)]) -> io::Result<Self> {
        let mut raw = Self(TcpStream::connect(address).await?);
        let mut payload = Vec::new();
        for (identifier, value) in settings {
            payload.extend(identifier.to_be_bytes());
            payload.extend(value.to_be_bytes());
        }
        raw.send(&[PREFACE, &frame(SETTINGS, 0, 0, &payload)].concat())
            .await?;
        Ok(raw)
    }

    /// Writes bytes.
    ///
    /// # Errors
    /// When the node has closed the connection.
    pub async fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.0.write_all(bytes).await
    }

    /// Reads the next frame: type, stream and payload.
    ///
    /// # Errors
    /// When the node has closed the connection.
    pub async fn next(&mut self) -> io::Result<(u8, u32, Vec<u8>)> {
        let mut head = [0; 9];
        self.0.read_exact(&mut head).await?;
        let [l0, l1, l2, kind, _flags, stream @ ..] = head;
        let mut payload = vec![0; u32::from_be_bytes([0, l0, l1, l2]) as usize];
        self.0.read_exact(&mut payload).await?;
        Ok((kind, u32::from_be_bytes(stream), payload))
    }

    /// Reads until the connection ends.
    pub async fn ended(mut self) -> End {
        loop {
            match self.next().await {
                Ok((GOAWAY, _, payload)) => {
                    let code = payload.get(4..8).and_then(|code| code.try_into().ok());
                    return code.map_or(End::Closed, |code| End::GoAway(u32::from_be_bytes(code)));
                }
                Ok(_) => {}
                Err(_) => return End::Closed,
            }
        }
    }

    /// Sends `bytes` repeatedly until the node closes the connection, at most `per_second` times a second; `None` if
    /// `stop` came first. It reads nothing meanwhile, so a node that answers must eventually stop reading.
    pub async fn flood(
        mut self,
        mut bytes: impl FnMut(u32) -> Vec<u8>,
        per_second: u32,
        stop: &CancellationToken,
    ) -> Option<End> {
        let mut ticks = tokio::time::interval(Duration::from_secs(1) / per_second);
        for n in 0.. {
            let sent = tokio::select! {
                () = stop.cancelled() => return None,
                sent = async {
                    ticks.tick().await;
                    self.send(&bytes(n)).await
                } => sent,
            };
            if sent.is_err() {
                break;
            }
        }
        Some(self.ended().await)
    }
}

/// Name of the interface that the honest clients use.
pub const HONEST: &str = "honest";
/// The honest clients send about 100 messages a second, however late the answers are.
const STEADY: Workload = Workload {
    stages: &[HONEST],
    pause: Duration::from_millis(9),
    unanswered_max: usize::MAX,
    has_failures: false,
};

/// Peak usage of resources.
#[derive(Clone, Copy, Debug, Default)]
pub struct Usage {
    /// Resident memory of the largest node, in bytes.
    pub memory_bytes: u64,
    /// Number of file descriptors of the node that had most.
    pub descriptors: usize,
}

/// Samples the nodes' memory and file descriptors until it is dropped.
#[derive(Debug)]
pub struct Watch {
    peak: Arc<Mutex<Usage>>,
    _stop: DropGuard,
}

impl Watch {
    /// Starts sampling.
    #[must_use]
    pub fn start(nodes: &Nodes) -> Self {
        let processes: Vec<u32> = nodes.nodes.iter().filter_map(|it| it.pid()).collect();
        let peak = Arc::new(Mutex::new(Usage::default()));
        let stop = CancellationToken::new();
        let seen = Arc::clone(&peak);
        let until = stop.clone();
        tokio::spawn(async move {
            let mut ticks = tokio::time::interval(Duration::from_millis(50));
            while !until.is_cancelled() {
                ticks.tick().await;
                for process in &processes {
                    let now = usage(*process);
                    let mut peak = seen.lock();
                    peak.memory_bytes = peak.memory_bytes.max(now.memory_bytes);
                    peak.descriptors = peak.descriptors.max(now.descriptors);
                }
            }
        });
        Self {
            peak,
            _stop: stop.drop_guard(),
        }
    }

    /// Returns the peaks since the last call.
    #[must_use]
    pub fn take(&self) -> Usage {
        std::mem::take(&mut *self.peak.lock())
    }
}

/// Present usage of a process; zero once it is gone.
#[must_use]
pub fn usage(process: u32) -> Usage {
    const PAGE_BYTES: u64 = 4_096;
    let statm = std::fs::read_to_string(format!("/proc/{process}/statm")).unwrap_or_default();
    let pages = statm.split(' ').nth(1).and_then(|pages| pages.parse().ok());
    Usage {
        memory_bytes: pages.unwrap_or(0_u64) * PAGE_BYTES,
        descriptors: std::fs::read_dir(format!("/proc/{process}/fd")).map_or(0, Iterator::count),
    }
}

/// Runs floods one after the other beside honest clients, and measures their latencies and the nodes' resources.
pub struct Floods {
    honest: Traffic,
    watch: Watch,
    table: Table,
    flooders: Flooders,
}

/// Runs the hostile clients as if on a machine of their own, as far as one machine allows: on threads that
/// [`give_way`] to nodes and honest clients.
#[derive(Debug)]
struct Flooders(Option<Runtime>);

impl Flooders {
    fn new() -> io::Result<Self> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(2)
            .on_thread_start(give_way)
            .enable_all()
            .build()?;
        Ok(Self(Some(runtime)))
    }

    /// Runs `flood` to its end on a separate thread.
    fn run<T: Send>(&self, flood: impl AsyncFnOnce() -> T + Send) -> T {
        let runtime = self.0.as_ref().expect("it goes when this is dropped");
        let run = || {
            give_way();
            runtime.block_on(flood())
        };
        let ran = block_in_place(|| thread::scope(|scope| scope.spawn(run).join()));
        ran.unwrap_or_else(|panic| resume_unwind(panic))
    }
}

impl Drop for Flooders {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

/// Lowers this thread's priority in a release build, which is for measuring. Beside other tests, such a thread would wait
/// for so long that the node closes its connection as dead.
fn give_way() {
    if !cfg!(debug_assertions) {
        rustix::process::nice(19).expect("a thread may lower its priority");
    }
}

impl Floods {
    /// Starts the honest clients and prints the heading.
    ///
    /// # Errors
    /// When the cluster refuses.
    pub async fn begin(cluster: &Cluster, nodes: &Nodes) -> Result<Self> {
        let honest = Traffic::start_with(cluster, &[HONEST], STEADY).await?;
        honest.goes_on(100).await;
        Ok(Self {
            honest,
            watch: Watch::start(nodes),
            table: Table::new(),
            flooders: Flooders::new()?,
        })
    }

    /// Measures a row with the honest clients alone. The first one is the baseline for all others.
    pub async fn quiet(&mut self, name: &str, lasts: Duration) {
        let mark = self.honest.mark();
        tokio::time::sleep(lasts).await;
        let figures = self.honest.since(mark);
        self.table.row(name, figures, self.watch.take(), "");
    }

    /// Measures a row with one flood, which is asked to stop after a while. Whatever it did, honest messages must arrive
    /// afterwards, if not during it. Returns the resources that the nodes used.
    pub async fn flood(
        &mut self,
        name: &str,
        lasts: Duration,
        flood: impl AsyncFnOnce(CancellationToken) -> String + Send,
    ) -> Usage {
        let mark = self.honest.mark();
        let stop = CancellationToken::new();
        let after = stop.clone();
        let timer = tokio::spawn(async move {
            tokio::time::sleep(lasts).await;
            after.cancel();
        });
        let outcome = self.flooders.run(async || flood(stop).await);
        timer.await.expect("it only sleeps");
        let arrived = self.honest.arrived();
        crate::eventually("an honest message to arrive", async || {
            (self.honest.arrived() > arrived).then_some(())
        })
        .await;
        let usage = self.watch.take();
        let figures = self.honest.since(mark);
        self.table.row(name, figures, usage, &outcome);
        usage
    }

    /// Checks at the end that every honest message has arrived, once and in order.
    ///
    /// # Errors
    /// When one has not.
    pub async fn finish(self) -> Result<()> {
        let sent = self.honest.finish().await?;
        println!("{sent} honest messages accepted and delivered in order");
        Ok(())
    }
}

/// Prints the rows of a run: the attack, and the effect on the honest clients.
#[derive(Debug)]
struct Table {
    quiet: Option<Figures>,
}

impl Table {
    /// Prints the heading.
    fn new() -> Self {
        println!(
            "{:<34}{:>9}{:>12}{:>12}{:>12}{:>8}{:>8}{:>6}  what became of it",
            "", "messages", "ack p99", "arrive p50", "arrive p99", "x", "MiB", "fds"
        );
        Self { quiet: None }
    }

    /// Prints a row. The first one is the baseline for the others.
    fn row(&mut self, name: &str, figures: Figures, usage: Usage, outcome: &str) {
        let quiet = *self.quiet.get_or_insert(figures);
        let ms = |time: Duration| format!("{:.1} ms", time.as_secs_f64() * 1_000.0);
        println!(
            "{name:<34}{:>9}{:>12}{:>12}{:>12}{:>8.2}{:>8}{:>6}  {outcome}",
            figures.messages,
            ms(figures.accepted_p99),
            ms(figures.arrived_p50),
            ms(figures.arrived_p99),
            figures.arrived_p99.as_secs_f64() / quiet.arrived_p99.as_secs_f64(),
            usage.memory_bytes >> 20,
            usage.descriptors,
        );
    }
}
