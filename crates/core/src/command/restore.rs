//! Commands that begin a new incarnation and resume its traffic. All of them need feature level 3.
//!
//! A restore is a command so that the ordinary state machine carries it out, and no other code has to change stored
//! rows.

use crate::ids::{DestinationNumber, Incarnation, InterfaceId, Sequence, WallTime};
use crate::shared_history::SharedHistory;
use uuid::Uuid;

/// Begins a new incarnation: branches and holds every interface, ends all grants, raises all epochs, and writes an audit
/// row. It visits every interface, so it is applied offline, and not within [`Operate`](super::Operate).
///
/// Afterwards the state accepts ingests from any term, but log indexes must go on rising: rows are keyed by them.
#[derive(Clone, Debug)]
pub struct Restore {
    /// The new incarnation, from [`Incarnation::choose`].
    pub incarnation: Incarnation,
    /// The id of the cluster that is continued.
    pub previous_cluster: Uuid,
    /// The last log entry of that cluster that the state contains.
    pub log_index: u64,
    /// The wall time of that entry.
    pub restored_to: WallTime,
    /// Where the histories branch, if that is before `log_index`: the later entries may never have been committed.
    pub shared: Option<Box<SharedHistory>>,
    /// The incarnations that had several histories, because their nodes were reverted or cloned: the one that ends, or
    /// its ancestors. Since feature level 6.
    pub forked: Vec<Incarnation>,
    /// Who restores, for the audit row.
    pub actor: String,
    /// Why, for the audit row.
    pub why: String,
}

/// Ends the holds that a restore put on interfaces. Those that are unknown or not held are skipped.
#[derive(Clone, Debug)]
pub struct ReleaseInterfaces {
    /// At most [`RELEASED_AT_ONCE`](crate::limits::RELEASED_AT_ONCE) interfaces.
    pub interfaces: Vec<InterfaceId>,
    /// Lets them accept new messages and orders.
    pub ingest: bool,
    /// Lets their stages and deliveries go on.
    pub delivery: bool,
}

/// Says that a destination's receiver already has everything through a sequence, and ends the hold of a receiver that is
/// ahead.
#[derive(Clone, Copy, Debug)]
pub struct MarkReceived {
    /// The interface.
    pub interface: InterfaceId,
    /// The destination.
    pub destination: DestinationNumber,
    /// At most the last sequence. Unreleased messages count as acknowledged when they are released. It replaces an
    /// earlier mark, as far as the checkpoint has not passed that.
    pub through: Sequence,
}
