//! Workers on a healthy cluster.

use super::{has_event, long_reason, was_lost};
use crate::actors::all_accepted;
use crate::case::{Case, poll, require, wait, with_stages};
use crate::protocol::{Changes, Contents, Headers, Message, Outcome, Subscription, Work};
use anyhow::Result;
use ordo_client::Uuid;
use ordo_client::proto::{DestinationConfig, MessageEventKind, MessageStatus};
use std::collections::{BTreeSet, VecDeque};
use std::pin::pin;

pub(super) fn headers(pairs: &[(&str, &str)]) -> Headers {
    let pairs = pairs.iter();
    pairs
        .map(|(name, value)| ((*name).into(), (*value).into()))
        .collect()
}

/// Every outcome takes effect, and handlers see the contents and the idempotency key.
pub async fn worker_outcomes(case: &Case) -> Result<()> {
    use MessageEventKind::{Deferred, Filtered, Rejected, Retried, Unavailable};
    const DESTINATIONS: [&str; 2] = ["lab", "billing"];
    let mut config = with_stages(&["first", "second"]);
    config
        .destinations
        .extend(DESTINATIONS.map(|name| DestinationConfig {
            name: name.to_owned(),
            ..DestinationConfig::default()
        }));
    let interface = case.declare("0", config).await?;
    let interface_id = Uuid::from_slice(&case.interface(&interface).await?.interface_id)?;
    let mut turns = BTreeSet::new();
    let worker = case.client.worker(&["first", "second"], 4).await?;
    worker.serve(move |work| {
        let name = format!("1/{}/{}/0", work.sequence, work.stage);
        require!(
            work.idempotency_key == Uuid::new_v5(&interface_id, name.as_bytes()),
            "handlers_see_their_input",
            "sequence {} has a wrong idempotency key",
            work.sequence
        );
        scripted(work, turns.insert(work.sequence))
    });
    let subscriptions = DESTINATIONS.map(|name| Subscription {
        destination: name.to_owned(),
        ..Subscription::to(&interface)
    });
    let received = case.client.consumer_with(subscriptions.into()).await?;
    let received = received.ack_all();

    let producer = case.client.producer().await?;
    let mut sends = vec![producer.send(Message {
        key: Some("Müller".to_owned()),
        headers: Some(headers(&[("kept", "ä"), ("replaced", "old")])),
        ..Message::new(&interface, "change")
    })];
    let expected = [
        ("retry", Retried, "long: €"),
        ("reject", Rejected, "reject"),
        ("filter", Filtered, "filter"),
        ("defer", Deferred, ""),
        ("unavailable", Unavailable, "unavailable"),
    ];
    sends.extend(expected.map(|(payload, ..)| producer.send(Message::new(&interface, payload))));
    all_accepted(sends).await?;
    case.acknowledged(&interface, 6).await?;
    for (sequence, (_, kind, reason)) in (2..).zip(expected) {
        has_event(&case.message(&interface, sequence).await?, kind, reason)?;
    }
    let received = received.borrow();
    let first = received.iter().filter(|it| it.position.sequence == 1);
    let first: Vec<_> = first.map(|it| (&*it.destination, &it.contents)).collect();
    let changed = Contents {
        payload: "geändert".to_owned(),
        key: "new key".to_owned(),
        headers: headers(&[("kept", "ä"), ("replaced", "new")]),
    };
    require!(
        !first.is_empty() && first.iter().all(|it| *it == ("lab", &changed)),
        "outcomes_take_effect",
        "expected {changed:?} at lab only, and got {first:?}"
    );
    Ok(())
}

/// Does what the payload says when a message is first assigned, and otherwise completes.
fn scripted(work: &Work, is_first: bool) -> Result<Outcome> {
    let Contents { payload, key, .. } = &work.contents;
    let reason = payload.clone();
    Ok(match (payload.as_str(), work.stage.as_str()) {
        ("change", "first") => {
            let sent = headers(&[("kept", "ä"), ("replaced", "old")]);
            require!(
                key == "Müller" && work.contents.headers == sent,
                "handlers_see_their_input",
                "the worker got {:?}",
                work.contents
            );
            Outcome::Complete(Changes {
                payload: Some("geändert".to_owned()),
                key: Some("new key".to_owned()),
                headers: Some(headers(&[("replaced", "new")])),
                destinations: Some(vec!["lab".to_owned()]),
            })
        }
        ("retry", "first") if work.attempts == 0 => Outcome::Retry {
            after_ms: None,
            reason: long_reason(),
        },
        ("reject", _) => Outcome::Reject { reason },
        ("filter", _) => Outcome::Filter { reason },
        ("defer", "first") if work.defer_state != "booked" => Outcome::Defer {
            after_ms: 20,
            state: "booked".to_owned(),
        },
        ("unavailable", _) if is_first => Outcome::Unavailable {
            after_ms: 20,
            reason,
        },
        _ => Outcome::complete(),
    })
}

/// An outcome that the cluster refuses counts as a failed attempt. It neither wedges the message nor ends the worker.
pub async fn invalid_outcome(case: &Case) -> Result<()> {
    let interface = case.create("0", with_stages(&["work"])).await?;
    let worker = case.client.worker(&["work"], 1).await?;
    worker.serve(|work| {
        Ok(Outcome::Complete(match (work.sequence, work.attempts) {
            (1, 0) => Changes {
                destinations: Some(vec!["unknown".to_owned()]),
                ..Changes::default()
            },
            (2, 0) => Changes {
                key: Some("k".repeat(256)),
                ..Changes::default()
            },
            _ => Changes::default(),
        }))
    });
    all_accepted(case.client.producer().await?.send_many(&interface, 2)).await?;
    case.interface_when(&interface, "two releases", |it| it.watermark == 2)
        .await?;
    for sequence in [1, 2] {
        let message = case.message(&interface, sequence).await?;
        has_event(&message, MessageEventKind::Retried, "")?;
        has_event(&message, MessageEventKind::Completed, "")?;
    }
    Ok(())
}

/// An exception is a retry. Its text reaches neither the cluster nor the log.
pub async fn exceptions(case: &Case) -> Result<()> {
    const SECRET: &str = "diagnosis-of-patient-4711";
    let throw = || Outcome::Throw {
        reason: SECRET.to_owned(),
    };
    let interface = case.declare("0", with_stages(&["work"])).await?;
    let worker = case.client.worker(&["work"], 1).await?;
    worker.serve(move |work| match work.attempts {
        0 => Ok(throw()),
        _ => Ok(Outcome::complete()),
    });
    let consumer = case.client.consumer(&[&interface]).await?;
    consumer.serve(move |delivery| match delivery.attempts {
        0 => Ok(throw()),
        _ => Ok(Outcome::Ack),
    });
    let producer = case.client.producer().await?;
    let sent = producer.send(Message::new(&interface, SECRET));
    sent.accepted().await?;
    case.acknowledged(&interface, 1).await?;

    let message = case.message(&interface, 1).await?;
    has_event(&message, MessageEventKind::Retried, "")?;
    has_event(&message, MessageEventKind::DeliveryRetried, "")?;
    require!(
        message.events.iter().all(|it| !it.reason.contains(SECRET)),
        "exception_text_is_private",
        "the cluster has the exception's text: {:?}",
        message.events
    );
    require!(
        !case.client.driver.log().contains(SECRET),
        "exception_text_is_private",
        "the driver's log has the exception's text or the payload"
    );
    Ok(())
}

/// A worker has as many credits, and runs as many handlers at once, as its concurrency says.
pub async fn concurrency(case: &Case) -> Result<()> {
    // More than the cores of most machines, which is the default size of many thread pools.
    const CONCURRENCY: u32 = 40;
    const COUNT: usize = 50;
    let interface = case.declare("0", with_stages(&["work"])).await?;
    case.client.consumer(&[&interface]).await?.ack_all();
    all_accepted(case.client.producer().await?.send_many(&interface, COUNT)).await?;
    let mut worker = case.client.worker(&["work"], CONCURRENCY).await?;
    let mut calls = VecDeque::new();
    for _ in 0..CONCURRENCY {
        calls.push_back(worker.next().await?);
    }
    let credits = case.worker_when("the worker", |_| true).await?.credits;
    require!(
        credits == CONCURRENCY && worker.is_idle(),
        "concurrency_equals_credits",
        "with a concurrency of {CONCURRENCY}, the worker has {credits} credits or starts more handlers"
    );
    // Each report frees one slot.
    for _ in CONCURRENCY as usize..COUNT {
        let oldest = calls
            .pop_front()
            .expect("one was added for each one removed");
        worker.answer(&oldest, Outcome::complete());
        calls.push_back(worker.next().await?);
    }
    for call in &calls {
        worker.answer(call, Outcome::complete());
    }
    worker.complete_all();
    Ok(())
}

/// A handler that outlasts its lease keeps the message, and blocks no other one.
pub async fn slow_worker(case: &Case) -> Result<()> {
    const LEASE_MS: u32 = 12_000;
    let mut config = with_stages(&["work"]);
    config.stages[0].lease_ms = LEASE_MS;
    let interface = case.declare("0", config).await?;
    case.client.consumer(&[&interface]).await?.ack_all();
    let producer = case.client.producer().await?;
    let mut worker = case.client.worker(&["work"], 2).await?;
    all_accepted(producer.send_many(&interface, 1)).await?;
    let slow = worker.next().await?;

    all_accepted(producer.send_many(&interface, 3)).await?;
    for _ in 0..3 {
        let fast = worker.next().await?;
        worker.answer(&fast, Outcome::complete());
    }
    poll(
        "slow_handlers_block_nothing",
        "the later reports",
        async || {
            let last = case.message(&interface, 4).await.ok()?;
            (last.status() == MessageStatus::Ready).then_some(())
        },
    )
    .await?;
    let message = poll("progress", "the first lease to pass", async || {
        let message = case.message(&interface, 1).await.ok()?;
        let has_passed = message.worked_on_ms > u64::from(LEASE_MS) + 1_000;
        (has_passed || was_lost(&message)).then_some(message)
    })
    .await?;
    require!(
        !was_lost(&message),
        "leases_are_extended",
        "the lease expired while the handler ran"
    );
    worker.answer(&slow, Outcome::complete());
    worker.complete_all();
    Ok(())
}

/// A worker that stops takes no new work, and reports what it has before it returns.
pub async fn drain_worker(case: &Case) -> Result<()> {
    let interface = case.declare("0", with_stages(&["work"])).await?;
    all_accepted(case.client.producer().await?.send_many(&interface, 10)).await?;
    let mut worker = case.client.worker(&["work"], 2).await?;
    let calls = [worker.next().await?, worker.next().await?];

    let mut stopped = pin!(worker.actor.begin_stop());
    let is_draining = tokio::select! {
        biased;
        reply = &mut stopped => reply.map(|_| false)?,
        listed = case.worker_when("the worker to drain", |it| it.draining) => listed?.draining,
    };
    require!(
        is_draining,
        "drain_finishes_work",
        "the worker stopped while its handlers ran"
    );
    for call in &calls {
        worker.answer(call, Outcome::complete());
    }
    let reply = wait("stop_returns", "the worker to stop", stopped).await??;
    reply.succeeded("stop_returns")?;
    for call in &calls {
        let message = case.message(&interface, call.sequence).await?;
        require!(
            message.status() == MessageStatus::Ready && !was_lost(&message),
            "drain_finishes_work",
            "after the drain, sequence {} has the events {:?}",
            call.sequence,
            message.events
        );
    }
    case.client.worker(&["work"], 8).await?.complete_all();
    case.client.consumer(&[&interface]).await?.ack_all();
    Ok(())
}
