//! Adds a problem's final rejections to the list of its messages. The status survey only counts the rejections that
//! need an operator, so each page reads them from the state.

use super::StateReader;
use crate::calls::leadership::stopped;
use crate::overview::AffectedMessage;
use ordo_core::{DeadLetterKey, DependencyId, EventKind, Interface, InterfaceId, Sequence};
use ordo_storage::{StateStore, StoreError};
use ordo_wire::status::Failure;
use ordo_wire::v1;

/// The messages of one interface that may go on a page of a problem's affected messages.
pub(super) struct PageCandidates {
    pub(super) interface: InterfaceId,
    pub(super) members: Vec<AffectedMessage>,
    /// The stage or receiver whose open final rejections must still be added to the affected
    /// messages in `members`.
    pub(super) rejected_by: Option<DependencyId>,
    /// The last final rejection that has been read. Reading continues after it.
    pub(super) after: Option<DeadLetterKey>,
}

impl StateReader {
    /// Merges the open final rejections into the affected messages (`members`) of
    /// `candidates`, and returns all these messages in order. If there are more than `limit` rejections, the list ends
    /// with the first excess one, and the returned flag is true.
    pub(super) async fn with_rejections(
        &self,
        candidates: Vec<PageCandidates>,
        limit: usize,
    ) -> Result<(Vec<(InterfaceId, AffectedMessage)>, bool), Failure> {
        let mut next = 0;
        let mut added = 0;
        let work = (candidates, None);
        let read = self
            .context
            .in_slices(work, move |(all, last), view, slice| {
                while let Some(found) = all.get_mut(next) {
                    let interface = view.state.interface(found.interface);
                    if let Some((interface, wanted)) = interface.zip(found.rejected_by) {
                        for (at, dependency) in interface.open_rejections(found.after) {
                            found.after = Some(at);
                            if dependency == wanted {
                                let member = AffectedMessage { generation: 0, at };
                                found.members.push(member);
                                added += 1;
                                *last = (added > limit).then_some((next, member));
                            }
                            if last.is_some() || slice.is_over() {
                                return last.is_some();
                            }
                        }
                    }
                    next += 1;
                }
                true
            });
        let (mut all, last) = read.await.ok_or_else(|| stopped(&self.context))?;
        if let Some((index, last)) = last {
            all.truncate(index + 1);
            all[index].members.retain(|member| *member <= last);
        }
        let mut members = Vec::new();
        for mut found in all {
            found.members.sort_unstable();
            members.extend(
                found
                    .members
                    .iter()
                    .map(|member| (found.interface, *member)),
            );
        }
        Ok((members, last.is_some()))
    }

    /// Replaces the reason and time of each final rejection, which come from a shared alarm, with those in the
    /// message's own history.
    pub(super) async fn with_own_reasons(
        &self,
        described: Vec<(InterfaceId, v1::Held)>,
    ) -> Result<Vec<v1::Held>, Failure> {
        let read = move |store: &StateStore| {
            let complete = |(id, mut held): (InterfaceId, v1::Held)| -> Result<_, StoreError> {
                if !held.is_final_rejection || held.is_dead_letter {
                    return Ok(held);
                }
                let events = store.events(id, Sequence(held.sequence))?;
                let rejection = events.into_iter().rfind(|event| match event.kind {
                    EventKind::Rejected => held.destination.is_empty(),
                    EventKind::DeliveryRejected => event.place == held.destination,
                    _ => false,
                });
                if let Some(event) = rejection {
                    held.since_ms = event.at.0;
                    held.reason = event.reason;
                }
                Ok(held)
            };
            described.into_iter().map(complete).collect()
        };
        self.read_store(read).await
    }
}

/// Describes a final rejection that is listed for an operator, using the time and reason of the alarm for its stage or
/// receiver.
pub(super) fn describe(
    interface: &Interface,
    at: DeadLetterKey,
    message: v1::Held,
) -> Option<v1::Held> {
    let dependency = &interface.listed_rejections.get(&at)?.dependency;
    let alarm = interface.final_rejections.alarms.get(dependency)?;
    Some(v1::Held {
        since_ms: alarm.since.0,
        reason: alarm.reason.clone(),
        is_final_rejection: true,
        ..message
    })
}
