//! An HL7 v2 message by segment, field, repetition and component.

use ordo_format::escape;
use ordo_hl7::charset::Charset;
use ordo_hl7::message as hl7;
use serde::Serialize;

use super::hl7_names;

/// Segments, fields and components that a page shows in all.
const PARTS_MAX: usize = 5_000;
/// Components that it lists of one field. Only a folded field can have more.
const COMPONENTS_MAX: usize = VALUE_BYTES_MAX / 2;
/// A longer repetition of a field, which may hold a whole document, is folded.
const VALUE_BYTES_MAX: usize = 1_024;
/// Bytes that it shows of a folded field, and of each of its components.
const FOLDED_BYTES_MAX: usize = 64;
/// Bytes that it shows of one such field when it is unfolded, and of all of them.
const UNFOLDED_BYTES_MAX: usize = 16 * 1024;
const ALL_UNFOLDED_BYTES_MAX: usize = 256 * 1024;

/// What is shown of a message.
pub(super) struct Message {
    pub(super) segments: Vec<Segment>,
    /// True if something is left out.
    pub(super) cut: bool,
    charset: Charset,
    component_separator: char,
    parts: usize,
    unfolded_bytes: usize,
}

#[derive(Debug, Serialize)]
pub(super) struct Segment {
    /// Such as "PID". For a line that is no segment, its beginning.
    id: String,
    name: &'static str,
    /// Those that are not empty.
    fields: Vec<Field>,
}

/// One repetition of a field.
#[derive(Debug, Serialize)]
struct Field {
    /// Such as "PID-3", or `PID-3[2]` for its second repetition.
    id: String,
    name: &'static str,
    value: String,
    /// Those that are not empty, with their numbers; none if the value has only one.
    components: Vec<(usize, String)>,
    /// Present if `value` is only the beginning.
    folded: Option<Folded>,
}

#[derive(Debug, Serialize)]
struct Folded {
    bytes: usize,
    text: String,
    /// True if `text` is only the beginning, too.
    cut: bool,
}

/// At most `bytes_max` bytes of a text, escaped, with a mark if there is more.
fn beginning(text: &str, bytes_max: usize) -> String {
    let head = &text[..text.floor_char_boundary(bytes_max)];
    let mark = if head.len() < text.len() { "…" } else { "" };
    format!("{}{mark}", escape::one_line(head))
}

impl Message {
    /// `None` if the payload does not begin with an MSH segment.
    pub(super) fn of(payload: &[u8]) -> Option<Self> {
        let read = hl7::Message::read(payload).ok()?;
        let header = read.msh();
        let mut message = Self {
            segments: Vec::new(),
            cut: false,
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

    /// Decodes text in the set that MSH-18 names. Otherwise it is read as UTF-8, or failing that as ISO 8859-1.
    pub(super) fn decode(&self, text: &[u8]) -> String {
        let undeclared = || match std::str::from_utf8(text) {
            Err(error) if error.error_len().is_some() => {
                text.iter().copied().map(char::from).collect()
            }
            _ => String::from_utf8_lossy(text).into_owned(),
        };
        self.charset.decode(text).unwrap_or_else(undeclared)
    }

    /// Counts one more part, and returns false if it does not fit.
    fn take_part(&mut self) -> bool {
        self.parts += 1;
        self.cut |= self.parts > PARTS_MAX;
        self.parts <= PARTS_MAX
    }

    fn fold(&mut self, raw: &[u8], text: &str) -> Folded {
        let room = UNFOLDED_BYTES_MAX.min(ALL_UNFOLDED_BYTES_MAX - self.unfolded_bytes);
        self.unfolded_bytes += room.min(text.len());
        Folded {
            bytes: raw.len(),
            text: beginning(text, room),
            cut: text.len() > room,
        }
    }

    fn segment(&mut self, segment: hl7::Segment<'_>) -> Segment {
        self.cut |= segment.name().len() > VALUE_BYTES_MAX;
        let id = beginning(&self.decode(segment.name()), VALUE_BYTES_MAX);
        let (name, field_names) = hl7_names::of(&id);
        // MSH-1 is the field separator itself.
        let first = if id == "MSH" { 2 } else { 1 };
        let prefix = if id.len() == 3 { id.as_str() } else { "" };
        let mut fields = Vec::new();
        for (number, field) in (first..).zip(segment.fields()) {
            if field.raw().is_empty() {
                continue;
            }
            let name = field_names.split('|').nth(number - 1).unwrap_or_default();
            // MSH-2 consists of the separators.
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
                    value: beginning(&text, bytes_max),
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
        let shown = present.map(|(n, text)| (n, beginning(text, bytes_max)));
        let components: Vec<_> = shown.take(COMPONENTS_MAX).collect();
        self.parts += components.len();
        components
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    fn field<'a>(message: &'a Message, id: &str) -> &'a Field {
        let mut fields = message.segments.iter().flat_map(|segment| &segment.fields);
        fields.find(|field| field.id == id).unwrap()
    }

    #[test]
    fn fields_have_their_numbers_names_repetitions_and_components() {
        let text = "MSH|^~\\&|HIS||||||ORM^O01|C17\rPID|1||77^^^MR~88||DOE^JANE\nZXY||z\r";
        let message = Message::of(text.as_bytes()).unwrap();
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
        assert!(!message.cut);
        assert!(Message::of(b"PID|1").is_none());
    }

    #[test]
    fn text_is_read_in_the_declared_character_set() {
        let name = |charset: &str, name: &[u8]| {
            let header = format!("MSH|^~\\&{}{charset}\rPID|||||", "|".repeat(16));
            let message = Message::of(&[header.as_bytes(), name].concat()).unwrap();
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
        let message = Message::of(text.as_bytes()).unwrap();
        let long = field(&message, "OBX-5");
        assert!(long.value.ends_with("é…") && long.components[1].1.len() < 2 * FOLDED_BYTES_MAX);
        assert_eq!(long.components[2], (4, "end".to_owned()));
        let folded = long.folded.as_ref().unwrap();
        assert_eq!((folded.bytes, folded.cut), (1_200_009, true));
        assert!(folded.text.len() < UNFOLDED_BYTES_MAX + 4);
        assert_eq!(field(&message, "OBX-6").value, "F");
        let whole = field(&message, "NTE-3").folded.as_ref().unwrap();
        assert_eq!((&whole.text, whole.cut), (&report, false));
        assert!(!message.cut);
    }

    #[test]
    fn a_message_with_many_segments_is_cut() {
        let many = format!("MSH|^~\\&{}", "\rNTE|1".repeat(PARTS_MAX));
        let message = Message::of(many.as_bytes()).unwrap();
        assert!(message.cut);
        assert_eq!(message.segments.len(), PARTS_MAX / 2);
    }
}
