//! TLS, identities, roles and the audit trail. Commands run as `cert:admin` unless they name other credentials.

mod bad_certificates;
mod canary;
mod commands;
mod deploy;
mod revocation;
mod third_party;
mod under_load;

use crate::support::shell::Shell;
use ordo_tests::{Nodes, eventually, free_addresses, listening};
use serde_json::Value;
use std::net::SocketAddr;
use tokio::process::Child;

/// Exit status of a command that is not authenticated, or denied.
const DENIED: i32 = 6;

/// A gateway process with the interface `HL7`.
struct Gateway {
    mllp: SocketAddr,
    http: SocketAddr,
    _process: Child,
}

impl Shell {
    async fn secure(count: usize) -> Self {
        let nodes = Nodes::secure(count).await.unwrap();
        Self { nodes }
    }

    /// Creates a token in the file `NAME.token`, with roles on all interfaces.
    async fn token(&self, name: &str, roles: &[&str]) {
        self.ok(&format!("ordo token create {name} --out {name}.token"))
            .await;
        for role in roles {
            self.ok(&format!("ordo access grant token:{name} {role} --all"))
                .await;
        }
    }

    /// Starts a gateway that logs to `gateway.log`, and serves HTTPS with `gateway.crt`. `more` continues its listener's
    /// table.
    async fn gateway(&self, more: &str) -> Gateway {
        self.token("gateway", &["producer", "consumer"]).await;
        let [mllp, http]: [SocketAddr; 2] = free_addresses(2).try_into().unwrap();
        let cluster = self.nodes.addresses();
        let cluster: Vec<_> = cluster.split(',').collect();
        let config = format!(
            "cluster = {cluster:?}\nhttp = '{http}'\nstate = 'gateway-state'\n\
             [credentials]\nca = 'ca.crt'\ntoken_file = 'gateway.token'\n\
             [http_tls]\ncertificate = 'gateway.crt'\nkey = 'gateway.key'\n\
             [[listen]]\naddress = '{mllp}'\ninterface = 'HL7'\n{more}"
        );
        self.write("gateway.toml", &config);
        self.ok("ordo gateway check --config gateway.toml").await;
        let _process = self.start("ordo gateway --config gateway.toml --log debug 2>gateway.log");
        listening(mllp).await;
        listening(http).await;
        Gateway {
            mllp,
            http,
            _process,
        }
    }

    /// Waits until a command succeeds and its JSON output meets a condition.
    async fn until_json(&self, line: &str, condition: impl Fn(&Value) -> bool) {
        eventually(line, async || {
            let (status, output, _) = self.run(&format!("{line} -o json")).await;
            (status == 0 && condition(&serde_json::from_str(&output).unwrap())).then_some(())
        })
        .await;
    }

    /// Waits until the first node has counted a failed handshake.
    async fn until_handshake_failed(&self, port: &str, cause: &str) {
        let port = format!("port={port:?}");
        let cause = format!("cause={cause:?}");
        eventually(
            &format!("a failed handshake with {port} {cause}"),
            async || {
                let name = "ordo_tls_handshake_failures_total";
                (self.nodes.metric(0, name, &[&port, &cause]).await > 0.0).then_some(())
            },
        )
        .await;
    }

    async fn audit_rows(&self) -> Vec<Value> {
        json_lines(&self.ok("ordo audit export").await)
    }
}

/// Parses the complete lines of a text.
fn json_lines(text: &str) -> Vec<Value> {
    let lines = text
        .split_inclusive('\n')
        .filter(|line| line.ends_with('\n'));
    lines
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

/// The elements of a JSON array.
fn items(array: &Value) -> &[Value] {
    array
        .as_array()
        .unwrap_or_else(|| panic!("no array: {array}"))
}

/// The ports of all nodes that answered `ordo cluster status`, each with the index of its node.
fn listeners(status: &Value) -> Vec<(usize, &Value)> {
    let nodes = items(&status["nodes"]).iter().enumerate();
    let ports =
        nodes.filter_map(|(place, node)| Some((place, node["security"]["listeners"].as_array()?)));
    ports
        .flat_map(|(place, ports)| ports.iter().map(move |port| (place, port)))
        .collect()
}

/// An `openssl s_client` command that verifies the server, and ends after the handshake.
fn s_client(address: SocketAddr, options: &str) -> String {
    format!(
        "openssl s_client -connect {address} -CAfile ca.crt -verify_ip 127.0.0.1 -verify_return_error -brief {options}"
    )
}

/// The control ids in the record of `hl7_lab.py`, without repeats.
fn control_ids(record: &str) -> Vec<String> {
    let orders = crate::support::python::recorded_orders(record);
    let mut ids: Vec<_> = orders
        .iter()
        .map(|order| ordo_tests::mllp::field(order, "MSH", 10))
        .collect();
    ids.dedup();
    ids
}
