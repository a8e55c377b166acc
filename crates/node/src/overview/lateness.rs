//! Finds the messages of one interface that are stuck or late for a reason that no other problem of the interface
//! explains.

use super::delays::{HeadMessage, dependency_at};
use super::findings::{InterfaceExamination, InterfaceFinding};
use crate::ids::DestinationKey;
use ordo_core::{DeadLetterPlace, DependencyId, DestinationNumber};
use ordo_wire::v1::{DelayCause, ProblemDetail, ProblemKind};

impl InterfaceExamination<'_> {
    /// Adds problems to `found`, first for head messages that have not moved for too long (stuck), and then for those
    /// that move but are too old (late).
    pub(super) fn add_delays(&self, found: &mut Vec<InterfaceFinding>) {
        for (head, still_ms) in self.standstills.stuck_heads(self.interface, self.view) {
            let kind = match head.place {
                DeadLetterPlace::Stage(_) => ProblemKind::HeadStuck,
                DeadLetterPlace::Destination(_) => ProblemKind::DeliveryStuck,
            };
            if !is_explained(found, head.place) {
                found.push(self.delay_finding(head, kind, still_ms));
            }
        }
        for (head, delay) in self.standstills.late_heads(self.interface, self.view) {
            let receiver = self.named_receiver(delay.place);
            let is_counted = found
                .iter()
                .any(|finding| receiver.is_some() && finding.dependency == receiver);
            if !is_counted && !is_explained(found, head.place) && !is_explained(found, delay.place)
            {
                found.push(InterfaceFinding {
                    place: Some(delay.place),
                    dependency: receiver,
                    ..self.delay_finding(head, ProblemKind::MessagesLate, delay.age_ms)
                });
            }
        }
    }

    /// Returns a relay's explanation of why its delivery is slow, if that should be reported as a stuck delivery. One
    /// without a cause is left out while the receiver is answering other messages: the message is then only queued, and
    /// is reported as late once it is old enough.
    pub(super) fn reported_delay(
        &self,
        destination: DestinationNumber,
    ) -> Option<(ProblemDetail, &str)> {
        let (cause, delay) = self.view.delay_of(DestinationKey {
            interface: self.interface.id,
            destination,
        })?;
        let dependency = dependency_at(self.interface, DeadLetterPlace::Destination(destination));
        let detail = match cause {
            DelayCause::MessageUnanswered => ProblemDetail::MessageUnanswered,
            DelayCause::ConnectionLimit => ProblemDetail::ConnectionLimit,
            DelayCause::Unspecified if self.standstills.is_moving(dependency) => return None,
            DelayCause::Unspecified => ProblemDetail::ReceiverBusy,
        };
        Some((detail, delay))
    }

    fn delay_finding(
        &self,
        head: HeadMessage,
        kind: ProblemKind,
        waited_ms: u64,
    ) -> InterfaceFinding {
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
        InterfaceFinding {
            place: Some(head.place),
            head: (head.sequence, turn),
            ..InterfaceFinding::new(kind, since_ms, waiting)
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

/// Returns true if a problem in `found` already explains why messages wait at `place`. Held keys are not in `found`
/// yet, which is fine because they delay no head.
fn is_explained(found: &[InterfaceFinding], place: DeadLetterPlace) -> bool {
    found
        .iter()
        .any(|finding| finding.place == Some(place) && finding.waiting > 0)
}
