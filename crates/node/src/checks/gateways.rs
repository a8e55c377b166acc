//! The warnings that gateways have reported to this node as the leader.
//!
//! A warning outlives the reporting gateway process, so a restart hides nothing. Gateways with the same identity share
//! their warnings: when a sender's message gets through at one gateway, the warning about that sender also ends at the
//! others.

use ordo_wire::gateway_report::{
    KINDS, REPORT_EVERY, SENDER_WARNING_LASTS, SUBJECTS_MAX, TEXT_BYTES_MAX, WARNINGS_PER_KIND_MAX,
    age_ms, ends_with_pass,
};
use ordo_wire::request::check_bytes;
use ordo_wire::status::Failure;
use ordo_wire::v1::{
    ClusterProblem, ClusterProblemKind as Kind, ReportGatewayRequest, ReportGatewayResponse,
    SenderPass,
};
use parking_lot::{Mutex, MutexGuard};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long a warning about a certificate remains after its last report.
const CERTIFICATE_WARNING_LASTS: Duration = REPORT_EVERY.saturating_mul(3);
/// Maximum number of warnings of one kind that the status lists. A gateway's report holds more than this, so if a
/// gateway had to omit warnings, the status always says that there are more.
const LISTED_MAX: usize = 20;

/// The gateways' warnings in the current Raft term. Every method takes the term in which this node leads, and discards
/// the warnings of any other term.
#[derive(Default)]
pub(crate) struct GatewayWarnings(Mutex<TermWarnings>);

#[derive(Default)]
struct TermWarnings {
    number: Option<u64>,
    by_identity: BTreeMap<Option<Arc<str>>, WarningsBySubject>,
}

type WarningsBySubject = BTreeMap<(u64, Kind), StoredGatewayWarning>;

struct StoredGatewayWarning {
    text: String,
    /// When the warning expires: the time of the last occurrence plus a duration that depends on the kind.
    expires_at: Instant,
    /// The last time that a gateway accepted a message from the sender that this warning is about.
    passed_at: Option<Instant>,
}

impl StoredGatewayWarning {
    /// Returns the time at which a gateway accepted a message from the warning's sender, if that was after the
    /// warning's last occurrence and so ended the warning.
    fn ended_at(&self) -> Option<Instant> {
        self.passed_at
            .filter(|at| *at + SENDER_WARNING_LASTS >= self.expires_at)
    }
}

impl GatewayWarnings {
    /// Merges a gateway's report into the warnings of its identity. The response lists the senders whose warnings have
    /// ended, and those whose warnings would end if one of their messages were accepted.
    pub(crate) fn merge_report(
        &self,
        term: Option<u64>,
        identity: Option<&Arc<str>>,
        address: Option<IpAddr>,
        report: ReportGatewayRequest,
    ) -> Result<ReportGatewayResponse, Failure> {
        check(&report)?;
        let now = Instant::now();
        let mut term = self.lock_for(term);
        let warnings = term.by_identity.entry(identity.cloned()).or_default();
        let gateway = address.map_or_else(String::new, |at| format!(" at {}", at.to_canonical()));
        for reported in report.warnings {
            let lasts = match reported.kind() {
                Kind::GatewayCertificate => CERTIFICATE_WARNING_LASTS,
                _ => SENDER_WARNING_LASTS,
            };
            let expires_at = now + lasts.saturating_sub(Duration::from_millis(reported.age_ms));
            let key = (reported.subject, reported.kind());
            let known = warnings.get(&key);
            if known.is_none_or(|known| known.expires_at <= expires_at) {
                let text = reported.text.replace(char::is_control, " ");
                let warning = StoredGatewayWarning {
                    text: format!("gateway{gateway}: {text}"),
                    expires_at,
                    passed_at: known.and_then(|known| known.passed_at),
                };
                warnings.insert(key, warning);
            }
        }
        for pass in report.passes {
            let passed_at = now.checked_sub(Duration::from_millis(pass.age_ms));
            for kind in KINDS.into_iter().filter(|kind| ends_with_pass(*kind)) {
                if let Some(warning) = warnings.get_mut(&(pass.subject, kind)) {
                    warning.passed_at = warning.passed_at.max(passed_at);
                }
            }
        }
        while warnings.len() > SUBJECTS_MAX {
            let first_to_go = warnings.iter().min_by_key(|((_, kind), warning)| {
                let is_certificate = *kind == Kind::GatewayCertificate;
                (
                    warning.ended_at().is_none(),
                    is_certificate,
                    warning.expires_at,
                )
            });
            let key = *first_to_go.expect("the map is not empty").0;
            warnings.remove(&key);
        }
        let mut response = ReportGatewayResponse::default();
        for (&(subject, kind), warning) in warnings.iter() {
            if let Some(at) = warning.ended_at() {
                let age_ms = age_ms(now - at);
                response.passes.push(SenderPass { subject, age_ms });
            } else if ends_with_pass(kind) {
                response.warned_subjects.push(subject);
            }
        }
        Ok(response)
    }

    /// Moves the warnings of a gateway's former identity to its current one, so that the gateway's reports can still
    /// end them.
    pub(crate) fn transfer_warnings(
        &self,
        term: Option<u64>,
        former: &Arc<str>,
        current: Option<&Arc<str>>,
    ) {
        let by_identity = &mut self.lock_for(term).by_identity;
        for (key, warning) in by_identity
            .remove(&Some(Arc::clone(former)))
            .unwrap_or_default()
        {
            let warnings = by_identity.entry(current.cloned()).or_default();
            warnings.entry(key).or_insert(warning);
        }
    }

    /// Returns the most recent open warnings of each kind as status problems.
    pub(crate) fn problems(&self, term: Option<u64>) -> Vec<ClusterProblem> {
        let term = self.lock_for(term);
        let mut problems = Vec::new();
        for kind in KINDS {
            let all = term.by_identity.values().flatten();
            let mut open: Vec<_> = all
                .filter(|(key, warning)| key.1 == kind && warning.ended_at().is_none())
                .map(|(_, warning)| warning)
                .collect();
            open.sort_by_key(|warning| Reverse(warning.expires_at));
            let mut texts: Vec<&str> = (open.iter().take(LISTED_MAX))
                .map(|warning| warning.text.as_str())
                .collect();
            texts.sort_unstable();
            texts.dedup();
            if open.len() > LISTED_MAX {
                texts.push("there are more, which the gateways' logs name");
            }
            problems.extend(texts.into_iter().map(|text| kind.problem(text)));
        }
        problems
    }

    /// Locks the warnings, and first discards those that have expired or belong to another term than `number`.
    fn lock_for(&self, number: Option<u64>) -> MutexGuard<'_, TermWarnings> {
        let mut term = self.0.lock();
        let is_same = std::mem::replace(&mut term.number, number) == number && number.is_some();
        let now = Instant::now();
        term.by_identity.retain(|_, warnings| {
            warnings.retain(|_, warning| is_same && now < warning.expires_at);
            !warnings.is_empty()
        });
        term
    }
}

fn check(report: &ReportGatewayRequest) -> Result<(), Failure> {
    let warnings_max = KINDS.len() * WARNINGS_PER_KIND_MAX;
    for (field, count, max) in [
        ("warnings", report.warnings.len(), warnings_max),
        ("passes", report.passes.len(), SUBJECTS_MAX),
    ] {
        if count > max {
            let text = format!("{field} has {count} entries; at most {max} are allowed");
            return Err(Failure::field(field, text));
        }
    }
    // The kind is not validated: a warning of an unknown kind, as from a newer gateway, is accepted but never shown.
    (report.warnings.iter())
        .try_for_each(|warning| check_bytes("warnings.text", &warning.text, TEXT_BYTES_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;
    use ordo_wire::v1::GatewayWarning;
    use tokio::time::advance;

    const TERM: Option<u64> = Some(1);

    fn warning(kind: Kind, subject: u64, age_ms: u64) -> GatewayWarning {
        GatewayWarning {
            kind: kind.into(),
            subject,
            text: format!("sender\n{subject}"),
            age_ms,
        }
    }

    fn report(
        gateways: &GatewayWarnings,
        identity: &str,
        warnings: Vec<GatewayWarning>,
        passes: Vec<SenderPass>,
    ) -> Result<ReportGatewayResponse, Failure> {
        let address = Some([10, 0, 0, 1].into());
        let report = ReportGatewayRequest { warnings, passes };
        gateways.merge_report(TERM, Some(&identity.into()), address, report)
    }

    fn kinds(gateways: &GatewayWarnings) -> Vec<Kind> {
        let problems = gateways.problems(TERM);
        problems.iter().map(ClusterProblem::kind).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn a_warning_ends_with_its_time_its_term_or_a_later_pass() {
        let gateways = GatewayWarnings::default();
        let all = |age_ms| KINDS.map(|kind| warning(kind, 7, age_ms)).to_vec();
        let pass = |age_ms| vec![SenderPass { subject: 7, age_ms }];
        advance(REPORT_EVERY).await;
        let response = report(&gateways, "a", all(1_000), pass(2_000)).unwrap();
        assert!(response.warned_subjects.contains(&7));
        let text = &gateways.problems(TERM)[0].text;
        assert_eq!(text, "gateway at 10.0.0.1: sender 7");
        report(&gateways, "stranger", vec![], pass(0)).unwrap();
        assert_eq!(kinds(&gateways), KINDS);

        // The first gateway repeats its warnings after the sender has got through at a second one.
        report(&gateways, "a", vec![], pass(0)).unwrap();
        let response = report(&gateways, "a", all(1_000), vec![]).unwrap();
        assert_eq!(response.passes[0], pass(0)[0]);
        assert_eq!(kinds(&gateways), [KINDS[0], KINDS[3]]);
        advance(CERTIFICATE_WARNING_LASTS).await;
        assert_eq!(kinds(&gateways), [KINDS[0]]);
        report(&gateways, "a", all(0), vec![]).unwrap();
        advance(SENDER_WARNING_LASTS - REPORT_EVERY).await;
        assert_eq!(kinds(&gateways), KINDS[..3]);
        advance(REPORT_EVERY).await;
        assert_eq!(kinds(&gateways), []);

        report(&gateways, "a", all(0), vec![]).unwrap();
        assert_eq!(gateways.problems(Some(2)), []);
    }

    #[tokio::test(start_paused = true)]
    async fn reports_and_what_is_kept_of_them_are_bounded() {
        let gateways = GatewayWarnings::default();
        let many = |from: u64, count: u64| -> Vec<_> {
            let subjects = from..from + count;
            subjects.map(|n| warning(KINDS[1], n, 0)).collect()
        };
        let refused = report(&gateways, "a", many(0, 129), vec![]).unwrap_err();
        assert_eq!(
            refused.text,
            "warnings has 129 entries; at most 128 are allowed"
        );
        let kept = (0..10).map(|n| report(&gateways, "a", many(n * 128, 128), vec![]).unwrap());
        assert_eq!(
            kept.map(|it| it.warned_subjects.len()).max(),
            Some(SUBJECTS_MAX)
        );
        assert_eq!(kinds(&gateways).len(), LISTED_MAX + 1);
    }
}
