//! The backends of a state store: RocksDB in a directory, or an engine that the caller supplies.
//!
//! Simulations need a store that starts no threads, but RocksDB runs background threads. Only the engine is replaced,
//! so simulations still exercise the real write buffer, cache and snapshot code.

use super::directory::StateDirectory;
use super::engine::{Engine, EngineFactory};
use super::write_buffer::WriteBuffer;
use crate::driver::WorkDriver;
use crate::error::StoreError;
use std::path::Path;
use std::sync::Arc;
use std::thread;
use tokio::sync::oneshot;

/// The size in bytes at which an in-memory table of changed rows is flushed to RocksDB.
const TABLE_BYTES: usize = 64 << 20;
/// The size in bytes at which an in-memory table of changed rows is flushed to an external engine. Small, because
/// simulations store little data.
const EXTERNAL_TABLE_BYTES: usize = 64 << 10;

/// The key-value engine on which a state store runs.
pub(crate) enum Backend {
    /// RocksDB, in the node's `state` directory.
    Directory(StateDirectory),
    /// Engines from a factory that the caller supplies, as in simulations.
    External(Arc<dyn EngineFactory>),
}

impl Backend {
    /// Opens the current engine, and wraps it in a write buffer.
    pub(crate) fn open_current(&self) -> Result<Arc<WriteBuffer>, StoreError> {
        Ok(match self {
            Self::Directory(directory) => self.buffered(Arc::new(directory.open_current()?)),
            Self::External(factory) => self.buffered(factory.open_current()?),
        })
    }

    /// Makes the checkpoint in `from`, which consists of `files`, the current store. Returns the opened store and the
    /// result of calling `load` on the checkpoint.
    pub(crate) fn install<T>(
        &self,
        from: &Path,
        files: &[String],
        load: impl FnOnce(&dyn Engine) -> Result<T, StoreError>,
    ) -> Result<(Arc<WriteBuffer>, T), StoreError> {
        Ok(match self {
            Self::Directory(directory) => {
                let (engine, loaded) = directory.install(from, files, load)?;
                (self.buffered(Arc::new(engine)), loaded)
            }
            Self::External(factory) => {
                let engine = factory.install(from)?;
                let loaded = load(&*engine)?;
                (self.buffered(engine), loaded)
            }
        })
    }

    fn buffered(&self, engine: Arc<dyn Engine>) -> Arc<WriteBuffer> {
        let table_bytes_max = match self.driver() {
            WorkDriver::Threads => TABLE_BYTES,
            WorkDriver::Tasks => EXTERNAL_TABLE_BYTES,
        };
        Arc::new(WriteBuffer::new(engine, table_bytes_max, self.driver()))
    }

    /// Returns how long-running work is executed: on threads for RocksDB, and as tasks for an external engine.
    pub(crate) fn driver(&self) -> WorkDriver {
        match self {
            Self::Directory(_) => WorkDriver::Threads,
            Self::External(_) => WorkDriver::Tasks,
        }
    }

    /// Opens a checkpoint read-only.
    pub(crate) fn open_to_read(&self, checkpoint: &Path) -> Result<Arc<dyn Engine>, StoreError> {
        Ok(match self {
            Self::Directory(directory) => Arc::new(directory.open_to_read(checkpoint)?),
            Self::External(factory) => factory.open_to_read(checkpoint)?,
        })
    }

    /// Returns the store's name for error messages.
    pub(crate) fn name(&self) -> String {
        match self {
            Self::Directory(directory) => directory.path().display().to_string(),
            Self::External(factory) => factory.name(),
        }
    }

    pub(crate) fn damage(&self, what: impl Into<String>) -> StoreError {
        StoreError::Damage {
            directory: self.name(),
            what: what.into(),
        }
    }

    /// Runs blocking work on a new thread and awaits the result. With an external engine, the work runs directly on the
    /// calling task, which keeps simulations deterministic.
    pub(crate) async fn run_blocking<T: Send + 'static>(
        &self,
        name: &'static str,
        run: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        if matches!(self, Self::External(_)) {
            return run();
        }
        let (done, result) = oneshot::channel();
        let work = move || {
            let _ = done.send(run());
        };
        match thread::Builder::new().name(name.to_owned()).spawn(work) {
            Ok(_) => result.await.unwrap_or(Err(StoreError::Stopped)),
            Err(error) => Err(StoreError::io("start the thread", Path::new(name))(error)),
        }
    }
}
