//! Applies one log entry: advances the time and the run, then applies the commands in order.
//!
//! Time comes from the entry, because replicas would disagree if they read a clock. Ingests are executed only if the
//! previous entry of their run was applied, so that a lost proposal cannot be overtaken (guarantee 3). Other commands
//! always run, because they are conditional on a turn, an epoch or a version.

use super::context::CommandContext;
use super::steps::Steps;
use crate::command::{Command, Entry, RunPosition};
use crate::dead_letter_store::{DeadLetterStore, NoStore};
use crate::effect::Effect;
use crate::level::FeatureLevel;
use crate::limits::CLOCK_TOLERANCE_MS;
use crate::reply::Reply;
use crate::rules::Rules;
use crate::state::State;

/// Commands for which memory is read ahead at once: it has to stay in the processor's caches until they are applied.
const READ_AHEAD: usize = 128;

impl State {
    /// Applies one entry by these rules: one reply per command, in order; effects are appended to `effects`.
    ///
    /// `index` is the entry's log index. Everything but simulations uses the rules of
    /// [`Production`](crate::Production). A state that has evicted dead letters needs [`State::apply_with`].
    pub fn apply(
        &mut self,
        rules: &dyn Rules,
        index: u64,
        entry: Entry,
        effects: &mut Vec<Effect>,
    ) -> Vec<Reply> {
        self.apply_with(&NoStore, rules, index, entry, effects)
    }

    /// The same, with the store from which evicted dead letters are read.
    pub fn apply_with(
        &mut self,
        store: &dyn DeadLetterStore,
        rules: &dyn Rules,
        index: u64,
        mut entry: Entry,
        effects: &mut Vec<Effect>,
    ) -> Vec<Reply> {
        let follows = self.step(rules, &entry);
        let mut replies = Vec::with_capacity(entry.commands.len());
        effects.reserve(entry.commands.len());
        let is_answer = |command: &&Command| matches!(command, Command::Answer(_));
        self.watched
            .reserve_exact(entry.commands.iter().filter(is_answer).count());
        let level = match entry.level {
            FeatureLevel::V1 => FeatureLevel::V1,
            _ => self.level,
        };
        // Recorded times follow a clock that was set back, or one fast clock would falsify them until its time has
        // come. Between entries the state has the latest time of all, on which a restore to a time relies.
        let latest = self.clock.wall_time;
        if level >= FeatureLevel::V4 && latest.0 - entry.wall_time.0 > CLOCK_TOLERANCE_MS {
            self.clock.wall_time = entry.wall_time;
        }
        let mut context = CommandContext {
            why: String::new(),
            state: self,
            effects,
            index,
            events: &mut 0,
            follows,
            level,
            rules,
            broken: None,
            outdated_checks: Default::default(),
            store,
            steps: Steps::of_entry(rules),
        };
        for commands in entry.commands.chunks_mut(READ_AHEAD) {
            context.state.interfaces.read_ahead_for(commands);
            replies.extend(commands.iter_mut().map(|command| context.run(command)));
        }
        context.update_listings();
        context.save_outdated_checks();
        context.expire_audit_rows();
        self.breakers.tidy(|(id, key)| {
            self.interfaces
                .get(&id)
                .is_some_and(|interface| interface.is_unresolved(key))
        });
        self.put_watched(index);
        self.clock.wall_time = latest;
        replies
    }

    /// Advances time and run. Returns true if the entry's ingests may be executed: see [`RunPosition`].
    fn step(&mut self, rules: &dyn Rules, entry: &Entry) -> bool {
        self.clock.cluster_time = rules.time(self.clock.cluster_time, entry.cluster_time);
        self.clock.wall_time = self.clock.wall_time.max(entry.wall_time);
        let new = entry.position;
        let last = &mut self.clock.position;
        if (new.term, new.run) > (last.term, last.run) {
            // Voids the lower runs even if its own first proposals were lost.
            *last = RunPosition { n: 0, ..new };
        }
        let follows = rules.follows(*last, new);
        if follows {
            *last = new;
        }
        follows
    }
}
