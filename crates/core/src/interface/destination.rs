//! A destination: its checkpoint, its grant, and the attempts to deliver its first unacknowledged message.
//!
//! The attempts are replicated, so that a new leader neither resets their count nor sends during a pause. The fields
//! that only a failing destination needs are boxed, which keeps healthy destinations small.

use super::{
    BodyRef, DependencyHealth, DestinationReplies, FailCause, LookAhead, ReceiverProgress,
    RepairHold, Trial,
};
use crate::breaker::DependencyId;
use crate::ids::{ClusterTime, ConsumerId, DestinationNumber, Epoch, Sequence, Turn, WallTime};
use crate::limits::{RENUMBERINGS_MAX, TRIES_MAX, TRY_REASON_BYTES_MAX};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::ops::{Deref, RangeInclusive};

const _: () = assert!(
    size_of::<Destination>() == 144,
    "rare fields belong in its details"
);

/// The delivery state of one destination. New fields must be added at the end of [`DestinationDetails`], because rows
/// that were stored earlier lack them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Destination {
    /// The last acknowledged sequence: everything up to it is done.
    pub checkpoint: Sequence,
    /// The epoch of the latest grant. The epoch never decreases, even if the destination is removed and added again.
    pub epoch: Epoch,
    /// The consumer that currently has the grant, if any.
    pub holder: Option<GrantHolder>,
    /// The time before which nothing is sent; [`ClusterTime::NEVER`] while the destination is held.
    pub suspended_until: ClusterTime,
    /// The number of failed attempts to deliver the head (checkpoint + 1).
    pub attempts: u32,
    /// The reason in the consumer's last answer about the head, other than an acknowledgment. Empty only if there has
    /// been no such answer.
    pub reason: String,
    /// The number of messages acknowledged so far.
    pub delivered: u64,
    /// The number of skip markers acknowledged, plus the number of messages rejected, so far.
    pub skipped: u64,
    /// The number of times that the head is sent again although it may already have reached the receiver.
    pub repeats: u32,
    /// The destination's version number. Every answer except an acknowledgment and every operator decision raises the
    /// turn, which is never reset.
    pub turn: Turn,
    /// The last message, excluding skip markers, that a consumer has acknowledged. A receiver whose stored position is
    /// lower has lost messages. The value 0 disables that comparison. Since feature level 7.
    ///
    /// In the placeholder of a removed destination, this field holds the checkpoint at the time of removal.
    #[serde(skip)]
    pub last_acknowledged: Sequence,
    /// Identifies the receiver of the latest grant for the circuit breaker. Since feature level 8.
    #[serde(skip)]
    pub dependency: DependencyId,
    /// True if the receiver of the latest grant stores the position of every message that it acknowledges. Since
    /// feature level 8.
    #[serde(skip)]
    pub stores_positions: bool,
    /// True if `last_acknowledged` predates the last restore. Deliveries then omit that sequence, because only the
    /// leader can compare positions from two incarnations. Since feature level 8.
    #[serde(skip)]
    pub is_acknowledged_before_restore: bool,
    /// Rarely used fields, boxed to keep `Destination` small. Read them through `Deref`, and write them with
    /// `change_details`.
    #[serde(serialize_with = "put_details", deserialize_with = "read_details")]
    pub details: Option<Box<DestinationDetails>>,
}

/// The rarely used fields of a destination, boxed so that most destinations need no memory for them. `Deref` exposes
/// them as fields of [`Destination`], and they come last in the destination's stored row.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DestinationDetails {
    /// The most recent unsuccessful tries to deliver the head, oldest first and at most
    /// [`TRIES_MAX`].
    pub tries: Vec<DeliveryTry>,
    /// Set while the destination is under a failure hold because the receiver refused the head.
    pub refused: Option<HeadRefusal>,
    /// The contents that an operator's edit gave the head for this destination only, if any.
    pub edited: Option<BodyRef>,
    /// The watermark at the time when this destination got its current number. Only later messages refer to the
    /// destination by that number.
    pub since: Sequence,
    /// The fields added from feature level 3 on. They are stored only if they differ from the default.
    #[serde(skip)]
    pub extension: DestinationExtension,
}

/// The fields of a destination that exist only from feature level 3 on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DestinationExtension {
    /// The number of consumers that disappeared while the head may have been in flight.
    pub losses: u32,
    /// The number of messages that the receiver has refused since it last accepted one or an operator last made a
    /// decision.
    pub failures_in_a_row: u32,
    /// The last sequence whose outcome has been counted and reported to watches, while that work lags behind the
    /// checkpoint. `None` once the work has caught up.
    pub reported_through: Option<Sequence>,
    /// The last sequence that has been checked against this destination's key holds. See
    /// [`Interface::sendable_through`](super::Interface::sendable_through).
    pub screened_through: Sequence,
    /// The numbers that this destination had before its current number, oldest first. Older records refer to the
    /// destination by these numbers.
    pub earlier_numbers: Vec<FormerDestinationNumber>,
    /// What is known about messages that the receiver already has beyond the checkpoint. Stored only if it differs from
    /// the default.
    #[serde(skip)]
    pub receiver: ReceiverProgress,
    /// The operator holds, one for each reason, oldest first. Since feature level 4; more than one hold requires level
    /// 5.
    #[serde(skip)]
    pub operator_holds: Vec<OperatorHold>,
    /// If the destination serves as a JMS bridge's lock and has no grant holder, the time at which the last grant
    /// ended; otherwise 0. Since feature level 5.
    #[serde(skip)]
    pub vacant_since: WallTime,
    /// The bookkeeping of the receiver's replies, such as attempts and late rejections. Since feature level 5, and
    /// stored only if it differs from the default.
    #[serde(skip)]
    pub replies: DestinationReplies,
    /// The most recent range of acknowledged messages that the receiver has lost. Since feature level 7.
    #[serde(skip)]
    pub gap: Option<ReceiverGap>,
    /// The repair hold on this destination, if any. Only the repair can end this hold; resuming the destination does
    /// not. Since feature level 7.
    #[serde(skip)]
    pub repair_hold: Option<RepairHold>,
    /// The destination's circuit breaker state. Since feature level 8.
    #[serde(skip)]
    pub standing: DependencyHealth,
    /// What is known about the failures of the head. Since feature level 10.
    #[serde(skip)]
    pub trial: Trial,
    /// The look-ahead that is under way, or from which delivery has gone back to the head. Since feature level 10.
    #[serde(skip)]
    pub look_ahead: Option<LookAhead>,
}

/// A range of messages that a receiver acknowledged and then lost, for example in a database failover.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReceiverGap {
    /// The first lost sequence.
    pub from: Sequence,
    /// The last lost sequence.
    pub through: Sequence,
    /// The destination's checkpoint when the loss was detected. The receiver's lost transactions may have stored the
    /// positions of skip markers up to this sequence.
    pub checkpoint: Sequence,
    /// The position that the receiver reported. The value is 0 if that position was from an earlier incarnation and the
    /// consumer has no position store that the leader can query.
    pub stored: Sequence,
    /// The first sequence of an earlier gap, if `stored` lies within that gap. The receiver then has the messages from
    /// this sequence to `stored` again, and needs no copies of them.
    pub regained_from: Option<Sequence>,
    /// The progress of resending the lost messages.
    pub phase: GapPhase,
}

/// The progress of resending the lost messages of a [`ReceiverGap`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GapPhase {
    /// The messages that the receiver lost have not been resent yet, and the destination is held.
    Missing,
    /// A repair has appended copies of the lost messages.
    Resent,
    /// Delivery has continued since a repair appended copies of the lost messages.
    Closed,
}

/// Records that an operator has stopped the deliveries to a destination.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperatorHold {
    /// When the hold began.
    pub since: WallTime,
    /// The operator's reason, which may be empty.
    pub reason: String,
}

/// A number that a destination used to have, with the range of sequences whose records use that number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerDestinationNumber {
    /// The exclusive start of the range of sequences whose records use this former destination number.
    pub after: Sequence,
    /// The inclusive end of the range of sequences whose records use this former destination number.
    pub through: Sequence,
    /// The number that the destination had for these sequences.
    pub number: DestinationNumber,
}

/// The empty details, which `Deref` returns for a destination that has allocated none.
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
        receiver: ReceiverProgress {
            received_through: Sequence::ZERO,
            ahead: None,
        },
        operator_holds: Vec::new(),
        vacant_since: WallTime(0),
        replies: DestinationReplies::NONE,
        gap: None,
        repair_hold: None,
        standing: DependencyHealth::NONE,
        trial: Trial::NONE,
        look_ahead: None,
    },
};

impl DestinationDetails {
    /// Converts the details to the form in which a destination holds them: `None` if they are empty, and boxed
    /// otherwise.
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

/// A receiver's refusal of the head, which holds the destination until an operator decides or the hold expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeadRefusal {
    /// The cause to record in the dead letter if delivery of the message is abandoned.
    pub cause: FailCause,
    /// The time of the refusal in milliseconds, on the interface's clock, which stops while the interface is paused.
    pub at_ms: u64,
}

/// The result of one unsuccessful try to deliver a destination's head.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliveryTry {
    /// Kind of the answer.
    pub kind: TryKind,
    /// Time of the answer.
    pub at: WallTime,
    /// The consumer's reason, truncated to [`TRY_REASON_BYTES_MAX`].
    pub reason: String,
}

/// The ways in which a delivery try can end without moving the checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TryKind {
    /// The receiver reported a transient failure.
    Retry,
    /// The receiver could not be reached.
    Unavailable,
    /// The receiver was unavailable, but may have received the message.
    Sent,
    /// The receiver permanently rejected the message, which has put the destination under a failure hold.
    Rejected,
    /// The consumer disappeared, and the message may have reached the receiver.
    Lost,
}

/// The consumer that has a destination's grant or owns a prefix.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrantHolder {
    /// The consumer's id.
    pub consumer: ConsumerId,
    /// The consumer's human-readable name.
    pub name: String,
}

impl Destination {
    /// Returns true if deliveries may be sent at `now`.
    #[must_use]
    pub fn is_open(&self, now: ClusterTime) -> bool {
        self.holder.is_some() && self.suspended_until <= now && self.operator_hold().is_none()
    }

    /// Returns the destination's oldest operator hold, or else its repair hold. Both kinds are independent of
    /// [`Self::is_held`].
    #[must_use]
    pub fn operator_hold(&self) -> Option<&OperatorHold> {
        let of_repair = self.extension.repair_hold.as_ref();
        self.extension
            .operator_holds
            .first()
            .or(of_repair.map(|repair| &repair.hold))
    }

    /// Returns true if the destination is suspended indefinitely: nothing is sent until an operator decides, or the
    /// head is acknowledged after all.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.suspended_until == ClusterTime::NEVER
    }

    /// Returns the sequences that the receiver acknowledged and then lost, while the destination is held for that
    /// reason.
    #[must_use]
    pub fn missing(&self) -> Option<RangeInclusive<u64>> {
        let gap = self
            .extension
            .gap
            .filter(|gap| gap.phase == GapPhase::Missing)?;
        Some(gap.from.0..=gap.through.0)
    }

    /// Returns the receiver's gap if a repair has appended copies of the lost messages and delivery has not continued
    /// yet.
    #[must_use]
    pub fn resent_gap(&self) -> Option<ReceiverGap> {
        self.extension
            .gap
            .filter(|gap| gap.phase == GapPhase::Resent)
    }

    /// Returns true while the destination is held because its receiver is ahead of or behind the cluster. A decision
    /// about the head does not end such a hold.
    #[must_use]
    pub fn is_ahead_or_behind(&self) -> bool {
        self.ahead().is_some() || self.missing().is_some()
    }

    /// The last sequence whose outcome has been counted and reported to watches.
    pub(crate) fn reported_through(&self) -> Sequence {
        self.extension.reported_through.unwrap_or(self.checkpoint)
    }

    /// Returns the number that this destination had when `sequence` was released, given its `current` number. `None` if
    /// the destination did not exist then.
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

    /// Records that this destination had `number` for the sequences up to `through`. Drops earlier entries that cover
    /// only expired records, which are those up to `forgotten`.
    pub(crate) fn remember_number(
        &mut self,
        number: DestinationNumber,
        through: Sequence,
        forgotten: Sequence,
    ) {
        let after = self.since;
        self.change_details(|details| {
            let earlier = &mut details.extension.earlier_numbers;
            earlier.push(FormerDestinationNumber {
                after,
                through,
                number,
            });
            earlier.retain(|then| then.through > forgotten.max(then.after));
            earlier.drain(..earlier.len().saturating_sub(RENUMBERINGS_MAX));
        });
    }

    /// Records the result of a delivery try for display to operators. If the list is full, the oldest try is dropped.
    pub(crate) fn record_try(&mut self, kind: TryKind, at: WallTime, reason: &str) {
        let cut = reason.floor_char_boundary(TRY_REASON_BYTES_MAX);
        let reason = reason[..cut].to_owned();
        self.change_details(|DestinationDetails { tries, .. }| {
            if tries.len() == TRIES_MAX {
                tries.remove(0);
            }
            tries.push(DeliveryTry { kind, at, reason });
        });
    }

    /// Resets all state about the current head, because the checkpoint is moving past that message.
    pub(crate) fn reset_head(&mut self) {
        self.attempts = 0;
        self.repeats = 0;
        self.reason = String::new();
        if self.details.is_some() {
            let checkpoint = self.checkpoint;
            let head = Some(checkpoint.next());
            // The new head may be the message that a look-ahead was trying when an operator removed those in front of it.
            if let Some(look_ahead) = &self.extension.look_ahead
                && look_ahead.trying == head
            {
                self.repeats = look_ahead.repeats;
            }
            self.change_details(|details| {
                details.extension.replies.head = None;
                details.extension.look_ahead.take_if(|look_ahead| {
                    look_ahead
                        .refused
                        .retain(|refused| refused.sequence > checkpoint);
                    look_ahead.refused.is_empty() && look_ahead.trying <= head
                });
                *details = DestinationDetails {
                    since: details.since,
                    extension: DestinationExtension {
                        losses: 0,
                        trial: Trial::NONE,
                        standing: details.extension.standing.for_next_head(),
                        ..std::mem::take(&mut details.extension)
                    },
                    ..DestinationDetails::default()
                };
            });
        }
    }

    /// Runs `change` on the destination's rarely used fields. The box is allocated on demand, and freed if the fields
    /// are empty afterward.
    pub(crate) fn change_details(&mut self, change: impl FnOnce(&mut DestinationDetails)) {
        let mut details = self.details.take().unwrap_or_default();
        change(&mut details);
        self.details = (*details != NONE).then_some(details);
    }
}

/// Converts an index into `destinations` to a destination number. An interface has at most 16 destinations.
pub(crate) fn destination_number(index: usize) -> DestinationNumber {
    DestinationNumber(u8::try_from(index).expect("an interface has at most 16 destinations"))
}
