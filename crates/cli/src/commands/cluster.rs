//! `ordo cluster`: initializes and inspects a cluster, and changes its membership, leader and feature level.

mod can_stop;
mod rebuild;
mod recover;
mod survey;

use std::time::Duration;

use anyhow::{Error, Result, anyhow};
use ordo_client::proto::{AddNodeRequest, MoveNodeRequest, NodeRole};
use ordo_client::{Admin, CallError, Uuid};
use ordo_operations::cluster::status;
use ordo_wire::status::STATE_NOT_COMPARED;
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::args::Global;
use crate::exit::{ConflictError, Exit, NotFoundError};
use crate::output::{Output, note};
use crate::views::{Reclaimed, Status};

/// Delay between retries while a command waits for a node or the cluster to become ready.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// Timeout for one node to reclaim its disk space, unless `--timeout` is longer. The node may have to rewrite its whole
/// state.
const RECLAIM_WITHIN: Duration = Duration::from_secs(3_600);

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Initialize a new cluster from the nodes listed in one node's configuration. Run this once.
    ///
    /// The request goes to the first address in --cluster. The command waits up to --timeout for nodes that are still
    /// starting.
    Init,
    /// Show the cluster, its nodes, their TLS and access modes, and the clients without TLS or an identity.
    Status(StatusArgs),
    /// Check that the cluster keeps working if a node stops now. Changes nothing.
    ///
    /// Succeeds only if the other voters are a quorum, and those respond, have caught up, have capacity and reach each
    /// other. Run it before every planned restart. It reserves nothing, so restart nodes from one place only.
    CanStop(can_stop::Args),
    /// Add a node as a learner, which replicates the data but does not vote.
    Add(Add),
    /// Promote a learner that has caught up to a voter.
    ///
    /// Its state hash must be that of a voter. The command waits up to one hour for the hashes, or for --timeout if that is
    /// longer.
    Promote(Node),
    /// Update the addresses of a node that was restarted elsewhere with its data directory.
    Move(Move),
    /// Replace the data of a running node that has diverged or has a damaged file with a copy from the leader.
    ///
    /// The node stops voting, deletes its log, state and snapshots, starts again, catches up and gets its role back. The
    /// other voters must be a healthy majority whose states agree. The command waits up to one hour, or for --timeout
    /// if that is longer. After an interruption, run it again.
    Rebuild(rebuild::Args),
    /// Remove a node from the cluster.
    Remove(Remove),
    /// Compare the data directories of stopped nodes, and name the most advanced one. Changes nothing.
    ///
    /// The most advanced has the highest last log term, and then the highest last index. For nodes on different
    /// machines, run the command on each and compare those two columns. The exit status is 1 if a directory cannot be
    /// read or is in use, or if they belong to different clusters.
    Survey(survey::Args),
    /// Turn a stopped node into a new one-node cluster, after its cluster has lost its quorum for good.
    ///
    /// Run it on the most advanced node (`ordo cluster survey`), which may be a learner. The node's whole log takes
    /// effect, and what only other nodes have is lost. As after `ordo restore`, the new cluster has a new id and a
    /// higher incarnation, and each interface has a restore hold. The command refuses while a quorum of the old cluster
    /// responds. If it is interrupted, run it again.
    Recover(recover::Args),
    /// Transfer leadership to another node.
    ///
    /// Any member passes the request on, so it also works if the leader cannot be reached from this machine.
    Transfer(Transfer),
    /// Show the cluster's feature level and the highest level each node supports, or raise the level.
    Level(Level),
    /// Reclaim unused disk space now. Nodes also do this automatically.
    ///
    /// One node at a time flushes and compacts its state, takes a snapshot and truncates its log. The command waits up
    /// to one hour for each node, or for --timeout if that is longer.
    Reclaim(Reclaim),
}

#[derive(Debug, clap::Args)]
pub struct Level {
    #[command(subcommand)]
    change: Option<LevelChange>,
}

#[derive(Debug, clap::Subcommand)]
enum LevelChange {
    /// Enable the features of the version that the nodes run. This cannot be undone.
    ///
    /// Every member, learners included, must be running and upgraded. Afterwards no node can be rolled back to an
    /// earlier version. Without this command, the leader raises the level 24 hours after the last node was upgraded.
    Raise,
}

#[derive(Debug, clap::Args)]
pub struct Reclaim {
    /// Reclaim space on this node only. Default: all members.
    #[arg(long, value_name = "NODE", value_parser = clap::value_parser!(u64).range(1..))]
    node: Option<u64>,
}

#[derive(Debug, clap::Args)]
pub struct StatusArgs {
    /// Also compute a hash of each node's state. Nodes at the same applied index must have the same hash.
    #[arg(long)]
    hash: bool,
}

#[derive(Debug, clap::Args)]
pub struct Add {
    /// The node's id, as in its configuration.
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    node_id: u64,
    /// The node's address for other nodes, as host:port.
    #[arg(long, value_name = "ADDR")]
    peer: String,
    /// The node's address for clients, as host:port.
    #[arg(long, value_name = "ADDR")]
    public: String,
    /// Remove the existing member with this id first. Use this when a node has lost its data directory or has a new
    /// one.
    #[arg(long)]
    replace: bool,
}

#[derive(Debug, clap::Args)]
pub struct Remove {
    #[command(flatten)]
    node: Node,
    /// Give up the other history of a node with this id that is not a member. A member with the same id stays.
    #[arg(long)]
    outsider: bool,
}

#[derive(Debug, clap::Args)]
pub struct Move {
    /// The node's id.
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    node_id: u64,
    /// New address for other nodes, host:port.
    #[arg(long, value_name = "ADDR")]
    peer: String,
    /// New address for clients, host:port.
    #[arg(long, value_name = "ADDR")]
    public: String,
}

#[derive(Debug, clap::Args)]
pub struct Node {
    /// The node's id.
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    node_id: u64,
}

#[derive(Debug, clap::Args)]
pub struct Transfer {
    /// Node id of the new leader. Default: any other voter.
    #[arg(long, value_name = "NODE", value_parser = clap::value_parser!(u64).range(1..))]
    to: Option<u64>,
}

pub async fn run(global: &Global, command: Command) -> Result<()> {
    let command = match command {
        Command::Survey(args) => return survey::run(global, &args),
        Command::Recover(args) => return recover::run(global, args).await,
        online => online,
    };
    let admin = global.admin()?;
    let addresses = global.addresses()?;
    let output = Output::new(global.output);
    match command {
        Command::Init => {
            let address = addresses.first().map_or("", String::as_str);
            let id = init(&admin, address, global.call_timeout()).await?;
            let object = json!({ "cluster_id": id.to_string() });
            output.done(&format!("cluster {id} initialized"), &object)
        }
        Command::Status(StatusArgs { hash }) => {
            output.card(&status(&admin, &addresses, hash).await?)
        }
        Command::CanStop(args) => can_stop::run(&admin, &addresses, args, output).await,
        Command::Add(Add {
            node_id,
            peer,
            public,
            replace,
        }) => {
            let request = AddNodeRequest {
                node_id,
                peer_address: peer,
                public_address: public,
                replace,
            };
            warn(&admin.add_node_with_warning(request).await?);
            let members = admin
                .cluster_status()
                .await
                .map(|status| status.nodes)
                .unwrap_or_default();
            if members.iter().any(|member| {
                member.node_id == node_id
                    && matches!(member.role(), NodeRole::Leader | NodeRole::Follower)
            }) {
                let sentence = format!("node {node_id} is a voter already; nothing was changed");
                return output.done(&sentence, &json!({ "node_id": node_id, "role": "voter" }));
            }
            let sentence = format!(
                "node {node_id} added as a learner; run `ordo cluster promote {node_id}` to make it a voter"
            );
            output.done(&sentence, &json!({ "node_id": node_id, "role": "learner" }))
        }
        Command::Promote(Node { node_id }) => {
            promote(&admin, node_id).await?;
            output.done(
                &format!("node {node_id} is now a voter"),
                &json!({ "node_id": node_id, "role": "voter" }),
            )
        }
        Command::Move(Move {
            node_id,
            peer,
            public,
        }) => {
            let sentence =
                format!("node {node_id} now has peer address {peer} and public address {public}");
            let request = MoveNodeRequest {
                node_id,
                peer_address: peer,
                public_address: public,
            };
            warn(&admin.move_node_with_warning(request).await?);
            output.done(&sentence, &json!({ "node_id": node_id, "moved": true }))
        }
        Command::Rebuild(args) => rebuild::run(&admin, args, global.call_timeout(), output).await,
        Command::Remove(Remove {
            node: Node { node_id },
            outsider,
        }) => {
            if outsider {
                admin.give_up_outsider(node_id).await?;
                let sentence = format!("the other history of node {node_id} was given up");
                return output.done(&sentence, &json!({ "node_id": node_id, "removed": false }));
            }
            admin.remove_node(node_id).await?;
            let object = json!({ "node_id": node_id, "removed": true });
            output.done(
                &format!("node {node_id} was removed from the cluster"),
                &object,
            )
        }
        Command::Survey(_) | Command::Recover(_) => unreachable!("these need no connection"),
        Command::Transfer(Transfer { to }) => {
            let leader = admin.transfer_leadership(to).await?;
            output.done(
                &format!("node {leader} is the leader"),
                &json!({ "leader_id": leader }),
            )
        }
        Command::Level(Level { change: None }) => {
            output.card(&initialized_status(&admin, &addresses).await?.levels())
        }
        Command::Level(Level {
            change: Some(LevelChange::Raise),
        }) => raise(&admin, &addresses, output).await,
        Command::Reclaim(Reclaim { node }) => {
            let status = initialized_status(&admin, &addresses).await?;
            let admin = admin.timeout(global.call_timeout().max(RECLAIM_WITHIN));
            reclaim(&admin, &status, node, output).await
        }
    }
}

/// Promotes a learner, and says why if that takes long.
async fn promote(admin: &Admin, node_id: u64) -> Result<(), CallError> {
    match admin.promote_compared_node(node_id).await {
        Err(error) if error.refusal().text.starts_with(STATE_NOT_COMPARED) => {
            note(&format!("waiting: {}", error.refusal().text));
            admin.promote_node(node_id).await
        }
        result => result,
    }
}

fn warn(warning: &str) {
    if !warning.is_empty() {
        note(&format!("warning: {warning}"));
    }
}

async fn raise(admin: &Admin, named: &[String], output: Output) -> Result<()> {
    let raised = admin.raise_feature_level().await?;
    let previous = raised.previous_level;
    let level = raised.level;
    // An unchanged level may mean that the leader is not upgraded yet, although other nodes support a higher level.
    // Report that as an error.
    if previous == level {
        let advice = initialized_status(admin, named)
            .await?
            .levels()
            .level
            .advice;
        if !advice.is_empty() {
            let text = format!(
                "the feature level was not raised: the leader supports only level {level}{advice}"
            );
            return Err(ConflictError(text).into());
        }
    }
    let sentence = if previous == level {
        format!("the feature level is already {level}")
    } else {
        format!("the feature level was raised from {previous} to {level}")
    };
    let object = json!({ "previous_level": previous, "feature_level": level });
    output.done(&sentence, &object)
}

/// Asks the member `only`, or every member, to reclaim disk space. Members are asked one at a time, so that a quorum is
/// never slowed down at once.
async fn reclaim(admin: &Admin, status: &Status, only: Option<u64>, output: Output) -> Result<()> {
    let mut done = Vec::new();
    let mut failed = Vec::new();
    for (node_id, address) in status.members() {
        if only.is_some_and(|only| only != node_id) {
            continue;
        }
        let reclaimed = match address {
            Ok(address) => admin.reclaim_disk(address).await.map_err(Error::from),
            Err(why) => Err(anyhow!("{why}")),
        };
        match reclaimed {
            Ok(sizes) => done.push(Reclaimed::new(node_id, &sizes)),
            Err(error) if Exit::of(&error) == Exit::Denied && done.is_empty() => return Err(error),
            Err(error) => failed.push(format!("node {node_id}: {error:#}")),
        }
    }
    if let Some(node_id) = only
        && done.is_empty()
        && failed.is_empty()
    {
        return Err(
            NotFoundError(format!("node {node_id} is not a member of this cluster")).into(),
        );
    }
    output.rows(&done, "no node has reclaimed disk space")?;
    if failed.is_empty() {
        Ok(())
    } else {
        Err(anyhow!("reclaiming failed on {}", failed.join("; on ")))
    }
}

/// Paces a retry loop, and remembers the last reason for waiting so that it is not printed repeatedly.
#[derive(Default)]
struct RetryPacer {
    reason: String,
}

impl RetryPacer {
    /// Prints `reason` if it differs from the previous reason, and sleeps until the next retry is due.
    async fn pause(&mut self, reason: String) {
        if reason != self.reason {
            note(&format!("waiting: {reason}"));
            self.reason = reason;
        }
        sleep(RETRY_DELAY).await;
    }
}

/// Fetches the cluster's status. Fails if no reachable node is a member of an initialized cluster.
async fn initialized_status(admin: &Admin, named: &[String]) -> Result<Status> {
    let status = status(admin, named, false).await?;
    if status.members().next().is_none() {
        let text = "no reachable node is a member of a cluster; see `ordo cluster status`";
        return Err(ConflictError(text.to_owned()).into());
    }
    Ok(status)
}

/// Asks the node at `address` to initialize the cluster. Retries for up to `time_max` while any node is unreachable,
/// and prints the reason for waiting.
async fn init(admin: &Admin, address: &str, time_max: Duration) -> Result<Uuid> {
    let until = Instant::now() + time_max;
    let mut waiting = RetryPacer::default();
    loop {
        let error = match admin.init_cluster(address).await {
            Ok(id) => return Ok(id),
            Err(error) => error,
        };
        let text = &error.refusal().text;
        let reason = match &error {
            CallError::Unsent(_) => {
                let cause = text.strip_prefix(&format!("{address}: ")).unwrap_or(text);
                format!("{address} can't be reached: {cause}")
            }
            _ => text.clone(),
        };
        let error = Error::from(error);
        if Exit::of(&error) != Exit::Unavailable {
            return Err(error);
        }
        if Instant::now() >= until {
            let seconds = time_max.as_secs();
            return Err(error.context(format!("not all nodes were reachable within {seconds} s")));
        }
        waiting.pause(reason).await;
    }
}
