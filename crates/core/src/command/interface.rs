//! Commands that create, change, maintain and delete an interface.
//!
//! Apply has no timers and does no work in the background, so the leader proposes maintenance as commands too.

use super::InterfaceStart;
use crate::config::InterfaceConfig;
use crate::ids::{InterfaceId, Sequence};

/// Creates an interface.
#[derive(Clone, Debug)]
pub struct CreateInterface {
    /// The interface's id, drawn by the leader.
    pub interface: InterfaceId,
    /// Its name, which must be unique.
    pub name: String,
    /// Valid, with defaults filled in: other defaults in a later version must not change the meaning of an old entry.
    pub config: InterfaceConfig,
    /// Its holds and its first sequence. Anything but the default needs feature level 4.
    pub start: InterfaceStart,
}

/// Changes an interface's configuration.
#[derive(Clone, Debug)]
pub struct UpdateInterface {
    /// The interface.
    pub interface: InterfaceId,
    /// The configuration version that the change is based on.
    pub config_version: u64,
    /// Valid, defaults filled in.
    pub config: InterfaceConfig,
    /// Allows a change by which a held message is released.
    pub release_held: bool,
    /// Allows removing destinations with their backlog and their dead letters.
    pub discard: bool,
    /// Allows changing the stages while there are messages or dead letters. Since feature level 6.
    pub live: bool,
}

/// Deletes an interface. Its name is free afterwards.
#[derive(Clone, Debug)]
pub struct DeleteInterface {
    /// The interface.
    pub interface: InterfaceId,
    /// Deletes it with all messages and dead letters that it still has.
    pub discard: bool,
}

/// Drops the records of finished messages whose retention is over. Proposed by the leader.
#[derive(Clone, Debug)]
pub struct ForgetFinished {
    /// The interface.
    pub interface: InterfaceId,
    /// The last sequence whose record may be dropped.
    pub through: Sequence,
}

/// Quarantines an interface with a broken invariant that a node found when it loaded its state. Proposed by the leader.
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

/// Goes on with work for which an earlier entry had no steps left. Proposed by the leader.
#[derive(Clone, Copy, Debug)]
pub struct Continue {
    /// The interface.
    pub interface: InterfaceId,
}
