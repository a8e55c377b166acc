//! The `--safe` preset of interface settings. Clients expand the preset, so a node only ever sees ordinary settings.

use crate::v1::{DestinationConfig, FailureAction, FailurePolicy, InterfaceConfig};
use ordo_core::limits::BREAKER_FAILURES_DEFAULT;

const KEEP_HOURS: u32 = 7 * 24;

impl InterfaceConfig {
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
        self.keep_payload_hours = self.keep_payload_hours.max(KEEP_HOURS);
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
