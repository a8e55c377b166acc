//! Commands that create, change, maintain and delete an interface.
//!
//! Apply has no timers and does no work in the background, so the leader proposes maintenance as commands too.

use super::InterfaceStart;
use crate::config::InterfaceConfig;
use crate::ids::{InterfaceId, Sequence};

/// Creates an interface.
#[derive(Clone, Debug)]
pub struct CreateInterface {
    /// The interface's id, which the leader generates at random.
    pub interface: InterfaceId,
    /// The interface's name, which must be unique in the cluster.
    pub name: String,
    /// The validated configuration. Defaults are already filled in, so that different defaults in a later version
    /// cannot change the meaning of an old entry.
    pub config: InterfaceConfig,
    /// The interface's initial holds and first sequence. Any value but the default needs feature level 4 or higher.
    pub start: InterfaceStart,
}

/// Changes an interface's configuration.
#[derive(Clone, Debug)]
pub struct UpdateInterface {
    /// The interface.
    pub interface: InterfaceId,
    /// The configuration version that the change is based on.
    pub config_version: u64,
    /// The new configuration, validated and with its defaults filled in.
    pub config: InterfaceConfig,
    /// Whether to accept a change that would end a failure hold and so release the held message.
    pub release_held: bool,
    /// Whether destinations may be removed although they have a backlog or dead letters, which are then discarded.
    pub discard: bool,
    /// Whether the stages may be changed while the interface has messages or dead letters. Since feature level 6.
    pub live: bool,
}

/// Deletes an interface, after which the name can be reused.
#[derive(Clone, Debug)]
pub struct DeleteInterface {
    /// The interface.
    pub interface: InterfaceId,
    /// If true, the interface is deleted even if it still has messages or dead letters.
    pub discard: bool,
}

/// Deletes the records of finished messages whose retention period has expired. Proposed by the leader.
#[derive(Clone, Debug)]
pub struct ForgetFinished {
    /// The interface.
    pub interface: InterfaceId,
    /// The last sequence whose record may be dropped.
    pub through: Sequence,
}

/// Quarantines an interface because a node found a broken invariant while loading the state. Proposed by the leader.
#[derive(Clone, Debug)]
pub struct QuarantineInterface {
    /// The interface.
    pub interface: InterfaceId,
    /// The invariant's name.
    pub invariant: String,
}

/// Rebuilds the derived data of a quarantined interface, and lifts the quarantine if every invariant holds then.
#[derive(Clone, Debug)]
pub struct LiftQuarantine {
    /// The interface.
    pub interface: InterfaceId,
}

/// Continues work, such as releasing or finishing messages, that exceeded the step budget of an earlier log entry.
/// Proposed by the leader.
#[derive(Clone, Copy, Debug)]
pub struct Continue {
    /// The interface.
    pub interface: InterfaceId,
}
