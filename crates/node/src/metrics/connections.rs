//! Metrics of connections and of TLS.

use super::Label;
use ordo_tls::HandshakeFailureCause;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use std::sync::atomic::AtomicU64;

type Labels = [(&'static str, &'static str); 2];

ordo_server::metrics! {
    /// Metrics of connections and TLS, labeled by `port`. The gauges about certificate files are updated on each
    /// scrape.
    #[derive(Clone, Debug)]
    pub(crate) struct ConnectionMetrics {
        #[metric("connections",
            "Number of open incoming connections, by port (public, peer or http) and transport (tls or plaintext)")]
        open: Family<Labels, Gauge>,
        #[metric("tls_handshake_failures",
            "Number of failed TLS handshakes, by port (public, peer, http, or peer_outgoing for connections to other nodes) and cause")]
        handshake_failures: Family<Labels, Counter>,
        #[metric("tls_certificate_expiry_days",
            "Days until the certificate in use expires, by port; negative once it has expired")]
        pub(crate) certificate_expiry_days: Family<Label, Gauge<f64, AtomicU64>>,
        #[metric("tls_ca_expiry_days", "Days until the first of the trusted CA certificates expires, by port")]
        pub(crate) ca_expiry_days: Family<Label, Gauge<f64, AtomicU64>>,
        #[metric("tls_reload_failed",
            "1 while a port's certificate, key or CA file cannot be used and the previous files stay in use, otherwise 0")]
        pub(crate) reload_failed: Family<Label, Gauge>,
    }
}

impl ConnectionMetrics {
    /// Returns the gauge of open connections for `port` and `transport`.
    pub(crate) fn open(&self, port: &'static str, transport: &'static str) -> Gauge {
        let labels = [("port", port), ("transport", transport)];
        self.open.get_or_create_owned(&labels)
    }

    /// Counts a failed handshake.
    pub(crate) fn handshake_failed(&self, port: &'static str, cause: HandshakeFailureCause) {
        let labels = [("port", port), ("cause", cause.label())];
        self.handshake_failures.get_or_create(&labels).inc();
    }

    pub(super) fn start_at_zero(&self) {
        for port in ["public", "peer", "http", "peer_outgoing"] {
            for cause in HandshakeFailureCause::ALL {
                let labels = [("port", port), ("cause", cause.label())];
                self.handshake_failures.get_or_create_owned(&labels);
            }
        }
    }
}
