//! Orders built from parts.

use bytes::Bytes;
use ordo_core::{
    AbandonOrder, AddItems, BeginOrder, Command, DestinationNumber, Digest, ExpireOrder,
    FinishOrder, InterfaceConfig, InterfaceId, Key, MessageId, Mutation, NewItem, Production,
    Refusal, Reply, Row, Sequence, State,
};
use ordo_test_support::commands::{create, entry};
use ordo_test_support::state_machine::scenario::digest_of;
use std::collections::BTreeMap;
use uuid::Uuid;

const LAB: InterfaceId = InterfaceId(Uuid::from_u128(1));
const ORDER: MessageId = MessageId(Uuid::from_u128(7));

/// A state with its rows, reloaded after every command: nothing may depend on what is only in memory.
struct Bench {
    state: State,
    rows: BTreeMap<Key, Row>,
    index: u64,
    time: u64,
}

impl Bench {
    fn new(config: InterfaceConfig) -> Self {
        let mut bench = Self {
            state: State::default(),
            rows: BTreeMap::new(),
            index: 0,
            time: 1_000,
        };
        bench.apply(create(LAB, "lab", config));
        bench
    }

    fn apply(&mut self, command: Command) -> Reply {
        self.index += 1;
        let entry = entry(self.index, self.time, vec![command]);
        let replies = self
            .state
            .apply(&Production, self.index, entry, &mut Vec::new());
        for mutation in self.state.take_mutations() {
            match mutation {
                Mutation::Put(key, row) => drop(self.rows.insert(key, row)),
                Mutation::Delete(key) => drop(self.rows.remove(&key)),
                other => panic!("{other:?} has nothing to do with orders"),
            }
        }
        let rows = self.rows.clone().into_iter();
        self.state = State::load(rows).expect("what the state wrote is a state");
        replies.into_iter().next().expect("one command, one reply")
    }

    fn begin(&mut self) -> Reply {
        self.apply(Command::BeginOrder(BeginOrder {
            interface: LAB,
            order: ORDER,
            ttl_ms: 5_000,
            key: None,
            reopens: false,
        }))
    }

    fn add(&mut self, items: &[(&str, &str)]) -> Reply {
        let items = items.iter().map(|(key, payload)| NewItem {
            key: (*key).to_owned(),
            digest: digest_of(payload.as_bytes()),
            payload: Bytes::copy_from_slice(payload.as_bytes()),
        });
        self.apply(Command::AddItems(AddItems {
            interface: LAB,
            order: ORDER,
            items: items.collect(),
        }))
    }

    fn finish(&mut self, items: u64, by_hand: bool) -> Reply {
        self.apply(Command::FinishOrder(FinishOrder {
            interface: LAB,
            order: ORDER,
            items,
            digest: Digest([1; 16]),
            payload: Bytes::from_static(b"all of it"),
            headers: Vec::new(),
            by_operator: by_hand,
            fingerprint: Default::default(),
            lookup: ordo_core::Lookup::Skipped,
        }))
    }

    fn abandon(&mut self, by_hand: bool) -> Reply {
        self.apply(Command::AbandonOrder(AbandonOrder {
            interface: LAB,
            order: ORDER,
            by_operator: by_hand,
        }))
    }

    fn expire(&mut self) -> Reply {
        self.apply(Command::ExpireOrder(ExpireOrder {
            interface: LAB,
            order: ORDER,
        }))
    }

    /// Number of rows that belong to orders.
    fn order_rows(&self) -> usize {
        let of_orders = |key: &&Key| {
            matches!(
                key,
                Key::Order(..) | Key::OrderItem(..) | Key::OrderPart(..)
            )
        };
        self.rows.keys().filter(of_orders).count()
    }
}

fn items(reply: Reply) -> u64 {
    match reply {
        Reply::Order { items, .. } => items,
        other => panic!("{other:?}"),
    }
}

fn ordered(sequence: u64) -> Reply {
    let sequence = Sequence(sequence);
    Reply::Ordered { sequence }
}

fn refused(reply: Reply) -> Refusal {
    match reply {
        Reply::Refused(refusal) => refusal,
        other => panic!("{other:?}"),
    }
}

#[test]
fn an_order_becomes_one_message_once_it_is_finished() {
    let mut bench = Bench::new(InterfaceConfig::default());
    assert_eq!(items(bench.begin()), 0);
    assert_eq!(items(bench.add(&[("b", "2"), ("a", "1")])), 2);
    // Whoever does not know whether a call arrived repeats it.
    assert_eq!(items(bench.begin()), 2);
    assert_eq!(items(bench.add(&[("a", "1"), ("c", "3")])), 3);
    let lab = bench.state.interface(LAB).expect("it was created");
    assert_eq!(lab.last_sequence, Sequence::ZERO);
    let order = lab.orders[&ORDER].in_order();
    let keys: Vec<_> = order.into_iter().map(|(key, _)| key).collect();
    assert_eq!(keys, ["b", "a", "c"]);
    assert_eq!(
        refused(bench.finish(2, false)),
        Refusal::OrderItems {
            given: 2,
            item_count: 3
        }
    );
    assert_eq!(bench.finish(3, false), ordered(1));
    assert_eq!(bench.order_rows(), 0);
    // Every later call is answered with the sequence, and changes nothing.
    assert_eq!(bench.begin(), ordered(1));
    assert_eq!(bench.add(&[("d", "4")]), ordered(1));
    assert_eq!(bench.finish(9, false), ordered(1));
    assert_eq!(bench.abandon(false), ordered(1));
    let lab = bench.state.interface(LAB).expect("it was created");
    assert_eq!(lab.last_sequence, Sequence(1));
    let destination = lab.destination(DestinationNumber(0)).expect("there is one");
    assert_eq!(
        (destination.checkpoint, lab.watermark),
        (Sequence::ZERO, Sequence(1))
    );
}

#[test]
fn an_item_that_comes_with_another_payload_is_refused_with_all_that_came_with_it() {
    let mut bench = Bench::new(InterfaceConfig::default());
    assert_eq!(
        refused(bench.add(&[("a", "1")])),
        Refusal::UnknownOrder(ORDER)
    );
    bench.begin();
    bench.add(&[("a", "1")]);
    let conflict = Refusal::ConflictingItem("a".to_owned());
    assert_eq!(refused(bench.add(&[("b", "2"), ("a", "other")])), conflict);
    assert_eq!(items(bench.begin()), 1);
}

#[test]
fn an_order_never_exceeds_the_payload_of_one_message() {
    let mut bench = Bench::new(InterfaceConfig {
        payload_bytes_max: 100,
        ..InterfaceConfig::default()
    });
    bench.begin();
    assert_eq!(items(bench.add(&[("a", &"x".repeat(60))])), 1);
    let refusal = refused(bench.add(&[("b", &"x".repeat(30))]));
    assert!(
        matches!(refusal, Refusal::OrderFull { items: 2, .. }),
        "{refusal}"
    );
    assert_eq!(items(bench.begin()), 1);
}

#[test]
fn an_order_left_open_is_kept_for_an_operator() {
    let mut bench = Bench::new(InterfaceConfig::default());
    bench.begin();
    bench.add(&[("a", "1")]);
    assert_eq!(refused(bench.expire()), Refusal::UnknownOrder(ORDER));
    bench.time += 5_000;
    // Nobody gets in before the leader says so.
    assert_eq!(
        refused(bench.add(&[("b", "2")])),
        Refusal::OrderExpired(ORDER)
    );
    assert_eq!(bench.expire(), Reply::Done);
    let expired = Refusal::OrderExpired(ORDER);
    assert_eq!(refused(bench.begin()), expired);
    assert_eq!(refused(bench.finish(1, false)), expired);
    assert_eq!(refused(bench.abandon(false)), expired);
    assert_eq!(bench.order_rows(), 3);
    assert_eq!(bench.finish(1, true), ordered(1));
}

#[test]
fn an_abandoned_order_leaves_nothing() {
    let mut bench = Bench::new(InterfaceConfig::default());
    bench.begin();
    bench.add(&[("a", "1"), ("b", "2")]);
    assert_eq!(bench.abandon(false), Reply::Done);
    assert_eq!(bench.abandon(false), Reply::Done);
    assert_eq!(bench.order_rows(), 0);
    // It can be begun again, with other items.
    bench.begin();
    assert_eq!(items(bench.add(&[("a", "other")])), 1);
}

#[test]
fn after_a_discard_an_order_is_begun_again_to_correct_it() {
    let mut bench = Bench::new(InterfaceConfig::default());
    let level = ordo_core::FeatureLevel::LATEST;
    bench.apply(Command::RaiseLevel(ordo_core::RaiseLevel { level }));
    let finish = |bench: &mut Bench, digest| {
        bench.apply(Command::FinishOrder(FinishOrder {
            interface: LAB,
            order: ORDER,
            items: 0,
            digest: Digest([digest; 16]),
            payload: Bytes::new(),
            headers: Vec::new(),
            by_operator: false,
            fingerprint: vec![digest].into(),
            lookup: ordo_core::Lookup::Skipped,
        }))
    };
    let open = Reply::Order { items: 0, bytes: 0 };
    assert_eq!(
        (bench.begin(), finish(&mut bench, 1)),
        (open.clone(), ordered(1))
    );
    assert_eq!(bench.begin(), ordered(1));
    let destination = DestinationNumber(0);
    let sequence = Sequence(1);
    let turn = ordo_core::Turn(0);
    bench.apply(Command::SkipDelivery(ordo_core::SkipDelivery {
        interface: LAB,
        destination,
        sequence,
        turn,
        is_in_flight: false,
    }));
    let key = ordo_core::DeadLetterKey {
        sequence,
        destination: Some(destination),
    };
    let discard = ordo_core::DiscardDeadLetter {
        interface: LAB,
        key,
        turn: None,
    };
    assert_eq!(
        bench.apply(Command::DiscardDeadLetter(discard)),
        Reply::Done
    );

    // The same order again gets its first answer, and another one corrects it.
    assert_eq!(
        (bench.begin(), finish(&mut bench, 1)),
        (open.clone(), ordered(1))
    );
    assert_eq!((bench.begin(), finish(&mut bench, 2)), (open, ordered(2)));
    assert_eq!(bench.begin(), ordered(2));
    let lab = bench.state.interface(LAB).expect("it was created");
    assert_eq!(
        lab.slot(Sequence(2)).and_then(|slot| lab.corrects(slot)),
        Some(sequence)
    );
    assert_eq!(lab.all_of(ORDER), [Sequence(2), sequence]);
    let stored = bench.rows.get(&Key::Fingerprint(LAB, Sequence(2)));
    assert!(matches!(stored, Some(Row::Fingerprint(bytes)) if **bytes == [2]));
}
