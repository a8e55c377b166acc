use ordo_client::proto::{self, MessageEventKind, MessageStatus, ReplyKind, SearchGapKind};

use super::*;

fn listing(cursor: &str, limit: u32) -> PageFetcher {
    let paging = MessagePaging {
        cursor: cursor.to_owned(),
        limit,
        count: true,
        is_export: false,
    };
    PageFetcher::new(&MessageListFilter::default(), &paging).unwrap()
}

fn delivered(reply: ReplyKind) -> proto::DeliveryResult {
    proto::DeliveryResult {
        destination: "lab".into(),
        state: proto::DeliveryState::Delivered.into(),
        reply: reply.into(),
        ..Default::default()
    }
}

fn response(sequences: &[u64], newer: &str, older: &str) -> BrowseMessagesResponse {
    let messages = sequences.iter().map(|sequence| proto::Message {
        interface: "lab".into(),
        sequence: *sequence,
        status: MessageStatus::Delivered.into(),
        results: vec![delivered(ReplyKind::Accepted)],
        ..Default::default()
    });
    BrowseMessagesResponse {
        messages: messages.collect(),
        newer_cursor: newer.into(),
        older_cursor: older.into(),
        ..Default::default()
    }
}

fn sequences(page: &Page) -> Vec<u64> {
    page.messages.iter().map(|it| it.sequence).collect()
}

#[test]
fn a_page_is_filled_by_several_calls_in_either_direction() {
    let mut older = listing("", 3);
    assert!(older.page().is_none());
    assert!(older.add(response(&[9], "", "a")));
    assert_eq!(older.page().unwrap().continue_cursor, "oa");
    let request = &older.request;
    assert_eq!(
        (request.cursor.as_str(), request.limit, request.count),
        ("a", 2, false)
    );
    assert!(!older.add(response(&[7, 5], "b", "c")));
    let page = older.into_page();
    assert_eq!(sequences(&page), [9, 7, 5]);
    assert_eq!(
        [
            &page.newer_cursor,
            &page.older_cursor,
            &page.continue_cursor
        ],
        ["", "oc", ""]
    );
    assert_eq!(page.count_text(), "at least 3 messages match");

    let mut newer = listing("nx", 3);
    assert_eq!(newer.request.cursor, "x");
    assert!(newer.add(response(&[5], "a", "b")));
    assert!(!newer.add(response(&[9], "", "c")));
    let page = newer.into_page();
    assert_eq!(sequences(&page), [9, 5]);
    assert_eq!([&page.newer_cursor, &page.older_cursor], ["", "ob"]);

    let mut whole = listing("", 5_000);
    assert_eq!(whole.request.limit, ROWS_PER_CALL_MAX);
    assert!(whole.add(response(&[], "", "a")) && !whole.add(response(&[1], "b", "")));
    assert_eq!(whole.into_page().count_text(), "1 message matches");
}

#[test]
fn a_file_has_no_formula_and_says_what_it_leaves_out() {
    let mut listing = listing("", 2);
    for sequence in [9, 8] {
        let mut response = response(&[sequence], "", "a");
        response.columns = vec!["PID-3.1".into()];
        response.messages[0].headers = vec![proto::Header {
            name: "PID-3.1".into(),
            value: "=1+1".into(),
        }];
        response.gaps = vec![proto::SearchGap {
            kind: SearchGapKind::PayloadsNotKept.into(),
            interfaces: 1,
            examples: vec!["lab".into()],
            messages: 20,
        }];
        listing.add(response);
    }
    let page = listing.into_page();
    let file = String::from_utf8(page.file(SpreadsheetFormat::Csv)).unwrap();
    let lines: Vec<_> = file.lines().collect();
    assert!(lines[0].contains(r#""Outcome","Patient","Key""#), "{file}");
    assert!(lines[1].contains(r#""delivered","'=1+1","","accepted""#));
    assert!(lines[3].contains("cut off: older messages"), "{file}");
    assert!(lines[4].contains("40 messages of lab could not"), "{file}");
    assert_eq!(
        page.table(false).lines().next(),
        Some("SEQUENCE  OUTCOME    PATIENT  ANSWER")
    );
}

#[test]
fn a_late_rejection_is_not_shown_as_delivered_and_a_message_without_results_has_no_answer() {
    let row = |results, only| {
        let message = proto::Message {
            status: MessageStatus::Delivered.into(),
            results,
            ..Default::default()
        };
        ListedMessage::new(message, false, only)
    };
    let late = || vec![delivered(ReplyKind::Rejected)];
    assert_eq!(
        row(late(), "").standing,
        "rejected by lab after its delivery"
    );
    assert_eq!(row(late(), "log").state, "delivered");
    assert!(row(Vec::new(), "").answer.is_none());
}

#[test]
fn a_copy_is_listed_at_its_own_time() {
    let event = |kind: MessageEventKind, at_ms, reason: &str| proto::MessageEvent {
        kind: kind.into(),
        at_ms,
        reason: reason.into(),
        ..Default::default()
    };
    for (made_at_ms, expected) in [(0, 20), (21, 21)] {
        let message = proto::Message {
            sequence: 4,
            resend_of: 1,
            made_at_ms,
            events: vec![
                event(MessageEventKind::Accepted, 10, ""),
                event(MessageEventKind::Resent, 20, "from sequence 1"),
                event(MessageEventKind::Resent, 30, "as sequence 9"),
            ],
            ..Default::default()
        };
        let row = ListedMessage::new(message, false, "");
        assert_eq!((row.accepted_at_ms, row.listed_at_ms()), (10, expected));
    }
}

#[test]
fn a_skipped_message_says_whether_it_failed_or_was_filtered() {
    use MessageEventKind::{Filtered, GivenUp, Rejected, Retried};
    for (kinds, standing) in [
        ([Retried, Filtered], "filtered in check: why (copy of #3)"),
        ([Rejected, GivenUp], "failed in check: why (copy of #3)"),
    ] {
        let events = kinds.map(|kind| proto::MessageEvent {
            kind: kind.into(),
            place: "check".into(),
            reason: "why".into(),
            at_ms: 1,
            related_sequence: 0,
            code: String::new(),
        });
        let message = proto::Message {
            status: MessageStatus::Skipped.into(),
            events: events.into(),
            redrive_of: 3,
            ..Default::default()
        };
        let row = ListedMessage::new(message, false, "");
        assert_eq!(row.standing, standing);
        assert_eq!(format!("{} {}", row.state, row.detail), standing);
    }
}

#[test]
fn a_resend_is_not_delivered_because_its_original_is() {
    let message = proto::Message {
        sequence: 4,
        resend_of: 1,
        status: MessageStatus::Ready.into(),
        outcomes: vec![proto::MessageOutcome {
            destination: "lab".into(),
            status: MessageStatus::Delivered.into(),
            sequence: 1,
            corrected: false,
        }],
        events: vec![proto::MessageEvent {
            kind: MessageEventKind::Edited.into(),
            place: "lab".into(),
            ..Default::default()
        }],
        ..Default::default()
    };
    let row = ListedMessage::new(message, false, "");
    assert_eq!(row.standing, "waiting (copy of #1) (edited for lab)");
    assert!(row.answer.is_none());
}

#[test]
fn a_row_says_that_it_was_edited_and_what_became_of_its_resend() {
    let message = proto::Message {
        sequence: 2,
        edits: 1,
        status: MessageStatus::Delivered.into(),
        resends: vec![proto::MessageOutcome {
            destination: "lab".into(),
            status: MessageStatus::Skipped.into(),
            sequence: 3,
            corrected: false,
        }],
        ..Default::default()
    };
    let row = ListedMessage::new(message, false, "");
    assert_eq!(
        row.standing,
        "delivered (edited) (resent to lab as #3: not delivered)"
    );
}

#[test]
fn a_payload_is_searched_by_field_or_by_text() {
    for (text, field, value, exact) in [
        ("PID-3.1=12345", "PID-3.1", "12345", true),
        ("PID.3.1=12345", "PID-3.1", "12345", true),
        ("obr-4 ~ CBC", "OBR-4", "CBC", false),
        ("PV1-3=a~b=c", "PV1-3", "a~b=c", true),
        ("dose=5 µg", "", "dose=5 µg", false),
        ("PID-=1", "", "PID-=1", false),
    ] {
        let filter = payload_filter(text).unwrap();
        assert_eq!(
            (filter.field.as_str(), filter.value.as_str(), filter.exact),
            (field, value, exact)
        );
    }
    for wrong in ["", "PID-3=", &"x".repeat(1_025)] {
        assert!(payload_filter(wrong).is_err(), "{wrong}");
    }
    assert!(field_filter("12345").is_err());
}
