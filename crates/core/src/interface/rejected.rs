//! The messages that are kept beyond their retention period because of an open late rejection, from feature level 7 on.
//!
//! Each destination lists its open late rejections. Those lists do not record which origin's body a copy shares, or
//! whether that body was still stored when the rejection arrived. Each such message therefore has its own row.

use super::Interface;
use crate::ids::Sequence;
use std::collections::{BTreeMap, BTreeSet};

/// The messages that have an open late rejection at any destination.
#[derive(Clone, Debug)]
pub struct RejectedMessages {
    /// Maps each rejected message to the origin whose payloads and headers it keeps alive; `None` if those were already
    /// deleted.
    by_sequence: BTreeMap<Sequence, Option<Sequence>>,
    by_origin: BTreeSet<(Sequence, Sequence)>,
}

impl RejectedMessages {
    pub(crate) const fn new() -> Self {
        Self {
            by_sequence: BTreeMap::new(),
            by_origin: BTreeSet::new(),
        }
    }

    /// Iterates in ascending order over the rejected messages' sequences, starting at `from`.
    pub fn iter_from(&self, from: Sequence) -> impl Iterator<Item = Sequence> {
        self.by_sequence
            .range(from..)
            .map(|(sequence, _)| *sequence)
    }

    pub(crate) fn contains(&self, sequence: Sequence) -> bool {
        self.by_sequence.contains_key(&sequence)
    }

    /// Returns true if the rejected message `sequence` is a copy that keeps its origin's payloads and headers alive.
    pub(crate) fn is_copy(&self, sequence: Sequence) -> bool {
        matches!(self.by_sequence.get(&sequence), Some(Some(origin)) if *origin != sequence)
    }

    /// Iterates over the distinct origins whose payloads and headers are kept for late rejections, in ascending order
    /// and starting at `from`.
    pub(crate) fn origins_from(&self, from: Sequence) -> impl Iterator<Item = Sequence> {
        let first_from = move |from| Some(self.by_origin.range((from, Sequence::ZERO)..).next()?.0);
        std::iter::successors(first_from(from), move |origin| first_from(origin.next()))
    }

    pub(crate) fn insert(&mut self, sequence: Sequence, origin: Option<Sequence>) {
        self.by_sequence.insert(sequence, origin);
        self.by_origin
            .extend(origin.map(|origin| (origin, sequence)));
    }

    /// Removes a rejected message, and returns the origin whose payloads and headers the message kept alive, if any.
    pub(crate) fn remove(&mut self, sequence: Sequence) -> Option<Sequence> {
        let origin = self.by_sequence.remove(&sequence)??;
        self.by_origin.remove(&(origin, sequence));
        Some(origin)
    }
}

impl Interface {
    /// Iterates in ascending order over the messages after `after` whose records are kept beyond the retention period:
    /// dead letters and open late rejections. The search index may no longer contain these messages.
    pub fn outlived_after(&self, after: Sequence) -> impl Iterator<Item = Sequence> {
        let next = move |after: &Sequence| {
            let from = Sequence(after.0.checked_add(1)?);
            let dead_letter = self
                .dead_letters
                .iter_from(from)
                .next()
                .map(|summary| summary.sequence);
            let rejected = self.rejected_messages.iter_from(from).next();
            let first = dead_letter.into_iter().chain(rejected).min()?;
            (first <= self.forgotten_through).then_some(first)
        };
        std::iter::successors(next(&after), next)
    }

    /// Returns the sequence up to which all records have expired and none is kept for a late rejection.
    pub(super) fn unkept_through(&self) -> Sequence {
        let first = self.rejected_messages.iter_from(Sequence::ZERO).next();
        first.map_or(self.forgotten_through, |first| {
            first.previous().min(self.forgotten_through)
        })
    }
}
