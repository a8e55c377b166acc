//! An in-memory engine for this crate's unit tests.
//!
//! The unit tests cannot use the engine of `ordo-test-support`, which implements the traits of a different build of
//! this crate.

use super::engine::{Engine, EngineBatch, EngineCursor, EngineSizes, ReadJob};
use crate::error::StoreError;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

type Rows = BTreeMap<Vec<u8>, Vec<u8>>;

#[derive(Default)]
pub(super) struct TestEngine(Mutex<Rows>);

impl Engine for TestEngine {
    fn write(&self, fill: &mut dyn FnMut(&mut dyn EngineBatch)) -> Result<(), StoreError> {
        fill(&mut RowsBatch(&mut self.0.lock()));
        Ok(())
    }

    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        Ok(self.0.lock().get(key).cloned())
    }

    fn cursor(&self) -> Box<dyn EngineCursor + '_> {
        let rows: Vec<_> = self.0.lock().clone().into_iter().collect();
        let at = rows.len();
        Box::new(RowsCursor { rows, at })
    }

    fn checkpoint(&self, _directory: &Path) -> Result<(), StoreError> {
        unreachable!("no unit test takes a checkpoint")
    }

    fn read_in_background(self: Arc<Self>, done: ReadJob) {
        let then = done(&mut *self.cursor());
        then();
    }

    fn retire(&self) {}

    fn sizes(&self) -> EngineSizes {
        EngineSizes::default()
    }
}

struct RowsBatch<'a>(&'a mut Rows);

impl EngineBatch for RowsBatch<'_> {
    fn put(&mut self, key: &[u8], value: &[u8]) {
        self.0.insert(key.to_vec(), value.to_vec());
    }

    fn delete(&mut self, key: &[u8]) {
        self.0.remove(key);
    }

    fn delete_range(&mut self, first: &[u8], end: &[u8]) {
        self.0
            .retain(|key, _| !(first..end).contains(&key.as_slice()));
    }
}

struct RowsCursor {
    rows: Vec<(Vec<u8>, Vec<u8>)>,
    at: usize,
}

impl EngineCursor for RowsCursor {
    fn seek(&mut self, key: &[u8]) {
        self.at = self.rows.partition_point(|(row, _)| row.as_slice() < key);
    }

    fn next(&mut self) {
        self.at += 1;
    }

    fn item(&self) -> Option<(&[u8], &[u8])> {
        let (key, value) = self.rows.get(self.at)?;
        Some((key, value))
    }

    fn status(&self) -> Result<(), StoreError> {
        Ok(())
    }
}
