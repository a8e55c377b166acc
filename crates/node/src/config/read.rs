//! Reads the keys of a node's configuration, and checks their ranges.

use super::{
    AccessConfig, BackupConfig, Config, MEMORY_BYTES_MIN, MIB, NodeLimits, PeerConfig, RaftTiming,
    StatusConfig, StorageConfig, TlsConfig, dead_letters_for,
};
use ordo_server::config::{Table, render};
use ordo_tls::Mode;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};

/// Reads all configuration keys. An invalid value is recorded as a problem in the reader, and replaced with its
/// default. Returns `None` if a required value is missing or invalid.
pub(super) fn config(mut root: Table<'_>, default_limits: &NodeLimits) -> Option<Config> {
    let node_id = root.required_if("node_id", "a number (at least 1)", |id: &u64| *id >= 1);
    let data_dir = root.required_if("data_dir", "a directory", |path: &String| !path.is_empty());
    let public = address(&mut root, "public", 7400);
    let peer = address(&mut root, "peer", 7401);
    let http = address(&mut root, "http", 7402);
    let allow_plaintext = root.get("allow_plaintext", "true or false");
    let (peers, certificate_names) = peers(&mut root);
    let limits = limits(root.table("limits"), default_limits);
    let raft = raft(root.table("raft"));
    let storage = storage(root.table("storage"));
    let status = status(root.table("status"));
    let tls = TlsConfig::read(root.table("tls"), certificate_names);
    let verifies_clients =
        tls.public.mode == Mode::Required && tls.public.client_certificate == Mode::Required;
    let is_exposed = !public.ip().is_loopback() && !verifies_clients;
    let access = AccessConfig::read(root.table("access"), is_exposed);
    let backup = BackupConfig::read(&mut root);
    root.finish();
    Some(Config {
        node_id: node_id?,
        data_dir: data_dir?.into(),
        public,
        peer,
        http,
        allow_plaintext: allow_plaintext.unwrap_or(false),
        peers,
        limits,
        raft,
        storage,
        status,
        tls,
        access,
        backup,
        source: None,
    })
}

fn address(root: &mut Table<'_>, name: &'static str, default_port: u16) -> SocketAddr {
    let allowed = "an IP address and port to listen on, such as 127.0.0.1:7400";
    let default = SocketAddr::from((Ipv4Addr::LOCALHOST, default_port));
    root.get(name, allowed).unwrap_or(default)
}

/// One `[[peers]]` entry of the configuration file.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table")]
struct PeerTable {
    node_id: u64,
    peer: String,
    public: String,
    certificate_name: Option<String>,
}

impl PeerTable {
    fn is_valid(&self) -> bool {
        let name = self.certificate_name.as_deref();
        self.node_id > 0
            && is_address(&self.peer)
            && is_address(&self.public)
            && name.is_none_or(ordo_tls::is_host)
    }
}

/// Reads `[[peers]]`. Returns the members (empty if the key is absent) and their configured certificate names by node
/// id.
fn peers(root: &mut Table<'_>) -> (Vec<PeerConfig>, BTreeMap<u64, String>) {
    let allowed = "tables with node_id (at least 1), peer (host:port) and public (host:port), and optionally \
                   certificate_name (a DNS name)";
    let mut peers = Vec::new();
    let mut names = BTreeMap::new();
    let Some(found) = root.value("peers") else {
        return (peers, names);
    };
    let Some(list) = found.as_array() else {
        root.invalid("peers", render(&found), allowed);
        return (peers, names);
    };
    for (i, value) in list.iter().enumerate() {
        match value.deserialize::<PeerTable>() {
            Ok(table) if table.is_valid() => {
                names.extend(table.certificate_name.map(|name| (table.node_id, name)));
                peers.push(PeerConfig {
                    node_id: table.node_id,
                    peer: table.peer,
                    public: table.public,
                });
            }
            Ok(_) => root.invalid_item("peers", i, render(value), allowed),
            Err(error) => {
                let found = format!("{}: {}", render(value), error.kind);
                root.invalid_item("peers", i, found, allowed);
            }
        }
    }
    (peers, names)
}

fn limits(mut table: Table<'_>, default: &NodeLimits) -> NodeLimits {
    let connections = table.number("connections", 1..=1_000_000);
    let streams = table.number("streams_per_connection", 1..=100_000);
    let memory_bytes = table.size("memory_bytes", MEMORY_BYTES_MIN..=u64::MAX);
    let disk_free_bytes = table.size("disk_free_bytes", MIB..=u64::MAX);
    let proposal_bytes = table.size("proposal_bytes", 17 * MIB..=4_096 * MIB);
    let cache_bytes = table.size("cache_bytes", MIB..=u64::MAX);
    let dead_letters = table.number("dead_letters", 1..=u64::MAX);
    let threads = table.number("threads", 1..=256);
    table.finish();
    let narrow = |number: u64| u32::try_from(number).expect("at most 1,000,000");
    let memory_bytes = memory_bytes.unwrap_or(default.memory_bytes);
    NodeLimits {
        connections: connections.map_or(default.connections, narrow),
        streams_per_connection: streams.map_or(default.streams_per_connection, narrow),
        memory_bytes,
        disk_free_bytes: disk_free_bytes.unwrap_or(default.disk_free_bytes),
        proposal_bytes: proposal_bytes.unwrap_or(default.proposal_bytes),
        cache_bytes: cache_bytes.unwrap_or(default.cache_bytes),
        dead_letters: dead_letters.unwrap_or(dead_letters_for(memory_bytes)),
        threads: threads.map(narrow),
    }
}

fn raft(mut table: Table<'_>) -> RaftTiming {
    let heartbeat_ms = table.duration("heartbeat_ms", 10..=10_000);
    let election_ms_min = table.duration("election_ms_min", 20..=60_000);
    let election_ms_max = table.duration("election_ms_max", 30..=120_000);
    let snapshot_entries = table.number("snapshot_entries", 100..=100_000_000);
    let log_bytes = table.size("log_bytes", 512 * MIB..=u64::MAX);
    let keep_entries = table.number("keep_entries", 0..=100_000_000);
    let compare_interval_ms = table.duration("compare_interval_ms", 0..=30 * 24 * 3_600_000);
    let batch_delay_ms = table.duration("batch_delay_ms", 0..=100);
    let avoid_leadership = table.get("avoid_leadership", "true or false");
    let auto_raise_level = table.get("auto_raise_level", "true or false");
    table.finish();
    let default = RaftTiming::default();
    RaftTiming {
        heartbeat_ms: heartbeat_ms.unwrap_or(default.heartbeat_ms),
        election_ms_min: election_ms_min.unwrap_or(default.election_ms_min),
        election_ms_max: election_ms_max.unwrap_or(default.election_ms_max),
        snapshot_entries: snapshot_entries.unwrap_or(default.snapshot_entries),
        log_bytes: log_bytes.unwrap_or(default.log_bytes),
        keep_entries: keep_entries.unwrap_or(default.keep_entries),
        compare_interval_ms: compare_interval_ms.unwrap_or(default.compare_interval_ms),
        batch_delay_ms: batch_delay_ms.unwrap_or(default.batch_delay_ms),
        avoid_leadership: avoid_leadership.unwrap_or(default.avoid_leadership),
        auto_raise_level: auto_raise_level.unwrap_or(default.auto_raise_level),
    }
}

fn storage(mut table: Table<'_>) -> StorageConfig {
    let erase_within_ms = table.duration("erase_within_ms", 5_000..=365 * 24 * 3_600_000);
    table.finish();
    StorageConfig { erase_within_ms }
}

fn status(mut table: Table<'_>) -> StatusConfig {
    let late_after_ms = table.duration("late_after_ms", 1_000..=30 * 24 * 3_600_000);
    table.finish();
    late_after_ms.map_or_else(StatusConfig::default, |late_after_ms| StatusConfig {
        late_after_ms,
    })
}

fn is_address(text: &str) -> bool {
    text.rsplit_once(':').is_some_and(|(host, port)| {
        !host.is_empty() && port.parse::<u16>().is_ok_and(|port| port > 0)
    })
}
