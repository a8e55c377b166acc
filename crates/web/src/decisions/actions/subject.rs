//! The message that an action is about, and the state in which it was found.

use ordo_client::proto::{
    DeadLetter, DestinationState, Held, Interface, ListHeldRequest, Message, MessageStatus, Role,
};
use ordo_client::{Admin, CallError, MessageSelector};
use ordo_model::command::{about, option};
use ordo_model::{instance, is_of_key, time, word};
use serde::{Deserialize, Serialize};

use super::{Preview, nothing_to_do, operator_holds, require_instance};
use crate::console::{Failure, link, number};
use crate::decisions::{dead_letters_of, masked, message_link, require};
use crate::session::Visitor;

/// Pages of 1,000 holds that are searched for a message whose address names no generation.
const HOLD_PAGES_MAX: usize = 10;

/// What an address names.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(super) struct Target {
    pub(super) interface: String,
    /// The instance that the linking page has shown; empty for any.
    pub(super) instance: String,
    /// Absent for the head of the interface or of the destination.
    pub(super) sequence: Option<u64>,
    pub(super) destination: String,
    /// That of the message's key hold, if it is known.
    pub(super) generation: Option<u64>,
    /// For the end of an operator hold: the destination's turn that the linking page has shown.
    pub(super) turn: Option<u32>,
    /// For the end of an operator hold: its reason.
    pub(super) hold: String,
    /// An edit is of a message that its destination has received.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) delivered: bool,
    /// For a dismissal: it is about the rejections that match no message.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) unmatched: bool,
}

/// A message as it was when an action was prepared.
#[derive(Clone, Debug)]
pub(super) struct Subject {
    pub(super) interface: String,
    pub(super) instance: String,
    pub(super) sequence: u64,
    /// Empty for a failure in a stage.
    pub(super) destination: String,
    pub(super) state: State,
}

/// What a message waits for, which determines the call that decides about it.
#[derive(Clone, Debug)]
pub(super) enum State {
    /// It failed and holds its key.
    Key(Held),
    /// Any other dead letter.
    DeadLetter(DeadLetter),
    /// The next message of a destination. The number is that of the released messages behind it.
    Head(DestinationState, u64),
    /// Not released, and without a dead letter.
    Unreleased(Message),
    /// Its destination has received it.
    Delivered,
}

impl Target {
    /// Reads the interface, for a visitor who may change it.
    pub(super) async fn read_interface(&self, visitor: &Visitor) -> Result<Interface, Failure> {
        if self.interface.is_empty() {
            return Err(Failure::invalid("The address names no interface."));
        }
        require(visitor, Role::Operator, &self.interface)?;
        let interface = visitor.admin().get_interface(&self.interface).await?;
        require_instance(&self.instance, &interface)?;
        Ok(interface)
    }

    /// The destination that it names; `None` if it names none.
    pub(super) fn destination_in<'a>(
        &self,
        interface: &'a Interface,
    ) -> Result<Option<&'a DestinationState>, Failure> {
        let mut all = interface.destinations.iter();
        match all.find(|state| state.name == self.destination) {
            None if !self.destination.is_empty() => Err(Failure::not_found(format!(
                "Interface {} has no destination {}.",
                self.interface, self.destination
            ))),
            found => Ok(found),
        }
    }
}

impl Subject {
    pub(super) async fn find(visitor: &Visitor, target: &Target) -> Result<Self, Failure> {
        let admin = masked(visitor);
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
            return Ok(subject(&target.destination, State::Delivered));
        }
        let mut dead_letters = dead_letters_of(&admin, &interface.name, sequence).await?;
        if dead_letters.len() > 1 || destination.is_some() {
            dead_letters.retain(|dead_letter| dead_letter.destination == target.destination);
        }
        if let Some(dead_letter) = dead_letters.pop() {
            let destination = dead_letter.destination.clone();
            let state = match key_hold(&admin, &interface, &dead_letter, target.generation).await? {
                Some(hold) => State::Key(hold),
                None => State::DeadLetter(dead_letter),
            };
            return Ok(subject(&destination, state));
        }
        if let Some(destination) = destination
            && sequence == head
            && head <= interface.watermark
        {
            let state = State::Head(destination.clone(), interface.watermark - head);
            return Ok(subject(&destination.name, state));
        }
        if destination.is_none()
            && (interface.watermark + 1..=interface.last_sequence).contains(&sequence)
        {
            let message = admin.get_message(&interface.name, MessageSelector::Sequence(sequence));
            return Ok(subject("", State::Unreleased(message.await?)));
        }
        Err(nothing_to_do(match target.sequence {
            Some(_) => format!(
                "{} #{sequence} does not wait for this decision. Someone may have decided already.",
                interface.name
            ),
            None => format!("No message is waiting in {}.", interface.name),
        }))
    }

    /// The message, as in "rad #17 for lab".
    pub(super) fn name(&self) -> String {
        match self.destination.as_str() {
            "" => format!("{} #{}", self.interface, self.sequence),
            destination => format!("{} #{} for {destination}", self.interface, self.sequence),
        }
    }

    /// The turn that a decision names; 0 if it names none.
    pub(super) fn turn(&self) -> u32 {
        match &self.state {
            State::Key(_) | State::Delivered => 0,
            State::DeadLetter(dead_letter) => dead_letter.turn,
            // Each automatic retry raises the turn, which would make the preview stale within seconds.
            State::Head(destination, _) if !destination.held && !destination.tries.is_empty() => 0,
            State::Head(destination, _) => destination.turn,
            State::Unreleased(message) => message.turn,
        }
    }

    /// Returns true if it failed in a stage and is not released yet.
    pub(super) fn has_failed_in_place(&self) -> bool {
        match &self.state {
            State::DeadLetter(dead_letter) => dead_letter.turn != 0,
            State::Unreleased(message) => message.status() == MessageStatus::Failed,
            State::Key(_) | State::Head(..) | State::Delivered => false,
        }
    }

    /// The address of an action on it.
    pub(super) fn link(&self, action: &str) -> String {
        let generation = match &self.state {
            State::Key(hold) => hold.generation.to_string(),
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
                if matches!(self.state, State::Delivered) {
                    "true"
                } else {
                    ""
                },
            ),
            ("instance", &self.instance),
        ];
        link(&format!("/actions/{action}"), &parameters)
    }

    /// The command for a decision: `resolve` is that of `ordo resolve`, and `dlq` that of `ordo dlq`, if it has one.
    /// Empty if there is none: `ordo resolve` cannot take a name that looks like an option.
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
            (State::DeadLetter(_), Some(dlq)) => about(
                &format!("dlq {dlq}"),
                interface,
                &format!(" {sequence}"),
                &options,
            ),
            (State::Delivered, _) => about(
                "resend --payload FILE --repeat-later",
                interface,
                &format!(" {sequence}"),
                &options,
            ),
            _ if interface.starts_with('-') => String::new(),
            (State::Key(hold), _) => {
                let generation = hold.generation;
                format!("ordo resolve {interface} {resolve} --generation {generation}{instance}")
            }
            _ => format!("ordo resolve {interface} {sequence} {resolve}{options}"),
        }
    }

    /// Begins the preview of an action on it.
    pub(super) fn preview(&self, verb: &str) -> Preview {
        let mut facts = vec![("Destination", self.destination.clone())];
        match &self.state {
            State::Key(hold) => facts.extend([
                ("Key held since", time(hold.since_ms)),
                ("Reason", hold.reason.clone()),
                ("Parked behind it", number(hold.behind)),
                ("Generation", hold.generation.to_string()),
            ]),
            State::DeadLetter(dead_letter) => {
                let cause = word(dead_letter.cause().as_str_name(), "DEAD_LETTER_CAUSE_");
                facts.extend([
                    ("Stage", dead_letter.stage.clone()),
                    ("Failed", time(dead_letter.failed_at_ms)),
                    ("Cause", cause.replace('_', " ")),
                    ("Reason", dead_letter.reason.clone()),
                ]);
            }
            State::Head(destination, behind) => facts.extend([
                ("Reason", destination.reason.clone()),
                ("Waiting behind it", number(*behind)),
            ]),
            State::Delivered => facts.push(("State", "sent".to_owned())),
            State::Unreleased(message) => {
                let message = ordo_model::Message::from(message.clone());
                facts.push(("State", message.standing()));
            }
        }
        if self.turn() != 0 {
            facts.push(("Turn", self.turn().to_string()));
        }
        facts.retain(|(_, value)| !value.is_empty());
        let warning = match &self.state {
            State::Head(destination, _) => operator_holds::remains(destination),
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

/// Finds the hold of a key whose failed message this dead letter is.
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
    // Without contents, an interface's keys are listed in order of their generations.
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
            .retain(|hold| hold.interface == interface.name && is_of_key(hold));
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
        let subject = |destination: &str, state| Subject {
            interface: "rad".to_owned(),
            instance: String::new(),
            sequence: 17,
            destination: destination.to_owned(),
            state,
        };
        let dead_letter = |turn| {
            State::DeadLetter(DeadLetter {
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
                subject("lab", State::Head(head, 2)),
                "ordo resolve rad 17 retry --destination lab --turn 9",
                ("Turn", "9"),
            ),
            (
                subject("lab", State::Key(hold)),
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
