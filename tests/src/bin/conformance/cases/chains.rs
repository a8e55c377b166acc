//! Workers of chained stages.

use super::was_lost;
use super::worker::headers;
use crate::actors::Events;
use crate::calls::Call;
use crate::case::{Case, poll, require, with_stages};
use crate::protocol::{Changes, Contents, Message, Outcome, Work};
use anyhow::Result;
use ordo_client::Uuid;
use ordo_client::proto::InterfaceConfig;

const STAGES: [&str; 3] = ["a", "b", "c"];

/// An interface whose stages form one chain, with leases so long that no extension ends it.
fn chained(stages: &[&str]) -> InterfaceConfig {
    let mut config = with_stages(stages);
    for (index, stage) in config.stages.iter_mut().enumerate() {
        stage.chained = Some(index > 0);
        stage.lease_ms = 3_600_000;
    }
    config
}

/// Requires calls for these stages and with these attempts, in order, and ends each with its outcome.
async fn expect_calls(
    worker: &mut Events<Call<Work>>,
    check: &str,
    calls: Vec<(&str, u32, Outcome)>,
) -> Result<()> {
    for (index, (stage, attempts, outcome)) in calls.into_iter().enumerate() {
        let call = worker.next().await?;
        require!(
            call.stage == stage && call.attempts == attempts,
            check,
            "call {index} should be for {stage} after {attempts} attempts, and is for {} after {}",
            call.stage,
            call.attempts
        );
        worker.answer(&call, outcome);
    }
    Ok(())
}

/// Each stage gets the result of those before it. One report follows the last stage, or the first that does not complete.
pub async fn chains(case: &Case) -> Result<()> {
    let interface = case.create("0", chained(&STAGES)).await?;
    let interface_id = Uuid::from_slice(&case.interface(&interface).await?.interface_id)?;
    let mut worker = case.client.worker(&STAGES, 1).await?;
    let producer = case.client.producer().await?;
    let sent = [("kept", "ä"), ("replaced", "old"), ("removed", "x")];
    let first = producer.send(Message {
        key: Some("old".to_owned()),
        headers: Some(headers(&sent)),
        ..Message::new(&interface, "old")
    });
    first.accepted().await?;
    let contents = |payload: &str, key: &str, pairs: &[(&str, &str)]| Contents {
        payload: payload.to_owned(),
        key: key.to_owned(),
        headers: headers(pairs),
    };
    let inputs = [
        contents("old", "old", &sent),
        contents("new", "old", &[("kept", "ä"), ("replaced", "new")]),
        contents(
            "new",
            "new",
            &[("kept", "ä"), ("replaced", "new"), ("added", "y")],
        ),
    ];
    let changes = [
        Changes {
            payload: Some("new".to_owned()),
            headers: Some(headers(&[("replaced", "new"), ("removed", "")])),
            ..Changes::default()
        },
        Changes {
            key: Some("new".to_owned()),
            headers: Some(headers(&[("added", "y")])),
            ..Changes::default()
        },
        Changes::default(),
    ];
    for ((stage, input), changes) in STAGES.into_iter().zip(inputs).zip(changes) {
        let call = worker.next().await?;
        let key = Uuid::new_v5(&interface_id, format!("1/1/{stage}/0").as_bytes());
        require!(
            call.stage == stage && call.contents == input && call.idempotency_key == key,
            "handlers_see_their_input",
            "expected {input:?} for {stage} under {key}, and got {:?} for {} under {}",
            call.contents,
            call.stage,
            call.idempotency_key
        );
        require!(
            case.message(&interface, 1).await?.stage == "a",
            "chains_have_one_report",
            "the cluster had a report before {stage} ended"
        );
        worker.answer(&call, Outcome::Complete(changes));
    }

    let done = Outcome::complete;
    let retry = Outcome::Retry {
        after_ms: None,
        reason: "later".to_owned(),
    };
    producer
        .send(Message::new(&interface, "retry"))
        .accepted()
        .await?;
    let calls = vec![
        ("a", 0, done()),
        ("b", 0, retry),
        ("b", 1, done()),
        ("c", 0, done()),
    ];
    expect_calls(&mut worker, "chains_stop_at_a_failure", calls).await?;

    let invalid = || {
        Outcome::Complete(Changes {
            destinations: Some(vec!["unknown".to_owned()]),
            ..Changes::default()
        })
    };
    producer
        .send(Message::new(&interface, "invalid"))
        .accepted()
        .await?;
    let calls = vec![
        // The report is refused, and the worker sends a retry for the assignment.
        ("a", 0, invalid()),
        ("b", 0, done()),
        ("c", 0, done()),
        // The report is recorded up to the invalid outcome, which costs no attempt yet.
        ("a", 1, done()),
        ("b", 0, invalid()),
        ("c", 0, done()),
        ("b", 0, done()),
        ("c", 0, done()),
    ];
    expect_calls(&mut worker, "invalid_chains_are_retried", calls).await?;
    case.interface_when(&interface, "three releases", |it| it.watermark == 3)
        .await?;
    Ok(())
}

/// A slow stage keeps the message beyond the time limit of the stage before it, and is the last of its chain.
pub async fn slow_chain(case: &Case) -> Result<()> {
    const LIMIT_MS: u32 = 12_000;
    let mut config = chained(&STAGES);
    config.stages[0].work_ms_max = LIMIT_MS;
    config.stages[1].lease_ms = LIMIT_MS;
    let interface = case.create("0", config).await?;
    let mut worker = case.client.worker(&STAGES, 1).await?;
    let producer = case.client.producer().await?;
    producer
        .send(Message::new(&interface, "slow"))
        .accepted()
        .await?;
    let fast = worker.next().await?;
    worker.answer(&fast, Outcome::complete());
    let slow = worker.next().await?;
    let message = poll("progress", "the first time limit to pass", async || {
        let message = case.message(&interface, 1).await.ok()?;
        let has_passed = message.worked_on_ms > u64::from(LIMIT_MS) + 1_000;
        (has_passed || was_lost(&message)).then_some(message)
    })
    .await?;
    require!(
        !was_lost(&message),
        "extensions_name_the_running_stage",
        "the chain was lost while its second stage ran"
    );
    worker.answer(&slow, Outcome::complete());
    let last = worker.next().await?;
    require!(
        case.message(&interface, 1).await?.stage == "c",
        "chains_stop_after_an_extension",
        "the last stage began before the slow one was reported"
    );
    worker.answer(&last, Outcome::complete());
    Ok(())
}

/// A chain ends once its results exceed 4 MiB: the next stage begins only after they are committed.
pub async fn large_chain(case: &Case) -> Result<()> {
    const BYTES: u32 = 3 << 20;
    let config = InterfaceConfig {
        payload_bytes_max: BYTES,
        ..chained(&STAGES)
    };
    let interface = case.create("0", config).await?;
    let mut worker = case.client.worker(&STAGES, 1).await?;
    let producer = case.client.producer().await?;
    producer
        .send(Message::new(&interface, "small"))
        .accepted()
        .await?;
    let large = || Outcome::complete_with("z".repeat(BYTES as usize));
    let calls = vec![("a", 0, large()), ("b", 0, large())];
    expect_calls(&mut worker, "chains_fit_into_a_report", calls).await?;
    let last = worker.next().await?;
    require!(
        case.message(&interface, 1).await?.stage == "c",
        "chains_fit_into_a_report",
        "the last stage began before the large results were reported"
    );
    worker.answer(&last, Outcome::complete());
    case.interface_when(&interface, "the release", |it| it.watermark == 1)
        .await?;
    Ok(())
}
