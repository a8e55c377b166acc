//! Checks that every skip marker is explained by a report or an operator's action, and that a failed message has a dead
//! letter (guarantees 5 and 9).

use std::collections::{BTreeMap, BTreeSet};

use super::{Counterexample, ensure};
use crate::history::{Content, Decision, EventKind, OperatorAction, ReportKind, SkipCause};
use crate::interface_history::{InterfaceHistory, ObservedDelivery, ReportCall};

pub(super) const SENTENCE: &str = "A skip has a cause that somebody reported, and a failure leaves a dead letter (guarantees 5 and 9).";
pub(super) const HEALED_ONLY: bool = false;

pub(super) fn check(history: &InterfaceHistory<'_>) -> Result<(), Counterexample> {
    let mut reports: BTreeMap<u64, Vec<&ReportCall<'_>>> = BTreeMap::new();
    for report in history
        .reports
        .iter()
        .filter(|report| report.may_have_effect())
    {
        reports.entry(report.sequence).or_default().push(report);
    }
    let resolving: BTreeSet<_> = history
        .operator_calls
        .iter()
        .filter(|operate| operate.may_have_effect() && operate.destination.is_none())
        .map(|operate| operate.sequence)
        .collect();
    // Cases in which the dead letter may already be gone: a bulk redrive with an unknown outcome may have resolved it,
    // or a parked message may have been requeued.
    let is_again = |cause| {
        history.has_unconfirmed_bulk_redrive()
            || (cause == SkipCause::HeldKey && history.bulk_copies_max() > 0)
    };
    for delivered in &history.deliveries {
        let Content::Skip { cause, dead_letter } = delivered.content else {
            continue;
        };
        let sequence = delivered.sequence;
        let at = delivered.at;
        let reports = reports.get(&sequence).map_or(&[][..], Vec::as_slice);
        ensure!(
            has_cause(history, delivered, *cause, reports),
            [at],
            "sequence {sequence} is skipped ({cause:?}), and no report says why"
        );
        let failed = !matches!(cause, SkipCause::Filtered | SkipCause::Cancelled);
        ensure!(
            !failed
                || *dead_letter
                || resolving.contains(&sequence)
                || is_again(*cause)
                || history.may_be_reprocessed(sequence),
            [at],
            "sequence {sequence} failed ({cause:?}), and neither is a dead letter nor was resolved"
        );
    }
    Ok(())
}

fn has_cause(
    history: &InterfaceHistory<'_>,
    delivered: &ObservedDelivery<'_>,
    cause: SkipCause,
    reports: &[&ReportCall<'_>],
) -> bool {
    let before = || reports.iter().filter(|report| report.at < delivered.at);
    // A copy may have inherited attempts and losses from its earlier sequence, so those causes can't be verified for
    // it.
    let made = history.is_copy(delivered.sequence);
    match cause {
        SkipCause::Attempts | SkipCause::Losses if made => true,
        SkipCause::Rejected => {
            // An operator can skip a message whose `unavailable` report suspended the stage. The message then fails as
            // rejected.
            let was_skipped = history.operator_calls.iter().any(|operate| {
                matches!(
                    operate.action,
                    OperatorAction::Decide {
                        decision: Decision::Skip,
                        ..
                    }
                ) && operate.may_have_effect()
                    && operate.destination.is_none()
                    && operate.sequence == delivered.sequence
                    && operate.at < delivered.at
            });
            before().any(|report| {
                *report.kind == ReportKind::Reject
                    || was_skipped && *report.kind == ReportKind::Unavailable
            })
        }
        SkipCause::Filtered => before().any(|report| history.may_filter(report)),
        SkipCause::Attempts => history
            .shape
            .stages
            .iter()
            .enumerate()
            .any(|(number, stage)| {
                let retries = before().filter(|report| {
                    report.stage == Some(number) && *report.kind == ReportKind::Retry
                });
                let turns: BTreeSet<_> = retries.map(|report| report.turn).collect();
                turns.len() >= stage.max_attempts as usize
            }),
        // A lost worker reports nothing, so count the losses in the cluster's history of the message.
        SkipCause::Losses => {
            let ended = history.messages.iter();
            let final_message = ended
                .clone()
                .find(|message| message.sequence == delivered.sequence);
            final_message.is_none_or(|message| {
                history.shape.stages.iter().any(|stage| {
                    let lost = message.events.iter().filter(|event| {
                        let lost = matches!(event.kind, EventKind::Lost | EventKind::TimedOut);
                        lost && event.place == stage.name
                    });
                    lost.count() >= stage.max_losses as usize
                })
            })
        }
        SkipCause::Deadline => {
            made || before().any(|report| matches!(report.kind, ReportKind::Defer { .. }))
        }
        SkipCause::Cancelled => history.cancels(delivered.sequence).any(|cancel| {
            let is_its = cancel
                .destination
                .is_none_or(|there| there == delivered.destination);
            is_its && cancel.at < delivered.at
        }),
        SkipCause::HeldKey => {
            history.shape.failures.hold_key
                || history.holds_keys(delivered.destination)
                || history.may_have_moves()
        }
        SkipCause::Refused | SkipCause::Unknown => false,
    }
}
