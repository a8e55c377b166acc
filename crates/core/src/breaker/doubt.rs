//! Decides whether a repeated failure indicates an outage, or only shows again that the message is bad.
//!
//! An excused failure is *in doubt*: the dependency may be down, or the message may be bad. Later outcomes settle the
//! question.
//!
//! - If an excused message passes, the failure was not the message's fault, so there was an outage. Every message that
//!   was excused until then stays in doubt, and its next failure is evidence of a relapse.
//! - If enough other messages pass first, the failures are *cleared*: the dependency works, so further failures of the
//!   same messages are not evidence of an outage. Without this rule, the retries of a batch's bad messages would open
//!   the breaker after the last valid message has passed, and nothing would close it.
//!
//! For example, 1,000 messages are assigned at once. Ten fail immediately and open the breaker. The other 990 pass,
//! which clears the ten failures, so those messages use up their attempts. If 800 had failed, the other 200 could have
//! been in flight before an outage began, and would clear nothing.
//!
//! Bad messages that take longer to fail than valid ones take to pass are the last of their batch, so nothing passes
//! after them. Their failures are cleared at the next try if they were *overtaken*, which means that most of the
//! messages behind them had passed.

use crate::ids::ClusterTime;
use crate::rules::Rules;
use serde::{Deserialize, Serialize};

/// Number of messages that must succeed, per failure, before the failures are attributed to bad messages rather than an
/// outage. A success counts even if its try began before the failures.
const PASSES_PER_FAILURE: u64 = 2;
/// Minimum number of passed messages needed to attribute any failure to a bad message rather than an outage. The
/// minimum makes it unlikely that the tries in flight at the start of an outage are enough.
const PASSES_MIN: u64 = 10;
/// Number of consecutive successes, in tries that began after the first failure, after which any number of failures are
/// attributed to bad messages rather than an outage. If 30% of messages pass during an outage, the chance of such a
/// streak is 3 in 10^11.
const CLEARING_STREAK: u64 = 20;

/// Maximum number of messages behind a failed one that are examined to decide whether they overtook it.
pub(crate) const BEHIND_MAX: usize = 20;

/// How far later messages overtook a failed message in a stage. `behind` is the number of later messages examined on
/// the same interface, and `passed` is how many of them passed the stage during the failed try.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OvertakeCounts {
    pub(crate) behind: u64,
    pub(crate) passed: u64,
}

impl OvertakeCounts {
    /// Returns true if, of the examined messages behind a failed one, at least four fifths (and at least one) passed
    /// during the failed try.
    pub(crate) const fn is_overtaken(self) -> bool {
        self.passed > 0 && 5 * self.passed >= 4 * self.behind
    }
}

/// The result of a message's earlier tries in the same stage or at the same destination.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EarlierTries {
    /// No earlier try has failed.
    None,
    /// Every earlier failure was excused by the breaker, most recently at this time.
    Excused(ClusterTime),
    /// At least one earlier failure counted as an attempt.
    Counted,
}

/// Tracks the failures at one dependency for which it is not yet known whether an outage or bad messages caused them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FailureDiagnosis {
    /// When the last proven outage ended, which is when an excused message passed.
    outage_ended_at: ClusterTime,
    /// When failures were last attributed to bad messages rather than an outage. `None` if that has not happened since
    /// the last proven outage.
    cleared_at: Option<ClusterTime>,
    tally: OutcomeTally,
}

/// Counts of the outcomes at a dependency since the first failure whose cause is still unknown.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct OutcomeTally {
    /// The log index of the first failure in this tally.
    first_index: u64,
    failed: u64,
    passed: u64,
    /// The number of messages that have passed since the last failure was added to this tally. Only tries that began
    /// after `first_index` count.
    streak: u64,
    has_excused: bool,
    /// The sum, over all counted failures, of how many later messages were examined and how many of them passed during
    /// the failed try.
    overtaking: OvertakeCounts,
    /// The number of counted failures where at least one later message passed the stage during the failed try.
    overtaken: u64,
}

impl FailureDiagnosis {
    /// Counts a failed try, reported at the log index `index`. Returns true if the failure is evidence of an outage,
    /// and false if the message has already used an attempt or an earlier failure of the message was attributed to the
    /// message itself.
    pub(crate) fn count_failure(
        &mut self,
        earlier: EarlierTries,
        overtaking: OvertakeCounts,
        index: u64,
    ) -> bool {
        match earlier {
            EarlierTries::Counted => return false,
            EarlierTries::Excused(at) if at >= self.outage_ended_at => {
                return self.cleared_at.is_none_or(|cleared_at| at > cleared_at);
            }
            EarlierTries::Excused(_) | EarlierTries::None => {}
        }
        if self.tally.failed == 0 {
            self.tally = OutcomeTally {
                first_index: index,
                ..OutcomeTally::default()
            };
        }
        self.tally.failed += 1;
        self.tally.streak = 0;
        self.tally.overtaking.behind += overtaking.behind;
        self.tally.overtaking.passed += overtaking.passed;
        if overtaking.passed > 0 {
            self.tally.overtaken += 1;
        }
        true
    }

    pub(crate) const fn has_failures(&self) -> bool {
        self.tally.failed > 0
    }

    pub(crate) const fn note_excuse(&mut self) {
        self.tally.has_excused = true;
    }

    /// Resets the counts of failed and passed messages unless one of the counted failures was excused. Called when
    /// successful tries have disproved all evidence of an outage.
    pub(crate) fn drop_unless_excused(&mut self) {
        if !self.tally.has_excused {
            self.tally = OutcomeTally::default();
        }
    }

    /// Records that a message last excused at `excused_at` has now passed. Returns true if that proves a new outage. A
    /// failure that was excused before the end of the last proven outage proves nothing new.
    pub(crate) fn prove_outage(&mut self, excused_at: ClusterTime, now: ClusterTime) -> bool {
        let is_new = excused_at >= self.outage_ended_at;
        if is_new {
            *self = Self {
                outage_ended_at: now,
                ..Self::default()
            };
        }
        is_new
    }

    /// Counts `messages` that have passed, in tries that began at the log index `began_index`. Returns true if enough
    /// have now passed to attribute the failures to bad messages rather than an outage.
    pub(crate) fn count_passes(
        &mut self,
        rules: &dyn Rules,
        messages: u64,
        began_index: u64,
        now: ClusterTime,
    ) -> bool {
        let tally = &mut self.tally;
        tally.passed += messages;
        if tally.first_index <= began_index {
            tally.streak += messages;
        }
        let needed = PASSES_MIN.max(PASSES_PER_FAILURE * tally.failed);
        let have_passed = tally.passed >= needed || tally.streak >= CLEARING_STREAK;
        self.clear_if(rules.clears_failures(have_passed), now)
    }

    /// Clears the excused failures (attributes them to bad messages) if later messages overtook them, which shows that
    /// the dependency was working. More than half of the failures must have been overtaken, and in total at least
    /// `PASSES_MIN` and four fifths of the later messages must have passed. Returns true if the failures were cleared.
    pub(crate) fn clear_overtaken(&mut self, rules: &dyn Rules, now: ClusterTime) -> bool {
        let are_overtaken = self.tally.has_excused
            && 2 * self.tally.overtaken > self.tally.failed
            && self.tally.overtaking.passed >= PASSES_MIN
            && self.tally.overtaking.is_overtaken();
        self.clear_if(rules.clears_failures(are_overtaken), now)
    }

    fn clear_if(&mut self, clears: bool, now: ClusterTime) -> bool {
        if clears {
            self.cleared_at = Some(now);
            self.tally = OutcomeTally::default();
        }
        clears
    }

    /// Returns true if failures have been cleared (attributed to bad messages) since the last proven outage, and no new
    /// failure has been excused after that.
    pub(crate) const fn is_cleared(&self) -> bool {
        self.cleared_at.is_some() && !self.tally.has_excused
    }
}
