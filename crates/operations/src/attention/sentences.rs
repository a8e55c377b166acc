//! Describes a problem of interfaces in one sentence.

use ordo_client::proto::{self, DeadLetterCause, ProblemDetail, ProblemKind};
use ordo_wire::phrases::gateway;
use ordo_wire::units::counted;

use crate::span;

/// Maximum number of characters of a reason that a sentence quotes.
const REASON_CHARS_MAX: usize = 200;
/// Lowercase phrases in gateway and operating system errors which show that the receiver did not respond.
const UNANSWERED: [&str; 6] = [
    gateway::NO_CONNECTION_TO,
    gateway::NO_ACKNOWLEDGEMENT,
    gateway::NO_RESPONSE,
    gateway::CONNECTION_FAILED,
    "did not read the message",
    "connection refused",
];

/// Returns the statement of a problem, followed by the numbers of its waiting and parked messages.
fn statement_with_counts(problem: &proto::Problem, now_ms: u64) -> String {
    let mut text = statement(problem, now_ms);
    if problem.waiting > 0 {
        text += &format!(" ({} waiting)", counted(problem.waiting, "message"));
    }
    if problem.parked > 0 {
        let parked = counted(problem.parked, "later message");
        text += &format!(" ({parked} parked behind held keys)");
    }
    text
}

/// Returns the sentence without the reason, for a page that shows the reason and `shown_waiting` on lines of their own.
/// The counts are left out too, if they would only repeat `shown_waiting`.
pub(super) fn headline(problem: &proto::Problem, shown_waiting: u64, now_ms: u64) -> String {
    if problem.parked == 0 && problem.waiting == shown_waiting {
        statement(problem, now_ms)
    } else {
        statement_with_counts(problem, now_ms)
    }
}

/// Formats a problem as `500 interfaces wait for destination lab, unreachable for 12 min 3 s (1200 messages waiting):
/// REASON`.
pub(super) fn sentence(problem: &proto::Problem, now_ms: u64) -> String {
    let mut text = statement_with_counts(problem, now_ms);
    let reason = &problem.reason;
    let is_stated = matches!(
        problem.kind(),
        ProblemKind::RestoreHold | ProblemKind::SenderRefused
    );
    if reason.is_empty() || is_stated {
        return text;
    }
    if has_similar_reasons(problem)
        || problem.kind() == ProblemKind::ReceiverBehind && problem.interfaces > 1
    {
        text += ", with reasons such as";
    }
    match reason.char_indices().nth(REASON_CHARS_MAX) {
        Some((end, _)) => format!("{text}: {}…", &reason[..end]),
        None => format!("{text}: {reason}"),
    }
}

/// Returns true if the problem groups several failures whose reasons may differ, for example in an error code, so that
/// the quoted reason is only an example.
pub(super) fn has_similar_reasons(problem: &proto::Problem) -> bool {
    let failures = match problem.kind() {
        ProblemKind::DeadLetters | ProblemKind::KeysHeld => problem.count,
        ProblemKind::HeadHeld | ProblemKind::DestinationHeld | ProblemKind::DestinationRetrying => {
            problem.interfaces
        }
        _ => 0,
    };
    failures > 1 && crate::reasons::may_differ(&problem.reason)
}

/// Returns true if the problem's reason shows that the receiver did not respond. A missing reply is not enough
/// evidence, because most consumers never forward replies: a read-only database would look the same as one that is
/// down.
pub(super) fn is_unanswered(problem: &proto::Problem) -> bool {
    let reason = problem.reason.to_ascii_lowercase();
    !problem.has_answered && UNANSWERED.iter().any(|phrase| reason.contains(*phrase))
}

/// Returns what is wrong, and for a single interface also the message that a look-ahead is trying.
fn statement(problem: &proto::Problem, now_ms: u64) -> String {
    let text = statement_of_kind(problem, now_ms);
    match &problem.examples[..] {
        [only] if only.tried_ahead > 0 => {
            format!(
                "{text}; #{} is being tried ahead of #{}",
                only.tried_ahead, only.sequence
            )
        }
        _ => text,
    }
}

fn statement_of_kind(problem: &proto::Problem, now_ms: u64) -> String {
    let who = match (problem.interfaces, problem.examples.first()) {
        (1, Some(only)) => only.interface.clone(),
        (count, _) => counted(count, "interface"),
    };
    let [wait, are, have, refuse] = match problem.interfaces {
        1 => ["waits", "is", "has", "refuses"],
        _ => ["wait", "are", "have", "refuse"],
    };
    let lasting = match problem.since_ms {
        0 => String::new(),
        since_ms => match now_ms.saturating_sub(since_ms) {
            ms @ 1_000..60_000 => format!(" for {} s", ms / 1_000),
            ms => format!(" for {}", span(ms)),
        },
    };
    let stage = &problem.stage;
    let destination = &problem.destination;
    let at_destination =
        |state: &str| format!("{who} {wait} for destination {destination}, {state}{lasting}");
    let in_stage = |state: &str| format!("{who} {wait} in stage {stage}, {state}{lasting}");
    let place = match (stage.as_str(), destination.as_str()) {
        ("", "") => String::new(),
        (stage, "") => format!(" in stage {stage}"),
        (_, destination) => format!(" at destination {destination}"),
    };
    let has = |noun: &str| format!("{who} {have} {}{place}", counted(problem.count, noun));
    match problem.kind() {
        ProblemKind::Quarantined => format!("{who} {are} quarantined"),
        ProblemKind::DependencyFailing => {
            let failed = match problem.count {
                0 => String::new(),
                count => format!(", with {}", counted(count, "failed message")),
            };
            format!(
                "{} has been failing{lasting} on {who}{failed}",
                dependency(problem)
            )
        }
        ProblemKind::DependencyHangs => format!(
            "{} seems to hang on {who}: it has answered no message{lasting}",
            dependency(problem)
        ),
        ProblemKind::MessageKeepsFailing | ProblemKind::MessageBlocksOthers => {
            let (messages, has, blocks) = match (&problem.examples[..], problem.count) {
                ([only], 1) => (format!("message #{}", only.sequence), "has", "blocks"),
                (_, count) => (counted(count, "message"), "have", "block"),
            };
            let blocked = if problem.waiting > 0 {
                "later messages"
            } else {
                "nothing"
            };
            format!(
                "{messages} of {who} {has} kept failing at {}{lasting}, and {blocks} {blocked}",
                dependency(problem)
            )
        }
        ProblemKind::FailureBurst => format!(
            "{who} {wait} for the circuit breaker of {}{lasting}, which fails many messages of one interface while others pass",
            dependency(problem)
        ),
        ProblemKind::ManyRejections => format!(
            "{who} {have} {} that {} has finally rejected without the sender being told",
            counted(problem.count, "message"),
            dependency(problem)
        ),
        ProblemKind::FailedInOutage => format!(
            "{who} {have} {} that failed during an outage of {}",
            counted(problem.count, "message"),
            dependency(problem)
        ),
        ProblemKind::DestinationUnreachable if !is_unanswered(problem) => {
            at_destination("unavailable")
        }
        ProblemKind::DestinationUnreachable => at_destination("unreachable"),
        ProblemKind::DestinationRetrying => at_destination("retrying a message"),
        ProblemKind::DestinationHeld if problem.detail() == ProblemDetail::ConsumerHold => {
            at_destination("held by its consumer")
        }
        ProblemKind::DestinationHeld => at_destination("held after a refused message"),
        ProblemKind::MessagesLate => format!(
            "{} is slow or catching up on {who}, where the oldest message has waited{lasting}",
            dependency(problem)
        ),
        ProblemKind::DeliveryStuck if problem.detail() == ProblemDetail::ConnectionLimit => {
            at_destination("short of connections to its receiver")
        }
        ProblemKind::DeliveryStuck if problem.detail() != ProblemDetail::Unspecified => {
            at_destination("whose receiver has not answered")
        }
        ProblemKind::DeliveryStuck => at_destination("whose consumer has not answered"),
        ProblemKind::OperatorHold => format!("{who} {have} had an operator hold{place}{lasting}"),
        ProblemKind::NoConsumer => at_destination("without a consumer"),
        ProblemKind::ShadowUnread => format!(
            "{who} {have} copies for the shadow destination {destination} that no consumer has read{lasting}"
        ),
        ProblemKind::BridgeDown => match problem.interfaces {
            1 => format!(
                "{who}, the lock of a JMS route, has had no bridge{lasting}, so the route does not run"
            ),
            count => format!(
                "{count} locks of JMS routes have had no bridge{lasting}, so the routes do not run"
            ),
        },
        ProblemKind::ReceiverAhead => format!(
            "{who} {wait} for destination {destination}, whose receiver has messages that a restore lost"
        ),
        ProblemKind::ReceiverBehind => {
            at_destination("whose receiver has lost acknowledged messages, and which is held")
        }
        ProblemKind::RepairUnfinished => format!("{who} {have} had an unfinished repair{lasting}"),
        ProblemKind::RepairUnchecked => {
            format!("{who} {have} a repair whose result is not checked yet")
        }
        ProblemKind::RepairDiffers => has("difference") + " between a repair and its preview",
        ProblemKind::StageSuspended => in_stage("suspended"),
        ProblemKind::MessageSuspendsStage | ProblemKind::MessageSuspendsDestination => {
            let message = match &problem.examples[..] {
                [only] => format!("message #{}", only.sequence.max(only.tried_ahead)),
                _ => "a message".to_owned(),
            };
            format!(
                "{who} {wait} for {message}, which has kept failing{place}{lasting} while others passed"
            )
        }
        ProblemKind::NoWorkers => in_stage("without a worker"),
        ProblemKind::HeadHeld => in_stage("behind a failed message"),
        ProblemKind::HeadStuck => in_stage("where the oldest message has been"),
        ProblemKind::KeysHeld => has("held key"),
        ProblemKind::OrdersExpired => has("expired order"),
        ProblemKind::DeadLetters => has("dead letter") + cause(problem),
        ProblemKind::ReceiversDiffer => format!("{who} {have} two receivers{place}"),
        ProblemKind::ReplyOverdue if !problem.reason.is_empty() => {
            has("message") + " that the receiver has not answered"
        }
        ProblemKind::ReplyOverdue => {
            has("committed message") + " whose application reply is overdue"
        }
        ProblemKind::RejectionUnmatched => {
            has("rejection") + " that could not be matched with a message"
        }
        ProblemKind::RejectedLate => has("message") + " that the receiver rejected after delivery",
        ProblemKind::DeadLetterCap => format!("{who} {have} reached the dead letter limit"),
        ProblemKind::WindowFull => format!("{who} {refuse} ingest because the window is full"),
        ProblemKind::BacklogFull => format!("{who} {refuse} ingest because the backlog is full"),
        ProblemKind::Silent => format!("{who} {have} been silent{lasting}, longer than expected"),
        ProblemKind::RestoreHold => format!("{who} {have} {} held since a restore", problem.reason),
        ProblemKind::Paused => format!("{who} {are} paused"),
        ProblemKind::SenderRefused => {
            let state = &problem.reason;
            format!("{who} {are} {state} and {have} refused a sender's messages{lasting}")
        }
        ProblemKind::Unspecified => {
            format!("{who} {have} a problem{place} that only a later version of ordo can describe")
        }
    }
}

/// Formats the problem's dependency as `stage enrich`, `stage enrich for lab/*`, `destination lab` or
/// `receiver lis:2575 of destination lab`.
fn dependency(problem: &proto::Problem) -> String {
    match (problem.stage.as_str(), problem.dependency.as_str()) {
        ("", "") if problem.destination.is_empty() => "a removed stage or destination".to_owned(),
        ("", "") => format!("destination {}", problem.destination),
        ("", receiver) if problem.destination.is_empty() => format!("receiver {receiver}"),
        ("", receiver) => format!("receiver {receiver} of destination {}", problem.destination),
        (stage, "") => format!("stage {stage}"),
        (stage, prefix) => format!("stage {stage} for {prefix}*"),
    }
}

fn cause(problem: &proto::Problem) -> &'static str {
    match problem.cause() {
        _ if problem.dead_letter_group.is_empty() => " with other reasons",
        DeadLetterCause::Unspecified => "",
        DeadLetterCause::Rejected | DeadLetterCause::DeliveryRejected => ", rejected",
        DeadLetterCause::Attempts | DeadLetterCause::DeliveryAttempts => ", out of attempts",
        DeadLetterCause::Losses => ", after workers crashed or timed out",
        DeadLetterCause::DeliveryLosses => ", after consumers were lost",
        DeadLetterCause::Deadline => ", deferred past the deadline",
        DeadLetterCause::HeldKey => ", parked behind a held key",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_timeout_of_the_gateway_counts_as_unanswered() {
        let problem = proto::Problem {
            reason: gateway::NOT_READ.to_owned(),
            ..proto::Problem::default()
        };
        assert!(is_unanswered(&problem));
    }
}
