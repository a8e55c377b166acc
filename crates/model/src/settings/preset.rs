//! How the safe preset combines with the other settings of a command, a request or a file.

use ordo_client::proto::InterfaceConfig;
use ordo_wire::mask::{Settings, same_name};

use super::{id_hours, keep_records_for_payloads, set_id_hours};

/// Applies the preset to a configuration that already has the settings which were given with it. `given` has their fields.
/// A destination's policy counts as given if it is present, because a node sends none for `skip`.
pub fn make_safe(config: &mut InterfaceConfig, given: &[&str]) {
    let mut safe = config.clone().safe();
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

/// Gives new destinations `hold key` unless they name a policy, if the interface was safe `before`: it had the breaker,
/// and none of its destinations skipped.
pub fn keep_safe(config: &mut InterfaceConfig, before: &InterfaceConfig) {
    let mut destinations = before.destinations.iter();
    if before.breaker_failures() > 0
        && destinations.all(|destination| destination.on_failure.is_some())
    {
        config.hold_keys_at_destinations();
    }
}

/// Takes from the `current` configuration what the preset must not weaken, unless a file has `given` it.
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
    // Key holds would take the place of a policy that the file gives.
    if !given.contains(&"hold_key") && !given.contains(&"on_failure") {
        config.hold_key = current.hold_key;
    }
    for destination in &mut config.destinations {
        if let Some(existing) = same_name(&current.destinations, destination) {
            destination.on_failure = destination.on_failure.or(existing.on_failure);
        }
    }
}
