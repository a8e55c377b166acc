//! The status of the cluster and its nodes, assembled from the responses of all nodes.

mod ask;
mod backup;
mod can_stop;
mod level;
mod overview;
mod reclaimed;
mod rivals;
mod security;
mod voters;

pub use ask::status;
pub use backup::{Backups, Gap, LastBackup};
pub use can_stop::{CanStop, StopVerdict, can_stop};
pub use level::{Level, Levels, Support};
pub use overview::overview;
pub use reclaimed::Reclaimed;
pub use security::{ClusterSecurity, InsecureClient, ListenerSecurity, NodeSecurity};
pub use voters::Tolerance;

use std::collections::BTreeMap;

use ordo_client::proto::{self, ClusterProblem, ClusterProblemKind, NodeRole};
use ordo_format::escape::one_line;
use ordo_format::{Card, Row, table};
use ordo_wire::tolerance::FlawCause;
use serde::Serialize;
use utoipa::ToSchema;

use super::{bytes, span, unless_zero, uuid, word};

/// Each queried node's status response or error text, by address.
pub type StatusResponses = BTreeMap<String, Result<proto::GetClusterStatusResponse, String>>;

/// The cluster, as a quorum of its nodes sees it.
#[derive(Debug, Serialize, ToSchema)]
pub struct Status {
    /// The cluster's id; empty if it is not initialized.
    pub cluster_id: String,
    /// 1 until the first restore; 0 without a cluster.
    pub incarnation: u32,
    /// Interfaces whose ingest or delivery is held since a restore.
    pub held_interfaces: u64,
    /// True if a quorum confirms this status. Otherwise the status is the latest knowledge of one node.
    pub confirmed: bool,
    /// The id of the leader that a quorum knows; 0 for none.
    pub leader_id: u64,
    /// The id of a leader that other nodes reach, but the machine that asked for the status does not. `confirmed` is
    /// then false.
    pub unreachable_leader_id: Option<u64>,
    /// How many failures the cluster tolerates; null unless `confirmed` is true.
    pub tolerance: Option<Tolerance>,
    /// The id of the node whose view this status shows.
    pub told_by: u64,
    /// The Raft term.
    pub term: u64,
    /// The last index in the log.
    pub last_log_index: u64,
    /// The last committed index.
    pub committed_index: u64,
    /// The last comparison in which the states of a majority agreed.
    pub state_agreement: Option<Agreement>,
    /// The feature level.
    #[serde(flatten)]
    pub level: Level,
    /// The members.
    pub nodes: Vec<Member>,
    /// The status of backups; null without a `[backup]` section, or if the caller may not see it.
    pub backup: Option<Backups>,
    /// Problems that an operator should look at, with what to do.
    pub problems: Vec<String>,
    /// The same problems with their kinds.
    #[serde(skip)]
    pub typed_problems: Vec<ClusterProblem>,
    /// The caller's identity; empty if it has none.
    pub caller: String,
    /// What follows from the nodes' TLS and access settings.
    #[serde(flatten)]
    pub security: ClusterSecurity,
}

/// A comparison in which the states of a majority agreed.
#[derive(Debug, Serialize, ToSchema)]
pub struct Agreement {
    /// The log index at which the states were compared.
    pub index: u64,
    /// Time since the comparison.
    pub age_ms: u64,
}

/// One node.
#[derive(Debug, Serialize, ToSchema)]
pub struct Member {
    /// The node's id.
    pub node_id: u64,
    /// Its role, such as `leader`, `follower` or `learner`.
    pub role: String,
    /// Its address for clients.
    pub public_address: String,
    /// Its address for other nodes.
    pub peer_address: String,
    /// The id of its data directory.
    pub storage_id: String,
    /// Last index that the leader knows to be on the node's disk.
    pub matched_index: u64,
    /// The index at which its state differed from the majority's.
    pub diverged_index: Option<u64>,
    /// The highest feature level that it supports, if that is known.
    pub feature_level_max: Option<u32>,
    /// Memory and disk, and their limits.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub room: Option<Room>,
    /// The node's own information; `None` if it did not answer, or is not the node that the membership means.
    #[serde(flatten)]
    #[schema(value_type = Own)]
    pub own: Option<Own>,
    /// Why the node did not answer the status request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unreachable: Option<String>,
    /// True if the node did not answer the status request, but responds to other nodes.
    pub reached_by_other_nodes: bool,
    /// Why it does not count toward the failures that the cluster tolerates, or would not as a voter.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unhealthy: Option<String>,
    /// The kind of that reason.
    #[serde(skip)]
    pub cause: Option<FlawCause>,
    /// True if it is known to have `raft.avoid_leadership`.
    pub avoids_leadership: bool,
    /// True if it reaches voters that do not reach each other.
    #[serde(skip)]
    pub joins_split_voters: bool,
    /// The node's security settings; null if the node did not answer, or does not show them to the caller.
    pub security: Option<NodeSecurity>,
}

/// What a node reports about itself.
#[derive(Debug, Serialize, ToSchema)]
pub struct Own {
    /// The last index that it has applied.
    #[schema(required = false)]
    pub applied_index: u64,
    /// The last index in its snapshot.
    #[schema(required = false)]
    pub snapshot_index: u64,
    /// The hash of its state, if that was asked for.
    #[schema(required = false)]
    pub state_hash: String,
    /// Its version.
    #[schema(required = false)]
    pub version: String,
    /// The cluster's level as this node has applied it.
    #[serde(skip)]
    applied_level: u32,
    /// Time until it agrees to an automatic raise of the level.
    #[serde(skip)]
    level_raise_in_ms: Option<u64>,
    /// Its sentences about clients that reach it but not the leader.
    #[serde(skip)]
    pub(crate) cut_off_clients: Vec<String>,
}

/// A node's memory and disk, and their limits.
#[derive(Clone, Copy, Debug, Serialize, ToSchema)]
pub struct Room {
    /// Memory in use, if that is known.
    pub memory_bytes: Option<u64>,
    /// Memory above which ingest is refused.
    pub memory_bytes_max: u64,
    /// Free disk space, if that is known.
    pub disk_free_bytes: Option<u64>,
    /// Free disk space below which ingest is refused.
    pub disk_free_bytes_min: u64,
    /// Disk space that the state needs.
    pub disk_live_bytes: Option<u64>,
    /// Estimated disk space that compaction would free.
    pub disk_reclaimable_bytes: Option<u64>,
    /// Size of the log.
    pub disk_log_bytes: Option<u64>,
}

/// Returns a problem if two members report different state hashes at the same log index. Hashes are present only if
/// they were requested.
fn different_hashes(nodes: &[Member]) -> Option<proto::ClusterProblem> {
    let hashed = || {
        nodes.iter().filter_map(|node| {
            Some((
                node.node_id,
                node.own.as_ref().filter(|own| !own.state_hash.is_empty())?,
            ))
        })
    };
    hashed().find_map(|(one, own)| {
        let (other, _) = hashed().find(|(_, theirs)| {
            theirs.applied_index == own.applied_index && theirs.state_hash != own.state_hash
        })?;
        let text = format!(
            "nodes {one} and {other} have different state hashes at log entry {}",
            own.applied_index
        );
        Some(ClusterProblemKind::Diverged.problem(text))
    })
}

impl Status {
    /// Builds the status from the nodes' responses, preferring the view of a leader that a quorum confirms. `named`
    /// holds the addresses that the caller supplied.
    pub fn new(named: &[String], answers: StatusResponses) -> Self {
        // Use only the newest incarnation that is not superseded, because nodes from before a restore may still form a
        // quorum.
        let all = || answers.values().flatten();
        let members = all().filter(|answer| !answer.nodes.is_empty());
        let foremost = members.max_by_key(|answer| precedence(answer));
        let incarnation = foremost.map_or(1, |answer| answer.incarnation.max(1));
        let newest = || all().filter(|answer| answer.incarnation.max(1) == incarnation);
        let confirmed = newest().filter(|answer| answer.leader_confirmed);
        let confirmed = confirmed.max_by_key(|answer| answer.term).cloned();
        // Without a confirmed leader, the node that is furthest ahead is the best source.
        let known = || {
            let members = newest().filter(|answer| !answer.nodes.is_empty());
            members
                .max_by_key(|answer| (answer.committed_index, answer.term))
                .cloned()
        };
        let Some(whole) = confirmed.clone().or_else(known) else {
            return Self::not_initialized(named, &answers);
        };
        let answered = answers.values().flatten();
        let of_cluster = answered.filter(|answer| answer.cluster_id == whole.cluster_id);
        let agreements = of_cluster.filter_map(|answer| answer.state_agreement);
        let agreement = agreements.max_by_key(|agreement| agreement.index);
        let old = old_nodes(&answers, &whole)
            .map(|text| ClusterProblemKind::OldIncarnation.problem(text));
        let mut problems: Vec<_> = old.collect();
        let mut nodes: Vec<Member> = whole
            .nodes
            .iter()
            .map(|node| {
                let own = answers.get(&node.public_address).cloned();
                let own = own.unwrap_or_else(|| Err("not queried".to_owned()));
                let is_heard = voters::silent_ms(&answers, node.node_id)
                    .is_some_and(|ms| ms <= voters::HEARD_MS_MAX);
                Member {
                    reached_by_other_nodes: own.is_err() && is_heard,
                    ..Member::new(node, own, confirmed.is_some(), &mut problems)
                }
            })
            .collect();
        problems.extend(whole.typed_problems.iter().cloned());
        problems.extend(different_hashes(&nodes));
        problems.extend(rivals::problems(&answers, &whole));
        let examine = |leader| voters::examine(leader, &answers, &mut nodes, &mut problems);
        let tolerance = confirmed.as_ref().map(examine);
        let hidden = if confirmed.is_none() {
            voters::unreachable_leader(&answers, &nodes)
        } else {
            None
        };
        if confirmed.is_none() && hidden.is_none() {
            // Without a quorum, there is no leader from which clients could be cut off.
            problems.retain(|problem| problem.kind() != ClusterProblemKind::ClientsCutOff);
        }
        problems.sort_by(|a, b| a.text.cmp(&b.text));
        problems.dedup_by(|a, b| a.text == b.text);
        let applied = nodes.iter().filter_map(|node| node.own.as_ref());
        let level = applied.fold(whole.feature_level, |level, own| {
            level.max(own.applied_level)
        });
        Self {
            cluster_id: uuid(&whole.cluster_id),
            incarnation,
            held_interfaces: whole.held_interfaces,
            confirmed: confirmed.is_some(),
            leader_id: confirmed.map_or(0, |leader| leader.node_id),
            unreachable_leader_id: hidden,
            tolerance,
            told_by: whole.node_id,
            term: whole.term,
            last_log_index: whole.last_log_index,
            committed_index: whole.committed_index,
            state_agreement: agreement.map(|agreement| Agreement {
                index: agreement.index,
                age_ms: agreement.age_ms,
            }),
            level: Level::new(level, &nodes),
            caller: whole.caller,
            backup: whole.backup.map(Backups::from),
            security: ClusterSecurity::new(&nodes),
            nodes,
            problems: problems
                .iter()
                .map(|problem| problem.text.clone())
                .collect(),
            typed_problems: problems,
        }
    }

    /// Returns each member's node id with its public address, or with the reason why the member does not respond at
    /// that address.
    pub fn members(&self) -> impl Iterator<Item = (u64, Result<&str, &str>)> {
        self.nodes.iter().map(|node| {
            let address = match (&node.own, &node.unreachable) {
                (Some(_), _) => Ok(node.public_address.as_str()),
                (None, Some(why)) => Err(why.as_str()),
                (None, None) => Err("a different node responds at its address"),
            };
            (node.node_id, address)
        })
    }

    /// Builds the status for the case that no responding node is a member of a cluster.
    fn not_initialized(named: &[String], answers: &StatusResponses) -> Self {
        let silent = named.iter().filter_map(|address| {
            let error = answers.get(address)?.as_ref().err()?;
            Some(format!("{address} is unreachable: {error}"))
        });
        Self {
            cluster_id: String::new(),
            incarnation: 0,
            held_interfaces: 0,
            confirmed: false,
            leader_id: 0,
            unreachable_leader_id: None,
            tolerance: None,
            told_by: 0,
            term: 0,
            last_log_index: 0,
            committed_index: 0,
            state_agreement: None,
            level: Level::default(),
            nodes: Vec::new(),
            backup: None,
            problems: silent.collect(),
            typed_problems: Vec::new(),
            caller: answers
                .values()
                .flatten()
                .map(|answer| answer.caller.clone())
                .max()
                .unwrap_or_default(),
            security: ClusterSecurity::default(),
        }
    }
}

fn is_superseded(answer: &proto::GetClusterStatusResponse) -> bool {
    let mut kinds = answer.typed_problems.iter().map(|problem| problem.kind());
    kinds.any(|kind| kind == ClusterProblemKind::Superseded)
}

/// Returns a sort key for choosing among nodes of different clusters: a cluster that is not superseded wins, then the
/// higher incarnation. The incarnation alone is not enough, because after a recovery is undone the higher incarnation
/// is the superseded one.
fn precedence(answer: &proto::GetClusterStatusResponse) -> (bool, u32) {
    (!is_superseded(answer), answer.incarnation.max(1))
}

/// Returns a problem text for each node that belongs to a cluster from before a restore, or to an abandoned cluster.
fn old_nodes<'a>(
    answers: &'a StatusResponses,
    newest: &'a proto::GetClusterStatusResponse,
) -> impl Iterator<Item = String> + 'a {
    answers.iter().filter_map(move |(address, answer)| {
        let answer = answer.as_ref().ok()?;
        let incarnation = answer.incarnation.max(1);
        let is_other = !answer.cluster_id.is_empty() && answer.cluster_id != newest.cluster_id;
        (is_other && precedence(answer) < precedence(newest)).then(|| {
            let age = if incarnation < newest.incarnation { "older" } else { "abandoned" };
            let why = if is_superseded(answer) { "which is superseded and refuses clients" } else { "since clients that have not seen the restored cluster would use it" };
            format!(
                "{address} belongs to cluster {}, with the {age} incarnation {incarnation}; stop that node, {why}",
                uuid(&answer.cluster_id)
            )
        })
    })
}

impl Member {
    fn new(
        node: &proto::Node,
        own: Result<proto::GetClusterStatusResponse, String>,
        confirmed: bool,
        problems: &mut Vec<ClusterProblem>,
    ) -> Self {
        let id = node.node_id;
        let public = &node.public_address;
        let peer = &node.peer_address;
        let mut role = word(node.role().as_str_name(), "NODE_ROLE_");
        // Without a quorum's confirmation, a leader or candidate role is only one node's claim, so do not show it.
        if !confirmed && matches!(node.role(), NodeRole::Leader | NodeRole::Candidate) {
            role = "follower".to_owned();
        }
        let mut capacity = node.room;
        let mut level_max = node.feature_level_max;
        let mut security = None;
        let mut diverged_index = node.diverged_index;
        let (own, unreachable) = match own {
            Ok(own) if own.node_id != id => {
                let other = own.node_id;
                problems.push(ClusterProblemKind::PeerConnection.problem(format!(
                    "expected node {id} at {public}, but node {other} responded"
                )));
                role = "elsewhere".to_owned();
                (None, None)
            }
            Ok(own) if own.storage_id != node.storage_id => {
                let first = if own.nodes.is_empty() {
                    "Run"
                } else {
                    "Restart it with an empty data directory, and run"
                };
                problems.push(ClusterProblemKind::NodeReplaced.problem(format!(
                    "node {id} is not participating: its data directory is not the one registered in the cluster. \
                     {first} `ordo cluster add {id} --peer {peer} --public {public} --replace` to add it again, then \
                     `ordo cluster promote {id}` to make it a voter"
                )));
                role = "replaced, not taking part".to_owned();
                (None, None)
            }
            Ok(mut own) => {
                // Judge certificate expiry by the node's own clock.
                security = own
                    .security
                    .take()
                    .map(|wire| NodeSecurity::new(id, wire, own.wall_clock_ms));
                problems.extend(own.typed_problems.iter().cloned());
                // Prefer the node's own response, which is fresher than what other nodes have heard from it.
                let itself = own.nodes.iter().find(|node| node.node_id == id);
                capacity = itself.and_then(|node| node.room).or(capacity);
                diverged_index = itself.map_or(diverged_index, |node| node.diverged_index);
                level_max = own.feature_level_max;
                (Some(Own::from(own)), None)
            }
            Err(error) => (None, Some(error)),
        };
        Self {
            role,
            storage_id: uuid(&node.storage_id),
            node_id: id,
            public_address: public.clone(),
            peer_address: peer.clone(),
            matched_index: node.matched_index,
            diverged_index: (diverged_index > 0).then_some(diverged_index),
            feature_level_max: (level_max > 0).then_some(level_max),
            room: capacity.as_ref().map(Room::from),
            own,
            unreachable,
            reached_by_other_nodes: false,
            unhealthy: None,
            cause: None,
            avoids_leadership: node.avoids_leadership,
            joins_split_voters: node.joins_split_voters,
            security,
        }
    }
}

impl From<&proto::NodeRoom> for Room {
    fn from(wire: &proto::NodeRoom) -> Self {
        Self {
            memory_bytes: wire.memory_bytes,
            memory_bytes_max: wire.memory_bytes_max,
            disk_free_bytes: wire.disk_free_bytes,
            disk_free_bytes_min: wire.disk_free_bytes_min,
            disk_live_bytes: wire.disk_live_bytes,
            disk_reclaimable_bytes: wire.disk_reclaimable_bytes,
            disk_log_bytes: wire.disk_log_bytes,
        }
    }
}

impl Room {
    /// Formats the node's capacity as `disk 12.0 GiB free, memory 300.0 MiB used`. If disk or memory is low, returns
    /// only a warning about that resource.
    pub fn sentence(&self) -> String {
        if let Some(free) = self
            .disk_free_bytes
            .filter(|free| *free < self.disk_free_bytes_min)
        {
            return format!(
                "LOW DISK: {} free, {} required",
                bytes(free),
                bytes(self.disk_free_bytes_min)
            );
        }
        if let Some(used) = self
            .memory_bytes
            .filter(|used| *used > self.memory_bytes_max)
        {
            return format!(
                "LOW MEMORY: {} used, {} allowed",
                bytes(used),
                bytes(self.memory_bytes_max)
            );
        }
        let disk = self
            .disk_free_bytes
            .map(|free| format!("disk {} free", bytes(free)));
        let memory = self
            .memory_bytes
            .map(|used| format!("memory {} used", bytes(used)));
        disk.into_iter()
            .chain(memory)
            .collect::<Vec<_>>()
            .join(", ")
    }
}

impl From<proto::GetClusterStatusResponse> for Own {
    fn from(wire: proto::GetClusterStatusResponse) -> Self {
        let problems = wire.typed_problems.into_iter();
        let cut_off =
            problems.filter(|problem| problem.kind() == ClusterProblemKind::ClientsCutOff);
        Self {
            applied_index: wire.applied_index,
            snapshot_index: wire.snapshot_index,
            state_hash: hex::encode(&wire.state_hash),
            version: wire.version,
            applied_level: wire.feature_level,
            level_raise_in_ms: wire.level_raise_in_ms,
            cut_off_clients: cut_off.map(|problem| problem.text).collect(),
        }
    }
}

impl Row for Member {
    const HEADINGS: &'static [&'static str] = &[
        ">node",
        "role",
        "public",
        "peer",
        ">replicated",
        ">applied",
        ">snapshot",
        "state hash",
        "version",
        ">live",
        ">reclaimable",
        ">log",
        "capacity",
    ];

    fn cells(&self) -> Vec<String> {
        // Show a dash if the node was not queried or did not respond.
        let own = |value: fn(&Own) -> String| {
            self.own
                .as_ref()
                .map(value)
                .filter(|text| !text.is_empty())
                .unwrap_or_else(|| "–".to_owned())
        };
        let size = |value: fn(Room) -> Option<u64>| {
            self.room
                .and_then(value)
                .map_or_else(|| "–".to_owned(), bytes)
        };
        let role = match (&self.unreachable, self.role.as_str()) {
            (Some(_), _) => "unreachable".to_owned(),
            (None, "unspecified") => String::new(),
            (None, role) if self.diverged_index.is_some() => format!("{role}, DIVERGED"),
            (None, role) => role.to_owned(),
        };
        vec![
            self.node_id.to_string(),
            role,
            self.public_address.clone(),
            self.peer_address.clone(),
            if self.matched_index == 0 {
                "–".to_owned()
            } else {
                self.matched_index.to_string()
            },
            own(|own| own.applied_index.to_string()),
            own(|own| own.snapshot_index.to_string()),
            own(|own| own.state_hash.chars().take(16).collect()),
            own(|own| own.version.clone()),
            size(|room| room.disk_live_bytes),
            size(|room| room.disk_reclaimable_bytes),
            size(|room| room.disk_log_bytes),
            self.room
                .as_ref()
                .map(Room::sentence)
                .filter(|text| !text.is_empty())
                .unwrap_or_else(|| "–".to_owned()),
        ]
    }
}

impl Card for Status {
    fn properties(&self) -> Vec<(&'static str, String)> {
        if self.cluster_id.is_empty() {
            let what = if self.problems.is_empty() {
                "not initialized: for a new cluster, run `ordo cluster init` once; a node joins an existing or \
                     restored one by `ordo cluster add`"
            } else {
                "unknown: some nodes are unreachable, and the others are not members of a cluster"
            };
            return vec![("cluster", what.to_owned())];
        }
        let leader = match (self.leader_id, self.unreachable_leader_id) {
            (_, Some(leader)) => format!(
                "node {leader}, which other nodes reach and this machine does not; showing the state known to node {}",
                self.told_by
            ),
            (0, None) => format!(
                "none confirmed by a quorum; showing the last state known to node {}",
                self.told_by
            ),
            (leader, None) => format!("node {leader}, in term {}", self.term),
        };
        let mut properties = vec![
            ("cluster", self.cluster_id.clone()),
            (
                "incarnation",
                match self.incarnation {
                    0 | 1 => String::new(),
                    incarnation => format!("{incarnation} (restored)"),
                },
            ),
            ("held interfaces", unless_zero(self.held_interfaces)),
            ("leader", leader),
            (
                "voters",
                self.tolerance.map_or_else(String::new, |tolerance| {
                    format!(
                        "{} of {} healthy; {}",
                        tolerance.healthy_voters,
                        tolerance.voters,
                        tolerance.sentence()
                    )
                }),
            ),
            (
                "log",
                format!(
                    "last {}, committed {}",
                    self.last_log_index, self.committed_index
                ),
            ),
            (
                "states",
                self.state_agreement
                    .as_ref()
                    .map_or_else(String::new, |agreement| {
                        format!(
                            "a majority agreed at index {}, {} ago",
                            agreement.index,
                            span(agreement.age_ms)
                        )
                    }),
            ),
            ("feature level", self.level.sentence()),
            ("caller", one_line(&self.caller).into_owned()),
        ];
        properties.extend(self.backup.iter().flat_map(Backups::properties));
        properties
    }

    fn below(&self) -> Option<String> {
        let nodes = (!self.nodes.is_empty()).then(|| table(&self.nodes));
        let problems = (!self.problems.is_empty()).then(|| self.problems.join("\n"));
        let unreachable = self.nodes.iter().filter_map(|node| {
            let Some(why) = node.unreachable.as_deref().map(one_line) else {
                return if node.cause == Some(FlawCause::Behind) {
                    node.unhealthy.clone()
                } else {
                    None
                };
            };
            let only_here = if node.reached_by_other_nodes {
                " from this machine"
            } else {
                ""
            };
            Some(format!(
                "node {} is unreachable{only_here}: {why}",
                node.node_id
            ))
        });
        let parts: Vec<String> = nodes
            .into_iter()
            .chain(unreachable)
            .chain(self.security.paragraphs(&self.nodes))
            .chain(problems)
            .collect();
        (!parts.is_empty()).then(|| parts.join("\n\n"))
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    fn node(node_id: u64, role: NodeRole) -> proto::Node {
        proto::Node {
            node_id,
            role: role.into(),
            public_address: format!("n{node_id}"),
            peer_address: format!("p{node_id}"),
            storage_id: vec![node_id as u8; 16].into(),
            ..Default::default()
        }
    }

    fn answer(node_id: u64, confirmed: bool) -> proto::GetClusterStatusResponse {
        proto::GetClusterStatusResponse {
            cluster_id: vec![1; 16].into(),
            node_id,
            leader_id: 1,
            leader_confirmed: confirmed,
            storage_id: vec![node_id as u8; 16].into(),
            nodes: vec![node(1, NodeRole::Leader), node(2, NodeRole::Follower)],
            applied_index: 5,
            state_hash: vec![0xab; 16].into(),
            ..Default::default()
        }
    }

    fn status<const N: usize>(
        answers: [(&str, Result<proto::GetClusterStatusResponse, String>); N],
    ) -> (Status, String) {
        let named: Vec<String> = answers
            .iter()
            .map(|(address, _)| (*address).to_owned())
            .collect();
        let answers = answers
            .into_iter()
            .map(|(address, answer)| (address.to_owned(), answer));
        let status = Status::new(&named, answers.collect());
        let text = ordo_format::properties(&status.properties());
        let text = format!("{text}\n{}", status.below().unwrap_or_default());
        (status, text)
    }

    #[test]
    fn different_hashes_at_one_index_are_a_problem() {
        for (applied_index, differs) in [(5, true), (4, false)] {
            let other = proto::GetClusterStatusResponse {
                applied_index,
                state_hash: vec![1; 16].into(),
                ..answer(2, false)
            };
            let (_, text) = status([("n1", Ok(answer(1, true))), ("n2", Ok(other))]);
            assert_eq!(text.contains("different state hashes"), differs, "{text}");
        }
    }

    #[test]
    fn a_second_leader_is_a_problem_if_it_was_removed_or_replaced() {
        for (node_id, storage, is_rival) in [(2, 2, false), (2, 9, true), (3, 3, true)] {
            let other = proto::GetClusterStatusResponse {
                storage_id: vec![storage; 16].into(),
                ..answer(node_id, true)
            };
            let (_, text) = status([("n1", Ok(answer(1, true))), ("n2", Ok(other))]);
            assert_eq!(text.contains("both lead"), is_rival, "{text}");
        }
    }

    #[test]
    fn a_restored_cluster_is_shown_rather_than_an_old_one_that_still_has_a_leader() {
        let old = proto::GetClusterStatusResponse {
            term: 9,
            ..answer(2, true)
        };
        let restored = proto::GetClusterStatusResponse {
            cluster_id: vec![2; 16].into(),
            incarnation: 77,
            held_interfaces: 3,
            nodes: vec![node(1, NodeRole::Leader)],
            ..answer(1, true)
        };
        let (status, text) = status([("n1", Ok(restored)), ("n2", Ok(old))]);
        assert_eq!(
            (status.leader_id, status.incarnation, status.held_interfaces),
            (1, 77, 3)
        );
        assert!(text.contains("77 (restored)"), "{text}");
        assert!(text.contains("n2 belongs to cluster 01010101"), "{text}");
    }

    #[test]
    fn a_node_that_does_not_answer_is_named_so() {
        let silent = || Err("connection refused".to_owned());
        let (status, text) = status([("n1", Ok(answer(1, true))), ("n2", silent())]);
        let json = serde_json::to_value(&status).unwrap();
        assert_eq!(json["leader_id"], 1);
        assert_eq!(json["nodes"][0]["applied_index"], 5);
        assert_eq!(json["nodes"][0]["role"], "leader");
        assert_eq!(json["nodes"][1]["unreachable"], "connection refused");
        assert!(json["nodes"][1].get("applied_index").is_none());
        assert!(
            text.contains("node 2 is unreachable: connection refused")
                && text.contains("abababababababab"),
            "{text}"
        );
        assert_eq!(status.nodes[0].cells().len(), Member::HEADINGS.len());
    }

    #[test]
    fn differing_modes_are_a_warning_and_insecure_clients_are_merged() {
        let with = |node_id, mode: &str| {
            let client = proto::InsecureClient {
                address: "10.0.0.9".to_owned(),
                plaintext: true,
                identity: String::new(),
                connections: 2,
            };
            let security = proto::NodeSecurity {
                access_mode: mode.to_owned(),
                insecure_clients: vec![client],
                ..Default::default()
            };
            Ok(proto::GetClusterStatusResponse {
                security: Some(security),
                caller: "token:a".to_owned(),
                ..answer(node_id, node_id == 1)
            })
        };
        let (status, text) = status([("n1", with(1, "log")), ("n2", with(2, "off"))]);
        let json = serde_json::to_value(&status).unwrap();
        let warning = "access.mode differs between the nodes: log on node 1, off on node 2";
        assert_eq!(json["warnings"], serde_json::json!([warning]));
        assert_eq!(json["nodes"][1]["security"]["access_mode"], "off");
        assert_eq!(json["insecure_clients"][0]["connections"], 4);
        assert_eq!(
            json["insecure_clients"][0]["nodes"],
            serde_json::json!([1, 2])
        );
        for said in [warning, "token:a", "10.0.0.9"] {
            assert!(text.contains(said), "{text}");
        }
    }

    #[test]
    fn an_empty_cluster_says_what_to_do_where_every_node_says_so() {
        let (_, text) = status([
            ("n1", Ok(Default::default())),
            ("n2", Ok(Default::default())),
        ]);
        assert!(text.contains("cluster init"), "{text}");
        let (_, text) = status([
            ("n1", Ok(Default::default())),
            ("n2", Err("refused".to_owned())),
        ]);
        assert!(
            !text.contains("cluster init") && text.contains("n2 is unreachable"),
            "{text}"
        );
    }

    #[test]
    fn a_leader_that_no_quorum_confirms_is_none() {
        let (status, text) = status([
            ("n1", Ok(answer(1, false))),
            ("n2", Err("refused".to_owned())),
        ]);
        assert!(text.contains("none confirmed by a quorum"), "{text}");
        let json = serde_json::to_value(&status).unwrap();
        assert_eq!(
            (&json["leader_id"], &json["confirmed"]),
            (&0.into(), &false.into())
        );
        assert_eq!(json["nodes"][0]["role"], "follower");
    }

    #[test]
    fn a_member_with_another_directory_is_shown_as_replaced() {
        let wiped = proto::GetClusterStatusResponse {
            node_id: 2,
            storage_id: vec![9; 16].into(),
            ..Default::default()
        };
        let (status, text) = status([("n2", Ok(wiped)), ("n1", Ok(answer(1, true)))]);
        assert_eq!(status.nodes[1].role, "replaced, not taking part");
        assert!(status.nodes[1].own.is_none());
        let heals = "cluster add 2 --peer p2 --public n2 --replace";
        assert!(
            text.contains(heals) && text.contains("cluster promote 2"),
            "{text}"
        );
    }

    #[test]
    fn a_node_that_lacks_capacity_is_seen_at_once() {
        let mut leader = answer(1, true);
        leader.nodes[1].room = Some(proto::NodeRoom {
            memory_bytes: Some(1 << 20),
            memory_bytes_max: 2 << 30,
            disk_free_bytes: Some(5 << 20),
            disk_free_bytes_min: 256 << 20,
            disk_live_bytes: Some(1 << 20),
            disk_reclaimable_bytes: Some(2 << 20),
            disk_log_bytes: Some(3 << 20),
        });
        let (status, text) = status([("n1", Ok(leader)), ("n2", Ok(answer(2, false)))]);
        assert!(
            text.contains("LOW DISK: 5.0 MiB free, 256.0 MiB required"),
            "{text}"
        );
        let sizes = ["1.0 MiB", "2.0 MiB", "3.0 MiB"];
        assert_eq!(status.nodes[1].cells()[9..12], sizes);
    }

    #[test]
    fn a_raise_is_due_when_all_members_answer_and_support_a_higher_level() {
        let at = |node_id, feature_level, feature_level_max, hours: Option<u64>| {
            Ok(proto::GetClusterStatusResponse {
                feature_level,
                feature_level_max,
                level_raise_in_ms: hours.map(|hours| hours * 3_600_000),
                ..answer(node_id, node_id == 1)
            })
        };
        let silent = Err("connection refused".to_owned());
        let cases = [
            (
                at(1, 9, 9, None),
                at(2, 9, 10, None),
                9,
                "once node 1 is upgraded",
            ),
            (at(1, 9, 10, Some(0)), silent, 9, "once node 2 is reachable"),
            (
                at(1, 9, 10, Some(0)),
                at(2, 9, 10, None),
                9,
                "10: run `ordo cluster level raise`",
            ),
            (
                at(1, 9, 10, Some(2)),
                at(2, 9, 10, Some(5)),
                9,
                "raised automatically in 5 h",
            ),
            (
                at(1, 10, 10, None),
                at(2, 9, 10, Some(0)),
                10,
                "feature level  10\n",
            ),
        ];
        for (one, two, level, says) in cases {
            let (status, text) = status([("n1", one), ("n2", two)]);
            let json = serde_json::to_value(&status).unwrap();
            let due = says.contains("raise");
            assert_eq!(json["feature_level"], level, "{text}");
            assert_eq!(json["feature_level_raise_due"], due, "{text}");
            let raise_in_ms = says.contains("automatically").then_some(5 * 3_600_000);
            assert_eq!(json["feature_level_raise_in_ms"].as_u64(), raise_in_ms);
            assert!(
                text.contains(says) && text.contains("raise") == due,
                "{text}"
            );
        }
    }
}
