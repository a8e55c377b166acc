//! Looks up messages by id, so that ingest can recognize duplicates (guarantee 4).
//!
//! A *known* message is one that is unfinished, recently finished, kept for a session's replay, or a dead letter. Each
//! kind has its own compact data structure. This module combines the structures, so that callers need not know where a
//! message is.

use super::{Interface, Slot, Slots};
use crate::command::Ingest;
use crate::hours::{has_hour_expired, hour_of};
use crate::id_index::IdIndex;
use crate::ids::{ClusterTime, Digest, MessageId, ProducerSession, Sequence};
use crate::limits::DEDUP_HOURS;
use crate::remembered::{DERIVED, DedupEntry, DedupQueue, NO_SESSION};
use crate::session::{Session, UnreceivedAnswer};
use crate::stored_ids::Lookup;
use crate::variants::{IdVariant, VariantRejection};

/// How a producer's message, given its id and digest, relates to the messages that the interface already knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IngestMatch {
    /// The id is not known, so the message is new.
    New,
    /// The id belongs to the message `sequence`. The new message is a duplicate if the digests match, and a conflict
    /// otherwise.
    Known {
        sequence: Sequence,
        /// The known message's own id. For a correction, this is a derived id and not the id that the producer sent.
        message_id: MessageId,
    },
    /// The new message is a correction of the discarded message with this sequence.
    Correction(Sequence),
}

/// The parts of an ingest that decide whether it repeats an earlier message.
#[derive(Clone, Debug)]
pub struct SentAs {
    message_id: MessageId,
    digest: Digest,
    numbered: Option<(String, u64)>,
    session: Option<(ProducerSession, Sequence)>,
    lookup: Lookup,
}

impl From<&Ingest> for SentAs {
    fn from(ingest: &Ingest) -> Self {
        Self {
            message_id: ingest.message_id,
            digest: ingest.digest,
            numbered: ingest.numbered.clone(),
            session: ingest.session,
            lookup: ingest.lookup,
        }
    }
}

impl Interface {
    /// Classifies a producer's message as new, already known, or a correction.
    pub(crate) fn match_ingest(&self, message_id: MessageId, digest: Digest) -> IngestMatch {
        let known = |(sequence, variant): (Sequence, &IdVariant)| IngestMatch::Known {
            sequence,
            message_id: variant.message_id,
        };
        let Some((newest, variant)) = self.variants.of(message_id).next() else {
            let sequence = self.sequence_of(message_id);
            return sequence.map_or(IngestMatch::New, |sequence| IngestMatch::Known {
                sequence,
                message_id,
            });
        };
        let mut variants = self.variants.of(message_id);
        match variants.find(|(_, variant)| variant.digest == digest) {
            Some(same) => known(same),
            None if variant.discarded => IngestMatch::Correction(newest),
            None => known((newest, variant)),
        }
    }

    /// Returns true if ingesting this message would yield a duplicate or a conflict. Such an ingest adds nothing, so
    /// capacity limits do not apply.
    #[must_use]
    pub fn is_known(&self, sent: &SentAs) -> bool {
        let is_known = match (self.match_ingest(sent.message_id, sent.digest), sent.lookup) {
            (IngestMatch::Known { .. }, _) | (_, Lookup::Found(_)) => true,
            (found, lookup) => found == IngestMatch::New && matches!(lookup, Lookup::Conflict(_)),
        };
        is_known && self.repeated_rejection(sent).is_none()
    }

    /// If `sent` repeats a finally rejected message and is to be validated again, returns the id's newest message,
    /// which it replaces, and the rejection that it repeats.
    ///
    /// A producer's replay is no new try. It has a used number, or comes from the session that sent the message and
    /// has not received the response.
    pub(crate) fn repeated_rejection(&self, sent: &SentAs) -> Option<(Sequence, VariantRejection)> {
        let (newest, variant) = self.variants.of(sent.message_id).next()?;
        // An operator who has removed the rejection's dead letter has decided against the message.
        if !variant.discarded {
            return None;
        }
        let dead_letter = variant.rejection?.dead_letter;
        if dead_letter.is_some_and(|key| self.dead_letters.get(key).is_none()) {
            return None;
        }
        let mut variants = self.variants.of(sent.message_id);
        let (sequence, same) = variants.find(|(_, variant)| variant.digest == sent.digest)?;
        // A late copy of an earlier version must not take an accepted correction out of the status.
        if dead_letter.is_some() && sequence != newest {
            return None;
        }
        let rejection = same.rejection?;
        let is_replay = sent.session.is_some_and(|(id, received)| {
            let known = self.sessions.iter().find(|session| session.id == id);
            let received = known.map_or(received, |session| session.received.max(received));
            rejection.session == Some(id) && received < sequence
        });
        let has_next_number = sent.numbered.as_ref().is_none_or(|(producer, number)| {
            *number == self.producers.get(producer).map_or(1, |it| it.last + 1)
        });
        (!is_replay && has_next_number).then_some((newest, rejection))
    }

    /// Returns the sequence of the message that `slot` corrects, if any. A redrive of a correction corrects the same
    /// message.
    #[must_use]
    pub fn corrects(&self, slot: &Slot) -> Option<Sequence> {
        self.variants.get(slot.origin())?.corrects
    }

    /// Returns true while deduplication must still recognize a message: the message is in memory or was recently
    /// discarded, or a copy can still be delivered.
    pub(crate) fn is_still_known(&self, sequence: Sequence) -> bool {
        let variant = self.variants.get(sequence);
        variant.is_some_and(|variant| variant.retained_since.is_some())
            || self.identity_of(sequence).is_some()
            || self.body_refs.contains_key(&sequence)
    }

    /// Returns the sequence of the message whose own id is `message_id`. Searches the unfinished messages, the recently
    /// finished messages, the messages whose ingest response may not have been received, and the dead letters.
    #[must_use]
    pub fn sequence_of(&self, message_id: MessageId) -> Option<Sequence> {
        let messages = self.messages();
        // If a bug has given several messages the same id, prefer the earliest message that came from a producer over
        // any copy.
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
        here.or_else(|| self.unreceived_ids.get(&message_id).copied())
            .or_else(|| self.dead_letters.sequence_of(message_id))
    }

    fn messages(&self) -> MessagesByPlace<'_> {
        MessagesByPlace {
            slots: &self.slots,
            remembered: &self.remembered,
            last: self.last_sequence,
        }
    }

    /// Borrows the id index mutably, together with a view of the messages that the index refers to.
    fn ids_and_messages(&mut self) -> (&mut IdIndex, MessagesByPlace<'_>) {
        let messages = MessagesByPlace {
            slots: &self.slots,
            remembered: &self.remembered,
            last: self.last_sequence,
        };
        (&mut self.ids, messages)
    }

    /// Changes the id of an unfinished message, and updates the id index.
    pub(crate) fn change_message_id(&mut self, sequence: Sequence, message_id: MessageId) {
        let Some(slot) = self.slot_mut(sequence) else {
            return;
        };
        let old = std::mem::replace(&mut slot.message_id, message_id);
        self.ids.remove(old, place_of(sequence));
        self.index_id(message_id, sequence);
        self.touch_slot(sequence);
    }

    /// Adds a message to the id index.
    pub(crate) fn index_id(&mut self, message_id: MessageId, sequence: Sequence) {
        let (ids, messages) = self.ids_and_messages();
        ids.insert(message_id, place_of(sequence), |place| messages.id(place));
    }

    /// Rebuilds the id index from all remembered and unfinished messages.
    pub(crate) fn rebuild_id_index(&mut self) {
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

    /// Shrinks the id index after messages were removed from it.
    pub(crate) fn shrink_id_index(&mut self) {
        let (ids, messages) = self.ids_and_messages();
        ids.release_memory(|place| messages.id(place));
    }

    /// Evicts the oldest finished message from the deduplication queue and the id index, and returns that message.
    pub(crate) fn pop_remembered(&mut self) -> Option<(Sequence, DedupEntry)> {
        let (sequence, finished) = self.remembered.pop()?;
        self.ids.remove(finished.message_id, place_of(sequence));
        Some((sequence, finished))
    }

    /// True if an operator has edited a message with this origin, and its payload is still kept.
    #[must_use]
    pub fn is_edited(&self, origin: Sequence) -> bool {
        self.edits.contains_key(&origin)
    }

    /// Returns the sequence of the newest message that a producer sent under `id`. An id has several messages if it was
    /// corrected.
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

    /// Returns true if a different payload under this id would be accepted as a correction, because the id's newest
    /// message was discarded or got a final rejection from a stage.
    #[must_use]
    pub fn may_be_corrected(&self, id: MessageId) -> bool {
        let newest = self.variants.of(id).next();
        newest.is_some_and(|(_, variant)| variant.discarded)
    }

    /// Returns true if this message was discarded, was canceled during a key hold, or got a final rejection from a
    /// stage, and the interface still remembers that.
    #[must_use]
    pub fn was_discarded(&self, sequence: Sequence) -> bool {
        let variant = self.variants.get(sequence);
        variant.is_some_and(|variant| variant.discarded || variant.retained_since.is_some())
    }

    /// Returns the id and digest of a message that is still known in memory.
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

    /// Returns a known message's [`IdVariant`] entry. If the message has none yet, returns the entry that it would get
    /// as the first message of its id.
    pub(crate) fn variant_of(&self, sequence: Sequence) -> Option<IdVariant> {
        let first = || {
            let (message_id, digest) = self.identity_of(sequence)?;
            Some(IdVariant {
                sent_as: message_id,
                message_id,
                digest,
                corrects: None,
                discarded: false,
                retained_since: None,
                rejection: None,
            })
        };
        self.variants.get(sequence).copied().or_else(first)
    }

    /// Returns the digest of a message that is still known in memory.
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

    /// Returns the oldest sequence in the deduplication queue. All finished messages from this sequence on are
    /// remembered.
    #[must_use]
    pub fn known_from(&self) -> Sequence {
        Sequence((self.finished_through().0 + 1).saturating_sub(self.remembered.len() as u64))
    }

    /// Returns the number of finished messages in the deduplication queue, excluding copies. The number is at most
    /// `dedup_messages`, or [`Self::known_at_restore`] after a restore.
    #[must_use]
    pub fn last_known_messages(&self) -> u64 {
        self.remembered.counted() as u64
    }

    /// Returns the number of finished messages that are remembered beyond the last `dedup_messages`, because their
    /// producers may not have received the ingest responses.
    #[must_use]
    pub fn unreceived_messages(&self) -> u64 {
        let sessions = self.sessions.iter();
        sessions
            .map(|session| session.unreceived.len() as u64)
            .sum()
    }

    /// Returns the entry of a message that is remembered because its producer may not have received the ingest
    /// response.
    pub(crate) fn unreceived(&self, sequence: Sequence) -> Option<&UnreceivedAnswer> {
        self.sessions.iter().find_map(|session| {
            let at = session
                .unreceived
                .binary_search_by_key(&sequence, |(sequence, _)| *sequence);
            at.ok().map(|at| &session.unreceived[at].1)
        })
    }

    /// Builds the deduplication queue's entry for a finished message. `derived` is true if the message is a copy.
    pub(crate) fn dedup_entry(
        &self,
        sequence: Sequence,
        message_id: MessageId,
        digest: Digest,
        (session, derived): (Option<ProducerSession>, bool),
    ) -> DedupEntry {
        let of = |known: &&Session| Some(known.id) == session && known.since <= sequence;
        let number = self.sessions.iter().find(of).map(|session| session.number);
        DedupEntry {
            message_id,
            digest,
            tag: if derived {
                DERIVED
            } else {
                number.unwrap_or(NO_SESSION)
            },
        }
    }

    /// Returns the maximum number of finished messages that this interface may remember for deduplication. `share` is
    /// the per-interface limit that the cluster-wide cap imposes. After a restore, the result can exceed both `share`
    /// and `dedup_messages`.
    pub(crate) fn dedup_capacity(&self, share: u64, now: ClusterTime) -> usize {
        let restored = self
            .awaits_resends(now)
            .map_or(0, |restored| restored.known_messages);
        let kept_max = u64::from(self.config.dedup_messages)
            .min(share)
            .max(restored);
        usize::try_from(kept_max).unwrap_or(usize::MAX).max(1)
    }

    /// Returns true if the deduplication state has entries to evict, because they are too old or too many.
    pub(crate) fn needs_dedup_eviction(&self, share: u64, now: ClusterTime) -> bool {
        let old = |hour: u32| has_hour_expired(hour, DEDUP_HOURS, self.dedup_time(now));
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
        self.remembered.counted() > self.dedup_capacity(share, now)
            || oldest.is_some_and(old)
            || discarded.is_some_and(|(since, _)| old(hour_of(since)))
            || self.sessions.iter().any(unreceived)
    }

    /// Removes an id from `unreceived_ids`, unless the id has since been mapped to a sequence other than `sequence`.
    pub(crate) fn forget_id(&mut self, message_id: MessageId, sequence: Sequence) {
        if self.unreceived_ids.get(&message_id) == Some(&sequence) {
            self.extras.unreceived_ids.remove(&message_id);
        }
    }

    /// Rebuilds the interface's derived data from its messages and dead letters: the id indexes, the indexes of copies,
    /// the body reference counts and the dead letters' total size.
    pub(crate) fn rebuild_indexes(&mut self) {
        self.rebuild_id_index();
        self.extras.unreceived_ids.clear();
        self.extras.body_refs.clear();
        self.extras.dead_letter_bytes = 0;
        for dead_letter in self.dead_letters.iter().copied().collect::<Vec<_>>() {
            self.count_dead_letter(
                dead_letter.sequence,
                dead_letter.body,
                dead_letter.payload_bytes,
            );
        }
        let unreleased = self.unreleased();
        let copies =
            unreleased.filter_map(|(sequence, slot)| self.unreleased_copy_entry(sequence, slot));
        self.extras.unreleased_copies = copies.collect();
        let slots = self.slots();
        let redelivered =
            slots.filter_map(|(sequence, slot)| self.destination_redrive_entry(sequence, slot));
        self.extras.destination_redrives = redelivered.collect();
        for session in &self.sessions {
            for (sequence, unreceived) in &session.unreceived {
                self.extras
                    .unreceived_ids
                    .insert(unreceived.message_id, *sequence);
            }
        }
        let copies = self.slots().filter(|(at, slot)| slot.origin() != *at);
        for origin in copies.map(|(_, slot)| slot.origin()).collect::<Vec<_>>() {
            self.retain_body(origin);
        }
    }
}

/// A view of an interface's unfinished and remembered messages, addressed by *place*: the low 32 bits of the sequence,
/// which is what [`IdIndex`] stores.
struct MessagesByPlace<'a> {
    slots: &'a Slots,
    remembered: &'a DedupQueue,
    /// The last sequence assigned.
    last: Sequence,
}

impl MessagesByPlace<'_> {
    /// Recovers a full sequence from its low 32 bits. The result is unambiguous, because the messages are fewer than
    /// 2^32 and end at `last`.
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
