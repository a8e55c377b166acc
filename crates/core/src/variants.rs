//! *Variants*: messages that were sent under one id with different payloads, such as a rejected lab order and its
//! correction.
//!
//! An id gets another variant only after the previous variant's dead letter was discarded (guarantee 4). A message that
//! has copies, such as redrives, is tracked here too: its id must stay known while a copy can be delivered, even though
//! the message is finished and its dead letter was replaced. Variants are therefore rare, and most interfaces have
//! none.

use crate::ids::{ClusterTime, DeadLetterKey, Digest, MessageId, ProducerSession, Sequence};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The deduplication entry of one of the messages that were sent under one id. The first message of an id gets an entry
/// only when its dead letter is discarded or the message is copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdVariant {
    /// The id under which the producer sent the message.
    pub sent_as: MessageId,
    /// The message's own unique id. This equals `sent_as` for the first message, and is derived from `sent_as` for a
    /// correction.
    pub message_id: MessageId,
    /// The hash of the payload and headers as they were ingested.
    pub digest: Digest,
    /// The sequence of the message that this message corrects, if any.
    pub corrects: Option<Sequence>,
    /// True while the message may be corrected: from the discard of its dead letter until another payload arrives under
    /// the id.
    pub discarded: bool,
    /// The time at which the message's dead letter was discarded. The field is set for as long as the discard keeps the
    /// id known to deduplication. Since feature level 3.
    #[serde(skip)]
    pub retained_since: Option<ClusterTime>,
    /// The message's latest final rejection, unless an operator has discarded the message since. Since feature level
    /// 10.
    #[serde(skip)]
    pub rejection: Option<VariantRejection>,
}

/// A final rejection after which the sender may correct the message, or have it validated again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VariantRejection {
    /// The dead letter that the rejection left, which may belong to a copy; `None` if the sender was told.
    pub dead_letter: Option<DeadLetterKey>,
    /// The session that sent the message. Its replays are not new tries.
    pub session: Option<ProducerSession>,
}

/// An interface's [`IdVariant`] entries by sequence, with indexes by the id that the producer sent and by discard time.
#[derive(Clone, Debug)]
pub(crate) struct IdVariants {
    rows: BTreeMap<Sequence, IdVariant>,
    /// Pairs of (id that the producer sent, sequence), for finding all messages that were sent under an id.
    sent_as: BTreeSet<(MessageId, Sequence)>,
    /// The (discard time, sequence) pairs of the messages whose ids stay known to deduplication because their dead
    /// letters were discarded, oldest first.
    retained: BTreeSet<(ClusterTime, Sequence)>,
}

impl IdVariants {
    pub(crate) const fn new() -> Self {
        Self {
            rows: BTreeMap::new(),
            sent_as: BTreeSet::new(),
            retained: BTreeSet::new(),
        }
    }

    pub(crate) fn get(&self, sequence: Sequence) -> Option<&IdVariant> {
        self.rows.get(&sequence)
    }

    pub(crate) fn insert(&mut self, sequence: Sequence, variant: IdVariant) {
        self.remove(sequence);
        self.retained
            .extend(variant.retained_since.map(|since| (since, sequence)));
        self.sent_as.insert((variant.sent_as, sequence));
        self.rows.insert(sequence, variant);
    }

    pub(crate) fn remove(&mut self, sequence: Sequence) {
        if let Some(variant) = self.rows.remove(&sequence) {
            self.sent_as.remove(&(variant.sent_as, sequence));
            if let Some(since) = variant.retained_since {
                self.retained.remove(&(since, sequence));
            }
        }
    }

    /// Returns the number of messages whose ids stay known to deduplication because their dead letters were discarded.
    pub(crate) fn retained(&self) -> u64 {
        self.retained.len() as u64
    }

    /// Returns the discard time and sequence of the earliest discarded message whose id is still retained for
    /// deduplication.
    pub(crate) fn oldest_retained(&self) -> Option<(ClusterTime, Sequence)> {
        self.retained.first().copied()
    }

    pub(crate) fn sequences(&self) -> impl Iterator<Item = Sequence> {
        self.rows.keys().copied()
    }

    /// Iterates over the messages that were sent under the id `sent_as`, newest first.
    pub(crate) fn of(&self, sent_as: MessageId) -> impl Iterator<Item = (Sequence, &IdVariant)> {
        let all = (sent_as, Sequence::ZERO)..=(sent_as, Sequence(u64::MAX));
        let sequences = self.sent_as.range(all).rev();
        sequences.filter_map(|(_, sequence)| Some((*sequence, self.rows.get(sequence)?)))
    }
}
