//! Tokens: where they are sent, and what follows a refusal.

use crate::support::{accepted, create, results, worker};
use ordo_client::proto::ingest_result::Result as Item;
use ordo_client::proto::{BeginOrderRequest, IngestRefused, WatchEvent, WatchResponse};
use ordo_client::{
    CallError, Cluster, Connect, ConnectError, ConsumeError, Credentials, Message, Producer,
    Reason, Secret, SendError, TcpConnector, WorkError,
};
use ordo_test_support::scripted_node::{ScriptedNode, within};
use ordo_test_support::waiting::until;
use ordo_wire::status::Failure;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tempfile::NamedTempFile;

const AUTHENTICATION: [Reason; 3] = [
    Reason::Unauthenticated,
    Reason::CredentialsExpired,
    Reason::CredentialsRevoked,
];

fn secret(number: u8) -> Secret {
    Secret::from_random([number; 32])
}

fn bearer(number: u8) -> String {
    format!("Bearer {}", secret(number).expose())
}

fn failure(reason: Reason) -> Failure {
    Failure::new(reason, "as the test says")
}

/// A node, and a client whose token file holds token 1.
struct Setup {
    node: ScriptedNode,
    cluster: Cluster,
    file: NamedTempFile,
}

impl Setup {
    async fn new() -> Self {
        let node = ScriptedNode::start().await;
        let file = NamedTempFile::new().unwrap();
        std::fs::write(&file, secret(1).expose()).unwrap();
        let builder = Cluster::builder().addresses([&node.address]);
        let cluster = builder
            .credentials(Credentials::new().token_file(file.path()))
            .build()
            .unwrap();
        Self {
            node,
            cluster,
            file,
        }
    }

    fn refuse(&self, number: u8, reason: Reason) {
        self.node.script(|script| {
            script
                .refuses_tokens
                .insert(bearer(number), failure(reason))
        });
    }

    /// Replaces token 1, which the node refuses from now on.
    fn rotate(&self, reason: Reason) {
        std::fs::write(&self.file, secret(2).expose()).unwrap();
        self.refuse(1, reason);
    }

    fn tokens(&self) -> Vec<String> {
        self.node.script(|script| script.authorizations.clone())
    }
}

/// Starts a producer that makes no call to learn an interface's limit.
fn producer(cluster: &Cluster) -> Producer {
    cluster.producer().dedup_messages(10).start().unwrap()
}

fn denied() -> Item {
    Item::Refused(IngestRefused {
        reason: Reason::PermissionDenied.into(),
        ..IngestRefused::default()
    })
}

fn event(cursor: &str) -> WatchResponse {
    let cursor = cursor.to_owned();
    WatchResponse {
        events: vec![WatchEvent {
            cursor: cursor.clone(),
            ..WatchEvent::default()
        }],
        cursor,
    }
}

#[tokio::test]
async fn a_client_for_one_caller_sends_only_that_token_and_shares_the_connection() {
    let node = ScriptedNode::start().await;
    let dialed = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&dialed);
    let connector = move |address: &str| {
        count.fetch_add(1, Ordering::Relaxed);
        TcpConnector.channel(address)
    };
    let builder = Cluster::builder()
        .addresses([&node.address])
        .connector(connector);
    let credentials = Credentials::new().token(secret(1));
    let own = builder.credentials(credentials).build().unwrap();
    let second = own.with_token(secret(2));
    let third = own.with_token(secret(3));
    for cluster in [&second, &own, &third, &second] {
        within(cluster.admin().caller()).await.unwrap();
    }
    let sent = node.script(|script| script.authorizations.clone());
    assert_eq!(sent, [2, 1, 3, 2].map(bearer));
    assert_eq!(dialed.load(Ordering::Relaxed), 1);

    // A node would close a connection with hundreds of refusals, under the calls of the others.
    let refusal = failure(Reason::Unauthenticated);
    node.script(|script| script.refuses_tokens.insert(bearer(3), refusal));
    for _ in 0..100 {
        within(third.admin().caller()).await.unwrap_err();
    }
    within(second.admin().caller()).await.unwrap();
    assert_eq!(dialed.load(Ordering::Relaxed), 2);
}

#[tokio::test]
async fn a_callers_token_is_not_sent_in_plaintext_beyond_loopback() {
    let node = ScriptedNode::start().await;
    // Not a loopback address, although a connection to it would reach this test's own node.
    let cluster = Cluster::connect([node.address.replace("127.0.0.1", "0.0.0.0")]).unwrap();
    let called = within(cluster.with_token(secret(1)).admin().caller()).await;
    assert!(matches!(called, Err(CallError::Unsent(last)) if last.is_about_credentials()));
    assert!(node.script(|script| script.authorizations.is_empty()));
}

#[tokio::test]
async fn the_token_is_on_every_call_and_stream_also_with_a_custom_connector() {
    for is_custom in [false, true] {
        let mut node = ScriptedNode::start().await;
        let mut builder = Cluster::builder().addresses([&node.address]);
        if is_custom {
            builder = builder.connector(|address: &str| TcpConnector.channel(address));
        }
        let builder = builder.credentials(Credentials::new().token(secret(0xab)));
        assert!(!format!("{builder:?}").contains("abab"));
        let cluster = builder.build().unwrap();

        within(cluster.admin().get_interface("orders"))
            .await
            .unwrap();
        within(cluster.admin().all_tokens()).await.unwrap();
        within(cluster.orders().begin(BeginOrderRequest::default()))
            .await
            .unwrap_err();
        let producer = producer(&cluster);
        let _receipt = producer.try_enqueue("orders", Message::new("a")).unwrap();
        let _worker = worker(&cluster);
        let consumer = cluster.consumer().start().unwrap();
        let _subscription = consumer.subscribe("orders");
        let mut watch = cluster.watch("", "");
        let _watching = tokio::spawn(async move { watch.next().await });
        let _streams = (
            node.ingest().await,
            node.work().await,
            node.deliver().await,
            node.watch().await,
        );

        // Three calls, four streams, and the request for the members.
        let have_arrived = || node.script(|script| script.authorizations.len()) >= 8;
        until("every request has arrived", have_arrived).await;
        let seen = node.script(|script| script.authorizations.clone());
        assert!(seen.iter().all(|value| *value == bearer(0xab)), "{seen:?}");
    }
}

#[tokio::test]
async fn a_change_on_a_shared_channel_is_repeated_with_a_replaced_token() {
    for reason in AUTHENTICATION
        .into_iter()
        .chain([Reason::PermissionDenied, Reason::RateLimited])
    {
        let setup = Setup::new().await;
        let admin = setup.cluster.admin();
        within(admin.get_interface("orders")).await.unwrap();
        setup.rotate(reason);
        create(&admin).await.unwrap();
        assert!(setup.tokens().contains(&bearer(2)), "{reason:?}");
    }
}

#[tokio::test]
async fn an_unusable_new_file_keeps_the_previous_token() {
    let mut setup = Setup::new().await;
    std::fs::write(&setup.file, "half a tok").unwrap();
    let _worker = worker(&setup.cluster);
    let _stream = setup.node.work().await;
    assert_eq!(setup.tokens()[0], bearer(1));
}

#[tokio::test]
async fn streams_that_end_with_an_expired_token_go_on_with_the_replaced_one() {
    let mut setup = Setup::new().await;
    let producer = producer(&setup.cluster);
    let sent = producer.send("orders", Message::new("a"));
    let _worker = worker(&setup.cluster);
    let consumer = setup.cluster.consumer().start().unwrap();
    let _subscription = consumer.subscribe("orders");
    let mut watch = setup.cluster.watch("", "");
    let node = &mut setup.node;
    let mut ingest = node.ingest().await;
    let work = node.work().await;
    let deliver = node.deliver().await;
    let (first, watching) = tokio::join!(within(watch.next()), async {
        let watching = node.watch().await;
        watching.send(event("1"));
        watching
    });
    assert_eq!(first.unwrap().cursor, "1");
    let second = tokio::spawn(async move { watch.next().await });
    let unanswered = ingest.next().await.batches.remove(0).messages;

    setup.rotate(Reason::CredentialsExpired);
    let expired = || failure(Reason::CredentialsExpired);
    ingest.fail(expired());
    work.fail(expired());
    deliver.fail(expired());
    watching.fail(expired());

    let mut ingest = setup.node.ingest().await;
    assert_eq!(ingest.next().await.batches[0].messages, unanswered);
    ingest.send(results([accepted(1, false)]));
    assert_eq!(within(sent).await.unwrap().sequence, 1);
    assert!(setup.node.work().await.next().await.hello.is_some());
    assert_eq!(
        setup.node.deliver().await.next().await.subscribe[0].interface,
        "orders"
    );
    let watching = setup.node.watch().await;
    assert_eq!(watching.request.cursor, "1");
    watching.send(event("2"));
    assert_eq!(within(second).await.unwrap().unwrap().cursor, "2");
}

#[tokio::test]
async fn a_refusal_of_unchanged_credentials_is_final_for_every_client() {
    for reason in AUTHENTICATION.into_iter().chain([Reason::PermissionDenied]) {
        let setup = Setup::new().await;
        setup.refuse(1, reason);
        let call = within(setup.cluster.admin().get_interface("orders")).await;
        let Err(CallError::Refused(call)) = call else {
            panic!("{call:?}")
        };
        assert_eq!(setup.tokens().len(), 1);

        let producer = setup.cluster.producer().start().unwrap();
        let send = within(producer.send("orders", Message::new("a"))).await;
        let Err(SendError::Refused(send)) = send else {
            panic!("{send:?}")
        };
        let work = within(worker(&setup.cluster).ended()).await;
        let Err(WorkError::Refused(work)) = work else {
            panic!("{work:?}")
        };
        let consumer = setup.cluster.consumer().start().unwrap();
        let consume = within(consumer.subscribe("orders").next()).await.unwrap();
        let Err(ConsumeError::Ended(consume)) = consume else {
            panic!("{consume:?}")
        };
        let watch = within(setup.cluster.watch("", "").next()).await;
        let Err(CallError::Refused(watch)) = watch else {
            panic!("{watch:?}")
        };
        for refusal in [call, send, work, consume, watch] {
            assert_eq!(refusal.reason, reason);
            assert!(refusal.is_about_credentials() && !refusal.is_transient());
        }
    }
}

#[tokio::test]
async fn a_producer_that_was_refused_works_again_once_its_token_is_replaced() {
    let mut setup = Setup::new().await;
    let producer = producer(&setup.cluster);
    let sent = producer.send("orders", Message::new("a"));
    let mut ingest = setup.node.ingest().await;
    ingest.next().await;
    ingest.fail(failure(Reason::CredentialsRevoked));
    assert!(matches!(
        within(sent).await,
        Err(SendError::OutcomeUnknown(_))
    ));

    setup.rotate(Reason::CredentialsRevoked);
    let sent = producer.send("orders", Message::new("b"));
    let mut ingest = setup.node.ingest().await;
    ingest.next().await;
    ingest.send(results([accepted(2, false)]));
    assert_eq!(within(sent).await.unwrap().sequence, 2);
}

#[tokio::test]
async fn a_denied_batch_fails_alone_and_stays_in_doubt_if_it_was_sent_before() {
    let mut node = ScriptedNode::start().await;
    let producer = producer(&node.cluster());
    let replayed = producer.send("other", Message::new("a"));
    let mut ingest = node.ingest().await;
    ingest.next().await;
    ingest.fail(failure(Reason::Superseded));
    let mut ingest = node.ingest().await;
    ingest.next().await;
    ingest.send(results([denied()]));
    assert!(matches!(
        within(replayed).await,
        Err(SendError::OutcomeUnknown(_))
    ));

    let fresh = producer.send("other", Message::new("b"));
    ingest.next().await;
    ingest.send(results([denied()]));
    assert!(matches!(within(fresh).await, Err(SendError::Refused(_))));

    let allowed = producer.send("orders", Message::new("c"));
    ingest.next().await;
    ingest.send(results([accepted(1, false)]));
    assert_eq!(within(allowed).await.unwrap().sequence, 1);
}

#[tokio::test]
async fn a_producer_that_may_not_read_the_interface_sends_without_asking_for_each_message() {
    const MESSAGES: u64 = 50;
    let mut node = ScriptedNode::start().await;
    node.script(|script| {
        script.fails_once = vec![failure(Reason::PermissionDenied); MESSAGES as usize]
    });
    let producer = node.cluster().producer().start().unwrap();
    let begin = tokio::time::Instant::now();
    let mut sent = producer.send("orders", Message::new("a"));
    let mut next = producer.send("orders", Message::new("a"));
    let mut ingest = node.ingest().await;
    let asked = || MESSAGES - node.script(|script| script.fails_once.len()) as u64;
    until("the limit is requested", || asked() == 1).await;
    for sequence in 1..=MESSAGES {
        ingest.next().await;
        ingest.send(results([accepted(sequence, false)]));
        assert_eq!(within(sent).await.unwrap().sequence, sequence);
        sent = std::mem::replace(&mut next, producer.send("orders", Message::new("a")));
    }
    assert!(asked() <= 1 + begin.elapsed().as_secs() / 10, "{}", asked());
}

#[tokio::test]
async fn a_rate_limited_change_is_repeated() {
    let node = ScriptedNode::start().await;
    let limited = failure(Reason::RateLimited).retry_after(Duration::from_millis(5));
    node.script(|script| script.fails_once = vec![limited]);
    create(&node.cluster().admin()).await.unwrap();
    assert_eq!(node.script(|script| script.calls), 2);
}

#[tokio::test]
async fn a_token_is_not_sent_in_plaintext_beyond_loopback() {
    let mut setup = Setup::new().await;
    let leader = ScriptedNode::start().await;
    // Not a loopback address, although a connection to it would reach this test's own node.
    let remote = leader.address.replace("127.0.0.1", "0.0.0.0");
    let builder = |address: &str| {
        Cluster::builder()
            .addresses([address])
            .credentials(Credentials::new().token(secret(1)))
    };
    for built in [
        builder(&remote).build(),
        builder(&remote).connector(TcpConnector).build(),
    ] {
        assert!(
            matches!(built, Err(ConnectError::PlaintextToken { .. })),
            "{built:?}"
        );
    }
    for local in ["localhost:1", "[::1]:1", "http://127.0.0.2:1"] {
        builder(local).build().unwrap();
    }

    setup
        .node
        .script(|script| script.refuses = Some(Failure::not_leader(Some(remote.clone()))));
    let _worker = worker(&setup.cluster);
    // The worker has followed the hint once it is back at the first node.
    until("the worker is back", || setup.tokens().len() >= 2).await;
    assert_eq!(leader.script(|script| script.authorizations.len()), 0);
    setup.node.script(|script| script.refuses = None);
    setup.node.work().await;
}
