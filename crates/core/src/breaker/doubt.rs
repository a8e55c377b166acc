//! Decides whether a repeated failure is a sign of an outage, or only shows again that its message is bad.
//!
//! An excused failure is *in doubt*: the dependency may be down, or the message may be bad. Later outcomes settle that.
//!
//! - If an excused message passes, the failure was not its fault, so there was an outage. Every message that was
//!   excused until then stays in doubt, and its next failure is evidence of a relapse.
//! - If enough other messages pass first, the failures are *cleared*: the dependency works, so their next failures are
//!   no evidence. Without this rule, the retries of the bad messages of a batch would open the breaker after the last
//!   valid message has passed, and nothing would close it.
//!
//! For example, 1,000 messages are assigned at once. Ten fail at once and open the breaker. The other 990 pass, which
//! clears the ten, so they use up their attempts. If 800 had failed, the 200 others could have been under way before an
//! outage, and would clear nothing.
//!
//! Bad messages that take longer to fail than valid ones take to pass are the last of their batch, so nothing passes after
//! them. They are cleared at their next try if they were *overtaken*: most of the messages behind them had passed.

use crate::ids::ClusterTime;
use crate::rules::Rules;
use serde::{Deserialize, Serialize};

/// Passes that clear one failure, whenever their tries began.
const PASSES_PER_FAILURE: u64 = 2;
/// Passes below which nothing is cleared, so that the tries which are under way when an outage begins rarely suffice.
const PASSES_MIN: u64 = 10;
/// Acceptances in a row that clear any number of failures. If 30% pass in an outage, their chance is 3 in 10^11.
const STREAK: u64 = 20;

/// Messages behind a failed one that are examined.
pub(crate) const BEHIND_MAX: usize = 20;

/// The messages behind a failed one on its interface, and how many of them passed the stage during its try.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Overtaking {
    pub(crate) behind: u64,
    pub(crate) passed: u64,
}

impl Overtaking {
    /// True if there are such messages, and four fifths of them have passed.
    pub(crate) const fn is_clear(self) -> bool {
        self.passed > 0 && 5 * self.passed >= 4 * self.behind
    }
}

/// What a message's earlier tries in the same stage or at the same destination have led to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EarlierTries {
    /// No try has failed.
    None,
    /// Every failure was excused, the last one at this time.
    Excused(ClusterTime),
    /// A failure has used an attempt.
    Counted,
}

/// The failures that are in doubt at one dependency.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Doubt {
    /// The end of the last proven outage.
    outage_ended_at: ClusterTime,
    /// The last time since then at which failures were cleared.
    cleared_at: Option<ClusterTime>,
    tally: Tally,
}

/// The outcomes since the first failure that is in doubt.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Tally {
    /// The log index of that failure.
    first_index: u64,
    failed: u64,
    passed: u64,
    /// The acceptances since a message last failed for the first time.
    streak: u64,
    has_excused: bool,
    /// The sum over the failures.
    overtaking: Overtaking,
    /// The failures behind which any message had passed.
    overtaken: u64,
}

impl Doubt {
    /// Counts a failed try. Returns true if it is evidence of an outage.
    pub(crate) fn fail(
        &mut self,
        earlier: EarlierTries,
        overtaking: Overtaking,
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
            self.tally = Tally {
                first_index: index,
                ..Tally::default()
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

    pub(crate) const fn note_excuse(&mut self) {
        self.tally.has_excused = true;
    }

    /// Drops the failures unless one of them was excused. Acceptances have disproved them.
    pub(crate) fn drop_unless_excused(&mut self) {
        if !self.tally.has_excused {
            self.tally = Tally::default();
        }
    }

    /// Notes that a message passes which was last excused at `excused_at`. Returns true if that proves a new outage.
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

    /// Counts messages that have passed. Returns true if they clear the failures.
    pub(crate) fn pass(
        &mut self,
        rules: &dyn Rules,
        messages: u64,
        began_index: u64,
        now: ClusterTime,
    ) -> bool {
        let tally = &mut self.tally;
        tally.passed += messages;
        if rules.is_acceptance(tally.first_index, began_index) {
            tally.streak += messages;
        }
        let needed = PASSES_MIN.max(PASSES_PER_FAILURE * tally.failed);
        let have_passed = tally.passed >= needed || tally.streak >= STREAK;
        self.clear_if(rules.clears_failures(have_passed), now)
    }

    /// Clears excused failures if most of them were overtaken, by four fifths of the messages behind them. Returns true
    /// if it has done so.
    pub(crate) fn clear_overtaken(&mut self, rules: &dyn Rules, now: ClusterTime) -> bool {
        let are_overtaken = self.tally.has_excused
            && 2 * self.tally.overtaken > self.tally.failed
            && self.tally.overtaking.passed >= PASSES_MIN
            && self.tally.overtaking.is_clear();
        self.clear_if(rules.clears_failures(are_overtaken), now)
    }

    fn clear_if(&mut self, clears: bool, now: ClusterTime) -> bool {
        if clears {
            self.cleared_at = Some(now);
            self.tally = Tally::default();
        }
        clears
    }

    /// True if every failure since the last outage has been cleared.
    pub(crate) const fn is_cleared(&self) -> bool {
        self.cleared_at.is_some() && !self.tally.has_excused
    }
}
