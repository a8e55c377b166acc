//! Counts the messages of the same key and of later origins that a message comes behind when it enters again at the tail.

use super::Reader;
use crate::calls::convert::messages::was_delivered_to;
use ordo_core::limits::DESTINATIONS_MAX;
use ordo_core::{
    DeadLetter, DestinationNumber, DestinationSet, IndexKey, Interface, InterfaceId, MessageKey,
    Record, Sequence, Slot, Status,
};
use ordo_storage::StateStore;
use ordo_wire::status::Failure;
use std::collections::BTreeMap;

/// Messages that are looked at for all keys together, and for each key at least.
const LOOKED_AT: usize = 100_000;
const LOOKED_AT_EACH: usize = 100;
/// Unfinished ones that one question to the machine thread looks at. It takes less than a millisecond.
const SLOTS_AT_ONCE: usize = 2_000;

/// A message with a key that enters again.
#[derive(Clone, Debug)]
pub(crate) struct Again {
    pub(crate) key: MessageKey,
    pub(crate) origin: Sequence,
    pub(crate) destinations: DestinationSet,
}

impl Again {
    pub(crate) fn of_dead_letter(dead_letter: &DeadLetter) -> Option<Self> {
        Some(Self {
            key: dead_letter.key()?.clone(),
            origin: dead_letter.body.origin(),
            destinations: dead_letter.destinations,
        })
    }
}

/// The result of a count.
#[derive(Default)]
pub(crate) struct Overtaken {
    /// For each message that enters again. Where a key has too many messages to look at, the rest counts as one.
    pub(crate) counts: Vec<u64>,
    /// Messages before this sequence are forgotten, or can't have overtaken anything.
    pub(crate) counted_from: Sequence,
    /// For each message, true if later records have expired, so that its count may be too low.
    pub(crate) unknown: Vec<bool>,
}

/// A message that some destinations have received, or may receive before the tail.
#[derive(Clone, Debug)]
struct Before {
    origin: Sequence,
    destinations: DestinationSet,
}

impl Reader {
    /// Counts among the sequences before `tail` what has overtaken each of these messages.
    pub(crate) async fn overtaken(
        &self,
        interface: InterfaceId,
        again: Vec<Again>,
        tail: Sequence,
    ) -> Result<Overtaken, Failure> {
        let earliest = earliest_origins(again.iter().map(|again| (&again.key, again.origin)));
        let name = interface.to_string();
        let Some(first) = earliest.values().copied().min() else {
            return Ok(Overtaken::default());
        };
        let forgotten = self
            .read_again(&name, interface, |interface| interface.forgotten_through)
            .await?;
        let limit = (LOOKED_AT / earliest.len()).max(LOOKED_AT_EACH);
        let find = move |store: &StateStore| {
            let mut sequences = Vec::new();
            let mut before = BTreeMap::new();
            for (key, origin) in earliest {
                let mut found = store.messages_with(
                    interface,
                    IndexKey::key(&key),
                    origin.max(forgotten),
                    limit + 1,
                )?;
                found.retain(|sequence| *sequence < tail);
                let rest = (found.len() > limit).then_some(Before {
                    origin: Sequence(u64::MAX),
                    destinations: DestinationSet::ALL,
                });
                sequences.extend(found.into_iter().take(limit));
                before.insert(key, rest.into_iter().collect::<Vec<_>>());
            }
            sequences.sort_unstable();
            sequences.dedup();
            Ok((sequences, before))
        };
        let (sequences, mut before) = self.read_store(find).await?;
        for sequences in sequences.chunks(SLOTS_AT_ONCE) {
            for (key, message) in self.messages_before(interface, sequences.to_vec()).await? {
                before.entry(key).or_default().push(message);
            }
        }
        Ok(Overtaken {
            counts: count(&again, &before),
            unknown: again
                .iter()
                .map(|message| message.origin < forgotten)
                .collect(),
            counted_from: first.max(forgotten).next(),
        })
    }

    /// The same after they have entered. A failure must not look as if they had not.
    pub(crate) async fn overtaken_after(
        &self,
        interface: InterfaceId,
        again: Vec<Again>,
        first: Sequence,
    ) -> Result<Overtaken, Failure> {
        self.overtaken(interface, again, first).await.map_err(|failure| {
            let text = format!(
                "the messages were queued again from sequence {first} on, but the messages that overtook them could \
                 not be counted: {}",
                failure.text
            );
            Failure::new(ordo_wire::v1::Reason::Unspecified, text)
        })
    }

    /// The messages of these sequences that have a key, from their slots or else from their records.
    async fn messages_before(
        &self,
        interface: InterfaceId,
        sequences: Vec<Sequence>,
    ) -> Result<Vec<(MessageKey, Before)>, Failure> {
        let look = move |interface: &Interface| {
            let (unfinished, finished): (Vec<_>, Vec<_>) = sequences
                .into_iter()
                .partition(|at| interface.slot(*at).is_some());
            let slots = unfinished
                .into_iter()
                .filter_map(|at| of_slot(interface.slot(at)?, at <= interface.watermark));
            (
                slots.collect::<Vec<_>>(),
                finished,
                interface.all_destinations(),
            )
        };
        let name = interface.to_string();
        let (mut messages, finished, destinations) =
            self.read_again(&name, interface, look).await?;
        let read = move |store: &StateStore| {
            for sequence in finished {
                let record = store.record(interface, sequence)?;
                messages.extend(record.and_then(|record| of_record(sequence, &record)));
            }
            // Sets name destinations that do not exist, which nobody has refused anything for.
            for (_, message) in &mut messages {
                message.destinations = message.destinations.intersection(destinations);
            }
            Ok(messages)
        };
        self.read_store(read).await
    }
}

/// The earliest origin of each key. What has overtaken it includes what has overtaken the later ones.
pub(crate) fn earliest_origins<'a>(
    messages: impl Iterator<Item = (&'a MessageKey, Sequence)>,
) -> BTreeMap<MessageKey, Sequence> {
    let mut earliest = BTreeMap::new();
    for (key, origin) in messages {
        let first = earliest.entry(key.clone()).or_insert(origin);
        *first = origin.min(*first);
    }
    earliest
}

fn numbers() -> impl Iterator<Item = DestinationNumber> {
    (0..).map(DestinationNumber).take(DESTINATIONS_MAX)
}

fn of_slot(slot: &Slot, is_released: bool) -> Option<(MessageKey, Before)> {
    let may_arrive = |number: &DestinationNumber| match slot.status_for(*number) {
        Status::Ready => slot.destinations.contains(*number) && !slot.rejected.contains(*number),
        // A stage may still name other destinations, also after a retry in place.
        Status::Pending | Status::Failed(_) => !is_released,
        Status::Filtered | Status::Cancelled | Status::Parked => false,
    };
    let before = Before {
        origin: slot.origin(),
        destinations: numbers().filter(may_arrive).collect(),
    };
    Some((slot.key()?.clone(), before))
}

fn of_record(sequence: Sequence, record: &Record) -> Option<(MessageKey, Before)> {
    let before = Before {
        origin: record.body_of(sequence).origin(),
        destinations: numbers()
            .filter(|number| was_delivered_to(record, *number))
            .collect(),
    };
    Some((record.details.as_deref()?.key.clone()?, before))
}

/// For each message that enters again, the number of later origins of its key that reach one of its destinations first.
fn count(again: &[Again], before: &BTreeMap<MessageKey, Vec<Before>>) -> Vec<u64> {
    let mut sorted: BTreeMap<(&MessageKey, Vec<DestinationNumber>), Vec<Sequence>> =
        BTreeMap::new();
    let counts = again.iter().map(|message| {
        let numbers = numbers().filter(|number| message.destinations.contains(*number));
        let origins = sorted
            .entry((&message.key, numbers.collect()))
            .or_insert_with_key(|(key, numbers)| {
                let of_key = before.get(*key).into_iter().flatten();
                let shared = of_key.filter(|message| {
                    numbers
                        .iter()
                        .any(|number| message.destinations.contains(*number))
                });
                let mut origins: Vec<_> = shared.map(|message| message.origin).collect();
                origins.sort_unstable();
                origins.dedup();
                origins
            });
        (origins.len() - origins.partition_point(|origin| *origin <= message.origin)) as u64
    });
    counts.collect()
}

/// For each message of a block, the number of later origins of its key that stand before it in that block.
pub(crate) fn overtaken_within(block: &[Again]) -> Vec<u64> {
    let mut seen: BTreeMap<&MessageKey, Vec<Sequence>> = BTreeMap::new();
    let counts = block.iter().map(|message| {
        let origins = seen.entry(&message.key).or_default();
        let at = origins.partition_point(|origin| *origin <= message.origin);
        origins.insert(at, message.origin);
        (origins.len() - at - 1) as u64
    });
    counts.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(name: &str) -> MessageKey {
        MessageKey::new(name.as_bytes()).expect("a short key")
    }

    fn again(name: &str, origin: u64, destination: u8) -> Again {
        Again {
            key: key(name),
            origin: Sequence(origin),
            destinations: [DestinationNumber(destination)].into_iter().collect(),
        }
    }

    #[test]
    fn only_later_origins_of_the_same_key_at_the_same_destination_have_overtaken() {
        let before = [(2, 0), (5, 0), (5, 0), (9, 0), (7, 1)].map(|(origin, destination)| Before {
            origin: Sequence(origin),
            destinations: [DestinationNumber(destination)].into_iter().collect(),
        });
        let before = BTreeMap::from([(key("k"), before.to_vec())]);
        let again = [
            again("k", 1, 0),
            again("k", 2, 0),
            again("k", 9, 0),
            again("k", 1, 1),
            again("other", 1, 0),
        ];
        assert_eq!(count(&again, &before), [3, 2, 0, 1, 0]);
    }

    #[test]
    fn a_block_that_is_not_in_order_of_origin_overtakes_itself() {
        let block = [
            again("k", 2, 0),
            again("k", 3, 0),
            again("other", 1, 0),
            again("k", 1, 0),
        ];
        assert_eq!(overtaken_within(&block), [0, 0, 0, 2]);
    }
}
