//! A flood of connections while file descriptors are scarce.

use ordo_tests::Nodes;
use ordo_tests::clients::{create, message};
use tokio::net::TcpStream;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn connections_leave_file_descriptors_for_the_disk() {
    let mut nodes = Nodes::configure(1, "").unwrap();
    let limited = ["sh", "-c", "ulimit -n 400 && exec \"$0\" \"$@\""];
    nodes.nodes[0].inside = limited.map(str::to_owned).to_vec();
    nodes.start(0).await;
    let cluster = nodes.cluster().unwrap();
    let node = &mut nodes.nodes[0];
    let address = node.public.to_string();
    cluster.admin().init_cluster(&address).await.unwrap();
    create(&cluster, "lab", &[]).await;
    let producer = cluster.producer().start().unwrap();
    producer.send("lab", message("lab", 1)).await.unwrap();
    let mut flood = Vec::new();
    for port in [node.public, node.peer, node.http] {
        for _ in 0..250 {
            flood.push(TcpStream::connect(port).await.unwrap());
        }
    }
    for n in 2..=200 {
        let accepted = producer.send("lab", message("lab", n)).await.unwrap();
        assert_eq!(accepted.sequence, n);
    }
    assert!(node.runs(), "{}", node.output());
    let output = node.output();
    assert!(output.contains("ulimit -n"), "{output}");
    assert!(output.lines().count() < 50, "{output}");
}
