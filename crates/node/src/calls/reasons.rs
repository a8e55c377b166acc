//! Redacts the texts that workers and receivers wrote, if `access.hide_reasons` is set and the caller lacks the role
//! `reader`. A producer gets the reason for the rejection of its own message, which it names by id.
//!
//! Redaction is the last step for every unary response, so problems and dead letters have already been grouped by their
//! full texts. A reply's code, a receiver's address and the texts that Ordo itself wrote are kept.

use super::scope::InterfaceScope;
use crate::access::Caller;
use ordo_core::{GIVEN_UP, GIVEN_UP_AFTER_SENDING, split_note};
use ordo_wire::phrases::gateway;
use ordo_wire::v1::{self, DeadLetterCause, MessageEventKind, ProblemKind};
use std::any::Any;
use std::net::SocketAddr;
use tonic::Request;

const HIDDEN: &str = "(text for readers only)";
/// The phrases with which the gateway introduces a reply's code.
const INTRODUCTIONS: [&str; 2] = [gateway::RECEIVER_ANSWERED, gateway::ENDPOINT_RESPONDED];
/// The phrases in which the gateway describes an outage, each with the word that must follow it. Reasons are free text
/// in the protocol, so only text that is recognized word for word is shown. The first match counts.
const OWN_PHRASES: [(&str, Option<NextWord>); 19] = [
    (gateway::NO_CONNECTION_TO, Some(NextWord::Address)),
    (gateway::WITHIN, Some(NextWord::TimeSpan)),
    (gateway::DNS_SILENT, None),
    (gateway::DNS, None),
    (gateway::HANDSHAKE_FAILED, None),
    (gateway::CONNECTION_FAILED, None),
    (gateway::NO_ACKNOWLEDGEMENT, None),
    (gateway::TCP_UNACKNOWLEDGED, None),
    (gateway::NO_RESPONSE, None),
    (gateway::NOT_READ, None),
    (gateway::CLOSED, None),
    (gateway::WITHOUT_ACKNOWLEDGEMENT, None),
    (gateway::COMMITTED, None),
    (gateway::AND_UNANSWERED, None),
    (gateway::AND_CLOSED, None),
    (gateway::NOT_RESENT, None),
    (gateway::REVOKED, None),
    (gateway::CUT_OFF, None),
    (gateway::SHARED_PAUSE, Some(NextWord::InterfaceName)),
];

/// The kind of word, such as an address, that must follow a fixed phrase in a gateway's description of an outage.
#[derive(Clone, Copy)]
enum NextWord {
    TimeSpan,
    Address,
    InterfaceName,
}

/// Redacts the reasons in the response to one request. The field has the interfaces whose reasons the caller may see;
/// `None` if nothing is redacted.
pub(crate) struct ReasonRedactor(Option<InterfaceScope>);

/// A part of a response that contains reason texts, which may have to be redacted.
trait HasReasons {
    /// Redacts the reason texts, unless they belong to an interface in `shown`.
    fn hide(&mut self, shown: &InterfaceScope);
}

impl ReasonRedactor {
    pub(crate) fn of<T>(request: &Request<T>) -> Self {
        let caller = request.extensions().get::<Caller>();
        let restricted = caller.filter(|caller| caller.needs_reader_for_reasons());
        Self(restricted.map(InterfaceScope::readable_by))
    }
}

/// Generates [`ReasonRedactor::hide`] from a list of the response types that contain reasons, each with the fields
/// under which the reasons are.
macro_rules! responses {
    ($($response:ident { $($field:ident)+ })*) => {
        impl ReasonRedactor {
            /// Redacts the reasons that the caller may not see. Responses of other types than the listed ones stay
            /// unchanged.
            pub(crate) fn hide(&self, response: &mut dyn Any) {
                let Some(shown) = &self.0 else {
                    return;
                };
                $(if let Some(response) = response.downcast_mut::<v1::$response>() {
                    $(response.$field.hide(shown);)+
                })*
                if let Some(response) = response.downcast_mut::<v1::GetDeadLetterResponse>() {
                    let mut dead_letter = response.dead_letter.iter();
                    if !dead_letter.any(|dead_letter| shown.contains(&dead_letter.interface)) {
                        response.events.hide(shown);
                    }
                }
                if let Some(response) = response.downcast_mut::<v1::MarkReceivedResponse>() {
                    // This response names no interface, so the reasons are redacted regardless of the caller's scope.
                    response.destination.hide(shown);
                }
            }
        }
    };
}

responses! {
    GetMessageResponse { message }
    FindMessagesResponse { messages }
    SearchMessagesResponse { hits }
    BrowseMessagesResponse { messages }
    ExplainInterfaceResponse { interface head }
    GetDeadLetterResponse { dead_letter }
    ListDeadLettersResponse { dead_letters }
    DiscardDeadLettersResponse { dead_letters }
    SearchDeadLettersResponse { dead_letters }
    SummarizeDeadLettersResponse { groups }
    ListHeldResponse { held }
    CreateInterfaceResponse { interface }
    UpdateInterfaceResponse { interface }
    GetInterfaceResponse { interface }
    RepairInterfaceResponse { interface }
    SetFirstSequenceResponse { interface }
    SetForwardingResponse { interface }
    HoldDeliveryResponse { interface }
    EndDeliveryHoldResponse { interface }
    ListInterfacesResponse { interfaces }
    ListProblemsResponse { problems }
    QueryInterfacesResponse { interfaces }
    GetPipelineResponse { interface problems }
}

/// Implements [`HasReasons`] for each type by redacting the listed fields. The optional `if FIELD` names the field with
/// the interface's name or prefix: nothing is redacted if the caller may read that interface.
macro_rules! parts {
    ($($part:ident $(if $name:ident)? { $($field:ident)+ })*) => {$(
        impl HasReasons for v1::$part {
            fn hide(&mut self, shown: &InterfaceScope) {
                $(if shown.contains(&self.$name) {
                    return;
                })?
                $(self.$field.hide(shown);)+
            }
        }
    )*};
}

parts! {
    Message if interface { events waiting results }
    MessageHit { message }
    Interface if name { destinations suspensions }
    InterfaceStatus { interface problem }
    DestinationState { reason tries }
    DeliveryTry { reason }
    DeliveryResult { text }
    StageSuspension { reason }
}

impl HasReasons for v1::MessageEvent {
    fn hide(&mut self, shown: &InterfaceScope) {
        use MessageEventKind::{
            Accepted, Corrected, Edited, GivenUp, Lost, Noted, Redriven, RejectedLate, Reprocessed,
            Resent, TimedOut,
        };
        match self.kind() {
            Accepted | Corrected | Edited | GivenUp | Lost | Redriven | Reprocessed | Resent
            | TimedOut => {}
            Noted | RejectedLate => hide_note(&self.code, &mut self.reason),
            _ => self.reason.hide(shown),
        }
    }
}

impl HasReasons for v1::DeadLetter {
    fn hide(&mut self, shown: &InterfaceScope) {
        if !shown.contains(&self.interface) && has_external_reason(self.cause()) {
            self.reason.hide(shown);
        }
    }
}

impl HasReasons for v1::DeadLetterGroup {
    fn hide(&mut self, shown: &InterfaceScope) {
        if !shown.contains(&self.example_interface) && has_external_reason(self.cause()) {
            self.reason.hide(shown);
        }
    }
}

impl HasReasons for v1::Held {
    fn hide(&mut self, shown: &InterfaceScope) {
        if !shown.contains(&self.interface)
            && self.ahead.is_none()
            && self.receiver_behind.is_none()
            && self.expired_orders == 0
        {
            self.reason.hide(shown);
        }
    }
}

impl HasReasons for v1::Problem {
    fn hide(&mut self, shown: &InterfaceScope) {
        use ProblemKind::{OperatorHold, Quarantined, RejectedLate, RestoreHold, SenderRefused};
        match self.kind() {
            _ if shown.contains(&self.common_prefix) || !has_external_reason(self.cause()) => {}
            OperatorHold
            | Quarantined
            | RestoreHold
            | SenderRefused
            | ProblemKind::RepairUnfinished
            | ProblemKind::ReceiverBehind => {}
            RejectedLate | ProblemKind::RejectionUnmatched => hide_note("", &mut self.reason),
            _ => self.reason.hide(shown),
        }
    }
}

impl HasReasons for String {
    fn hide(&mut self, _: &InterfaceScope) {
        *self = redact_reason(self);
    }
}

impl<T: HasReasons> HasReasons for Vec<T> {
    fn hide(&mut self, shown: &InterfaceScope) {
        self.iter_mut().for_each(|item| item.hide(shown));
    }
}

impl<T: HasReasons> HasReasons for Option<T> {
    fn hide(&mut self, shown: &InterfaceScope) {
        self.iter_mut().for_each(|item| item.hide(shown));
    }
}

/// Returns true if a worker or receiver wrote the reason for this cause, and false if Ordo wrote it.
const fn has_external_reason(cause: DeadLetterCause) -> bool {
    use DeadLetterCause::{DeliveryLosses, HeldKey, Losses};
    !matches!(cause, Losses | DeliveryLosses | HeldKey)
}

/// Redacts the text of a note in the format of [`ordo_core::note_text`], and keeps the reply code.
fn hide_note(code: &str, note: &mut String) {
    let (code, text) = split_note(code, note);
    if !text.is_empty() {
        *note = format!("{code} {HIDDEN}");
    }
}

/// Redacts a reason. Keeps the gateway's own phrases at the start, the receiver's address and the reply code, and
/// replaces the rest with a placeholder.
pub(crate) fn redact_reason(reason: &str) -> String {
    if ["", GIVEN_UP, GIVEN_UP_AFTER_SENDING].contains(&reason) {
        return reason.to_owned();
    }
    let mut rest = reason;
    while let Some(after) = after_own_phrase(rest).or_else(|| after_address(rest)) {
        rest = after.strip_prefix(": ").unwrap_or(after);
    }
    if rest.is_empty() || is_system_error(rest) {
        return reason.to_owned();
    }
    let mut left = reason[..reason.len() - rest.len()].to_owned();
    if !left.is_empty() && !left.ends_with(' ') {
        left.push(' ');
    }
    for introduction in INTRODUCTIONS {
        let code = rest
            .strip_prefix(introduction)
            .and_then(|rest| rest.split([':', ' ']).next());
        if let Some(code) = code
            .filter(|code| code.len() <= 3 && code.bytes().all(|byte| byte.is_ascii_alphanumeric()))
        {
            left += &format!("{introduction}{code} ");
        }
    }
    left + HIDDEN
}

fn after_own_phrase(text: &str) -> Option<&str> {
    OWN_PHRASES.iter().find_map(|&(phrase, next_word)| {
        let rest = text.strip_prefix(phrase)?;
        let word = rest.split([' ', ';']).next()?.trim_end_matches(':');
        let fits = match next_word {
            Some(NextWord::TimeSpan) => word
                .strip_suffix('s')
                .is_some_and(|number| number.trim_end_matches('m').parse::<f64>().is_ok()),
            Some(NextWord::Address) => is_address(word, true),
            Some(NextWord::InterfaceName) => ordo_core::validate_interface_name(word).is_ok(),
            None => return Some(rest),
        };
        fits.then_some(&rest[word.len()..])
    })
}

fn after_address(text: &str) -> Option<&str> {
    let (first, rest) = text.split_once(": ")?;
    let is_announced = after_own_phrase(rest).is_some()
        || INTRODUCTIONS
            .iter()
            .any(|introduction| rest.starts_with(introduction));
    is_address(first, is_announced).then_some(rest)
}

/// Returns true if `text` is exactly the operating system's message for an error, such as
/// `Connection refused (os error 111)`.
fn is_system_error(text: &str) -> bool {
    let code = text
        .trim_end_matches(')')
        .rsplit(' ')
        .next()
        .and_then(|word| word.parse().ok());
    code.is_some_and(|code| std::io::Error::from_raw_os_error(code).to_string() == text)
}

/// Returns true if `word` has the form `host:port`. Patient data such as `MRN:4711` looks the same, so a host name
/// without a dot or with capitals counts only next to one of the gateway's own phrases (`is_announced`).
fn is_address(word: &str, is_announced: bool) -> bool {
    let is_name = |host: &str| {
        host.bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte))
            && (is_announced || host.contains('.') && !host.contains(char::is_uppercase))
    };
    let named = word.rsplit_once(':');
    word.parse::<SocketAddr>().is_ok()
        || named.is_some_and(|(host, port)| is_name(host) && port.parse::<u16>().is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_address_and_the_code_are_left() {
        for (reason, left) in [
            ("Patient 77 DOE not found", ""),
            ("MRN:4711: not found", ""),
            ("no connection to DOE", ""),
            (
                "no connection to lis:2575: DOE (os error 111)",
                "no connection to lis:2575: ",
            ),
            (
                "lis:2575: no acknowledgement within DOE",
                "lis:2575: no acknowledgement ",
            ),
            ("the receiver answered DOE77 is unknown", ""),
            (
                "the receiver answered AR: Patient 77 DOE",
                "the receiver answered AR ",
            ),
            ("lab.example:2575: connection refused", "lab.example:2575: "),
            (
                "[::1]:2575: the receiver answered 503",
                "[::1]:2575: the receiver answered 503 ",
            ),
        ] {
            assert_eq!(redact_reason(reason), format!("{left}{HIDDEN}"));
        }
        let refused = format!(
            "no connection to 10.0.0.1:2575: {}",
            std::io::Error::from_raw_os_error(111)
        );
        for own in [
            "",
            &refused,
            "no connection to LIS:2575 within 5s",
            "no connection to [::1]:2575: DNS does not answer",
            "lis:2575: no acknowledgement within 1.5s",
        ] {
            assert_eq!(redact_reason(own), own);
        }
    }
}
