//! The gateway's periodic report to the cluster, which lets `ordo status` show problems that only a gateway can see.
//!
//! Each report repeats all current warnings, so a new leader has them within one interval.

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
pub(crate) use self::senders::SenderProblems;
use crate::tls::TlsFiles;

/// Timeout for sending one report. This is also the longest delay that the final report adds to a shutdown.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// A hash that identifies what a warning is about, such as a sender or a certificate. Every gateway computes the same
/// hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct WarningSubject(u64);

impl WarningSubject {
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

/// Collects a gateway's warnings, and sends them to the cluster periodically.
#[derive(Clone)]
pub(crate) struct GatewayReporter {
    pub(crate) admin: Admin,
    pub(crate) senders: Arc<SenderProblems>,
    pub(crate) partners: Arc<PartnerCertificates>,
    pub(crate) files: Arc<TlsFiles>,
}

impl GatewayReporter {
    pub(crate) async fn repeat(self, end: CancellationToken) {
        let repeat = async {
            loop {
                self.send(self.request()).await;
                sleep(REPORT_EVERY).await;
            }
        };
        end.run_until_cancelled(repeat).await;
    }

    /// Sends a final report at shutdown, unless there is nothing to report.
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

    /// Sends one report, and applies the leader's response. A failure is logged only at debug level, because
    /// `cluster_health` already warns of a cluster that is unreachable or denies the gateway.
    async fn send(&self, request: ReportGatewayRequest) {
        match timeout(REPORT_TIMEOUT, self.admin.report_gateway(request)).await {
            Ok(Ok(response)) => self.senders.take_response(&response),
            Ok(Err(error)) => tracing::debug!(%error, "the report to the cluster has failed"),
            Err(_) => tracing::debug!("the report to the cluster has timed out"),
        }
    }
}
