//! A simulated machine that can serve successive clusters, and run restores and recoveries in between.

use crate::checker::ClusterChecker;
use crate::node::{self, NodeSetup};
use crate::rules::FaultyRules;
use crate::sim_host::SimHost;
use anyhow::{Context, bail};
use ordo_backup::{Identities, Until};
use ordo_node::restore::{
    LossReport, PreparedRecovery, Recovery, RestoreOptions, RestoreSource, restore,
};
use ordo_storage::OrdoRuntime;
use std::cell::RefCell;
use std::future::pending;
use std::rc::Rc;
use std::sync::Arc;
use turmoil::Sim;
use uuid::Uuid;

/// An operator's command that runs while the node is stopped.
#[derive(Clone, Copy, Debug)]
pub enum OfflineCommand {
    /// `ordo restore`, from the backups of the cluster with this id and up to the given point.
    Restore(Uuid, Until),
    /// `ordo cluster recover`, which creates a new cluster from this node's data.
    Recover,
}

/// A handle that controls what a host runs at its next boot: the node or an offline command. Cheap to clone.
#[derive(Clone)]
pub struct HostController(Rc<RefCell<Software>>);

struct Software {
    watch: ClusterChecker,
    setup: NodeSetup,
    command: Option<OfflineCommand>,
    result: Option<anyhow::Result<LossReport>>,
}

impl HostController {
    /// Adds `host` to the simulation, as a node of the cluster that `watch` observes.
    pub fn add(
        sim: &mut Sim<'_>,
        host: &Arc<SimHost>,
        watch: ClusterChecker,
        setup: NodeSetup,
    ) -> Self {
        let this = Self(Rc::new(RefCell::new(Software {
            watch,
            setup,
            command: None,
            result: None,
        })));
        let machine = this.clone();
        let on = Arc::clone(host);
        sim.host(host.name.as_str(), move || {
            machine.clone().run(Arc::clone(&on))
        });
        this
    }

    /// Makes the host's node report to the checker `watch` from the next boot on.
    pub fn assign(&self, watch: &ClusterChecker) {
        self.0.borrow_mut().watch = watch.clone();
    }

    /// Overrides the node id, so that the host runs with the id of another machine's node.
    pub fn set_node_id(&self, node_id: u64) {
        self.0.borrow_mut().setup.node_id = Some(node_id);
    }

    /// Makes the next boot run `command` instead of the node.
    pub fn schedule(&self, command: OfflineCommand) {
        self.0.borrow_mut().command = Some(command);
    }

    /// Returns true if the scheduled offline command has finished.
    pub fn has_result(&self) -> bool {
        self.0.borrow().result.is_some()
    }

    /// Takes the result of the offline command, if it has finished.
    pub fn take_result(&self) -> Option<anyhow::Result<LossReport>> {
        self.0.borrow_mut().result.take()
    }

    async fn run(self, host: Arc<SimHost>) -> turmoil::Result {
        let (watch, setup, command) = {
            let software = &mut *self.0.borrow_mut();
            let setup = software.setup.clone();
            software.setup.founds_earlier = false;
            (software.watch.clone(), setup, software.command.take())
        };
        let Some(command) = command else {
            return node::run(host, watch, setup).await;
        };
        let result = OrdoRuntime::seeded(host.id, execute(command, host, setup)).await;
        self.0.borrow_mut().result = Some(result);
        pending().await
    }
}

async fn execute(
    command: OfflineCommand,
    host: Arc<SimHost>,
    setup: NodeSetup,
) -> anyhow::Result<LossReport> {
    let boot = setup.boot(&host);
    let config = &boot.config;
    let seams = setup.seams(&host, &boot);
    let options = RestoreOptions {
        actor: "operator".to_owned(),
        rules: &FaultyRules,
        ..RestoreOptions::default()
    };
    match command {
        OfflineCommand::Restore(cluster_id, until) => {
            let (_, repository) = setup.backup.as_ref().context("there is no repository")?;
            let source = RestoreSource {
                repository,
                reader: &repository.cluster(cluster_id).reader(Identities::default()),
                backup: None,
                until,
            };
            Ok(restore(config, source, &options, seams).await?)
        }
        OfflineCommand::Recover => match Recovery::prepare(config, &options, seams).await? {
            PreparedRecovery::Ready(recovery) => Ok(recovery.run().await?),
            PreparedRecovery::Finished(_) => bail!("it finished a recovery that nobody had begun"),
        },
    }
}
