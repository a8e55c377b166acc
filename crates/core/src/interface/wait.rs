//! Why the first unreleased message is not released, and until when a failure holds those behind it.
//!
//! Release, the invariants, the leader's timers and the explanations for operators all call `wait_of`, so they cannot
//! disagree about what blocks an interface (guarantee 8).

use super::{GivenUp, Interface, Refused, Slot, Status, destination_number};
use crate::config::{InterfaceConfig, OnFailure};
use crate::ids::{ClusterTime, DestinationNumber, MessageKey, Sequence};
use crate::limits::PARKED_MAX;

/// What keeps the first unreleased message, and everything behind it, from being released.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    /// It is in a stage.
    Stage,
    /// It failed, and is held until an operator decides.
    Operator,
    /// It failed, and is held until an operator decides or the interface's clock shows this time, in milliseconds.
    Until(u64),
    /// It would become a dead letter or be parked, and there is no capacity for another one.
    DeadLetters,
    /// A repair is unfinished.
    Repair,
}

impl OnFailure {
    /// What those behind a failure wait for, if it happened at `failed_at_ms` by the interface's clock.
    const fn wait(self, failed_at_ms: u64) -> Option<Wait> {
        match self {
            Self::Skip | Self::HoldKey => None,
            Self::Hold { ms } => Some(Wait::Until(failed_at_ms.saturating_add(ms))),
            Self::HoldThenHalt { .. } | Self::Halt => Some(Wait::Operator),
        }
    }
}

impl Interface {
    /// What a message waits for that would be the next to be released.
    #[must_use]
    pub fn wait_of(&self, slot: &Slot) -> Option<Wait> {
        let has_capacity = match slot.status {
            Status::Pending => return Some(Wait::Stage),
            Status::Failed(_) if slot.given_up().is_some_and(GivenUp::is_final) => true,
            Status::Failed(_) => match self.decision_of(slot, &self.config) {
                None => {
                    !self.dead_letters_full() && (!self.parks(slot) || self.may_park(None, slot))
                }
                decision => return decision,
            },
            Status::Ready => !self.parks(slot) || self.has_capacity_to_park(None, slot),
            Status::Filtered | Status::Cancelled | Status::Parked => true,
        };
        if has_capacity {
            self.repairs.unfinished.is_some().then_some(Wait::Repair)
        } else {
            Some(Wait::DeadLetters)
        }
    }

    /// The decision that a failed message waits for under a configuration.
    pub(crate) fn decision_of(&self, slot: &Slot, config: &InterfaceConfig) -> Option<Wait> {
        let decides = matches!(slot.status, Status::Failed(_)) && slot.given_up().is_none();
        if !decides || self.parks(slot) {
            return None;
        }
        let failures = self.failures_in_a_row + 1;
        if config.halt_after_failures > 0 && failures >= config.halt_after_failures {
            return Some(Wait::Operator);
        }
        if config.hold_key && slot.key().is_some() {
            return None;
        }
        match slot.details.as_deref() {
            Some(details) => config.on_failure.wait(details.failed_at_ms),
            // It failed before the time of a failure was kept.
            None => (config.on_failure != OnFailure::Skip).then_some(Wait::Operator),
        }
    }

    /// The time at which a destination that its receiver's refusal holds goes on by itself, by the interface's clock in
    /// milliseconds; `None` if only an operator ends it.
    #[must_use]
    pub fn held_until_ms(&self, number: DestinationNumber, refused: Refused) -> Option<u64> {
        self.held_until_ms_under(&self.config, number, refused)
    }

    /// True if a configuration ends a hold at once that goes on under the current one; names what is held.
    pub(crate) fn releases_held(
        &self,
        config: &InterfaceConfig,
        now: ClusterTime,
    ) -> Option<Sequence> {
        let time_ms = self.time_ms(now);
        let head = self.watermark.next();
        let holds = |config| match self.decision_of(self.slot(head)?, config)? {
            Wait::Until(until_ms) => (time_ms < until_ms).then_some(head),
            _ => Some(head),
        };
        let refused = self
            .destinations
            .iter()
            .enumerate()
            .filter_map(|(number, destination)| {
                let number = destination_number(number);
                config.destination_number(self.destination_name(number))?;
                let refused = destination.refused?;
                let holds = |config| {
                    let until_ms = self.held_until_ms_under(config, number, refused);
                    until_ms.is_none_or(|until_ms| time_ms < until_ms)
                };
                (holds(&self.config) && !holds(config)).then(|| destination.checkpoint.next())
            });
        let head = if holds(config).is_none() {
            holds(&self.config)
        } else {
            None
        };
        head.into_iter().chain(refused).next()
    }

    /// True if a message that is READY or failed is parked when it is released: its key is held.
    pub(crate) fn parks(&self, slot: &Slot) -> bool {
        if self.held_keys.is_empty() || slot.given_up().is_some() {
            return false;
        }
        let Some(key) = slot.key().filter(|key| self.held_keys.contains_key(key)) else {
            return false;
        };
        // Parking these would let what their destination has not reached yet overtake them.
        let for_destination = slot.redrive_of().and_then(|at| at.destination);
        let keeps_its_place =
            slot.is_resend() || for_destination.is_some_and(|number| self.holds_keys_for(number));
        // One that has failed in a stage must not take over the hold.
        let has_failed = matches!(slot.status, Status::Failed(_)) && slot.only_for().is_some();
        !keeps_its_place || has_failed || self.follows_held(None, key, slot.origin())
    }

    /// True if a key is held, and an origin is not before all the messages that wait for the decision.
    pub(crate) fn follows_held(
        &self,
        scope: Option<DestinationNumber>,
        key: &MessageKey,
        origin: Sequence,
    ) -> bool {
        self.first_held_origin(scope, key)
            .is_some_and(|first| first <= origin)
    }

    /// True if a READY message can be parked, for all destinations or for one, within the caps.
    pub(crate) fn has_capacity_to_park(
        &self,
        scope: Option<DestinationNumber>,
        slot: &Slot,
    ) -> bool {
        self.may_park(scope, slot) && self.fits_among_dead_letters(slot)
    }

    fn may_park(&self, scope: Option<DestinationNumber>, slot: &Slot) -> bool {
        let key = slot.key();
        key.is_none_or(|key| self.parked_count(scope, key) < PARKED_MAX)
    }

    /// True if an unreleased message waits for a time to pass before it is assigned: it was deferred, backs off, waits for
    /// the circuit breaker, or its stage is suspended.
    #[must_use]
    pub fn is_delayed(&self, slot: &Slot, now: ClusterTime) -> bool {
        let outage = self.outage(slot.stage);
        slot.status == Status::Pending
            && (slot.not_before > now
                || slot.current_waiter().is_some()
                || self.stage_waiter(slot.stage).is_some()
                || outage.is_some_and(|outage| outage.until > now))
    }

    /// True if one more refusal halts a destination under a configuration, whatever its `on_failure` says.
    #[must_use]
    pub fn halts_under(&self, config: &InterfaceConfig, number: DestinationNumber) -> bool {
        let config = config.destinations.get(usize::from(number.0));
        let limit = config.map_or(0, |config| config.halt_after_failures);
        let failures = self
            .destination(number)
            .map_or(0, |destination| destination.extension.failures_in_a_row);
        limit > 0 && failures >= limit - 1
    }

    fn held_until_ms_under(
        &self,
        config: &InterfaceConfig,
        number: DestinationNumber,
        refused: Refused,
    ) -> Option<u64> {
        let halts = self.halts_under(config, number);
        if halts {
            return None;
        }
        let config = config.destinations.get(usize::from(number.0))?;
        match config.on_failure.wait(refused.at_ms) {
            None => Some(refused.at_ms),
            Some(Wait::Until(until_ms)) => Some(until_ms),
            Some(_) => None,
        }
    }

    /// True if the dead letters have capacity for a message, which takes the place of the one that it redrives.
    fn fits_among_dead_letters(&self, slot: &Slot) -> bool {
        let redriven = slot.redrive_of();
        let redriven = redriven.and_then(|key| self.dead_letters.get(*key));
        let dead_letters = self.dead_letters.len() + usize::from(redriven.is_none());
        let gone_bytes = redriven.map_or(0, |dead_letter| u64::from(dead_letter.payload_bytes));
        let bytes =
            self.dead_letter_bytes.saturating_sub(gone_bytes) + u64::from(slot.payload_bytes);
        dead_letters <= self.config.dead_letters_max as usize
            && bytes <= self.config.dead_letter_bytes_max
    }
}
