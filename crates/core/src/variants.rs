//! Messages that came under one id with different payloads: an order that was refused, and the corrected one.
//!
//! There is a next one only after the dead letter of the one before was discarded (guarantee 4). A message of which
//! others were made, such as a redrive, is here as well: its id stays known while one of them can be delivered, though
//! the message is finished and its dead letter replaced. So there are few, and none for most interfaces.

use crate::ids::{ClusterTime, Digest, MessageId, Sequence};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// One of the messages of an id. The first one becomes a variant when its dead letter is discarded, or another message is
/// made of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Variant {
    /// Id under which producers send it.
    pub sent_as: MessageId,
    /// Id of its own: `sent_as` for the first, derived from that for the others.
    pub message_id: MessageId,
    /// Hash of its ingested bytes.
    pub digest: Digest,
    /// Sequence of the message that it corrects.
    pub corrects: Option<Sequence>,
    /// True from when its dead letter was discarded until another payload came.
    pub discarded: bool,
    /// When its dead letter was discarded, for as long as that keeps it known. Since feature level 3.
    #[serde(skip)]
    pub retained_since: Option<ClusterTime>,
}

/// The variants of an interface.
#[derive(Clone, Debug)]
pub(crate) struct Variants {
    rows: BTreeMap<Sequence, Variant>,
    /// Sequences of each id that producers send.
    sent_as: BTreeSet<(MessageId, Sequence)>,
    /// Those that are known because they were discarded, the oldest first.
    retained: BTreeSet<(ClusterTime, Sequence)>,
}

impl Variants {
    pub(crate) const fn new() -> Self {
        Self {
            rows: BTreeMap::new(),
            sent_as: BTreeSet::new(),
            retained: BTreeSet::new(),
        }
    }

    pub(crate) fn get(&self, sequence: Sequence) -> Option<&Variant> {
        self.rows.get(&sequence)
    }

    pub(crate) fn insert(&mut self, sequence: Sequence, variant: Variant) {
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

    /// Number of variants that are known because they were discarded.
    pub(crate) fn retained(&self) -> u64 {
        self.retained.len() as u64
    }

    /// The one of them that was discarded first.
    pub(crate) fn oldest_retained(&self) -> Option<(ClusterTime, Sequence)> {
        self.retained.first().copied()
    }

    pub(crate) fn sequences(&self) -> impl Iterator<Item = Sequence> {
        self.rows.keys().copied()
    }

    /// Variants of an id, the newest first.
    pub(crate) fn of(&self, sent_as: MessageId) -> impl Iterator<Item = (Sequence, &Variant)> {
        let all = (sent_as, Sequence::ZERO)..=(sent_as, Sequence(u64::MAX));
        let sequences = self.sent_as.range(all).rev();
        sequences.filter_map(|(_, sequence)| Some((*sequence, self.rows.get(sequence)?)))
    }
}
