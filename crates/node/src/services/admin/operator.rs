//! Changes that operators request. Each one leaves an audit row.
//!
//! The calls are in the modules of their subjects: `interfaces`, `update`, `decisions`, `deliveries`, `dead_letters`,
//! `repairs`, `restored`, `renumber` and `cluster`.

use super::audit::Actor;
use super::change::propose;
use super::reader::Reader;
use crate::access::Caller;
use ordo_core::{Command, Reply};
use ordo_wire::status::Failure;
use tonic::Request;

/// Serves one call of an operator.
pub(in crate::services) struct Operator {
    pub(super) reader: Reader,
    pub(super) caller: Caller,
    actor: Actor,
}

impl Operator {
    /// The operator who makes `request`.
    pub(in crate::services) fn of<T>(
        reader: &Reader,
        request: &Request<T>,
    ) -> Result<Self, Failure> {
        Ok(Self {
            reader: reader.clone(),
            caller: Caller::of(request),
            actor: Actor::of(request)?,
        })
    }

    /// Proposes one change in the operator's name and waits for its reply.
    pub(in crate::services) async fn change(&self, command: Command) -> Result<Reply, Failure> {
        propose(&self.reader.context, Some(&self.actor), command, Vec::new()).await
    }

    /// Leaves an audit row about a change of the cluster, before it is made: there is none without a row.
    pub(super) async fn record(&self, action: &str, detail: String) -> Result<(), Failure> {
        let record = self.actor.records(action, "", detail);
        propose(&self.reader.context, None, record, Vec::new()).await?;
        Ok(())
    }
}
