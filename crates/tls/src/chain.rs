//! Diagnoses why the other end of a connection may refuse a certificate, with human-readable explanations.
//!
//! webpki decides whether a chain is accepted, but its errors name neither the faulty certificate nor the remedy. It
//! also needs the CA, which the owner of a certificate may not have.

use crate::certificate::{date, ms};
use rustls::RootCertStore;
use x509_parser::prelude::{FromDer, X509Certificate, X509Version};
use x509_parser::public_key::PublicKey;

/// Maximum number of certificates in a path from the leaf toward a root CA. webpki accepts six intermediate CAs.
const PATH_MAX: usize = 8;
const RSA_BITS_MIN: usize = 2_048;
/// Maximum number of characters of a distinguished name that an error message quotes.
const NAME_CHARS_MAX: usize = 200;

/// The explanation for a certificate without subject alternative names, worded to follow "the certificate".
pub(crate) const ONLY_COMMON_NAME: &str = "has only a common name (CN) and no subject alternative name (SAN), which \
                                           is where host names are looked up";
pub(crate) const REVERSED: &str = "is a chain in reversed order: a CA comes first; put the certificate itself first, \
                                   then its intermediate CAs";

/// The side of a handshake for which a certificate is used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CertificatePurpose {
    Server,
    Client,
}

/// A kind of defect for which a verifier may refuse a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CertificateFlaw {
    Version1,
    WeakSignature,
    ShortKey,
    OnlyCommonName,
    WrongPurpose,
    MayNotSign,
    Expired,
    NotYetValid,
    SelfSigned,
    Untrusted,
    WrongHost,
    RefusedByNodes,
}

/// A flaw of one certificate in a chain.
#[derive(Clone, Debug)]
pub(crate) struct CertificateFinding {
    pub(crate) flaw: CertificateFlaw,
    /// The faulty certificate's position in the path: 0 for the leaf, 1 for the leaf's issuer, and so on.
    pub(crate) depth: usize,
    /// A description of the flaw, worded to follow "the certificate", such as "is self-signed".
    pub(crate) text: String,
}

/// A chain of parsed certificates, in the order in which they appear in a file or handshake.
pub(crate) struct CertificateChain<'a>(Vec<X509Certificate<'a>>);

impl<'a> CertificateChain<'a> {
    /// Parses DER certificates, skipping any that are invalid.
    pub(crate) fn parse(ders: impl IntoIterator<Item = &'a [u8]>) -> Self {
        let parsed = ders.into_iter().map(X509Certificate::from_der);
        Self(parsed.filter_map(|parsed| Some(parsed.ok()?.1)).collect())
    }

    /// Returns the index of the certificate whose DER subject public key info equals `key`.
    pub(crate) fn position_of(&self, key: &[u8]) -> Option<usize> {
        self.0
            .iter()
            .position(|certificate| certificate.public_key().raw == key)
    }

    /// Returns true if the chain is in reversed order: a CA comes first, and a leaf certificate later.
    pub(crate) fn is_reversed(&self) -> bool {
        let Some((first, others)) = self.0.split_first() else {
            return false;
        };
        let mut leaves = others
            .iter()
            .filter(|certificate| !certificate.is_ca() && !is_self_signed(certificate));
        leaves.any(|leaf| first.is_ca() || has_issued(first, leaf))
    }

    pub(crate) fn is_self_signed(&self) -> bool {
        self.0.first().is_some_and(is_self_signed)
    }

    /// Returns the certification path: the first certificate, followed by the intermediate CAs that lead from it toward
    /// `roots`. A verifier ignores the other certificates of the chain.
    fn path(&self, roots: Option<&RootCertStore>, now_ms: u64) -> Vec<&X509Certificate<'a>> {
        let roots = roots.map_or(&[][..], |store| &store.roots);
        let issuer_of = |head: &&X509Certificate<'a>| {
            // A trust anchor stores its subject without the DER SEQUENCE header, hence the comparison by suffix.
            let issuer = head.issuer().as_raw();
            if is_self_signed(head) || roots.iter().any(|root| issuer.ends_with(&root.subject)) {
                return None;
            }
            let issuers = self.0.iter().filter(|issuer| has_issued(issuer, head));
            let issuers = issuers.filter(|issuer| !is_self_signed(issuer));
            issuers.max_by_key(|issuer| {
                (
                    validity_flaw(issuer, now_ms).is_none(),
                    ms(issuer.validity().not_after),
                )
            })
        };
        let path = std::iter::successors(self.0.first(), issuer_of);
        path.take(PATH_MAX).collect()
    }

    /// Returns the flaws of all certificates on the path toward `roots`, when the chain is used for `purposes`.
    pub(crate) fn findings(
        &self,
        purposes: &[CertificatePurpose],
        roots: Option<&RootCertStore>,
        now_ms: u64,
    ) -> Vec<CertificateFinding> {
        let mut findings = Vec::new();
        for (depth, certificate) in self.path(roots, now_ms).into_iter().enumerate() {
            let mut flaws = weaknesses(certificate);
            flaws.extend(validity_flaw(certificate, now_ms));
            flaws.extend(
                purposes
                    .iter()
                    .filter_map(|wanted| purpose(certificate, *wanted)),
            );
            if depth == 0 {
                flaws.extend(key_usage_flaw(certificate));
                if purposes.contains(&CertificatePurpose::Server) {
                    flaws.extend(missing_san_flaw(certificate));
                }
            }
            findings.extend(flaws.into_iter().map(|(flaw, text)| CertificateFinding {
                flaw,
                depth,
                text: match depth {
                    0 => text,
                    _ => format!(
                        "has the intermediate CA {}, which {text}",
                        quoted(certificate.subject())
                    ),
                },
            }));
        }
        findings
    }

    /// Returns the earliest expiry time among the unexpired certificates on the path toward `roots`.
    pub(crate) fn expires_at_ms(&self, roots: Option<&RootCertStore>, now_ms: u64) -> Option<u64> {
        let path = self.path(roots, now_ms).into_iter();
        let ends = path.map(|certificate| ms(certificate.validity().not_after));
        ends.filter(|at_ms| *at_ms >= now_ms).min()
    }

    /// Returns the quoted issuer name of the last certificate on the path, which is the CA that a verifier must trust.
    pub(crate) fn last_issuer(&self, now_ms: u64) -> String {
        let last = self.path(None, now_ms).pop();
        last.map(|certificate| quoted(certificate.issuer()))
            .unwrap_or_default()
    }

    /// Returns true if this chain has no intermediate CA, although the `previous` chain contained the one that issued
    /// this chain's leaf.
    pub(crate) fn has_lost_issuer(&self, previous: &CertificateChain<'_>, now_ms: u64) -> bool {
        let [only] = self.path(None, now_ms)[..] else {
            return false;
        };
        let mut intermediates = previous.path(None, now_ms).into_iter().skip(1);
        intermediates.any(|certificate| has_issued(certificate, only))
    }

    /// Returns a list of human-readable warnings for each certificate of the chain, without knowing how the chain will
    /// be used.
    pub(crate) fn warnings(&self) -> Vec<Vec<String>> {
        let of = |certificate: &X509Certificate<'_>| {
            let mut flaws = weaknesses(certificate);
            if !certificate.is_ca() {
                flaws.extend(key_usage_flaw(certificate));
                let may_serve = purpose(certificate, CertificatePurpose::Server).is_none();
                if may_serve {
                    flaws.extend(missing_san_flaw(certificate));
                }
            }
            let texts = flaws.into_iter().map(|(_, text)| format!("it {text}"));
            texts.collect::<Vec<_>>()
        };
        let mut warnings: Vec<_> = self.0.iter().map(of).collect();
        if self.is_reversed() {
            warnings[0].insert(0, format!("the file {REVERSED}"));
        }
        warnings
    }
}

/// Joins the findings into one text, worded to follow "the certificate". Returns `None` if there are no findings.
pub(crate) fn joined<'a>(findings: impl Iterator<Item = &'a CertificateFinding>) -> Option<String> {
    let texts: Vec<_> = findings.map(|finding| finding.text.as_str()).collect();
    (!texts.is_empty()).then(|| texts.join("; it also "))
}

fn has_issued(issuer: &X509Certificate<'_>, issued: &X509Certificate<'_>) -> bool {
    issuer.subject().as_raw() == issued.issuer().as_raw()
}

fn is_self_signed(certificate: &X509Certificate<'_>) -> bool {
    has_issued(certificate, certificate)
}

fn quoted(name: &impl ToString) -> String {
    let name: String = name.to_string().chars().take(NAME_CHARS_MAX).collect();
    format!("{name:?}")
}

fn weaknesses(certificate: &X509Certificate<'_>) -> Vec<(CertificateFlaw, String)> {
    const ONLY: &str = "which is accepted only in a pinned certificate or a trusted CA";
    let mut flaws = Vec::new();
    if certificate.version() != X509Version::V3 {
        let version = certificate.version().0.saturating_add(1);
        flaws.push((
            CertificateFlaw::Version1,
            format!("has the format X.509 v{version} instead of v3, {ONLY}"),
        ));
    }
    let hash = match &*certificate.signature_algorithm.algorithm.to_id_string() {
        // The OIDs of SHA-1 with RSA (two OIDs), ECDSA and DSA.
        "1.2.840.113549.1.1.5" | "1.3.14.3.2.29" | "1.2.840.10045.4.1" | "1.2.840.10040.4.3" => {
            Some("SHA-1")
        }
        "1.2.840.113549.1.1.4" => Some("MD5"),
        _ => None,
    };
    if let Some(hash) = hash {
        flaws.push((
            CertificateFlaw::WeakSignature,
            format!("is signed with {hash} instead of SHA-256 or better, {ONLY}"),
        ));
    }
    if let Ok(PublicKey::RSA(key)) = certificate.public_key().parsed()
        && let bits @ 1..RSA_BITS_MIN = key.key_size()
    {
        flaws.push((
            CertificateFlaw::ShortKey,
            format!("has an RSA key of {bits} bits, and the minimum is {RSA_BITS_MIN}"),
        ));
    }
    flaws
}

fn validity_flaw(
    certificate: &X509Certificate<'_>,
    now_ms: u64,
) -> Option<(CertificateFlaw, String)> {
    let validity = certificate.validity();
    let from_ms = ms(validity.not_before);
    let until_ms = ms(validity.not_after);
    if now_ms > until_ms {
        return Some((
            CertificateFlaw::Expired,
            format!("expired at {}", date(until_ms)),
        ));
    }
    (now_ms < from_ms).then(|| {
        (
            CertificateFlaw::NotYetValid,
            format!("is not valid before {}", date(from_ms)),
        )
    })
}

fn purpose(
    certificate: &X509Certificate<'_>,
    purpose: CertificatePurpose,
) -> Option<(CertificateFlaw, String)> {
    let usage = certificate.extended_key_usage().ok()??.value;
    let (is_allowed, name, task) = match purpose {
        CertificatePurpose::Server => (usage.server_auth, "serverAuth", "accept"),
        CertificatePurpose::Client => (usage.client_auth, "clientAuth", "open"),
    };
    let text =
        || format!("lacks the extended key usage {name}, which is needed to {task} connections");
    (!is_allowed).then(|| (CertificateFlaw::WrongPurpose, text()))
}

fn key_usage_flaw(certificate: &X509Certificate<'_>) -> Option<(CertificateFlaw, String)> {
    let usage = certificate.key_usage().ok()??.value;
    let text = "lacks the key usage digitalSignature, which Java and browsers require";
    (!usage.digital_signature()).then(|| (CertificateFlaw::MayNotSign, text.to_owned()))
}

fn missing_san_flaw(certificate: &X509Certificate<'_>) -> Option<(CertificateFlaw, String)> {
    let has_none = certificate.subject_alternative_name().ok()?.is_none();
    has_none.then(|| (CertificateFlaw::OnlyCommonName, ONLY_COMMON_NAME.to_owned()))
}
