//! Handshakes that succeed, and the cause of each that fails.

use super::*;
use ordo_tls::{HANDSHAKE_TIMEOUT, HandshakeFailureCause, NEEDS_TLS, NODE_NAME_DEFAULT};
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, RootCertStore, ServerConfig, SupportedProtocolVersion};
use std::sync::Arc;
use tokio::time::Instant;
use tokio_rustls::{TlsAcceptor, TlsConnector};

type Version = &'static SupportedProtocolVersion;

const VERSIONS: [Version; 2] = [&TLS12, &TLS13];

fn chain(issued: &IssuedCertificate) -> Vec<CertificateDer<'static>> {
    let chain = CertificateDer::pem_slice_iter(issued.certificate_pem.as_bytes());
    chain.map(Result::unwrap).collect()
}

/// Presents the chain and signs with the key, without checking either.
fn resolver(issued: &IssuedCertificate) -> Arc<SingleCertAndKey> {
    let key = PrivateKeyDer::from_pem_slice(issued.key_pem.as_bytes()).unwrap();
    let key = aws_lc_rs::sign::any_supported_type(&key).unwrap();
    Arc::new(CertifiedKey::new(chain(issued), key).into())
}

/// A client of one version that presents whatever it is given, which a [`Connector`] would not.
fn plain_rustls_client(
    site: &Site,
    provider: CryptoProvider,
    version: Version,
    own: Option<&IssuedCertificate>,
) -> TlsConnector {
    let mut roots = RootCertStore::empty();
    roots.add(chain(&site.ca).remove(0)).unwrap();
    let builder = ClientConfig::builder_with_provider(provider.into());
    let builder = builder
        .with_protocol_versions(&[version])
        .unwrap()
        .with_root_certificates(roots);
    let config = match own {
        Some(own) => builder.with_client_cert_resolver(resolver(own)),
        None => builder.with_no_client_auth(),
    };
    Arc::new(config).into()
}

async fn accept_from(server: &Acceptor, client: &TlsConnector) -> Ended<AcceptedSecurity> {
    let (near, far) = pipe();
    let connect = client.connect(HOST.try_into().unwrap(), far);
    tokio::join!(server.accept(near), connect).0
}

/// Connects to a server of one version that presents `own`.
async fn connect_to(
    client: &Connector,
    version: Version,
    own: &IssuedCertificate,
) -> Ended<Certificate> {
    let builder = ServerConfig::builder_with_provider(aws_lc_rs::default_provider().into());
    let builder = builder
        .with_protocol_versions(&[version])
        .unwrap()
        .with_no_client_auth();
    let server = TlsAcceptor::from(Arc::new(builder.with_cert_resolver(resolver(own))));
    let (near, far) = pipe();
    tokio::join!(server.accept(near), client.connect(far, HOST)).1
}

/// Presents `issued` to both ends, in both versions, and expects each to accept it or to refuse it for `cause`.
pub(super) async fn assert_judged(
    site: &Site,
    settings: &Settings,
    issued: &IssuedCertificate,
    cause: Option<(HandshakeFailureCause, &str)>,
) {
    let server = acceptor(settings.clone());
    let client = connector(settings.clone());
    for version in VERSIONS {
        let presenter =
            plain_rustls_client(site, aws_lc_rs::default_provider(), version, Some(issued));
        let accepted = accept_from(&server, &presenter).await;
        let accepted =
            accepted.map(|(_, session)| Certificate::clone(&session.certificate.unwrap()));
        let connected = connect_to(&client, version, issued).await.map(|(_, it)| it);
        for ended in [accepted, connected] {
            match (ended, cause) {
                (Ok(certificate), None) => assert_eq!(certificate, issued.certificate),
                (Err(error), Some((cause, text))) => {
                    assert!(
                        error.cause == cause && error.text.contains(text),
                        "{version:?}: {error:?}"
                    );
                }
                (ended, _) => panic!("{version:?}: expected {cause:?}, got {ended:?}"),
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn both_ends_learn_who_the_other_is_and_exchange_data() {
    let site = Site::new();
    let issued = site
        .authority
        .issue(&CertificateSubject::client("lab"), valid_for(DAY));
    let client = connector(site.presenting("client", &issued.unwrap()));
    let server = acceptor(site.settings("server"));
    for address in ["lab.example:7400", "[::1]:7400"] {
        let (accepted, connected) = handshake(&server, &client, Connector::host_of(address)).await;
        let (mut near, session) = accepted.unwrap();
        let (mut far, certificate) = connected.unwrap();
        assert!(session.is_tls && certificate.has_name("ORDO-node-1"));
        assert_eq!(session.certificate.unwrap().common_name, "lab");
        assert_carries(&mut near, &mut far).await;
        assert_carries(&mut far, &mut near).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_bad_certificate_is_refused_with_its_cause_by_either_end_in_both_versions() {
    let site = Site::new();
    let denied = site.issue(valid_for(DAY));
    let settings = Settings {
        denied_serials: vec![denied.certificate.serial.clone()],
        ..site.settings("own")
    };
    let self_signed = IssuedCertificate::self_signed(&subject(), valid_for(DAY)).unwrap();
    let unknown = Some((
        HandshakeFailureCause::UnknownCa,
        "self-signed or signed by an unknown CA",
    ));
    for (issued, cause) in [
        (site.issue(valid_for(DAY)), None),
        (
            site.issue(past()),
            Some((HandshakeFailureCause::Expired, "expired at 20")),
        ),
        (
            site.issue(future()),
            Some((HandshakeFailureCause::NotYetValid, "is not valid before 20")),
        ),
        (self_signed, unknown),
        (Site::new().issue(valid_for(DAY)), unknown),
        // As `openssl req -x509` makes them: self-signed, and marked as a CA.
        (Site::new().ca, unknown),
        (
            denied,
            Some((HandshakeFailureCause::Denied, "serial number")),
        ),
    ] {
        assert_judged(&site, &settings, &issued, cause).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_pinned_certificate_needs_no_ca_and_no_name_but_must_be_current() {
    let site = Site::new();
    let self_signed = |validity| {
        IssuedCertificate::self_signed(&CertificateSubject::client("partner"), validity).unwrap()
    };
    let pinned = self_signed(valid_for(DAY));
    let marked_as_ca = Site::new().ca;
    let expired = self_signed(past());
    let pins = [&pinned, &marked_as_ca, &expired].map(|it| it.certificate.fingerprint.clone());
    let settings = Settings {
        ca: None,
        fingerprints: pins.into(),
        ..site.settings("own")
    };
    assert_judged(&site, &settings, &pinned, None).await;
    assert_judged(&site, &settings, &marked_as_ca, None).await;
    assert_judged(
        &site,
        &settings,
        &expired,
        Some((HandshakeFailureCause::Expired, "expired")),
    )
    .await;
    let other = site.issue(valid_for(DAY));
    let fingerprint = other.certificate.fingerprint.to_string();
    assert_judged(
        &site,
        &settings,
        &other,
        Some((HandshakeFailureCause::NotPinned, &fingerprint)),
    )
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_certificate_for_another_host_is_refused_with_its_names() {
    let site = Site::new();
    let server = acceptor(site.settings("a"));
    let client = connector(site.settings("b"));
    let error = failure(handshake(&server, &client, "other.example").await.1);
    assert_eq!(error.cause, HandshakeFailureCause::WrongName);
    assert!(
        error.text.contains(HOST) && error.text.contains("not for \"other.example\""),
        "{error}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_client_learns_why_its_certificate_was_refused() {
    let site = Site::new();
    let denied = site.issue(valid_for(DAY));
    let server = acceptor(Settings {
        denied_serials: vec![denied.certificate.serial.clone()],
        ..site.settings("server")
    });
    let anonymous = Settings {
        ca: Some(site.path("ca.crt")),
        ..Settings::default()
    };
    let foreign = Site::new().issue(valid_for(DAY));
    for (settings, cause) in [
        (anonymous, HandshakeFailureCause::NoCertificate),
        (
            site.presenting("denied", &denied),
            HandshakeFailureCause::Denied,
        ),
        (
            site.presenting("foreign", &foreign),
            HandshakeFailureCause::UnknownCa,
        ),
    ] {
        let (accepted, connected) = handshake(&server, &connector(settings), HOST).await;
        assert_eq!(
            [failure(accepted).cause, failure(connected).cause],
            [cause; 2]
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_needs_a_certificate_only_where_one_is_required() {
    let site = Site::new();
    for version in VERSIONS {
        let client = plain_rustls_client(&site, aws_lc_rs::default_provider(), version, None);
        for (client_certificate, expected) in [
            (Mode::Off, Ok(None)),
            (Mode::Optional, Ok(None)),
            (Mode::Required, Err(HandshakeFailureCause::NoCertificate)),
        ] {
            let server = acceptor(Settings {
                client_certificate,
                ..site.settings("server")
            });
            let accepted = accept_from(&server, &client).await;
            let found = accepted.map(|(_, session)| session.certificate);
            assert_eq!(found.map_err(|error| error.cause), expected);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_peer_port_accepts_only_the_names_of_nodes() {
    let site = Site::new();
    let server = acceptor(Settings {
        node_names: [NODE_NAME_DEFAULT, "n{id}0.example", "db.example"]
            .map(String::from)
            .into(),
        ..site.settings("server")
    });
    for (host, is_node) in [
        (Some("ordo-node-17"), true),
        (Some("n120.example"), true),
        (Some("DB.example"), true),
        (Some("ordo-node-01"), false),
        (Some("ordo-node-1.example"), false),
        (None, false),
    ] {
        // The common name does not count.
        let mut subject = CertificateSubject::client("ordo-node-2");
        subject.hosts.extend(host.map(String::from));
        let issued = site.authority.issue(&subject, valid_for(DAY)).unwrap();
        let client = connector(site.presenting("client", &issued));
        let (accepted, connected) = handshake(&server, &client, HOST).await;
        assert_eq!(
            [accepted.is_ok(), connected.is_ok()],
            [is_node; 2],
            "{host:?}"
        );
        if !is_node {
            assert_eq!(failure(accepted).cause, HandshakeFailureCause::WrongName);
            assert!(failure(connected).text.contains("only for other nodes"));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn ends_without_a_common_cipher_or_protocol_say_so() {
    let site = Site::new();
    let server = acceptor(site.settings("server"));
    let only_rsa = CryptoProvider {
        cipher_suites: vec![aws_lc_rs::cipher_suite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256],
        ..aws_lc_rs::default_provider()
    };
    let client = plain_rustls_client(&site, only_rsa, &TLS12, None);
    assert_eq!(
        failure(accept_from(&server, &client).await).cause,
        HandshakeFailureCause::NoCommonCipher
    );
    let client = Connector::new(site.settings("client"), Protocol::Http).unwrap();
    let (accepted, connected) = handshake(&server, &client, HOST).await;
    assert_eq!(
        [failure(accepted).cause, failure(connected).cause],
        [HandshakeFailureCause::NoCommonCipher; 2]
    );
}

#[tokio::test(start_paused = true)]
async fn plaintext_on_a_tls_port_is_refused_in_its_own_protocol() {
    let site = Site::new();
    for (protocol, gets_response) in [
        (Protocol::Grpc, true),
        (Protocol::Http, true),
        (Protocol::Mllp, false),
    ] {
        let server = Acceptor::new(site.settings("server"), protocol).unwrap();
        let (near, mut far) = pipe();
        far.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
        assert_eq!(
            failure(server.accept(near).await).cause,
            HandshakeFailureCause::Plaintext
        );
        let mut response = Vec::new();
        far.read_to_end(&mut response).await.unwrap();
        assert_eq!(
            String::from_utf8_lossy(&response).contains(NEEDS_TLS),
            gets_response
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_server_without_tls_is_recognized() {
    let site = Site::new();
    let client = connector(site.settings("client"));
    let http2_settings = [0, 0, 0, 4, 0, 0, 0, 0, 0];
    for (response, cause) in [
        (&http2_settings[..], HandshakeFailureCause::Plaintext),
        (
            b"HTTP/1.1 400 Bad Request\r\n\r\n",
            HandshakeFailureCause::Plaintext,
        ),
        (b"", HandshakeFailureCause::Closed),
    ] {
        let (mut near, far) = pipe();
        near.write_all(response).await.unwrap();
        near.shutdown().await.unwrap();
        assert_eq!(failure(client.connect(far, HOST).await).cause, cause);
    }
}

#[tokio::test(start_paused = true)]
async fn an_optional_port_accepts_both_and_loses_no_byte() {
    let site = Site::new();
    let server = acceptor(Settings {
        mode: Mode::Optional,
        ..site.settings("server")
    });
    let (accepted, _) = handshake(&server, &connector(site.settings("client")), HOST).await;
    assert!(accepted.unwrap().1.is_tls);
    let (near, mut far) = pipe();
    far.write_all(b"PRI").await.unwrap();
    drop(far);
    let (mut near, session) = server.accept(near).await.unwrap();
    let mut read = String::new();
    near.read_to_string(&mut read).await.unwrap();
    assert_eq!(
        (read.as_str(), session),
        ("PRI", AcceptedSecurity::default())
    );
}

#[tokio::test(start_paused = true)]
async fn a_stalled_handshake_ends_and_differs_from_a_probe() {
    let site = Site::new();
    let server = acceptor(site.settings("a"));
    let client = connector(site.settings("b"));
    for sent in [&b""[..], b"\x16\x03\x01"] {
        let (near, mut far) = pipe();
        let began = Instant::now();
        far.write_all(sent).await.unwrap();
        assert_eq!(
            failure(server.accept(near).await).cause,
            HandshakeFailureCause::Timeout
        );
        assert_eq!(began.elapsed(), HANDSHAKE_TIMEOUT);
    }
    let (_silent, far) = pipe();
    assert_eq!(
        failure(client.connect(far, HOST).await).cause,
        HandshakeFailureCause::Timeout
    );
    for (sent, cause) in [
        (&b""[..], HandshakeFailureCause::Probe),
        (b"\x16", HandshakeFailureCause::Closed),
    ] {
        let (near, mut far) = pipe();
        far.write_all(sent).await.unwrap();
        drop(far);
        assert_eq!(failure(server.accept(near).await).cause, cause);
    }
}
