//! Character sets, as far as a gateway needs them: to find the separators in a message, and to decode and encode
//! human-readable reasons.
//!
//! In most sets every byte below 0x80 is ASCII. In some, such a byte may be the second byte of a character: 0x7c in a
//! Japanese name is not a field separator. MSH-18, or the listener's `charset`, names the set.
//!
//! Double-byte sets are decoded by `encoding_rs`. ISO 2022, in which escape sequences select the set of the following
//! bytes (ISO IR87, ISO IR159, KS X 1001, CNS 11643), is scanned by this module. The library supports only the one
//! variant that the web uses, and finding separators needs only the escape sequences, not the characters.
//!
//! `tests/data/hl7-charsets.tsv` has the test vectors, which the Java and Python clients share.

pub mod media;
mod names;
#[cfg(test)]
mod vectors;

use encoding_rs::{
    BIG5, DecoderResult, Encoding, GB18030, GBK, ISO_2022_JP, SHIFT_JIS, WINDOWS_1252,
};
use std::borrow::Cow;

/// UTF-8's byte order mark, which some senders put before their messages.
pub const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";
const ESCAPE: u8 = 0x1b;
const SHIFT_OUT: u8 = 0x0e;
const SHIFT_IN: u8 = 0x0f;

/// A character set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Charset {
    pub(crate) reading: ReadingMode,
    /// The codec for text in this set; `None` if only the set's ASCII part can be decoded.
    pub(crate) encoding: Option<&'static Encoding>,
}

/// How a character set is scanned for separators, that is, how to tell an ASCII byte from a part of a multibyte
/// character.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadingMode {
    /// Every byte below 0x80 is an ASCII character.
    Bytes,
    /// ISO 2022: escape sequences and shifts decide whether a byte is an ASCII character.
    Iso2022,
    /// The text has to be decoded, because the second byte of a character may be below 0x80.
    Decoded(&'static Encoding),
}

impl Charset {
    /// The default for messages whose character set is neither declared nor configured.
    pub const ASCII: Self = Self {
        reading: ReadingMode::Bytes,
        encoding: None,
    };

    /// Looks up a character set by its name in HL7 table 0211, as used in MSH-18, or by a common web label.
    #[must_use]
    pub fn named(name: &[u8]) -> Option<Self> {
        names::look_up(name)
    }

    /// Returns true if a byte below 0x80 may be part of a multibyte character in this set.
    #[must_use]
    pub fn is_multibyte(self) -> bool {
        self.reading != ReadingMode::Bytes
    }

    /// Parses MSH-18, which may list several sets. Text begins in the first set other than ASCII, and escape sequences
    /// switch to the others. Returns `None` if the field names no known set.
    pub(crate) fn declared(field: &[u8], repetition: u8) -> Option<Self> {
        let names = field.split(|byte| *byte == repetition);
        names.filter_map(Self::named).reduce(|first, next| Self {
            reading: match first.reading {
                ReadingMode::Bytes => next.reading,
                reading => reading,
            },
            encoding: first.encoding.or(next.encoding),
        })
    }

    /// Decodes text strictly in this set; `None` if the set has no codec, or if the bytes are invalid.
    #[must_use]
    pub fn decode(self, text: &[u8]) -> Option<String> {
        let decoded = self
            .encoding?
            .decode_without_bom_handling_and_without_replacement(text);
        decoded.map(String::from)
    }

    /// Decodes text leniently, because senders often declare the wrong set or none. For sets in which every byte below
    /// 0x80 is ASCII, this tries UTF-8, then the declared set, then Windows-1252. Returns `None` if the text cannot be
    /// decoded.
    #[must_use]
    pub fn read(self, text: &[u8]) -> Option<Cow<'_, str>> {
        let utf_8 = str::from_utf8(text).ok().map(Cow::Borrowed);
        let strictly = |encoding: &'static Encoding| {
            encoding.decode_without_bom_handling_and_without_replacement(text)
        };
        let declared = || strictly(self.encoding?);
        match self.reading {
            ReadingMode::Bytes => utf_8.or_else(declared).or_else(|| strictly(WINDOWS_1252)),
            ReadingMode::Iso2022 if text.contains(&ESCAPE) || text.contains(&SHIFT_OUT) => {
                strictly(ISO_2022_JP).map(|text| with_ascii_delimiters(&text).into())
            }
            ReadingMode::Iso2022 | ReadingMode::Decoded(_) => declared().or(utf_8),
        }
    }

    /// Encodes a character in this set; `None` if the set lacks the character. The result is never empty, and never a
    /// control byte.
    #[must_use]
    pub fn encode(self, character: char) -> Option<Vec<u8>> {
        if character.is_ascii() {
            let printable = character.is_ascii_graphic() || character == ' ';
            return printable.then(|| vec![character as u8]);
        }
        if character.is_control() {
            return None;
        }
        let mut utf_8 = [0; 4];
        let text = character.encode_utf8(&mut utf_8);
        let (bytes, _, unmappable) = self.encoding?.encode(text);
        // `encoding_rs` treats ISO 8859-1 as Windows-1252, which has characters where ISO has the control bytes 0x80 to
        // 0x9f.
        let printable = bytes.len() > 1 || bytes.first().is_some_and(|byte| *byte >= 0xa0);
        (!unmappable && printable).then(|| bytes.into_owned())
    }
}

impl ReadingMode {
    /// All modes in which a separator byte may be part of a multibyte character.
    pub(crate) const MULTIPLE_BYTES: [Self; 5] = [
        Self::Iso2022,
        Self::Decoded(SHIFT_JIS),
        Self::Decoded(GB18030),
        Self::Decoded(GBK),
        Self::Decoded(BIG5),
    ];

    /// Finds the first occurrence of the ASCII byte `separator` that is not part of a multibyte character.
    fn position(self, text: &[u8], separator: u8) -> Option<usize> {
        match self {
            Self::Bytes => text.iter().position(|byte| *byte == separator),
            Self::Iso2022 => position_iso_2022(text, separator),
            Self::Decoded(encoding) => position_decoded(text, separator, encoding),
        }
    }

    /// Splits `text` at `separator` into at least one piece, which may be empty.
    pub(crate) fn split(self, text: &[u8], separator: u8) -> Pieces<'_> {
        Pieces {
            rest: Some(text),
            separator,
            reading: self,
        }
    }
}

/// Restores HL7's delimiters `\` and `~` in text decoded from ISO 2022. After `ESC ( J`, their bytes decode as a yen
/// sign and an overline.
pub(crate) fn with_ascii_delimiters(text: &str) -> String {
    text.replace('¥', "\\").replace('‾', "~")
}

/// Returns true if a message is in UTF-16, judging by a byte order mark or by the zero bytes in `MSH`.
pub fn is_utf16(text: &[u8]) -> bool {
    [&b"\xff\xfe"[..], b"\xfe\xff", b"M\0S\0H", b"\0M\0S\0H"]
        .iter()
        .any(|begin| text.starts_with(begin))
}

/// The pieces of a text between separators.
#[derive(Clone, Debug)]
pub(crate) struct Pieces<'a> {
    rest: Option<&'a [u8]>,
    separator: u8,
    reading: ReadingMode,
}

impl<'a> Iterator for Pieces<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        let rest = self.rest?;
        match self.reading.position(rest, self.separator) {
            Some(at) => {
                self.rest = Some(&rest[at + 1..]);
                Some(&rest[..at])
            }
            None => self.rest.take(),
        }
    }
}

fn position_iso_2022(text: &[u8], separator: u8) -> Option<usize> {
    let mut two_bytes = false;
    let mut shifted = false;
    let mut at = 0;
    while let Some(&byte) = text.get(at) {
        at += 1;
        match byte {
            ESCAPE => {
                let rest = &text[at..];
                let is_intermediate = |byte: &&u8| (0x20..=0x2f).contains(*byte);
                let intermediates = rest.iter().take_while(is_intermediate).count();
                match &rest[..intermediates] {
                    b"$" | b"$(" => two_bytes = true,
                    b"(" => two_bytes = false,
                    // Other escape sequences designate character sets that take effect only after a shift code, or only
                    // for bytes from 0x80 on.
                    _ => {}
                }
                // The final byte of the escape sequence, which names the set, is skipped too.
                let names = intermediates > 0
                    && rest
                        .get(intermediates)
                        .is_some_and(|last| (0x30..=0x7e).contains(last));
                at += intermediates + usize::from(names);
            }
            SHIFT_OUT => shifted = true,
            SHIFT_IN => shifted = false,
            _ if byte == separator && !two_bytes && !shifted => return Some(at - 1),
            _ => {}
        }
    }
    None
}

fn position_decoded(text: &[u8], separator: u8, encoding: &'static Encoding) -> Option<usize> {
    let mut decoder = encoding.new_decoder_without_bom_handling();
    // Enough room for the output that one input byte can produce.
    let mut decoded = [0; 32];
    for at in 0..text.len() {
        loop {
            let (result, read, written) =
                decoder.decode_to_utf8_without_replacement(&text[at..=at], &mut decoded, false);
            if read == 0 && matches!(result, DecoderResult::Malformed(..)) {
                // The preceding bytes were malformed. This byte was not consumed and starts a new character, so the
                // loop feeds it again.
                continue;
            }
            // If the byte ends a multibyte character, the decoder outputs that character instead of the separator.
            if text[at] == separator && decoded[..written].last() == Some(&separator) {
                return Some(at);
            }
            break;
        }
    }
    None
}

#[cfg(test)]
mod tests {

    use proptest::prelude::*;

    use super::*;

    fn named(name: &str) -> Charset {
        Charset::named(name.as_bytes()).unwrap()
    }

    fn split(name: &str, text: &[u8]) -> usize {
        named(name).reading.split(text, b'|').count()
    }

    #[test]
    fn the_second_byte_of_a_character_separates_nothing() {
        let texts: [(&str, &[u8]); 8] = [
            // 0x7c is half of a character in each.
            ("ISO IR87", b"A|\x1b$BK|IB1!\x1b(B|C"),
            ("ISO IR159", b"A|\x1b$(DK|IB\x1b(J|C"),
            ("KS X 1001", b"A|\x1b$)C\x0eK|IB\x0f|C"),
            ("iso-2022-jp", b"A|\x1b$BK|IB1!\x1b(B|C"),
            ("Shift_JIS", b"A|\x83\x7c|C"),
            ("BIG-5", b"A|\xa4\x7c|C"),
            ("GB 18030-2000", b"A|\x81\x7c|C"),
            ("gbk", b"A|\x81\x7c|C"),
        ];
        for (name, text) in texts {
            assert_eq!(split(name, text), 3, "{name}");
        }
    }

    #[test]
    fn what_is_no_character_of_the_set_hides_no_separator() {
        for name in ["Shift_JIS", "BIG-5", "GB 18030-2000"] {
            // A byte that begins a character and stands before ASCII or at the end.
            assert_eq!(split(name, b"A|B\xff|C|D\x81"), 4, "{name}");
        }
        assert_eq!(split("ISO IR87", b"A\x1b|B|\x1b(C|D"), 4);
    }

    #[test]
    fn other_sets_are_read_byte_by_byte() {
        for name in [
            "ASCII",
            "8859/1",
            "8859/15",
            "UNICODE UTF-8",
            "ISO IR6",
            "EUC-JP",
        ] {
            assert_eq!(named(name).reading, ReadingMode::Bytes, "{name}");
            assert_eq!(split(name, b"A|\xc3\x7c|C"), 4, "{name}");
        }
        for name in ["", "nonsense", "UTF-16", "8859/99"] {
            assert_eq!(Charset::named(name.as_bytes()), None, "{name}");
        }
    }

    #[test]
    fn msh_18_may_name_several_sets() {
        let declared = |field: &str| Charset::declared(field.as_bytes(), b'~');
        assert_eq!(declared("~ISO IR87").unwrap().reading, ReadingMode::Iso2022);
        assert_eq!(
            declared("ISO IR6~ISO IR87").unwrap().reading,
            ReadingMode::Iso2022
        );
        assert_eq!(declared("8859/1~"), Some(named("8859/1")));
        assert_eq!(declared(""), None);
        assert_eq!(declared("~"), None);
    }

    #[test]
    fn characters_are_written_where_the_set_has_them() {
        assert_eq!(named("8859/1").encode('ü'), Some(vec![0xfc]));
        assert_eq!(named("8859/1").encode('€'), None);
        assert_eq!(named("UNICODE UTF-8").encode('€'), Some("€".into()));
        assert_eq!(Charset::ASCII.encode('ü'), None);
        assert_eq!(Charset::ASCII.encode('u'), Some(vec![b'u']));
        assert_eq!(named("UNICODE UTF-8").encode('\u{85}'), None);
        assert_eq!(named("ISO IR87").encode('ü'), None);
    }

    proptest! {
        #[test]
        fn pieces_and_separators_are_the_text(text in proptest::collection::vec(any::<u8>(), 0..60)) {
            for reading in ReadingMode::MULTIPLE_BYTES.into_iter().chain([ReadingMode::Bytes]) {
                let pieces: Vec<_> = reading.split(&text, b'|').collect();
                prop_assert_eq!(pieces.join(&b'|'), text.clone());
            }
        }
    }
}
