//! Tracks a worker's reports from the end of their handlers until a node has returned their results.

use super::{AssignmentIdentity, InFlightWork};
use crate::worker::chain::StageOutcome;
use crate::worker::{Counters, Outcome};
use ordo_wire::encoded::{self, EncodedMessage};
use ordo_wire::limits::{BODY_BYTES_MAX, FRAME_BYTES_TARGET, FRAME_ITEMS_MAX, FRAME_PARTS_MAX};
use ordo_wire::v1::{Reason, WorkResult};
use std::collections::VecDeque;
use std::{iter, mem};

/// The report of a finished assignment, kept until a node has returned its result.
pub(super) struct PendingReport {
    pub(super) held: AssignmentIdentity,
    pub(super) outcome: Outcome,
    /// The outcomes of the chained stages that ran after the assigned one.
    pub(super) chain: Vec<StageOutcome>,
}

impl PendingReport {
    /// Creates a report. An outcome that is too large for any frame is replaced by a failed attempt, because it would
    /// break every stream on which it was sent.
    pub(super) fn new(held: AssignmentIdentity, outcome: Outcome) -> Self {
        let bytes = outcome.body_bytes();
        let parts = outcome.parts();
        let text = if bytes > BODY_BYTES_MAX {
            format!("it has {bytes} bytes, past the {BODY_BYTES_MAX} of a frame")
        } else if parts > FRAME_PARTS_MAX {
            format!(
                "it has {parts} headers and destinations, past the {FRAME_PARTS_MAX} of a frame"
            )
        } else {
            return Self {
                held,
                outcome,
                chain: Vec::new(),
            };
        };
        let what = outcome.refusable_name().unwrap_or("report");
        Self {
            held,
            outcome: Outcome::retry(format!("{what} refused: {text}")),
            chain: Vec::new(),
        }
    }

    fn outcomes(&self) -> impl Iterator<Item = &Outcome> {
        iter::once(&self.outcome).chain(self.chain.iter().map(|next| &next.outcome))
    }
}

impl InFlightWork {
    pub(in crate::worker) fn has_reports(&self) -> bool {
        !self.outbox.is_empty()
    }

    pub(in crate::worker) fn has_postponed(&self) -> bool {
        !self.postponed.is_empty()
    }

    /// Returns the number of reports that have no final result yet: unsent, in flight or postponed.
    pub(in crate::worker) fn pending_report_count(&self) -> usize {
        self.outbox.len() + self.unanswered.len() + self.postponed.len()
    }

    /// Returns true if no handler is running and every report has a result.
    pub(in crate::worker) fn is_idle(&self) -> bool {
        self.held.is_empty() && self.pending_report_count() == 0
    }

    /// Writes as many queued reports as fit into `frame`, and moves them to `unanswered` to await their results.
    pub(in crate::worker) fn next_reports(&mut self, frame: &mut EncodedMessage) {
        let mut reports = 0;
        let mut bytes = 0;
        let mut parts = 0;
        while reports < FRAME_ITEMS_MAX
            && let Some(report) = self.outbox.front()
        {
            let PendingReport {
                held,
                outcome,
                chain,
            } = report;
            bytes += report.outcomes().map(Outcome::body_bytes).sum::<usize>();
            parts += report.outcomes().map(Outcome::parts).sum::<usize>() + chain.len();
            let full = bytes > FRAME_BYTES_TARGET || parts > FRAME_PARTS_MAX;
            if full && reports > 0 {
                break;
            }
            let chain = chain.iter().map(|next| encoded::work::ChainedOutcome {
                took_ms: next.took_ms,
                stage: &self.stages[next.stage].name,
                outcome: next.outcome.kind(),
                stage_generation: next.generation,
            });
            encoded::work::BorrowedReport {
                interface_id: held.interface_id,
                sequence: held.sequence,
                stage: &self.stages[held.stage].name,
                turn: held.turn,
                outcome: outcome.kind(),
                stage_generation: held.stage_generation,
            }
            .write(frame, chain);
            self.unanswered.extend(self.outbox.pop_front());
            reports += 1;
        }
    }

    /// Handles the result of the oldest report in flight. Returns false if no report is in flight.
    pub(in crate::worker) fn on_result(&mut self, result: WorkResult) -> bool {
        let Some(report) = self.unanswered.pop_front() else {
            return false;
        };
        let chained = report.chain.len();
        match result.reason() {
            Reason::Unspecified => {
                let recorded = chained.min(result.chain_recorded as usize);
                Counters::add(&self.counters.recorded, 1 + recorded);
                Counters::add(&self.counters.stale, chained - recorded);
            }
            // Drop the report. A stale or unknown message was settled by another worker, and a message of a quarantined
            // interface is assigned again after the quarantine is lifted.
            Reason::Stale | Reason::UnknownMessage | Reason::Quarantined => {
                Counters::add(&self.counters.stale, 1 + chained)
            }
            Reason::NotLeader
            | Reason::Superseded
            | Reason::OutcomeUnknown
            | Reason::NodeFull
            | Reason::RateLimited => {
                self.postponed.push(report);
            }
            reason => self.on_refused(report, reason, &result.text),
        }
        true
    }

    /// Handles a report that the node has refused permanently.
    ///
    /// An invalid completion or deferral, such as one that is too large, is reported again as a retry. The report then
    /// counts as a failed attempt, with a reason that an operator can read. Otherwise the message would stay with this
    /// worker until the lease expired, and then come back repeatedly. A refusal concerns the first outcome, so the
    /// retry has no chained outcomes.
    fn on_refused(&mut self, report: PendingReport, reason: Reason, text: &str) {
        Counters::count(&self.counters.refused);
        Counters::add(&self.counters.stale, report.chain.len());
        // A permission denial is not the message's fault, and must not cost the message an attempt.
        let is_denied = reason == Reason::PermissionDenied;
        let reason = reason.as_str_name();
        let stage = &self.stages[report.held.stage].name;
        tracing::warn!(
            sequence = report.held.sequence,
            stage,
            reason,
            text,
            "report refused"
        );
        if !is_denied && let Some(what) = report.outcome.refusable_name() {
            let outcome = Outcome::retry(format!("{what} refused: {text} ({reason})"));
            self.outbox
                .push_back(PendingReport::new(report.held, outcome));
        }
    }

    /// Requeues the reports that got a transient refusal.
    pub(in crate::worker) fn resume_postponed(&mut self) {
        self.outbox.extend(self.postponed.drain(..));
    }

    /// Handles the end of the stream by requeuing all reports without a result for the next stream. Resending is safe,
    /// because a duplicate report is refused as stale.
    pub(in crate::worker) fn stream_ended(&mut self) {
        let mut again: VecDeque<PendingReport> = mem::take(&mut self.unanswered);
        again.extend(self.postponed.drain(..));
        again.append(&mut self.outbox);
        self.outbox = again;
    }
}
