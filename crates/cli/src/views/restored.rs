//! What a restore leaves for an operator: held interfaces, their branch points, and receivers that are ahead.

use ordo_client::proto;
use serde::Serialize;

use super::counted;
use super::held::destination_option;
use crate::values::shell_word;

/// The interfaces that a command names.
#[derive(Clone, Copy)]
pub enum Selection<'a> {
    Name(&'a str),
    /// All of them if it is empty.
    Prefix(&'a str),
}

/// The command that releases what is held; `None` if nothing is.
pub fn release_command(selection: Selection<'_>, ingest: bool, delivery: bool) -> Option<String> {
    let holds = match (ingest, delivery) {
        (false, false) => return None,
        (true, false) => "--ingest",
        (false, true) => "--delivery",
        (true, true) => "--ingest --delivery",
    };
    let interfaces = match selection {
        Selection::Name(name) => name.to_owned(),
        Selection::Prefix("") => "--all".to_owned(),
        Selection::Prefix(prefix) => format!("--prefix {}", shell_word(prefix)),
    };
    Some(format!("ordo interface release {interfaces} {holds}"))
}

/// Where a restore ended an incarnation of an interface.
#[derive(Debug, Serialize)]
pub(super) struct Branch {
    incarnation: u32,
    branch_point: u64,
    last_sequence: u64,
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
    pub(super) fn sentence(&self) -> String {
        format!(
            "from incarnation {}: branch point {}, last sequence {}",
            self.incarnation, self.branch_point, self.last_sequence
        )
    }
}

/// A receiver whose position is beyond the branch point.
#[derive(Debug, Serialize)]
pub(super) struct Ahead {
    incarnation: u32,
    sequence: u64,
    kept: u64,
    lost: u64,
    through_sequence: u64,
    unrelated: bool,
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
    /// Says where the receiver is, and how much of what it saw is lost.
    pub(super) fn sentence(&self) -> String {
        let at = format!(
            "the receiver is at #{} of incarnation {}",
            self.sequence, self.incarnation
        );
        if self.unrelated {
            return format!(
                "{at}, which was another restore: check at the receiver which messages it has"
            );
        }
        let kept = match self.kept {
            0 => String::new(),
            kept => format!(", and {kept} that the cluster has yet to deliver"),
        };
        let lost = counted(self.lost, "sequence");
        format!("{at}: it saw {lost} that the cluster has lost{kept}")
    }

    /// The command that leaves out what the receiver has, and the one that sends everything after the checkpoint.
    pub(super) fn commands(&self, interface: &str, destination: &str) -> [String; 2] {
        let destination = destination_option(destination);
        let through = match self.unrelated {
            true => "SEQUENCE".to_owned(),
            false => self.through_sequence.to_string(),
        };
        [
            format!("ordo delivery received {interface}{destination} --through {through}"),
            format!("ordo delivery resume {interface}{destination}"),
        ]
    }
}
