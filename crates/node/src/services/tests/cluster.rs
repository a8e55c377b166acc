//! Real nodes on loopback, for the tests of the services and of a node as a whole.

use crate::config::{BackupConfig, Config, PeerConfig, RaftTiming, TlsConfig};
use crate::context::Context;
use crate::error::ServeError;
use crate::identity::IdentityError;
use crate::serve::{Seams, ServeHandle, start};
use crate::transport::net::ConnectionSource;
use openraft::async_runtime::WatchReceiver;
use ordo_test_support::waiting::{PATIENCE, eventually};
use ordo_wire::v1::GetClusterStatusResponse;
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, sleep};

/// Some nodes on loopback, each of which can be stopped, cleared and started again.
///
/// Starting a node blocks the calling thread while it syncs files. A test that needs the leader to keep its quorum
/// meanwhile uses a runtime with worker threads.
pub(crate) struct Cluster {
    directory: TempDir,
    pub(crate) peers: Vec<PeerConfig>,
    pub(crate) nodes: BTreeMap<u64, ServeHandle>,
    pub(crate) raft: RaftTiming,
    pub(crate) backup: Option<BackupConfig>,
    /// The nodes that use TLS when they next start.
    pub(crate) tls: BTreeMap<u64, TlsConfig>,
    /// The peer and public listeners of the nodes that have not started yet.
    listeners: BTreeMap<u64, (TcpListener, TcpListener)>,
}

impl Cluster {
    /// Gives `count` nodes their addresses, and starts none of them.
    pub(crate) async fn new(count: u64) -> Self {
        let mut peers = Vec::new();
        let mut listeners = BTreeMap::new();
        for node_id in 1..=count {
            let peer = listener().await;
            let public = listener().await;
            let address = |listener: &TcpListener| listener.local_addr().unwrap().to_string();
            peers.push(PeerConfig {
                node_id,
                peer: address(&peer),
                public: address(&public),
            });
            listeners.insert(node_id, (peer, public));
        }
        Self {
            directory: tempfile::tempdir().unwrap(),
            peers,
            nodes: BTreeMap::new(),
            raft: RaftTiming {
                // Long enough that a busy machine does not depose the leader that a test relies on.
                election_ms_min: 1_500,
                election_ms_max: 2_000,
                keep_entries: 0,
                ..RaftTiming::default()
            },
            backup: None,
            tls: BTreeMap::new(),
            listeners,
        }
    }

    /// Starts nodes that are not a cluster yet.
    pub(crate) async fn start(count: u64) -> Self {
        Self::new(count).await.start_all(|_, _| ()).await
    }

    /// Starts every node, with the seams that `adjust` leaves for it.
    pub(crate) async fn start_all(mut self, adjust: impl Fn(u64, &mut Seams)) -> Self {
        for node_id in 1..=self.peers.len() as u64 {
            let mut seams = self.seams(node_id);
            adjust(node_id, &mut seams);
            self.start_node(node_id, seams).await;
        }
        self
    }

    /// The seams for a node's next start. The first one takes the listeners that have kept its addresses.
    pub(crate) fn seams(&mut self, node_id: u64) -> Seams {
        let (peer, public) = self.listeners.remove(&node_id).unzip();
        let listening = |listener| ConnectionSource::from_listener(listener).unwrap();
        Seams {
            peer: peer.map(listening),
            public: public.map(listening),
            ..Seams::default()
        }
    }

    /// Makes the running nodes a cluster, and returns its leader.
    pub(crate) async fn init(&self) -> u64 {
        self.context(1).cluster.init().await.unwrap();
        self.leader().await
    }

    /// Starts nodes and makes them a cluster; returns its leader, too.
    pub(crate) async fn begin(count: u64) -> (Self, u64) {
        let cluster = Self::start(count).await;
        let leader = cluster.init().await;
        (cluster, leader)
    }

    pub(crate) fn context(&self, node_id: u64) -> &Arc<Context> {
        self.nodes[&node_id].context()
    }

    pub(crate) fn data_dir(&self, node_id: u64) -> PathBuf {
        self.directory.path().join(node_id.to_string())
    }

    pub(crate) fn config(&self, node_id: u64) -> Config {
        let mut config = Config::local(node_id, self.data_dir(node_id));
        let own = &self.peers[node_id as usize - 1];
        config.peer = own.peer.parse().unwrap();
        config.public = own.public.parse().unwrap();
        config.peers.clone_from(&self.peers);
        config.backup.clone_from(&self.backup);
        config.tls = self.tls.get(&node_id).cloned().unwrap_or_default();
        config.raft = self.raft.clone();
        config
    }

    pub(crate) async fn start_node(&mut self, node_id: u64, seams: Seams) {
        self.start_adjusted(node_id, seams, |_, seams| seams.check_invariants = true)
            .await;
    }

    pub(crate) async fn start_adjusted(
        &mut self,
        node_id: u64,
        mut seams: Seams,
        adjust: impl Fn(&mut Config, &mut Seams),
    ) {
        let deadline = Instant::now() + PATIENCE;
        let node = loop {
            let mut config = self.config(node_id);
            adjust(&mut config, &mut seams);
            let for_retry = Seams {
                public: None,
                peer: None,
                http: None,
                dial: Arc::clone(&seams.dial),
                wall: Arc::clone(&seams.wall),
                boot: seams.boot.clone(),
                resources: seams.resources.clone(),
                storage: None,
                repository: seams.repository.clone(),
                ..seams
            };
            let error = match start(config, seams).await {
                Ok(node) => break node,
                Err(error) => error,
            };
            // In one process, a task of the stopped node may hold its directory or its database for a moment longer.
            let held = match &error {
                ServeError::Storage(error) => error.contains("by current process"),
                error => matches!(error, ServeError::Identity(IdentityError::InUse(_))),
            };
            assert!(held && Instant::now() < deadline, "{error}");
            sleep(Duration::from_millis(5)).await;
            seams = for_retry;
        };
        self.nodes.insert(node_id, node);
    }

    pub(crate) async fn status(&self, node_id: u64) -> GetClusterStatusResponse {
        self.context(node_id).cluster.status(true).await
    }

    /// The node that leads, once all that run agree.
    pub(crate) async fn leader(&self) -> u64 {
        let leader_of = |node: &ServeHandle| {
            let metrics = node.context().raft.metrics();
            let metrics = metrics.borrow_watched();
            // A heartbeat may name the leader before the entry with the members has arrived.
            metrics.membership_config.nodes().next()?;
            metrics.current_leader
        };
        eventually("all nodes follow one leader", async || {
            let mut leaders = self.nodes.values().map(leader_of);
            let first = leaders.next()??;
            let is_agreed = leaders.all(|leader| leader == Some(first));
            (is_agreed && self.nodes.contains_key(&first)).then_some(first)
        })
        .await
    }

    /// The node that commits an entry. A leader that was without a quorum may be about to be replaced.
    pub(crate) async fn leader_with_quorum(&self) -> u64 {
        self.commit().await.0
    }

    pub(crate) fn applied(&self, node_id: u64) -> u64 {
        let metrics = self.context(node_id).raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.last_applied.map_or(0, |id| id.index)
    }

    /// Writes an entry without commands on whichever node leads, and returns its index.
    pub(crate) async fn write(&self) -> u64 {
        self.commit().await.1
    }

    /// Returns the node that committed a new entry, and the entry's index.
    async fn commit(&self) -> (u64, u64) {
        eventually("a node commits an entry", async || {
            for (node_id, node) in self.nodes.iter().filter(|(_, node)| node.is_leader()) {
                let write = node.context().raft.write_blank();
                if let Ok(Ok(written)) = tokio::time::timeout(PATIENCE, write).await {
                    return Some((*node_id, written.log_id.index));
                }
            }
            None
        })
        .await
    }

    pub(crate) async fn stop(&mut self, node_id: u64) {
        let node = self.nodes.remove(&node_id).unwrap();
        node.shutdown().await.unwrap();
    }

    pub(crate) async fn shutdown(mut self) {
        while let Some((_, node)) = self.nodes.pop_first() {
            node.shutdown().await.unwrap();
        }
    }
}

/// Listens at an address of its own, so that nobody else takes the port while its node is stopped.
pub(crate) async fn listener() -> TcpListener {
    static LAST: AtomicU16 = AtomicU16::new(0);
    let [high, low] = LAST.fetch_add(1, Ordering::Relaxed).to_be_bytes();
    let address = Ipv4Addr::new(127, 1, high, low);
    TcpListener::bind((address, 0)).await.unwrap()
}

pub(crate) async fn get(address: SocketAddr, path: &str) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    let request = format!("GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    response
}
