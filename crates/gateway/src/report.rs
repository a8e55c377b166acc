//! The periodic report that has the cluster's status show what only a gateway knows.
//!
//! A report repeats all current warnings, so a new leader has them within one interval.

mod certificates;
mod senders;

use std::sync::Arc;
use std::time::Duration;

use ordo_client::Admin;
use ordo_wire::gateway_report::{
    KINDS, REPORT_EVERY, TEXT_BYTES_MAX, WARNINGS_PER_KIND_MAX, age_ms,
};
use ordo_wire::v1::{ClusterProblemKind as Kind, GatewayWarning, ReportGatewayRequest};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use xxhash_rust::xxh3::xxh3_64_with_seed;

pub(crate) use self::certificates::PartnerCertificates;
pub(crate) use self::senders::SenderTroubles;
use crate::tls::TlsFiles;

/// The time limit of one report, which is also the longest delay that it adds to a shutdown.
const REPORTED_WITHIN: Duration = Duration::from_secs(2);

/// Identifies a sender or a certificate, in the same way on every gateway.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Subject(u64);

impl Subject {
    pub(crate) fn of(parts: &[&[u8]]) -> Self {
        let hash = |seed, part: &&[u8]| xxh3_64_with_seed(part, seed);
        Self(parts.iter().fold(0, hash))
    }

    fn warning(self, kind: Kind, text: &str, age: Duration) -> GatewayWarning {
        GatewayWarning {
            kind: kind.into(),
            subject: self.0,
            text: text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned(),
            age_ms: age_ms(age),
        }
    }
}

/// Sends a gateway's reports.
#[derive(Clone)]
pub(crate) struct Report {
    pub(crate) admin: Admin,
    pub(crate) senders: Arc<SenderTroubles>,
    pub(crate) partners: Arc<PartnerCertificates>,
    pub(crate) files: Arc<TlsFiles>,
}

impl Report {
    pub(crate) async fn repeat(self, end: CancellationToken) {
        let repeat = async {
            loop {
                self.send(self.request()).await;
                sleep(REPORT_EVERY).await;
            }
        };
        end.run_until_cancelled(repeat).await;
    }

    /// Sends what has happened to senders since the last report, before the process ends.
    pub(crate) async fn finish(&self) {
        let request = self.request();
        if request != ReportGatewayRequest::default() {
            self.send(request).await;
        }
    }

    fn request(&self) -> ReportGatewayRequest {
        let (mut all, passes) = self.senders.report();
        all.extend(certificates::warnings(&self.files, &self.partners));
        all.sort_by_key(|warning| warning.age_ms);
        let latest = |kind| {
            let of_kind = all.iter().filter(move |warning| warning.kind() == kind);
            of_kind.take(WARNINGS_PER_KIND_MAX).cloned()
        };
        let warnings = KINDS.into_iter().flat_map(latest).collect();
        ReportGatewayRequest { warnings, passes }
    }

    /// A failure is not a warning of its own: `cluster_health` reports a cluster that is unreachable or refuses the
    /// gateway, and older nodes do not know the call.
    async fn send(&self, request: ReportGatewayRequest) {
        match timeout(REPORTED_WITHIN, self.admin.report_gateway(request)).await {
            Ok(Ok(response)) => self.senders.take_response(&response),
            Ok(Err(error)) => tracing::debug!(%error, "the report to the cluster has failed"),
            Err(_) => tracing::debug!("the report to the cluster has timed out"),
        }
    }
}
