//! Credentials that end, nodes that may have missed that, and the way back from a lock-out.

use super::{DENIED, items};
use crate::support::shell::Shell;
use bytes::BytesMut;
use ordo_client::proto::watch_service_client::WatchServiceClient;
use ordo_client::proto::{
    ListInterfacesRequest, WatchRequest, admin_service_client::AdminServiceClient,
};
use ordo_client::{ConsumeError, Credentials, Reason, Refusal, WorkError};
use ordo_tests::mllp::{Sender, field, framed, next_frame};
use ordo_tests::proxy::{Net, Way};
use ordo_tests::{Nodes, PATIENCE, eventually, get};
use std::sync::Arc;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;
use tokio::sync::Notify;
use tokio::time::timeout;

#[tokio::test(flavor = "multi_thread")]
async fn errors_tell_unknown_expired_revoked_and_denied_credentials_apart() {
    let shell = Shell::secure(1).await;
    let list = |credentials| format!("ordo interface list {credentials}");
    shell.ok("ordo token generate --out unknown.token").await;
    shell
        .says(
            &list("--token-file unknown.token"),
            DENIED,
            "does not know the token",
        )
        .await;

    shell.ok("ordo token create short --valid-for 1s --out short.token && ordo access grant token:short viewer --all").await;
    shell
        .until_json("ordo token list", |tokens| {
            items(tokens)
                .iter()
                .any(|token| token["state"] == "expired")
        })
        .await;
    shell
        .says(&list("--token-file short.token"), DENIED, "expired at")
        .await;

    shell.token("app", &["viewer"]).await;
    shell
        .ok("ORDO_TOKEN=$(cat app.token) ordo interface list")
        .await;
    shell
        .says(
            "ordo interface create I --token-file app.token",
            DENIED,
            "role operator",
        )
        .await;
    shell.ok("ordo token revoke app").await;
    shell
        .says(&list("--token-file app.token"), DENIED, "revoked")
        .await;

    let issued = shell.json("ordo cert client app --dir .").await;
    let serial = issued[0]["serial"].as_str().unwrap();
    let with_certificate = list("--cert app.crt --key-file app.key");
    shell
        .says(&with_certificate, DENIED, "cert:app has no role")
        .await;
    shell
        .ok(&format!(
            "ordo access grant cert:app viewer --all && {with_certificate}"
        ))
        .await;
    shell
        .ok(&format!("ordo access deny-certificate {serial}"))
        .await;
    shell
        .says(&with_certificate, DENIED, "has been denied")
        .await;
    shell
        .ok(&format!(
            "ordo access allow-certificate {serial} && {with_certificate}"
        ))
        .await;

    eventually(
        "a summary of denied requests in the audit trail",
        async || {
            let mut rows = shell.audit_rows().await.into_iter();
            rows.find(|row| {
                row["detail"]
                    .to_string()
                    .contains("does not know the token")
            })
        },
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn revocation_ends_a_worker_and_a_consumer_and_costs_no_attempt() {
    let shell = Shell::secure(1).await;
    // One attempt or one loss would make the message a dead letter.
    let once = "max_attempts=1,max_losses=1";
    shell.ok(&format!("ordo interface create I --stage s,{once} --destination default,{once} && echo order | ordo produce I")).await;
    shell.token("worker", &["worker"]).await;
    shell.token("consumer", &["consumer"]).await;
    let cluster = |name| shell.nodes.cluster_with(shell.nodes.token(name)).unwrap();

    let assigned = Arc::new(Notify::new());
    let notify = Arc::clone(&assigned);
    let worker = cluster("worker").worker().stage("s", move |_| {
        notify.notify_one();
        std::future::pending()
    });
    let mut worker = worker.start().unwrap();
    timeout(PATIENCE, assigned.notified()).await.unwrap();
    shell.ok("ordo token revoke worker").await;
    let ended = timeout(PATIENCE, worker.ended()).await.unwrap();
    assert!(
        matches!(&ended, Err(WorkError::Refused(why)) if why.reason == Reason::CredentialsRevoked),
        "{ended:?}"
    );

    let _worker = shell.start("ordo work --stage s --exec 'echo attempts $ORDO_ATTEMPTS'");
    let consumer = cluster("consumer").consumer().start().unwrap();
    let mut subscription = consumer.subscribe("I");
    let delivery = timeout(PATIENCE, subscription.next())
        .await
        .unwrap()
        .unwrap()
        .unwrap();
    assert_eq!(delivery.payload(), "attempts 0\n");
    shell.ok("ordo token revoke consumer").await;
    let ended = timeout(PATIENCE, subscription.next())
        .await
        .unwrap()
        .unwrap();
    assert!(
        matches!(&ended, Err(ConsumeError::Ended(why)) if why.reason == Reason::CredentialsRevoked),
        "{ended:?}"
    );

    shell
        .says("ordo consume I --count 1", 0, "attempts 0")
        .await;
    assert_eq!(shell.json("ordo interface show I").await["dead_letters"], 0);
}

fn with_token<T>(secret: &str, message: T) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    let bearer = format!("Bearer {}", secret.trim());
    request
        .metadata_mut()
        .insert("authorization", bearer.parse().unwrap());
    request
}

/// Uses roles without TLS, a token as the first admin, and a gRPC client that does not move on to another node.
#[tokio::test(flavor = "multi_thread")]
async fn a_cut_off_follower_ends_its_watch_and_serves_only_status_and_health() {
    let nodes = Nodes::configure(3, "").unwrap();
    let net = Net::between(&nodes).await.unwrap();
    let mut shell = Shell { nodes };
    shell.ok("ordo token generate --out admin.token").await;
    let file = shell.nodes.directory().join("admin.token");
    for node in &mut shell.nodes.nodes {
        node.configure_more(&format!(
            "[access]\nmode = 'required'\nadmin_token_file = {file:?}\n"
        ))
        .unwrap();
        node.start().unwrap();
    }
    shell
        .says("ordo cluster init --timeout 45", DENIED, "credentials")
        .await;
    shell.nodes.credentials = Credentials::new().token_file(&file);
    shell.nodes.credential_variables = vec![("ORDO_TOKEN_FILE", file)];
    shell.nodes.init().await.unwrap();
    shell.token("viewer", &["viewer"]).await;
    let secret = shell.read("viewer.token");
    let place = shell.nodes.follower().await;
    let follower = &shell.nodes.nodes[place];
    let channel = follower.channel().await;
    let stale_read = async || {
        let request = ListInterfacesRequest {
            stale_ok: true,
            ..Default::default()
        };
        let mut client = AdminServiceClient::new(channel.clone());
        let response = client.list_interfaces(with_token(&secret, request)).await;
        response.err().map(|status| Refusal::from(status).reason)
    };
    let watch = async || {
        let mut client = WatchServiceClient::new(channel.clone());
        client
            .watch(with_token(&secret, WatchRequest::default()))
            .await
    };
    eventually("a stale read", async || {
        stale_read().await.is_none().then_some(())
    })
    .await;
    let mut events = eventually("a watch", async || watch().await.ok())
        .await
        .into_inner();

    let others = [(place + 1) % 3, (place + 2) % 3];
    net.set_peers(place, &others, Way::Hole, Way::Hole);
    let end = async {
        loop {
            match events.message().await {
                Ok(response) => assert!(response.is_some(), "the watch ended without a reason"),
                Err(status) => return Refusal::from(status),
            }
        }
    };
    assert_eq!(
        timeout(PATIENCE, end).await.unwrap().reason,
        Reason::NotLeader
    );
    shell.ok("ordo token revoke viewer").await;
    assert_eq!(stale_read().await, Some(Reason::NotLeader));
    assert_eq!(
        Refusal::from(watch().await.unwrap_err()).reason,
        Reason::NotLeader
    );
    assert_eq!(shell.nodes.wait_status(place).await.node_id, follower.id);
    assert!(
        get(follower.http, "/healthz")
            .await
            .unwrap()
            .starts_with("HTTP/1.1 200")
    );

    net.heal();
    let reason = eventually("the follower to catch up", async || {
        Some(stale_read().await).filter(|reason| *reason != Some(Reason::NotLeader))
    });
    assert_eq!(reason.await, Some(Reason::CredentialsRevoked));
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_status_works_with_a_token_without_a_quorum_also_after_a_crash() {
    let mut shell = Shell::secure(3).await;
    shell.token("viewer", &["viewer"]).await;
    shell.nodes.agree().await;
    // A node stores its commit index with the next entry.
    shell.ok("ordo interface create I").await;
    shell.nodes.agree().await;
    for node in &mut shell.nodes.nodes[1..] {
        node.kill().unwrap();
    }
    for is_restarted in [false, true] {
        if is_restarted {
            shell.nodes.nodes[0].kill().unwrap();
            shell.nodes.nodes[0].start().unwrap();
        }
        shell
            .until_json("ordo cluster status --token-file viewer.token", |status| {
                status["confirmed"] == false
                    && status["caller"] == "token:viewer"
                    && items(&status["nodes"]).len() == 3
            })
            .await;
        shell
            .says(
                "env -u ORDO_CERT -u ORDO_KEY_FILE ordo cluster status",
                DENIED,
                "no credentials",
            )
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_admin_stays_and_a_lock_out_is_recovered_from_a_followers_data_directory() {
    let mut shell = Shell::secure(3).await;
    shell.token("second", &[]).await;
    shell
        .says("ordo access revoke cert:admin admin --all", 4, "admin")
        .await;
    shell.ok("ordo access grant token:second admin --all && ordo access revoke cert:admin admin --all").await;
    // The configuration's first admin no longer counts.
    shell.says("ordo token list", DENIED, "cert:admin").await;
    shell
        .says(
            "ordo token revoke second --token-file second.token",
            4,
            "admin",
        )
        .await;

    shell.nodes.credentials = shell.nodes.token("second");
    let follower = shell.nodes.follower().await;
    let config = shell.nodes.nodes[follower].config.display().to_string();
    shell.ok("rm second.token && mkdir empty").await;
    shell
        .says(
            "ordo access recover --data-dir empty",
            2,
            "not the data directory",
        )
        .await;
    let recovered = shell
        .json(&format!(
            "ordo access recover --config {config} --out recovery.token --timeout 45"
        ))
        .await;
    shell
        .ok("ordo access grant cert:admin admin --all --token-file recovery.token")
        .await;

    let rows = shell.audit_rows().await;
    let identity = recovered["identity"].as_str().unwrap();
    let recoveries: Vec<_> = rows
        .iter()
        .filter(|row| row["action"] == "recover")
        .collect();
    assert!(
        recoveries.len() == 1 && recoveries[0]["detail"].to_string().contains(identity),
        "{rows:?}"
    );
    assert!(
        rows.iter()
            .any(|row| row["action"] == "grant" && row["actor"] == identity),
        "{rows:?}"
    );
    shell.ok("ordo audit verify").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gateway_moves_to_a_new_token_while_its_receiver_has_a_message() {
    let shell = Shell::secure(1).await;
    let lab = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = lab.local_addr().unwrap();
    shell
        .ok("ordo interface create HL7 && ordo cert server gateway --dir . --host 127.0.0.1")
        .await;
    let send = format!("[[send]]\ninterface = 'HL7'\naddress = '{address}'\n");
    let gateway = shell.gateway(&send).await;
    let mut sender = Sender::connect(gateway.mllp).await.unwrap();
    let mut order = async |id: u64| {
        let text = format!("MSH|^~\\&|HIS|WARD|LIS|LAB|20240101||ORM^O01|{id}|P|2.5\r");
        assert_eq!(sender.send(&text.into()).await.unwrap().0, "AA");
    };
    order(1).await;
    let (mut connection, _) = lab.accept().await.unwrap();
    let mut unread = BytesMut::new();
    let first = next_frame(&mut connection, &mut unread).await.unwrap();
    assert_eq!(field(&first.unwrap(), "MSH", 10), "1");

    shell.token("next", &["producer"]).await;
    shell.ok("mv next.token gateway.token").await;
    shell
        .until("grep -q 'token:next lacks the role consumer' gateway.log")
        .await;
    shell
        .ok("ordo access grant token:next consumer --all")
        .await;
    shell
        .until("ordo clients --consumers | grep token:next")
        .await;
    shell.ok("ordo token revoke gateway").await;
    order(2).await;
    // A new consumer would have closed this connection, and sent the first order again on another.
    let accepted = framed(&ordo_demo::lab::reply("AA", b"1"));
    connection.write_all(&accepted).await.unwrap();
    let second = next_frame(&mut connection, &mut unread).await.unwrap();
    assert_eq!(field(&second.unwrap(), "MSH", 10), "2");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_status_warns_of_a_denied_gateway_until_a_new_token_lets_its_sender_through() {
    let shell = Shell::secure(1).await;
    shell
        .ok("ordo interface create HL7 --held && ordo cert server gateway --dir . --host 127.0.0.1")
        .await;
    let gateway = shell.gateway("").await;
    let mut sender = Sender::connect(gateway.mllp).await.unwrap();
    shell
        .ok("ordo access revoke token:gateway producer --all")
        .await;
    let mend = async {
        shell
            .until("ordo status | grep 'sender at.*does not have the role producer'")
            .await;
        shell.token("next", &["producer", "consumer"]).await;
        shell.ok("mv next.token gateway.token").await;
    };
    let order = "MSH|^~\\&|HIS|WARD|LIS|LAB|20240101||ORM^O01|1|P|2.5\r".into();
    let (reply, ()) = tokio::join!(sender.send(&order), mend);
    assert_eq!(reply.unwrap().0, "AA");
    shell.until("ordo status --check").await;
}
