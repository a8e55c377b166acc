//! Skips messages that a receiver already has, as shown by its position from an earlier incarnation or stated by an
//! operator (`MarkReceived`).
//!
//! Both set the destination's `received_through` mark. The checkpoint follows that mark, but only over messages that
//! could have been sent. A message below the mark therefore still passes its stages. If its key is held for the
//! destination, the message is parked, because the receiver cannot have received it.

use super::{CommandContext, InterfaceContext};
use crate::command::MarkReceived;
use crate::ids::{ClusterTime, DestinationNumber, Incarnation, Sequence};
use crate::interface::{BranchPoint, Decider, ReceiverAhead, ReceiverProgress, destination_number};
use crate::level::FeatureLevel;
use crate::reply::{Refusal, Reply};

impl CommandContext<'_> {
    pub(super) fn mark_received(&mut self, command: MarkReceived) -> Result<Reply, Refusal> {
        self.check_level(FeatureLevel::MARK_RECEIVED, "marking messages as received")?;
        let mut context = self.interface(command.interface)?;
        let number = command.destination;
        let through = command.through;
        let destination = context.known_destination(number)?;
        let last = context.interface.last_sequence;
        if through > last {
            return Err(Refusal::UnknownSequence(through, last));
        }
        let mark = Some(through).filter(|through| *through > destination.checkpoint);
        let changed = mark != destination.received_through() || destination.is_ahead_or_behind();
        if changed {
            context.end_ahead_hold(number);
            context.narrow_missing(number, through);
            // The new epoch makes the consumer drop the deliveries that it has not started yet.
            context.begin_epoch(number);
            context.set_received_through(number, through, false);
        }
        let destination = context.destination(number);
        Ok(Reply::Received {
            checkpoint: destination.checkpoint,
            turn: destination.turn,
            changed,
        })
    }
}

impl InterfaceContext<'_> {
    /// Applies a receiver's position from an earlier incarnation. The position counts as an acknowledgment up to that
    /// incarnation's branch point, and holds the destination if it is beyond the branch point.
    ///
    /// A position from a forked incarnation could belong to any of the histories, so it acknowledges nothing.
    pub(super) fn present_earlier_position(
        &mut self,
        number: DestinationNumber,
        incarnation: Incarnation,
        sequence: Sequence,
    ) {
        let mut branches = self.interface.branches().iter().copied();
        let branch = if self.interface.has_forked(incarnation) {
            None
        } else {
            branches.find(|branch| branch.incarnation == incarnation)
        };
        let counted = branch.map_or(Sequence::ZERO, |branch| {
            self.rules.limit_old_position(branch.watermark, sequence)
        });
        let through = counted.min(self.interface.last_sequence);
        let is_stepped_over = self.interface.is_stepped_over(number, sequence);
        let destination = self.destination(number);
        let before = destination.extension.receiver;
        if !is_stepped_over && through > destination.checkpoint.max(before.received_through) {
            self.set_received_through(number, through, true);
        }
        let covers =
            |old: ReceiverAhead| old.incarnation == incarnation && sequence <= old.sequence;
        if sequence <= counted || before.ahead.is_some_and(covers) {
            return;
        }
        // Sequences before the interface's first sequence never were messages, so do not count them as lost.
        let before_first = self.interface.first_sequence.previous();
        let branch = branch.map(|branch| {
            if sequence > before_first {
                BranchPoint {
                    watermark: branch.watermark.max(before_first),
                    last_sequence: branch.last_sequence.max(before_first),
                    ..branch
                }
            } else {
                branch
            }
        });
        let ahead = ReceiverAhead {
            incarnation,
            sequence,
            branch,
            is_decided: false,
        };
        self.change_receiver(number, |receiver| receiver.ahead = Some(ahead));
        let destination = self.destination(number);
        if destination.is_acknowledged_before_restore && counted < destination.last_acknowledged {
            // The position belongs to a different history, so it cannot be compared with `last_acknowledged`.
            destination.last_acknowledged = Sequence::ZERO;
        }
        destination.suspended_until = ClusterTime::NEVER;
        destination.turn = destination.turn.next();
    }

    /// Ends the hold of a destination whose receiver is ahead of the cluster after a restore. The receiver's position
    /// is remembered, so that presenting it again does not start another hold.
    pub(super) fn end_ahead_hold(&mut self, number: DestinationNumber) {
        let Some(mut ahead) = self.destination(number).ahead().copied() else {
            return;
        };
        ahead.is_decided = true;
        self.change_receiver(number, |receiver| receiver.ahead = Some(ahead));
        self.deliver_again(number);
    }

    fn set_received_through(
        &mut self,
        number: DestinationNumber,
        through: Sequence,
        is_position: bool,
    ) {
        self.change_replies(number, |replies| replies.mark_is_position = is_position);
        self.change_receiver(number, |receiver| receiver.received_through = through);
        self.release();
    }

    /// Moves each destination's checkpoint toward its `received_through` mark, up to which the receiver already has the
    /// messages. Returns true if any checkpoint moved.
    #[inline]
    pub(super) fn acknowledge_received(&mut self) -> bool {
        let mut moved = false;
        for index in 0..self.interface.destinations.len() {
            let destination = &self.interface.destinations[index];
            let mark = destination.extension.receiver.received_through;
            if mark != Sequence::ZERO {
                moved |= self.follow_mark(destination_number(index), mark);
            }
        }
        moved
    }

    #[cold]
    fn follow_mark(&mut self, number: DestinationNumber, mark: Sequence) -> bool {
        let through = mark.min(self.interface.sendable_through(number));
        let before = self.destination(number).checkpoint;
        if through > before {
            let by = if self.destination(number).extension.replies.mark_is_position {
                Decider::StoredPosition
            } else {
                Decider::Operator
            };
            self.acknowledge(number, through, by, None);
        }
        let checkpoint = self.destination(number).checkpoint;
        if checkpoint >= mark {
            self.change_replies(number, |replies| replies.mark_is_position = false);
            self.change_receiver(number, |receiver| {
                receiver.received_through = Sequence::ZERO;
            });
        }
        checkpoint != before
    }

    pub(super) fn change_receiver(
        &mut self,
        number: DestinationNumber,
        change: impl FnOnce(&mut ReceiverProgress),
    ) {
        self.destination(number)
            .change_details(|details| change(&mut details.extension.receiver));
        self.destination_changed(number);
    }
}
