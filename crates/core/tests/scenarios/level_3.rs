//! What feature level 3 corrects about order, ids and payloads.

use ordo_core::{DestinationNumber, InterfaceActivity, Sequence, WallTime};
use ordo_test_support::state_machine::scenario::{play, play_on, run};
use std::time::Duration;

#[test]
fn a_bulk_redrive_is_in_order_of_origin() {
    for (raise, order) in [
        ("", "3/default DeliveryRejected as 5"),
        ("raise -> done", "3/default DeliveryRejected as 4"),
    ] {
        let other = if raise.is_empty() { 4 } else { 5 };
        run(&format!(
            "
            {raise}
            interface lab granted           -> version 1
            ingest new,change key=k         -> 1, 2
            refused default 1               -> checkpoint 1
            refused default 2               -> checkpoint 2
            redrive 1/default               -> as 3
            refused default 3               -> checkpoint 3
            redrive_all 2/default,3/default -> in place above 3, 2 from 4
            dead_letters                    -> 2/default DeliveryRejected as {other}, {order}
        "
        ));
    }
}

#[test]
fn messages_that_get_their_key_before_a_block_enter_again_once_each() {
    let mut text = "
        raise                           -> done
        interface lab stages=check hold_key -> version 1
        ingest first key=k              -> 1
        reject 1 check                  -> done
    "
    .to_owned();
    (2..=21).for_each(|n| text += &format!("ingest m{n} -> {n}\n"));
    text += "resolve_key k retry -> 1 from 22\n";
    (2..=22)
        .rev()
        .for_each(|n| text += &format!("complete {n} check key=k -> done\n"));
    let scenario = play(&text);
    let there = scenario.interface();
    assert_eq!(
        (there.watermark, there.last_sequence),
        (Sequence(42), Sequence(42))
    );
    let origins = there.slots().skip(21).map(|(_, slot)| slot.origin().0);
    assert!(origins.eq(1..=21));
}

#[test]
fn a_skip_that_is_revised_does_not_overtake_a_block() {
    run("
        raise                           -> done
        interface lab stages=check hold_key -> version 1
        ingest new key=k                -> 1
        ingest slow                     -> 2
        ingest cancel key=k             -> 3
        reject 1,3 check                -> done
        resolve 3 skip                  -> turn 3 released 0
        resolve_key k retry             -> 1 from 4
        resolve 3 retry                 -> turn 4 released 0
        complete 3,2,4 check            -> done
        see default                     -> skip 1, 2, skip 3, 4, 5
    ");
}

#[test]
fn a_discarded_id_stays_known_for_a_day_however_old_its_dead_letter_was() {
    run("
        raise                           -> done
        interface lab stages=check dedup=2 keep_records=24 granted -> version 1
        ingest a,b                      -> 1, 2
        reject 1,2 check                -> done
        ack default 2                   -> checkpoint 2
        time +400000000
        forget 2                        -> done
        discard 1                       -> done
        discard 2                       -> done
        ingest a                        -> 1 again
        ingest b payload=corrected      -> 3
        corrects 3                      -> 2
        time +80000000
        forget 2                        -> done
        ingest a                        -> 1 again
        time +20000000
        forget 2                        -> done
        ingest a                        -> 4
    ");
}

#[test]
fn a_payload_is_kept_from_its_last_delivery() {
    run("
        raise                           -> done
        interface lab granted           -> version 1
        ingest a                        -> 1
        refused default 1               -> checkpoint 1
        update version=1 keep_payload=24 -> version 2
        redrive 1/default               -> as 2
        ack default 2                   -> checkpoint 2
        time +72000000
        resend default 2 2              -> 1 from 3
        ack default 3                   -> checkpoint 3
        time +72000000
        forget 0                        -> done
        stored 1                        -> payload record DeliveryRejected Redriven
        time +72000000
        forget 0                        -> done
        stored 1                        -> record DeliveryRejected Redriven
    ");
}

#[test]
fn payloads_outlast_a_change_of_destinations() {
    let scenario = play(
        "
        raise to=7                      -> done
        interface lab to=his,ris keep_payload=24 -> version 1
        ingest a                        -> 1
        grant his position=1            -> epoch 1 after 1
        grant ris position=1            -> epoch 1 after 1
        update version=1 to=ris,new keep_payload=24 -> version 2
        resend ris 1 1                  -> 1 from 2
    ",
    );
    let number_at = |number, sequence| {
        let number = DestinationNumber(number);
        let there = scenario.interface().destination(number).expect("it exists");
        there
            .number_at(Sequence(sequence), number)
            .map(|then| then.0)
    };
    assert_eq!(
        [number_at(0, 1), number_at(0, 2), number_at(1, 1)],
        [Some(1), Some(0), None]
    );
}

#[test]
fn a_retry_ends_a_delay() {
    run("
        raise                           -> done
        interface lab stages=check      -> version 1
        ingest a                        -> 1
        resolve 1 retry                 -> refused: sequence 1 has not failed: there is nothing to decide
        defer 1 check after=43200000 state=booked -> done
        time +60000
        resolve 1 skip                  -> refused: sequence 1 has not failed: there is nothing to decide
        resolve 1 retry                 -> turn 2 released 0
        slot 1                          -> pending check turn 2 attempts 0 losses 0 from 60000
        state 1                         -> booked
        outage 1 check after=200000     -> done
        resolve 1 retry                 -> turn 3 released 0
        stage check                     -> suspended until 60000 probes 0 generation 1
    ");
}

#[test]
fn a_checkpoint_moves_at_once_and_what_follows_from_it_continues() {
    run("
        raise                           -> done
        interface lab granted           -> version 1
        ingest a,b,c,d                  -> 1, 2, 3, 4
        steps 2
        ack default 3                   -> checkpoint 3
        counts default                  -> delivered 2 skipped 0 attempts 0 until 0
        see default                     -> 4
        continue                        -> done
        counts default                  -> delivered 3 skipped 0 attempts 0 until 0
        slot 2                          -> ready turn 1 attempts 0 losses 0 from 0
        continue                        -> done
        slot 3                          -> finished
    ");
}

#[test]
fn the_last_activity_is_kept_from_level_3_and_ignores_duplicates_and_skips() {
    let mut scenario = play(
        "
        interface lab granted           -> version 1
        ingest a                        -> 1
        ack default 1                   -> checkpoint 1
    ",
    );
    assert_eq!(scenario.interface().activity, InterfaceActivity::default());
    play_on(
        &mut scenario,
        "
        raise                           -> done
        ingest b,c                      -> 2, 3
    ",
    );
    let accepted_at = scenario.bench.state.wall_time();
    play_on(
        &mut scenario,
        "
        time +1000
        ack default 2                   -> checkpoint 2
        time +1000
        ingest c                        -> 3 again
        refused default 3               -> checkpoint 3
    ",
    );
    let expected = InterfaceActivity {
        accepted_at,
        delivered_at: WallTime(accepted_at.0 + 1_000),
        ..InterfaceActivity::default()
    };
    assert_eq!(scenario.interface().activity, expected);
}

#[test]
fn silence_counts_from_the_last_message_or_from_when_messages_became_possible() {
    let mut scenario = play("raise -> done\ninterface lab -> version 1");
    // Each command comes 10 s after the one before it, and the alarm is read 5 s after it.
    for (line, silent_seconds) in [
        ("ingest a -> 1", None),
        ("update version=1 silence=5000 -> version 2", Some(5)),
        ("update version=2 silence=16000 -> version 3", None),
        ("update version=3 silence=5000 -> version 4", Some(25)),
        ("ingest b -> 2", Some(5)),
        ("update version=4 silence=5000 paused -> version 5", None),
        ("update version=5 silence=5000 -> version 6", Some(5)),
        ("restore 2 -> done", None),
        ("release ingest delivery -> released 1", Some(5)),
    ] {
        play_on(&mut scenario, &format!("time +10000\n{line}"));
        let now_ms = scenario.bench.state.wall_time().0 + 5_000;
        let expected = silent_seconds.map(Duration::from_secs);
        let silent_for = scenario.interface().silent_for(|at| now_ms - at.0);
        assert_eq!(silent_for, expected, "{line}");
    }
}
