//! The nodes' TLS and access control settings, and the clients that connect without TLS or an identity.

use std::collections::BTreeMap;

use ordo_client::proto;
use ordo_format::{Row, table};
use serde::Serialize;
use utoipa::ToSchema;

use super::Member;

const DAY_MS: i64 = 86_400_000;
const PORTS: [&str; 3] = ["public", "peer", "http"];

/// What one node reports.
#[derive(Debug, Serialize, ToSchema)]
pub struct NodeSecurity {
    /// Its `access.mode`.
    pub access_mode: String,
    /// Its ports.
    pub listeners: Vec<ListenerSecurity>,
    #[serde(skip)]
    node_id: u64,
    #[serde(skip)]
    clients: Vec<proto::InsecureClient>,
    #[serde(skip)]
    clients_omitted: u32,
}

/// The TLS settings of one port.
#[derive(Debug, Serialize, ToSchema)]
pub struct ListenerSecurity {
    /// `public`, `peer` or `http`.
    pub name: String,
    /// The port's TLS mode.
    pub tls_mode: String,
    /// Serial number of its certificate; empty without one.
    pub certificate_serial: String,
    /// When the certificate expires, in milliseconds since 1970; 0 without one.
    pub certificate_expires_at_ms: u64,
    /// Whole days until the certificate expires; negative once it has expired.
    pub certificate_expires_in_days: Option<i64>,
    /// When the CA certificate expires, in milliseconds since 1970; 0 without one.
    pub ca_expires_at_ms: u64,
    /// Whole days until the CA certificate expires; negative once it has expired.
    pub ca_expires_in_days: Option<i64>,
    /// Why the files could not be reloaded; empty if they could.
    pub reload_error: String,
}

/// Security findings, combined from the reports of all nodes.
#[derive(Debug, Default, Serialize, ToSchema)]
pub struct ClusterSecurity {
    /// Warnings about security modes that differ between nodes, as they do during a rolling change.
    pub warnings: Vec<String>,
    /// Recent clients without TLS or without an identity.
    pub insecure_clients: Vec<InsecureClient>,
    /// Number of insecure clients that are not listed in `insecure_clients`.
    pub insecure_clients_omitted: u64,
}

/// A client without TLS or without an identity.
#[derive(Debug, Serialize, ToSchema)]
pub struct InsecureClient {
    /// The client's address.
    pub address: String,
    /// True if it does not use TLS.
    pub plaintext: bool,
    /// The identity, such as `token:NAME` or `cert:NAME`.
    pub identity: String,
    /// Number of open connections.
    pub connections: u64,
    /// The nodes that have seen it.
    pub nodes: Vec<u64>,
}

impl NodeSecurity {
    pub(super) fn new(node_id: u64, wire: proto::NodeSecurity, now_ms: u64) -> Self {
        let days = |at_ms: u64| {
            let left_ms = at_ms.cast_signed().saturating_sub(now_ms.cast_signed());
            (at_ms > 0).then(|| left_ms.div_euclid(DAY_MS))
        };
        let listener = |wire: proto::ListenerSecurity| ListenerSecurity {
            name: wire.name,
            tls_mode: wire.tls_mode,
            certificate_serial: wire.certificate_serial,
            certificate_expires_at_ms: wire.certificate_expires_at_ms,
            certificate_expires_in_days: days(wire.certificate_expires_at_ms),
            ca_expires_at_ms: wire.ca_expires_at_ms,
            ca_expires_in_days: days(wire.ca_expires_at_ms),
            reload_error: wire.reload_error,
        };
        Self {
            access_mode: wire.access_mode,
            listeners: wire.listeners.into_iter().map(listener).collect(),
            node_id,
            clients: wire.insecure_clients,
            clients_omitted: wire.insecure_clients_omitted,
        }
    }

    fn tls_mode(&self, port: &str) -> &str {
        let listener = self.listeners.iter().find(|listener| listener.name == port);
        listener.map_or("off", |listener| &listener.tls_mode)
    }

    /// Formats the earliest certificate expiry among the node's ports. `days` selects which certificate.
    fn expiry(&self, days: fn(&ListenerSecurity) -> Option<i64>) -> String {
        match self.listeners.iter().filter_map(days).min() {
            None => "–".to_owned(),
            Some(days) if days < 0 => "EXPIRED".to_owned(),
            Some(1) => "in 1 day".to_owned(),
            Some(days) => format!("in {days} days"),
        }
    }
}

impl Row for &NodeSecurity {
    const HEADINGS: &'static [&'static str] = &[
        ">node",
        "access",
        "public tls",
        "peer tls",
        "http tls",
        "certificate expires",
        "ca expires",
    ];

    fn cells(&self) -> Vec<String> {
        let mut cells = vec![self.node_id.to_string(), self.access_mode.clone()];
        cells.extend(PORTS.map(|port| self.tls_mode(port).to_owned()));
        cells.push(self.expiry(|listener| listener.certificate_expires_in_days));
        cells.push(self.expiry(|listener| listener.ca_expires_in_days));
        cells
    }
}

impl ClusterSecurity {
    pub(super) fn new(members: &[Member]) -> Self {
        let nodes = reports(members);
        let access = difference("access.mode", &nodes, |node| &node.access_mode);
        let tls = PORTS.map(|port| {
            difference(&format!("tls.{port}.mode"), &nodes, |node| {
                node.tls_mode(port)
            })
        });
        let mut clients = BTreeMap::new();
        for node in &nodes {
            for client in &node.clients {
                let key = (&client.address, &client.identity, client.plaintext);
                let merged = clients.entry(key).or_insert_with(|| InsecureClient {
                    address: client.address.clone(),
                    plaintext: client.plaintext,
                    identity: client.identity.clone(),
                    connections: 0,
                    nodes: Vec::new(),
                });
                merged.connections += u64::from(client.connections);
                merged.nodes.push(node.node_id);
            }
        }
        Self {
            warnings: std::iter::once(access).chain(tls).flatten().collect(),
            insecure_clients: clients.into_values().collect(),
            insecure_clients_omitted: nodes
                .iter()
                .map(|node| u64::from(node.clients_omitted))
                .sum(),
        }
    }

    /// Formats the security paragraphs of the cluster status: each node's settings, insecure clients, and warnings.
    pub fn paragraphs(&self, members: &[Member]) -> Vec<String> {
        let nodes = reports(members);
        let mut paragraphs = Vec::new();
        if !nodes.is_empty() {
            paragraphs.push(table(&nodes));
        }
        if !self.insecure_clients.is_empty() {
            let omitted = match self.insecure_clients_omitted {
                0 => String::new(),
                count => format!("\nand {count} more"),
            };
            paragraphs.push(format!(
                "clients without TLS or without an identity in the last 5 minutes:\n{}{omitted}",
                table(&self.insecure_clients)
            ));
        }
        if !self.warnings.is_empty() {
            paragraphs.push(format!("warning: {}", self.warnings.join("\nwarning: ")));
        }
        paragraphs
    }
}

impl Row for InsecureClient {
    const HEADINGS: &'static [&'static str] = &[
        "client",
        "transport",
        "identity",
        ">open connections",
        "nodes",
    ];

    fn cells(&self) -> Vec<String> {
        let nodes: Vec<String> = self.nodes.iter().map(u64::to_string).collect();
        vec![
            self.address.clone(),
            if self.plaintext { "plaintext" } else { "TLS" }.to_owned(),
            if self.identity.is_empty() {
                "none"
            } else {
                &self.identity
            }
            .to_owned(),
            self.connections.to_string(),
            nodes.join(", "),
        ]
    }
}

fn reports(members: &[Member]) -> Vec<&NodeSecurity> {
    members
        .iter()
        .filter_map(|member| member.security.as_ref())
        .collect()
}

/// Describes a setting whose value differs between nodes. Returns `None` if all nodes agree.
fn difference(
    setting: &str,
    nodes: &[&NodeSecurity],
    mode: impl Fn(&NodeSecurity) -> &str,
) -> Option<String> {
    let first = mode(nodes.first()?);
    nodes.iter().any(|node| mode(node) != first).then(|| {
        let modes = nodes
            .iter()
            .map(|node| format!("{} on node {}", mode(node), node.node_id));
        format!(
            "{setting} differs between the nodes: {}",
            modes.collect::<Vec<_>>().join(", ")
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_shows_the_whole_days_until_its_first_certificate_expires() {
        let day_ms = DAY_MS.cast_unsigned();
        let listener = |name: &str, days: u64| proto::ListenerSecurity {
            name: name.to_owned(),
            tls_mode: "required".to_owned(),
            certificate_expires_at_ms: days * day_ms,
            ..Default::default()
        };
        let wire = proto::NodeSecurity {
            access_mode: "log".to_owned(),
            listeners: vec![listener("public", 30), listener("peer", 10)],
            ..Default::default()
        };
        let cells = |now_ms| (&NodeSecurity::new(1, wire.clone(), now_ms)).cells();
        assert_eq!(
            cells(1),
            ["1", "log", "required", "required", "off", "in 9 days", "–"]
        );
        assert_eq!(cells(10 * day_ms + 1)[5], "EXPIRED");
    }
}
