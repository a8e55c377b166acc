//! Finds the message that a console action applies to, and records the message's state at that time.

use ordo_client::proto::{
    DeadLetter, DestinationState, Held, Interface, ListHeldRequest, Message, MessageStatus, Role,
};
use ordo_client::{Admin, CallError, MessageSelector};
use ordo_operations::command::{about, option};
use ordo_operations::{instance, is_key_hold, time, word};
use serde::{Deserialize, Serialize};

use super::{Preview, nothing_to_do, operator_holds, require_instance};
use crate::console::{PageFailure, link, number};
use crate::console::{admin_without_contents, dead_letters_of, message_link, require_role};
use crate::session::Visitor;

/// Maximum number of pages, of 1,000 holds each, that are searched for a message's key hold when the URL gives no
/// generation.
const HOLD_PAGES_MAX: usize = 10;

/// The query parameters of an action's URL, which identify the interface, message or destination to act on.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(super) struct Target {
    pub(super) interface: String,
    /// The instance of the interface that the linking page showed; empty to accept any instance.
    pub(super) instance: String,
    /// The message's sequence; `None` for the head of the interface or of the destination.
    pub(super) sequence: Option<u64>,
    pub(super) destination: String,
    /// The generation (identifying number) of the message's key hold, if known.
    pub(super) generation: Option<u64>,
    /// When ending an operator hold: the destination's turn as the linking page showed it.
    pub(super) turn: Option<u32>,
    /// When ending an operator hold: the reason text that identifies the hold.
    pub(super) hold: String,
    /// True if the action edits a message that the destination has already received.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) delivered: bool,
    /// True if a dismissal applies to the late rejections that match no message.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) unmatched: bool,
}

/// The message that an action applies to, in the state that it had when the action was prepared.
#[derive(Clone, Debug)]
pub(super) struct ActionSubject {
    pub(super) interface: String,
    pub(super) instance: String,
    pub(super) sequence: u64,
    /// The destination that the action concerns; empty if the message failed in a stage.
    pub(super) destination: String,
    pub(super) state: SubjectState,
}

/// The state of the message that an action applies to. The state determines which call executes the operator's
/// decision.
#[derive(Clone, Debug)]
pub(super) enum SubjectState {
    /// The message failed and caused a key hold.
    Key(Held),
    /// The message has a dead letter, and is not the cause of a key hold.
    DeadLetter(DeadLetter),
    /// The message is the next one for a destination. The `u64` counts the released messages that wait behind it.
    Head(DestinationState, u64),
    /// The message is not released yet, and has no dead letter.
    Unreleased(Message),
    /// The destination has already received the message.
    Delivered,
}

impl Target {
    /// Reads the target's interface. Fails if the user is not an operator of the interface, or if the instance has
    /// changed since the linking page was shown.
    pub(super) async fn read_interface(&self, visitor: &Visitor) -> Result<Interface, PageFailure> {
        if self.interface.is_empty() {
            return Err(PageFailure::invalid("The address names no interface."));
        }
        require_role(visitor, Role::Operator, &self.interface)?;
        let interface = visitor.admin().get_interface(&self.interface).await?;
        require_instance(&self.instance, &interface)?;
        Ok(interface)
    }

    /// Returns the state of the destination that the target names, or `None` if the target names no destination. Fails
    /// if `interface` has no such destination.
    pub(super) fn destination_in<'a>(
        &self,
        interface: &'a Interface,
    ) -> Result<Option<&'a DestinationState>, PageFailure> {
        let mut all = interface.destinations.iter();
        match all.find(|state| state.name == self.destination) {
            None if !self.destination.is_empty() => Err(PageFailure::not_found(format!(
                "Interface {} has no destination {}.",
                self.interface, self.destination
            ))),
            found => Ok(found),
        }
    }
}

impl ActionSubject {
    pub(super) async fn find(visitor: &Visitor, target: &Target) -> Result<Self, PageFailure> {
        let admin = admin_without_contents(visitor);
        let interface = target.read_interface(visitor).await?;
        let destination = target.destination_in(&interface)?;
        let head = destination.map_or(interface.watermark, |state| state.checkpoint) + 1;
        let sequence = target.sequence.unwrap_or(head);
        let subject = |destination: &str, state| Self {
            interface: interface.name.clone(),
            instance: instance::of(&interface),
            sequence,
            destination: destination.to_owned(),
            state,
        };
        if target.delivered && destination.is_some() && sequence < head {
            return Ok(subject(&target.destination, SubjectState::Delivered));
        }
        let mut dead_letters = dead_letters_of(&admin, &interface.name, sequence).await?;
        if dead_letters.len() > 1 || destination.is_some() {
            dead_letters.retain(|dead_letter| dead_letter.destination == target.destination);
        }
        if let Some(dead_letter) = dead_letters.pop() {
            let destination = dead_letter.destination.clone();
            let state = match key_hold(&admin, &interface, &dead_letter, target.generation).await? {
                Some(hold) => SubjectState::Key(hold),
                None => SubjectState::DeadLetter(dead_letter),
            };
            return Ok(subject(&destination, state));
        }
        if let Some(destination) = destination
            && sequence == head
            && head <= interface.watermark
        {
            let state = SubjectState::Head(destination.clone(), interface.watermark - head);
            return Ok(subject(&destination.name, state));
        }
        if destination.is_none()
            && (interface.watermark + 1..=interface.last_sequence).contains(&sequence)
        {
            let message = admin.get_message(&interface.name, MessageSelector::Sequence(sequence));
            return Ok(subject("", SubjectState::Unreleased(message.await?)));
        }
        Err(nothing_to_do(match target.sequence {
            Some(_) => format!(
                "{} #{sequence} does not wait for this decision. Someone may have decided already.",
                interface.name
            ),
            None => format!("No message is waiting in {}.", interface.name),
        }))
    }

    /// Returns a human-readable name for the message, such as "rad #17 for lab" (interface, sequence, destination).
    pub(super) fn name(&self) -> String {
        match self.destination.as_str() {
            "" => format!("{} #{}", self.interface, self.sequence),
            destination => format!("{} #{} for {destination}", self.interface, self.sequence),
        }
    }

    /// Returns the turn that a decision about the message is conditional on, or 0 for no condition.
    pub(super) fn turn(&self) -> u32 {
        match &self.state {
            SubjectState::Key(_) | SubjectState::Delivered => 0,
            SubjectState::DeadLetter(dead_letter) => dead_letter.turn,
            // Do not check the turn while the delivery is being retried. Each automatic retry raises the turn, which
            // would make the preview stale within seconds.
            SubjectState::Head(destination, _)
                if !destination.held && !destination.tries.is_empty() =>
            {
                0
            }
            SubjectState::Head(destination, _) => destination.turn,
            SubjectState::Unreleased(message) => message.turn,
        }
    }

    /// Returns true if the message failed in a stage and is not released yet, so that a retry keeps its sequence.
    pub(super) fn has_failed_in_place(&self) -> bool {
        match &self.state {
            SubjectState::DeadLetter(dead_letter) => dead_letter.turn != 0,
            SubjectState::Unreleased(message) => message.status() == MessageStatus::Failed,
            SubjectState::Key(_) | SubjectState::Head(..) | SubjectState::Delivered => false,
        }
    }

    /// Returns the URL that prepares `action` for this message.
    pub(super) fn link(&self, action: &str) -> String {
        let generation = match &self.state {
            SubjectState::Key(hold) => hold.generation.to_string(),
            _ => String::new(),
        };
        let sequence = self.sequence.to_string();
        let parameters = [
            ("interface", self.interface.as_str()),
            ("sequence", &sequence),
            ("destination", &self.destination),
            ("generation", &generation),
            (
                "delivered",
                if matches!(self.state, SubjectState::Delivered) {
                    "true"
                } else {
                    ""
                },
            ),
            ("instance", &self.instance),
        ];
        link(&format!("/actions/{action}"), &parameters)
    }

    /// Returns the CLI command for a decision about this message. `resolve` is the subcommand to use with
    /// `ordo resolve`, and `dlq` is the subcommand to use with `ordo dlq`, if there is one.
    ///
    /// Returns an empty string if the command would be `ordo resolve` and the interface name begins with `-`, because
    /// that name would be parsed as an option.
    pub(super) fn command(&self, resolve: &str, dlq: Option<&str>) -> String {
        let interface = &self.interface;
        let sequence = self.sequence;
        let mut options = option("destination", &self.destination);
        if self.turn() != 0 {
            options += &format!(" --turn {}", self.turn());
        }
        let instance = instance::option(&self.instance);
        options += &instance;
        match (&self.state, dlq) {
            (SubjectState::DeadLetter(_), Some(dlq)) => about(
                &format!("dlq {dlq}"),
                interface,
                &format!(" {sequence}"),
                &options,
            ),
            (SubjectState::Delivered, _) => about(
                "resend --payload FILE --repeat-later",
                interface,
                &format!(" {sequence}"),
                &options,
            ),
            _ if interface.starts_with('-') => String::new(),
            (SubjectState::Key(hold), _) => {
                let generation = hold.generation;
                format!("ordo resolve {interface} {resolve} --generation {generation}{instance}")
            }
            _ => format!("ordo resolve {interface} {sequence} {resolve}{options}"),
        }
    }

    /// Builds the common part of the preview for an action on this message: the title and the message's current state.
    pub(super) fn preview(&self, verb: &str) -> Preview {
        let mut facts = vec![("Destination", self.destination.clone())];
        match &self.state {
            SubjectState::Key(hold) => facts.extend([
                ("Key held since", time(hold.since_ms)),
                ("Reason", hold.reason.clone()),
                ("Parked behind it", number(hold.behind)),
                ("Generation", hold.generation.to_string()),
            ]),
            SubjectState::DeadLetter(dead_letter) => {
                let cause = word(dead_letter.cause().as_str_name(), "DEAD_LETTER_CAUSE_");
                facts.extend([
                    ("Stage", dead_letter.stage.clone()),
                    ("Failed", time(dead_letter.failed_at_ms)),
                    ("Cause", cause.replace('_', " ")),
                    ("Reason", dead_letter.reason.clone()),
                ]);
            }
            SubjectState::Head(destination, behind) => facts.extend([
                ("Reason", destination.reason.clone()),
                ("Waiting behind it", number(*behind)),
            ]),
            SubjectState::Delivered => facts.push(("State", "sent".to_owned())),
            SubjectState::Unreleased(message) => {
                let message = ordo_operations::Message::from(message.clone());
                facts.push(("State", message.status_text()));
            }
        }
        if self.turn() != 0 {
            facts.push(("Turn", self.turn().to_string()));
        }
        facts.retain(|(_, value)| !value.is_empty());
        let warning = match &self.state {
            SubjectState::Head(destination, _) => {
                operator_holds::remaining_hold_warning(destination)
            }
            _ => None,
        };
        Preview {
            title: format!("{verb} {}", self.name()),
            verb: verb.to_owned(),
            interface: self.interface.clone(),
            instance: self.instance.clone(),
            sequence: self.sequence,
            facts,
            warnings: warning.into_iter().collect(),
            back: message_link(&self.interface, self.sequence),
            ..Preview::default()
        }
    }
}

/// Finds the key hold that this dead letter's failure caused, if there is one.
async fn key_hold(
    admin: &Admin,
    interface: &Interface,
    dead_letter: &DeadLetter,
    generation: Option<u64>,
) -> Result<Option<Held>, CallError> {
    let mut destinations = interface.destinations.iter();
    let destination = destinations.find(|state| state.name == dead_letter.destination);
    let held_keys = destination.map_or(interface.held_keys, |state| state.held_keys);
    if held_keys == 0 || dead_letter.parked || dead_letter.turn != 0 {
        return Ok(None);
    }
    // When contents are withheld, the nodes list an interface's key holds in order of generation, so the generation
    // serves as the cursor.
    let mut request = ListHeldRequest {
        prefix: interface.name.clone(),
        after: interface.name.clone(),
        after_generation: generation.unwrap_or(0).saturating_sub(1),
        limit: if generation.is_some() { 1 } else { 1_000 },
        ..ListHeldRequest::default()
    };
    for _ in 0..HOLD_PAGES_MAX {
        let mut page = admin.list_held(request.clone()).await?;
        let listed = page.held.len();
        page.held
            .retain(|hold| hold.interface == interface.name && is_key_hold(hold));
        let is_last = !page.more || page.held.len() < listed;
        request.after_generation = page.held.last().map_or(0, |hold| hold.generation);
        let is_its = |hold: &Held| {
            hold.sequence == dead_letter.sequence && hold.destination == dead_letter.destination
        };
        let found = page.held.into_iter().find(is_its);
        if found.is_some() || is_last {
            return Ok(found);
        }
        request.limit = 1_000;
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_preview_and_its_command_name_the_turn_or_the_generation_that_was_read() {
        let subject = |destination: &str, state| ActionSubject {
            interface: "rad".to_owned(),
            instance: String::new(),
            sequence: 17,
            destination: destination.to_owned(),
            state,
        };
        let dead_letter = |turn| {
            SubjectState::DeadLetter(DeadLetter {
                turn,
                ..DeadLetter::default()
            })
        };
        let head = DestinationState {
            turn: 9,
            ..DestinationState::default()
        };
        let hold = Held {
            generation: 3,
            ..Held::default()
        };
        let cases = [
            (
                subject("", dead_letter(4)),
                "ordo dlq redrive rad 17 --turn 4",
                ("Turn", "4"),
            ),
            (
                subject("lab", SubjectState::Head(head, 2)),
                "ordo resolve rad 17 retry --destination lab --turn 9",
                ("Turn", "9"),
            ),
            (
                subject("lab", SubjectState::Key(hold)),
                "ordo resolve rad retry --generation 3",
                ("Generation", "3"),
            ),
        ];
        for (subject, command, (label, value)) in cases {
            assert_eq!(subject.command("retry", Some("redrive")), command);
            assert!(
                subject
                    .preview("Retry")
                    .facts
                    .contains(&(label, value.to_owned()))
            );
        }
        let released = subject("", dead_letter(0));
        assert!(!released.has_failed_in_place());
        assert_eq!(
            released.command("retry", Some("redrive")),
            "ordo dlq redrive rad 17"
        );
        let mut odd = subject("", dead_letter(4));
        odd.interface = "--all".to_owned();
        assert_eq!(
            odd.command("retry", Some("redrive")),
            "ordo dlq redrive --turn 4 -- --all 17"
        );
        assert_eq!(odd.command("skip", None), "");
    }
}
