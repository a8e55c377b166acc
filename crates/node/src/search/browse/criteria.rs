//! The filters of a message list, and the checks of whether a slot or a stored record passes them.

use super::super::query::{check_header, check_period, range_of};
use super::payload::PayloadPattern;
use crate::calls::convert::messages::was_delivered;
use crate::calls::convert::results::NotedReply;
use ordo_core::limits::NAME_BYTES_MAX;
use ordo_core::{
    Attempts, Destination, DestinationNumber, DestinationSet, EventRow, FeatureLevel, GiveUpCause,
    Header, IndexKey, InterfaceConfig, MessageKey, Record, Sequence, Slot, Status,
    UndeliveredCause, WallTime,
};
use ordo_wire::request::{check_bytes, message_key_of};
use ordo_wire::status::Failure;
use ordo_wire::v1::{self, OutcomeFilter};
use std::ops::Range;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum WantedOutcome {
    Delivered,
    Undelivered(UndeliveredCause),
    Waiting,
    Unacknowledged,
    Rejected,
}

/// The validated filters of a `BrowseMessages` request.
pub(super) struct Criteria {
    pub(super) accepted: Range<u64>,
    processed_from_ms: u64,
    delivered_from_ms: u64,
    pub(super) outcome: Option<WantedOutcome>,
    destination: Option<String>,
    key: Option<MessageKey>,
    pub(super) header: Option<Header>,
    pub(super) payload: Option<PayloadPattern>,
    /// The index term for the header filter, or else for the key filter. A message is indexed under the term from the
    /// moment that it gets that value.
    pub(super) contents_term: Option<IndexKey>,
}

impl Criteria {
    pub(super) fn of(request: &v1::BrowseMessagesRequest) -> Result<Self, Failure> {
        check_period(request.accepted_from_ms, request.accepted_before_ms)?;
        check_header(request.header.as_ref())?;
        check_bytes("destination", &request.destination, NAME_BYTES_MAX)?;
        let undelivered = |why| Some(WantedOutcome::Undelivered(why));
        let outcome = match OutcomeFilter::try_from(request.outcome) {
            Ok(OutcomeFilter::Unspecified) => None,
            Ok(OutcomeFilter::Delivered) => Some(WantedOutcome::Delivered),
            Ok(OutcomeFilter::Failed) => undelivered(UndeliveredCause::Failed),
            Ok(OutcomeFilter::Filtered) => undelivered(UndeliveredCause::Filtered),
            Ok(OutcomeFilter::Cancelled) => undelivered(UndeliveredCause::Cancelled),
            Ok(OutcomeFilter::Parked) => undelivered(UndeliveredCause::Parked),
            Ok(OutcomeFilter::Waiting) => Some(WantedOutcome::Waiting),
            Ok(OutcomeFilter::Unacknowledged) => Some(WantedOutcome::Unacknowledged),
            Ok(OutcomeFilter::Rejected) => Some(WantedOutcome::Rejected),
            Err(_) => {
                let text = format!(
                    "outcome is {}, which this node does not know",
                    request.outcome
                );
                return Err(Failure::field("outcome", text));
            }
        };
        let key = message_key_of(&request.key)?;
        let header = request.header.clone().map(|header| Header {
            name: header.name,
            value: header.value,
        });
        let header_term = header
            .as_ref()
            .map(|header| IndexKey::header(&header.name, &header.value));
        Ok(Self {
            accepted: range_of(request.accepted_from_ms, request.accepted_before_ms),
            processed_from_ms: request.processed_from_ms,
            delivered_from_ms: request.delivered_from_ms,
            outcome,
            destination: Some(request.destination.clone()).filter(|name| !name.is_empty()),
            contents_term: header_term.or(key.as_ref().map(IndexKey::key)),
            key,
            header,
            payload: request
                .payload
                .as_ref()
                .map(PayloadPattern::of)
                .transpose()?,
        })
    }

    /// Returns the time at which a matching message must still have been unfinished. Messages that finished earlier
    /// cannot match.
    pub(super) fn unfinished_at_ms(&self) -> u64 {
        self.processed_from_ms.max(self.delivered_from_ms)
    }

    /// Returns the number of filters that are set, not counting the range of acceptance times.
    pub(super) fn count(&self) -> usize {
        let given = [
            self.unfinished_at_ms() > 0,
            self.outcome.is_some(),
            self.destination.is_some(),
            self.key.is_some(),
            self.header.is_some(),
            self.payload.is_some(),
        ];
        given.into_iter().map(usize::from).sum()
    }

    /// Returns an index term that every finished match has, if the filters imply one.
    pub(super) fn term(&self) -> Option<IndexKey> {
        self.contents_term.or(match self.outcome {
            Some(WantedOutcome::Undelivered(why)) => Some(IndexKey::outcome(why)),
            Some(WantedOutcome::Unacknowledged) => Some(IndexKey::UNACKNOWLEDGED),
            Some(WantedOutcome::Rejected) => Some(IndexKey::REJECTED),
            _ => None,
        })
    }

    /// Returns true if the outcome filter depends on the receivers' replies, which [`Self::admits_replies`] checks.
    pub(super) const fn is_by_reply(&self) -> bool {
        matches!(
            self.outcome,
            Some(WantedOutcome::Unacknowledged | WantedOutcome::Rejected)
        )
    }

    /// Returns true if the replies to a finished message match the outcome filter. Replies that arrived after the
    /// delivery are in `events`, not in the record.
    pub(super) fn admits_replies(
        &self,
        (config, destinations): (&InterfaceConfig, &[Destination]),
        sequence: Sequence,
        record: &Record,
        events: &[EventRow],
    ) -> bool {
        self.destinations(config, destinations, sequence)
            .any(|(number, _, name)| {
                if record.is_finally_rejected() {
                    return self.admits_rejection_in_stage(record.destinations, number);
                }
                let attempts = record
                    .settlement(number)
                    .map(|settlement| settlement.attempts)
                    .unwrap_or_default();
                let note = if record.destinations.contains(number) {
                    NotedReply::of(events, name)
                } else {
                    None
                };
                self.admits_attempts(note.map_or(attempts, |note| note.apply_to(attempts)))
            })
    }

    /// Returns true if, for any destination that the filters select, `record` lacks the receiver's reply.
    pub(super) fn lacks_replies(
        &self,
        (config, destinations): (&InterfaceConfig, &[Destination]),
        sequence: Sequence,
        record: &Record,
    ) -> bool {
        let mut all = self.destinations(config, destinations, sequence);
        all.any(|(number, ..)| record.lacks_settlement(number))
    }

    /// Returns true if a stage's final rejection matches the filter for the destination `number`. Such a rejection
    /// counts for every destination in `meant`, to which the message was still addressed.
    fn admits_rejection_in_stage(&self, meant: DestinationSet, number: DestinationNumber) -> bool {
        self.outcome == Some(WantedOutcome::Rejected) && meant.contains(number)
    }

    fn admits_attempts(&self, attempts: Attempts) -> bool {
        match self.outcome {
            Some(WantedOutcome::Unacknowledged) => attempts.is_unacknowledged(),
            _ => attempts.is_refused(),
        }
    }

    /// Returns true if [`Self::admits_record`] needs the state of an interface's destinations.
    pub(super) fn needs_destinations(&self) -> bool {
        self.destination.is_some()
            || self.outcome == Some(WantedOutcome::Delivered)
            || self.is_by_reply()
    }

    pub(super) fn lacks_index(&self, config: &InterfaceConfig, level: FeatureLevel) -> bool {
        let header = self.header.as_ref();
        header.is_some_and(|header| !config.indexes_header(&header.name, level))
    }

    pub(super) fn lacks_destination(&self, config: &InterfaceConfig) -> bool {
        let name = self.destination.as_ref();
        name.is_some_and(|name| config.destination_number(name).is_none())
    }

    /// Returns the destination that the filter names, with its current number.
    pub(super) fn destination_in<'a>(
        &self,
        config: &InterfaceConfig,
        destinations: &'a [Destination],
    ) -> Option<(DestinationNumber, &'a Destination)> {
        let number = config.destination_number(self.destination.as_ref()?)?;
        Some((number, destinations.get(usize::from(number.0))?))
    }

    /// Returns true if an unfinished message passes the filters. Does not check the header or the payload, nor the key
    /// if the index lookup was by key.
    pub(super) fn admits_slot(
        &self,
        (config, destinations): (&InterfaceConfig, &[Destination]),
        sequence: Sequence,
        slot: &Slot,
    ) -> bool {
        let fits = |(number, destination, _): (DestinationNumber, &Destination, &str)| {
            if self.is_by_reply() {
                if slot.given_up() == Some(GiveUpCause::Rejected) {
                    return self.admits_rejection_in_stage(slot.destinations, number);
                }
                // An error reply that will be followed by another attempt does not count as a rejection yet.
                let is_repeated = sequence > destination.checkpoint && !destination.is_held();
                let attempts = slot.attempts_at(sequence, number, destination);
                return attempts.is_some_and(|attempts| self.admits_attempts(attempts))
                    && !(is_repeated && self.outcome == Some(WantedOutcome::Rejected));
            }
            let outcome = match slot.undelivered(number) {
                Some(why) => WantedOutcome::Undelivered(why),
                None if sequence <= destination.checkpoint => WantedOutcome::Delivered,
                None => WantedOutcome::Waiting,
            };
            // A rejected message that holds its destination counts as both failed and waiting.
            let is_refused =
                destination.refused.is_some() && sequence == destination.checkpoint.next();
            let is_wanted = |wanted| {
                wanted == outcome
                    || is_refused && wanted == WantedOutcome::Undelivered(UndeliveredCause::Failed)
            };
            slot.destinations.contains(number) && self.outcome.is_none_or(is_wanted)
        };
        let progress = slot
            .last_progress()
            .max(slot.listed_at(sequence).unwrap_or_default());
        let settled_at = || {
            let (number, ..) = self.destinations(config, destinations, sequence).next()?;
            Some(slot.details.as_deref()?.settlement(number)?.at)
        };
        self.admits_key(slot.key(), true)
            && self.admits_times(slot.status, progress, settled_at)
            && (self.outcome.is_none() && self.destination.is_none()
                || self.destinations(config, destinations, sequence).any(fits))
    }

    /// Returns true if a finished message passes the filters, apart from those on the header, the payload and the
    /// replies. `has_term` is true if the message was found through the index.
    pub(super) fn admits_record(
        &self,
        (config, destinations): (&InterfaceConfig, &[Destination]),
        sequence: Sequence,
        record: &Record,
        has_term: bool,
    ) -> bool {
        let mut numbers = self
            .destinations(config, destinations, sequence)
            .map(|destination| destination.0);
        let is_outcome = match self.outcome {
            Some(WantedOutcome::Waiting) => false,
            Some(WantedOutcome::Unacknowledged | WantedOutcome::Rejected) => true,
            outcome if self.destination.is_some() => numbers.any(|number| {
                let own = record.undelivered(number);
                let own = own.map_or(WantedOutcome::Delivered, WantedOutcome::Undelivered);
                record.destinations.contains(number) && outcome.is_none_or(|wanted| wanted == own)
            }),
            // Without a destination filter, outcomes at destinations that have since been removed count too.
            Some(WantedOutcome::Delivered) => was_delivered(record, numbers.collect()),
            Some(WantedOutcome::Undelivered(why)) => {
                record.undelivered_anywhere().any(|cause| cause == why)
            }
            None => true,
        };
        let key = record
            .details
            .as_deref()
            .and_then(|details| details.key.as_ref());
        let after_ms = record.stage_times.last().copied().map_or(0, u64::from);
        let progress =
            WallTime(record.accepted_at.0 + after_ms).max(record.listed_at().unwrap_or_default());
        let settled_at = || {
            let (number, ..) = self.destinations(config, destinations, sequence).next()?;
            Some(record.settlement(number)?.at)
        };
        is_outcome
            && self.admits_key(key, has_term)
            && self.admits_times(record.status, progress, settled_at)
    }

    /// Checks the filters on processing and delivery time, for a message that had not finished before
    /// [`Self::unfinished_at_ms`]. `progress` is when the message was created or last completed a stage. The time at
    /// which a stage failed or filtered a message is not stored, so such a message always counts as late enough.
    fn admits_times(
        &self,
        status: Status,
        progress: WallTime,
        settled_at: impl FnOnce() -> Option<WallTime>,
    ) -> bool {
        let has_ended_in_stage = matches!(
            status,
            Status::Failed(_) | Status::Filtered | Status::Parked
        );
        let is_delivered = self.delivered_from_ms == 0
            || self.destination.is_none()
            || settled_at().is_none_or(|at| at.0 >= self.delivered_from_ms);
        is_delivered && (has_ended_in_stage || progress.0 >= self.processed_from_ms)
    }

    fn admits_key(&self, key: Option<&MessageKey>, has_term: bool) -> bool {
        self.key.is_none() || has_term && self.header.is_none() || self.key.as_ref() == key
    }

    /// Returns the destinations that the filter selects and that existed for `sequence`, each as (number at that time,
    /// state, name).
    fn destinations<'a>(
        &'a self,
        config: &'a InterfaceConfig,
        destinations: &'a [Destination],
        sequence: Sequence,
    ) -> impl Iterator<Item = (DestinationNumber, &'a Destination, &'a str)> {
        let all = (0..=u8::MAX).zip(destinations).zip(&config.destinations);
        all.filter_map(move |((number, destination), named)| {
            let is_wanted = self
                .destination
                .as_ref()
                .is_none_or(|name| *name == named.name);
            let then = destination.number_at(sequence, DestinationNumber(number));
            if is_wanted {
                Some((then?, destination, &*named.name))
            } else {
                None
            }
        })
    }
}
