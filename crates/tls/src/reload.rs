//! Follows changes of the files. They are compared by content, which also works for replaced links and old dates.

use crate::certificate::Certificate;
use crate::error::LoadError;
use crate::files::{Contents, Material, now_ms};
use crate::settings::{Protocol, Settings};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

const RELOAD_EVERY: Duration = Duration::from_secs(1);

/// The files in use.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FileStatus {
    /// This end's certificate.
    pub certificate: Option<Certificate>,
    /// When the next of the trusted CAs expires, in milliseconds since 1970.
    pub ca_expires_at_ms: Option<u64>,
    /// Set while the files on disk cannot be used, and the previous ones still are.
    pub error: Option<LoadError>,
}

/// Something that is configured from files.
pub trait Reload: Send + Sync + 'static {
    /// Reads the files, and uses them from now on if they have changed and are valid. Returns true if so. It blocks.
    fn reload(&self) -> bool;

    /// The files in use.
    fn status(&self) -> FileStatus;
}

/// Reloads all of these every second, on a thread that may block. Never returns.
pub async fn watch(all: Vec<Arc<dyn Reload>>) {
    let all: Arc<[_]> = all.into();
    loop {
        tokio::time::sleep(RELOAD_EVERY).await;
        let all = Arc::clone(&all);
        let reload = move || {
            for files in all.iter() {
                files.reload();
            }
        };
        // It fails only while the runtime shuts down.
        let _ = tokio::task::spawn_blocking(reload).await;
    }
}

type Build<T> = fn(&Settings, Protocol, &Material) -> Result<T, LoadError>;

/// A configuration of rustls, and the files that it was built from.
pub(crate) struct Reloading<T> {
    pub(crate) settings: Settings,
    pub(crate) protocol: Protocol,
    build: Build<T>,
    loaded: Mutex<Loaded<T>>,
}

struct Loaded<T> {
    contents: Contents,
    config: Arc<T>,
    status: FileStatus,
}

impl<T> Reloading<T> {
    pub(crate) fn new(
        settings: Settings,
        protocol: Protocol,
        build: Build<T>,
    ) -> Result<Self, LoadError> {
        let loaded = Loaded::new(Contents::read(&settings)?, &settings, protocol, build)?;
        Ok(Self {
            settings,
            protocol,
            build,
            loaded: Mutex::new(loaded),
        })
    }

    pub(crate) fn config(&self) -> Arc<T> {
        Arc::clone(&self.loaded().config)
    }

    pub(crate) fn status(&self) -> FileStatus {
        self.loaded().status.clone()
    }

    pub(crate) fn reload(&self) -> bool {
        let changed = Contents::read(&self.settings).and_then(|contents| {
            let is_new = self.loaded().is_outdated(&contents);
            let load = || Loaded::new(contents, &self.settings, self.protocol, self.build);
            is_new.then(load).transpose()
        });
        let mut loaded = self.loaded();
        match changed {
            Ok(Some(new)) => {
                let (certificate, ca) = (&self.settings.certificate, &self.settings.ca);
                tracing::info!(?certificate, ?ca, "reloaded the TLS files");
                *loaded = new;
                return true;
            }
            Ok(None) => loaded.status.error = None,
            Err(error) if loaded.status.error.as_ref() == Some(&error) => {}
            Err(error) => {
                tracing::error!(%error, "the new TLS files cannot be used; the previous ones stay in use");
                loaded.status.error = Some(error);
            }
        }
        false
    }

    fn loaded(&self) -> MutexGuard<'_, Loaded<T>> {
        self.loaded.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T> Loaded<T> {
    /// Returns true if the files have changed, or a CA has expired: webpki does not check the dates of those.
    fn is_outdated(&self, contents: &Contents) -> bool {
        let has_expired = |at_ms| at_ms < now_ms();
        *contents != self.contents || self.status.ca_expires_at_ms.is_some_and(has_expired)
    }

    fn new(
        contents: Contents,
        settings: &Settings,
        protocol: Protocol,
        build: Build<T>,
    ) -> Result<Self, LoadError> {
        let material = contents.parse(settings.own_name.as_deref())?;
        Ok(Self {
            contents,
            config: Arc::new(build(settings, protocol, &material)?),
            status: FileStatus {
                certificate: material.own.map(|(_, certificate)| certificate),
                ca_expires_at_ms: material.ca_expires_at_ms,
                error: None,
            },
        })
    }
}
