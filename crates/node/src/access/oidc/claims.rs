//! Validates the claims of an OpenID Connect token, and extracts the holder's identity and groups.

use crate::config::OidcConfig;
use ordo_core::WallTime;
use ordo_core::access::{GROUP_PREFIX, OIDC_PREFIX};
use ordo_core::limits::IDENTITY_BYTES_MAX;
use ordo_wire::access::identity_of;
use serde_json::Value;
use std::sync::Arc;

/// How far the provider's clock may be ahead of this node's when the `nbf` claim is checked.
const CLOCK_SKEW_MS: u64 = 60_000;
/// Maximum length, in characters, of a display name and of a claim that an error message quotes.
const SHOWN_CHARS_MAX: usize = 100;
const GROUPS_LEFT_OUT: &str = "the identity provider has left the groups out of the token (`_claim_names`), as Microsoft \
                               Entra ID does for members of more than 200 groups; assign application roles to the \
                               groups and set access.oidc.groups_claim = \"roles\", or send only the groups that are \
                               assigned to the application";

/// The validated claims of an OpenID Connect token, which describe its holder.
pub(crate) struct OidcTokenClaims {
    /// The holder's identity, in the form `oidc:ISSUER#SUBJECT`.
    pub(crate) identity: Arc<str>,
    pub(crate) display_name: String,
    /// The holder's groups, each in the form `group:NAME`, sorted.
    pub(crate) groups: Vec<String>,
    /// A warning with cause and remedy, if the provider has left the groups out of the token.
    pub(crate) groups_warning: Option<&'static str>,
    pub(crate) expires: WallTime,
}

impl OidcTokenClaims {
    /// Checks that a token's claims are meant for this cluster and are already valid, and extracts the holder. The
    /// error is a human-readable reason.
    pub(super) fn check(
        claims: &Value,
        config: &OidcConfig,
        now: WallTime,
    ) -> Result<Self, String> {
        if claims["iss"] != config.issuer {
            let found = quoted(&claims["iss"]);
            let wanted = &config.issuer;
            return Err(format!(
                "its issuer is {found}, and access.oidc.issuer is {wanted:?}"
            ));
        }
        if !strings(&claims["aud"]).any(|id| config.audience.iter().any(|own| own == id)) {
            let found = quoted(&claims["aud"]);
            let wanted = &config.audience;
            return Err(format!(
                "its audience is {found}, and access.oidc.audience is {wanted:?}"
            ));
        }
        // Reject logout tokens, which have the same issuer, audience and subject as an ID token and differ by the
        // `events` claim.
        if claims.get("events").is_some() {
            return Err("it reports an event, and is no credential".to_owned());
        }
        let expires = time(&claims["exp"]).ok_or("it has no expiry")?;
        let has_begun = |at: WallTime| at.0 <= now.0.saturating_add(CLOCK_SKEW_MS);
        if claims
            .get("nbf")
            .is_some_and(|nbf| !time(nbf).is_some_and(has_begun))
        {
            return Err(
                "it is not valid yet; check the clocks of the provider and this node".to_owned(),
            );
        }
        let subject = claims["sub"].as_str().unwrap_or_default();
        let identity = identity_of("sub", &format!("{OIDC_PREFIX}{}#{subject}", config.issuer));
        let identity = identity.map_err(|_| {
            format!(
                "its subject is missing or not printable, or the identity would exceed {IDENTITY_BYTES_MAX} bytes"
            )
        })?;
        let names = ["name", "preferred_username", "email"].into_iter();
        let mut names = names
            .filter_map(|claim| claims[claim].as_str())
            .map(sanitize);
        let groups = strings(find_claim(claims, &config.groups_claim));
        let mut groups: Vec<_> = groups.map(|name| format!("{GROUP_PREFIX}{name}")).collect();
        groups.sort_unstable();
        groups.dedup();
        // The token may only point to the groups claim instead of containing it (OpenID Connect Core, section 5.6.2).
        // Microsoft Entra also signals this with `hasgroups`.
        let is_elsewhere = !claims["_claim_names"][&config.groups_claim].is_null()
            || (config.groups_claim == "groups" && !claims["hasgroups"].is_null());
        Ok(Self {
            groups_warning: (is_elsewhere && groups.is_empty()).then_some(GROUPS_LEFT_OUT),
            identity: identity.into(),
            display_name: (names.find(|name| !name.trim().is_empty()))
                .unwrap_or_else(|| sanitize(subject)),
            groups,
            expires,
        })
    }
}

/// Looks up a claim by its literal name, which may be a URL with dots. If there is no such claim, treats `name` as a
/// dotted path.
fn find_claim<'a>(claims: &'a Value, name: &str) -> &'a Value {
    let at_path = || name.split('.').fold(claims, |value, part| &value[part]);
    claims.get(name).unwrap_or_else(at_path)
}

/// Returns the strings of a claim whose value is either a single string or a list of strings.
fn strings(claim: &Value) -> impl Iterator<Item = &str> {
    let list = claim.as_array().into_iter().flatten();
    list.chain([claim]).filter_map(Value::as_str)
}

fn time(claim: &Value) -> Option<WallTime> {
    claim
        .as_f64()
        .map(|seconds| WallTime((seconds * 1_000.0) as u64))
}

fn sanitize(text: &str) -> String {
    let printable = text.chars().filter(|character| !character.is_control());
    printable.take(SHOWN_CHARS_MAX).collect()
}

/// Quotes an untrusted claim for an error message, truncated and without control characters.
fn quoted(claim: &Value) -> String {
    let first = strings(claim).next();
    first.map_or_else(
        || "missing".to_owned(),
        |text| format!("{:?}", sanitize(text)),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn groups_are_a_string_or_a_list_under_a_name_or_a_path() {
        let claims = json!({"https://a.example/groups": "a", "realm": {"roles": ["b", 1, "c"]}});
        let groups = |name| strings(find_claim(&claims, name)).collect::<Vec<_>>();
        assert_eq!(groups("https://a.example/groups"), ["a"]);
        assert_eq!(groups("realm.roles"), ["b", "c"]);
        assert!(groups("realm").is_empty() && groups("realm.roles.b").is_empty());
    }
}
