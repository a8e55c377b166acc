//! Corrections: a producer sends a different payload under the id of a message that was finally rejected, or
//! whose dead letter was discarded (guarantee 4). A rejected message that is sent again unchanged is a correction too.
//!
//! The rest of the state machine relies on each message having a unique id. A correction therefore gets a derived id. A
//! `Variant` (`variants.rs`) links the derived id to the id that the producer sent, so that duplicates of either
//! payload are recognized.

use super::InterfaceContext;
use crate::command::Ingest;
use crate::ids::{DeadLetterKey, MessageId, Sequence};
use crate::level::FeatureLevel;
use crate::mutation::{EventKind, Key, Row};
use crate::reply::Reply;
use crate::variants::{IdVariant, VariantRejection};

impl InterfaceContext<'_> {
    /// Allows the producer to correct a message that was discarded or got a final rejection, by sending a different
    /// payload under the same id, for as long as deduplication knows that id. After a `rejection`, the producer may also
    /// send the same payload again.
    ///
    /// `sequence` must be the message's origin, because the producer's id belongs to the origin and not to a redrive.
    /// Does nothing if the message was already corrected, for example after another destination rejected it.
    pub(super) fn allow_correction(
        &mut self,
        sequence: Sequence,
        rejection: Option<VariantRejection>,
    ) {
        let interface = &*self.interface;
        let Some(mut variant) = interface.variant_of(sequence) else {
            return;
        };
        let newest = match interface.variants.of(variant.sent_as).next() {
            Some((newest, _)) => Some(newest),
            None => interface.sequence_of(variant.sent_as),
        };
        if newest == Some(sequence) {
            variant.discarded = true;
            variant.rejection = rejection;
            self.put_variant(sequence, variant);
        }
    }

    /// Withdraws the producer's right to correct a message that an operator sends again, because the receiver would
    /// otherwise get both versions. Returns false if the producer had no such right.
    pub(super) fn withdraw_correction(&mut self, origin: Sequence) -> bool {
        let variant = self.interface.variants.get(origin).copied();
        let Some(mut variant) = variant.filter(|variant| variant.discarded) else {
            return false;
        };
        variant.discarded = false;
        self.put_variant(origin, variant);
        true
    }

    /// Keeps an origin's id known to deduplication for as long as any copy of the origin can still be delivered. A copy
    /// can outlive both the origin and the origin's dead letter.
    pub(super) fn keep_origin_id(&mut self, origin: Sequence) {
        if self.interface.variants.get(origin).is_none()
            && let Some(variant) = self.interface.variant_of(origin)
        {
            self.put_variant(origin, variant);
        }
    }

    /// Accepts a correction of the message `old`. `sent_as` is the id that the producer sent, and `command.message_id`
    /// must already be the correction's derived id.
    pub(super) fn accept_correction(
        &mut self,
        command: &mut Ingest,
        sent_as: MessageId,
        old: Sequence,
    ) -> Reply {
        self.as_one_block(|context| {
            let reply = context.accept(command, false);
            context.record_correction(sent_as, old);
            let term = context.term_of_id(sent_as).into_iter().collect();
            context.index_message(context.interface.last_sequence, term);
            reply
        })
    }

    /// Records that the most recently accepted message was sent under the id `sent_as` and corrects the message `old`.
    fn record_correction(&mut self, sent_as: MessageId, old: Sequence) {
        let sequence = self.interface.last_sequence;
        let Some((message_id, digest)) = self.interface.identity_of(sequence) else {
            return;
        };
        let rejection = self.interface.variants.get(old).and_then(|it| it.rejection);
        self.withdraw_correction(old);
        let variant = IdVariant {
            sent_as,
            message_id,
            digest,
            corrects: Some(old),
            discarded: false,
            retained_since: None,
            rejection: None,
        };
        self.put_variant(sequence, variant);
        self.unlist_rejection(DeadLetterKey::of(old));
        if self.interface.has_history(old) {
            self.record_copy(old, EventKind::Corrected, String::new(), sequence);
        }
        if let Some(key) = rejection.and_then(|rejection| rejection.dead_letter) {
            self.close_untold_rejection(key);
        }
    }

    pub(super) fn put_variant(&mut self, sequence: Sequence, variant: IdVariant) {
        self.interface.extras.variants.insert(sequence, variant);
        let key = Key::Variant(self.interface.id, sequence);
        self.put(key, Row::Variant(Box::new(variant)));
    }

    /// Removes the `Variant` that links the message `sequence` to the producer's id, unless the link is still needed.
    /// Call this after removing anything that may have kept the id known.
    pub(super) fn forget_variant(&mut self, sequence: Sequence) {
        let interface = &mut *self.interface;
        if let Some(variant) = interface.variants.get(sequence).copied()
            && !interface.is_still_known(sequence)
        {
            interface.extras.variants.remove(sequence);
            let key = Key::Variant(interface.id, sequence);
            self.delete(key);
            self.restore_producers_sent_id(variant);
        }
    }

    /// Updates the numbered producers whose last message was `correction`, which deduplication has just forgotten, to
    /// store the id that they sent instead of the correction's derived id.
    ///
    /// The sent id no longer resolves to the derived id, so a replay of the producer's last number would otherwise not
    /// get its original response.
    fn restore_producers_sent_id(&mut self, correction: IdVariant) {
        if correction.message_id == correction.sent_as
            || self.level < FeatureLevel::KNOWN_IDS_OF_COPIES
        {
            return;
        }
        let producers = self.interface.producers.iter();
        let its = producers.filter(|(_, producer)| producer.message_id == correction.message_id);
        let its: Vec<_> = its
            .map(|(name, producer)| (name.clone(), producer.clone()))
            .collect();
        for (name, mut producer) in its {
            producer.message_id = correction.sent_as;
            self.set_producer(name, producer);
        }
    }
}
