//! What the site's programs did and saw. Times are simulated milliseconds.

use super::plan::{Symptom, name_of};
use std::fmt;
use std::ops::Range;

/// Time in which a report or an answer is committed, unless a fault loses it.
pub const COMMIT_MS: u64 = 300;
/// Time after an election or a consumer's crash in which the clients are back at work.
pub const DISTURBED_MS: u64 = 15_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Valid,
    /// It is valid, and passes in a partial outage.
    Cached,
    /// Its stage filters it, without the help of what is broken.
    Unwanted,
    /// It never passes, and comes while its dependency has no other trouble.
    LoneBad,
    /// It never passes, and comes in a burst or during an outage.
    Bad,
    /// It is always rejected, and the rejection is final.
    Invalid,
}

/// One call of a handler at the dependency.
#[derive(Clone, Copy, Debug)]
pub struct Try {
    pub at_ms: u64,
    /// `None` if the message passed or was filtered.
    pub symptom: Option<Symptom>,
    /// The pause that the program asked for.
    pub after_ms: u64,
    pub worker: usize,
    /// The delivery said that the message may have arrived before.
    pub is_marked: bool,
}

pub struct Message {
    pub interface: usize,
    pub sequence: u64,
    pub kind: Kind,
    pub sent_ms: u64,
    pub tries: Vec<Try>,
    /// The receiver has taken it.
    pub is_filed: bool,
    /// When the destination's checkpoint passed it.
    pub done_ms: Option<u64>,
    /// The attempts in its dead letter, if it has one.
    pub failed_after: Option<u32>,
    /// The status lists it among the failures of a dependency.
    pub is_listed: bool,
}

impl Message {
    pub(super) fn new(interface: usize, sequence: u64, kind: Kind, sent_ms: u64) -> Self {
        Self {
            interface,
            sequence,
            kind,
            sent_ms,
            tries: Vec::new(),
            is_filed: false,
            done_ms: None,
            failed_after: None,
            is_listed: false,
        }
    }

    pub fn is_bad(&self) -> bool {
        matches!(self.kind, Kind::LoneBad | Kind::Bad)
    }

    /// Each try but the last, with the one that followed it.
    pub fn reruns(&self) -> impl Iterator<Item = (&Try, &Try)> {
        self.tries.iter().zip(self.tries.iter().skip(1))
    }
}

impl fmt::Debug for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let tries: Vec<u64> = self.tries.iter().map(|tried| tried.at_ms).collect();
        write!(
            f,
            "{} #{} ({:?}, sent at {}, tried at {tries:?})",
            name_of(self.interface),
            self.sequence,
            self.kind,
            self.sent_ms
        )
    }
}

#[derive(Default)]
pub struct Record {
    /// The messages of each interface, from sequence 1 on.
    pub interfaces: Vec<Vec<Message>>,
    pub has_interfaces: bool,
    /// A try that begins within one of these finds the dependency broken.
    pub outages: Vec<Range<u64>>,
    pub elections: Vec<u64>,
    pub restarts: Vec<u64>,
    /// When an operator said that the messages of a burst are really bad.
    pub bypassed_ms: Option<u64>,
}

impl Record {
    pub(super) fn new(interfaces: usize) -> Self {
        Self {
            interfaces: (0..interfaces).map(|_| Vec::new()).collect(),
            ..Self::default()
        }
    }

    pub fn messages(&self) -> impl Iterator<Item = &Message> {
        self.interfaces.iter().flatten()
    }

    pub(super) fn message(&mut self, interface: usize, sequence: u64) -> &mut Message {
        &mut self.interfaces[interface][sequence as usize - 1]
    }

    /// A message that was sent by `sent_ms` and is not done.
    pub fn unfinished(&self, sent_ms: u64) -> Option<&Message> {
        self.messages()
            .find(|message| message.sent_ms <= sent_ms && message.done_ms.is_none())
    }

    /// The periods in which a fault may delay messages and lose outcomes. They do not overlap.
    fn disturbances(&self) -> impl Iterator<Item = Range<u64>> {
        let faults = self.elections.iter().chain(&self.restarts);
        faults.map(|at_ms| at_ms - COMMIT_MS..at_ms + DISTURBED_MS)
    }

    pub fn is_calm(&self, from_ms: u64, to_ms: u64) -> bool {
        self.disturbances()
            .all(|period| to_ms < period.start || period.end <= from_ms)
    }

    /// The time between two moments, without disturbances.
    pub fn calm_ms(&self, from_ms: u64, to_ms: u64) -> u64 {
        let overlap = |it: Range<u64>| it.end.min(to_ms).saturating_sub(it.start.max(from_ms));
        to_ms.saturating_sub(from_ms + self.disturbances().map(overlap).sum::<u64>())
    }

    /// Returns true if a fault may have kept the outcome of a try from the cluster.
    pub fn may_be_lost(&self, tried: &Try) -> bool {
        let mut faults = self.elections.iter().chain(&self.restarts);
        faults.any(|at_ms| at_ms.abs_diff(tried.at_ms) <= COMMIT_MS)
    }
}
