//! `ordo interface`.

use anyhow::{Result, bail};
use ordo_client::proto::{InterfaceConfig, UpdateInterfaceRequest};
use ordo_client::{Admin, proto};
use serde_json::json;

use crate::args::{self, Global};
use crate::exit::{Conflict, UsageError};
use crate::output::Output;
use crate::values;
use crate::views::{Account, Interface, InterfaceRow};

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Create an interface.
    Create(Create),
    /// List interfaces.
    List(List),
    /// Show an interface: its configuration and its state.
    Show(Name),
    /// Change an interface; settings that are not given stay as they are.
    Update(Update),
    /// Refuse ingest and assign nothing; released messages still go out.
    Pause(Name),
    /// End an interface's pause or drain.
    Resume(Name),
    /// Refuse ingest, and finish everything that is there.
    Drain(Name),
    /// Delete an interface that is drained and has no dead letters. Its name is free afterwards.
    Delete(Delete),
    /// Account for every sequence that is kept: delivered, skipped and why, or waiting.
    AuditTrail(Name),
    /// Derive again what can be derived, and lift an interface's quarantine if every invariant holds then.
    Repair(Name),
}

#[derive(Debug, clap::Args)]
pub struct Create {
    /// Its name: 1 to 255 bytes of [A-Za-z0-9._/-].
    name: String,
    #[command(flatten)]
    settings: Settings,
    /// Refuse ingest until it is resumed.
    #[arg(long)]
    paused: bool,
}

#[derive(Debug, clap::Args)]
pub struct List {
    /// List only interfaces with this prefix.
    #[arg(default_value = "")]
    prefix: String,
}

#[derive(Debug, clap::Args)]
pub struct Name {
    /// The interface's name.
    name: String,
}

#[derive(Debug, clap::Args)]
pub struct Delete {
    /// The interface's name.
    name: String,
    /// Delete it with the messages and dead letters that it has: they are lost.
    #[arg(long)]
    discard: bool,
}

#[derive(Debug, clap::Args)]
pub struct Update {
    /// The interface's name.
    name: String,
    #[command(flatten)]
    settings: Settings,
    /// Remove all stages: a message is ready as soon as it is accepted.
    #[arg(long, conflicts_with = "stages")]
    no_stages: bool,
    /// Index no headers.
    #[arg(long, conflicts_with = "indexed_headers")]
    no_index_headers: bool,
    /// Allow a change that releases messages which wait for a person.
    #[arg(long)]
    release_held: bool,
    /// Only change the configuration if it has this version; otherwise the current one is changed.
    #[arg(long, value_name = "VERSION")]
    config_version: Option<u64>,
}

/// Settings of an interface. Those that are not given get their defaults, or stay as they are.
#[derive(Debug, Default, clap::Args)]
pub struct Settings {
    /// A stage, in order; settings: max_attempts, max_losses, lease_ms, backoff_ms, backoff_ms_max, work_ms_max,
    /// deadline_ms (how long a message may be deferred), pause_ms_max (the longest pause while something that the stage
    /// needs is unavailable). Times are milliseconds, or such as 30s, 15m, 14d.
    #[arg(long = "stage", value_name = "NAME[,KEY=VALUE…]", value_parser = args::stage)]
    stages: Vec<proto::StageConfig>,
    /// A destination; settings: max_attempts, max_in_flight, on_failure (as --on-failure, for what its receiver refuses).
    /// If none is given, there is one called `default`.
    #[arg(long = "destination", value_name = "NAME[,KEY=VALUE…]", value_parser = args::destination)]
    destinations: Vec<proto::DestinationConfig>,
    /// Most unreleased sequences.
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    window: Option<u32>,
    /// Most released messages that the slowest destination has not acknowledged.
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    backlog: Option<u64>,
    /// Number of finished messages kept for deduplication. Producers ask for it once: restart them after lowering it.
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    dedup_messages: Option<u32>,
    /// Largest payload, such as 1M.
    #[arg(long, value_name = "SIZE", value_parser = args::size)]
    payload_max: Option<u64>,
    /// Most dead letters kept.
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    dead_letters_max: Option<u32>,
    /// Most bytes of dead letters kept, such as 1G.
    #[arg(long, value_name = "SIZE", value_parser = args::size)]
    dead_letter_bytes_max: Option<u64>,
    /// What a message that failed in a stage does to those behind it: `skip`, nothing; `hold 2h`, they wait for a person,
    /// for two hours at most; `hold 2h then halt`, for a person who is expected within two hours; `halt`, for a person.
    #[arg(long, value_name = "POLICY", value_parser = values::on_failure)]
    on_failure: Option<proto::FailurePolicy>,
    /// Halt at the last of so many failures in a row; 0: never.
    #[arg(long, value_name = "COUNT")]
    halt_after_failures: Option<u32>,
    /// Let a failed message with a key hold back the later ones of that key, and no others.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    hold_key: Option<bool>,
    /// Keep the payloads of finished messages for this time, such as 7d, so that they can be sent once more; 0: not at all.
    /// The time counts from when a message was first done, delivered or not: what is redriven after it is not kept.
    #[arg(long, value_name = "TIME", value_parser = args::hours)]
    keep_payload: Option<u32>,
    /// Keep the records of finished messages for this time, such as 30d.
    #[arg(long, value_name = "TIME", value_parser = args::hours)]
    keep_records: Option<u32>,
    /// A header by whose values `ordo message find` finds what comes from now on; may be given eight times.
    #[arg(long = "index-header", value_name = "NAME")]
    indexed_headers: Vec<String>,
    /// Let `ordo message find` find what comes from now on by its id, for as long as its record is kept.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    index_ids: Option<bool>,
}

impl Settings {
    /// Applies the given settings.
    fn apply(self, config: &mut proto::InterfaceConfig) -> Result<()> {
        if !self.stages.is_empty() {
            config.stages = self.stages;
        }
        if !self.destinations.is_empty() {
            config.destinations = self.destinations;
        }
        set(&mut config.window, self.window);
        set(&mut config.backlog, self.backlog);
        set(&mut config.dedup_messages, self.dedup_messages);
        set(&mut config.dead_letters_max, self.dead_letters_max);
        set(
            &mut config.dead_letter_bytes_max,
            self.dead_letter_bytes_max,
        );
        if self.on_failure.is_some() {
            config.on_failure = self.on_failure;
        }
        set(&mut config.halt_after_failures, self.halt_after_failures);
        set(&mut config.hold_key, self.hold_key);
        set(&mut config.keep_payload_hours, self.keep_payload);
        set(&mut config.keep_record_hours, self.keep_records);
        set(&mut config.index_message_ids, self.index_ids);
        if !self.indexed_headers.is_empty() {
            config.indexed_headers = self.indexed_headers;
        }
        if let Some(bytes) = self.payload_max {
            let Ok(bytes) = u32::try_from(bytes) else {
                bail!(UsageError(format!(
                    "--payload-max is {bytes}; allowed: at most {}",
                    u32::MAX
                )));
            };
            config.payload_bytes_max = bytes;
        }
        Ok(())
    }
}

fn set<T>(field: &mut T, value: Option<T>) {
    if let Some(value) = value {
        *field = value;
    }
}

pub async fn run(global: &Global, command: Command) -> Result<()> {
    let admin = global.admin()?;
    let output = Output::new(global.output);
    match command {
        Command::Create(create) => {
            let mut config = proto::InterfaceConfig {
                paused: create.paused,
                ..Default::default()
            };
            create.settings.apply(&mut config)?;
            let interface = admin.create_interface(&create.name, config).await?;
            output.card(&Interface::from(interface))
        }
        Command::List(list) => {
            let interfaces = admin.all_interfaces(&list.prefix).await?;
            let rows: Vec<_> = interfaces
                .into_iter()
                .map(|wire| InterfaceRow(wire.into()))
                .collect();
            output.rows(&rows, "no interfaces")
        }
        Command::Show(show) => {
            let interface = admin.get_interface(&show.name).await?;
            output.card(&Interface::from(interface))
        }
        Command::AuditTrail(Name { name }) => {
            super::audit::tell(output, &[Account::of(&admin, &name).await?])
        }
        Command::Repair(repair) => {
            let interface = admin.repair_interface(&repair.name).await?;
            output.card(&Interface::from(interface))
        }
        Command::Update(update) => {
            let Update {
                name,
                settings,
                no_stages,
                no_index_headers,
                release_held,
                config_version,
            } = update;
            let change = |config: &mut InterfaceConfig| {
                if no_stages {
                    config.stages.clear();
                }
                if no_index_headers {
                    config.indexed_headers.clear();
                }
                settings.apply(config)
            };
            let interface = changed(&admin, name, config_version, release_held, change).await?;
            output.card(&interface)
        }
        Command::Pause(Name { name }) => {
            output.card(&with_state(&admin, name, State::Paused).await?)
        }
        Command::Resume(Name { name }) => {
            output.card(&with_state(&admin, name, State::Open).await?)
        }
        Command::Drain(Name { name }) => {
            output.card(&with_state(&admin, name, State::Draining).await?)
        }
        Command::Delete(Delete { name, discard }) => {
            let interface = admin.get_interface(&name).await?;
            let config = interface.config.unwrap_or_default();
            let is_open = !config.draining && !config.paused;
            // One that is empty at the moment would go with its history, though its clients are at work.
            if !discard && is_open && interface.last_sequence > 0 {
                let text = format!(
                    "{name:?} takes messages: run `ordo interface drain {name}` first, or say --discard"
                );
                bail!(Conflict(text));
            }
            admin.delete_interface(&name, discard).await?;
            let object = json!({ "interface": name, "deleted": true });
            output.done(&format!("{name} is deleted; its name is free"), &object)
        }
    }
}

/// What an interface takes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Open,
    Paused,
    Draining,
}

async fn with_state(admin: &Admin, name: String, state: State) -> Result<Interface> {
    changed(admin, name, None, false, |config| {
        config.paused = state == State::Paused;
        config.draining = state == State::Draining;
        Ok(())
    })
    .await
}

/// Changes the configuration that an interface has: in the given version, or in the current one.
async fn changed(
    admin: &Admin,
    name: String,
    config_version: Option<u64>,
    release_held: bool,
    change: impl FnOnce(&mut InterfaceConfig) -> Result<()>,
) -> Result<Interface> {
    let current = admin.get_interface(&name).await?;
    let mut config = current.config.clone().unwrap_or_default();
    change(&mut config)?;
    if current.config.as_ref() == Some(&config) && config_version.is_none() {
        return Ok(current.into());
    }
    let request = UpdateInterfaceRequest {
        name,
        config_version: config_version.unwrap_or(current.config_version),
        config: Some(config),
        release_held,
        discard: false,
    };
    Ok(admin.update_interface_with(request).await?.into())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

    use clap::Parser;

    use super::*;
    use crate::cli::Cli;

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
        let mut config = InterfaceConfig::default();
        update.settings.apply(&mut config).unwrap();
        let expected = InterfaceConfig {
            on_failure: Some(values::on_failure("hold 2h then halt").unwrap()),
            halt_after_failures: 5,
            hold_key: true,
            keep_payload_hours: 168,
            keep_record_hours: 720,
            ..InterfaceConfig::default()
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
