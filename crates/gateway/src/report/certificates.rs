//! Warns of expiring TLS certificates: the gateway's own, and those of its *partners*, the senders and receivers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use ordo_tls::{Certificate, date};
use ordo_wire::gateway_report::{SENDER_WARNING_LASTS, age_ms};
use ordo_wire::request::quoted;
use ordo_wire::v1::{ClusterProblemKind as Kind, GatewayWarning};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use super::WarningSubject;
use crate::tls::TlsFiles;

/// How long before a certificate's expiry the warning begins. For a short-lived certificate, a third of its lifetime is
/// used if that is less.
const WARNED_BEFORE_MS: u64 = 30 * 24 * 3_600_000;
/// Maximum number of senders and receivers whose certificates are tracked. The certificate that expires last is evicted
/// first.
const PARTNERS_MAX: usize = 4_096;

/// The certificate that each sender and receiver presented in its last successful handshake, keyed by a human-readable
/// description of that partner.
#[derive(Default)]
pub(crate) struct PartnerCertificates(Mutex<BTreeMap<String, Partner>>);

struct Partner {
    certificate: Arc<Certificate>,
    /// For a sender, when it was last seen connected. `None` for a receiver, whose entry never expires.
    connected_at: Option<Instant>,
}

impl PartnerCertificates {
    /// Records the certificate that a sender presented. The sender counts as connected for as long as the caller holds
    /// its `Arc` of `certificate`.
    pub(crate) fn record_sender(&self, listener: &str, certificate: &Arc<Certificate>) {
        let name = quoted(Self::name_of(certificate));
        let partner = Partner {
            certificate: Arc::clone(certificate),
            connected_at: Some(Instant::now()),
        };
        self.keep(format!("sender {name} on listener {listener}"), partner);
    }

    pub(crate) fn record_receiver(&self, table: &str, server_name: &str, certificate: Certificate) {
        let partner = Partner {
            certificate: Arc::new(certificate),
            connected_at: None,
        };
        self.keep(format!("receiver {server_name} ({table})"), partner);
    }

    /// Returns a name that stays the same when the certificate is renewed: the common name, or else the first
    /// alternative name.
    pub(crate) fn name_of(certificate: &Certificate) -> &str {
        match certificate.names.first() {
            Some(name) if certificate.common_name.is_empty() => name,
            _ => &certificate.common_name,
        }
    }

    fn keep(&self, owner: String, mut partner: Partner) {
        let mut partners = self.partners();
        // Keep the `Arc` that an open connection with the same certificate holds. Otherwise the sender would count as
        // disconnected as soon as the newer connection ends.
        if let Some(known) = partners.get(&owner)
            && known.certificate == partner.certificate
            && Arc::strong_count(&known.certificate) > 1
        {
            partner.certificate = Arc::clone(&known.certificate);
        }
        partners.insert(owner, partner);
        if partners.len() > PARTNERS_MAX
            && let Some((last, _)) =
                (partners.iter()).max_by_key(|(_, it)| it.certificate.not_after_ms)
        {
            let last = last.clone();
            partners.remove(&last);
        }
    }

    fn partners(&self) -> MutexGuard<'_, BTreeMap<String, Partner>> {
        self.0.lock()
    }
}

pub(super) fn warnings(files: &TlsFiles, partners: &PartnerCertificates) -> Vec<GatewayWarning> {
    let now_ms = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, age_ms);
    let mut partners = partners.partners();
    partners.retain(|_, partner| {
        let Some(connected_at) = &mut partner.connected_at else {
            return true;
        };
        if Arc::strong_count(&partner.certificate) > 1 {
            *connected_at = Instant::now();
        }
        connected_at.elapsed() < SENDER_WARNING_LASTS
    });
    let own = files
        .certificates()
        .filter_map(|(table, certificate)| warning(table, &certificate, now_ms));
    let others = partners.iter().filter_map(|(owner, partner)| {
        warning(owner, &partner.certificate, now_ms).or_else(|| {
            let intermediate = partner.certificate.intermediate.as_ref()?;
            warning(
                &format!("a CA in the chain of {owner}"),
                intermediate,
                now_ms,
            )
        })
    });
    own.chain(others).collect()
}

fn warning(owner: &str, certificate: &Certificate, now_ms: u64) -> Option<GatewayWarning> {
    let end_ms = certificate.not_after_ms;
    let lifetime_ms = end_ms.saturating_sub(certificate.not_before_ms);
    if end_ms.saturating_sub(now_ms) > WARNED_BEFORE_MS.min(lifetime_ms / 3) {
        return None;
    }
    let verb = if now_ms > end_ms {
        "expired"
    } else {
        "expires"
    };
    let text = format!("the certificate of {owner} {verb} at {}", date(end_ms));
    let subject = WarningSubject::of(&[text.as_bytes()]);
    Some(subject.warning(Kind::GatewayCertificate, &text, Duration::ZERO))
}
