//! Reads what a repair is planned from: the selected messages, the later ones that they may pass, and all their copies.

use crate::leader::{DestinationKey, LeaderView};
use crate::services::admin::actions::reprocess::bytes_of;
use crate::services::admin::queries::Reader;
use ordo_core::{
    DeadLetterKey, Destination, DestinationNumber, DestinationSet, Details, EventRow, FailCause,
    IndexKey, Interface, InterfaceConfig, InterfaceId, MessageKey, RepairBasis, Repairs,
    ResendMessage, Sequence, Status, WaitingCopy, WallTime,
};
use ordo_storage::StateStore;
use ordo_wire::status::Failure;
use ordo_wire::v1::{self, RepairKind, RepairSelection};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Sequences that the plan of a new repair examines. One that has begun also takes its own copies and new arrivals.
const EXAMINED_MAX: usize = 1_000_000;
/// Sequences or origins in one question to the machine thread, and in one read of the store.
const AT_ONCE: usize = 500;

/// An interface at the moment when planning began.
pub(super) struct Snapshot {
    pub(super) name: Arc<str>,
    pub(super) id: InterfaceId,
    pub(super) config: Arc<InterfaceConfig>,
    pub(super) basis: RepairBasis,
    pub(super) repairs: Repairs,
    pub(super) stages_set_keys: bool,
    pub(super) is_switched_back: bool,
    pub(super) finished_through: Sequence,
    pub(super) backlog: u64,
    pub(super) targets: Vec<Target>,
}

/// One of its destinations.
pub(super) struct Target {
    pub(super) number: DestinationNumber,
    pub(super) name: String,
    pub(super) state: Destination,
    /// The last sequence that may have been sent there.
    pub(super) sent_through: Sequence,
    pub(super) has_deliveries_in_flight: bool,
    /// Late rejections until this time are dismissed, unless they are listed.
    pub(super) all_dismissed_at: Option<WallTime>,
}

/// An origin and the copies that were made from it.
#[derive(Default)]
pub(super) struct Family {
    /// In order of their sequences; at least one.
    pub(super) members: Vec<Member>,
    pub(super) has_bodies: bool,
    pub(super) edits: u16,
    /// The size of its original, if that is needed and kept.
    pub(super) original_bytes: Option<usize>,
}

/// One sequence of a family.
pub(super) struct Member {
    pub(super) message: ResendMessage,
    pub(super) is_selected: bool,
    pub(super) status: Status,
    pub(super) destinations: DestinationSet,
    pub(super) rejected: DestinationSet,
    pub(super) details: Box<Details>,
    /// Where it waits, and for which destinations.
    pub(super) waiting: Vec<(WaitingCopy, DestinationSet)>,
    pub(super) events: Vec<EventRow>,
}

/// Families by their origins.
#[derive(Default)]
pub(super) struct Families {
    pub(super) by_origin: BTreeMap<Sequence, Family>,
    /// Selected sequences that have no record.
    pub(super) missing: Vec<Sequence>,
    examined: BTreeSet<Sequence>,
}

impl Snapshot {
    pub(super) fn of(interface: &Interface, view: &LeaderView<'_>) -> Self {
        let targets = interface
            .all_destinations()
            .numbers()
            .zip(&interface.destinations)
            .map(|(number, state)| {
                let key = DestinationKey {
                    interface: interface.id,
                    destination: number,
                };
                Target {
                    number,
                    name: interface.destination_name(number).to_owned(),
                    state: state.clone(),
                    sent_through: view.sent_through(key),
                    has_deliveries_in_flight: view.in_flight(key) > 0,
                    all_dismissed_at: interface
                        .repairs
                        .all_dismissed_at
                        .get(interface.destination_name(number))
                        .copied(),
                }
            });
        Self {
            name: Arc::clone(&interface.name),
            id: interface.id,
            config: Arc::clone(&interface.config),
            basis: interface.repair_basis(),
            repairs: interface.repairs.clone(),
            stages_set_keys: interface.may_have_keys_of_stages(),
            is_switched_back: interface.forwarding,
            finished_through: interface.finished_through(),
            backlog: interface.backlog(),
            targets: targets.collect(),
        }
    }
}

impl Family {
    pub(super) fn selected(&self) -> impl DoubleEndedIterator<Item = &Member> {
        self.members.iter().filter(|it| it.is_selected)
    }

    /// The keys of its members. They differ only where stages set them.
    pub(super) fn keys(&self) -> impl Iterator<Item = &MessageKey> {
        self.members.iter().filter_map(|it| it.message.key.as_ref())
    }
}

impl Families {
    pub(super) async fn read(
        reader: &Reader,
        snapshot: &Snapshot,
        request: &v1::RepairMessagesRequest,
    ) -> Result<Self, Failure> {
        let mut families = Self::default();
        let selected = request.sequences.iter().copied().map(Sequence).collect();
        families.add(reader, snapshot, selected, true).await?;
        let later = families.later_sequences(reader, snapshot, request).await?;
        families.add(reader, snapshot, later, false).await?;
        let needs_originals =
            matches!(request.kind(), RepairKind::Reprocess | RepairKind::HandBack);
        let id = snapshot.id;
        for some in Vec::from_iter(families.by_origin.values_mut()).chunks_mut(AT_ONCE) {
            let wanted = Vec::from_iter(some.iter().map(|it| {
                (
                    it.members[0].message.body,
                    needs_originals && it.selected().next().is_some(),
                )
            }));
            let bodies = wanted.clone();
            let look = move |there: &Interface| {
                Vec::from_iter(
                    bodies
                        .iter()
                        .map(|(it, _)| (there.has_body(*it), there.edit_count(it.origin()))),
                )
            };
            let kept = reader.read_again(&snapshot.name, id, look).await?;
            let sizes = reader.read_store(move |store| {
                let sizes = wanted.into_iter().map(|(body, is_needed)| {
                    let original = is_needed
                        .then(|| store.original(id, body.origin()))
                        .transpose()?;
                    Ok(original.flatten().as_ref().map(bytes_of))
                });
                sizes.collect::<Result<Vec<_>, _>>()
            });
            for ((family, (has_bodies, edits)), size) in some.iter_mut().zip(kept).zip(sizes.await?)
            {
                family
                    .members
                    .sort_unstable_by_key(|it| it.message.sequence);
                family.has_bodies = has_bodies;
                family.edits = edits;
                family.original_bytes = size;
            }
        }
        Ok(families)
    }

    /// The sequences that may have to follow the selected families, which are the only ones so far.
    async fn later_sequences(
        &self,
        reader: &Reader,
        snapshot: &Snapshot,
        request: &v1::RepairMessagesRequest,
    ) -> Result<BTreeSet<Sequence>, Failure> {
        let last = snapshot.basis.last_sequence;
        let limit = examined_max(snapshot);
        if request.selection() == RepairSelection::Missing {
            let unfinished = snapshot.finished_through.0 + 1..=last.0;
            return Ok(unfinished.map(Sequence).take(limit + 1).collect());
        }
        let mut earliest = BTreeMap::new();
        let mut all_after = snapshot.basis.last_sequence;
        for (origin, family) in &self.by_origin {
            for key in family.keys() {
                earliest.entry(key.clone()).or_insert(*origin);
            }
            let is_keyless = family.keys().next().is_none();
            if is_keyless && request.repeat_later {
                all_after = all_after.min(*origin);
            } else if snapshot.stages_set_keys || is_keyless && request.kind() != RepairKind::Resend
            {
                all_after = all_after.min(snapshot.finished_through.max(*origin));
            }
        }
        let id = snapshot.id;
        reader
            .read_store(move |store| {
                let mut later =
                    BTreeSet::from_iter((all_after.0 + 1..=last.0).map(Sequence).take(limit + 1));
                for (key, origin) in earliest {
                    if origin < all_after && later.len() <= limit {
                        later.extend(store.messages_with(
                            id,
                            IndexKey::key(&key),
                            origin,
                            limit + 1,
                        )?);
                    }
                }
                Ok(later)
            })
            .await
    }

    /// Adds sequences, their origins, and the copies that their histories name.
    async fn add(
        &mut self,
        reader: &Reader,
        snapshot: &Snapshot,
        mut open: BTreeSet<Sequence>,
        mut are_selected: bool,
    ) -> Result<(), Failure> {
        while !open.is_empty() {
            let new = std::mem::take(&mut open).into_iter();
            let new = Vec::from_iter(new.filter(|it| {
                (are_selected || *it <= snapshot.basis.last_sequence) && self.examined.insert(*it)
            }));
            if self.examined.len() > examined_max(snapshot) {
                let text = format!(
                    "the selected messages of {:?} and the later ones that they affect are more than {EXAMINED_MAX}, which \
                     is the limit; select fewer or newer ones",
                    snapshot.name
                );
                return Err(Failure::field("sequences", text));
            }
            for some in new.chunks(AT_ONCE) {
                for (sequence, member) in some
                    .iter()
                    .zip(members(reader, snapshot, some.to_vec()).await?)
                {
                    let Some(mut member) = member else {
                        self.missing.extend(are_selected.then_some(sequence));
                        continue;
                    };
                    let origin = member.message.body.origin();
                    member.is_selected = are_selected;
                    open.extend(
                        member
                            .events
                            .iter()
                            .filter_map(EventRow::copy)
                            .chain([origin]),
                    );
                    let members = &mut self.by_origin.entry(origin).or_default().members;
                    members.reserve_exact(1);
                    members.push(member);
                }
            }
            are_selected = false;
        }
        Ok(())
    }
}

const fn examined_max(snapshot: &Snapshot) -> usize {
    if snapshot.repairs.unfinished.is_some() {
        u32::MAX as usize
    } else {
        EXAMINED_MAX
    }
}

/// Reads the state before the histories, so that a history is never older than what apply compares.
async fn members(
    reader: &Reader,
    snapshot: &Snapshot,
    sequences: Vec<Sequence>,
) -> Result<Vec<Option<Member>>, Failure> {
    let id = snapshot.id;
    let look = move |there: &Interface| {
        Vec::from_iter(sequences.into_iter().map(|sequence| {
            let scopes = there.all_destinations().numbers().map(Some).chain([None]);
            let waiting = Vec::from_iter(scopes.filter_map(|destination| {
                there.waiting_copy(DeadLetterKey {
                    sequence,
                    destination,
                })
            }));
            let was_parked_ready = there
                .dead_letters
                .get(DeadLetterKey::of(sequence))
                .is_some_and(|it| it.cause == FailCause::HeldKey);
            (
                sequence,
                there.slot(sequence).cloned(),
                waiting,
                was_parked_ready,
            )
        }))
    };
    let seen = reader.read_again(&snapshot.name, id, look).await?;
    let read = move |store: &StateStore| {
        let members = seen
            .into_iter()
            .map(|(sequence, slot, waiting, was_parked_ready)| {
                let (message, status, destinations, rejected, details) = if let Some(it) = slot {
                    (
                        ResendMessage::of_slot(sequence, &it),
                        it.status,
                        it.destinations,
                        it.rejected,
                        it.details,
                    )
                } else if let Some(it) = store.record(id, sequence)? {
                    (
                        ResendMessage::of(sequence, &it),
                        it.status,
                        it.destinations,
                        it.rejected,
                        it.details,
                    )
                } else {
                    return Ok(None);
                };
                let reachable = Details::reachable(
                    details.as_deref(),
                    destinations,
                    status == Status::Ready || was_parked_ready,
                );
                let waiting = waiting.into_iter().map(|it: WaitingCopy| {
                    (it, it.at.destination.map_or(reachable, DestinationSet::of))
                });
                Ok(Some(Member {
                    message,
                    is_selected: false,
                    status,
                    destinations,
                    rejected,
                    details: details.unwrap_or_default(),
                    waiting: waiting.collect(),
                    events: store.events(id, sequence)?,
                }))
            });
        members.collect()
    };
    reader.read_store(read).await
}
