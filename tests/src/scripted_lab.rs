//! A laboratory that follows a test's script, byte by byte. It shares no code with the gateway.

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

use crate::mllp::{field, next_frame};

/// Time that it waits for the next order to arrive.
const NEXT_ORDER_MAX: Duration = Duration::from_millis(500);

/// An order as received by the laboratory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReceivedOrder {
    /// MSH-10.
    pub control_id: String,
    /// The order.
    pub order: Bytes,
    /// Number of times that the same bytes had arrived before.
    pub earlier: usize,
    /// Number of the connection on which it came, from 1.
    pub connection: usize,
}

/// An action of the laboratory in answer to an order.
#[derive(Clone, Debug)]
pub enum Step {
    /// Writes these bytes.
    Write(Vec<u8>),
    /// Waits for this time.
    Wait(Duration),
    /// Waits until the test cancels this token.
    Until(tokio_util::sync::CancellationToken),
    /// Waits until the next order has arrived or the time is up, without reading it.
    AwaitNext,
    /// Closes the connection.
    Close,
}

/// Chooses the actions in answer to an order.
type Script = dyn Fn(&ReceivedOrder) -> Vec<Step> + Send + Sync;

/// A running laboratory. Dropping it closes everything.
#[derive(Debug)]
pub struct ScriptedLab {
    address: SocketAddr,
    seen: Arc<Mutex<Vec<ReceivedOrder>>>,
    accepting: JoinHandle<()>,
}

impl ScriptedLab {
    /// Opens a laboratory that follows `script` for each order.
    ///
    /// # Errors
    /// When no port is free.
    pub async fn start(
        script: impl Fn(&ReceivedOrder) -> Vec<Step> + Send + Sync + 'static,
    ) -> std::io::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?;
        let seen = Arc::default();
        let accepting = tokio::spawn(accept(listener, Arc::clone(&seen), Arc::new(script)));
        Ok(Self {
            address,
            seen,
            accepting,
        })
    }

    /// Its address.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Orders received so far, in order.
    #[must_use]
    pub fn seen(&self) -> Vec<ReceivedOrder> {
        locked(&self.seen).clone()
    }
}

impl Drop for ScriptedLab {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

fn locked(seen: &Mutex<Vec<ReceivedOrder>>) -> parking_lot::MutexGuard<'_, Vec<ReceivedOrder>> {
    seen.lock()
}

/// Serves connections, which end with this future.
async fn accept(listener: TcpListener, seen: Arc<Mutex<Vec<ReceivedOrder>>>, script: Arc<Script>) {
    let mut serving = tokio::task::JoinSet::new();
    let mut connections = 0;
    while let Ok((stream, _)) = listener.accept().await {
        connections += 1;
        serving.spawn(serve(
            stream,
            connections,
            Arc::clone(&seen),
            Arc::clone(&script),
        ));
        while serving.try_join_next().is_some() {}
    }
}

async fn serve(
    mut stream: TcpStream,
    connection: usize,
    seen: Arc<Mutex<Vec<ReceivedOrder>>>,
    script: Arc<Script>,
) {
    let mut unread = BytesMut::new();
    while let Ok(Some(order)) = next_frame(&mut stream, &mut unread).await {
        let received = {
            let mut seen = locked(&seen);
            let received = ReceivedOrder {
                control_id: field(&order, "MSH", 10),
                earlier: seen
                    .iter()
                    .filter(|received| received.order == order)
                    .count(),
                order,
                connection,
            };
            seen.push(received.clone());
            received
        };
        for step in script(&received) {
            match step {
                Step::Write(bytes) => {
                    if stream.write_all(&bytes).await.is_err() {
                        return;
                    }
                }
                Step::Until(token) => token.cancelled().await,
                Step::Wait(pause) => tokio::time::sleep(pause).await,
                Step::AwaitNext => {
                    let next = tokio::time::timeout(NEXT_ORDER_MAX, is_there(&stream));
                    let _ = next.await;
                }
                Step::Close => return,
            }
        }
    }
}

/// Waits until there is something to read or the connection has ended, without reading anything.
async fn is_there(stream: &TcpStream) {
    let mut byte = [0];
    while let Err(error) = stream.peek(&mut byte).await {
        if error.kind() != ErrorKind::Interrupted {
            return;
        }
    }
}
