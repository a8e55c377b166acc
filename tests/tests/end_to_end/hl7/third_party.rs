//! Clients and servers written by others, with real gateways and a real cluster: the packages `hl7`, `hl7apy` and
//! `mllp-https` from PyPI. `tests/run all` installs them; the laboratories built on them are in `tests/peers`.

use crate::support::python::{PEERS, python, recorded_orders, start};
use ordo_demo::orders::{Order, OrderGenerator};
use ordo_tests::clients::staged;
use ordo_tests::mllp::{field, gateway};
use ordo_tests::{Nodes, PATIENCE, eventually, free_addresses, until};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

const ORDERS: usize = 20;
/// Number of orders sent before the laboratory is killed.
const BEFORE: usize = 10;
/// Index of the order that the laboratory refuses.
const REFUSED: usize = 13;

/// A laboratory in Python.
struct PythonLab {
    python: PathBuf,
    script: PathBuf,
    address: SocketAddr,
    record: PathBuf,
    refused: String,
    process: Child,
}

impl PythonLab {
    fn start(python: &Path, script: &str, directory: &Path, refused: &str) -> Self {
        let script = Path::new(PEERS).join(script);
        let address = free_addresses(1)[0];
        let record = directory.join("record");
        std::fs::write(&record, "").unwrap();
        let process = Self::run(python, &script, address, &record, refused);
        Self {
            python: python.to_owned(),
            script,
            address,
            record,
            refused: refused.to_owned(),
            process,
        }
    }

    fn run(python: &Path, script: &Path, at: SocketAddr, record: &Path, refused: &str) -> Child {
        let script = script.to_str().unwrap();
        let record = record.to_str().unwrap();
        start(python, &[script, &at.port().to_string(), record, refused])
    }

    /// Sends SIGKILL.
    async fn kill(&mut self) {
        self.process.kill().await.unwrap();
    }

    fn restart(&mut self) {
        self.process = Self::run(
            &self.python,
            &self.script,
            self.address,
            &self.record,
            &self.refused,
        );
    }

    /// Orders received, in order. A line that the kill cut short belongs to an order that was not answered.
    fn received(&self) -> Vec<Vec<u8>> {
        recorded_orders(&std::fs::read_to_string(&self.record).unwrap())
    }
}

/// Client that sends the orders.
enum Client {
    /// `mllp_send` of the package `hl7`. It exits with 0 even after an AE, so the replies are what counts.
    MllpSend(PathBuf),
    /// `http2mllp` of the package `mllp-https`, over HTTP.
    Http2Mllp(
        SocketAddr,
        #[allow(dead_code, reason = "killed when dropped")] Child,
    ),
}

impl Client {
    fn mllp_send(python: &Path) -> Self {
        Self::MllpSend(python.with_file_name("mllp_send"))
    }

    fn http2mllp(python: &Path, to: SocketAddr) -> Self {
        let at = free_addresses(1)[0];
        let program = python.with_file_name("http2mllp");
        let port = at.port().to_string();
        let to_port = to.port().to_string();
        let host = to.ip().to_string();
        // Its thread for idle connections runs in a busy loop once a connection was idle for that long.
        let args = [
            "--host",
            "127.0.0.1",
            "--port",
            &port,
            "--mllp_port",
            &to_port,
        ];
        let idle = ["--mllp-keep-alive", "600000", &host];
        Self::Http2Mllp(at, start(&program, &[&args[..], &idle].concat()))
    }

    /// Sends orders, and expects AA for each.
    async fn send(&self, orders: &[Order], to: SocketAddr, directory: &Path) {
        match self {
            Self::MllpSend(program) => send_with_mllp_send(program, orders, to, directory).await,
            Self::Http2Mllp(at, _) => {
                for order in orders {
                    let reply =
                        eventually("http2mllp to listen", async || post(*at, order).await).await;
                    let received = (field(&reply, "MSA", 1), field(&reply, "MSA", 2));
                    assert_eq!(received, ("AA".to_owned(), order.control_id.clone()));
                }
            }
        }
    }
}

async fn send_with_mllp_send(program: &Path, orders: &[Order], to: SocketAddr, directory: &Path) {
    let file = directory.join("orders.hl7");
    let text: Vec<u8> = orders
        .iter()
        .flat_map(|order| order.payload.iter())
        .map(|byte| if *byte == b'\r' { b'\n' } else { *byte })
        .collect();
    std::fs::write(&file, text).unwrap();
    let output = Command::new(program)
        .args(["--loose", "--port", &to.port().to_string(), "--file"])
        .arg(&file)
        .arg(to.ip().to_string())
        .kill_on_drop(true)
        .output();
    let output = tokio::time::timeout(PATIENCE, output)
        .await
        .unwrap()
        .unwrap();
    let replies = String::from_utf8_lossy(&output.stdout).into_owned();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{replies}{errors}");
    for order in orders {
        let reply = format!("MSA|AA|{}", order.control_id);
        assert!(replies.contains(&reply), "{reply}: {replies}{errors}");
    }
}

/// Posts an order and returns the body of the answer; `None` if nobody listens yet.
async fn post(at: SocketAddr, order: &Order) -> Option<Vec<u8>> {
    let mut stream = TcpStream::connect(at).await.ok()?;
    let length = order.payload.len();
    let head = format!("POST / HTTP/1.0\r\nContent-Length: {length}\r\n\r\n");
    stream.write_all(head.as_bytes()).await.unwrap();
    stream.write_all(&order.payload).await.unwrap();
    let mut page = Vec::new();
    let read = stream.read_to_end(&mut page);
    tokio::time::timeout(PATIENCE, read).await.unwrap().unwrap();
    let body = page
        .windows(4)
        .position(|bytes| bytes == b"\r\n\r\n")
        .unwrap()
        + 4;
    Some(page[body..].to_vec())
}

/// Sends half of the orders, during which the laboratory is killed, and the other half once it is back.
async fn orders_reach(script: &str, by: impl FnOnce(&Path, SocketAddr) -> Client) {
    let python = python();
    let nodes = Nodes::stable().await.unwrap();
    let admin = nodes.cluster().unwrap().admin();
    admin.create_interface("PEER", staged(&[])).await.unwrap();
    let orders: Vec<_> = OrderGenerator::new("PEER", 7).take(ORDERS).collect();
    let refused = &orders[REFUSED].control_id;
    let mut lab = PythonLab::start(&python, script, nodes.directory(), refused);
    let settings = format!(
        "[[listen]]\naddress = \"127.0.0.1:0\"\ninterface = \"PEER\"\n\
         [[send]]\ninterface = \"PEER\"\naddress = \"{}\"\n\
         [outbound]\npause_ms_min = 50\npause_ms_max = 500\n",
        lab.address
    );
    let gateway = gateway(&nodes, &settings).await.unwrap();
    let listening = gateway.listening()[0];
    let client = by(&python, listening);

    client
        .send(&orders[..BEFORE], listening, nodes.directory())
        .await;
    until("some orders at the laboratory", || {
        lab.received().len() >= 3
    })
    .await;
    lab.kill().await;
    client
        .send(&orders[BEFORE..], listening, nodes.directory())
        .await;
    eventually("the gateway to notice", async || {
        let interface = admin.get_interface("PEER").await.ok()?;
        (interface.destinations[0].suspended_ms > 0).then_some(())
    })
    .await;
    lab.restart();
    let last = ORDERS as u64;
    let interface = eventually("all orders", async || {
        let interface = admin.get_interface("PEER").await.ok()?;
        (interface.destinations[0].checkpoint == last).then_some(interface)
    })
    .await;

    // mllp_send leaves out the last CR.
    let whole = |order: &[u8]| String::from_utf8_lossy(order).trim_end().to_owned();
    let mut once: Vec<_> = lab.received().iter().map(|order| whole(order)).collect();
    let received = once.len();
    once.dedup();
    let sent: Vec<_> = orders.iter().map(|order| whole(&order.payload)).collect();
    assert_eq!(
        once, sent,
        "in order, byte for byte, repeats next to each other"
    );
    assert!(
        received - once.len() <= 1,
        "only the reply that the kill took away may be a repeat's reason"
    );
    assert_eq!((interface.last_sequence, interface.dead_letters), (last, 1));
    let dead_letters = admin
        .list_dead_letters("PEER", 0, 0)
        .await
        .unwrap()
        .dead_letters;
    assert_eq!(dead_letters[0].sequence, REFUSED as u64 + 1);
    assert!(
        dead_letters[0].reason.contains("not on our list"),
        "{}",
        dead_letters[0].reason
    );
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs ORDO_TEST_PYTHON"]
async fn orders_of_mllp_send_reach_a_laboratory_on_pythons_hl7() {
    orders_reach("hl7_lab.py", |python, _| Client::mllp_send(python)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs ORDO_TEST_PYTHON"]
async fn orders_of_mllp_send_reach_a_laboratory_on_hl7apy_which_closes_after_each() {
    orders_reach("hl7apy_lab.py", |python, _| Client::mllp_send(python)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs ORDO_TEST_PYTHON"]
async fn orders_of_http2mllp_reach_a_laboratory_behind_mllp2http() {
    orders_reach("mllp2http_lab.py", Client::http2mllp).await;
}
