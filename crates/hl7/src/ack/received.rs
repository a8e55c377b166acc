//! Parses acknowledgements received from others.

use std::borrow::Cow;
use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};

use encoding_rs::{Encoding, ISO_2022_JP};

use super::{AckCode, AckVerdict, REASON_CHARACTERS_MAX};
use crate::charset::{Charset, ReadingMode, with_ascii_delimiters};
use crate::message::{Hl7Message, Hl7Segment};
use crate::msh::{EncodingCharacters, Msh, MshError, is_blank};

/// The order control codes of table 0119 with which a receiver refuses what an order asks for.
const ORDER_REFUSALS: [(&str, &str); 10] = [
    ("DE", "data errors"),
    ("DF", "refill request denied"),
    ("UA", "unable to accept"),
    ("UC", "unable to cancel"),
    ("UD", "unable to discontinue"),
    ("UF", "unable to refill"),
    ("UH", "unable to put on hold"),
    ("UM", "unable to replace"),
    ("UR", "unable to release"),
    ("UX", "unable to change"),
];
/// Maximum length of a value in an ERR segment that is still treated as a code and quoted in a remark.
const ERR_CODE_BYTES_MAX: usize = 20;

/// Reasons why a reply is not an acknowledgement.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum AckError {
    /// The reply's header can't be read.
    #[error("the reply is not an acknowledgement: {0}")]
    Msh(#[from] MshError),
    /// The reply has no MSA segment.
    #[error("the reply is not an acknowledgement: it has no MSA segment")]
    NoMsa,
    /// MSA-1 is not one of the six acknowledgement codes (AA, AE, AR, CA, CE, CR).
    #[error("the reply has an unknown acknowledgement code in MSA-1")]
    UnknownCode,
    /// MSA-1 is one of the six acknowledgement codes, but not in capitals.
    #[error("MSA-1 of the reply is in lower case")]
    CodeInLowerCase,
}

/// An acknowledgement that was received.
#[derive(Clone, PartialEq, Eq)]
pub struct ReceivedAck {
    /// The acknowledgement code (MSA-1).
    pub code: AckCode,
    /// The raw MSA-2: the control id of the acknowledged message. Empty if the field is missing.
    pub control_id: Vec<u8>,
    /// The receiver's reason: MSA-3, else the user message or code text of the most severe ERR, or empty. The text is
    /// decoded from the character set that the reply's MSH-18 names, has no control characters, and has at most 250
    /// characters. It may contain patient data, so store it with the message (or its dead letter) and keep it out of
    /// logs.
    pub text: String,
    /// True if the reply has error code 206 (application record locked) or 207 (application internal error) of table
    /// 0357, which may indicate an outage.
    pub is_outage: bool,
    /// True if the reply has ERR segments, and all of them have the severity warning or information (ERR-4).
    pub has_only_warnings: bool,
    /// True if an ORC segment has an order control code that refuses an order, whatever MSA-1 says.
    pub refuses_order: bool,
    /// A short summary of what the reply contains beyond a plain acknowledgement, such as `ERR 102 W`; empty if there
    /// is nothing more.
    pub remark: String,
    /// A hash of all segments except the header, by which a duplicate of this reply is recognized.
    pub digest: u32,
}

impl fmt::Debug for ReceivedAck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReceivedAck")
            .field("code", &self.code)
            .finish_non_exhaustive()
    }
}

impl ReceivedAck {
    /// Parses a reply whose MSA-1 is in capitals, as HL7 requires.
    ///
    /// # Errors
    /// If the reply is not an acknowledgement. Such a reply says nothing about the message.
    pub fn read(reply: &[u8]) -> Result<Self, AckError> {
        let ack = Self::read_in_any_case(reply)?;
        match Hl7Message::read(reply)?.first("MSA") {
            Some(msa) if msa.field(1).raw().trim_ascii() != ack.code.as_str().as_bytes() => {
                Err(AckError::CodeInLowerCase)
            }
            _ => Ok(ack),
        }
    }

    /// Parses a reply whose MSA-1 may be in upper or lower case.
    ///
    /// # Errors
    /// As [`ReceivedAck::read`], but never [`AckError::CodeInLowerCase`].
    pub fn read_in_any_case(reply: &[u8]) -> Result<Self, AckError> {
        let message = Hl7Message::read(reply)?;
        let msa = message.first("MSA").ok_or(AckError::NoMsa)?;
        let code = msa.field(1).raw().trim_ascii().to_ascii_uppercase();
        let code = AckCode::from_bytes(&code).ok_or(AckError::UnknownCode)?;
        let err = message.segments_named("ERR").min_by_key(severity_rank);
        let refusal = order_refusal(&message);
        let refuses_order = refusal.is_some();
        let is_plain = |segment: Hl7Segment<'_>| {
            matches!(
                segment.name().trim_ascii(),
                b"MSH" | b"SFT" | b"UAC" | b"MSA" | b""
            )
        };
        let remark = refusal.or_else(|| err.as_ref().map(err_name));
        let remark = remark.or_else(|| {
            (!message.segments().all(is_plain)).then(|| "with further segments".to_owned())
        });
        let mut hasher = DefaultHasher::new();
        for field in message
            .segments()
            .skip(1)
            .flat_map(|segment| segment.fields())
        {
            field.raw().hash(&mut hasher);
        }
        // The reason is the first of these that is not blank: MSA-3, ERR-8 (user message), ERR-7 (diagnostics), ERR-3.2
        // (from version 2.5 on) and ERR-1 (before 2.5).
        let candidates = [
            msa.field(3).raw(),
            err.map(|err| err.field(8).raw()).unwrap_or_default(),
            err.map(|err| err.field(7).raw()).unwrap_or_default(),
            err.map(|err| err.field(3).component(2)).unwrap_or_default(),
            err.map(|err| err.field(1).raw()).unwrap_or_default(),
        ];
        let reason = candidates
            .into_iter()
            .find(|text| !is_blank(text))
            .unwrap_or_default();
        Ok(Self {
            code,
            control_id: msa.field(2).raw().to_vec(),
            text: to_readable_text(reason, &message.msh()),
            is_outage: is_outage(&message, &msa),
            has_only_warnings: err
                .is_some_and(|err| matches!(err.field(4).component(1).trim_ascii(), b"W" | b"I")),
            refuses_order,
            remark: remark.unwrap_or_default(),
            digest: hasher.finish() as u32,
        })
    }

    /// Returns true if the reply refuses the message, or an order in the message.
    pub fn is_rejection(&self) -> bool {
        self.refuses_order || self.code.verdict() != AckVerdict::Accept
    }

    /// Returns true if this answers the message with the given header: MSA-2 equals its MSH-10, byte for byte.
    pub fn answers(&self, msh: &Msh<'_>) -> bool {
        self.control_id == msh.field(10)
    }
}

/// Ranks an ERR segment by its severity (ERR-4), lowest for the most severe. A segment without a severity, as before
/// version 2.5, counts as an error.
fn severity_rank(err: &Hl7Segment<'_>) -> u8 {
    match err.field(4).component(1).trim_ascii() {
        b"F" => 0,
        b"E" => 1,
        b"W" => 3,
        b"I" => 4,
        _ => 2,
    }
}

/// Summarizes an ERR segment by its code (ERR-3.1) and severity (ERR-4), because the segment may have no text.
fn err_name(err: &Hl7Segment<'_>) -> String {
    let mut name = "ERR".to_owned();
    for code in [3, 4].map(|field| err.field(field).component(1).trim_ascii()) {
        if (1..=ERR_CODE_BYTES_MAX).contains(&code.len()) && code.iter().all(u8::is_ascii_graphic) {
            name.push(' ');
            name.extend(code.iter().copied().map(char::from));
        }
    }
    name
}

/// Describes the first refused order in a reply; `None` if no order is refused. With several orders, the text also says
/// how many are refused, because sending the message again would duplicate the accepted ones.
fn order_refusal(message: &Hl7Message<'_>) -> Option<String> {
    let mut refusals = message.segments_named("ORC").filter_map(|orc| {
        let given = orc.field(1).component(1).trim_ascii();
        ORDER_REFUSALS
            .iter()
            .find(|(code, _)| given.eq_ignore_ascii_case(code.as_bytes()))
    });
    let (code, meaning) = refusals.next()?;
    let refused = 1 + refusals.count();
    Some(match message.segments_named("ORC").count() {
        1 => format!("ORC {code}, {meaning}"),
        all => format!("ORC {code}, {meaning}; {refused} of {all} orders refused"),
    })
}

/// Looks for error code 206 or 207 wherever a version of HL7 puts it: ERR-3 from 2.5 on, and ERR-1.4 or MSA-6 before.
/// Warnings and information (ERR-4) count only in a reply without any other ERR segment.
fn is_outage(message: &Hl7Message<'_>, msa: &Hl7Segment<'_>) -> bool {
    let subcomponent = message.msh().encoding_characters().subcomponent;
    let is_code = |value: &[u8]| {
        let code = value.split(|byte| *byte == subcomponent).next();
        matches!(code.unwrap_or_default().trim_ascii(), b"206" | b"207")
    };
    let is_error = |err: &Hl7Segment<'_>| !matches!(err.field(4).raw().trim_ascii(), b"W" | b"I");
    let has_errors = message.segments_named("ERR").any(|err| is_error(&err));
    let mut errors = message
        .segments_named("ERR")
        .filter(|err| !has_errors || is_error(err));
    is_code(msa.field(6).component(1))
        || errors.any(|err| {
            is_code(err.field(3).component(1))
                || err
                    .field(1)
                    .repetitions()
                    .any(|old| is_code(old.component(4)))
        })
}

/// Converts a raw reason to human-readable text: decoded, unescaped, on one line, and truncated.
fn to_readable_text(reason: &[u8], msh: &Msh<'_>) -> String {
    let encoding = msh.encoding_characters();
    let text = decode_text(reason, msh.character_set(), encoding.repetition);
    let text = unescape_text(&text, msh.field_separator(), encoding);
    let shown = |character: char| if is_shown(character) { character } else { '?' };
    text.chars()
        .take(REASON_CHARACTERS_MAX)
        .map(shown)
        .collect()
}

/// Returns false for control characters and for characters that reverse or hide the text after them.
fn is_shown(character: char) -> bool {
    !character.is_control()
        && !matches!(character, '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
        && !matches!(character, '\u{feff}' | char::REPLACEMENT_CHARACTER)
}

/// Decodes `text` from the character set that MSH-18 names. Without a known set, the text is read as UTF-8 if it is
/// valid, and otherwise as ASCII with replacement characters.
fn decode_text<'a>(text: &'a [u8], msh_18: &[u8], repetition: u8) -> Cow<'a, str> {
    match encoding_named_in(msh_18, repetition) {
        Some(encoding) if encoding == ISO_2022_JP => {
            with_ascii_delimiters(&encoding.decode_without_bom_handling(text).0).into()
        }
        Some(encoding) => encoding.decode_without_bom_handling(text).0,
        None => match std::str::from_utf8(text) {
            Ok(text) => Cow::Borrowed(text),
            Err(_) => {
                let ascii = |byte: &u8| {
                    if byte.is_ascii() {
                        char::from(*byte)
                    } else {
                        char::REPLACEMENT_CHARACTER
                    }
                };
                text.iter().map(ascii).collect()
            }
        },
    }
}

/// Returns the encoding for the character sets that MSH-18 lists: ISO 2022 if any of them is selected by escape
/// sequences, and otherwise the first set other than ASCII.
fn encoding_named_in(msh_18: &[u8], repetition: u8) -> Option<&'static Encoding> {
    let encoding = |set: Charset| match (set.encoding, set.reading) {
        (None, ReadingMode::Iso2022) => Some(ISO_2022_JP),
        (known, _) => known,
    };
    let names = msh_18.split(|byte| *byte == repetition);
    let known: Vec<_> = names
        .filter_map(Charset::named)
        .filter_map(encoding)
        .collect();
    let switches = known.iter().find(|encoding| **encoding == ISO_2022_JP);
    switches.or(known.first()).copied()
}

/// Undoes [`escape_text`](super::escape_text). Unknown escape sequences stay as they are.
fn unescape_text(text: &str, separator: u8, encoding: EncodingCharacters) -> String {
    let escape = char::from(encoding.escape);
    let mut out = String::with_capacity(text.len());
    let mut rest = text.chars();
    while let Some(character) = rest.next() {
        let mut after = rest.clone();
        if character == escape
            && let (Some(letter), Some(end)) = (after.next(), after.next())
            && end == escape
        {
            let meant = match letter {
                'F' => Some(separator),
                'S' => Some(encoding.component),
                'R' => Some(encoding.repetition),
                'E' => Some(encoding.escape),
                'T' => Some(encoding.subcomponent),
                _ => None,
            };
            if let Some(meant) = meant {
                out.push(char::from(meant));
                rest = after;
                continue;
            }
        }
        out.push(character);
    }
    out
}
