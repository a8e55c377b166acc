//! Checks that the cluster records each late rejection, and keeps it open until an operator dismisses it or sends the
//! message again (guarantee 9).

use super::{Counterexample, ensure};
use crate::history::{EventKind, OperateResult, OperatorAction};
use crate::interface_history::InterfaceHistory;

pub(super) const SENTENCE: &str = "A late rejection is recorded, and stays open until an operator dismisses it or sends the message again (guarantee 9).";
pub(super) const HEALED_ONLY: bool = false;

pub(super) fn check(history: &InterfaceHistory<'_>) -> Result<(), Counterexample> {
    let Some((end, status)) = history.final_status else {
        return Ok(());
    };
    for (destination, status) in &status.destinations {
        let calls = || {
            history
                .operator_calls
                .iter()
                .filter(|it| it.destination == Some(destination) && it.may_have_effect())
        };
        let mut open = 0;
        let mut sent_again = 0;
        let mut dismissed = 0;
        for message in &history.messages {
            let sequence = message.sequence;
            let events = message
                .events
                .iter()
                .filter(|it| it.place == *destination)
                .map(|it| it.kind);
            let count = |kind| events.clone().filter(|it| *it == kind).count();
            let is_rejected = count(EventKind::RejectedLate) > 0;
            let reported = history.rejected_late.get(&(destination, sequence));
            let is_due = reported == Some(&true);
            ensure!(
                if is_rejected {
                    reported.is_some()
                } else {
                    !is_due
                },
                [message.at],
                "{destination} and the history of sequence {sequence} disagree on a late rejection"
            );
            if count(EventKind::Dismissed) > 0 {
                let names_it = [None, Some(sequence)].map(|only| OperatorAction::Dismiss { only });
                ensure!(
                    is_rejected && calls().any(|it| names_it.contains(&it.action)),
                    [message.at],
                    "sequence {sequence} is dismissed for {destination}, without a rejection or a request"
                );
                dismissed += count(EventKind::Dismissed) as u64;
            }
            let last = events
                .rev()
                .find(|it| matches!(it, EventKind::RejectedLate | EventKind::Dismissed));
            if last == Some(EventKind::RejectedLate) {
                open += 1;
                if history.may_have_later_copy(sequence) {
                    sent_again += 1;
                }
            }
        }
        let counted = status.late_rejections;
        ensure!(
            (open - sent_again..=open).contains(&counted),
            [end],
            "{destination} counts {counted} late rejections; {open} were not dismissed, and {sent_again} of those were sent again"
        );
        let answered = calls().map(|it| match it.operated {
            Some((_, OperateResult::Dismissed { count })) => *count,
            _ => 0,
        });
        let answered: u64 = answered.sum();
        ensure!(
            answered <= dismissed,
            [end],
            "operators dismissed {answered} late rejections of {destination}, and {dismissed} messages say so"
        );
    }
    Ok(())
}
