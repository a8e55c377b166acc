//! TLS on a node's ports, and the related status and metrics.

use super::insecure_clients::InsecureClients;
use crate::config::{Config, Port, TlsFiles};
use crate::metrics::ConnectionMetrics;
use ordo_server::tls::TlsPort;
use ordo_tls::{FileStatus, FilesOnDisk, LoadError, Reload, Settings};
use ordo_wire::v1::{self, ClusterProblemKind as Kind};
use prometheus_client::metrics::gauge::Gauge;
use std::collections::BTreeMap;
use std::sync::Arc;

const DAY_MS: u64 = 24 * 60 * 60 * 1_000;
/// How long before a certificate expires the status starts to report a problem.
const EXPIRY_WARNING_MS: u64 = 30 * DAY_MS;

/// The TLS state of all ports of a node, and the list of insecure clients.
pub(crate) struct TransportSecurity {
    config: Arc<Config>,
    files: TlsFiles,
    metrics: ConnectionMetrics,
    clients: Arc<InsecureClients>,
}

/// How one port secures and counts new connections. The default uses plaintext and reports nothing.
#[derive(Default)]
pub(crate) struct PortSecurity {
    pub(super) tls: Option<Arc<TlsPort>>,
    pub(super) open_plaintext: Gauge,
    pub(super) open_tls: Gauge,
    pub(super) clients: Option<Arc<InsecureClients>>,
}

impl TransportSecurity {
    pub(crate) fn new(config: Arc<Config>, files: TlsFiles, metrics: ConnectionMetrics) -> Self {
        Self {
            config,
            files,
            metrics,
            clients: Arc::default(),
        }
    }

    /// Returns the TLS acceptor, gauges and client tracking for the listener of `port`.
    pub(crate) fn port(&self, port: Port) -> PortSecurity {
        let name = port.name();
        let metrics = self.metrics.clone();
        let count = move |cause| metrics.handshake_failed(name, cause);
        let acceptor = self.files.acceptors.get(&port).cloned();
        PortSecurity {
            tls: acceptor.map(|acceptor| TlsPort::new(name, acceptor, count)),
            open_plaintext: self.metrics.open(name, "plaintext"),
            open_tls: self.metrics.open(name, "tls"),
            clients: (port == Port::Public).then(|| Arc::clone(&self.clients)),
        }
    }

    /// Returns true if any port uses TLS.
    pub(crate) fn has_files(&self) -> bool {
        !self.files.acceptors.is_empty()
    }

    /// Reloads the TLS files of all ports, with blocking I/O. `peer_files` has the peer port's files, already read and
    /// tested against the other nodes, or the reason why they are unusable. Ports configured with the same paths get
    /// that result too, because a certificate that the nodes refuse would also lock clients out.
    pub(crate) fn reload(&self, peer_files: Option<Result<&FilesOnDisk, &LoadError>>) {
        let paths = |settings: &Settings| {
            [
                settings.certificate.clone(),
                settings.key.clone(),
                settings.ca.clone(),
            ]
        };
        for acceptor in self.files.acceptors.values() {
            let is_shared = paths(acceptor.settings()) == paths(&self.config.tls.peer);
            if let Some(files) = peer_files
                && is_shared
            {
                acceptor.load(files)
            } else {
                acceptor.reload()
            };
        }
        if let Some((connector, files)) = self.files.connector.as_ref().zip(peer_files) {
            connector.load(files);
        }
    }

    /// Returns the security section of this node's status: the access mode, each port's TLS state, and the insecure
    /// clients.
    pub(crate) fn status(&self) -> v1::NodeSecurity {
        let listener = |port: Port| {
            let acceptor = self.files.acceptors.get(&port);
            let files = acceptor
                .map(|acceptor| acceptor.status())
                .unwrap_or_default();
            let certificate = files.certificate.as_ref();
            v1::ListenerSecurity {
                name: port.name().to_owned(),
                tls_mode: self.config.tls.of(port).mode.to_string(),
                certificate_expires_at_ms: certificate
                    .map_or(0, |certificate| certificate.not_after_ms),
                ca_expires_at_ms: files.ca_expires_at_ms.unwrap_or(0),
                reload_error: files
                    .error
                    .map(|error| error.to_string())
                    .unwrap_or_default(),
                certificate_serial: certificate
                    .map(|certificate| certificate.serial.to_string())
                    .unwrap_or_default(),
            }
        };
        let (insecure_clients, insecure_clients_omitted) = self.clients.list();
        v1::NodeSecurity {
            access_mode: self.config.access.mode.as_str().to_owned(),
            listeners: Port::ALL.map(listener).into(),
            insecure_clients,
            insecure_clients_omitted,
        }
    }

    /// Returns status problems for unusable TLS files and expiring certificates. Ports with the same problem are
    /// reported together.
    pub(crate) fn problems(&self, wall_ms: u64) -> Vec<v1::ClusterProblem> {
        let mut found: BTreeMap<(String, Kind), Vec<&str>> = BTreeMap::new();
        for (port, files) in self.statuses() {
            let unusable = files.error.map(|error| {
                format!(
                    "the files on disk cannot be used, and the previous ones stay in use: {error}"
                )
            });
            let own = files.certificate.and_then(|certificate| {
                let when = expiry(certificate.not_after_ms, wall_ms)?;
                let kind = if certificate.not_after_ms < wall_ms {
                    Kind::CertificateExpired
                } else {
                    Kind::Certificate
                };
                Some((format!("the certificate {when}; replace its file"), kind))
            });
            let ca = files
                .ca_expires_at_ms
                .and_then(|at_ms| expiry(at_ms, wall_ms));
            let ca = ca.map(|when| {
                format!("a trusted CA {when}; rotate it, or remove it from the CA file")
            });
            let warnings = [unusable, ca].into_iter().flatten();
            for problem in warnings.map(|text| (text, Kind::Certificate)).chain(own) {
                found.entry(problem).or_default().push(port);
            }
        }
        let node_id = self.config.node_id;
        let sentence = |((text, kind), ports): ((String, Kind), Vec<&str>)| {
            kind.problem(format!(
                "node {node_id}, TLS ({}): {text}",
                ports.join(", ")
            ))
        };
        found.into_iter().map(sentence).collect()
    }

    /// Updates the gauges for failed reloads and for the expiry of certificates and CAs.
    pub(crate) fn update_metrics(&self, wall_ms: u64) {
        let days = |at_ms: u64| (at_ms as f64 - wall_ms as f64) / DAY_MS as f64;
        let metrics = &self.metrics;
        for (port, files) in self.statuses() {
            let label = [("port", port)];
            let failed = i64::from(files.error.is_some());
            metrics.reload_failed.get_or_create(&label).set(failed);
            if let Some(certificate) = files.certificate {
                let gauge = metrics.certificate_expiry_days.get_or_create(&label);
                gauge.set(days(certificate.not_after_ms));
            }
            if let Some(at_ms) = files.ca_expires_at_ms {
                metrics
                    .ca_expiry_days
                    .get_or_create(&label)
                    .set(days(at_ms));
            }
        }
    }

    fn statuses(&self) -> impl Iterator<Item = (&'static str, FileStatus)> {
        let acceptors = self.files.acceptors.iter();
        acceptors.map(|(port, acceptor)| (port.name(), acceptor.status()))
    }
}

/// Describes the expiry time `at_ms` relative to the current time `wall_ms`. Returns `None` if the expiry is too far
/// away to warn about.
fn expiry(at_ms: u64, wall_ms: u64) -> Option<String> {
    match at_ms.checked_sub(wall_ms) {
        None => Some("has expired".to_owned()),
        Some(EXPIRY_WARNING_MS..) => None,
        Some(..DAY_MS) => Some("expires in less than a day".to_owned()),
        Some(left_ms) => Some(format!(
            "expires in less than {} days",
            left_ms / DAY_MS + 1
        )),
    }
}
