//! Final rejections at feature level 9, with what the reference model lacks: the circuit breaker, and the rejections of an alarm.

use super::breaker::{Site, spread_over_batch};
use ordo_test_support::state_machine::scenario::run;

const FINAL: &str = "final keep_payload=24 hold_key delivery_on_failure=hold:key";
const TEN: &str = "a b c d e f g h a b";
const TEN_LISTED: &str = "a1 a2 b1 b2 c1 d1 e1 f1 g1 h1";
const LEVEL_9: &str = "raise to=9 -> done";

fn both_at_level_9() -> [Site; 2] {
    [true, false].map(|is_stage| Site::after(LEVEL_9, is_stage, FINAL))
}

#[test]
fn what_level_9_has_listed_stays_after_a_raise_and_nothing_is_added() {
    for mut site in both_at_level_9() {
        site.send(TEN, "reject");
        site.play("raise -> done");
        site.send(TEN, "reject own");
        site.play(&format!("listed -> {TEN_LISTED}"));
    }
}

#[test]
fn a_final_rejection_holds_nothing_and_a_stage_lets_its_sender_correct_it() {
    run("
        raise to=9                      -> done
        interface a stages=check final keep_payload=24 hold_key on_failure=halt delivery_on_failure=halt granted -> version 1
        ingest x,y,z key=k              -> 1, 2, 3
        reject 2 check                  -> done
        resolve 2 skip                  -> refused: a stage has finally rejected sequence 2, so it is skipped and has no dead letter; `ordo resend --reprocess` runs it again
        complete 1,3 check              -> done
        watermark                       -> 3
        refused default 1               -> checkpoint 1
        ack default 3                   -> checkpoint 3
        dead_letters                    ->
        held                            ->
        ingest y payload=mended         -> 4
        corrects 4                      -> 2
        ingest x payload=mended         -> refused: the message_id was already accepted as sequence 1 with another payload or other headers; repeat it unchanged, since a new message_id makes a second message
    ");
}

#[test]
fn a_final_rejection_is_neither_parked_by_a_key_hold_nor_ends_it() {
    run("
        raise to=9                      -> done
        interface a stages=check attempts=1 final keep_payload=24 hold_key granted -> version 1
        ingest x,y,z key=k              -> 1, 2, 3
        retry 1 check                   -> done
        reject 2 check                  -> done
        complete 3 check                -> done
        dead_letters                    -> 1 Attempts, 3 HeldKey
        resolve_key k retry             -> 2 from 4
        reject 4 check                  -> done
        dead_letters                    -> 4 Rejected, 5 HeldKey
    ");
}

#[test]
fn the_breaker_neither_counts_nor_excuses_a_final_rejection() {
    for mut site in both_at_level_9() {
        site.send("a b c d", "reject");
        site.send("e f", "retry");
        site.play("waiting ->");
        site.send("g", "retry");
        site.send("h", "reject");
        site.play("waiting -> g1\n dead_letters ->\n listed ->");
    }
}

#[test]
fn the_rejections_of_an_alarm_are_listed_and_kept_until_they_are_dismissed() {
    for mut site in both_at_level_9() {
        site.send(TEN, "reject");
        site.send(&["h"; 40].join(" "), "complete");
        let key = site.key(1);
        site.play(&format!(
            "
            failing     -> no
            listed      -> {TEN_LISTED}
            use c
            delete      -> refused: 1 finally rejected messages of the interface may be valid; first send or dismiss them with the commands that `ordo status` shows
            time +1000000000
            forget 1    -> done
        "
        ));
        assert_eq!(site.scenario.interface().forgotten_through.0, 0);
        site.play(&format!(
            "
            dismiss {key}   -> 1 dismissed, 0 left
            dismiss {key}   -> 0 dismissed, 0 left
            use d
            delete discard  -> done
            listed          -> a1 a2 b1 b2 e1 f1 g1 h1
        "
        ));
    }
}

#[test]
fn a_correction_takes_its_rejection_off_the_list() {
    let mut site = Site::after(LEVEL_9, true, FINAL);
    site.send("a", "reject");
    site.play("ingest 1 payload=mended -> 2");
    site.send("b c d e f g h b c", "reject");
    site.play(
        "
        failing                 -> yes
        use d
        ingest 1 payload=mended -> 2
        listed                  -> b1 b2 c1 c2 e1 f1 g1 h1
    ",
    );
}

#[test]
fn a_rejection_of_a_stage_stays_listed_until_every_destination_has_a_copy() {
    let mut site = Site::after(LEVEL_9, true, &format!("{FINAL} to=lis,ris"));
    site.send(TEN, "reject");
    site.play(&format!(
        "
        use c
        ack lis 1       -> checkpoint 1
        ack ris 1       -> checkpoint 1
        reprocess lis 1 -> 1 from 2
        listed          -> {TEN_LISTED}
        reprocess ris 1 -> 1 from 3
        listed          -> a1 a2 b1 b2 d1 e1 f1 g1 h1
    "
    ));
}

#[test]
fn an_alarm_was_false_if_the_tries_that_were_under_way_pass() {
    for (passes, listed) in [(29, TEN_LISTED), (30, "")] {
        for mut site in both_at_level_9() {
            site.play("mark");
            site.send(TEN, "reject");
            site.send(&vec!["h"; passes].join(" "), "complete since_mark");
            site.play(&format!("listed -> {listed}"));
        }
    }
}

#[test]
fn an_alarm_lists_its_rejections_whatever_their_reasons_and_no_ordinary_ones_around_them() {
    let mut site = Site::after(LEVEL_9, true, FINAL);
    site.send("h", "reject why=ordinary");
    site.send("h h h h h", "complete");
    for (name, reason) in TEN.split(' ').zip('p'..) {
        site.send(name, &format!("reject why={reason}"));
    }
    site.send(&["h"; 21].join(" "), "complete");
    site.send("g", "reject");
    site.play("listed -> a1 a2 b1 b2 c1 d1 e1 f1 g1 h7");
}

#[test]
fn ten_rejections_in_a_row_are_listed_however_many_messages_have_just_passed() {
    for mut site in both_at_level_9() {
        site.send("h", "reject");
        site.send(&["h"; 100].join(" "), "complete");
        site.send("a b c d e f g a b c", "reject");
        site.play("failing -> no \n listed -> a1 a2 b1 b2 c1 c2 d1 e1 f1 g1");
    }
}

#[test]
fn an_alarm_that_an_ordinary_rejection_raises_lists_the_run_before_it() {
    let mut site = Site::after(LEVEL_9, true, FINAL);
    site.send("a b c d e f g a b", "reject why=release");
    site.send("h h h h h h h h", "complete");
    site.send("h", "reject why=ordinary");
    site.play("listed -> a1 a2 b1 b2 c1 d1 e1 f1 g1 h9");
}

#[test]
fn the_rejections_of_a_quiet_interface_are_listed_once_if_hardly_any_of_its_messages_pass() {
    for mut site in both_at_level_9() {
        let reject = |site: &mut Site| {
            site.send("b c d e f g h", "complete");
            site.send("a", "reject");
        };
        (0..9).for_each(|_| reject(&mut site));
        site.play("listed ->");
        reject(&mut site);
        let key = site.key(9);
        site.play(&format!("dismiss {key} -> 1 dismissed, 9 left"));
        reject(&mut site);
        site.play("failing -> no \n listed -> a1 a10 a11 a2 a3 a4 a5 a6 a7 a8");
    }
}

#[test]
fn a_sender_cannot_correct_a_message_that_was_reprocessed() {
    let mut site = Site::after(LEVEL_9, true, FINAL);
    site.send("a", "reject");
    site.play(
        "
        ack default 1           -> checkpoint 1
        reprocess default 1     -> 1 from 2
        ingest 1 payload=mended -> refused: the message_id was already accepted as sequence 1 with another payload or other headers; repeat it unchanged, since a new message_id makes a second message
    ",
    );
}

#[test]
fn invalid_messages_that_are_rejected_last_in_their_batch_raise_no_alarm() {
    let mut site = Site::after(LEVEL_9, true, FINAL);
    site.pass_batch_except(&spread_over_batch());
    for sequence in spread_over_batch() {
        site.play(&format!("reject {sequence} check -> done"));
    }
    site.play("failing -> no \n listed ->");
}

#[test]
fn the_invalid_messages_of_an_outage_are_not_listed() {
    let mut site = Site::after(LEVEL_9, true, FINAL);
    for _ in 0..12 {
        site.send("a b c d e f g h h", "retry");
        site.send("h", "reject");
    }
    site.play("listed ->");
}

#[test]
fn a_release_that_rejects_a_third_is_listed_however_many_messages_have_just_passed() {
    let mut site = Site::after(LEVEL_9, true, FINAL);
    site.send("h", "reject why=ordinary");
    site.send(&["h"; 200].join(" "), "complete");
    for _ in 0..40 {
        site.play("listed ->");
        site.send("a a", "complete");
        site.send("a", "reject");
    }
    assert_eq!(site.scenario.listed().split(' ').count(), 40);
}
