//! A message as a row of a list, with header columns and the message's outcome.

use std::collections::BTreeMap;

use ordo_client::proto::{self, MessageEventKind, MessageStatus};
use ordo_format::values::key_text;
use serde::Serialize;
use utoipa::ToSchema;

use crate::delivery_result::{DeliveryResult, ReceiverAnswer, decider};
use crate::final_rejection::FinalRejection;
use crate::outcome::{Outcome, REJECTED, is_edited_for, made_at_ms};
use crate::{headers, uuid, word};

/// A kept header, as a column.
#[derive(Clone, Debug, Serialize, ToSchema)]
#[schema(as = MessageColumn)]
pub struct Column {
    /// Name of the header.
    pub header: String,
    /// The column's heading: `Control id`, `Message type`, `Patient`, or else the header's name.
    pub title: String,
}

impl Column {
    /// Creates the column for a message header, with a friendly title for well-known HL7 fields.
    pub fn new(header: String) -> Self {
        let title = match header.as_str() {
            "MSH-10" => "Control id",
            "MSH-9" => "Message type",
            "PID-3" | "PID-3.1" => "Patient",
            name => name,
        };
        Self {
            title: title.to_owned(),
            header,
        }
    }
}

/// A message in a list.
#[derive(Debug, Serialize, ToSchema)]
pub struct ListedMessage {
    /// Name of the interface.
    pub interface: String,
    /// The interface's id with the cluster's incarnation.
    pub instance: String,
    /// The message's position in its interface.
    pub sequence: u64,
    /// The message's id, as a UUID.
    pub message_id: String,
    /// When it was accepted, in milliseconds since 1970. A copy from before feature level 5 has the time of its original.
    pub accepted_at_ms: u64,
    /// When a copy was made; 0 for other messages.
    pub made_at_ms: u64,
    /// The sequence under which the message was first accepted. All its copies, such as redrives and resends, have the
    /// same origin.
    pub origin: u64,
    /// True if this is a copy that takes the contents of `copy_of`, as they were ingested, through the stages again.
    pub is_reprocessed: bool,
    /// If this message is a redrive or a resend, the sequence that it was made from; otherwise 0.
    pub copy_of: u64,
    /// The status of this sequence, without regard to its copies.
    pub status: String,
    /// The overall outcome of the message, including its redrives, resends and corrections.
    pub outcome: Outcome,
    /// The message's `outcome` in one word, or for a copy the outcome of that copy: `delivered`, `failed`, `filtered`,
    /// `cancelled`, `parked`, `waiting`, `partly_delivered`, `continued`, `skipped`, or `rejected` (finally, or by a
    /// receiver after it had counted as delivered).
    pub state: String,
    /// Human-readable details of `state`, such as `in validate: no PID segment`; may be empty.
    pub detail: String,
    /// A human-readable summary of `state` and `detail`.
    pub standing: String,
    /// The result of this sequence for each destination, without regard to its copies.
    pub results: Vec<DeliveryResult>,
    /// The destinations that get their own version of the message, because an operator has edited it only for them.
    pub edited_for: Vec<String>,
    /// A receiver's last reply; null if nothing was sent or tried. Of several destinations, one that has not accepted
    /// the message is preferred. If a receiver has accepted only a copy, this is the reply to that copy.
    pub answer: Option<ReceiverAnswer>,
    /// Size of the payload.
    pub payload_bytes: u64,
    /// The message's key; empty if it has none, or if it is withheld.
    pub key: String,
    /// The values of the kept headers, by name.
    pub headers: BTreeMap<String, String>,
    /// True if the key and the headers are empty because the caller may not see them.
    pub withheld: bool,
}

impl ListedMessage {
    /// Converts a message to a row. If `destination` is not empty, only the replies of that destination's receiver are
    /// considered.
    pub fn new(wire: proto::Message, withheld: bool, destination: &str) -> Self {
        let outcome = Outcome::of(&wire);
        let status = word(wire.status().as_str_name(), "MESSAGE_STATUS_");
        let copy_of = wire.redrive_of.max(wire.resend_of);
        // If the outcomes belong to an earlier version of the message, show this copy's own status: delivery of the
        // earlier version does not mean that the resend has arrived.
        let is_earlier = |outcome: &proto::MessageOutcome| outcome.sequence < wire.sequence;
        let (word, text) = if outcome.continued_as == 0 && wire.outcomes.iter().any(is_earlier) {
            (status.as_str(), "")
        } else {
            (outcome.status.as_str(), outcome.text.as_str())
        };
        let results: Vec<_> = wire.results.iter().map(DeliveryResult::from).collect();
        let mut wanted = results
            .iter()
            .filter(|result| destination.is_empty() || result.destination == destination);
        let ((state, cause), text) = match wanted.find(|result| result.is_rejected_late()) {
            Some(late) => {
                let cause = format!("by {} after its delivery", late.destination);
                ((REJECTED.to_owned(), cause), "")
            }
            None if word == REJECTED => {
                let causes: Vec<_> = FinalRejection::all(&wire)
                    .iter()
                    .map(FinalRejection::text)
                    .collect();
                ((REJECTED.to_owned(), causes.join("; ")), "")
            }
            None => (state(&wire, word), text),
        };
        let names = wire
            .outcomes
            .iter()
            .map(|outcome| outcome.destination.clone());
        let edited_for: Vec<_> = names.filter(|name| is_edited_for(&wire, name)).collect();
        let remarks = remarks(&wire, copy_of, &edited_for);
        let detail = if text.is_empty() { &cause } else { text };
        let detail = format!("{detail}{remarks}").trim_start().to_owned();
        let standing = if text.is_empty() {
            format!("{state} {detail}").trim_end().to_owned()
        } else {
            detail.clone()
        };
        let mut latest = results.clone();
        for result in &mut latest {
            if let Some(copy) = outcome.delivered_as(&result.destination, wire.sequence) {
                result.answer = Some(ReceiverAnswer::accepted_as(copy));
            }
        }
        Self {
            answer: ReceiverAnswer::most_significant(&latest, destination),
            made_at_ms: made_at_ms(&wire),
            origin: wire.origin,
            is_reprocessed: wire.is_reprocessed,
            results,
            edited_for,
            withheld: withheld && wire.key.is_empty() && wire.headers.is_empty(),
            accepted_at_ms: wire.events.first().map_or(0, |event| event.at_ms),
            message_id: uuid(&wire.message_id),
            key: key_text(&wire.key),
            headers: headers(&wire.headers),
            interface: wire.interface,
            instance: wire.instance,
            sequence: wire.sequence,
            payload_bytes: wire.payload_bytes,
            copy_of,
            status,
            outcome,
            state,
            detail,
            standing,
        }
    }

    /// Returns the time to show in the list: the creation time for a copy, and otherwise the acceptance time.
    pub const fn listed_at_ms(&self) -> u64 {
        match self.made_at_ms {
            0 => self.accepted_at_ms,
            made_at_ms => made_at_ms,
        }
    }

    /// Returns the names of the destinations that the message is meant for. If it was moved or redriven before a stage
    /// routed it, those are the destinations of its copy.
    pub fn destinations(&self) -> String {
        let outcomes = &self.outcome.destinations;
        let is_routed_to =
            |name: &&str| outcomes.is_empty() || outcomes.iter().any(|it| it.destination == *name);
        let names = self
            .results
            .iter()
            .map(|result| result.destination.as_str())
            .filter(is_routed_to);
        names.collect::<Vec<_>>().join(", ")
    }

    /// Returns the message's value for a header column, or an empty string if it has none.
    pub fn value(&self, column: &Column) -> &str {
        self.headers.get(&column.header).map_or("", String::as_str)
    }
}

/// Returns `(state, detail)`: the message's outcome in the vocabulary of the outcome filter, and where or why that
/// happened. A node reports both failed and filtered messages as `skipped`, so the events are used to tell them apart.
fn state(message: &proto::Message, status: &str) -> (String, String) {
    use MessageEventKind::{
        Completed, DeliveryRejected, Expired, Filtered, Lost, Rejected, Retried, TimedOut,
    };
    let cause = |event: &proto::MessageEvent| {
        let in_stage = || match event.reason.as_str() {
            "" => format!("in {}", event.place),
            reason => format!("in {}: {reason}", event.place),
        };
        match event.kind() {
            Filtered => Some(("filtered", in_stage())),
            Rejected | Retried | Lost | TimedOut | Expired => Some(("failed", in_stage())),
            DeliveryRejected => {
                let result = message
                    .results
                    .iter()
                    .find(|result| result.destination == event.place);
                let by = result
                    .and_then(decider)
                    .map(|by| format!(", decided by {by}"));
                Some((
                    "failed",
                    format!("at {}{}", event.place, by.unwrap_or_default()),
                ))
            }
            Completed => Some((status, String::new())),
            _ => None,
        }
    };
    let (state, detail) = match status {
        "pending" | "ready" if message.stage.is_empty() => ("waiting", String::new()),
        "pending" | "ready" => ("waiting", format!("in {}", message.stage)),
        "skipped" | "failed" | "filtered" => {
            let cause = message.events.iter().rev().find_map(cause);
            cause.unwrap_or((status, String::new()))
        }
        _ => (status, String::new()),
    };
    (state.to_owned(), detail)
}

/// Returns parenthesized remarks, each preceded by a space, on whether the message is a copy, whether it was edited,
/// and the results of any resends.
fn remarks(message: &proto::Message, copy_of: u64, edited_for: &[String]) -> String {
    let mut text = match copy_of {
        0 => String::new(),
        _ if message.is_reprocessed => format!(" (reprocessed from #{copy_of})"),
        _ => format!(" (copy of #{copy_of})"),
    };
    for name in edited_for {
        text += &format!(" (edited for {name})");
    }
    // Mark edited messages, because a payload edit leaves the headers unchanged and so does not show in the columns.
    let has_edit = (message.events.iter()).any(|event| event.kind() == MessageEventKind::Edited);
    if edited_for.is_empty() && (message.edits > 0 && !message.is_reprocessed || has_edit) {
        text += " (edited)";
    }
    for resend in &message.resends {
        let result = match resend.status() {
            MessageStatus::Delivered => "delivered",
            MessageStatus::Pending | MessageStatus::Ready => "waiting",
            _ => "not delivered",
        };
        let name = &resend.destination;
        let sequence = resend.sequence;
        text += &format!(" (resent to {name} as #{sequence}: {result})");
    }
    text
}
