//! The producer's background task, which maintains a stream to the leader and passes messages and results between that
//! stream and the send queues.

use super::send_queues::{SendQueues, UnexpectedResult};
use super::{ProducerBuilder, ProducerShared};
use crate::admin::Admin;
use crate::error::{CallError, Refusal};
use crate::leader_finder::LeaderFinder;
use crate::session::{self, StreamStallTimeout};
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use ordo_wire::limits::RESPONSE_BYTES_MAX;
use ordo_wire::v1::ingest_service_client::IngestServiceClient;
use ordo_wire::v1::{IngestRequest, IngestResponse, Reason};
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tonic::Code;

/// Minimum interval between two warnings that ingest is being refused.
const WARN_EVERY: Duration = Duration::from_secs(30);
/// Maximum number of concurrent queries for interfaces' `dedup_messages`.
const LIMIT_QUERIES_MAX: usize = 16;
/// Delay before querying an interface's `dedup_messages` again after access was denied. The delay is long because nodes
/// count and audit every denial.
const DENIED_PAUSE: Duration = Duration::from_secs(10);

/// The result of querying an interface's `dedup_messages`.
type DedupQueryResult = Result<Option<u32>, CallError>;
type Connection = session::OpenNodeStream<IngestRequest, IngestResponse>;

pub(super) struct ProducerTask {
    settings: ProducerBuilder,
    shared: Arc<ProducerShared>,
    queues: SendQueues,
    leader_finder: LeaderFinder,
    patience: StreamStallTimeout,
    /// Pending queries for interfaces' `dedup_messages`. Each resolves to the index of the send queue and the result.
    limit_queries: FuturesUnordered<BoxFuture<'static, (u32, DedupQueryResult)>>,
    /// The send queues whose `dedup_messages` query was denied, as (earliest time to retry, queue index), oldest first.
    denied: VecDeque<(Instant, u32)>,
    /// Time of the last warning that ingest is being refused, for rate limiting.
    warned_at: Option<Instant>,
}

impl ProducerTask {
    pub(super) fn new(settings: ProducerBuilder, shared: Arc<ProducerShared>) -> Self {
        let session = settings.cluster.random_number();
        let queues = SendQueues::new(settings.name.clone(), session, settings.on_refusal)
            .with_dedup_messages(settings.dedup_messages);
        let leader_finder = LeaderFinder::new(settings.cluster.clone());
        let patience = StreamStallTimeout::new(settings.stall_max);
        Self {
            settings,
            shared,
            queues,
            leader_finder,
            patience,
            limit_queries: FuturesUnordered::new(),
            denied: VecDeque::new(),
            warned_at: None,
        }
    }

    /// Runs until the producer is closed and every message has a result, then drops `finished` to signal the end.
    pub(super) async fn run(mut self, finished: watch::Sender<()>) {
        while self.wait_for_messages().await {
            let address = self.leader_finder.next().await;
            let end = match self.connect(&address).await {
                Ok(connection) => self.exchange_frames(connection).await,
                Err(refusal) => Err(refusal),
            };
            self.queues.stream_ended();
            let Err(refusal) = end else { break };
            self.stream_failed(&address, &refusal);
        }
        drop(finished);
    }

    /// Waits until there is a message to send. Returns false if the producer is closed and has none left.
    async fn wait_for_messages(&mut self) -> bool {
        loop {
            if self.is_done() {
                return false;
            }
            if !self.queues.is_empty() {
                return true;
            }
            self.shared.wake_task.notified().await;
        }
    }

    /// Collects the newly queued messages, then returns true if the producer is closed and every message has a result.
    fn is_done(&mut self) -> bool {
        // Read the flag before collecting the queue. Nothing is queued after closing, so no message can be missed.
        let closed = self.is_closed();
        self.take_queue();
        closed && self.queues.is_empty()
    }

    fn is_closed(&self) -> bool {
        self.shared.closed.load(Ordering::Acquire)
    }

    fn take_queue(&mut self) {
        let (queues, entries) = {
            let mut queue = self.shared.queue();
            (
                std::mem::take(&mut queue.new_queues),
                std::mem::take(&mut queue.entries),
            )
        };
        for name in queues {
            self.queues.add_queue(name);
        }
        while let Some((_, queue)) = self.denied.pop_front_if(|(at, _)| *at <= Instant::now()) {
            self.queues.on_limit_result(queue, None);
        }
        for (queue, entry) in entries {
            self.queues.push(queue, entry);
        }
        self.start_limit_queries();
    }

    fn start_limit_queries(&mut self) {
        while self.limit_queries.len() < LIMIT_QUERIES_MAX {
            let Some((queue, interface)) = self.queues.next_limit_query() else {
                return;
            };
            let admin = self.settings.cluster.admin();
            let question = async move { (queue, dedup_messages(admin, &interface).await) };
            self.limit_queries.push(Box::pin(question));
        }
    }

    async fn connect(&mut self, address: &str) -> Result<Connection, Refusal> {
        Connection::open(
            &self.settings.cluster,
            address,
            None,
            async |channel, frames| {
                IngestServiceClient::new(channel)
                    .max_decoding_message_size(RESPONSE_BYTES_MAX)
                    .max_encoding_message_size(RESPONSE_BYTES_MAX)
                    .ingest(frames)
                    .await
            },
        )
        .await
    }

    /// Exchanges messages and results on the stream until the producer is closed and every message has a result. If the
    /// stream ends first, returns the reason as an error.
    async fn exchange_frames(&mut self, mut connection: Connection) -> Result<(), Refusal> {
        let mut received_at = Instant::now();
        loop {
            self.queues.open_due(Instant::now());
            let opening = self.queues.next_opening();
            let waits_for_answers = self.queues.has_in_flight();
            tokio::select! {
                biased;
                () = self.shared.wake_task.notified() => {
                    if self.is_done() {
                        return Ok(());
                    }
                }
                permit = connection.outgoing.reserve(), if self.queues.has_ready() => {
                    let Ok(permit) = permit else {
                        return Err(connection.incoming.reason_of_end().await);
                    };
                    if !self.queues.has_in_flight() {
                        received_at = Instant::now();
                    }
                    self.take_queue();
                    if let Some(frame) = self.queues.next_frame() {
                        permit.send(frame);
                    }
                }
                response = connection.incoming.next() => {
                    received_at = Instant::now();
                    let response = response?;
                    self.leader_finder.succeeded(&connection.address);
                    self.on_response(response, received_at)?;
                    if self.is_closed() && self.is_done() {
                        return Ok(());
                    }
                }
                Some((queue, known)) = self.limit_queries.next(), if !self.limit_queries.is_empty() => {
                    match known {
                        Err(error) if error.refusal().is_about_credentials() => {
                            self.denied.push_back((Instant::now() + DENIED_PAUSE, queue));
                        }
                        known => self.queues.on_limit_result(queue, known.unwrap_or_default()),
                    }
                    self.start_limit_queries();
                }
                () = sleep_until(opening.unwrap_or(received_at)), if opening.is_some() => {}
                () = sleep_until(received_at + self.patience.current()), if waits_for_answers => {
                    return Err(self.patience.give_up(&connection.address, connection.opened_at));
                }
            }
        }
    }

    fn on_response(&mut self, response: IngestResponse, now: Instant) -> Result<(), Refusal> {
        for result in response.results {
            let handled = self.queues.on_result(result, now);
            handled.map_err(|UnexpectedResult| {
                Refusal::local(
                    Code::Internal,
                    "the node sent more results than there were messages",
                )
            })?;
        }
        self.warn_of_refusal(now);
        self.release_capacity();
        Ok(())
    }

    /// Logs the latest transient refusal if it may persist and need an operator's attention. A full window is not
    /// logged, because it is routine back-pressure.
    fn warn_of_refusal(&mut self, now: Instant) {
        let Some((interface, refusal)) = self.queues.take_refusal() else {
            return;
        };
        let lasts = matches!(
            refusal.reason,
            Reason::NodeFull | Reason::BacklogFull | Reason::Paused
        );
        if lasts
            && self
                .warned_at
                .is_none_or(|warned_at| now - warned_at >= WARN_EVERY)
        {
            self.warned_at = Some(now);
            tracing::warn!(%interface, "ingest is refused temporarily and will be retried: {}", refusal.text);
        }
    }

    /// Returns the capacity of completed messages to the queue, and wakes `flush` if none are outstanding.
    fn release_capacity(&mut self) {
        let freed = self.queues.take_freed();
        if freed.messages > 0 {
            self.shared.capacity.add_permits(freed.bytes);
            if self
                .shared
                .outstanding
                .fetch_sub(freed.messages, Ordering::AcqRel)
                == freed.messages
            {
                self.shared.idle.notify_waiters();
            }
        }
    }

    fn stream_failed(&mut self, address: &str, refusal: &Refusal) {
        self.leader_finder.failed(address, refusal);
        let too_long = self
            .settings
            .give_up_after
            .is_some_and(|limit| self.leader_finder.failing_for() >= limit);
        if too_long || ends_every_stream(refusal) {
            self.queues
                .fail_all(&self.leader_finder.cause(refusal.clone()));
            self.leader_finder.reset_search();
            self.release_capacity();
        }
    }
}

/// Returns true if every node would refuse this stream permanently, because of its content or its sender, so that a
/// replay is pointless.
fn ends_every_stream(refusal: &Refusal) -> bool {
    // `OutOfRange` means that a frame exceeded the nodes' size limit.
    refusal.is_final() || refusal.code == Code::OutOfRange
}

/// Queries an interface's `dedup_messages`. Returns `None` if the response has no configuration.
async fn dedup_messages(admin: Admin, interface: &str) -> DedupQueryResult {
    let found = admin.get_interface(interface).await.inspect_err(|error| {
        tracing::debug!(
            interface,
            %error,
            "the interface's dedup_messages is unknown; sending one message at a time"
        );
    })?;
    Ok(found.config.map(|config| match config.dedup_messages {
        // A `dedup_messages` of 0 stands for the cluster's default.
        0 => 1000,
        known => known,
    }))
}
