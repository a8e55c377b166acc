use super::*;
use ordo_wire::internal::v1::RepositoryCheck;
use ordo_wire::v1::ClusterProblemKind as Kind;
use tokio::time::advance;

const HOUR_MS: u64 = 3_600_000;

/// Three nodes that exchange their reports on request. Node 1 leads.
struct Nodes {
    nodes: BTreeMap<u64, (BackupStatus, BackupObservation)>,
}

impl Nodes {
    fn new() -> Self {
        let seen = BackupObservation {
            leader: Some(1),
            committed_index: Some(100),
            is_connected: true,
            wall_ms: 100 * HOUR_MS,
            ..BackupObservation::default()
        };
        let config = BackupConfig::to_directory("backups");
        let node = |id| (BackupStatus::new(id, config.clone(), Arc::default()), seen);
        let nodes = Self {
            nodes: (1..=3).map(|id| (id, node(id))).collect(),
        };
        nodes.exchange();
        nodes
    }

    fn at(&self, node_id: u64) -> &BackupStatus {
        &self.nodes[&node_id].0
    }

    fn change(&mut self, node_ids: &[u64], change: impl Fn(&mut BackupObservation)) {
        for node_id in node_ids {
            change(&mut self.nodes.get_mut(node_id).unwrap().1);
        }
        self.exchange();
    }

    fn exchange(&self) {
        for (from, (status, seen)) in &self.nodes {
            status.observe(*seen);
            let answer = GetRoomResponse {
                backup: Some(status.report()),
                ..GetRoomResponse::default()
            };
            for (_, (other, _)) in self.nodes.iter().filter(|(to, _)| *to != from) {
                other.receive(*from, &answer);
            }
        }
    }

    fn chosen(&self) -> Vec<u64> {
        self.exchange();
        let ids = self.nodes.keys().copied();
        ids.filter(|id| self.at(*id).is_chosen_for_backup())
            .collect()
    }

    fn backed_up(&self, node_id: u64, index: u64, taken_at_ms: u64) {
        let backup = LastBackup {
            index,
            taken_at_ms,
            node_id,
            age_ms: 0,
        };
        self.at(node_id).record_backup(backup, Some(Duration::ZERO));
        self.exchange();
    }

    /// Lets node 1 report a check that has reached index 100.
    fn checked(&self, damage: &str) {
        let check = RepositoryCheck {
            restorable_index: Some(100),
            restorable_ms: Some(7),
            damage: damage.to_owned(),
            wants_backup: !damage.is_empty(),
            replaces_backup: self.at(1).last_backup(),
            ..RepositoryCheck::default()
        };
        self.at(1).record_check(check, Instant::now());
        self.exchange();
        self.exchange();
    }
}

fn gap(first_index: u64, last_index: u64) -> Option<ArchiveGap> {
    Some(ArchiveGap {
        first_index,
        last_index,
    })
}

#[tokio::test(start_paused = true)]
async fn one_node_is_chosen_and_the_leader_comes_last() {
    let mut nodes = Nodes::new();
    assert_eq!(nodes.chosen(), [2]);
    nodes.at(2).set_running(true);
    assert!(nodes.chosen().is_empty());
    nodes.at(2).backup_failed("no\u{1b}[2J");
    assert_eq!(nodes.chosen(), [3]);
    let sentence = "node 2 cannot take a full backup: no [2J";
    assert_eq!(nodes.at(1).show().1, [Kind::Backup.problem(sentence)]);
    nodes.change(&[3], |seen| seen.is_connected = false);
    assert_eq!(nodes.chosen(), [1]);

    nodes.at(2).end_backoff();
    nodes.change(&[3], |seen| seen.is_connected = true);
    nodes.backed_up(3, 100, 100 * HOUR_MS);
    assert_eq!(nodes.chosen(), [3], "its files are in the repository");
    assert_eq!(nodes.at(1).show().0.backup_error, "");

    nodes.at(3).set_running(true);
    nodes.exchange();
    nodes.nodes.remove(&3);
    advance(RESOURCES_STALE_AFTER).await;
    assert_eq!(nodes.chosen(), [2], "node 3 died during its backup");
}

#[tokio::test(start_paused = true)]
async fn a_backup_is_due_at_first_after_the_interval_and_after_a_gap() {
    let nodes = Nodes::new();
    nodes.at(1).record_archive_end(20, gap(0, 19));
    assert!(nodes.at(1).is_backup_due());
    assert_eq!(nodes.at(1).show().0.gap, None, "the archive begins there");
    nodes.backed_up(2, 10, 100 * HOUR_MS);
    assert_eq!(nodes.at(3).show().0.gap, gap(11, 19));
    assert!(nodes.at(3).is_backup_due());
    nodes.backed_up(2, 19, 100 * HOUR_MS);
    assert_eq!(nodes.at(3).show().0.gap, None);
    assert!(!nodes.at(3).is_backup_due());

    advance(Duration::from_millis(24 * HOUR_MS)).await;
    assert!(nodes.at(3).is_backup_due());
}

#[tokio::test(start_paused = true)]
async fn a_step_of_the_wall_clock_changes_neither_the_schedule_nor_the_age() {
    let mut nodes = Nodes::new();
    // The cluster is idle, so all backups have the same index.
    for wall_ms in [9_999 * HOUR_MS, 100 * HOUR_MS, HOUR_MS, 200 * HOUR_MS] {
        nodes.backed_up(2, 30, nodes.nodes[&2].1.wall_ms);
        nodes.change(&[1, 2, 3], |seen| seen.wall_ms = wall_ms);
        advance(Duration::from_millis(23 * HOUR_MS)).await;
        nodes.exchange();
        assert!(!nodes.at(3).is_backup_due());
        assert_eq!(
            nodes.at(3).show().0.last_backup.unwrap().age_ms,
            23 * HOUR_MS
        );
        advance(Duration::from_millis(HOUR_MS)).await;
        assert!(nodes.at(3).is_backup_due());
        nodes.change(&[1, 2, 3], |seen| seen.wall_ms += 1);
    }

    let restarted = Nodes::new();
    let future = LastBackup {
        taken_at_ms: 9_999 * HOUR_MS,
        ..LastBackup::default()
    };
    restarted.at(2).record_backup(future, None);
    assert!(restarted.at(2).is_backup_due(), "its age is unknown");
}

#[tokio::test(start_paused = true)]
async fn only_a_recent_check_says_what_can_be_restored() {
    let nodes = Nodes::new();
    let shown = || {
        nodes.exchange();
        let (status, problems) = nodes.at(3).show();
        (status.restorable_through_ms, problems.len())
    };
    assert_eq!(
        [1, 2, 3].map(|id| nodes.at(id).is_checking_node()),
        [true, false, false]
    );
    nodes.at(1).record_archive_end(101, None);
    nodes.backed_up(2, 100, 100 * HOUR_MS);
    assert_eq!(shown(), (None, 0));
    nodes.checked("");
    assert_eq!(shown(), (Some(7), 0));
    advance(check::CHECK_AGE_MAX).await;
    assert_eq!(shown(), (None, 1));
    assert_eq!(nodes.at(3).metrics.backup.unrestorable.get(), 1);
    nodes.checked("");
    assert_eq!(shown(), (Some(7), 0));
    nodes.at(1).check_failed("denied", false);
    assert_eq!(shown(), (None, 1));
}

#[tokio::test(start_paused = true)]
async fn damage_gets_one_backup_from_a_node_that_sees_the_repository_and_stays_visible() {
    let nodes = Nodes::new();
    let kinds = || {
        nodes
            .at(3)
            .show()
            .1
            .iter()
            .map(|it| it.kind())
            .collect::<Vec<_>>()
    };
    nodes.at(1).record_archive_end(101, None);
    nodes.backed_up(2, 100, 100 * HOUR_MS);
    advance(Duration::from_secs(1)).await;
    nodes.checked("a file is missing");
    assert_eq!(kinds(), [Kind::BackupNotRestorable]);
    assert!(nodes.at(3).is_backup_due());
    nodes.at(2).check_failed("it sees another", true);
    assert_eq!(nodes.chosen(), [3]);
    nodes.at(2).record_confirmation();
    nodes.backed_up(3, 100, 100 * HOUR_MS + 1_000);
    assert!(!nodes.at(3).is_backup_due() && !nodes.at(2).is_backup_due());

    nodes.checked("");
    assert_eq!(kinds(), [Kind::Backup]);
    advance(Duration::from_secs(30)).await;
    nodes.checked("");
    assert_eq!(kinds(), []);
    assert!(
        nodes
            .at(3)
            .show()
            .0
            .last_damage
            .ends_with("a file is missing")
    );
}

#[tokio::test(start_paused = true)]
async fn the_lag_is_the_wait_of_the_oldest_entry_that_is_not_archived() {
    let mut nodes = Nodes::new();
    let lag = |nodes: &Nodes| {
        nodes.checked("");
        let (status, problems) = nodes.at(2).show();
        let lag = (status.archive_lag_entries, status.archive_lag_ms);
        (lag, problems.len())
    };
    nodes.at(1).record_archive_end(101, None);
    nodes.exchange();
    advance(Duration::from_secs(100)).await;
    assert_eq!(lag(&nodes), ((0, 0), 0), "the cluster is idle");
    for committed in [110, 120] {
        nodes.change(&[1, 2, 3], |seen| seen.committed_index = Some(committed));
        advance(Duration::from_secs(20)).await;
    }
    assert_eq!(lag(&nodes), ((20, 40_000), 1));
    nodes.at(1).record_archive_end(111, None);
    nodes.exchange();
    assert_eq!(lag(&nodes), ((10, 20_000), 0));
}

#[tokio::test(start_paused = true)]
async fn a_follower_archives_what_the_leader_lacks() {
    let mut nodes = Nodes::new();
    let standing_in = |nodes: &Nodes| [2, 3].map(|id| nodes.at(id).is_stand_in_archiver());
    nodes.at(1).record_archive_end(50, None);
    nodes.exchange();
    assert_eq!(standing_in(&nodes), [false, false]);
    nodes.change(&[1], |seen| seen.log_first_index = 80);
    assert_eq!(standing_in(&nodes), [true, false]);
    nodes.change(&[2], |seen| seen.log_first_index = 60);
    assert_eq!(standing_in(&nodes), [false, true]);
    assert_eq!(nodes.at(1).show().0.gap, None);
    nodes.change(&[3], |seen| seen.log_first_index = 70);
    assert_eq!(nodes.at(1).holder_of(50), None);
    assert_eq!(nodes.at(1).show().0.gap, gap(50, 59));
}

#[tokio::test(start_paused = true)]
async fn nodes_with_another_repository_or_none_are_not_believed() {
    let nodes = Nodes::new();
    let elsewhere = BackupReport {
        location: "elsewhere".to_owned(),
        archive_next_index: Some(90),
        ..BackupReport::default()
    };
    for (node_id, backup) in [(2, Some(elsewhere)), (3, None)] {
        let answer = GetRoomResponse {
            backup,
            ..GetRoomResponse::default()
        };
        nodes.at(1).receive(node_id, &answer);
    }
    assert_eq!(nodes.at(1).show().0.archived_index, None);
    assert!(nodes.at(1).is_chosen_for_backup());
}

#[tokio::test(start_paused = true)]
async fn a_node_that_spells_the_same_repository_differently_is_believed() {
    let nodes = Nodes::new();
    let config = BackupConfig::to_directory("./backups/");
    let answer = GetRoomResponse {
        backup: Some(BackupReport {
            location: config.to.to_string(),
            history: 1,
            archive_next_index: Some(90),
            ..BackupReport::default()
        }),
        settings: vec![settings::repository(&config)],
        ..GetRoomResponse::default()
    };
    nodes.at(1).receive(2, &answer);
    assert_eq!(nodes.at(1).show().0.archived_index, Some(89));
}
