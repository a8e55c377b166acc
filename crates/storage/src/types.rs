//! The type configuration and type aliases for openraft.
//!
//! A log entry's data is opaque bytes, so the log and the network carry entries without decoding them. Entries contain
//! patient data, and openraft formats them in its diagnostic messages, so their `Debug` and `Display` output shows only
//! a length.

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
/// The id of a leader, which consists of the term and the node id.
pub type LeaderId = openraft::alias::LeaderIdOf<TypeConfig>;
/// A Raft vote.
pub type Vote = openraft::alias::VoteOf<TypeConfig>;
/// A log entry.
pub type Entry = openraft::alias::EntryOf<TypeConfig>;
/// The contents of a log entry: nothing (blank), a proposal's data, or a membership.
pub type EntryPayload = openraft::alias::PayloadOf<TypeConfig>;
/// The voters and learners of the cluster.
pub type Membership = openraft::Membership<u64, Member>;
/// A membership and the id of the log entry that established it.
pub type StoredMembership = openraft::alias::StoredMembershipOf<TypeConfig>;
/// The last log id and the membership that a snapshot covers.
pub type SnapshotMeta = openraft::alias::SnapshotMetaOf<TypeConfig>;
/// A snapshot's metadata and directory, as openraft handles them.
pub type Snapshot = openraft::alias::SnapshotOf<TypeConfig, SnapshotDirectory>;

/// Returns the size of an entry's encoded commands in bytes, or 0 for a blank or membership entry.
#[must_use]
pub fn entry_bytes(entry: &Entry) -> usize {
    match &entry.payload {
        EntryPayload::Normal(data) => data.0.len(),
        EntryPayload::Blank | EntryPayload::Membership(_) => 0,
    }
}

/// The protobuf encoding of one proposal's commands. The log and the network treat the bytes as opaque.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct EntryData(pub Bytes);

impl fmt::Display for EntryData {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

// Entries contain patient data, so only their length may appear in diagnostic output.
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
    /// The address at which other nodes reach this member, as `host:port`.
    pub peer: String,
    /// The address at which clients reach this member, as `host:port`.
    pub public: String,
    /// A random id that is generated when the member's data directory is first used. A node that lost its directory
    /// returns with a different id and is not accepted as this member, because it has forgotten its votes and log
    /// entries.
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

/// The directory of a snapshot, which contains a checkpoint of the state store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotDirectory {
    /// The directory's path.
    pub path: PathBuf,
}
