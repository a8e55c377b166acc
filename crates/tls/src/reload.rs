//! Follows changes of the files. They are compared by content, which also works for replaced links and old dates.

use crate::certificate::Certificate;
use crate::chain::Purpose;
use crate::error::LoadError;
use crate::files::{Contents, Material, now_ms};
use crate::own::Checked;
use crate::settings::{Protocol, Settings};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Interval at which files are read again.
pub const RELOAD_EVERY: Duration = Duration::from_secs(1);

/// The files in use.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FileStatus {
    /// This end's certificate. If one of its intermediate CAs expires before it, `not_after_ms` is that time.
    pub certificate: Option<Certificate>,
    /// When the next of the trusted CAs expires, in milliseconds since 1970.
    pub ca_expires_at_ms: Option<u64>,
    /// Set while the files on disk cannot be used, and the previous ones still are.
    pub error: Option<LoadError>,
    /// Why some clients or servers may refuse the certificate.
    pub warnings: Vec<String>,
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
    purpose: Purpose,
    build: Build<T>,
    loaded: Mutex<Loaded<T>>,
}

struct Loaded<T> {
    contents: Contents,
    config: Arc<T>,
    own: Option<Checked>,
    at_ms: u64,
    status: FileStatus,
}

impl<T> Reloading<T> {
    pub(crate) fn new(
        settings: Settings,
        protocol: Protocol,
        purpose: Purpose,
        build: Build<T>,
    ) -> Result<Self, LoadError> {
        Self::of(
            Contents::read(&settings)?,
            settings,
            protocol,
            purpose,
            build,
        )
    }

    fn of(
        contents: Contents,
        settings: Settings,
        protocol: Protocol,
        purpose: Purpose,
        build: Build<T>,
    ) -> Result<Self, LoadError> {
        let material = contents.parse()?;
        let at_ms = now_ms();
        let own = Checked::new(&settings, protocol, purpose, &material, at_ms)?;
        let loaded = Loaded {
            contents,
            config: Arc::new(build(&settings, protocol, &material)?),
            status: FileStatus {
                certificate: own.as_ref().map(|own| own.certificate.clone()),
                ca_expires_at_ms: material.ca_expires_at_ms,
                error: None,
                warnings: own.iter().flat_map(|own| own.warnings.clone()).collect(),
            },
            own,
            at_ms,
        };
        Ok(Self {
            settings,
            protocol,
            purpose,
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

    /// What it would be with these files. `None` if it has them already.
    pub(crate) fn renewed(&self, contents: &Contents) -> Result<Option<Self>, LoadError> {
        if !self.loaded().is_outdated(contents) {
            return Ok(None);
        }
        let settings = self.settings.clone();
        let renewed = Self::of(
            contents.clone(),
            settings,
            self.protocol,
            self.purpose,
            self.build,
        )?;
        let previous = self.loaded().own.clone();
        let own = renewed.loaded().own.clone();
        if let Some((previous, own)) = previous.zip(own) {
            own.check_replaces(&previous, &self.settings, now_ms())?;
        }
        Ok(Some(renewed))
    }

    pub(crate) fn reload(&self) -> bool {
        self.load(Contents::read(&self.settings).as_ref())
    }

    /// Uses these files from now on if they have changed and are valid, and returns true if so. Keeps an error.
    pub(crate) fn load(&self, read: Result<&Contents, &LoadError>) -> bool {
        let changed = read
            .map_err(LoadError::clone)
            .and_then(|contents| self.renewed(contents));
        let mut loaded = self.loaded();
        match changed {
            Ok(Some(new)) => {
                let certificate = &self.settings.certificate;
                let ca = &self.settings.ca;
                tracing::info!(?certificate, ?ca, "reloaded the TLS files");
                *loaded = new
                    .loaded
                    .into_inner()
                    .unwrap_or_else(PoisonError::into_inner);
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
    /// Returns true if the files have changed, or a CA has expired: webpki does not check the dates of those. After the
    /// clock was set back, a CA that was left out may be valid again.
    fn is_outdated(&self, contents: &Contents) -> bool {
        let valid = self.at_ms..=self.status.ca_expires_at_ms.unwrap_or(u64::MAX);
        *contents != self.contents || !valid.contains(&now_ms())
    }
}
