//! The services of a real node of one, through real connections.

mod access;
mod admin;
mod all_the_way;
mod backup;
mod browse;
mod change_interfaces;
pub(crate) mod cluster;
mod damage;
mod delivery;
mod disclosure;
mod head;
mod health;
mod ingest;
mod migration;
mod oidc;
mod outcomes;
mod page_size;
mod permissions;
mod quarantine;
mod renumber;
mod response_size;
mod restored;
mod results;
mod scope;
mod search;
mod secure;
mod secure_streams;
mod slow_reader;
mod status;
mod watch;
mod work;

use crate::config::{Config, RaftTiming};
use crate::context::Context;
use crate::proposer::LeadershipStatus;
use crate::serve::{Seams, ServeHandle, start};
use cluster::Cluster;
use ordo_test_support::waiting::{PATIENCE, eventually, until};
use ordo_wire::status::Failure;
use ordo_wire::v1::admin_service_client::AdminServiceClient;
use ordo_wire::v1::delivery_service_client::DeliveryServiceClient;
use ordo_wire::v1::ingest_service_client::IngestServiceClient;
use ordo_wire::v1::work_service_client::WorkServiceClient;
use ordo_wire::v1::{self, Reason, ingest_result, subscription_state};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use tonic::transport::Channel;

/// A cluster of one node, and a connection to it.
pub(super) struct Node {
    cluster: Cluster,
    channel: Channel,
    admin: AdminServiceClient<Channel>,
}

/// Both directions of one stream.
struct Calls<Q, A> {
    requests: mpsc::Sender<Q>,
    answers: Streaming<A>,
}

type IngestCalls = Calls<v1::IngestRequest, v1::IngestResponse>;
type WorkCalls = Calls<v1::WorkRequest, v1::WorkResponse>;
type DeliverCalls = Calls<v1::DeliverRequest, v1::DeliverResponse>;

impl<Q, A> Calls<Q, A> {
    /// Opens a stream with `call`. The `first` request is already waiting then.
    async fn open<F>(first: Option<Q>, call: impl FnOnce(ReceiverStream<Q>) -> F) -> Self
    where
        F: Future<Output = Result<tonic::Response<Streaming<A>>, tonic::Status>>,
    {
        let (requests, receiver) = mpsc::channel(16);
        if let Some(first) = first {
            requests.send(first).await.unwrap();
        }
        let answers = call(ReceiverStream::new(receiver)).await;
        let answers = answers.unwrap().into_inner();
        Self { requests, answers }
    }

    async fn send(&self, request: Q) {
        self.requests.send(request).await.unwrap();
    }

    async fn next(&mut self) -> A {
        let next = tokio::time::timeout(PATIENCE, self.answers.message());
        next.await.unwrap().unwrap().unwrap()
    }

    async fn failure(&mut self) -> Failure {
        let next = tokio::time::timeout(PATIENCE, self.answers.message());
        match next.await.unwrap() {
            Err(status) => Failure::from_status(&status),
            Ok(_) => panic!("the stream goes on"),
        }
    }
}

/// A node that is not a member of a cluster yet.
async fn bare_node() -> Node {
    start_with(|_, seams| seams.check_invariants = true).await
}

async fn start_with(adjust: impl FnOnce(&mut Config, &mut Seams)) -> Node {
    let mut cluster = Cluster::new(1).await;
    cluster.raft = RaftTiming::default();
    let mut config = cluster.config(1);
    let mut seams = cluster.seams(1);
    adjust(&mut config, &mut seams);
    cluster.nodes.insert(1, start(config, seams).await.unwrap());
    connect_to(cluster).await
}

/// Starts the stopped node of a cluster of one, and connects to it.
async fn start_in(mut cluster: Cluster, adjust: impl Fn(&mut Config, &mut Seams)) -> Node {
    cluster.start_adjusted(1, Seams::default(), adjust).await;
    connect_to(cluster).await
}

async fn connect_to(cluster: Cluster) -> Node {
    let handle = &cluster.nodes[&1];
    let channel = Channel::from_shared(format!("http://{}", handle.public)).unwrap();
    let channel = channel.connect().await.unwrap();
    Node {
        cluster,
        admin: AdminServiceClient::new(channel.clone()),
        channel,
    }
}

pub(super) async fn node() -> Node {
    bare_node().await.initialized().await
}

/// A node that does not check its whole state after every entry.
async fn fast_node() -> Node {
    start_with(|_, _| ()).await.initialized().await
}

fn uuid(n: u8) -> bytes::Bytes {
    bytes::Bytes::copy_from_slice(&[n; 16])
}

pub(super) fn message(n: u8, payload: &'static [u8]) -> v1::IngestMessage {
    v1::IngestMessage {
        message_id: uuid(n),
        payload: payload.into(),
        ..Default::default()
    }
}

pub(super) fn batch(interface: &str, messages: Vec<v1::IngestMessage>) -> v1::IngestRequest {
    let batch = v1::IngestBatch {
        interface: interface.to_owned(),
        messages,
        ..Default::default()
    };
    v1::IngestRequest {
        batches: vec![batch],
    }
}

impl Node {
    fn handle(&self) -> &ServeHandle {
        &self.cluster.nodes[&1]
    }

    pub(super) fn context(&self) -> &Arc<Context> {
        &self.handle().context
    }

    async fn initialized(mut self) -> Self {
        let init = v1::InitClusterRequest {};
        self.admin.init_cluster(init).await.unwrap();
        self
    }

    pub(super) async fn create(
        &mut self,
        name: &str,
        config: v1::InterfaceConfig,
    ) -> v1::Interface {
        let request = v1::CreateInterfaceRequest {
            name: name.to_owned(),
            config: Some(config),
            zero_is_off: true,
            ..Default::default()
        };
        let created = self
            .admin
            .create_interface(request)
            .await
            .unwrap()
            .into_inner();
        created.interface.unwrap()
    }

    pub(super) async fn get(&mut self, name: &str) -> v1::Interface {
        let request = v1::GetInterfaceRequest {
            name: name.to_owned(),
        };
        self.admin
            .get_interface(request)
            .await
            .unwrap()
            .into_inner()
            .interface
            .unwrap()
    }

    async fn shown(&mut self, interface: &str, sequence: u64) -> v1::Message {
        let request = v1::GetMessageRequest {
            interface: interface.into(),
            sequence,
            ..Default::default()
        };
        let answer = self.admin.get_message(request).await.unwrap();
        answer.into_inner().message.unwrap()
    }

    async fn explain(&mut self, interface: &str) -> v1::ExplainInterfaceResponse {
        let interface = interface.to_owned();
        let request = v1::ExplainInterfaceRequest { interface };
        let answer = self.admin.explain_interface(request).await;
        answer.unwrap().into_inner()
    }

    async fn ingest(&self) -> IngestCalls {
        let mut client = IngestServiceClient::new(self.channel.clone());
        Calls::open(None, |requests| client.ingest(requests)).await
    }

    async fn work(&self, stages: &[&str], credits: u32) -> WorkCalls {
        let mut client = WorkServiceClient::new(self.channel.clone());
        let first = greeting(hello(stages, credits));
        Calls::open(Some(first), |requests| client.work(requests)).await
    }

    async fn deliver(&self, interface: &str) -> DeliverCalls {
        let mut client = DeliveryServiceClient::new(self.channel.clone());
        let subscribe = v1::Subscribe {
            subscription: 7,
            interface: interface.to_owned(),
            consumer_id: uuid(100),
            name: "lab".to_owned(),
            ..Default::default()
        };
        let request = v1::DeliverRequest {
            subscribe: vec![subscribe],
            heartbeat: 1,
            ..Default::default()
        };
        Calls::open(Some(request), |requests| client.deliver(requests)).await
    }

    pub(super) async fn stop(self) {
        self.cluster.shutdown().await;
    }

    /// Stops the node and starts it again from its disk.
    async fn restart(mut self) -> Self {
        self.cluster.stop(1).await;
        let node = start_in(self.cluster, |_, seams| seams.check_invariants = true).await;
        node.leads().await;
        node
    }

    async fn leads(&self) {
        let mut leadership = self.context().proposer.leadership();
        let leads =
            leadership.wait_for(|status| matches!(status, LeadershipStatus::Leading { .. }));
        drop(
            tokio::time::timeout(PATIENCE, leads)
                .await
                .unwrap()
                .unwrap(),
        );
    }
}

impl IngestCalls {
    /// Waits for the next `count` results.
    async fn results(&mut self, count: usize) -> Vec<ingest_result::Result> {
        let mut results = Vec::new();
        while results.len() < count {
            results.extend(
                self.next()
                    .await
                    .results
                    .into_iter()
                    .map(|result| result.result.unwrap()),
            );
        }
        results
    }
}

impl WorkCalls {
    /// Waits for at least `count` assignments.
    async fn assignments(&mut self, count: usize) -> Vec<v1::WorkAssignment> {
        let mut all = Vec::new();
        while all.len() < count {
            all.extend(self.next().await.assignments);
        }
        all
    }

    /// Waits for the next frame with assignments, and returns its last one.
    async fn assigned(&mut self) -> v1::WorkAssignment {
        self.assignments(1).await.pop().unwrap()
    }

    async fn report(&self, reports: Vec<v1::WorkReport>) {
        let request = v1::WorkRequest {
            reports,
            ..Default::default()
        };
        self.send(request).await;
    }

    /// Reports an assignment as complete, and waits for the result.
    async fn completes(&mut self, assignment: &v1::WorkAssignment) -> v1::WorkResult {
        let complete = v1::work_report::Outcome::Complete(v1::WorkComplete::default());
        self.report(vec![report(assignment, complete)]).await;
        loop {
            if let Some(result) = self.next().await.results.pop() {
                return result;
            }
        }
    }
}

impl DeliverCalls {
    /// Collects responses until `enough` returns true.
    async fn until(
        &mut self,
        enough: impl Fn(&v1::DeliverResponse) -> bool,
    ) -> v1::DeliverResponse {
        let mut all = v1::DeliverResponse::default();
        while !enough(&all) {
            let next = self.next().await;
            all.states.extend(next.states);
            all.deliveries.extend(next.deliveries);
            all.offers.extend(next.offers);
            all.results.extend(next.results);
            all.heartbeat = all.heartbeat.max(next.heartbeat);
        }
        all
    }
}

fn hello(stages: &[&str], credits: u32) -> v1::WorkHello {
    v1::WorkHello {
        worker_id: uuid(200),
        name: "tester".to_owned(),
        stages: stages.iter().map(|stage| (*stage).to_owned()).collect(),
        credits,
        ..Default::default()
    }
}

/// The first request of a worker.
fn greeting(hello: v1::WorkHello) -> v1::WorkRequest {
    v1::WorkRequest {
        hello: Some(hello),
        ..Default::default()
    }
}

/// An answer under the subscription that [`Node::deliver`] makes.
fn answer(sequence: u64, epoch: u64, answer: v1::answer::Answer) -> v1::DeliverRequest {
    let answer = v1::Answer {
        subscription: 7,
        epoch,
        sequence,
        answer: Some(answer),
        reply: None,
    };
    v1::DeliverRequest {
        answers: vec![answer],
        ..Default::default()
    }
}

fn deliveries(response: &v1::DeliverResponse) -> Vec<&v1::Delivery> {
    response
        .deliveries
        .iter()
        .flat_map(|some| &some.deliveries)
        .collect()
}

fn stages(names: &[&str]) -> v1::InterfaceConfig {
    let stage = |name: &&str| v1::StageConfig {
        name: (*name).to_owned(),
        backoff_ms: 1,
        ..Default::default()
    };
    v1::InterfaceConfig {
        stages: names.iter().map(stage).collect(),
        ..Default::default()
    }
}

fn report(assignment: &v1::WorkAssignment, outcome: v1::work_report::Outcome) -> v1::WorkReport {
    v1::WorkReport {
        interface_id: assignment.interface_id.clone(),
        sequence: assignment.sequence,
        stage: assignment.stage.clone(),
        turn: assignment.turn,
        outcome: Some(outcome),
        chain: Vec::new(),
    }
}

fn accepted(result: &ingest_result::Result) -> (u64, bool) {
    match result {
        ingest_result::Result::Accepted(accepted) => (accepted.sequence, accepted.duplicate),
        ingest_result::Result::Refused(refused) => panic!("{refused:?}"),
    }
}

fn refused(result: &ingest_result::Result) -> &v1::IngestRefused {
    match result {
        ingest_result::Result::Refused(refused) => refused,
        ingest_result::Result::Accepted(accepted) => panic!("{accepted:?}"),
    }
}
