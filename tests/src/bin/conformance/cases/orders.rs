//! Orders that are built from parts.

use crate::actors::send_result;
use crate::calls::order_digest;
use crate::case::{Case, require, with_stages};
use crate::protocol::{Command, Item, Order, WorkerSettings};
use anyhow::Result;
use ordo_client::{Reason, Uuid};
use ordo_oracle::EventBody;

/// An order becomes one message with each item once, however often its calls are repeated.
pub async fn orders(case: &Case) -> Result<()> {
    let interface = case.declare("0", with_stages(&["work"])).await?;
    let driver = &case.client.driver;
    let log = case.client.log();
    let settings = WorkerSettings {
        stages: vec!["work".to_owned()],
        prefix: case.prefix.clone(),
        concurrency: 1,
        items: true,
    };
    case.client.worker_with(settings).await?.complete_all();
    case.client.consumer(&[&interface]).await?.ack_all();
    let new_order = || Order {
        client: case.client.name.clone(),
        interface: interface.clone(),
        order_id: Uuid::new_v4(),
    };
    let item = |key: &str, payload: &str| Item {
        key: key.to_owned(),
        payload: payload.to_owned(),
    };
    let add = |order: &Order, items: &[Item]| Command::AddItems {
        order: order.clone(),
        items: items.to_vec(),
    };
    // They are short, so that the encoded order is valid UTF-8.
    let items = [item("c", "sodium"), item("a", "urea"), item("b", "iron")];

    let abandoned = new_order();
    driver.ok(Command::BeginOrder(abandoned.clone())).await?;
    driver.ok(add(&abandoned, &items)).await?;
    driver.ok(Command::AbandonOrder(abandoned.clone())).await?;
    let late = driver.call(add(&abandoned, &items)).await?;
    late.refused(Reason::UnknownOrder)?;

    let order = new_order();
    let message_id = order.order_id;
    let digest = order_digest(&items);
    log.record(EventBody::Order {
        interface: interface.as_str().into(),
        message_id,
        digest,
    });
    for part in [&items[..2], &items[1..]] {
        driver.ok(Command::BeginOrder(order.clone())).await?;
        driver.ok(add(&order, part)).await?;
    }
    let conflicting = driver.call(add(&order, &[item("a", "other")])).await?;
    conflicting.refused(Reason::ConflictingItem)?;
    for _ in 0..2 {
        let call = log.next_call();
        log.record(EventBody::Send {
            call,
            interface: interface.as_str().into(),
            message_id,
            digest,
            order: None,
            numbered: None,
        });
        let order = order.clone();
        let count = items.len() as u64;
        let reply = driver.ok(Command::FinishOrder { order, count }).await?;
        let result = send_result(&reply)?;
        log.record(EventBody::Sent { call, result });
        require!(
            reply.sequence == Some(1),
            "orders_are_whole",
            "the interface's only order got {reply:?}"
        );
    }
    Ok(())
}
