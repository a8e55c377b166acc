//! Callers with the tokens of an OpenID Connect provider.

use super::secure::{SecureNode, User, failure, grant};
use super::*;
use crate::config::{AccessMode, OidcConfig};
use axum::Router;
use axum::routing::get;
use futures_util::StreamExt as _;
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use ordo_server::http::{HttpShutdown, accept, serve};
use ordo_wire::v1::Role;
use ordo_wire::v1::watch_service_client::WatchServiceClient;
use serde_json::{Value, json};
use std::future::{pending, ready};
use std::sync::Mutex;
use tokio::time::timeout;

const LIFETIME: Duration = Duration::from_secs(3_600);

/// A key of the provider.
struct Key {
    id: &'static str,
    private: EncodingKey,
}

impl Key {
    fn new(id: &'static str) -> Self {
        let pair = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let private = EncodingKey::from_ec_der(&pair.serialize_der());
        Self { id, private }
    }

    fn key_set(&self) -> String {
        let mut jwk = Jwk::from_encoding_key(&self.private, Algorithm::ES256).unwrap();
        jwk.common.key_id = Some(self.id.to_owned());
        json!({ "keys": [jwk] }).to_string()
    }

    fn sign(&self, claims: &Value) -> String {
        let mut header = Header::new(Algorithm::ES256);
        header.kid = Some(self.id.to_owned());
        jsonwebtoken::encode(&header, claims, &self.private).unwrap()
    }
}

fn config(issuer: &str) -> OidcConfig {
    OidcConfig {
        issuer: issuer.to_owned(),
        audience: vec!["ordo".to_owned()],
        algorithms: vec![Algorithm::RS256, Algorithm::ES256],
        groups_claim: "groups".to_owned(),
        ca: None,
        jwks_file: None,
    }
}

fn claims(issuer: &str) -> Value {
    json!({
        "iss": issuer,
        "aud": ["other", "ordo"],
        "sub": "ann",
        "name": "Ann Lee",
        "groups": ["lab", "unmapped"],
        "exp": jsonwebtoken::get_current_timestamp() + LIFETIME.as_secs(),
    })
}

/// Starts a node that reads the key from a file, and contacts no provider.
async fn with_key_file(issuer: &str, key: &Key) -> (SecureNode, tempfile::NamedTempFile) {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, key.key_set()).unwrap();
    let oidc = OidcConfig {
        jwks_file: Some(file.path().to_owned()),
        ..config(issuer)
    };
    (
        SecureNode::with_oidc(AccessMode::Required, Some(oidc)).await,
        file,
    )
}

async fn caller(user: &User) -> Result<v1::GetCallerResponse, Failure> {
    let answer = user.access().get_caller(v1::GetCallerRequest {}).await;
    let answer = answer.map_err(|status| Failure::from_status(&status))?;
    Ok(answer.into_inner())
}

async fn give(node: &SecureNode, identity: &str, mut grant: v1::RoleGrant) {
    grant.identity = identity.to_owned();
    let request = v1::GrantRoleRequest {
        grant: Some(grant),
        allow_unmatched: true,
    };
    node.root.access().grant_role(request).await.unwrap();
}

#[tokio::test]
async fn a_holder_has_the_roles_of_its_identity_and_groups_until_the_token_expires() {
    let issuer = "https://id.example";
    let key = Key::new("1");
    let (node, _file) = with_key_file(issuer, &key).await;
    let ann = node.with_secret(Some(&key.sign(&claims(issuer))));
    let identity = "oidc:https://id.example#ann";
    give(&node, "group:admins", grant(Role::Admin, "")).await;
    let listed = ann
        .admin()
        .list_interfaces(v1::ListInterfacesRequest::default())
        .await;
    assert_eq!(failure(listed).reason, Reason::PermissionDenied);

    give(&node, "group:lab", grant(Role::Operator, "lab/")).await;
    give(&node, identity, grant(Role::Viewer, "")).await;
    let described = caller(&ann).await.unwrap();
    assert_eq!(
        (&*described.identity, &*described.display_name),
        (identity, "Ann Lee")
    );
    assert_eq!(described.groups, ["lab", "unmapped"]);
    let holders: Vec<_> = described.grants.iter().map(|it| &*it.identity).collect();
    assert_eq!(holders, [identity, "group:lab"]);

    let create = async |name: &str| {
        let request = v1::CreateInterfaceRequest {
            name: name.to_owned(),
            config: Some(v1::InterfaceConfig::default()),
            ..Default::default()
        };
        ann.admin().create_interface(request).await
    };
    create("lab/a").await.unwrap();
    assert_eq!(
        failure(create("ward/a").await).reason,
        Reason::PermissionDenied
    );
    let rows = node
        .root
        .admin()
        .list_audit_rows(v1::ListAuditRowsRequest::default())
        .await;
    let rows = rows.unwrap().into_inner().rows;
    assert!(
        rows.iter()
            .any(|row| row.interface == "lab/a" && row.actor == identity)
    );

    let mut client = WatchServiceClient::new(ann.channel.clone());
    let watch = client.watch(v1::WatchRequest::default()).await;
    let mut watch = watch.unwrap().into_inner();
    node.advance(LIFETIME);
    let end = async {
        loop {
            match watch.message().await {
                Ok(next) => assert!(next.is_some(), "it ended without a reason"),
                Err(status) => return Failure::from_status(&status).reason,
            }
        }
    };
    assert_eq!(timeout(PATIENCE, end).await, Ok(Reason::CredentialsExpired));
    assert_eq!(
        caller(&ann).await.unwrap_err().reason,
        Reason::CredentialsExpired
    );
    node.stop().await;
}

#[tokio::test]
async fn a_token_that_is_not_for_this_cluster_is_refused_and_locks_nobody_else_out() {
    let issuer = "https://id.example";
    let key = Key::new("1");
    let (node, _file) = with_key_file(issuer, &key).await;
    let with = |claim: &str, value: Value| {
        let mut claims = claims(issuer);
        claims[claim] = value;
        key.sign(&claims)
    };
    let valid = key.sign(&claims(issuer));
    let public_as_secret = EncodingKey::from_secret(key.key_set().as_bytes()).unwrap();
    let symmetric = jsonwebtoken::encode(&Header::default(), &claims(issuer), &public_as_secret);
    // The header is {"alg":"none"}.
    let unsigned = format!("eyJhbGciOiJub25lIn0.{}.", valid.split('.').nth(1).unwrap());
    for (token, why) in [
        (with("iss", json!("https://id.example/")), "its issuer is"),
        (with("aud", json!("other")), "its audience is \"other\""),
        (with("exp", Value::Null), "no expiry"),
        (with("nbf", json!(1e12)), "not valid yet"),
        (with("sub", json!("")), "its subject"),
        (with("events", json!({})), "no credential"),
        (
            with("name", json!("a".repeat(25_000))),
            "the limit is 32768",
        ),
        (Key::new("1").sign(&claims(issuer)), "signature is wrong"),
        (symmetric.unwrap(), "its algorithm is HS256"),
        (unsigned, "unsigned"),
    ] {
        let refusal = caller(&node.with_secret(Some(&token))).await.unwrap_err();
        assert_eq!(refusal.reason, Reason::Unauthenticated, "{why}");
        assert!(refusal.text.contains(why), "{why}: {}", refusal.text);
    }

    let stranger = node.with_secret(Some(&with("aud", json!("other"))));
    let limited =
        async { while caller(&stranger).await.unwrap_err().reason != Reason::RateLimited {} };
    timeout(PATIENCE, limited).await.unwrap();
    let long = node.with_secret(Some(&with("name", json!("a".repeat(5_500)))));
    assert_eq!(caller(&long).await.unwrap().display_name.len(), 100);
    assert_eq!(caller(&node.root).await.unwrap().identity, "token:admin");
    node.stop().await;
}

#[tokio::test]
async fn a_member_of_200_groups_has_their_roles_and_one_of_more_is_refused_with_the_reason() {
    let issuer = "https://id.example";
    let key = Key::new("1");
    let (node, _file) = with_key_file(issuer, &key).await;
    let groups: Vec<_> = (0..200).map(|i| format!("{i:0100}")).collect();
    give(
        &node,
        &format!("group:{}", groups[199]),
        grant(Role::Viewer, ""),
    )
    .await;
    for (claim, value, has_role) in [
        ("groups", json!(groups), true),
        ("_claim_names", json!({"groups": "src1"}), false),
        ("hasgroups", json!(true), false),
    ] {
        let mut claims = claims(issuer);
        claims["groups"] = Value::Null;
        claims[claim] = value;
        let user = node.with_secret(Some(&key.sign(&claims)));
        let warning = caller(&user).await.unwrap().groups_warning;
        let listed = user
            .admin()
            .list_interfaces(v1::ListInterfacesRequest::default())
            .await;
        assert_eq!(
            (listed.is_ok(), warning.is_empty()),
            (has_role, has_role),
            "{claim}"
        );
        if !has_role {
            assert!(
                warning.contains("application roles") && failure(listed).text.ends_with(&warning)
            );
        }
    }
    node.stop().await;
}

#[tokio::test]
async fn keys_are_discovered_and_follow_a_rotation_and_an_outage_is_reported() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let issuer = format!("http://{}", listener.local_addr().unwrap());
    let old = Key::new("old");
    let new = Key::new("new");
    let published = Arc::new(Mutex::new(old.key_set()));
    let metadata = json!({"issuer": issuer, "jwks_uri": format!("{issuer}/keys")}).to_string();
    let keys = Arc::clone(&published);
    let router = Router::new()
        .route(
            "/.well-known/openid-configuration",
            get(move || ready(metadata.clone())),
        )
        .route("/keys", get(move || ready(keys.lock().unwrap().clone())));
    let incoming = accept(listener, 8, None).boxed();
    tokio::spawn(serve(incoming, router, pending(), HttpShutdown::Immediate));

    let node = SecureNode::with_oidc(AccessMode::Log, Some(config(&issuer))).await;
    let [by_old, by_new] =
        [&old, &new].map(|key| node.with_secret(Some(&key.sign(&claims(&issuer)))));
    let is_known = async |user: &User| !caller(user).await.unwrap().identity.is_empty();
    let becomes_known = async |user: &User| while !is_known(user).await {};
    timeout(PATIENCE, becomes_known(&by_old)).await.unwrap();
    *published.lock().unwrap() = new.key_set();
    timeout(PATIENCE, becomes_known(&by_new)).await.unwrap();
    assert!(!is_known(&by_old).await, "a withdrawn key is still trusted");

    for (keys, is_down) in [(String::new(), true), (new.key_set(), false)] {
        *published.lock().unwrap() = keys;
        crate::reload_provider_keys();
        let gauge = format!("\nordo_identity_provider_unavailable {}", u8::from(is_down));
        let http = node.node.handle().http;
        let shown = async {
            while !cluster::get(http, "/metrics").await.contains(&gauge) {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        timeout(PATIENCE, shown).await.unwrap();
        let request = v1::GetClusterStatusRequest::default();
        let status = node.root.admin().get_cluster_status(request).await.unwrap();
        let problems = status.into_inner().problems.concat();
        assert_eq!(problems.contains("identity provider"), is_down);
        assert!(is_known(&by_new).await);
    }
    node.stop().await;
}

#[tokio::test]
async fn without_access_control_a_caller_learns_why_it_has_no_identity() {
    let node = SecureNode::in_mode(AccessMode::Off).await;
    let token = Key::new("1").sign(&claims("https://id.example"));
    for (secret, why) in [
        (None, "no credentials"),
        (Some(&*token), "no [access.oidc]"),
    ] {
        let described = caller(&node.with_secret(secret)).await.unwrap();
        assert_eq!((&*described.identity, &*described.access_mode), ("", "off"));
        assert!(
            described.authentication_error.contains(why),
            "{described:?}"
        );
    }
    let root = caller(&node.root).await.unwrap();
    assert_eq!(
        (&*root.display_name, root.grants[0].role()),
        ("admin", Role::Admin)
    );
    node.stop().await;
}
