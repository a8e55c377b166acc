//! Metrics of access control.

use super::{Label, label_of};
use ordo_wire::v1::Reason;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;

ordo_server::metrics! {
    /// Metrics of callers that access control refuses. No label identifies a caller; the audit trail does that.
    #[derive(Debug)]
    pub(crate) struct AccessMetrics {
        #[metric("access_denied",
            "Number of requests refused for their credentials, their role or their identity's limits, by reason code")]
        denied: Family<Label, Counter>,
        #[metric("access_would_deny",
            "Number of requests that were served only because access.mode is log, by reason code; at most 8 for each stream")]
        would_deny: Family<Label, Counter>,
        #[metric("access_rate_limited", "Number of failed authentications beyond the limit for their address")]
        pub(crate) rate_limited: Counter,
        #[metric("tokens_expiring", "Number of tokens that are in use on this node and expire soon or have expired")]
        pub(crate) tokens_expiring: Gauge,
    }
}

impl AccessMetrics {
    /// Counts a refused request. If `is_enforced` is false, the refusal was only logged and the request was served.
    pub(crate) fn count_refusal(&self, reason: Reason, is_enforced: bool) {
        let counters = if is_enforced {
            &self.denied
        } else {
            &self.would_deny
        };
        counters.get_or_create(&label_of(reason)).inc();
    }

    pub(super) fn start_at_zero(&self) {
        for reason in [
            Reason::Unauthenticated,
            Reason::CredentialsExpired,
            Reason::CredentialsRevoked,
            Reason::PermissionDenied,
            Reason::RateLimited,
            Reason::IdentityProviderUnavailable,
        ] {
            self.denied.get_or_create_owned(&label_of(reason));
            self.would_deny.get_or_create_owned(&label_of(reason));
        }
    }
}
