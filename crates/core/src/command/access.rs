//! Commands that change tokens, grants and the audit trail's retention. All belong to feature level 3.
//!
//! The commands carry only the hash of a token, so no secret is written to the log.

use crate::access::{RoleGrant, TokenHash};
use crate::ids::WallTime;

/// A command that makes one change to the access control state.
#[derive(Clone, Debug)]
pub struct ChangeAccess {
    /// The proposer's wall-clock time. Apply cannot read a clock, so it uses this time to decide which tokens have
    /// expired.
    pub now: WallTime,
    /// The change.
    pub change: AccessChange,
}

/// The operation of a [`ChangeAccess`] command. Identities include their prefix, as in `token:NAME` or `cert:NAME`.
#[derive(Clone, Debug)]
#[allow(missing_docs, reason = "the fields are explained with their variants")]
pub enum AccessChange {
    /// Adds a token, or replaces an expired or revoked one of that identity.
    CreateToken {
        identity: String,
        hash: TokenHash,
        expires: WallTime,
    },
    /// Marks a token as revoked, and removes its grants.
    RevokeToken { identity: String },
    /// Adds a role grant to an identity.
    Grant { identity: String, grant: RoleGrant },
    /// Removes the identity's role grant that equals `grant` exactly.
    Revoke { identity: String, grant: RoleGrant },
    /// Denies certificates with this serial number, or allows them again.
    SetDenied { serial: String, denied: bool },
    /// Makes the listed identities admins, unless the cluster already has an admin. An identity that comes with a hash
    /// is also created as a token that never expires.
    FirstAdmins {
        admins: Vec<(String, Option<TokenHash>)>,
    },
    /// Recovers from an admin lockout: adds a token that is an admin on all interfaces, ignoring the limits on tokens
    /// and grants. The token replaces any other token of the identity. Repeating the command changes nothing, even
    /// after the token was revoked.
    Recover {
        identity: String,
        hash: TokenHash,
        expires: WallTime,
    },
    /// Sets the time for which audit rows are kept.
    SetAuditRetention { days: u32 },
}
