//! The Ingest service, which receives frames of messages from producers. Each frame becomes one proposal, and the
//! results are returned in order.

mod accept;
mod originals;
mod outcomes;
#[cfg(test)]
mod tests;

pub(super) use outcomes::OutcomeHandler;

use super::bounds::{ENDS_WITHIN, RESULTS};
use super::outstanding::InFlightQueue;
use super::stream::{
    ClientStreamState, ResponseStream, Responses, end, end_after_read_error, spawn,
    while_permitted, yield_to_other_tasks,
};
use crate::access::Caller;
use crate::calls::leadership::{not_leader, proposal_failure, run_ended, stopped};
use crate::calls::response_size::ResponseSize;
use crate::context::Context;
use crate::proposer::{LeadershipStatus, ProposalResult, RunId};
use crate::transport::service::service;
use accept::{IngestAcceptor, PendingIngestFrame};
use futures_util::{Stream as Frames, StreamExt};
use ordo_wire::status::Failure;
use ordo_wire::v1;
use ordo_wire::v1::ingest_service_server::IngestService;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::{Request, Response, Status, Streaming};

/// Maximum number of frames per ingest stream whose proposals are in flight.
const STREAM_FRAMES: usize = 256;
/// Time without a response after which a waiting producer gets an empty keep-alive response. The client libraries time
/// out after twice as long.
const KEEP_ALIVE_AFTER: Duration = Duration::from_secs(5);

/// Implements [`IngestService`].
pub(super) struct IngestHandler {
    context: Arc<Context>,
}

impl IngestHandler {
    pub(super) const fn new(context: Arc<Context>) -> Self {
        Self { context }
    }
}

service! {
    impl IngestService for IngestHandler {
        type IngestStream = ResponseStream<v1::IngestResponse>;
        fn ingest(Streaming<v1::IngestRequest>) -> ResponseStream<v1::IngestResponse>;
    }
}

impl IngestHandler {
    async fn ingest(
        &self,
        request: Request<Streaming<v1::IngestRequest>>,
    ) -> Result<Response<ResponseStream<v1::IngestResponse>>, Status> {
        let stream = ClientStreamState::open(&self.context, Caller::of(&request)).await?;
        let pump = IngestStreamTask::new(stream);
        Ok(spawn(|responses| pump.run(request.into_inner(), responses)))
    }
}

/// The task that serves one producer's ingest stream.
struct IngestStreamTask {
    stream: ClientStreamState,
    acceptor: IngestAcceptor,
    /// Frames that are waiting for their results, oldest first.
    pending: InFlightQueue<PendingIngestFrame>,
    /// Results that have not been written to the stream yet. Their messages no longer hold an admission permit.
    results: VecDeque<v1::IngestResult>,
    /// Set once the stream is closing: the failure to send after the remaining results, and the deadline after which
    /// those results are dropped.
    ends: Option<(Failure, Instant)>,
}

impl IngestStreamTask {
    fn new(stream: ClientStreamState) -> Self {
        let acceptor = IngestAcceptor::new(Arc::clone(&stream.context), stream.run);
        Self {
            stream,
            acceptor,
            pending: InFlightQueue::new(STREAM_FRAMES),
            results: VecDeque::new(),
            ends: None,
        }
    }

    async fn run<F>(mut self, mut incoming: F, responses: Responses<v1::IngestResponse>)
    where
        F: Frames<Item = Result<v1::IngestRequest, Status>> + Unpin,
    {
        let context = Arc::clone(&self.stream.context);
        let _open = context.metrics.stream("ingest");
        let mut closed = false;
        let mut silent_since = Instant::now();
        loop {
            if self.pending.is_empty() && self.results.is_empty() {
                match &self.ends {
                    Some((failure, _)) => return end(&responses, failure).await,
                    None if closed => return,
                    None => {}
                }
            }
            let ends_by = self.ends.as_ref().map(|(_, deadline)| *deadline);
            let ending = ends_by.is_some();
            let writes = !self.results.is_empty();
            let read_by = self.stream.read_deadline(writes);
            let deadline = ends_by.unwrap_or(read_by);
            let waits = !ending && !self.pending.is_empty();
            let run = self.stream.run;
            let reads =
                !closed && !ending && self.pending.has_capacity() && self.results.len() < RESULTS;
            tokio::select! {
                biased;
                () = context.stop.cancelled(), if !ending => self.end(stopped(&context)),
                () = run_over(&mut self.stream.leadership, run), if !ending => self.end_after_run(),
                failure = self.stream.caller.wait_until_access_ends(), if !ending => self.end(failure),
                (frame, proposed) = self.pending.next() => self.handle_replies(frame, proposed).await,
                permit = responses.reserve(), if writes => {
                    let Ok(permit) = permit else {
                        tracing::debug!("an ingest client disconnected before it received its results");
                        return;
                    };
                    // Withhold the results on a superseded cluster, so that the producer sends these messages again to
                    // the new cluster.
                    if let Some(failure) = context.gate.restores.superseded() {
                        return permit.send(Err(failure.to_status()));
                    }
                    self.stream.reset_read_timeout();
                    let results = self.next_results();
                    silent_since = Instant::now();
                    permit.send(Ok(v1::IngestResponse { results }));
                }
                frame = incoming.next(), if reads => match frame {
                    Some(Ok(frame)) => {
                        if self.pending.is_empty() {
                            silent_since = Instant::now();
                        }
                        let accepted = tokio::select! {
                            biased;
                            accepted = self.accept(frame) => accepted,
                            never = keep_alive(&context, &responses, &mut silent_since) => never,
                        };
                        if let Err(failure) = accepted {
                            self.end(failure);
                        }
                        yield_to_other_tasks().await;
                    }
                    None => closed = true,
                    Some(Err(status)) => return end_after_read_error(&responses, status).await,
                },
                () = keep_alive(&context, &responses, &mut silent_since), if waits => {}
                () = tokio::time::sleep_until(deadline), if ending || writes => {
                    if !ending {
                        self.end(self.stream.read_timeout_failure());
                    }
                    self.pending.clear();
                    self.results.clear();
                }
            }
        }
    }

    fn end(&mut self, failure: Failure) {
        self.ends = Some((failure, Instant::now() + ENDS_WITHIN));
    }

    /// Begins to close the stream because the leader's run (its series of consecutively numbered log entries) has
    /// ended. Pending results are still sent, but no further frame is read.
    fn end_after_run(&mut self) {
        let leads = matches!(
            *self.stream.leadership.borrow(),
            LeadershipStatus::Leading { .. }
        );
        self.end(if leads {
            run_ended()
        } else {
            not_leader(&self.stream.context)
        });
    }

    async fn accept(&mut self, frame: v1::IngestRequest) -> Result<(), Failure> {
        let caller = &self.stream.caller;
        let accepted = self.acceptor.accept(caller, frame);
        let (frame, proposed, bytes) = while_permitted(caller, accepted).await??;
        self.pending.push(frame, proposed, bytes);
        Ok(())
    }

    /// Converts the state machine's replies for the oldest frame to results, and queues them for the producer.
    async fn handle_replies(&mut self, frame: PendingIngestFrame, proposed: ProposalResult) {
        let context = &self.stream.context;
        let results = match proposed {
            Ok(replies) => frame.results(context, replies).await,
            Err(error) => Err(proposal_failure(context, error)),
        };
        match results {
            Ok(results) => {
                if self.results.is_empty() {
                    self.stream.reset_read_timeout();
                }
                self.results.extend(results);
            }
            // Drop all later frames too, because their results must not reach the producer before this frame's.
            Err(failure) => {
                self.pending.clear();
                self.end(failure);
            }
        }
    }

    /// Removes and returns as many queued results as fit in one response.
    fn next_results(&mut self) -> Vec<v1::IngestResult> {
        let count = ResponseSize::frame().add_while_fits(self.results.iter().take(RESULTS));
        self.results.drain(..count).collect()
    }
}

/// Sends empty keep-alive responses while replication is slow but progressing. Never returns. Without them the producer
/// would time out and resend its messages, adding load to the same slow link.
async fn keep_alive<T>(
    context: &Context,
    responses: &Responses<v1::IngestResponse>,
    silent_since: &mut Instant,
) -> T {
    loop {
        tokio::time::sleep_until(*silent_since + KEEP_ALIVE_AFTER).await;
        *silent_since = Instant::now();
        if context.peers.liveness.replicates() {
            // If the channel is full, the producer already has responses to read and needs no keep-alive.
            let _ = responses.try_send(Ok(v1::IngestResponse::default()));
        }
    }
}

/// Waits until `run` is no longer this leader's current run, its series of consecutively numbered log entries.
async fn run_over(leadership: &mut watch::Receiver<LeadershipStatus>, run: RunId) {
    // An error means that the proposer was dropped at shutdown, which also ends the awaited run of log entries.
    let _ = leadership
        .wait_for(|leadership| leadership.run() != Some(run))
        .await;
}
