//! Interfaces that come and go under a prefix, whose owner and standby store positions in one database.
//!
//! Each clinic gets a few messages, with pauses in which it may become idle, and must not be held meanwhile. Then the
//! database loses its position, which must hold it without another message. Histories do not tell of clinics.

use crate::run::Notes;
use ordo_client::proto::{Interface, InterfaceConfig};
use ordo_client::{
    Admin, Answer, Cluster, Delivery, Message, Position, PositionStore, Producer, SubscribeTo,
};
use rand::RngExt;
use rand::rngs::StdRng;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// Counts the clinics that were held after their loss.
pub const LOSSES_FOUND: &str = "losses found on quiet interfaces";
const PREFIX: &str = "clinic/";
const MESSAGES: u32 = 3;
const IDLE_AFTER: Duration = Duration::from_secs(1);
const PAUSE_MS_MAX: u64 = 3_000;
/// Age of the positions that a read returns, so that acknowledgments can overtake them.
const READ_TIME: Duration = Duration::from_millis(300);
const AGAIN: Duration = Duration::from_millis(200);
/// Time limit for each step once there are no more faults.
const STEP_WITHIN: Duration = Duration::from_secs(90);

/// The receiver's database, which outlives its consumers.
#[derive(Default)]
pub struct Database {
    positions: Mutex<BTreeMap<String, Position>>,
    /// The interfaces whose positions can no longer be found.
    lost: watch::Sender<BTreeSet<String>>,
}

impl Database {
    fn positions(&self) -> MutexGuard<'_, BTreeMap<String, Position>> {
        self.positions
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    fn store(&self, delivery: &Delivery) {
        let mut positions = self.positions();
        let stored = positions
            .entry(delivery.interface().to_owned())
            .or_insert(delivery.position());
        stored.sequence = stored.sequence.max(delivery.sequence());
    }

    async fn read(
        self: Arc<Self>,
        interfaces: Vec<String>,
    ) -> Result<BTreeMap<String, Position>, Infallible> {
        let mut found = self.positions().clone();
        found.retain(|name, _| interfaces.contains(name) && !self.lost.borrow().contains(name));
        sleep(READ_TIME).await;
        Ok(found)
    }
}

/// Serves all clinics or stands by, for ever.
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

/// Opens and closes one clinic after another, until `ending`.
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
        match clinic.live(&producer, database, &mut random).await {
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
    /// An error is the name of the check that has failed.
    async fn live(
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
        // If this fails, a held interface stays under the prefix.
        let _ = self.admin.delete_interface(name, true).await;
        Ok(())
    }

    /// Returns `None` if it takes too long after the end of the faults.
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
