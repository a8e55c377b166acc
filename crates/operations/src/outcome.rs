//! The overall outcome of a message, taking its copies into account.

use ordo_client::proto::{self, MessageEventKind, MessageStatus};
use serde::Serialize;
use utoipa::ToSchema;

use crate::final_rejection::FinalRejection;
use crate::word;

/// Maximum number of destinations that are named for one status. Beyond that, only their count is shown.
const NAMED_MAX: usize = 3;

/// The status of a message whose rejection is final.
pub const REJECTED: &str = "rejected";

/// What has become of a message, including its redrives, resends and corrections.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = MessageOutcome)]
pub struct Outcome {
    /// The overall status: `delivered` if every destination has the message, and `partly_delivered` if only some have
    /// it. `rejected` if it remains finally rejected for every destination. `continued` if a copy was made whose
    /// outcome is unknown. Otherwise a value of a message's `status`.
    pub status: String,
    /// A human-readable description of the outcome; empty if it would add nothing to the message's own `status`.
    pub text: String,
    /// The outcome for each destination that the message is meant for.
    pub destinations: Vec<DestinationOutcome>,
    /// For each destination that has accepted the message, the newest later copy for it, with that copy's own status.
    pub resends: Vec<DestinationOutcome>,
    /// The newest copy that was made directly from this sequence; 0 for none.
    pub continued_as: u64,
}

/// What has become of a message for one destination.
#[derive(Debug, Serialize, ToSchema)]
pub struct DestinationOutcome {
    /// Name of the destination.
    pub destination: String,
    /// `delivered` if the destination has accepted the message or any copy. Otherwise the status of the newest copy, or
    /// `rejected` if the newest copy is the requested sequence itself and is finally rejected.
    pub status: String,
    /// The sequence of the message or copy that `status` describes.
    pub sequence: u64,
    /// True if the message at `sequence` is a correction, which has another payload.
    pub corrected: bool,
}

impl Outcome {
    /// Derives the overall outcome from a node's description of a message.
    pub fn of(message: &proto::Message) -> Self {
        let rejections = FinalRejection::all(message);
        let of = |outcome: &proto::MessageOutcome| DestinationOutcome {
            destination: outcome.destination.clone(),
            status: outcome_word(message, &rejections, outcome),
            sequence: outcome.sequence,
            corrected: outcome.corrected,
        };
        let continued_as = continued_as(message);
        let (status, text) = summary(message, &rejections, continued_as);
        Self {
            status,
            text,
            destinations: message.outcomes.iter().map(of).collect(),
            resends: message.resends.iter().map(of).collect(),
            continued_as,
        }
    }

    /// Returns the later copy that `destination` has accepted in place of `sequence`.
    pub fn delivered_as(&self, destination: &str, sequence: u64) -> Option<u64> {
        let there = self
            .destinations
            .iter()
            .find(|it| it.destination == destination)?;
        (there.status == "delivered" && there.sequence > sequence).then_some(there.sequence)
    }
}

fn status_word(status: MessageStatus) -> String {
    word(status.as_str_name(), "MESSAGE_STATUS_")
}

fn outcome_word(
    message: &proto::Message,
    rejections: &[FinalRejection],
    outcome: &proto::MessageOutcome,
) -> String {
    let is_rejected = outcome.sequence == message.sequence
        && rejections
            .iter()
            .any(|rejection| rejection.concerns(&outcome.destination));
    if is_rejected {
        REJECTED.to_owned()
    } else {
        status_word(outcome.status())
    }
}

/// For a redrive, resend, reprocess or correction event, returns the other sequence involved: the copy that was made,
/// or the source of this message.
pub fn related_sequence(event: &proto::MessageEvent) -> Option<u64> {
    use MessageEventKind::{Corrected, Redriven, Reprocessed, Resent};
    let related =
        ordo_core::related_sequence(ordo_core::Sequence(event.related_sequence), &event.reason)?;
    matches!(event.kind(), Redriven | Resent | Reprocessed | Corrected).then_some(related.0)
}

fn continued_as(message: &proto::Message) -> u64 {
    let copies = message.events.iter().filter_map(related_sequence);
    copies
        .filter(|copy| *copy > message.sequence)
        .max()
        .unwrap_or(0)
}

fn summary(
    message: &proto::Message,
    rejections: &[FinalRejection],
    continued_as: u64,
) -> (String, String) {
    use MessageStatus::{Cancelled, Delivered, Failed, Filtered, Parked, Pending, Ready, Skipped};
    let own = message.status();
    let outcomes = &message.outcomes;
    let is_delivered = |outcome: &proto::MessageOutcome| outcome.status() == Delivered;
    let is_unknown = if outcomes.is_empty() {
        own != Delivered
    } else {
        message.outcomes_incomplete && !outcomes.iter().all(is_delivered)
    };
    if is_unknown && continued_as > 0 {
        let text = format!("continued as #{continued_as}; see there for the outcome");
        return ("continued".to_owned(), text);
    }
    let is_rejected = |outcome| outcome_word(message, rejections, outcome) == REJECTED;
    if !rejections.is_empty() && outcomes.iter().all(is_rejected) {
        let places: Vec<_> = rejections.iter().map(FinalRejection::place).collect();
        return (
            REJECTED.to_owned(),
            format!("{REJECTED} {}", places.join(", ")),
        );
    }
    let is_own = |outcome: &proto::MessageOutcome| {
        (outcome.sequence, outcome.status()) == (message.sequence, own)
    };
    if rejections.is_empty() && outcomes.iter().all(is_own) {
        return (status_word(own), String::new());
    }
    let is_edit = |event: &proto::MessageEvent| event.kind() == MessageEventKind::Edited;
    let is_new_version = message.is_reprocessed || message.events.iter().any(is_edit);
    let is_earlier = |outcome: &proto::MessageOutcome| {
        is_delivered(outcome) && outcome.sequence < message.sequence
    };
    if is_new_version && own != Delivered && continued_as == 0 && outcomes.iter().all(is_earlier) {
        let status = status_word(own);
        let text = format!(
            "{status}; an earlier version was {}",
            sentence(message, rejections)
        );
        return (status, text);
    }
    let has = |status: &MessageStatus| outcomes.iter().any(|outcome| outcome.status() == *status);
    let open = [Failed, Parked, Pending, Ready, Skipped, Cancelled, Filtered];
    let status = match (open.into_iter().find(has), has(&Delivered)) {
        (None, _) => status_word(Delivered),
        (Some(_), true) => "partly_delivered".to_owned(),
        (Some(status), false) => status_word(status),
    };
    let mut text = sentence(message, rejections);
    if own != Delivered
        && outcomes
            .iter()
            .any(|outcome| outcome.sequence < message.sequence)
    {
        text += &format!("; this copy is {}", status_word(own));
    }
    (status, text)
}

/// Formats the outcomes per destination as `delivered as #2`, or `delivered to lab; skipped for billing`.
fn sentence(message: &proto::Message, rejections: &[FinalRejection]) -> String {
    let word_of = |outcome| outcome_word(message, rejections, outcome);
    let mut parts: Vec<(&proto::MessageOutcome, Vec<&str>)> = Vec::new();
    for outcome in &message.outcomes {
        let same = (word_of(outcome), outcome.sequence);
        match parts
            .iter_mut()
            .find(|(other, _)| (word_of(*other), other.sequence) == same)
        {
            Some((_, names)) => names.push(&outcome.destination),
            None => parts.push((outcome, vec![outcome.destination.as_str()])),
        }
    }
    parts.sort_by_key(|(outcome, _)| {
        (
            outcome.status() != MessageStatus::Delivered,
            outcome.sequence,
        )
    });
    let texts = parts.iter().map(|(outcome, names)| {
        let mut text = word_of(*outcome);
        if parts.len() > 1 {
            text += match outcome.status() {
                MessageStatus::Delivered => " to ",
                _ if text == REJECTED && rejections[0].stage.is_empty() => " by ",
                _ => " for ",
            };
            text += &match names.len() {
                ..=NAMED_MAX => names.join(", "),
                count => format!("{count} destinations"),
            };
        }
        if outcome.sequence != message.sequence {
            let what = if outcome.corrected {
                "the correction "
            } else {
                ""
            };
            text += &format!(" as {what}#{}", outcome.sequence);
        }
        text
    });
    texts.collect::<Vec<_>>().join("; ")
}

/// Returns the time at which a copy was made, or 0 if the message is not a copy. For a copy from below feature
/// level 5, the time is available only from the message's events.
pub(crate) fn made_at_ms(message: &proto::Message) -> u64 {
    use MessageEventKind::{Redriven, Resent};
    let source = message.redrive_of.max(message.resend_of);
    if message.made_at_ms > 0 || source == 0 || source == message.sequence {
        return message.made_at_ms;
    }
    let reason = format!("from sequence {source}");
    let mut events = message.events.iter();
    let made =
        events.find(|event| matches!(event.kind(), Redriven | Resent) && event.reason == reason);
    made.map_or(0, |event| event.at_ms)
}

/// Returns true if an operator has edited a message for this destination alone.
pub fn is_edited_for(message: &proto::Message, destination: &str) -> bool {
    let mut events = message.events.iter();
    events.any(|event| event.kind() == MessageEventKind::Edited && event.place == destination)
}

#[cfg(test)]
mod tests {
    use super::*;
    use MessageStatus::{Delivered, Pending, Skipped};

    /// Sequence 5, which was redriven as 7.
    fn message(own: MessageStatus, outcomes: &[(&str, MessageStatus, u64)]) -> proto::Message {
        let outcomes = outcomes
            .iter()
            .map(|&(name, status, sequence)| proto::MessageOutcome {
                destination: name.to_owned(),
                status: status.into(),
                sequence,
                corrected: sequence == 9,
            });
        proto::Message {
            sequence: 5,
            status: own.into(),
            outcomes: outcomes.collect(),
            events: vec![proto::MessageEvent {
                kind: MessageEventKind::Redriven.into(),
                reason: "as sequence 7".to_owned(),
                ..Default::default()
            }],
            ..Default::default()
        }
    }

    fn described(message: &proto::Message) -> String {
        let outcome = Outcome::of(message);
        format!("{}: {}", outcome.status, outcome.text)
    }

    #[test]
    fn a_message_is_delivered_only_if_it_or_a_copy_has_reached_every_destination() {
        let check = |own, outcomes: &[(&str, MessageStatus, u64)], expected: &str| {
            assert_eq!(described(&message(own, outcomes)), expected);
        };
        check(Delivered, &[("a", Delivered, 5)], "delivered: ");
        check(
            Skipped,
            &[("a", Delivered, 7)],
            "delivered: delivered as #7",
        );
        check(
            Skipped,
            &[("a", Pending, 7), ("b", Pending, 7)],
            "pending: pending as #7",
        );
        check(
            Skipped,
            &[("a", Delivered, 9)],
            "delivered: delivered as the correction #9",
        );
        check(
            Skipped,
            &[("a", Delivered, 1)],
            "delivered: delivered as #1; this copy is skipped",
        );
        check(
            Delivered,
            &[("a", Skipped, 5), ("b", Delivered, 5)],
            "partly_delivered: delivered to b; skipped for a",
        );
    }

    #[test]
    fn a_reprocessed_copy_is_not_delivered_by_the_version_that_it_replaces() {
        let mut copy = message(Skipped, &[("a", Delivered, 1)]);
        copy.events.clear();
        copy.is_reprocessed = true;
        let expected = "skipped: skipped; an earlier version was delivered as #1";
        assert_eq!(described(&copy), expected);
    }

    #[test]
    fn an_outcome_that_the_node_could_not_tell_is_not_shown_as_skipped() {
        let continued = "continued: continued as #7; see there for the outcome";
        assert_eq!(described(&message(Skipped, &[])), continued);
        let mut many = message(Skipped, &[("a", Skipped, 8)]);
        many.outcomes_incomplete = true;
        assert_eq!(described(&many), continued);
    }
}
