//! A worker's work in progress: calls the handlers and extends their leases. This state survives reconnects.

mod reports;

use super::chain::{ChainProgress, CurrentStage};
use super::{
    Assignment, AssignmentFrame, Counters, HandlerFuture, LeaseExtensionRequests, Outcome,
    RegisteredStage, StageHandler, extend_every,
};
use crate::budget::poll_budget;
use crate::{bytes_of, uuid_of};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use ordo_wire::limits::{FRAME_EXTENDS_MAX, FRAME_ITEMS_MAX};
use ordo_wire::v1::{WorkAssignment, WorkExtend};
use parking_lot::Mutex;
use reports::PendingReport;
use std::collections::{BTreeMap, VecDeque};
use std::future::Future;
use std::iter;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::time::{Instant, timeout};
use uuid::Uuid;

/// The fields that identify an assignment to the node. They borrow nothing from the assignment's frame, so the frame's
/// memory can be reused as soon as the handlers finish, without waiting for the results of their reports.
struct AssignmentIdentity {
    interface_id: Uuid,
    sequence: u64,
    /// Index of the assigned stage in the worker's list of registered stages.
    stage: usize,
    turn: u32,
    /// The stage's outage generation at the time of the assignment. An `unavailable` report carries it, so that a stale
    /// report does not suspend the stage.
    stage_generation: u32,
    /// The stage of the chain that is running or ran last; `None` if the assignment has no chain.
    current: Option<CurrentStage>,
}

impl AssignmentIdentity {
    fn to_work_extend(&self, stages: &[RegisteredStage]) -> WorkExtend {
        let current = self.current.as_ref();
        WorkExtend {
            interface_id: bytes_of(self.interface_id),
            sequence: self.sequence,
            stage: stages[self.stage].name.clone(),
            turn: self.turn,
            running_stage: current
                .map_or_else(String::new, |running| stages[running.stage].name.clone()),
            running_ms: current.map_or(0, |running| running.elapsed_ms(Instant::now())),
        }
    }
}

/// An assignment for which a handler is running.
struct RunningAssignment {
    held: AssignmentIdentity,
    chain: Option<ChainProgress>,
}

/// A handler's future, tagged with the token of its assignment.
struct TaggedHandlerFuture {
    token: u64,
    working: HandlerFuture,
}

impl Future for TaggedHandlerFuture {
    type Output = (u64, Outcome);

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        ready!(poll_budget(context));
        let token = self.token;
        self.working
            .as_mut()
            .poll(context)
            .map(|outcome| (token, outcome))
    }
}

/// Waits for a handler's outcome, extending the assignment's lease in the meantime.
///
/// A handler that hangs is dropped after `extend_max`, which counts as a failed attempt. Letting the lease expire would
/// be worse: the message would be isolated on a worker that gets no other work meanwhile, and would hang there just as
/// long again.
///
/// In a chain, earlier stages have already used part of the lease, so the first extension is due at `extend_at`.
async fn run_with_extensions(
    mut working: HandlerFuture,
    frame: Arc<AssignmentFrame>,
    index: usize,
    token: u64,
    extend_at: Option<Instant>,
    extend_max: Duration,
) -> Outcome {
    let every = extend_every(&frame.assignments[index]).min(extend_max);
    let mut since = Instant::now();
    let mut pause = extend_at.map_or(every, |at| every.min(at.saturating_duration_since(since)));
    loop {
        if let Ok(outcome) = timeout(pause, &mut working).await {
            return outcome;
        }
        pause = every;
        if frame.extended().remove(&token) {
            since = Instant::now();
        }
        if since.elapsed() >= extend_max {
            let seconds = extend_max.as_secs_f64();
            return Outcome::retry(format!(
                "the handler was dropped: it ran for longer than {seconds} s"
            ));
        }
        frame.extensions.request(token);
    }
}

pub(super) struct InFlightWork {
    stages: Vec<RegisteredStage>,
    extend_max: Duration,
    next_token: u64,
    /// The assignments whose handlers are still running, by token.
    held: BTreeMap<u64, RunningAssignment>,
    working: FuturesUnordered<TaggedHandlerFuture>,
    /// Reports of finished assignments that have yet to be sent.
    outbox: VecDeque<PendingReport>,
    /// Reports sent on the current stream that await their results, which arrive in the same order.
    unanswered: VecDeque<PendingReport>,
    /// Reports that got a transient refusal, and are resent after a pause.
    postponed: Vec<PendingReport>,
    pub(super) extensions: Arc<LeaseExtensionRequests>,
    counters: Arc<Counters>,
}

impl InFlightWork {
    pub(super) fn new(
        stages: Vec<RegisteredStage>,
        extend_max: Duration,
        counters: Arc<Counters>,
    ) -> Self {
        Self {
            stages,
            extend_max,
            next_token: 0,
            held: BTreeMap::new(),
            working: FuturesUnordered::new(),
            outbox: VecDeque::new(),
            unanswered: VecDeque::new(),
            postponed: Vec::new(),
            extensions: Arc::default(),
            counters,
        }
    }

    pub(super) fn stage_names(&self) -> Vec<String> {
        self.stages.iter().map(|stage| stage.name.clone()).collect()
    }

    /// Starts the handlers for the assignments of one frame. A handler that finishes immediately is reported without
    /// being added to the set of running futures.
    pub(super) fn start_assignments(&mut self, assignments: Vec<WorkAssignment>) {
        let frame = Arc::new(AssignmentFrame {
            assignments,
            extensions: Arc::clone(&self.extensions),
            extended: Mutex::default(),
        });
        for index in 0..frame.assignments.len() {
            self.begin(&frame, index);
        }
    }

    fn begin(&mut self, frame: &Arc<AssignmentFrame>, index: usize) {
        Counters::count(&self.counters.assigned);
        let assignment = &frame.assignments[index];
        let Some(stage) = self
            .stages
            .iter()
            .position(|stage| stage.name == assignment.stage)
        else {
            // Ignore the assignment. The leader reassigns the message once the lease expires.
            tracing::warn!(
                interface = assignment.interface,
                sequence = assignment.sequence,
                stage = assignment.stage,
                "ignoring an assignment for a stage that this worker did not register"
            );
            return;
        };
        let token = self.new_token();
        let chain = ChainProgress::begin(frame, index, stage);
        let held = AssignmentIdentity {
            interface_id: uuid_of(&assignment.interface_id),
            sequence: assignment.sequence,
            stage,
            turn: assignment.turn,
            stage_generation: assignment.stage_generation,
            current: chain.as_ref().map(|chain| chain.current),
        };
        let assignment = Assignment {
            frame: Arc::clone(frame),
            index,
            token,
            link: None,
            changes: None,
        };
        let extend_at = chain.as_ref().map(|chain| chain.extend_at);
        let running = RunningAssignment { held, chain };
        match self.call(stage, assignment, frame, extend_at) {
            Some(outcome) => self.on_outcome(running, outcome),
            None => {
                self.held.insert(token, running);
            }
        }
    }

    /// Returns a new token. Each handler call gets its own, so that the [`Extender`](super::Extender) of one stage has
    /// no effect on the next stage of a chain.
    fn new_token(&mut self) -> u64 {
        self.next_token += 1;
        self.next_token
    }

    /// Calls the handler of a stage, and returns the outcome if it is ready at once. Otherwise adds the handler's
    /// future to `working` and returns `None`.
    fn call(
        &mut self,
        stage: usize,
        assignment: Assignment,
        frame: &Arc<AssignmentFrame>,
        extend_at: Option<Instant>,
    ) -> Option<Outcome> {
        let index = assignment.index;
        let token = assignment.token;
        let mut working = match &self.stages[stage].handler {
            StageHandler::Call(handler) => return Some(handler(assignment)),
            StageHandler::Future(handler) => handler(assignment),
        };
        // This first poll uses a no-op waker. A pending future is polled again in `working`, which registers a real
        // one.
        if let Some(outcome) = working.as_mut().now_or_never() {
            return Some(outcome);
        }
        let extend_max = self.extend_max;
        if !extend_max.is_zero() {
            let frame = Arc::clone(frame);
            working = Box::pin(run_with_extensions(
                working, frame, index, token, extend_at, extend_max,
            ));
        }
        self.working.push(TaggedHandlerFuture { token, working });
        None
    }

    /// Handles a stage's outcome. Runs the following chained stages until one is pending, and queues the report if the
    /// assignment is finished.
    fn on_outcome(&mut self, running: RunningAssignment, mut outcome: Outcome) {
        let RunningAssignment { mut held, chain } = running;
        let Some(mut chain) = chain else {
            self.outbox.push_back(PendingReport::new(held, outcome));
            return;
        };
        loop {
            let token = self.new_token();
            let Some(assignment) = chain.advance(outcome, &self.stages, token) else {
                break;
            };
            Counters::count(&self.counters.assigned);
            held.current = Some(chain.current);
            let stage = chain.current.stage;
            let extend_at = Some(chain.extend_at);
            let Some(next) = self.call(stage, assignment, &chain.frame, extend_at) else {
                let chain = Some(chain);
                self.held.insert(token, RunningAssignment { held, chain });
                return;
            };
            outcome = next;
        }
        let (outcome, chain) = chain.into_outcomes();
        self.outbox.push_back(PendingReport {
            chain,
            ..PendingReport::new(held, outcome)
        });
    }

    pub(super) fn is_working(&self) -> bool {
        !self.working.is_empty()
    }

    /// Waits for a handler to finish, then processes the outcomes of all finished handlers, up to about one frame's
    /// worth. Call this only while [`InFlightWork::is_working`]. Cancel-safe.
    pub(super) async fn collect_outcomes(&mut self) {
        let mut next = self.working.next().await;
        for _ in 0..FRAME_ITEMS_MAX {
            let Some((token, outcome)) = next else { return };
            if let Some(running) = self.held.remove(&token) {
                self.on_outcome(running, outcome);
            }
            next = self.working.next().now_or_never().flatten();
        }
        // The loop has reached its limit with one more outcome already taken, which must not be lost.
        if let Some((token, outcome)) = next
            && let Some(running) = self.held.remove(&token)
        {
            self.on_outcome(running, outcome);
        }
    }

    /// Lists the assignments that this worker holds from the node's point of view: running ones, and finished ones
    /// whose report is not recorded yet.
    pub(super) fn holds(&self) -> Vec<WorkExtend> {
        let reports = self
            .unanswered
            .iter()
            .chain(&self.postponed)
            .chain(&self.outbox)
            .map(|report| &report.held);
        self.held
            .values()
            .map(|running| &running.held)
            .chain(reports)
            .map(|held| held.to_work_extend(&self.stages))
            .collect()
    }

    /// Takes as many requested lease extensions as fit into a frame, skipping assignments whose handler has finished.
    /// The remaining requests wait for the next frame.
    pub(super) fn next_extends(&mut self) -> Vec<WorkExtend> {
        let mut wanted = self.extensions.wanted.lock();
        let extends = iter::from_fn(|| wanted.pop_first())
            .take(FRAME_EXTENDS_MAX)
            .filter_map(|token| {
                let running = self.held.get_mut(&token)?;
                if let Some(chain) = &mut running.chain {
                    chain.is_extended = true;
                }
                Some(running.held.to_work_extend(&self.stages))
            })
            .collect();
        if !wanted.is_empty() {
            self.extensions.arrived.notify_one();
        }
        extends
    }
}

#[cfg(test)]
mod chain_tests;

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use ordo_wire::codec::decode;
    use ordo_wire::encoded::EncodedMessage;
    use ordo_wire::limits::{BODY_BYTES_MAX, FRAME_PARTS_MAX};
    use ordo_wire::v1::work_report::Outcome as Kind;
    use ordo_wire::v1::{WorkComplete, WorkReport, WorkRequest, WorkUnavailable};

    fn in_flight(handler: StageHandler) -> InFlightWork {
        let stage = RegisteredStage {
            name: "parse".to_owned(),
            handler,
        };
        InFlightWork::new(vec![stage], Duration::from_secs(120), Arc::default())
    }

    fn held(sequence: u64) -> AssignmentIdentity {
        AssignmentIdentity {
            interface_id: Uuid::nil(),
            sequence,
            stage: 0,
            turn: 1,
            stage_generation: 0,
            current: None,
        }
    }

    /// The next reports, as a node reads them.
    pub(super) fn next_reports(in_flight: &mut InFlightWork) -> Vec<WorkReport> {
        let mut frame = EncodedMessage::default();
        in_flight.next_reports(&mut frame);
        let request: WorkRequest = decode(frame.0.into()).expect("it is a request");
        request.reports
    }

    #[test]
    fn a_report_is_sent_with_all_of_its_fields() {
        let mut in_flight = in_flight(StageHandler::Call(Box::new(|_| Outcome::complete())));
        let complete = WorkComplete {
            payload: Some("payload".into()),
            key: "patient".into(),
            ..WorkComplete::default()
        };
        let unavailable = WorkUnavailable {
            after_ms: 5,
            reason: "no answer".to_owned(),
            stage_generation: 4,
        };
        let outcomes = [
            (Outcome::complete(), Kind::Complete(WorkComplete::default())),
            (
                Outcome::complete_with("payload").with_key("patient"),
                Kind::Complete(complete),
            ),
            (
                Outcome::unavailable(Duration::from_millis(5), "no answer"),
                Kind::Unavailable(unavailable),
            ),
        ];
        for (outcome, sent) in outcomes {
            let held = AssignmentIdentity {
                interface_id: Uuid::from_u128(1),
                sequence: 2,
                stage: 0,
                turn: 3,
                stage_generation: 4,
                current: None,
            };
            in_flight
                .outbox
                .push_back(PendingReport::new(held, outcome));
            let report = WorkReport {
                interface_id: bytes_of(Uuid::from_u128(1)),
                sequence: 2,
                stage: "parse".to_owned(),
                turn: 3,
                outcome: Some(sent),
                chain: Vec::new(),
            };
            assert_eq!(next_reports(&mut in_flight), [report]);
        }
    }

    #[test]
    fn a_frame_holds_no_more_than_a_node_takes() {
        let mut in_flight = in_flight(StageHandler::Call(Box::new(|_| Outcome::complete())));
        let headers = |count| {
            (0..count).fold(Outcome::complete(), |outcome, n| {
                outcome.with_header(format!("h{n}"), "v")
            })
        };
        for sequence in 1..=6 {
            let report = PendingReport::new(held(sequence), headers(FRAME_PARTS_MAX / 3));
            in_flight.outbox.push_back(report);
        }
        assert_eq!(next_reports(&mut in_flight).len(), 3);
        assert_eq!(next_reports(&mut in_flight).len(), 3);
        let tokens = 0..FRAME_EXTENDS_MAX as u64 + 1;
        let running = |token| RunningAssignment {
            held: held(token),
            chain: None,
        };
        in_flight.held = tokens
            .clone()
            .map(|token| (token, running(token)))
            .collect();
        in_flight.extensions.wanted.lock().extend(tokens);
        assert_eq!(in_flight.next_extends().len(), FRAME_EXTENDS_MAX);
        assert_eq!(in_flight.next_extends().len(), 1);
        assert_eq!(in_flight.next_extends().len(), 0);
    }

    /// Gives a worker an assignment whose handler does not end at once.
    fn at_work(
        handler: impl Fn(Assignment) -> HandlerFuture + Send + Sync + 'static,
    ) -> InFlightWork {
        let mut in_flight = in_flight(StageHandler::Future(Box::new(handler)));
        in_flight.start_assignments(vec![WorkAssignment {
            stage: "parse".to_owned(),
            lease_ms: 30_000,
            ..WorkAssignment::default()
        }]);
        in_flight
    }

    #[tokio::test(start_paused = true)]
    async fn a_lease_is_extended_while_its_handler_runs_and_one_that_hangs_is_a_failed_attempt() {
        let mut in_flight = at_work(|_| Box::pin(std::future::pending()));
        let begun = Instant::now();
        let minute = timeout(Duration::from_secs(60), in_flight.collect_outcomes());
        assert!(minute.await.is_err());
        assert_eq!(in_flight.next_extends().len(), 1);
        in_flight.collect_outcomes().await;
        assert_eq!(begun.elapsed().as_secs(), 120);
        assert_eq!(in_flight.next_extends().len(), 0, "it is not held any more");
        let outcome = format!("{:?}", next_reports(&mut in_flight)[0].outcome);
        assert!(
            outcome.contains("Retry") && outcome.contains("longer than 120 s"),
            "{outcome}"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_handler_that_extends_its_lease_itself_may_go_on() {
        let mut in_flight = at_work(|assignment| {
            Box::pin(async move {
                for _minute in 1..=5 {
                    tokio::time::sleep(Duration::from_secs(60)).await;
                    assignment.extend();
                }
                Outcome::complete()
            })
        });
        in_flight.collect_outcomes().await;
        let outcome = format!("{:?}", next_reports(&mut in_flight)[0].outcome);
        assert!(outcome.contains("Complete"), "{outcome}");
    }

    #[test]
    fn a_report_keeps_nothing_of_the_frame_that_its_assignment_came_with() {
        let mut in_flight = in_flight(StageHandler::Call(Box::new(|_| Outcome::complete())));
        let frame = Bytes::from(vec![7; 16]);
        in_flight.start_assignments(vec![WorkAssignment {
            interface_id: frame.clone(),
            stage: "parse".to_owned(),
            ..WorkAssignment::default()
        }]);
        assert!(frame.is_unique());
        let reports = next_reports(&mut in_flight);
        assert_eq!(reports[0].interface_id, frame);
        assert!(frame.is_unique());
    }

    #[test]
    fn what_no_frame_takes_is_reported_as_a_failed_attempt() {
        let many: Vec<String> = (0..=FRAME_PARTS_MAX).map(|n| n.to_string()).collect();
        let outcome = Outcome::complete().for_destinations(many);
        let reported = |outcome| {
            PendingReport::new(held(1), outcome)
                .outcome
                .refusable_name()
        };
        assert_eq!(reported(outcome), None);
        let large = vec![0; BODY_BYTES_MAX + 1];
        assert_eq!(reported(Outcome::complete_with(large.clone())), None);
        assert_eq!(reported(Outcome::defer(Duration::ZERO, large)), None);
        assert_eq!(reported(Outcome::complete()), Some("completion"));
    }
}
