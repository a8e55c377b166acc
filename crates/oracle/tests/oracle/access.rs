//! The checks of tokens and grants, against correct and broken histories. Times are in seconds.

use std::time::Duration;

use ordo_oracle::access::ChangeKind::{Create, Grant, RevokeRole, RevokeToken};
use ordo_oracle::access::ProbeAnswer::{Denied, Expired, Served};
use ordo_oracle::access::{AccessHistory, Change, Probe, ProbeAnswer, TokenHistory};
use ordo_oracle::{AuditHash, AuditRow};

const EXPIRES: u64 = 100;

/// A token that is granted at 10 and 40 and revoked at 20 and 60, each acknowledged a second later. Only the first
/// `changes` of its five changes are made.
fn history(changes: usize) -> AccessHistory {
    let all = [
        (Create, 0),
        (Grant, 10),
        (RevokeRole, 20),
        (Grant, 40),
        (RevokeToken, 60),
    ];
    let all = all.map(|(kind, at)| Change {
        kind,
        began: Duration::from_secs(at),
        acknowledged: Some(Duration::from_secs(at + 1)),
        changed: true,
    });
    let token = TokenHistory {
        expires: Duration::from_secs(EXPIRES),
        changes: all[..changes].to_vec(),
        probes: Vec::new(),
    };
    AccessHistory {
        admin: "token:admin".to_owned(),
        tokens: [("token:a".to_owned(), token)].into(),
        skewed: None,
    }
}

fn token(history: &mut AccessHistory) -> &mut TokenHistory {
    history.tokens.get_mut("token:a").unwrap()
}

fn probe(at: u64, answer: ProbeAnswer) -> Probe {
    Probe {
        node: "n1".to_owned(),
        what: "list",
        in_scope: true,
        began: Duration::from_secs(at),
        ended: Duration::from_secs(at + 1),
        answer,
    }
}

fn violated(history: &AccessHistory, probe: Probe) -> Option<&'static str> {
    let mut history = history.clone();
    token(&mut history).probes.push(probe);
    history.check(None).first().map(|(check, _)| *check)
}

#[test]
fn a_token_is_served_only_from_a_grant_until_5_s_after_its_revocation() {
    for at in [9, 15, 26, 39, 66] {
        assert_eq!(violated(&history(5), probe(at, Served)), None, "{at}");
    }
    for at in [8, 27, 38, 67] {
        let found = violated(&history(5), probe(at, Served));
        assert_eq!(found, Some("access_needs_a_grant"), "{at}");
    }
}

#[test]
fn a_token_is_not_denied_between_an_acknowledged_grant_and_the_start_of_a_revocation() {
    for at in [5, 11, 19, 30, 41, 59, 70] {
        assert_eq!(violated(&history(5), probe(at, Denied)), None, "{at}");
    }
    for at in [12, 18, 42, 58] {
        let found = violated(&history(5), probe(at, Denied));
        assert_eq!(found, Some("grants_take_effect"), "{at}");
    }
}

#[test]
fn a_change_with_an_unknown_outcome_may_take_effect_late_or_never() {
    let unknown = |change: usize| {
        let mut history = history(5);
        token(&mut history).changes[change].acknowledged = None;
        history
    };
    for (change, at, answer) in [
        (1, 15, Denied),
        (1, 30, Served),
        (2, 30, Served),
        (2, 50, Denied),
        (4, 70, Served),
    ] {
        assert_eq!(
            violated(&unknown(change), probe(at, answer)),
            None,
            "{change}, {at}"
        );
    }
    // No late grant brings a revoked token back.
    assert_eq!(
        violated(&unknown(3), probe(70, Served)),
        Some("access_needs_a_grant")
    );
}

#[test]
fn nothing_is_served_outside_the_scope() {
    let outside = |answer| Probe {
        in_scope: false,
        ..probe(15, answer)
    };
    assert_eq!(violated(&history(5), outside(Denied)), None);
    assert_eq!(
        violated(&history(5), outside(Served)),
        Some("access_stays_in_scope")
    );
}

#[test]
fn a_token_expires_on_time_unless_a_clock_is_wrong() {
    let mut history = history(2);
    assert_eq!(violated(&history, probe(EXPIRES + 5, Served)), None);
    assert_eq!(violated(&history, probe(EXPIRES - 1, Expired)), None);
    let wrong = [probe(EXPIRES + 6, Served), probe(EXPIRES - 2, Expired)];
    for probe in wrong.clone() {
        assert_eq!(violated(&history, probe), Some("tokens_expire_on_time"));
    }
    history.skewed = Some(Duration::from_secs(50)..=Duration::from_secs(EXPIRES + 1));
    for probe in wrong {
        assert_eq!(violated(&history, probe), None);
    }
    assert_eq!(
        violated(&history, probe(EXPIRES + 7, Served)),
        Some("tokens_expire_on_time")
    );
}

#[test]
fn every_acknowledged_change_has_a_row_with_the_authenticated_name() {
    let rows =
        ["token-create", "grant", "revoke", "grant", "token-revoke"].map(|action| AuditRow {
            number: 1,
            at_ms: 0,
            actor: "token:admin".to_owned(),
            why: String::new(),
            action: action.to_owned(),
            interface: "".into(),
            detail: "token:a: producer on all interfaces".to_owned(),
            hash: AuditHash::default(),
        });
    assert_eq!(history(5).check(Some(&rows)), []);
    for at in 0..rows.len() {
        let mut other_actor = rows.clone();
        let mut other_token = rows.clone();
        other_actor[at].actor = "alice".to_owned();
        other_token[at].detail = "token:ab: producer on all interfaces".to_owned();
        for rows in [other_actor, other_token] {
            assert_eq!(
                history(5).check(Some(&rows))[0].0,
                "access_changes_leave_a_row"
            );
        }
    }
}

#[test]
fn a_revocation_counts_as_covered_only_with_a_leader_change_and_probes_on_both_sides() {
    let across = |probes: &[Probe], led: u64| {
        let mut history = history(3);
        token(&mut history).probes = probes.to_vec();
        history.revocations_across(&[Duration::from_secs(led)])
    };
    let probes = [probe(15, Served), probe(30, Denied)];
    assert_eq!(
        [19, 20, 26, 27].map(|led| across(&probes, led)),
        [0, 1, 1, 0]
    );
    assert_eq!((across(&probes[..1], 22), across(&probes[1..], 22)), (0, 0));
}
