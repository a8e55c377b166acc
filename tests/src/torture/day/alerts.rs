//! A Prometheus that scrapes the site and evaluates the rules that Ordo ships, at the intervals that the manual asks for.

use crate::torture::until;
use crate::{PATIENCE, Process, free_addresses};
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs::File;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

const RULES: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../cluster/monitoring/alerts.yml"
);

pub struct Prometheus {
    address: SocketAddr,
    client: reqwest::Client,
    _process: Process,
}

impl Prometheus {
    /// Starts the server, and waits until it has scraped all nodes and gateways.
    pub async fn start(
        directory: &Path,
        nodes: &[SocketAddr],
        gateways: &[SocketAddr],
    ) -> Result<Self> {
        let job =
            |name, targets| json!({ "job_name": name, "static_configs": [{ "targets": targets }] });
        // JSON is YAML too.
        let config = json!({
            "global": { "scrape_interval": "15s", "evaluation_interval": "15s" },
            "rule_files": [RULES],
            "scrape_configs": [job("ordo", nodes), job("ordo-gateway", gateways)],
        });
        std::fs::write(directory.join("prometheus.yml"), config.to_string())?;
        let address = free_addresses(1)[0];
        let mut command = Command::new("prometheus");
        command
            .args([
                "--config.file=prometheus.yml",
                "--storage.tsdb.path=prometheus",
            ])
            .arg(format!("--web.listen-address={address}"))
            .current_dir(directory)
            .stderr(File::create(directory.join("prometheus.log"))?);
        let client = reqwest::Client::builder().tls_certs_only([]).no_proxy();
        let prometheus = Self {
            address,
            client: client.timeout(PATIENCE).build()?,
            _process: Process::spawn(&mut command).context("starting prometheus")?,
        };
        until("Prometheus to scrape every process", async || {
            let up = prometheus.query("up==1", "instance").await?;
            ensure!(
                up.len() == nodes.len() + gateways.len(),
                "it has scraped {up:?}"
            );
            Ok(())
        })
        .await?;
        Ok(prometheus)
    }

    /// The names of the alerts that fire.
    pub async fn firing(&self) -> Result<BTreeSet<String>> {
        self.query("ALERTS{alertstate='firing'}", "alertname").await
    }

    /// The names of the alerts that fire, or would fire if their causes lasted.
    pub async fn active(&self) -> Result<BTreeSet<String>> {
        self.query("ALERTS", "alertname").await
    }

    /// The values of a label in the result of a query.
    async fn query(&self, query: &str, label: &str) -> Result<BTreeSet<String>> {
        let url = format!("http://{}/api/v1/query?query={query}", self.address);
        let response = self.client.get(url).send().await?.error_for_status()?;
        let response: Value = serde_json::from_slice(&response.bytes().await?)?;
        let series = response["data"]["result"].as_array();
        let series = series.with_context(|| format!("Prometheus answered {response}"))?;
        let values = series
            .iter()
            .filter_map(|one| one["metric"][label].as_str());
        Ok(values.map(str::to_owned).collect())
    }
}
