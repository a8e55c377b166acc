//! The rows of `ordo held`: everything that waits for an operator, with the commands that resolve it.

use ordo_client::proto;
use ordo_format::Row;
use ordo_format::values::{key_argument, key_text, shell_word};
use serde::Serialize;
use utoipa::ToSchema;

use super::restored::{Ahead, InterfaceSelector, release_command};
use super::{contents, span, time};
use crate::behind::Behind;

/// Maximum number of interfaces whose dead letters are listed in separate rows.
const DEAD_LETTER_ROWS_MAX: usize = 10;

/// Something that waits for an operator, in a list.
#[derive(Debug, Default, Serialize, ToSchema)]
pub struct HeldRow {
    /// Name of the interface.
    pub interface: String,
    /// The interface's id with the cluster's incarnation. A request with this `instance` is refused once the interface
    /// has been deleted and created again, or restored.
    pub instance: String,
    /// The message's position in its interface.
    pub sequence: u64,
    /// Name of the destination; empty for a failure in a stage.
    pub destination: String,
    /// The held key; empty if all later messages wait, or if it is withheld.
    pub key: String,
    /// When it began, in milliseconds since 1970.
    pub since_ms: u64,
    /// Time until the hold ends by itself; 0 if only an operator ends it.
    pub ends_in_ms: u64,
    /// The reason that was reported.
    pub reason: String,
    /// Number of messages that wait behind this hold.
    pub behind: u64,
    /// A version number to pass with a decision, so that the decision is refused if the state has changed since.
    pub turn: u32,
    /// The number that identifies a key's hold, to pass with a decision about the key; 0 for other holds.
    pub generation: u64,
    /// Number of orders that were left open for too long.
    pub expired_orders: u64,
    /// Number of dead letters.
    pub dead_letters: u64,
    /// In the list for one problem: true if the message has not failed, but waits for a failing stage or receiver.
    pub excused: bool,
    /// In the list for one problem: true if the message was finally rejected, and has been neither sent again nor
    /// dismissed.
    pub final_rejection: bool,
    /// Number of interfaces whose ingest is held since a restore. One row stands for all interfaces that a restore
    /// holds.
    pub ingest_held: u64,
    /// Number of interfaces whose delivery is held since a restore.
    pub delivery_held: u64,
    /// Number of interfaces that have an operator hold. One row stands for all of them, and its command lists them.
    pub operator_held: u64,
    /// Set while the destination is held after a restore, because its receiver's position is beyond the branch point.
    pub ahead: Option<Ahead>,
    /// Set while the destination is held because its receiver has lost messages that were delivered. `command` then
    /// sends those messages again.
    pub receiver_behind: Option<Behind>,
    /// A command line for this row. It retries the message, lists the orders or dead letters, releases the interfaces,
    /// or skips the messages that a receiver which is ahead already has.
    pub command: String,
    /// For a receiver that is `ahead`: a command line that sends all messages, including those that the receiver
    /// already has.
    pub resume_command: String,
    /// True if a key is held which the caller may not see.
    pub withheld: bool,
}

/// Returns true if the hold applies to one key rather than to all later messages. Only key holds have a generation,
/// which starts at 1.
pub fn is_key_hold(held: &proto::Held) -> bool {
    held.generation > 0
}

/// Returns true if this is a key hold whose key the caller may not see. Unlike the page's `withheld` flag, this is
/// accurate for a caller who may read only some of the listed interfaces.
pub fn is_key_withheld(held: &proto::Held) -> bool {
    is_key_hold(held) && held.key.is_empty()
}

impl From<proto::Held> for HeldRow {
    fn from(wire: proto::Held) -> Self {
        let withheld = is_key_withheld(&wire);
        let ahead = wire.ahead.map(Ahead::from);
        let mut resume_command = String::new();
        let instance = crate::instance::option(&wire.instance);
        let command = if let Some(ahead) = &ahead {
            let [received, resume] =
                ahead.commands(&wire.interface, &wire.instance, &wire.destination);
            resume_command = resume;
            received
        } else if wire.receiver_behind.is_some() {
            let [resend, _] = Behind::commands(
                &wire.interface,
                &wire.instance,
                &wire.destination,
                wire.turn,
            );
            resend
        } else if wire.expired_orders > 0 {
            format!("ordo order list {} --expired", wire.interface)
        } else if wire.is_dead_letter {
            let options = destination_option(&wire.destination) + " --repeat-later" + &instance;
            let sequence = format!(" {}", wire.sequence);
            crate::command::about("dlq redrive", &wire.interface, &sequence, &options)
        } else if wire.is_final_rejection {
            // Offer no command for this message alone. Only the bulk command for the whole problem keeps the message in
            // order with the interface's other failed messages.
            String::new()
        } else if wire.is_excused {
            // Omit `--turn`, because each probe raises the turn.
            let destination = destination_option(&wire.destination);
            format!(
                "ordo resolve {} {} retry{destination}{instance}",
                wire.interface, wire.sequence
            )
        } else if withheld {
            format!(
                "ordo resolve {} retry --generation {}{instance}",
                wire.interface, wire.generation
            )
        } else if wire.key.is_empty() {
            decide_message(
                "retry",
                &wire.interface,
                wire.sequence,
                &wire.destination,
                wire.turn,
            ) + &instance
        } else {
            format!(
                "ordo resolve {} retry --key={}{} --generation {}{instance}",
                wire.interface,
                key_argument(&wire.key),
                destination_option(&wire.destination),
                wire.generation
            )
        };
        Self {
            command,
            resume_command,
            receiver_behind: wire.receiver_behind.map(Behind::from),
            withheld,
            key: key_text(&wire.key),
            interface: wire.interface,
            instance: wire.instance,
            sequence: wire.sequence,
            destination: wire.destination,
            since_ms: wire.since_ms,
            ends_in_ms: wire.ends_in_ms,
            reason: ahead.as_ref().map_or(wire.reason, Ahead::sentence),
            behind: wire.behind,
            turn: wire.turn,
            generation: wire.generation,
            expired_orders: wire.expired_orders,
            dead_letters: wire.is_dead_letter.into(),
            excused: wire.is_excused,
            final_rejection: wire.is_final_rejection,
            ahead,
            ..Self::default()
        }
    }
}

impl HeldRow {
    /// Creates the row for those dead letters of an interface that are not part of a hold.
    pub fn of_dead_letters(interface: String, dead_letters: u64) -> Self {
        Self {
            command: format!("ordo dlq list {interface}"),
            reason: "failed".to_owned(),
            interface,
            dead_letters,
            ..Self::default()
        }
    }

    /// Collapses more than ten rows from [`Self::of_dead_letters`] into one summary row for all interfaces under
    /// `prefix`.
    pub fn fold_dead_letters(rows: Vec<Self>, prefix: &str) -> Vec<Self> {
        if rows.len() <= DEAD_LETTER_ROWS_MAX {
            return rows;
        }
        vec![Self {
            command: match prefix {
                "" => "ordo dlq summary".to_owned(),
                prefix => format!("ordo dlq summary --prefix={}", shell_word(prefix)),
            },
            reason: format!("failed, in {} interfaces", rows.len()),
            interface: format!("{prefix}*"),
            dead_letters: rows.iter().map(|row| row.dead_letters).sum(),
            ..Self::default()
        }]
    }

    /// Creates one summary row for each kind of hold that the first page of the holds under `prefix` only counts.
    pub fn of_counted(prefix: &str, page: &proto::ListHeldResponse) -> Vec<Self> {
        let row = |reason: &str, command, operator_held| Self {
            command,
            interface: format!("{prefix}*"),
            reason: reason.to_owned(),
            operator_held,
            ..Self::default()
        };
        let selector = InterfaceSelector::Prefix(prefix);
        let release = release_command(selector, page.ingest_held > 0, page.delivery_held > 0);
        let restore = release.map(|command| Self {
            ingest_held: page.ingest_held,
            delivery_held: page.delivery_held,
            ..row("interfaces are held since a restore", command, 0)
        });
        let list_holds = format!(
            "ordo delivery resume{} --operator-holds --dry-run",
            crate::command::scope(prefix)
        );
        let show_repairs = format!(
            "ordo repair show{}",
            crate::command::option("prefix", prefix)
        );
        let others = [
            row("an operator holds delivery", list_holds, page.operator_held),
            row("a repair holds delivery", show_repairs, page.repair_held),
        ];
        let others = others.into_iter().filter(|row| row.operator_held > 0);
        restore.into_iter().chain(others).collect()
    }

    /// Describes the subject of the hold, such as `#17`, `#17 for lab`, `key 4711, by #17` or `orders: 2`.
    fn subject(&self) -> String {
        if self.ingest_held + self.delivery_held > 0 {
            return format!(
                "ingest: {}, delivery: {}",
                self.ingest_held, self.delivery_held
            );
        }
        if self.operator_held > 0 {
            return format!("interfaces: {}", self.operator_held);
        }
        if self.ahead.is_some() || self.receiver_behind.is_some() {
            return format!("destination {}", self.destination);
        }
        if self.expired_orders > 0 {
            return format!("orders: {}", self.expired_orders);
        }
        if self.dead_letters > 0 && self.sequence == 0 {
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
            0 if self.excused => "a retry passes".to_owned(),
            0 if self.final_rejection => "sent or dismissed".to_owned(),
            0 => "resolved by an operator".to_owned(),
            ms => format!("skipped in {}", span(ms)),
        };
        // The messages behind the holds that are only counted are in `ordo status`.
        let behind = match self.ingest_held + self.delivery_held + self.operator_held {
            0 => self.behind.to_string(),
            _ => "-".to_owned(),
        };
        vec![
            self.interface.clone(),
            self.subject(),
            time(self.since_ms),
            until,
            behind,
            self.reason.clone(),
            match self.resume_command.as_str() {
                "" => self.command.clone(),
                resume if self.ahead.as_ref().is_some_and(|ahead| ahead.unrelated) => {
                    resume.to_owned()
                }
                resume => format!("{}  or  {resume}", self.command),
            },
        ]
    }
}

/// Formats the `ordo resolve` command that applies `decision` to a message that failed in a stage or was refused by a
/// receiver.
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

pub(super) fn destination_option(destination: &str) -> String {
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
        assert_eq!(
            row.subject(),
            "key withheld (needs the role reader), by #17"
        );
        assert_eq!(row.command, "ordo resolve rad retry --generation 2");
    }

    #[test]
    fn everything_held_says_until_when_and_by_which_command_an_operator_decides() {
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

    #[test]
    fn any_number_of_interfaces_that_a_restore_holds_are_one_row() {
        let rows = |prefix, ingest_held, delivery_held| {
            let page = proto::ListHeldResponse {
                ingest_held,
                delivery_held,
                ..Default::default()
            };
            HeldRow::of_counted(prefix, &page)
        };
        let cells = rows("", 25_000, 7)[0].cells();
        assert_eq!(cells[..2], ["*", "ingest: 25000, delivery: 7"]);
        assert_eq!(cells[6], "ordo interface release --all --ingest");
        assert_eq!(
            rows("lab/", 7, 0)[0].command,
            "ordo interface release --prefix lab/ --ingest"
        );
        assert!(rows("", 0, 0).is_empty());
    }

    #[test]
    fn the_dead_letters_of_more_than_ten_interfaces_are_one_row() {
        let folded = |count: u32| {
            let rows = (0..count).map(|number| HeldRow::of_dead_letters(format!("in/{number}"), 2));
            HeldRow::fold_dead_letters(rows.collect(), "in/")
        };
        assert_eq!((folded(10).len(), folded(11).len()), (10, 1));
        let cells = folded(11)[0].cells();
        assert_eq!(cells[..2], ["in/*", "dead letters: 22"]);
        assert_eq!(cells[6], "ordo dlq summary --prefix=in/");
    }

    #[test]
    fn a_receiver_that_is_ahead_has_what_is_lost_and_both_commands() {
        let row = HeldRow::from(proto::Held {
            interface: "rad".into(),
            destination: "pacs".into(),
            sequence: 51,
            ahead: Some(proto::ReceiverAhead {
                incarnation: 1,
                sequence: 60,
                kept: 3,
                lost: 7,
                through_sequence: 53,
                unrelated: false,
            }),
            ..Default::default()
        });
        assert!(row.reason.contains("7 sequences that the cluster has lost"));
        assert_eq!(
            row.cells()[6],
            "ordo delivery received rad --destination pacs --through 53  or  \
             ordo delivery resume rad --destination pacs --ahead"
        );
    }
}
