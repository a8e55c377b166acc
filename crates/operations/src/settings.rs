//! The text form of an interface's settings: their keys, and the parsing and formatting of their values.

mod change;
mod part;
pub mod preset;
pub(crate) mod value;

pub use change::SettingsChange;
pub use part::{InterfacePartConfig, on_reject_text, set_on_reject};

use std::sync::LazyLock;

use ordo_client::proto::{DestinationConfig, InterfaceConfig, KeptHeaders, StageConfig};
use ordo_core::{ConfigError, limits};
use ordo_format::values::{on_failure, on_failure_text, span_text};
use ordo_wire::convert::{interface_config_from_proto, interface_config_to_proto};
use ordo_wire::mask::same_name;

const HOUR_MS: u64 = 3_600_000;
/// Maximum lengths of a setting's key and value, checked before they are parsed: a list of short names takes a hundred
/// times its length in memory. The longest list of stages, with all of their settings, has about half of this length.
pub(crate) const KEY_BYTES_MAX: usize = 512;
const VALUE_BYTES_MAX: usize = 32 * 1024;

/// Defines the table of interface settings. Each row is `key, field: format, parse;`. The key follows the command-line
/// option, and the field is the name in the protocol and in JSON; files may use either. `format` yields the value as
/// text, and `parse` sets it from text.
macro_rules! settings {
    (|$config:ident, $text:ident, $unit:ident| $($key:ident, $field:ident: $show:expr, $set:expr;)+) => {
        const SETTINGS: &[(&str, &str)] = &[$((stringify!($key), stringify!($field))),+];

        /// Formats the value of every setting, in the order of [`SETTINGS`].
        fn texts($config: &InterfaceConfig) -> [String; SETTINGS.len()] {
            [$($show.to_string()),+]
        }

        fn set_field($config: &mut InterfaceConfig, spelling: &str, field: &str, $text: &str) -> Result<(), String> {
            let $unit = |ms| (spelling == field).then_some(ms);
            $(if field == stringify!($field) {
                $set;
            })+
            Ok(())
        }
    };
}

settings! {
    |config, text, unit|
    stages, stages: value::parts_text(&config.stages, stage_non_defaults), config.stages = value::parts(text)?;
    destinations, destinations: value::parts_text(&config.destinations, destination_non_defaults),
        config.destinations = value::parts(text)?;
    expect_every, silence_ms: span_text(config.silence_ms()), config.silence_ms = Some(value::milliseconds(text, unit(1))?);
    on_failure, on_failure: on_failure_text(config.on_failure.as_ref()),
        config.on_failure = Some(on_failure(&value::lowercase_words(text))?);
    halt_after_failures, halt_after_failures: config.halt_after_failures, config.halt_after_failures = value::count(text, 0)?;
    breaker_failures, breaker_failures: config.breaker_failures.unwrap_or(limits::BREAKER_FAILURES_DEFAULT),
        config.breaker_failures = Some(value::count(text, 0)?);
    hold_key, hold_key: config.hold_key, config.hold_key = value::boolean(text)?;
    window, window: config.window, config.window = value::count(text, 1)?;
    backlog, backlog: config.backlog, config.backlog = value::count(text, 1)?;
    dedup_messages, dedup_messages: config.dedup_messages, config.dedup_messages = value::count(text, 1)?;
    payload_max, payload_bytes_max: value::size_text(config.payload_bytes_max.into()),
        config.payload_bytes_max = value::size(text)?;
    dead_letters_max, dead_letters_max: config.dead_letters_max, config.dead_letters_max = value::count(text, 1)?;
    dead_letter_bytes_max, dead_letter_bytes_max: value::size_text(config.dead_letter_bytes_max),
        config.dead_letter_bytes_max = value::size(text)?;
    keep_payload, keep_payload_hours: hours_text(config.keep_payload_hours),
        config.keep_payload_hours = value::hours(text, unit(HOUR_MS), 0)?;
    keep_original, keep_original: config.keep_original(), set_keep_original(config, value::boolean(text)?);
    keep_records, keep_record_hours: hours_text(config.keep_record_hours),
        config.keep_record_hours = value::hours(text, unit(HOUR_MS), 1)?;
    keep_ids, keep_id_hours: hours_text(id_hours(config)), set_id_hours(config, value::hours(text, unit(HOUR_MS), 1)?);
    keep_headers, kept_headers: value::names_text(kept_headers(config)), set_kept_headers(config, &value::names(text)?);
    index_headers, indexed_headers: value::names_text(&config.indexed_headers), config.indexed_headers = value::names(text)?;
    index_ids, index_message_ids: config.index_message_ids, config.index_message_ids = value::boolean(text)?;
    managed_by, managed_by: config.managed_by(), set_managed_by(config, text);
    paused, paused: config.paused, config.paused = value::boolean(text)?;
    draining, draining: config.draining, config.draining = value::boolean(text)?;
}

/// The keys of a declaration file that are not part of an interface's configuration: the preset, and the settings that
/// apply only at creation.
const OTHER_KEYS: [&str; 3] = ["safe", "held", "first_sequence"];

/// The default configuration. It includes one stage, to provide the default stage settings.
static DEFAULTS: LazyLock<InterfaceConfig> = LazyLock::new(|| {
    let stages = vec![StageConfig::named("default".to_owned())];
    let mut config = InterfaceConfig {
        stages,
        ..Default::default()
    };
    config.keep_by_default();
    completed(config).expect("the defaults are valid")
});

/// Identifies one setting of an interface, stage or destination.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum SettingKey {
    /// A setting of the interface itself.
    Interface {
        /// The name as written: the key or the protocol field. A field name that ends in a unit, such as
        /// `keep_payload_hours`, allows a bare number as the value.
        spelling: &'static str,
        field: &'static str,
    },
    /// A stage's setting, written `stage.NAME.KEY`, as `(NAME, KEY)`.
    Stage(String, String),
    /// A destination's setting, written `destination.NAME.KEY`, as `(NAME, KEY)`.
    Destination(String, String),
}

impl SettingKey {
    /// Parses a setting's key. Only the names of stages and destinations are case-sensitive.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        check_length("key", text, KEY_BYTES_MAX)?;
        if let Some((kind, rest)) = text.split_once('.')
            && let Some((name, key)) = rest.rsplit_once('.')
        {
            let name = name.trim().to_owned();
            let key = identifier(key);
            match identifier(kind).as_str() {
                "stage" => return check_key::<StageConfig>(&key).map(|()| Self::Stage(name, key)),
                "destination" => {
                    return check_key::<DestinationConfig>(&key)
                        .map(|()| Self::Destination(name, key));
                }
                _ => {}
            }
        }
        let wanted = identifier(text);
        let mut all = SETTINGS
            .iter()
            .copied()
            .chain(OTHER_KEYS.map(|key| (key, key)));
        let found = all.find_map(|(key, field)| {
            let spelling = [key, field]
                .into_iter()
                .find(|spelling| *spelling == wanted)?;
            Some(Self::Interface { spelling, field })
        });
        found.ok_or_else(|| {
            format!(
                "unknown setting; allowed: {}, stage.NAME.KEY, destination.NAME.KEY",
                keys().collect::<Vec<_>>().join(", ")
            )
        })
    }

    /// Returns the protocol field name of an interface setting, or `None` for a setting of a stage or destination.
    pub(crate) const fn field(&self) -> Option<&'static str> {
        match self {
            Self::Interface { field, .. } => Some(*field),
            _ => None,
        }
    }

    /// Returns true if the setting's value is a list of header names.
    pub(crate) fn lists_headers(&self) -> bool {
        matches!(self.field(), Some("indexed_headers" | "kept_headers"))
    }

    /// Returns true if both keys denote the same setting, even if spelled differently.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self == other || self.field().is_some() && self.field() == other.field()
    }

    /// Returns true if this setting may be the cause of `error`, a validation error for `config`.
    pub(crate) fn causes(&self, error: &ConfigError, config: &InterfaceConfig) -> bool {
        match self {
            Self::Interface { field, .. } => error.field.split(['.', '[']).next() == Some(*field),
            Self::Stage(name, key) => is_field_of(&error.field, &config.stages, name, key),
            Self::Destination(name, key) => {
                is_field_of(&error.field, &config.destinations, name, key)
            }
        }
    }

    /// Rewords a validation error in terms of the key and units that the user wrote, instead of the protocol's. `text`
    /// is the value that caused the error.
    pub(crate) fn explain(
        &self,
        text: &str,
        error: &ConfigError,
        config: &InterfaceConfig,
    ) -> String {
        let (spelling, field) = match self {
            Self::Interface { spelling, field } if spelling != field => (*spelling, *field),
            _ => return error.to_string(),
        };
        let longest = hours_text(limits::KEEP_HOURS_MAX);
        let allowed = match field {
            "silence_ms" => format!(
                "0, or {} to {}",
                span_text(limits::SILENCE_MS_MIN),
                span_text(limits::SILENCE_MS_MAX)
            ),
            "payload_bytes_max" => format!(
                "at most {}",
                value::size_text(limits::PAYLOAD_BYTES_MAX.into())
            ),
            "keep_payload_hours" => format!("0 to {longest}"),
            "keep_id_hours" => format!(
                "{} to keep_records",
                span_text(limits::DEDUP_HOURS * HOUR_MS)
            ),
            "keep_record_hours" => format!(
                "{} to {longest}, and at least keep_payload ({})",
                span_text(limits::DEDUP_HOURS * HOUR_MS),
                hours_text(config.keep_payload_hours)
            ),
            _ => return format!("{spelling} is {}; allowed: {}", error.value, error.allowed),
        };
        format!("{spelling} is {text}; allowed: {allowed}")
    }

    /// Changes the stage or destination name in this key to the capitalization used in `config`, if exactly one name
    /// matches case-insensitively.
    pub(crate) fn match_case(&mut self, config: &InterfaceConfig) {
        match self {
            Self::Stage(name, _) => match_case(name, &config.stages),
            Self::Destination(name, _) => match_case(name, &config.destinations),
            Self::Interface { .. } => {}
        }
    }

    /// Parses `text` and stores it as this setting's value in `config`. The key must not be one of [`OTHER_KEYS`].
    pub(crate) fn set(&self, config: &mut InterfaceConfig, text: &str) -> Result<(), String> {
        check_length("value", text, VALUE_BYTES_MAX)?;
        match self {
            Self::Stage(name, key) => set_in(&mut config.stages, name, key, text),
            Self::Destination(name, key) => set_in(&mut config.destinations, name, key, text),
            Self::Interface { spelling, field } => set_field(config, spelling, field, text),
        }
    }
}

fn check_length(what: &str, text: &str, bytes_max: usize) -> Result<(), String> {
    if text.len() > bytes_max {
        return Err(format!(
            "the {what} has {} bytes; allowed: at most {bytes_max}",
            text.len()
        ));
    }
    Ok(())
}

/// Returns the keys of all interface-level settings, followed by the preset's key and the keys that apply only at
/// creation.
pub fn keys() -> impl Iterator<Item = &'static str> {
    SETTINGS
        .iter()
        .copied()
        .map(|(key, _)| key)
        .chain(OTHER_KEYS)
}

/// Normalizes a heading or key to snake case, so that `Hold Key` becomes `hold_key`.
pub(crate) fn identifier(text: &str) -> String {
    let words = text.split(|c: char| c.is_whitespace() || c == '-');
    let mut joined = String::new();
    for word in words.filter(|word| !word.is_empty()) {
        if !joined.is_empty() {
            joined.push('_');
        }
        joined.push_str(word);
    }
    joined.to_lowercase()
}

/// Fills in the defaults and validates every value, exactly as a node does.
pub(crate) fn completed(config: InterfaceConfig) -> Result<InterfaceConfig, ConfigError> {
    interface_config_from_proto(config).map(|config| interface_config_to_proto(&config))
}

/// Raises the record retention to the payload retention if it is shorter, because records must live at least as long as
/// payloads. Use it when only the payload retention was given. Returns true if the value changed.
fn keep_records_for_payloads(config: &mut InterfaceConfig) -> bool {
    let records = match config.keep_record_hours {
        0 => limits::RECORD_HOURS_DEFAULT,
        hours => hours,
    };
    let is_short = records < config.keep_payload_hours;
    if is_short {
        config.keep_record_hours = config.keep_payload_hours;
    }
    is_short
}

/// Fills in what an interface keeps by default, except for the settings whose protocol field names are in `given`:
/// payloads for 24 hours, and originals if payloads are kept. `keep_original` is always set afterward, so that the client
/// library adds no default of its own.
pub(crate) fn keep_by_default(config: &mut InterfaceConfig, given: &[&str]) {
    if !given.contains(&"keep_payload_hours") && config.keep_payload_hours == 0 {
        config.keep_payload_hours = limits::KEEP_PAYLOAD_HOURS_DEFAULT;
    }
    let by_default = !given.contains(&"keep_original") && config.keep_payload_hours > 0;
    config.keep_original.get_or_insert(by_default);
}

/// Writes `breaker_failures` and each destination's `max_losses` as the node would report them after an update of
/// `before`, so that an unchanged configuration equals the node's. A node omits such a setting only where it is off by
/// default, as below feature level 10.
pub(crate) fn align_failure_defaults(config: &mut InterfaceConfig, before: &InterfaceConfig) {
    config.breaker_failures = match before.breaker_failures {
        Some(_) => config
            .breaker_failures
            .or(Some(limits::BREAKER_FAILURES_DEFAULT)),
        None => config.breaker_failures.filter(|failures| *failures > 0),
    };
    for destination in &mut config.destinations {
        let existing = same_name(&before.destinations, destination);
        match (
            existing.map(|existing| existing.max_losses),
            destination.max_losses,
        ) {
            (Some(old @ Some(limits::LOSSES_DEFAULT)), None) | (Some(old @ None), Some(0)) => {
                destination.max_losses = old;
            }
            _ => {}
        }
    }
}

/// Returns the names of the headers that are stored with message records.
pub fn kept_headers(config: &InterfaceConfig) -> &[String] {
    config
        .kept_headers
        .as_ref()
        .map_or(&[], |headers| &headers.names)
}

/// Sets the headers that are stored with message records, but only if they change. A node omits the field for an empty
/// list, so writing it needlessly would make an unchanged configuration compare unequal to the node's.
pub fn set_kept_headers(config: &mut InterfaceConfig, names: &[String]) {
    if kept_headers(config) != names {
        let names = names.to_vec();
        config.kept_headers = Some(KeptHeaders { names });
    }
}

/// Sets whether originals are kept. Like [`set_kept_headers`], it writes the field only on a change, so that an
/// unchanged configuration still equals the node's.
fn set_keep_original(config: &mut InterfaceConfig, keep: bool) {
    if config.keep_original() != keep {
        config.keep_original = Some(keep);
    }
}

/// Returns the number of hours for which the ids of finished messages are retained for deduplication.
pub fn id_hours(config: &InterfaceConfig) -> u32 {
    match config.keep_id_hours() {
        0 => limits::DEDUP_HOURS as u32,
        hours => hours,
    }
}

/// Returns true if the interface is guaranteed to deduplicate against stored ids too, beyond its last `dedup_messages`
/// messages.
pub const fn stores_ids(config: &InterfaceConfig) -> bool {
    config.dedup_messages >= limits::DEDUP_MESSAGES_DEFAULT
}

/// Sets the hours for which message ids are retained. Like [`set_kept_headers`], it writes the field only on a change,
/// so that an unchanged configuration still equals the node's.
fn set_id_hours(config: &mut InterfaceConfig, hours: u32) {
    if id_hours(config) != hours {
        config.keep_id_hours = Some(hours);
    }
}

/// Sets the program that manages the interface; empty for none. Like [`set_kept_headers`], it writes the field only on
/// a change, so that an unchanged configuration still equals the node's.
pub fn set_managed_by(config: &mut InterfaceConfig, program: &str) {
    if config.managed_by() != program {
        config.managed_by = Some(program.to_owned());
    }
}

/// Sets whether a stage is chained to the previous stage. Like [`set_kept_headers`], it writes the field only on a
/// change, so that an unchanged stage still equals the node's.
pub fn set_chained(stage: &mut StageConfig, chained: bool) {
    if stage.chained() != chained {
        stage.chained = Some(chained);
    }
}

/// Raises settings that a file omits if their defaults would conflict with settings that it gives: the record retention
/// to the payload retention, and a stage's maximum backoff to its initial backoff.
pub(crate) fn raise_omitted(config: &mut InterfaceConfig) {
    if config.keep_record_hours == 0 {
        keep_records_for_payloads(config);
    }
    for stage in &mut config.stages {
        if stage.backoff_ms_max == 0 && stage.backoff_ms > limits::BACKOFF_MS_MAX_DEFAULT {
            stage.backoff_ms_max = stage.backoff_ms;
        }
    }
}

/// Formats a retention period given in hours, such as `7d`.
pub fn hours_text(hours: u32) -> String {
    span_text(u64::from(hours) * HOUR_MS)
}

/// Returns the configuration of an interface that is created without any settings.
pub(crate) fn defaults() -> InterfaceConfig {
    InterfaceConfig {
        stages: Vec::new(),
        ..DEFAULTS.clone()
    }
}

/// Returns the settings of a complete configuration that differ from their defaults, as `(key, text)` pairs that
/// [`SettingKey::set`] accepts.
pub(crate) fn non_defaults(config: &InterfaceConfig) -> Vec<(&'static str, String)> {
    static TEXTS: LazyLock<[String; SETTINGS.len()]> = LazyLock::new(|| texts(&defaults()));
    let all = keys().zip(texts(config)).zip(TEXTS.iter());
    all.filter(|((key, text), default)| match *key {
        "keep_original" => config.keep_original() != (config.keep_payload_hours > 0),
        _ => text != *default,
    })
    .map(|(setting, _)| setting)
    .collect()
}

/// Returns the settings of a stage that differ from their defaults, as `(key, text)` pairs.
pub(crate) fn stage_non_defaults(stage: &StageConfig) -> Vec<(&'static str, String)> {
    differing(stage, &DEFAULTS.stages[0])
}

/// Returns the settings of a destination that differ from their defaults, as `(key, text)` pairs.
pub(crate) fn destination_non_defaults(
    destination: &DestinationConfig,
) -> Vec<(&'static str, String)> {
    differing(destination, &DEFAULTS.destinations[0])
}

/// Describes each difference between two complete configurations, such as `window: 100000 → 500`.
pub(crate) fn differences(old: &InterfaceConfig, new: &InterfaceConfig) -> Vec<String> {
    // Where the node omits `breaker_failures` or `max_losses`, the setting is off rather than at its default.
    let mut old = old.clone();
    old.breaker_failures = old.breaker_failures.or(new.breaker_failures.and(Some(0)));
    for destination in &mut old.destinations {
        let given = same_name(&new.destinations, destination).and_then(|new| new.max_losses);
        destination.max_losses = destination.max_losses.or(given.and(Some(0)));
    }
    let with_names = |config: &InterfaceConfig| {
        let mut texts = texts(config);
        texts[0] = names(&config.stages);
        texts[1] = names(&config.destinations);
        texts
    };
    let mut lines = changed("", keys(), with_names(&old), with_names(new));
    lines.extend(changed_parts(&old.stages, &new.stages, &DEFAULTS.stages[0]));
    lines.extend(changed_parts(
        &old.destinations,
        &new.destinations,
        &DEFAULTS.destinations[0],
    ));
    lines
}

/// Quotes `text` as a string literal that is valid in both JSON and TOML, escaping characters that a terminal would
/// interpret.
pub(crate) fn literal(text: &str) -> String {
    let json = serde_json::Value::from(text).to_string();
    ordo_format::escape::json(&json).into_owned()
}

/// Formats `texts` as an array of [`literal`]s.
pub(crate) fn literals(texts: &[String]) -> String {
    let items: Vec<String> = texts.iter().map(|text| literal(text)).collect();
    format!("[{}]", items.join(", "))
}

fn names<T: InterfacePartConfig>(parts: &[T]) -> String {
    parts
        .iter()
        .map(InterfacePartConfig::name)
        .collect::<Vec<_>>()
        .join(", ")
}

fn differing<T: InterfacePartConfig>(part: &T, default: &T) -> Vec<(&'static str, String)> {
    let both = part.settings().into_iter().zip(default.settings());
    both.filter(|(setting, default)| setting != default)
        .map(|(setting, _)| setting)
        .collect()
}

fn changed(
    prefix: &str,
    keys: impl IntoIterator<Item = &'static str>,
    old: impl IntoIterator<Item = String>,
    new: impl IntoIterator<Item = String>,
) -> Vec<String> {
    let shown = |text: String| {
        if text.is_empty() {
            "(none)".to_owned()
        } else {
            text
        }
    };
    let all = keys.into_iter().zip(old.into_iter().zip(new));
    all.filter(|(_, (old, new))| old != new)
        .map(|(key, (old, new))| format!("{prefix}{key}: {} → {}", shown(old), shown(new)))
        .collect()
}

/// Describes the changed settings of each stage or destination in `new`. A newly added one is compared with `default`.
fn changed_parts<T: InterfacePartConfig>(old: &[T], new: &[T], default: &T) -> Vec<String> {
    let mut lines = Vec::new();
    for part in new {
        let before = old.iter().find(|earlier| earlier.name() == part.name());
        let before = before.unwrap_or(default).settings().into_iter();
        let (keys, after): (Vec<_>, Vec<_>) = part.settings().into_iter().unzip();
        let prefix = format!("{}.{}.", T::KIND, part.name());
        lines.extend(changed(&prefix, keys, before.map(|(_, text)| text), after));
    }
    lines
}

fn check_key<T: InterfacePartConfig>(key: &str) -> Result<(), String> {
    T::default().set(key, "default")
}

fn is_field_of<T: InterfacePartConfig>(field: &str, parts: &[T], name: &str, key: &str) -> bool {
    let at = parts.iter().position(|part| part.name() == name);
    let own = at.map(|at| format!("{}s[{at}].{key}", T::KIND));
    own.is_some_and(|own| field == own || field.starts_with(&format!("{own}.")))
}

fn match_case<T: InterfacePartConfig>(name: &mut String, parts: &[T]) {
    let mut fitting = parts
        .iter()
        .map(InterfacePartConfig::name)
        .filter(|known| known.eq_ignore_ascii_case(name));
    if let (Some(only), None) = (fitting.next(), fitting.next()) {
        *name = only.to_owned();
    }
}

fn set_in<T: InterfacePartConfig>(
    parts: &mut [T],
    name: &str,
    key: &str,
    text: &str,
) -> Result<(), String> {
    match parts.iter_mut().find(|part| part.name() == name) {
        Some(part) => value::set(part, key, text),
        None => Err(format!(
            "there is no {0} {name:?}; add it to `{0}s`",
            T::KIND
        )),
    }
}
