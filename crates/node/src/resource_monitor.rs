//! Measures the node's memory and disk. The decisions also depend on what the other nodes report: see
//! `cluster_resources.rs`.

use crate::config::Limits;
use crate::context::Context;
use crate::disk_space::Space;
use crate::memory::Memory;
use ordo_storage::log::Log;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

/// Interval between two measurements. Memory fills by some hundred megabytes in that time at most.
const EVERY: Duration = Duration::from_millis(500);
/// A node is quiet if it wrote less than [`QUIET_BYTES`] to its log in so many intervals.
const QUIET_INTERVALS: usize = 10;
const QUIET_BYTES: u64 = 5 << 20;

/// Reports this node's usage to the cluster's resources and the metrics, and its distance from the limits to admission,
/// until `stop` is cancelled.
pub(crate) async fn watch(context: Arc<Context>, log: Log, stop: CancellationToken) {
    let (limits, resources) = (&context.config.limits, &context.resources);
    let mut ticks = interval(EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let (mut memory, reader) = (Memory::default(), Arc::new(Semaphore::new(1)));
    let mut written = VecDeque::new();
    loop {
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            _ = ticks.tick() => {}
        }
        let used = memory.bytes(near(limits.memory_bytes)).await.ok();
        written.push_back(log.written_bytes());
        let before = (written.len() > QUIET_INTERVALS).then(|| written.pop_front());
        let is_quiet =
            (before.flatten()).is_some_and(|then| log.written_bytes() - then < QUIET_BYTES);
        let (config, log) = (Arc::clone(&context.config), log.clone());
        let space =
            context.read_store_as(&reader, move |store| Space::measure(&config, store, &log));
        let space = space.await.and_then(Result::ok);
        if let Some(space) = space {
            resources
                .disk
                .set(space, is_quiet, resources.refusal().is_some());
            context
                .admission
                .set_disk_allowance(space.ingest_allowance());
            context.metrics.storage.show_space(&space);
        }
        let disk = space.map(|space| (space.headroom(), space.limits.floor));
        context.admission.set_scarce(left(limits, used, disk));
        resources.measured(&context.raft, used, space.map(|space| space.free));
    }
}

/// Memory use, in bytes, from which on the interfaces that hold most are refused first.
const fn near(memory_bytes: u64) -> u64 {
    memory_bytes / 8 * 7
}

/// Remaining share, in thousandths, of the range between being near a limit and reaching it; `None` if no limit is
/// near. `disk` is the disk's headroom and floor.
fn left(limits: &Limits, memory: Option<u64>, disk: Option<(u64, u64)>) -> Option<u64> {
    let part =
        |free: u64, of: u64| (u128::from(free.min(of)) * 1_000 / u128::from(of.max(1))) as u64;
    let memory = memory.map_or(1_000, |used| {
        let between = limits.memory_bytes - near(limits.memory_bytes);
        part(limits.memory_bytes.saturating_sub(used), between)
    });
    let disk = disk.map_or(1_000, |(headroom, floor)| part(headroom, floor / 8));
    Some(memory.min(disk)).filter(|left| *left < 1_000)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test may panic")]

    use super::{left, near};
    use crate::config::Config;

    #[test]
    fn how_much_is_left_is_known_near_a_limit() {
        let config = Config::local(1, std::path::PathBuf::from("none"));
        let limits = &config.limits;
        let (most, floor) = (limits.memory_bytes, limits.disk_free_bytes);
        let left = |memory, free| left(limits, Some(memory), Some((free - floor, floor)));
        assert_eq!(left(near(most), floor * 2), None);
        let middle = near(most) + (most - near(most)) / 2;
        assert_eq!(left(middle, floor * 2), Some(500));
        assert_eq!(left(middle, floor + floor / 32), Some(250));
        assert_eq!(left(most + 1, floor * 2), Some(0));
    }
}
