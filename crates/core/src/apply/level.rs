//! `RaiseLevel`: moves the cluster to a higher feature level.
//!
//! The raise goes through the log, so that all replicas change their behavior at the same point.

use super::CommandContext;
use crate::command::RaiseLevel;
use crate::level::FeatureLevel;
use crate::mutation::{Key, Mutation, Row};
use crate::reply::{Refusal, Reply};
use std::collections::BTreeMap;
use std::sync::Arc;

impl CommandContext<'_> {
    /// Raises the cluster's feature level, starting with the next command. A request for the same or a lower level is
    /// ignored.
    pub(super) fn raise_level(&mut self, command: RaiseLevel) -> Reply {
        if command.level > self.state.level {
            if self.state.level < FeatureLevel::OUTCOME_INDEX
                && command.level >= FeatureLevel::OUTCOME_INDEX
            {
                let row = Row::OutcomesIndexedAfter(self.state.clock.cluster_time);
                self.state
                    .mutations
                    .push(Mutation::Put(Key::OutcomesIndexedAfter, row));
            }
            if self.state.level < FeatureLevel::REPAIRS && command.level >= FeatureLevel::REPAIRS {
                self.note_unknown_keys();
            }
            if self.state.level < FeatureLevel::CHECKED_REPAIRS
                && command.level >= FeatureLevel::CHECKED_REPAIRS
            {
                self.convert_repair_holds();
            }
            if self.state.level < FeatureLevel::FAILURE_DEFAULTS
                && command.level >= FeatureLevel::FAILURE_DEFAULTS
            {
                self.fill_failure_defaults(command.level);
            }
            self.state.level = command.level;
            self.level = command.level;
            let row = Row::Level(command.level);
            self.state.mutations.push(Mutation::Put(Key::Level, row));
        }
        Reply::Done
    }

    /// Gives the existing interfaces the defaults of `level`. Their configuration versions stay, because nobody has
    /// changed a setting. Each shared configuration is copied once and stays shared, and the rows are written with the
    /// other changed rows, outside this entry.
    fn fill_failure_defaults(&mut self, level: FeatureLevel) {
        // The list keeps the old configurations alive, so that no address is reused.
        let existing: Vec<_> = self
            .state
            .interfaces()
            .filter(|interface| !interface.is_bridge_lock())
            .map(|interface| (interface.id, Arc::clone(&interface.config)))
            .collect();
        let mut filled = BTreeMap::new();
        for (id, old) in &existing {
            if let Ok(context) = self.any_interface(*id) {
                let new = filled.entry(Arc::as_ptr(old)).or_insert_with(|| {
                    let mut config = (**old).clone();
                    config.fill_failure_defaults(&context.interface.name, level);
                    Arc::new(config)
                });
                if new != old {
                    context.interface.config = Arc::clone(new);
                    context.interface.touch_config();
                }
            }
        }
    }

    /// Refuses the command if the cluster's feature level is below `needed`. `feature` names the feature in the
    /// refusal.
    pub(super) fn check_level(&self, needed: FeatureLevel, feature: &str) -> Result<(), Refusal> {
        if self.level >= needed {
            Ok(())
        } else {
            Err(Refusal::FeatureLevel {
                feature: feature.to_owned(),
                needed,
                level: self.level,
            })
        }
    }
}
