//! Decides whether a request's 0 for `breaker_failures` or a destination's `max_losses` turns the setting off.

use ordo_core::{FeatureLevel, InterfaceConfig};

/// Makes each such 0 in `config` select the default, unless the request says that `zero_is_off`, or the setting is off
/// in the `current` configuration, which a client may merely have read and sent back. Below feature level 10 the default
/// is off too, and no entry may record the difference.
pub(super) fn interpret(
    config: &mut InterfaceConfig,
    zero_is_off: bool,
    current: Option<&InterfaceConfig>,
    level: FeatureLevel,
) {
    let turns_off = zero_is_off && level >= FeatureLevel::FAILURE_DEFAULTS;
    config.is_breaker_off &= turns_off || current.is_some_and(|current| current.is_breaker_off);
    for destination in &mut config.destinations {
        let mut existing = current
            .into_iter()
            .flat_map(InterfaceConfig::named_destinations);
        destination.is_loss_limit_off &=
            turns_off || existing.any(|old| old.name == destination.name && old.is_loss_limit_off);
    }
}
