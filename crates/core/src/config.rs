//! An interface's configuration, with defaults and validation.
//!
//! The leader fills in the defaults and validates a configuration before proposing it. Apply can therefore rely on the
//! limits, and the defaults of a later version cannot change the meaning of an old entry. Only the defaults that depend
//! on the feature level are filled in by apply (`config/failure_defaults.rs`).

mod failure_defaults;

use crate::ids::{DestinationNumber, StageNumber};
use crate::level::FeatureLevel;
use crate::limits::{
    ATTEMPTS_DEFAULT, ATTEMPTS_MAX, BACKLOG_DEFAULT, BACKOFF_MS_DEFAULT, BACKOFF_MS_MAX,
    BACKOFF_MS_MAX_DEFAULT, BREAKER_FAILURES_MAX, BREAKER_FAILURES_MIN, DEAD_LETTER_BYTES_DEFAULT,
    DEAD_LETTERS_DEFAULT, DEADLINE_MS_DEFAULT, DEADLINE_MS_MAX, DEDUP_HOURS,
    DEDUP_MESSAGES_DEFAULT, DEDUP_MESSAGES_MAX, DESTINATIONS_MAX, HOLD_MS_MAX, IN_FLIGHT_DEFAULT,
    IN_FLIGHT_MAX, INDEXED_HEADERS_MAX, INTERFACE_NAME_BYTES_MAX, KEEP_HOURS_MAX, KEPT_HEADERS_MAX,
    LEASE_MS_DEFAULT, LEASE_MS_MAX, LEASE_MS_MIN, LOSSES_DEFAULT, LOSSES_MAX, NAME_BYTES_MAX,
    PAUSE_MS_MAX, PAUSE_MS_MAX_DEFAULT, PAYLOAD_BYTES_DEFAULT, PAYLOAD_BYTES_MAX,
    RECORD_HOURS_DEFAULT, SILENCE_MS_MAX, SILENCE_MS_MIN, STAGES_MAX, WINDOW_DEFAULT, WINDOW_MAX,
    WORK_MS_MAX,
};
use serde::{Deserialize, Serialize};
use std::fmt;

/// Configuration of an interface.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InterfaceConfig {
    /// The stages, in processing order. If there are none, a message is READY as soon as it is ingested.
    pub stages: Vec<StageConfig>,
    /// Destinations; at least one.
    pub destinations: Vec<DestinationConfig>,
    /// The maximum number of unreleased messages.
    pub window: u32,
    /// The maximum number of released messages that the slowest destination has not acknowledged.
    pub backlog: u64,
    /// The number of finished messages that are remembered in memory for deduplication.
    pub dedup_messages: u32,
    /// While true, ingest is refused and nothing is assigned; released messages are still delivered.
    pub paused: bool,
    /// The maximum payload size in bytes.
    pub payload_bytes_max: u32,
    /// The maximum number of dead letters.
    pub dead_letters_max: u32,
    /// The maximum total payload size of the dead letters, in bytes.
    pub dead_letter_bytes_max: u64,
    /// While true, ingest is refused, and the existing messages are processed and delivered as usual.
    #[serde(skip)]
    pub draining: bool,
    /// The policy that decides whether later messages wait when a message fails in a stage.
    #[serde(skip)]
    pub on_failure: OnFailure,
    /// The number of consecutive failed messages, in release order, at which the interface halts; 0 disables this
    /// limit.
    #[serde(skip)]
    pub halt_after_failures: u32,
    /// While true, a failed message that has a key blocks only the later messages with the same key.
    #[serde(skip)]
    pub hold_key: bool,
    /// Hours for which the payloads of finished messages are kept; 0 deletes a payload as soon as its message is
    /// finished.
    #[serde(skip)]
    pub keep_payload_hours: u32,
    /// Hours for which the records of finished messages are kept.
    #[serde(skip, default = "record_hours")]
    pub keep_record_hours: u32,
    /// Hours for which the ids of finished messages stay on disk for deduplication. Since feature level 7.
    #[serde(skip, default = "id_hours")]
    pub keep_id_hours: u32,
    /// The names of the headers whose values are indexed for searching messages.
    #[serde(skip)]
    pub indexed_headers: Vec<String>,
    /// While true, messages can be found by their ids for as long as their records are kept.
    #[serde(skip)]
    pub index_message_ids: bool,
    /// The time without a new message after which the interface is reported as silent, in milliseconds; 0 disables the
    /// alarm.
    #[serde(skip)]
    pub silence_ms: u64,
    /// Headers whose values are kept for as long as the records of their messages. Since feature level 4.
    #[serde(skip)]
    pub kept_headers: Vec<String>,
    /// While true, the payload of a new message is also kept as it was ingested. Since feature level 5.
    #[serde(skip)]
    pub keep_original: bool,
    /// The name of the program that manages the interface, such as `jms-bridge`; empty for none. Since feature level 5.
    #[serde(skip)]
    pub managed_by: String,
    /// The number of failed messages at which the circuit breaker opens; 0 disables the breaker. Since feature level 8.
    #[serde(skip)]
    pub breaker_failures: u32,
    /// True if `breaker_failures` was explicitly set to 0, so that it gets no default. Since feature level 10.
    #[serde(skip)]
    pub is_breaker_off: bool,
    /// Internal state, not a user setting. After the stages were changed while the interface had messages or dead
    /// letters, apply keeps all current and former stages here, indexed by stage number. The entry for an unused number
    /// has an empty name.
    #[serde(skip)]
    pub numbered_stages: Vec<StageConfig>,
}

/// The failure policy: whether later messages wait for a failed message. The policy takes effect once all earlier
/// messages are released.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnFailure {
    /// Later messages do not wait. The failed message is released as a skip marker.
    #[default]
    Skip,
    /// Later messages wait until an operator decides or the time expires, after which the failed message is skipped.
    Hold {
        /// The duration of the hold in milliseconds, counted from the failure. Time does not count while the interface
        /// is paused.
        ms: u64,
    },
    /// Later messages wait until an operator decides. The decision is expected within the given time, but the hold
    /// continues after that.
    HoldThenHalt {
        /// The time within which a decision is expected, in milliseconds from the failure. Time does not count while
        /// the interface is paused.
        ms: u64,
    },
    /// Later messages wait until an operator decides.
    Halt,
    /// Later messages with the same key are parked until an operator decides, and other messages proceed. Only a
    /// destination can have this policy.
    HoldKey,
}

impl fmt::Display for OnFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Skip => f.write_str("skip"),
            Self::Hold { ms } => write!(f, "hold {ms} ms"),
            Self::HoldThenHalt { ms } => write!(f, "hold {ms} ms then halt"),
            Self::Halt => f.write_str("halt"),
            Self::HoldKey => f.write_str("hold key"),
        }
    }
}

/// The policy for an explicit rejection by a worker or a receiver.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnReject {
    /// The message fails, like one that has run out of attempts.
    #[default]
    Fail,
    /// The message is skipped without a dead letter or a hold. Since feature level 9.
    Final,
}

impl fmt::Display for OnReject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Fail => "fail",
            Self::Final => "final",
        })
    }
}

/// One processing step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StageConfig {
    /// The stage's name. Names are cluster-wide: a worker subscribes to a name across interfaces.
    pub name: String,
    /// The number of failed attempts at which a message becomes FAILED.
    pub max_attempts: u32,
    /// The number of losses (workers that disappeared or timed out) at which a message becomes FAILED.
    pub max_losses: u32,
    /// The time within which a worker must report or extend its lease, in milliseconds.
    pub lease_ms: u32,
    /// The initial backoff in milliseconds, which doubles with each failed attempt.
    pub backoff_ms: u32,
    /// The maximum backoff in milliseconds.
    pub backoff_ms_max: u32,
    /// The maximum time for which one worker may hold a message, including lease extensions, in milliseconds; 0 for no
    /// limit.
    #[serde(skip)]
    pub work_ms_max: u32,
    /// The maximum time for which this stage may keep deferring a message, counted from the first deferral, in
    /// milliseconds.
    #[serde(skip, default = "deadline_ms")]
    pub deadline_ms: u64,
    /// The longest pause between two probes while the stage is suspended, in milliseconds.
    #[serde(skip, default = "pause_ms_max")]
    pub pause_ms_max: u32,
    /// True if a worker may run this stage in the same assignment as the previous stage, on that stage's uncommitted
    /// result. Since feature level 4.
    #[serde(skip)]
    pub chained: bool,
    /// The policy for a worker's `reject` report.
    #[serde(skip)]
    pub on_reject: OnReject,
}

/// The configuration of one destination.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DestinationConfig {
    /// Name, unique within the interface.
    pub name: String,
    /// The number of `retry` answers at which a message is treated as rejected.
    pub max_attempts: u32,
    /// The maximum number of unacknowledged deliveries.
    pub max_in_flight: u32,
    /// The policy that decides whether this destination's later messages wait when the receiver refuses a message.
    #[serde(skip)]
    pub on_failure: OnFailure,
    /// The number of times that a consumer may disappear with the same message in flight before the message counts as
    /// rejected; 0 for no limit.
    #[serde(skip)]
    pub max_losses: u32,
    /// True if `max_losses` was explicitly set to 0, so that it gets no default. Since feature level 10.
    #[serde(skip)]
    pub is_loss_limit_off: bool,
    /// The number of consecutive refused messages at which the destination halts; 0 disables this limit.
    #[serde(skip)]
    pub halt_after_failures: u32,
    /// The policy for a rejection by the receiver.
    #[serde(skip)]
    pub on_reject: OnReject,
}

// Serde defaults for configurations that were stored before the corresponding fields existed.
const fn record_hours() -> u32 {
    RECORD_HOURS_DEFAULT
}

const fn id_hours() -> u32 {
    DEDUP_HOURS as u32
}

const fn deadline_ms() -> u64 {
    DEADLINE_MS_DEFAULT
}

const fn pause_ms_max() -> u32 {
    PAUSE_MS_MAX_DEFAULT
}

impl Default for InterfaceConfig {
    fn default() -> Self {
        Self {
            stages: Vec::new(),
            destinations: vec![DestinationConfig::named("default")],
            window: WINDOW_DEFAULT,
            backlog: BACKLOG_DEFAULT,
            dedup_messages: DEDUP_MESSAGES_DEFAULT,
            paused: false,
            payload_bytes_max: PAYLOAD_BYTES_DEFAULT,
            dead_letters_max: DEAD_LETTERS_DEFAULT,
            dead_letter_bytes_max: DEAD_LETTER_BYTES_DEFAULT,
            draining: false,
            on_failure: OnFailure::Skip,
            halt_after_failures: 0,
            hold_key: false,
            keep_payload_hours: 0,
            keep_record_hours: RECORD_HOURS_DEFAULT,
            keep_id_hours: id_hours(),
            indexed_headers: Vec::new(),
            index_message_ids: false,
            silence_ms: 0,
            kept_headers: Vec::new(),
            keep_original: false,
            managed_by: String::new(),
            breaker_failures: 0,
            is_breaker_off: false,
            numbered_stages: Vec::new(),
        }
    }
}

impl StageConfig {
    /// A stage with the defaults.
    #[must_use]
    pub fn named(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            max_attempts: ATTEMPTS_DEFAULT,
            max_losses: LOSSES_DEFAULT,
            lease_ms: LEASE_MS_DEFAULT,
            backoff_ms: BACKOFF_MS_DEFAULT,
            backoff_ms_max: BACKOFF_MS_MAX_DEFAULT,
            work_ms_max: 0,
            deadline_ms: DEADLINE_MS_DEFAULT,
            pause_ms_max: PAUSE_MS_MAX_DEFAULT,
            chained: false,
            on_reject: OnReject::Fail,
        }
    }
}

impl DestinationConfig {
    /// A destination with the defaults.
    #[must_use]
    pub fn named(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            max_attempts: ATTEMPTS_DEFAULT,
            max_in_flight: IN_FLIGHT_DEFAULT,
            max_losses: 0,
            is_loss_limit_off: false,
            halt_after_failures: 0,
            on_failure: OnFailure::Skip,
            on_reject: OnReject::Fail,
        }
    }
}

/// A configuration value that is not allowed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{field} is {value}; allowed: {allowed}")]
pub struct ConfigError {
    /// The field, as the protocol names it.
    pub field: String,
    /// The value given.
    pub value: String,
    /// The allowed values.
    pub allowed: String,
}

impl ConfigError {
    fn new(field: impl Into<String>, value: impl ToString, allowed: impl Into<String>) -> Self {
        Self {
            field: field.into(),
            value: value.to_string(),
            allowed: allowed.into(),
        }
    }
}

/// Checks an interface's name: 1 to 255 bytes of `[A-Za-z0-9._/-]`.
///
/// # Errors
/// If the name is invalid. The error states the value and the allowed values.
pub fn validate_interface_name(name: &str) -> Result<(), ConfigError> {
    validate_name("name", name, INTERFACE_NAME_BYTES_MAX)
}

/// Checks the name of an interface, a stage or a destination.
///
/// # Errors
/// If the name is invalid. The error states the `field`, the value and the allowed values.
pub fn validate_name(field: &str, name: &str, bytes_max: usize) -> Result<(), ConfigError> {
    let allowed = || format!("1 to {bytes_max} bytes of [A-Za-z0-9._/-]");
    if name.is_empty() || name.len() > bytes_max {
        return Err(ConfigError::new(
            field,
            format!("{} bytes long", name.len()),
            allowed(),
        ));
    }
    if name
        .bytes()
        .all(|b| b.is_ascii_alphanumeric() || b"._/-".contains(&b))
    {
        Ok(())
    } else {
        Err(ConfigError::new(field, format!("{name:?}"), allowed()))
    }
}

fn check_within<T: PartialOrd + ToString>(
    field: String,
    value: T,
    min: T,
    max: T,
) -> Result<(), ConfigError> {
    if value >= min && value <= max {
        Ok(())
    } else {
        Err(ConfigError::new(
            field,
            value,
            format!("{} to {}", min.to_string(), max.to_string()),
        ))
    }
}

/// Checks with [`check_within`] that a configuration field lies between `$min` and `$max`, inclusive. The error names
/// the field, preceded by `$prefix`.
macro_rules! check_range {
    ($prefix:expr, $config:ident.$field:ident, $min:expr, $max:expr) => {{
        let field = format!("{}{}", $prefix, stringify!($field));
        check_within(field, $config.$field, $min, $max)
    }};
}

fn check_distinct<'a>(
    field: &str,
    names: impl Iterator<Item = &'a str>,
) -> Result<(), ConfigError> {
    let mut seen = std::collections::BTreeSet::new();
    for name in names {
        if !seen.insert(name) {
            return Err(ConfigError::new(
                field,
                format!("{name:?} twice"),
                "distinct names",
            ));
        }
    }
    Ok(())
}

fn validate_headers(field: &str, names: &[String], most: usize) -> Result<(), ConfigError> {
    if names.len() > most {
        return Err(ConfigError::new(field, names.len(), format!("0 to {most}")));
    }
    if names
        .iter()
        .any(|name| name.is_empty() || name.len() > NAME_BYTES_MAX)
    {
        let allowed = format!("names of 1 to {NAME_BYTES_MAX} bytes");
        return Err(ConfigError::new(
            field,
            "a name that is empty or too long",
            allowed,
        ));
    }
    check_distinct(field, names.iter().map(String::as_str))
}

impl OnFailure {
    fn validate(self, field: &str) -> Result<(), ConfigError> {
        match self {
            Self::Skip | Self::Halt | Self::HoldKey => Ok(()),
            Self::Hold { ms } | Self::HoldThenHalt { ms } => {
                check_within(format!("{field}.hold_ms"), ms, 1, HOLD_MS_MAX)
            }
        }
    }
}

impl DestinationConfig {
    fn validate(&self, i: usize) -> Result<(), ConfigError> {
        let of = format!("destinations[{i}].");
        validate_name(&format!("{of}name"), &self.name, NAME_BYTES_MAX)?;
        check_range!(of, self.max_attempts, 1, ATTEMPTS_MAX)?;
        check_range!(of, self.max_in_flight, 1, IN_FLIGHT_MAX)?;
        check_range!(of, self.max_losses, 0, LOSSES_MAX)?;
        self.on_failure.validate(&format!("{of}on_failure"))
    }
}

/// Compares the listed fields of two configurations, and appends `field old → new` to `$changes` for each field that
/// differs.
macro_rules! compare {
    ($changes:ident, $of:expr, $old:ident, $new:ident: $($field:ident)+) => {$(
        if $old.$field != $new.$field {
            let field = stringify!($field);
            $changes.push(format!("{}{field} {} → {}", $of, $old.$field, $new.$field));
        }
    )+};
}

impl InterfaceConfig {
    /// Returns a human-readable list of the differences between this configuration and `new`, ignoring `paused` and
    /// `draining`.
    pub(crate) fn changes(&self, new: &Self) -> Vec<String> {
        let old = self;
        let mut changes = Vec::new();
        let names = |of: &Self| {
            let stages: Vec<&str> = of.stages.iter().map(|stage| &*stage.name).collect();
            let destinations = of
                .named_destinations()
                .map(|destination| &*destination.name);
            let destinations: Vec<&str> = destinations.collect();
            [
                ("stages", stages.join(", ")),
                ("destinations", destinations.join(", ")),
                ("indexed_headers", of.indexed_headers.join(", ")),
                ("kept_headers", of.kept_headers.join(", ")),
            ]
        };
        for ((what, old), (_, new)) in names(old).into_iter().zip(names(new)) {
            if old != new {
                changes.push(format!("{what} [{old}] → [{new}]"));
            }
        }
        compare!(changes, "", old, new: window backlog dedup_messages payload_bytes_max dead_letters_max
            dead_letter_bytes_max on_failure halt_after_failures hold_key keep_payload_hours keep_record_hours
            index_message_ids silence_ms keep_original managed_by keep_id_hours breaker_failures);
        for new in &new.stages {
            let of = format!("{}: ", new.name);
            if let Some(old) = old.stages.iter().find(|old| old.name == new.name) {
                compare!(changes, of, old, new: max_attempts max_losses lease_ms backoff_ms backoff_ms_max work_ms_max
                    deadline_ms pause_ms_max chained on_reject);
            }
        }
        for new in &new.destinations {
            let of = format!("{}: ", new.name);
            if let Some(old) = old.destinations.iter().find(|old| old.name == new.name) {
                compare!(changes, of, old, new: max_attempts max_in_flight on_failure max_losses halt_after_failures on_reject);
            }
        }
        changes
    }

    /// Checks every value.
    ///
    /// # Errors
    /// If a field is invalid. The error states the first such field, its value and the allowed values.
    pub fn validate(&self) -> Result<(), ConfigError> {
        if self.stages.len() > STAGES_MAX {
            return Err(ConfigError::new(
                "stages",
                format!("{} stages", self.stages.len()),
                format!("0 to {STAGES_MAX}"),
            ));
        }
        if self.destinations.is_empty() || self.destinations.len() > DESTINATIONS_MAX {
            let value = format!("{} destinations", self.destinations.len());
            return Err(ConfigError::new(
                "destinations",
                value,
                format!("1 to {DESTINATIONS_MAX}"),
            ));
        }
        for (i, stage) in self.stages.iter().enumerate() {
            stage.validate(i)?;
        }
        for (i, destination) in self.destinations.iter().enumerate() {
            destination.validate(i)?;
        }
        // Duplicates are checked after the names were validated, so that an error cannot quote an overlong name.
        check_distinct(
            "stages.name",
            self.stages.iter().map(|stage| stage.name.as_str()),
        )?;
        check_distinct(
            "destinations.name",
            self.destinations
                .iter()
                .map(|destination| destination.name.as_str()),
        )?;
        check_range!("", self.window, 1, WINDOW_MAX)?;
        check_range!("", self.backlog, 1, u64::MAX)?;
        check_range!("", self.dedup_messages, 2, DEDUP_MESSAGES_MAX)?;
        check_range!("", self.payload_bytes_max, 1, PAYLOAD_BYTES_MAX)?;
        check_range!("", self.dead_letters_max, 1, u32::MAX)?;
        check_range!("", self.dead_letter_bytes_max, 1, u64::MAX)?;
        if self.on_failure == OnFailure::HoldKey {
            let allowed = "skip, hold or halt; for failures in a stage, set hold_key";
            return Err(ConfigError::new("on_failure", self.on_failure, allowed));
        }
        self.on_failure.validate("on_failure")?;
        check_range!("", self.keep_payload_hours, 0, KEEP_HOURS_MAX)?;
        let hours_min = self.keep_payload_hours.max(DEDUP_HOURS as u32);
        check_range!("", self.keep_record_hours, hours_min, KEEP_HOURS_MAX)?;
        check_range!("", self.keep_id_hours, id_hours(), self.keep_record_hours)?;
        if self.keep_id_hours > id_hours() && self.dedup_messages < DEDUP_MESSAGES_DEFAULT {
            let allowed = format!(
                "at least {DEDUP_MESSAGES_DEFAULT} while ids are kept for more than {DEDUP_HOURS} hours"
            );
            return Err(ConfigError::new(
                "dedup_messages",
                self.dedup_messages,
                allowed,
            ));
        }
        if self.breaker_failures > 0 {
            check_range!(
                "",
                self.breaker_failures,
                BREAKER_FAILURES_MIN,
                BREAKER_FAILURES_MAX
            )?;
        }
        if let Some(field) = self.final_rejection_field()
            && (self.keep_payload_hours == 0 || !self.keep_original)
        {
            let allowed = "fail, unless the interface keeps payloads and originals";
            return Err(ConfigError::new(field, OnReject::Final, allowed));
        }
        if self.silence_ms > 0 {
            check_range!("", self.silence_ms, SILENCE_MS_MIN, SILENCE_MS_MAX)?;
        }
        validate_headers(
            "indexed_headers",
            &self.indexed_headers,
            INDEXED_HEADERS_MAX,
        )?;
        if !self.managed_by.is_empty() {
            validate_name("managed_by", &self.managed_by, NAME_BYTES_MAX)?;
        }
        validate_headers("kept_headers", &self.kept_headers, KEPT_HEADERS_MAX)
    }

    /// Returns the path of the first `on_reject` field that is set to `final`, such as `stages[0].on_reject`.
    fn final_rejection_field(&self) -> Option<String> {
        let stage = self
            .stages
            .iter()
            .position(|stage| stage.on_reject == OnReject::Final);
        let destination = self
            .destinations
            .iter()
            .position(|destination| destination.on_reject == OnReject::Final);
        let stage = stage.map(|i| format!("stages[{i}].on_reject"));
        stage.or(destination.map(|i| format!("destinations[{i}].on_reject")))
    }

    /// Returns the feature level and name of each setting in use that needs a level above 2, lowest level first.
    pub fn needed_levels(&self) -> impl Iterator<Item = (FeatureLevel, &'static str)> + use<> {
        let any = |has: fn(&DestinationConfig) -> bool| self.destinations.iter().any(has);
        #[rustfmt::skip]
        let settings = [
            (FeatureLevel::DESTINATION_POLICIES, "on_failure = hold key for a destination", any(|destination| destination.on_failure == OnFailure::HoldKey)),
            (FeatureLevel::DESTINATION_POLICIES, "max_losses for a destination", any(|destination| destination.max_losses > 0)),
            (FeatureLevel::DESTINATION_POLICIES, "halt_after_failures for a destination", any(|destination| destination.halt_after_failures > 0)),
            (FeatureLevel::ACTIVITY_TIMES, "a silence alarm", self.silence_ms > 0),
            (FeatureLevel::KEPT_HEADERS, "kept_headers", !self.kept_headers.is_empty()),
            (FeatureLevel::CHAINED_STAGES, "a chained stage", self.stages.iter().any(|stage| stage.chained)),
            (FeatureLevel::MANAGED_BY, "managed_by", !self.managed_by.is_empty()),
            (FeatureLevel::ORIGINALS, "keep_original", self.keep_original),
            (FeatureLevel::STORED_IDS, "keep_id_hours", self.keep_id_hours != id_hours()),
            (FeatureLevel::CIRCUIT_BREAKER, "breaker_failures, which the safe preset sets,", self.breaker_failures > 0),
            (FeatureLevel::FINAL_REJECTIONS, "on_reject = final", self.final_rejection_field().is_some()),
        ];
        FeatureLevel::needed_by(settings)
    }

    /// The number of the destination called `name`.
    #[must_use]
    pub fn destination_number(&self, name: &str) -> Option<DestinationNumber> {
        let at = self
            .destinations
            .iter()
            .position(|destination| destination.name == name && !destination.is_removed())?;
        u8::try_from(at).ok().map(DestinationNumber)
    }

    /// The number of the stage called `name`.
    #[must_use]
    pub fn stage_number(&self, name: &str) -> Option<StageNumber> {
        let (number, _) = self.all_stages().find(|(_, stage)| stage.name == name)?;
        Some(number)
    }

    /// Returns the stage with this number. `None` if the number is unused, or is the end marker of a message that has
    /// passed all stages.
    #[must_use]
    pub fn stage(&self, number: StageNumber) -> Option<&StageConfig> {
        self.stages_by_number()
            .get(usize::from(number.0))
            .filter(|stage| !stage.name.is_empty())
    }

    /// Returns the name of the stage with this number, or an empty string if there is no such stage.
    #[must_use]
    pub fn stage_name(&self, number: StageNumber) -> &str {
        self.stage(number).map_or("", |stage| &stage.name)
    }

    /// The stages with their numbers, including those that were removed while the interface had messages or dead
    /// letters.
    pub fn all_stages(&self) -> impl Iterator<Item = (StageNumber, &StageConfig)> {
        (0..)
            .map(StageNumber)
            .zip(self.stages_by_number())
            .filter(|(_, stage)| !stage.name.is_empty())
    }

    /// Returns all stages, including those that were removed while the interface had messages or dead letters, as a
    /// slice indexed by stage number. An unused number has an entry with an empty name.
    #[must_use]
    pub fn stages_by_number(&self) -> &[StageConfig] {
        if self.numbered_stages.is_empty() {
            &self.stages
        } else {
            &self.numbered_stages
        }
    }
}

impl StageConfig {
    fn validate(&self, i: usize) -> Result<(), ConfigError> {
        let of = format!("stages[{i}].");
        validate_name(&format!("{of}name"), &self.name, NAME_BYTES_MAX)?;
        check_range!(of, self.max_attempts, 1, ATTEMPTS_MAX)?;
        if self.chained && i == 0 {
            let allowed = "false, because the first stage has no stage before it";
            return Err(ConfigError::new(format!("{of}chained"), true, allowed));
        }
        check_range!(of, self.max_losses, 1, LOSSES_MAX)?;
        check_range!(of, self.lease_ms, LEASE_MS_MIN, LEASE_MS_MAX)?;
        check_range!(of, self.backoff_ms, 0, BACKOFF_MS_MAX)?;
        check_range!(of, self.backoff_ms_max, self.backoff_ms, BACKOFF_MS_MAX)?;
        check_range!(of, self.work_ms_max, 0, WORK_MS_MAX)?;
        check_range!(of, self.deadline_ms, 1, DEADLINE_MS_MAX)?;
        check_range!(of, self.pause_ms_max, 1, PAUSE_MS_MAX)
    }

    /// Returns the backoff after `attempts` failed attempts, in milliseconds. The backoff grows exponentially, and
    /// `jitter` reduces it by up to half.
    #[must_use]
    pub fn backoff_after(&self, attempts: u32, jitter: u16) -> u64 {
        let doublings = attempts.saturating_sub(1).min(31);
        let full = (u64::from(self.backoff_ms) << doublings).min(u64::from(self.backoff_ms_max));
        full - full / 2 * u64::from(jitter) / u64::from(u16::MAX)
    }
}
