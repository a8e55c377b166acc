//! The middleware in front of all public services, which authenticates and authorizes each call, and attaches the
//! [`Caller`] and a tracing span.

mod rechecked;

use crate::access::permissions::{Permission, RpcAccessRule};
use crate::access::{Caller, Credential, not_current};
use crate::calls::leadership::{not_leader, require_leadership};
use crate::checks::cut_off_clients::ReportingClient;
use crate::config::AccessMode;
use crate::context::Context;
use crate::transport::net::RemoteInfo;
use futures_util::future::BoxFuture;
use http::{HeaderValue, Request, Response};
use http_body_util::BodyExt as _;
use ordo_core::{AccessChange, ChangeAccess, Command, Operate};
use ordo_wire::status::{Failure, UNREACHABLE_LEADER};
use ordo_wire::v1::Reason;
use rechecked::RecheckingBody;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};
use tonic::Status;
use tonic::body::Body;
use tower::{Layer, Service};
use tracing::{Instrument as _, Span, field};

/// How long a node waits to catch up with the leader before denying a caller, whose token or grant may have just been
/// created.
const CATCH_UP_WITHIN: Duration = Duration::from_secs(1);
/// Maximum number of concurrent calls that need no credentials, when roles are required. Without a limit,
/// unauthenticated clients could use up all of the node's calls.
const OPEN_CALLS_MAX: usize = 1_024;

/// The tower layer that authenticates and authorizes every call to the public port.
#[derive(Clone)]
pub(crate) struct Authorize {
    context: Arc<Context>,
    open_calls: Arc<Semaphore>,
}

impl Authorize {
    pub(crate) fn new(context: Arc<Context>) -> Self {
        let open_calls = match context.gate.mode {
            AccessMode::Required => OPEN_CALLS_MAX,
            _ => Semaphore::MAX_PERMITS,
        };
        Self {
            context,
            open_calls: Arc::new(Semaphore::new(open_calls)),
        }
    }
}

impl<S> Layer<S> for Authorize {
    type Service = AuthorizeService<S>;

    fn layer(&self, inner: S) -> AuthorizeService<S> {
        AuthorizeService {
            inner,
            layer: self.clone(),
        }
    }
}

/// A service wrapped by [`Authorize`], which passes on only the calls that are admitted.
#[derive(Clone)]
pub(crate) struct AuthorizeService<S> {
    inner: S,
    layer: Authorize,
}

impl<S> Service<Request<Body>> for AuthorizeService<S>
where
    S: Service<Request<Body>, Response = Response<Body>> + Clone + Send + 'static,
    S::Future: Send + 'static,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = BoxFuture<'static, Result<Self::Response, S::Error>>;

    fn poll_ready(&mut self, cx: &mut std::task::Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let Some(rpc) = RpcAccessRule::of(request.uri().path()) else {
            return Box::pin(async { Ok(Status::unimplemented("").into_http()) });
        };
        if rpc.permission == Permission::Open {
            let Ok(permit) = Arc::clone(&self.layer.open_calls).try_acquire_owned() else {
                let text = format!("the node already serves {OPEN_CALLS_MAX} health checks");
                let refused = Failure::new(Reason::NodeFull, text).to_status();
                return Box::pin(async { Ok(refused.into_http()) });
            };
            let response = self.inner.call(request);
            return Box::pin(async { Ok(attach_permit(response.await?, permit)) });
        }
        // Move the service that `poll_ready` was called on into the future, and keep the clone, which may not be ready.
        let next = self.inner.clone();
        let mut inner = std::mem::replace(&mut self.inner, next);
        let context = Arc::clone(&self.layer.context);
        let remote = request.extensions().get::<RemoteInfo>().cloned();
        let remote = remote.expect("every connection has one");
        let credential = Credential::of(request.headers(), remote.session.certificate.clone());
        let first_token = Credential::first_token(request.headers());
        let has_credential = !matches!(credential, Credential::None);
        let address = remote.address.map(|address| address.ip());
        let span = tracing::info_span!("call", rpc = rpc.name(), caller = field::Empty);
        let call = async move {
            let credential = context.gate.verify(credential).await;
            let mut caller = Caller::new(&context.gate, rpc, credential, address);
            if let Some(first_token) = &first_token {
                caller.continue_as(first_token);
            }
            let admitted = admit(&context, &mut caller, rpc, has_credential).await;
            Span::current().record("caller", field::display(caller.name()));
            // Record the call for the status's list of insecure clients. Skip a refused caller whose credentials are
            // unverified, because a node may redirect to the leader without checking them.
            if caller.identity().is_some() || !has_credential || admitted.is_ok() {
                remote.record_call(caller.identity());
            }
            let permit = match admitted.and_then(|()| caller.acquire_permit(remote.id)) {
                Ok(permit) => permit,
                Err(failure) => return Ok(failure.to_status().into_http()),
            };
            if caller.is_enforced() && !rpc.rechecks_itself() {
                request = request.map(|body| Body::new(RecheckingBody::new(body, caller.clone())));
            }
            let unreachable = request.headers_mut().remove(UNREACHABLE_LEADER);
            let client = ReportingClient {
                address: address.map(|address| address.to_canonical()),
                identity: caller.identity().cloned(),
            };
            request.extensions_mut().insert(caller);
            let response = inner.call(request).await?;
            if unreachable.is_some_and(|leader| redirects_to(&response, &leader)) {
                let cut_off = &context.peers.checks.cut_off_clients;
                cut_off.report(context.cluster.live_leader(), client);
            }
            Ok(attach_permit(response, permit))
        };
        Box::pin(call.instrument(span))
    }
}

/// Returns true if the response redirects the client to a leader at `address`.
fn redirects_to(response: &Response<Body>, address: &HeaderValue) -> bool {
    let status = Status::from_header_map(response.headers());
    let leader = status.and_then(|status| Failure::from_status(&status).leader);
    leader.is_some_and(|leader| *address == leader)
}

/// Attaches `permit` to the response body, so that the permit is released only when the call ends.
fn attach_permit(response: Response<Body>, permit: impl Send + 'static) -> Response<Body> {
    let hold = move |status| {
        let _held = &permit;
        status
    };
    response.map(|body| Body::new(body.map_err(hold)))
}

/// Authenticates and authorizes a call, after making sure that this node's copy of the tokens and grants is recent
/// enough for the RPC.
async fn admit(
    context: &Context,
    caller: &mut Caller,
    rpc: RpcAccessRule,
    has_credential: bool,
) -> Result<(), Failure> {
    let gate = &context.gate;
    let arrived = Instant::now();
    if has_credential && rpc.permission == Permission::AccessControl {
        require_leadership(context).await?;
    }
    // A call without credentials gets the same result whatever the tokens and grants are.
    let needs_state = gate.mode == AccessMode::Required && has_credential;
    let needs_leader = needs_state && !rpc.is_served_without_leader();
    // A newly elected leader confirms on demand that its copy of the tokens and grants is current, instead of refusing
    // calls until the next periodic confirmation.
    if needs_leader && !gate.is_current() && !(leads(context) && catch_up(context, arrived).await) {
        return Err(stale_access_failure(context));
    }
    let Err(failure) = caller.admit() else {
        return Ok(());
    };
    if needs_state && failure.reason == Reason::IdentityProviderUnavailable {
        return Err(failure);
    }
    // Clients do not retry a denial, so catch up with the leader before denying: this node's copy may lack a new token
    // or grant. A rate-limited call needs no catch-up, because clients retry it.
    let is_limited = failure.reason == Reason::Unauthenticated && gate.is_limited(caller.address());
    if !needs_state || is_limited {
        return caller.deny(|| failure);
    }
    if !catch_up(context, arrived).await && needs_leader {
        return Err(stale_access_failure(context));
    }
    caller.admit().or_else(|failure| caller.deny(|| failure))
}

fn leads(context: &Context) -> bool {
    context.proposer.run().is_some() && context.proposer.has_quorum()
}

/// Waits briefly until this node has applied every change that was acknowledged before `at`. Returns false on timeout.
async fn catch_up(context: &Context, at: Instant) -> bool {
    let caught_up = async {
        if leads(context) {
            context.confirmed_since(at).await;
            context.gate.confirm(at);
        }
        context.gate.confirmed_since(at).await;
    };
    timeout(CATCH_UP_WITHIN, caught_up).await.is_ok()
}

/// Builds the failure for a call to a node whose copy of the tokens and grants may be stale, with a redirect to the
/// leader.
fn stale_access_failure(context: &Context) -> Failure {
    let hint = not_leader(context);
    match hint.reason {
        Reason::NotLeader => Failure {
            leader: hint.leader,
            ..not_current()
        },
        _ => hint,
    }
}

/// Returns the command that stores the configuration's bootstrap admins in the replicated state. `None` if none are
/// configured, or the state already has an admin.
pub(crate) fn first_admins(context: &Context) -> Option<Command> {
    let gate = &context.gate;
    let is_due = !gate.first_admins.is_empty() && !gate.access().has_admin();
    is_due.then(|| {
        Command::Operate(Operate {
            actor: "system:configuration".to_owned(),
            why: format!("configured on node {}", context.config.node_id),
            command: Box::new(Command::ChangeAccess(ChangeAccess {
                now: gate.now(),
                change: AccessChange::FirstAdmins {
                    admins: gate.first_admins.clone(),
                },
            })),
        })
    })
}
