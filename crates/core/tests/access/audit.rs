//! The audit rows of changes, and the retention of all audit rows.

use super::*;
use ordo_core::limits::AUDIT_DAYS_MAX;
use ordo_core::{Key, Mutation, Production, RecordAction};

const DAY_MS: u64 = 24 * 3_600_000;

fn read() -> Command {
    Command::RecordAction(RecordAction {
        actor: "cert:bob".to_owned(),
        why: String::new(),
        action: "read".to_owned(),
        interface: "lab".to_owned(),
        detail: "sequence 1".to_owned(),
    })
}

impl Cluster {
    fn retain(&mut self, days: u32) -> Reply {
        self.operate(AccessChange::SetAuditRetention { days })
    }

    fn read_on(&mut self, days: &[u64]) {
        for day in days {
            self.now = day * DAY_MS;
            assert_eq!(self.apply(read()), Reply::Done);
        }
    }

    /// The days of the stored rows. Verifies the chain as it is after a restart.
    fn kept_days(&self) -> Vec<u64> {
        let state = self.bench.store.load();
        let rows = self.bench.store.audit();
        let (mut last, mut hash) = state.audit().anchor();
        for (number, row) in &rows {
            assert_eq!(
                (*number, row.hash),
                (last + 1, row.hash_after(&hash, *number))
            );
            (last, hash) = (*number, row.hash);
        }
        assert_eq!((last, hash), (state.audit().last, state.audit().hash));
        rows.iter().map(|(_, row)| row.at.0 / DAY_MS).collect()
    }
}

#[test]
fn every_change_leaves_a_row_that_says_what_changed() {
    let mut cluster = Cluster::new();
    cluster.prepare([
        first_admins(&[("token:admin", Some("s")), ("cert:admin", None)]),
        create("token:a", "a", 0),
        grant("token:a", producer("lab")),
        create("token:a", "b", DAY_MS),
        grant("token:a", VIEWER),
        revoke("token:a", producer("lab")),
        revoke_token("token:a"),
        set_denied("1f", true),
        set_denied("1f", false),
        recover("token:r", "r", u64::MAX),
    ]);
    cluster.retain(365);
    let rows = cluster.bench.store.audit();
    let rows = rows.iter().map(|(_, row)| {
        assert_eq!(
            (row.actor.as_str(), row.interface.as_str()),
            ("cert:alice", "")
        );
        format!("{} {}", row.action, row.detail)
    });
    assert_eq!(
        rows.collect::<Vec<_>>(),
        [
            "first-admin token:admin, cert:admin: admin on all interfaces",
            "token-create token:a, expires 1970-01-01T00:00:00Z",
            r#"grant token:a: producer on prefix "lab""#,
            r#"token-create token:a, expires 1970-01-02T00:00:00Z, keeps producer on prefix "lab""#,
            "grant token:a: viewer on all interfaces",
            r#"revoke token:a: producer on prefix "lab""#,
            "token-revoke token:a, which had viewer on all interfaces",
            "certificate-deny serial 1f",
            "certificate-allow serial 1f",
            "recover token:r: admin on all interfaces, expires 9999-12-31T23:59:59Z",
            "audit-retention 365 days, previously 90",
        ]
    );
}

#[test]
fn a_recorded_action_names_its_interface_from_level_3_on() {
    let mut cluster = Cluster::default();
    cluster.apply(read());
    assert!(!cluster.bench.store.rows.contains_key(&Key::AuditHead));
    cluster.apply(RAISE);
    cluster.apply(read());
    let rows = cluster.bench.store.audit();
    assert!(
        rows.iter()
            .map(|(_, row)| row.interface.as_str())
            .eq(["", "lab"])
    );
    assert_eq!(cluster.kept_days(), [0, 0]);
}

#[test]
fn recorded_actions_expire_after_ninety_days_at_both_levels() {
    for mut cluster in [Cluster::default(), Cluster::new()] {
        cluster.read_on(&[0, 0, 1, 90]);
        assert_eq!(cluster.kept_days(), [0, 0, 1, 90]);
        cluster.read_on(&[91, 91]);
        assert_eq!(cluster.kept_days(), [1, 90, 91, 91]);
    }
}

#[test]
fn rows_expire_without_another_action_from_level_7_on() {
    for (level, left) in [(FeatureLevel::V6, &[0, 1][..]), (FeatureLevel::V7, &[])] {
        let mut cluster = Cluster::new();
        cluster.apply(Command::RaiseLevel(RaiseLevel { level }));
        cluster.read_on(&[0, 1]);
        for (day, kept) in [(90, &[0, 1][..]), (92, left)] {
            cluster.now = day * DAY_MS;
            let entry = cluster.entry(Vec::new());
            cluster.bench.apply(&entry, ReplicaAction::Restarts);
            assert_eq!(cluster.kept_days(), kept);
        }
        cluster.read_on(&[93]);
        assert_eq!(cluster.kept_days(), [93]);
    }
}

#[test]
fn a_longer_retention_keeps_rows_and_a_shorter_one_removes_them_at_once() {
    let mut cluster = Cluster::new();
    assert_eq!(
        cluster.retain(3_660),
        Reply::AuditRetention { previous_days: 90 }
    );
    cluster.read_on(&[1, 3_000, 3_655, 3_660]);
    assert_eq!(cluster.kept_days(), [0, 1, 3_000, 3_655, 3_660]);
    assert_eq!(
        cluster.retain(5),
        Reply::AuditRetention {
            previous_days: 3_660
        }
    );
    assert_eq!(cluster.kept_days(), [3_655, 3_660, 3_660]);
    assert_eq!(cluster.bench.store.load().audit().retention_days(), 5);
}

#[test]
fn a_retention_that_is_unchanged_or_out_of_range_leaves_no_row() {
    let mut cluster = Cluster::new();
    assert_eq!(
        cluster.retain(90),
        Reply::AuditRetention { previous_days: 90 }
    );
    for days in [0, AUDIT_DAYS_MAX + 1] {
        assert_eq!(
            cluster.retain(days),
            Reply::Refused(Refusal::AuditRetention(days))
        );
    }
    let chain = cluster.bench.state.audit();
    assert_eq!((chain.last, chain.retention_days()), (0, 90));
}

#[test]
fn only_the_first_row_of_a_day_writes_the_list_of_days() {
    let mut cluster = Cluster::new();
    cluster.read_on(&[0, 1, 2]);
    let entry = cluster.entry(vec![read()]);
    let state = &mut cluster.bench.state;
    state.apply(&Production, 5, entry, &mut Vec::new());
    let written = state.take_readable_mutations(Vec::new());
    let keys = written.into_iter().map(|mutation| match mutation {
        Mutation::Put(key, _) => key,
        other => panic!("{other:?}"),
    });
    assert_eq!(keys.collect::<Vec<_>>(), [Key::AuditHead, Key::Audit(4)]);
}
