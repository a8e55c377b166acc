//! The cluster that is measured: three nodes of our own, or one that runs already.

use std::convert::Infallible;

use anyhow::{Context, Result};
use ordo_cli_support::args::Global;
use ordo_cli_support::nodes::{Nodes, Setup};
use ordo_client::{Admin, Cluster};
use ordo_wire::limits::METRICS_CACHED_FOR;

use super::backups::Backups;
use super::counters::{Counters, Counts};
use super::identities::Identities;
use super::kills::kill_leaders;
use super::latency::Latencies;
use super::progress::Progress;
use super::scenario::Scenario;
use super::stages::delete_interfaces;
use super::usage::{Processes, Usage};
use super::workload::Workload;

/// A cluster, and how to see what it uses.
pub struct Target {
    cluster: Cluster,
    admin: Admin,
    /// `None` for a cluster that runs already.
    nodes: Option<Nodes>,
    /// Removed after the nodes have ended.
    backups: Option<Backups>,
}

/// Reads what a cluster uses.
pub struct Meter {
    processes: Processes,
    counters: Counters,
}

/// What was used and counted so far, or within a time.
pub struct Reading {
    pub usage: Usage,
    pub counts: Counts,
}

impl Target {
    /// Finds the cluster or configures one. Nothing is started yet.
    pub fn new(global: &Global, scenario: &Scenario, secure: bool) -> Result<Self> {
        let within = scenario.data_dir.as_deref();
        let backups = scenario.backup.then(|| Backups::create(within));
        let backups = backups.transpose()?;
        let setup = Setup {
            within: scenario.data_dir.clone(),
            program: scenario.ordo.clone(),
            secure,
            tables: backups.as_ref().map(Backups::table).unwrap_or_default(),
            ..Setup::default()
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

    /// Starts the nodes, if they are ours.
    pub async fn start(&mut self) -> Result<()> {
        if let Some(nodes) = &mut self.nodes {
            nodes.start_all(&self.cluster).await?;
        }
        Ok(())
    }

    /// Kills the leader so many times; see [`kill_leaders`].
    pub async fn kill_leaders(
        &mut self,
        progress: &Progress,
        times: u32,
        standstills: &mut Latencies,
    ) -> Result<Infallible> {
        match &mut self.nodes {
            Some(nodes) => kill_leaders(nodes, &self.cluster, progress, times, standstills).await,
            None => std::future::pending().await,
        }
    }

    /// Returns the clients for the workload, whose interfaces must exist. On secure nodes each has its own token.
    pub async fn identities(&self, workload: &Workload, scenario: &Scenario) -> Result<Identities> {
        if let Some(nodes) = &self.nodes
            && let Some(security) = nodes.security()
        {
            return Identities::create(nodes, security, &self.admin, workload, scenario).await;
        }
        Ok(Identities::shared(&self.cluster, scenario.stages))
    }

    /// Says what is wrong with the backups, if they were asked for and something is.
    pub async fn backup_problem(&self) -> Result<Option<String>> {
        match &self.backups {
            Some(backups) => backups.problem(&self.admin).await,
            None => Ok(None),
        }
    }

    pub fn admin(&self) -> &Admin {
        &self.admin
    }

    /// Finds everything that tells what the cluster uses.
    pub fn meter(&self, scenario: &Scenario) -> Result<Meter> {
        let (pids, pages) = match &self.nodes {
            // Who is killed takes its counts along.
            Some(_) if scenario.kills > 0 => (Vec::new(), Vec::new()),
            Some(nodes) => (nodes.pids(), nodes.http_addresses()),
            None => (scenario.pids.clone(), scenario.metrics.clone()),
        };
        Ok(Meter {
            processes: Processes::find(&pids)?,
            counters: Counters::at(&pages)?,
        })
    }

    /// Removes everything that the measurement has made. Returns what the nodes have complained of.
    pub async fn end(self, workload: &Workload) -> Result<String> {
        match self.nodes {
            Some(nodes) => {
                let last_words = nodes.last_words();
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
    /// Reads at the beginning of a step. What reading costs is not part of it.
    pub async fn begin(&self) -> Result<Reading> {
        let counts = self.counters.read().await?;
        // A short step would be shown the same page again, and seem to have cost nothing.
        tokio::time::sleep(METRICS_CACHED_FOR).await;
        Ok(Reading {
            usage: self.processes.usage()?,
            counts,
        })
    }

    /// Reads at its end, and returns what was used and counted since.
    pub async fn end(&self, begin: &Reading) -> Result<Reading> {
        let usage = self.processes.usage()?;
        let counts = self.counters.read().await?;
        Ok(Reading {
            usage: usage.since(&begin.usage),
            counts: counts.since(&begin.counts),
        })
    }
}
