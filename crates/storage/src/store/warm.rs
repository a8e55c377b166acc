//! Prefetches message bodies on blocking threads, for streams that are about to send the bodies.
//!
//! Streams share the async runtime with consensus, so a blocking disk read would delay all other tasks. Only a few
//! streams may prefetch at once, because the Raft log uses the same disk.

use super::StateStore;
use super::cache::BodyCache;
use crate::driver::WorkDriver;
use ordo_core::{BodyId, InterfaceId};
use std::time::{Duration, Instant};

/// The values that identify a message's stored payload and headers; see [`StateStore::body`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BodyLocation {
    /// The message's interface.
    pub interface: InterfaceId,
    /// The id under which the message's payload and headers are stored.
    pub body: BodyId,
    /// The bit set of the message's header rows. Bit 0 stands for the ingested headers, and bit n for the changes made
    /// by stage n - 1.
    pub header_rows: u64,
}

impl StateStore {
    /// Reads the uncached bodies in `wanted` into the cache, on a blocking thread, so that a following
    /// [`StateStore::body`] on an async thread does not wait for the disk. The caller must bound their total size.
    ///
    /// Returns the elapsed time, or `None` if there was nothing to read. Errors are left to the read that follows.
    pub async fn prefetch_bodies(&self, wanted: &[BodyLocation]) -> Option<Duration> {
        if self.driver() == WorkDriver::Tasks {
            return None;
        }
        let wanted = missing(&self.cache().lock(), wanted);
        if wanted.is_empty() {
            return None;
        }
        let began = Instant::now();
        let permit = self.readers().acquire().await;
        let store = self.clone();
        let read = move || store.load_into_cache(&wanted);
        // A panic can be ignored here, because the actual read that follows will panic too.
        let _ = tokio::task::spawn_blocking(read).await;
        drop(permit);
        Some(began.elapsed())
    }

    fn load_into_cache(&self, places: &[BodyLocation]) {
        let mut cache = self.cache().lock();
        let reserve = |place: &BodyLocation| cache.reserve((place.interface, place.body));
        let reservations: Vec<_> = places.iter().map(reserve).collect();
        drop(cache);
        let bodies = self.read_bodies(places).unwrap_or_default();
        let mut cache = self.cache().lock();
        for (reservation, rows) in reservations.into_iter().zip(bodies) {
            cache.fill(reservation, rows);
        }
    }
}

fn missing(cache: &BodyCache, wanted: &[BodyLocation]) -> Vec<BodyLocation> {
    let wanted = wanted.iter().filter(|place| {
        let key = (place.interface, place.body);
        !cache.has(key, place.header_rows)
    });
    wanted.copied().collect()
}
