//! Limits and numbers that are too large for a scenario in words.

use ordo_core::{
    Command, Decision, DestinationNumber, Edit, Ingest, InterfaceConfig, InterfaceId, MessageId,
    MessageKey, Outcome, ProducerSession, Production, Refusal, ReleaseWait, Reply, Resolve,
    Sequence, StageConfig, State, limits,
};
use ordo_test_support::commands::{self, ack, completed_for, entry, grant, message, report};
use ordo_test_support::state_machine::scenario::id_of;
use ordo_test_support::state_machine::store::MapStore;
use std::num::NonZeroU64;
use uuid::Uuid;

const LAB: InterfaceId = InterfaceId(Uuid::from_u128(1));

/// Applies the commands to `state` as one entry.
fn apply(state: &mut State, commands: Vec<Command>) -> Vec<Reply> {
    let n = state.position().n + 1;
    state.apply(&Production, n, entry(n, 0, commands), &mut Vec::new())
}

fn create(config: InterfaceConfig) -> Command {
    commands::create(LAB, "lab", config)
}

fn numbered(producer: usize, number: u64) -> Command {
    let name = format!("{producer}/{number}");
    Command::Ingest(Ingest {
        numbered: Some((format!("producer {producer}"), number)),
        ..message(LAB, MessageId(id_of(&name)), name)
    })
}

#[test]
fn numbered_producers_are_limited_and_those_there_are_go_on() {
    let mut commands = vec![create(InterfaceConfig::default())];
    commands.extend((0..=limits::PRODUCERS_MAX).map(|producer| numbered(producer, 1)));
    commands.push(numbered(0, 2));
    let replies = apply(&mut State::default(), commands);
    let ingested = |reply: &&Reply| matches!(reply, Reply::Ingested { .. });
    let accepted = replies.iter().filter(ingested).count();
    assert_eq!(accepted, limits::PRODUCERS_MAX + 1);
    let full = Reply::Refused(Refusal::ProducersFull(limits::PRODUCERS_MAX));
    assert_eq!(replies[limits::PRODUCERS_MAX + 1], full);
}

fn ingest(number: u64) -> Command {
    let name = number.to_string();
    Command::Ingest(Ingest {
        key: MessageKey::new(b"k"),
        ..message(LAB, MessageId(id_of(&name)), name)
    })
}

/// An interface with one stage, in which `messages` of one key wait.
fn waiting(messages: u64) -> State {
    let mut state = State::default();
    let mut commands = vec![create(InterfaceConfig {
        stages: vec![StageConfig::named("check")],
        hold_key: true,
        ..InterfaceConfig::default()
    })];
    commands.extend((1..=messages).map(ingest));
    apply(&mut state, commands);
    state
}

#[test]
fn a_message_is_edited_a_thousand_times_at_most() {
    let edit = Command::Resolve(Resolve {
        interface: LAB,
        sequence: Sequence(1),
        destination: Some(DestinationNumber(0)),
        turn: None,
        decision: Decision::Edit(Edit {
            payload: "edited".into(),
            headers: Vec::new(),
            is_original: false,
        }),
        is_in_flight: false,
    });
    let mut commands = vec![create(InterfaceConfig::default()), ingest(1)];
    commands.resize(commands.len() + usize::from(limits::EDITS_MAX) + 1, edit);
    let replies = apply(&mut State::default(), commands);
    let edited = |reply: &&Reply| matches!(reply, Reply::Resolved { .. });
    let edited = replies.iter().filter(edited).count();
    assert_eq!(edited, usize::from(limits::EDITS_MAX));
    let full = Refusal::EditsFull(limits::EDITS_MAX);
    assert_eq!(replies.last(), Some(&Reply::Refused(full)));
}

#[test]
fn a_key_parks_ten_thousand_messages_at_most() {
    let parked = limits::PARKED_MAX as u64;
    let mut state = waiting(parked + 3);
    let complete = |sequence| report(LAB, sequence, completed_for(&[]));
    let reject = |sequence| {
        let reason = String::new();
        report(LAB, sequence, Outcome::Reject { reason })
    };
    let mut commands = vec![reject(1)];
    commands.extend((2..=parked + 1).map(complete));
    // Neither one that failed nor one that is READY fits any more.
    commands.extend([reject(parked + 2), complete(parked + 3)]);
    apply(&mut state, commands);
    let interface = state.interface_named("lab").expect("it was created");
    assert_eq!(interface.watermark, Sequence(parked + 1));
    for sequence in [parked + 2, parked + 3] {
        let slot = interface.slot(Sequence(sequence));
        let wait = slot.and_then(|slot| interface.wait_of(slot));
        assert_eq!(wait, Some(ReleaseWait::DeadLetters));
    }
}

#[test]
fn a_stage_is_suspended_by_as_many_rows_however_many_messages_wait_in_it() {
    let rows = |messages| {
        let mut state = waiting(messages);
        state.take_mutations();
        let outcome = Outcome::Unavailable {
            after_ms: 0,
            generation: 0,
            reason: "down".to_owned(),
        };
        apply(&mut state, vec![report(LAB, 1, outcome)]);
        state.take_mutations().len()
    };
    assert_eq!(rows(1), rows(10_000));
}

#[test]
fn what_many_messages_changed_is_taken_ahead_in_parts_and_is_the_same_in_the_end() {
    let mut state = waiting(10_000);
    let mut other = state.clone();
    let mut ahead = MapStore::default();
    let mut at_once = MapStore::default();
    ahead.write(state.take_readable_mutations(Vec::new()));
    let mut left = state.dirty_interface_count();
    let mut parts = 0;
    while left > 0 {
        ahead.write(state.take_ahead(&mut left));
        parts += 1;
    }
    assert!(parts >= 10, "{parts} parts");
    for state in [&mut state, &mut other] {
        apply(state, vec![ingest(10_001)]);
    }
    let rest = state.take_mutations();
    assert!(rest.len() < 20, "{} changes are left", rest.len());
    ahead.write(rest);
    at_once.take(&mut other);
    assert!(ahead.canonical() == at_once.canonical());
}

#[test]
fn messages_may_come_and_change_between_the_parts_that_are_taken_ahead() {
    let mut state = waiting(2_000);
    let mut other = state.clone();
    let mut ahead = MapStore::default();
    let mut at_once = MapStore::default();
    for part in 0..4 {
        ahead.write(state.take_ahead(&mut 1));
        // More than a part takes, of those that have a row by now and of those that have none.
        let changed = (part * 700 + 1..=(part + 1) * 700).map(|sequence| {
            let reason = String::new();
            report(LAB, sequence, Outcome::Retry { reason, jitter: 0 })
        });
        let new = (1..=300).map(|n| ingest(2_000 + part * 300 + n));
        let commands: Vec<_> = new.chain(changed).collect();
        apply(&mut state, commands.clone());
        apply(&mut other, commands);
    }
    ahead.take(&mut state);
    at_once.take(&mut other);
    assert!(ahead.canonical() == at_once.canonical());
}

/// An interface that remembers many messages remembers few beyond them: all that a session has received no answer to is
/// forgotten by the command that says it has.
#[test]
fn a_session_has_no_more_unreceived_answers_than_one_command_may_forget() {
    let unreceived_max = limits::FORGOTTEN_AT_ONCE as u64;
    let by_session = unreceived_max + 5_000;
    let by_others = 4 * unreceived_max;
    let last = by_session + by_others;
    let mut state = State::default();
    let mut commands = vec![create(InterfaceConfig {
        dedup_messages: u32::try_from(by_others).expect("it is small"),
        ..InterfaceConfig::default()
    })];
    commands.push(grant(LAB));
    let ingest_of_session = |number, received| match ingest(number) {
        Command::Ingest(ingest) => Command::Ingest(Ingest {
            session: Some((ProducerSession(NonZeroU64::MIN), Sequence(received))),
            ..ingest
        }),
        other => other,
    };
    commands.extend((1..=by_session).map(|number| ingest_of_session(number, 0)));
    commands.extend((by_session + 1..=last).map(ingest));
    commands.push(ack(LAB, last));
    apply(&mut state, commands);
    let unreceived = |state: &State| {
        let interface = state.interface_named("lab").expect("it was created");
        interface.unreceived_messages()
    };
    assert_eq!(unreceived(&state), unreceived_max);
    apply(&mut state, vec![ingest_of_session(last + 1, by_session)]);
    assert_eq!(unreceived(&state), 0);
}
