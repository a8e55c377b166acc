//! Dispatcher and releaser over a real state, without a node around them.

mod access;
mod breaker;
mod chains;
mod dispatch;
mod evidence;
mod follow_ups;
mod holds;
mod losses;
mod outages;
mod prefixes;
mod problems;
mod release;
mod restore;
mod step_costs;

use super::dispatcher::Dispatcher;
use super::frames::{
    Assignment, DeliverPush, Delivery, FreedAssignment, HeldAssignment, LastSeen, SubscribeEvent,
    WorkPush, WorkerHello, WorkerId,
};
use super::loops::{command_of, handle_effect};
use super::losses::{BAD_LINK_MS, LAST_LOSS_WAIT_MS, STALL_NOTICED_MS};
use super::now::Now;
use super::releaser::Releaser;
use crate::ids::{DestinationKey, MessageRef, SessionId, SubscriptionKey};
use crate::proposer::ProposalTag;
use bytes::Bytes;
use ordo_core::{
    Answer, AnswerKind, ClusterTime, Command, ConsumerId, CreateInterface, Destination,
    DestinationConfig, DestinationNumber, Digest, Entry, Epoch, FeatureLevel, Ingest, Interface,
    InterfaceConfig, InterfaceId, MessageId, Outcome, Production, RaiseLevel, Reply, Report,
    RunPosition, Sequence, Slot, StageConfig, State, UpdateInterface, WallTime,
};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::time::Instant;
use uuid::Uuid;

/// A state, and a leader's loops beside it.
struct World {
    state: State,
    index: u64,
    now: Now,
    dispatcher: Dispatcher,
    releaser: Releaser,
    has_quorum: bool,
}

/// One worker's stream.
struct TestWorker {
    session: SessionId,
    id: u128,
    silent: Arc<AtomicBool>,
    pushes: UnboundedReceiver<WorkPush>,
}

/// One consumer's stream with one subscription.
struct TestConsumer {
    key: SubscriptionKey,
    last_seen: Arc<LastSeen>,
    pushes: UnboundedReceiver<DeliverPush>,
}

fn hold(held: &Assignment) -> HeldAssignment {
    HeldAssignment {
        message: held.message,
        stage: held.stage.to_string(),
        turn: held.turn,
        running: None,
    }
}

/// A worker's hello, and its end of the stream.
fn greeting(id: u128, stages: &[&str], credits: u32) -> (WorkerHello, TestWorker) {
    let (push, pushes) = unbounded_channel();
    let session = SessionId::next();
    let silent = Arc::default();
    let hello = WorkerHello {
        session,
        worker: WorkerId(Uuid::from_u128(id)),
        identity: None,
        name: format!("worker-{id}"),
        stages: stages.iter().map(|stage| (*stage).to_owned()).collect(),
        interface_prefix: String::new(),
        holds: Vec::new(),
        credits,
        batch: 0,
        chains: false,
        silent: Arc::clone(&silent),
        push,
    };
    let worker = TestWorker {
        session,
        id,
        silent,
        pushes,
    };
    (hello, worker)
}

fn interface_id(n: u8) -> InterfaceId {
    InterfaceId(Uuid::from_u128(n.into()))
}

fn stages(names: &[&str]) -> InterfaceConfig {
    let stages = names
        .iter()
        .map(|name| StageConfig {
            backoff_ms: 1_000,
            ..StageConfig::named(name)
        })
        .collect();
    InterfaceConfig {
        stages,
        ..InterfaceConfig::default()
    }
}

fn create(interface: InterfaceId, name: &str, config: InterfaceConfig) -> Command {
    Command::CreateInterface(Box::new(CreateInterface {
        interface,
        name: name.to_owned(),
        config,
        start: Default::default(),
    }))
}

/// A message with a payload of `bytes`.
fn message(interface: InterfaceId, id: u128, bytes: usize) -> Ingest {
    Ingest {
        interface,
        message_id: MessageId(Uuid::from_u128(id)),
        digest: Digest([0; 16]),
        payload: Bytes::from(vec![b'x'; bytes]),
        headers: Vec::new(),
        numbered: None,
        session: None,
        key: None,
        lookup: ordo_core::Lookup::Skipped,
        awaits_verdict: false,
    }
}

fn retry() -> Outcome {
    Outcome::Retry {
        reason: "busy".into(),
        jitter: 0,
    }
}

fn sequences_of(given: &[Assignment]) -> Vec<u64> {
    given.iter().map(|it| it.message.sequence.0).collect()
}

/// Pauses tokio's clock for the rest of a test that has no runtime. [`LastSeen`] reads that clock, so a consumer would
/// otherwise fall silent later on a slower machine.
fn pause_clock() {
    static PAUSED: LazyLock<Runtime> = LazyLock::new(|| {
        let mut builder = Builder::new_current_thread();
        builder.enable_time().start_paused(true).build().unwrap()
    });
    if Handle::try_current().is_err() {
        std::mem::forget(PAUSED.enter());
    }
}

impl World {
    /// Creates interfaces `a`, `b`, … with these configurations; the leader's grace is over.
    fn new(configs: &[InterfaceConfig]) -> Self {
        pause_clock();
        let state = State::default();
        let now = Now {
            instant: Instant::now(),
            cluster: ClusterTime(0),
        };
        let dispatcher = Dispatcher::new(&state, now);
        let releaser = Releaser::new(&state, now);
        let mut world = Self {
            state,
            index: 0,
            now,
            dispatcher,
            releaser,
            has_quorum: true,
        };
        let level = FeatureLevel::FLOOR;
        world.apply(vec![Command::RaiseLevel(RaiseLevel { level })]);
        for (n, config) in (1u8..).zip(configs) {
            let name = char::from(b'a' + n - 1).to_string();
            world.apply(vec![create(interface_id(n), &name, config.clone())]);
        }
        world.pass(200);
        world
    }

    /// Has worker 1 join the stage `parse`, and then ingests a message into `a`.
    fn working(configs: &[InterfaceConfig], credits: u32) -> (Self, TestWorker) {
        let mut world = Self::new(configs);
        let worker = world.join(1, &["parse"], credits);
        world.ingest(1, 10);
        (world, worker)
    }

    /// The same, with the assignment of that message.
    fn holding(configs: &[InterfaceConfig], credits: u32) -> (Self, TestWorker, Assignment) {
        let (world, mut worker) = Self::working(configs, credits);
        let held = worker.given().remove(0);
        (world, worker, held)
    }

    /// The interface `a`, which is also meant wherever a method takes no interface.
    fn interface(&self) -> &Interface {
        self.state.interface(interface_id(1)).unwrap()
    }

    fn slot(&self, sequence: u64) -> &Slot {
        self.interface().slot(Sequence(sequence)).unwrap()
    }

    fn destination(&self) -> &Destination {
        &self.interface().destinations[0]
    }

    fn apply(&mut self, commands: Vec<Command>) -> Vec<Reply> {
        self.index += 1;
        let entry = Entry {
            cluster_time: self.now.cluster,
            wall_time: WallTime(self.now.cluster.0),
            position: RunPosition {
                term: 1,
                run: 1,
                n: self.state.position().n + 1,
            },
            commands,
            level: FeatureLevel::BASE,
        };
        let mut effects = Vec::new();
        let replies = self
            .state
            .apply(&Production, self.index, entry, &mut effects);
        let dispatcher = &mut self.dispatcher;
        let releaser = &mut self.releaser;
        for effect in &effects {
            handle_effect(dispatcher, releaser, &self.state, effect, self.now);
        }
        self.round();
        replies
    }

    /// Assigns and sends, and applies what the loops propose.
    fn round(&mut self) {
        if self.has_quorum {
            self.dispatcher.dispatch(&self.state, self.now);
            self.dispatcher.flush();
        }
        self.releaser.pump(&self.state, self.now, self.has_quorum);
        let losses = self.dispatcher.take_losses();
        if !losses.is_empty() {
            self.apply(losses.iter().map(command_of).collect());
            let applied: Vec<_> = losses
                .iter()
                .map(|lost| (lost.message, lost.stage, lost.turn))
                .collect();
            self.dispatcher
                .finish_losses(&self.state, &applied, self.now);
            self.round();
        }
        let about_stages = self.dispatcher.take_stage_commands();
        if !about_stages.is_empty() {
            self.apply(about_stages);
            self.dispatcher.stages_proposed();
            self.round();
        }
        for (commands, tag) in self.releaser.take_proposals() {
            let replies = self.apply(commands);
            self.proposed(&tag, replies);
        }
    }

    fn proposed(&mut self, tag: &ProposalTag, replies: Vec<Reply>) {
        self.releaser
            .handle_result(&self.state, tag, &Ok(replies), self.now);
        self.round();
    }

    /// Lets time pass without ending a lease or a grant, as if clients kept renewing them.
    fn linger(&mut self, ms: u64) {
        self.now.instant += Duration::from_millis(ms);
        self.now.cluster = self.now.cluster.after_ms(ms);
    }

    /// Lets time pass, by both clocks.
    fn pass(&mut self, ms: u64) {
        self.linger(ms);
        self.dispatcher.tick(&self.state, self.now);
        self.releaser.tick(&self.state, self.now);
        self.round();
    }

    /// Stops the leader for a while, of which cluster time counts one second.
    fn pause(&mut self, stopped: Duration) {
        self.now.instant += stopped;
        self.now.cluster = self.now.cluster.after_ms(1_000);
        self.pass(0);
    }

    /// Replaces the leader by one that has nothing but the state.
    fn change_leader(&mut self) {
        self.dispatcher = Dispatcher::new(&self.state, self.now);
        self.releaser = Releaser::new(&self.state, self.now);
    }

    /// Ingests one message with a payload of `bytes`.
    fn ingest(&mut self, interface: u8, bytes: usize) -> Sequence {
        let id = u128::from(self.index) << 8 | u128::from(interface);
        let ingest = message(interface_id(interface), id, bytes);
        match self.apply(vec![Command::Ingest(ingest)])[..] {
            [
                Reply::Ingested {
                    sequence,
                    duplicate: false,
                },
            ] => sequence,
            ref other => panic!("{other:?}"),
        }
    }

    fn ingest_many(&mut self, count: u32) {
        for _ in 0..count {
            self.ingest(1, 10);
        }
    }

    fn update(&mut self, interface: u8, config_version: u64, config: &InterfaceConfig) {
        let update = UpdateInterface {
            interface: interface_id(interface),
            config_version,
            config: config.clone(),
            release_held: false,
            discard: false,
            live: false,
        };
        self.apply(vec![Command::UpdateInterface(Box::new(update))]);
    }

    fn losses(&self, interface: u8, sequence: Sequence) -> u32 {
        let interface = self.state.interface(interface_id(interface)).unwrap();
        interface.slot(sequence).unwrap().losses.into()
    }

    /// Has an interface lose `count` messages to a worker that never comes back.
    fn lose(&mut self, interface: u8, name: &str, count: u32) {
        for _ in 0..count {
            self.ingest(interface, 10);
        }
        let id = 1_000 + u128::from(self.index);
        let mut victim = self.join_with(id, &["parse"], count, name, &[]);
        assert_eq!(victim.given().len(), count as usize);
        self.leave(&victim);
        self.pass(1_000);
    }

    fn report(
        &mut self,
        worker: &TestWorker,
        assignment: &Assignment,
        outcome: Outcome,
    ) -> Vec<Reply> {
        let stage = self.state.interface(assignment.message.interface).unwrap();
        let report = Report {
            interface: assignment.message.interface,
            sequence: assignment.message.sequence,
            stage: stage.config.stage_number(&assignment.stage).unwrap(),
            turn: assignment.turn,
            outcome,
            chain: Vec::new(),
            source: Default::default(),
        };
        let replies = self.apply(vec![Command::Report(report)]);
        self.free(worker, assignment);
        replies
    }

    /// Notes that a worker no longer holds an assignment.
    fn free(&mut self, worker: &TestWorker, assignment: &Assignment) {
        let freed = [FreedAssignment {
            message: assignment.message,
            turn: assignment.turn,
        }];
        self.dispatcher
            .free_reported(&self.state, worker.session, &freed, self.now);
        self.round();
    }

    fn complete(&mut self, worker: &TestWorker, assignment: &Assignment) {
        let complete = Outcome::Complete {
            payload: None,
            headers: Vec::new(),
            destinations: Vec::new(),
            key: None,
        };
        assert_eq!(self.report(worker, assignment, complete), [Reply::Done]);
    }

    fn join(&mut self, id: u128, stages: &[&str], credits: u32) -> TestWorker {
        self.join_with(id, stages, credits, "", &[])
    }

    fn join_with(
        &mut self,
        id: u128,
        stages: &[&str],
        credits: u32,
        prefix: &str,
        holds: &[Assignment],
    ) -> TestWorker {
        let (hello, worker) = greeting(id, stages, credits);
        self.greet(WorkerHello {
            interface_prefix: prefix.to_owned(),
            holds: holds.iter().map(hold).collect(),
            ..hello
        });
        worker
    }

    fn greet(&mut self, hello: WorkerHello) {
        self.dispatcher.join(&self.state, hello, self.now);
        self.round();
    }

    /// Has a worker send a frame of any kind.
    fn speak(&mut self, worker: &TestWorker) {
        if worker.silent.swap(false, Ordering::Relaxed) {
            self.dispatcher.mark_responsive(worker.session);
        }
        self.round();
    }

    fn extend(&mut self, worker: &TestWorker, assignment: &Assignment) {
        let hold = hold(assignment);
        self.dispatcher
            .extend(&self.state, worker.session, &[hold], self.now);
        self.speak(worker);
    }

    fn leave(&mut self, worker: &TestWorker) {
        self.dispatcher.leave(&self.state, worker.session, self.now);
        self.round();
    }

    /// Applies a consumer's answer at the first destination.
    fn answer(&mut self, epoch: Epoch, sequence: u64, kind: AnswerKind) -> Reply {
        let answer = Answer {
            interface: interface_id(1),
            destination: DestinationNumber(0),
            epoch,
            sequence: Sequence(sequence),
            kind,
            reply: None,
            began_index: 0,
        };
        self.apply(vec![Command::Answer(answer)]).remove(0)
    }

    /// Ends a consumer's stream, without a round.
    fn disconnect(&mut self, consumer: &TestConsumer) {
        let session = consumer.key.session;
        self.releaser.leave(&self.state, session, &[1], self.now);
    }

    /// Ends a consumer's subscription, without a round.
    fn unsubscribe(&mut self, consumer: &TestConsumer) {
        self.releaser
            .unsubscribe(&self.state, consumer.key, self.now);
    }

    fn subscribe(&mut self, interface: &str, consumer: u128, credits: u32) -> TestConsumer {
        self.subscribe_to(interface, "default", consumer, credits)
    }

    fn subscribe_to(
        &mut self,
        interface: &str,
        destination: &str,
        consumer: u128,
        credits: u32,
    ) -> TestConsumer {
        self.subscribe_with(interface, destination, consumer, credits, 0)
    }

    fn subscribe_with(
        &mut self,
        interface: &str,
        destination: &str,
        consumer: u128,
        credits: u32,
        credit_bytes: u32,
    ) -> TestConsumer {
        let (event, consumer) = subscription(interface, destination, consumer);
        let event = SubscribeEvent {
            credits,
            credit_bytes,
            ..event
        };
        self.releaser.subscribe(&self.state, event, self.now);
        self.round();
        consumer
    }
}

/// A subscription on a new stream, and the consumer's end of that.
fn subscription(
    interface: &str,
    destination: &str,
    consumer: u128,
) -> (SubscribeEvent, TestConsumer) {
    let (push, pushes) = unbounded_channel();
    let key = SubscriptionKey {
        session: SessionId::next(),
        number: 1,
    };
    let last_seen = LastSeen::now();
    let event = SubscribeEvent {
        is_relay: false,
        key,
        interface: interface.to_owned(),
        destination: destination.to_owned(),
        consumer: ConsumerId(Uuid::from_u128(consumer)),
        name: format!("consumer-{consumer}"),
        credits: 0,
        credit_bytes: 0,
        position: None,
        last_seen: Arc::clone(&last_seen),
        push,
        receiver: String::new(),
        stores_positions: false,
        idle_after: None,
    };
    (
        event,
        TestConsumer {
            key,
            last_seen,
            pushes,
        },
    )
}

impl TestWorker {
    /// The assignments that it was given since the last call.
    fn given(&mut self) -> Vec<Assignment> {
        let mut given = Vec::new();
        while let Ok(push) = self.pushes.try_recv() {
            if let WorkPush::Assignments(mut assignments) = push {
                given.append(&mut assignments);
            }
        }
        given
    }

    fn sequences(&mut self) -> Vec<u64> {
        sequences_of(&self.given())
    }
}

impl TestConsumer {
    fn pushes(&mut self) -> Vec<DeliverPush> {
        std::iter::from_fn(|| self.pushes.try_recv().ok()).collect()
    }

    /// The deliveries that it was sent since the last call.
    fn deliveries(&mut self) -> Vec<Delivery> {
        let sent = self.pushes().into_iter().flat_map(|push| match push {
            DeliverPush::Deliveries { deliveries, .. } => deliveries,
            _ => Vec::new(),
        });
        sent.collect()
    }

    fn sequences(&mut self) -> Vec<u64> {
        self.deliveries().iter().map(|it| it.sequence.0).collect()
    }
}
