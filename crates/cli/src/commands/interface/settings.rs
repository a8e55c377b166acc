//! The options that `ordo interface create` and `ordo interface update` share.

use std::time::Duration;

use anyhow::Result;
use ordo_client::proto::{self, FailureAction};
use ordo_operations::changes::{ZERO_NOT_RECORDED, lacks_zero};
use ordo_operations::settings::SettingsChange;

use super::parts::{self, PartSpec};
use crate::exit::UsageError;
use crate::{args, output, values};

/// Settings of an interface. Those that are not given get their defaults, or stay as they are.
#[derive(Debug, Default, clap::Args)]
pub struct Settings {
    /// Hold the later messages of a key when one fails, and keep payloads and originals for 7 days.
    ///
    /// It stands for `--breaker-failures 5 --hold-key --keep-payload 7d --keep-original`, and `on_failure=hold key` for
    /// every destination. Other options override it. It never shortens a retention, or replaces a policy that holds or
    /// halts. Key holds need messages with keys.
    #[arg(long)]
    safe: bool,
    /// A processing stage. Repeat the option for each stage, in order (at most 32).
    ///
    /// Keys: `max_attempts` (attempts before the message fails; default 3), `max_losses` (lost workers or expired
    /// leases before it fails; default 3), `lease_ms` (default 30s), `backoff_ms` (first retry delay, doubled each
    /// time; default 1s), `backoff_ms_max` (default 60s), `work_ms_max` (how long one worker may keep a message;
    /// default 0, no limit), `deadline_ms` (how long a message may be deferred; default and maximum 30d),
    /// `pause_ms_max` (longest pause between retries while a dependency is unavailable; default 5m), `chained` (`true`
    /// lets a worker run it at once on the uncommitted result of the stage before it; not for stages with side effects;
    /// default false), `on_reject` (`final` makes this the stage whose verdict a waiting sender gets; its rejections
    /// hold nothing; needs kept payloads and originals; default `fail`).
    ///
    /// Times are in milliseconds or take a unit, such as 30s, 1.5h or 14d. The value `default` resets a key.
    #[arg(long = "stage", value_name = "NAME[,KEY=VALUE…]", value_parser = PartSpec::<proto::StageConfig>::parse)]
    pub(super) stages: Vec<PartSpec<proto::StageConfig>>,
    /// A destination. Repeat the option for each destination (at most 16). An interface created without any has one
    /// named `default`.
    ///
    /// Keys: `max_attempts` (default 3), `max_in_flight` (unacknowledged deliveries; default 1,000), `on_failure`
    /// (policy for rejected messages: any --on-failure value, or `hold key`; default `skip`), `max_losses` (consumers
    /// lost with the same message in flight before it counts as rejected; default 3; 0 for no limit), `halt_after_failures`
    /// (consecutive failures before a failure hold begins; default 0, never), `on_reject` (as for a stage). The value `default` resets a key.
    #[arg(long = "destination", value_name = "NAME[,KEY=VALUE…]", value_parser = PartSpec::<proto::DestinationConfig>::parse)]
    destinations: Vec<PartSpec<proto::DestinationConfig>>,
    /// Maximum number of messages that are accepted but not yet released. Default: 100,000.
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    window: Option<u32>,
    /// Maximum number of released messages that the slowest destination has not acknowledged. Default: 10,000,000.
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    backlog: Option<u64>,
    /// Number of finished messages whose ids stay in memory. Default: 1,000. With fewer, --keep-ids does not apply.
    /// Producers read this value once, so
    /// restart them after lowering it.
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    dedup_messages: Option<u32>,
    /// Maximum payload size, up to 16MiB. Default: 1MiB.
    #[arg(long, value_name = "SIZE", value_parser = size)]
    payload_max: Option<u64>,
    /// Maximum number of dead letters. Default: 100,000.
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    dead_letters_max: Option<u32>,
    /// Maximum total payload size of dead letters. Default: 1GiB.
    #[arg(long, value_name = "SIZE", value_parser = size)]
    dead_letter_bytes_max: Option<u64>,
    /// What happens when a message fails in a stage. Default: `skip`.
    ///
    /// `skip`: skip it and continue. `hold 2h`: hold later messages until an operator resolves the failure, and skip it
    /// after the given time. `hold 2h then halt`: the same, but keep holding after the given time. `halt`: hold later
    /// messages until an operator resolves the failure.
    #[arg(long, value_name = "POLICY", value_parser = stage_policy)]
    on_failure: Option<proto::FailurePolicy>,
    /// Halt the interface after this many consecutive failures. Default: 0 (never).
    #[arg(long, value_name = "COUNT")]
    halt_after_failures: Option<u32>,
    /// Open the circuit breaker once this many messages fail in a stage or at a receiver, across interfaces, while little
    /// or nothing passes. From 2 to 20. Default: 5. With a breaker, a message fails only where another has passed. With 0,
    /// it fails after its last attempt, even in an outage.
    #[arg(long, value_name = "COUNT")]
    breaker_failures: Option<u32>,
    /// When a message with a key fails, hold only the later messages with the same key. Default: false. On create, this
    /// also sets `on_failure=hold key` for destinations that have no policy.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    hold_key: Option<bool>,
    /// How long to keep payloads after their last delivery, for `ordo resend`: whole hours or days up to 90d, such as
    /// 7d, or 0 to keep none. Default: 1d.
    #[arg(long, value_name = "TIME", value_parser = args::hours)]
    keep_payload: Option<u32>,
    /// Keep each payload as it was ingested, beside the one that the stages leave and for as long, for `ordo resend
    /// --reprocess`. Applies to messages accepted from now on. Default: true, unless --keep-payload is 0.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    keep_original: Option<bool>,
    /// How long to keep the records of finished messages: whole hours or days, from 1d to 90d. Default: 7d.
    /// A longer --keep-payload raises it.
    #[arg(long, value_name = "TIME", value_parser = record_hours)]
    keep_records: Option<u32>,
    /// How long a repeat of a finished message is recognized by its id: whole hours or days, from 1d to --keep-records.
    /// Default: 1d.
    #[arg(long, value_name = "TIME", value_parser = record_hours)]
    keep_ids: Option<u32>,
    /// Keep this header's value with each message's record, as a column of `ordo message list`. The values are contents:
    /// only the role reader sees them, and they live as long as the records. Applies to messages accepted from now on.
    /// Repeat for up to 8 headers; on update, the given headers replace the current list.
    #[arg(long = "keep-header", value_name = "NAME", value_parser = args::not_blank)]
    kept_headers: Vec<String>,
    /// Index this header for `ordo message find` and `list`. Applies to messages accepted from now on. Repeat for up to 8
    /// headers; on update, the given headers replace the current list.
    #[arg(long = "index-header", value_name = "NAME")]
    indexed_headers: Vec<String>,
    /// Index message ids, so that `ordo message find --id` works for as long as a message's record is kept. Applies to
    /// messages accepted from now on. Default: false.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    index_ids: Option<bool>,
    /// Report the interface as silent if it accepts no message for this long, from 1s to 366d, such as 30m. The alarm
    /// is off while the interface is paused, draining or under a restore hold. Default: 0 (no alarm).
    #[arg(long, value_name = "TIME", value_parser = values::span)]
    expect_every: Option<Duration>,
    /// Mark the interface as needed by this program, so that `ordo apply --prune` leaves it alone. `jms-bridge` marks the
    /// lock of a JMS route.
    #[arg(long, value_name = "PROGRAM", value_parser = args::not_blank)]
    managed_by: Option<String>,
}

impl Settings {
    /// Applies the given options to `config`, except for the `--safe` preset.
    pub fn apply(&self, config: &mut proto::InterfaceConfig) -> Result<()> {
        parts::configure(&mut config.stages, &self.stages)?;
        parts::configure(&mut config.destinations, &self.destinations)?;
        self.change()?.apply(config);
        if let Some(time) = self.expect_every {
            let ms = u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
            // Leave the field alone if the value is unchanged. A node sends `None` for 0, and writing `Some(0)` would
            // make an unchanged configuration compare as changed.
            if ms != config.silence_ms() {
                config.silence_ms = Some(ms);
            }
        }
        Ok(())
    }

    /// Applies the `--safe` preset, without overriding explicit options. Call this last, after all other settings and
    /// destinations have been applied to `config`.
    pub fn apply_preset(&self, config: &mut proto::InterfaceConfig) -> Result<()> {
        self.change()?.apply_preset(config);
        Ok(())
    }

    /// Applies the given options, the preset and the defaults of a new interface to `config`.
    pub fn apply_to_new(&self, config: &mut proto::InterfaceConfig) -> Result<()> {
        self.apply(config)?;
        self.apply_preset(config)?;
        self.change()?.apply_creation_defaults(config);
        Ok(())
    }

    fn change(&self) -> Result<SettingsChange<'_>> {
        let payload_bytes_max = self.payload_max.map(|bytes| {
            u32::try_from(bytes).map_err(|_| {
                UsageError(format!(
                    "--payload-max is {bytes}; allowed: at most {}",
                    u32::MAX
                ))
            })
        });
        Ok(SettingsChange {
            safe: self.safe,
            window: self.window,
            backlog: self.backlog,
            dedup_messages: self.dedup_messages,
            dead_letters_max: self.dead_letters_max,
            dead_letter_bytes_max: self.dead_letter_bytes_max,
            halt_after_failures: self.halt_after_failures,
            breaker_failures: self.breaker_failures,
            hold_key: self.hold_key,
            keep_original: self.keep_original,
            on_failure: self.on_failure,
            payload_bytes_max: payload_bytes_max.transpose()?,
            keep_payload_hours: self.keep_payload,
            keep_record_hours: self.keep_records,
            keep_id_hours: self.keep_ids,
            index_message_ids: self.index_ids,
            kept_headers: unless_empty(&self.kept_headers),
            indexed_headers: unless_empty(&self.indexed_headers),
            managed_by: self.managed_by.as_deref(),
        })
    }

    /// Fails if every stage option, or every destination option, carries settings, but one of them names a stage or
    /// destination that `config` does not have. The whole list would otherwise be replaced by mistake.
    pub fn check_parts_exist(&self, config: &proto::InterfaceConfig) -> Result<()> {
        parts::check_exist(&config.stages, &self.stages)?;
        Ok(parts::check_exist(
            &config.destinations,
            &self.destinations,
        )?)
    }

    /// Prints a note to standard error if a given failure option has no effect, or only a partial effect, in the
    /// resulting configuration.
    pub fn note_ineffective_options(&self, config: &proto::InterfaceConfig) {
        let holds = self
            .on_failure
            .is_some_and(|policy| policy.action() != FailureAction::Skip);
        if config.stages.is_empty() && (holds || self.halt_after_failures > Some(0)) {
            output::note(
                "note: --on-failure and --halt-after-failures apply to stages, and this interface has none; for \
                 messages that a receiver rejects, use --destination NAME,on_failure=…",
            );
        } else if holds && config.hold_key && self.hold_key.is_none() {
            output::note(
                "note: a failed message with a key still holds only that key; for --on-failure to apply to it, add \
                 --hold-key=false",
            );
        }
    }

    /// Returns true if `--keep-records` is given.
    pub fn is_keep_records_given(&self) -> bool {
        self.keep_records.is_some()
    }

    /// Returns true if `--hold-key` is given with either value.
    pub fn is_hold_key_given(&self) -> bool {
        self.hold_key.is_some()
    }
}

/// Prints a note to standard error if `asked` turns a setting off, and the resulting `interface` does not record that.
pub fn note_unrecorded_zero(asked: &proto::InterfaceConfig, interface: &proto::Interface) {
    if lacks_zero(interface, asked) {
        output::note(&format!("note: {ZERO_NOT_RECORDED}"));
    }
}

/// Returns the values of a repeatable option, or `None` if the option was not given.
fn unless_empty(values: &[String]) -> Option<&[String]> {
    (!values.is_empty()).then_some(values)
}

/// Parses a size in bytes. Zero is refused, because a node would interpret it as the default.
fn size(text: &str) -> Result<u64, String> {
    let size = Some(args::size(text)?).filter(|bytes| *bytes > 0);
    size.ok_or_else(|| "allowed: more than 0".to_owned())
}

/// Parses a retention in whole hours. Zero is refused, because a node would interpret it as the default.
fn record_hours(text: &str) -> Result<u32, String> {
    let hours = Some(args::hours(text)?).filter(|hours| *hours > 0);
    hours.ok_or_else(|| "allowed: 1d to 90d".to_owned())
}

fn stage_policy(text: &str) -> Result<proto::FailurePolicy, String> {
    let policy = values::on_failure(text)?;
    match policy.action() {
        FailureAction::HoldKey => {
            Err("use --hold-key, or --destination 'NAME,on_failure=hold key'".to_owned())
        }
        _ => Ok(policy),
    }
}

#[cfg(test)]
mod tests {

    use clap::Parser;

    use super::*;
    use crate::cli::Cli;
    use crate::commands::interface::Command;

    #[test]
    fn what_is_not_named_stays() {
        let mut config = proto::InterfaceConfig {
            window: 5,
            backlog: 6,
            stages: vec![proto::StageConfig {
                name: "a".into(),
                ..Default::default()
            }],
            ..Default::default()
        };
        let settings = Settings {
            backlog: Some(9),
            ..Default::default()
        };
        settings.apply(&mut config).unwrap();
        assert_eq!(
            (config.window, config.backlog, config.stages.len()),
            (5, 9, 1)
        );
    }

    #[test]
    fn settings_are_read_from_the_command_line() {
        let line = "ordo interface update RAD --halt-after-failures 5 --hold-key --keep-payload 7d --keep-records 30d";
        let words = line.split(' ').chain(["--on-failure", "hold 2h then halt"]);
        let cli = Cli::try_parse_from(words).unwrap();
        let crate::cli::Command::Interface(Command::Update(update)) = cli.command else {
            panic!("not an update")
        };
        let mut config = proto::InterfaceConfig::default();
        update.settings.apply(&mut config).unwrap();
        let expected = proto::InterfaceConfig {
            on_failure: Some(values::on_failure("hold 2h then halt").unwrap()),
            halt_after_failures: 5,
            hold_key: true,
            keep_payload_hours: 168,
            keep_record_hours: 720,
            ..proto::InterfaceConfig::default()
        };
        assert_eq!(config, expected);
        let off = ["ordo", "interface", "update", "RAD", "--hold-key=false"];
        let crate::cli::Command::Interface(Command::Update(update)) =
            Cli::try_parse_from(off).unwrap().command
        else {
            panic!("not an update")
        };
        update.settings.apply(&mut config).unwrap();
        assert!(!config.hold_key);
    }

    #[test]
    fn a_payload_limit_past_the_protocol_is_refused() {
        let settings = Settings {
            payload_max: Some(1 << 40),
            ..Default::default()
        };
        let error = settings
            .apply(&mut proto::InterfaceConfig::default())
            .unwrap_err();
        assert!(error.to_string().contains("--payload-max"));
    }
}
