//! Commands that move an interface between Ordo and another system. All of them need feature level 4.
//!
//! Each names the state that it wants, so a repeat changes nothing.

use crate::ids::{DestinationNumber, InterfaceId, Sequence, Turn};
use crate::level::FeatureLevel;

/// How a new interface starts. It is not part of the configuration, so no update repeats or resets it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InterfaceStart {
    /// Every destination starts with an operator hold.
    pub held: bool,
    /// The sequence of its first message, from 1 to [`FIRST_SEQUENCE_MAX`](crate::limits::FIRST_SEQUENCE_MAX).
    pub first_sequence: Sequence,
    /// It accepts nothing until [`SetFirstSequence`]. Since feature level 5.
    pub first_sequence_pending: bool,
    /// Each destination starts with the operator holds that it has on this interface. Since feature level 8.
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
    /// As [`InterfaceConfig::needed_levels`](crate::InterfaceConfig::needed_levels).
    pub fn needed_levels(&self) -> impl Iterator<Item = (FeatureLevel, &'static str)> + use<> {
        FeatureLevel::needed_by([
            (4, "creating an interface held", self.held),
            (
                4,
                "first_sequence",
                self.first_sequence != Sequence::first(),
            ),
            (5, "a pending first sequence", self.first_sequence_pending),
        ])
    }
}

/// Puts an operator hold on destinations. One that has a hold for this reason, or any below feature level 5, stays as
/// it is.
#[derive(Clone, Debug)]
pub struct HoldDelivery {
    /// The interface.
    pub interface: InterfaceId,
    /// The destination; `None` for all.
    pub destination: Option<DestinationNumber>,
    /// The operator's reason, which may be empty.
    pub reason: String,
}

/// Ends operator holds, and no other hold or pause.
#[derive(Clone, Debug)]
pub struct EndDeliveryHold {
    /// The interface.
    pub interface: InterfaceId,
    /// The destination; `None` for all.
    pub destination: Option<DestinationNumber>,
    /// With a destination: the turn that the operator saw. `None` ends the hold in any case.
    pub turn: Option<Turn>,
    /// The reason of the only hold to end; `None` for all. Since feature level 5.
    pub reason: Option<String>,
}

/// Sets the sequence of the first message of an interface that has never had one.
#[derive(Clone, Copy, Debug)]
pub struct SetFirstSequence {
    /// The interface.
    pub interface: InterfaceId,
    /// From 1 to [`FIRST_SEQUENCE_MAX`](crate::limits::FIRST_SEQUENCE_MAX).
    pub first_sequence: Sequence,
}

/// Marks an interface as switched back to another system, or clears the mark.
#[derive(Clone, Copy, Debug)]
pub struct SetForwarding {
    /// The interface.
    pub interface: InterfaceId,
    /// True needs an interface that is draining and drained. False ends the draining and holds every destination.
    pub forwarding: bool,
}
