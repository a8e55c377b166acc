//! The message header (MSH), read in place.
//!
//! A gateway needs to know only who sent a message, its control id, and which acknowledgement is wanted. The MSH
//! segment is therefore read at byte level, without parsing what follows and without re-encoding anything: a field is
//! exactly the bytes between its separators. In some character sets a byte inside a character may look like a
//! separator. MSH-18, or the listener's `charset`, names the set.
//!
//! A byte order mark, line ends and blanks before `MSH` are skipped when reading, but stay in the message.
//!
//! MSH-2, MSH-9 and everything after the header are *not* required here. A message that lacks them is accepted, stored
//! and then validated by the interface's stages, where an operator can see and redrive it. Only a message that can't be
//! identified or answered is refused at once: one without MSH or without MSH-10, or whose fields are shifted.

mod alignment;

use std::fmt;

use uuid::Uuid;

use crate::charset::{BYTE_ORDER_MARK, Charset, Pieces, ReadingMode, is_utf16};

/// Namespace of the message ids derived from HL7 headers: UUIDv5 of the DNS name `hl7.ordo.invalid`.
///
/// This value must never change, or the duplicates of earlier messages would no longer be recognized.
pub const MESSAGE_ID_NAMESPACE: Uuid = Uuid::from_u128(0x5bce54cb_29585479_8213d43a_14b3c63a);

/// Reasons why bytes are not a usable HL7 message. Each names the fault and its location, and none contains message
/// content.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum MshError {
    /// No bytes at all.
    #[error("not HL7: the message is empty")]
    Empty,
    /// The message does not begin with `MSH`.
    #[error("not HL7: the message begins with 0x{first:02x}, not with an MSH segment")]
    NotHl7 {
        /// The first byte found.
        first: u8,
    },
    /// Text in UTF-16.
    #[error(
        "the message is in UTF-16, which is not supported; send UTF-8 or a single-byte character set"
    )]
    Utf16,
    /// The input is an HL7 batch or file envelope instead of a single message.
    #[error(
        "the message is an HL7 batch or file (FHS or BHS segment); send its messages one by one"
    )]
    Batch,
    /// The message ends before MSH-2 can begin.
    #[error("not HL7: the message ends within its first {length} bytes, before MSH-2")]
    TooShort {
        /// Length of the message in bytes.
        length: usize,
    },
    /// The field separator (MSH-1) is unusable: a letter, digit, blank, control or non-ASCII byte, or one of the
    /// encoding characters of MSH-2.
    #[error("MSH-1 field separator is 0x{found:02x}, which can't separate fields")]
    FieldSeparator {
        /// The byte found.
        found: u8,
    },
    /// MSH-2 is empty.
    #[error("MSH-2 encoding characters are missing")]
    EncodingCharactersMissing,
    /// The segment ends before MSH-10.
    #[error("MSH-10 message control id is missing: the MSH segment ends at MSH-{last}")]
    HeaderCutShort {
        /// Number of the last field that the truncated MSH segment has.
        last: usize,
    },
    /// MSH-10 is present but blank.
    #[error("MSH-10 message control id is missing")]
    ControlIdMissing,
    /// The fields of an ASCII-only header are shifted, probably by a missing or extra separator.
    #[error(
        "the fields of MSH are shifted by {by:+}, so MSH-10 is not the control id; look for a missing or unescaped \
         field separator"
    )]
    Shifted {
        /// The number of positions by which the fields are shifted; positive if they are shifted to the right.
        by: isize,
    },
    /// The fields of a header with non-ASCII bytes are shifted, probably by an undeclared double-byte character set.
    #[error(
        "the fields of MSH are shifted by {by:+}, so MSH-10 is not the control id; the likely cause is a double-byte \
         character set that is undeclared or wrongly declared: name the set in MSH-18 or in the gateway's charset setting"
    )]
    ShiftedByCharset {
        /// The number of positions by which the fields are shifted; positive if they are shifted to the right.
        by: isize,
    },
}

impl MshError {
    /// Number of the MSH field at fault, if there is one.
    pub fn field(&self) -> Option<usize> {
        match self {
            Self::Empty
            | Self::NotHl7 { .. }
            | Self::Utf16
            | Self::Batch
            | Self::TooShort { .. } => None,
            Self::FieldSeparator { .. } => Some(1),
            Self::EncodingCharactersMissing => Some(2),
            Self::HeaderCutShort { .. }
            | Self::ControlIdMissing
            | Self::Shifted { .. }
            | Self::ShiftedByCharset { .. } => Some(10),
        }
    }
}

/// MSH-2: the bytes that separate the parts of a field. A character that is missing or not ASCII gets its usual value,
/// because a non-ASCII byte may be part of a multibyte character.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EncodingCharacters {
    /// Between components, usually `^`.
    pub component: u8,
    /// Between repetitions, usually `~`.
    pub repetition: u8,
    /// Before and after an escape sequence, usually `\`.
    pub escape: u8,
    /// Between subcomponents, usually `&`.
    pub subcomponent: u8,
}

impl EncodingCharacters {
    /// The standard encoding characters, `^~\&`.
    pub const USUAL: Self = Self {
        component: b'^',
        repetition: b'~',
        escape: b'\\',
        subcomponent: b'&',
    };

    fn from_msh2(declared: &[u8]) -> Self {
        let at = |index: usize, usual: u8| {
            let declared = declared.get(index).copied();
            declared.filter(u8::is_ascii).unwrap_or(usual)
        };
        Self {
            component: at(0, Self::USUAL.component),
            repetition: at(1, Self::USUAL.repetition),
            escape: at(2, Self::USUAL.escape),
            subcomponent: at(3, Self::USUAL.subcomponent),
        }
    }

    fn contains(self, byte: u8) -> bool {
        [
            self.component,
            self.repetition,
            self.escape,
            self.subcomponent,
        ]
        .contains(&byte)
    }
}

/// MSH-9, raw: for example `ORM`, `O01`, `ORM_O01`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct MessageType<'a> {
    /// The message code (MSH-9.1), such as `ORM`.
    pub code: &'a [u8],
    /// The trigger event (MSH-9.2), such as `O01`.
    pub event: &'a [u8],
    /// The message structure (MSH-9.3), which is often absent.
    pub structure: &'a [u8],
}

impl MessageType<'_> {
    /// Returns true for orders: `ORM`, `OML`, `OMG`, `OMI` and `OMP`.
    pub fn is_order(&self) -> bool {
        matches!(self.code, b"ORM" | b"OML" | b"OMG" | b"OMI" | b"OMP")
    }
}

impl fmt::Display for MessageType<'_> {
    /// Formats the type for display, as in `ORM^O01`; see [`printable`].
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&printable(self.code, 16))?;
        if !self.event.is_empty() {
            write!(f, "^{}", printable(self.event, 16))?;
        }
        Ok(())
    }
}

/// The header of a message, borrowed from its bytes.
#[derive(Clone, Copy)]
pub struct Msh<'a> {
    /// The segment's bytes, from `MSH` up to but not including the terminator.
    segment: &'a [u8],
    separator: u8,
    encoding: EncodingCharacters,
    charset: Charset,
}

impl fmt::Debug for Msh<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Msh")
            .field("length", &self.segment.len())
            .finish_non_exhaustive()
    }
}

impl<'a> Msh<'a> {
    /// Finds the header. The segment ends at the first CR or LF, or with the message.
    ///
    /// # Errors
    /// If the message does not begin with an MSH segment that has a usable field separator.
    pub fn scan(message: &'a [u8]) -> Result<Self, MshError> {
        Self::scan_in(message, None)
    }

    /// Like [`Msh::scan`], for a sender whose messages are in `charset` unless MSH-18 names another.
    ///
    /// # Errors
    /// As [`Msh::scan`].
    pub fn scan_in(message: &'a [u8], charset: Option<Charset>) -> Result<Self, MshError> {
        if is_utf16(message) {
            return Err(MshError::Utf16);
        }
        let message = from_header(message);
        let Some(&first) = message.first() else {
            return Err(MshError::Empty);
        };
        if message.starts_with(b"FHS") || message.starts_with(b"BHS") {
            return Err(MshError::Batch);
        }
        if !message.starts_with(b"MSH") {
            return Err(if is_utf16(message) {
                MshError::Utf16
            } else {
                MshError::NotHl7 { first }
            });
        }
        let end = message
            .iter()
            .position(|byte| is_segment_end(*byte))
            .unwrap_or(message.len());
        let segment = &message[..end];
        let Some(&separator) = segment.get(3) else {
            return Err(MshError::TooShort { length: end });
        };
        if !separator.is_ascii_punctuation() {
            return Err(MshError::FieldSeparator { found: separator });
        }
        let mut msh = Self {
            segment,
            separator,
            encoding: EncodingCharacters::USUAL,
            charset: Charset::ASCII,
        };
        msh.encoding = EncodingCharacters::from_msh2(msh.field(2));
        msh.charset = msh.find_charset(charset);
        if msh.encoding.contains(separator) {
            // MSH-2 omits an encoding character whose default equals the field separator, so a reply's components would
            // be read as fields.
            Err(MshError::FieldSeparator { found: separator })
        } else {
            Ok(msh)
        }
    }

    /// Determines the message's character set: the set that MSH-18 names, or else `otherwise`, or else ASCII. The
    /// position of MSH-18 depends on the set, so a multibyte set is used for scanning only if that scan finds an MSH-18
    /// which names the same set.
    fn find_charset(&self, otherwise: Option<Charset>) -> Charset {
        let declared = |reading| {
            let as_read = Self {
                charset: Charset {
                    reading,
                    ..Charset::ASCII
                },
                ..*self
            };
            Charset::declared(as_read.character_set(), self.encoding.repetition)
                .filter(|declared| declared.reading == reading)
        };
        let is_ascii = |byte: &u8| byte.is_ascii_graphic() || *byte == b' ';
        let said = Charset::declared(self.character_set(), self.encoding.repetition);
        let found = if self.segment.iter().all(is_ascii) {
            // A header of printable ASCII is split the same way in every character set.
            said
        } else {
            let multibyte = ReadingMode::MULTIPLE_BYTES.into_iter().find_map(declared);
            // Scan the header byte by byte, unless a scan in some multibyte character set finds that same set named in
            // MSH-18.
            let reading = ReadingMode::Bytes;
            multibyte.or(said.map(|said| Charset { reading, ..said }))
        };
        found.or(otherwise).unwrap_or(Charset::ASCII)
    }

    /// Character set of the message, as far as it is known.
    pub fn charset(&self) -> Charset {
        self.charset
    }

    /// MSH-1 field separator.
    pub fn field_separator(&self) -> u8 {
        self.separator
    }

    /// MSH-2 encoding characters, with the usual ones in place of any that are missing.
    pub fn encoding_characters(&self) -> EncodingCharacters {
        self.encoding
    }

    /// Returns the raw bytes of field `number`, which are empty if the segment ends earlier. MSH-1 is the separator
    /// itself.
    pub fn field(&self, number: usize) -> &'a [u8] {
        match number {
            0 => &[],
            1 => &self.segment[3..4],
            _ => self.fields_from_2().nth(number - 2).unwrap_or_default(),
        }
    }

    fn fields_from_2(&self) -> Pieces<'a> {
        self.reading().split(&self.segment[4..], self.separator)
    }

    /// Returns the mode in which the message is scanned for separators, which depends on its character set.
    pub fn reading(&self) -> ReadingMode {
        self.charset.reading
    }

    /// MSH-3 sending application.
    pub fn sending_application(&self) -> &'a [u8] {
        self.field(3)
    }

    /// MSH-4 sending facility.
    pub fn sending_facility(&self) -> &'a [u8] {
        self.field(4)
    }

    /// MSH-5 receiving application.
    pub fn receiving_application(&self) -> &'a [u8] {
        self.field(5)
    }

    /// MSH-6 receiving facility.
    pub fn receiving_facility(&self) -> &'a [u8] {
        self.field(6)
    }

    /// MSH-7 date and time of the message, as its sender wrote it.
    pub fn date_time(&self) -> &'a [u8] {
        self.field(7)
    }

    /// MSH-9 message type.
    pub fn message_type(&self) -> MessageType<'a> {
        let mut parts = self.reading().split(self.field(9), self.encoding.component);
        let mut next = || parts.next().unwrap_or_default();
        MessageType {
            code: next(),
            event: next(),
            structure: next(),
        }
    }

    /// MSH-10 message control id.
    ///
    /// # Errors
    /// If the segment ends before MSH-10, or the field is empty, blank or the HL7 null (`""`).
    pub fn control_id(&self) -> Result<&'a [u8], MshError> {
        let last = self.fields_from_2().count() + 1;
        if last < 10 {
            return Err(MshError::HeaderCutShort { last });
        }
        let id = self.field(10);
        if is_blank(id) {
            Err(MshError::ControlIdMissing)
        } else {
            Ok(id)
        }
    }

    /// MSH-11 processing id.
    pub fn processing_id(&self) -> &'a [u8] {
        self.field(11)
    }

    /// MSH-12 version id.
    pub fn version(&self) -> &'a [u8] {
        self.field(12)
    }

    /// MSH-12 as (major, minor), `None` where it is not a version: `2.5.1` is (2, 5).
    pub fn version_number(&self) -> Option<(u32, u32)> {
        let id = self
            .version()
            .split(|byte| *byte == self.encoding.component)
            .next()?;
        let mut parts = std::str::from_utf8(id)
            .ok()?
            .split('.')
            .map(|part| part.trim().parse().ok());
        Some((parts.next()??, parts.next().flatten().unwrap_or(0)))
    }

    /// MSH-13 sequence number.
    pub fn sequence_number(&self) -> &'a [u8] {
        self.field(13)
    }

    /// MSH-15 accept acknowledgement type.
    pub fn accept_acknowledgement_type(&self) -> &'a [u8] {
        self.field(15)
    }

    /// MSH-16 application acknowledgement type.
    pub fn application_acknowledgement_type(&self) -> &'a [u8] {
        self.field(16)
    }

    /// MSH-18 character sets.
    pub fn character_set(&self) -> &'a [u8] {
        self.field(18)
    }

    /// The identity of the message: UUIDv5 in [`MESSAGE_ID_NAMESPACE`] of MSH-3, MSH-4 and MSH-10.
    ///
    /// The hashed name is, for each of the three fields in this order, the length in bytes as a big-endian `u32`
    /// followed by the raw bytes. The lengths distinguish `AB`, `C` from `A`, `BC` without reserving a delimiter byte.
    /// Whole fields are hashed, with all components and without trimming, unescaping or case folding.
    ///
    /// # Errors
    /// As [`Msh::control_id`]: without MSH-10 a message has no identity.
    pub fn message_id(&self) -> Result<Uuid, MshError> {
        Ok(id_of(&[
            self.sending_application(),
            self.sending_facility(),
            self.control_id()?,
        ]))
    }

    /// The identity of the sender, derived like the message id but from MSH-3 and MSH-4 alone.
    pub fn sender_id(&self) -> Uuid {
        id_of(&[self.sending_application(), self.sending_facility()])
    }
}

fn id_of(parts: &[&[u8]]) -> Uuid {
    let mut name = Vec::with_capacity(parts.iter().map(|part| part.len() + 4).sum());
    for part in parts {
        // The cast cannot truncate, because a field lies within one frame, which is far below 4 GiB.
        name.extend_from_slice(&(part.len() as u32).to_be_bytes());
        name.extend_from_slice(part);
    }
    Uuid::new_v5(&MESSAGE_ID_NAMESPACE, &name)
}

/// Strips any byte order marks, line ends and blanks that precede a message's header.
pub fn from_header(message: &[u8]) -> &[u8] {
    let mut rest = message;
    loop {
        rest = match rest {
            [b'\r' | b'\n' | b' ' | b'\t', rest @ ..] => rest,
            _ => match rest.strip_prefix(BYTE_ORDER_MARK) {
                Some(rest) => rest,
                None => return rest,
            },
        };
    }
}

/// Returns true if a payload begins with the header of an HL7 message, batch or file (MSH, BHS or FHS). An encoding
/// character must follow the field separator, so text such as `MSH-10` does not count.
pub fn is_hl7(payload: &[u8]) -> bool {
    let Some((name, [separator, encoding, ..])) = from_header(payload).split_first_chunk() else {
        return false;
    };
    matches!(name, b"MSH" | b"BHS" | b"FHS")
        && separator.is_ascii_punctuation()
        && encoding.is_ascii_punctuation()
}

/// Returns true if `byte` ends a segment.
pub fn is_segment_end(byte: u8) -> bool {
    matches!(byte, b'\r' | b'\n')
}

/// Returns true if a field or component has no value: empty, blanks only, or the HL7 null `""`.
pub fn is_blank(field: &[u8]) -> bool {
    let field = field.trim_ascii();
    field.is_empty() || field == b"\"\""
}

/// Formats an identifier as printable ASCII, with `?` for any other byte, truncated to `length_max` characters. The
/// result goes into headers, tables and logs, so use this only on MSH fields and codes, never on content after the
/// header.
pub fn printable(identifier: &[u8], length_max: usize) -> String {
    let shown = |byte: &u8| {
        if byte.is_ascii_graphic() || *byte == b' ' {
            char::from(*byte)
        } else {
            '?'
        }
    };
    identifier.iter().take(length_max).map(shown).collect()
}

#[cfg(test)]
mod tests {

    use proptest::prelude::*;

    use super::*;

    const ORDER: &[u8] = b"MSH|^~\\&|HIS|WARD^1.2^ISO|LIS|LAB|20240101||ORM^O01^ORM_O01|RAD-1|P|2.5.1|7||AL|NE||UNICODE UTF-8\rPID|1||9";

    #[test]
    fn the_namespace_is_derived_as_documented() {
        assert_eq!(
            MESSAGE_ID_NAMESPACE,
            Uuid::new_v5(&Uuid::NAMESPACE_DNS, b"hl7.ordo.invalid")
        );
    }

    #[test]
    fn every_field_is_found_whatever_ends_the_segment() {
        for end in ["\r", "\n", "\r\n", ""] {
            let text = String::from_utf8(ORDER.to_vec()).unwrap();
            let message = if end.is_empty() {
                text[..text.find('\r').unwrap()].into()
            } else {
                text.replace('\r', end)
            };
            let msh = Msh::scan(message.as_bytes()).unwrap();
            assert_eq!(msh.field_separator(), b'|');
            assert_eq!(msh.field(1), b"|");
            assert_eq!(msh.encoding_characters(), EncodingCharacters::USUAL);
            assert_eq!(msh.sending_application(), b"HIS");
            assert_eq!(msh.sending_facility(), b"WARD^1.2^ISO");
            assert_eq!(msh.receiving_application(), b"LIS");
            assert_eq!(msh.receiving_facility(), b"LAB");
            assert_eq!(msh.date_time(), b"20240101");
            assert_eq!(msh.message_type().code, b"ORM");
            assert_eq!(msh.message_type().event, b"O01");
            assert_eq!(msh.message_type().structure, b"ORM_O01");
            assert_eq!(msh.message_type().to_string(), "ORM^O01");
            assert_eq!(msh.control_id(), Ok(&b"RAD-1"[..]));
            assert_eq!(msh.processing_id(), b"P");
            assert_eq!(msh.version_number(), Some((2, 5)));
            assert_eq!(msh.sequence_number(), b"7");
            assert_eq!(msh.accept_acknowledgement_type(), b"AL");
            assert_eq!(msh.application_acknowledgement_type(), b"NE");
            assert_eq!(msh.character_set(), b"UNICODE UTF-8");
            assert_eq!(msh.field(19), b"");
            assert_eq!(msh.field(0), b"");
        }
    }

    #[test]
    fn other_separators_are_read_from_the_header() {
        let msh = Msh::scan(b"MSH#*~\\&#A#B#C#D###ORM*O01#7").unwrap();
        assert_eq!(msh.field_separator(), b'#');
        assert_eq!(msh.message_type().event, b"O01");
        assert_eq!(msh.control_id(), Ok(&b"7"[..]));
    }

    #[test]
    fn a_separator_of_fields_separates_nothing_inside_them() {
        let found = |message: &[u8]| Msh::scan(message).unwrap_err();
        assert_eq!(found(b"MSH^"), MshError::FieldSeparator { found: b'^' });
        assert_eq!(
            found(b"MSH&|~^&A"),
            MshError::FieldSeparator { found: b'&' }
        );
        let declared = Msh::scan(b"MSH^|~\\&^A^B").unwrap();
        assert_eq!(declared.sending_application(), b"A");
    }

    #[test]
    fn a_mark_line_ends_and_blanks_before_the_header_are_skipped_by_reading() {
        for before in ["\u{feff}", "\r\n", " \t", "\u{feff}\r\n ", "\n\u{feff}"] {
            let message = [before.as_bytes(), ORDER].concat();
            let msh = Msh::scan(&message).unwrap();
            assert_eq!(msh.control_id(), Ok(&b"RAD-1"[..]));
            assert_eq!(msh.message_id(), Msh::scan(ORDER).unwrap().message_id());
        }
    }

    #[test]
    fn a_byte_of_a_longer_character_is_no_separator_where_msh_18_or_the_listener_says_so() {
        let message = |facility: &[u8], msh_18: &str| {
            let tail = format!("|LIS|LAB|20240101||ORM^O01|V1|P|2.5||||||{msh_18}\rPID|1");
            [b"MSH|^~\\&|HIS|", facility, tail.as_bytes()].concat()
        };
        let cases: [(&[u8], &str, &str); 6] = [
            (b"\x1b$BK|IB1!\x1b(B", "~ISO IR87", ""),
            (b"\x1b$BK|IB1!\x1b(B", "", "ISO IR87"),
            (b"\x83\x7c\x83\x5e", "", "Shift_JIS"),
            (b"\xa4\x7c\xa4\x5c", "BIG-5", ""),
            (b"\x81\x7c", "GB 18030-2000", ""),
            // MSH-18 wins over the listener.
            (b"\xc3\xa4", "UNICODE UTF-8", "BIG-5"),
        ];
        for (facility, msh_18, listener) in cases {
            let message = message(facility, msh_18);
            let charset = Charset::named(listener.as_bytes());
            let msh = Msh::scan_in(&message, charset).unwrap();
            assert_eq!(msh.sending_facility(), facility);
            assert_eq!(msh.message_type().event, b"O01");
            assert_eq!(msh.control_id(), Ok(&b"V1"[..]), "{msh_18} {listener}");
            assert_eq!(msh.character_set(), msh_18.as_bytes());
        }
    }

    #[test]
    fn an_encoding_character_is_ascii() {
        let msh = Msh::scan(b"MSH|:~\xc9&|A").unwrap();
        let expected = EncodingCharacters {
            component: b':',
            ..EncodingCharacters::USUAL
        };
        assert_eq!(msh.encoding_characters(), expected);
        assert_eq!(msh.field(2), b":~\xc9&");
    }

    #[test]
    fn an_empty_msh_2_reads_with_the_usual_characters() {
        let msh = Msh::scan(b"MSH||A|B|C|D|||ORM^O01|111").unwrap();
        assert_eq!(msh.field(2), b"");
        assert_eq!(msh.message_type().event, b"O01");
        assert_eq!(msh.control_id(), Ok(&b"111"[..]));
    }

    #[test]
    fn each_fault_has_its_own_error() {
        let fault = |message: &[u8]| {
            Msh::scan(message)
                .and_then(|msh| msh.control_id().map(drop))
                .unwrap_err()
        };
        assert_eq!(fault(b""), MshError::Empty);
        assert_eq!(fault(b"GET / HTTP/1.1"), MshError::NotHl7 { first: b'G' });
        assert_eq!(fault(b"M\0S\0H\0|\0"), MshError::Utf16);
        assert_eq!(fault(b"\xff\xfeM\0S\0H\0|\0"), MshError::Utf16);
        assert_eq!(fault(b"\0M\0S\0H\0|"), MshError::Utf16);
        assert_eq!(fault(b"BHS|^~\\&|"), MshError::Batch);
        assert_eq!(fault(b"MSH"), MshError::TooShort { length: 3 });
        assert_eq!(fault(b"MSH\rPID|"), MshError::TooShort { length: 3 });
        assert_eq!(fault(b"MSH A"), MshError::FieldSeparator { found: b' ' });
        assert_eq!(fault(b"MSHA"), MshError::FieldSeparator { found: b'A' });
        assert_eq!(
            fault(b"MSH|^~\\&|A|B"),
            MshError::HeaderCutShort { last: 4 }
        );
        assert_eq!(fault(b"MSH|"), MshError::HeaderCutShort { last: 2 });
        for empty in ["", "  ", "\"\""] {
            let message = format!("MSH|^~\\&|A|B|C|D|||ORM^O01|{empty}|P\rPID|1");
            assert_eq!(fault(message.as_bytes()), MshError::ControlIdMissing);
        }
        assert_eq!(MshError::ControlIdMissing.field(), Some(10));
    }

    #[test]
    fn a_message_id_depends_on_sender_and_control_id_only_and_joins_them_unambiguously() {
        let id = |text: &str| Msh::scan(text.as_bytes()).unwrap().message_id().unwrap();
        let first = id("MSH|^~\\&|AB|C|x|y|1||ORM^O01|7|P|2.3\rPID|1");
        assert_eq!(first, id("MSH|^~\\&|AB|C|z|z|2||OML^O21|7|T|2.5\nPID|2"));
        assert_ne!(first, id("MSH|^~\\&|A|BC|x|y|1||ORM^O01|7|P|2.3\rPID|1"));
        assert_ne!(first, id("MSH|^~\\&|AB||x|y|1||ORM^O01|C7|P|2.3\rPID|1"));
        assert_ne!(first, id("MSH|^~\\&|AB|C|x|y|1||ORM^O01|8|P|2.3\rPID|1"));
        // Pinned: it stands in logs and dead letters for as long as those are kept.
        let expected = Uuid::new_v5(&MESSAGE_ID_NAMESPACE, b"\0\0\0\x02AB\0\0\0\x01C\0\0\0\x017");
        assert_eq!(first, expected);
        assert_eq!(first.get_version_num(), 5);
    }

    #[test]
    fn printable_text_is_bounded_ascii() {
        assert_eq!(printable(b"RAD-1\x00\xff|x", 8), "RAD-1??|");
    }

    proptest! {
        #[test]
        fn no_bytes_make_the_scanner_panic(tail in proptest::collection::vec(any::<u8>(), 0..200), header in any::<bool>()) {
            let mut message = if header { b"MSH|".to_vec() } else { Vec::new() };
            message.extend_from_slice(&tail);
            if let Ok(msh) = Msh::scan(&message) {
                let _ = (msh.message_id(), msh.version_number(), msh.message_type().to_string());
                for number in 0..25 {
                    prop_assert!(!msh.field(number).iter().any(|byte| is_segment_end(*byte)));
                }
            }
        }
    }
}
