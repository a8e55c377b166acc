//! Lists the messages that belong to one problem. The survey of all interfaces says which messages those are, and the
//! current state says what has happened to them since.

use super::rejections::{self, PageCandidates};
use super::{LISTED_AT_ONCE, StateReader, held_destinations, held_head, held_key};
use crate::calls::arguments::limit_of;
use crate::calls::convert::interfaces::instance_of;
use crate::calls::response_size::ResponseSize;
use crate::calls::scope::InterfaceScope;
use crate::leader::LeaderView;
use crate::overview::{AffectedMessage, ProblemId};
use ordo_core::{DeadLetterKey, Interface, InterfaceId, Sequence};
use ordo_storage::StateStore;
use ordo_wire::status::Failure;
use ordo_wire::v1;

impl StateReader {
    pub(super) async fn held_of_problem(
        &self,
        id: ProblemId,
        request: v1::ListHeldRequest,
        scope: InterfaceScope,
    ) -> Result<v1::ListHeldResponse, Failure> {
        let survey = self.survey().await?;
        let limit = limit_of(request.limit);
        let select = move |_: &StateStore| {
            let mut candidates = Vec::new();
            let rows = survey
                .rows
                .iter()
                .filter(|row| *row.name >= *request.after && scope.contains(&row.name));
            for row in rows {
                let after = (*row.name == *request.after).then(|| AffectedMessage {
                    generation: request.after_generation,
                    at: DeadLetterKey {
                        sequence: Sequence(request.after_sequence),
                        destination: row.config.destination_number(&request.after_destination),
                    },
                });
                let later = row
                    .members(id)
                    .iter()
                    .filter(|member| after.is_none_or(|after| follows(**member, after)));
                // Entries are sorted by the generation that identifies their key hold. Final rejections have generation
                // 0 and come first, so none remain once the cursor is at a key hold.
                let rejected_by = if after.is_none_or(|after| after.generation == 0) {
                    row.rejecting_dependency(id)
                } else {
                    None
                };
                let found = PageCandidates {
                    interface: row.id,
                    members: later.copied().collect(),
                    rejected_by,
                    after: after.map(|after| after.at),
                };
                if found.rejected_by.is_some() || !found.members.is_empty() {
                    candidates.push(found);
                }
            }
            Ok(candidates)
        };
        let candidates = self.read_store(select).await?;
        let (members, more) = self.with_rejections(candidates, limit).await?;
        let mut response = v1::ListHeldResponse {
            more,
            ..v1::ListHeldResponse::default()
        };
        let mut size = ResponseSize::page();
        for some in members.chunks(LISTED_AT_ONCE) {
            let some = some.to_vec();
            let look = move |view: LeaderView<'_>| -> Vec<(InterfaceId, v1::Held)> {
                let current = |(id, member): (InterfaceId, AffectedMessage)| {
                    Some((id, describe(view.state.interface(id)?, &view, member)?))
                };
                some.into_iter().filter_map(current).collect()
            };
            let described = self.read(true, look).await?;
            for held in self.with_own_reasons(described).await? {
                if response.held.len() >= limit || size.is_full() {
                    response.more = true;
                    return Ok(response);
                }
                size.add(&held);
                response.held.push(held);
            }
        }
        Ok(response)
    }
}

/// Returns true if `member` comes after the cursor `after`. If the cursor is at a key hold, only the holds' generation
/// numbers are compared, since that number identifies a hold.
fn follows(member: AffectedMessage, after: AffectedMessage) -> bool {
    match after.generation {
        0 => member > after,
        generation => member.generation > generation,
    }
}

/// Describes the current state of one message of a problem. Returns `None` if the message has been resolved since the
/// leader last surveyed the interfaces for problems.
fn describe(
    interface: &Interface,
    view: &LeaderView<'_>,
    member: AffectedMessage,
) -> Option<v1::Held> {
    let AffectedMessage { generation, at } = member;
    let dead_letter = view.dead_letter(interface.id, at);
    if generation > 0 {
        let holds = interface.holds(at.destination);
        let (key, held) = dead_letter
            .and_then(|dead_letter| holds.get_key_value(dead_letter.key()?))
            .or_else(|| holds.iter().find(|(_, held)| held.generation == generation))?;
        return (held.generation == generation)
            .then(|| held_key(interface, view, at.destination, key, held));
    }
    let message = v1::Held {
        interface: interface.name.to_string(),
        instance: instance_of(interface),
        sequence: at.sequence.0,
        destination: at
            .destination
            .map_or("", |number| interface.destination_name(number))
            .to_owned(),
        ..v1::Held::default()
    };
    if interface.is_listed(at) {
        return rejections::describe(interface, at, message);
    }
    if !interface.is_unresolved(at) {
        return describe_excused(interface, at, message);
    }
    let Some(dead_letter) = dead_letter else {
        return held_destinations(interface, view)
            .find(|held| held.destination == message.destination);
    };
    if at == DeadLetterKey::of(interface.watermark.next())
        && let Some(head) = held_head(interface, view)
    {
        return Some(head);
    }
    let unreleased = if at.is_in_place(interface.watermark) {
        interface.slot(at.sequence)
    } else {
        None
    };
    Some(v1::Held {
        since_ms: dead_letter.failed_at.0,
        is_final_rejection: dead_letter.cause.is_final_rejection(),
        reason: dead_letter.reason,
        turn: unreleased.map_or(0, |slot| slot.turn.0),
        is_dead_letter: true,
        ..message
    })
}

/// Describes a message whose failures the circuit breaker excuses. The entry carries no turn, because each probe raises
/// the turn.
fn describe_excused(
    interface: &Interface,
    at: DeadLetterKey,
    message: v1::Held,
) -> Option<v1::Held> {
    let (trouble, last) = match at.destination {
        Some(number) => {
            let (_, trouble) = interface
                .excused_at(number)
                .filter(|(head, _)| *head == at.sequence)?;
            (trouble, interface.watermark)
        }
        None => {
            let slot = interface.slot(at.sequence)?;
            interface.message_waiter(at.sequence, slot)?;
            (interface.excused_in(slot.stage)?.1, interface.last_sequence)
        }
    };
    Some(v1::Held {
        since_ms: trouble.since.0,
        reason: trouble.reason.clone(),
        behind: match at.destination {
            Some(number) => interface.waiting_for(number).saturating_sub(1),
            None => last.0.saturating_sub(at.sequence.0),
        },
        is_excused: true,
        ..message
    })
}
