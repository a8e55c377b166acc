//! Skips blocks of finished messages that cannot match a filter on a destination or on the outcome `delivered`.
//!
//! A block is [`INDEX_BLOCK`] consecutive sequences. If no message in a block was addressed to a destination, or none
//! was delivered to it, the search index has a term that says so, stored under the block's last sequence. A block
//! without such a term may have matches.

use super::LIMITS;
use super::criteria::WantedOutcome;
use super::place::{BrowseDirection, around, length, overlap};
use super::scan::{LOOKUP_WORK, ScanInputs};
use super::source::BrowseSource;
use ordo_core::{INDEX_BLOCK, IndexKey, Sequence};
use ordo_storage::StoreError;
use std::ops::Range;

/// The leading sequences of a range, in scan order, that can all be skipped or must all be examined.
pub(super) enum BlockRun {
    /// No sequence in this range matches the filter.
    Skipped(Range<u64>),
    /// Sequences in this range may match the filter.
    Possible(Range<u64>),
}

/// A cache of the search index terms that a scan has most recently read, each of which says that a block of sequences
/// has no match.
#[derive(Default)]
pub(super) struct BlockTermCache {
    term: Option<IndexKey>,
    /// The numbers of the cached blocks of sequences. `has_term` says for each of them whether it has `term`.
    read: Range<u64>,
    has_term: Vec<bool>,
}

impl BlockTermCache {
    /// Returns the leading sequences of `part`, a range of finished messages, that can all be skipped or must all be
    /// examined, in the order of `direction`. Adds the cost of index lookups to `work`.
    pub(super) fn first_run(
        &mut self,
        source: &BrowseSource,
        reading: ScanInputs<'_>,
        direction: BrowseDirection,
        mut part: Range<u64>,
        work: &mut usize,
    ) -> Result<BlockRun, StoreError> {
        let Some(first) = direction.first(&part) else {
            return Ok(BlockRun::Possible(part));
        };
        let criteria = reading.criteria;
        let wants_delivered = criteria.outcome == Some(WantedOutcome::Delivered);
        let term = match criteria.destination_in(&source.config, &source.destinations) {
            Some((number, destination)) => {
                // Index terms, like records, use the number that the destination had at the time, so end the range of
                // sequences where that number changes.
                let earlier = destination.extension.earlier_numbers.iter();
                let changes = earlier.flat_map(|earlier| [earlier.after, earlier.through]);
                let borders = changes
                    .chain([destination.since])
                    .map(|sequence| sequence.0 + 1);
                part = around(part, first, borders);
                match destination.number_at(Sequence(first), number) {
                    Some(then) if wants_delivered => IndexKey::none_delivered(Some(then)),
                    Some(then) => IndexKey::none_meant_for(then),
                    None => return Ok(BlockRun::Skipped(part)),
                }
            }
            None if wants_delivered => IndexKey::none_delivered(None),
            None => return Ok(BlockRun::Possible(part)),
        };
        let blocks = block_of(part.start)..block_of(part.end - 1) + 1;
        if start_of(blocks.start + 1) > source.unfinished_from {
            return Ok(BlockRun::Possible(part));
        }
        let at = block_of(first);
        if self.term != Some(term) || !self.read.contains(&at) {
            let window = direction.ordered(blocks.clone()).take(LIMITS.window);
            let read = direction.through(&blocks, window.last().unwrap_or(at));
            let after = Sequence(start_of(read.start) - 1);
            let count = length(&read) as usize;
            let found = reading.store.messages_with(source.id, term, after, count)?;
            *work += LOOKUP_WORK + found.len();
            let is_found = |block: u64| found.binary_search(&Sequence(block * INDEX_BLOCK)).is_ok();
            *self = Self {
                term: Some(term),
                has_term: read.clone().map(is_found).collect(),
                read,
            };
        }
        let has_term = |block: u64| self.has_term[(block - self.read.start) as usize];
        let ahead = direction.opposite().through(&self.read, at);
        let alike = direction.ordered(ahead.clone());
        let last = alike
            .take_while(|other| has_term(*other) == has_term(at))
            .last();
        let run = direction.through(&ahead, last.unwrap_or(at));
        let run = overlap(&part, &(start_of(run.start)..start_of(run.end)));
        Ok(if has_term(at) {
            BlockRun::Skipped(run)
        } else {
            BlockRun::Possible(run)
        })
    }
}

/// Returns the number of the block of `INDEX_BLOCK` consecutive sequences that contains `sequence`. Blocks are numbered
/// from 1.
const fn block_of(sequence: u64) -> u64 {
    sequence.div_ceil(INDEX_BLOCK)
}

/// Returns the first sequence of a block of `INDEX_BLOCK` consecutive sequences.
const fn start_of(block: u64) -> u64 {
    (block - 1) * INDEX_BLOCK + 1
}
