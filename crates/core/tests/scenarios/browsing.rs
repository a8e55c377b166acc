//! What feature level 4 stores for browsing messages: kept headers, the terms of outcomes, and failed attempts.

use ordo_core::limits::{KEPT_HEADERS_MAX, TRIES_MAX};
use ordo_core::{
    ClusterTime, Command, DestinationNumber, Entry, EventKind, FeatureLevel, INDEX_BLOCK, IndexKey,
    InterfaceConfig, Key, RaiseLevel, Row, WallTime,
};
use ordo_test_support::state_machine::bench::ReplicaAction;
use ordo_test_support::state_machine::scenario::{Scenario, Words, play, play_on, run};

fn at_level_3() -> Scenario {
    let mut scenario = Scenario::default();
    let level = FeatureLevel::V3;
    let entry = Entry {
        cluster_time: ClusterTime(0),
        wall_time: WallTime(0),
        position: scenario.bench.next_position(),
        commands: vec![Command::RaiseLevel(RaiseLevel { level })],
        level,
    };
    scenario.bench.apply(&entry, ReplicaAction::Restarts);
    scenario
}

/// The attempts without an answer, as sequence, destination, milliseconds since the start, and reason.
fn attempts(scenario: &Scenario) -> Vec<String> {
    let rows = scenario.bench.store.rows.iter();
    rows.filter_map(|pair| match pair {
        (Key::Event(_, sequence, ..), Row::Event(it))
            if it.kind == EventKind::DeliveryUnavailable =>
        {
            Some(format!(
                "{sequence} {} {} {}",
                it.place,
                it.at.0 % 1_000_000,
                it.reason
            ))
        }
        _ => None,
    })
    .collect()
}

#[test]
fn an_empty_value_is_a_header_only_if_the_producer_sets_it() {
    run("
        interface lab stages=check,send,print on_failure=halt -> version 1
        ingest a headers=note:,flag:,from:ward      -> 1
        headers 1                       -> note= flag= from=ward
        complete 1 check headers=flag:,from:,other: -> done
        headers 1                       -> note=
        # Without ingested headers, the first row is a stage's.
        ingest b                        -> 2
        complete 2 check headers=note:  -> done
        headers 2                       ->
        reject 1 send                   -> done
        resolve 1 edit headers=note:,from:desk      -> turn 4 released 0
        headers 1                       -> from=desk
    ");
}

#[test]
fn kept_headers_outlive_the_payload_and_go_with_the_record() {
    let scenario = play(
        "
        raise                           -> done
        interface lab stages=check dedup=2 granted  -> version 1
        ingest before headers=id:0      -> 1
        update version=1 stages=check dedup=2 keep=id,patient,room  -> version 2
        ingest a headers=id:1,room:4,from:ward      -> 2
        ingest b headers=id:2           -> 3
        ingest c headers=from:ward      -> 4
        complete 2 check headers=patient:7,room:    -> done
        complete 1,4 check              -> done
        reject 3 check                  -> done
        ack default 4                   -> checkpoint 4
        stored 2                        -> record
        kept 1                          ->
        kept 2                          -> id=1 patient=7
        kept 4                          ->
        time +900000000
        forget 4                        -> done
        kept 2                          ->
        # A dead letter keeps them, like its history.
        kept 3                          -> id=2
        discard 3                       -> done
    ",
    );
    let mut keys = scenario.bench.store.rows.keys();
    assert!(!keys.any(|key| matches!(key, Key::KeptHeaders(..))));
}

#[test]
fn a_copy_has_the_kept_headers_of_its_origin_and_of_the_copies_before_it() {
    run("
        raise                           -> done
        interface lab stages=check,send keep=id,patient keep_payload=24 granted -> version 1
        ingest a headers=id:1           -> 1
        reject 1 check                  -> done
        redrive 1                       -> as 2
        complete 2 check headers=patient:7  -> done
        reject 2 send                   -> done
        redrive 2                       -> as 3
        kept 3                          -> id=1 patient=7
        complete 3 send                 -> done
        ack default 3                   -> checkpoint 3
        resend default 3 3              -> 1 from 4
        kept 4                          -> id=1 patient=7
    ");
}

#[test]
fn an_edit_replaces_the_kept_headers_of_what_has_its_contents() {
    run("
        raise                           -> done
        interface lab delivery_on_failure=hold:key keep=id,patient granted -> version 1
        ingest a key=k headers=id:1,patient:7       -> 1
        refused default 1               -> checkpoint 1
        resolve_key k edit for=default headers=id:2 -> 1 from 2
        kept 1                          -> id=1 patient=7
        kept 2                          -> id=2
        refused default 2               -> checkpoint 2
        resolve_key k edit for=default  -> 1 from 3
        kept 2                          -> id=2
        kept 3                          ->
    ");
}

#[test]
fn the_message_that_gets_an_edit_is_found_by_its_headers() {
    run("
        raise                           -> done
        interface lab dedup=2 index=id delivery_on_failure=hold:key granted -> version 1
        ingest a headers=id:old         -> 1
        refused default 1               -> checkpoint 1
        # The index has nothing of the dead letter's time any more.
        time +900000000
        forget 1                        -> done
        find header=id:old              ->
        redrive 1/default edit headers=id:new       -> as 2
        find header=id:new              -> 2
        resolve 2/default edit headers=id:head      -> turn 2 released 0
        find header=id:head             -> 2
        ack default 2                   -> checkpoint 2
        ingest b key=k                  -> 3
        refused default 3               -> checkpoint 3
        resolve_key k edit for=default headers=id:key   -> 1 from 4
        find header=id:key              -> 4
    ");
    let in_place = "
        interface lab stages=check on_failure=halt index=id -> version 1
        ingest a                        -> 1
        reject 1 check                  -> done
        resolve 1 edit headers=id:new   -> turn 3 released 0
        find header=id:new              ->";
    run(&format!("raise -> done \n {in_place} 1"));
    play_on(&mut at_level_3(), in_place);
}

#[test]
fn a_long_value_is_cut_between_characters() {
    let long = "ü".repeat(200);
    let cut = "ü".repeat(127);
    run(&format!(
        "
        raise                           -> done
        interface lab keep=name         -> version 1
        ingest a headers=name:M{long}   -> 1
        kept 1                          -> name=M{cut}
        headers 1                       -> name=M{long}
    "
    ));
}

#[test]
fn kept_headers_are_few_and_distinct() {
    let wrong = |names: Vec<String>| {
        let config = InterfaceConfig {
            kept_headers: names,
            ..InterfaceConfig::default()
        };
        config.validate().err().map(|error| error.to_string())
    };
    let numbers = |count: usize| (0..count).map(|n| n.to_string()).collect();
    assert_eq!(wrong(numbers(KEPT_HEADERS_MAX)), None);
    let too_many = wrong(numbers(KEPT_HEADERS_MAX + 1));
    assert_eq!(
        too_many.as_deref(),
        Some("kept_headers is 9; allowed: 0 to 8")
    );
    for names in [vec![String::new()], vec!["id".to_owned(); 2]] {
        assert!(wrong(names).is_some_and(|text| text.starts_with("kept_headers is")));
    }
}

#[test]
fn a_finished_message_is_found_by_each_outcome_other_than_a_delivery() {
    run("
        raise                           -> done
        interface lab stages=check to=his,ris delivery_on_failure=hold:key granted -> version 1
        ingest fine,failed,filtered,cancelled       -> 1, 2, 3, 4
        ingest refused,parked key=k     -> 5, 6
        complete 1,5,6 check            -> done
        reject 2 check                  -> done
        filter 3 check                  -> done
        cancel 4                        -> done
        cancel 5/ris                    -> done
        ack his 4                       -> checkpoint 4
        refused his 5                   -> checkpoint 5
        ack his 6                       -> checkpoint 6
        find outcome=failed             ->
        ack ris 6                       -> checkpoint 6
        find outcome=failed             -> 2, 5
        find outcome=filtered           -> 3
        find outcome=cancelled          -> 4, 5
        find outcome=parked             -> 6
        time +900000000
        forget 6                        -> done
        find outcome=failed             ->
    ");
}

#[test]
fn a_plain_delivery_has_no_row_but_its_record() {
    let scenario = play(
        "
        raise                           -> done
        interface lab stages=check to=his,ris granted -> version 1
        ingest a,b headers=id:1         -> 1, 2
        complete 1 check                -> done
        complete 2 check for=his        -> done
        ack his 2                       -> checkpoint 2
        ack ris 1                       -> checkpoint 2
        stored 2                        -> record
    ",
    );
    let is_extra = |key: &Key| {
        matches!(
            key,
            Key::Term(..) | Key::TermHours(_) | Key::KeptHeaders(..) | Key::Event(..)
        )
    };
    assert!(!scenario.bench.store.rows.keys().any(is_extra));
}

#[test]
fn nothing_of_it_is_written_before_the_raise_whose_time_is_stored() {
    let refused = "refused: kept_headers needs feature level 4, and the cluster is at level 3: upgrade all nodes, then run \
                   `ordo cluster level raise`";
    let mut scenario = at_level_3();
    play_on(
        &mut scenario,
        &format!(
            "
        interface other keep=id         -> {refused}
        interface lab granted           -> version 1
        update version=1 keep=id        -> {refused}
        ingest a,b                      -> 1, 2
        unavailable default 1           -> checkpoint 0
        refused default 1               -> checkpoint 1
        stored 1                        -> payload record DeliveryRejected
        find outcome=failed             ->
    "
        ),
    );
    assert!(
        !scenario
            .bench
            .store
            .rows
            .contains_key(&Key::OutcomesIndexedAfter)
    );
    play_on(
        &mut scenario,
        "
        time +5
        raise                           -> done
        time +5
        raise                           -> done
        refused default 2               -> checkpoint 2
        find outcome=failed             -> 2
    ",
    );
    let row = scenario.bench.store.rows.get(&Key::OutcomesIndexedAfter);
    assert!(
        matches!(row, Some(Row::OutcomesIndexedAfter(ClusterTime(5)))),
        "{row:?}"
    );
}

#[test]
fn attempts_without_an_answer_stay_in_the_history_however_the_message_ends() {
    let scenario = play(
        "
        raise                           -> done
        interface lab to=his granted    -> version 1
        ingest a,b,c,d                  -> 1, 2, 3, 4
        time +10
        unavailable his 1 why=down      -> checkpoint 0
        time +10
        again his 1                     -> checkpoint 0
        unavailable his 1 why=silent sent=1     -> checkpoint 0
        time +10
        end his lost=1                  -> done
        grant his                       -> epoch 5 after 0
        ack his 1                       -> checkpoint 1
        unavailable his 2 why=down      -> checkpoint 1
        refused his 2                   -> checkpoint 2
        unavailable his 3 why=down      -> checkpoint 2
        cancel 3/his                    -> done
        # A skip marker is no attempt to deliver the message.
        unavailable his 3 why=marker    -> checkpoint 2
        ack his 4                       -> checkpoint 4
    ",
    );
    let expected = [
        "1 his 10 down",
        "1 his 20 silent",
        "1 his 30 consumer consumer vanished with the message in flight",
        "2 his 30 down",
        "3 his 30 down",
    ];
    assert_eq!(attempts(&scenario), expected);
}

#[test]
fn a_long_outage_leaves_its_last_attempts_and_says_so() {
    let mut scenario = play(
        "
        raise                           -> done
        interface lab to=his granted    -> version 1
        ingest a                        -> 1
    ",
    );
    for _ in 0..20 {
        play_on(
            &mut scenario,
            "time +1 \n unavailable his 1 why=down -> checkpoint 0",
        );
    }
    play_on(&mut scenario, "ack his 1 -> checkpoint 1");
    let attempts = attempts(&scenario);
    assert_eq!(attempts.len(), TRIES_MAX);
    assert_eq!(
        attempts[0],
        "1 his 13 down (only the last 8 attempts are kept)"
    );
    assert_eq!(attempts[TRIES_MAX - 1], "1 his 20 down");
}

#[test]
fn a_block_has_terms_for_what_none_of_its_messages_had() {
    let mut scenario = play(
        "
        raise                           -> done
        interface lab stages=check to=his,ris granted -> version 1
    ",
    );
    let mut commands = Vec::new();
    for sequence in 1..=4 * INDEX_BLOCK {
        let report = match sequence {
            257..=512 => format!("complete {sequence} check for=his"),
            // The only delivery of the third block.
            768 => "complete 768 check".to_owned(),
            _ => format!("filter {sequence} check"),
        };
        for line in [format!("ingest m{sequence}"), report] {
            commands.push(scenario.command(&Words::of(&line)));
        }
    }
    let entry = Entry {
        cluster_time: ClusterTime(0),
        wall_time: WallTime(0),
        position: scenario.bench.next_position(),
        commands,
        level: FeatureLevel::V4,
    };
    scenario.bench.apply(&entry, ReplicaAction::Gathers);
    // The second replica restarts within the first block. The destinations change within the fourth.
    play_on(
        &mut scenario,
        "
        ack his 1024                    -> checkpoint 1024
        ack ris 100                     -> checkpoint 100
        ack ris 800                     -> checkpoint 800
        update version=1 stages=check to=his,ris,lis -> version 2
        ack ris 1024                    -> checkpoint 1024
    ",
    );
    let terms = scenario.bench.store.terms(scenario.interface().id);
    let his = DestinationNumber(0);
    let ris = DestinationNumber(1);
    for (term, expected) in [
        (IndexKey::none_delivered(None), &[256][..]),
        (IndexKey::none_delivered(Some(his)), &[256]),
        (IndexKey::none_delivered(Some(ris)), &[256, 512]),
        (IndexKey::none_meant_for(his), &[]),
        (IndexKey::none_meant_for(ris), &[512]),
    ] {
        let found = terms.iter().filter(|(there, _)| *there == term);
        let found: Vec<u64> = found.map(|(_, sequence)| sequence.0).collect();
        assert_eq!(found, expected, "{term:?}");
    }
}
