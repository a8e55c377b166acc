//! The watch events that the reference model expects: how each message ends at each destination, and operators'
//! decisions on dead letters.

use super::levels;
use super::model::{DeliveredContent, InterfaceModel, Message, Status};
use ordo_core::{InterfaceId, Sequence, WatchEvent, WatchKind};

/// A watch event that the model expects, with the interface and destination that the event belongs to.
#[derive(Clone, Debug)]
pub struct ExpectedEvent {
    pub interface: InterfaceId,
    pub interface_name: String,
    /// The destination's name, or empty if the event concerns all destinations.
    pub destination: String,
    pub event: WatchEvent,
    /// True if the message is a resent or reprocessed copy.
    pub is_resend: bool,
}

impl InterfaceModel {
    /// Emits a watch event about a message, for one destination or, with `None`, for all.
    pub fn emit_watch_event(&mut self, sequence: u64, destination: Option<usize>, kind: WatchKind) {
        let message = self.message(sequence).expect("in range");
        let may_come = match kind {
            WatchKind::Failed(_) => self.dead_letter((sequence, None)).is_some(),
            WatchKind::Skipped(ordo_core::Status::Failed(_) | ordo_core::Status::Parked)
            | WatchKind::Cancelled => self.may_come(sequence),
            WatchKind::Discarded => {
                self.level >= levels::COPIES_OUTLIVE_DISCARDS
                    && destination.is_none()
                    && self.may_come(sequence)
            }
            _ => false,
        };
        let event = WatchEvent {
            sequence: Sequence(sequence),
            origin: Sequence(message.root),
            message_id: message.sent_as,
            kind,
            may_come,
        };
        let name = |number: usize| self.config.destinations[number].name.clone();
        let expected = ExpectedEvent {
            interface: self.id,
            interface_name: self.name.clone(),
            destination: destination.map_or_else(String::new, name),
            event,
            is_resend: message.resend_of.is_some(),
        };
        self.watch_events.push(expected);
    }

    /// Emits the watch event for a message that the destination's consumer acknowledges: delivered or skipped.
    pub fn emit_acknowledged_event(&mut self, sequence: u64, destination: usize) {
        let kind = match self.content_for(sequence, destination) {
            DeliveredContent::Message => WatchKind::Delivered,
            DeliveredContent::Skip(status) => WatchKind::Skipped(outcome(status)),
            DeliveredContent::Nothing => return,
        };
        self.emit_watch_event(sequence, Some(destination), kind);
    }

    /// Returns true if the message may still be delivered later, because its origin has a dead letter or another
    /// unfinished copy.
    fn may_come(&self, sequence: u64) -> bool {
        let root = self.message(sequence).expect("in range").root;
        let of_it = |message: &Message| message.root == root;
        let made = (root + 1..=self.last()).filter(|other| *other != sequence);
        let mut made = made.filter_map(|other| self.message(other));
        self.dead_letters
            .iter()
            .any(|dead_letter| of_it(&dead_letter.message))
            || made.any(|message| of_it(message) && !message.is_finished())
    }
}

fn outcome(status: Status) -> ordo_core::Status {
    match status {
        Status::Pending => ordo_core::Status::Pending,
        Status::Ready => ordo_core::Status::Ready,
        Status::Failed(cause) => ordo_core::Status::Failed(cause),
        Status::Filtered => ordo_core::Status::Filtered,
        Status::Cancelled => ordo_core::Status::Cancelled,
        Status::Parked => ordo_core::Status::Parked,
    }
}
