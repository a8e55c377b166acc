//! Effects: notifications from apply that the leader has work to do.
//!
//! Apply does no I/O and runs on every replica, so it cannot assign or deliver anything itself. An effect only points
//! to a part of the state, from which the leader reads what to do. A late or duplicate effect is therefore harmless.

use crate::breaker::DependencyId;
use crate::ids::{DestinationNumber, InterfaceId, MessageId, Sequence, StageNumber};

/// Tells the leader loops which part of the state to check for work.
///
/// Effects are delivered at least once, and can be regenerated from the state with
/// [`State::resume`](crate::State::resume), so a new leader needs no history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Effect {
    /// A message is PENDING and no worker holds it, so the leader can assign it once its `not_before` time has come.
    Work {
        /// The interface.
        interface: InterfaceId,
        /// The message.
        sequence: Sequence,
    },
    /// A stage was suspended, probed or resumed, or its probe message was dealt with in another way.
    Stage {
        /// The interface.
        interface: InterfaceId,
        /// The stage.
        stage: StageNumber,
    },
    /// The watermark has moved, or the reason why the first unreleased message waits may have changed.
    Released {
        /// The interface.
        interface: InterfaceId,
    },
    /// A destination's grant, epoch, checkpoint or suspension changed.
    Destination {
        /// The interface.
        interface: InterfaceId,
        /// The destination.
        destination: DestinationNumber,
    },
    /// A multipart order was begun, finished, abandoned or deleted with its interface, or has expired.
    Order {
        /// The interface.
        interface: InterfaceId,
        /// The multipart order's id.
        order: MessageId,
    },
    /// The interface is new or deleted, or its configuration changed.
    Interface {
        /// The interface.
        interface: InterfaceId,
    },
    /// A dependency has accepted a message, so the leader can wake messages that wait for that dependency. A new leader
    /// does not get this effect, and detects the recovery with a probe instead.
    Passed {
        /// The message's interface.
        interface: InterfaceId,
        /// The dependency.
        dependency: DependencyId,
    },
}

const _: () = assert!(size_of::<Effect>() <= 40, "nearly every command has one");

impl Effect {
    /// Returns the interface that this effect refers to.
    #[must_use]
    pub const fn interface(&self) -> InterfaceId {
        match *self {
            Self::Work { interface, .. }
            | Self::Stage { interface, .. }
            | Self::Released { interface }
            | Self::Destination { interface, .. }
            | Self::Order { interface, .. }
            | Self::Passed { interface, .. }
            | Self::Interface { interface } => interface,
        }
    }
}
