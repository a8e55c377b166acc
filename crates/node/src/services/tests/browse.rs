//! The list of messages, compared with a plain filter of all messages. In tests a call does very little work, so a few
//! dozen messages reach every limit.

use super::disclosure::with_messages;
use super::search::{client, masked, rows_of};
use super::secure::{SecureNode, failure, grant};
use super::*;
use crate::calls::change::propose;
use crate::leader::LeaderView;
use ordo_core::{Command, ForgetFinished, INDEX_BLOCK, InterfaceId, Sequence};
use ordo_wire::v1::search_service_client::SearchServiceClient;
use std::sync::atomic::{AtomicU64, Ordering};
use v1::Role::{Reader, Viewer};
use v1::work_report::Outcome;
use v1::{BrowseMessagesRequest as Request, OutcomeFilter, SearchGapKind};

const DEFAULT: &str = "default";
const SECOND: &str = "second";
const THIRD: &str = "third";

/// What the test knows of a sequence.
#[derive(Clone, Debug)]
struct Row {
    time_ms: u64,
    name: &'static str,
    sequence: u64,
    /// Number of the original, from which its key, header and payload follow.
    n: u8,
    is_copy: bool,
    is_for_second: bool,
    outcome: OutcomeFilter,
    has_payload: bool,
}

struct Lab {
    node: Node,
    clock: Arc<AtomicU64>,
    rows: Vec<Row>,
    /// Number of the next original.
    next: u8,
}

type Places = Vec<(String, u64)>;

fn mrn(n: u8) -> v1::Header {
    v1::Header {
        name: "mrn".into(),
        value: format!("m{}", n % 2),
    }
}

fn by_payload(field: &str, value: &str) -> Option<v1::PayloadFilter> {
    Some(v1::PayloadFilter {
        field: field.into(),
        value: value.into(),
        exact: false,
        in_original: false,
    })
}

fn config(name: &str, destinations: &[&str], keep_payload_hours: u32) -> v1::InterfaceConfig {
    let destination = |name: &&str| v1::DestinationConfig {
        name: (*name).into(),
        ..Default::default()
    };
    v1::InterfaceConfig {
        destinations: destinations.iter().map(destination).collect(),
        dedup_messages: 2,
        keep_payload_hours,
        indexed_headers: (name != "d").then(|| mrn(0).name).into_iter().collect(),
        kept_headers: Some(v1::KeptHeaders {
            names: vec![mrn(0).name],
        }),
        ..stages(&[name])
    }
}

impl Row {
    const fn is_hl7(&self) -> bool {
        self.n % 7 != 6
    }

    /// Returns true if it passes all filters but that of the payload.
    fn is_candidate(&self, request: &Request) -> bool {
        let has_term = !self.is_copy && self.name != "d";
        self.is_in_range(request)
            && (request.outcome == 0 || request.outcome() == self.outcome)
            && (request.destination != SECOND || self.is_for_second)
            && (request.key.is_empty() || request.key == format!("k{}", self.n % 3))
            && (request.header.as_ref()).is_none_or(|it| has_term && *it == mrn(self.n))
    }

    fn is_in_range(&self, request: &Request) -> bool {
        (request.interface.is_empty() || request.interface == self.name)
            && self.time_ms >= request.accepted_from_ms
            && (request.accepted_before_ms == 0 || self.time_ms < request.accepted_before_ms)
    }

    fn matches(&self, request: &Request) -> bool {
        let has = |it: &v1::PayloadFilter| {
            let is_read = self.has_payload && (it.field.is_empty() || self.is_hl7());
            is_read && it.value == format!("P{}", self.n % 4)
        };
        self.is_candidate(request) && request.payload.as_ref().is_none_or(has)
    }
}

impl Lab {
    fn last(&self, name: &str) -> Option<&Row> {
        self.rows.iter().rfind(|row| row.name == name)
    }

    /// Sends messages to each of the interfaces, all at the same time. Those of "d" stay in their stage.
    async fn send(&mut self, names: &[&'static str], count: usize) {
        let time_ms = self.clock.fetch_add(1_000, Ordering::Relaxed) + 1_000;
        let mut ingest = self.node.ingest().await;
        for &name in names {
            let mut messages = Vec::new();
            for _ in 0..count {
                let n = self.next;
                self.next += 1;
                let row = Row {
                    time_ms,
                    name,
                    sequence: self.last(name).map_or(0, |row| row.sequence) + 1,
                    n,
                    is_copy: false,
                    is_for_second: name == "a" && n % 5 != 3,
                    outcome: match (name, n % 5) {
                        ("a" | "c", 1) => OutcomeFilter::Failed,
                        ("a" | "b" | "c", 2) => OutcomeFilter::Filtered,
                        _ => OutcomeFilter::Waiting,
                    },
                    has_payload: true,
                };
                let header = if row.is_hl7() { "MSH|^~\\&|W\r" } else { "" };
                messages.push(v1::IngestMessage {
                    key: format!("k{}", n % 3).into(),
                    headers: vec![mrn(n)],
                    payload: format!("{header}PID|1||p{}", n % 4).into(),
                    ..message(n + 1, b"")
                });
                self.rows.push(row);
            }
            ingest.send(batch(name, messages)).await;
            let (last, _) = accepted(&ingest.results(count).await[count - 1]);
            if name != "d" {
                self.work(name, count).await;
                let request = v1::GetInterfaceRequest { name: name.into() };
                eventually("the messages are released", async || {
                    let got = self.node.admin.clone().get_interface(request.clone()).await;
                    got.unwrap()
                        .into_inner()
                        .interface
                        .filter(|it| it.watermark == last)
                })
                .await;
            }
        }
    }

    async fn work(&self, name: &str, count: usize) {
        let mut work = self.node.work(&[name], 100).await;
        let mut reports = Vec::new();
        for assignment in work.assignments(count).await {
            let is_it = |row: &&Row| row.name == name && row.sequence == assignment.sequence;
            let row = self.rows.iter().find(is_it).unwrap();
            let outcome = match row.outcome {
                OutcomeFilter::Failed => Outcome::Reject(v1::WorkReject::default()),
                OutcomeFilter::Filtered => Outcome::Filter(v1::WorkFilter::default()),
                _ => Outcome::Complete(v1::WorkComplete {
                    destinations: (row.n % 5 == 3)
                        .then(|| DEFAULT.to_owned())
                        .into_iter()
                        .collect(),
                    ..Default::default()
                }),
            };
            reports.push(report(&assignment, outcome));
        }
        work.report(reports).await;
        let mut results = 0;
        while results < count {
            results += work.next().await.results.len();
        }
    }

    /// Acknowledges a destination's messages through `last`, which is meant for it.
    async fn acknowledge(&self, name: &str, destination: &str, last: u64) {
        let subscribe = v1::Subscribe {
            subscription: 7,
            interface: name.into(),
            destination: destination.into(),
            consumer_id: uuid(100),
            name: "lab".into(),
            ..Default::default()
        };
        let first = v1::DeliverRequest {
            subscribe: vec![subscribe],
            heartbeat: 1,
            ..Default::default()
        };
        let mut client = DeliveryServiceClient::new(self.node.channel.clone());
        let mut calls = Calls::open(Some(first), |requests| client.deliver(requests)).await;
        let mut epoch = 0;
        let mut through = 0;
        while through < last {
            let response = calls.next().await;
            for state in &response.states {
                if let Some(subscription_state::State::Granted(granted)) = &state.state {
                    epoch = granted.epoch;
                }
            }
            if let Some(delivery) = deliveries(&response).last() {
                through = delivery.sequence;
                let ack = v1::answer::Answer::Ack(v1::AnswerAck::default());
                calls.send(answer(through, epoch, ack)).await;
            }
        }
        let request = v1::GetInterfaceRequest { name: name.into() };
        eventually("the answers are applied", async || {
            let got = self.node.admin.clone().get_interface(request.clone()).await;
            let mut all = got
                .unwrap()
                .into_inner()
                .interface?
                .destinations
                .into_iter();
            all.find(|it| it.name == destination && it.checkpoint >= last)
        })
        .await;
    }

    /// Acknowledges everything for each of the destinations.
    async fn deliver(&mut self, name: &str, destinations: &[&str]) {
        for &destination in destinations {
            let is_meant = |row: &&Row| {
                row.name == name && (destination == DEFAULT || !row.is_copy && row.n % 5 != 3)
            };
            let last = self.rows.iter().rfind(is_meant).unwrap().sequence;
            self.acknowledge(name, destination, last).await;
        }
        for row in self.rows.iter_mut().filter(|row| row.name == name) {
            row.has_payload = name != "c" || row.outcome == OutcomeFilter::Failed;
            if row.outcome == OutcomeFilter::Waiting {
                row.outcome = OutcomeFilter::Delivered;
            }
        }
    }

    /// Resends the last delivered message of "a".
    async fn resend(&mut self) {
        let is_it = |row: &&Row| row.name == "a" && row.outcome == OutcomeFilter::Delivered;
        let origin = self.rows.iter().rfind(is_it).unwrap();
        let last = self.last("a").unwrap();
        let request = v1::ResendMessagesRequest {
            interface: "a".into(),
            destination: DEFAULT.into(),
            from_sequence: origin.sequence,
            through_sequence: origin.sequence,
            out_of_order: true,
            ..Default::default()
        };
        self.node
            .admin
            .clone()
            .resend_messages(request)
            .await
            .unwrap();
        self.rows.push(Row {
            time_ms: self.clock.load(Ordering::Relaxed),
            sequence: last.sequence + 1,
            is_copy: true,
            is_for_second: false,
            outcome: OutcomeFilter::Waiting,
            ..origin.clone()
        });
    }

    async fn page(&self, request: &Request, cursor: &str) -> v1::BrowseMessagesResponse {
        let request = Request {
            cursor: cursor.into(),
            ..request.clone()
        };
        let mut client = SearchServiceClient::new(self.node.channel.clone());
        client.browse_messages(request).await.unwrap().into_inner()
    }

    /// All pages from the newest on. Checks that the way back from the last one has the same messages.
    async fn pages(&self, request: &Request) -> (Places, Vec<v1::BrowseMessagesResponse>) {
        let places = |page: &v1::BrowseMessagesResponse| {
            assert!(page.messages.len() <= request.limit as usize);
            page.messages
                .iter()
                .map(|it| (it.interface.clone(), it.sequence))
                .collect::<Places>()
        };
        let mut pages = vec![self.page(request, "").await];
        while let Some(page) = pages.last().filter(|it| !it.older_cursor.is_empty()) {
            let is_full = page.messages.len() == request.limit as usize;
            assert!(
                page.messages_passed > 0 && is_full != page.incomplete,
                "{request:?} {page:?}"
            );
            pages.push(self.page(request, &page.older_cursor).await);
        }
        let listed: Places = pages.iter().flat_map(places).collect();
        let last = pages.last().unwrap();
        let mut back = places(last);
        let mut cursor = last.newer_cursor.clone();
        while !cursor.is_empty() {
            let page = self.page(request, &cursor).await;
            back.splice(..0, places(&page));
            cursor = page.newer_cursor;
        }
        assert_eq!(back, listed, "{request:?}");
        (listed, pages)
    }

    /// Compares all pages with the rows that match.
    async fn check(&self, request: &Request) {
        let mut rows: Vec<_> = self
            .rows
            .iter()
            .filter(|row| row.matches(request))
            .collect();
        rows.sort_by_key(|row| std::cmp::Reverse((row.time_ms, row.name, row.sequence)));
        let expected: Places = rows
            .iter()
            .map(|row| (row.name.into(), row.sequence))
            .collect();
        let (listed, pages) = self.pages(request).await;
        assert_eq!(listed, expected, "{request:?}");
        for (message, row) in pages.iter().flat_map(|page| &page.messages).zip(rows) {
            assert_eq!(message.headers, [mrn(row.n)], "{row:?}");
        }
        let total = self
            .rows
            .iter()
            .filter(|row| row.is_in_range(request))
            .count() as u64;
        let passed: u64 = pages.iter().map(|page| page.messages_passed).sum();
        assert_eq!(
            (pages[0].messages_total, passed),
            (total, total),
            "{request:?}"
        );
        let counted = Request {
            count: true,
            ..request.clone()
        };
        let counted = self.page(&counted, "").await;
        if counted.matches_exact {
            assert_eq!(counted.matches, expected.len() as u64, "{request:?}");
        } else {
            assert!(counted.matches <= expected.len() as u64, "{request:?}");
        }
        if let Some(filter) = &request.payload {
            let sum = |kind| {
                let gaps = pages.iter().flat_map(|page| &page.gaps);
                gaps.filter(|gap| gap.kind() == kind)
                    .map(|gap| gap.messages)
                    .sum::<u64>()
            };
            let rows = || self.rows.iter().filter(|row| row.is_candidate(request));
            let not_kept = rows().filter(|row| !row.has_payload).count() as u64;
            let not_hl7 =
                rows().filter(|row| row.has_payload && !row.is_hl7() && !filter.field.is_empty());
            let gaps = (
                sum(SearchGapKind::PayloadsNotKept),
                sum(SearchGapKind::NotHl7),
            );
            assert_eq!(gaps, (not_kept, not_hl7.count() as u64), "{request:?}");
        }
    }
}

/// Interfaces with expired records, old dead letters, records, copies and slots. Returns the time before the first message.
async fn lab() -> (Lab, u64) {
    let start_ms = (Seams::default().wall)();
    let clock = Arc::new(AtomicU64::new(start_ms));
    let wall = Arc::clone(&clock);
    let node = start_with(|_, seams| seams.wall = Arc::new(move || wall.load(Ordering::Relaxed)));
    let mut lab = Lab {
        node: node.await.initialized().await,
        clock,
        rows: Vec::new(),
        next: 0,
    };
    let a = lab
        .node
        .create("a", config("a", &[DEFAULT, SECOND], 1))
        .await;
    lab.node
        .create("b", config("b", &[SECOND, DEFAULT], 1))
        .await;
    lab.node.create("c", config("c", &[DEFAULT], 0)).await;
    lab.node.create("d", config("d", &[DEFAULT], 0)).await;
    lab.node.create("e", config("e", &[DEFAULT], 0)).await;
    lab.send(&["a", "d"], 8).await;
    lab.send(&["a", "b", "c"], 7).await;
    lab.deliver("a", &[DEFAULT, SECOND]).await;
    lab.deliver("b", &[DEFAULT, SECOND]).await;
    let update = v1::UpdateInterfaceRequest {
        name: "b".into(),
        config_version: 1,
        config: Some(config("b", &[DEFAULT], 1)),
        ..Default::default()
    };
    lab.node.admin.update_interface(update).await.unwrap();
    lab.send(&["c"], 3).await;
    for _ in 0..4 {
        lab.resend().await;
    }
    lab.send(&["a", "c", "d"], 3).await;
    lab.deliver("a", &[DEFAULT, SECOND]).await;
    lab.deliver("c", &[DEFAULT]).await;
    lab.resend().await;
    lab.send(&["b", "c"], 2).await;
    lab.send(&["a", "d"], 6).await;
    let forget = Command::ForgetFinished(ForgetFinished {
        interface: InterfaceId(uuid::Uuid::from_slice(&a.interface_id).unwrap()),
        through: Sequence(9),
    });
    propose(lab.node.context(), None, forget, Vec::new())
        .await
        .unwrap();
    let is_kept =
        |row: &Row| row.name != "a" || row.sequence > 9 || row.outcome == OutcomeFilter::Failed;
    lab.rows.retain(is_kept);
    (lab, start_ms)
}

#[tokio::test]
#[ignore = "slow"]
async fn paging_in_either_direction_lists_each_match_once() {
    let (mut lab, start_ms) = lab().await;
    let outcome = |outcome: OutcomeFilter| Request {
        outcome: outcome.into(),
        ..Default::default()
    };
    let any = Request::default;
    let filters = [
        any(),
        outcome(OutcomeFilter::Delivered),
        outcome(OutcomeFilter::Failed),
        outcome(OutcomeFilter::Filtered),
        outcome(OutcomeFilter::Cancelled),
        outcome(OutcomeFilter::Waiting),
        Request {
            destination: SECOND.into(),
            ..any()
        },
        Request {
            destination: DEFAULT.into(),
            ..outcome(OutcomeFilter::Delivered)
        },
        Request {
            key: "k0".into(),
            ..any()
        },
        Request {
            header: Some(mrn(1)),
            ..any()
        },
        Request {
            key: "k1".into(),
            header: Some(mrn(1)),
            ..outcome(OutcomeFilter::Failed)
        },
        Request {
            payload: by_payload("", "P1"),
            ..any()
        },
        Request {
            payload: by_payload("PID-3", "P2"),
            ..any()
        },
        Request {
            key: "k2".into(),
            payload: by_payload("PID-3", "P0"),
            ..any()
        },
    ];
    let from_ms = start_ms + 2_000;
    let before_ms = start_ms + 5_000;
    let parts = [
        ("", 2, from_ms, before_ms),
        ("a", 4, 0, 0),
        ("a", 100, from_ms + 1, 0),
    ];
    for (filter, part) in filters.into_iter().zip(parts.into_iter().cycle()) {
        for (interface, limit, accepted_from_ms, accepted_before_ms) in [("", 5, 0, 0), part] {
            let request = Request {
                interface: interface.into(),
                limit,
                accepted_from_ms,
                accepted_before_ms,
                ..filter.clone()
            };
            lab.check(&request).await;
        }
    }
    gaps_are_named(&lab, from_ms).await;
    // The payload of this one is gone.
    let is_gone = |row: &&Row| !row.has_payload;
    let gone = lab.rows.iter().find(is_gone).unwrap().clone();
    assert_eq!(
        lab.node.shown(gone.name, gone.sequence).await.headers,
        [mrn(gone.n)]
    );

    // The clock is set back, and the times of "d" then pass those of the others a second time.
    lab.clock.store(start_ms, Ordering::Relaxed);
    for (names, count) in [(&["d"][..], 3), (&["d", "e"], 2), (&["d"], 1)] {
        lab.send(names, count).await;
    }
    let mut all: Places = lab
        .rows
        .iter()
        .map(|row| (row.name.into(), row.sequence))
        .collect();
    all.sort();
    for limit in [1, 7] {
        let (mut listed, _) = lab.pages(&Request { limit, ..any() }).await;
        listed.sort();
        assert_eq!(listed, all);
    }
    lab.node.stop().await;
}

/// The destinations of "r" are reordered after this sequence, shortly before the end of the fifth block.
const REORDERED: u64 = 5 * INDEX_BLOCK - 6;
const LAST: u64 = 7 * INDEX_BLOCK + 4;

/// The destinations that a sequence of "r" is meant for, and whether it is delivered rather than filtered.
fn fate(sequence: u64) -> (&'static [&'static str], bool) {
    match (sequence, sequence.div_ceil(INDEX_BLOCK)) {
        (LAST, _) => (&[DEFAULT, SECOND, THIRD], true),
        (REORDERED | 1, _) => (&[DEFAULT, SECOND], true),
        (_, 3 | 4) => (&[DEFAULT, SECOND], false),
        _ => (&[DEFAULT], true),
    }
}

/// Takes sequences of "r" through their stage and to their destinations.
async fn pass(lab: &Lab, first: u64, last: u64) {
    let mut ingest = lab.node.ingest().await;
    let mut work = lab.node.work(&["r"], 100).await;
    for sequences in (first..=last).collect::<Vec<_>>().chunks(100) {
        let messages = sequences.iter().map(|it| v1::IngestMessage {
            message_id: u128::from(*it).to_be_bytes().to_vec().into(),
            ..message(0, b"x")
        });
        ingest.send(batch("r", messages.collect())).await;
        let results = ingest.results(sequences.len()).await;
        assert_eq!(accepted(&results[0]), (sequences[0], false));
        let assignments = work.assignments(sequences.len()).await;
        let reports = assignments.iter().map(|it| match fate(it.sequence) {
            (names, true) => {
                let complete = v1::WorkComplete {
                    destinations: names.iter().map(|name| (*name).to_owned()).collect(),
                    ..Default::default()
                };
                report(it, Outcome::Complete(complete))
            }
            (_, false) => report(it, Outcome::Filter(v1::WorkFilter::default())),
        });
        work.report(reports.collect()).await;
        let mut recorded = 0;
        while recorded < sequences.len() {
            recorded += work.next().await.results.len();
        }
    }
    for destination in fate(last).0 {
        lab.acknowledge("r", destination, last).await;
    }
    eventually("the messages are finished", async || {
        let finished = |view: LeaderView<'_>| {
            let interface = view.state.interface_named("r");
            interface.map(|it| it.finished_through().0)
        };
        let finished = lab.node.context().ask(finished).await.flatten();
        finished.filter(|it| *it == last)
    })
    .await;
}

#[tokio::test]
#[ignore = "slow"]
async fn blocks_without_a_match_are_skipped_also_where_destinations_had_other_numbers() {
    let mut lab = Lab {
        node: fast_node().await,
        clock: Arc::default(),
        rows: Vec::new(),
        next: 0,
    };
    let config = |destinations: &[&str]| v1::InterfaceConfig {
        dedup_messages: 0,
        ..config("r", destinations, 0)
    };
    lab.node.create("r", config(&[DEFAULT, SECOND])).await;
    pass(&lab, 1, REORDERED).await;
    let update = v1::UpdateInterfaceRequest {
        name: "r".into(),
        config_version: 1,
        config: Some(config(&[SECOND, DEFAULT, THIRD])),
        ..Default::default()
    };
    lab.node.admin.update_interface(update).await.unwrap();
    pass(&lab, REORDERED + 1, LAST).await;

    for (destination, outcome, skipped_blocks) in [
        ("", OutcomeFilter::Delivered, 2),
        (DEFAULT, OutcomeFilter::Delivered, 2),
        (SECOND, OutcomeFilter::Delivered, 5),
        (SECOND, OutcomeFilter::Unspecified, 3),
        (THIRD, OutcomeFilter::Unspecified, 6),
    ] {
        let request = Request {
            interface: "r".into(),
            destination: destination.into(),
            outcome: outcome.into(),
            limit: 100,
            ..Default::default()
        };
        let expected = (1..=LAST).rev().filter(|sequence| {
            let (names, is_delivered) = fate(*sequence);
            (destination.is_empty() || names.contains(&destination))
                && (is_delivered || outcome == OutcomeFilter::Unspecified)
        });
        let expected: Places = expected.map(|it| ("r".to_owned(), it)).collect();
        let (listed, pages) = lab.pages(&request).await;
        assert_eq!(listed, expected, "{request:?}");
        // A call reads no more than a dozen records, so one that passes a block has skipped it.
        let passed = pages.iter().map(|it| it.messages_passed);
        let skipped: u64 = passed.filter(|it| *it >= INDEX_BLOCK).sum();
        assert!(
            skipped >= skipped_blocks * INDEX_BLOCK,
            "{request:?}: {skipped}"
        );
    }

    // These need more work than a count has, unless it skips blocks too.
    for (destination, outcome, matches) in [
        (THIRD, OutcomeFilter::Delivered, 1),
        (THIRD, OutcomeFilter::Filtered, 0),
    ] {
        let request = Request {
            interface: "r".into(),
            destination: destination.into(),
            outcome: outcome.into(),
            count: true,
            ..Default::default()
        };
        let page = lab.page(&request, "").await;
        assert_eq!((page.matches, page.matches_exact), (matches, true));
    }
    lab.node.stop().await;
}

async fn gaps_are_named(lab: &Lab, from_ms: u64) {
    let named = |gaps: Vec<v1::SearchGap>| {
        gaps.iter()
            .map(|gap| (gap.kind(), gap.examples.join(" ")))
            .collect::<Vec<_>>()
    };
    let not_indexed = (SearchGapKind::HeaderNotIndexed, "d".to_owned());
    let expired = (SearchGapKind::RecordsExpired, "a".to_owned());
    // Sequence 9 has expired, and was accepted at `from_ms` like the next one.
    for (accepted_from_ms, expired) in [(from_ms, Some(expired)), (from_ms + 1, None)] {
        let request = Request {
            header: Some(mrn(0)),
            accepted_from_ms,
            ..Default::default()
        };
        let expected: Vec<_> = [not_indexed.clone()]
            .into_iter()
            .chain(expired.clone())
            .collect();
        assert_eq!(named(lab.page(&request, "").await.gaps), expected);
        let request = v1::SearchMessagesRequest {
            text: "nobody".into(),
            accepted_from_ms,
            ..Default::default()
        };
        let mut client = SearchServiceClient::new(lab.node.channel.clone());
        let page = client.search_messages(request).await.unwrap().into_inner();
        assert_eq!(named(page.gaps), expired.into_iter().collect::<Vec<_>>());
    }
}

#[tokio::test]
async fn only_a_reader_sees_or_selects_by_contents_and_each_such_call_leaves_one_row() {
    let secure = SecureNode::start().await;
    with_messages(&secure, "lab/a").await;
    with_messages(&secure, "lab/b").await;
    let viewer = secure.user("viewer", &[grant(Viewer, "")]).await;
    let half = secure
        .user("half", &[grant(Viewer, ""), grant(Reader, "lab/b")])
        .await;
    let all = Request {
        limit: 3,
        count: true,
        ..Default::default()
    };
    let page = client(&viewer)
        .browse_messages(all.clone())
        .await
        .unwrap()
        .into_inner();
    assert!(page.withheld && !format!("{page:?}").contains("MARK"));
    assert_eq!((page.matches, page.matches_exact), (4, true));
    let declined = client(&half).browse_messages(masked(all.clone())).await;
    assert_eq!(
        declined.unwrap().into_inner().older_cursor,
        page.older_cursor
    );
    let shown = client(&half)
        .browse_messages(all.clone())
        .await
        .unwrap()
        .into_inner();
    assert!(!shown.messages.is_empty());
    for message in &shown.messages {
        assert_eq!(message.key.is_empty(), message.interface == "lab/a");
    }

    let header = v1::Header {
        name: "mrn".into(),
        value: "MARK-header".into(),
    };
    for by_contents in [
        Request {
            key: "MARK-key-2".into(),
            ..all.clone()
        },
        Request {
            header: Some(header),
            ..all.clone()
        },
        Request {
            payload: by_payload("", "MARK-absent"),
            ..all.clone()
        },
    ] {
        let on = |interface: &str| Request {
            interface: interface.into(),
            ..by_contents.clone()
        };
        for (user, interface) in [(&viewer, "lab/b"), (&half, "lab/a"), (&half, "")] {
            let denied = failure(client(user).browse_messages(on(interface)).await);
            assert_eq!(denied.reason, Reason::PermissionDenied);
        }
        client(&half).browse_messages(on("lab/b")).await.unwrap();
    }
    let rows_of = async |actor| {
        let rows = rows_of(&secure, actor).await.into_iter();
        rows.filter(|row| !row.starts_with("denied"))
            .collect::<Vec<_>>()
    };
    assert_eq!(rows_of("token:viewer").await, [""; 0]);
    let rows = rows_of("token:half").await;
    let searches = [
        "search messages by payload text: none",
        "search messages by header: 2 from sequence 1 to 2 of lab/b",
        "search messages by key: sequence 2 of lab/b",
    ];
    assert_eq!(rows[..3], searches);
    assert!(rows.len() == 4 && rows[3].starts_with("list all interfaces: all messages: "));

    let on_a = || Request {
        interface: "lab/a".into(),
        ..Default::default()
    };
    for cursor in [
        "x",
        "o.0.1",
        "o.0.1.lab/b",
        "n.0.18446744073709551615.lab/a",
    ] {
        let request = Request {
            cursor: cursor.into(),
            ..on_a()
        };
        let refused = failure(client(&viewer).browse_messages(request).await);
        assert_eq!(refused.field.as_deref(), Some("cursor"));
    }
    let request = Request {
        destination: "nowhere".into(),
        ..on_a()
    };
    let refused = failure(client(&viewer).browse_messages(request).await);
    assert_eq!(refused.reason, Reason::UnknownDestination);
    for (prefix, destination, reason) in [
        ("lab/", "nowhere", Reason::UnknownDestination),
        ("lba/", "", Reason::UnknownInterface),
    ] {
        let request = Request {
            prefix: prefix.into(),
            destination: destination.into(),
            ..Default::default()
        };
        assert_eq!(
            failure(client(&viewer).browse_messages(request).await).reason,
            reason
        );
    }

    // The trail of one interface has an export by prefix, also for a viewer of that interface alone.
    let export = Request {
        prefix: "lab/".into(),
        is_export: true,
        ..Default::default()
    };
    client(&half).browse_messages(export).await.unwrap();
    let officer = secure.user("officer", &[grant(Viewer, "lab/b")]).await;
    let request = v1::SearchAuditRowsRequest {
        action: "export".into(),
        interface_prefix: "lab/b".into(),
        ..Default::default()
    };
    let page = client(&officer).search_audit_rows(request).await.unwrap();
    let rows = page.into_inner().page.unwrap().rows;
    let rows: Vec<_> = rows.iter().map(|it| (&*it.actor, &*it.detail)).collect();
    assert_eq!(rows, [("token:half", "prefix \"lab/\": (withheld)")]);
    secure.stop().await;
}
