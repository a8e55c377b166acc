//! The result of delivering one sequence to one destination: the outcome, who decided it, and the receiver's reply.

#[cfg(test)]
mod tests;

use ordo_client::proto::{self, Decider, DeliveryState, ReplyKind};
pub use ordo_core::split_note;
use serde::Serialize;
use utoipa::ToSchema;

use crate::word;

/// The result of delivering one sequence to one destination.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct DeliveryResult {
    /// Name of the destination.
    pub destination: String,
    /// One of `waiting`, `delivered`, `failed`, `filtered`, `cancelled` and `parked`.
    pub state: String,
    /// Who or what decided the result: `receiver`, `consumer`, `stored_position`, `operator`, `attempt_limit`,
    /// `time_limit`, `stage`, `key_hold` or `unknown` (the record does not say). Empty while the message is waiting.
    pub decided_by: String,
    /// The receiver's last reply: `none`, `accepted`, `error`, `rejected`, `unavailable`, or `unknown` (the record does
    /// not say).
    pub reply: String,
    /// True if `reply` is `accepted` only by a commit (the HL7 code `CA`): the receiver's application has not answered.
    pub is_committed: bool,
    /// The code of the receiver's last reply; may be empty.
    pub code: String,
    /// The short text of the receiver's last reply, or else the reason why the message was not delivered.
    pub text: String,
    /// Number of attempts that may have reached the receiver; null if the record does not say.
    pub times_sent: Option<u32>,
    /// When it was delivered or given up, in milliseconds since 1970; 0 if that is not known.
    pub decided_at_ms: u64,
    /// True if the reply came after the message had counted as delivered.
    pub is_late: bool,
    /// True if the message holds its destination, or if the receiver rejected it after its delivery and no operator has
    /// resent or dismissed it.
    pub needs_operator: bool,
    /// Length of the receiver's last reply other than a plain acceptance; 0 if none is kept. A caller with the role
    /// `reader` can fetch that reply.
    pub reply_bytes: u32,
    /// A human-readable description of the receiver's reply, and of who decided the result if the receiver did not;
    /// null if nothing was sent or tried.
    pub answer: Option<ReceiverAnswer>,
}

/// A receiver's last reply to a message.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct ReceiverAnswer {
    /// One of `accepted`, `noted` (the reply was more than a plain acceptance), `retry`, `rejected`, `unavailable` (the
    /// receiver did not answer, or is out of service), `waiting` (this receiver has not answered yet, and another one
    /// has accepted) and `unknown` (the record does not say).
    pub kind: String,
    /// True if the receiver has only committed the message (the HL7 code `CA`), and its application has not answered.
    pub is_committed: bool,
    /// Name of the destination; empty for `accepted`.
    pub destination: String,
    /// The code and text that were reported; empty for `accepted`.
    pub reason: String,
    /// A human-readable description of the reply.
    pub text: String,
}

impl From<&proto::DeliveryResult> for DeliveryResult {
    fn from(wire: &proto::DeliveryResult) -> Self {
        Self {
            destination: wire.destination.clone(),
            state: word(wire.state().as_str_name(), "DELIVERY_STATE_"),
            decided_by: match wire.decided_by() {
                Decider::Unspecified => String::new(),
                decider => word(decider.as_str_name(), "DECIDER_"),
            },
            reply: word(reply(wire).as_str_name(), "REPLY_KIND_"),
            is_committed: wire.is_committed,
            code: wire.code.clone(),
            text: wire.text.clone(),
            times_sent: (reply(wire) != ReplyKind::Unknown).then_some(wire.times_sent),
            decided_at_ms: wire.decided_at_ms,
            is_late: wire.is_late,
            needs_operator: wire.needs_operator,
            reply_bytes: wire.reply_bytes,
            answer: ReceiverAnswer::of(wire),
        }
    }
}

impl DeliveryResult {
    /// Returns true if the receiver rejected the message after it had counted as delivered.
    pub fn is_rejected_late(&self) -> bool {
        self.state == "delivered" && self.reply == "rejected"
    }
}

impl ReceiverAnswer {
    /// The answer for a message that its receiver has accepted as the later sequence `copy`.
    pub fn accepted_as(copy: u64) -> Self {
        Self {
            kind: "accepted".to_owned(),
            is_committed: false,
            destination: String::new(),
            reason: String::new(),
            text: format!("accepted as #{copy}"),
        }
    }

    /// Picks the most significant receiver reply among all destinations, or for the destination `only` if that is not
    /// empty. Replies that do not accept the message take priority.
    pub(crate) fn most_significant(results: &[DeliveryResult], only: &str) -> Option<Self> {
        const ORDER: [&str; 8] = [
            "rejected",
            "retry",
            "unavailable",
            "waiting",
            "unknown",
            "committed",
            "noted",
            "accepted",
        ];
        let results = results
            .iter()
            .filter(|result| only.is_empty() || result.destination == only);
        let has_arrived = results.clone().any(|result| result.state == "delivered");
        let answers = results.filter_map(|result| match &result.answer {
            None if has_arrived && result.state == "waiting" => Some(Self {
                kind: "waiting".to_owned(),
                is_committed: false,
                destination: result.destination.clone(),
                reason: String::new(),
                text: format!("{} has not answered yet", result.destination),
            }),
            answer => answer.clone(),
        });
        answers.min_by_key(|answer| {
            let kind = if answer.is_committed {
                "committed"
            } else {
                &answer.kind
            };
            (
                ORDER.iter().position(|known| *known == kind),
                answer.kind == "accepted",
            )
        })
    }

    fn of(result: &proto::DeliveryResult) -> Option<Self> {
        let name = &result.destination;
        let reason = reason(result);
        let is_delivered = result.state() == DeliveryState::Delivered;
        let is_waiting = result.state() == DeliveryState::Waiting;
        let (kind, mut text) = match reply(result) {
            ReplyKind::Accepted if result.is_late && !is_delivered => {
                ("noted", format!("{name} accepted it all the same"))
            }
            ReplyKind::Accepted if result.is_committed && reason.is_empty() => {
                ("accepted", "committed".to_owned())
            }
            ReplyKind::Accepted if result.is_committed => ("noted", format!("{name} committed it")),
            ReplyKind::Accepted if reason.is_empty() => ("accepted", "accepted".to_owned()),
            ReplyKind::Accepted => ("noted", name.clone()),
            ReplyKind::Error => ("retry", format!("{name} asked for a retry")),
            ReplyKind::Rejected if is_delivered => {
                ("rejected", format!("{name} rejected it after its delivery"))
            }
            ReplyKind::Rejected => ("rejected", format!("{name} rejected it")),
            ReplyKind::Unavailable => (
                "unavailable",
                format!("{name} said that it is out of service"),
            ),
            ReplyKind::None if result.times_sent > 0 => {
                ("unavailable", format!("{name} did not answer"))
            }
            ReplyKind::None if is_delivered => {
                ("unavailable", format!("no answer of {name} is on record"))
            }
            ReplyKind::None
                if result.decided_by() == Decider::Consumer || is_waiting && !reason.is_empty() =>
            {
                ("unavailable", format!("not sent to {name}"))
            }
            ReplyKind::Unknown
                if !matches!(result.decided_by(), Decider::Stage | Decider::KeyHold) =>
            {
                (
                    "unknown",
                    format!("the record cannot tell what {name} replied"),
                )
            }
            _ => return None,
        };
        let is_silent = reply(result) == ReplyKind::None;
        let sent = match result.times_sent {
            1 if is_silent => Some("sent once".to_owned()),
            count @ 2.. if kind != "unknown" => Some(format!("sent {count} times")),
            _ => None,
        };
        let decided = decider(result).map(|by| match result.state() {
            DeliveryState::Delivered => format!("counted as delivered by {by}"),
            DeliveryState::Cancelled => format!("canceled by {by}"),
            DeliveryState::Parked => format!("withdrawn by {by}"),
            _ => format!("given up by {by}"),
        });
        if !reason.is_empty() {
            text += &format!(": {reason}");
        }
        let open = result
            .needs_operator
            .then(|| "needs an operator".to_owned());
        let remarks: Vec<_> = [sent, decided, open].into_iter().flatten().collect();
        if !remarks.is_empty() {
            text += &format!(" ({})", remarks.join("; "));
        }
        Some(Self {
            kind: kind.to_owned(),
            is_committed: result.is_committed,
            destination: if kind == "accepted" { "" } else { name }.to_owned(),
            reason,
            text,
        })
    }
}

/// Names who decided the delivery's outcome. Returns `None` if that is unknown or needs no mention, as for the receiver
/// or a stage.
pub(crate) fn decider(result: &proto::DeliveryResult) -> Option<&'static str> {
    match result.decided_by() {
        Decider::Consumer => Some("the consumer"),
        Decider::StoredPosition => Some("the receiver's stored position"),
        Decider::Operator => Some("an operator"),
        Decider::AttemptLimit => Some("the limit on attempts"),
        Decider::TimeLimit => Some("a time limit"),
        _ => None,
    }
}

/// Returns the kind of the receiver's reply. A kind that only a newer version defines becomes `Unknown`.
fn reply(result: &proto::DeliveryResult) -> ReplyKind {
    match result.reply() {
        ReplyKind::Unspecified => ReplyKind::Unknown,
        kind => kind,
    }
}

/// Joins the reply's code and text. The code is omitted if the text already contains it, as a consumer's reason often
/// does.
fn reason(result: &proto::DeliveryResult) -> String {
    let code = &result.code;
    let text = &result.text;
    let mut words = text.split(|character: char| !character.is_alphanumeric());
    if text.is_empty() {
        code.clone()
    } else if code.is_empty() || words.any(|word| word == code) {
        text.clone()
    } else {
        format!("{code}: {text}")
    }
}
