//! The fields that only some messages have, such as a key or the state of a deferral.
//!
//! They are boxed together, so that each of the millions of other messages pays for one pointer only.

use super::{Lineage, Settlement};
use crate::ids::{DestinationSet, MessageKey, Sequence, WallTime};
use serde::{Deserialize, Serialize};

/// Parts of a message that most have not, kept apart so that the others need no memory for them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Details {
    /// What it shares with other messages of one patient or order.
    pub key: Option<MessageKey>,
    /// The delivered message that it sends once more.
    pub resend_of: Option<Sequence>,
    /// Losses of its stage that were leases which passed; the others were workers that vanished.
    pub timeouts: u16,
    /// Times that its stage deferred it.
    pub deferrals: u32,
    /// What the worker that deferred it last wants back, [`DEFER_STATE_BYTES_MAX`] bytes at most.
    ///
    /// [`DEFER_STATE_BYTES_MAX`]: crate::limits::DEFER_STATE_BYTES_MAX
    pub defer_state: Box<[u8]>,
    /// End of the time that its stage allows for deferrals, by the stage's clock.
    pub deadline_ms: Option<u64>,
    /// Time at which it failed, by the interface's clock.
    pub failed_at_ms: u64,
    /// Who gave it up after it had failed. It is released as a skip marker then.
    pub given_up: Option<GivenUp>,
    /// Destinations for which it was cancelled after its release.
    pub cancelled_for: DestinationSet,
    /// Destinations for which it was parked, or withdrawn by a repair, after its release. Since feature level 3.
    #[serde(skip)]
    pub parked_for: DestinationSet,
    /// The only destinations that its stages may choose, if it runs an original through them again; else none. Since
    /// feature level 5, like the next two.
    #[serde(skip)]
    pub only_for: DestinationSet,
    /// When the system made it from another message; 0 for other messages.
    #[serde(skip)]
    pub made_at: WallTime,
    /// How destinations were done with it.
    #[serde(skip)]
    pub settlements: Box<[Settlement]>,
    /// The version of its list of stages, if it started from its original after a live change; else 0. Since feature
    /// level 6.
    #[serde(skip)]
    pub stage_list: u64,
    /// Since feature level 7.
    #[serde(skip)]
    pub lineage: Option<Box<Lineage>>,
}

/// Who gave up a failed message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GivenUp {
    /// An operator.
    ByOperator,
    /// The time for which it was held.
    ByTime,
    /// An operator, who discarded its dead letter: it needs no capacity among those.
    Discarded,
    /// Its stage, whose rejections are final. It is treated as if it had been discarded. Since feature level 9.
    Rejected,
}

impl GivenUp {
    /// True if the message has no dead letter, so that no decision can bring it back in place.
    #[must_use]
    pub const fn is_final(self) -> bool {
        matches!(self, Self::Discarded | Self::Rejected)
    }
}

impl Details {
    /// The destinations that a message can reach: those `chosen` once it has passed its stages, and until then all that
    /// a stage may choose.
    #[must_use]
    pub fn reachable(
        details: Option<&Self>,
        chosen: DestinationSet,
        has_passed_stages: bool,
    ) -> DestinationSet {
        match details.map(|details| details.only_for) {
            _ if has_passed_stages => chosen,
            None | Some(DestinationSet::NONE) => DestinationSet::ALL,
            Some(named) => named,
        }
    }

    /// The time by which a copy is listed, if it has one of its own.
    #[must_use]
    pub fn made_at(&self) -> Option<WallTime> {
        Some(self.made_at).filter(|at| at.0 > 0)
    }

    /// Forgets what counted in one stage only. The state of a deferral stays for a redrive, and goes with the stage.
    pub(crate) fn begin_again(&mut self) {
        self.timeouts = 0;
        self.deferrals = 0;
        self.deadline_ms = None;
        self.failed_at_ms = 0;
        self.given_up = None;
    }
}
