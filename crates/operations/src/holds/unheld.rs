//! The messages of problems that are not about holds, but to which `ordo resolve --problem` applies all the same.

use ordo_client::Admin;
use ordo_client::proto::{self, DeadLetterFilter, Held, OutcomeFilter, ProblemKind, RepairKind};

use super::{BlockedHeads, HoldSelection};
use crate::browse::MessageListFilter;
use crate::dead_letters::DeadLetterCriteria;
use crate::resend::{RepairOptions, RepairPlan};
use crate::resume::PlanError;

/// Describes the first waiting message of each suspended interface as a hold. It has no turn, because each automatic
/// try raises that.
pub(super) fn waiting_heads(problem: &proto::Problem, heads: BlockedHeads) -> Vec<Held> {
    let heads = heads.into_values().filter(|head| head.sequence > 0);
    heads
        .map(|head| Held {
            interface: head.interface,
            instance: head.instance,
            sequence: head.sequence,
            destination: problem.destination.clone(),
            reason: problem.reason.clone(),
            since_ms: problem.since_ms,
            ..Held::default()
        })
        .collect()
}

impl HoldSelection {
    /// Plans the repair that sends a problem's dead letters or late rejections again, with the choice and plan id of
    /// `repair`. Returns `None` for any other kind of problem.
    pub async fn repair(
        &self,
        admin: &Admin,
        mut repair: RepairOptions,
    ) -> Result<Option<RepairPlan>, PlanError> {
        let (problem, _) = self.find(admin).await?;
        let interface = self.interface.clone();
        let prefix = self.prefix.clone();
        let plan = match problem.kind() {
            ProblemKind::DeadLetters if !problem.dead_letter_group.is_empty() => {
                let group = match self.reason_id.as_str() {
                    "" => problem.dead_letter_group,
                    exact => exact.to_owned(),
                };
                let filter = DeadLetterFilter {
                    group,
                    as_counted: true,
                    failed_before_ms: problem.last_failed_at_ms + 1,
                    ..DeadLetterFilter::default()
                };
                let selection = DeadLetterCriteria {
                    prefix,
                    interface,
                    names: None,
                    filter,
                };
                repair.kind = RepairKind::Redrive;
                RepairPlan::of_dead_letters(admin, selection, None, repair).await?
            }
            ProblemKind::RejectedLate if self.reason_id.is_empty() => {
                let filter = MessageListFilter {
                    interface,
                    prefix,
                    outcome: OutcomeFilter::Rejected,
                    ..MessageListFilter::default()
                };
                repair.kind = RepairKind::Resend;
                repair.without_final_rejections = true;
                repair.destinations = vec![problem.destination];
                RepairPlan::matching(admin, filter, repair, usize::MAX).await?
            }
            _ => return Ok(None),
        };
        Ok(Some(plan))
    }
}
