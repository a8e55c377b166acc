//! Runs the state machine, its store, the reference model and a second replica in lockstep. Every entry is applied to
//! all of them, and the results are compared.

use super::compare;
use super::compare_store;
use super::compare_watch::WatchAccount;
use super::model::Model;
use super::store::MapStore;
use super::watched::LeaderVisibleState;
use ordo_core::{
    Entry, FeatureLevel, InterfaceId, MessageId, Reply, Rules, RunPosition, Sequence, State,
    Status, invariants,
};
use std::collections::BTreeMap;

/// The message id, status and destinations of each released sequence, which must never change.
type ReleasedOutcomes =
    BTreeMap<(InterfaceId, Sequence), (MessageId, Status, ordo_core::DestinationSet)>;

/// The action that the second replica takes after applying an entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReplicaAction {
    /// Writes nothing, and lets the mutations accumulate.
    #[default]
    Gathers,
    /// Writes the pending changes of one interface early, through `State::take_ahead`.
    WritesAhead,
    /// Writes all accumulated mutations to the store.
    Writes,
    /// Writes all accumulated mutations, and then reloads the state from the store.
    Restarts,
}

/// The production rules with a smaller work budget: each command gets this many steps, and an entry has no shared
/// budget. 0 selects the production budgets.
#[derive(Clone, Copy, Debug, Default)]
pub struct FewSteps(pub u64);

impl Rules for FewSteps {
    fn steps_per_entry(&self) -> u64 {
        match self.0 {
            0 => ordo_core::Production.steps_per_entry(),
            _ => 0,
        }
    }

    fn steps_per_command(&self) -> u64 {
        match self.0 {
            0 => ordo_core::Production.steps_per_command(),
            steps => steps,
        }
    }
}

/// The production rules, except that final rejections are never listed for an operator. The reference model has no
/// circuit breaker, and so raises no such alarms.
#[derive(Debug)]
struct WithoutAlarms;

impl Rules for WithoutAlarms {
    fn lists_rejection(&self, _: bool) -> bool {
        false
    }
}

/// Selects the bench's rules: `WithoutAlarms` if the model is compared at every feature level, otherwise `steps`, which
/// limits the work per command.
fn rules_of(steps: &FewSteps, models_every_level: bool) -> &dyn Rules {
    if models_every_level {
        &WithoutAlarms
    } else {
        steps
    }
}

/// The test bench: the real state and store, the reference model, and a second replica, which are compared after each
/// entry.
#[derive(Default)]
pub struct Bench {
    pub state: State,
    pub store: MapStore,
    pub model: Model,
    replica: State,
    replica_store: MapStore,
    released: ReleasedOutcomes,
    account: WatchAccount,
    /// Log index of the last entry.
    pub index: u64,
    pub steps: FewSteps,
    /// Whether to compare with the model above the base feature level too. The model does not support chains,
    /// migrations, restores or step limits.
    pub models_every_level: bool,
}

impl Bench {
    /// Returns the proposal position that directly follows the last applied one.
    pub fn next_position(&self) -> RunPosition {
        let last = self.state.position();
        RunPosition {
            term: last.term.max(1),
            run: last.run.max(1),
            n: last.n + 1,
        }
    }

    /// Applies an entry to the state, the model and the second replica, and asserts that all observable results agree.
    /// Returns the replies.
    pub fn apply(&mut self, entry: &Entry, replica: ReplicaAction) -> Vec<Reply> {
        self.index += 1;
        let before = LeaderVisibleState::of(&self.state);
        let mut effects = Vec::new();
        let rules = rules_of(&self.steps, self.models_every_level);
        let replies = self
            .state
            .apply(rules, self.index, entry.clone(), &mut effects);
        let is_modelled = self.models_every_level || self.state.level() == FeatureLevel::BASE;
        if is_modelled {
            assert_eq!(replies, self.model.apply(entry), "replies to {entry:?}");
        }
        if let Err(violation) = invariants::check(&self.state) {
            panic!("after {entry:?}: {violation}");
        }
        let now = LeaderVisibleState::of(&self.state);
        now.assert_changes_have_effects(&before, &effects);
        now.assert_resumed_by(&self.state.resume());
        self.store.take(&mut self.state);
        if is_modelled {
            compare::follow_closed_rejections(&self.state, &mut self.model);
            compare::state(&self.state, &self.model);
            compare_store::store(&self.store, &self.state, &self.model);
            self.account
                .add(self.index, &self.store, &self.state, &self.model);
        }
        self.assert_outcomes_unchanged();
        self.replicate(entry, &replies, replica);
        replies
    }

    /// Asserts guarantees 2 and 5: a released sequence keeps the same message and outcome, both while in memory and in
    /// the record that is stored afterwards.
    fn assert_outcomes_unchanged(&mut self) {
        for interface in self.state.interfaces() {
            for sequence in (interface.first_sequence.0..=interface.watermark.0).map(Sequence) {
                let outcome = match interface.slot(sequence) {
                    Some(slot) => Some((slot.message_id, slot.status, slot.destinations)),
                    None => {
                        let record = self.store.record(interface.id, sequence);
                        record.map(|r| (r.message_id, r.status, r.destinations))
                    }
                };
                let Some(outcome) = outcome else { continue };
                let first = self
                    .released
                    .entry((interface.id, sequence))
                    .or_insert(outcome);
                // One change of a released outcome is allowed: a ready message becomes cancelled when the last of its
                // destinations is removed with a backlog. The comparison with the model checks exactly when that
                // happens.
                let is_unwanted = interface
                    .numbered_destinations()
                    .all(|(number, it)| it.since >= sequence || !first.2.contains(number));
                if is_unwanted && (first.1, outcome.1) == (Status::Ready, Status::Cancelled) {
                    first.1 = Status::Cancelled;
                }
                assert_eq!(
                    *first, outcome,
                    "the outcome of released {sequence} changed"
                );
            }
        }
    }

    /// Applies the entry to the second replica, which writes in different batches and restarts in between. Asserts that
    /// the replica gives the same replies and stores the same rows.
    fn replicate(&mut self, entry: &Entry, expected: &[Reply], replica: ReplicaAction) {
        let replies = self.replica.apply_with(
            &self.replica_store,
            rules_of(&self.steps, self.models_every_level),
            self.index,
            entry.clone(),
            &mut Vec::new(),
        );
        assert_eq!(
            replies, expected,
            "the other replica's replies to {entry:?}"
        );
        match replica {
            ReplicaAction::Gathers => return,
            ReplicaAction::WritesAhead => {
                let some = self.replica.take_ahead(&mut 1);
                return self.replica_store.write(some);
            }
            ReplicaAction::Writes | ReplicaAction::Restarts => {}
        }
        self.replica_store.take(&mut self.replica);
        self.replica.evict_dead_letters();
        assert_eq!(
            self.replica_store.texts(),
            self.store.texts(),
            "the replicas' stores"
        );
        if replica == ReplicaAction::Restarts {
            self.replica = self.replica_store.load_evicted();
            let suspects = self.replica.broken_at_load();
            let suspects: Vec<_> = suspects.map(|(_, invariant)| invariant).collect();
            assert!(suspects.is_empty(), "loaded: {suspects:?} do not hold");
        }
        // Compare the compact `Debug` form first, which takes a third of the time of the pretty-printed form.
        if format!("{:?}", self.replica) != format!("{:?}", self.state) {
            let a = format!("{:#?}", self.replica);
            let b = format!("{:#?}", self.state);
            panic!("the replicas' states differ: {}", first_difference(&a, &b));
        }
    }
}

fn first_difference(a: &str, b: &str) -> String {
    let lines: Vec<_> = a.lines().zip(b.lines()).collect();
    let at = lines
        .iter()
        .position(|(a, b)| a != b)
        .unwrap_or(lines.len());
    let shown = lines[at.saturating_sub(4)..].iter().take(8);
    shown.map(|(a, b)| format!("\n{a:60} | {b}")).collect()
}
