//! A destination whose head is refused tries the messages behind it, if nothing else shows that the receiver works.

use ordo_test_support::state_machine::scenario::{Scenario, play, play_on};

/// One interface with `count` messages, whose first has been refused.
fn refused(settings: &str, count: u64) -> Scenario {
    let mut lab = play(&format!(
        "raise -> done \n interface lab breaker=5 {settings} granted -> version 1"
    ));
    for sequence in 1..=count {
        play_on(&mut lab, &format!("ingest {sequence} -> {sequence}"));
    }
    play_on(&mut lab, "refused default 1 -> checkpoint 0");
    lab
}

/// Refuses every later message that is tried, each after `reply_ms`. Returns their sequences.
fn refuse_all(lab: &mut Scenario, reply_ms: u64) -> Vec<u64> {
    let mut tried = Vec::new();
    while let Some(later) = lab
        .interface()
        .look_ahead_try(ordo_core::DestinationNumber(0))
    {
        play_on(
            lab,
            &format!("time +{reply_ms} \n refused default {later} -> checkpoint 0"),
        );
        tried.push(later.0);
    }
    tried
}

#[test]
fn an_acceptance_fails_the_messages_in_front_of_it() {
    play_on(
        &mut refused("", 4),
        "
        trying default          -> 2
        again default 2         -> checkpoint 0
        trying default          -> 3
        ack default 3           -> checkpoint 3
        dead_letters            -> 1/default DeliveryRejected, 2/default DeliveryAttempts
        counts default          -> delivered 1 skipped 2 attempts 0 until 0
        trying default          -> the head
        see default             -> 4
    ",
    );
}

#[test]
fn an_outage_goes_back_to_the_head_and_fails_nothing() {
    for (reply_ms, last) in [(1, 21), (300, 8), (5_000, 5)] {
        let mut lab = refused("", 30);
        assert_eq!(
            refuse_all(&mut lab, reply_ms),
            (2..=last).collect::<Vec<_>>()
        );
        play_on(
            &mut lab,
            "time +200000 \n refused default 1 -> checkpoint 0",
        );
        play_on(&mut lab, "trying default -> the head \n waiting -> lab1");
        play_on(
            &mut lab,
            "time +100000 \n refused default 1 -> checkpoint 0",
        );
        assert_eq!(
            refuse_all(&mut lab, reply_ms),
            (2..=last).collect::<Vec<_>>()
        );
        play_on(
            &mut lab,
            "ack default 1 -> checkpoint 1 \n ack default 30 -> checkpoint 30",
        );
        play_on(&mut lab, "dead_letters ->");
    }
}

#[test]
fn a_new_arrival_is_tried_after_the_head_and_an_old_refusal_is_not_relied_on() {
    for (after_ms, next) in [(1_000, 3), (60_000, 2)] {
        let mut lab = refused("", 2);
        assert_eq!(refuse_all(&mut lab, 1), [2]);
        play_on(&mut lab, &format!("time +{after_ms} \n ingest new -> 3"));
        play_on(
            &mut lab,
            &format!("refused default 1 -> checkpoint 0 \n trying default -> {next}"),
        );
    }
}

#[test]
fn a_try_without_a_refusal_is_repeated() {
    play_on(
        &mut refused("delivery_losses=3", 3),
        "
        unavailable default 2 sent=1    -> checkpoint 0
        trying default                  -> 2
        refused default 1               -> refused: this applies only to checkpoint + 1, which is 2, not to sequence 1
        crashed default 2               -> checkpoint 0
        end default lost=1              -> done
        grant default                   -> epoch 6 after 0
        trying default                  -> 2
        ack default 2                   -> checkpoint 2
        dead_letters                    -> 1/default DeliveryRejected
    ",
    );
}

#[test]
fn a_position_beyond_the_head_fails_what_was_stepped_over() {
    for (present, answer) in [
        ("present default 3", "done"),
        ("grant default position=3", "epoch 8 after 3"),
    ] {
        let mut lab = refused("", 3);
        assert_eq!(refuse_all(&mut lab, 1), [2, 3]);
        play_on(&mut lab, &format!("{present} -> {answer}"));
        play_on(
            &mut lab,
            "dead_letters -> 1/default DeliveryRejected, 2/default DeliveryRejected",
        );
    }
}

#[test]
fn a_remembered_position_in_front_of_the_try_acknowledges_nothing() {
    for (failure, cause) in [
        ("refused default 1 -> checkpoint 0", "DeliveryRejected"),
        ("end default lost=1 -> done", "DeliveryLosses"),
    ] {
        play(&format!(
            "
            raise                       -> done
            interface lab breaker=5 delivery_losses=1 granted -> version 1
            ingest one,two              -> 1, 2
            {failure}
            grant default position=1    -> epoch 4 after 0
            ack default 2               -> checkpoint 2
            dead_letters                -> 1/default {cause}
        "
        ));
    }
}

#[test]
fn a_message_that_was_left_out_is_not_sent_behind_the_try() {
    play(
        "
        raise                   -> done
        interface lab breaker=5 delivery_on_failure=hold:key granted -> version 1
        ingest new,change key=k -> 1, 2
        ingest other key=o      -> 3
        refused default 1       -> checkpoint 0
        cancel 1/default        -> done
        trying default          -> 3
        ack default 3           -> checkpoint 3
        dead_letters            -> 2/default DeliveryRejected
    ",
    );
}

#[test]
fn a_try_is_a_repeat_after_an_operator_has_removed_the_head() {
    for removal in [
        "cancel 1/default -> done \n ack default 1 -> checkpoint 1",
        "received default 1 -> checkpoint 1",
    ] {
        let mut lab = refused("", 2);
        play_on(&mut lab, removal);
        let destination = &lab.interface().destinations[0];
        assert_eq!(destination.repeats, 1, "{removal}");
        assert_eq!(destination.extension.look_ahead, None, "{removal}");
    }
}

#[test]
fn canceling_the_message_being_tried_fails_those_in_front_of_it() {
    play_on(
        &mut refused("", 3),
        "
        cancel 2/default        -> done
        dead_letters            -> 1/default DeliveryRejected
        see default             -> skip 2, 3
    ",
    );
}

#[test]
fn a_position_from_before_a_restore_does_so_too() {
    let mut lab = refused("", 2);
    play_on(
        &mut lab,
        "restore 2 -> done \n present default 2 incarnation=1 -> done",
    );
    play_on(&mut lab, "dead_letters -> 1/default DeliveryRejected");
    assert_eq!(lab.interface().destinations[0].checkpoint.0, 2);
}

#[test]
fn a_late_acceptance_of_the_head_leaves_the_try_under_way() {
    play_on(
        &mut refused("", 3),
        "
        refused default 2       -> checkpoint 0
        ack default 1           -> checkpoint 1
        trying default          -> 3
        ack default 3           -> checkpoint 3
        dead_letters            -> 2/default DeliveryRejected
    ",
    );
}

#[test]
fn skip_markers_and_held_keys_are_passed_over() {
    play(
        "
        raise                   -> done
        interface lab breaker=5 delivery_on_failure=hold:key granted -> version 1
        ingest new,change key=k -> 1, 2
        ingest gone             -> 3
        ingest other key=o      -> 4
        cancel 3/default        -> done
        refused default 1       -> checkpoint 0
        trying default          -> 4
        ack default 4           -> checkpoint 4
        held for=default        -> k 1 1: 2
        counts default          -> delivered 1 skipped 3 attempts 0 until 0
    ",
    );
}

#[test]
fn a_final_rejection_leaves_out_no_message_of_its_key_and_counts_toward_no_cap() {
    play(
        "
        raise                   -> done
        interface lab breaker=5 final keep_payload=24 delivery_on_failure=hold:key dead_letters=1 granted -> version 1
        ingest new key=k        -> 1
        refused default 1 own   -> checkpoint 1
        redrive 1/default       -> as 2
        ingest bad,change key=k -> 3, 4
        refused default 2       -> checkpoint 1
        trying default          -> 3
        refused default 3       -> checkpoint 1
        trying default          -> 4
        ack default 4           -> checkpoint 4
        dead_letters            -> 2/default FinalDeliveryRejection, 3/default FinalDeliveryRejection
    ",
    );
}

#[test]
fn it_stops_before_a_halt_and_the_cap_on_dead_letters() {
    for settings in ["delivery_halt_after=3", "dead_letters=2"] {
        assert_eq!(refuse_all(&mut refused(settings, 9), 1), [2, 3]);
    }
}

#[test]
fn under_a_policy_that_holds_it_steps_only_over_final_rejections() {
    for policy in ["halt", "hold:500"] {
        let settings = format!("final keep_payload=24 delivery_on_failure={policy}");
        play_on(
            &mut refused(&settings, 4),
            "
            refused default 2   -> checkpoint 0
            trying default      -> 3
            again default 3     -> checkpoint 0
            trying default      -> the head
            dead_letters        ->
        ",
        );
    }
}

#[test]
fn the_last_loss_of_the_message_being_tried_fails_it_as_the_head() {
    play_on(
        &mut refused("delivery_losses=1", 3),
        "
        update version=1 breaker=5 delivery_losses=1 draining -> version 2
        crashed default 2       -> checkpoint 2
        dead_letters            -> 1/default DeliveryRejected, 2/default DeliveryLosses
    ",
    );
    let halts = "final keep_payload=24 delivery_losses=1 delivery_on_failure=halt";
    play_on(
        &mut refused(halts, 3),
        "
        crashed default 2       -> checkpoint 1
        dead_letters            -> 1/default FinalDeliveryRejection
        counts default          -> delivered 0 skipped 1 attempts 0 until decided
    ",
    );
}

#[test]
fn a_crashing_message_is_stepped_over_unless_the_consumer_crashes_on_several() {
    for (other, expected) in [
        ("", "2"),
        (
            "use b \n crashed default 1 -> checkpoint 0 \n use a",
            "the head",
        ),
    ] {
        play(&format!(
            "
            raise                       -> done
            interface b breaker=5       -> version 1
            grant default receiver=lab  -> epoch 1 after 0
            ingest one                  -> 1
            interface a breaker=5 delivery_losses=2 -> version 1
            grant default receiver=lab  -> epoch 1 after 0
            ingest one,two              -> 1, 2
            {other}
            crashed default 1           -> checkpoint 0
            crashed default 1           -> checkpoint 0
            trying default              -> {expected}
            dead_letters                ->
        "
        ));
    }
}

#[test]
fn two_messages_that_crash_the_consumer_are_stepped_over_and_a_third_leads_back_to_the_head() {
    for is_outage in [false, true] {
        let mut lab = play(
            "
            raise                       -> done
            interface lab breaker=5 delivery_losses=3 granted -> version 1
            ingest a,b,c,d              -> 1, 2, 3, 4
        ",
        );
        for sequence in 1..=if is_outage { 3 } else { 2 } {
            for _ in 0..3 {
                play_on(
                    &mut lab,
                    &format!("crashed default {sequence} -> checkpoint 0"),
                );
            }
        }
        play_on(
            &mut lab,
            if is_outage {
                "trying default -> the head \n waiting -> lab1 \n ack default 1 -> checkpoint 1 \n dead_letters ->"
            } else {
                "ack default 3 -> checkpoint 3 \n dead_letters -> 1/default DeliveryLosses, 2/default DeliveryLosses"
            },
        );
    }
}

#[test]
fn bad_messages_that_arrive_slowly_count_once_each_toward_the_bound() {
    let mut lab = refused("", 1);
    for last in 2..=5 {
        play_on(
            &mut lab,
            &format!("time +20000 \n ingest {last} -> {last} \n refused default 1 -> checkpoint 0"),
        );
        assert_eq!(refuse_all(&mut lab, 600), (2..=last).collect::<Vec<_>>());
    }
}

/// Returns a site at which one receiver has refused the only message of each interface, named i1, i2 and so on.
fn refused_heads(count: usize) -> Scenario {
    let mut lab = play("raise -> done");
    for name in 1..=count {
        play_on(
            &mut lab,
            &format!(
                "
                interface i{name} breaker=2     -> version 1
                grant default receiver=lab      -> epoch 1 after 0
                ingest bad                      -> 1
                refused default 1               -> checkpoint 0
            "
            ),
        );
    }
    lab
}

#[test]
fn many_refused_heads_are_an_outage_and_begin_no_look_ahead() {
    for (count, tried) in [(10, "2"), (11, "the head")] {
        play_on(
            &mut refused_heads(count),
            &format!(
                "
                ingest valid            -> 2
                time +15000
                refused default 1       -> checkpoint 0
                trying default          -> {tried}
            "
            ),
        );
    }
}

#[test]
fn bad_heads_that_have_opened_the_breaker_are_stepped_over_once_nothing_has_passed_for_a_while() {
    let mut lab = refused_heads(2);
    play_on(
        &mut lab,
        "
        ingest valid            -> 2
        time +14999
        refused default 1       -> checkpoint 0
        trying default          -> the head
        time +1
        refused default 1       -> checkpoint 0
        ack default 2           -> checkpoint 2
        use i1
        refused default 1       -> checkpoint 1
    ",
    );
}

#[test]
fn draining_ends_the_wait_at_the_end_of_the_queue_but_not_before_a_backlog() {
    for (count, checkpoint) in [(2, 1), (30, 0)] {
        let mut lab = refused("", count);
        refuse_all(&mut lab, 1);
        play_on(&mut lab, "update version=1 breaker=5 draining -> version 2");
        play_on(
            &mut lab,
            &format!("refused default 1 -> checkpoint {checkpoint}"),
        );
    }
}
