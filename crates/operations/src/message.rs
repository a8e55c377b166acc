//! Views of a message's state and history.

use std::collections::BTreeMap;

use ordo_client::proto;
use ordo_format::escape::one_line;
use ordo_format::values::key_text;
use ordo_format::{Card, Row, table};
use ordo_wire::units::counted;
use serde::Serialize;
use utoipa::ToSchema;

use super::command::{about, option};
use super::delivery_result::DeliveryResult;
use super::destination::{Destination, with_tries};
use super::final_rejection::FinalRejection;
use super::outcome::{Outcome, REJECTED, made_at_ms};
use super::{bytes, contents, headers, instance, span, time, unless_zero, uuid, word};

/// A message's whole history.
#[derive(Debug, Serialize, ToSchema)]
pub struct Message {
    /// Name of the interface.
    pub interface: String,
    /// The interface's id with the cluster's incarnation. A request with this `instance` is refused once the interface
    /// has been deleted and created again, or restored.
    pub instance: String,
    /// The message's position in its interface.
    pub sequence: u64,
    /// The message's id, as a UUID.
    pub message_id: String,
    /// The message's key; empty if it has none, or if it is withheld.
    pub key: String,
    /// The status of this sequence. Even if it was skipped, a copy may have been delivered: see `outcome`.
    pub status: String,
    /// The overall outcome of the message, including its redrives, resends and corrections.
    pub outcome: Outcome,
    /// The result of this sequence for each destination, without regard to its copies.
    pub results: Vec<DeliveryResult>,
    /// The final rejections of this sequence, without those of its copies. `status` and `results` count them as
    /// failures.
    pub final_rejections: Vec<FinalRejection>,
    /// The stage that it is in, or failed in.
    pub stage: String,
    /// A version number to pass with a decision, so that the decision is refused if the state has changed since.
    pub turn: u32,
    /// Number of failed attempts.
    pub attempts: u32,
    /// Number of assignments that ended without an answer.
    pub losses: u32,
    /// Number of `losses` that were caused by an expired lease.
    pub timeouts: u32,
    /// How often its stage deferred it.
    pub deferrals: u32,
    /// How long its stage may still defer it; 0 if it was not deferred.
    pub deadline_in_ms: u64,
    /// Number of outages of its stage that the message waited through.
    pub outages: u32,
    /// True once it is released to the destinations.
    pub released: bool,
    /// Size of the payload.
    pub payload_bytes: u64,
    /// The sequence under which the message was first accepted. All its copies, such as redrives and resends, have the
    /// same origin.
    pub origin: u64,
    /// How often its contents were edited.
    pub edits: u32,
    /// If this message is a redrive, the sequence of the dead letter that it was made from; otherwise 0.
    pub redrive_of: u64,
    /// If this message is a correction, the sequence of the discarded or finally rejected message whose id it reuses;
    /// otherwise 0.
    pub corrects: u64,
    /// If this message is a resend, the delivered sequence that it was made from; otherwise 0.
    pub resend_of: u64,
    /// True if this is a copy that takes the contents of `resend_of`, as they were ingested, through the stages again.
    pub is_reprocessed: bool,
    /// When a copy was made, in milliseconds since 1970; 0 for other messages.
    pub made_at_ms: u64,
    /// Time until the next attempt; 0 if none is scheduled.
    pub retry_in_ms: u64,
    /// The worker that has it now; empty for none.
    pub worker: String,
    /// How long the current worker has had the message.
    pub worked_on_ms: u64,
    /// How often the current worker has extended its lease on the message.
    pub lease_extensions: u32,
    /// The destinations at which this message is the next to be delivered.
    pub waiting: Vec<Destination>,
    /// Headers by name.
    pub headers: BTreeMap<String, String>,
    /// Its history, oldest first.
    pub events: Vec<Event>,
    /// True if the key and the headers are empty because the caller may not see them.
    pub withheld: bool,
}

/// An event of a message.
#[derive(Debug, Serialize, ToSchema)]
pub struct Event {
    /// What happened.
    pub kind: String,
    /// When it happened, in milliseconds since 1970.
    pub at_ms: u64,
    /// The stage or destination; empty for none.
    pub place: String,
    /// The reason that was reported.
    pub reason: String,
}

impl From<proto::MessageEvent> for Event {
    fn from(wire: proto::MessageEvent) -> Self {
        Self {
            kind: word(wire.kind().as_str_name(), "MESSAGE_EVENT_KIND_"),
            at_ms: wire.at_ms,
            place: wire.place,
            reason: wire.reason,
        }
    }
}

impl From<proto::Message> for Message {
    fn from(wire: proto::Message) -> Self {
        Self {
            outcome: Outcome::of(&wire),
            results: wire.results.iter().map(DeliveryResult::from).collect(),
            final_rejections: FinalRejection::all(&wire),
            is_reprocessed: wire.is_reprocessed,
            made_at_ms: made_at_ms(&wire),
            status: word(wire.status().as_str_name(), "MESSAGE_STATUS_"),
            message_id: uuid(&wire.message_id),
            key: key_text(&wire.key),
            headers: headers(&wire.headers),
            interface: wire.interface,
            instance: wire.instance,
            sequence: wire.sequence,
            stage: wire.stage,
            turn: wire.turn,
            attempts: wire.attempts,
            losses: wire.losses,
            timeouts: wire.timeouts,
            deferrals: wire.deferrals,
            deadline_in_ms: wire.deadline_in_ms,
            outages: wire.outages,
            released: wire.released,
            payload_bytes: wire.payload_bytes,
            origin: wire.origin,
            edits: wire.edits,
            redrive_of: wire.redrive_of,
            corrects: wire.corrects,
            resend_of: wire.resend_of,
            retry_in_ms: wire.retry_in_ms,
            worker: wire.worker,
            worked_on_ms: wire.worked_on_ms,
            lease_extensions: wire.lease_extensions,
            waiting: wire.waiting.into_iter().map(Destination::from).collect(),
            events: wire.events.into_iter().map(Event::from).collect(),
            withheld: false,
        }
    }
}

impl Message {
    /// Converts a message from protobuf. `withheld` is true if the node has withheld the message's contents.
    pub fn new(wire: proto::Message, withheld: bool) -> Self {
        Self {
            withheld,
            ..wire.into()
        }
    }

    /// Describes the message's overall outcome, taking its copies into account.
    pub fn outcome_text(&self) -> String {
        match self.outcome.text.as_str() {
            "" => self.status_text(),
            text => format!("#{} {text}{}", self.sequence, self.late_rejections()),
        }
    }

    /// Describes the state of this sequence in a few words, such as `#17 pending in validate`.
    pub fn status_text(&self) -> String {
        if self.outcome.status == REJECTED {
            return self.outcome_text();
        }
        let mut text = format!("#{} {}", self.sequence, self.status);
        text.push_str(&self.late_rejections());
        if !self.stage.is_empty() {
            text.push_str(&format!(" in {}", self.stage));
        }
        if !self.worker.is_empty() {
            text.push_str(&format!(
                ", assigned to worker {} for {}",
                one_line(&self.worker),
                span(self.worked_on_ms)
            ));
            if self.lease_extensions > 0 {
                text.push_str(&format!(
                    " (lease extended {})",
                    counted(self.lease_extensions.into(), "time")
                ));
            }
        }
        if self.retry_in_ms > 0 {
            text.push_str(&format!(", retry in {}", span(self.retry_in_ms)));
        }
        if self.attempts > 0 {
            text.push_str(&format!(
                ", {}",
                counted(self.attempts.into(), "failed attempt")
            ));
        }
        if self.losses > 0 {
            text.push_str(&format!(", {} lost", counted(self.losses.into(), "worker")));
        }
        if self.timeouts > 0 {
            text.push_str(&format!(" ({} by lease timeout)", self.timeouts));
        }
        if self.deferrals > 0 {
            text.push_str(&format!(
                ", deferred {}",
                counted(self.deferrals.into(), "time")
            ));
        }
        if self.deadline_in_ms > 0 {
            text.push_str(&format!(" (deadline in {})", span(self.deadline_in_ms)));
        }
        if self.outages > 0 {
            let outages = counted(self.outages.into(), "outage");
            text.push_str(&format!(", delayed by {outages}"));
        }
        text
    }

    /// Names the destinations that rejected the message after delivery, as the end of a sentence.
    fn late_rejections(&self) -> String {
        let late = self
            .results
            .iter()
            .filter(|result| result.is_rejected_late());
        late.map(|result| format!(", then rejected by {}", result.destination))
            .collect()
    }

    /// Returns the message's sequence if the message is deferred or in retry backoff.
    pub fn postponed(&self) -> Option<u64> {
        (self.status == "pending" && self.retry_in_ms > 0).then_some(self.sequence)
    }

    /// Returns `(sequence, turn)` if the message has failed and is not yet released, so that an operator can still
    /// retry or skip it.
    pub fn failed_turn(&self) -> Option<(u64, u32)> {
        (self.status == "failed" && !self.released && self.final_rejections.is_empty())
            .then_some((self.sequence, self.turn))
    }
}

impl Message {
    /// Formats one line per destination with the delivery result, plus a line with the command to read the receiver's
    /// reply if that is stored.
    fn result_lines(&self) -> String {
        let mut lines = Vec::new();
        for result in &self.results {
            let mut rejections = self.final_rejections.iter();
            let state = if rejections.any(|rejection| rejection.concerns(&result.destination)) {
                REJECTED
            } else {
                &result.state
            };
            let mut line = format!("{}: {state}", result.destination);
            if result.decided_at_ms > 0 {
                line += &format!(" at {}", time(result.decided_at_ms));
            }
            match (&result.answer, result.decided_by.as_str()) {
                (Some(answer), _) => line += &format!("; {}", answer.text),
                (None, "") => {}
                (None, by) => line += &format!("; decided by: {}", by.replace('_', " ")),
            }
            lines.push(one_line(&line).into_owned());
            if result.reply_bytes > 0 {
                let options = format!(" --reply{}", option("destination", &result.destination));
                let read = about(
                    "message read",
                    &self.interface,
                    &format!(" {}", self.sequence),
                    &options,
                );
                lines.push(format!(
                    "  whole reply ({}): {read}",
                    bytes(result.reply_bytes.into())
                ));
            }
        }
        lines.join("\n")
    }

    fn rejection_lines(&self) -> String {
        let lines = self
            .final_rejections
            .iter()
            .map(|rejection| one_line(&rejection.text()).into_owned());
        lines.collect::<Vec<_>>().join("\n")
    }

    /// Describes the destinations at which this message is the next to be delivered, one per line.
    fn waiting_at(&self) -> String {
        let waiting = self.waiting.iter().map(Destination::at_head);
        waiting.collect::<Vec<_>>().join("\n")
    }
}

/// A message that was found, in a list.
#[derive(Debug, Serialize, ToSchema)]
#[serde(transparent)]
pub struct MessageRow(pub Message);

impl Row for MessageRow {
    const HEADINGS: &'static [&'static str] =
        &[">sequence", "accepted", "status", "key", "message id"];

    fn cells(&self) -> Vec<String> {
        let Self(message) = self;
        vec![
            message.sequence.to_string(),
            time(message.events.first().map_or(0, |event| event.at_ms)),
            message.outcome_text(),
            contents(&message.key, message.withheld),
            message.message_id.clone(),
        ]
    }
}

/// An event in the history of a message and of everything made from it.
#[derive(Debug, Serialize, ToSchema)]
pub struct HistoryRow {
    /// The message's position in its interface.
    pub sequence: u64,
    /// The event.
    #[serde(flatten)]
    pub event: Event,
}

impl HistoryRow {
    /// Merges the events of these messages into one list, oldest first.
    pub fn of(messages: Vec<Message>) -> Vec<Self> {
        let rows = messages.into_iter().flat_map(|message| {
            let sequence = message.sequence;
            let events = message.events.into_iter();
            events.map(move |event| Self { sequence, event })
        });
        let mut rows: Vec<_> = rows.collect();
        rows.sort_by_key(|row| row.event.at_ms);
        rows
    }
}

impl Row for HistoryRow {
    const HEADINGS: &'static [&'static str] = &[">sequence", "time", "event", "where", "reason"];

    fn cells(&self) -> Vec<String> {
        let sequence = [self.sequence.to_string()];
        sequence.into_iter().chain(self.event.cells()).collect()
    }
}

impl Row for Event {
    const HEADINGS: &'static [&'static str] = &["time", "event", "where", "reason"];

    fn cells(&self) -> Vec<String> {
        vec![
            time(self.at_ms),
            self.kind.replace('_', " "),
            self.place.clone(),
            self.reason.clone(),
        ]
    }
}

/// Formats a count as `3 times`; empty for 0.
pub(super) fn times(count: u32) -> String {
    match count {
        0 => String::new(),
        count => counted(count.into(), "time"),
    }
}

/// Formats a message's origin; empty if the message is not a copy.
pub(super) fn origin(origin: u64, sequence: u64) -> String {
    if origin == sequence {
        String::new()
    } else {
        unless_zero(origin)
    }
}

/// Formats headers as `name: value`, one per line.
pub(super) fn header_lines(headers: &BTreeMap<String, String>) -> String {
    headers
        .iter()
        .map(|(name, value)| one_line(&format!("{name}: {value}")).into_owned())
        .collect::<Vec<_>>()
        .join("\n")
}

/// Formats a message's events as the table that is printed below its properties; `None` if there are no events.
pub(super) fn history(events: &[Event]) -> Option<String> {
    (!events.is_empty()).then(|| table(events))
}

impl Card for Message {
    fn properties(&self) -> Vec<(&'static str, String)> {
        vec![
            ("interface", self.interface.clone()),
            ("instance", instance::short(&self.instance)),
            ("sequence", self.sequence.to_string()),
            ("message id", self.message_id.clone()),
            ("key", contents(&self.key, self.withheld)),
            ("outcome", self.outcome.text.clone()),
            ("status", self.status_text()),
            ("finally rejected", self.rejection_lines()),
            ("results", self.result_lines()),
            (
                "released",
                if self.released {
                    "yes".to_owned()
                } else {
                    "no".to_owned()
                },
            ),
            ("payload", bytes(self.payload_bytes)),
            ("edited", times(self.edits)),
            ("redrive of", unless_zero(self.redrive_of)),
            ("corrects", unless_zero(self.corrects)),
            (
                if self.is_reprocessed {
                    "reprocessed from"
                } else {
                    "resend of"
                },
                unless_zero(self.resend_of),
            ),
            ("copied", time(self.made_at_ms)),
            ("origin", origin(self.origin, self.sequence)),
            ("waiting at", self.waiting_at()),
            (
                "headers",
                contents(&header_lines(&self.headers), self.withheld),
            ),
        ]
    }

    fn below(&self) -> Option<String> {
        with_tries(
            history(&self.events),
            &self.interface,
            &self.instance,
            &self.waiting,
        )
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn withheld_contents_are_not_shown_as_empty() {
        let message = Message::new(proto::Message::default(), true);
        assert_eq!(serde_json::to_value(&message).unwrap()["withheld"], true);
        let withheld = "withheld (needs the role reader)";
        for name in ["key", "headers"] {
            assert!(message.properties().contains(&(name, withheld.to_owned())));
        }
        assert_eq!(MessageRow(message).cells()[3], withheld);
    }

    #[test]
    fn a_message_has_the_fields_that_scripts_read() {
        let event = proto::MessageEvent {
            kind: proto::MessageEventKind::Retried.into(),
            at_ms: 1_767_600_000_000,
            place: "enrich".into(),
            reason: "no answer".into(),
            related_sequence: 0,
            code: String::new(),
        };
        let message = Message::from(proto::Message {
            interface: "rad".into(),
            sequence: 17,
            status: proto::MessageStatus::Pending.into(),
            stage: "enrich".into(),
            attempts: 1,
            retry_in_ms: 1_500,
            headers: vec![proto::Header {
                name: "lab".into(),
                value: "radiology".into(),
            }],
            events: vec![event],
            ..Default::default()
        });
        let json = serde_json::to_value(&message).unwrap();
        assert_eq!(
            (&json["status"], &json["sequence"]),
            (&"pending".into(), &17.into())
        );
        assert_eq!(json["headers"]["lab"], "radiology");
        assert_eq!(json["events"][0]["kind"], "retried");
        assert_eq!(json["events"][0]["at_ms"], 1_767_600_000_000_u64);
        assert_eq!(
            message.status_text(),
            "#17 pending in enrich, retry in 1.5 s, 1 failed attempt"
        );
        let history = message.below().unwrap();
        assert!(
            history.contains("retried") && history.contains("no answer"),
            "{history}"
        );
    }

    #[test]
    fn what_happened_to_a_message_is_counted_apart() {
        let message = Message::from(proto::Message {
            sequence: 41,
            origin: 17,
            status: proto::MessageStatus::Pending.into(),
            stage: "track".into(),
            losses: 2,
            timeouts: 1,
            deferrals: 3,
            deadline_in_ms: 90_000_000,
            outages: 1,
            edits: 1,
            resend_of: 17,
            key: vec![0xff].into(),
            ..Default::default()
        });
        assert_eq!(
            message.status_text(),
            "#41 pending in track, 2 workers lost (1 by lease timeout), deferred 3 times (deadline in 1 d 1 h), \
             delayed by 1 outage"
        );
        let properties = message.properties();
        for property in [
            ("key", "hex:ff"),
            ("edited", "1 time"),
            ("resend of", "17"),
            ("origin", "17"),
        ] {
            let there = |(name, value): &(&str, String)| (*name, value.as_str()) == property;
            assert!(properties.iter().any(there), "{properties:?}");
        }
        assert_eq!(message.failed_turn(), None);
    }
}
