//! Loads the gateway's TLS files and webhook secrets at startup, and reloads them when they change.

use std::sync::Arc;

use ordo_server::config::file_problem;
use ordo_server::tls::TlsPort;
use ordo_tls::{
    Acceptor, Certificate, Connector, FileStatus, HandshakeError, Io, LoadError, Mode, Protocol,
    Reload, Settings,
};

use crate::config::{ConfigErrors, GatewayConfig, InvalidSetting, SendTls, WebhookConfig};
use crate::metrics::Metrics;
use crate::report::PartnerCertificates;
use crate::webhook::{EndpointFiles, WebhookSecrets};

/// The TLS acceptors and connectors for all addresses in a gateway's configuration. `None` stands for plaintext.
pub(crate) struct GatewayTls {
    /// The TLS port of each `[[listen]]` table, in order. `None` for a plaintext listener.
    pub(crate) listen: Vec<Option<Arc<TlsPort>>>,
    /// The TLS client of each `[[send]]` table, in order. `None` for a plaintext receiver or a webhook.
    pub(crate) send: Vec<Option<Arc<TlsClient>>>,
    /// The webhook secrets and TLS client of each `[[send]]` table, in order. `None` for an MLLP receiver.
    pub(crate) send_webhooks: Vec<Option<EndpointFiles>>,
    /// The webhook secrets and TLS client of each `[[stage]]` table, in order.
    pub(crate) stage_webhooks: Vec<EndpointFiles>,
    pub(crate) http: Option<Arc<TlsPort>>,
    pub(crate) files: Arc<TlsFiles>,
    pub(crate) partners: Arc<PartnerCertificates>,
}

/// All reloadable TLS and secret files, each set paired with the name of its configuration table.
#[derive(Default)]
pub(crate) struct TlsFiles(Vec<(String, Arc<dyn Reload>)>);

/// Performs the client side of the TLS handshake on connections to one receiver.
pub(crate) struct TlsClient {
    table: String,
    connector: Arc<Connector>,
    server_name: String,
    metrics: Metrics,
    partners: Arc<PartnerCertificates>,
}

impl GatewayTls {
    /// Reads all TLS and secret files. The error lists every configuration table that names an unusable file.
    pub(crate) fn load(config: &GatewayConfig, metrics: &Metrics) -> Result<Self, ConfigErrors> {
        let mut loader = TlsFileLoader::default();
        let listen = config.listen.iter().enumerate().map(|(i, listen)| {
            loader.port(
                format!("listen[{i}].tls"),
                &listen.tls,
                Protocol::Mllp,
                metrics,
            )
        });
        let listen = listen.collect();
        let send = config.send.iter().enumerate().map(|(i, send)| {
            if send.webhook.is_some() {
                return None;
            }
            let tls = send.tls.as_ref()?;
            let settings = &tls.settings;
            let table = format!("send[{i}].tls");
            Some(Arc::new(TlsClient {
                connector: loader.connector(&table, settings, Protocol::Mllp)?,
                table,
                server_name: send.server_name().to_owned(),
                partners: Arc::clone(&loader.partners),
                metrics: metrics.clone(),
            }))
        });
        let send = send.collect();
        let send_webhooks = config.send.iter().enumerate().map(|(i, send)| {
            loader.webhook(
                format!("send[{i}]"),
                send.webhook.as_ref()?,
                send.tls.as_ref(),
                metrics,
            )
        });
        let send_webhooks = send_webhooks.collect();
        let stage_webhooks = config.stage.iter().enumerate().filter_map(|(i, stage)| {
            loader.webhook(
                format!("stage[{i}]"),
                &stage.webhook,
                stage.tls.as_ref(),
                metrics,
            )
        });
        let stage_webhooks = stage_webhooks.collect();
        let http = loader.port(
            "http_tls".to_owned(),
            &config.http_tls,
            Protocol::Http,
            metrics,
        );
        // The client library loads the cluster credentials itself. They are loaded here too, only for their expiry and
        // reload metrics.
        if let Some(settings) = config.cluster_tls() {
            loader.register("credentials", Connector::new(settings, Protocol::Grpc));
        }
        if !loader.problems.is_empty() {
            return Err(ConfigErrors(loader.problems));
        }
        Ok(Self {
            listen,
            send,
            send_webhooks,
            stage_webhooks,
            http,
            files: Arc::new(loader.files),
            partners: loader.partners,
        })
    }
}

impl TlsFiles {
    /// Reloads the files whenever they change, until the future is dropped.
    pub(crate) async fn watch(&self) {
        if !self.0.is_empty() {
            ordo_tls::watch(self.0.iter().map(|(_, files)| Arc::clone(files)).collect()).await;
        }
    }

    /// Returns human-readable warnings about the gateway's certificates that some senders or receivers may refuse.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let of_table = |(table, files): &(String, Arc<dyn Reload>)| {
            let warnings = files.status().warnings.into_iter();
            warnings
                .map(|text| format!("{table}.certificate: {text}"))
                .collect::<Vec<_>>()
        };
        self.0.iter().flat_map(of_table).collect()
    }

    /// Returns the gateway's own certificates, each with the name of its configuration table.
    pub(crate) fn certificates(&self) -> impl Iterator<Item = (&str, Certificate)> {
        (self.0.iter())
            .filter_map(|(table, files)| Some((table.as_str(), files.status().certificate?)))
    }

    /// Updates the metrics for certificate expiry and reload failures.
    pub(crate) fn report(&self, metrics: &Metrics) {
        for (table, files) in &self.0 {
            metrics.tls_files(table, &files.status());
        }
    }
}

impl TlsClient {
    /// Performs the TLS handshake, and records the receiver's certificate. On failure, the caller should call
    /// [`TlsClient::count_failure`].
    pub(crate) async fn connect(&self, stream: Box<dyn Io>) -> Result<Box<dyn Io>, HandshakeError> {
        let (stream, certificate) = self.connector.connect(stream, &self.server_name).await?;
        self.partners
            .record_receiver(&self.table, &self.server_name, certificate);
        Ok(stream)
    }

    pub(crate) fn count_failure(&self, error: &HandshakeError) {
        self.metrics.handshake_failed(&self.table, error.cause);
    }
}

#[derive(Default)]
struct TlsFileLoader {
    files: TlsFiles,
    partners: Arc<PartnerCertificates>,
    connectors: Vec<(Settings, Protocol, Arc<Connector>)>,
    problems: Vec<InvalidSetting>,
}

impl TlsFileLoader {
    fn port(
        &mut self,
        table: String,
        settings: &Settings,
        protocol: Protocol,
        metrics: &Metrics,
    ) -> Option<Arc<TlsPort>> {
        if settings.mode == Mode::Off {
            return None;
        }
        let acceptor = self.register(&table, Acceptor::new(settings.clone(), protocol))?;
        let name = table.clone();
        let metrics = metrics.clone();
        let count = move |cause| metrics.handshake_failed(&table, cause);
        Some(TlsPort::new(name, acceptor, count))
    }

    /// Returns a connector for `settings`, or `None` after recording a problem. Receivers with equal settings share a
    /// connector, so that the files are read only once. Sharing is safe because a connector holds no connections.
    fn connector(
        &mut self,
        table: &str,
        settings: &Settings,
        protocol: Protocol,
    ) -> Option<Arc<Connector>> {
        let mut known = self.connectors.iter();
        if let Some((.., connector)) =
            known.find(|entry| (&entry.0, entry.1) == (settings, protocol))
        {
            return Some(Arc::clone(connector));
        }
        let has_trust = settings.ca.is_some() || !settings.fingerprints.is_empty();
        let connector = if protocol == Protocol::Http && !has_trust {
            Arc::clone(&self.register(table, SystemTrust::new(settings))?.0)
        } else {
            self.register(table, Connector::new(settings.clone(), protocol))?
        };
        self.connectors
            .push((settings.clone(), protocol, Arc::clone(&connector)));
        Some(connector)
    }

    /// Loads a webhook's secrets and TLS files. If a file is unusable, records the problem and returns `None`.
    fn webhook(
        &mut self,
        table: String,
        webhook: &WebhookConfig,
        tls: Option<&SendTls>,
        metrics: &Metrics,
    ) -> Option<EndpointFiles> {
        let secrets = WebhookSecrets::load(webhook).map(Arc::new);
        let secrets =
            secrets.inspect_err(|error| self.problems.push(WebhookSecrets::problem(&table, error)));
        let tls = match tls {
            None => None,
            Some(tls) => {
                let table = format!("{table}.tls");
                let host = || Connector::host_of(&webhook.url.address()).to_owned();
                Some(Arc::new(TlsClient {
                    connector: self.connector(&table, &tls.settings, Protocol::Http)?,
                    table,
                    server_name: tls.server_name.clone().unwrap_or_else(host),
                    partners: Arc::clone(&self.partners),
                    metrics: metrics.clone(),
                }))
            }
        };
        let secrets = secrets.ok()?;
        self.files
            .0
            .push((table.clone(), Arc::<WebhookSecrets>::clone(&secrets)));
        Some(EndpointFiles {
            table,
            secrets,
            tls,
        })
    }

    /// Registers successfully loaded files for reloading, or records the error as a problem and returns `None`.
    fn register<T: Reload>(&mut self, table: &str, loaded: Result<T, LoadError>) -> Option<Arc<T>> {
        let loaded = loaded.inspect_err(|error| self.problems.push(file_problem(table, error)));
        let loaded = Arc::new(loaded.ok()?);
        self.files
            .0
            .push((table.to_owned(), Arc::<T>::clone(&loaded)));
        Some(loaded)
    }
}

/// A connector that trusts the system's CAs.
struct SystemTrust(Arc<Connector>);

impl SystemTrust {
    fn new(settings: &Settings) -> Result<Self, LoadError> {
        let bundle = openssl_probe::probe().cert_file.ok_or_else(|| LoadError {
            setting: "ca",
            text: "it is not set, and the system has no CA bundle; set it, or SSL_CERT_FILE"
                .to_owned(),
        })?;
        let settings = Settings {
            ca: Some(bundle),
            ..settings.clone()
        };
        Ok(Self(Arc::new(Connector::new(settings, Protocol::Http)?)))
    }
}

impl Reload for SystemTrust {
    fn reload(&self) -> bool {
        self.0.reload()
    }

    /// Returns the status without the CA expiry. Some public CA in the system's bundle is always about to expire, and
    /// that must not raise an alert.
    fn status(&self) -> FileStatus {
        FileStatus {
            ca_expires_at_ms: None,
            ..self.0.status()
        }
    }
}
