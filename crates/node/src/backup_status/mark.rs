//! Tracks the newest mark that says whether this cluster is superseded. The node learns of such marks from its disk,
//! the repository and other nodes.

use super::BackupStatus;
use ordo_backup::SupersededMark;
use ordo_wire::internal::v1::ClusterMark;
use uuid::Uuid;

pub(crate) fn mark_to_proto(mark: &SupersededMark) -> ClusterMark {
    let bytes = |id: Uuid| id.as_bytes().to_vec().into();
    ClusterMark {
        cluster_id: bytes(mark.cluster_id),
        successor_id: mark.successor_id.map(bytes).unwrap_or_default(),
        is_removed: mark.is_removed,
        written_ms: mark.written_ms,
    }
}

pub(crate) fn mark_from_proto(wire: &ClusterMark) -> Option<SupersededMark> {
    Some(SupersededMark {
        cluster_id: Uuid::from_slice(&wire.cluster_id).ok()?,
        successor_id: Uuid::from_slice(&wire.successor_id).ok(),
        is_removed: wire.is_removed,
        written_ms: wire.written_ms,
    })
}

impl BackupStatus {
    /// Records a mark that says whether this node's cluster is superseded, unless a later mark is known. The other
    /// nodes get the mark with this node's backup report.
    pub(crate) fn learn_mark(&self, mark: SupersededMark) {
        let known = &mut self.lock().report.mark;
        if known
            .as_ref()
            .is_none_or(|known| known.written_ms < mark.written_ms)
        {
            *known = Some(mark_to_proto(&mark));
        }
    }

    /// Returns the newest mark that says whether `cluster_id` is superseded, from any node's backup report.
    pub(crate) fn newest_mark(&self, cluster_id: Uuid) -> Option<SupersededMark> {
        let state = self.lock();
        let others = state
            .others
            .values()
            .filter_map(|(report, _)| report.as_ref());
        let newest = others
            .chain([&state.report])
            .filter_map(|report| report.mark.as_ref())
            .filter(|mark| mark.cluster_id[..] == cluster_id.as_bytes()[..])
            .max_by_key(|mark| mark.written_ms)?;
        mark_from_proto(newest)
    }

    /// Records why this node keeps failing to read the mark that says whether the cluster is superseded, or clears the
    /// error with `None`.
    pub(crate) fn set_mark_error(&self, error: Option<&str>) {
        self.lock().mark_error = error.map(|error| {
            format!(
                "node {} cannot tell whether the cluster is superseded: {}",
                self.node_id,
                super::printable(error)
            )
        });
    }
}
