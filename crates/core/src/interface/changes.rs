//! The preconditions for updating and deleting an interface.
//!
//! The checks are separate from apply, so that a dry run can make exactly the same checks. Messages and dead letters
//! refer to stages and destinations by number, so changing those numbers needs a drained interface. A change of stages
//! without draining (`live`) preserves the numbers (`stage_lists.rs`), and so does the removal of a destination
//! (`removed.rs`).

use super::{Destination, Interface};
use crate::command::{DeleteInterface, UpdateInterface};
use crate::config::{InterfaceConfig, StageConfig};
use crate::hours::retention_hour_ms;
use crate::ids::{ClusterTime, DestinationNumber, DestinationSet, Sequence, WallTime};
use crate::level::FeatureLevel;
use crate::reply::Refusal;
use serde::{Deserialize, Serialize};

/// Facts about an interface's earlier configurations that queries need to interpret old records. The facts do not
/// influence apply. Since feature level 6.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigHistory {
    /// The oldest configuration version for whose records the stage names are still known; `None` means the current
    /// version.
    pub stages_known_from: Option<u64>,
    /// Records of messages before this time may have expired, because `keep_record_hours` used to be shorter.
    pub records_expired_before: WallTime,
}

impl Interface {
    /// Returns a time after which no message's record has expired, under the current or any earlier retention setting.
    #[must_use]
    pub fn records_kept_from(&self, now: WallTime) -> WallTime {
        let kept_ms = u64::from(self.config.keep_record_hours) * retention_hour_ms();
        WallTime(now.0.saturating_sub(kept_ms)).max(self.config_history.records_expired_before)
    }

    /// Returns the oldest configuration version for whose records the stage names are still known.
    #[must_use]
    pub fn stages_known_from(&self) -> u64 {
        self.config_history
            .stages_known_from
            .unwrap_or(self.config_version)
    }

    /// Updates `config_history` for an update that is about to be applied.
    pub(crate) fn note_update(&mut self, command: &UpdateInterface, now: WallTime) {
        let stay_known = self.has_stages(&command.config.stages) || self.keeps_stage_lists(command);
        self.config_history.stages_known_from = stay_known.then(|| self.stages_known_from());
        if command.config.keep_record_hours > self.config.keep_record_hours {
            self.config_history.records_expired_before = self.records_kept_from(now);
        }
    }

    /// Returns true if the update must preserve the stage numbers. That is the case if it changes the stages without
    /// draining the interface (`live`), and for every update after such a change.
    pub(crate) fn keeps_stage_lists(&self, command: &UpdateInterface) -> bool {
        self.stage_lists.changed_at().is_some()
            || command.live && !self.has_stages(&command.config.stages)
    }

    /// Checks an update against the current state.
    ///
    /// # Errors
    /// The refusal that apply would return for this update at `now`.
    pub fn check_update(
        &self,
        command: &UpdateInterface,
        level: FeatureLevel,
        now: ClusterTime,
    ) -> Result<(), Refusal> {
        self.check_not_quarantined()?;
        let given = command.config_version;
        let current = self.config_version;
        if given != current {
            return Err(Refusal::ConfigVersion { given, current });
        }
        let numbered = self.config.with_placeholders(&command.config, level);
        if !self.keeps_destinations(numbered.as_ref().unwrap_or(&command.config))
            || self.removed_by(&command.config) != DestinationSet::NONE
            || command.config.keep_payload_hours == 0
        {
            self.check_no_listed_rejections()?;
        }
        if numbered.is_none() && self.discards_for(command, level) {
            return self.check_drained_but_for_removed(&command.config);
        }
        let config = numbered.as_ref().unwrap_or(&command.config);
        if !command.live && !self.has_stages(&config.stages) {
            self.check_drained("changing stages")?;
        } else if !self.keeps_destinations(config) {
            self.check_drained("removing or reordering destinations")?;
        } else if (self.repairs.current().is_some() || self.repairs.open.check.is_some())
            && self.removed_by(config) != DestinationSet::NONE
        {
            return Err(Refusal::RepairOpen);
        } else if !self.discards_for(command, level) {
            self.check_drained_at(self.removed_by(config))?;
        }
        if self.keeps_stage_lists(command) {
            self.lists_with(&command.config.stages)?;
        }
        match self.releases_held(config, now) {
            Some(held) if !command.release_held => Err(Refusal::ReleasesHeld(held)),
            _ => Ok(()),
        }
    }

    /// Checks a deletion against the current state.
    ///
    /// # Errors
    /// The refusal that apply would return for this deletion.
    pub fn check_delete(&self, command: &DeleteInterface) -> Result<(), Refusal> {
        if command.discard {
            return Ok(());
        }
        // The counts of a quarantined interface cannot be trusted, so deleting it requires an explicit `discard`.
        self.check_not_quarantined()?;
        self.check_no_listed_rejections()?;
        self.check_drained("deleting it")
    }

    /// Returns an error if any final rejections are listed for an operator. Callers use this to refuse changes that
    /// would make those messages impossible to resend.
    fn check_no_listed_rejections(&self) -> Result<(), Refusal> {
        match self.listed_rejections.len() {
            0 => Ok(()),
            count => Err(Refusal::RejectionsListed(count)),
        }
    }

    /// Returns true if the update discards the backlog and dead letters of removed destinations: it sets `discard`,
    /// removes a destination and keeps the stages, at feature level 3 or higher.
    pub(crate) fn discards_for(&self, command: &UpdateInterface, level: FeatureLevel) -> bool {
        command.discard
            && level >= FeatureLevel::DESTINATION_REMOVAL
            && self.removed_by(&command.config) != DestinationSet::NONE
            && self.has_stages(&command.config.stages)
    }

    /// Returns true if under `config` every current destination keeps its number or is replaced by a placeholder.
    pub(crate) fn keeps_destinations(&self, config: &InterfaceConfig) -> bool {
        let before = &self.config.destinations;
        before.len() <= config.destinations.len()
            && before
                .iter()
                .zip(&config.destinations)
                .all(|(old, new)| new.is_removed() || new.name == old.name)
    }

    pub(super) fn has_stages(&self, stages: &[StageConfig]) -> bool {
        let names = self.config.stages.iter().map(|stage| &stage.name);
        names.eq(stages.iter().map(|stage| &stage.name))
    }

    fn check_not_quarantined(&self) -> Result<(), Refusal> {
        let quarantine = self.quarantine.as_deref();
        quarantine.map_or(Ok(()), |quarantine| Err(quarantine.refusal()))
    }

    pub(super) fn check_drained(&self, change: &str) -> Result<(), Refusal> {
        check_nothing_left(change, self.undelivered(), self.dead_letters.len() as u64)
    }

    /// Refuses to remove destinations that have unacknowledged released messages or dead letters.
    fn check_drained_at(&self, removed: DestinationSet) -> Result<(), Refusal> {
        let undelivered = self.watermark.0 - self.slowest_of(removed.numbers()).0;
        check_nothing_left(
            "removing destinations",
            undelivered,
            self.dead_letters_at(removed),
        )
    }

    /// Refuses `config` unless the interface is drained for the destinations that remain. The numbers of those
    /// destinations may change, and messages and dead letters refer to destinations by number.
    fn check_drained_but_for_removed(&self, config: &InterfaceConfig) -> Result<(), Refusal> {
        let removed = self.removed_by(config);
        let kept = self
            .all_destinations()
            .numbers()
            .filter(|number| !removed.contains(*number));
        check_nothing_left(
            "apart from what is discarded, removing destinations",
            self.last_sequence.0 - self.slowest_of(kept).0 + self.orders.len() as u64,
            self.dead_letters.len() as u64 - self.dead_letters_at(removed),
        )
    }

    fn slowest_of(&self, numbers: impl Iterator<Item = DestinationNumber>) -> Sequence {
        let destinations = numbers.filter_map(|number| self.destination(number));
        destinations
            .map(Destination::reported_through)
            .min()
            .unwrap_or(self.watermark)
    }
}

fn check_nothing_left(change: &str, undelivered: u64, dead_letters: u64) -> Result<(), Refusal> {
    match undelivered + dead_letters {
        0 => Ok(()),
        _ => Err(Refusal::NotDrained {
            change: change.to_owned(),
            undelivered,
            dead_letters,
        }),
    }
}
