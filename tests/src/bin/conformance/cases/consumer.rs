//! Consumers and their grants.

use super::{has_event, long_reason};
use crate::actors::all_accepted;
use crate::case::{Case, require, wait, with_stages};
use crate::protocol::{Outcome, Position, Subscription};
use crate::site::MEMBERS;
use anyhow::Result;
use ordo_client::proto::{InterfaceConfig, MessageEventKind};
use ordo_client::{Reason, Uuid};
use rustix::process::Signal;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::sleep;

/// Every answer takes effect, and what was behind it comes again in order.
pub async fn consumer_answers(case: &Case) -> Result<()> {
    let interface = case.declare("0", with_stages(&[])).await?;
    all_accepted(case.client.producer().await?.send_many(&interface, 10)).await?;
    let mut seen = BTreeSet::new();
    let consumer = case.client.consumer(&[&interface]).await?;
    consumer.serve(move |delivery| {
        let sequence = delivery.position.sequence;
        Ok(match (sequence, seen.insert(sequence)) {
            (3, _) if delivery.attempts == 0 => Outcome::Retry {
                after_ms: Some(20),
                reason: long_reason(),
            },
            (5, _) => Outcome::Reject {
                reason: "rejected".to_owned(),
            },
            (7, true) => Outcome::Unavailable {
                after_ms: 20,
                reason: "unavailable".to_owned(),
            },
            (7, false) => {
                require!(
                    delivery.attempts == 0,
                    "outcomes_take_effect",
                    "`unavailable` has cost an attempt"
                );
                Outcome::Ack
            }
            _ => Outcome::Ack,
        })
    });
    case.acknowledged(&interface, 10).await?;
    for (sequence, kind, reason) in [
        (3, MessageEventKind::DeliveryRetried, "long: €"),
        (5, MessageEventKind::DeliveryRejected, "rejected"),
    ] {
        has_event(&case.message(&interface, sequence).await?, kind, reason)?;
    }

    let unknown = format!("{}unknown", case.prefix);
    let error = case.client.consumer(&[&unknown]).await?.error().await?;
    require!(
        error.reason() == Reason::UnknownInterface.as_str_name(),
        "failures_are_reported",
        "a subscription to an unknown interface ended with: {error}"
    );
    Ok(())
}

/// An exception that any message would get counts no attempt, unlike one that says nothing. Its text stays private.
pub async fn consumer_outages(case: &Case) -> Result<()> {
    let interface = case.declare("0", with_stages(&[])).await?;
    let kinds = [
        Some("refused"),
        Some("unknown_host"),
        Some("database_locked"),
        Some("wrapped"),
        None,
    ];
    all_accepted(case.client.producer().await?.send_many(&interface, 5)).await?;
    let mut consumer = case.client.consumer(&[&interface]).await?;
    for (sequence, kind) in (1..).zip(kinds) {
        let reason = "PRIVATE".to_owned();
        let (outcome, attempts) = match kind.map(str::to_owned) {
            Some(kind) => (Outcome::ThrowOutage { kind, reason }, 0),
            None => (Outcome::Throw { reason }, 1),
        };
        let first = consumer.next().await?;
        consumer.answer(&first, outcome);
        let again = consumer.next().await?;
        let state = &case.interface(&interface).await?.destinations[0];
        require!(
            again.position.sequence == sequence
                && again.attempts == attempts
                && !state.reason.contains("PRIVATE"),
            "outages_count_no_attempts",
            "after an exception of the kind {kind:?}: {state:?}"
        );
        consumer.answer(&again, Outcome::Ack);
    }
    case.acknowledged(&interface, 5).await?;
    Ok(())
}

/// A handler's rejection is marked as the application's own, so it needs no evidence that the receiver works.
pub async fn own_rejection(case: &Case) -> Result<()> {
    let interface = case.create("0", with_stages(&[])).await?;
    all_accepted(case.client.producer().await?.send_many(&interface, 1)).await?;
    let consumer = case.client.consumer(&[&interface]).await?;
    let mut is_first = true;
    consumer.serve(move |_| {
        require!(
            std::mem::take(&mut is_first),
            "own_rejections_are_believed",
            "a message was delivered again after its handler had rejected it"
        );
        Ok(Outcome::Reject {
            reason: "rejected".to_owned(),
        })
    });
    let state = case.acknowledged(&interface, 1).await?;
    require!(
        state.dead_letters == 1,
        "own_rejections_are_believed",
        "the rejection left no dead letter"
    );
    Ok(())
}

/// In a look-ahead the handler gets later messages while the checkpoint stays, and then the head again. None is
/// acknowledged unseen.
pub async fn look_ahead(case: &Case) -> Result<()> {
    let interface = case.create("0", with_stages(&[])).await?;
    all_accepted(case.client.producer().await?.send_many(&interface, 2)).await?;
    let mut consumer = case.client.consumer(&[&interface]).await?;
    let mut expect = async |sequence: u64, outcome: Outcome| -> Result<()> {
        let call = consumer.next().await?;
        require!(
            call.position.sequence == sequence,
            "look_ahead_reaches_the_handler",
            "expected sequence {sequence}, and got {}",
            call.position.sequence
        );
        consumer.answer(&call, outcome);
        Ok(())
    };
    for sequence in [1, 1, 1, 2] {
        expect(sequence, retry()).await?;
    }
    for sequence in [1, 2] {
        expect(sequence, Outcome::Ack).await?;
    }
    all_accepted(case.client.producer().await?.send_many(&interface, 2)).await?;
    for sequence in [3, 3, 3] {
        expect(sequence, retry()).await?;
    }
    expect(4, Outcome::Ack).await?;
    case.acknowledged(&interface, 4).await?;
    let failed = case.message(&interface, 3).await?;
    has_event(&failed, MessageEventKind::DeliveryRejected, "")
}

fn retry() -> Outcome {
    Outcome::Retry {
        after_ms: Some(1),
        reason: "refused".to_owned(),
    }
}

/// A consumer's subscriptions share a circuit breaker, and so do consumers that name the same receiver. A message whose
/// attempt it has excused is handled again.
pub async fn breaker(case: &Case) -> Result<()> {
    let config = InterfaceConfig {
        breaker_failures: Some(2),
        ..with_stages(&[])
    };
    let producer = case.client.producer().await?;
    for (kind, receiver) in [("unnamed", None), ("named", Some(case.name.clone()))] {
        let first = case.create(&format!("{kind}/1"), config.clone()).await?;
        let second = case.create(&format!("{kind}/2"), config.clone()).await?;
        let to = |interface: &str| Subscription {
            receiver: receiver.clone(),
            ..Subscription::to(interface)
        };
        let mut subscriptions = vec![to(&first)];
        subscriptions.extend(receiver.is_none().then(|| to(&second)));
        let mut one = case.client.consumer_with(subscriptions).await?;
        all_accepted(producer.send_many(&first, 1)).await?;
        let call = one.next().await?;
        // The long pause keeps this message out of the way.
        let postponed = Outcome::Retry {
            after_ms: Some(3_600_000),
            reason: "refused".to_owned(),
        };
        one.answer(&call, postponed);
        case.interface_when(&first, "a failed attempt", |it| {
            it.destinations[0].attempts == 1
        })
        .await?;

        let mut other = match receiver {
            Some(_) => case.client.consumer_with(vec![to(&second)]).await?,
            None => one,
        };
        all_accepted(producer.send_many(&second, 2)).await?;
        let call = other.next().await?;
        other.answer(&call, retry());
        let again = other.next().await?;
        require!(
            again.position == call.position && again.attempts == 0,
            "receivers_share_a_breaker",
            "the second failure of the {kind} receiver was not excused"
        );
        other.answer(&again, Outcome::Ack);
        other.ack_all();
        case.acknowledged(&second, 2).await?;
    }
    Ok(())
}

/// Delivery starts after the position that the receiver has stored.
pub async fn position(case: &Case) -> Result<()> {
    let interface = case.create("0", with_stages(&[])).await?;
    all_accepted(case.client.producer().await?.send_many(&interface, 5)).await?;
    let stored = Position {
        interface_id: Uuid::from_slice(&case.interface(&interface).await?.interface_id)?,
        incarnation: 1,
        sequence: 3,
    };
    let subscription = Subscription {
        position: Some(stored),
        ..Subscription::to(&interface)
    };
    let received = case.client.consumer_with(vec![subscription]).await?;
    let received = received.ack_all();
    case.acknowledged(&interface, 5).await?;
    let first = received.borrow().first().map(|it| it.position);
    let expected = Position {
        sequence: 4,
        ..stored
    };
    require!(
        first == Some(expected),
        "position_is_presented",
        "expected {expected:?} first, and got {first:?}"
    );
    Ok(())
}

/// A slow handler blocks neither heartbeats nor other subscriptions, and the next delivery of its own waits for it.
pub async fn slow_consumer(case: &Case) -> Result<()> {
    // A grant without heartbeats ends after 6 s.
    const HANDLER_SECONDS: u32 = 7;
    let slow = case.declare("slow", with_stages(&[])).await?;
    let fast = case.declare("fast", with_stages(&[])).await?;
    let producer = case.client.producer().await?;
    all_accepted(producer.send_many(&slow, 3)).await?;
    let mut consumer = case.client.consumer(&[&slow, &fast]).await?;
    let call = consumer.next().await?;
    let standby = case.client.consumer(&[&slow]).await?;

    all_accepted(producer.send_many(&fast, 3)).await?;
    for _ in 0..3 {
        let other = consumer.next().await?;
        require!(
            other.interface == fast,
            "one_delivery_at_a_time",
            "sequence {} was started while the handler of sequence 1 ran",
            other.position.sequence
        );
        consumer.answer(&other, Outcome::Ack);
    }
    case.acknowledged(&fast, 3).await?;
    for _ in 0..HANDLER_SECONDS {
        sleep(Duration::from_secs(1)).await;
        // The oracle checks that the checkpoint has not moved.
        case.interface(&slow).await?;
    }
    require!(
        !call.aborted.is_cancelled() && standby.is_idle(),
        "slow_handlers_block_nothing",
        "the consumer lost its grant while a handler ran"
    );
    consumer.answer(&call, Outcome::Ack);
    consumer.ack_all();
    standby.ack_all();
    Ok(())
}

/// A consumer that stops finishes the delivery in flight, and returns its grant.
pub async fn drain_consumer(case: &Case) -> Result<()> {
    let interface = case.declare("0", with_stages(&[])).await?;
    all_accepted(case.client.producer().await?.send_many(&interface, 5)).await?;
    let mut consumer = case.client.consumer(&[&interface]).await?;
    let call = consumer.next().await?;
    let stopped = consumer.actor.begin_stop();
    // The round trip lets the driver begin to stop before the handler returns.
    case.client.get_interface(&interface).await?;
    consumer.answer(&call, Outcome::Ack);
    let received = consumer.ack_all();
    let reply = wait("stop_returns", "the consumer to stop", stopped).await??;
    reply.succeeded("stop_returns")?;

    // The leader confirms before the grant's end is committed. A later change is committed after it.
    case.declare("1", with_stages(&[])).await?;
    let state = case.interface(&interface).await?.destinations.remove(0);
    let handled = received
        .borrow()
        .last()
        .map_or(1, |it| it.position.sequence);
    require!(
        state.checkpoint == handled && state.holder.is_empty() && state.repeats == 0,
        "close_returns_the_grant",
        "after handling sequence {handled} and closing, the destination is {state:?}"
    );
    case.client.consumer(&[&interface]).await?.ack_all();
    Ok(())
}

/// A frozen consumer loses its grants. When it wakes, it aborts its handlers, starts none of its queued deliveries, and
/// waits in line.
pub async fn takeover(case: &Case) -> Result<()> {
    const COUNT: u64 = 5;
    let interfaces = [
        case.declare("0", with_stages(&[])).await?,
        case.declare("1", with_stages(&[])).await?,
    ];
    let interfaces = interfaces.each_ref().map(String::as_str);
    let producer = case.client.producer().await?;
    for interface in interfaces {
        all_accepted(producer.send_many(interface, COUNT as usize)).await?;
    }
    let client = case.client_in_new_driver().await?;
    let mut frozen = client.consumer(&interfaces).await?;
    // Both handlers wait for the suite, so the freeze cannot fall between the library's check and a call.
    let returning = frozen.next().await?;
    let waiting = frozen.next().await?;
    client.driver.signal(Signal::STOP)?;

    let successor = case.client.consumer(&interfaces).await?;
    let successor = successor.serve(|_| Ok(Outcome::Ack));
    for interface in interfaces {
        case.acknowledged(interface, COUNT).await?;
    }
    frozen.answer(&returning, Outcome::Ack);
    client.driver.signal(Signal::CONT)?;
    frozen.ack_all();
    let what = "the handler to be aborted";
    wait("grants_have_deadlines", what, waiting.aborted.cancelled()).await?;

    successor.stop().await?;
    for interface in interfaces {
        all_accepted(producer.send_many(interface, 2)).await?;
    }
    Ok(())
}

/// A consumer that receives nothing from the cluster aborts its handler by itself, and continues later.
pub async fn grant_deadline(case: &Case) -> Result<()> {
    let interface = case.declare("0", with_stages(&[])).await?;
    all_accepted(case.client.producer().await?.send_many(&interface, 3)).await?;
    let mut consumer = case.client.consumer(&[&interface]).await?;
    let call = consumer.next().await?;
    case.site.signal(0..MEMBERS, "STOP").await?;
    let what = "the handler to be aborted";
    wait("grants_have_deadlines", what, call.aborted.cancelled()).await?;
    sleep(Duration::from_millis(300)).await;
    require!(
        consumer.is_idle(),
        "grants_have_deadlines",
        "a delivery was started after the grant's deadline"
    );
    case.site.signal(0..MEMBERS, "CONT").await?;
    consumer.ack_all();
    Ok(())
}
