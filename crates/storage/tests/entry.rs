//! Log entries are decoded to what was encoded, and their bytes are those that prost writes and mean what prost reads.

use bytes::Bytes;
use ordo_core::access::{Role, RoleGrant, TokenHash};
use ordo_core::limits::FIRST_SEQUENCE_MAX;
use ordo_core::{
    AbandonOrder, AccessChange, AddItems, Answer, AnswerKind, BeginOrder, BodyId, Cancel,
    ChainedOutcome, ChangeAccess, ClusterTime, Command, ConsumerId, CreateInterface, DeadLetterKey,
    Decision, DeleteInterface, DestinationConfig, DestinationNumber, Digest, DiscardDeadLetter,
    DismissRejections, Edit, EndDeliveryHold, Entry, Epoch, ExpireDeadline, ExpireOrder,
    FinishOrder, ForgetFinished, Grant, GrantEnd, Header, HoldDelivery, Incarnation, Ingest,
    InterfaceConfig, InterfaceId, InterfaceStart, LiftQuarantine, Loss, ManageRepair, MarkReceived,
    MessageId, MessageKey, NewItem, NoteDelivery, OnFailure, Operate, Outcome, ProbeStage,
    ProducerSession, QuarantineInterface, ReceiverReply, RecordAction, RedriveDeadLetter,
    RedriveDeadLetters, RefuseIngest, ReleaseInterfaces, RepairBasis, RepairChange, RepairCopy,
    RepairMessages, RepairPart, RepairStep, Report, Reprocess, Resend, ResendMessage, Resolve,
    ResolveKey, Restore, ResumeDelivery, RunPosition, Sequence, SetFirstSequence, SetForwarding,
    SetProducerSequence, SharedHistory, SharedInterface, SkipDelivery, StageConfig, StageNumber,
    Turn, UpdateInterface, WallTime,
};
use ordo_storage::entry::{DecodeError, ENTRY_VERSION, decode, encode, rules_of};
use ordo_test_support::by_prost;
use ordo_test_support::damage::damage;
use ordo_wire::internal;
use proptest::prelude::*;
use prost::Message as _;
use std::num::NonZeroU64;
use uuid::Uuid;

fn uuid() -> impl Strategy<Value = Uuid> {
    any::<u128>().prop_map(Uuid::from_u128)
}

fn interface() -> impl Strategy<Value = InterfaceId> {
    uuid().prop_map(InterfaceId)
}

fn sequence() -> impl Strategy<Value = Sequence> {
    any::<u64>().prop_map(Sequence)
}

fn destination() -> impl Strategy<Value = DestinationNumber> {
    (0u8..16).prop_map(DestinationNumber)
}

fn payload() -> impl Strategy<Value = Bytes> {
    // Around these lengths the length of a command takes a byte more.
    let long = prop_oneof![40usize..130, 16_250usize..16_390];
    prop_oneof![
        3 => prop::collection::vec(any::<u8>(), 0..64).prop_map(Bytes::from),
        1 => long.prop_map(|length| Bytes::from(vec![b'x'; length])),
    ]
}

fn headers() -> impl Strategy<Value = Vec<Header>> {
    let header = (".{0,8}", ".{0,8}").prop_map(|(name, value)| Header { name, value });
    prop::collection::vec(header, 0..4)
}

fn numbered() -> impl Strategy<Value = (String, u64)> {
    (".{0,8}", 1..=u64::MAX)
}

fn key() -> impl Strategy<Value = DeadLetterKey> {
    (sequence(), prop::option::of(destination())).prop_map(|(sequence, destination)| {
        DeadLetterKey {
            sequence,
            destination,
        }
    })
}

fn turn() -> impl Strategy<Value = Option<Turn>> {
    prop::option::of((1..=u32::MAX).prop_map(Turn))
}

fn message_key() -> impl Strategy<Value = MessageKey> {
    prop::collection::vec(any::<u8>(), 1..9)
        .prop_map(|bytes| MessageKey::new(&bytes).expect("not empty"))
}

fn on_failure() -> impl Strategy<Value = OnFailure> {
    prop_oneof![
        Just(OnFailure::Skip),
        any::<u64>().prop_map(|ms| OnFailure::Hold { ms }),
        any::<u64>().prop_map(|ms| OnFailure::HoldThenHalt { ms }),
        Just(OnFailure::Halt),
    ]
}

fn on_reject(number: u32) -> ordo_core::OnReject {
    if number.is_multiple_of(2) {
        ordo_core::OnReject::Fail
    } else {
        ordo_core::OnReject::Final
    }
}

fn config() -> impl Strategy<Value = InterfaceConfig> {
    let stage = ("[a-z]{1,8}", any::<[u32; 5]>(), 1..=u64::MAX, 1..=u32::MAX);
    let stage = stage.prop_map(|(name, n, deadline_ms, pause_ms_max)| StageConfig {
        name,
        max_attempts: n[0],
        max_losses: n[1],
        lease_ms: n[2],
        // 0 is allowed, and is not the default.
        backoff_ms: n[3] % 3,
        backoff_ms_max: n[4] % 3,
        work_ms_max: n[4] % 5,
        deadline_ms,
        pause_ms_max,
        chained: n[0].is_multiple_of(2),
        on_reject: on_reject(n[1]),
    });
    let destination = ("[a-z]{1,8}", any::<(u32, u32)>(), on_failure());
    let destination = destination.prop_map(|(name, n, on_failure)| DestinationConfig {
        name,
        max_attempts: n.0,
        max_in_flight: n.1,
        on_failure,
        halt_after_failures: 0,
        max_losses: 0,
        is_loss_limit_off: n.1.is_multiple_of(2),
        on_reject: on_reject(n.0),
    });
    let stages = prop::collection::vec(stage, 0..4);
    let destinations = prop::collection::vec(destination, 1..4);
    let numbers = any::<(u32, u64, u32, bool, u32, u32, u64)>();
    let failures = (on_failure(), any::<(u32, bool, bool)>());
    let hours = (any::<u32>(), 1..=u32::MAX, any::<u64>());
    let index = (prop::collection::vec(".{0,8}", 0..3), any::<bool>());
    (stages, destinations, numbers, failures, hours, index).prop_map(
        |(stages, destinations, n, (on_failure, failures), hours, index)| InterfaceConfig {
            keep_id_hours: 24,
            stages,
            destinations,
            window: n.0,
            backlog: n.1,
            dedup_messages: n.2,
            paused: n.3,
            payload_bytes_max: n.4,
            dead_letters_max: n.5,
            dead_letter_bytes_max: n.6,
            draining: failures.1,
            on_failure,
            halt_after_failures: failures.0,
            hold_key: failures.2,
            keep_payload_hours: hours.0,
            keep_record_hours: hours.1,
            kept_headers: index.0.iter().skip(1).cloned().collect(),
            indexed_headers: index.0,
            index_message_ids: index.1,
            silence_ms: hours.2,
            keep_original: false,
            managed_by: Default::default(),
            numbered_stages: Vec::new(),
            breaker_failures: failures.0 % 21,
            is_breaker_off: failures.0.is_multiple_of(42),
        },
    )
}

fn ingests() -> impl Strategy<Value = Command> {
    let body = (any::<[u8; 16]>(), payload(), headers());
    let session = (any::<NonZeroU64>(), any::<u64>())
        .prop_map(|(session, received)| (ProducerSession(session), Sequence(received)));
    let from = (prop::option::of(numbered()), prop::option::of(session));
    let key = prop::option::of(message_key());
    let ingest = (interface(), uuid(), body, from, key).prop_map(
        |(interface, id, (digest, payload, headers), (numbered, session), key)| {
            Command::Ingest(Ingest {
                interface,
                message_id: MessageId(id),
                digest: Digest(digest),
                payload,
                headers,
                numbered,
                session,
                key,
                lookup: ordo_core::Lookup::Found(Sequence(300)),
                awaits_verdict: true,
            })
        },
    );
    let refuse = (interface(), uuid(), numbered()).prop_map(|(interface, id, numbered)| {
        Command::RefuseIngest(RefuseIngest {
            interface,
            message_id: MessageId(id),
            numbered,
        })
    });
    let set = (interface(), ".{0,8}", any::<(u64, u64)>()).prop_map(
        |(interface, producer, (from, to))| {
            Command::SetProducerSequence(SetProducerSequence {
                interface,
                producer,
                from,
                to,
            })
        },
    );
    prop_oneof![ingest, refuse, set]
}

fn stage_outcome() -> impl Strategy<Value = Outcome> {
    let destinations = prop::collection::vec(destination(), 0..4);
    prop_oneof![
        (
            prop::option::of(payload()),
            headers(),
            destinations,
            prop::option::of(message_key())
        )
            .prop_map(|(payload, headers, destinations, key)| Outcome::Complete {
                payload,
                headers,
                destinations,
                key,
            }),
        (".{0,8}", any::<u16>()).prop_map(|(reason, jitter)| Outcome::Retry { reason, jitter }),
        ".{0,8}".prop_map(|reason| Outcome::Reject { reason }),
        ".{0,8}".prop_map(|reason| Outcome::Filter { reason }),
        (any::<u64>(), payload()).prop_map(|(after_ms, state)| Outcome::Defer { after_ms, state }),
        (any::<u64>(), any::<u32>(), ".{0,8}").prop_map(|(after_ms, generation, reason)| {
            Outcome::Unavailable {
                after_ms,
                generation,
                reason,
            }
        }),
    ]
}

fn reports() -> impl Strategy<Value = Command> {
    // Mostly `complete`, which is written without prost.
    let outcome = || {
        let some = prop::collection::vec(stage_outcome(), 1..8);
        some.prop_map(|mut some| {
            some.swap_remove(some.iter().position(Outcome::is_complete).unwrap_or(0))
        })
    };
    let chained =
        (any::<(u8, u32)>(), outcome()).prop_map(|((stage, took_ms), outcome)| ChainedOutcome {
            stage: StageNumber(stage),
            took_ms,
            outcome,
        });
    let chain = prop::collection::vec(chained, 0..3);
    let place = || (interface(), sequence(), any::<u8>(), any::<u32>());
    let report = (place(), outcome(), chain).prop_map(|(place, outcome, chain)| {
        Command::Report(Report {
            interface: place.0,
            sequence: place.1,
            stage: StageNumber(place.2),
            turn: Turn(place.3),
            outcome,
            chain,
            source: ordo_core::ReportSource {
                began_index: place.3.into(),
                prefix_bytes: place.3 as u8,
            },
        })
    });
    let loss = (place(), ".{0,8}", any::<(bool, bool, bool)>()).prop_map(
        |(place, reason, (timed_out, excused, chain))| {
            Command::Loss(Loss {
                interface: place.0,
                sequence: place.1,
                stage: StageNumber(place.2),
                turn: Turn(place.3),
                reason,
                timed_out,
                excused,
                chain,
                prefix_bytes: u8::from(chain) * 7,
            })
        },
    );
    let expire = place().prop_map(|place| {
        Command::ExpireDeadline(ExpireDeadline {
            interface: place.0,
            sequence: place.1,
            stage: StageNumber(place.2),
            turn: Turn(place.3),
        })
    });
    let probe = place().prop_map(|place| {
        Command::ProbeStage(ProbeStage {
            interface: place.0,
            sequence: place.1,
            stage: StageNumber(place.2),
            generation: place.3,
        })
    });
    prop_oneof![report, loss, expire, probe]
}

fn deliveries() -> impl Strategy<Value = Command> {
    let position = prop::option::of((any::<u32>().prop_map(Incarnation), sequence()));
    let grant = (interface(), destination(), uuid(), ".{0,8}", position).prop_map(
        |(interface, destination, consumer, name, position)| {
            Command::Grant(Grant {
                interface,
                destination,
                consumer: ConsumerId(consumer),
                receiver: name.repeat(2),
                stores_positions: name.len() % 2 == 1,
                name,
                position,
            })
        },
    );
    let end =
        (interface(), destination(), any::<(u64, bool)>()).prop_map(|(i, d, (epoch, excused))| {
            Command::GrantEnd(GrantEnd {
                interface: i,
                destination: d,
                epoch: Epoch(epoch),
                lost: None,
                excused,
            })
        });
    let kind = prop_oneof![
        Just(AnswerKind::Ack),
        (any::<u32>(), sequence()).prop_map(|(number, stored)| AnswerKind::Behind {
            incarnation: Incarnation(number),
            stored
        }),
        (any::<u64>(), ".{0,8}")
            .prop_map(|(after_ms, reason)| AnswerKind::Retry { after_ms, reason }),
        ".{0,8}".prop_map(|reason| AnswerKind::Reject { reason }),
        (any::<u64>(), any::<bool>(), ".{0,8}").prop_map(|(after_ms, sent, reason)| {
            AnswerKind::Unavailable {
                after_ms,
                sent,
                reason,
            }
        }),
    ];
    let answer = (interface(), destination(), any::<u64>(), sequence(), kind).prop_map(
        |(interface, destination, epoch, sequence, kind)| {
            Command::Answer(Answer {
                interface,
                destination,
                epoch: Epoch(epoch),
                sequence,
                kind,
                reply: reply_for(epoch),
                began_index: sequence.0 / 2,
            })
        },
    );
    let owner = (uuid(), ".{0,8}").prop_map(|(id, name)| ordo_core::GrantHolder {
        consumer: ConsumerId(id),
        name,
    });
    let prefix = (
        ".{0,8}".prop_map(ordo_core::PrefixKey),
        prop::option::of(owner),
    )
        .prop_map(|(key, owner)| Command::GrantPrefix(ordo_core::GrantPrefix { key, owner }));
    let read_under = prop::option::of((any::<u64>().prop_map(Epoch), sequence()));
    let present = (
        interface(),
        destination(),
        any::<u32>().prop_map(Incarnation),
        sequence(),
        read_under,
    )
        .prop_map(
            |(interface, destination, incarnation, sequence, read_under)| {
                Command::PresentPosition(ordo_core::PresentPosition {
                    interface,
                    destination,
                    incarnation,
                    sequence,
                    read_under,
                })
            },
        );
    prop_oneof![grant, end, answer, prefix, present]
}

fn changes() -> impl Strategy<Value = Command> {
    prop_oneof![
        (interface(), ".{0,8}", config()).prop_map(|(interface, name, config)| {
            Command::CreateInterface(Box::new(CreateInterface {
                interface,
                name,
                config,
                start: Default::default(),
            }))
        }),
        (interface(), any::<u64>(), config(), any::<bool>()).prop_map(
            |(interface, config_version, config, release_held)| {
                Command::UpdateInterface(Box::new(UpdateInterface {
                    interface,
                    config_version,
                    config,
                    release_held,
                    discard: false,
                    live: config_version % 2 == 0,
                }))
            }
        ),
        (interface(), any::<bool>()).prop_map(|(interface, discard)| {
            Command::DeleteInterface(DeleteInterface { interface, discard })
        }),
        (interface(), key(), turn()).prop_map(|(interface, key, turn)| {
            Command::DiscardDeadLetter(DiscardDeadLetter {
                interface,
                key,
                turn,
            })
        }),
        (interface(), key(), any::<bool>(), turn()).prop_map(
            |(interface, key, in_place_only, turn)| {
                Command::RedriveDeadLetter(RedriveDeadLetter {
                    interface,
                    key,
                    in_place_only,
                    edit: None,
                    turn,
                })
            }
        ),
        (interface(), sequence()).prop_map(|(interface, through)| {
            Command::ForgetFinished(ForgetFinished { interface, through })
        }),
        (interface(), any::<Vec<(u128, u64)>>()).prop_map(|(interface, ids)| {
            let ids = ids.into_iter().map(|(id, contents)| ordo_core::StoredId {
                message_id: MessageId(Uuid::from_u128(id)),
                contents,
            });
            Command::ForgetIds(ordo_core::ForgetIds {
                interface,
                ids: ids.collect(),
            })
        }),
        (interface(), "[a-z_]{0,20}").prop_map(|(interface, invariant)| {
            Command::QuarantineInterface(QuarantineInterface {
                interface,
                invariant,
            })
        }),
        interface().prop_map(|interface| Command::LiftQuarantine(LiftQuarantine { interface })),
        delivery_command(),
    ]
}

fn decision() -> impl Strategy<Value = Decision> {
    prop_oneof![
        Just(Decision::Retry),
        Just(Decision::Skip),
        (payload(), headers()).prop_map(|(payload, headers)| Decision::Edit(Edit {
            payload,
            headers,
            is_original: false,
        })),
        Just(Decision::TimeUp),
        Just(Decision::BypassBreaker),
    ]
}

/// What people decide about messages, beside dead letters taken one by one.
fn decisions() -> impl Strategy<Value = Command> {
    let one = || prop::option::of(destination());
    let resolve = (interface(), sequence(), one(), turn(), decision()).prop_map(
        |(interface, sequence, destination, turn, decision)| {
            Command::Resolve(Resolve {
                interface,
                sequence,
                destination,
                turn,
                decision,
                is_in_flight: true,
            })
        },
    );
    let cancel = (interface(), sequence(), one()).prop_map(|(interface, sequence, destination)| {
        Command::Cancel(Cancel {
            interface,
            sequence,
            destination,
            is_in_flight: true,
        })
    });
    let resolve_key = (interface(), message_key(), any::<u64>(), decision()).prop_map(
        |(interface, key, generation, decision)| {
            Command::ResolveKey(ResolveKey {
                interface,
                key,
                generation,
                decision,
                destination: None,
            })
        },
    );
    let keys = prop::collection::vec(key(), 0..4);
    let redrive = (interface(), keys).prop_map(|(interface, keys)| {
        Command::RedriveDeadLetters(RedriveDeadLetters { interface, keys })
    });
    let messages = prop::collection::vec(delivered(), 0..4);
    let resend =
        (interface(), destination(), messages).prop_map(|(interface, destination, messages)| {
            Command::Resend(Resend {
                interface,
                destination,
                messages,
            })
        });
    let original = Edit {
        payload: "sent".into(),
        headers: Vec::new(),
        is_original: true,
    };
    let parts = prop::sample::select(vec![
        RepairPart::Whole,
        RepairPart::Begin("request".into()),
        RepairPart::Middle,
        RepairPart::End {
            moves_arrivals: false,
        },
    ]);
    let edit = prop::option::of(Just(original.clone()));
    let repair = (interface(), parts, key(), delivered(), edit).prop_map(
        |(interface, part, at, source, edit)| {
            let copy = RepairCopy {
                source,
                rejected: vec![Sequence(5)],
                is_repeat: edit.is_none(),
                edit,
                destinations: [DestinationNumber(3)].into_iter().collect(),
                replaces: vec![(at, 2)],
            };
            Command::RepairMessages(Box::new(RepairMessages {
                key: MessageKey::new(b"P1"),
                gap_destination: Some(DestinationNumber(0)),
                interface,
                id: "id".to_owned(),
                preview: "digest".to_owned(),
                basis: RepairBasis {
                    last_sequence: Sequence(9),
                    watermark: Sequence(8),
                    derived_ids: 7,
                },
                part,
                changes: vec![
                    (Sequence(1), RepairChange::Append(copy)),
                    (Sequence(2), RepairChange::Move(at)),
                    (
                        Sequence(3),
                        RepairChange::Redrive(ordo_core::RepairRedrive {
                            at,
                            edits: 1,
                            in_place: true,
                            edit: None,
                        }),
                    ),
                ],
                possibly_sent: [at].into(),
            }))
        },
    );
    let steps = prop::sample::select(vec![
        RepairStep::Store {
            id: "id".to_owned(),
            request: "request".into(),
        },
        RepairStep::Abandon("id".to_owned()),
        RepairStep::Checked(
            7,
            ordo_core::RepairVerdict {
                counts: [("lis".to_owned(), 2)].into(),
                differences: vec![1],
            },
        ),
        RepairStep::Accept(7),
        RepairStep::Postpone("id".to_owned()),
    ]);
    let manage = (interface(), steps).prop_map(|(interface, step)| {
        Command::ManageRepair(Box::new(ManageRepair { interface, step }))
    });
    let repair = prop_oneof![repair, manage];
    let reprocess =
        (interface(), 0u8..16, delivered()).prop_map(move |(interface, number, message)| {
            Command::Reprocess(Reprocess {
                interface,
                destinations: [0, number].map(DestinationNumber).into_iter().collect(),
                messages: vec![(message, original.clone())],
            })
        });
    let sequences = prop::collection::vec(sequence(), 0..4);
    let dismiss =
        (interface(), destination(), sequences).prop_map(|(interface, destination, sequences)| {
            Command::DismissRejections(DismissRejections {
                interface,
                destination,
                sequences,
            })
        });
    let unmatched =
        (interface(), destination(), any::<u64>()).prop_flat_map(|(interface, destination, id)| {
            let count = ordo_core::CountUnmatched {
                interface,
                destination,
                id,
                reason: format!("AR: {id}"),
            };
            let dismiss = ordo_core::DismissUnmatched {
                interface,
                destination,
                count: id,
            };
            let key = ordo_core::ReplyKey {
                id_hash: id,
                sender_hash: 2,
                replier_hash: 3,
                is_addressed: true,
            };
            let changes = ordo_core::ReplyChanges {
                closed: vec![Sequence(4)],
                doubtful: vec![Sequence(5)],
                answers_unasked: Some(false),
                replies_later: Some(true),
                abandoned_through: Sequence(6),
                extension: ordo_core::ReplyChangesExtension {
                    receiver_hash: Some(id),
                    habits: ordo_core::ReplyHabits {
                        is_replying_set: Some(false),
                        answers_acks: Some(true),
                        ..Default::default()
                    },
                    next_within_ms: 10,
                    missing: Sequence(11),
                },
            };
            let track = ordo_core::TrackReplies {
                interface,
                destination,
                epoch: Epoch(7),
                awaited: Some((Sequence(8), key, 9)),
                changes,
            };
            prop::sample::select(vec![
                Command::CountUnmatched(count),
                Command::TrackReplies(Box::new(track)),
                Command::DismissOverdue(ordo_core::DismissOverdue {
                    interface,
                    destination,
                }),
                Command::DismissUnmatched(dismiss),
                Command::ForgoVerdicts(ordo_core::ForgoVerdicts {
                    interface,
                    sequences: vec![Sequence(7), Sequence(9)],
                }),
                Command::DismissFinalRejections(ordo_core::DismissFinalRejections {
                    interface,
                    destination: Some(destination).filter(|number| number.0 > 0),
                    sequences: vec![Sequence(7), Sequence(9)],
                }),
            ])
        });
    prop_oneof![
        unmatched.boxed(),
        resolve,
        cancel,
        resolve_key,
        redrive,
        resend,
        reprocess,
        repair.boxed(),
        dismiss
    ]
}

/// A reply for every third number.
fn reply_for(number: u64) -> Option<Box<ReceiverReply>> {
    number.is_multiple_of(3).then(|| {
        Box::new(ReceiverReply {
            code: "AR".into(),
            body: "MSA|AR".into(),
            body_bytes: number as u32,
            is_absent: number.is_multiple_of(2),
            is_implied: number.is_multiple_of(4),
            is_late: number.is_multiple_of(5),
        })
    })
}

fn orders() -> impl Strategy<Value = Command> {
    let of = || (interface(), uuid().prop_map(MessageId));
    let begin = (of(), any::<u64>(), prop::option::of(message_key())).prop_map(
        |((interface, order), ttl_ms, key)| {
            Command::BeginOrder(BeginOrder {
                interface,
                order,
                ttl_ms,
                key,
                reopens: ttl_ms % 2 == 0,
            })
        },
    );
    let item =
        (".{0,8}", any::<[u8; 16]>(), payload()).prop_map(|(key, digest, payload)| NewItem {
            key,
            digest: Digest(digest),
            payload,
        });
    let add = (of(), prop::collection::vec(item, 0..4)).prop_map(|((interface, order), items)| {
        Command::AddItems(AddItems {
            interface,
            order,
            items,
        })
    });
    let body = (any::<[u8; 16]>(), payload(), headers());
    let finish = (of(), any::<(u64, bool)>(), body).prop_map(
        |((interface, order), (items, by_hand), (digest, payload, headers))| {
            Command::FinishOrder(FinishOrder {
                interface,
                order,
                items,
                digest: Digest(digest),
                payload,
                headers,
                by_operator: by_hand,
                fingerprint: Default::default(),
                lookup: ordo_core::Lookup::Absent,
            })
        },
    );
    let abandon = (of(), any::<bool>()).prop_map(|((interface, order), by_hand)| {
        Command::AbandonOrder(AbandonOrder {
            interface,
            order,
            by_operator: by_hand,
        })
    });
    let expire =
        of().prop_map(|(interface, order)| Command::ExpireOrder(ExpireOrder { interface, order }));
    prop_oneof![begin, add, finish, abandon, expire]
}

/// What operators do, with their names and reasons.
fn operated() -> impl Strategy<Value = Command> {
    let texts = || (".{0,8}", ".{0,8}");
    let command = prop_oneof![changes(), decisions(), orders(), access_changes()];
    let operate = (texts(), command).prop_map(|((actor, why), command)| {
        let command = Box::new(command);
        Command::Operate(Operate {
            actor,
            why,
            command,
        })
    });
    let record =
        (texts(), texts(), ".{0,8}").prop_map(|((actor, why), (action, detail), interface)| {
            Command::RecordAction(RecordAction {
                actor,
                why,
                action,
                interface,
                detail,
            })
        });
    prop_oneof![operate, record]
}

fn access_changes() -> impl Strategy<Value = Command> {
    let name = || ".{0,8}";
    let hash = || any::<[u8; 32]>().prop_map(TokenHash);
    let token = || (name(), hash(), any::<u64>().prop_map(WallTime));
    let grant = || {
        let parts = (prop::sample::select(Role::ALL.to_vec()), name(), name());
        (
            name(),
            parts.prop_map(|(role, prefix, part)| RoleGrant { role, prefix, part }),
        )
    };
    let change = prop_oneof![
        token().prop_map(|(identity, hash, expires)| AccessChange::CreateToken {
            identity,
            hash,
            expires
        }),
        token().prop_map(|(identity, hash, expires)| AccessChange::Recover {
            identity,
            hash,
            expires
        }),
        name().prop_map(|identity| AccessChange::RevokeToken { identity }),
        grant().prop_map(|(identity, grant)| AccessChange::Grant { identity, grant }),
        grant().prop_map(|(identity, grant)| AccessChange::Revoke { identity, grant }),
        (name(), any::<bool>())
            .prop_map(|(serial, denied)| AccessChange::SetDenied { serial, denied }),
        prop::collection::vec((name(), prop::option::of(hash())), 0..3)
            .prop_map(|admins| AccessChange::FirstAdmins { admins }),
        (0..4_000u32).prop_map(|days| AccessChange::SetAuditRetention { days }),
    ];
    (any::<u64>().prop_map(WallTime), change)
        .prop_map(|(now, change)| Command::ChangeAccess(ChangeAccess { now, change }))
}

fn delivered() -> impl Strategy<Value = ResendMessage> {
    let body = (0..1u64 << 48, any::<u16>())
        .prop_map(|(origin, edits)| BodyId::of(Sequence(origin)).edited(edits));
    let numbers = any::<(u64, u32, u64)>();
    (sequence(), uuid(), any::<[u8; 16]>(), body, numbers).prop_map(
        |(sequence, message_id, digest, body, numbers)| ResendMessage {
            lineage: (sequence.0 % 2 == 0).then(|| {
                Box::new(ordo_core::Lineage {
                    is_rekeyed: true,
                    producer_key: MessageKey::new(b"P1"),
                    planned_as: Sequence(9),
                    edit: Some(Box::new(ordo_core::OperatorEdit {
                        number: 2,
                        key: None,
                        start: ordo_core::EditStart::Stage {
                            name: "map".to_owned(),
                            chosen: ordo_core::DestinationSet::ALL,
                        },
                    })),
                })
            }),
            sequence,
            message_id: MessageId(message_id),
            digest: Digest(digest),
            accepted_at: WallTime(numbers.0),
            body,
            payload_bytes: numbers.1,
            header_rows: numbers.2,
            key: None,
        },
    )
}

fn delivery_command() -> impl Strategy<Value = Command> {
    prop_oneof![
        (interface(), destination(), sequence(), any::<u32>()).prop_map(
            |(interface, destination, sequence, turn)| {
                Command::SkipDelivery(SkipDelivery {
                    interface,
                    destination,
                    sequence,
                    turn: Turn(turn),
                    is_in_flight: true,
                })
            }
        ),
        (interface(), destination(), prop::option::of(1..u32::MAX)).prop_map(
            |(interface, destination, turn)| {
                Command::ResumeDelivery(ResumeDelivery {
                    interface,
                    destination,
                    turn: turn.map(Turn),
                })
            }
        ),
        (
            interface(),
            destination(),
            sequence(),
            any::<u64>(),
            ".{0,8}"
        )
            .prop_map(|(interface, destination, sequence, epoch, text)| {
                Command::NoteDelivery(NoteDelivery {
                    interface,
                    destination,
                    sequence,
                    epoch: Epoch(epoch),
                    code: "AE".into(),
                    text,
                    is_rejection: epoch % 2 == 0,
                    origin: (epoch % 4 == 0).then_some(sequence),
                    reply: reply_for(epoch),
                })
            }),
    ]
}

fn restores() -> impl Strategy<Value = Command> {
    let shared = (any::<[u64; 5]>(), interface(), any::<u16>()).prop_map(
        |([log_index, audit_number, watermark, last, origin], interface, edits)| {
            let before_tail = SharedInterface {
                watermark: Sequence(watermark),
                last_sequence: Sequence(last),
                edits: [(Sequence(origin), edits)].into(),
            };
            Box::new(SharedHistory {
                log_index,
                audit_number,
                interfaces: [(interface, before_tail)].into(),
            })
        },
    );
    let shared = prop::option::of(shared);
    let restore = (
        any::<(u32, u64, u64, Vec<u32>)>(),
        uuid(),
        shared,
        ".{0,8}",
        ".{0,8}",
    )
        .prop_map(
            |(
                (incarnation, log_index, restored_to, forked),
                previous_cluster,
                shared,
                actor,
                why,
            )| {
                Command::Restore(Restore {
                    incarnation: Incarnation(incarnation),
                    previous_cluster,
                    log_index,
                    restored_to: WallTime(restored_to),
                    shared,
                    forked: forked.into_iter().map(Incarnation).collect(),
                    actor,
                    why,
                })
            },
        );
    let interfaces = prop::collection::vec(interface(), 0..4);
    let release = (interfaces, any::<[bool; 2]>()).prop_map(|(interfaces, [ingest, delivery])| {
        Command::ReleaseInterfaces(ReleaseInterfaces {
            interfaces,
            ingest,
            delivery,
        })
    });
    let received =
        (interface(), destination(), sequence()).prop_map(|(interface, destination, through)| {
            Command::MarkReceived(MarkReceived {
                interface,
                destination,
                through,
            })
        });
    prop_oneof![restore, release, received]
}

fn migrations() -> impl Strategy<Value = Command> {
    let first = || prop_oneof![Just(1), 1..=FIRST_SEQUENCE_MAX].prop_map(Sequence);
    let place = || (interface(), prop::option::of(destination()));
    prop_oneof![
        (interface(), any::<bool>(), first()).prop_map(|(interface, held, first_sequence)| {
            Command::CreateInterface(Box::new(CreateInterface {
                interface,
                name: "lab".to_owned(),
                config: InterfaceConfig::default(),
                start: InterfaceStart {
                    held,
                    held_like: (first_sequence.0 % 2 == 0).then_some(interface),
                    first_sequence,
                    first_sequence_pending: Default::default(),
                },
            }))
        }),
        (place(), ".{0,8}").prop_map(|((interface, destination), reason)| {
            Command::HoldDelivery(HoldDelivery {
                interface,
                destination,
                reason,
            })
        }),
        (place(), prop::option::of((1u32..).prop_map(Turn))).prop_map(
            |((interface, destination), turn)| {
                Command::EndDeliveryHold(EndDeliveryHold {
                    interface,
                    destination,
                    turn,
                    reason: Default::default(),
                })
            }
        ),
        (interface(), first()).prop_map(|(interface, first_sequence)| {
            Command::SetFirstSequence(SetFirstSequence {
                interface,
                first_sequence,
            })
        }),
        (interface(), any::<bool>()).prop_map(|(interface, forwarding)| {
            Command::SetForwarding(SetForwarding {
                interface,
                forwarding,
            })
        }),
    ]
}

fn entry() -> impl Strategy<Value = Entry> {
    let command = prop_oneof![
        ingests(),
        reports(),
        deliveries(),
        changes(),
        decisions(),
        orders(),
        restores(),
        migrations(),
        operated()
    ];
    let commands = prop::collection::vec(command, 0..6);
    (any::<[u64; 5]>(), commands).prop_map(|(n, commands)| Entry {
        cluster_time: ClusterTime(n[0]),
        wall_time: WallTime(n[1]),
        position: RunPosition {
            term: n[2],
            run: n[3],
            n: n[4],
        },
        commands,
        level: ordo_core::FeatureLevel::BASE,
    })
}

/// The complete text of a command: `Debug` leaves out payloads, values, keys and hashes.
fn text(command: &Command) -> String {
    let pairs = |headers: &[Header]| {
        let pairs = headers.iter().map(|h| (h.name.clone(), h.value.clone()));
        pairs.collect::<Vec<_>>()
    };
    let contents = |decision: &Decision| match decision {
        Decision::Edit(edit) => Some((edit.payload.clone(), pairs(&edit.headers))),
        Decision::Retry | Decision::Skip | Decision::TimeUp | Decision::BypassBreaker => None,
    };
    match command {
        Command::Ingest(c) => format!(
            "{c:?} {:?} {:?} {:?} {:?} {:?} {:?}",
            c.digest,
            c.payload,
            pairs(&c.headers),
            c.numbered,
            c.session,
            c.key.as_ref().map(MessageKey::bytes)
        ),
        Command::Report(c) => {
            let outcomes = c.outcomes().map(|outcome| match outcome {
                Outcome::Complete {
                    payload,
                    headers,
                    destinations,
                    key,
                } => {
                    let key = key.as_ref().map(MessageKey::bytes);
                    let headers = pairs(headers);
                    format!("{payload:?} {headers:?} {destinations:?} {key:?}")
                }
                Outcome::Retry { reason, jitter } => format!("{reason:?} {jitter}"),
                Outcome::Reject { reason } | Outcome::Filter { reason } => format!("{reason:?}"),
                Outcome::Defer { after_ms, state } => format!("{after_ms} {state:?}"),
                Outcome::Unavailable {
                    after_ms,
                    generation,
                    reason,
                } => format!("{after_ms} {generation} {reason:?}"),
            });
            format!("{c:?} {:?}", outcomes.collect::<Vec<_>>())
        }
        Command::Resolve(c) => format!("{c:?} {:?}", contents(&c.decision)),
        Command::ResolveKey(c) => {
            format!("{c:?} {:?} {:?}", c.key.bytes(), contents(&c.decision))
        }
        Command::BeginOrder(c) => {
            format!("{c:?} {:?}", c.key.as_ref().map(MessageKey::bytes))
        }
        Command::AddItems(c) => {
            let items = c.items.iter();
            let items = items.map(|item| (&item.key, item.digest, &item.payload));
            format!("{c:?} {:?}", items.collect::<Vec<_>>())
        }
        Command::FinishOrder(c) => format!(
            "{c:?} {} {:?} {:?} {:?} {}",
            c.items,
            c.digest,
            c.payload,
            pairs(&c.headers),
            c.by_operator
        ),
        Command::ChangeAccess(c) => {
            let hashes = match &c.change {
                AccessChange::CreateToken { hash, .. } | AccessChange::Recover { hash, .. } => {
                    vec![hash.0]
                }
                AccessChange::FirstAdmins { admins } => admins
                    .iter()
                    .filter_map(|(_, hash)| Some((*hash)?.0))
                    .collect(),
                _ => Vec::new(),
            };
            format!("{c:?} {hashes:?}")
        }
        Command::Operate(c) => format!("{:?} {:?} {}", c.actor, c.why, text(&c.command)),
        others => format!("{others:?}"),
    }
}

proptest! {
    #[test]
    fn an_entry_comes_out_as_it_went_in(entry in entry()) {
        let bytes = encode(&entry);
        prop_assert_eq!(bytes[0], ENTRY_VERSION);
        let again = decode(bytes).expect("it was just encoded");
        prop_assert_eq!(again.cluster_time, entry.cluster_time);
        prop_assert_eq!(again.wall_time, entry.wall_time);
        prop_assert_eq!(again.position, entry.position);
        let all = |entry: &Entry| entry.commands.iter().map(text).collect::<Vec<_>>();
        prop_assert_eq!(all(&again), all(&entry));
    }

    #[test]
    fn the_rules_of_an_entry_are_read_as_by_prost(term in any::<u64>(), rules in prop_oneof![0..3_u32, any::<u32>()], commands in 0..3_usize) {
        let commands = vec![internal::v1::Command::default(); commands];
        let fields = internal::v1::Entry { term, rules, commands, ..Default::default() };
        let mut bytes = vec![ENTRY_VERSION];
        bytes.extend(fields.encode_to_vec());
        prop_assert_eq!(rules_of(&bytes), rules);
        // A truncated key makes the entry malformed.
        bytes.push(0x80);
        prop_assert_eq!(rules_of(&bytes), 0);
    }

    #[test]
    fn an_entry_is_written_as_by_prost(entry in entry()) {
        prop_assert_eq!(encode(&entry), by_prost::encode(&entry));
    }

    #[test]
    fn any_bytes_are_read_as_by_prost(entry in entry(), damage in damage()) {
        for message in damage.apply_to(encode(&entry)[1..].to_vec()) {
            let mut bytes = vec![ENTRY_VERSION];
            bytes.extend_from_slice(&message);
            let read = decode(bytes.into());
            prop_assert_eq!(outcome(read), outcome(by_prost::decode(&message)));
        }
    }
}

/// The complete text of an entry, or of the error.
fn outcome(read: Result<Entry, DecodeError>) -> Result<String, String> {
    let entry = read.map_err(|error| error.to_string())?;
    let commands = entry.commands.iter().map(text).collect::<Vec<_>>();
    Ok(format!("{entry:?} {commands:?}"))
}

#[test]
fn another_version_is_named_and_nothing_is_refused() {
    assert!(matches!(
        decode(Bytes::new()),
        Err(DecodeError::Field("version"))
    ));
    let other = Bytes::from_static(&[ENTRY_VERSION + 1, 0]);
    assert!(matches!(decode(other), Err(DecodeError::Version(v)) if v == ENTRY_VERSION + 1));
}

#[test]
fn an_entry_names_its_feature_level_and_a_higher_one_is_refused() {
    use ordo_core::FeatureLevel;
    let with_rules = |rules| decode(Bytes::copy_from_slice(&[ENTRY_VERSION, 7 << 3, rules]));
    let levels = [0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10]
        .map(|rules| with_rules(rules).expect("a supported level").level);
    assert_eq!(levels, [1, 2, 2, 3, 4, 5, 6, 7, 8, 9, 10].map(FeatureLevel));
    let refused = with_rules(11).expect_err("a later level").to_string();
    assert!(refused.contains("feature level 11"), "{refused}");
    assert!(refused.contains("upgrade this node"), "{refused}");
    // Version 0.1 reads the first and stops at the second.
    for level in [2, 3] {
        let entry = with_rules(level).expect("a supported level");
        assert!(encode(&entry).starts_with(&[ENTRY_VERSION, 7 << 3, level]));
    }
}
