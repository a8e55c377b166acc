//! Reloads TLS files when they change. Changes are detected by comparing contents, which also works for replaced
//! symbolic links and for files with old timestamps.

use crate::certificate::Certificate;
use crate::chain::CertificatePurpose;
use crate::error::LoadError;
use crate::files::{PemContents, TlsMaterial, now_ms};
use crate::own::CheckedCertificate;
use crate::settings::{Protocol, Settings};
use parking_lot::{Mutex, MutexGuard};
use std::sync::Arc;
use std::time::Duration;

/// Interval at which the TLS files are polled for changes.
pub const RELOAD_EVERY: Duration = Duration::from_secs(1);

/// The status of the TLS files in use: expiry times, warnings and the last reload error.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FileStatus {
    /// This end's certificate. If an intermediate CA expires before the certificate, `not_after_ms` is the CA's expiry
    /// time.
    pub certificate: Option<Certificate>,
    /// When the first of the trusted CAs expires, in milliseconds since 1970.
    pub ca_expires_at_ms: Option<u64>,
    /// Why the files on disk cannot be used. While this is set, the previously loaded files stay in use.
    pub error: Option<LoadError>,
    /// Human-readable reasons why some clients or servers may refuse this end's certificate.
    pub warnings: Vec<String>,
}

/// A component that is configured from files, and can reload them at run time.
pub trait Reload: Send + Sync + 'static {
    /// Rereads the files, and switches to them if they have changed and are valid. Returns true if it switched. This
    /// does blocking I/O.
    fn reload(&self) -> bool;

    /// Returns the status of the files in use.
    fn status(&self) -> FileStatus;
}

/// Reloads every component in `all` once a second, on the blocking thread pool. Never returns.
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
        // The task fails only while the runtime is shutting down.
        let _ = tokio::task::spawn_blocking(reload).await;
    }
}

type Build<T> = fn(&Settings, Protocol, &TlsMaterial) -> Result<T, LoadError>;

/// A rustls configuration that is rebuilt when the files behind it change.
pub(crate) struct ReloadableConfig<T> {
    pub(crate) settings: Settings,
    pub(crate) protocol: Protocol,
    purpose: CertificatePurpose,
    build: Build<T>,
    loaded: Mutex<LoadedTlsConfig<T>>,
}

struct LoadedTlsConfig<T> {
    contents: PemContents,
    config: Arc<T>,
    own: Option<CheckedCertificate>,
    at_ms: u64,
    status: FileStatus,
}

impl<T> ReloadableConfig<T> {
    pub(crate) fn new(
        settings: Settings,
        protocol: Protocol,
        purpose: CertificatePurpose,
        build: Build<T>,
    ) -> Result<Self, LoadError> {
        Self::of(
            PemContents::read(&settings)?,
            settings,
            protocol,
            purpose,
            build,
        )
    }

    fn of(
        contents: PemContents,
        settings: Settings,
        protocol: Protocol,
        purpose: CertificatePurpose,
        build: Build<T>,
    ) -> Result<Self, LoadError> {
        let material = contents.parse()?;
        let at_ms = now_ms();
        let own = CheckedCertificate::new(&settings, protocol, purpose, &material, at_ms)?;
        let loaded = LoadedTlsConfig {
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

    /// Builds a replacement for `self` from `contents`, and checks that the new certificate may replace the current
    /// one. Returns `None` if the current configuration is up to date.
    pub(crate) fn renewed(&self, contents: &PemContents) -> Result<Option<Self>, LoadError> {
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
        self.load(PemContents::read(&self.settings).as_ref())
    }

    /// Switches to the files in `read` if they have changed and are valid, and returns true in that case. An error is
    /// logged once and kept in the status, and the previous files stay in use.
    pub(crate) fn load(&self, read: Result<&PemContents, &LoadError>) -> bool {
        let changed = read
            .map_err(LoadError::clone)
            .and_then(|contents| self.renewed(contents));
        let mut loaded = self.loaded();
        match changed {
            Ok(Some(new)) => {
                let certificate = &self.settings.certificate;
                let ca = &self.settings.ca;
                tracing::info!(?certificate, ?ca, "reloaded the TLS files");
                *loaded = new.loaded.into_inner();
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

    fn loaded(&self) -> MutexGuard<'_, LoadedTlsConfig<T>> {
        self.loaded.lock()
    }
}

impl<T> LoadedTlsConfig<T> {
    /// Returns true if the configuration must be rebuilt. That is the case if the files have changed, or if a trusted
    /// CA has expired, because webpki does not check the dates of trust anchors. It is also the case after the clock
    /// was set back, because a CA that was left out as expired may be valid again.
    fn is_outdated(&self, contents: &PemContents) -> bool {
        let valid = self.at_ms..=self.status.ca_expires_at_ms.unwrap_or(u64::MAX);
        *contents != self.contents || !valid.contains(&now_ms())
    }
}
