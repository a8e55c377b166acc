//! Finds the messages that ingest recognizes by their id (guarantee 4).
//!
//! A known message is unfinished, recently finished, kept for a session's replay, or a dead letter. Each kind has its
//! own compact structure, and this module combines them, so that callers need not know where a message is.

use super::{Interface, Slot, Slots};
use crate::hours::{hour_of, is_over};
use crate::id_index::IdIndex;
use crate::ids::{ClusterTime, Digest, MessageId, ProducerSession, Sequence};
use crate::limits::DEDUP_HOURS;
use crate::remembered::{DERIVED, Finished, NOBODY, Remembered};
use crate::session::{Session, UnreceivedAnswer};
use crate::variants::Variant;

/// Meaning of an id and a payload that a producer sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sent {
    /// The id is not known.
    New,
    /// Repeats this message, or conflicts with it.
    Known {
        sequence: Sequence,
        /// Id of that message itself.
        message_id: MessageId,
    },
    /// Corrects this message.
    Correction(Sequence),
}

impl Interface {
    /// Looks up a message that a producer sends.
    pub(crate) fn sent(&self, message_id: MessageId, digest: Digest) -> Sent {
        let known = |(sequence, variant): (Sequence, &Variant)| Sent::Known {
            sequence,
            message_id: variant.message_id,
        };
        let Some((newest, variant)) = self.variants.of(message_id).next() else {
            let sequence = self.sequence_of(message_id);
            return sequence.map_or(Sent::New, |sequence| Sent::Known {
                sequence,
                message_id,
            });
        };
        let mut variants = self.variants.of(message_id);
        match variants.find(|(_, variant)| variant.digest == digest) {
            Some(same) => known(same),
            None if variant.discarded => Sent::Correction(newest),
            None => known((newest, variant)),
        }
    }

    /// True if a message that is sent under this id gets a known message's answer, or conflicts with one: then no limit
    /// concerns it.
    #[must_use]
    pub fn is_known(&self, message_id: MessageId, digest: Digest) -> bool {
        matches!(self.sent(message_id, digest), Sent::Known { .. })
    }

    /// Returns the sequence that a message corrects. A redrive corrects what its original did.
    #[must_use]
    pub fn corrects(&self, slot: &Slot) -> Option<Sequence> {
        self.variants.get(slot.origin())?.corrects
    }

    /// True while a message is known, or a redrive of it can still be delivered.
    pub(crate) fn keeps(&self, sequence: Sequence) -> bool {
        let variant = self.variants.get(sequence);
        variant.is_some_and(|variant| variant.retained_since.is_some())
            || self.identity_of(sequence).is_some()
            || self.bodies.contains_key(&sequence)
    }

    /// The sequence of a known message with this id of its own: an undelivered one, an unresolved dead letter, one of the
    /// last finished ones, or one whose answer may not have been received.
    #[must_use]
    pub fn sequence_of(&self, message_id: MessageId) -> Option<Sequence> {
        let messages = self.messages();
        // If a bug gave the id to several, it stays with the first one that a client sent.
        let rank = |at: Sequence| (self.slot(at).is_some_and(|slot| slot.origin() != at), at);
        let mut here = None;
        for place in self.ids.find(message_id) {
            let at = messages.sequence(place);
            if messages.id(place) == Some(message_id)
                && here.is_none_or(|first| rank(at) < rank(first))
            {
                here = Some(at);
            }
        }
        here.or_else(|| self.known.get(&message_id).copied())
            .or_else(|| self.dead_letters.sequence_of(message_id))
    }

    fn messages(&self) -> Messages<'_> {
        Messages {
            slots: &self.slots,
            remembered: &self.remembered,
            last: self.last_sequence,
        }
    }

    /// The index, and the messages that it leads to.
    fn ids_and_messages(&mut self) -> (&mut IdIndex, Messages<'_>) {
        let messages = Messages {
            slots: &self.slots,
            remembered: &self.remembered,
            last: self.last_sequence,
        };
        (&mut self.ids, messages)
    }

    /// Gives an unfinished message another id.
    pub(crate) fn rename(&mut self, sequence: Sequence, message_id: MessageId) {
        let Some(slot) = self.slot_mut(sequence) else {
            return;
        };
        let old = std::mem::replace(&mut slot.message_id, message_id);
        self.ids.remove(old, place_of(sequence));
        self.index_id(message_id, sequence);
        self.touch_slot(sequence);
    }

    /// Has the id of a message lead to it.
    pub(crate) fn index_id(&mut self, message_id: MessageId, sequence: Sequence) {
        let (ids, messages) = self.ids_and_messages();
        ids.insert(message_id, place_of(sequence), |place| messages.id(place));
    }

    /// Has the ids of all messages lead to them, whatever they led to before.
    pub(crate) fn index_ids(&mut self) {
        let mut ids = IdIndex::with_capacity(self.remembered.len() + self.slots.len());
        let messages = self.messages();
        let remembered = self
            .remembered
            .iter()
            .map(|(at, finished)| (at, finished.message_id));
        let slots = self.slots().map(|(at, slot)| (at, slot.message_id));
        for (sequence, message_id) in remembered.chain(slots) {
            ids.insert(message_id, place_of(sequence), |place| messages.id(place));
        }
        self.ids = ids;
    }

    /// Releases the memory that the ids of forgotten messages took.
    pub(crate) fn release_ids(&mut self) {
        let (ids, messages) = self.ids_and_messages();
        ids.release_memory(|place| messages.id(place));
    }

    /// Forgets the oldest of the last finished messages.
    pub(crate) fn pop_remembered(&mut self) -> Option<(Sequence, Finished)> {
        let (sequence, finished) = self.remembered.pop()?;
        self.ids.remove(finished.message_id, place_of(sequence));
        Some((sequence, finished))
    }

    /// True if an operator has edited a message with this origin, and its payload is still kept.
    #[must_use]
    pub fn is_edited(&self, origin: Sequence) -> bool {
        self.edits.contains_key(&origin)
    }

    /// The newest message that a producer sent under an id: it may have corrected others.
    #[must_use]
    pub fn newest_of(&self, id: MessageId) -> Option<Sequence> {
        let newest = self.variants.of(id).next();
        newest.map_or_else(|| self.sequence_of(id), |(sequence, _)| Some(sequence))
    }

    /// The messages that producers sent under an id, the newest first.
    #[must_use]
    pub fn all_of(&self, id: MessageId) -> Vec<Sequence> {
        let variants: Vec<_> = self.variants.of(id).map(|(sequence, _)| sequence).collect();
        if variants.is_empty() {
            self.sequence_of(id).into_iter().collect()
        } else {
            variants
        }
    }

    /// True if another payload under this id would correct a message whose dead letter was discarded.
    #[must_use]
    pub fn may_be_corrected(&self, id: MessageId) -> bool {
        let newest = self.variants.of(id).next();
        newest.is_some_and(|(_, variant)| variant.discarded)
    }

    /// True if an operator has given up a dead letter of this message, for as long as that is remembered.
    #[must_use]
    pub fn was_discarded(&self, sequence: Sequence) -> bool {
        let variant = self.variants.get(sequence);
        variant.is_some_and(|variant| variant.discarded || variant.retained_since.is_some())
    }

    /// Returns the id of a known message, and the hash of its ingested bytes.
    pub(crate) fn identity_of(&self, sequence: Sequence) -> Option<(MessageId, Digest)> {
        if let Some(slot) = self.slot(sequence) {
            return Some((slot.message_id, slot.digest));
        }
        if let Some(finished) = self.remembered.get(sequence) {
            return Some((finished.message_id, finished.digest));
        }
        if let Some(unreceived) = self.unreceived(sequence) {
            return Some((unreceived.message_id, unreceived.digest));
        }
        let dead_letter = self.dead_letters_of(sequence).next();
        dead_letter.map(|dead_letter| (dead_letter.message_id, dead_letter.digest))
    }

    /// The variant that a known message is, or would be if another payload came under its id.
    pub(crate) fn variant_of(&self, sequence: Sequence) -> Option<Variant> {
        let first = || {
            let (message_id, digest) = self.identity_of(sequence)?;
            Some(Variant {
                sent_as: message_id,
                message_id,
                digest,
                corrects: None,
                discarded: false,
                retained_since: None,
            })
        };
        self.variants.get(sequence).copied().or_else(first)
    }

    /// The hash of a known message's ingested bytes.
    pub(crate) fn digest_of(&self, sequence: Sequence) -> Option<Digest> {
        let known = self.identity_of(sequence).map(|(_, digest)| digest);
        known.or_else(|| Some(self.variants.get(sequence)?.digest))
    }

    /// True while a finished message's record and events are kept.
    #[must_use]
    pub fn has_history(&self, sequence: Sequence) -> bool {
        sequence > self.forgotten_through
            || self.dead_letters_of(sequence).next().is_some()
            || self.rejected_messages.contains(sequence)
    }

    /// The first of the last finished messages, which are remembered for deduplication in any case.
    #[must_use]
    pub fn known_from(&self) -> Sequence {
        Sequence((self.finished_through().0 + 1).saturating_sub(self.remembered.len() as u64))
    }

    /// Number of the last finished messages that are remembered: at most `dedup_messages`, or
    /// [`Self::known_at_restore`]. Those that the system made itself do not count.
    #[must_use]
    pub fn last_known_messages(&self) -> u64 {
        self.remembered.counted() as u64
    }

    /// Number of finished messages remembered beyond the last `dedup_messages`, because their producers may not have
    /// received the answers.
    #[must_use]
    pub fn unreceived_messages(&self) -> u64 {
        let sessions = self.sessions.iter();
        sessions
            .map(|session| session.unreceived.len() as u64)
            .sum()
    }

    /// The entry of a message that is remembered because its producer may not have received the answer.
    pub(crate) fn unreceived(&self, sequence: Sequence) -> Option<&UnreceivedAnswer> {
        self.sessions.iter().find_map(|session| {
            let at = session
                .unreceived
                .binary_search_by_key(&sequence, |(sequence, _)| *sequence);
            at.ok().map(|at| &session.unreceived[at].1)
        })
    }

    /// Converts a finished message to the form in which it is remembered.
    pub(crate) fn finished_as(
        &self,
        sequence: Sequence,
        message_id: MessageId,
        digest: Digest,
        (session, derived): (Option<ProducerSession>, bool),
    ) -> Finished {
        let of = |known: &&Session| Some(known.id) == session && known.since <= sequence;
        let number = self.sessions.iter().find(of).map(|session| session.number);
        Finished {
            message_id,
            digest,
            tag: if derived {
                DERIVED
            } else {
                number.unwrap_or(NOBODY)
            },
        }
    }

    /// Most finished messages that it may remember, if no interface may remember more than `share`.
    pub(crate) fn kept_max(&self, share: u64, now: ClusterTime) -> usize {
        let restored = self
            .awaits_resends(now)
            .map_or(0, |restored| restored.known_messages);
        let kept_max = u64::from(self.config.dedup_messages)
            .min(share)
            .max(restored);
        usize::try_from(kept_max).unwrap_or(usize::MAX).max(1)
    }

    /// Returns true if deduplication remembers messages that are too old, or too many.
    pub(crate) fn knows_too_much(&self, share: u64, now: ClusterTime) -> bool {
        let old = |hour: u32| is_over(hour, DEDUP_HOURS, self.dedup_time(now));
        let oldest = if self.remembered.is_empty() {
            None
        } else {
            self.hours.of(self.known_from())
        };
        let unreceived = |session: &Session| {
            let oldest = session.unreceived.front();
            oldest.is_some_and(|(_, unreceived)| old(unreceived.hour))
        };
        let discarded = self.variants.oldest_retained();
        self.remembered.counted() > self.kept_max(share, now)
            || oldest.is_some_and(old)
            || discarded.is_some_and(|(since, _)| old(hour_of(since)))
            || self.sessions.iter().any(unreceived)
    }

    /// Stops recognising an id, unless it has been given a later sequence.
    pub(crate) fn forget_id(&mut self, message_id: MessageId, sequence: Sequence) {
        if self.known.get(&message_id) == Some(&sequence) {
            self.rare.known.remove(&message_id);
        }
    }

    /// Rebuilds what is not stored from the stored messages and dead letters: known ids and their counts.
    pub(crate) fn derive(&mut self) {
        self.index_ids();
        self.rare.known.clear();
        self.rare.bodies.clear();
        self.rare.dead_letter_bytes = 0;
        for dead_letter in self.dead_letters.iter().copied().collect::<Vec<_>>() {
            self.count_dead_letter(
                dead_letter.sequence,
                dead_letter.body,
                dead_letter.payload_bytes,
            );
        }
        let unreleased = self.unreleased();
        let made = unreleased.filter_map(|(sequence, slot)| self.made_as(sequence, slot));
        self.rare.made = made.collect();
        let slots = self.slots();
        let redelivered = slots.filter_map(|(sequence, slot)| self.redelivered_as(sequence, slot));
        self.rare.redelivered = redelivered.collect();
        for session in &self.sessions {
            for (sequence, unreceived) in &session.unreceived {
                self.rare.known.insert(unreceived.message_id, *sequence);
            }
        }
        let made = self.slots().filter(|(at, slot)| slot.origin() != *at);
        for origin in made.map(|(_, slot)| slot.origin()).collect::<Vec<_>>() {
            self.retain_body(origin);
        }
    }
}

/// An interface's unfinished and remembered messages, by the place that [`IdIndex`] has of each.
struct Messages<'a> {
    slots: &'a Slots,
    remembered: &'a Remembered,
    /// The last sequence assigned.
    last: Sequence,
}

impl Messages<'_> {
    /// The sequence with this place: they are fewer than there are places, and end with the last one.
    fn sequence(&self, place: u32) -> Sequence {
        let back = place_of(self.last).wrapping_sub(place);
        Sequence(self.last.0.saturating_sub(back.into()))
    }

    #[inline]
    fn id(&self, place: u32) -> Option<MessageId> {
        let sequence = self.sequence(place);
        let back = usize::try_from(self.last.0 - sequence.0).ok()?;
        match self.slots.len().checked_sub(back + 1) {
            Some(at) => self.slots.get(at).map(|slot| slot.message_id),
            None => self
                .remembered
                .get(sequence)
                .map(|finished| finished.message_id),
        }
    }
}

const fn place_of(sequence: Sequence) -> u32 {
    sequence.0 as u32
}
