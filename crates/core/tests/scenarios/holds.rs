//! What failures hold, who decides, and what is cancelled.

use ordo_test_support::state_machine::scenario::run;

#[test]
fn a_failed_message_is_held_for_a_time() {
    run("
        interface lab stages=check on_failure=hold:1000 -> version 1
        ingest a,b                      -> 1, 2
        complete 2 check                -> done
        time +100
        reject 1 check                  -> done
        waits                           -> Until(1100)
        see default                     ->
        time +999
        resolve 1 time_up               -> refused: sequence 1 is not at the head, or its hold time has not expired
        time +1
        resolve 1 time_up               -> turn 3 released 2
        see default                     -> skip 1, 2
        dead_letters                    -> 1 Rejected
        stored 1                        -> payload Rejected GivenUp
    ");
}

#[test]
fn the_time_of_a_hold_stands_still_while_the_interface_is_paused() {
    run("
        interface lab stages=check on_failure=hold:1000 paused  -> version 1
        ingest a                        -> 1
        time +500
        update version=1 stages=check on_failure=hold:1000  -> version 2
        reject 1 check                  -> done
        waits                           -> Until(1000)
        time +600
        update version=2 stages=check on_failure=hold:1000 paused   -> version 3
        time +9000
        resolve 1 time_up               -> refused: sequence 1 is not at the head, or its hold time has not expired
        update version=3 stages=check on_failure=hold:1000  -> version 4
        time +399
        resolve 1 time_up               -> refused: sequence 1 is not at the head, or its hold time has not expired
        time +1
        resolve 1 time_up               -> turn 3 released 1
    ");
}

#[test]
fn of_two_decisions_the_first_counts() {
    run("
        interface lab stages=check on_failure=hold:1000 -> version 1
        ingest a,b                      -> 1, 2
        reject 1,2 check                -> done
        time +1000
        # Its time has passed, but it is not its turn.
        resolve 2 time_up               -> refused: sequence 2 is not at the head, or its hold time has not expired
        resolve 1 retry turn=2          -> turn 3 released 0
        resolve 1 time_up turn=2        -> refused: the turn is 3, not 2: another answer or decision came first; nothing changed
        resolve 1 skip turn=2           -> refused: the turn is 3, not 2: another answer or decision came first; nothing changed
        resolve 1 skip                  -> refused: sequence 1 has not failed: there is nothing to decide
        slot 1                          -> pending check turn 3 attempts 0 losses 0 from 0
        complete 1 check                -> done
        resolve 2 time_up turn=2        -> turn 3 released 1
        resolve 2 skip turn=2           -> refused: sequence 2 is released: it can only be redriven at the tail, or cancelled for one destination
        resolve 3 skip                  -> refused: sequence 3 is not known; the last one is 2
        resolve 0 skip                  -> refused: sequence 0 is not known; the last one is 2
        see default                     -> 1, skip 2
    ");
}

#[test]
fn a_decision_before_a_messages_turn_may_be_revised_until_its_release() {
    run("
        interface lab stages=check on_failure=halt  -> version 1
        ingest a,b,c                    -> 1, 2, 3
        reject 2,3 check                -> done
        resolve 2 skip                  -> turn 3 released 0
        resolve 3 skip turn=any         -> turn 3 released 0
        resolve 2 retry                 -> turn 4 released 0
        dead_letters                    -> 2 Rejected as 2, 3 Rejected
        complete 1 check                -> done
        see default                     -> 1
        waits                           -> Stage
        complete 2 check                -> done
        see default                     -> 1, 2, skip 3
    ");
}

#[test]
fn a_hold_that_ends_in_a_halt_is_ended_by_an_operator() {
    run("
        interface lab stages=check on_failure=hold:1000:halt    -> version 1
        ingest a                        -> 1
        reject 1 check                  -> done
        waits                           -> Operator
        time +9000
        resolve 1 time_up               -> refused: sequence 1 is not at the head, or its hold time has not expired
        discard 1                       -> done
        see default                     -> skip 1
        dead_letters                    ->
        stored 1                        -> payload Rejected Discarded GivenUp
    ");
}

#[test]
fn what_is_filtered_or_cancelled_holds_nobody() {
    run("
        interface lab stages=check on_failure=halt  -> version 1
        ingest a,b,c                    -> 1, 2, 3
        filter 1 check                  -> done
        cancel 2                        -> done
        reject 3 check                  -> done
        see default                     -> skip 1, skip 2
        waits                           -> Operator
        cancel 3                        -> done
        see default                     -> skip 1, skip 2, skip 3
        dead_letters                    ->
    ");
}

#[test]
fn many_failures_in_a_row_halt_the_interface() {
    run("
        interface lab stages=check halt_after=3     -> version 1
        ingest a,b,c,d,e,f              -> 1, 2, 3, 4, 5, 6
        reject 1,2,3,5 check            -> done
        see default                     -> skip 1, skip 2
        waits                           -> Operator
        # A decision about another message is none about this one.
        resolve 5 retry                 -> turn 3 released 0
        resolve 5 skip                  -> refused: sequence 5 has not failed: there is nothing to decide
        waits                           -> Operator
        resolve 3 skip                  -> turn 3 released 1
        # The count starts again.
        reject 4,5,6 check              -> done
        see default                     -> skip 1, skip 2, skip 3, skip 4, skip 5
        resolve 6 retry                 -> turn 3 released 0
        reject 6 check                  -> done
        watermark                       -> 6
    ");
}

#[test]
fn an_outcome_that_is_no_failure_sets_the_count_of_failures_back() {
    run("
        interface lab stages=check halt_after=2     -> version 1
        ingest a,b,c,d                  -> 1, 2, 3, 4
        reject 1 check                  -> done
        filter 2 check                  -> done
        reject 3 check                  -> done
        watermark                       -> 3
        reject 4 check                  -> done
        waits                           -> Operator
        update version=1 stages=check halt_after=3  -> refused: sequence 4 is held, and the new configuration would release it; nothing changed. Set release_held to confirm
        update version=1 stages=check halt_after=1  -> version 2
        update version=2 stages=check release_held  -> version 3
        watermark                       -> 4
    ");
}

#[test]
fn an_edit_takes_the_place_of_what_failed_and_the_original_stays() {
    run("
        interface lab stages=check,send on_failure=halt granted -> version 1
        ingest a headers=from:ward      -> 1
        complete 1 check payload=aa headers=by:it   -> done
        reject 1 send                   -> done
        resolve 1 edit payload=fixed headers=from:desk  -> turn 4 released 0
        slot 1                          -> pending send turn 4 attempts 0 losses 0 from 0
        stored 1                        -> payload payload/1 headers0 headers1 headers0/1 Rejected Edited Redriven
        # Deduplication knows what was ingested.
        ingest a                        -> 1 again
        ingest a payload=fixed          -> refused: the message_id was already accepted as sequence 1 with another payload or other headers; repeat it unchanged, since a new message_id makes a second message
        # A report of the first try comes too late.
        complete 1 send turn=2          -> refused: the report for turn 2, stage 1 came too late and changed nothing
        reject 1 send                   -> done
        resolve 1 edit payload=again    -> turn 6 released 0
        stored 1                        -> payload payload/1 payload/2 headers0 headers1 headers0/1 Rejected Edited Redriven Rejected Edited Redriven
        complete 1 send headers=by:us   -> done
        ack default 1                   -> checkpoint 1
        stored 1                        -> record Rejected Edited Redriven Rejected Edited Redriven
        dead_letters                    ->
    ");
}

#[test]
fn a_refusal_holds_its_destination_and_no_other() {
    run("
        interface lab to=his,ris delivery_on_failure=halt   -> version 1
        ingest a,b                      -> 1, 2
        grant his,ris                   -> epoch 1 after 0
        refused his 1                   -> checkpoint 0
        counts his                      -> delivered 0 skipped 0 attempts 1 until decided
        dead_letters                    ->
        ack ris 2                       -> checkpoint 2
        ingest c                        -> 3
        watermark                       -> 3
        resolve 2/his skip              -> refused: this applies only to checkpoint + 1, which is 1, not to sequence 2
        resolve 1/his time_up           -> refused: sequence 1 is not at the head, or its hold time has not expired
        resolve 1/his retry turn=0      -> refused: the turn is 1, not 0: another answer or decision came first; nothing changed
        resolve 1/7 retry               -> refused: destination number 7 does not exist
        resolve 1/his retry             -> turn 2 released 0
        counts his                      -> delivered 0 skipped 0 attempts 0 until 0
        # The grant is the same; what was sent under its last epoch is void.
        ack his 1 epoch=2               -> refused: the answer has epoch 2, but the grant's epoch is 3
        refused his 1                   -> checkpoint 0
        resolve 1/his skip              -> turn 4 released 0
        dead_letters                    -> 1/his DeliveryRejected
        see his                         -> 2, 3
        stored 1                        -> payload record DeliveryHeld DeliveryHeld DeliveryRejected
    ");
}

#[test]
fn used_up_attempts_hold_a_destination_like_a_refusal() {
    run("
        interface lab delivery_on_failure=hold:1000 delivery_attempts=2 -> version 1
        ingest a,b                      -> 1, 2
        grant default                   -> epoch 1 after 0
        again default 1                 -> checkpoint 0
        time +200
        again default 1                 -> checkpoint 0
        counts default                  -> delivered 0 skipped 0 attempts 2 until decided
        time +999
        resolve 1/default time_up       -> refused: sequence 1 is not at the head, or its hold time has not expired
        time +1
        resolve 1/default time_up       -> turn 3 released 0
        dead_letters                    -> 1/default DeliveryAttempts
        see default                     -> 2
        resolve 1/default skip turn=2   -> refused: the turn is 3, not 2: another answer or decision came first; nothing changed
    ");
}

#[test]
fn an_edit_for_one_destination_changes_nothing_for_another() {
    run("
        interface lab to=his,ris delivery_on_failure=halt   -> version 1
        ingest a                        -> 1
        grant his,ris                   -> epoch 1 after 0
        refused his 1                   -> checkpoint 0
        resolve 1/his edit payload=for-his  -> turn 2 released 0
        stored 1                        -> payload payload/1 DeliveryHeld Edited
        refused his 1                   -> checkpoint 0
        resolve 1/his edit payload=really-for-his   -> turn 4 released 0
        refused his 1                   -> checkpoint 0
        resolve 1/his skip              -> turn 6 released 0
        # The dead letter has what this destination refused last; the other one gets what was ingested.
        dead_letters                    -> 1/his DeliveryRejected
        redrive 1/his                   -> as 2
        ack ris 2                       -> checkpoint 2
        ack his 2                       -> checkpoint 2
        dead_letters                    ->
        stored 1                        -> record DeliveryHeld Edited DeliveryHeld Edited DeliveryHeld DeliveryRejected Redriven
    ");
}

#[test]
fn a_decision_about_a_destination_is_about_what_is_released() {
    run("
        interface lab stages=check      -> version 1
        ingest a                        -> 1
        resolve 1/default skip          -> refused: sequence 1 is beyond the release watermark 0
        resolve 1/default edit          -> refused: sequence 1 is beyond the release watermark 0
        reject 1 check                  -> done
        resolve 1/default skip          -> refused: sequence 1 is a skip marker, which can only be acknowledged
        stored 1                        -> payload Rejected
    ");
}

#[test]
fn a_change_that_would_release_what_is_held_says_so() {
    run("
        interface lab stages=check on_failure=halt delivery_on_failure=halt granted -> version 1
        ingest a,b                      -> 1, 2
        reject 2 check                  -> done
        complete 1 check                -> done
        time +1000
        update version=1 stages=check delivery_on_failure=halt  -> refused: sequence 2 is held, and the new configuration would release it; nothing changed. Set release_held to confirm
        update version=1 stages=check delivery_on_failure=halt on_failure=hold:1000     -> refused: sequence 2 is held, and the new configuration would release it; nothing changed. Set release_held to confirm
        update version=1 stages=check delivery_on_failure=halt on_failure=hold:1001     -> version 2
        refused default 1               -> checkpoint 0
        update version=2 stages=check on_failure=halt   -> refused: sequence 1 is held, and the new configuration would release it; nothing changed. Set release_held to confirm
        update version=2 stages=check on_failure=halt release_held      -> version 3
        waits                           -> Operator
        # Under skip a refusal holds nobody: the leader ends what is left of the hold.
        resolve 1/default time_up       -> turn 2 released 0
        dead_letters                    -> 1/default DeliveryRejected, 2 Rejected
        update version=3 stages=check release_held      -> version 4
        see default                     -> skip 2
    ");
}

#[test]
fn a_cancelled_message_is_a_skip_marker_without_a_dead_letter() {
    run("
        interface lab stages=check,send granted -> version 1
        ingest a,b,c,d                  -> 1, 2, 3, 4
        complete 2 check                -> done
        complete 2 send                 -> done
        reject 3 check                  -> done
        filter 4 check                  -> done
        cancel 2                        -> done
        cancel 3                        -> done
        cancel 3                        -> done
        cancel 4                        -> refused: sequence 4 is a skip marker, which can only be acknowledged
        cancel 5                        -> refused: sequence 5 is not known; the last one is 4
        dead_letters                    ->
        resolve 3 retry                 -> refused: sequence 3 has not failed: there is nothing to decide
        cancel 1                        -> done
        complete 1 check turn=1         -> refused: the report for turn 1, stage 0 came too late and changed nothing
        see default                     -> skip 1, skip 2, skip 3, skip 4
        cancel 1                        -> refused: sequence 1 is released: it can only be redriven at the tail, or cancelled for one destination
        ingest a                        -> 1 again
        ack default 4                   -> checkpoint 4
        stored 3                        -> record Rejected Cancelled
    ");
}

#[test]
fn a_released_message_is_cancelled_for_one_destination() {
    run("
        interface lab to=his,ris        -> version 1
        ingest a,b,c                    -> 1, 2, 3
        grant his                       -> epoch 1 after 0
        cancel 2/his                    -> done
        see his                         -> 1, skip 2, 3
        see ris                         -> 1, 2, 3
        cancel 2/his                    -> refused: sequence 2 is a skip marker, which can only be acknowledged
        cancel 4/his                    -> refused: sequence 4 is beyond the release watermark 3
        cancel 2/9                      -> refused: destination number 9 does not exist
        # What was sent before is void.
        ack his 1 epoch=1               -> refused: the answer has epoch 1, but the grant's epoch is 2
        # The laboratory is down: the order that it must not get is at the head.
        unavailable his 1 sent=1 after=hold -> checkpoint 0
        cancel 1/his                    -> done
        counts his                      -> delivered 0 skipped 0 attempts 0 until 0
        tries his                       -> turn 3 repeats 0:
        see his                         -> skip 1, skip 2, 3
        ack his 3                       -> checkpoint 3
        counts his                      -> delivered 1 skipped 2 attempts 0 until 0
        cancel 2/his                    -> refused: sequence 2 is acknowledged by that destination, whose checkpoint is 3
        see ris                         -> 1, 2, 3
        stored 1                        -> payload Cancelled
    ");
}

#[test]
fn dead_letters_at_their_cap_let_a_message_go_when_an_edit_frees_capacity() {
    run("
        interface lab stages=check dead_letter_bytes=10  -> version 1
        ingest a payload=12345678       -> 1
        ingest b payload=87654321       -> 2
        reject 2,1 check                -> done
        waits                           -> DeadLetters
        resolve 2 edit payload=x        -> turn 3 released 1
        see default                     -> skip 1
        # And a hold that is over goes on where there is capacity.
        reject 2 check                  -> done
        see default                     -> skip 1, skip 2
    ");
}

#[test]
fn an_interface_is_deleted_when_it_is_drained_or_with_all_that_it_has() {
    run("
        interface lab stages=check      -> version 1
        ingest a                        -> 1
        reject 1 check                  -> done
        delete                          -> refused: deleting it needs a drained interface: 1 messages are not delivered and 1 dead letters not resolved
        grant default                   -> epoch 1 after 0
        ack default 1                   -> checkpoint 1
        delete                          -> refused: deleting it needs a drained interface: 0 messages are not delivered and 1 dead letters not resolved
        discard 1                       -> done
        delete                          -> done
        # Its name is free.
        interface lab stages=check as=second    -> version 1
        ingest a                        -> 1
        reject 1 check                  -> done
        ingest b                        -> 2
        delete discard                  -> done
        interface lab as=third          -> version 1
        ingest a                        -> 1
    ");
}
