//! Creates, deletes and repairs an interface, and sets the last sequence of a producer that does its own numbering.

use super::{OperatorActions, zeros};
use ordo_core::limits::PRODUCER_SEQUENCE_MAX;
use ordo_core::{
    Command, CreateInterface, DeleteInterface, InterfaceId, LiftQuarantine, SetProducerSequence,
    validate_interface_name,
};
use ordo_wire::convert::interface_config_from_proto;
use ordo_wire::migration::start_of;
use ordo_wire::request::name_of;
use ordo_wire::status::Failure;
use ordo_wire::v1;

impl OperatorActions {
    pub(crate) async fn create(
        &self,
        request: v1::CreateInterfaceRequest,
    ) -> Result<v1::CreateInterfaceResponse, Failure> {
        let name = request.name.clone();
        let create = self.prepare_create(request)?;
        self.change(Command::CreateInterface(Box::new(create)))
            .await?;
        let interface = Some(self.reader.get(&name, true).await?);
        Ok(v1::CreateInterfaceResponse { interface })
    }

    /// Validates a request to create an interface, and builds the command.
    pub(super) fn prepare_create(
        &self,
        request: v1::CreateInterfaceRequest,
    ) -> Result<CreateInterface, Failure> {
        validate_interface_name(&request.name)?;
        let start = start_of(&request)?;
        let mut config = interface_config_from_proto(request.config.unwrap_or_default())?;
        let level = self.reader.context.proposer.level();
        zeros::interpret(&mut config, request.zero_is_off, None, level);
        Ok(CreateInterface {
            interface: InterfaceId(self.reader.context.draw_uuid()),
            name: request.name,
            config,
            start,
        })
    }

    pub(crate) async fn lift_quarantine(
        &self,
        name: &str,
    ) -> Result<v1::RepairInterfaceResponse, Failure> {
        let (interface, _) = self.reader.resolve_names(name, "").await?;
        tracing::warn!(interface = name, "an operator requested a repair");
        self.change(Command::LiftQuarantine(LiftQuarantine { interface }))
            .await?;
        let interface = Some(self.reader.get(name, true).await?);
        Ok(v1::RepairInterfaceResponse { interface })
    }

    pub(crate) async fn delete(
        &self,
        request: v1::DeleteInterfaceRequest,
    ) -> Result<v1::DeleteInterfaceResponse, Failure> {
        let (interface, _) = self.reader.resolve_names(&request.name, "").await?;
        let discard = request.discard;
        let delete = DeleteInterface { interface, discard };
        self.change(Command::DeleteInterface(delete)).await?;
        Ok(v1::DeleteInterfaceResponse {})
    }

    pub(crate) async fn renumber(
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
        let (interface, _) = self.reader.resolve_names(&interface, "").await?;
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
