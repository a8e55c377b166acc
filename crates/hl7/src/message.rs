//! A read-only view of an HL7 message: segments, fields and components, all borrowed from the message's bytes.
//!
//! Ordo only needs to look up a few fields without changing any byte. The `hl7-parser` crate is not used, for four
//! reasons: it needs the whole message as UTF-8 (MSH-18 may say otherwise), refuses headers without MSH-2 (such
//! messages must be read far enough to report what is missing), allocates a tree of every component for a single
//! lookup, and may quote the message in errors.
//!
//! Segments end in CR, LF or CRLF, which may be mixed. A line that is not a segment, such as free text after a line
//! break, is treated as a segment with an unknown name and so ignored.

use crate::charset::{Charset, Pieces, ReadingMode};
use crate::msh::{self, EncodingCharacters, Msh, MshError, from_header, is_segment_end};

/// A message and its separators. Anything before its header (a byte order mark, blanks) is left out.
#[derive(Clone, Copy)]
pub struct Hl7Message<'a> {
    bytes: &'a [u8],
    msh: Msh<'a>,
}

/// One segment, without its terminator.
#[derive(Clone, Copy)]
pub struct Hl7Segment<'a> {
    bytes: &'a [u8],
    separator: u8,
    encoding: EncodingCharacters,
    reading: ReadingMode,
}

/// One field as raw bytes, neither unescaped nor decoded.
#[derive(Clone, Copy)]
pub struct Hl7Field<'a> {
    bytes: &'a [u8],
    encoding: EncodingCharacters,
    reading: ReadingMode,
}

impl<'a> Hl7Message<'a> {
    /// Parses only the header. The other segments are scanned on demand.
    ///
    /// # Errors
    /// As [`Msh::scan`].
    pub fn read(bytes: &'a [u8]) -> Result<Self, MshError> {
        Self::read_in(bytes, None)
    }

    /// Like [`Hl7Message::read`], but reads the message in `charset` if MSH-18 names no set.
    ///
    /// # Errors
    /// As [`Msh::scan`].
    pub fn read_in(bytes: &'a [u8], charset: Option<Charset>) -> Result<Self, MshError> {
        Ok(Self {
            bytes: from_header(bytes),
            msh: Msh::scan_in(bytes, charset)?,
        })
    }

    /// Returns the MSH segment.
    pub fn msh(&self) -> Msh<'a> {
        self.msh
    }

    /// Returns all segments in order, beginning with MSH. Empty lines are skipped.
    pub fn segments(&self) -> impl Iterator<Item = Hl7Segment<'a>> + use<'a> {
        let separator = self.msh.field_separator();
        let encoding = self.msh.encoding_characters();
        let reading = self.msh.reading();
        self.bytes
            .split(|byte| is_segment_end(*byte))
            .filter(|bytes| !bytes.is_empty())
            .map(move |bytes| Hl7Segment {
                bytes,
                separator,
                encoding,
                reading,
            })
    }

    /// Returns all segments with the given name, in order.
    pub fn segments_named(
        &self,
        name: &'static str,
    ) -> impl Iterator<Item = Hl7Segment<'a>> + use<'a> {
        self.segments()
            .filter(move |segment| segment.name() == name.as_bytes())
    }

    /// Returns the first segment with the given name.
    pub fn first(&self, name: &'static str) -> Option<Hl7Segment<'a>> {
        self.segments_named(name).next()
    }

    /// Returns field `number` of the first segment named `segment`, which may be MSH; `None` if there is no such
    /// segment.
    pub fn field(&self, segment: &str, number: usize) -> Option<Hl7Field<'a>> {
        let mut segments = self.segments();
        let found = segments.find(|found| found.name() == segment.as_bytes())?;
        // MSH-1 is the separator itself, so the fields of MSH are shifted by one.
        Some(found.field(number - usize::from(segment == "MSH" && number > 0)))
    }

    /// Terminator of the first segment: CR, LF or CRLF; CR if there is none.
    pub fn segment_end(&self) -> &'static [u8] {
        let mut ends = self.bytes.iter().skip_while(|byte| !is_segment_end(**byte));
        match (ends.next(), ends.next()) {
            (Some(b'\n'), _) => b"\n",
            (Some(_), Some(b'\n')) => b"\r\n",
            _ => b"\r",
        }
    }

    /// Returns true if the last segment has a terminator, which some senders omit.
    pub fn has_final_terminator(&self) -> bool {
        self.bytes.last().is_some_and(|byte| is_segment_end(*byte))
    }
}

impl<'a> Hl7Segment<'a> {
    /// Name of the segment: everything before the first separator.
    pub fn name(&self) -> &'a [u8] {
        self.pieces().next().unwrap_or_default()
    }

    fn pieces(&self) -> Pieces<'a> {
        self.reading.split(self.bytes, self.separator)
    }

    /// All fields after the name, in order. For MSH, the first one is MSH-2.
    pub fn fields(&self) -> impl Iterator<Item = Hl7Field<'a>> + use<'a> {
        let encoding = self.encoding;
        let reading = self.reading;
        self.pieces().skip(1).map(move |bytes| Hl7Field {
            bytes,
            encoding,
            reading,
        })
    }

    /// Field `number`, empty where the segment ends before it. Not for MSH, whose numbers are shifted by one: see
    /// [`Msh::field`].
    pub fn field(&self, number: usize) -> Hl7Field<'a> {
        Hl7Field {
            bytes: self.pieces().nth(number).unwrap_or_default(),
            encoding: self.encoding,
            reading: self.reading,
        }
    }
}

impl<'a> Hl7Field<'a> {
    /// Returns the field's bytes, neither unescaped nor decoded.
    pub fn raw(&self) -> &'a [u8] {
        self.bytes
    }

    /// Returns true if the field has no value: empty, blank, or the HL7 null.
    pub fn is_blank(&self) -> bool {
        msh::is_blank(self.bytes)
    }

    /// Returns the repetitions of the field. A field that does not repeat yields one item, which may be empty.
    pub fn repetitions(&self) -> impl Iterator<Item = Hl7Field<'a>> + use<'a> {
        let encoding = self.encoding;
        let reading = self.reading;
        reading
            .split(self.bytes, encoding.repetition)
            .map(move |bytes| Hl7Field {
                bytes,
                encoding,
                reading,
            })
    }

    /// Component `number`, from 1, of the first repetition; empty where there is none.
    pub fn component(&self, number: usize) -> &'a [u8] {
        let mut repetitions = self.reading.split(self.bytes, self.encoding.repetition);
        let first = repetitions.next().unwrap_or_default();
        let mut components = self.reading.split(first, self.encoding.component);
        number
            .checked_sub(1)
            .and_then(|index| components.nth(index))
            .unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn segments_fields_and_components_are_found_with_every_segment_end() {
        for end in ["\r", "\n", "\r\n"] {
            let text = format!(
                "MSH|^~\\&|A{end}PID|1||77^^^MR~88^^^XX||DOE^JANE{end}free text{end}OBR|1{end}OBR|2"
            );
            let message = Hl7Message::read(text.as_bytes()).unwrap();
            let names: Vec<_> = message.segments().map(|segment| segment.name()).collect();
            assert_eq!(names, [&b"MSH"[..], b"PID", b"free text", b"OBR", b"OBR"]);
            let identifier = message.first("PID").unwrap().field(3);
            assert_eq!(identifier.repetitions().count(), 2);
            assert_eq!(identifier.component(1), b"77");
            assert_eq!(identifier.component(4), b"MR");
            assert_eq!(identifier.component(9), b"");
            assert_eq!(identifier.component(0), b"");
            assert_eq!(identifier.repetitions().nth(1).unwrap().component(1), b"88");
            assert!(message.first("PID").unwrap().field(30).is_blank());
            assert_eq!(message.segments_named("OBR").count(), 2);
            assert_eq!(message.segment_end(), end.as_bytes());
            assert!(!message.has_final_terminator());
        }
    }

    #[test]
    fn a_header_alone_counts_as_ended_by_a_carriage_return() {
        let message = Hl7Message::read(b"MSH|^~\\&|A").unwrap();
        assert_eq!(message.segment_end(), b"\r");
        assert!(!message.has_final_terminator());
        assert!(
            Hl7Message::read(b"MSH|^~\\&|A\r")
                .unwrap()
                .has_final_terminator()
        );
    }

    proptest! {
        #[test]
        fn no_bytes_make_the_view_panic(tail in "[A-Z0-9|^~\r\n\\\\&\u{0}-\u{ff}]{0,200}") {
            let text = format!("MSH|^~\\&|{tail}");
            let message = Hl7Message::read(text.as_bytes()).unwrap();
            for segment in message.segments() {
                for number in 0..12 {
                    let field = segment.field(number);
                    prop_assert!(field.repetitions().count() >= 1);
                    prop_assert!(field.component(number).len() <= text.len());
                }
            }
        }
    }
}
