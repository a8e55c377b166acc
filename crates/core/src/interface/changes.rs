//! The conditions for updating and deleting an interface.
//!
//! They are separate from apply so that a dry run makes exactly the same checks. Messages and dead letters refer to
//! stages and destinations by number, so a change of those numbers needs a drained interface. A live change of
//! stages keeps their numbers (`stage_lists.rs`).

use super::{Interface, destination_number};
use crate::command::{DeleteInterface, UpdateInterface};
use crate::config::{InterfaceConfig, StageConfig};
use crate::hours::retention_hour_ms;
use crate::ids::{ClusterTime, WallTime};
use crate::level::FeatureLevel;
use crate::reply::Refusal;
use serde::{Deserialize, Serialize};

/// What updates have noted, since feature level 6. Apply decides nothing by it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigHistory {
    /// The stages of records from this version of the configuration on are known; `None` stands for the current one.
    pub stages_known_from: Option<u64>,
    /// Records of messages before this time may have expired under a shorter `keep_record_hours`.
    pub records_expired_before: WallTime,
}

impl Interface {
    /// A time from which on no record has expired, whatever the retention was.
    #[must_use]
    pub fn records_kept_from(&self, now: WallTime) -> WallTime {
        let kept_ms = u64::from(self.config.keep_record_hours) * retention_hour_ms();
        WallTime(now.0.saturating_sub(kept_ms)).max(self.config_history.records_expired_before)
    }

    /// The first version of the configuration for whose records the stages are known.
    #[must_use]
    pub fn stages_known_from(&self) -> u64 {
        self.config_history
            .stages_known_from
            .unwrap_or(self.config_version)
    }

    /// Notes an update that is about to be made.
    pub(crate) fn note_update(&mut self, command: &UpdateInterface, now: WallTime) {
        let stay_known = self.has_stages(&command.config.stages) || self.keeps_stage_lists(command);
        self.config_history.stages_known_from = stay_known.then(|| self.stages_known_from());
        if command.config.keep_record_hours > self.config.keep_record_hours {
            self.config_history.records_expired_before = self.records_kept_from(now);
        }
    }

    /// True if the stages keep their numbers: in a live change, and in every update after one.
    pub(crate) fn keeps_stage_lists(&self, command: &UpdateInterface) -> bool {
        self.stage_lists.changed_at().is_some()
            || command.live && !self.has_stages(&command.config.stages)
    }

    /// Checks an update against the current state.
    ///
    /// # Errors
    /// The refusal that applying it at `now` would give.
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
        if self.discards_for(command, level) {
            return self.check_drained_but_for_removed(&command.config);
        }
        self.check_drained_for(&command.config, command.live)?;
        if self.keeps_stage_lists(command) {
            self.lists_with(&command.config.stages)?;
        }
        match self.releases_held(&command.config, now) {
            Some(held) if !command.release_held => Err(Refusal::ReleasesHeld(held)),
            _ => Ok(()),
        }
    }

    /// Checks a deletion against the current state.
    ///
    /// # Errors
    /// The refusal that applying it would give.
    pub fn check_delete(&self, command: &DeleteInterface) -> Result<(), Refusal> {
        if command.discard {
            return Ok(());
        }
        // What a quarantined interface has can't be counted on: only an operator can say that it may go.
        self.check_not_quarantined()?;
        self.check_drained("deleting it")
    }

    /// True if an update may discard, removes destinations and keeps the stages, at a feature level that can do that.
    pub(crate) fn discards_for(&self, command: &UpdateInterface, level: FeatureLevel) -> bool {
        let config = &command.config;
        let mut destinations = self.config.destinations.iter();
        command.discard
            && level >= FeatureLevel::V3
            && destinations
                .any(|destination| config.destination_number(&destination.name).is_none())
            && self.has_stages(&config.stages)
    }

    pub(super) fn has_stages(&self, stages: &[StageConfig]) -> bool {
        let names = self.config.stages.iter().map(|stage| &stage.name);
        names.eq(stages.iter().map(|stage| &stage.name))
    }

    fn check_not_quarantined(&self) -> Result<(), Refusal> {
        let quarantine = self.quarantine.as_deref();
        quarantine.map_or(Ok(()), |quarantine| Err(quarantine.refusal()))
    }

    /// Allows changes of stages, and the removal of destinations, only while nothing refers to them by number.
    fn check_drained_for(&self, config: &InterfaceConfig, is_live: bool) -> Result<(), Refusal> {
        let before = &self.config.destinations;
        let first = config.destinations.iter().take(before.len());
        let first = first.map(|destination| &destination.name);
        if !is_live && !self.has_stages(&config.stages) {
            self.check_drained("changing stages")
        } else if !first.eq(before.iter().map(|destination| &destination.name)) {
            self.check_drained("removing or reordering destinations")
        } else {
            Ok(())
        }
    }

    pub(super) fn check_drained(&self, change: &str) -> Result<(), Refusal> {
        let undelivered = self.undelivered();
        let dead_letters = self.dead_letters.len() as u64;
        match undelivered + dead_letters {
            0 => Ok(()),
            _ => Err(Refusal::NotDrained {
                change: change.to_owned(),
                undelivered,
                dead_letters,
            }),
        }
    }

    /// Refuses a configuration unless the interface is drained for the destinations that it keeps: their numbers may
    /// change, and messages and dead letters name them by number.
    fn check_drained_but_for_removed(&self, config: &InterfaceConfig) -> Result<(), Refusal> {
        let mut slowest = self.watermark;
        let mut dead_letters = self.dead_letters.len() as u64;
        for (number, destination) in self.destinations.iter().enumerate() {
            let number = destination_number(number);
            match config.destination_number(self.destination_name(number)) {
                Some(_) => slowest = slowest.min(destination.reported_through()),
                None => dead_letters -= self.dead_letters.of_destination(number),
            }
        }
        let undelivered = self.last_sequence.0 - slowest.0 + self.orders.len() as u64;
        match undelivered + dead_letters {
            0 => Ok(()),
            _ => Err(Refusal::NotDrained {
                change: "apart from what is discarded, removing destinations".to_owned(),
                undelivered,
                dead_letters,
            }),
        }
    }
}
