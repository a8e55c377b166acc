//! A message as a row of a list: its columns, and what its receiver answered.

use std::collections::BTreeMap;

use ordo_client::proto::{self, MessageEventKind, MessageStatus};
use ordo_format::values::key_text;
use serde::Serialize;
use utoipa::ToSchema;

use crate::outcome::{Outcome, is_edited_for};
use crate::{headers, uuid, word};

/// A kept header, as a column.
#[derive(Clone, Debug, Serialize, ToSchema)]
#[schema(as = MessageColumn)]
pub struct Column {
    /// Name of the header.
    pub header: String,
    /// The heading for people: `Control id`, `Message type`, `Patient`, or else the header's name.
    pub title: String,
}

impl Column {
    /// The column of a header.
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
    /// When it was accepted, in milliseconds since 1970. A copy has the time of its original, but is listed where it was
    /// made.
    pub accepted_at_ms: u64,
    /// The sequence that it redrives or resends; 0 for none.
    pub copy_of: u64,
    /// Where this sequence stands.
    pub status: String,
    /// What has become of it in the end.
    pub outcome: Outcome,
    /// That outcome in one word, or for a copy its own: `delivered`, `failed`, `filtered`, `cancelled`, `parked`, `waiting`, `partly_delivered`,
    /// `continued` or `skipped`.
    pub state: String,
    /// What else there is to say, such as `in validate: no PID segment`; may be empty.
    pub detail: String,
    /// Says both for people.
    pub standing: String,
    /// What a receiver said last; null if none has answered.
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

/// The last answer of a receiver. Of several destinations, one that has not accepted the message comes first.
#[derive(Debug, Serialize, ToSchema)]
pub struct ReceiverAnswer {
    /// One of `accepted`, `noted` (it said more than that), `retry`, `rejected`, `unavailable` (it did not answer) and
    /// `waiting` (it has not answered yet, and another one has accepted).
    pub kind: String,
    /// Name of the destination; empty for `accepted`.
    pub destination: String,
    /// The code and text that were reported; empty for `accepted`.
    pub reason: String,
    /// Says it for people.
    pub text: String,
}

impl ListedMessage {
    /// Converts a message. With a `destination`, only that one's answers count.
    pub fn new(wire: proto::Message, withheld: bool, destination: &str) -> Self {
        let outcome = Outcome::of(&wire);
        let status = word(wire.status().as_str_name(), "MESSAGE_STATUS_");
        let copy_of = wire.redrive_of.max(wire.resend_of);
        // A resend has not arrived just because its original has.
        let is_earlier = |it: &proto::MessageOutcome| it.sequence < wire.sequence;
        let (word, text) = match outcome.continued_as == 0 && wire.outcomes.iter().any(is_earlier) {
            true => (status.as_str(), ""),
            false => (outcome.status.as_str(), outcome.text.as_str()),
        };
        let (state, cause) = state(&wire, word);
        let remarks = remarks(&wire, copy_of);
        let detail = if text.is_empty() { &cause } else { text };
        let detail = format!("{detail}{remarks}").trim_start().to_owned();
        let standing = match text.is_empty() {
            true => format!("{state} {detail}").trim_end().to_owned(),
            false => detail.clone(),
        };
        Self {
            answer: ReceiverAnswer::last(&wire, destination),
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

    /// Its value in a column; empty if it has none.
    pub fn value(&self, column: &Column) -> &str {
        self.headers.get(&column.header).map_or("", String::as_str)
    }
}

impl ReceiverAnswer {
    fn last(message: &proto::Message, only: &str) -> Option<Self> {
        // The newest answer of each destination, newest first.
        let mut newest: Vec<(&str, &proto::MessageEvent)> = Vec::new();
        for event in message.events.iter().rev() {
            let kind = match event.kind() {
                MessageEventKind::Noted => "noted",
                MessageEventKind::DeliveryRetried => "retry",
                MessageEventKind::DeliveryRejected | MessageEventKind::DeliveryHeld => "rejected",
                MessageEventKind::DeliveryUnavailable => "unavailable",
                _ => continue,
            };
            let is_wanted = only.is_empty() || event.place == only;
            if is_wanted && newest.iter().all(|(_, it)| it.place != event.place) {
                newest.push((kind, event));
            }
        }
        // A plain accept leaves no event, so the failed attempts before it are not the last answer.
        newest.retain(|(_, event)| match event.kind() {
            MessageEventKind::Noted | MessageEventKind::DeliveryRejected => true,
            _ => !is_accepted(message, &event.place),
        });
        let first = newest.into_iter().min_by_key(|(kind, _)| *kind == "noted");
        let mut outcomes = message.outcomes.iter();
        let waiting = outcomes.find(|it| it.status() == MessageStatus::Ready);
        if let Some(waiting) = waiting
            && only.is_empty()
            && first.is_none_or(|(kind, _)| kind == "noted")
            && is_accepted(message, "")
        {
            return Some(Self {
                kind: "waiting".to_owned(),
                destination: waiting.destination.clone(),
                reason: String::new(),
                text: format!("{} has not answered yet", waiting.destination),
            });
        }
        let Some((kind, event)) = first else {
            return is_accepted(message, only).then(|| Self {
                kind: "accepted".to_owned(),
                destination: String::new(),
                reason: String::new(),
                text: "accepted".to_owned(),
            });
        };
        let mut text = match kind {
            "noted" => event.place.clone(),
            "retry" => format!("{} asked for a retry", event.place),
            "rejected" => format!("{} rejected it", event.place),
            _ => format!("{} did not answer", event.place),
        };
        if !event.reason.is_empty() {
            text += &format!(": {}", event.reason);
        }
        Some(Self {
            kind: kind.to_owned(),
            destination: event.place.clone(),
            reason: event.reason.clone(),
            text,
        })
    }
}

/// The outcome in the words of the filter, and what else there is to say. A node calls a finished message `skipped`
/// whether it failed or was filtered.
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
            // Its reason is the receiver's answer.
            DeliveryRejected => Some(("failed", format!("at {}", event.place))),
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

/// Says after a space whether it is a copy, whether it was edited, and what became of its resends.
fn remarks(message: &proto::Message, copy_of: u64) -> String {
    let mut text = match copy_of {
        0 => String::new(),
        _ => format!(" (copy of #{copy_of})"),
    };
    let names = message.outcomes.iter().map(|it| &it.destination);
    let edited_for = Vec::from_iter(names.filter(|name| is_edited_for(message, name)));
    for name in &edited_for {
        text += &format!(" (edited for {name})");
    }
    // An edit of the payload leaves the headers, and so the columns, as they were.
    let has_edit = (message.events.iter()).any(|it| it.kind() == MessageEventKind::Edited);
    if edited_for.is_empty() && (message.edits > 0 || has_edit) {
        text += " (edited)";
    }
    for resend in &message.resends {
        let result = match resend.status() {
            MessageStatus::Delivered => "delivered",
            MessageStatus::Pending | MessageStatus::Ready => "waiting",
            _ => "not delivered",
        };
        let (name, sequence) = (&resend.destination, resend.sequence);
        text += &format!(" (resent to {name} as #{sequence}: {result})");
    }
    text
}

/// Returns true if the destination, or any if it is empty, has acknowledged this very sequence.
fn is_accepted(message: &proto::Message, destination: &str) -> bool {
    let outcomes = message.outcomes.iter();
    let mut outcomes =
        outcomes.filter(|it| destination.is_empty() || it.destination == destination);
    match outcomes.clone().any(|it| it.sequence == message.sequence) {
        true => outcomes
            .any(|it| it.sequence == message.sequence && it.status() == MessageStatus::Delivered),
        // The outcomes are those of other copies. A later one stands for a destination that this one has not reached.
        false => {
            message.status() == MessageStatus::Delivered
                && (destination.is_empty() || outcomes.all(|it| it.sequence < message.sequence))
        }
    }
}
