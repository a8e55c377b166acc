//! What waits for a person, and the commands by which a person decides.

use ordo_client::proto;
use serde::Serialize;

use super::{contents, span, time};
use crate::output::Row;
use crate::values::{key_argument, key_text, shell_word};

/// Something that waits for a person, in a list.
#[derive(Debug, Default, Serialize)]
pub struct HeldRow {
    interface: String,
    sequence: u64,
    destination: String,
    key: String,
    since_ms: u64,
    ends_in_ms: u64,
    reason: String,
    behind: u64,
    turn: u32,
    generation: u64,
    expired_orders: u64,
    dead_letters: u64,
    /// The command that tries it again, or lists the orders or dead letters.
    command: String,
    /// True if a key is held which the caller may not see.
    withheld: bool,
}

/// Returns true if a key is held, rather than all later messages. Generations begin at 1.
pub fn is_of_key(held: &proto::Held) -> bool {
    held.generation > 0
}

/// Returns true if a key is held which the caller may not see. Unlike the page's flag, this is exact for a caller who
/// may read only some of the listed interfaces.
pub fn is_key_withheld(held: &proto::Held) -> bool {
    is_of_key(held) && held.key.is_empty()
}

impl From<proto::Held> for HeldRow {
    fn from(wire: proto::Held) -> Self {
        let withheld = is_key_withheld(&wire);
        let command = if wire.expired_orders > 0 {
            format!("ordo order list {} --expired", wire.interface)
        } else if withheld {
            format!(
                "ordo resolve {} retry --generation {}",
                wire.interface, wire.generation
            )
        } else if wire.key.is_empty() {
            decide_message(
                "retry",
                &wire.interface,
                wire.sequence,
                &wire.destination,
                wire.turn,
            )
        } else {
            format!(
                "ordo resolve {} retry --key={}{} --generation {}",
                wire.interface,
                key_argument(&wire.key),
                destination_option(&wire.destination),
                wire.generation
            )
        };
        Self {
            command,
            withheld,
            key: key_text(&wire.key),
            interface: wire.interface,
            sequence: wire.sequence,
            destination: wire.destination,
            since_ms: wire.since_ms,
            ends_in_ms: wire.ends_in_ms,
            reason: wire.reason,
            behind: wire.behind,
            turn: wire.turn,
            generation: wire.generation,
            expired_orders: wire.expired_orders,
            dead_letters: 0,
        }
    }
}

impl HeldRow {
    /// Creates the row for an interface's dead letters that belong to no hold.
    pub fn of_dead_letters(interface: String, dead_letters: u64) -> Self {
        Self {
            command: format!("ordo dlq list {interface}"),
            reason: "failed and skipped".to_owned(),
            interface,
            dead_letters,
            ..Self::default()
        }
    }

    /// Names what is held: `#17`, `#17 for lab`, `key 4711, by #17`, `orders: 2`.
    fn what(&self) -> String {
        if self.expired_orders > 0 {
            return format!("orders: {}", self.expired_orders);
        }
        if self.dead_letters > 0 {
            return format!("dead letters: {}", self.dead_letters);
        }
        let sequence = self.sequence;
        match (
            contents(&self.key, self.withheld).as_str(),
            self.destination.as_str(),
        ) {
            ("", "") => format!("#{sequence}"),
            ("", destination) => format!("#{sequence} for {destination}"),
            (key, "") => format!("key {key}, by #{sequence}"),
            (key, destination) => format!("key {key} for {destination}, by #{sequence}"),
        }
    }
}

impl Row for HeldRow {
    const HEADINGS: &'static [&'static str] = &[
        "interface",
        "held",
        "since",
        "until",
        ">behind",
        "reason",
        "to resolve",
    ];

    fn cells(&self) -> Vec<String> {
        let until = match self.ends_in_ms {
            0 => "resolved by an operator".to_owned(),
            ms => format!("skipped in {}", span(ms)),
        };
        vec![
            self.interface.clone(),
            self.what(),
            time(self.since_ms),
            until,
            self.behind.to_string(),
            self.reason.clone(),
            self.command.clone(),
        ]
    }
}

/// The command for a decision about a message that failed, or that the receiver of a destination refused.
pub(super) fn decide_message(
    decision: &str,
    interface: &str,
    sequence: u64,
    destination: &str,
    turn: u32,
) -> String {
    let destination = destination_option(destination);
    format!("ordo resolve {interface} {sequence} {decision}{destination} --turn {turn}")
}

fn destination_option(destination: &str) -> String {
    match destination {
        "" => String::new(),
        name => format!(" --destination {}", shell_word(name)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_withheld_key_is_not_taken_for_a_held_message() {
        let row = HeldRow::from(proto::Held {
            interface: "rad".into(),
            sequence: 17,
            generation: 2,
            ..proto::Held::default()
        });
        assert_eq!(row.what(), "key withheld (needs the role reader), by #17");
        assert_eq!(row.command, "ordo resolve rad retry --generation 2");
    }

    #[test]
    fn everything_held_says_until_when_and_by_which_command_a_person_decides() {
        let held = proto::Held {
            interface: "rad".into(),
            sequence: 17,
            ends_in_ms: 7_500_000,
            behind: 3,
            turn: 4,
            ..proto::Held::default()
        };
        let refused = proto::Held {
            destination: "lab".into(),
            ends_in_ms: 0,
            ..held.clone()
        };
        let key = proto::Held {
            key: "4711&A".into(),
            generation: 2,
            destination: String::new(),
            ..refused.clone()
        };
        let key_for_lab = proto::Held {
            destination: "lab".into(),
            ..key.clone()
        };
        let orders = proto::Held {
            interface: "rad".into(),
            expired_orders: 2,
            ..proto::Held::default()
        };
        let cells = |held| HeldRow::from(held).cells();
        assert_eq!(cells(held.clone()).len(), HeldRow::HEADINGS.len());
        let expected = [
            (
                held,
                "#17",
                "skipped in 2 h 5 min",
                "ordo resolve rad 17 retry --turn 4",
            ),
            (
                refused,
                "#17 for lab",
                "resolved by an operator",
                "ordo resolve rad 17 retry --destination lab --turn 4",
            ),
            (
                key,
                "key 4711&A, by #17",
                "resolved by an operator",
                "ordo resolve rad retry --key='4711&A' --generation 2",
            ),
            (
                key_for_lab,
                "key 4711&A for lab, by #17",
                "resolved by an operator",
                "ordo resolve rad retry --key='4711&A' --destination lab --generation 2",
            ),
            (
                orders,
                "orders: 2",
                "resolved by an operator",
                "ordo order list rad --expired",
            ),
        ];
        for (held, what, until, command) in expected {
            let cells = cells(held);
            assert_eq!([&cells[1], &cells[3], &cells[6]], [what, until, command]);
        }
    }
}
