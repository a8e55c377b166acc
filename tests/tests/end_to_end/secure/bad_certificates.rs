//! Unusable certificates and failed handshakes, each with its cause.

use super::{DENIED, listeners, s_client};
use crate::support::shell::Shell;
use ordo_tests::secure::DAY;
use ordo_tests::{Nodes, PATIENCE, eventually, free_addresses, get, listening, until};
use ordo_tls::issue::{CertificateSubject, IssuedCertificate, valid_for};
use std::time::SystemTime;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// Writes four certificates for the first node, each with one defect.
fn write_bad_certificates(nodes: &Nodes) {
    let authority = nodes.authority().unwrap();
    let now = SystemTime::now();
    let node = CertificateSubject::node(1, &["127.0.0.1"]);
    let elsewhere = CertificateSubject::node(1, &["elsewhere.invalid"]);
    for (stem, issued) in [
        ("expired", authority.issue(&node, now - 2 * DAY..now - DAY)),
        ("early", authority.issue(&node, now + DAY..now + 2 * DAY)),
        ("wrong-host", authority.issue(&elsewhere, valid_for(DAY))),
        (
            "self-signed",
            IssuedCertificate::self_signed(&node, valid_for(DAY)),
        ),
    ] {
        issued.unwrap().write(nodes.directory(), stem).unwrap();
    }
}

/// A shell with all certificates and a node's configuration, but no running node.
fn offline() -> Shell {
    let mut nodes = Nodes::configure(1, "").unwrap();
    nodes.create_certificates().unwrap();
    nodes.configure_security().unwrap();
    nodes.use_admin_certificate();
    write_bad_certificates(&nodes);
    Shell { nodes }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_names_the_defect_of_a_servers_certificate() {
    let shell = offline();
    for (stem, part) in [
        ("expired", "expired at"),
        ("early", "not valid before"),
        ("wrong-host", "elsewhere.invalid"),
        ("self-signed", "self-signed"),
    ] {
        // A node would not start with most of these.
        let address = free_addresses(1)[0];
        let _server = shell.start(&format!("openssl s_server -accept {address} -cert {stem}.crt -key {stem}.key -alpn h2 -www 2>server.log"));
        listening(address).await;
        shell
            .says(
                &format!("ordo interface list --cluster {address}"),
                DENIED,
                part,
            )
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_a_node_nor_a_client_starts_with_unusable_files() {
    let shell = offline();
    for (certificate, key, part) in [
        ("expired.crt", "expired.key", "expired at"),
        ("early.crt", "early.key", "not valid before"),
        ("node-1.crt", "admin.key", "does not match"),
        ("node-1.crt", "missing.key", "missing.key"),
    ] {
        let files = format!("ORDO_TLS__CERTIFICATE={certificate} ORDO_TLS__KEY={key}");
        for line in [
            format!("{files} ordo config check --config node1.toml"),
            format!("{files} exec ordo serve --config node1.toml"),
            format!("ordo interface list --cert {certificate} --key-file {key}"),
        ] {
            shell.says(&line, 2, part).await;
        }
    }
    let as_client = "ORDO_TLS__CERTIFICATE=admin.crt ORDO_TLS__KEY=admin.key exec ordo serve --config node1.toml";
    shell.says(as_client, 2, "ordo-node-1").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_refuses_and_counts_bad_handshakes_by_cause() {
    let shell = Shell::secure(1).await;
    write_bad_certificates(&shell.nodes);
    let node = &shell.nodes.nodes[0];
    for (stem, alert, cause, logged) in [
        ("expired", "certificate expired", "expired", "expired at"),
        (
            "early",
            "certificate expired",
            "not_yet_valid",
            "not valid before",
        ),
        ("self-signed", "unknown ca", "unknown_ca", "self-signed"),
    ] {
        // In TLS 1.2 the refusal is part of the handshake.
        let options = format!("-tls1_2 -alpn h2 -cert {stem}.crt -key {stem}.key");
        for (port, address) in [("public", node.public), ("peer", node.peer)] {
            shell.says(&s_client(address, &options), 1, alert).await;
            shell.until_handshake_failed(port, cause).await;
        }
        until(logged, || node.said().contains(logged)).await;
    }

    let on_peer_port = format!("ordo interface list --cluster {}", node.peer);
    shell
        .says(&on_peer_port, DENIED, "only for other nodes")
        .await;
    shell.until_handshake_failed("peer", "wrong_name").await;
    shell
        .says(
            &s_client(node.peer, "-tls1_2 -alpn h2"),
            1,
            "SSL alert number",
        )
        .await;
    shell.until_handshake_failed("peer", "no_certificate").await;

    let plaintext = "env -u ORDO_CA -u ORDO_CERT -u ORDO_KEY_FILE ordo interface list";
    shell.says(plaintext, DENIED, "requires TLS").await;
    let page = get(node.http, "/metrics").await.unwrap();
    assert!(
        page.starts_with("HTTP/1.1 400") && page.contains("requires TLS"),
        "{page}"
    );
    for port in ["public", "http"] {
        shell.until_handshake_failed(port, "plaintext").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn stalled_handshakes_are_closed_and_a_client_works_beside_them() {
    let shell = Shell::secure(1).await;
    let node = &shell.nodes.nodes[0];
    let mut stalled = Vec::new();
    for (port, address) in [
        ("public", node.public),
        ("peer", node.peer),
        ("http", node.http),
    ] {
        let mut stream = TcpStream::connect(address).await.unwrap();
        // The header of a handshake record whose body never comes.
        stream.write_all(&[0x16, 3, 1, 0, 200]).await.unwrap();
        stalled.push((port, stream));
    }
    shell
        .says(
            "ordo interface create I && echo working | ordo produce I && ordo consume I --count 1",
            0,
            "working",
        )
        .await;
    for (port, mut stream) in stalled {
        let closed = tokio::time::timeout(PATIENCE, stream.read_u8()).await;
        assert!(closed.expect("the node closes it").is_err());
        shell.until_handshake_failed(port, "timeout").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_new_files_raise_an_alarm_and_the_old_ones_stay_in_use() {
    let shell = Shell::secure(1).await;
    write_bad_certificates(&shell.nodes);
    shell.ok("mkdir good && cp node-1.* good").await;
    let status = shell.json("ordo cluster status").await;
    let serial = &listeners(&status)[0].1["certificate_serial"];
    let until_alarms = async |count: f64| {
        eventually(&format!("{count} ports with an alarm"), async || {
            (shell.nodes.metric(0, "ordo_tls_reload_failed", &[]).await == count).then_some(())
        })
        .await;
    };
    for (change, part) in [
        ("cp admin.key node-1.key", "does not match"),
        (
            "cp expired.key node-1.key && cp expired.crt node-1.crt",
            "expired at",
        ),
        ("echo garbage >node-1.crt", "node-1.crt"),
    ] {
        shell.ok(change).await;
        until_alarms(3.0).await;
        shell
            .until_json("ordo cluster status", |status| {
                listeners(status)
                    .iter()
                    .all(|(_, port)| port["certificate_serial"] == *serial)
                    && status["problems"].to_string().contains(part)
            })
            .await;
        shell.ok("cp good/* .").await;
        until_alarms(0.0).await;
    }
    assert!(shell.nodes.nodes[0].said().contains("ERROR"));
}
