//! Chained stages: several outcomes in one report, and the loss of such an assignment.

use ordo_core::{
    Command, Effect, Entry, FeatureLevel, Key, Mutation, Production, Sequence, WallTime,
};
use ordo_test_support::state_machine::scenario::{Scenario, Words, play, play_on, run};

fn chained(lines: &str) -> Scenario {
    let mut scenario = play(
        "
        raise                           -> done
        interface lab stages=check,enrich,route chained=enrich,route losses=1 -> version 1
        ingest a,b                      -> 1, 2
    ",
    );
    play_on(&mut scenario, lines);
    scenario
}

#[test]
fn a_chained_stage_needs_level_4() {
    run("
        interface lab stages=check,send chained=send -> refused: a chained stage needs feature level 4, and the cluster is at level 2: upgrade all nodes, then run `ordo cluster level raise`
    ");
}

#[test]
fn each_stage_of_a_chain_keeps_its_time_and_its_headers() {
    let scenario = chained("
        time +100
        complete 1 check headers=a:1,b:2 then complete 1 enrich took=30 headers=a: then complete 1 route took=20 -> done and 2 more
        slot 1                          -> ready turn 4 attempts 0 losses 0 from 0
        headers 1                       -> b=2
        watermark                       -> 1
        # No stage ends before the message was accepted.
        complete 2 check then complete 2 enrich took=500 then complete 2 route took=20 -> done and 2 more
    ");
    let times = |sequence| {
        let slot = scenario.interface().slot(Sequence(sequence));
        slot.expect("it is not delivered").stage_times()
    };
    assert_eq!([times(1), times(2)], [[50, 80, 100], [0, 80, 100]]);
}

#[test]
fn a_chain_on_a_stale_result_changes_nothing() {
    chained("
        complete 1 check                -> done
        complete 1 check turn=1 then complete 1 enrich -> refused: the report for turn 1, stage 0 came too late and changed nothing
        slot 1                          -> pending enrich turn 2 attempts 0 losses 0 from 0
    ");
}

#[test]
fn a_chain_ends_after_another_outcome_and_before_a_suspended_stage() {
    chained(
        "
        complete 1 check then outage 1 enrich then complete 1 route -> done and 1 more
        stage enrich                    -> suspended until 1000 probes 0 generation 1
        complete 2 check then complete 2 enrich -> done and 0 more
        slot 2                          -> pending enrich turn 2 attempts 0 losses 0 from 0
        complete 2 enrich then reject 2 route -> done and 1 more
        slot 2                          -> failed route Rejected turn 4 attempts 1 losses 0 from 0
    ",
    );
}

#[test]
fn a_lost_chain_counts_nothing_and_marks_the_message_for_good() {
    chained("
        timeout 1 check chain           -> done
        slot 1                          -> pending check turn 2 attempts 0 losses 0 from 0 unchained
        stored 1                        -> payload TimedOut
        lose 1 check turn=1 chain       -> refused: the report for turn 1, stage 0 came too late and changed nothing
        complete 1 check                -> done
        slot 1                          -> pending enrich turn 3 attempts 0 losses 0 from 0 unchained
        lose 1 enrich                   -> done
        dead_letters                    -> 1 Losses
    ");
}

#[test]
fn a_chain_stores_one_payload_and_asks_for_work_once() {
    let mut scenario = chained("");
    let line = "complete 1 check payload=first then complete 1 enrich payload=second";
    let command: Command = scenario.command(&Words::of(line));
    let interface = command.interface();
    let bench = &mut scenario.bench;
    let entry = Entry {
        cluster_time: bench.state.cluster_time(),
        wall_time: WallTime(0),
        position: bench.next_position(),
        commands: vec![command],
        level: FeatureLevel::V4,
    };
    let mut effects = Vec::new();
    bench
        .state
        .apply(&Production, bench.index + 1, entry, &mut effects);
    let sequence = Sequence(1);
    assert_eq!(
        effects,
        [Effect::Work {
            interface,
            sequence
        }]
    );
    let mutations = bench.state.take_mutations();
    let payloads = mutations
        .iter()
        .filter(|it| matches!(it, Mutation::Put(Key::Payload(..), _)));
    assert_eq!(payloads.count(), 1);
}
