//! A constructor for `ClusterProblem`, which describes a problem of a node or of the cluster.

use crate::v1::{ClusterProblem, ClusterProblemKind};

impl ClusterProblemKind {
    /// Creates a problem of this kind. `text` is a sentence for operators.
    pub fn problem(self, text: impl Into<String>) -> ClusterProblem {
        ClusterProblem {
            kind: self.into(),
            text: text.into(),
            unreachable_node_id: 0,
        }
    }
}
