//! Renewals of a node's TLS files, correct and mistaken.

use crate::Nodes;
use crate::secure::DAY;
use anyhow::Result;
use ordo_tls::issue::{Authority, CertificateSubject, valid_for};
use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose, Issuer, KeyPair};
use std::fs;
use std::time::{Duration, SystemTime};

/// What is wrong with the new files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mistake {
    NoClientAuth,
    NoServerAuth,
    UnknownIssuer,
    Expired,
    NotYetValid,
    OtherNodesName,
    OldKey,
    Truncated,
}

/// Replaces a node's key and certificate.
pub fn renew(nodes: &Nodes, place: usize, mistake: Option<Mistake>) -> Result<()> {
    let id = nodes.nodes[place].id;
    let stem = format!("node-{id}");
    let now = SystemTime::now();
    let read = |name: &str| fs::read_to_string(nodes.directory().join(name));
    let named = match mistake {
        Some(Mistake::OtherNodesName) => id % 3 + 1,
        _ => id,
    };
    let subject = CertificateSubject::node(named, &["127.0.0.1"]);
    let validity = match mistake {
        Some(Mistake::Expired) => now - DAY..now - Duration::from_secs(3_600),
        Some(Mistake::NotYetValid) => now + DAY..now + 100 * DAY,
        _ => valid_for(100 * DAY),
    };
    let authority = match mistake {
        Some(Mistake::UnknownIssuer) => Authority::create("Test CA", valid_for(400 * DAY))?.0,
        _ => nodes.authority()?,
    };
    let mut issued = authority.issue(&subject, validity)?;
    let only_for = |usage| -> Result<String> {
        let mut params = CertificateParams::new(subject.hosts.clone())?;
        (params.distinguished_name).push(DnType::CommonName, subject.name.as_str());
        params.extended_key_usages = vec![usage];
        let ca = Issuer::from_ca_cert_pem(&read("ca.crt")?, KeyPair::from_pem(&read("ca.key")?)?)?;
        let key = KeyPair::from_pem(&issued.key_pem)?;
        Ok(params.signed_by(&key, &ca)?.pem())
    };
    match mistake {
        Some(Mistake::NoClientAuth) => {
            issued.certificate_pem = only_for(ExtendedKeyUsagePurpose::ServerAuth)?;
        }
        Some(Mistake::NoServerAuth) => {
            issued.certificate_pem = only_for(ExtendedKeyUsagePurpose::ClientAuth)?;
        }
        Some(Mistake::OldKey) => issued.key_pem = read(&format!("{stem}.key"))?,
        Some(Mistake::Truncated) => issued.certificate_pem.truncate(300),
        _ => {}
    }
    Ok(issued.write(nodes.directory(), &stem)?)
}
