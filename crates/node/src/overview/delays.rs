//! Finds the messages at the front of an interface's queues, how long they have waited, and which stage or receiver has
//! delayed them.

use crate::leader::LeaderView;
use ordo_core::{
    DeadLetterPlace, DependencyId, DestinationNumber, Interface, ReleaseWait, Sequence, Slot,
};

/// A message that later ones wait for: an interface's first unreleased message in its stage, or a destination's first
/// unacknowledged message.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct HeadMessage {
    pub(super) place: DeadLetterPlace,
    pub(super) sequence: Sequence,
}

/// Times in a head message's past that the state does not record, and that periodic sampling has revealed. `u64::MAX`
/// means unknown.
#[derive(Clone, Copy)]
pub(super) struct SampledTimes {
    /// An upper bound on the milliseconds since the message was released.
    pub(super) released_ms: u64,
    /// Milliseconds since the interface last waited for a deferred message.
    pub(super) since_deferral_ms: u64,
}

/// How long a head message has waited, and the stage or destination where it spent most of that time.
#[derive(Clone, Copy)]
pub(super) struct HeadDelay {
    pub(super) age_ms: u64,
    pub(super) place: DeadLetterPlace,
}

impl HeadMessage {
    /// Returns the earliest time at which this message can have started waiting at the head, judging by the state
    /// alone, in milliseconds since 1970.
    pub(super) fn due_ms(self, interface: &Interface, view: &LeaderView<'_>) -> Option<u64> {
        let slot = interface.slot(self.sequence)?;
        let mut due_ms = self
            .appended_ms(slot, view)
            .max(view.time_ms(slot.last_progress()));
        if matches!(self.place, DeadLetterPlace::Destination(_))
            && interface.numbered_destinations().count() == 1
        {
            due_ms = due_ms.max(view.time_ms(interface.activity.delivered_at));
        }
        Some(due_ms)
    }

    /// Returns when the message was appended, in milliseconds since 1970. For a copy, this is when the copy was made,
    /// even though a redrive keeps the failed message's `accepted_at`.
    fn appended_ms(self, slot: &Slot, view: &LeaderView<'_>) -> u64 {
        view.time_ms(slot.listed_at(self.sequence).unwrap_or(slot.accepted_at))
    }

    /// Returns the message's age, and the stage or destination that caused most of the delay, which need not be the
    /// current one. For example, a message that waited 6 minutes in a stage is already old during the 10 ms that its
    /// receiver takes, and the delay is attributed to the stage.
    pub(super) fn delay(
        self,
        interface: &Interface,
        view: &LeaderView<'_>,
        observed: SampledTimes,
    ) -> Option<HeadDelay> {
        let slot = interface.slot(self.sequence)?;
        let now_ms = view.wall_time.0;
        let appended_ms = self.appended_ms(slot, view);
        let accepted_ms = view.time_ms(slot.accepted_at);
        let mut entered_ms = appended_ms;
        let mut slowest = None;
        for (stage, after_ms) in interface.config.stages.iter().zip(slot.stage_times()) {
            let left_ms = entered_ms.max(accepted_ms + u64::from(*after_ms));
            slowest = slowest.max(Some((left_ms - entered_ms, &stage.name)));
            entered_ms = left_ms;
        }
        let mut here_ms = now_ms.saturating_sub(entered_ms);
        let mut age_ms = now_ms
            .saturating_sub(appended_ms)
            .min(observed.since_deferral_ms);
        let is_slow_here = match self.place {
            DeadLetterPlace::Stage(_) => slowest.is_none_or(|(took_ms, _)| here_ms >= took_ms),
            DeadLetterPlace::Destination(_) => {
                // Until its release, the message waited for earlier messages in the stages. That time is not the
                // receiver's fault.
                here_ms = here_ms.min(observed.released_ms);
                age_ms = age_ms.max(here_ms);
                2 * here_ms >= age_ms
            }
        };
        if is_slow_here {
            let place = self.place;
            return Some(HeadDelay { age_ms, place });
        }
        let first_stage = interface.config.stages.first().map(|stage| &stage.name);
        let stage = slowest.map(|(_, name)| name).or(first_stage);
        let place = stage
            .and_then(|name| interface.config.stage_number(name))
            .map_or(self.place, DeadLetterPlace::Stage);
        Some(HeadDelay { age_ms, place })
    }
}

/// Returns the id of the stage or receiver at `place`, which is the same for all interfaces that share it. Only the
/// leader knows the interface prefixes that workers serve, so a stage is identified by its name alone.
pub(super) fn dependency_at(interface: &Interface, place: DeadLetterPlace) -> DependencyId {
    match place {
        DeadLetterPlace::Stage(stage) => DependencyId::of_stage(interface.stage_name(stage), ""),
        DeadLetterPlace::Destination(number) => {
            interface.destinations[usize::from(number.0)].dependency
        }
    }
}

/// True if the first unreleased message has been deferred in its stage.
pub(super) fn waits_for_deferral(interface: &Interface) -> bool {
    let head = interface.slot(interface.watermark.next());
    let details = head.and_then(|slot| slot.details.as_deref());
    details.is_some_and(|details| details.deferrals > 0)
}

/// Returns an interface's first unreleased message, and each destination's first unacknowledged one. The flag is true
/// if the message is *due*, and false during an intended wait such as a pause, a hold or a deferral.
pub(super) fn heads(interface: &Interface) -> impl Iterator<Item = (HeadMessage, bool)> {
    let sequence = interface.watermark.next();
    let unreleased = interface.slot(sequence).map(|slot| {
        let place = DeadLetterPlace::Stage(slot.stage);
        let is_due = !interface.is_work_stopped()
            && !waits_for_deferral(interface)
            && matches!(interface.wait_of(slot), Some(ReleaseWait::Stage) | None);
        (HeadMessage { place, sequence }, is_due)
    });
    let destinations = (0..=u8::MAX).zip(&interface.destinations);
    let behind =
        destinations.filter(|(_, destination)| destination.checkpoint < interface.watermark);
    unreleased
        .into_iter()
        .chain(behind.map(|(number, destination)| {
            let head = HeadMessage {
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
