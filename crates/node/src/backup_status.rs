//! This node's view of the cluster's backups and log archive, and the decisions that follow from that view.
//!
//! None of this state is replicated, so backups work at every feature level and an idle cluster writes no log entries.
//! The repository is the source of truth. Each node shares its observations of the repository and its current activity
//! in a report that is piggybacked on the periodic resource polls. Every node makes the same decisions from the same
//! reports. If two nodes briefly disagree, the result is an extra backup or overlapping segments, both of which are
//! harmless.

mod check;
mod history;
mod mark;
mod show;
#[cfg(test)]
mod tests;

pub(crate) use mark::{mark_from_proto, mark_to_proto};

use crate::checks::settings;
use crate::config::BackupConfig;
use crate::limits::RESOURCES_STALE_AFTER;
use crate::metrics::Metrics;
use crate::resources::disk_space::DiskMeasurement;
use check::RepositoryCheckState;
use ordo_backup::CLOCK_SKEW_MS_MAX;
use ordo_storage::log::Log;
use ordo_wire::internal::v1::{BackupReport, GetRoomResponse, SharedSetting};
use ordo_wire::v1::{ArchiveGap, LastBackup};
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Maximum number of commit index samples kept for measuring the archive's lag.
const SAMPLES_MAX: usize = 4_096;
/// Length at which an error message is truncated, since it may quote a server's response.
const ERROR_CHARS_MAX: usize = 600;

/// The status of backups on a node that has a `[backup]` section.
pub(crate) struct BackupStatus {
    node_id: u64,
    pub(crate) config: BackupConfig,
    /// The repository location (`config.to`), in the form in which nodes compare their settings.
    repository: SharedSetting,
    metrics: Arc<Metrics>,
    started: Instant,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// This node's backup report to the other members, without the fields that [`State::own_report`] fills in.
    report: BackupReport,
    /// Each other member's last backup report and its arrival time, by node id. The report is `None` if the member has
    /// no `[backup]` section.
    others: BTreeMap<u64, (Option<BackupReport>, Instant)>,
    leader: Option<u64>,
    wall_ms: u64,
    /// Commit indexes that are not archived yet, oldest first, each with the time at which it was first seen. Used to
    /// measure the archive's lag.
    samples: VecDeque<(u64, Instant)>,
    due_since: Option<Instant>,
    backup_error: Option<String>,
    prune_error: Option<String>,
    mark_error: Option<String>,
    /// The log index through which entries should be archived now, without waiting for the archive interval.
    wanted_index: Option<u64>,
    /// The last index of an archive gap that this node has seen in the repository. Cleared once the node has also seen
    /// a later backup there.
    unchecked_gap: Option<u64>,
    /// The age of `report.last_backup`, and the instant at which that age was taken. The monotonic clock counts from
    /// there, so a jump of the wall clock does not affect the schedule. `None` if the backup's timestamp is in the
    /// future and no node has measured its age.
    backup_age: Option<(Duration, Instant)>,
    checks: RepositoryCheckState,
}

/// The node's Raft and log state as far as backups need it, sampled several times a second.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct BackupObservation {
    pub(crate) leader: Option<u64>,
    pub(crate) log_first_index: u64,
    pub(crate) committed_index: Option<u64>,
    /// True if this node is a cluster member and in contact with a leader.
    pub(crate) is_connected: bool,
    pub(crate) wall_ms: u64,
}

/// The part of the log that must not be purged because it is not archived yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RetainedLog {
    pub(crate) first_index: u64,
    pub(crate) bytes: u64,
}

impl BackupStatus {
    pub(crate) fn new(own: u64, config: BackupConfig, metrics: Arc<Metrics>) -> Self {
        let mut state = State::default();
        (state.report.location, state.report.history) = (config.to.to_string(), 1);
        state.report.can_check = true;
        Self {
            node_id: own,
            repository: settings::repository(&config),
            config,
            metrics,
            started: Instant::now(),
            state: Mutex::new(state),
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Records this node's current Raft and log state, expires stale backup reports from other nodes, and updates the
    /// metrics.
    pub(crate) fn observe(&self, seen: BackupObservation) {
        let mut state = self.lock();
        (state.leader, state.wall_ms) = (seen.leader, seen.wall_ms);
        state.report.log_first_index = seen.log_first_index;
        state.report.committed_index = seen.committed_index;
        state.report.is_connected = seen.is_connected;
        state
            .others
            .retain(|_, (_, at)| at.elapsed() < RESOURCES_STALE_AFTER);
        state.sample();
        state.remember_latest_check();
        if !state.is_due(&self.config) {
            (state.due_since, state.backup_error) = (None, None);
        } else if seen.is_connected {
            state.due_since.get_or_insert_with(Instant::now);
        }
        self.update_metrics(&state);
    }

    /// Returns the backup report that this node sends to the other members.
    pub(crate) fn report(&self) -> BackupReport {
        self.lock().own_report()
    }

    /// Merges the backup report from another member's response to a resource poll.
    pub(crate) fn receive(&self, node_id: u64, answer: &GetRoomResponse) {
        let mut state = self.lock();
        let mut report = answer.backup.clone();
        // The other node may spell the same directory differently, so adopt this node's spelling if the normalized
        // settings match.
        if let Some(report) = &mut report
            && answer.settings.contains(&self.repository)
        {
            report.location.clone_from(&state.report.location);
        }
        if let Some(report) = &mut report
            && report.location == state.report.location
            && state.learn_history(report)
        {
            let wanted = &mut state.report.backup_wanted_index;
            *wanted = report.backup_wanted_index.max(*wanted);
            state.learn_archive(report.archive_next_index, report.gap);
            let age = report.last_backup_age_ms.map(Duration::from_millis);
            report
                .last_backup
                .inspect(|backup| state.learn_backup(*backup, age));
        }
        state.others.insert(node_id, (report, Instant::now()));
    }

    /// Returns the unarchived part of the log, which must not be purged. Returns `None` if that part exceeds the
    /// retention limit, and so is no longer protected.
    pub(crate) fn retained(
        &self,
        log: &Log,
        space: Option<&DiskMeasurement>,
    ) -> Option<RetainedLog> {
        let first_index = self.archive_next_index().unwrap_or(0);
        let bytes = log.bytes_from(first_index);
        (bytes <= self.retained_bytes_max(space)).then_some(RetainedLog { first_index, bytes })
    }

    /// Returns the maximum bytes of unarchived log to retain. This is `backup.unarchived_bytes`, reduced when disk
    /// space is short so that the retained log takes no more space than remains for ingest. The reduction stops at one
    /// log segment, since a purge cannot free less.
    pub(crate) fn retained_bytes_max(&self, space: Option<&DiskMeasurement>) -> u64 {
        let fits = space.map_or(u64::MAX, |space| space.headroom().max(space.limits.segment));
        self.config.unarchived_bytes.min(fits)
    }

    /// Returns the first log index that is neither in the archive nor in a recorded gap, or `None` while that is
    /// unknown.
    pub(crate) fn archive_next_index(&self) -> Option<u64> {
        self.lock().report.archive_next_index
    }

    /// Records where this node has seen the archive end, and the last gap before that point.
    pub(crate) fn record_archive_end(&self, next_index: u64, gap: Option<ArchiveGap>) {
        let mut state = self.lock();
        state.unchecked_gap = state.unchecked_gap.max(gap.map(|gap| gap.last_index));
        state.learn_archive(Some(next_index), gap);
    }

    /// Returns the last index of a gap in the log archive if this node should now verify that the repository has a
    /// backup after the gap. The nodes' reports name such a backup, but it may have been lost along with the gap's
    /// entries.
    pub(crate) fn gap_to_check(&self) -> Option<u64> {
        let state = self.lock();
        let is_settled = !state.is_due(&self.config) && state.running_on(self.node_id).is_none();
        if is_settled && state.report.is_connected {
            state.unchecked_gap
        } else {
            None
        }
    }

    /// Records that the repository has a backup through `last_index`, so that there is no need to check any gap in the
    /// log archive that ends at or before that index.
    pub(crate) fn clear_gap_through(&self, last_index: u64) {
        self.lock()
            .unchecked_gap
            .take_if(|index| *index <= last_index);
    }

    /// Requests that the entries through `index` be archived without waiting for the interval. Has an effect only if
    /// this node is the one that archives.
    pub(crate) fn want_archived(&self, index: Option<u64>) {
        self.lock().wanted_index = index;
    }

    /// Returns true if immediate archiving was requested for the entry at `index`.
    pub(crate) fn is_wanted(&self, index: u64) -> bool {
        self.lock().wanted_index >= Some(index)
    }

    /// Returns the lowest id among the nodes that have the committed entry at `index`. That node archives the entry if
    /// the leader lacks it, as after installing a snapshot.
    pub(crate) fn holder_of(&self, index: u64) -> Option<u64> {
        self.lock().holder_of(self.node_id, index)
    }

    /// Returns true if the leader's log lacks the next entry to archive, and this node should archive in the leader's
    /// place.
    pub(crate) fn is_stand_in_archiver(&self) -> bool {
        let state = self.lock();
        let Some(next) = state.report.archive_next_index else {
            return false;
        };
        let mut reports = state.reports(self.node_id);
        reports
            .any(|(node_id, report)| Some(node_id) == state.leader && report.log_first_index > next)
            && state.holder_of(self.node_id, next) == Some(self.node_id)
    }

    /// Records the error of this node's last attempt to archive, or `None` after a success.
    pub(crate) fn set_archive_error(&self, error: Option<&str>) {
        let sentence = error.map(|error| self.describe_error("cannot archive the log", error));
        self.lock().report.archive_error = sentence.unwrap_or_default();
    }

    /// Returns true if a full backup is due: the cluster has none, the newest is too old, or none has been taken since
    /// the archive's last gap, since damage was found, or since the archive could not be compared with the log.
    pub(crate) fn is_backup_due(&self) -> bool {
        self.lock().is_due(&self.config)
    }

    /// Returns true if a backup is due because a check has found damage in the repository.
    pub(crate) fn needs_replacement(&self) -> bool {
        self.lock().needs_replacement()
    }

    /// Returns true if this node should take the next backup, and no node is taking one. Followers are preferred to the
    /// leader. Among them, the node that took the last backup is preferred, because its files are already in the
    /// repository.
    pub(crate) fn is_chosen_for_backup(&self) -> bool {
        let state = self.lock();
        let last = state.report.last_backup.map(|backup| backup.node_id);
        let able = state.reports(self.node_id).filter(|(node_id, report)| {
            let is_apart = *node_id == self.node_id && state.checks.sees_other_repository;
            report.is_connected && !report.is_backing_off && !is_apart
        });
        let best = able
            .map(|(node_id, _)| node_id)
            .min_by_key(|id| (Some(*id) == state.leader, Some(*id) != last, *id));
        best == Some(self.node_id) && state.running_on(self.node_id).is_none()
    }

    /// Returns the newest backup that this node knows of.
    pub(crate) fn last_backup(&self) -> Option<LastBackup> {
        self.lock().report.last_backup
    }

    /// Records a backup that is in the repository. `age` is given if this node has measured it.
    pub(crate) fn record_backup(&self, backup: LastBackup, age: Option<Duration>) {
        self.lock().learn_backup(backup, age);
    }

    /// Sets whether this node is taking a backup, which the other nodes learn from its backup report.
    pub(crate) fn set_running(&self, is_running: bool) {
        self.lock().report.is_running = is_running;
    }

    /// Records a failed backup. This node is not chosen for another backup until [`Self::end_backoff`] is called.
    pub(crate) fn backup_failed(&self, error: &str) {
        let mut state = self.lock();
        state.backup_error = Some(self.describe_error("cannot take a full backup", error));
        (state.report.is_running, state.report.is_backing_off) = (false, true);
    }

    pub(crate) fn end_backoff(&self) {
        self.lock().report.is_backing_off = false;
    }

    /// Records a failed prune. The error is shown until the next backup.
    pub(crate) fn prune_failed(&self, error: &str) {
        self.lock().prune_error = Some(self.describe_error("cannot prune old backups", error));
    }

    fn describe_error(&self, what: &str, error: &str) -> String {
        format!("node {} {what}: {}", self.node_id, printable(error))
    }
}

fn printable(text: &str) -> String {
    let printable = |c: char| if c.is_control() { ' ' } else { c };
    text.chars().take(ERROR_CHARS_MAX).map(printable).collect()
}

impl State {
    fn own_report(&self) -> BackupReport {
        let error = self.backup_error.as_ref().or(self.prune_error.as_ref());
        BackupReport {
            backup_error: error.cloned().unwrap_or_default(),
            is_backing_off: self.report.is_backing_off || self.checks.sees_other_repository,
            last_backup_age_ms: self.backup_age_ms(),
            check: self.own_check(),
            ..self.report.clone()
        }
    }

    /// Returns the backup reports of all nodes that use this node's repository, with their node ids. Includes this
    /// node, whose id is `own`.
    fn reports(&self, own: u64) -> impl Iterator<Item = (u64, &BackupReport)> {
        let others = self.others.iter();
        let others = others.filter_map(|(node_id, (report, _))| Some((*node_id, report.as_ref()?)));
        others
            .filter(|(_, report)| report.location == self.report.location)
            .chain([(own, &self.report)])
    }

    fn running_on(&self, own: u64) -> Option<u64> {
        let running = self.reports(own).find(|(_, report)| report.is_running);
        running.map(|(node_id, _)| node_id)
    }

    fn holder_of(&self, own: u64, index: u64) -> Option<u64> {
        let has = |report: &BackupReport| {
            report.log_first_index <= index && report.committed_index >= Some(index)
        };
        let holders = self.reports(own).filter(|(_, report)| has(report));
        holders.map(|(node_id, _)| node_id).min()
    }

    fn learn_archive(&mut self, next_index: Option<u64>, gap: Option<ArchiveGap>) {
        let report = &mut self.report;
        report.archive_next_index = report.archive_next_index.max(next_index);
        if gap.map(|gap| gap.last_index) > report.gap.map(|gap| gap.last_index) {
            report.gap = gap;
        }
        self.sample();
    }

    /// Records `backup` if it is newer than the known one. Without a `measured` age, the age is derived from the wall
    /// clock when the backup is first seen.
    fn learn_backup(&mut self, backup: LastBackup, measured: Option<Duration>) {
        let is_past = backup.taken_at_ms <= self.wall_ms + CLOCK_SKEW_MS_MAX;
        let by_wall = Duration::from_millis(self.wall_ms.saturating_sub(backup.taken_at_ms));
        let age = measured.or(is_past.then_some(by_wall));
        let known_age = self.backup_age_ms().map(Duration::from_millis);
        let is_better = match self.report.last_backup {
            None => true,
            // For the same backup, all nodes adopt the greatest measured age, so that they agree on when the next
            // backup is due.
            Some(known) if known == backup => measured > known_age,
            Some(known) if known.index != backup.index => known.index < backup.index,
            Some(_) => age.is_some_and(|age| known_age.is_none_or(|known| age < known)),
        };
        if is_better {
            if self.report.last_backup.replace(backup) != Some(backup) {
                self.prune_error = None;
            }
            self.backup_age = age.map(|age| (age, Instant::now()));
        }
    }

    fn backup_age_ms(&self) -> Option<u64> {
        let (age, at) = self.backup_age?;
        Some(age.saturating_add(at.elapsed()).as_millis() as u64)
    }

    fn is_due(&self, config: &BackupConfig) -> bool {
        let backed_up = self.report.last_backup.map(|backup| backup.index);
        self.backup_age_ms()
            .is_none_or(|ms| ms >= config.interval_ms)
            || self.report.gap.map(|gap| gap.last_index) > backed_up
            || self.report.backup_wanted_index > backed_up
            || self.needs_replacement()
    }

    /// Samples the commit index if it has grown, and drops the samples that have been archived.
    fn sample(&mut self) {
        let is_full = self.samples.len() >= SAMPLES_MAX;
        match (self.report.committed_index, self.samples.back_mut()) {
            (None, _) => {}
            (Some(index), Some((last, _))) if index <= *last => {}
            // The queue is full, so extend the last sample. Keeping its earlier time means that the lag is never
            // understated.
            (Some(index), Some((last, _))) if is_full => *last = index,
            (Some(index), _) => self.samples.push_back((index, Instant::now())),
        }
        let next = self.report.archive_next_index.unwrap_or(0);
        while self
            .samples
            .pop_front_if(|(index, _)| *index < next)
            .is_some()
        {}
    }
}
