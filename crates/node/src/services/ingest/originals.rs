//! Adds to a duplicate's response what its producer would not expect: the original was discarded, or had another key.
//!
//! Neither changes what apply does, so the leader looks them up after the replies. A frame with duplicates costs one
//! query and at most one batch of reads. Other frames cost nothing.

use crate::context::Context;
use ordo_core::{Details, InterfaceId, MessageKey, Sequence};
use ordo_storage::{StateStore, View};
use ordo_wire::v1::{IngestResult, ingest_result};
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

/// Stands for a key while its message is replicated, so that the key need not be copied. It is 0 for none.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct KeyHash(u64);

impl KeyHash {
    pub(super) fn of(key: Option<&MessageKey>) -> Self {
        Self(key.map_or(0, |key| {
            let mut hasher = DefaultHasher::new();
            key.hash(&mut hasher);
            hasher.finish()
        }))
    }

    fn of_producer(details: Option<&Details>) -> Self {
        Self::of(details.and_then(Details::producer_key))
    }
}

/// A message that was answered as a duplicate.
pub(super) struct Duplicate {
    /// Index among the frame's results.
    pub(super) at: usize,
    pub(super) interface: InterfaceId,
    pub(super) sequence: Sequence,
    pub(super) key: KeyHash,
}

#[derive(Default)]
struct Original {
    is_discarded: bool,
    /// `None` until it is found.
    key: Option<KeyHash>,
}

type Originals = BTreeMap<InterfaceId, BTreeMap<Sequence, Original>>;

/// Completes the results of duplicates. If the node stops meanwhile, they stay as they are.
pub(super) async fn describe(
    context: &Context,
    duplicates: &[Duplicate],
    results: &mut [IngestResult],
) {
    let mut originals = Originals::new();
    for duplicate in duplicates {
        let of_interface = originals.entry(duplicate.interface).or_default();
        of_interface.insert(duplicate.sequence, Original::default());
    }
    let Some(originals) = look_up(context, originals).await else {
        return;
    };
    for duplicate in duplicates {
        let original = &originals[&duplicate.interface][&duplicate.sequence];
        if let Some(ingest_result::Result::Accepted(accepted)) = &mut results[duplicate.at].result {
            accepted.original_discarded = original.is_discarded;
            accepted.other_key = original.key.is_some_and(|key| key != duplicate.key);
        }
    }
}

async fn look_up(context: &Context, mut originals: Originals) -> Option<Originals> {
    let ask = move |view: View<'_>| {
        for (id, of_interface) in &mut originals {
            let Some(interface) = view.state.interface(*id) else {
                continue;
            };
            for (sequence, original) in of_interface {
                original.is_discarded = interface.was_discarded(*sequence);
                let slot = interface.slot(*sequence);
                original.key = slot.map(|slot| KeyHash::of_producer(slot.details.as_deref()));
            }
        }
        originals
    };
    let originals = context.machine.query(ask).await.ok()?;
    let mut all = originals.values().flat_map(BTreeMap::values);
    if all.all(|original| original.key.is_some()) {
        return Some(originals);
    }
    let read = move |store: &StateStore| with_finished_keys(store, originals);
    context.read_store_as(&context.id_readers, read).await
}

fn with_finished_keys(store: &StateStore, mut originals: Originals) -> Originals {
    for (id, of_interface) in &mut originals {
        let finished: Vec<_> = of_interface
            .iter()
            .filter(|(_, original)| original.key.is_none())
            .map(|(sequence, _)| *sequence)
            .collect();
        // The message is accepted whether or not its record can be read.
        for (sequence, record) in store.records(*id, &finished).unwrap_or_default() {
            let key = KeyHash::of_producer(record.details.as_deref());
            of_interface.entry(sequence).or_default().key = Some(key);
        }
    }
    originals
}
