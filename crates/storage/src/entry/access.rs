//! Converts the `ChangeAccess` command to and from protobuf. Requests are validated before they are proposed, and not
//! again here: a log entry must stay readable when the validation rules change.

use super::DecodeError;
use bytes::Bytes;
use ordo_core::access::{RoleGrant, TokenHash};
use ordo_core::{AccessChange, ChangeAccess, WallTime};
use ordo_wire::access::{role_of, role_to_proto};
use ordo_wire::internal::v1 as proto;
use proto::change_access::Change;

pub(super) fn to_proto(command: &ChangeAccess) -> proto::ChangeAccess {
    let token = |identity: &String, hash: &TokenHash, expires: &WallTime| proto::NewToken {
        identity: identity.clone(),
        hash: hash_to_proto(hash),
        expires_at_ms: expires.0,
    };
    let role = |identity: &String, grant: &RoleGrant| proto::AccessGrant {
        identity: identity.clone(),
        role: role_to_proto(grant.role).into(),
        prefix: grant.prefix.clone(),
        part: grant.part.clone(),
    };
    let admin = |(identity, hash): &(String, Option<TokenHash>)| proto::FirstAdmin {
        identity: identity.clone(),
        hash: hash.as_ref().map(hash_to_proto),
    };
    let change = match &command.change {
        AccessChange::CreateToken {
            identity,
            hash,
            expires,
        } => Change::CreateToken(token(identity, hash, expires)),
        AccessChange::RevokeToken { identity } => Change::RevokeToken(identity.clone()),
        AccessChange::Grant { identity, grant } => Change::Grant(role(identity, grant)),
        AccessChange::Revoke { identity, grant } => Change::Revoke(role(identity, grant)),
        AccessChange::SetDenied { serial, denied } => {
            if *denied {
                Change::DenySerial(serial.clone())
            } else {
                Change::AllowSerial(serial.clone())
            }
        }
        AccessChange::FirstAdmins { admins } => Change::FirstAdmins(proto::FirstAdmins {
            admins: admins.iter().map(admin).collect(),
        }),
        AccessChange::Recover {
            identity,
            hash,
            expires,
        } => Change::Recover(token(identity, hash, expires)),
        AccessChange::SetAuditRetention { days } => Change::AuditRetentionDays(*days),
    };
    proto::ChangeAccess {
        now_ms: command.now.0,
        change: Some(change),
    }
}

pub(super) fn from_proto(command: proto::ChangeAccess) -> Result<ChangeAccess, DecodeError> {
    let change = match command.change.ok_or(DecodeError::Field("change"))? {
        Change::CreateToken(token) => AccessChange::CreateToken {
            identity: token.identity,
            hash: hash_from_proto(&token.hash)?,
            expires: WallTime(token.expires_at_ms),
        },
        Change::RevokeToken(identity) => AccessChange::RevokeToken { identity },
        Change::Grant(grant) => {
            let (identity, grant) = grant_from_proto(grant)?;
            AccessChange::Grant { identity, grant }
        }
        Change::Revoke(grant) => {
            let (identity, grant) = grant_from_proto(grant)?;
            AccessChange::Revoke { identity, grant }
        }
        Change::DenySerial(serial) => AccessChange::SetDenied {
            serial,
            denied: true,
        },
        Change::AllowSerial(serial) => AccessChange::SetDenied {
            serial,
            denied: false,
        },
        Change::FirstAdmins(first) => {
            let admins = first.admins.into_iter().map(admin_from_proto);
            AccessChange::FirstAdmins {
                admins: admins.collect::<Result<_, _>>()?,
            }
        }
        Change::Recover(token) => AccessChange::Recover {
            identity: token.identity,
            hash: hash_from_proto(&token.hash)?,
            expires: WallTime(token.expires_at_ms),
        },
        Change::AuditRetentionDays(days) => AccessChange::SetAuditRetention { days },
    };
    Ok(ChangeAccess {
        now: WallTime(command.now_ms),
        change,
    })
}

fn grant_from_proto(from: proto::AccessGrant) -> Result<(String, RoleGrant), DecodeError> {
    let grant = RoleGrant {
        role: role_of(from.role).map_err(|_| DecodeError::Field("role"))?,
        prefix: from.prefix,
        part: from.part,
    };
    Ok((from.identity, grant))
}

fn admin_from_proto(admin: proto::FirstAdmin) -> Result<(String, Option<TokenHash>), DecodeError> {
    let hash = admin.hash.as_deref().map(hash_from_proto).transpose()?;
    Ok((admin.identity, hash))
}

fn hash_to_proto(hash: &TokenHash) -> Bytes {
    Bytes::copy_from_slice(&hash.0)
}

fn hash_from_proto(bytes: &[u8]) -> Result<TokenHash, DecodeError> {
    let bytes = bytes.try_into();
    bytes.map(TokenHash).map_err(|_| DecodeError::Field("hash"))
}
