//! Changes to the security of a running cluster, while the oracle checks that nothing is lost or reordered.

use super::{DENIED, items, listeners};
use crate::support::shell::Shell;
use ordo_client::Credentials;
use ordo_tests::secure::{DAY, handshake};
use ordo_tests::traffic::Traffic;
use ordo_tests::{Nodes, eventually, until};
use ordo_tls::issue::{Authority, valid_for};
use ordo_tls::{HandshakeError, HandshakeFailureCause};
use serde_json::Value;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

const PAUSE: Duration = Duration::from_millis(5);

/// Waits until every gRPC port accepts a node's certificate from `directory`, or refuses it for the given cause.
async fn until_handshakes(nodes: &Nodes, directory: &str, refusal: Option<HandshakeFailureCause>) {
    let ca = nodes.directory().join("both.crt");
    let own = nodes.directory().join(directory).join("node-1");
    for address in nodes.nodes.iter().flat_map(|node| [node.public, node.peer]) {
        eventually(
            &format!("{refusal:?} for {directory} at {address}"),
            async || {
                let cause = match handshake(address, &ca, &own).await {
                    Ok(()) => None,
                    Err(error) => Some(error.downcast::<HandshakeError>().ok()?.cause),
                };
                (cause == refusal).then_some(())
            },
        )
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ca_is_rotated_by_replacing_files_and_open_connections_stay() {
    let mut shell = Shell::secure(3).await;
    shell
        .ok("mkdir old new && cp ca.crt admin.* node-1.* old")
        .await;
    let old = shell.nodes.directory().join("old");
    let new = shell.nodes.directory().join("new");
    let (authority, ca) = Authority::create("New CA", valid_for(800 * DAY)).unwrap();
    ca.write(&new, "ca").unwrap();
    let certificates = shell.nodes.issue_certificates(&authority, &new).unwrap();

    // This client trusts only the old CA, so it cannot reconnect once the nodes have their new certificates.
    let credentials = Credentials::new()
        .ca(old.join("ca.crt"))
        .certificate(old.join("admin.crt"), old.join("admin.key"));
    let mut watch = shell.nodes.cluster_with(credentials).unwrap().watch("", "");
    let events = Arc::new(AtomicU64::new(0));
    let counted = Arc::clone(&events);
    tokio::spawn(async move {
        while watch.next().await.is_ok() {
            counted.fetch_add(1, Ordering::Relaxed);
        }
    });
    let watch_goes_on = async || {
        let before = events.load(Ordering::Relaxed);
        until("events on the old connection", || {
            events.load(Ordering::Relaxed) > before
        })
        .await;
    };
    let cluster = shell.nodes.cluster().unwrap();
    let traffic = Traffic::start(&cluster, &["lab/a", "lab/b"], PAUSE)
        .await
        .unwrap();
    watch_goes_on().await;

    traffic.fault("both CAs are trusted");
    shell
        .ok("cat old/ca.crt new/ca.crt | tee both.crt >next && mv next ca.crt")
        .await;
    until_handshakes(&shell.nodes, "new", None).await;
    traffic.goes_on(50).await;

    traffic.fault("the certificates are replaced");
    shell.ok("cp new/node-* new/admin.* .").await;
    shell
        .until_json("ordo cluster status", |status| {
            let is_new = |(place, port): &&(usize, &Value)| {
                port["certificate_serial"] == certificates[*place].serial.as_str()
            };
            listeners(status).iter().filter(is_new).count() == 9
        })
        .await;
    until_handshakes(&shell.nodes, "old", None).await;
    traffic.goes_on(50).await;

    traffic.fault("the old CA is removed");
    shell.ok("cp new/ca.crt next && mv next ca.crt").await;
    for place in 0..3 {
        for port in [r#"port="public""#, r#"port="peer""#] {
            eventually("the new CA's expiry in the metrics", async || {
                (shell
                    .nodes
                    .metric(place, "ordo_tls_ca_expiry_days", &[port])
                    .await
                    > 700.0)
                    .then_some(())
            })
            .await;
        }
    }
    until_handshakes(&shell.nodes, "old", Some(HandshakeFailureCause::UnknownCa)).await;
    shell
        .says("ordo interface list --ca old/ca.crt", DENIED, "unknown CA")
        .await;
    shell
        .says(
            "ordo interface list --cert old/admin.crt --key-file old/admin.key",
            DENIED,
            "unknown CA",
        )
        .await;
    traffic.goes_on(50).await;
    watch_goes_on().await;

    traffic.fault("the leader is killed, so that nodes and clients connect with the new files");
    let leader = shell.nodes.leader().await;
    shell.nodes.nodes[leader].kill().unwrap();
    shell.nodes.nodes[leader].start().unwrap();
    traffic.goes_on(100).await;
    assert!(traffic.finish().await.unwrap() >= 250);
    shell.nodes.agree().await;
    shell
        .until_json("ordo cluster status", |status| {
            items(&status["problems"]).is_empty()
        })
        .await;
}

async fn restart_each(nodes: &mut Nodes, traffic: &Traffic, tls: &str, access: &str) {
    for place in 0..nodes.nodes.len() {
        let node = &mut nodes.nodes[place];
        traffic.fault(format!(
            "node {} restarts with TLS {tls} and access {access}",
            node.id
        ));
        assert!(node.stop().await.unwrap().success());
        let modes = [("ORDO_TLS__MODE", tls), ("ORDO_ACCESS__MODE", access)];
        node.environment = modes
            .map(|(name, mode)| (name.to_owned(), mode.to_owned()))
            .into();
        node.start().unwrap();
        nodes.wait_up(place).await;
        traffic.goes_on(50).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rolling_restarts_lead_from_plaintext_to_required_tls_and_roles() {
    let nodes = Nodes::three().await.unwrap();
    let mut shell = Shell { nodes };
    let anonymous = shell.nodes.cluster().unwrap();
    let traffic = Traffic::start(&anonymous, &["before/a", "before/b"], PAUSE)
        .await
        .unwrap();
    traffic.goes_on(50).await;

    shell.nodes.create_certificates().unwrap();
    shell.nodes.configure_security().unwrap();
    restart_each(&mut shell.nodes, &traffic, "optional", "log").await;
    shell
        .says("ordo token create intruder", DENIED, "credentials")
        .await;
    shell.nodes.use_admin_certificate();
    shell
        .token("app", &["producer", "worker", "consumer", "operator"])
        .await;
    let plaintext = "env -u ORDO_CA -u ORDO_CERT -u ORDO_KEY_FILE ordo interface list";
    let without_identity = format!("{plaintext} --ca ca.crt");
    shell
        .ok(&format!(
            "{without_identity} && {plaintext} --token-file app.token"
        ))
        .await;
    for (is_plaintext, identity) in [(true, ""), (true, "token:app"), (false, "")] {
        shell
            .until_json("ordo cluster status", |status| {
                let mut clients = items(&status["insecure_clients"]).iter();
                clients.any(|client| {
                    client["plaintext"] == is_plaintext
                        && client["identity"] == identity
                        && client["address"] == "127.0.0.1"
                })
            })
            .await;
    }
    shell.says("ordo cluster status", 0, "token:app").await;
    assert!(
        shell
            .nodes
            .nodes
            .iter()
            .any(|node| node.said().contains("would be denied"))
    );
    assert!(traffic.finish().await.unwrap() >= 200);
    drop(anonymous);

    let known = shell.nodes.cluster_with(shell.nodes.token("app")).unwrap();
    let traffic = Traffic::start(&known, &["after/a", "after/b"], PAUSE)
        .await
        .unwrap();
    traffic.goes_on(50).await;
    restart_each(&mut shell.nodes, &traffic, "required", "required").await;
    shell
        .until_json("ordo cluster status", |status| {
            let ports = listeners(status);
            ports
                .iter()
                .filter(|(_, port)| port["tls_mode"] == "required")
                .count()
                == 9
                && items(&status["insecure_clients"])
                    .iter()
                    .all(|client| client["plaintext"] == false)
        })
        .await;
    shell.says(plaintext, DENIED, "requires TLS").await;
    shell
        .says(&without_identity, DENIED, "no credentials")
        .await;
    assert!(traffic.finish().await.unwrap() >= 200);
    shell.nodes.agree().await;
}
