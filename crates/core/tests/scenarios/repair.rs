//! Many dead letters at once, messages sent once more, and what is kept for that.

use ordo_test_support::state_machine::scenario::{play, play_on, run};

#[test]
fn dead_letters_are_redriven_all_or_none() {
    run("
        interface lab stages=check to=his,ris granted -> version 1
        ingest a,b,c,d                  -> 1, 2, 3, 4
        reject 1 check                  -> done
        complete 2 check                -> done
        ack his 1                       -> checkpoint 1
        refused his 2                   -> checkpoint 2
        ack ris 1                       -> checkpoint 1
        refused ris 2                   -> checkpoint 2
        reject 4 check                  -> done
        dead_letters                    -> 1 Rejected, 2/his DeliveryRejected, 2/ris DeliveryRejected, 4 Rejected
        redrive_all 1,3                 -> refused: sequence 3 has no dead letter of a stage
        redrive_all 1,2                 -> refused: sequence 2 has no dead letter of a stage
        dead_letters                    -> 1 Rejected, 2/his DeliveryRejected, 2/ris DeliveryRejected, 4 Rejected
        # In place where that is possible, the others in their old order.
        redrive_all 4,2/ris,1,2/his,1   -> in place above 2, 3 from 5
        dead_letters                    -> 1 Rejected as 5, 2/his DeliveryRejected as 6, 2/ris DeliveryRejected as 7, 4 Rejected as 4
        redrive_all 1                   -> refused: the dead letter is being redriven as sequence 5
        complete 3,4,5 check            -> done
        see his                         -> 3, 4, 5, 6, (7)
        see ris                         -> 3, 4, 5, (6), 7
        ack his 6                       -> checkpoint 7
        ack ris 7                       -> checkpoint 7
        dead_letters                    ->
        stored 2                        -> record DeliveryRejected DeliveryRejected Redriven Redriven
    ");
}

#[test]
fn a_delivered_redrive_ends_its_dead_letter_while_another_destination_is_down() {
    run("
        raise                           -> done
        interface lab to=his,ris granted -> version 1
        ingest a                        -> 1
        refused his 1 own               -> checkpoint 1
        redrive_all 1/his               -> in place above 1, 1 from 2
        dead_letters                    -> 1/his DeliveryRejected as 2
        ack his 2                       -> checkpoint 2
        dead_letters                    ->
        see ris                         -> 1, (2)
        ack ris 1                       -> checkpoint 2
    ");
}

#[test]
fn a_message_that_gets_its_key_late_moves_behind_a_redrive_without_key_holds() {
    run("
        raise                           -> done
        interface lab stages=check granted -> version 1
        ingest a key=P                  -> 1
        ingest b                        -> 2
        reject 1 check                  -> done
        redrive_all 1                   -> in place above 1, 1 from 3
        complete 2 check key=P          -> done
        watermark                       -> 2
        complete 3 check                -> done
        watermark                       -> 4
    ");
}

#[test]
fn a_block_of_dead_letters_needs_capacity_in_the_backlog() {
    run("
        interface lab stages=check backlog=3    -> version 1
        ingest a,b                      -> 1, 2
        reject 1,2 check                -> done
        redrive_all 1,2                 -> refused: 2 re-entering messages would exceed the backlog limit of 3
        redrive_all 1                   -> in place above 2, 1 from 3
    ");
}

#[test]
fn delivered_messages_are_sent_once_more_to_one_destination() {
    run("
        interface lab stages=check to=his,ris keep_payload=24 granted -> version 1
        ingest a headers=from:ward      -> 1
        ingest b                        -> 2
        complete 1 check payload=aa headers=by:it   -> done
        complete 2 check                -> done
        ack his 2                       -> checkpoint 2
        resend ris 1 2                  -> refused: sequence 1 is not delivered yet
        ack ris 2                       -> checkpoint 2
        stored 1                        -> payload headers0 headers1 record
        ingest c                        -> 3
        resend his 1 2                  -> 2 from 4
        slot 4                          -> ready turn 1 attempts 0 losses 0 from 0
        complete 3 check                -> done
        see his                         -> 3, 4, 5
        see ris                         -> 3, (4), (5)
        ack his 5                       -> checkpoint 5
        ack ris 3                       -> checkpoint 5
        stored 1                        -> payload headers0 headers1 record Resent
        # What was sent once more can be sent again, too.
        resend his 4 4                  -> 1 from 6
        resend 7 4 4                    -> refused: destination number 7 does not exist
    ");
}

#[test]
fn what_is_no_longer_kept_is_not_sent_again() {
    run("
        interface lab keep_payload=24 granted -> version 1
        ingest a                        -> 1
        ack default 1                   -> checkpoint 1
        time +3600000
        ingest b                        -> 2
        ack default 2                   -> checkpoint 2
        resend default 1 1              -> 1 from 3
        time +86400000
        forget 0                        -> done
        # One that is on its way again still needs its payload.
        stored 1                        -> payload record Resent
        stored 2                        -> payload record
        ack default 3                   -> checkpoint 3
        stored 1                        -> record Resent
        resend default 1 2              -> refused: the payload of sequence 1 is no longer kept
        resend default 3 3              -> refused: the payload of sequence 3 is no longer kept
        resend default 2 2              -> 1 from 4
    ");
}

#[test]
fn payloads_go_when_they_are_not_to_be_kept_any_more() {
    run("
        interface lab stages=check granted -> version 1
        ingest a                        -> 1
        complete 1 check                -> done
        ack default 1                   -> checkpoint 1
        stored 1                        -> record
        update version=1 stages=check keep_payload=24   -> version 2
        resend default 1 1              -> refused: the payload of sequence 1 is no longer kept
        ingest b,c,d                    -> 2, 3, 4
        reject 2 check                  -> done
        complete 3 check                -> done
        ack default 3                   -> checkpoint 3
        stored 3                        -> payload record
        update version=2 stages=check   -> version 3
        stored 3                        -> record
        # A dead letter and an unfinished message have theirs.
        stored 2                        -> payload record Rejected
        stored 4                        -> payload
        discard 2                       -> done
        stored 2                        -> record Rejected Discarded
    ");
}

#[test]
fn an_id_is_known_while_anything_made_of_its_message_can_be_delivered() {
    run("
        interface lab stages=check dedup=2 hold_key granted -> version 1
        ingest a                        -> 1
        ingest b,c key=k                -> 2, 3
        reject 1,2 check                -> done
        resolve_key k retry             -> 2 from 4
        redrive 1                       -> as 6
        # The dead letter of the redrive takes the place of the first one.
        reject 6 check                  -> done
        ack default 3                   -> checkpoint 3
        reject 4 check                  -> done
        complete 5 check                -> done
        ingest x,y,z                    -> 7, 8, 9
        filter 7,8,9 check              -> done
        ack default 9                   -> checkpoint 9
        dead_letters                    -> 4 Rejected, 5 HeldKey, 6 Rejected
        ingest a                        -> 1 again
        ingest b                        -> 2 again
        ingest c                        -> 3 again
        ingest c payload=other          -> refused: the message_id was already accepted as sequence 3 with another payload or other headers; repeat it unchanged, since a new message_id makes a second message
        discard 6                       -> done
        ingest a                        -> 10
    ");
}

/// Notes on a message whose record is gone would stay for good.
#[test]
fn what_has_no_record_any_more_is_not_sent_again() {
    run("
        interface lab keep_payload=24 dedup=2 granted -> version 1
        ingest a,b,c                            -> 1, 2, 3
        ack default 3                           -> checkpoint 3
        forget 1                                -> done
        resend default 1 1                      -> refused: the payload of sequence 1 is no longer kept
        stored 1                                -> payload
        resend default 2 3                      -> 2 from 4
    ");
}

#[test]
fn a_repair_in_parts_stops_the_interface_and_appends_nothing_twice() {
    let unfinished = format!("refused: {}", ordo_core::Refusal::RepairUnfinished);
    let outdated = format!("refused: {}", ordo_core::Refusal::RepairOutdated);
    run(&format!(
        "
        raise                                -> done
        interface lab stages=map to=his,ris hold_key granted -> version 1
        ingest a,b,c,d,e key=k               -> 1, 2, 3, 4, 5
        complete 1,2,4 map                   -> done
        reject 3 map                         -> done
        repair r whole replace=1/his seen=4  -> {outdated}
        repair r begin                       -> 0 repaired
        repair r middle replace=1/his move=2/his -> 1 repaired
        repair r middle replace=1/ris        -> {outdated}
        repair other begin                   -> {unfinished}
        end_hold                             -> {unfinished}
        ingest f key=k                       -> 8
        complete 5,6,8 map                   -> done
        watermark                            -> 4
        repair r end replace=3 move=4,5 seen=7 -> 2 repaired
        repair r whole replace=1/ris         -> {outdated}
        complete 9 map                       -> done
        see ris                              -> 1, 2, skip 3, skip 4, skip 5, (6), (7), skip 8, 9, 10, 11, 12
        see his                              -> skip 1, skip 2, skip 3, skip 4, skip 5, 6, 7, skip 8, 9, 10, 11, 12
        ack his 12                           -> checkpoint 12
        ack ris 12                           -> checkpoint 12
        dead_letters                         ->
    "
    ));
}

#[test]
fn messages_from_below_level_6_may_have_keys_of_stages_until_they_finish() {
    let mut scenario = play(
        "
        raise to=5                       -> done
        interface lab stages=map granted -> version 1
        ingest a                         -> 1
        complete 1 map key=k             -> done
        raise                            -> done
    ",
    );
    assert!(scenario.interface().may_have_keys_of_stages());
    play_on(&mut scenario, "ack default 1 -> checkpoint 1");
    assert!(!scenario.interface().may_have_keys_of_stages());
}

#[test]
fn a_repair_that_is_abandoned_halfway_keeps_all_destinations_held() {
    let abandoned = ordo_core::Refusal::RepairAbandoned;
    let scenario = play(&format!(
        "
        raise to=6                       -> done
        interface lab to=his,ris granted -> version 1
        ingest a,b key=k                 -> 1, 2
        repair r begin                   -> 0 repaired
        raise                            -> done
        repair r middle replace=1/his    -> 1 repaired
        repair other abandon             -> changed false
        repair r abandon                 -> changed true
        repair r whole move=2/his        -> refused: {abandoned}
        end_hold                         -> unchanged
    "
    ));
    let interface = scenario.interface();
    assert!(interface.is_repair_check_due());
    for destination in &interface.destinations {
        assert!(interface.repair_hold(destination).is_some());
    }
}

#[test]
fn a_postponed_repair_stays_known_and_keeps_only_the_holds_that_it_took_over() {
    let mut scenario = play(
        "
        raise                            -> done
        interface lab to=his,ris granted -> version 1
        ingest a,b key=k                 -> 1, 2
        hold for=his                     -> his
        repair r begin                   -> 0 repaired
        repair r postpone                -> changed true
        end_hold                         -> his
    ",
    );
    let interface = scenario.interface();
    assert_eq!(interface.repairs.current().map(|(id, _)| id), Some("r"));
    assert!(interface.repair_hold(&interface.destinations[0]).is_some());
    assert!(interface.repair_hold(&interface.destinations[1]).is_none());
    play_on(
        &mut scenario,
        "
        repair r begin                -> 0 repaired
        repair r middle replace=1/his -> 1 repaired
        repair r postpone             -> changed false
        repair r end move=2/his       -> 1 repaired
    ",
    );
}
