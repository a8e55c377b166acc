//! Admin and Order calls stay within the caller's scope.

use super::disclosure::with_messages;
use super::secure::{SecureNode, failure, grant};
use super::*;
use v1::Role::{Consumer, Operator, Producer, Reader, Viewer};

#[tokio::test]
async fn pages_of_interfaces_and_audit_rows_have_exactly_those_in_scope() {
    let secure = SecureNode::start().await;
    for name in [
        "adt", "lab", "lab/a", "lab/b", "pharmacy", "ward/1", "x-ray",
    ] {
        secure.create(name, v1::InterfaceConfig::default()).await;
    }
    let grants = [
        grant(Viewer, "ward/"),
        grant(Viewer, "lab/"),
        grant(Reader, "lab/a"),
    ];
    let mut admin = secure.user("viewer", &grants).await.admin();
    let expected = ["lab/a", "lab/b", "ward/1"];
    for (prefix, expected) in [
        ("", &expected[..]),
        ("l", &expected[..2]),
        ("lab/b", &expected[1..2]),
    ] {
        let mut after = String::new();
        for (number, name) in (1..).zip(expected) {
            let request = v1::ListInterfacesRequest {
                prefix: prefix.into(),
                after,
                limit: 1,
                stale_ok: false,
                ..Default::default()
            };
            let page = admin.list_interfaces(request).await.unwrap().into_inner();
            after = page.interfaces[0].name.clone();
            assert_eq!((&*after, page.more), (*name, number < expected.len()));
        }
    }
    let mut names = Vec::new();
    let mut after_number = 0;
    let mut more = true;
    while more {
        let request = v1::ListAuditRowsRequest {
            after_number,
            limit: 2,
            ..Default::default()
        };
        let page = admin.list_audit_rows(request).await.unwrap().into_inner();
        assert!(page.filtered && page.rows.len() <= 2 && page.retention_days == 90);
        names.extend(page.rows.into_iter().map(|row| row.interface));
        (after_number, more) = (page.through_number, page.more);
    }
    assert_eq!(names, expected);
    secure.stop().await;
}

#[tokio::test]
async fn held_keys_are_listed_by_scope_and_shown_only_where_the_caller_is_a_reader() {
    let secure = SecureNode::start().await;
    for name in ["adt", "lab/a", "lab/b", "ward"] {
        with_messages(&secure, name).await;
    }
    let grants = [
        grant(Viewer, "lab/"),
        grant(Reader, "lab/b"),
        grant(Producer, ""),
    ];
    let mut admin = secure.user("viewer", &grants).await.admin();
    let mut last = v1::Held::default();
    for (name, key, more) in [("lab/a", "", true), ("lab/b", "MARK-key-1", false)] {
        let request = v1::ListHeldRequest {
            limit: 1,
            after: last.interface,
            after_key: last.key,
            after_generation: last.generation,
            ..Default::default()
        };
        let mut page = admin.list_held(request).await.unwrap().into_inner();
        last = page.held.pop().unwrap();
        assert_eq!((&*last.interface, &last.key[..]), (name, key.as_bytes()));
        assert_eq!((page.more, page.withheld), (more, key.is_empty()));
    }
    secure.stop().await;
}

#[tokio::test]
async fn a_consumer_resumes_and_notes_only_its_own_destination() {
    let secure = SecureNode::start().await;
    secure.create("lab", v1::InterfaceConfig::default()).await;
    for (destination, is_denied) in [("default", false), ("archive", true)] {
        let grant = v1::RoleGrant {
            destination: destination.into(),
            ..grant(Consumer, "lab")
        };
        let mut admin = secure.user(destination, &[grant]).await.admin();
        let resume = v1::ResumeDeliveryRequest {
            interface: "lab".into(),
            ..Default::default()
        };
        let note = v1::NoteDeliveryRequest {
            interface: "lab".into(),
            ..Default::default()
        };
        let refusals = [
            admin.resume_delivery(resume).await.err(),
            admin.note_delivery(note).await.err(),
        ];
        for code in refusals.map(|status| status.map(|status| status.code())) {
            assert_eq!(
                code == Some(tonic::Code::PermissionDenied),
                is_denied,
                "{code:?}"
            );
        }
    }
    secure.stop().await;
}

#[tokio::test]
async fn only_an_operator_ends_an_order_as_expired() {
    let secure = SecureNode::start().await;
    with_messages(&secure, "lab").await;
    let mut producer = secure
        .user("producer", &[grant(Producer, "lab")])
        .await
        .orders();
    let mut operator = secure
        .user("operator", &[grant(Operator, "lab")])
        .await
        .orders();
    let interface = "lab".to_owned();
    let order_id = uuid(9);
    let abandon = v1::AbandonOrderRequest {
        interface: interface.clone(),
        order_id: order_id.clone(),
        expired: true,
    };
    let finish = v1::FinishOrderRequest {
        interface,
        order_id,
        items: 1,
        expired: true,
        ..Default::default()
    };
    assert_eq!(
        failure(producer.abandon_order(abandon).await).reason,
        Reason::PermissionDenied
    );
    assert_eq!(
        failure(producer.finish_order(finish.clone()).await).reason,
        Reason::PermissionDenied
    );
    operator.finish_order(finish).await.unwrap();
    assert_eq!(secure.audit_rows("finish").await[0].actor, "token:operator");
    secure.stop().await;
}

#[tokio::test]
async fn the_details_of_the_status_are_for_a_viewer_on_all_interfaces() {
    let secure = SecureNode::start().await;
    for (name, prefix) in [("all", ""), ("some", "lab")] {
        let mut admin = secure.user(name, &[grant(Viewer, prefix)]).await.admin();
        let request = |with_state_hash| v1::GetClusterStatusRequest { with_state_hash };
        let status = admin
            .get_cluster_status(request(false))
            .await
            .unwrap()
            .into_inner();
        assert_eq!(status.caller, format!("token:{name}"));
        assert_eq!(status.security.is_some(), prefix.is_empty());
        assert_eq!(
            admin.get_cluster_status(request(true)).await.is_ok(),
            prefix.is_empty()
        );
    }
    secure.stop().await;
}
