//! The types with which Ordo uses openraft.
//!
//! An entry is opaque bytes, so the log and the network carry it without decoding it. Entries hold patients' data and
//! openraft formats them for its own log lines, so their `Debug` and `Display` show only a length.

use crate::runtime::OrdoRuntime;
use bytes::Bytes;
use ordo_core::Reply;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::path::PathBuf;
use uuid::Uuid;

openraft::declare_raft_types!(
    /// Type configuration for openraft.
    pub TypeConfig:
        D = EntryData,
        R = EntryReply,
        NodeId = u64,
        Node = Member,
        AsyncRuntime = OrdoRuntime,
);

/// The id of a log entry.
pub type LogId = openraft::alias::LogIdOf<TypeConfig>;
/// The id of a leader: term and node.
pub type LeaderId = openraft::alias::LeaderIdOf<TypeConfig>;
/// A vote.
pub type Vote = openraft::alias::VoteOf<TypeConfig>;
/// A log entry.
pub type Entry = openraft::alias::EntryOf<TypeConfig>;
/// Contents of a log entry.
pub type EntryPayload = openraft::alias::PayloadOf<TypeConfig>;
/// The voters and learners of the cluster.
pub type Membership = openraft::Membership<u64, Member>;
/// A membership and the id of the entry that set it.
pub type StoredMembership = openraft::alias::StoredMembershipOf<TypeConfig>;
/// Log id and membership that a snapshot covers.
pub type SnapshotMeta = openraft::alias::SnapshotMetaOf<TypeConfig>;
/// A snapshot: its metadata and its directory.
pub type Snapshot = openraft::alias::SnapshotOf<TypeConfig, SnapshotDirectory>;

/// Size of an entry's commands in bytes.
#[must_use]
pub fn entry_bytes(entry: &Entry) -> usize {
    match &entry.payload {
        EntryPayload::Normal(data) => data.0.len(),
        EntryPayload::Blank | EntryPayload::Membership(_) => 0,
    }
}

/// Encoded protobuf of one proposal. The log and the network carry it without looking inside.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct EntryData(pub Bytes);

impl fmt::Display for EntryData {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

// Entries hold patients' data: only their length may reach a log line.
impl fmt::Debug for EntryData {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "EntryData({} bytes)", self.0.len())
    }
}

impl From<Bytes> for EntryData {
    fn from(bytes: Bytes) -> Self {
        Self(bytes)
    }
}

/// Result of applying one entry: one reply for each command, in order. Empty for entries without commands.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct EntryReply(pub Vec<Reply>);

impl fmt::Display for EntryReply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} replies", self.0.len())
    }
}

impl fmt::Debug for EntryReply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "EntryReply({} replies)", self.0.len())
    }
}

/// A member of the cluster, as stored in the membership.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Member {
    /// Address for the other nodes, `host:port`.
    pub peer: String,
    /// Address for clients, `host:port`.
    pub public: String,
    /// Id drawn at the first start of its data directory. A node that lost its directory comes back with another id and
    /// is no longer a peer: it must not vote on what it forgot.
    pub storage_id: Uuid,
}

impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "peer {} public {} storage {}",
            self.peer, self.public, self.storage_id
        )
    }
}

/// A snapshot: a directory with a checkpoint of the state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotDirectory {
    /// The directory's path.
    pub path: PathBuf,
}
