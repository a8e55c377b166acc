//! Short scenarios of what queries return, for the checks that judge it. The histories that are generated
//! have nothing of the kind.

use ordo_oracle::*;

use crate::decisions::operates;
use crate::scenario::{A, B, Scenario, name};

/// Checks that only have scenarios here.
pub const CHECKS: &[&str] = &[
    "watch_leaves_nothing_out",
    "watch_tells_what_happened",
    "accounts_add_up",
    "actions_leave_a_row",
];

/// Two messages were delivered, and the run is over.
fn done() -> Scenario {
    let scenario = Scenario::two(&[]).granted("c", 1, 0);
    let scenario = scenario.delivered("c", 1, 1).delivered("c", 1, 2);
    scenario.acks("c", 1, 2).ends(2, 2)
}

/// What a watch tells of a delivered message.
fn delivery(sequence: u64) -> WatchEvent {
    WatchEvent {
        cursor: format!("{}.1", 10 * sequence),
        destination: Some(name("ward")),
        sequence,
        kind: WatchKind::Delivered,
        cause: None,
        origin: sequence,
        message_id: if sequence == 1 { A } else { B },
        may_come: false,
    }
}

fn watched(scenario: Scenario, event: WatchEvent) -> Scenario {
    let interface = name("i");
    scenario.tell("watcher", EventBody::Watched { interface, event })
}

/// A watch from the beginning tells these events in the end.
fn with_final_watch(scenario: Scenario, events: Vec<WatchEvent>) -> Scenario {
    let interface = name("i");
    scenario.tell("clerk", EventBody::FinalWatch { interface, events })
}

fn accounted(scenario: Scenario, missing: Option<u64>, account: Account) -> Scenario {
    let body = EventBody::FinalAccount {
        interface: name("i"),
        missing,
        destinations: [(name("ward"), account)].into(),
    };
    scenario.tell("clerk", body)
}

/// Audit rows of the interface: their actions and details.
fn trail(actions: &[(&str, &str)]) -> AuditTrail {
    let mut trail = AuditTrail::default();
    for (action, detail) in actions {
        let mut row = AuditRow {
            number: trail.last_number + 1,
            at_ms: 5,
            actor: "somebody".to_owned(),
            why: String::new(),
            action: (*action).to_owned(),
            interface: name("i"),
            detail: (*detail).to_owned(),
            hash: [0; 32],
        };
        row.hash = row.hash_after(&trail.last_hash);
        (trail.last_number, trail.last_hash) = (row.number, row.hash);
        trail.rows.push(row);
    }
    trail
}

#[test]
fn a_watch_that_leaves_something_out_is_found() {
    let found_for = |events: &[u64]| {
        let events = events.iter().copied().map(delivery);
        let scenario = events.fold(done(), watched);
        with_final_watch(scenario, vec![delivery(1), delivery(2)]).found(Completeness::Healed)
    };
    for right in [&[][..], &[1, 2], &[1, 1, 2, 1]] {
        assert_eq!(found_for(right), Vec::<&str>::new(), "{right:?}");
    }
    for wrong in [&[1][..], &[2], &[2, 1]] {
        assert_eq!(found_for(wrong), ["watch_leaves_nothing_out"], "{wrong:?}");
    }
}

#[test]
fn a_watch_that_tells_something_else_is_found() {
    let found_for =
        |events: Vec<WatchEvent>| with_final_watch(done(), events).found(Completeness::Healed);
    assert_eq!(
        found_for(vec![delivery(1), delivery(2)]),
        Vec::<&str>::new()
    );
    let skip = WatchEvent {
        kind: WatchKind::Skipped,
        cause: Some(SkipCause::Filtered),
        ..delivery(2)
    };
    let again = WatchEvent {
        cursor: "11.1".to_owned(),
        ..delivery(1)
    };
    let failure = WatchEvent {
        cursor: "9.1".to_owned(),
        kind: WatchKind::Failed,
        destination: None,
        ..delivery(1)
    };
    let of_another = WatchEvent {
        origin: 1,
        ..delivery(2)
    };
    let wrong = [
        vec![delivery(1)],
        vec![delivery(1), skip],
        vec![delivery(1), again, delivery(2)],
        vec![failure, delivery(1), delivery(2)],
        vec![delivery(1), of_another],
    ];
    for events in wrong {
        assert_eq!(found_for(events), ["watch_tells_what_happened"]);
    }
}

#[test]
fn a_message_that_a_watch_called_lost_and_that_comes_is_found() {
    let finds = |may_come| {
        let scenario = Scenario::two(&[]).granted("c", 1, 0).delivered("c", 1, 1);
        let scenario = scenario.answers("c", 1, 1, AnswerKind::Reject);
        let made_of_it = EventBody::Told {
            interface: name("i"),
            sequence: 2,
            traits: Traits {
                origin: 1,
                resend_of: 0,
                key: None,
            },
        };
        let scenario = scenario.delivered("c", 1, 2).tell("c", made_of_it);
        let refusal = WatchEvent {
            kind: WatchKind::Skipped,
            cause: Some(SkipCause::Refused),
            may_come,
            ..delivery(1)
        };
        let redrive = WatchEvent {
            origin: 1,
            message_id: A,
            ..delivery(2)
        };
        let found = with_final_watch(scenario, vec![refusal, redrive]).found(Completeness::Healed);
        found.contains(&"watch_tells_what_happened")
    };
    assert!(!finds(true));
    assert!(finds(false));
}

#[test]
fn an_account_that_does_not_add_up_is_found() {
    let delivered = |delivered, passed| Account {
        delivered,
        passed,
        ..Account::default()
    };
    let healed = |scenario: Scenario| scenario.found(Completeness::Healed);
    let all = || with_final_watch(done(), vec![delivery(1), delivery(2)]);
    let right = accounted(all(), None, delivered(2, 0));
    assert_eq!(healed(right), Vec::<&str>::new());
    let wrong = [
        accounted(all(), Some(2), delivered(2, 0)),
        accounted(done(), None, delivered(1, 0)),
        accounted(all(), None, delivered(1, 1)),
    ];
    for scenario in wrong {
        assert_eq!(healed(scenario), ["accounts_add_up"]);
    }
}

#[test]
fn an_action_without_its_row_and_a_broken_chain_are_found() {
    let audited = |trail| {
        let cancel = OperatorAction::Cancel;
        let scenario = operates(Scenario::two(&[]), None, cancel, OperateResult::Done);
        scenario.tell("clerk", EventBody::FinalAudit(trail))
    };
    let created = ("create", "configuration version 1");
    let whole = trail(&[created, ("pause", ""), ("cancel", "sequence 1")]);
    audited(whole.clone()).passes();
    for actions in [&[created][..], &[created, ("cancel", "sequence 2")]] {
        audited(trail(actions)).breaks("actions_leave_a_row");
    }
    let mut changed = whole.clone();
    changed.rows[1].actor = "nobody".to_owned();
    audited(changed).breaks("actions_leave_a_row");
    for lost in 0..whole.rows.len() {
        let mut rest = whole.clone();
        rest.rows.remove(lost);
        audited(rest).breaks("actions_leave_a_row");
    }
}

#[test]
fn results_of_queries_are_read_as_they_were_written() {
    let scenario = with_final_watch(watched(done(), delivery(1)), vec![delivery(1), delivery(2)]);
    let scenario = accounted(scenario, Some(2), Account::default());
    let trail = trail(&[("create", "")]);
    let events = scenario.tell("clerk", EventBody::FinalAudit(trail)).events;
    let history = History { events };
    let mut bytes = Vec::new();
    history.write(&mut bytes).unwrap();
    assert_eq!(History::read(bytes.as_slice()).unwrap(), history);
}
