//! Reads the positions that a receiver has stored, before subscribing and whenever the leader queries them.

use super::subscription_state::SubscriptionState;
use super::{ConsumerShared, Position};
use crate::uuid_of;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use ordo_wire::v1::{PositionQuery, StoredPosition};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of concurrent reads of one store for new subscriptions, thousands of which can start at once.
const READS_MAX: usize = 16;
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(100);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(5);
const FAILURE_LOGGED_EVERY: Duration = Duration::from_secs(60);

type Positions = BTreeMap<String, Position>;
type PositionsFuture = BoxFuture<'static, Result<Positions, String>>;

/// Reads the positions that a receiver stores with its own data, for
/// [`SubscribeTo::position_store`](super::SubscribeTo::position_store). Clones refer to the same store.
#[derive(Clone)]
pub struct PositionStore(Arc<PositionStoreInner>);

struct PositionStoreInner {
    read: Box<dyn Fn(String, Vec<String>) -> PositionsFuture + Send + Sync>,
    read_permits: Semaphore,
    logged_at: Mutex<Option<Instant>>,
}

impl PositionStore {
    /// Creates a store from a function that reads the receiver's positions.
    ///
    /// `read` gets a destination name and up to 500 interface names. The function must return the committed positions
    /// by interface name, omitting interfaces that have none, and must not use a cache or a replica, whose lag would
    /// look like data loss. If a read fails or takes more than 30 s, the error is logged and the read is retried later.
    #[must_use]
    pub fn new<F, E>(read: impl Fn(String, Vec<String>) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<BTreeMap<String, Position>, E>> + Send + 'static,
        E: fmt::Display + 'static,
    {
        let read = move |destination: String, interfaces: Vec<String>| -> PositionsFuture {
            let reading = read(destination, interfaces);
            Box::pin(reading.map(|result| result.map_err(|error| error.to_string())))
        };
        Self(Arc::new(PositionStoreInner {
            read: Box::new(read),
            read_permits: Semaphore::new(READS_MAX),
            logged_at: Mutex::default(),
        }))
    }

    /// Reads the positions of `interfaces` for one destination. Logs the cause and returns `None` if the read fails,
    /// panics or times out.
    async fn read(&self, destination: &str, interfaces: Vec<String>) -> Option<Positions> {
        let reading = async { (self.0.read)(destination.to_owned(), interfaces).await };
        let error = match timeout(READ_TIMEOUT, AssertUnwindSafe(reading).catch_unwind()).await {
            Ok(Ok(Ok(positions))) => return Some(positions),
            Ok(Ok(Err(error))) => error,
            Ok(Err(_)) => "the store panicked".to_owned(),
            Err(_) => format!("no result within {READ_TIMEOUT:?}"),
        };
        let mut logged_at = self.0.logged_at.lock();
        if logged_at.is_none_or(|at| at.elapsed() >= FAILURE_LOGGED_EVERY) {
            *logged_at = Some(Instant::now());
            tracing::warn!(destination, error, "cannot read stored positions; retrying");
        }
        None
    }

    /// Reads a new subscription's position from this store, retrying with backoff, and then passes the subscription to
    /// the consumer's task.
    pub(super) async fn subscribe(
        self,
        subscription: Arc<SubscriptionState>,
        shared: Arc<ConsumerShared>,
    ) {
        let to = &subscription.to;
        let mut pause = RETRY_PAUSE_MIN;
        let positions = loop {
            let turn = self.0.read_permits.acquire().await;
            if shared.is_closing() || subscription.state().dropped {
                return;
            }
            let interfaces = vec![to.interface.clone()];
            if let Some(positions) = self.read(to.destination_name(), interfaces).await {
                break positions;
            }
            drop(turn);
            sleep(pause).await;
            pause = RETRY_PAUSE_MAX.min(2 * pause);
        };
        subscription.state().position_before_restore = None;
        subscription.state().handled = positions.get(&to.interface).copied();
        // No frame has shown the failed reads to the `CheckSchedule`.
        shared.requests().check_positions |= pause > RETRY_PAUSE_MIN;
        shared.requests().subscribe.push(subscription);
        shared.wake_task.notify_one();
    }
}

impl fmt::Debug for PositionStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PositionStore").finish_non_exhaustive()
    }
}

/// The leader's position queries for one store and destination, which are answered with a single read.
struct PositionQueryBatch {
    store: PositionStore,
    destination: String,
    /// For each query, its index in the leader's list and the interface name.
    queries: Vec<(usize, String)>,
}

impl PositionQueryBatch {
    /// Reads the store, and returns each query's index with its response. The result is empty if the store cannot be
    /// read.
    async fn read(self) -> Vec<(usize, StoredPosition)> {
        let interfaces: Vec<_> = self.queries.iter().map(|query| query.1.clone()).collect();
        let Some(positions) = self.store.read(&self.destination, interfaces).await else {
            return Vec::new();
        };
        self.queries
            .into_iter()
            .map(|(index, interface)| (index, known(positions.get(&interface).copied())))
            .collect()
    }
}

fn known(position: Option<Position>) -> StoredPosition {
    StoredPosition {
        position: position.map(Position::to_wire),
        is_unknown: false,
    }
}

/// Answers the leader's position queries, in order. Each position comes from the subscription's store or, without a
/// store, from the consumer's memory.
pub(super) fn answer(
    queries: Vec<PositionQuery>,
    subscriptions: &BTreeMap<u32, Arc<SubscriptionState>>,
    shared: &ConsumerShared,
) -> BoxFuture<'static, Vec<StoredPosition>> {
    let unknown = StoredPosition {
        position: None,
        is_unknown: true,
    };
    let mut answers = vec![unknown; queries.len()];
    let mut batches: Vec<PositionQueryBatch> = Vec::new();
    let mut is_memory_current = false;
    for (index, query) in queries.into_iter().enumerate() {
        let Some(subscription) = subscriptions.get(&query.subscription) else {
            continue;
        };
        let destination = subscription.to.destination_name();
        let Some(store) = &subscription.to.store else {
            if !std::mem::replace(&mut is_memory_current, true) {
                subscriptions
                    .values()
                    .for_each(|live| shared.remember_position(live));
            }
            answers[index] = known(shared.idle().get(destination, uuid_of(&query.interface_id)));
            continue;
        };
        let fits = |batch: &PositionQueryBatch| {
            Arc::ptr_eq(&batch.store.0, &store.0) && batch.destination == destination
        };
        match batches.iter().position(fits) {
            Some(batch) => batches[batch].queries.push((index, query.interface)),
            None => batches.push(PositionQueryBatch {
                store: store.clone(),
                destination: destination.to_owned(),
                queries: vec![(index, query.interface)],
            }),
        }
    }
    let reads = join_all(batches.into_iter().map(PositionQueryBatch::read));
    Box::pin(async move {
        for (index, answer) in reads.await.into_iter().flatten() {
            answers[index] = answer;
        }
        answers
    })
}
