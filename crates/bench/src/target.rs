//! The cluster under test: either three nodes that the benchmark starts, or an existing cluster.

use std::convert::Infallible;

use anyhow::{Context, Result};
use ordo_cli_support::args::Global;
use ordo_cli_support::nodes::{LocalNodesOptions, Nodes};
use ordo_client::{Admin, Cluster};
use ordo_wire::limits::METRICS_CACHED_FOR;

use super::backups::TempBackupRepository;
use super::counters::{MetricsScraper, NodeCounterValues};
use super::identities::RoleClients;
use super::kills::kill_leaders;
use super::latency::Latencies;
use super::progress::BenchProgress;
use super::scenario::BenchScenario;
use super::stages::delete_interfaces;
use super::usage::{MachineUsage, Processes};
use super::workload::BenchWorkload;

/// The cluster under test, with its node processes and backup repository if the benchmark owns them.
pub struct BenchCluster {
    cluster: Cluster,
    admin: Admin,
    /// The nodes that the benchmark starts; `None` with `--existing`.
    nodes: Option<Nodes>,
    /// The repository for `--backup`. Declared after `nodes`, so that it is removed only after the nodes have exited.
    backups: Option<TempBackupRepository>,
}

/// Measures a cluster's resource usage, from `/proc` and the nodes' metrics.
pub struct Meter {
    processes: Processes,
    counters: MetricsScraper,
}

/// Resource usage and node counters, either as totals so far or as the difference over an interval.
pub struct MeterReading {
    pub usage: MachineUsage,
    pub counts: NodeCounterValues,
}

impl BenchCluster {
    /// Creates a client for the existing cluster, or configures three new nodes without starting them.
    pub fn new(global: &Global, scenario: &BenchScenario, secure: bool) -> Result<Self> {
        let within = scenario.data_dir.as_deref();
        let backups = scenario
            .backup
            .then(|| TempBackupRepository::create(within));
        let backups = backups.transpose()?;
        let setup = LocalNodesOptions {
            parent_directory: scenario.data_dir.clone(),
            program: scenario.ordo.clone(),
            secure,
            tables: backups
                .as_ref()
                .map(TempBackupRepository::config_table)
                .unwrap_or_default(),
            ..LocalNodesOptions::default()
        };
        let nodes = (!scenario.existing).then(|| Nodes::configure(setup));
        let nodes = nodes.transpose().context("preparing three nodes")?;
        let cluster = match &nodes {
            Some(nodes) => nodes.connect()?,
            None => global.connect()?,
        };
        let admin = cluster.admin().timeout(global.call_timeout());
        Ok(Self {
            admin: admin.on_behalf_of(&global.actor, &global.why),
            cluster,
            nodes,
            backups,
        })
    }

    /// Starts the nodes. Does nothing with `--existing`.
    pub async fn start(&mut self) -> Result<()> {
        if let Some(nodes) = &mut self.nodes {
            nodes.start_all(&self.cluster).await?;
        }
        Ok(())
    }

    /// Kills the leader `times` times; see [`kill_leaders`]. Stays pending forever with `--existing`.
    pub async fn kill_leaders(
        &mut self,
        progress: &BenchProgress,
        times: u32,
        standstills: &mut Latencies,
    ) -> Result<Infallible> {
        match &mut self.nodes {
            Some(nodes) => kill_leaders(nodes, &self.cluster, progress, times, standstills).await,
            None => std::future::pending().await,
        }
    }

    /// Returns the clients for the producer, worker and consumer roles. On a secure cluster each has its own token. The
    /// workload's interfaces must already exist.
    pub async fn identities(
        &self,
        workload: &BenchWorkload,
        scenario: &BenchScenario,
    ) -> Result<RoleClients> {
        if let Some(nodes) = &self.nodes
            && let Some(security) = nodes.security()
        {
            return RoleClients::create(nodes, security, &self.admin, workload, scenario).await;
        }
        Ok(RoleClients::shared(&self.cluster, scenario.stages))
    }

    /// Returns a description of the failure if `--backup` was given and the backups did not work.
    pub async fn backup_problem(&self) -> Result<Option<String>> {
        match &self.backups {
            Some(backups) => backups.problem(&self.admin).await,
            None => Ok(None),
        }
    }

    pub fn admin(&self) -> &Admin {
        &self.admin
    }

    /// Creates a meter for the nodes' processes and metrics endpoints.
    pub fn meter(&self, scenario: &BenchScenario) -> Result<Meter> {
        let (pids, pages) = match &self.nodes {
            // A killed node loses its counters, so the nodes are not measured with `--kills`.
            Some(_) if scenario.kills > 0 => (Vec::new(), Vec::new()),
            Some(nodes) => (nodes.pids(), nodes.http_addresses()),
            None => (scenario.pids.clone(), scenario.metrics.clone()),
        };
        Ok(Meter {
            processes: Processes::find(&pids)?,
            counters: MetricsScraper::at(&pages)?,
        })
    }

    /// Stops the benchmark's own nodes, or deletes its interfaces from an existing cluster. Returns the problems that
    /// its own nodes logged, if any.
    pub async fn end(self, workload: &BenchWorkload) -> Result<String> {
        match self.nodes {
            Some(nodes) => {
                let last_words = nodes.recent_log_problems();
                nodes.end().await;
                Ok(last_words)
            }
            None => {
                let deleted = delete_interfaces(&self.admin, workload).await;
                deleted.with_context(|| {
                    format!(
                        "deleting the interfaces with the prefix {}",
                        workload.prefix()
                    )
                })?;
                Ok(String::new())
            }
        }
    }
}

impl Meter {
    /// Reads the resource usage and node counters at the start of a benchmark step. The metrics are scraped first, so
    /// that the cost of scraping is not charged to the step.
    pub async fn begin(&self) -> Result<MeterReading> {
        let counts = self.counters.read().await?;
        // Wait for the nodes' cached metrics page to expire. Otherwise a short benchmark step would read the same page
        // at its end, and appear to cost nothing.
        tokio::time::sleep(METRICS_CACHED_FOR).await;
        Ok(MeterReading {
            usage: self.processes.usage()?,
            counts,
        })
    }

    /// Reads the resource usage and node counters at the end of a benchmark step, and returns the difference from
    /// `begin`.
    pub async fn end(&self, begin: &MeterReading) -> Result<MeterReading> {
        let usage = self.processes.usage()?;
        let counts = self.counters.read().await?;
        Ok(MeterReading {
            usage: usage.since(&begin.usage),
            counts: counts.since(&begin.counts),
        })
    }
}
