//! Combines the safe preset with the explicit settings of a command, request or file.

use ordo_client::proto::{FailureAction, InterfaceConfig};
use ordo_wire::mask::{Settings, same_name};
use ordo_wire::preset::SAFE_KEEP_HOURS;

use super::{id_hours, keep_records_for_payloads, set_id_hours};

/// Applies the safe preset to `config` without overriding the explicit settings, whose protocol field names are in
/// `given`. A destination's failure policy counts as explicit if it is present, because a node omits the policy `skip`.
pub(crate) fn make_safe(config: &mut InterfaceConfig, given: &[&str]) {
    let mut safe = config.clone();
    // The preset turns a breaker on that was turned off earlier.
    safe.breaker_failures.take_if(|failures| *failures == 0);
    let mut safe = safe.safe();
    for field in given.iter().filter(|field| **field != "destinations") {
        safe.copy(config, field);
    }
    safe.keep_record_hours = config.keep_record_hours;
    if !given.contains(&"keep_record_hours") {
        keep_records_for_payloads(&mut safe);
    } else if config.keep_record_hours > 0 {
        // Payloads cannot outlive their records: with records for 2 days, the preset's 7 days become 2.
        let possible = safe.keep_payload_hours.min(config.keep_record_hours);
        safe.keep_payload_hours = possible.max(config.keep_payload_hours);
    }
    *config = safe;
}

/// Sets the policy `hold key` on new destinations that have no explicit policy, if the interface was safe `before`: it
/// had a circuit breaker, no destination skipped failed messages, and it held keys or kept payloads as the preset does.
pub fn keep_safe(config: &mut InterfaceConfig, before: &InterfaceConfig) {
    let mut destinations = before.destinations.iter();
    if before.breaker_failures() > 0
        && destinations.all(|destination| destination.on_failure.is_some())
        && (holds_keys(before) || before.keep_payload_hours >= SAFE_KEEP_HOURS)
    {
        config.hold_keys_at_destinations();
    }
}

/// Returns true if a failure in a stage or at some destination begins a key hold.
pub(crate) fn holds_keys(config: &InterfaceConfig) -> bool {
    let mut policies = config
        .destinations
        .iter()
        .filter_map(|destination| destination.on_failure);
    config.hold_key || policies.any(|policy| policy.action() == FailureAction::HoldKey)
}

/// Copies from `current` the settings that the preset must not weaken, except those that the file sets explicitly
/// (`given`).
pub(crate) fn inherit(config: &mut InterfaceConfig, current: &InterfaceConfig, given: &[&str]) {
    for field in [
        "breaker_failures",
        "on_failure",
        "keep_payload_hours",
        "keep_record_hours",
    ] {
        if !given.contains(&field) {
            config.copy(current, field);
        }
    }
    if !given.contains(&"keep_id_hours") {
        set_id_hours(config, id_hours(current));
    }
    // Do not inherit `hold_key` if the file sets `on_failure`, because key holds would override that policy.
    if !given.contains(&"hold_key") && !given.contains(&"on_failure") {
        config.hold_key = current.hold_key;
    }
    for destination in &mut config.destinations {
        if let Some(existing) = same_name(&current.destinations, destination) {
            destination.on_failure = destination.on_failure.or(existing.on_failure);
        }
    }
}
