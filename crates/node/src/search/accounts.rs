//! Accounts for every retained sequence of one or many interfaces, by counting the outcomes at each destination.

use super::walk::{Visit, Walk};
use crate::calls::convert::messages::was_delivered_to;
use crate::calls::response_size::ResponseSize;
use crate::leader::LeaderView;
use crate::queries::StateReader;
use ordo_core::{
    DestinationNumber, DestinationSet, EventKind, GiveUpCause, Interface, InterfaceId, Record,
    Sequence, Slot, Status,
};
use ordo_storage::{StateStore, StoreError};
use ordo_wire::status::Failure;
use ordo_wire::v1::{self, DestinationAccount};

/// Maximum number of sequences of one interface whose outcomes are counted at once. The machine thread is blocked while
/// it examines the unfinished ones.
const ACCOUNTED_AT_ONCE: u64 = 10_000;
/// A call across interfaces responds once it has counted the outcomes of this many sequences.
const SEQUENCES_PER_CALL: u64 = 50_000;
/// Cost of counting one destination's outcomes, in the work units of a `Walk`. This also keeps the results of one time
/// slice of the walk under 300 kB.
const DESTINATION_WORK: usize = 64;
/// Cost of one sequence, in the work units of a `Walk`.
const SEQUENCE_WORK: usize = 4;

/// The outcome counts for a range of one interface's sequences, as far as the in-memory state can tell. The stored
/// records supply the rest.
struct PartialAccount {
    interface: InterfaceId,
    /// The last finished sequence in the range. Messages up to here must be counted from their stored records.
    finished: Sequence,
    /// The numbers of the destinations in `account`, in the same order.
    numbers: DestinationSet,
    /// The counts so far, which cover only the unfinished messages.
    account: v1::AccountForMessagesResponse,
    /// Messages that a receiver rejected, each with the index of that destination in `account`. Only a message's
    /// history tells whether the rejection was final.
    refused: Vec<(Sequence, usize)>,
}

impl StateReader {
    pub(crate) async fn account(
        &self,
        request: v1::AccountForMessagesRequest,
    ) -> Result<v1::AccountForMessagesResponse, Failure> {
        let after = Sequence(request.after_sequence.min(u64::MAX - 1));
        loop {
            let look = move |interface: &Interface, _: &LeaderView<'_>| {
                PartialAccount::of(interface, after)
            };
            let part = self.read_interface(&request.interface, request.stale_ok, look);
            let part = part.await?;
            if part.account.from_sequence > part.finished.0 && part.refused.is_empty() {
                return Ok(part.account);
            }
            let read = move |store: &StateStore| part.with_records(store);
            let account = self.read_store(read).await?;
            // Start over if records in the range expired during the read, so that they are not reported as missing.
            let look = |interface: &Interface, _: &LeaderView<'_>| interface.forgotten_through;
            let forgotten = self.read_interface(&request.interface, true, look).await?;
            if forgotten.0 < account.from_sequence {
                return Ok(account);
            }
        }
    }
}

/// Counts the message outcomes at each destination of the interfaces that `walk` visits, and returns one page of these
/// counts.
pub(crate) async fn account(
    walk: &mut Walk,
    is_first: bool,
) -> Result<v1::AccountForInterfacesResponse, Failure> {
    let mut response = v1::AccountForInterfacesResponse::default();
    if is_first {
        walk.count().await?;
        response.interfaces_total = walk.total;
    }
    let mut sequences = 0;
    let mut size = ResponseSize::page();
    while walk.may_continue() && sequences < SEQUENCES_PER_CALL && !size.is_full() {
        let from = walk.next.clone();
        let parts = walk.slice(Vec::new(), visit).await?;
        sequences += parts.iter().map(|(_, part)| part.length()).sum::<u64>();
        let read = move |store: &StateStore| with_records(store, parts);
        let (accounts, gaps) = walk.reader.read_store(read).await?;
        if !gaps.is_empty() && is_any_forgotten(walk, gaps).await? {
            walk.next = from;
            continue;
        }
        accounts.iter().for_each(|account| size.add(account));
        response.accounts.extend(accounts);
    }
    response.next_cursor = walk.cursor();
    Ok(response)
}

fn visit(
    parts: &mut Vec<(String, PartialAccount)>,
    interface: &Interface,
    visit: &mut Visit,
) -> Option<Sequence> {
    let part = PartialAccount::of(interface, visit.position.after);
    let through = Sequence(part.account.through_sequence);
    visit.spend(
        DESTINATION_WORK * interface.destinations.len() + SEQUENCE_WORK * part.length() as usize,
    );
    parts.push((interface.name.to_string(), part));
    (through < interface.last_sequence).then_some(through)
}

/// For each counted range of sequences in which a record is missing: the interface, and the first sequence without a
/// record.
type MissingRecords = Vec<(InterfaceId, Sequence)>;

fn with_records(
    store: &StateStore,
    parts: Vec<(String, PartialAccount)>,
) -> Result<(Vec<v1::InterfaceAccount>, MissingRecords), StoreError> {
    let mut accounts = Vec::new();
    let mut gaps = Vec::new();
    for (interface, part) in parts {
        let id = part.interface;
        let part = part.with_records(store)?;
        if part.missing_sequence != 0 {
            gaps.push((id, Sequence(part.missing_sequence)));
        }
        accounts.push(v1::InterfaceAccount {
            interface,
            part: Some(part),
        });
    }
    Ok((accounts, gaps))
}

/// Returns true if any record in `gaps` is absent only because of an expiry or an interface's deletion after the walk
/// read the in-memory state. Such a record must not be reported as missing.
async fn is_any_forgotten(walk: &Walk, gaps: MissingRecords) -> Result<bool, Failure> {
    let look = move |view: LeaderView<'_>| {
        gaps.iter().any(|(id, sequence)| {
            let interface = view.state.interface(*id);
            interface.is_none_or(|interface| *sequence <= interface.forgotten_through)
        })
    };
    walk.reader.read(true, look).await
}

impl PartialAccount {
    /// Completes the outcome counts with the records of the finished messages.
    fn with_records(
        self,
        store: &StateStore,
    ) -> Result<v1::AccountForMessagesResponse, StoreError> {
        let mut part = self.account;
        let mut refused = self.refused;
        for sequence in (part.from_sequence..=self.finished.0).map(Sequence) {
            match store.record(self.interface, sequence)? {
                Some(record) => {
                    let accounts = self.numbers.numbers().zip(&mut part.destinations);
                    for (index, (number, account)) in accounts.enumerate() {
                        count_record(account, (sequence, number), &record);
                        refused.extend(
                            record
                                .rejected
                                .contains(number)
                                .then_some((sequence, index)),
                        );
                    }
                }
                None if part.missing_sequence == 0 => part.missing_sequence = sequence.0,
                None => {}
            }
        }
        for (sequence, index) in refused {
            let account = &mut part.destinations[index];
            let is_final = store.events(self.interface, sequence)?.iter().any(|event| {
                event.kind == EventKind::RejectionFinal && event.place == account.destination
            });
            if is_final {
                account.finally_rejected += 1;
            }
        }
        Ok(part)
    }

    /// Returns the number of sequences in the range.
    const fn length(&self) -> u64 {
        (self.account.through_sequence + 1).saturating_sub(self.account.from_sequence)
    }

    /// Selects the next range of sequences after `after`, and counts its unfinished messages.
    fn of(interface: &Interface, after: Sequence) -> Self {
        let last = interface.last_sequence;
        let from = interface.forgotten_through.max(after).next();
        let through = Sequence(from.0.saturating_add(ACCOUNTED_AT_ONCE - 1)).min(last);
        let finished = interface.finished_through().min(through);
        let mut destinations = Vec::new();
        let mut refused = Vec::new();
        for (number, destination) in interface.numbered_destinations() {
            let mut account = DestinationAccount {
                destination: interface.destination_name(number).to_owned(),
                since_sequence: destination.since.0,
                ..DestinationAccount::default()
            };
            for sequence in (from.max(finished.next()).0..=through.0).map(Sequence) {
                if let Some(slot) = interface.slot(sequence) {
                    let released = (destination.checkpoint, interface.watermark);
                    count_slot(&mut account, (sequence, number), slot, released);
                    if slot.rejected.contains(number) {
                        refused.push((sequence, destinations.len()));
                    }
                }
            }
            destinations.push(account);
        }
        Self {
            interface: interface.id,
            finished,
            numbers: interface.all_destinations(),
            refused,
            account: v1::AccountForMessagesResponse {
                from_sequence: from.0,
                through_sequence: through.0,
                last_sequence: last.0,
                missing_sequence: 0,
                destinations,
            },
        }
    }
}

fn count_slot(
    account: &mut DestinationAccount,
    (sequence, number): (Sequence, DestinationNumber),
    slot: &Slot,
    (checkpoint, watermark): (Sequence, Sequence),
) {
    let is_meant = sequence.0 > account.since_sequence && slot.destinations.contains(number);
    if is_meant && slot.given_up() == Some(GiveUpCause::Rejected) {
        account.finally_rejected += 1;
    }
    if sequence > watermark {
        account.unreleased += 1;
    } else if !is_meant {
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
        if record.is_finally_rejected() {
            account.finally_rejected += 1;
        }
    }
}

fn count(account: &mut DestinationAccount, status: Status) {
    let count = match status {
        // `Pending` cannot occur, because the destination has already acknowledged the message.
        Status::Ready | Status::Pending => &mut account.delivered,
        Status::Failed(_) => &mut account.failed,
        Status::Filtered => &mut account.filtered,
        Status::Cancelled => &mut account.cancelled,
        Status::Parked => &mut account.parked,
    };
    *count += 1;
}
