//! Durable storage of a node: the Raft log, the state and its snapshots.
//!
//! - `log`: the Raft log's segment files. `raft_log` adapts them to openraft.
//! - `entry`: encodes and decodes the commands of a log entry.
//! - `store`: the state on disk, in RocksDB. `engine` is the trait through which tests substitute another key-value map.
//! - `snapshot`: builds, sends, receives and retains snapshots of the store.
//! - `scrub`: verifies the files of a running node.
//! - `stopped`: reads the log and the state of a stopped node without changing them.
//! - `machine`: the thread that owns the in-memory state and applies entries to it.

mod disk;
mod driver;
pub mod engine;
pub mod entry;
mod error;
pub mod log;
mod machine;
mod raft_log;
mod runtime;
mod scrub;
mod snapshot;
mod stopped;
mod store;
mod types;

pub use disk::{Disk, DiskFile, FileDisk, sync_directory};
pub use driver::{WorkDriver, lower_priority};
pub use error::{LogError, StoreError};
pub use machine::job_loop::MachineLoop;
pub use machine::raft::Builder as SnapshotBuilder;
pub use machine::requested_hash::RequestedHash;
pub use machine::{
    ApplyBatch, Machine, MachineHandle, MachineOptions, MachineStep, MachineStopped, Observer,
    StateView, StepWatch,
};
pub use raft_log::{APPEND_BYTES, LogEntries, RaftLog, decode_record, last_log_id_of};
pub use runtime::OrdoRuntime;
pub use scrub::Scrub;
pub use snapshot::SnapshotSendGuard;
pub use snapshot::manifest::SnapshotFile;
pub use snapshot::pinned::PinnedSnapshot;
pub use snapshot::receive::{ExistingFilePrefix, ReceivedSnapshot, SnapshotReceiver};
pub use snapshot::send::{SnapshotChunk, SnapshotReader};
pub use stopped::StoppedStorage;
pub use store::bodies::Body;
pub use store::directory::{disk_bytes, disk_free_bytes};
pub use store::engine::{CompactionPause, RangeEstimate};
pub use store::hash::{StateHash, StateHasher};
pub use store::keys::{KeyError, decode as decode_key, encode as encode_key};
pub use store::lineage::{LeaderLineage, log_ids_conflict};
pub use store::meta::AppliedMeta;
pub use store::queries::TermLookup;
pub use store::rocks::open::{wait_before_exit, wait_until_closed};
pub use store::rows::RowError;
pub use store::space::{StoreUsage, TableFile};
pub use store::warm::BodyLocation;
pub use store::{StateStore, StoreOptions, StoreStats};
pub use types::{
    Entry, EntryData, EntryPayload, EntryReply, LeaderId, LogId, Member, Membership, Snapshot,
    SnapshotDirectory, SnapshotMeta, StoredMembership, TypeConfig, Vote, entry_bytes,
};
