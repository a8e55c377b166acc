//! One gateway after another in front of receivers that can't fence: the receivers' view of both.

use bytes::Bytes;
use futures_util::{SinkExt, StreamExt};
use ordo_client::{Message, Producer};
use ordo_gateway::mllp::MllpCodec;
use ordo_hl7::ack::{AckOutcome, acknowledge};
use ordo_hl7::msh::Msh;
use ordo_hl7::time::Hl7Time;
use ordo_tests::clients::create;
use ordo_tests::{Nodes, Process, eventually, ordo, signal, until};
use std::net::SocketAddr;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::codec::Framed;

const INTERFACE: &str = "RAD";

/// Events at the receivers, in order, each with the index of the gateway, known by the address it uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Seen {
    /// A message began.
    Arrived(usize),
    /// A message arrived and gets no answer.
    InHand(usize),
    /// A connection ended.
    Closed(usize),
}

/// A receiver with a separate address for each gateway.
struct Lab {
    addresses: Vec<SocketAddr>,
    seen: Arc<Mutex<Vec<Seen>>>,
    silent: Arc<AtomicBool>,
}

impl Lab {
    async fn start() -> Self {
        let mut lab = Self {
            addresses: Vec::new(),
            seen: Arc::default(),
            silent: Arc::default(),
        };
        for place in 0..2 {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            lab.addresses.push(listener.local_addr().unwrap());
            let seen = Arc::clone(&lab.seen);
            let silent = Arc::clone(&lab.silent);
            tokio::spawn(async move {
                while let Ok((stream, _)) = listener.accept().await {
                    let seen = Arc::clone(&seen);
                    let silent = Arc::clone(&silent);
                    tokio::spawn(async move {
                        converse(place, stream, &seen, &silent).await;
                        seen.lock().unwrap().push(Seen::Closed(place));
                    });
                }
            });
        }
        lab
    }

    fn seen(&self) -> Vec<Seen> {
        self.seen.lock().unwrap().clone()
    }

    /// Waits for the next message to begin, and returns the index of its gateway.
    async fn holder(&self) -> usize {
        let from = self.seen().len();
        eventually("a message", async || {
            self.seen()[from..].iter().find_map(|seen| match seen {
                Seen::Arrived(place) => Some(*place),
                _ => None,
            })
        })
        .await
    }

    async fn saw(&self, what: &str, from: usize, wanted: Seen) {
        until(what, || self.seen()[from..].contains(&wanted)).await;
    }

    /// Waits until a gateway has begun `count` messages after the first `from` events.
    async fn arrived(&self, place: usize, from: usize, count: usize) {
        let what = format!("{count} messages from gateway {place}");
        eventually(&what, async || {
            let seen = self.seen();
            let arrived = seen[from..]
                .iter()
                .filter(|seen| **seen == Seen::Arrived(place));
            (arrived.count() >= count).then_some(())
        })
        .await;
    }

    /// Checks that no message of `before` began after one of `after` had.
    fn never_both(&self, from: usize, before: usize, after: usize) {
        let seen = &self.seen()[from..];
        let begun = seen.iter().position(|seen| *seen == Seen::Arrived(after));
        let late = &seen[begun.unwrap()..];
        assert!(!late.contains(&Seen::Arrived(before)), "{seen:?}");
    }
}

async fn converse(place: usize, stream: TcpStream, seen: &Mutex<Vec<Seen>>, silent: &AtomicBool) {
    let mut connection = Framed::new(stream, MllpCodec::default());
    while let Some(Ok(message)) = connection.next().await {
        seen.lock().unwrap().push(Seen::Arrived(place));
        if silent.load(Ordering::Relaxed) {
            seen.lock().unwrap().push(Seen::InHand(place));
            continue;
        }
        let msh = Msh::scan(&message).unwrap();
        let now = Hl7Time::from_unix_ms(0);
        let reply = acknowledge(&msh, &AckOutcome::Accepted, now, "1").unwrap();
        if connection.send(reply).await.is_err() {
            return;
        }
    }
}

/// Starts a gateway that sends to the address of `lab` with this index.
fn gateway(nodes: &Nodes, lab: &Lab, place: usize) -> Process {
    let mut command = Command::new(ordo());
    command.args(["--cluster", &nodes.addresses(), "gateway", "--send"]);
    command.arg(format!("{INTERFACE}={}", lab.addresses[place]));
    command
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    Process::spawn(&mut command).unwrap()
}

/// Sends orders one after the other for as long as the test runs.
async fn feed(producer: Producer) {
    for n in 0_u64.. {
        let text =
            format!("MSH|^~\\&|HIS|WARD|LIS|LAB|20240101||ORM^O01|N-{n}|P|2.5\rPID|1||{n}\r");
        if producer
            .send(INTERFACE, Message::new(Bytes::from(text)))
            .await
            .is_err()
        {
            return;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn receivers_that_cannot_fence_see_one_gateway_at_a_time() {
    let nodes = Nodes::three().await.unwrap();
    let cluster = nodes.cluster().unwrap();
    create(&cluster, INTERFACE, &[]).await;
    let lab = Lab::start().await;
    let feeding = tokio::spawn(feed(cluster.producer().start().unwrap()));
    let mut gateways = [0, 1].map(|place| gateway(&nodes, &lab, place));

    // The cluster becomes silent while a message is in hand.
    let holds = lab.holder().await;
    lab.arrived(holds, 0, 20).await;
    lab.silent.store(true, Ordering::Relaxed);
    lab.saw("a message in hand", 0, Seen::InHand(holds)).await;
    let from = lab.seen().len();
    let began = Instant::now();
    for node in &nodes.nodes {
        node.signal("STOP").unwrap();
    }
    lab.saw("the connection's end", from, Seen::Closed(holds))
        .await;
    println!("given up after {:?} without the cluster", began.elapsed());
    lab.silent.store(false, Ordering::Relaxed);
    for node in &nodes.nodes {
        node.signal("CONT").unwrap();
    }

    let mut holds = lab.holder().await;
    lab.arrived(holds, lab.seen().len(), 20).await;
    let from = lab.seen().len();
    let began = Instant::now();
    let mut other = 1 - holds;
    gateways[holds].kill().unwrap();
    lab.arrived(other, from, 1).await;
    println!(
        "taken over after {:?} from one that was killed",
        began.elapsed()
    );
    lab.never_both(from, holds, other);

    gateways[holds] = gateway(&nodes, &lab, holds);
    std::mem::swap(&mut holds, &mut other);
    lab.arrived(holds, lab.seen().len(), 50).await;
    // A process that is stopped between checking its grant and writing would send that one message late.
    let from = lab.seen().len();
    lab.silent.store(true, Ordering::Relaxed);
    lab.saw("a message in hand", from, Seen::InHand(holds))
        .await;
    let from = lab.seen().len();
    let began = Instant::now();
    signal(gateways[holds].id(), "STOP").unwrap();
    lab.silent.store(false, Ordering::Relaxed);
    lab.arrived(other, from, 1).await;
    println!(
        "taken over after {:?} from one that was stopped",
        began.elapsed()
    );
    signal(gateways[holds].id(), "CONT").unwrap();
    lab.arrived(other, lab.seen().len(), 100).await;
    lab.never_both(from, holds, other);

    // It waits in line again; the other one leaves in an orderly way.
    std::mem::swap(&mut holds, &mut other);
    let from = lab.seen().len();
    let began = Instant::now();
    signal(gateways[holds].id(), "TERM").unwrap();
    lab.arrived(other, from, 1).await;
    println!(
        "taken over after {:?} from one that said goodbye",
        began.elapsed()
    );
    lab.never_both(from, holds, other);
    feeding.abort();
}
