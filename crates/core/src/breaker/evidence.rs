//! The two conditions under which a breaker is open: nothing passes (`since_acceptance`), or too little passes
//! (`listed`).
//!
//! An *acceptance* is a success that disproves a failure, which requires a try that began after the failure. For
//! example, message 7 is assigned at log index 100, the service breaks, and 8 fails at index 101. The `complete` for 7
//! at index 102 says nothing about the time after the service broke.

use super::TriedMessage;
use crate::ids::InterfaceId;
use crate::limits::{BAD_HEADS_MAX, BREAKER_FAILURES_MAX};
use crate::rules::Rules;
use serde::{Deserialize, Serialize};

const EVIDENCE_MAX: usize = BREAKER_FAILURES_MAX as usize;

/// The evidence of an outage: messages that got a `retry` or `reject`. Both lists are oldest first, and pair each
/// message with the log index of that report.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OutageEvidence {
    /// The first 20 distinct messages that have failed since the last acceptance, a success in a try that began after
    /// the failures.
    since_acceptance: Vec<(TriedMessage, u64)>,
    /// The last 20 messages that got their first `retry` or `reject`, minus those that later successes have removed.
    listed: Vec<(TriedMessage, u64)>,
}

impl OutageEvidence {
    /// Returns true if the breaker is open for an interface whose `breaker_failures` setting is `failures`.
    pub(crate) fn is_open(&self, rules: &dyn Rules, failures: usize) -> bool {
        self.since_acceptance.len() >= failures
            || rules.has_too_few_passes(self.listed.len(), failures)
    }

    /// Returns true if so few messages have failed that all of them may be bad.
    pub(crate) fn has_few_failures(&self) -> bool {
        self.since_acceptance.len().max(self.listed.len()) <= BAD_HEADS_MAX
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.since_acceptance.is_empty() && self.listed.is_empty()
    }

    pub(crate) fn has(&self, message: TriedMessage) -> bool {
        let mut all = self.since_acceptance.iter().chain(&self.listed);
        all.any(|(failed, _)| *failed == message)
    }

    /// Records a `retry` or `reject` at the log index `index`. `is_first` is true if this is the message's first
    /// failure at the dependency.
    pub(crate) fn add(&mut self, message: TriedMessage, is_first: bool, index: u64) {
        if self.since_acceptance.len() < EVIDENCE_MAX
            && self
                .since_acceptance
                .iter()
                .all(|(failed, _)| *failed != message)
        {
            self.since_acceptance.push((message, index));
        }
        if is_first {
            if self.listed.len() == EVIDENCE_MAX {
                self.listed.remove(0);
            }
            self.listed.push((message, index));
        }
    }

    /// Removes evidence of an outage because `messages` messages have succeeded, in tries that began when the log was
    /// applied through `began_index`.
    ///
    /// Each passed message removes all `listed` entries of the oldest listed interface. One success therefore cancels a
    /// burst of bad messages from one sender, while an outage that fails 70% of the messages of many interfaces adds
    /// entries faster than they are removed.
    pub(crate) fn accept(&mut self, messages: u64, began_index: u64) {
        let disproves = |(_, index): &(TriedMessage, u64)| *index <= began_index;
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

    /// Removes all failures of the interface `bad` from the evidence, because an operator has declared its messages
    /// bad.
    pub(crate) fn dismiss(&mut self, bad: InterfaceId) {
        for list in [&mut self.since_acceptance, &mut self.listed] {
            list.retain(|((interface, _), _)| *interface != bad);
        }
    }
}
