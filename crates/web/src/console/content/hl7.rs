//! Splits an HL7 v2 message into segments, fields, repetitions and components for display.

use ordo_format::escape;
use ordo_hl7::charset::Charset;
use ordo_hl7::message as hl7;
use serde::Serialize;

use super::hl7_names;

/// Maximum total number of segments, fields and components that a page shows of one message.
const PARTS_MAX: usize = 5_000;
/// Maximum number of components that are listed for one field. Only a field longer than `VALUE_BYTES_MAX` can have
/// more.
const COMPONENTS_MAX: usize = VALUE_BYTES_MAX / 2;
/// A field repetition longer than this, which may hold a whole document, is folded: the page shows only the start until
/// the user expands the field.
const VALUE_BYTES_MAX: usize = 1_024;
/// Number of bytes shown of a folded (collapsed) field, and of each of the field's components.
const FOLDED_BYTES_MAX: usize = 64;
/// Maximum number of bytes shown of one folded field when the user expands it.
const UNFOLDED_BYTES_MAX: usize = 16 * 1024;
/// Maximum total size of the expanded texts of all folded fields in a message.
const ALL_UNFOLDED_BYTES_MAX: usize = 256 * 1024;

/// An HL7 message split up for display, within the limits on the size of a page.
pub(super) struct Hl7View {
    pub(super) segments: Vec<Segment>,
    /// True if part of the message is omitted because of a size limit.
    pub(super) is_truncated: bool,
    charset: Charset,
    component_separator: char,
    parts: usize,
    unfolded_bytes: usize,
}

#[derive(Debug, Serialize)]
pub(super) struct Segment {
    /// The segment id, such as "PID". For a line that is not a valid segment, the start of the line.
    id: String,
    name: &'static str,
    /// The segment's non-empty fields.
    fields: Vec<Field>,
}

/// One repetition of an HL7 field, formatted for display.
#[derive(Debug, Serialize)]
struct Field {
    /// The field's position, such as `PID-3`, or `PID-3[2]` for the second repetition.
    id: String,
    name: &'static str,
    value: String,
    /// The non-empty components, as (component number, text). Empty if the value has only one component.
    components: Vec<(usize, String)>,
    /// For a long field, of which `value` has only the start: the text to show when the user expands the field.
    folded: Option<Folded>,
}

#[derive(Debug, Serialize)]
struct Folded {
    bytes: usize,
    text: String,
    /// True if even the expanded `text` is truncated.
    cut: bool,
}

/// Truncates `text` to at most `bytes_max` bytes and escapes it. Appends an ellipsis if anything was cut off.
fn truncate_and_escape(text: &str, bytes_max: usize) -> String {
    let head = &text[..text.floor_char_boundary(bytes_max)];
    let mark = if head.len() < text.len() { "…" } else { "" };
    format!("{}{mark}", escape::one_line(head))
}

impl Hl7View {
    /// Splits up an HL7 message. Returns `None` if the payload does not begin with an MSH segment.
    pub(super) fn of(payload: &[u8]) -> Option<Self> {
        let read = hl7::Hl7Message::read(payload).ok()?;
        let header = read.msh();
        let mut message = Self {
            segments: Vec::new(),
            is_truncated: false,
            charset: header.charset(),
            component_separator: header.encoding_characters().component.into(),
            parts: 0,
            unfolded_bytes: 0,
        };
        for segment in read.segments() {
            if !message.take_part() {
                break;
            }
            let segment = message.segment(segment);
            message.segments.push(segment);
        }
        Some(message)
    }

    /// Decodes `text` in the character set that MSH-18 declares. If that is not possible, falls back to UTF-8 and then
    /// to ISO 8859-1.
    pub(super) fn decode(&self, text: &[u8]) -> String {
        let undeclared = || match std::str::from_utf8(text) {
            Err(error) if error.error_len().is_some() => {
                text.iter().copied().map(char::from).collect()
            }
            _ => String::from_utf8_lossy(text).into_owned(),
        };
        self.charset.decode(text).unwrap_or_else(undeclared)
    }

    /// Counts one more segment or field against `PARTS_MAX`, and returns false if the limit is exceeded.
    fn take_part(&mut self) -> bool {
        self.parts += 1;
        self.is_truncated |= self.parts > PARTS_MAX;
        self.parts <= PARTS_MAX
    }

    fn fold(&mut self, raw: &[u8], text: &str) -> Folded {
        let room = UNFOLDED_BYTES_MAX.min(ALL_UNFOLDED_BYTES_MAX - self.unfolded_bytes);
        self.unfolded_bytes += room.min(text.len());
        Folded {
            bytes: raw.len(),
            text: truncate_and_escape(text, room),
            cut: text.len() > room,
        }
    }

    fn segment(&mut self, segment: hl7::Hl7Segment<'_>) -> Segment {
        self.is_truncated |= segment.name().len() > VALUE_BYTES_MAX;
        let id = truncate_and_escape(&self.decode(segment.name()), VALUE_BYTES_MAX);
        let (name, field_names) = hl7_names::of(&id);
        // In the MSH segment, field 1 is the field separator itself, so numbering starts at 2.
        let first = if id == "MSH" { 2 } else { 1 };
        let prefix = if id.len() == 3 { id.as_str() } else { "" };
        let mut fields = Vec::new();
        for (number, field) in (first..).zip(segment.fields()) {
            if field.raw().is_empty() {
                continue;
            }
            let name = field_names.split('|').nth(number - 1).unwrap_or_default();
            // MSH-2 consists of the separator characters, so it must not be split into repetitions and components.
            let is_plain = id == "MSH" && number == 2;
            let repetitions: Vec<_> = if is_plain {
                vec![field]
            } else {
                field.repetitions().take(PARTS_MAX).collect()
            };
            for (repetition, field) in (1..).zip(&repetitions) {
                if !self.take_part() {
                    break;
                }
                let text = self.decode(field.raw());
                let folded = (text.len() > VALUE_BYTES_MAX).then(|| self.fold(field.raw(), &text));
                let bytes_max = match folded {
                    Some(_) => FOLDED_BYTES_MAX,
                    None => VALUE_BYTES_MAX,
                };
                fields.push(Field {
                    id: match repetitions.len() {
                        1 => format!("{prefix}-{number}"),
                        _ => format!("{prefix}-{number}[{repetition}]"),
                    },
                    name,
                    components: if is_plain {
                        Vec::new()
                    } else {
                        self.components(&text, bytes_max)
                    },
                    value: truncate_and_escape(&text, bytes_max),
                    folded,
                });
            }
            if self.parts > PARTS_MAX {
                break;
            }
        }
        Segment { id, name, fields }
    }

    fn components(&mut self, value: &str, bytes_max: usize) -> Vec<(usize, String)> {
        if !value.contains(self.component_separator) {
            return Vec::new();
        }
        let numbered = (1..).zip(value.split(self.component_separator));
        let present = numbered.filter(|(_, text)| !text.is_empty());
        let shown = present.map(|(n, text)| (n, truncate_and_escape(text, bytes_max)));
        let components: Vec<_> = shown.take(COMPONENTS_MAX).collect();
        self.parts += components.len();
        components
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    fn field<'a>(message: &'a Hl7View, id: &str) -> &'a Field {
        let mut fields = message.segments.iter().flat_map(|segment| &segment.fields);
        fields.find(|field| field.id == id).unwrap()
    }

    #[test]
    fn fields_have_their_numbers_names_repetitions_and_components() {
        let text = "MSH|^~\\&|HIS||||||ORM^O01|C17\rPID|1||77^^^MR~88||DOE^JANE\nZXY||z\r";
        let message = Hl7View::of(text.as_bytes()).unwrap();
        let shown = |id| {
            let field = field(&message, id);
            (field.name, field.value.as_str())
        };
        assert_eq!(shown("MSH-2"), ("Encoding characters", "^~\\&"));
        assert_eq!(shown("MSH-10"), ("Message control ID", "C17"));
        assert_eq!(shown("PID-3[2]"), ("Patient identifier list", "88"));
        assert_eq!(shown("PID-5"), ("Patient name", "DOE^JANE"));
        assert_eq!(shown("ZXY-2"), ("", "z"));
        let components = [(1, "77".to_owned()), (4, "MR".to_owned())];
        assert_eq!(field(&message, "PID-3[1]").components, components);
        assert!(field(&message, "MSH-2").components.is_empty());
        assert!(!message.is_truncated);
        assert!(Hl7View::of(b"PID|1").is_none());
    }

    #[test]
    fn text_is_read_in_the_declared_character_set() {
        let name = |charset: &str, name: &[u8]| {
            let header = format!("MSH|^~\\&{}{charset}\rPID|||||", "|".repeat(16));
            let message = Hl7View::of(&[header.as_bytes(), name].concat()).unwrap();
            field(&message, "PID-5").value.clone()
        };
        assert_eq!(name("8859/2", b"\xa3uk"), "Łuk");
        // The second byte of this character is that of the field separator.
        assert_eq!(name("Shift_JIS", b"\x83\x7c"), "ポ");
        assert_eq!(name("", "Müller".as_bytes()), "Müller");
        assert_eq!(name("", b"M\xfcller"), "Müller");
    }

    #[test]
    fn a_long_field_is_folded_and_what_follows_it_is_shown() {
        let document = "é".repeat(600_000);
        let report = "r".repeat(2 * VALUE_BYTES_MAX);
        let text = format!("MSH|^~\\&\rOBX|||||^pdf^{document}^end|F\rNTE|||{report}");
        let message = Hl7View::of(text.as_bytes()).unwrap();
        let long = field(&message, "OBX-5");
        assert!(long.value.ends_with("é…") && long.components[1].1.len() < 2 * FOLDED_BYTES_MAX);
        assert_eq!(long.components[2], (4, "end".to_owned()));
        let folded = long.folded.as_ref().unwrap();
        assert_eq!((folded.bytes, folded.cut), (1_200_009, true));
        assert!(folded.text.len() < UNFOLDED_BYTES_MAX + 4);
        assert_eq!(field(&message, "OBX-6").value, "F");
        let whole = field(&message, "NTE-3").folded.as_ref().unwrap();
        assert_eq!((&whole.text, whole.cut), (&report, false));
        assert!(!message.is_truncated);
    }

    #[test]
    fn a_message_with_many_segments_is_cut() {
        let many = format!("MSH|^~\\&{}", "\rNTE|1".repeat(PARTS_MAX));
        let message = Hl7View::of(many.as_bytes()).unwrap();
        assert!(message.is_truncated);
        assert_eq!(message.segments.len(), PARTS_MAX / 2);
    }
}
