//! Periodically measures this node's memory and disk. Whether ingest is refused also depends on what the other nodes
//! report; see `cluster.rs`.

use crate::config::{Config, NodeLimits};
use crate::metrics::{Metrics, StorageMetrics, gauge_of};
use crate::resources::admission::Admission;
use crate::resources::cluster::ClusterResources;
use crate::resources::disk_space::DiskMeasurement;
use crate::resources::memory::MemoryMeter;
use openraft::Raft;
use openraft::storage::RaftStateMachine;
use ordo_storage::log::Log;
use ordo_storage::{StateStore, TypeConfig};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

/// Interval between two measurements. Memory usage grows by a few hundred megabytes at most in that time.
const MEASURE_EVERY: Duration = Duration::from_millis(500);
/// A node counts as quiet if it wrote less than [`QUIET_BYTES`] to its log during this many measurement intervals.
const QUIET_INTERVALS: usize = 10;
const QUIET_BYTES: u64 = 5 << 20;

/// The components that the resource monitor measures and reports to. The store must be driven by threads, not by tasks
/// as in simulations.
pub(crate) struct ResourceMonitor {
    pub(crate) config: Arc<Config>,
    pub(crate) store: StateStore,
    pub(crate) log: Log,
    pub(crate) admission: Arc<Admission>,
    pub(crate) resources: Arc<ClusterResources>,
    pub(crate) metrics: Arc<Metrics>,
}

/// Measures this node's memory and disk until `stop` is canceled. Reports the usage to `ClusterResources` and the
/// metrics, and the remaining margin to admission control.
pub(crate) async fn watch(
    monitor: ResourceMonitor,
    raft: Raft<TypeConfig, impl RaftStateMachine<TypeConfig>>,
    stop: CancellationToken,
) {
    let ResourceMonitor {
        config,
        store,
        log,
        admission,
        resources,
        metrics,
    } = monitor;
    let limits = &config.limits;
    let mut ticks = interval(MEASURE_EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let mut memory = MemoryMeter::default();
    let mut written = VecDeque::new();
    loop {
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            _ = ticks.tick() => {}
        }
        let used = memory
            .bytes(near_limit_bytes(limits.memory_bytes))
            .await
            .ok();
        written.push_back(log.written_bytes());
        let before = (written.len() > QUIET_INTERVALS).then(|| written.pop_front());
        let is_quiet =
            (before.flatten()).is_some_and(|then| log.written_bytes() - then < QUIET_BYTES);
        let config = Arc::clone(&config);
        let store = store.clone();
        let log = log.clone();
        let space = spawn_blocking(move || measure(&config, &store, &log));
        let space = space.await.ok().and_then(Result::ok);
        if let Some(space) = space {
            resources
                .disk
                .set(space, is_quiet, resources.refusal().is_some());
            admission.set_disk_allowance(space.ingest_allowance());
            show_space(&metrics.storage, &space);
        }
        let disk = space.map(|space| (space.headroom(), space.limits.floor));
        admission.set_scarce(margin_left(limits, used, disk));
        resources.record_measurement(&raft, used, space.map(|space| space.free));
    }
}

/// Measures the disk. If space is short and backups in progress pin obsolete table files, aborts those backups to free
/// the files.
fn measure(config: &Config, store: &StateStore, log: &Log) -> std::io::Result<DiskMeasurement> {
    let space = DiskMeasurement::measure(config, store, log)?;
    if !space.is_short() || space.store.backup_bytes == 0 {
        return Ok(space);
    }
    let backups = store.release_pinned();
    let bytes = space.store.backup_bytes;
    tracing::warn!(
        backups,
        bytes,
        "backups in progress were given up to free disk space"
    );
    DiskMeasurement::measure(config, store, log)
}

fn show_space(gauges: &StorageMetrics, space: &DiskMeasurement) {
    let live = space.store.live_bytes.unwrap_or(space.store.table_bytes);
    gauges.disk_live_bytes.set(gauge_of(live));
    gauges
        .disk_reclaimable_bytes
        .set(gauge_of(space.store.reclaimable_bytes()));
    gauges.disk_free_bytes.set(gauge_of(space.free));
    gauges.disk_free_bytes_min.set(gauge_of(space.free_min()));
}

/// Returns the memory usage, in bytes, above which the node counts as near its limit and refuses the fullest interfaces
/// first.
const fn near_limit_bytes(memory_bytes: u64) -> u64 {
    memory_bytes / 8 * 7
}

/// Returns how much of the margin between "near a limit" and the limit itself is left, in thousandths, for the scarcer
/// of memory and disk. Returns `None` if no limit is near. `disk` is the disk's (headroom, floor).
fn margin_left(limits: &NodeLimits, memory: Option<u64>, disk: Option<(u64, u64)>) -> Option<u64> {
    let part =
        |free: u64, of: u64| (u128::from(free.min(of)) * 1_000 / u128::from(of.max(1))) as u64;
    let memory = memory.map_or(1_000, |used| {
        let between = limits.memory_bytes - near_limit_bytes(limits.memory_bytes);
        part(limits.memory_bytes.saturating_sub(used), between)
    });
    let disk = disk.map_or(1_000, |(headroom, floor)| part(headroom, floor / 8));
    Some(memory.min(disk)).filter(|left| *left < 1_000)
}

#[cfg(test)]
mod tests {

    use super::{margin_left, near_limit_bytes};
    use crate::config::Config;

    #[test]
    fn how_much_is_left_is_known_near_a_limit() {
        let config = Config::local(1, std::path::PathBuf::from("none"));
        let limits = &config.limits;
        let most = limits.memory_bytes;
        let floor = limits.disk_free_bytes;
        let left = |memory, free| margin_left(limits, Some(memory), Some((free - floor, floor)));
        assert_eq!(left(near_limit_bytes(most), floor * 2), None);
        let middle = near_limit_bytes(most) + (most - near_limit_bytes(most)) / 2;
        assert_eq!(left(middle, floor * 2), Some(500));
        assert_eq!(left(middle, floor + floor / 32), Some(250));
        assert_eq!(left(most + 1, floor * 2), Some(0));
    }
}
