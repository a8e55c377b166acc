use crate::support::worker;
use ordo_client::{Assignment, ConfigError, Outcome, Reason, WorkError, Worker, WorkerBuilder};
use ordo_test_support::scripted_node::{ScriptedNode, Work, within};
use ordo_test_support::waiting::until;
use ordo_wire::status::Failure;
use ordo_wire::v1::work_report::Outcome as Reported;
use ordo_wire::v1::{
    Header, WorkAssignment, WorkChainedStage, WorkComplete, WorkDefer, WorkReport, WorkRequest,
    WorkResponse, WorkResult, WorkUnavailable, WorkWelcome,
};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::Notify;

fn assignment(sequence: u64) -> WorkAssignment {
    WorkAssignment {
        interface_id: vec![7; 16].into(),
        interface: "orders".to_owned(),
        incarnation: 1,
        sequence,
        stage: "check".to_owned(),
        turn: 3,
        message_id: vec![9; 16].into(),
        headers: vec![Header {
            name: "kind".to_owned(),
            value: "lab".to_owned(),
        }],
        payload: sequence.to_string().into_bytes().into(),
        lease_ms: 30_000,
        ..WorkAssignment::default()
    }
}

fn assign(stream: &Work, sequences: impl IntoIterator<Item = u64>) {
    assign_these(stream, sequences.into_iter().map(assignment));
}

fn assign_these(stream: &Work, assignments: impl IntoIterator<Item = WorkAssignment>) {
    stream.send(WorkResponse {
        assignments: assignments.into_iter().collect(),
        ..WorkResponse::default()
    });
}

fn record(stream: &Work, reasons: impl IntoIterator<Item = Reason>) {
    let results = reasons.into_iter().map(|reason| WorkResult {
        reason: reason.into(),
        ..WorkResult::default()
    });
    stream.send(WorkResponse {
        results: results.collect(),
        ..WorkResponse::default()
    });
}

/// Starts a node, and a worker with `handler` for the stage `check`. Returns its stream after the greeting.
async fn start<F>(
    handler: impl Fn(Assignment) -> F + Send + Sync + 'static,
) -> (ScriptedNode, Worker, Work)
where
    F: Future<Output = Outcome> + Send + 'static,
{
    let mut node = ScriptedNode::start().await;
    let builder = node.cluster().worker().stage("check", handler);
    let (worker, stream, _) = greeted(&mut node, builder).await;
    (node, worker, stream)
}

/// Starts a worker and returns it with its stream, after the greeting.
async fn greeted(node: &mut ScriptedNode, builder: WorkerBuilder) -> (Worker, Work, WorkRequest) {
    let worker = builder.start().unwrap();
    let (stream, hello) = greet(node).await;
    (worker, stream, hello)
}

async fn greet(node: &mut ScriptedNode) -> (Work, WorkRequest) {
    let mut stream = node.work().await;
    let hello = stream.next().await;
    stream.send(WorkResponse {
        welcome: Some(WorkWelcome::default()),
        ..WorkResponse::default()
    });
    (stream, hello)
}

/// Returns the next `count` reports, answering heartbeats on the way.
async fn reports(stream: &mut Work, count: usize) -> Vec<WorkReport> {
    let mut reports = Vec::new();
    while reports.len() < count {
        let request = stream.next().await;
        reports.extend(request.reports);
        if request.heartbeat > 0 {
            stream.send(WorkResponse {
                heartbeat: request.heartbeat,
                ..WorkResponse::default()
            });
        }
    }
    assert_eq!(reports.len(), count);
    reports
}

#[tokio::test]
async fn every_outcome_is_reported_as_the_handler_said() {
    let mut node = ScriptedNode::start().await;
    let builder = node
        .cluster()
        .worker()
        .name("tester")
        .concurrency(17)
        .interface_prefix("ord");
    let builder = builder.stage("check", |assignment: Assignment| async move {
        assert_eq!(
            (assignment.interface(), assignment.header("kind")),
            ("orders", Some("lab"))
        );
        match assignment.sequence() {
            1 => Outcome::complete(),
            2 => Outcome::complete_with("new")
                .with_header("a", "b")
                .try_for_destinations(["lab"])
                .unwrap(),
            3 => Outcome::retry("later"),
            4 => Outcome::reject("never"),
            5 => Outcome::complete()
                .try_for_destinations(Vec::<String>::new())
                .unwrap_or_else(|_| Outcome::filter("unwanted")),
            _ => panic!("as the test wants"),
        }
    });
    let (worker, mut stream, hello) = greeted(&mut node, builder).await;
    let hello = hello.hello.unwrap();
    assert_eq!(
        (
            hello.name.as_str(),
            hello.credits,
            hello.interface_prefix.as_str()
        ),
        ("tester", 17, "ord")
    );
    assert_eq!(
        (hello.stages, hello.worker_id.len()),
        (vec!["check".to_owned()], 16)
    );
    assign(&stream, 1..=6);
    let reports = reports(&mut stream, 6).await;
    let kinds: Vec<_> = reports
        .iter()
        .map(|report| (report.sequence, report.turn, kind(report)))
        .collect();
    let expected = [
        (1, 3, "complete".to_owned()),
        (2, 3, "complete new a=b lab".to_owned()),
        (3, 3, "retry later".to_owned()),
        (4, 3, "reject never".to_owned()),
        (5, 3, "filter unwanted".to_owned()),
        (6, 3, "retry handler panicked".to_owned()),
    ];
    assert_eq!(kinds, expected);
    record(
        &stream,
        [Reason::Unspecified; 5].into_iter().chain([Reason::Stale]),
    );
    let is_counted = || worker.stats().recorded == 5 && worker.stats().stale == 1;
    until("all results are counted", is_counted).await;
}

fn kind(report: &WorkReport) -> String {
    match report.outcome.as_ref().unwrap() {
        Reported::Complete(complete) => {
            let mut kind = "complete".to_owned();
            if let Some(payload) = &complete.payload {
                kind += &format!(" {}", std::str::from_utf8(payload).unwrap());
            }
            for header in &complete.headers {
                kind += &format!(" {}={}", header.name, header.value);
            }
            for destination in &complete.destinations {
                kind += &format!(" {destination}");
            }
            kind
        }
        Reported::Retry(retry) => format!("retry {}", retry.reason),
        Reported::Reject(reject) => format!("reject {}", reject.reason),
        Reported::Filter(filter) => format!("filter {}", filter.reason),
        Reported::Defer(defer) => format!("defer {}", defer.after_ms),
        Reported::Unavailable(unavailable) => format!("unavailable {}", unavailable.reason),
    }
}

#[tokio::test]
async fn synchronous_and_spawned_handlers_work_alike() {
    let mut node = ScriptedNode::start().await;
    let sync = |assignment: Assignment| match assignment.sequence() {
        1 => Outcome::complete(),
        _ => panic!("as the test wants"),
    };
    let spawned = move |assignment| async move { sync(assignment) };
    for (builder, batch) in [
        (node.cluster().worker().stage_sync("check", sync), 32),
        (node.cluster().worker().stage_spawned("check", spawned), 1),
    ] {
        let (_worker, mut stream, first) = greeted(&mut node, builder).await;
        assert_eq!(first.hello.unwrap().batch, batch);
        assign(&stream, [1, 2]);
        let mut kinds: Vec<_> = reports(&mut stream, 2).await.iter().map(kind).collect();
        kinds.sort();
        assert_eq!(kinds, ["complete", "retry handler panicked"]);
    }
}

#[tokio::test]
async fn after_a_leader_change_it_names_what_it_holds_and_reports_again_what_was_not_recorded() {
    let mut old = ScriptedNode::start().await;
    let mut new = ScriptedNode::start().await;
    let go_on = Arc::new(Notify::new());
    let waiting = Arc::clone(&go_on);
    let builder = old
        .cluster()
        .worker()
        .stage("check", move |assignment: Assignment| {
            let waiting = Arc::clone(&waiting);
            async move {
                if assignment.sequence() == 2 {
                    waiting.notified().await;
                }
                Outcome::complete()
            }
        });
    let (worker, mut stream, first) = greeted(&mut old, builder).await;
    assert!(first.hello.as_ref().unwrap().holds.is_empty());
    assign(&stream, 1..=3);
    reports(&mut stream, 2).await;
    let failure = Failure::not_leader(Some(new.address.clone()));
    old.script(|script| script.refuses = Some(failure.clone()));
    stream.fail(failure);
    let (mut stream, hello) = greet(&mut new).await;
    let hello = hello.hello.unwrap();
    assert_eq!(hello.worker_id, first.hello.unwrap().worker_id);
    let mut holds: Vec<_> = hello
        .holds
        .iter()
        .map(|hold| (hold.sequence, hold.turn))
        .collect();
    holds.sort_unstable();
    assert_eq!(holds, [(1, 3), (2, 3), (3, 3)]);
    let again: Vec<_> = reports(&mut stream, 2)
        .await
        .iter()
        .map(|report| report.sequence)
        .collect();
    assert_eq!(again, [1, 3]);
    record(&stream, [Reason::Stale, Reason::Unspecified]);
    go_on.notify_one();
    assert_eq!(reports(&mut stream, 1).await[0].sequence, 2);
    record(&stream, [Reason::Unspecified]);
    let is_counted = || worker.stats().recorded == 2 && worker.stats().stale == 1;
    until("all results are counted", is_counted).await;
}

#[tokio::test]
async fn a_drained_worker_finishes_what_it_holds_and_leaves() {
    let go_on = Arc::new(Notify::new());
    let waiting = Arc::clone(&go_on);
    let work = move |_: Assignment| {
        let waiting = Arc::clone(&waiting);
        async move {
            waiting.notified().await;
            Outcome::complete()
        }
    };
    let (_node, worker, mut stream) = start(work).await;
    assign(&stream, [1]);
    until("the assignment has arrived", || {
        worker.stats().assigned == 1
    })
    .await;
    let drained = tokio::spawn(worker.drain());
    let mut last_word = stream.next().await;
    while !last_word.drain {
        last_word = stream.next().await;
    }
    assert!(last_word.heartbeat > 0);
    // One more was under way.
    assign(&stream, [2]);
    stream.send(WorkResponse {
        heartbeat: last_word.heartbeat,
        ..WorkResponse::default()
    });
    go_on.notify_one();
    assert_eq!(reports(&mut stream, 1).await[0].sequence, 1);
    record(&stream, [Reason::Unspecified]);
    assert!(!drained.is_finished());
    go_on.notify_one();
    assert_eq!(reports(&mut stream, 1).await[0].sequence, 2);
    record(&stream, [Reason::Unspecified]);
    within(drained).await.unwrap().unwrap();
    while stream.next_or_end().await.is_some() {}
}

#[tokio::test]
async fn a_completion_that_is_refused_becomes_a_retry_and_one_refused_for_the_moment_goes_again() {
    let work = |_: Assignment| async { Outcome::complete_with(vec![0; 10]) };
    let (_node, worker, mut stream) = start(work).await;
    assign(&stream, [1]);
    reports(&mut stream, 1).await;
    record(&stream, [Reason::Superseded]);
    assert!(kind(&reports(&mut stream, 1).await[0]).starts_with("complete"));
    let text = "payload has 10 bytes, past the limit of 5".to_owned();
    let result = WorkResult {
        reason: Reason::TooLarge.into(),
        text,
        chain_recorded: 0,
    };
    stream.send(WorkResponse {
        results: vec![result],
        ..WorkResponse::default()
    });
    let kind = kind(&reports(&mut stream, 1).await[0]);
    assert!(
        kind.starts_with("retry completion refused: payload has 10 bytes"),
        "{kind}"
    );
    record(&stream, [Reason::Unspecified]);
    let is_counted = || worker.stats().recorded == 1 && worker.stats().refused == 1;
    until("all results are counted", is_counted).await;
}

#[tokio::test]
async fn an_outage_names_the_stages_generation_and_a_deferral_leaves_its_state() {
    let work = |assignment: Assignment| async move {
        match assignment.sequence() {
            1 => Outcome::unavailable(Duration::from_secs(2), "no answer"),
            2 => Outcome::defer(Duration::from_secs(900), assignment.defer_state().clone()),
            _ => Outcome::complete().with_key(assignment.key().clone()),
        }
    };
    let (_node, _worker, mut stream) = start(work).await;
    let assignments = (1..=3).map(|sequence| WorkAssignment {
        stage_generation: 7,
        defer_state: "shipment 7".into(),
        key: "4711".into(),
        ..assignment(sequence)
    });
    assign_these(&stream, assignments);
    let reports = reports(&mut stream, 3).await;
    let expected = [
        Reported::Unavailable(WorkUnavailable {
            after_ms: 2_000,
            reason: "no answer".to_owned(),
            stage_generation: 7,
        }),
        Reported::Defer(WorkDefer {
            after_ms: 900_000,
            state: "shipment 7".into(),
        }),
        Reported::Complete(WorkComplete {
            key: "4711".into(),
            ..WorkComplete::default()
        }),
    ];
    for (report, expected) in reports.iter().zip(expected) {
        assert_eq!(report.outcome, Some(expected));
    }
}

#[tokio::test]
async fn a_deferral_that_is_refused_becomes_a_retry() {
    let work = |_: Assignment| async { Outcome::defer(Duration::MAX, "") };
    let (_node, _worker, mut stream) = start(work).await;
    assign(&stream, [1]);
    reports(&mut stream, 1).await;
    record(&stream, [Reason::InvalidField]);
    let kind = kind(&reports(&mut stream, 1).await[0]);
    assert!(kind.starts_with("retry deferral refused: "), "{kind}");
}

#[tokio::test]
async fn the_handler_gets_the_idempotency_key_that_the_node_sent() {
    let work = |assignment: Assignment| async move {
        Outcome::complete().with_header("key", assignment.idempotency_key().to_string())
    };
    let (_node, _worker, mut stream) = start(work).await;
    let sent = WorkAssignment {
        idempotency_key: vec![7; 16].into(),
        ..assignment(1)
    };
    assign_these(&stream, [sent]);
    let key = match &reports(&mut stream, 1).await[0].outcome {
        Some(Reported::Complete(complete)) => complete.headers[0].value.clone(),
        other => panic!("{other:?}"),
    };
    assert_eq!(key, "07070707-0707-0707-0707-070707070707");
}

#[tokio::test]
async fn a_payload_that_no_frame_takes_becomes_a_retry() {
    let work = |_: Assignment| async { Outcome::complete_with(vec![0; 31 << 20]) };
    let (_node, _worker, mut stream) = start(work).await;
    assign(&stream, [1]);
    let kind = kind(&reports(&mut stream, 1).await[0]);
    assert!(
        kind.starts_with("retry completion refused: it has 32505856 bytes"),
        "{kind}"
    );
}

#[tokio::test]
async fn a_lease_is_extended_for_as_long_as_its_handler_runs() {
    let hang = |_: Assignment| std::future::pending::<Outcome>();
    let (_node, _worker, mut stream) = start(hang).await;
    let short = WorkAssignment {
        lease_ms: 30,
        ..assignment(5)
    };
    assign_these(&stream, [short]);
    let mut extends = Vec::new();
    while extends.len() < 3 {
        extends.extend(stream.next().await.extends);
    }
    for extend in extends {
        assert_eq!((extend.sequence, extend.turn), (5, 3));
    }
}

#[tokio::test]
async fn a_handler_may_extend_its_lease_itself() {
    let work = |assignment: Assignment| async move {
        assignment.extend();
        std::future::pending().await
    };
    let (_node, _worker, mut stream) = start(work).await;
    // The lease is too long for the worker to extend it unasked.
    let long = WorkAssignment {
        lease_ms: 3_600_000,
        ..assignment(5)
    };
    assign_these(&stream, [long]);
    let mut extends = Vec::new();
    while extends.is_empty() {
        extends = stream.next().await.extends;
    }
    assert_eq!(
        extends
            .iter()
            .map(|extend| (extend.sequence, extend.turn))
            .collect::<Vec<_>>(),
        [(5, 3)]
    );
}

#[tokio::test]
async fn handlers_go_on_at_once_up_to_the_credits() {
    let mut node = ScriptedNode::start().await;
    let busy = Arc::new(AtomicUsize::new(0));
    let peak = Arc::new(AtomicUsize::new(0));
    let all = Arc::new(tokio::sync::Barrier::new(8));
    let seen = Arc::clone(&peak);
    let builder = node
        .cluster()
        .worker()
        .concurrency(8)
        .stage("check", move |_| {
            let busy = Arc::clone(&busy);
            let peak = Arc::clone(&peak);
            let all = Arc::clone(&all);
            async move {
                peak.fetch_max(busy.fetch_add(1, Ordering::SeqCst) + 1, Ordering::SeqCst);
                all.wait().await;
                busy.fetch_sub(1, Ordering::SeqCst);
                Outcome::complete()
            }
        });
    let (_worker, mut stream, _) = greeted(&mut node, builder).await;
    assign(&stream, 1..=8);
    reports(&mut stream, 8).await;
    assert_eq!(seen.load(Ordering::SeqCst), 8);
}

#[tokio::test]
async fn a_worker_refused_for_good_stops_with_the_reason() {
    let node = ScriptedNode::start().await;
    node.script(|script| script.refuses = Some(Failure::field("hello.stages", "no such name")));
    let mut worker = node
        .cluster()
        .worker()
        .stage("check", |_| async { Outcome::complete() })
        .start()
        .unwrap();
    let error = within(worker.ended()).await.unwrap_err();
    assert!(
        matches!(&error, WorkError::Refused(refusal) if refusal.reason == Reason::InvalidField),
        "{error}"
    );
    assert!(within(worker.drain()).await.is_err());
}

#[tokio::test]
async fn a_worker_comes_back_after_a_stream_that_it_had_given_up_took_its_place() {
    let mut node = ScriptedNode::start().await;
    let builder = node
        .cluster()
        .worker()
        .stage("check", |_| async { Outcome::complete() });
    let (_worker, stream, first) = greeted(&mut node, builder).await;
    stream.fail(Failure::new(Reason::Replaced, "there is a newer stream"));
    let (_stream, again) = greet(&mut node).await;
    let id = |request: WorkRequest| request.hello.unwrap().worker_id;
    assert_eq!(id(again), id(first));
}

#[tokio::test]
async fn wrong_settings_are_named() {
    let node = ScriptedNode::start().await;
    let complete = |_: Assignment| Outcome::complete();
    for (builder, wrong) in [
        (node.cluster().worker(), "stages"),
        (
            node.cluster()
                .worker()
                .stage_sync("a", complete)
                .stage_sync("a", complete),
            "stages",
        ),
        (
            node.cluster()
                .worker()
                .stage_sync("a", complete)
                .concurrency(0),
            "concurrency",
        ),
    ] {
        let ConfigError::Field { field, .. } = builder.start().unwrap_err() else {
            panic!("another error")
        };
        assert_eq!(field, wrong);
    }
}

#[tokio::test]
async fn a_denied_report_is_dropped_without_costing_an_attempt_and_the_worker_goes_on() {
    let mut node = ScriptedNode::start().await;
    let worker = worker(&node.cluster());
    let (mut stream, _) = greet(&mut node).await;
    assign(&stream, [1]);
    reports(&mut stream, 1).await;
    record(&stream, [Reason::PermissionDenied]);
    assign(&stream, [2]);
    assert_eq!(reports(&mut stream, 1).await[0].sequence, 2);
    assert_eq!(worker.stats().refused, 1);
}

#[tokio::test]
async fn a_chain_passes_every_kind_of_handler_and_a_drain_waits_for_its_report() {
    let append = |it: &Assignment| {
        Outcome::complete_with([&it.payload()[..], it.stage().as_bytes()].concat())
    };
    let entered = Arc::new(Notify::new());
    let gate = Arc::new(Notify::new());
    let signals = (Arc::clone(&entered), Arc::clone(&gate));
    let mut node = ScriptedNode::start().await;
    let builder = node.cluster().worker();
    let builder = builder
        .stage("check", move |it| async move { append(&it) })
        .stage_spawned("b", move |it| {
            let (entered, gate) = signals.clone();
            async move {
                entered.notify_one();
                gate.notified().await;
                append(&it)
            }
        })
        .stage_sync("c", move |it| append(&it));
    let (worker, mut stream, hello) = greeted(&mut node, builder).await;
    assert!(hello.hello.unwrap().chains);
    let chain = ["b", "c"].map(|stage| WorkChainedStage {
        stage: stage.to_owned(),
        ..WorkChainedStage::default()
    });
    let chained = WorkAssignment {
        chain: chain.into(),
        lease_ms: 3_600_000,
        ..assignment(1)
    };
    assign_these(&stream, [chained]);
    within(entered.notified()).await;

    worker.drainer().drain();
    let heartbeat = loop {
        let request = stream.next().await;
        assert!(request.reports.is_empty());
        if request.drain {
            break request.heartbeat;
        }
    };
    stream.send(WorkResponse {
        heartbeat,
        ..WorkResponse::default()
    });
    gate.notify_one();
    let report = reports(&mut stream, 1).await.remove(0);
    let last = format!("{:?}", report.chain[1]);
    assert!(last.contains("1checkbc"), "{last}");
    record(&stream, [Reason::Unspecified]);
    within(worker.drain()).await.unwrap();
}

#[test]
fn a_handler_can_catch_a_panic_around_its_assignment() {
    fn catch<T: std::panic::UnwindSafe>(value: Option<T>) -> bool {
        std::panic::catch_unwind(move || value.unwrap()).is_err()
    }
    assert!(catch::<ordo_client::Assignment>(None));
    assert!(catch::<&ordo_client::Assignment>(None));
    assert!(catch::<ordo_client::Extender>(None));
}
