//! Implements openraft's log on top of [`Log`].
//!
//! Each Raft entry is stored as one record with the same index: an 18-byte head (version, kind, term, node id) followed
//! by the payload. Payload bytes are copied only once, from the network's buffer into the write buffer.

use crate::error::LogError;
use crate::log::{self, Log, LogRecord, PurgePoint, RecordHead};
use crate::runtime::OrdoRuntime;
use crate::store::StateStore;
use crate::types::{
    Entry, EntryData, EntryPayload, LeaderId, LogId, Member, Membership, TypeConfig, Vote,
};
use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use openraft::vote::RaftLeaderId;
use openraft::{AsyncRuntime, OptionalSend};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use tokio::sync::oneshot;

/// The format version in the first byte of every record.
const RECORD_VERSION: u8 = 1;
const HEAD_BYTES: usize = 18;
const KIND_BLANK: u8 = 0;
const KIND_NORMAL: u8 = 1;
const KIND_MEMBERSHIP: u8 = 2;
/// The size in bytes at which an append request to a follower, or one chunk of a stream of entries, is cut off. The
/// last entry may exceed the limit by any amount. The limit matters on a slow link, because no entry of a request is
/// committed until the whole request has arrived.
pub const APPEND_BYTES: usize = 512 << 10;

/// A Raft membership as stored in a log record. Ordo defines this format itself, so that an openraft upgrade can't
/// change the meaning of old logs.
#[derive(Serialize, Deserialize)]
struct MembershipRecord {
    configs: Vec<BTreeSet<u64>>,
    nodes: BTreeMap<u64, Member>,
}

/// The write side of the log for openraft. Each log has one `RaftLog`, and [`RaftLogStorage::get_log_reader`] creates
/// the readers.
#[derive(Debug)]
pub struct RaftLog {
    reader: LogEntries,
    last: Option<LogId>,
}

/// The read side of the log for openraft.
#[derive(Debug, Clone)]
pub struct LogEntries {
    log: Log,
    reads_off_thread: bool,
}

impl RaftLog {
    /// Wraps an open log for openraft. The caller must drive the log's writer.
    ///
    /// # Errors
    /// If the last record can't be read.
    pub fn open(log: Log) -> Result<Self, LogError> {
        let last = last_log_id_of(&log)?;
        Ok(Self {
            reader: LogEntries {
                log,
                reads_off_thread: true,
            },
            last,
        })
    }

    /// Truncates entries at the end of the log that conflict with the applied state or the newest snapshot. Must be
    /// called before consensus starts, which would otherwise treat the log as corrupt or the conflicting entries as
    /// committed.
    ///
    /// A follower applies entries that the leader reports as committed, even before its own disk has them. If the
    /// follower crashes then, its log may still end in entries that another leader wrote at those indexes: an earlier
    /// leader, or a later leader whose entries were overwritten (figure 8 of the Raft paper). Those entries were never
    /// committed, because terms never decrease along the committed log.
    ///
    /// # Errors
    /// If a record can't be read.
    pub fn drop_replaced(&mut self, store: &StateStore) -> Result<(), LogError> {
        let snapshot = store.snapshots().newest();
        let snapshot = snapshot.and_then(|snapshot| snapshot.meta.last_log_id);
        let applied = store.applied().last_log_id.max(snapshot);
        let (Some(last), Some(applied)) = (self.last, applied) else {
            return Ok(());
        };
        let mut kept = last.index;
        if last.index >= applied.index {
            match log_id_at(self.log(), applied.index)? {
                Some(own) if own != applied => kept = applied.index - 1,
                _ => return Ok(()),
            }
        }
        while log_id_at(self.log(), kept)?.is_some_and(|own| own.leader_id > applied.leader_id) {
            kept -= 1;
        }
        if kept < last.index {
            self.log().truncate(kept + 1)?;
            self.last = last_log_id_of(self.log())?;
            tracing::warn!(%last, %applied, "the log's end was replaced by another leader, and is dropped");
        }
        Ok(())
    }

    /// Makes disk reads run on the calling task instead of a blocking thread. Simulations use this, because their disk
    /// never blocks and threads are not deterministic.
    pub fn with_reads_on_task(mut self) -> Self {
        self.reader.reads_off_thread = false;
        self
    }

    /// Returns the underlying log.
    pub fn log(&self) -> &Log {
        &self.reader.log
    }
}

/// Returns the id of the log's last entry, or of the last purged entry if the log is empty.
///
/// # Errors
/// If the last record can't be read.
pub fn last_log_id_of(log: &Log) -> Result<Option<LogId>, LogError> {
    let bounds = log.bounds();
    match bounds.last() {
        Some(index) => log_id_at(log, index),
        None => Ok(bounds.purge.map(purged_log_id)),
    }
}

/// Returns the id of the entry at `index`, or `None` if the log does not contain that index.
pub(crate) fn log_id_at(log: &Log, index: u64) -> Result<Option<LogId>, LogError> {
    let records = log.read(index, index + 1, usize::MAX)?;
    let record = records.into_iter().next();
    record
        .map(|record| decode(record).map(|entry| entry.log_id))
        .transpose()
}

fn purged_log_id(purge: PurgePoint) -> LogId {
    LogId {
        leader_id: LeaderId::new(purge.term, purge.node_id),
        index: purge.index,
    }
}

fn encode(entry: Entry) -> Result<LogRecord, LogError> {
    let index = entry.log_id.index;
    let (kind, body) = match entry.payload {
        EntryPayload::Blank => (KIND_BLANK, Bytes::new()),
        EntryPayload::Normal(data) => (KIND_NORMAL, data.0),
        EntryPayload::Membership(membership) => {
            (KIND_MEMBERSHIP, encode_membership(index, &membership)?)
        }
    };
    let leader = entry.log_id.leader_id;
    let mut head = [0u8; HEAD_BYTES];
    head[0] = RECORD_VERSION;
    head[1] = kind;
    head[2..10].copy_from_slice(&leader.term.to_le_bytes());
    head[10..18].copy_from_slice(&leader.node_id.to_le_bytes());
    Ok(LogRecord {
        index,
        head: RecordHead::new(head),
        body,
    })
}

/// Decodes the payload of the log record at `index` into a Raft entry. The backup archive stores entries in the same
/// encoding.
///
/// # Errors
/// [`LogError::Unreadable`] if the payload is too short, or has an unknown version or kind.
pub fn decode_record(index: u64, payload: Bytes) -> Result<Entry, LogError> {
    decode(LogRecord {
        index,
        head: RecordHead::EMPTY,
        body: payload,
    })
}

fn decode(record: LogRecord) -> Result<Entry, LogError> {
    let LogRecord { index, head, body } = record;
    let unreadable = |what: &str| LogError::Unreadable {
        index,
        what: what.to_owned(),
    };
    let (head, body) = match head.as_slice() {
        [] if body.len() >= HEAD_BYTES => (body.slice(..HEAD_BYTES), body.slice(HEAD_BYTES..)),
        head => (Bytes::copy_from_slice(head), body),
    };
    if head.len() != HEAD_BYTES {
        return Err(unreadable("it is too short"));
    }
    if head[0] != RECORD_VERSION {
        return Err(unreadable("it has an unknown format version"));
    }
    let number = |at: usize| {
        u64::from_le_bytes(
            head[at..at + 8]
                .try_into()
                .expect("eight bytes were sliced"),
        )
    };
    let payload = match head[1] {
        KIND_BLANK if body.is_empty() => EntryPayload::Blank,
        KIND_NORMAL => EntryPayload::Normal(EntryData(body)),
        KIND_MEMBERSHIP => EntryPayload::Membership(decode_membership(index, &body)?),
        _ => return Err(unreadable("it is of an unknown kind")),
    };
    let log_id = LogId {
        leader_id: LeaderId::new(number(2), number(10)),
        index,
    };
    Ok(Entry { log_id, payload })
}

fn encode_membership(index: u64, membership: &Membership) -> Result<Bytes, LogError> {
    let record = MembershipRecord {
        configs: membership.get_joint_config().clone(),
        nodes: membership
            .nodes()
            .map(|(id, member)| (*id, member.clone()))
            .collect(),
    };
    let bytes = postcard::to_vec(&record);
    bytes
        .map(Bytes::from)
        .map_err(|error| LogError::Unreadable {
            index,
            what: error.to_string(),
        })
}

fn decode_membership(index: u64, body: &[u8]) -> Result<Membership, LogError> {
    let unreadable = |what: String| LogError::Unreadable { index, what };
    let record: MembershipRecord =
        postcard::from_bytes(body).map_err(|error| unreadable(error.to_string()))?;
    Membership::new(record.configs, record.nodes).map_err(|error| unreadable(error.to_string()))
}

fn decode_all(records: Vec<LogRecord>) -> io::Result<Vec<Entry>> {
    records
        .into_iter()
        .map(|record| decode(record).map_err(io::Error::from))
        .collect()
}

/// Converts `range` to a half-open range of indexes.
fn half_open(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(start) => start.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(end) => end.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    (start, end)
}

impl LogEntries {
    /// Returns the underlying log.
    pub fn log(&self) -> &Log {
        &self.log
    }

    async fn read(&self, start: u64, end: u64, bytes_max: usize) -> io::Result<Vec<Entry>> {
        if start >= end {
            return Ok(Vec::new());
        }
        if !self.reads_off_thread || self.log.is_in_memory(start) {
            return decode_all(self.log.read(start, end, bytes_max)?);
        }
        let log = self.log.clone();
        let read = OrdoRuntime::spawn_blocking(move || log.read(start, end, bytes_max));
        decode_all(read.await??)
    }
}

impl RaftLogReader<TypeConfig> for LogEntries {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        let (start, end) = half_open(&range);
        self.read(start, end, usize::MAX).await
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry>, io::Error> {
        let mut entries = self.read(start, end, APPEND_BYTES).await?;
        // The log may have been purged beyond `start` since openraft chose that index. Return no entries then, which
        // makes openraft send a heartbeat. Entries after a gap would crash the follower.
        if entries.first().map(|first| first.log_id.index) != Some(start) {
            entries.clear();
        }
        Ok(entries)
    }

    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = Result<Entry, io::Error>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (start, end) = half_open(&range);
        let reader = self.clone();
        // Read in chunks to bound memory use, because a starting node may have to apply the whole log.
        let chunks = stream::unfold(Some(start), move |next| {
            let reader = reader.clone();
            async move {
                let chunk = reader.read(next?, end, APPEND_BYTES).await;
                let next = chunk
                    .as_ref()
                    .ok()
                    .and_then(|entries| entries.last())
                    .map(|last| last.log_id.index + 1);
                match chunk {
                    Ok(entries) if entries.is_empty() => None,
                    Ok(entries) => Some((
                        stream::iter(entries.into_iter().map(Ok).collect::<Vec<_>>()),
                        next,
                    )),
                    Err(error) => Some((stream::iter(vec![Err(error)]), None)),
                }
            }
        });
        Box::pin(chunks.flatten())
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        let vote = self.log.vote();
        Ok(vote.map(|vote| Vote {
            leader_id: LeaderId::new(vote.term, vote.node_id),
            committed: vote.committed,
        }))
    }
}

impl RaftLogStorage<TypeConfig> for RaftLog {
    type LogReader = LogEntries;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let last_purged_log_id = self.log().bounds().purge.map(purged_log_id);
        Ok(LogState {
            last_purged_log_id,
            last_log_id: self.last,
        })
    }

    async fn get_log_reader(&mut self) -> Self::LogReader {
        self.reader.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        let (notify, notified) = oneshot::channel();
        let vote = log::StoredVote {
            term: vote.leader_id.term,
            node_id: vote.leader_id.node_id,
            committed: vote.committed,
        };
        // The send fails if this future was canceled. The vote is saved regardless.
        self.log()
            .save_vote(vote, Box::new(move |result| drop(notify.send(result))));
        notified
            .await
            .map_err(|_| io::Error::from(LogError::Closed))?
            .map_err(io::Error::from)
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        if let Some(committed) = committed {
            self.log().set_committed(committed.index);
        }
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        let Some(index) = self.log().committed() else {
            return Ok(None);
        };
        let purge = self.log().bounds().purge;
        if let Some(purge) = purge.filter(|purge| purge.index >= index) {
            return Ok(Some(purged_log_id(purge)));
        }
        let entries = self.reader.read(index, index + 1, usize::MAX).await?;
        Ok(entries.first().map(|entry| entry.log_id))
    }

    async fn append<I>(
        &mut self,
        entries: I,
        callback: IOFlushed<TypeConfig>,
    ) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut last = self.last;
        let mut records = Vec::new();
        for entry in entries {
            last = Some(entry.log_id);
            records.push(encode(entry)?);
        }
        let done = Box::new(move |result: Result<(), LogError>| {
            callback.io_completed(result.map_err(io::Error::from))
        });
        self.log().append(records, done)?;
        self.last = last;
        Ok(())
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        self.log()
            .truncate(last_log_id.map_or(0, |last| last.index + 1))?;
        let kept = last_log_id.filter(|kept| self.last.is_none_or(|last| kept.index < last.index));
        self.last = match (last_log_id, kept) {
            (None, _) => self.log().bounds().purge.map(purged_log_id),
            (Some(_), Some(kept)) => Some(kept),
            (Some(_), None) => self.last,
        };
        Ok(())
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        let LogId { leader_id, index } = log_id;
        self.log().purge(PurgePoint {
            term: leader_id.term,
            node_id: leader_id.node_id,
            index,
        })?;
        if self.last.is_none_or(|last| last.index <= index) {
            self.last = Some(log_id);
        }
        Ok(())
    }
}
