//! Calls that change something. Each checks its request, looks up what it needs through a [`Reader`], proposes a
//! command and waits for the reply.
//!
//! [`Operator`] makes the changes that leave an audit row, and most modules here add the actions of one subject to it.
//! Producers and consumers have objects of their own.

mod change_interfaces;
mod cluster;
pub(super) mod consumer;
mod dead_letters;
mod decisions;
mod deliveries;
mod fingerprint;
mod interfaces;
mod migration;
mod order_versions;
pub(super) mod producer;
mod release;
mod repair;
mod reprocess;
mod resend;
mod update;

use crate::access::Caller;
use crate::calls::arguments::check_level;
use crate::calls::audit::Actor;
use crate::calls::change::propose;
use crate::ids::DestinationKey;
use crate::leader::LeaderView;
use crate::queries::Reader;
use ordo_core::{Command, DestinationNumber, FeatureLevel, InterfaceId, Reply, Sequence};
use ordo_wire::instance::{self, Instance};
use ordo_wire::status::Failure;
use tonic::Request;

/// Serves one call of an operator.
pub(crate) struct Operator {
    reader: Reader,
    caller: Caller,
    actor: Actor,
    /// The instance that the call is meant for.
    instance: Option<Instance>,
}

impl Operator {
    /// The operator who makes `request`.
    pub(crate) fn of<T>(reader: &Reader, request: &Request<T>) -> Result<Self, Failure> {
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

    /// Proposes one change in the operator's name and waits for its reply.
    pub(crate) async fn change(&self, command: Command) -> Result<Reply, Failure> {
        self.check_instance(&command).await?;
        propose(&self.reader.context, Some(&self.actor), command, Vec::new()).await
    }

    /// Returns true if a message that is about to be skipped or canceled has to count as sent.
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
        let is_in_flight = move |view: LeaderView<'_>| {
            view.state.level() >= FeatureLevel::WITHDRAWN_WRITES
                && view.is_with_relay(key, sequence)
        };
        self.reader.read(true, is_in_flight).await
    }

    /// Refuses a command about another instance than the call names. Nothing can come between this check and apply: the
    /// command names the id, which no later interface has, and a restore needs stopped nodes.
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

    /// Refuses a feature of level 3 below that level. This has to happen before it is proposed: a node of version 0.1
    /// would apply the command without the fields that it does not know.
    pub(crate) async fn require_level_3(&self, feature: &str) -> Result<(), Failure> {
        let level = self.reader.read(false, |view| view.state.level()).await?;
        check_level_3(level, feature)
    }

    /// The same for a feature of level 5.
    async fn require_level_5(&self, feature: &str) -> Result<(), Failure> {
        let level = self.reader.read(false, |view| view.state.level()).await?;
        check_level(level, FeatureLevel::V5, feature)
    }

    /// Leaves an audit row about a change of the cluster, before it is made: there is none without a row.
    async fn record(&self, action: &str, detail: String) -> Result<(), Failure> {
        let record = self.actor.records(action, "", detail);
        propose(&self.reader.context, None, record, Vec::new()).await?;
        Ok(())
    }
}

/// Refuses a feature if `level` is below 3.
fn check_level_3(level: FeatureLevel, feature: &str) -> Result<(), Failure> {
    check_level(level, FeatureLevel::V3, feature)
}
