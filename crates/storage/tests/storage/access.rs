//! Tokens, grants, denied certificates and the audit retention are part of the stored state.

use crate::state_snapshot::{build, transfer};
use crate::state_support::{Running, log_id};
use ordo_core::access::{Access, Role, RoleGrant, TokenHash};
use ordo_core::{
    AccessChange, AuditChain, ChangeAccess, ClusterTime, Command, Entry, FeatureLevel, Operate,
    RaiseLevel, RunPosition, WallTime,
};
use ordo_storage::EntryPayload;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The entries of a cluster that is raised to level 3, and then changed.
fn entries(changes: Vec<AccessChange>) -> Vec<ordo_storage::Entry> {
    let now = WallTime(1);
    let level = FeatureLevel::V3;
    let changes = changes.into_iter().map(|change| {
        Command::Operate(Operate {
            actor: "cert:alice".to_owned(),
            why: String::new(),
            command: Box::new(Command::ChangeAccess(ChangeAccess { now, change })),
        })
    });
    let commands = [Command::RaiseLevel(RaiseLevel { level })]
        .into_iter()
        .chain(changes);
    let entries = (1..).zip(commands).map(|(n, command)| {
        let entry = Entry {
            cluster_time: ClusterTime(n),
            wall_time: now,
            position: RunPosition { term: 1, run: 1, n },
            commands: vec![command],
            level,
        };
        ordo_storage::Entry {
            log_id: log_id(n),
            payload: EntryPayload::Normal(ordo_storage::entry::encode(&entry).into()),
        }
    });
    entries.collect()
}

fn changes(secret: &[u8]) -> Vec<AccessChange> {
    let set_denied = |serial: &str, denied| AccessChange::SetDenied {
        serial: serial.to_owned(),
        denied,
    };
    vec![
        AccessChange::CreateToken {
            identity: "token:lab".to_owned(),
            hash: TokenHash::of(secret),
            expires: WallTime(9),
        },
        AccessChange::Grant {
            identity: "token:lab".to_owned(),
            grant: RoleGrant::everywhere(Role::Admin),
        },
        set_denied("1f", true),
        set_denied("2f", true),
        set_denied("1f", false),
        AccessChange::SetAuditRetention { days: 3_660 },
    ]
}

async fn contents(running: &Running<()>) -> (Arc<Access>, AuditChain, u128) {
    let query = running
        .handle
        .query(|view| (Arc::clone(view.state.access()), view.state.audit().clone()));
    let (access, chain) = query.await.unwrap();
    (access, chain, running.hash().await)
}

#[tokio::test]
async fn access_survives_a_restart_and_reaches_another_node_by_a_snapshot() {
    let directories = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let mut here = Running::open(directories[0].path()).unwrap();
    here.apply(entries(changes(b"a"))).await.unwrap();
    let expected = contents(&here).await;
    let (access, chain, _) = &expected;
    assert!(access.has_admin() && access.token_with(&TokenHash::of(b"a")).is_some());
    assert!(access.denied_serials().eq(["2f"]));
    assert_eq!((chain.last, chain.retention_days()), (6, 3_660));
    here.stop().await;

    let mut here = Running::open(directories[0].path()).unwrap();
    assert_eq!(contents(&here).await, expected);
    let mut there = Running::open(directories[1].path()).unwrap();
    let snapshot = build(&mut here).await;
    transfer(&snapshot, &mut there).await;
    assert_eq!(contents(&there).await, expected);
    here.stop().await;
    there.stop().await;
}

#[tokio::test]
async fn replicas_that_differ_only_in_a_secret_have_different_state_hashes() {
    let mut hashes = BTreeSet::new();
    for secret in [b"a", b"a", b"b"] {
        let directory = tempfile::tempdir().unwrap();
        let mut running = Running::open(directory.path()).unwrap();
        running.apply(entries(changes(secret))).await.unwrap();
        hashes.insert(running.hash().await);
        running.stop().await;
    }
    assert_eq!(hashes.len(), 2);
}
