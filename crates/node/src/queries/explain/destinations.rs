//! Explains what each destination of an interface is waiting for.

use super::{count_with_verb, end_of_hold, failures, in_brackets};
use crate::calls::convert::interfaces::ahead_text;
use crate::leader::{DestinationKey, LeaderView};
use crate::overview::missing_text;
use crate::queries::awaited::describe_awaited_replies;
use ordo_core::{Blocker, Destination, DestinationNumber, FailCause, Interface};
use ordo_wire::units::{counted, span};

/// Returns a sentence about a destination's most decisive blocker, one about each hold that would outlast it, and those
/// about its receiver's replies.
pub(super) fn sentences(
    interface: &Interface,
    number: DestinationNumber,
    destination: &Destination,
    view: &LeaderView<'_>,
) -> Vec<String> {
    let name = interface.destination_name(number);
    let key = DestinationKey {
        interface: interface.id,
        destination: number,
    };
    let mut blockers = interface.blockers_at(number, view.cluster_time());
    let first = blockers.next();
    let holds = blockers.filter(|blocker| {
        matches!(
            blocker,
            Blocker::Repair | Blocker::OperatorHold | Blocker::Received
        )
    });
    let described = std::iter::once(first).chain(holds.map(Some));
    let mut states: Vec<_> = described
        .filter_map(|blocker| state(interface, key, destination, blocker, view))
        .collect();
    states.extend(
        view.delay_of(key)
            .map(|(_, delay)| format!(" is delayed: {delay}")),
    );
    let mut sentences: Vec<_> = states
        .iter()
        .map(|state| format!("destination {name}{state}"))
        .collect();
    sentences.extend(describe_awaited_replies(name, destination, view));
    let replies = &destination.extension.replies;
    if let Some(open) = &replies.unmatched {
        sentences.push(format!(
            "destination {name} has rejected messages that could not be identified ({}); see `ordo status`",
            open.count
        ));
    }
    if let count @ 1.. = replies.late_rejections() {
        sentences.push(format!(
            "destination {name} has rejected {count} of its messages after their delivery; resend them, or end this with \
             `ordo delivery dismiss`"
        ));
    }
    sentences
}

/// Describes a blocker of a destination, or its progress if it has none. The text follows the destination's name.
fn state(
    interface: &Interface,
    key: DestinationKey,
    destination: &Destination,
    blocker: Option<Blocker>,
    view: &LeaderView<'_>,
) -> Option<String> {
    let number = key.destination;
    let head = destination.checkpoint.next();
    let waits = count_with_verb(interface.waiting_for(number), "message", "waits", "wait");
    let repeats = match destination.repeats {
        0 => String::new(),
        times => format!(
            ", sequence {head} may have reached its receiver {}",
            counted(times.into(), "time")
        ),
    };
    let tried = match destination.reason.as_str() {
        "" => format!("{repeats}; {waits}"),
        reason => format!("{repeats}: {reason}; {waits}"),
    };
    let suspended_ms = destination
        .suspended_until
        .0
        .saturating_sub(view.cluster_time().0);
    Some(match blocker {
        Some(Blocker::ReceiverAhead) => format!(" is held: {}", ahead_text(destination)?),
        Some(Blocker::ReceiverBehind) => {
            format!(" is held: {}", missing_text(interface, destination)?)
        }
        Some(Blocker::FailureHold { ends_in_ms }) => {
            format!(
                " is held {}, {}{tried}",
                end_of_hold(ends_in_ms),
                refusal(interface, number, destination)?
            )
        }
        Some(Blocker::ConsumerHold) => format!(" is held until an operator decides{tried}"),
        Some(Blocker::Repair) => {
            format!(" is held for a repair, which `ordo repair show` explains; {waits}")
        }
        Some(Blocker::OperatorHold) => {
            let holds = || interface.holds_of_operators(destination);
            let reasons = holds().map(|hold| hold.reason.as_str());
            let reasons: Vec<_> = reasons.filter(|reason| !reason.is_empty()).collect();
            format!(
                " has been on an operator's hold for {}{}, until `ordo delivery resume`; {waits}",
                span(view.age_ms(holds().next()?.since)),
                in_brackets(&reasons.join("; "))
            )
        }
        Some(Blocker::Received) => format!(
            " is marked as having everything through sequence {}, and gets what follows",
            destination.received_through()?
        ),
        _ if head > interface.watermark => caught_up(interface, destination),
        Some(Blocker::Quarantine) => {
            format!(" gets nothing until the interface is repaired; {waits}")
        }
        Some(Blocker::RestoreHold) => {
            format!(" gets nothing until the interface's delivery is released; {waits}")
        }
        Some(Blocker::DeadLetterLimit) => format!(
            " has stopped before sequence {head}, whose key is held, because no more messages can be parked: resolve \
             keys with `ordo resolve`, or discard or redrive some dead letters; {waits}"
        ),
        Some(Blocker::NoConsumer) => format!(" has no consumer{tried}"),
        Some(Blocker::Excused) => {
            let (_, trouble) = interface.excused_at(number)?;
            let excused = failures::excused(trouble, destination.extension.trial, "receiver", view);
            format!(": sequence {head} {excused}{repeats}; {waits}")
        }
        Some(Blocker::Suspension | Blocker::Suspect) if suspended_ms > 0 => {
            let attempts = match destination.attempts {
                0 => String::new(),
                attempts => format!(" after {}", counted(attempts.into(), "failed attempt")),
            };
            format!(
                " is suspended for {} more{attempts}{tried}",
                span(suspended_ms)
            )
        }
        Some(Blocker::Suspect | Blocker::Probe)
            if interface.destination_waiter(destination).is_some() =>
        {
            format!(" is suspended until a probe of its receiver passes{tried}")
        }
        None | Some(Blocker::Suspension | Blocker::Suspect | Blocker::Probe | Blocker::Pause) => {
            format!(
                ": consumer {} has been sent {} of them and has not acknowledged sequence {head}{repeats}; {waits}",
                destination.holder.as_ref()?.name,
                view.in_flight(key)
            )
        }
    })
}

/// Describes a destination that has acknowledged every released sequence.
fn caught_up(interface: &Interface, destination: &Destination) -> String {
    let checkpoint = destination.checkpoint;
    let dead_letters = &interface.dead_letters;
    match (dead_letters.len() - dead_letters.redriven_count())
        .saturating_sub(interface.parked_total())
    {
        0 => format!(" has everything that is released, through sequence {checkpoint}"),
        failed => format!(
            " has reached sequence {checkpoint}, but the interface has {}; see `ordo dlq list {}`",
            counted(failed as u64, "dead letter"),
            interface.name
        ),
    }
}

/// Describes the failure that holds a destination.
fn refusal(
    interface: &Interface,
    number: DestinationNumber,
    destination: &Destination,
) -> Option<String> {
    let head = destination.checkpoint.next();
    let mut text = match destination.refused?.cause {
        FailCause::DeliveryLosses => {
            format!("since too many consumers were lost while delivering sequence {head}")
        }
        _ => format!("since its receiver refused sequence {head}"),
    };
    if interface.halts_under(&interface.config, number) {
        let failures = destination.extension.failures_in_a_row.saturating_add(1);
        text.push_str(&format!(", which is failure {failures} in a row"));
    }
    Some(text)
}
