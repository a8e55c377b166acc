//! A destination: its checkpoint, its grant, and the attempts to deliver its first unacknowledged message.
//!
//! The attempts are replicated, so that a new leader neither resets their count nor sends during a pause. What only a
//! failing destination needs is boxed, which keeps the others small.

use super::{Contents, DestinationReplies, FailCause, Receiver, RepairHold, Standing};
use crate::breaker::DependencyId;
use crate::ids::{ClusterTime, ConsumerId, DestinationNumber, Epoch, Sequence, Turn, WallTime};
use crate::limits::{RENUMBERINGS_MAX, TRIES_MAX, TRY_REASON_BYTES_MAX};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::ops::{Deref, RangeInclusive};

const _: () = assert!(
    size_of::<Destination>() == 144,
    "rare fields belong in its details"
);

/// State of a destination. New fields must be added at the end of its details: rows stored earlier lack them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Destination {
    /// The last acknowledged sequence: everything up to it is done.
    pub checkpoint: Sequence,
    /// Epoch of the last grant; it never decreases, not even if the destination is removed and comes back.
    pub epoch: Epoch,
    /// Holder of the grant.
    pub holder: Option<Holder>,
    /// Nothing is sent before; [`ClusterTime::NEVER`] while it is held.
    pub suspended_until: ClusterTime,
    /// Failed attempts at checkpoint + 1.
    pub attempts: u32,
    /// The consumer's last answer about checkpoint + 1 that was not an ack; empty only if there was none.
    pub reason: String,
    /// Messages acknowledged so far.
    pub delivered: u64,
    /// Skip markers acknowledged, and messages rejected, so far.
    pub skipped: u64,
    /// Times that checkpoint + 1 may have reached the receiver and is sent again.
    pub repeats: u32,
    /// Raised by every answer but an ack and by every decision of an operator; never reset.
    pub turn: Turn,
    /// The last message that a consumer has acknowledged, or 0 if its receiver need not have any. Since feature level 7.
    /// For a placeholder, it is the checkpoint at the removal.
    #[serde(skip)]
    pub last_acknowledged: Sequence,
    /// The receiver of its last grant. Since feature level 8.
    #[serde(skip)]
    pub dependency: DependencyId,
    /// The receiver of its last grant stores positions. Since feature level 8.
    #[serde(skip)]
    pub stores_positions: bool,
    /// True if `last_acknowledged` is from before the last restore. Deliveries do not name it then, because only the leader
    /// can compare positions of two incarnations. Since feature level 8.
    #[serde(skip)]
    pub is_acknowledged_before_restore: bool,
    /// What most destinations have not. It is read without naming this field.
    #[serde(serialize_with = "put_details", deserialize_with = "read_details")]
    pub details: Option<Box<DestinationDetails>>,
}

/// Parts of a destination that most have not, kept apart so that the others need no memory for them. They are read as
/// if they were the destination's own fields, and are its last ones in a row.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DestinationDetails {
    /// The last answers to checkpoint + 1 that were no ack, [`TRIES_MAX`](crate::limits::TRIES_MAX) at most, oldest
    /// first.
    pub tries: Vec<Try>,
    /// Set while the destination is held because its receiver refused checkpoint + 1.
    pub refused: Option<Refused>,
    /// The body of checkpoint + 1 for this destination alone, where an operator has edited it.
    pub edited: Option<Contents>,
    /// The watermark when its number began to mean this destination: only later messages are for it.
    pub since: Sequence,
    /// What feature level 3 added. A row has it only where it is not the default.
    #[serde(skip)]
    pub extension: DestinationExtension,
}

/// State of a destination that exists only from feature level 3 on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DestinationExtension {
    /// Consumers that vanished while checkpoint + 1 may have been in flight.
    pub losses: u32,
    /// Messages that the receiver has refused since it last accepted one or an operator decided.
    pub failures_in_a_row: u32,
    /// The last sequence whose outcome has been counted and reported to watches, while that is below the checkpoint.
    pub reported_through: Option<Sequence>,
    /// The last sequence that was screened for held keys; see [`Interface::sendable_through`](super::Interface::sendable_through).
    pub screened_through: Sequence,
    /// The numbers that it had before its current one, oldest first.
    pub earlier_numbers: Vec<Renumbered>,
    /// What the receiver has beyond the checkpoint. A row has it only where it is not the default.
    #[serde(skip)]
    pub receiver: Receiver,
    /// One for each reason, oldest first. Since feature level 4, at which there is at most one.
    #[serde(skip)]
    pub operator_holds: Vec<OperatorHold>,
    /// When its last grant ended, if it is a bridge's lock and has no holder; else 0. Since feature level 5.
    #[serde(skip)]
    pub vacant_since: WallTime,
    /// Since feature level 5. A row has it only where it is not the default.
    #[serde(skip)]
    pub replies: DestinationReplies,
    /// What the receiver lost last. Since feature level 7.
    #[serde(skip)]
    pub gap: Option<Gap>,
    /// Only its repair ends it. Since feature level 7.
    #[serde(skip)]
    pub repair_hold: Option<RepairHold>,
    /// Since feature level 8.
    #[serde(skip)]
    pub standing: Standing,
}

/// Sequences whose messages a receiver has acknowledged and lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    /// The first of them.
    pub from: Sequence,
    /// The last of them.
    pub through: Sequence,
    /// The checkpoint at the loss. The lost commits may have had the positions of skip markers up to there.
    pub checkpoint: Sequence,
    /// The position that the receiver reported; 0 if that was of an earlier incarnation, and it has no position store.
    pub stored: Sequence,
    /// The beginning of an earlier gap, if `stored` lies in it. The receiver needs no copies of what it has of that.
    pub regained_from: Option<Sequence>,
    /// How far its repair is.
    pub phase: GapPhase,
}

/// How far the repair of a [`Gap`] is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GapPhase {
    /// The destination is held.
    Missing,
    /// The copies are appended.
    Resent,
    /// The receiver has gone on.
    Closed,
}

/// An operator has stopped the deliveries to a destination.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperatorHold {
    /// When the hold began.
    pub since: WallTime,
    /// The operator's reason, which may be empty.
    pub reason: String,
}

/// The number by which the records of some sequences name a destination.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Renumbered {
    /// The sequence before the first.
    pub after: Sequence,
    /// The last sequence.
    pub through: Sequence,
    /// The number.
    pub number: DestinationNumber,
}

/// Those of a destination that has none.
static NONE: DestinationDetails = DestinationDetails {
    tries: Vec::new(),
    refused: None,
    edited: None,
    since: Sequence::ZERO,
    extension: DestinationExtension {
        losses: 0,
        failures_in_a_row: 0,
        reported_through: None,
        screened_through: Sequence::ZERO,
        earlier_numbers: Vec::new(),
        receiver: Receiver {
            received_through: Sequence::ZERO,
            ahead: None,
        },
        operator_holds: Vec::new(),
        vacant_since: WallTime(0),
        replies: DestinationReplies::NONE,
        gap: None,
        repair_hold: None,
        standing: Standing::NONE,
    },
};

impl DestinationDetails {
    /// The same as a destination has them: without an allocation where there are none.
    #[must_use]
    pub fn boxed(self) -> Option<Box<Self>> {
        (self != NONE).then(|| Box::new(self))
    }
}

impl Deref for Destination {
    type Target = DestinationDetails;

    fn deref(&self) -> &DestinationDetails {
        self.details.as_deref().unwrap_or(&NONE)
    }
}

fn put_details<S: Serializer>(
    details: &Option<Box<DestinationDetails>>,
    to: S,
) -> Result<S::Ok, S::Error> {
    details.as_deref().unwrap_or(&NONE).serialize(to)
}

fn read_details<'de, D: Deserializer<'de>>(
    from: D,
) -> Result<Option<Box<DestinationDetails>>, D::Error> {
    DestinationDetails::deserialize(from).map(DestinationDetails::boxed)
}

/// A refusal by the receiver that an operator is to decide about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refused {
    /// Cause of the dead letter that it becomes if it is given up.
    pub cause: FailCause,
    /// Time of the refusal, by the interface's clock.
    pub at_ms: u64,
}

/// Result of one attempt to deliver checkpoint + 1.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Try {
    /// Kind of the answer.
    pub kind: TryKind,
    /// Time of the answer.
    pub at: WallTime,
    /// The consumer's reason, cut at [`TRY_REASON_BYTES_MAX`](crate::limits::TRY_REASON_BYTES_MAX).
    pub reason: String,
}

/// Answers that leave the checkpoint unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TryKind {
    /// The receiver answered that it can't now.
    Retry,
    /// The receiver could not be reached.
    Unavailable,
    /// The receiver could not be reached, but may have got the message.
    Sent,
    /// The receiver refused it for good, and the destination is held for that.
    Rejected,
    /// The consumer vanished, and the message may have reached the receiver.
    Lost,
}

/// Holder of a grant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holder {
    /// Its identity.
    pub consumer: ConsumerId,
    /// Its name, for people.
    pub name: String,
}

impl Destination {
    /// Returns true if deliveries may be sent at `now`.
    #[must_use]
    pub fn is_open(&self, now: ClusterTime) -> bool {
        self.holder.is_some() && self.suspended_until <= now && self.operator_hold().is_none()
    }

    /// The oldest hold that an operator has put on it, or else that of a repair. It is independent of [`Self::is_held`].
    #[must_use]
    pub fn operator_hold(&self) -> Option<&OperatorHold> {
        let of_repair = self.extension.repair_hold.as_ref();
        self.extension
            .operator_holds
            .first()
            .or(of_repair.map(|repair| &repair.hold))
    }

    /// True while nothing is sent until an operator decides, or its head is acknowledged after all.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.suspended_until == ClusterTime::NEVER
    }

    /// The sequences whose messages the receiver has acknowledged and lost, until an operator decides.
    #[must_use]
    pub fn missing(&self) -> Option<RangeInclusive<u64>> {
        let gap = self
            .extension
            .gap
            .filter(|gap| gap.phase == GapPhase::Missing)?;
        Some(gap.from.0..=gap.through.0)
    }

    /// The gap whose copies are on their way.
    #[must_use]
    pub fn resent(&self) -> Option<Gap> {
        self.extension
            .gap
            .filter(|gap| gap.phase == GapPhase::Resent)
    }

    /// True while it is held because its receiver is ahead or behind. A decision about its head does not end that.
    #[must_use]
    pub fn is_out_of_step(&self) -> bool {
        self.ahead().is_some() || self.missing().is_some()
    }

    /// The last sequence whose outcome has been counted and reported to watches.
    pub(crate) fn reported_through(&self) -> Sequence {
        self.extension.reported_through.unwrap_or(self.checkpoint)
    }

    /// The number that it had when a sequence was released, if its number is `current` now. `None` if it did not exist
    /// then.
    #[must_use]
    pub fn number_at(
        &self,
        sequence: Sequence,
        current: DestinationNumber,
    ) -> Option<DestinationNumber> {
        if sequence > self.since {
            return Some(current);
        }
        let mut earlier = self.extension.earlier_numbers.iter();
        let then = earlier.find(|then| then.after < sequence && sequence <= then.through);
        then.map(|then| then.number)
    }

    /// Notes the number that it had through a sequence. Numbers that no record has any more are dropped.
    pub(crate) fn remember_number(
        &mut self,
        number: DestinationNumber,
        through: Sequence,
        forgotten: Sequence,
    ) {
        let after = self.since;
        self.change_details(|details| {
            let earlier = &mut details.extension.earlier_numbers;
            earlier.push(Renumbered {
                after,
                through,
                number,
            });
            earlier.retain(|then| then.through > forgotten.max(then.after));
            earlier.drain(..earlier.len().saturating_sub(RENUMBERINGS_MAX));
        });
    }

    /// Keeps the result of an attempt for people; the oldest one is dropped.
    pub(crate) fn tried(&mut self, kind: TryKind, at: WallTime, reason: &str) {
        let cut = reason.floor_char_boundary(TRY_REASON_BYTES_MAX);
        let reason = reason[..cut].to_owned();
        self.change_details(|DestinationDetails { tries, .. }| {
            if tries.len() == TRIES_MAX {
                tries.remove(0);
            }
            tries.push(Try { kind, at, reason });
        });
    }

    /// Clears everything noted about checkpoint + 1, since the checkpoint moves.
    pub(crate) fn head_is_done(&mut self) {
        self.attempts = 0;
        self.repeats = 0;
        self.reason = String::new();
        if self.details.is_some() {
            self.change_details(|details| {
                details.extension.replies.head = None;
                *details = DestinationDetails {
                    since: details.since,
                    extension: DestinationExtension {
                        losses: 0,
                        standing: details.extension.standing.for_next_head(),
                        ..std::mem::take(&mut details.extension)
                    },
                    ..DestinationDetails::default()
                };
            });
        }
    }

    /// Changes what most destinations have not.
    pub(crate) fn change_details(&mut self, change: impl FnOnce(&mut DestinationDetails)) {
        let mut details = self.details.take().unwrap_or_default();
        change(&mut details);
        self.details = (*details != NONE).then_some(details);
    }
}

/// The number of the destination at `index`, of which there are at most 16.
pub(crate) fn destination_number(index: usize) -> DestinationNumber {
    DestinationNumber(u8::try_from(index).expect("an interface has at most 16 destinations"))
}
