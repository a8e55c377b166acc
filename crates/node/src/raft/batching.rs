//! Batches log entries for the followers that the quorum does not need. This saves work, because an append, a sync and
//! an apply each cost a follower about the same however many entries they cover.
//!
//! A voter becomes *batched* when entries are repeatedly committed before its acknowledgment arrives. That never
//! happens to a voter that the quorum needs because another node is down or the leader's own disk is slow. Batching
//! ends as soon as an entry that is being held back is not committed in time; the slow follower, if there is one, is
//! then batched instead.
//!
//! Only the timing of appends changes, so no guarantee depends on this module. Heartbeats use a separate connection.

use super::PAYLOAD_ENTRIES_MAX;
use futures_util::stream::{self, Fuse, Stream, StreamExt};
use openraft::raft::AppendEntriesRequest;
use ordo_storage::{TypeConfig, entry_bytes};
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

/// Time for which an append request without entries is held back from a follower, in case a later request with entries
/// can carry the new commit index instead.
pub(super) const COMMIT_WAIT: Duration = Duration::from_millis(10);
/// Time within which the other nodes must commit an entry that is held back from a batched follower. Otherwise batching
/// ends for that follower.
const HELD_ENTRY_COMMIT_TIMEOUT: Duration = Duration::from_millis(3);
/// Number of consecutive acknowledgments that the quorum did not need, after which a follower is batched.
const UNNEEDED_MIN: u32 = 3;
/// Maximum number of entries by which a follower may trail the commit index and still be batched. A follower further
/// behind is catching up.
const LAG_MAX: u64 = 64;
/// Number of batches after which a follower returns to immediate sending, in case that follower has become faster than
/// the others.
const BATCHES_MAX: u32 = 100;
/// Size in bytes at which a batch is sent immediately, since a larger batch saves nothing.
const BATCH_BYTES: usize = 256 << 10;
/// Time for which batching is suspended after a leadership transfer begins.
const TRANSFER_SUSPENSION: Duration = Duration::from_secs(5);

type Request = AppendEntriesRequest<TypeConfig>;

/// Batching state shared by the append streams to all followers.
#[derive(Clone)]
pub(crate) struct AppendBatching {
    /// Maximum time for which an entry is held back from a batched follower. Zero disables batching.
    pub(super) delay: Duration,
    /// Which followers may be batched. Any change flushes the batches that are being collected.
    eligible: watch::Sender<BatchingEligibility>,
    /// Number of followers that are currently batched.
    batched: Arc<AtomicUsize>,
}

/// The voters that may be batched, and the earliest time at which batching may resume after a leadership transfer.
#[derive(Default)]
struct BatchingEligibility {
    voters: BTreeSet<u64>,
    not_before: Option<Instant>,
}

impl AppendBatching {
    pub(crate) fn new(delay: Duration) -> Self {
        Self {
            delay,
            eligible: watch::Sender::default(),
            batched: Arc::default(),
        }
    }

    /// Sets the current voters, including the leader. Pass an empty set during a membership change, which disables
    /// batching.
    pub(crate) fn set_voters(&self, voters: BTreeSet<u64>) {
        self.eligible
            .send_modify(|eligible| eligible.voters = voters);
    }

    /// Suspends batching for all followers for the duration of a leadership transfer.
    pub(super) fn suspend(&self) {
        let not_before = Some(Instant::now() + TRANSFER_SUSPENSION);
        self.eligible
            .send_modify(|eligible| eligible.not_before = not_before);
    }

    /// Creates the batching state for a new append stream to `node_id`.
    pub(super) fn follower(&self, node_id: u64) -> Arc<FollowerBatching> {
        Arc::new(FollowerBatching {
            batching: self.clone(),
            node_id,
            progress: Mutex::default(),
        })
    }

    /// Tries to count `node_id` as batched. Returns false if the node is not eligible, or if the voters that remain
    /// unbatched would not be a quorum.
    fn admit(&self, node_id: u64) -> bool {
        let eligible = self.eligible.borrow();
        let spare = eligible.voters.len().saturating_sub(1) / 2;
        let add = |batched: usize| (batched < spare).then_some(batched + 1);
        !self.delay.is_zero()
            && eligible.voters.contains(&node_id)
            && eligible.not_before.is_none_or(|at| at <= Instant::now())
            && (self.batched)
                .try_update(Ordering::Relaxed, Ordering::Relaxed, add)
                .is_ok()
    }
}

/// Batching state of the append stream to one follower, shared by the code that sends requests and the code that reads
/// responses.
pub(super) struct FollowerBatching {
    batching: AppendBatching,
    node_id: u64,
    progress: Mutex<FollowerProgress>,
}

#[derive(Default)]
struct FollowerProgress {
    /// The leader's commit index, as of the latest request.
    committed: u64,
    acknowledged: u64,
    /// Number of consecutive acknowledgments that arrived after their entries were already committed.
    unneeded: u32,
    /// Number of batches until this follower returns to immediate sending; `None` if the follower is not batched.
    batches_left: Option<u32>,
}

impl FollowerBatching {
    /// Records that the follower has acknowledged the log through `index`, and starts batching if the quorum has not
    /// needed the follower's last few acknowledgments.
    pub(super) fn record_acknowledgment(&self, index: u64) {
        let mut progress = self.progress();
        if index <= progress.acknowledged {
            return;
        }
        progress.acknowledged = index;
        progress.unneeded = if (index..=index + LAG_MAX).contains(&progress.committed) {
            progress.unneeded.saturating_add(1)
        } else {
            0
        };
        if progress.unneeded >= UNNEEDED_MIN
            && progress.batches_left.is_none()
            && self.batching.admit(self.node_id)
        {
            progress.batches_left = Some(BATCHES_MAX);
        }
    }

    /// Returns the requests of `input`, with consecutive ones merged while this follower is batched. Merging is safe
    /// because openraft treats the response to a later request as covering all earlier ones.
    pub(super) fn batches(
        self: Arc<Self>,
        input: impl Stream<Item = Request> + Unpin,
    ) -> impl Stream<Item = Request> {
        let batches = RequestBatcher {
            input: input.fuse(),
            eligible: self.batching.eligible.subscribe(),
            follower: self,
            uncommitted: VecDeque::new(),
        };
        stream::unfold(batches, |mut batches| async move {
            let request = batches.next().await?;
            Some((request, batches))
        })
    }

    /// Records the commit index that `request` carries. Returns true if the follower is batched.
    fn record_commit_index(&self, request: &Request) -> bool {
        let mut progress = self.progress();
        progress.committed = request.leader_commit.map_or(0, |id| id.index);
        progress.batches_left.is_some()
    }

    fn count_batch(&self) {
        let left = self.progress().batches_left.as_mut().map(|left| {
            *left -= 1;
            *left
        });
        if left == Some(0) {
            self.stop_batching();
        }
    }

    fn stop_batching(&self) {
        let mut progress = self.progress();
        progress.unneeded = 0;
        if progress.batches_left.take().is_some() {
            self.batching.batched.fetch_sub(1, Ordering::Relaxed);
        }
    }

    fn progress(&self) -> MutexGuard<'_, FollowerProgress> {
        self.progress.lock()
    }
}

impl Drop for FollowerBatching {
    fn drop(&mut self) {
        self.stop_batching();
    }
}

struct RequestBatcher<S> {
    input: Fuse<S>,
    eligible: watch::Receiver<BatchingEligibility>,
    follower: Arc<FollowerBatching>,
    /// For each held-back request that is not committed yet: its last log index, and the deadline for the commit.
    uncommitted: VecDeque<(u64, Instant)>,
}

impl<S: Stream<Item = Request> + Unpin> RequestBatcher<S> {
    async fn next(&mut self) -> Option<Request> {
        let mut batch = self.input.next().await?;
        if self.eligible.borrow_and_update().has_changed() {
            self.follower.stop_batching();
        }
        if !self.follower.record_commit_index(&batch) {
            return Some(batch);
        }
        let mut now = Instant::now();
        let due = now + self.follower.batching.delay;
        self.uncommitted.clear();
        let mut bytes = self.hold(&batch, now);
        while now < due && bytes < BATCH_BYTES && (batch.entries.len() as u64) < PAYLOAD_ENTRIES_MAX
        {
            let end = due.min(now + COMMIT_WAIT);
            let overdue = self.uncommitted.front().map(|(_, at)| *at);
            let overdue = overdue.filter(|at| *at <= end);
            let next = tokio::select! {
                biased;
                _ = self.eligible.changed() => None,
                next = self.input.next() => next,
                () = sleep_until(overdue.unwrap_or(end)) => match overdue {
                    Some(_) => None,
                    None => break,
                },
            };
            let Some(next) = next else {
                self.follower.stop_batching();
                return Some(batch);
            };
            now = Instant::now();
            self.follower.record_commit_index(&next);
            bytes += self.hold(&next, now);
            // The requests of one stream are contiguous in the log, so their entries can be concatenated.
            batch.entries.extend(next.entries);
            batch.leader_commit = next.leader_commit;
        }
        self.follower.count_batch();
        Some(batch)
    }

    /// Starts the commit deadline for a held-back request, and drops the deadlines of requests that are now committed.
    /// Returns the size of the request's entries in bytes.
    fn hold(&mut self, request: &Request, now: Instant) -> usize {
        if let Some(last) = request.entries.last() {
            let index = last.log_id.index;
            self.uncommitted
                .push_back((index, now + HELD_ENTRY_COMMIT_TIMEOUT));
        }
        let committed = request.leader_commit.map_or(0, |id| id.index);
        self.uncommitted.retain(|(index, _)| *index > committed);
        request.entries.iter().map(entry_bytes).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use openraft::vote::RaftLeaderId;
    use ordo_storage::{Entry, EntryPayload, LeaderId, LogId, Vote};

    const MS: Duration = Duration::from_millis(1);
    const DELAY: Duration = Duration::from_millis(20);

    fn among(voters: u64, delay: Duration) -> AppendBatching {
        let batching = AppendBatching::new(delay);
        batching.set_voters((1..=voters).collect());
        batching
    }

    fn request(index: u64, committed: u64) -> Request {
        let log_id = |index| LogId::new(LeaderId::new(1, 1), index);
        Request {
            vote: Vote::new_committed(1, 1),
            prev_log_id: Some(log_id(index - 1)),
            entries: vec![Entry {
                log_id: log_id(index),
                payload: EntryPayload::Blank,
            }],
            leader_commit: Some(log_id(committed)),
        }
    }

    /// A follower that has acknowledged the entries 1 to 9, each when the commit index was `committed(index)`.
    fn follower(
        batching: &AppendBatching,
        node_id: u64,
        committed: fn(u64) -> u64,
    ) -> Arc<FollowerBatching> {
        let follower = batching.follower(node_id);
        for index in 1..10 {
            follower.record_commit_index(&request(index, committed(index)));
            follower.record_acknowledgment(index);
        }
        follower
    }

    fn is_batched(follower: &FollowerBatching) -> bool {
        follower.progress().batches_left.is_some()
    }

    /// The first requests that go out, and when, if there is an entry every millisecond from 10 on, and each is committed
    /// with the next, up to `committed_max`.
    async fn sent(
        follower: &Arc<FollowerBatching>,
        committed_max: u64,
    ) -> Vec<(Request, Duration)> {
        let input = stream::iter(10..).then(move |index: u64| async move {
            tokio::time::sleep(MS).await;
            request(index, committed_max.min(index - 1))
        });
        let began = Instant::now();
        let output = Arc::clone(follower).batches(Box::pin(input));
        let output = output.take(3).map(|request| (request, began.elapsed()));
        let output: Vec<_> = output.collect().await;
        let mut last = 9;
        for (request, _) in &output {
            assert_eq!(request.prev_log_id.map(|id| id.index), Some(last));
            for entry in &request.entries {
                last += 1;
                assert_eq!(entry.log_id.index, last);
            }
        }
        output
    }

    #[test]
    fn a_quorum_is_always_served_at_once() {
        for (voters, spare) in [(1, 0), (2, 0), (3, 1), (4, 1), (5, 2)] {
            let batching = among(voters, DELAY);
            // Twice, since streams that have ended leave their places.
            for _ in 0..2 {
                let all = (2..=voters).map(|node_id| follower(&batching, node_id, |index| index));
                let all: Vec<_> = all.collect();
                assert_eq!(all.iter().filter(|it| is_batched(it)).count(), spare);
            }
        }
    }

    #[test]
    fn only_a_voter_that_is_up_to_date_and_not_needed_is_batched() {
        let batching = among(3, DELAY);
        let batched = |node_id, committed: fn(u64) -> u64| {
            is_batched(&follower(&batching, node_id, committed))
        };
        assert!(batched(2, |index| index));
        assert!(!batched(2, |index| index - 1), "commits wait for it");
        assert!(!batched(2, |index| index + 1_000), "it is catching up");
        assert!(!batched(4, |index| index), "it is a learner");
        batching.set_voters(BTreeSet::new());
        assert!(!batched(2, |index| index), "the membership changes");
        batching.set_voters((1..=3).collect());
        batching.suspend();
        assert!(!batched(2, |index| index), "leadership is transferred");
        let off = among(3, Duration::ZERO);
        assert!(!is_batched(&follower(&off, 2, |index| index)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_batched_follower_gets_all_entries_in_few_requests() {
        let follower = follower(&among(3, DELAY), 2, |index| index);
        for (request, _) in sent(&follower, u64::MAX).await {
            let entries = request.entries.len();
            assert!((15..=22).contains(&entries), "{entries}");
            let last = request.entries[entries - 1].log_id.index;
            assert_eq!(request.leader_commit.map(|id| id.index), Some(last - 1));
        }
        assert!(is_batched(&follower));
    }

    #[tokio::test(start_paused = true)]
    async fn it_is_served_at_once_when_an_entry_is_not_committed_without_it() {
        let batching = among(3, DELAY);
        let batched = follower(&batching, 2, |index| index);
        let sent = sent(&batched, 9).await;
        assert!(
            sent[0].1 <= 2 * MS + HELD_ENTRY_COMMIT_TIMEOUT,
            "{:?}",
            sent[0].1
        );
        assert!(sent[1..].iter().all(|(it, _)| it.entries.len() == 1));
        assert!(is_batched(&follower(&batching, 3, |index| index)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_transfer_of_leadership_ends_a_batch() {
        let batching = among(3, DELAY);
        let follower = follower(&batching, 2, |index| index);
        let transfer = async {
            tokio::time::sleep(5 * MS).await;
            batching.suspend();
        };
        let (sent, ()) = tokio::join!(sent(&follower, u64::MAX), transfer);
        assert!(sent[0].1 <= 6 * MS, "{:?}", sent[0].1);
        assert!(!is_batched(&follower));
    }
}
