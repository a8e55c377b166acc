//! Metrics of the comparison of state hashes between replicas, which detects divergence.

use super::gauge_of;
use crate::divergence::Divergence;
use prometheus_client::metrics::gauge::Gauge;

ordo_server::metrics! {
    /// Results of comparing state hashes between replicas, updated on each scrape.
    #[derive(Debug)]
    pub(crate) struct DivergenceMetrics {
        #[metric("state_differences",
            "Number of members that this node knows to have diverged, or whose state hash differs from its own; above 0 a replica is damaged")]
        differences: Gauge,
        #[metric("state_diverged",
            "1 if this node's state differed from that of an agreeing majority and the node has to be rebuilt, otherwise 0")]
        diverged: Gauge,
        #[metric("state_agreed_index",
            "Log index of the last comparison in which this node's state hash was that of a majority; 0 if there was none since the node started")]
        agreed_index: Gauge,
        #[metric("state_agreed_age_seconds",
            "Time since the last comparison in which this node's state hash was that of a majority, in seconds; 0 if there was none since the node started")]
        agreed_age_seconds: Gauge,
        #[metric("history_conflict",
            "1 if this node knows that members have two histories because a reverted node took part in a quorum, otherwise 0")]
        pub(crate) history_conflict: Gauge,
    }
}

impl DivergenceMetrics {
    pub(crate) fn show(&self, divergence: &Divergence) {
        let differences = divergence.problems().len();
        self.differences.set(gauge_of(differences as u64));
        self.diverged.set(i64::from(divergence.is_diverged()));
        let agreement = divergence.agreement().unwrap_or_default();
        self.agreed_index.set(gauge_of(agreement.index));
        self.agreed_age_seconds
            .set(gauge_of(agreement.age_ms / 1_000));
    }
}
