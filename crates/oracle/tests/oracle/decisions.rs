//! Short scenarios of outages, deferrals, decisions, keys and orders, one for each check that is about them. The histories
//! that are generated have nothing of the kind.

use ordo_oracle::*;
use uuid::Uuid;

use crate::scenario::{A, B, Scenario, name};

/// Checks that only have scenarios here.
pub const CHECKS: &[&str] = &[
    "outages_cost_no_attempt",
    "deferred_work_goes_on",
    "holds_end_by_a_decision",
    "cancelled_is_not_delivered",
    "keys_keep_their_order",
    "blocks_have_no_strangers",
    "edits_stay_in_their_place",
    "one_decision_counts",
    "origin_and_key_agree",
    "orders_are_whole",
    "originals_begin_again",
    "late_rejections_stay_open",
];

pub const KEY: Digest = Digest(0x5);

pub fn tells(scenario: Scenario, sequence: u64, origin: u64, key: Digest) -> Scenario {
    let traits = Traits {
        origin,
        resend_of: 0,
        key: Some(key),
    };
    let interface = name("i");
    let body = EventBody::Told {
        interface,
        sequence,
        traits,
    };
    scenario.tell("w", body)
}

/// An operator's call about sequence 1, and its result.
pub fn operates(
    scenario: Scenario,
    destination: Option<&str>,
    action: OperatorAction,
    result: OperateResult,
) -> Scenario {
    let mut number = 0;
    let scenario = scenario.begin("o", |call, interface| {
        number = call;
        EventBody::Operate {
            call,
            interface,
            sequence: 1,
            message_id: Uuid::nil(),
            destination: destination.map(name),
            action,
        }
    });
    let call = number;
    scenario.tell("o", EventBody::Operated { call, result })
}

fn decides(scenario: Scenario, destination: Option<&str>, decision: Decision) -> Scenario {
    let action = OperatorAction::Decide { turn: 3, decision };
    operates(scenario, destination, action, OperateResult::Done)
}

#[test]
fn an_outage_that_costs_an_attempt_is_found() {
    let after = |kind| {
        let scenario = Scenario::two(&["check"]).reports(1, 1, kind);
        let body = EventBody::Assigned {
            interface: name("i"),
            sequence: 1,
            message_id: A,
            stage: name("check"),
            turn: 2,
            attempts: 1,
            digest: Digest(1),
        };
        scenario.tell("w", body)
    };
    after(ReportKind::Retry).passes();
    after(ReportKind::Unavailable).breaks("outages_cost_no_attempt");
}

#[test]
fn a_deferral_whose_state_is_lost_is_found() {
    let left = Digest(0x77);
    let resumed = |state| {
        let scenario = Scenario::two(&["check"]);
        let body = EventBody::Resumed {
            interface: name("i"),
            sequence: 1,
            stage: name("check"),
            deferrals: 1,
            state,
        };
        let scenario = scenario.reports(1, 1, ReportKind::Defer { state: left });
        scenario.tell("w", body)
    };
    resumed(left).passes();
    resumed(Digest::of(b"")).breaks("deferred_work_goes_on");
}

#[test]
fn a_hold_that_ends_by_itself_is_found() {
    let failed = || {
        let halts = FailureShape {
            hold_ms: u64::MAX,
            hold_key: false,
        };
        let scenario = Scenario::two(&["check"]).with_failures(halts);
        let scenario = scenario.granted("c", 1, 0);
        scenario.reports(1, 1, ReportKind::Reject)
    };
    let decided = decides(failed(), None, Decision::Skip);
    decided.skipped(1, 1, SkipCause::Rejected).passes();
    failed()
        .skipped(1, 1, SkipCause::Rejected)
        .breaks("holds_end_by_a_decision");
}

#[test]
fn a_cancelled_message_that_is_delivered_is_found() {
    let cancelled = |result| {
        let scenario = Scenario::two(&[]).granted("c", 1, 0);
        operates(scenario, None, OperatorAction::Cancel, result)
    };
    let refused = OperateResult::Refused {
        reason: "REASON_RELEASED".to_owned(),
    };
    cancelled(refused).delivered("c", 1, 1).passes();
    cancelled(OperateResult::Done)
        .skipped(1, 1, SkipCause::Cancelled)
        .passes();
    cancelled(OperateResult::Done)
        .delivered("c", 1, 1)
        .breaks("cancelled_is_not_delivered");
}

/// The hold of the first message's key ends: it comes again as sequence 3.
fn comes_again(decision: Decision) -> Scenario {
    let holds = FailureShape {
        hold_ms: 0,
        hold_key: true,
    };
    let scenario = Scenario::two(&["check"]).with_failures(holds);
    let action = OperatorAction::DecideKey {
        key: KEY,
        generation: 1,
        decision,
    };
    let first = 3;
    let messages = 1;
    let result = OperateResult::Reentered {
        first,
        messages,
        overtaken: 0,
    };
    operates(scenario, None, action, result)
}

/// The delivery of sequence 3, which is a redrive of the first message.
pub fn redrive_of_first() -> EventBody {
    EventBody::Delivered {
        interface: name("i"),
        destination: name("ward"),
        epoch: 1,
        sequence: 3,
        message_id: Uuid::new_v5(&A, &1_u64.to_be_bytes()),
        content: Content::Message {
            digest: Digest(1),
            redrive_of: 1,
        },
        repeats: None,
        raw: false,
    }
}

#[test]
fn a_message_that_overtakes_one_of_its_key_is_found() {
    let again = |key, given_late| {
        let scenario = comes_again(Decision::Retry).reports(1, 1, ReportKind::Reject);
        let scenario = scenario.completes(2, 1).granted("c", 1, 0);
        let scenario = scenario.skipped(1, 1, SkipCause::Rejected);
        let scenario = tells(scenario.delivered("c", 1, 2), 2, 2, key);
        let body = redrive_of_first();
        let keyed = EventBody::Keyed {
            interface: name("i"),
            sequence: 3,
            key: KEY,
        };
        let scenario = if given_late {
            scenario.tell("w", keyed)
        } else {
            scenario
        };
        let scenario = tells(scenario.completes(3, 1).tell("c", body), 3, 1, KEY);
        // Only an acknowledged delivery counts, because a move may have voided any other.
        let acknowledged = |(sequence, origin, message_id)| EventBody::Watched {
            interface: name("i"),
            event: WatchEvent {
                cursor: format!("{sequence}"),
                destination: Some(name("ward")),
                sequence,
                kind: WatchKind::Delivered,
                cause: None,
                origin,
                message_id,
                may_come: false,
            },
        };
        let copy = Uuid::new_v5(&A, &1_u64.to_be_bytes());
        let [later, earlier] = [(2, 2, B), (3, 1, copy)].map(acknowledged);
        scenario
            .acks("c", 1, 3)
            .tell("w2", later)
            .tell("w2", earlier)
    };
    again(Digest(0x6), false).passes();
    again(KEY, false).breaks("keys_keep_their_order");
    // Nothing could know that the two belong together when the later one was delivered.
    again(KEY, true).passes();
}

#[test]
fn a_stranger_in_a_block_is_found() {
    tells(comes_again(Decision::Skip), 3, 1, KEY).passes();
    tells(comes_again(Decision::Skip), 3, 1, Digest(0x6)).breaks("blocks_have_no_strangers");
}

#[test]
fn an_edit_that_another_destination_gets_is_found() {
    let edited = |destination| {
        let decision = Decision::Edit { digest: Digest(9) };
        let scenario = decides(Scenario::two(&[]), Some(destination), decision);
        let content = Content::Message {
            digest: Digest(9),
            redrive_of: 0,
        };
        scenario.granted("c", 1, 0).content("c", 1, 1, content)
    };
    edited("ward").passes();
    edited("lab").breaks("edits_stay_in_their_place");
}

#[test]
fn a_second_decision_that_counts_is_found() {
    let once = || decides(Scenario::two(&[]), None, Decision::Skip);
    let destination = decides(once(), Some("ward"), Decision::Retry);
    destination.passes();
    decides(once(), None, Decision::Retry).breaks("one_decision_counts");
}

#[test]
fn a_message_with_two_origins_is_found() {
    let scenario = || tells(Scenario::two(&[]), 2, 2, KEY);
    tells(scenario(), 2, 2, KEY).passes();
    tells(scenario(), 2, 1, KEY).breaks("origin_and_key_agree");
}

#[test]
fn an_order_with_other_items_is_found() {
    let ordered = |digest| {
        let interface = name("i");
        let message_id = B;
        let body = EventBody::Order {
            interface,
            message_id,
            digest,
        };
        let scenario = Scenario::new(&["check"]).tell("p", body);
        let scenario = scenario.sends("p", A, 1).sends("p", B, 2);
        scenario.accepted(1, 1).accepted(2, 2).assigned(2, B, 1, 1)
    };
    ordered(Digest(1)).passes();
    ordered(Digest(7)).breaks("orders_are_whole");
}

#[test]
fn a_redrive_from_the_original_that_keeps_an_edit_is_found() {
    let begins_with = |digest| {
        let edit = Decision::Edit { digest: Digest(7) };
        let edited = decides(Scenario::two(&["check"]), None, edit);
        let action = OperatorAction::Redrive {
            in_place_only: true,
            from_original: true,
        };
        let result = OperateResult::Redriven {
            in_place: true,
            sequence: 1,
            overtaken: 0,
        };
        let content = Content::Message {
            digest: Digest(digest),
            redrive_of: 1,
        };
        operates(edited, None, action, result)
            .assigned(1, A, 5, digest)
            .completes(1, 5)
            .content("c", 1, 1, content)
    };
    begins_with(1).passes();
    begins_with(7).breaks("originals_begin_again");
}

#[test]
fn a_late_rejection_that_is_lost_or_closes_by_itself_is_found() {
    let rejected = || {
        let body = EventBody::RejectedLate {
            interface: name("i"),
            destination: name("ward"),
            sequence: 1,
            is_recorded: true,
        };
        Scenario::two(&[])
            .delivered("c", 1, 1)
            .acks("c", 1, 1)
            .tell("c", body)
    };
    let events = [EventKind::RejectedLate, EventKind::Dismissed].map(|kind| (kind, "ward"));
    let ends = |scenario: Scenario, count| {
        scenario
            .ends(2, 1)
            .message(1, MessageStatus::Delivered, &events[..count])
    };
    for count in 0..=2 {
        ends(rejected(), count).breaks("late_rejections_stay_open");
    }
    let action = OperatorAction::Dismiss { only: Some(1) };
    let result = OperateResult::Dismissed { count: 1 };
    ends(operates(rejected(), Some("ward"), action, result), 2).passes();
}
