//! Several `[[send]]` tables for one receiver.

use super::*;

#[test]
fn a_table_whose_connection_is_closed_shares_another_and_keeps_its_settings() {
    let mut script = Script::with_sends(&["", "on_ae = 'reject'"]);
    script.deliver(0, 1, "");
    script.reply(0, "AA|1");
    assert_eq!(script.deliver(1, 11, ""), "dial write");
    assert_eq!(script.close_newest(), "repeat");
    assert_eq!(script.deliver(1, 11, ""), "write");
    assert_eq!(script.deliver(0, 2, ""), "");
    assert_eq!(script.reply(1, "AE|11"), "reject write");
    assert_eq!(script.reply(0, "AE|2"), "retry");
}

#[test]
fn a_table_whose_connection_is_not_read_gets_the_place_of_another_and_no_message_is_blamed() {
    let mut script = Script::with_sends(&["", ""]);
    script.deliver(0, 1, "");
    script.reply(0, "AA|1");
    script.deliver(1, 11, "");
    assert!(script.wait(30).contains("close"));
    assert!(script.delay.contains("send.connections to 1"));
    assert!(!script.delay.contains("message #"));
    assert_eq!(script.reply(1, "AA|11"), "accept");
    assert_eq!(script.deliver(0, 2, ""), "write");
}

#[test]
fn the_largest_number_of_connections_limits_all_tables() {
    for (settings, expected) in [
        (["", "", ""], ["dial write"; 3]),
        (["", "connections = 1", ""], ["dial write", "", ""]),
        (
            ["connections = 1", "connections = 2", "connections = 2"],
            ["dial write", "dial write", ""],
        ),
    ] {
        let mut script = Script::with_sends(&settings);
        assert_eq!([0, 1, 2].map(|id| script.deliver(id, 1, "")), expected);
    }
}

#[test]
fn a_table_without_a_grant_closes_only_the_connections_that_no_other_table_uses() {
    for (settings, expected) in [("", "close"), ("connections = 1", "")] {
        let mut script = Script::with_sends(&[settings; 3]);
        script.deliver(0, 1, "");
        script.reply(0, "AA|1");
        script.deliver(1, 11, "");
        script.machine.remove(0);
        assert_eq!(script.outputs(), expected);
        assert_eq!(script.reply(1, "AA|11"), "accept");
        script.machine.remove(1);
        assert_eq!(script.outputs(), "close");
    }
}
