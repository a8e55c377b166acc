//! Finds the leader: follows a node's redirect at once, and otherwise tries the nodes round-robin with bounded backoff.

use crate::cluster::Cluster;
use crate::error::{CredentialRenewal, HandshakeFailure, Refusal};
use ordo_wire::v1::Reason;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Initial backoff, which starts once every node has been tried.
const PAUSE_MIN: Duration = Duration::from_millis(10);
/// Maximum backoff during the first [`SHORT_PAUSES`] of a search, within which an election normally ends.
const PAUSE_SHORT_MAX: Duration = ordo_wire::limits::RECONNECT_PAUSE_MAX;
/// Maximum backoff once the search has lasted longer than `SHORT_PAUSES`.
const PAUSE_LONG_MAX: Duration = Duration::from_secs(2);
/// How long the backoff stays short after a search for the leader starts.
const SHORT_PAUSES: Duration = Duration::from_secs(10);
/// Minimum lifetime of a stream for its end to reset the backoff.
const STABLE_STREAM_AGE: Duration = Duration::from_secs(1);

/// The state of one stream's or call's search for the leader. The leader that it finds is shared with other clients
/// through the [`Cluster`].
pub(crate) struct LeaderFinder {
    cluster: Cluster,
    /// Number of failed attempts since the last success.
    failures: usize,
    failing_since: Option<Instant>,
    retry_after: Duration,
    /// The leader's address from a redirect, to be tried next without backoff.
    hint: Option<String>,
    /// The redirects followed since the last backoff. None is followed twice without a pause, so two nodes that name
    /// each other cannot cause a busy loop.
    followed: Vec<String>,
    cursor: usize,
    succeeded_at: Option<Instant>,
    /// The handshakes that failed since the last success, by node address. Only addresses that the [`Cluster`] knows
    /// are recorded.
    handshakes: BTreeMap<String, Refusal>,
    /// The refusal in a node's latest response, if the node refused a token that the client expects to be renewed.
    refused_token: Option<Refusal>,
}

impl LeaderFinder {
    pub(crate) fn new(cluster: Cluster) -> Self {
        let cursor = cluster.random_below(cluster.addresses().len());
        Self {
            cluster,
            failures: 0,
            failing_since: None,
            retry_after: Duration::ZERO,
            hint: None,
            followed: Vec::new(),
            cursor,
            succeeded_at: None,
            handshakes: BTreeMap::new(),
            refused_token: None,
        }
    }

    /// Sleeps for the current backoff, if any, and returns the address to try next.
    pub(crate) async fn next(&mut self) -> String {
        // Time the search from this attempt, not from the end of the last stream, because the client may not have
        // needed a leader for hours.
        self.failing_since.get_or_insert_with(Instant::now);
        if let Some(hint) = self.hint.take() {
            return hint;
        }
        let pause = self.pause();
        if !pause.is_zero() {
            sleep(pause).await;
            self.followed.clear();
        }
        if let Some(leader) = self.cluster.leader() {
            return leader;
        }
        let addresses = self.cluster.addresses();
        self.cursor = (self.cursor + 1) % addresses.len();
        addresses[self.cursor].clone()
    }

    /// Returns how long the current search for a leader has lasted.
    pub(crate) fn failing_for(&self) -> Duration {
        self.failing_since
            .map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Resets the search's timer and recorded errors, because nothing is waiting for a leader any more.
    pub(crate) fn reset_search(&mut self) {
        self.failing_since = None;
        self.handshakes.clear();
        self.refused_token = None;
    }

    /// Records that the node at `address` responded as the leader.
    pub(crate) fn succeeded(&mut self, address: &str) {
        if self.succeeded_at.is_none() {
            self.succeeded_at = Some(Instant::now());
            self.failing_since = None;
            self.handshakes.clear();
            self.refused_token = None;
            self.cluster.record_attempt(address, None);
            self.cluster.set_leader(address);
            self.cluster.learn_members(address);
        }
    }

    /// Records that an attempt at `address`, or a stream to that node, ended with `refusal`. Updates the backoff, and
    /// follows a redirect in the refusal.
    pub(crate) fn failed(&mut self, address: &str, refusal: &Refusal) {
        tracing::debug!(address, %refusal, "no leader at this address");
        self.cluster.record_attempt(address, Some(refusal));
        let is_old = refusal.reason == Reason::OldIncarnation;
        if refusal.handshake.is_some() || is_old {
            self.cluster.warn("cannot connect to a node", refusal);
        } else if self.failing_for() >= SHORT_PAUSES && is_down_or_not_leader(refusal) {
            self.cluster
                .warn("still looking for the leader", &self.cause(refusal.clone()));
        }
        if refusal.handshake.is_some() {
            if self
                .cluster
                .addresses()
                .iter()
                .any(|known| known == address)
            {
                self.handshakes.insert(address.to_owned(), refusal.clone());
            }
        } else if refusal.reason != Reason::Unspecified {
            self.handshakes.remove(address);
            self.refused_token =
                (refusal.renewal == Some(CredentialRenewal::Awaited)).then(|| refusal.clone());
        }
        let lived = self.succeeded_at.take();
        if lived.is_some_and(|at| at.elapsed() >= STABLE_STREAM_AGE) {
            self.failures = 0;
        }
        self.failures += 1;
        self.retry_after = refusal.retry_after.unwrap_or_default();
        // Keep the presumed leader if it only ended a working stream. The node may still be the leader, for example
        // after it lost a proposal and ended all ingest streams, and is then the right node to try next.
        if lived.is_none() || refusal.reason == Reason::NotLeader || is_old {
            self.cluster.forget_leader(address);
        }
        if let Some(leader) = &refusal.leader
            && leader != address
            && !self.followed.contains(leader)
        {
            self.followed.push(leader.clone());
            self.cluster.set_leader(leader);
            self.hint = Some(leader.clone());
        }
    }

    /// Returns true if the handshake with every known node has failed permanently, so that retrying is pointless.
    pub(crate) fn is_refused_everywhere(&self) -> bool {
        let refused = self
            .handshakes
            .values()
            .filter(|refusal| is_permanent_handshake_failure(refusal));
        refused.count() == self.cluster.addresses().len()
    }

    /// Chooses the error to report when the search for a leader is abandoned. A refused token or a failed handshake is
    /// more informative than a `last` error from a node that is down or is not the leader.
    pub(crate) fn cause(&self, mut last: Refusal) -> Refusal {
        if !is_down_or_not_leader(&last) {
            return last;
        }
        if let Some((leader, cause)) = self.cluster.unreachable_leader()
            && last.leader == Some(leader)
        {
            last.text += &format!("; the leader cannot be reached: {cause}");
        }
        let lasting = self
            .handshakes
            .values()
            .find(|refusal| is_permanent_handshake_failure(refusal));
        let any = if last.unsent {
            self.handshakes.values().next()
        } else {
            None
        };
        self.refused_token
            .as_ref()
            .or(lasting)
            .or(any)
            .cloned()
            .unwrap_or(last)
    }

    fn pause(&self) -> Duration {
        let nodes = self.cluster.addresses().len();
        if self.failures < nodes {
            return Duration::ZERO;
        }
        let max = if self.failing_for() < SHORT_PAUSES {
            PAUSE_SHORT_MAX
        } else {
            PAUSE_LONG_MAX
        };
        let doublings = u32::try_from((self.failures - nodes).min(10)).unwrap_or(10);
        let pause = (PAUSE_MIN * 2_u32.pow(doublings))
            .max(self.retry_after)
            .min(max);
        self.cluster.jittered(pause)
    }
}

/// Returns true if the refusal only says that the node is unreachable or is not the leader.
fn is_down_or_not_leader(refusal: &Refusal) -> bool {
    refusal.is_transient() && matches!(refusal.reason, Reason::Unspecified | Reason::NotLeader)
}

/// Returns true if a handshake was refused, and no newer credentials are available or expected.
fn is_permanent_handshake_failure(refusal: &Refusal) -> bool {
    refusal.handshake == Some(HandshakeFailure::Refused) && refusal.renewal.is_none()
}

#[cfg(test)]
mod tests {
    use super::*;
    use tonic::Code;

    fn leader_finder<const N: usize>(addresses: [&str; N]) -> LeaderFinder {
        let cluster = Cluster::builder().addresses(addresses).seed(1);
        LeaderFinder::new(cluster.build().unwrap())
    }

    fn unavailable() -> Refusal {
        Refusal::local(Code::Unavailable, "down")
    }

    fn not_leader(leader: Option<&str>) -> Refusal {
        let mut refusal = Refusal::local(Code::Unavailable, "not the leader");
        refusal.reason = Reason::NotLeader;
        refusal.leader = leader.map(str::to_owned);
        refusal
    }

    #[tokio::test(start_paused = true)]
    async fn a_hint_is_followed_at_once_and_two_nodes_naming_each_other_end_in_a_pause() {
        let mut leader_finder = leader_finder(["a:1", "b:1"]);
        let begin = Instant::now();
        leader_finder.failed("a:1", &not_leader(Some("b:1")));
        assert_eq!(leader_finder.next().await, "b:1");
        leader_finder.failed("b:1", &not_leader(Some("a:1")));
        assert_eq!(leader_finder.next().await, "a:1");
        assert_eq!(begin.elapsed(), Duration::ZERO);
        leader_finder.failed("a:1", &not_leader(Some("b:1")));
        leader_finder.next().await;
        assert!(begin.elapsed() >= PAUSE_MIN / 2);
    }

    #[tokio::test(start_paused = true)]
    async fn an_expired_token_is_reported_instead_of_a_later_timeout() {
        let mut leader_finder = leader_finder(["a:1", "b:1"]);
        let mut expired = Refusal::of_item(Reason::CredentialsExpired.into(), String::new(), 0);
        expired.renewal = Some(CredentialRenewal::Awaited);
        leader_finder.failed("a:1", &expired);
        leader_finder.failed("b:1", &unavailable());
        assert_eq!(leader_finder.cause(unavailable()).reason, expired.reason);
    }

    #[tokio::test(start_paused = true)]
    async fn every_node_is_tried_before_the_first_pause_and_pauses_are_bounded() {
        let mut leader_finder = leader_finder(["a:1", "b:1", "c:1"]);
        let begin = Instant::now();
        let mut tried = Vec::new();
        for _ in 0..3 {
            let address = leader_finder.next().await;
            leader_finder.failed(&address, &unavailable());
            tried.push(address);
        }
        assert_eq!(begin.elapsed(), Duration::ZERO);
        tried.sort();
        assert_eq!(tried, ["a:1", "b:1", "c:1"]);
        for _ in 0..300 {
            let before = Instant::now();
            let address = leader_finder.next().await;
            let pause = before.elapsed();
            assert!(
                pause > Duration::ZERO && pause <= PAUSE_LONG_MAX,
                "{pause:?}"
            );
            leader_finder.failed(&address, &unavailable());
        }
        assert!(leader_finder.failing_for() > SHORT_PAUSES);
    }

    #[tokio::test(start_paused = true)]
    async fn time_in_which_nobody_looks_for_a_leader_does_not_count() {
        let mut leader_finder = leader_finder(["127.0.0.1:1", "127.0.0.1:2"]);
        leader_finder.succeeded("127.0.0.1:1");
        leader_finder.failed("127.0.0.1:1", &unavailable());
        for _ in 0..2 {
            tokio::time::advance(Duration::from_secs(3_600)).await;
            let address = leader_finder.next().await;
            leader_finder.failed(&address, &unavailable());
            assert!(leader_finder.failing_for() < SHORT_PAUSES);
            leader_finder.reset_search();
        }
    }

    #[test]
    fn a_leader_is_unreachable_until_it_responds_or_another_is_named() {
        let [follower, leader] = ["a:1", "b:1"];
        let mut finder = leader_finder([follower, leader]);
        let hint = not_leader(Some(leader));
        for responds in [true, false] {
            finder.failed(follower, &hint);
            assert_eq!(finder.cluster.unreachable_leader(), None);
            finder.failed(leader, &unavailable());
            finder.failed(follower, &hint);
            let text = finder.cause(hint.clone()).text;
            assert!(text.ends_with("the leader cannot be reached: down"));
            if responds {
                finder.failed(leader, &not_leader(None));
            } else {
                finder.failed(follower, &not_leader(Some("c:1")));
            }
            assert_eq!(finder.cluster.unreachable_leader(), None);
        }
    }

    #[test]
    fn a_refused_handshake_is_reported_rather_than_a_node_that_is_down() {
        let mut leader_finder = leader_finder(["a:1", "b:1"]);
        let refused = Refusal::of_handshake(HandshakeFailure::Refused, "expired".to_owned());
        leader_finder.failed("a:1", &refused);
        leader_finder.failed("b:1", &unavailable());
        assert!(!leader_finder.is_refused_everywhere());
        assert_eq!(leader_finder.cause(unavailable()), refused);
        assert_eq!(leader_finder.cause(not_leader(None)), refused);
        let full = Refusal::of_item(Reason::NodeFull.into(), String::new(), 0);
        assert_eq!(leader_finder.cause(full.clone()), full);

        let stalled = Refusal::of_handshake(HandshakeFailure::Interrupted, "stalled".to_owned());
        leader_finder.failed("b:1", &stalled);
        assert!(!leader_finder.is_refused_everywhere());
        leader_finder.failed("b:1", &refused);
        assert!(leader_finder.is_refused_everywhere());
        leader_finder.failed("a:1", &not_leader(None));
        assert!(!leader_finder.is_refused_everywhere());
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_that_ends_a_stream_is_tried_first_and_then_forgotten() {
        let mut leader_finder = leader_finder(["a:1", "b:1", "c:1"]);
        leader_finder.succeeded("c:1");
        leader_finder.failed("c:1", &unavailable());
        assert_eq!(leader_finder.next().await, "c:1");
        leader_finder.failed("c:1", &unavailable());
        assert_eq!(leader_finder.cluster.leader(), None);
    }
}
