//! Queries about messages that receivers refused, and about how their destinations handle refusals.

use std::collections::BTreeSet;

use super::InterfaceHistory;
use crate::history::{AnswerKind, DestinationShape, EventKind, WatchKind};
use crate::name::Name;

impl InterfaceHistory<'_> {
    fn destination(&self, name: &Name) -> Option<&DestinationShape> {
        let mut destinations = self.shape.destinations.iter();
        destinations.find(|destination| destination.name == *name)
    }

    /// Returns true if the destination is configured to hold the key of a refused message.
    #[must_use]
    pub fn holds_keys(&self, destination: &Name) -> bool {
        self.destination(destination).is_some_and(|it| it.hold_key)
    }

    /// Returns true if the destination may have given up on the message because too many consumers disappeared with it
    /// in flight. No actor records that, or need even have seen the message, so the only evidence is the cluster's
    /// history of the message.
    #[must_use]
    pub fn may_be_lost(&self, destination: &Name, sequence: u64) -> bool {
        let shape = self.destination(destination);
        if shape.is_none_or(|shape| shape.max_losses == 0) {
            return false;
        }
        let found = self
            .messages
            .binary_search_by_key(&sequence, |message| message.sequence);
        found.ok().is_none_or(|at| {
            self.messages[at].events.iter().any(|event| {
                let gives_up = matches!(
                    event.kind,
                    EventKind::DeliveryRejected | EventKind::DeliveryHeld
                );
                gives_up && event.place == *destination
            })
        })
    }

    /// Returns true if the message may have failed at the destination: through a consumer's `reject` or `retry`, an
    /// operator's action, or lost consumers.
    #[must_use]
    pub fn may_be_refused(&self, destination: &Name, sequence: u64) -> bool {
        let mut answers = self.answers.iter();
        let mut decisions = self.operator_calls.iter();
        answers.any(|answer| {
            let refuses = matches!(answer.kind, AnswerKind::Reject | AnswerKind::Retry);
            let is_its = (answer.destination, answer.sequence) == (destination, sequence);
            refuses && is_its && answer.may_have_effect()
        }) || decisions.any(|decision| {
            let is_its = (decision.destination, decision.sequence) == (Some(destination), sequence);
            is_its && decision.may_have_effect()
        }) || self.may_be_lost(destination, sequence)
    }

    /// Returns each (destination, sequence) that a watch reported as delivered, and that was therefore certainly
    /// acknowledged.
    #[must_use]
    pub fn acknowledged(&self) -> BTreeSet<(&Name, u64)> {
        let watched = self.watched.iter().map(|(_, event)| *event);
        let events = watched.chain(self.final_watch.into_iter().flatten());
        let delivered = events.filter(|event| event.kind == WatchKind::Delivered);
        delivered
            .filter_map(|event| Some((event.destination.as_ref()?, event.sequence)))
            .collect()
    }
}
