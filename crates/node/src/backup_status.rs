//! What this node knows about the cluster's backups and its log archive, and the decisions that follow from it.
//!
//! None of it is replicated, so it works at every feature level and an idle cluster writes no entries. The repository is
//! the authority. Nodes pass on what they have seen there, and what they are doing, in a report that is part of the
//! exchange of resources. Every node makes the same decisions from the same reports. If two decide differently for a
//! moment, the result is an extra backup or overlapping segments, which are harmless.

mod check;
mod history;
mod mark;
mod show;
#[cfg(test)]
mod tests;

pub(crate) use mark::{mark_from_proto, mark_to_proto};

use crate::checks::settings;
use crate::config::BackupConfig;
use crate::limits::RESOURCES_OLD;
use crate::metrics::Metrics;
use crate::resources::disk_space::Space;
use check::Checks;
use ordo_backup::CLOCK_SKEW_MS_MAX;
use ordo_storage::log::Log;
use ordo_wire::internal::v1::{BackupReport, GetRoomResponse, SharedSetting};
use ordo_wire::v1::{ArchiveGap, LastBackup};
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// Most samples of the committed index that are kept to measure the archive's lag.
const SAMPLES_MAX: usize = 4_096;
/// Length at which an error's text is cut. It may quote a server's response.
const ERROR_CHARS_MAX: usize = 600;

/// The status of backups on a node that has a `[backup]` section.
pub(crate) struct BackupStatus {
    own: u64,
    pub(crate) config: BackupConfig,
    /// `config.to`, as the nodes compare it.
    repository: SharedSetting,
    metrics: Arc<Metrics>,
    started: Instant,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// What this node tells the others, except for what [`State::own_report`] adds.
    report: BackupReport,
    /// The other members' last answers; without a report from one that has no `[backup]` section.
    others: BTreeMap<u64, (Option<BackupReport>, Instant)>,
    leader: Option<u64>,
    wall_ms: u64,
    /// Committed indexes that are not archived, with the time at which each was first seen.
    samples: VecDeque<(u64, Instant)>,
    due_since: Option<Instant>,
    backup_error: Option<String>,
    prune_error: Option<String>,
    mark_error: Option<String>,
    /// An index that is to be archived without waiting for the interval.
    wanted_index: Option<u64>,
    /// The end of a gap that this node has seen in the repository, until it has also seen a backup after it there.
    unchecked_gap: Option<u64>,
    /// The age of `report.last_backup` at some moment. From there the monotonic clock counts, so that a step of the wall
    /// clock changes no schedule. `None` if the backup's time is in the future, and no node knows better.
    backup_age: Option<(Duration, Instant)>,
    checks: Checks,
}

/// This node's situation, taken several times a second.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Observation {
    pub(crate) leader: Option<u64>,
    pub(crate) log_first_index: u64,
    pub(crate) committed_index: Option<u64>,
    /// True if it is a member in contact with a leader.
    pub(crate) is_connected: bool,
    pub(crate) wall_ms: u64,
}

/// The part of the log that is kept for the archive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Retained {
    pub(crate) first_index: u64,
    pub(crate) bytes: u64,
}

impl BackupStatus {
    pub(crate) fn new(own: u64, config: BackupConfig, metrics: Arc<Metrics>) -> Self {
        let mut state = State::default();
        (state.report.location, state.report.history) = (config.to.to_string(), 1);
        (state.report.can_check, state.report.encrypts) = (true, config.has_keys());
        Self {
            own,
            repository: settings::repository(&config),
            config,
            metrics,
            started: Instant::now(),
            state: Mutex::new(state),
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes this node's situation, and updates the metrics.
    pub(crate) fn observe(&self, seen: Observation) {
        let mut state = self.lock();
        (state.leader, state.wall_ms) = (seen.leader, seen.wall_ms);
        state.report.log_first_index = seen.log_first_index;
        state.report.committed_index = seen.committed_index;
        state.report.is_connected = seen.is_connected;
        state
            .others
            .retain(|_, (_, at)| at.elapsed() < RESOURCES_OLD);
        state.sample();
        state.follow_checks();
        if !state.is_due(&self.config) {
            (state.due_since, state.backup_error) = (None, None);
        } else if seen.is_connected {
            state.due_since.get_or_insert_with(Instant::now);
        }
        self.update_metrics(&state);
    }

    /// This node's report for the others.
    pub(crate) fn report(&self) -> BackupReport {
        self.lock().own_report()
    }

    /// Takes another member's answer.
    pub(crate) fn receive(&self, node_id: u64, answer: &GetRoomResponse) {
        let mut state = self.lock();
        let mut report = answer.backup.clone();
        // The other node may spell the same directory differently.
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

    /// The number of other members that have answered recently.
    pub(crate) fn answered_count(&self) -> usize {
        self.lock().others.len()
    }

    /// A node that encrypts what it writes to this node's repository.
    pub(crate) fn encrypting_node(&self) -> Option<u64> {
        let state = self.lock();
        let found = state.reports(self.own).find(|(_, report)| report.encrypts);
        found.map(|(node_id, _)| node_id)
    }

    /// The part of the log that must not be purged. `None` if that is more than may be kept.
    pub(crate) fn retained(&self, log: &Log, space: Option<&Space>) -> Option<Retained> {
        let first_index = self.archive_next_index().unwrap_or(0);
        let bytes = log.bytes_from(first_index);
        (bytes <= self.retained_bytes_max(space)).then_some(Retained { first_index, bytes })
    }

    /// The configured limit, or less on a tight disk: unarchived log then takes no more than it leaves for ingest. A
    /// purge could not free less than a segment.
    pub(crate) fn retained_bytes_max(&self, space: Option<&Space>) -> u64 {
        let fits = space.map_or(u64::MAX, |space| space.headroom().max(space.limits.segment));
        self.config.unarchived_bytes.min(fits)
    }

    /// The first index that is neither in the archive nor in a recorded gap; `None` while that is unknown.
    pub(crate) fn archive_next_index(&self) -> Option<u64> {
        self.lock().report.archive_next_index
    }

    /// Notes how far this node has seen the archive reach, and the last range of entries that it lacks before that.
    pub(crate) fn archived(&self, next_index: u64, gap: Option<ArchiveGap>) {
        let mut state = self.lock();
        state.unchecked_gap = state.unchecked_gap.max(gap.map(|gap| gap.last_index));
        state.learn_archive(Some(next_index), gap);
    }

    /// The end of a gap for which this node should look in the repository now: the reports name a backup after it,
    /// but that may be lost, as the gap's entries are.
    pub(crate) fn gap_to_check(&self) -> Option<u64> {
        let state = self.lock();
        let is_settled = !state.is_due(&self.config) && state.running_on(self.own).is_none();
        if is_settled && state.report.is_connected {
            state.unchecked_gap
        } else {
            None
        }
    }

    /// Notes that the repository has a backup after the gap that ends at `last_index`.
    pub(crate) fn gap_checked(&self, last_index: u64) {
        self.lock()
            .unchecked_gap
            .take_if(|index| *index <= last_index);
    }

    /// Asks for the entries through `index` to be archived now, if this node archives.
    pub(crate) fn want_archived(&self, index: Option<u64>) {
        self.lock().wanted_index = index;
    }

    /// Returns true if the entry at `index` is to be archived now.
    pub(crate) fn is_wanted(&self, index: u64) -> bool {
        self.lock().wanted_index >= Some(index)
    }

    /// The node that should archive the entry at `index` for a leader that lacks it, as after installing a snapshot.
    pub(crate) fn holder_of(&self, index: u64) -> Option<u64> {
        self.lock().holder_of(self.own, index)
    }

    /// Returns true if the leader lacks the next entry of the archive, and this node should archive it instead.
    pub(crate) fn stands_in(&self) -> bool {
        let state = self.lock();
        let Some(next) = state.report.archive_next_index else {
            return false;
        };
        let mut reports = state.reports(self.own);
        reports
            .any(|(node_id, report)| Some(node_id) == state.leader && report.log_first_index > next)
            && state.holder_of(self.own, next) == Some(self.own)
    }

    /// Notes the result of this node's last attempt to archive.
    pub(crate) fn set_archive_error(&self, error: Option<&str>) {
        let sentence = error.map(|error| self.sentence("cannot archive the log", error));
        self.lock().report.archive_error = sentence.unwrap_or_default();
    }

    /// Returns true if the cluster has no full backup, an old one, or none after the archive's last gap, after damage or after
    /// an archive that could not be compared with the log.
    pub(crate) fn is_backup_due(&self) -> bool {
        self.lock().is_due(&self.config)
    }

    /// Returns true if a backup is due because a check has found damage.
    pub(crate) fn needs_replacement(&self) -> bool {
        self.lock().needs_replacement()
    }

    /// Returns true if this node would take the next backup, and no node is taking one. Followers come before the leader,
    /// and among them the node of the last backup comes first, because its files are in the repository.
    pub(crate) fn is_chosen(&self) -> bool {
        let state = self.lock();
        let last = state.report.last_backup.map(|backup| backup.node_id);
        // Nodes of earlier versions do not know of damage, of histories, or of a wanted backup.
        let is_replacement = state.needs_replacement();
        let wanted =
            state.report.backup_wanted_index > state.report.last_backup.map(|backup| backup.index);
        let needs_history = state.report.history > 1 || wanted;
        let able = state.reports(self.own).filter(|(node_id, report)| {
            let is_apart = *node_id == self.own && state.checks.is_apart;
            report.is_connected
                && !report.is_backing_off
                && !is_apart
                && (report.can_check || !is_replacement)
                && (report.history > 0 || !needs_history)
        });
        let best = able
            .map(|(node_id, _)| node_id)
            .min_by_key(|id| (Some(*id) == state.leader, Some(*id) != last, *id));
        best == Some(self.own) && state.running_on(self.own).is_none()
    }

    /// The newest backup that this node knows of.
    pub(crate) fn last_backup(&self) -> Option<LastBackup> {
        self.lock().report.last_backup
    }

    /// Notes a backup that is in the repository, with its age if this node has measured that.
    pub(crate) fn backed_up(&self, backup: LastBackup, age: Option<Duration>) {
        self.lock().learn_backup(backup, age);
    }

    /// Tells the others whether this node is taking a backup.
    pub(crate) fn set_running(&self, is_running: bool) {
        self.lock().report.is_running = is_running;
    }

    /// Notes a failed backup. Other nodes get their turn until [`Self::end_backoff`].
    pub(crate) fn backup_failed(&self, error: &str) {
        let mut state = self.lock();
        state.backup_error = Some(self.sentence("cannot take a full backup", error));
        (state.report.is_running, state.report.is_backing_off) = (false, true);
    }

    pub(crate) fn end_backoff(&self) {
        self.lock().report.is_backing_off = false;
    }

    /// Notes that pruning failed. The error is shown until the next backup.
    pub(crate) fn prune_failed(&self, error: &str) {
        self.lock().prune_error = Some(self.sentence("cannot prune old backups", error));
    }

    fn sentence(&self, what: &str, error: &str) -> String {
        format!("node {} {what}: {}", self.own, printable(error))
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
            is_backing_off: self.report.is_backing_off || self.checks.is_apart,
            last_backup_age_ms: self.backup_age_ms(),
            check: self.own_check(),
            ..self.report.clone()
        }
    }

    /// The reports of this node and of the others that use the same repository.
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

    /// Without a `measured` age, the wall clock gives one when the backup is first seen.
    fn learn_backup(&mut self, backup: LastBackup, measured: Option<Duration>) {
        let is_past = backup.taken_at_ms <= self.wall_ms + CLOCK_SKEW_MS_MAX;
        let by_wall = Duration::from_millis(self.wall_ms.saturating_sub(backup.taken_at_ms));
        let age = measured.or(is_past.then_some(by_wall));
        let known_age = self.backup_age_ms().map(Duration::from_millis);
        let is_better = match self.report.last_backup {
            None => true,
            // All nodes settle on the greatest age, so that they agree on when the next backup is due.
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

    /// Adds a sample if the committed index has grown, and drops those that are archived.
    fn sample(&mut self) {
        let is_full = self.samples.len() >= SAMPLES_MAX;
        match (self.report.committed_index, self.samples.back_mut()) {
            (None, _) => {}
            (Some(index), Some((last, _))) if index <= *last => {}
            // It keeps the earlier time, so the lag is never understated.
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
