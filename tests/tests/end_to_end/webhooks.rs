//! Webhooks, with gateway processes, one node, and endpoints that verify every request with PyPI's `standardwebhooks`.
//!
//! A payload is the script of the responses to it: see `tests/peers/webhook_endpoint.py`.

mod deliveries;
mod security;
mod stages;

use crate::support::python::{python, start};
use ordo_client::{Admin, Message, Producer, proto};
use ordo_tests::clients::staged;
use ordo_tests::{Nodes, eventually, free_addresses, listening, ordo, signal};
use ordo_tls::issue::{Authority, CertificateSubject, valid_for};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tokio::process::{Child, Command};

const OLD: &str = "whsec_b2xkb2xkb2xkb2xkb2xkb2xkb2xkb2xk";
const NEW: &str = "whsec_bmV3bmV3bmV3bmV3bmV3bmV3bmV3bmV3";
/// Stands for what must reach no log, reason or metric.
const CANARY: &str = "CANARY";

struct World {
    nodes: Nodes,
    admin: Admin,
    producer: Producer,
    http: SocketAddr,
    https: SocketAddr,
    _endpoints: [Child; 2],
}

struct Gateway {
    process: Child,
    log: PathBuf,
    http: SocketAddr,
}

#[tokio::test]
#[ignore = "needs ORDO_TEST_PYTHON"]
async fn http_endpoints_are_receivers_and_stages() {
    let python = python();
    let world = World::start(&python).await;
    // The cases have their own interfaces and gateways.
    tokio::join!(
        Box::pin(
            deliveries::a_request_describes_its_message_and_keeps_its_id_until_an_edit_or_resend(
                &world
            )
        ),
        Box::pin(deliveries::five_rejections_in_a_row_hold_across_a_restart(
            &world
        )),
        Box::pin(deliveries::a_prefix_is_delivered_in_order_over_few_connections(&world)),
        Box::pin(deliveries::a_hold_names_the_request_under_way_and_a_cancel_ends_it(&world)),
        Box::pin(stages::a_response_replaces_routes_filters_defers_or_rejects(&world)),
        Box::pin(stages::a_wrong_url_and_five_rejections_suspend_a_stage(
            &world
        )),
        Box::pin(stages::only_what_the_endpoint_meant_replaces_a_payload(
            &world
        )),
        Box::pin(deliveries::by_default_only_the_applications_own_rejection_fails_at_once(&world)),
        Box::pin(
            deliveries::by_default_a_page_or_a_missing_route_delays_and_an_error_fails(&world)
        ),
        Box::pin(stages::by_default_a_bare_status_is_a_failed_attempt(&world)),
        Box::pin(security::secrets_rotate_without_a_restart(&world)),
        Box::pin(security::https_needs_a_trusted_endpoint_and_a_client_certificate(&world)),
        Box::pin(security::check_names_an_unusable_secret_without_showing_it(
            &world
        )),
    );
    deliveries::a_request_is_aborted_when_the_grant_may_have_ended(&world).await;
    for request in world.record().iter().filter(|it| it["closed"].is_null()) {
        assert_ne!(request["verified"], json!([]), "{request}");
    }
}

impl World {
    async fn start(python: &Path) -> Self {
        let nodes = Nodes::running(1, "").await.unwrap();
        let directory = nodes.directory();
        let day = || valid_for(Duration::from_secs(24 * 60 * 60));
        let (authority, ca) = Authority::create("webhooks", day()).unwrap();
        ca.write(directory, "ca").unwrap();
        let (_, other) = Authority::create("other", day()).unwrap();
        other.write(directory, "other").unwrap();
        for (name, subject) in [
            ("endpoint", CertificateSubject::node(1, &["127.0.0.1"])),
            ("gateway", CertificateSubject::client("gateway")),
        ] {
            let issued = authority.issue(&subject, day()).unwrap();
            issued.write(directory, name).unwrap();
        }
        std::fs::write(directory.join("secret"), OLD).unwrap();
        std::fs::write(directory.join("record"), "").unwrap();
        let path = |name| directory.join(name).to_str().unwrap().to_owned();
        let endpoint = |address: SocketAddr, tls: &[&str]| {
            let script = concat!(env!("CARGO_MANIFEST_DIR"), "/peers/webhook_endpoint.py");
            let port = address.port().to_string();
            let record = path("record");
            start(python, &[&[script, &port, &record, OLD, NEW], tls].concat())
        };
        let [http, https] = free_addresses(2)[..] else {
            unreachable!()
        };
        let files = ["endpoint.crt", "endpoint.key", "ca.crt"].map(path);
        let endpoints = [
            endpoint(http, &[]),
            endpoint(https, &files.each_ref().map(String::as_str)),
        ];
        for address in [http, https] {
            listening(address).await;
        }
        let cluster = nodes.cluster().unwrap();
        Self {
            admin: cluster.admin(),
            producer: cluster.producer().start().unwrap(),
            nodes,
            http,
            https,
            _endpoints: endpoints,
        }
    }

    /// The keys of a `[[send]]` or `[[stage]]` for the plaintext endpoint.
    fn endpoint(&self) -> String {
        format!(
            "url = 'http://{}/in?token={CANARY}'\nsecret_file = 'secret'\n",
            self.http
        )
    }

    /// A `[[send]]` for the plaintext endpoint.
    fn send_table(&self, interface: &str) -> String {
        format!("[[send]]\ninterface = '{interface}'\n{}", self.endpoint())
    }

    /// Writes a configuration. Returns `ordo gateway ARGS` with it, and its HTTP address.
    fn command(&self, args: &[&str], settings: &str) -> (Command, SocketAddr) {
        let directory = self.nodes.directory();
        let http = free_addresses(1)[0];
        let text = format!(
            "cluster = ['{}']\nhttp = '{http}'\n{settings}\n[outbound]\npause_ms_min = 10\npause_ms_max = 100\n",
            self.nodes.addresses()
        );
        let config = directory.join(format!("gateway-{}.toml", http.port()));
        std::fs::write(&config, text).unwrap();
        let mut command = Command::new(ordo());
        command
            .arg("gateway")
            .args(args)
            .arg("--config")
            .arg(config);
        // The tests' CA stands in for the system's.
        command.env("SSL_CERT_FILE", directory.join("ca.crt"));
        command
            .current_dir(directory)
            .stdin(Stdio::null())
            .kill_on_drop(true);
        (command, http)
    }

    fn gateway(&self, settings: &str) -> Gateway {
        let (mut command, http) = self.command(&[], settings);
        let log = self
            .nodes
            .directory()
            .join(format!("gateway-{}.log", http.port()));
        let file = std::fs::File::create(&log).unwrap();
        command.stdout(file.try_clone().unwrap()).stderr(file);
        let process = command.spawn().unwrap();
        Gateway { process, log, http }
    }

    /// Creates an interface without the circuit breaker, so that a message's own responses decide whether it fails.
    async fn create(&self, interface: &str, stages: &[&str]) {
        let config = proto::InterfaceConfig {
            breaker_failures: Some(0),
            keep_payload_hours: 1,
            ..staged(stages)
        };
        self.admin
            .create_interface(interface, config)
            .await
            .unwrap();
    }

    async fn send(&self, interface: &str, script: Value) {
        let message = Message::new(script.to_string());
        self.producer.send(interface, message).await.unwrap();
    }

    /// Sends one message for each status.
    async fn send_statuses(&self, interface: &str, statuses: &[u16]) {
        for status in statuses {
            self.send(interface, json!([{ "status": status }])).await;
        }
    }

    fn record(&self) -> Vec<Value> {
        let text = std::fs::read_to_string(self.nodes.directory().join("record")).unwrap();
        let lines = text.split_inclusive('\n').filter(|it| it.ends_with('\n'));
        lines.map(|it| serde_json::from_str(it).unwrap()).collect()
    }

    fn requests(&self, interface: &str) -> Vec<Value> {
        let all = self.record().into_iter();
        all.filter(|it| it["ordo-interface"] == interface).collect()
    }

    /// Waits until the interface's first destination meets a condition.
    async fn destination(
        &self,
        interface: &str,
        what: &str,
        condition: impl Fn(&proto::DestinationState) -> bool,
    ) -> proto::DestinationState {
        eventually(&format!("{interface}: {what}"), async || {
            let state = self.admin.get_interface(interface).await.unwrap();
            state.destinations.into_iter().next().filter(&condition)
        })
        .await
    }

    async fn delivered(&self, interface: &str, through: u64) {
        let what = format!("checkpoint {through}");
        self.destination(interface, &what, |it| it.checkpoint == through)
            .await;
    }

    /// Sequences and reasons of the dead letters.
    async fn dead_letters(&self, interface: &str) -> Vec<(u64, String)> {
        let page = self.admin.list_dead_letters(interface, 0, 0).await.unwrap();
        let dead_letters = page.dead_letters.into_iter();
        dead_letters.map(|it| (it.sequence, it.reason)).collect()
    }
}

impl Gateway {
    async fn metrics(&self) -> String {
        eventually("the gateway's metrics", async || {
            ordo_tests::get(self.http, "/metrics").await.ok()
        })
        .await
    }

    /// Stops it with SIGTERM, and checks that it has disclosed nothing.
    async fn stop(mut self) {
        let metrics = self.metrics().await;
        signal(self.process.id().unwrap(), "TERM").unwrap();
        let status = eventually("the gateway to stop", async || {
            self.process.try_wait().unwrap()
        })
        .await;
        let said = std::fs::read_to_string(&self.log).unwrap() + &metrics;
        assert!(status.success(), "{said}");
        for secret in [CANARY, &OLD[6..], &NEW[6..]] {
            assert!(!said.contains(secret), "{said}");
        }
    }
}

impl Drop for Gateway {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("{}", std::fs::read_to_string(&self.log).unwrap_or_default());
        }
    }
}

/// One header of each request.
fn column<'a>(requests: &'a [Value], name: &str) -> Vec<&'a str> {
    let values = requests.iter().map(|request| request[name].as_str());
    values.map(Option::unwrap_or_default).collect()
}
