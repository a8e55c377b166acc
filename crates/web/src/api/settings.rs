//! The interface settings that a create or update request may contain. The field names match those in responses.

use ordo_client::proto;
use ordo_operations::settings::{SettingsChange, preset, set_on_reject};
use serde::Deserialize;
use utoipa::ToSchema;

use crate::problem::Problem;

/// Settings of an interface. A setting that is omitted or null keeps its value, and the number 0 selects the default
/// unless the field says otherwise. A list is replaced as a whole.
#[derive(Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct InterfaceSettings {
    /// A preset: `breaker_failures` 5, key holds in stages and at every destination, and payloads and
    /// originals kept for seven days. Other fields override it. It never shortens a retention, or replaces a policy that
    /// holds or halts. False changes nothing.
    safe: Option<bool>,
    /// The stages, in order.
    stages: Option<Vec<StageSettings>>,
    /// The destinations. Without any there is one named `default`.
    destinations: Option<Vec<DestinationSettings>>,
    /// Refuse new messages and assign no work.
    paused: Option<bool>,
    /// Refuse new messages, and finish those that were accepted.
    draining: Option<bool>,
    /// What a failure in a stage does: `skip`, `hold 2h`, `hold 2h then halt` or `halt`.
    on_failure: Option<String>,
    /// Hold the interface after this many failures in a row; 0: never.
    halt_after_failures: Option<u32>,
    /// The circuit breaker opens at this many failing messages, from 2 to 20. Default 5; 0: off.
    breaker_failures: Option<u32>,
    /// A failed message holds back only the later ones with its key.
    hold_key: Option<bool>,
    /// Maximum number of unreleased messages.
    window: Option<u32>,
    /// Maximum number of released messages that a destination has not acknowledged.
    backlog: Option<u64>,
    /// Number of finished messages that are remembered for deduplication.
    dedup_messages: Option<u32>,
    payload_bytes_max: Option<u32>,
    dead_letters_max: Option<u32>,
    dead_letter_bytes_max: Option<u64>,
    /// How long the payloads of finished messages are kept. Default 24; 0: not at all.
    keep_payload_hours: Option<u32>,
    /// Also keep each payload as it was ingested, for `keep_payload_hours`. Default true, unless no payloads are kept.
    keep_original: Option<bool>,
    /// How long the records of finished messages are kept. If this is omitted, a longer `keep_payload_hours` raises it.
    keep_record_hours: Option<u32>,
    /// Hours for which the ids of finished messages are known, from 24 to `keep_record_hours`.
    keep_id_hours: Option<u32>,
    /// Headers whose values are kept for as long as the records, and shown as columns in a list of messages. The values
    /// count as message contents.
    kept_headers: Option<Vec<String>>,
    /// Headers by whose values messages can be found.
    indexed_headers: Option<Vec<String>>,
    /// Messages can be found by id for as long as their records are kept.
    index_message_ids: Option<bool>,
    /// Raise an alarm if no message arrives for this long; 0: never.
    silence_ms: Option<u64>,
    /// The program that needs the interface, so that pruning leaves it alone; empty: none.
    managed_by: Option<String>,
}

/// The settings of a stage. If a stage of this name exists, a setting that is omitted or null keeps its value.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct StageSettings {
    name: String,
    max_attempts: Option<u32>,
    max_losses: Option<u32>,
    lease_ms: Option<u32>,
    backoff_ms: Option<u32>,
    backoff_ms_max: Option<u32>,
    work_ms_max: Option<u32>,
    deadline_ms: Option<u64>,
    pause_ms_max: Option<u32>,
    /// Let a worker that serves this stage and the previous one run both in one assignment, before the previous stage's
    /// result is committed. Not for the first stage, or for stages with side effects.
    chained: Option<bool>,
    /// What a rejection leads to: `fail`, or `final` for a skip without a dead letter or a hold. `final` needs kept payloads
    /// and originals.
    on_reject: Option<String>,
}

/// The settings of a destination. If a destination of this name exists, a setting that is omitted or null keeps its
/// value.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct DestinationSettings {
    name: String,
    max_attempts: Option<u32>,
    max_in_flight: Option<u32>,
    /// What a refusal by the receiver does: `skip`, `hold 2h`, `hold 2h then halt`, `halt` or `hold key`.
    on_failure: Option<String>,
    /// Maximum number of consumers that may disappear while one message is in flight. Default 3; 0: no limit.
    max_losses: Option<u32>,
    halt_after_failures: Option<u32>,
    /// What a rejection leads to: `fail`, or `final` for a skip without a dead letter or a hold. `final` needs kept payloads
    /// and originals.
    on_reject: Option<String>,
}

/// Copies each listed field of `$from` that is `Some` to the field of the same name in `$to`.
macro_rules! overlay {
    ($from:expr => $to:expr; $($field:ident),+) => {
        $(if let Some(value) = &$from.$field {
            $to.$field.clone_from(value);
        })+
    };
}

impl InterfaceSettings {
    /// Applies the settings that the request gives to `config`. Errors depend only on the request, so applying the
    /// settings to a default configuration validates them.
    pub(super) fn apply(&self, config: &mut proto::InterfaceConfig) -> Result<(), Problem> {
        let before = config.clone();
        let change = self.change()?;
        change.apply(config);
        overlay!(self => config; paused, draining);
        config.silence_ms = self.silence_ms.or(config.silence_ms);
        if let Some(stages) = &self.stages {
            config.stages = stages
                .iter()
                .map(|stage| stage.over(&config.stages))
                .collect::<Result<_, _>>()?;
        }
        if let Some(destinations) = &self.destinations {
            let changed = destinations
                .iter()
                .map(|destination| destination.over(&config.destinations));
            config.destinations = changed.collect::<Result<_, _>>()?;
        }
        preset::keep_safe(config, &before);
        change.apply_preset(config);
        Ok(())
    }

    /// Returns the configuration of a new interface with these settings.
    pub(super) fn of_new_interface(&self) -> Result<proto::InterfaceConfig, Problem> {
        let mut config = proto::InterfaceConfig::default();
        self.apply(&mut config)?;
        self.change()?.apply_creation_defaults(&mut config);
        Ok(config)
    }

    fn change(&self) -> Result<SettingsChange<'_>, Problem> {
        Ok(SettingsChange {
            safe: self.safe == Some(true),
            window: self.window,
            backlog: self.backlog,
            dedup_messages: self.dedup_messages,
            dead_letters_max: self.dead_letters_max,
            dead_letter_bytes_max: self.dead_letter_bytes_max,
            halt_after_failures: self.halt_after_failures,
            breaker_failures: self.breaker_failures,
            hold_key: self.hold_key,
            keep_original: self.keep_original,
            payload_bytes_max: self.payload_bytes_max,
            keep_payload_hours: self.keep_payload_hours,
            keep_record_hours: self.keep_record_hours,
            keep_id_hours: self.keep_id_hours,
            index_message_ids: self.index_message_ids,
            on_failure: policy("settings.on_failure", self.on_failure.as_deref())?,
            kept_headers: self.kept_headers.as_deref(),
            indexed_headers: self.indexed_headers.as_deref(),
            managed_by: self.managed_by.as_deref(),
        })
    }
}

impl StageSettings {
    /// Returns the stage of this name in `current`, or a default stage, with these settings applied.
    fn over(&self, current: &[proto::StageConfig]) -> Result<proto::StageConfig, Problem> {
        let found = current.iter().find(|stage| stage.name == self.name);
        let mut stage = found.cloned().unwrap_or_default();
        stage.name.clone_from(&self.name);
        overlay!(self => stage; max_attempts, max_losses, lease_ms, backoff_ms, backoff_ms_max, work_ms_max,
            deadline_ms, pause_ms_max);
        if let Some(chained) = self.chained {
            ordo_operations::settings::set_chained(&mut stage, chained);
        }
        if let Some(value) = &self.on_reject {
            set_on_reject(&mut stage.on_reject, value)
                .map_err(|text| Problem::invalid("settings.stages.on_reject", text))?;
        }
        Ok(stage)
    }
}

impl DestinationSettings {
    fn over(
        &self,
        current: &[proto::DestinationConfig],
    ) -> Result<proto::DestinationConfig, Problem> {
        let found = current
            .iter()
            .find(|destination| destination.name == self.name);
        let mut destination = found.cloned().unwrap_or_default();
        destination.name.clone_from(&self.name);
        overlay!(self => destination; max_attempts, max_in_flight);
        let on_failure = policy(
            "settings.destinations.on_failure",
            self.on_failure.as_deref(),
        )?;
        destination.on_failure = on_failure.or(destination.on_failure);
        destination.max_losses = self.max_losses.or(destination.max_losses);
        destination.halt_after_failures =
            self.halt_after_failures.or(destination.halt_after_failures);
        if let Some(value) = &self.on_reject {
            set_on_reject(&mut destination.on_reject, value)
                .map_err(|text| Problem::invalid("settings.destinations.on_reject", text))?;
        }
        Ok(destination)
    }
}

fn policy(field: &str, text: Option<&str>) -> Result<Option<proto::FailurePolicy>, Problem> {
    let policy = text.map(ordo_format::values::on_failure).transpose();
    policy.map_err(|text| Problem::invalid(field, text))
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn only_the_settings_that_are_given_change() {
        let mut config = proto::InterfaceConfig::default();
        for json in [
            r#"{"window": 5, "on_failure": "halt", "stages": [{"name": "a", "lease_ms": 900}, {"name": "b"}]}"#,
            r#"{"paused": true, "window": null, "stages": [{"name": "a", "max_attempts": 7}]}"#,
        ] {
            let settings: InterfaceSettings = serde_json::from_str(json).unwrap();
            settings.apply(&mut config).unwrap();
        }
        assert_eq!(
            (config.window, config.paused, config.stages.len()),
            (5, true, 1)
        );
        assert_eq!(
            (config.stages[0].lease_ms, config.stages[0].max_attempts),
            (900, 7)
        );
        assert_eq!(
            config.on_failure.unwrap().action(),
            proto::FailureAction::Halt
        );
    }

    #[test]
    fn the_preset_yields_to_other_fields_and_covers_a_later_destination() {
        let mut config = proto::InterfaceConfig::default();
        for json in [
            r#"{"safe": true, "keep_payload_hours": 24, "keep_original": false}"#,
            r#"{"safe": false, "destinations": [{"name": "a"}, {"name": "b", "on_failure": "skip"}]}"#,
        ] {
            let settings: InterfaceSettings = serde_json::from_str(json).unwrap();
            settings.apply(&mut config).unwrap();
        }
        assert_eq!((config.breaker_failures(), config.hold_key), (5, true));
        assert_eq!(
            (config.keep_payload_hours, config.keep_original()),
            (24, false)
        );
        let actions = [0, 1].map(|at| config.destinations[at].on_failure.unwrap().action());
        assert_eq!(
            actions,
            [proto::FailureAction::HoldKey, proto::FailureAction::Skip]
        );
    }

    /// The CLI's test `the_rules_that_differ_from_the_http_api` has the other side of each rule.
    #[test]
    fn the_rules_that_differ_from_the_cli() {
        let mut config = proto::InterfaceConfig::default();
        for json in [
            r#"{"window": 5, "paused": true, "draining": true, "kept_headers": ["a"], "indexed_headers": ["a"],
                "stages": [{"name": "a"}, {"name": "b"}]}"#,
            r#"{"window": 0, "paused": false, "silence_ms": 0, "kept_headers": [], "indexed_headers": [],
                "stages": [{"name": "b", "max_attempts": 7}]}"#,
        ] {
            let settings: InterfaceSettings = serde_json::from_str(json).unwrap();
            settings.apply(&mut config).unwrap();
        }
        assert_eq!(config.window, 0, "0 selects the default");
        assert!(config.draining, "resuming does not end draining");
        assert_eq!(config.silence_ms, Some(0));
        assert!(config.kept_headers.unwrap().names.is_empty());
        assert!(config.indexed_headers.is_empty());
        assert_eq!(config.stages.len(), 1, "a list is always replaced");
    }

    #[test]
    fn a_stage_stays_chained_until_that_is_switched_off() {
        let mut config = proto::InterfaceConfig::default();
        for (given, expected) in [
            ("false", None),
            ("true", Some(true)),
            ("null", Some(true)),
            ("false", Some(false)),
        ] {
            let json =
                format!(r#"{{"stages": [{{"name": "a"}}, {{"name": "b", "chained": {given}}}]}}"#);
            let settings: InterfaceSettings = serde_json::from_str(&json).unwrap();
            settings.apply(&mut config).unwrap();
            assert_eq!(config.stages[1].chained, expected, "{given}");
        }
    }
}
