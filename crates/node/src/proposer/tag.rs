//! Tags by which the leader's loops recognize the results of their proposals.

use crate::ids::{DestinationKey, MessageRef, SessionId, SubscriptionKey};
use ordo_core::{DestinationNumber, InterfaceId, MessageId, PrefixKey, StageNumber, Turn};

/// Identifies a proposal made by the leader loops, so that its result reaches the code that waits for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProposalTag {
    /// `Loss` commands. Lists the assignment that each one is about, in the order of the commands.
    Losses(Vec<(MessageRef, StageNumber, Turn)>),
    /// Commands that probe suspended stages, or fail deferred messages whose deadlines have passed.
    Stages,
    /// A `Grant` of this destination to this subscription.
    Grant(DestinationKey, SubscriptionKey),
    /// A `GrantEnd` for this destination.
    GrantEnd(DestinationKey),
    /// A change of the consumer that owns a prefix of interface names.
    GrantPrefix(PrefixKey),
    /// Commands that record the receiver positions reported on one consumer stream.
    Positions {
        /// The consumer's stream.
        session: SessionId,
        /// True if one of the positions confirms that the receiver has lost messages.
        has_gap: bool,
    },
    /// Commands that end an expired failure hold or multipart order of this interface.
    TimeUp(InterfaceId, TimedHold),
    /// `Continue` commands, for work that earlier entries have left over.
    Continue,
}

/// A hold or multipart order of an interface that expires after a time limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TimedHold {
    /// The failure hold on the interface's first unreleased message.
    Message,
    /// The failure hold on this destination's head.
    Delivery(DestinationNumber),
    /// The time within which a producer must finish this multipart order.
    Order(MessageId),
}
