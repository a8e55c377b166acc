//! `HoldDelivery` and `EndDeliveryHold`: an operator stops and resumes the deliveries to a destination.
//!
//! A destination has one operator hold per reason, so that the end of a receiver's downtime does not also end a
//! migration's hold. Operator holds are separate from the destination's pause, so no answer or other decision ends
//! them. They do not change the epoch, so deliveries in flight can still be answered and none is repeated.

use super::{CommandContext, InterfaceContext};
use crate::command::{EndDeliveryHold, HoldDelivery};
use crate::ids::DestinationNumber;
use crate::interface::{OperatorHold, REPAIR_HOLD_REASON};
use crate::level::FeatureLevel;
use crate::limits::{HOLD_REASON_BYTES_MAX, OPERATOR_HOLDS_MAX};
use crate::reply::{Refusal, Reply};

impl CommandContext<'_> {
    pub(super) fn hold_delivery(&mut self, command: &HoldDelivery) -> Result<Reply, Refusal> {
        self.check_level(FeatureLevel::OPERATOR_HOLDS, "an operator hold")?;
        let mut context = self.interface(command.interface)?;
        if let Some(number) = command.destination {
            context.known_destination(number)?;
        }
        Ok(Reply::OperatorHolds {
            destinations: context.add_operator_holds(command.destination, &command.reason)?,
            ended: Vec::new(),
        })
    }

    pub(super) fn end_delivery_hold(&mut self, command: EndDeliveryHold) -> Result<Reply, Refusal> {
        self.check_level(FeatureLevel::OPERATOR_HOLDS, "an operator hold")?;
        if command.reason.is_some() {
            self.check_level(FeatureLevel::HOLD_REASONS, "ending a hold by its reason")?;
        }
        let mut context = self.interface(command.interface)?;
        if let Some(number) = command.destination {
            context.check_turn(number, command.turn)?;
        }
        let reason = command.reason.as_deref();
        if context.interface.repairs.unfinished.is_some()
            && reason.is_none_or(|reason| {
                context.level < FeatureLevel::CHECKED_REPAIRS && reason == REPAIR_HOLD_REASON
            })
        {
            return Err(Refusal::RepairUnfinished);
        }
        Ok(context.end_operator_holds(command.destination, reason))
    }

    /// Returns the reason for an operator hold that a command sets as a side effect: the operator's stated reason for
    /// the command, or else `default`.
    pub(super) fn hold_reason(&self, default: &str) -> String {
        if self.why.is_empty() || self.level < FeatureLevel::HOLD_REASONS {
            default.to_owned()
        } else {
            self.why[..self.why.floor_char_boundary(HOLD_REASON_BYTES_MAX)].to_owned()
        }
    }
}

impl InterfaceContext<'_> {
    /// Adds an operator hold with `reason` to the destination `only`, or to all destinations if that is `None`. Returns
    /// the names of the destinations that got a new hold.
    ///
    /// # Errors
    /// If a destination already has `OPERATOR_HOLDS_MAX` holds. Nothing is changed in that case.
    pub(super) fn add_operator_holds(
        &mut self,
        only: Option<DestinationNumber>,
        reason: &str,
    ) -> Result<Vec<String>, Refusal> {
        let mut changes = Vec::new();
        for number in self.one_or_all(only) {
            let mut holds = self.destination(number).extension.operator_holds.clone();
            if holds
                .iter()
                .any(|hold| hold.reason == reason || self.level < FeatureLevel::HOLD_REASONS)
            {
                continue;
            }
            if holds.len() >= OPERATOR_HOLDS_MAX {
                let name = self.interface.destination_name(number);
                return Err(Refusal::OperatorHoldsFull(name.to_owned()));
            }
            holds.push(OperatorHold {
                since: self.clock.wall_time,
                reason: reason.to_owned(),
            });
            changes.push((number, holds));
        }
        let changes = changes.into_iter();
        Ok(changes
            .map(|(number, holds)| self.set_operator_holds(number, holds))
            .collect())
    }

    /// Ends operator holds on the destination `only`, or on all destinations if that is `None`. If `reason` is given,
    /// only holds with that reason end.
    pub(super) fn end_operator_holds(
        &mut self,
        only: Option<DestinationNumber>,
        reason: Option<&str>,
    ) -> Reply {
        let is_meant = |hold: &OperatorHold| reason.is_none_or(|reason| reason == hold.reason);
        let mut destinations = Vec::new();
        let mut ended = Vec::new();
        for number in self.one_or_all(only) {
            let holds = &self.destination(number).extension.operator_holds;
            let (over, left): (Vec<_>, Vec<_>) = holds.iter().cloned().partition(is_meant);
            if !over.is_empty() {
                let name = self.set_operator_holds(number, left);
                ended.extend(over.into_iter().map(|hold| (name.clone(), hold.reason)));
                destinations.push(name);
            }
        }
        Reply::OperatorHolds {
            destinations,
            ended,
        }
    }

    fn one_or_all(
        &self,
        only: Option<DestinationNumber>,
    ) -> impl Iterator<Item = DestinationNumber> + use<> {
        let numbers = self.interface.all_destinations().numbers();
        numbers.filter(move |number| only.is_none_or(|only| only == *number))
    }

    /// Replaces a destination's operator holds and raises its turn. Returns the destination's name.
    fn set_operator_holds(
        &mut self,
        number: DestinationNumber,
        holds: Vec<OperatorHold>,
    ) -> String {
        let destination = self.destination(number);
        destination.change_details(|details| details.extension.operator_holds = holds);
        destination.turn = destination.turn.next();
        self.destination_changed(number);
        self.interface.destination_name(number).to_owned()
    }
}
