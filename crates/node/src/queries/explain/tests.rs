//! The explanation of each thing that the head may wait for.

use super::*;
use crate::test_state::{TestState, id, one_stage};
use bytes::Bytes;
use ordo_core::{
    Answer, AnswerKind, Command, ConsumerId, DestinationNumber, Epoch, Grant, InterfaceConfig,
    Outcome, ProbeStage,
};
use uuid::Uuid;

const LAB: &str = "lab";

/// A state with one unreleased message, accepted at 1,000 ms.
fn state(config: InterfaceConfig) -> TestState {
    let mut state = TestState::default();
    state.now_ms = 1_000;
    state.create(LAB, config);
    state.ingest(LAB, "");
    state
}

fn sentences(state: &TestState) -> Vec<String> {
    let view = state.view();
    let interface = view.state.interface_named(LAB).expect("it was created");
    draft_explanation(interface, &view).response.sentences
}

#[test]
fn an_outage_says_since_when_why_and_when_the_stage_is_tried_again() {
    let mut state = state(one_stage());
    state.now_ms = 3_000;
    let unavailable = Outcome::Unavailable {
        after_ms: 10_000,
        generation: 0,
        reason: "connection refused".into(),
    };
    state.report(LAB, 1, unavailable);
    state.now_ms = 5_000;
    assert_eq!(
        sentences(&state)[0],
        "head is sequence 1, in stage work for 4 s: its stage has been suspended for 2 s (connection refused) and is \
         retried in 8 s, attempt 1 of 1; nothing is behind it"
    );
    state.now_ms = 13_000;
    assert!(sentences(&state)[0].contains("and is tried with the next message that is ready"));
    state.apply_ok(Command::ProbeStage(ProbeStage {
        interface: id(LAB),
        stage: StageNumber(0),
        generation: 1,
        sequence: Sequence(1),
    }));
    assert!(sentences(&state)[0].contains("and is tried with sequence 1 now"));
}

#[test]
fn a_deferral_says_until_when_and_how_much_longer_there_may_be_further_ones() {
    let mut state = state(one_stage());
    let defer = Outcome::Defer {
        after_ms: 900_000,
        state: Bytes::new(),
    };
    state.report(LAB, 1, defer);
    state.now_ms = 61_000;
    let sentence = &sentences(&state)[0];
    let expected = "it is deferred for 14 min more, attempt 1 of 1, deferred 1 time and for 29 d 23 h more at most";
    assert!(sentence.contains(expected), "{sentence}");
    let view = state.view();
    let interface = view.state.interface_named(LAB).expect("it was created");
    let slot = interface.slot(Sequence(1)).expect("it is unfinished");
    let message = slot_to_proto(interface, Sequence(1), slot, &view);
    let month_ms = 30 * 24 * 60 * 60 * 1_000;
    assert_eq!(
        (message.deferrals, message.deadline_in_ms, message.origin),
        (1, month_ms - 60_000, 1)
    );
}

#[test]
fn a_failure_that_is_held_says_for_how_long_and_who_decides() {
    let held = |on_failure, halt_after_failures| {
        let mut state = state(InterfaceConfig {
            on_failure,
            halt_after_failures,
            ..one_stage()
        });
        state.reject(LAB, 1, "no such patient");
        state.now_ms = 3_000;
        sentences(&state).swap_remove(0)
    };
    let failed = "it failed 2 s ago (no such patient) and is held";
    for (sentence, expected) in [
        (
            held(OnFailure::Halt, 0),
            "until an operator decides with `ordo resolve`; nothing",
        ),
        (
            held(OnFailure::Hold { ms: 60_000 }, 0),
            "for 58 s more, unless an operator decides earlier with `ordo resolve`; then it is skipped; nothing",
        ),
        (
            held(OnFailure::HoldThenHalt { ms: 3_600_000 }, 0),
            "until an operator decides with `ordo resolve`, which is expected within 1 h; nothing",
        ),
        (
            held(OnFailure::Skip, 1),
            "until an operator decides with `ordo resolve`, since it is failure 1 in a row; nothing",
        ),
    ] {
        let expected = format!("{failed} {expected}");
        assert!(sentence.contains(&expected), "{sentence}");
    }
}

#[test]
fn a_failure_without_capacity_among_the_dead_letters_says_what_helps() {
    let mut state = state(InterfaceConfig {
        dead_letters_max: 1,
        ..one_stage()
    });
    state.ingest(LAB, "");
    state.reject(LAB, 1, "no");
    state.reject(LAB, 2, "no");
    let sentence = &sentences(&state)[0];
    let expected =
        "it failed, and the interface's dead letters are at their cap: discard or redrive some";
    assert!(sentence.contains(expected), "{sentence}");
}

#[test]
fn a_held_key_says_since_when_and_how_many_wait_behind_it() {
    let mut state = TestState::default();
    state.create(
        LAB,
        InterfaceConfig {
            hold_key: true,
            ..one_stage()
        },
    );
    state.ingest(LAB, "patient");
    state.ingest(LAB, "patient");
    state.reject(LAB, 1, "no");
    let complete = Outcome::Complete {
        payload: None,
        headers: Vec::new(),
        destinations: Vec::new(),
        key: None,
    };
    state.report(LAB, 2, complete);
    state.now_ms = 2_000;
    assert_eq!(
        sentences(&state)[..2],
        [
            "everything through sequence 2 is released",
            "1 key is held until an operator decides with `ordo resolve`, since sequence 1 failed 2 s ago; 1 message \
             is parked behind it",
        ]
    );
}

#[test]
fn orders_that_were_left_open_are_reported_with_the_command_that_lists_them() {
    let mut state = state(one_stage());
    state.leave_open(LAB);
    assert_eq!(
        sentences(&state)[1],
        "1 order was left open for too long, for an operator to finish or abandon: `ordo order list lab --expired`"
    );
}

#[test]
fn a_refusal_that_holds_a_destination_is_reported_as_such() {
    let mut config = InterfaceConfig::default();
    config.destinations[0].on_failure = OnFailure::Hold { ms: 60_000 };
    let mut state = state(config);
    let interface = id(LAB);
    let destination = DestinationNumber(0);
    state.apply_ok(Command::Grant(Grant {
        interface,
        destination,
        consumer: ConsumerId(Uuid::nil()),
        name: "gateway".into(),
        position: None,
        receiver: String::new(),
        stores_positions: false,
    }));
    state.apply_ok(Command::Answer(Answer {
        interface,
        destination,
        epoch: Epoch(1),
        sequence: Sequence(1),
        kind: AnswerKind::Reject {
            reason: "AR".into(),
        },
        reply: None,
        began_index: 0,
    }));
    assert_eq!(
        sentences(&state),
        [
            "everything through sequence 1 is released",
            "destination default is held for 1 min more, unless an operator decides earlier with `ordo resolve`, \
             since its receiver refused sequence 1: AR; 1 message waits",
        ]
    );
}

#[test]
fn a_closed_interface_says_what_is_left() {
    let closed = |paused, draining| {
        let config = InterfaceConfig {
            paused,
            draining,
            ..one_stage()
        };
        sentences(&state(config))
    };
    let paused = closed(true, false);
    assert!(paused[0].contains(": it waits until the interface is no longer paused,"));
    assert!(paused[1].starts_with("the interface is paused"));
    let draining = "the interface is draining: ingest is refused; remaining: 1 undelivered message";
    assert_eq!(closed(false, true)[1], draining);
}
