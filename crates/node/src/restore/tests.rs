mod from_backup;
mod from_directory;

use super::replica::OfflineReplica;
use crate::config::{Config, PeerConfig};
use crate::serve::{Seams, ServeHandle, start};
use crate::test_state::{id, one_stage};
use crate::transport::net::{ConnectionSource, Dial, Io, TcpDial};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use openraft::storage::{RaftLogStorage, RaftLogStorageExt};
use ordo_core::{
    ClusterTime, Command, CreateInterface, DeleteInterface, Digest, FeatureLevel, Ingest,
    MessageId, Outcome, Report, RunPosition, Sequence, StageNumber, Turn, WallTime,
};
use ordo_storage::log::{Log, LogOptions};
use ordo_storage::{
    Disk, Entry, EntryPayload, LeaderId, LogId, MachineOptions, Member, Membership, RaftLog, Vote,
};
use ordo_test_support::waiting::eventually;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};
use tokio::net::TcpListener;
use uuid::Uuid;

const OLD_CLUSTER: Uuid = Uuid::from_u128(0x01d);
const OLD_LEADER: LeaderId = LeaderId {
    term: 2,
    node_id: 1,
};
/// The time of every restore: just before the end of a second, so that it hardly waits.
const NOW_MS: u64 = time_of(3_600) + 999;

/// The wall time of a log entry.
const fn time_of(index: u64) -> u64 {
    1_767_600_000_000 + index * 1_000
}

/// The old cluster's log, at feature level 2. Nodes 1 to 3 vote, and the others are learners.
///
/// | Index | Entry |
/// | --- | --- |
/// | 0, 6 | Membership |
/// | 1 | Creates the interface `lab` |
/// | 2, 3, 5, 7 | Messages 1 to 4, of the numbered producer `his` |
/// | 4 | Rejects message 1 |
/// | 8 | Deletes the interface |
fn history(peers: &[PeerConfig]) -> Vec<Entry> {
    let interface = id("lab");
    let ingest = |number: u64| {
        Some(Command::Ingest(Ingest {
            interface,
            message_id: MessageId(Uuid::from_u128(number.into())),
            digest: Digest([0; 16]),
            payload: Bytes::from_static(b"payload"),
            headers: Vec::new(),
            numbered: Some(("his".to_owned(), number)),
            session: None,
            key: None,
            lookup: ordo_core::Lookup::Skipped,
            awaits_verdict: false,
        }))
    };
    let create = Command::CreateInterface(Box::new(CreateInterface {
        interface,
        name: "lab".to_owned(),
        config: one_stage(),
        start: Default::default(),
    }));
    let reject = Command::Report(Report {
        interface,
        sequence: Sequence(1),
        stage: StageNumber(0),
        turn: Turn(1),
        outcome: Outcome::Reject {
            reason: "invalid".to_owned(),
        },
        chain: Vec::new(),
        source: Default::default(),
    });
    let discard = true;
    let delete = Command::DeleteInterface(DeleteInterface { interface, discard });
    let commands = [
        None,
        Some(create),
        ingest(1),
        ingest(2),
        Some(reject),
        ingest(3),
        None,
        ingest(4),
        Some(delete),
    ];
    let mut n = 0;
    let entries = commands.into_iter().zip(0..).map(|(command, index)| {
        let payload = command.map(|command| {
            n += 1;
            let entry = ordo_core::Entry {
                cluster_time: ClusterTime(index),
                wall_time: WallTime(time_of(index)),
                position: RunPosition { term: 2, run: 1, n },
                commands: vec![command],
                level: FeatureLevel::BASE,
            };
            EntryPayload::Normal(ordo_storage::entry::encode(&entry).into())
        });
        Entry {
            log_id: LogId::new(OLD_LEADER, index),
            payload: payload.unwrap_or_else(|| EntryPayload::Membership(membership(peers))),
        }
    });
    entries.collect()
}

fn membership(peers: &[PeerConfig]) -> Membership {
    let member = |it: &PeerConfig| Member {
        peer: it.peer.clone(),
        public: it.public.clone(),
        storage_id: Uuid::from_u128(it.node_id.into()),
    };
    let nodes: BTreeMap<_, _> = peers.iter().map(|it| (it.node_id, member(it))).collect();
    Membership::new(vec![BTreeSet::from([1, 2, 3])], nodes).unwrap()
}

/// Four nodes at addresses that are never dialed.
fn peers() -> Vec<PeerConfig> {
    let peer = |node_id| PeerConfig {
        node_id,
        peer: format!("node-{node_id}.invalid:1"),
        public: format!("node-{node_id}.invalid:2"),
    };
    (1..=4).map(peer).collect()
}

fn config(node_id: u64, data_dir: PathBuf, peers: &[PeerConfig]) -> Config {
    Config {
        peers: peers.to_vec(),
        ..Config::local(node_id, data_dir)
    }
}

/// Connects only to these addresses, at which the test itself listens.
struct Only(Vec<String>);

impl Dial for Only {
    fn dial(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn Io>>> {
        if self.0.iter().any(|own| own == address) {
            TcpDial.dial(address)
        } else {
            Box::pin(async { Err(io::ErrorKind::ConnectionRefused.into()) })
        }
    }
}

/// A fixed clock and a large disk, and connections to the `reachable` nodes only.
fn seams(reachable: &[PeerConfig]) -> Seams {
    Seams {
        dial: Arc::new(Only(reachable.iter().map(|it| it.peer.clone()).collect())),
        wall: Arc::new(|| NOW_MS),
        resources: Some(Arc::new(|| (Some(0), Some(1 << 40)))),
        check_invariants: true,
        ..Seams::default()
    }
}

/// Gives a node a peer address on loopback.
async fn listen(node: &mut PeerConfig) -> ConnectionSource {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    node.peer = listener.local_addr().unwrap().to_string();
    ConnectionSource::from_listener(listener).unwrap()
}

async fn serve(
    config: &Config,
    peer: Option<ConnectionSource>,
    reachable: &[PeerConfig],
) -> ServeHandle {
    let seams = Seams {
        peer,
        ..seams(reachable)
    };
    start(config.clone(), seams).await.unwrap()
}

/// Waits until a node has committed an entry as the leader.
async fn leads(node: &ServeHandle) {
    let raft = &node.context().raft;
    eventually("a committed entry", async || raft.write_blank().await.ok()).await;
}

/// The incarnation of a running node's state, and the last sequence of `lab` if that exists and is held.
async fn held_state(node: &ServeHandle) -> (u64, Option<u64>) {
    let state = node.context().machine.query(|view| {
        let lab = view
            .state
            .interface_named("lab")
            .filter(|lab| lab.is_held());
        let incarnation = view.state.incarnation().0.into();
        (incarnation, lab.map(|lab| lab.last_sequence.0))
    });
    state.await.unwrap()
}

fn small_log() -> LogOptions {
    LogOptions {
        segment_bytes: 64 << 10,
        ..LogOptions::default()
    }
}

/// Writes a log whose last entry is not known to be committed, and returns its records.
async fn write_log(disk: Arc<dyn Disk>, entries: &[Entry]) -> Vec<Bytes> {
    let (log, writer) = Log::open(disk, small_log()).unwrap();
    let writer = tokio::spawn(writer.run_as_task(|| Duration::ZERO));
    let mut raft_log = RaftLog::open(log.clone()).unwrap();
    // It has stood for election since.
    raft_log.save_vote(&Vote::new(5, 1)).await.unwrap();
    let (last, committed) = entries.split_last().unwrap();
    raft_log.blocking_append(committed.to_vec()).await.unwrap();
    log.set_committed(last.log_id.index - 1);
    raft_log.blocking_append([last.clone()]).await.unwrap();
    let records = log.read(0, u64::MAX, usize::MAX).unwrap().into_iter();
    log.close();
    writer.await.unwrap();
    let bytes = records.map(|it| [it.head.as_slice(), &it.body].concat().into());
    bytes.collect()
}

/// Writes the state after `entries`, and a snapshot of it.
async fn write_state(directory: &Path, entries: &[Entry]) {
    let mut replica = OfflineReplica::open(directory, None, MachineOptions::default()).unwrap();
    replica.apply(entries.to_vec()).await.unwrap();
    let taken = replica.take_snapshot().await;
    replica.close(taken).await.unwrap();
}

/// Everything under a directory, with the contents of the files.
fn contents(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(contents(&path));
        }
        found.insert(path.clone(), fs::read(&path).unwrap_or_default());
    }
    found
}

/// Flips a bit of the first file under `directory` whose name contains `part`.
fn damage(directory: &Path, part: &str, offset: usize) {
    let is_meant = |path: &PathBuf| path.file_name().unwrap().to_str().unwrap().contains(part);
    let mut files = contents(directory).into_iter();
    let (path, mut bytes) = files.find(|(path, _)| is_meant(path)).unwrap();
    bytes[offset] ^= 1;
    fs::write(path, bytes).unwrap();
}
