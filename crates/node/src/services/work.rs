//! The Work service, which sends the dispatcher's assignments to workers and receives their reports. Each frame of
//! reports becomes one proposal.

mod claims;
mod hello;
mod report;
mod turns;

use super::bounds::{FRAME_ITEMS, HOLDS_PER_EVENT, ITEM_BYTES, RESULTS};
use super::outstanding::InFlightQueue;
use super::stream::session_row::SessionRow;
use super::stream::{
    ClientStreamState, ResponseStream, Responses, end, frame_or_end, spawn, while_permitted,
    yield_to_other_tasks,
};
use crate::access::Caller;
use crate::calls::leadership::{not_leader, proposal_failure};
use crate::calls::response_size::{FrameWriteResult, ResponseSize};
use crate::calls::store::{body_bytes, prefetch_bodies, with_body};
use crate::context::Context;
use crate::leader::{
    Assignment, Event, FreedAssignment, HeldAssignment, MessageRef, RunningStage, WorkPush,
    WorkerHello, WorkerId,
};
use crate::proposer::ProposalResult;
use crate::transport::service::service;
use claims::SentAssignments;
use ordo_core::{Header, InterfaceId, PayloadRow, Sequence, Turn};
use ordo_storage::BodyLocation;
use ordo_wire::encoded::{self, EncodedMessage};
use ordo_wire::incarnation::KeyParts;
use ordo_wire::request::{name_of, stages_of, uuid_of};
use ordo_wire::servers::work_service_server::WorkService;
use ordo_wire::status::Failure;
use ordo_wire::v1::{self, Reason};
use prost::Message as _;
use report::PendingReports;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tonic::{Request, Response, Status, Streaming};
use turns::TurnOffset;

/// Maximum number of report frames per stream whose proposals are in flight.
const REPORT_FRAMES: usize = 64;
/// How long results are delayed so that they can share a frame with assignments. Workers do not need results urgently,
/// and a separate frame costs more than the results themselves.
const RESULTS_WAIT: Duration = Duration::from_millis(2);
/// Interval between keep-alives while a stream is not being read because too many of its reports are uncommitted.
const HELD_BACK_EVERY: Duration = Duration::from_secs(1);
/// How long a new stream may take to send its hello.
const HELLO_WITHIN: Duration = Duration::from_secs(10);

/// Implements [`WorkService`].
pub(super) struct WorkHandler {
    context: Arc<Context>,
}

impl WorkHandler {
    pub(super) const fn new(context: Arc<Context>) -> Self {
        Self { context }
    }
}

service! {
    impl WorkService for WorkHandler {
        type WorkStream = ResponseStream<EncodedMessage>;
        fn work(Streaming<v1::WorkRequest>) -> ResponseStream<EncodedMessage>;
    }
}

impl WorkHandler {
    async fn work(
        &self,
        request: Request<Streaming<v1::WorkRequest>>,
    ) -> Result<Response<ResponseStream<EncodedMessage>>, Status> {
        let stream = ClientStreamState::open(&self.context, Caller::of(&request)).await?;
        let pump = WorkStreamTask {
            stream,
            turns: TurnOffset::of(self.context.gate.restores.incarnation()),
            row: SessionRow::default(),
            withheld_credits: 0,
            prefix_bytes: 0,
            sent: SentAssignments::default(),
            silent: Arc::default(),
            assignments: VecDeque::new(),
            pending: InFlightQueue::new(REPORT_FRAMES),
            next: v1::WorkResponse::default(),
            results_due: None,
        };
        Ok(spawn(|responses| pump.run(request.into_inner(), responses)))
    }
}

/// The task that serves one worker's stream.
struct WorkStreamTask {
    stream: ClientStreamState,
    turns: TurnOffset,
    row: SessionRow,
    /// The worker's credits, which are passed to the dispatcher only once the session's audit row is committed. Until
    /// then nothing is assigned, so no lease runs.
    withheld_credits: u32,
    /// The length of the worker's interface prefix, in bytes.
    prefix_bytes: u8,
    sent: SentAssignments,
    /// Set by the dispatcher when one of this worker's leases expires. The worker then gets no assignments until it
    /// sends a frame.
    silent: Arc<AtomicBool>,
    /// Assignments from the dispatcher that have not been written to the stream yet.
    assignments: VecDeque<Assignment>,
    /// Frames of reports whose proposals are in flight, oldest first.
    pending: InFlightQueue<PendingReports>,
    /// The parts of the next response that have accumulated so far, except for assignments.
    next: v1::WorkResponse,
    /// The deadline at which the results in `next` are sent even if there are no assignments to send with them.
    results_due: Option<Instant>,
}

impl WorkStreamTask {
    async fn run(
        mut self,
        mut incoming: Streaming<v1::WorkRequest>,
        responses: Responses<EncodedMessage>,
    ) {
        let context = Arc::clone(&self.stream.context);
        let _open = context.metrics.stream("work");
        let caller = self.stream.caller.clone();
        let sessions = &context.overview.sessions;
        let _listed = sessions.open(self.stream.session, &caller, context.proposer.wall_ms());
        let ended = while_permitted(&caller, self.serve(&mut incoming, &responses)).await;
        let ended = ended.unwrap_or_else(|failure| Err(self.stream.excuse(failure)));
        context.machine.send(Event::WorkerLeft {
            session: self.stream.session,
            excused: self.stream.is_excused,
        });
        if let Err(failure) = ended {
            end(&responses, &failure).await;
        }
    }

    /// Serves the stream until the worker disconnects or a failure ends the stream.
    async fn serve(
        &mut self,
        incoming: &mut Streaming<v1::WorkRequest>,
        responses: &Responses<EncodedMessage>,
    ) -> Result<(), Failure> {
        let (push, mut pushes) = mpsc::unbounded_channel();
        self.greet(incoming, push, responses).await?;
        let context = Arc::clone(&self.stream.context);
        let mut attended_at = Instant::now();
        loop {
            let is_held_back = !self.pending.has_capacity();
            // Backpressure: stop reading reports while too many results are unsent, or they would pile up without
            // limit.
            let reads = !is_held_back && self.next.results.len() < RESULTS;
            let now = Instant::now();
            let waits_for = self.results_due.filter(|due| {
                let has_more = self.next.heartbeat != 0 || self.next.welcome.is_some();
                *due > now && !has_more && self.assignments.is_empty()
            });
            let has_any = self.next != v1::WorkResponse::default() || !self.assignments.is_empty();
            let writes = has_any && waits_for.is_none();
            let read_by = self.stream.read_deadline(writes);
            tokio::select! {
                biased;
                failure = self.stream.wait_until_invalid() => return Err(failure),
                committed = self.row.committed(&context) => {
                    committed?;
                    let session = self.stream.session;
                    let credits = self.withheld_credits;
                    self.stream.send_event(Event::WorkerCredits { session, credits }, 1).await?;
                }
                (reports, proposed) = self.pending.next() => self.handle_replies(reports, proposed)?,
                push = pushes.recv() => match push {
                    Some(WorkPush::Welcome { mut unknown_stages }) => {
                        unknown_stages.retain(|stage| hello::may_know_of(&self.stream.caller, stage));
                        self.next.welcome = Some(v1::WorkWelcome { unknown_stages });
                    }
                    Some(WorkPush::Assignments(new)) if self.assignments.is_empty() => self.assignments = new.into(),
                    Some(WorkPush::Assignments(new)) => self.assignments.extend(new),
                    Some(WorkPush::Replaced) => {
                        let text = "this stream was replaced by a newer stream with the same worker_id";
                        return Err(Failure::new(Reason::Replaced, text));
                    }
                    // The leader loops close the channel when this node stops being the leader.
                    None => return Err(not_leader(&self.stream.context)),
                },
                permit = responses.reserve(), if writes => {
                    let Ok(permit) = permit else { return Ok(()) };
                    self.stream.reset_read_timeout();
                    self.prefetch_next_bodies().await;
                    let response = self.build_response()?;
                    permit.send(Ok(response));
                }
                frame = incoming.message(), if reads => {
                    let Some(mut frame) = frame_or_end(frame, responses).await else { return Ok(()) };
                    self.turns.subtract_from(&mut frame);
                    self.handle_frame(frame, responses).await?;
                    yield_to_other_tasks().await;
                    attended_at = Instant::now();
                }
                () = tokio::time::sleep_until(attended_at + HELD_BACK_EVERY), if is_held_back => {
                    self.keep_waiting(responses).await?;
                    attended_at = Instant::now();
                }
                () = tokio::time::sleep_until(read_by), if writes => return Err(self.stream.read_timeout_failure()),
                () = tokio::time::sleep_until(waits_for.unwrap_or(now)), if waits_for.is_some() => {}
            }
        }
    }

    /// Sends a keep-alive and extends the worker's leases, in place of the heartbeats and extensions that go unread
    /// under backpressure. Otherwise the worker would reconnect and repeat the reports, and the messages would run
    /// again, adding load to the same slow link.
    async fn keep_waiting(&mut self, responses: &Responses<EncodedMessage>) -> Result<(), Failure> {
        if self.stream.context.peers.liveness.replicates() {
            // If the channel is full, the worker already has responses to read and needs no keep-alive.
            let _ = responses.try_send(Ok(EncodedMessage::default()));
        }
        let event = Event::WorkerHeldBack {
            session: self.stream.session,
            lease_ms: 3 * HELD_BACK_EVERY.as_millis() as u64,
        };
        self.stream.send_event(event, 1).await
    }

    async fn greet(
        &mut self,
        incoming: &mut Streaming<v1::WorkRequest>,
        push: mpsc::UnboundedSender<WorkPush>,
        responses: &Responses<EncodedMessage>,
    ) -> Result<(), Failure> {
        let first = tokio::time::timeout(HELLO_WITHIN, incoming.message()).await;
        let no_hello = || {
            Failure::field(
                "hello",
                "the first request of a Work stream must contain hello",
            )
        };
        let mut frame = match first {
            Ok(Ok(Some(frame))) => frame,
            Ok(Err(status)) => return Err(Failure::from_status(&status)),
            _ => return Err(no_hello()),
        };
        self.turns.subtract_from(&mut frame);
        let hello = frame.hello.take().ok_or_else(no_hello)?;
        let caller = &self.stream.caller;
        let hello = WorkerHello {
            session: self.stream.session,
            worker: WorkerId(caller.namespaced_id(uuid_of("hello.worker_id", &hello.worker_id)?)),
            identity: caller.identity().cloned(),
            name: name_of("hello.name", hello.name)?,
            stages: stages_of(hello.stages)?,
            interface_prefix: name_of("hello.interface_prefix", hello.interface_prefix)?,
            holds: hello
                .holds
                .into_iter()
                .map(hold_of)
                .collect::<Result<_, _>>()?,
            credits: hello.credits,
            batch: hello.batch,
            chains: hello.chains,
            silent: Arc::clone(&self.silent),
            push,
        };
        self.prefix_bytes = u8::try_from(hello.interface_prefix.len()).unwrap_or(0);
        self.join(hello).await?;
        self.handle_frame(frame, responses).await
    }

    /// Registers the worker with the dispatcher, if the caller's role grants permit the requested stages and prefix.
    async fn join(&mut self, mut hello: WorkerHello) -> Result<(), Failure> {
        let stream = &self.stream;
        hello::check_stages(&stream.caller, &hello)?;
        let mut holds = Vec::new();
        if self.row.is_due(&stream.caller) {
            self.row = hello::propose_row(stream, &hello);
            self.withheld_credits = std::mem::take(&mut hello.credits);
            let named = hello.holds.into_iter().enumerate().collect();
            (holds, _) = claims::check_scope(stream, named).await?;
            hello.holds = holds.iter().map(|(_, hold)| hold.clone()).collect();
        }
        stream.context.machine.send(Event::WorkerJoined(hello));
        // The dispatcher never takes a message from the worker that holds it. This check of the assignments that the
        // joining worker claims therefore only records access denials, and can run after the join.
        claims::check_holders(stream, holds).await?;
        Ok(())
    }

    /// Handles one request frame from the worker.
    async fn handle_frame(
        &mut self,
        mut frame: v1::WorkRequest,
        responses: &Responses<EncodedMessage>,
    ) -> Result<(), Failure> {
        let bytes = frame.encoded_len();
        let session = self.stream.session;
        if frame.hello.is_some() {
            return Err(Failure::field(
                "hello",
                "hello was sent twice; send it only in the first request of a stream",
            ));
        }
        if self.silent.swap(false, Ordering::Relaxed) {
            self.stream
                .send_event(Event::WorkerSpoke { session }, 1)
                .await?;
        }
        let is_checked = self.stream.caller.is_audited();
        if frame.credits > 0 && self.row.is_pending() {
            self.withheld_credits = frame.credits;
        } else if frame.credits > 0 {
            let credits = frame.credits;
            let event = Event::WorkerCredits { session, credits };
            self.stream.send_event(event, 1).await?;
        }
        if !frame.extends.is_empty() {
            let size = 1 + frame.extends.len() / HOLDS_PER_EVENT;
            let holds: Vec<_> = frame
                .extends
                .into_iter()
                .map(hold_of)
                .collect::<Result<_, _>>()?;
            let others = is_checked.then(|| self.sent.unsent_among(&holds));
            let event = Event::WorkerExtends { session, holds };
            self.stream.send_event(event, size).await?;
            // This check of the claimed assignments only records access denials. The dispatcher extends only this
            // stream's leases anyway, and lease extensions get no results.
            claims::check(&self.stream, others.unwrap_or_default()).await?;
        }
        if frame.drain {
            self.stream
                .send_event(Event::WorkerDrains { session }, 1)
                .await?;
        }
        // Respond to a heartbeat only with a quorum, so that workers leave a leader that may have been replaced.
        if frame.heartbeat != 0 && self.stream.context.proposer.has_quorum() {
            self.next.heartbeat = frame.heartbeat;
        }
        if !frame.reports.is_empty() {
            self.wait_for_disk(&frame.reports, responses).await?;
            let (denied, began_indexes) = self
                .sent
                .check_reports(&self.stream, &frame.reports)
                .await?;
            let (reports, commands) = PendingReports::check(
                &self.stream,
                &mut frame.reports,
                denied,
                &began_indexes,
                self.prefix_bytes,
            )
            .await?;
            let proposer = &self.stream.context.proposer;
            let proposed = (!commands.is_empty()).then(|| proposer.propose(commands));
            self.pending.push(reports, proposed, bytes);
        }
        Ok(())
    }

    /// Waits until the disk has space for the replacement payloads in these reports, which do not pass through
    /// admission control.
    async fn wait_for_disk(
        &mut self,
        reports: &[v1::WorkReport],
        responses: &Responses<EncodedMessage>,
    ) -> Result<(), Failure> {
        let own = reports.iter().filter_map(|report| match &report.outcome {
            Some(v1::work_report::Outcome::Complete(complete)) => complete.payload.as_ref(),
            _ => None,
        });
        let chained = reports.iter().flat_map(|report| &report.chain);
        let chained = chained.filter_map(|next| match &next.outcome {
            Some(v1::work_chained_outcome::Outcome::Complete(complete)) => {
                complete.payload.as_ref()
            }
            _ => None,
        });
        let bytes = own.chain(chained).map(|payload| payload.len() as u64).sum();
        let context = Arc::clone(&self.stream.context);
        tokio::select! {
            biased;
            () = context.resources.disk.wait_for_payloads(bytes) => Ok(()),
            failure = self.stream.wait_until_invalid() => Err(failure),
            // The reports can be dropped, because the worker sends them again after reconnecting.
            () = responses.closed() => Err(Failure::new(Reason::Superseded, "the worker disconnected")),
        }
    }

    /// Converts the state machine's replies for the oldest frame of reports to results, and tells the dispatcher which
    /// assignments have ended.
    fn handle_replies(
        &mut self,
        reports: PendingReports,
        proposed: ProposalResult,
    ) -> Result<(), Failure> {
        let context = &self.stream.context;
        let replies = proposed.map_err(|error| proposal_failure(context, error))?;
        let (mut results, freed) = reports.results(context, self.turns, replies);
        if !freed.is_empty() {
            context.machine.send(Event::WorkerFreed {
                session: self.stream.session,
                freed,
            });
        }
        self.next.results.append(&mut results);
        self.results_due
            .get_or_insert_with(|| Instant::now() + RESULTS_WAIT);
        Ok(())
    }

    /// Prefetches the message bodies for the next frame into memory.
    async fn prefetch_next_bodies(&self) {
        let next = self.assignments.iter().take(FRAME_ITEMS);
        let bodies = next.map(|assignment| (body_of(assignment), assignment.body_bytes));
        prefetch_bodies(&self.stream.context, bodies.collect()).await;
    }

    /// Builds the next response frame, up to the frame size limit. Bodies are read here, possibly long after their
    /// assignments were made, so an assignment is dropped if its stage has replaced the payload meanwhile.
    fn build_response(&mut self) -> Result<EncodedMessage, Failure> {
        let context = Arc::clone(&self.stream.context);
        let items = self.assignments.len().min(FRAME_ITEMS);
        let mut frame = EncodedMessage(Vec::with_capacity(items * ITEM_BYTES));
        let mut size = ResponseSize::frame();
        let rest = v1::WorkResponse {
            welcome: self
                .next
                .welcome
                .take()
                .inspect(|welcome| size.add(welcome)),
            results: size.take(&mut self.next.results),
            heartbeat: std::mem::take(&mut self.next.heartbeat),
            assignments: Vec::new(),
        };
        let mut assigned = 0;
        let mut gone = Vec::new();
        let applied_index = context.proposer.applied_index();
        let turns = self.turns;
        while !size.is_full() && assigned < FRAME_ITEMS {
            let Some(assignment) = self.assignments.pop_front() else {
                break;
            };
            let message = assignment.message;
            let write = |payload: &PayloadRow, headers: Vec<Header>| {
                if !context
                    .rules
                    .is_stage_input(payload.row, assignment.stages_passed)
                {
                    return FrameWriteResult::Gone;
                }
                if !size.admits_body(body_bytes(&payload.payload, &headers)) {
                    return FrameWriteResult::NextFrame;
                }
                let origin = assignment.body.origin();
                let origin = context.rules.idempotency_sequence(origin, message.sequence);
                let begin = frame.0.len();
                let body = (&payload.payload[..], &headers[..]);
                assign(&mut frame, &assignment, origin, body, turns);
                size.add_bytes(frame.0.len() - begin);
                FrameWriteResult::Added
            };
            let written = with_body(&context, message.sequence, body_of(&assignment), write)?;
            match written.unwrap_or(FrameWriteResult::Gone) {
                FrameWriteResult::Added => {
                    assigned += 1;
                    self.sent.add(assignment, applied_index);
                }
                FrameWriteResult::NextFrame => {
                    self.assignments.push_front(assignment);
                    break;
                }
                // Another worker has completed the stage or the message in the meantime.
                FrameWriteResult::Gone => gone.push(FreedAssignment {
                    message,
                    turn: assignment.turn,
                }),
            }
        }
        frame.fields_of(&rest);
        self.results_due = None;
        context.metrics.assigned.inc_by(assigned as u64);
        if !gone.is_empty() {
            context.machine.send(Event::WorkerFreed {
                session: self.stream.session,
                freed: gone,
            });
        }
        Ok(frame)
    }
}

const fn body_of(assignment: &Assignment) -> BodyLocation {
    BodyLocation {
        interface: assignment.message.interface,
        body: assignment.body,
        header_rows: assignment.header_rows,
    }
}

/// Appends one encoded `WorkAssignment` to the `WorkResponse` in `frame`.
fn assign(
    frame: &mut EncodedMessage,
    assignment: &Assignment,
    origin: Sequence,
    (payload, headers): (&[u8], &[Header]),
    turns: TurnOffset,
) {
    let parts = KeyParts {
        interface_id: assignment.message.interface.0,
        incarnation: assignment.incarnation.0,
        origin: origin.0,
        stage: &assignment.stage,
        edits: assignment.body.edits().into(),
    };
    let idempotency_key = parts.key();
    let chain = assignment.chain.iter().flat_map(|chain| chain.iter());
    let chain = chain.map(|next| {
        let stage = &*next.name;
        encoded::work::ChainedStage {
            stage,
            idempotency_key: KeyParts { stage, ..parts }.key(),
            stage_generation: next.generation,
        }
    });
    let details = assignment.details.as_deref();
    let key = details.and_then(|details| details.key.as_ref());
    encoded::work::BorrowedAssignment {
        interface_id: assignment.message.interface.0,
        interface: &assignment.interface,
        incarnation: assignment.incarnation.0,
        sequence: assignment.message.sequence.0,
        stage: &assignment.stage,
        turn: turns.add_to(assignment.turn),
        attempts: assignment.attempts.into(),
        message_id: assignment.message_id.0,
        headers,
        payload,
        lease_ms: assignment.lease_ms,
        origin: origin.0,
        edits: assignment.body.edits().into(),
        deferrals: details.map_or(0, |details| details.deferrals),
        defer_state: details.map_or(&[], |details| &details.defer_state),
        stage_generation: assignment.stage_generation,
        needs_evidence: assignment.needs_evidence,
        key: key.map_or(&[], |key| key.bytes()),
        idempotency_key,
    }
    .write(frame, chain);
}

fn hold_of(extend: v1::WorkExtend) -> Result<HeldAssignment, Failure> {
    let interface = InterfaceId(uuid_of("interface_id", &extend.interface_id)?);
    let message = MessageRef {
        interface,
        sequence: Sequence(extend.sequence),
    };
    Ok(HeldAssignment {
        message,
        stage: extend.stage,
        turn: Turn(extend.turn),
        running: (!extend.running_stage.is_empty()).then_some(RunningStage {
            name: extend.running_stage,
            ms: extend.running_ms,
        }),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::leader::ChainedStage;
    use bytes::Bytes;
    use ordo_core::{BodyId, Incarnation, MessageDetails, MessageId, MessageKey};
    use uuid::Uuid;

    #[test]
    fn an_assignment_is_sent_with_all_of_its_fields() {
        let details = MessageDetails {
            key: MessageKey::new(b"patient"),
            deferrals: 12,
            defer_state: Box::from(*b"booked"),
            ..MessageDetails::default()
        };
        let assignment = Assignment {
            message: MessageRef {
                interface: InterfaceId(Uuid::from_u128(1)),
                sequence: Sequence(2),
            },
            interface: "lab".into(),
            incarnation: Incarnation(3),
            stage: "parse".into(),
            stages_passed: 4,
            turn: Turn(5),
            attempts: 6,
            message_id: MessageId(Uuid::from_u128(7)),
            body: BodyId::of(Sequence(8)).edited(9),
            header_rows: 1,
            body_bytes: 7,
            lease_ms: 10,
            stage_generation: 11,
            needs_evidence: true,
            details: Some(Box::new(details)),
            chain: Some(Arc::new(vec![ChainedStage {
                name: "route".into(),
                generation: 13,
            }])),
        };
        let header = Header {
            name: "source".to_owned(),
            value: "ward".to_owned(),
        };
        let mut frame = EncodedMessage::default();
        let body = (&b"payload"[..], &[header][..]);
        let turns = TurnOffset::of(Incarnation::FIRST);
        assign(&mut frame, &assignment, Sequence(8), body, turns);
        let key = Uuid::new_v5(&Uuid::from_u128(1), b"3/8/parse/9");
        let chained_key = Uuid::new_v5(&Uuid::from_u128(1), b"3/8/route/9");
        let sent = v1::WorkAssignment {
            interface_id: Bytes::copy_from_slice(Uuid::from_u128(1).as_bytes()),
            interface: "lab".to_owned(),
            incarnation: 3,
            sequence: 2,
            stage: "parse".to_owned(),
            turn: 5,
            attempts: 6,
            message_id: Bytes::copy_from_slice(Uuid::from_u128(7).as_bytes()),
            headers: vec![v1::Header {
                name: "source".to_owned(),
                value: "ward".to_owned(),
            }],
            payload: "payload".into(),
            lease_ms: 10,
            origin: 8,
            edits: 9,
            deferrals: 12,
            defer_state: "booked".into(),
            stage_generation: 11,
            needs_evidence: true,
            key: "patient".into(),
            idempotency_key: Bytes::copy_from_slice(key.as_bytes()),
            chain: vec![v1::WorkChainedStage {
                stage: "route".to_owned(),
                idempotency_key: Bytes::copy_from_slice(chained_key.as_bytes()),
                stage_generation: 13,
            }],
        };
        let response = v1::WorkResponse {
            assignments: vec![sent],
            ..v1::WorkResponse::default()
        };
        assert_eq!(frame.0, response.encode_to_vec());
    }
}
