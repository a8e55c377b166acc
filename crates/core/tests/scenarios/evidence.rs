//! A message fails only where another has passed.

use ordo_test_support::state_machine::scenario::{Scenario, play, play_on};

/// Interfaces `a` and `b`, which share the stage `check`, and whose breaker stays closed. `a` is in use.
fn stage(settings: &str) -> Scenario {
    play(&format!(
        "
        raise                                               -> done
        interface b stages=check breaker=20 granted         -> version 1
        interface a stages=check breaker=20 {settings} granted -> version 1
        ingest one                                          -> 1
    "
    ))
}

fn repeat(scenario: &mut Scenario, times: usize, line: &str) {
    (0..times).for_each(|_| play_on(scenario, line));
}

const OTHER_PASSES: &str = "
    use b
    ingest other        -> 1
    complete 1 check    -> done
    use a
";

#[test]
fn a_lone_message_outlasts_any_outage_and_fails_once_another_has_passed() {
    for (failure, cause) in [("retry", "Attempts"), ("lose", "Losses")] {
        let fail = format!("{failure} 1 check -> done");
        for is_valid in [true, false] {
            let mut site = stage("");
            repeat(&mut site, 30, &fail);
            play_on(&mut site, "waiting -> a1 \n dead_letters ->");
            play_on(&mut site, OTHER_PASSES);
            if is_valid {
                play_on(&mut site, "complete 1 check -> done \n see default -> 1");
                play_on(&mut site, "casualties ->");
            } else {
                // The start of a lost try is unknown, so the first loss after the pass proves nothing.
                repeat(&mut site, if failure == "lose" { 2 } else { 1 }, &fail);
                play_on(&mut site, &format!("dead_letters -> 1 {cause}"));
            }
        }
    }
}

#[test]
fn among_passing_messages_a_bad_one_has_three_attempts() {
    let mut site = stage("");
    play_on(&mut site, "retry 1 check -> done");
    play_on(&mut site, OTHER_PASSES);
    repeat(&mut site, 2, "retry 1 check -> done");
    play_on(&mut site, "dead_letters -> 1 Attempts");
}

#[test]
fn a_try_that_began_during_the_outage_proves_nothing() {
    let mut site = stage("");
    repeat(&mut site, 2, "retry 1 check -> done");
    play_on(
        &mut site,
        "
        mark
        ingest two                  -> 2
        complete 2 check            -> done
        retry 1 check since_mark    -> done
        dead_letters                ->
        waiting                     ->
        complete 1 check            -> done
        see default                 -> 1, 2
    ",
    );
}

#[test]
fn a_pass_from_before_the_outage_proves_nothing() {
    let mut site = stage("");
    play_on(
        &mut site,
        "
        use b
        ingest slow                 -> 1
        mark
        use a
        retry 1 check               -> done
        use b
        complete 1 check since_mark -> done
        use a
    ",
    );
    repeat(&mut site, 5, "retry 1 check -> done");
    play_on(&mut site, "waiting -> a1 \n dead_letters ->");
}

#[test]
fn the_passes_of_a_batch_are_evidence_although_their_tries_began_earlier() {
    let mut site = stage("");
    play_on(&mut site, "mark \n retry 1 check -> done \n use b");
    for sequence in 1..=10 {
        play_on(
            &mut site,
            &format!(
                "ingest {sequence} -> {sequence} \n complete {sequence} check since_mark -> done"
            ),
        );
    }
    play_on(&mut site, "use a");
    repeat(&mut site, 2, "retry 1 check -> done");
    play_on(&mut site, "dead_letters -> 1 Attempts");
}

#[test]
fn a_later_message_is_evidence_unless_it_passed_before_a_deferral() {
    for (defer, expected) in [("", "1 Attempts"), ("defer 1 check after=5 -> done", "")] {
        let mut site = stage("");
        play_on(
            &mut site,
            "time +10 \n ingest two -> 2 \n complete 2 check -> done",
        );
        play_on(&mut site, defer);
        repeat(&mut site, 3, "retry 1 check -> done");
        play_on(&mut site, &format!("dead_letters -> {expected}"));
    }
}

#[test]
fn a_short_run_of_overtaken_messages_fails_although_it_has_opened_the_breaker() {
    for (bad, released) in [(5, 6), (21, 0)] {
        let mut site = play(
            "raise -> done \n interface a stages=check breaker=5 granted -> version 1 \n time +10",
        );
        for sequence in 1..=bad + 1 {
            play_on(&mut site, &format!("ingest {sequence} -> {sequence}"));
        }
        play_on(&mut site, &format!("complete {} check -> done", bad + 1));
        for sequence in (1..=bad).cycle().take(5 * bad as usize) {
            let slot = site.interface().slot(ordo_core::Sequence(sequence));
            if slot.is_some_and(|slot| !slot.status.is_final()) {
                play_on(&mut site, &format!("retry {sequence} check -> done"));
            }
        }
        play_on(&mut site, &format!("watermark -> {released}"));
    }
}

#[test]
fn a_deferral_is_no_pass_and_forgets_earlier_ones() {
    let mut site = stage("");
    play_on(&mut site, "retry 1 check -> done");
    play_on(&mut site, OTHER_PASSES);
    play_on(
        &mut site,
        "retry 1 check -> done \n defer 1 check after=5 -> done",
    );
    play_on(
        &mut site,
        "retry 1 check -> done \n ingest two -> 2 \n defer 2 check after=5 -> done",
    );
    repeat(&mut site, 5, "retry 1 check -> done");
    play_on(&mut site, "waiting -> a1");
}

#[test]
fn isolated_failures_among_polls_never_open_the_breaker() {
    let mut site = play("raise -> done \n interface a stages=check breaker=2 granted -> version 1");
    for sequence in 1..=30 {
        play_on(
            &mut site,
            &format!(
                "
                ingest {sequence}               -> {sequence}
                retry {sequence} check          -> done
                waiting                         ->
                defer {sequence} check after=5  -> done
            "
            ),
        );
    }
}

#[test]
fn a_rejection_is_believed_even_while_the_breaker_is_open() {
    play(
        "
        raise                   -> done
        interface a stages=check breaker=2 granted -> version 1
        ingest a,b,c            -> 1, 2, 3
        retry 1 check           -> done
        retry 2 check           -> done
        reject 3 check          -> done
        waiting                 -> a2
        dead_letters            -> 3 Rejected
        complete 1,2 check      -> done
        casualties              ->
    ",
    );
}

#[test]
fn policies_that_hold_and_a_single_attempt_need_no_evidence() {
    for (settings, attempts) in [
        ("on_failure=halt", 3),
        ("on_failure=hold:500", 3),
        ("attempts=1", 1),
    ] {
        let mut site = stage(settings);
        repeat(&mut site, attempts, "retry 1 check -> done");
        play_on(&mut site, "dead_letters -> 1 Attempts");
    }
}

#[test]
fn a_skip_a_bypass_and_draining_end_the_wait() {
    let drain = "update version=1 stages=check breaker=20 draining -> version 2";
    for (decision, cause) in [
        ("resolve 1 skip -> turn 5 released 1".to_owned(), "Rejected"),
        (
            "resolve 1 bypass -> turn 4 released 0 \n waiting -> \n retry 1 check -> done"
                .to_owned(),
            "Attempts",
        ),
        (
            format!("{drain} \n waiting -> \n retry 1 check -> done"),
            "Attempts",
        ),
    ] {
        let mut site = stage("");
        repeat(&mut site, 3, "retry 1 check -> done");
        play_on(&mut site, &decision);
        play_on(&mut site, &format!("dead_letters -> 1 {cause}"));
    }
}

#[test]
fn a_bare_refusal_needs_an_acceptance_and_the_applications_own_does_not() {
    play(
        "
        raise                           -> done
        interface b breaker=5           -> version 1
        grant default receiver=lab      -> epoch 1 after 0
        interface a breaker=5           -> version 1
        grant default receiver=lab      -> epoch 1 after 0
        ingest one                      -> 1
        refused default 1 own           -> checkpoint 1
        ingest two                      -> 2
        refused default 2               -> checkpoint 1
        refused default 2               -> checkpoint 1
        waiting                         -> a2
        use b
        ingest other                    -> 1
        ack default 1                   -> checkpoint 1
        use a
        refused default 2               -> checkpoint 2
        dead_letters                    -> 1/default DeliveryRejected, 2/default DeliveryRejected
    ",
    );
}

#[test]
fn an_invalid_order_from_before_an_outage_is_no_casualty() {
    let mut site = stage("");
    play_on(&mut site, "retry 1 check -> done");
    play_on(&mut site, OTHER_PASSES);
    repeat(&mut site, 2, "retry 1 check -> done");
    play_on(&mut site, "ingest two -> 2");
    repeat(&mut site, 4, "retry 2 check -> done");
    play_on(&mut site, "complete 2 check -> done \n casualties ->");
}
