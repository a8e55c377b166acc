//! Validates this end's own certificate before it is used.
//!
//! How strict the check is depends on what is known about the other end:
//! - On the peer port, other nodes have the same rules and CAs, so an in-memory handshake decides.
//! - On a node's client port that requires TLS, a certificate is refused if Ordo's own clients would refuse it.
//! - Elsewhere the other end is unknown, and may pin the certificate, check less, or not ask for one. A flaw is then
//!   only a warning, except that a renewal may not introduce a flaw that the certificate in use lacks. The same applies
//!   to the peer port of a node without peers.

use crate::acceptor::server_config;
use crate::certificate::Certificate;
use crate::chain::{
    CertificateChain, CertificateFinding, CertificateFlaw, CertificatePurpose, ONLY_COMMON_NAME,
    joined,
};
use crate::connector::client_config;
use crate::error::{HandshakeFailureCause, LoadError, OTHER_CERTIFICATE, of_rustls};
use crate::files::{TlsMaterial, provider};
use crate::settings::{Mode, Protocol, Settings};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{ClientConnection, Connection, Error, RootCertStore, ServerConnection};
use std::sync::Arc;

/// Maximum number of flights (batches of TLS handshake messages) that each end sends in the in-memory handshake. TLS
/// 1.3 needs two.
const FLIGHTS_MAX: usize = 8;

/// This end's own certificate after validation, with the flaws that were tolerated.
#[derive(Clone)]
pub(crate) struct CheckedCertificate {
    /// The leaf certificate, with `not_after_ms` lowered to the earliest expiry in its chain.
    pub(crate) certificate: Certificate,
    chain: Vec<CertificateDer<'static>>,
    is_served: bool,
    /// The flaws for which some verifiers would refuse the certificate. A renewal may not add another kind of flaw.
    tolerated_flaws: Vec<CertificateFinding>,
    /// Human-readable texts for the flaws that always deserve a warning. The other flaws matter only when a renewal is
    /// compared with this certificate.
    pub(crate) warnings: Vec<String>,
}

impl CheckedCertificate {
    /// Validates this end's own certificate. Returns `None` if this end has no certificate.
    pub(crate) fn new(
        settings: &Settings,
        protocol: Protocol,
        purpose: CertificatePurpose,
        material: &TlsMaterial,
        now_ms: u64,
    ) -> Result<Option<Self>, LoadError> {
        let Some((key, certificate)) = &material.own else {
            return Ok(None);
        };
        let chain = parse(&key.cert);
        let roots = material.roots.as_deref();
        let purposes = match &settings.own_name {
            Some(_) => &[CertificatePurpose::Server, CertificatePurpose::Client][..],
            None => &[purpose],
        };
        let mut doubts = chain.findings(purposes, roots, now_ms);
        let expires_at_ms = chain.expires_at_ms(roots, now_ms);
        let checked = |doubts, warnings| Self {
            certificate: Certificate {
                not_after_ms: expires_at_ms.unwrap_or(certificate.not_after_ms),
                ..certificate.clone()
            },
            chain: key.cert.clone(),
            is_served: purpose == CertificatePurpose::Server,
            tolerated_flaws: doubts,
            warnings,
        };
        if let Some(name) = &settings.own_name {
            let Some(text) = check_as_peer(settings, material, certificate, name, &doubts)? else {
                return Ok(Some(checked(Vec::new(), Vec::new())));
            };
            let error = refusal(settings, &text);
            if !settings.is_alone {
                return Err(error);
            }
            let warning = format!("no other node can work with this one: {}", error.text);
            let doubt = CertificateFinding {
                flaw: CertificateFlaw::RefusedByNodes,
                depth: 0,
                text,
            };
            return Ok(Some(checked(vec![doubt], vec![warning])));
        }
        if (protocol, purpose, settings.mode)
            == (Protocol::Grpc, CertificatePurpose::Server, Mode::Required)
            && let Some(text) = refused_by_ordo(&doubts)
        {
            return Err(refusal(settings, &text));
        }
        // If this certificate is self-signed, or the partner's is pinned, the partner probably pins this one and
        // ignores its flaws.
        let is_pinned = protocol != Protocol::Grpc
            && (chain.is_self_signed() || !settings.fingerprints.is_empty());
        let warning = |finding: &CertificateFinding| refusal(settings, &finding.text).text;
        let mut warnings = if is_pinned {
            Vec::new()
        } else {
            doubts.iter().map(warning).collect()
        };
        let mut doubt = |flaw, text| {
            doubts.push(CertificateFinding {
                flaw,
                depth: 0,
                text,
            })
        };
        if let Some(host) = settings
            .own_host
            .as_deref()
            .filter(|host| !is_valid_for(&key.cert[0], host))
        {
            let names = certificate.names_shown();
            let text = format!("is for {names:?}, not for {host:?}, at which clients reach it");
            warnings.push(refusal(settings, &text).text);
            doubt(CertificateFlaw::WrongHost, text);
        }
        if chain.is_self_signed() {
            doubt(CertificateFlaw::SelfSigned, "is self-signed".to_owned());
        }
        // For an MLLP or HTTP client, `ca` verifies the partner's server, and says nothing about which client
        // certificates that partner accepts.
        let is_own_ca = purpose == CertificatePurpose::Server || protocol == Protocol::Grpc;
        let roots_of_own = if is_own_ca {
            material.roots.as_ref()
        } else {
            None
        };
        if !roots_of_own.is_some_and(|roots| is_trusted(&key.cert, roots, purpose)) {
            doubt(
                CertificateFlaw::Untrusted,
                untrusted(settings, &chain, now_ms),
            );
        }
        Ok(Some(checked(doubts, warnings)))
    }

    /// Refuses this certificate as a renewal if it may fail where the `previous` one works: it has a new kind of flaw,
    /// or has lost its intermediate CA or all its host names. An expired certificate may be replaced by anything.
    pub(crate) fn check_replaces(
        &self,
        previous: &Self,
        settings: &Settings,
        now_ms: u64,
    ) -> Result<(), LoadError> {
        let has_expired = previous.certificate.not_after_ms < now_ms;
        if self.chain == previous.chain || has_expired {
            return Ok(());
        }
        let is_new = |finding: &&CertificateFinding| {
            previous
                .tolerated_flaws
                .iter()
                .all(|old| old.flaw != finding.flaw)
        };
        let chain = parse(&self.chain);
        let names = previous.certificate.names_shown();
        let text = if let Some(text) = joined(self.tolerated_flaws.iter().filter(is_new)) {
            text
        } else if chain.has_lost_issuer(&parse(&previous.chain), now_ms)
            && self.has(CertificateFlaw::Untrusted)
        {
            format!("lacks the intermediate CA {}", chain.last_issuer(now_ms))
        } else if self.has_lost_all_names(previous) {
            format!(
                "is for {:?}, not for any of {names:?}",
                self.certificate.names_shown()
            )
        } else {
            return Ok(());
        };
        let advice = if self.has(CertificateFlaw::RefusedByNodes) {
            "a restart would use it, but no other node could then work with this one"
        } else {
            "the certificate in use differs in this; if the change is intended, restart to use the new one"
        };
        Err(refusal(settings, &format!("{text}; {advice}")))
    }

    fn has(&self, flaw: CertificateFlaw) -> bool {
        self.tolerated_flaws
            .iter()
            .any(|finding| finding.flaw == flaw)
    }

    fn has_lost_all_names(&self, previous: &Self) -> bool {
        let names = &previous.certificate.names;
        let is_kept =
            |name: &String| self.certificate.has_name(name) || is_valid_for(&self.chain[0], name);
        // A wildcard does not reveal which host names are in use, so the names cannot be compared.
        let is_known = !names.is_empty() && !names.iter().any(|name| name.starts_with('*'));
        self.is_served && is_known && !names.iter().any(is_kept)
    }
}

fn parse<'a>(chain: &'a [CertificateDer<'_>]) -> CertificateChain<'a> {
    CertificateChain::parse(chain.iter().map(|der| &**der))
}

fn refusal(settings: &Settings, text: &str) -> LoadError {
    let path = settings.certificate.clone().unwrap_or_default();
    LoadError::new("certificate", format!("{path:?} {text}"))
}

/// Describes the findings for which Ordo's nodes and commands would refuse a certificate, worded to follow "the
/// certificate". Returns `None` if there are no such findings.
fn refused_by_ordo(findings: &[CertificateFinding]) -> Option<String> {
    // Ignore certificates beyond the direct issuer, which may be cross-signed copies of a CA that the other end trusts
    // directly.
    let is_refused = |finding: &&CertificateFinding| {
        finding.depth <= 1 && finding.flaw != CertificateFlaw::MayNotSign
    };
    joined(findings.iter().filter(is_refused))
}

fn is_valid_for(certificate: &CertificateDer<'_>, host: &str) -> bool {
    match (
        ParsedCertificate::try_from(certificate),
        ServerName::try_from(host),
    ) {
        (Ok(parsed), Ok(name)) => verify_server_name(&parsed, &name).is_ok(),
        _ => false,
    }
}

fn is_trusted(
    chain: &[CertificateDer<'_>],
    roots: &Arc<RootCertStore>,
    purpose: CertificatePurpose,
) -> bool {
    let first = &chain[0];
    let others = &chain[1..];
    let now = UnixTime::now();
    match purpose {
        CertificatePurpose::Server => ParsedCertificate::try_from(first).is_ok_and(|parsed| {
            let algorithms = provider().signature_verification_algorithms.all;
            verify_server_cert_signed_by_trust_anchor(&parsed, roots, others, now, algorithms)
                .is_ok()
        }),
        CertificatePurpose::Client => {
            WebPkiClientVerifier::builder_with_provider(Arc::clone(roots), provider())
                .build()
                .is_ok_and(|verifier| verifier.verify_client_cert(first, others, now).is_ok())
        }
    }
}

fn untrusted(settings: &Settings, chain: &CertificateChain<'_>, now_ms: u64) -> String {
    format!(
        "does not lead to a CA in {:?}: add its issuer {} to that file, or an intermediate CA to its own",
        settings.ca.clone().unwrap_or_default(),
        chain.last_issuer(now_ms)
    )
}

/// Runs an in-memory handshake to check whether a node with the same settings would accept this certificate, from both
/// a server and a client. Returns the reason for a refusal, worded to follow "the certificate", or `None` on success.
/// Fails if the certificate lacks the node's `name`.
fn check_as_peer(
    settings: &Settings,
    material: &TlsMaterial,
    certificate: &Certificate,
    name: &str,
    findings: &[CertificateFinding],
) -> Result<Option<String>, LoadError> {
    if !certificate.has_name(name) {
        let text = match certificate.names_shown() {
            [] => format!("lacks this node's name {name:?}: it {ONLY_COMMON_NAME}"),
            names => format!(
                "lacks this node's name {name:?} among its subject alternative names {names:?}"
            ),
        };
        return Err(refusal(settings, &text));
    }
    let mutual = Settings {
        client_certificate: Mode::Required,
        ..settings.clone()
    };
    let client = Arc::new(client_config(&mutual, Protocol::Grpc, material)?);
    let server = Arc::new(server_config(&mutual, Protocol::Grpc, material)?);
    let shake_hands = || {
        let name = ServerName::try_from(name.to_owned())
            .map_err(|error| Error::General(error.to_string()))?;
        complete_handshake([
            ClientConnection::new(client, name)?.into(),
            ServerConnection::new(server)?.into(),
        ])
    };
    let Err(error) = shake_hands() else {
        return Ok(None);
    };
    let error = of_rustls(&error);
    let text = match (refused_by_ordo(findings), error.cause, &material.own) {
        (Some(text), ..) => text,
        (None, HandshakeFailureCause::UnknownCa, Some((key, _))) if !certificate.is_ca => {
            let chain = parse(&key.cert);
            if chain.is_self_signed() {
                "is self-signed, so other nodes would refuse it".to_owned()
            } else {
                untrusted(settings, &chain, crate::files::now_ms())
            }
        }
        (None, HandshakeFailureCause::UnknownCa, _) => {
            "is marked as a CA (CA:TRUE), so other nodes would refuse it".to_owned()
        }
        (None, ..) => format!(
            "would be refused by other nodes: {}",
            error.text.replace(OTHER_CERTIFICATE, "it")
        ),
    };
    Ok(Some(text))
}

/// Runs a TLS handshake in memory, by passing records between the two ends until both have finished.
fn complete_handshake(mut ends: [Connection; 2]) -> Result<(), Error> {
    let failed = |error: std::io::Error| Error::General(error.to_string());
    for _ in 0..2 * FLIGHTS_MAX {
        let [from, to] = &mut ends;
        let mut records = Vec::new();
        while from.wants_write() {
            from.write_tls(&mut records).map_err(failed)?;
        }
        let mut records = &records[..];
        while !records.is_empty() && to.read_tls(&mut records).map_err(failed)? > 0 {
            to.process_new_packets()?;
        }
        if !from.is_handshaking() && !to.is_handshaking() {
            return Ok(());
        }
        ends.reverse();
    }
    Err(Error::HandshakeNotComplete)
}
