//! Release: moves the watermark over messages whose outcome is final, strictly in order (guarantee 5).
//!
//! For example, the watermark is 6, message 7 is still in a stage, 8 is ready, 9 has failed and 10 is ready. When 7
//! completes its last stage, the watermark moves to 10 under the failure policy `skip`, and 9 becomes a skip marker.
//! Under `halt` the watermark stops at 8 until an operator decides what to do with 9.
//!
//! A release runs within the command that ends the wait, so it needs no further round of consensus unless the step
//! budget (`steps.rs`) runs out. A release can finish messages, free capacity among the dead letters or append
//! messages, each of which may allow another release. `release` therefore loops until nothing moves. A nested call
//! returns immediately and leaves the work to that loop.

use super::InterfaceContext;
use super::dead_letter::MessageFailure;
use crate::effect::Effect;
use crate::ids::Sequence;
use crate::interface::{FailCause, GiveUpCause, Status, destination_number};
use crate::level::FeatureLevel;

const STRANDED: &str = "all destinations to which it was routed have been removed, so a retry fails again; route it anew with --from-original (`ordo dlq redrive`, or `ordo resolve edit` for a held key)";

impl InterfaceContext<'_> {
    /// Moves the watermark over all messages with a final outcome, and moves each checkpoint over messages routed only
    /// to other destinations. Loops until nothing more can move.
    ///
    /// One reason for the loop is that finishing a redriven message removes its dead letter. That may unblock a failed
    /// message at the head, which cannot be released while the dead letters are over their cap.
    pub(super) fn release(&mut self) {
        if std::mem::replace(&mut self.defers_release, true) {
            return;
        }
        let before = self.interface.watermark;
        loop {
            while self.raise_watermark() {
                let id = self.interface.id;
                self.emit_effect(Effect::Released { interface: id });
                for number in 0..self.interface.destinations.len() {
                    self.pass_over(destination_number(number));
                }
                self.finish_messages();
            }
            // Screening the destinations' upcoming messages for held keys may append messages at the tail, and a
            // checkpoint that moves may finish messages or allow more screening. In both cases the loop must run again.
            let has_screened = self.screen_destinations();
            if !self.acknowledge_received() && !has_screened {
                break;
            }
        }
        self.defers_release = false;
        if self.interface.watermark != before {
            self.emit_watch_if_held();
        }
    }

    /// Runs `append` so that the appended messages get consecutive sequences and are last in the queue when `append`
    /// returns.
    ///
    /// Appending a ready message triggers a release, and from feature level 3 on a release may append messages itself.
    /// This function therefore postpones the release until `append` has returned.
    pub(super) fn as_one_block<T>(&mut self, append: impl FnOnce(&mut Self) -> T) -> T {
        if self.level < FeatureLevel::KEY_ORDER_AT_RELEASE || self.defers_release {
            return append(self);
        }
        self.defers_release = true;
        let result = append(self);
        self.defers_release = false;
        self.release();
        result
    }

    /// Tells the leader to re-examine the first unreleased message, because the reason why it waits may have changed.
    /// For example, a hold may have begun or ended.
    pub(super) fn head_changed(&mut self) {
        let interface = self.interface.id;
        self.emit_effect(Effect::Released { interface });
    }

    /// Releases messages in order until one has to wait or the step budget runs out. Returns true if the watermark
    /// moved.
    fn raise_watermark(&mut self) -> bool {
        let before = self.interface.watermark;
        loop {
            let next = self.interface.watermark.next();
            let Some(slot) = self.interface.slot(next) else {
                break;
            };
            if self.interface.is_stranded(slot) {
                let failure = MessageFailure {
                    cause: FailCause::Rejected,
                    reason: STRANDED.to_owned(),
                };
                self.fail_message(next, failure);
                continue;
            }
            let waits = self.interface.wait_of(slot).is_some();
            if !self.rules.may_release(slot.status, waits) {
                break;
            }
            let has_key = slot.key().is_some();
            let is_repeat = !slot.repeats_for().is_empty();
            if self.take_steps(1) == 0 {
                break;
            }
            let needless = if is_repeat {
                self.unlink_repeat(next)
            } else {
                None
            };
            if has_key && !self.release_keyed(next) {
                break;
            }
            if let Some(reason) = needless {
                self.drop_repeat(next, reason);
            }
            if next <= self.interface.repairs.repeats.through {
                self.note_release_before_repeats(next);
            }
            self.count_release(next);
            self.interface.watermark = next;
        }
        self.interface.watermark != before
    }

    fn count_release(&mut self, sequence: Sequence) {
        let interface = &mut *self.interface;
        let Some(slot) = interface.slot(sequence) else {
            return;
        };
        let status = slot.status;
        let given_up = slot.given_up();
        interface.failures_in_a_row = match (status, given_up) {
            _ if self.level < FeatureLevel::FAILURES_IN_A_ROW => 0,
            (Status::Failed(_), None | Some(GiveUpCause::ByTime)) => {
                interface.failures_in_a_row + 1
            }
            _ => 0,
        };
        match status {
            Status::Failed(_) => interface.failed += 1,
            Status::Filtered => interface.filtered += 1,
            Status::Pending | Status::Ready | Status::Cancelled | Status::Parked => {}
        }
    }
}
