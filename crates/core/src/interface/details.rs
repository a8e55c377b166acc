//! The fields that only some messages have, such as a key or the state of a deferral.
//!
//! These fields are boxed together, so that each of the millions of messages without them pays for only one pointer.

use super::{Lineage, Settlement};
use crate::ids::{DestinationSet, MessageKey, Sequence, WallTime};
use serde::{Deserialize, Serialize};

/// The rarely used fields of a message, boxed so that most messages need no memory for them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MessageDetails {
    /// The key that related messages share, such as a patient id.
    pub key: Option<MessageKey>,
    /// If this message is a resend or a repair's copy, the sequence of the message that was copied.
    pub resend_of: Option<Sequence>,
    /// The number of losses in the current stage that were expired leases, as opposed to workers that disappeared.
    pub timeouts: u16,
    /// The number of times that the current stage has deferred the message.
    pub deferrals: u32,
    /// The opaque state from the last deferral, which the next assignment hands back to the worker. At most
    /// [`DEFER_STATE_BYTES_MAX`] bytes.
    ///
    /// [`DEFER_STATE_BYTES_MAX`]: crate::limits::DEFER_STATE_BYTES_MAX
    pub defer_state: Box<[u8]>,
    /// The deadline at which a deferred message fails, in milliseconds on the stage's clock; `None` until the first
    /// deferral in the stage.
    pub deadline_ms: Option<u64>,
    /// The time at which the message failed, in milliseconds on the interface's clock. A timed failure hold counts from
    /// this time.
    pub failed_at_ms: u64,
    /// Why the failed message was given up, if it was. A message that is given up is released as a skip marker.
    pub given_up: Option<GiveUpCause>,
    /// The destinations for which the message was canceled after its release.
    pub cancelled_for: DestinationSet,
    /// The destinations for which the message was parked, or withdrawn by a repair, after its release. Since feature
    /// level 3.
    #[serde(skip)]
    pub parked_for: DestinationSet,
    /// If the message runs an original through the stages again, the only destinations that the stages may choose.
    /// Empty means no restriction. Since feature level 5.
    #[serde(skip)]
    pub only_for: DestinationSet,
    /// The time at which Ordo created this message as a copy; 0 if the message is not a copy. Since feature level 5.
    #[serde(skip)]
    pub made_at: WallTime,
    /// How the delivery ended at each destination: who decided, when, and after how many attempts. Since feature level
    /// 5.
    #[serde(skip)]
    pub settlements: Box<[Settlement]>,
    /// The version of the stage list that the message follows, if it was restarted from its original after the stages
    /// were changed while the interface had messages; otherwise 0. Since feature level 6.
    #[serde(skip)]
    pub stage_list: u64,
    /// The history of the message's key and edits, which copies inherit. Since feature level 7.
    #[serde(skip)]
    pub lineage: Option<Box<Lineage>>,
    /// What a final rejection of this message means for its sender. Since feature level 10.
    #[serde(skip)]
    pub sender: SenderState,
}

/// What a final rejection of a message means for its sender.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum SenderState {
    /// The sender may hold an acceptance.
    #[default]
    Accepted,
    /// The sender awaits the verdict, and is told of a rejection. The state means nothing in a copy or a redrive.
    AwaitsVerdict,
    /// The message is sent again after a final rejection, so its sender cannot correct it now. Another final rejection
    /// gives that right back.
    LostCorrection,
}

/// The reason why a failed message was given up, so that it is released as a skip marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GiveUpCause {
    /// An operator skipped the message.
    ByOperator,
    /// The message's timed failure hold expired.
    ByTime,
    /// An operator discarded the dead letter, so the message no longer counts toward the dead letter cap.
    Discarded,
    /// The message got a final rejection in a stage. Since feature level 9. From level 10 on, it has a dead letter
    /// unless its sender was told.
    Rejected,
}

impl GiveUpCause {
    /// Returns true if the message has no dead letter that counts toward the cap or keeps a place in its key's order.
    #[must_use]
    pub const fn is_final(self) -> bool {
        matches!(self, Self::Discarded | Self::Rejected)
    }
}

impl MessageDetails {
    /// Returns the destinations that a message can still reach: `chosen` once the message has passed all stages, and
    /// until then every destination that a stage may choose.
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

    /// Returns the time at which this copy was created, by which queries list it; `None` if no such time is recorded.
    #[must_use]
    pub fn made_at(&self) -> Option<WallTime> {
        Some(self.made_at).filter(|at| at.0 > 0)
    }

    /// Resets the fields that apply to one run of one stage. `defer_state` is kept, because a redrive needs it; the
    /// caller clears it when the message leaves the stage.
    pub(crate) fn reset_stage_fields(&mut self) {
        self.timeouts = 0;
        self.deferrals = 0;
        self.deadline_ms = None;
        self.failed_at_ms = 0;
        self.given_up = None;
    }
}
