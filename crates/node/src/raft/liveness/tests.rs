use super::*;
use openraft::vote::RaftLeaderId;
use ordo_storage::LeaderId;
use tokio::time::advance;

const SECOND: Duration = Duration::from_secs(1);

/// Three nodes that exchange probes. Each has the log through index 10.
struct Nodes {
    nodes: BTreeMap<u64, Liveness>,
    leader: u64,
    /// The leader's log goes on to this index, without a commit.
    last_index: u64,
    /// The index that the followers have stored.
    stored: u64,
    hung: BTreeMap<u64, Duration>,
    down: Vec<u64>,
    tie_breakers: Vec<u64>,
    /// Links that lose large packets.
    lossy: Vec<(u64, u64)>,
    sync: Duration,
    round_trip: Duration,
}

impl Nodes {
    fn new() -> Self {
        Self {
            nodes: (1..=3).map(|id| (id, Liveness::new(id))).collect(),
            leader: 1,
            last_index: 10,
            stored: 10,
            hung: BTreeMap::new(),
            down: Vec::new(),
            tie_breakers: Vec::new(),
            lossy: Vec::new(),
            sync: Duration::ZERO,
            round_trip: Duration::ZERO,
        }
    }

    /// Lets time pass, and returns the leader's successor.
    async fn after(&mut self, seconds: u32) -> Option<u64> {
        for _ in 0..seconds {
            advance(SECOND).await;
            self.hung.values_mut().for_each(|it| *it += SECOND);
            for (id, node) in &self.nodes {
                let current = self.hung.get(id).copied().unwrap_or_default();
                let last = if *id == self.leader {
                    self.last_index
                } else {
                    10
                };
                let others = (1..=3).filter(|it| it != id);
                node.observe(LivenessSample {
                    leads: *id == self.leader,
                    voters: vec![BTreeSet::from([1, 2, 3])],
                    others: others.clone().map(|it| (it, self.stored)).collect(),
                    last_log_id: Some(LogId::new(LeaderId::new(1, 1), last)),
                    committed_index: 10,
                    avoids_leadership: self.tie_breakers.contains(id),
                    lease: Duration::from_millis(600),
                    writes: WriteLatency {
                        current,
                        slow_for: current,
                        last_age: None,
                        last: self.sync,
                    },
                    ..LivenessSample::default()
                });
                for to in others {
                    let is_up = !self.down.contains(&to);
                    node.record_small_probe(
                        to,
                        is_up.then(|| self.nodes[&to].report()),
                        self.round_trip,
                    );
                    node.record_large_request(to, is_up && !self.lossy.contains(&(*id, to)));
                }
            }
        }
        self.nodes[&self.leader].successor().map(|it| it.node_id)
    }

    fn stall(&self) -> String {
        let mut problems = self.nodes[&self.leader].problems().into_iter();
        let stall = problems.find(|it| it.kind() == Kind::CommitsStalled);
        stall.map(|it| it.text).unwrap_or_default()
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_whose_disk_hangs_gives_way_only_to_a_healthy_quorum() {
    let mut nodes = Nodes::new();
    assert_eq!(nodes.after(20).await, None);
    nodes.hung.insert(1, Duration::ZERO);
    assert_eq!(nodes.after(4).await, None);
    assert_eq!(
        (nodes.after(1).await, nodes.stall()),
        (Some(3), String::new())
    );
    nodes.hung.insert(2, Duration::ZERO);
    assert_eq!(nodes.after(7).await, None);
    let stall = nodes.stall();
    assert!(stall.contains("disk of node 1") && stall.contains("disk of node 2"));
    assert!(nodes.nodes[&3].check().is_err());
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_loses_large_packets_gives_way_to_a_node_that_would_win_and_commit() {
    let mut nodes = Nodes::new();
    (nodes.lossy, nodes.last_index) = (vec![(1, 2), (1, 3), (3, 1), (3, 2)], 11);
    assert_eq!(nodes.after(6).await, Some(2));
    // Node 2 could replicate to node 1, which has the longer log and would not vote for it.
    nodes.down = vec![3];
    assert_eq!(nodes.after(6).await, None);
    nodes.down.clear();
    nodes.lossy.extend([(2, 1), (2, 3)]);
    assert_eq!(nodes.after(6).await, None);
    assert!(
        nodes
            .stall()
            .contains("from node 1 do not arrive at node 2")
    );
}

#[tokio::test(start_paused = true)]
async fn for_an_unexplained_stall_each_node_is_tried_once() {
    let mut nodes = Nodes::new();
    nodes.last_index = 11;
    for stored in 1..=10 {
        nodes.stored = stored;
        assert_eq!(nodes.after(5).await, None, "replication advances");
    }
    for expected in [Some(3), Some(2), None] {
        assert_eq!(nodes.after(12).await, expected);
        nodes.nodes[&nodes.leader].start_backoff();
        nodes.leader = expected.unwrap_or(nodes.leader);
    }
    assert!(nodes.stall().contains("node 1 has stored 10 of 11"));
}

#[tokio::test(start_paused = true)]
async fn a_candidacy_is_delayed_longer_each_time_but_never_barred() {
    let node = Liveness::new(1);
    assert!(!node.delays_candidacy(SECOND));
    for delay in [2, 4, 8, 8] {
        node.start_backoff();
        node.record_leader_contact();
        advance(delay * SECOND).await;
        assert!(node.delays_candidacy(SECOND));
        advance(SECOND).await;
        assert!(!node.delays_candidacy(SECOND));
    }
}

#[tokio::test(start_paused = true)]
async fn elections_are_spaced_further_until_one_succeeds() {
    let node = Liveness::new(1);
    let seconds_after = async |term| {
        let began = Instant::now();
        node.record_election_start(LeaderId::new(term, 2));
        node.record_election_start(LeaderId::new(term, 3));
        while node.awaits_leader() {
            advance(SECOND).await;
        }
        began.elapsed().as_secs()
    };
    for (term, seconds) in (1..).zip([0, 1, 2, 4, 8, 12, 12]) {
        assert_eq!(seconds_after(term).await, seconds);
    }
    node.record_election_start(LeaderId::new(8, 2));
    let mut seen = LivenessSample {
        committed_term: 8,
        ..LivenessSample::default()
    };
    seen.writes.last = SECOND / 4;
    node.observe(seen);
    assert!(!node.awaits_leader());
    assert_eq!(seconds_after(9).await, 4);
}

#[tokio::test(start_paused = true)]
async fn lasting_slowness_is_reported_before_the_supported_range_ends() {
    let mut nodes = Nodes::new();
    for (sync_ms, round_trip_ms, seconds, expected) in [
        (399, 119, 20, None),
        (900, 900, 5, None),
        (
            400,
            0,
            20,
            Some("a sync on node 1 takes 400 ms; elections are supported up to 500 ms"),
        ),
        (
            0,
            120,
            20,
            Some(
                "a round trip from node 1 to node 2 takes 120 ms; elections are supported up to 150 ms",
            ),
        ),
        (0, 0, 6, None),
    ] {
        nodes.sync = Duration::from_millis(sync_ms);
        nodes.round_trip = Duration::from_millis(round_trip_ms);
        assert_eq!(nodes.after(seconds).await, None);
        let problems = nodes.nodes[&1].problems();
        assert_eq!(problems.first().map(|it| it.text.as_str()), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_tie_breaker_hands_over_only_to_a_healthy_node_without_the_setting() {
    let preferred = async |change: fn(&mut Nodes)| {
        let mut nodes = Nodes::new();
        nodes.tie_breakers = vec![1, 3];
        change(&mut nodes);
        nodes.after(10).await;
        nodes.nodes[&1].preferred_leader()
    };
    assert_eq!(preferred(|it| it.down.push(3)).await, Some(2));
    assert_eq!(preferred(|it| it.down.push(2)).await, None);
    assert_eq!(preferred(|it| it.tie_breakers.push(2)).await, None);
    assert_eq!(preferred(|it| it.stored = 9).await, None);
    assert_eq!(preferred(|it| it.hung.extend([(2, SECOND)])).await, None);
    assert_eq!(preferred(|it| it.lossy = vec![(2, 1), (2, 3)]).await, None);
    assert_eq!(preferred(|it| it.nodes[&2].start_backoff()).await, None);
}

#[tokio::test(start_paused = true)]
async fn a_tie_breaker_leads_until_the_rooms_are_known_to_reach_each_other_again() {
    let mut nodes = Nodes::new();
    nodes.tie_breakers = vec![1];
    let cut = vec![(2, 3), (3, 2)];
    for (lossy, down, joins, stays) in [
        (cut.clone(), vec![], true, true),
        // A leader that claimed to join both sides would keep the status from suggesting a voter that does.
        (cut, vec![3], false, true),
        (vec![], vec![], false, false),
    ] {
        nodes.lossy = lossy;
        nodes.down = down;
        nodes.after(10).await;
        assert_eq!(nodes.nodes[&1].report().joins_split_voters, joins);
        assert_eq!(nodes.nodes[&1].preferred_leader().is_none(), stays);
    }
}

#[tokio::test(start_paused = true)]
async fn a_full_link_excuses_late_heartbeats_for_a_limited_time() {
    let mut nodes = Nodes::new();
    nodes.after(2).await;
    assert!(!nodes.nodes[&1].leads_over_full_link());
    nodes.nodes[&1].transfer_advanced(2, LARGE_BYTES as u64);
    for node_id in [2, 2, 3] {
        nodes.nodes[&node_id].record_slow_append();
    }
    for (seconds, is_excused) in [(1, true), (3, true), (1, false)] {
        nodes.after(seconds).await;
        assert_eq!(nodes.nodes[&1].leads_over_full_link(), is_excused);
        assert_eq!(nodes.nodes[&2].awaits_leader(), is_excused);
        assert!(
            !nodes.nodes[&3].awaits_leader(),
            "one report delays no failover"
        );
    }
}
