//! The TLS files of a gateway, and its webhooks' secrets: loaded at the start, and reloaded when they change.

use std::sync::Arc;

use ordo_server::config::file_problem;
use ordo_server::tls::TlsPort;
use ordo_tls::{
    Acceptor, Certificate, Connector, FileStatus, HandshakeError, Io, LoadError, Mode, Protocol,
    Reload, Settings,
};

use crate::config::{ConfigErrors, GatewayConfig, Problem, SendTls, WebhookConfig};
use crate::metrics::Metrics;
use crate::report::PartnerCertificates;
use crate::webhook::{EndpointFiles, Secrets};

/// TLS for every address of a configuration. `None` stands for plaintext.
pub(crate) struct Tls {
    /// One for each `[[listen]]`.
    pub(crate) listen: Vec<Option<Arc<TlsPort>>>,
    /// One for each `[[send]]`; `None` also for a webhook.
    pub(crate) send: Vec<Option<Arc<TlsClient>>>,
    /// One for each `[[send]]`; `None` for MLLP.
    pub(crate) send_webhooks: Vec<Option<EndpointFiles>>,
    /// One for each `[[stage]]`.
    pub(crate) stage_webhooks: Vec<EndpointFiles>,
    pub(crate) http: Option<Arc<TlsPort>>,
    pub(crate) files: Arc<TlsFiles>,
    pub(crate) partners: Arc<PartnerCertificates>,
}

/// All files in use, by the table that names them.
#[derive(Default)]
pub(crate) struct TlsFiles(Vec<(String, Arc<dyn Reload>)>);

/// Starts TLS on the connections to one receiver.
pub(crate) struct TlsClient {
    table: String,
    connector: Arc<Connector>,
    server_name: String,
    metrics: Metrics,
    partners: Arc<PartnerCertificates>,
}

impl Tls {
    /// Reads all files, and reports every table with one that cannot be used.
    pub(crate) fn load(config: &GatewayConfig, metrics: &Metrics) -> Result<Self, ConfigErrors> {
        let mut loader = Loader::default();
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
        // The client library reads these files itself. They are followed here for their metrics.
        if let Some(settings) = config.cluster_tls() {
            loader.keep("credentials", Connector::new(settings, Protocol::Grpc));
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
    /// Reloads the files until the future is dropped.
    pub(crate) async fn watch(&self) {
        if !self.0.is_empty() {
            ordo_tls::watch(self.0.iter().map(|(_, files)| Arc::clone(files)).collect()).await;
        }
    }

    /// Why some partners may refuse the certificates, in sentences.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let of_table = |(table, files): &(String, Arc<dyn Reload>)| {
            let warnings = files.status().warnings.into_iter();
            warnings
                .map(|text| format!("{table}.certificate: {text}"))
                .collect::<Vec<_>>()
        };
        self.0.iter().flat_map(of_table).collect()
    }

    /// The gateway's own certificates, by table.
    pub(crate) fn certificates(&self) -> impl Iterator<Item = (&str, Certificate)> {
        (self.0.iter())
            .filter_map(|(table, files)| Some((table.as_str(), files.status().certificate?)))
    }

    /// Updates the metrics about the files.
    pub(crate) fn report(&self, metrics: &Metrics) {
        for (table, files) in &self.0 {
            metrics.tls_files(table, &files.status());
        }
    }
}

impl TlsClient {
    /// Performs the handshake. The caller reports a failure to [`TlsClient::count_failure`].
    pub(crate) async fn connect(&self, stream: Box<dyn Io>) -> Result<Box<dyn Io>, HandshakeError> {
        let (stream, certificate) = self.connector.connect(stream, &self.server_name).await?;
        self.partners
            .receiver(&self.table, &self.server_name, certificate);
        Ok(stream)
    }

    pub(crate) fn count_failure(&self, error: &HandshakeError) {
        self.metrics.handshake_failed(&self.table, error.cause);
    }
}

#[derive(Default)]
struct Loader {
    files: TlsFiles,
    partners: Arc<PartnerCertificates>,
    connectors: Vec<(Settings, Protocol, Arc<Connector>)>,
    problems: Vec<Problem>,
}

impl Loader {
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
        let acceptor = self.keep(&table, Acceptor::new(settings.clone(), protocol))?;
        let name = table.clone();
        let metrics = metrics.clone();
        let count = move |cause| metrics.handshake_failed(&table, cause);
        Some(TlsPort::new(name, acceptor, count))
    }

    /// Receivers with equal settings share a connector, so that its files are read once. It holds no connections.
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
            Arc::clone(&self.keep(table, SystemTrust::new(settings))?.0)
        } else {
            self.keep(table, Connector::new(settings.clone(), protocol))?
        };
        self.connectors
            .push((settings.clone(), protocol, Arc::clone(&connector)));
        Some(connector)
    }

    /// `None` if a problem was recorded.
    fn webhook(
        &mut self,
        table: String,
        webhook: &WebhookConfig,
        tls: Option<&SendTls>,
        metrics: &Metrics,
    ) -> Option<EndpointFiles> {
        let secrets = Secrets::load(webhook).map(Arc::new);
        let secrets =
            secrets.inspect_err(|error| self.problems.push(Secrets::problem(&table, error)));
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
            .push((table.clone(), Arc::<Secrets>::clone(&secrets)));
        Some(EndpointFiles {
            table,
            secrets,
            tls,
        })
    }

    fn keep<T: Reload>(&mut self, table: &str, loaded: Result<T, LoadError>) -> Option<Arc<T>> {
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

    /// Some public CA is always about to expire, which must not raise an alert.
    fn status(&self) -> FileStatus {
        FileStatus {
            ca_expires_at_ms: None,
            ..self.0.status()
        }
    }
}
