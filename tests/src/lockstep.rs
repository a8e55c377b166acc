//! Takes messages that never fail through one node, from ingest to acknowledgment, while callgrind counts the node's
//! instructions. `tests/instructions` runs this under callgrind.
//!
//! The clients use the protocol directly, and send a frame only after the previous frame has had all its results. The
//! log entries, and with them the counts, are therefore the same on a busy machine.

use crate::{Nodes, PATIENCE, STABLE_LEADER};
use anyhow::{Context, Result, ensure};
use futures_util::{StreamExt, TryStreamExt, stream};
use ordo_cli_support::nodes::create_interface;
use ordo_client::proto::delivery_service_client::DeliveryServiceClient;
use ordo_client::proto::ingest_service_client::IngestServiceClient;
use ordo_client::proto::work_service_client::WorkServiceClient;
use ordo_client::proto::{self, Reason, answer, ingest_result, subscription_state, work_report};
use ordo_wire::lease::HEARTBEAT_EVERY;
use std::ops::Range;
use tokio::process::Command;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::time::{Instant, sleep, timeout_at};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::Streaming;
use tonic::transport::Channel;
use uuid::Uuid;

const INTERFACES: u32 = 1_000;
/// The number of messages that are counted. As many pass uncounted before them, to fill the node's maps and buffers.
const MESSAGES: u32 = 10_000;
const MESSAGES_PER_FRAME: u32 = 100;
const PAYLOAD: &[u8] = &[b'x'; 256];
const STAGES: [&str; 3] = ["validate", "enrich", "route"];
const COMPLETE: work_report::Outcome = work_report::Outcome::Complete(proto::WorkComplete {
    payload: None,
    headers: Vec::new(),
    destinations: Vec::new(),
    key: bytes::Bytes::new(),
});
const ACK: answer::Answer = answer::Answer::Ack(proto::AnswerAck {
    code: String::new(),
    text: String::new(),
});

/// The settings of the interfaces and the producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Settings {
    /// The defaults, with random ids.
    Default,
    /// The safe preset, with keys and the producer's own ids.
    Safe,
}

/// Both directions of a gRPC stream.
struct Duplex<Request, Response> {
    requests: UnboundedSender<Request>,
    responses: Streaming<Response>,
    /// The items that were received and not yet taken, merged into one frame.
    received: Response,
}

impl<Request: Send + Sync + 'static, Response: prost::Message + Default> Duplex<Request, Response> {
    async fn open(
        call: impl AsyncFnOnce(
            UnboundedReceiverStream<Request>,
        ) -> tonic::Result<tonic::Response<Streaming<Response>>>,
    ) -> Result<Self> {
        let (requests, frames) = unbounded_channel();
        let responses = call(frames.into()).await?.into_inner();
        Ok(Self {
            requests,
            responses,
            received: Response::default(),
        })
    }

    /// Reads frames until the field that `items_of` selects has `count` items, and takes the items.
    async fn receive<T>(
        &mut self,
        count: u32,
        items_of: fn(&mut Response) -> &mut Vec<T>,
    ) -> Result<Vec<T>> {
        let deadline = Instant::now() + PATIENCE;
        while items_of(&mut self.received).len() < count as usize {
            let frame = timeout_at(deadline, self.responses.message()).await??;
            let frame = frame.context("the node ended the stream")?;
            self.received.merge(&frame.encode_to_vec()[..])?;
        }
        Ok(std::mem::take(items_of(&mut self.received)))
    }

    /// Sends a frame, and receives `count` items in response.
    async fn exchange<T>(
        &mut self,
        request: Request,
        count: u32,
        items_of: fn(&mut Response) -> &mut Vec<T>,
    ) -> Result<Vec<T>> {
        self.requests.send(request)?;
        self.receive(count, items_of).await
    }
}

/// A producer, a worker for each stage, and a consumer of all interfaces.
struct Clients {
    settings: Settings,
    producer: Duplex<proto::IngestRequest, proto::IngestResponse>,
    workers: Vec<Duplex<proto::WorkRequest, proto::WorkResponse>>,
    consumer: Duplex<proto::DeliverRequest, proto::DeliverResponse>,
}

fn interface_name(number: u32) -> String {
    format!("ward/{}", number % INTERFACES)
}

fn id(number: u32) -> bytes::Bytes {
    let id = Uuid::new_v5(&Uuid::nil(), &number.to_be_bytes());
    id.as_bytes().to_vec().into()
}

/// Runs a node and the messages.
///
/// # Errors
/// When the node does not run under callgrind, or a message does not take the ordinary way.
pub async fn run(settings: Settings) -> Result<()> {
    let mut nodes = Nodes::running(1, STABLE_LEADER).await?;
    create_interfaces(&nodes, settings).await?;
    let node = &mut nodes.nodes[0];
    let mut clients = Clients::connect(node.channel().await, settings).await?;
    clients.fail_once_everywhere().await?;
    clients.pass(1).await?;
    let pid = node.pid().context("the node is not running")?;
    set_instrumentation(pid, "on").await?;
    clients.pass(1 + MESSAGES).await?;
    set_instrumentation(pid, "off").await?;
    drop(clients);
    // Callgrind writes its counts when the process exits.
    ensure!(node.stop().await?.success(), "{}", node.said());
    println!("{MESSAGES} messages were counted");
    Ok(())
}

/// Turns callgrind's instrumentation of the process `pid` on or off, and waits until that has taken effect.
async fn set_instrumentation(pid: u32, state: &str) -> Result<()> {
    let arguments = [&format!("--pid={pid}"), "instrumentation", state];
    let output = Command::new("vgdb").args(arguments).output().await;
    let output = output.context("running valgrind's vgdb")?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(
        output.status.success(),
        "the node must run under callgrind: {errors}"
    );
    Ok(())
}

async fn create_interfaces(nodes: &Nodes, settings: Settings) -> Result<()> {
    let stages = STAGES.map(|name| proto::StageConfig {
        name: name.to_owned(),
        ..Default::default()
    });
    let config = proto::InterfaceConfig {
        stages: stages.into(),
        ..Default::default()
    };
    let config = match settings {
        // Only the safe preset keeps payloads, so that the two counts show what keeping costs.
        Settings::Default => proto::InterfaceConfig {
            keep_original: Some(false),
            ..config
        },
        Settings::Safe => config.safe(),
    };
    let admin = nodes.cluster()?.admin();
    let create =
        async |number| create_interface(&admin, &interface_name(number), config.clone()).await;
    let created = stream::iter(0..INTERFACES).map(create).buffered(100);
    created.try_collect().await
}

impl Clients {
    async fn connect(channel: Channel, settings: Settings) -> Result<Self> {
        let mut ingest = IngestServiceClient::new(channel.clone());
        let mut work = WorkServiceClient::new(channel.clone());
        let mut delivery = DeliveryServiceClient::new(channel);
        let mut workers = Vec::new();
        for (number, stage) in (0..).zip(STAGES) {
            let worker = Duplex::open(async |frames| work.work(frames).await).await?;
            let request = proto::WorkRequest {
                hello: Some(proto::WorkHello {
                    worker_id: id(number),
                    stages: vec![stage.to_owned()],
                    credits: MESSAGES_PER_FRAME,
                    ..Default::default()
                }),
                ..Default::default()
            };
            worker.requests.send(request)?;
            workers.push(worker);
        }
        let mut consumer = Duplex::open(async |frames| delivery.deliver(frames).await).await?;
        tokio::spawn(send_heartbeats(consumer.requests.clone()));
        let subscribe = (0..INTERFACES).map(|number| proto::Subscribe {
            subscription: number + 1,
            interface: interface_name(number),
            consumer_id: id(0),
            ..Default::default()
        });
        let request = proto::DeliverRequest {
            subscribe: subscribe.collect(),
            ..Default::default()
        };
        for subscription in consumer
            .exchange(request, INTERFACES, |frame| &mut frame.states)
            .await?
        {
            let is_granted = matches!(
                subscription.state,
                Some(subscription_state::State::Granted(_))
            );
            ensure!(is_granted, "{subscription:?}");
        }
        Ok(Self {
            settings,
            producer: Duplex::open(async |frames| ingest.ingest(frames).await).await?,
            workers,
            consumer,
        })
    }

    /// Takes message 0 through a failed try in each stage and at the destination. Ordo keeps a circuit breaker only for
    /// what has failed, and on a real site every passing message updates such breakers.
    async fn fail_once_everywhere(&mut self) -> Result<()> {
        self.ingest(0..1).await?;
        let reason = "busy".to_owned();
        let retry = work_report::Outcome::Retry(proto::WorkRetry {
            reason: reason.clone(),
        });
        for worker in &mut self.workers {
            report(worker, 1, &retry).await?;
            report(worker, 1, &COMPLETE).await?;
        }
        let retry = proto::AnswerRetry {
            after_ms: 1,
            reason,
        };
        self.answer(1, &answer::Answer::Retry(retry)).await?;
        self.answer(1, &ACK).await
    }

    /// Takes `MESSAGES` messages from ingest to acknowledgment, one frame after the other.
    async fn pass(&mut self, first_number: u32) -> Result<()> {
        for first in (first_number..first_number + MESSAGES).step_by(MESSAGES_PER_FRAME as usize) {
            self.ingest(first..first + MESSAGES_PER_FRAME).await?;
            for worker in &mut self.workers {
                report(worker, MESSAGES_PER_FRAME, &COMPLETE).await?;
            }
            self.answer(MESSAGES_PER_FRAME, &ACK).await?;
        }
        Ok(())
    }

    async fn ingest(&mut self, numbers: Range<u32>) -> Result<()> {
        let is_safe = self.settings == Settings::Safe;
        let count = numbers.end - numbers.start;
        let batches = numbers.map(|number| {
            let key = is_safe.then(|| format!("P{number}").into());
            proto::IngestBatch {
                interface: interface_name(number),
                messages: vec![proto::IngestMessage {
                    message_id: id(number),
                    payload: PAYLOAD.into(),
                    key: key.unwrap_or_default(),
                    random_id: !is_safe,
                    ..Default::default()
                }],
                session: 1,
                heard_sequence: (number / INTERFACES).into(),
                ..Default::default()
            }
        });
        let request = proto::IngestRequest {
            batches: batches.collect(),
        };
        let results = self
            .producer
            .exchange(request, count, |frame| &mut frame.results);
        for result in results.await? {
            let is_accepted = matches!(result.result, Some(ingest_result::Result::Accepted(_)));
            ensure!(is_accepted, "{result:?}");
        }
        Ok(())
    }

    async fn answer(&mut self, count: u32, answer: &answer::Answer) -> Result<()> {
        let consumer = &mut self.consumer;
        let delivered = consumer.receive(count, |frame| &mut frame.deliveries);
        let answers = delivered.await?.into_iter().map(|delivered| proto::Answer {
            subscription: delivered.subscription,
            epoch: delivered.epoch,
            sequence: delivered.deliveries[0].sequence,
            answer: Some(answer.clone()),
            reply: None,
        });
        let request = proto::DeliverRequest {
            answers: answers.collect(),
            ..Default::default()
        };
        for result in consumer
            .exchange(request, count, |frame| &mut frame.results)
            .await?
        {
            ensure!(result.reason() == Reason::Unspecified, "{result:?}");
        }
        Ok(())
    }
}

async fn report(
    worker: &mut Duplex<proto::WorkRequest, proto::WorkResponse>,
    count: u32,
    outcome: &work_report::Outcome,
) -> Result<()> {
    let assignments = worker.receive(count, |frame| &mut frame.assignments);
    let reports = assignments
        .await?
        .into_iter()
        .map(|assignment| proto::WorkReport {
            interface_id: assignment.interface_id,
            sequence: assignment.sequence,
            stage: assignment.stage,
            turn: assignment.turn,
            outcome: Some(outcome.clone()),
            chain: Vec::new(),
        });
    let request = proto::WorkRequest {
        reports: reports.collect(),
        ..Default::default()
    };
    for result in worker
        .exchange(request, count, |frame| &mut frame.results)
        .await?
    {
        ensure!(result.reason() == Reason::Unspecified, "{result:?}");
    }
    Ok(())
}

/// Keeps a consumer's grants until its stream ends.
async fn send_heartbeats(requests: UnboundedSender<proto::DeliverRequest>) {
    for heartbeat in 1.. {
        sleep(HEARTBEAT_EVERY).await;
        let request = proto::DeliverRequest {
            heartbeat,
            ..Default::default()
        };
        if requests.send(request).is_err() {
            return;
        }
    }
}
