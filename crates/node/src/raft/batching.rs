//! Sends entries in batches to the followers that the quorum does not need. An append, a sync and an applied batch each
//! cost a follower about the same, however many entries they have.
//!
//! A voter is *batched* once entries keep being committed before it has acknowledged them. That never happens to one that
//! is needed because another is away or the leader's own disk is slow. It is served at once again as soon as an entry that
//! is held for it is not committed in time; the slow follower, if there is one, then takes its place.
//!
//! Only the time of sending changes, so no guarantee depends on this. Heartbeats have a connection of their own.

use super::PAYLOAD_ENTRIES_MAX;
use futures_util::stream::{self, Fuse, Stream, StreamExt};
use openraft::raft::AppendEntriesRequest;
use ordo_storage::{TypeConfig, entry_bytes};
use std::collections::{BTreeSet, VecDeque};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

/// Time for which a follower's request waits for another one that could bring its commit index.
pub(super) const COMMIT_WAIT: Duration = Duration::from_millis(10);
/// Time that the other nodes have to commit an entry that is held.
const PATIENCE: Duration = Duration::from_millis(3);
/// Acknowledgements in a row that were not needed, after which a follower is batched.
const UNNEEDED_MIN: u32 = 3;
/// Entries that a follower may be behind the commit index without counting as catching up.
const LAG_MAX: u64 = 64;
/// Batches after which the followers compete again: the batched one may have become the faster.
const BATCHES_MAX: u32 = 100;
/// Bytes of entries at which a batch is sent, since a larger one saves nothing.
const BATCH_BYTES: usize = 256 << 10;
/// Time for which nobody is batched after a transfer of leadership has begun.
const TRANSFER: Duration = Duration::from_secs(5);

type Request = AppendEntriesRequest<TypeConfig>;

/// What the streams to all followers share.
#[derive(Clone)]
pub(crate) struct Batching {
    /// Longest time for which an entry is held; zero if none is.
    pub(super) delay: Duration,
    /// Any change ends the batches that are being gathered.
    eligible: watch::Sender<Eligible>,
    /// Number of followers that are batched.
    batched: Arc<AtomicUsize>,
}

/// Who may be batched.
#[derive(Default)]
struct Eligible {
    voters: BTreeSet<u64>,
    not_before: Option<Instant>,
}

impl Batching {
    pub(crate) fn new(delay: Duration) -> Self {
        Self {
            delay,
            eligible: watch::Sender::default(),
            batched: Arc::default(),
        }
    }

    /// Sets the voters, the leader included; none while the membership changes.
    pub(crate) fn set_voters(&self, voters: BTreeSet<u64>) {
        self.eligible
            .send_modify(|eligible| eligible.voters = voters);
    }

    /// Serves all followers at once for the time of a transfer of leadership.
    pub(super) fn suspend(&self) {
        let not_before = Some(Instant::now() + TRANSFER);
        self.eligible
            .send_modify(|eligible| eligible.not_before = not_before);
    }

    /// Begins a stream of appends to a node.
    pub(super) fn follower(&self, node_id: u64) -> Arc<Follower> {
        Arc::new(Follower {
            batching: self.clone(),
            node_id,
            progress: Mutex::default(),
        })
    }

    /// Counts a node as batched, if it may be and the others are still a quorum.
    fn admit(&self, node_id: u64) -> bool {
        let eligible = self.eligible.borrow();
        let spare = eligible.voters.len().saturating_sub(1) / 2;
        let add = |batched: usize| (batched < spare).then_some(batched + 1);
        !self.delay.is_zero()
            && eligible.voters.contains(&node_id)
            && eligible.not_before.is_none_or(|at| at <= Instant::now())
            && (self.batched)
                .fetch_update(Ordering::Relaxed, Ordering::Relaxed, add)
                .is_ok()
    }
}

/// One stream of appends, as its requests and its answers both see it.
pub(super) struct Follower {
    batching: Batching,
    node_id: u64,
    progress: Mutex<Progress>,
}

#[derive(Default)]
struct Progress {
    /// The leader's commit index.
    committed: u64,
    acknowledged: u64,
    /// Acknowledgements in a row that the quorum did not need.
    unneeded: u32,
    /// Batches that it may still get; `None` if it is not batched.
    batches_left: Option<u32>,
}

impl Follower {
    /// Notes that the follower has the log through `index`.
    pub(super) fn acknowledged(&self, index: u64) {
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

    /// The requests of `input`, joined while this follower is batched. openraft takes an answer to a later request for
    /// those before it.
    pub(super) fn batches(
        self: Arc<Self>,
        input: impl Stream<Item = Request> + Unpin,
    ) -> impl Stream<Item = Request> {
        let batches = Batches {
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

    /// Notes the commit index of a request. Returns true if the follower is batched.
    fn note(&self, request: &Request) -> bool {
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
            self.serve_at_once();
        }
    }

    fn serve_at_once(&self) {
        let mut progress = self.progress();
        progress.unneeded = 0;
        if progress.batches_left.take().is_some() {
            self.batching.batched.fetch_sub(1, Ordering::Relaxed);
        }
    }

    fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        self.serve_at_once();
    }
}

struct Batches<S> {
    input: Fuse<S>,
    eligible: watch::Receiver<Eligible>,
    follower: Arc<Follower>,
    /// The last index of each request that is held and not committed, and when it should be.
    uncommitted: VecDeque<(u64, Instant)>,
}

impl<S: Stream<Item = Request> + Unpin> Batches<S> {
    async fn next(&mut self) -> Option<Request> {
        let mut batch = self.input.next().await?;
        if self.eligible.borrow_and_update().has_changed() {
            self.follower.serve_at_once();
        }
        if !self.follower.note(&batch) {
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
                self.follower.serve_at_once();
                return Some(batch);
            };
            now = Instant::now();
            self.follower.note(&next);
            bytes += self.hold(&next, now);
            // Each request of a stream continues the one before.
            batch.entries.extend(next.entries);
            batch.leader_commit = next.leader_commit;
        }
        self.follower.count_batch();
        Some(batch)
    }

    /// Keeps track of what is not committed. Returns the bytes of the request's entries.
    fn hold(&mut self, request: &Request, now: Instant) -> usize {
        if let Some(last) = request.entries.last() {
            let index = last.log_id.index;
            self.uncommitted.push_back((index, now + PATIENCE));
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

    fn among(voters: u64, delay: Duration) -> Batching {
        let batching = Batching::new(delay);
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
    fn follower(batching: &Batching, node_id: u64, committed: fn(u64) -> u64) -> Arc<Follower> {
        let follower = batching.follower(node_id);
        for index in 1..10 {
            follower.note(&request(index, committed(index)));
            follower.acknowledged(index);
        }
        follower
    }

    fn is_batched(follower: &Follower) -> bool {
        follower.progress().batches_left.is_some()
    }

    /// The first requests that go out, and when, if there is an entry every millisecond from 10 on, and each is committed
    /// with the next, up to `committed_max`.
    async fn sent(follower: &Arc<Follower>, committed_max: u64) -> Vec<(Request, Duration)> {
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
        assert!(sent[0].1 <= 2 * MS + PATIENCE, "{:?}", sent[0].1);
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
