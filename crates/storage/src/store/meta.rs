//! Raft's metadata rows in the state store: the last applied entry, the membership, and the lineage of leaders.
//!
//! These rows are flushed in the same atomic batch as the state, so after a crash they name exactly the entry after
//! which the log must be replayed. Ordo defines the stored formats itself, so that an openraft upgrade cannot change
//! the meaning of old data.

use super::engine::Engine;
use super::keys;
use super::lineage::LeaderLineage;
use super::rows::{decode_fields, encode_fields};
use crate::error::StoreError;
use crate::types::{LeaderId, LogId, Member, Membership, SnapshotMeta, StoredMembership};
use ordo_core::FeatureLevel;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The Raft metadata of the applied state: the last entry, the membership, and the lineage of leaders.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AppliedMeta {
    /// The id of the last applied entry, or `None` if no entry has been applied.
    pub last_log_id: Option<LogId>,
    /// The last applied membership.
    pub membership: StoredMembership,
    /// The record of which leader wrote which applied entries.
    pub lineage: LeaderLineage,
}

impl AppliedMeta {
    /// Returns the last applied index, or 0 if no entry has been applied.
    #[must_use]
    pub fn index(&self) -> u64 {
        self.last_log_id.map_or(0, |log_id| log_id.index)
    }

    /// Returns the index of the entry that set the membership, or 0 if there is none. Never exceeds the last applied
    /// index.
    fn membership_index(&self) -> u64 {
        self.membership.log_id().map_or(0, |log_id| log_id.index)
    }

    pub(crate) fn meta(&self) -> SnapshotMeta {
        SnapshotMeta {
            last_log_id: self.last_log_id,
            last_membership: self.membership.clone(),
        }
    }
}

/// The stored format of a log id, which must never change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LogIdRow {
    term: u64,
    node_id: u64,
    index: u64,
}

impl From<LogId> for LogIdRow {
    fn from(log_id: LogId) -> Self {
        let leader = log_id.leader_id;
        Self {
            term: leader.term,
            node_id: leader.node_id,
            index: log_id.index,
        }
    }
}

impl From<LogIdRow> for LogId {
    fn from(row: LogIdRow) -> Self {
        Self::new(
            LeaderId {
                term: row.term,
                node_id: row.node_id,
            },
            row.index,
        )
    }
}

/// The stored format of a Raft membership, which must never change.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct MembershipRow {
    log_id: Option<LogIdRow>,
    /// The set of voters, or both the old and the new set during joint consensus.
    configs: Vec<BTreeSet<u64>>,
    nodes: BTreeMap<u64, Member>,
}

impl From<&StoredMembership> for MembershipRow {
    fn from(stored: &StoredMembership) -> Self {
        let membership = stored.membership();
        Self {
            log_id: stored.log_id().map(LogIdRow::from),
            configs: membership.get_joint_config().clone(),
            nodes: membership
                .nodes()
                .map(|(id, member)| (*id, member.clone()))
                .collect(),
        }
    }
}

impl MembershipRow {
    /// Converts the stored row to openraft's membership type.
    ///
    /// # Errors
    /// If a voter is missing from `nodes`, which means that the row is corrupt.
    pub(crate) fn membership(self) -> Result<StoredMembership, String> {
        let membership =
            Membership::new(self.configs, self.nodes).map_err(|error| error.to_string())?;
        Ok(StoredMembership::new(
            self.log_id.map(LogId::from),
            membership,
        ))
    }
}

/// Returns the Raft metadata rows, as keys and values, that must be written to update a store from `before` to `after`.
pub(crate) fn rows(
    before: &AppliedMeta,
    after: &AppliedMeta,
    level: FeatureLevel,
) -> Vec<(&'static [u8], Vec<u8>)> {
    assert!(
        after.index() >= before.index(),
        "the state is at log index {} and can't go back to {}",
        before.index(),
        after.index()
    );
    assert!(
        after.membership_index() <= after.index(),
        "the membership is that of an applied entry"
    );
    let mut rows = Vec::with_capacity(3);
    let mut put = |key, encode: &dyn Fn(&mut Vec<u8>)| {
        let mut row = Vec::with_capacity(32);
        encode(&mut row);
        rows.push((key, row));
    };
    put(keys::APPLIED, &|row| {
        encode_fields(&after.last_log_id.map(LogIdRow::from), row)
    });
    if before.membership != after.membership {
        put(keys::MEMBERSHIP, &|row| {
            encode_fields(&MembershipRow::from(&after.membership), row)
        });
    }
    // Store the lineage only from level 7 on. An older Ordo version would keep applying entries without updating the
    // row, leaving the row stale.
    if level >= FeatureLevel::STORED_LINEAGE {
        put(keys::LINEAGE, &|row| encode_fields(&*after.lineage.0, row));
    }
    rows
}

/// Reads the last applied entry, the membership and the lineage from `engine`. `directory` names the store in errors.
pub(crate) fn read(engine: &dyn Engine, directory: &str) -> Result<AppliedMeta, StoreError> {
    let damage = |what: String| StoreError::Damage {
        directory: directory.to_owned(),
        what,
    };
    let mut applied = AppliedMeta::default();
    if let Some(row) = engine.get(keys::APPLIED)? {
        let row: Option<LogIdRow> =
            decode_fields(&row).map_err(|error| damage(format!("last log id: {error}")))?;
        applied.last_log_id = row.map(LogId::from);
    }
    if let Some(row) = engine.get(keys::MEMBERSHIP)? {
        let row: MembershipRow =
            decode_fields(&row).map_err(|error| damage(format!("membership: {error}")))?;
        applied.membership = row
            .membership()
            .map_err(|error| damage(format!("membership: {error}")))?;
    }
    if let Some(row) = engine.get(keys::LINEAGE)? {
        let tenures = decode_fields(&row).map_err(|error| damage(format!("lineage: {error}")))?;
        applied.lineage = LeaderLineage(Arc::new(tenures));
    }
    let last = applied.index();
    let membership = applied.membership_index();
    if membership > last {
        let what = format!("the last entry is {last}, but the membership is that of {membership}");
        return Err(damage(what));
    }
    Ok(applied)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::engine::EngineBatch;
    use crate::store::test_engine::TestEngine;

    fn applied(index: u64, membership_set_by: u64) -> AppliedMeta {
        let log_id = |index| {
            let leader_id = LeaderId {
                term: 1,
                node_id: 1,
            };
            Some(LogId::new(leader_id, index))
        };
        AppliedMeta {
            last_log_id: log_id(index),
            membership: StoredMembership::new(log_id(membership_set_by), Membership::default()),
            lineage: LeaderLineage::default(),
        }
    }

    #[test]
    fn a_membership_of_a_later_entry_than_the_last_one_is_damage() {
        let engine = TestEngine::default();
        let write = |rows: Vec<(&'static [u8], Vec<u8>)>| {
            let put = |(key, value): &(&[u8], Vec<u8>), batch: &mut dyn EngineBatch| {
                batch.put(key, value)
            };
            engine
                .write(&mut |batch| rows.iter().for_each(|row| put(row, batch)))
                .unwrap();
        };
        write(rows(
            &AppliedMeta::default(),
            &applied(7, 7),
            FeatureLevel::LATEST,
        ));
        assert_eq!(read(&engine, "state").unwrap(), applied(7, 7));
        // Only the last entry's row, as of an earlier batch.
        write(
            rows(
                &AppliedMeta::default(),
                &applied(6, 6),
                FeatureLevel::LATEST,
            )[..1]
                .to_vec(),
        );
        let error = read(&engine, "state").unwrap_err().to_string();
        assert!(
            error.contains("the last entry is 6, but the membership is that of 7"),
            "{error}"
        );
    }

    #[test]
    #[should_panic(expected = "the state is at log index 7 and can't go back to 6")]
    fn the_applied_index_never_goes_back() {
        rows(&applied(7, 1), &applied(6, 1), FeatureLevel::LATEST);
    }
}
