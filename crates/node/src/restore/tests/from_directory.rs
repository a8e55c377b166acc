use super::*;
use crate::config::BackupConfig;
use crate::identity::markers::{Diverged, Marker, RebuildRecord};
use crate::identity::{self, IdentityError, NodeIdentity, RECOVERED, RECOVERING};
use crate::restore::{
    LossReport, PreparedRecovery, Recovery, RestoreError, RestoreOptions, Role, survey,
};
use crate::serve::SimulatedStorage;
use ordo_backup::{Recipients, Repository};
use ordo_core::{ConsumerId, DestinationNumber, Grant, Incarnation};
use ordo_storage::{FileDisk, StoppedStorage};
use ordo_test_support::{MemDisk, MemoryState};

/// Writes the directory of a stopped node whose state is at `applied` and whose log ends at `last`.
async fn stopped(
    root: &Path,
    node_id: u64,
    peers: &[PeerConfig],
    (applied, last): (usize, usize),
) -> Config {
    let config = config(node_id, root.join(node_id.to_string()), peers);
    let path = &config.data_dir;
    let entries = history(peers);
    let disk = FileDisk::open(path.join("log")).unwrap();
    write_log(Arc::new(disk), &entries[..=last]).await;
    write_state(path, &entries[..=applied]).await;
    join(&config, OLD_CLUSTER);
    config
}

fn join(config: &Config, cluster_id: Uuid) {
    let node_id = config.node_id;
    let storage_id = Uuid::from_u128(config.node_id.into());
    identity::write(&config.data_dir, node_id, storage_id, Some(cluster_id)).unwrap();
}

async fn prepare<'a>(
    config: &'a Config,
    options: &'a RestoreOptions,
    seams: Seams,
) -> Result<Box<Recovery<'a>>, RestoreError> {
    match Recovery::prepare(config, options, seams).await? {
        PreparedRecovery::Ready(recovery) => Ok(recovery),
        PreparedRecovery::Finished(report) => panic!("{report:?}"),
    }
}

pub(super) async fn recover(config: &Config, seams: Seams) -> LossReport {
    let options = RestoreOptions::default();
    let recovery = prepare(config, &options, seams).await.unwrap();
    recovery.run().await.unwrap()
}

#[tokio::test]
async fn a_survey_names_the_most_advanced_directory_and_changes_none() {
    let root = tempfile::tempdir().unwrap();
    let root = root.path();
    let peers = peers();
    let nodes = [
        stopped(root, 1, &peers, (3, 5)).await,
        stopped(root, 4, &peers, (2, 7)).await,
        stopped(root, 2, &peers, (6, 4)).await,
    ];
    let paths = nodes.each_ref().map(|it| it.data_dir.clone());
    let name = |at: usize| Some(paths[at].display().to_string());
    let before = contents(root);
    let found = survey(&paths);
    assert!(contents(root) == before);
    assert_eq!((found.most_advanced, found.problems), (name(1), Vec::new()));
    let seen = found.directories.iter().map(|it| it.node.unwrap());
    let seen = seen.map(|it| (it.role, it.applied_index, it.committed_index, it.last_index));
    let expected = [
        (Role::Voter, 3, 4, 5),
        (Role::Learner, 2, 6, 7),
        (Role::Voter, 6, 6, 6),
    ];
    assert_eq!(seen.collect::<Vec<_>>(), expected);

    join(&nodes[0], Uuid::from_u128(7));
    let found = survey(&paths);
    assert_eq!(found.most_advanced, None);
    assert!(
        found.problems[0].contains("different clusters"),
        "{found:?}"
    );

    let _running = NodeIdentity::open(&nodes[0], Uuid::nil).unwrap();
    damage(&paths[1], ".segment", 20);
    let found = survey(&[&paths[..], &[root.to_owned()]].concat());
    assert_eq!(found.most_advanced, name(2));
    let expected = ["in use", "damaged", "not the data directory"];
    assert_eq!(found.problems.len(), expected.len(), "{found:?}");
    for (problem, expected) in found.problems.iter().zip(expected) {
        assert!(problem.contains(expected), "{problem}");
    }
}

#[tokio::test]
async fn a_higher_term_counts_for_more_than_a_longer_log() {
    let root = tempfile::tempdir().unwrap();
    let root = root.path();
    let peers = peers();
    let long = stopped(root, 1, &peers, (1, 7)).await;
    // Its state has an entry of a later leader, which replaced the end of its log.
    let later = config(2, root.join("2"), &peers);
    let mut entries = history(&peers);
    let disk = FileDisk::open(later.data_dir.join("log")).unwrap();
    write_log(Arc::new(disk), &entries).await;
    entries[4].log_id.leader_id.term = 3;
    write_state(&later.data_dir, &entries[..=4]).await;
    join(&later, OLD_CLUSTER);

    let found = survey(&[long.data_dir, later.data_dir.clone()]);
    assert_eq!(
        found.most_advanced,
        Some(later.data_dir.display().to_string())
    );
    assert_eq!(recover(&later, seams(&[])).await.restored_index, 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_learner_is_recovered_with_its_whole_log_and_leads_alone() {
    let root = tempfile::tempdir().unwrap();
    let mut config = stopped(root.path(), 4, &peers(), (2, 7)).await;
    let backup = BackupConfig::to_directory(root.path().join("backups"));
    let repository = Repository::open(&backup.to, &backup.s3).unwrap();
    fs::create_dir(root.path().join("backups")).unwrap();
    config.backup = Some(backup);
    let report = recover(&config, seams(&[])).await;
    assert_eq!(
        (report.committed_index, report.restored_index),
        (Some(6), 7)
    );
    assert!(
        report.consequences[1].contains("entries 7 to 7"),
        "{report:?}"
    );
    let lab = &report.interfaces[0];
    assert_eq!(
        (lab.branch_point, lab.shared_sequence, lab.last_sequence),
        (1, 3, 4)
    );
    assert_eq!(repository.claims().await.unwrap(), [report.incarnation]);

    config.backup = None;
    let options = RestoreOptions::default();
    let again = prepare(&config, &options, seams(&[])).await.unwrap();
    assert_eq!(again.earlier_report().as_ref(), Some(&report));
    assert_eq!(
        (again.node().last_term, again.node().incarnation),
        (6, report.incarnation)
    );
    drop(again);

    let node = serve(&config, None, &[]).await;
    leads(&node).await;
    assert_eq!(held_state(&node).await, (report.incarnation, Some(4)));
    let running = prepare(&config, &options, seams(&[])).await;
    assert!(matches!(running, Err(RestoreError::Conflict(text)) if text.contains("in use")));
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_position_in_the_tail_counts_only_up_to_the_branch_point() {
    let root = tempfile::tempdir().unwrap();
    let config = config(1, root.path().to_owned(), &peers());
    // The tail releases message 1, and a receiver presents that sequence.
    let mut entries = history(&peers());
    let EntryPayload::Normal(data) = &mut entries[4].payload else {
        panic!("it has commands");
    };
    let mut tail = ordo_storage::entry::decode(data.0.clone()).unwrap();
    tail.commands.push(Command::Grant(Grant {
        interface: id("lab"),
        destination: DestinationNumber(0),
        consumer: ConsumerId(Uuid::from_u128(1)),
        name: "his".to_owned(),
        position: Some((Incarnation::FIRST, Sequence(1))),
        receiver: String::new(),
        stores_positions: false,
    }));
    *data = ordo_storage::entry::encode(&tail).into();
    let disk = FileDisk::open(root.path().join("log")).unwrap();
    write_log(Arc::new(disk), &entries[..=4]).await;
    write_state(root.path(), &entries[..=1]).await;
    join(&config, OLD_CLUSTER);

    let report = recover(&config, seams(&[])).await;
    assert_eq!(report.interfaces[0].branch_point, 0);
    let replica = OfflineReplica::open(root.path(), None, MachineOptions::default()).unwrap();
    let found = replica.query(|view| {
        let lab = view.state.interface_named("lab").unwrap();
        let log_index = view.state.restores()[0].log_index;
        (log_index, lab.watermark.0, lab.destinations[0].checkpoint.0)
    });
    let found = found.await;
    assert_eq!(replica.close(found).await.unwrap(), (3, 1, 0));
}

#[tokio::test]
async fn a_node_that_diverged_or_was_being_rebuilt_ranks_last_and_needs_a_flag() {
    let root = tempfile::tempdir().unwrap();
    let root = root.path();
    let peers = peers();
    let nodes = [
        stopped(root, 1, &peers, (2, 7)).await,
        stopped(root, 2, &peers, (2, 5)).await,
        stopped(root, 3, &peers, (2, 3)).await,
    ];
    let paths = nodes.each_ref().map(|it| it.data_dir.clone());
    let diverged = Diverged {
        cluster_id: OLD_CLUSTER,
        storage_id: Uuid::from_u128(1),
        index: 2,
    };
    let rebuild = RebuildRecord {
        cluster_id: OLD_CLUSTER,
        storage_id: Uuid::from_u128(2),
        was_voter: true,
        public: String::new(),
        may_drop: false,
    };
    // Each is about one storage id only.
    for path in &paths {
        diverged.write(path).unwrap();
        rebuild.write(path).unwrap();
    }
    let found = survey(&paths);
    assert_eq!(found.most_advanced, Some(paths[2].display().to_string()));
    let seen = found.directories.iter().map(|it| it.node.unwrap());
    let seen: Vec<_> = seen.map(|it| (it.diverged_index, it.rebuilding)).collect();
    assert_eq!(seen, [(Some(2), false), (None, true), (None, false)]);

    let mut options = RestoreOptions::default();
    for config in &nodes[..2] {
        let refused = prepare(config, &options, seams(&[])).await;
        assert!(
            matches!(refused, Err(RestoreError::Conflict(text)) if text.contains("--allow-diverged"))
        );
    }
    options.allow_diverged = true;
    let recovery = prepare(&nodes[0], &options, seams(&[])).await.unwrap();
    let report = recovery.run().await.unwrap();
    assert!(
        report.warnings[0].starts_with("node 1 has diverged"),
        "{report:?}"
    );
    let recovered = survey(&paths[..1]).directories[0].node.unwrap();
    assert_eq!(recovered.distrust_reason(), None);
}

#[tokio::test]
async fn a_recovery_warns_beforehand_if_the_archive_reaches_further() {
    let root = tempfile::tempdir().unwrap();
    let mut config = stopped(root.path(), 1, &peers(), (2, 5)).await;
    let backup = BackupConfig::to_directory(root.path().join("backups"));
    fs::create_dir(root.path().join("backups")).unwrap();
    let repository = Repository::open(&backup.to, &backup.s3).unwrap();
    let writer = repository
        .cluster(OLD_CLUSTER)
        .writer(Recipients::default());
    config.backup = Some(backup);
    let options = RestoreOptions::default();
    for index in [5, 6] {
        let entry = ordo_backup::ArchiveEntry {
            index,
            wall_time_ms: time_of(index),
            data: Bytes::from_static(b"entry"),
        };
        writer.append(vec![entry], 1).await.unwrap();
        let recovery = prepare(&config, &options, seams(&[])).await.unwrap();
        match (index, recovery.warnings()) {
            (5, []) => {}
            (6, [text]) if text.contains("entry 6") && text.contains("`ordo restore`") => {}
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recovery_is_refused_while_a_quorum_of_the_same_cluster_responds() {
    let root = tempfile::tempdir().unwrap();
    let root = root.path();
    let mut peers = peers();
    let options = RestoreOptions::default();
    let listeners = [
        (2, listen(&mut peers[1]).await),
        (3, listen(&mut peers[2]).await),
    ];
    let mut running = Vec::new();
    for (node_id, listener) in listeners {
        let config = stopped(root, node_id, &peers, (1, 2)).await;
        running.push(serve(&config, Some(listener), &[]).await);
    }
    let config = stopped(root, 1, &peers, (1, 2)).await;
    let before = contents(&config.data_dir);

    let refused = prepare(&config, &options, seams(&peers[1..3])).await;
    assert!(matches!(refused, Err(RestoreError::Conflict(text)) if text.contains("{2, 3}")));
    let one = prepare(&config, &options, seams(&peers[1..2]))
        .await
        .unwrap();
    let [is_running, is_quorum] = one.warnings() else {
        panic!("{:?}", one.warnings());
    };
    assert!(is_running.starts_with("node 2") && is_quorum.contains("lose nothing"));
    drop(one);
    assert!(contents(&config.data_dir) == before);

    join(&config, Uuid::from_u128(7));
    let strangers = prepare(&config, &options, seams(&peers[1..3]))
        .await
        .unwrap();
    assert_eq!(strangers.warnings(), [""; 0]);
    for node in running {
        node.shutdown().await.unwrap();
    }
}

#[tokio::test]
async fn an_interrupted_recovery_leaves_the_old_node_or_is_finished_by_the_next_run() {
    let root = tempfile::tempdir().unwrap();
    let config = stopped(root.path(), 1, &peers(), (2, 7)).await;
    let path = &config.data_dir;
    let before = contents(&config.data_dir);

    // The clock is first read when the new incarnation is chosen, after the replay.
    let options = RestoreOptions::default();
    let watch = options.watch.clone();
    let stopping = Seams {
        wall: Arc::new(move || {
            watch.stop();
            NOW_MS
        }),
        ..seams(&[])
    };
    let recovery = prepare(&config, &options, stopping).await.unwrap();
    assert!(matches!(recovery.run().await, Err(RestoreError::Stopped)));
    assert!(contents(path) == before);

    // A kill at that point.
    fs::create_dir_all(path.join(RECOVERING).join("state")).unwrap();
    let cluster_id = || NodeIdentity::open(&config, Uuid::nil).map(|it| it.cluster_id());
    assert_eq!(cluster_id().unwrap(), Some(OLD_CLUSTER));
    assert!(!path.join(RECOVERING).exists());

    // A kill after the new log has replaced the old one.
    let copy = stopped(&root.path().join("copy"), 1, &peers(), (2, 7)).await;
    let report = recover(&copy, seams(&[])).await;
    fs::remove_dir_all(path.join("log")).unwrap();
    fs::rename(copy.data_dir.join("log"), path.join("log")).unwrap();
    fs::rename(&copy.data_dir, path.join(RECOVERED)).unwrap();
    assert!(matches!(
        cluster_id(),
        Err(IdentityError::Unfinished { .. })
    ));
    let options = RestoreOptions::default();
    let finished = Recovery::prepare(&config, &options, seams(&[])).await;
    assert!(matches!(finished, Ok(PreparedRecovery::Finished(same)) if *same == report));
    let node = survey(std::slice::from_ref(path)).directories[0]
        .node
        .unwrap();
    assert_eq!(
        (node.cluster_id, node.applied_index, node.last_index),
        (report.cluster_id, 9, 9)
    );
}

#[tokio::test]
async fn simulated_storage_is_recovered_in_place() {
    let root = tempfile::tempdir().unwrap();
    let config = config(1, root.path().to_owned(), &peers());
    let disk: Arc<dyn Disk> = Arc::new(MemDisk::new());
    let state = MemoryState::default();
    write_log(Arc::clone(&disk), &history(&peers())[..=7]).await;
    join(&config, OLD_CLUSTER);
    let storage = Some(SimulatedStorage {
        disk: Arc::clone(&disk),
        log: small_log(),
        delay: Box::new(|| Duration::ZERO),
        state: Arc::new(state.clone()),
    });
    let report = recover(
        &config,
        Seams {
            storage,
            ..seams(&[])
        },
    )
    .await;
    assert_eq!(report.interfaces[0].last_sequence, 4);
    let after = StoppedStorage::open_with(&*disk, &state, root.path()).unwrap();
    assert_eq!(after.applied().map(|it| it.index), Some(9));
    assert_eq!(after.last_log_id(), after.applied());
    assert_eq!(u64::from(after.incarnation().0), report.incarnation);
}
