//! `ordo interface update`: changes the settings of one interface or many.

use anyhow::{Result, bail};
use ordo_client::proto::{
    DestinationConfig, FailureAction, InterfaceConfig, StageConfig, UpdateInterfaceRequest,
};
use ordo_client::{Admin, CallError, Reason};
use ordo_operations::changes::{ChangePlanOptions, losses};
use ordo_operations::settings::{
    hours_text, kept_headers, preset, set_kept_headers, set_managed_by,
};
use ordo_operations::stages;

use super::bulk::InterfaceSelectionArgs;
use super::parts::{self, PartSpec};
use super::settings::Settings;
use crate::args;
use crate::exit::UsageError;
use crate::output::{self, Output};
use crate::views::Interface;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "If every --stage option names an existing stage and has at least one KEY=VALUE, only those \
                  stages change. Otherwise the options replace the list of stages, in the given order, and removed \
                  stages are printed. The same applies to --destination. A stage or destination that remains keeps \
                  the settings that are not given. With several interfaces, options that all have a KEY=VALUE never \
                  replace a list: an interface that lacks one of the names is reported as a failure.\n\n\
                  The defaults above apply on create. On update, an omitted option keeps its current value."
)]
pub struct Update {
    #[command(flatten)]
    selection: InterfaceSelectionArgs,
    #[command(flatten)]
    pub(super) settings: Settings,
    /// Add a stage after the existing ones.
    #[arg(long, value_name = "NAME[,KEY=VALUE…]", value_parser = PartSpec::<StageConfig>::parse)]
    add_stage: Vec<PartSpec<StageConfig>>,
    /// Remove a stage.
    #[arg(long, value_name = "NAME", value_parser = args::not_blank, conflicts_with = "no_stages")]
    remove_stage: Vec<String>,
    /// Add, remove or reorder stages even if there are messages or dead letters. Those keep the stages under which they
    /// were accepted.
    #[arg(long)]
    live: bool,
    /// Add a destination. It receives the messages that are released from now on. On an interface with the settings of
    /// --safe, its default policy is `hold key`.
    #[arg(long, value_name = "NAME[,KEY=VALUE…]", value_parser = PartSpec::<DestinationConfig>::parse)]
    add_destination: Vec<PartSpec<DestinationConfig>>,
    /// Remove a destination.
    #[arg(long, value_name = "NAME", value_parser = args::not_blank)]
    remove_destination: Vec<String>,
    /// Remove destinations even if they have unacknowledged messages or dead letters. Those are never delivered to
    /// them.
    #[arg(long)]
    discard: bool,
    /// Stop accepting messages and assigning work. Released messages are still delivered.
    #[arg(long, conflicts_with = "resume")]
    pause: bool,
    /// Resume a paused or draining interface.
    #[arg(long)]
    resume: bool,
    /// Set the sequence of the first message, before any other change. It is for one interface that has never had a
    /// message.
    #[arg(
        long,
        value_name = "SEQUENCE",
        value_parser = super::first_sequence(),
        conflicts_with_all = ["prefix", "names_from", "all", "dry_run", "config_version"]
    )]
    first_sequence: Option<u64>,
    /// Remove all stages: a message is ready as soon as it is accepted.
    #[arg(long, conflicts_with = "stages")]
    no_stages: bool,
    /// Stop keeping headers with records. The values kept so far stay as long as their records.
    #[arg(long, conflicts_with = "kept_headers")]
    no_keep_headers: bool,
    /// Stop indexing headers.
    #[arg(long, conflicts_with = "indexed_headers")]
    no_index_headers: bool,
    /// Clear the mark of --managed-by.
    #[arg(long, conflicts_with = "managed_by")]
    no_managed_by: bool,
    /// Allow the change even if it ends a failure hold.
    #[arg(long)]
    release_held: bool,
    /// Apply the change only if the configuration is still at this version.
    #[arg(long, value_name = "VERSION", conflicts_with_all = ["prefix", "names_from", "all", "dry_run"])]
    config_version: Option<u64>,
}

impl Update {
    /// Updates the configuration, and reports any stages, destinations and headers that the update removed.
    pub async fn run(self, admin: &Admin, output: Output) -> Result<()> {
        if self.live && parts::all_have_settings(&self.settings.stages) {
            bail!(UsageError(
                "every --stage has a KEY=VALUE, which is ambiguous with --live: to replace the list, \
                 name one stage without settings; to change only settings, leave out --live".to_owned()
            ));
        }
        let Some(name) = self.selection.single() else {
            return self.run_planned(admin, output).await;
        };
        let admin = self.selection.expected.pin(admin, name, false).await?;
        let mut current = admin.get_interface(name).await?;
        if self.resume {
            super::check_resumable(&current)?;
        }
        let before = current.config.clone().unwrap_or_default();
        let config = self.updated_config(&before)?;
        let removed = parts::missing(&before.destinations, &config.destinations);
        if self.discard && removed.is_empty() {
            bail!(UsageError(
                "--discard has no effect: this update removes no destination".to_owned()
            ));
        }
        let config_version = self.config_version.unwrap_or(current.config_version);
        // Set the first sequence only after the checks above, so that a mistake in another option leaves the interface
        // unchanged.
        let first_sequence = self.first_sequence.filter(|sequence| {
            current.first_sequence_pending || *sequence != current.first_sequence.max(1)
        });
        if let Some(first) = first_sequence {
            current = admin.set_first_sequence(name, first).await?;
            output.remark(&format!("the first message will be #{first}"))?;
        }
        if config == before && self.config_version.is_none() {
            if first_sequence.is_none() {
                output::note("nothing changed: the interface already has these settings");
            }
            return output.card(&Interface::from(current));
        }
        let request = UpdateInterfaceRequest {
            name: name.to_owned(),
            config_version,
            config: Some(config.clone()),
            release_held: self.release_held,
            discard: self.discard,
            live: self.live,
            ..Default::default()
        };
        let updated = admin.update_interface_from(&before, request).await;
        let updated = updated.map_err(|error| self.add_hint(name, error, &before, &config))?;
        for name in parts::missing(&before.stages, &config.stages) {
            output.remark(&format!("removed stage {name}"))?;
        }
        for state in current
            .destinations
            .iter()
            .filter(|state| removed.contains(&state.name.as_str()))
        {
            let lost = if self.discard {
                format!(
                    " with its dead letters; it receives nothing after #{} of {}",
                    state.checkpoint, updated.last_sequence
                )
            } else {
                String::new()
            };
            output.remark(&format!("removed destination {}{lost}", state.name))?;
        }
        for name in before
            .indexed_headers
            .iter()
            .filter(|name| !config.indexed_headers.contains(name))
        {
            output.remark(&format!("removed indexed header {name}"))?;
        }
        for name in kept_headers(&before) {
            if !kept_headers(&config).contains(name) {
                output.remark(&format!("removed kept header {name}"))?;
            }
        }
        for loss in losses(&current, &config) {
            output::note(&format!("warning: {name}: {}", loss.text));
        }
        for warning in
            stages::unserved(&admin, name, &stages::needed_after(&current, &config)).await
        {
            output::note(&format!("warning: {name}: {warning}"));
        }
        if config.keep_record_hours != before.keep_record_hours
            && !self.settings.is_keep_records_given()
        {
            output::note(&format!(
                "note: records are now kept for {} too, because payloads need them",
                hours_text(config.keep_record_hours)
            ));
        }
        self.settings.note_ineffective_options(&config);
        super::settings::note_unrecorded_zero(&config, &updated);
        self.note_key_holds(&before, &config);
        output.card(&Interface::from(updated))
    }

    /// Runs the update through a change plan, as is needed for many interfaces, `--dry-run` or `--plan-id`.
    async fn run_planned(&self, admin: &Admin, output: Output) -> Result<()> {
        if self.first_sequence.is_some() {
            bail!(UsageError(
                "--first-sequence cannot be used with --plan-id".to_owned()
            ));
        }
        let options = ChangePlanOptions {
            discard: self.discard,
            release_held: self.release_held,
            live: self.live,
            ..ChangePlanOptions::default()
        };
        let edit = |config: &mut InterfaceConfig| {
            if self.selection.is_many() {
                self.settings
                    .check_parts_exist(config)
                    .map_err(|error| error.to_string())?;
            }
            *config = self
                .updated_config(config)
                .map_err(|error| error.to_string())?;
            Ok(())
        };
        self.selection.edit(admin, output, &options, edit).await
    }

    fn updated_config(&self, before: &InterfaceConfig) -> Result<InterfaceConfig> {
        let mut config = before.clone();
        let chained: Vec<_> = config
            .stages
            .iter()
            .filter(|stage| stage.chained())
            .map(|stage| stage.name.clone())
            .collect();
        if self.no_stages {
            config.stages.clear();
        }
        if self.no_keep_headers {
            set_kept_headers(&mut config, &[]);
        }
        if self.no_managed_by {
            set_managed_by(&mut config, "");
        }
        if self.no_index_headers {
            config.indexed_headers.clear();
        }
        if self.pause || self.resume {
            config.paused = self.pause;
            config.draining &= !self.resume;
        }
        self.settings.apply(&mut config)?;
        parts::add_and_remove(&mut config.stages, &self.add_stage, &self.remove_stage)?;
        // A chained stage that a `--live` update moves to the front must be unchained, because it has no predecessor.
        if let Some(first) = config
            .stages
            .first_mut()
            .filter(|stage| self.live && chained.contains(&stage.name))
        {
            first.chained = Some(false);
        }
        parts::add_and_remove(
            &mut config.destinations,
            &self.add_destination,
            &self.remove_destination,
        )?;
        // Refuse an empty list, because a node would silently add a destination named `default`.
        if config.destinations.is_empty() {
            bail!(UsageError(
                "an interface needs a destination: add another one with --add-destination"
                    .to_owned()
            ));
        }
        preset::keep_safe(&mut config, before);
        self.settings.apply_preset(&mut config)?;
        Ok(config)
    }

    /// Adds a hint to a refused update: what the update would have removed, and which option or command allows it.
    fn add_hint(
        &self,
        name: &str,
        error: CallError,
        before: &InterfaceConfig,
        after: &InterfaceConfig,
    ) -> anyhow::Error {
        let stages = parts::missing(&before.stages, &after.stages).join(", ");
        let destinations = parts::missing(&before.destinations, &after.destinations).join(", ");
        let hint = match error.refusal().reason {
            Reason::NotDrained if !destinations.is_empty() && !self.discard => format!(
                "this would remove destination {destinations}: first deliver the waiting messages, and resolve the dead letters; \
                 `ordo why {name}` shows what is left. Or add --discard to remove {destinations} with its backlog and dead letters"
            ),
            Reason::NotDrained if self.live => return error.into(),
            Reason::NotDrained if !stages.is_empty() => {
                format!(
                    "this would remove stage {stages}: add --live, or run `ordo interface drain {name}` and wait until all messages are delivered"
                )
            }
            Reason::NotDrained => {
                format!(
                    "run `ordo interface drain {name}` and wait until all messages are delivered"
                )
            }
            // If a destination is being removed, `Held` may instead mean an open repair. That refusal explains itself
            // and gets no hint.
            Reason::Held if destinations.is_empty() => format!(
                "resolve the held messages first (`ordo held {name}`), or add --release-held"
            ),
            _ => return error.into(),
        };
        anyhow::Error::from(error).context(hint)
    }

    /// Prints a note for each destination whose failure policy disagrees with the interface's `hold_key`. On update,
    /// unlike on create, `--hold-key` does not change the destinations.
    fn note_key_holds(&self, before: &InterfaceConfig, after: &InterfaceConfig) {
        let added = parts::missing(&after.destinations, &before.destinations);
        for destination in &after.destinations {
            let name = &destination.name;
            if !self.settings.is_hold_key_given() && !added.contains(&name.as_str()) {
                continue;
            }
            match (
                after.hold_key,
                destination.on_failure.unwrap_or_default().action(),
            ) {
                (true, FailureAction::Unspecified | FailureAction::Skip) => output::note(&format!(
                    "note: a rejection by {name} does not hold the key; to change that, use --destination \
                     '{name},on_failure=hold key'"
                )),
                (false, FailureAction::HoldKey) if self.settings.is_hold_key_given() => {
                    output::note(&format!(
                        "note: a rejection by {name} still holds the key; to change that, use --destination \
                         {name},on_failure=skip"
                    ))
                }
                _ => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::cli::{self, Cli};
    use crate::commands::interface::Command;

    fn updated(config: &InterfaceConfig, options: &str) -> Result<InterfaceConfig> {
        let line = format!("ordo interface update RAD {options}");
        let cli = Cli::try_parse_from(line.split(' '))?;
        let cli::Command::Interface(Command::Update(update)) = cli.command else {
            panic!("not an update")
        };
        update.updated_config(config)
    }

    /// The HTTP API's test `the_rules_that_differ_from_the_cli` has the other side of each rule.
    #[test]
    fn the_rules_that_differ_from_the_http_api() {
        let stopped = InterfaceConfig {
            paused: true,
            draining: true,
            ..InterfaceConfig::default()
        };
        let options = "--keep-header a --index-header a --stage a --stage b --destination lab";
        let before = updated(&stopped, options).unwrap();
        assert!(updated(&before, "--window 0").is_err());
        let options = "--resume --expect-every 0s --stage b,max_attempts=7";
        let config = updated(&before, options).unwrap();
        assert!(!config.draining, "resuming ends draining");
        assert_eq!(config.silence_ms, None);
        assert_eq!(kept_headers(&config), ["a"]);
        assert_eq!(config.indexed_headers, ["a"]);
        assert_eq!(config.stages.len(), 2, "only the named stage changes");
    }
}
