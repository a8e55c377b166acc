//! Operator holds, first sequences, and switching an interface back and over.

use super::restore::{ahead, audit, recover};
use ordo_core::{BeginOrder, Command, MessageId, Refusal, Reply, Sequence, WallTime};
use ordo_test_support::state_machine::scenario::{Scenario, id_of, play, play_on, run};

/// The reason of each destination's operator hold.
fn holds(scenario: &Scenario) -> Vec<Option<&str>> {
    let destinations = scenario.interface().numbered_destinations();
    destinations
        .map(|(_, it)| it.operator_hold().map(|hold| hold.reason.as_str()))
        .collect()
}

/// Whether the leader would send to each destination.
fn sends(scenario: &Scenario) -> Vec<bool> {
    let interface = scenario.interface();
    let now = scenario.bench.state.cluster_time();
    let destinations = interface.destinations.iter();
    destinations.map(|it| interface.sends_to(it, now)).collect()
}

#[test]
fn everything_is_refused_below_level_4() {
    let mut scenario = play("interface lab -> version 1");
    for (line, feature) in [
        ("hold", "an operator hold"),
        ("end_hold", "an operator hold"),
        ("first 5", "first_sequence"),
        ("switch back", "switching an interface back or over"),
        ("interface new held", "creating an interface held"),
        ("interface new first=5", "first_sequence"),
    ] {
        let refusal = format!(
            "{feature} needs feature level 4, and the cluster is at level 2: upgrade all nodes, then run \
             `ordo cluster level raise`"
        );
        play_on(&mut scenario, &format!("{line} -> refused: {refusal}"));
    }
}

#[test]
fn a_hold_stops_sending_and_lets_deliveries_in_flight_be_answered() {
    let mut scenario = play(
        "raise to=4                             -> done
         interface lab to=his,ris granted       -> version 1
         ingest a,b                             -> 1, 2
         by ann: hold for=his reason=downtime   -> his
         by ann: hold for=his reason=again      -> unchanged
         ack his 1 epoch=1                      -> checkpoint 1
         tries his                              -> turn 1 repeats 0:
         hold for=5                             -> refused: destination number 5 does not exist",
    );
    assert_eq!(holds(&scenario), [Some("downtime"), None]);
    assert_eq!(sends(&scenario), [false, true]);
    play_on(
        &mut scenario,
        "by ann: hold                           -> ris
         end_hold for=his turn=0                -> refused: the turn is 1, not 0: another answer or decision came first; nothing changed
         by bob: end_hold for=his turn=1        -> his
         by bob: end_hold                       -> ris
         by bob: end_hold                       -> unchanged
         tries his                              -> turn 2 repeats 0:
         ack his 2 epoch=1                      -> checkpoint 2",
    );
    assert_eq!(sends(&scenario), [true, true]);
    let rows = [
        "hold-delivery [lab] downtime; deliveries to his",
        "hold-delivery [lab] deliveries to ris",
        "end-delivery-hold [lab] deliveries to his",
        "end-delivery-hold [lab] deliveries to ris",
    ];
    assert_eq!(audit(&scenario), rows);
}

#[test]
fn a_destination_sends_only_when_the_holds_for_all_reasons_have_ended() {
    for [first, second] in [["site0", "downtime"], ["downtime", "site0"]] {
        let mut scenario = play(&format!(
            "raise                                     -> done
             by ann: interface lab to=his held why=site0 -> version 1
             grant his                                 -> epoch 1 after 0
             hold reason=downtime                      -> his
             hold reason=downtime                      -> unchanged
             end_hold reason=site1                     -> unchanged
             end_hold reason={first}                   -> his"
        ));
        assert_eq!(
            (holds(&scenario), sends(&scenario)),
            (vec![Some(second)], vec![false])
        );
        play_on(&mut scenario, &format!("end_hold reason={second} -> his"));
        assert_eq!(sends(&scenario), [true]);
        for reason in 0..8 {
            play_on(&mut scenario, &format!("hold reason={reason} -> his"));
        }
        play_on(
            &mut scenario,
            r#"hold reason=8 -> refused: destination "his" has 8 operator holds, which is the limit; end one first
               end_hold      -> his"#,
        );
        assert_eq!(sends(&scenario), [true]);
    }
}

#[test]
fn a_pending_first_sequence_keeps_every_message_out_until_it_is_set() {
    for first in [1, 500] {
        run(&format!(
            "raise                       -> done
             interface lab pending       -> version 1
             update version=1            -> version 2
             ingest a                    -> refused: the interface accepts nothing until its first sequence is set with \
                                            `ordo interface update --first-sequence`
             first {first}               -> changed true
             first {first}               -> changed false
             ingest a                    -> {first}"
        ));
    }
}

#[test]
fn the_order_of_headers_does_not_count_and_what_level_4_accepted_is_still_known() {
    run("raise to=4                                   -> done
         interface lab                                -> version 1
         ingest a headers=w:3,d:7 digest=as_sent      -> 1
         raise                                        -> done
         ingest a headers=w:3,d:7 digest=any_order    -> 1 again
         ingest a headers=w:3,d:7,traceparent:1       -> 1 again
         ingest b headers=w:3,d:7 digest=any_order    -> 2
         ingest b headers=d:7,w:3 digest=any_order    -> 2 again
         ingest b headers=w:3,d:7 digest=any_order    -> 2 again");
}

#[test]
fn nothing_else_ends_a_hold_and_its_end_ends_nothing_else() {
    let mut scenario = play(
        "raise                                  -> done
         interface lab to=his held granted      -> version 1
         ingest a,b,c                           -> 1, 2, 3
         unavailable his 1 after=hold           -> checkpoint 0
         resume his                             -> turn 3
         skip his 1                             -> turn 4
         received his 2                         -> checkpoint 2
         update version=1 to=his,ris            -> version 2
         restore 2                              -> done
         release ingest delivery                -> released 1
         grant his                              -> epoch 33554433 after 2",
    );
    assert_eq!(holds(&scenario), [Some("created held"); 2]);
    assert!(!sends(&scenario)[0]);
    play_on(
        &mut scenario,
        "unavailable his 3 after=hold           -> checkpoint 2
         end_hold                               -> his, ris
         counts his                             -> delivered 1 skipped 1 attempts 0 until decided",
    );
}

#[test]
fn a_new_destination_is_held_if_all_others_were() {
    let mut scenario = play(
        "raise                                  -> done
         interface lab to=hsi held              -> version 1
         update version=1 to=his,ris            -> version 2",
    );
    assert_eq!(holds(&scenario), [Some("created held"); 2]);
    play_on(
        &mut scenario,
        "end_hold for=ris                       -> ris
         update version=2 to=his,ris,pacs       -> version 3",
    );
    assert_eq!(holds(&scenario), [Some("created held"), None, None]);
}

#[test]
fn an_interface_lives_from_the_highest_first_sequence() {
    let mut scenario = play(
        "raise                                  -> done
         interface lab stages=check to=his keep_payload=1 first=100000000000000 -> version 1
         grant his position=7                   -> epoch 1 after 99999999999999
         ingest a,b                             -> 100000000000000, 100000000000001
         ingest a                               -> 100000000000000 again
         cancel 7                               -> refused: sequence 7 is not known; the interface starts at 100000000000000
         complete 100000000000000,100000000000001 check -> done
         ack his 100000000000001                -> checkpoint 100000000000001
         counts his                             -> delivered 2 skipped 0 attempts 0 until 0
         resend his 100000000000000 100000000000000 -> 1 from 100000000000002
         ack his 100000000000002                -> checkpoint 100000000000002
         stored 100000000000001                 -> payload record
         time +900000000",
    );
    play_on(
        &mut scenario,
        "forget 100000000000002                 -> done
         stored 100000000000001                 ->
         first 100000000000000                  -> changed false
         first 5                                -> refused: first_sequence cannot be changed to 5: the interface has had messages, starting at 100000000000000",
    );
}

#[test]
fn the_first_sequence_is_lowered_only_while_nobody_can_hold_a_position() {
    let lowered = |first: u64| {
        let given = Sequence(9);
        let first = Sequence(first);
        format!(
            "refused: {}",
            Refusal::FirstSequenceLowered { given, first }
        )
    };
    let scenario = play(&format!(
        "raise                                  -> done
         interface lab to=his first=5000        -> version 1
         update version=1 to=his,ris            -> version 2
         by ann: first 100                      -> changed true
         by ann: first 100                      -> changed false
         grant his                              -> epoch 1 after 99
         first 9                                -> {}
         first 200                              -> changed true
         ingest a                               -> 200
         ack his 200 epoch=1                    -> refused: the answer has epoch 1, but the grant's epoch is 2
         see ris                                -> 200",
        lowered(100)
    ));
    assert_eq!(
        audit(&scenario),
        ["set-first-sequence [lab] from 5000 to 100"]
    );
    assert_eq!(scenario.interface().destinations[1].since, Sequence::ZERO);
    run(&format!(
        "raise                                  -> done
         interface lab first=50                 -> version 1
         restore 2                              -> done
         first 9                                -> {}
         first 60                               -> changed true",
        lowered(50)
    ));
}

#[test]
fn numbers_before_the_first_sequence_are_not_counted_as_lost() {
    let mut scenario = play(
        "raise                                  -> done
         interface lab to=his                   -> version 1
         restore 2                              -> done
         first 1000                             -> changed true
         grant his position=1004                -> epoch 33554433 after 999",
    );
    let position = ahead(&scenario).expect("it is held");
    assert_eq!((position.kept(), position.lost()), (0, 5));

    // The old cluster may have gone on from 1000, so its position acknowledges none of the tail's messages.
    scenario = play(
        "raise                                  -> done
         interface lab to=his first=1000        -> version 1",
    );
    recover(
        &mut scenario,
        "first 1 -> changed true \n ingest a,b -> 1, 2",
        2,
    );
    play_on(
        &mut scenario,
        "grant his position=1004 -> epoch 33554433 after 0",
    );
    assert!(ahead(&scenario).is_some());
}

#[test]
fn switching_back_needs_a_draining_and_drained_interface() {
    run("
        raise                                   -> done
        interface lab to=his granted            -> version 1
        ingest a                                -> 1
        switch back                             -> refused: switching back needs a draining interface; run `ordo interface drain` first
        update version=1 to=his draining        -> version 2
        switch back                             -> refused: switching back needs a drained interface: 1 messages are not delivered and 0 dead letters not resolved
        refused his 1                           -> checkpoint 1
        switch back                             -> refused: switching back needs a drained interface: 0 messages are not delivered and 1 dead letters not resolved
        discard 1/his                           -> done
        switch back                             -> changed true
    ");
}

#[test]
fn a_switched_back_interface_takes_nothing_new_until_it_is_switched_over() {
    let refused = format!("refused: {}", Refusal::SwitchedBack);
    let mut scenario = play(&format!(
        "raise                                  -> done
         interface lab to=his keep_payload=1 granted -> version 1
         ingest a by=p:1                        -> 1
         ack his 1                              -> checkpoint 1
         update version=1 to=his keep_payload=1 draining -> version 2
         by ann: switch back                    -> changed true
         by ann: switch back                    -> changed false
         update version=3 to=his keep_payload=1 silence=1000 -> version 4
         ingest a                               -> 1 again
         ingest b by=p:2                        -> {refused}
         resend his 1 1                         -> {refused}"
    ));
    let begin = Command::BeginOrder(BeginOrder {
        interface: scenario.interface().id,
        order: MessageId(id_of("order")),
        ttl_ms: 1_000,
        key: None,
        reopens: false,
    });
    let reply = super::restore::apply(&mut scenario, 0, begin);
    assert_eq!(reply, Reply::Refused(Refusal::SwitchedBack));
    let age_ms = |_: WallTime| 5_000;
    assert_eq!(scenario.interface().silent_for(age_ms), None);
    play_on(
        &mut scenario,
        "update version=4 to=his silence=1000 draining -> version 5
         by bob: switch over                    -> changed true
         ingest b by=p:2                        -> 2",
    );
    assert!(scenario.interface().silent_for(age_ms).is_some());
    assert_eq!(holds(&scenario), [Some("switched over")]);
    play_on(
        &mut scenario,
        "end_hold -> his \n switch over -> changed false",
    );
    assert_eq!(holds(&scenario), [None]);
    let rows = [
        "switch-back [lab] after sequence 1",
        "switch-over [lab] after sequence 1",
    ];
    assert_eq!(audit(&scenario), rows);
}
