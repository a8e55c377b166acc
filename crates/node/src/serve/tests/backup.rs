//! Scheduled backups and the log archive, with a repository that works, fails or hangs.

use super::{Cluster, PATIENCE, eventually, get, until};
use crate::config::BackupConfig;
use crate::serve::Seams;
use ordo_backup::object_store::memory::InMemory;
use ordo_backup::object_store::throttle::{ThrottleConfig, ThrottledStore};
use ordo_backup::{ClusterDirectory, Identities, Repository, Until, generate_key};
use ordo_core::{Command, HashState};
use ordo_storage::decode_record;
use ordo_wire::v1::{BackupStatus, LastBackup};
use std::fs;
use std::os::unix::fs::symlink;
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;
use tokio::time::timeout;

/// A directory for a repository, which can be made to fail.
struct Mount(TempDir);

impl Mount {
    fn new() -> Self {
        let mount = Self(tempfile::tempdir().unwrap());
        fs::create_dir(mount.0.path().join("directory")).unwrap();
        fs::write(mount.0.path().join("file"), "").unwrap();
        mount.set_works(true);
        mount
    }

    fn set_works(&self, works: bool) {
        self.point_to(if works { "directory" } else { "file" });
    }

    fn point_to(&self, name: &str) {
        let next = self.0.path().join("next");
        symlink(name, &next).unwrap();
        fs::rename(next, self.0.path().join("mount")).unwrap();
    }

    fn config(&self) -> BackupConfig {
        BackupConfig {
            archive_interval_ms: 100,
            ..BackupConfig::to_directory(self.0.path().join("mount/backups"))
        }
    }
}

impl Cluster {
    /// Starts and initializes nodes that have a `[backup]` section.
    async fn backed_up(count: u64, backup: BackupConfig, repository: Option<Repository>) -> Self {
        let mut cluster = Self::new(count).await;
        cluster.backup = Some(backup);
        let adjust = |_, seams: &mut Seams| seams.repository.clone_from(&repository);
        let cluster = cluster.start_all(adjust).await;
        cluster.init().await;
        cluster
    }

    fn backups(&self, node_id: u64) -> (BackupStatus, Vec<String>) {
        let status = self.context(node_id).backups.as_ref();
        let (status, problems) = status.unwrap().show();
        (status, problems.into_iter().map(|it| it.text).collect())
    }

    async fn until(&self, node_id: u64, what: &str, holds: impl Fn(&BackupStatus) -> bool) {
        until(what, || holds(&self.backups(node_id).0)).await;
    }

    async fn until_archived(&self, node_id: u64, index: u64) {
        let is_archived = |it: &BackupStatus| it.archived_index >= Some(index);
        self.until(node_id, "it is archived", is_archived).await;
    }

    fn repository_directory(&self) -> ClusterDirectory {
        let backup = self.backup.as_ref().unwrap();
        let node = self.nodes.values().next().unwrap();
        let repository = Repository::open(&backup.to, &backup.s3).unwrap();
        repository.cluster(node.context().identity.cluster_id().unwrap())
    }

    /// Writes entries that take a block of the log each, and returns the last index.
    async fn write_many(&self, count: usize) -> u64 {
        let mut last = 0;
        for _ in 0..count {
            last = self.write().await;
        }
        last
    }

    /// The same for entries that differ, since they have a time.
    async fn write_timed(&self, count: usize) -> u64 {
        let forwarder = self.context(self.leader_with_quorum().await).forwarder();
        let command = || {
            vec![Command::HashState(HashState {
                is_announcement: true,
            })]
        };
        let mut last = 0;
        for _ in 0..count {
            last = eventually("a commit", async || forwarder.forward(command()).await.ok()).await;
        }
        last
    }

    /// Has node 1 take a snapshot, and returns the index through which it then purges its log.
    async fn purge(&self) -> u64 {
        let node = &self.nodes[&1];
        let before = node.log.bounds().first;
        node.context().raft.trigger().snapshot().await.unwrap();
        until("the log is purged", || node.log.bounds().first > before).await;
        node.log.bounds().first - 1
    }
}

/// Reads the log that follows the newest backup, as a restore does, and returns the index at which it ends.
async fn restorable_index(directory: &ClusterDirectory) -> u64 {
    let inventory = directory.inventory().await.unwrap();
    let plan = inventory.plan(None, Until::End).unwrap();
    let mut last = plan.manifest.snapshot.index;
    let mut log = directory.reader(Identities::default()).log(&plan);
    while let Some(entries) = log.next().await.unwrap() {
        for entry in entries {
            last += 1;
            let decoded = decode_record(entry.index, entry.data).unwrap();
            assert_eq!(decoded.log_id.index, last);
        }
    }
    last
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_takes_the_first_backup_and_the_archive_goes_on_across_leaders() {
    let mount = Mount::new();
    let cluster = Cluster::backed_up(3, mount.config(), None).await;
    let directory = cluster.repository_directory();
    let first = cluster.leader().await;
    let term = cluster.nodes[&1].term();
    let has_backup = |it: &BackupStatus| it.last_backup.is_some();
    cluster.until(first, "there is a backup", has_backup).await;
    if cluster.nodes[&1].term() == term {
        assert_ne!(cluster.backups(first).0.last_backup.unwrap().node_id, first);
    }

    cluster.write_many(3).await;
    let leader = cluster.context(cluster.leader_with_quorum().await);
    leader.cluster.transfer(None).await.unwrap();
    let written = cluster.write_many(3).await;
    for node_id in 1..=3 {
        cluster.until_archived(node_id, written).await;
        let is_healthy = || {
            let (status, problems) = cluster.backups(node_id);
            (status.archive_lag_entries, status.archive_lag_ms) == (0, 0) && problems.is_empty()
        };
        until("an idle cluster has no lag", is_healthy).await;
    }
    cluster.shutdown().await;
    assert!(restorable_index(&directory).await >= written);
    let inventory = directory.inventory().await.unwrap();
    let spans = inventory.archived();
    assert_eq!((spans.len(), spans[0].first), (1, 0));
    assert!(spans[0].latest_ms > 0, "entries carry their wall time");
}

#[tokio::test]
async fn unarchived_log_is_kept_up_to_its_limit_and_a_backup_follows_a_gap() {
    let mount = Mount::new();
    let config = BackupConfig {
        unarchived_bytes: 1 << 20,
        ..mount.config()
    };
    let cluster = Cluster::backed_up(1, config, None).await;
    let is_idle = |it: &BackupStatus| it.last_backup.is_some() && it.running_on_node_id == 0;
    cluster.until(1, "there is a backup", is_idle).await;
    let archived = cluster.write_many(260).await;
    cluster.until_archived(1, archived).await;

    mount.set_works(false);
    let written = cluster.write_many(10).await;
    let fails = |it: &BackupStatus| !it.archive_error.is_empty();
    cluster.until(1, "the failure is reported", fails).await;
    let (status, problems) = cluster.backups(1);
    assert!(problems[0].starts_with("node 1 cannot archive the log"));
    assert!(status.archived_index < Some(written));
    assert_eq!(Some(cluster.purge().await), status.archived_index);

    let written = cluster.write_many(260).await;
    let purged = cluster.purge().await;
    assert!(purged >= written);
    let has_gap = |it: &BackupStatus| it.gap.is_some_and(|gap| gap.last_index == purged);
    cluster.until(1, "the gap is reported", has_gap).await;
    let page = get(cluster.nodes[&1].http, "/metrics").await;
    assert!(page.contains("\nordo_archive_failing 1\n"), "{page}");

    mount.set_works(true);
    let is_covered = |it: &BackupStatus| it.last_backup.is_some_and(|last| last.index >= purged);
    cluster.until(1, "a backup follows", is_covered).await;
    let written = cluster.write_many(1).await;
    cluster.until_archived(1, written).await;
    until("all is well", || cluster.backups(1).1.is_empty()).await;
    let directory = cluster.repository_directory();
    let gaps = directory.gaps().await.unwrap();
    let gaps: Vec<_> = gaps.iter().map(|gap| (gap.first, gap.last)).collect();
    assert_eq!(gaps, [(status.archived_index.unwrap() + 1, purged)]);
    assert!(restorable_index(&directory).await >= written);
    cluster.shutdown().await;
}

#[tokio::test]
async fn what_only_other_nodes_report_as_archived_is_a_gap_and_a_backup_follows() {
    let mount = Mount::new();
    let cluster = Cluster::backed_up(1, mount.config(), None).await;
    let is_idle = |it: &BackupStatus| it.last_backup.is_some() && it.running_on_node_id == 0;
    cluster.until(1, "there is a backup", is_idle).await;
    cluster.until_archived(1, cluster.write_many(1).await).await;

    mount.set_works(false);
    let written = cluster.write_many(260).await;
    // What a former leader reports that has written to an unmounted share.
    let context = cluster.context(1);
    let status = context.backups.as_ref().unwrap();
    status.record_archive_end(written + 1, None);
    let reported = LastBackup {
        index: written,
        ..status.last_backup().unwrap()
    };
    status.record_backup(reported, None);
    let purged = cluster.purge().await;
    mount.set_works(true);
    let backups = &context.metrics.backup.backups;
    until("a backup follows", || backups.get() >= 2).await;
    let directory = cluster.repository_directory();
    cluster
        .until(1, "the gap is recorded", |_| {
            context.metrics.backup.archive_gaps.get() > 0
        })
        .await;
    assert_eq!(directory.gaps().await.unwrap()[0].last, purged);
    assert!(restorable_index(&directory).await >= written);
    cluster.shutdown().await;
}

#[tokio::test]
async fn backups_are_encrypted_repeated_and_pruned() {
    let mount = Mount::new();
    let key = generate_key();
    let mut config = mount.config();
    (config.interval_ms, config.retention.keep) = (1_000, Some(1));
    config.recipients = vec![key.recipient];
    let cluster = Cluster::backed_up(1, config, None).await;
    let metrics = &cluster.context(1).metrics.backup;
    cluster.write_many(1).await;
    let before = metrics.backups.get();
    // Each is pruned before the next one begins.
    until("three more follow", || metrics.backups.get() >= before + 3).await;
    assert_eq!(metrics.backup_failures.get(), 0);
    let directory = cluster.repository_directory();
    let backups = directory.backups().await.unwrap().readable;
    assert!(backups.len() <= 2, "{backups:?}");
    assert!(backups.iter().all(|backup| backup.is_encrypted()));
    // A backup claims no time after its last entry, although it was taken later.
    let machine = &cluster.context(1).machine;
    let last_ms = machine.query(|view| view.state.wall_time().0).await;
    let last_ms = last_ms.unwrap();
    for backup in &backups {
        let reached_ms = backup.reached_ms(&[], u64::MAX).unwrap();
        assert!(reached_ms <= last_ms, "{backup:?} is after {last_ms}");
    }
    cluster.shutdown().await;
}

#[tokio::test]
async fn a_share_that_was_unmounted_for_a_moment_is_reported_and_a_backup_follows() {
    let mount = Mount::new();
    let cluster = Cluster::backed_up(1, mount.config(), None).await;
    let is_restorable = |it: &BackupStatus| it.restorable_through_ms.is_some();
    cluster.until(1, "it is confirmed", is_restorable).await;

    fs::create_dir(mount.0.path().join("bare")).unwrap();
    mount.point_to("bare");
    cluster.until_archived(1, cluster.write_many(1).await).await;
    mount.set_works(true);
    let written = cluster.write_many(1).await;
    let is_repaired = |it: &BackupStatus| {
        it.restorable_through_index >= Some(written)
            && it.damage.is_empty()
            && !it.last_damage.is_empty()
    };
    cluster.until(1, "it is repaired", is_repaired).await;
    let directory = cluster.repository_directory();
    let (_, problems) = cluster.backups(1);
    assert!(
        problems.concat().contains("can be restored again"),
        "{problems:?}"
    );
    assert!(restorable_index(&directory).await >= written);

    // An idle cluster notices it too, and marks the end of its archive again.
    fs::create_dir(mount.0.path().join("empty")).unwrap();
    let damage = &cluster.context(1).metrics.backup.backup_damage;
    let before = damage.get();
    mount.point_to("empty");
    until("the swap is noticed", || damage.get() > before).await;
    cluster.until(1, "it is repaired", is_repaired).await;
    // The backup that repairs it may be finished before the archiver has run.
    let marked = async || {
        directory
            .archive_end(0)
            .await
            .unwrap()
            .filter(|end| *end >= written)
    };
    eventually("the end of the archive", marked).await;
    cluster.shutdown().await;
    assert!(restorable_index(&directory).await >= written);
}

#[tokio::test]
async fn a_backup_that_repairs_damage_displaces_no_other() {
    let mount = Mount::new();
    let mut config = mount.config();
    config.retention.keep = Some(1);
    let cluster = Cluster::backed_up(1, config, None).await;
    let is_settled = |it: &BackupStatus| {
        it.restorable_through_index.is_some() && it.damage.is_empty() && it.running_on_node_id == 0
    };
    cluster.until(1, "there is a backup", is_settled).await;
    let directory = cluster.repository_directory();
    let files = format!("directory/backups/{}/files", directory.id());
    let mut files = fs::read_dir(mount.0.path().join(files)).unwrap();
    fs::remove_file(files.next().unwrap().unwrap().path()).unwrap();
    let backups = &cluster.context(1).metrics.backup.backups;
    until("a backup follows", || backups.get() >= 2).await;
    cluster.until(1, "it is repaired", is_settled).await;
    assert!(directory.backups().await.unwrap().readable.len() >= 2);
    cluster.shutdown().await;
}

#[tokio::test]
async fn reclaiming_disk_space_archives_the_log_first() {
    let mount = Mount::new();
    let config = BackupConfig {
        archive_interval_ms: 3_600_000,
        ..mount.config()
    };
    let cluster = Cluster::backed_up(1, config, None).await;
    cluster.until_archived(1, 0).await;
    let written = cluster.write_many(3).await;
    let node = &cluster.nodes[&1];
    node.context().resources.disk.reclaim_now().await.unwrap();
    let first = node.log.bounds().first;
    assert!(cluster.backups(1).0.archived_index >= first.checked_sub(1));
    cluster.until_archived(1, written).await;
    cluster.shutdown().await;
}

#[tokio::test]
async fn a_hanging_repository_stops_neither_a_start_nor_writes_nor_the_shutdown() {
    let hour = Duration::from_secs(3_600);
    let hanging = ThrottleConfig {
        wait_get_per_call: hour,
        wait_list_per_call: hour,
        wait_list_with_delimiter_per_call: hour,
        wait_put_per_call: hour,
        ..ThrottleConfig::default()
    };
    let store = Arc::new(ThrottledStore::new(InMemory::new(), hanging));
    let config = BackupConfig::to_directory("unused");
    let repository = Some(Repository::on_store(store));
    let mut cluster = Cluster::backed_up(1, config, repository.clone()).await;
    cluster.stop(1).await;
    let seams = Seams {
        repository,
        ..Seams::default()
    };
    timeout(PATIENCE, cluster.start_node(1, seams))
        .await
        .unwrap();
    let written = cluster.write_many(3).await;
    let lags = |it: &BackupStatus| it.archive_lag_entries > written && it.archive_lag_ms > 0;
    cluster.until(1, "the lag is reported", lags).await;
    assert_eq!(cluster.backups(1).0.last_backup, None);
    timeout(PATIENCE, cluster.shutdown()).await.unwrap();
}

#[tokio::test]
async fn after_a_revert_the_two_histories_are_kept_apart() {
    // The archive is ahead of the log, or has other entries at the same indexes.
    for (recipients, is_ahead) in [(vec![], true), (vec![generate_key().recipient], false)] {
        let mount = Mount::new();
        let is_plain = recipients.is_empty();
        let config = BackupConfig {
            recipients,
            ..mount.config()
        };
        let mut cluster = Cluster::backed_up(1, config, None).await;
        let is_restorable = |it: &BackupStatus| it.restorable_through_index.is_some();
        cluster.until(1, "there is a backup", is_restorable).await;
        let directory = cluster.repository_directory();
        let data = cluster.data_dir(1);
        cluster.stop(1).await;
        let copy = data.with_extension("copy");
        let copied = std::process::Command::new("cp")
            .arg("-a")
            .args([&data, &copy])
            .status();
        assert!(copied.unwrap().success());
        cluster.start_node(1, Seams::default()).await;
        let abandoned = cluster.write_timed(5).await;
        cluster.until_archived(1, abandoned).await;
        cluster.stop(1).await;
        let first = directory.inventory().await.unwrap();

        fs::remove_dir_all(&data).unwrap();
        fs::rename(copy, &data).unwrap();
        mount.set_works(false);
        cluster.start_node(1, Seams::default()).await;
        let written = cluster.write_timed(if is_ahead { 1 } else { 10 }).await;
        mount.set_works(true);
        let goes_on =
            |it: &BackupStatus| it.history == 2 && it.restorable_through_index >= Some(written);
        cluster
            .until(1, "the new history is backed up", goes_on)
            .await;
        let reason = if is_ahead { "log ends at" } else { "differs" };
        let problems = cluster.backups(1).1;
        assert!(problems.concat().contains(reason), "{problems:?}");
        let forks = format!("mount/backups/{}/forks", directory.id());
        if is_ahead {
            fs::remove_dir_all(mount.0.path().join(forks)).unwrap();
            eventually("the record is written again", async || {
                directory.last_fork().await.unwrap()
            })
            .await;
        }
        // A restart does not forget it.
        cluster.stop(1).await;
        cluster.start_node(1, Seams::default()).await;
        let is_reported = || cluster.backups(1).1.concat().contains("as history 2");
        until("it is reported again", is_reported).await;
        cluster.shutdown().await;
        assert_eq!(
            directory.inventory().await.unwrap().segments,
            first.segments
        );
        if is_plain {
            assert!(restorable_index(&directory).await >= abandoned);
            let reached = restorable_index(&directory.with_history(2)).await;
            assert!((written..abandoned).contains(&reached), "{reached}");
        }
    }
}

#[tokio::test]
async fn another_key_and_a_repository_that_cannot_be_written_are_reported() {
    let mount = Mount::new();
    let with_new_key = || BackupConfig {
        recipients: vec![generate_key().recipient],
        ..mount.config()
    };
    let mut cluster = Cluster::backed_up(1, with_new_key(), None).await;
    let has_oldest = |it: &BackupStatus| it.restorable_from_ms.is_some();
    cluster.until(1, "there is a backup", has_oldest).await;
    let probes = format!(
        "mount/backups/{}/probes",
        cluster.repository_directory().id()
    );
    cluster.stop(1).await;
    let _ = fs::remove_dir_all(mount.0.path().join(&probes));
    fs::write(mount.0.path().join(probes), "").unwrap();
    cluster.backup = Some(with_new_key());
    cluster.start_node(1, Seams::default()).await;
    for text in ["cannot open it", "probes"] {
        until(text, || cluster.backups(1).1.concat().contains(text)).await;
    }
    cluster.shutdown().await;
}
