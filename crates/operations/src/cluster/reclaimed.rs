//! The result of `ordo cluster reclaim` on one node.

use ordo_client::proto::ReclaimDiskResponse;
use ordo_format::Row;
use serde::Serialize;
use utoipa::ToSchema;

use crate::bytes;

/// The size of a node's log, state and snapshots, before and after it has reclaimed disk space.
#[derive(Debug, Serialize, ToSchema)]
pub struct Reclaimed {
    /// The node's id.
    pub node_id: u64,
    /// Size before disk space was reclaimed.
    pub bytes_before: u64,
    /// Size after disk space was reclaimed.
    pub bytes_after: u64,
}

impl Reclaimed {
    /// Converts a node's response to a request to reclaim disk space.
    pub const fn new(node_id: u64, wire: &ReclaimDiskResponse) -> Self {
        Self {
            node_id,
            bytes_before: wire.bytes_before,
            bytes_after: wire.bytes_after,
        }
    }
}

impl Row for Reclaimed {
    const HEADINGS: &'static [&'static str] = &[">node", ">before", ">after", ">freed"];

    fn cells(&self) -> Vec<String> {
        vec![
            self.node_id.to_string(),
            bytes(self.bytes_before),
            bytes(self.bytes_after),
            bytes(self.bytes_before.saturating_sub(self.bytes_after)),
        ]
    }
}
