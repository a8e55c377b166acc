//! Streams under access control: scopes, ownership, revocation and audit rows.

use super::secure::{SecureNode, TOKEN_LIFETIME, User, failure, grant};
use super::*;
use crate::config::AccessMode;
use crate::leader::Event;
use openraft::async_runtime::WatchReceiver as _;
use ordo_core::Sequence;
use ordo_wire::v1::Role;
use ordo_wire::v1::watch_service_client::WatchServiceClient;
use tokio::time::{Instant, timeout};

/// A node that requires roles, with these interfaces and one message in each.
async fn start(interfaces: &[&str], config: v1::InterfaceConfig) -> SecureNode {
    let node = SecureNode::start().await;
    let current = node.node.context().gate.confirmed_since(Instant::now());
    timeout(PATIENCE, current).await.unwrap();
    for name in interfaces {
        node.create(name, config.clone()).await;
        accepted(&produce(&node.root).await.one(name, 1).await);
    }
    node
}

async fn produce(user: &User) -> IngestCalls {
    let mut client = IngestServiceClient::new(user.channel.clone());
    Calls::open(None, |requests| client.ingest(requests)).await
}

async fn before_hello(user: &User) -> WorkCalls {
    let mut client = WorkServiceClient::new(user.channel.clone());
    Calls::open(None, |requests| client.work(requests)).await
}

/// Every worker and consumer here chooses the same id, unless it says otherwise.
fn hello(prefix: &str, credits: u32) -> v1::WorkHello {
    v1::WorkHello {
        interface_prefix: prefix.to_owned(),
        ..super::hello(&["parse"], credits)
    }
}

async fn work(user: &User, hello: v1::WorkHello) -> WorkCalls {
    let worker = before_hello(user).await;
    worker.send(greeting(hello)).await;
    worker
}

/// Subscribes to interfaces and destinations, numbered from 0.
async fn consume(user: &User, wanted: &[(&str, &str)]) -> DeliverCalls {
    let mut client = DeliveryServiceClient::new(user.channel.clone());
    let consumer = Calls::open(None, |requests| client.deliver(requests)).await;
    consumer.send(subscribe(0, wanted)).await;
    consumer
}

fn subscribe(first: u32, wanted: &[(&str, &str)]) -> v1::DeliverRequest {
    let one = |(subscription, &(interface, destination)): (u32, &(&str, &str))| v1::Subscribe {
        subscription,
        interface: interface.to_owned(),
        destination: destination.to_owned(),
        consumer_id: uuid(100),
        name: "tester".to_owned(),
        ..Default::default()
    };
    v1::DeliverRequest {
        subscribe: (first..).zip(wanted).map(one).collect(),
        ..Default::default()
    }
}

async fn watch(user: &User, prefix: &str) -> Result<Streaming<v1::WatchResponse>, tonic::Status> {
    let prefix = prefix.to_owned();
    let cursor = "0".to_owned();
    let mut client = WatchServiceClient::new(user.channel.clone());
    let watch = client.watch(v1::WatchRequest { prefix, cursor }).await?;
    Ok(watch.into_inner())
}

impl IngestCalls {
    async fn one(&mut self, interface: &str, n: u8) -> ingest_result::Result {
        self.send(batch(interface, vec![message(n, b"1")])).await;
        self.results(1).await.remove(0)
    }
}

impl DeliverCalls {
    /// Acknowledges the first message under the first grant.
    async fn acknowledges(&mut self, subscription: u32) -> Reason {
        let answers = vec![v1::Answer {
            subscription,
            epoch: 1,
            sequence: 1,
            answer: Some(v1::answer::Answer::Ack(v1::AnswerAck::default())),
            reply: None,
        }];
        self.send(v1::DeliverRequest {
            answers,
            ..Default::default()
        })
        .await;
        self.until(|all| !all.results.is_empty()).await.results[0].reason()
    }
}

fn held(assignment: &v1::WorkAssignment) -> v1::WorkExtend {
    v1::WorkExtend {
        interface_id: assignment.interface_id.clone(),
        sequence: assignment.sequence,
        stage: assignment.stage.clone(),
        turn: assignment.turn,
        ..Default::default()
    }
}

/// Reads a stream to its end.
async fn end_of<T>(answers: &mut Streaming<T>) -> Failure {
    let end = async {
        loop {
            match answers.message().await {
                Ok(next) => assert!(next.is_some(), "it ended without a reason"),
                Err(status) => return Failure::from_status(&status),
            }
        }
    };
    timeout(PATIENCE, end).await.unwrap()
}

/// The sum of the series that begin with `name`.
fn metric(node: &SecureNode, name: &str) -> u64 {
    let text = node.node.context().metrics.text();
    let series = text.lines().filter(|line| line.starts_with(name));
    series
        .map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap())
        .sum()
}

/// Looks at an interface on the machine thread.
async fn look<T: Send + 'static>(
    node: &SecureNode,
    name: &'static str,
    at: fn(&ordo_core::Interface) -> T,
) -> T {
    let context = node.node.context();
    let found = context.ask(move |view| at(view.state.interface_named(name).unwrap()));
    found.await.unwrap()
}

fn role_of(name: &str, grant: v1::RoleGrant) -> Option<v1::RoleGrant> {
    let identity = format!("token:{name}");
    Some(v1::RoleGrant { identity, ..grant })
}

#[tokio::test]
async fn a_denied_batch_leaves_the_stream_running_and_a_new_grant_applies_to_it() {
    let node = start(&["lab", "ward"], v1::InterfaceConfig::default()).await;
    let user = node.user("p", &[grant(Role::Producer, "lab")]).await;
    let mut producer = produce(&user).await;
    for name in ["ward", "missing"] {
        let denied = producer.one(name, 2).await;
        assert_eq!(refused(&denied).reason(), Reason::PermissionDenied);
    }
    assert_eq!(accepted(&producer.one("lab", 2).await), (2, false));

    let request = v1::GrantRoleRequest {
        grant: role_of("p", grant(Role::Producer, "ward")),
        allow_unmatched: false,
    };
    node.root.access().grant_role(request).await.unwrap();
    eventually("the new grant applies", async || {
        let result = producer.one("ward", 2).await;
        matches!(result, ingest_result::Result::Accepted(_)).then_some(())
    })
    .await;
    node.stop().await;
}

#[tokio::test]
async fn a_producer_session_belongs_to_its_identity() {
    let node = start(&["lab"], v1::InterfaceConfig::default()).await;
    let other = node.user("p", &[grant(Role::Producer, "lab")]).await;
    let senders = [(&node.root, 7), (&node.root, 7), (&other, 7), (&other, 0)];
    for (n, (user, session)) in (2..).zip(senders) {
        let mut request = batch("lab", vec![message(n, b"1")]);
        request.batches[0].session = session;
        let mut producer = produce(user).await;
        producer.send(request).await;
        accepted(&producer.results(1).await[0]);
    }
    let [first, again, others, none] = look(&node, "lab", |lab| {
        [2, 3, 4, 5].map(|n| lab.slot(Sequence(n)).unwrap().session)
    })
    .await;
    assert!(first.is_some() && others.is_some() && none.is_none());
    assert!(first == again && first != others);
    node.stop().await;
}

#[tokio::test]
async fn a_hello_beyond_the_grants_is_refused_with_the_grants() {
    let node = start(&["lab"], stages(&["parse", "route"])).await;
    let parse = v1::RoleGrant {
        stage: "parse".to_owned(),
        ..grant(Role::Worker, "lab")
    };
    let user = node.user("w", &[parse]).await;
    let stages = vec!["parse".to_owned(), "route".to_owned()];
    for hello in [
        hello("", 1),
        v1::WorkHello {
            stages,
            ..hello("lab", 1)
        },
    ] {
        let denied = work(&user, hello).await.failure().await;
        assert_eq!(denied.reason, Reason::PermissionDenied);
        let grants = r#"(worker on prefix "lab", stage "parse")"#;
        assert!(denied.text.ends_with(grants), "{}", denied.text);
    }
    assert_eq!(node.audit_rows("work-session").await, []);
    node.stop().await;
}

#[tokio::test]
async fn a_worker_learns_and_takes_nothing_outside_its_scope() {
    let node = start(&["lab", "ward"], stages(&["parse"])).await;
    let mut owner = work(&node.root, hello("ward", 1)).await;
    let outside = owner.assigned().await;
    // It leaves, so that nobody holds the message.
    owner
        .send(v1::WorkRequest {
            drain: true,
            ..Default::default()
        })
        .await;
    drop(owner.requests);
    let context = node.node.context();
    let is_free = async || {
        context
            .ask(|view| view.assigned_interfaces().is_empty())
            .await
            .unwrap()
    };
    eventually("nobody holds it", async || is_free().await.then_some(())).await;

    let user = node.user("w", &[grant(Role::Worker, "lab")]).await;
    let hello = v1::WorkHello {
        stages: vec!["parse".to_owned(), "guessed".to_owned()],
        holds: vec![held(&outside)],
        ..hello("lab", 0)
    };
    let mut worker = work(&user, hello).await;
    assert_eq!(worker.next().await.welcome.unwrap().unknown_stages, [""; 0]);
    assert!(is_free().await);
    let denied = worker.completes(&outside).await;
    assert_eq!(denied.reason(), Reason::PermissionDenied);
    assert!(!denied.text.contains("ward"), "{}", denied.text);

    worker
        .send(v1::WorkRequest {
            credits: 1,
            ..Default::default()
        })
        .await;
    let own = worker.assigned().await;
    assert_eq!(own.interface, "lab");
    assert_eq!(worker.completes(&own).await.reason(), Reason::Unspecified);
    node.stop().await;
}

#[tokio::test]
async fn nobody_holds_extends_or_reports_for_another_identity() {
    let mut config = stages(&["parse"]);
    config.stages[0].lease_ms = 3_600_000;
    let node = start(&["lab"], config).await;
    let grants = [grant(Role::Worker, "lab")];
    let a = node.user("a", &grants).await;
    let b = node.user("b", &grants).await;
    let mut holder = work(&a, hello("lab", 1)).await;
    let assignment = holder.assigned().await;

    let holds = vec![held(&assignment)];
    let mut other = work(
        &b,
        v1::WorkHello {
            holds,
            ..hello("lab", 1)
        },
    )
    .await;
    let extends = vec![held(&assignment)];
    other
        .send(v1::WorkRequest {
            extends,
            ..Default::default()
        })
        .await;
    // A completion would count under an earlier turn, too.
    for turn in [assignment.turn, 0] {
        let claimed = v1::WorkAssignment {
            turn,
            ..assignment.clone()
        };
        assert_eq!(
            other.completes(&claimed).await.reason(),
            Reason::PermissionDenied
        );
    }
    assert_eq!(metric(&node, "ordo_access_denied_total"), 4);

    let worker_id = uuid(201);
    let mut sibling = work(
        &a,
        v1::WorkHello {
            worker_id,
            ..hello("lab", 1)
        },
    )
    .await;
    assert_eq!(
        sibling.completes(&assignment).await.reason(),
        Reason::Unspecified
    );
    // The same worker id from another identity has not replaced its stream.
    assert_eq!(holder.completes(&assignment).await.reason(), Reason::Stale);
    node.stop().await;
}

#[tokio::test]
async fn a_denied_subscription_leaves_the_others_running() {
    let node = start(&["lab", "ward"], v1::InterfaceConfig::default()).await;
    let default = v1::RoleGrant {
        destination: "default".to_owned(),
        ..grant(Role::Consumer, "lab")
    };
    let user = node.user("c", &[default]).await;
    let wanted = [
        ("ward", ""),
        ("missing", ""),
        ("lab", "archive"),
        ("lab", ""),
    ];
    let mut consumer = consume(&user, &wanted).await;
    let all = consumer.until(|all| !deliveries(all).is_empty()).await;
    let ended = all.states.iter().filter_map(|it| match &it.state {
        Some(subscription_state::State::Ended(ended)) => Some((it.subscription, ended.reason())),
        _ => None,
    });
    assert_eq!(
        ended.collect::<Vec<_>>(),
        [0, 1, 2].map(|n| (n, Reason::PermissionDenied))
    );
    assert_eq!(consumer.acknowledges(0).await, Reason::Epoch);
    assert_eq!(consumer.acknowledges(3).await, Reason::Unspecified);
    node.stop().await;
}

#[tokio::test]
async fn another_identity_with_the_same_consumer_id_waits_and_cannot_acknowledge() {
    let node = start(&["lab"], v1::InterfaceConfig::default()).await;
    let user = node.user("c", &[grant(Role::Consumer, "lab")]).await;
    let mut holder = consume(&node.root, &[("lab", "")]).await;
    holder.until(|all| !deliveries(all).is_empty()).await;
    let mut other = consume(&user, &[("lab", "")]).await;
    let state = other
        .until(|all| !all.states.is_empty())
        .await
        .states
        .remove(0);
    assert!(
        matches!(state.state, Some(subscription_state::State::Waiting(_))),
        "{state:?}"
    );
    assert_eq!(other.acknowledges(0).await, Reason::Epoch);
    assert_eq!(holder.acknowledges(0).await, Reason::Unspecified);
    node.stop().await;
}

#[tokio::test]
async fn the_owner_of_a_prefix_is_offered_only_what_its_roles_allow() {
    let node = start(
        &["in/north", "in/south", "in/west"],
        v1::InterfaceConfig::default(),
    )
    .await;
    let mut claim = subscribe(0, &[("", "")]);
    claim.subscribe[0].prefix = Some("in/".to_owned());
    let offered = async |consumer: &mut DeliverCalls, name: &str| {
        consumer
            .send(v1::DeliverRequest {
                heartbeat: 1,
                ..Default::default()
            })
            .await;
        let offers = consumer.until(|all| all.heartbeat == 1).await.offers;
        offers
            .iter()
            .any(|offer| offer.interface == name)
            .then_some(())
    };
    let mut consumers = Vec::new();
    for (name, scope) in [("north", "in/n"), ("south", "in/s"), ("out", "out/")] {
        let user = node.user(name, &[grant(Role::Consumer, scope)]).await;
        let consumer = consume(&user, &[]).await;
        consumer.send(claim.clone()).await;
        consumers.push(consumer);
    }
    let refused = consumers[2]
        .until(|all| !all.states.is_empty())
        .await
        .states
        .remove(0)
        .state;
    assert!(
        matches!(refused, Some(subscription_state::State::Ended(ended)) if ended.reason() == Reason::PermissionDenied)
    );
    for (consumer, name) in consumers.iter_mut().zip(["in/north", "in/south"]) {
        let offers = consumer.until(|all| !all.offers.is_empty()).await.offers;
        assert!(
            offers.iter().all(|offer| offer.interface == name),
            "{offers:?}"
        );
    }
    let request = v1::GrantRoleRequest {
        grant: Some(v1::RoleGrant {
            identity: "token:south".to_owned(),
            ..grant(Role::Consumer, "in/w")
        }),
        allow_unmatched: true,
    };
    node.root.access().grant_role(request).await.unwrap();
    eventually("an offer under the new role", async || {
        offered(&mut consumers[1], "in/west").await
    })
    .await;
    node.stop().await;
}

#[tokio::test]
async fn a_watch_is_filtered_by_scope_and_a_prefix_outside_it_is_refused() {
    let node = start(&["lab", "ward"], v1::InterfaceConfig::default()).await;
    for name in ["ward", "lab"] {
        let mut consumer = consume(&node.root, &[(name, "")]).await;
        consumer.until(|all| !deliveries(all).is_empty()).await;
        assert_eq!(consumer.acknowledges(0).await, Reason::Unspecified);
    }
    let grants = [grant(Role::Viewer, "la"), grant(Role::Worker, "ward")];
    let user = node.user("v", &grants).await;
    assert_eq!(
        failure(watch(&user, "w").await).reason,
        Reason::PermissionDenied
    );
    for prefix in ["", "lab"] {
        let mut watch = watch(&user, prefix).await.unwrap();
        let events = eventually("events", async || {
            let events = watch.message().await.unwrap().unwrap().events;
            (!events.is_empty()).then_some(events)
        });
        let events = timeout(PATIENCE, events).await.unwrap();
        assert!(
            events.iter().all(|event| event.interface == "lab"),
            "{events:?}"
        );
    }
    node.stop().await;
}

#[tokio::test]
async fn revocation_expiry_and_a_lost_role_end_every_kind_of_stream() {
    let node = start(&["lab"], v1::InterfaceConfig::default()).await;
    let grants =
        [Role::Producer, Role::Worker, Role::Consumer, Role::Reader].map(|role| grant(role, "lab"));
    let reasons = [
        Reason::CredentialsRevoked,
        Reason::Superseded,
        Reason::CredentialsExpired,
    ];
    for (name, reason) in ["a", "b", "c"].into_iter().zip(reasons) {
        let user = node.user(name, &grants).await;
        let mut producer = produce(&user).await;
        let mut consumer = consume(&user, &[]).await;
        let mut worker = work(&user, hello("lab", 1)).await;
        let mut watch = watch(&user, "").await.unwrap();
        let mut mute = before_hello(&user).await;
        match reason {
            Reason::CredentialsRevoked => node.revoke(name).await,
            Reason::CredentialsExpired => node.advance(TOKEN_LIFETIME),
            _ => {
                let grant = role_of(name, grant(Role::Reader, "lab"));
                node.root
                    .access()
                    .revoke_role(v1::RevokeRoleRequest { grant })
                    .await
                    .unwrap();
            }
        }
        let ends = [
            end_of(&mut producer.answers).await,
            end_of(&mut consumer.answers).await,
            end_of(&mut worker.answers).await,
            end_of(&mut mute.answers).await,
            end_of(&mut watch).await,
        ];
        assert_eq!(ends.map(|end| end.reason), [reason; 5]);
    }
    node.stop().await;
}

#[tokio::test]
async fn a_stream_that_waits_for_the_machine_ends_too() {
    let node = start(&[], v1::InterfaceConfig::default()).await;
    let user = node.user("a", &[grant(Role::Admin, "lab")]).await;
    let mut producer = produce(&user).await;
    let mut consumer = consume(&user, &[]).await;
    let metrics = node.node.context().raft.metrics();
    let index = metrics.borrow_watched().last_log_index;
    let (release, blocked) = std::sync::mpsc::channel::<()>();
    let block = Event::Ask(Box::new(move |_| {
        let _ = blocked.recv();
    }));
    node.node.context().machine.send(block);
    // Only the machine knows that an interface does not exist, and it has to keep up with subscriptions.
    producer.send(batch("lab", vec![message(1, b"1")])).await;
    consumer.send(subscribe(0, &[("lab", ""); 300])).await;
    // The session's row is proposed when the consumer's frame is read.
    let is_proposed = || metrics.borrow_watched().last_log_index > index;
    until("the row is proposed", is_proposed).await;
    node.advance(TOKEN_LIFETIME);
    for end in [
        end_of(&mut producer.answers).await,
        end_of(&mut consumer.answers).await,
    ] {
        assert_eq!(end.reason, Reason::CredentialsExpired);
    }
    drop(release);
    node.stop().await;
}

#[tokio::test]
async fn revoking_a_worker_that_does_not_read_costs_its_messages_no_attempt() {
    let mut config = stages(&["parse"]);
    (config.stages[0].max_losses, config.stages[0].lease_ms) = (1, 3_600_000);
    let node = start(&["lab"], config).await;
    // More than its connection and the node's queue for it can hold.
    let mut producer = produce(&node.root).await;
    for n in 2..=40 {
        let large = v1::IngestMessage {
            payload: vec![n; 256 * 1024].into(),
            ..message(n, b"")
        };
        producer.send(batch("lab", vec![large])).await;
        accepted(&producer.results(1).await[0]);
    }
    let user = node.user("w", &[grant(Role::Worker, "lab")]).await;
    let unread = work(&user, hello("lab", 40)).await;
    let context = node.node.context();
    let in_work = async || context.ask(|view| view.assigned_interfaces().len()).await;
    eventually("all are assigned", async || {
        in_work().await.filter(|it| *it == 40)
    })
    .await;
    node.revoke("w").await;

    let again = work(&node.root, hello("lab", 1)).await.assigned().await;
    assert_eq!((again.turn, again.attempts), (2, 0));
    let losses = look(&node, "lab", |lab| {
        (1..=40)
            .map(|n| lab.slot(Sequence(n)).unwrap().losses)
            .max()
    });
    assert_eq!(
        (losses.await, metric(&node, "ordo_losses_total")),
        (Some(0), 0)
    );
    drop(unread);
    node.stop().await;
}

#[tokio::test]
async fn revoking_a_consumer_marks_a_repeat_and_counts_no_loss() {
    let node = start(&["lab"], v1::InterfaceConfig::default()).await;
    let user = node.user("c", &[grant(Role::Consumer, "lab")]).await;
    let mut consumer = consume(&user, &[("lab", "")]).await;
    consumer.until(|all| !deliveries(all).is_empty()).await;
    node.revoke("c").await;
    let is_free = async || look(&node, "lab", |lab| lab.destinations[0].holder.is_none()).await;
    eventually("the grant ends", async || is_free().await.then_some(())).await;
    let counts = look(&node, "lab", |lab| {
        let destination = &lab.destinations[0];
        (
            destination.attempts,
            destination.extension.losses,
            destination.repeats,
        )
    });
    assert_eq!(counts.await, (0, 0, 1));
    node.stop().await;
}

#[tokio::test]
async fn a_session_has_one_audit_row_before_its_first_payload() {
    let node = start(&["lab"], stages(&["parse"])).await;
    let grants = [grant(Role::Worker, "lab"), grant(Role::Consumer, "lab")];
    let user = node.user("s", &grants).await;
    let rows = async |action| -> Vec<_> {
        let rows = node.audit_rows(action).await.into_iter();
        rows.map(|row| format!("{}: {}", row.actor, row.detail))
            .collect()
    };
    let mut worker = work(&user, hello("lab", 1)).await;
    let assignment = worker.assigned().await;
    let row = r#"token:s: address 127.0.0.1; name "tester"; stages ("parse"); prefix "lab""#;
    assert_eq!(rows("work-session").await, [row]);
    worker.completes(&assignment).await;

    let mut consumer = consume(&user, &[("ward", ""), ("lab", "")]).await;
    consumer.until(|all| !deliveries(all).is_empty()).await;
    let row = r#"token:s: address 127.0.0.1; name "tester"; first subscriptions: 1 ("lab" to "default"); grants (consumer on prefix "lab")"#;
    assert_eq!(rows("consume-session").await, [row]);
    for number in 2..20 {
        consumer.send(subscribe(number, &[("lab-2", "")])).await;
        consumer.until(|all| !all.states.is_empty()).await;
    }
    assert_eq!(rows("consume-session").await, [row]);
    node.stop().await;
}

#[tokio::test]
async fn the_log_only_mode_counts_denials_and_serves_them() {
    let node = SecureNode::in_mode(AccessMode::Log).await;
    node.create("ward", stages(&["parse"])).await;
    let grants = [Role::Producer, Role::Worker, Role::Consumer].map(|role| grant(role, "lab"));
    let user = node.user("s", &grants).await;
    let before = metric(&node, "ordo_access_would_deny_total");
    accepted(&produce(&user).await.one("ward", 1).await);
    let mut worker = work(&user, hello("ward", 1)).await;
    let assignment = worker.assigned().await;
    assert_eq!(
        worker.completes(&assignment).await.reason(),
        Reason::Unspecified
    );
    let mut consumer = consume(&user, &[("ward", "")]).await;
    consumer.until(|all| !deliveries(all).is_empty()).await;
    watch(&user, "ward").await.unwrap();
    assert_eq!(metric(&node, "ordo_access_would_deny_total"), before + 4);
    node.stop().await;
}

#[tokio::test]
async fn a_reported_chain_is_cut_at_the_role_and_each_recorded_stage_counts() {
    let names = ["parse", "enrich", "route"];
    let mut config = stages(&names);
    for stage in &mut config.stages[1..] {
        stage.chained = Some(true);
    }
    let node = start(&["lab"], config).await;
    let grants = ["parse", "enrich"].map(|stage| v1::RoleGrant {
        stage: stage.to_owned(),
        ..grant(Role::Worker, "lab")
    });
    let hello = v1::WorkHello {
        stages: vec!["parse".to_owned(), "enrich".to_owned()],
        chains: true,
        ..hello("lab", 1)
    };
    let user = node.user("w", &grants).await;
    let mut worker = work(&user, hello).await;
    let assignment = worker.assigned().await;
    assert!(matches!(&assignment.chain[..], [next] if next.stage == "enrich"));

    let complete = v1::WorkComplete::default;
    let chained = |stage: &&str| v1::WorkChainedOutcome {
        took_ms: 0,
        stage: (*stage).to_owned(),
        outcome: Some(v1::work_chained_outcome::Outcome::Complete(complete())),
    };
    let whole = v1::WorkReport {
        chain: names[1..].iter().map(chained).collect(),
        ..report(&assignment, v1::work_report::Outcome::Complete(complete()))
    };
    worker.report(vec![whole.clone(), whole]).await;
    let mut results = Vec::new();
    while results.len() < 2 {
        let next = worker.next().await.results.into_iter();
        results.extend(next.map(|result| (result.reason(), result.chain_recorded)));
    }
    assert_eq!(results, [(Reason::Unspecified, 1), (Reason::Stale, 0)]);
    let reports = &node.node.context().metrics.reports;
    assert_eq!(reports.get_or_create(&[("outcome", "complete")]).get(), 2);

    let mut router = work(&node.root, super::hello(&["route"], 1)).await;
    assert_eq!(router.assigned().await.stage, "route");
    node.stop().await;
}
