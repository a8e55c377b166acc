//! Metrics of the health checks: settings, clocks, the configuration file, erasures, clients that cannot reach the
//! leader, and gateways.

use super::gauge_of;
use crate::checks::NodeHealthChecks;
use crate::checks::cut_off_clients::LiveLeader;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use std::sync::atomic::AtomicU64;

ordo_server::metrics! {
    /// Results of the health checks, updated on each scrape.
    #[derive(Debug)]
    pub(crate) struct CheckMetrics {
        #[metric("settings_differing",
            "Number of settings that must agree and differ between the nodes that answer this one")]
        settings_differing: Gauge,
        #[metric("configuration_unusable",
            "1 if this node would not come back after a restart with the configuration on its disk, otherwise 0")]
        configuration_unusable: Gauge,
        #[metric("clock_difference_seconds",
            "Greatest difference between this node's wall clock and another node's, after allowing for network delay, \
             in seconds")]
        clock_difference_seconds: Gauge<f64, AtomicU64>,
        #[metric("erasure_overdue",
            "1 if this node's files have kept dropped contents for longer than storage.erase_within_ms, otherwise 0")]
        erasure_overdue: Gauge,
        #[metric("identity_provider_unavailable",
            "1 if this node's last attempt to get the OpenID Connect provider's keys has failed, otherwise 0")]
        identity_provider_unavailable: Gauge,
        #[metric("clients_cut_off",
            "Number of clients, by address and identity, that reach this node but not the leader; at most 1,000")]
        clients_cut_off: Gauge,
        #[metric("gateway_warnings",
            "Number of lines that the status shows about senders and certificates of gateways. It is 0 on followers")]
        gateway_warnings: Gauge,
        #[metric("feature_level_held_back",
            "1 if the feature level is held back by this node's raft.auto_raise_level = false, or by a member that has \
             run an older version for a day, otherwise 0")]
        pub(crate) feature_level_held_back: Gauge,
        /// This gauge and `erasures` are updated by the erasure task instead of on each scrape.
        #[metric("erased_index",
            "Log index through which all dropped contents are erased from this node's files; 0 without storage.erase_within_ms")]
        pub(crate) erased_index: Gauge,
        #[metric("erasures", "Number of completed erasures of dropped contents")]
        pub(crate) erasures: Counter,
    }
}

impl CheckMetrics {
    pub(crate) fn show(
        &self,
        checks: &NodeHealthChecks,
        leader: Option<LiveLeader>,
        leading_term: Option<u64>,
    ) {
        let warnings = checks.gateways.problems(leading_term).len() as u64;
        self.gateway_warnings.set(gauge_of(warnings));
        let cut_off = checks.cut_off_clients.list(leader).len() as u64;
        self.clients_cut_off.set(gauge_of(cut_off));
        let differing = checks.differences().len() as u64;
        self.settings_differing.set(gauge_of(differing));
        self.configuration_unusable
            .set(i64::from(checks.would_not_start()));
        self.clock_difference_seconds
            .set(checks.clock_difference_ms() as f64 / 1_000.0);
        self.erasure_overdue
            .set(i64::from(checks.overdue_erasure().is_some()));
        self.identity_provider_unavailable
            .set(i64::from(checks.provider_problem().is_some()));
    }
}
