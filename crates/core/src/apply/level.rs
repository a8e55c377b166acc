//! `RaiseLevel`: moves the cluster to a higher feature level.

use super::CommandContext;
use crate::command::RaiseLevel;
use crate::mutation::{Key, Mutation, Row};
use crate::reply::Reply;

impl CommandContext<'_> {
    /// The commands after this one are applied at the new level. A level never decreases.
    pub(super) fn raise_level(&mut self, command: RaiseLevel) -> Reply {
        if command.level > self.state.level {
            self.state.level = command.level;
            self.level = command.level;
            let row = Row::Level(command.level);
            self.state.mutations.push(Mutation::Put(Key::Level, row));
        }
        Reply::Done
    }
}
