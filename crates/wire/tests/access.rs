//! Identities and grants in requests, and the reasons for refused changes of access.
#![allow(clippy::unwrap_used, reason = "tests")]

use ordo_core::access::{Role, Token, TokenHash};
use ordo_core::{Refusal, WallTime};
use ordo_wire::access::{
    grant_of, grant_to_proto, identity_of, role_to_proto, token_identity, token_to_proto,
};
use ordo_wire::status::reason_of;
use ordo_wire::token::Secret;
use ordo_wire::v1::{self, Reason, TokenState};

fn grant(role: Role, prefix: &str, stage: &str, destination: &str) -> v1::RoleGrant {
    v1::RoleGrant {
        identity: "cert:lab".to_owned(),
        role: role_to_proto(role).into(),
        interface_prefix: prefix.to_owned(),
        stage: stage.to_owned(),
        destination: destination.to_owned(),
    }
}

#[test]
fn an_identity_has_a_prefix_and_a_printable_name() {
    let long = |prefix: &str, bytes| format!("{prefix}{}", "a".repeat(bytes));
    let token = long("token:", 200);
    let certificate = long("cert:", 250);
    for text in [
        "token:a.B_1-@",
        r#"cert:Zoë O'Neil \ "lab""#,
        "cert:Zoe\u{308}",
        "group:Lab admins",
        "oidc:https://id.example#a|1",
        &token,
        &certificate,
    ] {
        assert_eq!(identity_of("who", text).unwrap(), text);
    }
    for (text, problem) in [
        ("", r#"who is """#),
        (
            "lab",
            r#"who is "lab"; allowed: token:NAME or cert:COMMON-NAME"#,
        ),
        ("cert:", r#"who is "cert:""#),
        ("group:", r#"who is "group:""#),
        ("oidc:ann", "oidc:ISSUER#SUBJECT"),
        ("oidc:#ann", "oidc:ISSUER#SUBJECT"),
        ("oidc:https://id.example#", "oidc:ISSUER#SUBJECT"),
        ("cert:a\nb", r#""cert:a\nb""#),
        ("cert:a\u{202e}b", r#""cert:a\u{202e}b""#),
        (&long("cert:", 251), "256 bytes"),
        ("token:", "0 bytes"),
        ("token:a b", r#""a b""#),
        (&long("token:", 201), "201 bytes; allowed: 1 to 200 bytes"),
    ] {
        let failure = identity_of("who", text).unwrap_err();
        assert_eq!(
            (failure.reason, failure.field.as_deref()),
            (Reason::InvalidField, Some("who"))
        );
        assert!(failure.text.contains(problem), "{}", failure.text);
    }
    assert_eq!(
        token_identity("name", "ordo_lab").unwrap(),
        "token:ordo_lab"
    );
}

#[test]
fn a_secret_in_place_of_a_name_is_refused_and_not_repeated() {
    let secret = Secret::from_random([0xab; 32]);
    for result in [
        token_identity("name", secret.expose()),
        identity_of("identity", secret.expose()),
        identity_of("identity", &format!("token:{}", secret.expose())),
    ] {
        let text = result.unwrap_err().text;
        assert!(text.contains("secret") && !text.contains("abab"), "{text}");
    }
}

#[test]
fn a_grant_survives_the_way_through_the_protocol() {
    let scoped = [
        grant(Role::Worker, "lab/", "check", ""),
        grant(Role::Consumer, "", "", "his"),
    ];
    for given in Role::ALL
        .map(|role| grant(role, "", "", ""))
        .into_iter()
        .chain(scoped)
    {
        let (identity, read) = grant_of(given.clone()).unwrap();
        assert_eq!(grant_to_proto(&identity, &read), given);
    }
}

#[test]
fn an_invalid_grant_names_its_field() {
    let viewer = || grant(Role::Viewer, "", "", "");
    let long = "a".repeat(256);
    for (given, field) in [
        (
            v1::RoleGrant {
                identity: "lab".to_owned(),
                ..viewer()
            },
            "identity",
        ),
        (
            v1::RoleGrant {
                role: 0,
                ..viewer()
            },
            "role",
        ),
        (
            v1::RoleGrant {
                role: 8,
                ..viewer()
            },
            "role",
        ),
        (grant(Role::Viewer, "lab*", "", ""), "interface_prefix"),
        (grant(Role::Viewer, &long, "", ""), "interface_prefix"),
        (grant(Role::Consumer, "", "check", ""), "stage"),
        (grant(Role::Worker, "", &long, ""), "stage"),
        (grant(Role::Worker, "", "check", "his"), "destination"),
        (grant(Role::Consumer, "", "", &long), "destination"),
    ] {
        let failure = grant_of(given).unwrap_err();
        assert_eq!(failure.field.as_deref(), Some(field), "{}", failure.text);
        assert!(
            failure.text.starts_with(field) && failure.text.contains("; allowed: "),
            "{}",
            failure.text
        );
    }
}

#[test]
fn a_token_is_shown_by_its_name_with_its_state() {
    for (expires, revoked, state) in [
        (None, false, TokenState::Valid),
        (Some(11), false, TokenState::Valid),
        (Some(10), false, TokenState::Expired),
        (Some(10), true, TokenState::Revoked),
    ] {
        let token = Token {
            hash: TokenHash([0; 32]),
            created: WallTime(3),
            expires: expires.map(WallTime),
            revoked,
        };
        let expected = v1::Token {
            name: "lab".to_owned(),
            created_at_ms: 3,
            expires_at_ms: expires.unwrap_or(0),
            state: state.into(),
        };
        assert_eq!(token_to_proto("token:lab", &token, WallTime(10)), expected);
    }
}

#[test]
fn refused_changes_have_the_reasons_of_the_protocol() {
    let name = String::new;
    let unknown_grant = Refusal::UnknownGrant {
        identity: name().into(),
        grant: name().into(),
        actual: name().into(),
    };
    for (refusal, reason) in [
        (Refusal::UnknownToken(name()), Reason::UnknownIdentity),
        (Refusal::TokenRevoked(name()), Reason::UnknownIdentity),
        (unknown_grant, Reason::UnknownIdentity),
        (Refusal::TokenExists(name()), Reason::TokenExists),
        (Refusal::SecretInUse(name()), Reason::TokenExists),
        (Refusal::LastAdmin(name()), Reason::LastAdmin),
        (Refusal::TokensFull, Reason::CapReached),
        (Refusal::IdentitiesFull, Reason::CapReached),
        (Refusal::GrantsFull(name()), Reason::CapReached),
        (Refusal::DeniedSerialsFull, Reason::CapReached),
        (Refusal::AuditRetention(0), Reason::InvalidField),
    ] {
        assert_eq!(reason_of(&refusal), reason, "{refusal}");
    }
}
