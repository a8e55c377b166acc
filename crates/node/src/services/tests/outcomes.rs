//! Waits for the outcome of messages in a stage, and the final rejections that duplicates report.

use super::secure::{SecureNode, User, failure, grant};
use super::*;
use crate::config::AccessMode;
use v1::StageOutcomeKind::{Busy, Delayed, Done, NotFinal, Rejected, TimedOut, Unknown};
use v1::outcome_service_client::OutcomeServiceClient;
use v1::work_report::Outcome;

/// A wait that no test sits out.
const LONG_MS: u64 = ordo_wire::limits::STAGE_WAIT_MS_MAX;

/// The stages `parse`, `validate` and `enrich`, of which the second rejects finally.
fn validating() -> v1::InterfaceConfig {
    let mut config = stages(&["parse", "validate", "enrich"]);
    config.stages[1].set_on_reject(v1::OnReject::Final);
    config.hold_key = true;
    config.keep_payload_hours = 1;
    config.keep_original = Some(true);
    config
}

fn request(stage: &str, numbers: &[u8], wait_ms: u64) -> v1::AwaitStageRequest {
    let messages = numbers.iter().map(|number| v1::AwaitedMessage {
        message_id: uuid(*number),
        sequence: (*number).into(),
    });
    v1::AwaitStageRequest {
        interface: "a".into(),
        stage: stage.into(),
        messages: messages.collect(),
        wait_ms,
        is_verdict: false,
    }
}

async fn outcomes(user: &User, request: v1::AwaitStageRequest) -> Vec<v1::StageOutcome> {
    let mut client = OutcomeServiceClient::new(user.channel.clone());
    client
        .await_stage(request)
        .await
        .unwrap()
        .into_inner()
        .outcomes
}

async fn kinds(user: &User, request: v1::AwaitStageRequest) -> Vec<v1::StageOutcomeKind> {
    let outcomes = outcomes(user, request).await;
    outcomes.iter().map(v1::StageOutcome::kind).collect()
}

/// Sends a message, whose number is its sequence if it is the next one.
async fn send(user: &User, number: u8) -> v1::IngestAccepted {
    send_as(user, number, false).await
}

async fn send_as(user: &User, number: u8, awaits_verdict: bool) -> v1::IngestAccepted {
    let mut client = IngestServiceClient::new(user.channel.clone());
    let mut ingest: IngestCalls = Calls::open(None, |requests| client.ingest(requests)).await;
    let message = v1::IngestMessage {
        key: "patient".into(),
        awaits_verdict,
        ..message(number, b"1")
    };
    ingest.send(batch("a", vec![message])).await;
    match ingest.results(1).await.remove(0) {
        ingest_result::Result::Accepted(accepted) => accepted,
        refused => panic!("{refused:?}"),
    }
}

async fn worker(user: &User, stage: &str) -> WorkCalls {
    let mut client = WorkServiceClient::new(user.channel.clone());
    let hello = v1::WorkHello {
        worker_id: uuid(stage.as_bytes()[0]),
        ..hello(&[stage], 10)
    };
    Calls::open(Some(greeting(hello)), |requests| client.work(requests)).await
}

/// A node with the interface `a`, whose first message the returned worker for `validate` holds.
async fn start() -> (SecureNode, [WorkCalls; 2], v1::WorkAssignment) {
    let secure = SecureNode::with(|access| {
        (access.mode, access.hide_reasons) = (AccessMode::Required, true)
    })
    .await;
    secure.create("a", validating()).await;
    let mut workers = [
        worker(&secure.root, "parse").await,
        worker(&secure.root, "validate").await,
    ];
    let held = reach_validate(&secure.root, &mut workers, 1).await;
    (secure, workers, held)
}

async fn reach_validate(
    user: &User,
    workers: &mut [WorkCalls; 2],
    number: u8,
) -> v1::WorkAssignment {
    send(user, number).await;
    let assignment = workers[0].assigned().await;
    workers[0].completes(&assignment).await;
    workers[1].assigned().await
}

/// Returns the outcome of a wait for one message that is open when `event` happens.
async fn after(
    secure: &SecureNode,
    number: u8,
    event: impl Future<Output = ()>,
) -> v1::StageOutcome {
    let waiting = outcomes(&secure.root, request("validate", &[number], LONG_MS));
    let later = async {
        let short = request("validate", &[number], 20);
        assert_eq!(kinds(&secure.root, short).await, [TimedOut]);
        event.await;
    };
    let both = tokio::time::timeout(PATIENCE.min(Duration::from_millis(LONG_MS - 1)), async {
        tokio::join!(waiting, later)
    });
    both.await.unwrap().0.remove(0)
}

fn reject() -> Outcome {
    Outcome::Reject(v1::WorkReject {
        reason: "MARK has no test".into(),
    })
}

#[tokio::test]
async fn a_wait_ends_with_any_report_although_an_earlier_message_holds_the_watermark() {
    let (secure, mut workers, _first) = start().await;
    let defer = v1::WorkDefer {
        after_ms: LONG_MS,
        ..Default::default()
    };
    let reports = [
        (Outcome::Complete(Default::default()), Done),
        (reject(), Rejected),
        (Outcome::Filter(Default::default()), Done),
        (Outcome::Defer(defer), Delayed),
    ];
    for (number, (outcome, kind)) in (2..).zip(reports) {
        let held = reach_validate(&secure.root, &mut workers, number).await;
        let reported = workers[1].report(vec![report(&held, outcome)]);
        assert_eq!(after(&secure, number, reported).await.kind(), kind);
    }
    let all = request("validate", &[1, 2, 3, 4, 5, 6], 0);
    let expected = [TimedOut, Done, Rejected, Done, Delayed, Unknown];
    assert_eq!(kinds(&secure.root, all).await, expected);
    let mut other_id = request("validate", &[3], 0);
    other_id.messages[0].message_id = uuid(9);
    assert_eq!(kinds(&secure.root, other_id).await, [Unknown]);
    for (stage, kind) in [
        ("parse", NotFinal),
        ("missing", NotFinal),
        ("enrich", Delayed),
    ] {
        assert_eq!(
            kinds(&secure.root, request(stage, &[1], LONG_MS)).await,
            [kind]
        );
    }
    let mut client = OutcomeServiceClient::new(secure.root.channel.clone());
    let refused = failure(
        client
            .await_stage(request("validate", &[1], LONG_MS + 1))
            .await,
    );
    assert_eq!(refused.text, "wait_ms is 60001; at most 60000 are allowed");
    secure.stop().await;
}

#[tokio::test]
async fn a_wait_ends_when_its_stage_is_suspended_or_loses_its_workers() {
    let (secure, mut workers, _first) = start().await;
    let second = reach_validate(&secure.root, &mut workers, 2).await;
    let unavailable = Outcome::Unavailable(v1::WorkUnavailable {
        after_ms: LONG_MS,
        ..Default::default()
    });
    let reported = workers[1].report(vec![report(&second, unavailable)]);
    assert_eq!(after(&secure, 1, reported).await.kind(), Delayed);
    secure.stop().await;

    let (secure, workers, _first) = start().await;
    assert_eq!(
        after(&secure, 1, async { drop(workers) }).await.kind(),
        Delayed
    );
    secure.stop().await;
}

#[tokio::test]
async fn waits_are_bounded_in_number_and_end_when_their_callers_leave() {
    let (secure, _workers, _first) = start().await;
    let wait = |wait_ms| {
        Box::pin(kinds(
            &secure.root,
            request("validate", &[1; 1_000], wait_ms),
        ))
    };
    let (first, _, others) = futures_util::future::select_all((0..21).map(|_| wait(LONG_MS))).await;
    assert_eq!(first, [Busy; 1_000]);
    drop(others);
    eventually("a wait to be admitted", async || {
        (wait(0).await == [TimedOut; 1_000]).then_some(())
    })
    .await;
    secure.stop().await;
}

#[tokio::test]
async fn a_message_that_is_moved_to_the_tail_is_followed_to_its_rejection() {
    let (secure, mut workers, first) = start().await;
    workers[1].report(vec![report(&first, reject())]).await;
    send(&secure.root, 2).await;
    let second = workers[0].assigned().await;
    workers[0].report(vec![report(&second, reject())]).await;
    let held = eventually("the key to be held", async || {
        let listed = secure
            .root
            .admin()
            .list_held(v1::ListHeldRequest::default())
            .await;
        listed.unwrap().into_inner().held.pop()
    })
    .await;
    reach_validate(&secure.root, &mut workers, 3).await;
    let moved_and_rejected = async {
        let retry = v1::ResolveKeyRequest {
            interface: "a".into(),
            key: "patient".into(),
            generation: held.generation,
            decision: v1::Decision::Retry.into(),
            ..Default::default()
        };
        secure.root.admin().resolve_key(retry).await.unwrap();
        let copy = workers[1].assigned().await;
        assert_eq!(copy.sequence, 5);
        workers[1].report(vec![report(&copy, reject())]).await;
    };
    assert_eq!(after(&secure, 3, moved_and_rejected).await.kind(), Rejected);
    assert!(!send(&secure.root, 3).await.duplicate);
    secure.stop().await;
}

#[tokio::test]
async fn a_producer_learns_the_reason_for_its_rejection_without_the_role_reader() {
    let (secure, workers, held) = start().await;
    assert_eq!(send(&secure.root, 1).await.original_rejection, None);
    after(&secure, 1, workers[1].report(vec![report(&held, reject())])).await;
    let producer = secure.user("ward", &[grant(v1::Role::Producer, "a")]).await;
    let reason = "MARK has no test";
    let outcome = outcomes(&producer, request("validate", &[1], LONG_MS))
        .await
        .remove(0);
    assert_eq!(
        (outcome.kind(), outcome.reason.as_str()),
        (Rejected, reason)
    );
    let mut client = IngestServiceClient::new(producer.channel.clone());
    let mut ingest: IngestCalls = Calls::open(None, |requests| client.ingest(requests)).await;
    ingest
        .send(batch("a", vec![message(1, b"corrected")]))
        .await;
    ingest.results(1).await;
    let repeated = send(&producer, 1).await;
    assert_eq!(repeated.original_rejection.as_deref(), Some(reason));
    secure.stop().await;
}

#[tokio::test]
async fn a_verdict_is_either_a_rejection_or_leaves_the_rejection_to_the_status() {
    let (secure, mut workers, _first) = start().await;
    let root = &secure.root;
    let verdict = async |number, wait_ms| {
        let request = v1::AwaitStageRequest {
            is_verdict: true,
            ..request("", &[number], wait_ms)
        };
        kinds(root, request).await[0]
    };
    let mut held = Vec::new();
    for number in [2, 3] {
        assert!(send_as(root, number, true).await.awaits_verdict);
        let assignment = workers[0].assigned().await;
        workers[0].completes(&assignment).await;
        held.push(workers[1].assigned().await);
    }
    assert_eq!(verdict(3, 0).await, TimedOut);
    let reports = held.iter().map(|held| report(held, reject()));
    workers[1].report(reports.collect()).await;
    assert_eq!(verdict(2, LONG_MS).await, Rejected);
    assert_eq!(verdict(3, LONG_MS).await, Done);
    // A caller that has marked nothing still learns of either.
    let unmarked = request("validate", &[2, 3], 0);
    assert_eq!(kinds(root, unmarked).await, [Rejected, Rejected]);
    let interface = v1::GetInterfaceRequest { name: "a".into() };
    let interface = root.admin().get_interface(interface).await.unwrap();
    assert_eq!(interface.into_inner().interface.unwrap().dead_letters, 1);
    secure.stop().await;
}
