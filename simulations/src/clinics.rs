//! Tests prefix subscriptions with short-lived interfaces, called clinics. The prefix's owner and a standby consumer
//! store their positions in one database.
//!
//! Each clinic gets a few messages, with pauses in which it may become idle, and must not be held during that time.
//! Then the database loses the clinic's position, which must cause a hold without any further message. Clinics are not
//! recorded in the run's history.

use crate::run::Notes;
use ordo_client::proto::{Interface, InterfaceConfig};
use ordo_client::{
    Admin, Answer, Cluster, Delivery, Message, Position, PositionStore, Producer, SubscribeTo,
};
use parking_lot::Mutex;
use rand::RngExt;
use rand::rngs::StdRng;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// The name of the counter for the clinics' interfaces that were correctly held after the receiver's database lost
/// their position.
pub const LOSSES_FOUND: &str = "losses found on quiet interfaces";
const PREFIX: &str = "clinic/";
const MESSAGES: u32 = 3;
const IDLE_AFTER: Duration = Duration::from_secs(1);
const PAUSE_MS_MAX: u64 = 3_000;
/// The latency of a database read. The returned positions are this much out of date, so acknowledgments can overtake
/// them.
const READ_TIME: Duration = Duration::from_millis(300);
const AGAIN: Duration = Duration::from_millis(200);
/// The time limit for each step in the lifecycle of a test interface (a clinic), counted once the faults have ended.
const STEP_WITHIN: Duration = Duration::from_secs(90);

/// The receiver's simulated database of positions, which survives crashes of the consumers.
#[derive(Default)]
pub struct Database {
    positions: Mutex<BTreeMap<String, Position>>,
    /// The names of the interfaces whose positions the database has lost.
    lost: watch::Sender<BTreeSet<String>>,
}

impl Database {
    fn store(&self, delivery: &Delivery) {
        let mut positions = self.positions.lock();
        let stored = positions
            .entry(delivery.interface().to_owned())
            .or_insert(delivery.position());
        stored.sequence = stored.sequence.max(delivery.sequence());
    }

    async fn read(
        self: Arc<Self>,
        interfaces: Vec<String>,
    ) -> Result<BTreeMap<String, Position>, Infallible> {
        let mut found = self.positions.lock().clone();
        found.retain(|name, _| interfaces.contains(name) && !self.lost.borrow().contains(name));
        sleep(READ_TIME).await;
        Ok(found)
    }
}

/// Runs forever a consumer that subscribes to the name prefix of the test's interfaces (clinics), as either the
/// prefix's owner or its standby.
pub async fn receive(cluster: Cluster, database: Arc<Database>) {
    let consumer = cluster.consumer().start().expect("it has no settings");
    let mut losses = database.lost.subscribe();
    let shared = Arc::clone(&database);
    let store = PositionStore::new(move |_, interfaces| Arc::clone(&shared).read(interfaces));
    let to = SubscribeTo::prefix(PREFIX)
        .idle_after(IDLE_AFTER)
        .position_store(store);
    let receiving = consumer.run([to], async |delivery: &Delivery| {
        database.store(delivery);
        Answer::Ack
    });
    let reconnecting = async {
        while losses.changed().await.is_ok() {
            consumer.check_positions();
        }
    };
    tokio::select! {
        biased;
        () = reconnecting => {}
        ended = receiving => ended.expect("a deleted interface does not end its prefix"),
    }
}

/// Creates, tests and deletes one short-lived interface (a clinic) after another, until `ending` is cancelled.
pub async fn open_and_close(
    cluster: Cluster,
    database: &Database,
    mut random: StdRng,
    ending: &CancellationToken,
    notes: &Notes,
) {
    let producer = cluster.producer().start().expect("it has no settings");
    while !ending.is_cancelled() {
        let clinic = Clinic {
            name: format!("{PREFIX}{}", random.random::<u32>()),
            admin: cluster.admin(),
            ending,
        };
        match clinic.run_lifecycle(&producer, database, &mut random).await {
            Ok(()) => notes.count(LOSSES_FOUND),
            Err(check) => return notes.violation(check, &clinic.name),
        }
    }
}

struct Clinic<'a> {
    name: String,
    admin: Admin,
    ending: &'a CancellationToken,
}

impl Clinic<'_> {
    /// Runs one clinic's lifecycle: creates the interface, sends messages, loses the position, waits for the hold, and
    /// deletes the interface. On failure, returns the name of the violated check.
    async fn run_lifecycle(
        &self,
        producer: &Producer,
        database: &Database,
        random: &mut StdRng,
    ) -> Result<(), &'static str> {
        let name = self.name.as_str();
        while self.admin.get_interface(name).await.is_err() {
            let _ = self
                .admin
                .create_interface(name, InterfaceConfig::default())
                .await;
            sleep(AGAIN).await;
        }
        for _ in 0..MESSAGES {
            while producer.send(name, Message::new("an order")).await.is_err() {
                sleep(AGAIN).await;
            }
            sleep(Duration::from_millis(random.random_range(0..PAUSE_MS_MAX))).await;
            let served = self.wait_until(|it| {
                is_behind(it) || it.destinations[0].checkpoint == it.last_sequence
            });
            if is_behind(&served.await.ok_or("prefixes_are_served")?) {
                return Err("only_losses_hold");
            }
        }
        database
            .lost
            .send_if_modified(|lost| lost.insert(name.to_owned()));
        self.wait_until(is_behind)
            .await
            .ok_or("quiet_losses_are_found")?;
        // Ignore errors: a failed deletion only leaves a held interface under the prefix.
        let _ = self.admin.delete_interface(name, true).await;
        Ok(())
    }

    /// Polls the clinic's interface until `is_reached` is true. Returns `None` if that takes more than `STEP_WITHIN`
    /// after the end of the faults.
    async fn wait_until(&self, is_reached: fn(&Interface) -> bool) -> Option<Interface> {
        let reached = async {
            loop {
                match self.admin.get_interface(&self.name).await {
                    Ok(interface) if is_reached(&interface) => return interface,
                    _ => sleep(AGAIN).await,
                }
            }
        };
        let too_late = async {
            self.ending.cancelled().await;
            sleep(STEP_WITHIN).await;
        };
        tokio::select! {
            biased;
            interface = reached => Some(interface),
            () = too_late => None,
        }
    }
}

fn is_behind(interface: &Interface) -> bool {
    interface.destinations[0].behind.is_some()
}
