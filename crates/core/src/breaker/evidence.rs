//! The two rules by which a breaker is open: nothing passes, or little passes.
//!
//! Only a try that began after a failure can disprove it. For example, 7 is assigned at log index 100, the service
//! breaks, and 8 fails at index 101. The `complete` for 7 at index 102 says nothing about the time after the break.

use super::TriedMessage;
use crate::ids::InterfaceId;
use crate::limits::BREAKER_FAILURES_MAX;
use crate::rules::Rules;
use serde::{Deserialize, Serialize};

const KEPT: usize = BREAKER_FAILURES_MAX as usize;

/// Messages that have had `retry` or `reject`, oldest first, each with the log index of that report.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Evidence {
    /// The first 20 different messages since the last acceptance.
    since_acceptance: Vec<(TriedMessage, u64)>,
    /// The last 20 messages that have had their first such report, less those that acceptances have struck out.
    listed: Vec<(TriedMessage, u64)>,
}

impl Evidence {
    /// True if the breaker is open for an interface with this `breaker_failures`.
    pub(crate) fn is_open(&self, rules: &dyn Rules, failures: usize) -> bool {
        self.since_acceptance.len() >= failures || rules.little_passes(self.listed.len(), failures)
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.since_acceptance.is_empty() && self.listed.is_empty()
    }

    pub(crate) fn has(&self, message: TriedMessage) -> bool {
        let mut all = self.since_acceptance.iter().chain(&self.listed);
        all.any(|(failed, _)| *failed == message)
    }

    /// Counts a `retry` or `reject`.
    pub(crate) fn add(&mut self, message: TriedMessage, is_first: bool, index: u64) {
        if self.since_acceptance.len() < KEPT
            && self
                .since_acceptance
                .iter()
                .all(|(failed, _)| *failed != message)
        {
            self.since_acceptance.push((message, index));
        }
        if is_first {
            if self.listed.len() == KEPT {
                self.listed.remove(0);
            }
            self.listed.push((message, index));
        }
    }

    /// Counts messages that have passed, in tries that began once the log was applied through `began_index`.
    ///
    /// Each strikes out all entries of one interface. A burst of bad messages from one sender therefore ends with one
    /// acceptance, while an outage that fails 70% of the messages of many interfaces adds entries faster than they go.
    pub(crate) fn accept(&mut self, rules: &dyn Rules, messages: u64, began_index: u64) {
        let disproves = |(_, index): &(TriedMessage, u64)| rules.is_acceptance(*index, began_index);
        if self.since_acceptance.first().is_some_and(disproves) {
            self.since_acceptance.clear();
        }
        for _ in 0..messages {
            let Some(((oldest, _), _)) = self.listed.first().copied().filter(disproves) else {
                return;
            };
            self.listed
                .retain(|((interface, _), _)| *interface != oldest);
        }
    }

    /// Removes the messages of an interface, which an operator has declared bad.
    pub(crate) fn dismiss(&mut self, bad: InterfaceId) {
        for list in [&mut self.since_acceptance, &mut self.listed] {
            list.retain(|((interface, _), _)| *interface != bad);
        }
    }
}
