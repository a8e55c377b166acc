//! Producers on a healthy cluster.

use crate::actors::all_accepted;
use crate::case::{Case, require, with_stages};
use crate::protocol::{Message, OnRefusal, Outcome};
use anyhow::Result;
use ordo_client::Reason;
use ordo_client::proto::InterfaceConfig;

/// A permanent refusal reaches the caller with its reason, and does not affect the messages behind it.
pub async fn refusals(case: &Case) -> Result<()> {
    let small = InterfaceConfig {
        payload_bytes_max: 1_024,
        ..InterfaceConfig::default()
    };
    let paused = InterfaceConfig {
        paused: true,
        ..InterfaceConfig::default()
    };
    let small = case.declare("small", small).await?;
    let paused = case.declare("paused", paused).await?;
    case.client.consumer(&[&small]).await?.ack_all();
    let producer = case.client.producer().await?;

    let first = Message::new(&small, "first");
    producer.send(first.clone()).accepted().await?;
    let conflicting = Message {
        payload: "other".to_owned(),
        ..first.clone()
    };
    let too_large = producer.send(Message::new(&small, "x".repeat(1_025)));
    let conflicting = producer.repeat(conflicting);
    let repeated = producer.repeat(first);
    let behind = producer.send_many(&small, 3);
    too_large.reply().await?.refused(Reason::TooLarge)?;
    let conflicting = conflicting.reply().await?;
    conflicting.refused(Reason::ConflictingPayload)?;
    let repeated = repeated.accepted().await?;
    require!(
        (repeated.sequence, repeated.duplicate) == (Some(1), Some(true)),
        "duplicates_are_reported",
        "the repeat of sequence 1 got {repeated:?}"
    );
    all_accepted(behind).await?;

    let unknown = Message::new(&format!("{}unknown", case.prefix), "lost");
    let unknown = producer.send_unrecorded(unknown).await?;
    unknown.refused(Reason::UnknownInterface)?;

    let impatient = case.client.producer_with(OnRefusal::GiveUp).await?;
    let given_up = impatient.send(Message::new(&paused, "given up"));
    given_up.reply().await?.refused(Reason::Paused)?;
    all_accepted(impatient.send_many(&small, 1)).await?;
    Ok(())
}

/// Messages beyond a full window wait and keep their order, while other interfaces continue.
pub async fn back_pressure(case: &Case) -> Result<()> {
    const WINDOW: u32 = 8;
    let narrow = InterfaceConfig {
        window: WINDOW,
        ..with_stages(&["work"])
    };
    let narrow = case.declare("narrow", narrow).await?;
    let other = case.declare("other", with_stages(&[])).await?;
    case.client.consumer(&[&narrow, &other]).await?.ack_all();
    let producer = case.client.producer().await?;

    let mut sends = producer.send_many(&narrow, 30);
    case.interface_when(&narrow, "a full window", |it| {
        it.last_sequence >= WINDOW.into()
    })
    .await?;
    all_accepted(producer.send_many(&other, 5)).await?;
    sends.extend(producer.send_many(&narrow, 10));
    case.client.worker(&["work"], 2).await?.complete_all();
    all_accepted(sends).await?;
    Ok(())
}

/// Closing a producer sends what it has queued.
pub async fn drain_producer(case: &Case) -> Result<()> {
    const COUNT: usize = 50;
    let interface = case.declare("0", with_stages(&[])).await?;
    let producer = case.client.producer().await?;
    let sends = producer.send_many(&interface, COUNT);
    producer.actor.stop().await?;
    let accepted = case.interface(&interface).await?.last_sequence;
    require!(
        accepted == COUNT as u64,
        "close_sends_the_queue",
        "the producer closed with {accepted} of {COUNT} messages accepted"
    );
    all_accepted(sends).await?;
    case.client.consumer(&[&interface]).await?.ack_all();
    Ok(())
}

/// The largest payload, and an empty one behind it, pass producer, worker and consumer.
pub async fn large_payload(case: &Case) -> Result<()> {
    const BYTES: u32 = 16 << 20;
    let config = InterfaceConfig {
        payload_bytes_max: BYTES,
        ..with_stages(&["work"])
    };
    let interface = case.declare("0", config).await?;
    let worker = case.client.worker(&["work"], 2).await?;
    worker.serve(|work| {
        Ok(Outcome::complete_with(
            "z".repeat(work.contents.payload.len()),
        ))
    });
    let consumer = case.client.consumer(&[&interface]).await?;
    consumer.serve(|_| Ok(Outcome::Ack));
    let producer = case.client.producer().await?;
    let payloads = [
        "0123456789abcdef".repeat(BYTES as usize / 16),
        String::new(),
    ];
    let sends = payloads.map(|payload| producer.send(Message::new(&interface, payload)));
    all_accepted(sends.into()).await?;
    Ok(())
}
