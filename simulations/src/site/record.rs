//! The record of what the site's workers and consumers did and observed. Times are in simulated milliseconds.

use super::plan::{Symptom, name_of};
use std::fmt;
use std::ops::Range;

/// The time within which a report or an answer is committed, unless a fault loses it.
pub const COMMIT_MS: u64 = 300;
/// The time within which clients resume work after an election or a consumer's crash.
pub const DISTURBED_MS: u64 = 15_000;

/// Determines how the simulated stage or receiver treats a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SiteMessageKind {
    Valid,
    /// A valid message that succeeds even during a partial outage.
    Cached,
    /// A message that the stage filters out without using the broken dependency.
    Unwanted,
    /// A message that always fails, sent while the dependency is otherwise healthy.
    LoneBad,
    /// A message that always fails, sent in a burst or batch, or during an outage.
    Bad,
    /// A message that is always rejected, with a final rejection.
    Invalid,
}

/// One attempt by a worker or consumer to pass a message to the dependency.
#[derive(Clone, Copy, Debug)]
pub struct Try {
    pub at_ms: u64,
    /// How the try failed, or `None` if the message succeeded or was filtered.
    pub symptom: Option<Symptom>,
    /// The pause that the worker or consumer asked for.
    pub after_ms: u64,
    pub worker: usize,
    /// Whether the delivery was marked as a possible repeat.
    pub is_marked: bool,
}

pub struct SiteMessage {
    pub interface: usize,
    pub sequence: u64,
    pub kind: SiteMessageKind,
    pub sent_ms: u64,
    pub tries: Vec<Try>,
    /// Whether the receiver has accepted the message.
    pub is_filed: bool,
    /// The time at which the destination's checkpoint passed the message.
    pub done_ms: Option<u64>,
    /// The number of attempts in the message's dead letter, or `None` if there is no dead letter.
    pub failed_after: Option<u32>,
    /// Whether the cluster's status lists the message among the failures of a stage or receiver.
    pub is_listed: bool,
}

impl SiteMessage {
    pub(super) fn new(
        interface: usize,
        sequence: u64,
        kind: SiteMessageKind,
        sent_ms: u64,
    ) -> Self {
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
        matches!(self.kind, SiteMessageKind::LoneBad | SiteMessageKind::Bad)
    }

    /// Returns each pair of consecutive tries.
    pub fn reruns(&self) -> impl Iterator<Item = (&Try, &Try)> {
        self.tries.iter().zip(self.tries.iter().skip(1))
    }
}

impl fmt::Debug for SiteMessage {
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
pub struct SiteRecord {
    /// The messages of each interface, indexed by interface and then by sequence − 1.
    pub interfaces: Vec<Vec<SiteMessage>>,
    pub has_interfaces: bool,
    /// The periods of outage. A try that begins in one of them finds the dependency broken.
    pub outages: Vec<Range<u64>>,
    pub elections: Vec<u64>,
    pub restarts: Vec<u64>,
    /// The time at which the operator bypassed the circuit breaker for a burst of bad messages.
    pub bypassed_ms: Option<u64>,
}

impl SiteRecord {
    pub(super) fn new(interfaces: usize) -> Self {
        Self {
            interfaces: (0..interfaces).map(|_| Vec::new()).collect(),
            ..Self::default()
        }
    }

    pub fn messages(&self) -> impl Iterator<Item = &SiteMessage> {
        self.interfaces.iter().flatten()
    }

    pub(super) fn message(&mut self, interface: usize, sequence: u64) -> &mut SiteMessage {
        &mut self.interfaces[interface][sequence as usize - 1]
    }

    /// Returns any message that was sent at or before `sent_ms` and has not finished.
    pub fn unfinished(&self, sent_ms: u64) -> Option<&SiteMessage> {
        self.messages()
            .find(|message| message.sent_ms <= sent_ms && message.done_ms.is_none())
    }

    /// Returns the periods in which an election or a restart may delay messages and lose outcomes. The periods do not
    /// overlap.
    fn disturbances(&self) -> impl Iterator<Item = Range<u64>> {
        let faults = self.elections.iter().chain(&self.restarts);
        faults.map(|at_ms| at_ms - COMMIT_MS..at_ms + DISTURBED_MS)
    }

    pub fn is_calm(&self, from_ms: u64, to_ms: u64) -> bool {
        self.disturbances()
            .all(|period| to_ms < period.start || period.end <= from_ms)
    }

    /// Returns the time from `from_ms` to `to_ms`, minus the periods that elections or restarts disturbed.
    pub fn calm_ms(&self, from_ms: u64, to_ms: u64) -> u64 {
        let overlap = |it: Range<u64>| it.end.min(to_ms).saturating_sub(it.start.max(from_ms));
        to_ms.saturating_sub(from_ms + self.disturbances().map(overlap).sum::<u64>())
    }

    /// Returns true if an election or a restart may have prevented the try's outcome from reaching the cluster.
    pub fn may_be_lost(&self, tried: &Try) -> bool {
        let mut faults = self.elections.iter().chain(&self.restarts);
        faults.any(|at_ms| at_ms.abs_diff(tried.at_ms) <= COMMIT_MS)
    }
}
