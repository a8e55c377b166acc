//! Explains failures that do not have their usual effect: those that a circuit breaker excuses, those that are reported
//! as an outage although other messages pass, and those that cannot hold a key because the message has none.

use super::in_brackets;
use crate::leader::LeaderView;
use ordo_core::{
    DeadLetterKey, DeadLetterSummary, DestinationNumber, Excuse, Interface, OnFailure, Trial,
    UncountedFailure,
};
use ordo_wire::units::{counted, span};
use std::collections::BTreeSet;

/// Maximum number of dead letters, and of key holds, that are examined to find a failed message without a key.
const EXAMINED_MAX: usize = 10_000;
/// Maximum number of candidate dead letters that are read from the store to see whether they have a key.
const READ_MAX: usize = 16;

/// Describes a message whose failures are excused. Example: "waits for the circuit breaker, which has
/// excused failures here for 43.5 s (KeyError) because …".
pub(super) fn excused(
    trouble: &UncountedFailure,
    trial: Trial,
    dependency: &str,
    view: &LeaderView<'_>,
) -> String {
    if trial.excuse == Excuse::NoEvidence {
        return format!(
            "has kept failing for {}{}, but nothing shows that the {dependency} works; it is retried automatically and \
             fails only after another message has passed, and `ordo status` has the command that lets it fail now",
            span(view.age_ms(trouble.since)),
            in_brackets(&trouble.reason)
        );
    }
    format!(
        "waits for the circuit breaker, which has excused failures here for {}{} because the {dependency} fails other \
         messages too; it is retried automatically, and `ordo status` has the command for really bad messages",
        span(view.age_ms(trouble.since)),
        in_brackets(&trouble.reason)
    )
}

/// Returns the failure reasons that [`excused`] may quote, so that they can be redacted.
pub(super) fn quoted_reasons(interface: &Interface) -> impl Iterator<Item = String> {
    let in_stages = interface
        .stages
        .keys()
        .filter_map(|stage| interface.excused_in(*stage));
    let at_destinations = destinations(interface).filter_map(|number| interface.excused_at(number));
    in_stages
        .chain(at_destinations)
        .map(|(_, trouble)| trouble.reason.clone())
}

/// Returns a sentence for each message for which a stage or receiver keeps being reported unavailable while other
/// messages pass.
pub(super) fn suspects(interface: &Interface) -> impl Iterator<Item = String> {
    let in_stages = interface.stages.keys().filter_map(|stage| {
        Some((
            interface.suspect_in(*stage)?.0,
            "in stage",
            interface.stage_name(*stage),
        ))
    });
    let at_destinations = destinations(interface).filter_map(|number| {
        let (head, _) = interface.suspect_at(number)?;
        Some((
            interface.look_ahead_try(number).unwrap_or(head),
            "at destination",
            interface.destination_name(number),
        ))
    });
    in_stages.chain(at_destinations).map(|(sequence, place, name)| {
        format!("sequence {sequence} keeps failing {place} {name} while others pass; `ordo status` has the command that skips it")
    })
}

/// Returns a sentence for each destination that tries a later message in place of its head.
pub(super) fn look_aheads(interface: &Interface) -> impl Iterator<Item = String> {
    interface.numbered_destinations().filter_map(|(number, destination)| {
        let later = interface.look_ahead_try(number)?;
        let losses = match destination.extension.look_ahead.as_ref()?.losses {
            0 => String::new(),
            losses => format!(", and has lost {} with it", counted(losses.into(), "consumer")),
        };
        Some(format!(
            "destination {} tries sequence {later} ahead of sequence {}{losses}; it cannot go back before the receiver \
             has accepted or refused {later}",
            interface.destination_name(number),
            destination.checkpoint.next()
        ))
    })
}

/// Returns a warning if a message without a key has failed under a policy that holds keys, so that related messages are
/// not held back.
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
