//! The TLS files of a gateway: loaded at the start, and reloaded when they change.

use std::sync::Arc;

use ordo_server::config::file_problem;
use ordo_server::tls::TlsPort;
use ordo_tls::{
    Acceptor, Connector, HandshakeError, Io, LoadError, Mode, Protocol, Reload, Settings,
};
use tokio::net::TcpStream;

use crate::config::{ConfigErrors, GatewayConfig, Problem};
use crate::metrics::Metrics;

/// TLS for every address of a configuration. `None` stands for plaintext.
pub(crate) struct Tls {
    /// One for each `[[listen]]`.
    pub(crate) listen: Vec<Option<Arc<TlsPort>>>,
    /// One for each `[[send]]`.
    pub(crate) send: Vec<Option<Arc<TlsClient>>>,
    pub(crate) http: Option<Arc<TlsPort>>,
    pub(crate) files: Arc<TlsFiles>,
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
            let (settings, table) = (&send.tls.as_ref()?.settings, format!("send[{i}].tls"));
            Some(Arc::new(TlsClient {
                connector: loader.connector(&table, settings)?,
                table,
                server_name: send.server_name().to_owned(),
                metrics: metrics.clone(),
            }))
        });
        let send = send.collect();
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
            http,
            files: Arc::new(loader.files),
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

    /// Updates the metrics about the files.
    pub(crate) fn report(&self, metrics: &Metrics) {
        for (table, files) in &self.0 {
            metrics.tls_files(table, &files.status());
        }
    }
}

impl TlsClient {
    /// Performs the handshake. The caller reports a failure to [`TlsClient::count_failure`].
    pub(crate) async fn connect(&self, stream: TcpStream) -> Result<Box<dyn Io>, HandshakeError> {
        Ok(self.connector.connect(stream, &self.server_name).await?.0)
    }

    pub(crate) fn count_failure(&self, error: &HandshakeError) {
        self.metrics.handshake_failed(&self.table, error.cause);
    }
}

#[derive(Default)]
struct Loader {
    files: TlsFiles,
    connectors: Vec<(Settings, Arc<Connector>)>,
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
        let (name, metrics) = (table.clone(), metrics.clone());
        let count = move |cause| metrics.handshake_failed(&table, cause);
        Some(TlsPort::new(name, acceptor, count))
    }

    /// Receivers with equal settings share a connector, so that its files are read once. It holds no connections.
    fn connector(&mut self, table: &str, settings: &Settings) -> Option<Arc<Connector>> {
        if let Some((_, connector)) = self.connectors.iter().find(|(it, _)| it == settings) {
            return Some(Arc::clone(connector));
        }
        let connector = self.keep(table, Connector::new(settings.clone(), Protocol::Mllp))?;
        self.connectors
            .push((settings.clone(), Arc::clone(&connector)));
        Some(connector)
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
