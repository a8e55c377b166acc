//! Counts the messages that have overtaken a message that re-enters at the tail: those with the same key and a later
//! origin that reach one of its destinations first.

use super::StateReader;
use crate::calls::convert::messages::was_delivered_to;
use ordo_core::limits::DESTINATIONS_MAX;
use ordo_core::{
    DeadLetter, DestinationNumber, DestinationSet, IndexKey, Interface, InterfaceId, MessageKey,
    Record, Sequence, Slot, Status,
};
use ordo_storage::StateStore;
use ordo_wire::status::Failure;
use std::collections::BTreeMap;

/// Maximum number of messages examined for all keys together. Each key gets an equal share, but at least
/// `EXAMINED_PER_KEY_MIN`.
const EXAMINED_MAX: usize = 100_000;
const EXAMINED_PER_KEY_MIN: usize = 100;
/// Number of sequences whose slots are examined in one query on the machine thread. Such a batch takes less than a
/// millisecond.
const SLOTS_AT_ONCE: usize = 2_000;

/// A message with a key that re-enters the interface at the tail, as in a redrive or resend.
#[derive(Clone, Debug)]
pub(crate) struct ReenteringMessage {
    pub(crate) key: MessageKey,
    pub(crate) origin: Sequence,
    pub(crate) destinations: DestinationSet,
}

impl ReenteringMessage {
    pub(crate) fn of_dead_letter(dead_letter: &DeadLetter) -> Option<Self> {
        Some(Self {
            key: dead_letter.key()?.clone(),
            origin: dead_letter.body.origin(),
            destinations: dead_letter.destinations,
        })
    }
}

/// How many messages have overtaken each message that re-enters at the tail, as in a redrive.
#[derive(Default)]
pub(crate) struct OvertakenCounts {
    /// The number of overtaking messages for each message that re-enters at the tail. If a key has too many messages to
    /// examine, all unexamined ones together count as one.
    pub(crate) counts: Vec<u64>,
    /// The first sequence that was considered. Earlier messages have expired, or are too old to have overtaken
    /// anything.
    pub(crate) counted_from: Sequence,
    /// For each message that re-enters at the tail, true if the records of some later messages have expired, so that
    /// its count may be too low.
    pub(crate) unknown: Vec<bool>,
}

/// A message that some destinations have received, or may receive, ahead of a message that re-enters at the tail.
#[derive(Clone, Debug)]
struct PrecedingMessage {
    origin: Sequence,
    destinations: DestinationSet,
}

impl StateReader {
    /// Counts, for each message in `again`, the messages before the sequence `tail` that have overtaken it.
    pub(crate) async fn overtaken(
        &self,
        interface: InterfaceId,
        again: Vec<ReenteringMessage>,
        tail: Sequence,
    ) -> Result<OvertakenCounts, Failure> {
        let earliest = earliest_origins(again.iter().map(|again| (&again.key, again.origin)));
        let name = interface.to_string();
        let Some(first) = earliest.values().copied().min() else {
            return Ok(OvertakenCounts::default());
        };
        let forgotten = self
            .read_again(&name, interface, |interface| interface.forgotten_through)
            .await?;
        let limit = (EXAMINED_MAX / earliest.len()).max(EXAMINED_PER_KEY_MIN);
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
                let rest = (found.len() > limit).then_some(PrecedingMessage {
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
        Ok(OvertakenCounts {
            counts: count(&again, &before),
            unknown: again
                .iter()
                .map(|message| message.origin < forgotten)
                .collect(),
            counted_from: first.max(forgotten).next(),
        })
    }

    /// Counts the overtaking messages after the messages in `again` have re-entered, starting at the sequence `first`.
    /// Any error text says that they did re-enter, so that the caller does not think that the redrive or resend failed.
    pub(crate) async fn overtaken_after(
        &self,
        interface: InterfaceId,
        again: Vec<ReenteringMessage>,
        first: Sequence,
    ) -> Result<OvertakenCounts, Failure> {
        self.overtaken(interface, again, first).await.map_err(|failure| {
            let text = format!(
                "the messages were queued again from sequence {first} on, but the messages that overtook them could \
                 not be counted: {}",
                failure.text
            );
            Failure::new(ordo_wire::v1::Reason::Unspecified, text)
        })
    }

    /// Returns the key, origin and destinations of each of `sequences` that has a key, from the message's slot or else
    /// from its stored record.
    async fn messages_before(
        &self,
        interface: InterfaceId,
        sequences: Vec<Sequence>,
    ) -> Result<Vec<(MessageKey, PrecedingMessage)>, Failure> {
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
            // A destination set may include numbers that no destination has. No rejection ever removes such a number,
            // so it would wrongly count as a destination that the message has reached.
            for (_, message) in &mut messages {
                message.destinations = message.destinations.intersection(destinations);
            }
            Ok(messages)
        };
        self.read_store(read).await
    }
}

/// Returns the earliest origin for each key. A search from that origin also finds every message that has overtaken a
/// later origin of the key.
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

fn of_slot(slot: &Slot, is_released: bool) -> Option<(MessageKey, PrecedingMessage)> {
    let may_arrive = |number: &DestinationNumber| match slot.status_for(*number) {
        Status::Ready => slot.destinations.contains(*number) && !slot.rejected.contains(*number),
        // An unreleased message may still be routed to any destination by a stage, even after a failure if it is
        // retried in place.
        Status::Pending | Status::Failed(_) => !is_released,
        Status::Filtered | Status::Cancelled | Status::Parked => false,
    };
    let before = PrecedingMessage {
        origin: slot.origin(),
        destinations: numbers().filter(may_arrive).collect(),
    };
    Some((slot.key()?.clone(), before))
}

fn of_record(sequence: Sequence, record: &Record) -> Option<(MessageKey, PrecedingMessage)> {
    let before = PrecedingMessage {
        origin: record.body_of(sequence).origin(),
        destinations: numbers()
            .filter(|number| was_delivered_to(record, *number))
            .collect(),
    };
    Some((record.details.as_deref()?.key.clone()?, before))
}

/// Returns, for each re-entering message, the number of later origins with the same key that reach one of its
/// destinations first.
fn count(
    again: &[ReenteringMessage],
    before: &BTreeMap<MessageKey, Vec<PrecedingMessage>>,
) -> Vec<u64> {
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

/// Returns, for each message in `block`, the number of messages ahead of it in the block that have the same key and a
/// later origin.
pub(crate) fn overtaken_within(block: &[ReenteringMessage]) -> Vec<u64> {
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

    fn again(name: &str, origin: u64, destination: u8) -> ReenteringMessage {
        ReenteringMessage {
            key: key(name),
            origin: Sequence(origin),
            destinations: [DestinationNumber(destination)].into_iter().collect(),
        }
    }

    #[test]
    fn only_later_origins_of_the_same_key_at_the_same_destination_have_overtaken() {
        let before = [(2, 0), (5, 0), (5, 0), (9, 0), (7, 1)].map(|(origin, destination)| {
            PrecedingMessage {
                origin: Sequence(origin),
                destinations: [DestinationNumber(destination)].into_iter().collect(),
            }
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
