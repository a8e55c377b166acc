//! Writes the changes of applied entries, and flushes them.
//!
//! Rows that are read back from the store, such as bodies, are written after each apply batch. Those of the state in
//! memory are written only before a flush, so a message that is delivered by then never costs such a row, however often
//! it changed.

use super::engine::Batch;
use super::meta::{self, Applied};
use super::{StateStore, codec};
use crate::error::StoreError;
use crate::lock::lock;
use ordo_core::{Mutation, State};

/// Rows of the state in memory that are written in one go.
const SAVED_AT_ONCE: usize = 1_000;

/// Changes that the cache takes while it is locked.
const CACHED_AT_ONCE: usize = 16;

impl StateStore {
    /// Writes what an apply batch changed of the rows that are read from here, and empties the list. Returns how much
    /// there is since the last [save](Self::save) of the others, in percent of what there should be at most.
    pub(crate) fn write(
        &self,
        mutations: &mut Vec<Mutation>,
        applied: Applied,
    ) -> Result<usize, StoreError> {
        let percent = self.checked(|| {
            let put = &mut |batch: &mut dyn Batch| codec::put_mutations(mutations, batch);
            self.engine().write(put)
        })?;
        for some in mutations.chunks_mut(CACHED_AT_ONCE) {
            // Streams read bodies all the time, and must not wait for a whole batch.
            lock(&self.inner.cache).follow(some);
        }
        mutations.clear();
        *lock(&self.inner.applied) = applied;
        Ok(percent)
    }

    /// Returns true if nothing was applied since the last [save](Self::save).
    pub(crate) fn is_saved(&self) -> bool {
        self.applied().last_log_id == lock(&self.inner.saved).last_log_id
    }

    /// Writes some of the changes that [`save`](Self::save) would write, ahead of it: see [`State::take_ahead`].
    pub(crate) fn save_ahead(&self, state: &mut State, left: &mut usize) -> Result<(), StoreError> {
        let some = state.take_ahead(left);
        self.checked(|| {
            let put = &mut |batch: &mut dyn Batch| codec::put_mutations(&some, batch);
            self.engine().write(put).map(|_percent| ())
        })
    }

    /// Writes all other changes, together with the last applied log id, and the membership if it changed. With them the
    /// store is complete, and is flushed as it is now.
    pub(crate) fn save(&self, state: &mut State) -> Result<(), StoreError> {
        let applied = self.applied();
        let mut saved = lock(&self.inner.saved);
        let meta = meta::rows(&saved, &applied, state.level());
        self.checked(|| {
            let engine = self.engine();
            // Readers wait while a part is written. Nothing is flushed before the last one.
            state.save(&mut |rows| {
                let mut parts = rows.chunks(SAVED_AT_ONCE);
                parts.try_for_each(|part| {
                    let written = engine.write(&mut |batch| codec::put_mutations(part, batch));
                    written.map(|_percent| ())
                })
            })?;
            engine.write(&mut |batch| meta.iter().for_each(|(key, row)| batch.put(key, row)))?;
            engine.end_table()
        })?;
        *saved = applied;
        Ok(())
    }

    /// Makes everything durable that [`MachineHandle::save`](crate::MachineHandle::save) has handed over.
    ///
    /// # Errors
    /// A disk that refuses.
    pub fn flush(&self) -> Result<(), StoreError> {
        let index = lock(&self.inner.saved).index();
        self.checked(|| self.engine().flush())?;
        self.flushed_through(index);
        Ok(())
    }

    /// The reason why writes are about to stall, if they are. Ingest must be refused then.
    #[must_use]
    pub fn behind(&self) -> Option<String> {
        let engine = self.engine();
        // A table may be written long after the last entry: nobody else would notice that it failed.
        if let Err(error) = engine.check() {
            self.fail(&error);
        }
        engine.behind()
    }

    /// The bytes that flushes have written, and true if a write buffer waits for one.
    #[must_use]
    pub fn flush_progress(&self) -> (u64, bool) {
        let buffer = self.engine();
        (buffer.engine().sizes().written, buffer.waiting_tables() > 0)
    }

    /// Pauses automatic compactions while the disk has no space for them, and resumes them. Call this several times a
    /// second: one compaction follows another without a write in between.
    pub fn regulate_compaction(&self) {
        self.engine().engine().regulate();
    }
}
