//! Consumers of a prefix, and receivers that store positions.

use crate::actors::{Actor, Events, Producer, all_accepted};
use crate::calls::Call;
use crate::case::{Case, poll, require, with_stages};
use crate::protocol::{Delivery, Outcome, Position, Subscription};
use anyhow::Result;
use ordo_client::Uuid;
use ordo_client::proto::{ClientKind, HoldConfirmation, ListClientsRequest};

type Consumer = Events<Call<Delivery>>;

/// The owner of a prefix gets a new interface, and can yield one. A standby gets nothing until the owner stops.
pub async fn prefix_owner(case: &Case) -> Result<()> {
    let first = case.declare("first", with_stages(&[])).await?;
    let yielded = case.declare("yielded", with_stages(&[])).await?;
    let producer = case.client.producer().await?;
    let to = || Subscription {
        yields: vec![yielded.clone()],
        ..Subscription::to_prefix(&case.prefix)
    };
    let mut owner = case.client.consumer_with(vec![to()]).await?;
    pass(case, &producer, &mut owner, &first, 1).await?;
    let mut standby = case.client.consumer_with(vec![to()]).await?;
    connected(case, &standby.actor).await?;

    let new = case.declare("new", with_stages(&[])).await?;
    pass(case, &producer, &mut owner, &new, 1).await?;
    let mut by_name = case.client.consumer(&[&yielded]).await?;
    pass(case, &producer, &mut by_name, &yielded, 1).await?;
    require!(
        standby.is_idle(),
        "one_owner_at_a_time",
        "the standby got a delivery"
    );
    owner.actor.stop().await?;
    pass(case, &producer, &mut standby, &new, 2).await
}

/// The owner presents the stored position before it gets anything. The idle end of a subscription is no error, and the
/// next offer is accepted.
pub async fn idle_destination(case: &Case) -> Result<()> {
    let interface = case.create("0", with_stages(&[])).await?;
    let producer = case.client.producer().await?;
    all_accepted(producer.send_many(&interface, 2)).await?;
    let stored = Position {
        interface_id: Uuid::from_slice(&case.interface(&interface).await?.interface_id)?,
        incarnation: 1,
        sequence: 2,
    };
    case.client
        .store()
        .positions
        .insert(interface.clone(), stored);
    let mut owner = with_store(case, Subscription::to_prefix(&case.prefix)).await?;
    case.acknowledged(&interface, 2).await?;
    pass(case, &producer, &mut owner, &interface, 3).await?;
    owner.actor.stop().await?;
    let vacant = case.interface_when(&interface, "no holder", |it| {
        it.destinations[0].holder.is_empty()
    });
    let epoch = vacant.await?.destinations[0].epoch;

    // A false alarm causes a grant without a delivery, which ends after a second whatever the library's idle time.
    case.client.store().is_empty_once = true;
    let mut owner = with_store(case, Subscription::to_prefix(&case.prefix)).await?;
    case.interface_when(&interface, "a grant", |it| it.destinations[0].epoch > epoch)
        .await?;
    // Only a relay or an idle destination confirms a hold.
    case.admin.hold_delivery(&interface, "", "test").await?;
    case.interface_when(&interface, "the idle end", |it| {
        it.destinations[0].hold_confirmation() == HoldConfirmation::Stopped
    })
    .await?;
    case.admin.end_delivery_hold(&interface, "", None).await?;
    pass(case, &producer, &mut owner, &interface, 4).await
}

/// A check of the positions finds the quiet interfaces whose position is lower than it was, or missing.
pub async fn lost_positions(case: &Case) -> Result<()> {
    let intact = case.create("intact", with_stages(&[])).await?;
    let lower = case.create("lower", with_stages(&[])).await?;
    let missing = case.create("missing", with_stages(&[])).await?;
    let producer = case.client.producer().await?;
    let mut owner = with_store(case, Subscription::to_prefix(&case.prefix)).await?;
    for interface in [&intact, &lower, &missing] {
        pass(case, &producer, &mut owner, interface, 1).await?;
    }
    let earlier = case.client.store().positions[&lower];
    pass(case, &producer, &mut owner, &lower, 2).await?;
    owner.actor.stop().await?;

    // For the next owner, all destinations are idle. It is asked for their positions when it starts.
    case.client.store().asked.clear();
    let mut owner = with_store(case, Subscription::to_prefix(&case.prefix)).await?;
    asked_for(case, 3).await?;
    case.client.store().positions.insert(lower.clone(), earlier);
    case.client.store().positions.remove(&missing);
    owner.actor.check_positions().await?;
    for (interface, lost) in [(&lower, 2), (&missing, 1)] {
        let held = case.interface_when(interface, "a hold", |it| {
            it.destinations[0].behind.is_some()
        });
        let behind = held
            .await?
            .destinations
            .remove(0)
            .behind
            .unwrap_or_default();
        require!(
            (behind.from_sequence, behind.through_sequence) == (lost, lost),
            "position_is_presented",
            "{interface} has lost sequence {lost}, but the hold is {behind:?}"
        );
    }
    pass(case, &producer, &mut owner, &intact, 2).await
}

/// A subscription waits for its first read of the store. Later, a store that cannot be read is not taken for an empty one.
pub async fn unreadable_store(case: &Case) -> Result<()> {
    let interface = case.create("0", with_stages(&[])).await?;
    let producer = case.client.producer().await?;
    case.client.store().is_unreadable = true;
    let mut consumer = with_store(case, Subscription::to(&interface)).await?;
    asked_for(case, 1).await?;
    let state = case.interface(&interface).await?.destinations.remove(0);
    require!(
        state.holder.is_empty(),
        "position_is_presented",
        "the consumer subscribed without reading its position"
    );
    case.client.store().is_unreadable = false;
    pass(case, &producer, &mut consumer, &interface, 1).await?;

    case.client.store().is_unreadable = true;
    case.client.store().asked.clear();
    consumer.actor.check_positions().await?;
    asked_for(case, 1).await?;
    // A hold would stop these.
    for sequence in 2..=4 {
        pass(case, &producer, &mut consumer, &interface, sequence).await?;
    }
    Ok(())
}

async fn with_store(case: &Case, mut to: Subscription) -> Result<Consumer> {
    to.has_store = true;
    case.client.consumer_with(vec![to]).await
}

/// Sends a message, which must be the consumer's next delivery. Stores its position, and acknowledges it.
async fn pass(
    case: &Case,
    producer: &Producer,
    consumer: &mut Consumer,
    interface: &str,
    sequence: u64,
) -> Result<()> {
    all_accepted(producer.send_many(interface, 1)).await?;
    let call = consumer.next().await?;
    require!(
        call.interface == interface && call.position.sequence == sequence,
        "offers_are_followed",
        "expected sequence {sequence} of {interface}, and got {} of {}",
        call.position.sequence,
        call.interface
    );
    case.client
        .store()
        .positions
        .insert(interface.to_owned(), call.position);
    consumer.answer(&call, Outcome::Ack);
    case.acknowledged(interface, sequence).await.map(drop)
}

/// Waits until the store has been asked for this many interfaces.
async fn asked_for(case: &Case, count: usize) -> Result<()> {
    poll("position_is_presented", "a read of the store", async || {
        (case.client.store().asked.len() >= count).then_some(())
    })
    .await
}

/// Waits until the leader lists a consumer.
async fn connected(case: &Case, consumer: &Actor) -> Result<()> {
    let request = ListClientsRequest {
        kind: ClientKind::Consumer.into(),
        ..Default::default()
    };
    poll("progress", "a consumer to subscribe", async || {
        let listed = case.admin.list_clients(request).await.ok()?;
        let mut clients = listed.clients.into_iter();
        clients.any(|it| it.name == consumer.name).then_some(())
    })
    .await
}
