//! The outcomes other than a delivery, as people filter messages by them.
//!
//! Apply and queries share this classification, so the search index agrees with what a query reads from a record.

use super::{Details, FailCause, Slot, Status};
use crate::ids::{DestinationNumber, DestinationSet};

/// Why a destination did not get a message that was meant for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Undelivered {
    /// It failed in a stage, or the receiver refused it.
    Failed,
    /// A stage filtered it.
    Filtered,
    /// An operator cancelled it.
    Cancelled,
    /// It was kept back because its key was held.
    Parked,
}

impl Undelivered {
    /// The outcome of a message with these fields for a destination that it is meant for.
    pub(crate) fn of(
        status: Status,
        rejected: DestinationSet,
        details: Option<&Details>,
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
    /// Why a destination does not get this message. `None` if it has got it, may still get it, or is not meant to.
    #[must_use]
    pub fn undelivered(&self, destination: DestinationNumber) -> Option<Undelivered> {
        let details = self.details.as_deref();
        if self.destinations.contains(destination) {
            Undelivered::of(self.status, self.rejected, details, destination)
        } else {
            None
        }
    }
}
