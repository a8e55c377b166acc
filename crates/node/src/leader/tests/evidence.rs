//! When a message that waits for evidence is tried again, and what a consumer is sent during a look-ahead.

use super::super::frames::StoredPosition;
use super::*;
use ordo_core::Incarnation;
use ordo_core::limits::LOSS_REST_MS;

/// Interfaces with the default settings of the latest feature level.
fn site(interfaces: u8, names: &[&str]) -> World {
    let mut world = World::new(&vec![stages(names); interfaces.into()]);
    let level = FeatureLevel::LATEST;
    world.apply(vec![Command::RaiseLevel(RaiseLevel { level })]);
    assert!(world.interface().has_breaker());
    world
}

impl World {
    fn answer_now(&mut self, interface: u8, sequence: u64, kind: AnswerKind) {
        let interface = interface_id(interface);
        let answer = Answer {
            interface,
            destination: DestinationNumber(0),
            epoch: self.state.interface(interface).unwrap().destinations[0].epoch,
            sequence: Sequence(sequence),
            kind,
            reply: None,
            began_index: self.index,
        };
        let replies = self.apply(vec![Command::Answer(answer)]);
        assert!(matches!(replies[0], Reply::Answered { .. }), "{replies:?}");
    }

    fn refuse(&mut self, sequence: u64) {
        self.answer_now(
            1,
            sequence,
            AnswerKind::Reject {
                reason: "AR".into(),
            },
        );
    }

    /// Lets cluster time pass, while the consumers' heartbeats stay recent.
    fn wait(&mut self, ms: u64) {
        self.now.cluster = self.now.cluster.after_ms(ms);
        self.pass(0);
    }
}

#[test]
fn a_look_ahead_sends_one_message_at_a_time_also_after_an_election() {
    let mut world = site(1, &[]);
    let mut consumer = world.subscribe("a", 1, 0);
    world.ingest_many(5);
    assert_eq!(consumer.sequences(), [1, 2, 3, 4, 5]);
    world.refuse(1);
    assert_eq!(consumer.sequences(), [2]);
    world.refuse(2);
    assert_eq!(consumer.sequences(), [3]);
    world.change_leader();
    let mut consumer = world.subscribe("a", 1, 0);
    assert_eq!(consumer.sequences(), [3]);
    world.answer_now(1, 3, AnswerKind::Ack);
    assert_eq!(consumer.sequences(), [4, 5]);
    assert_eq!(world.interface().dead_letters.len(), 2);
}

#[test]
fn a_rejected_head_that_blocks_nothing_rests_until_a_message_arrives() {
    let mut world = site(1, &[]);
    let mut consumer = world.subscribe("a", 1, 0);
    world.ingest_many(1);
    let mut tried_at_s = Vec::new();
    for second in (0..8 * 3_600).step_by(5) {
        if consumer.sequences() == [1] {
            world.refuse(1);
            tried_at_s.push(second);
        }
        world.wait(5_000);
    }
    assert!(tried_at_s.len() < 50, "{tried_at_s:?}");
    assert!(matches!(tried_at_s[..], [.., before, last] if last - before == 3_600));
    assert!(consumer.sequences().is_empty());
    world.ingest_many(1);
    assert_eq!(consumer.sequences(), [1]);
    world.refuse(1);
    assert_eq!(consumer.sequences(), [2]);
}

#[test]
fn a_position_store_is_read_before_delivery_goes_back() {
    let stored = StoredPosition::At(interface_id(1), Incarnation::FIRST, Sequence(2));
    for (position, sent, failed) in [(StoredPosition::Absent, vec![1], 0), (stored, vec![], 1)] {
        let mut world = site(1, &[]);
        let (mut event, mut consumer) = subscription("a", "default", 1);
        event.stores_positions = true;
        world.releaser.subscribe(&world.state, event, world.now);
        world.round();
        world.ingest_many(2);
        world.refuse(1);
        consumer.pushes();
        world.refuse(2);
        world.wait(15_000);
        let pushes = consumer.pushes();
        assert!(matches!(
            pushes[..],
            [DeliverPush::Granted { .. }, DeliverPush::PositionQueries(_)]
        ));
        let session = consumer.key.session;
        world
            .releaser
            .take_positions(&world.state, session, &[position], world.now);
        world.round();
        assert_eq!(consumer.sequences(), sent);
        assert_eq!(world.interface().dead_letters.len(), failed);
    }
}

#[test]
fn a_consumer_gets_one_last_try_at_a_time() {
    let mut world = site(2, &[]);
    let mut consumers = [world.subscribe("a", 1, 0), world.subscribe("b", 1, 0)];
    world.ingest(1, 10);
    world.ingest(2, 10);
    for _ in 0..2 {
        for (interface, consumer) in (1..).zip(&mut consumers) {
            assert_eq!(consumer.sequences(), [1]);
            world.answer_now(
                interface,
                1,
                AnswerKind::Crashed {
                    reason: "signal".into(),
                },
            );
        }
        world.wait(1_000);
    }
    let sent = consumers.each_mut().map(TestConsumer::sequences);
    assert_eq!(sent.concat(), [1]);
    let first = usize::from(sent[0].is_empty());
    world.answer_now(first as u8 + 1, 1, AnswerKind::Ack);
    assert_eq!(consumers[1 - first].sequences(), [1]);
}

#[test]
fn a_message_that_loses_workers_rests_until_another_passes() {
    let mut world = site(2, &["parse"]);
    world.ingest(1, 10);
    let crash = |world: &mut World, id| {
        let mut worker = world.join(id, &["parse"], 1);
        assert_eq!(worker.sequences(), [1]);
        world.leave(&worker);
        world.pass(1_000);
        world.pass(10_000);
    };
    (1..=3).for_each(|id| crash(&mut world, id));
    world.pass(LOSS_REST_MS);
    crash(&mut world, 4);
    let mut worker = world.join(5, &["parse"], 1);
    world.pass(LOSS_REST_MS - 20_000);
    assert!(worker.given().is_empty());
    world.ingest(2, 10);
    let other = worker.given().remove(0);
    world.complete(&worker, &other);
    assert_eq!(worker.given()[0].message.interface, interface_id(1));
    assert!(world.interface().dead_letters.is_empty());
}
