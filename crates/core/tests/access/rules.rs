//! What each change does, and when it is refused.

use super::*;
use ordo_core::{Key, Row, State};

#[test]
fn below_level_3_every_change_is_refused() {
    let mut cluster = Cluster::default();
    let retention = AccessChange::SetAuditRetention { days: 7 };
    for change in [
        create("token:a", "a", 9),
        first_admins(&[("cert:a", None)]),
        retention,
    ] {
        let refusal = cluster.change(change).unwrap_err();
        assert!(matches!(refusal, Refusal::FeatureLevel { .. }), "{refusal}");
    }
    assert!(cluster.bench.store.rows.keys().eq([&Key::Clock]));
}

#[test]
fn a_group_does_not_count_as_a_remaining_admin() {
    let mut cluster = Cluster::new();
    cluster.prepare([grant("group:ops", ADMIN)]);
    assert!(!cluster.access().has_admin());
    cluster.prepare([grant("cert:a", ADMIN)]);
    let last = Refusal::LastAdmin("cert:a".into());
    assert_eq!(cluster.change(revoke("cert:a", ADMIN)), Err(last));
    cluster.prepare([revoke("group:ops", ADMIN)]);
}

#[test]
fn an_expired_token_is_renewed_with_its_grants() {
    let mut cluster = Cluster::new();
    cluster.prepare([create("token:a", "old", 10), grant("token:a", VIEWER)]);
    cluster.now = 9;
    let exists = Refusal::TokenExists("token:a".into());
    assert_eq!(cluster.change(create("token:a", "new", 20)), Err(exists));
    cluster.now = 10;
    cluster.prepare([
        grant("token:a", producer("lab")),
        create("token:a", "new", 20),
    ]);
    assert_eq!(
        (cluster.owner("old"), cluster.owner("new")),
        (None, Some("token:a"))
    );
    assert_eq!(cluster.grants("token:a"), [producer("lab"), VIEWER]);
    let token = cluster.access().token("token:a").unwrap();
    assert_eq!(
        (token.created, token.expires),
        (WallTime(10), Some(WallTime(20)))
    );
}

#[test]
fn a_revoked_token_is_kept_without_grants_until_its_name_is_used_again() {
    let mut cluster = Cluster::new();
    cluster.prepare([
        create("token:a", "old", 10),
        grant("token:a", VIEWER),
        revoke_token("token:a"),
    ]);
    assert!(cluster.access().token_with(&hash("old")).unwrap().1.revoked);
    assert_eq!(cluster.change(revoke_token("token:a")), Ok(false));
    let revoked = Refusal::TokenRevoked("token:a".into());
    assert_eq!(cluster.change(grant("token:a", VIEWER)), Err(revoked));
    cluster.prepare([create("token:a", "new", 10)]);
    assert!(!cluster.access().token("token:a").unwrap().revoked);
    assert_eq!(cluster.access().grants_of("token:a"), None);
}

#[test]
fn a_secret_belongs_to_one_token() {
    let mut cluster = Cluster::new();
    cluster.prepare([create("token:a", "a", 10), revoke_token("token:a")]);
    for (identity, change) in [
        ("token:a", create("token:a", "a", 10)),
        ("token:b", create("token:b", "a", 10)),
        ("token:b", recover("token:b", "a", 10)),
        (
            "token:b",
            first_admins(&[("cert:c", None), ("token:b", Some("a"))]),
        ),
        (
            "token:c",
            first_admins(&[("token:b", Some("b")), ("token:c", Some("b"))]),
        ),
    ] {
        assert_eq!(
            cluster.change(change),
            Err(Refusal::SecretInUse(identity.into()))
        );
    }
}

#[test]
fn an_unknown_token_gets_no_grant_and_cannot_be_revoked() {
    let mut cluster = Cluster::new();
    let changes = [
        grant("token:a", VIEWER),
        revoke_token("token:a"),
        first_admins(&[("token:a", None)]),
    ];
    for change in changes {
        assert_eq!(
            cluster.change(change),
            Err(Refusal::UnknownToken("token:a".into()))
        );
    }
}

#[test]
fn a_grant_is_added_once_and_only_exactly_that_one_is_revoked() {
    let mut cluster = Cluster::new();
    cluster.prepare([grant("cert:a", producer("lab"))]);
    assert_eq!(cluster.change(grant("cert:a", producer("lab"))), Ok(false));
    let refusal = cluster.change(revoke("cert:a", producer(""))).unwrap_err();
    assert_eq!(
        refusal.to_string(),
        r#""cert:a" does not have the grant producer on all interfaces; it has producer on prefix "lab""#
    );
    cluster.prepare([revoke("cert:a", producer("lab"))]);
    assert_eq!(**cluster.access(), Access::default());
    let text = cluster
        .change(revoke("cert:a", VIEWER))
        .unwrap_err()
        .to_string();
    assert!(text.ends_with("it has no grants"), "{text}");
    cluster.prepare((1..=8).map(|n| grant("cert:a", producer(&n.to_string()))));
    let text = cluster
        .change(revoke("cert:a", VIEWER))
        .unwrap_err()
        .to_string();
    assert!(
        text.ends_with(r#"producer on prefix "5" and 3 more"#),
        "{text}"
    );
}

#[test]
fn the_last_usable_admin_stays() {
    let mut cluster = Cluster::new();
    let scoped = RoleGrant {
        role: Role::Admin,
        ..producer("lab")
    };
    cluster.prepare([
        create("token:a", "a", 100),
        create("token:b", "b", 10),
        grant("token:a", ADMIN),
        grant("token:a", VIEWER),
        grant("token:b", ADMIN),
        grant("cert:lab", scoped),
    ]);
    cluster.now = 10;
    for change in [revoke_token("token:a"), revoke("token:a", ADMIN)] {
        assert_eq!(
            cluster.change(change),
            Err(Refusal::LastAdmin("token:a".into()))
        );
    }
    cluster.prepare([
        revoke("token:a", VIEWER),
        grant("cert:c", ADMIN),
        revoke_token("token:a"),
    ]);
    let last = Refusal::LastAdmin("cert:c".into());
    assert_eq!(cluster.change(revoke("cert:c", ADMIN)), Err(last));
}

#[test]
fn an_expired_admin_can_be_removed_unless_it_is_the_only_admin() {
    let mut cluster = Cluster::new();
    cluster.prepare([recover("token:a", "a", 10), recover("token:b", "b", 10)]);
    cluster.now = 10;
    cluster.prepare([revoke_token("token:a")]);
    for change in [revoke_token("token:b"), revoke("token:b", ADMIN)] {
        assert_eq!(
            cluster.change(change),
            Err(Refusal::LastAdmin("token:b".into()))
        );
    }
}

#[test]
fn first_admins_are_stored_only_while_there_is_no_admin() {
    let mut cluster = Cluster::new();
    assert_eq!(cluster.change(first_admins(&[])), Ok(false));
    assert!(!cluster.access().has_admin());
    cluster.prepare([first_admins(&[
        ("token:admin", Some("a")),
        ("cert:admin", None),
    ])]);
    assert_eq!(cluster.access().token("token:admin").unwrap().expires, None);
    assert_eq!(
        [cluster.grants("token:admin"), cluster.grants("cert:admin")],
        [[ADMIN], [ADMIN]]
    );
    cluster.prepare([revoke_token("token:admin")]);
    let again = first_admins(&[("token:admin", Some("b")), ("cert:other", None)]);
    assert_eq!(cluster.change(again), Ok(false));
}

#[test]
fn a_recovery_takes_effect_once() {
    let mut cluster = Cluster::new();
    cluster.prepare([
        grant("cert:lost", ADMIN),
        recover("token:r", "first", 10),
        recover("token:r", "second", 10),
    ]);
    assert_eq!(
        (cluster.owner("first"), cluster.owner("second")),
        (None, Some("token:r"))
    );
    assert_eq!(cluster.grants("token:r"), [ADMIN]);
    assert_eq!(cluster.change(recover("token:r", "second", 20)), Ok(false));
    cluster.prepare([revoke_token("token:r")]);
    assert_eq!(cluster.change(recover("token:r", "second", 20)), Ok(false));
}

#[test]
fn a_certificate_is_denied_and_allowed_again() {
    let mut cluster = Cluster::new();
    for denied in [true, false] {
        assert_eq!(cluster.change(set_denied("1f", denied)), Ok(true));
        assert_eq!(cluster.change(set_denied("1f", denied)), Ok(false));
        assert_eq!(cluster.access().is_denied("1f"), denied);
    }
}

#[test]
fn rows_that_apply_cannot_have_written_are_damage() {
    let mut cluster = Cluster::new();
    cluster.prepare([create("token:a", "a", 10)]);
    let token = cluster.access().token("token:a").unwrap().clone();
    let grants = |grants| (Key::Grants("cert:b".into()), Row::Grants(grants));
    for (row, what) in [
        (
            (Key::Token("token:b".into()), Row::Token(token)),
            "the same secret",
        ),
        (grants(Vec::new()), "empty or out of order"),
        (grants(vec![ADMIN, VIEWER]), "empty or out of order"),
    ] {
        let mut rows = cluster.bench.store.rows.clone();
        rows.extend([row]);
        let error = State::load(rows.into_iter()).unwrap_err().to_string();
        assert!(error.contains(what), "{error}");
    }
}
