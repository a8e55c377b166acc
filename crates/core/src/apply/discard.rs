//! `DiscardDeadLetter` and `DiscardDeadLetters`: resolve dead letters without delivering them.
//!
//! All named dead letters are validated before the first is removed, because a refused command must change nothing. The
//! id of a discarded message stays known for a day, so that a producer's replay does not bring the message back.

use super::{CommandContext, InterfaceContext};
use crate::command::{DiscardDeadLetter, DiscardDeadLetters};
use crate::hours::{has_hour_expired, hour_of};
use crate::ids::{DeadLetterKey, Sequence};
use crate::interface::{DeadLetter, GiveUpCause};
use crate::level::FeatureLevel;
use crate::limits::{DEDUP_HOURS, DISCARDED_TOTAL_MAX, FORGOTTEN_AT_ONCE};
use crate::mutation::EventKind;
use crate::reply::{Refusal, Reply};
use crate::watch::WatchKind;

impl CommandContext<'_> {
    pub(super) fn discard_dead_letter(
        &mut self,
        command: &DiscardDeadLetter,
    ) -> Result<Reply, Refusal> {
        let mut context = self.interface(command.interface)?;
        if command.turn.is_some() {
            context.check_decision(command.key.sequence, command.turn)?;
        }
        context.discard(&[command.key])
    }

    pub(super) fn discard_dead_letters(
        &mut self,
        command: &mut DiscardDeadLetters,
    ) -> Result<Reply, Refusal> {
        let mut context = self.interface(command.interface)?;
        let keys = &mut command.keys;
        keys.sort_unstable();
        keys.dedup();
        context.discard(keys)
    }
}

impl InterfaceContext<'_> {
    /// Discards all the given dead letters, or none if any of them is refused. The watermark moves only after all of
    /// them have been removed.
    pub(super) fn discard(&mut self, keys: &[DeadLetterKey]) -> Result<Reply, Refusal> {
        for key in keys {
            self.idle_dead_letter(*key)?;
        }
        for key in keys {
            let dead_letter = self.idle_dead_letter(*key)?;
            self.discard_one(*key, &dead_letter);
            if key.is_in_place(self.interface.watermark)
                && self.level >= FeatureLevel::FAILURE_DETAILS
            {
                self.mark_given_up(key.sequence, GiveUpCause::Discarded);
            }
        }
        let decided = keys
            .iter()
            .find(|key| key.is_in_place(self.interface.watermark));
        match decided {
            Some(key) => self.release_after_decision(key.sequence),
            None => self.release(),
        }
        Ok(Reply::Done)
    }

    pub(super) fn discard_one(&mut self, key: DeadLetterKey, dead_letter: &DeadLetter) {
        self.note_withdrawal(key);
        let place = self.place_of(key);
        self.record_event(key.sequence, EventKind::Discarded, place, String::new());
        let mut event = self.dead_letter_event(key.sequence, dead_letter, WatchKind::Discarded);
        self.retain_id(dead_letter.body.origin());
        self.remove_dead_letter(key);
        // The message may still be delivered: a copy for one destination can fail in a stage while a copy for another
        // destination is still queued.
        event.may_come = self.level >= FeatureLevel::COPIES_OUTLIVE_DISCARDS
            && key.destination.is_none()
            && self.has_other_versions(key.sequence, event.origin);
        self.emit_watch_events(key.destination, &[event]);
        self.allow_correction(dead_letter.body.origin(), None);
    }

    /// Keeps a message's id known to deduplication for a day after the message was discarded, was canceled or got a
    /// final rejection, however long ago it finished. Otherwise a producer's replay could bring the message back.
    pub(super) fn retain_id(&mut self, origin: Sequence) {
        if self.level < FeatureLevel::RETAINED_IDS {
            return;
        }
        let Some(mut variant) = self.interface.variant_of(origin) else {
            return;
        };
        let share = (DISCARDED_TOTAL_MAX / self.interface_count as u64).max(1);
        if variant.retained_since.is_none() {
            if self.totals.discarded >= DISCARDED_TOTAL_MAX
                && self.interface.variants.retained() >= share
            {
                self.release_oldest_id();
            }
            self.totals.discarded += 1;
        }
        variant.retained_since = Some(self.clock.cluster_time);
        self.put_variant(origin, variant);
    }

    /// Stops retaining the ids of discarded messages whose day of retention has passed, at most `FORGOTTEN_AT_ONCE` per
    /// call.
    pub(super) fn release_old_ids(&mut self) {
        let now = self.interface.dedup_time(self.clock.cluster_time);
        for _ in 0..FORGOTTEN_AT_ONCE {
            match self.interface.variants.oldest_retained() {
                Some((since, _)) if has_hour_expired(hour_of(since), DEDUP_HOURS, now) => {
                    self.release_oldest_id()
                }
                _ => return,
            }
        }
    }

    fn release_oldest_id(&mut self) {
        let variants = &self.interface.variants;
        if let Some((_, sequence)) = variants.oldest_retained()
            && let Some(mut variant) = variants.get(sequence).copied()
        {
            variant.retained_since = None;
            self.totals.discarded -= 1;
            self.put_variant(sequence, variant);
            self.forget_variant(sequence);
        }
    }
}
