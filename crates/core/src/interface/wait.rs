//! Determines why the first unreleased message cannot be released, and how long a failure hold lasts.
//!
//! Release, the invariants, the leader's timers and the explanations for operators all call `wait_of`, so they cannot
//! disagree about what blocks an interface (guarantee 8).

use super::{GiveUpCause, HeadRefusal, Interface, Slot, Status, destination_number};
use crate::config::{InterfaceConfig, OnFailure};
use crate::ids::{ClusterTime, DestinationNumber, MessageKey, Sequence};
use crate::limits::PARKED_MAX;

/// The reason why the first unreleased message, and so every later message, cannot be released.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReleaseWait {
    /// The message is still in a stage.
    Stage,
    /// The message has failed, and is held until an operator decides.
    Operator,
    /// The message has failed, and is held until an operator decides or the interface's clock reaches this time, in
    /// milliseconds.
    Until(u64),
    /// The message would be released as failed or parked, but the limit on dead letters or parked messages is reached.
    DeadLetters,
    /// A repair is unfinished, which stops all releases.
    Repair,
}

impl OnFailure {
    /// Returns the wait that this policy imposes on later messages, for a failure at `failed_at_ms` on the interface's
    /// clock, which stops while the interface is paused. `None` if later messages do not wait.
    const fn wait(self, failed_at_ms: u64) -> Option<ReleaseWait> {
        match self {
            Self::Skip | Self::HoldKey => None,
            Self::Hold { ms } => Some(ReleaseWait::Until(failed_at_ms.saturating_add(ms))),
            Self::HoldThenHalt { .. } | Self::Halt => Some(ReleaseWait::Operator),
        }
    }
}

impl Interface {
    /// Returns what would block the release of `slot` if it were the first unreleased message; `None` if it could be
    /// released.
    #[must_use]
    pub fn wait_of(&self, slot: &Slot) -> Option<ReleaseWait> {
        let has_capacity = match slot.status {
            Status::Pending => return Some(ReleaseWait::Stage),
            Status::Failed(_) if slot.given_up().is_some_and(GiveUpCause::is_final) => true,
            Status::Failed(_) => match self.failure_hold_of(slot, &self.config) {
                None => {
                    !self.dead_letters_full()
                        && (!self.must_park(slot) || self.may_park(None, slot))
                }
                decision => return decision,
            },
            Status::Ready => !self.must_park(slot) || self.has_capacity_to_park(None, slot),
            Status::Filtered | Status::Cancelled | Status::Parked => true,
        };
        if has_capacity {
            self.repairs
                .unfinished
                .is_some()
                .then_some(ReleaseWait::Repair)
        } else {
            Some(ReleaseWait::DeadLetters)
        }
    }

    /// Returns the failure hold that a message would cause under `config`; `None` if the message has not failed or
    /// causes no such hold.
    pub(crate) fn failure_hold_of(
        &self,
        slot: &Slot,
        config: &InterfaceConfig,
    ) -> Option<ReleaseWait> {
        let decides = matches!(slot.status, Status::Failed(_)) && slot.given_up().is_none();
        if !decides || self.must_park(slot) {
            return None;
        }
        let failures = self.failures_in_a_row + 1;
        if config.halt_after_failures > 0 && failures >= config.halt_after_failures {
            return Some(ReleaseWait::Operator);
        }
        if config.hold_key && slot.key().is_some() {
            return None;
        }
        match slot.details.as_deref() {
            Some(details) => config.on_failure.wait(details.failed_at_ms),
            // The message failed under a version that did not record failure times, so a timed hold cannot expire.
            None => (config.on_failure != OnFailure::Skip).then_some(ReleaseWait::Operator),
        }
    }

    /// Returns the time at which a destination's failure hold expires, in milliseconds on the interface's clock; `None`
    /// if only an operator can end the hold.
    #[must_use]
    pub fn held_until_ms(&self, number: DestinationNumber, refused: HeadRefusal) -> Option<u64> {
        self.held_until_ms_under(&self.config, number, refused)
    }

    /// Returns the sequence of a held message whose failure hold, on the interface or on a destination, would end
    /// immediately under `config`. `None` if the change ends no hold.
    pub(crate) fn releases_held(
        &self,
        config: &InterfaceConfig,
        now: ClusterTime,
    ) -> Option<Sequence> {
        let time_ms = self.time_ms(now);
        let head = self.watermark.next();
        let holds = |config| match self.failure_hold_of(self.slot(head)?, config)? {
            ReleaseWait::Until(until_ms) => (time_ms < until_ms).then_some(head),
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

    /// Returns true if a READY or failed message must be parked at its release, because its key is held.
    pub(crate) fn must_park(&self, slot: &Slot) -> bool {
        if self.held_keys.is_empty() || slot.given_up().is_some() {
            return false;
        }
        let Some(key) = slot.key().filter(|key| self.held_keys.contains_key(key)) else {
            return false;
        };
        // Resends, and redrives for a destination that holds keys, normally keep their place. Parking them would let
        // released messages that their destination has not reached yet overtake them.
        let for_destination = slot.redrive_of().and_then(|at| at.destination);
        let keeps_its_place =
            slot.is_resend() || for_destination.is_some_and(|number| self.holds_keys_for(number));
        // A reprocessed copy that has failed in a stage is parked regardless. Otherwise its failure would replace the
        // existing key hold.
        let has_failed = matches!(slot.status, Status::Failed(_)) && slot.only_for().is_some();
        !keeps_its_place || has_failed || self.follows_held(None, key, slot.origin())
    }

    /// Returns true if `key` is held and `origin` is not earlier than the earliest origin in that hold, so that a
    /// message of `origin` must not pass the held messages.
    pub(crate) fn follows_held(
        &self,
        scope: Option<DestinationNumber>,
        key: &MessageKey,
        origin: Sequence,
    ) -> bool {
        self.first_held_origin(scope, key)
            .is_some_and(|first| first <= origin)
    }

    /// Returns true if parking a READY message stays within the limits on parked messages and dead letters. `scope` is
    /// one destination, or `None` for all.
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

    /// Returns true if a pending message cannot be assigned yet, because it is deferred, is backing off, waits for the
    /// circuit breaker, or is in a suspended stage.
    #[must_use]
    pub fn is_delayed(&self, slot: &Slot, now: ClusterTime) -> bool {
        let outage = self.outage(slot.stage);
        slot.status == Status::Pending
            && (slot.not_before > now
                || slot.current_waiter().is_some()
                || self.stage_waiter(slot.stage).is_some()
                || outage.is_some_and(|outage| outage.until > now))
    }

    /// Returns true if one more refused message would reach a destination's `halt_after_failures` under `config`, which
    /// halts the destination regardless of `on_failure`.
    #[must_use]
    pub fn halts_under(&self, config: &InterfaceConfig, number: DestinationNumber) -> bool {
        let config = config.destinations.get(usize::from(number.0));
        let limit = config.map_or(0, |config| config.halt_after_failures);
        let failures = self
            .destination(number)
            .map_or(0, |destination| destination.extension.failures_in_a_row);
        limit > 0 && failures >= limit - 1
    }

    /// Returns true if a destination's later messages would go on if its head failed now.
    pub(crate) fn goes_on_after_failure(&self, number: DestinationNumber) -> bool {
        let config = &self.config.destinations[usize::from(number.0)];
        matches!(config.on_failure, OnFailure::Skip | OnFailure::HoldKey)
            && !self.halts_under(&self.config, number)
    }

    fn held_until_ms_under(
        &self,
        config: &InterfaceConfig,
        number: DestinationNumber,
        refused: HeadRefusal,
    ) -> Option<u64> {
        let halts = self.halts_under(config, number);
        if halts {
            return None;
        }
        let config = config.destinations.get(usize::from(number.0))?;
        match config.on_failure.wait(refused.at_ms) {
            None => Some(refused.at_ms),
            Some(ReleaseWait::Until(until_ms)) => Some(until_ms),
            Some(_) => None,
        }
    }

    /// Returns true if adding this message as a dead letter stays within the caps on number and bytes. A redrive
    /// replaces the dead letter that it came from, so that one is not counted.
    fn fits_among_dead_letters(&self, slot: &Slot) -> bool {
        let redriven = slot.redrive_of();
        let redriven = redriven.and_then(|key| self.dead_letters.get(*key));
        let redriven = redriven.filter(|dead_letter| !dead_letter.cause.is_final_rejection());
        let dead_letters = self.dead_letters.capped_len() + usize::from(redriven.is_none());
        let gone_bytes = redriven.map_or(0, |dead_letter| u64::from(dead_letter.payload_bytes));
        let bytes = self.capped_dead_letter_bytes().saturating_sub(gone_bytes)
            + u64::from(slot.payload_bytes);
        dead_letters <= self.config.dead_letters_max as usize
            && bytes <= self.config.dead_letter_bytes_max
    }
}
