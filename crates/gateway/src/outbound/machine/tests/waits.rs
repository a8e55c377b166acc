//! When a message waits for earlier replies or for a connection.

use super::*;

/// What the leader says while the newest owed reply is due in so many seconds.
fn owed(due_in: u64) -> RelayUpdate {
    RelayUpdate {
        owes_replies: true,
        replies_due_at_ms: 1 + due_in * 1_000,
        sent_at_ms: 1,
        ..Default::default()
    }
}

impl Script {
    /// Returns the seconds until an output ends with this word.
    fn seconds_until(&mut self, word: &str, mut outputs: String) -> u64 {
        let mut seconds = 0;
        while !outputs.ends_with(word) {
            assert!(seconds < 400, "no {word}");
            outputs = self.wait(1);
            seconds += 1;
        }
        seconds
    }
}

#[test]
fn an_unknown_receiver_that_commits_and_closes_is_waited_for_once() {
    let mut script = Script::new("");
    script.deliver(0, 1, "AL|AL");
    script.reply(0, "CA|1");
    script.hang_up(0);
    assert_eq!(script.deliver(0, 2, "AL|AL"), "");
    assert_eq!(script.wait(10), "dial write");
    script.reply(0, "CA|2");
    script.hang_up(0);
    assert_eq!(script.deliver(0, 3, "AL|AL"), "dial write");
}

#[test]
fn the_next_message_waits_for_owed_replies_until_the_cluster_has_raised_the_problem() {
    let mut script = Script::new("application_replies = true");
    script.update(0, owed(300));
    assert_eq!(script.deliver(0, 2, "AL|AL"), "dial");
    assert_eq!(script.wait(29), "");
    assert_eq!(script.wait(1), "abandon");
    assert_eq!(script.update(0, RelayUpdate::default()), "write");
}

#[test]
fn a_new_gateway_waits_only_for_replies_that_may_still_come() {
    for (setting, at_listener, due_in, word, expected) in [
        ("", false, 290, "abandon", 20),
        ("", false, 100, "abandon", 0),
        ("", false, 0, "write", 0),
        ("", true, 298, "write", 8),
        ("files_in_commit_order = false", true, 298, "abandon", 28),
        ("files_in_commit_order = true", false, 300, "write", 0),
    ] {
        let mut script = Script::new(&format!("application_replies = true\n{setting}"));
        let habits = Some(ReceiverHabits {
            replies_at_listener: Some(at_listener),
            ..Default::default()
        });
        script.update(
            0,
            RelayUpdate {
                habits,
                ..owed(due_in)
            },
        );
        let outputs = script.deliver(0, 2, "AL|AL");
        assert_eq!(
            script.seconds_until(word, outputs),
            expected,
            "{setting} {at_listener} {due_in}"
        );
    }
}

#[test]
fn a_receiver_that_closes_after_its_commits_is_waited_for_only_while_it_replies_in_time() {
    let mut script = Script::new("application_replies = true");
    for (sequence, expected) in [(1, 0), (2, 10), (3, 0), (4, 0), (5, 10)] {
        let outputs = script.deliver(0, sequence, "AL|AL");
        assert_eq!(
            script.seconds_until("write", outputs),
            expected,
            "{sequence}"
        );
        script.reply(0, &format!("CA|{sequence}"));
        script.hang_up(0);
        script.update(
            0,
            RelayUpdate {
                replies_due_at_ms: sequence + 300_000,
                sent_at_ms: sequence,
                ..owed(0)
            },
        );
        if sequence == 3 {
            script.update(0, RelayUpdate::default());
        }
    }
}

#[test]
fn a_habit_belongs_to_its_address_and_yields_to_a_setting() {
    let here = ordo_wire::awaited::receiver_hash("127.0.0.1:2");
    for (setting, receiver_hash, is_set, expected) in [
        ("", here, false, ""),
        ("", 0, false, ""),
        ("", here + 1, false, "accept"),
        ("", here, true, "accept"),
        ("replies = 'as_requested'", here, false, "accept"),
    ] {
        let mut script = Script::new(setting);
        let habits = Some(ReceiverHabits {
            answers_unasked: Some(true),
            is_answering_set: Some(is_set),
            receiver_hash: Some(receiver_hash),
            ..Default::default()
        });
        script.update(
            0,
            RelayUpdate {
                habits,
                ..Default::default()
            },
        );
        script.deliver(1, 1, "NE|NE");
        assert_eq!(
            script.wait(1),
            expected,
            "{setting} {receiver_hash} {is_set}"
        );
    }
}

#[test]
fn two_backlogs_do_not_keep_a_connection_to_themselves() {
    let mut script = Script::new("connections = 'shared'");
    script.deliver(0, 1, "AL|NE");
    script.deliver(1, 11, "AL|NE");
    script.reply(0, "CA|1");
    script.deliver(0, 2, "AL|NE");
    script.deliver(2, 21, "AL|NE");
    script.reply(0, "CA|11");
    script.deliver(1, 12, "AL|NE");
    script.reply(0, "CA|2");
    assert_eq!(script.reply(0, "CA|21"), "accept write");
}

#[test]
fn after_a_timeout_no_connection_is_used_that_was_idle_then() {
    let mut script = Script::new("connections = 3");
    for id in 0..3 {
        script.deliver(id, 1, "");
    }
    for id in 0..3 {
        script.reply(id, "AA|1");
    }
    script.wait(600);
    script.deliver(0, 2, "");
    assert_eq!(script.wait(300), "repeat");
    assert_eq!(script.deliver(0, 2, ""), "close dial close write");
    assert_eq!(script.deliver(1, 2, ""), "close dial write");
}

#[test]
fn silence_counts_only_once_tcp_has_acknowledged_the_message() {
    for modes in ["NE|NE", FORWARDED] {
        let mut script = Script::new("");
        script.is_network_up = false;
        script.deliver(0, 1, modes);
        assert_eq!(script.wait(20), "");
        script.machine.on_transmitted(script.connections[0]);
        assert_eq!([script.outputs(), script.wait(1)], ["", "accept"]);
        script.deliver(0, 2, modes);
        assert_eq!(script.wait(300), "repeat");
    }
}

#[test]
fn a_repeat_takes_no_connection_that_has_not_been_answered_since_the_timeout() {
    for is_answered_since in [false, true] {
        let mut script = Script::new("connections = 2");
        script.deliver(0, 1, "");
        script.deliver(1, 11, "");
        script.wait(20);
        script.reply(1, "AA|11");
        script.wait(10);
        script.machine.on_connection_ended(
            script.connections[0],
            SocketEnd::Dead(String::new()),
            None,
        );
        assert_eq!([script.outputs(), script.wait(1)], ["repeat", ""]);
        if is_answered_since {
            script.deliver(1, 12, "");
            script.reply(1, "AA|12");
        }
        assert!(script.deliver(0, 1, "").ends_with("write"));
        let is_shared = script.connections[0] == script.connections[1];
        assert_eq!(is_shared, is_answered_since);
    }
}

#[test]
fn a_repeat_waits_for_its_copy_only_if_the_receiver_had_earlier_messages_to_file() {
    for (is_filed, expected) in [(true, 0), (false, 30)] {
        let mut script = Script::new("application_replies = true");
        script.deliver(0, 1, "AL|AL");
        script.reply(0, "CA|1");
        if is_filed {
            script.reply(0, "AA|1");
        } else {
            script.update(0, owed(300));
        }
        script.wait(4);
        script.deliver(0, 2, "AL|AL");
        assert_eq!(script.hang_up(0), "repeat");
        // Only the copy is left to wait for.
        script.update(0, RelayUpdate::default());
        let repeat = DeliveryJob {
            repeats: 1,
            ..script.job(0, 2, "AL|AL")
        };
        script.machine.deliver(0, repeat);
        let outputs = script.outputs();
        assert_eq!(script.seconds_until("write", outputs), expected);
    }
}

#[test]
fn a_receiver_that_closes_after_its_application_reply_gets_one_message_on_each_connection() {
    let mut script = Script::new("");
    script.deliver(0, 1, "AL|AL");
    script.reply(0, "CA|1");
    script.wait(2);
    script.reply(0, "AA|1");
    script.hang_up(0);
    assert_eq!(script.deliver(0, 2, "AL|AL"), "dial write");
    script.reply(0, "CA|2");
    assert_eq!([script.deliver(0, 3, "AL|AL"), script.wait(2)], ["", ""]);
    assert_eq!(script.reply(0, "AA|2"), "late");
    assert_eq!(script.hang_up(0), "dial write");
}

#[test]
fn a_resend_does_not_stop_a_shared_connection() {
    for settings in ["application_replies = false", "", "replies = 'never'"] {
        let mut script = Script::new(&format!("connections = 'shared'\n{settings}"));
        for (id, sequence) in [(0, 1), (1, 11)] {
            script.deliver(id, sequence, "");
            if !settings.contains("never") {
                script.reply(id, &format!("CA|{sequence}"));
            }
            assert_eq!(script.wait(1), "accept");
        }
        let header = script.job(0, 1, "").header;
        script.machine.deliver(
            0,
            DeliveryJob {
                header,
                ..script.job(0, 2, "")
            },
        );
        assert_eq!(script.outputs(), "write", "{settings}");
    }
}

#[test]
fn the_reply_to_a_skipped_message_is_taken_while_the_next_message_goes_ahead() {
    for is_answered in [true, false] {
        let mut script = Script::new("connections = 'shared'");
        script.deliver(0, 1, "");
        script.connections[1] = script.connections[0];
        script.machine.skip(0, script.job(0, 1, "").position);
        assert_eq!(script.deliver(0, 2, ""), "drop part dial write");
        script.reply(0, "AA|2");
        assert_eq!(script.wait(50), "");
        if is_answered {
            assert_eq!(script.reply(1, "AA|1"), "late close");
        } else {
            assert_eq!(script.wait(250), "close");
        }
    }
}

#[test]
fn the_message_after_a_skip_avoids_the_connection_on_which_the_application_hangs() {
    let mut script = Script::new("await = 'application'");
    script.deliver(0, 1, "AL|AL");
    script.reply(0, "CA|1");
    assert!(script.wait(30).contains("hold"));
    script.machine.skip(0, script.job(0, 1, "").position);
    let outputs = script.deliver(0, 2, "AL|AL");
    assert!(outputs.ends_with("part dial write"), "{outputs}");
}
