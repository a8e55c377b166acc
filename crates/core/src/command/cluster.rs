//! Commands about the whole cluster: the audit trail, the comparison of replicas and the feature level.
//!
//! These commands go through the log because each must take effect at the same index on every replica.

use super::Command;
use crate::level::FeatureLevel;

/// Wraps an operator's command, so that an audit row is written if the command changes something.
#[derive(Clone, Debug)]
pub struct Operate {
    /// The name of the operator, for the audit row.
    pub actor: String,
    /// The reason that the operator gave, for the audit row.
    pub why: String,
    /// The operator's command that is wrapped.
    pub command: Box<Command>,
}

/// Writes an audit row for an action that happens outside the state machine: a membership change or a read.
#[derive(Clone, Debug)]
pub struct RecordAction {
    /// The name of the caller, for the audit row.
    pub actor: String,
    /// The reason that the caller gave, for the audit row.
    pub why: String,
    /// A one-word name of the action.
    pub action: String,
    /// Name of the interface; empty for the cluster. Ignored below feature level 3.
    pub interface: String,
    /// A human-readable description of the action's target.
    pub detail: String,
}

/// Marks the log entry at which every replica hashes its state, so that the hashes can be compared. The command changes
/// nothing. The leader proposes it only from feature level 3 on.
#[derive(Clone, Copy, Debug)]
pub struct HashState {
    /// True if this command only announces an upcoming `HashState`, so that replicas can save their state beforehand.
    pub is_announcement: bool,
}

/// Raises the cluster's feature level. The leader proposes it only when every member supports that level.
#[derive(Clone, Copy, Debug)]
pub struct RaiseLevel {
    /// The new level.
    pub level: FeatureLevel,
}
