//! Corrections: a producer sends another payload under an id whose dead letter was discarded (guarantee 4).
//!
//! The rest of the state machine relies on each message having its own id. A correction therefore gets a derived id,
//! and a variant (`variants.rs`) links it to the id that the producer sent, so that repeats of either payload are
//! recognized.

use super::InterfaceContext;
use crate::command::Ingest;
use crate::ids::{DeadLetterKey, MessageId, Sequence};
use crate::level::FeatureLevel;
use crate::mutation::{EventKind, Key, Row};
use crate::reply::Reply;
use crate::variants::Variant;

impl InterfaceContext<'_> {
    /// Lets another payload under its id correct a message that was discarded or finally rejected, as long as the id is
    /// known. `sequence` is the origin, because a redrive has the body of what a producer sent.
    /// A message that has been corrected already, after another destination's refusal, is not corrected again.
    pub(super) fn let_correct(&mut self, sequence: Sequence) {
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
            self.put_variant(sequence, variant);
        }
    }

    /// Keeps the id of an origin known for as long as anything made from it can be delivered: the message itself and its
    /// dead letter may go before.
    pub(super) fn keep_known(&mut self, origin: Sequence) {
        if self.interface.variants.get(origin).is_none()
            && let Some(variant) = self.interface.variant_of(origin)
        {
            self.put_variant(origin, variant);
        }
    }

    /// Accepts a message that was sent under `sent_as` and corrects `old`. It has a derived id of its own.
    pub(super) fn accept_correction(
        &mut self,
        command: &mut Ingest,
        sent_as: MessageId,
        old: Sequence,
    ) -> Reply {
        self.as_one_block(|context| {
            let reply = context.accept(command, false);
            context.corrected(sent_as, old);
            let term = context.term_of_id(sent_as).into_iter().collect();
            context.index(context.interface.last_sequence, term);
            reply
        })
    }

    /// Notes that the message accepted last was sent under `sent_as` and corrects `old`.
    fn corrected(&mut self, sent_as: MessageId, old: Sequence) {
        let sequence = self.interface.last_sequence;
        let Some((message_id, digest)) = self.interface.identity_of(sequence) else {
            return;
        };
        if let Some(mut variant) = self.interface.variants.get(old).copied() {
            variant.discarded = false;
            self.put_variant(old, variant);
        }
        let variant = Variant {
            sent_as,
            message_id,
            digest,
            corrects: Some(old),
            discarded: false,
            retained_since: None,
        };
        self.put_variant(sequence, variant);
        self.unlist_rejection(DeadLetterKey::of(old));
        if self.interface.has_history(old) {
            self.copied(old, EventKind::Corrected, String::new(), sequence);
        }
    }

    pub(super) fn put_variant(&mut self, sequence: Sequence, variant: Variant) {
        self.interface.rare.variants.insert(sequence, variant);
        let key = Key::Variant(self.interface.id, sequence);
        self.put(key, Row::Variant(Box::new(variant)));
    }

    /// Forgets a variant that is no longer known. Called wherever something goes that kept a message known.
    pub(super) fn forget_variant(&mut self, sequence: Sequence) {
        let interface = &mut *self.interface;
        if let Some(variant) = interface.variants.get(sequence).copied()
            && !interface.keeps(sequence)
        {
            interface.rare.variants.remove(sequence);
            let key = Key::Variant(interface.id, sequence);
            self.delete(key);
            self.keep_numbered(variant);
        }
    }

    /// Lets the last number of a producer keep its answer where its message was a correction that is forgotten now: from
    /// here on the number goes by the id that was sent, which does not lead to the correction's own any more.
    fn keep_numbered(&mut self, correction: Variant) {
        if correction.message_id == correction.sent_as || self.level == FeatureLevel::V1 {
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
