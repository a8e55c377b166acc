//! Applies one log entry: advances the clocks and the position in the proposer's run, and then applies the commands in
//! order.
//!
//! Time comes from the entry, because replicas would disagree if they read a clock. A *run* is a consecutively numbered
//! series of one leader's proposals. Ingests are executed only if the previous entry of their run was applied, so that
//! they cannot overtake a lost proposal (guarantee 3). Other commands are always executed, because they are conditional
//! on a turn, an epoch or a version.

use super::context::CommandContext;
use super::steps::StepBudget;
use crate::command::{Command, Entry, RunPosition};
use crate::dead_letter_store::{DeadLetterStore, NoStore};
use crate::effect::Effect;
use crate::level::FeatureLevel;
use crate::limits::CLOCK_TOLERANCE_MS;
use crate::reply::Reply;
use crate::rules::Rules;
use crate::state::State;

/// Number of commands whose data is prefetched together. Small enough that the data stays in the CPU caches until the
/// commands are applied.
const PREFETCH_BATCH: usize = 128;

impl State {
    /// Applies the log entry with the given `index`. Returns one reply per command, in order, and appends the effects
    /// to `effects`.
    ///
    /// `rules` is always [`Production`](crate::Production) outside simulations and tests. If the state has evicted dead
    /// letters from memory, use [`State::apply_with`] instead.
    pub fn apply(
        &mut self,
        rules: &dyn Rules,
        index: u64,
        entry: Entry,
        effects: &mut Vec<Effect>,
    ) -> Vec<Reply> {
        self.apply_with(&NoStore, rules, index, entry, effects)
    }

    /// Applies a log entry like [`State::apply`], and reads evicted dead letters from `store`.
    pub fn apply_with(
        &mut self,
        store: &dyn DeadLetterStore,
        rules: &dyn Rules,
        index: u64,
        mut entry: Entry,
        effects: &mut Vec<Effect>,
    ) -> Vec<Reply> {
        let follows = self.advance_clock(rules, &entry);
        let mut replies = Vec::with_capacity(entry.commands.len());
        effects.reserve(entry.commands.len());
        let is_answer = |command: &&Command| matches!(command, Command::Answer(_));
        self.pending_watch_events
            .reserve_exact(entry.commands.iter().filter(is_answer).count());
        let level = match entry.level {
            FeatureLevel::V1 => FeatureLevel::V1,
            _ => self.level,
        };
        // If the leader's clock was set back by more than the tolerance, timestamps follow it. Otherwise one clock that
        // ran ahead would falsify all timestamps until real time caught up. After the entry, the state returns to the
        // latest time ever seen, because point-in-time restore relies on that value.
        let latest = self.clock.wall_time;
        if level >= FeatureLevel::CLOCK_SET_BACK
            && latest.0 - entry.wall_time.0 > CLOCK_TOLERANCE_MS
        {
            self.clock.wall_time = entry.wall_time;
        }
        let mut context = CommandContext {
            why: String::new(),
            state: self,
            effects,
            index,
            event_count: &mut 0,
            may_ingest: follows,
            level,
            rules,
            broken_invariant: None,
            outdated_checks: Default::default(),
            store,
            steps: StepBudget::of_entry(rules),
        };
        for commands in entry.commands.chunks_mut(PREFETCH_BATCH) {
            context.state.interfaces.prefetch_for(commands);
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
        self.put_watch_events(index);
        self.clock.wall_time = latest;
        replies
    }

    /// Advances the state's clocks and its position in the leader's run (numbered series of proposals) to those of
    /// `entry`. Returns true if the entry's ingests may be executed; see [`RunPosition`].
    fn advance_clock(&mut self, rules: &dyn Rules, entry: &Entry) -> bool {
        self.clock.cluster_time =
            rules.next_cluster_time(self.clock.cluster_time, entry.cluster_time);
        self.clock.wall_time = self.clock.wall_time.max(entry.wall_time);
        let new = entry.position;
        let last = &mut self.clock.position;
        if (new.term, new.run) > (last.term, last.run) {
            // A newer run (numbered series of proposals) fences all older runs, even if its first proposals were lost.
            *last = RunPosition { n: 0, ..new };
        }
        let follows = rules.is_next_in_run(*last, new);
        if follows {
            *last = new;
        }
        follows
    }
}
