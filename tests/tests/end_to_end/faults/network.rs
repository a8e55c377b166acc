//! Links that are cut, or swallow data, in both directions or only in one.

use ordo_tests::clients::{consume, send, staged};
use ordo_tests::namespaces::Namespaces;
use ordo_tests::proxy::{End, Net, Way};
use ordo_tests::traffic::Traffic;
use ordo_tests::{FOUR_THREADS, Node, Nodes, PATIENCE, eventually, until};
use ordo_wire::v1::delivery_service_client::DeliveryServiceClient;
use ordo_wire::v1::{DeliverRequest, DeliverResponse, Subscribe};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

const INTERFACES: [&str; 2] = ["lab/a", "lab/b"];

struct Broken {
    nodes: Nodes,
    net: Net,
    traffic: Traffic,
}

async fn with_traffic() -> Broken {
    with_traffic_on(Nodes::configure(3, FOUR_THREADS).unwrap()).await
}

async fn with_traffic_on(mut nodes: Nodes) -> Broken {
    let net = Net::between(&nodes).await.unwrap();
    nodes.form().await.unwrap();
    let cluster = net.cluster().unwrap();
    let traffic = Traffic::start(&cluster, &INTERFACES, Duration::from_millis(2))
        .await
        .unwrap();
    traffic.goes_on(50).await;
    Broken {
        nodes,
        net,
        traffic,
    }
}

impl Broken {
    /// Waits for a leader, and returns its index and those of the other two nodes.
    async fn leader(&mut self) -> (usize, [usize; 2]) {
        let leader = self.nodes.leader().await;
        (leader, [(leader + 1) % 3, (leader + 2) % 3])
    }

    async fn finish(mut self) {
        self.net.heal();
        self.traffic.fault("everything heals");
        self.traffic.goes_on(50).await;
        self.traffic.finish().await.unwrap();
        self.nodes.agree().await;
    }
}

/// Waits until one of `places` leads in a later term than `term`.
async fn another_leads(nodes: &Nodes, places: &[usize], term: u64) {
    eventually("another leader", async || {
        for place in places {
            let status = nodes.status(*place).await?;
            if status.leader_id == nodes.nodes[*place].id && status.term > term {
                return Some(());
            }
        }
        None
    })
    .await;
}

/// Cuts the leader off from its peers, but not from its clients: it must not accept anything that it can't keep, nor
/// send anything once its lease has passed.
async fn a_leader_that_keeps_its_clients(to: Way, from: Way) {
    let mut broken = with_traffic().await;
    let (leader, others) = broken.leader().await;
    let term = broken.nodes.wait_status(leader).await.term;
    broken.traffic.fault(format!(
        "node {}: to its peers {to:?}, from them {from:?}",
        leader + 1
    ));
    broken.net.set_peers(leader, &others, to, from);
    another_leads(&broken.nodes, &others, term).await;
    broken.traffic.goes_on(100).await;
    broken.traffic.judge().unwrap();
    broken.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_cut_off_from_its_peers_is_replaced_though_it_keeps_its_clients() {
    a_leader_that_keeps_its_clients(Way::Cut, Way::Cut).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_whose_links_swallow_everything_is_replaced() {
    a_leader_that_keeps_its_clients(Way::Hole, Way::Hole).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_leader_whose_messages_do_not_reach_its_peers_is_replaced() {
    a_leader_that_keeps_its_clients(Way::Hole, Way::Open).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_leader_that_receives_nothing_from_its_peers_does_no_harm() {
    let mut broken = with_traffic().await;
    let (leader, others) = broken.leader().await;
    broken.traffic.fault(format!(
        "node {} receives nothing from its peers",
        leader + 1
    ));
    broken.net.set_peers(leader, &others, Way::Open, Way::Hole);
    // Its heartbeats arrive, so no other node may stand for election; its unanswered connections are ended by HTTP/2's
    // keep-alive. Whether it is replaced before that or not, nothing may go wrong.
    tokio::time::sleep(Duration::from_secs(8)).await;
    broken.traffic.judge().unwrap();
    broken.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_link_that_comes_and_goes_does_no_harm() {
    let mut broken = with_traffic().await;
    let (leader, others) = broken.leader().await;
    for round in 0..10 {
        let way = match round % 4 {
            0 => Way::Cut,
            1 => Way::Hole,
            2 => Way::Slow(Duration::from_millis(30)),
            _ => Way::Open,
        };
        broken.traffic.fault(format!("round {round}: {way:?}"));
        broken.net.set_peers(leader, &others[..1], way, way);
        broken.net.set(End::Clients, End::Node(others[0]), way);
        broken.traffic.goes_on(20).await;
    }
    broken.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_that_are_half_open_hold_up_nobody_for_good() {
    let mut broken = with_traffic().await;
    let (leader, _) = broken.leader().await;
    for (there, back) in [
        (Way::Hole, Way::Open),
        (Way::Open, Way::Hole),
        (Way::Hole, Way::Hole),
    ] {
        broken
            .traffic
            .fault(format!("clients to the leader {there:?}, back {back:?}"));
        broken.net.set(End::Clients, End::Node(leader), there);
        broken.net.set(End::Node(leader), End::Clients, back);
        tokio::time::sleep(Duration::from_secs(3)).await;
        broken.net.heal();
        broken.traffic.goes_on(50).await;
        broken.traffic.judge().unwrap();
    }
    broken.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; needs root"]
async fn a_leader_whose_network_interface_goes_down_is_replaced() {
    let mut nodes = Nodes::configure(3, "").unwrap();
    let namespaces = Namespaces::around(&mut nodes).expect("namespaces need root and ip");
    nodes.form().await.unwrap();
    let cluster = nodes.cluster().unwrap();
    let traffic = Traffic::start(&cluster, &INTERFACES, Duration::from_millis(2))
        .await
        .unwrap();
    traffic.goes_on(50).await;
    for _ in 0..2 {
        let leader = nodes.leader().await;
        let term = nodes.wait_status(leader).await.term;
        traffic.fault(format!("the link of node {} goes down", leader + 1));
        namespaces.set(leader, false).unwrap();
        another_leads(&nodes, &[(leader + 1) % 3, (leader + 2) % 3], term).await;
        traffic.goes_on(50).await;
        traffic.fault("and up again");
        namespaces.set(leader, true).unwrap();
        traffic.goes_on(50).await;
        traffic.judge().unwrap();
    }
    traffic.finish().await.unwrap();
    nodes.agree().await;
    // The processes must end before their namespaces are removed.
    drop(nodes);
    drop(namespaces);
}

/// The leader reaches one follower only, which reaches two more: those three are a quorum, if the one in the middle
/// stops following the leader.
#[tokio::test(flavor = "multi_thread")]
async fn five_voters_replace_a_leader_that_reaches_only_one_of_them() {
    let mut nodes = Nodes::configure(5, FOUR_THREADS).unwrap();
    let net = Net::between(&nodes).await.unwrap();
    nodes.form().await.unwrap();
    let leader = nodes.leader().await;
    let term = nodes.wait_status(leader).await.term;
    let [middle, one, other, away] = [1, 2, 3, 4].map(|after| (leader + after) % 5);
    nodes.nodes[away].kill().unwrap();
    net.set_peers(leader, &[one, other], Way::Hole, Way::Hole);
    another_leads(&nodes, &[middle, one, other], term).await;
    let admin = net.cluster().unwrap().admin().timeout(PATIENCE);
    eventually("a write is committed", async || {
        // A call that goes to the killed node, or to the former leader, has an unknown outcome.
        let _ = admin.create_interface("lab", staged(&[])).await;
        admin.get_interface("lab").await.ok()
    })
    .await;
}

/// A consumer's stream to one node.
struct Holder {
    requests: mpsc::Sender<DeliverRequest>,
    responses: Streaming<DeliverResponse>,
}

impl Holder {
    /// Subscribes to "lab", and waits for the grant and the answer to the first heartbeat.
    async fn granted(node: &Node) -> Self {
        let (requests, sent) = mpsc::channel(8);
        let subscribe = Subscribe {
            subscription: 1,
            interface: "lab".to_owned(),
            consumer_id: vec![7; 16].into(),
            ..Subscribe::default()
        };
        let first = DeliverRequest {
            subscribe: vec![subscribe],
            heartbeat: 1,
            ..DeliverRequest::default()
        };
        requests.send(first).await.unwrap();
        let mut client = DeliveryServiceClient::new(node.channel().await);
        let responses = client.deliver(ReceiverStream::new(sent)).await;
        let mut responses = responses.unwrap().into_inner();
        let mut granted = false;
        let mut answered = false;
        while !(granted && answered) {
            let response = timeout(PATIENCE, responses.message()).await;
            let response = response.unwrap().unwrap().unwrap();
            granted |= !response.states.is_empty();
            answered |= response.heartbeat == 1;
        }
        Self {
            requests,
            responses,
        }
    }
}

/// Restarted followers vote at once, so another node leads while the first one's lease has minutes left.
#[tokio::test(flavor = "multi_thread")]
async fn a_replaced_leader_answers_no_holder_however_long_its_lease_is() {
    const SLOW: &str =
        "[raft]\nheartbeat_ms = 10000\nelection_ms_min = 60000\nelection_ms_max = 120000\n";
    let mut nodes = Nodes::configure(3, SLOW).unwrap();
    let net = Net::between(&nodes).await.unwrap();
    for place in 0..3 {
        nodes.start(place).await;
    }
    nodes.init().await.unwrap();
    let leader = nodes.leader().await;
    let others = [(leader + 1) % 3, (leader + 2) % 3];
    let admin = net.cluster().unwrap().admin().timeout(PATIENCE);
    admin.create_interface("lab", staged(&[])).await.unwrap();
    let mut holder = Holder::granted(&nodes.nodes[leader]).await;

    let term = nodes.wait_status(leader).await.term;
    for place in others {
        nodes.nodes[place].kill().unwrap();
    }
    net.set_peers(leader, &others, Way::Cut, Way::Cut);
    net.set(End::Clients, End::Node(leader), Way::Cut);
    for place in others {
        let node = &mut nodes.nodes[place];
        let config = std::fs::read_to_string(&node.config).unwrap();
        std::fs::write(&node.config, config.replace(SLOW, "")).unwrap();
        node.start().unwrap();
    }
    another_leads(&nodes, &others, term).await;
    let heartbeat = DeliverRequest {
        heartbeat: 2,
        ..DeliverRequest::default()
    };
    holder.requests.send(heartbeat).await.unwrap();

    let cluster = net.cluster().unwrap();
    send(&cluster, 1, 1).await.unwrap();
    let (_successor, arrivals) = consume(&cluster, &["lab"]).unwrap();
    until("the next holder's first message", || {
        arrivals.count("lab") == 1
    })
    .await;
    // That ends the stream, behind all that it has answered.
    nodes.nodes[leader].kill().unwrap();
    while let Ok(Some(response)) = timeout(PATIENCE, holder.responses.message()).await.unwrap() {
        assert_eq!(response.heartbeat, 0, "the first holder would have gone on");
    }
}

/// The layouts of the manual: two rooms, and a tie-breaker at a third site.
async fn survives_the_loss_of_any_site(rooms: [&[usize]; 2]) {
    const TIE_BREAKER: usize = 0;
    let nodes = Nodes::configure(1 + rooms.concat().len(), "[raft]\n").unwrap();
    let config = &nodes.nodes[TIE_BREAKER].config;
    let text = std::fs::read_to_string(config).unwrap();
    std::fs::write(
        config,
        text.replace("[raft]\n", "[raft]\navoid_leadership = true\n"),
    )
    .unwrap();
    let mut broken = with_traffic_on(nodes).await;
    another_leads(&broken.nodes, &rooms.concat(), 0).await;

    // Only the tie-breaker reaches both rooms.
    for place in rooms[0] {
        broken.net.set_peers(*place, rooms[1], Way::Cut, Way::Cut);
    }
    broken.traffic.goes_on(50).await;
    let transfer = "cluster transfer --to 1";
    eventually("the status to suggest the tie-breaker", async || {
        let leads = broken.nodes.status(TIE_BREAKER).await?.leader_confirmed;
        (leads || broken.nodes.run("status").await.1.contains(transfer)).then_some(())
    })
    .await;
    eventually("the transfer", async || {
        (broken.nodes.run(transfer).await.0 == 0).then_some(())
    })
    .await;
    broken.traffic.goes_on(50).await;
    broken.net.heal();
    another_leads(&broken.nodes, &rooms.concat(), 0).await;

    // Each site returns only when the next is lost, so the second time no node but the tie-breaker has the whole log.
    let mut down: &[usize] = &[];
    for (lost, leaders) in [
        (rooms[0], rooms[1]),
        (rooms[1], rooms[0]),
        (&[TIE_BREAKER], &rooms.concat()),
    ] {
        broken
            .traffic
            .fault(format!("the site of {lost:?} is lost"));
        for place in lost {
            broken.nodes.nodes[*place].kill().unwrap();
        }
        for place in std::mem::replace(&mut down, lost) {
            broken.nodes.start(*place).await;
        }
        another_leads(&broken.nodes, leaders, 0).await;
        broken.traffic.goes_on(50).await;
    }
    broken.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn one_voter_in_each_room_and_a_tie_breaker_survive_the_loss_of_any_site() {
    survives_the_loss_of_any_site([&[1], &[2]]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn two_voters_in_each_room_and_a_tie_breaker_survive_the_loss_of_any_site() {
    survives_the_loss_of_any_site([&[1, 2], &[3, 4]]).await;
}
