//! Reads the log and the state of a stopped node, for `ordo cluster survey` and for a recovery.
//!
//! A normal start would modify the files, by discarding the log's torn tail and removing leftovers. These files may be
//! the cluster's last copy, so this module only reads them, and a recovery works on a copy of the state.

use crate::disk::{Disk, FileDisk};
use crate::error::{LogError, StoreError};
use crate::log::Log;
use crate::raft_log::{APPEND_BYTES, decode_record, last_log_id_of, log_id_at};
use crate::snapshot::StoredSnapshot;
use crate::store::directory::{StateDirectory, link_or_copy, list, make_directory, sync_directory};
use crate::store::engine::{Engine, EngineFactory};
use crate::store::meta::{self, AppliedMeta};
use crate::store::{codec, keys};
use crate::types::{Entry, EntryPayload, LogId, Membership};
use ordo_core::{Incarnation, Key, Row};
use std::io;
use std::path::{Path, PathBuf};

/// Read-only access to the storage of a stopped node. The caller must keep the node from starting while this value
/// exists.
pub struct StoppedStorage {
    log: Log,
    /// The last applied entry and membership of the stored state, or of the newest snapshot if a crash interrupted that
    /// snapshot's installation.
    applied: AppliedMeta,
    last: Option<LogId>,
    incarnation: Incarnation,
    /// The directory of the state's table files, or `None` if the state is in an engine other than RocksDB.
    state: Option<PathBuf>,
    snapshot: Option<StoredSnapshot>,
}

impl StoppedStorage {
    /// Reads and verifies the whole log in `data_dir`, and opens the state without loading it into memory.
    ///
    /// # Errors
    /// If the stored data is corrupt or an I/O operation fails.
    pub fn open(data_dir: &Path) -> io::Result<Self> {
        let disk = FileDisk::read_only(data_dir.join("log"));
        let (engine, state) = StateDirectory::open_current_to_read(&data_dir.join("state"))?;
        let name = state.display().to_string();
        Ok(Self {
            state: Some(state),
            ..Self::read(&disk, &engine, &name, data_dir)?
        })
    }

    /// Like [`StoppedStorage::open`], but reads the log from `disk` and the state from `factory`'s engine. Only the
    /// snapshots are in `data_dir`.
    ///
    /// # Errors
    /// See [`StoppedStorage::open`].
    pub fn open_with(
        disk: &dyn Disk,
        factory: &dyn EngineFactory,
        data_dir: &Path,
    ) -> io::Result<Self> {
        Self::read(disk, &*factory.open_current()?, &factory.name(), data_dir)
    }

    fn read(disk: &dyn Disk, engine: &dyn Engine, name: &str, data_dir: &Path) -> io::Result<Self> {
        let log = Log::open_to_read(disk)?;
        let snapshots = data_dir.join("snapshots");
        let snapshot = if snapshots.exists() {
            StoredSnapshot::newest_in(&snapshots)?
        } else {
            None
        };
        let mut applied = meta::read(engine, name)?;
        if let Some(meta) = snapshot.as_ref().map(|kept| &kept.manifest.meta)
            && meta.last_log_id > applied.last_log_id
        {
            applied.last_log_id = meta.last_log_id;
            applied.membership = meta.last_membership.clone();
        }
        if let Some(purge) = log.bounds().purge
            && purge.index > applied.index()
        {
            let applied = applied.index();
            let purged = purge.index;
            return Err(StoreError::Behind { applied, purged }.into());
        }
        Ok(Self {
            last: last_valid(&log, applied.last_log_id)?,
            incarnation: incarnation(engine, name)?,
            log,
            applied,
            state: None,
            snapshot,
        })
    }

    /// Returns the id of the last entry that the node has, whether in the log or applied to the state.
    #[must_use]
    pub const fn last_log_id(&self) -> Option<LogId> {
        self.last
    }

    /// Returns the id of the last entry that the state on the disk includes.
    #[must_use]
    pub const fn applied(&self) -> Option<LogId> {
        self.applied.last_log_id
    }

    /// Returns the last log index that the node knew to be committed. Later entries may be committed too.
    #[must_use]
    pub fn committed_index(&self) -> u64 {
        let last = self.last.map_or(0, |last| last.index);
        let known = self.log.committed().unwrap_or(0);
        known.clamp(self.applied.index(), last)
    }

    /// Returns the term of the node's last vote, or 0 if the node never voted.
    #[must_use]
    pub fn voted_term(&self) -> u64 {
        self.log.vote().map_or(0, |vote| vote.term)
    }

    /// Returns the cluster's incarnation according to the stored state.
    #[must_use]
    pub const fn incarnation(&self) -> Incarnation {
        self.incarnation
    }

    /// Iterates over the log entries after [`Self::applied`] and up to [`Self::last_log_id`], in chunks of about 512
    /// KiB. The iterator ends after an error.
    pub fn unapplied(&self) -> impl Iterator<Item = Result<Vec<Entry>, LogError>> + Send + '_ {
        let after = |log_id: Option<LogId>| log_id.map_or(0, |log_id| log_id.index + 1);
        let mut next = after(self.applied.last_log_id);
        let end = after(self.last);
        std::iter::from_fn(move || {
            let start = std::mem::replace(&mut next, end);
            (start < end).then(|| {
                let entries = read_entries(&self.log, start, end)?;
                next = start + entries.len() as u64;
                Ok(entries)
            })
        })
    }

    /// Returns the node's effective membership, which is the last membership in the log even if uncommitted.
    ///
    /// # Errors
    /// If an entry cannot be read.
    pub fn membership(&self) -> Result<Membership, LogError> {
        let mut membership = self.applied.membership.membership().clone();
        for entries in self.unapplied() {
            for entry in entries? {
                if let EntryPayload::Membership(later) = entry.payload {
                    membership = later;
                }
            }
        }
        Ok(membership)
    }

    /// Copies the state and the newest snapshot into the empty directory `data_dir`. Table files are shared by hard
    /// links, so the copy takes little time and space.
    ///
    /// # Errors
    /// If an I/O operation fails.
    pub fn copy_state(&self, data_dir: &Path) -> Result<(), StoreError> {
        let snapshot = self.snapshot.as_ref().map(|kept| &kept.path);
        for (kind, from) in [("state", self.state.as_ref()), ("snapshots", snapshot)] {
            let Some(from) = from else { continue };
            let parent = data_dir.join(kind);
            let to = parent.join(from.file_name().unwrap_or_default());
            make_directory(&parent)?;
            make_directory(&to)?;
            for name in list(from)? {
                link_or_copy(&from.join(&name), &to.join(&name))?;
            }
            sync_directory(&to)?;
        }
        Ok(())
    }
}

/// Returns the id of the log's last entry, or `applied` if the log does not extend beyond `applied` or has a
/// conflicting entry at that index. See [`RaftLog::drop_replaced`](crate::RaftLog::drop_replaced) for how such a
/// conflict arises.
fn last_valid(log: &Log, applied: Option<LogId>) -> Result<Option<LogId>, LogError> {
    let last = last_log_id_of(log)?;
    let Some(applied) = applied else {
        return Ok(last);
    };
    let is_replaced = log_id_at(log, applied.index)?.is_some_and(|own| own != applied);
    let later = last.filter(|last| last.index > applied.index && !is_replaced);
    Ok(later.or(Some(applied)))
}

/// Reads a non-empty chunk of the entries `start..end`, beginning with `start`. Fails if the log does not contain
/// `start`.
fn read_entries(log: &Log, start: u64, end: u64) -> Result<Vec<Entry>, LogError> {
    let records = log.read(start, end, APPEND_BYTES)?;
    if records.first().map(|first| first.index) != Some(start) {
        return Err(LogError::Unreadable {
            index: start,
            what: "the log does not contain it".to_owned(),
        });
    }
    // A record that was read from the disk has an empty `head`, so `body` is the whole payload.
    let records = records.into_iter();
    records
        .map(|record| decode_record(record.index, record.body))
        .collect()
}

/// Reads the cluster's incarnation from the stored history of restores, without loading the state.
fn incarnation(engine: &dyn Engine, name: &str) -> Result<Incarnation, StoreError> {
    let mut key = Vec::new();
    keys::encode(&Key::Restores, &mut key);
    let row = engine.get(&key)?.map(|value| codec::decode(&key, &value));
    let row = row.transpose().map_err(|what| StoreError::Damage {
        directory: name.to_owned(),
        what,
    })?;
    let last = match row {
        Some((_, Row::Restores(restores))) => restores.last().map(|last| last.incarnation),
        _ => None,
    };
    Ok(last.unwrap_or(Incarnation::FIRST))
}
