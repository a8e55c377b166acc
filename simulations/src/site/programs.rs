//! The site's workers and consumers. Like most real programs, they cannot tell an outage from a bad message.

use super::judge::LOST_COMMITS;
use super::plan::{
    BUSIEST, BYSTANDER, Dependency, Incident, Symptom, name_of, number_of, prefix_of,
};
use super::record::{SiteMessageKind, Try};
use super::{CRASHING, PROGRAMS, Site};
use futures_util::stream::{FuturesUnordered, StreamExt};
use ordo_client::proto::ReceiverReply;
use ordo_client::{
    Answer, AnswerBasis, AnswerError, Assignment, Cluster, ConfigError, Consumer, Delivery,
    Outcome, PositionStore, SubscribeTo, Subscription, Worker,
};
use std::convert::Infallible;
use std::future::{pending, ready};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

const REASON: &str = "error 500";
/// The pause that a consumer asks for before a bad message is retried.
const BAD_AFTER_MS: u64 = 200;
/// The period before an outage in which a try may become a straggler, which succeeds only after the outage has begun.
const STRAGGLING_MS: u64 = 3_000;
/// The longest time that a try of a look-ahead takes. A fault or a recovery can fall into that time.
const AHEAD_MS_MAX: u64 = 100;

/// A worker or a consumer. Numbers 0 and 1 serve the dependency that breaks, and the others the bystander.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Program {
    Worker(usize),
    Consumer(usize),
}

impl Program {
    fn consumer_of(site: &Site, interface: usize) -> Self {
        let is_named = site.plan.dependency == Dependency::NamedReceiver;
        Self::Consumer(match interface {
            BYSTANDER if !is_named || site.plan.has_crashes() => 2,
            _ if is_named => interface % 2,
            _ => 0,
        })
    }

    /// Returns true if the program calls the run's dependency, or the bystander's counterpart of it.
    fn calls_dependency(self, site: &Site) -> bool {
        matches!(self, Self::Worker(_)) == site.plan.dependency.is_stage()
    }

    fn number(self) -> usize {
        let (Self::Worker(number) | Self::Consumer(number)) = self;
        number
    }

    fn host(self, site: &Site) -> &'static str {
        match CRASHING.get(self.number()) {
            Some(host) if site.plan.has_crashes() && self.calls_dependency(site) => host,
            _ => PROGRAMS,
        }
    }
}

/// Runs the programs of one host.
pub(super) async fn run(site: Arc<Site>, host: &str) -> turmoil::Result {
    while !site.record().has_interfaces {
        sleep(Duration::from_millis(50)).await;
    }
    let cluster = site.cluster();
    let mut workers = Vec::new();
    for (number, interface) in [BUSIEST, BUSIEST, BYSTANDER, BYSTANDER]
        .into_iter()
        .enumerate()
    {
        if site.plan.has_stage() && Program::Worker(number).host(&site) == host {
            workers.push(start_worker(&site, &cluster, interface, number)?);
        }
    }
    let shared = Arc::clone(&site);
    let store = PositionStore::new(move |_, interfaces| {
        let mut positions = shared.record().positions.clone();
        positions.retain(|name, _| interfaces.contains(name));
        ready(Ok::<_, Infallible>(positions))
    });
    let mut consumers = Vec::new();
    let mut tasks = FuturesUnordered::new();
    for program in (0..3)
        .map(Program::Consumer)
        .filter(|it| it.host(&site) == host)
    {
        let consumer = start_consumer(&site, &cluster)?;
        for interface in
            (0..site.plan.interfaces().end).filter(|it| Program::consumer_of(&site, *it) == program)
        {
            let mut to = SubscribeTo::interface(name_of(interface));
            if site.plan.dependency == Dependency::NamedReceiver {
                to = to.receiver(format!("{}lab", prefix_of(interface)));
            }
            if site.plan.stores_positions {
                to = to.position_store(store.clone());
            }
            let consuming = consume(Arc::clone(&site), program, consumer.subscribe(to));
            tasks.push(tokio::task::spawn_local(consuming));
        }
        consumers.push(consumer);
    }
    match tasks.next().await {
        Some(ended) => Err(format!("a subscription ended: {ended:?}").into()),
        None => pending().await,
    }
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
    let program = Program::Worker(worker);
    if program.calls_dependency(&site) {
        let tried = try_message(&site, interface, sequence, program, false).await;
        match tried.symptom {
            Some(Symptom::Reject) => return Outcome::reject(REASON),
            Some(Symptom::Unavailable) => {
                return Outcome::unavailable(Duration::from_millis(tried.after_ms), REASON);
            }
            Some(_) => return Outcome::retry(REASON),
            None => {}
        }
    }
    if site.record().message(interface, sequence).kind == SiteMessageKind::Unwanted {
        Outcome::filter("not wanted")
    } else {
        Outcome::complete()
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

async fn consume(
    site: Arc<Site>,
    program: Program,
    mut subscription: Subscription,
) -> turmoil::Result {
    while let Some(delivery) = subscription.next().await {
        let delivery = delivery?;
        if delivery.message().is_none() {
            delivery.ack();
            continue;
        }
        let failed = receive(&site, program, &delivery).await;
        let after = Duration::from_millis(failed.map_or(0, |it| it.1));
        let (basis, answer, code) = match failed.map(|it| it.0) {
            None => (AnswerBasis::Application, Answer::Ack, Some("AA")),
            Some(Symptom::Retry) => (
                AnswerBasis::BareStatus,
                Answer::retry(after, REASON),
                Some("AE"),
            ),
            Some(Symptom::Reject) => (AnswerBasis::Application, Answer::reject(REASON), Some("AR")),
            Some(Symptom::Refuse) => (AnswerBasis::BareStatus, Answer::reject(REASON), Some("AR")),
            Some(Symptom::Unavailable) => (
                AnswerBasis::Application,
                Answer::unavailable(after, REASON),
                None,
            ),
            Some(Symptom::Crash) => (
                AnswerBasis::Crash,
                Answer::unavailable_sent(after, REASON),
                None,
            ),
        };
        let code = if site.plan.has_replies { code } else { None };
        let reply = code.map(|code| ReceiverReply {
            code: code.to_owned(),
            ..ReceiverReply::default()
        });
        match delivery.answer_as(basis, answer, reply) {
            // After an election, the message is delivered again.
            Err(AnswerError::EpochOver { .. }) => {}
            answered => answered?,
        }
    }
    Ok(())
}

/// Gives a message to the receiver. If that fails, returns the symptom and the pause to ask for, in milliseconds.
async fn receive(site: &Site, program: Program, delivery: &Delivery) -> Option<(Symptom, u64)> {
    if is_below_position(site, delivery) {
        return None;
    }
    let interface = number_of(delivery.interface());
    let sequence = delivery.sequence();
    {
        let record = site.record();
        let message = &record.interfaces[interface][sequence as usize - 1];
        if !message.is_filed && record.later(message).iter().any(|later| later.is_filed) {
            site.notes
                .violation("order_reaches_the_receiver", format_args!("{message:?}"));
        }
    }
    if !program.calls_dependency(site) {
        file(site, delivery);
        return None;
    }
    let is_marked = delivery.attempts() + delivery.repeats() > 0;
    let mut tried = try_message(site, interface, sequence, program, is_marked).await;
    if tried.symptom.is_none() {
        file(site, delivery);
        // The reply to a commit gets lost, so that the consumer reports a failure although the position has moved.
        if tried.is_ahead && site.plan.stores_positions && site.draw(0..2) == 0 {
            site.notes.count(LOST_COMMITS);
            site.record().message(interface, sequence).has_lost_commit = true;
            let symptoms = [Symptom::Retry, Symptom::Retry, Symptom::Unavailable];
            tried.symptom = Some(symptoms[site.draw(0..3) as usize]);
        }
    }
    tried.symptom.map(|symptom| (symptom, tried.after_ms))
}

/// Returns true if the receiver's stored position covers the delivery, which it then acknowledges without looking at it,
/// as the JDBC receiver does.
fn is_below_position(site: &Site, delivery: &Delivery) -> bool {
    let mut record = site.record();
    let Some(&stored) = record.positions.get(delivery.interface()) else {
        return false;
    };
    let message = record.message(number_of(delivery.interface()), delivery.sequence());
    if delivery.answer_if_behind(stored).is_some() {
        site.notes
            .violation("only_losses_hold", format_args!("{message:?}"));
    }
    let is_repeat = delivery.sequence() <= stored.sequence;
    if is_repeat && !message.is_filed {
        site.notes.violation(
            "nothing_is_acknowledged_unseen",
            format_args!("{message:?}"),
        );
    }
    is_repeat
}

fn file(site: &Site, delivery: &Delivery) {
    let mut record = site.record();
    record
        .message(number_of(delivery.interface()), delivery.sequence())
        .is_filed = true;
    if site.plan.stores_positions {
        record
            .positions
            .insert(delivery.interface().to_owned(), delivery.position());
    }
}

/// Simulates one call of the dependency for a message, and records the try. Never returns if the program crashes.
async fn try_message(
    site: &Site,
    interface: usize,
    sequence: u64,
    program: Program,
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
        SiteMessageKind::LoneBad | SiteMessageKind::Bad => Some(plan.bad_symptom_on(interface)),
        SiteMessageKind::Invalid => Some(Symptom::Reject),
        SiteMessageKind::Valid | SiteMessageKind::Cached => None,
    };
    let after_ms = match symptom {
        None | Some(Symptom::Reject | Symptom::Refuse | Symptom::Crash) => 0,
        Some(Symptom::Retry) if plan.dependency.is_stage() => 0,
        Some(_) if is_broken => plan.after_ms,
        Some(_) => BAD_AFTER_MS,
    };
    let is_ahead = !plan.dependency.is_stage()
        && site.record().interfaces[interface][..sequence as usize - 1]
            .iter()
            .any(|it| it.done_ms.is_none() && !it.is_filed && it.kind != SiteMessageKind::Unwanted);
    let tried = Try {
        at_ms,
        symptom,
        after_ms,
        worker: program.number(),
        is_marked,
        is_ahead,
    };
    site.record().message(interface, sequence).tries.push(tried);
    site.notes.line(format_args!(
        "SITE tries {} #{sequence}{}, {kind:?}: {symptom:?}",
        name_of(interface),
        if is_ahead { " ahead" } else { "" }
    ));
    if symptom == Some(Symptom::Crash) && !plan.runs_children {
        site.record().crashing.insert(program.host(site));
        return pending().await;
    }
    site.record().is_looking_ahead |= is_ahead;
    let takes_ms = match (plan.incident, symptom) {
        (Incident::Batch(batch), None) => site.draw(batch.work_ms.0..batch.work_ms.1),
        _ if is_ahead => site.draw(0..AHEAD_MS_MAX),
        _ => plan.failing_ms(kind),
    };
    if takes_ms > 0 {
        sleep(Duration::from_millis(takes_ms)).await;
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
