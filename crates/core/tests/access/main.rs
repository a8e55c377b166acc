//! Tokens, grants, denied certificates and the retention of audit rows.
#![allow(clippy::unwrap_used, reason = "a test may stop at the first surprise")]

mod audit;
mod limits;
mod model;
mod rules;

use ordo_core::access::{Access, Role, RoleGrant, TokenHash};
use ordo_core::{
    AccessChange, ChangeAccess, ClusterTime, Command, Entry, FeatureLevel, Operate, RaiseLevel,
    Refusal, Reply, WallTime,
};
use ordo_test_support::state_machine::bench::{Bench, ReplicaAction};
use std::sync::Arc;

const ADMIN: RoleGrant = RoleGrant::everywhere(Role::Admin);
const VIEWER: RoleGrant = RoleGrant::everywhere(Role::Viewer);
const RAISE: Command = Command::RaiseLevel(RaiseLevel {
    level: FeatureLevel::V3,
});

/// A state and a second replica that restarts from its rows after every entry.
#[derive(Default)]
struct Cluster {
    bench: Bench,
    /// Cluster time and wall time.
    now: u64,
}

impl Cluster {
    fn new() -> Self {
        let mut cluster = Self::default();
        cluster.apply(RAISE);
        cluster
    }

    fn access(&self) -> &Arc<Access> {
        self.bench.state.access()
    }

    fn entry(&self, commands: Vec<Command>) -> Entry {
        Entry {
            cluster_time: ClusterTime(self.now),
            wall_time: WallTime(self.now),
            position: self.bench.next_position(),
            commands,
            level: self.bench.state.level(),
        }
    }

    fn command(&self, change: AccessChange) -> Command {
        let now = WallTime(self.now);
        Command::ChangeAccess(ChangeAccess { now, change })
    }

    fn apply(&mut self, command: Command) -> Reply {
        let entry = self.entry(vec![command]);
        self.bench.apply(&entry, ReplicaAction::Restarts).remove(0)
    }

    fn operate(&mut self, change: AccessChange) -> Reply {
        self.apply(Command::Operate(Operate {
            actor: "cert:alice".to_owned(),
            why: String::new(),
            command: Box::new(self.command(change)),
        }))
    }

    /// Also checks that there is a new pointer and an audit row if and only if something changed.
    fn change(&mut self, change: AccessChange) -> Result<bool, Refusal> {
        let before = Arc::clone(self.access());
        let rows = self.bench.state.audit().last;
        let result = result_of(self.operate(change));
        let changed = result == Ok(true);
        assert_eq!(!Arc::ptr_eq(&before, self.access()), changed);
        assert_eq!(before != *self.access(), changed);
        assert_eq!(self.bench.state.audit().last, rows + u64::from(changed));
        result
    }

    /// Makes changes that must all change something.
    fn prepare(&mut self, changes: impl IntoIterator<Item = AccessChange>) {
        for change in changes {
            assert_eq!(self.change(change.clone()), Ok(true), "{change:?}");
        }
    }

    fn grants(&self, identity: &str) -> Vec<RoleGrant> {
        let grants = self.access().grants_of(identity);
        grants.map_or_else(Vec::new, |grants| grants.to_vec())
    }

    /// The identity that has this secret.
    fn owner(&self, secret: &str) -> Option<&str> {
        let token = self.access().token_with(&hash(secret));
        token.map(|(identity, _)| &**identity)
    }
}

fn result_of(reply: Reply) -> Result<bool, Refusal> {
    match reply {
        Reply::AccessChanged { changed } => Ok(changed),
        Reply::Refused(refusal) => Err(refusal),
        other => panic!("{other:?}"),
    }
}

fn hash(secret: &str) -> TokenHash {
    TokenHash::of(secret.as_bytes())
}

fn producer(prefix: &str) -> RoleGrant {
    RoleGrant {
        prefix: prefix.to_owned(),
        ..RoleGrant::everywhere(Role::Producer)
    }
}

fn create(identity: &str, secret: &str, expires: u64) -> AccessChange {
    AccessChange::CreateToken {
        identity: identity.to_owned(),
        hash: hash(secret),
        expires: WallTime(expires),
    }
}

fn recover(identity: &str, secret: &str, expires: u64) -> AccessChange {
    AccessChange::Recover {
        identity: identity.to_owned(),
        hash: hash(secret),
        expires: WallTime(expires),
    }
}

fn revoke_token(identity: &str) -> AccessChange {
    let identity = identity.to_owned();
    AccessChange::RevokeToken { identity }
}

fn grant(identity: &str, grant: RoleGrant) -> AccessChange {
    let identity = identity.to_owned();
    AccessChange::Grant { identity, grant }
}

fn revoke(identity: &str, grant: RoleGrant) -> AccessChange {
    let identity = identity.to_owned();
    AccessChange::Revoke { identity, grant }
}

fn set_denied(serial: &str, denied: bool) -> AccessChange {
    let serial = serial.to_owned();
    AccessChange::SetDenied { serial, denied }
}

fn first_admins(admins: &[(&str, Option<&str>)]) -> AccessChange {
    let admins = admins.iter();
    let admins = admins.map(|(identity, secret)| ((*identity).to_owned(), secret.map(hash)));
    AccessChange::FirstAdmins {
        admins: admins.collect(),
    }
}
