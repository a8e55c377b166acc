//! The worker's background task, which maintains a stream to the leader and passes assignments and reports between that
//! stream and the handlers.

use super::in_flight::InFlightWork;
use super::{Counters, WorkerBuilder};
use crate::bytes_of;
use crate::cluster::Cluster;
use crate::error::{Refusal, WorkError};
use crate::leader_finder::LeaderFinder;
use crate::session::{self, StreamStallTimeout};
use ordo_wire::clients::work_service_client::WorkServiceClient;
use ordo_wire::encoded::EncodedMessage;
use ordo_wire::limits::{RESPONSE_BYTES_MAX, WORKER_HEARTBEAT_EVERY, WORKER_SILENCE_MAX};
use ordo_wire::v1::{WorkHello, WorkRequest, WorkResponse};
use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep_until};
use tonic::Code;
use uuid::Uuid;

/// Delay before resending a report that got a transient refusal.
const REPORT_RETRY_PAUSE: Duration = Duration::from_millis(50);

type Connection = session::OpenNodeStream<EncodedMessage, WorkResponse>;

pub(super) struct WorkerTask {
    cluster: Cluster,
    leader_finder: LeaderFinder,
    patience: StreamStallTimeout,
    in_flight: InFlightWork,
    hello: WorkHello,
    drain_max: Duration,
}

/// The items that a worker's next frame must carry besides reports: lease extensions, a heartbeat, or the drain flag.
#[derive(Default)]
struct PendingControl {
    extends: bool,
    /// Number of a heartbeat to send; 0 for none.
    heartbeat: u64,
    drain: bool,
}

impl PendingControl {
    fn any(&self) -> bool {
        self.extends || self.heartbeat > 0 || self.drain
    }
}

impl WorkerTask {
    pub(super) fn new(settings: WorkerBuilder, counters: Arc<Counters>) -> Self {
        let worker_id: Uuid = settings.cluster.random_uuid();
        let in_flight = InFlightWork::new(settings.stages, settings.extend_max, counters);
        let hello = WorkHello {
            worker_id: bytes_of(worker_id),
            name: settings.name,
            stages: in_flight.stage_names(),
            interface_prefix: settings.interface_prefix,
            holds: Vec::new(),
            credits: settings.concurrency,
            batch: settings.batch,
            chains: true,
        };
        let leader_finder = LeaderFinder::new(settings.cluster.clone());
        Self {
            cluster: settings.cluster,
            leader_finder,
            patience: StreamStallTimeout::new(WORKER_SILENCE_MAX),
            in_flight,
            hello,
            drain_max: settings.drain_max,
        }
    }

    /// Runs until the worker is drained, or until the cluster refuses it permanently.
    pub(super) async fn run(mut self, mut drain: watch::Receiver<bool>) -> Result<(), WorkError> {
        let mut drain_by = None;
        loop {
            if is_draining(&drain) {
                if self.in_flight.is_idle() {
                    return Ok(());
                }
                drain_by.get_or_insert_with(|| Instant::now() + self.drain_max);
            }
            let address = while_working(&mut self.in_flight, self.leader_finder.next()).await;
            let end = match self.connect(&address, drain_by.is_some()).await {
                Ok(connection) => self.exchange_frames(connection, &mut drain).await,
                Err(refusal) => Err(refusal),
            };
            self.in_flight.stream_ended();
            let Err(refusal) = end else { return Ok(()) };
            if refusal.is_final() {
                return Err(WorkError::Refused(Box::new(refusal)));
            }
            if drain_by.is_some_and(|by| Instant::now() >= by) {
                let count = self.in_flight.pending_report_count();
                return Err(WorkError::ReportsUnanswered {
                    count,
                    last: Box::new(self.leader_finder.cause(refusal)),
                });
            }
            self.leader_finder.failed(&address, &refusal);
        }
    }

    /// Opens a stream to `address`. The first frame identifies the worker, and lists the assignments that it still
    /// holds.
    async fn connect(&mut self, address: &str, draining: bool) -> Result<Connection, Refusal> {
        let mut hello = WorkHello {
            holds: self.in_flight.holds(),
            ..self.hello.clone()
        };
        if draining {
            hello.credits = 0;
        }
        let mut first = EncodedMessage::default();
        first.fields_of(&WorkRequest {
            hello: Some(hello),
            ..WorkRequest::default()
        });
        let opened = Connection::open(
            &self.cluster,
            address,
            Some(first),
            async |channel, frames| {
                WorkServiceClient::new(channel)
                    .max_decoding_message_size(RESPONSE_BYTES_MAX)
                    .max_encoding_message_size(RESPONSE_BYTES_MAX)
                    .work(frames)
                    .await
            },
        );
        while_working(&mut self.in_flight, opened).await
    }

    /// Exchanges assignments and reports on the stream until the worker is drained. If the stream ends first, returns
    /// the reason as an error.
    async fn exchange_frames(
        &mut self,
        mut connection: Connection,
        drain: &mut watch::Receiver<bool>,
    ) -> Result<(), Refusal> {
        let mut received_at = Instant::now();
        // Randomize the heartbeat's phase. Thousands of workers connect to a new leader at once, and their heartbeats
        // would otherwise stay synchronized.
        let phase = self.cluster.random_number() % WORKER_HEARTBEAT_EVERY.as_millis() as u64;
        let first = received_at + Duration::from_millis(phase);
        let mut heartbeats = interval_at(first, WORKER_HEARTBEAT_EVERY);
        heartbeats.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut heartbeat = 0;
        let mut pending = PendingControl::default();
        // Number of the heartbeat sent with the drain flag. Once that heartbeat is answered, no further assignment can
        // arrive.
        let mut last_word: Option<u64> = None;
        let mut no_more = false;
        let mut postponed_until = None;
        let extensions = Arc::clone(&self.in_flight.extensions);
        loop {
            if no_more && self.in_flight.is_idle() {
                return Ok(());
            }
            if self.in_flight.has_postponed() {
                postponed_until.get_or_insert_with(|| Instant::now() + REPORT_RETRY_PAUSE);
            }
            tokio::select! {
                biased;
                () = draining(drain), if last_word.is_none() => {
                    heartbeat += 1;
                    last_word = Some(heartbeat);
                    pending.heartbeat = heartbeat;
                    pending.drain = true;
                }
                _ = heartbeats.tick() => {
                    if received_at.elapsed() >= self.patience.current() {
                        return Err(self.patience.give_up(&connection.address, connection.opened_at));
                    }
                    heartbeat += 1;
                    pending.heartbeat = heartbeat;
                }
                () = extensions.arrived.notified() => pending.extends = true,
                () = sleep_until(postponed_until.unwrap_or(received_at)), if postponed_until.is_some() => {
                    postponed_until = None;
                    self.in_flight.resume_postponed();
                }
                permit = connection.outgoing.reserve(), if pending.any() || self.in_flight.has_reports() => match permit {
                    Ok(permit) => permit.send(frame(&mut self.in_flight, &mut pending)),
                    Err(_) => return Err(connection.incoming.reason_of_end().await),
                },
                response = connection.incoming.next() => {
                    let response = response?;
                    received_at = Instant::now();
                    self.leader_finder.succeeded(&connection.address);
                    no_more |= last_word.is_some_and(|number| response.heartbeat >= number);
                    self.on_response(response)?;
                }
                () = self.in_flight.collect_outcomes(), if self.in_flight.is_working() => {}
            }
        }
    }

    fn on_response(&mut self, response: WorkResponse) -> Result<(), Refusal> {
        if let Some(welcome) = response.welcome
            && !welcome.unknown_stages.is_empty()
        {
            tracing::warn!(stages = ?welcome.unknown_stages, "no interface has these stages yet");
        }
        for result in response.results {
            if !self.in_flight.on_result(result) {
                return Err(Refusal::local(
                    Code::Internal,
                    "the node sent more results than there were reports",
                ));
            }
        }
        self.in_flight.start_assignments(response.assignments);
        Ok(())
    }
}

/// Builds a worker's next frame from the queued reports, and from the extensions, heartbeat and drain flag in
/// `pending`.
fn frame(in_flight: &mut InFlightWork, pending: &mut PendingControl) -> EncodedMessage {
    let pending = std::mem::take(pending);
    let mut frame = EncodedMessage::default();
    in_flight.next_reports(&mut frame);
    frame.fields_of(&WorkRequest {
        extends: if pending.extends {
            in_flight.next_extends()
        } else {
            Vec::new()
        },
        heartbeat: pending.heartbeat,
        drain: pending.drain,
        ..WorkRequest::default()
    });
    frame
}

/// Awaits `what`, while continuing to run the handlers. Used when there is no stream.
async fn while_working<T>(in_flight: &mut InFlightWork, what: impl Future<Output = T>) -> T {
    let mut what = pin!(what);
    loop {
        tokio::select! {
            biased;
            result = &mut what => return result,
            () = in_flight.collect_outcomes(), if in_flight.is_working() => {}
        }
    }
}

async fn draining(drain: &mut watch::Receiver<bool>) {
    // An error means that the `Worker` was dropped, so this task is about to be aborted.
    if drain.wait_for(|drain| *drain).await.is_err() {
        std::future::pending::<()>().await;
    }
}

fn is_draining(drain: &watch::Receiver<bool>) -> bool {
    *drain.borrow()
}
