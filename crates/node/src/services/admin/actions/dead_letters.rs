//! Redrives and discards dead letters, either one by its sequence or all that match a filter.

use super::OperatorActions;
use crate::calls::arguments::{LIST_MAX, bounded, turn_of};
use crate::calls::change::unexpected;
use crate::calls::convert::dead_letters::dead_letter_to_proto;
use crate::calls::convert::interfaces::stage_names;
use crate::calls::response_size::ResponseSize;
use crate::leader::LeaderView;
use crate::queries::overtaken::{ReenteringMessage, overtaken_within};
use crate::search::dead_letters::{Convert, DeadLetterSelection};
use crate::services::admin::disclosure::Disclosure;
use ordo_core::{
    Command, DeadLetter, DeadLetterKey, DiscardDeadLetter, DiscardDeadLetters, Interface,
    InterfaceId, RedriveDeadLetter, RedriveDeadLetters, Reply, Sequence,
};
use ordo_wire::status::Failure;
use ordo_wire::v1;
use std::collections::{BTreeMap, BTreeSet};

/// A dead letter that was selected for a redrive, with the redrive's effect on the order of messages.
#[derive(Clone, Debug)]
struct PlannedRedrive {
    at: DeadLetterKey,
    again: Option<ReenteringMessage>,
    redrive: v1::Redrive,
    stages: Vec<String>,
}

/// A dead letter that was selected to be discarded, as (key, entry for the response).
type PlannedDiscard = (DeadLetterKey, v1::DeadLetter);

impl OperatorActions {
    pub(crate) async fn discard(
        &self,
        request: v1::DiscardDeadLetterRequest,
    ) -> Result<v1::DiscardDeadLetterResponse, Failure> {
        let (interface, key) = self
            .reader
            .dead_letter_key(&request.interface, request.sequence, &request.destination)
            .await?;
        self.change(Command::DiscardDeadLetter(DiscardDeadLetter {
            interface,
            key,
            turn: turn_of(request.turn),
        }))
        .await?;
        Ok(v1::DiscardDeadLetterResponse {})
    }

    pub(crate) async fn redrive(
        &self,
        request: v1::RedriveDeadLetterRequest,
    ) -> Result<v1::RedriveDeadLetterResponse, Failure> {
        let (interface, key) = self
            .reader
            .dead_letter_key(&request.interface, request.sequence, &request.destination)
            .await?;
        let edit = match request.edit {
            Some(edit) => Some(self.edit(&request.interface, key, edit).await?),
            None => None,
        };
        let redrive = RedriveDeadLetter {
            interface,
            key,
            in_place_only: request.in_place_only,
            edit,
            turn: turn_of(request.turn),
        };
        // Read the dead letter before the redrive, because afterward it may be resolved and disappear at any moment.
        let look = move |_: &Interface, view: &LeaderView<'_>| {
            view.dead_letter(interface, key)
                .and_then(|dead_letter| ReenteringMessage::of_dead_letter(&dead_letter))
        };
        let again = self
            .reader
            .read_interface(&request.interface, true, look)
            .await?;
        let reply = self.change(Command::RedriveDeadLetter(redrive)).await?;
        let Reply::Redriven { in_place, sequence } = reply else {
            return Err(unexpected(&reply));
        };
        let again = if in_place {
            Vec::new()
        } else {
            again.into_iter().collect()
        };
        let overtaken = self
            .reader
            .overtaken_after(interface, again, sequence)
            .await?;
        Ok(v1::RedriveDeadLetterResponse {
            in_place,
            sequence: sequence.0,
            overtaken_by_key: overtaken.counts.iter().sum(),
            is_order_unknown: overtaken.unknown.contains(&true),
        })
    }

    pub(crate) async fn redrive_all(
        &self,
        request: v1::RedriveDeadLettersRequest,
        disclosure: &Disclosure,
    ) -> Result<v1::RedriveDeadLettersResponse, Failure> {
        let name = &request.interface;
        let filter = request.filter;
        let search = disclosure.dead_letter_search(filter.as_ref())?;
        let (interface, selected) = self
            .select_changeable(name, filter, (request.limit, true), plan_redrive)
            .await?;
        if let Some(parameters) = search {
            disclosure.record_search(parameters).await?;
        }
        let mut found = selected.found;
        let mut applied = None;
        if !request.dry_run && !found.is_empty() {
            let keys = found.iter().map(|found| found.at).collect();
            let redrive = RedriveDeadLetters { interface, keys };
            let reply = self.change(Command::RedriveDeadLetters(redrive)).await?;
            let Reply::RedrivenAll {
                watermark, first, ..
            } = reply
            else {
                return Err(unexpected(&reply));
            };
            applied = Some((watermark, first));
        }
        if let Some((watermark, first)) = applied {
            assign_new_sequences(&mut found, watermark, first);
        }
        discount_own_block(&mut found);
        let at_the_tail = found.iter_mut().filter(|found| !found.redrive.in_place);
        let keyed = at_the_tail.filter_map(|found| Some((found.again.take()?, &mut found.redrive)));
        let (again, redrives): (Vec<_>, Vec<_>) = keyed.unzip();
        let within = overtaken_within(&again);
        let overtaken = match applied {
            Some((_, first)) => self.reader.overtaken_after(interface, again, first).await?,
            None => {
                self.reader
                    .overtaken(interface, again, Sequence(u64::MAX))
                    .await?
            }
        };
        for (index, redrive) in redrives.into_iter().enumerate() {
            redrive.overtaken_by_key = overtaken.counts[index] + within[index];
            redrive.is_order_unknown = overtaken.unknown[index];
        }
        let stages: BTreeSet<_> = found
            .iter()
            .flat_map(|dead_letter| &dead_letter.stages)
            .collect();
        Ok(v1::RedriveDeadLettersResponse {
            stages: stages.into_iter().cloned().collect(),
            redrives: found.into_iter().map(|found| found.redrive).collect(),
            more: selected.more,
            being_redriven: selected.being_redriven,
            key_held: selected.key_held,
            keys_counted_from: overtaken.counted_from.0,
        })
    }

    pub(crate) async fn discard_all(
        &self,
        request: v1::DiscardDeadLettersRequest,
        disclosure: &Disclosure,
    ) -> Result<v1::DiscardDeadLettersResponse, Failure> {
        let discarded: Convert<PlannedDiscard> =
            |interface, at, dead_letter| (at, dead_letter_to_proto(interface, at, dead_letter));
        let name = &request.interface;
        let filter = request.filter;
        let search = disclosure.dead_letter_search(filter.as_ref())?;
        let (interface, mut selected) = self
            .select_changeable(name, filter, (request.limit, false), discarded)
            .await?;
        // Discard only as many dead letters as the response can list.
        let fits = ResponseSize::page()
            .add_while_fits(selected.found.iter().map(|(_, dead_letter)| dead_letter));
        selected.more |= fits < selected.found.len();
        selected.found.truncate(fits);
        let (keys, dead_letters): (Vec<_>, Vec<_>) = selected.found.into_iter().unzip();
        let response = v1::DiscardDeadLettersResponse {
            dead_letters,
            more: selected.more,
            being_redriven: selected.being_redriven,
            key_held: selected.key_held,
            withheld: false,
        };
        // Write the audit row before discarding. Otherwise a failure to write the row would fail a call whose change
        // was already made.
        let response = disclosure
            .disclose_dead_letters(response, search, |response| &response.dead_letters)
            .await?;
        if !request.dry_run && !keys.is_empty() {
            let discard = DiscardDeadLetters { interface, keys };
            self.change(Command::DiscardDeadLetters(discard)).await?;
        }
        Ok(response)
    }

    /// Selects up to `limit` dead letters that match the filter and can be changed now. They are ordered by origin if
    /// `by_origin` is set, and otherwise by sequence.
    async fn select_changeable<T: Send + 'static>(
        &self,
        name: &str,
        filter: Option<v1::DeadLetterFilter>,
        (limit, by_origin): (u32, bool),
        convert: Convert<T>,
    ) -> Result<(InterfaceId, DeadLetterSelection<T>), Failure> {
        let (interface, filter) = self.reader.dead_letter_filter(name, filter).await?;
        let mut selection =
            DeadLetterSelection::new(filter, bounded(limit, LIST_MAX, LIST_MAX), convert);
        (selection.idle_only, selection.by_origin) = (true, by_origin);
        let selected = self
            .reader
            .select(name, interface, Sequence::ZERO, selection);
        Ok((interface, selected.await?))
    }
}

fn plan_redrive(
    interface: &Interface,
    at: DeadLetterKey,
    dead_letter: &DeadLetter,
) -> PlannedRedrive {
    let destination = at.destination.map(|at| interface.destination_name(at));
    let mut found = PlannedRedrive {
        at,
        again: ReenteringMessage::of_dead_letter(dead_letter),
        stages: stage_names(&interface.config, interface.stages_left_of(dead_letter)),
        redrive: v1::Redrive {
            sequence: at.sequence.0,
            destination: destination.unwrap_or_default().to_owned(),
            ..v1::Redrive::default()
        },
    };
    found.update_placement(interface.watermark);
    found
}

/// Updates the planned redrives with the outcome of apply, because the watermark may have moved since they were
/// planned. Those that were not redriven in place got consecutive sequences from `first` on, in the order of `found`.
fn assign_new_sequences(found: &mut [PlannedRedrive], watermark: Sequence, first: Sequence) {
    let mut next = first;
    for found in found {
        found.update_placement(watermark);
        if !found.redrive.in_place {
            found.redrive.redriven_as = next.0;
            next = next.next();
        }
    }
}

/// Corrects `overtaken_by` for messages that are redriven together. A later sequence has not overtaken a message if it
/// is redriven behind that message for the same destinations.
fn discount_own_block(found: &mut [PlannedRedrive]) {
    // The sequences redriven behind the current one, in descending order, by destination (`None` for failures in a
    // stage).
    let mut behind: BTreeMap<_, Vec<Sequence>> = BTreeMap::new();
    for found in found
        .iter_mut()
        .rev()
        .filter(|found| !found.redrive.in_place)
    {
        let DeadLetterKey {
            sequence,
            destination,
        } = found.at;
        let later_among =
            |sequences: &Vec<Sequence>| sequences.partition_point(|other| *other > sequence);
        let mut later = 0;
        if destination.is_some() {
            later = behind.get(&None).map_or(0, later_among);
        }
        let same_place = behind.entry(destination).or_default();
        let position = later_among(same_place);
        same_place.insert(position, sequence);
        let overtaken_by = &mut found.redrive.overtaken_by;
        *overtaken_by = overtaken_by.saturating_sub((later + position) as u64);
    }
}

impl PlannedRedrive {
    /// Sets whether the redrive is in place or at the tail, and how many sequences have overtaken the message, given
    /// `watermark`.
    fn update_placement(&mut self, watermark: Sequence) {
        let redrive = &mut self.redrive;
        redrive.in_place = self.at.is_in_place(watermark);
        redrive.redriven_as = if redrive.in_place {
            redrive.sequence
        } else {
            0
        };
        redrive.overtaken_by = watermark.0.saturating_sub(redrive.sequence);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ordo_core::DestinationNumber;

    #[test]
    fn new_sequences_follow_the_watermark_at_which_the_redrive_was_applied() {
        let dead_letter = |sequence, destination: Option<u8>| PlannedRedrive {
            at: DeadLetterKey {
                sequence: Sequence(sequence),
                destination: destination.map(DestinationNumber),
            },
            again: None,
            stages: Vec::new(),
            redrive: v1::Redrive {
                sequence,
                ..v1::Redrive::default()
            },
        };
        let mut found = [
            dead_letter(3, Some(0)),
            dead_letter(3, Some(1)),
            dead_letter(5, None),
            dead_letter(6, None),
        ];
        for found in &mut found {
            found.update_placement(Sequence(4));
        }
        let placed = found.each_ref().map(|found| found.redrive.in_place);
        assert_eq!(placed, [false, false, true, true]);
        // The fifth was released before the redrive was applied.
        assign_new_sequences(&mut found, Sequence(5), Sequence(10));
        let settled = found.each_ref().map(|found| {
            let redrive = &found.redrive;
            (redrive.in_place, redrive.redriven_as, redrive.overtaken_by)
        });
        let expected = [(false, 10, 2), (false, 11, 2), (false, 12, 0), (true, 6, 0)];
        assert_eq!(settled, expected);
        discount_own_block(&mut found);
        assert_eq!(found.map(|found| found.redrive.overtaken_by), [1, 1, 0, 0]);
    }
}
