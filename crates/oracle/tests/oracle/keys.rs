//! Scenarios of refusals at a destination, and of the order of a key when operators send its messages again.

use ordo_oracle::*;

use crate::decisions::{KEY, operates, redrive_of_first, tells};
use crate::scenario::{A, B, Scenario, name};

/// Checks that only have scenarios here.
pub const CHECKS: &[&str] = &["overtaking_is_reported", "refusals_hold_their_key"];

/// Two messages of one key, of which the destination refuses the first.
fn first_is_refused(hold_key: bool) -> Scenario {
    let scenario = Scenario::two(&[]).with_destination(|ward| ward.hold_key = hold_key);
    let scenario = tells(tells(scenario, 1, 1, KEY), 2, 2, KEY).granted("c", 1, 0);
    let scenario = scenario.delivered("c", 1, 1);
    scenario.answers("c", 1, 1, AnswerKind::Reject)
}

/// A watch tells that the first message was refused, and how the second one ended.
fn second_ends(scenario: Scenario, skipped: Option<SkipCause>) -> Scenario {
    let event = |sequence, message_id, cause: Option<SkipCause>| WatchEvent {
        cursor: format!("{sequence}"),
        destination: Some(name("ward")),
        sequence,
        kind: cause.map_or(WatchKind::Delivered, |_| WatchKind::Skipped),
        cause,
        origin: sequence,
        message_id,
        may_come: cause.is_some(),
    };
    let events = vec![event(1, A, Some(SkipCause::Refused)), event(2, B, skipped)];
    let interface = name("i");
    scenario.tell("r", EventBody::FinalWatch { interface, events })
}

/// The first message is delivered again, as sequence 3.
fn first_comes_again(scenario: Scenario) -> Scenario {
    tells(scenario.tell("c", redrive_of_first()), 3, 1, KEY)
}

fn redriven(overtaken: u64) -> OperateResult {
    OperateResult::Redriven {
        in_place: false,
        sequence: 3,
        overtaken,
    }
}

const REDRIVE: OperatorAction = OperatorAction::Redrive {
    in_place_only: false,
    from_original: false,
};

fn overtaken(action: OperatorAction, result: OperateResult) -> Scenario {
    let scenario = first_is_refused(false).delivered("c", 1, 2);
    let scenario = operates(scenario, Some("ward"), action, result);
    second_ends(first_comes_again(scenario), None)
}

#[test]
fn a_redrive_that_does_not_report_overtaking_is_found() {
    overtaken(REDRIVE, redriven(1)).passes();
    let why = "no answer".to_owned();
    overtaken(REDRIVE, OperateResult::Unknown { why }).passes();
    overtaken(REDRIVE, redriven(0)).breaks("overtaking_is_reported");
}

#[test]
fn a_bulk_redrive_that_does_not_report_overtaking_is_found() {
    let all = |count| {
        let dead_letters = vec![RedrivenDeadLetter {
            sequence: 1,
            destination: Some(name("ward")),
            result: redriven(count),
        }];
        let result = OperateResult::RedrivenAll { dead_letters };
        overtaken(OperatorAction::RedriveAll, result)
    };
    all(1).passes();
    all(0).breaks("overtaking_is_reported");
}

#[test]
fn a_bulk_redrive_against_the_order_of_origins_is_found() {
    let redriven_as = |sequences: [u64; 2]| {
        let dead_letters = (1..)
            .zip(sequences)
            .map(|(old, sequence)| RedrivenDeadLetter {
                sequence: old,
                destination: Some(name("ward")),
                result: OperateResult::Redriven {
                    in_place: false,
                    sequence,
                    overtaken: 0,
                },
            });
        let dead_letters = dead_letters.collect();
        let result = OperateResult::RedrivenAll { dead_letters };
        operates(Scenario::two(&[]), None, OperatorAction::RedriveAll, result)
    };
    redriven_as([3, 4]).passes();
    redriven_as([4, 3]).breaks("blocks_have_no_strangers");
}

#[test]
fn a_resend_that_does_not_report_overtaking_is_found() {
    let resent = |count| {
        let result = OperateResult::Reentered {
            first: 3,
            messages: 1,
            overtaken: count,
        };
        let mut scenario = overtaken(OperatorAction::Resend, result);
        for event in &mut scenario.events {
            if let EventBody::Told {
                sequence: 3,
                traits,
                ..
            } = &mut event.body
            {
                traits.resend_of = 1;
            }
        }
        scenario
    };
    resent(1).passes();
    resent(0).breaks("overtaking_is_reported");
}

#[test]
fn a_later_message_that_was_refused_too_overtakes_nothing() {
    let scenario = first_is_refused(false).delivered("c", 1, 2);
    let scenario = scenario.answers("c", 1, 2, AnswerKind::Reject);
    let scenario = operates(scenario, Some("ward"), REDRIVE, redriven(0));
    second_ends(first_comes_again(scenario), Some(SkipCause::Refused)).passes();
}

#[test]
fn a_refusal_that_does_not_hold_its_key_is_found() {
    let taken = |scenario: Scenario| second_ends(scenario.delivered("c", 1, 2), None);
    taken(first_is_refused(false)).passes();
    taken(first_is_refused(true)).breaks("refusals_hold_their_key");

    let parked = |hold_key| first_is_refused(hold_key).skipped(1, 2, SkipCause::HeldKey);
    second_ends(parked(true), Some(SkipCause::HeldKey)).passes();
    parked(false).breaks("skips_have_causes");
}

#[test]
fn only_max_losses_lets_a_checkpoint_pass_a_message_that_nobody_answered() {
    let passed = |max_losses| {
        let scenario = Scenario::two(&[]).with_destination(|ward| ward.max_losses = max_losses);
        scenario.granted("c", 3, 1)
    };
    passed(2).passes();
    passed(0).breaks("checkpoints_are_earned");
}
