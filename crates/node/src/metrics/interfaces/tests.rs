//! What the gauges show of a state.

use super::*;
use crate::metrics::Metrics;
use crate::test_state::{TestState, id, one_stage};
use ordo_core::{InterfaceConfig, OnFailure};

fn survey(state: &TestState) -> MetricsSurvey {
    let mut survey = MetricsSurvey::default();
    let mut next = Some(Arc::from(""));
    while let Some(after) = next {
        let view = state.view();
        next = survey.scan_batch(view.state, view.cluster_time(), &after);
    }
    survey
}

#[test]
fn busy_and_blocked_interfaces_are_shown_and_idle_ones_are_not() {
    let mut state = TestState::default();
    let halts = InterfaceConfig {
        on_failure: OnFailure::Halt,
        ..one_stage()
    };
    state.create("busy", one_stage());
    state.create("held", halts);
    state.create("idle", one_stage());
    for name in ["busy", "held", "held"] {
        state.ingest(name, "");
    }
    state.reject("held", 1, "no");
    let mut survey = survey(&state);
    survey.in_work.push(id("busy"));
    let metrics = Metrics::default();
    metrics.interfaces.show(Some(&survey), |at| 7_500 - at);
    let text = metrics.text();
    for line in [
        "ordo_interface_oldest_seconds{interface=\"busy\"} 7",
        "ordo_interface_waiting{interface=\"busy\"} 1",
        "ordo_interface_waiting{interface=\"held\"} 2",
        "ordo_interface_in_work{interface=\"busy\"} 1",
        "ordo_interface_undelivered{interface=\"held\"} 0",
        "ordo_interface_blocked{interface=\"held\",cause=\"held\"} 1",
        "ordo_blocked_interfaces{cause=\"held\"} 1",
        "ordo_blocked_interfaces{cause=\"full\"} 0",
        "ordo_dead_letters 1",
    ] {
        assert!(text.lines().any(|found| found == line), "{line}: {text}");
    }
    assert!(!text.contains("\"idle\""), "{text}");
    assert!(!text.contains("interface=\"busy\",cause"), "{text}");
    metrics.interfaces.show(None, |at| 7_500 - at);
    assert!(!metrics.text().contains("interface=\""));
}

#[test]
fn an_interface_is_held_by_an_order_that_was_left_open() {
    let mut state = TestState::default();
    state.create("lab", one_stage());
    state.leave_open("lab");
    let metrics = Metrics::default();
    metrics
        .interfaces
        .show(Some(&survey(&state)), |at| 7_500 - at);
    let text = metrics.text();
    let line = "ordo_interface_blocked{interface=\"lab\",cause=\"held\"} 1";
    assert!(text.lines().any(|found| found == line), "{text}");
}

#[test]
fn only_the_oldest_are_kept_where_there_are_too_many() {
    let mut there = ByAge::new();
    for at_ms in [5, 3, 9, 1, 7] {
        let shown = || InterfaceSample {
            name: "lab".into(),
            oldest_ms: Some(at_ms),
            waiting: 1,
            undelivered: 0,
            blocked: BlockingCauses::default(),
        };
        keep_if_oldest(&mut there, 3, (at_ms, id("lab")), shown);
    }
    let kept: Vec<u64> = there.keys().map(|(at_ms, _)| *at_ms).collect();
    assert_eq!(kept, [1, 3, 5]);
}
