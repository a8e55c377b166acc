//! `RaiseLevel`: moves the cluster to a higher feature level.
//!
//! The raise goes through the log, so that all replicas change their behavior at the same point.

use super::CommandContext;
use crate::command::RaiseLevel;
use crate::level::FeatureLevel;
use crate::mutation::{Key, Mutation, Row};
use crate::reply::{Refusal, Reply};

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
            self.state.level = command.level;
            self.level = command.level;
            let row = Row::Level(command.level);
            self.state.mutations.push(Mutation::Put(Key::Level, row));
        }
        Reply::Done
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
