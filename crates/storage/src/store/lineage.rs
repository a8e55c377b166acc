//! Records which leader wrote which applied entries, so that diverged histories can be detected without comparing logs.
//!
//! Suppose that this node has applied entries 1 to 89 from term 5 and 90 to 500 from term 6. A node that has applied
//! entry 95 from term 5 has then diverged rather than fallen behind, and sending that node a snapshot would destroy
//! data that exists nowhere else.

use super::meta::{AppliedMeta, LogIdRow};
use crate::types::{Entry, EntryPayload, LeaderId, LogId};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The maximum number of leaders that a lineage remembers. Nothing is known about the entries of earlier leaders.
const LEADERS_MAX: usize = 4_096;

/// The most recent leaders whose entries were applied, oldest first and without gaps. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaderLineage(pub(super) Arc<Vec<Tenure>>);

/// The run of applied entries that one leader wrote. This is also the stored format, which must never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Tenure {
    first: LogIdRow,
    /// A hash of the leader's first entry with commands, which includes a timestamp. The hash is needed because a node
    /// that was reverted to an older disk image can win the same term again, and then writes different entries under
    /// the same log ids.
    fingerprint: Option<u64>,
}

impl Tenure {
    fn first(&self) -> LogId {
        self.first.into()
    }
}

/// Returns true if no valid Raft log can contain both entries, given that leader ids never decrease along a log.
#[must_use]
pub fn log_ids_conflict(one: LogId, other: LogId) -> bool {
    (one.index <= other.index && one.leader_id > other.leader_id)
        || (one.index >= other.index && one.leader_id < other.leader_id)
}

impl LeaderLineage {
    /// Returns the hash of `leader`'s first entry with commands, if known.
    #[must_use]
    pub fn fingerprint(&self, leader: LeaderId) -> Option<u64> {
        let place = self
            .0
            .binary_search_by_key(&leader, |tenure| tenure.first().leader_id);
        self.0[place.ok()?].fingerprint
    }
}

impl AppliedMeta {
    /// Records `entry` as the last applied entry, and updates the lineage of leaders.
    pub(crate) fn advance(&mut self, entry: &Entry) {
        let id = entry.log_id;
        let tenures = &mut self.lineage.0;
        if self
            .last_log_id
            .replace(id)
            .is_none_or(|last| last.leader_id != id.leader_id)
        {
            let tenures = Arc::make_mut(tenures);
            if tenures.len() == LEADERS_MAX {
                tenures.remove(0);
            }
            tenures.push(Tenure {
                first: id.into(),
                fingerprint: None,
            });
        }
        if let EntryPayload::Normal(data) = &entry.payload
            && tenures
                .last()
                .is_some_and(|last| last.fingerprint.is_none())
            && let Some(last) = Arc::make_mut(tenures).last_mut()
        {
            last.fingerprint = Some(xxh3_64_with_seed(&data.0, id.index));
        }
    }

    /// Returns true if the entry `id` certainly belongs to a history that has diverged from this node's. `fingerprint`
    /// is the hash of the first entry with commands from `id`'s leader in that history, if known.
    #[must_use]
    pub fn contradicts(&self, id: LogId, fingerprint: Option<u64>) -> bool {
        let Some(last) = self.last_log_id else {
            return false;
        };
        let tenures = &self.lineage.0;
        let begun = tenures.partition_point(|tenure| tenure.first().index <= id.index);
        // Find the entry of this node's history whose index is closest to the index of `id`.
        let nearest = match tenures[..begun].last() {
            Some(tenure) => LogId::new(tenure.first().leader_id, id.index.min(last.index)),
            None => tenures.first().map_or(last, Tenure::first),
        };
        let fingerprints = self.lineage.fingerprint(id.leader_id).zip(fingerprint);
        log_ids_conflict(nearest, id) || fingerprints.is_some_and(|(own, other)| own != other)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    fn id(term: u64, index: u64) -> LogId {
        LogId::new(LeaderId { term, node_id: 1 }, index)
    }

    fn applied(terms: impl IntoIterator<Item = u64>, data: &'static str) -> AppliedMeta {
        let mut applied = AppliedMeta::default();
        for (term, index) in terms.into_iter().zip(0..) {
            applied.advance(&Entry {
                log_id: id(term, index),
                payload: EntryPayload::Normal(Bytes::from(data).into()),
            });
        }
        applied
    }

    #[test]
    fn only_entries_of_the_log_and_of_its_continuations_fit_it() {
        let terms = [1, 1, 3, 4, 4];
        let own = applied(terms, "");
        for index in 0..8 {
            for term in 0..6 {
                let fits = terms.get(index).map_or(term >= 4, |own| *own == term);
                assert_eq!(
                    own.contradicts(id(term, index as u64), None),
                    !fits,
                    "{term}, {index}"
                );
            }
        }
    }

    #[test]
    fn a_term_that_was_won_twice_is_two_histories() {
        let own = applied([1, 2, 2, 3], "noon");
        for (time, differs) in [("noon", false), ("night", true)] {
            let fingerprint = applied([1, 2], time)
                .lineage
                .fingerprint(id(2, 1).leader_id);
            assert_eq!(own.contradicts(id(2, 1), fingerprint), differs);
        }
    }

    #[test]
    fn forgotten_leaders_contradict_nothing() {
        let own = applied(0..LEADERS_MAX as u64 + 10, "");
        assert_eq!(own.lineage.0.len(), LEADERS_MAX);
        assert!(!own.contradicts(id(5, 5), Some(1)));
        assert!(own.contradicts(id(11, 5), None));
    }
}
