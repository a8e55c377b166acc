//! Tokens, grants of roles and denied certificates.
//!
//! They are part of the replicated state, so that a revocation reaches every node through the log. Apply only stores
//! them. Nodes check each caller against a shared copy, so a call does not wait for the machine thread.

use crate::ids::WallTime;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

/// What the identity of a token begins with, before its name.
pub const TOKEN_PREFIX: &str = "token:";
/// What the identity of a client certificate begins with, before its common name.
pub const CERTIFICATE_PREFIX: &str = "cert:";
/// What the identity of an OpenID Connect token's holder begins with, before `ISSUER#SUBJECT`.
pub const OIDC_PREFIX: &str = "oidc:";
/// What a group of such holders begins with, before its name. It has grants like an identity.
pub const GROUP_PREFIX: &str = "group:";

/// What an identity may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Role {
    /// Sends messages and orders.
    Producer,
    /// Processes messages in stages.
    Worker,
    /// Receives deliveries.
    Consumer,
    /// Sees status and history, but no contents.
    Viewer,
    /// A viewer that also sees contents.
    Reader,
    /// A viewer that also configures interfaces and decides about messages.
    Operator,
    /// Every other role, and administration.
    Admin,
}

impl Role {
    /// All roles.
    pub const ALL: [Self; 7] = [
        Self::Producer,
        Self::Worker,
        Self::Consumer,
        Self::Viewer,
        Self::Reader,
        Self::Operator,
        Self::Admin,
    ];

    /// Returns true if this role may do all that `other` may.
    #[must_use]
    pub fn includes(self, other: Self) -> bool {
        match self {
            Self::Admin => true,
            Self::Reader | Self::Operator => other == self || other == Self::Viewer,
            _ => other == self,
        }
    }

    /// Its name in commands and texts.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Producer => "producer",
            Self::Worker => "worker",
            Self::Consumer => "consumer",
            Self::Viewer => "viewer",
            Self::Reader => "reader",
            Self::Operator => "operator",
            Self::Admin => "admin",
        }
    }
}

/// A role on some interfaces.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RoleGrant {
    /// The role.
    pub role: Role,
    /// The interfaces whose names begin with this; empty for all of them and the cluster itself.
    pub prefix: String,
    /// A worker's stage or a consumer's destination; empty for all, and for the other roles.
    pub part: String,
}

impl RoleGrant {
    /// The role on all interfaces and the cluster itself.
    #[must_use]
    pub const fn everywhere(role: Role) -> Self {
        Self {
            role,
            prefix: String::new(),
            part: String::new(),
        }
    }

    /// Returns true if it allows `role` on `interface` in the stage or at the destination `part`. An empty name asks for
    /// all of them, and `interface` may also be a prefix, which asks for all interfaces that begin with it.
    #[must_use]
    pub fn allows(&self, role: Role, interface: &str, part: &str) -> bool {
        self.covers(role, interface) && (self.part.is_empty() || self.part == part)
    }

    /// Like [`Self::allows`], for at least one stage or destination.
    #[must_use]
    pub fn covers(&self, role: Role, interface: &str) -> bool {
        self.role.includes(role) && interface.starts_with(&self.prefix)
    }
}

impl fmt::Display for RoleGrant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.prefix.as_str() {
            "" => write!(f, "{} on all interfaces", self.role.name())?,
            prefix => write!(f, "{} on prefix {prefix:?}", self.role.name())?,
        }
        match (self.part.as_str(), self.role) {
            ("", _) => Ok(()),
            (part, Role::Worker) => write!(f, ", stage {part:?}"),
            (part, _) => write!(f, ", destination {part:?}"),
        }
    }
}

/// SHA-256 of a token's secret. Secrets are random, so a fast hash without a salt is enough.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TokenHash(pub [u8; 32]);

impl TokenHash {
    /// Hashes a secret.
    #[must_use]
    pub fn of(secret: &[u8]) -> Self {
        Self(Sha256::digest(secret).into())
    }
}

impl fmt::Debug for TokenHash {
    // Enough to tell replicas apart, and too little to check guesses against.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TokenHash({:02x}..)", self.0[0])
    }
}

/// A bearer token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    /// Hash of its secret.
    pub hash: TokenHash,
    /// Time of its creation.
    pub created: WallTime,
    /// Time from which it is invalid; `None` for the first admin's token from the configuration.
    pub expires: Option<WallTime>,
    /// A revoked token is kept, so that its holder learns why it is refused.
    pub revoked: bool,
}

impl Token {
    /// Returns true if it has expired at `now`.
    #[must_use]
    pub fn has_expired(&self, now: WallTime) -> bool {
        self.expires.is_some_and(|expires| expires.0 <= now.0)
    }

    /// Returns true if it is neither revoked nor expired at `now`.
    #[must_use]
    pub fn is_valid(&self, now: WallTime) -> bool {
        !self.revoked && !self.has_expired(now)
    }
}

/// Everything that is replicated about access. Keys and values are shared, so a copy costs no allocation for each.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Access {
    /// By identity.
    pub(crate) tokens: BTreeMap<Arc<str>, Token>,
    /// The identity of each token.
    pub(crate) by_hash: BTreeMap<TokenHash, Arc<str>>,
    /// By identity; sorted, and never empty.
    pub(crate) grants: BTreeMap<Arc<str>, Arc<[RoleGrant]>>,
    /// The identities that are admins on all interfaces. No group is among them, because it may have no members.
    pub(crate) admins: BTreeSet<Arc<str>>,
    /// Serial numbers of certificates, in lowercase hexadecimal without leading zeros.
    pub(crate) denied_serials: BTreeSet<Arc<str>>,
    /// The tokens without grants, by the time from which they are invalid; 0 for revoked ones.
    without_grants: BTreeSet<(WallTime, Arc<str>)>,
}

impl Access {
    /// The token with this hash, and its identity.
    #[must_use]
    pub fn token_with(&self, hash: &TokenHash) -> Option<(&Arc<str>, &Token)> {
        self.tokens.get_key_value(self.by_hash.get(hash)?)
    }

    /// The token of an identity.
    #[must_use]
    pub fn token(&self, identity: &str) -> Option<&Token> {
        self.tokens.get(identity)
    }

    /// Tokens in order, from the first identity after `after`.
    pub fn tokens_after(&self, after: &str) -> impl Iterator<Item = (&Arc<str>, &Token)> {
        self.tokens.range::<str, _>(following(after))
    }

    /// The grants of an identity.
    #[must_use]
    pub fn grants_of(&self, identity: &str) -> Option<&Arc<[RoleGrant]>> {
        self.grants.get(identity)
    }

    /// Grants in order, from the first identity after `after`.
    pub fn grants_after(
        &self,
        after: &str,
    ) -> impl Iterator<Item = (&Arc<str>, &Arc<[RoleGrant]>)> {
        self.grants.range::<str, _>(following(after))
    }

    /// Returns true once there is an admin on all interfaces. From then on there always is one, though its credentials
    /// may expire or be lost.
    #[must_use]
    pub fn has_admin(&self) -> bool {
        !self.admins.is_empty()
    }

    /// Returns true if certificates with this serial number are denied.
    #[must_use]
    pub fn is_denied(&self, serial: &str) -> bool {
        self.denied_serials.contains(serial)
    }

    /// The serial numbers that are denied.
    pub fn denied_serials(&self) -> impl Iterator<Item = &str> {
        self.denied_serials.iter().map(|serial| &**serial)
    }

    /// The identity of a token that has no grants and is revoked or has expired at `now`.
    pub(crate) fn evictable(&self, now: WallTime) -> Option<&Arc<str>> {
        let (invalid_from, identity) = self.without_grants.first()?;
        (*invalid_from <= now).then_some(identity)
    }

    /// Adds, replaces or removes the token of an identity. No other identity may have its hash.
    pub(crate) fn set_token(&mut self, identity: &str, token: Option<Token>) {
        self.change(identity, |access| {
            if let Some(old) = access.tokens.remove(identity) {
                access.by_hash.remove(&old.hash);
            }
            if let Some(token) = token {
                let identity = Arc::<str>::from(identity);
                access.by_hash.insert(token.hash, Arc::clone(&identity));
                access.tokens.insert(identity, token);
            }
        });
    }

    /// Replaces the grants of an identity by these, which must be sorted.
    pub(crate) fn set_grants(&mut self, identity: &str, grants: &[RoleGrant]) {
        self.change(identity, |access| {
            let is_admin = grants.contains(&RoleGrant::everywhere(Role::Admin));
            if is_admin && !identity.starts_with(GROUP_PREFIX) {
                access.admins.insert(identity.into());
            } else {
                access.admins.remove(identity);
            };
            if grants.is_empty() {
                access.grants.remove(identity);
            } else {
                access.grants.insert(identity.into(), grants.into());
            };
        });
    }

    /// Changes an identity's token or grants, and keeps `without_grants` in step.
    fn change(&mut self, identity: &str, change: impl FnOnce(&mut Self)) {
        if let Some(before) = self.entry_without_grants(identity) {
            self.without_grants.remove(&before);
        }
        change(self);
        let after = self.entry_without_grants(identity);
        self.without_grants.extend(after);
    }

    fn entry_without_grants(&self, identity: &str) -> Option<(WallTime, Arc<str>)> {
        let (identity, token) = self.tokens.get_key_value(identity)?;
        let invalid_from = token.revoked.then_some(WallTime(0)).or(token.expires)?;
        (!self.grants.contains_key(identity)).then(|| (invalid_from, Arc::clone(identity)))
    }
}

const fn following(after: &str) -> (std::ops::Bound<&str>, std::ops::Bound<&str>) {
    (std::ops::Bound::Excluded(after), std::ops::Bound::Unbounded)
}
