//! Builds HL7 acknowledgements for received messages, and parses the acknowledgements of sent messages.
//!
//! # Which acknowledgement is sent
//! If MSH-15 and MSH-16 are both empty, *original mode* applies: every message gets one AA, AE or AR. Otherwise
//! *enhanced mode* applies: a message gets one accept acknowledgement (CA, CE or CR), under the condition that MSH-15
//! names:
//!
//! | MSH-15 | sent |
//! | --- | --- |
//! | `AL` | always |
//! | `NE`, empty | never |
//! | `ER` | CE and CR only |
//! | `SU` | CA only |
//!
//! A value that HL7 does not define counts as `AL`, because a superfluous acknowledgement does less harm than a sender
//! that waits forever.
//!
//! Where MSH-15 asks for no reply, MSH-16 may still ask for an application acknowledgement (AA, AE or AR) under the
//! same conditions. For example, `NE` with `AL` gets one for every message. A second, deferred acknowledgement of a
//! message is never sent.
//!
//! An acknowledgement (MSH-9.1 is ACK) is [not acknowledged](is_final), because two systems would then acknowledge each
//! other forever. It only gets the [commit that it asks for](asks_commit). Any other reply (an MSA follows its header)
//! is acknowledged as its MSH-15 and MSH-16 say, and not at all in original mode.
//!
//! # Contents of an acknowledgement
//! The segments are `MSH`, `MSA` and, for a refused message of version 2.5 or later, `ERR`. Separators, encoding
//! characters, processing id, version and character set are copied from the message, so that copied fields keep their
//! meaning. The sending and receiving application and facility are swapped. MSA-2 is MSH-10 byte for byte. The reason
//! goes into MSA-3 (which all versions read) and into ERR, escaped, and in the sender's character set as far as that
//! set is known and has the characters. MSA-4 is present only if sender and listener use the sequence number protocol.
//! MSH-9 names the structure (`ACK^O01^ACK`) from version 2.4 on.
//!
//! Building is deterministic: the caller passes in the time and the control id.

mod received;

use std::fmt;

use bytes::Bytes;
use serde::Deserialize;

pub use self::received::{AckError, ReceivedAck};

use crate::charset::Charset;
use crate::message::Hl7Message;
use crate::msh::{EncodingCharacters, Msh, MshError, is_blank};
use crate::time::Hl7Time;

/// Maximum length of a reason that is written or read, in characters. ERR-8 allows 250. MSA-3 allows only 80, and
/// receivers truncate the rest.
const REASON_CHARACTERS_MAX: usize = 250;

/// The acknowledgement code in MSA-1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum AckCode {
    /// AA: application accept.
    ApplicationAccept,
    /// AE: application error.
    ApplicationError,
    /// AR: application reject.
    ApplicationReject,
    /// CA: commit accept, enhanced mode.
    CommitAccept,
    /// CE: commit error, enhanced mode.
    CommitError,
    /// CR: commit reject, enhanced mode.
    CommitReject,
}

impl AckCode {
    const ALL: [Self; 6] = [
        Self::ApplicationAccept,
        Self::ApplicationError,
        Self::ApplicationReject,
        Self::CommitAccept,
        Self::CommitError,
        Self::CommitReject,
    ];

    /// The code as written in MSA-1: `AA`, `AE`, …
    pub fn as_str(self) -> &'static str {
        match self {
            Self::ApplicationAccept => "AA",
            Self::ApplicationError => "AE",
            Self::ApplicationReject => "AR",
            Self::CommitAccept => "CA",
            Self::CommitError => "CE",
            Self::CommitReject => "CR",
        }
    }

    fn from_bytes(code: &[u8]) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|known| known.as_str().as_bytes() == code)
    }

    /// Translates a code from the meaning that most systems give it to the convention `codes`. The standard (version
    /// 2.5, section 2.9) reserves CR for an unacceptable message type, version or processing id, none of which a
    /// gateway refuses.
    fn written_in(self, codes: ReplyCodes) -> Self {
        match (codes, self) {
            (ReplyCodes::Standard, Self::ApplicationError) => Self::ApplicationReject,
            (ReplyCodes::Standard, Self::ApplicationReject) => Self::ApplicationError,
            (ReplyCodes::Standard, Self::CommitReject) => Self::CommitError,
            _ => self,
        }
    }

    /// Returns the meaning that most systems give the code, which is the same in original and enhanced mode.
    pub fn verdict(self) -> AckVerdict {
        match self {
            Self::ApplicationAccept | Self::CommitAccept => AckVerdict::Accept,
            Self::ApplicationError | Self::CommitError => AckVerdict::Error,
            Self::ApplicationReject | Self::CommitReject => AckVerdict::Reject,
        }
    }
}

impl fmt::Display for AckCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The convention by which a listener chooses the reply codes of refusals.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReplyCodes {
    /// The convention of many products: AE or CE if the message may be sent again, AR or CR if it has to be changed.
    #[default]
    Common,
    /// The convention that HL7 defines: AR for a failure unrelated to the message, AE for an error in the message, and
    /// CE for both.
    Standard,
}

/// A receiver's decision on a message, independent of whether original or enhanced mode is used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AckVerdict {
    /// The message is accepted, and the receiver is now responsible for it.
    Accept,
    /// The message is refused, but may be accepted if it is sent again later.
    Error,
    /// The message is refused permanently, and the sender must change it.
    Reject,
}

/// The acknowledgement mode that a message's MSH-15 asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AckMode {
    /// MSH-15 and MSH-16 are empty: every message gets AA, AE or AR.
    Original,
    /// MSH-15 is `AL`: every message gets CA, CE or CR.
    Always,
    /// MSH-15 is `NE`, or empty while MSH-16 is set: no accept acknowledgement is sent.
    Never,
    /// MSH-15 is `ER`: only the refusals CE and CR are sent.
    OnError,
    /// MSH-15 is `SU`: only the acceptance CA is sent.
    OnSuccess,
}

impl AckMode {
    /// Returns the mode that the message with this header requests.
    pub fn of(msh: &Msh<'_>) -> Self {
        let asked = msh.accept_acknowledgement_type().trim_ascii();
        match asked {
            _ if is_blank(asked) => match msh.application_acknowledgement_type().trim_ascii() {
                b"AL" | b"NE" | b"ER" | b"SU" => Self::Never,
                // An MSH-16 that HL7 does not define counts as `AL`, for which original mode gives the same replies.
                _ => Self::Original,
            },
            b"NE" => Self::Never,
            b"ER" => Self::OnError,
            b"SU" => Self::OnSuccess,
            _ => Self::Always,
        }
    }

    /// Returns the code that conveys `verdict` in this mode; `None` if the sender wants no acknowledgement in this
    /// case.
    pub fn code(self, verdict: AckVerdict) -> Option<AckCode> {
        let accepted = verdict == AckVerdict::Accept;
        match (self, verdict) {
            (Self::Original, AckVerdict::Accept) => Some(AckCode::ApplicationAccept),
            (Self::Original, AckVerdict::Error) => Some(AckCode::ApplicationError),
            (Self::Original, AckVerdict::Reject) => Some(AckCode::ApplicationReject),
            (Self::Never, _) => None,
            (Self::OnError, _) if accepted => None,
            (Self::OnSuccess, _) if !accepted => None,
            (_, AckVerdict::Accept) => Some(AckCode::CommitAccept),
            (_, AckVerdict::Error) => Some(AckCode::CommitError),
            (_, AckVerdict::Reject) => Some(AckCode::CommitReject),
        }
    }
}

/// The kind of error that an ERR segment reports, from HL7 table 0357.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorCondition {
    /// HL7 error code 100: the message's structure is at fault.
    SegmentSequence,
    /// HL7 error code 101: a required field is missing.
    RequiredFieldMissing,
    /// HL7 error code 205: the key exists already.
    DuplicateKey,
    /// HL7 error code 102: a value of the wrong type.
    DataType,
    /// HL7 error code 104: a value, or the message, is too long.
    TooLong,
    /// HL7 error code 204: something that the message names does not exist.
    UnknownKey,
    /// HL7 error code 199: an error in the message for which HL7 has no code of its own.
    Other,
    /// HL7 error code 207: a failure unrelated to the message. Never used for a permanent refusal, because senders
    /// interpret it as an outage.
    Internal,
}

impl ErrorCondition {
    fn code_and_text(self) -> (&'static str, &'static str) {
        match self {
            Self::SegmentSequence => ("100", "Segment sequence error"),
            Self::RequiredFieldMissing => ("101", "Required field missing"),
            Self::DataType => ("102", "Data type error"),
            Self::TooLong => ("104", "Value too long"),
            Self::Other => ("199", "Other HL7 Error"),
            Self::UnknownKey => ("204", "Unknown key identifier"),
            Self::DuplicateKey => ("205", "Duplicate key identifier"),
            Self::Internal => ("207", "Application internal error"),
        }
    }
}

/// The reason why a received message is refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AckRefusal {
    /// The kind of error, for the ERR segment.
    pub condition: ErrorCondition,
    /// Number of the MSH field at fault, if there is one.
    pub msh_field: Option<usize>,
    /// A human-readable description of what is wrong and what is allowed. A text that is logged must not contain any of
    /// the message's content.
    pub text: String,
}

impl AckRefusal {
    /// Creates a refusal that names no field.
    pub fn new(condition: ErrorCondition, text: impl Into<String>) -> Self {
        Self {
            condition,
            msh_field: None,
            text: text.into(),
        }
    }
}

impl From<MshError> for AckRefusal {
    fn from(error: MshError) -> Self {
        let condition = match error {
            MshError::EncodingCharactersMissing
            | MshError::HeaderCutShort { .. }
            | MshError::ControlIdMissing => ErrorCondition::RequiredFieldMissing,
            MshError::Empty
            | MshError::NotHl7 { .. }
            | MshError::Utf16
            | MshError::Batch
            | MshError::TooShort { .. }
            | MshError::FieldSeparator { .. } => ErrorCondition::SegmentSequence,
            MshError::Shifted { .. } | MshError::ShiftedByCharset { .. } => {
                ErrorCondition::DataType
            }
        };
        Self {
            condition,
            msh_field: error.field(),
            text: error.to_string(),
        }
    }
}

/// Result of handling a received message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AckOutcome {
    /// The message was accepted (AA or CA).
    Accepted,
    /// A transient failure (AE or CE): the message may be sent again unchanged.
    Failed(AckRefusal),
    /// A permanent refusal (AR or CR): the message must be changed before it is sent again.
    Rejected(AckRefusal),
}

impl AckOutcome {
    /// Returns the outcome without its reason.
    pub fn verdict(&self) -> AckVerdict {
        match self {
            Self::Accepted => AckVerdict::Accept,
            Self::Failed(_) => AckVerdict::Error,
            Self::Rejected(_) => AckVerdict::Reject,
        }
    }

    /// Returns the reason why the message was refused; `None` if it was accepted.
    pub fn refusal(&self) -> Option<&AckRefusal> {
        match self {
            Self::Accepted => None,
            Self::Failed(refusal) | Self::Rejected(refusal) => Some(refusal),
        }
    }
}

/// Returns true if the message is a reply that must not be acknowledged: MSH-9.1 is ACK, or an MSA follows its header
/// in original mode.
pub fn is_final(message: &Hl7Message<'_>) -> bool {
    let msh = message.msh();
    let follows = message.segments().nth(1);
    let is_reply = follows.is_some_and(|segment| segment.name() == b"MSA");
    msh.message_type().code == b"ACK" || is_reply && AckMode::of(&msh) == AckMode::Original
}

/// Returns true if the message is an application acknowledgement whose MSH-15 asks for an accept acknowledgement (CA,
/// CE or CR) with this verdict. Answering it starts no endless exchange, since an accept acknowledgement is never
/// acknowledged.
pub fn asks_commit(message: &Hl7Message<'_>, verdict: AckVerdict) -> bool {
    let mode = AckMode::of(&message.msh());
    let is_of_application = message
        .first("MSA")
        .is_some_and(|msa| msa.field(1).raw().trim_ascii().starts_with(b"A"));
    is_of_application && mode != AckMode::Original && mode.code(verdict).is_some()
}

/// Returns the code for the reply to the message with header `msh`, or `None` if no reply is wanted. MSH-15 decides,
/// and MSH-16 only if MSH-15 asks for no reply.
pub fn reply_code(msh: &Msh<'_>, verdict: AckVerdict) -> Option<AckCode> {
    let application = || {
        let asked = match msh.application_acknowledgement_type().trim_ascii() {
            b"AL" => true,
            b"ER" => verdict != AckVerdict::Accept,
            b"SU" => verdict == AckVerdict::Accept,
            _ => false,
        };
        asked.then(|| AckMode::Original.code(verdict)).flatten()
    };
    AckMode::of(msh).code(verdict).or_else(application)
}

/// Builds the acknowledgement of the message with header `msh`; `None` if the message asks for no reply in this case.
///
/// `control_id` becomes the acknowledgement's MSH-10. It should have at most 20 characters, the limit in versions
/// before 2.7.
pub fn acknowledge(
    msh: &Msh<'_>,
    outcome: &AckOutcome,
    time: Hl7Time,
    control_id: &str,
) -> Option<Bytes> {
    acknowledge_with(ReplyCodes::Common, msh, outcome, None, time, control_id)
}

/// Like [`acknowledge`], but with the convention `codes`. If the sequence number protocol is used, `expected` is the
/// expected sequence number for MSA-4.
pub fn acknowledge_with(
    codes: ReplyCodes,
    msh: &Msh<'_>,
    outcome: &AckOutcome,
    expected: Option<i64>,
    time: Hl7Time,
    control_id: &str,
) -> Option<Bytes> {
    let code = reply_code(msh, outcome.verdict())?.written_in(codes);
    let refusal = outcome.refusal();
    Some(build(msh, code, refusal, expected, time, control_id))
}

/// Like [`acknowledge_with`], but always replies in original mode (AA, AE or AR), even if the message asks for no
/// reply.
pub fn acknowledge_unasked(
    codes: ReplyCodes,
    msh: &Msh<'_>,
    outcome: &AckOutcome,
    expected: Option<i64>,
    time: Hl7Time,
    control_id: &str,
) -> Option<Bytes> {
    let code = AckMode::Original.code(outcome.verdict())?.written_in(codes);
    Some(build(
        msh,
        code,
        outcome.refusal(),
        expected,
        time,
        control_id,
    ))
}

/// Builds the reply to bytes without a readable header: an AR with an empty MSA-2, because their sender is waiting for
/// some reply. The reply uses the usual separators and is addressed to nobody.
pub fn reject_unreadable(refusal: &AckRefusal, time: Hl7Time, control_id: &str) -> Bytes {
    reject_unreadable_with(ReplyCodes::Common, refusal, time, control_id)
}

/// Like [`reject_unreadable`], but with the convention `codes` for the reply code.
pub fn reject_unreadable_with(
    codes: ReplyCodes,
    refusal: &AckRefusal,
    time: Hl7Time,
    control_id: &str,
) -> Bytes {
    let msh =
        Msh::scan(b"MSH|^~\\&|||||||ACK||P|2.5.1").expect("a constant that is an MSH segment");
    build(
        &msh,
        AckCode::ApplicationReject.written_in(codes),
        Some(refusal),
        None,
        time,
        control_id,
    )
}

fn build(
    msh: &Msh<'_>,
    code: AckCode,
    refusal: Option<&AckRefusal>,
    expected: Option<i64>,
    time: Hl7Time,
    control_id: &str,
) -> Bytes {
    let mut out = SegmentWriter {
        bytes: Vec::with_capacity(512),
        separator: msh.field_separator(),
    };
    let encoding = msh.encoding_characters();
    let joined = |parts: &[&[u8]]| parts.join(&encoding.component);

    let declared = if msh.field(2).is_empty() {
        &b"^~\\&"[..]
    } else {
        msh.field(2)
    };
    let message_type = match msh.message_type().event {
        b"" => b"ACK".to_vec(),
        event
            if msh
                .version_number()
                .is_some_and(|version| version >= (2, 4)) =>
        {
            joined(&[b"ACK", event, b"ACK"])
        }
        event => joined(&[b"ACK", event]),
    };
    // Even times and numbers are escaped, because a sender may use `+` or `.` as its field separator.
    let escaped = |text: &str| escape_text(text, out.separator, encoding, msh.charset());
    let time = escaped(&time.to_string());
    let mut header: [&[u8]; 18] = [b""; 18];
    header[2 - 1] = declared;
    header[3 - 1] = msh.receiving_application();
    header[4 - 1] = msh.receiving_facility();
    header[5 - 1] = msh.sending_application();
    header[6 - 1] = msh.sending_facility();
    header[7 - 1] = &time;
    header[9 - 1] = &message_type;
    header[10 - 1] = control_id.as_bytes();
    header[11 - 1] = msh.processing_id();
    header[12 - 1] = msh.version();
    header[18 - 1] = msh.character_set();
    let text = refusal
        .map(|refusal| escaped(&refusal.text))
        .unwrap_or_default();
    let expected = expected
        .map(|number| escaped(&number.to_string()))
        .unwrap_or_default();
    // Skip MSH-1, which is the field separator that `segment` writes anyway.
    out.segment(b"MSH", &header[1..]);
    // MSH-10 is echoed unchanged, even if it is blank, so that the sender recognizes its own control id.
    let code = code.as_str().as_bytes();
    out.segment(b"MSA", &[code, msh.field(10), &text, &expected]);

    if let Some(refusal) = refusal
        && msh.version_number().is_none_or(|version| version >= (2, 5))
    {
        let location = match refusal.msh_field {
            Some(field) => joined(&[b"MSH", b"1", field.to_string().as_bytes()]),
            None => Vec::new(),
        };
        let (number, name) = refusal.condition.code_and_text();
        let condition = joined(&[number.as_bytes(), name.as_bytes(), b"HL70357"]);
        out.segment(
            b"ERR",
            &[b"", &location, &condition, b"E", b"", b"", b"", &text],
        );
    }
    out.bytes.into()
}

struct SegmentWriter {
    bytes: Vec<u8>,
    separator: u8,
}

impl SegmentWriter {
    /// Writes a segment, leaving out the empty fields at its end.
    fn segment(&mut self, name: &[u8], fields: &[&[u8]]) {
        self.bytes.extend_from_slice(name);
        let used = fields
            .iter()
            .rposition(|field| !field.is_empty())
            .map_or(0, |last| last + 1);
        for field in &fields[..used] {
            self.bytes.push(self.separator);
            self.bytes.extend_from_slice(field);
        }
        self.bytes.push(b'\r');
    }
}

/// Encodes `text` in the sender's character set, with the message's separators escaped and `?` for characters that the
/// set does not have.
fn escape_text(
    text: &str,
    separator: u8,
    encoding: EncodingCharacters,
    charset: Charset,
) -> Vec<u8> {
    let mut out = Vec::with_capacity(text.len());
    for character in text.chars().take(REASON_CHARACTERS_MAX) {
        let written = charset.encode(character).unwrap_or_else(|| vec![b'?']);
        let letter = match written[..] {
            [byte] if byte == separator => b'F',
            [byte] if byte == encoding.component => b'S',
            [byte] if byte == encoding.repetition => b'R',
            [byte] if byte == encoding.escape => b'E',
            [byte] if byte == encoding.subcomponent => b'T',
            _ => {
                out.extend_from_slice(&written);
                continue;
            }
        };
        out.extend_from_slice(&[encoding.escape, letter, encoding.escape]);
    }
    out
}

#[cfg(test)]
mod tests;
