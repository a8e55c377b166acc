//! Finds the messages of one interface that are stuck or late, where no other finding explains that.

use super::delays::{Head, dependency_at};
use super::findings::{Examination, Finding};
use crate::ids::DestinationKey;
use ordo_core::{DeadLetterPlace, DependencyId, DestinationNumber};
use ordo_wire::v1::ProblemKind;

impl Examination<'_> {
    /// Adds the heads that have not moved for long, and then those that move too slowly.
    pub(super) fn add_delays(&self, found: &mut Vec<Finding>) {
        for (head, still_ms) in self.standstills.stuck(self.interface, self.view) {
            let kind = match head.place {
                DeadLetterPlace::Stage(_) => ProblemKind::HeadStuck,
                DeadLetterPlace::Destination(_) => ProblemKind::DeliveryStuck,
            };
            if !is_explained(found, head.place) {
                found.push(self.waiting_for(head, kind, still_ms));
            }
        }
        for (head, delay) in self.standstills.late(self.interface, self.view) {
            let receiver = self.named_receiver(delay.place);
            let is_counted = found
                .iter()
                .any(|finding| receiver.is_some() && finding.receiver == receiver);
            if !is_counted && !is_explained(found, head.place) && !is_explained(found, delay.place)
            {
                found.push(Finding {
                    place: Some(delay.place),
                    receiver,
                    ..self.waiting_for(head, ProblemKind::MessagesLate, delay.age_ms)
                });
            }
        }
    }

    /// Why a relay's delivery takes long, if it says so. A message that only waits for its turn at a receiver which
    /// answers others is not stuck, and becomes late by its age. Any other reason names the message, or the setting
    /// for a receiver that serves too few connections.
    pub(super) fn reported_delay(&self, destination: DestinationNumber) -> Option<&str> {
        let delay = self.view.delay_of(DestinationKey {
            interface: self.interface.id,
            destination,
        })?;
        let dependency = dependency_at(self.interface, DeadLetterPlace::Destination(destination));
        let names_cause =
            delay.contains("message #") || delay.contains(ordo_wire::awaited::CONNECTIONS_SETTING);
        (names_cause || !self.standstills.is_moving(dependency)).then_some(delay)
    }

    fn waiting_for(&self, head: Head, kind: ProblemKind, waited_ms: u64) -> Finding {
        let interface = self.interface;
        let (waiting, turn) = match head.place {
            DeadLetterPlace::Stage(_) => (
                interface.window(),
                interface.slot(head.sequence).map_or(0, |slot| slot.turn.0),
            ),
            DeadLetterPlace::Destination(number) => {
                let destination = &interface.destinations[usize::from(number.0)];
                let waiting = interface.watermark.0 - destination.checkpoint.0;
                (waiting, destination.turn.0)
            }
        };
        let since_ms = self.view.wall_time.0.saturating_sub(waited_ms);
        Finding {
            place: Some(head.place),
            head: (head.sequence, turn),
            ..Finding::new(kind, since_ms, waiting)
        }
    }

    fn named_receiver(&self, place: DeadLetterPlace) -> Option<DependencyId> {
        let DeadLetterPlace::Destination(destination) = place else {
            return None;
        };
        let name = self.view.receiver_of(DestinationKey {
            interface: self.interface.id,
            destination,
        });
        name.map(DependencyId::of_receiver)
    }
}

/// True if a finding says why messages wait in a place. Held keys are found later, because they delay no head.
fn is_explained(found: &[Finding], place: DeadLetterPlace) -> bool {
    found
        .iter()
        .any(|finding| finding.place == Some(place) && finding.waiting > 0)
}
