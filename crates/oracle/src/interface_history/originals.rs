//! Messages that operators sent through the stages again from their originals.

use super::{InterfaceHistory, Operate, Report};
use crate::history::{OperatorAction, ReportKind};

impl InterfaceHistory<'_> {
    /// Calls that may have reprocessed messages, or redriven one from its original.
    pub fn restarts(&self) -> impl Iterator<Item = &Operate<'_>> {
        self.operates.iter().filter(|operate| match operate.action {
            OperatorAction::Redrive { from_original, .. } => from_original && operate.may_count(),
            OperatorAction::Reprocess { .. } => operate.may_count(),
            _ => false,
        })
    }

    /// How often a message may have gone back to the first stage under its own sequence.
    #[must_use]
    pub fn restarts_in_place(&self, sequence: u64) -> usize {
        let its = self.restarts().filter(|it| it.sequence == sequence);
        its.filter(|it| it.destination.is_none() && it.tail().is_none())
            .count()
    }

    /// True if a report filters its message, or may: it leaves out the only destination that an operator has named.
    #[must_use]
    pub fn may_filter(&self, report: &Report<'_>) -> bool {
        let ReportKind::Complete { destinations, .. } = report.kind else {
            return *report.kind == ReportKind::Filter;
        };
        let mut named = self.restarts().filter_map(|it| it.destination);
        !destinations.is_empty()
            && self.is_made(report.sequence)
            && named.any(|it| !destinations.contains(it))
    }
}
