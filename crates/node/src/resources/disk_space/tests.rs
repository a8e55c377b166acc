use super::{DiskLimits, DiskMeasurement, DiskSpace, MIB};
use futures_util::FutureExt;
use ordo_storage::StoreUsage;
use std::pin::pin;

/// A disk of 2 GiB with so many MiB free, and a state of 700 MiB that is all live.
fn space(free_mib: u64) -> DiskMeasurement {
    DiskMeasurement {
        limits: DiskLimits::new(2_048 * MIB, 256 * MIB),
        free: free_mib * MIB,
        store: StoreUsage {
            table_bytes: 700 * MIB,
            live_bytes: Some(700 * MIB),
            compaction_bytes: 700 * MIB,
            ..StoreUsage::default()
        },
        log: 128 * MIB,
        log_reclaimable: 0,
        log_unapplied: 0,
    }
}

#[test]
fn a_small_disk_has_small_segments_and_no_setting_goes_below_four_of_them() {
    let limits = |disk, floor| {
        let limits = DiskLimits::new(disk * MIB, floor * MIB);
        (limits.segment / MIB, limits.floor / MIB)
    };
    assert_eq!(limits(1 << 20, 256), (64, 256));
    assert_eq!(limits(1 << 20, 1), (64, 256));
    assert_eq!(limits(256, 1), (8, 32));
    assert_eq!(limits(256, 100), (8, 100));
}

#[test]
fn the_reserve_is_as_large_as_the_state_and_a_compaction_may_use_it() {
    assert_eq!(space(1_000).free_min(), 956 * MIB);
    let mut compacting = space(700);
    compacting.store.transient_bytes = 200 * MIB;
    compacting.store.pinned_bytes = 100 * MIB;
    assert_eq!(compacting.headroom(), space(1_000).headroom());
}

#[test]
fn writers_are_stopped_in_order_as_the_disk_fills() {
    let allowed = |free_mib| {
        let space = space(free_mib);
        let compacts = space.free >= space.compaction_needs();
        let allowances = [
            space.ingest_allowance(),
            space.allowance_beside_compaction(2),
            space.entry_allowance(false),
            u64::from(compacts),
            space.entry_allowance(true),
        ];
        allowances.map(|bytes| u8::from(bytes > 0))
    };
    assert_eq!(allowed(957), [1, 1, 1, 1, 1]);
    assert_eq!(allowed(956), [0, 1, 1, 1, 1]);
    assert_eq!(allowed(828), [0, 0, 1, 1, 1]);
    assert_eq!(allowed(764), [0, 0, 0, 1, 1]);
    assert_eq!(allowed(700), [0, 0, 0, 0, 1]);
    assert_eq!(allowed(64), [0, 0, 0, 0, 0]);
}

#[test]
fn the_log_is_truncated_for_need_or_when_a_quiet_node_gains_much() {
    let wants = |free_mib, log_mib: u64, is_quiet| {
        let mut space = space(free_mib);
        space.log_reclaimable = log_mib * MIB;
        space.wants_log_truncated(is_quiet)
    };
    assert!(!wants(100_000, 900, false));
    assert!(wants(100_000, 900, true));
    assert!(!wants(100_000, 128, true), "the state is far larger");
    assert!(wants(1_080, 128, false));
    assert!(!wants(10, 0, true), "there is nothing to gain");
}

#[test]
fn allowances_are_used_up_between_measurements() {
    let disk = DiskSpace::default();
    disk.set(space(784), false, false);
    assert!(disk.takes_entries(6 * MIB) && !disk.take_held_back());
    assert!(!disk.takes_entries(6 * MIB) && disk.take_held_back());
    assert!(disk.takes_entries(0), "heartbeats always pass");
    assert!(disk.wait_for_payloads(0).now_or_never().is_some());
    let mut waiting = pin!(disk.wait_for_payloads(MIB));
    assert!(waiting.as_mut().now_or_never().is_none());
    disk.set(space(900), false, false);
    assert!(waiting.now_or_never().is_some() && disk.takes_entries(6 * MIB));
}

#[test]
fn entries_that_are_not_applied_or_not_yet_written_keep_their_space() {
    let disk = DiskSpace::default();
    let mut applying = space(784);
    applying.log_unapplied = 8 * MIB;
    assert_eq!(applying.free_min(), space(784).free_min() + 8 * MIB);
    disk.set(applying, false, false);
    assert!(!disk.takes_entries(7 * MIB) && disk.takes_entries(6 * MIB));
    // The measurement does not show them yet.
    disk.set(applying, false, false);
    assert!(!disk.takes_entries(1));
    disk.set(applying, false, false);
    assert!(disk.takes_entries(6 * MIB));
}

#[tokio::test]
async fn a_follower_that_is_needed_leaves_a_running_compaction_its_space() {
    let disk = DiskSpace::default();
    disk.set(space(750), false, true);
    let compaction = async {
        assert!(!disk.takes_entries(26 * MIB));
        // The least with which a compaction begins.
        disk.set(space(732), false, true);
        assert!(!disk.takes_entries(17 * MIB) && disk.takes_entries(16 * MIB));
    };
    disk.run_compaction(compaction).await;
    disk.set(space(750), false, true);
    assert!(disk.takes_entries(300 * MIB));
}
