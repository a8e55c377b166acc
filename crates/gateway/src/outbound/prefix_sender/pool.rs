//! A pool of connections for the interfaces of a prefix; `"shared"` is a pool of one without affinities.
//!
//! Each connection and each interface has one message in flight. An interface takes the connection that has been idle for
//! longest, unless it is *bound* to one: while its message is unsettled there, so that a late reply counts, and during an
//! [`Affinity`], so that its next message cannot overtake one that the application has not answered.
//!
//! After a failed try, a connection takes no unbound interface until its backoff ends, and the message is retried on one
//! that works. If all are failing, the receiver is left alone, whichever interface comes next (see [`SharedPause`]).

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use ordo_client::{
    Admin, Answer, ConsumeError, Consumer, Delivery, ReceiverReply, SubscribeTo, Subscription,
};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::{ASKED_EVERY, Names, PrefixSender};
use crate::backoff::Backoff;
use crate::config::Connections;
use crate::outbound::sent_history::Affinity;
use crate::outbound::shared_pause::SharedPause;
use crate::outbound::{
    COMES_AGAIN_WITHIN, Contact, MANY_IDLE_ASKED_EVERY, Outbound, Unsettled, send_answer,
};

/// Deliveries requested at once for an interface: the next, while one is out.
const CREDITS: u32 = 2;
/// Time between checks for bindings and backoffs that have ended.
const CHECKED_EVERY: Duration = Duration::from_secs(1);
/// Time in one try after which retries no longer wait for a connection.
const STALLED_AFTER: Duration = Duration::from_secs(5);

/// One interface. It moves between the pool and the connections' tasks.
struct Source {
    name: String,
    subscription: Subscription,
    /// The connection that it has used last.
    connection: usize,
    /// That connection has, or may still get, a reply to its unsettled message.
    awaits_reply: bool,
    affinity: Option<Affinity>,
    /// Its unsettled message, unless the connection keeps that.
    unsettled: Option<Unsettled>,
    /// Failed tries since the receiver last answered one.
    failures: u32,
    /// Its message has broken a connection that worked, and is not retried on those that other interfaces use.
    is_suspect: bool,
}

struct Job {
    source: Box<Source>,
    delivery: Delivery,
    /// The rest of the pool's pause and its reason, if the delivery is not to be tried.
    postponed: Option<(Duration, String)>,
    /// How often a connection may still pass it on to another.
    passes_left: usize,
}

struct Finished {
    job: Job,
    /// `None` if the connection passes the job on.
    answer: Option<Answer>,
    reply: Option<ReceiverReply>,
    contact: Option<Contact>,
}

struct Connection {
    jobs: mpsc::UnboundedSender<Job>,
    busy_since: Option<Instant>,
    /// The receiver has answered its last try.
    works: bool,
    /// Jobs of bound interfaces that wait for it.
    queue: VecDeque<Job>,
    /// The end of its backoff, if its last try has failed.
    backoff_until: Option<Instant>,
}

struct Pool<'a> {
    sender: &'a PrefixSender,
    connections: Vec<Connection>,
    /// Indexes of the idle connections, longest idle first.
    idle: VecDeque<usize>,
    /// Jobs that were passed on, or whose binding ended while they waited.
    unbound: VecDeque<Job>,
    pause: SharedPause,
}

/// Delivers the interfaces in `found` through `size` connections, until the sender is stopped.
pub(super) async fn deliver(
    sender: &PrefixSender,
    size: usize,
    mut found: watch::Receiver<Names>,
    consumer: &Arc<Consumer>,
) {
    // Like the channels for jobs, it never holds more than one item for each connection.
    let (results, mut finished) = mpsc::unbounded_channel();
    let mut pool = Pool::start(sender, size, consumer, results);
    let mut subscribed = HashSet::new();
    let mut ended = Vec::new();
    let [mut again, mut check] = [ASKED_EVERY, CHECKED_EVERY].map(|period| {
        let mut ticks = interval(period);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        ticks
    });
    let mut sources = FuturesUnordered::new();
    loop {
        let free = pool.free_connection();
        if let Some(free) = free
            && let Some(job) = pool.unbound.pop_front()
        {
            pool.assign(job, free);
            continue;
        }
        tokio::select! {
            biased;
            () = sender.stop.cancelled() => break,
            Some(done) = finished.recv() => {
                let index = done.job.source.connection;
                sources.extend(pool.finish(done).map(next));
                if let Some(job) = pool.connections[index].queue.pop_front() {
                    pool.start_job(job, index);
                }
            }
            Ok(()) = found.changed() => {
                for name in found.borrow_and_update().iter().filter(|it| subscribed.insert((*it).clone())) {
                    sources.push(next(Source::subscribe(consumer, name, &sender.to.destination)));
                }
            }
            _ = again.tick(), if !ended.is_empty() => {
                for name in ended.drain(..) {
                    subscribed.remove(&name);
                }
                found.mark_changed();
            }
            _ = check.tick() => pool.end_bindings(),
            Some((source, delivery)) = sources.next(), if free.is_some() => match (delivery, free) {
                (Some(Ok(delivery)), Some(free)) => pool.assign(Job { source, delivery, postponed: None, passes_left: size - 1 }, free),
                (Some(Err(error)), _) => {
                    if let ConsumeError::Ended(refusal) = &error {
                        sender.denials.record(refusal, ASKED_EVERY);
                    }
                    // Deleted, most of the time. If not, it is found again.
                    tracing::info!(interface = source.name, destination = sender.to.destination, %error, "delivery stopped for this interface; it restarts if the interface still exists");
                    ended.push(source.name);
                }
                // The consumer is closed.
                _ => break,
            },
            () = std::future::ready(()), if pool.pause.is_draining() && pool.idle.len() == size => pool.pause.drained(),
        }
    }
    while pool.idle.len() < size
        && let Some(done) = finished.recv().await
    {
        sources.extend(pool.finish(done).map(next));
    }
    // This ends the connections' tasks. All subscriptions stay until those have closed their connections.
    let _queues = Vec::from_iter(pool.connections.drain(..).map(|it| it.queue));
    finished.recv().await;
}

impl<'a> Pool<'a> {
    fn start(
        sender: &'a PrefixSender,
        size: usize,
        consumer: &Arc<Consumer>,
        results: mpsc::UnboundedSender<Finished>,
    ) -> Self {
        let start_connection = |results| {
            let mut outbound = sender.outbound(&sender.to.interface, sender.stop.clone());
            if size > 1 {
                outbound.idle_asked_every = MANY_IDLE_ASKED_EVERY;
            }
            outbound.client.is_pooled = sender.to.connections != Connections::Shared;
            let (jobs, assigned) = mpsc::unbounded_channel();
            let (consumer, admin) = (Arc::clone(consumer), sender.admin.clone());
            sender.tasks.spawn(async move {
                let (late, abort) = (Arc::clone(&outbound.late), outbound.abort.clone());
                let serve = serve(outbound, &admin, assigned, results);
                late.report_during(serve, &consumer, &admin, &abort).await;
            });
            Connection {
                jobs,
                busy_since: None,
                works: false,
                queue: VecDeque::new(),
                backoff_until: None,
            }
        };
        Self {
            sender,
            connections: std::iter::repeat_n(results, size)
                .map(start_connection)
                .collect(),
            idle: (0..size).collect(),
            unbound: VecDeque::new(),
            pause: SharedPause::default(),
        }
    }

    /// The connection for the next unbound interface.
    fn free_connection(&self) -> Option<usize> {
        let first = |fits: fn(&Connection) -> bool| {
            self.idle.iter().find(|it| fits(&self.connections[**it]))
        };
        first(|it| it.backoff_until.is_none())
            .or_else(|| first(|it| !it.is_failing()))
            .or_else(|| self.idle.front().filter(|_| self.is_failing()))
            .copied()
    }

    fn is_failing(&self) -> bool {
        self.connections.iter().all(Connection::is_failing)
    }

    /// Gives a job to the connection that its interface is bound to, a retry to one that works, and others to `free`.
    fn assign(&mut self, job: Job, free: usize) {
        let index = if job.source.is_bound() {
            job.source.connection
        } else if job.source.failures > 0 && !self.connections[free].works {
            let working = self
                .connections
                .iter()
                .enumerate()
                .filter(|(_, it)| it.works && !it.is_stalled());
            working
                .min_by_key(|(_, it)| (it.busy_since.is_some(), it.queue.len()))
                .map_or(free, |(index, _)| index)
        } else {
            free
        };
        self.start_job(job, index);
    }

    fn start_job(&mut self, mut job: Job, index: usize) {
        job.source.connection = index;
        let Some(at) = self.idle.iter().position(|it| *it == index) else {
            return self.connections[index].queue.push_back(job);
        };
        self.idle.remove(at);
        // A skip marker needs no receiver.
        if job.delivery.message().is_some() {
            job.postponed = self.pause.wait_of(&job.source.name);
        }
        self.connections[index].busy_since = Some(Instant::now());
        // Its task ends only with the pool.
        let _ = self.connections[index].jobs.send(job);
    }

    /// Answers the delivery and returns its interface, unless the job is passed on.
    fn finish(&mut self, done: Finished) -> Option<Box<Source>> {
        let connection = &mut self.connections[done.job.source.connection];
        connection.busy_since = None;
        self.idle.push_back(done.job.source.connection);
        let Some(mut answer) = done.answer else {
            self.unbound.push_back(done.job);
            return None;
        };
        let Job {
            mut source,
            delivery,
            ..
        } = done.job;
        match (done.contact, &mut answer) {
            (Some(Contact::Failed(reason)), Answer::Unavailable { after, sent, .. }) => {
                source.is_suspect = *sent && (source.is_suspect || connection.works);
                // The connection is left to its interface, whose next try replaces it.
                let reserved = if source.awaits_reply || source.is_suspect {
                    COMES_AGAIN_WITHIN
                } else {
                    Duration::ZERO
                };
                connection.backoff_until = Some(Instant::now() + *after + reserved);
                connection.works = false;
                *after = if self.is_failing() {
                    self.pause.failed(&source.name, *after, &reason)
                } else {
                    let limits = &self.sender.limits;
                    Backoff::new(limits.pause_min, limits.pause_max).after(source.failures)
                };
                source.failures += 1;
                self.end_bindings();
            }
            (Some(Contact::Answered), _) => {
                // After an outage, the failures of the others say nothing about them.
                if connection.backoff_until.take().is_some()
                    && !self.connections.iter().any(|it| it.works)
                {
                    self.connections
                        .iter_mut()
                        .for_each(|it| it.backoff_until = None);
                }
                self.connections[source.connection].works = true;
                source.failures = 0;
                source.is_suspect = false;
                self.sender.resume(self.pause.answered());
            }
            _ => {}
        }
        send_answer(&delivery, answer, done.reply);
        Some(source)
    }

    fn end_bindings(&mut self) {
        for Connection { queue, .. } in &mut self.connections {
            let (bound, unbound) = queue.drain(..).partition(|job| job.source.is_bound());
            *queue = bound;
            self.unbound.extend(unbound);
        }
    }
}

impl Connection {
    fn is_stalled(&self) -> bool {
        self.busy_since
            .is_some_and(|since| since.elapsed() > STALLED_AFTER)
    }

    fn is_failing(&self) -> bool {
        self.backoff_until
            .is_some_and(|until| self.busy_since.is_some() || until > Instant::now())
    }
}

impl Source {
    fn subscribe(consumer: &Consumer, name: &str, destination: &str) -> Box<Self> {
        let to = SubscribeTo::interface(name)
            .destination(destination)
            .credits(CREDITS);
        Box::new(Self {
            name: name.to_owned(),
            subscription: consumer.subscribe(to),
            connection: 0,
            awaits_reply: false,
            affinity: None,
            unsettled: None,
            failures: 0,
            is_suspect: false,
        })
    }

    fn is_bound(&self) -> bool {
        self.awaits_reply || self.is_suspect || self.affinity.as_ref().is_some_and(Affinity::holds)
    }
}

async fn next(mut source: Box<Source>) -> (Box<Source>, Option<Result<Delivery, ConsumeError>>) {
    let delivery = source.subscription.next().await;
    (source, delivery)
}

/// The task of one connection.
async fn serve(
    mut outbound: Outbound,
    admin: &Admin,
    mut jobs: mpsc::UnboundedReceiver<Job>,
    results: mpsc::UnboundedSender<Finished>,
) {
    while let Some(mut job) = outbound.idle_until(admin, jobs.recv()).await {
        let source = &mut job.source;
        let position = job.delivery.position();
        outbound.to.interface.clone_from(&source.name);
        outbound.unsettled.extend(
            source
                .unsettled
                .take()
                .map(|it| (position.interface_id, it)),
        );
        let may_pass = job.passes_left > 0
            && !source.is_suspect
            && !source.affinity.as_ref().is_some_and(Affinity::holds);
        let answer = match (job.postponed.take(), job.delivery.message()) {
            (Some((wait, reason)), _) => Some(outbound.postpone(&job.delivery, wait, reason)),
            (None, Some(message))
                if may_pass && outbound.client.passes_on(position, &message.payload).await =>
            {
                job.passes_left -= 1;
                outbound.tell_late();
                outbound.count_connection();
                None
            }
            _ => Some(outbound.deliver(&job.delivery).await),
        };
        source.affinity = outbound
            .client
            .begin_affinity(position)
            .or(source.affinity.take());
        source.awaits_reply = outbound.client.keeps_unsettled(position);
        if !source.awaits_reply {
            source.unsettled = outbound.unsettled.remove(&position.interface_id);
        }
        // The pool waits for every result.
        let _ = results.send(Finished {
            job,
            answer,
            reply: outbound.reply.take(),
            contact: outbound.contact.take(),
        });
    }
    outbound.finish().await;
}
