//! Queries about messages that operators sent through the stages again from their originals.

use super::{InterfaceHistory, OperatorCall, ReportCall};
use crate::history::{OperatorAction, ReportKind};

impl InterfaceHistory<'_> {
    /// Returns the operator calls that may have reprocessed messages, or redriven a message from its original.
    pub fn restarts(&self) -> impl Iterator<Item = &OperatorCall<'_>> {
        self.operator_calls
            .iter()
            .filter(|operate| match operate.action {
                OperatorAction::Redrive { from_original, .. } => {
                    from_original && operate.may_have_effect()
                }
                OperatorAction::Reprocess { .. } => operate.may_have_effect(),
                _ => false,
            })
    }

    /// Returns an upper bound on how often the message went back to the first stage while keeping its sequence.
    #[must_use]
    pub fn restarts_in_place(&self, sequence: u64) -> usize {
        let its = self.restarts().filter(|it| it.sequence == sequence);
        its.filter(|it| it.destination.is_none() && it.tail().is_none())
            .count()
    }

    /// Returns true if a report may have filtered its message. Besides a `filter` report, that includes a completion
    /// that routes a reprocessed copy away from the only destination that the operator named.
    #[must_use]
    pub fn may_filter(&self, report: &ReportCall<'_>) -> bool {
        let ReportKind::Complete { destinations, .. } = report.kind else {
            return *report.kind == ReportKind::Filter;
        };
        let mut named = self.restarts().filter_map(|it| it.destination);
        !destinations.is_empty()
            && self.is_copy(report.sequence)
            && named.any(|it| !destinations.contains(it))
    }
}
