//! Receivers that serve fewer connections than the gateway may open.

use super::*;

impl Script {
    pub(super) fn close_newest(&mut self) -> String {
        self.machine
            .on_connection_ended(self.dialed, SocketEnd::Closed, None);
        self.outputs()
    }

    /// The first interface has a working connection, and the receiver has closed that of the second.
    fn limited_to_one(settings: &str) -> Self {
        let mut script = Self::new(settings);
        script.deliver(0, 1, "");
        assert_eq!(script.deliver(1, 11, ""), "dial write");
        assert_eq!(script.close_newest(), "repeat");
        script.reply(0, "AA|1");
        assert_eq!(script.deliver(1, 11, ""), "write");
        script
    }
}

#[test]
fn interfaces_share_the_working_connection_and_further_ones_are_tried_without_a_message() {
    for settings in ["connections = 'each'", "connections = 3"] {
        let mut script = Script::limited_to_one(settings);
        assert_eq!(script.deliver(2, 21, ""), "");
        for pause in [1, 2, 4, 8, 8] {
            assert_eq!(
                [script.wait(pause - 1), script.wait(1)],
                ["", "dial"],
                "{settings}"
            );
            assert_eq!(script.close_newest(), "");
        }
        assert_eq!(script.reply(1, "AA|11"), "accept write");
        script.deliver(0, 2, "");
        // The receiver's limit is raised.
        assert_eq!([script.wait(8), script.wait(1)], ["dial", "write"]);
        script.reply(0, "AA|2");
        script.deliver(0, 3, "");
        assert_eq!(script.deliver(1, 12, ""), "dial write");
    }
}

#[test]
fn the_pool_is_whole_again_after_an_outage_behind_a_proxy() {
    let mut script = Script::new("connections = 3");
    script.deliver(0, 1, "");
    assert_eq!(script.close_newest(), "repeat");
    for _ in 0..100 {
        script.wait(1);
        assert_eq!(script.deliver(0, 1, ""), "dial");
        assert_eq!(script.close_newest(), "unavailable");
    }
    script.wait(1);
    assert_eq!(
        [script.deliver(0, 1, ""), script.wait(1)],
        ["dial", "write"]
    );
    script.reply(0, "AA|1");
    assert_eq!(script.deliver(0, 2, ""), "write");
    assert_eq!(script.deliver(1, 11, ""), "dial write");
    assert_eq!(script.deliver(2, 21, ""), "dial write");
}

#[test]
fn a_receiver_whose_idle_timeout_is_shorter_than_the_probation_is_reached_again() {
    let mut script = Script::new("[outbound]\nsilence_ms = 10000");
    script.deliver(0, 1, "");
    script.close_newest();
    let is_written = (0..10).any(|_| {
        script.wait(1);
        if script.deliver(0, 1, "") == "dial write" {
            return true;
        }
        script.wait(5);
        script.close_newest();
        false
    });
    assert!(is_written);
}

#[test]
fn a_wait_for_a_limited_pool_names_the_limit_and_no_message() {
    let mut script = Script::limited_to_one("[outbound]\nsilence_ms = 60000");
    script.deliver(0, 2, "");
    script.deliver(2, 21, "");
    // Each message waits for 20 s, which alone is no delay.
    for (id, sequence) in [(1, 11), (0, 2), (2, 21), (1, 12)] {
        script.wait(10);
        script.reply(id, &format!("AA|{sequence}"));
        assert_eq!(script.delay, "");
        script.deliver(id, sequence + 1, "");
    }
    assert!(
        script.delay.contains("set send.connections to 1"),
        "{}",
        script.delay
    );
    assert!(script.delay.starts_with("ConnectionLimit"));
}

#[test]
fn a_silent_connection_gets_the_place_of_a_working_one_and_only_a_prompt_reply_confirms_the_limit()
{
    for (reply_after, expected) in [(0, ""), (20, "dial write")] {
        let mut script = Script::new("connections = 'each'");
        script.deliver(0, 1, "");
        script.deliver(1, 11, "");
        script.reply(0, "AA|1");
        assert!(script.wait(30).contains("close"));
        assert!(
            script.delay.contains("send.connections"),
            "{}",
            script.delay
        );
        script.wait(reply_after);
        assert_eq!(
            script.delay.starts_with("MessageUnanswered"),
            reply_after > 0
        );
        assert_eq!(script.reply(1, "AA|11"), "accept");
        script.wait(280);
        assert_eq!(
            [script.deliver(1, 12, ""), script.deliver(0, 2, "")],
            ["write", expected]
        );
    }
}

#[test]
fn silent_connections_beyond_the_limit_are_served_in_turn_without_a_repeat() {
    for [first, second, third] in [[0, 1, 2], [2, 1, 0], [1, 0, 2]] {
        let mut script = Script::new("connections = 3");
        // The connections are dialed together, so the receiver may serve them in any order.
        for id in 0..3 {
            script.machine.deliver(id, script.job(id, 1, ""));
        }
        script.outputs();
        script.reply(first, "AA|1");
        assert_eq!(script.wait(30).matches("close").count(), 1);
        assert!(
            script.delay.contains("only 1 at a time"),
            "{}",
            script.delay
        );
        assert_eq!(script.reply(second, "AA|1"), "accept close");
        assert_eq!(script.reply(third, "AA|1"), "accept");
        assert_eq!(
            [script.deliver(0, 2, ""), script.deliver(1, 2, "")],
            ["write", ""]
        );
    }
}

#[test]
fn an_ignored_message_is_no_limit_if_a_newer_connection_works() {
    let mut script = Script::new("connections = 'each'");
    for id in 0..3 {
        script.deliver(id, 1, "");
    }
    script.reply(0, "AA|1");
    script.reply(2, "AA|1");
    assert_eq!(script.wait(30), "delay");
    assert!(script.delay.contains("message #1"), "{}", script.delay);
    let id = script.machine.add(0, &"W3".into()).unwrap();
    script.update(id, RelayUpdate::default());
    assert_eq!(script.deliver(id, 31, ""), "dial write");
}
