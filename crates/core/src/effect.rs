//! Effects: what apply leaves for the leader to act on.
//!
//! Apply does no I/O and runs on every replica, so it cannot assign or deliver anything itself. An effect only points
//! at a place in the state, and the leader reads there what to do. A late or duplicate effect is therefore harmless.

use crate::breaker::DependencyId;
use crate::ids::{DestinationNumber, InterfaceId, MessageId, Sequence, StageNumber};

/// Tells the leader's loops where to look. Effects come at least once and can be derived afresh from the state
/// ([`State::resume`](crate::State::resume)), so a new leader needs no history: each names a place, and the state says
/// what to do there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Effect {
    /// A message is PENDING, and no worker holds it (any longer): it can be assigned for its stage from its
    /// `not_before` on.
    Work {
        /// The interface.
        interface: InterfaceId,
        /// The message.
        sequence: Sequence,
    },
    /// A stage was suspended, tried or resumed, or the message with which it was tried has gone on otherwise.
    Stage {
        /// The interface.
        interface: InterfaceId,
        /// The stage.
        stage: StageNumber,
    },
    /// The release watermark moved, or the message behind it may wait for something else now.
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
    /// An order was begun, finished, abandoned or deleted with its interface, or was left open for too long.
    Order {
        /// The interface.
        interface: InterfaceId,
        /// The order.
        order: MessageId,
    },
    /// The interface is new or deleted, or its configuration changed.
    Interface {
        /// The interface.
        interface: InterfaceId,
    },
    /// A message has got through a dependency for which others may wait. A new leader finds that out by a probe.
    Passed {
        /// The message's interface.
        interface: InterfaceId,
        /// The dependency.
        dependency: DependencyId,
    },
}

const _: () = assert!(size_of::<Effect>() <= 40, "nearly every command has one");

impl Effect {
    /// The interface in which something changed.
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
