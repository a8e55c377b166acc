//! What restores leave in an interface: branch points, holds, and receivers that are ahead.
//!
//! Both histories have the same outcomes up to a branch point, so a receiver's position from an earlier incarnation
//! counts only that far. The data is one boxed row, which an interface that was never restored does not have.

use super::{Destination, Interface, Stopwatch};
use crate::ids::{BodyId, ClusterTime, Epoch, Incarnation, MessageId, ProducerSession, Sequence};
use crate::limits::STEPS_PER_ENTRY;
use crate::remembered::DERIVED;
use serde::{Deserialize, Serialize};

/// The state of an interface that has been restored at least once, or was copied from a template under a restore hold.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restored {
    /// One for each earlier incarnation of the interface, oldest first.
    pub branches: Vec<Branch>,
    /// True while stages and deliveries are held.
    pub delivery_held: bool,
    /// Runs while ingest is not held. Orders expire by it.
    pub ingest_clock: Stopwatch,
    /// Until this time senders may resend what the last restore lost, so deduplication forgets nothing for its age.
    pub resends_until: ClusterTime,
    /// Number of messages that were known at the last restore. Until `resends_until` at least so many are remembered.
    pub known_messages: u64,
    /// Sequences of the lost history that surviving sessions name as received; one for each of the last few sessions.
    pub received_before: Vec<(ProducerSession, Sequence)>,
    /// The earlier incarnations that had several histories. Their positions say nothing about this one. Since feature
    /// level 6, and stored as the row's extension.
    #[serde(skip)]
    pub forked: Vec<Incarnation>,
}

/// Where an interface stood when a restore ended one of its incarnations.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Branch {
    /// The incarnation that ended.
    pub incarnation: Incarnation,
    /// The release watermark, which is the branch point: both histories have the same outcomes through it.
    pub watermark: Sequence,
    /// Both histories have the same messages through this sequence. A recovery may have kept later ones.
    pub last_sequence: Sequence,
}

/// What a destination's receiver has beyond the checkpoint. Since feature level 3.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receiver {
    /// Messages through this sequence count as acknowledged without being sent; 0 once the checkpoint is there.
    pub received_through: Sequence,
    /// The last position that held the destination.
    pub ahead: Option<ReceiverAhead>,
}

/// A position from a history that the cluster has lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReceiverAhead {
    /// The position's incarnation.
    pub incarnation: Incarnation,
    /// The position's sequence.
    pub sequence: Sequence,
    /// Where that incarnation ended; `None` if it has forked or is not an ancestor, so that the position says nothing.
    pub branch: Option<Branch>,
    /// True once an operator has ended the hold.
    pub is_decided: bool,
}

impl ReceiverAhead {
    /// Number of sequences that the receiver has seen beyond the branch point; 0 without a branch.
    #[must_use]
    pub fn beyond(&self) -> u64 {
        let beyond = |branch: Branch| self.sequence.0.saturating_sub(branch.watermark.0);
        self.branch.map_or(0, beyond)
    }

    /// Number of those that the cluster still has, as the same messages under the same sequences.
    #[must_use]
    pub fn kept(&self) -> u64 {
        self.beyond().saturating_sub(self.lost())
    }

    /// Number of those that the cluster has lost.
    #[must_use]
    pub fn lost(&self) -> u64 {
        let lost = |branch: Branch| self.sequence.0.saturating_sub(branch.last_sequence.0);
        self.branch.map_or(0, lost)
    }
}

impl Destination {
    /// The position for which the destination is held, until an operator decides.
    #[must_use]
    pub fn ahead(&self) -> Option<&ReceiverAhead> {
        let ahead = self.extension.receiver.ahead.as_ref();
        ahead.filter(|ahead| !ahead.is_decided)
    }

    /// The sequence through which the receiver has everything, while that is beyond the checkpoint.
    #[must_use]
    pub fn received_through(&self) -> Option<Sequence> {
        let through = self.extension.receiver.received_through;
        (through > self.checkpoint).then_some(through)
    }

    /// Sets the time before which nothing is sent. The hold of a receiver that is ahead or behind stays.
    pub(crate) fn suspend_until(&mut self, until: ClusterTime) {
        if !self.is_out_of_step() {
            self.suspended_until = until;
        }
    }

    /// Ends a pause or a hold, except that of a receiver that is ahead or behind.
    #[inline]
    pub(crate) fn end_suspension(&mut self, now: ClusterTime) {
        if self.suspended_until > now {
            self.suspend_until(now);
        }
    }
}

impl Interface {
    /// Where each of its earlier incarnations ended, oldest first.
    #[must_use]
    pub fn branches(&self) -> &[Branch] {
        self.restored
            .as_ref()
            .map_or(&[], |restored| &restored.branches)
    }

    /// The last sequence of the current history that a position covers.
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

    /// True if a position lacks an acknowledged message, and the destination is not held for its position yet.
    #[must_use]
    pub fn is_behind(
        &self,
        destination: &Destination,
        incarnation: Incarnation,
        sequence: Sequence,
    ) -> bool {
        !destination.is_out_of_step()
            && self.shared_through(incarnation, sequence) < destination.last_acknowledged
    }

    /// True from a restore until its holds have ended and its senders have had their time to resend.
    #[must_use]
    pub fn is_newly_restored(&self, now: ClusterTime) -> bool {
        self.is_held() || self.awaits_resends(now).is_some()
    }

    /// True if an earlier incarnation is known to have had several histories.
    pub(crate) fn has_forked(&self, incarnation: Incarnation) -> bool {
        let restored = self.restored.as_deref();
        restored.is_some_and(|restored| restored.forked.contains(&incarnation))
    }

    /// True while a destination is held by the restore of a forked incarnation, or by a position of one.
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

    /// True from a restore until an operator lets it accept new messages and orders.
    #[must_use]
    pub fn is_ingest_held(&self) -> bool {
        let restored = self.restored.as_deref();
        restored.is_some_and(|restored| restored.ingest_clock.is_stopped())
    }

    /// True from a restore until an operator lets its stages and deliveries go on.
    #[must_use]
    pub fn is_delivery_held(&self) -> bool {
        self.restored
            .as_deref()
            .is_some_and(|restored| restored.delivery_held)
    }

    /// True while its ingest or its delivery is held.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.is_ingest_held() || self.is_delivery_held()
    }

    /// True while nothing is assigned because it is paused or held.
    #[must_use]
    pub fn is_work_stopped(&self) -> bool {
        self.config.paused || self.is_delivery_held()
    }

    /// True if deliveries may be sent to one of its destinations at `now`.
    #[must_use]
    pub fn sends_to(&self, destination: &Destination, now: ClusterTime) -> bool {
        destination.is_open(now)
            && !self.is_delivery_held()
            && destination.received_through().is_none()
    }

    /// The time by which its orders expire: cluster time, less the time for which its ingest was held.
    #[must_use]
    pub fn order_time(&self, now: ClusterTime) -> ClusterTime {
        let restored = self.restored.as_deref();
        restored.map_or(now, |restored| ClusterTime(restored.ingest_clock.at(now.0)))
    }

    /// The incarnation in which a body was accepted, or made by an edit. Idempotency keys are derived from it, so a
    /// restore changes none of them, and no key of a lost history is used for other contents.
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

    /// The last message that a producer sent, with the id under which it was sent. `None` if deduplication no longer
    /// knows it: then only the records in the store do.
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

    /// True if the message that was delivered under this epoch and sequence belongs to a lost history.
    pub(crate) fn is_lost_delivery(&self, epoch: Epoch, sequence: Sequence) -> bool {
        let mut branches = self.branches().iter();
        let branch = branches.rfind(|branch| branch.incarnation.first_epoch() <= epoch);
        epoch < self.incarnation.first_epoch()
            && branch.is_some_and(|branch| {
                sequence > branch.last_sequence || self.has_forked(branch.incarnation)
            })
    }

    /// The restore after which senders may still resend.
    pub(crate) fn awaits_resends(&self, now: ClusterTime) -> Option<&Restored> {
        self.restored
            .as_deref()
            .filter(|restored| now < restored.resends_until)
    }

    /// Number of messages that were known at the last restore. So many may be remembered beyond `dedup_messages`, since
    /// senders resend them all.
    #[must_use]
    pub fn known_at_restore(&self) -> u64 {
        self.restored.as_ref().map_or(0, |it| it.known_messages)
    }

    /// The time by which deduplication measures ages. While senders may resend, nothing is old.
    pub(crate) fn dedup_time(&self, now: ClusterTime) -> ClusterTime {
        self.awaits_resends(now).map_or(now, |_| ClusterTime(0))
    }
}
