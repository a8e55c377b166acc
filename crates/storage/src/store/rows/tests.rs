//! Tests that every row reads back as it was written, and that its bytes never change.

use super::*;
use ordo_core::access::{Role, RoleGrant, Token, TokenHash};
use ordo_core::{
    AuditHead, AuditRow, BodyId, BodyRef, BranchPoint, ClockRow, ClusterTime, ConsumerId,
    CountersRow, DeadLetter, DeadLetterKey, DeliveryTry, Destination, DestinationConfig,
    DestinationDetails, DestinationNumber, DestinationSet, Digest, Epoch, EventKind, EventRow,
    FailCause, FinishedHour, GiveUpCause, GrantHolder, HeadRefusal, Header, HeldKey, IdVariant,
    Incarnation, IndexKey, InterfaceConfig, InterfaceId, KeptHeadersRow, MessageDetails, MessageId,
    MessageKey, OnFailure, OrderItem, OrderRow, Outage, Producer, ProducerSession, Quarantine,
    ReceiverAhead, Record, RepairProgress, Repairs, RestorePoint, RestoreState, RunPosition,
    Sequence, SessionRow, StageConfig, StageNumber, StageState, Status, Stopwatch, TryKind, Turn,
    UndeliveredCause, UnfinishedRepair, UnreceivedAnswer, WallTime, WatchEvent, WatchGroup,
    WatchKind, WatchRow,
};
use proptest::option::of;
use proptest::prelude::*;
use std::num::NonZeroU64;
use uuid::Uuid;

const ID: InterfaceId = InterfaceId(Uuid::nil());

fn message() -> impl Strategy<Value = MessageId> {
    any::<u128>().prop_map(|n| MessageId(Uuid::from_u128(n)))
}

fn sequence() -> impl Strategy<Value = Sequence> {
    any::<u64>().prop_map(Sequence)
}

fn session() -> impl Strategy<Value = ProducerSession> {
    any::<NonZeroU64>().prop_map(ProducerSession)
}

fn dead_letter_key() -> impl Strategy<Value = DeadLetterKey> {
    (sequence(), of(any::<u8>())).prop_map(|(sequence, destination)| DeadLetterKey {
        sequence,
        destination: destination.map(DestinationNumber),
    })
}

fn body() -> impl Strategy<Value = BodyId> {
    (0..1u64 << 48, any::<u16>())
        .prop_map(|(origin, edits)| BodyId::of(Sequence(origin)).edited(edits))
}

fn contents() -> impl Strategy<Value = BodyRef> {
    let sizes = any::<(u32, u64, u16, u8)>();
    (body(), sizes).prop_map(|(body, sizes)| BodyRef {
        body,
        payload_bytes: sizes.0,
        header_rows: sizes.1,
        header_bytes: sizes.2,
        header_count: sizes.3,
    })
}

fn message_key() -> impl Strategy<Value = MessageKey> {
    proptest::collection::vec(any::<u8>(), 1..9).prop_map(|key| MessageKey::new(&key).unwrap())
}

fn cause() -> impl Strategy<Value = FailCause> {
    proptest::sample::select(vec![
        FailCause::Rejected,
        FailCause::Attempts,
        FailCause::Losses,
        FailCause::DeliveryRejected,
        FailCause::DeliveryAttempts,
        FailCause::Deadline,
        FailCause::HeldKey,
    ])
}

fn status() -> impl Strategy<Value = Status> {
    prop_oneof![
        Just(Status::Pending),
        Just(Status::Ready),
        cause().prop_map(Status::Failed),
        Just(Status::Filtered),
        Just(Status::Cancelled),
        Just(Status::Parked),
    ]
}

fn details() -> impl Strategy<Value = Option<Box<MessageDetails>>> {
    let given_up = prop_oneof![
        Just(GiveUpCause::ByOperator),
        Just(GiveUpCause::ByTime),
        Just(GiveUpCause::Discarded),
    ];
    let state = proptest::collection::vec(any::<u8>(), 0..9);
    let details = (
        of(message_key()),
        of(sequence()),
        any::<(u16, u32, Option<u64>, u64)>(),
        state,
        of(given_up),
    );
    of(
        details.prop_map(|(key, resend_of, numbers, state, given_up)| {
            Box::new(MessageDetails {
                key,
                resend_of,
                timeouts: numbers.0,
                deferrals: numbers.1,
                defer_state: state.into(),
                deadline_ms: numbers.2,
                failed_at_ms: numbers.3,
                given_up,
                cancelled_for: DestinationSet::from_iter([DestinationNumber(3)]),
                ..MessageDetails::default()
            })
        }),
    )
}

/// Only the state machine stops a clock, so one that was stopped is read from its fields.
fn stopwatch() -> impl Strategy<Value = Stopwatch> {
    any::<(u64, Option<u64>)>().prop_map(|fields| same_fields(&fields))
}

/// Makes a value from others that are encoded like its fields.
fn same_fields<T: DeserializeOwned>(fields: &impl Serialize) -> T {
    let mut bytes = Vec::new();
    encode_fields(fields, &mut bytes);
    decode_fields(&bytes).unwrap()
}

fn clock() -> impl Strategy<Value = (Key, Row)> {
    (any::<[u64; 5]>()).prop_map(|[a, b, term, run, n]| {
        let row = ClockRow {
            cluster_time: ClusterTime(a),
            wall_time: WallTime(b),
            position: RunPosition { term, run, n },
        };
        (Key::Clock, Row::Clock(row))
    })
}

fn on_failure() -> impl Strategy<Value = OnFailure> {
    prop_oneof![
        Just(OnFailure::Skip),
        any::<u64>().prop_map(|ms| OnFailure::Hold { ms }),
        any::<u64>().prop_map(|ms| OnFailure::HoldThenHalt { ms }),
        Just(OnFailure::Halt),
    ]
}

fn config() -> impl Strategy<Value = (Key, Row)> {
    let names = (".{0,9}", "[a-z]{1,9}");
    let numbers = any::<(u32, u64, u32)>();
    (names, numbers, on_failure(), on_failure(), any::<bool>()).prop_map(
        |((name, stage), numbers, on_failure, of_destination, draining)| {
            let config = InterfaceConfig {
                stages: vec![StageConfig {
                    work_ms_max: numbers.2,
                    ..StageConfig::named(&stage)
                }],
                destinations: vec![DestinationConfig {
                    on_failure: of_destination,
                    ..DestinationConfig::named("default")
                }],
                on_failure,
                draining,
                ..InterfaceConfig::default()
            };
            let row = ConfigRow {
                name,
                incarnation: Incarnation(numbers.0),
                config_version: numbers.1,
                config,
                first_sequence: Sequence::first(),
                forwarding: false,
                first_sequence_pending: Default::default(),
                history: Default::default(),
                stage_lists: Default::default(),
            };
            (Key::Config(ID), Row::Config(Box::new(row)))
        },
    )
}

fn quarantine() -> impl Strategy<Value = (Key, Row)> {
    ("[a-z_]{0,9}", any::<u64>(), any::<u64>()).prop_map(|(invariant, log_index, at)| {
        let row = Quarantine {
            invariant,
            log_index,
            at: WallTime(at),
        };
        (Key::Quarantine(ID), Row::Quarantine(row))
    })
}

fn counters() -> impl Strategy<Value = (Key, Row)> {
    let row =
        (session(), sequence(), sequence()).prop_map(|(session, since, received)| SessionRow {
            session,
            since,
            received,
        });
    let sessions = proptest::collection::vec(row, 0..4);
    (any::<[u64; 9]>(), sessions, any::<u32>(), stopwatch()).prop_map(
        |([a, b, failed, filtered, c, d, redrives, key_holds, e], sessions, in_a_row, clock)| {
            let row = CountersRow {
                last_sequence: Sequence(a),
                watermark: Sequence(b),
                failed,
                filtered,
                known_from: Sequence(c),
                forgotten_through: Sequence(d),
                redrives,
                sessions,
                failures_in_a_row: in_a_row,
                clock,
                key_holds,
                bodies_forgotten_through: Sequence(e),
                work_left_after: Default::default(),
                activity: Default::default(),
                block: Default::default(),
                originals_through: Default::default(),
                time_order: Default::default(),
            };
            (Key::Counters(ID), Row::Counters(Box::new(row)))
        },
    )
}

fn hours() -> impl Strategy<Value = (Key, Row)> {
    let hour = (any::<u32>(), sequence()).prop_map(|(hour, from)| FinishedHour { hour, from });
    proptest::collection::vec(hour, 0..4).prop_map(|hours| (Key::Hours(ID), Row::Hours(hours)))
}

fn stage() -> impl Strategy<Value = (Key, Row)> {
    let probe = of((sequence(), any::<u32>().prop_map(Turn)));
    let outage = (any::<(u64, u64, u64, u32)>(), probe, ".{0,9}").prop_map(
        |((since, until, pause_ms, probes), probe, reason)| Outage {
            since: WallTime(since),
            until: ClusterTime(until),
            pause_ms,
            probes,
            probe,
            reason,
        },
    );
    (any::<(u32, u32)>(), of(outage), stopwatch()).prop_map(
        |((generation, outages), outage, clock)| {
            let row = StageState {
                suspect: Some(ordo_core::SuspectMessage {
                    fails_alone: true,
                    sequence: Sequence(7),
                    since: WallTime(1),
                    outages: 2,
                    reason: Some("500".to_owned()),
                }),
                generation,
                outage,
                outages,
                clock,
                standing: Default::default(),
            };
            (Key::Stage(ID, StageNumber(0)), Row::Stage(Box::new(row)))
        },
    )
}

fn held_key() -> impl Strategy<Value = (Key, Row)> {
    (message_key(), any::<(u64, u64)>(), sequence()).prop_map(
        |(key, (generation, since), failed)| {
            let row = HeldKey {
                generation,
                since: WallTime(since),
                failed,
            };
            (Key::HeldKey(ID, key), Row::HeldKey(row))
        },
    )
}

fn order() -> impl Strategy<Value = (Key, Row)> {
    let times = any::<(u64, u64, Option<u64>)>();
    (message(), times, of(message_key())).prop_map(|(order, times, key)| {
        let row = OrderRow {
            begun_at: WallTime(times.0),
            expires: ClusterTime(times.1),
            expired_at: times.2.map(WallTime),
            key,
        };
        (Key::Order(ID, order), Row::Order(row))
    })
}

fn order_item() -> impl Strategy<Value = (Key, Row)> {
    let numbers = any::<(u32, u32)>();
    (message(), ".{0,9}", numbers).prop_map(|(order, key, (number, payload_bytes))| {
        let item = OrderItem {
            number,
            digest: Digest([4; 16]),
            payload_bytes,
        };
        (Key::OrderItem(ID, order, number), Row::OrderItem(key, item))
    })
}

fn edits() -> impl Strategy<Value = (Key, Row)> {
    any::<u16>().prop_map(|edits| (Key::Edits(ID, Sequence(1)), Row::Edits(edits)))
}

fn rejected_message() -> impl Strategy<Value = (Key, Row)> {
    any::<Option<u64>>().prop_map(|origin| {
        (
            Key::RejectedMessage(ID, Sequence(1)),
            Row::RejectedMessage(origin.map(Sequence)),
        )
    })
}

fn unreceived() -> impl Strategy<Value = (Key, Row)> {
    (session(), message(), any::<u32>()).prop_map(|(session, message_id, hour)| {
        let row = UnreceivedAnswer {
            session,
            message_id,
            digest: Digest([5; 16]),
            hour,
        };
        (
            Key::UnreceivedAnswer(ID, Sequence(1)),
            Row::UnreceivedAnswer(row),
        )
    })
}

fn variant() -> impl Strategy<Value = (Key, Row)> {
    (message(), message(), of(sequence()), any::<bool>()).prop_map(
        |(sent_as, message_id, corrects, discarded)| {
            let row = IdVariant {
                sent_as,
                message_id,
                digest: Digest([6; 16]),
                corrects,
                discarded,
                retained_since: Default::default(),
                rejection: None,
            };
            (Key::Variant(ID, Sequence(1)), Row::Variant(Box::new(row)))
        },
    )
}

fn one_try() -> impl Strategy<Value = DeliveryTry> {
    let kinds = vec![
        TryKind::Retry,
        TryKind::Unavailable,
        TryKind::Sent,
        TryKind::Rejected,
    ];
    let kind = proptest::sample::select(kinds);
    (kind, any::<u64>(), ".{0,9}").prop_map(|(kind, at, reason)| {
        let at = WallTime(at);
        DeliveryTry { kind, at, reason }
    })
}

fn destination() -> impl Strategy<Value = (Key, Row)> {
    let holder = (any::<u128>(), ".{0,9}").prop_map(|(consumer, name)| GrantHolder {
        consumer: ConsumerId(Uuid::from_u128(consumer)),
        name,
    });
    let tries = proptest::collection::vec(one_try(), 0..4);
    let refused = (cause(), any::<u64>()).prop_map(|(cause, at_ms)| HeadRefusal { cause, at_ms });
    (
        any::<[u64; 5]>(),
        of(holder),
        any::<[u32; 3]>(),
        (".{0,9}", tries),
        (of(refused), of(contents()), sequence()),
    )
        .prop_map(
            |(wide, holder, narrow, (reason, tries), (refused, edited, since))| {
                let row = Destination {
                    checkpoint: Sequence(wide[0]),
                    epoch: Epoch(wide[1]),
                    holder,
                    suspended_until: ClusterTime(wide[2]),
                    attempts: narrow[0],
                    reason,
                    delivered: wide[3],
                    skipped: wide[4],
                    repeats: narrow[1],
                    last_acknowledged: Sequence::ZERO,
                    turn: Turn(narrow[2]),
                    details: DestinationDetails {
                        tries,
                        refused,
                        edited,
                        since,
                        extension: Default::default(),
                    }
                    .boxed(),
                    dependency: Default::default(),
                    stores_positions: false,
                    is_acknowledged_before_restore: false,
                };
                (
                    Key::Destination(ID, DestinationNumber(0)),
                    Row::Destination(Box::new(row)),
                )
            },
        )
}

fn producer() -> impl Strategy<Value = (Key, Row)> {
    (any::<u64>(), message(), of(sequence())).prop_map(|(last, message_id, sequence)| {
        let row = Producer {
            digest: Some(Digest([7; 16])),
            last,
            message_id,
            sequence,
        };
        (Key::Producer(ID, String::new()), Row::Producer(row))
    })
}

fn dead_letter() -> impl Strategy<Value = (Key, Row)> {
    let times = proptest::collection::vec(any::<u32>(), 0..7);
    let outages = (any::<u32>(), details(), any::<bool>());
    (
        (message(), cause(), ".{0,9}", times),
        any::<(u64, u64)>(),
        contents(),
        (of(sequence()), of(dead_letter_key())),
        outages,
    )
        .prop_map(
            |(
                (message_id, cause, reason, times),
                (accepted, failed),
                contents,
                (redriven_as, redrive_of),
                (outages, details, parked),
            )| {
                let row = DeadLetter {
                    message_id,
                    digest: Digest([7; 16]),
                    stage: StageNumber(2),
                    cause,
                    attempts: 3,
                    losses: 4,
                    reason,
                    accepted_at: WallTime(accepted),
                    failed_at: WallTime(failed),
                    destinations: DestinationSet::ALL,
                    body: contents.body,
                    payload_bytes: contents.payload_bytes,
                    header_rows: contents.header_rows,
                    header_bytes: contents.header_bytes,
                    header_count: contents.header_count,
                    stage_times: times.into(),
                    redriven_as,
                    redrive_of,
                    outages,
                    details,
                    parked,
                };
                let key = DeadLetterKey::of(Sequence(1));
                (Key::DeadLetter(ID, key), Row::DeadLetter(Box::new(row)))
            },
        )
}

fn slot() -> impl Strategy<Value = (Key, Row)> {
    let times = proptest::collection::vec(any::<u32>(), 0..7);
    let begin = (
        (message(), [any::<u8>(); 16]),
        any::<(u64, u64)>(),
        (body(), of(dead_letter_key()), times),
        any::<(u32, u32)>(),
    );
    let middle = (any::<(u32, u64, u16, u8, u8)>(), status());
    let end = (any::<(u16, u16)>(), any::<(u16, u16)>(), of(session()));
    (begin, middle, end, any::<u32>(), details()).prop_map(|fields| {
        // Only the state machine makes slots.
        (Key::Slot(ID, Sequence(1)), Row::Slot(same_fields(&fields)))
    })
}

fn headers() -> impl Strategy<Value = (Key, Row)> {
    let header = (".{0,9}", ".{0,9}").prop_map(|(name, value)| Header { name, value });
    let headers = proptest::collection::vec(header, 0..4);
    (body(), headers, of(any::<u8>())).prop_map(|(body, headers, kept)| match kept {
        None => (Key::Headers(ID, body, 0), Row::Headers(headers)),
        Some(row) => {
            let kept = KeptHeadersRow {
                edits: body.edits(),
                row,
                headers,
            };
            (
                Key::KeptHeaders(ID, Sequence(1), 2, 3),
                Row::KeptHeaders(kept),
            )
        }
    })
}

fn record() -> impl Strategy<Value = (Key, Row)> {
    let times = proptest::collection::vec(any::<u32>(), 0..7);
    (
        (message(), status(), times),
        any::<[u64; 4]>(),
        (of(dead_letter_key()), of(session()), any::<bool>()),
        of(sequence()),
        (of(body()), details(), any::<u64>()),
    )
        .prop_map(
            |(
                (message_id, status, times),
                [version, accepted, at, finished],
                (redrive_of, session, derived),
                corrects,
                (body, details, header_rows),
            )| {
                let row = Record {
                    message_id,
                    digest: Digest([9; 16]),
                    status,
                    destinations: DestinationSet::NONE,
                    rejected: DestinationSet::ALL,
                    config_version: version,
                    accepted_at: WallTime(accepted),
                    stage_times: times.into(),
                    finished_at: WallTime(at),
                    finished: ClusterTime(finished),
                    redrive_of,
                    payload_bytes: 3,
                    session,
                    derived,
                    corrects,
                    body,
                    details,
                    header_rows,
                    unlisted: Default::default(),
                };
                (Key::Record(ID, Sequence(1)), Row::Record(Box::new(row)))
            },
        )
}

fn event() -> impl Strategy<Value = (Key, Row)> {
    let kinds = vec![EventKind::Retried, EventKind::DeliveryHeld];
    let kind = proptest::sample::select(kinds);
    (kind, any::<u64>(), ".{0,9}", ".{0,9}").prop_map(|(kind, at, place, reason)| {
        let row = EventRow {
            copy: Sequence::ZERO,
            code_bytes: 0,
            kind,
            at: WallTime(at),
            place,
            reason,
        };
        (Key::Event(ID, Sequence(1), 2, 3), Row::Event(row))
    })
}

fn for_people() -> impl Strategy<Value = (Key, Row)> {
    let watch = (any::<u64>(), any::<bool>(), ".{0,9}").prop_map(|(at, may_come, destination)| {
        let event = |kind| WatchEvent {
            sequence: Sequence(at),
            origin: Sequence(1),
            message_id: MessageId(uuid(1)),
            kind,
            may_come,
        };
        let kinds = [
            WatchKind::Delivered,
            WatchKind::Skipped(Status::Failed(FailCause::DeliveryRejected)),
            WatchKind::Failed(FailCause::Attempts),
            WatchKind::Discarded,
        ];
        let group = WatchGroup {
            interface: "a".into(),
            destination: destination.into(),
            events: kinds.map(event).into_iter().collect(),
        };
        let row = WatchRow {
            at: WallTime(at),
            groups: vec![group],
        };
        (Key::Watch(at, 0), Row::Watch(row))
    });
    let audit = (any::<u64>(), ".{0,9}", ".{0,9}").prop_map(|(at, actor, detail)| {
        let row = AuditRow {
            at: WallTime(at),
            actor,
            detail,
            hash: [7; 32],
            ..AuditRow::default()
        };
        (Key::Audit(at), Row::Audit(Box::new(row)))
    });
    let term = Key::Term(ID, 1, IndexKey([7; 16]), Sequence(1));
    let chain = (Key::AuditChain, Row::AuditChain(Box::default()));
    prop_oneof![watch, audit, Just((term, Row::Term)), Just(chain)]
}

fn access() -> impl Strategy<Value = (Key, Row)> {
    let head = any::<(u64, [u8; 32], u32)>().prop_map(|(last, hash, retention_days)| {
        let row = AuditHead {
            last,
            hash,
            retention_days,
        };
        (Key::AuditHead, Row::AuditHead(row))
    });
    let token = any::<([u8; 32], u64, Option<u64>, bool)>().prop_map(
        |(hash, created, expires, revoked)| {
            let row = Token {
                hash: TokenHash(hash),
                created: WallTime(created),
                expires: expires.map(WallTime),
                revoked,
            };
            (Key::Token("token:a".to_owned()), Row::Token(row))
        },
    );
    let grant = (
        proptest::sample::select(Role::ALL.to_vec()),
        ".{0,9}",
        ".{0,9}",
    )
        .prop_map(|(role, prefix, part)| RoleGrant { role, prefix, part });
    let grants = proptest::collection::vec(grant, 1..4)
        .prop_map(|grants| (Key::Grants("cert:a".to_owned()), Row::Grants(grants)));
    let denied = (Key::DeniedSerial("1f".to_owned()), Row::DeniedSerial);
    prop_oneof![head, token, grants, Just(denied)]
}

fn payload() -> impl Strategy<Value = (Key, Row)> {
    let bytes = proptest::collection::vec(any::<u8>(), 0..40);
    (body(), 0..3u8, bytes, any::<bool>()).prop_map(|(body, row, mut bytes, marked)| {
        if marked {
            bytes.extend(MARK);
        }
        let payload = bytes.into();
        let row = PayloadRow { row, payload };
        (Key::Payload(ID, body), Row::Payload(row))
    })
}

fn order_part() -> impl Strategy<Value = (Key, Row)> {
    let bytes = proptest::collection::vec(any::<u8>(), 0..40);
    (message(), bytes)
        .prop_map(|(order, bytes)| (Key::OrderPart(ID, order, 0), Row::OrderPart(bytes.into())))
}

fn every_kind() -> impl Strategy<Value = (Key, Row)> {
    prop_oneof![
        clock(),
        config(),
        quarantine(),
        counters(),
        hours(),
        stage(),
        destination(),
        producer(),
        prop_oneof![held_key(), access()],
        prop_oneof![order(), order_item(), order_part()],
        prop_oneof![
            dead_letter(),
            slot(),
            unreceived(),
            variant(),
            edits(),
            rejected_message()
        ],
        prop_oneof![payload(), headers(), record(), event(), for_people()],
    ]
}

fn bytes_of(row: &Row) -> Vec<u8> {
    let mut out = vec![1; 5];
    encode(row, &mut out);
    out
}

proptest! {
    #[test]
    fn a_row_reads_back_as_it_was_written((key, row) in every_kind()) {
        let bytes = bytes_of(&row);
        let read = decode(&key, &bytes).unwrap();
        // Rows don't implement equality. Headers and keys print only their lengths, so the bytes are compared as well.
        prop_assert_eq!(format!("{:?}", read), format!("{:?}", row));
        prop_assert_eq!(bytes_of(&read), bytes);
    }

    #[test]
    fn a_destination_remembers_that_its_receiver_stores_positions((key, mut row) in destination()) {
        if let Row::Destination(destination) = &mut row {
            destination.stores_positions = true;
            destination.is_acknowledged_before_restore = true;
        }
        let read = decode(&key, &bytes_of(&row)).unwrap();
        prop_assert_eq!(format!("{:?}", read), format!("{:?}", row));
    }

    #[test]
    fn an_extension_is_written_only_where_there_is_one((key, mut row) in every_kind()) {
        let plain = bytes_of(&row);
        let parked = DestinationSet::from_iter([DestinationNumber(2)]);
        match &mut row {
            Row::Counters(row) if row.failed % 2 == 0 => row.activity.accepted_at = WallTime(7),
            Row::Counters(row) => row.work_left_after = Some(Sequence::ZERO),
            Row::Config(row) if row.config_version % 2 == 0 => row.forwarding = true,
            Row::Config(row) => row.first_sequence = Sequence(7),
            Row::Variant(row) => row.retained_since = Some(ClusterTime(7)),
            Row::Destination(row) => row.details.get_or_insert_default().extension.losses = 1,
            Row::Slot(row) => row.details.get_or_insert_default().parked_for = parked,
            Row::Record(row) => row.details.get_or_insert_default().parked_for = parked,
            _ => return Ok(()),
        }
        let extended = bytes_of(&row);
        prop_assert_eq!(extended[0], plain[0] + 1);
        prop_assert_eq!(format!("{:?}", decode(&key, &extended).unwrap()), format!("{row:?}"));
    }

    #[test]
    fn the_fields_of_level_5_have_row_versions_of_their_own((key, mut row) in every_kind()) {
        let one = DestinationSet::from_iter([DestinationNumber(2)]);
        let fill = |details: &mut Option<Box<MessageDetails>>| {
            let details = details.get_or_insert_default();
            (details.parked_for, details.only_for, details.made_at) = (one, one, WallTime(7));
            details.settlements = [Settlement::without_failures(DestinationNumber(1), ordo_core::Decider::Operator, WallTime(9))].into();
        };
        let mut version = 6;
        match &mut row {
            Row::Counters(row) if row.failed % 2 == 0 => row.originals_through = Sequence(7),
            Row::Counters(row) => row.time_order.fallen_ms = 7,
            Row::Slot(row) => fill(&mut row.details),
            Row::Record(row) if row.derived => row.unlisted = ImpliedSettlement::Acknowledged,
            Row::Record(row) => {
                row.unlisted = ImpliedSettlement::Unknown;
                fill(&mut row.details);
            }
            Row::DeadLetter(row) => (row.details.get_or_insert_default().only_for, version) = (one, 3),
            Row::Config(row) => (row.first_sequence_pending, version) = (true, 5),
            Row::Destination(row) if row.attempts % 2 == 0 => {
                let hold = ordo_core::OperatorHold { since: WallTime(7), reason: "site 0".to_owned() };
                row.details.get_or_insert_default().extension.operator_holds = vec![hold; 2];
                version = 7;
            }
            Row::Destination(row) if row.attempts % 8 == 3 => {
                let reply = ordo_core::AwaitedReply { sequence: Sequence(3), key: Default::default(), due: ClusterTime(9), is_doubtful: true };
                let mut awaited = ordo_core::AwaitedReplies { requested: [reply].into(), unlisted: 2, ..Default::default() };
                version = 10;
                if row.attempts % 16 == 3 {
                    awaited.extension.missing.push(Sequence(2));
                    version = 12;
                }
                row.details.get_or_insert_default().extension.replies.awaited = Some(Box::new(awaited));
            }
            Row::Destination(row) if row.attempts % 4 == 1 => {
                let open = ordo_core::UnmatchedRejections { count: 2, since: WallTime(9), reason: "AR".to_owned(), ids: vec![5] };
                row.details.get_or_insert_default().extension.replies.unmatched = Some(Box::new(open));
                version = 8;
            }
            Row::Destination(row) => {
                row.details.get_or_insert_default().extension.replies.late.push((Sequence(7), WallTime(9)));
                version = 7;
            }
            _ => return Ok(()),
        }
        let bytes = bytes_of(&row);
        prop_assert_eq!(bytes[0], version);
        prop_assert_eq!(format!("{:?}", decode(&key, &bytes).unwrap()), format!("{row:?}"));
    }

    #[test]
    fn a_row_cut_short_or_with_something_behind_it_is_refused((key, row) in every_kind()) {
        let mut bytes = bytes_of(&row);
        if !matches!(row, Row::Payload(_) | Row::OrderPart(_)) {
            prop_assert!(decode(&key, &bytes[..bytes.len() - 1]).is_err());
            bytes.push(0);
            prop_assert!(decode(&key, &bytes).is_err());
        }
    }
}

#[test]
fn a_later_version_is_refused_by_its_number() {
    let bytes = [HIGHEST + 1, 0, 0, 0, 0, 0];
    let at = Sequence(1);
    for key in [
        Key::Clock,
        Key::Config(ID),
        Key::Counters(ID),
        Key::Record(ID, at),
    ] {
        let error = decode(&key, &bytes).unwrap_err();
        assert_eq!(error, RowError::Version(HIGHEST + 1));
    }
}

#[test]
fn the_layout_of_the_rows_about_access_is_permanent() {
    let hash = "07".repeat(32);
    let head = AuditHead {
        last: 5,
        hash: [7; 32],
        retention_days: 3_660,
    };
    let token = Token {
        hash: TokenHash([7; 32]),
        created: WallTime(3),
        expires: Some(WallTime(4)),
        revoked: true,
    };
    let scoped = RoleGrant {
        role: Role::Worker,
        prefix: "a".to_owned(),
        part: "b".to_owned(),
    };
    let roles = Role::ALL.map(RoleGrant::everywhere).to_vec();
    for (row, hex) in [
        (Row::AuditHead(head), format!("01 05 {hash} cc1c")),
        (Row::Token(token), format!("01 {hash} 03 0104 01")),
        (Row::Grants(vec![scoped]), "01 01 01 0161 0162".to_owned()),
        (
            Row::Grants(roles),
            "01 07 000000 010000 020000 030000 040000 050000 060000".to_owned(),
        ),
        (Row::DeniedSerial, "01".to_owned()),
    ] {
        assert_eq!(bytes_of(&row), from_hex(&hex), "{row:?}");
    }
}

#[test]
fn the_layout_of_the_rows_about_restores_is_permanent() {
    let point = RestorePoint {
        incarnation: Incarnation(2),
        previous: Incarnation(1),
        previous_cluster: uuid(7),
        log_index: 3,
        audit_number: 4,
        restored_to: WallTime(5),
        at: WallTime(6),
    };
    let branch = BranchPoint {
        incarnation: Incarnation(1),
        watermark: Sequence(3),
        last_sequence: Sequence(5),
    };
    let restored = RestoreState {
        branches: vec![branch],
        delivery_held: true,
        ingest_clock: same_fields(&(6u64, Some(7u64))),
        resends_until: ClusterTime(8),
        known_messages: 9,
        received_before: vec![(ProducerSession(NonZeroU64::MIN), Sequence(10))],
        forked: Vec::new(),
    };
    let forked = RestoreState {
        forked: vec![Incarnation(1)],
        ..restored.clone()
    };
    let mut destination = Destination::default();
    let extension = &mut destination.details.get_or_insert_default().extension;
    extension.losses = 2;
    let mut with_receiver = destination.clone();
    let extension = &mut with_receiver.details.get_or_insert_default().extension;
    extension.receiver = ReceiverProgress {
        received_through: Sequence(4),
        ahead: Some(ReceiverAhead {
            incarnation: Incarnation(1),
            sequence: Sequence(9),
            branch: Some(branch),
            is_decided: true,
        }),
    };
    let mut behind = with_receiver.clone();
    behind.last_acknowledged = Sequence(8);
    behind.details.get_or_insert_default().extension.gap = Some(ordo_core::ReceiverGap {
        from: Sequence(6),
        through: Sequence(8),
        stored: Sequence(5),
        regained_from: None,
        checkpoint: Sequence(9),
        phase: ordo_core::GapPhase::Missing,
    });
    let destination_key = || Key::Destination(ID, DestinationNumber(0));
    let fields = format!("{} 02 00 00 00 00", "00".repeat(14));
    for (key, row, hex) in [
        (
            Key::Restores,
            Row::Restores(vec![point]),
            format!("01 01 02 01 10{} 03 04 05 06", "07".repeat(16)),
        ),
        (
            Key::Restored(ID),
            Row::Restored(Box::new(restored)),
            "01 01 010305 01 060107 08 09 01 010a".to_owned(),
        ),
        (
            Key::Restored(ID),
            Row::Restored(Box::new(forked)),
            "02 01 010305 01 060107 08 09 01 010a 0101".to_owned(),
        ),
        (
            Key::Repairs(ID),
            Row::Repairs(Box::new(Repairs {
                finished: vec![RepairProgress {
                    id: "a".to_owned(),
                    preview: "b".to_owned(),
                    through_origin: Sequence(3),
                    messages: 4,
                    destinations: [(DestinationNumber(5), (Sequence(6), 7))].into(),
                }],
                unfinished: Some(Box::new(UnfinishedRepair {
                    progress: RepairProgress::default(),
                    began_after: Sequence(8),
                    request: vec![9],
                })),
                stages_set_keys: true,
                keys_unknown_through: Sequence(7),
                rejected_copies: [(Sequence(3), Sequence(4))].into(),
                all_dismissed_at: [("c".to_owned(), WallTime(2))].into(),
                ..Repairs::default()
            })),
            "01 01 0161 0162 03 04 01050607 01 0000000000 08 0109 01 07 01016302 010304".to_owned(),
        ),
        (
            Key::Repairs(ID),
            Row::Repairs(Box::new(Repairs {
                repeats: ordo_core::PendingRepeats {
                    through: Sequence(9),
                    reached: [(
                        MessageKey::new(b"a"),
                        DestinationSet::of(DestinationNumber(1)),
                    )]
                    .into(),
                },
                ..Repairs::default()
            })),
            "0d 09 01 010161 02 01 000000000000".to_owned(),
        ),
        (
            Key::Repairs(ID),
            Row::Repairs(Box::new(Repairs {
                open: ordo_core::OpenRepairs {
                    stored: Some(Box::new(ordo_core::StoredRepair {
                        id: "a".to_owned(),
                        since: WallTime(2),
                        request: vec![3],
                    })),
                    check: Some(Box::new(ordo_core::RepairCheck {
                        since: WallTime(4),
                        runs: vec![(Sequence(5), Sequence(6))],
                        waits_for: Sequence(7),
                        revision: 8,
                        is_current: true,
                        abandoned_after: None,
                        verdict: ordo_core::RepairVerdict {
                            counts: [("b".to_owned(), 1)].into(),
                            differences: vec![9],
                        },
                    })),
                    abandoned: None,
                },
                ..Repairs::default()
            })),
            "02 000000000000 01 0161 02 0103 01 04 010506 07 08 01 00 01016201 0109 00".to_owned(),
        ),
        (
            Key::Event(ID, Sequence(1), 2, 3),
            Row::Event(EventRow {
                kind: EventKind::Redriven,
                at: WallTime(5),
                place: String::new(),
                reason: String::new(),
                copy: Sequence(6),
                code_bytes: 7,
            }),
            "02 04 05 00 00 06 07".to_owned(),
        ),
        (
            Key::LaterEdits(ID, Sequence(1)),
            Row::LaterEdits(vec![(3, Incarnation(2))]),
            "01 01 0302".to_owned(),
        ),
        (
            destination_key(),
            Row::Destination(Box::new(destination)),
            format!("04 {fields}"),
        ),
        (
            destination_key(),
            Row::Destination(Box::new(with_receiver)),
            format!("05 {fields} 04 01 01 09 01010305 01"),
        ),
        (
            destination_key(),
            Row::Destination(Box::new(behind)),
            format!("0b 08 01060809050000 00 05 {fields} 04 01 01 09 01010305 01"),
        ),
    ] {
        let bytes = from_hex(&hex);
        assert_eq!(bytes_of(&row), bytes, "{row:?}");
        assert_eq!(format!("{:?}", read_hex(&key, &hex)), format!("{row:?}"));
        assert!(decode(&key, &bytes[..bytes.len() - 1]).is_err());
    }
    let empty_receiver = from_hex(&format!("05 {fields} 00 00"));
    assert!(decode(&destination_key(), &empty_receiver).is_err());
}

#[test]
fn the_layout_of_the_rows_about_migrations_is_permanent() {
    let mut destination = Destination::default();
    let extension = &mut destination.details.get_or_insert_default().extension;
    extension.operator_holds.push(ordo_core::OperatorHold {
        since: WallTime(7),
        reason: "r".to_owned(),
    });
    extension.receiver.received_through = Sequence(4);
    let key = Key::Destination(ID, DestinationNumber(0));
    let row = Row::Destination(Box::new(destination));
    let hex = format!("06 {} 04 00 07 0172", "00".repeat(19));
    assert_eq!(bytes_of(&row), from_hex(&hex));
    assert_eq!(format!("{:?}", read_hex(&key, &hex)), format!("{row:?}"));

    let config = |first_sequence, forwarding| {
        bytes_of(&Row::Config(Box::new(ConfigRow {
            name: "a".to_owned(),
            incarnation: Incarnation(1),
            config_version: 2,
            config: InterfaceConfig::default(),
            first_sequence,
            forwarding,
            first_sequence_pending: Default::default(),
            history: Default::default(),
            stage_lists: Default::default(),
        })))
    };
    let plain = config(Sequence(1), false);
    let followed_by = |fields: [u8; 2]| [&[4], &plain[1..], &fields].concat();
    assert_eq!(plain[0], 3);
    assert_eq!(config(Sequence(9), true), followed_by([9, 1]));
    assert!(decode(&Key::Config(ID), &followed_by([1, 0])).is_err());

    // Level 6: a history; one list of version 3, after sequence 4, with stage 0; no stage's settings.
    let live = [from_hex("09 0102 07 01 03 04 7f 00 0100 01 00"), plain].concat();
    let row = decode(&Key::Config(ID), &live).unwrap();
    assert!(matches!(&row, Row::Config(it) if it.stage_lists.changed_at() == Some(Sequence(5))));
    assert_eq!(bytes_of(&row), live);
}

fn from_hex(hex: &str) -> Vec<u8> {
    let digits: Vec<u8> = hex.bytes().filter(u8::is_ascii_hexdigit).collect();
    let pairs = digits
        .chunks(2)
        .map(|pair| std::str::from_utf8(pair).unwrap());
    pairs
        .map(|pair| u8::from_str_radix(pair, 16).unwrap())
        .collect()
}

fn read_hex(key: &Key, hex: &str) -> Row {
    decode(key, &from_hex(hex)).unwrap()
}

/// An id of 16 equal bytes.
fn uuid(byte: u8) -> Uuid {
    Uuid::from_bytes([byte; 16])
}

const REDRIVEN: DeadLetterKey = DeadLetterKey {
    sequence: Sequence(7),
    destination: Some(DestinationNumber(1)),
};

const SESSION: ProducerSession = ProducerSession(NonZeroU64::new(300).unwrap());

/// Rows as version 0.1.0 wrote them, and their meaning now.
fn written_by_0_1_0() -> Vec<(Key, &'static str, Row)> {
    let at = Sequence(1);
    let body = BodyId::of(at);
    let dead_letter = DeadLetterKey::of(at);
    let payload = |row| {
        Row::Payload(PayloadRow {
            row,
            payload: "p".into(),
        })
    };
    vec![
        (
            Key::Clock,
            "01 01 02 03 04 05",
            Row::Clock(ClockRow {
                cluster_time: ClusterTime(1),
                wall_time: WallTime(2),
                position: RunPosition {
                    term: 3,
                    run: 4,
                    n: 5,
                },
            }),
        ),
        (
            Key::Quarantine(ID),
            "01 0178 01 02",
            Row::Quarantine(Quarantine {
                invariant: "x".to_owned(),
                log_index: 1,
                at: WallTime(2),
            }),
        ),
        (
            Key::Counters(ID),
            "02 09 08 07 06 05 04 03 01 ac02 02 01",
            Row::Counters(Box::new(CountersRow {
                last_sequence: Sequence(9),
                watermark: Sequence(8),
                failed: 7,
                filtered: 6,
                known_from: Sequence(5),
                forgotten_through: Sequence(4),
                redrives: 3,
                sessions: vec![SessionRow {
                    session: SESSION,
                    since: Sequence(2),
                    received: Sequence(1),
                }],
                failures_in_a_row: 0,
                clock: Stopwatch::default(),
                key_holds: 0,
                bodies_forgotten_through: Sequence::ZERO,
                work_left_after: Default::default(),
                activity: Default::default(),
                block: Default::default(),
                originals_through: Default::default(),
                time_order: Default::default(),
            })),
        ),
        (
            Key::Hours(ID),
            "01 01 01 02",
            Row::Hours(vec![FinishedHour {
                hour: 1,
                from: Sequence(2),
            }]),
        ),
        (
            Key::Destination(ID, DestinationNumber(0)),
            "02 09 08 01 10 01010101010101010101010101010101 0163 07 06 0172 05 04 03 02 01 02 01 0174",
            Row::Destination(Box::new(Destination {
                checkpoint: Sequence(9),
                epoch: Epoch(8),
                holder: Some(GrantHolder {
                    consumer: ConsumerId(uuid(1)),
                    name: "c".to_owned(),
                }),
                suspended_until: ClusterTime(7),
                attempts: 6,
                reason: "r".to_owned(),
                delivered: 5,
                skipped: 4,
                repeats: 3,
                last_acknowledged: Sequence::ZERO,
                turn: Turn(2),
                details: DestinationDetails {
                    tries: vec![DeliveryTry {
                        kind: TryKind::Sent,
                        at: WallTime(1),
                        reason: "t".to_owned(),
                    }],
                    ..DestinationDetails::default()
                }
                .boxed(),
                dependency: Default::default(),
                stores_positions: false,
                is_acknowledged_before_restore: false,
            })),
        ),
        (
            Key::Producer(ID, "p".to_owned()),
            "01 01 10 02020202020202020202020202020202 01 03",
            Row::Producer(Producer {
                digest: None,
                last: 1,
                message_id: MessageId(uuid(2)),
                sequence: Some(Sequence(3)),
            }),
        ),
        (
            Key::DeadLetter(ID, dead_letter),
            "01 10 01010101010101010101010101010101 02020202020202020202020202020202 03 04 04 05 0172 06 07 ffff03 \
             08 09 0a 0b 0c 01 0d 01 0e 01 07 01 01",
            Row::DeadLetter(Box::new(DeadLetter {
                message_id: MessageId(uuid(1)),
                digest: Digest([2; 16]),
                stage: StageNumber(3),
                cause: FailCause::DeliveryAttempts,
                attempts: 4,
                losses: 5,
                reason: "r".to_owned(),
                accepted_at: WallTime(6),
                failed_at: WallTime(7),
                destinations: DestinationSet::ALL,
                body: BodyId::of(Sequence(8)),
                payload_bytes: 9,
                header_rows: 10,
                header_bytes: 11,
                header_count: 12,
                stage_times: [13].into_iter().collect(),
                redriven_as: Some(Sequence(14)),
                redrive_of: Some(REDRIVEN),
                outages: 0,
                details: None,
                parked: false,
            })),
        ),
        (
            Key::UnreceivedAnswer(ID, at),
            "01 ac02 10 01010101010101010101010101010101 02020202020202020202020202020202 03",
            Row::UnreceivedAnswer(UnreceivedAnswer {
                session: SESSION,
                message_id: MessageId(uuid(1)),
                digest: Digest([2; 16]),
                hour: 3,
            }),
        ),
        (
            Key::Variant(ID, at),
            "01 10 01010101010101010101010101010101 10 02020202020202020202020202020202 \
             03030303030303030303030303030303 01 04 01",
            Row::Variant(Box::new(IdVariant {
                sent_as: MessageId(uuid(1)),
                message_id: MessageId(uuid(2)),
                digest: Digest([3; 16]),
                corrects: Some(Sequence(4)),
                discarded: true,
                retained_since: Default::default(),
                rejection: None,
            })),
        ),
        (Key::Payload(ID, body), "70", payload(0)),
        (
            Key::Payload(ID, body),
            "70 02 9fb452c59fe6e51c8cf27ab7f15660f7",
            payload(2),
        ),
        (
            Key::Headers(ID, body, 0),
            "01 01 016e 0176",
            Row::Headers(vec![Header {
                name: "n".to_owned(),
                value: "v".to_owned(),
            }]),
        ),
        (
            Key::Record(ID, at),
            "03 10 01010101010101010101010101010101 02020202020202020202020202020202 02 02 ffff03 00 03 04 01 05 \
             06 07 01 07 01 01 08 01 ac02 01 01 09",
            Row::Record(Box::new(Record {
                message_id: MessageId(uuid(1)),
                digest: Digest([2; 16]),
                status: Status::Failed(FailCause::Losses),
                destinations: DestinationSet::ALL,
                rejected: DestinationSet::NONE,
                config_version: 3,
                accepted_at: WallTime(4),
                stage_times: [5].into_iter().collect(),
                finished_at: WallTime(6),
                finished: ClusterTime(7),
                redrive_of: Some(REDRIVEN),
                payload_bytes: 8,
                session: Some(SESSION),
                derived: true,
                corrects: Some(Sequence(9)),
                body: None,
                details: None,
                header_rows: 0,
                unlisted: Default::default(),
            })),
        ),
        (
            Key::Event(ID, at, 2, 3),
            "01 0a 01 0170 0172",
            Row::Event(EventRow {
                copy: Sequence::ZERO,
                code_bytes: 0,
                kind: EventKind::Corrected,
                at: WallTime(1),
                place: "p".to_owned(),
                reason: "r".to_owned(),
            }),
        ),
    ]
}

#[test]
fn rows_that_0_1_0_wrote_are_read() {
    for (key, hex, row) in written_by_0_1_0() {
        let read = read_hex(&key, hex);
        assert_eq!(format!("{read:?}"), format!("{row:?}"));
        assert_eq!(bytes_of(&read), bytes_of(&row), "{key:?}");
    }
}

#[test]
fn the_rows_for_browsing_messages_have_permanent_bytes() {
    let kept = KeptHeadersRow {
        edits: 2,
        row: 3,
        headers: vec![Header {
            name: "n".to_owned(),
            value: "v".to_owned(),
        }],
    };
    let attempt = EventRow {
        copy: Sequence::ZERO,
        code_bytes: 0,
        kind: EventKind::DeliveryUnavailable,
        at: WallTime(1),
        place: "p".to_owned(),
        reason: "r".to_owned(),
    };
    for (key, hex, row) in [
        (
            Key::KeptHeaders(ID, Sequence(1), 2, 3),
            "01 02 03 01 016e 0176",
            Row::KeptHeaders(kept),
        ),
        (
            Key::Event(ID, Sequence(1), 2, 3),
            "01 15 01 0170 0172",
            Row::Event(attempt),
        ),
        (
            Key::OutcomesIndexedAfter,
            "01 ac02",
            Row::OutcomesIndexedAfter(ClusterTime(300)),
        ),
    ] {
        assert_eq!(bytes_of(&read_hex(&key, hex)), bytes_of(&row), "{key:?}");
    }
    assert_eq!(
        IndexKey::outcome(UndeliveredCause::Failed).0,
        1u128.to_be_bytes()
    );
    assert_eq!(
        IndexKey::outcome(UndeliveredCause::Parked).0,
        4u128.to_be_bytes()
    );
}

#[test]
fn a_slot_that_0_1_0_wrote_is_read() {
    // Ingested with a header by a session, through its first stage, and there lost once and tried once.
    let hex = "02 10 01010101010101010101010101010101 02020202020202020202020202020202 02 ed07 01 00 01 01 04 02 07 \
               01 02 01 01 00 01 01 ffff03 00 01 ac02";
    let Row::Slot(slot) = read_hex(&Key::Slot(ID, Sequence(1)), hex) else {
        panic!("another kind of row");
    };
    assert_eq!(slot.message_id, MessageId(uuid(1)));
    assert_eq!(slot.body, BodyId::of(Sequence(1)));
    assert_eq!((slot.stage, slot.turn), (StageNumber(1), Turn(4)));
    assert_eq!((slot.attempts, slot.losses), (1, 1));
    assert_eq!(slot.session, Some(SESSION));
    assert_eq!((slot.outages_before(), slot.details), (0, None));
}

#[test]
fn configurations_of_before_mean_what_they_meant() {
    let fields = "01 61 01 02 01 05 7061727365 03 03 b0ea01 e807 e0d403 01 07 64656661756c74 03 e807 a08d06 80ade204 \
                  e807 00 808040 a08d06 8080808004";
    // The second version added the times that stages allow for work.
    for (hex, work_ms_max) in [
        (format!("01 {fields}"), 0),
        (format!("02 {fields} 01 4d"), 77),
    ] {
        let Row::Config(row) = read_hex(&Key::Config(ID), &hex) else {
            panic!("another kind of row");
        };
        assert_eq!((row.name.as_str(), row.config_version), ("a", 2));
        let stage = StageConfig {
            work_ms_max,
            ..StageConfig::named("parse")
        };
        let config = InterfaceConfig {
            stages: vec![stage],
            ..InterfaceConfig::default()
        };
        assert_eq!(row.config, config);
        assert_eq!((row.first_sequence, row.forwarding), (Sequence(1), false));
    }
}

#[test]
fn every_version_of_a_kind_is_read() {
    let at = Sequence(1);
    let dead_letter = DeadLetterKey::of(at);
    let ids = "10 01010101010101010101010101010101 02020202020202020202020202020202";
    // The fields that each kind had at first. Those added since have their defaults.
    let first = [
        (
            Key::Counters(ID),
            COUNTERS,
            "09 08 07 06 05 04 03".to_owned(),
        ),
        (
            Key::Destination(ID, DestinationNumber(0)),
            DESTINATION,
            "09 08 00 07 06 0172 05 04".to_owned(),
        ),
        (
            Key::Slot(ID, at),
            SLOT,
            format!("{ids} 02 ed07 01 00 01 01 04 02 07 01 02 01 01 00 01 01 ffff03 00"),
        ),
        (
            Key::DeadLetter(ID, dead_letter),
            DEAD_LETTER,
            format!("{ids} 03 04 04 05 0172 06 07 ffff03 08 09 0a 0b 0c 01 0d 00 00"),
        ),
        (
            Key::Record(ID, at),
            RECORD,
            format!("{ids} 01 ffff03 00 03 04 01 05 06 07 00 08"),
        ),
    ];
    for (key, grew, first) in first {
        let of_version = |version: usize| {
            let number = VERSION + u8::try_from(version).unwrap();
            [&[number], &from_hex(&first)[..], &grew[..version].concat()].concat()
        };
        for version in 0..=grew.len() {
            let read = decode(&key, &of_version(version)).unwrap();
            assert_eq!(bytes_of(&read), of_version(grew.len()), "{key:?} {version}");
        }
    }
}

#[test]
fn a_block_and_a_lost_chain_have_row_versions_of_their_own() {
    let counters = "09 08 07 06 05 04 03 00 00 00 00 00 00";
    let hex = format!("05 {counters} 00 000000 03 02");
    let row = read_hex(&Key::Counters(ID), &hex);
    assert_eq!(bytes_of(&row), from_hex(&hex));
    let Row::Counters(mut row) = row else {
        panic!("another kind of row");
    };
    let set = |numbers: &[u8]| numbers.iter().copied().map(DestinationNumber).collect();
    let block = BlockAbsence {
        none_delivered: set(&[0, 1]),
        none_meant_for: set(&[1]),
    };
    assert_eq!(std::mem::take(&mut row.block), block);
    let without = from_hex(&format!("03 {counters}"));
    assert_eq!(bytes_of(&Row::Counters(row)), without);

    let key = Key::Slot(ID, Sequence(1));
    let ids = "10 01010101010101010101010101010101 02020202020202020202020202020202";
    let slot =
        format!("{ids} 02 ed07 01 00 01 01 04 02 07 01 02 01 01 00 01 01 ffff03 00 00 00 00");
    for (hex, is_unchained) in [
        (format!("03 {slot}"), false),
        (format!("05 {slot} 00"), true),
    ] {
        let row = read_hex(&key, &hex);
        assert_eq!(bytes_of(&row), from_hex(&hex));
        assert!(matches!(row, Row::Slot(slot) if slot.is_unchained() == is_unchained));
    }
}

#[test]
fn what_level_8_adds_stands_before_a_row_and_only_if_there_is_any() {
    let key = Key::Stage(ID, ordo_core::StageNumber(0));
    let stage = "01 03 00 00 00 00";
    let hex = format!("0c 01 07030405 01 0607080172 00 01 00 09 {stage}");
    let row = read_hex(&key, &hex);
    assert_eq!(bytes_of(&row), from_hex(&hex));
    let Row::Stage(mut row) = row else {
        panic!("another kind of row");
    };
    let standing = std::mem::take(&mut row.standing);
    assert_eq!(standing.waiter.unwrap().tried_at.0, 5);
    assert_eq!(standing.excused.unwrap().reason, "r");
    assert_eq!(standing.bypassed_through, Sequence(9));
    assert_eq!(bytes_of(&Row::Stage(row)), from_hex(stage));
    assert!(decode(&key, &from_hex(&format!("0c 000000000000 {stage}"))).is_err());
}

#[test]
fn what_a_rejection_means_for_the_sender_precedes_the_row() {
    let variant = IdVariant {
        sent_as: MessageId(uuid(1)),
        message_id: MessageId(uuid(2)),
        digest: Digest([3; 16]),
        corrects: None,
        discarded: true,
        retained_since: None,
        rejection: Some(ordo_core::VariantRejection {
            dead_letter: Some(DeadLetterKey::of(Sequence(7))),
            session: None,
        }),
    };
    let mut bytes = Vec::new();
    encode(&Row::Variant(Box::new(variant)), &mut bytes);
    assert_eq!(bytes[..6], [14, 1, 7, 0, 0, 1]);
    let read = decode(&Key::Variant(ID, Sequence(7)), &bytes);
    assert!(matches!(read, Ok(Row::Variant(read)) if *read == variant));
}
