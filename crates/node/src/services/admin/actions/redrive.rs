//! Redrives dead letters, either one by its sequence or all that match a filter. Only the redrive of one unreleased
//! message is a command of its own; all others run as repairs.

use super::OperatorActions;
use super::resend::require_kept;
use crate::calls::arguments::turn_of;
use crate::calls::change::unexpected;
use crate::calls::convert::interfaces::stage_names;
use crate::leader::LeaderView;
use crate::services::admin::disclosure::Disclosure;
use ordo_core::{
    Command, DeadLetter, DeadLetterKey, EventKind, Interface, InterfaceId, RedriveDeadLetter,
    Refusal, Reply,
};
use ordo_repair::{CompletedRepair, PlannedRedrive};
use ordo_storage::{StateStore, StoreError};
use ordo_wire::status::Failure;
use ordo_wire::v1::{self, Reason, RepairKind, RepairSelection};
use std::collections::{BTreeMap, BTreeSet};

/// A dead letter that a filter has selected.
struct SelectedDeadLetter {
    at: DeadLetterKey,
    /// The name of its destination; empty for a failure in a stage.
    destination: String,
    stages_left: Vec<String>,
}

impl OperatorActions {
    pub(crate) async fn redrive(
        &self,
        request: v1::RedriveDeadLetterRequest,
    ) -> Result<v1::RedriveDeadLetterResponse, Failure> {
        let name = &request.interface;
        let (interface, key) = self
            .reader
            .dead_letter_key(name, request.sequence, &request.destination)
            .await?;
        let look = move |interface: &Interface, _: &LeaderView<'_>| {
            let dead_letters = &interface.dead_letters;
            let is_idle = dead_letters.get(key).is_some_and(|found| !found.parked)
                && dead_letters.redriven_as(key).is_none();
            is_idle && !key.is_in_place(interface.watermark)
        };
        let may_append = !request.in_place_only && request.turn == 0;
        if !(may_append && self.reader.read_interface(name, false, look).await?) {
            // Apply also says why a dead letter cannot be redriven at all.
            let edit = match request.edit.clone() {
                Some(edit) => Some(self.edit(name, key, edit).await?),
                None => None,
            };
            let command = Command::RedriveDeadLetter(RedriveDeadLetter {
                interface,
                key,
                in_place_only: true,
                edit,
                turn: turn_of(request.turn),
            });
            match self.change(command).await {
                Ok(Reply::Redriven { in_place, sequence }) => {
                    return Ok(v1::RedriveDeadLetterResponse {
                        in_place,
                        sequence: sequence.0,
                        ..Default::default()
                    });
                }
                Ok(other) => return Err(unexpected(&other)),
                Err(failure) if failure.reason == Reason::Released && may_append => {}
                Err(failure) => return Err(failure),
            }
        }
        let repair = v1::RepairMessagesRequest {
            interface: request.interface,
            repeat_later: request.repeat_later,
            out_of_order: request.out_of_order,
            ..Default::default()
        };
        let done = self
            .redrive_one(repair, key, &request.destination, request.edit)
            .await?;
        let redrive = &done.redrives[0];
        Ok(v1::RedriveDeadLetterResponse {
            in_place: redrive.in_place,
            sequence: done.response.first_sequence(),
            overtaken_by_key: redrive.overtaken_by_key,
            is_order_unknown: redrive.is_order_unknown,
        })
    }

    /// Redrives the dead letter `at` of `destination` by a repair, whose interface and options are those of `repair`.
    /// Fails unless the dead letter is redriven.
    pub(super) async fn redrive_one(
        &self,
        mut repair: v1::RepairMessagesRequest,
        at: DeadLetterKey,
        destination: &str,
        edit: Option<v1::MessageEdit>,
    ) -> Result<CompletedRepair, Failure> {
        select(&mut repair, at, destination);
        if let Some(edit) = edit {
            // Validate the edit here too, so that errors name this request's fields.
            self.edit(&repair.interface, at, edit.clone()).await?;
            repair.has_contents = !edit.from_original;
            repair.from_original = edit.from_original;
            repair.payload = edit.payload;
            repair.headers = edit.headers;
        }
        let done = self.repair_in_one_call(repair).await?;
        require_kept(&done.response)?;
        if done.redrives.is_empty() {
            return Err(Failure::from(&Refusal::UnknownDeadLetter(at)));
        }
        Ok(done)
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
            .select_changeable(name, filter, (request.limit, true), SelectedDeadLetter::of)
            .await?;
        if let Some(parameters) = search {
            disclosure.record_search(parameters).await?;
        }
        let look = |interface: &Interface, _: &LeaderView<'_>| {
            (interface.watermark, interface.forgotten_through)
        };
        let (watermark, forgotten) = self.reader.read_interface(name, true, look).await?;
        let mut repair = v1::RepairMessagesRequest {
            interface: name.clone(),
            kind: RepairKind::Redrive.into(),
            dry_run: request.dry_run,
            repeat_later: request.repeat_later,
            out_of_order: request.out_of_order,
            ..Default::default()
        };
        let mut stages = BTreeSet::new();
        let mut destinations = BTreeMap::new();
        for found in selected.found {
            select(&mut repair, found.at, &found.destination);
            stages.extend(found.stages_left);
            destinations.insert(found.at.destination, found.destination);
        }
        let planned = self.repair_in_one_call(repair).await?.redrives;
        let mut redrives: Vec<_> = planned
            .iter()
            .map(|planned: &PlannedRedrive| {
                let sequence = planned.at.sequence.0;
                v1::Redrive {
                    sequence,
                    destination: destinations[&planned.at.destination].clone(),
                    in_place: planned.in_place,
                    redriven_as: if planned.in_place { sequence } else { 0 },
                    overtaken_by: watermark.0.saturating_sub(sequence),
                    overtaken_by_key: planned.overtaken_by_key,
                    is_order_unknown: planned.is_order_unknown,
                }
            })
            .collect();
        if !request.dry_run {
            let read = move |store: &StateStore| with_new_sequences(store, interface, redrives);
            redrives = self.reader.read_store(read).await.map_err(|failure| {
                let text = format!(
                    "the dead letters were redriven, but their new sequences could not be read: {}",
                    failure.text
                );
                Failure::new(Reason::Unspecified, text)
            })?;
        }
        Ok(v1::RedriveDeadLettersResponse {
            stages: stages.into_iter().collect(),
            redrives,
            more: selected.more,
            being_redriven: selected.being_redriven,
            key_held: selected.key_held,
            keys_counted_from: forgotten.next().0,
        })
    }
}

impl SelectedDeadLetter {
    fn of(interface: &Interface, at: DeadLetterKey, dead_letter: &DeadLetter) -> Self {
        let destination = at.destination.map(|at| interface.destination_name(at));
        Self {
            at,
            destination: destination.unwrap_or_default().to_owned(),
            stages_left: stage_names(&interface.config, interface.stages_left_of(dead_letter)),
        }
    }
}

fn select(repair: &mut v1::RepairMessagesRequest, at: DeadLetterKey, destination: &str) {
    repair.set_kind(RepairKind::Redrive);
    repair.set_selection(RepairSelection::Named);
    repair.select_dead_letter(at.sequence.0, destination);
}

/// Fills in the sequence of each redrive from the history of its dead letter.
fn with_new_sequences(
    store: &StateStore,
    interface: InterfaceId,
    mut redrives: Vec<v1::Redrive>,
) -> Result<Vec<v1::Redrive>, StoreError> {
    for redrive in redrives.iter_mut().filter(|redrive| !redrive.in_place) {
        let events = store.events(interface, ordo_core::Sequence(redrive.sequence))?;
        let event = events.iter().rfind(|event| {
            event.kind == EventKind::Redriven
                && (redrive.destination.is_empty() || event.place == redrive.destination)
        });
        redrive.redriven_as = event.map_or(0, |event| event.copy.0);
    }
    Ok(redrives)
}
