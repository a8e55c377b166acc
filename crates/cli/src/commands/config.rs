//! `ordo config`: validates a node's configuration and prints the effective settings.

mod backup;
mod security;

use std::path::PathBuf;

use anyhow::Result;
use ordo_format::Card;
use ordo_node::config::{Config, Overrides};
use serde::Serialize;

use self::backup::BackupSettings;
use self::security::{AccessSettings, TlsSettings};
use crate::args::Global;
use crate::exit::UsageError;
use crate::output::Output;
use crate::views::bytes;

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Validate a node's configuration as `ordo serve` would read it, and print the effective settings.
    ///
    /// Certificates, keys, the first admin's token file and the credentials for backups are read and checked too; only
    /// their paths are printed. The repository of backups is not accessed.
    /// Exits with status 2 if the configuration is invalid.
    Check(Check),
}

#[derive(Debug, clap::Args)]
pub struct Check {
    /// The configuration file (TOML).
    #[arg(long, short, value_name = "FILE")]
    config: PathBuf,
}

pub fn run(global: &Global, command: Command) -> Result<()> {
    let Command::Check(check) = command;
    let config = Config::load(Some(&check.config), &Overrides::default())
        .and_then(|config| config.check_files().map(|()| config))
        .map_err(|errors| UsageError(format!("{}:\n{errors}", check.config.display())))?;
    Output::new(global.output).card(&Checked::from(config))
}

/// The output of `ordo config check`: a node's effective configuration, with defaults filled in.
#[derive(Serialize)]
struct Checked {
    node_id: u64,
    data_dir: PathBuf,
    public: String,
    peer: String,
    http: String,
    allow_plaintext: bool,
    peers: Vec<Peer>,
    limits: Limits,
    raft: Raft,
    storage: Storage,
    status: Status,
    tls: TlsSettings,
    access: AccessSettings,
    backup: Option<BackupSettings>,
    warnings: Vec<String>,
}

#[derive(Serialize)]
struct Peer {
    node_id: u64,
    peer: String,
    public: String,
}

#[derive(Serialize)]
struct Limits {
    connections: u32,
    streams_per_connection: u32,
    memory_bytes: u64,
    disk_free_bytes: u64,
    proposal_bytes: u64,
    cache_bytes: u64,
    dead_letters: u64,
    /// The configured number of threads. `None` (JSON null) if it is derived from the number of CPU cores.
    threads: Option<u32>,
}

#[derive(Serialize)]
struct Raft {
    heartbeat_ms: u64,
    election_ms_min: u64,
    election_ms_max: u64,
    snapshot_entries: u64,
    log_bytes: u64,
    keep_entries: u64,
    compare_interval_ms: u64,
    batch_delay_ms: u64,
    avoid_leadership: bool,
    auto_raise_level: bool,
}

#[derive(Serialize)]
struct Storage {
    erase_within_ms: Option<u64>,
}

#[derive(Serialize)]
struct Status {
    late_after_ms: u64,
}

impl From<Config> for Checked {
    fn from(config: Config) -> Self {
        let warnings = config.warnings();
        let limits = config.limits;
        let raft = config.raft;
        let peers = config.peers.into_iter();
        Self {
            warnings,
            tls: TlsSettings::new(config.tls, config.node_id),
            access: config.access.into(),
            backup: config.backup.map(BackupSettings::from),
            node_id: config.node_id,
            data_dir: config.data_dir,
            public: config.public.to_string(),
            peer: config.peer.to_string(),
            http: config.http.to_string(),
            allow_plaintext: config.allow_plaintext,
            peers: peers
                .map(|peer| Peer {
                    node_id: peer.node_id,
                    peer: peer.peer,
                    public: peer.public,
                })
                .collect(),
            limits: Limits {
                connections: limits.connections,
                streams_per_connection: limits.streams_per_connection,
                memory_bytes: limits.memory_bytes,
                disk_free_bytes: limits.disk_free_bytes,
                proposal_bytes: limits.proposal_bytes,
                cache_bytes: limits.cache_bytes,
                dead_letters: limits.dead_letters,
                threads: limits.threads,
            },
            raft: Raft {
                heartbeat_ms: raft.heartbeat_ms,
                election_ms_min: raft.election_ms_min,
                election_ms_max: raft.election_ms_max,
                snapshot_entries: raft.snapshot_entries,
                log_bytes: raft.log_bytes,
                keep_entries: raft.keep_entries,
                compare_interval_ms: raft.compare_interval_ms,
                batch_delay_ms: raft.batch_delay_ms,
                avoid_leadership: raft.avoid_leadership,
                auto_raise_level: raft.auto_raise_level,
            },
            storage: Storage {
                erase_within_ms: config.storage.erase_within_ms,
            },
            status: Status {
                late_after_ms: config.status.late_after_ms,
            },
        }
    }
}

impl Card for Checked {
    fn properties(&self) -> Vec<(&'static str, String)> {
        let peer = |peer: &Peer| {
            format!(
                "node {}: peer {}, public {}",
                peer.node_id, peer.peer, peer.public
            )
        };
        let limits = &self.limits;
        let raft = &self.raft;
        let mut properties = vec![
            ("node_id", self.node_id.to_string()),
            ("data_dir", self.data_dir.display().to_string()),
            ("public", self.public.clone()),
            ("peer", self.peer.clone()),
            ("http", self.http.clone()),
            (
                "plaintext",
                if self.allow_plaintext {
                    "allowed on non-loopback addresses".to_owned()
                } else {
                    String::new()
                },
            ),
            (
                "peers",
                self.peers.iter().map(peer).collect::<Vec<_>>().join("\n"),
            ),
            (
                "limits",
                format!(
                    "{} connections of {} streams, memory {}, free disk {}, proposals {}, cache {}, {} dead letters",
                    limits.connections,
                    limits.streams_per_connection,
                    bytes(limits.memory_bytes),
                    bytes(limits.disk_free_bytes),
                    bytes(limits.proposal_bytes),
                    bytes(limits.cache_bytes),
                    limits.dead_letters,
                ),
            ),
            (
                "threads",
                limits.threads.map_or_else(
                    || "by the number of cores".to_owned(),
                    |count| count.to_string(),
                ),
            ),
            (
                "raft",
                format!(
                    "heartbeat {} ms, election {} to {} ms, snapshot every {} entries and {} of log, {} entries kept \
                     behind it, {}",
                    raft.heartbeat_ms,
                    raft.election_ms_min,
                    raft.election_ms_max,
                    raft.snapshot_entries,
                    bytes(raft.log_bytes),
                    raft.keep_entries,
                    match raft.compare_interval_ms {
                        0 => "states not compared".to_owned(),
                        ms => format!("states compared every {}", crate::views::span(ms)),
                    }
                ),
            ),
        ];
        if let Some(ms) = self.storage.erase_within_ms {
            let text = format!("dropped contents erased within {}", crate::views::span(ms));
            properties.push(("storage", text));
        }
        let late_after = crate::views::span(self.status.late_after_ms);
        properties.push(("status", format!("messages are late after {late_after}")));
        properties.extend(self.tls.properties());
        properties.push(("access", self.access.text()));
        properties.extend(self.backup.iter().map(|backup| ("backup", backup.text())));
        properties.push(("warnings", self.warnings.join("\n")));
        properties
    }
}
