//! Sends a call to the leader and decides whether to retry it.
//!
//! An `async fn` is compiled again in each crate that awaits it, and a generic one for each type. To avoid that
//! duplication, the generic functions here only encode and decode, and the functions that do the work return boxed
//! futures.

use super::Admin;
use crate::dialer::Transport;
use crate::error::{CallError, CredentialRenewal, Refusal};
use crate::leader_finder::LeaderFinder;
use crate::unary::EncodedCall;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use ordo_wire::instance::{self, Instance};
use ordo_wire::unary::{Frame, Rpc};
use ordo_wire::v1::{GetInterfaceRequest, GetInterfaceResponse};
use std::time::Duration;
use tokio::time::{Instant, timeout, timeout_at};
use tonic::{Code, Status};

/// Classifies an admin call. The kind decides when the call is retried, and whether a response shows that the node is
/// the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AdminCallKind {
    /// A read that only the leader answers. Safe to retry.
    Read,
    /// A read that any node can answer, so a response does not identify the leader.
    ReadAnywhere,
    /// A change that is retried only if the previous attempt was certainly not executed.
    Change,
    /// An idempotent change, which is safe to retry.
    Repeatable,
    /// An idempotent change that fails at once on back-pressure instead of being retried.
    RepeatableWithoutWaiting,
}

impl AdminCallKind {
    /// Returns `Read` for a dry run, and `Change` otherwise.
    pub(crate) const fn change_unless(dry_run: bool) -> Self {
        if dry_run { Self::Read } else { Self::Change }
    }

    const fn is_read(self) -> bool {
        matches!(self, Self::Read | Self::ReadAnywhere)
    }
}

impl Admin {
    /// Calls the leader, and retries transient failures as far as `kind` allows, until the timeout.
    pub(crate) async fn call<Q: Rpc>(
        &self,
        kind: AdminCallKind,
        request: Q,
    ) -> Result<Q::Response, CallError> {
        let call = EncodedCall::of(&request);
        drop(request);
        let frame = self.send_to_leader(kind, call).await?;
        Q::Response::from_frame(frame).map_err(|status| undecodable(status, kind))
    }

    /// Calls the node at `address` once, with the timeout `limit`.
    pub(super) async fn call_node<Q: Rpc>(
        &self,
        address: &str,
        limit: Duration,
        kind: AdminCallKind,
        request: Q,
    ) -> Result<Q::Response, CallError> {
        let call = EncodedCall::of(&request);
        let frame = self.send_to_node(address, limit, kind, call).await?;
        Q::Response::from_frame(frame).map_err(|status| undecodable(status, kind))
    }

    #[inline(never)]
    fn send_to_leader(
        &self,
        kind: AdminCallKind,
        call: EncodedCall,
    ) -> BoxFuture<'_, Result<Bytes, CallError>> {
        Box::pin(async move {
            let send = |channel| -> BoxFuture<'_, _> {
                Box::pin(self.send_to_instance(channel, kind, &call))
            };
            self.send_with_retries(kind, &send).await
        })
    }

    #[inline(never)]
    fn send_to_node<'a>(
        &'a self,
        address: &'a str,
        limit: Duration,
        kind: AdminCallKind,
        call: EncodedCall,
    ) -> BoxFuture<'a, Result<Bytes, CallError>> {
        Box::pin(async move {
            let send = |channel| call.send(channel, self.operator());
            let frame = self.attempt(address, limit, &send).await;
            frame.map_err(|refusal| final_error(Box::new(refusal), kind))
        })
    }

    async fn send_with_retries(
        &self,
        kind: AdminCallKind,
        send: &Sender<'_>,
    ) -> Result<Bytes, CallError> {
        let deadline = Instant::now() + self.timeout;
        let mut leader_finder = LeaderFinder::new(self.cluster.clone());
        let mut last = Box::new(Refusal::local(
            Code::DeadlineExceeded,
            "no node was reached",
        ));
        loop {
            let Ok(address) = timeout_at(deadline, leader_finder.next()).await else {
                return Err(CallError::Unsent(Box::new(leader_finder.cause(*last))));
            };
            let left = deadline.saturating_duration_since(Instant::now());
            // A read gets at most a third of the timeout per attempt, which leaves time to try another node. A change
            // gets all the remaining time.
            let limit = if kind.is_read() {
                left.min(self.timeout / 3)
            } else {
                left
            };
            match self.attempt(&address, limit, send).await {
                Ok(response) => {
                    if kind != AdminCallKind::ReadAnywhere {
                        leader_finder.succeeded(&address);
                    }
                    return Ok(response);
                }
                Err(refusal) => {
                    if kind == AdminCallKind::RepeatableWithoutWaiting && is_back_pressure(&refusal)
                    {
                        return Err(CallError::Refused(Box::new(refusal)));
                    }
                    let again = refusal.is_transient()
                        && (kind != AdminCallKind::Change || refusal.is_certainly_unexecuted());
                    if !again {
                        return Err(final_error(Box::new(refusal), kind));
                    }
                    leader_finder.failed(&address, &refusal);
                    if leader_finder.is_refused_everywhere() {
                        return Err(CallError::Unsent(Box::new(refusal)));
                    }
                    *last = refusal;
                }
            }
        }
    }

    /// Sends the call on `channel`, after verifying the instance set by [`Admin::for_instance`], if any.
    async fn send_to_instance(
        &self,
        channel: Transport,
        kind: AdminCallKind,
        call: &EncodedCall,
    ) -> Result<Bytes, Status> {
        let send = |call: &EncodedCall| call.send(channel.clone(), self.operator());
        let instance = self.operator.instance.as_deref();
        if let Some((name, expected)) = instance
            && kind != AdminCallKind::ReadAnywhere
        {
            let expected = Instance::parse(instance::FIELD, expected)?;
            let read = send(&EncodedCall::of(&GetInterfaceRequest {
                name: name.clone(),
            }))
            .await?;
            let interface = GetInterfaceResponse::from_frame(read)?.interface;
            expected.check(&Instance::of(&interface.unwrap_or_default()))?;
        }
        send(call).await
    }

    /// Calls the node at `address` within `limit`. Retries once if the node refuses the credentials and newer ones have
    /// been loaded.
    async fn attempt(
        &self,
        address: &str,
        limit: Duration,
        send: &Sender<'_>,
    ) -> Result<Bytes, Refusal> {
        let begin = Instant::now();
        let mut may_repeat = true;
        loop {
            let channel = self.cluster.shared_channel(address);
            let (channel, dialed) =
                channel.map_err(|error| error.into_refusal(Code::InvalidArgument))?;
            let refusal = match timeout(limit.saturating_sub(begin.elapsed()), send(channel)).await
            {
                Ok(Ok(response)) => return Ok(response),
                Ok(Err(status)) => dialed.refusal(status),
                Err(_) => {
                    self.cluster.record_timeout(address);
                    let text = format!("{address} did not respond within {} ms", limit.as_millis());
                    Refusal::local(Code::DeadlineExceeded, dialed.explain(text))
                }
            };
            if !(refusal.renewal == Some(CredentialRenewal::Done) && may_repeat) {
                return Err(refusal);
            }
            may_repeat = false;
        }
    }
}

/// A closure that sends a call on the given channel and returns the encoded response.
type Sender<'a> = dyn Fn(Transport) -> BoxFuture<'a, Result<Bytes, Status>> + Sync + 'a;

fn undecodable(status: Status, kind: AdminCallKind) -> CallError {
    final_error(Box::new(status.into()), kind)
}

const fn is_back_pressure(refusal: &Refusal) -> bool {
    use ordo_wire::v1::Reason::{BacklogFull, NodeFull, Paused, Quarantined, WindowFull};
    matches!(
        refusal.reason,
        WindowFull | BacklogFull | Paused | Quarantined | NodeFull
    )
}

/// Converts the refusal of a call that will not be retried into a `CallError`, which tells whether the call may have
/// been executed.
pub(super) fn final_error(refusal: Box<Refusal>, kind: AdminCallKind) -> CallError {
    use ordo_wire::v1::Reason::{OutcomeUnknown, Unspecified};
    if !refusal.is_transient() {
        CallError::Refused(refusal)
    } else if kind.is_read() || refusal.is_certainly_unexecuted() {
        CallError::Unsent(refusal)
    } else if matches!(refusal.reason, Unspecified | OutcomeUnknown) {
        CallError::OutcomeUnknown(refusal)
    } else {
        // Any other refusal reason comes from a node that refused the call, even if only temporarily.
        CallError::Refused(refusal)
    }
}

/// Unwraps a response field that the protocol guarantees to be present. A missing field gives `OutcomeUnknown`.
pub(super) fn present<T>(field: Option<T>) -> Result<T, CallError> {
    let missing = || {
        Refusal::local(
            Code::Internal,
            "the node's response is missing a required field",
        )
    };
    field.ok_or_else(|| CallError::OutcomeUnknown(Box::new(missing())))
}
