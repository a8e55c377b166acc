//! Holds back the head of a destination whose receiver is failing, until the receiver's wait queue (see `probes.rs`)
//! wakes the destination.

use super::now::Now;
use super::probes::WaitQueueEntry;
use super::releaser::{Releaser, find};
use crate::ids::DestinationKey;
use ordo_core::limits::PROBE_MS;
use ordo_core::{Destination, Interface, State};

impl Releaser {
    /// Returns true if a destination must wait for its receiver and has not been woken yet. Updates the receiver's wait
    /// queue accordingly.
    #[inline]
    pub(super) fn destination_waits(
        &mut self,
        key: DestinationKey,
        found: Option<(&Interface, &Destination)>,
    ) -> bool {
        let waiting = found.and_then(|(interface, destination)| {
            let waiter = interface.destination_waiter(destination)?;
            (self.queues.get(&key)?.woken_in_turn != Some(waiter.turn)).then_some(WaitQueueEntry {
                waiter,
                not_before: destination.suspended_until,
                probe_ms_max: PROBE_MS,
            })
        });
        self.probes.track(key, waiting)
    }

    /// Allows a destination to send again once its failing receiver's wait queue has woken it. A destination that
    /// cannot send right now stays woken, and sends as soon as it can.
    pub(super) fn wake_waiters(&mut self, state: &State, now: Now) {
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
