//! Classifies the outcomes other than a delivery, by which users can filter messages.
//!
//! Apply and queries share this classification, so the search index agrees with what a query reads from a record.

use super::{FailCause, MessageDetails, Slot, Status};
use crate::ids::{DestinationNumber, DestinationSet};

/// The reason why a destination did not get a message that was routed to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum UndeliveredCause {
    /// The message failed in a stage, or the receiver refused it.
    Failed,
    /// A stage filtered the message.
    Filtered,
    /// An operator canceled the message.
    Cancelled,
    /// The message was parked because its key was held.
    Parked,
}

impl UndeliveredCause {
    /// Classifies a message's outcome at a destination to which it is routed. `None` if the message was delivered or
    /// still can be.
    pub(crate) fn of(
        status: Status,
        rejected: DestinationSet,
        details: Option<&MessageDetails>,
        destination: DestinationNumber,
    ) -> Option<Self> {
        match status.for_destination(details, destination) {
            Status::Pending | Status::Ready => {
                rejected.contains(destination).then_some(Self::Failed)
            }
            Status::Parked | Status::Failed(FailCause::HeldKey) => Some(Self::Parked),
            Status::Failed(_) => Some(Self::Failed),
            Status::Filtered => Some(Self::Filtered),
            Status::Cancelled => Some(Self::Cancelled),
        }
    }
}

impl Slot {
    /// Returns why `destination` does not get this message. `None` if the message was delivered there, still can be, or
    /// is not routed there.
    #[must_use]
    pub fn undelivered(&self, destination: DestinationNumber) -> Option<UndeliveredCause> {
        let details = self.details.as_deref();
        if self.destinations.contains(destination) {
            UndeliveredCause::of(self.status, self.rejected, details, destination)
        } else {
            None
        }
    }
}
