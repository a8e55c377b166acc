//! Times how long the oldest due message of each stage pipeline and destination has not moved, whatever the cause.
//!
//! Every node samples its own state, so neither an election nor a client that reconnects resets a time. An intended
//! wait, such as a hold, only stops it. A node that has not watched, as after its start, begins with the time that the
//! state records for the last progress.

use crate::fixed_map::FixedMap;
use crate::leader::LeaderView;
use ordo_core::{DeadLetterPlace, DestinationNumber, Interface, InterfaceId, Sequence, Wait};
use std::sync::Arc;

/// Time without progress after which a message counts as stuck.
const STUCK_AFTER_MS: u64 = 300_000;

/// A message that others wait for, and where it is.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Head {
    pub(super) place: DeadLetterPlace,
    pub(super) sequence: Sequence,
}

/// One sample: for each interface with waiting messages, the milliseconds for which its heads have been due.
/// `None` until an interface has been sampled.
#[derive(Default)]
pub(crate) struct Standstills(Option<FixedMap<InterfaceId, Vec<(Head, u64)>>>);

/// A sample in the making.
pub(crate) struct Sampling {
    pub(crate) earlier: Arc<Standstills>,
    /// Time since the earlier sample.
    pub(crate) elapsed_ms: u64,
    /// This node was up to date at the earlier sample, so whatever has moved did so since then.
    pub(crate) has_watched: bool,
    pub(crate) sample: Standstills,
}

impl Standstills {
    /// The heads that are due and have been for too long, each with that time.
    pub(super) fn stuck(
        &self,
        interface: &Interface,
        view: &LeaderView<'_>,
    ) -> impl Iterator<Item = (Head, u64)> {
        heads(interface).filter_map(|(head, is_due)| {
            let still_ms = match self.0 {
                Some(_) => self.still_ms(interface.id, head)?,
                None => head.recorded_still_ms(interface, view),
            };
            (is_due && still_ms >= STUCK_AFTER_MS).then_some((head, still_ms))
        })
    }

    fn still_ms(&self, interface: InterfaceId, head: Head) -> Option<u64> {
        let mut heads = self.0.as_ref()?.get(&interface)?.iter();
        heads.find(|(known, _)| *known == head).map(|(_, ms)| *ms)
    }
}

impl Sampling {
    pub(crate) fn add(&mut self, interface: &Interface, view: &LeaderView<'_>) {
        let timed: Vec<_> = heads(interface)
            .map(|(head, is_due)| {
                let still_ms = match self.earlier.still_ms(interface.id, head) {
                    Some(ms) if is_due => ms + self.elapsed_ms,
                    Some(ms) => ms,
                    None if self.has_watched || !is_due => 0,
                    None => head.recorded_still_ms(interface, view),
                };
                (head, still_ms)
            })
            .collect();
        let sample = self.sample.0.get_or_insert_default();
        if !timed.is_empty() {
            sample.insert(interface.id, timed);
        }
    }
}

impl Head {
    fn recorded_still_ms(self, interface: &Interface, view: &LeaderView<'_>) -> u64 {
        self.due_ms(interface, view)
            .map_or(0, |due_ms| view.wall_time.0.saturating_sub(due_ms))
    }

    /// Since when it has been due at the earliest, by what the state records, in milliseconds since 1970.
    pub(super) fn due_ms(self, interface: &Interface, view: &LeaderView<'_>) -> Option<u64> {
        let mut due_ms = view.time_ms(interface.slot(self.sequence)?.last_progress());
        if matches!(self.place, DeadLetterPlace::Destination(_))
            && interface.numbered_destinations().count() == 1
        {
            due_ms = due_ms.max(view.time_ms(interface.activity.delivered_at));
        }
        Some(due_ms)
    }
}

/// The first unreleased message, and each destination's next one. With each comes false during an intended wait.
fn heads(interface: &Interface) -> impl Iterator<Item = (Head, bool)> {
    let sequence = interface.watermark.next();
    let unreleased = interface.slot(sequence).map(|slot| {
        let place = DeadLetterPlace::Stage(slot.stage);
        let is_due = !interface.is_work_stopped()
            && matches!(interface.wait_of(slot), Some(Wait::Stage) | None);
        (Head { place, sequence }, is_due)
    });
    let destinations = (0..=u8::MAX).zip(&interface.destinations);
    let behind =
        destinations.filter(|(_, destination)| destination.checkpoint < interface.watermark);
    unreleased
        .into_iter()
        .chain(behind.map(|(number, destination)| {
            let head = Head {
                place: DeadLetterPlace::Destination(DestinationNumber(number)),
                sequence: destination.checkpoint.next(),
            };
            let is_held = interface.is_delivery_held()
                || destination.is_held()
                || destination.operator_hold().is_some()
                || destination.ahead().is_some();
            (head, !is_held)
        }))
}
