//! Operator actions for migrating an interface from or to another system: operator holds, the first sequence, and
//! switching back or over.

use super::OperatorActions;
use crate::calls::change::unexpected;
use ordo_core::{Command, EndDeliveryHold, HoldDelivery, Reply, SetFirstSequence, SetForwarding};
use ordo_wire::migration::{first_sequence_of, hold_reason_of, hold_turn_of};
use ordo_wire::status::Failure;
use ordo_wire::v1;

impl OperatorActions {
    pub(crate) async fn hold(
        &self,
        request: v1::HoldDeliveryRequest,
    ) -> Result<v1::HoldDeliveryResponse, Failure> {
        let name = &request.interface;
        let reason = hold_reason_of(request.reason)?;
        let (interface, destination) = self
            .reader
            .resolve_names(name, &request.destination)
            .await?;
        let hold = HoldDelivery {
            interface,
            destination,
            reason,
        };
        let (destinations, _) = self.change_holds(Command::HoldDelivery(hold)).await?;
        Ok(v1::HoldDeliveryResponse {
            interface: Some(self.reader.get(name, true).await?),
            destinations,
        })
    }

    pub(crate) async fn end_hold(
        &self,
        request: v1::EndDeliveryHoldRequest,
    ) -> Result<v1::EndDeliveryHoldResponse, Failure> {
        let name = &request.interface;
        let turn = hold_turn_of(&request)?;
        let (interface, destination) = self
            .reader
            .resolve_names(name, &request.destination)
            .await?;
        let reason = request.reason.clone().map(hold_reason_of).transpose()?;
        let end = EndDeliveryHold {
            reason,
            interface,
            destination,
            turn,
        };
        let (destinations, ended) = self.change_holds(Command::EndDeliveryHold(end)).await?;
        let ended = ended
            .into_iter()
            .map(|(destination, reason)| v1::EndedHold {
                destination,
                reason,
            });
        Ok(v1::EndDeliveryHoldResponse {
            ended: ended.collect(),
            interface: Some(self.reader.get(name, true).await?),
            destinations,
        })
    }

    pub(crate) async fn set_first_sequence(
        &self,
        request: v1::SetFirstSequenceRequest,
    ) -> Result<v1::SetFirstSequenceResponse, Failure> {
        let first_sequence = first_sequence_of(request.first_sequence)?;
        let (interface, _) = self.reader.resolve_names(&request.interface, "").await?;
        let set = Command::SetFirstSequence(SetFirstSequence {
            interface,
            first_sequence,
        });
        self.change(set).await?;
        let interface = Some(self.reader.get(&request.interface, true).await?);
        Ok(v1::SetFirstSequenceResponse { interface })
    }

    pub(crate) async fn set_forwarding(
        &self,
        request: v1::SetForwardingRequest,
    ) -> Result<v1::SetForwardingResponse, Failure> {
        let (interface, _) = self.reader.resolve_names(&request.interface, "").await?;
        let set = Command::SetForwarding(SetForwarding {
            interface,
            forwarding: request.forwarding,
        });
        match self.change(set).await? {
            Reply::Changed { changed } => Ok(v1::SetForwardingResponse {
                interface: Some(self.reader.get(&request.interface, true).await?),
                changed,
            }),
            other => Err(unexpected(&other)),
        }
    }

    /// Proposes a command that begins or ends operator holds. Returns the names of the destinations that changed, and
    /// the (destination, reason) of each hold that ended.
    async fn change_holds(
        &self,
        command: Command,
    ) -> Result<(Vec<String>, Vec<(String, String)>), Failure> {
        match self.change(command).await? {
            Reply::OperatorHolds {
                destinations,
                ended,
            } => Ok((destinations, ended)),
            other => Err(unexpected(&other)),
        }
    }
}
