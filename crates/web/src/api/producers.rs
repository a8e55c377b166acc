//! A pool of producers, each with an ingest stream to the cluster. Requests with the same token share a producer, so
//! that sending a message does not need a new connection.

use std::time::Duration;

use ordo_client::{OnRefusal, Producer, Secret};
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use tokio::time::Instant;

use super::caller::Caller;

/// Maximum number of pooled producers. While the pool is full, a request with a new token gets a producer that is not
/// pooled.
const PRODUCERS_MAX: usize = 128;
/// A producer that has been idle for this long is evicted from the pool when the next request arrives.
const IDLE_MAX: Duration = Duration::from_secs(300);

#[derive(Default)]
pub(super) struct ProducerPool(Mutex<Vec<PooledProducer>>);

struct PooledProducer {
    token_hash: [u8; 32],
    producer: Producer,
    used_at: Instant,
}

impl ProducerPool {
    pub(super) fn get_or_start(&self, caller: &Caller) -> Producer {
        let token_hash = token_hash(caller);
        let now = Instant::now();
        let mut all = self.0.lock();
        all.retain(|kept| now.duration_since(kept.used_at) < IDLE_MAX);
        if let Some(kept) = all.iter_mut().find(|kept| kept.token_hash == token_hash) {
            kept.used_at = now;
            return kept.producer.clone();
        }
        let builder = caller.cluster.producer().on_refusal(OnRefusal::GiveUp);
        let builder = builder.give_up_after(caller.app.config.timeout);
        let producer = builder.start().expect("the default queue size is valid");
        if all.len() < PRODUCERS_MAX {
            all.push(PooledProducer {
                token_hash,
                producer: producer.clone(),
                used_at: now,
            });
        }
        producer
    }

    /// Removes the caller's producer from the pool. The producer's stream closes once the messages in flight are
    /// answered.
    ///
    /// Evicting after a failure keeps invalid tokens from filling the pool. It also keeps invalid interface names from
    /// accumulating in a producer, which remembers every interface that it has seen.
    pub(super) fn evict(&self, caller: &Caller) {
        let token_hash = token_hash(caller);
        self.0.lock().retain(|kept| kept.token_hash != token_hash);
    }
}

fn token_hash(caller: &Caller) -> [u8; 32] {
    Sha256::digest(caller.token.as_ref().map_or("", Secret::expose)).into()
}
