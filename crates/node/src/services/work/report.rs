//! Converts a worker's reports to commands, and the state machine's replies to results for the worker.

use super::super::stream::ClientStreamState;
use super::super::views::view_of;
use super::claims::DeniedClaims;
use super::turns::TurnOffset;
use crate::access::Caller;
use crate::context::Context;
use crate::leader::{FreedAssignment, MessageRef};
use crate::resources::admission::InterfaceView;
use ordo_core::access::Role;
use ordo_core::limits::STAGES_MAX;
use ordo_core::{
    Command, InterfaceConfig, InterfaceId, Outcome, Refusal, Reply, Report, ReportSource, Sequence,
    Turn,
};
use ordo_wire::push_with;
use ordo_wire::request::{report_of, uuid_of};
use ordo_wire::status::{Failure, reason_of};
use ordo_wire::v1::{self, Reason};
use rand::RngExt;
use std::collections::BTreeMap;
use std::sync::Arc;
use uuid::Uuid;

/// The metric label for a report that completes its stage.
const COMPLETE: &str = "complete";

/// One frame of a worker's reports that is waiting for its results, with how each report was handled.
pub(super) struct PendingReports {
    plan: Vec<ReportHandling>,
}

/// How one report was handled: refused immediately, or proposed as a command.
enum ReportHandling {
    Refused(Box<Failure>),
    /// The report was refused because its interface was deleted. The worker's assignment ends too.
    Deleted(FreedAssignment, Box<Failure>),
    Proposed {
        freed: FreedAssignment,
        /// The number of chained stages whose outcomes the report also carries.
        chained: usize,
        /// The metric label of the report's last outcome. All earlier outcomes in a chain are `complete`.
        last: &'static str,
    },
}

impl PendingReports {
    /// Refuses the denied and invalid reports, and converts the others to commands, preserving their order.
    pub(super) async fn check(
        stream: &ClientStreamState,
        reports: &mut [v1::WorkReport],
        mut denied: DeniedClaims,
        began_indexes: &[u64],
        prefix_bytes: u8,
    ) -> Result<(Self, Vec<Command>), Failure> {
        let context = &stream.context;
        let mut plan = Vec::with_capacity(reports.len());
        let mut commands = Vec::with_capacity(reports.len());
        let mut last: Option<(Arc<InterfaceConfig>, Arc<InterfaceView>)> = None;
        let ids = reports
            .iter()
            .filter_map(|report| Uuid::from_slice(&report.interface_id).ok());
        context.admission.prefetch(ids.map(InterfaceId));
        for (at, report) in reports.iter_mut().enumerate() {
            if let Some(failure) = denied.remove(&at) {
                plan.push(ReportHandling::Refused(failure.into()));
                continue;
            }
            let id = match uuid_of("interface_id", &report.interface_id) {
                Ok(id) => InterfaceId(id),
                Err(failure) => {
                    plan.push(ReportHandling::Refused(failure.into()));
                    continue;
                }
            };
            if last.as_ref().is_none_or(|(_, view)| view.id != id) {
                last = view_of(context, id)
                    .await?
                    .map(|view| (view.config(), view));
            }
            let freed = FreedAssignment {
                message: MessageRef {
                    interface: id,
                    sequence: Sequence(report.sequence),
                },
                turn: Turn(report.turn),
            };
            let Some((config, view)) = &last else {
                let text = format!("interface {id} is unknown");
                let failure = Failure::new(Reason::UnknownInterface, text);
                plan.push(ReportHandling::Deleted(freed, failure.into()));
                continue;
            };
            truncate_to_permitted_stages(&stream.caller, view, &mut report.chain);
            match command_of(context, view, config, report) {
                Ok(mut command) => {
                    command.source = ReportSource {
                        began_index: began_indexes[at],
                        prefix_bytes,
                    };
                    let last = command.chain.last().map(|last| &last.outcome);
                    plan.push(ReportHandling::Proposed {
                        freed,
                        chained: command.chain.len(),
                        last: name_of(last.unwrap_or(&command.outcome)),
                    });
                    push_with(&mut commands, || Command::Report(command));
                }
                Err(failure) => plan.push(ReportHandling::Refused(failure.into())),
            }
        }
        Ok((Self { plan }, commands))
    }

    /// Converts the state machine's replies to one result per report, in order. Also returns the assignments that the
    /// worker no longer holds.
    pub(super) fn results(
        self,
        context: &Context,
        turns: TurnOffset,
        replies: Vec<Reply>,
    ) -> (Vec<v1::WorkResult>, Vec<FreedAssignment>) {
        let mut replies = replies.into_iter();
        let mut freed = Vec::with_capacity(self.plan.len());
        let mut applied = BTreeMap::<_, u64>::new();
        let mut completed = 0;
        let mut results = Vec::with_capacity(self.plan.len());
        for plan in self.plan {
            let mut chain_recorded = 0;
            let (reason, text) = match plan {
                ReportHandling::Refused(failure) => (failure.reason, failure.text),
                ReportHandling::Deleted(message, failure) => {
                    freed.push(message);
                    (failure.reason, failure.text)
                }
                ReportHandling::Proposed {
                    freed: message,
                    chained,
                    last,
                } => match replies.next() {
                    Some(Reply::Refused(refusal)) => {
                        // Only these refusals end the assignment. After any other, the worker keeps the message and may
                        // send a different report.
                        if matches!(
                            refusal,
                            Refusal::Stale { .. }
                                | Refusal::UnknownInterface(_)
                                | Refusal::UnknownSequence(..)
                                | Refusal::Quarantined { .. }
                        ) {
                            freed.push(message);
                        }
                        (reason_of(&refusal), turns.text_of(&refusal))
                    }
                    reply => {
                        if let Some(Reply::Chained { recorded }) = reply {
                            chain_recorded = recorded;
                        }
                        // In the metrics, each stage of a chain that was recorded counts as one report.
                        let is_whole = chain_recorded as usize == chained;
                        let last = if is_whole { last } else { COMPLETE };
                        *applied.entry(last).or_default() += 1;
                        completed += u64::from(chain_recorded);
                        freed.push(message);
                        (Reason::Unspecified, String::new())
                    }
                },
            };
            if reason != Reason::Unspecified {
                context.metrics.count_refusal(reason);
            }
            results.push(v1::WorkResult {
                reason: reason.into(),
                text,
                chain_recorded,
            });
        }
        if completed > 0 {
            *applied.entry(COMPLETE).or_default() += completed;
        }
        for (outcome, reports) in applied {
            context.metrics.count_reports(outcome, reports);
        }
        (results, freed)
    }
}

/// Truncates a report's chained outcomes before the first stage for which the caller lacks the role `worker`.
fn truncate_to_permitted_stages(
    caller: &Caller,
    view: &InterfaceView,
    chain: &mut Vec<v1::WorkChainedOutcome>,
) {
    if chain.is_empty() || !caller.is_audited() {
        return;
    }
    // Bound the cost of the role checks. No interface has more than `STAGES_MAX` stages.
    chain.truncate(STAGES_MAX);
    let is_denied = |next: &v1::WorkChainedOutcome| {
        caller
            .require(Role::Worker, &view.name, &next.stage)
            .is_err()
    };
    if let Some(denied) = chain.iter().position(is_denied) {
        chain.truncate(denied);
    }
}

fn command_of(
    context: &Context,
    view: &InterfaceView,
    config: &InterfaceConfig,
    report: &mut v1::WorkReport,
) -> Result<Report, Failure> {
    let jitter = || context.rng.lock().random();
    report_of((view.id, &view.name), config, report, jitter)
}

const fn name_of(outcome: &Outcome) -> &'static str {
    match outcome {
        Outcome::Complete { .. } => COMPLETE,
        Outcome::Retry { .. } => "retry",
        Outcome::Reject { .. } => "reject",
        Outcome::Filter { .. } => "filter",
        Outcome::Defer { .. } => "defer",
        Outcome::Unavailable { .. } => "unavailable",
    }
}
