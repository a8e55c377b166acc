//! Keeps a client from using nodes that predate a restore.
//!
//! Every request carries the highest incarnation that the client has seen, and a node with a lower one refuses the
//! request. The client also checks the incarnation of every response, because another call may have seen a higher one
//! since the request was sent.

use crate::credentials::LoadedCredentials;
use futures_util::future::BoxFuture;
use http::{Request, Response};
use ordo_wire::incarnation::{self, FIRST, METADATA};
use ordo_wire::status::Failure;
use ordo_wire::v1::Reason;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::{Context, Poll};
use tonic::body::Body;
use tonic::transport::Channel;
use tonic::{Code, Status};
use tower::Service;

/// The highest incarnation that a client has seen. Clones share the value.
#[derive(Clone)]
pub(crate) struct ClientIncarnationFence(Arc<AtomicU32>);

impl ClientIncarnationFence {
    pub(crate) fn new(incarnation: u32) -> Self {
        Self(Arc::new(AtomicU32::new(incarnation.max(FIRST))))
    }

    pub(crate) fn incarnation(&self) -> u32 {
        self.0.load(Ordering::Relaxed)
    }

    /// Fails if `incarnation`, that of the node at `address`, is lower than the highest that the client has seen.
    pub(crate) fn check(&self, address: &str, incarnation: u32) -> Result<(), Failure> {
        match self.incarnation() {
            required if required > incarnation => {
                Err(incarnation::too_old(address, incarnation, required))
            }
            _ => Ok(()),
        }
    }

    /// Raises the fence to the incarnation of a response, if that is higher.
    fn raise(&self, address: &str, incarnation: u32) {
        if self.0.fetch_max(incarnation, Ordering::Relaxed) < incarnation {
            tracing::info!(address, incarnation, "using a restored cluster");
        }
    }

    /// Wraps the channel to `address` so that its requests and responses are checked against this fence. The wrapper
    /// also tells `credentials` when a node accepts a call.
    pub(crate) fn wrap_channel(
        &self,
        channel: Channel,
        address: Arc<str>,
        credentials: Arc<LoadedCredentials>,
    ) -> FencedChannel {
        FencedChannel {
            channel,
            address,
            fence: self.clone(),
            credentials,
        }
    }
}

/// A channel that adds the client's incarnation to each request, and checks each response against the
/// [`ClientIncarnationFence`].
#[derive(Clone)]
pub(crate) struct FencedChannel {
    channel: Channel,
    address: Arc<str>,
    fence: ClientIncarnationFence,
    credentials: Arc<LoadedCredentials>,
}

impl Service<Request<Body>> for FencedChannel {
    type Response = Response<Body>;
    type Error = tonic::transport::Error;
    type Future = BoxFuture<'static, Result<Self::Response, Self::Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.channel.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let fence = self.fence.clone();
        let address = Arc::clone(&self.address);
        let is_exempt = incarnation::is_exempt(request.uri().path());
        let required = fence.incarnation();
        if required > FIRST {
            request.headers_mut().insert(METADATA, required.into());
        }
        let credentials = Arc::clone(&self.credentials);
        let response = self.channel.call(request);
        Box::pin(async move {
            let response = response.await?;
            if response.status().is_success()
                && !response.headers().contains_key(Status::GRPC_STATUS)
            {
                credentials.mark_accepted();
            }
            let incarnation = incarnation::of_headers(response.headers()).unwrap_or(FIRST);
            fence.raise(&address, incarnation);
            Ok(match fence.check(&address, incarnation) {
                Err(old) if !is_exempt && is_from_node(&response) => old.to_status().into_http(),
                _ => response,
            })
        })
    }
}

/// Returns true if the response certainly comes from an Ordo node, and false for an error that may come from a proxy.
/// In the latter case the request may have reached a node of the right incarnation, so it must not be reported as
/// unexecuted.
fn is_from_node(response: &Response<Body>) -> bool {
    let error = Status::from_header_map(response.headers());
    match error.filter(|status| status.code() != Code::Ok) {
        Some(status) => Failure::from_status(&status).reason != Reason::Unspecified,
        None => response.status().is_success(),
    }
}
