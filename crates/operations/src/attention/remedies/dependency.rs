//! The commands that are suggested for an outage of a dependency. They cover the messages that wait, have failed or got
//! a final rejection.

use super::{REPEATING, Remedy, RemedyBuilder};
use crate::holds::{HoldAction, is_outage};

impl RemedyBuilder<'_> {
    /// Suggests commands for an outage. The command that lists the messages comes first, because the operator must know
    /// the cause before deciding.
    pub(super) fn of_outage(&self) -> Vec<Remedy> {
        if self.problem.count == 0 && self.problem.waiting == 0 {
            let purpose = "List the rejected messages";
            return vec![self.for_first(purpose, "message list", " --outcome rejected")];
        }
        let mut remedies = vec![self.list_messages()];
        let mut offer = |purpose: &str, action| remedies.extend(self.decision(purpose, action));
        if self.problem.count > 0 {
            let purpose = format!(
                "Once the cause is fixed, send the failed messages{REPEATING} (--dry-run shows the effect on order)"
            );
            offer(&purpose, HoldAction::Retry);
        }
        if self.problem.final_rejections > 0 {
            offer(
                "If the finally rejected messages are invalid, or their senders have replaced them, dismiss them",
                HoldAction::Skip,
            );
        }
        if self.problem.waiting > 0 {
            offer(
                "Only if the waiting messages are really bad, let them fail",
                HoldAction::Bypass,
            );
        }
        remedies
    }

    /// Suggests commands for messages that wait because nothing shows that their stage or receiver works.
    pub(super) fn of_unproven_failures(&self) -> Vec<Remedy> {
        let decisions = [
            self.decision("Once the cause is fixed, try them now", HoldAction::Retry),
            self.decision(
                "Only if they are really bad, let them fail",
                HoldAction::Bypass,
            ),
        ];
        [self.list_messages()]
            .into_iter()
            .chain(decisions.into_iter().flatten())
            .collect()
    }

    fn list_messages(&self) -> Remedy {
        let list = format!("ordo held{}", self.group());
        Remedy::new("List the messages with their reasons", list)
    }

    fn decision(&self, purpose: &str, action: HoldAction) -> Option<Remedy> {
        let mut selection = self.selection();
        if selection.interface.starts_with('-') {
            selection.prefix = std::mem::take(&mut selection.interface);
        }
        let mut command = selection.command(action)?;
        if action == HoldAction::Retry && is_outage(self.problem.kind()) {
            command += " --repeat-later";
        }
        Some(Remedy::new(purpose, command))
    }
}
