//! Tests that every check of [`ClusterChecker`] fails where it must, since most planted bugs are found by another one first.
//! `replicas_agree` is missing here: planted bugs of the state are found by it.
#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

use bytes::Bytes;
use openraft::vote::RaftLeaderId;
use ordo_core::{
    ClusterTime, Command, CreateInterface, Digest, Ingest, InterfaceConfig, InterfaceId, MessageId,
    Outcome, ProbeStage, Report, RunPosition, Sequence, StageConfig, StageNumber, State, Turn,
    WallTime,
};
use ordo_node::config::RaftTiming;
use ordo_storage::{Entry, EntryData, EntryPayload, LeaderId, LogId, Vote};
use simulations::Notes;
use simulations::checker::{ClusterChecker, RaftStatus, Voters};
use simulations::sim_host::SimHost;
use std::collections::BTreeSet;
use std::sync::Arc;
use tempfile::TempDir;
use uuid::Uuid;

/// Three nodes that do not run.
struct World {
    notes: Notes,
    watch: ClusterChecker,
    nodes: [Arc<SimHost>; 3],
    _directory: TempDir,
}

impl World {
    fn new() -> Self {
        let notes = Notes::new(false);
        let directory = tempfile::tempdir().unwrap();
        let host = |id| {
            let root = directory.path();
            let timing = RaftTiming::default();
            SimHost::new(id, root, timing, Vec::new(), id, notes.clone())
        };
        Self {
            watch: ClusterChecker::new(notes.clone()),
            nodes: [1, 2, 3].map(host),
            notes,
            _directory: directory,
        }
    }

    /// Puts the entries into the log of `node`, and marks them as safe there.
    fn has(&self, node: usize, entries: &[Entry]) {
        self.watch.appended(&self.nodes[node], entries);
        let last = entries.last().map(|entry| entry.log_id);
        self.watch.acknowledged(&self.nodes[node], last);
    }

    fn applies(&self, node: usize, last: u64) {
        let voters = Voters {
            sets: vec![BTreeSet::from([1, 2, 3])],
            since: 0,
        };
        let node = &self.nodes[node];
        let state = State::default();
        self.watch.applied(node, &voters, &state, last);
    }

    #[track_caller]
    fn is_fine(&self) {
        assert_eq!(self.notes.violations(), []);
    }

    #[track_caller]
    fn found(&self, check: &str) {
        let violations = self.notes.violations();
        let found: Vec<&str> = violations.iter().map(|found| &*found.check).collect();
        assert_eq!(found, [check]);
    }
}

fn at(term: u64, index: u64) -> LogId {
    LogId {
        leader_id: LeaderId::new(term, 1),
        index,
    }
}

fn entry(term: u64, index: u64, data: &'static [u8]) -> Entry {
    Entry {
        log_id: at(term, index),
        payload: EntryPayload::Normal(EntryData(Bytes::from_static(data))),
    }
}

/// Entries 1 to 5 of term 1. The one with the membership, and the one after it, are left to openraft.
fn five() -> Vec<Entry> {
    (1..=5).map(|index| entry(1, index, b"x")).collect()
}

/// Puts five entries on the first two nodes, applied by the first.
fn agreed() -> World {
    let world = World::new();
    world.has(0, &five());
    world.has(1, &five());
    world.applies(0, 5);
    world.is_fine();
    world
}

const FINE: RaftStatus = RaftStatus {
    term: 2,
    purged: 1,
    snapshot: 2,
    applied: 3,
    committed: 4,
    last: 5,
};

#[test]
fn an_entry_must_be_the_same_in_every_log() {
    let world = World::new();
    world.has(0, &five());
    world.has(1, &[entry(1, 1, b"x"), entry(1, 2, b"another")]);
    world.found("log_matching");
}

#[test]
fn what_is_applied_must_be_on_a_quorum() {
    let world = World::new();
    world.has(0, &five());
    world.has(1, &five()[..4]);
    world.watch.appended(&world.nodes[2], &five());
    world.applies(0, 4);
    world.is_fine();
    world.applies(0, 5);
    world.found("committed_on_a_quorum");
}

#[test]
fn what_is_applied_must_be_the_same_everywhere() {
    let world = agreed();
    let mut others = five();
    others[4] = entry(2, 5, b"y");
    world.has(2, &others);
    world.applies(2, 5);
    world.found("state_machine_safety");
}

#[test]
fn an_archived_entry_must_be_the_applied_one_or_safe_on_a_quorum() {
    let world = agreed();
    let sixth = [entry(1, 6, b"x")];
    let watch = &world.watch;
    assert!(watch.is_committed(&entry(1, 5, b"x")));
    assert!(!watch.is_committed(&entry(1, 5, b"y")));
    assert!(!watch.is_committed(&entry(2, 5, b"x")));
    world.has(0, &sixth);
    watch.appended(&world.nodes[1], &sixth);
    assert!(!watch.is_committed(&sixth[0]));
    world.has(1, &sixth);
    assert!(watch.is_committed(&sixth[0]));
}

#[test]
fn a_survivor_has_the_committed_log_up_to_where_its_own_differs() {
    let world = agreed();
    world.has(
        2,
        &[entry(1, 1, b"x"), entry(1, 2, b"x"), entry(2, 3, b"y")],
    );
    let committed = |node: usize| world.watch.committed_on(&world.nodes[node]);
    assert_eq!([committed(1), committed(2)], [5, 2]);
}

#[test]
fn what_was_applied_must_not_be_cut_off() {
    let world = agreed();
    world.watch.truncated(&world.nodes[1], Some(at(1, 5)));
    world.is_fine();
    world.watch.truncated(&world.nodes[1], Some(at(1, 4)));
    world.found("committed_immutable");
}

#[test]
fn a_leader_must_have_what_was_applied() {
    let world = agreed();
    world.watch.leads(&world.nodes[1], 2, 0);
    world.is_fine();
    world.has(2, &five()[..4]);
    world.watch.leads(&world.nodes[2], 2, 0);
    world.found("leader_completeness");
}

#[test]
fn a_vote_must_not_go_back() {
    let world = World::new();
    world.watch.vote_saved(&world.nodes[0], &Vote::new(2, 1));
    world.watch.vote_saved(&world.nodes[0], &Vote::new(3, 2));
    world.is_fine();
    world.watch.vote_saved(&world.nodes[0], &Vote::new(2, 1));
    world.found("monotonic_vote");
}

#[test]
fn a_vote_must_outlive_a_start() {
    let world = World::new();
    let node = &world.nodes[0];
    let vote = Vote::new(3, 2);
    world.watch.vote_saved(node, &vote);
    world.watch.log_opened(node, None, &[], Some(vote));
    world.is_fine();
    world.watch.log_opened(node, None, &[], None);
    world.found("vote_is_synced");
}

#[test]
fn what_was_acknowledged_must_outlive_a_start() {
    let world = agreed();
    world.watch.log_opened(&world.nodes[1], None, &five(), None);
    world.is_fine();
    world
        .watch
        .log_opened(&world.nodes[1], None, &five()[..4], None);
    world.found("acknowledged_is_synced");
}

#[test]
fn indexes_must_be_in_order_and_never_go_back() {
    for further in [
        RaftStatus { term: 3, ..FINE },
        RaftStatus { applied: 4, ..FINE },
        RaftStatus {
            committed: 5,
            ..FINE
        },
    ] {
        let world = World::new();
        world.watch.check_raft_status(&world.nodes[0], FINE);
        world.watch.check_raft_status(&world.nodes[0], further);
        world.is_fine();
        world.watch.check_raft_status(&world.nodes[0], FINE);
        world.found("monotonic_raft");
    }
    for wrong in [
        RaftStatus { purged: 3, ..FINE },
        RaftStatus {
            snapshot: 4,
            ..FINE
        },
        RaftStatus { applied: 5, ..FINE },
        RaftStatus {
            committed: 6,
            ..FINE
        },
    ] {
        let world = World::new();
        world.watch.check_raft_status(&world.nodes[0], wrong);
        world.found("order_of_indexes");
    }
}

/// Applies commands as entry `index`.
fn apply(state: &mut State, index: u64, commands: Vec<Command>) {
    let entry = ordo_core::Entry {
        cluster_time: ClusterTime(index * 10_000),
        wall_time: WallTime(0),
        position: RunPosition {
            term: 1,
            run: 1,
            n: index,
        },
        commands,
        level: ordo_core::FeatureLevel::BASE,
    };
    state.apply(&ordo_core::Production, index, entry, &mut Vec::new());
}

#[test]
fn a_pause_must_end_with_what_was_tried() {
    let report = |turn, outcome| {
        vec![Command::Report(Report {
            interface: InterfaceId(Uuid::from_u128(1)),
            sequence: Sequence(1),
            stage: StageNumber(0),
            turn: Turn(turn),
            outcome,
            chain: Vec::new(),
            source: Default::default(),
        })]
    };
    let mut state = with_messages(1);
    let unavailable = Outcome::Unavailable {
        after_ms: 100,
        generation: 0,
        reason: String::new(),
    };
    apply(&mut state, 2, report(1, unavailable));
    let suspended = state.clone();
    let probe = ProbeStage {
        interface: InterfaceId(Uuid::from_u128(1)),
        stage: StageNumber(0),
        generation: 1,
        sequence: Sequence(1),
    };
    apply(&mut state, 3, vec![Command::ProbeStage(probe)]);
    let tried = state.clone();
    let reason = String::new();
    apply(&mut state, 4, report(3, Outcome::Filter { reason }));
    let resumed = state;

    let see = |states: &[&State]| {
        let world = World::new();
        world.has(0, &five());
        world.watch.leads(&world.nodes[0], 1, 1);
        for (index, state) in (2..).zip(states) {
            let voters = Voters::default();
            world.watch.applied(&world.nodes[0], &voters, state, index);
        }
        world
    };
    see(&[&suspended, &tried, &resumed]).is_fine();
    see(&[&suspended, &resumed]).found("pauses_end_with_a_try");
}

/// Creates a state with `count` unfinished messages on an interface with a window of 2.
fn with_messages(count: u64) -> State {
    let mut state = State::default();
    let interface = InterfaceId(Uuid::from_u128(1));
    let config = InterfaceConfig {
        window: 2,
        stages: vec![StageConfig::named("parse")],
        ..InterfaceConfig::default()
    };
    let create = CreateInterface {
        interface,
        name: "a".into(),
        config,
        start: Default::default(),
    };
    let ingest = |n: u64| {
        Command::Ingest(Ingest {
            interface,
            message_id: MessageId(Uuid::from_u128(u128::from(n))),
            digest: Digest(u128::from(n).to_be_bytes()),
            payload: Bytes::new(),
            headers: Vec::new(),
            numbered: None,
            session: None,
            key: None,
            lookup: ordo_core::Lookup::Skipped,
            awaits_verdict: false,
        })
    };
    let commands = [Command::CreateInterface(Box::new(create))]
        .into_iter()
        .chain((1..=count).map(ingest));
    let entry = ordo_core::Entry {
        cluster_time: ClusterTime(0),
        wall_time: WallTime(0),
        position: RunPosition {
            term: 1,
            run: 1,
            n: 1,
        },
        commands: commands.collect(),
        level: ordo_core::FeatureLevel::BASE,
    };
    state.apply(&ordo_core::Production, 1, entry, &mut Vec::new());
    state
}

#[test]
fn a_window_must_hold_and_no_interface_may_go_back() {
    let world = World::new();
    let node = &world.nodes[0];
    let voters = Voters::default();
    for (index, count) in [(1, 1), (2, 2)] {
        let state = with_messages(count);
        world.watch.applied(node, &voters, &state, index);
        world.is_fine();
    }
    world.watch.applied(node, &voters, &with_messages(3), 3);
    world.found("caps_hold");

    let world = World::new();
    let node = &world.nodes[0];
    let state = with_messages(2);
    world.watch.applied(node, &voters, &state, 1);
    world.is_fine();
    world.watch.applied(node, &voters, &with_messages(1), 2);
    world.found("monotonic_interface");
}
