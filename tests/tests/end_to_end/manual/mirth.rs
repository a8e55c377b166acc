//! The settings of the Mirth guide, with mocks that behave as Mirth's sender, stage and receiver do.

use super::{ROOT, read};
use crate::support::shell::Shell;
use axum::body::Bytes;
use axum::http::HeaderMap;
use axum::routing::post;
use ordo_tests::mllp::{RawSender, field, framed, gateway};
use ordo_tests::scripted_lab::{ReceivedOrder, ScriptedLab, Step};
use ordo_tests::{PATIENCE, eventually};
use std::path::Path;
use tokio::net::TcpListener;

const MAPPED: &str = "ZMP|1\r";

fn latin_1(text: &str) -> Vec<u8> {
    text.chars().map(|c| u8::try_from(c).unwrap()).collect()
}

/// An HTTP Listener with the guide's postprocessor. It decodes by the content type, and responds in UTF-8.
async fn stage(headers: HeaderMap, body: Bytes) -> ([(&'static str, &'static str); 2], String) {
    let content_type = headers["content-type"].to_str().unwrap().to_lowercase();
    let order = if content_type.ends_with("charset=iso-8859-1") {
        body.iter().copied().map(char::from).collect()
    } else {
        String::from_utf8_lossy(&body).into_owned()
    };
    let (outcome, body) = if order.contains("UNWANTED") {
        ("filter", String::new())
    } else {
        ("complete", order + MAPPED)
    };
    let content_type = ("content-type", "text/plain;charset=UTF-8");
    ([("ordo-outcome", outcome), content_type], body)
}

/// A TCP Listener, whose MSA-2 has only the first component of MSH-10.
fn receiver(order: &ReceivedOrder) -> Vec<Step> {
    let id = order.control_id.split('^').next().unwrap();
    let reply = format!("MSH|^~\\&|LIS|LAB|HIS|WARD|20240101||ACK|A|P|2.5\rMSA|AA|{id}\r");
    vec![Step::Write(framed(reply.as_bytes()))]
}

#[tokio::test(flavor = "multi_thread")]
async fn orders_pass_a_sender_a_stage_and_a_receiver_that_behave_as_mirth_does() {
    let shell = Shell::new().await;
    shell
        .ok("ordo interface create RAD --safe --stage map")
        .await;
    let lab = ScriptedLab::start(receiver).await.unwrap();
    let http = TcpListener::bind("127.0.0.1:0").await.unwrap();
    shell.write("map.secret", "whsec_b2xkb2xkb2xkb2xkb2xkb2xkb2xkb2xk");
    let secret = shell.nodes.directory().join("map.secret");
    let guide = read(&Path::new(ROOT).join("docs/guides/mirth.md"));
    let settings = (guide.code("toml").concat())
        .replace(":2575", ":0")
        .replace("127.0.0.1:8081", &http.local_addr().unwrap().to_string())
        .replace("127.0.0.1:6661", &lab.address().to_string())
        .replace("map.secret", secret.to_str().unwrap());
    let routes = axum::Router::new().route("/map/", post(stage));
    tokio::spawn(axum::serve(http, routes).into_future());

    let cluster = format!("cluster = ['{}']\n", shell.nodes.addresses());
    shell.write("gateway.toml", &format!("{cluster}{settings}"));
    shell.ok("ordo gateway check -c gateway.toml").await;

    let order = |kind: &str, id: &str, mode: &str, rest: &str| {
        let header =
            format!("MSH|^~\\&|HIS|WARD|LIS|LAB|20240101||{kind}|{id}|P|2.5|||{mode}||8859/1");
        latin_1(&format!("{header}\r{rest}\rPID|1||77||Müller^Zoë\r"))
    };
    let orders = [
        order("ORM^O01", "A^1", "|", "NTE|1"),
        order("ORM^O01", "B", "|", "NTE|UNWANTED"),
        order("ORM^O01", "A^2", "NE|NE", "NTE|1"),
        order("ORR^O02", "C", "|", "MSA|AA|1"),
    ];
    let gateway = gateway(&shell.nodes, &settings).await.unwrap();
    let mut sender = RawSender::connect(gateway.listening()[0]).await.unwrap();
    for order in &orders {
        sender.write(&framed(order)).await.unwrap();
        let reply = sender.reply(PATIENCE).await.unwrap().unwrap();
        assert_eq!(field(&reply, "MSA", 1), "AA");
    }
    let admin = shell.nodes.cluster().unwrap().admin();
    eventually("the orders to be delivered", async || {
        let interface = admin.get_interface("RAD").await.ok()?;
        (interface.destinations[0].checkpoint == 4).then_some(())
    })
    .await;
    let received: Vec<_> = lab.seen().into_iter().map(|seen| seen.order).collect();
    assert_eq!(
        received,
        [0, 2, 3].map(|n| [&orders[n], MAPPED.as_bytes()].concat())
    );
}
