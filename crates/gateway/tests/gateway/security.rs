//! TLS in both directions, and credentials that the cluster refuses.

use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::time::SystemTime;

use ordo_client::{Cluster, Credentials, Secret};
use ordo_gateway::config::SendTls;
use ordo_test_support::waiting::until;
use ordo_tls::issue::{Authority, CertificateSubject, IssuedCertificate, valid_for};
use ordo_tls::{Acceptor, Certificate, Connector, Io, Mode, Protocol, Settings};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;

const DAY: Duration = Duration::from_secs(24 * 3_600);
const HOST: &str = "127.0.0.1";

pub(super) type Mllp = Framed<Box<dyn Io>, MllpCodec>;

/// A CA, with its files in a directory.
pub(super) struct Site {
    directory: tempfile::TempDir,
    authority: Authority,
}

impl Site {
    pub(super) fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let (authority, ca) = Authority::create("Test CA", valid_for(10 * DAY)).unwrap();
        ca.write(directory.path(), "ca").unwrap();
        Self {
            directory,
            authority,
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Writes `issued`, and returns settings that present it and trust this CA.
    fn presenting(&self, name: &str, issued: &IssuedCertificate) -> Settings {
        issued.write(self.directory.path(), name).unwrap();
        Settings {
            mode: Mode::Required,
            certificate: Some(self.path(&format!("{name}.crt"))),
            key: Some(self.path(&format!("{name}.key"))),
            ca: Some(self.path("ca.crt")),
            client_certificate: Mode::Required,
            ..Settings::default()
        }
    }

    fn signed(&self, name: &str) -> Settings {
        let issued = self.authority.issue(&subject(name), valid_for(DAY));
        self.presenting(name, &issued.unwrap())
    }

    fn self_signed(&self, name: &str) -> Settings {
        let issued = IssuedCertificate::self_signed(&subject(name), valid_for(DAY));
        self.presenting(name, &issued.unwrap())
    }

    /// Settings for the gateway and for a partner that trust each other.
    pub(super) fn pair(&self, is_pinned: bool) -> (Settings, Settings) {
        if !is_pinned {
            return (self.signed("gateway"), self.signed("partner"));
        }
        let gateway = self.self_signed("gateway");
        let partner = self.self_signed("partner");
        (pinning(&gateway, &partner), pinning(&partner, &gateway))
    }
}

fn subject(name: &str) -> CertificateSubject {
    CertificateSubject {
        name: name.to_owned(),
        hosts: vec![HOST.to_owned()],
    }
}

fn certificate_of(settings: &Settings) -> Certificate {
    Certificate::read(settings.certificate.as_ref().unwrap())
        .unwrap()
        .remove(0)
}

fn pinning(own: &Settings, other: &Settings) -> Settings {
    Settings {
        ca: None,
        fingerprints: vec![certificate_of(other).fingerprint],
        ..own.clone()
    }
}

fn listening_with(tls: Settings) -> GatewayConfig {
    let mut config = listening();
    config.http = Some(FREE);
    config.listen[0].tls = tls;
    config
}

pub(super) fn sending_with(
    receiver: &TcpListener,
    settings: Settings,
    name: Option<&str>,
) -> GatewayConfig {
    let mut config = sending(receiver.local_addr().unwrap());
    config.http = Some(FREE);
    let server_name = name.map(str::to_owned);
    config.send[0].tls = Some(SendTls {
        settings,
        server_name,
    });
    config
}

async fn dial(
    address: SocketAddr,
    settings: &Settings,
    protocol: Protocol,
) -> (Box<dyn Io>, Certificate) {
    let connector = Connector::new(settings.clone(), protocol).unwrap();
    let stream = TcpStream::connect(address).await.unwrap();
    within(connector.connect(stream, HOST)).await.unwrap()
}

async fn connect_tls(gateway: &Gateway, settings: &Settings) -> Mllp {
    let (stream, _) = dial(gateway.listening()[0], settings, Protocol::Mllp).await;
    Framed::new(stream, MllpCodec::default())
}

async fn accept_tls(receiver: &TcpListener, settings: &Settings) -> Option<Mllp> {
    let acceptor = Acceptor::new(settings.clone(), Protocol::Mllp).unwrap();
    let (stream, _) = within(receiver.accept()).await.unwrap();
    let (stream, _) = acceptor.accept(stream).await.ok()?;
    Some(Framed::new(stream, MllpCodec::default()))
}

async fn get(mut stream: impl Io, path: &str) -> String {
    let request = format!("GET {path} HTTP/1.1\r\nhost: gateway\r\nconnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    stream.flush().await.unwrap();
    let mut response = Vec::new();
    // Callers check what was read, however the connection ends.
    let _ = within(stream.read_to_end(&mut response)).await;
    String::from_utf8(response).unwrap()
}

/// Waits until the page at `path` contains `text`, and returns it.
async fn page_with(gateway: &Gateway, path: &str, text: &str) -> String {
    eventually(text, async || {
        let stream = TcpStream::connect(gateway.http().unwrap()).await.unwrap();
        let page = get(stream, path).await;
        page.contains(text).then_some(page)
    })
    .await
}

async fn until_counted(gateway: &Gateway, table: &str, cause: &str) {
    let line = format!("tls_handshake_failures_total{{table=\"{table}\",cause=\"{cause}\"}} 1\n");
    page_with(gateway, "/metrics", &line).await;
}

/// Sends an order that the node accepts on `stream`, which is opened with the first.
async fn assert_accepted(
    sender: &mut Framed<impl Io, MllpCodec>,
    node: &mut ScriptedNode,
    stream: &mut Option<Ingest>,
) {
    let order = orders(1).remove(0).payload;
    sender.send(order.clone()).await.unwrap();
    let stream = match stream {
        Some(stream) => stream,
        none => none.insert(node.ingest().await),
    };
    assert_eq!(ingested(stream).await.0.payload, order);
    stream.send(accepted(1));
    assert_eq!(code(sender).await, "AA");
}

pub(super) async fn acknowledge_next(receiver: &mut Mllp) -> Bytes {
    let received = within(receiver.next()).await.unwrap().unwrap();
    let msh = Msh::scan(&received).unwrap();
    let reply = acknowledge(&msh, &AckOutcome::Accepted, Hl7Time::from_unix_ms(0), "1").unwrap();
    receiver.send(reply).await.unwrap();
    received
}

#[tokio::test]
async fn a_sender_is_verified_by_a_ca_or_a_fingerprint_and_others_are_refused_with_their_cause() {
    for (is_pinned, unknown) in [(false, "unknown_ca"), (true, "not_pinned")] {
        let site = Site::new();
        let mut node = ScriptedNode::start().await;
        let (own, partner) = site.pair(is_pinned);
        let gateway = start(listening_with(own.clone()), &node).await;
        let mut sender = connect_tls(&gateway, &partner).await;
        assert_accepted(&mut sender, &mut node, &mut None).await;

        let stranger = pinning(&site.self_signed("stranger"), &own);
        let anonymous = Settings {
            certificate: None,
            key: None,
            ..partner
        };
        for (settings, cause) in [(stranger, unknown), (anonymous, "no_certificate")] {
            let mut refused = connect_tls(&gateway, &settings).await;
            assert!(within(refused.next()).await.unwrap().is_err());
            until_counted(&gateway, "listen[0].tls", cause).await;
        }
        let mut plaintext = connect(&gateway).await;
        plaintext.send(orders(1).remove(0).payload).await.unwrap();
        assert!(!matches!(within(plaintext.next()).await, Some(Ok(_))));
        until_counted(&gateway, "listen[0].tls", "plaintext").await;
        page_with(&gateway, "/metrics", "frames_total{interface=\"RAD\"} 1\n").await;
    }
}

#[tokio::test]
async fn optional_mode_serves_and_counts_both_transports() {
    let site = Site::new();
    let mut node = ScriptedNode::start().await;
    let mut stream = None;
    let (mut own, partner) = site.pair(false);
    own.mode = Mode::Optional;
    let gateway = start(listening_with(own), &node).await;
    let mut plaintext = connect(&gateway).await;
    let mut encrypted = connect_tls(&gateway, &partner).await;
    assert_accepted(&mut encrypted, &mut node, &mut stream).await;
    assert_accepted(&mut plaintext, &mut node, &mut stream).await;
    for transport in ["tls", "plaintext"] {
        page_with(
            &gateway,
            "/metrics",
            &format!("transport=\"{transport}\"}} 1\n"),
        )
        .await;
    }
}

#[tokio::test]
async fn a_stalled_handshake_holds_a_slot_but_delays_nobody() {
    let site = Site::new();
    let mut node = ScriptedNode::start().await;
    let (own, partner) = site.pair(false);
    let gateway = start(listening_with(own), &node).await;
    let mut stalled = TcpStream::connect(gateway.listening()[0]).await.unwrap();
    stalled.write_all(&[0x16, 3, 1]).await.unwrap();
    let mut sender = connect_tls(&gateway, &partner).await;
    assert_accepted(&mut sender, &mut node, &mut None).await;
    let both = "ordo_gateway_connections{direction=\"in\",interface=\"RAD\"} 2\n";
    page_with(&gateway, "/metrics", both).await;
    within(gateway.shutdown()).await;
    assert!(!matches!(within(stalled.read(&mut [0])).await, Ok(1)));
}

#[tokio::test]
async fn new_files_are_used_and_bad_ones_are_reported_while_a_connection_stays_open() {
    let site = Site::new();
    let mut node = ScriptedNode::start().await;
    let (own, partner) = site.pair(false);
    let gateway = start(listening_with(own), &node).await;
    let mut sender = connect_tls(&gateway, &partner).await;
    std::fs::write(site.path("gateway.crt"), "damaged").unwrap();
    let failed = |value| format!("tls_reload_failed{{table=\"listen[0].tls\"}} {value}\n");
    let page = page_with(&gateway, "/metrics", &failed(1)).await;
    assert!(page.contains("tls_certificate_expiry_days{table=\"listen[0].tls\"} 0.9"));
    assert!(page.contains("tls_ca_expiry_days{table=\"listen[0].tls\"} 9.9"));
    let renewed = certificate_of(&site.signed("gateway"));
    page_with(&gateway, "/metrics", &failed(0)).await;
    assert_eq!(
        dial(gateway.listening()[0], &partner, Protocol::Mllp)
            .await
            .1,
        renewed
    );
    assert_accepted(&mut sender, &mut node, &mut None).await;
}

#[tokio::test]
async fn the_pages_are_served_over_tls_and_the_state_directory_is_private() {
    let site = Site::new();
    let node = ScriptedNode::start().await;
    let (own, partner) = site.pair(false);
    let config = GatewayConfig {
        http: Some(FREE),
        http_tls: own,
        state: Some(site.path("state")),
        ..listening()
    };
    let gateway = start(config, &node).await;
    let (stream, _) = dial(gateway.http().unwrap(), &partner, Protocol::Http).await;
    assert!(get(stream, "/healthz").await.starts_with("HTTP/1.1 200"));
    page_with(&gateway, "/healthz", "this port requires TLS").await;
    let mode = site.path("state").metadata().unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o700);
}

#[tokio::test]
async fn an_expired_certificate_keeps_the_gateway_from_starting() {
    let site = Site::new();
    let node = ScriptedNode::start().await;
    let past = SystemTime::now() - 2 * DAY..SystemTime::now() - DAY;
    let expired = site.authority.issue(&subject("old"), past).unwrap();
    let config = listening_with(site.presenting("old", &expired));
    let error = Gateway::start(config, &node.cluster())
        .await
        .unwrap_err()
        .to_string();
    assert!(
        error.starts_with("listen[0].tls.certificate is unusable: ")
            && error.contains("expired at"),
        "{error}"
    );
}

#[tokio::test]
async fn a_receiver_is_verified_by_a_ca_or_a_fingerprint_and_may_close_without_close_notify() {
    for is_pinned in [false, true] {
        let site = Site::new();
        let mut node = ScriptedNode::start().await;
        let (own, partner) = site.pair(is_pinned);
        let listener = TcpListener::bind(FREE).await.unwrap();
        let gateway = start(sending_with(&listener, own, None), &node).await;
        let mut side = Side::open(&mut node).await;
        let sent = orders(2);
        side.deliver(1, 0, messages(&sent[..1]));
        let mut receiver = accept_tls(&listener, &partner).await.unwrap();
        assert_eq!(acknowledge_next(&mut receiver).await, sent[0].payload);
        assert!(matches!(side.answer(1, 1).await, Kind::Ack(_)));
        page_with(&gateway, "/metrics", "transport=\"tls\"} 1\n").await;
        drop(receiver);
        page_with(&gateway, "/metrics", "transport=\"tls\"} 0\n").await;

        // Where a message is out, such a close is reported as an ordinary one.
        side.deliver(2, 1, messages(&sent[1..]));
        let mut receiver = accept_tls(&listener, &partner).await.unwrap();
        within(receiver.next()).await.unwrap().unwrap();
        drop(receiver);
        let Kind::Unavailable(answer) = side.answer(2, 2).await else {
            panic!("there was no reply")
        };
        assert!(answer.sent);
        let address = listener.local_addr().unwrap();
        let reason = "the receiver closed the connection without an acknowledgement";
        let (named, said) = answer.reason.split_once(": ").unwrap();
        assert!(named.ends_with(&format!(":{}", address.port())), "{named}");
        assert_eq!(said, reason);
    }
}

#[tokio::test]
async fn a_failed_handshake_makes_the_receiver_unavailable_and_counts_nothing_as_sent() {
    let site = Site::new();
    let (own, partner) = site.pair(false);
    let stranger = site.self_signed("stranger");
    let anonymous = Settings {
        certificate: None,
        key: None,
        ..own.clone()
    };
    for (own, name, partner, cause) in [
        (pinning(&own, &stranger), None, &partner, "not_pinned"),
        (own.clone(), Some("lab.example"), &partner, "wrong_name"),
        (own, None, &stranger, "unknown_ca"),
        // TLS 1.3 reports these two after the gateway's side of the handshake is complete.
        (stranger.clone(), None, &partner, "unknown_ca"),
        (anonymous, None, &partner, "no_certificate"),
    ] {
        let mut node = ScriptedNode::start().await;
        let listener = TcpListener::bind(FREE).await.unwrap();
        let gateway = start(sending_with(&listener, own, name), &node).await;
        let mut side = Side::open(&mut node).await;
        side.deliver(1, 0, messages(&orders(1)));
        let (receiver, answer) = tokio::join!(accept_tls(&listener, partner), side.answer(1, 1));
        let (None, Kind::Unavailable(answer)) = (receiver, answer) else {
            panic!("{cause}: the handshake must fail")
        };
        assert!(
            !answer.sent && answer.reason.contains("TLS handshake failed: "),
            "{answer:?}"
        );
        until_counted(&gateway, "send[0].tls", cause).await;
    }
}

#[tokio::test]
async fn a_denied_message_waits_until_the_role_is_granted() {
    let mut node = ScriptedNode::start().await;
    let gateway = start(listening_with(Settings::default()), &node).await;
    let mut sender = connect(&gateway).await;
    sender.send(orders(1).remove(0).payload).await.unwrap();
    let mut stream = node.ingest().await;
    let message = ingested(&mut stream).await.0;
    stream.send(refused(Reason::PermissionDenied, 0));
    let page = page_with(&gateway, "/readyz", "credentials or role: ").await;
    assert!(
        page.starts_with("HTTP/1.1 503") && page.contains("as the test says"),
        "{page}"
    );
    assert_eq!(ingested(&mut stream).await.0, message);
    stream.send(accepted(1));
    assert_eq!(code(&mut sender).await, "AA");
}

#[tokio::test]
async fn a_refused_prefix_fails_readiness_and_is_subscribed_to_again() {
    let refuse = async |reason: Reason, cause| {
        let mut node = ScriptedNode::start().await;
        let lab = lab().await;
        let mut config = sending(lab.address());
        config.http = Some(FREE);
        "RAD/*".clone_into(&mut config.send[0].interface);
        let gateway = start(config, &node).await;
        let mut side = Side::open(&mut node).await;
        let refusing = async {
            for count in 1..=2 {
                side.until_subscribed(count).await;
                assert_eq!(side.subscribed[count - 1].prefix.as_deref(), Some("RAD/"));
                side.state(State::Ended(SubscriptionEnded {
                    reason: reason.into(),
                    text: "as the test says".to_owned(),
                }));
            }
        };
        let ((), page) = tokio::join!(refusing, page_with(&gateway, "/readyz", cause));
        assert!(
            page.starts_with("HTTP/1.1 503") && page.contains("as the test says"),
            "{page}"
        );
    };
    tokio::join!(
        refuse(Reason::PermissionDenied, "credentials or role: "),
        refuse(
            Reason::FeatureLevel,
            "refuses the subscription to destination"
        ),
    );
}

#[tokio::test]
async fn both_directions_recover_when_a_revoked_token_is_replaced() {
    let site = Site::new();
    let mut node = ScriptedNode::start().await;
    let lab = lab().await;
    let [old, new] = [1, 2].map(|byte| Secret::from_random([byte; 32]));
    std::fs::write(site.path("token"), old.expose()).unwrap();
    let revoked = Failure::new(Reason::CredentialsRevoked, "the token was revoked");
    node.script(|it| {
        it.refuses_tokens
            .insert(format!("Bearer {}", old.expose()), revoked)
    });
    let credentials = Credentials::new().token_file(site.path("token"));
    let cluster = Cluster::builder()
        .addresses([&node.address])
        .credentials(credentials);
    let mut config = sending(lab.address());
    config.http = Some(FREE);
    // The lookup of an interface that the header names is refused as well.
    config.listen = vec![ListenConfig::new(FREE, "in/{MSH-4}")];
    let gateway = Gateway::start(config, &cluster.build().unwrap())
        .await
        .unwrap();
    let mut sender = connect(&gateway).await;
    sender
        .send("MSH|^~\\&|HIS|WARD|LIS|LAB|20240101||ORM^O01|1|P|2.5\r".to_owned())
        .await
        .unwrap();
    let page = page_with(&gateway, "/readyz", "the token was revoked").await;
    assert!(page.starts_with("HTTP/1.1 503") && !page.contains(old.expose()));
    until("every request has arrived", || {
        node.script(|it| it.authorizations.len()) >= 5
    })
    .await;

    std::fs::write(site.path("token"), new.expose()).unwrap();
    let mut stream = node.ingest().await;
    assert_eq!(ingested(&mut stream).await.1, "in/WARD");
    stream.send(accepted(1));
    assert_eq!(code(&mut sender).await, "AA");
    let mut side = Side::open(&mut node).await;
    side.deliver(1, 0, messages(&orders(1)));
    assert!(matches!(side.answer(1, 1).await, Kind::Ack(_)));
}
