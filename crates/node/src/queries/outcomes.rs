//! Determines the final outcome of messages across their copies.
//!
//! A redrive, resend or correction gets its own sequence, so the status of one sequence does not say whether its
//! contents have reached a destination. The copies are found through each message's history, which names them at every
//! feature level.

use super::StateReader;
use crate::calls::convert::messages::{status_of, was_delivered_to};
use crate::leader::LeaderView;
use ordo_core::{
    DeadLetterKey, Destination, DestinationNumber, EventKind, Interface, InterfaceId, Record,
    Sequence, Slot, Status,
};
use ordo_storage::{StateStore, StoreError};
use ordo_wire::status::Failure;
use ordo_wire::v1::{self, MessageEventKind, MessageStatus};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of message histories that are read to find the copies of one origin.
const FOLLOWED_PER_ORIGIN: usize = 1_000;
/// Maximum number of message histories that one call reads on one interface.
const FOLLOWED_MAX: usize = 20_000;
/// Number of sequences examined in one query on the machine thread.
const EXAMINED_AT_ONCE: usize = 500;

/// An origin and all copies that were made from it.
#[derive(Default)]
struct MessageFamily {
    /// The sequences of an origin and all its copies. The value is true for a correction and for copies of a
    /// correction.
    members: BTreeMap<Sequence, bool>,
    is_incomplete: bool,
}

/// The status of one sequence at each of its destinations.
struct SequenceStatus {
    /// True if the message has passed all stages. Until then a stage may still change the destinations.
    is_routed: bool,
    /// The message's status at each destination that it is addressed to, by destination name.
    statuses: BTreeMap<String, MessageStatus>,
}

/// What the in-memory state knows about a sequence: the status of an unfinished message, or the destinations needed to
/// interpret a finished message's stored record.
enum SequenceInState {
    Unfinished(SequenceStatus),
    Finished(Vec<DestinationAtRelease>),
}

/// A destination that existed when a sequence was released.
struct DestinationAtRelease {
    name: String,
    number_then: DestinationNumber,
    /// True if the sequence is parked behind a key hold, either at this destination or in a stage.
    is_parked: bool,
}

impl StateReader {
    /// Fills in the outcomes of `messages`, which belong to one interface. Their event histories must not have been
    /// shortened yet.
    pub(super) async fn add_outcomes(
        &self,
        interface: InterfaceId,
        messages: &mut [v1::Message],
    ) -> Result<(), Failure> {
        let related = messages
            .iter()
            .filter(|message| may_have_relatives(message));
        let related: Vec<_> = related
            .map(|message| (Sequence(message.origin), Sequence(message.sequence)))
            .collect();
        let families = if related.is_empty() {
            BTreeMap::new()
        } else {
            let read = move |store: &StateStore| families(store, interface, &related);
            self.read_store(read).await?
        };
        let relatives = families
            .values()
            .flat_map(|family| family.members.keys().copied());
        let own = messages.iter().map(|message| Sequence(message.sequence));
        let sequences: BTreeSet<_> = own.chain(relatives).collect();
        let standings = self
            .sequence_statuses(interface, sequences.into_iter().collect::<Vec<_>>())
            .await?;
        let alone = MessageFamily::default();
        for message in messages {
            let family = families.get(&Sequence(message.origin)).unwrap_or(&alone);
            message.outcomes = outcomes(Sequence(message.sequence), family, &standings);
            message.resends = resends(
                Sequence(message.sequence),
                &message.outcomes,
                family,
                &standings,
            );
            message.outcomes_incomplete = family.is_incomplete;
        }
        Ok(())
    }

    /// Returns the status of each of `sequences` that is still kept.
    async fn sequence_statuses(
        &self,
        id: InterfaceId,
        sequences: Vec<Sequence>,
    ) -> Result<BTreeMap<Sequence, SequenceStatus>, Failure> {
        let mut standings = BTreeMap::new();
        for some in sequences.chunks(EXAMINED_AT_ONCE) {
            let some = some.to_vec();
            let look = move |view: LeaderView<'_>| {
                let interface = view.state.interface(id)?;
                let seen = some
                    .into_iter()
                    .map(|at| (at, sequence_in_state(interface, at)));
                Some(seen.collect::<Vec<_>>())
            };
            let seen = self.read(true, look).await?.unwrap_or_default();
            let read = move |store: &StateStore| {
                let mut standings = Vec::new();
                for (at, seen) in seen {
                    let standing = match seen {
                        SequenceInState::Unfinished(standing) => Some(standing),
                        SequenceInState::Finished(places) => {
                            let record = store.record(id, at)?;
                            record.map(|record| of_record(&record, places))
                        }
                    };
                    standings.extend(standing.map(|standing| (at, standing)));
                }
                Ok(standings)
            };
            standings.extend(self.read_store(read).await?);
        }
        Ok(standings)
    }
}

fn may_have_relatives(message: &v1::Message) -> bool {
    use MessageEventKind::{Corrected, Redriven, Reprocessed, Resent};
    let mut events = message.events.iter();
    message.origin != message.sequence
        || events.any(|event| matches!(event.kind(), Redriven | Resent | Reprocessed | Corrected))
}

/// Finds the family (the origin and all its copies) of each (origin, sequence) pair in `related`, by following the
/// copies named in their histories. The search also starts from each sequence, because an origin's history expires
/// before those of its copies.
fn families(
    store: &StateStore,
    interface: InterfaceId,
    related: &[(Sequence, Sequence)],
) -> Result<BTreeMap<Sequence, MessageFamily>, StoreError> {
    let mut families = BTreeMap::<Sequence, MessageFamily>::new();
    let mut followed = 0;
    for &(origin, sequence) in related {
        let family = families.entry(origin).or_default();
        let mut open = vec![(sequence, false), (origin, false)];
        while let Some((at, is_correction)) = open.pop() {
            if family.members.contains_key(&at) {
                continue;
            }
            if family.members.len() >= FOLLOWED_PER_ORIGIN || followed >= FOLLOWED_MAX {
                family.is_incomplete = true;
                break;
            }
            followed += 1;
            family.members.insert(at, is_correction);
            for event in store.events(interface, at)? {
                let is_correction = is_correction || event.kind == EventKind::Corrected;
                open.extend(event.copy().map(|copy| (copy, is_correction)));
            }
        }
    }
    Ok(families)
}

fn sequence_in_state(interface: &Interface, sequence: Sequence) -> SequenceInState {
    let places = interface
        .numbered_destinations()
        .filter_map(|(now, state)| {
            let is_parked = [None, Some(now)].into_iter().any(|destination| {
                let at = DeadLetterKey {
                    sequence,
                    destination,
                };
                interface
                    .dead_letters
                    .get(at)
                    .is_some_and(|dead_letter| dead_letter.parked)
            });
            let place = DestinationAtRelease {
                name: interface.destination_name(now).to_owned(),
                number_then: state.number_at(sequence, now)?,
                is_parked,
            };
            Some((place, state))
        });
    let Some(slot) = interface.slot(sequence) else {
        return SequenceInState::Finished(places.map(|(place, _)| place).collect());
    };
    let meant = places.filter(|(place, _)| slot.destinations.contains(place.number_then));
    let statuses = meant.map(|(place, destination)| {
        let status = of_slot(sequence, slot, place.number_then, destination);
        (place.name, status)
    });
    SequenceInState::Unfinished(SequenceStatus {
        is_routed: slot.status == Status::Ready,
        statuses: statuses.collect(),
    })
}

fn of_slot(
    sequence: Sequence,
    slot: &Slot,
    number: DestinationNumber,
    destination: &Destination,
) -> MessageStatus {
    match slot.status_for(number) {
        Status::Ready if slot.rejected.contains(number) => MessageStatus::Skipped,
        Status::Ready if sequence <= destination.checkpoint => MessageStatus::Delivered,
        status => status_of(status),
    }
}

fn of_record(record: &Record, places: Vec<DestinationAtRelease>) -> SequenceStatus {
    let details = record.details.as_deref();
    let meant = places
        .into_iter()
        .filter(|place| record.destinations.contains(place.number_then));
    let statuses = meant.map(|place| {
        let number = place.number_then;
        let status = if was_delivered_to(record, number) {
            MessageStatus::Delivered
        } else if record.status == Status::Cancelled
            || details.is_some_and(|details| details.cancelled_for.contains(number))
        {
            MessageStatus::Cancelled
        } else if place.is_parked {
            MessageStatus::Parked
        } else {
            MessageStatus::Skipped
        };
        (place.name, status)
    });
    SequenceStatus {
        is_routed: record.status == Status::Ready,
        statuses: statuses.collect(),
    }
}

/// Returns the outcome of `sequence` at each destination that it is addressed to. The outcome is that of the newest
/// version in the family (the origin and all its copies), except that a delivery is final. If `sequence` itself was
/// delivered, that delivery is the one reported.
fn outcomes(
    sequence: Sequence,
    family: &MessageFamily,
    standings: &BTreeMap<Sequence, SequenceStatus>,
) -> Vec<v1::MessageOutcome> {
    let Some(own) = standings.get(&sequence) else {
        return Vec::new();
    };
    let mut members = family.members.clone();
    members.entry(sequence).or_insert(false);
    // By destination name: the outcome so far, and whether a version that passed its stages was addressed there.
    let mut found: BTreeMap<&str, (v1::MessageOutcome, bool)> = BTreeMap::new();
    for (at, corrected) in members {
        let Some(standing) = standings.get(&at) else {
            continue;
        };
        // Drop the destinations of versions that never passed their stages, since this later copy may be routed to
        // fewer destinations.
        found.retain(|_, (_, is_routed)| *is_routed);
        for (name, status) in &standing.statuses {
            let is_delivered = |(outcome, _): &(v1::MessageOutcome, bool)| {
                outcome.status() == MessageStatus::Delivered
            };
            let is_own_delivery = at == sequence && *status == MessageStatus::Delivered;
            if is_own_delivery || !found.get(name.as_str()).is_some_and(is_delivered) {
                let outcome = v1::MessageOutcome {
                    destination: name.clone(),
                    status: (*status).into(),
                    sequence: at.0,
                    corrected,
                };
                let was_routed = found.contains_key(name.as_str());
                found.insert(name, (outcome, was_routed || standing.is_routed));
            }
        }
    }
    found.retain(|name, _| !own.is_routed || own.statuses.contains_key(*name));
    found.into_values().map(|(outcome, _)| outcome).collect()
}

/// Returns, for each destination, the newest copy after `sequence` that `outcomes` omits because an earlier delivery is
/// the final outcome there.
fn resends(
    sequence: Sequence,
    outcomes: &[v1::MessageOutcome],
    family: &MessageFamily,
    standings: &BTreeMap<Sequence, SequenceStatus>,
) -> Vec<v1::MessageOutcome> {
    let newest = |outcome: &v1::MessageOutcome| {
        let later = family
            .members
            .range(sequence.max(Sequence(outcome.sequence)).next()..);
        later.rev().find_map(|(at, corrected)| {
            Some(v1::MessageOutcome {
                destination: outcome.destination.clone(),
                status: (*standings.get(at)?.statuses.get(&outcome.destination)?).into(),
                sequence: at.0,
                corrected: *corrected,
            })
        })
    };
    outcomes.iter().filter_map(newest).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use MessageStatus::{Delivered, Pending, Skipped};

    type Member<'a> = (bool, &'a [(&'a str, MessageStatus)]);

    /// The outcomes of one sequence of a family whose members are numbered from 1.
    fn of(sequence: u64, members: &[Member<'_>]) -> String {
        let mut family = MessageFamily::default();
        let mut standings = BTreeMap::new();
        for (at, &(is_routed, statuses)) in (1..).map(Sequence).zip(members) {
            let statuses = statuses.iter().map(|&(name, it)| (name.to_owned(), it));
            let statuses = statuses.collect();
            family.members.insert(at, false);
            standings.insert(
                at,
                SequenceStatus {
                    is_routed,
                    statuses,
                },
            );
        }
        let outcomes = outcomes(Sequence(sequence), &family, &standings);
        let resends = resends(Sequence(sequence), &outcomes, &family, &standings);
        let texts = outcomes
            .iter()
            .chain(&resends)
            .map(|it| format!("{} {:?} {}", it.destination, it.status(), it.sequence));
        texts.collect::<Vec<_>>().join(", ")
    }

    #[test]
    fn a_delivery_is_final_and_otherwise_the_newest_copy_counts() {
        let members: [Member<'_>; 4] = [
            (true, &[("a", Delivered), ("b", Skipped)]),
            (true, &[("b", Skipped)]),
            (true, &[("b", Delivered)]),
            (true, &[("a", Skipped)]),
        ];
        assert_eq!(of(1, &members[..2]), "a Delivered 1, b Skipped 2");
        assert_eq!(of(1, &members), "a Delivered 1, b Delivered 3, a Skipped 4");
        assert_eq!(of(2, &members), "b Delivered 3");
        assert_eq!(of(4, &members), "a Delivered 1");
    }

    #[test]
    fn a_message_that_failed_in_a_stage_has_the_destinations_of_its_copy() {
        let failed: Member<'_> = (false, &[("a", Skipped), ("b", Skipped)]);
        let pending: Member<'_> = (false, &[("a", Pending), ("b", Pending)]);
        assert_eq!(of(1, &[failed, pending]), "a Pending 2, b Pending 2");
        assert_eq!(
            of(1, &[failed, (true, &[("b", Delivered)])]),
            "b Delivered 2"
        );
    }
}
