//! Validates the identities, roles and role grants in requests, and converts roles, grants and tokens to and from
//! protobuf.

use crate::status::Failure;
use crate::v1;
use ordo_core::access::{
    CERTIFICATE_PREFIX, GROUP_PREFIX, OIDC_PREFIX, Role, RoleGrant, TOKEN_PREFIX, Token,
};
use ordo_core::limits::{
    IDENTITY_BYTES_MAX, INTERFACE_NAME_BYTES_MAX, NAME_BYTES_MAX, TOKEN_NAME_BYTES_MAX,
};
use ordo_core::{WallTime, validate_name};

/// Parses a request's `role` field.
///
/// # Errors
/// If the role is unspecified or unknown.
pub fn role_of(number: i32) -> Result<Role, Failure> {
    let mut roles = Role::ALL.into_iter();
    let role = roles.find(|role| i32::from(role_to_proto(*role)) == number);
    role.ok_or_else(|| {
        let allowed = Role::ALL.map(Role::name).join(", ");
        let value = match number {
            0 => "not set".to_owned(),
            number => number.to_string(),
        };
        invalid("role", &format!("is {value}"), &allowed)
    })
}

/// Converts a role to protobuf.
#[must_use]
pub const fn role_to_proto(role: Role) -> v1::Role {
    match role {
        Role::Producer => v1::Role::Producer,
        Role::Worker => v1::Role::Worker,
        Role::Consumer => v1::Role::Consumer,
        Role::Viewer => v1::Role::Viewer,
        Role::Reader => v1::Role::Reader,
        Role::Operator => v1::Role::Operator,
        Role::Admin => v1::Role::Admin,
    }
}

/// Validates an identity: `token:NAME`, `cert:COMMON-NAME`, `oidc:ISSUER#SUBJECT` or `group:NAME`.
///
/// # Errors
/// If the identity has no such prefix or no name, is too long, or has a character that is not allowed. The error names
/// `field`.
pub fn identity_of(field: &str, text: &str) -> Result<String, Failure> {
    if let Some(name) = text.strip_prefix(TOKEN_PREFIX) {
        return token_identity(field, name);
    }
    check_no_secret(field, text)?;
    let subject = || {
        let (issuer, subject) = text.strip_prefix(OIDC_PREFIX)?.split_once('#')?;
        (!issuer.is_empty()).then_some(subject)
    };
    let name = text.strip_prefix(CERTIFICATE_PREFIX);
    let name = name.or(text.strip_prefix(GROUP_PREFIX)).or_else(subject);
    let problem = if text.len() > IDENTITY_BYTES_MAX {
        format!("has {} bytes", text.len())
    } else if name.is_none_or(|name| name.is_empty() || name != name.trim()) || !is_printable(text)
    {
        format!("is {text:?}")
    } else {
        return Ok(text.to_owned());
    };
    let allowed = format!(
        "{TOKEN_PREFIX}NAME or {CERTIFICATE_PREFIX}COMMON-NAME, or for OpenID Connect {GROUP_PREFIX}NAME or \
         {OIDC_PREFIX}ISSUER#SUBJECT, in at most {IDENTITY_BYTES_MAX} bytes of printable characters, without white space around the name"
    );
    Err(invalid(field, &problem, &allowed))
}

/// Validates a token's name, and returns the identity `token:NAME`.
///
/// # Errors
/// If the name is empty, too long, or has a character that is not allowed. The error names `field`.
pub fn token_identity(field: &str, name: &str) -> Result<String, Failure> {
    check_no_secret(field, name)?;
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-@".contains(&byte);
    let problem = if name.is_empty() || name.len() > TOKEN_NAME_BYTES_MAX {
        format!("has a token name of {} bytes", name.len())
    } else if !name.bytes().all(is_allowed) {
        format!("has the token name {name:?}")
    } else {
        return Ok(format!("{TOKEN_PREFIX}{name}"));
    };
    let allowed = format!("1 to {TOKEN_NAME_BYTES_MAX} bytes of [A-Za-z0-9._@-]");
    Err(invalid(field, &problem, &allowed))
}

/// Validates a role grant from a request, and returns the identity and the grant.
///
/// # Errors
/// If the identity or the role is invalid, if a stage or a destination is given for the wrong role, or if the prefix,
/// stage or destination is not a valid name.
pub fn grant_of(grant: v1::RoleGrant) -> Result<(String, RoleGrant), Failure> {
    let identity = identity_of("identity", &grant.identity)?;
    let role = role_of(grant.role)?;
    let prefix = grant.interface_prefix;
    if !prefix.is_empty() {
        validate_name("interface_prefix", &prefix, INTERFACE_NAME_BYTES_MAX)?;
    }
    let mut part = String::new();
    for (field, name, only_for) in [
        ("stage", grant.stage, Role::Worker),
        ("destination", grant.destination, Role::Consumer),
    ] {
        if name.is_empty() {
            continue;
        }
        validate_name(field, &name, NAME_BYTES_MAX)?;
        if role != only_for {
            let problem = format!("is {name:?} for the role {}", role.name());
            let allowed = format!("a {field} only for the role {}", only_for.name());
            return Err(invalid(field, &problem, &allowed));
        }
        part = name;
    }
    Ok((identity, RoleGrant { role, prefix, part }))
}

/// Converts an identity's role grant to protobuf.
#[must_use]
pub fn grant_to_proto(identity: &str, grant: &RoleGrant) -> v1::RoleGrant {
    let part_for = |role| {
        if grant.role == role {
            grant.part.clone()
        } else {
            String::new()
        }
    };
    v1::RoleGrant {
        identity: identity.to_owned(),
        role: role_to_proto(grant.role).into(),
        interface_prefix: grant.prefix.clone(),
        stage: part_for(Role::Worker),
        destination: part_for(Role::Consumer),
    }
}

/// Converts an identity's token to protobuf, with the token's state (valid, expired or revoked) at `now`.
#[must_use]
pub fn token_to_proto(identity: &str, token: &Token, now: WallTime) -> v1::Token {
    let state = match (token.revoked, token.has_expired(now)) {
        (true, _) => v1::TokenState::Revoked,
        (false, true) => v1::TokenState::Expired,
        (false, false) => v1::TokenState::Valid,
    };
    let name = identity.strip_prefix(TOKEN_PREFIX).unwrap_or(identity);
    v1::Token {
        name: name.to_owned(),
        created_at_ms: token.created.0,
        expires_at_ms: token.expires.map_or(0, |expires| expires.0),
        state: state.into(),
    }
}

/// Rejects a name that contains a token's secret, which would otherwise be echoed in errors and audit rows.
fn check_no_secret(field: &str, text: &str) -> Result<(), Failure> {
    if crate::token::contains_secret(text) {
        Err(invalid(field, "contains a token's secret", "a name"))
    } else {
        Ok(())
    }
}

/// Returns true if `text` has no control, format, private or unassigned characters, and no separator but the space.
/// Combining marks are printable, because Thai and Hindi names need them.
fn is_printable(text: &str) -> bool {
    use unicode_properties::GeneralCategoryGroup::{Other, Separator};
    use unicode_properties::UnicodeGeneralCategory;
    text.chars().all(|character| {
        character == ' ' || !matches!(character.general_category_group(), Other | Separator)
    })
}

fn invalid(field: &str, problem: &str, allowed: &str) -> Failure {
    Failure::field(field, format!("{field} {problem}; allowed: {allowed}"))
}
