//! Redrives or discards dead letters across interfaces. A plan is made first, which can be previewed and stored, and is
//! then executed.

use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::{StreamExt, stream};
use ordo_client::proto::{
    DeadLetterFilter, DiscardDeadLettersRequest, RedriveDeadLettersRequest, RepairKind,
};
use ordo_client::{Admin, CallError};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{DeadLetterCriteria, InterfaceDeadLetters, Summary};
use crate::query::require_interfaces;
use crate::resend::{OrderChoice, RepairOptions, RepairPlan};
use crate::{instance, stages};

/// Maximum number of interfaces that are processed concurrently.
const INTERFACES_AT_ONCE: usize = 16;
/// Maximum number of dead letters that a node redrives or discards in one call.
const CHANGED_AT_ONCE: u64 = 10_000;

/// What is done to dead letters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = DeadLetterAction)]
pub enum Action {
    /// Process them again.
    Redrive,
    /// Give them up.
    Discard,
}

/// The dead letters that an action will change. Those that fail after the plan was made are left alone.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct DeadLetterPlan {
    /// What will be done.
    pub action: Action,
    /// To which dead letters.
    pub summary: Summary,
    /// For a redrive, what happens to later messages that were delivered.
    #[serde(skip)]
    pub order: OrderChoice,
    #[serde(skip)]
    selection: DeadLetterCriteria,
}

/// What an action did, or would do, to some dead letters and to the order of messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, ToSchema)]
#[schema(as = DeadLetterEffect)]
pub struct Effect {
    /// Number of dead letters that were examined.
    pub examined: u64,
    /// Number of dead letters that were redriven or discarded.
    pub changed: u64,
    /// Number of redrives that keep their sequence, and so their order.
    pub in_place: u64,
    /// Number of redrives that join the end of the queue, behind later messages.
    pub at_tail: u64,
    /// Number of redrives that are delivered after a later message with the same key.
    pub overtaken_by_key: u64,
    /// Number of redrives for which it is unknown whether a later message with the same key is delivered first, because
    /// later records have expired.
    pub unknown_order: u64,
    /// Number of discarded dead letters whose messages were not released yet. An interface that such a message holds
    /// continues without it.
    pub unblocks: u64,
    /// Number of dead letters that are left out because their key is held.
    pub key_held: u64,
    /// Number of dead letters that are left out because they are being redriven already, or were resolved meanwhile.
    pub unavailable: u64,
}

/// The result of an action, or of its preview.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = DeadLetterOutcome)]
pub struct Outcome {
    /// The requested action.
    pub action: Action,
    /// The id of the plan. A request with this `plan_id` is refused if it would do anything else.
    pub plan_id: String,
    /// True if nothing was changed.
    pub dry_run: bool,
    /// Number of dead letters in the plan. A preview may examine fewer.
    pub dead_letters: u64,
    /// The sum over all interfaces.
    pub total: Effect,
    /// Number of interfaces with an error.
    pub failed: u64,
    /// Number of interfaces on which a failed call may have been executed, so that more may have changed than was
    /// counted.
    pub unknown: u64,
    /// The result for each interface, by name.
    pub interfaces: Vec<InterfaceOutcome>,
    /// A warning for each stage that a redrive needs and no connected worker serves. A dry run also says why the action
    /// would be refused.
    pub warnings: Vec<String>,
}

/// The result of an action on one interface.
#[derive(Clone, Debug, Serialize, ToSchema)]
#[schema(as = DeadLetterInterfaceOutcome)]
pub struct InterfaceOutcome {
    /// Name of the interface.
    pub interface: String,
    /// What was done before any error.
    pub effect: Effect,
    /// The error that stopped the action on this interface; empty if there was none.
    pub error: String,
    /// True if the call that failed may have been executed, so that `effect` is a minimum.
    pub unknown: bool,
    /// The stages that the redrives pass.
    pub stages: Vec<String>,
}

impl DeadLetterPlan {
    /// Plans the action by counting all selected dead letters. Fails if no interface matches the selection's prefix.
    pub async fn new(
        admin: &Admin,
        action: Action,
        selection: DeadLetterCriteria,
    ) -> Result<Self, CallError> {
        let summary = selection.summarize(admin, usize::MAX).await?;
        if summary.dead_letters == 0 {
            require_interfaces(admin, &selection.prefix).await?;
        }
        Ok(Self {
            action,
            summary,
            order: OrderChoice::default(),
            selection,
        })
    }

    /// Plans the action like `new`. Given the `plan_id` of a dry run, it selects only the dead letters that the dry run
    /// counted, and fails unless all of them still exist.
    pub async fn confirmed(
        admin: &Admin,
        action: Action,
        selection: DeadLetterCriteria,
        plan_id: Option<&str>,
    ) -> Result<Self, CallError> {
        let mut plan = Self::new(admin, action, selection.until_preview(plan_id)).await?;
        if let Some((_, before)) = plan_id.and_then(instance::time_range_of) {
            // A node returns only an upper bound on each interface's last failure time, which may come from a later
            // failure. Clamp the bound to the dry run's cutoff.
            for target in &mut plan.summary.interfaces {
                target.last_failed_at_ms = target.last_failed_at_ms.min(before.saturating_sub(1));
            }
            instance::check_plan(plan_id, &plan.id_before(before))?;
        } else {
            instance::check_plan(plan_id, &plan.id())?;
        }
        Ok(plan)
    }

    /// Returns the plan's id: a fingerprint of the action, the instances and the dead letter counts, plus the cutoff
    /// time before which all of the dead letters failed.
    pub fn id(&self) -> String {
        let times = self
            .summary
            .interfaces
            .iter()
            .map(|target| target.last_failed_at_ms);
        self.id_before(times.max().unwrap_or(0) + 1)
    }

    fn id_before(&self, before_ms: u64) -> String {
        let action = self.action;
        let group = &self.selection.filter.group;
        let id = instance::plan_id(self.summary.interfaces.iter().map(|target| {
            (
                target.instance.as_str(),
                instance::step((action, group, target.dead_letters)),
            )
        }));
        instance::with_time_range(&id, (0, before_ms))
    }

    /// Counts the exact reasons within each group, for display in a preview.
    pub async fn count_reasons(&mut self, admin: &Admin) -> Result<(), CallError> {
        self.selection
            .count_reasons(admin, &mut self.summary, 1)
            .await
    }

    /// Fails with `REASON_OUT_OF_ORDER` if any interface would refuse the redrive for that reason, so that none is changed.
    pub async fn check_order(&self, admin: &Admin) -> Result<(), CallError> {
        if self.action == Action::Discard || self.order.out_of_order {
            return Ok(());
        }
        let mut selection = self.selection.clone();
        // This leaves out the dead letters that hold their keys, as the action does.
        selection.filter.as_counted = true;
        let repair = RepairOptions {
            order: self.order,
            ..RepairKind::Redrive.into()
        };
        let plan = RepairPlan::of_dead_letters(admin, selection, None, repair).await?;
        plan.check_order(false)
    }

    /// Performs a dry run on the first `interfaces_max` interfaces, and on at most 10,000 dead letters of each. Changes
    /// nothing, but requires the role `operator`.
    pub async fn preview(&self, admin: &Admin, interfaces_max: usize) -> Outcome {
        self.run(admin, true, interfaces_max, &mut |_| {}).await
    }

    /// Executes the plan. An error on one interface does not stop the others, unless no leader is reachable. As each
    /// interface finishes, `progress` receives the number of dead letters that were planned for it.
    pub async fn execute(&self, admin: &Admin, mut progress: impl FnMut(u64) + Send) -> Outcome {
        self.run(admin, false, usize::MAX, &mut progress).await
    }

    async fn run(
        &self,
        admin: &Admin,
        dry_run: bool,
        interfaces_max: usize,
        progress: &mut (dyn FnMut(u64) + Send),
    ) -> Outcome {
        // Do not request message keys: they are not needed, and each response with keys would write an audit row.
        let admin = &admin.clone().without_contents();
        let targets = &self.summary.interfaces;
        let is_unreachable = &AtomicBool::new(false);
        let mut results = stream::iter(0..targets.len().min(interfaces_max))
            .map(|at| self.run_on(admin, &targets[at], dry_run, is_unreachable))
            .buffered(INTERFACES_AT_ONCE);
        let mut outcome = Outcome {
            action: self.action,
            plan_id: self.id(),
            dry_run,
            dead_letters: self.summary.dead_letters,
            total: Effect::default(),
            failed: 0,
            unknown: 0,
            interfaces: Vec::new(),
            warnings: Vec::new(),
        };
        while let Some(result) = results.next().await {
            progress(targets[outcome.interfaces.len()].dead_letters);
            outcome.total.add(result.effect);
            if !result.error.is_empty() {
                outcome.failed += 1;
            }
            if result.unknown {
                outcome.unknown += 1;
            }
            outcome.interfaces.push(result);
        }
        let needed = outcome
            .interfaces
            .iter()
            .map(|result| (result.interface.as_str(), &result.stages[..]))
            .collect();
        outcome.warnings = stages::unserved_of_many(admin, needed)
            .await
            .into_keys()
            .collect();
        outcome
    }

    async fn run_on(
        &self,
        admin: &Admin,
        target: &InterfaceDeadLetters,
        dry_run: bool,
        is_unreachable: &AtomicBool,
    ) -> InterfaceOutcome {
        let mut effect = Effect::default();
        let mut error = String::new();
        let mut unknown = false;
        let mut stages = Vec::new();
        loop {
            if is_unreachable.load(Ordering::Relaxed) {
                "not attempted, because no leader could be reached".clone_into(&mut error);
                break;
            }
            let limit = (target.dead_letters - effect.changed).min(CHANGED_AT_ONCE);
            let (step, more) = match self
                .step(admin, target, limit as u32, dry_run, &mut stages)
                .await
            {
                Ok(step) => step,
                Err(failure) => {
                    let is_unsent = matches!(failure, CallError::Unsent(_));
                    is_unreachable.fetch_or(is_unsent, Ordering::Relaxed);
                    unknown = !dry_run && matches!(failure, CallError::OutcomeUnknown(_));
                    error = failure.to_string();
                    break;
                }
            };
            // Each call recounts all dead letters with held keys, so replace the count instead of adding to it.
            effect.key_held = 0;
            effect.add(step);
            if !more || step.changed == 0 || effect.changed >= target.dead_letters {
                effect.unavailable = target
                    .dead_letters
                    .saturating_sub(effect.changed + effect.key_held);
                break;
            }
            if dry_run {
                break;
            }
        }
        effect.examined = effect.changed + effect.key_held + effect.unavailable;
        InterfaceOutcome {
            interface: target.interface.clone(),
            effect,
            error,
            unknown,
            stages,
        }
    }

    /// Redrives or discards up to `limit` dead letters of one interface, in one call. Returns the effect, and whether
    /// more dead letters match.
    async fn step(
        &self,
        admin: &Admin,
        target: &InterfaceDeadLetters,
        limit: u32,
        dry_run: bool,
        stages: &mut Vec<String>,
    ) -> Result<(Effect, bool), CallError> {
        let interface = target.interface.clone();
        let admin = admin.clone().for_instance(&interface, &target.instance);
        let filter = Some(bounded(&self.selection.filter, target));
        let mut effect = Effect::default();
        if self.action == Action::Discard {
            let request = DiscardDeadLettersRequest {
                interface,
                filter,
                limit,
                dry_run,
            };
            let answer = admin.discard_dead_letters(request).await?;
            for dead_letter in &answer.dead_letters {
                effect.count_discard(dead_letter.turn);
            }
            effect.key_held = answer.key_held;
            return Ok((effect, answer.more));
        }
        let request = RedriveDeadLettersRequest {
            interface,
            filter,
            limit,
            dry_run,
            repeat_later: self.order.repeat_later,
            out_of_order: self.order.out_of_order,
        };
        let answer = admin.redrive_dead_letters(request).await?;
        stages.retain(|stage| !answer.stages.contains(stage));
        stages.extend(answer.stages);
        for redrive in &answer.redrives {
            effect.count_redrive(redrive.in_place, redrive.overtaken_by_key);
            if redrive.is_order_unknown {
                effect.unknown_order += 1;
            }
        }
        effect.key_held = answer.key_held;
        Ok((effect, answer.more))
    }
}

/// Narrows a filter to the dead letters that the plan counted. The time bound excludes a message that is redriven in
/// place and fails again under the same sequence.
fn bounded(filter: &DeadLetterFilter, target: &InterfaceDeadLetters) -> DeadLetterFilter {
    DeadLetterFilter {
        through_sequence: target.through_sequence,
        failed_before_ms: target.last_failed_at_ms + 1,
        ..filter.clone()
    }
}

impl Effect {
    /// Counts one redrive. `overtaken_by_key` is the number of later messages with the same key that are delivered
    /// before the redriven message.
    fn count_redrive(&mut self, in_place: bool, overtaken_by_key: u64) {
        self.changed += 1;
        if in_place {
            self.in_place += 1;
        }
        if !in_place {
            self.at_tail += 1;
        }
        if overtaken_by_key > 0 {
            self.overtaken_by_key += 1;
        }
    }

    /// Counts one discard. `turn` is the dead letter's turn, which is nonzero only while the message is unreleased and
    /// may be blocking the interface.
    pub fn count_discard(&mut self, turn: u32) {
        self.changed += 1;
        if turn != 0 {
            self.unblocks += 1;
        }
    }

    /// Returns one sentence for each effect on message order, and for each reason why dead letters were skipped.
    /// `messages` formats a count of messages.
    pub fn lines(&self, messages: fn(u64) -> String) -> Vec<String> {
        let parts = [
            (self.in_place, "In place, keeping the order"),
            (self.at_tail, "At the tail, behind later messages"),
            (
                self.overtaken_by_key,
                "Out of order, after later messages with the same key",
            ),
            (
                self.unblocks,
                "Unreleased, so an interface that they hold continues without them",
            ),
            (
                self.unknown_order,
                "Perhaps out of order, which is unknown because later records have expired",
            ),
            (self.key_held, "Left out because their key is held"),
            (
                self.unavailable,
                "Left out because they are already being redriven, or resolved",
            ),
        ];
        let parts = parts.into_iter().filter(|(count, _)| *count > 0);
        parts
            .map(|(count, text)| format!("{text}: {}.", messages(count)))
            .collect()
    }

    fn add(&mut self, other: Self) {
        self.examined += other.examined;
        self.changed += other.changed;
        self.in_place += other.in_place;
        self.at_tail += other.at_tail;
        self.overtaken_by_key += other.overtaken_by_key;
        self.unknown_order += other.unknown_order;
        self.unblocks += other.unblocks;
        self.key_held += other.key_held;
        self.unavailable += other.unavailable;
    }
}
