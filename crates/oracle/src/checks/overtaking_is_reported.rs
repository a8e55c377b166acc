//! Checks that a redriven or resent message is delivered after a later message with the same key only if the response
//! to the operator reported that overtaking.

use std::collections::BTreeMap;

use super::{Counterexample, ensure};
use crate::history::{OperateResult, OperatorAction};
use crate::interface_history::{InterfaceHistory, OperatorCall};
use crate::name::Name;

pub(super) const SENTENCE: &str = "A message that an operator sends again comes behind a later one of its key only if the answer said so.";
pub(super) const HEALED_ONLY: bool = false;

pub(super) fn check(history: &InterfaceHistory<'_>) -> Result<(), Counterexample> {
    let acknowledged = history.acknowledged();
    // For each (destination, key), the highest origin acknowledged so far and the event index of its delivery.
    let mut latest = BTreeMap::new();
    for ((line, sequence), at) in history.keyed_deliveries() {
        let (destination, Some(origin)) = (line.0, history.origin(sequence)) else {
            continue;
        };
        // A stage may change the key after the operator's call, whose response then could not have counted the
        // overtaking.
        if history.may_change_its_key(sequence) {
            continue;
        }
        if let Some((later, later_at)) = latest.get(&line).filter(|(later, _)| *later > origin) {
            if let Some((call, answer)) =
                call_that_reported_no_overtaking(history, destination, sequence)
            {
                ensure!(
                    false,
                    [call, answer, *later_at, at],
                    "sequence {sequence} of origin {origin} came to {destination} after origin {later} of its key, \
                     and the answer counted none before it"
                );
            }
        } else if acknowledged.contains(&(destination, sequence)) {
            latest.insert(line, (origin, at));
        }
    }
    Ok(())
}

/// Finds the last operator call that appended this copy, or an earlier copy of the same origin, for `destination`.
/// Returns the event indexes of its request and response, but only if the response certainly reported no overtaking.
fn call_that_reported_no_overtaking(
    history: &InterfaceHistory<'_>,
    destination: &Name,
    sequence: u64,
) -> Option<(usize, usize)> {
    let origin = history.origin(sequence);
    let mut last: Option<(u64, &OperatorCall<'_>, u64)> = None;
    for operate in history
        .operator_calls
        .iter()
        .filter(|it| it.may_have_effect())
    {
        if operate.destination.is_some_and(|it| it != destination) {
            continue;
        }
        let (made, overtaken) = match (operate.action, operate.operated.map(|(_, result)| result)) {
            (
                OperatorAction::Redrive { .. },
                Some(OperateResult::Redriven {
                    in_place: false,
                    sequence,
                    overtaken,
                }),
            ) => (*sequence..sequence + 1, *overtaken),
            (
                OperatorAction::Resend | OperatorAction::Reprocess { .. },
                Some(OperateResult::Reentered {
                    first,
                    messages,
                    overtaken,
                }),
            ) => (*first..first + messages, *overtaken),
            _ if operate.confirmed_at().is_some() => continue,
            // The remaining operator calls have an unknown outcome. Any that may concern the origin being checked makes
            // the result uncertain.
            (OperatorAction::Redrive { .. }, _) if history.origin(operate.sequence) != origin => {
                continue;
            }
            (
                OperatorAction::Redrive { .. }
                | OperatorAction::RedriveAll
                | OperatorAction::Resend
                | OperatorAction::Reprocess { .. },
                _,
            ) => return None,
            _ => continue,
        };
        for made in made.filter(|made| *made <= sequence) {
            // A copy whose origin was never observed may have the same origin as the message being checked.
            let is_its = history.origin(made).is_none_or(|it| Some(it) == origin);
            if is_its && last.is_none_or(|(before, ..)| before < made) {
                last = Some((made, operate, overtaken));
            }
        }
    }
    let (made, operate, overtaken) = last?;
    let is_certain = history.origin(made).is_some();
    // The response to a reprocess request has no count of overtaken messages.
    let has_count = !matches!(operate.action, OperatorAction::Reprocess { .. });
    (is_certain && has_count && overtaken == 0).then_some((operate.at, operate.confirmed_at()?))
}
