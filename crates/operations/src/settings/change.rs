//! Applies the settings that the CLI's options and the HTTP API's fields have in common.
//!
//! Each caller applies the stages, the destinations, pausing and the silence alarm itself, because the two have
//! different rules for those. For example, the CLI can change one stage, while the HTTP API replaces the list.

use ordo_client::proto::{FailurePolicy, InterfaceConfig};

use super::{
    keep_by_default, keep_records_for_payloads, preset, set_id_hours, set_keep_original,
    set_kept_headers, set_managed_by,
};

/// New values for the fields of [`InterfaceConfig`] with the same names. `None` leaves a field as it is.
#[allow(missing_docs, reason = "the fields are documented in proto/")]
pub struct SettingsChange<'a> {
    /// Whether [`Self::apply_preset`] applies the safe preset.
    pub safe: bool,
    pub window: Option<u32>,
    pub backlog: Option<u64>,
    pub dedup_messages: Option<u32>,
    pub payload_bytes_max: Option<u32>,
    pub dead_letters_max: Option<u32>,
    pub dead_letter_bytes_max: Option<u64>,
    pub on_failure: Option<FailurePolicy>,
    pub halt_after_failures: Option<u32>,
    pub breaker_failures: Option<u32>,
    pub hold_key: Option<bool>,
    pub keep_payload_hours: Option<u32>,
    pub keep_original: Option<bool>,
    /// If this is `None`, a longer `keep_payload_hours` also raises the retention of records.
    pub keep_record_hours: Option<u32>,
    pub keep_id_hours: Option<u32>,
    pub kept_headers: Option<&'a [String]>,
    pub indexed_headers: Option<&'a [String]>,
    pub index_message_ids: Option<bool>,
    pub managed_by: Option<&'a str>,
}

impl SettingsChange<'_> {
    /// Copies the given values into `config`.
    pub fn apply(&self, config: &mut InterfaceConfig) {
        set(&mut config.window, self.window);
        set(&mut config.backlog, self.backlog);
        set(&mut config.dedup_messages, self.dedup_messages);
        set(&mut config.payload_bytes_max, self.payload_bytes_max);
        set(&mut config.dead_letters_max, self.dead_letters_max);
        set(
            &mut config.dead_letter_bytes_max,
            self.dead_letter_bytes_max,
        );
        set(&mut config.halt_after_failures, self.halt_after_failures);
        set(&mut config.hold_key, self.hold_key);
        set(&mut config.keep_payload_hours, self.keep_payload_hours);
        set(&mut config.keep_record_hours, self.keep_record_hours);
        set(
            &mut config.indexed_headers,
            self.indexed_headers.map(Vec::from),
        );
        set(&mut config.index_message_ids, self.index_message_ids);
        config.on_failure = self.on_failure.or(config.on_failure);
        if self.keep_record_hours.is_none() {
            keep_records_for_payloads(config);
        }
        config.breaker_failures = self.breaker_failures.or(config.breaker_failures);
        if let Some(keep) = self.keep_original {
            set_keep_original(config, keep);
        }
        if let Some(hours) = self.keep_id_hours {
            set_id_hours(config, hours);
        }
        if let Some(names) = self.kept_headers {
            set_kept_headers(config, names);
        }
        if let Some(program) = self.managed_by {
            set_managed_by(config, program);
        }
    }

    /// Applies the safe preset, if it was requested, without overriding the given values. Call this last, so that the
    /// preset covers the final list of destinations.
    pub fn apply_preset(&self, config: &mut InterfaceConfig) {
        if self.safe {
            preset::make_safe(config, &self.given());
        }
    }

    /// Fills in what a new interface keeps by default, without overriding the given values. Call this after
    /// [`Self::apply_preset`].
    pub fn apply_creation_defaults(&self, config: &mut InterfaceConfig) {
        keep_by_default(config, &self.given());
    }

    /// Returns the protocol field names of the given values that a preset or a default could override.
    fn given(&self) -> Vec<&'static str> {
        let given = [
            self.breaker_failures.and(Some("breaker_failures")),
            self.hold_key.and(Some("hold_key")),
            self.keep_payload_hours.and(Some("keep_payload_hours")),
            self.keep_original.and(Some("keep_original")),
            self.keep_record_hours.and(Some("keep_record_hours")),
        ];
        given.into_iter().flatten().collect()
    }
}

fn set<T>(field: &mut T, value: Option<T>) {
    if let Some(value) = value {
        *field = value;
    }
}
