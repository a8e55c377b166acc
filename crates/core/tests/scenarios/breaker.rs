//! The circuit breaker: when it is open, and what that does to a `retry` or `reject`. The scripted scenarios run at
//! level 9, where nothing else excuses a failure; `evidence.rs` has what level 10 adds.
//!
//! After every line, a second replica restarts from its rows and must have the same state. So each of these scenarios
//! also shows that neither a restart nor an election changes a breaker.

use ordo_core::Key;
use ordo_test_support::state_machine::scenario::{Scenario, Words, play, play_on, run};
use proptest::prelude::*;
use proptest::sample::select;

/// Interfaces `a` to `h` with `breaker_failures = 3`, which share a stage or a receiver.
pub struct Site {
    pub scenario: Scenario,
    is_stage: bool,
}

impl Site {
    pub fn new(is_stage: bool, settings: &str) -> Self {
        Self::after("raise to=9 -> done", is_stage, settings)
    }

    /// Creates the interfaces after the line `raise`, which chooses the feature level.
    pub fn after(raise: &str, is_stage: bool, settings: &str) -> Self {
        let mut scenario = play(raise);
        let stages = if is_stage { "stages=check" } else { "" };
        for name in 'a'..='h' {
            play_on(
                &mut scenario,
                &format!("interface {name} {stages} {settings} breaker=3 granted -> version 1"),
            );
        }
        Self { scenario, is_stage }
    }

    pub fn both(settings: &str) -> [Self; 2] {
        [true, false].map(|is_stage| Self::new(is_stage, settings))
    }

    pub fn play(&mut self, text: &str) {
        play_on(&mut self.scenario, text);
    }

    /// Gives each of `interfaces` a new message, whose first try ends with `outcome`, such as `retry after=500`.
    pub fn send(&mut self, interfaces: &str, outcome: &str) {
        for name in interfaces.split(' ') {
            self.play(&format!("use {name}"));
            let sequence = self.scenario.interface().last_sequence.next();
            self.play(&format!("ingest {sequence} -> {sequence}"));
            self.try_last(name, outcome);
        }
    }

    /// Tries the last message of each of `interfaces`.
    fn try_last(&mut self, interfaces: &str, outcome: &str) {
        let (verb, options) = outcome.split_once(' ').unwrap_or((outcome, ""));
        for name in interfaces.split(' ') {
            self.play(&format!("use {name}"));
            let sequence = self.scenario.interface().last_sequence;
            let line = match verb {
                _ if self.is_stage => format!("{verb} {sequence} check {options}"),
                "complete" => format!("ack default {sequence} {options}"),
                "retry" => format!("again default {sequence} {options}"),
                _ => format!("refused default {sequence} {options}"),
            };
            let answer = self.scenario.line(&Words::of(&line));
            assert!(!answer.starts_with("refused"), "{line}: {answer}");
        }
    }

    /// Gives `a` a batch, all of which passes the stage except these sequences.
    pub fn pass_batch_except(&mut self, bad: &[u64]) {
        self.play("use a");
        (1..=BATCH).for_each(|sequence| self.play(&format!("ingest {sequence} -> {sequence}")));
        for valid in (1..=BATCH).filter(|sequence| !bad.contains(sequence)) {
            self.play(&format!("complete {valid} check -> done"));
        }
    }

    /// How an operator names a message at the dependency.
    pub fn key(&self, sequence: u64) -> String {
        format!("{sequence}{}", if self.is_stage { "" } else { "/default" })
    }
}

const BATCH: u64 = 120;

/// Every tenth message of a batch.
pub fn spread_over_batch() -> Vec<u64> {
    (1..=BATCH).step_by(10).collect()
}

#[test]
fn the_report_that_opens_the_breaker_is_excused_like_all_after_it() {
    for mut site in Site::both("") {
        site.send("a b c d", "reject");
        site.send("e", "retry");
        site.try_last("c e c e c e", "retry");
        site.play(
            "
            waiting     -> c1 d1 e1
            casualties  -> a1 b1
        ",
        );
        site.try_last("c d e", "complete");
        site.play("waiting ->");
    }
}

#[test]
fn a_lone_bad_message_counts_once_and_fails_as_usual() {
    for mut site in Site::both("") {
        for _ in 0..4 {
            site.send("a", "retry");
            site.try_last("a a", "retry");
            site.send("b", "complete");
        }
        assert_eq!(
            site.scenario
                .bench
                .state
                .interfaces()
                .map(|interface| interface.dead_letters.len())
                .sum::<usize>(),
            4
        );
        site.play(
            "
            waiting     ->
            casualties  ->
        ",
        );
    }
}

#[test]
fn later_tries_of_excused_messages_open_the_breaker_again_if_nothing_passes() {
    for mut site in Site::both("") {
        site.send("a b c d e f g", "retry");
        site.send("h h h h h h h", "complete");
        // The list of first failures is empty. `a` and `b` have used an attempt, so their failures say nothing new.
        site.try_last("b a g f e d c", "retry");
        site.play("waiting -> c1 d1 e1");
    }
}

#[test]
fn passes_clear_the_failures_of_a_batch_whenever_their_tries_began() {
    for (passes, waiting, casualties) in [(13, "c1 d1 e1 f1 g1", "a1 b1"), (14, "", "")] {
        for mut site in Site::both("") {
            site.play("mark");
            site.send("a b c d e f g", "reject");
            site.send(&vec!["h"; passes].join(" "), "complete since_mark");
            site.try_last("c d e f g", "reject");
            site.play(&format!(
                "waiting -> {waiting}\n casualties -> {casualties}"
            ));
        }
    }
}

#[test]
fn bad_messages_that_fail_last_are_cleared_if_those_behind_them_have_passed() {
    for (bad, is_outage) in [(spread_over_batch(), false), ((109..=120).collect(), true)] {
        let mut site = Site::new(true, "");
        site.pass_batch_except(&bad);
        for sequence in bad.iter().chain(&bad[2..]) {
            site.play(&format!("reject {sequence} check -> done"));
        }
        assert_eq!(site.scenario.interface().watermark.0 < BATCH, is_outage);
        site.play("failing -> no");
    }
}

#[test]
fn failures_that_seemed_to_be_one_interfaces_are_casualties_once_a_waiter_passes() {
    let mut site = Site::new(true, "");
    site.send("a a a a a", "retry");
    site.send("h", "complete");
    site.send("a a a", "reject");
    site.play("casualties ->");
    site.try_last("a", "complete");
    site.play("casualties -> a6 a7");
}

#[test]
fn a_casualty_that_fails_again_after_the_outage_is_no_longer_listed_with_it() {
    for (passes, casualties) in [
        (4, "a1 a2 a3 b1 b2 c1 d1 e1 f1 g1 h1"),
        (5, "a1 a2 b1 b2 c1 d1 e1 f1 g1 h1"),
    ] {
        let mut site = Site::new(true, "breaker=0");
        site.send("a b c d e f g h a b", "reject");
        site.send(&vec!["h"; passes].join(" "), "complete");
        site.play(&format!(
            "
            use a
            discard 2       -> done
            redrive 1       -> as 3
            reject 3 check  -> done
            casualties      -> {casualties}
        "
        ));
    }
}

#[test]
fn a_waiter_that_passes_keeps_the_others_in_doubt_for_a_relapse() {
    for mut site in Site::both("") {
        site.send("a b c d e f g", "reject");
        site.play("time +1000");
        site.try_last("c", "complete");
        site.send(&["h"; 30].join(" "), "complete");
        site.try_last("d e f g", "reject");
        site.play("waiting -> f1 g1");
    }
}

#[test]
fn bad_messages_that_run_out_of_attempts_together_raise_no_alarm() {
    for (valid, failing) in [(9, "no"), (1, "yes")] {
        let mut site = Site::new(true, "breaker=0 attempts=2");
        for _ in 0..12 {
            site.send("a", "retry");
            site.send(&vec!["a"; valid].join(" "), "complete");
        }
        site.play("time +60000");
        for bad in 0..12 {
            site.play(&format!("retry {} check -> done", 1 + bad * (valid + 1)));
        }
        site.play(&format!("failing -> {failing}"));
    }
}

#[test]
fn deferrals_are_successes_for_the_alarm() {
    let mut site = Site::new(true, "breaker=0");
    for _ in 0..12 {
        site.send("a", "reject");
        site.send("a a a a", "defer after=100");
    }
    site.play("failing -> no");
}

#[test]
fn the_burst_of_one_interface_is_no_outage_while_another_passes() {
    for mut site in Site::both("breaker=0") {
        for _ in 0..12 {
            site.send("a", "reject");
            site.send("b", "complete");
        }
        site.play("failing -> no\n casualties ->\n time +16000");
        site.send("a", "reject");
        site.play("failing -> yes");
    }
}

#[test]
fn the_breaker_opens_if_little_passes() {
    for mut site in Site::both("") {
        site.send("a b", "reject");
        site.send("h", "complete");
        // Only two fail after the acceptance, but it has left `b` in the list.
        site.send("c d", "reject");
        site.play("waiting -> d1");
    }
}

#[test]
fn one_acceptance_strikes_out_the_burst_of_one_interface() {
    for mut site in Site::both("") {
        site.send("a a a", "reject");
        site.play("waiting -> a3");
        site.send("h", "complete");
        site.try_last("a", "reject");
        site.send("b", "reject");
        site.play("waiting ->");
    }
}

#[test]
fn a_try_that_began_before_the_first_failure_is_no_acceptance() {
    for (before, after, waiting) in [("mark", "", "c1"), ("", "mark", "")] {
        for mut site in Site::both("") {
            site.play(before);
            site.send("a", "reject");
            site.play(after);
            site.send("b", "reject");
            site.send("h", "complete since_mark");
            site.send("c", "reject");
            site.play(&format!("waiting -> {waiting}"));
        }
    }
}

#[test]
fn filters_deferrals_and_losses_say_nothing() {
    for outcome in ["filter", "defer", "lose"] {
        let mut site = Site::new(true, "");
        site.send("a", "reject");
        site.send("g h", outcome);
        site.send("b c", "reject");
        site.play("waiting -> c1");
    }
}

#[test]
fn only_the_word_of_the_receiver_counts() {
    for (outcome, waiting) in [
        ("complete reply=absent", "c1"),
        ("reject reply=absent", "c1"),
        ("complete reply=CA", ""),
        ("complete reply=implied", ""),
    ] {
        let mut site = Site::new(false, "");
        site.send("a", "reject");
        site.send("h", outcome);
        site.send("b c", "reject");
        site.play(&format!("waiting -> {waiting}"));
    }
}

#[test]
fn a_skip_marker_is_no_acceptance() {
    run("
        raise to=9                      -> done
        interface a stages=check breaker=2 granted  -> version 1
        ingest x,y,z                    -> 1, 2, 3
        complete 1,3 check              -> done
        filter 2 check                  -> done
        refused default 1               -> checkpoint 1
        ack default 2                   -> checkpoint 2
        refused default 3               -> checkpoint 2
        waiting                         -> a3
    ");
}

#[test]
fn redrives_do_not_open_the_breaker_but_wait_while_it_is_open() {
    for mut site in Site::both("") {
        let key = site.key(1);
        for name in ["a", "b", "c", "d"] {
            site.send(name, "reject");
            site.play(&format!("redrive {key} -> as 2"));
            site.send("h", "complete");
        }
        site.try_last("a b c", "reject");
        site.send("e f g", "reject");
        site.try_last("d", "reject");
        site.play("waiting -> d2 g1");
    }
}

#[test]
fn a_redrive_in_place_does_not_open_the_breaker() {
    let mut site = Site::new(true, "on_failure=halt");
    for name in ["a", "b", "c"] {
        site.send(name, "reject");
        site.play("redrive 1 -> in place");
        site.send("h", "complete");
    }
    site.try_last("a b c", "reject");
    site.play("waiting ->");
}

#[test]
fn workers_with_another_prefix_are_another_dependency() {
    let mut site = Site::new(true, "");
    site.send("a a", "reject prefix=a");
    site.send("b", "reject prefix=b");
    site.send("c", "complete");
    site.send("a", "reject prefix=a");
    site.play("waiting -> a3");
}

#[test]
fn consumers_share_the_breaker_of_a_receiver_that_they_name() {
    let mut site = Site::new(false, "");
    for (name, receiver) in [
        ("a", "lis"),
        ("b", "lis"),
        ("c", "ris"),
        ("d", ""),
        ("e", "lis"),
    ] {
        site.play(&format!(
            "use {name}\n grant default as={name} receiver={receiver} -> epoch 2 after 0"
        ));
        site.send(name, "reject");
    }
    site.play("waiting -> e1");
}

#[test]
fn a_waiting_message_keeps_its_breaker_when_its_consumer_restarts() {
    let mut site = Site::new(false, "");
    site.send("a b c", "reject");
    site.play(
        "
        grant default as=restarted      -> epoch 3 after 0
        waiting                         -> c1
        refused default 1               -> checkpoint 0
        waiting                         -> c1
    ",
    );
}

#[test]
fn an_excused_answer_keeps_its_pause_and_marks_a_possible_repeat() {
    let mut site = Site::new(false, "");
    site.send("a b c", "retry after=60000 reply=AE");
    site.play("counts default -> delivered 0 skipped 0 attempts 0 until 60000");
    assert_eq!(site.scenario.interface().destinations[0].repeats, 0);
    site.try_last("c", "reject");
    assert_eq!(site.scenario.interface().destinations[0].repeats, 1);
}

#[test]
fn nothing_is_excused_with_one_attempt_or_without_the_setting() {
    for settings in ["attempts=1 delivery_attempts=1", "breaker=0"] {
        for mut site in Site::both(settings) {
            site.send("a b c d e f", "reject");
            site.play("waiting ->");
            assert_eq!(site.scenario.interface().dead_letters.len(), 1);
        }
    }
}

#[test]
fn losses_count_while_the_breaker_is_open() {
    let mut site = Site::new(true, "losses=2");
    site.send("a b c", "reject");
    site.try_last("c c", "lose");
    site.play("dead_letters -> 1 Losses");
}

#[test]
fn a_bypass_is_for_the_messages_that_one_interface_has_now() {
    for mut site in Site::both("") {
        site.send("a b c d", "reject");
        let key = site.key(1);
        site.scenario
            .line(&Words::of(&format!("resolve {key} bypass")));
        site.play("waiting -> c1");
        site.try_last("d", "reject");
        assert_eq!(site.scenario.interface().dead_letters.len(), 1);
        site.send("d", "reject");
        site.play(
            "
            waiting     -> c1 d2
            casualties  -> a1 b1
        ",
        );
    }
}

#[test]
fn the_deadline_of_a_deferred_message_stands_still_while_it_waits() {
    for end in [
        "",
        "resolve 1 bypass -> turn 3 released 0",
        "update version=1 stages=check deadline=1000 -> version 2",
    ] {
        let mut site = Site::new(true, "deadline=1000");
        site.send("a b", "reject");
        site.send("c", "defer after=100");
        site.play(&format!("
            time +100
            retry 1 check               -> done
            time +60000
            waiting                     -> c1
            {end}
            defer 1 check after=100     -> done
            time +899
            expire 1 check              -> refused: the report for turn 4, stage 0 came too late and changed nothing
            time +1
            expire 1 check              -> done
            dead_letters                -> 1 Deadline
        "));
    }
}

#[test]
fn level_7_keeps_no_evidence() {
    let mut scenario = play(
        "
        raise to=7                      -> done
        interface a stages=check        -> version 1
        grant default receiver=lis      -> epoch 1 after 0
        ingest s,t,u,v,w,x,y            -> 1, 2, 3, 4, 5, 6, 7
        complete 1,2 check              -> done
        refused default 1               -> checkpoint 1
        unavailable default 2           -> checkpoint 1
        reject 3,4 check                -> done
        outage 5 check                  -> done
    ",
    );
    let interface = scenario.interface();
    assert_eq!(interface.destinations[0].dependency, Default::default());
    assert_eq!(
        interface.destinations[0].extension.standing,
        Default::default()
    );
    assert!(
        interface
            .stages
            .values()
            .all(|state| state.standing == Default::default())
    );
    assert!(
        !scenario
            .bench
            .store
            .rows
            .keys()
            .any(|key| matches!(key, Key::Breaker(_)))
    );
    play_on(
        &mut scenario,
        "
        raise to=9                      -> done
        update version=1 stages=check breaker=2 -> version 2
        reject 6,7 check                -> done
        waiting                         -> a7
    ",
    );
}

/// Lines in which `N` stands for a sequence near the watermark, `H` for the destination's head, and `V` for the version.
const LINES: &[&str] = &[
    "use a",
    "use b",
    "time +700",
    "mark",
    "complete N check",
    "complete N check since_mark",
    "complete N send",
    "complete N check then retry N send",
    "complete N check then complete N send",
    "retry N check",
    "reject N check",
    "reject N send",
    "filter N check",
    "defer N check after=100",
    "expire N check",
    "lose N check",
    "crashed default H",
    "refused default H own",
    "outage N check",
    "probe N check",
    "cancel N",
    "redrive N",
    "resolve N retry",
    "resolve N skip",
    "resolve N bypass",
    "ack default H",
    "again default H",
    "refused default H",
    "unavailable default H",
    "unavailable default H after=hold",
    "resume default",
    "skip default H",
    "resolve H/default bypass",
    "resolve H/default retry",
    "resolve H/default edit",
    "cancel H/default",
    "grant default as=other",
    "grant default receiver=lis",
    "resolve_key k retry",
    "update version=V stages=check,send breaker=2",
    "update version=V stages=check,send",
    "update version=V stages=send breaker=2 live",
];

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    /// The reference model has no breaker. The bench still checks invariants, effects and the restarted replica.
    #[test]
    fn waiting_messages_meet_any_command(steps in prop::collection::vec((select(LINES), 1..4u64), 1..120)) {
        let mut scenario = play("raise -> done");
        for settings in ["a hold_key delivery_on_failure=hold:key", "b chained=send on_failure=halt final keep_payload=24"] {
            play_on(&mut scenario, &format!("
                interface {settings} stages=check,send deadline=1000 breaker=2 granted -> version 1
                ingest s,t,u,v,w,x,y,z key=k    -> 1, 2, 3, 4, 5, 6, 7, 8
                complete 1,2,3 check            -> done
                complete 1,2,3 send             -> done
                retry 4 check                   -> done
                retry 5 check                   -> done
                again default 1                 -> checkpoint 0
            "));
        }
        for (line, offset) in steps {
            let interface = scenario.interface();
            // A stage that has been removed has a number, but no name.
            let line = line.replace(" check", " 0")
                .replace('N', &(interface.watermark.0 + offset).to_string())
                .replace('H', &interface.destinations[0].checkpoint.next().to_string())
                .replace('V', &interface.config_version.to_string());
            scenario.line(&Words::of(&line));
            prop_assert!(scenario.interface().quarantined().is_none());
        }
    }
}

#[test]
fn a_partial_outage_lists_its_first_failure_too() {
    for mut site in Site::both("") {
        site.send("a", "reject");
        site.send("h", "complete");
        site.send("b c d", "reject");
        site.play("casualties -> a1 b1 c1");
    }
}

#[test]
fn a_skip_holds_the_key_of_a_waiting_message_and_takes_a_casualty_off_the_list() {
    for mut site in Site::both("hold_key delivery_on_failure=hold:key") {
        for name in ["a", "b", "c"] {
            site.play(&format!("use {name}\ningest order key=k -> 1"));
            site.try_last(name, "reject");
        }
        let skip = format!("resolve {} skip", site.key(1));
        site.scenario.line(&Words::of(&skip));
        assert_eq!(site.scenario.interface().hold_scopes().count(), 1);
        let scope = if site.is_stage { "" } else { "for=default" };
        site.play(&format!(
            "
            casualties                  -> a1 b1
            use a
            resolve_key k skip {scope}  -> 0 from 2
            casualties                  -> b1
        "
        ));
    }
}
