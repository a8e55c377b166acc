//! Sentences about failures that are not what they seem: excused by a circuit breaker, reported as an outage, or
//! unable to hold a key.

use super::{in_brackets, span};
use crate::leader::LeaderView;
use ordo_core::{
    DeadLetterKey, DeadLetterSummary, DestinationNumber, Interface, OnFailure, Trouble,
};
use std::collections::BTreeSet;

/// Dead letters and key holds that are examined for a failure without a key, and how many are read from the store.
const EXAMINED_MAX: usize = 10_000;
const READ_MAX: usize = 16;

/// "waits for the circuit breaker, which has excused failures here for 93.0 s (KeyError) because …"
pub(super) fn excused(trouble: &Trouble, dependency: &str, view: &LeaderView<'_>) -> String {
    format!(
        "waits for the circuit breaker, which has excused failures here for {}{} because the {dependency} fails other \
         messages too; it is retried automatically, and `ordo status` has the command for really bad messages",
        span(view.age_ms(trouble.since)),
        in_brackets(&trouble.reason)
    )
}

/// The reasons that [`excused`] may quote.
pub(super) fn quoted(interface: &Interface) -> impl Iterator<Item = String> {
    let in_stages = interface
        .stages
        .keys()
        .filter_map(|stage| interface.excused_in(*stage));
    let at_destinations = destinations(interface).filter_map(|number| interface.excused_at(number));
    in_stages
        .chain(at_destinations)
        .map(|(_, trouble)| trouble.reason.clone())
}

/// Names the messages that keep being reported unavailable while others pass.
pub(super) fn suspects(interface: &Interface) -> impl Iterator<Item = String> {
    let in_stages = interface.stages.keys().filter_map(|stage| {
        Some((
            interface.suspect_in(*stage)?.0,
            "in stage",
            interface.stage_name(*stage),
        ))
    });
    let at_destinations = destinations(interface).filter_map(|number| {
        Some((
            interface.suspect_at(number)?.0,
            "at destination",
            interface.destination_name(number),
        ))
    });
    in_stages.chain(at_destinations).map(|(sequence, place, name)| {
        format!("sequence {sequence} keeps failing {place} {name} while others pass; `ordo status` has the command that skips it")
    })
}

/// Names a message that has failed where keys are held, but had none.
pub(super) fn without_key(interface: &Interface, view: &LeaderView<'_>) -> Option<String> {
    let config = &interface.config;
    let holds_keys = |at: &DeadLetterKey| match at.destination {
        None => config.hold_key,
        Some(number) => config
            .destinations
            .get(usize::from(number.0))
            .is_some_and(|destination| destination.on_failure == OnFailure::HoldKey),
    };
    let holding = interface.hold_scopes().flat_map(|destination| {
        interface
            .holds(destination)
            .values()
            .map(move |held| DeadLetterKey {
                sequence: held.failed,
                destination,
            })
    });
    let holding: BTreeSet<DeadLetterKey> = holding.take(EXAMINED_MAX).collect();
    let keyless = interface
        .dead_letters
        .iter()
        .take(EXAMINED_MAX)
        .filter(|dead_letter| !dead_letter.parked)
        .map(DeadLetterSummary::at)
        .filter(|at| holds_keys(at) && !holding.contains(at))
        .take(READ_MAX)
        .find(|at| {
            view.dead_letter(interface.id, *at)
                .is_some_and(|dead_letter| dead_letter.key().is_none())
        })?;
    Some(format!(
        "sequence {} failed and had no key, so no key hold keeps related messages behind it; give each message a key",
        keyless.sequence
    ))
}

fn destinations(interface: &Interface) -> impl Iterator<Item = DestinationNumber> {
    (0..=u8::MAX)
        .map(DestinationNumber)
        .take(interface.destinations.len())
}
