//! The disaster drill's receiver, which deduplicates by storing each message's position together with the message.

use std::collections::BTreeMap;
use std::convert::Infallible;

use ordo_client::{Cluster, Delivery, Position, PositionStore, SubscribeTo};
use tokio::sync::watch;

use super::RETRY_PAUSE;
use super::event::{DrillJournal, InterfaceEvent};
use crate::name::{Digest, Name};

/// Receives and acknowledges deliveries forever. Resubscribes with the stored position whenever the cluster ends the
/// subscription or `restarts` signals.
pub(super) async fn receive(
    cluster: Cluster,
    journal: DrillJournal,
    interface: Name,
    mut restarts: Option<watch::Receiver<()>>,
) {
    let (position, stored) = watch::channel(None::<Position>);
    let positions = PositionStore::new(move |_, interfaces: Vec<String>| {
        let last = *stored.borrow();
        let found: BTreeMap<_, _> = interfaces.into_iter().zip(last).collect();
        std::future::ready(Ok::<_, Infallible>(found))
    });
    loop {
        let consumer = cluster.consumer().name("drill").start();
        let consumer = consumer.expect("the name is short enough");
        let to = SubscribeTo::interface(&*interface).position_store(positions.clone());
        let mut subscription = consumer.subscribe(to);
        loop {
            let next = tokio::select! {
                biased;
                Some(()) = async { restarts.as_mut()?.changed().await.ok() } => break,
                next = subscription.next() => next,
            };
            let Some(Ok(delivery)) = next else { break };
            position.send_modify(|last| journal.record(&interface, store(&delivery, last)));
            delivery.ack();
        }
        drop(subscription);
        consumer.close().await;
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

/// Advances the stored position `last` unless the delivery is a repeat, and returns the event to record. A delivery
/// from another incarnation is never a repeat, because sequences are not comparable across incarnations.
fn store(delivery: &Delivery, last: &mut Option<Position>) -> InterfaceEvent {
    let position = delivery.position();
    let is_repeat = last.is_some_and(|last| {
        last.incarnation == position.incarnation && last.sequence >= position.sequence
    });
    if !is_repeat {
        *last = Some(position);
    }
    InterfaceEvent::Delivered {
        message_id: delivery.message_id(),
        incarnation: position.incarnation,
        sequence: position.sequence,
        epoch: delivery.epoch(),
        digest: Digest::of(delivery.payload()),
        stored: !is_repeat,
    }
}
