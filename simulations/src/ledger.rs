//! A client that keeps its own record of which messages were acknowledged, and which it has received.

use crate::bugs::{self, Bug};
use crate::canary::NAME;
use crate::run::Notes;
use crate::workload::Clients;
use crate::{network, replayer};
use ordo_client::proto::{InterfaceConfig, ReleaseInterfacesRequest};
use ordo_client::{Answer, Cluster, Delivery, Message};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::future::pending;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::sleep;
use turmoil::Sim;

const PAYLOAD_BYTES: usize = 600;
const AGAIN: Duration = Duration::from_millis(200);

/// The client's record, which outlives its restarts, and what it is to do.
#[derive(Default)]
pub struct Ledger {
    hosts: Vec<String>,
    sent: Cell<u64>,
    pub acknowledged: RefCell<BTreeSet<u64>>,
    received: RefCell<BTreeSet<u64>>,
    pub is_paused: Cell<bool>,
    /// Takes effect when the client starts.
    pub receives: Cell<bool>,
    /// Likewise. With it, the client also runs the producers of [`replayer`].
    pub replays: Cell<bool>,
    pub replayed_passes: Cell<u64>,
}

impl Clients for Rc<Ledger> {
    fn hosts(&self) -> &[String] {
        &self.hosts
    }
}

/// The beginning of a message's payload.
pub fn label(number: u64) -> String {
    format!("order {number} ")
}

impl Ledger {
    /// Starts the client, which sends a message at each `pace`.
    pub fn begin(
        sim: &mut Sim<'_>,
        nodes: Vec<String>,
        pace: Duration,
        seed: u64,
        notes: Notes,
    ) -> Rc<Self> {
        let ledger = Rc::new(Self {
            hosts: vec![NAME.to_owned()],
            ..Self::default()
        });
        let shared = Rc::clone(&ledger);
        sim.host(NAME, move || {
            let ledger = Rc::clone(&shared);
            let nodes = nodes.clone();
            let notes = notes.clone();
            async move {
                // The seed also gives the message ids, which must differ between starts.
                let cluster = network::cluster(&nodes, seed ^ ledger.sent.get(), None);
                prepare(&cluster, NAME).await;
                if ledger.replays.get() {
                    let cluster = cluster.clone();
                    let ledger = Rc::clone(&ledger);
                    tokio::task::spawn_local(async move {
                        prepare(&cluster, replayer::INTERFACE).await;
                        replayer::run(&cluster, &ledger.replayed_passes, &notes).await;
                    });
                }
                tokio::join!(ledger.send(&cluster, pace), ledger.receive(&cluster));
                pending().await
            }
        });
        ledger
    }

    /// The messages that were acknowledged and have not arrived.
    pub fn missing(&self) -> BTreeSet<u64> {
        &*self.acknowledged.borrow() - &*self.received.borrow()
    }

    async fn send(self: &Rc<Self>, cluster: &Cluster, pace: Duration) {
        let producer = cluster.producer().start().expect("it has no settings");
        loop {
            sleep(pace).await;
            if self.is_paused.get() {
                continue;
            }
            self.sent.update(|sent| sent + 1);
            let number = self.sent.get();
            let message = Message::new(format!("{:PAYLOAD_BYTES$}", label(number)));
            let Ok(receipt) = producer.enqueue(NAME, message).await else {
                continue;
            };
            let ledger = Rc::clone(self);
            tokio::task::spawn_local(async move {
                if receipt.await.is_ok() {
                    ledger.acknowledged.borrow_mut().insert(number);
                }
            });
        }
    }

    async fn receive(&self, cluster: &Cluster) {
        if !self.receives.get() {
            return;
        }
        let consumer = cluster.consumer().start().expect("it has no settings");
        let receiving = consumer.run([NAME], async |delivery: &Delivery| {
            let number = delivery.message().and_then(|message| {
                let text = str::from_utf8(&message.payload).ok()?;
                text.split(' ').nth(1)?.parse::<u64>().ok()
            });
            self.received.borrow_mut().extend(number);
            Answer::Ack
        });
        receiving.await.expect("the interface is never deleted");
    }
}

/// Creates the interface, or ends its restore holds.
async fn prepare(cluster: &Cluster, name: &str) {
    let admin = cluster.admin();
    let release = ReleaseInterfacesRequest {
        name: name.to_owned(),
        ingest: true,
        delivery: true,
        ..Default::default()
    };
    let mut config = InterfaceConfig::default();
    if bugs::has(Bug::IdsNotStored) {
        config.dedup_messages = ordo_core::limits::DEDUP_MESSAGES_DEFAULT - 1;
    }
    while admin.release_interfaces(release.clone()).await.is_err() {
        // The next release shows whether it exists.
        let _ = admin.create_interface(name, config.clone()).await;
        sleep(AGAIN).await;
    }
}
