//! Views of a single dead letter, and of the effect of redriving it.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ordo_client::proto;
use ordo_format::escape::one_line;
use ordo_format::values::key_text;
use ordo_format::{Card, Row};
use serde::Serialize;
use utoipa::ToSchema;

use super::message::{header_lines, history, origin, times};
use super::{Event, bytes, contents, headers, instance, time, unless_zero, uuid, word};

/// A dead letter in a list.
#[derive(Debug, Serialize, ToSchema)]
pub struct DeadLetterRow {
    /// Name of the interface.
    pub interface: String,
    /// The interface's id with the cluster's incarnation. A request with this `instance` is refused once the interface
    /// has been deleted and created again, or restored.
    pub instance: String,
    /// The message's position in its interface.
    pub sequence: u64,
    /// Name of the destination; empty for a failure in a stage.
    pub destination: String,
    /// The message's id, as a UUID.
    pub message_id: String,
    /// The message's key; empty if it has none, or if it is withheld.
    pub key: String,
    /// The stage in which it failed; empty if a receiver refused it.
    pub stage: String,
    /// The kind of failure.
    pub cause: String,
    /// Number of failed attempts.
    pub attempts: u32,
    /// Number of assignments that ended without an answer.
    pub losses: u32,
    /// Number of `losses` that were caused by an expired lease.
    pub timeouts: u32,
    /// How often its stage deferred it.
    pub deferrals: u32,
    /// Number of outages of its stage that the message waited through.
    pub outages: u32,
    /// The reason that was reported.
    pub reason: String,
    /// When it failed, in milliseconds since 1970.
    pub failed_at_ms: u64,
    /// Size of the payload.
    pub payload_bytes: u64,
    /// The sequence under which this dead letter is being redriven; 0 if it is not.
    pub redriven_as: u64,
    /// If this message is a redrive, the sequence of the dead letter that it was made from; otherwise 0.
    pub redrive_of: u64,
    /// The sequence under which the message was first accepted. All its copies, such as redrives and resends, have the
    /// same origin.
    pub origin: u64,
    /// How often its contents were edited.
    pub edits: u32,
    /// True if the message is set aside until an operator decides about an earlier failed message with the same key.
    pub parked: bool,
    /// True if its failure holds its key. It can be redriven, but not discarded before the hold has ended.
    pub holds_key: bool,
    /// The stages that its redrive passes.
    #[serde(skip)]
    pub stages_left: Vec<String>,
    /// A version number to pass with a decision, so that the decision is refused if the state has changed since.
    pub turn: u32,
    /// True if contents are empty because the caller lacks the role `reader`.
    pub withheld: bool,
}

impl DeadLetterRow {
    /// Converts a dead letter whose contents the node may have withheld.
    pub fn new(wire: proto::DeadLetter, withheld: bool) -> Self {
        Self {
            cause: word(wire.cause().as_str_name(), "DEAD_LETTER_CAUSE_"),
            message_id: uuid(&wire.message_id),
            key: key_text(&wire.key),
            interface: wire.interface,
            instance: wire.instance,
            sequence: wire.sequence,
            destination: wire.destination,
            stage: wire.stage,
            attempts: wire.attempts,
            losses: wire.losses,
            timeouts: wire.timeouts,
            deferrals: wire.deferrals,
            outages: wire.outages,
            reason: wire.reason,
            failed_at_ms: wire.failed_at_ms,
            payload_bytes: wire.payload_bytes,
            redriven_as: wire.redriven_as,
            redrive_of: wire.redrive_of,
            origin: wire.origin,
            edits: wire.edits,
            parked: wire.parked,
            holds_key: wire.holds_key,
            stages_left: wire.stages_left,
            turn: wire.turn,
            withheld,
        }
    }

    /// Describes the cause and place of the failure, such as "attempts in enrich" or "delivery rejected at lab".
    fn failed(&self) -> String {
        let cause = self.cause.replace('_', " ");
        if self.parked {
            return "no: parked because its key is held".to_owned();
        }
        match self.destination.as_str() {
            "" if self.stage.is_empty() => cause.to_string(),
            "" => format!("{cause} in {}", self.stage),
            destination => format!("{cause} at {destination}"),
        }
    }
}

/// Names where a message failed: `enrich` for a stage, `→ lab` for a destination.
pub(crate) fn place(stage: &str, destination: &str) -> String {
    match destination {
        "" => stage.to_owned(),
        destination => format!("→ {destination}"),
    }
}

impl Row for DeadLetterRow {
    const HEADINGS: &'static [&'static str] = &[
        ">sequence",
        "where",
        "cause",
        ">attempts",
        ">losses",
        "key",
        "failed at",
        "redriven as",
        "reason",
    ];

    fn cells(&self) -> Vec<String> {
        vec![
            self.sequence.to_string(),
            place(&self.stage, &self.destination),
            self.cause.replace('_', " "),
            self.attempts.to_string(),
            self.losses.to_string(),
            contents(&self.key, self.withheld),
            time(self.failed_at_ms),
            unless_zero(self.redriven_as),
            self.reason.clone(),
        ]
    }
}

/// A dead letter with its history, and its payload if requested.
#[derive(Debug, Serialize, ToSchema)]
pub struct DeadLetter {
    /// The fields that a list shows.
    #[serde(flatten)]
    pub row: DeadLetterRow,
    /// Headers by name.
    pub headers: BTreeMap<String, String>,
    /// Its history, oldest first.
    pub events: Vec<Event>,
    /// The payload, if it was asked for and may be shown.
    #[serde(flatten)]
    #[schema(value_type = OptionalPayload)]
    pub payload: Option<Payload>,
}

/// At most one of the two fields is present.
#[derive(Debug, ToSchema)]
pub struct OptionalPayload {
    /// The payload, if it is UTF-8.
    pub payload: Option<String>,
    /// The payload in base64, if it is not UTF-8.
    pub payload_base64: Option<String>,
}

/// A payload for programs: as text if it is UTF-8, else in base64.
#[derive(Serialize, ToSchema)]
pub enum Payload {
    /// The payload as text, if it is UTF-8.
    #[serde(rename = "payload")]
    Text(String),
    /// The payload in base64, if it is not UTF-8.
    #[serde(rename = "payload_base64")]
    Base64(String),
}

impl Payload {
    /// Encodes the payload as text if it is valid UTF-8, and otherwise as base64.
    pub fn of(payload: &[u8]) -> Self {
        match std::str::from_utf8(payload) {
            Ok(text) => Self::Text(text.to_owned()),
            Err(_) => Self::Base64(STANDARD.encode(payload)),
        }
    }
}

impl std::fmt::Debug for Payload {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Payload").finish_non_exhaustive()
    }
}

impl DeadLetter {
    /// Converts a node's response, including the payload only if `with_payload` is set.
    pub fn new(wire: proto::GetDeadLetterResponse, with_payload: bool) -> Self {
        Self {
            row: DeadLetterRow::new(wire.dead_letter.unwrap_or_default(), wire.withheld),
            headers: headers(&wire.headers),
            events: wire.events.into_iter().map(Event::from).collect(),
            payload: with_payload.then(|| Payload::of(&wire.payload)),
        }
    }
}

impl Card for DeadLetter {
    fn properties(&self) -> Vec<(&'static str, String)> {
        let row = &self.row;
        vec![
            ("interface", row.interface.clone()),
            ("instance", instance::short(&row.instance)),
            ("sequence", row.sequence.to_string()),
            ("message id", row.message_id.clone()),
            ("key", contents(&row.key, row.withheld)),
            ("failed", row.failed()),
            ("reason", one_line(&row.reason).into_owned()),
            ("failed at", time(row.failed_at_ms)),
            ("turn", unless_zero(row.turn.into())),
            ("attempts", unless_zero(row.attempts.into())),
            ("losses", unless_zero(row.losses.into())),
            ("lease timeouts", unless_zero(row.timeouts.into())),
            ("deferred", times(row.deferrals)),
            ("outages", unless_zero(row.outages.into())),
            ("payload", bytes(row.payload_bytes)),
            ("redriven as", unless_zero(row.redriven_as)),
            ("redrive of", unless_zero(row.redrive_of)),
            ("origin", origin(row.origin, row.sequence)),
            ("edited", times(row.edits)),
            (
                "headers",
                contents(&header_lines(&self.headers), row.withheld),
            ),
        ]
    }

    fn below(&self) -> Option<String> {
        history(&self.events)
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    fn wire(payload: &'static [u8]) -> proto::GetDeadLetterResponse {
        let dead_letter = proto::DeadLetter {
            interface: "rad".into(),
            sequence: 3,
            stage: "validate".into(),
            cause: proto::DeadLetterCause::Rejected.into(),
            reason: "PID-3 patient identifier is missing".into(),
            ..Default::default()
        };
        proto::GetDeadLetterResponse {
            dead_letter: Some(dead_letter),
            payload: payload.into(),
            ..Default::default()
        }
    }

    #[test]
    fn a_dead_letter_has_the_fields_that_scripts_read() {
        let json = serde_json::to_value(DeadLetter::new(wire(b"MSH|"), true)).unwrap();
        assert_eq!(
            (&json["sequence"], &json["cause"]),
            (&3.into(), &"rejected".into())
        );
        assert_eq!(json["payload"], "MSH|");
        let json = serde_json::to_value(DeadLetter::new(wire(b"\xff"), true)).unwrap();
        assert_eq!(json["payload_base64"], "/w==");
        assert!(json.get("payload").is_none());
    }

    #[test]
    fn the_payload_is_shown_only_where_it_was_asked_for() {
        let dead_letter = DeadLetter::new(wire(b"SECRET"), false);
        assert!(
            !serde_json::to_string(&dead_letter)
                .unwrap()
                .contains("SECRET")
        );
        let dead_letter = DeadLetter::new(wire(b"SECRET"), true);
        assert!(!format!("{dead_letter:?} {:?}", dead_letter.properties()).contains("SECRET"));
    }

    #[test]
    fn a_row_has_a_cell_per_heading() {
        let row = DeadLetterRow::new(wire(b"").dead_letter.unwrap(), true);
        assert_eq!(row.cells()[5], "withheld (needs the role reader)");
        assert_eq!(row.cells().len(), DeadLetterRow::HEADINGS.len());
    }
}
