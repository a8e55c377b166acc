//! The sequences that a receiver acknowledged and later lost, and the commands that deal with the loss.

use ordo_client::proto;
use serde::Serialize;
use utoipa::ToSchema;

use crate::command::{about, option};

/// The range of sequences that a receiver has lost after they were delivered.
#[derive(Clone, Copy, Debug, Serialize, ToSchema)]
pub struct Behind {
    /// The first sequence of the range.
    pub from_sequence: u64,
    /// The last sequence of the range.
    pub through_sequence: u64,
}

impl From<proto::ReceiverBehind> for Behind {
    fn from(wire: proto::ReceiverBehind) -> Self {
        Self {
            from_sequence: wire.from_sequence,
            through_sequence: wire.through_sequence,
        }
    }
}

impl Behind {
    /// Describes the missing range in a human-readable sentence.
    pub fn sentence(self) -> String {
        format!(
            "the receiver lacks sequences {} to {}",
            self.from_sequence, self.through_sequence
        )
    }

    /// Returns two commands: the first resends the missing messages, and the second resumes delivery without them.
    pub fn commands(interface: &str, instance: &str, destination: &str, turn: u32) -> [String; 2] {
        let place = option("destination", destination) + &crate::instance::option(instance);
        [
            about("resend", interface, "", &format!(" --missing{place}")),
            about(
                "delivery resume",
                interface,
                "",
                &format!("{place} --turn {turn} --behind"),
            ),
        ]
    }
}
