//! Gateways in operation: two for the same interfaces, one address for many, and their health and metrics.

use crate::support::shell::Shell;
use bytes::Bytes;
use ordo_client::Message;
use ordo_demo::lab::{Lab, LabAnswer, LabConfig};
use ordo_gateway::config::{
    Connections, GatewayConfig, InboundConfig, ListenConfig, OnUnknownInterface, OutboundConfig,
    SendConfig,
};
use ordo_gateway::gateway::Gateway;
use ordo_tests::clients::{create, staged};
use ordo_tests::mllp::{Sender, gateway};
use ordo_tests::{Nodes, PATIENCE, Process, eventually, free_addresses, get, ordo, until};
use std::net::SocketAddr;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep};

/// Creates an order of a sender, with unique content.
fn order(site: &str, n: usize) -> Bytes {
    let id = format!("{site}-{n:06}");
    format!("MSH|^~\\&|HIS|{site}|LIS|LAB|20240101||ORM^O01|{id}|P|2.5\rPID|1||{id}\r").into()
}

/// Numbers of the orders that a laboratory filed for one sender, in order.
fn filed(lab: &Lab, interface: &str, site: &str) -> Vec<usize> {
    let prefix = format!("{site}-");
    let numbers = lab.filed(interface).into_iter().filter_map(|id| {
        id.strip_prefix(&prefix)
            .and_then(|number| number.parse().ok())
    });
    numbers.collect()
}

/// One of a pair of gateways, as a process that ends with the test.
struct Twin {
    listen: SocketAddr,
    http: SocketAddr,
    process: Option<Process>,
}

impl Twin {
    fn start(&mut self, nodes: &Nodes, lab: SocketAddr) {
        let mut command = Command::new(ordo());
        command.args(["--cluster", &nodes.addresses(), "gateway"]);
        command.args(["--listen", &format!("RAD={}", self.listen)]);
        command.args(["--send", &format!("RAD={lab}")]);
        command.args(["--http", &self.http.to_string()]);
        command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        self.process = Some(Process::spawn(&mut command).unwrap());
    }

    async fn is_ready(&self) -> bool {
        is_ready(self.http).await
    }
}

async fn is_ready(http: SocketAddr) -> bool {
    let page = get(http, "/readyz").await;
    page.is_ok_and(|page| page.starts_with("HTTP/1.1 200"))
}

/// Distributes a sender's connections like a load balancer: each goes to its own gateway, or to the other one if that
/// is not ready.
struct Balancer {
    places: Vec<(SocketAddr, SocketAddr)>,
}

impl Balancer {
    async fn connect(&self, preferred: usize) -> Sender {
        // A loop of its own: the compiler can't see that an `async` closure's future is `Send`.
        let deadline = Instant::now() + PATIENCE;
        loop {
            for place in [preferred, 1 - preferred] {
                let (listen, http) = self.places[place];
                if is_ready(http).await
                    && let Ok(sender) = Sender::connect(listen).await
                {
                    return sender;
                }
            }
            assert!(Instant::now() < deadline, "no gateway is ready");
            sleep(Duration::from_millis(20)).await;
        }
    }
}

/// Sends one order after the other until the end, repeating each until it is accepted; returns their number.
async fn send_on(
    balancer: Arc<Balancer>,
    n: usize,
    end: Arc<AtomicBool>,
    all: Arc<AtomicUsize>,
) -> usize {
    let site = format!("S{n}");
    let mut sender = None;
    let mut accepted = 0;
    while !end.load(Ordering::Relaxed) {
        let connected = match &mut sender {
            Some(sender) => sender,
            none => none.insert(balancer.connect(n % 2).await),
        };
        match connected.send(&order(&site, accepted + 1)).await {
            Ok((code, text)) => {
                assert_eq!(code, "AA", "{text}");
                accepted += 1;
                all.fetch_add(1, Ordering::Relaxed);
            }
            Err(_) => sender = None,
        }
    }
    accepted
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn either_of_a_pair_may_be_killed_and_no_reply_is_lost_and_no_order_broken() {
    const SENDERS: usize = 6;
    let nodes = Nodes::three().await.unwrap();
    let cluster = nodes.cluster().unwrap();
    create(&cluster, "RAD", &[]).await;
    let config = LabConfig {
        interface: Some("RAD".to_owned()),
        ..LabConfig::default()
    };
    let lab = Lab::start(config).await.unwrap();
    let addresses = free_addresses(4);
    let mut twins: Vec<_> = addresses
        .chunks(2)
        .map(|addresses| Twin {
            listen: addresses[0],
            http: addresses[1],
            process: None,
        })
        .collect();
    for twin in &mut twins {
        twin.start(&nodes, lab.address());
    }
    let balancer = Arc::new(Balancer {
        places: twins.iter().map(|twin| (twin.listen, twin.http)).collect(),
    });
    let end = Arc::new(AtomicBool::new(false));
    let accepted = Arc::new(AtomicUsize::new(0));
    let senders: Vec<_> = (0..SENDERS)
        .map(|n| {
            let balancer = Arc::clone(&balancer);
            let end = Arc::clone(&end);
            tokio::spawn(send_on(balancer, n, end, Arc::clone(&accepted)))
        })
        .collect();
    let goes_on = async |what: &str| {
        let sent = accepted.load(Ordering::Relaxed);
        let arrived = lab.filed("RAD").len();
        eventually(what, async || {
            let sent = accepted.load(Ordering::Relaxed) >= sent + 200;
            (sent && lab.filed("RAD").len() >= arrived + 200).then_some(())
        })
        .await;
    };
    goes_on("orders through both").await;
    // One of the two holds the grant: each is killed once.
    for twin in &mut twins {
        twin.process.take().unwrap().kill().unwrap();
        goes_on("orders through the one that is left").await;
        twin.start(&nodes, lab.address());
        eventually("a gateway to be ready again", async || {
            twin.is_ready().await.then_some(())
        })
        .await;
    }
    end.store(true, Ordering::Relaxed);
    let mut counts = Vec::new();
    for sender in senders {
        counts.push(sender.await.unwrap());
    }
    let all = counts.iter().sum::<usize>();
    until("everything that was accepted", || {
        lab.filed("RAD").len() >= all
    })
    .await;
    for (n, count) in counts.into_iter().enumerate() {
        let expected: Vec<_> = (1..=count).collect();
        assert_eq!(filed(&lab, "RAD", &format!("S{n}")), expected);
    }
    assert_eq!(lab.filed("RAD").len(), all, "nothing else");
}

/// Starts a gateway with one address for every site under `prefix`, and one receiver for them all.
async fn many(nodes: &Nodes, prefix: &str, lab: &Lab, connections: Connections) -> Gateway {
    let mut listen = ListenConfig::new(
        "127.0.0.1:0".parse().unwrap(),
        format!("{prefix}{{MSH-4}}.{{MSH-6}}"),
    );
    listen.unknown = OnUnknownInterface::Create {
        template: format!("{prefix}like"),
        cap: 4,
    };
    let send = SendConfig {
        interface: format!("{prefix}*"),
        address: lab.address().to_string(),
        connections,
        ..SendConfig::default()
    };
    let config = GatewayConfig {
        http: Some("127.0.0.1:0".parse().unwrap()),
        listen: vec![listen],
        send: vec![send],
        outbound: OutboundConfig {
            pause_min: Duration::from_millis(50),
            ..OutboundConfig::default()
        },
        ..GatewayConfig::default()
    };
    Gateway::start(config, &nodes.cluster().unwrap())
        .await
        .unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn one_address_takes_messages_for_many_interfaces_and_one_receiver_gets_them() {
    let mut nodes = Nodes::running(1, "").await.unwrap();
    let admin = nodes.cluster().unwrap().admin();
    let modes = [
        ("each/", Connections::Each, 3),
        ("shared/", Connections::Shared, 1),
        ("pool/", Connections::Pool(2), 2),
    ];
    let mut gateways = Vec::new();
    for (prefix, connections, expected) in modes {
        let like = format!("{prefix}like");
        let lab = Lab::start(LabConfig::default()).await.unwrap();
        if matches!(connections, Connections::Pool(_)) {
            // A pool grows only if orders of two interfaces meet, so the first reply waits for a second order.
            let arrived = AtomicUsize::new(0);
            lab.answer_with(move |_| {
                arrived.fetch_add(1, Ordering::Relaxed);
                let second = until("a second order", || arrived.load(Ordering::Relaxed) >= 2);
                tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(second));
                LabAnswer::Accept
            });
        }
        let gateway = many(&nodes, prefix, &lab, connections).await;
        let mut sender = Sender::connect(gateway.listening()[0]).await.unwrap();
        let (code, text) = sender.send(&order("A", 1)).await.unwrap();
        assert_eq!(code, "AE", "there is nothing to make it like yet");
        assert!(text.contains("does not exist"), "{text}");
        admin.create_interface(&like, staged(&[])).await.unwrap();
        admin
            .hold_delivery(&like, "default", "wrong orders")
            .await
            .unwrap();
        for n in 1..=5 {
            for site in ["A", "B", "C"] {
                let (code, text) = sender.send(&order(site, n)).await.unwrap();
                assert_eq!(code, "AA", "{text}");
            }
        }
        let (code, text) = sender.send(&order("D", 1)).await.unwrap();
        assert_eq!(code, "AR");
        assert!(text.contains("its limit of 4 interfaces"), "{text}");
        let (code, text) = sender.send(&order("A.LAB", 1)).await.unwrap();
        assert_eq!(code, "AR");
        assert!(text.starts_with("MSH-4 can't name"), "{text}");

        // The new interfaces have their template's hold.
        for site in ["A", "B", "C"] {
            let interface = format!("{prefix}{site}.LAB");
            let found = admin.get_interface(&interface).await.unwrap();
            assert_eq!(
                found.destinations[0].operator_holds[0].reason,
                "wrong orders"
            );
            assert!(lab.filed(site).is_empty(), "{interface}");
            admin
                .end_delivery_hold(&interface, "default", None)
                .await
                .unwrap();
        }

        for site in ["A", "B", "C"] {
            let interface = format!("{prefix}{site}.LAB");
            let found = admin.get_interface(&interface).await.unwrap();
            assert_eq!(found.last_sequence, 5);
            until(&interface, || filed(&lab, site, site) == [1, 2, 3, 4, 5]).await;
        }
        assert_eq!(lab.summary().connections, expected, "{prefix}");
        gateways.push((prefix, gateway, lab));
    }

    for (prefix, gateway, _) in &gateways {
        let http = gateway.http().unwrap();
        assert!(is_ready(http).await);
        let metrics = get(http, "/metrics").await.unwrap();
        let frames = format!("ordo_gateway_frames_total{{interface=\"{prefix}A.LAB\"}} 5");
        assert!(metrics.contains(&frames), "{metrics}");
        let refusals = "reason=\"NO_INTERFACE\"} 3";
        assert!(metrics.contains(refusals), "{metrics}");
        let acks = format!("ordo_gateway_ack_seconds_count{{interface=\"{prefix}B.LAB\"}} 5");
        assert!(metrics.contains(&acks), "{metrics}");
    }

    let http = gateways[0].1.http().unwrap();
    nodes.nodes[0].kill().unwrap();
    let page = eventually("a gateway that says what it lacks", async || {
        let page = get(http, "/readyz").await.unwrap();
        page.starts_with("HTTP/1.1 503").then_some(page)
    })
    .await;
    assert!(
        page.contains("no leader of the cluster has answered for"),
        "{page}"
    );
    assert!(get(http, "/healthz").await.unwrap().ends_with("ok\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_sender_is_not_kept_waiting_by_a_hundred_that_say_nothing() {
    let nodes = Nodes::running(1, "").await.unwrap();
    let cluster = nodes.cluster().unwrap();
    create(&cluster, "RAD", &[]).await;
    let config = GatewayConfig {
        listen: vec![ListenConfig::new("127.0.0.1:0".parse().unwrap(), "RAD")],
        inbound: InboundConfig {
            connections: Some(100),
            ..InboundConfig::default()
        },
        ..GatewayConfig::default()
    };
    let gateway = Gateway::start(config, &cluster).await.unwrap();
    let address = gateway.listening()[0];
    let mut silent = Vec::new();
    for _ in 0..100 {
        silent.push(TcpStream::connect(address).await.unwrap());
    }
    let (code, _) = eventually("the next one's turn", async || {
        let mut sender = Sender::connect(address).await.ok()?;
        sender.send(&order("RAD", 1)).await.ok()
    })
    .await;
    assert_eq!(code, "AA");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeat_of_an_order_that_was_stored_with_its_time_stays_a_duplicate() {
    let nodes = Nodes::running(1, "").await.unwrap();
    let cluster = nodes.cluster().unwrap();
    create(&cluster, "RAD", &[]).await;
    // With `ignored = []`, a listener stores messages as every listener does below feature level 10.
    let listen = "[[listen]]\ninterface = 'RAD'\naddress = '127.0.0.1:0'\n";
    let settings = format!("{listen}ignored = []\n{listen}");
    let gateway = gateway(&nodes, &settings).await.unwrap();
    for address in gateway.listening() {
        let mut sender = Sender::connect(*address).await.unwrap();
        assert_eq!(sender.send(&order("RAD", 1)).await.unwrap().0, "AA");
    }
    let interface = cluster.admin().get_interface("RAD").await.unwrap();
    assert_eq!(interface.last_sequence, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_warns_while_nested_prefixes_go_to_different_laboratories() {
    let shell = Shell::new().await;
    let cluster = shell.nodes.cluster().unwrap();
    let producer = cluster.producer().start().unwrap();
    let general = Lab::start(LabConfig::default()).await.unwrap();
    let special = Lab::start(LabConfig::default()).await.unwrap();
    let serve = async |prefix: &str, lab: &Lab, site: &str| {
        let settings = format!(
            "[[send]]\ninterface = '{prefix}*'\naddress = '{}'",
            lab.address()
        );
        let started = gateway(&shell.nodes, &settings).await.unwrap();
        let interface = format!("{prefix}{site}");
        create(&cluster, &interface, &[]).await;
        producer
            .send(&interface, Message::new(order(site, 1)))
            .await
            .unwrap();
        until(&interface, || filed(lab, site, site) == [1]).await;
        started
    };
    let icu = serve("in/icu/", &special, "A").await;
    let same_laboratory = serve("in/er/", &general, "B").await;
    let outer = serve("in/", &general, "C").await;

    shell
        .until("ordo status | grep -F 'in/icu/A has two receivers at destination default: the consumers of in/* and in/icu/*'")
        .await;
    assert!(!shell.ok("ordo status").await.contains("in/er/"));
    outer.shutdown().await;
    shell
        .until("ordo status | grep 'Nothing needs attention'")
        .await;
    icu.shutdown().await;
    same_laboratory.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_interface_shows_that_a_shared_receiver_is_down_and_one_resume_ends_the_pause() {
    const SITES: [&str; 4] = ["A", "B", "C", "D"];
    let nodes = Nodes::running(1, "").await.unwrap();
    let cluster = nodes.cluster().unwrap();
    let admin = cluster.admin();
    let producer = cluster.producer().start().unwrap();
    for site in SITES {
        let interface = format!("in/{site}");
        // With the breaker, the leader would resume the other interfaces, and not the gateway.
        ordo_tests::clients::create_without_breaker(&cluster, &interface).await;
        let sent = producer.send(&interface, Message::new(order(site, 1)));
        sent.await.unwrap();
    }
    let mut lab = Lab::start(LabConfig::default()).await.unwrap();
    lab.down().await;
    // The pause outlasts the test.
    let settings = format!(
        "[[send]]\ninterface = 'in/*'\naddress = '{}'\nconnections = 'shared'\n\
         [outbound]\npause_ms_min = 600000\npause_ms_max = 600000",
        lab.address()
    );
    let gateway = gateway(&nodes, &settings).await.unwrap();
    let states = async || {
        let all = admin.all_interfaces("in/").await.unwrap().into_iter();
        all.flat_map(|interface| interface.destinations)
            .collect::<Vec<_>>()
    };
    let suspended = eventually("every interface to be suspended", async || {
        Some(states().await).filter(|all| all.iter().all(|state| state.suspended_ms > 0))
    });
    for state in suspended.await {
        assert!(state.reason.contains("no connection to"), "{state:?}");
        assert_eq!((state.attempts, state.repeats), (0, 0));
    }
    lab.up().await.unwrap();
    admin.resume_delivery("in/C", "", None).await.unwrap();
    eventually("every order", async || {
        let is_done = states().await.iter().all(|state| state.checkpoint == 1);
        is_done.then_some(())
    })
    .await;
    for site in SITES {
        assert_eq!(filed(&lab, site, site), [1]);
    }
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_outage_that_a_receiver_reports_as_ar_207_costs_no_order() {
    const ORDERS: usize = 5;
    /// More than the attempts of a message.
    const REFUSED: usize = 6;
    let nodes = Nodes::running(1, "").await.unwrap();
    let cluster = nodes.cluster().unwrap();
    let admin = cluster.admin();
    let producer = cluster.producer().start().unwrap();
    admin.create_interface("RAD", staged(&[])).await.unwrap();
    for n in 1..=ORDERS {
        let sent = producer.send("RAD", Message::new(order("A", n)));
        sent.await.unwrap();
    }
    let lab = Lab::start(LabConfig::default()).await.unwrap();
    let tries = AtomicUsize::new(0);
    lab.answer_with(move |message| {
        if tries.fetch_add(1, Ordering::Relaxed) >= REFUSED {
            return LabAnswer::Accept;
        }
        let id = message.control_id;
        let reply = format!("\x0bMSH|^~\\&|LIS\rMSA|AR|{id}\rERR|||207^down|E\r\x1c\r");
        LabAnswer::Bytes(reply.into())
    });
    let settings = format!(
        "[[send]]\ninterface = 'RAD'\naddress = '{}'\n[outbound]\npause_ms_min = 5",
        lab.address()
    );
    let gateway = gateway(&nodes, &settings).await.unwrap();
    let done = eventually("every order", async || {
        let interface = admin.get_interface("RAD").await.unwrap();
        (interface.destinations[0].checkpoint == ORDERS as u64).then_some(interface)
    })
    .await;
    assert_eq!(
        (done.dead_letters, done.destinations[0].delivered),
        (0, ORDERS as u64)
    );
    assert_eq!(filed(&lab, "A", "A"), [1, 2, 3, 4, 5]);
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_laboratory_that_is_down_costs_no_message_its_attempts() {
    let nodes = Nodes::three().await.unwrap();
    let cluster = nodes.cluster().unwrap();
    create(&cluster, "LAB", &[]).await;
    let mut lab = Lab::start(LabConfig {
        interface: Some("LAB".to_owned()),
        ..LabConfig::default()
    })
    .await
    .unwrap();
    lab.down().await;
    let settings = format!(
        "[[listen]]\naddress = '127.0.0.1:0'\ninterface = 'LAB'\n\
         [[send]]\ninterface = 'LAB'\naddress = '{}'\n[outbound]\npause_ms_min = 50\n",
        lab.address()
    );
    let gateway = gateway(&nodes, &settings).await.unwrap();
    let mut sender = Sender::connect(gateway.listening()[0]).await.unwrap();
    for order in ordo_demo::orders::OrderGenerator::new("LAB", 7).take(10) {
        assert_eq!(sender.send(&order.payload).await.unwrap().0, "AA");
    }
    eventually("the destination to be suspended", async || {
        let interface = cluster.admin().get_interface("LAB").await.ok()?;
        let destination = interface.destinations.first()?;
        (destination.suspended_ms > 0 && destination.attempts == 0).then_some(())
    })
    .await;
    lab.up().await.unwrap();
    until("all ten", || lab.filed("LAB").len() == 10).await;
    let interface = cluster.admin().get_interface("LAB").await.unwrap();
    assert_eq!(
        (interface.dead_letters, interface.destinations[0].attempts),
        (0, 0)
    );
    gateway.shutdown().await;
}
