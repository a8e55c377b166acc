use std::cell::Cell;
use std::sync::atomic::{AtomicU64, Ordering};

use ordo_client::{CallError, Reason, Refusal};
use ordo_wire::status::Failure;

use super::plan::CALLS_MAX;
use super::*;

fn problem(kind: ProblemKind, destination: &str) -> proto::Problem {
    proto::Problem {
        kind: kind.into(),
        destination: destination.to_owned(),
        ..Default::default()
    }
}

fn head(sequence: u64, turn: u32) -> proto::ProblemExample {
    proto::ProblemExample {
        sequence,
        turn,
        ..Default::default()
    }
}

fn key(interface: &str, generation: u64, reason: &str) -> Held {
    Held {
        interface: interface.to_owned(),
        generation,
        reason: reason.to_owned(),
        behind: 2,
        ..Held::default()
    }
}

fn plan_of(held: Vec<Held>, omitted: u64, action: HoldAction) -> HoldPlan {
    let holds = SelectedHolds {
        problem: problem(ProblemKind::KeysHeld, ""),
        held,
        omitted,
    };
    HoldPlan::new(holds, action)
}

fn keys(count: u64) -> Vec<Held> {
    let held = |number| key(&format!("i{number}"), number, "no");
    (1..=count).map(held).collect()
}

fn refusal(reason: Reason) -> Box<Refusal> {
    Box::new(Refusal::from(Failure::new(reason, "no").to_status()))
}

#[test]
fn a_problem_selects_its_kind_at_its_place_and_only_the_turn_that_was_surveyed() {
    let heads = BlockedHeads::from([("a".to_owned(), head(7, 2))]);
    let hold = |interface: &str, destination: &str, turn, generation| Held {
        sequence: 7,
        destination: destination.to_owned(),
        turn,
        ..key(interface, generation, "")
    };
    let all = [
        hold("a", "", 2, 0),
        hold("a", "lab", 2, 0),
        hold("a", "", 0, 1),
        hold("a", "lab", 0, 2),
        hold("a", "", 3, 0),
        hold("ab", "", 2, 0),
        Held {
            ahead: Some(proto::ReceiverAhead::default()),
            ..hold("a", "lab", 2, 0)
        },
    ];
    for (kind, destination, expected) in [
        (ProblemKind::HeadHeld, "", 0),
        (ProblemKind::DestinationHeld, "lab", 1),
        (ProblemKind::KeysHeld, "", 2),
        (ProblemKind::KeysHeld, "lab", 3),
    ] {
        let selection = HoldSelection::default();
        let problem = problem(kind, destination);
        let is_selected = |place: &usize| selection.selects(&problem, &heads, &all[*place]);
        let selected: Vec<_> = (0..all.len()).filter(is_selected).collect();
        assert_eq!(selected, [expected], "{kind:?} {destination}");
    }
}

#[test]
fn keys_are_grouped_and_selected_by_their_reason_without_its_numbers() {
    let held = vec![
        key("a", 1, "locked"),
        key("a", 2, "unknown patient 17"),
        key("b", 1, "unknown patient 4711"),
    ];
    let plan = plan_of(held.clone(), 0, HoldAction::Skip);
    let reasons = plan.reasons.iter().map(|it| (it.reason.as_str(), it.holds));
    assert_eq!(
        reasons.collect::<Vec<_>>(),
        [("unknown patient 17", 2), ("locked", 1)]
    );
    assert_eq!((plan.interfaces, plan.behind), (2, 6));
    assert!(plan.effects[0].contains("without the failed one"));

    let selection = HoldSelection {
        reason_id: plan.reasons[0].id.clone(),
        ..HoldSelection::default()
    };
    let heads = BlockedHeads::from(["a", "b"].map(|name| (name.to_owned(), head(0, 0))));
    let problem = problem(ProblemKind::KeysHeld, "");
    let selected = held
        .iter()
        .map(|it| selection.selects(&problem, &heads, it));
    assert_eq!(selected.collect::<Vec<_>>(), [false, true, true]);
}

#[test]
fn a_command_selects_the_same_holds() {
    let command = |interface: &str, prefix: &str, reason_id: &str| {
        let selection = HoldSelection {
            problem_id: "0a".to_owned(),
            prefix: prefix.to_owned(),
            interface: interface.to_owned(),
            reason_id: reason_id.to_owned(),
        };
        selection.command(HoldAction::Skip)
    };
    assert_eq!(
        command("", "-a", "1b").unwrap(),
        "ordo resolve --problem 0a --prefix=-a --reason-id 1b skip"
    );
    assert_eq!(
        command("in/a", "in/", "").unwrap(),
        "ordo resolve in/a --problem 0a skip"
    );
    assert_eq!(command("--all", "", ""), None);
}

#[tokio::test]
async fn a_stale_hold_is_named_and_the_rest_is_done_with_bounded_concurrency() {
    let open = &Cell::new(0);
    let most = &Cell::new(0);
    let done = AtomicU64::new(0);
    let decide = |place| {
        open.set(open.get() + 1);
        most.set(most.get().max(open.get()));
        async move {
            open.set(open.get() - 1);
            match place {
                1 => Err(CallError::Refused(refusal(Reason::Stale))),
                _ => Ok(()),
            }
        }
    };
    let progress = || _ = done.fetch_add(1, Ordering::Relaxed);
    let plan = plan_of(keys(500), 3, HoldAction::Retry);
    let outcome = plan.run_with(decide, &progress).await;
    assert_eq!((most.get(), done.load(Ordering::Relaxed)), (CALLS_MAX, 500));
    assert_eq!(
        outcome.sentence(),
        "retried 499 of 503 holds; 1 failed; 3 not attempted"
    );
    assert_eq!((outcome.left(), &*outcome.failures[0].interface), (4, "i2"));
}

#[tokio::test]
async fn an_unknown_outcome_stops_the_work_and_is_not_hidden_by_later_errors() {
    let decide = |place| async move {
        Err(match place {
            0 => CallError::OutcomeUnknown(refusal(Reason::OutcomeUnknown)),
            _ => CallError::Unsent(refusal(Reason::NotLeader)),
        })
    };
    let plan = plan_of(keys(100), 0, HoldAction::Skip);
    let outcome = plan.run_with(decide, &|| {}).await;
    assert_eq!(
        outcome.sentence(),
        "skipped 0 of 100 holds; 63 failed; 1 with an unknown outcome; 36 not attempted"
    );
    assert!(matches!(outcome.error, Some(CallError::OutcomeUnknown(_))));
}

#[tokio::test]
async fn the_keys_of_one_interface_are_skipped_one_at_a_time_in_order_of_origin() {
    let held = [3, 1, 2].map(|origin| Held {
        origin,
        behind: 1,
        ..key("ward", 9, "")
    });
    let plan = plan_of(held.into(), 0, HoldAction::Skip);
    let steps = std::cell::RefCell::new(Vec::new());
    let decide = async |place: usize| {
        steps.borrow_mut().push(place);
        tokio::task::yield_now().await;
        steps.borrow_mut().push(place);
        Ok(())
    };
    assert_eq!(plan.run_with(decide, &|| {}).await.resolved, 3);
    assert_eq!(steps.into_inner(), [1, 1, 2, 2, 0, 0]);
}
