//! The identities under which the benchmark's producers, workers and consumers call the cluster.

use anyhow::{Context, Result};
use ordo_cli_support::nodes::{LocalClusterSecurity, Nodes};
use ordo_client::proto::{Role, RoleGrant};
use ordo_client::{Admin, Cluster};

use super::scenario::BenchScenario;
use super::workload::BenchWorkload;

/// The only destination of the benchmark's interfaces.
const DESTINATION: &str = "default";

/// The cluster clients for the producer, worker and consumer roles.
pub struct RoleClients {
    pub producer: Cluster,
    /// One client per stage, in stage order.
    pub workers: Vec<Cluster>,
    pub consumer: Cluster,
}

impl RoleClients {
    /// Uses the same client for all roles and stages.
    pub fn shared(cluster: &Cluster, stages: u32) -> Self {
        Self {
            producer: cluster.clone(),
            workers: vec![cluster.clone(); stages as usize],
            consumer: cluster.clone(),
        }
    }

    /// Creates a client for each role and stage, with a new token that has only that role grant. With chained stages, a
    /// worker's token is valid for all stages. The interfaces must already exist.
    pub async fn create(
        nodes: &Nodes,
        security: &LocalClusterSecurity,
        admin: &Admin,
        workload: &BenchWorkload,
        scenario: &BenchScenario,
    ) -> Result<Self> {
        let client = async |role: Role, stage: String, destination: &str| {
            let grant = RoleGrant {
                identity: format!("token:bench-{:016x}", rand::random::<u64>()),
                role: role.into(),
                interface_prefix: workload.prefix(),
                stage,
                destination: destination.to_owned(),
            };
            let credentials = security.token_with(admin, grant).await;
            let credentials = credentials.context("creating the benchmark's tokens")?;
            nodes.connect_with(credentials)
        };
        let mut workers = Vec::new();
        for number in 1..=scenario.stages {
            let stage = if scenario.chained {
                String::new()
            } else {
                workload.stage(number)
            };
            workers.push(client(Role::Worker, stage, "").await?);
        }
        Ok(Self {
            producer: client(Role::Producer, String::new(), "").await?,
            workers,
            consumer: client(Role::Consumer, String::new(), DESTINATION).await?,
        })
    }
}
