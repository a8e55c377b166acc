//! The storage backend for an S3 bucket or another object store.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::path::Path;
use object_store::{
    GetOptions, MultipartUpload, ObjectStore, ObjectStoreExt, PutMode, PutPayload, PutPayloadMut,
};

use super::{Download, ListedObject};
use crate::error::{Error, Result};
use crate::limits::PART_BYTES;

/// Maximum number of characters of a server's response that an error message quotes.
const QUOTED_MAX: usize = 300;

/// A repository stored under a key prefix in an object store.
pub(crate) struct BucketBackend {
    pub(crate) store: Arc<dyn ObjectStore>,
    /// The key prefix, without leading or trailing slashes; may be empty.
    pub(crate) prefix: String,
    /// The repository's location, as shown in messages.
    pub(crate) url: String,
    /// The secrets to redact from error messages.
    pub(crate) secrets: Vec<String>,
    pub(crate) uses_threads: bool,
}

/// An object that is written with one request if it is small, and in parts otherwise.
pub(crate) struct BucketUpload {
    bucket: Arc<BucketBackend>,
    name: String,
    part: PutPayloadMut,
    multipart: Option<Box<dyn MultipartUpload>>,
}

impl BucketBackend {
    pub(super) fn describe(&self, name: &str) -> String {
        match name {
            "" => self.url.clone(),
            name => format!("{}/{name}", self.url),
        }
    }

    fn path(&self, name: &str) -> Result<Path> {
        Path::parse(format!("{}/{name}", self.prefix))
            .map_err(|_| Error::Invalid(format!("{:?} is not a valid name", self.describe(name))))
    }

    pub(super) async fn directories(&self) -> Result<Vec<String>> {
        let listed = self.store.list_with_delimiter(Some(&self.path("")?)).await;
        let listed = listed.map_err(|error| self.classify_error("list", "", &error))?;
        let names = listed.common_prefixes.iter().filter_map(Path::filename);
        Ok(names.map(str::to_owned).collect())
    }

    /// Lists the objects in `directory` whose names sort after `after`. Stops after `count_max` objects, or after the
    /// first name at or beyond `through`.
    pub(super) async fn list(
        &self,
        directory: &str,
        after: &str,
        through: Option<&str>,
        count_max: usize,
    ) -> Result<Vec<ListedObject>> {
        let path = self.path(directory)?;
        let mut objects = match after {
            "" => self.store.list(Some(&path)),
            after => (self.store).list_with_offset(Some(&path), &path.clone().join(after)),
        };
        let mut listed = Vec::new();
        while listed.len() < count_max
            && let Some(object) = objects.next().await
        {
            let object = object.map_err(|error| self.classify_error("list", directory, &error))?;
            // Some servers, such as rclone, also list keys from before `start-after`.
            if object.location.parent().as_ref() == Some(&path)
                && object.location.filename() > Some(after)
            {
                listed.extend(object.location.filename().map(|name| ListedObject {
                    name: name.to_owned(),
                    bytes: object.size,
                }));
                if through.is_some() && object.location.filename() >= through {
                    break;
                }
            }
        }
        Ok(listed)
    }

    pub(super) async fn readable_length(&self, name: &str) -> Result<u64> {
        let path = self.path(name)?;
        let first_byte = GetOptions::new().with_range(Some(0..1));
        let found = match self.store.get_opts(&path, first_byte).await {
            // The object is empty, or the server does not support range requests.
            Err(error @ object_store::Error::Generic { .. }) if is_about_range(&error) => {
                self.store.get(&path).await
            }
            found => found,
        };
        let found = found.map_err(|error| self.classify_error("read", name, &error))?;
        Ok(found.meta.size)
    }

    pub(super) async fn download(self: &Arc<Self>, name: &str) -> Result<Download> {
        let found = self.store.get(&self.path(name)?).await;
        let found = found.map_err(|error| self.classify_error("read", name, &error))?;
        let bucket = Arc::clone(self);
        let name = name.to_owned();
        let bytes = found.meta.size;
        let chunks = (found.into_stream())
            .map_err(move |error| bucket.classify_error("read", &name, &error));
        let chunks = chunks.fuse().boxed();
        Ok(Download { bytes, chunks })
    }

    pub(super) fn upload(self: &Arc<Self>, name: &str) -> BucketUpload {
        BucketUpload {
            bucket: Arc::clone(self),
            name: name.to_owned(),
            part: PutPayloadMut::new(),
            multipart: None,
        }
    }

    pub(super) async fn create(&self, name: &str, bytes: Bytes) -> Result<bool> {
        let path = self.path(name)?;
        let mode = PutMode::Create.into();
        let written = match self.store.put_opts(&path, bytes.clone().into(), mode).await {
            Err(object_store::Error::AlreadyExists { .. }) => return Ok(false),
            // The server does not support conditional writes, so check and then write. Two simultaneous writers can
            // then both succeed.
            Err(error) if error.to_string().contains("status code: 501") => {
                match self.store.head(&path).await {
                    Err(object_store::Error::NotFound { .. }) => {
                        self.store.put(&path, bytes.into()).await
                    }
                    Err(error) => Err(error),
                    Ok(_) => return Ok(false),
                }
            }
            written => written,
        };
        written.map_err(|error| self.classify_error("write", name, &error))?;
        Ok(true)
    }

    pub(super) async fn delete(&self, directory: &str, names: Vec<String>) -> Result<()> {
        let path = self.path(directory)?;
        let paths = stream::iter(names).map(move |name| Ok(Path::parse(format!("{path}/{name}"))?));
        let mut deleted = self.store.delete_stream(paths.boxed());
        while let Some(result) = deleted.next().await {
            match result.map_err(|error| self.classify_error("delete from", directory, &error)) {
                Ok(_) | Err(Error::Missing { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Classifies an error of the object store client, which exposes the HTTP status and response body only in the
    /// error's text. Only the code and the message are quoted from the body, since the rest may echo the request with
    /// its session token.
    fn classify_error(
        &self,
        action: &'static str,
        name: &str,
        error: &object_store::Error,
    ) -> Error {
        use object_store::Error as Failure;
        let object = self.describe(name);
        let text = error.to_string();
        let status = between(&text, "status code: ", ":");
        // A refused deletion is reported inside a successful response, so it has an error code but no HTTP status.
        let code = between(&text, "<Code>", "</Code>").or_else(|| between(&text, "(code: ", ")"));
        let cause = match status.or(code) {
            Some(_) => {
                let parts = [status, code, between(&text, "<Message>", "</Message>")];
                let parts: Vec<&str> = parts.into_iter().flatten().collect();
                format!("the bucket answered {}", self.quote(&parts.join(": ")))
            }
            None => self.quote(&root_cause(error)),
        };
        let number = status.and_then(|status| status.get(..3)?.parse::<u16>().ok());
        let is_denied = matches!(
            error,
            Failure::PermissionDenied { .. } | Failure::Unauthenticated { .. }
        ) || matches!(number, Some(401 | 403))
            || matches!(code, Some("AccessDenied" | "ExpiredToken" | "InvalidToken"));
        match (number, code) {
            (_, Some("NoSuchBucket")) => Error::NotFound(format!(
                "the bucket of {} does not exist: {cause}",
                self.url
            )),
            (_, Some("InvalidObjectState")) => Error::Archived { object },
            (Some(507), _) | (_, Some("QuotaExceeded")) => Error::Full { object, cause },
            _ if is_denied => Error::Denied {
                action,
                object,
                cause,
            },
            _ if matches!(error, Failure::NotFound { .. }) && action != "write" => {
                Error::Missing { object }
            }
            (None, None) if cause.contains("certificate") => Error::Denied {
                action,
                object,
                cause: format!("{cause} (a private CA must be given as the S3 CA)"),
            },
            (None, None) if cause.contains("configured region") => Error::Invalid(format!(
                "cannot {action} {object}: the bucket answered with a redirect; check the S3 region"
            )),
            (None, None) | (Some(408 | 429 | 500 | 502..), _) => Error::Unavailable {
                action,
                object,
                cause,
            },
            _ => Error::Io {
                action,
                object,
                cause,
            },
        }
    }

    /// Prepares a server's text for an error message: redacts secrets, truncates, and replaces unprintable characters.
    fn quote(&self, text: &str) -> String {
        let hide = |text: String, secret: &String| text.replace(secret, "[secret]");
        let text = self.secrets.iter().fold(text.to_owned(), hide);
        let printable = |c: char| if c.is_ascii_graphic() { c } else { ' ' };
        text.chars().take(QUOTED_MAX).map(printable).collect()
    }
}

impl BucketUpload {
    pub(super) async fn write(&mut self, mut chunk: Bytes) -> Result<()> {
        while !chunk.is_empty() {
            if self.part.content_length() == PART_BYTES {
                self.send_part().await?;
            }
            // Fill each part of the multipart upload exactly, because some servers require parts of equal length.
            let free = PART_BYTES - self.part.content_length();
            self.part.push(chunk.split_to(free.min(chunk.len())));
        }
        Ok(())
    }

    pub(super) async fn finish(&mut self) -> Result<()> {
        if self.multipart.is_some() {
            self.send_part().await?;
        }
        let path = self.bucket.path(&self.name)?;
        let part = self.take_part();
        let finished = match &mut self.multipart {
            Some(multipart) => multipart.complete().await,
            None => self.bucket.store.put(&path, part).await,
        };
        finished.map_err(|error| self.bucket.classify_error("write", &self.name, &error))?;
        self.multipart = None;
        Ok(())
    }

    /// Discards the parts of an unfinished upload.
    pub(super) async fn abort(&mut self) {
        if let Some(multipart) = self.multipart.take() {
            abort(Arc::clone(&self.bucket), self.name.clone(), multipart).await;
        }
    }

    fn take_part(&mut self) -> PutPayload {
        std::mem::take(&mut self.part).freeze()
    }

    async fn send_part(&mut self) -> Result<()> {
        let path = self.bucket.path(&self.name)?;
        let part = self.take_part();
        let failed = |error| self.bucket.classify_error("write", &self.name, &error);
        let multipart = match &mut self.multipart {
            Some(multipart) => multipart,
            None => {
                let started = self.bucket.store.put_multipart(&path).await;
                self.multipart.insert(started.map_err(failed)?)
            }
        };
        multipart.put_part(part).await.map_err(failed)
    }
}

impl Drop for BucketUpload {
    fn drop(&mut self) {
        if let Some(multipart) = self.multipart.take()
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            runtime.spawn(abort(
                Arc::clone(&self.bucket),
                self.name.clone(),
                multipart,
            ));
        }
    }
}

async fn abort(bucket: Arc<BucketBackend>, name: String, mut multipart: Box<dyn MultipartUpload>) {
    if let Err(error) = multipart.abort().await {
        let error = bucket.classify_error("abort the upload of", &name, &error);
        tracing::warn!(%error, "the parts of an upload remain in the bucket");
    }
}

/// Returns the text of an error's innermost cause, such as "Connection refused".
pub(crate) fn root_cause(error: &(dyn std::error::Error + 'static)) -> String {
    let causes = std::iter::successors(Some(error), |error| error.source());
    causes.last().unwrap_or(error).to_string()
}

fn is_about_range(error: &object_store::Error) -> bool {
    let text = error.to_string().to_lowercase();
    text.contains("range") || text.contains("status code: 416")
}

fn between<'a>(text: &'a str, start: &str, end: &str) -> Option<&'a str> {
    Some(text.split_once(start)?.1.split_once(end)?.0)
}
