//! Holds back the head of a destination whose receiver is failing, until the receiver's wait queue (see `probes.rs`)
//! wakes the destination. Also keeps apart the heads that may have crashed their consumer.

use super::now::Now;
use super::probes::WaitQueueEntry;
use super::releaser::{Releaser, find};
use crate::ids::DestinationKey;
use ordo_core::limits::PROBE_MS;
use ordo_core::{ConsumerId, Destination, Epoch, Excuse, Interface, Sequence, Setback, State};
use std::collections::{BTreeMap, BTreeSet};

/// The longest pause between the tries of a rejected head that blocks nothing, in milliseconds.
const REJECTED_REST_MS_MAX: u64 = 3_600_000;

/// The tries whose loss would fail a message. A consumer gets one of them at a time, so that a message that crashes it
/// does not take the heads of other interfaces along.
#[derive(Debug, Default)]
pub(super) struct LastTries(BTreeMap<ConsumerId, LastTry>);

#[derive(Debug)]
struct LastTry {
    key: DestinationKey,
    /// The destination's epoch and checkpoint. The try is over once either has changed.
    under: (Epoch, Sequence),
    /// The destinations that wait for this try to end.
    behind: BTreeSet<DestinationKey>,
}

impl LastTries {
    /// Returns true if a destination may send now. Otherwise [`Self::end_finished`] returns it later.
    #[inline]
    pub(super) fn admit(
        &mut self,
        key: DestinationKey,
        interface: &Interface,
        destination: &Destination,
    ) -> bool {
        let extension = &destination.extension;
        if extension.trial.last != Setback::Loss {
            return true;
        }
        let max_losses = interface.config.destinations[usize::from(key.destination.0)].max_losses;
        let later_losses = extension
            .look_ahead
            .as_ref()
            .map_or(0, |look_ahead| look_ahead.losses);
        let is_last = max_losses > 0 && extension.losses.max(later_losses) >= max_losses - 1;
        if !is_last {
            return true;
        }
        let Some(holder) = &destination.holder else {
            return true;
        };
        let current = self.0.entry(holder.consumer).or_insert_with(|| LastTry {
            key,
            under: (destination.epoch, destination.checkpoint),
            behind: BTreeSet::new(),
        });
        if current.key != key {
            current.behind.insert(key);
        }
        current.key == key
    }

    /// Forgets the tries that are over, and returns the destinations that have waited for them.
    fn end_finished(&mut self, state: &State) -> Vec<DestinationKey> {
        let is_over = |consumer: &ConsumerId, last: &mut LastTry| {
            find(state, last.key).is_none_or(|(interface, destination)| {
                (destination.epoch, destination.checkpoint) != last.under
                    || destination
                        .holder
                        .as_ref()
                        .is_none_or(|holder| holder.consumer != *consumer)
                    || interface.quarantined().is_some()
            })
        };
        let over = self.0.extract_if(.., is_over);
        over.flat_map(|(_, last)| last.behind).collect()
    }
}

impl Releaser {
    /// Returns true if a destination must wait for its receiver and has not been woken yet. Updates the receiver's wait
    /// queue accordingly. A head does not wait if a look-ahead would follow its try.
    #[inline]
    pub(super) fn destination_waits(
        &mut self,
        state: &State,
        key: DestinationKey,
        found: Option<(&Interface, &Destination)>,
    ) -> bool {
        let number = key.destination;
        let waiting = found.and_then(|(interface, destination)| {
            let waiter = interface.destination_waiter(destination)?;
            let queue = self.queues.get_mut(&key)?;
            if interface.would_look_ahead(number, state.breakers(), state.cluster_time()) {
                queue.woken_in_turn = Some(waiter.turn);
            }
            if queue.woken_in_turn == Some(waiter.turn) {
                return None;
            }
            let entry = WaitQueueEntry::new(waiter, destination.suspended_until, PROBE_MS);
            let Some((head, _)) = interface.excused_at(number) else {
                return Some(entry);
            };
            let trial = destination.extension.trial;
            let is_idle = trial.last == Setback::Rejection
                && trial.excuse == Excuse::NoEvidence
                && interface.next_message_for(number, head).is_none();
            let waited_ms = waiter.tried_at.0.saturating_sub(waiter.since.0);
            Some(if is_idle {
                entry.resting_for((waited_ms / 4).min(REJECTED_REST_MS_MAX))
            } else {
                entry.resting_after_loss(trial)
            })
        });
        self.probes.track(key, waiting)
    }

    /// Allows a destination to send again once its failing receiver's wait queue has woken it. A destination that
    /// cannot send right now stays woken, and sends as soon as it can.
    pub(super) fn wake_waiters(&mut self, state: &State, now: Now) {
        for key in self.last_tries.end_finished(state) {
            self.note_change(key);
        }
        let can_be_tried = |key| {
            find(state, key).is_some_and(|(interface, destination)| {
                interface.sends_to(destination, destination.suspended_until)
                    && interface.quarantined().is_none()
            })
        };
        for key in self.probes.take_woken(now.cluster, can_be_tried) {
            if let Some(queue) = self.queues.get_mut(&key) {
                queue.woken_in_turn = find(state, key).map(|(_, destination)| destination.turn);
                self.note_change(key);
            }
        }
    }
}
