//! The clients of a run: the actors of `ordo-oracle`, each on a host of its own.

use crate::access::SimAccessControl;
use crate::run::Notes;
use crate::shape::Shape;
use crate::{canary, clinics, network};
use futures_util::{StreamExt, stream};
use ordo_client::proto::{InterfaceConfig, StageConfig};
use ordo_client::{Cluster, Message, Secret};
use ordo_oracle::actors::{self, Bookmark, Raw, ScriptOdds, sub_seed};
use ordo_oracle::{Completeness, EventBody, InterfaceShape, Name, Recorder, check};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::cell::{Cell, RefCell};
use std::fs::File;
use std::future::{Future, pending};
use std::io::BufWriter;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use turmoil::Sim;

/// The time limit for delivering everything after the faults have ended. A message that lost a worker is retried alone
/// on an otherwise idle worker, so a hundred such messages take minutes with slow work and short leases.
const DRAINED_WITHIN: Duration = Duration::from_secs(500);
/// The number of new messages sent through each interface after fault injection has ended. Reduced, though not below
/// one, to keep the total within `FRESH_MAX`.
const FRESH: u64 = 10;
const FRESH_MAX: u64 = 1_000;
/// The minimum concurrency of a worker. With less, a worker could not catch up with the work that accumulated during
/// the faults.
const CONCURRENCY_MIN: u32 = 4;
/// The HTTP/2 stream window of the slow-reading worker, in bytes.
const SLOW_READER_BYTES: u32 = 256;
/// The maximum time that a message can be in flight once no link is slow any more.
const ON_ITS_WAY: Duration = Duration::from_secs(2);
/// The time limit for the watching client, whose stream faults may have interrupted, to catch up with the events that
/// another watch reported.
const REPORTED_WITHIN: Duration = Duration::from_secs(30);
/// Time limit for raising the feature level once there are no more faults.
const RAISED_WITHIN: Duration = Duration::from_secs(30);
/// The maximum number of interfaces that are created concurrently.
const AT_ONCE: usize = 64;
/// The maximum number of interfaces that get operator holds.
const HELD_MAX: usize = 3;
/// The name of the interface that is repeatedly created and deleted, and of its only stage.
const SHORT_LIVED: &str = "short-lived";
/// The pause between retries and between polls.
const AGAIN: Duration = Duration::from_millis(200);

/// The information about a scenario's clients that fault injection needs.
pub trait ScenarioClients {
    /// Returns the names of the client hosts that faults may target.
    fn hosts(&self) -> &[String];

    /// Returns the names of all client hosts.
    fn all_hosts(&self) -> impl Iterator<Item = String> {
        self.hosts().iter().cloned()
    }

    /// Records a fault in the clients' history. Does nothing for scenarios without a history.
    fn tell_fault(&self, _fault: &dyn std::fmt::Debug) {}
}

/// The clients of the scenarios `faults`, `partial` and `progress`, and the history that they record.
pub struct Workload {
    recorder: Recorder,
    secure: Option<SimAccessControl>,
    hosts: Vec<String>,
    /// Cancelled to stop the clients that create work.
    ending: CancellationToken,
    /// The result of the run's final phase, which sends new messages and reads the final state, or `None` until that
    /// phase has finished.
    ended: Rc<RefCell<Option<Result<(), String>>>>,
    /// The state shared with the canary, a client whose steady messages show whether the cluster makes progress.
    pub canary: Rc<canary::Canary>,
}

/// The configuration and state that all clients of a run share.
#[derive(Clone)]
struct SharedClientContext {
    nodes: Arc<Vec<String>>,
    shape: Arc<Shape>,
    secure: Option<SimAccessControl>,
    recorder: Recorder,
    seed: u64,
    ending: CancellationToken,
    /// The number of running clients that create work.
    active_work_creators: Rc<Cell<u32>>,
    /// The watching client's cursor, which survives crashes of that client.
    bookmark: Bookmark,
    canary: Rc<canary::Canary>,
    database: Arc<clinics::Database>,
    notes: Notes,
    /// The run's interfaces. Empty until all of them have been created.
    ready: watch::Receiver<Vec<InterfaceShape>>,
}

impl SharedClientContext {
    /// Returns true if consumers may subscribe to interface name prefixes in this run.
    fn has_prefixes(&self) -> bool {
        sub_seed(self.seed, "prefixes").is_multiple_of(3)
    }

    /// Returns the admin token if the run requires roles.
    fn token(&self) -> Option<Secret> {
        self.secure.as_ref().map(|secure| secure.token.clone())
    }
}

/// A guard that counts a work-creating client as active until the guard is dropped, which a simulated crash also does.
struct WorkCreatorGuard(Rc<Cell<u32>>);

impl WorkCreatorGuard {
    fn begin(making: &Rc<Cell<u32>>) -> Self {
        making.set(making.get() + 1);
        Self(Rc::clone(making))
    }
}

impl Drop for WorkCreatorGuard {
    fn drop(&mut self) {
        self.0.set(self.0.get() - 1);
    }
}

/// The context of one client process, from its start until it crashes.
struct ClientLifetime {
    common: SharedClientContext,
    name: String,
    cluster: Cluster,
    random: StdRng,
    interfaces: Vec<InterfaceShape>,
}

impl Workload {
    /// Starts the clients on their hosts.
    pub fn begin(
        sim: &mut Sim<'_>,
        nodes: &[String],
        shape: Shape,
        secure: Option<SimAccessControl>,
        seed: u64,
        notes: &Notes,
    ) -> Self {
        let clock = notes.clone();
        let recorder = Recorder::new(move || Duration::from_micros(clock.now_us()));
        let (made, ready) = watch::channel(Vec::new());
        let common = SharedClientContext {
            nodes: Arc::new(nodes.to_vec()),
            shape: Arc::new(shape),
            secure: secure.clone(),
            recorder: recorder.clone(),
            seed,
            ending: CancellationToken::new(),
            active_work_creators: Rc::default(),
            bookmark: Bookmark::default(),
            canary: Rc::default(),
            database: Arc::default(),
            notes: notes.clone(),
            ready,
        };
        let mut this = Self {
            recorder,
            secure,
            hosts: Vec::new(),
            ending: common.ending.clone(),
            ended: Rc::default(),
            canary: Rc::clone(&common.canary),
        };
        this.clerk(sim, &common, made);
        this.start_work_creators(sim, &common);
        this.start_work_processors(sim, &common);
        // Omit the clinics (short-lived interfaces that test prefix subscriptions) in runs with the canary client,
        // which monitors progress. Some of those runs check the cluster's status, which a hold on a clinic would
        // affect.
        if common.has_prefixes() && !common.shape.canary {
            this.host(sim, &common, "clinics", open_clinics);
            this.host(sim, &common, "clinic-c0", serve_clinics);
            this.host(sim, &common, "clinic-c1", serve_clinics);
        }
        this
    }

    /// Starts the clerk: the client that creates the interfaces and later runs the final phase.
    fn clerk(
        &self,
        sim: &mut Sim<'_>,
        common: &SharedClientContext,
        made: watch::Sender<Vec<InterfaceShape>>,
    ) {
        let common = common.clone();
        let ended = Rc::clone(&self.ended);
        let made = Rc::new(made);
        sim.host("clerk", move || {
            let common = common.clone();
            let ended = Rc::clone(&ended);
            let made = Rc::clone(&made);
            async move {
                let cluster = network::cluster(
                    &common.nodes,
                    sub_seed(common.seed, "clerk"),
                    common.token(),
                );
                let raised = tokio::spawn(raise_level(
                    cluster.clone(),
                    common.shape.level_raised_after,
                    common
                        .shape
                        .interfaces
                        .iter()
                        .map(|it| it.0.clone())
                        .collect(),
                ));
                let shapes = declare(&common, &cluster).await;
                made.send_replace(shapes.clone());
                common.ending.cancelled().await;
                // Keep resolving the holds and failures that wait for an operator, because holds could block the
                // clients that are still sending.
                let names = shapes.iter().map(|shape| shape.name.clone()).collect();
                let event_log = common.recorder.event_log("person");
                let settled = CancellationToken::new();
                let operator = cluster.clone();
                let done = settled.clone();
                tokio::spawn(actors::settle(operator, event_log, names, done));
                while common.active_work_creators.get() > 0 {
                    tokio::time::sleep(AGAIN).await;
                }
                // After this pause, every sent message has either arrived or been lost.
                tokio::time::sleep(ON_ITS_WAY).await;
                let result = match tokio::time::timeout(RAISED_WITHIN, raised).await {
                    Ok(Ok(())) => finish(&common, &cluster, &shapes).await,
                    _ => Err("the feature level is not raised".to_owned()),
                };
                settled.cancel();
                *ended.borrow_mut() = Some(result);
                pending().await
            }
        });
    }

    /// Starts the clients that create work, such as producers. They stop after the faults have ended.
    fn start_work_creators(&mut self, sim: &mut Sim<'_>, common: &SharedClientContext) {
        for at in 0..common.shape.producers {
            self.host(sim, common, &format!("p{at}"), produce);
        }
        self.host(sim, common, "reader", read);
        self.host(sim, common, "letters", operate);
        if common.shape.short_lived {
            self.host(sim, common, "short-lived", create_and_delete);
        }
        if common.shape.canary {
            self.host(sim, common, canary::NAME, send_and_receive);
        }
        if common.shape.orders {
            self.host(sim, common, "orders", build_orders);
        }
        if common.shape.rogues[0] {
            self.host(sim, common, "rogue-p", rogue_produce);
        }
        if common.shape.rogues[1] {
            self.host(sim, common, "rogue-w", rogue_work);
        }
        // One run in three has a slow-reading worker. The choice uses a separate seed, so it does not affect the run's
        // other random choices.
        if sub_seed(common.seed, "slow-w").is_multiple_of(3) {
            self.host(sim, common, "slow-w", read_late);
        }
        if common.shape.rogues[2] {
            self.host(sim, common, "rogue-c", rogue_consume);
        }
        if common.secure.is_some() {
            self.host(sim, common, "access", change_access);
        }
    }

    /// Starts the workers, consumers and other clients that run until the end.
    fn start_work_processors(&mut self, sim: &mut Sim<'_>, common: &SharedClientContext) {
        let restless = common.shape.restless;
        for at in 0..common.shape.workers {
            let name = format!("w{at}");
            if restless && at == 0 {
                self.host(sim, common, &name, work_restlessly)
            } else {
                self.host(sim, common, &name, work)
            }
        }
        if common.shape.narrow.is_some() {
            self.host(sim, common, "narrow-w", work_narrowly);
        }
        if common.shape.stalled {
            self.host(sim, common, "stalled-w", stall);
        }
        for at in 0..common.shape.consumers {
            let name = format!("c{at}");
            if restless && at == 0 {
                self.host(sim, common, &name, consume_restlessly)
            } else {
                self.host(sim, common, &name, consume)
            }
        }
        self.host(sim, common, "watcher", watch_all);
        // One run in five has a client that sets operator holds. The choice uses a separate seed, so it does not affect
        // the run's other random choices.
        if sub_seed(common.seed, "holder").is_multiple_of(5) {
            self.host(sim, common, "holder", hold_deliveries);
        }
    }

    fn host<F: Future<Output = ()> + 'static>(
        &mut self,
        sim: &mut Sim<'_>,
        common: &SharedClientContext,
        name: &str,
        actor: fn(ClientLifetime) -> F,
    ) {
        let common = common.clone();
        let host = name.to_owned();
        let lives = AtomicU64::new(0);
        sim.host(name, move || {
            let life = lives.fetch_add(1, Ordering::Relaxed);
            let mut common = common.clone();
            let host = host.clone();
            async move {
                // After a crash, an actor restarts with a new name and a new seed.
                let name = format!("{host}.{life}");
                let seed = sub_seed(common.seed, &name);
                let interfaces = common
                    .ready
                    .wait_for(|made| !made.is_empty())
                    .await?
                    .clone();
                actor(ClientLifetime {
                    cluster: network::cluster(&common.nodes, seed, common.token()),
                    random: StdRng::seed_from_u64(seed),
                    common,
                    name,
                    interfaces,
                })
                .await;
                pending().await
            }
        });
        self.hosts.push(name.to_owned());
    }

    /// Stops the clients that create work, and lets everything else finish.
    pub fn wind_down(&self) {
        self.ending.cancel();
    }

    /// Returns the send time of the last message delivered to the canary, the client that monitors the cluster's
    /// progress.
    #[must_use]
    pub fn delivered_ms(&self) -> u64 {
        self.canary.delivered_ms.get()
    }

    /// Returns true if the run's final phase, which sends new messages and reads the final state, has finished.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.ended.borrow().is_some()
    }

    /// Checks the recorded history against the guarantees, and writes the history to `write_to` if given.
    pub fn judge(&self, notes: &Notes, write_to: Option<&Path>) {
        let completeness = match &*self.ended.borrow() {
            Some(Ok(())) => Completeness::Healed,
            Some(Err(why)) => {
                notes.violation("everything_ends", why);
                Completeness::Cut
            }
            None => Completeness::Cut,
        };
        let mut history = self.recorder.take();
        if completeness == Completeness::Cut {
            // Drop the final states from an incomplete run, because they were read while work was still in progress.
            let is_final =
                |event: &ordo_oracle::Event| matches!(event.body, EventBody::Final { .. });
            let end = history.events.iter().position(is_final);
            history.events.truncate(end.unwrap_or(usize::MAX));
        }
        if let Some(path) = write_to {
            let written = File::create(path).map_err(Into::into);
            let written = written.and_then(|file| history.write(BufWriter::new(file)));
            if let Err(error) = written {
                eprintln!("cannot write {}: {error}", path.display());
            }
        }
        notes.line(format_args!("judging {} events", history.events.len()));
        for violation in check(&history, completeness) {
            notes.violation(violation.check, violation.show(&history, 5));
        }
        if let Some(secure) = &self.secure {
            secure.judge(&history);
        }
    }
}

impl ScenarioClients for Workload {
    fn hosts(&self) -> &[String] {
        &self.hosts
    }

    fn all_hosts(&self) -> impl Iterator<Item = String> {
        self.hosts.iter().cloned().chain(["clerk".to_owned()])
    }

    fn tell_fault(&self, fault: &dyn std::fmt::Debug) {
        self.recorder.fault(format!("{fault:?}"));
    }
}

/// Creates the interfaces, as soon as there is a cluster.
async fn declare(common: &SharedClientContext, cluster: &Cluster) -> Vec<InterfaceShape> {
    let event_log = &common.recorder.event_log("clerk");
    let declared = common
        .shape
        .interfaces
        .iter()
        .map(|(name, config)| async move {
            loop {
                match actors::declare(cluster, event_log, name, config.clone()).await {
                    Ok(shape) => return shape,
                    Err(_) => tokio::time::sleep(AGAIN).await,
                }
            }
        });
    stream::iter(declared).buffered(AT_ONCE).collect().await
}

/// If `after` is set, waits that long and then raises the feature level, retrying until all members are reachable. That
/// turns on the circuit breaker of the `interfaces`, so it is turned off again.
async fn raise_level(cluster: Cluster, after: Option<Duration>, interfaces: Vec<String>) {
    let Some(after) = after else {
        return;
    };
    tokio::time::sleep(after).await;
    let admin = cluster.admin();
    while admin.raise_feature_level().await.is_err() {
        tokio::time::sleep(AGAIN).await;
    }
    for name in interfaces {
        loop {
            if let Ok(interface) = admin.get_interface(&name).await {
                let mut config = interface.config.unwrap_or_default();
                config.breaker_failures = Some(0);
                if admin
                    .update_interface(&name, interface.config_version, config)
                    .await
                    .is_ok()
                {
                    break;
                }
            }
            tokio::time::sleep(AGAIN).await;
        }
    }
}

/// Sends fresh messages through every interface, and reads the final state of everything.
async fn finish(
    common: &SharedClientContext,
    cluster: &Cluster,
    shapes: &[InterfaceShape],
) -> Result<(), String> {
    let each = (FRESH_MAX / shapes.len() as u64).clamp(1, FRESH);
    let plan = actors::ProducerPlan {
        odds: ScriptOdds::NONE,
        repeats: 0,
        conflicts: 0,
        numbered: false,
        gives_up: false,
        ..actors::ProducerPlan::draw(
            &mut StdRng::seed_from_u64(sub_seed(common.seed, "fresh")),
            shapes,
            each * shapes.len() as u64,
        )
    };
    let event_log = common.recorder.event_log("fresh");
    let never = CancellationToken::new();
    let sent = actors::produce(cluster.clone(), event_log, plan, never);
    match tokio::time::timeout(DRAINED_WITHIN, sent).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => return Err(error.to_string()),
        Err(_) => return Err("fresh messages are not accepted".to_owned()),
    }
    let names: Vec<Name> = shapes.iter().map(|shape| shape.name.clone()).collect();
    let event_log = common.recorder.event_log("clerk");
    let finished = actors::finish(cluster, &event_log, &names, DRAINED_WITHIN).await;
    let last = finished.map_err(|error| error.to_string())?;
    let caught_up = common.bookmark.reaches(&last);
    let caught_up = tokio::time::timeout(REPORTED_WITHIN, caught_up).await;
    caught_up.map_err(|_| format!("a watch that was interrupted never reported what is at {last}"))
}

impl ClientLifetime {
    fn event_log(&self) -> ordo_oracle::EventLog {
        self.common.recorder.event_log(self.name.as_str())
    }

    fn names(&self) -> Vec<Name> {
        self.interfaces
            .iter()
            .map(|shape| shape.name.clone())
            .collect()
    }

    fn stages(&self) -> Vec<Name> {
        let all = self.interfaces.iter().flat_map(|shape| &shape.stages);
        let names: std::collections::BTreeSet<Name> = all.map(|stage| stage.name.clone()).collect();
        names.into_iter().collect()
    }

    fn subscriptions(&self) -> Vec<(Name, Name)> {
        let all = self.interfaces.iter().flat_map(|shape| {
            let destinations = shape.destinations.iter();
            destinations.map(|destination| (shape.name.clone(), destination.name.clone()))
        });
        all.collect()
    }

    fn raw(&self) -> Raw {
        Raw::new(network::connector(), self.common.nodes.iter().cloned()).token(self.common.token())
    }
}

/// Awaits an actor. Panics if the client library rejects the actor's plan, which should never happen.
async fn carried_out(actor: impl Future<Output = Result<(), ordo_client::ConfigError>>) {
    actor.await.expect("a drawn plan can be carried out");
}

async fn produce(mut life: ClientLifetime) {
    let _making = WorkCreatorGuard::begin(&life.common.active_work_creators);
    let messages = life.common.shape.messages;
    let mut plan = actors::ProducerPlan::draw(&mut life.random, &life.interfaces, messages);
    if life.common.shape.rush {
        plan.pace = Duration::ZERO;
    }
    let event_log = life.event_log();
    let ending = life.common.ending.clone();
    carried_out(actors::produce(life.cluster, event_log, plan, ending)).await;
}

async fn send_and_receive(life: ClientLifetime) {
    let running = canary::run(
        life.cluster,
        &life.common.canary,
        life.common.shape.canary_has_stage,
    );
    life.common.ending.run_until_cancelled(running).await;
}

async fn read(mut life: ClientLifetime) {
    let _making = WorkCreatorGuard::begin(&life.common.active_work_creators);
    let names = life.names();
    let plan = actors::ReaderPlan::draw(&mut life.random, &names);
    let event_log = life.event_log();
    let ending = life.common.ending.clone();
    actors::read(life.cluster, event_log, plan, ending).await;
}

async fn watch_all(mut life: ClientLifetime) {
    let names = life.names();
    let plan = actors::WatcherPlan::draw(&mut life.random, &names);
    let event_log = life.event_log();
    let bookmark = life.common.bookmark.clone();
    let never = CancellationToken::new();
    let watching = actors::watch(life.cluster, event_log, plan, bookmark, never).await;
    watching.expect("everything is kept for longer than a run lasts");
}

async fn operate(mut life: ClientLifetime) {
    let _making = WorkCreatorGuard::begin(&life.common.active_work_creators);
    let names = life.names();
    let plan = actors::OperatorPlan::draw(&mut life.random, &names);
    let event_log = life.event_log();
    let ending = life.common.ending.clone();
    actors::operate(life.cluster, event_log, plan, ending).await;
}

async fn hold_deliveries(life: ClientLifetime) {
    let mut names = life.names();
    names.truncate(HELD_MAX);
    let event_log = life.event_log();
    let ending = life.common.ending.clone();
    actors::hold_deliveries(life.cluster, event_log, &names, life.random, ending).await;
}

/// Repeatedly creates an interface that no worker serves, sends messages to it, and deletes it together with the
/// messages. This traffic is not recorded in the history.
async fn create_and_delete(mut life: ClientLifetime) {
    let _making = WorkCreatorGuard::begin(&life.common.active_work_creators);
    let admin = life.cluster.admin();
    let ending = life.common.ending.clone();
    let living = async {
        let producer = life.cluster.producer().start()?;
        loop {
            let config = InterfaceConfig {
                stages: vec![StageConfig {
                    name: SHORT_LIVED.to_owned(),
                    ..StageConfig::default()
                }],
                ..InterfaceConfig::default()
            };
            // Ignore errors: the interface may be left over from before a crash of this client.
            let _ = admin.create_interface(SHORT_LIVED, config).await;
            for _ in 0..life.random.random_range(0..5) {
                let message = Message::new("nobody reads this");
                drop(producer.enqueue(SHORT_LIVED, message).await);
            }
            let ms = life.random.random_range(0..2_000);
            tokio::time::sleep(Duration::from_millis(ms)).await;
            let _ = admin.delete_interface(SHORT_LIVED, true).await;
        }
    };
    tokio::select! {
        biased;
        () = ending.cancelled() => {}
        ended = living => {
            let ended: Result<std::convert::Infallible, ordo_client::ConfigError> = ended;
            ended.expect("a producer needs no more than a cluster");
        }
    }
}

async fn open_clinics(life: ClientLifetime) {
    let common = life.common;
    let _making = WorkCreatorGuard::begin(&common.active_work_creators);
    clinics::open_and_close(
        life.cluster,
        &common.database,
        life.random,
        &common.ending,
        &common.notes,
    )
    .await;
}

async fn serve_clinics(life: ClientLifetime) {
    clinics::receive(life.cluster, life.common.database).await;
}

async fn change_access(mut life: ClientLifetime) {
    let _making = WorkCreatorGuard::begin(&life.common.active_work_creators);
    let secure = life.common.secure.clone();
    let raw = life.raw();
    let secure = secure.expect("it runs only where roles are required");
    let changing = async {
        let actor = secure.actor(&life.cluster, raw).await;
        actor.run(&life.name, &mut life.random).await;
    };
    life.common.ending.run_until_cancelled(changing).await;
}

async fn build_orders(mut life: ClientLifetime) {
    let _making = WorkCreatorGuard::begin(&life.common.active_work_creators);
    // Use a seed that is the same across restarts, so that the client continues the same orders after a crash.
    let seed = sub_seed(life.common.seed, "orders");
    let plan = actors::OrderPlan::draw(&mut StdRng::seed_from_u64(seed), &life.names());
    let number = life.random.random();
    let event_log = life.event_log();
    let ending = life.common.ending.clone();
    actors::build_orders(life.cluster, event_log, plan, number, ending).await;
}

async fn rogue_produce(mut life: ClientLifetime) {
    let _making = WorkCreatorGuard::begin(&life.common.active_work_creators);
    let messages = life.common.shape.messages / 4;
    let plan = actors::RogueProducerPlan::draw(&mut life.random, &life.interfaces, messages);
    let raw = life.raw();
    let event_log = life.event_log();
    actors::rogue_produce(raw, event_log, plan, life.common.ending.clone()).await;
}

async fn rogue_work(mut life: ClientLifetime) {
    let _making = WorkCreatorGuard::begin(&life.common.active_work_creators);
    let stages = life.stages();
    let lease = life.common.shape.lease;
    let plan = actors::RogueWorkerPlan::draw(&mut life.random, &stages, lease);
    let raw = life.raw();
    let event_log = life.event_log();
    actors::rogue_work(raw, event_log, plan, life.common.ending.clone()).await;
}

async fn read_late(mut life: ClientLifetime) {
    let _making = WorkCreatorGuard::begin(&life.common.active_work_creators);
    let stages = life.stages();
    let lease = life.common.shape.lease;
    if stages.is_empty() {
        return;
    }
    let plan = actors::RogueWorkerPlan::draw_slow_reader(&mut life.random, &stages, lease);
    let nodes = life.common.nodes.iter().cloned();
    let raw =
        Raw::new(network::narrow_connector(SLOW_READER_BYTES), nodes).token(life.common.token());
    let event_log = life.event_log();
    actors::rogue_work(raw, event_log, plan, life.common.ending.clone()).await;
}

async fn rogue_consume(mut life: ClientLifetime) {
    let _making = WorkCreatorGuard::begin(&life.common.active_work_creators);
    let all = life.subscriptions();
    let (interface, destination) = all[life.random.random_range(0..all.len())].clone();
    let plan = actors::RogueConsumerPlan::draw(&mut life.random, interface, destination);
    let raw = life.raw();
    let event_log = life.event_log();
    actors::rogue_consume(raw, event_log, plan, life.common.ending.clone()).await;
}

async fn work(life: ClientLifetime) {
    work_for(life, String::new(), false).await;
}

async fn work_restlessly(life: ClientLifetime) {
    work_for(life, String::new(), true).await;
}

async fn work_narrowly(life: ClientLifetime) {
    let prefix = life.common.shape.narrow.clone().unwrap_or_default();
    work_for(life, prefix, false).await;
}

async fn work_for(mut life: ClientLifetime, interface_prefix: String, restless: bool) {
    let stages = life.stages();
    let lease = life.common.shape.lease;
    if stages.is_empty() {
        return;
    }
    let mut plan = actors::WorkerPlan::draw(&mut life.random, &stages, lease);
    plan.concurrency = plan.concurrency.max(CONCURRENCY_MIN);
    plan.interface_prefix = interface_prefix;
    plan.outages = life.common.shape.outages;
    plan.marks_runs = life.common.shape.chains;
    if restless {
        plan.restarts = Some(actors::RestartSchedule::restless(&mut life.random));
    }
    let never = CancellationToken::new();
    let event_log = life.event_log();
    carried_out(actors::work(life.cluster, event_log, plan, never)).await;
}

async fn stall(mut life: ClientLifetime) {
    let stages = life.stages();
    if stages.is_empty() {
        return;
    }
    let plan = actors::StalledWorkerPlan::draw(&mut life.random, &stages);
    let raw = life.raw();
    let event_log = life.event_log();
    actors::stall(raw, event_log, plan, CancellationToken::new()).await;
}

async fn consume(life: ClientLifetime) {
    consume_for(life, false).await;
}

async fn consume_restlessly(life: ClientLifetime) {
    consume_for(life, true).await;
}

async fn consume_for(mut life: ClientLifetime, restless: bool) {
    let subscriptions = life.subscriptions();
    let mut plan = actors::ConsumerPlan::draw(&mut life.random, &subscriptions);
    plan.rejects_late_until = Some(life.common.ending.clone());
    if restless {
        plan.restarts = Some(actors::RestartSchedule::restless(&mut life.random));
        plan.leaves_when_idle_until = Some(life.common.ending.clone());
    } else if life.common.has_prefixes() && !plan.seed.is_multiple_of(4) {
        // In runs with prefix subscriptions, consumers with prefixes of different lengths compete with consumers that
        // subscribe by name.
        let length = (plan.seed % 3) as usize;
        plan.prefixes = subscriptions
            .into_iter()
            .map(|(interface, destination)| (interface.chars().take(length).collect(), destination))
            .collect();
    }
    let never = CancellationToken::new();
    let event_log = life.event_log();
    carried_out(actors::consume(life.cluster, event_log, plan, never)).await;
}
