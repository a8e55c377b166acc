//! Limits on incoming gRPC requests, enforced before anything is decoded.
//!
//! tonic limits only the length of one message, which is not enough: every stream may hold a partial message of that
//! length, a few bytes of protobuf may decode to a hundred times as many, and even idle streams cost memory. So this
//! layer counts calls, buffers incomplete messages against a budget shared by all clients, and estimates each message's
//! decoded size before passing the message on.

mod decoded_size;
mod partial;

use crate::limits::{CALL_BYTES_MAX, PEER_MESSAGE_BYTES_MAX, PROGRESS_BYTES};
use crate::transport::net::{CallTracker, RemoteInfo};
use bytes::{Bytes, BytesMut};
use decoded_size::MessageShape;
use http::{Request, Response};
use http_body::{Frame, SizeHint};
use ordo_wire::limits::{ANSWERS_BYTES_MAX, FRAME_BYTES_MAX};
use ordo_wire::status::Failure;
use ordo_wire::v1::Reason;
use partial::PartialMessage;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::time::{Instant, Sleep, sleep};
use tonic::Status;
use tonic::body::Body;
use tower::{Layer, Service};

/// Size in bytes of the prefix of every gRPC message: a compression flag and the length.
const PREFIX_BYTES: usize = 5;
/// An incomplete message must be completed or grow by [`PROGRESS_BYTES`] within this time (about 280 kbit/s), or the
/// stream fails. Otherwise a client could hold its share of the buffer budget forever.
const PROGRESS_WITHIN: Duration = Duration::from_secs(30);
/// Retry delay suggested to a client that was refused because a limit was reached.
const RETRY_AFTER: Duration = Duration::from_millis(500);

/// A tower layer that enforces the limits on calls and buffered bytes, which all clients of one server share.
#[derive(Clone)]
pub(crate) struct RequestLimiter(Arc<SharedUsage>);

struct SharedUsage {
    calls: AtomicUsize,
    calls_max: usize,
    bytes: AtomicUsize,
    bytes_max: usize,
    rule_of: fn(&str) -> MethodLimits,
}

/// Limits on the request messages of one gRPC method.
#[derive(Clone, Copy)]
pub(crate) struct MethodLimits {
    /// Maximum encoded size of one message, in bytes.
    pub(crate) bytes_max: usize,
    /// Describes the message's repeated fields, from which the decoded size is estimated.
    pub(crate) shape: &'static MessageShape,
}

/// Returns the limits for the public gRPC method at `path`.
pub(crate) fn public_limits(path: &str) -> MethodLimits {
    let (bytes_max, shape) = match path {
        "/ordo.v1.IngestService/Ingest" => (FRAME_BYTES_MAX, &decoded_size::INGEST),
        "/ordo.v1.WorkService/Work" => (FRAME_BYTES_MAX, &decoded_size::WORK),
        "/ordo.v1.DeliveryService/Deliver" => (ANSWERS_BYTES_MAX, &decoded_size::DELIVER),
        "/ordo.v1.AdminService/ChangeInterfaces" => {
            (FRAME_BYTES_MAX, &decoded_size::CHANGE_INTERFACES)
        }
        // This request may have 1,000 names and 10,000 ids, which take up to 434 KiB.
        "/ordo.v1.AdminService/GetOwnership" => (2 * CALL_BYTES_MAX, &decoded_size::FLAT),
        // These requests may carry new contents for a message, so they get the larger limit.
        "/ordo.v1.AdminService/ResolveMessage" => (FRAME_BYTES_MAX, &decoded_size::RESOLVE_MESSAGE),
        "/ordo.v1.AdminService/ResolveKey" => (FRAME_BYTES_MAX, &decoded_size::RESOLVE_KEY),
        "/ordo.v1.AdminService/RedriveDeadLetter" => (FRAME_BYTES_MAX, &decoded_size::REDRIVE),
        "/ordo.v1.AdminService/RepairMessages" => (FRAME_BYTES_MAX, &ordo_wire::shape::REPAIR),
        "/ordo.v1.OrderService/AddItems" => (FRAME_BYTES_MAX, &decoded_size::ADD_ITEMS),
        _ => (CALL_BYTES_MAX, &decoded_size::FLAT),
    };
    MethodLimits { bytes_max, shape }
}

/// Returns the limits for the peer service's method at `path`. Only appends and snapshots may be large, and their
/// handlers check the caller's cluster and node before reading a message.
pub(crate) fn peer_limits(path: &str) -> MethodLimits {
    let long = path.ends_with("/Append") || path.ends_with("/InstallSnapshot");
    let bytes_max = if long {
        PEER_MESSAGE_BYTES_MAX
    } else {
        CALL_BYTES_MAX
    };
    MethodLimits {
        bytes_max,
        shape: &decoded_size::FLAT,
    }
}

impl RequestLimiter {
    /// Creates a limiter that admits at most `calls_max` concurrent calls and streams, and buffers at most `bytes_max`
    /// bytes of incomplete messages. `rule_of` maps a method's path to its limits.
    pub(crate) fn new(
        calls_max: usize,
        bytes_max: usize,
        rule_of: fn(&str) -> MethodLimits,
    ) -> Self {
        Self(Arc::new(SharedUsage {
            calls: AtomicUsize::new(0),
            calls_max,
            bytes: AtomicUsize::new(0),
            bytes_max,
            rule_of,
        }))
    }

    fn begin(&self, remote: Option<&RemoteInfo>) -> Option<LimitedCallGuard> {
        let before = self.0.calls.fetch_add(1, Ordering::Relaxed);
        if before >= self.0.calls_max {
            self.0.calls.fetch_sub(1, Ordering::Relaxed);
            return None;
        }
        let activity = remote.map(|remote| Arc::clone(&remote.activity));
        if let Some(activity) = &activity {
            activity.begin();
        }
        Some(LimitedCallGuard {
            limiter: self.clone(),
            activity,
        })
    }
}

/// Counts one call toward the limit on concurrent calls, until dropped.
struct LimitedCallGuard {
    limiter: RequestLimiter,
    activity: Option<Arc<CallTracker>>,
}

impl Drop for LimitedCallGuard {
    fn drop(&mut self) {
        self.limiter.0.calls.fetch_sub(1, Ordering::Relaxed);
        if let Some(activity) = &self.activity {
            activity.end();
        }
    }
}

impl<S> Layer<S> for RequestLimiter {
    type Service = LimitedService<S>;

    fn layer(&self, inner: S) -> LimitedService<S> {
        LimitedService {
            inner,
            limiter: self.clone(),
        }
    }
}

/// A service behind a [`RequestLimiter`].
#[derive(Clone)]
pub(crate) struct LimitedService<S> {
    inner: S,
    limiter: RequestLimiter,
}

impl<S> Service<Request<Body>> for LimitedService<S>
where
    S: Service<Request<Body>, Response = Response<Body>>,
    S::Future: Send + 'static,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, S::Error>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let Some(call) = self.limiter.begin(request.extensions().get()) else {
            let calls = self.limiter.0.calls_max;
            let text = format!("the node already serves {calls} calls and streams");
            let failure = Failure::new(Reason::NodeFull, text).retry_after(RETRY_AFTER);
            let refused = failure.to_status().into_http();
            return Box::pin(async move { Ok(refused) });
        };
        let rule = (self.limiter.0.rule_of)(request.uri().path());
        let limiter = self.limiter.clone();
        let request = request.map(|body| Body::new(LimitedRequestBody::new(body, limiter, rule)));
        let served = self.inner.call(request);
        Box::pin(async move {
            let response = served.await?;
            Ok(response.map(|body| Body::new(CountedResponseBody { body, _call: call })))
        })
    }
}

/// A response body that holds the call's guard, so that the call counts toward the limit until the body is dropped.
struct CountedResponseBody {
    body: Body,
    _call: LimitedCallGuard,
}

impl http_body::Body for CountedResponseBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }

    /// Must be forwarded, so that the server recognizes an empty response. The gRPC status is then sent in the headers,
    /// which end the stream.
    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}

/// Rewrites a sequence of complete gRPC messages so that the decoder skips excess headers, which are those beyond the
/// limit per Ordo message. They are turned into unknown protobuf fields.
fn void_excess_headers(messages: Bytes) -> Bytes {
    let mut messages = BytesMut::from(messages);
    let mut at = 0;
    while let Some((prefix, rest)) = messages[at..].split_first_chunk_mut::<PREFIX_BYTES>() {
        let [_, length @ ..] = *prefix;
        let length = u32::from_be_bytes(length) as usize;
        // Cannot fail, because the caller passes only complete messages.
        let Some(message) = rest.get_mut(..length) else {
            break;
        };
        if prefix[0] == 0 {
            decoded_size::hide_excess_headers(message);
        }
        at += PREFIX_BYTES + length;
    }
    messages.freeze()
}

/// Wraps a request body, and yields only complete gRPC messages that are within the limits.
struct LimitedRequestBody {
    body: Body,
    limiter: RequestLimiter,
    rule: MethodLimits,
    /// The received part of an incomplete message. These bytes count against the server's buffer budget.
    partial: PartialMessage,
    /// While a message is incomplete: the deadline for progress, and the bytes that must still arrive to extend the
    /// deadline.
    progress_deadline: Option<(Pin<Box<Sleep>>, usize)>,
}

impl LimitedRequestBody {
    fn new(body: Body, limiter: RequestLimiter, rule: MethodLimits) -> Self {
        Self {
            body,
            limiter,
            rule,
            partial: PartialMessage::default(),
            progress_deadline: None,
        }
    }

    /// Consumes a chunk of the body, and returns the bytes of all messages that are now complete. Buffers the
    /// remainder.
    fn consume_chunk(&mut self, mut data: Bytes) -> Result<Bytes, Failure> {
        // Usually nothing is buffered and the chunk has only complete messages, which are passed on without a copy.
        if !self.partial.is_empty() {
            self.buffer_partial(&data)?;
            let held = self.partial.len();
            match self.partial.prefix() {
                Some(prefix) if held >= PREFIX_BYTES + self.length(prefix)? => {}
                _ => return Ok(Bytes::new()),
            }
            data = self.partial.take();
            self.limiter.0.bytes.fetch_sub(held, Ordering::Relaxed);
            self.progress_deadline = None;
        }
        let (whole, excess) = self.check_complete_messages(&data)?;
        self.buffer_partial(&data.split_off(whole))?;
        Ok(if excess {
            void_excess_headers(data)
        } else {
            data
        })
    }

    /// Returns the message length from a gRPC prefix. Fails if the length exceeds the method's limit.
    fn length(&self, [_, length @ ..]: [u8; PREFIX_BYTES]) -> Result<usize, Failure> {
        let length = u32::from_be_bytes(length) as usize;
        let limit = self.rule.bytes_max;
        if length > limit {
            let text = format!("a frame has {length} bytes; at most {limit} are allowed");
            return Err(Failure::new(Reason::TooLarge, text));
        }
        Ok(length)
    }

    /// Checks the complete messages at the start of `data`. Returns their total length in bytes, and whether any of
    /// them has more headers than an Ordo message may have.
    fn check_complete_messages(&self, data: &[u8]) -> Result<(usize, bool), Failure> {
        let mut whole = 0;
        let mut excess = false;
        while let Some((prefix, rest)) = data[whole..].split_first_chunk::<PREFIX_BYTES>() {
            let compressed = prefix[0];
            let length = self.length(*prefix)?;
            let Some(message) = rest.get(..length) else {
                break;
            };
            // A compressed message needs no check, because tonic rejects it later: the server has no decompression
            // enabled.
            if compressed == 0 {
                excess |= decoded_size::check(message, self.rule.shape)?;
            }
            whole += PREFIX_BYTES + length;
        }
        Ok((whole, excess))
    }

    /// Buffers the next bytes of an incomplete message. A stream may buffer no more than the budget that is still free,
    /// so near the limit the streams that buffer most are refused first.
    fn buffer_partial(&mut self, data: &[u8]) -> Result<(), Failure> {
        if data.is_empty() {
            return Ok(());
        }
        let SharedUsage {
            bytes, bytes_max, ..
        } = &*self.limiter.0;
        let used = bytes.fetch_add(data.len(), Ordering::Relaxed);
        if self.partial.len() + data.len() > bytes_max.saturating_sub(used) {
            bytes.fetch_sub(data.len(), Ordering::Relaxed);
            let text = format!("{used} of {bytes_max} bytes are in use by incomplete frames");
            return Err(Failure::new(Reason::NodeFull, text).retry_after(RETRY_AFTER));
        }
        self.partial.push(data);
        self.record_progress(data.len());
        Ok(())
    }

    /// Records that the incomplete message grew by `bytes`, and extends the deadline after every `PROGRESS_BYTES`.
    fn record_progress(&mut self, bytes: usize) {
        let (deadline, missing) = self
            .progress_deadline
            .get_or_insert_with(|| (Box::pin(sleep(PROGRESS_WITHIN)), PROGRESS_BYTES));
        *missing = missing.saturating_sub(bytes);
        if *missing == 0 {
            *missing = PROGRESS_BYTES;
            deadline.as_mut().reset(Instant::now() + PROGRESS_WITHIN);
        }
    }
}

impl Drop for LimitedRequestBody {
    fn drop(&mut self) {
        let held = self.partial.len();
        self.limiter.0.bytes.fetch_sub(held, Ordering::Relaxed);
    }
}

impl http_body::Body for LimitedRequestBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = &mut *self;
        loop {
            let Poll::Ready(frame) = Pin::new(&mut this.body).poll_frame(cx) else {
                let Some((deadline, _)) = &mut this.progress_deadline else {
                    return Poll::Pending;
                };
                ready!(deadline.as_mut().poll(cx));
                let text = format!(
                    "a frame was neither completed nor grew by {PROGRESS_BYTES} bytes within {} s",
                    PROGRESS_WITHIN.as_secs()
                );
                return Poll::Ready(Some(Err(malformed(text).to_status())));
            };
            let data = match frame.transpose()?.map(Frame::into_data) {
                Some(Ok(data)) => data,
                Some(Err(other)) => return Poll::Ready(Some(Ok(other))),
                None if this.partial.is_empty() => return Poll::Ready(None),
                None => {
                    let text = "the stream ended in the middle of a frame";
                    return Poll::Ready(Some(Err(malformed(text).to_status())));
                }
            };
            let whole = this
                .consume_chunk(data)
                .map_err(|failure| failure.to_status())?;
            if !whole.is_empty() {
                return Poll::Ready(Some(Ok(Frame::data(whole))));
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.partial.is_empty() && self.body.is_end_stream()
    }
}

fn malformed(text: impl Into<String>) -> Failure {
    Failure::new(Reason::InvalidField, text)
}

#[cfg(test)]
mod tests;
