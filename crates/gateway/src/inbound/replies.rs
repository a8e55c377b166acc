//! Maps ingest and framing errors to the outcomes of HL7 replies, and generates the replies' control ids.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use ordo_client::{Reason, SendError};
use ordo_hl7::ack::{AckOutcome, AckRefusal, ErrorCondition};

use crate::config::MessageIdentity;
use crate::connection::ReadError;
use crate::mllp::FrameError;

/// Generates the control ids (MSH-10) of the gateway's replies. Each id has 18 characters, and includes the start time
/// so that ids do not repeat after a restart.
pub(crate) struct ReplyIds {
    started: u32,
    next: AtomicU64,
}

impl ReplyIds {
    pub(crate) fn new() -> Self {
        let since = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        Self {
            // Truncating to 32 bits is harmless, because the value only distinguishes one start from another.
            started: since.as_secs() as u32,
            next: AtomicU64::new(1),
        }
    }

    pub(super) fn next(&self) -> String {
        let number = self.next.fetch_add(1, Ordering::Relaxed) % 10_000_000_000;
        format!("{:08X}{number:010}", self.started)
    }
}

/// Converts an ingest error into the outcome for the HL7 reply: `Rejected` if the same bytes will never be accepted,
/// and `Failed` if a retry may succeed.
pub(super) fn outcome_of_send_error(
    interface: &str,
    identity: MessageIdentity,
    error: &SendError,
) -> AckOutcome {
    let text = match error {
        SendError::Refused(refusal) => match refusal.reason {
            Reason::ConflictingPayload => {
                return AckOutcome::Rejected(AckRefusal {
                    condition: ErrorCondition::DuplicateKey,
                    msh_field: Some(10),
                    text: describe_conflict(interface, identity, refusal.sequence),
                });
            }
            Reason::ProducerGap | Reason::ProducerSequenceUsed => {
                return AckOutcome::Failed(AckRefusal {
                    msh_field: Some(13),
                    ..AckRefusal::new(ErrorCondition::Internal, describe_wrong_number(refusal))
                });
            }
            Reason::TooLarge => return rejected(ErrorCondition::TooLong, &refusal.text),
            Reason::InvalidField => return rejected(ErrorCondition::DataType, &refusal.text),
            Reason::UnknownInterface => {
                format!(
                    "interface {interface} does not exist yet; create it, then send the message again"
                )
            }
            _ => refusal.text.clone(),
        },
        SendError::Invalid { .. } => {
            return rejected(ErrorCondition::DataType, &error.to_string());
        }
        SendError::OutcomeUnknown(_) if identity == MessageIdentity::None => {
            "it is not known whether the message was accepted; if it is sent again, it is stored as a new message"
                .to_owned()
        }
        SendError::OutcomeUnknown(_) => {
            "it is not known whether the message was accepted: send it again; a duplicate is recognized by its control id"
                .to_owned()
        }
        SendError::Closed => "the gateway is stopping; send the message again".to_owned(),
        _ => error.to_string(),
    };
    AckOutcome::Failed(AckRefusal::new(ErrorCondition::Internal, text))
}

fn rejected(condition: ErrorCondition, text: &str) -> AckOutcome {
    AckOutcome::Rejected(AckRefusal::new(condition, text))
}

fn describe_wrong_number(refusal: &ordo_client::Refusal) -> String {
    let expected = refusal.expected_producer_sequence.unwrap_or_default();
    format!(
        "MSH-13 sequence number is not the expected one, which is {expected}; send 0 to query it, or -1 to reset it"
    )
}

fn describe_conflict(interface: &str, identity: MessageIdentity, sequence: Option<u64>) -> String {
    let same = match identity {
        MessageIdentity::ControlIdAndTime => "MSH-3, MSH-4, MSH-7 and MSH-10",
        _ => "MSH-3, MSH-4 and MSH-10",
    };
    let accepted = match sequence {
        Some(sequence) => {
            format!("accepted before as sequence {sequence} of interface {interface}")
        }
        None => format!("accepted before on interface {interface}"),
    };
    format!(
        "conflict: another message with the same {same} but different content was {accepted}; a changed message needs a \
         new control id"
    )
}

/// Converts a read error into the outcome for the HL7 reply. Only a frame that was cut short counts as `Failed`,
/// because only then can resending the same bytes help.
pub(super) fn of_broken_frame(error: &ReadError) -> AckOutcome {
    let refusal = AckRefusal::new(ErrorCondition::SegmentSequence, error.to_string());
    match error {
        ReadError::Frame(FrameError::Oversized { .. }) => AckOutcome::Rejected(AckRefusal {
            condition: ErrorCondition::TooLong,
            ..refusal
        }),
        ReadError::Frame(FrameError::Truncated { .. }) => AckOutcome::Failed(refusal),
        ReadError::Frame(
            FrameError::StartInsideText { .. } | FrameError::EndWithoutCarriageReturn { .. },
        ) => AckOutcome::Rejected(AckRefusal {
            condition: ErrorCondition::DataType,
            ..refusal
        }),
        ReadError::Frame(_) => AckOutcome::Rejected(refusal),
        ReadError::Idle | ReadError::Slow(_) | ReadError::Io(_) => AckOutcome::Failed(refusal),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_conflict_names_what_is_the_same_and_the_sequence_where_it_is_known() {
        let named = describe_conflict("RAD", MessageIdentity::ControlIdAndTime, Some(7));
        assert!(
            named.starts_with("conflict: another message with the same MSH-3, MSH-4, MSH-7 and MSH-10 but different content was accepted before as sequence 7 of interface RAD;"),
            "{named}"
        );
        let unnamed = describe_conflict("RAD", MessageIdentity::ControlId, None);
        assert!(
            unnamed.contains("MSH-3, MSH-4 and MSH-10") && !unnamed.contains("sequence"),
            "{unnamed}"
        );
    }
}
