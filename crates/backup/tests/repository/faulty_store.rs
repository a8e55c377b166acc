//! An object store in memory that is slow, and fails on request.

use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt, StreamExt, TryStreamExt};
use ordo_backup::Repository;
use ordo_backup::object_store::memory::InMemory;
use ordo_backup::object_store::path::Path;
use ordo_backup::object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta,
    ObjectStore, ObjectStoreExt, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
    UploadPart,
};
use tonic::async_trait;

#[derive(Debug, Clone, Default)]
pub struct FaultyStore {
    memory: Arc<InMemory>,
    /// Time that every request takes.
    latency: Duration,
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    requests: Vec<String>,
    /// The numbers of the requests that fail.
    failing: std::ops::Range<usize>,
    listed: usize,
    /// The objects that a lifecycle rule has moved to an archive class.
    archived: Vec<String>,
    ignores_offset: bool,
}

#[derive(Debug)]
struct FaultyUpload(FaultyStore, Box<dyn MultipartUpload>);

impl FaultyStore {
    pub fn repository(&self) -> Repository {
        Repository::on_store(Arc::new(self.clone()))
    }

    /// An independent copy of the objects.
    pub fn fork(&self) -> Self {
        Self {
            memory: Arc::new(self.memory.fork()),
            ..Self::default()
        }
    }

    /// Another client of the same objects.
    pub fn with_latency(&self, ms: u64) -> Self {
        Self {
            memory: Arc::clone(&self.memory),
            latency: Duration::from_millis(ms),
            ..Self::default()
        }
    }

    /// Forgets the requests so far, and fails those with these numbers.
    pub fn fail(&self, failing: std::ops::Range<usize>) {
        *self.state.lock().unwrap() = State {
            failing,
            ..State::default()
        };
    }

    /// Moves the objects whose names contain `part` to an archive class.
    pub async fn move_to_archive_class(&self, part: &str) {
        let mut names = self.names().await;
        names.retain(|name| name.contains(part));
        self.state.lock().unwrap().archived = names;
    }

    /// Has listings begin with the first object, whatever the request says.
    pub fn ignore_offsets(&self) {
        self.state.lock().unwrap().ignores_offset = true;
    }

    pub fn requests(&self) -> Vec<String> {
        self.state.lock().unwrap().requests.clone()
    }

    /// The number of objects that listings have returned.
    pub fn listed(&self) -> usize {
        self.state.lock().unwrap().listed
    }

    pub async fn names(&self) -> Vec<String> {
        let names = self.memory.list(None).map_ok(|it| it.location.to_string());
        names.try_collect().await.unwrap()
    }

    async fn request(&self, request: String) -> Result<()> {
        if !self.latency.is_zero() {
            tokio::time::sleep(self.latency).await;
        }
        let mut state = self.state.lock().unwrap();
        let fails = state.failing.contains(&state.requests.len());
        state.requests.push(request);
        if fails {
            Err(Error::Generic {
                store: "test",
                source: "connection reset".into(),
            })
        } else {
            Ok(())
        }
    }
}

impl fmt::Display for FaultyStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("FaultyStore")
    }
}

#[async_trait]
impl ObjectStore for FaultyStore {
    async fn put_opts(&self, path: &Path, data: PutPayload, opts: PutOptions) -> Result<PutResult> {
        self.request(format!("put {path}")).await?;
        self.memory.put_opts(path, data, opts).await
    }

    async fn put_multipart_opts(
        &self,
        path: &Path,
        opts: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.request("begin".to_owned()).await?;
        let upload = self.memory.put_multipart_opts(path, opts).await?;
        Ok(Box::new(FaultyUpload(self.clone(), upload)))
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        self.request(format!("get {path}")).await?;
        if !options.head && (self.state.lock().unwrap().archived).contains(&path.to_string()) {
            return Err(Error::PermissionDenied {
                path: path.to_string(),
                source: "status code: 403: <Code>InvalidObjectState</Code>".into(),
            });
        }
        self.memory.get_opts(path, options).await
    }

    fn delete_stream(
        &self,
        paths: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        let store = self.clone();
        let delete = move |path: Path| {
            let store = store.clone();
            async move {
                store.request(format!("delete {path}")).await?;
                store.memory.delete(&path).await.map(|()| path)
            }
        };
        paths.and_then(delete).boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.list_with_offset(prefix, &Path::default())
    }

    fn list_with_offset(
        &self,
        prefix: Option<&Path>,
        offset: &Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        let store = self.clone();
        let prefix = prefix.cloned();
        let mut offset = offset.clone();
        if self.state.lock().unwrap().ignores_offset {
            offset = Path::default();
        }
        let list = async move {
            store.request("list".to_owned()).await?;
            let listed = store.memory.list_with_offset(prefix.as_ref(), &offset);
            Ok::<_, Error>(listed.inspect_ok(move |_| store.state.lock().unwrap().listed += 1))
        };
        stream::once(list).try_flatten().boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.request("list".to_owned()).await?;
        self.memory.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.memory.copy_opts(from, to, options).await
    }
}

#[async_trait]
impl MultipartUpload for FaultyUpload {
    fn put_part(&mut self, data: PutPayload) -> UploadPart {
        let store = self.0.clone();
        let request = format!("part {}", data.content_length());
        let part = self.1.put_part(data);
        async move { store.request(request).await.and(part.await) }.boxed()
    }

    async fn complete(&mut self) -> Result<PutResult> {
        self.0.request("complete".to_owned()).await?;
        self.1.complete().await
    }

    async fn abort(&mut self) -> Result<()> {
        self.0.request("abort".to_owned()).await?;
        self.1.abort().await
    }
}
