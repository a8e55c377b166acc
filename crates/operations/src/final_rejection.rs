//! The final rejections of a message, as its history records them.

use ordo_client::proto::{self, MessageEventKind};
use serde::Serialize;
use utoipa::ToSchema;

/// A rejection under `on_reject = final`. It holds nothing back, and leaves a dead letter unless its sender was told.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct FinalRejection {
    /// The stage that rejected the message, for all destinations; empty if a receiver did.
    pub stage: String,
    /// The destination whose receiver rejected the message; empty if a stage did.
    pub destination: String,
    /// The reason that was reported.
    pub reason: String,
}

impl FinalRejection {
    /// Returns the final rejections of this sequence, not of its copies: either one by a stage, or one per destination
    /// that rejected the message.
    pub fn all(message: &proto::Message) -> Vec<Self> {
        let events = &message.events;
        let of = |marker: &proto::MessageEvent| {
            let last = |kind| {
                events
                    .iter()
                    .rfind(|event| event.kind() == kind && event.place == marker.place)
            };
            let at_destination = last(MessageEventKind::DeliveryRejected);
            let rejection = at_destination.or_else(|| last(MessageEventKind::Rejected));
            let (stage, destination) = match at_destination {
                Some(_) => (String::new(), marker.place.clone()),
                None => (marker.place.clone(), String::new()),
            };
            Self {
                stage,
                destination,
                reason: rejection
                    .map(|event| event.reason.clone())
                    .unwrap_or_default(),
            }
        };
        let markers = events
            .iter()
            .filter(|event| event.kind() == MessageEventKind::RejectionFinal);
        markers.map(of).collect()
    }

    /// Returns true if the rejection prevents delivery to this destination. A stage's rejection applies to all
    /// destinations.
    pub fn concerns(&self, destination: &str) -> bool {
        self.destination.is_empty() || self.destination == destination
    }

    /// Formats where the rejection happened: `in validate` for a stage, or `by lis` for a destination.
    pub fn place(&self) -> String {
        match self.destination.as_str() {
            "" => format!("in {}", self.stage),
            destination => format!("by {destination}"),
        }
    }

    /// Formats the place and reason of the rejection, as in `in validate: no PID segment`.
    pub fn text(&self) -> String {
        match self.reason.as_str() {
            "" => self.place(),
            reason => format!("{}: {reason}", self.place()),
        }
    }
}
