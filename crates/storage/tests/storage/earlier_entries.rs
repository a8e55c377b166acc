//! Log entries of version 0.1.0 still mean what they meant then. Fields that came later are not looked at here.
#![allow(clippy::unwrap_used, reason = "tests")]

use ordo_core::{
    AnswerKind, ClusterTime, Command, ConsumerId, DeadLetterKey, DestinationNumber, Digest, Epoch,
    Header, Incarnation, InterfaceConfig, InterfaceId, MessageId, Outcome, Sequence, StageNumber,
    Turn, WallTime,
};
use ordo_storage::entry::decode;
use uuid::Uuid;

const INTERFACE: InterfaceId = InterfaceId(Uuid::from_bytes([0x11; 16]));
const MESSAGE: MessageId = MessageId(Uuid::from_bytes([0x22; 16]));
const CONSUMER: ConsumerId = ConsumerId(Uuid::from_bytes([0x33; 16]));
const DESTINATION: DestinationNumber = DestinationNumber(1);
const SEQUENCE: Sequence = Sequence(300);

/// The command of the entry of that name, which must be of that kind.
macro_rules! command {
    ($kind:ident, $name:expr) => {
        match decoded($name) {
            Command::$kind(command) => command,
            other => panic!("{other:?}"),
        }
    };
}

/// The command of the entry of that name.
fn decoded(name: &str) -> Command {
    let mut lines = include_str!("data/entries-0.1.0").lines();
    let hex = lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
    let digits = hex.unwrap().as_bytes().chunks(2);
    let byte = |two: &[u8]| u8::from_str_radix(str::from_utf8(two).unwrap(), 16).unwrap();
    let entry = decode(digits.map(byte).collect()).unwrap();
    assert_eq!(entry.level, ordo_core::FeatureLevel::V1);
    let times = (entry.cluster_time, entry.wall_time);
    assert_eq!(times, (ClusterTime(1_000), WallTime(2_000)));
    let position = entry.position;
    assert_eq!((position.term, position.run, position.n), (3, 4, 5));
    let [command] = <[Command; 1]>::try_from(entry.commands).unwrap();
    command
}

fn pairs(headers: &[Header]) -> Vec<(&str, &str)> {
    let pairs = headers.iter().map(|h| (h.name.as_str(), h.value.as_str()));
    pairs.collect()
}

#[test]
fn what_producers_sent() {
    let ingest = command!(Ingest, "ingest");
    assert_eq!((ingest.interface, ingest.message_id), (INTERFACE, MESSAGE));
    assert_eq!(ingest.digest, Digest([0x44; 16]));
    assert_eq!(ingest.payload, "good apples");
    assert_eq!(
        pairs(&ingest.headers),
        [("channel", "web"), ("rush", "yes")]
    );
    assert_eq!(ingest.numbered, Some(("till-7".to_owned(), 12)));
    let session = ingest
        .session
        .map(|(session, received)| (session.0.get(), received));
    assert_eq!(session, Some((13, Sequence(14))));

    let ingest = command!(Ingest, "ingest, nothing optional");
    assert_eq!((ingest.interface, ingest.message_id), (INTERFACE, MESSAGE));
    assert!(ingest.payload.is_empty() && ingest.headers.is_empty());
    assert_eq!((ingest.numbered, ingest.session), (None, None));

    let refused = command!(RefuseIngest, "refuse ingest");
    assert_eq!(
        (refused.interface, refused.message_id),
        (INTERFACE, MESSAGE)
    );
    assert_eq!(refused.numbered, ("till-7".to_owned(), 12));

    let set = command!(SetProducerSequence, "set producer sequence");
    assert_eq!(
        (set.interface, set.producer.as_str()),
        (INTERFACE, "till-7")
    );
    assert_eq!((set.from, set.to), (12, 20));
}

/// The outcome of the report of that name.
fn outcome(name: &str) -> Outcome {
    let report = command!(Report, name);
    assert_eq!((report.interface, report.sequence), (INTERFACE, SEQUENCE));
    assert_eq!((report.stage, report.turn), (StageNumber(2), Turn(7)));
    report.outcome
}

#[test]
fn what_workers_reported() {
    match outcome("report complete") {
        Outcome::Complete {
            payload,
            headers,
            destinations,
            ..
        } => {
            assert_eq!(payload.unwrap(), "checked good apples");
            assert_eq!(pairs(&headers), [("price", "3")]);
            assert_eq!(destinations, [DestinationNumber(0), DestinationNumber(1)]);
        }
        other => panic!("{other:?}"),
    }
    match outcome("report complete, nothing optional") {
        Outcome::Complete {
            payload,
            headers,
            destinations,
            ..
        } => assert!(payload.is_none() && headers.is_empty() && destinations.is_empty()),
        other => panic!("{other:?}"),
    }
    match outcome("report retry") {
        Outcome::Retry { reason, jitter, .. } => {
            assert_eq!((reason.as_str(), jitter), ("no price yet", 600));
        }
        other => panic!("{other:?}"),
    }
    match outcome("report reject") {
        Outcome::Reject { reason, .. } => assert_eq!(reason, "not sold here"),
        other => panic!("{other:?}"),
    }
    match outcome("report filter") {
        Outcome::Filter { reason, .. } => assert_eq!(reason, "not an order"),
        other => panic!("{other:?}"),
    }

    let loss = command!(Loss, "loss");
    assert_eq!((loss.interface, loss.sequence), (INTERFACE, SEQUENCE));
    assert_eq!((loss.stage, loss.turn), (StageNumber(2), Turn(7)));
    assert_eq!(loss.reason, "worker pricer went away");
}

/// The answer of that name.
fn answer(name: &str) -> AnswerKind {
    let answer = command!(Answer, name);
    assert_eq!((answer.interface, answer.sequence), (INTERFACE, SEQUENCE));
    assert_eq!((answer.destination, answer.epoch), (DESTINATION, Epoch(9)));
    answer.kind
}

#[test]
fn what_consumers_asked_and_answered() {
    let position = Some((Incarnation(1), Sequence(299)));
    for (name, position) in [("grant", position), ("grant, nothing optional", None)] {
        let grant = command!(Grant, name);
        assert_eq!(
            (grant.interface, grant.destination),
            (INTERFACE, DESTINATION)
        );
        assert_eq!((grant.consumer, grant.name.as_str()), (CONSUMER, "books"));
        assert_eq!(grant.position, position);
    }
    let end = command!(GrantEnd, "grant end");
    assert_eq!((end.interface, end.destination), (INTERFACE, DESTINATION));
    assert_eq!(end.epoch, Epoch(9));

    assert!(matches!(answer("answer ack"), AnswerKind::Ack));
    match answer("answer retry") {
        AnswerKind::Retry {
            after_ms, reason, ..
        } => assert_eq!((after_ms, reason.as_str()), (1_500, "busy")),
        other => panic!("{other:?}"),
    }
    match answer("answer reject") {
        AnswerKind::Reject { reason, .. } => assert_eq!(reason, "no plums please"),
        other => panic!("{other:?}"),
    }
    match answer("answer unavailable") {
        AnswerKind::Unavailable {
            after_ms,
            sent,
            reason,
            ..
        } => assert_eq!(
            (after_ms, sent, reason.as_str()),
            (2_500, true, "no answer")
        ),
        other => panic!("{other:?}"),
    }

    let note = command!(NoteDelivery, "note delivery");
    assert_eq!((note.interface, note.destination), (INTERFACE, DESTINATION));
    assert_eq!((note.sequence, note.epoch), (SEQUENCE, Epoch(9)));
    assert_eq!(
        (note.code.as_str(), note.text.as_str()),
        ("AE", "came twice")
    );
}

/// Checks the configuration that both entries with one have, but for its window.
fn check(config: &InterfaceConfig) {
    let [check, price] = config.stages.as_slice() else {
        panic!("{:?}", config.stages);
    };
    assert_eq!(
        (check.name.as_str(), price.name.as_str()),
        ("check", "price")
    );
    assert_eq!((check.max_attempts, check.max_losses), (4, 5));
    assert_eq!((check.lease_ms, check.work_ms_max), (6_000, 9_000));
    assert_eq!((check.backoff_ms, check.backoff_ms_max), (0, 8_000));
    assert_eq!((price.max_attempts, price.max_losses), (1, 2));
    assert_eq!((price.lease_ms, price.work_ms_max), (3_000, 0));
    assert_eq!((price.backoff_ms, price.backoff_ms_max), (40, 50));
    let [shop, archive] = config.destinations.as_slice() else {
        panic!("{:?}", config.destinations);
    };
    assert_eq!(
        (shop.name.as_str(), archive.name.as_str()),
        ("shop", "archive")
    );
    assert_eq!((shop.max_attempts, shop.max_in_flight), (6, 7));
    assert_eq!((archive.max_attempts, archive.max_in_flight), (8, 9));
    assert_eq!((config.backlog, config.dedup_messages), (2_000, 0));
    assert!(config.paused);
    assert_eq!(config.payload_bytes_max, 4_000);
    assert_eq!(config.dead_letters_max, 50);
    assert_eq!(config.dead_letter_bytes_max, 6_000);
}

#[test]
fn what_was_configured() {
    let create = command!(CreateInterface, "create interface");
    assert_eq!(
        (create.interface, create.name.as_str()),
        (INTERFACE, "orders")
    );
    assert_eq!(create.config.window, 1_000);
    check(&create.config);
    let update = command!(UpdateInterface, "update interface");
    assert_eq!((update.interface, update.config_version), (INTERFACE, 3));
    assert_eq!(update.config.window, 500);
    check(&update.config);
}

#[test]
fn what_people_decided() {
    let key = |destination| DeadLetterKey {
        sequence: SEQUENCE,
        destination,
    };
    let discard = command!(DiscardDeadLetter, "discard dead letter");
    assert_eq!((discard.interface, discard.key), (INTERFACE, key(None)));
    let redrive = command!(RedriveDeadLetter, "redrive dead letter");
    assert_eq!(
        (redrive.interface, redrive.key),
        (INTERFACE, key(Some(DESTINATION)))
    );
    assert!(redrive.in_place_only);
    let skip = command!(SkipDelivery, "skip delivery");
    assert_eq!((skip.interface, skip.destination), (INTERFACE, DESTINATION));
    assert_eq!((skip.sequence, skip.turn), (SEQUENCE, Turn(7)));
    let turn = Some(Turn(7));
    for (name, turn) in [
        ("resume delivery", turn),
        ("resume delivery, nothing optional", None),
    ] {
        let resume = command!(ResumeDelivery, name);
        assert_eq!(
            (resume.interface, resume.destination, resume.turn),
            (INTERFACE, DESTINATION, turn)
        );
    }
    let repair = command!(LiftQuarantine, "repair interface");
    assert_eq!(repair.interface, INTERFACE);
}

#[test]
fn what_the_leader_proposed_by_itself() {
    let forget = command!(ForgetFinished, "forget finished");
    assert_eq!((forget.interface, forget.through), (INTERFACE, SEQUENCE));
    let quarantine = command!(QuarantineInterface, "quarantine interface");
    assert_eq!(quarantine.interface, INTERFACE);
    assert_eq!(quarantine.invariant, "ids_are_known");
}
