//! Operator decisions about the message at a destination's head: skipping it, resuming delivery, and marking messages
//! as received.

use super::OperatorActions;
use crate::calls::arguments::{sequence_of, turn_of};
use crate::calls::convert::interfaces::{ahead_text, destination_to_proto};
use crate::leader::LeaderView;
use crate::overview::missing_text;
use ordo_core::access::Role;
use ordo_core::{
    Command, DestinationNumber, Interface, MarkReceived, Reply, ResumeDelivery, Sequence,
    SkipDelivery, Turn,
};
use ordo_wire::request::destination_or_default;
use ordo_wire::status::Failure;
use ordo_wire::v1::{self, Reason};

impl OperatorActions {
    pub(crate) async fn skip(
        &self,
        request: v1::SkipDeliveryRequest,
    ) -> Result<v1::SkipDeliveryResponse, Failure> {
        let sequence = sequence_of("sequence", request.sequence)?;
        let (interface, destination) = self
            .reader
            .resolve_destination(&request.interface, &request.destination)
            .await?;
        let turn = self
            .decide(Command::SkipDelivery(SkipDelivery {
                interface,
                destination,
                sequence,
                turn: Turn(request.turn),
                is_in_flight: self
                    .is_in_flight(interface, Some(destination), sequence)
                    .await?,
            }))
            .await?;
        Ok(v1::SkipDeliveryResponse { turn: turn.0 })
    }

    pub(crate) async fn resume(
        &self,
        request: v1::ResumeDeliveryRequest,
    ) -> Result<v1::ResumeDeliveryResponse, Failure> {
        if !self.caller.has_role(Role::Operator, &request.interface, "") {
            let name = destination_or_default(&request.destination);
            self.caller
                .require(Role::Consumer, &request.interface, name)?;
        }
        let (interface, destination) = self
            .reader
            .resolve_destination(&request.interface, &request.destination)
            .await?;
        self.check_position_hold(&request, destination).await?;
        let turn = self
            .decide(Command::ResumeDelivery(ResumeDelivery {
                interface,
                destination,
                turn: turn_of(request.turn),
            }))
            .await?;
        Ok(v1::ResumeDeliveryResponse { turn: turn.0 })
    }

    /// Refuses to resume a destination that is held because its receiver is ahead or behind, unless an operator sets
    /// `even_if_ahead`. Consumers also resume destinations automatically, and must not end these holds.
    async fn check_position_hold(
        &self,
        request: &v1::ResumeDeliveryRequest,
        number: DestinationNumber,
    ) -> Result<(), Failure> {
        let look = move |interface: &Interface, _: &LeaderView<'_>| {
            let destination = interface.destination(number)?;
            if let Some(ahead) = ahead_text(destination) {
                return Some(format!("the destination is held since a restore: {ahead}"));
            }
            let missing = missing_text(interface, destination)?;
            Some(format!(
                "the destination is held: {missing}; see `ordo status`"
            ))
        };
        match self
            .reader
            .read_interface(&request.interface, true, look)
            .await?
        {
            None => Ok(()),
            Some(_) if request.even_if_ahead => {
                self.caller.require(Role::Operator, &request.interface, "")
            }
            Some(text) => Err(Failure::new(Reason::Held, text)),
        }
    }

    pub(crate) async fn mark_received(
        &self,
        request: v1::MarkReceivedRequest,
    ) -> Result<v1::MarkReceivedResponse, Failure> {
        let name = &request.interface;
        let through = Sequence(request.through_sequence);
        let (interface, destination) = self
            .reader
            .resolve_destination(name, &request.destination)
            .await?;
        let may_skip = move |interface: &Interface, _: &LeaderView<'_>| {
            interface.destination(destination).is_some_and(|state| {
                through > state.checkpoint && interface.is_held_after_fork(state)
            })
        };
        if self.reader.read_interface(name, true, may_skip).await? {
            let text = format!(
                "{name:?} was restored after a revert or clone, so a receiver that has sequence {through} may lack \
                 earlier ones; send it everything after the checkpoint, with `ordo delivery resume --ahead` and `ordo \
                 interface release --delivery`"
            );
            return Err(Failure::new(Reason::Held, text));
        }
        let mark = MarkReceived {
            interface,
            destination,
            through,
        };
        self.change(Command::MarkReceived(mark)).await?;
        let look = move |interface: &Interface, view: &LeaderView<'_>| {
            let state = interface.destination(destination)?;
            Some(destination_to_proto(interface, destination, state, view))
        };
        let destination = self.reader.read_interface(name, true, look).await?;
        Ok(v1::MarkReceivedResponse { destination })
    }

    async fn decide(&self, command: Command) -> Result<Turn, Failure> {
        match self.change(command).await? {
            Reply::Decided { turn } => Ok(turn),
            other => Err(Failure::new(
                Reason::Unspecified,
                format!("a decision was answered with {other:?}"),
            )),
        }
    }
}
