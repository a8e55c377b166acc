//! Commands that move an interface between Ordo and another system. All of them need feature level 4.
//!
//! Each command names the desired state, so the commands are idempotent.

use crate::ids::{DestinationNumber, InterfaceId, Sequence, Turn};
use crate::level::FeatureLevel;

/// The initial state of a new interface. These options are separate from the configuration, so that no later update
/// repeats or resets them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InterfaceStart {
    /// True if every destination starts with an operator hold.
    pub held: bool,
    /// The sequence of the interface's first message, from 1 to
    /// [`FIRST_SEQUENCE_MAX`](crate::limits::FIRST_SEQUENCE_MAX).
    pub first_sequence: Sequence,
    /// True if the interface accepts nothing until [`SetFirstSequence`] is applied. Since feature level 5.
    pub first_sequence_pending: bool,
    /// A template interface. Each new destination starts with the operator holds of the template's destination of the
    /// same name. Since feature level 8.
    pub held_like: Option<InterfaceId>,
}

impl Default for InterfaceStart {
    fn default() -> Self {
        Self {
            held: false,
            held_like: None,
            first_sequence: Sequence::first(),
            first_sequence_pending: false,
        }
    }
}

impl InterfaceStart {
    /// Returns the feature level and name of each option in use that needs a level above 2, like
    /// [`InterfaceConfig::needed_levels`](crate::InterfaceConfig::needed_levels).
    pub fn needed_levels(&self) -> impl Iterator<Item = (FeatureLevel, &'static str)> + use<> {
        FeatureLevel::needed_by([
            (
                FeatureLevel::OPERATOR_HOLDS,
                "creating an interface held",
                self.held,
            ),
            (
                FeatureLevel::MIGRATION,
                "first_sequence",
                self.first_sequence != Sequence::first(),
            ),
            (
                FeatureLevel::PENDING_FIRST_SEQUENCE,
                "a pending first sequence",
                self.first_sequence_pending,
            ),
        ])
    }
}

/// Puts an operator hold on one or all destinations. A destination that already has a hold with this reason is left
/// unchanged. Below feature level 5, so is a destination with any operator hold.
#[derive(Clone, Debug)]
pub struct HoldDelivery {
    /// The interface.
    pub interface: InterfaceId,
    /// The destination; `None` for all.
    pub destination: Option<DestinationNumber>,
    /// The operator's reason, which may be empty.
    pub reason: String,
}

/// Ends operator holds. Other kinds of hold and pauses are not affected.
#[derive(Clone, Debug)]
pub struct EndDeliveryHold {
    /// The interface.
    pub interface: InterfaceId,
    /// The destination; `None` for all.
    pub destination: Option<DestinationNumber>,
    /// The turn of `destination` that the operator saw. The command is refused if the turn has changed. `None` skips
    /// this check.
    pub turn: Option<Turn>,
    /// Only the hold with this reason ends; `None` ends all operator holds. Since feature level 5.
    pub reason: Option<String>,
}

/// Sets the sequence of the first message of an interface that has never had one.
#[derive(Clone, Copy, Debug)]
pub struct SetFirstSequence {
    /// The interface.
    pub interface: InterfaceId,
    /// The sequence for the first message, from 1 to [`FIRST_SEQUENCE_MAX`](crate::limits::FIRST_SEQUENCE_MAX).
    pub first_sequence: Sequence,
}

/// Marks an interface as switched back to another system, or clears the mark.
#[derive(Clone, Copy, Debug)]
pub struct SetForwarding {
    /// The interface.
    pub interface: InterfaceId,
    /// True switches the interface back, which requires it to be draining and fully drained. False switches it over to
    /// Ordo, which ends the draining and puts an operator hold on every destination.
    pub forwarding: bool,
}
