//! The settings that clients fill in, so that a node only ever sees ordinary settings: what a new interface keeps, and
//! the `--safe` preset.

use crate::v1::{DestinationConfig, FailureAction, FailurePolicy, InterfaceConfig};
use ordo_core::limits::{BREAKER_FAILURES_DEFAULT, KEEP_PAYLOAD_HOURS_DEFAULT};

/// The hours for which the safe preset keeps payloads and originals.
pub const SAFE_KEEP_HOURS: u32 = 7 * 24;

impl InterfaceConfig {
    /// Fills in what a new interface keeps by default: payloads for 24 hours, and originals. If `keep_original` is set,
    /// nothing changes, so `Some(false)` with a `keep_payload_hours` of 0 keeps nothing.
    pub fn keep_by_default(&mut self) {
        if self.keep_original.is_none() {
            self.keep_original = Some(true);
            if self.keep_payload_hours == 0 {
                self.keep_payload_hours = KEEP_PAYLOAD_HOURS_DEFAULT;
            }
        }
    }

    /// Adds the settings of `ordo interface create --safe`: the circuit breaker, key holds in stages and at every
    /// destination, and payloads and originals kept for seven days.
    ///
    /// Longer retentions, policies that hold or halt, and optional fields that are set stay as they are. Set the
    /// destinations and `on_failure` before this call, and override other fields after it.
    #[must_use]
    pub fn safe(mut self) -> Self {
        self.breaker_failures
            .get_or_insert(BREAKER_FAILURES_DEFAULT);
        // Set `hold_key` only if failures are skipped: for a message with a key, it would override a policy that holds
        // or halts.
        let action = self.on_failure.unwrap_or_default().action();
        self.hold_key |= matches!(action, FailureAction::Unspecified | FailureAction::Skip);
        self.hold_keys_at_destinations();
        self.keep_original.get_or_insert(true);
        self.keep_payload_hours = self.keep_payload_hours.max(SAFE_KEEP_HOURS);
        self.keep_record_hours = self.keep_record_hours.max(self.keep_payload_hours);
        self
    }

    /// Sets the failure policy `hold key` on every destination that has no policy. Adds the default destination if
    /// there is none.
    pub fn hold_keys_at_destinations(&mut self) {
        if self.destinations.is_empty() {
            self.destinations.push(DestinationConfig {
                name: "default".to_owned(),
                ..DestinationConfig::default()
            });
        }
        for destination in &mut self.destinations {
            destination.on_failure.get_or_insert(FailurePolicy {
                action: FailureAction::HoldKey.into(),
                hold_ms: 0,
            });
        }
    }
}
