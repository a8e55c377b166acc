//! The outermost middleware of the public server. This layer refuses a client that has seen a higher incarnation than
//! this node's, and every client of a superseded cluster. It also adds the node's incarnation to every response.

use crate::access::Gate;
use futures_util::future::BoxFuture;
use http::{Request, Response};
use ordo_wire::incarnation::{self, METADATA};
use ordo_wire::status::Failure;
use std::sync::Arc;
use std::task::{Context, Poll};
use tonic::body::Body;
use tower::{Layer, Service};

/// The tower layer that refuses calls if this node belongs to an outdated incarnation or a superseded cluster.
#[derive(Clone)]
pub(crate) struct IncarnationFence(Arc<Gate>);

impl IncarnationFence {
    pub(crate) const fn new(gate: Arc<Gate>) -> Self {
        Self(gate)
    }
}

impl<S> Layer<S> for IncarnationFence {
    type Service = FenceService<S>;

    fn layer(&self, inner: S) -> FenceService<S> {
        let gate = Arc::clone(&self.0);
        FenceService { inner, gate }
    }
}

/// A service wrapped by [`IncarnationFence`], which checks the client's incarnation before passing on a call.
#[derive(Clone)]
pub(crate) struct FenceService<S> {
    inner: S,
    gate: Arc<Gate>,
}

impl<S> Service<Request<Body>> for FenceService<S>
where
    S: Service<Request<Body>, Response = Response<Body>>,
    S::Future: Send + 'static,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = BoxFuture<'static, Result<Self::Response, S::Error>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let gate = Arc::clone(&self.gate);
        let known = incarnation::of_headers(request.headers()).unwrap_or(incarnation::FIRST);
        let call = check(&gate, &request).map(|()| self.inner.call(request));
        Box::pin(async move {
            let mut response = match call {
                Ok(call) => call.await?,
                Err(failure) => failure.to_status().into_http(),
            };
            let mut own = gate.restores.incarnation().0;
            // A superseded cluster must not raise the incarnation that clients have seen. If a recovery is undone, the
            // cluster that serves has the lower incarnation, and clients must still accept it.
            if gate.restores.superseded().is_some() {
                own = own.min(known);
            }
            response.headers_mut().insert(METADATA, own.into());
            Ok(response)
        })
    }
}

fn check(gate: &Gate, request: &Request<Body>) -> Result<(), Failure> {
    if incarnation::is_exempt(request.uri().path()) {
        return Ok(());
    }
    if let Some(failure) = gate.restores.superseded() {
        return Err(failure);
    }
    let own = gate.restores.incarnation().0;
    match incarnation::of_headers(request.headers())? {
        required if required > own => Err(incarnation::too_old("this node", own, required)),
        _ => Ok(()),
    }
}
