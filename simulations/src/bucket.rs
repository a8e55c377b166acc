//! A simulated object store for backups: in memory, with delays, errors, lost responses and outages.

use crate::run::Notes;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use ordo_backup::Repository;
use ordo_backup::object_store::memory::InMemory;
use ordo_backup::object_store::path::Path;
use ordo_backup::object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta,
    ObjectStore, ObjectStoreExt, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// The name of the counter for writes that took effect although the caller got an error.
pub const LOST_RESPONSES: &str = "lost responses of the bucket";
/// Longest delay in each direction while the bucket is healthy, in milliseconds.
const HEALTHY_DELAY_MS_MAX: u64 = 20;

/// A simulated bucket, which all hosts reach directly rather than over the simulated network. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Bucket {
    objects: Arc<InMemory>,
    notes: Notes,
    state: Arc<Mutex<State>>,
}

#[derive(Debug)]
struct State {
    rng: StdRng,
    delay_ms_max: u64,
    /// The percentage of requests that fail. The same percentage of responses is lost.
    failure_percent: u32,
    down_until_us: u64,
    failures: u64,
}

impl Bucket {
    /// Creates an empty, healthy bucket.
    pub fn new(seed: u64, notes: Notes) -> Self {
        let state = State {
            rng: StdRng::seed_from_u64(seed),
            delay_ms_max: HEALTHY_DELAY_MS_MAX,
            failure_percent: 0,
            down_until_us: 0,
            failures: 0,
        };
        Self {
            objects: Arc::default(),
            notes,
            state: Arc::new(Mutex::new(state)),
        }
    }

    /// Returns a backup repository on this bucket, with delays and faults, for the simulated hosts.
    pub fn repository(&self) -> Repository {
        Repository::on_store(Arc::new(self.clone()))
    }

    /// Returns a backup repository on this bucket that bypasses delays and faults, for checks.
    pub fn contents(&self) -> Repository {
        Repository::on_store(self.objects.clone())
    }

    /// Degrades the bucket with a random maximum delay and failure rate.
    pub fn degrade(&self) {
        let state = &mut *self.state.lock();
        state.delay_ms_max = state.rng.random_range(HEALTHY_DELAY_MS_MAX..300);
        state.failure_percent = state.rng.random_range(0..8);
    }

    /// Makes all requests fail for the next `ms` milliseconds.
    pub fn go_down(&self, ms: u64) {
        self.notes
            .line(format_args!("FAULT the bucket is down for {ms} ms"));
        self.notes.count("fault: outages of the bucket");
        self.state.lock().down_until_us = self.notes.now_us() + ms * 1_000;
    }

    /// Ends all faults.
    pub fn heal(&self) {
        let mut state = self.state.lock();
        state.delay_ms_max = HEALTHY_DELAY_MS_MAX;
        (state.failure_percent, state.down_until_us) = (0, 0);
    }

    /// Returns the number of requests and responses that were lost so far.
    pub fn failures(&self) -> u64 {
        self.state.lock().failures
    }

    /// Simulates the transit of one request or response: waits for a random delay, and may then fail.
    async fn travel(&self) -> Result<()> {
        let delay_ms = {
            let state = &mut *self.state.lock();
            state.rng.random_range(1..=state.delay_ms_max)
        };
        sleep(Duration::from_millis(delay_ms)).await;
        let state = &mut *self.state.lock();
        let is_down = self.notes.now_us() < state.down_until_us;
        if is_down || state.rng.random_ratio(state.failure_percent, 100) {
            state.failures += 1;
            return Err(failure("connection reset"));
        }
        Ok(())
    }

    async fn read<T>(&self, operation: impl Future<Output = Result<T>>) -> Result<T> {
        self.travel().await?;
        let result = operation.await;
        self.travel().await?;
        result
    }

    async fn write<T>(
        &self,
        verb: &str,
        path: &Path,
        operation: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        self.travel().await?;
        let result = operation.await;
        self.notes
            .line(format_args!("bucket {verb} {path}: {}", result.is_ok()));
        let response = self.travel().await;
        response.inspect_err(|_| self.notes.count(LOST_RESPONSES))?;
        result
    }
}

fn failure(text: &'static str) -> Error {
    Error::Generic {
        store: "simulated",
        source: text.into(),
    }
}

impl fmt::Display for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the simulated bucket")
    }
}

#[tonic::async_trait]
impl ObjectStore for Bucket {
    async fn put_opts(&self, path: &Path, bytes: PutPayload, how: PutOptions) -> Result<PutResult> {
        let put = self.objects.put_opts(path, bytes, how);
        self.write("puts", path, put).await
    }

    /// Injects faults only into the request that starts a multipart upload. Few objects in a run are large enough for
    /// one.
    async fn put_multipart_opts(
        &self,
        path: &Path,
        how: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.read(self.objects.put_multipart_opts(path, how)).await
    }

    async fn get_opts(&self, path: &Path, how: GetOptions) -> Result<GetResult> {
        self.read(self.objects.get_opts(path, how)).await
    }

    fn delete_stream(
        &self,
        paths: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        let bucket = self.clone();
        let delete = move |path: Path| {
            let bucket = bucket.clone();
            async move {
                let deleted = bucket.objects.delete(&path);
                bucket.write("deletes", &path, deleted).await?;
                Ok(path)
            }
        };
        paths.and_then(delete).boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let bucket = self.clone();
        let prefix = prefix.cloned();
        let listed = async move {
            let list = async { Ok(bucket.objects.list(prefix.as_ref())) };
            bucket.read(list).await
        };
        stream::once(listed).try_flatten().boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.read(self.objects.list_with_delimiter(prefix)).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, how: CopyOptions) -> Result<()> {
        let copy = self.objects.copy_opts(from, to, how);
        self.write("copies to", to, copy).await
    }
}
