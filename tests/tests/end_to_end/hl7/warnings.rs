//! The status shows the senders that do not get through a gateway, expiring certificates, and a lack of connections.

use crate::support::shell::Shell;
use ordo_tests::PATIENCE;
use ordo_tests::eventually;
use ordo_tests::mllp::{RawSender, field, framed, gateway, next_frame};
use ordo_tls::issue::{Authority, CertificateSubject};
use ordo_tls::{Connector, Io, Protocol, Settings};
use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, SystemTime};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

const DAY: Duration = Duration::from_secs(24 * 3_600);
const HOST: &str = "127.0.0.1";

fn order(ward: &str, control_id: &str, mode: &str, note: &str) -> Vec<u8> {
    let header =
        format!("MSH|^~\\&|HIS|{ward}|LIS|LAB|20240101||ORM^O01|{control_id}|P|2.5|||{mode}");
    framed(format!("{header}\rNTE|1||CANARY{note}\r").as_bytes())
}

/// Sends orders, of which only the last requests a reply, and waits for that.
async fn send(address: SocketAddr, orders: &[Vec<u8>]) {
    let mut sender = RawSender::connect(address).await.unwrap();
    sender.write(&orders.concat()).await.unwrap();
    sender.reply(PATIENCE).await.unwrap().unwrap();
}

/// Sends an order with a client certificate. Returns the connection if a reply comes.
async fn send_as(name: &str, address: SocketAddr, directory: &Path) -> Option<Box<dyn Io>> {
    let settings = Settings {
        certificate: Some(directory.join(format!("{name}.crt"))),
        key: Some(directory.join(format!("{name}.key"))),
        ca: Some(directory.join("ca.crt")),
        ..Settings::default()
    };
    let connector = Connector::new(settings, Protocol::Mllp).unwrap();
    let stream = TcpStream::connect(address).await.unwrap();
    let (mut stream, _) = connector.connect(stream, HOST).await.ok()?;
    stream.write_all(&order(name, "1", "", "")).await.ok()?;
    stream.flush().await.ok()?;
    stream.read_u8().await.ok().map(|_| stream)
}

/// Waits until the status has exactly these warnings about gateways, each as its kind and a part of its text.
async fn until_warned(shell: &Shell, expected: &[(&str, &str)]) {
    eventually(&format!("{expected:?}"), async || {
        let (_, output, _) = shell.run("ordo status -o json").await;
        assert!(!output.contains("CANARY"), "{output}");
        let status: serde_json::Value = serde_json::from_str(&output).ok()?;
        let mut found = Vec::new();
        for problem in status["problems"].as_array().unwrap() {
            if let Some(kind) = problem["kind"].as_str().unwrap().strip_prefix("gateway_") {
                let details = problem["details"].as_array().unwrap();
                found.extend(details.iter().map(|text| (kind, text.as_str().unwrap())));
            }
        }
        let is_found = |(kind, part): &(&str, &str)| {
            found.iter().any(|it| it.0 == *kind && it.1.contains(part))
        };
        (found.len() == expected.len() && expected.iter().all(is_found)).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn warnings_about_senders_outlast_the_gateway_and_end_when_the_senders_get_through() {
    let shell = Shell::new().await;
    shell.ok("ordo interface create LAB").await;
    let directory = shell.nodes.directory();
    let now = SystemTime::now();
    let (authority, ca) = Authority::create("site", now - 400 * DAY..now + 400 * DAY).unwrap();
    ca.write(directory, "ca").unwrap();
    let issue = |name: &str, days_used: u32, days_left: u32| {
        let subject = CertificateSubject {
            name: name.to_owned(),
            hosts: vec![HOST.to_owned()],
        };
        let issued = authority
            .issue(&subject, now - days_used * DAY..now + days_left * DAY)
            .unwrap();
        issued.write(directory, name).unwrap();
        issued.certificate.serial
    };
    issue("gateway", 300, 29);
    issue("old", 7, 3);
    issue("short", 6, 4);
    let denied = issue("denied", 1, 300);
    issue("chained", 1, 300);
    let (_, other_ca) = Authority::create("other", now - 300 * DAY..now + DAY).unwrap();
    shell.write(
        "chained.crt",
        &(shell.read("chained.crt") + &other_ca.certificate_pem),
    );
    let listen = "[[listen]]\ninterface = 'LAB'\naddress = '127.0.0.1:0'\nbatch = 'split'\n";
    let files = directory.display();
    let settings = format!(
        "{listen}{listen}[listen.tls]\ncertificate = '{files}/gateway.crt'\nkey = '{files}/gateway.key'\n\
         ca = '{files}/ca.crt'\ndenied_serials = ['{denied}']\n"
    );

    let first = gateway(&shell.nodes, &settings).await.unwrap();
    let [plain, tls] = first.listening().try_into().unwrap();
    send(
        plain,
        &[
            order("DEAF", "1", "NE|NE", "\x07"),
            order("TOLD", "1", "", "\x07"),
        ],
    )
    .await;
    send(
        plain,
        &[
            order("WAITING", "1", "NE|NE", ""),
            order("GOOD", "1", "", ""),
        ],
    )
    .await;
    for _ in 0..3 {
        send(
            plain,
            &[
                order("WAITING", "1", "NE|NE", ""),
                order("BAD", "1", "", "\x07"),
            ],
        )
        .await;
        assert!(send_as("denied", tls, directory).await.is_none());
        // These connections come from the same address as the refused ones.
        assert!(send_as("short", tls, directory).await.is_some());
        drop(TcpStream::connect(tls).await.unwrap());
    }
    let batch = ["", "\x07", "\x07", "\x07"].map(|note| order("BATCH", "1", "", note));
    let batch = batch.map(|frame| frame[1..frame.len() - 2].to_vec());
    send(plain, &[framed(&batch.concat())]).await;
    assert!(send_as("old", tls, directory).await.is_some());
    assert!(send_as("chained", tls, directory).await.is_some());
    let unnoticed = ("unnoticed_refusal", "on interface LAB: a control byte");
    let all = [
        unnoticed,
        ("repeated_refusals", "on interface LAB: a control byte"),
        ("repeated_refusals", "sender \"denied\" at 127.0.0.1"),
        ("unanswered_repeats", "repeats sequence 1"),
        ("certificate", "of listen[1].tls expires"),
        ("certificate", "of sender \"old\" on listener LAB expires"),
        ("certificate", "a CA in the chain of sender \"chained\""),
    ];
    until_warned(&shell, &all).await;
    first.shutdown().await;

    issue("gateway", 1, 300);
    issue("denied", 1, 300);
    let second = gateway(&shell.nodes, &settings).await.unwrap();
    let [plain, tls] = second.listening().try_into().unwrap();
    let deaf = order("DEAF", "2", "NE|NE", "");
    send(
        plain,
        &[
            deaf,
            order("WAITING", "2", "NE|NE", ""),
            order("BAD", "2", "", ""),
        ],
    )
    .await;
    assert!(send_as("denied", tls, directory).await.is_some());
    until_warned(&shell, &[unnoticed]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_backlog_that_moves_through_too_few_connections_names_the_limit() {
    let shell = Shell::new().await;
    let lab = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = lab.local_addr().unwrap();
    tokio::spawn(async move {
        let (mut stream, _) = lab.accept().await.unwrap();
        drop(lab);
        let mut unread = Default::default();
        while let Ok(Some(order)) = next_frame(&mut stream, &mut unread).await {
            tokio::time::sleep(Duration::from_millis(500)).await;
            let id = field(&order, "NTE", 3).replace("CANARY", "");
            let reply = format!("MSH|^~\\&|LIS|LAB|||1||ACK|A|P|2.5\rMSA|AA|{id}\r");
            stream.write_all(&framed(reply.as_bytes())).await.unwrap();
        }
    });
    let settings = format!(
        "[[listen]]\ninterface = 'in/{{MSH-4}}'\naddress = '127.0.0.1:0'\n\
         [[send]]\ninterface = 'in/*'\naddress = '{address}'\nreplies = 'always'\n"
    );
    let gateway = gateway(&shell.nodes, &settings).await.unwrap();
    for ward in ["A", "B", "C"] {
        shell.ok(&format!("ordo interface create in/{ward}")).await;
        let ids = (0..200).map(|n| format!("{ward}{n}"));
        let mut sender = RawSender::connect(gateway.listening()[0]).await.unwrap();
        for id in ids {
            sender.write(&order(ward, &id, "", &id)).await.unwrap();
            sender.reply(PATIENCE).await.unwrap().unwrap();
        }
    }
    shell
        .until("ordo status >status; grep 'set send.connections to 1' status")
        .await;
    assert!(!shell.read("status").contains("ordo delivery skip"));
}
