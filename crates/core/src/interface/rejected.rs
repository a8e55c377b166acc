//! The messages that open late rejections keep beyond their retention, from feature level 7 on.
//!
//! The destinations' lists say which rejections are open. They do not say whose body a copy shares, nor whether that
//! was still stored when the rejection came, so each such message has a row.

use super::Interface;
use crate::ids::Sequence;
use std::collections::{BTreeMap, BTreeSet};

/// Messages with a listed late rejection of any destination.
#[derive(Clone, Debug)]
pub struct RejectedMessages {
    /// The origin whose bodies each one keeps, if any.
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

    /// Their sequences from this one on, ascending.
    pub fn iter_from(&self, from: Sequence) -> impl Iterator<Item = Sequence> {
        self.by_sequence
            .range(from..)
            .map(|(sequence, _)| *sequence)
    }

    pub(crate) fn contains(&self, sequence: Sequence) -> bool {
        self.by_sequence.contains_key(&sequence)
    }

    /// True if one of them keeps the bodies of another message, from which it was made.
    pub(crate) fn is_copy(&self, sequence: Sequence) -> bool {
        matches!(self.by_sequence.get(&sequence), Some(Some(origin)) if *origin != sequence)
    }

    /// The origins whose bodies they keep, ascending and each once.
    pub(crate) fn origins_from(&self, from: Sequence) -> impl Iterator<Item = Sequence> {
        let first_from = move |from| Some(self.by_origin.range((from, Sequence::ZERO)..).next()?.0);
        std::iter::successors(first_from(from), move |origin| first_from(origin.next()))
    }

    pub(crate) fn insert(&mut self, sequence: Sequence, origin: Option<Sequence>) {
        self.by_sequence.insert(sequence, origin);
        self.by_origin
            .extend(origin.map(|origin| (origin, sequence)));
    }

    /// Returns the origin whose bodies it kept.
    pub(crate) fn remove(&mut self, sequence: Sequence) -> Option<Sequence> {
        let origin = self.by_sequence.remove(&sequence)??;
        self.by_origin.remove(&(origin, sequence));
        Some(origin)
    }
}

impl Interface {
    /// The messages after a sequence whose records have outlived their retention, ascending: dead letters and open late
    /// rejections. The search index may no longer have them.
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

    /// The sequence through which neither the retention nor a late rejection keeps a record.
    pub(super) fn unkept_through(&self) -> Sequence {
        let first = self.rejected_messages.iter_from(Sequence::ZERO).next();
        first.map_or(self.forgotten_through, |first| {
            first.previous().min(self.forgotten_through)
        })
    }
}
