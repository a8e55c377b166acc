//! Random changes against a naive model, which makes each change on a copy and then checks the result.

use super::*;
use ordo_core::access::Token;
use proptest::prelude::*;
use proptest::sample::select;
use std::collections::{BTreeMap, BTreeSet};

const TOKENS: &[&str] = &["token:a", "token:b", "token:c"];
const IDENTITIES: &[&str] = &["cert:a", "token:a", "token:b", "token:c"];

#[derive(Clone, Debug, Default, PartialEq)]
struct Model {
    tokens: BTreeMap<String, Token>,
    grants: BTreeSet<(String, RoleGrant)>,
    denied: BTreeSet<String>,
}

impl Model {
    fn of(access: &Access) -> Self {
        let tokens = access.tokens_after("").map(|(identity, token)| {
            assert_eq!(access.token_with(&token.hash), Some((identity, token)));
            (identity.to_string(), token.clone())
        });
        let grants = access.grants_after("").flat_map(|(identity, grants)| {
            grants
                .iter()
                .map(|grant| (identity.to_string(), grant.clone()))
        });
        Self {
            tokens: tokens.collect(),
            grants: grants.collect(),
            denied: access.denied_serials().map(str::to_owned).collect(),
        }
    }

    fn is_usable(&self, identity: &str, now: WallTime) -> bool {
        let is_valid = |token: &Token| !token.revoked && token.expires.is_none_or(|at| now < at);
        identity.starts_with("cert:") || self.tokens.get(identity).is_some_and(is_valid)
    }

    /// Whether there is an admin, and whether there is a usable one.
    fn admins(&self, now: WallTime) -> [bool; 2] {
        let admins = || self.grants.iter().filter(|(_, grant)| *grant == ADMIN);
        [
            admins().count() > 0,
            admins().any(|(admin, _)| self.is_usable(admin, now)),
        ]
    }

    /// The model after a change; `None` if it is refused.
    fn after(&self, change: AccessChange, now: WallTime) -> Option<Self> {
        let mut next = self.clone();
        let token = |hash, expires| Token {
            hash,
            created: now,
            expires,
            revoked: false,
        };
        match change {
            AccessChange::CreateToken {
                identity,
                hash,
                expires,
            } => {
                if self.is_usable(&identity, now) || self.tokens.values().any(|it| it.hash == hash)
                {
                    return None;
                }
                next.tokens.insert(identity, token(hash, Some(expires)));
            }
            AccessChange::RevokeToken { identity } => {
                next.tokens.get_mut(&identity)?.revoked = true;
                next.grants.retain(|(of, _)| *of != identity);
            }
            AccessChange::Grant { identity, grant } => {
                next.grants.insert((identity, grant));
            }
            AccessChange::Revoke { identity, grant } => {
                next.grants.take(&(identity, grant))?;
            }
            AccessChange::SetDenied { serial, denied } => {
                next.denied.remove(&serial);
                next.denied.extend(denied.then_some(serial));
            }
            AccessChange::FirstAdmins { admins } => {
                if !self.admins(now)[0] {
                    for (identity, hash) in admins {
                        next.tokens
                            .extend(hash.map(|hash| (identity.clone(), token(hash, None))));
                        next.grants.insert((identity, ADMIN));
                    }
                }
            }
            AccessChange::Recover {
                identity,
                hash,
                expires,
            } => {
                if self
                    .tokens
                    .get(&identity)
                    .is_none_or(|old| old.hash != hash)
                {
                    next.tokens
                        .insert(identity.clone(), token(hash, Some(expires)));
                    next.grants.insert((identity, ADMIN));
                }
            }
            AccessChange::SetAuditRetention { .. } => unreachable!("it is not generated"),
        }
        let hashes: BTreeSet<_> = next.tokens.values().map(|token| token.hash).collect();
        let has_holder = |(identity, _): &(String, RoleGrant)| {
            identity.starts_with("cert:") || next.tokens.get(identity).is_some_and(|it| !it.revoked)
        };
        let mut admins = self.admins(now).into_iter().zip(next.admins(now));
        let is_sound = hashes.len() == next.tokens.len()
            && next.grants.iter().all(has_holder)
            && admins.all(|(before, after)| after || !before);
        is_sound.then_some(next)
    }
}

/// A change, whose `expires` is still a lifetime.
fn change() -> impl Strategy<Value = AccessChange> {
    let token = || (select(TOKENS), "[a-h]", 1..20u64);
    let role = || (select(IDENTITIES), select(vec![ADMIN, VIEWER]));
    prop_oneof![
        4 => token().prop_map(|(identity, secret, lifetime)| create(identity, &secret, lifetime)),
        1 => token().prop_map(|(identity, secret, lifetime)| recover(identity, &secret, lifetime)),
        1 => token().prop_map(|(identity, secret, _)| first_admins(&[(identity, Some(&secret))])),
        1 => select(IDENTITIES).prop_map(|identity| first_admins(&[(identity, None)])),
        3 => select(TOKENS).prop_map(revoke_token),
        5 => role().prop_map(|(identity, role)| grant(identity, role)),
        5 => role().prop_map(|(identity, role)| revoke(identity, role)),
        1 => ("[12]", any::<bool>()).prop_map(|(serial, denied)| set_denied(&serial, denied)),
    ]
}

proptest! {
    #[test]
    fn access_changes_as_in_the_naive_model(steps in prop::collection::vec((0..4u64, change()), 1..60)) {
        let mut cluster = Cluster::new();
let mut model = Model::default();
        for (passed_ms, mut change) in steps {
            cluster.now += passed_ms;
            if let AccessChange::CreateToken { expires, .. } | AccessChange::Recover { expires, .. } = &mut change {
                expires.0 += cluster.now;
            }
            let now = WallTime(cluster.now);
            let next = model.after(change.clone(), now);
            prop_assert_eq!(cluster.change(change).ok(), next.as_ref().map(|next| *next != model));
            model = next.unwrap_or(model);
            prop_assert_eq!(&Model::of(cluster.access()), &model);
            prop_assert_eq!(cluster.access().has_admin(), model.admins(now)[0]);
        }
    }
}
