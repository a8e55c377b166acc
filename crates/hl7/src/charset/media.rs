//! The `charset` parameter of a media type, for messages that travel over HTTP.

use encoding_rs::{Encoding, ISO_2022_JP, UTF_8, WINDOWS_1252, WINDOWS_1254};

use super::{Charset, ESCAPE, ReadingMode};

/// A character set that a media type can name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MediaCharset(&'static Encoding);

impl MediaCharset {
    /// Chooses the character set with which a message is labeled: the `declared` set if the bytes are valid in it, and
    /// otherwise UTF-8 if they are valid in that. The last resort is ISO 8859-1, in which any bytes survive being
    /// decoded and encoded again.
    #[must_use]
    pub fn of_message(declared: Charset, message: &[u8]) -> Self {
        let is_valid = |encoding: &&'static Encoding| {
            encoding
                .decode_without_bom_handling_and_without_replacement(message)
                .is_some()
        };
        let escaped = (declared.reading == ReadingMode::Iso2022 && message.contains(&ESCAPE))
            .then_some(ISO_2022_JP);
        let mut candidates = escaped.into_iter().chain(declared.encoding).chain([UTF_8]);
        Self(candidates.find(is_valid).unwrap_or(WINDOWS_1252))
    }

    /// Converts the character set that MSH-18 names to one that a media type can name; `None` if that set is ASCII or
    /// needs escape sequences.
    #[must_use]
    pub fn declared(declared: Charset) -> Option<Self> {
        declared.encoding.map(Self)
    }

    /// Reads the `charset` parameter from a media type such as `text/plain; charset=UTF-8`.
    #[must_use]
    pub fn of_media_type(media_type: &str) -> Option<Self> {
        let mut parameters = media_type
            .split(';')
            .filter_map(|parameter| parameter.split_once('='));
        let (_, label) =
            parameters.find(|(name, _)| name.trim().eq_ignore_ascii_case("charset"))?;
        Encoding::for_label_no_replacement(label.trim().trim_matches('"').as_bytes()).map(Self)
    }

    /// Returns the name to use as the `charset` parameter.
    #[must_use]
    pub fn label(self) -> &'static str {
        // `encoding_rs` substitutes Windows supersets for ISO-8859-1 and ISO-8859-9. The ISO names are used, because
        // outside browsers the Windows sets leave some bytes undefined.
        match self.0 {
            encoding if encoding == WINDOWS_1252 => "ISO-8859-1",
            encoding if encoding == WINDOWS_1254 => "ISO-8859-9",
            encoding => encoding.name(),
        }
    }

    /// Converts text in this set to `target`; `None` if `target` lacks one of the characters. Text that evidently is
    /// not in this set is returned unchanged, because servers often declare a wrong default charset.
    #[must_use]
    pub fn convert(self, text: &[u8], target: Self) -> Option<Vec<u8>> {
        let is_in_target = self == target
            || (target.0 == UTF_8 && str::from_utf8(text).is_ok() && !text.contains(&0));
        let decoded = self
            .0
            .decode_without_bom_handling_and_without_replacement(text);
        let decoded = match decoded {
            Some(decoded) if !is_in_target => decoded,
            _ => return Some(text.to_vec()),
        };
        if target.0 == WINDOWS_1252
            && let Ok(latin_1) = decoded.chars().map(u8::try_from).collect()
        {
            return Some(latin_1);
        }
        let (bytes, _, is_unmappable) = target.0.encode(&decoded);
        (!is_unmappable).then(|| bytes.into_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_labeled_with_a_set_in_which_its_bytes_are_valid() {
        for (declared, text, label) in [
            ("8859/1", &b"M\xfcller"[..], "ISO-8859-1"),
            ("8859/2", b"Wa\xb3\xeasa", "ISO-8859-2"),
            ("UNICODE UTF-8", "Müller".as_bytes(), "UTF-8"),
            ("UNICODE UTF-8", b"M\xfcller", "ISO-8859-1"),
            ("ASCII", "Müller".as_bytes(), "UTF-8"),
            ("ASCII", b"M\xfcller", "ISO-8859-1"),
            ("ISO IR87", b"\x1b$B;3ED\x1b(B", "ISO-2022-JP"),
        ] {
            let declared = Charset::named(declared.as_bytes()).unwrap();
            assert_eq!(MediaCharset::of_message(declared, text).label(), label);
        }
    }

    #[test]
    fn text_is_converted_without_losing_a_character() {
        let named = |label| {
            MediaCharset::of_media_type(&format!("text/plain; Charset=\"{label}\"")).unwrap()
        };
        for (from, text, to, expected) in [
            (
                "utf-8",
                "Müller\u{80}".as_bytes(),
                "latin1",
                Some(&b"M\xfcller\x80"[..]),
            ),
            ("utf-8", "Wałęsa".as_bytes(), "latin1", None),
            ("utf-8", b"M\xfcller", "latin1", Some(b"M\xfcller")),
            ("latin1", b"M\xfcller", "utf-8", Some("Müller".as_bytes())),
            (
                "latin1",
                "Müller".as_bytes(),
                "utf-8",
                Some("Müller".as_bytes()),
            ),
        ] {
            assert_eq!(
                named(from).convert(text, named(to)).as_deref(),
                expected,
                "{from} to {to}"
            );
        }
    }
}
