//! Counts the losses at a destination: a consumer has disappeared, or the program that it ran has crashed, while a
//! message may have been in flight.

use super::InterfaceContext;
use crate::ids::{DestinationNumber, Sequence};
use crate::interface::{FailCause, RefusedMessage, ReplyKind, TryKind};
use crate::limits::PAUSE_MS_DEFAULT;

impl InterfaceContext<'_> {
    /// Counts the crash of the program that was handling the message `sequence`, and pauses before the next try.
    pub(super) fn count_crash(
        &mut self,
        number: DestinationNumber,
        sequence: Sequence,
        reason: String,
    ) {
        let until = self.clock.cluster_time.after_ms(PAUSE_MS_DEFAULT);
        self.destination(number).suspend_until(until);
        self.begin_epoch(number);
        self.count_consumer_loss(number, sequence, reason, false);
    }

    /// Counts a loss while the message `head`, or the one that a look-ahead tries in its place, may have been in flight.
    /// That message is then sent alone, so that it is not blamed for a crash caused by a later one.
    ///
    /// An `excused` loss, where the consumer's access ended, only records the possible repeat and does not count toward
    /// `max_losses`.
    pub(super) fn count_consumer_loss(
        &mut self,
        number: DestinationNumber,
        head: Sequence,
        reason: String,
        excused: bool,
    ) {
        if let Some(later) = self.interface.look_ahead_try(number) {
            return self.count_look_ahead_loss(number, later, reason, excused);
        }
        // The message may no longer be the head, because an answer may have been applied before this command.
        if self.check_released(head).is_err() || self.check_message_at_head(number, head).is_err() {
            return;
        }
        self.count_attempt(number, true, ReplyKind::None);
        let at = self.clock.wall_time;
        let destination = self.destination(number);
        destination.repeats = destination.repeats.saturating_add(1);
        destination.record_try(TryKind::Lost, at, &reason);
        destination.reason.clone_from(&reason);
        if excused {
            return;
        }
        let losses = destination.extension.losses.saturating_add(1);
        destination.change_details(|details| details.extension.losses = losses);
        let attempts = destination.attempts;
        let lost = RefusedMessage {
            sequence: head,
            cause: FailCause::DeliveryLosses,
            reason,
        };
        if self.is_fatal_loss_at(number, &lost, losses) {
            // This fails if the dead letter cap is reached. The message then stays the head, and the next loss tries
            // again.
            let _ = self.handle_delivery_failure(number, head, (lost.cause, lost.reason), attempts);
        }
    }
}
