//! `ChangeAccess`: changes tokens, role grants and the list of denied certificates.
//!
//! Nodes keep a clone of the state's `Arc<Access>` and detect changes by comparing pointers. Each handler therefore
//! does all validation before its first mutation, so that a command which changes nothing keeps the same pointer.

use super::CommandContext;
use crate::access::{Access, Role, RoleGrant, TOKEN_PREFIX, Token, TokenHash};
use crate::command::{AccessChange, ChangeAccess};
use crate::ids::WallTime;
use crate::level::FeatureLevel;
use crate::limits::{DENIED_SERIALS_MAX, GRANTS_PER_IDENTITY_MAX, IDENTITIES_MAX, TOKENS_MAX};
use crate::mutation::{Key, Mutation, Row};
use crate::reply::{Refusal, Reply};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

const ADMIN: RoleGrant = RoleGrant::everywhere(Role::Admin);
/// Maximum number of role grants that an audit row or a refusal lists individually.
const GRANTS_NAMED_MAX: usize = 5;
/// The last second of the year 9999, in Unix milliseconds. RFC 3339 cannot represent later times.
const TIME_MS_MAX: u64 = 253_402_300_799_000;

impl CommandContext<'_> {
    pub(super) fn change_access(&mut self, command: ChangeAccess) -> Result<Reply, Refusal> {
        let feature = "changing tokens, roles or the audit retention";
        self.check_level(FeatureLevel::ACCESS_CONTROL, feature)?;
        let now = command.now;
        let changed = match command.change {
            AccessChange::CreateToken {
                identity,
                hash,
                expires,
            } => self.create_token(&identity, new_token(hash, now, Some(expires)))?,
            AccessChange::RevokeToken { identity } => self.revoke_token(&identity, now)?,
            AccessChange::Grant { identity, grant } => self.grant_role(&identity, grant)?,
            AccessChange::Revoke { identity, grant } => self.revoke_role(&identity, &grant, now)?,
            AccessChange::SetDenied { serial, denied } => self.set_denied(serial, denied)?,
            AccessChange::FirstAdmins { admins } => self.create_first_admins(&admins, now)?,
            AccessChange::Recover {
                identity,
                hash,
                expires,
            } => self.recover_admin(&identity, new_token(hash, now, Some(expires)))?,
            AccessChange::SetAuditRetention { days } => return self.set_audit_retention(days),
        };
        Ok(Reply::AccessChanged { changed })
    }

    fn create_token(&mut self, identity: &str, token: Token) -> Result<bool, Refusal> {
        let access = &self.state.access;
        let now = token.created;
        let old = access.token(identity);
        if old.is_some_and(|old| old.is_valid(now)) {
            return Err(Refusal::TokenExists(identity.to_owned()));
        }
        // This check includes the token that is being replaced: a revoked or expired secret must not become valid
        // again.
        if access.token_with(&token.hash).is_some() {
            return Err(Refusal::SecretInUse(identity.to_owned()));
        }
        if old.is_none() && access.tokens.len() >= TOKENS_MAX {
            let evicted = access.evictable(now).cloned().ok_or(Refusal::TokensFull)?;
            self.set_token(&evicted, None);
        }
        self.set_token(identity, Some(token));
        Ok(true)
    }

    fn revoke_token(&mut self, identity: &str, now: WallTime) -> Result<bool, Refusal> {
        let access = &self.state.access;
        let token = access.token(identity).cloned();
        let mut token = token.ok_or_else(|| Refusal::UnknownToken(identity.to_owned()))?;
        if token.revoked {
            return Ok(false);
        }
        check_admin_remains(access, identity, now)?;
        token.revoked = true;
        self.set_token(identity, Some(token));
        self.set_grants(identity, Vec::new());
        Ok(true)
    }

    fn grant_role(&mut self, identity: &str, grant: RoleGrant) -> Result<bool, Refusal> {
        let access = &self.state.access;
        check_token_identity(access, identity)?;
        let grants = grants_of(access, identity);
        if grants.contains(&grant) {
            return Ok(false);
        }
        if grants.len() >= GRANTS_PER_IDENTITY_MAX {
            return Err(Refusal::GrantsFull(identity.to_owned()));
        }
        if grants.is_empty() && access.grants.len() >= IDENTITIES_MAX {
            return Err(Refusal::IdentitiesFull);
        }
        self.add_grant(identity, grant);
        Ok(true)
    }

    fn revoke_role(
        &mut self,
        identity: &str,
        grant: &RoleGrant,
        now: WallTime,
    ) -> Result<bool, Refusal> {
        let access = &self.state.access;
        let grants = grants_of(access, identity);
        if !grants.contains(grant) {
            return Err(Refusal::UnknownGrant {
                identity: identity.into(),
                grant: grant.to_string().into(),
                actual: grants_text(grants).into(),
            });
        }
        if *grant == ADMIN {
            check_admin_remains(access, identity, now)?;
        }
        let others = grants.iter().filter(|other| *other != grant);
        self.set_grants(identity, others.cloned().collect());
        Ok(true)
    }

    fn set_denied(&mut self, serial: String, denied: bool) -> Result<bool, Refusal> {
        let access = &mut self.state.access;
        if access.is_denied(&serial) == denied {
            return Ok(false);
        }
        if denied && access.denied_serials.len() >= DENIED_SERIALS_MAX {
            return Err(Refusal::DeniedSerialsFull);
        }
        let serials = &mut Arc::make_mut(access).denied_serials;
        if denied {
            serials.insert(serial.as_str().into());
        } else {
            serials.remove(serial.as_str());
        };
        let row = denied.then_some(Row::DeniedSerial);
        self.write_row(Key::DeniedSerial(serial), row);
        Ok(true)
    }

    /// Creates the initial admins, each given as an identity with an optional token hash. Does nothing if the cluster
    /// already has an admin.
    ///
    /// The limits on tokens and identities do not apply, because a cluster must always be able to get an admin.
    fn create_first_admins(
        &mut self,
        admins: &[(String, Option<TokenHash>)],
        now: WallTime,
    ) -> Result<bool, Refusal> {
        let access = &self.state.access;
        if access.has_admin() {
            return Ok(false);
        }
        let mut owners = BTreeMap::new();
        for (identity, hash) in admins {
            let Some(hash) = hash else {
                check_token_identity(access, identity)?;
                continue;
            };
            let owner = access.token_with(hash).map(|(owner, _)| &**owner);
            let owner = owners.insert(hash, identity.as_str()).or(owner);
            if owner.is_some_and(|owner| owner != identity) {
                return Err(Refusal::SecretInUse(identity.clone()));
            }
        }
        for (identity, hash) in admins {
            if let Some(hash) = hash {
                self.set_token(identity, Some(new_token(*hash, now, None)));
            }
            self.add_grant(identity, ADMIN);
        }
        Ok(!admins.is_empty())
    }

    /// Restores admin access by giving `identity` a new token and the admin role. Even a valid token of that identity
    /// is replaced, because the secret of that token may be the one that was lost.
    fn recover_admin(&mut self, identity: &str, token: Token) -> Result<bool, Refusal> {
        match self.state.access.token_with(&token.hash) {
            Some((owner, _)) if **owner == *identity => Ok(false),
            Some(_) => Err(Refusal::SecretInUse(identity.to_owned())),
            None => {
                self.set_token(identity, Some(token));
                self.add_grant(identity, ADMIN);
                Ok(true)
            }
        }
    }

    fn add_grant(&mut self, identity: &str, grant: RoleGrant) {
        let mut grants = grants_of(&self.state.access, identity).to_vec();
        if let Err(at) = grants.binary_search(&grant) {
            grants.insert(at, grant);
            self.set_grants(identity, grants);
        }
    }

    fn set_token(&mut self, identity: &str, token: Option<Token>) {
        Arc::make_mut(&mut self.state.access).set_token(identity, token.clone());
        self.write_row(Key::Token(identity.to_owned()), token.map(Row::Token));
    }

    fn set_grants(&mut self, identity: &str, grants: Vec<RoleGrant>) {
        Arc::make_mut(&mut self.state.access).set_grants(identity, &grants);
        let row = (!grants.is_empty()).then_some(Row::Grants(grants));
        self.write_row(Key::Grants(identity.to_owned()), row);
    }

    pub(super) fn write_row(&mut self, key: Key, row: Option<Row>) {
        self.state.mutations.push(match row {
            Some(row) => Mutation::Put(key, row),
            None => Mutation::Delete(key),
        });
    }
}

const fn new_token(hash: TokenHash, created: WallTime, expires: Option<WallTime>) -> Token {
    Token {
        hash,
        created,
        expires,
        revoked: false,
    }
}

fn grants_of<'a>(access: &'a Access, identity: &str) -> &'a [RoleGrant] {
    access.grants_of(identity).map_or(&[], |grants| grants)
}

/// Refuses a token identity if the token does not exist or is revoked. An expired token is accepted, because it can be
/// renewed and keeps its role grants.
fn check_token_identity(access: &Access, identity: &str) -> Result<(), Refusal> {
    match access.token(identity) {
        Some(token) if token.revoked => Err(Refusal::TokenRevoked(identity.to_owned())),
        None if identity.starts_with(TOKEN_PREFIX) => {
            Err(Refusal::UnknownToken(identity.to_owned()))
        }
        _ => Ok(()),
    }
}

/// Refuses to remove `identity` as an admin if it is the last admin that can authenticate, or the last admin of all.
/// Without any admin, the initial admin from the configuration would become valid again.
fn check_admin_remains(access: &Access, identity: &str, now: WallTime) -> Result<(), Refusal> {
    if !access.admins.contains(identity) {
        return Ok(());
    }
    let is_usable = |admin: &str| access.token(admin).is_none_or(|token| token.is_valid(now));
    let needs_usable = is_usable(identity);
    let mut others = access.admins.iter().filter(|other| ***other != *identity);
    if others.any(|other| !needs_usable || is_usable(other)) {
        Ok(())
    } else {
        Err(Refusal::LastAdmin(identity.to_owned()))
    }
}

/// Returns the action name and the detail text for the audit row of a change that is about to be applied. Neither
/// contains a token hash.
pub(super) fn describe_access_change(
    access: &Access,
    command: &ChangeAccess,
) -> (&'static str, String) {
    match &command.change {
        AccessChange::CreateToken {
            identity, expires, ..
        } => {
            let mut detail = format!("{identity}, expires {}", expiry_text(*expires));
            if let Some(grants) = access.grants_of(identity) {
                detail += &format!(", keeps {}", grants_text(grants));
            }
            let evicts = access.token(identity).is_none() && access.tokens.len() >= TOKENS_MAX;
            if let Some(evicted) = access.evictable(command.now)
                && evicts
            {
                detail += &format!(", evicts {evicted}");
            }
            ("token-create", detail)
        }
        AccessChange::RevokeToken { identity } => {
            let grants = grants_text(grants_of(access, identity));
            ("token-revoke", format!("{identity}, which had {grants}"))
        }
        AccessChange::Grant { identity, grant } => ("grant", format!("{identity}: {grant}")),
        AccessChange::Revoke { identity, grant } => ("revoke", format!("{identity}: {grant}")),
        AccessChange::SetDenied { serial, denied } => {
            if *denied {
                ("certificate-deny", format!("serial {serial}"))
            } else {
                ("certificate-allow", format!("serial {serial}"))
            }
        }
        AccessChange::FirstAdmins { admins } => {
            let identities: Vec<_> = admins.iter().map(|(admin, _)| admin.as_str()).collect();
            ("first-admin", format!("{}: {ADMIN}", identities.join(", ")))
        }
        AccessChange::Recover {
            identity, expires, ..
        } => {
            let detail = format!("{identity}: {ADMIN}, expires {}", expiry_text(*expires));
            ("recover", detail)
        }
        AccessChange::SetAuditRetention { days } => ("audit-retention", format!("{days} days")),
    }
}

fn grants_text(grants: &[RoleGrant]) -> String {
    let named = grants.iter().take(GRANTS_NAMED_MAX);
    let named = named.map(RoleGrant::to_string).collect::<Vec<_>>();
    match grants.len() - named.len() {
        _ if named.is_empty() => "no grants".to_owned(),
        0 => named.join("; "),
        more => format!("{} and {more} more", named.join("; ")),
    }
}

/// Formats a time as RFC 3339 in whole seconds. The text goes into replicated audit rows, so the format must not
/// change.
fn expiry_text(time: WallTime) -> String {
    let since_epoch = Duration::from_millis(time.0.min(TIME_MS_MAX));
    humantime::format_rfc3339_seconds(UNIX_EPOCH + since_epoch).to_string()
}
