//! Scripts of what a receiver does, and what the machine makes of it.

use std::time::Duration;

use ordo_client::proto::{ReceiverHabits, RelayUpdate};
use ordo_client::{GrantState, Uuid};

mod pool_limit;
mod presumed;
mod sends;
mod waits;

use super::*;
use crate::config::GatewayConfig;
use crate::outbound::budget::connections_per_prefix;
use crate::outbound::socket::SocketEnd;

/// In place of the modes, it makes a message a forwarded reply.
const FORWARDED: &str = "\rMSA|AA|9";
const INTERNAL_ERROR: &str = "\rERR|||207|E";

/// A machine with three granted interfaces, whose sockets connect and write at once.
struct Script {
    machine: SendMachine,
    /// The connection of each interface's last message.
    connections: [ConnectionId; 4],
    /// The senders of the messages that the cluster finds for a reply.
    rivals: Vec<u32>,
    /// MSH-5 and MSH-6 of the replies.
    addressee: &'static str,
    has_breaker: bool,
    needs_evidence: bool,
    /// TCP acknowledges each message at once.
    is_network_up: bool,
    /// The seconds of each `unavailable`.
    pauses: Vec<u64>,
    /// The sequences of the presumed deliveries whose replies were reported as overdue.
    overdue: Vec<u64>,
    /// The last connection that was dialed, and the last reason for a delay.
    dialed: ConnectionId,
    delay: String,
}

fn config(settings: &str) -> GatewayConfig {
    GatewayConfig::parse(&format!(
        "cluster = ['127.0.0.1:1']\n[[send]]\ninterface = '*'\naddress = '127.0.0.1:2'\n{settings}"
    ))
    .unwrap()
}

impl Script {
    fn new(settings: &str) -> Self {
        Self::with_sends(&[settings])
    }

    /// The interfaces are dealt out to one `[[send]]` for each of the `settings`.
    fn with_sends(settings: &[&str]) -> Self {
        let send = |settings: &&str| Arc::new(config(settings).send.remove(0));
        let machine = SendMachine::new(
            &settings.iter().map(send).collect::<Vec<_>>(),
            config(settings[0]).outbound,
            10,
            Arc::default(),
            Metrics::new(),
            Instant::now(),
        );
        let mut script = Self {
            machine,
            connections: [0; 4],
            rivals: Vec::new(),
            addressee: "|",
            has_breaker: false,
            needs_evidence: false,
            is_network_up: true,
            pauses: Vec::new(),
            overdue: Vec::new(),
            dialed: 0,
            delay: String::new(),
        };
        for id in 0..3 {
            script
                .machine
                .add(id % settings.len(), &format!("W{id}").into());
            script.update(id, RelayUpdate::default());
        }
        script
    }

    /// Returns the outputs in a word each.
    fn outputs(&mut self) -> String {
        let mut words = Vec::new();
        loop {
            self.machine.advance();
            let Some(output) = self.machine.outputs.pop_front() else {
                return words.join(" ");
            };
            if let SendAction::Answer(_, Answer::Unavailable { after, .. }, _) = &output {
                self.pauses.push(after.as_secs());
            }
            words.push(match output {
                SendAction::Forget(_) => "forget",
                SendAction::Dial(connection, _) => {
                    self.dialed = connection;
                    self.machine.on_connected(connection);
                    "dial"
                }
                SendAction::Write(connection, id) => {
                    self.connections[id] = connection;
                    self.machine.on_written(connection, true);
                    if self.is_network_up {
                        self.machine.on_transmitted(connection);
                    }
                    "write"
                }
                SendAction::HalfClose(connection)
                    if self.machine.lingering.contains(&connection) =>
                {
                    "part"
                }
                SendAction::Close(connection) | SendAction::HalfClose(connection) => {
                    self.machine
                        .on_connection_ended(connection, SocketEnd::Closed, None);
                    "close"
                }
                SendAction::Accept(_, _, reply) if reply.is_missing => "missing",
                SendAction::Accept(..) | SendAction::Answer(_, Answer::Ack, _) => "accept",
                SendAction::Answer(_, Answer::Retry { .. }, _) => "retry",
                SendAction::Answer(_, Answer::Reject { .. }, _) => "reject",
                SendAction::Answer(_, Answer::Unavailable { hold: true, .. }, _) => "hold",
                SendAction::Answer(_, Answer::Unavailable { sent: true, .. }, _) => "repeat",
                SendAction::Answer(..) => "unavailable",
                SendAction::Drop(_) => "drop",
                SendAction::Delay(_, cause, why) => {
                    self.delay = format!("{cause:?}: {why}");
                    "delay"
                }
                SendAction::EndHold(_) | SendAction::Resume => "resume",
                SendAction::Track(request)
                    if request.changes.as_ref().unwrap().abandoned_through > 0 =>
                {
                    "abandon"
                }
                SendAction::Track(request) if request.changes.as_ref().unwrap().missing > 0 => {
                    "missing"
                }
                SendAction::Track(..) => continue,
                SendAction::Overdue(message) => {
                    self.overdue.push(message.sequence);
                    continue;
                }
                SendAction::FindRivals(id, question, _) => {
                    self.machine.on_rivals_found(id, question, &self.rivals);
                    continue;
                }
                SendAction::Late(_) => "late",
            });
        }
    }

    fn update(&mut self, id: InterfaceId, update: RelayUpdate) -> String {
        let update = RelayUpdate {
            epoch: 1,
            habits: Some(update.habits.unwrap_or_default()),
            ..update
        };
        self.machine.update_grant(
            id,
            &GrantState::Granted {
                epoch: 1,
                checkpoint: 0,
            },
            update,
        );
        self.outputs()
    }

    /// The control id is the sequence, and `modes` are MSH-15 and MSH-16.
    fn job(&self, id: InterfaceId, sequence: u64, modes: &str) -> DeliveryJob {
        let payload =
            format!("MSH|^~\\&|HIS|W{id}|LIS|LAB|1||ORM^O01|{sequence}|P|2.5|||{modes}\r");
        DeliveryJob {
            position: Position {
                interface_id: Uuid::from_u128(id as u128),
                incarnation: 1,
                sequence,
            },
            epoch: 1,
            edits: 0,
            attempts: 0,
            repeats: 0,
            has_breaker: self.has_breaker,
            needs_evidence: self.needs_evidence,
            header: OutgoingHeader::read(payload.as_bytes(), self.machine.to(id)).unwrap(),
        }
    }

    fn deliver(&mut self, id: InterfaceId, sequence: u64, modes: &str) -> String {
        self.machine.deliver(id, self.job(id, sequence, modes));
        self.outputs()
    }

    /// Delivers a message of one sender, with this control id.
    fn deliver_as(&mut self, id: InterfaceId, sequence: u64, control_id: &str) -> String {
        let payload = format!("MSH|^~\\&|HIS|W|LIS|LAB|1||ORM^O01|{control_id}|P|2.5\r");
        let header = OutgoingHeader::read(payload.as_bytes(), self.machine.to(id)).unwrap();
        let job = self.job(id, sequence, "");
        self.machine.deliver(id, DeliveryJob { header, ..job });
        self.outputs()
    }

    /// Delivers a reply for the first interface. `kind` is its header from MSH-9 on.
    fn forward(&mut self, sequence: u64, kind: &str) -> String {
        let payload = format!("MSH|^~\\&|LIS|LAB|HIS|W0|1||{kind}{FORWARDED}\r");
        let header = OutgoingHeader::read(payload.as_bytes(), self.machine.to(0)).unwrap();
        let job = self.job(0, sequence, "");
        self.machine.deliver(0, DeliveryJob { header, ..job });
        self.outputs()
    }

    fn reply(&mut self, id: InterfaceId, msa: &str) -> String {
        let frame = format!(
            "MSH|^~\\&|LIS|LAB|{}|1||ACK|1|P|2.5\rMSA|{msa}\r",
            self.addressee
        );
        self.machine
            .on_frame(self.connections[id], frame.as_bytes());
        self.outputs()
    }

    fn hang_up(&mut self, id: InterfaceId) -> String {
        self.machine
            .on_connection_ended(self.connections[id], SocketEnd::Closed, None);
        self.outputs()
    }

    fn wait(&mut self, seconds: u64) -> String {
        self.machine.now += Duration::from_secs(seconds);
        self.outputs()
    }

    fn internal_error(&mut self, id: InterfaceId, sequence: u64) -> String {
        self.deliver(id, sequence, "");
        self.reply(id, &format!("AE|{sequence}{INTERNAL_ERROR}"))
    }
}

#[test]
fn the_reply_and_the_settings_decide_the_answer() {
    for (settings, msa, expected) in [
        ("", "AA|1", "accept"),
        ("", "AE|1", "retry"),
        ("", "CE|1", "retry"),
        ("", "AR|1", "reject"),
        ("", "CR|1\rERR|||206|E", "unavailable"),
        ("", "AE|1\rERR|||102|W", "retry"),
        ("on_ae = 'accept_warnings'", "AE|1\rERR|||102|W", "accept"),
        (
            "on_ae = 'accept_warnings'",
            "AE|1\rERR|||102|W\rERR|||101|E",
            "retry",
        ),
        ("on_ae = 'accept_warnings'", "AE|1", "retry"),
        ("on_ae = 'accept_warnings'", "CE|1\rERR|||102|W", "retry"),
        ("on_ae = 'retry'", "AE|1\rERR|||207|E", "retry"),
        ("on_ae = 'reject'", "AE|1", "reject"),
        ("on_ar = 'reject'", "AR|1\rERR|||207|E", "reject"),
        ("on_ar = 'unavailable'", "AR|1", "unavailable"),
        ("", "AA|2", "late"),
        ("", "aa| 1 ", "accept"),
        ("", "AA|", "late"),
        ("match = 'strict'", "aa|1", "late"),
        ("match = 'strict'", "AA| 1 ", "late"),
        ("match = 'lenient'", "aa| 1 ", "accept"),
        ("match = 'lenient'", "AA|", "accept close"),
        ("match = 'any'", "AA|2", "accept close"),
        ("connection = 'per_message'", "AA|1", "accept close"),
    ] {
        let mut script = Script::new(settings);
        assert_eq!(script.deliver(0, 1, ""), "dial write");
        assert_eq!(script.reply(0, msa), expected, "{settings}: {msa:?}");
    }
}

#[test]
fn the_settings_and_the_header_decide_what_a_commit_and_silence_mean() {
    // What follows a commit at once and a second later, and what follows a second of silence.
    for (settings, modes, expected) in [
        ("", "|", ["", "accept", ""]),
        ("", "AL|AL", ["accept", "", ""]),
        ("", "NE|AL", ["", "accept", ""]),
        ("", "|AL", ["", "accept", ""]),
        ("", "ER|NE", ["accept", "", "accept"]),
        ("replies = 'always'", "NE|NE", ["accept", "", ""]),
        ("replies = 'never'", "AL|AL", ["accept", "", "accept"]),
        ("await = 'commit'", "|", ["accept", "", ""]),
        ("await = 'commit'", "NE|AL", ["accept", "", "accept"]),
        ("await = 'application'", "AL|AL", ["", "", ""]),
        ("await = 'application'", "AL|ER", ["", "accept", ""]),
    ] {
        let mut committing = Script::new(settings);
        let mut silent = Script::new(settings);
        committing.deliver(0, 1, modes);
        silent.deliver(0, 1, modes);
        assert_eq!(
            [
                committing.reply(0, "CA|1"),
                committing.wait(1),
                silent.wait(1)
            ],
            expected,
            "{settings}: {modes}"
        );
    }
}

#[test]
fn only_an_unrequested_acceptance_ends_the_trust_in_silence() {
    for (settings, msa, expected) in [
        ("", "AA|1", ""),
        ("", "AR|1", "accept"),
        ("on_ae = 'accept_warnings'", "AE|1\rERR|||102|W", "accept"),
        ("replies = 'as_requested'", "AA|1", "accept"),
    ] {
        let mut script = Script::new(settings);
        script.deliver(0, 1, "NE|NE");
        script.reply(0, msa);
        script.deliver(1, 1, "NE|NE");
        assert_eq!(script.wait(9), expected, "{settings}: {msa}");
    }
}

#[test]
fn a_receiver_whose_acceptances_name_no_message_gets_only_two_copies() {
    for (replies, expected) in [
        (["AA|", "AA|"], "hold"),
        (["AA|other", "CA|other"], "hold"),
        (["AE|", "AE|"], "repeat"),
        (["AE|", "AA|"], "repeat"),
    ] {
        let mut script = Script::new("");
        let outputs = replies.map(|reply| {
            script.deliver(0, 1, "");
            script.reply(0, reply);
            script.wait(30)
        });
        assert!(outputs[0].contains("repeat"), "{replies:?}: {outputs:?}");
        assert!(outputs[1].contains(expected), "{replies:?}: {outputs:?}");
    }
}

#[test]
fn a_repeated_reply_settles_neither_the_next_message_nor_the_next_try() {
    let mut script = Script::new("");
    script.deliver(0, 1, "");
    script.reply(0, "AA|1");
    assert_eq!(script.deliver(0, 2, ""), "write");
    assert_eq!(script.reply(0, "AA|1"), "");
    assert_eq!(script.reply(0, "AR|1"), "late");
    assert_eq!(script.reply(0, "AR|1"), "");
    assert_eq!(script.reply(0, "AE|2"), "retry");
    assert_eq!(script.deliver(0, 2, ""), "close dial write");
}

#[test]
fn a_reply_after_the_timeout_settles_its_message_unless_that_was_edited() {
    for (edits, expected) in [(0, "accept"), (1, "close dial write")] {
        let mut script = Script::new("");
        script.deliver(0, 1, "");
        assert_eq!(script.wait(299), "delay");
        assert_eq!(script.wait(1), "repeat");
        assert_eq!(script.reply(0, "AA|1"), "");
        script.machine.deliver(
            0,
            DeliveryJob {
                edits,
                repeats: 1,
                ..script.job(0, 1, "")
            },
        );
        assert_eq!(script.outputs(), expected);
    }
}

#[test]
fn a_committed_message_is_held_until_its_application_replies() {
    let mut script = Script::new("await = 'application'");
    script.deliver(0, 1, "AL|AL");
    script.reply(0, "CA|1");
    assert_eq!(script.wait(30), "hold");
    assert_eq!(script.reply(0, "AR|1"), "resume");
    assert_eq!(script.deliver(0, 1, "AL|AL"), "reject");
    script.deliver(0, 2, "AL|AL");
    script.reply(0, "CA|2");
    script.machine.stop();
    assert_eq!(script.wait(1), "hold close");
    assert!(script.machine.has_stopped());
}

#[test]
fn a_receiver_that_never_replies_may_close_after_each_message() {
    let mut script = Script::new("");
    for (sequence, modes, expected) in [
        (1, "NE|NE", "accept"),
        (2, "NE|NE", "accept"),
        (3, "", "repeat"),
    ] {
        assert_eq!(script.deliver(0, sequence, modes), "dial write");
        assert_eq!(script.hang_up(0), expected);
    }
}

#[test]
fn a_reply_without_a_commit_settles_nothing_while_another_message_awaits_it() {
    let mut script = Script::new("application_replies = true");
    script.deliver(0, 1, "AL|AL");
    assert_eq!(script.reply(0, "AR|1"), "");
    assert_eq!(script.wait(1), "reject");
    script.rivals = vec![7];
    script.deliver(0, 2, "AL|AL");
    script.reply(0, "AA|2");
    assert_eq!(script.wait(1), "late");
    assert_eq!(script.hang_up(0), "repeat");
    let canceled = script.machine.skip(0, script.job(0, 2, "").position);
    assert!(canceled.unwrap().awaited.is_some());
}

#[test]
fn a_repeated_acceptance_for_another_ward_settles_nothing() {
    let mut script = Script::new("application_replies = true");
    script.addressee = "HIS|W0";
    script.deliver(0, 1, "AL|AL");
    script.reply(0, "CA|1");
    script.deliver(1, 1, "AL|AL");
    script.reply(1, "AA|1");
    assert_eq!(script.wait(1), "late");
}

#[test]
fn an_unrequested_reply_settles_no_other_wards_message_with_that_id() {
    for modes in [FORWARDED, "NE|NE"] {
        let mut script = Script::new("connections = 1");
        script.deliver(0, 1, modes);
        assert_eq!(script.wait(1), "accept");
        assert_eq!(script.deliver(1, 1, ""), "");
        assert_eq!(script.reply(0, "AA|1"), "late close dial write");
    }
}

#[test]
fn a_receiver_that_answers_forwarded_replies_is_given_time_to_file_them() {
    let mut script = Script::new("connection = 'per_message'");
    script.deliver(0, 1, FORWARDED);
    assert_eq!(script.wait(1), "accept");
    assert_eq!(script.deliver(0, 2, FORWARDED), "");
    assert_eq!(script.reply(0, "AA|1"), "late close dial write");
    assert_eq!(script.wait(9), "");
    assert_eq!(script.wait(1), "missing");
}

#[test]
fn forwarded_replies_before_a_reset_are_reported_and_later_ones_are_given_time() {
    let mut script = Script::new("");
    for sequence in 1..=3 {
        script.deliver(0, sequence, FORWARDED);
        assert_eq!(script.wait(20), "accept");
    }
    let reset = SocketEnd::Failed("reset".to_owned());
    script
        .machine
        .on_connection_ended(script.connections[0], reset, None);
    assert_eq!(script.outputs(), "missing");
    script.deliver(0, 4, FORWARDED);
    script.machine.now += Duration::from_millis(999);
    assert_eq!([script.outputs(), script.wait(1)], ["", "accept"]);
}

#[test]
fn a_forwarded_reply_is_neither_lost_unnoticed_nor_overtaken_when_the_receiver_closes() {
    let briefly = |script: &mut Script| {
        script.machine.now += Duration::from_millis(20);
        script.outputs()
    };
    let mut script = Script::new("");
    script.deliver(0, 1, FORWARDED);
    assert_eq!([briefly(&mut script), script.wait(1)], ["", "accept"]);
    script.deliver(0, 2, FORWARDED);
    assert_eq!(briefly(&mut script), "accept");
    for sequence in 3..=50 {
        script.deliver(0, sequence, FORWARDED);
        assert_eq!(briefly(&mut script), "accept");
    }
    assert_eq!(script.hang_up(0), ["missing"; 50].join(" "));
    assert_eq!(script.deliver(0, 51, FORWARDED), "");
    assert_eq!(script.wait(1), "dial write");
    for sequence in 52..=83 {
        assert_eq!([briefly(&mut script), script.wait(1)], ["", "accept"]);
        script.deliver(0, sequence, FORWARDED);
    }
    assert_eq!(briefly(&mut script), "accept");
    script.wait(5);
    assert_eq!(script.hang_up(0), "");
}

#[test]
fn only_the_application_shows_that_its_outage_is_over() {
    let mut script = Script::new("");
    script.internal_error(0, 1);
    script.wait(1);
    script.deliver(1, 1, "AL|AL");
    script.reply(1, "CA|1");
    script.deliver(2, 1, FORWARDED);
    script.reply(2, "AA|1");
    assert_eq!(script.internal_error(0, 1), "unavailable");
    script.wait(1);
    // It may have filed this one before the last try.
    script.reply(1, "AA|1");
    assert_eq!(script.internal_error(0, 1), "unavailable");
    script.wait(1);
    script.deliver(1, 2, "AL|AL");
    script.reply(1, "CA|2");
    script.reply(1, "AA|2");
    assert_eq!(script.internal_error(0, 1), "retry");
}

#[test]
fn a_reply_that_names_a_ward_is_about_no_other_wards_message() {
    let mut script = Script::new("application_replies = true");
    script.addressee = "HIS|W0";
    script.deliver(0, 1, "AL|ER");
    script.reply(0, "CA|1");
    script.deliver(1, 1, "NE|NE");
    let machine = &mut script.machine;
    machine.on_frame(
        script.connections[0],
        b"MSH|^~\\&|LIS|LAB|HIS|W1|1||ACK|1|P|2.5\rMSA|AR|1\r",
    );
    machine.now += Duration::from_secs(1);
    machine.advance();
    let [SendAction::Late(late), SendAction::Accept(1, _, silent)] =
        machine.outputs.make_contiguous()
    else {
        panic!("{:?}", machine.outputs)
    };
    assert!(late.hint.is_none());
    assert!(silent.awaited.unwrap().is_addressed);
}

#[test]
fn an_internal_error_is_an_outage_for_five_minutes_and_without_a_limit_at_the_next_message() {
    let mut script = Script::new("");
    for (sequence, seconds, expected) in [
        (1, 0, "unavailable"),
        (1, 299, "unavailable"),
        (1, 1, "retry"),
        (2, 0, "unavailable"),
        (2, 86_400, "unavailable"),
    ] {
        script.wait(seconds);
        assert_eq!(script.internal_error(0, sequence), expected);
    }
    script.wait(1);
    script.deliver(1, 1, "");
    script.reply(1, "AA|1");
    assert_eq!(script.internal_error(0, 2), "retry");
}

#[test]
fn a_look_ahead_during_internal_errors_can_return_to_the_head() {
    let mut script = Script::new("");
    script.needs_evidence = true;
    for (sequence, seconds, expected) in [
        (1, 0, "unavailable"),
        (1, 300, "retry"),
        (2, 0, "retry"),
        (3, 0, "retry"),
        (1, 0, "retry"),
    ] {
        script.wait(seconds);
        assert_eq!(script.internal_error(0, sequence), expected);
    }
    script.deliver(0, 1, "");
    assert_eq!(script.reply(0, "AA|1"), "accept");
    script.wait(1);
    assert_eq!(script.internal_error(0, 2), "unavailable");
}

#[test]
fn a_rejection_with_an_internal_error_is_left_to_the_cluster_after_five_minutes() {
    for (needs_evidence, later) in [(true, "reject"), (false, "unavailable")] {
        let mut script = Script::new("");
        script.needs_evidence = needs_evidence;
        for (seconds, expected) in [(0, "unavailable"), (300, later)] {
            script.wait(seconds);
            script.deliver(0, 1, "");
            assert_eq!(script.reply(0, &format!("AR|1{INTERNAL_ERROR}")), expected);
        }
    }
}

#[test]
fn an_acceptance_by_another_table_for_the_address_shows_that_there_is_no_outage() {
    let mut script = Script::new("");
    let mut other = Script::new("");
    other.machine.address = Arc::clone(&script.machine.address);
    assert_eq!(script.internal_error(0, 1), "unavailable");
    other.wait(1);
    other.deliver(0, 1, "");
    other.reply(0, "AA|1");
    assert_eq!(script.internal_error(0, 1), "retry");
}

#[test]
fn a_rejection_during_the_write_belongs_to_its_message() {
    for (msa, expected) in [
        ("AR|1", "reject"),
        ("AA|1", "late unavailable"),
        ("AR|2", "late unavailable"),
    ] {
        let mut script = Script::new("");
        script.machine.deliver(0, script.job(0, 1, ""));
        script.machine.advance();
        script.machine.on_connected(1);
        script.machine.advance();
        script.machine.outputs.clear();
        assert_eq!(script.wait(3_600), "");
        let frame = format!("MSH|^~\\&|LIS|LAB|||1||ACK|1|P|2.5\rMSA|{msa}\r");
        script
            .machine
            .on_connection_ended(1, SocketEnd::Closed, Some(&[frame.into()]));
        assert_eq!(script.outputs(), expected, "{msa}");
    }
}

#[test]
fn a_forwarded_reply_waits_if_it_asks_or_the_setting_says_so() {
    for (settings, kind, expected) in [
        ("", "ORL|1|P|2.5", "accept"),
        ("", "ACK|1|P|2.5|||AL|NE", ""),
        ("answers = ['ORL']", "ORL|1|P|2.5", ""),
        ("answers = ['ORL']", "ACK|1|P|2.5|||AL|NE", "accept"),
    ] {
        let mut script = Script::new(settings);
        script.forward(1, kind);
        assert_eq!(script.wait(20), expected, "{settings}: {kind}");
    }
}

#[test]
fn an_ack_that_asks_for_a_commit_blocks_only_a_receiver_that_is_known_to_answer() {
    let ack = |id: u64| format!("ACK|{id}|P|2.5|||AL|AL");
    let mut script = Script::new("");
    script.forward(1, &ack(1));
    assert_eq!([script.wait(29), script.wait(1)], ["", "missing"]);
    assert_eq!(script.forward(2, &ack(2)), "write");
    assert_eq!(script.wait(1), "missing");
    assert_eq!(script.reply(0, "CA|2"), "late");
    script.forward(3, &ack(3));
    assert_eq!(script.wait(300), "repeat");

    let mut script = Script::new("answers = ['ACK']");
    script.forward(1, &ack(1));
    assert_eq!(script.wait(300), "repeat");

    let mut script = Script::new("");
    script.deliver(0, 1, "");
    script.reply(0, "AA|1");
    script.forward(2, &ack(2));
    assert_eq!(script.hang_up(0), "missing");
}

#[test]
fn no_ack_is_owed_an_application_reply() {
    for settings in [
        "application_replies = true",
        "await = 'application'",
        "answers = ['ACK']",
    ] {
        let mut script = Script::new(settings);
        script.forward(1, "ACK|1|P|2.5|||AL|AL");
        assert_eq!(script.reply(0, "CA|1"), "accept", "{settings}");
        let binding = script.machine.interfaces[0].binding.unwrap();
        assert!(
            binding.expects == tables::ReplyExpectation::Nothing,
            "{settings}"
        );
    }
}

#[test]
fn the_next_gateway_knows_that_an_outage_has_already_cost_a_message() {
    let mut script = Script::new("");
    script.update(
        0,
        RelayUpdate {
            has_failed_last: true,
            ..Default::default()
        },
    );
    script.internal_error(0, 2);
    script.wait(86_400);
    assert_eq!(script.internal_error(0, 2), "unavailable");
}

#[test]
fn ignored_messages_do_not_stop_a_pool() {
    let mut script = Script::new("connections = 2");
    script.deliver(0, 1, "");
    script.deliver(1, 2, "");
    assert_eq!(script.deliver(2, 3, ""), "");
    assert_eq!(script.wait(30), "delay delay write");
    assert_eq!(script.reply(2, "AA|3"), "accept");
    assert_eq!(script.deliver(2, 4, ""), "write");
}

#[test]
fn a_hold_begins_nothing_and_no_connection_outlasts_the_last_grant() {
    let mut script = Script::new("connections = 'shared'");
    script.deliver(0, 1, "");
    script.deliver(1, 2, "");
    script.update(
        1,
        RelayUpdate {
            hold_turn: 1,
            ..Default::default()
        },
    );
    assert_eq!(script.reply(0, "AA|1"), "accept");
    assert_eq!(script.update(1, RelayUpdate::default()), "write");
    for id in 0..3 {
        script
            .machine
            .update_grant(id, &GrantState::Ended, RelayUpdate::default());
    }
    assert_eq!(script.outputs(), "drop close");
}

#[test]
fn file_descriptors_bound_the_connections() {
    assert_eq!(connections_per_prefix(&config(""), 1_024).unwrap(), 768);
    let error = connections_per_prefix(&config("connections = 800"), 1_024).unwrap_err();
    assert!(error.to_string().contains("768"), "{error}");
}

#[test]
fn with_the_breaker_a_pause_grows_only_while_the_receiver_answers_others() {
    for (has_breaker, answers_others, is_unanswered, expected) in [
        (false, false, false, [3, 6, 12, 24, 48]),
        (true, false, false, [3; 5]),
        (true, false, true, [3; 5]),
        (true, true, false, [3, 6, 12, 15, 15]),
        (true, true, true, [3, 6, 12, 24, 48]),
    ] {
        let mut script = Script::new("on_ar = 'unavailable'\n[outbound]\npause_ms_min = 3000");
        script.has_breaker = has_breaker;
        for round in 1..=5 {
            script.deliver(0, 9, "");
            // A new connection is on probation after the receiver has closed one.
            script.wait(1);
            if is_unanswered {
                script.hang_up(0);
            } else {
                script.reply(0, "AR|9");
            }
            if answers_others {
                script.deliver(1, round, "");
                script.wait(2);
                script.wait(1);
                script.reply(1, &format!("AA|{round}"));
            }
            script.wait(60);
        }
        assert_eq!(script.pauses, expected);
    }
}

#[test]
fn with_the_breaker_the_gateway_resumes_no_interface() {
    for (has_breaker, expected) in [(false, "resume accept"), (true, "accept")] {
        let mut script = Script::new("[outbound]\npause_ms_min = 9000");
        script.has_breaker = has_breaker;
        script.machine.deliver(0, script.job(0, 1, ""));
        script.machine.answer_unreachable(0, "connection refused");
        script.deliver(1, 1, "");
        assert_eq!(script.reply(1, "AA|1"), expected);
    }
}

#[test]
fn silence_is_an_acceptance_for_the_breaker_only_where_errors_get_replies() {
    for (settings, modes, expected) in [
        ("", "ER|NE", true),
        ("", "NE|ER", true),
        ("replies = 'never'", "", true),
        ("", "NE|NE", false),
    ] {
        let mut script = Script::new(settings);
        script.deliver(0, 1, modes);
        script.machine.now += Duration::from_secs(1);
        script.machine.advance();
        let Some(SendAction::Accept(_, _, reply)) = script.machine.outputs.pop_front() else {
            panic!("{modes} was not accepted");
        };
        assert_eq!(reply.is_implied, expected, "{modes}");
    }
}

#[test]
fn an_idle_interface_keeps_only_a_connection_that_is_shared_or_may_bring_a_reply() {
    for (settings, modes, reply, when_idle, as_standby) in [
        ("", "", "AA|1", "close", ""),
        ("", "AL|ER", "CA|1", "", "close"),
        ("connections = 'shared'", "", "AA|1", "", "close"),
    ] {
        let mut script = Script::new(settings);
        script.machine.set_prefix_owned(0, true);
        script.deliver(0, 1, modes);
        script.reply(0, reply);
        script.wait(60);
        (0..3).for_each(|id| script.machine.on_subscription_idle(id));
        assert_eq!(script.outputs(), when_idle, "{settings} {modes}");
        script.machine.set_prefix_owned(0, false);
        assert_eq!(script.outputs(), as_standby, "{settings} {modes}");
    }
}

#[test]
fn idle_rows_are_reused_unless_a_late_reply_may_need_them() {
    let mut script = Script::new("connections = 'shared'");
    script.machine.set_prefix_owned(0, true);
    script.deliver(0, 1, "");
    script.reply(0, "AA|1");
    script.machine.on_subscription_idle(0);
    for ward in 3..1_000 {
        let id = script.machine.add(0, &format!("W{ward}").into()).unwrap();
        assert!((3..100).contains(&id), "{id}");
        script.machine.on_subscription_idle(id);
        script.outputs();
    }
    let burst: Vec<_> = (1_000..2_000)
        .filter_map(|ward| script.machine.add(0, &format!("W{ward}").into()))
        .collect();
    burst
        .into_iter()
        .for_each(|id| script.machine.on_subscription_idle(id));
    script.outputs();
    assert_eq!(script.machine.interfaces.len(), 3);
    assert_eq!(script.machine.add(0, &"W0".into()), Some(0));
    assert_eq!(script.machine.add(0, &"W0".into()), None);
}

#[test]
fn a_control_id_that_is_cut_at_its_first_component_counts_if_it_can_mean_only_one_message() {
    let mut strict = Script::new("match = 'strict'");
    strict.deliver_as(0, 1, "7^1");
    assert_eq!(strict.reply(0, "AA|7"), "late");
    for (settings, first) in [
        ("", "7"),
        ("", "7^1"),
        ("match = 'lenient'", "7"),
        ("match = 'lenient'", "7^1"),
    ] {
        let mut script = Script::new(settings);
        script.deliver_as(0, 1, first);
        assert_eq!(script.reply(0, "AA|7"), "accept");
        assert_eq!(script.deliver_as(0, 2, "7^2"), "close dial write");
        assert_eq!(script.reply(0, "AA|7"), "accept");
    }
    // A receiver that names whole ids keeps its connection.
    let mut script = Script::new("match = 'lenient'\nconnections = 1");
    script.deliver_as(0, 1, "7^1");
    script.reply(0, "AA|7^1");
    assert_eq!(script.deliver_as(0, 2, "7^2"), "write");
    script.wait(30);
    assert_eq!(script.deliver_as(1, 1, "7^3"), "write");
    assert_eq!(script.reply(0, "AA|7"), "late");
}

#[test]
fn a_control_id_that_is_cut_to_20_characters_counts_if_it_fits_only_one_message() {
    const CUT: &str = "AA|ORDER-OF-WARD-7-0000";
    let id = |number: u64| format!("ORDER-OF-WARD-7-0000-{number}");
    let mut script = Script::new("");
    script.deliver_as(0, 1, &id(1));
    assert_eq!(script.reply(0, CUT), "accept");
    assert_eq!(script.deliver_as(0, 2, &id(2)), "close dial write");
    assert_eq!(script.reply(0, CUT), "accept");
    assert_eq!(script.deliver_as(0, 3, "ORDER-OF-WARD-7-0001-3"), "write");
    assert_eq!(script.reply(0, CUT), "");
    assert_eq!(script.reply(0, "AA|ORDER-OF-WARD-7-0001"), "accept");

    // A receiver that names whole ids keeps its connection, so a cut id may mean the previous message.
    let mut script = Script::new("");
    script.deliver_as(0, 1, &id(1));
    script.reply(0, &format!("AA|{}", id(1)));
    assert_eq!(script.deliver_as(0, 2, &id(2)), "write");
    assert_eq!(script.reply(0, CUT), "late");
    assert_eq!(script.wait(30), "repeat");
}
