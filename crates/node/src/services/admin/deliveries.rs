//! Decisions by an operator about a destination's head.

use super::operator::Operator;
use super::sequence_of;
use ordo_core::access::Role;
use ordo_core::{Command, Reply, ResumeDelivery, SkipDelivery, Turn};
use ordo_wire::request::destination_or_default;
use ordo_wire::status::Failure;
use ordo_wire::v1::{self, Reason};

impl Operator {
    pub(super) async fn skip(
        &self,
        request: v1::SkipDeliveryRequest,
    ) -> Result<v1::SkipDeliveryResponse, Failure> {
        let sequence = sequence_of("sequence", request.sequence)?;
        let (interface, destination) = self
            .reader
            .place(&request.interface, &request.destination)
            .await?;
        let turn = self
            .decide(Command::SkipDelivery(SkipDelivery {
                interface,
                destination,
                sequence,
                turn: Turn(request.turn),
            }))
            .await?;
        Ok(v1::SkipDeliveryResponse { turn: turn.0 })
    }

    pub(super) async fn resume(
        &self,
        request: v1::ResumeDeliveryRequest,
    ) -> Result<v1::ResumeDeliveryResponse, Failure> {
        if !self.caller.has(Role::Operator, &request.interface, "") {
            let name = destination_or_default(&request.destination);
            self.caller
                .require(Role::Consumer, &request.interface, name)?;
        }
        let (interface, destination) = self
            .reader
            .place(&request.interface, &request.destination)
            .await?;
        let turn = self
            .decide(Command::ResumeDelivery(ResumeDelivery {
                interface,
                destination,
                turn: (request.turn != 0).then_some(Turn(request.turn)),
            }))
            .await?;
        Ok(v1::ResumeDeliveryResponse { turn: turn.0 })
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
