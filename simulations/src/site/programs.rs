//! The site's workers and consumers. Like most real programs, they cannot tell an outage from a bad message.

use super::Site;
use super::plan::{
    BUSIEST, BYSTANDER, Dependency, Incident, Symptom, name_of, number_of, prefix_of,
};
use super::record::{SiteMessageKind, Try};
use futures_util::stream::{FuturesUnordered, StreamExt};
use ordo_client::proto::ReceiverReply;
use ordo_client::{
    Answer, Assignment, Cluster, ConfigError, Consumer, Delivery, Outcome, SubscribeTo,
    Subscription, Worker,
};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

const REASON: &str = "error 500";
/// The pause that a consumer asks for before a bad message is retried.
const BAD_AFTER_MS: u64 = 200;
/// The period before an outage in which a try may become a straggler, which succeeds only after the outage has begun.
const STRAGGLING_MS: u64 = 3_000;

pub(super) async fn run(site: Arc<Site>) -> turmoil::Result {
    while !site.record().has_interfaces {
        sleep(Duration::from_millis(50)).await;
    }
    let cluster = site.cluster();
    let mut workers = Vec::new();
    if site.plan.dependency.is_stage() {
        for interface in [BUSIEST, BUSIEST, BYSTANDER, BYSTANDER] {
            workers.push(start_worker(&site, &cluster, interface, workers.len())?);
        }
    }
    let consumers = [
        start_consumer(&site, &cluster)?,
        start_consumer(&site, &cluster)?,
    ];
    let subscribe = |interface| {
        let to = SubscribeTo::interface(name_of(interface));
        let subscription = if site.plan.dependency == Dependency::NamedReceiver {
            consumers[interface % 2].subscribe(to.receiver(format!("{}lab", prefix_of(interface))))
        } else {
            consumers[usize::from(interface == BYSTANDER)].subscribe(to)
        };
        tokio::task::spawn_local(consume(Arc::clone(&site), subscription))
    };
    let mut tasks: FuturesUnordered<_> = (0..site.plan.interfaces().end).map(subscribe).collect();
    Err(format!("a subscription ended: {:?}", tasks.next().await).into())
}

/// Starts a worker for the stage that `interface` uses.
fn start_worker(
    site: &Arc<Site>,
    cluster: &Cluster,
    interface: usize,
    number: usize,
) -> Result<Worker, ConfigError> {
    let mut worker = cluster.worker().name(format!("worker{number}"));
    if site.plan.dependency == Dependency::StageWithPrefix {
        worker = worker.interface_prefix(prefix_of(interface));
    }
    if let Incident::Batch(batch) = site.plan.incident {
        worker = worker.concurrency(batch.concurrency);
    }
    let shared = Arc::clone(site);
    let handler = move |assignment| work(Arc::clone(&shared), number, assignment);
    worker.stage(site.plan.stage(interface), handler).start()
}

async fn work(site: Arc<Site>, worker: usize, assignment: Assignment) -> Outcome {
    let interface = number_of(assignment.interface());
    let sequence = assignment.sequence();
    let tried = try_message(&site, interface, sequence, worker, false).await;
    let kind = site.record().message(interface, sequence).kind;
    match tried.symptom {
        None if kind == SiteMessageKind::Unwanted => Outcome::filter("not wanted"),
        None => Outcome::complete(),
        Some(Symptom::Retry) => Outcome::retry(REASON),
        Some(Symptom::Reject) => Outcome::reject(REASON),
        Some(Symptom::Unavailable) => {
            Outcome::unavailable(Duration::from_millis(tried.after_ms), REASON)
        }
    }
}

fn start_consumer(site: &Arc<Site>, cluster: &Cluster) -> Result<Consumer, ConfigError> {
    let site = Arc::clone(site);
    let consumer = cluster.consumer().on_checkpoint(move |checkpoint| {
        let now_ms = site.now_ms();
        let messages = &mut site.record().interfaces[number_of(checkpoint.interface)];
        for message in &mut messages[..checkpoint.sequence as usize] {
            message.done_ms.get_or_insert(now_ms);
        }
    });
    consumer.start()
}

async fn consume(site: Arc<Site>, mut subscription: Subscription) -> turmoil::Result {
    while let Some(delivery) = subscription.next().await {
        let delivery = delivery?;
        if delivery.message().is_none() {
            delivery.ack();
            continue;
        }
        let answer = receive(&site, &delivery).await;
        let code = match answer {
            Answer::Ack => Some("AA"),
            Answer::Unavailable { .. } => None,
            _ => Some("AE"),
        };
        match code {
            Some(code) if site.plan.has_replies => delivery.answer_with(
                answer,
                ReceiverReply {
                    code: code.to_owned(),
                    ..ReceiverReply::default()
                },
            )?,
            _ => delivery.answer(answer)?,
        }
    }
    Ok(())
}

async fn receive(site: &Site, delivery: &Delivery) -> Answer {
    let interface = number_of(delivery.interface());
    let sequence = delivery.sequence();
    if !site.plan.dependency.is_stage() {
        let is_marked = delivery.attempts() + delivery.repeats() > 0;
        let tried = try_message(site, interface, sequence, 0, is_marked).await;
        let after = Duration::from_millis(tried.after_ms);
        match tried.symptom {
            Some(Symptom::Retry) => return Answer::retry(after, REASON),
            Some(Symptom::Reject) => return Answer::reject(REASON),
            Some(Symptom::Unavailable) => return Answer::unavailable(after, REASON),
            None => {}
        }
    }
    let mut record = site.record();
    let is_overtaken = record.interfaces[interface][sequence as usize..]
        .iter()
        .any(|tried| tried.is_filed);
    let message = record.message(interface, sequence);
    if is_overtaken && !message.is_filed {
        site.notes
            .violation("order_reaches_the_receiver", format_args!("{message:?}"));
    }
    message.is_filed = true;
    Answer::Ack
}

/// Simulates one call of the dependency for a message, and records the try.
async fn try_message(
    site: &Site,
    interface: usize,
    sequence: u64,
    worker: usize,
    is_marked: bool,
) -> Try {
    let plan = &site.plan;
    let at_ms = site.now_ms();
    let is_broken = interface != BYSTANDER
        && site
            .record()
            .outages
            .iter()
            .any(|outage| outage.contains(&at_ms));
    let kind = site.record().message(interface, sequence).kind;
    let symptom = match kind {
        SiteMessageKind::Unwanted => None,
        SiteMessageKind::Cached if plan.incident == Incident::Partial => None,
        _ if is_broken => Some(plan.outage_symptom),
        SiteMessageKind::LoneBad | SiteMessageKind::Bad => Some(plan.bad_symptom),
        SiteMessageKind::Invalid => Some(Symptom::Reject),
        SiteMessageKind::Valid | SiteMessageKind::Cached => None,
    };
    let after_ms = match symptom {
        None | Some(Symptom::Reject) => 0,
        Some(Symptom::Retry) if plan.dependency.is_stage() => 0,
        Some(_) if is_broken => plan.after_ms,
        Some(_) => BAD_AFTER_MS,
    };
    let tried = Try {
        at_ms,
        symptom,
        after_ms,
        worker,
        is_marked,
    };
    site.record().message(interface, sequence).tries.push(tried);
    site.notes.line(format_args!(
        "SITE tries {} #{sequence}, {kind:?}: {symptom:?}",
        name_of(interface)
    ));
    if let Incident::Batch(batch) = plan.incident {
        match symptom {
            None => {
                sleep(Duration::from_millis(
                    site.draw(batch.work_ms.0..batch.work_ms.1),
                ))
                .await
            }
            Some(_) if kind == SiteMessageKind::Bad && batch.fail_ms > 0 => {
                sleep(Duration::from_millis(batch.fail_ms)).await
            }
            Some(_) => {}
        }
    }
    let breaks_in_ms = site
        .record()
        .outages
        .first()
        .and_then(|outage| outage.start.checked_sub(at_ms));
    if plan.has_stragglers
        && symptom.is_none()
        && interface != BYSTANDER
        && let Some(ms @ ..STRAGGLING_MS) = breaks_in_ms
        && site.draw(0..3) == 0
    {
        sleep(Duration::from_millis(ms + site.draw(0..2 * STRAGGLING_MS))).await;
    }
    tried
}
