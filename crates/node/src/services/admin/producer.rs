//! Calls of producers: their own numbering, and the orders in `orders`.

use super::audit::Actor;
use super::change::propose;
use super::reader::Reader;
use crate::context::Context;
use crate::resources::admission::AdmissionPermit;
use ordo_core::{Command, Reply};
use ordo_wire::status::Failure;
use ordo_wire::v1;
use std::sync::Arc;
use tonic::Request;

/// Serves the calls of producers, and implements the Order service.
pub(in crate::services) struct Producer {
    pub(super) reader: Reader,
    /// Set for one call in which an operator finishes or abandons an expired order in the producer's place.
    actor: Option<Actor>,
}

impl Producer {
    pub(in crate::services) const fn new(context: Arc<Context>) -> Self {
        Self {
            reader: Reader { context },
            actor: None,
        }
    }

    /// The same service for one call of the operator that the metadata of `request` names.
    pub(super) fn for_operator<T>(&self, request: &Request<T>) -> Result<Self, Failure> {
        Ok(Self {
            reader: self.reader.clone(),
            actor: Some(Actor::of(request)?),
        })
    }

    /// Proposes one change and waits for its reply.
    pub(super) async fn change(&self, command: Command) -> Result<Reply, Failure> {
        self.change_with(command, Vec::new()).await
    }

    /// The same for a change that takes capacity, for which there are permits.
    pub(super) async fn change_with(
        &self,
        command: Command,
        permits: Vec<AdmissionPermit>,
    ) -> Result<Reply, Failure> {
        propose(&self.reader.context, self.actor.as_ref(), command, permits).await
    }

    pub(super) async fn producer_sequence(
        &self,
        request: v1::GetProducerSequenceRequest,
    ) -> Result<v1::GetProducerSequenceResponse, Failure> {
        let producer = request.producer;
        let last = self
            .reader
            .read_interface(&request.interface, false, move |interface, _| {
                let known = interface.producers.get(&producer);
                known.map_or(0, |producer| producer.last)
            });
        Ok(v1::GetProducerSequenceResponse {
            producer_sequence: last.await?,
        })
    }
}
