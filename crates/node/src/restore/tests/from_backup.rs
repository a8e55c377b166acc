#![expect(
    clippy::single_range_in_vec_init,
    reason = "an archive may have one segment"
)]

use super::*;
use crate::config::BackupConfig;
use crate::identity::{IDENTITY, IdentityError, NodeIdentity, RESTORING};
use crate::restore::{
    InterfaceLoss, LossReport, ProducerLoss, RestoreError, RestoreMonitor, RestoreOptions,
    RestoreSource, Verification, restore, verify,
};
use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use ordo_backup::{
    ArchiveInfo, BackupOptions, Identities, Location, Recipients, Repository, RepositoryReader,
    S3Settings, SnapshotFile, SnapshotInfo, SnapshotSource, SourceError, Until,
};
use ordo_storage::FileDisk;
use std::ops::RangeInclusive;
use std::os::unix::fs::{MetadataExt, chown};
use tempfile::TempDir;

/// A repository with a backup of the old cluster at log index 3.
struct Site {
    root: TempDir,
    repository: Repository,
    reader: RepositoryReader,
}

struct Files(BTreeMap<String, Bytes>);

impl SnapshotSource for Files {
    fn files(&self) -> Vec<SnapshotFile> {
        let files = self.0.iter().map(|(name, bytes)| SnapshotFile {
            name: name.clone(),
            bytes: bytes.len() as u64,
            crc32c: crc32c::crc32c(bytes),
        });
        files.collect()
    }

    fn read<'a>(&'a mut self, file: &'a SnapshotFile) -> BoxStream<'a, Result<Bytes, SourceError>> {
        stream::iter([Ok(self.0[&file.name].clone())]).boxed()
    }
}

impl Site {
    /// Archives the entries in `segments`.
    async fn new(segments: &[RangeInclusive<u64>]) -> Self {
        Self::with(segments, None, time_of).await
    }

    /// The backup names `archive`, and `clock` gives the time of an index.
    async fn with(
        segments: &[RangeInclusive<u64>],
        archive: Option<ArchiveInfo>,
        clock: impl Fn(u64) -> u64,
    ) -> Self {
        let root = tempfile::tempdir().unwrap();
        let old = root.path().join("old");
        let entries = history(&peers());
        let disk = FileDisk::open(old.join("log")).unwrap();
        let records = write_log(Arc::new(disk), &entries).await;
        write_state(&old, &entries[..=3]).await;
        let files = contents(&old.join("snapshots")).into_iter();
        let files = files
            .filter(|(path, _)| path.is_file())
            .map(|(path, bytes)| {
                let name = path.file_name().unwrap().to_str().unwrap();
                (name.to_owned(), bytes.into())
            });

        let location = Location::Directory(root.path().join("backups"));
        let repository = Repository::open(&location, &S3Settings::default()).unwrap();
        let directory = repository.cluster(OLD_CLUSTER);
        let writer = directory.writer(Recipients::default());
        let info = SnapshotInfo {
            index: 3,
            term: 2,
            wall_time_ms: (0..=3).map(&clock).max().unwrap(),
            complete_through_ms: None,
            incarnation: 1,
            level: 2,
            node_id: 1,
        };
        let options = BackupOptions {
            archive,
            ..BackupOptions::default()
        };
        let mut files = Files(files.collect());
        let backup = writer.backup(&mut files, info, time_of(3), &options);
        backup.await.unwrap();
        for segment in segments {
            let archived = segment.clone().map(|index| ordo_backup::ArchiveEntry {
                index,
                wall_time_ms: if index % 6 == 0 { 0 } else { clock(index) },
                data: records[index as usize].clone(),
            });
            writer.append(archived.collect(), 1).await.unwrap();
        }
        Self {
            reader: directory.reader(Identities::default()),
            root,
            repository,
        }
    }

    /// The configuration of node 2, with a data directory of this name.
    fn config(&self, name: &str) -> Config {
        config(2, self.root.path().join(name), &peers())
    }

    fn source(&self, until: Until) -> RestoreSource<'_> {
        RestoreSource {
            repository: &self.repository,
            reader: &self.reader,
            backup: None,
            until,
        }
    }

    async fn restore(&self, config: &Config, until: Until) -> Result<LossReport, RestoreError> {
        restore(
            config,
            self.source(until),
            &RestoreOptions::default(),
            seams(&[]),
        )
        .await
    }

    /// The text of a failed restore, which must leave nothing behind.
    async fn refusal(&self, until: Until, options: RestoreOptions, seams: Seams) -> String {
        let config = self.config("new/data");
        let error = restore(&config, self.source(until), &options, seams).await;
        assert!(!self.root.path().join("new").exists());
        assert_eq!(self.repository.claims().await.unwrap(), [0; 0]);
        match error.unwrap_err() {
            RestoreError::Repository(error) => error.to_string(),
            error => error.to_string(),
        }
    }

    async fn verify(&self) -> Result<Verification, RestoreError> {
        let work = tempfile::tempdir().unwrap();
        verify(&self.reader, None, work.path(), &RestoreMonitor::default()).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_node_leads_alone_and_gives_its_state_to_an_empty_one() {
    let site = Site::new(&[0..=5, 5..=8]).await;
    let mut peers = peers();
    let first = listen(&mut peers[1]).await;
    let second = listen(&mut peers[2]).await;
    let restored = config(2, site.root.path().join("2"), &peers);
    let report = site
        .restore(&restored, Until::Time(time_of(8) - 1))
        .await
        .unwrap();
    assert_eq!(
        (report.old_cluster_id, report.old_incarnation),
        (OLD_CLUSTER, 1)
    );
    assert_eq!(
        (report.restored_index, report.restored_time_ms),
        (7, time_of(7))
    );
    assert_eq!(report.resend_from_ms, time_of(7) - 60_000);
    let lab = InterfaceLoss {
        name: "lab".to_owned(),
        last_sequence: 4,
        shared_sequence: 4,
        branch_point: 1,
        last_message_id: Some(Uuid::from_u128(4)),
        producers: vec![ProducerLoss {
            name: "his".to_owned(),
            last_number: 4,
        }],
        broken_invariant: None,
    };
    assert_eq!(report.interfaces, [lab]);
    let consequences = report.consequences.concat();
    assert!(
        consequences.contains("lost its dead letter") && consequences.contains("`ordo resend`")
    );
    let commands: Vec<_> = report.next_steps.iter().map(|it| &*it.command).collect();
    let last_steps = [
        "ordo token revoke NAME",
        "ordo held",
        "ordo interface release --all --ingest",
        "ordo delivery received --all --ahead",
        "ordo delivery received INTERFACE --control-id ID",
        "ordo interface release --all --delivery",
    ];
    assert!(commands.ends_with(&last_steps), "{commands:?}");
    assert_eq!(LossReport::read(&restored.data_dir).unwrap(), report);
    assert_eq!(
        site.repository.claims().await.unwrap(),
        [report.incarnation]
    );

    let node = serve(&restored, Some(first), &peers[1..3]).await;
    leads(&node).await;
    assert_ne!(report.cluster_id, OLD_CLUSTER);
    assert_eq!(
        node.context().identity.cluster_id(),
        Some(report.cluster_id)
    );
    assert_eq!(held_state(&node).await, (report.incarnation, Some(4)));

    let empty = config(3, site.root.path().join("3"), &peers);
    let empty = serve(&empty, Some(second), &peers[1..3]).await;
    node.context()
        .cluster
        .add(peers[2].clone(), false)
        .await
        .unwrap();
    let restored =
        async || (held_state(&empty).await == (report.incarnation, Some(4))).then_some(());
    eventually("the restored state on the empty node", restored).await;
    empty.shutdown().await.unwrap();
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn each_restore_stops_at_the_requested_point_and_gets_a_new_incarnation() {
    let site = Site::new(&[0..=8]).await;
    let backup = site
        .restore(&site.config("a"), Until::Index(3))
        .await
        .unwrap();
    assert_eq!(
        (backup.restored_index, backup.restored_time_ms),
        (3, time_of(3))
    );
    assert_eq!(backup.interfaces[0].last_sequence, 2);
    let all = site.restore(&site.config("b"), Until::End).await.unwrap();
    assert_eq!((all.restored_index, all.interfaces.len()), (8, 0));
    assert!(all.incarnation > backup.incarnation && all.cluster_id != backup.cluster_id);
}

#[tokio::test]
async fn a_point_that_cannot_be_restored_is_refused_with_one_that_can() {
    let whole = Site::new(&[0..=8]).await;
    let gapped = Site::new(&[0..=5, 7..=8]).await;
    for (site, until, expected) in [
        (&whole, Until::Time(time_of(2)), "index 3 to 8"),
        (&whole, Until::Index(9), "index 3 to 8"),
        (&whole, Until::Time(time_of(8) + 1), "--until 8"),
        (&gapped, Until::End, "--until 5"),
        (&gapped, Until::Time(time_of(7)), "--until 5"),
    ] {
        let text = site
            .refusal(until, RestoreOptions::default(), seams(&[]))
            .await;
        assert!(text.contains(expected), "{until}: {text}");
    }
    let verified = gapped.verify().await.unwrap();
    assert_eq!((verified.backup_index, verified.last_index), (3, 5));
    assert_eq!((verified.pending_messages, verified.dead_letters), (2, 1));
    assert!(
        matches!(&verified.problems[..], [gap] if gap.contains("gap")),
        "{verified:?}"
    );
    assert_eq!(whole.verify().await.unwrap().problems, [""; 0]);
}

/// Leaves out the warning about the files' owner, which depends on who runs the test.
fn warnings(report: &LossReport) -> Vec<&String> {
    let all = report.warnings.iter();
    all.filter(|it| !it.contains("chown")).collect()
}

#[tokio::test]
async fn an_archive_that_should_exist_is_missed() {
    for (segments, index, part, is_damage) in [
        (vec![], Some(0), "is missing", true),
        (vec![0..=1], Some(2), "ends at log entry 1", true),
        (vec![], None, "archived its log in \"elsewhere\"", false),
    ] {
        let location = "elsewhere".to_owned();
        let site = Site::with(&segments, Some(ArchiveInfo { location, index }), time_of).await;
        let report = site.restore(&site.config("new"), Until::End).await.unwrap();
        assert!(
            matches!(&warnings(&report)[..], [it] if it.contains(part)),
            "{report:?}"
        );
        assert_eq!(
            site.verify().await.unwrap().problems.len(),
            usize::from(is_damage)
        );
    }
}

#[tokio::test]
async fn a_restore_to_a_time_is_not_misled_by_a_step_of_the_clock() {
    const DAY_MS: i64 = 86_400_000;
    for (stepped, step_ms, until, index, warning) in [
        (4, DAY_MS, 7, 7, Some("--until 3")),
        (5, DAY_MS, 7, 7, Some("--until 4")),
        (2, DAY_MS, 7, 7, Some("was ahead")),
        (7, DAY_MS, 4, 4, None),
        (5, -DAY_MS, 7, 7, None),
        (7, -DAY_MS, 4, 4, None),
    ] {
        let clock = |at| time_of(at).saturating_add_signed(if at == stepped { step_ms } else { 0 });
        let site = Site::with(&[0..=4, 5..=8], None, clock).await;
        let report = site
            .restore(&site.config("new"), Until::Time(time_of(until)))
            .await;
        let report = report.unwrap();
        let found = (report.restored_index, warnings(&report).len());
        assert_eq!(
            found,
            (index, warning.iter().len()),
            "{stepped}: {report:?}"
        );
        assert!(
            report
                .warnings
                .concat()
                .contains(warning.unwrap_or_default())
        );
    }
}

#[tokio::test]
async fn a_small_disk_a_signal_or_damage_leaves_nothing_behind() {
    let site = Site::new(&[0..=8]).await;
    let small = Seams {
        resources: Some(Arc::new(|| (None, Some(4_711)))),
        ..seams(&[])
    };
    let text = site
        .refusal(Until::End, RestoreOptions::default(), small)
        .await;
    assert!(text.contains("has 4711 bytes free"), "{text}");

    // The disk is measured after the directory was created.
    let options = RestoreOptions::default();
    let watch = options.watch.clone();
    let stopping = Seams {
        resources: Some(Arc::new(move || {
            watch.stop();
            (None, None)
        })),
        ..seams(&[])
    };
    let text = site.refusal(Until::End, options, stopping).await;
    assert!(text.contains("interrupted"), "{text}");

    for part in [".seg", ".sst"] {
        damage(&site.root.path().join("backups"), part, 100);
        let text = site
            .refusal(Until::End, RestoreOptions::default(), seams(&[]))
            .await;
        assert!(text.contains(part) && text.contains("damaged"), "{text}");
        assert!(site.verify().await.is_err());
    }
}

#[tokio::test]
async fn only_what_an_interrupted_restore_has_left_is_overwritten() {
    let site = Site::new(&[]).await;
    let config = site.config("new");
    let path = &config.data_dir;
    fs::create_dir_all(path.join("lost+found")).unwrap();
    fs::write(path.join(IDENTITY), "other").unwrap();
    let before = contents(path);
    let error = site.restore(&config, Until::End).await.unwrap_err();
    assert!(
        error.to_string().contains("it contains \"IDENTITY\""),
        "{error}"
    );
    assert_eq!(contents(path), before);

    fs::create_dir_all(path.join(RESTORING).join("state")).unwrap();
    let refused = NodeIdentity::open(&config, Uuid::nil).unwrap_err();
    assert!(
        matches!(refused, IdentityError::Unfinished { .. }),
        "{refused}"
    );
    let report = site.restore(&config, Until::End).await.unwrap();
    let again = site.restore(&config, Until::End).await;
    assert!(matches!(again, Err(RestoreError::Conflict(_))), "{again:?}");
    let identity = NodeIdentity::open(&config, Uuid::nil).unwrap();
    assert_eq!(identity.cluster_id(), Some(report.cluster_id));
}

#[tokio::test]
async fn the_files_belong_to_the_owner_of_the_directory_and_a_failed_claim_is_a_warning() {
    let site = Site::new(&[]).await;
    fs::write(site.root.path().join("backups/incarnations"), "").unwrap();
    let config = site.config("new");
    fs::create_dir(&config.data_dir).unwrap();
    // Only root can give it away.
    let _ = chown(&config.data_dir, Some(4_711), None);
    let report = site.restore(&config, Until::End).await.unwrap();
    assert!(
        report.warnings[0].contains("was not recorded"),
        "{report:?}"
    );
    let owner = |path: &PathBuf| path.metadata().unwrap().uid();
    let owners: BTreeSet<_> = contents(&config.data_dir).keys().map(owner).collect();
    assert_eq!(owners, BTreeSet::from([owner(&config.data_dir)]));
}

#[tokio::test]
async fn a_node_needs_addresses_at_which_it_can_be_reached() {
    let site = Site::new(&[]).await;
    let config = Config::local(1, site.root.path().join("new"));
    let error = site.restore(&config, Until::End).await.unwrap_err();
    assert!(error.to_string().contains("[[peers]]"), "{error}");
}

#[tokio::test]
async fn a_fork_counts_for_a_backup_of_an_earlier_level_and_for_an_ancestor() {
    let site = Site::new(&[4..=5]).await;
    let mut config = site.config("unaware");
    let unaware = site.restore(&config, Until::End).await.unwrap();
    assert_eq!(
        (unaware.forked, unaware.interfaces[0].branch_point),
        (false, 1)
    );
    let directory = site.reader.directory();
    directory.fork(NOW_MS, String::new()).await.unwrap();
    let aware = site
        .restore(&site.config("aware"), Until::End)
        .await
        .unwrap();
    assert_eq!((aware.forked, aware.interfaces[0].branch_point), (true, 0));

    config.backup = Some(BackupConfig::to_directory(site.root.path().join("backups")));
    assert!(!from_directory::recover(&config, seams(&[])).await.forked);
    let replica = OfflineReplica::open(&config.data_dir, None, MachineOptions::default()).unwrap();
    let branch_points = replica
        .query(|view| {
            let lab = view.state.interface_named("lab").unwrap();
            lab.branches()
                .iter()
                .map(|it| it.watermark.0)
                .collect::<Vec<_>>()
        })
        .await;
    assert_eq!(replica.close(branch_points).await.unwrap(), [0, 1]);
}
