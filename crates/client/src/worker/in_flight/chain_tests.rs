//! Tests of assignments with chained stages.

use super::tests::next_reports;
use super::*;
use bytes::Bytes;
use ordo_wire::limits::{BODY_BYTES_MAX, CHAIN_BYTES_TARGET, FRAME_PARTS_MAX};
use ordo_wire::v1::work_chained_outcome::Outcome as Chained;
use ordo_wire::v1::work_report::Outcome as Kind;
use ordo_wire::v1::{Header, Reason, WorkChainedStage, WorkReport, WorkResult};
use std::sync::mpsc;
use tokio::time::sleep;

fn headers(pairs: &[(&str, &str)]) -> Vec<Header> {
    let header = |(name, value): &(&str, &str)| Header {
        name: (*name).to_owned(),
        value: (*value).to_owned(),
    };
    pairs.iter().map(header).collect()
}

/// Creates a worker state for the stages a, b and c, and starts an assignment for a with b and c chained.
fn start_chain(handler: impl Fn() -> StageHandler) -> InFlightWork {
    let stages = ["a", "b", "c"].map(|name| RegisteredStage {
        name: name.to_owned(),
        handler: handler(),
    });
    let mut in_flight = InFlightWork::new(stages.into(), Duration::from_secs(120), Arc::default());
    let chain = [("b", 2), ("c", 3)].map(|(stage, number)| WorkChainedStage {
        stage: stage.to_owned(),
        idempotency_key: bytes_of(Uuid::from_u128(number.into())),
        stage_generation: number,
    });
    in_flight.start_assignments(vec![WorkAssignment {
        stage: "a".to_owned(),
        attempts: 1,
        deferrals: 1,
        defer_state: "state".into(),
        payload: "assigned".into(),
        key: "key".into(),
        headers: headers(&[("gone", "1"), ("set", "1"), ("empty", "")]),
        lease_ms: 30_000,
        idempotency_key: bytes_of(Uuid::from_u128(1)),
        stage_generation: 1,
        chain: chain.into(),
        ..WorkAssignment::default()
    }]);
    in_flight
}

/// Runs a chain whose stages return these outcomes. Returns the worker state, and the input of each handler that was
/// called.
fn run(outcomes: [Outcome; 3]) -> (InFlightWork, Vec<Assignment>) {
    let (sender, inputs) = mpsc::channel();
    let in_flight = start_chain(|| {
        let sender = sender.clone();
        let outcomes = outcomes.clone();
        StageHandler::Call(Box::new(move |input| {
            let outcome = outcomes[input.link.map_or(0, |link| link + 1)].clone();
            sender.send(input).expect("the test waits");
            outcome
        }))
    });
    (in_flight, inputs.try_iter().collect())
}

/// Starts a chain whose stages each take this many seconds.
fn start_slow_chain(seconds: u64) -> InFlightWork {
    start_chain(|| {
        StageHandler::Future(Box::new(move |_| {
            Box::pin(sleep(Duration::from_secs(seconds)).map(|()| Outcome::complete()))
        }))
    })
}

fn only_report(in_flight: &mut InFlightWork) -> WorkReport {
    let mut reports = next_reports(in_flight);
    assert_eq!(reports.len(), 1);
    reports.remove(0)
}

fn result(reason: Reason, chain_recorded: u32) -> WorkResult {
    WorkResult {
        reason: reason.into(),
        text: String::new(),
        chain_recorded,
    }
}

#[tokio::test(start_paused = true)]
async fn each_stage_gets_the_merged_result_of_those_before_it() {
    let payload = Bytes::from(vec![7; 16]);
    let first = Outcome::complete_with(payload.clone())
        .with_header("gone", "")
        .with_header("new", "2")
        .with_header("set", "2");
    let second = Outcome::complete().with_key("new").with_header("gone", "3");
    let (mut in_flight, inputs) = run([first, second, Outcome::complete()]);
    let [a, b, c] = &inputs[..] else {
        panic!("{inputs:?}");
    };
    assert_eq!((a.attempts(), a.header("gone")), (1, Some("1")));
    let mut merged = headers(&[("set", "2"), ("empty", ""), ("new", "2")]);
    assert_eq!(b.headers(), merged);
    merged.extend(headers(&[("gone", "3")]));
    assert_eq!(c.headers(), merged);
    for (input, stage, key, number) in [(b, "b", "key", 2), (c, "c", "new", 3)] {
        assert_eq!((input.stage(), &input.key()[..]), (stage, key.as_bytes()));
        assert_eq!(input.idempotency_key(), Uuid::from_u128(number));
        assert_eq!(input.payload().as_ptr(), payload.as_ptr());
        assert_eq!((input.attempts(), input.deferrals()), (0, 0));
        assert!(input.defer_state().is_empty());
    }

    let report = only_report(&mut in_flight);
    let stages: Vec<_> = report.chain.iter().map(|it| it.stage.as_str()).collect();
    assert_eq!((report.stage.as_str(), stages), ("a", vec!["b", "c"]));
    assert!(in_flight.on_result(result(Reason::Unspecified, 1)));
    let stats = in_flight.counters.read();
    assert_eq!((stats.assigned, stats.recorded, stats.stale), (3, 2, 1));
}

#[tokio::test(start_paused = true)]
async fn a_chain_stops_after_an_outcome_that_is_not_complete() {
    let unavailable = Outcome::unavailable(Duration::ZERO, "down");
    let (mut in_flight, inputs) = run([Outcome::complete(), unavailable, Outcome::complete()]);
    assert_eq!(inputs.len(), 2);
    assert_eq!(inputs[0].headers().as_ptr(), inputs[1].headers().as_ptr());
    let chain = only_report(&mut in_flight).chain;
    assert_eq!(chain.len(), 1);
    assert!(
        matches!(&chain[0].outcome, Some(Chained::Unavailable(it)) if it.stage_generation == 2),
        "{chain:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_chain_ends_after_the_stage_with_which_its_results_are_large() {
    let half = Outcome::complete_with(vec![0; CHAIN_BYTES_TARGET / 2 + 1]);
    let (in_flight, inputs) = run([half.clone(), half, Outcome::complete()]);
    assert_eq!((inputs.len(), in_flight.outbox[0].chain.len()), (2, 1));
}

#[tokio::test(start_paused = true)]
async fn an_outcome_that_does_not_fit_into_the_report_is_left_out() {
    let bytes = [CHAIN_BYTES_TARGET, BODY_BYTES_MAX].map(|it| Outcome::complete_with(vec![0; it]));
    // Each outcome has half of the parts (here destinations) that a report may have. The chained outcome itself counts
    // as one more part, which exceeds the limit.
    let parts = Outcome::complete().for_destinations(vec!["d"; FRAME_PARTS_MAX / 2]);
    for [first, second] in [bytes, [parts.clone(), parts]] {
        let (in_flight, inputs) = run([first, second, Outcome::complete()]);
        let report = &in_flight.outbox[0];
        assert_eq!((inputs.len(), report.chain.len()), (2, 0));
        assert_eq!(report.outcome.refusable_name(), Some("completion"));
    }
    let large = Outcome::complete_with(vec![0; BODY_BYTES_MAX + 1]);
    let (mut in_flight, inputs) = run([large, Outcome::complete(), Outcome::complete()]);
    assert_eq!(inputs.len(), 1);
    let outcome = only_report(&mut in_flight).outcome;
    assert!(matches!(outcome, Some(Kind::Retry(_))));
}

#[tokio::test(start_paused = true)]
async fn an_invalid_report_is_followed_by_a_retry_without_the_chain() {
    let (mut in_flight, _) = run([(); 3].map(|()| Outcome::complete()));
    assert_eq!(only_report(&mut in_flight).chain.len(), 2);
    assert_eq!(in_flight.holds()[0].running_stage, "c");
    assert!(in_flight.on_result(result(Reason::TooLarge, 0)));
    let retry = only_report(&mut in_flight);
    assert_eq!((retry.stage.as_str(), retry.chain.len()), ("a", 0));
    assert!(matches!(retry.outcome, Some(Kind::Retry(_))));
}

#[tokio::test(start_paused = true)]
async fn the_lease_is_extended_on_time_for_the_running_stage_which_is_then_the_last() {
    let mut in_flight = start_slow_chain(7);
    in_flight.collect_outcomes().await;
    // The extension is due 10 s after the assignment arrived, not 10 s after stage b started.
    let waited = timeout(Duration::from_secs(4), in_flight.collect_outcomes()).await;
    assert!(waited.is_err());
    let extends = in_flight.next_extends();
    assert_eq!(extends, in_flight.holds());
    let extend = &extends[0];
    assert_eq!((&*extend.stage, &*extend.running_stage), ("a", "b"));
    assert_eq!(extend.running_ms / 1_000, 4);
    in_flight.collect_outcomes().await;
    let chain = only_report(&mut in_flight).chain;
    assert_eq!((chain.len(), chain[0].took_ms / 1_000), (1, 7));
}

#[tokio::test(start_paused = true)]
async fn no_stage_follows_an_extension_that_was_sent_early_or_is_overdue() {
    let mut early = start_slow_chain(1);
    early.extensions.request(early.next_token);
    assert_eq!(early.next_extends()[0].running_stage, "a");
    for mut in_flight in [early, start_slow_chain(11)] {
        in_flight.collect_outcomes().await;
        assert!(only_report(&mut in_flight).chain.is_empty());
    }
}
