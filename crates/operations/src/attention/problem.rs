//! A problem that needs attention: its cause, severity, affected interfaces and remedies.

use ordo_client::proto::{self, ProblemDetail, ProblemKind};
use serde::Serialize;
use utoipa::ToSchema;

use super::advice::advice;
use super::remedies::{self, Remedy};
use super::sentences::{headline, is_unanswered, sentence};
use crate::word;

const ALL_IN_OUTAGE: &str =
    "All of these messages failed in an outage, whose problem has the commands for them.";

/// How bad a problem is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// A state that an operator chose, and may have forgotten.
    Notice,
    /// Something needs attention, but messages still flow or the delay may end by itself.
    #[default]
    Warning,
    /// Messages are blocked or refused, or data is at risk.
    Critical,
}

impl Severity {
    /// Returns the severity's name as it appears in JSON.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Notice => "notice",
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }
}

/// One cause, what it affects, and how to fix it.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
#[schema(as = StatusProblem)]
pub struct Problem {
    /// The problem's id, which stays the same while the cause does: 12 hexadecimal digits for a problem of interfaces,
    /// and the `kind` for a problem of the cluster.
    pub id: String,
    /// How bad it is.
    pub severity: Severity,
    /// The kind of cause, such as `destination_unreachable` or `node_down`.
    pub kind: String,
    /// The same as an enum; unspecified for a problem of nodes or of the cluster.
    #[serde(skip)]
    pub typed_kind: ProblemKind,
    /// Tells apart the problems of one kind that need different remedies.
    #[serde(skip)]
    pub detail: ProblemDetail,
    /// A human-readable description of the problem. It includes the beginning of `reason`.
    pub sentence: String,
    /// The sentence without the reason and the waiting messages. Empty for a problem of nodes or of the cluster.
    #[serde(skip)]
    pub headline: String,
    /// True if the receiver is known not to have answered, as opposed to having reported that it is unavailable.
    #[serde(skip)]
    pub is_unanswered: bool,
    /// What the nodes report about a problem of the cluster.
    pub details: Vec<String>,
    /// The stage that has the problem; empty for none.
    pub stage: String,
    /// The destination that has the problem; empty for none.
    pub destination: String,
    /// For a failing dependency: the name of the receiver, or the prefix of the interfaces that the stage's workers serve.
    /// For late messages: the name of the receiver.
    pub dependency: String,
    /// The reason that a worker or consumer gave for one of the interfaces.
    pub reason: String,
    /// Number of affected interfaces; 0 for a problem of the cluster.
    pub interfaces: u64,
    /// Number of messages that wait because of it.
    pub waiting: u64,
    /// Number of dead letters, held keys, expired orders, late rejections or messages that failed in an outage;
    /// 0 for other kinds.
    pub count: u64,
    /// Number of final rejections among `count`.
    pub final_rejections: u64,
    /// For an outage: the number of messages that are parked because a message with the same key failed in the outage.
    pub parked: u64,
    /// The part of `interfaces`, `waiting` and `count` that is also counted in the problem of an outage. For held keys
    /// and dead letters, `sentence` and `commands` leave that part out. For held messages and destinations, this is the
    /// whole problem, and is set only if the outage's problem counts all of it.
    pub in_outage: OutageShare,
    /// When it began, in milliseconds since 1970; 0 if that is unknown.
    pub since_ms: u64,
    /// The first five affected interfaces.
    pub examples: Vec<Example>,
    /// For dead letters, the id of their group; empty for those that are in no listed group.
    pub dead_letter_group: String,
    /// With `dead_letter_group`: the value of `as_counted` in a filter that selects exactly the counted dead letters.
    pub last_failed_at_ms: u64,
    /// For dead letters, the kind of failure.
    pub cause: String,
    /// Advice on steps that no command can take; may be empty.
    pub advice: String,
    /// Commands that examine or fix it, in the order in which to run them.
    pub commands: Vec<Remedy>,
    /// The anchor of its section in the manual's troubleshooting page.
    pub troubleshooting: &'static str,
}

/// The part of a problem's numbers that is due to messages which failed in an outage.
#[derive(Clone, Copy, Debug, Default, Serialize, ToSchema)]
pub struct OutageShare {
    /// Number of held keys or dead letters.
    pub count: u64,
    /// Number of messages that wait behind those that failed in an outage.
    pub waiting: u64,
    /// Number of interfaces on which all of the problem's messages failed in an outage.
    pub interfaces: u64,
}

/// Subtracts the messages that failed in an outage from a problem's counts, because the outage is a separate problem.
/// Returns `None` if nothing remains.
pub fn without_outage(problem: &proto::Problem) -> Option<proto::Problem> {
    let share = problem.in_outage.unwrap_or_default();
    (share.interfaces == 0 || share.interfaces < problem.interfaces).then(|| proto::Problem {
        count: problem.count - share.count,
        waiting: problem.waiting.saturating_sub(share.waiting),
        interfaces: problem.interfaces.saturating_sub(share.interfaces),
        ..problem.clone()
    })
}

/// An interface that a problem affects.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
#[schema(as = ProblemExample)]
pub struct Example {
    /// Name of the interface.
    pub interface: String,
    /// The message that the others wait for; 0 if the kind has none.
    pub sequence: u64,
    /// The turn of the message at `sequence`, or of the destination, to pass with a decision.
    pub turn: u32,
    /// The interface's id with the cluster's incarnation. A request with this `instance` is refused once the interface
    /// has been deleted and created again, or restored.
    pub instance: String,
}

impl Problem {
    /// Converts a problem that the leader found at `now_ms` among the interfaces under `prefix`, and adds a sentence,
    /// advice and commands.
    pub fn new(wire: proto::Problem, prefix: &str, now_ms: u64) -> Self {
        let kind = wire.kind();
        let share = wire.in_outage.unwrap_or_default();
        let own = match kind {
            ProblemKind::HeadHeld | ProblemKind::DestinationHeld => Some(wire.clone()),
            _ => without_outage(&wire),
        };
        let examples = wire.examples.iter().map(|example| Example {
            interface: example.interface.clone(),
            sequence: example.sequence,
            turn: example.turn,
            instance: example.instance.clone(),
        });
        Self {
            severity: match wire.severity() {
                proto::Severity::Notice => Severity::Notice,
                proto::Severity::Warning | proto::Severity::Unspecified => Severity::Warning,
                proto::Severity::Critical => Severity::Critical,
            },
            kind: word(kind.as_str_name(), "PROBLEM_KIND_"),
            typed_kind: kind,
            detail: wire.detail(),
            sentence: sentence(own.as_ref().unwrap_or(&wire), now_ms),
            headline: headline(
                own.as_ref().unwrap_or(&wire),
                wire.waiting.saturating_sub(share.waiting),
                now_ms,
            ),
            is_unanswered: is_unanswered(&wire),
            details: Vec::new(),
            cause: match kind {
                ProblemKind::DeadLetters => word(wire.cause().as_str_name(), "DEAD_LETTER_CAUSE_"),
                _ => String::new(),
            },
            advice: own.as_ref().map_or(ALL_IN_OUTAGE, advice).to_owned(),
            commands: own.map_or_else(Vec::new, |own| remedies::of(&own, prefix)),
            in_outage: OutageShare {
                count: share.count,
                waiting: share.waiting,
                interfaces: share.interfaces,
            },
            troubleshooting: match kind {
                ProblemKind::DeadLetters if wire.detail() == ProblemDetail::ErrorQueue => {
                    "messages-are-on-a-bridges-error-queue"
                }
                kind => troubleshooting(kind),
            },
            examples: examples.collect(),
            id: wire.id,
            stage: wire.stage,
            destination: wire.destination,
            dependency: wire.dependency,
            reason: wire.reason,
            interfaces: wire.interfaces,
            waiting: wire.waiting,
            count: wire.count,
            final_rejections: wire.final_rejections,
            parked: wire.parked,
            since_ms: wire.since_ms,
            dead_letter_group: wire.dead_letter_group,
            last_failed_at_ms: wire.last_failed_at_ms,
        }
    }

    /// Returns the problem for display, with the messages that failed in an outage subtracted, because they are shown
    /// under the outage's problem. Returns `None` if nothing remains.
    pub fn shown(&self) -> Option<Self> {
        let share = self.in_outage;
        (share.interfaces == 0 || share.interfaces < self.interfaces).then(|| Self {
            count: self.count - share.count,
            waiting: self.waiting.saturating_sub(share.waiting),
            interfaces: self.interfaces.saturating_sub(share.interfaces),
            in_outage: OutageShare::default(),
            ..self.clone()
        })
    }
}

/// Returns the anchor of the troubleshooting section for a kind of problem. The kind's alert rule in
/// `cluster/monitoring/alerts.yml` links to the same section.
const fn troubleshooting(kind: ProblemKind) -> &'static str {
    match kind {
        ProblemKind::Quarantined => "quarantine",
        ProblemKind::DependencyFailing | ProblemKind::FailedInOutage => "a-dependency-is-failing",
        ProblemKind::DependencyHangs => "a-stage-or-receiver-hangs",
        ProblemKind::MessageKeepsFailing | ProblemKind::MessageBlocksOthers => {
            "a-message-keeps-failing"
        }
        ProblemKind::FailureBurst => "one-interface-fails-many-messages",
        ProblemKind::ManyRejections => "many-messages-were-rejected",
        ProblemKind::DestinationUnreachable | ProblemKind::MessageSuspendsDestination => {
            "a-receiver-is-unreachable"
        }
        ProblemKind::StageSuspended | ProblemKind::MessageSuspendsStage => "a-stage-is-suspended",
        ProblemKind::NoWorkers | ProblemKind::NoConsumer => "no-worker-or-consumer-is-connected",
        ProblemKind::HeadHeld
        | ProblemKind::DestinationHeld
        | ProblemKind::KeysHeld
        | ProblemKind::OrdersExpired => "messages-wait-for-an-operator",
        ProblemKind::ReceiverAhead | ProblemKind::RestoreHold => "after-a-restore",
        ProblemKind::WindowFull
        | ProblemKind::BacklogFull
        | ProblemKind::DeadLetterCap
        | ProblemKind::SenderRefused => "ingest-is-refused",
        ProblemKind::HeadStuck
        | ProblemKind::MessagesLate
        | ProblemKind::DeliveryStuck
        | ProblemKind::DestinationRetrying => "messages-are-late",
        ProblemKind::ReceiverBehind => "a-receiver-is-behind",
        ProblemKind::RepairUnfinished
        | ProblemKind::RepairUnchecked
        | ProblemKind::RepairDiffers => "a-repair-is-open",
        ProblemKind::BridgeDown => "a-bridge-is-down",
        ProblemKind::ShadowUnread => "a-shadow-interface-is-not-read",
        ProblemKind::OperatorHold => "operator-hold",
        ProblemKind::ReplyOverdue => "a-reply-is-overdue",
        ProblemKind::ReceiversDiffer => "a-destination-has-two-receivers",
        ProblemKind::RejectionUnmatched => "a-rejection-matches-no-message",
        ProblemKind::RejectedLate => "a-message-was-rejected-after-its-delivery",
        ProblemKind::DeadLetters => "dead-letters",
        ProblemKind::Silent => "an-interface-is-silent",
        ProblemKind::Paused | ProblemKind::Unspecified => "a-message-does-not-arrive",
    }
}
