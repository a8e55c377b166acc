//! Translates the driver's random choices into commands for the current state.

use super::driver::{OpDriver, config, set_rules};
use super::driver_repairs::{of_level_5, original};
use super::driver_reports::{complete_headers, pick_slot, report_command};
use super::levels;
use super::ops::{
    AnswerChoice, Choice, ConfigChangeChoice, DERIVED, Op, OrderStep, Shape, TurnChoice,
};
use super::scenario::{digest_of, id_of};
use ordo_core::limits::HOLD_MS;
use ordo_core::{
    AbandonOrder, AddItems, Answer, AnswerKind, BeginOrder, Cancel, Command, ConsumerId,
    CreateInterface, DeadLetterKey, Decision, DeleteInterface, DestinationConfig,
    DestinationNumber, DiscardDeadLetter, DismissRejections, Edit, EndDeliveryHold, Epoch,
    ExpireDeadline, ExpireOrder, FinishOrder, ForgetFinished, Grant, GrantEnd, Header,
    HoldDelivery, Incarnation, Ingest, Interface, InterfaceConfig, InterfaceId, MessageId,
    MessageKey, NewItem, NoteDelivery, OnFailure, Operate, ProbeStage, ProducerSession,
    RecordAction, RedriveDeadLetter, RedriveDeadLetters, RefuseIngest, Reprocess, Resend,
    ResendMessage, Resolve, ResolveKey, ResumeDelivery, Sequence, SetFirstSequence, SetForwarding,
    SetProducerSequence, SkipDelivery, Slot, StageNumber, StageState, Status, Turn,
    UpdateInterface,
};
use std::num::NonZeroU64;

impl OpDriver {
    /// Translates `op` into a command for the interface `lane/{index}`. Returns `None` if the state offers no target
    /// for `op`.
    pub fn command(&self, index: u8, op: &Op) -> Option<Command> {
        let interface = self.id(index);
        // The interface may not exist: the third one is only created by `Op::Create`.
        let there = self.bench.state.interface(interface);
        // An operation without a sensible target is usually dropped, but is sent anyway about one time in eight.
        let also_senseless = self.bench.state.wall_time().0.is_multiple_of(8);
        Some(match op {
            Op::Ingest {
                id,
                other_payload,
                headers,
                numbered,
                session,
                key,
            } => {
                // Vary the payload length, to exercise the cap on dead letter bytes.
                let body = format!("{id}{}", "x".repeat(usize::from(*id % 5)));
                let payload = format!("{body}{}", "!".repeat((*other_payload).into()));
                let header = || Header {
                    name: "from".into(),
                    value: format!("{id}"),
                };
                Command::Ingest(Ingest {
                    interface,
                    message_id: message_id(there, *id),
                    digest: digest_of(payload.as_bytes()),
                    payload: payload.into(),
                    headers: headers.then(header).into_iter().collect(),
                    numbered: numbered.map(|(producer, off)| numbered_by(there, producer, off)),
                    session: session.map(|(session, behind)| {
                        let next = there.map_or(1, |i| i.last_sequence.0 + 1);
                        let session = NonZeroU64::MIN.saturating_add(session.into());
                        (
                            ProducerSession(session),
                            Sequence(next.saturating_sub(behind.into())),
                        )
                    }),
                    key: key.and_then(key_of),
                    lookup: ordo_core::Lookup::Skipped,
                    awaits_verdict: self.entries.is_multiple_of(2),
                })
            }
            Op::Refuse { id, producer, off } => Command::RefuseIngest(RefuseIngest {
                interface,
                message_id: message_id(there, *id),
                numbered: numbered_by(there, *producer, *off),
            }),
            Op::Renumber { producer, off, to } => {
                let (producer, next) = numbered_by(there, *producer, 0);
                Command::SetProducerSequence(SetProducerSequence {
                    interface,
                    producer,
                    from: shifted(next - 1, *off),
                    to: (*to).into(),
                })
            }
            Op::Report { which, off, what } => {
                let is_pending = there?
                    .slots()
                    .any(|(_, slot)| slot.status == Status::Pending);
                if !is_pending && !also_senseless {
                    return None;
                }
                report_command(there?, *which, *off, *what)
            }
            Op::Grant {
                destination,
                position,
                incarnation,
            } => {
                let destination = destination_of(there, *destination);
                let checkpoint = there
                    .and_then(|i| i.destination(destination))
                    .map_or(0, |d| d.checkpoint.0);
                let position = position.map(|off| Sequence(shifted(checkpoint, off)));
                Command::Grant(Grant {
                    interface,
                    destination,
                    consumer: ConsumerId(id_of(&format!("consumer {incarnation}"))),
                    name: "consumer".into(),
                    position: position.map(|sequence| (Incarnation(*incarnation), sequence)),
                    receiver: String::new(),
                    stores_positions: false,
                })
            }
            Op::GrantEnd {
                destination,
                old,
                excused,
            } => {
                let destination = destination_of(there, *destination);
                Command::GrantEnd(GrantEnd {
                    interface,
                    destination,
                    epoch: epoch(there, destination, *old),
                    lost: there
                        .and_then(|i| i.destination(destination))
                        .map(|d| d.checkpoint.next()),
                    excused: *excused,
                })
            }
            Op::Answer {
                destination,
                old,
                off,
                how,
            } => {
                let number = destination_of(there, *destination);
                let head = there
                    .and_then(|i| i.destination(number))
                    .map_or(1, |d| d.checkpoint.0 + 1);
                if there.is_some_and(|i| head > i.watermark.0) && !also_senseless {
                    return None;
                }
                Command::Answer(Answer {
                    interface,
                    destination: number,
                    epoch: epoch(there, number, *old),
                    sequence: Sequence(shifted(head, *off)),
                    kind: answer_kind(*how),
                    reply: None,
                    began_index: 0,
                })
            }
            Op::Decide {
                destination,
                skip,
                old,
                off,
            } => {
                let destination = destination_of(there, *destination);
                let state = there.and_then(|i| i.destination(destination));
                let (head, turn) = state.map_or((1, 0), |d| (d.checkpoint.0 + 1, d.turn.0));
                let turn = Turn(turn.saturating_sub(u32::from(*old)));
                if *skip {
                    Command::SkipDelivery(SkipDelivery {
                        interface,
                        destination,
                        sequence: Sequence(shifted(head, *off)),
                        turn,
                        is_in_flight: false,
                    })
                } else {
                    Command::ResumeDelivery(ResumeDelivery {
                        interface,
                        destination,
                        turn: (*off == 0).then_some(turn),
                    })
                }
            }
            Op::Note {
                destination,
                old,
                off,
            } => {
                let destination = destination_of(there, *destination);
                let state = there.and_then(|i| i.destination(destination));
                let checkpoint = state.map_or(1, |d| d.checkpoint.0);
                let Epoch(current) = epoch(there, destination, *old);
                Command::NoteDelivery(NoteDelivery {
                    interface,
                    destination,
                    sequence: Sequence(shifted(checkpoint, *off)),
                    epoch: Epoch(current + u64::from(*off == 1)),
                    code: "AE".into(),
                    text: "no".into(),
                    is_rejection: false,
                    origin: None,
                    reply: None,
                })
            }
            Op::Discard { which, off } => {
                let key = dead_letter_key(there?, *which, *off)?;
                Command::DiscardDeadLetter(DiscardDeadLetter {
                    interface,
                    key,
                    turn: dead_letter_turn(there?, key, *which),
                })
            }
            Op::Redrive {
                which,
                in_place_only,
                off,
            } => {
                let key = dead_letter_key(there?, *which, *off)?;
                Command::RedriveDeadLetter(RedriveDeadLetter {
                    interface,
                    key,
                    in_place_only: *in_place_only,
                    edit: None,
                    turn: dead_letter_turn(there?, key, *which),
                })
            }
            Op::Forget { through } => {
                let last = there?.last_sequence.0;
                Command::ForgetFinished(ForgetFinished {
                    interface,
                    through: Sequence(u64::from(*through) % (last + 2)),
                })
            }
            Op::Update {
                old,
                release_held,
                change,
            } => Command::UpdateInterface(Box::new(UpdateInterface {
                interface,
                config_version: there.map_or(1, |i| i.config_version) - u64::from(*old),
                config: there.map_or_else(InterfaceConfig::default, |i| changed(i, *change)),
                release_held: *release_held,
                discard: *release_held,
                live: matches!(change, ConfigChangeChoice::LiveStages(_))
                    && self.bench.state.level() >= levels::LIVE_STAGE_CHANGES,
            })),
            // This command is refused if an interface of that name exists.
            Op::Create { name } => Command::CreateInterface(Box::new(CreateInterface {
                interface: match self.bench.state.interface(self.id(*name)) {
                    Some(_) => InterfaceId(id_of("drawn")),
                    None => self.id(*name),
                },
                name: format!("lane/{name}"),
                config: config(Shape {
                    stages: 1,
                    destinations: 2,
                    rules: 0,
                }),
                start: Default::default(),
            })),
            Op::Delete { discard } => Command::DeleteInterface(DeleteInterface {
                interface,
                discard: *discard,
            }),
            Op::Probe { old, other } => {
                let suspended = |(_, stage): &(&StageNumber, &StageState)| stage.outage.is_some();
                let mut stages = there?.stages.iter();
                let (stage, state) = stages.find(suspended)?;
                let waits = |s: &Slot| s.status == Status::Pending && s.stage == *stage;
                let first = there?.slots().find(|(_, slot)| waits(slot));
                let first = first.map_or(there?.last_sequence, |(sequence, _)| sequence);
                Command::ProbeStage(ProbeStage {
                    interface,
                    stage: *stage,
                    generation: state.generation - u32::from(*old),
                    sequence: Sequence(first.0 + u64::from(*other)),
                })
            }
            Op::Expire { which, old } => {
                let deferred = |slot: &Slot| {
                    let details = slot.details.as_deref();
                    slot.status == Status::Pending && details.is_some_and(|d| d.deferrals > 0)
                };
                let (sequence, slot) = pick_slot(there?, *which, deferred)?;
                Command::ExpireDeadline(ExpireDeadline {
                    interface,
                    sequence,
                    stage: slot.stage,
                    turn: Turn(slot.turn.0 - u32::from(*old)),
                })
            }
            Op::Resolve {
                which,
                turn,
                choice,
            } => {
                let watermark = there?.watermark;
                // A retry also applies to a message that is backing off, and ends the delay.
                let now = self.bench.state.cluster_time();
                let failed = |slot: &Slot| {
                    matches!(slot.status, Status::Failed(_))
                        || matches!(choice, Choice::Retry) && slot.not_before > now
                };
                let failed = there?
                    .slots()
                    .filter(|(s, slot)| *s > watermark && failed(slot));
                let failed: Vec<_> = failed.take(3).collect();
                // Only the hold of the first failed message can time out.
                let which = if matches!(choice, Choice::TimeUp) {
                    0
                } else {
                    *which
                };
                let (sequence, turn_there) = match pick(&failed, which) {
                    Some((sequence, slot)) => (sequence, slot.turn),
                    None if also_senseless => (Sequence(u64::from(which) % 8), Turn(1)),
                    None => return None,
                };
                Command::Resolve(Resolve {
                    interface,
                    sequence,
                    destination: None,
                    turn: named_turn(turn_there, *turn),
                    decision: decision(*choice),
                    is_in_flight: false,
                })
            }
            Op::ResolveDelivery {
                destination,
                turn,
                off,
                choice,
            } => {
                let destination = destination_of(there, *destination);
                // Only a destination that has refused its head has a hold that can time out.
                let refused = there?.destinations.iter().position(|d| d.refused.is_some());
                let destination = match (choice, refused.map(u8::try_from)) {
                    (Choice::TimeUp, Some(Ok(refused))) => DestinationNumber(refused),
                    _ => destination,
                };
                let state = there?.destination(destination);
                let (head, turn_there) = state.map_or((1, 0), |d| (d.checkpoint.0 + 1, d.turn.0));
                if head > there?.watermark.0 && !also_senseless {
                    return None;
                }
                Command::Resolve(Resolve {
                    interface,
                    sequence: Sequence(shifted(head, *off)),
                    destination: Some(destination),
                    turn: named_turn(Turn(turn_there), *turn),
                    decision: decision(*choice),
                    is_in_flight: false,
                })
            }
            Op::ResolveKey { which, old, choice } => {
                let there = there?;
                let holds = |scope| there.holds(scope).iter().map(move |hold| (scope, hold));
                let held: Vec<_> = there.hold_scopes().flat_map(holds).collect();
                let (destination, key, generation) = match pick(&held, *which) {
                    Some((scope, (key, held))) => (scope, key.clone(), held.generation),
                    None if also_senseless => (None, key_of(0)?, 1),
                    None => return None,
                };
                // The hold of a key never times out, so replace `TimeUp`.
                let choice = match choice {
                    Choice::TimeUp => Choice::Retry,
                    choice => *choice,
                };
                Command::ResolveKey(ResolveKey {
                    interface,
                    key,
                    destination,
                    generation: generation - u64::from(*old),
                    decision: decision(choice),
                })
            }
            Op::ForgoVerdict { at } => Command::ForgoVerdicts(ordo_core::ForgoVerdicts {
                interface,
                sequences: vec![Sequence(shifted(there?.watermark.0 + 1, *at))],
            }),
            Op::Cancel { at, destination } => Command::Cancel(Cancel {
                interface,
                sequence: Sequence(shifted(there?.finished_through().0 + 1, *at)),
                destination: destination.map(|number| destination_of(there, number)),
                is_in_flight: false,
            }),
            Op::RedriveMany { which, off } => {
                let keys = there?.dead_letters.iter().enumerate();
                let chosen = keys.filter(|(at, _)| which & (1 << (at % 16)) != 0);
                let mut keys: Vec<_> = chosen.map(|(_, dead_letter)| dead_letter.at()).collect();
                keys.reverse();
                if *off {
                    keys.extend(dead_letter_key(there?, *which, true));
                }
                Command::RedriveDeadLetters(RedriveDeadLetters { interface, keys })
            }
            Op::Resend {
                destination,
                back,
                count,
            } => {
                let destination = destination_of(there, *destination);
                let from = there?.finished_through().0.saturating_sub((*back).into());
                let some = from..from + u64::from(*count);
                let messages = some.filter_map(|s| self.delivered(interface, destination, s));
                Command::Resend(Resend {
                    interface,
                    destination,
                    messages: messages.collect(),
                })
            }
            Op::Reprocess {
                destinations,
                back,
                count,
            } => {
                let named = (0..4).filter(|number| destinations & (1 << number) != 0);
                let from = there?.finished_through().0.saturating_sub((*back).into());
                let messages = (from..from + u64::from(*count))
                    .map(Sequence)
                    .filter_map(|s| {
                        let record = self.bench.store.record(interface, s)?;
                        Some((ResendMessage::of(s, record), original()))
                    });
                Command::Reprocess(Reprocess {
                    interface,
                    destinations: named.map(|number| destination_of(there, number)).collect(),
                    messages: messages.collect(),
                })
            }
            Op::Dismiss { destination, which } => {
                let destination = destination_of(there, *destination);
                let open = there?
                    .destination(destination)
                    .into_iter()
                    .flat_map(|d| &d.extension.replies.late);
                let among: Vec<_> = open.map(|it| it.0).chain([Sequence(1)]).collect();
                Command::DismissRejections(DismissRejections {
                    interface,
                    destination,
                    sequences: which
                        .and_then(|which| pick(&among, which))
                        .into_iter()
                        .collect(),
                })
            }
            Op::OfLevel5(op) => of_level_5(self.command(index, op)?),
            Op::Order { id, what, by_hand } => order(interface, there, *id, *what, *by_hand),
            Op::Hold { destination, end } => {
                let destination = destination.map(|number| destination_of(there, number));
                if *end {
                    Command::EndDeliveryHold(EndDeliveryHold {
                        interface,
                        destination,
                        turn: None,
                        reason: Default::default(),
                    })
                } else {
                    Command::HoldDelivery(HoldDelivery {
                        interface,
                        destination,
                        reason: format!("reason {}", self.time % 3),
                    })
                }
            }
            Op::FirstSequence(before) => Command::SetFirstSequence(SetFirstSequence {
                interface,
                first_sequence: Sequence(u64::from(*before) + 1),
            }),
            Op::Forwarding(forwarding) => Command::SetForwarding(SetForwarding {
                interface,
                forwarding: *forwarding,
            }),
            Op::Operated(op) => Command::Operate(Operate {
                actor: "alice".into(),
                why: "she was asked to".into(),
                command: Box::new(self.command(index, op)?),
            }),
            Op::Member => Command::RecordAction(RecordAction {
                actor: "bob".into(),
                why: String::new(),
                action: "add node".into(),
                interface: String::new(),
                detail: "4".into(),
            }),
        })
    }

    /// Reads the record of a message for a resend, as a leader would. Returns `None` unless the message was delivered
    /// to `destination`.
    fn delivered(
        &self,
        interface: InterfaceId,
        destination: DestinationNumber,
        sequence: u64,
    ) -> Option<ResendMessage> {
        let sequence = Sequence(sequence);
        let record = self.bench.store.record(interface, sequence)?;
        let got = record.destinations.contains(destination) && record.status == Status::Ready;
        got.then(|| ResendMessage::of(sequence, record))
    }
}

/// Builds a command for one step of a multipart order. The order's id comes from the same set as message ids, so the
/// two can collide.
fn order(
    interface: InterfaceId,
    there: Option<&Interface>,
    id: u8,
    what: OrderStep,
    by_hand: bool,
) -> Command {
    let order = message_id(there, id);
    let items = there.and_then(|there| there.orders.get(&order));
    let items = items.map_or(0, |there| there.items.len() as u64);
    match what {
        OrderStep::Begin => Command::BeginOrder(BeginOrder {
            interface,
            order,
            ttl_ms: 40,
            key: if by_hand {
                MessageKey::new(&[b'a' + id % 2])
            } else {
                None
            },
            reopens: id.is_multiple_of(3),
        }),
        OrderStep::Add(item, other) => {
            let payload = "x".repeat(usize::from(item % 4) + usize::from(other));
            let new = NewItem {
                key: format!("item {item}"),
                digest: digest_of(payload.as_bytes()),
                payload: payload.into(),
            };
            Command::AddItems(AddItems {
                interface,
                order,
                items: vec![new; 1 + usize::from(item % 3 == 0)],
            })
        }
        OrderStep::Finish(right) => Command::FinishOrder(FinishOrder {
            interface,
            order,
            items: items + u64::from(!right),
            digest: digest_of(&[id]),
            payload: vec![id; 3].into(),
            headers: Vec::new(),
            by_operator: by_hand,
            fingerprint: Default::default(),
            lookup: ordo_core::Lookup::Skipped,
        }),
        OrderStep::Abandon => Command::AbandonOrder(AbandonOrder {
            interface,
            order,
            by_operator: by_hand,
        }),
        OrderStep::Expire => Command::ExpireOrder(ExpireOrder { interface, order }),
    }
}

/// Maps a random number to an existing destination. The number 3 is special: it selects a removed destination if there
/// is one, and otherwise destination 3.
fn destination_of(there: Option<&Interface>, number: u8) -> DestinationNumber {
    let existing: Vec<u8> = there.map_or(vec![0], |it| {
        it.all_destinations().numbers().map(|d| d.0).collect()
    });
    let removed = there.and_then(|it| {
        it.destinations
            .iter()
            .position(ordo_core::Destination::is_removed)
    });
    DestinationNumber(if number == 3 {
        u8::try_from(removed.unwrap_or(3)).expect("there are few")
    } else {
        existing[usize::from(number) % existing.len()]
    })
}

fn shifted(number: u64, by: i8) -> u64 {
    number.saturating_add_signed(by.into())
}

pub fn key_of(number: u8) -> Option<MessageKey> {
    MessageKey::new(&[b'k', number])
}

fn named_turn(current: Turn, named: TurnChoice) -> Option<Turn> {
    match named {
        TurnChoice::Current => Some(current),
        TurnChoice::Old => Some(Turn(current.0.saturating_sub(1))),
        TurnChoice::Nothing => None,
    }
}

fn decision(choice: Choice) -> Decision {
    match choice {
        Choice::Retry => Decision::Retry,
        Choice::Skip => Decision::Skip,
        Choice::TimeUp => Decision::TimeUp,
        Choice::Edit(headers) => Decision::Edit(Edit {
            payload: "edited".into(),
            headers: complete_headers(headers, StageNumber(0)),
            is_original: false,
        }),
    }
}

/// Maps a random number to a message id. Below `DERIVED`, the result is a producer's id. From `DERIVED` on, it is an id
/// that the state machine has derived, or will soon derive, for a redrive.
fn message_id(there: Option<&Interface>, id: u8) -> MessageId {
    let own = MessageId(id_of(&format!("message {id}")));
    let (Some(there), Some(derived)) = (there, id.checked_sub(DERIVED)) else {
        return own;
    };
    let dead_letters = there
        .dead_letters
        .iter()
        .map(|dead_letter| dead_letter.message_id);
    let slots = there.slots().map(|(_, slot)| slot.message_id);
    let olds: Vec<_> = dead_letters.chain(slots).take(3).collect();
    let old = pick(&olds, u16::from(derived / 4)).unwrap_or(own);
    old.derived(there.derived_ids + u64::from(derived % 4))
}

fn numbered_by(there: Option<&Interface>, producer: bool, off: i8) -> (String, u64) {
    let name = if producer { "p" } else { "q" };
    let last = there
        .and_then(|i| i.producers.get(name))
        .map_or(0, |p| p.last);
    (name.to_owned(), shifted(last + 1, off).max(1))
}

fn epoch(there: Option<&Interface>, destination: DestinationNumber, old: bool) -> Epoch {
    let epoch = there
        .and_then(|i| i.destination(destination))
        .map_or(0, |d| d.epoch.0);
    Epoch(epoch.saturating_sub(old.into()))
}

fn answer_kind(how: AnswerChoice) -> AnswerKind {
    let reason = "no".to_owned();
    match how {
        AnswerChoice::Ack => AnswerKind::Ack,
        AnswerChoice::Retry(ms) => AnswerKind::Retry {
            after_ms: ms.into(),
            reason,
        },
        AnswerChoice::Reject => AnswerKind::Reject { reason },
        AnswerChoice::Unavailable(ms) => AnswerKind::Unavailable {
            after_ms: match ms % 25 {
                0 => HOLD_MS,
                _ => ms.into(),
            },
            sent: ms % 2 == 1,
            reason,
        },
    }
}

pub fn pick<T: Copy>(among: &[T], which: u16) -> Option<T> {
    let at = usize::from(which).checked_rem(among.len())?;
    Some(among[at])
}

fn dead_letter_key(there: &Interface, which: u16, off: bool) -> Option<DeadLetterKey> {
    let keys: Vec<_> = there
        .dead_letters
        .iter()
        .map(|dead_letter| dead_letter.at())
        .collect();
    let key = pick(&keys, which)?;
    let sequence = Sequence(key.sequence.0 + u64::from(off));
    Some(DeadLetterKey { sequence, ..key })
}

/// Picks the turn to put in a command about a dead letter: the current turn, a stale one or none. Always `None` if the
/// message is already released.
fn dead_letter_turn(there: &Interface, key: DeadLetterKey, which: u16) -> Option<Turn> {
    let slot = there.slot(key.sequence);
    if !key.is_in_place(there.watermark) {
        return None;
    }
    let slot = slot?;
    let named = match which % 4 {
        0 => TurnChoice::Old,
        1 => TurnChoice::Current,
        _ => TurnChoice::Nothing,
    };
    named_turn(slot.turn, named)
}

fn set_on_reject(config: &mut InterfaceConfig, bits: u8) {
    let on_reject = |bit: usize| match bits >> bit & 1 {
        0 => ordo_core::OnReject::Fail,
        _ => ordo_core::OnReject::Final,
    };
    for (number, stage) in config.stages.iter_mut().enumerate() {
        stage.on_reject = on_reject(number % 4);
    }
    for (number, destination) in config.destinations.iter_mut().enumerate() {
        destination.on_reject = on_reject(4 + number % 4);
    }
}

fn changed(there: &Interface, change: ConfigChangeChoice) -> InterfaceConfig {
    let mut config = (*there.config).clone();
    config.numbered_stages.clear();
    config.destinations.retain(|it| !it.is_removed());
    match change {
        ConfigChangeChoice::Same => {}
        ConfigChangeChoice::Caps(count, bytes) => {
            config.dead_letters_max = count.into();
            config.dead_letter_bytes_max = bytes.into();
        }
        ConfigChangeChoice::AddDestination => {
            let name = format!("new{}", there.config_version);
            config.destinations.push(DestinationConfig::named(&name));
            config.destinations.truncate(4);
        }
        ConfigChangeChoice::DropDestination => {
            let varying = (there.config_version + there.last_sequence.0) as usize;
            config
                .destinations
                .remove(varying % config.destinations.len());
            if varying.is_multiple_of(4) {
                // Inserting a new destination at the front renumbers the others, at every feature level.
                let name = format!("new{}", there.config_version);
                config
                    .destinations
                    .insert(0, DestinationConfig::named(&name));
            }
            if config.destinations.is_empty() {
                config.destinations.push(DestinationConfig::named("only"));
            }
        }
        // Stop changing stages after 16 versions, because the model never drops an old list of stages.
        ConfigChangeChoice::Stages(_) | ConfigChangeChoice::LiveStages(_)
            if there.config_version >= 16 => {}
        ConfigChangeChoice::LiveStages(bits) => {
            let mut left = self::config(Shape {
                stages: 3,
                destinations: 1,
                rules: 0,
            })
            .stages;
            let has_chains = config.stages.drain(..).any(|it| it.chained);
            for at in [0, 2, 4].map(|shift| usize::from(bits >> shift & 3)) {
                config
                    .stages
                    .extend((at < left.len()).then(|| left.remove(at)));
            }
            config
                .stages
                .iter_mut()
                .skip(1)
                .for_each(|it| it.chained = has_chains);
        }
        ConfigChangeChoice::Stages(count) => {
            let shape = Shape {
                stages: count,
                destinations: 1,
                rules: 0,
            };
            config.stages = self::config(shape).stages;
        }
        ConfigChangeChoice::Rules(rules) => set_rules(&mut config, rules),
        ConfigChangeChoice::LaterRules(rules) => {
            for (number, destination) in config.destinations.iter_mut().enumerate() {
                if rules & (1 << number.min(1)) != 0 {
                    destination.on_failure = OnFailure::HoldKey;
                }
                destination.max_losses = if rules & 4 == 0 { 0 } else { 2 };
                destination.halt_after_failures = if rules & 8 == 0 { 0 } else { 3 };
            }
            config.keep_original = rules & 16 != 0;
            config.keep_payload_hours = if rules & 32 == 0 { 0 } else { 24 };
            config.dead_letters_max = 6;
            config.dead_letter_bytes_max = 60;
        }
        ConfigChangeChoice::FinalRejections(bits) => {
            config.keep_original = true;
            config.keep_payload_hours = 24;
            set_on_reject(&mut config, bits);
        }
        ConfigChangeChoice::Draining(draining) => config.draining = draining,
        ConfigChangeChoice::Paused(paused) => config.paused = paused,
    }
    if config.keep_payload_hours == 0 || !config.keep_original {
        set_on_reject(&mut config, 0);
    }
    config.take_zeros_as_off();
    config
}
