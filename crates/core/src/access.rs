//! Access control state: tokens, role grants and denied certificates.
//!
//! This data is part of the replicated state, so that a revocation reaches every node through the log. Apply only
//! stores the data. Nodes check each caller against a shared copy, so a call does not wait for the machine thread.

use crate::ids::WallTime;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

/// The prefix of a token's identity, which has the form `token:NAME`.
pub const TOKEN_PREFIX: &str = "token:";
/// The prefix of a client certificate's identity. The certificate's common name follows the prefix.
pub const CERTIFICATE_PREFIX: &str = "cert:";
/// The prefix of an OpenID Connect user's identity, which has the form `oidc:ISSUER#SUBJECT`.
pub const OIDC_PREFIX: &str = "oidc:";
/// The prefix of an OpenID Connect group, as in `group:NAME`. A group can have role grants like an identity.
pub const GROUP_PREFIX: &str = "group:";

/// A set of permissions that can be granted to an identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Role {
    /// May send messages and multipart orders.
    Producer,
    /// May process messages in stages.
    Worker,
    /// May receive deliveries.
    Consumer,
    /// May read status and history, but not message contents.
    Viewer,
    /// A viewer that may also read message contents.
    Reader,
    /// A viewer that may also configure interfaces and make decisions on messages, for example retry or skip them.
    Operator,
    /// Includes every other role, and may also administer the cluster.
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

    /// Returns true if this role includes every permission of `other`.
    #[must_use]
    pub fn includes(self, other: Self) -> bool {
        match self {
            Self::Admin => true,
            Self::Reader | Self::Operator => other == self || other == Self::Viewer,
            _ => other == self,
        }
    }

    /// Returns the role's name as used in commands and human-readable output.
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

/// A role together with the scope in which the role applies.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RoleGrant {
    /// The role.
    pub role: Role,
    /// The grant covers the interfaces whose names begin with this prefix. An empty prefix covers all interfaces and
    /// the cluster itself.
    pub prefix: String,
    /// The stage to which a worker's grant is limited, or the destination to which a consumer's grant is limited. Empty
    /// means no limit, and is the only value for other roles.
    pub part: String,
}

impl RoleGrant {
    /// Returns a grant of `role` on all interfaces and on the cluster itself.
    #[must_use]
    pub const fn everywhere(role: Role) -> Self {
        Self {
            role,
            prefix: String::new(),
            part: String::new(),
        }
    }

    /// Returns true if this grant allows acting as `role` on `interface`, in the stage or destination named `part`.
    ///
    /// An empty `part` asks about all stages or destinations. `interface` may also be a prefix, which asks about all
    /// interfaces under that prefix.
    #[must_use]
    pub fn allows(&self, role: Role, interface: &str, part: &str) -> bool {
        self.covers(role, interface) && (self.part.is_empty() || self.part == part)
    }

    /// Returns true if this grant allows acting as `role` on `interface` in at least one stage or destination.
    /// [`Self::allows`] also checks which one.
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
    // Prints only the first byte: enough to notice that replicas differ, but too little to verify a guessed secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TokenHash({:02x}..)", self.0[0])
    }
}

/// A bearer token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    /// The hash of the token's secret.
    pub hash: TokenHash,
    /// The time at which the token was created.
    pub created: WallTime,
    /// The time at which the token expires. `None` for the first admin's token, which comes from the configuration and
    /// never expires.
    pub expires: Option<WallTime>,
    /// True if the token is revoked. A revoked token is kept, so that its holder can be told why access is refused.
    pub revoked: bool,
}

impl Token {
    /// Returns true if the token has expired at `now`.
    #[must_use]
    pub fn has_expired(&self, now: WallTime) -> bool {
        self.expires.is_some_and(|expires| expires.0 <= now.0)
    }

    /// Returns true if the token is neither revoked nor expired at `now`.
    #[must_use]
    pub fn is_valid(&self, now: WallTime) -> bool {
        !self.revoked && !self.has_expired(now)
    }
}

/// The replicated access control state. Keys and values are reference-counted, so a clone does not allocate for each of
/// them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Access {
    /// All tokens, keyed by identity.
    pub(crate) tokens: BTreeMap<Arc<str>, Token>,
    /// Maps the hash of a token's secret to the token's identity.
    pub(crate) by_hash: BTreeMap<TokenHash, Arc<str>>,
    /// The role grants of each identity. Each list is sorted and never empty.
    pub(crate) grants: BTreeMap<Arc<str>, Arc<[RoleGrant]>>,
    /// The identities that are admins on all interfaces. Groups are excluded, because a group may have no members.
    pub(crate) admins: BTreeSet<Arc<str>>,
    /// The serial numbers of denied certificates, in lowercase hexadecimal without leading zeros.
    pub(crate) denied_serials: BTreeSet<Arc<str>>,
    /// The eviction candidates: the identity of each token without role grants, ordered by the time at which the token
    /// becomes invalid. That time is 0 for a revoked token.
    without_grants: BTreeSet<(WallTime, Arc<str>)>,
}

impl Access {
    /// Returns the identity and the token whose secret has this hash.
    #[must_use]
    pub fn token_with(&self, hash: &TokenHash) -> Option<(&Arc<str>, &Token)> {
        self.tokens.get_key_value(self.by_hash.get(hash)?)
    }

    /// The token of an identity.
    #[must_use]
    pub fn token(&self, identity: &str) -> Option<&Token> {
        self.tokens.get(identity)
    }

    /// Iterates over the tokens in order of identity, starting after the identity `after`.
    pub fn tokens_after(&self, after: &str) -> impl Iterator<Item = (&Arc<str>, &Token)> {
        self.tokens.range::<str, _>(range_after(after))
    }

    /// Returns the role grants of an identity, or `None` if there are none.
    #[must_use]
    pub fn grants_of(&self, identity: &str) -> Option<&Arc<[RoleGrant]>> {
        self.grants.get(identity)
    }

    /// Iterates over the role grants in order of identity, starting after the identity `after`.
    pub fn grants_after(
        &self,
        after: &str,
    ) -> impl Iterator<Item = (&Arc<str>, &Arc<[RoleGrant]>)> {
        self.grants.range::<str, _>(range_after(after))
    }

    /// Returns true if some identity is an admin on all interfaces. Once true, this stays true, although the admin's
    /// credentials may expire or be lost.
    #[must_use]
    pub fn has_admin(&self) -> bool {
        !self.admins.is_empty()
    }

    /// Returns true if certificates with this serial number are denied.
    #[must_use]
    pub fn is_denied(&self, serial: &str) -> bool {
        self.denied_serials.contains(serial)
    }

    /// Iterates over the serial numbers of the denied certificates.
    pub fn denied_serials(&self) -> impl Iterator<Item = &str> {
        self.denied_serials.iter().map(|serial| &**serial)
    }

    /// Returns the identity of a token that may be evicted to make room for a new token: one that has no role grants,
    /// and is revoked or has expired at `now`.
    pub(crate) fn evictable(&self, now: WallTime) -> Option<&Arc<str>> {
        let (invalid_from, identity) = self.without_grants.first()?;
        (*invalid_from <= now).then_some(identity)
    }

    /// Adds or replaces the token of an identity, or removes it if `token` is `None`. The caller must ensure that no
    /// other identity has a token with the same hash.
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

    /// Replaces the role grants of an identity with `grants`, which must be sorted.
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

    /// Runs `change`, which modifies the token or grants of `identity`, and then updates the `without_grants` index.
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

const fn range_after(after: &str) -> (std::ops::Bound<&str>, std::ops::Bound<&str>) {
    (std::ops::Bound::Excluded(after), std::ops::Bound::Unbounded)
}
