//! Compares the data directories of stopped nodes, without changing them.

use super::error::RestoreError;
use crate::identity::markers::{Diverged, Marker, RebuildRecord};
use crate::identity::{self, IDENTITY, IdentityError};
use crate::raft::Findings;
use crate::serve::SimulatedStorage;
use ordo_storage::{LogId, Membership, StoppedStorage};
use serde::Serialize;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use uuid::Uuid;

/// The result of comparing the data directories of stopped nodes. The field names are those of the JSON output.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Survey {
    /// The readable directory with the most recent log, by term and then by index. A node that has diverged or was
    /// being rebuilt ranks below all others. `None` if no directory is readable, or if the directories belong to
    /// different clusters or histories.
    pub most_advanced: Option<String>,
    /// The directories, in the order given.
    pub directories: Vec<SurveyedDirectory>,
    /// Reasons why the result is incomplete.
    pub problems: Vec<String>,
}

/// The result for one data directory in a survey.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct SurveyedDirectory {
    /// The directory's path.
    pub directory: String,
    /// The node's identity and log position, if the directory could be read.
    #[serde(flatten)]
    pub node: Option<StoppedNode>,
    /// Why the directory could not be read, if so.
    pub problem: Option<String>,
}

/// The identity and log position of a stopped node, as read from its data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct StoppedNode {
    /// The node's id.
    pub node_id: u64,
    /// The id of the node's cluster.
    pub cluster_id: Uuid,
    /// The cluster's incarnation.
    pub incarnation: u64,
    /// The node's role in the last membership that it has stored.
    pub role: Role,
    /// The term of the node's last log entry.
    pub last_term: u64,
    /// The index of the node's last log entry.
    pub last_index: u64,
    /// The last log index that the node knew to be committed.
    pub committed_index: u64,
    /// The last log index applied to the state on disk.
    pub applied_index: u64,
    /// The log index at which the node's state differed from that of a majority, if the node has diverged.
    pub diverged_index: Option<u64>,
    /// True if a rebuild was about to delete the node's data.
    pub rebuilding: bool,
    /// True if the node knew that the cluster's members have two conflicting histories.
    pub history_conflict: bool,
    /// The id of the last log entry. It orders logs as an election does: first by leader id, since a term may have
    /// several leaders, and then by index.
    #[serde(skip)]
    last: LogId,
}

impl StoppedNode {
    /// Returns why the node's state cannot be trusted, as a phrase to follow "node 3", or `None` if the state is
    /// trustworthy.
    #[must_use]
    pub fn distrust_reason(&self) -> Option<String> {
        match self.diverged_index {
            Some(index) => Some(format!("has diverged from a majority at log index {index}")),
            None => self
                .rebuilding
                .then(|| "was about to be rebuilt".to_owned()),
        }
    }
}

/// A node's role in a membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// The node votes.
    Voter,
    /// The node replicates the log without voting.
    Learner,
    /// The node was removed, or has not yet received the entry that adds it.
    None,
}

/// A stopped node whose storage is open for reading.
pub(super) struct OpenedNode {
    pub(super) node: StoppedNode,
    pub(super) membership: Membership,
    pub(super) storage: StoppedStorage,
}

/// Reads the data directories of stopped nodes, and finds the most advanced one.
#[must_use]
pub fn survey(directories: &[PathBuf]) -> Survey {
    let surveyed = directories.iter().map(|path| {
        let node = read_locked(path);
        SurveyedDirectory {
            directory: path.display().to_string(),
            problem: node.as_ref().err().map(RestoreError::to_string),
            node: node.ok(),
        }
    });
    let directories: Vec<_> = surveyed.collect();
    let problems = directories
        .iter()
        .filter_map(|directory| directory.problem.clone());
    let mut problems: Vec<_> = problems.collect();
    let nodes = || {
        directories
            .iter()
            .filter_map(|directory| Some((directory, directory.node?)))
    };
    let clusters: BTreeSet<_> = nodes()
        .map(|(_, node)| node.cluster_id.to_string())
        .collect();
    let has_conflict = nodes().any(|(_, node)| node.history_conflict);
    if has_conflict {
        problems.push(
            "the cluster has two histories, so the longest log may lack acknowledged messages; follow \"After the revert \
             of one node\" in the manual's page Restore"
                .to_owned(),
        );
    }
    let is_comparable = clusters.len() <= 1 && !has_conflict;
    if clusters.len() > 1 {
        problems.push(format!(
            "the directories belong to different clusters ({}), whose logs cannot be compared; name only those of one \
             cluster",
            clusters.into_iter().collect::<Vec<_>>().join(", ")
        ));
    }
    // Iterate in reverse so that the first directory wins a tie, since `max_by_key` returns the last maximum.
    let best = if is_comparable {
        nodes()
            .rev()
            .max_by_key(|(_, node)| (node.distrust_reason().is_none(), node.last))
    } else {
        None
    };
    Survey {
        most_advanced: best.map(|(best, _)| best.directory.clone()),
        directories,
        problems,
    }
}

fn read_locked(path: &Path) -> Result<StoppedNode, RestoreError> {
    let _lock = identity::lock_to_read(path).map_err(|error| match error {
        IdentityError::InUse(_) => RestoreError::Conflict(format!(
            "{path:?} is in use by a running node or another command; stop it first"
        )),
        error => error.into(),
    })?;
    open(path, None).map(|opened| opened.node)
}

/// Opens the data directory of a stopped node for reading. The caller must hold the directory's lock.
pub(super) fn open(
    path: &Path,
    simulated: Option<&SimulatedStorage>,
) -> Result<OpenedNode, RestoreError> {
    let Some((node_id, storage_id, cluster_id)) = identity::read(path)? else {
        return Err(RestoreError::NotFound(format!(
            "{path:?} is not the data directory of a node: it has no file {IDENTITY}"
        )));
    };
    let no_data = || {
        let text = format!("node {node_id} in {path:?} has never received a cluster's data");
        RestoreError::Conflict(text)
    };
    let unreadable =
        |error| RestoreError::Storage(format!("{path:?} is damaged or unreadable: {error}"));
    let cluster_id = cluster_id.ok_or_else(no_data)?;
    let storage = match simulated {
        Some(simulated) => StoppedStorage::open_with(&*simulated.disk, &*simulated.state, path),
        None => StoppedStorage::open(path),
    };
    let storage = storage.map_err(unreadable)?;
    let last = storage.last_log_id().ok_or_else(no_data)?;
    let membership = storage
        .membership()
        .map_err(|error| unreadable(error.into()))?;
    let own = membership.get_node(&node_id);
    let role = match own.filter(|member| member.storage_id == storage_id) {
        Some(_) if membership.voter_ids().any(|voter| voter == node_id) => Role::Voter,
        Some(_) => Role::Learner,
        None => Role::None,
    };
    // Ignore divergence and rebuild marker files with another storage id. They refer to data that a rebuild or a
    // recovery has since replaced.
    let ids = (cluster_id, storage_id);
    let diverged =
        Diverged::read(path)?.filter(|marker| (marker.cluster_id, marker.storage_id) == ids);
    let rebuild =
        RebuildRecord::read(path)?.filter(|record| (record.cluster_id, record.storage_id) == ids);
    let findings = Findings::load(path, storage_id)?;
    let node = StoppedNode {
        node_id,
        cluster_id,
        incarnation: storage.incarnation().0.into(),
        role,
        last_term: last.leader_id.term,
        last_index: last.index,
        committed_index: storage.committed_index(),
        applied_index: storage.applied().map_or(0, |applied| applied.index),
        diverged_index: diverged.map(|marker| marker.index),
        rebuilding: rebuild.is_some(),
        history_conflict: findings.has_conflicts(),
        last,
    };
    Ok(OpenedNode {
        node,
        membership,
        storage,
    })
}
