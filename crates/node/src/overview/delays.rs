//! Finds the messages that others wait for, how long they have waited, and which stage or receiver has delayed them.

use crate::leader::LeaderView;
use ordo_core::{
    DeadLetterPlace, DependencyId, DestinationNumber, Interface, Sequence, Slot, Wait,
};

/// A message that others wait for, and where it is.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Head {
    pub(super) place: DeadLetterPlace,
    pub(super) sequence: Sequence,
}

/// What samples have shown of a head's past, which the state does not record. `u64::MAX` stands for an unknown time.
#[derive(Clone, Copy)]
pub(super) struct Observed {
    /// The longest time that can have passed since its release.
    pub(super) released_ms: u64,
    /// Time since its interface last waited for a deferred message.
    pub(super) since_deferral_ms: u64,
}

/// How long a head has waited, and where it has spent most of that time.
#[derive(Clone, Copy)]
pub(super) struct Delay {
    pub(super) age_ms: u64,
    pub(super) place: DeadLetterPlace,
}

impl Head {
    /// Since when it has been due at the earliest, by what the state records, in milliseconds since 1970.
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

    /// A copy counts from its append, although a redrive keeps the times of the message that failed.
    fn appended_ms(self, slot: &Slot, view: &LeaderView<'_>) -> u64 {
        view.time_ms(slot.listed_at(self.sequence).unwrap_or(slot.accepted_at))
    }

    /// The place where a message is now need not be the slow one. For example, a message that has waited for 6 minutes
    /// in a stage is old for the 10 ms that its receiver takes, and its delay is still that of the stage.
    pub(super) fn delay(
        self,
        interface: &Interface,
        view: &LeaderView<'_>,
        observed: Observed,
    ) -> Option<Delay> {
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
                // The time until the release was spent behind earlier messages in the stages.
                here_ms = here_ms.min(observed.released_ms);
                age_ms = age_ms.max(here_ms);
                2 * here_ms >= age_ms
            }
        };
        if is_slow_here {
            let place = self.place;
            return Some(Delay { age_ms, place });
        }
        let first_stage = interface.config.stages.first().map(|stage| &stage.name);
        let stage = slowest.map(|(_, name)| name).or(first_stage);
        let place = stage
            .and_then(|name| interface.config.stage_number(name))
            .map_or(self.place, DeadLetterPlace::Stage);
        Some(Delay { age_ms, place })
    }
}

/// Identifies what the interfaces with this stage or receiver share. Only the leader knows the workers' prefixes, so a
/// stage counts by its name.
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

/// The first unreleased message, and each destination's next one. With each comes false during an intended wait.
pub(super) fn heads(interface: &Interface) -> impl Iterator<Item = (Head, bool)> {
    let sequence = interface.watermark.next();
    let unreleased = interface.slot(sequence).map(|slot| {
        let place = DeadLetterPlace::Stage(slot.stage);
        let is_due = !interface.is_work_stopped()
            && !waits_for_deferral(interface)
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
