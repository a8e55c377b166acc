//! Accounts for every sequence of an interface that is kept: what became of it for each destination.

use super::reader::Reader;
use super::repairs::was_delivered_to;
use crate::leader::LeaderView;
use ordo_core::{DestinationNumber, Interface, InterfaceId, Record, Sequence, Slot, Status};
use ordo_wire::status::Failure;
use ordo_wire::v1::{self, DestinationAccount};

/// Sequences that one answer accounts for. The machine thread does nothing else while it looks at unfinished ones.
const ACCOUNTED_AT_ONCE: u64 = 10_000;

/// What the state says of a part of an interface.
pub(super) struct Part {
    pub(super) interface: InterfaceId,
    pub(super) from: Sequence,
    /// Through this sequence messages are finished, and have records.
    pub(super) finished: Sequence,
    pub(super) through: Sequence,
    last: Sequence,
    destinations: Vec<DestinationAccount>,
}

impl Reader {
    pub(super) async fn account(
        &self,
        request: v1::AccountForMessagesRequest,
    ) -> Result<v1::AccountForMessagesResponse, Failure> {
        let after = Sequence(request.after_sequence.min(u64::MAX - 1));
        let (part, records) = loop {
            let look = move |there: &Interface, _: &LeaderView<'_>| Part::of(there, after);
            let part = self.read_interface(&request.interface, request.stale_ok, look);
            let part = part.await?;
            if part.from > part.finished {
                break (part, Vec::new());
            }
            let records = self
                .records(part.interface, part.from, part.finished)
                .await?;
            // What was forgotten meanwhile is not missing.
            let look = |there: &Interface, _: &LeaderView<'_>| there.forgotten_through;
            let forgotten = self.read_interface(&request.interface, true, look).await?;
            if forgotten < part.from {
                break (part, records);
            }
        };
        Ok(part.with_records(records))
    }
}

impl Part {
    /// Completes the account with the records from `from` through `finished`.
    pub(super) fn with_records(
        self,
        records: Vec<Option<Record>>,
    ) -> v1::AccountForMessagesResponse {
        let Part {
            from,
            through,
            last,
            mut destinations,
            ..
        } = self;
        let mut missing = Sequence::ZERO;
        for (sequence, record) in (from.0..).map(Sequence).zip(records) {
            match record {
                Some(record) => {
                    for (number, account) in (0..).map(DestinationNumber).zip(&mut destinations) {
                        let place = (sequence, number);
                        count_record(account, place, &record);
                    }
                }
                None if missing == Sequence::ZERO => missing = sequence,
                None => {}
            }
        }
        v1::AccountForMessagesResponse {
            from_sequence: from.0,
            through_sequence: through.0,
            last_sequence: last.0,
            missing_sequence: missing.0,
            destinations,
        }
    }

    /// Looks at the sequences after `after`, and accounts for those that are not finished.
    pub(super) fn of(interface: &Interface, after: Sequence) -> Self {
        let last = interface.last_sequence;
        let from = interface.forgotten_through.max(after).next();
        let through = Sequence(from.0.saturating_add(ACCOUNTED_AT_ONCE - 1)).min(last);
        let finished = interface.finished_through().min(through);
        let mut destinations = Vec::new();
        for (number, there) in (0..).map(DestinationNumber).zip(&interface.destinations) {
            let mut account = DestinationAccount {
                destination: interface.destination_name(number).to_owned(),
                since_sequence: there.since.0,
                ..DestinationAccount::default()
            };
            for sequence in (from.max(finished.next()).0..=through.0).map(Sequence) {
                if let Some(slot) = interface.slot(sequence) {
                    let released = (there.checkpoint, interface.watermark);
                    count_slot(&mut account, (sequence, number), slot, released);
                }
            }
            destinations.push(account);
        }
        Self {
            interface: interface.id,
            from,
            finished,
            through,
            last,
            destinations,
        }
    }
}

fn count_slot(
    account: &mut DestinationAccount,
    (sequence, number): (Sequence, DestinationNumber),
    slot: &Slot,
    (checkpoint, watermark): (Sequence, Sequence),
) {
    if sequence > watermark {
        account.unreleased += 1;
    } else if sequence.0 <= account.since_sequence || !slot.destinations.contains(number) {
        account.passed += 1;
    } else if sequence > checkpoint {
        account.undelivered += 1;
    } else if slot.rejected.contains(number) {
        account.refused += 1;
    } else {
        count(account, slot.status_for(number));
    }
}

fn count_record(
    account: &mut DestinationAccount,
    (sequence, number): (Sequence, DestinationNumber),
    record: &Record,
) {
    let details = record.details.as_deref();
    if sequence.0 <= account.since_sequence || !record.destinations.contains(number) {
        account.passed += 1;
    } else if was_delivered_to(record, number) {
        account.delivered += 1;
    } else if record.rejected.contains(number) {
        account.refused += 1;
    } else if details.is_some_and(|details| details.cancelled_for.contains(number)) {
        account.cancelled += 1;
    } else if details.is_some_and(|details| details.parked_for.contains(number)) {
        account.parked += 1;
    } else {
        count(account, record.status);
    }
}

fn count(account: &mut DestinationAccount, status: Status) {
    let count = match status {
        // Nothing that is acknowledged is PENDING.
        Status::Ready | Status::Pending => &mut account.delivered,
        Status::Failed(_) => &mut account.failed,
        Status::Filtered => &mut account.filtered,
        Status::Cancelled => &mut account.cancelled,
        Status::Parked => &mut account.parked,
    };
    *count += 1;
}
