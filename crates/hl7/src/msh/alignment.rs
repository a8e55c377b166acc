//! Recognizes a header whose fields are shifted.
//!
//! In an undeclared double-byte character set, half of a character may be read as a field separator. Every later field
//! then moves by one, and the message type is read as MSH-10, so all of that sender's orders would share one control
//! id. An extra or missing separator has the same effect.
//!
//! Four fields have a recognizable form: the time (MSH-7), the message type (MSH-9), the processing id (MSH-11) and the
//! version (MSH-12). A header is shifted if at least two of them are found at the same offset from their proper
//! positions, and more are found at that offset than in their proper positions. A header that merely lacks these fields
//! is not shifted.

use super::{Msh, MshError};
use crate::charset::{Charset, ReadingMode};

/// The largest displacement of MSH fields from their proper positions that is detected, in fields.
const SHIFT_MAX: isize = 32;
/// The highest field number to which a detectable displacement of the fields can move MSH-12.
const FIELDS: usize = 12 + SHIFT_MAX as usize;

impl Msh<'_> {
    /// Checks that the field read as MSH-10 is the sender's control id, as far as the header shows.
    ///
    /// # Errors
    /// If the fields are evidently shifted.
    pub fn check_alignment(&self) -> Result<(), MshError> {
        let forms = FirstComponents::of(self);
        let in_place = forms.found_at(0);
        if in_place > 2 {
            return Ok(());
        }
        // A separator within MSH-10 itself, or a missing MSH-10, shifts only MSH-11 and MSH-12. The header may
        // therefore be shifted even if as many recognizable fields are in place as are displaced.
        let is_shifted = |shift: &isize| {
            let found = forms.found_at(*shift);
            let hits_control_id = *shift == -1 || *shift > 0 && !is_plain(self.field(10));
            found >= 2 && (found > in_place || found == in_place && hits_control_id)
        };
        match (-6..0).chain(1..=SHIFT_MAX).find(is_shifted) {
            None => Ok(()),
            Some(by) if is_plain(self.segment) => Err(MshError::Shifted { by }),
            Some(by) => Err(MshError::ShiftedByCharset { by }),
        }
    }

    /// Finds a character set under which the fields of a shifted MSH segment are in their proper positions, so that a
    /// refusal can name the true control id. The guess is not good enough to accept the message, because several sets
    /// may fit the header and decode the rest differently.
    pub fn aligning_charset(&self) -> Option<Charset> {
        let readings = ReadingMode::MULTIPLE_BYTES
            .into_iter()
            .chain([ReadingMode::Bytes]);
        let mut charsets = readings.map(|reading| Charset {
            reading,
            ..Charset::ASCII
        });
        charsets.find(|&charset| {
            let msh = Self { charset, ..*self };
            FirstComponents::of(&msh).found_at(0) >= 2 && msh.check_alignment().is_ok()
        })
    }
}

/// The first component of each MSH field, indexed by field number.
struct FirstComponents<'a>([&'a [u8]; FIELDS + 1]);

impl<'a> FirstComponents<'a> {
    fn of(msh: &Msh<'a>) -> Self {
        let mut firsts: [&[u8]; FIELDS + 1] = [b""; FIELDS + 1];
        for (first, field) in firsts[2..].iter_mut().zip(msh.fields_from_2()) {
            let mut components = field.split(|byte| *byte == msh.encoding.component);
            *first = components.next().unwrap_or_default().trim_ascii();
        }
        Self(firsts)
    }

    /// Counts how many of MSH-7, MSH-9, MSH-11 and MSH-12 have their expected form when read `shift` positions later.
    fn found_at(&self, shift: isize) -> usize {
        let at = |number: usize| self.0[number.saturating_add_signed(shift)];
        let found = [
            is_time(at(7)),
            is_message_code(at(9)),
            matches!(at(11), b"P" | b"D" | b"T"),
            matches!(at(12), [b'2', b'.', b'0'..=b'9', ..]),
        ];
        found.into_iter().filter(|found| *found).count()
    }
}

fn is_time(value: &[u8]) -> bool {
    let date = value.get(..8).unwrap_or_default();
    matches!(date, [b'1', b'9', ..] | [b'2', b'0', ..]) && date.iter().all(u8::is_ascii_digit)
}

fn is_message_code(value: &[u8]) -> bool {
    value.len() == 3 && value.iter().all(u8::is_ascii_uppercase)
}

/// Returns true for text that reads the same in every character set.
fn is_plain(text: &[u8]) -> bool {
    text.iter().all(|byte| matches!(byte, b' '..=b'~' | b'\t'))
}

#[cfg(test)]
mod tests {

    use super::*;

    fn check(header: &[u8]) -> Result<(), MshError> {
        Msh::scan(header).unwrap().check_alignment()
    }

    #[test]
    fn an_undeclared_double_byte_character_is_noticed_in_every_field_up_to_the_control_id() {
        let characters: [&[u8]; 5] = [
            b"\x83\x7c",
            b"\xa4\x7c",
            b"\x81\x7c",
            b"\x1b$BK|\x1b(B",
            b"\x1b$)C\x0eK|\x0f",
        ];
        let fields = "MSH|^~\\&|HIS|WARD|LIS|LAB|20240101||ORM^O01|V1|P|2.5".split('|');
        for character in characters {
            for (number, times) in [3, 4, 5, 6, 8, 10].into_iter().zip([1, 3, 2, 1, 1, 1]) {
                let mut fields: Vec<Vec<u8>> = fields.clone().map(Vec::from).collect();
                fields[number - 1].extend(character.repeat(times));
                let header = fields.join(&b'|');
                let by = times.cast_signed();
                let expected = Err(MshError::ShiftedByCharset { by });
                assert_eq!(check(&header), expected, "MSH-{number} {character:x?}");
                let charset = Msh::scan(&header).unwrap().aligning_charset();
                let aligned = Msh::scan_in(&header, charset).unwrap();
                assert_eq!(aligned.control_id(), Ok(&fields[9][..]));
            }
        }
    }

    #[test]
    fn a_wrongly_declared_set_that_swallows_a_separator_is_noticed() {
        let header = b"MSH|^~\\&|HIS|CAF\xe9|LIS|LAB|20240101||ORM^O01|V1|P|2.5";
        assert_eq!(check(header), Ok(()));
        let msh = Msh::scan_in(header, Charset::named(b"Shift_JIS")).unwrap();
        let expected = MshError::ShiftedByCharset { by: -1 };
        assert_eq!(msh.check_alignment(), Err(expected));
    }

    #[test]
    fn a_separator_too_many_or_too_few_is_noticed() {
        for (header, by) in [
            ("HIS|WARD|3|LIS|LAB|20240101||ORM^O01|V1|P|2.5", 1),
            ("HIS|WARD|3|LIS|LAB|20240101||ORM^O01|V1", 1),
            ("HIS|WARD|LIS|LAB|20240101|ORM^O01|V1|P|2.5", -1),
            ("HIS|WARD|LIS|LAB|20240101||ORM^O01|P|2.5", -1),
            ("HIS|WARD|20240101||ORM^O01|V1|P|2.5|||AL", -2),
        ] {
            let found = check(format!("MSH|^~\\&|{header}").as_bytes());
            assert_eq!(found, Err(MshError::Shifted { by }), "{header}");
        }
    }

    #[test]
    fn a_sparse_or_unusual_header_with_its_control_id_in_place_passes() {
        for header in [
            "|||||||1",
            "HIS|LAB|LIS|LAB|||ORM|1",
            "HIS|WARD|LIS|LAB|20240101|||V1|P|2.5",
            "HIS|WARD|LIS|LAB|20240101||ORM^O01|P|P|2.5",
            "HIS|WARD|LIS|LAB|20240101|20240101|ORM^O01|ABC|T|2.5",
            "HIS|WARD|LIS|LAB|20240101||ORM^O01|V1|2.5",
            "HIS|WARD|LIS|LAB|20240101||ORM^O01|V1||P|2.5",
            "20240101|P|LIS|LAB|20240101||ORM^O01|V1",
            "HIS|病院|LIS|LAB|20240101||ORM^O01|番号|P|2.5",
        ] {
            let found = check(format!("MSH|^~\\&|{header}").as_bytes());
            assert_eq!(found, Ok(()), "{header}");
        }
    }
}
