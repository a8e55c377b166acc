//! Reads the planner's input: the selected messages, the later messages whose order a repair may disturb, and all
//! copies of both. A *family* is an origin together with all its copies.

use super::request::{relates_keyless_to_all, restarts_stages};
use crate::RepairReader;
use crate::originals::bytes_of;
use ordo_core::limits::{DESTINATIONS_MAX, EDITS_MAX};
use ordo_core::{
    BodyId, DeadLetterKey, Destination, DestinationNumber, DestinationSet, EventRow, FailCause,
    GiveUpCause, IndexKey, Interface, InterfaceConfig, InterfaceId, MessageDetails, MessageKey,
    RepairBasis, Repairs, ResendMessage, Sequence, Status, WaitingCopy, WallTime,
};
use ordo_storage::StateStore;
use ordo_wire::status::Failure;
use ordo_wire::v1::{self, RepairKind, RepairSelection};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Maximum number of sequences that planning a new repair may examine. A repair that has begun is exempt: it must be
/// able to finish, although its own copies and newly ingested messages add to the count.
pub(super) const EXAMINED_MAX: usize = 1_000_000;
/// Maximum number of finished messages that are examined after a message without a key, unless they are to be repeated.
/// They are only counted, to tell the operator that later messages were delivered.
const COUNTED_MAX: u64 = 10_000;
/// Number of sequences or origins per query to the machine thread, and per read of the store.
const READ_BATCH_SIZE: usize = 500;

/// The state of an interface that the repair planner needs, captured when planning begins.
pub struct RepairSnapshot {
    pub(super) name: Arc<str>,
    pub(super) id: InterfaceId,
    pub(super) config: Arc<InterfaceConfig>,
    pub(super) basis: RepairBasis,
    pub(super) repairs: Repairs,
    pub(super) stages_set_keys: bool,
    pub(super) is_switched_back: bool,
    pub(super) has_held_keys: bool,
    /// The messages up to `forgotten_through` that hold their keys. Nothing of such a key was delivered after them.
    pub(super) expired_key_holders: BTreeSet<Sequence>,
    pub(super) finished_through: Sequence,
    pub(super) forgotten_through: Sequence,
    pub(super) backlog: u64,
    pub(super) targets: Vec<DestinationSnapshot>,
}

/// The state of one destination in a [`RepairSnapshot`].
pub(super) struct DestinationSnapshot {
    pub(super) number: DestinationNumber,
    pub(super) name: String,
    pub(super) state: Destination,
    /// The last sequence that may have been sent to the destination's consumer.
    pub(super) sent_through: Sequence,
    pub(super) has_deliveries_in_flight: bool,
    pub(super) is_being_written: bool,
    /// Late rejections up to this time count as dismissed, unless the destination still lists them as open.
    pub(super) all_dismissed_at: Option<WallTime>,
}

/// An origin and all the copies that were made from it.
#[derive(Default)]
pub(super) struct OriginFamily {
    /// The origin and its copies, in order of sequence. Never empty.
    pub(super) members: Vec<FamilyMember>,
    pub(super) has_bodies: bool,
    edits: u16,
    /// True if the interface currently has a key hold, for any key.
    may_hold_key: bool,
    /// The size of each body as it was before the stages ran, keyed by edit number (0 is the original). A body has an
    /// entry only if it is still stored and the request may start a copy from it.
    pub(super) original_bytes: BTreeMap<u16, usize>,
}

/// One message of a family: the origin or one of its copies.
pub(super) struct FamilyMember {
    pub(super) message: ResendMessage,
    pub(super) is_selected: bool,
    pub(super) status: Status,
    /// The number of stages that the message has completed.
    pub(super) stages_passed: usize,
    pub(super) destinations: DestinationSet,
    pub(super) rejected: DestinationSet,
    pub(super) details: Box<MessageDetails>,
    /// The places where this message is still waiting (unreleased, released, parked or failed), each with the
    /// destinations that await it there.
    pub(super) waiting: Vec<(WaitingCopy, DestinationSet)>,
    pub(super) events: Vec<EventRow>,
}

/// The repair planner's input: the families (origins with their copies) of the selected messages, and of the later
/// messages that the repair may affect.
#[derive(Default)]
pub(super) struct Families {
    pub(super) by_origin: BTreeMap<Sequence, OriginFamily>,
    /// The selected sequences that have no record, because it has expired or the sequence does not exist yet.
    pub(super) missing: Vec<Sequence>,
    examined: BTreeSet<Sequence>,
}

/// The leader's in-memory knowledge of the deliveries to one destination.
pub struct SentDeliveries {
    /// The last sequence that may have been sent to the destination's consumer.
    pub through: Sequence,
    /// True if a delivery has been sent and not yet answered.
    pub is_in_flight: bool,
    /// True if a relay may have passed a delivery on to its receiver, and still awaits the reply.
    pub is_being_written: bool,
}

impl RepairSnapshot {
    /// Captures the state of `interface` that the planner needs. `sent_to` reports the deliveries sent to each
    /// destination.
    pub fn of(
        interface: &Interface,
        sent_to: impl Fn(DestinationNumber) -> SentDeliveries,
    ) -> Self {
        let targets = interface.numbered_destinations().map(|(number, state)| {
            let sent = sent_to(number);
            DestinationSnapshot {
                number,
                name: interface.destination_name(number).to_owned(),
                state: state.clone(),
                sent_through: sent.through,
                has_deliveries_in_flight: sent.is_in_flight,
                is_being_written: sent.is_being_written,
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
            has_held_keys: interface.hold_scopes().next().is_some(),
            expired_key_holders: interface
                .hold_scopes()
                .flat_map(|scope| interface.holds(scope).values().map(|hold| hold.failed))
                .filter(|failed| *failed <= interface.forgotten_through)
                .collect(),
            finished_through: interface.finished_through(),
            forgotten_through: interface.forgotten_through,
            backlog: interface.backlog(),
            targets: targets.collect(),
        }
    }
}

impl RepairSnapshot {
    /// Returns true if expired records may hide later messages of the key of `origin` that were delivered.
    pub(super) fn hides_later(
        &self,
        origin: Sequence,
        request: &v1::RepairMessagesRequest,
    ) -> bool {
        let is_held =
            request.kind() == RepairKind::Redrive && self.expired_key_holders.contains(&origin);
        origin < self.forgotten_through && !is_held
    }

    /// Returns the sequence after which the later messages are examined for a selected message without a key.
    pub(super) fn examined_after(&self, request: &v1::RepairMessagesRequest) -> Sequence {
        let counted = match request.kind() {
            _ if request.repeat_later => u64::MAX,
            RepairKind::HandBack => 0,
            _ => COUNTED_MAX,
        };
        Sequence(self.finished_through.0.saturating_sub(counted)).max(self.forgotten_through)
    }
}

impl FamilyMember {
    /// True if the message got a final rejection in a stage.
    pub(super) fn is_rejected_in_stage(&self) -> bool {
        self.details.given_up == Some(GiveUpCause::Rejected)
    }
}

impl OriginFamily {
    pub(super) fn selected(&self) -> impl DoubleEndedIterator<Item = &FamilyMember> {
        self.members.iter().filter(|member| member.is_selected)
    }

    /// Returns true if an earlier version left the stages with a key, but the newest processed version has none.
    fn has_lost_key(&self) -> bool {
        let mut processed = self
            .members
            .iter()
            .filter(|member| member.status == Status::Ready);
        processed
            .next_back()
            .is_some_and(|newest| newest.message.key.is_none())
            && processed.any(|member| member.message.key.is_some())
    }

    /// Returns true if the family (an origin and its copies) includes the origin's own record, and false if that record
    /// has expired.
    pub(super) fn has_origin(&self) -> bool {
        let first = &self.members[0].message;
        first.sequence == first.body.origin()
    }

    /// True if the origin has enough edit numbers left for the worst case, in which each destination needs its own
    /// copy.
    pub(super) fn has_room_for_edits(&self) -> bool {
        usize::from(self.edits) + DESTINATIONS_MAX <= usize::from(EDITS_MAX)
    }

    /// Returns the keys whose later messages have to stay behind the new copy of this origin. Normally this is the key
    /// that the request sets, or else the keys of all versions of the origin.
    pub(super) fn ordering_keys(
        &self,
        request: &v1::RepairMessagesRequest,
    ) -> BTreeSet<MessageKey> {
        let mut keys: BTreeSet<_> = MessageKey::new(&request.key).into_iter().collect();
        // If the family (an origin and its copies) may have caused a key hold, its old keys count even when the request
        // sets a new one. For example, 6 is parked behind dead letter 5 under key A, and the repair gives 5 key B.
        // Unless 6 moves too, it stays parked with no dead letter to wait for.
        let frees_old_key =
            self.may_hold_key && self.members.iter().any(|member| !member.waiting.is_empty());

        // A version that is resent or redriven unchanged keeps its key, even if a newer copy for another destination
        // has no key.
        let keeps_key = match request.kind() {
            RepairKind::Redrive => true,
            RepairKind::Resend => {
                !request.repeat_later && self.selected().all(|member| member.message.key.is_some())
            }
            _ => false,
        };
        let ignores_old_keys = if keys.is_empty() {
            self.has_lost_key() && !keeps_key
        } else {
            !frees_old_key
        };
        if ignores_old_keys {
            return keys;
        }
        for member in &self.members {
            keys.extend(member.message.key.clone());
            if restarts_stages(request) {
                keys.extend(member.details.starting_key().cloned());
            }
        }
        keys
    }

    /// Returns the ids of the stored bodies (the original, or an operator's edit) from which the request may start a
    /// copy.
    fn starting_bodies(&self, request: &v1::RepairMessagesRequest) -> BTreeSet<BodyId> {
        let original = BodyId::of(self.members[0].message.body.origin());
        let mut bodies = BTreeSet::new();
        if self.selected().next().is_none() {
            return bodies;
        }
        if restarts_stages(request) || request.kind() == RepairKind::HandBack {
            bodies.insert(original);
        }
        if request.kind() == RepairKind::Reprocess {
            let edits = self
                .members
                .iter()
                .filter_map(|member| member.details.edit());
            bodies.extend(edits.map(|edit| original.edited(edit.number)));
        }
        bodies
    }
}

impl Families {
    pub(super) async fn read(
        reader: &impl RepairReader,
        snapshot: &RepairSnapshot,
        request: &v1::RepairMessagesRequest,
    ) -> Result<Self, Failure> {
        let mut families = Self::default();
        let selected = request.sequences.iter().copied().map(Sequence).collect();
        families.add(reader, snapshot, selected, true).await?;
        let later = families.later_sequences(reader, snapshot, request).await?;
        families.add(reader, snapshot, later, false).await?;
        let id = snapshot.id;
        for some in families
            .by_origin
            .values_mut()
            .collect::<Vec<_>>()
            .chunks_mut(READ_BATCH_SIZE)
        {
            let wanted: Vec<_> = some
                .iter()
                .map(|family| {
                    (
                        family.members[0].message.body,
                        family.starting_bodies(request),
                    )
                })
                .collect();
            let bodies = wanted.clone();
            let look = move |interface: &Interface| {
                bodies
                    .iter()
                    .map(|(body, _)| {
                        (
                            interface.has_body(*body),
                            interface.edit_count(body.origin()),
                        )
                    })
                    .collect::<Vec<_>>()
            };
            let kept = reader.read_again(&snapshot.name, id, look).await?;
            let sizes = reader.read_store(move |store| {
                let sizes = wanted.into_iter().map(|(_, bodies)| {
                    let mut sizes = BTreeMap::new();
                    for body in bodies {
                        if let Some(original) = store.body_before_stages(id, body)? {
                            sizes.insert(body.edits(), bytes_of(&original));
                        }
                    }
                    Ok(sizes)
                });
                sizes.collect::<Result<Vec<_>, _>>()
            });
            for ((family, (has_bodies, edits)), size) in some.iter_mut().zip(kept).zip(sizes.await?)
            {
                family.has_bodies = has_bodies;
                family.edits = edits;
                family.original_bytes = size;
            }
        }
        Ok(families)
    }

    /// Returns the sequences that may have to be moved or repeated behind the selected families (origins with their
    /// copies). Must be called while `by_origin` contains only the selected families.
    ///
    /// The search index supplies the later messages of known keys. Where a key is absent or may change, all sequences
    /// after `all_after` are candidates too.
    async fn later_sequences(
        &self,
        reader: &impl RepairReader,
        snapshot: &RepairSnapshot,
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
            let keys = family.ordering_keys(request);
            let is_keyless = keys.is_empty() && relates_keyless_to_all(request);
            for key in keys {
                earliest.entry(key).or_insert(*origin);
            }
            if is_keyless && family.has_lost_key() {
                all_after = all_after.min(snapshot.forgotten_through.max(*origin));
            } else if is_keyless {
                all_after = all_after.min(snapshot.examined_after(request).max(*origin));
            } else if snapshot.stages_set_keys {
                all_after = all_after.min(snapshot.finished_through.max(*origin));
            }
        }
        let id = snapshot.id;
        // Dead letters and open late rejections are kept beyond the retention period, but the search index may have
        // dropped them. They are therefore read from the state, whatever their keys.
        let first = self.by_origin.keys().next().copied().unwrap_or(last);
        let outlived = reader.read_again(&snapshot.name, id, move |interface| {
            interface
                .outlived_after(first)
                .take(limit + 1)
                .collect::<Vec<_>>()
        });
        let outlived = outlived.await?;
        reader
            .read_store(move |store| {
                let mut later: BTreeSet<_> = (all_after.0 + 1..=last.0)
                    .map(Sequence)
                    .take(limit + 1)
                    .collect();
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
                later.extend(outlived);
                Ok(later)
            })
            .await
    }

    /// Loads the sequences in `open`, and then transitively their origins and the copies named in their histories.
    /// `are_selected` applies only to the sequences passed in.
    async fn add(
        &mut self,
        reader: &impl RepairReader,
        snapshot: &RepairSnapshot,
        mut open: BTreeSet<Sequence>,
        mut are_selected: bool,
    ) -> Result<(), Failure> {
        while !open.is_empty() {
            let mut expired = Vec::new();
            let new = std::mem::take(&mut open).into_iter();
            let new: Vec<_> = new
                .filter(|sequence| {
                    (are_selected || *sequence <= snapshot.basis.last_sequence)
                        && self.examined.insert(*sequence)
                })
                .collect();
            if self.examined.len() > examined_max(snapshot) {
                let text = format!(
                    "the selected messages of {:?} and the later ones that they affect are more than {EXAMINED_MAX}, which \
                     is the limit; select fewer or newer ones",
                    snapshot.name
                );
                return Err(Failure::field("sequences", text));
            }
            for some in new.chunks(READ_BATCH_SIZE) {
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
                    let family = self.by_origin.entry(origin).or_default();
                    family.may_hold_key = snapshot.has_held_keys;
                    let members = &mut family.members;
                    if members.is_empty() && origin <= snapshot.forgotten_through {
                        expired.push(origin);
                    }
                    members.reserve_exact(1);
                    let place = members.partition_point(|other| other.message.sequence < *sequence);
                    members.insert(place, member);
                }
            }
            // Copies are normally found through the events of the messages that they were copied from. For an expired
            // origin those events may be gone, so its copies are looked up in the search index.
            for some in expired.chunks(READ_BATCH_SIZE) {
                let origins = some.to_vec();
                let id = snapshot.id;
                let copies = reader.read_store(move |store| {
                    let copies = origins.into_iter().map(|origin| {
                        store.messages_with(id, IndexKey::origin(origin), origin, EXAMINED_MAX)
                    });
                    copies.collect::<Result<Vec<_>, _>>()
                });
                open.extend(copies.await?.into_iter().flatten());
            }
            are_selected = false;
        }
        Ok(())
    }
}

const fn examined_max(snapshot: &RepairSnapshot) -> usize {
    if snapshot.repairs.unfinished.is_some() {
        u32::MAX as usize
    } else {
        EXAMINED_MAX
    }
}

/// Reads the planner's view of the message at each sequence, with `None` for a sequence that has no record.
///
/// The state is read before the histories, because apply validates a plan only against the state. In the opposite
/// order, an edit between the two reads would be missing from the history, and apply would still accept the plan.
async fn members(
    reader: &impl RepairReader,
    snapshot: &RepairSnapshot,
    sequences: Vec<Sequence>,
) -> Result<Vec<Option<FamilyMember>>, Failure> {
    let id = snapshot.id;
    let look = move |interface: &Interface| {
        sequences
            .into_iter()
            .map(|sequence| {
                let scopes = interface
                    .all_destinations()
                    .numbers()
                    .map(Some)
                    .chain([None]);
                let waiting: Vec<_> = scopes
                    .filter_map(|destination| {
                        interface.waiting_copy(DeadLetterKey {
                            sequence,
                            destination,
                        })
                    })
                    .collect();
                let was_parked_ready = interface
                    .dead_letters
                    .get(DeadLetterKey::of(sequence))
                    .is_some_and(|dead_letter| dead_letter.cause == FailCause::HeldKey);
                (
                    sequence,
                    interface.slot(sequence).cloned(),
                    waiting,
                    was_parked_ready,
                )
            })
            .collect::<Vec<_>>()
    };
    let seen = reader.read_again(&snapshot.name, id, look).await?;
    let read = move |store: &StateStore| {
        let members = seen
            .into_iter()
            .map(|(sequence, slot, waiting, was_parked_ready)| {
                let (message, stages_passed, status, destinations, rejected, details) =
                    if let Some(slot) = slot {
                        (
                            ResendMessage::of_slot(sequence, &slot),
                            slot.stages_passed().into(),
                            slot.status,
                            slot.destinations,
                            slot.rejected,
                            slot.details,
                        )
                    } else if let Some(record) = store.record(id, sequence)? {
                        (
                            ResendMessage::of(sequence, &record),
                            record.stage_times.len(),
                            record.status,
                            record.destinations,
                            record.rejected,
                            record.details,
                        )
                    } else {
                        return Ok(None);
                    };
                let reachable = MessageDetails::reachable(
                    details.as_deref(),
                    destinations,
                    status == Status::Ready || was_parked_ready,
                );
                let waiting = waiting.into_iter().map(|copy: WaitingCopy| {
                    (
                        copy,
                        copy.at.destination.map_or(reachable, DestinationSet::of),
                    )
                });
                Ok(Some(FamilyMember {
                    message,
                    is_selected: false,
                    status,
                    stages_passed,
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
