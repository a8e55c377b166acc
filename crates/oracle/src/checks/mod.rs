//! The checks that every history must pass. There is one module per check, with a `SENTENCE` that states the rule and
//! cites the guarantee.
//!
//! A call whose outcome is unknown may have taken effect at any time after it began, or never, and the checks allow for
//! all of these cases. They therefore report only behavior that no correct cluster could have shown.

mod accounts_add_up;
mod actions_leave_a_row;
mod answers_are_fenced;
mod blocks_have_no_strangers;
mod cancelled_is_not_delivered;
mod checkpoints_are_earned;
mod deferred_work_goes_on;
mod edits_stay_in_their_place;
mod effects_happen_once;
mod endings_agree;
mod epochs_only_grow;
mod every_call_in_its_time;
mod everything_ends;
mod failures_were_reported;
mod holds_end_by_a_decision;
mod id_has_one_payload;
mod id_has_one_sequence;
mod keys_keep_their_order;
mod late_rejections_stay_open;
mod late_reports_change_nothing;
mod no_gaps;
mod nothing_is_invented;
mod nothing_unlawful;
mod numbers_are_dense;
mod one_decision_counts;
mod one_outcome;
mod orders_are_whole;
mod origin_and_key_agree;
mod originals_begin_again;
mod outages_cost_no_attempt;
mod overtaking_is_reported;
mod producer_order;
mod reads_are_fresh;
mod reads_make_sense;
mod refusals_hold_their_key;
mod refused_leaves_nothing;
mod repeats_are_marked;
mod sequence_has_one_message;
mod skips_have_causes;
mod stage_has_one_payload;
mod strictly_next;
mod watch_leaves_nothing_out;
mod watch_tells_what_happened;
mod what_is_done_stays_done;

use std::fmt;

use crate::history::{EventBody, History};
use crate::interface_history::{InterfaceHistory, index};
use crate::name::Name;

/// Whether a history covers a run to its end. Some checks apply only to complete runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Completeness {
    /// The history ends at an arbitrary point, so work may be unfinished and unobserved effects may still occur.
    Cut,
    /// All faults were healed, all work had time to finish, and the final state was recorded.
    Healed,
}

/// A named rule that is checked against the history of each interface.
#[derive(Clone, Copy)]
pub struct Check {
    /// Name of the check, which is also the name of its module.
    pub name: &'static str,
    /// The rule as a sentence, with the numbers of the guarantees that it tests.
    pub sentence: &'static str,
    /// True if the check applies only to runs that were healed and drained.
    pub healed_only: bool,
    run: fn(&InterfaceHistory<'_>) -> Result<(), Counterexample>,
}

impl fmt::Debug for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Check")
            .field("name", &self.name)
            .field("sentence", &self.sentence)
            .finish_non_exhaustive()
    }
}

/// A failed check's description of what it observed, with the indexes of the history events that prove it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Counterexample {
    text: String,
    events: Vec<usize>,
}

impl Counterexample {
    fn new(text: impl Into<String>, events: impl IntoIterator<Item = usize>) -> Self {
        Self {
            text: text.into(),
            events: events.into_iter().collect(),
        }
    }
}

/// Returns early with a `Counterexample` unless the condition holds. The arguments are the condition, the relevant
/// event indexes in brackets, and a format string.
macro_rules! ensure {
    ($holds:expr, [$($at:expr),* $(,)?], $($text:tt)+) => {
        if !$holds {
            return Err($crate::checks::Counterexample::new(format!($($text)+), [$($at),*]));
        }
    };
}
use ensure;

macro_rules! checks {
    ($($module:ident),* $(,)?) => {
        &[$(Check {
            name: stringify!($module),
            sentence: $module::SENTENCE,
            healed_only: $module::HEALED_ONLY,
            run: $module::check,
        }),*]
    };
}

/// All checks, in the order in which they run.
pub const ALL: &[Check] = checks![
    origin_and_key_agree,
    orders_are_whole,
    edits_stay_in_their_place,
    cancelled_is_not_delivered,
    sequence_has_one_message,
    no_gaps,
    id_has_one_sequence,
    id_has_one_payload,
    refused_leaves_nothing,
    producer_order,
    numbers_are_dense,
    every_call_in_its_time,
    nothing_is_invented,
    stage_has_one_payload,
    late_reports_change_nothing,
    outages_cost_no_attempt,
    deferred_work_goes_on,
    one_decision_counts,
    blocks_have_no_strangers,
    keys_keep_their_order,
    overtaking_is_reported,
    refusals_hold_their_key,
    holds_end_by_a_decision,
    strictly_next,
    what_is_done_stays_done,
    epochs_only_grow,
    answers_are_fenced,
    one_outcome,
    skips_have_causes,
    failures_were_reported,
    checkpoints_are_earned,
    effects_happen_once,
    repeats_are_marked,
    reads_make_sense,
    reads_are_fresh,
    nothing_unlawful,
    endings_agree,
    originals_begin_again,
    late_rejections_stay_open,
    actions_leave_a_row,
    watch_leaves_nothing_out,
    watch_tells_what_happened,
    accounts_add_up,
    everything_ends,
];

/// The check name that is reported for a malformed history, on which no check can run.
pub const UNREADABLE: &str = "history";

/// A violation of a guarantee that a check found in a history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GuaranteeViolation {
    /// Name of the check that failed.
    pub check: &'static str,
    /// The rule that was broken.
    pub sentence: &'static str,
    /// The interface on which the check failed; `None` if the history itself is malformed.
    pub interface: Option<Name>,
    /// A description of what the check observed.
    pub seen: String,
    /// Indexes of the history events that prove the violation.
    pub events: Vec<usize>,
}

impl fmt::Display for GuaranteeViolation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.check, self.sentence)?;
        match &self.interface {
            Some(interface) => write!(f, "\n  seen on {interface}: {}", self.seen),
            None => write!(f, "\n  seen: {}", self.seen),
        }
    }
}

impl GuaranteeViolation {
    /// Formats the violation as human-readable text, followed by its events and by up to `around` injected faults that
    /// precede the last of those events.
    #[must_use]
    pub fn show(&self, history: &History, around: usize) -> String {
        let last = self.events.iter().max().copied().unwrap_or_default();
        let is_fault = |at: &usize| matches!(history.events[*at].body, EventBody::Fault { .. });
        let through = last.min(history.events.len().saturating_sub(1));
        let mut shown: Vec<_> = (0..=through)
            .rev()
            .filter(|at| history.events.get(*at).is_some() && is_fault(at))
            .take(around)
            .chain(self.events.iter().copied())
            .collect();
        shown.sort_unstable();
        shown.dedup();
        let mut text = self.to_string();
        for at in shown {
            if let Some(event) = history.events.get(at) {
                let line = serde_json::to_string(event).unwrap_or_default();
                text.push_str(&format!("\n  {at:>7} {line}"));
            }
        }
        text
    }
}

/// Checks a history. Returns at most one violation per check and interface, in the order of [`ALL`].
#[must_use]
pub fn check(history: &History, completeness: Completeness) -> Vec<GuaranteeViolation> {
    let interfaces = match index(history) {
        Ok(interfaces) => interfaces,
        Err(unreadable) => {
            return vec![GuaranteeViolation {
                check: UNREADABLE,
                sentence: "a history names what it uses, and answers each call once",
                interface: None,
                seen: unreadable.text,
                events: vec![unreadable.at],
            }];
        }
    };
    let due = |check: &&Check| !check.healed_only || completeness == Completeness::Healed;
    let mut violations = Vec::new();
    for check in ALL.iter().filter(due) {
        for (name, interface) in &interfaces {
            if let Err(seen) = (check.run)(interface) {
                violations.push(GuaranteeViolation {
                    check: check.name,
                    sentence: check.sentence,
                    interface: Some(name.clone()),
                    seen: seen.text,
                    events: seen.events,
                });
            }
        }
    }
    violations
}
