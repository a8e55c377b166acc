//! TLS in front of a scripted node: files, causes of failed handshakes, and rotation.

use crate::support::{create, worker};
use ordo_client::{CallError, Cluster, Connect, ConnectError, Credentials, Reason, TcpConnector};
use ordo_test_support::scripted_node::{ScriptedNode, within};
use ordo_test_support::waiting::until;
use ordo_tls::issue::{Authority, CertificateSubject, valid_for};
use ordo_tls::{Acceptor, Mode, Protocol, Reload, Settings};
use ordo_wire::status::Failure;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tempfile::TempDir;
use tokio::net::{TcpListener, TcpStream};

const DAY: Duration = Duration::from_secs(86_400);

/// A CA with a certificate for a node and one for the client `lab`.
struct Pki {
    authority: Authority,
    directory: TempDir,
}

impl Pki {
    fn new() -> Self {
        let (authority, own) = Authority::create("test", valid_for(DAY)).unwrap();
        let pki = Self {
            authority,
            directory: tempfile::tempdir().unwrap(),
        };
        own.write(pki.directory.path(), "ca").unwrap();
        pki.issue(&CertificateSubject::node(1, &["127.0.0.1"]), "node");
        pki.issue(&CertificateSubject::client("lab"), "client");
        pki
    }

    fn issue(&self, subject: &CertificateSubject, stem: &str) {
        let issued = self.authority.issue(subject, valid_for(DAY)).unwrap();
        issued.write(self.directory.path(), stem).unwrap();
    }

    fn file(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Replaces this CA's files by those of another.
    fn take(&self, other: &Self, names: &[&str]) {
        for name in names {
            std::fs::copy(other.file(name), self.file(name)).unwrap();
        }
    }

    fn trust(&self) -> Credentials {
        Credentials::new().ca(self.file("ca.crt"))
    }

    fn client(&self) -> Credentials {
        self.trust()
            .certificate(self.file("client.crt"), self.file("client.key"))
    }
}

/// Accepts TLS with client certificates, and passes the connections on to a node.
struct Front {
    address: String,
    acceptor: Arc<Acceptor>,
    /// For each handshake the client's name; `None` if it failed.
    clients: Arc<Mutex<Vec<Option<String>>>>,
}

impl Front {
    async fn start(pki: &Pki, node: &ScriptedNode) -> Self {
        let settings = Settings {
            mode: Mode::Required,
            certificate: Some(pki.file("node.crt")),
            key: Some(pki.file("node.key")),
            ca: Some(pki.file("ca.crt")),
            client_certificate: Mode::Required,
            ..Settings::default()
        };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let front = Self {
            address: listener.local_addr().unwrap().to_string(),
            acceptor: Arc::new(Acceptor::new(settings, Protocol::Grpc).unwrap()),
            clients: Arc::default(),
        };
        let shared = (
            Arc::clone(&front.acceptor),
            Arc::clone(&front.clients),
            node.address.clone(),
        );
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (acceptor, clients, node) = shared.clone();
                tokio::spawn(async move {
                    let Ok((mut outer, session)) = acceptor.accept(stream).await else {
                        return clients.lock().unwrap().push(None);
                    };
                    clients
                        .lock()
                        .unwrap()
                        .push(Some(session.certificate.unwrap().common_name.clone()));
                    let mut inner = TcpStream::connect(node).await.unwrap();
                    let _ = tokio::io::copy_bidirectional(&mut outer, &mut inner).await;
                });
            }
        });
        front
    }

    fn clients(&self) -> Vec<Option<String>> {
        self.clients.lock().unwrap().clone()
    }
}

fn cluster(addresses: &[&str], credentials: Credentials) -> Cluster {
    let builder = Cluster::builder().addresses(addresses.iter().copied());
    builder.credentials(credentials).build().unwrap()
}

/// Makes a call that fails in time only if it gives up before its timeout.
async fn call(cluster: &Cluster) -> Result<(), CallError> {
    within(cluster.admin().timeout(DAY).get_interface("orders"))
        .await
        .map(drop)
}

#[tokio::test]
async fn a_client_presents_its_certificate_and_checks_the_host_or_the_given_name() {
    let pki = Pki::new();
    let node = ScriptedNode::start().await;
    let front = Front::start(&pki, &node).await;
    call(&cluster(&[&front.address], pki.client()))
        .await
        .unwrap();
    let uri = format!("https://{}", front.address);
    call(&cluster(&[&uri], pki.client().server_name("ordo-node-1")))
        .await
        .unwrap();
    assert!(
        front
            .clients()
            .iter()
            .all(|name| name.as_deref() == Some("lab"))
    );
}

#[tokio::test]
async fn a_call_fails_early_with_the_cause_and_the_address_if_every_handshake_fails() {
    let pki = Pki::new();
    let other = Pki::new();
    let node = ScriptedNode::start().await;
    let front = Front::start(&pki, &node).await;
    let foreign = pki
        .trust()
        .certificate(other.file("client.crt"), other.file("client.key"));
    let cases = [
        (&front.address, other.client(), "signed by an unknown CA"),
        (
            &front.address,
            pki.client().server_name("ordo-node-2"),
            "wrong name",
        ),
        (&front.address, pki.trust(), "requires a client certificate"),
        (
            &front.address,
            foreign,
            "says that our certificate is signed by an unknown CA",
        ),
        (
            &front.address,
            Credentials::new(),
            "this port requires TLS; give the CA",
        ),
        (
            &node.address,
            pki.client(),
            "TLS is not enabled on its port",
        ),
    ];
    for (address, credentials, cause) in cases {
        let error = call(&cluster(&[address], credentials)).await.unwrap_err();
        assert!(
            matches!(error, CallError::Unsent(_)) && error.refusal().is_about_credentials(),
            "{error}"
        );
        let text = error.to_string();
        assert!(
            text.starts_with(&format!("not executed: {address}: ")) && text.contains(cause),
            "{text}"
        );
    }
    assert_eq!(node.script(|script| script.calls), 0);
}

#[tokio::test]
async fn a_failed_handshake_at_one_node_does_not_stop_a_change_that_another_accepts() {
    let pki = Pki::new();
    let other = Pki::new();
    let node = ScriptedNode::start().await;
    let good = Front::start(&pki, &node).await;
    let bad = Front::start(&other, &node).await;
    // The hint makes sure that the bad one is tried.
    node.script(|script| script.fails_once = vec![Failure::not_leader(Some(bad.address.clone()))]);
    let admin = cluster(&[&good.address], pki.client()).admin().timeout(DAY);
    create(&admin).await.unwrap();
    until("the bad node is tried", || !bad.clients().is_empty()).await;
}

#[tokio::test]
async fn a_worker_retries_failed_handshakes_until_its_ca_file_is_replaced() {
    let pki = Pki::new();
    let old = Pki::new();
    let mut node = ScriptedNode::start().await;
    let front = Front::start(&pki, &node).await;
    let cluster = cluster(&[&front.address], pki.client().ca(old.file("ca.crt")));
    let _worker = worker(&cluster);
    until("three handshakes have failed", || {
        front.clients().len() >= 3
    })
    .await;
    old.take(&pki, &["ca.crt"]);
    assert!(node.work().await.next().await.hello.is_some());
}

#[tokio::test]
async fn a_shared_channel_takes_a_replaced_certificate_after_a_refusal_and_keeps_it_if_the_next_is_bad()
 {
    let pki = Pki::new();
    let mut node = ScriptedNode::start().await;
    let front = Front::start(&pki, &node).await;
    let cluster = cluster(&[&front.address], pki.client());
    call(&cluster).await.unwrap();

    pki.issue(&CertificateSubject::client("renewed"), "client");
    node.script(|script| {
        script.fails_once = vec![Failure::new(Reason::CredentialsExpired, "expired")]
    });
    call(&cluster).await.unwrap();
    assert!(front.clients().contains(&Some("renewed".to_owned())));

    std::fs::write(pki.file("client.crt"), "half a certificate").unwrap();
    let _worker = worker(&cluster);
    node.work().await;
    assert_eq!(front.clients().pop().unwrap().unwrap(), "renewed");
}

#[tokio::test]
async fn a_call_that_failed_in_the_handshake_works_after_the_node_has_reloaded() {
    let pki = Pki::new();
    let served = Pki::new();
    let node = ScriptedNode::start().await;
    let front = Front::start(&served, &node).await;
    let cluster = cluster(&[&front.address], pki.client());
    call(&cluster).await.unwrap_err();
    served.take(&pki, &["ca.crt", "node.crt", "node.key"]);
    assert!(front.acceptor.reload());
    call(&cluster).await.unwrap();
}

#[tokio::test]
async fn a_stalled_handshake_counts_as_unsent_and_is_not_about_credentials() {
    let pki = Pki::new();
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = silent.local_addr().unwrap().to_string();
    let admin = cluster(&[&address], pki.client()).admin().timeout(DAY);
    let error = within(admin.init_cluster(&address)).await.unwrap_err();
    assert!(
        matches!(error, CallError::Unsent(_)) && !error.refusal().is_about_credentials(),
        "{error}"
    );
    assert!(
        error.to_string().contains("did not complete it within 3s"),
        "{error}"
    );
}

#[test]
fn credentials_that_cannot_work_are_refused_with_the_setting() {
    let pki = Pki::new();
    let build = |address: &str, credentials| {
        Cluster::builder()
            .addresses([address])
            .credentials(credentials)
    };
    let certificate = pki.file("client.crt");
    let key = pki.file("client.key");
    let cases = [
        (
            Credentials::new().ca(pki.file("missing")),
            "ca: ",
            "cannot be read",
        ),
        (
            Credentials::new().certificate(&certificate, key),
            "certificate: ",
            "also give the CA",
        ),
        (
            Credentials::new().server_name("a"),
            "server_name: ",
            "also give the CA",
        ),
        (
            pki.trust().server_name("a:1"),
            "server_name: ",
            "without a port",
        ),
        (
            pki.trust().certificate(&certificate, pki.file("node.key")),
            "key: ",
            "does not match",
        ),
        (
            Credentials::new().token_file(&certificate),
            "token_file: ",
            "allowed: one line",
        ),
    ];
    for (credentials, setting, cause) in cases {
        let text = build("127.0.0.1:1", credentials)
            .build()
            .unwrap_err()
            .to_string();
        assert!(text.starts_with(setting) && text.contains(cause), "{text}");
    }
    for (address, credentials) in [
        ("https://127.0.0.1:1", Credentials::new()),
        ("http://127.0.0.1:1", pki.trust()),
    ] {
        let built = build(address, credentials).build();
        assert!(
            matches!(built, Err(ConnectError::Address { .. })),
            "{built:?}"
        );
    }
    let custom =
        build("127.0.0.1:1", pki.trust()).connector(|address: &str| TcpConnector.channel(address));
    assert!(matches!(
        custom.build(),
        Err(ConnectError::Credentials { setting: "ca", .. })
    ));
}
