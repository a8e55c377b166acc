//! The outcome of a console action, as shown on the result page.

use ordo_client::{CallError, Reason};
use serde::Serialize;

use super::{ROWS_MAX, Row};

const MAY_HAVE_CHANGED: &str = "More may have been changed, for example just before the leader changed. Check the \
                                current state or the audit trail before you try again.";

#[derive(Clone, Debug, Serialize)]
pub(super) struct Outcome {
    /// The color tone of the result: "ok", "warning" or "critical".
    tone: &'static str,
    title: &'static str,
    text: String,
    /// The node's error message; empty on success.
    detail: String,
    /// The failed items of a bulk action, up to `ROWS_MAX`. Each row has the error text as its only cell.
    failures: Vec<Row>,
    /// Total number of failed items, including those not listed in `failures`.
    failed: usize,
}

impl Outcome {
    pub(super) fn done(text: String) -> Self {
        Self {
            tone: "ok",
            title: "Done",
            text,
            detail: String::new(),
            failures: Vec::new(),
            failed: 0,
        }
    }

    /// Builds the outcome of a repair that another operator, or another tab, has confirmed first.
    pub(super) fn already_done() -> Self {
        Self {
            tone: "warning",
            title: "Already done",
            ..Self::done(
                "The same was confirmed since this preview was made, so nothing was sent a second time. The audit trail \
                 shows by whom."
                    .to_owned(),
            )
        }
    }

    /// Builds the outcome of an action that makes a single call. An `Ok` result holds the success message to show.
    pub(super) fn of(result: Result<String, CallError>) -> Self {
        let error = match result {
            Ok(text) => return Self::done(text),
            Err(error) => error,
        };
        let (tone, title, text) = match &error {
            CallError::Refused(refusal)
                if ordo_operations::instance::is_instance_mismatch(refusal) =>
            {
                (
                    "warning",
                    "Nothing was changed",
                    "The preview is out of date: the interface has since been deleted and created again, or restored from a \
                 backup. Its sequences may now be those of other messages.",
                )
            }
            CallError::Refused(refusal) if is_stale(refusal.reason) => (
                "warning",
                "Nothing was changed",
                "The preview is out of date: another decision, or another attempt by a worker or consumer, came \
                 first. Review the current state before you decide again.",
            ),
            CallError::Refused(_) => ("critical", "Nothing was changed", "The cluster refused it."),
            CallError::Unsent(_) => (
                "critical",
                "Nothing was changed",
                "No leader could be reached. It is safe to try again.",
            ),
            _ => (
                "warning",
                "The outcome is unknown",
                "The change may have been made, for example just before the leader changed. Check the current state \
                 or the audit trail before you try again.",
            ),
        };
        Self {
            tone,
            title,
            detail: error.refusal().to_string(),
            ..Self::done(text.to_owned())
        }
    }

    /// Builds the outcome of a bulk action. `text` describes what was done.
    pub(super) fn of_many(text: String, has_changed: bool, mut failures: Vec<Row>) -> Self {
        let failed = failures.len();
        failures.truncate(ROWS_MAX);
        let (tone, title) = match (has_changed, failed) {
            (true, 0) => ("ok", "Done"),
            (true, _) => ("warning", "Partly done"),
            (false, 0) => ("warning", "Nothing was changed"),
            (false, _) => ("critical", "Failed"),
        };
        Self {
            tone,
            title,
            failures,
            failed,
            ..Self::done(text)
        }
    }

    /// Downgrades a successful outcome to "Partly done" if the bulk action skipped any items. `count` is the number of
    /// skipped items.
    pub(super) fn with_left_out(self, count: u64) -> Self {
        if self.tone == "ok" && count > 0 {
            Self {
                tone: "warning",
                title: "Partly done",
                ..self
            }
        } else {
            self
        }
    }

    /// Marks the outcome of a bulk action as partly unknown, because some failed calls may still have been executed.
    pub(super) fn partly_unknown(self) -> Self {
        let text = format!("{} {MAY_HAVE_CHANGED}", self.text);
        Self {
            tone: "warning",
            title: "The outcome is partly unknown",
            text,
            ..self
        }
    }

    /// Overrides the number of failed items, for a bulk action that has more failures than it lists individually.
    pub(super) fn with_failed(self, failed: usize) -> Self {
        Self { failed, ..self }
    }
}

/// Returns true if a refusal means that the state has changed since the preview.
fn is_stale(reason: Reason) -> bool {
    matches!(
        reason,
        Reason::Stale
            | Reason::ConfigVersion
            | Reason::NotHeld
            | Reason::OutOfOrder
            | Reason::NotHead
            | Reason::Released
            | Reason::Acknowledged
            | Reason::BeingRedriven
            | Reason::UnknownDeadLetter
    )
}

#[cfg(test)]
mod tests {
    use ordo_client::Refusal;

    use super::*;

    fn refusal(reason: Reason) -> Box<Refusal> {
        let mut refusal = Refusal::from(tonic::Status::aborted("the turn is 5"));
        refusal.reason = reason;
        Box::new(refusal)
    }

    #[test]
    fn a_stale_turn_a_refusal_and_an_unknown_outcome_are_distinguished() {
        let stale = Outcome::of(Err(CallError::Refused(refusal(Reason::Stale))));
        assert!(stale.text.contains("out of date") && stale.detail.contains("the turn is 5"));
        let denied = Outcome::of(Err(CallError::Refused(refusal(Reason::PermissionDenied))));
        assert_eq!((denied.tone, denied.title), ("critical", stale.title));
        let unknown = CallError::OutcomeUnknown(refusal(Reason::OutcomeUnknown));
        assert_eq!(Outcome::of(Err(unknown)).title, "The outcome is unknown");
    }

    #[test]
    fn a_bulk_action_with_a_failure_or_without_a_change_is_no_success() {
        let failure = Row {
            interface: "rad".to_owned(),
            sequence: 0,
            cells: Vec::new(),
        };
        let some = Outcome::of_many(String::new(), true, vec![failure; ROWS_MAX + 1]);
        assert_eq!((some.tone, some.failed), ("warning", ROWS_MAX + 1));
        assert_eq!(some.failures.len(), ROWS_MAX);
        assert_eq!(
            Outcome::of_many(String::new(), false, Vec::new()).tone,
            "warning"
        );
    }
}
