//! Deliveries from before the receiver has shown how it replies.

use super::*;
use crate::outbound::machine::presumed::PRESUMED_MAX;

impl Script {
    /// The receiver has left the first `count` messages unanswered.
    fn hung(settings: &str, modes: &str, count: u64) -> Self {
        let mut script = Self::new(settings);
        for sequence in 1..=count {
            script.deliver(0, sequence, modes);
            assert_eq!(script.wait(1), "accept");
        }
        script
    }

    fn overdue_after(&mut self, seconds: u64) -> Vec<u64> {
        self.wait(seconds);
        std::mem::take(&mut self.overdue)
    }
}

#[test]
fn silence_is_overdue_once_the_receiver_answers_such_a_message() {
    for (settings, modes, next, expected) in [
        ("", "NE|NE", "NE|NE", &[1, 2, 3][..]),
        ("", "ER|NE", "NE|NE", &[1, 2, 3]),
        ("", FORWARDED, FORWARDED, &[1, 2, 3]),
        ("", "NE|NE", "AL|NE", &[]),
        ("", FORWARDED, "NE|NE", &[]),
        ("replies = 'as_requested'", "NE|NE", "NE|NE", &[]),
        ("answers = []", FORWARDED, FORWARDED, &[]),
    ] {
        let mut script = Script::hung(settings, modes, 3);
        assert_eq!(script.overdue_after(86_400), [0; 0]);
        script.deliver(1, 4, next);
        script.reply(1, "AA|4");
        assert_eq!(script.overdue_after(29), [0; 0]);
        assert_eq!(
            script.overdue_after(1),
            expected,
            "{settings} {modes:?} {next:?}"
        );
        assert_eq!(script.overdue_after(86_400), [0; 0]);
    }
}

#[test]
fn a_receiver_that_works_through_its_backlog_is_only_missed_where_it_skips() {
    let mut script = Script::hung("", "NE|NE", 40);
    for sequence in (1..=40).filter(|sequence| ![5, 38].contains(sequence)) {
        script.reply(0, &format!("AA|{sequence}"));
        assert_eq!(script.overdue_after(29), [0; 0]);
    }
    assert_eq!(script.overdue_after(1), [5, 38]);
}

#[test]
fn a_commit_alone_is_overdue_once_the_application_replies_to_another() {
    for (settings, expected) in [("", &[1][..]), ("application_replies = false", &[])] {
        let mut script = Script::new(settings);
        for (sequence, modes) in (1..).zip(["AL|AL", "AL|ER", "AL|AL"]) {
            script.deliver(0, sequence, modes);
            script.reply(0, &format!("CA|{sequence}"));
        }
        script.reply(0, "AA|3");
        assert_eq!(script.overdue_after(299), [0; 0]);
        assert_eq!(script.overdue_after(1), expected);
    }
}

#[test]
fn a_gateway_that_stops_reports_the_newest_deliveries_at_once() {
    let count = PRESUMED_MAX as u64 + 1;
    let mut script = Script::hung("", "NE|NE", count);
    script.reply(0, &format!("AA|{count}"));
    script.machine.stop();
    assert!(script.overdue_after(0).into_iter().eq(2..count));
}
