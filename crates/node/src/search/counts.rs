//! Counts messages per time period. Unfinished messages are counted on the machine thread, and finished ones from their
//! stored records.

use super::gaps::latest_ms;
use super::walk::{Visit, Walk};
use ordo_core::{
    DestinationNumber, EventKind, Interface, InterfaceId, Sequence, UndeliveredCause, WallTime,
};
use ordo_storage::{StateStore, StoreError};
use ordo_wire::limits::COUNT_PERIODS_MAX;
use ordo_wire::status::Failure;
use ordo_wire::v1;
use std::ops::RangeInclusive;

/// Cost of one message, in the work units of a `Walk`. One time slice on the machine thread thus covers 8,000 messages.
const MESSAGE_WORK: usize = 4;
/// A call responds once it has read this many records.
const READ_PER_CALL: usize = 50_000;
/// For a range of at least this many records, the first and last record are read first, so that a range outside all the
/// requested time periods can be skipped.
const PROBED_MIN: usize = 100;

/// The state of an ongoing count of messages per time period.
struct PeriodCounter {
    boundaries_ms: Vec<u64>,
    now: WallTime,
    response: v1::CountMessagesResponse,
    /// Ranges of finished sequences whose records must still be read, each with its interface's id and
    /// [`Interface::time_disorder_ms`].
    unread: Vec<(InterfaceId, RangeInclusive<u64>, u64)>,
    /// Failed messages, each with the index of its period. Their histories must still be read to see whether they got a
    /// final rejection.
    failed: Vec<(InterfaceId, Sequence, usize)>,
    read: usize,
}

pub(crate) async fn count(
    mut walk: Walk,
    boundaries_ms: Vec<u64>,
) -> Result<v1::CountMessagesResponse, Failure> {
    let periods = boundaries_ms.len().saturating_sub(1);
    if !(1..=COUNT_PERIODS_MAX).contains(&periods) || !boundaries_ms.is_sorted() {
        let text = format!(
            "boundaries_ms has {periods} periods; allowed: 1 to {COUNT_PERIODS_MAX}, in ascending order"
        );
        return Err(Failure::field("boundaries_ms", text));
    }
    let mut counting = PeriodCounter {
        boundaries_ms,
        now: walk.reader.read(true, |view| view.wall_time).await?,
        response: v1::CountMessagesResponse::default(),
        unread: Vec::new(),
        failed: Vec::new(),
        read: 0,
    };
    counting.response.counts = vec![v1::MessageCount::default(); periods];
    while walk.may_continue() && counting.read < READ_PER_CALL {
        counting = walk.slice(counting, PeriodCounter::visit).await?;
        counting = walk
            .reader
            .read_store(move |store| counting.read_records(store))
            .await?;
    }
    counting.response.next_cursor = walk.cursor();
    Ok(counting.response)
}

impl PeriodCounter {
    fn visit(&mut self, interface: &Interface, visit: &mut Visit) -> Option<Sequence> {
        let latest_ms = latest_ms(interface);
        if latest_ms < self.boundaries_ms[0] {
            return None;
        }
        if interface.forgotten_through >= interface.first_sequence {
            let from_ms = interface
                .records_kept_from(self.now)
                .0
                .min(latest_ms.saturating_add(1));
            self.response.complete_from_ms = self.response.complete_from_ms.max(from_ms);
        }
        let last = interface.last_sequence.0;
        let after = visit
            .position
            .after
            .max(interface.forgotten_through)
            .0
            .min(last);
        let through = last.min(after + visit.work.div_ceil(MESSAGE_WORK) as u64);
        visit.spend((through - after) as usize * MESSAGE_WORK);
        let finished = interface.finished_through().0.clamp(after, through);
        if after < finished {
            self.unread.push((
                interface.id,
                after + 1..=finished,
                interface.time_disorder_ms(),
            ));
        }
        for sequence in (finished + 1..=through).map(Sequence) {
            let slot = interface.slot(sequence)?;
            let has_failed = (0..)
                .zip(&interface.destinations)
                .any(|(number, destination)| {
                    slot.undelivered(DestinationNumber(number)) == Some(UndeliveredCause::Failed)
                        || destination.refused.is_some()
                            && sequence == destination.checkpoint.next()
                });
            self.add(
                (interface.id, sequence),
                slot.listed_at(sequence),
                slot.origin() != sequence,
                has_failed,
            );
        }
        (through < last).then_some(Sequence(through))
    }

    fn read_records(mut self, store: &StateStore) -> Result<Self, StoreError> {
        let from_ms = self.boundaries_ms[0];
        let before_ms = self.boundaries_ms[self.boundaries_ms.len() - 1];
        for (id, range, disorder_ms) in std::mem::take(&mut self.unread) {
            let time_of = |at: &u64| {
                store
                    .record(id, Sequence(*at))
                    .map(|record| record?.listed_at())
            };
            let sequences: Vec<_> = range.clone().map(Sequence).collect();
            if sequences.len() >= PROBED_MIN
                && (time_of(range.end())?
                    .is_some_and(|at| at.0.saturating_add(disorder_ms) < from_ms)
                    || time_of(range.start())?
                        .is_some_and(|at| at.0.saturating_sub(disorder_ms) >= before_ms))
            {
                continue;
            }
            self.read += sequences.len();
            for (sequence, record) in store.records(id, &sequences)? {
                let has_failed = record
                    .undelivered_anywhere()
                    .any(|why| why == UndeliveredCause::Failed);
                self.add(
                    (id, sequence),
                    record.listed_at(),
                    record.derived,
                    has_failed,
                );
            }
        }
        self.read += self.failed.len();
        for (id, sequence, period) in self.failed.drain(..) {
            let events = store.events(id, sequence)?;
            let is_final = events
                .iter()
                .any(|event| event.kind == EventKind::RejectionFinal);
            if is_final {
                self.response.counts[period].finally_rejected += 1;
            }
        }
        Ok(self)
    }

    /// Counts one message in the period that contains `at`. A copy made below feature level 5 has no time, and is not
    /// counted.
    fn add(
        &mut self,
        (id, sequence): (InterfaceId, Sequence),
        at: Option<WallTime>,
        is_copy: bool,
        has_failed: bool,
    ) {
        let period = at.and_then(|at| {
            self.boundaries_ms
                .partition_point(|boundary| *boundary <= at.0)
                .checked_sub(1)
        });
        if let Some(period) = period
            && let Some(count) = self.response.counts.get_mut(period)
        {
            if !is_copy {
                count.accepted += 1;
            }
            if is_copy {
                count.resent += 1;
            }
            if has_failed {
                count.failed += 1;
                self.failed.push((id, sequence, period));
            }
        }
    }
}
