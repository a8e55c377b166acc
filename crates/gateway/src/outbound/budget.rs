//! Bounds the connections of a prefix whose interfaces each have their own, so that senders and the cluster keep their
//! file descriptors. An interface that finds no permit gets that of the connection that has been idle for longest.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use crate::config::GatewayConfig;
use crate::gateway::StartError;

/// Descriptors for the cluster, the HTTP pages, DNS and files.
const RESERVED: usize = 256;

/// Takes the permit of a closed connection to the interface that waits for it.
pub(super) type Waiter = oneshot::Sender<OwnedSemaphorePermit>;

/// The size of each such prefix's budget. With the pools, they get at least a quarter of the descriptors.
pub(crate) fn connections_per_prefix(
    config: &GatewayConfig,
    limit: usize,
) -> Result<usize, StartError> {
    let mut reserved = RESERVED + config.listen.len() * config.inbound.connections;
    reserved += config
        .stage
        .iter()
        .map(|it| it.webhook.concurrency as usize)
        .sum::<usize>();
    let mut prefixes = 0;
    let mut pooled = 0;
    for send in &config.send {
        match (&send.webhook, send.prefix(), send.connections.pool_size()) {
            (Some(webhook), ..) => reserved += webhook.concurrency as usize,
            (None, None, _) => reserved += 1,
            (None, Some(_), Some(size)) => pooled += size,
            (None, Some(_), None) => prefixes += 1,
        }
    }
    let available = limit.saturating_sub(reserved).max(limit / 4);
    let left = available
        .checked_sub(pooled)
        .ok_or(StartError::Descriptors { pooled, available })?;
    Ok((left / prefixes.max(1)).max(1))
}

/// The permits for one prefix's connections.
pub(super) struct Budget {
    pub(super) size: usize,
    permits: Arc<Semaphore>,
    queues: Mutex<Queues>,
    evictions: [AtomicU64; 2],
}

#[derive(Default)]
struct Queues {
    waiters: VecDeque<Waiter>,
    /// Idle connections, by whether a reply is owed on them, and then longest idle first.
    idle: BTreeMap<(bool, u64), oneshot::Sender<Waiter>>,
    tickets: u64,
}

/// Removes a connection from the idle ones.
struct IdleGuard<'a>(&'a Budget, (bool, u64));

impl Drop for IdleGuard<'_> {
    fn drop(&mut self) {
        self.0.queues().idle.remove(&self.1);
    }
}

impl Budget {
    pub(super) fn new(size: usize) -> Self {
        Self {
            size,
            permits: Arc::new(Semaphore::new(size)),
            queues: Mutex::default(),
            evictions: Default::default(),
        }
    }

    /// Waits for the permit to open a connection.
    pub(super) async fn acquire(&self) -> OwnedSemaphorePermit {
        loop {
            if let Ok(permit) = Arc::clone(&self.permits).try_acquire_owned() {
                return permit;
            }
            let (waiter, handed) = oneshot::channel();
            self.update(|queues| queues.waiters.push_back(waiter));
            tokio::select! {
                Ok(permit) = Arc::clone(&self.permits).acquire_owned() => return permit,
                // It fails if the chosen connection got a message at the same moment.
                handed = handed => if let Ok(permit) = handed { return permit },
            }
        }
    }

    /// Counts a connection as idle until it has to be closed for another interface.
    pub(super) async fn eviction(&self, is_owed: bool) -> Waiter {
        let (evict, evicted) = oneshot::channel();
        let _idle = self.update(|queues| {
            queues.tickets += 1;
            let key = (is_owed, queues.tickets);
            queues.idle.insert(key, evict);
            IdleGuard(self, key)
        });
        evicted.await.expect("the sender stays until it is used")
    }

    /// Counts an eviction, and returns the number of those of its kind.
    pub(super) fn count_eviction(&self, is_owed: bool) -> u64 {
        self.evictions[usize::from(is_owed)].fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Changes the queues, and then pairs waiters with idle connections.
    fn update<T>(&self, change: impl FnOnce(&mut Queues) -> T) -> T {
        let queues = &mut *self.queues();
        let result = change(queues);
        while let Some(waiter) = queues.waiters.pop_front() {
            if waiter.is_closed() {
                continue;
            }
            // While most connections are busy, one that is owed no reply will soon be idle.
            let takes_owed = 2 * queues.idle.len() > self.size;
            let Some(oldest) = queues
                .idle
                .first_entry()
                .filter(|it| takes_owed || !it.key().0)
            else {
                queues.waiters.push_front(waiter);
                break;
            };
            let _ = oldest.remove().send(waiter);
        }
        result
    }

    fn queues(&self) -> MutexGuard<'_, Queues> {
        self.queues.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Connections, SendConfig};
    use futures_util::FutureExt;

    #[test]
    fn a_pool_beyond_the_descriptors_is_refused() {
        let mut config = GatewayConfig::default();
        config.send.push(SendConfig {
            interface: "*".to_owned(),
            connections: Connections::Pool(1 << 24),
            ..SendConfig::default()
        });
        assert!(connections_per_prefix(&config, 1_024).is_err());
    }

    #[tokio::test]
    async fn the_longest_idle_connection_goes_first_and_one_that_is_owed_a_reply_last() {
        let budget = Budget::new(4);
        let _permits = budget.permits.acquire_many(4).await;
        let mut idle =
            Vec::from_iter([true, false, false, true].map(|it| budget.eviction(it).boxed().fuse()));
        let evicted = |idle: &mut Vec<_>| {
            idle.iter_mut()
                .position(|it| FutureExt::now_or_never(it).is_some())
        };
        assert_eq!(evicted(&mut idle), None);
        let mut waiting = Vec::new();
        for expected in [Some(1), Some(2), None] {
            let mut acquire = budget.acquire().boxed();
            assert!((&mut acquire).now_or_never().is_none());
            waiting.push(acquire);
            assert_eq!(evicted(&mut idle), expected);
        }
        idle.insert(0, budget.eviction(true).boxed().fuse());
        assert_eq!(evicted(&mut idle), Some(1));
    }
}
