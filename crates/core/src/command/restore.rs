//! Commands that begin a new incarnation and resume its traffic. All of them need feature level 3.
//!
//! A restore is a command so that the ordinary state machine carries it out, and no other code has to change stored
//! rows.

use crate::ids::{DestinationNumber, Incarnation, InterfaceId, Sequence, WallTime};
use crate::shared_history::SharedHistory;
use uuid::Uuid;

/// Begins a new incarnation: records a branch point and sets a restore hold on every interface, ends all grants, raises
/// all epochs, and writes an audit row. The command visits every interface, so it is applied offline and never within
/// [`Operate`](super::Operate).
///
/// Afterward the state accepts ingests from any Raft term. Log indexes must keep increasing, however, because stored
/// rows are keyed by them.
#[derive(Clone, Debug)]
pub struct Restore {
    /// The new incarnation, from [`Incarnation::choose`].
    pub incarnation: Incarnation,
    /// The id of the cluster whose state is restored.
    pub previous_cluster: Uuid,
    /// The index of the previous cluster's last log entry that the restored state includes.
    pub log_index: u64,
    /// The wall-clock time of the log entry at `log_index`.
    pub restored_to: WallTime,
    /// The point at which the old and new histories diverge, if that is before `log_index` because the later entries
    /// may never have been committed.
    pub shared: Option<Box<SharedHistory>>,
    /// The incarnations that have forked because their nodes were reverted or cloned. These can be the incarnation that
    /// ends and any of its ancestors. Since feature level 6.
    pub forked: Vec<Incarnation>,
    /// The operator who runs the restore, for the audit row.
    pub actor: String,
    /// The reason that the operator gave, for the audit row.
    pub why: String,
}

/// Ends the restore holds of some interfaces. Interfaces that are unknown or not held are skipped.
#[derive(Clone, Debug)]
pub struct ReleaseInterfaces {
    /// The interfaces whose holds end, at most [`RELEASED_AT_ONCE`](crate::limits::RELEASED_AT_ONCE).
    pub interfaces: Vec<InterfaceId>,
    /// Whether to end the hold on ingest, so that the interfaces accept new messages and multipart orders.
    pub ingest: bool,
    /// Whether to end the hold on stages and deliveries.
    pub delivery: bool,
}

/// Records that a destination's receiver already has every message up to a sequence, and ends the destination's
/// position hold.
#[derive(Clone, Copy, Debug)]
pub struct MarkReceived {
    /// The interface.
    pub interface: InterfaceId,
    /// The destination.
    pub destination: DestinationNumber,
    /// The last sequence that the receiver has, at most the interface's last sequence. Unreleased messages up to here
    /// count as acknowledged once they are released. The value replaces that of an earlier command, but never moves the
    /// checkpoint back.
    pub through: Sequence,
}
