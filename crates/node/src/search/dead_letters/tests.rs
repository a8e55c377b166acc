//! Filters, and the selection of dead letters in one interface.

use super::*;
use crate::test_state::{TestState, id, one_stage};
use ordo_core::{Command, DiscardDeadLetter, NoStore, RedriveDeadLetter};
use ordo_wire::v1::DeadLetterCause;

const LAB: &str = "lab";

/// A state with one dead letter for each of these keys and reasons; each fails a second after the one before.
fn state<'a>(dead_letters: impl IntoIterator<Item = (&'a str, &'a str)>) -> TestState {
    let mut state = TestState::default();
    state.create(LAB, one_stage());
    for (sequence, (key, reason)) in (1..).zip(dead_letters) {
        state.now_ms = 1_000 * sequence;
        state.ingest(LAB, key);
        state.reject(LAB, sequence, reason);
    }
    state
}

/// A filter with the fields that `set` sets.
fn filter(
    state: &TestState,
    set: impl FnOnce(&mut v1::DeadLetterFilter),
) -> Result<DeadLetterMatcher, Failure> {
    let mut filter = v1::DeadLetterFilter::default();
    set(&mut filter);
    DeadLetterMatcher::of(LAB, &lab(state).config, &filter)
}

fn lab(state: &TestState) -> &Interface {
    state.state.interface(id(LAB)).expect("it was created")
}

fn selection(
    state: &TestState,
    limit: usize,
    set: impl FnOnce(&mut v1::DeadLetterFilter),
) -> DeadLetterSelection<u64> {
    let filter = filter(state, set).expect("the filter is valid");
    DeadLetterSelection::new(filter, limit, |_, key, _| key.sequence.0)
}

fn redrive(state: &mut TestState, sequence: u64) {
    state.apply_ok(Command::RedriveDeadLetter(RedriveDeadLetter {
        interface: id(LAB),
        key: DeadLetterKey::of(Sequence(sequence)),
        in_place_only: false,
        edit: None,
        turn: None,
    }));
}

/// Runs a search, and returns the number of questions that it takes.
fn search(state: &TestState, selection: &mut DeadLetterSelection<u64>) -> usize {
    let mut next = Some(Sequence::ZERO);
    let mut questions = 0;
    while let Some(after) = next {
        let candidates = selection.candidates(lab(state), after);
        let rest = candidates.through;
        let row = |id, at| Ok(state.state.dead_letter(&NoStore, id, at));
        let rows =
            CandidateRows::read(vec![candidates], usize::MAX, row).expect("no store is read");
        let goes_on = selection.add(lab(state), rows);
        next = if goes_on { rest } else { None };
        questions += 1;
    }
    questions
}

fn found(state: &TestState, set: impl FnOnce(&mut v1::DeadLetterFilter)) -> Vec<u64> {
    let mut all = selection(state, 100, set);
    search(state, &mut all);
    all.found
}

#[test]
fn every_field_that_is_set_has_to_fit() {
    let state = state([
        ("a", "No such PATIENT"),
        ("b", "no"),
        ("a", "no"),
        ("", "other"),
    ]);
    assert_eq!(found(&state, |_| ()), [1, 2, 3, 4]);
    assert_eq!(found(&state, |it| it.key = "a".into()), [1, 3]);
    assert_eq!(found(&state, |it| it.reason = "NO".into()), [1, 2, 3]);
    let both = found(&state, |it| {
        (it.key, it.reason) = ("b".into(), "patient".into())
    });
    assert_eq!(both, [0; 0]);
    let during = found(&state, |it| {
        (it.failed_from_ms, it.failed_before_ms) = (2_000, 4_000)
    });
    assert_eq!(during, [2, 3]);
    assert_eq!(found(&state, |it| it.stage = "work".into()).len(), 4);
    let refused = found(&state, |it| it.destination = "default".into());
    assert_eq!(refused, [0; 0]);
    let with_cause = |cause| found(&state, |it| it.set_cause(cause));
    assert_eq!(with_cause(DeadLetterCause::Rejected).len(), 4);
    assert_eq!(with_cause(DeadLetterCause::Losses), [0; 0]);
}

#[test]
fn groups_follow_their_dead_letters_and_select_them() {
    let reasons = [
        "bad 1",
        "no patient 17",
        "bad 22",
        "no patient A9",
        "no patient 3",
    ];
    let mut state = state(reasons.map(|reason| ("", reason)));
    let groups = |state: &TestState| lab(state).dead_letter_groups().collect::<Vec<_>>();
    let counts = |state: &TestState| groups(state).iter().map(|it| it.count).collect::<Vec<_>>();
    assert_eq!(counts(&state), [3, 2]);
    let patients = groups(&state)[0].id;
    let of_group = |through| {
        found(&state, |it| {
            (it.group, it.through_sequence) = (patients.to_string(), through)
        })
    };
    assert_eq!(of_group(0), [2, 4, 5]);
    assert_eq!(of_group(4), [2, 4]);

    for sequence in [2, 5, 1, 3] {
        state.apply_ok(Command::DiscardDeadLetter(DiscardDeadLetter {
            interface: id(LAB),
            key: DeadLetterKey::of(Sequence(sequence)),
            turn: None,
        }));
    }
    assert_eq!(counts(&state), [1]);
    assert_eq!(
        lab(&state).dead_letter_example(patients),
        Some(DeadLetterKey::of(Sequence(4)))
    );
}

#[test]
fn a_filter_that_nothing_can_fit_is_refused_by_the_name_of_its_field() {
    let state = state([]);
    let refused = |set: fn(&mut v1::DeadLetterFilter), expected: &str| {
        let text = filter(&state, set).expect_err(expected).text;
        assert!(text.contains(expected), "{text}");
    };
    refused(|it| it.stage = "wrok".into(), "no stage \"wrok\"");
    refused(|it| it.destination = "x".into(), "no destination \"x\"");
    refused(|it| it.cause = 99, "filter.cause is 99");
    refused(
        |it| it.key = vec![0; 256].into(),
        "key has 256 bytes; at most 255",
    );
    refused(
        |it| it.reason = "a".repeat(1_025),
        "filter.reason has 1025 bytes; at most 1024",
    );
    refused(
        |it| (it.failed_from_ms, it.failed_before_ms) = (5, 5),
        "failed_before_ms is 5",
    );
}

#[test]
fn a_limit_by_origin_takes_the_earliest_origins_wherever_they_stand() {
    let mut state = state((0..300).map(|_| ("k", "no")));
    redrive(&mut state, 1);
    state.reject(LAB, 301, "no");
    let mut earliest = selection(&state, 3, |_| ());
    earliest.by_origin = true;
    search(&state, &mut earliest);
    assert_eq!((earliest.found, earliest.more), (vec![301, 2, 3], true));
}

#[test]
fn many_dead_letters_are_looked_at_in_parts_and_those_in_hand_are_counted_apart() {
    let dead_letters =
        (0..EXAMINED_AT_ONCE + 10).map(|n| ("", if n % 2 == 0 { "even" } else { "odd" }));
    let mut state = state(dead_letters);
    redrive(&mut state, 3);
    let idle = |limit| {
        let mut idle = selection(&state, limit, |it| it.reason = "even".into());
        idle.idle_only = true;
        (search(&state, &mut idle), idle)
    };
    let (questions, all) = idle(EXAMINED_AT_ONCE);
    let even = EXAMINED_AT_ONCE / 2 + 5;
    assert_eq!((all.found.len(), all.being_redriven), (even - 1, 1));
    assert_eq!((all.more, questions), (false, 2));
    let (_, two) = idle(2);
    assert_eq!((two.found, two.more), (vec![1, 5], true));
}
