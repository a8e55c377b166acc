//! Parsing and formatting of stage and destination settings, for the command line and for declaration files.

use ordo_client::proto::{DestinationConfig, OnReject, StageConfig};
use ordo_core::limits::LOSSES_DEFAULT;
use ordo_format::values::{self, on_failure_text, span_text};
use ordo_wire::units;

use super::set_chained;
use super::value::boolean;

/// The value that resets a setting to its default.
const DEFAULT: &str = "default";

/// The configuration of a stage or a destination, with its settings accessible as text.
pub trait InterfacePartConfig: Clone + Default {
    /// The word for this kind of part in keys and error messages: `stage` or `destination`.
    const KIND: &'static str;
    /// Creates a stage or destination with this name and default settings.
    fn named(name: String) -> Self;
    /// Returns the name of the stage or destination.
    fn name(&self) -> &str;
    /// Returns all settings as `(key, text)` pairs that [`InterfacePartConfig::set`] accepts.
    fn settings(&self) -> Vec<(&'static str, String)>;
    /// Changes one setting.
    ///
    /// # Errors
    /// If the key is unknown or the value is invalid.
    fn set(&mut self, key: &str, value: &str) -> Result<(), String>;
}

impl InterfacePartConfig for StageConfig {
    const KIND: &'static str = "stage";

    fn named(name: String) -> Self {
        Self {
            name,
            ..Self::default()
        }
    }

    fn name(&self) -> &str {
        &self.name
    }

    fn settings(&self) -> Vec<(&'static str, String)> {
        vec![
            ("max_attempts", self.max_attempts.to_string()),
            ("max_losses", self.max_losses.to_string()),
            ("lease_ms", span_text(self.lease_ms.into())),
            ("backoff_ms", span_text(self.backoff_ms.into())),
            ("backoff_ms_max", span_text(self.backoff_ms_max.into())),
            ("work_ms_max", span_text(self.work_ms_max.into())),
            ("deadline_ms", span_text(self.deadline_ms)),
            ("pause_ms_max", span_text(self.pause_ms_max.into())),
            ("chained", self.chained().to_string()),
            ("on_reject", on_reject_text(self.on_reject()).to_owned()),
        ]
    }

    fn set(&mut self, key: &str, value: &str) -> Result<(), String> {
        match key {
            "max_attempts" => self.max_attempts = number(key, value, 1)?,
            "max_losses" => self.max_losses = number(key, value, 1)?,
            "lease_ms" => self.lease_ms = milliseconds(key, value, 1)?,
            "backoff_ms" => self.backoff_ms = milliseconds(key, value, 1)?,
            "backoff_ms_max" => self.backoff_ms_max = milliseconds(key, value, 1)?,
            "work_ms_max" => self.work_ms_max = milliseconds(key, value, 0)?,
            "deadline_ms" => self.deadline_ms = milliseconds(key, value, 1)?,
            "pause_ms_max" => self.pause_ms_max = milliseconds(key, value, 1)?,
            "on_reject" => set_on_reject(&mut self.on_reject, value)?,
            "chained" if value == DEFAULT => set_chained(self, false),
            "chained" => {
                let wrong = |_| format!("{key} is {value:?}; allowed: true or false");
                set_chained(self, boolean(value).map_err(wrong)?);
            }
            _ => {
                return Err(unknown_key(
                    key,
                    "max_attempts, max_losses, lease_ms, backoff_ms, backoff_ms_max, work_ms_max, deadline_ms, \
                     pause_ms_max, chained, on_reject",
                ));
            }
        }
        Ok(())
    }
}

impl InterfacePartConfig for DestinationConfig {
    const KIND: &'static str = "destination";

    fn named(name: String) -> Self {
        Self {
            name,
            ..Self::default()
        }
    }

    fn name(&self) -> &str {
        &self.name
    }

    fn settings(&self) -> Vec<(&'static str, String)> {
        vec![
            ("max_attempts", self.max_attempts.to_string()),
            ("max_in_flight", self.max_in_flight.to_string()),
            ("on_failure", on_failure_text(self.on_failure.as_ref())),
            (
                "max_losses",
                self.max_losses.unwrap_or(LOSSES_DEFAULT).to_string(),
            ),
            (
                "halt_after_failures",
                self.halt_after_failures().to_string(),
            ),
            ("on_reject", on_reject_text(self.on_reject()).to_owned()),
        ]
    }

    fn set(&mut self, key: &str, value: &str) -> Result<(), String> {
        match key {
            "max_attempts" => self.max_attempts = number(key, value, 1)?,
            "max_in_flight" => self.max_in_flight = number(key, value, 1)?,
            "on_failure" if value == DEFAULT => self.on_failure = Some(values::on_failure("skip")?),
            "on_failure" => self.on_failure = Some(values::on_failure(value)?),
            "max_losses" if value == DEFAULT => self.max_losses = None,
            "max_losses" => self.max_losses = Some(number(key, value, 0)?),
            "halt_after_failures" => self.halt_after_failures = Some(number(key, value, 0)?),
            "on_reject" => set_on_reject(&mut self.on_reject, value)?,
            _ => {
                return Err(unknown_key(
                    key,
                    "max_attempts, max_in_flight, on_failure, max_losses, halt_after_failures, on_reject",
                ));
            }
        }
        Ok(())
    }
}

/// Formats an `on_reject` setting as `fail` or `final`.
pub const fn on_reject_text(on_reject: OnReject) -> &'static str {
    match on_reject {
        OnReject::Unspecified | OnReject::Fail => "fail",
        OnReject::Final => "final",
    }
}

/// Sets the `on_reject` field of a stage or destination. The field is written only on a change, so that an unchanged
/// configuration still equals the node's.
///
/// # Errors
/// If the value is invalid.
pub fn set_on_reject(field: &mut Option<i32>, value: &str) -> Result<(), String> {
    let is_final = match value {
        "final" => true,
        "fail" | DEFAULT => false,
        _ => return Err(format!("on_reject is {value:?}; allowed: fail or final")),
    };
    if is_final != (*field == Some(OnReject::Final.into())) {
        let on_reject = if is_final {
            OnReject::Final
        } else {
            OnReject::Fail
        };
        *field = Some(on_reject.into());
    }
    Ok(())
}

/// Parses a number of at least `least`. The word `default` yields 0, which a node replaces with the default.
fn number(key: &str, value: &str, least: u32) -> Result<u32, String> {
    match value.parse() {
        Ok(number) if number >= least => Ok(number),
        _ if value == DEFAULT => Ok(0),
        _ => Err(format!(
            "{key} is {value:?}; allowed: a number from {least} to {}",
            u32::MAX
        )),
    }
}

/// Parses a bare number of milliseconds, or a duration with a unit.
fn milliseconds<T: TryFrom<u64> + Default>(
    key: &str,
    value: &str,
    least: u64,
) -> Result<T, String> {
    if value == DEFAULT {
        return Ok(T::default());
    }
    match units::milliseconds(value).map_err(|error| format!("{key}: {error}"))? {
        ms if ms < least => Err(format!("{key} is {value:?}; allowed: at least {least} ms")),
        ms => T::try_from(ms)
            .map_err(|_| format!("{key} is {value:?}; allowed: at most {} ms", u32::MAX)),
    }
}

fn unknown_key(key: &str, allowed: &str) -> String {
    format!("unknown setting {key:?}; allowed: {allowed}")
}
