//! Short scenarios, one for each check: correct as they stand, and broken so that exactly one check finds it.

use ordo_oracle::*;
use uuid::Uuid;

use crate::scenario::{A, B, Scenario, name};

#[test]
fn a_sequence_that_two_messages_have_is_found() {
    let scenario = Scenario::new(&[])
        .sends("p", A, 1)
        .sends("q", B, 1)
        .accepted(1, 1);
    scenario.accepted(2, 1).breaks("sequence_has_one_message");
}

#[test]
fn a_gap_is_found_unless_an_unanswered_call_may_fill_it() {
    let scenario = || {
        Scenario::new(&[])
            .sends("p", A, 1)
            .sends("q", B, 1)
            .accepted(1, 2)
    };
    scenario().passes();
    scenario().refused(2, "REASON_PAUSED").breaks("no_gaps");
}

#[test]
fn an_id_with_two_sequences_is_found_unless_the_first_may_be_forgotten() {
    let twice = |sequence| {
        let mut scenario = Scenario::new(&[]);
        for call in 1..=sequence - 2 {
            scenario = scenario.sends("q", Uuid::from_u128(0x100 + u128::from(call)), call);
        }
        let call = sequence - 1;
        scenario
            .sends("p", A, 1)
            .sends("p", A, 1)
            .accepted(call, 1)
            .accepted(call + 1, sequence)
    };
    twice(3).breaks("id_has_one_sequence");
    twice(12).passes();
}

#[test]
fn a_conflict_that_is_accepted_or_made_up_is_found() {
    let scenario = || {
        Scenario::new(&[])
            .sends_bytes("p", A, 1, 1)
            .accepted(1, 1)
            .sends_bytes("p", A, 1, 2)
    };
    scenario().refused(2, "REASON_CONFLICTING_PAYLOAD").passes();
    scenario().accepted(2, 1).breaks("id_has_one_payload");
    let same = Scenario::new(&[])
        .sends("p", A, 1)
        .accepted(1, 1)
        .sends("p", A, 1);
    same.refused(2, "REASON_CONFLICTING_PAYLOAD")
        .breaks("id_has_one_payload");
}

#[test]
fn a_refused_message_that_is_there_is_found() {
    let scenario = Scenario::new(&["check"])
        .sends("p", A, 1)
        .refused(1, "REASON_WINDOW_FULL");
    scenario
        .assigned(1, A, 1, 1)
        .breaks("refused_leaves_nothing");
}

#[test]
fn a_producer_out_of_order_is_found_and_two_producers_are_free() {
    let scenario = Scenario::new(&[]).sends("p", A, 1).sends("p", B, 2);
    scenario
        .accepted(2, 1)
        .accepted(1, 2)
        .breaks("producer_order");
    let scenario = Scenario::new(&[]).sends("p", A, 1).sends("q", B, 2);
    scenario.accepted(2, 1).accepted(1, 2).passes();
}

#[test]
fn numbers_out_of_order_or_of_two_messages_are_found() {
    let scenario = || Scenario::new(&[]).numbers(A, 1).numbers(B, 2);
    scenario().accepted(1, 1).accepted(2, 2).passes();
    scenario()
        .accepted(1, 2)
        .accepted(2, 1)
        .breaks("numbers_are_dense");
    let scenario = Scenario::new(&[]).numbers(A, 1).numbers(B, 1);
    scenario
        .accepted(1, 1)
        .accepted(2, 2)
        .breaks("numbers_are_dense");
    let scenario = Scenario::new(&[]).numbers(A, 2);
    scenario.accepted(1, 1).breaks("numbers_are_dense");
}

#[test]
fn a_sequence_from_before_the_message_was_sent_is_found() {
    let scenario = Scenario::new(&[])
        .sends("q", B, 1)
        .accepted(1, 2)
        .sends("p", A, 1);
    scenario.accepted(2, 1).breaks("every_call_in_its_time");
}

#[test]
fn an_invented_message_or_payload_is_found() {
    Scenario::two(&["check"]).assigned(1, A, 1, 1).passes();
    let scenario = Scenario::new(&["check"]).sends("p", B, 1);
    scenario.assigned(1, A, 1, 1).breaks("nothing_is_invented");
    Scenario::two(&["check"])
        .assigned(1, A, 1, 7)
        .breaks("nothing_is_invented");
}

#[test]
fn a_message_that_left_out_its_stage_is_found() {
    let scenario = || Scenario::two(&["check"]).granted("c", 1, 0);
    scenario()
        .delivered("c", 1, 1)
        .breaks("nothing_is_invented");
    scenario().completes(1, 1).delivered("c", 1, 1).passes();
}

#[test]
fn what_a_stage_left_is_what_is_delivered() {
    let replaced = |digest| {
        let digest = Some(Digest(digest));
        let kind = ReportKind::Complete {
            digest,
            destinations: Vec::new(),
        };
        Scenario::two(&["check"])
            .granted("c", 1, 0)
            .reports(1, 1, kind)
            .delivered("c", 1, 1)
    };
    replaced(1).passes();
    replaced(7).breaks("nothing_is_invented");
}

#[test]
fn a_stage_that_is_handed_two_payloads_is_found() {
    // Both were sent under the id, so either may be the one that counts.
    let scenario = Scenario::new(&["check"])
        .sends_bytes("p", A, 1, 1)
        .sends_bytes("q", A, 1, 2);
    let scenario = scenario.assigned(1, A, 1, 1).passes();
    scenario
        .assigned(1, A, 2, 2)
        .breaks("stage_has_one_payload");
}

#[test]
fn a_report_that_counts_too_late_or_twice_is_found() {
    let scenario = || Scenario::two(&["check"]).assigned(1, A, 1, 1);
    let late = || {
        scenario()
            .assigned(1, A, 2, 1)
            .reports(1, 1, ReportKind::Retry)
    };
    late()
        .passes()
        .recorded()
        .breaks("late_reports_change_nothing");
    // A completion counts from any turn of its stage.
    scenario()
        .assigned(1, A, 2, 1)
        .completes(1, 1)
        .recorded()
        .passes();
    let twice = scenario()
        .completes(1, 1)
        .recorded()
        .completes(1, 1)
        .passes();
    twice.recorded().breaks("late_reports_change_nothing");
}

#[test]
fn a_repeat_or_an_omission_under_one_epoch_is_found() {
    let scenario = || Scenario::two(&[]).granted("c", 1, 0).delivered("c", 1, 1);
    scenario().delivered("c", 1, 2).passes();
    scenario().delivered("c", 1, 1).breaks("strictly_next");
    scenario()
        .granted("c", 2, 0)
        .delivered("c", 2, 1)
        .delivered("c", 2, 2)
        .passes();
    scenario()
        .delivered("c", 1, 2)
        .granted("c", 2, 0)
        .delivered("c", 2, 2)
        .breaks("strictly_next");
}

#[test]
fn what_comes_back_after_it_was_done_is_found() {
    let scenario = || {
        Scenario::two(&[])
            .granted("c", 1, 0)
            .delivered("c", 1, 1)
            .acks("c", 1, 1)
    };
    scenario().delivered("d", 2, 1).passes();
    scenario()
        .answered(1)
        .delivered("d", 2, 1)
        .breaks("what_is_done_stays_done");
}

#[test]
fn a_delivery_under_an_old_epoch_is_found() {
    let scenario = Scenario::two(&[])
        .granted("c", 1, 0)
        .granted("d", 2, 0)
        .passes();
    scenario.delivered("c", 1, 1).breaks("epochs_only_grow");
    let scenario = Scenario::two(&[]).granted("c", 1, 0).passes();
    scenario.granted("d", 1, 0).breaks("epochs_only_grow");
}

#[test]
fn an_answer_of_an_old_epoch_that_counts_is_found() {
    let scenario = || {
        Scenario::two(&[])
            .granted("c", 1, 0)
            .delivered("c", 1, 1)
            .granted("d", 2, 0)
    };
    scenario().acks("c", 1, 1).passes();
    scenario()
        .acks("c", 1, 1)
        .answered(1)
        .breaks("answers_are_fenced");
    let scenario = Scenario::two(&[])
        .granted("c", 1, 0)
        .delivered("c", 1, 1)
        .acks("c", 1, 1);
    scenario.answered(0).breaks("answers_are_fenced");
}

#[test]
fn an_outcome_that_changes_is_found() {
    let scenario = Scenario::two(&["check"])
        .completes(1, 1)
        .reports(1, 1, ReportKind::Filter);
    let scenario = scenario
        .granted("c", 1, 0)
        .delivered("c", 1, 1)
        .granted("c", 2, 0)
        .passes();
    scenario
        .skipped(2, 1, SkipCause::Filtered)
        .breaks("one_outcome");
}

#[test]
fn a_skip_without_a_cause_is_found() {
    let scenario = |kind: Option<ReportKind>, cause| {
        let mut scenario = Scenario::two(&["check"]).granted("c", 1, 0);
        if let Some(kind) = kind {
            scenario = scenario.reports(1, 1, kind);
        }
        scenario.skipped(1, 1, cause)
    };
    scenario(Some(ReportKind::Reject), SkipCause::Rejected).passes();
    scenario(None, SkipCause::Rejected).breaks("skips_have_causes");
    scenario(Some(ReportKind::Retry), SkipCause::Attempts).breaks("skips_have_causes");
    scenario(None, SkipCause::Filtered).breaks("skips_have_causes");
    let lost_once = scenario(None, SkipCause::Losses).passes();
    let events = [(EventKind::Lost, "check")];
    lost_once
        .message(1, MessageStatus::Skipped, &events)
        .breaks("skips_have_causes");
}

#[test]
fn a_failure_that_left_no_dead_letter_is_found() {
    let scenario = Scenario::two(&["check"])
        .granted("c", 1, 0)
        .reports(1, 1, ReportKind::Reject);
    let content = Content::Skip {
        cause: SkipCause::Rejected,
        dead_letter: false,
    };
    scenario
        .content("c", 1, 1, content)
        .breaks("skips_have_causes");
}

#[test]
fn a_failure_that_nobody_reported_is_found() {
    let scenario = || Scenario::two(&["check"]).reports(1, 1, ReportKind::Retry);
    let once = [(EventKind::Retried, "check")];
    scenario()
        .message(1, MessageStatus::Pending, &once)
        .passes();
    let twice = [(EventKind::Retried, "check"); 2];
    scenario()
        .message(1, MessageStatus::Pending, &twice)
        .breaks("failures_were_reported");
}

#[test]
fn a_checkpoint_that_nobody_earned_is_found() {
    Scenario::two(&[])
        .granted("c", 1, 1)
        .breaks("checkpoints_are_earned");
    let named = ReportKind::Complete {
        digest: None,
        destinations: vec![name("lab")],
    };
    // Sequence 1 is for another destination.
    Scenario::two(&["check"])
        .reports(1, 1, named)
        .granted("c", 1, 1)
        .passes();
}

#[test]
fn a_second_delivery_without_a_repeat_is_found() {
    let first = || Scenario::two(&[]).repeated("c", 1, 0);
    first().repeated("d", 2, 1).passes();
    first().repeated("d", 2, 0).breaks("repeats_are_marked");
    let answered = first().answers("c", 1, 1, AnswerKind::Unavailable);
    let again = answered.repeated("c", 2, 0).passes();
    again.repeated("d", 3, 0).breaks("repeats_are_marked");
}

#[test]
fn a_message_that_a_receiver_never_got_is_found() {
    // An acknowledgement of something never received: the grant begins after it.
    let scenario = Scenario::two(&[])
        .acks("d", 1, 1)
        .granted("c", 2, 1)
        .passes();
    scenario.delivered("c", 2, 2).breaks("effects_happen_once");
}

#[test]
fn a_read_that_makes_no_sense_or_is_old_is_found() {
    Scenario::two(&[]).reads(2, 2, 0).passes();
    Scenario::two(&[]).reads(2, 3, 0).breaks("reads_make_sense");
    Scenario::two(&[]).reads(1, 1, 0).breaks("reads_are_fresh");
    Scenario::two(&[])
        .reads(2, 2, 0)
        .reads(2, 1, 0)
        .breaks("reads_are_fresh");
    let unanswered = Scenario::new(&[])
        .sends("p", A, 1)
        .reads(0, 0, 0)
        .accepted(1, 1);
    unanswered.passes();
}

#[test]
fn a_rogue_that_has_its_way_is_found() {
    let interface = name("i");
    let text = "a report of nobody's was recorded".to_owned();
    let body = EventBody::Unlawful {
        interface,
        guarantee: 11,
        text,
    };
    Scenario::two(&[])
        .passes()
        .tell("rogue", body)
        .breaks("nothing_unlawful");
}

#[test]
fn an_ending_that_nobody_saw_is_found() {
    let scenario = || Scenario::two(&[]).granted("c", 1, 0).delivered("c", 1, 1);
    scenario()
        .message(1, MessageStatus::Delivered, &[])
        .passes();
    scenario()
        .message(1, MessageStatus::Skipped, &[])
        .breaks("endings_agree");
}

#[test]
fn what_never_ends_is_found_in_a_run_that_healed() {
    let done = || {
        let scenario = Scenario::two(&[])
            .granted("c", 1, 0)
            .delivered("c", 1, 1)
            .delivered("c", 1, 2);
        scenario.acks("c", 1, 2)
    };
    let healed = |scenario: Scenario| scenario.found(Completeness::Healed);
    assert_eq!(healed(done().ends(2, 2)), Vec::<&str>::new());
    assert_eq!(healed(done()), ["everything_ends"]);
    assert_eq!(healed(done().ends(2, 1)), ["everything_ends"]);
    let lost = Scenario::two(&[]).acks("c", 1, 2).ends(2, 2);
    assert_eq!(healed(lost), ["everything_ends"]);
    done().ends(2, 1).passes();
}

#[test]
fn a_history_that_names_what_it_never_declared_is_not_judged_right() {
    let scenario = Scenario::two(&[]);
    let events = scenario.events[1..].to_vec();
    let violations = check(&History { events }, Completeness::Cut);
    assert_eq!(violations[0].check, UNREADABLE);
    let mut twice = Scenario::two(&[]);
    twice.events.push(twice.events.last().unwrap().clone());
    assert_eq!(twice.found(Completeness::Cut), [UNREADABLE]);
}

#[test]
fn a_violation_shows_the_events_and_the_faults_before_them() {
    let fault = EventBody::Fault {
        text: "node 2 is cut off".to_owned(),
    };
    let scenario = Scenario::two(&[]).tell("faults", fault).reads(1, 1, 0);
    let history = History {
        events: scenario.events,
    };
    let violations = check(&history, Completeness::Cut);
    let shown = violations[0].show(&history, 5);
    assert!(
        shown.starts_with("reads_are_fresh: A read shows"),
        "{shown}"
    );
    assert!(
        shown.contains("node 2 is cut off") && shown.contains("\"what\":\"read\""),
        "{shown}"
    );
}
