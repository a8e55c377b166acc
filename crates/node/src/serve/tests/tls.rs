//! Nodes with TLS on their ports.

use super::*;
use crate::config::TlsConfig;
use crate::serve::ServeHandle;
use hyper_util::rt::TokioIo;
use ordo_test_support::waiting::retry;
use ordo_tls::issue::{Authority, CertificateSubject, valid_for};
use ordo_tls::{Connector, HandshakeError, HandshakeFailureCause, Mode, Protocol, Settings};
use ordo_wire::internal::v1 as proto;
use ordo_wire::v1::GetClusterStatusRequest;
use ordo_wire::v1::admin_service_client::AdminServiceClient;
use proto::peer_service_client::PeerServiceClient;
use std::net::SocketAddr;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tonic::Code;
use tonic::transport::{Channel, Endpoint};

const DAY: Duration = Duration::from_secs(24 * 3_600);
const HOST: &str = "localhost";

/// A CA, with certificates for three nodes and the client `lab`.
struct Site {
    directory: TempDir,
    authority: Authority,
}

impl Site {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let (authority, ca) = Authority::create("Test CA", valid_for(1_000 * DAY)).unwrap();
        ca.write(directory.path(), "ca").unwrap();
        let site = Self {
            directory,
            authority,
        };
        (1..=3)
            .for_each(|node_id| site.issue(&CertificateSubject::node(node_id, &[HOST]), 100 * DAY));
        site.issue(&CertificateSubject::client("lab"), DAY);
        site
    }

    fn issue(&self, subject: &CertificateSubject, duration: Duration) {
        let issued = self.authority.issue(subject, valid_for(duration)).unwrap();
        issued.write(self.directory.path(), &subject.name).unwrap();
    }

    fn settings(&self, name: &str, mode: Mode) -> Settings {
        let file = |name: &str| Some(self.directory.path().join(name));
        Settings {
            mode,
            certificate: file(&format!("{name}.crt")),
            key: file(&format!("{name}.key")),
            ca: file("ca.crt"),
            client_certificate: Mode::Optional,
            ..Settings::default()
        }
    }

    /// The configuration of a node that has the certificate of `node_id` on all ports.
    fn tls(&self, node_id: u64, mode: Mode) -> TlsConfig {
        let settings = self.settings(&format!("ordo-node-{node_id}"), mode);
        let mut tls = TlsConfig::default();
        (tls.public, tls.peer, tls.http) = (settings.clone(), settings.clone(), settings);
        tls
    }

    /// Connects with the certificate called `name`.
    async fn connect(
        &self,
        name: &str,
        address: SocketAddr,
        protocol: Protocol,
    ) -> Result<Box<dyn Io>, HandshakeError> {
        let connector = Connector::new(self.settings(name, Mode::Required), protocol).unwrap();
        let stream = TcpStream::connect(address).await.unwrap();
        Ok(connector.connect(stream, HOST).await?.0)
    }

    /// A channel over one connection, which fails once that is lost.
    async fn channel(&self, name: &str, address: SocketAddr) -> Channel {
        let mut io = Some(self.connect(name, address, Protocol::Grpc).await.unwrap());
        let once = tower::service_fn(move |_| {
            std::future::ready(io.take().map(TokioIo::new).ok_or("it was lost"))
        });
        let endpoint = Endpoint::from_static("http://localhost");
        endpoint.connect_with_connector(once).await.unwrap()
    }
}

async fn start_nodes(tls: impl IntoIterator<Item = TlsConfig>) -> Cluster {
    let tls: BTreeMap<_, _> = (1..).zip(tls).collect();
    let mut cluster = Cluster::new(tls.len() as u64).await;
    cluster.tls = tls;
    cluster.start_all(|_, _| ()).await
}

async fn init(cluster: &Cluster) {
    cluster.context(1).cluster.init().await.unwrap();
}

/// Waits until an entry has reached all nodes.
async fn assert_replicates(cluster: &Cluster) {
    let index = cluster.applied(cluster.leader_with_quorum().await) + 1;
    cluster.leader_with_quorum().await;
    let has_it = |node_id: &u64| cluster.applied(*node_id) >= index;
    until("all nodes apply it", || cluster.nodes.keys().all(has_it)).await;
}

/// Waits until a node's status lists a problem with this text.
async fn await_problem(cluster: &Cluster, node_id: u64, text: &str) {
    let is_listed = async || {
        let problems = cluster.status(node_id).await.problems;
        let is_listed = problems.iter().any(|problem| problem.contains(text));
        is_listed.then_some(()).ok_or(problems)
    };
    retry(PATIENCE, is_listed).await.expect(text);
}

/// The value of a series; 0 if it is absent.
fn metric(node: &ServeHandle, series: &str) -> f64 {
    let text = node.context().metrics.text();
    let value = text.lines().find_map(|line| line.strip_prefix(series));
    value.map_or(0.0, |value| value.trim().parse().unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_with_mutual_tls_agree_and_replace_a_dead_leader() {
    let site = Site::new();
    let mut cluster = start_nodes((1..=3).map(|node_id| site.tls(node_id, Mode::Required))).await;
    init(&cluster).await;
    assert_replicates(&cluster).await;

    let node = &cluster.nodes[&2];
    let mut admin = AdminServiceClient::new(site.channel("lab", node.public).await);
    let status = admin
        .get_cluster_status(GetClusterStatusRequest::default())
        .await;
    let listeners = status.unwrap().into_inner().security.unwrap().listeners;
    assert_eq!(listeners.len(), 3);
    for listener in listeners {
        assert_eq!(listener.tls_mode, "required");
        assert!((1..listener.ca_expires_at_ms).contains(&listener.certificate_expires_at_ms));
    }
    let mut https = site
        .connect("lab", node.http, Protocol::Http)
        .await
        .unwrap();
    let request = b"GET /metrics HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";
    https.write_all(request).await.unwrap();
    https.flush().await.unwrap();
    let mut page = String::new();
    https.read_to_string(&mut page).await.unwrap();
    for line in [
        "\nordo_tls_certificate_expiry_days{port=\"peer\"} 99.9",
        "\nordo_tls_reload_failed{port=\"http\"} 0\n",
        "\nordo_connections{port=\"public\",transport=\"tls\"} 1\n",
        "\nordo_connections{port=\"peer\",transport=\"plaintext\"} 0\n",
    ] {
        assert!(page.contains(line), "{line}: {page}");
    }
    assert!(get(node.http, "/healthz").await.contains("requires TLS"));

    drop(admin);
    let leader = cluster.leader_with_quorum().await;
    cluster.nodes.remove(&leader).unwrap().abandon().await;
    assert_replicates(&cluster).await;
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rolling_restarts_lead_from_plaintext_to_tls_required() {
    let site = Site::new();
    let (mut cluster, _) = Cluster::begin(3).await;
    for mode in [Mode::Optional, Mode::Required] {
        for node_id in 1..=3 {
            cluster.stop(node_id).await;
            cluster.tls.insert(node_id, site.tls(node_id, mode));
            cluster.start_node(node_id, Seams::default()).await;
            assert_replicates(&cluster).await;
        }
    }
    cluster.shutdown().await;
}

#[tokio::test]
async fn a_node_with_another_members_certificate_is_refused_and_not_dialed_in_plaintext() {
    let site = Site::new();
    let mut config = Config::local(2, site.directory.path().join("data"));
    config.tls = site.tls(3, Mode::Optional);
    let mut impostor = config.tls.clone();
    let error = start(config, Seams::default()).await.unwrap_err();
    assert!(
        error.exit_status() == 2 && error.to_string().contains("\"ordo-node-2\""),
        "{error}"
    );

    impostor
        .certificate_names
        .insert(2, "ordo-node-3".to_owned());
    let cluster = start_nodes([site.tls(1, Mode::Optional), impostor]).await;
    let refusal = cluster.refused_init(1).await;
    let cause = "certificate is for [\"ordo-node-3\", \"localhost\"], not for \"ordo-node-2\"";
    assert!(refusal.text.contains(cause), "{refusal:?}");
    await_problem(&cluster, 1, cause).await;
    assert_eq!(cluster.context(2).identity.cluster_id(), None);
    cluster.shutdown().await;
}

#[tokio::test]
async fn a_node_that_requires_tls_says_that_another_one_has_none() {
    let site = Site::new();
    let cluster = start_nodes([site.tls(1, Mode::Required), TlsConfig::default()]).await;
    let refusal = cluster.refused_init(1).await;
    assert!(refusal.text.contains("TLS handshake failed"), "{refusal:?}");
    cluster.refused_init(2).await;
    let series = "ordo_tls_handshake_failures_total{port=\"peer\",cause=\"plaintext\"}";
    until("it is counted", || {
        metric(&cluster.nodes[&1], series) >= 1.0
    })
    .await;
    cluster.shutdown().await;
}

#[tokio::test]
async fn only_a_node_may_call_the_peer_port_and_only_as_itself() {
    let site = Site::new();
    let cluster = start_nodes([site.tls(1, Mode::Required)]).await;
    init(&cluster).await;
    let node = &cluster.nodes[&1];
    // The refusal follows the handshake, and a slow machine may deliver it only at the first read.
    let error = match site.connect("lab", node.peer, Protocol::Grpc).await {
        Ok(mut io) => HandshakeError::find_in(&io.read_u8().await.unwrap_err()).unwrap(),
        Err(error) => error,
    };
    assert!(
        error.cause == HandshakeFailureCause::BadCertificate
            && error.text.contains("only for other nodes"),
        "{error}"
    );

    let identity = &node.context().identity;
    let mut client = PeerServiceClient::new(site.channel("ordo-node-2", node.peer).await);
    for (from, candidate, refusal) in [
        (3, 3, Some("claims to be node 3")),
        (2, 3, Some("with the vote of node 3")),
        (2, 2, None),
    ] {
        let mut request = tonic::Request::new(proto::PreVoteRequest {
            vote: Some(proto::Vote {
                term: 9,
                node_id: candidate,
                committed: false,
            }),
            last_log_id: None,
        });
        for (key, value) in [
            ("ordo-cluster", identity.cluster_id().unwrap().to_string()),
            ("ordo-from", format!("{from}/{}", uuid::Uuid::nil())),
            ("ordo-to", format!("1/{}", identity.storage_id())),
            ("ordo-level-max", crate::level::SUPPORTED.to_string()),
        ] {
            request.metadata_mut().insert(key, value.parse().unwrap());
        }
        match (client.pre_vote(request).await, refusal) {
            (Ok(_), None) => {}
            (Err(status), Some(text)) => {
                assert!(
                    status.code() == Code::Unauthenticated && status.message().contains(text),
                    "{status}"
                );
            }
            (response, _) => panic!("{refusal:?}: {response:?}"),
        }
    }
    drop(client);
    cluster.shutdown().await;
}

#[tokio::test]
async fn new_files_are_used_and_bad_ones_are_reported_while_a_connection_stays_open() {
    let site = Site::new();
    let cluster = start_nodes([site.tls(1, Mode::Required)]).await;
    let node = &cluster.nodes[&1];
    let mut admin = AdminServiceClient::new(site.channel("lab", node.public).await);
    assert_eq!(cluster.status(1).await.problems, [""; 0]);

    std::fs::write(site.directory.path().join("ordo-node-1.key"), "").unwrap();
    await_problem(
        &cluster,
        1,
        "(public, peer, http): the files on disk cannot be used",
    )
    .await;
    node.context().security.update_metrics(0);
    assert_eq!(metric(node, "ordo_tls_reload_failed{port=\"public\"}"), 1.0);
    assert!(
        site.connect("lab", node.public, Protocol::Grpc)
            .await
            .is_ok()
    );

    site.issue(&CertificateSubject::node(1, &[HOST]), 9 * DAY + DAY / 2);
    await_problem(
        &cluster,
        1,
        "(public, peer, http): the certificate expires in less than 10 days",
    )
    .await;
    let status = admin
        .get_cluster_status(GetClusterStatusRequest::default())
        .await;
    assert_eq!(status.unwrap().into_inner().problems.len(), 1);
    drop(admin);
    cluster.shutdown().await;
}

/// Waits until no node lists a problem.
async fn await_no_problems(cluster: &Cluster) {
    for node_id in cluster.nodes.keys() {
        let has_none = async || {
            let problems = cluster.status(*node_id).await.problems;
            problems.is_empty().then_some(()).ok_or(problems)
        };
        retry(PATIENCE, has_none).await.unwrap();
    }
}

fn serials(node: &ServeHandle) -> Vec<String> {
    let listeners = node.context().security.status().listeners.into_iter();
    listeners.map(|it| it.certificate_serial).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_files_are_used_only_once_the_other_nodes_can_work_with_them() {
    let [old, new, first, second] = [(); 4].map(|()| Site::new());
    let read =
        |site: &Site, name| std::fs::read_to_string(site.directory.path().join(name)).unwrap();
    let put = |site: &Site, name, sources: &[&Site]| {
        let text: String = sources.iter().map(|source| read(source, name)).collect();
        std::fs::write(site.directory.path().join(name), text).unwrap();
    };
    let of_first = ["ordo-node-1.crt", "ordo-node-1.key"];
    let of_second = ["ordo-node-2.crt", "ordo-node-2.key"];
    for (site, [certificate, key]) in [(&first, of_first), (&second, of_second)] {
        for name in ["ca.crt", certificate, key] {
            put(site, name, &[&old]);
        }
    }
    let cluster = start_nodes([first.tls(1, Mode::Required), second.tls(2, Mode::Required)]).await;
    init(&cluster).await;
    assert_replicates(&cluster).await;
    let before = serials(&cluster.nodes[&1]);

    put(&first, "ca.crt", &[&old, &new]);
    of_first
        .into_iter()
        .for_each(|name| put(&first, name, &[&new]));
    await_problem(&cluster, 1, "our certificate is signed by an unknown CA").await;
    assert_eq!(serials(&cluster.nodes[&1]), before);
    put(&second, "ca.crt", &[&old, &new]);
    await_no_problems(&cluster).await;
    assert!(
        serials(&cluster.nodes[&1])
            .iter()
            .all(|it| !before.contains(it))
    );

    put(&first, "ca.crt", &[&new]);
    await_problem(
        &cluster,
        1,
        "the other end's certificate is self-signed or signed by an unknown CA",
    )
    .await;
    of_second
        .into_iter()
        .for_each(|name| put(&second, name, &[&new]));
    put(&second, "ca.crt", &[&new]);
    await_no_problems(&cluster).await;
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_handshake_that_would_fail_is_reported_while_connections_stay_open() {
    let site = Site::new();
    let cluster = start_nodes((1..=2).map(|node_id| site.tls(node_id, Mode::Required))).await;
    init(&cluster).await;
    assert_replicates(&cluster).await;
    // A slow machine may find a certificate only once it has expired.
    let before = serials(&cluster.nodes[&2]);
    let deadline = Instant::now() + PATIENCE;
    while serials(&cluster.nodes[&2]) == before {
        assert!(Instant::now() < deadline, "it is not loaded");
        site.issue(
            &CertificateSubject::node(2, &[HOST]),
            Duration::from_secs(4),
        );
        sleep(Duration::from_millis(1_500)).await;
    }

    await_problem(&cluster, 1, "the other end's certificate expired at").await;
    site.issue(&CertificateSubject::node(2, &[HOST]), 100 * DAY);
    await_no_problems(&cluster).await;
    cluster.shutdown().await;
}

#[tokio::test]
async fn a_node_without_a_leader_or_a_quorum_lists_that_as_a_problem() {
    let (mut cluster, leader) = Cluster::begin(2).await;
    cluster.stop(3 - leader).await;
    await_problem(&cluster, leader, "leader").await;
    cluster.stop(leader).await;
    cluster.start_node(3 - leader, Seams::default()).await;
    await_problem(&cluster, 3 - leader, "knows no leader").await;
    cluster.shutdown().await;
}
