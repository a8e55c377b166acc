//! Tags by which the leader's loops recognize the results of their proposals.

use crate::ids::{DestinationKey, MessageRef, SessionId, SubscriptionKey};
use ordo_core::{DestinationNumber, InterfaceId, MessageId, PrefixKey, StageNumber, Turn};

/// Identifies a proposal made by the loops.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Tag {
    /// Losses, in the order of the commands.
    Losses(Vec<(MessageRef, StageNumber, Turn)>),
    /// Probes of suspended stages, and messages whose stages' deadlines have passed.
    Stages,
    /// A grant.
    Grant(DestinationKey, SubscriptionKey),
    /// The end of one.
    GrantEnd(DestinationKey),
    /// A change of the owner of a prefix.
    GrantPrefix(PrefixKey),
    /// Positions that a consumer's stream has presented.
    Positions {
        /// The stream.
        session: SessionId,
        /// True if one of them confirms a gap.
        has_gap: bool,
    },
    /// The end of the time for which an interface, or one of its destinations, was held.
    TimeUp(InterfaceId, Period),
    /// Work that earlier entries have left.
    Continue,
}

/// What ends by itself, in an interface.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Period {
    /// The hold of its first unreleased message.
    Message,
    /// The hold of a destination's head.
    Delivery(DestinationNumber),
    /// The time in which a producer may finish an order.
    Order(MessageId),
}
