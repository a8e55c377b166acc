//! Queries across interfaces: their pages, their roles and their audit rows.

use super::disclosure::with_messages;
use super::secure::{SecureNode, TokenChannel, User, failure, grant};
use super::*;
use ordo_wire::v1::search_service_client::SearchServiceClient;
use std::collections::BTreeSet;
use tonic::Request;
use v1::MatchedBy;
use v1::Role::{Reader, Viewer};

pub(super) fn client(user: &User) -> SearchServiceClient<TokenChannel> {
    SearchServiceClient::new(user.channel.clone())
}

pub(super) fn masked<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    let value = "withhold".parse().unwrap();
    request.metadata_mut().insert("ordo-contents", value);
    request
}

/// Two interfaces, each with a dead letter (1) and a pending message (2).
async fn two_interfaces() -> SecureNode {
    let secure = SecureNode::start().await;
    with_messages(&secure, "lab/a").await;
    with_messages(&secure, "lab/b").await;
    secure
}

/// The action and the detail of an identity's audit rows, newest first, read one at a time.
pub(super) async fn rows_of(secure: &SecureNode, actor: &str) -> Vec<String> {
    let mut request = v1::SearchAuditRowsRequest {
        newest_first: true,
        actor: actor.to_uppercase(),
        list: Some(v1::ListAuditRowsRequest {
            limit: 1,
            ..Default::default()
        }),
        ..Default::default()
    };
    let mut rows = Vec::new();
    loop {
        let page = client(&secure.root)
            .search_audit_rows(request.clone())
            .await;
        let page = page.unwrap().into_inner().page.unwrap();
        rows.extend(
            page.rows
                .iter()
                .map(|row| format!("{} {}", row.action, row.detail)),
        );
        if !page.more {
            return rows;
        }
        request.before_number = page.through_number;
    }
}

/// All hits of a text, fetched one at a time, and the number of interfaces that were searched by ids only.
async fn hits(user: &User, text: &str) -> (Vec<(String, MatchedBy)>, u64) {
    let mut request = v1::SearchMessagesRequest {
        text: text.to_owned(),
        limit: 1,
        ..Default::default()
    };
    let mut hits = Vec::new();
    let mut ids_only = 0;
    loop {
        let page = client(user).search_messages(request.clone()).await;
        let page = page.unwrap().into_inner();
        assert!(page.hits.len() <= 1 && !page.next_cursor.contains("MARK"));
        ids_only += page.interfaces_ids_only;
        for hit in &page.hits {
            let message = hit.message.as_ref().unwrap();
            hits.push((
                format!("{} {}", message.interface, message.sequence),
                hit.matched_by(),
            ));
        }
        if page.next_cursor.is_empty() {
            assert_eq!((page.interfaces_searched, page.interfaces_total), (2, 2));
            return (hits, ids_only);
        }
        request.cursor = page.next_cursor;
    }
}

#[tokio::test]
async fn a_text_is_tried_in_every_way_that_the_caller_may_use() {
    let secure = two_interfaces().await;
    let all = |by, places: &[&str]| {
        places
            .iter()
            .map(|it| ((*it).to_owned(), by))
            .collect::<Vec<_>>()
    };
    let every = ["lab/a 1", "lab/a 2", "lab/b 1", "lab/b 2"];
    let root = &secure.root;
    let second = ["lab/a 2", "lab/b 2"];
    let id = uuid::Uuid::from_bytes([2; 16]).to_string();
    assert_eq!(
        hits(root, "MARK-header").await.0,
        all(MatchedBy::Header, &every)
    );
    assert_eq!(
        hits(root, "MARK-key-2").await.0,
        all(MatchedBy::Key, &second)
    );
    assert_eq!(hits(root, &id).await.0, all(MatchedBy::MessageId, &second));
    assert_eq!(hits(root, "#2").await.0, all(MatchedBy::Sequence, &second));
    assert_eq!(hits(root, "").await.0, all(MatchedBy::Time, &every));
    assert_eq!(hits(root, "3").await.0, []);
    let in_one = v1::FindMessagesRequest {
        interface: "lab/a".to_owned(),
        message_id: uuid(2),
        ..Default::default()
    };
    let found = root.admin().find_messages(in_one).await.unwrap();
    let found = found.into_inner().messages;
    assert_eq!(found.iter().map(|it| it.sequence).collect::<Vec<_>>(), [2]);

    let user = secure
        .user("half", &[grant(Viewer, ""), grant(Reader, "lab/b")])
        .await;
    assert_eq!(
        hits(&user, "MARK-key-2").await,
        (all(MatchedBy::Key, &["lab/b 2"]), 1)
    );
    assert_eq!(
        rows_of(&secure, "token:half").await,
        ["search all interfaces: messages with limit 1, text \"MARK-key-2\""]
    );
    let by_id = v1::SearchMessagesRequest {
        text: id,
        ..Default::default()
    };
    let page = client(&user)
        .search_messages(by_id)
        .await
        .unwrap()
        .into_inner();
    let keys = page.hits.iter().map(|hit| hit.message.clone().unwrap().key);
    assert_eq!(keys.collect::<Vec<_>>(), ["", "MARK-key-2"]);
    assert!(page.withheld && page.not_indexed_examples.is_empty());
    let by_key = v1::SearchMessagesRequest {
        key: "MARK-key-2".into(),
        ..Default::default()
    };
    let denied = failure(client(&user).search_messages(by_key).await);
    assert_eq!(denied.reason, Reason::PermissionDenied);
    secure.stop().await;
}

#[tokio::test]
async fn dead_letters_are_counted_alike_from_groups_and_from_rows_and_listed_in_pages() {
    let secure = two_interfaces().await;
    let summary = async |filter| {
        let request = v1::SummarizeDeadLettersRequest {
            filter: Some(filter),
            ..Default::default()
        };
        let summary = client(&secure.root).summarize_dead_letters(request).await;
        summary.map(tonic::Response::into_inner)
    };
    let any = v1::DeadLetterFilter::default;
    let all = summary(any()).await.unwrap();
    let groups = all
        .groups
        .iter()
        .map(|it| (&*it.stage, &*it.reason, it.dead_letters));
    assert_eq!(
        groups.collect::<BTreeSet<_>>(),
        [
            ("lab/a", "no such patient", 1),
            ("lab/b", "no such patient", 1)
        ]
        .into()
    );
    let from_rows = summary(v1::DeadLetterFilter {
        reason: "PATIENT".into(),
        ..any()
    });
    assert_eq!(from_rows.await.unwrap(), all);
    let during = |failed_from_ms, failed_before_ms| v1::DeadLetterFilter {
        failed_from_ms,
        failed_before_ms,
        ..any()
    };
    assert_eq!(summary(during(1, u64::MAX)).await.unwrap(), all);
    for outside in [during(1, 2), during(u64::MAX - 1, 0)] {
        assert_eq!(summary(outside).await.unwrap().interfaces, []);
    }
    let group = all.groups[0].id.clone();
    let one = summary(v1::DeadLetterFilter { group, ..any() })
        .await
        .unwrap();
    assert_eq!(
        (&one.groups[..], one.interfaces.len()),
        (&all.groups[..1], 1)
    );
    let wrong = summary(v1::DeadLetterFilter {
        group: "17".into(),
        ..any()
    });
    assert!(failure(wrong.await).text.contains("filter.group is \"17\""));

    let mut request = v1::SearchDeadLettersRequest {
        limit: 1,
        ..Default::default()
    };
    for (interface, is_last) in [("lab/a", false), ("lab/b", true)] {
        let page = client(&secure.root)
            .search_dead_letters(request.clone())
            .await;
        let page = page.unwrap().into_inner();
        assert_eq!(
            page.dead_letters
                .iter()
                .map(|it| &*it.interface)
                .collect::<Vec<_>>(),
            [interface]
        );
        assert_eq!(page.next_cursor.is_empty(), is_last);
        request.cursor = page.next_cursor;
    }
    secure.stop().await;
}

#[tokio::test]
async fn a_reader_who_declines_contents_leaves_no_row_until_reading_them() {
    let secure = two_interfaces().await;
    let user = secure.user("reader", &[grant(Reader, "")]).await;
    let mut admin = user.admin();
    let interface = || "lab/a".to_owned();
    let message = v1::GetMessageRequest {
        interface: interface(),
        sequence: 2,
        ..Default::default()
    };
    let copies = v1::FindMessagesRequest {
        interface: interface(),
        origin: 1,
        ..Default::default()
    };
    let dead_letters = v1::SearchDeadLettersRequest {
        filter: Some(v1::DeadLetterFilter {
            through_sequence: 1,
            ..Default::default()
        }),
        ..Default::default()
    };
    for text in [
        format!("{:?}", admin.get_message(masked(message)).await),
        format!("{:?}", admin.find_messages(masked(copies)).await),
        format!(
            "{:?}",
            admin
                .list_held(masked(v1::ListHeldRequest::default()))
                .await
        ),
        format!(
            "{:?}",
            client(&user)
                .search_dead_letters(masked(dead_letters))
                .await
        ),
    ] {
        assert!(
            !text.contains("MARK") && text.contains("withheld: true"),
            "{text}"
        );
    }
    assert_eq!(rows_of(&secure, "token:reader").await, [""; 0]);

    let read = |sequence, payload_bytes_max| v1::ReadMessageRequest {
        interface: interface(),
        sequence,
        payload_bytes_max,
        ..Default::default()
    };
    for (sequence, bytes_max, payload) in [(1, 0, "MARK-payload"), (2, 4, "MARK")] {
        let contents = client(&user).read_message(read(sequence, bytes_max)).await;
        let contents = contents.unwrap().into_inner();
        assert_eq!(
            (&contents.payload[..], contents.payload_bytes),
            (payload.as_bytes(), 12)
        );
        assert_eq!(contents.key, format!("MARK-key-{sequence}"));
    }
    let missing = failure(client(&user).read_message(read(3, 0)).await);
    assert_eq!(missing.reason, Reason::UnknownMessage);
    assert_eq!(
        rows_of(&secure, "token:reader").await,
        [2, 1].map(|it| format!("read payload, key and headers of sequence {it}"))
    );
    secure.stop().await;
}
