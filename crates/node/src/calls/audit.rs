//! Determines who makes a call and why, and builds the commands that write the call's audit row.

use crate::access::Caller;
use crate::context::Context;
use ordo_core::limits::{ACTOR_BYTES_MAX, REASON_BYTES_MAX};
use ordo_core::{Command, Operate, RecordAction};
pub(crate) use ordo_wire::audit::{EXPORT, LIST, READ, SEARCH};
use ordo_wire::request::check_bytes;
use ordo_wire::status::Failure;
use tonic::Request;

/// The gRPC metadata key with the name of the person or program that makes the call.
const ACTOR: &str = "ordo-actor-bin";
/// The gRPC metadata key with the caller's reason for the call.
const WHY: &str = "ordo-why-bin";

/// Who makes a call and why, as recorded in the call's audit rows.
#[derive(Clone, Debug)]
pub(crate) struct Actor {
    actor: String,
    why: String,
}

impl Actor {
    pub(crate) fn of<T>(request: &Request<T>) -> Result<Self, Failure> {
        let text = |name: &'static str, bytes_max| {
            let value = request.metadata().get_bin(name);
            let bytes = value.and_then(|value| value.to_bytes().ok());
            let text = String::from_utf8(bytes.unwrap_or_default().to_vec());
            let text = text.map_err(|_| Failure::field(name, format!("{name} is not UTF-8")))?;
            check_bytes(name, &text, bytes_max)?;
            Ok::<_, Failure>(text)
        };
        Ok(Self {
            actor: Caller::of(request).actor(text(ACTOR, ACTOR_BYTES_MAX)?),
            why: text(WHY, REASON_BYTES_MAX)?,
        })
    }

    /// Returns the actor for a change that the cluster makes by itself.
    pub(crate) fn system(name: &str, why: &str) -> Self {
        Self {
            actor: format!("system:{name}"),
            why: why.to_owned(),
        }
    }

    /// Returns the request's actor if the caller's reads are audited, and otherwise `None`.
    pub(crate) fn if_audited<T>(request: &Request<T>) -> Result<Option<Self>, Failure> {
        let is_audited = Caller::of(request).is_audited();
        is_audited.then(|| Self::of(request)).transpose()
    }

    /// Writes an audit row through the leader, for a call that any node serves even without a leader. A failure is only
    /// logged.
    pub(crate) async fn record_if_possible(&self, context: &Context, action: &str, detail: String) {
        let record = self.audit_command(action, "", detail);
        if let Err(status) = context.forwarder().forward(vec![record]).await {
            let error = status.message();
            tracing::warn!(action, error, "the audit row may not have been written");
        }
    }

    /// Builds a command that writes an audit row and changes nothing else.
    pub(crate) fn audit_command(&self, action: &str, interface: &str, detail: String) -> Command {
        Command::RecordAction(RecordAction {
            actor: self.actor.clone(),
            why: self.why.clone(),
            action: action.to_owned(),
            interface: interface.to_owned(),
            detail,
        })
    }

    /// Wraps `command` in an `Operate` command, which writes an audit row for this actor if the state changes.
    pub(crate) fn with_audit(&self, command: Command) -> Command {
        Command::Operate(Operate {
            actor: self.actor.clone(),
            why: self.why.clone(),
            command: Box::new(command),
        })
    }
}
