//! Clients and certificates made by others: OpenSSL, Python's `ssl` with `hl7`, and grpcio.

use super::{control_ids, s_client};
use crate::support::python::{PEERS, python};
use crate::support::shell::Shell;
use ordo_tests::{Nodes, free_addresses, listening, until};

const GATEWAY_CERTIFICATE: &str = "certificate = 'gateway.crt'\nkey = 'gateway.key'\n";

#[tokio::test(flavor = "multi_thread")]
async fn openssl_connects_to_every_port_with_tls_1_2_and_1_3_and_with_nothing_weaker() {
    let shell = Shell::secure(1).await;
    shell
        .ok("ordo interface create HL7 && ordo cert server gateway --dir . --host 127.0.0.1")
        .await;
    let gateway = shell
        .gateway(&format!(
            "[listen.tls]\n{GATEWAY_CERTIFICATE}ca = 'ca.crt'\n"
        ))
        .await;
    let node = &shell.nodes.nodes[0];
    for (address, options) in [
        (node.public, "-alpn h2"),
        (node.peer, "-alpn h2 -cert node-1.crt -key node-1.key"),
        (node.http, ""),
        (gateway.mllp, "-cert admin.crt -key admin.key"),
        (gateway.http, ""),
    ] {
        for (weakest, status, part) in [
            ("-tls1_3", 0, "Protocol version: TLSv1.3"),
            ("-tls1_2", 0, "Protocol version: TLSv1.2"),
            // The alert shows that the server refused, and not OpenSSL itself.
            ("-tls1_1 -cipher DEFAULT@SECLEVEL=0", 1, "SSL alert number"),
            (
                "-tls1_2 -cipher ECDHE-ECDSA-AES128-SHA",
                1,
                "SSL alert number",
            ),
        ] {
            shell
                .says(
                    &s_client(address, &format!("{options} {weakest}")),
                    status,
                    part,
                )
                .await;
        }
    }
    for port in ["public", "peer", "http"] {
        shell.until_handshake_failed(port, "no_common_cipher").await;
    }
}

/// A root CA, an intermediate CA and certificates with RSA keys, and three self-signed certificates.
const HOSPITAL_PKI: &str = r#"set -e
new_key='-newkey rsa:2048 -nodes'
sign() { # STEM ISSUER EXTENSIONS
    printf "$3" >extensions
    openssl req -new $new_key -keyout $1.key -subj "/O=Hospital/CN=$1" -out request
    openssl x509 -req -in request -CA $2.crt -CAkey $2.key -CAcreateserial -days 90 -extfile extensions -out $1.crt
}
leaf() { # STEM NAMES
    sign $1 issuing "extendedKeyUsage=serverAuth,clientAuth\nsubjectAltName=$2\n"
    cat issuing.crt >>$1.crt
}
for stem in ca his lab stranger; do
    openssl req -x509 $new_key -keyout $stem.key -subj /CN=$stem -days 90 -out $stem.crt
done
sign issuing ca 'basicConstraints=critical,CA:TRUE,pathlen:0\nkeyUsage=keyCertSign\n'
for n in 1 2 3; do leaf node-$n DNS:ordo-node-$n,IP:127.0.0.1; done
leaf gateway IP:127.0.0.1
leaf admin email:admin@example.org
"#;

async fn pin(shell: &Shell, stem: &str) -> String {
    let printed = shell
        .ok(&format!(
            "openssl x509 -in {stem}.crt -noout -fingerprint -sha256"
        ))
        .await;
    format!(
        "fingerprints = ['{}']\n",
        printed.trim().split_once('=').unwrap().1
    )
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs ORDO_TEST_PYTHON"]
async fn a_cluster_on_a_pki_from_openssl_carries_orders_between_pinned_python_partners() {
    let python = python();
    let nodes = Nodes::configure(3, ordo_tests::STABLE_LEADER).unwrap();
    let mut shell = Shell { nodes };
    shell.ok(HOSPITAL_PKI).await;
    shell.nodes.start_secure().await.unwrap();
    shell.ok("ordo interface create HL7").await;
    let python = python.display();
    let lab = free_addresses(1)[0];
    let his_pin = pin(&shell, "his").await;
    let lab_pin = pin(&shell, "lab").await;
    let gateway = shell
        .gateway(&format!(
            "[listen.tls]\n{GATEWAY_CERTIFICATE}{his_pin}\
         [[send]]\ninterface = 'HL7'\naddress = '{lab}'\n[send.tls]\n{GATEWAY_CERTIFICATE}{lab_pin}\
         [outbound]\npause_ms_min = 50\npause_ms_max = 500\n"
        ))
        .await;
    shell.write("record", "");
    let start_lab = |stem| {
        shell.start(&format!(
            "{python} {PEERS}/hl7_lab.py {} record none 127.0.0.1 {stem}.crt {stem}.key ca.crt",
            lab.port()
        ))
    };
    let send = |stem, ids| {
        format!(
            "{python} {PEERS}/hl7_tls_sender.py {} ca.crt {stem}.crt {stem}.key {ids}",
            gateway.mllp
        )
    };

    let mut wrong_lab = start_lab("stranger");
    listening(lab).await;
    for not_pinned in ["stranger", "admin"] {
        let (status, replies, _) = shell.run(&send(not_pinned, "refused")).await;
        assert_eq!((status, &*replies), (1, ""), "{not_pinned}");
    }
    assert_eq!(shell.ok(&send("his", "1 2 3")).await, "AA 1\nAA 2\nAA 3\n");
    shell.until("ordo why HL7 | grep fingerprint").await;
    wrong_lab.kill().await.unwrap();
    assert_eq!(shell.read("record"), "");

    let _lab = start_lab("lab");
    until("the orders at the laboratory", || {
        control_ids(&shell.read("record")) == ["1", "2", "3"]
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs ORDO_TEST_PYTHON"]
async fn grpcio_produces_with_a_token_and_with_a_certificate_within_its_scope() {
    let python = python();
    let shell = Shell::secure(1).await;
    shell.ok("ordo interface create LAB && ordo interface create RAD && ordo cert client app --dir .").await;
    shell.token("app", &[]).await;
    let python = python.display();
    let address = shell.nodes.addresses();
    let produce = format!("{python} {PEERS}/grpc_producer.py --ca ca.crt {address}");
    shell
        .says(&format!("{produce} LAB"), 1, "UNAUTHENTICATED")
        .await;
    for (sequence, identity, credentials) in [
        (1, "token:app", "--token-file app.token"),
        (2, "cert:app", "--cert app.crt --key app.key"),
    ] {
        let to = |interface| format!("{produce} {interface} {credentials}");
        shell
            .says(&to("LAB"), 1, &format!("PERMISSION_DENIED: {identity}"))
            .await;
        shell
            .ok(&format!(
                "ordo access grant {identity} producer --prefix LAB"
            ))
            .await;
        shell
            .says(&to("LAB"), 0, &format!("sequence: {sequence}"))
            .await;
        shell.says(&to("RAD"), 0, "REASON_PERMISSION_DENIED").await;
    }
    shell
        .says("ordo consume LAB --count 2", 0, "from grpcio")
        .await;
    assert_eq!(
        shell.json("ordo interface show RAD").await["last_sequence"],
        0
    );
}
