//! Validates the stored positions that a consumer reports for its receiver, and forwards them to the leader loops.

use super::DeliveryStreamTask;
use crate::leader::{Event, StoredPosition};
use ordo_wire::request::position_of;
use ordo_wire::status::Failure;
use ordo_wire::v1::{self, answer::Answer};
use std::time::Duration;

/// How long a consumer may leave position queries unanswered before its stream ends.
const ANSWER_WITHIN: Duration = Duration::from_secs(120);

impl DeliveryStreamTask {
    pub(super) async fn take_positions(
        &mut self,
        frame: &v1::DeliverRequest,
    ) -> Result<(), Failure> {
        let session = self.stream.session;
        let reports_gap = |answer: &v1::Answer| matches!(&answer.answer, Some(Answer::Unavailable(unavailable)) if unavailable.stored.is_some());
        if frame.check_positions || frame.answers.iter().any(reports_gap) {
            self.stream
                .send_event(Event::CheckPositions(session), 1)
                .await?;
        }
        let given = frame.positions.len();
        if given == 0 {
            if self
                .open_queries
                .is_some_and(|(_, at)| at.elapsed() > ANSWER_WITHIN)
            {
                let text = format!(
                    "position_queries were not answered within {} s",
                    ANSWER_WITHIN.as_secs()
                );
                return Err(Failure::new(v1::Reason::OutcomeUnknown, text));
            }
            return Ok(());
        }
        let open = self.open_queries.take().map_or(0, |(count, _)| count);
        if given != open {
            let text =
                format!("positions has {given} entries; allowed: {open}, one for each open query");
            return Err(Failure::field("positions", text));
        }
        let positions = frame
            .positions
            .iter()
            .map(stored_position_of)
            .collect::<Result<_, _>>()?;
        self.stream
            .send_event(Event::Positions(session, positions), 1)
            .await
    }
}

fn stored_position_of(stored: &v1::StoredPosition) -> Result<StoredPosition, Failure> {
    Ok(
        match stored.position.as_ref().map(position_of).transpose()? {
            _ if stored.is_unknown => StoredPosition::Unknown,
            Some((interface, incarnation, sequence)) => {
                StoredPosition::At(interface, incarnation, sequence)
            }
            None => StoredPosition::Absent,
        },
    )
}
