//! A node's configuration: a TOML file, then the environment (`ORDO_SECTION__KEY`), then flags.
//!
//! Every value has a range, and every wrong one is reported, with where it came from and what is allowed.

mod access;
mod backup;
#[cfg(target_os = "linux")]
mod host_memory;
mod key_set;
mod layers;
mod oidc;
mod read;
mod temporary;
mod tls;

pub use access::{AccessConfig, AccessMode};
pub use backup::BackupConfig;
pub(crate) use key_set::{KeySet, Verdict};
pub use oidc::OidcConfig;
pub use ordo_server::config::{ConfigErrors, Problem};
pub(crate) use temporary::is_private_tmp;
pub(crate) use tls::TlsFiles;
pub use tls::{Port, TlsConfig};

use ordo_server::config::{Layer, Reader};
use ordo_tls::Mode;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

const MIB: u64 = 1024 * 1024;
const MEMORY_BYTES_MIN: u64 = 64 * MIB;

/// Configuration of `ordo serve`. Always valid: a value of this type comes from [`Config::load`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// This node's number in the cluster, from 1.
    pub node_id: u64,
    /// The directory of IDENTITY, LOCK, log/, state/ and snapshots/.
    pub data_dir: PathBuf,
    /// Address that clients connect to (gRPC).
    pub public: SocketAddr,
    /// Address that the other nodes connect to (gRPC).
    pub peer: SocketAddr,
    /// Address of health and metrics (HTTP/1).
    pub http: SocketAddr,
    /// Confirms that plaintext beyond loopback is intended.
    pub allow_plaintext: bool,
    /// The first members, this node included; `ordo cluster init` takes them from here.
    pub peers: Vec<PeerConfig>,
    /// Limits on memory, disk and connections.
    pub limits: Limits,
    /// Consensus timing and log compaction.
    pub raft: RaftTiming,
    /// How long the files keep what the state has dropped.
    pub storage: StorageConfig,
    /// What the status counts as a problem.
    pub status: StatusConfig,
    /// TLS on the three ports.
    pub tls: TlsConfig,
    /// Access control on the client port.
    pub access: AccessConfig,
    /// Scheduled backups and the log archive, if there are any.
    pub backup: Option<BackupConfig>,
    /// Set by [`Config::load`], so that a node can check that it would start again.
    pub source: Option<Source>,
}

/// Where a configuration came from, besides the process's environment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Source {
    pub(crate) file: Option<PathBuf>,
    /// True if the file was not a regular one.
    pub(crate) is_pipe: bool,
    pub(crate) overrides: Overrides,
}

/// One member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct PeerConfig {
    /// Its number.
    pub node_id: u64,
    /// Address for the other nodes, `host:port`.
    pub peer: String,
    /// Address for clients, `host:port`.
    pub public: String,
}

/// Limits on what a node may use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Client connections at once; fewer where the limit of file descriptors does not allow so many. Twice as many
    /// calls and streams are served in all. One connection holds 2 MiB at most that nobody has read, and a stream 2.25
    /// MiB, or three payloads, that its client does not read.
    pub connections: u32,
    /// gRPC streams and calls at once on one connection.
    pub streams_per_connection: u32,
    /// Memory of the process above which ingest is refused, in bytes. A snapshot from the leader has to fit into it.
    pub memory_bytes: u64,
    /// Disk space that ingest has to leave free beyond the node's reserve, in bytes. A snapshot from the leader has to
    /// leave half of it.
    pub disk_free_bytes: u64,
    /// Commands proposed and not yet applied, in bytes.
    pub proposal_bytes: u64,
    /// Recent payloads that a leader keeps in memory, in bytes.
    pub cache_bytes: u64,
    /// Dead letters of all interfaces together. Near it the interfaces that have most are refused ingest.
    pub dead_letters: u64,
    /// Threads for connections and consensus in `ordo serve`. By default their number follows from that of the cores.
    pub threads: Option<u32>,
}

/// Consensus timing and log compaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftTiming {
    /// Interval between two heartbeats, in milliseconds.
    pub heartbeat_ms: u64,
    /// The shortest election time-out, in milliseconds.
    pub election_ms_min: u64,
    /// The longest election time-out and the leader's lease, in milliseconds. Another leader is chosen once this has
    /// passed after a leader's process died, or this and then an election time-out after it fell silent.
    pub election_ms_max: u64,
    /// Log entries after which a snapshot is taken at the latest. Some nodes take theirs sooner, so that not all do at
    /// once.
    pub snapshot_entries: u64,
    /// Size of the log's files, in bytes, at which a snapshot is taken as well; the log is then cut there.
    pub log_bytes: u64,
    /// Entries kept behind a snapshot, for followers that lag a little.
    pub keep_entries: u64,
    /// Interval between two comparisons of the replicas' states, in milliseconds; 0 if this node takes part in none.
    pub compare_interval_ms: u64,
    /// Time for which a leader gathers entries for a follower that the quorum does not need, in milliseconds; 0 if every
    /// follower gets each entry at once.
    pub batch_delay_ms: u64,
    /// This voter hands leadership to a healthy one without this setting, and leads only if there is none.
    pub avoid_leadership: bool,
}

/// How long the files keep what the state has dropped.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StorageConfig {
    /// Time within which dropped contents leave the log, the table files and the snapshots, in milliseconds. Without it
    /// they stay until their space is needed.
    pub erase_within_ms: Option<u64>,
}

/// What the status counts as a problem.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StatusConfig {
    /// Time after which a waiting message is stuck or late, in milliseconds.
    pub late_after_ms: u64,
}

impl Default for StatusConfig {
    fn default() -> Self {
        Self {
            late_after_ms: 300_000,
        }
    }
}

impl StorageConfig {
    /// A follower cannot have the log archived, so it has to be able to wait for the leader's next upload.
    fn check(&self, backup: &BackupConfig, problems: &mut Vec<Problem>) {
        let interval = backup.archive_interval_ms;
        if let Some(ms) = self.erase_within_ms.filter(|ms| *ms < 4 * interval) {
            problems.push(Problem::new(
                "storage.erase_within_ms",
                ms.to_string(),
                format!("at least 4 times backup.archive_interval_ms ({interval})"),
            ));
        }
    }
}

/// The default cap of dead letters: at under 90 bytes each they take at most a third of the memory.
const fn dead_letters_for(memory_bytes: u64) -> u64 {
    memory_bytes / 256
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            connections: 10_000,
            streams_per_connection: 1_024,
            memory_bytes: 3_072 * MIB,
            disk_free_bytes: 256 * MIB,
            proposal_bytes: 32 * MIB,
            cache_bytes: 64 * MIB,
            dead_letters: dead_letters_for(3_072 * MIB),
            threads: None,
        }
    }
}

impl Limits {
    /// Returns true if the cap of dead letters is the one that follows from the memory.
    pub(crate) const fn has_default_dead_letters(&self) -> bool {
        self.dead_letters == dead_letters_for(self.memory_bytes)
    }

    /// The defaults for a process that can have so many bytes of memory. A quarter stays for what a node takes after it
    /// has begun to refuse ingest, and for the system.
    fn for_memory(available: Option<u64>) -> Self {
        let default = Self::default();
        let share = available.map_or(u64::MAX, |bytes| bytes / 4 * 3 / MIB * MIB);
        let memory_bytes = share.clamp(MEMORY_BYTES_MIN, default.memory_bytes);
        Self {
            memory_bytes,
            dead_letters: dead_letters_for(memory_bytes),
            ..default
        }
    }
}

impl Default for RaftTiming {
    fn default() -> Self {
        // openraft's own 150 to 300 ms are too tight for three busy nodes on two cores. With these a killed leader is
        // replaced after 0.7 s, and one that fell silent after 1.0 to 1.2 s.
        Self {
            heartbeat_ms: 100,
            election_ms_min: 400,
            election_ms_max: 600,
            snapshot_entries: 50_000,
            log_bytes: 1_024 * MIB,
            keep_entries: 5_000,
            compare_interval_ms: 3_600_000,
            batch_delay_ms: 20,
            avoid_leadership: false,
        }
    }
}

/// Values from the command line; they win over the file and the environment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Overrides {
    /// See [`Config::node_id`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node_id: Option<u64>,
    /// See [`Config::data_dir`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub data_dir: Option<PathBuf>,
    /// See [`Config::public`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub public: Option<String>,
    /// See [`Config::peer`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub peer: Option<String>,
    /// See [`Config::http`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub http: Option<String>,
    /// See [`Config::allow_plaintext`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub allow_plaintext: Option<bool>,
}

impl Config {
    /// Reads the file (if one is named), the process's environment and the flags.
    ///
    /// Of the environment only known names count, and names with a double underscore, which can't belong to another
    /// program.
    ///
    /// # Errors
    /// Every wrong value, with its origin and the allowed values.
    pub fn load(file: Option<&Path>, overrides: &Overrides) -> Result<Self, ConfigErrors> {
        // Variables that aren't valid Unicode can't be ours.
        let env = std::env::vars_os().filter_map(|(name, value)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        });
        #[cfg(target_os = "linux")]
        let limits = Limits::for_memory(host_memory::bytes());
        #[cfg(not(target_os = "linux"))]
        let limits = Limits::for_memory(None);
        let mut config = Self::load_over(&limits, file, env, overrides)?;
        config.source = Some(Source {
            file: file.map(Path::to_owned),
            is_pipe: file.is_some_and(|path| !path.is_file()),
            overrides: overrides.clone(),
        });
        Ok(config)
    }

    /// Like [`Config::load`], with the environment passed in, and with defaults that do not depend on the machine.
    ///
    /// # Errors
    /// See [`Config::load`].
    pub fn load_with(
        file: Option<&Path>,
        env: impl Iterator<Item = (String, String)>,
        overrides: &Overrides,
    ) -> Result<Self, ConfigErrors> {
        Self::load_over(&Limits::default(), file, env, overrides)
    }

    fn load_over(
        default_limits: &Limits,
        file: Option<&Path>,
        env: impl Iterator<Item = (String, String)>,
        overrides: &Overrides,
    ) -> Result<Self, ConfigErrors> {
        let file = file.map(Layer::file).transpose()?;
        let given = [layers::environment(env), layers::flags(overrides)];
        let reader = Reader::new(file.into_iter().chain(given));
        let config = read::config(reader.root(), default_limits);
        let problems = reader.into_problems();
        match config {
            Some(config) if problems.is_empty() => config.check().map(|()| config),
            _ => Err(ConfigErrors(problems)),
        }
    }

    /// One node on loopback with free ports and the defaults, for tests and demonstrations.
    #[must_use]
    pub fn local(node_id: u64, data_dir: PathBuf) -> Self {
        let free = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        Self {
            node_id,
            data_dir,
            public: free,
            peer: free,
            http: free,
            allow_plaintext: false,
            peers: Vec::new(),
            limits: Limits::default(),
            raft: RaftTiming::default(),
            storage: StorageConfig::default(),
            status: StatusConfig::default(),
            tls: TlsConfig::default(),
            access: AccessConfig::default(),
            backup: None,
            source: None,
        }
    }

    /// Checks the relations between values; [`Config::load`] has done so already.
    ///
    /// # Errors
    /// Every wrong combination, with what is allowed.
    pub fn check(&self) -> Result<(), ConfigErrors> {
        let mut problems = Vec::new();
        self.check_addresses(&mut problems);
        self.check_peers(&mut problems);
        self.raft.check(&mut problems);
        self.tls.check(&self.peers, &mut problems);
        self.access.check(&mut problems);
        if let Some(backup) = &self.backup {
            backup.check(&self.data_dir, &mut problems);
            self.storage.check(backup, &mut problems);
        }
        if problems.is_empty() {
            Ok(())
        } else {
            Err(ConfigErrors(problems))
        }
    }

    /// Reads the certificates, keys, the first admin's token and the credentials for backups, as a node does when it starts.
    ///
    /// # Errors
    /// Every file that cannot be used, under its key, and a first admin who could not authenticate.
    pub fn check_files(&self) -> Result<(), ConfigErrors> {
        self.load_files().map(drop)
    }

    pub(crate) fn load_files(&self) -> Result<TlsFiles, ConfigErrors> {
        let mut problems = Vec::new();
        let files = self.tls.load(self.node_id, &self.peers, &mut problems);
        self.access.check_admin(&self.tls, &mut problems);
        problems.extend(self.access.oidc.as_ref().and_then(OidcConfig::check_files));
        if let Some(backup) = &self.backup {
            backup.check_files(&mut problems);
        }
        if problems.is_empty() {
            Ok(files)
        } else {
            Err(ConfigErrors(problems))
        }
    }

    /// The files that it names.
    pub(crate) fn files(&self) -> Vec<PathBuf> {
        let tls = Port::ALL.map(|port| self.tls.of(port));
        let mut files = vec![&self.access.admin_token_file];
        files.extend(
            tls.iter()
                .flat_map(|settings| [&settings.certificate, &settings.key, &settings.ca]),
        );
        if let Some(oidc) = &self.access.oidc {
            files.extend([&oidc.ca, &oidc.jwks_file]);
        }
        if let Some(backup) = &self.backup {
            let s3 = &backup.s3;
            files.extend([&backup.recipients_file, &s3.credentials_file, &s3.ca]);
        }
        files.into_iter().flatten().cloned().collect()
    }

    /// What is allowed but leaves the node unprotected, in sentences. A node logs them when it starts.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        for port in Port::ALL {
            let name = port.name();
            let address = self.address(port);
            if self.exposes_plaintext(port) {
                warnings.push(format!(
                    "allow_plaintext is set, and the {name} port {address} accepts unencrypted connections from other \
                     machines; set tls.{name}.mode = \"required\""
                ));
            }
            if self.tls.has_unused_ca(port) {
                warnings.push(format!(
                    "tls.{name}.ca has no effect, because tls.{name}.client_certificate is \"off\""
                ));
            }
        }
        warnings.extend(self.tls.warnings(self.node_id, &self.peers));
        let private_data = Some(&*self.data_dir).filter(|path| is_private_tmp(path));
        for (key, path) in [
            ("data_dir", private_data),
            ("backup.to", self.temporary_backups()),
        ] {
            warnings.extend(path.map(|path| format!(
                "{key} is {path:?}, a temporary directory that the system empties; choose one outside /tmp and /var/tmp"
            )));
        }
        if !self.public.ip().is_loopback() && self.access.mode != AccessMode::Required {
            warnings.push(format!(
                "access.mode is {:?}: whoever can connect to the public port {} can read and change all messages; set \
                 access.mode = \"required\"",
                self.access.mode.as_str(),
                self.public
            ));
        }
        warnings
    }

    const fn address(&self, port: Port) -> SocketAddr {
        match port {
            Port::Public => self.public,
            Port::Peer => self.peer,
            Port::Http => self.http,
        }
    }

    fn exposes_plaintext(&self, port: Port) -> bool {
        !self.address(port).ip().is_loopback() && self.tls.of(port).mode != Mode::Required
    }

    fn check_addresses(&self, problems: &mut Vec<Problem>) {
        for port in Port::ALL {
            if self.exposes_plaintext(port) && !self.allow_plaintext {
                let key = port.name();
                let allowed = format!(
                    "a loopback address, or allow_plaintext = true on a trusted network, or any address with a \
                     certificate and tls.{key}.mode = \"required\""
                );
                problems.push(Problem::new(key, self.address(port).to_string(), allowed));
            }
        }
        let listeners = Port::ALL.map(|port| (port.name(), self.address(port)));
        for (i, (key, address)) in listeners.iter().enumerate() {
            let taken = listeners[..i].iter().any(|(_, other)| other == address);
            if address.port() != 0 && taken {
                let allowed = "an address that no other listener uses";
                problems.push(Problem::new(*key, address.to_string(), allowed));
            }
        }
    }

    fn check_peers(&self, problems: &mut Vec<Problem>) {
        let mut seen = (BTreeSet::new(), BTreeSet::new());
        for (i, peer) in self.peers.iter().enumerate() {
            if !seen.0.insert(peer.node_id) {
                problems.push(Problem::new(
                    format!("peers[{i}].node_id"),
                    format!("{}, a duplicate", peer.node_id),
                    "distinct numbers",
                ));
            }
            if !seen.1.insert(peer.peer.as_str()) {
                problems.push(Problem::new(
                    format!("peers[{i}].peer"),
                    format!("{:?}, a duplicate", peer.peer),
                    "distinct addresses",
                ));
            }
        }
        if !self.peers.is_empty() && !seen.0.contains(&self.node_id) {
            let allowed = format!(
                "a list that includes this node (node_id = {})",
                self.node_id
            );
            problems.push(Problem::new(
                "peers",
                format!("nodes {:?}", seen.0),
                allowed,
            ));
        }
    }

    /// Address at which clients reach this node: its entry among the peers, else the address it listens on.
    #[must_use]
    pub fn public_address(&self) -> String {
        let own = self.peers.iter().find(|peer| peer.node_id == self.node_id);
        own.map_or_else(|| self.public.to_string(), |peer| peer.public.clone())
    }

    /// Address at which other nodes reach this one, in the same way. `None` if it listens on no particular address.
    pub(crate) fn peer_address(&self) -> Option<String> {
        let own = self.peers.iter().find(|peer| peer.node_id == self.node_id);
        let is_vague = self.peer.ip().is_unspecified() || self.peer.port() == 0;
        let bound = (!is_vague).then(|| self.peer.to_string());
        own.map(|own| own.peer.clone()).or(bound)
    }
}

impl RaftTiming {
    fn check(&self, problems: &mut Vec<Problem>) {
        let min = self.election_ms_min;
        let max = self.election_ms_max;
        if min < 3 * self.heartbeat_ms {
            let allowed = format!("at least 3 times raft.heartbeat_ms ({})", self.heartbeat_ms);
            problems.push(Problem::new(
                "raft.election_ms_min",
                min.to_string(),
                allowed,
            ));
        }
        if (1..1_000).contains(&self.compare_interval_ms) {
            problems.push(Problem::new(
                "raft.compare_interval_ms",
                self.compare_interval_ms.to_string(),
                "at least 1000, or 0 to turn comparisons off",
            ));
        }
        if max <= min {
            let allowed = format!("more than raft.election_ms_min ({min})");
            problems.push(Problem::new(
                "raft.election_ms_max",
                max.to_string(),
                allowed,
            ));
        }
    }

    /// The longest time a follower may take to notice that its leader is gone.
    #[must_use]
    pub fn takeover_max(&self) -> Duration {
        Duration::from_millis(2 * self.election_ms_max)
    }
}

#[cfg(test)]
mod tests;
