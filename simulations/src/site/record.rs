//! The record of what the site's workers and consumers did and observed. Times are in simulated milliseconds.

use super::plan::{Symptom, name_of};
use ordo_client::Position;
use std::collections::{BTreeMap, BTreeSet};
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
    /// Whether the receiver got the message ahead of an earlier one that it had not accepted and that had not failed.
    pub is_ahead: bool,
}

pub struct SiteMessage {
    pub interface: usize,
    pub sequence: u64,
    pub kind: SiteMessageKind,
    pub sent_ms: u64,
    pub tries: Vec<Try>,
    /// Whether the receiver has accepted the message.
    pub is_filed: bool,
    /// Whether the consumer reported a failure although the receiver had stored the message. The cluster takes that for a
    /// refusal, so the message may be both filed and a dead letter.
    pub has_lost_commit: bool,
    /// The time at which the destination's checkpoint passed the message.
    pub done_ms: Option<u64>,
    /// The number of attempts in the message's dead letter, or `None` if there is no dead letter.
    pub failed_after: Option<u32>,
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
            has_lost_commit: false,
            done_ms: None,
            failed_after: None,
        }
    }

    pub fn is_bad(&self) -> bool {
        matches!(self.kind, SiteMessageKind::LoneBad | SiteMessageKind::Bad)
    }

    pub fn is_valid(&self) -> bool {
        matches!(self.kind, SiteMessageKind::Valid | SiteMessageKind::Cached)
    }

    /// Returns the tries in which the message passed the dependency.
    pub fn passes(&self) -> impl Iterator<Item = &Try> {
        let tries = self.tries.iter();
        tries.filter(|tried| tried.symptom.is_none() && self.kind != SiteMessageKind::Unwanted)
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
    /// The times at which a try ended its program.
    pub crashes: Vec<u64>,
    /// The hosts whose programs are about to crash.
    pub crashing: BTreeSet<&'static str>,
    /// Whether a try of a look-ahead has just begun.
    pub is_looking_ahead: bool,
    /// The positions that the receiver has stored, by interface name.
    pub positions: BTreeMap<String, Position>,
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

    /// Returns any valid message that was sent at or before `sent_ms` and has not finished. Other messages may wait
    /// until a valid one follows them.
    pub fn unfinished(&self, sent_ms: u64) -> Option<&SiteMessage> {
        self.messages().find(|message| {
            message.is_valid() && message.sent_ms <= sent_ms && message.done_ms.is_none()
        })
    }

    /// Returns the messages that precede `message` on its interface.
    pub fn earlier(&self, message: &SiteMessage) -> &[SiteMessage] {
        &self.interfaces[message.interface][..message.sequence as usize - 1]
    }

    /// Returns the messages that follow `message` on its interface.
    pub fn later(&self, message: &SiteMessage) -> &[SiteMessage] {
        &self.interfaces[message.interface][message.sequence as usize..]
    }

    /// Returns the times of all elections, restarts and crashes.
    fn faults(&self) -> impl Iterator<Item = &u64> {
        self.elections
            .iter()
            .chain(&self.restarts)
            .chain(&self.crashes)
    }

    /// Returns the periods in which a fault may delay messages and lose outcomes, in order and without overlaps.
    fn disturbances(&self) -> impl Iterator<Item = Range<u64>> {
        let faults: BTreeSet<u64> = self.faults().copied().collect();
        faults.into_iter().scan(0, |end_ms, at_ms| {
            let start_ms = (at_ms - COMMIT_MS).max(*end_ms);
            *end_ms = at_ms + DISTURBED_MS;
            Some(start_ms..*end_ms)
        })
    }

    pub fn is_calm(&self, from_ms: u64, to_ms: u64) -> bool {
        self.disturbances()
            .all(|period| to_ms < period.start || period.end <= from_ms)
    }

    /// Returns the time from `from_ms` to `to_ms`, minus the periods that faults disturbed.
    pub fn calm_ms(&self, from_ms: u64, to_ms: u64) -> u64 {
        let overlap = |it: Range<u64>| it.end.min(to_ms).saturating_sub(it.start.max(from_ms));
        to_ms.saturating_sub(from_ms + self.disturbances().map(overlap).sum::<u64>())
    }

    /// Returns true if a fault may have prevented the try's outcome from reaching the cluster.
    pub fn may_be_lost(&self, tried: &Try) -> bool {
        self.faults()
            .any(|at_ms| at_ms.abs_diff(tried.at_ms) <= COMMIT_MS)
    }
}
