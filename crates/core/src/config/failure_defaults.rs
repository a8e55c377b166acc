//! The defaults of `breaker_failures` and of a destination's `max_losses`.
//!
//! Both rely on the rules of feature level 10, so apply fills them in: at the raise to that level, and from then on in
//! every creation and update. A 0 means "not set", unless the configuration marks the setting as turned off.

use super::{DestinationConfig, InterfaceConfig};
use crate::level::FeatureLevel;
use crate::limits::{BREAKER_FAILURES_DEFAULT, LOSSES_DEFAULT};

impl InterfaceConfig {
    /// Fills in the defaults that the interface called `name` gets at `level`. A JMS bridge's lock gets none: its
    /// consumers come and go by design, and have no receiver whose outage could be waited out.
    pub(crate) fn fill_failure_defaults(&mut self, name: &str, level: FeatureLevel) {
        if level < FeatureLevel::FAILURE_DEFAULTS || self.is_of_bridge_lock(name) {
            return;
        }
        if self.breaker_failures == 0 && !self.is_breaker_off {
            self.breaker_failures = BREAKER_FAILURES_DEFAULT;
        }
        for destination in self.named_destinations_mut() {
            if destination.max_losses == 0 && !destination.is_loss_limit_off {
                destination.max_losses = LOSSES_DEFAULT;
            }
        }
    }

    /// Marks the circuit breaker and each destination's limit on losses as turned off if its value is 0, and only then.
    pub fn take_zeros_as_off(&mut self) {
        self.is_breaker_off = self.breaker_failures == 0;
        for destination in self.named_destinations_mut() {
            destination.is_loss_limit_off = destination.max_losses == 0;
        }
    }

    fn named_destinations_mut(&mut self) -> impl Iterator<Item = &mut DestinationConfig> {
        self.destinations
            .iter_mut()
            .filter(|destination| !destination.is_removed())
    }

    /// Returns true if an interface with this configuration and `name` is a JMS bridge's lock.
    pub(crate) fn is_of_bridge_lock(&self, name: &str) -> bool {
        self.managed_by == "jms-bridge" || name.starts_with("jms-bridge/")
    }
}
