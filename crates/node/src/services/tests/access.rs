//! The Access service.

use super::secure::{SecureNode, TOKEN_LIFETIME, failure, grant};
use super::*;
use crate::access::permissions::RpcAccessRule;
use crate::access::{Caller, Credential};
use crate::config::AccessMode;
use crate::services::access::AccessControl;
use ordo_tls::issue::{CertificateSubject, IssuedCertificate, valid_for};
use v1::Role::{Admin, Consumer, Producer, Reader, Viewer, Worker};

fn of(identity: &str, grant: v1::RoleGrant) -> Option<v1::RoleGrant> {
    let identity = identity.to_owned();
    Some(v1::RoleGrant { identity, ..grant })
}

async fn check(secure: &SecureNode, identity: &str, role: v1::Role, interface: &str) -> String {
    let request = v1::CheckAccessRequest {
        identity: identity.into(),
        role: role.into(),
        interface: interface.into(),
        ..Default::default()
    };
    let checked = secure
        .root
        .access()
        .check_access(request)
        .await
        .unwrap()
        .into_inner();
    assert_eq!(checked.allowed, checked.grant.is_some());
    checked.text
}

#[tokio::test]
async fn access_calls_need_an_admin_also_where_roles_are_not_required() {
    for mode in [AccessMode::Off, AccessMode::Log] {
        let secure = SecureNode::in_mode(mode).await;
        let users = [
            (secure.with_secret(None), Reason::Unauthenticated),
            (
                secure.with_secret(Some(&"x".repeat(40))),
                Reason::Unauthenticated,
            ),
            (
                secure.user("reader", &[grant(Reader, "")]).await,
                Reason::PermissionDenied,
            ),
            (
                secure.user("lab", &[grant(Admin, "lab")]).await,
                Reason::PermissionDenied,
            ),
        ];
        for (user, reason) in users {
            let listed = user
                .access()
                .list_tokens(v1::ListTokensRequest::default())
                .await;
            assert_eq!(failure(listed).reason, reason);
            let request = v1::ListInterfacesRequest::default();
            user.admin().list_interfaces(request).await.unwrap();
        }
        secure.stop().await;
    }
}

#[tokio::test]
async fn the_first_admin_is_stored_and_can_be_removed_only_for_another() {
    let secure = SecureNode::start().await;
    secure.user("viewer", &[]).await;
    let rows = secure.audit_rows("first-admin").await;
    assert_eq!(
        rows.iter().map(|row| &row.actor).collect::<Vec<_>>(),
        ["system:configuration"]
    );
    let mut root = secure.root.access();
    let token = v1::RevokeTokenRequest {
        name: "admin".into(),
    };
    let role = v1::RevokeRoleRequest {
        grant: of("token:admin", grant(Admin, "")),
    };
    assert_eq!(
        failure(root.revoke_token(token.clone()).await).reason,
        Reason::LastAdmin
    );
    assert_eq!(
        failure(root.revoke_role(role).await).reason,
        Reason::LastAdmin
    );
    let second = secure.user("second", &[grant(Admin, "")]).await;
    assert!(
        second
            .access()
            .revoke_token(token)
            .await
            .unwrap()
            .get_ref()
            .changed
    );
    let listed = root.list_tokens(v1::ListTokensRequest::default()).await;
    assert_eq!(failure(listed).reason, Reason::CredentialsRevoked);
    secure.stop().await;
}

#[tokio::test]
async fn a_check_explains_grants_and_tokens_that_are_expired_revoked_or_unknown() {
    let secure = SecureNode::start().await;
    let user = secure.user("a", &[grant(Reader, "lab/")]).await;
    secure.user("b", &[]).await;
    secure.revoke("b").await;
    for (identity, role, interface, text) in [
        (
            "token:a",
            Viewer,
            "lab/x",
            "is allowed: it has reader on prefix \"lab/\"",
        ),
        ("token:a", Viewer, "", "is denied: none of its grants"),
        (
            "token:a",
            Producer,
            "lab/x",
            "is denied: none of its grants",
        ),
        (
            "token:b",
            Viewer,
            "lab/x",
            "is denied: the token is revoked",
        ),
        ("token:c", Viewer, "lab/x", "is denied: no such token"),
        ("cert:a", Viewer, "lab/x", "is denied: it has no grants"),
    ] {
        let verdict = check(&secure, identity, role, interface).await;
        assert!(
            verdict.starts_with(&format!("{identity} {text}")),
            "{verdict}"
        );
    }
    let list = v1::ListInterfacesRequest::default;
    user.admin().list_interfaces(list()).await.unwrap();
    secure.advance(TOKEN_LIFETIME);
    assert_eq!(
        failure(user.admin().list_interfaces(list()).await).reason,
        Reason::CredentialsExpired
    );
    assert!(
        check(&secure, "token:a", Viewer, "lab/x")
            .await
            .contains("the token expired at")
    );
    secure.stop().await;
}

#[tokio::test]
async fn a_scope_that_matches_nothing_is_refused_unless_it_is_meant() {
    let secure = SecureNode::start().await;
    let mut root = secure.root.access();
    let mut give = async |grant, allow_unmatched| {
        let request = v1::GrantRoleRequest {
            grant: of("cert:a", grant),
            allow_unmatched,
        };
        let response = root.grant_role(request).await;
        response.map(|it| (it.get_ref().changed, it.get_ref().interfaces))
    };
    assert_eq!(give(grant(Viewer, ""), false).await.unwrap(), (true, 0));
    secure.create("lab/a", stages(&["parse"])).await;
    secure.create("lab/b", stages(&[])).await;
    let worker = |stage: &str| v1::RoleGrant {
        stage: stage.into(),
        ..grant(Worker, "lab/")
    };
    let consumer = v1::RoleGrant {
        destination: "his".into(),
        ..grant(Consumer, "")
    };
    assert_eq!(give(grant(Reader, "lab/"), false).await.unwrap(), (true, 2));
    assert_eq!(give(worker("parse"), false).await.unwrap(), (true, 1));
    for (grant, reason, text) in [
        (
            grant(Reader, "lba/"),
            Reason::UnknownInterface,
            "starts with \"lba/\"",
        ),
        (worker("prase"), Reason::UnknownStage, "a stage \"prase\""),
        (
            consumer,
            Reason::UnknownDestination,
            "a destination \"his\"",
        ),
    ] {
        let refusal = failure(give(grant.clone(), false).await);
        assert!(
            refusal.reason == reason && refusal.text.contains(text),
            "{refusal:?}"
        );
        assert_eq!(give(grant.clone(), true).await.unwrap(), (true, 0));
        assert_eq!(give(grant, false).await.unwrap(), (false, 0));
    }
    secure.stop().await;
}

#[tokio::test]
async fn tokens_and_grants_come_in_pages() {
    let secure = SecureNode::start().await;
    secure
        .user("b", &[grant(Viewer, ""), grant(Producer, "lab")])
        .await;
    let mut root = secure.root.access();
    for (after, name, grants, more) in [("", "admin", 1, true), ("admin", "b", 2, false)] {
        let request = v1::ListTokensRequest {
            after_name: after.into(),
            limit: 1,
        };
        let page = root.list_tokens(request).await.unwrap().into_inner();
        assert_eq!((&*page.tokens[0].name, page.more), (name, more));
        let request = v1::ListGrantsRequest {
            after_identity: format!("token:{after}"),
            limit: 1,
            ..Default::default()
        };
        let page = root.list_grants(request).await.unwrap().into_inner();
        assert_eq!((page.grants.len(), page.more), (grants, more));
    }
    secure.stop().await;
}

#[tokio::test]
async fn invalid_values_are_refused_by_their_field_and_valid_ones_take_effect() {
    let secure = SecureNode::start().await;
    let mut root = secure.root.access();
    let token = |valid_for_ms| v1::CreateTokenRequest {
        name: "a".into(),
        valid_for_ms,
    };
    let deny = |serial: &str| v1::SetCertificateDeniedRequest {
        serial: serial.into(),
        denied: true,
    };
    let retention = |days| v1::SetAuditRetentionRequest { days };
    for (refusal, field) in [
        (failure(root.create_token(token(999)).await), "valid_for_ms"),
        (
            failure(root.create_token(token(u64::MAX)).await),
            "valid_for_ms",
        ),
        (
            failure(root.set_certificate_denied(deny("xy")).await),
            "serial",
        ),
        (
            failure(root.set_audit_retention(retention(3_661)).await),
            "days",
        ),
    ] {
        assert_eq!(refusal.field.as_deref(), Some(field));
    }
    root.set_certificate_denied(deny("00:1F")).await.unwrap();
    let listed = root
        .list_denied_certificates(v1::ListDeniedCertificatesRequest {})
        .await;
    assert_eq!(listed.unwrap().get_ref().serials, ["1f"]);
    let set = root.set_audit_retention(retention(365)).await.unwrap();
    assert_eq!(set.get_ref().previous_days, 90);
    assert_eq!(
        secure.audit_rows("audit-retention").await[0].actor,
        "token:admin"
    );
    secure.stop().await;
}

#[test]
fn a_call_with_any_authorization_is_never_judged_by_its_certificate() {
    let issued = IssuedCertificate::self_signed(
        &CertificateSubject::client("admin"),
        valid_for(TOKEN_LIFETIME),
    );
    let certificate = Arc::new(issued.unwrap().certificate);
    let uses_certificate = |value: Option<&'static str>| {
        let value = value.map(http::HeaderValue::from_static);
        let headers: http::HeaderMap = value
            .map(|it| (http::header::AUTHORIZATION, it))
            .into_iter()
            .collect();
        let credential = Credential::of(&headers, Some(Arc::clone(&certificate)));
        matches!(credential, Credential::Certificate(_))
    };
    assert!(uses_certificate(None));
    for value in ["", "Bearer ", "Bearer unknown", "Bearer eyJ.a.b", "Basic a"] {
        assert!(!uses_certificate(Some(value)), "{value}");
    }
}

#[tokio::test]
async fn an_admin_cannot_deny_the_certificate_that_makes_the_call() {
    let secure = SecureNode::start().await;
    let context = secure.node.context();
    let issued = IssuedCertificate::self_signed(
        &CertificateSubject::client("admin"),
        valid_for(TOKEN_LIFETIME),
    );
    let certificate = issued.unwrap().certificate;
    let mut request = tonic::Request::new(v1::SetCertificateDeniedRequest {
        serial: certificate.serial.to_string(),
        denied: true,
    });
    let rpc = RpcAccessRule::of("/ordo.v1.AccessService/SetCertificateDenied").unwrap();
    let credential = Credential::Certificate(Arc::new(certificate));
    request
        .extensions_mut()
        .insert(Caller::new(&context.gate, rpc, credential, None));
    let service = AccessControl::new(Arc::clone(context));
    assert_eq!(
        failure(service.set_certificate_denied(request).await).reason,
        Reason::LastAdmin
    );
    secure.stop().await;
}

#[tokio::test]
async fn a_call_that_is_kept_open_across_a_revocation_is_refused() {
    for mode in [AccessMode::Off, AccessMode::Required] {
        let secure = SecureNode::in_mode(mode).await;
        let user = secure.user("leaver", &[grant(Admin, "")]).await;
        let (requests, receiver) = tokio::sync::mpsc::channel(1);
        let mut client = tonic::client::Grpc::new(user.channel.clone());
        let call = tokio::spawn(async move {
            client.ready().await.unwrap();
            let path = "/ordo.v1.AccessService/CreateToken".parse().unwrap();
            let codec = ordo_wire::codec::FrameCodec::<_, v1::CreateTokenResponse>::default();
            let requests = tokio_stream::wrappers::ReceiverStream::new(receiver);
            client
                .client_streaming(tonic::Request::new(requests), path, codec)
                .await
        });
        let request = v1::CreateTokenRequest {
            name: "back-door".to_owned(),
            valid_for_ms: 60_000,
        };
        requests.send(request).await.unwrap();
        // The message is taken, and a later call on the same connection is answered: this one has been admitted.
        drop(requests.reserve().await.unwrap());
        let list = v1::ListTokensRequest::default();
        user.access().list_tokens(list).await.unwrap();
        secure.revoke("leaver").await;
        drop(requests);
        assert_eq!(
            failure(call.await.unwrap()).reason,
            Reason::CredentialsRevoked
        );
        assert_eq!(secure.audit_rows("token-create").await.len(), 1);
        secure.stop().await;
    }
}

#[tokio::test]
async fn health_checks_cannot_take_the_place_of_other_calls() {
    use tonic_health::pb::{HealthCheckRequest, health_client::HealthClient};
    let secure = SecureNode::start().await;
    let strangers = [(); 2].map(|()| secure.with_secret(None).channel);
    let watch = async |number: usize| {
        let mut client = HealthClient::new(strangers[number % 2].clone());
        client.watch(HealthCheckRequest::default()).await
    };
    let mut open = Vec::new();
    for number in 0..1_024 {
        open.push(watch(number).await.unwrap());
    }
    assert_eq!(failure(watch(0).await).reason, Reason::NodeFull);
    secure.user("served", &[]).await;
    drop(open);
    secure.stop().await;
}
