//! Writes the changes of applied entries to the store, and flushes them.
//!
//! Rows that are read back from the store, such as message bodies, are written after each apply batch. Rows that mirror
//! the in-memory state are written only by a *save*, before a flush. A message that is delivered before the next save
//! never gets such a row, however often the message changed.

use super::engine::EngineBatch;
use super::meta::{self, AppliedMeta};
use super::{StateStore, codec};
use crate::error::StoreError;
use ordo_core::{Mutation, State};

/// The number of rows that a save writes per acquisition of the write buffer's lock.
const SAVE_CHUNK_ROWS: usize = 1_000;

/// The number of mutations that are applied to the body cache per acquisition of the cache's lock.
const CACHE_CHUNK_MUTATIONS: usize = 16;

impl StateStore {
    /// Writes an apply batch's `mutations` to the write buffer and the body cache, and clears the list. The mutations
    /// cover only rows that are read back from the store; the in-memory state's rows wait for the next
    /// [save](Self::save). Returns how full the write buffer's current table is, in percent.
    pub(crate) fn write(
        &self,
        mutations: &mut Vec<Mutation>,
        applied: AppliedMeta,
    ) -> Result<usize, StoreError> {
        let percent = self.run_checked(|| {
            let put = &mut |batch: &mut dyn EngineBatch| codec::put_mutations(mutations, batch);
            self.engine().write(put)
        })?;
        for some in mutations.chunks_mut(CACHE_CHUNK_MUTATIONS) {
            // Release the lock between chunks, because streams read bodies constantly and must not wait for a whole
            // batch.
            self.inner.cache.lock().apply_mutations(some);
        }
        mutations.clear();
        *self.inner.applied.lock() = applied;
        Ok(percent)
    }

    /// Returns true if no entry has been applied since the in-memory state was last [saved](Self::save) to the store.
    pub(crate) fn is_saved(&self) -> bool {
        self.applied().last_log_id == self.inner.saved.lock().last_log_id
    }

    /// Writes some of the changes that the next [`save`](Self::save) would write, to shorten that save. `left` is the
    /// number of changed interfaces still to visit, and is counted down; see [`State::take_ahead`].
    pub(crate) fn save_increment(
        &self,
        state: &mut State,
        left: &mut usize,
    ) -> Result<(), StoreError> {
        let some = state.take_ahead(left);
        self.run_checked(|| {
            let put = &mut |batch: &mut dyn EngineBatch| codec::put_mutations(&some, batch);
            self.engine().write(put).map(|_percent| ())
        })
    }

    /// Writes the in-memory state's unsaved changes, the last applied log id, and the membership if it changed. The
    /// write buffer then holds a consistent state at the applied index, and a flush of that state is started.
    pub(crate) fn save(&self, state: &mut State) -> Result<(), StoreError> {
        let applied = self.applied();
        let mut saved = self.inner.saved.lock();
        let meta = meta::rows(&saved, &applied, state.level());
        self.run_checked(|| {
            let engine = self.engine();
            // Write in chunks, because readers are blocked during each write. Atomicity is preserved, because nothing
            // is flushed before the last chunk.
            state.save(&mut |rows| {
                let mut parts = rows.chunks(SAVE_CHUNK_ROWS);
                parts.try_for_each(|part| {
                    let written = engine.write(&mut |batch| codec::put_mutations(part, batch));
                    written.map(|_percent| ())
                })
            })?;
            engine.write(&mut |batch| meta.iter().for_each(|(key, row)| batch.put(key, row)))?;
            engine.freeze_and_flush()
        })?;
        *saved = applied;
        Ok(())
    }

    /// Makes the state durable as of the last [`MachineHandle::save`](crate::MachineHandle::save).
    ///
    /// # Errors
    /// If an I/O operation fails.
    pub fn flush(&self) -> Result<(), StoreError> {
        let index = self.inner.saved.lock().index();
        self.run_checked(|| self.engine().flush())?;
        self.advance_flushed_index(index);
        Ok(())
    }

    /// Returns a human-readable reason if writes are about to stall because the disk can't keep up. The caller must
    /// then refuse ingest.
    #[must_use]
    pub fn backpressure_reason(&self) -> Option<String> {
        let engine = self.engine();
        // Check for a failed background flush here. A flush can fail long after the last applied entry, and no write
        // would then notice the error.
        if let Err(error) = engine.check() {
            self.fail(&error);
        }
        engine.backpressure_reason()
    }

    /// Returns the total bytes that flushes have written, and whether any buffered table is waiting to be flushed.
    #[must_use]
    pub fn flush_progress(&self) -> (u64, bool) {
        let buffer = self.engine();
        (buffer.engine().sizes().written, buffer.waiting_tables() > 0)
    }

    /// Pauses automatic compactions while the disk lacks space for them, and resumes them otherwise. Call this several
    /// times per second, because RocksDB can start one compaction after another without any write in between.
    pub fn regulate_compaction(&self) {
        self.engine().engine().regulate();
    }
}
