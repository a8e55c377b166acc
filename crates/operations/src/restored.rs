//! The state that an operator must deal with after a restore: held interfaces, branch points, and receivers that are
//! ahead of the restored cluster.

use ordo_client::proto;
use ordo_format::values::shell_word;
use ordo_wire::units::counted;
use serde::Serialize;
use utoipa::ToSchema;

use super::held::destination_option;

/// Maximum number of receivers that the table of `ordo held` lists as ahead of the cluster.
const AHEAD_SHOWN_MAX: usize = 10;
/// The caveat that accompanies every suggestion of `ordo delivery received`.
pub(super) const RECEIVED_CAVEAT: &str = "After `received`, a message that the receiver saw only as a skip marker, or \
                                          refused, counts as delivered, and needs `ordo resend`.";

/// The interfaces that a suggested command applies to.
#[derive(Clone, Copy)]
pub enum InterfaceSelector<'a> {
    /// The interface with this name.
    Name(&'a str),
    /// The interfaces whose names start with this prefix; all interfaces if it is empty.
    Prefix(&'a str),
}

impl InterfaceSelector<'_> {
    /// Formats the selection as command-line arguments.
    pub fn arguments(self) -> String {
        match self {
            Self::Name(name) => name.to_owned(),
            Self::Prefix("") => "--all".to_owned(),
            Self::Prefix(prefix) => format!("--prefix {}", shell_word(prefix)),
        }
    }
}

/// Formats the command for the next step in ending a restore hold. `ingest` and `delivery` say what is held; returns
/// `None` if neither is.
pub fn release_command(
    selection: InterfaceSelector<'_>,
    ingest: bool,
    delivery: bool,
) -> Option<String> {
    let holds = match (ingest, delivery) {
        (false, false) => return None,
        // Release ingest first, so that senders can resend before anything is delivered.
        (true, _) => "--ingest",
        (false, true) => "--delivery",
    };
    let interfaces = selection.arguments();
    Some(format!("ordo interface release {interfaces} {holds}"))
}

/// Truncates the position holds in `held`, whose receivers are ahead of the cluster, to the first few. Returns an
/// explanation to print below the table, or `None` if there are no such holds.
pub fn shorten_receivers_ahead(held: &mut Vec<proto::Held>, prefix: &str) -> Option<String> {
    let mut count = 0;
    let mut related = 0;
    held.retain(|held| {
        let Some(ahead) = held.ahead else {
            return true;
        };
        count += 1;
        if !ahead.unrelated {
            related += 1;
        }
        count <= AHEAD_SHOWN_MAX
    });
    if count == 0 {
        return None;
    }
    let mut lines = Vec::new();
    if count > AHEAD_SHOWN_MAX {
        lines.push(format!(
            "{count} receivers are ahead, and the first {AHEAD_SHOWN_MAX} are shown; give a prefix to see others, or \
             -o json to see all."
        ));
    }
    lines.push(format!(
        "`received` leaves out what the receiver already has; `resume` sends it again. Lost messages that their \
         senders resend get new sequences, and reach the receiver a second time.\n{RECEIVED_CAVEAT}"
    ));
    if related > 1 {
        lines.push(format!(
            "To run the suggested `received` for {related} receivers at once:\n  ordo delivery received {} --ahead",
            InterfaceSelector::Prefix(prefix).arguments()
        ));
    } else if related == 0 && count > 1 {
        lines.push(format!(
            "To run `resume` for all {count} receivers at once:\n  ordo delivery resume {} --ahead",
            InterfaceSelector::Prefix(prefix).arguments()
        ));
    }
    Some(lines.join("\n"))
}

/// Where a restore ended an incarnation of an interface.
#[derive(Debug, Serialize, ToSchema)]
pub struct Branch {
    /// The incarnation that ended.
    pub incarnation: u32,
    /// The last released sequence in the restored state.
    pub branch_point: u64,
    /// The last sequence that both histories share.
    pub last_sequence: u64,
}

impl From<proto::Branch> for Branch {
    fn from(wire: proto::Branch) -> Self {
        Self {
            incarnation: wire.incarnation,
            branch_point: wire.branch_point,
            last_sequence: wire.last_sequence,
        }
    }
}

impl Branch {
    /// Describes the branch's incarnation, branch point and last sequence in human-readable form.
    pub fn sentence(&self) -> String {
        format!(
            "from incarnation {}: branch point {}, last sequence {}",
            self.incarnation, self.branch_point, self.last_sequence
        )
    }
}

/// A receiver whose position is beyond the branch point.
#[derive(Debug, Serialize, ToSchema)]
pub struct Ahead {
    /// The incarnation of the receiver's position.
    pub incarnation: u32,
    /// The sequence of the receiver's position.
    pub sequence: u64,
    /// Number of sequences beyond the branch point that the receiver has seen and the cluster still has.
    pub kept: u64,
    /// Number of sequences that the receiver has seen and the cluster has lost.
    pub lost: u64,
    /// The receiver has the cluster's messages through this sequence.
    pub through_sequence: u64,
    /// True if the position belongs to another restore, or to nodes that were reverted or cloned,
    /// so that the counts are unknown.
    pub unrelated: bool,
}

impl From<proto::ReceiverAhead> for Ahead {
    fn from(wire: proto::ReceiverAhead) -> Self {
        Self {
            incarnation: wire.incarnation,
            sequence: wire.sequence,
            kept: wire.kept,
            lost: wire.lost,
            through_sequence: wire.through_sequence,
            unrelated: wire.unrelated,
        }
    }
}

impl Ahead {
    /// Describes the receiver's position, and how many of the sequences that it has seen the cluster has lost.
    pub fn sentence(&self) -> String {
        let at = format!(
            "the receiver is at #{} of incarnation {}",
            self.sequence, self.incarnation
        );
        if self.unrelated {
            return format!(
                "{at}, which was another restore, or was reverted or cloned: after a revert or clone, use only `ordo \
                 delivery resume --ahead`; otherwise check at the receiver which messages it has"
            );
        }
        let kept = match self.kept {
            0 => String::new(),
            kept => format!(", and {kept} that the cluster has yet to deliver"),
        };
        let lost = counted(self.lost, "sequence");
        format!("{at}: it saw {lost} that the cluster has lost{kept}")
    }

    /// Returns two commands: the first marks the messages that the receiver already has as received, and the second
    /// resumes delivery from the checkpoint.
    pub fn commands(&self, interface: &str, instance: &str, destination: &str) -> [String; 2] {
        let instance = crate::instance::option(instance);
        let destination = destination_option(destination);
        let through = if self.unrelated {
            "SEQUENCE".to_owned()
        } else {
            self.through_sequence.to_string()
        };
        [
            format!(
                "ordo delivery received {interface}{destination} --through {through}{instance}"
            ),
            format!("ordo delivery resume {interface}{destination}{instance} --ahead"),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thousands_of_receivers_that_are_ahead_are_a_few_rows_and_one_command() {
        let ahead = |number| proto::Held {
            ahead: Some(proto::ReceiverAhead {
                unrelated: number < 3,
                ..Default::default()
            }),
            ..Default::default()
        };
        let mut held: Vec<_> = (0..25_000).map(ahead).collect();
        held.push(proto::Held::default());
        let text = shorten_receivers_ahead(&mut held, "lab/").unwrap_or_default();
        assert_eq!(held.len(), AHEAD_SHOWN_MAX + 1);
        for part in [
            "25000 receivers are ahead",
            "for 24997 receivers",
            "ordo delivery received --prefix lab/ --ahead",
            "skip marker",
        ] {
            assert!(text.contains(part), "{text}");
        }
        let mut other = held.split_off(AHEAD_SHOWN_MAX);
        assert_eq!(shorten_receivers_ahead(&mut other, ""), None);
    }
}
