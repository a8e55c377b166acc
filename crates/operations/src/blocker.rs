//! The reasons why an interface or a destination makes no progress.

use ordo_client::proto::{self, BlockerKind};
use serde::Serialize;
use utoipa::ToSchema;

use crate::word;

/// A reason why an interface or a destination makes no progress.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct Blocker {
    /// `quarantine`, `receiver_ahead`, `receiver_behind`, `failure_hold`, `consumer_hold`, `pause`, `restore_hold`,
    /// `repair`, `operator_hold`, `received`, `dead_letter_limit`, `no_consumer`, `excused`, `suspect`, `suspension` or
    /// `probe`.
    pub kind: String,
    /// The same as an enum.
    #[serde(skip)]
    pub typed_kind: BlockerKind,
    /// For a failure hold: the time until the message is skipped; 0 if only an operator ends the hold.
    pub ends_in_ms: u64,
}

impl Blocker {
    pub(crate) fn all(blockers: &[proto::Blocker]) -> Vec<Self> {
        let convert = |wire: &proto::Blocker| Self {
            kind: word(wire.kind().as_str_name(), "BLOCKER_KIND_"),
            typed_kind: wire.kind(),
            ends_in_ms: wire.ends_in_ms,
        };
        blockers.iter().map(convert).collect()
    }
}
