//! `ordo resolve` for one message that blocks its interface or a destination.

use anyhow::{Result, bail};
use ordo_client::proto::{
    Message, MessageEdit, ReadMessageRequest, ResolveMessageRequest, ResolveMessageResponse,
};
use ordo_client::{Admin, MessageSelector, proto};
use ordo_operations::dead_letters::from_original;
use ordo_operations::resend::{RepairOptions, RepairPlan};
use serde_json::json;

use super::{Decision, RedriveOptions, for_destination, word};
use crate::commands::dlq::redrive::NamedDeadLetter;
use crate::commands::edit::Edit;
use crate::commands::{needs_reader, planned};
use crate::exit::{ConflictError, UsageError};
use crate::output::Output;

/// Identifies the message to resolve: one that failed in a stage, or that a destination's receiver rejected.
pub struct BlockingMessage {
    /// The interface's name.
    pub interface: String,
    /// The message's sequence.
    pub sequence: u64,
    /// The destination that the message blocks, or empty if the message failed in a stage.
    pub destination: String,
    /// The expected turn of the message, or of the destination if one is named. `None` skips the compare-and-set check.
    pub turn: Option<u32>,
}

impl BlockingMessage {
    /// Applies the operator's decision to the message, and prints the result.
    pub(super) async fn resolve(
        mut self,
        admin: &Admin,
        output: Output,
        decision: Decision,
        mut redrive: RedriveOptions,
    ) -> Result<()> {
        let sets_key = !redrive.repair.key.is_empty();
        if sets_key && !self.destination.is_empty() {
            let text = "--set-key cannot change a message while it blocks a destination; skip it, and use \
                        `ordo dlq edit` with --set-key and --repeat-later";
            bail!(UsageError(text.to_owned()));
        }
        let kind = decision.kind();
        let edit = match decision {
            Decision::Edit(edit) => Some(self.build_edit(admin, edit).await?),
            Decision::Retry | Decision::Skip | Decision::Bypass => None,
        };
        if sets_key {
            redrive.repair.edit = edit;
            let failed = self.dead_letter();
            return failed
                .redrive(admin, output, redrive.repair, redrive.dry_run)
                .await;
        }
        let request = ResolveMessageRequest {
            interface: self.interface.clone(),
            sequence: self.sequence,
            destination: self.destination.clone(),
            turn: self.turn.unwrap_or(0),
            decision: kind.into(),
            edit,
        };
        let answer = admin.resolve_message(request).await?;
        let object = json!({
            "interface": self.interface,
            "sequence": self.sequence,
            "destination": self.destination,
            "decision": word(kind),
            "turn": answer.turn,
            "released": answer.released,
        });
        output.done(&self.sentence(kind, &answer), &object)
    }

    /// Returns the message's contents with `edit` applied. Unless `--turn` was given, also records the turn at which
    /// the contents were read, so that the edit cannot overwrite a concurrent change by another operator.
    async fn build_edit(&mut self, admin: &Admin, edit: Edit) -> Result<MessageEdit> {
        if edit.from_original {
            let selected = self.dead_letter().select(admin).await?;
            let repair = RepairOptions {
                edit: Some(from_original()),
                ..proto::RepairKind::Redrive.into()
            };
            let plan = RepairPlan::for_warnings(admin, vec![selected], repair).await;
            planned::warn(&plan.outdated());
            return Ok(from_original());
        }
        let selector = MessageSelector::Sequence(self.sequence);
        let answer = admin
            .get_message_response(&self.interface, selector)
            .await?;
        if answer.withheld {
            return Err(needs_reader("editing a message"));
        }
        let turn = self.turn_in(&answer.message.unwrap_or_default());
        if edit.set_key.is_some() && self.turn.is_some() && self.turn != turn {
            bail!(ConflictError(
                "the message is no longer at that turn; see `ordo held`".to_owned()
            ));
        }
        self.turn = self.turn.or(turn);
        if self.destination.is_empty() {
            return edit
                .apply_to_dead_letter(admin, &self.interface, self.sequence, "")
                .await;
        }
        // If the message is not waiting at the destination, read it without naming a destination. The node then refuses
        // the decision itself, with a clearer error.
        let destination = turn.map(|_| self.destination.clone());
        let request = ReadMessageRequest {
            interface: self.interface.clone(),
            sequence: self.sequence,
            destination: destination.unwrap_or_default(),
            ..ReadMessageRequest::default()
        };
        let current = admin.read_message(request).await?;
        edit.apply_to(current.payload, current.headers)
    }

    fn dead_letter(&self) -> NamedDeadLetter {
        NamedDeadLetter {
            interface: self.interface.clone(),
            sequence: self.sequence,
            destination: self.destination.clone(),
        }
    }

    fn turn_in(&self, message: &Message) -> Option<u32> {
        let at = message
            .waiting
            .iter()
            .find(|at| at.name == self.destination);
        match self.destination.as_str() {
            "" => Some(message.turn),
            _ => at.map(|at| at.turn),
        }
    }

    /// Describes the effect of a decision on this message.
    pub fn sentence(&self, decision: proto::Decision, answer: &ResolveMessageResponse) -> String {
        let Self {
            interface,
            sequence,
            destination,
            ..
        } = self;
        let contents = match decision {
            proto::Decision::Edit => " with the new contents",
            _ => "",
        };
        match (decision, destination.as_str(), answer.released) {
            (proto::Decision::BypassBreaker, destination, _) => format!(
                "{interface} #{sequence} and the other waiting messages are being tried{} without the circuit breaker",
                for_destination(destination)
            ),
            (proto::Decision::Skip, "", 0) => format!(
                "{interface} #{sequence} was skipped: a skip marker takes its place once everything before it is released"
            ),
            (proto::Decision::Skip, "", 1) => {
                format!(
                    "{interface} #{sequence} was skipped: a skip marker is released in its place"
                )
            }
            (proto::Decision::Skip, "", released) => format!(
                "{interface} #{sequence} was skipped: a skip marker is released in its place, followed by the \
                 messages through #{}",
                sequence + released - 1
            ),
            (proto::Decision::Skip, destination, _) => format!(
                "{interface} #{sequence} is a dead letter for {destination}; delivery continues unless something else holds it"
            ),
            (_, "", _) => {
                format!("{interface} #{sequence} is being retried in place{contents}")
            }
            (_, destination, _) => {
                format!("{interface} #{sequence} is being resent to {destination}{contents}")
            }
        }
    }
}
