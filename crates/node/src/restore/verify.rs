//! Verifies a backup by restoring it into a scratch directory.

use super::archive;
use super::error::RestoreError;
use super::replica::OfflineReplica;
use super::watch::{RestoreMonitor, RestorePhase};
use ordo_backup::{Error, RepositoryReader, Until};
use ordo_core::{Interface, Status, invariants};
use ordo_storage::{MachineOptions, StateStore, StateView, StoreError, disk_free_bytes};
use serde::Serialize;
use std::path::Path;
use uuid::Uuid;

/// Maximum number of problems that a verification lists.
const PROBLEMS_MAX: usize = 100;

/// The result of verifying a backup and the archived log after it. The field names are those of the JSON output.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Verification {
    /// The cluster's id.
    pub cluster_id: Uuid,
    /// The backup's id.
    pub backup: String,
    /// The index of the last log entry in the backup.
    pub backup_index: u64,
    /// The index of the last log entry after the archive was replayed.
    pub last_index: u64,
    /// The wall time of the entry at `last_index`, in milliseconds since 1970.
    pub last_time_ms: u64,
    /// The cluster's incarnation.
    pub incarnation: u64,
    /// The cluster's feature level.
    pub feature_level: u32,
    /// Number of interfaces.
    pub interfaces: u64,
    /// Number of messages that wait for a stage or a delivery.
    pub pending_messages: u64,
    /// Number of dead letters.
    pub dead_letters: u64,
    /// Gaps, broken invariants and missing bodies, at most 100. Empty if the backup is good.
    pub problems: Vec<String>,
}

/// Loads a backup, by default the newest, and replays the archive after it. Then checks every invariant, and reads the
/// bodies of pending messages and dead letters. The caller creates and removes `work_dir`, which must be empty.
///
/// # Errors
/// If the backup cannot be loaded. Problems found in a state that could be loaded are reported in the result instead.
pub async fn verify(
    reader: &RepositoryReader,
    backup: Option<&str>,
    work_dir: &Path,
    watch: &RestoreMonitor,
) -> Result<Verification, RestoreError> {
    let inventory = watch
        .until_stopped(reader.directory().inventory())
        .await??;
    let mut problems = Vec::new();
    let plan = match inventory.plan(backup, Until::End) {
        Err(gap @ Error::Gap { first, .. }) => {
            problems.push(gap.to_string());
            inventory.plan(backup, Until::Index(first - 1))?
        }
        plan => plan?,
    };
    if backup.is_none() {
        problems.extend(archive::warnings(&inventory, &plan));
    }
    reader.check_key(&plan.manifest)?;
    let bytes = plan.manifest.bytes();
    if let Some(free) = disk_free_bytes(work_dir).ok().filter(|free| *free < bytes) {
        return Err(RestoreError::Storage(format!(
            "the disk of {work_dir:?} has {free} bytes free, but the backup has {bytes}; choose another directory with \
             --work-dir"
        )));
    }
    let mut replica = OfflineReplica::open(work_dir, None, MachineOptions::default())?;
    let checked = async {
        archive::load(&mut replica, reader, &plan, work_dir, watch).await?;
        watch.enter(RestorePhase::Checking)?;
        let found = Verification {
            cluster_id: reader.directory().id(),
            backup: plan.manifest.id.clone(),
            backup_index: plan.manifest.snapshot.index,
            last_time_ms: replica.last_time().await?.0,
            problems,
            ..Verification::default()
        };
        let watch = watch.clone();
        replica.query(move |view| found.check(view, &watch)).await?
    };
    let checked = checked.await;
    replica.close(checked).await
}

impl Verification {
    fn check(mut self, view: StateView<'_>, watch: &RestoreMonitor) -> Result<Self, RestoreError> {
        self.last_index = view.applied_index;
        self.incarnation = view.state.incarnation().0.into();
        self.feature_level = view.state.level().0;
        for interface in view.state.interfaces_by_name("") {
            self.interfaces += 1;
            let violation = invariants::check_interface(interface).err();
            let violation = violation.map(|violation| violation.to_string());
            if let Some(problem) = violation.or_else(|| interface.quarantine_text()) {
                self.add_problem(problem);
            }
            self.read_bodies(interface, view.store, watch)?;
        }
        Ok(self)
    }

    fn read_bodies(
        &mut self,
        interface: &Interface,
        store: &StateStore,
        watch: &RestoreMonitor,
    ) -> Result<(), RestoreError> {
        let id = interface.id;
        let name = &interface.name;
        let has_body = |body, header_rows| -> Result<bool, StoreError> {
            Ok(store.with_body(id, body, header_rows, |_, _| ())?.is_some())
        };
        let slots = interface.slots();
        let pending =
            slots.filter(|(_, slot)| matches!(slot.status, Status::Pending | Status::Ready));
        for (sequence, slot) in pending {
            watch.check()?;
            self.pending_messages += 1;
            if !has_body(slot.body, slot.header_rows).map_err(RestoreError::storage)? {
                self.add_problem(format!(
                    "interface {name}: the body of message {sequence} is missing"
                ));
            }
        }
        for summary in interface.dead_letters.iter() {
            watch.check()?;
            self.dead_letters += 1;
            let is_whole = store
                .stored_dead_letter(id, summary.at())
                .and_then(|dead_letter| {
                    dead_letter.map_or(Ok(false), |dead_letter| {
                        has_body(dead_letter.body, dead_letter.header_rows)
                    })
                });
            if !is_whole.map_err(RestoreError::storage)? {
                let sequence = summary.sequence;
                self.add_problem(format!(
                    "interface {name}: the body of dead letter {sequence} is missing"
                ));
            }
        }
        Ok(())
    }

    fn add_problem(&mut self, problem: String) {
        if self.problems.len() < PROBLEMS_MAX {
            self.problems.push(problem);
        }
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::test_state::{TestState, one_stage};
    use ordo_storage::StoreOptions;

    #[test]
    fn bodies_that_the_store_lacks_are_problems() {
        let mut test = TestState::default();
        test.create("lab", one_stage());
        test.ingest("lab", "");
        test.ingest("lab", "");
        test.reject("lab", 1, "invalid");
        let directory = tempfile::tempdir().unwrap();
        let view = StateView {
            state: &test.state,
            store: &StateStore::open(directory.path(), StoreOptions::default()).unwrap(),
            applied_index: 4,
        };
        let found = Verification::default().check(view, &RestoreMonitor::default());
        let expected = [
            "interface lab: the body of message 2 is missing",
            "interface lab: the body of dead letter 1 is missing",
        ];
        assert_eq!(found.unwrap().problems, expected);
    }
}
