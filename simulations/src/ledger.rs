//! The ledger client, which keeps its own record of the messages that were acknowledged and of those that were
//! received.

use crate::bugs::{self, Bug};
use crate::canary::NAME;
use crate::run::Notes;
use crate::workload::ScenarioClients;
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

/// State shared between the ledger client and the scenario: the client's record, which survives restarts, and its
/// settings.
#[derive(Default)]
pub struct Ledger {
    hosts: Vec<String>,
    sent: Cell<u64>,
    pub acknowledged: RefCell<BTreeSet<u64>>,
    received: RefCell<BTreeSet<u64>>,
    pub is_paused: Cell<bool>,
    /// Whether the client also consumes messages. Read each time the client starts.
    pub receives: Cell<bool>,
    /// Whether the client also runs the producers of [`replayer`]. Read each time the client starts.
    pub replays: Cell<bool>,
    pub replayed_passes: Cell<u64>,
}

impl ScenarioClients for Rc<Ledger> {
    fn hosts(&self) -> &[String] {
        &self.hosts
    }
}

/// Returns the text with which the payload of message `number` begins.
pub fn label(number: u64) -> String {
    format!("order {number} ")
}

impl Ledger {
    /// Starts the ledger client, which sends one message per `pace`.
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
                // The client derives message ids from the seed, so vary the seed between restarts.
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

    /// Returns the numbers of the messages that were acknowledged but have not been received.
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

/// Creates the interface if it does not exist, and ends any restore holds on it.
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
        // Ignore errors: the next `release_interfaces` call shows whether the interface exists.
        let _ = admin.create_interface(name, config.clone()).await;
        sleep(AGAIN).await;
    }
}
