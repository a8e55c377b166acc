//! `Grant` and `GrantEnd`: begin and end one consumer's exclusive right to receive a destination's messages.
//!
//! Each grant raises the epoch that answers must name, which fences the previous holder (guarantee 6). The position
//! that a receiver has stored counts as an acknowledgment, since the acknowledgment itself may have been lost
//! (guarantee 7).
//!
//! `GrantPrefix` only records which consumer gets future grants under a prefix, and does not fence anyone.

use super::{CommandContext, InterfaceContext};
use crate::command::{Grant, GrantEnd, GrantPrefix, PresentPosition};
use crate::ids::{DestinationNumber, Incarnation, Sequence, WallTime};
use crate::interface::{Decider, Destination, GrantHolder};
use crate::level::FeatureLevel;
use crate::mutation::{Key, Row};
use crate::reply::{Refusal, Reply};

impl CommandContext<'_> {
    pub(super) fn grant(&mut self, command: Grant) -> Result<Reply, Refusal> {
        let mut context = self.interface(command.interface)?;
        let number = command.destination;
        let checkpoint = context.known_destination(number)?.checkpoint;
        match command.position {
            Some((incarnation, sequence)) if context.is_earlier_incarnation(incarnation) => {
                context.present_earlier_position(number, incarnation, sequence);
            }
            Some((incarnation, sequence)) => {
                context.check_position(incarnation, sequence)?;
                if sequence > checkpoint && !context.interface.is_stepped_over(number, sequence) {
                    context.note_acknowledged(number, sequence);
                    context.acknowledge(number, sequence, Decider::StoredPosition, None);
                }
            }
            None => {}
        }
        context.set_dependency(number, command.consumer, &command.receiver);
        let destination = &mut context.interface.destinations[usize::from(number.0)];
        if command.stores_positions && !destination.stores_positions && command.position.is_none() {
            // A receiver that has only just begun to store positions has none for earlier messages. Reset
            // `last_acknowledged`, so that this is not mistaken for data loss.
            destination.last_acknowledged = Sequence::ZERO;
        }
        destination.stores_positions = command.stores_positions;
        destination.epoch = context.rules.next_epoch(destination.epoch);
        destination.holder = Some(GrantHolder {
            consumer: command.consumer,
            name: command.name,
        });
        if destination.extension.vacant_since.0 > 0 {
            destination.change_details(|details| details.extension.vacant_since = WallTime(0));
        }
        let reply = Reply::Granted {
            epoch: destination.epoch,
            checkpoint: destination.checkpoint,
        };
        context.destination_changed(number);
        Ok(reply)
    }

    /// Compares a position that a receiver has stored with the destination's state. Holds the destination if the
    /// receiver has lost acknowledged messages, or is ahead of the cluster after a restore. After a look-ahead, a position
    /// beyond the checkpoint counts as an acknowledgment.
    pub(super) fn present_position(&mut self, command: PresentPosition) -> Result<Reply, Refusal> {
        self.check_level(FeatureLevel::POSITION_CHECKS, "presenting a position")?;
        let PresentPosition {
            destination: number,
            incarnation,
            sequence,
            ..
        } = command;
        let mut context = self.interface(command.interface)?;
        let destination = context.known_destination(number)?;
        if command.read_under == Some((destination.epoch, destination.last_acknowledged))
            && context
                .interface
                .is_behind(destination, incarnation, sequence)
        {
            context.hold_behind(number, incarnation, sequence);
        } else if context.is_earlier_incarnation(incarnation)
            // After two restores, a standby consumer may present a position from an older incarnation. That position
            // must not replace a newer one on which an operator has already made a decision.
            && destination.extension.receiver.ahead.is_none_or(|ahead| ahead.incarnation <= incarnation)
        {
            let before = (
                destination.checkpoint,
                destination.received_through(),
                destination.turn,
            );
            context.present_earlier_position(number, incarnation, sequence);
            let after = context.destination(number);
            if after.holder.is_some()
                && (after.checkpoint, after.received_through(), after.turn) != before
            {
                // The new epoch makes the current consumer drop the deliveries that it has not started yet.
                context.begin_epoch(number);
            }
        } else if context
            .interface
            .is_past_look_ahead(destination, incarnation, sequence)
        {
            context.note_acknowledged(number, sequence);
            context.acknowledge(number, sequence, Decider::StoredPosition, None);
            context.begin_epoch(number);
        }
        Ok(Reply::Done)
    }

    pub(super) fn grant_prefix(
        &mut self,
        GrantPrefix { key, owner }: GrantPrefix,
    ) -> Result<Reply, Refusal> {
        self.check_level(
            FeatureLevel::PREFIX_SUBSCRIPTIONS,
            "subscribing to a prefix",
        )?;
        match &owner {
            Some(owner) => self.state.prefix_owners.insert(key.clone(), owner.clone()),
            None => self.state.prefix_owners.remove(&key),
        };
        self.write_row(Key::PrefixOwner(key), owner.map(Row::PrefixOwner));
        Ok(Reply::Done)
    }

    pub(super) fn grant_end(&mut self, command: &GrantEnd) -> Result<Reply, Refusal> {
        let mut context = self.interface(command.interface)?;
        let destination = context.known_destination(command.destination)?;
        let number = command.destination;
        if destination.epoch == command.epoch
            && let Some(holder) = context.destination(number).holder.take()
        {
            context.destination_changed(number);
            if context.level >= FeatureLevel::BRIDGE_LOCK_VACANCY
                && context.interface.is_bridge_lock()
            {
                let now = context.clock.wall_time;
                context
                    .destination(number)
                    .change_details(|details| details.extension.vacant_since = now);
            }
            if let Some(head) = command.lost
                && context.level >= FeatureLevel::DESTINATION_POLICIES
            {
                let cause = if command.excused {
                    "lost its access"
                } else {
                    "vanished"
                };
                let reason = format!(
                    "consumer {} {cause} with the message in flight",
                    holder.name
                );
                context.count_consumer_loss(number, head, reason, command.excused);
            }
        }
        Ok(Reply::Done)
    }
}

impl InterfaceContext<'_> {
    pub(super) fn known_destination(
        &self,
        number: DestinationNumber,
    ) -> Result<&Destination, Refusal> {
        self.interface
            .destination(number)
            .ok_or(Refusal::UnknownDestination(number.0))
    }

    /// Returns true if `incarnation` lies in the interface's past: not before its first incarnation, and before the
    /// current one.
    fn is_earlier_incarnation(&self, incarnation: Incarnation) -> bool {
        let first = self.interface.branches().first();
        first.is_some_and(|first| first.incarnation <= incarnation)
            && incarnation < self.interface.incarnation
    }

    fn check_position(&self, incarnation: Incarnation, sequence: Sequence) -> Result<(), Refusal> {
        if incarnation != self.interface.incarnation {
            let text = format!(
                "of incarnation {incarnation}; the interface's is {}",
                self.interface.incarnation
            );
            return Err(Refusal::Position(text));
        }
        if sequence <= self.interface.watermark {
            Ok(())
        } else {
            Err(Refusal::Position(format!(
                "{sequence}, beyond the release watermark {}",
                self.interface.watermark
            )))
        }
    }
}
