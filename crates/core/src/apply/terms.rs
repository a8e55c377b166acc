//! Writes the search index keys (*terms*) by which queries find messages, and deletes them with the messages' records.
//!
//! Terms exist only in the store, and most messages have none. The rows are partitioned by time, so one range deletion
//! removes an old partition, and apply need not know which terms the partition had.

use super::InterfaceContext;
use crate::command::{Edit, Header, Ingest};
use crate::config::InterfaceConfig;
use crate::ids::{DestinationSet, MessageId, MessageKey, Sequence};
use crate::interface::{ImpliedSettlement, destination_number};
use crate::level::FeatureLevel;
use crate::mutation::{Key, Mutation, Record, Row};
use crate::terms::{BlockAbsence, INDEX_BLOCK, IndexKey};

/// Returns the length of one search index partition in hours, a sixteenth of the record retention. A query has to
/// search every partition, so there must be few of them.
fn partition_hours(config: &InterfaceConfig) -> u32 {
    config.keep_record_hours.div_ceil(16).max(1)
}

impl InterfaceContext<'_> {
    /// Returns the search index keys for a message that is being ingested.
    pub(super) fn terms_of(&self, command: &Ingest) -> Vec<IndexKey> {
        let mut terms = self.terms_of_key_and_headers(command.key.as_ref(), &command.headers);
        terms.extend(self.term_of_id(command.message_id));
        terms
    }

    /// Returns the search index keys for a message key and for those `headers` that the interface indexes.
    #[inline]
    pub(super) fn terms_of_key_and_headers(
        &self,
        key: Option<&MessageKey>,
        headers: &[Header],
    ) -> Vec<IndexKey> {
        let config = &self.interface.config;
        let mut terms: Vec<IndexKey> = key.into_iter().map(IndexKey::key).collect();
        let headers = headers
            .iter()
            .filter(|header| config.indexes_header(&header.name, self.level));
        terms.extend(headers.map(|header| IndexKey::header(&header.name, &header.value)));
        terms
    }

    /// Returns the search index keys for the headers of an edit. The caller indexes them under the message that gets
    /// the edited contents.
    pub(super) fn terms_of_edit(&self, edit: &Edit) -> Vec<IndexKey> {
        if self.level >= FeatureLevel::EDIT_INDEX {
            self.terms_of_key_and_headers(None, &edit.headers)
        } else {
            Vec::new()
        }
    }

    /// Returns the search index key for a message id, or `None` if this interface does not index message ids.
    pub(super) fn term_of_id(&self, id: MessageId) -> Option<IndexKey> {
        let config = &self.interface.config;
        config.index_message_ids.then(|| IndexKey::id(id))
    }

    /// Indexes a finished message under each outcome other than a normal delivery, so that queries find such messages
    /// without a scan.
    pub(super) fn index_outcomes(&mut self, sequence: Sequence, record: &Record) {
        if self.level < FeatureLevel::OUTCOME_INDEX {
            return;
        }
        let mut terms = Vec::new();
        let settlements = record
            .details
            .iter()
            .flat_map(|details| &details.settlements);
        let replies = settlements.filter_map(|settlement| match settlement.attempts {
            attempts if attempts.is_unacknowledged() => Some(IndexKey::UNACKNOWLEDGED),
            attempts => attempts.is_refused().then_some(IndexKey::REJECTED),
        });
        for term in record
            .undelivered_anywhere()
            .map(IndexKey::outcome)
            .chain(replies)
            .chain(record.is_finally_rejected().then_some(IndexKey::REJECTED))
        {
            if !terms.contains(&term) {
                terms.push(term);
            }
        }
        let numbers = (0..)
            .map(destination_number)
            .zip(&self.interface.destinations);
        let mut numbers = numbers.filter(|(_, destination)| destination.since < sequence);
        if record.unlisted == ImpliedSettlement::Unknown
            && numbers.any(|(number, _)| record.lacks_settlement(number))
        {
            // The receiver's reply is unknown. Index the message as both unacknowledged and rejected, so that a query
            // by reply finds it and can report the missing information.
            terms.extend([IndexKey::UNACKNOWLEDGED, IndexKey::REJECTED]);
        }
        self.track_block_absence(sequence, record, &mut terms);
        self.index_message(sequence, terms);
    }

    /// Tracks which destinations have had no message routed or delivered to them in the current block of `INDEX_BLOCK`
    /// sequences. For the last message of a block, adds index keys for these absences to `terms`, so that queries can
    /// skip the block. Ordinary traffic therefore writes no keys.
    fn track_block_absence(
        &mut self,
        sequence: Sequence,
        record: &Record,
        terms: &mut Vec<IndexKey>,
    ) {
        let block = &mut self.interface.block;
        let destinations = &self.interface.destinations;
        let numbers = || {
            (0..destinations.len())
                .filter(|index| !destinations[*index].is_removed())
                .map(destination_number)
        };
        // Start tracking which destinations get no messages at the first message of a block of sequences, unless that
        // message was released before a destination got its current number. Such a message refers to destinations by
        // their old numbers.
        if sequence.0 % INDEX_BLOCK == 1
            && destinations
                .iter()
                .all(|destination| destination.since < sequence || destination.is_removed())
        {
            block.none_delivered = numbers().collect();
            block.none_meant_for = block.none_delivered;
        }
        if *block == BlockAbsence::default() {
            return;
        }
        // The message is routed to a destination that has since been removed, and may have been delivered there. So do
        // not let queries skip this block of sequences for any destination.
        if record.destinations != DestinationSet::ALL
            && record.destinations.intersection(numbers().collect()) != record.destinations
        {
            *block = BlockAbsence::default();
            return;
        }
        for number in numbers().filter(|number| record.destinations.contains(*number)) {
            block.none_meant_for.remove(number);
            if record.undelivered(number).is_none() {
                block.none_delivered.remove(number);
            }
        }
        if !sequence.0.is_multiple_of(INDEX_BLOCK) {
            return;
        }
        let block = std::mem::take(block);
        if block.none_delivered == numbers().collect::<DestinationSet>() {
            terms.push(IndexKey::none_delivered(None));
        }
        for number in numbers() {
            if block.none_delivered.contains(number) {
                terms.push(IndexKey::none_delivered(Some(number)));
            }
            if block.none_meant_for.contains(number) {
                terms.push(IndexKey::none_meant_for(number));
            }
        }
    }

    /// Writes search index rows, so that a query for any of `terms` finds the message `sequence`.
    #[inline]
    pub(super) fn index_message(&mut self, sequence: Sequence, terms: Vec<IndexKey>) {
        // Feature level 1 (version 0.1.0) stored no index keys.
        if !terms.is_empty() && self.level >= FeatureLevel::STORED_SEARCH_TERMS {
            self.put_terms(sequence, terms);
        }
    }

    fn put_terms(&mut self, sequence: Sequence, terms: Vec<IndexKey>) {
        let interface = &mut *self.interface;
        let id = interface.id;
        // A new partition of the search index is recorded as starting at the next sequence. Earlier partitions contain
        // only messages before that sequence, so they can be deleted once those messages are forgotten.
        let next = interface.last_sequence.next();
        let now = self.clock.cluster_time;
        let together = partition_hours(&interface.config);
        if interface.term_hours.record_in_span(together, next, now) {
            let row = Row::Hours(interface.term_hours.to_vec());
            self.put(Key::TermHours(id), row);
        }
        let hour = self.interface.term_hours.last();
        for term in terms {
            self.put(Key::Term(id, hour, term, sequence), Row::Term);
        }
    }

    /// Deletes the search index partitions that contain only forgotten messages, which are those up to `through`.
    pub(super) fn forget_terms(&mut self, through: Sequence) {
        let interface = &mut *self.interface;
        let id = interface.id;
        let last = interface.last_sequence;
        let now = self.clock.cluster_time;
        let together = partition_hours(&interface.config);
        let hours = &mut interface.term_hours;
        let first = hours.first();
        // Close the search index's last partition when its time is up, even if no message has been indexed since.
        // Otherwise it could not be deleted.
        let ends = first == Some(hours.last()) && hours.record_in_span(together, last.next(), now);
        let end = hours.last() + 1;
        if !hours.forget(through, last) && !ends {
            return;
        }
        let kept = hours.first().unwrap_or(end);
        let row = Row::Hours(hours.to_vec());
        self.put(Key::TermHours(id), row);
        // Usually only some of the messages in the search index's oldest partition are forgotten, and there is nothing
        // to delete yet.
        if let Some(first) = first.filter(|first| *first < kept) {
            let of_hour = |hour| Key::Term(id, hour, IndexKey::default(), Sequence::ZERO);
            let old = Mutation::DeleteRange(of_hour(first), of_hour(kept));
            self.mutations.push(old);
        }
    }
}
