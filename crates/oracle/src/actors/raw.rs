//! Raw gRPC access for the rogue actors: opens streams to the leader, without the safeguards of the client library.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use ordo_client::{Connect, Refusal, Secret};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Request, Response, Status, Streaming};

/// Timeout for opening a stream.
const OPEN_MAX: Duration = Duration::from_secs(2);
/// Pause before another node is tried.
const PAUSE: Duration = Duration::from_millis(50);
/// Capacity of a stream's queue of outgoing frames.
const FRAMES_MAX: usize = 16;

/// A minimal gRPC client for a cluster: the nodes' addresses, a connector, and the last known leader.
#[derive(Clone)]
pub struct Raw {
    shared: Arc<RawClientShared>,
    token: Option<Secret>,
}

struct RawClientShared {
    connector: Box<dyn Connect>,
    addresses: Vec<String>,
    leader: Mutex<Option<String>>,
    cursor: AtomicUsize,
}

/// Both halves of a bidirectional gRPC stream, with requests of type `Q` and responses of type `R`.
pub(super) struct RawStream<Q, R> {
    pub(super) requests: mpsc::Sender<Q>,
    pub(super) responses: Streaming<R>,
}

impl Raw {
    /// Creates a client for the nodes at `addresses`, reached through `connector`.
    ///
    /// # Panics
    /// No address is given.
    #[must_use]
    pub fn new<A: Into<String>>(
        connector: impl Connect,
        addresses: impl IntoIterator<Item = A>,
    ) -> Self {
        let addresses: Vec<String> = addresses.into_iter().map(Into::into).collect();
        assert!(!addresses.is_empty(), "a rogue needs a node to talk to");
        Self {
            shared: Arc::new(RawClientShared {
                connector: Box::new(connector),
                addresses,
                leader: Mutex::default(),
                cursor: AtomicUsize::new(0),
            }),
            token: None,
        }
    }

    /// Sets the bearer token that is sent with every call.
    #[must_use]
    pub fn token(self, token: Option<Secret>) -> Self {
        Self { token, ..self }
    }

    pub(super) fn addresses(&self) -> &[String] {
        &self.shared.addresses
    }

    /// Opens a new channel to one of the nodes' [addresses](Self::addresses).
    pub(super) fn channel(&self, address: &str) -> Channel {
        let channel = self.shared.connector.channel(address);
        channel.expect("the nodes' addresses are valid")
    }

    /// Wraps a message in a request that carries this client's token.
    pub(super) fn request<T>(&self, message: T) -> Request<T> {
        request_with(self.token.as_ref(), message)
    }

    /// Opens a stream to the leader, with `first` as the first frame if given. Retries, following leader hints, until a
    /// node accepts the stream.
    pub(super) async fn open<Q, R, F>(
        &self,
        first: Option<Q>,
        call: impl Fn(Channel, Request<ReceiverStream<Q>>) -> F,
    ) -> RawStream<Q, R>
    where
        Q: Clone,
        F: Future<Output = Result<Response<Streaming<R>>, Status>>,
    {
        loop {
            let address = self.next_address();
            let (requests, frames) = mpsc::channel(FRAMES_MAX);
            if let Some(first) = first.clone() {
                // This cannot fail: the channel is empty, and its receiver is still in scope.
                let _ = requests.try_send(first);
            }
            let Ok(channel) = self.shared.connector.channel(&address) else {
                sleep(PAUSE).await;
                continue;
            };
            let request = self.request(ReceiverStream::new(frames));
            match timeout(OPEN_MAX, call(channel, request)).await {
                Ok(Ok(response)) => {
                    *self.shared.leader.lock() = Some(address);
                    let responses = response.into_inner();
                    return RawStream {
                        requests,
                        responses,
                    };
                }
                Ok(Err(status)) => *self.shared.leader.lock() = Refusal::from(status).leader,
                Err(_) => *self.shared.leader.lock() = None,
            }
            sleep(PAUSE).await;
        }
    }

    /// Returns the address to try next: the last known leader, or else the next node round-robin. Clears the cached
    /// leader, which is set again only by a response.
    fn next_address(&self) -> String {
        let shared = &self.shared;
        self.shared.leader.lock().take().unwrap_or_else(|| {
            let next = shared.cursor.fetch_add(1, Ordering::Relaxed);
            shared.addresses[next % shared.addresses.len()].clone()
        })
    }
}

/// Wraps a message in a request, with `token` as the bearer token if given.
pub(super) fn request_with<T>(token: Option<&Secret>, message: T) -> Request<T> {
    let mut request = Request::new(message);
    if let Some(token) = token {
        let value = format!("Bearer {}", token.expose()).parse();
        let value = value.expect("a secret is printable ASCII");
        request.metadata_mut().insert("authorization", value);
    }
    request
}

impl std::fmt::Debug for Raw {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Raw")
            .field("addresses", &self.shared.addresses)
            .finish_non_exhaustive()
    }
}
