//! Translates between `core`'s typed rows and the key-value pairs that an engine stores.
//!
//! `core` describes changes as typed mutations and knows nothing about their encoding. Mutations that remove many
//! messages or a whole interface become range deletions, so that the number of operations does not depend on the number
//! of rows removed.

use super::engine::{EngineBatch, PREFETCH_ROWS};
use super::{keys, rows};
use ordo_core::{Key, Mutation, Row};

/// Decodes a stored key and value. The error is a human-readable description of the problem.
pub fn decode(key: &[u8], value: &[u8]) -> Result<(Key, Row), String> {
    let key = keys::decode(key).map_err(|error| error.to_string())?;
    match rows::decode(&key, value) {
        Ok(row) => Ok((key, row)),
        Err(error) => Err(format!("{key:?}: {error}")),
    }
}

/// Encodes `mutations` and adds them to the write batch, in order.
pub fn put_mutations(mutations: &[Mutation], batch: &mut dyn EngineBatch) {
    let mut key_bytes = Vec::with_capacity(64);
    let mut row_bytes = Vec::with_capacity(512);
    for (at, mutation) in mutations.iter().enumerate() {
        if at.is_multiple_of(PREFETCH_ROWS) {
            batch.prefetch(&mutations[at..mutations.len().min(at + PREFETCH_ROWS)]);
        }
        match mutation {
            Mutation::Put(key, row) => {
                keys::encode(key, &mut key_bytes);
                match row {
                    // A plain payload (one stored without a trailer) comes from ingest and so has a new key. Only
                    // stages overwrite payloads.
                    Row::Payload(row) if rows::is_plain(row) => {
                        batch.insert(&key_bytes, &row.payload)
                    }
                    row => {
                        rows::encode(row, &mut row_bytes);
                        batch.put(&key_bytes, &row_bytes);
                    }
                }
            }
            Mutation::Delete(key) => {
                keys::encode(key, &mut key_bytes);
                batch.delete(&key_bytes);
            }
            Mutation::Forget {
                interface,
                from,
                through,
            } if from <= through => {
                for kind in [
                    keys::RECORD,
                    keys::EVENT,
                    keys::FINGERPRINT,
                    keys::KEPT_HEADERS,
                ] {
                    let (first, end) = keys::sequence_range(kind, *interface, *from, *through);
                    batch.delete_range(&first, &end);
                }
            }
            Mutation::ForgetBodies {
                interface,
                from,
                through,
            } if from <= through => {
                for kind in [keys::PAYLOAD, keys::HEADERS] {
                    let (first, end) = keys::sequence_range(kind, *interface, *from, *through);
                    batch.delete_range(&first, &end);
                }
            }
            Mutation::Forget { .. } | Mutation::ForgetBodies { .. } => {}
            Mutation::DeleteRange(from, to) => {
                keys::encode(from, &mut key_bytes);
                keys::encode(to, &mut row_bytes);
                if key_bytes < row_bytes {
                    batch.delete_range(&key_bytes, &row_bytes);
                }
            }
            Mutation::Drop(id) => {
                for kind in keys::INTERFACE_KINDS {
                    let (first, end) = keys::interface_range(*kind, *id);
                    batch.delete_range(&first, &end);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ordo_core::{
        BodyId, DeadLetterKey, DestinationNumber, IndexKey, InterfaceId, MessageId, MessageKey,
        Sequence, StageNumber,
    };
    use std::collections::BTreeSet;
    use uuid::Uuid;

    /// The keys of a store; the values do not matter here.
    #[derive(Default)]
    struct Keys(BTreeSet<Vec<u8>>);

    impl EngineBatch for Keys {
        fn put(&mut self, key: &[u8], _: &[u8]) {
            self.0.insert(key.to_vec());
        }

        fn delete(&mut self, key: &[u8]) {
            self.0.remove(key);
        }

        fn delete_range(&mut self, first: &[u8], end: &[u8]) {
            assert!(first < end);
            self.0.retain(|key| &**key < first || end <= &**key);
        }
    }

    impl Keys {
        /// A store with rows under these keys.
        fn with(keys: &[Key]) -> Self {
            let put = |key: &Key| Mutation::Put(key.clone(), Row::Edits(1));
            let mut there = Self::default();
            put_mutations(&keys.iter().map(put).collect::<Vec<_>>(), &mut there);
            assert_eq!(there.keys().len(), keys.len());
            there
        }

        fn keys(&self) -> Vec<Key> {
            let keys = self.0.iter().map(|key| keys::decode(key).unwrap());
            keys.collect()
        }
    }

    fn id(n: u128) -> InterfaceId {
        InterfaceId(Uuid::from_u128(n))
    }

    /// Keys of the payloads and headers of one origin, as it was ingested and as it was edited.
    fn bodies(id: InterfaceId, origin: Sequence) -> Vec<Key> {
        let body = BodyId::of(origin);
        let bodies = [body, body.edited(1), body.edited(u16::MAX)];
        let keys = bodies.into_iter().flat_map(|body| {
            [0, 32]
                .map(|row| Key::Headers(id, body, row))
                .into_iter()
                .chain([Key::Payload(id, body)])
        });
        keys.collect()
    }

    /// A key of every kind that belongs to an interface, with the lowest and the highest parts.
    fn of_interface(id: InterfaceId) -> Vec<Key> {
        let mut keys = vec![
            Key::Config(id),
            Key::Restored(id),
            Key::Repairs(id),
            Key::FinalRejections(id),
            Key::Quarantine(id),
            Key::Counters(id),
            Key::Hours(id),
            Key::TermHours(id),
            Key::Term(id, 0, IndexKey([0; 16]), Sequence(0)),
            Key::Term(id, u32::MAX, IndexKey([0xff; 16]), Sequence(u64::MAX)),
            Key::Producer(id, String::new()),
            Key::Producer(id, "\u{10ffff}".repeat(60)),
            Key::HeldKey(id, MessageKey::new(&[0]).unwrap()),
            Key::HeldKey(id, MessageKey::new(&[0xff; 255]).unwrap()),
        ];
        for order in [0, u128::MAX].map(|order| MessageId(Uuid::from_u128(order))) {
            keys.extend([
                Key::Order(id, order),
                Key::OrderItem(id, order, u32::MAX),
                Key::OrderPart(id, order, u32::MAX),
            ]);
        }
        for number in [0, u8::MAX] {
            keys.push(Key::Stage(id, StageNumber(number)));
            keys.push(Key::Destination(id, DestinationNumber(number)));
            let key = MessageKey::new(&[number]).unwrap();
            keys.push(Key::DestinationHold(id, DestinationNumber(number), key));
        }
        for at in [Sequence(1), Sequence((1 << 48) - 1)] {
            let dead_letter = DeadLetterKey {
                sequence: at,
                destination: Some(DestinationNumber(u8::MAX)),
            };
            keys.extend([
                Key::DeadLetter(id, dead_letter),
                Key::ListedRejection(id, dead_letter),
                Key::Slot(id, at),
                Key::UnreceivedAnswer(id, at),
                Key::Variant(id, at),
                Key::Edits(id, at),
                Key::LaterEdits(id, at),
                Key::KeptBody(id, at),
                Key::RejectedMessage(id, at),
                Key::Fingerprint(id, at),
                Key::Record(id, at),
                Key::Event(id, at, u64::MAX, u32::MAX),
                Key::KeptHeaders(id, at, u64::MAX, u32::MAX),
                Key::StoredId(
                    id,
                    ordo_core::StoredId {
                        message_id: MessageId(Uuid::max()),
                        contents: at.0,
                    },
                ),
            ]);
            keys.extend(bodies(id, at));
        }
        keys
    }

    #[test]
    fn nothing_is_left_of_a_dropped_interface_and_everything_of_its_neighbours() {
        let ids = [0, 1, 2, 0xff, 0x100, u128::MAX - 1, u128::MAX].map(id);
        let mut there: Vec<Key> = ids.into_iter().flat_map(of_interface).collect();
        there.extend([Key::Clock, Key::Level, Key::WatchHours, Key::AuditChain]);
        there.extend([Key::Watch(u64::MAX, u32::MAX), Key::Audit(u64::MAX)]);
        let kinds: BTreeSet<u8> = Keys::with(&there).0.iter().map(|key| key[0]).collect();
        let known = [
            keys::CLOCK,
            keys::LEVEL,
            keys::WATCH_HOURS,
            keys::AUDIT_CHAIN,
            keys::WATCH,
            keys::AUDIT,
        ];
        let known = known.iter().chain(keys::INTERFACE_KINDS);
        assert_eq!(kinds, known.copied().collect());
        for dropped in ids {
            let mut store = Keys::with(&there);
            put_mutations(&[Mutation::Drop(dropped)], &mut store);
            let mut left = there.clone();
            left.retain(|key| key.interface() != Some(dropped));
            left.sort();
            assert_eq!(store.keys(), left, "{dropped}");
        }
    }

    #[test]
    fn forgotten_bodies_go_with_their_edits_and_nothing_else_does() {
        let ids = [0, 1, u128::MAX].map(id);
        let origins = || (1..=5).map(Sequence);
        let mut there: Vec<Key> = ids.into_iter().flat_map(of_interface).collect();
        for id in ids {
            there.extend(origins().skip(1).flat_map(|at| bodies(id, at)));
        }
        for interface in ids {
            let forget = |from, through| Mutation::ForgetBodies {
                interface,
                from: Sequence(from),
                through: Sequence(through),
            };
            let mut store = Keys::with(&there);
            // The last one is empty.
            let changes = [forget(2, 3), forget(5, 5), forget(5, 4)];
            put_mutations(&changes, &mut store);
            let mut left = there.clone();
            left.retain(|key| match key {
                Key::Payload(id, body) | Key::Headers(id, body, _) => {
                    *id != interface || ![2, 3, 5].contains(&body.origin().0)
                }
                _ => true,
            });
            left.sort();
            assert_eq!(store.keys(), left, "{interface}");
        }
    }
}
