//! Owners of prefixes, their offers, and idle destinations.

use super::*;
use crate::leader::{ClaimEvent, StoredPosition};
use ordo_core::{Incarnation, PrefixKey, RepairMessages, RepairPart};

/// Interfaces `a` and `b` without stages, and the subscriptions so far, whose consumers send heartbeats.
struct Site {
    world: World,
    subscriptions: Vec<TestConsumer>,
    stores_positions: bool,
}

impl Site {
    fn new() -> Self {
        let mut world = World::new(&[stages(&[]), stages(&[])]);
        world.now.instant = Instant::now();
        Self {
            world,
            subscriptions: Vec::new(),
            stores_positions: false,
        }
    }

    /// Subscribes a gateway: to a prefix with `a*`, after an offer with `+a`, and otherwise to one interface.
    fn subscribe(&mut self, consumer: u128, to: &str) {
        let (event, subscription) = subscription(to.trim_matches(['+', '*']), "default", consumer);
        let event = SubscribeEvent {
            name: "gateway".to_owned(),
            is_relay: true,
            credits: 1,
            stores_positions: self.stores_positions,
            idle_after: to.starts_with('+').then_some(Duration::from_secs(60)),
            ..event
        };
        let World {
            state,
            releaser,
            now,
            ..
        } = &mut self.world;
        if to.ends_with('*') {
            let keys = vec![PrefixKey::new("default", &event.interface)];
            releaser.claim(
                state,
                ClaimEvent {
                    subscribe: event,
                    keys,
                    wants_habits: true,
                },
                now.instant,
            );
        } else {
            releaser.subscribe(state, event, *now);
        }
        self.subscriptions.push(subscription);
        self.world.round();
    }

    fn give_back(&mut self, place: usize) {
        let world = &mut self.world;
        world
            .releaser
            .unsubscribe(&world.state, self.subscriptions[place].key, world.now);
        world.round();
    }

    fn ack(&mut self, sequence: u64) {
        self.world.apply(vec![Command::Answer(Answer {
            interface: interface_id(1),
            destination: DestinationNumber(0),
            epoch: self.world.destination().epoch,
            sequence: Sequence(sequence),
            kind: AnswerKind::Ack,
            reply: None,
            began_index: 0,
        })]);
    }

    fn answer(&mut self, place: usize, positions: &[StoredPosition]) {
        let world = &mut self.world;
        world.releaser.take_positions(
            &world.state,
            self.subscriptions[place].key.session,
            positions,
            world.now,
        );
        world.round();
    }

    /// An owner that stores positions is asked about `a`, which has been idle since it acknowledged 2.
    async fn with_query(stored_before: bool) -> Self {
        let mut site = Self::new();
        site.stores_positions = stored_before;
        site.subscribe(1, "a");
        site.pass(3).await;
        site.world.ingest_many(2);
        site.ack(2);
        site.give_back(0);
        site.subscriptions.clear();
        site.stores_positions = true;
        site.subscribe(2, "*");
        site.pass(3).await;
        assert_eq!(site.told(), "0:owns 0:a?");
        site
    }

    async fn pass(&mut self, seconds: u64) {
        for _ in 0..seconds {
            tokio::time::advance(Duration::from_secs(1)).await;
            self.subscriptions
                .iter()
                .for_each(|subscription| subscription.last_seen.touch());
            self.world.pass(1_000);
        }
    }

    /// What each subscription was told since the last call, after its place in the list.
    fn told(&mut self) -> String {
        let mut words = Vec::new();
        for (place, subscription) in self.subscriptions.iter_mut().enumerate() {
            for push in subscription.pushes() {
                let word = match &push {
                    DeliverPush::Waiting { .. } => "waits",
                    DeliverPush::Owned { .. } => "owns",
                    DeliverPush::Offer { name, .. } => name,
                    DeliverPush::Granted { .. } => "granted",
                    DeliverPush::Deliveries { .. } => "message",
                    DeliverPush::Ended { .. } => "ended",
                    DeliverPush::PositionQueries(queries) => &queries
                        .iter()
                        .map(|query| query.interface.clone() + "?")
                        .collect::<String>(),
                    DeliverPush::Update(_) => continue,
                };
                words.push(format!("{place}:{word}"));
            }
        }
        words.join(" ")
    }
}

#[tokio::test(start_paused = true)]
async fn a_destination_is_offered_with_its_first_message_and_taken_back_after_an_idle_minute() {
    let mut site = Site::new();
    site.subscribe(1, "*");
    site.subscribe(2, "*");
    assert_eq!(site.told(), "0:owns 1:waits");
    site.world.ingest_many(2);
    assert_eq!(site.told(), "0:a");
    site.pass(5).await;
    site.subscribe(1, "+a");
    site.pass(90).await;
    assert_eq!(site.told(), "0:a 2:granted 2:message");
    site.ack(1);
    assert_eq!(site.told(), "2:message");
    site.ack(2);
    site.pass(59).await;
    assert_eq!(site.told(), "");
    site.pass(1).await;
    assert_eq!(site.told(), "2:ended");
    assert!(site.world.releaser.queues.is_empty() && site.world.releaser.offers.vacant.is_empty());
    site.world.ingest_many(1);
    assert_eq!(site.told(), "0:a");
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_waits_six_seconds_for_the_owner() {
    for returns in [true, false] {
        let mut site = Site::new();
        site.subscribe(1, "*");
        site.world.ingest_many(1);
        site.world.change_leader();
        site.subscriptions.clear();
        site.subscribe(2, "*");
        site.subscribe(2, "+a");
        site.pass(5).await;
        assert_eq!(site.told(), "0:waits 1:ended");
        if returns {
            site.subscribe(1, "*");
        }
        site.pass(1).await;
        assert_eq!(
            site.told(),
            if returns { "2:owns 2:a" } else { "0:owns 0:a" }
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_standby_follows_a_silent_owner_after_six_seconds_and_one_that_leaves_at_once() {
    let mut site = Site::new();
    (1..=3).for_each(|consumer| site.subscribe(consumer, "*"));
    let _silent = site.subscriptions.remove(0);
    site.pass(5).await;
    assert_eq!(site.told(), "0:waits 1:waits");
    site.pass(1).await;
    site.give_back(0);
    assert_eq!(site.told(), "0:owns 0:ended 1:owns");
}

#[tokio::test(start_paused = true)]
async fn the_longest_prefix_wins_unless_it_yields_and_no_holder_is_preempted() {
    let mut site = Site::new();
    site.subscribe(1, "*");
    site.subscribe(2, "a*");
    site.subscribe(3, "a");
    site.world.ingest(1, 10);
    site.world.ingest(2, 10);
    assert_eq!(site.told(), "0:owns 0:b 1:owns 1:a 2:waits");
    for (place, told) in [(1, "0:a"), (0, "2:granted 2:message")] {
        let world = &mut site.world;
        world
            .releaser
            .yield_interface(&world.state, site.subscriptions[place].key, "a", world.now);
        world.round();
        assert_eq!(site.told(), told);
    }
    site.subscribe(2, "a*");
    site.world.ingest(1, 10);
    assert_eq!(site.told(), "1:ended 3:owns");
}

#[tokio::test(start_paused = true)]
async fn no_prefix_covers_the_lock_of_a_bridge() {
    let mut site = Site::new();
    site.world
        .apply(vec![create(interface_id(3), "jms-bridge/in", stages(&[]))]);
    site.subscribe(1, "*");
    site.subscribe(2, "jms-bridge/in");
    assert_eq!(site.told(), "0:owns 1:granted");
}

#[tokio::test(start_paused = true)]
async fn a_gateway_stands_by_until_the_grant_of_an_absent_one_has_ended() {
    let mut site = Site::new();
    site.subscribe(1, "+a");
    assert_eq!(site.told(), "0:granted");
    let absent = site.subscriptions.remove(0);
    site.world.disconnect(&absent);
    site.subscribe(2, "*");
    site.pass(5).await;
    assert_eq!(site.told(), "0:waits");
    site.pass(3).await;
    assert_eq!(site.told(), "0:owns");
}

#[tokio::test(start_paused = true)]
async fn the_gateway_that_holds_the_grants_gets_the_prefix_when_the_level_is_raised() {
    let mut site = Site::new();
    site.subscribe(1, "+a");
    site.subscribe(2, "a");
    site.subscribe(3, "*");
    assert_eq!(site.told(), "0:granted 1:waits 2:waits");
    site.subscribe(1, "*");
    assert_eq!(site.told(), "2:waits 3:owns");
}

#[tokio::test(start_paused = true)]
async fn the_part_of_a_new_role_goes_to_the_active_gateway() {
    let mut site = Site::new();
    site.subscribe(1, "a*");
    site.subscribe(2, "a*");
    site.world.ingest(2, 10);
    for place in [1, 0] {
        let World {
            state,
            releaser,
            now,
            ..
        } = &mut site.world;
        releaser.prefixes.extend(
            state,
            site.subscriptions[place].key,
            vec![PrefixKey::new("default", "b")],
            now.instant,
        );
        site.pass(2).await;
    }
    assert_eq!(site.told(), "0:owns 0:b 1:waits");
}

#[tokio::test(start_paused = true)]
async fn an_interface_that_is_switched_back_is_visited_once() {
    let mut site = Site::new();
    site.subscribe(1, "*");
    site.world.update(
        1,
        1,
        &InterfaceConfig {
            draining: true,
            ..stages(&[])
        },
    );
    site.world
        .apply(vec![Command::SetForwarding(ordo_core::SetForwarding {
            interface: interface_id(1),
            forwarding: true,
        })]);
    site.subscribe(1, "+a");
    site.pass(20).await;
    assert_eq!(site.told(), "0:owns 0:a 1:granted 1:ended");
}

#[tokio::test(start_paused = true)]
async fn after_a_restore_the_position_of_a_standby_holds_the_destination() {
    let mut site = Site::new();
    super::restore::restore(&mut site.world);
    site.subscribe(1, "*");
    site.subscribe(2, "*");
    site.pass(3).await;
    assert_eq!(site.told(), "0:a?b? 0:owns 1:waits 1:a?b?");
    site.answer(0, &[StoredPosition::Absent; 2]);
    assert!(site.world.destination().ahead().is_none());
    site.answer(1, &[at(3), StoredPosition::Absent]);
    assert_eq!(
        site.world
            .destination()
            .ahead()
            .map(|ahead| ahead.sequence.0),
        Some(3)
    );
}

fn at(sequence: u64) -> StoredPosition {
    StoredPosition::At(interface_id(1), Incarnation(1), Sequence(sequence))
}

#[tokio::test(start_paused = true)]
async fn a_low_position_of_an_idle_destination_counts_when_the_holder_confirms_it() {
    for (confirmed, missing) in [
        (at(1), Some(2..=2)),
        (StoredPosition::Absent, Some(1..=2)),
        (at(2), None),
    ] {
        let mut site = Site::with_query(true).await;
        site.answer(0, &[at(1)]);
        site.subscribe(2, "+a");
        site.pass(20).await;
        let told = site.told();
        assert!(
            told.starts_with("0:a ") && told.ends_with("1:granted 1:a?"),
            "{told}"
        );
        assert_eq!(site.world.destination().missing(), None);
        site.answer(1, &[confirmed]);
        site.pass(5).await;
        assert_eq!(site.world.destination().missing(), missing);
        assert!(site.told().ends_with("1:ended"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_store_that_is_behind_the_restored_cluster_is_held() {
    for (stored, missing) in [(1, Some(2..=2)), (2, None)] {
        let mut site = Site::with_query(true).await;
        site.subscriptions.clear();
        super::restore::restore(&mut site.world);
        site.subscribe(2, "a");
        site.pass(1).await;
        assert_eq!(site.told(), "0:granted 0:a?");
        site.answer(0, &[at(stored)]);
        assert_eq!(site.world.destination().missing(), missing);
    }
}

#[tokio::test(start_paused = true)]
async fn a_restored_cluster_queries_a_store_again_before_the_copies_for_its_gap() {
    for (stored, missing) in [(StoredPosition::Absent, Some(1..=2)), (at(1), None)] {
        let mut site = Site::with_query(true).await;
        site.subscriptions.clear();
        super::restore::restore(&mut site.world);
        site.subscribe(2, "a");
        site.pass(1).await;
        site.answer(0, &[at(1)]);
        site.pass(2).await;
        site.told();
        let interface = interface_id(1);
        super::restore::release(&mut site.world, true, true);
        let repair = RepairMessages {
            interface,
            id: "id".to_owned(),
            preview: String::new(),
            basis: site
                .world
                .state
                .interface(interface)
                .unwrap()
                .repair_basis(),
            part: RepairPart::Whole,
            changes: Vec::new(),
            possibly_sent: Default::default(),
            gap_destination: Some(DestinationNumber(0)),
            key: None,
        };
        site.world
            .apply(vec![Command::RepairMessages(Box::new(repair))]);
        site.pass(1).await;
        assert!(site.told().ends_with("0:a?"));
        assert_eq!(site.world.releaser.offers.doubted.len(), 1);
        site.answer(0, &[stored]);
        site.pass(2).await;
        assert_eq!(site.world.destination().missing(), missing);
        assert!(site.world.releaser.offers.doubted.is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn a_low_position_is_offered_once_the_grant_of_an_absent_holder_has_ended() {
    let mut site = Site::with_query(true).await;
    site.subscribe(2, "+a");
    site.pass(1).await;
    site.answer(1, &[at(2)]);
    let gone = site.subscriptions.remove(1).key;
    let world = &mut site.world;
    world
        .releaser
        .leave(&world.state, gone.session, &[gone.number], world.now);
    site.answer(0, &[at(1)]);
    site.pass(8).await;
    assert!(site.told().ends_with("0:a"));
}

#[tokio::test(start_paused = true)]
async fn an_unreadable_store_is_asked_again_and_a_new_store_has_lost_nothing() {
    let mut site = Site::with_query(false).await;
    site.answer(0, &[StoredPosition::Unknown]);
    site.pass(4).await;
    assert_eq!(site.told(), "");
    assert_eq!(site.world.releaser.positions.unreadable.len(), 1);
    site.pass(1).await;
    site.answer(0, &[StoredPosition::Absent]);
    site.pass(10).await;
    assert_eq!(site.told(), "0:a?");
    assert!(site.world.releaser.positions.unreadable.is_empty());
    site.subscribe(2, "+a");
    assert_eq!(site.world.destination().last_acknowledged, Sequence::ZERO);
}

#[tokio::test(start_paused = true)]
async fn a_doubted_destination_gets_nothing_and_a_position_from_before_an_acknowledgment_is_no_gap()
{
    let mut site = Site::with_query(true).await;
    site.world.ingest_many(1);
    site.subscribe(2, "+a");
    site.pass(1).await;
    assert_eq!(site.told(), "0:a 1:granted 1:a?");
    site.answer(1, &[at(2)]);
    assert_eq!(site.told(), "1:message");
    site.world
        .releaser
        .positions
        .begin_pass(site.subscriptions[1].key.session, site.world.now.instant);
    site.pass(1).await;
    assert_eq!(site.told(), "1:a?");
    site.ack(3);
    site.answer(1, &[at(2)]);
    assert_eq!(site.world.destination().missing(), None);
}

#[tokio::test(start_paused = true)]
async fn a_claim_beyond_the_limit_of_its_line_is_refused() {
    let mut site = Site::new();
    (0..=256).for_each(|consumer| site.subscribe(consumer, "*"));
    let pushes = site.subscriptions[256].pushes();
    assert!(
        matches!(&pushes[..], [DeliverPush::Ended { text, .. }] if text.contains("256 consumers"))
    );
}
