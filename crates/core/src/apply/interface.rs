//! `CreateInterface`, `UpdateInterface` and `DeleteInterface`.
//!
//! The preconditions of an update or a deletion are in `interface/changes.rs`, so that dry runs can share them. This
//! module updates the rest of the state to match the change. A large deleted interface is handed to the caller to drop,
//! because freeing the memory here would delay all other interfaces.

use super::{CommandContext, InterfaceContext};
use crate::command::{CreateInterface, DeleteInterface, UpdateInterface};
use crate::config::InterfaceConfig;
use crate::effect::Effect;
use crate::ids::{DestinationSet, Sequence, StageNumber};
use crate::interface::{Interface, destination_number};
use crate::level::FeatureLevel;
use crate::limits::STEPS_PER_ENTRY;
use crate::mutation::{Key, Mutation};
use crate::reply::{Refusal, Reply};
use std::sync::Arc;

impl CommandContext<'_> {
    /// Refuses settings that need a higher feature level than the cluster has. Each item of `needed` is a required
    /// level and the name of the setting. Settings of level 3 or below are checked only by the leader, before it
    /// proposes.
    fn check_settings(
        &self,
        needed: impl Iterator<Item = (FeatureLevel, &'static str)>,
    ) -> Result<(), Refusal> {
        needed
            .filter(|(level, _)| *level >= FeatureLevel::SETTINGS_CHECKED_IN_APPLY)
            .try_for_each(|(level, setting)| self.check_level(level, setting))
    }

    pub(super) fn create_interface(
        &mut self,
        mut command: CreateInterface,
    ) -> Result<Reply, Refusal> {
        self.check_settings(
            command
                .start
                .needed_levels()
                .chain(command.config.needed_levels()),
        )?;
        if self.state.names.contains_key(command.name.as_str()) {
            return Err(Refusal::InterfaceExists(command.name));
        }
        let id = command.interface;
        // The id is already in use. Overwriting the existing interface would lose its messages.
        if let Some(existing) = self.state.interfaces.get(&id) {
            return Err(Refusal::InterfaceExists(existing.name.to_string()));
        }
        command
            .config
            .fill_failure_defaults(&command.name, self.level);
        let mut interface = Interface::new(id, command.name, command.config);
        interface.incarnation = self.state.incarnation();
        for destination in &mut interface.destinations {
            destination.epoch = interface.incarnation.first_epoch();
        }
        let template = command
            .start
            .held_like
            .and_then(|id| self.state.interface(id));
        if let Some(template) = template {
            interface.copy_operator_holds(template);
        }
        let restore_holds = template
            .filter(|template| {
                template.is_held() && self.level >= FeatureLevel::COPIED_RESTORE_HOLDS
            })
            .and_then(|template| template.restored.clone());
        if interface.config.paused && self.level >= FeatureLevel::PAUSED_CLOCKS {
            interface.clock.stop(self.state.clock.cluster_time.0);
        }
        interface.touch_config();
        self.state.totals.dedup_messages += u64::from(interface.config.dedup_messages);
        self.state.names.insert(Arc::clone(&interface.name), id);
        self.state.interfaces.insert(interface);
        let hold_reason = self.hold_reason("created held");
        let mut context = self.interface(id)?;
        context.apply_start_options(command.start, &hold_reason)?;
        context.start_silence_alarm(false);
        if let Some(template) = restore_holds {
            context.copy_restore_holds(&template);
        }
        context.emit_effect(Effect::Interface { interface: id });
        Ok(Reply::Configured {
            interface: id,
            config_version: 1,
        })
    }

    /// Replaces an interface's configuration and updates its state to match. If the update has more dead letters to
    /// discard than one command allows, the reply is `Discarding` and the configuration stays unchanged.
    pub(super) fn update_interface(
        &mut self,
        mut command: UpdateInterface,
    ) -> Result<Reply, Refusal> {
        self.check_settings(command.config.needed_levels())?;
        if command.live {
            self.check_level(FeatureLevel::LIVE_STAGE_CHANGES, "a live change of stages")?;
        }
        let mut context = self.interface(command.interface)?;
        let level = context.level;
        let now = context.clock.cluster_time;
        context.interface.check_update(&command, level, now)?;
        command
            .config
            .fill_failure_defaults(&context.interface.name, level);
        if let Some(numbered) = context
            .interface
            .config
            .with_placeholders(&command.config, level)
        {
            command.config = numbered;
        }
        let removed = context.interface.removed_by(&command.config);
        if context.interface.discards_for(&command, level) {
            let left = context.discard_dead_letters_of(removed)?;
            if left > 0 {
                context.release();
                return Ok(Reply::Discarding { left });
            }
        }
        if level >= FeatureLevel::UPDATE_HISTORY {
            context
                .interface
                .note_update(&command, context.clock.wall_time);
        }
        if context.interface.keeps_stage_lists(&command) {
            let (lists, numbered) = context.interface.lists_with(&command.config.stages)?;
            context.interface.extras.stage_lists = lists;
            command.config.numbered_stages = numbered;
        }
        context.set_paused(command.config.paused);
        for gone in command.config.destinations.len()..context.interface.destinations.len() {
            context.delete(Key::Destination(
                command.interface,
                destination_number(gone),
            ));
        }
        context.totals.dedup_messages -= u64::from(context.interface.config.dedup_messages);
        context.totals.dedup_messages += u64::from(command.config.dedup_messages);
        context.configure_stages(&command.config);
        context.drop_stale_references(&command.config, removed);
        let held_before = context.held_head();
        context.replace_config(command.config, removed);
        context.refresh_destinations();
        context.emit_effect(Effect::Interface {
            interface: command.interface,
        });
        context.release_after_update(held_before);
        self.state.interfaces.share_config(&command.interface);
        Ok(Reply::Configured {
            interface: command.interface,
            config_version: command.config_version + 1,
        })
    }
}

impl CommandContext<'_> {
    /// Deletes an interface with all its messages and dead letters. The id is never reused, because leaders choose
    /// interface ids at random.
    pub(super) fn delete_interface(&mut self, command: &DeleteInterface) -> Result<Reply, Refusal> {
        let id = command.interface;
        let interface = self.any_interface(id)?.interface;
        interface.check_delete(command)?;
        let undelivered = interface.undelivered();
        let dead_letters = interface.dead_letters.len() as u64;
        let unreceived = interface.unreceived_messages();
        if let Some(interface) = self.state.interfaces.remove(&id) {
            self.state.names.remove(&interface.name);
            let totals = &mut self.state.totals;
            totals.dedup_messages -= u64::from(interface.config.dedup_messages);
            totals.unreceived -= unreceived;
            totals.held.remove(&interface);
            totals.dead_letters -= dead_letters;
            totals.untold_rejections -= dead_letters - interface.dead_letters.capped_len() as u64;
            totals.discarded -= interface.variants.retained();
            totals.listed_rejections -= interface.listed_rejections.len() as u64;
            self.state
                .dead_letter_cache
                .0
                .retain(|(of, _), _| *of != id);
            // Notify the leader about each multipart order, so that it stops waiting for the order to expire.
            let orders = interface.orders.keys().copied();
            self.effects.extend(orders.map(|order| Effect::Order {
                interface: id,
                order,
            }));
            if undelivered + dead_letters > STEPS_PER_ENTRY {
                self.state.deleted.push(interface);
            }
        }
        self.state.mutations.push(Mutation::Drop(id));
        self.effects.push(Effect::Interface { interface: id });
        Ok(Reply::Done)
    }
}

impl InterfaceContext<'_> {
    /// Drops the stored state, such as an outage, of each stage number that names a different stage under the new
    /// `config`. No message is in such a stage.
    fn configure_stages(&mut self, config: &InterfaceConfig) {
        let id = self.interface.id;
        let before = Arc::clone(&self.interface.config);
        let moved = |stage: &StageNumber| config.stage_name(*stage) != before.stage_name(*stage);
        let moved: Vec<_> = self
            .interface
            .stages
            .keys()
            .copied()
            .filter(moved)
            .collect();
        for stage in moved {
            self.interface.extras.stages.remove(&stage);
            self.delete(Key::Stage(id, stage));
        }
    }

    /// Drops the kept payloads and redrive entries that an update to `config` invalidates. `removed` holds the
    /// destinations that the update removes. Must run before the configuration is replaced.
    fn drop_stale_references(&mut self, config: &InterfaceConfig, removed: DestinationSet) {
        let keeps_payloads = |config: &InterfaceConfig| config.keep_payload_hours > 0;
        let ends_keeping = keeps_payloads(&self.interface.config) && !keeps_payloads(config);
        let renumbers = !self.interface.keeps_destinations(config);
        // Records refer to destinations by number, and below level 3 renumbering is not tracked. Delete the kept
        // payloads, so that a resend cannot go to the wrong destination.
        if self.level < FeatureLevel::DESTINATION_REMOVAL && (ends_keeping || renumbers) {
            self.forget_bodies(self.interface.finished_through());
        }
        let drops_numbers = renumbers || removed != DestinationSet::NONE;
        if drops_numbers && !self.interface.destination_redrives.is_empty() {
            self.interface
                .extras
                .destination_redrives
                .retain(|entry| !renumbers && !removed.contains(entry.class));
        }
    }

    /// Installs `config` and drops the late rejections of the `removed` destinations. Starts the silence alarm and the
    /// screening of destinations (checks that keep each key in order) where only the new configuration needs them.
    fn replace_config(&mut self, config: InterfaceConfig, removed: DestinationSet) {
        let renumbers = !self.interface.keeps_destinations(&config);
        let numbers = (0..self.interface.destinations.len()).map(destination_number);
        let unscreened: Vec<_> = numbers
            .filter(|number| !renumbers && !self.interface.needs_screening(*number))
            .collect();
        let was_expecting = self.interface.expects_messages();
        self.interface.configure(config, self.level);
        self.forget_rejections_of_removed_places();
        if renumbers || removed != DestinationSet::NONE {
            // A removed destination's late rejections are gone, so stop retaining messages for them.
            let rejected = self
                .interface
                .rejected_messages
                .iter_from(Sequence::ZERO)
                .collect();
            self.release_rejected(rejected);
        }
        self.start_silence_alarm(was_expecting);
        for number in unscreened {
            self.interface.screen_from_watermark(number);
        }
    }

    /// Brings the destinations, and the messages that wait for them, up to date with a new configuration.
    fn refresh_destinations(&mut self) {
        if self.level >= FeatureLevel::DESTINATION_REMOVAL {
            // Some messages may have been waiting only for a destination that is now removed, and can finish.
            self.finish_messages();
            self.forget_unkept_bodies();
        }
        if self.level < FeatureLevel::DESTINATION_START {
            // Feature level 1 did not record `since`, the watermark at which a destination got its number. Reset it to
            // match any node that applied this entry with a level 1 version.
            for destination in &mut self.interface.destinations {
                destination.change_details(|details| details.since = Sequence::ZERO);
            }
        }
        for number in 0..self.interface.destinations.len() {
            self.destination_changed(destination_number(number));
        }
    }

    /// Releases messages after an update, which may have raised the dead letter cap and so allow a failed message to be
    /// released. `held_before` is the head that was held before the update.
    fn release_after_update(&mut self, held_before: Option<Sequence>) {
        let before = self.interface.watermark;
        self.release();
        // If the watermark moved, `release` has emitted the watch event for a held head. Otherwise the new failure
        // policy may have started a hold on the same head.
        if self.interface.watermark == before && held_before.is_none() {
            self.emit_watch_if_held();
        }
    }

    /// Stops or starts the interface's clock, by which deadlines and timed holds are measured. The clock is stopped
    /// while the interface is paused or a restore holds its delivery.
    pub(super) fn set_paused(&mut self, paused: bool) {
        let now = self.clock.cluster_time.0;
        if paused || self.interface.is_delivery_held() {
            if self.level >= FeatureLevel::PAUSED_CLOCKS {
                self.interface.clock.stop(now)
            }
        } else {
            self.interface.clock.start(now)
        }
    }

    /// Starts the silence alarm's timer if the interface now expects messages and previously did not.
    pub(super) fn start_silence_alarm(&mut self, was_expecting: bool) {
        if !was_expecting
            && self.interface.expects_messages()
            && self.level >= FeatureLevel::ACTIVITY_TIMES
        {
            self.interface.activity.expecting_since = self.clock.wall_time;
        }
    }
}
