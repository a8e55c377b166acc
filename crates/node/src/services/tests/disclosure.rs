//! Contents are withheld from callers who are no readers, and reads of them are audited.

use super::secure::{SecureNode, User, failure, grant};
use super::*;
use crate::config::AccessMode;
use tonic::Request;
use tonic::metadata::MetadataValue;
use v1::Role::{Operator, Producer, Reader, Viewer};

const LAB: &str = "lab/a";
/// Part of every payload, key and header.
const MARK: &str = "MARK";
const HELD_KEY: &str = "MARK-key-1";

fn header() -> v1::Header {
    v1::Header {
        name: "mrn".into(),
        value: "MARK-header".into(),
    }
}

/// Creates an interface with a dead letter whose key is held (1), a pending message (2) and an open order.
pub(super) async fn with_messages(secure: &SecureNode, name: &str) {
    let config = v1::InterfaceConfig {
        hold_key: true,
        indexed_headers: vec![header().name],
        ..stages(&[name])
    };
    secure.create(name, config).await;
    let message = |n| v1::IngestMessage {
        key: format!("MARK-key-{n}").into(),
        headers: vec![header()],
        ..message(n, b"MARK-payload")
    };
    let root = &secure.root;
    let messages = vec![message(1), message(2)];
    let mut client = IngestServiceClient::new(root.channel.clone());
    let mut ingest = Calls::open(None, |requests| client.ingest(requests)).await;
    ingest.send(batch(name, messages)).await;
    assert_eq!(accepted(&ingest.results(2).await[1]), (2, false));
    reject_the_first(root, name).await;
    let interface = name.to_owned();
    let order_id = uuid(9);
    let begin = v1::BeginOrderRequest {
        interface: interface.clone(),
        order_id: order_id.clone(),
        key: "MARK-order".into(),
        ttl_ms: 0,
    };
    root.orders().begin_order(begin).await.unwrap();
    let items = vec![v1::OrderItem {
        key: "MARK-item".into(),
        payload: "MARK-part".into(),
    }];
    let add = v1::AddItemsRequest {
        interface,
        order_id,
        items,
    };
    root.orders().add_items(add).await.unwrap();
}

/// Rejects sequence 1 in the stage that has the interface's name, and waits until its key is held.
async fn reject_the_first(root: &User, name: &str) {
    let first = greeting(hello(&[name], 1));
    let mut client = WorkServiceClient::new(root.channel.clone());
    let mut work = Calls::open(Some(first), |requests| client.work(requests)).await;
    let assignments = work.assignments(1).await;
    let reject = v1::work_report::Outcome::Reject(v1::WorkReject {
        reason: "no such patient".into(),
    });
    let reports = vec![report(&assignments[0], reject)];
    work.report(reports).await;
    let request = v1::GetInterfaceRequest { name: name.into() };
    eventually("the key is held", async || {
        let got = root.admin().get_interface(request.clone()).await.unwrap();
        got.into_inner().interface.filter(|it| it.held_keys == 1)
    })
    .await;
}

/// A request about [`LAB`].
macro_rules! on_lab {
    ($request:ident { $($field:ident: $value:expr),* $(,)? }) => {{
        #[allow(clippy::needless_update, reason = "some requests have no other field")]
        let request = v1::$request { interface: LAB.into(), $($field: $value,)* ..Default::default() };
        request
    }};
}

/// Every response with contents that an operator can get, as text.
async fn responses(user: &User) -> Vec<String> {
    fn text<T: std::fmt::Debug>(result: Result<tonic::Response<T>, tonic::Status>) -> String {
        format!("{:?}", result.unwrap().into_inner())
    }
    let mut admin = user.admin();
    let mut orders = user.orders();
    vec![
        text(
            admin
                .get_message(on_lab!(GetMessageRequest { sequence: 2 }))
                .await,
        ),
        text(
            admin
                .find_messages(on_lab!(FindMessagesRequest { origin: 1 }))
                .await,
        ),
        text(
            admin
                .explain_interface(on_lab!(ExplainInterfaceRequest {}))
                .await,
        ),
        text(
            admin
                .list_dead_letters(on_lab!(ListDeadLettersRequest {}))
                .await,
        ),
        text(
            admin
                .get_dead_letter(on_lab!(GetDeadLetterRequest { sequence: 1 }))
                .await,
        ),
        text(admin.list_held(v1::ListHeldRequest::default()).await),
        text(orders.list_orders(on_lab!(ListOrdersRequest {})).await),
    ]
}

/// The action and the detail of the rows of reads by an identity.
async fn rows_of(secure: &SecureNode, actor: &str) -> Vec<String> {
    let request = v1::ListAuditRowsRequest::default();
    let listed = secure.root.admin().list_audit_rows(request).await.unwrap();
    let rows = listed
        .into_inner()
        .rows
        .into_iter()
        .filter(|row| row.actor == actor);
    rows.map(|row| format!("{} {}: {}", row.action, row.interface, row.detail))
        .collect()
}

#[tokio::test]
async fn only_a_reader_of_the_interface_gets_contents_and_each_read_leaves_a_row() {
    let secure = SecureNode::start().await;
    with_messages(&secure, LAB).await;
    let operator = secure
        .user(
            "operator",
            &[grant(Operator, ""), grant(Reader, "pharmacy")],
        )
        .await;
    for text in responses(&operator).await {
        assert!(
            !text.contains(MARK) && text.contains("withheld: true"),
            "{text}"
        );
    }
    assert_eq!(
        rows_of(&secure, "token:operator").await,
        ["search lab/a: messages with origin 1"]
    );

    let reader = secure.user("reader", &[grant(Reader, "lab/")]).await;
    for text in responses(&reader).await {
        assert!(
            text.contains(MARK) && text.contains("withheld: false"),
            "{text}"
        );
    }
    let order = uuid::Uuid::from_bytes([9; 16]);
    let expected = [
        "read lab/a: key and headers of sequence 2",
        "search lab/a: messages with origin 1",
        "read lab/a: key of sequence 2",
        "list lab/a: keys of dead letters: sequence 1",
        "read lab/a: payload, key and headers of the dead letter of sequence 1",
        "list lab/a: held keys: sequence 1",
        &format!("list lab/a: keys of open orders: order {order}"),
    ];
    assert_eq!(rows_of(&secure, "token:reader").await, expected);
    secure.stop().await;
}

#[tokio::test]
async fn requests_with_contents_need_a_reader_and_an_operator_can_do_without() {
    let secure = SecureNode::start().await;
    with_messages(&secure, LAB).await;
    let operator = secure.user("operator", &[grant(Operator, "")]).await;
    let mut admin = operator.admin();
    let mut orders = operator.orders();
    let filter = || {
        Some(v1::DeadLetterFilter {
            key: HELD_KEY.into(),
            ..Default::default()
        })
    };
    let edit = || Some(v1::MessageEdit::default());
    let skip = v1::Decision::Skip.into();
    let edited = v1::Decision::Edit.into();
    let after_key = v1::ListHeldRequest {
        after: LAB.into(),
        after_key: "M".into(),
        ..Default::default()
    };
    let refusals = [
        failure(
            admin
                .find_messages(on_lab!(FindMessagesRequest {
                    key: HELD_KEY.into()
                }))
                .await,
        ),
        failure(
            admin
                .find_messages(on_lab!(FindMessagesRequest {
                    header: Some(header())
                }))
                .await,
        ),
        failure(
            admin
                .list_dead_letters(on_lab!(ListDeadLettersRequest { filter: filter() }))
                .await,
        ),
        failure(
            admin
                .redrive_dead_letters(on_lab!(RedriveDeadLettersRequest { filter: filter() }))
                .await,
        ),
        failure(
            admin
                .discard_dead_letters(on_lab!(DiscardDeadLettersRequest { filter: filter() }))
                .await,
        ),
        failure(admin.list_held(after_key).await),
        failure(
            admin
                .resolve_key(on_lab!(ResolveKeyRequest {
                    key: HELD_KEY.into(),
                    decision: skip
                }))
                .await,
        ),
        failure(
            admin
                .resolve_key(on_lab!(ResolveKeyRequest {
                    generation: 1,
                    decision: edited,
                    edit: edit()
                }))
                .await,
        ),
        failure(
            admin
                .resolve_message(on_lab!(ResolveMessageRequest {
                    sequence: 1,
                    decision: edited,
                    edit: edit()
                }))
                .await,
        ),
        failure(
            admin
                .redrive_dead_letter(on_lab!(RedriveDeadLetterRequest {
                    sequence: 1,
                    edit: edit()
                }))
                .await,
        ),
        failure(
            orders
                .finish_order(on_lab!(FinishOrderRequest {
                    expired: true,
                    digest: uuid(1)
                }))
                .await,
        ),
    ];
    for refusal in refusals {
        assert_eq!(refusal.reason, Reason::PermissionDenied, "{refusal:?}");
        assert!(
            refusal.text.contains("role reader") && !refusal.text.contains(MARK),
            "{refusal:?}"
        );
    }
    let resolve = |number| {
        on_lab!(ResolveKeyRequest {
            generation: number,
            decision: skip
        })
    };
    assert_eq!(
        failure(admin.resolve_key(resolve(2)).await).reason,
        Reason::NotHeld
    );
    admin.resolve_key(resolve(1)).await.unwrap();
    let discarded = admin
        .discard_dead_letters(on_lab!(DiscardDeadLettersRequest {}))
        .await
        .unwrap()
        .into_inner();
    let dead_letter = &discarded.dead_letters[0];
    assert_eq!(
        (
            discarded.withheld,
            &dead_letter.key[..],
            &*dead_letter.reason
        ),
        (true, &b""[..], "no such patient")
    );
    secure.stop().await;
}

#[tokio::test]
async fn a_search_is_recorded_under_the_identity_and_its_parameters_are_for_readers() {
    let secure = SecureNode::start().await;
    with_messages(&secure, LAB).await;
    let reader = secure.user("reader", &[grant(Reader, "lab/")]).await;
    let viewer = secure.user("viewer", &[grant(Viewer, "")]).await;
    let mut request = Request::new(on_lab!(FindMessagesRequest {
        key: HELD_KEY.into()
    }));
    for (name, value) in [
        ("ordo-actor-bin", "someone else"),
        ("ordo-why-bin", "ticket 7"),
    ] {
        request
            .metadata_mut()
            .insert_bin(name, MetadataValue::from_bytes(value.as_bytes()));
    }
    reader.admin().find_messages(request).await.unwrap();
    let long = Some(v1::Header {
        value: "ü".repeat(2_000),
        ..header()
    });
    reader
        .admin()
        .find_messages(on_lab!(FindMessagesRequest { header: long }))
        .await
        .unwrap();
    let rows = secure.audit_rows("search").await;
    let recorded = (&*rows[0].actor, &*rows[0].why, &*rows[0].detail);
    assert_eq!(
        recorded,
        (
            "token:reader",
            "ticket 7",
            "messages with key \"MARK-key-1\""
        )
    );
    assert!(rows[1].detail.len() <= 2_048 && rows[1].detail.ends_with("ü..."));
    for (user, sees) in [(reader, true), (viewer, false)] {
        let listed = user
            .admin()
            .list_audit_rows(v1::ListAuditRowsRequest::default())
            .await
            .unwrap()
            .into_inner();
        assert!(listed.filtered && listed.last_hash.is_empty());
        assert!(listed.rows.iter().all(|row| row.hash.is_empty()));
        assert!(listed.rows.iter().any(|row| row.action == "search"));
        assert_eq!(format!("{listed:?}").contains(MARK), sees);
    }
    secure.stop().await;
}

#[tokio::test]
async fn items_are_read_by_a_producer_without_a_row_and_by_a_reader_with_one() {
    let secure = SecureNode::start().await;
    with_messages(&secure, LAB).await;
    let order = uuid::Uuid::from_bytes([9; 16]);
    let row = format!("read lab/a: keys and payloads of items 1 to 1 of order {order}");
    for (name, role, rows) in [
        ("producer", Producer, vec![]),
        ("reader", Reader, vec![row]),
    ] {
        let user = secure.user(name, &[grant(role, LAB)]).await;
        let request = on_lab!(ListItemsRequest {
            order_id: uuid(9),
            with_payloads: true
        });
        let listed = user
            .orders()
            .list_items(request)
            .await
            .unwrap()
            .into_inner();
        assert_eq!(listed.items[0].payload, "MARK-part");
        assert_eq!(rows_of(&secure, &format!("token:{name}")).await, rows);
    }
    secure.stop().await;
}

#[tokio::test]
async fn the_log_only_mode_withholds_nothing_and_audits_callers_with_an_identity() {
    let secure = SecureNode::in_mode(AccessMode::Log).await;
    with_messages(&secure, LAB).await;
    for user in [secure.with_secret(None), secure.user("nobody", &[]).await] {
        assert!(
            responses(&user)
                .await
                .iter()
                .all(|text| text.contains(MARK))
        );
    }
    let reads = secure.audit_rows("read").await;
    assert_eq!(
        reads.iter().map(|row| &row.actor).collect::<Vec<_>>(),
        ["token:nobody"; 3]
    );
    secure.stop().await;
}

#[tokio::test]
async fn a_node_that_cannot_commit_the_row_returns_no_contents() {
    let secure = SecureNode::in_mode(AccessMode::Log).await;
    let create = v1::CreateTokenRequest {
        name: "reader".into(),
        valid_for_ms: 3_600_000,
    };
    let token = secure
        .root
        .access()
        .create_token(create)
        .await
        .unwrap()
        .into_inner();
    with_messages(&secure, LAB).await;
    let second = |config: &mut Config, _: &mut Seams| {
        (config.node_id, config.peers[0].node_id) = (2, 2);
        config.access = secure.node.context().config.access.clone();
    };
    let mut learner = start_with(second).await;
    let add = v1::AddNodeRequest {
        node_id: 2,
        peer_address: learner.handle().peer.to_string(),
        public_address: learner.handle().public.to_string(),
        replace: false,
    };
    secure.root.admin().add_node(add).await.unwrap();
    let get = || {
        on_lab!(GetMessageRequest {
            sequence: 2,
            stale_ok: true
        })
    };
    // A caller without an identity needs no row.
    let caught_up = async { while learner.admin.get_message(get()).await.is_err() {} };
    tokio::time::timeout(PATIENCE, caught_up).await.unwrap();
    let mut request = Request::new(get());
    let bearer = format!("Bearer {}", token.secret).parse().unwrap();
    request.metadata_mut().insert("authorization", bearer);
    assert_eq!(
        failure(learner.admin.get_message(request).await).reason,
        Reason::NotLeader
    );
    learner.stop().await;
    secure.stop().await;
}
