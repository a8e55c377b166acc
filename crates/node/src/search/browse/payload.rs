//! Searches a payload for a text, either anywhere or in one HL7 field. Error messages never echo the text or the field.

use memchr::memmem::Finder;
use ordo_hl7::charset::Charset;
use ordo_hl7::message::Hl7Message;
use ordo_wire::request::check_bytes;
use ordo_wire::status::Failure;
use ordo_wire::v1::{self, SearchGapKind};

const VALUE_BYTES_MAX: usize = 1_024;

/// A validated [`v1::PayloadFilter`].
pub(super) struct PayloadPattern {
    field: Option<FieldPath>,
    /// The text to search for, in lower case unless `is_exact` is set.
    value: String,
    is_exact: bool,
    /// True to search the payloads as they were ingested, instead of the current ones.
    pub(super) in_original: bool,
    /// A fast byte search for `value` in a payload whose ASCII letters have been lowercased. `None` if the payload may
    /// encode the value differently, through its character set or an escape sequence.
    ascii: Option<Finder<'static>>,
}

/// An HL7 field such as `PID-3`, or a part of a field such as `PID-3.4.1`.
struct FieldPath {
    segment: String,
    /// The 1-based numbers of the field and, if given, the component and the subcomponent.
    numbers: Vec<usize>,
}

impl PayloadPattern {
    pub(super) fn of(filter: &v1::PayloadFilter) -> Result<Self, Failure> {
        check_bytes("payload.value", &filter.value, VALUE_BYTES_MAX)?;
        if filter.value.is_empty() {
            let text = format!("payload.value is empty; it needs 1 to {VALUE_BYTES_MAX} bytes");
            return Err(Failure::field("payload.value", text));
        }
        let field = match filter.field.as_str() {
            "" if filter.exact => {
                let text = "payload.exact is set without payload.field; name a field, such as PID-3.1";
                return Err(Failure::field("payload.exact", text));
            }
            "" => None,
            name => Some(FieldPath::parse(name).ok_or_else(|| {
                let text = "payload.field is not an HL7 field such as OBR-4, PID-3.1 or PID-3.4.1; MSH-1 and MSH-2 cannot be searched";
                Failure::field("payload.field", text)
            })?),
        };
        // In an HL7 field, a punctuation mark may be a delimiter, and would then appear as an escape sequence.
        let is_literal =
            |byte: u8| byte.is_ascii() && (field.is_none() || !byte.is_ascii_punctuation());
        let lower = folded(&filter.value);
        Ok(Self {
            ascii: (filter.value.bytes().all(is_literal)).then(|| Finder::new(&lower).into_owned()),
            field,
            value: if filter.exact {
                filter.value.clone()
            } else {
                lower
            },
            is_exact: filter.exact,
            in_original: filter.in_original,
        })
    }

    /// Returns whether `payload` matches, or the reason why it could not be examined.
    pub(super) fn matches(&self, payload: &[u8]) -> Result<bool, SearchGapKind> {
        let message = || Hl7Message::read(payload).map_err(|_| SearchGapKind::NotHl7);
        let finder = self.ascii.as_ref();
        let has_ascii = finder.map(|finder| finder.find(&payload.to_ascii_lowercase()).is_some());
        match (&self.field, has_ascii) {
            (Some(_), Some(false)) => message().map(|_| false),
            (Some(path), _) => self.is_in_field(&message()?, path),
            (None, Some(has_ascii)) => Ok(has_ascii),
            (None, None) => {
                let charset = message().map_or(Charset::ASCII, |message| message.msh().charset());
                // Also try lossy UTF-8, so that a few invalid bytes do not hide a match in otherwise valid text.
                let found = self.examine(payload, charset, |text| self.fits(text));
                if found != Ok(true) && self.fits(&String::from_utf8_lossy(payload)) {
                    Ok(true)
                } else {
                    found
                }
            }
        }
    }

    /// Decodes `bytes` in `charset` and applies `fits` to the text. Fails if an unknown character set leaves the result
    /// uncertain.
    fn examine(
        &self,
        bytes: &[u8],
        charset: Charset,
        fits: impl Fn(&str) -> bool,
    ) -> Result<bool, SearchGapKind> {
        let text = charset.read(bytes).ok_or(SearchGapKind::UnknownCharset)?;
        // If the character set had to be guessed, a mismatch proves nothing for a value with characters beyond Latin-1.
        // The Latin character sets agree on most Latin-1 letters, but on no others.
        let is_guess = || {
            str::from_utf8(bytes).is_err()
                && charset.decode(bytes).is_none()
                && self.value.chars().any(|character| character > '\u{ff}')
        };
        let is_match = fits(&text);
        if !is_match && is_guess() {
            Err(SearchGapKind::UnknownCharset)
        } else {
            Ok(is_match)
        }
    }

    fn is_in_field(
        &self,
        message: &Hl7Message<'_>,
        path: &FieldPath,
    ) -> Result<bool, SearchGapKind> {
        let msh = message.msh();
        let encoding = msh.encoding_characters();
        let escapes = [
            ('F', msh.field_separator()),
            ('S', encoding.component),
            ('R', encoding.repetition),
            ('T', encoding.subcomponent),
            ('E', encoding.escape),
        ];
        // MSH-1 is the field separator itself, so the field numbers of MSH are offset by one.
        let number = path.numbers[0] - usize::from(path.segment == "MSH");
        let segments = message.segments();
        let named = segments.filter(|segment| segment.name() == path.segment.as_bytes());
        let escape = char::from(encoding.escape);
        let subcomponent = char::from(encoding.subcomponent);
        let fits = |text: &str| {
            self.fits(text) || text.contains(escape) && self.fits(&unescaped(text, escape, escapes))
        };
        let has_value = |text: &str| match path.numbers.get(2) {
            Some(number) => text.split(subcomponent).nth(number - 1).is_some_and(fits),
            None => fits(text) || text.split(subcomponent).next().is_some_and(fits),
        };
        let mut result = Ok(false);
        for repetition in named.flat_map(|segment| segment.field(number).repetitions()) {
            // By HL7 convention, a reference to a field with several components also means the first component, so try
            // both.
            let whole = path.numbers.get(1).is_none().then(|| repetition.raw());
            let component = repetition.component(path.numbers.get(1).copied().unwrap_or(1));
            for bytes in whole.into_iter().chain([component]) {
                match self.examine(bytes, msh.charset(), has_value) {
                    Ok(true) => return Ok(true),
                    Ok(false) => {}
                    unread => result = unread,
                }
            }
        }
        result
    }

    fn fits(&self, text: &str) -> bool {
        if self.is_exact {
            text == self.value
        } else {
            folded(text).contains(&self.value)
        }
    }
}

impl FieldPath {
    fn parse(name: &str) -> Option<Self> {
        let (segment, numbers) = name.split_once('-')?;
        let number = |text: &str| {
            text.parse::<u16>()
                .ok()
                .filter(|number| *number > 0)
                .map(usize::from)
        };
        let numbers: Vec<_> = numbers.splitn(3, '.').map(number).collect::<Option<_>>()?;
        let segment = segment.to_ascii_uppercase();
        let is_name =
            segment.len() == 3 && segment.bytes().all(|byte| byte.is_ascii_alphanumeric());
        (is_name && (segment != "MSH" || numbers[0] > 2)).then_some(Self { segment, numbers })
    }
}

/// Folds `text` to lower case for comparison. The Greek final sigma is normalized too, so that a letter's form does not
/// depend on what follows it.
fn folded(text: &str) -> String {
    text.to_lowercase().replace('ς', "σ")
}

/// Replaces the HL7 escape sequences that stand for delimiters, and leaves all other escape sequences unchanged.
fn unescaped(text: &str, escape: char, delimiters: [(char, u8); 5]) -> String {
    let mut plain = String::with_capacity(text.len());
    // The pieces at odd indexes lie between two escape characters.
    for (at, piece) in text.split(escape).enumerate() {
        let delimiter = delimiters
            .iter()
            .find(|delimiter| piece.chars().eq([delimiter.0]));
        match (at % 2, delimiter) {
            (0, _) => plain.push_str(piece),
            (_, Some((_, byte))) => plain.push(char::from(*byte)),
            (_, None) => plain.extend([escape].into_iter().chain(piece.chars()).chain([escape])),
        }
    }
    plain
}

#[cfg(test)]
mod tests {

    use super::*;

    const ORDER: &[u8] =
        b"MSH|^~\\&|WARD||||||ORM^O01|c-1\rPID|1||77^^^H&1.2~12345^^^MR||M\xdcLLER^JAN\r\
        OBR|1|||GLU\nOBR|2|||CBC^Cells \\T\\ more";

    fn pattern(field: &str, value: &str, exact: bool) -> Result<PayloadPattern, Failure> {
        let field = field.to_owned();
        let value = value.to_owned();
        PayloadPattern::of(&v1::PayloadFilter {
            field,
            value,
            exact,
            in_original: false,
        })
    }

    #[test]
    fn a_value_is_found_in_any_repetition_of_any_segment_of_the_name() {
        for (field, value, exact, expected) in [
            ("PID-3.1", "12345", true, true),
            ("PID-3.1", "1234", true, false),
            ("PID-3.1", "234", false, true),
            ("PID-3", "12345^^^MR", true, true),
            ("PID-3", "12345", true, true),
            ("PID-3", "MR", true, false),
            ("PID-3.4", "H", true, true),
            ("PID-3.4.2", "1.2", true, true),
            ("PID-3.4.3", "1.2", false, false),
            ("PID-5", "12345", false, false),
            ("PID-5.1", "müller", false, true),
            ("PID-5.1", "müller", true, false),
            ("OBR-4", "cbc", false, true),
            ("OBR-4.2", "Cells & more", true, true),
            ("MSH-10", "c-1", true, true),
            ("", "cbc^CELLS", false, true),
            ("", "Müller", false, true),
            ("", "Möller", false, false),
        ] {
            let found = pattern(field, value, exact).unwrap().matches(ORDER);
            assert_eq!(found, Ok(expected), "{field} {value}");
        }
        let json = "{\"name\": \"Özgür\"}".as_bytes();
        let found = |field| pattern(field, "özgür", false).unwrap().matches(json);
        assert_eq!(
            (found(""), found("PID-5")),
            (Ok(true), Err(SearchGapKind::NotHl7))
        );
        let greek = pattern("", "ΚΩΣ", false).unwrap();
        assert_eq!(greek.matches("ΚΩΣΤΑΣ".as_bytes()), Ok(true));
    }

    #[test]
    fn text_in_another_character_set_is_found_or_reported() {
        let unknown = Err(SearchGapKind::UnknownCharset);
        for (charset, bytes, value, expected) in [
            ("8859/2", &b"\xa3ukasz"[..], "łukasz", Ok(true)),
            ("8859/2", b"\xa3ukasz", "Šukasz", Ok(false)),
            ("", b"\xa3ukasz", "Łukasz", unknown),
            ("GB 18030-2000", b"\xd5\xc5", "张", Ok(true)),
            ("~ISO IR87", b"\x1b$B;3ED\x1b(B", "山田", Ok(true)),
            ("KS X 1001", b"\x1b$)C\x0e1h\x0f", "김", unknown),
        ] {
            let head = format!("MSH|^~\\&|HIS||||||ORM|7|P|2.5||||||{charset}\rPID|1||||");
            let order = [head.as_bytes(), bytes].concat();
            for field in ["", "PID-5"] {
                let found = pattern(field, value, false).unwrap().matches(&order);
                assert_eq!(found, expected, "{charset} {field} {value}");
            }
        }
    }

    #[test]
    fn a_bad_filter_is_refused() {
        for field in ["PID", "PID-0", "PID-3.", "PID-3.1.1.1", "PIDX-3", "MSH-2"] {
            assert!(pattern(field, "x", false).is_err(), "{field}");
        }
        assert!(pattern("", "x", true).is_err() && pattern("", "", false).is_err());
        assert!(pattern("", &"x".repeat(VALUE_BYTES_MAX + 1), false).is_err());
    }
}
