//! The state that restores leave in an interface: branch points, restore holds, and receivers that are ahead.
//!
//! The old and new histories have the same outcomes up to a branch point, so a receiver's position from an earlier
//! incarnation counts only up to that point. The data is one boxed row, which is absent if the interface was never
//! restored.

use super::{Destination, Interface, Stopwatch};
use crate::ids::{BodyId, ClusterTime, Epoch, Incarnation, MessageId, ProducerSession, Sequence};
use crate::limits::STEPS_PER_ENTRY;
use crate::remembered::DERIVED;
use serde::{Deserialize, Serialize};

/// The restore-related state of an interface: branch points and restore holds. An interface has this state if it was
/// restored at least once, or was created from a template that had a restore hold.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreState {
    /// The branch point of each earlier incarnation of the interface, oldest first.
    pub branches: Vec<BranchPoint>,
    /// True while a restore hold stops the stages and deliveries.
    pub delivery_held: bool,
    /// The clock by which multipart orders expire. The clock is stopped while a restore hold stops ingest.
    pub ingest_clock: Stopwatch,
    /// The end of the period in which senders may resend what the last restore lost. Until then, deduplication expires
    /// nothing by age.
    pub resends_until: ClusterTime,
    /// The number of messages that deduplication knew at the last restore. Until `resends_until`, at least that many
    /// finished messages are remembered.
    pub known_messages: u64,
    /// For each of the last few producer sessions that outlived a restore, the sequence from the lost history that the
    /// session still reports as its last response. Apply ignores that value when the session reports it.
    pub received_before: Vec<(ProducerSession, Sequence)>,
    /// The earlier incarnations that have forked. A receiver's position from such an incarnation says nothing about the
    /// current history. Since feature level 6, and stored in the row's extension for newer fields.
    #[serde(skip)]
    pub forked: Vec<Incarnation>,
}

/// The point up to which an interface's histories before and after one restore agree.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BranchPoint {
    /// The incarnation that ended.
    pub incarnation: Incarnation,
    /// The watermark at the branch point. The old and new histories have the same outcomes up to this sequence.
    pub watermark: Sequence,
    /// The old and new histories have the same messages up to this sequence. A recovery may have kept later messages
    /// too.
    pub last_sequence: Sequence,
}

/// Tracks the messages that a destination's receiver already has beyond the checkpoint. Since feature level 3.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReceiverProgress {
    /// Messages up to this sequence count as acknowledged without being sent. The value is reset to 0 once the
    /// checkpoint reaches it.
    pub received_through: Sequence,
    /// The last receiver position that caused a position hold by being ahead of the restored cluster.
    pub ahead: Option<ReceiverAhead>,
}

/// A receiver's position that is ahead of the cluster, because it is from a history that a restore has lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReceiverAhead {
    /// The incarnation of the receiver's position.
    pub incarnation: Incarnation,
    /// The sequence of the receiver's position.
    pub sequence: Sequence,
    /// The branch point at which the position's incarnation ended. `None` if that incarnation has forked or is not an
    /// ancestor of the current one, so that the position cannot be interpreted.
    pub branch: Option<BranchPoint>,
    /// True once an operator has ended the position hold.
    pub is_decided: bool,
}

impl ReceiverAhead {
    /// Returns the number of sequences that the receiver has seen beyond the branch point; 0 if the branch point is
    /// unknown.
    #[must_use]
    pub fn beyond(&self) -> u64 {
        let beyond = |branch: BranchPoint| self.sequence.0.saturating_sub(branch.watermark.0);
        self.branch.map_or(0, beyond)
    }

    /// Returns how many of the receiver's sequences beyond the branch point the cluster still has, as the same
    /// messages.
    #[must_use]
    pub fn kept(&self) -> u64 {
        self.beyond().saturating_sub(self.lost())
    }

    /// Returns how many of the receiver's sequences beyond the branch point the cluster has lost.
    #[must_use]
    pub fn lost(&self) -> u64 {
        let lost = |branch: BranchPoint| self.sequence.0.saturating_sub(branch.last_sequence.0);
        self.branch.map_or(0, lost)
    }
}

impl Destination {
    /// Returns the receiver's position while the destination is under a position hold, because the receiver is ahead of
    /// the restored cluster.
    #[must_use]
    pub fn ahead(&self) -> Option<&ReceiverAhead> {
        let ahead = self.extension.receiver.ahead.as_ref();
        ahead.filter(|ahead| !ahead.is_decided)
    }

    /// Returns the sequence up to which the receiver already has every message, if that sequence is beyond the
    /// checkpoint.
    #[must_use]
    pub fn received_through(&self) -> Option<Sequence> {
        let through = self.extension.receiver.received_through;
        (through > self.checkpoint).then_some(through)
    }

    /// Sets the time before which nothing is sent. Does nothing while the destination is held because its receiver is
    /// ahead or behind.
    pub(crate) fn suspend_until(&mut self, until: ClusterTime) {
        if !self.is_ahead_or_behind() {
            self.suspended_until = until;
        }
    }

    /// Ends the destination's pause or hold, unless the destination is held because its receiver is ahead or behind.
    #[inline]
    pub(crate) fn end_suspension(&mut self, now: ClusterTime) {
        if self.suspended_until > now {
            self.suspend_until(now);
        }
    }
}

impl Interface {
    /// Returns the branch point of each earlier incarnation of the interface, oldest first.
    #[must_use]
    pub fn branches(&self) -> &[BranchPoint] {
        self.restored
            .as_ref()
            .map_or(&[], |restored| &restored.branches)
    }

    /// Translates a receiver's position into the current history, and returns the last sequence that the position
    /// covers. A position from an earlier incarnation is capped at that incarnation's branch point.
    #[must_use]
    pub fn shared_through(&self, incarnation: Incarnation, sequence: Sequence) -> Sequence {
        if incarnation == self.incarnation {
            return sequence;
        }
        let branch = self
            .branches()
            .iter()
            .find(|branch| branch.incarnation == incarnation);
        sequence.min(branch.map_or(Sequence::ZERO, |branch| branch.watermark))
    }

    /// Returns true if a receiver's stored position is below the destination's last acknowledged message, and the
    /// destination is not already held for being ahead or behind.
    #[must_use]
    pub fn is_behind(
        &self,
        destination: &Destination,
        incarnation: Incarnation,
        sequence: Sequence,
    ) -> bool {
        !destination.is_ahead_or_behind()
            && self.shared_through(incarnation, sequence) < destination.last_acknowledged
    }

    /// Returns true from a restore until the restore holds have ended and the senders' period for resending has passed.
    #[must_use]
    pub fn is_newly_restored(&self, now: ClusterTime) -> bool {
        self.is_held() || self.awaits_resends(now).is_some()
    }

    /// True if an earlier incarnation is known to have had several histories.
    pub(crate) fn has_forked(&self, incarnation: Incarnation) -> bool {
        let restored = self.restored.as_deref();
        restored.is_some_and(|restored| restored.forked.contains(&incarnation))
    }

    /// Returns true while a destination is held because of a fork: either a forked incarnation was restored, or the
    /// receiver's position is from a forked incarnation.
    #[must_use]
    pub fn is_held_after_fork(&self, destination: &Destination) -> bool {
        let ended = if self.is_delivery_held() {
            self.branches().last()
        } else {
            None
        };
        ended.is_some_and(|branch| self.has_forked(branch.incarnation))
            || destination
                .ahead()
                .is_some_and(|ahead| self.has_forked(ahead.incarnation))
    }

    /// Returns true while a restore hold keeps the interface from accepting new messages and multipart orders.
    #[must_use]
    pub fn is_ingest_held(&self) -> bool {
        let restored = self.restored.as_deref();
        restored.is_some_and(|restored| restored.ingest_clock.is_stopped())
    }

    /// Returns true while a restore hold stops the interface's stages and deliveries.
    #[must_use]
    pub fn is_delivery_held(&self) -> bool {
        self.restored
            .as_deref()
            .is_some_and(|restored| restored.delivery_held)
    }

    /// Returns true while the interface has a restore hold on ingest or on delivery.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.is_ingest_held() || self.is_delivery_held()
    }

    /// Returns true while no work is assigned, because the interface is paused or a restore hold stops its stages.
    #[must_use]
    pub fn is_work_stopped(&self) -> bool {
        self.config.paused || self.is_delivery_held()
    }

    /// Returns true if deliveries may be sent to `destination` at `now`.
    #[must_use]
    pub fn sends_to(&self, destination: &Destination, now: ClusterTime) -> bool {
        destination.is_open(now)
            && !self.is_delivery_held()
            && destination.received_through().is_none()
    }

    /// Returns the time on the clock by which multipart orders expire: cluster time minus the time that ingest has
    /// spent under a restore hold.
    #[must_use]
    pub fn order_time(&self, now: ClusterTime) -> ClusterTime {
        let restored = self.restored.as_deref();
        restored.map_or(now, |restored| ClusterTime(restored.ingest_clock.at(now.0)))
    }

    /// Returns the incarnation in which a body was ingested or created by an edit. Idempotency keys are derived from
    /// this value, so a restore changes no existing key, and no key from a lost history is reused for other contents.
    #[must_use]
    pub fn incarnation_of(&self, body: BodyId) -> Incarnation {
        let mut branches = self.branches().iter();
        let Some(accepted) = branches.find(|branch| body.origin() <= branch.last_sequence) else {
            return self.incarnation;
        };
        let later = self.later_edits.get(&body.origin()).into_iter().flatten();
        let edited = later.rev().find(|(first, _)| *first <= body.edits());
        edited.map_or(accepted.incarnation, |(_, incarnation)| *incarnation)
    }

    /// Returns the sequence of the last message that a producer sent, and the id under which it was sent. `None` if
    /// deduplication no longer has that message in memory, in which case only the stored records have it.
    #[must_use]
    pub fn last_message(&self) -> Option<(Sequence, MessageId)> {
        let sent = |sequence: Sequence| {
            let message_id = match self.slot(sequence) {
                Some(slot) => (slot.origin() == sequence).then_some(slot.message_id),
                None => {
                    let finished = self.remembered.get(sequence)?;
                    (finished.tag != DERIVED).then_some(finished.message_id)
                }
            }?;
            let variant = self.variants.get(sequence);
            Some((
                sequence,
                variant.map_or(message_id, |variant| variant.sent_as),
            ))
        };
        let known = (self.known_from().0..=self.last_sequence.0).rev();
        let known = known.take(STEPS_PER_ENTRY as usize);
        known.map(Sequence).find_map(sent)
    }

    /// Returns true if the delivery with this epoch and sequence was made in a history that a restore has lost, so the
    /// sequence may now belong to another message.
    pub(crate) fn is_lost_delivery(&self, epoch: Epoch, sequence: Sequence) -> bool {
        let mut branches = self.branches().iter();
        let branch = branches.rfind(|branch| branch.incarnation.first_epoch() <= epoch);
        epoch < self.incarnation.first_epoch()
            && branch.is_some_and(|branch| {
                sequence > branch.last_sequence || self.has_forked(branch.incarnation)
            })
    }

    /// Returns the restore state while senders may still resend what the last restore lost; `None` outside that period.
    pub(crate) fn awaits_resends(&self, now: ClusterTime) -> Option<&RestoreState> {
        self.restored
            .as_deref()
            .filter(|restored| now < restored.resends_until)
    }

    /// Returns the number of messages that deduplication knew at the last restore. Senders may resend all of them, so
    /// that many may be remembered even if this exceeds `dedup_messages`.
    #[must_use]
    pub fn known_at_restore(&self) -> u64 {
        self.restored.as_ref().map_or(0, |it| it.known_messages)
    }

    /// Returns the time against which deduplication measures the age of its entries. While senders may resend after a
    /// restore, the result is 0, so that nothing expires.
    pub(crate) fn dedup_time(&self, now: ClusterTime) -> ClusterTime {
        self.awaits_resends(now).map_or(now, |_| ClusterTime(0))
    }
}
