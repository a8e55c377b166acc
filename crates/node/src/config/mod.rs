//! A node's configuration. In increasing precedence, the sources are a TOML file, the environment (`ORDO_SECTION__KEY`)
//! and flags.
//!
//! Every value has an allowed range. All invalid values are reported together, each with its source and the allowed
//! values.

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
pub(crate) use key_set::{KeySet, SignatureVerdict};
pub use oidc::OidcConfig;
pub use ordo_server::config::{ConfigErrors, InvalidSetting};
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

/// The configuration of `ordo serve`. [`Config::load`] returns only valid configurations.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// This node's id in the cluster, at least 1.
    pub node_id: u64,
    /// The node's data directory, which contains `IDENTITY`, `LOCK`, `log/`, `state/` and `snapshots/`.
    pub data_dir: PathBuf,
    /// Address that clients connect to (gRPC).
    pub public: SocketAddr,
    /// Address that the other nodes connect to (gRPC).
    pub peer: SocketAddr,
    /// Address of the health and metrics endpoints (HTTP/1).
    pub http: SocketAddr,
    /// Whether unencrypted connections are allowed on addresses other than loopback.
    pub allow_plaintext: bool,
    /// The cluster's initial members, including this node. `ordo cluster init` uses this list.
    pub peers: Vec<PeerConfig>,
    /// Limits on memory, disk and connections.
    pub limits: NodeLimits,
    /// Consensus timing and log compaction.
    pub raft: RaftTiming,
    /// How long dropped message contents may remain on disk.
    pub storage: StorageConfig,
    /// The thresholds at which `ordo status` reports a problem.
    pub status: StatusConfig,
    /// TLS settings for the public, peer and HTTP ports.
    pub tls: TlsConfig,
    /// Access control on the client port.
    pub access: AccessConfig,
    /// Scheduled backups and the log archive; `None` if backups are not configured.
    pub backup: Option<BackupConfig>,
    /// Where this configuration was loaded from. Set by [`Config::load`], so that a running node can reload the
    /// configuration and check that it could restart.
    pub source: Option<NodeConfigSource>,
}

/// The file and the flags from which a configuration was loaded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeConfigSource {
    pub(crate) file: Option<PathBuf>,
    /// True if the configuration came from a pipe or another special file, which may not be readable a second time.
    pub(crate) is_pipe: bool,
    pub(crate) overrides: Overrides,
}

/// One member of the cluster, as listed in `[[peers]]`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct PeerConfig {
    /// The member's node id.
    pub node_id: u64,
    /// The address at which other nodes reach this member, as `host:port`.
    pub peer: String,
    /// The address at which clients reach this member, as `host:port`.
    pub public: String,
}

/// Limits on the connections, memory, disk space and threads that a node uses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeLimits {
    /// Maximum number of concurrent client connections. The effective limit is lower if there are not enough file
    /// descriptors. In total, the node serves up to twice as many calls and streams.
    ///
    /// A connection buffers at most 2 MiB of unread input. A stream buffers at most 2.25 MiB, or three payloads, for a
    /// client that does not read.
    pub connections: u32,
    /// Maximum number of concurrent gRPC streams and calls on one connection.
    pub streams_per_connection: u32,
    /// Process memory, in bytes, above which ingest is refused. A snapshot from the leader must also fit within this
    /// limit.
    pub memory_bytes: u64,
    /// Disk space, in bytes, that ingest must leave free in addition to the node's reserve for compactions. A snapshot
    /// from the leader must leave half of this amount free.
    pub disk_free_bytes: u64,
    /// Maximum total size of the commands that are proposed but not yet applied, in bytes.
    pub proposal_bytes: u64,
    /// Size of the leader's in-memory cache of recent payloads, in bytes.
    pub cache_bytes: u64,
    /// Maximum number of dead letters across all interfaces. Near this limit, ingest is refused on the interfaces with
    /// the most dead letters.
    pub dead_letters: u64,
    /// Number of threads for connections and consensus in `ordo serve`. `None` selects a default that depends on the
    /// number of cores.
    pub threads: Option<u32>,
}

/// Consensus timing and log compaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftTiming {
    /// Interval between two heartbeats, in milliseconds.
    pub heartbeat_ms: u64,
    /// The shortest election timeout, in milliseconds.
    pub election_ms_min: u64,
    /// The longest election timeout, which is also the leader's lease, in milliseconds. An election starts this long
    /// after the leader's process dies, or one election timeout later if the leader only stops responding.
    pub election_ms_max: u64,
    /// Maximum number of log entries between two snapshots. Some nodes take their snapshots sooner, so that not all
    /// nodes do so at once.
    pub snapshot_entries: u64,
    /// Total size of the log files, in bytes, that also triggers a snapshot. The log is then truncated up to that
    /// snapshot.
    pub log_bytes: u64,
    /// Number of log entries before a snapshot that are retained, so that a slightly lagging follower does not need the
    /// snapshot.
    pub keep_entries: u64,
    /// Interval between two comparisons of the replicas' states, in milliseconds. With 0, this node takes part in no
    /// comparison.
    pub compare_interval_ms: u64,
    /// How long the leader batches entries for a follower that is not needed for the quorum, in milliseconds. With 0,
    /// every follower gets each entry immediately.
    pub batch_delay_ms: u64,
    /// Whether this voter transfers leadership to a healthy voter without this setting. If there is no such voter, this
    /// node remains the leader.
    pub avoid_leadership: bool,
    /// Whether this node agrees to raising the feature level once every member has supported a higher one for 24 hours.
    pub auto_raise_level: bool,
}

/// The `[storage]` section: how long dropped message contents may remain on disk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StorageConfig {
    /// Time within which dropped contents are erased from the log, the table files and the snapshots, in milliseconds.
    /// If `None`, they remain until their space is needed.
    pub erase_within_ms: Option<u64>,
}

/// The `[status]` section: the thresholds at which `ordo status` reports a problem.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StatusConfig {
    /// Time after which the status reports a waiting message as stuck or late, in milliseconds.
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
    /// Checks that `erase_within_ms` leaves time for archiving. Only the leader archives the log, so a follower must be
    /// able to wait for the leader's next upload before it erases entries.
    fn check(&self, backup: &BackupConfig, problems: &mut Vec<InvalidSetting>) {
        let interval = backup.archive_interval_ms;
        if let Some(ms) = self.erase_within_ms.filter(|ms| *ms < 4 * interval) {
            problems.push(InvalidSetting::new(
                "storage.erase_within_ms",
                ms.to_string(),
                format!("at least 4 times backup.archive_interval_ms ({interval})"),
            ));
        }
    }
}

/// Returns the default limit on dead letters for a memory limit. Each takes under 90 bytes, so together they use about
/// a third of the memory at most.
const fn dead_letters_for(memory_bytes: u64) -> u64 {
    memory_bytes / 256
}

impl Default for NodeLimits {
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

impl NodeLimits {
    /// Returns true if the limit on dead letters equals the default that is derived from `memory_bytes`.
    pub(crate) const fn has_default_dead_letters(&self) -> bool {
        self.dead_letters == dead_letters_for(self.memory_bytes)
    }

    /// Returns the default limits for a process with `available` bytes of memory. A quarter is left for the operating
    /// system, and for the memory that a node still allocates after it has begun to refuse ingest.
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
        // openraft's default election timeout of 150 to 300 ms is too tight for three busy nodes on two cores. With the
        // values below, a killed leader is replaced after 0.7 s, and an unresponsive one after 1.0 to 1.2 s.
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
            auto_raise_level: true,
        }
    }
}

/// Configuration values from command-line flags, which override the file and the environment.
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
    /// Loads the configuration from the file (if one is named), the process's environment and the flags.
    ///
    /// An `ORDO_` variable is used only if it names a known top-level key or contains a double underscore. Any other
    /// variable may belong to another program.
    ///
    /// # Errors
    /// Lists every invalid value, with its source and the allowed values.
    pub fn load(file: Option<&Path>, overrides: &Overrides) -> Result<Self, ConfigErrors> {
        // Skip variables that are not valid Unicode, which cannot be Ordo settings.
        let env = std::env::vars_os().filter_map(|(name, value)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        });
        #[cfg(target_os = "linux")]
        let limits = NodeLimits::for_memory(host_memory::bytes());
        #[cfg(not(target_os = "linux"))]
        let limits = NodeLimits::for_memory(None);
        let mut config = Self::load_over(&limits, file, env, overrides)?;
        config.source = Some(NodeConfigSource {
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
        Self::load_over(&NodeLimits::default(), file, env, overrides)
    }

    fn load_over(
        default_limits: &NodeLimits,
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

    /// Returns the default configuration for a single node on free loopback ports, for tests and demonstrations.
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
            limits: NodeLimits::default(),
            raft: RaftTiming::default(),
            storage: StorageConfig::default(),
            status: StatusConfig::default(),
            tls: TlsConfig::default(),
            access: AccessConfig::default(),
            backup: None,
            source: None,
        }
    }

    /// Checks that the values are consistent with each other. [`Config::load`] already does this.
    ///
    /// # Errors
    /// Lists every invalid combination, with the allowed values.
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

    /// Reads the certificates, keys, the first admin's token and the credentials for backups, as a node does when it
    /// starts.
    ///
    /// # Errors
    /// Lists every unusable file under its configuration key. Also fails if the first admin would be unable to
    /// authenticate.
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

    /// Returns the paths of all certificate, key and credential files that the configuration names.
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

    /// Returns human-readable warnings about settings that are valid but unsafe. A node logs them when it starts.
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
            ("backup.to", self.temporary_backup_dir()),
        ] {
            warnings.extend(path.map(|path| format!(
                "{key} is {path:?}, a temporary directory that the system empties; choose one outside /tmp and /var/tmp"
            )));
        }
        if !self.public.ip().is_loopback() && self.access.mode == AccessMode::Log {
            warnings.push(format!(
                "access.mode is \"log\": whoever can connect to the public port {} can read and change all messages",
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

    fn check_addresses(&self, problems: &mut Vec<InvalidSetting>) {
        for port in Port::ALL {
            if self.exposes_plaintext(port) && !self.allow_plaintext {
                let key = port.name();
                let allowed = format!(
                    "a loopback address, or allow_plaintext = true on a trusted network, or any address with a \
                     certificate and tls.{key}.mode = \"required\""
                );
                problems.push(InvalidSetting::new(
                    key,
                    self.address(port).to_string(),
                    allowed,
                ));
            }
        }
        let listeners = Port::ALL.map(|port| (port.name(), self.address(port)));
        for (i, (key, address)) in listeners.iter().enumerate() {
            let taken = listeners[..i].iter().any(|(_, other)| other == address);
            if address.port() != 0 && taken {
                let allowed = "an address that no other listener uses";
                problems.push(InvalidSetting::new(*key, address.to_string(), allowed));
            }
        }
    }

    fn check_peers(&self, problems: &mut Vec<InvalidSetting>) {
        let mut seen = (BTreeSet::new(), BTreeSet::new());
        for (i, peer) in self.peers.iter().enumerate() {
            if !seen.0.insert(peer.node_id) {
                problems.push(InvalidSetting::new(
                    format!("peers[{i}].node_id"),
                    format!("{}, a duplicate", peer.node_id),
                    "distinct numbers",
                ));
            }
            if !seen.1.insert(peer.peer.as_str()) {
                problems.push(InvalidSetting::new(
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
            problems.push(InvalidSetting::new(
                "peers",
                format!("nodes {:?}", seen.0),
                allowed,
            ));
        }
    }

    /// Returns the address at which clients reach this node: the one in this node's `[[peers]]` entry, or else the
    /// listen address.
    #[must_use]
    pub fn public_address(&self) -> String {
        let own = self.peers.iter().find(|peer| peer.node_id == self.node_id);
        own.map_or_else(|| self.public.to_string(), |peer| peer.public.clone())
    }

    /// Returns the address at which other nodes reach this node: the one in this node's `[[peers]]` entry, or else the
    /// listen address. `None` if there is no entry, and the listen address has a wildcard IP or port 0.
    pub(crate) fn peer_address(&self) -> Option<String> {
        let own = self.peers.iter().find(|peer| peer.node_id == self.node_id);
        let is_vague = self.peer.ip().is_unspecified() || self.peer.port() == 0;
        let bound = (!is_vague).then(|| self.peer.to_string());
        own.map(|own| own.peer.clone()).or(bound)
    }
}

impl RaftTiming {
    fn check(&self, problems: &mut Vec<InvalidSetting>) {
        let min = self.election_ms_min;
        let max = self.election_ms_max;
        if min < 3 * self.heartbeat_ms {
            let allowed = format!("at least 3 times raft.heartbeat_ms ({})", self.heartbeat_ms);
            problems.push(InvalidSetting::new(
                "raft.election_ms_min",
                min.to_string(),
                allowed,
            ));
        }
        if (1..1_000).contains(&self.compare_interval_ms) {
            problems.push(InvalidSetting::new(
                "raft.compare_interval_ms",
                self.compare_interval_ms.to_string(),
                "at least 1000, or 0 to turn comparisons off",
            ));
        }
        if max <= min {
            let allowed = format!("more than raft.election_ms_min ({min})");
            problems.push(InvalidSetting::new(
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
