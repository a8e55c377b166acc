//! Shifts the turns on a work stream by an offset of the cluster's incarnation. What a worker was assigned before a
//! restore then names a turn that the message never had, so it is stale without any help from the worker.

use ordo_core::{Incarnation, Refusal, Turn};
use ordo_wire::v1::WorkRequest;

/// The difference between a turn on the stream and in the state.
#[derive(Clone, Copy)]
pub(super) struct TurnOffset(u32);

impl TurnOffset {
    pub(super) const fn of(incarnation: Incarnation) -> Self {
        Self(incarnation.turn_offset())
    }

    /// The turn as a worker sees it.
    pub(super) const fn add_to(self, turn: Turn) -> u32 {
        turn.0.wrapping_add(self.0)
    }

    /// Converts all turns of a worker's frame to those of the state.
    pub(super) fn subtract_from(self, frame: &mut WorkRequest) {
        let holds = frame.hello.iter_mut().flat_map(|hello| &mut hello.holds);
        let held = holds.chain(&mut frame.extends).map(|held| &mut held.turn);
        let reported = frame.reports.iter_mut().map(|report| &mut report.turn);
        for turn in held.chain(reported) {
            *turn = turn.wrapping_sub(self.0);
        }
    }

    /// The text of a report's refusal, with the turn that the worker sent.
    pub(super) fn text_of(self, refusal: &Refusal) -> String {
        match *refusal {
            Refusal::Stale { given, .. } if self.0 != 0 => format!(
                "the assignment with turn {} is stale: the message has moved on, or was assigned before the cluster \
                 was restored",
                self.add_to(given)
            ),
            _ => refusal.to_string(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ordo_wire::v1::{WorkExtend, WorkHello, WorkReport};

    fn frame(turn: u32) -> WorkRequest {
        let held = WorkExtend {
            turn,
            ..WorkExtend::default()
        };
        WorkRequest {
            hello: Some(WorkHello {
                holds: vec![held.clone()],
                ..WorkHello::default()
            }),
            extends: vec![held],
            reports: vec![WorkReport {
                turn,
                ..WorkReport::default()
            }],
            ..WorkRequest::default()
        }
    }

    #[test]
    fn every_turn_that_was_sent_comes_back_as_the_one_of_the_state() {
        assert_eq!(TurnOffset::of(Incarnation::FIRST).add_to(Turn(3)), 3);
        for turns in [TurnOffset::of(Incarnation(77)), TurnOffset(u32::MAX)] {
            let mut sent = frame(turns.add_to(Turn(3)));
            assert_ne!(sent, frame(3));
            turns.subtract_from(&mut sent);
            assert_eq!(sent, frame(3));
        }
    }
}
