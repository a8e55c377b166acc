//! Transfers a large state to a node that was away: over a narrow link that breaks, onto a slow disk.

use crate::clients::staged;
use crate::proxy::{End, Net, Way};
use crate::shim::{compile, preload};
use crate::{Nodes, PATIENCE};
use anyhow::{Result, ensure};
use ordo_client::{Cluster, Message};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use std::path::Path;
use std::time::{Duration, Instant};

/// Keeps no entry behind a snapshot, so that a node that was away needs one.
const SNAPSHOTS: &str = "[raft]\nsnapshot_entries = 100\nkeep_entries = 0\n";
/// Size of a message, in bytes.
const PAYLOAD_BYTES: usize = 256 << 10;
/// Time for which the link is broken, each time.
const BROKEN: Duration = Duration::from_millis(300);

/// Size of the state, and the obstacles on its way.
#[derive(Clone, Copy, Debug)]
pub struct TransferConditions {
    /// Size of the payloads in the state.
    pub bytes: u64,
    /// Throughput of the link to the node.
    pub bytes_a_second: u64,
    /// Extra time for every sync of the node's disk.
    pub sync: Duration,
    /// Time between two failures of the link.
    pub break_every: Duration,
    /// Whether other work shares the machine, so that the nodes need long election timeouts.
    pub is_busy: bool,
}

/// Measurements of a transfer.
#[derive(Clone, Copy, Debug)]
pub struct Arrived {
    /// Time from the node's start until it had the state.
    pub took: Duration,
    /// Bytes that the leader sent to it.
    pub bytes: u64,
    /// Number of failures of the link.
    pub breaks: u32,
}

/// Fills a cluster with a state while a node is away, and waits until that node has it.
///
/// # Errors
/// When it does not get there, or sends most of it more than once, or when somebody else leads in the meantime.
///
/// # Panics
/// When the cluster does not come up, or its replicas differ in the end.
pub async fn transfer(conditions: TransferConditions, progress: impl Fn(&str)) -> Result<Arrived> {
    let extra = if conditions.is_busy {
        SNAPSHOTS.replace("[raft]\n", crate::STABLE_LEADER)
    } else {
        SNAPSHOTS.to_owned()
    };
    let mut nodes = Nodes::configure(3, &extra)?;
    let net = Net::between(&nodes).await?;
    nodes.form().await?;
    let leader = nodes.leader().await;
    let place = (leader + 1) % nodes.nodes.len();
    // Done while all nodes are up: a call that a killed node had taken would get no answer.
    let admin = net.cluster()?.admin();
    admin.create_interface("lab", staged(&[])).await?;
    nodes.nodes[place].kill()?;
    fill(&net.cluster()?, conditions.bytes).await?;
    let filled = nodes.wait_status(leader).await;
    progress(&format!(
        "{} bytes are in {} entries",
        conditions.bytes, filled.applied_index
    ));

    let library = compile(nodes.directory())?;
    let sync_ms = conditions.sync.as_millis().to_string();
    nodes.nodes[place].environment = preload(&library, "ORDO_SHIM_SLOW", Path::new(&sync_ms));
    let from = End::Node(leader);
    let to = End::Node(place);
    let narrow = Way::Narrow(conditions.bytes_a_second);
    net.set(from, to, narrow);
    let carried_before = net.carried(from, to);
    nodes.nodes[place].start()?;
    let began = Instant::now();
    let mut broke = Instant::now();
    let mut breaks = 0;
    // Four times what the link needs, and time for the nodes to process the data at 8 MiB a second.
    let within = 4 * conditions.bytes / conditions.bytes_a_second + (conditions.bytes >> 23);
    let within = Duration::from_secs(120 + within);
    loop {
        let status = nodes.status(place).await;
        if status.is_some_and(|status| status.applied_index >= filled.applied_index) {
            break;
        }
        let said = nodes.nodes[place].output();
        ensure!(
            began.elapsed() < within,
            "it has not arrived in {within:?}: {said}"
        );
        if broke.elapsed() > conditions.break_every {
            net.set(from, to, Way::Cut);
            tokio::time::sleep(BROKEN).await;
            net.set(from, to, narrow);
            (broke, breaks) = (Instant::now(), breaks + 1);
            let carried = net.carried(from, to) - carried_before;
            progress(&format!(
                "{carried} bytes in {} s",
                began.elapsed().as_secs()
            ));
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let arrived = Arrived {
        took: began.elapsed(),
        bytes: net.carried(from, to) - carried_before,
        breaks,
    };
    net.heal();
    // Each node reads all of its state to report it.
    nodes
        .agree_within(PATIENCE + Duration::from_secs(conditions.bytes >> 24))
        .await;
    let status = nodes.wait_status(leader).await;
    ensure!(
        (status.term, status.leader_id) == (filled.term, filled.leader_id),
        "node {} led in term {}, and now node {} in term {}",
        filled.leader_id,
        filled.term,
        status.leader_id,
        status.term
    );
    // Data in flight when the link breaks is lost, once each time; a transfer that starts over costs far more.
    let lost = 2 * (1 << 20) * u64::from(breaks);
    let most = conditions.bytes + conditions.bytes / 4 + lost + (8 << 20);
    ensure!(arrived.bytes < most, "it took {arrived:?}");
    Ok(arrived)
}

/// Sends messages that nobody consumes, with contents that can't be compressed.
async fn fill(cluster: &Cluster, bytes: u64) -> Result<()> {
    let producer = cluster.producer().start()?;
    let mut rng = StdRng::seed_from_u64(7);
    let mut receipts = Vec::new();
    for _ in 0..bytes.div_ceil(PAYLOAD_BYTES as u64) {
        let mut payload = vec![0; PAYLOAD_BYTES];
        rng.fill_bytes(&mut payload);
        receipts.push(producer.enqueue("lab", Message::new(payload)).await?);
        if receipts.len() == 16 {
            for receipt in receipts.drain(..) {
                receipt.await?;
            }
        }
    }
    for receipt in receipts {
        receipt.await?;
    }
    // Each becomes an entry of its own, so that a snapshot covers everything before it.
    for n in 0..250 {
        producer.send("lab", Message::new(format!("{n}"))).await?;
    }
    Ok(())
}
