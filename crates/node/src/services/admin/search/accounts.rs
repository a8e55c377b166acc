//! Accounts for the sequences of many interfaces.

use super::super::super::response_size::ResponseSize;
use super::super::account::Part;
use super::super::messages::store_failed;
use super::walk::{Visit, Walk};
use crate::leader::LeaderView;
use ordo_core::{Interface, InterfaceId, Sequence};
use ordo_storage::{StateStore, StoreError};
use ordo_wire::status::Failure;
use ordo_wire::v1;

/// Sequences after which a call responds.
const SEQUENCES_PER_CALL: u64 = 50_000;
/// Work of one destination's account. It also keeps the accounts of a slice under 300 kB.
const DESTINATION_WORK: usize = 64;
/// Work of one sequence.
const SEQUENCE_WORK: usize = 4;

pub(super) async fn account(
    walk: &mut Walk,
    is_first: bool,
) -> Result<v1::AccountForInterfacesResponse, Failure> {
    let mut response = v1::AccountForInterfacesResponse::default();
    if is_first {
        walk.count().await?;
        response.interfaces_total = walk.total;
    }
    let (mut sequences, mut size) = (0, ResponseSize::page());
    while walk.goes_on() && sequences < SEQUENCES_PER_CALL && !size.is_full() {
        let from = walk.next.clone();
        let parts = walk.slice(Vec::new(), visit).await?;
        sequences += parts.iter().map(|(_, part)| length(part)).sum::<u64>();
        let read = walk
            .reader
            .read_store(move |store| with_records(store, parts))
            .await?;
        let (accounts, gaps) = read.map_err(|error| store_failed(&error))?;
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
    parts: &mut Vec<(String, Part)>,
    interface: &Interface,
    visit: &mut Visit,
) -> Option<Sequence> {
    let part = Part::of(interface, visit.position.after);
    let through = part.through;
    visit.spend(
        DESTINATION_WORK * interface.destinations.len() + SEQUENCE_WORK * length(&part) as usize,
    );
    parts.push((interface.name.to_string(), part));
    (through < interface.last_sequence).then_some(through)
}

fn length(part: &Part) -> u64 {
    part.through.next().0.saturating_sub(part.from.0)
}

/// The first sequence without a record of each part that has one.
type Gaps = Vec<(InterfaceId, Sequence)>;

fn with_records(
    store: &StateStore,
    parts: Vec<(String, Part)>,
) -> Result<(Vec<v1::InterfaceAccount>, Gaps), StoreError> {
    let (mut accounts, mut gaps) = (Vec::new(), Vec::new());
    for (interface, part) in parts {
        let id = part.interface;
        let records = (part.from.0..=part.finished.0).map(|at| store.record(id, Sequence(at)));
        let part = part.with_records(records.collect::<Result<_, _>>()?);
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

/// A record that was forgotten or deleted since the slice is not missing.
async fn is_any_forgotten(walk: &Walk, gaps: Gaps) -> Result<bool, Failure> {
    let look = move |view: LeaderView<'_>| {
        gaps.iter().any(|(id, sequence)| {
            let interface = view.state.interface(*id);
            interface.is_none_or(|there| *sequence <= there.forgotten_through)
        })
    };
    walk.reader.read(true, look).await
}
