//! The `[tls]` section of a node's configuration with its per-port subsections, and the loading of the files that they
//! name.

use super::{InvalidSetting, PeerConfig};
use ordo_server::config::{Table, TlsKey, TlsTable, file_problem};
use ordo_tls::{
    Acceptor, Connector, LoadError, Mode, NODE_NAME_DEFAULT, Protocol, Reload, Settings, is_host,
    node_name,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// One of the three ports on which a node listens.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Port {
    /// The gRPC port for clients.
    Public,
    /// The gRPC port for the other nodes.
    Peer,
    /// The HTTP port for health checks and metrics.
    Http,
}

impl Port {
    /// All ports.
    pub const ALL: [Self; 3] = [Self::Public, Self::Peer, Self::Http];

    /// Returns the port's name in the configuration, the metrics and the status.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Public => "public",
            Self::Peer => "peer",
            Self::Http => "http",
        }
    }
}

/// The TLS settings of the three ports, with the defaults from `[tls]` applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsConfig {
    /// TLS settings for the client port.
    pub public: Settings,
    /// TLS settings for the peer port and for outgoing connections to other nodes. Client certificates are always
    /// required.
    pub peer: Settings,
    /// TLS settings for the health and metrics port.
    pub http: Settings,
    /// The pattern of the name that a member's peer certificate must have, in which `{id}` stands for the node id.
    pub node_name: String,
    /// Certificate names that override `node_name`, by node id. They come from `certificate_name` in `[[peers]]`.
    pub certificate_names: BTreeMap<u64, String>,
    /// The (port, key) pairs for which a port inherits a file from `[tls]`. An error message uses this to name the key
    /// that the operator actually wrote.
    inherited: BTreeSet<(Port, &'static str)>,
}

impl Default for TlsConfig {
    fn default() -> Self {
        Self {
            public: Settings::default(),
            peer: Settings::default(),
            http: Settings::default(),
            node_name: NODE_NAME_DEFAULT.to_owned(),
            certificate_names: BTreeMap::new(),
            inherited: BTreeSet::new(),
        }
    }
}

/// The TLS acceptors and the connector, built from the certificate files of the ports that use TLS.
#[derive(Debug, Default)]
pub(crate) struct TlsFiles {
    pub(crate) acceptors: BTreeMap<Port, Arc<Acceptor>>,
    /// The TLS connector for outgoing connections to other nodes; `None` if the peer port does not use TLS.
    pub(crate) connector: Option<Arc<Connector>>,
}

impl TlsConfig {
    /// Returns the TLS settings of a port.
    #[must_use]
    pub const fn of(&self, port: Port) -> &Settings {
        match port {
            Port::Public => &self.public,
            Port::Peer => &self.peer,
            Port::Http => &self.http,
        }
    }

    /// Returns the name that the peer certificate of the node `node_id` must have.
    #[must_use]
    pub fn name_of(&self, node_id: u64) -> String {
        let own = self.certificate_names.get(&node_id).cloned();
        own.unwrap_or_else(|| node_name(&self.node_name, node_id))
    }

    pub(super) fn read(mut table: Table<'_>, certificate_names: BTreeMap<u64, String>) -> Self {
        let shared = TlsTable::read(&mut table, &[TlsKey::Mode]);
        let mut config = Self {
            certificate_names,
            ..Self::default()
        };
        config.public = config.read_port(&mut table, Port::Public, &shared);
        config.peer = config.read_port(&mut table, Port::Peer, &shared);
        config.http = config.read_port(&mut table, Port::Http, &shared);
        let is_unused = |port: &Port| config.of(*port).certificate.is_none();
        if shared.lacks_certificate()
            && !table.has("certificate")
            && Port::ALL.iter().all(is_unused)
        {
            let allowed = "a PEM file with this node's certificate, or mode = \"off\"";
            table.invalid("certificate", "missing", allowed);
        }
        table.finish();
        config
    }

    fn read_port(&mut self, parent: &mut Table<'_>, port: Port, shared: &TlsTable) -> Settings {
        const KEYS: [TlsKey; 3] = [
            TlsKey::Mode,
            TlsKey::DeniedSerials,
            TlsKey::ClientCertificate,
        ];
        let (keys, client_certificate) = match port {
            Port::Public => (&KEYS[..], Mode::Optional),
            Port::Peer => (&KEYS[..2], Mode::Required),
            Port::Http => (&KEYS[..], Mode::Off),
        };
        let mut table = parent.table(port.name());
        let settings =
            TlsTable::read(&mut table, keys).listener(&table, shared, client_certificate);
        let files = ["certificate", "key", "ca"].into_iter();
        let inherited = files.filter(|file| parent.has(file) && !table.has(file));
        self.inherited.extend(inherited.map(|file| (port, file)));
        if port == Port::Peer {
            let allowed = "a DNS name with {id} for a node's number, such as \"ordo-node-{id}\"";
            let is_pattern = |name: &String| name.contains("{id}") && is_host(&node_name(name, 1));
            if let Some(name) = table.get_if("name", allowed, is_pattern) {
                self.node_name = name;
            }
            if settings.mode != Mode::Off && !parent.has("ca") && !table.has("ca") {
                let allowed = "a PEM file with the CA of the nodes' certificates: nodes always verify each other";
                table.invalid("ca", "missing", allowed);
            }
        }
        table.finish();
        settings
    }

    /// Checks that no two members share a certificate name, because either could then impersonate the other.
    pub(super) fn check(&self, peers: &[PeerConfig], problems: &mut Vec<InvalidSetting>) {
        for (i, peer) in peers.iter().enumerate() {
            let Some(name) = self.certificate_names.get(&peer.node_id) else {
                continue;
            };
            let mut others = peers.iter().filter(|other| other.node_id != peer.node_id);
            if let Some(other) =
                others.find(|other| self.name_of(other.node_id).eq_ignore_ascii_case(name))
            {
                problems.push(InvalidSetting::new(
                    format!("peers[{i}].certificate_name"),
                    format!("{name:?}, as for node {}", other.node_id),
                    "distinct names",
                ));
            }
        }
    }

    /// Returns true if a port's own subsection names a CA that has no effect, because the port does not ask for client
    /// certificates.
    pub(super) fn has_unused_ca(&self, port: Port) -> bool {
        let settings = self.of(port);
        let is_own = settings.ca.is_some() && !self.inherited.contains(&(port, "ca"));
        is_own && settings.mode != Mode::Off && settings.client_certificate == Mode::Off
    }

    /// Loads the certificates and keys of every port that uses TLS, for the node `node_id`. Errors are added to
    /// `problems`.
    pub(super) fn load(
        &self,
        node_id: u64,
        peers: &[PeerConfig],
        problems: &mut Vec<InvalidSetting>,
    ) -> TlsFiles {
        let mut files = TlsFiles::default();
        for port in Port::ALL {
            if self.of(port).mode == Mode::Off {
                continue;
            }
            if let Err(error) = self.load_port(port, node_id, peers, &mut files) {
                let problem = if self.inherited.contains(&(port, error.setting)) {
                    file_problem("tls", &error)
                } else {
                    file_problem(&format!("tls.{}", port.name()), &error)
                };
                if !problems.contains(&problem) {
                    problems.push(problem);
                }
            }
        }
        files
    }

    /// Returns human-readable reasons why some clients or nodes may reject this node's certificates. Reads the
    /// certificate files.
    pub(super) fn warnings(&self, node_id: u64, peers: &[PeerConfig]) -> BTreeSet<String> {
        let files = self.load(node_id, peers, &mut Vec::new());
        let acceptors = files.acceptors.values();
        acceptors
            .flat_map(|acceptor| acceptor.status().warnings)
            .collect()
    }

    fn load_port(
        &self,
        port: Port,
        node_id: u64,
        peers: &[PeerConfig],
        files: &mut TlsFiles,
    ) -> Result<(), LoadError> {
        let mut settings = self.of(port).clone();
        if port == Port::Public {
            let own = peers.iter().find(|peer| peer.node_id == node_id);
            settings.own_host = own.map(|peer| Connector::host_of(&peer.public).to_owned());
        }
        if port == Port::Peer {
            let names = self.certificate_names.values().chain([&self.node_name]);
            settings.node_names = names.cloned().collect();
            settings.own_name = Some(self.name_of(node_id));
            settings.is_alone = peers.iter().all(|peer| peer.node_id == node_id);
            settings.client_certificate = Mode::Required;
            files.connector = Some(Arc::new(Connector::new(settings.clone(), Protocol::Grpc)?));
        }
        let protocol = match port {
            Port::Public | Port::Peer => Protocol::Grpc,
            Port::Http => Protocol::Http,
        };
        let acceptor = Acceptor::new(settings, protocol)?;
        files.acceptors.insert(port, Arc::new(acceptor));
        Ok(())
    }
}
