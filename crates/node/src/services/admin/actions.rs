//! The calls that change the state. Each validates its request, reads the state through a [`StateReader`], proposes a
//! command and waits for the reply.
//!
//! [`OperatorActions`] makes the changes that write an audit row, and most submodules add a group of related methods to
//! that type. The calls of producers and consumers have separate types.

mod change_interfaces;
mod cluster;
pub(super) mod consumer;
mod dead_letters;
mod decisions;
mod deliveries;
mod dismiss;
mod fingerprint;
mod interfaces;
mod migration;
mod order_versions;
pub(super) mod producer;
mod redrive;
mod release;
mod repair;
mod resend;
mod update;
mod zeros;

use crate::access::Caller;
use crate::calls::audit::Actor;
use crate::calls::change::propose;
use crate::ids::DestinationKey;
use crate::leader::LeaderView;
use crate::queries::StateReader;
use ordo_core::{Command, DestinationNumber, InterfaceId, Reply, Sequence};
use ordo_wire::instance::{self, Instance};
use ordo_wire::status::Failure;
use tonic::Request;

/// Carries out one operator's call, and attributes its changes to that operator in the audit trail.
pub(crate) struct OperatorActions {
    reader: StateReader,
    caller: Caller,
    actor: Actor,
    /// The interface instance (`ID@INCARNATION`) that the caller expects to change; `None` if the call names none.
    instance: Option<Instance>,
}

impl OperatorActions {
    /// Creates the `OperatorActions` for `request`, from the request's caller and metadata.
    pub(crate) fn of<T>(reader: &StateReader, request: &Request<T>) -> Result<Self, Failure> {
        let instance = request.metadata().get(instance::METADATA).map(|value| {
            let text = String::from_utf8_lossy(value.as_encoded_bytes());
            Instance::parse(instance::METADATA, &text)
        });
        Ok(Self {
            instance: instance.transpose()?,
            reader: reader.clone(),
            caller: Caller::of(request),
            actor: Actor::of(request)?,
        })
    }

    /// Proposes one command on the operator's behalf, with an audit row, and waits for the reply.
    pub(crate) async fn change(&self, command: Command) -> Result<Reply, Failure> {
        self.check_instance(&command).await?;
        propose(&self.reader.context, Some(&self.actor), command, Vec::new()).await
    }

    /// Returns true if a relay may be writing this message to its receiver right now. If the message is then skipped or
    /// cancelled, it must still count as sent.
    async fn is_in_flight(
        &self,
        interface: InterfaceId,
        destination: Option<DestinationNumber>,
        sequence: Sequence,
    ) -> Result<bool, Failure> {
        let Some(destination) = destination else {
            return Ok(false);
        };
        let key = DestinationKey {
            interface,
            destination,
        };
        let is_in_flight = move |view: LeaderView<'_>| view.is_with_relay(key, sequence);
        self.reader.read(true, is_in_flight).await
    }

    /// Refuses a command for a different interface instance than the one that the call names. The check cannot become
    /// stale before apply: the command carries the interface's id, which is never reused, and a restore requires
    /// stopped nodes.
    async fn check_instance(&self, command: &Command) -> Result<(), Failure> {
        let Some(expected) = &self.instance else {
            return Ok(());
        };
        let ids = match command {
            Command::ReleaseInterfaces(release) => release.interfaces.clone(),
            command => vec![command.interface()],
        };
        let incarnation = self.reader.read(true, |view| view.state.incarnation());
        let incarnation = incarnation.await?.0;
        let mut ids = ids.into_iter().filter(|id| !id.0.is_nil());
        ids.try_for_each(|id| expected.check(&Instance::new(id.0, incarnation)))
    }

    /// Commits an audit row for a change to the cluster. Call this before making the change, so that no change goes
    /// unaudited.
    async fn record(&self, action: &str, detail: String) -> Result<(), Failure> {
        let record = self.actor.audit_command(action, "", detail);
        propose(&self.reader.context, None, record, Vec::new()).await?;
        Ok(())
    }
}
