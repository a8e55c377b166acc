//! Shifts the turns on a work stream by an offset that depends on the cluster's incarnation. An assignment from before
//! a restore then maps to a turn that the message never had, so its report is refused as stale without any cooperation
//! from the worker.

use ordo_core::{Incarnation, Refusal, Turn};
use ordo_wire::v1::WorkRequest;

/// The amount by which a turn on a work stream exceeds the same turn in the replicated state.
#[derive(Clone, Copy)]
pub(super) struct TurnOffset(u32);

impl TurnOffset {
    pub(super) const fn of(incarnation: Incarnation) -> Self {
        Self(incarnation.turn_offset())
    }

    /// Converts a turn in the replicated state to the turn that a worker sees.
    pub(super) const fn add_to(self, turn: Turn) -> u32 {
        turn.0.wrapping_add(self.0)
    }

    /// Converts all turns in a worker's frame to the numbering of the replicated state, by subtracting the
    /// incarnation's offset.
    pub(super) fn subtract_from(self, frame: &mut WorkRequest) {
        let holds = frame.hello.iter_mut().flat_map(|hello| &mut hello.holds);
        let held = holds.chain(&mut frame.extends).map(|held| &mut held.turn);
        let reported = frame.reports.iter_mut().map(|report| &mut report.turn);
        for turn in held.chain(reported) {
            *turn = turn.wrapping_sub(self.0);
        }
    }

    /// Returns the error text for a refused report, quoting the turn as the worker sent it.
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
