//! The ingest streams to the cluster: one for each token, shared by its requests, so that a message costs no connection.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ordo_client::{OnRefusal, Producer, Secret};
use sha2::{Digest, Sha256};
use tokio::time::Instant;

use super::caller::Caller;

/// Most streams that are kept. A request of yet another token gets a stream of its own.
const PRODUCERS_MAX: usize = 128;
/// A stream that was not used for this long is closed at the next request.
const IDLE_MAX: Duration = Duration::from_secs(300);

#[derive(Default)]
pub(super) struct Producers(Mutex<Vec<Kept>>);

struct Kept {
    token_hash: [u8; 32],
    producer: Producer,
    used_at: Instant,
}

impl Producers {
    pub(super) fn of(&self, caller: &Caller) -> Producer {
        let token_hash = token_hash(caller);
        let now = Instant::now();
        let mut all = self.lock();
        all.retain(|kept| now.duration_since(kept.used_at) < IDLE_MAX);
        if let Some(kept) = all.iter_mut().find(|kept| kept.token_hash == token_hash) {
            kept.used_at = now;
            return kept.producer.clone();
        }
        let builder = caller.cluster.producer().on_refusal(OnRefusal::GiveUp);
        let builder = builder.give_up_after(caller.app.config.timeout);
        let producer = builder.start().expect("the default queue size is valid");
        if all.len() < PRODUCERS_MAX {
            all.push(Kept {
                token_hash,
                producer: producer.clone(),
                used_at: now,
            });
        }
        producer
    }

    /// Closes the caller's stream once its messages are answered. That keeps invalid tokens from taking places, and
    /// invalid names from collecting in a producer, which remembers every interface that it was given.
    pub(super) fn retire(&self, caller: &Caller) {
        let token_hash = token_hash(caller);
        self.lock().retain(|kept| kept.token_hash != token_hash);
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Kept>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn token_hash(caller: &Caller) -> [u8; 32] {
    Sha256::digest(caller.token.as_ref().map_or("", Secret::expose)).into()
}
