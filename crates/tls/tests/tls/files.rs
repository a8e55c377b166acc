//! Loading and reloading files, and the values that name certificates.

use super::*;
use ordo_tls::{Fingerprint, HandshakeFailureCause, Reload, Serial};
use std::fs;

#[test]
fn a_file_that_cannot_be_used_is_named_with_the_reason() {
    let site = Site::new();
    let good = site.issue(valid_for(DAY));
    let other = site.issue(valid_for(DAY));
    let expired = site.issue(past());
    let early = site.issue(future());
    let expired_ca = Authority::create("Old CA", past()).unwrap().1;
    let encrypted = good.key_pem.replace("PRIVATE", "ENCRYPTED PRIVATE");
    let cases: [(&str, &[u8], &str, &str); 10] = [
        (
            "own.key",
            other.key_pem.as_bytes(),
            "key",
            "does not match the first certificate",
        ),
        ("own.key", encrypted.as_bytes(), "key", "is encrypted"),
        (
            "own.key",
            &good.key_pem.as_bytes()[..100],
            "key",
            "no complete PEM private key",
        ),
        (
            "own.crt",
            expired.certificate_pem.as_bytes(),
            "certificate",
            "expired at",
        ),
        (
            "own.crt",
            early.certificate_pem.as_bytes(),
            "certificate",
            "is not valid before",
        ),
        (
            "own.crt",
            good.key_pem.as_bytes(),
            "certificate",
            "contains no PEM certificate",
        ),
        (
            "own.crt",
            &good.certificate_pem.as_bytes()[..100],
            "certificate",
            "damaged or incomplete",
        ),
        (
            "own.crt",
            b"\x30\x82\x01\xff",
            "certificate",
            "is not PEM text",
        ),
        ("ca.crt", b"", "ca", "contains no PEM certificate"),
        (
            "ca.crt",
            expired_ca.certificate_pem.as_bytes(),
            "ca",
            "only expired certificates",
        ),
    ];
    let secret = good.key_pem.lines().nth(1).unwrap();
    for (file, content, setting, reason) in cases {
        let settings = site.presenting("own", &good);
        fs::write(site.path(file), content).unwrap();
        let error = Acceptor::new(settings, Protocol::Grpc).unwrap_err();
        assert_eq!(error.setting, setting, "{error}");
        assert!(
            error.text.contains(file) && error.text.contains(reason),
            "{error}"
        );
        assert!(!error.text.contains(secret), "{reason}");
    }
    for (name, reason) in [("absent", "cannot be read"), ("", "is not a regular file")] {
        let error = Certificate::read(&site.path(name)).unwrap_err();
        assert!(error.text.contains(reason), "{error}");
    }
}

#[test]
fn pem_is_read_as_editors_save_it() {
    let site = Site::new();
    let issued = site.issue(valid_for(DAY));
    let settings = site.presenting("own", &issued);
    let encodings: [fn(&str) -> Vec<u8>; 3] = [
        |text| text.as_bytes().to_vec(),
        |text| text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        |text| text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
    ];
    for encode in encodings {
        for (file, pem) in [
            ("own.crt", &issued.certificate_pem),
            ("own.key", &issued.key_pem),
            ("ca.crt", &site.ca.certificate_pem),
        ] {
            let text = format!("\u{feff}{}", pem.replace('\n', "\r\n"));
            fs::write(site.path(file), encode(&text)).unwrap();
        }
        let loaded = acceptor(settings.clone()).status().certificate;
        assert_eq!(loaded.as_ref(), Some(&issued.certificate));
    }
}

#[tokio::test(start_paused = true)]
async fn a_ca_is_rotated_while_a_connection_stays_open() {
    let old = Site::new();
    let new = Site::new();
    let server = acceptor(old.settings("server"));
    let client = connector(old.settings("client"));
    let (accepted, connected) = handshake(&server, &client, HOST).await;
    let mut near = accepted.unwrap().0;
    let mut far = connected.unwrap().0;
    assert!(!server.reload(), "nothing has changed");

    let bundle = format!("{}{}", old.ca.certificate_pem, new.ca.certificate_pem);
    fs::write(old.path("ca.crt"), bundle).unwrap();
    let renewed = new.issue(valid_for(DAY));
    old.presenting("server", &renewed);
    assert!(server.reload());
    assert_eq!(
        failure(handshake(&server, &client, HOST).await.1).cause,
        HandshakeFailureCause::UnknownCa
    );
    assert!(client.reload());
    assert_eq!(
        handshake(&server, &client, HOST).await.1.unwrap().1,
        renewed.certificate
    );

    fs::write(old.path("ca.crt"), &new.ca.certificate_pem).unwrap();
    assert!(server.reload());
    assert_eq!(
        failure(handshake(&server, &client, HOST).await.0).cause,
        HandshakeFailureCause::UnknownCa
    );
    old.presenting("client", &new.issue(valid_for(DAY)));
    assert!(client.reload() && handshake(&server, &client, HOST).await.0.is_ok());
    assert_carries(&mut near, &mut far).await;
}

#[tokio::test(start_paused = true)]
async fn bad_new_files_leave_the_old_ones_in_use_until_they_are_corrected() {
    let site = Site::new();
    let first = site.issue(valid_for(DAY));
    let server = acceptor(Settings {
        own_name: Some("ordo-node-1".to_owned()),
        ..site.presenting("server", &first)
    });
    let client = connector(site.settings("client"));
    let of_node_2 = site
        .authority
        .issue(&CertificateSubject::node(2, &[HOST]), valid_for(DAY));
    let half_replaced = IssuedCertificate {
        key_pem: first.key_pem.clone(),
        ..site.issue(valid_for(DAY))
    };
    for (issued, reason) in [
        (half_replaced, "does not match"),
        (site.issue(past()), "expired"),
        (of_node_2.unwrap(), "lacks this node's name \"ordo-node-1\""),
    ] {
        site.presenting("server", &issued);
        assert!(!server.reload());
        let error = server.status().error.unwrap();
        assert!(error.text.contains(reason), "{error}");
        assert_eq!(
            handshake(&server, &client, HOST).await.1.unwrap().1,
            first.certificate
        );
    }
    site.presenting("server", &first);
    assert!(!server.reload() && server.status().error.is_none());
}

#[test]
fn the_expiry_of_a_bundle_is_that_of_its_first_ca_that_is_still_valid() {
    let site = Site::new();
    let [expired, late] =
        [past(), valid_for(20 * DAY)].map(|it| Authority::create("CA", it).unwrap().1);
    let bundle = [&expired, &late, &site.ca].map(|it| it.certificate_pem.as_str());
    fs::write(site.path("ca.crt"), bundle.concat()).unwrap();
    let status = acceptor(site.settings("own")).status();
    assert_eq!(
        status.ca_expires_at_ms,
        Some(site.ca.certificate.not_after_ms)
    );
}

#[test]
fn serials_and_fingerprints_are_read_as_tools_print_them() {
    for text in ["a1b", "0A:1B", "00 0a 1b", "0xA1B", " serial=0A1B\n"] {
        assert_eq!(text.parse::<Serial>().unwrap().as_str(), "a1b", "{text:?}");
    }
    assert_eq!("00".parse::<Serial>().unwrap().as_str(), "0");
    for text in ["", ":", "xyz", "-1", &"01".repeat(32)] {
        assert_eq!(text.parse::<Serial>(), Err(Serial::ALLOWED), "{text:?}");
    }
    let digits = "ab".repeat(32);
    let colons = ["AB"; 32].join(":");
    for text in [
        format!("sha256 Fingerprint={colons}"),
        format!("SHA256:{digits}"),
        colons,
    ] {
        assert_eq!(text.parse::<Fingerprint>().unwrap().to_string(), digits);
    }
    let sha1 = "ab".repeat(20);
    assert_eq!(sha1.parse::<Fingerprint>(), Err(Fingerprint::ALLOWED));
}

#[tokio::test(start_paused = true)]
async fn a_ca_that_is_opened_again_signs_what_its_certificate_verifies() {
    let site = Site::new();
    let opened = Authority::open(&site.path("ca.crt"), &site.path("ca.key")).unwrap();
    let issued = opened.issue(&subject(), valid_for(DAY)).unwrap();
    let server = acceptor(site.presenting("server", &issued));
    assert!(
        handshake(&server, &connector(site.settings("client")), HOST)
            .await
            .1
            .is_ok()
    );
    assert!(Authority::open(&site.path("server.crt"), &site.path("server.key")).is_err());
    for (subject, duration, reason) in [
        (
            CertificateSubject::node(1, &["lab:7400"]),
            DAY,
            "the host \"lab:7400\"",
        ),
        (CertificateSubject::client(""), DAY, "the name \"\""),
        (
            CertificateSubject::client("lab"),
            Duration::MAX,
            "the validity period",
        ),
    ] {
        let error = opened
            .issue(&subject, valid_for(duration))
            .map(drop)
            .unwrap_err();
        assert!(error.to_string().contains(reason), "{error}");
    }
}

#[test]
fn concatenated_files_lose_no_certificate() {
    let site = Site::new();
    let [a, b, c] = [(); 3].map(|()| site.issue(valid_for(DAY)).certificate_pem);
    let path = site.path("bundle.crt");
    fs::write(&path, format!("{}{b}\u{feff}{c}", a.trim_end())).unwrap();
    assert_eq!(ordo_tls::Certificate::read(&path).unwrap().len(), 3);
}
