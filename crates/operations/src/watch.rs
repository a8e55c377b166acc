//! The events of a watch stream, which report the outcome of each message, one per line.

use ordo_client::proto;
use serde::Serialize;
use utoipa::ToSchema;

use super::{time, uuid, word};

/// What became of a message.
#[derive(Debug, Serialize, ToSchema)]
pub struct WatchEvent {
    /// When it happened, in milliseconds since 1970.
    pub at_ms: u64,
    /// Name of the interface.
    pub interface: String,
    /// The message's position in its interface.
    pub sequence: u64,
    /// Name of the destination; empty for all of them.
    pub destination: String,
    /// What happened.
    pub kind: String,
    /// The reason that was reported.
    pub reason: String,
    /// The sequence under which the message was first accepted. All its copies, such as redrives and resends, have the
    /// same origin.
    pub origin: u64,
    /// The message's id, as a UUID.
    pub message_id: String,
    /// True if the message may still be delivered later, as a redrive of its dead letter or as another copy.
    pub may_come: bool,
    /// The cursor with which a watch continues after this event.
    pub cursor: String,
}

impl From<proto::WatchEvent> for WatchEvent {
    fn from(wire: proto::WatchEvent) -> Self {
        let reason = match wire.reason() {
            proto::SkipReason::Unspecified => String::new(),
            reason => word(reason.as_str_name(), "SKIP_REASON_"),
        };
        Self {
            kind: word(wire.kind().as_str_name(), "WATCH_EVENT_KIND_"),
            reason,
            at_ms: wire.at_ms,
            sequence: wire.sequence,
            origin: wire.origin,
            message_id: uuid(&wire.message_id),
            may_come: wire.may_come,
            interface: wire.interface,
            destination: wire.destination,
            cursor: wire.cursor,
        }
    }
}

impl WatchEvent {
    /// Formats the event as a human-readable line: `2026-01-05 08:00:00.000 UTC  rad #17 skipped for lab: attempts; it
    /// may still be delivered`.
    pub fn line(&self) -> String {
        let mut text = format!(
            "{}  {} #{} {}",
            time(self.at_ms),
            self.interface,
            self.sequence,
            self.kind
        );
        if !self.destination.is_empty() {
            text.push_str(&format!(" for {}", self.destination));
        }
        if !self.reason.is_empty() && self.reason != self.kind {
            text.push_str(&format!(": {}", self.reason.replace('_', " ")));
        }
        if self.origin != self.sequence {
            text.push_str(&format!(", first accepted as #{}", self.origin));
        }
        if self.may_come && self.kind == "skipped" {
            text.push_str("; it may still be delivered");
        }
        // A failure or refusal that is not final leaves a dead letter, which sets `may_come`. Without `may_come`, the
        // rejection must therefore be final.
        if !self.may_come && (self.kind == "failed" || self.reason == "refused") {
            text.push_str("; the rejection is final");
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_is_one_sentence() {
        let event = proto::WatchEvent {
            interface: "rad".into(),
            sequence: 17,
            origin: 12,
            destination: "lab".into(),
            kind: proto::WatchEventKind::Skipped.into(),
            reason: proto::SkipReason::HeldKey.into(),
            may_come: true,
            ..Default::default()
        };
        let skipped = WatchEvent::from(event.clone()).line();
        let expected =
            "rad #17 skipped for lab: held key, first accepted as #12; it may still be delivered";
        assert_eq!(skipped.trim_start(), expected);
        let delivered = proto::WatchEvent {
            kind: proto::WatchEventKind::Delivered.into(),
            reason: 0,
            origin: 17,
            may_come: false,
            ..event
        };
        let delivered = WatchEvent::from(delivered).line();
        assert_eq!(delivered.trim_start(), "rad #17 delivered for lab");
    }
}
