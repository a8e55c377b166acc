//! Decides which findings on individual interfaces share a cause and so belong to one problem, and how severe each kind
//! of problem is.

use ordo_core::{DeadLetterGroupId, DeadLetterKey, DependencyId, FailCause, normalize_reason};
use ordo_wire::request::quoted;
use ordo_wire::status::Failure;
use ordo_wire::v1::{ProblemKind, Severity};
use sha2::{Digest as _, Sha256};
use std::fmt;

/// Identifies a problem by a hash of its cause, which is the same on every interface and node. The id is shown as
/// twelve hexadecimal digits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct ProblemId(u64);

/// The reason for a problem found on an interface: either a text, or a reference from which to read the text later,
/// because a survey does not read dead letters from the store.
#[derive(Clone, Debug)]
pub(crate) enum FindingReason {
    None,
    Text(Box<str>),
    /// The reason stored in this dead letter, which belongs to this dead letter group.
    DeadLetter(DeadLetterKey, DeadLetterGroupId),
    /// The reason stored in any dead letter of this dead letter group.
    Group(DeadLetterGroupId, FailCause),
}

impl ProblemId {
    /// Computes a problem's id from the kind, the name of the stage or destination (`place`), and the reason.
    pub(super) fn of(kind: ProblemKind, place: &str, reason: &FindingReason) -> Self {
        let mut hash = Sha256::new();
        hash.update([kind as u8]);
        hash.update(place);
        hash.update([0]);
        match reason {
            FindingReason::None => {}
            // Skip the hashing: there may be hundreds of thousands of dead letter groups, and a group's id already
            // covers the stage or destination.
            FindingReason::Group(group, _) => return Self(group.number()),
            FindingReason::DeadLetter(_, group) => hash.update(group.number().to_be_bytes()),
            // Only the newest rejection's text is kept. That text says nothing about the other rejections, so it is not
            // hashed.
            FindingReason::Text(_)
                if matches!(
                    kind,
                    ProblemKind::RejectedLate | ProblemKind::RejectionUnmatched
                ) => {}
            // An operator chose this text, so hash it verbatim: "batch 1" and "batch 2" are different holds.
            FindingReason::Text(text)
                if matches!(
                    kind,
                    ProblemKind::OperatorHold | ProblemKind::RepairUnfinished
                ) =>
            {
                hash.update(&**text)
            }
            FindingReason::Text(text) => {
                let mut has_address = false;
                for address in addresses(text) {
                    has_address = true;
                    hash.update(address);
                    hash.update([0]);
                }
                // One outage produces many texts: refused, timed out, or not tried because another interface just
                // failed. If the text has an address, that alone identifies the outage.
                let is_outage = matches!(
                    kind,
                    ProblemKind::DestinationUnreachable | ProblemKind::StageSuspended
                );
                if !(is_outage && has_address) {
                    normalize_reason(text, |part| hash.update(part));
                }
            }
        }
        let bytes = hash.finalize().into_iter().take(6);
        Self(bytes.fold(0, |id, byte| (id << 8) | u64::from(byte)))
    }

    /// Returns the problem id for a dependency's outage. The id does not depend on the problem's kind, which changes
    /// when the outage ends, so a printed command keeps working.
    pub(super) const fn of_dependency(dependency: DependencyId) -> Self {
        Self(dependency.0 >> 16)
    }

    /// Returns the id of a dependency's problem other than its outage. The id does not depend on the place, because a
    /// receiver's destinations may have different names.
    pub(super) fn of_kind_at(kind: ProblemKind, dependency: DependencyId) -> Self {
        let place = format!("receiver {}", dependency.0);
        Self::of(kind, &place, &FindingReason::None)
    }

    /// Parses a request's `problem_id` field. Returns `None` if the field is empty.
    pub(crate) fn of_request(text: &str) -> Result<Option<Self>, Failure> {
        match DeadLetterGroupId::parse(text) {
            Some(id) => Ok(Some(Self(id.number()))),
            None if text.is_empty() => Ok(None),
            None => {
                let text = format!(
                    "problem_id is {}; it must be 12 hexadecimal digits, as `ordo status` shows them",
                    quoted(text)
                );
                Err(Failure::field("problem_id", text))
            }
        }
    }
}

impl fmt::Display for ProblemId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:012x}", self.0)
    }
}

/// Returns the severity of a kind of problem. `Finding::severity` makes an exception for oversized messages.
pub(super) const fn severity_of(kind: ProblemKind) -> Severity {
    match kind {
        ProblemKind::Unspecified => Severity::Unspecified,
        ProblemKind::Paused | ProblemKind::OperatorHold | ProblemKind::ShadowUnread => {
            Severity::Notice
        }
        ProblemKind::DestinationRetrying
        | ProblemKind::DeliveryStuck
        | ProblemKind::HeadStuck
        | ProblemKind::MessagesLate
        | ProblemKind::ReplyOverdue
        | ProblemKind::ReceiversDiffer
        | ProblemKind::RepairUnfinished
        | ProblemKind::RepairUnchecked
        | ProblemKind::KeysHeld
        | ProblemKind::FailedInOutage
        | ProblemKind::FailureBurst
        | ProblemKind::MessageKeepsFailing
        | ProblemKind::ManyRejections
        | ProblemKind::OrdersExpired
        | ProblemKind::DeadLetters
        | ProblemKind::Silent => Severity::Warning,
        ProblemKind::Quarantined
        | ProblemKind::DestinationUnreachable
        | ProblemKind::DestinationHeld
        | ProblemKind::ReceiverAhead
        | ProblemKind::ReceiverBehind
        | ProblemKind::RepairDiffers
        | ProblemKind::NoConsumer
        | ProblemKind::StageSuspended
        | ProblemKind::MessageSuspendsStage
        | ProblemKind::MessageSuspendsDestination
        | ProblemKind::DependencyFailing
        | ProblemKind::DependencyHangs
        | ProblemKind::MessageBlocksOthers
        | ProblemKind::NoWorkers
        | ProblemKind::HeadHeld
        | ProblemKind::DeadLetterCap
        | ProblemKind::WindowFull
        | ProblemKind::BacklogFull
        | ProblemKind::SenderRefused
        | ProblemKind::RejectedLate
        | ProblemKind::RejectionUnmatched
        | ProblemKind::BridgeDown
        | ProblemKind::RestoreHold => Severity::Critical,
    }
}

/// Extracts the network addresses from a reason: `host:port`, or the authority of a URL. They distinguish one receiver
/// from another, and would be lost when the reason is normalized.
fn addresses(reason: &str) -> impl Iterator<Item = &str> {
    let words = reason.split(|c: char| c.is_whitespace() || "\"'()<>,;=".contains(c));
    let mut previous = "";
    words.filter_map(move |word| {
        // A host without a dot is ambiguous with text like `order:17`. Such a word counts as an address only after "to"
        // or "at", or before a colon.
        let is_announced = matches!(previous, "to" | "at") || word.ends_with(':');
        previous = word;
        let word = word.trim_end_matches([':', '.']);
        if let Some((_, rest)) = word.split_once("://") {
            return rest
                .split(['/', '?'])
                .next()
                .filter(|authority| !authority.is_empty());
        }
        let (host, port) = word.rsplit_once(':')?;
        port.parse::<u16>().ok()?;
        let is_name = host.starts_with(|c: char| c.is_ascii_alphabetic())
            && !host.contains([':', '/'])
            && (is_announced || host.contains('.'));
        let is_number = host.trim_matches(['[', ']']).parse::<std::net::IpAddr>();
        (is_name || is_number.is_ok()).then_some(word)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_distinguished_from_times_and_labeled_numbers() {
        for (reason, expected) in [
            ("no connection to 10.0.0.1:2575: refused", "10.0.0.1:2575"),
            ("no connection to lab2:2575 within 5s", "lab2:2575"),
            ("lab2:2575: no acknowledgement within 30s", "lab2:2575"),
            (
                "dial [::1]:2575 (lis.example:80).",
                "[::1]:2575 lis.example:80",
            ),
            ("read 10.0.0.5:53422->10.0.0.1:2575: reset", "10.0.0.1:2575"),
            ("POST https://lis.example/order/17: 503", "lis.example"),
            ("order:17 failed at 12:30:45 on 2026-01-02T03:04", ""),
            ("", ""),
        ] {
            let found = addresses(reason).collect::<Vec<_>>().join(" ");
            assert_eq!(found, expected, "{reason}");
        }
    }

    #[test]
    fn a_malformed_id_is_refused() {
        let id = ProblemId::of(ProblemKind::Silent, "", &FindingReason::None);
        let read = |text: &str| ProblemId::of_request(text).map_err(|failure| failure.text);
        assert_eq!(read(&id.to_string()), Ok(Some(id)));
        assert_eq!(read(""), Ok(None));
        let refused = read("lab").expect_err("it is no id");
        assert!(refused.contains("\"lab\"; it must be 12"), "{refused}");
    }
}
