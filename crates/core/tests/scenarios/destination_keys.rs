//! Keys that are held for one destination, consumers that vanish, and refusals in a row.

use ordo_test_support::state_machine::scenario::run;

/// Three messages of one key and one of another, with the first refused by `his`.
const REFUSED: &str = "
    raise                           -> done
    interface lab to=his,ris delivery_on_failure=hold:key keep_payload=24 granted -> version 1
    ingest new,change key=k         -> 1, 2
    ingest other key=o              -> 3
    ingest cancel key=k             -> 4
    refused his 1                   -> checkpoint 1
";

#[test]
fn a_refusal_holds_its_key_for_that_destination_only() {
    run(&format!("{REFUSED}
        see his                         -> skip 2, 3, skip 4
        see ris                         -> 1, 2, 3, 4
        held for=his                    -> k 1 1: 2 4
        held                            ->
        ingest later key=k              -> 5
        redrive 2/his                   -> refused: sequence 2 waits for a decision about its key: resolve the key, or cancel the message
        discard 1/his                   -> refused: sequence 1 waits for a decision about its key: resolve the key, or cancel the message
        cancel 4/his                    -> done
        resolve_key k retry             -> refused: no message of that key is held
        resolve_key k retry for=his     -> 3 from 6
        dead_letters                    -> 1/his DeliveryRejected as 6, 2/his HeldKey as 7, 5/his HeldKey as 8
        see his                         -> skip 2, 3, skip 4, skip 5, 6, 7, 8
        see ris                         -> 1, 2, 3, 4, 5, (6), (7), (8)
        ack his 8                       -> checkpoint 8
        ack ris 5                       -> checkpoint 8
        dead_letters                    ->
        counts his                      -> delivered 4 skipped 4 attempts 0 until 0
    "));
}

#[test]
fn a_message_without_a_key_is_skipped() {
    run("
        raise                           -> done
        interface lab delivery_on_failure=hold:key granted -> version 1
        ingest a,b                      -> 1, 2
        refused default 1               -> checkpoint 1
        see default                     -> 2
        held for=default                ->
    ");
}

#[test]
fn at_the_cap_the_destination_stops_and_what_it_had_not_reached_follows_the_block() {
    run("
        raise                           -> done
        interface lab stages=check delivery_on_failure=hold:key dead_letters=2 backlog=1 granted -> version 1
        ingest a,b,c,d key=k            -> 1, 2, 3, 4
        complete 1,2,3 check            -> done
        refused default 1               -> checkpoint 1
        see default                     -> skip 2
        watermark                       -> 3
        resolve_key k retry for=default -> 2 from 5
        see default                     -> skip 2, skip 3
        complete 4 check                -> done
        see default                     -> skip 2, skip 3, skip 4, 5, 6, 7, 8
        dead_letters                    -> 1/default DeliveryRejected as 5, 2/default HeldKey as 6, 3/default HeldKey as 7, 4/default HeldKey as 8
    ");
}

#[test]
fn a_block_that_is_refused_again_is_held_again_in_order() {
    run(&format!("{REFUSED}
        resolve_key k edit for=his      -> 3 from 5
        ack his 4                       -> checkpoint 4
        ingest later key=k              -> 8
        refused his 5                   -> checkpoint 5
        held for=his                    -> k 2 5: 6 7 8
        resolve_key k skip for=his hold=1 -> refused: the generation of the key's hold is 2, not 1: another decision came first; nothing changed
        resolve_key k skip for=his      -> 3 from 9
        dead_letters                    -> 5/his DeliveryRejected, 6/his HeldKey as 9, 7/his HeldKey as 10, 8/his HeldKey as 11
    "));
}

#[test]
fn a_resend_does_not_overtake_what_is_held() {
    run(&format!("{REFUSED}
        ack his 4                       -> checkpoint 4
        ack ris 4                       -> checkpoint 4
        resend his 4 4                  -> refused: sequence 4 would overtake an earlier message of its key, which is held: resolve the key first
        resend his 3 3                  -> 1 from 5
        resend ris 4 4                  -> 1 from 6
    "));
}

#[test]
fn a_consumer_that_vanishes_counts_as_a_repeat_and_at_the_limit_as_a_refusal() {
    run("
        interface lab                   -> version 1
        ingest a,b                      -> 1, 2
        grant default                   -> epoch 1 after 0
        end default lost=1              -> done
        # Version 0.1 counts nothing.
        tries default                   -> turn 0 repeats 0:
        raise                           -> done
        update version=1 delivery_losses=2  -> version 2
        grant default                   -> epoch 2 after 0
        end default                     -> done
        grant default                   -> epoch 3 after 0
        end default lost=1              -> done
        tries default                   -> turn 0 repeats 1: Lost consumer consumer vanished with the message in flight
        grant default                   -> epoch 4 after 0
        end default lost=1              -> done
        dead_letters                    -> 1/default DeliveryLosses
        grant default                   -> epoch 6 after 1
        end default lost=2              -> done
        see default                     -> 2
    ");
}

#[test]
fn refusals_in_a_row_halt_a_destination() {
    run("
        raise                           -> done
        interface lab delivery_halt_after=2 granted -> version 1
        ingest a,b,c,d,e                -> 1, 2, 3, 4, 5
        refused default 1               -> checkpoint 1
        ack default 2                   -> checkpoint 2
        refused default 3               -> checkpoint 3
        refused default 4               -> checkpoint 3
        counts default                  -> delivered 1 skipped 2 attempts 1 until decided
        resolve 4/default time_up       -> refused: sequence 4 is not at the head, or its hold time has not expired
        update version=1                -> refused: sequence 4 is held, and the new configuration would release it; nothing changed. Set release_held to confirm
        resolve 4/default skip          -> turn 4 released 0
        refused default 5               -> checkpoint 5
    ");
}

#[test]
fn a_destination_is_removed_with_its_held_keys_while_another_has_a_backlog() {
    run(&format!(
        "{REFUSED}
        update version=1 to=ris discard -> version 2
        dead_letters                    ->
        ack ris 4                       -> checkpoint 4
        slot 4                          -> finished
    "
    ));
}

#[test]
fn at_level_7_a_destination_is_removed_with_its_backlog_once_the_others_are_drained() {
    let refused = REFUSED.replace("raise", "raise to=7");
    run(&format!("{refused}
        update version=1 to=ris         -> refused: removing or reordering destinations needs a drained interface: 4 messages are not delivered and 3 dead letters not resolved
        update version=1 to=ris discard -> refused: apart from what is discarded, removing destinations needs a drained interface: 4 messages are not delivered and 0 dead letters not resolved
        ack ris 4                       -> checkpoint 4
        update version=1 to=ris keep_payload=24 discard -> version 2
        dead_letters                    ->
        slot 4                          -> finished
        resend ris 3 3                  -> 1 from 5
    "));
}
