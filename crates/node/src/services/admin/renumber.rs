//! An operator sets the last sequence of a producer that numbers its messages itself.

use super::operator::Operator;
use ordo_core::limits::PRODUCER_SEQUENCE_MAX;
use ordo_core::{Command, SetProducerSequence};
use ordo_wire::request::name_of;
use ordo_wire::status::Failure;
use ordo_wire::v1;

impl Operator {
    pub(super) async fn renumber(
        &self,
        request: v1::SetProducerSequenceRequest,
    ) -> Result<v1::SetProducerSequenceResponse, Failure> {
        let v1::SetProducerSequenceRequest {
            interface,
            producer,
            from,
            to,
        } = request;
        let producer = name_of("producer", producer)?;
        if producer.is_empty() {
            return Err(Failure::field("producer", "producer is empty"));
        }
        if to > PRODUCER_SEQUENCE_MAX {
            let text = format!("to is {to}; at most {PRODUCER_SEQUENCE_MAX} is allowed");
            return Err(Failure::field("to", text));
        }
        let interface = self
            .reader
            .read_interface(&interface, false, |interface, _| interface.id)
            .await?;
        self.change(Command::SetProducerSequence(SetProducerSequence {
            interface,
            producer,
            from,
            to,
        }))
        .await?;
        Ok(v1::SetProducerSequenceResponse {})
    }
}
