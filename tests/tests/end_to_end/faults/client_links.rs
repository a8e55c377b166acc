//! The nodes are healthy, and the network between them and their clients is not.

use super::partial::says;
use ordo_client::{Cluster, Connect, Message, MessageSelector, TcpConnector};
use ordo_gateway::config::{GatewayConfig, ListenConfig};
use ordo_gateway::gateway::Gateway;
use ordo_tests::clients::{consume, create, send, staged, worker};
use ordo_tests::proxy::{End, Net, Way};
use ordo_tests::{Nodes, eventually, free_addresses, get, until};

const SMALL_ONLY: Way = Way::Mtu(1_400);

async fn node_behind_proxy() -> (Nodes, Net) {
    let mut nodes = Nodes::configure(1, "").unwrap();
    let net = Net::between(&nodes).await.unwrap();
    nodes.form().await.unwrap();
    (nodes, net)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_names_a_client_that_is_cut_off_and_a_node_that_it_reaches() {
    let mut nodes = Nodes::stable().await.unwrap();
    create(&nodes.cluster().unwrap(), "lab", &[]).await;
    let place = nodes.follower().await;
    let reached = &nodes.nodes[place];
    let open = reached.public.to_string();
    let closed = free_addresses(1)[0].to_string();
    let firewall = move |to: &str| TcpConnector.channel(if to == open { to } else { &closed });
    let builder = Cluster::builder().addresses(nodes.addresses().split(','));
    let cluster = builder.connector(firewall).build().unwrap();
    let (_consumer, arrivals) = consume(&cluster, &["lab"]).unwrap();
    send(&nodes.cluster().unwrap(), 1, 1).await.unwrap();

    says(
        &nodes,
        "status --check",
        2,
        &["clients cannot reach the leader"],
    )
    .await;
    let is_counted = async || (reached.metric("ordo_clients_cut_off").await > 0.0).then_some(());
    eventually("the metric", is_counted).await;
    let (_, status) = nodes.run("status").await;
    let transfer = format!("cluster transfer --to {}", reached.id);
    assert!(status.contains("a client at 127."), "{status}");
    assert!(status.contains(&transfer), "{status}");
    assert_eq!(status.matches("cluster transfer").count(), 1, "{status}");

    nodes.succeeds(&transfer).await;
    until("the delivery", || arrivals.count("lab") == 1).await;
    says(&nodes, "status --check", 0, &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_that_does_not_reach_its_worker_is_no_dead_letter() {
    let (nodes, net) = node_behind_proxy().await;
    let cluster = nodes.cluster().unwrap();
    let admin = cluster.admin();
    let mut config = staged(&["check"]);
    config.stages[0].lease_ms = 1_000;
    config.stages[0].max_losses = 3;
    admin.create_interface("lab", config).await.unwrap();
    net.set(End::Node(0), End::Clients, SMALL_ONLY);
    let _worker = worker(&net.cluster().unwrap(), &["check"]).unwrap();
    let producer = cluster.producer().start().unwrap();
    producer
        .send("lab", Message::new(vec![b'x'; 5_000]))
        .await
        .unwrap();
    eventually("more lost assignments than max_losses", async || {
        assert_eq!(admin.get_interface("lab").await.ok()?.failed, 0);
        let message = admin.get_message("lab", MessageSelector::Sequence(1));
        (message.await.ok()?.turn > 3).then_some(())
    })
    .await;
    net.heal();
    let (_consumer, arrivals) = consume(&cluster, &["lab"]).unwrap();
    until("the delivery", || arrivals.count("lab") == 1).await;
    assert_eq!(admin.get_interface("lab").await.unwrap().failed, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gateway_whose_large_packets_are_lost_is_not_ready() {
    let check = async |from, to| {
        let (_nodes, net) = node_behind_proxy().await;
        let free = "127.0.0.1:0".parse().unwrap();
        let config = GatewayConfig {
            http: Some(free),
            listen: vec![ListenConfig::new(free, "lab")],
            ..GatewayConfig::default()
        };
        let gateway = Gateway::start(config, &net.cluster().unwrap())
            .await
            .unwrap();
        for (way, text) in [
            (Way::Open, "200 OK"),
            (SMALL_ONLY, "MTU"),
            (Way::Open, "200 OK"),
        ] {
            net.set(from, to, way);
            eventually(text, async || {
                let page = get(gateway.http()?, "/readyz").await.ok()?;
                page.contains(text).then_some(())
            })
            .await;
        }
    };
    tokio::join!(
        check(End::Clients, End::Node(0)),
        check(End::Node(0), End::Clients)
    );
}
