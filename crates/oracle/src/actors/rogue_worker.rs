//! A rogue worker on raw gRPC, which reports twice, late, with the wrong turn, and for messages that were never
//! assigned to it.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use ordo_client::proto::{
    WorkAssignment, WorkComplete, WorkDefer, WorkFilter, WorkReject, WorkReport, WorkRequest,
    WorkResponse, WorkRetry, WorkUnavailable, work_report,
};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::raw::{Raw, RawStream};
use super::raw_work;
use super::script::{MessageScript, WorkOutcome};
use super::{RestartSchedule, sleep_unless_stopped, verdict};
use crate::history::{EventBody, Verdict};
use crate::name::Name;
use crate::recorder::EventLog;

/// A number far beyond any existing sequence or turn.
const FAR: u32 = 1_000_000;
const HEARTBEAT: Duration = Duration::from_secs(2);

/// Parameters of a rogue worker, which sends invalid reports on purpose.
#[derive(Clone, Debug)]
pub struct RogueWorkerPlan {
    /// Seed for the worker's random choices.
    pub seed: u64,
    /// The stages to subscribe to.
    pub stages: Vec<Name>,
    /// Name prefix of the interfaces to work on.
    pub interface_prefix: String,
    /// Maximum number of concurrent assignments.
    pub credits: u32,
    /// Percentage of assignments on which the worker misbehaves.
    pub wrong_percent: u8,
    /// Delay of a late report. Longer than the lease.
    pub late: Duration,
    /// Percentage of stream reads that are delayed by `late`. If the connection buffers little, further assignments
    /// queue at the node meanwhile, and their leases may expire before they arrive.
    pub reads_late_percent: u8,
    /// When the worker disconnects and reconnects.
    pub restarts: RestartSchedule,
}

impl RogueWorkerPlan {
    /// Generates a random plan for these stages. `lease` is the stages' lease duration.
    pub fn draw(random: &mut StdRng, stages: &[Name], lease: Duration) -> Self {
        Self {
            seed: random.random(),
            stages: stages.to_vec(),
            interface_prefix: String::new(),
            credits: 1 << random.random_range(0..5),
            wrong_percent: random.random_range(10..=100),
            late: lease.mul_f64(random.random_range(1.0..2.0)),
            reads_late_percent: 0,
            restarts: RestartSchedule::draw(random),
        }
    }

    /// Generates a random plan for a worker that reports correctly, but has many credits and is slow to read its
    /// stream.
    pub fn draw_slow_reader(random: &mut StdRng, stages: &[Name], lease: Duration) -> Self {
        Self {
            credits: 32,
            wrong_percent: 0,
            reads_late_percent: random.random_range(10..50),
            late: lease.mul_f64(random.random_range(1.1..2.0)),
            // Stay connected long enough to read the delayed assignments.
            restarts: RestartSchedule {
                min: lease * 5,
                max: lease * 10,
                ..RestartSchedule::draw(random)
            },
            ..Self::draw(random, stages, lease)
        }
    }
}

/// A report that the rogue worker has decided to send.
#[derive(Clone)]
struct PlannedReport {
    interface: Name,
    interface_id: Bytes,
    sequence: u64,
    stage: Name,
    turn: u32,
    /// The `stage_generation` of the assignment, which an `unavailable` report echoes.
    generation: u32,
    work: WorkOutcome,
    /// True if the report names a turn or sequence that can't exist, so the cluster must refuse it.
    impossible: bool,
}

struct RogueWorkerConnection<'a> {
    plan: &'a RogueWorkerPlan,
    event_log: &'a EventLog,
    random: &'a mut StdRng,
    /// The reports that await a result, oldest first, each with its call number in the history.
    pending: VecDeque<(u64, PlannedReport)>,
    late: VecDeque<(Instant, PlannedReport)>,
}

/// Runs a rogue worker until `stop` is cancelled.
pub async fn rogue_work(
    raw: Raw,
    event_log: EventLog,
    plan: RogueWorkerPlan,
    stop: CancellationToken,
) {
    let mut random = StdRng::seed_from_u64(plan.seed);
    while !stop.is_cancelled() {
        let stages = &plan.stages;
        let prefix = &plan.interface_prefix;
        let hello = raw_work::hello(&mut random, &event_log, stages, prefix, plan.credits);
        let length = RestartSchedule::length(Some(&plan.restarts), &mut random);
        let mut life = RogueWorkerConnection {
            plan: &plan,
            event_log: &event_log,
            random: &mut random,
            pending: VecDeque::new(),
            late: VecDeque::new(),
        };
        let living = async { life.serve_stream(raw_work::open(&raw, hello).await).await };
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            _ = tokio::time::timeout(length, living) => {}
        }
        sleep_unless_stopped(plan.restarts.pause, &stop).await;
    }
}

impl RogueWorkerConnection<'_> {
    /// Receives assignments, and sends reports and heartbeats, until the stream ends.
    async fn serve_stream(&mut self, mut frames: RawStream<WorkRequest, WorkResponse>) {
        let mut heartbeat_at = Instant::now() + HEARTBEAT;
        loop {
            if self.random.random_range(0..100) < self.plan.reads_late_percent {
                sleep_until(Instant::now() + self.plan.late).await;
            }
            let late_at = self.late.front().map_or(heartbeat_at, |(at, _)| *at);
            let mut request = WorkRequest::default();
            tokio::select! {
                biased;
                response = frames.responses.message() => match response {
                    Ok(Some(response)) => {
                        for result in &response.results {
                            self.handle_verdict(verdict(result.reason, &result.text));
                        }
                        for assignment in response.assignments {
                            let reports = self.plan_reports(assignment);
                            request.reports.extend(self.reports(reports));
                        }
                    }
                    _ => return,
                },
                () = sleep_until(late_at.min(heartbeat_at)) => {
                    if heartbeat_at <= Instant::now() {
                        request.heartbeat = 1;
                        heartbeat_at = Instant::now() + HEARTBEAT;
                    }
                    if let Some((_, planned)) = self.late.pop_front_if(|(at, _)| *at <= Instant::now()) {
                        request.reports.extend(self.reports(vec![planned]));
                    }
                }
            }
            let says_something = request.heartbeat > 0 || !request.reports.is_empty();
            if says_something && frames.requests.send(request).await.is_err() {
                return;
            }
        }
    }

    /// Records an assignment, and returns the reports to send for it immediately. Delayed reports are queued in `late`.
    fn plan_reports(&mut self, assignment: WorkAssignment) -> Vec<PlannedReport> {
        raw_work::record_assignment(self.event_log, &assignment);
        let interface = Name::from(assignment.interface);
        let stage = Name::from(assignment.stage);
        let right = PlannedReport {
            work: MessageScript::work(
                &assignment.payload,
                &stage,
                assignment.attempts,
                assignment.deferrals,
            ),
            generation: assignment.stage_generation,
            interface,
            interface_id: assignment.interface_id,
            sequence: assignment.sequence,
            stage,
            turn: assignment.turn,
            impossible: false,
        };
        if self.random.random_range(0..100) >= self.plan.wrong_percent {
            return vec![right];
        }
        let mut wrong = right.clone();
        match self.random.random_range(0..8) {
            // Send the correct report twice.
            0 => {}
            1 => {
                let at = Instant::now() + self.plan.late;
                self.late.push_back((at, right));
                return Vec::new();
            }
            2 => {
                wrong.turn = wrong.turn.saturating_sub(1);
                wrong.work = WorkOutcome::Reject;
            }
            3 => {
                wrong.turn = FAR;
                wrong.impossible = true;
            }
            4 => {
                wrong.sequence += u64::from(FAR);
                wrong.impossible = true;
            }
            5 => {
                // Report on a nearby sequence, which may be assigned to another worker.
                wrong.sequence = (wrong.sequence + self.random.random_range(0..20))
                    .saturating_sub(10)
                    .max(1);
                wrong.turn = self.random.random_range(1..3);
            }
            // Falsely report an outage, after a delay in which other workers may have reported one already.
            6 => {
                let after = Duration::ZERO;
                wrong.work = WorkOutcome::Unavailable { after };
                let at =
                    Instant::now() + self.plan.late.mul_f64(self.random.random_range(0.0..0.5));
                self.late.push_back((at, wrong));
                return Vec::new();
            }
            // Never report, so that the lease expires.
            _ => return Vec::new(),
        }
        if self.random.random_bool(0.5) {
            vec![right, wrong]
        } else {
            vec![wrong, right]
        }
    }

    /// Records the planned reports in the history, and converts them to protocol messages.
    fn reports(&mut self, planned: Vec<PlannedReport>) -> Vec<WorkReport> {
        let mut reports = Vec::new();
        for planned in planned {
            let call = self.event_log.next_call();
            let interface = &planned.interface;
            let sequence = planned.sequence;
            raw_work::record_key_change(self.event_log, interface, sequence, &planned.work);
            self.event_log.record(EventBody::Report {
                call,
                interface: planned.interface.clone(),
                sequence: planned.sequence,
                stage: planned.stage.clone(),
                turn: planned.turn,
                kind: planned.work.kind(),
            });
            reports.push(WorkReport {
                interface_id: planned.interface_id.clone(),
                sequence: planned.sequence,
                stage: planned.stage.to_string(),
                turn: planned.turn,
                outcome: Some(outcome(&planned.work, planned.generation)),
                chain: Vec::new(),
            });
            self.pending.push_back((call, planned));
        }
        reports
    }

    /// Records the verdict on the oldest report in flight, and a violation if an impossible report was accepted.
    fn handle_verdict(&mut self, verdict: Verdict) {
        let Some((call, planned)) = self.pending.pop_front() else {
            return;
        };
        let recorded = verdict == Verdict::Recorded;
        self.event_log.record(EventBody::Reported { call, verdict });
        if recorded && planned.impossible {
            let sequence = planned.sequence;
            let turn = planned.turn;
            self.event_log.record(EventBody::Unlawful {
                interface: planned.interface,
                guarantee: 11,
                text: format!("a report of turn {turn} on sequence {sequence}, neither of which there is, was recorded"),
            });
        }
    }
}

fn outcome(work: &WorkOutcome, stage_generation: u32) -> work_report::Outcome {
    let reason = || "as the script says".to_owned();
    match work {
        WorkOutcome::Complete {
            payload,
            destinations,
            key,
        } => work_report::Outcome::Complete(WorkComplete {
            payload: payload.clone(),
            headers: Vec::new(),
            destinations: destinations.iter().map(ToString::to_string).collect(),
            key: key.clone(),
        }),
        WorkOutcome::Retry => work_report::Outcome::Retry(WorkRetry { reason: reason() }),
        WorkOutcome::Reject => work_report::Outcome::Reject(WorkReject { reason: reason() }),
        WorkOutcome::Filter => work_report::Outcome::Filter(WorkFilter { reason: reason() }),
        WorkOutcome::Defer { after, state } => work_report::Outcome::Defer(WorkDefer {
            after_ms: after.as_millis() as u64,
            state: state.clone(),
        }),
        WorkOutcome::Unavailable { after } => work_report::Outcome::Unavailable(WorkUnavailable {
            after_ms: after.as_millis() as u64,
            reason: reason(),
            stage_generation,
        }),
    }
}
