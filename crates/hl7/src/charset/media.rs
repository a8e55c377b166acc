//! Keeps the characters of messages that travel over HTTP, where the `charset` parameter of a media type names their set.

use std::borrow::Cow;
use std::collections::BTreeSet;

use encoding_rs::{Encoding, ISO_2022_JP, UTF_8, WINDOWS_1252, WINDOWS_1254};

use super::{Charset, ESCAPE, ReadingMode};
use crate::msh::{Msh, from_header, is_hl7, is_segment_end};

/// Reasons why a stage's result cannot be made to agree with its MSH-18. None contains message content.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum TextError {
    /// The set of MSH-18, or of the listener, lacks a character.
    #[error("its body has a character that {0} lacks; change MSH-18 in the response")]
    Unwritable(&'static str),
    /// The result is not valid in the set of MSH-18 or of the listener, and its own set is unknown or ambiguous.
    #[error(
        "its body may not be in {0}, the message's character set; name the body's charset in Content-Type"
    )]
    Unlabeled(&'static str),
    /// The result has new text beyond ASCII, and nothing says how the receiver would read it.
    #[error(
        "its body adds text that is not ASCII, but no character set is known for that; name one in MSH-18 or, if \
         that is empty, in listen.charset"
    )]
    NoCharset,
}

/// Converts a stage's result to the character set that its MSH-18 names, or else to `default`. `label` is the set that
/// the result's media type names. A result that is not HL7 is never converted.
///
/// If no set is known, the characters that came with the `request` keep their bytes, and only ASCII can be added.
///
/// # Errors
/// If the receiver might read other characters than the stage has written.
pub fn recode<'a>(
    request: &[u8],
    default: Option<Charset>,
    label: Option<MediaCharset>,
    result: &'a [u8],
) -> Result<Cow<'a, [u8]>, TextError> {
    let text = label.and_then(|label| label.decode(result));
    let readable = match &text {
        // The result may be in UTF-16, or have a byte order mark that was read as three letters.
        Some(text) if !is_hl7(result) => text
            .trim_start_matches(['\u{feff}', 'ï', '»', '¿'])
            .as_bytes(),
        _ => result,
    };
    if result == request || !is_hl7(readable) {
        return Ok(result.into());
    }
    let posted = MediaCharset::of_message(request, default);
    let known = MediaCharset::declared(declared_in(readable, default), [request, result]);
    let target = known.unwrap_or(posted);

    // Servers often name no set, or a single-byte one by default, whatever they send. Text in another set is hardly
    // ever valid UTF-8, unless the same bytes were in the request.
    let seems_utf_8 = has_utf_8(result)
        && label.is_none_or(|label| label.0.is_single_byte())
        && (target.0 == UTF_8
            || !is_hl7(request)
            || !has_utf_8(request)
            || !posted.adds_only_ascii(request, result));
    // That does not hold for a few double-byte characters, if they are the only ones.
    let is_double_byte = !target.0.is_single_byte() && target.0 != UTF_8;
    if seems_utf_8 && is_double_byte && request.is_ascii() && target.decode(result).is_some() {
        return Err(TextError::Unlabeled(target.label()));
    }
    let source = if seems_utf_8 {
        Some(MediaCharset(UTF_8))
    } else {
        label
    };
    let converted = match source.and_then(|source| source.decode(result)) {
        Some(text) if source != Some(target) => target
            .encode(text.trim_start_matches('\u{feff}'))
            .map(Cow::Owned),
        _ => Some(result.into()),
    };

    let keeps_set = is_hl7(request)
        && known == MediaCharset::declared(declared_in(request, default), [request, result]);
    let fits = |bytes: &[u8]| {
        bytes.is_ascii()
            || known.is_some() && target.decode(bytes).is_some()
            || keeps_set && posted.adds_only_ascii(request, bytes)
    };
    match (converted, known) {
        (Some(bytes), _) if fits(&bytes) => Ok(bytes),
        (_, None) => Err(TextError::NoCharset),
        (None, Some(known)) => Err(TextError::Unwritable(known.label())),
        (Some(_), Some(known)) => Err(TextError::Unlabeled(known.label())),
    }
}

/// Returns the set that the first MSH-18 of a message or batch names, or else `default`, or else ASCII.
fn declared_in(payload: &[u8], default: Option<Charset>) -> Charset {
    let lines = from_header(payload).split(|byte| is_segment_end(*byte));
    let mut headers = lines
        .filter(|line| !line.is_empty())
        .take_while(|line| is_hl7(line));
    let msh = headers.find_map(|line| Msh::scan_in(line, default).ok());
    msh.map_or(Charset::ASCII, |msh| msh.charset())
}

/// Returns true for valid UTF-8 that is more than ASCII.
fn has_utf_8(text: &[u8]) -> bool {
    !text.is_ascii() && str::from_utf8(text).is_ok()
}

/// A character set that a media type can name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MediaCharset(&'static Encoding);

impl MediaCharset {
    /// Chooses the character set with which a message is labeled: that of MSH-18, or else `default`, if the bytes are
    /// valid in it, and otherwise UTF-8 if they are valid in that. The last resort is ISO 8859-1, in which any bytes
    /// survive being decoded and encoded again.
    #[must_use]
    pub fn of_message(message: &[u8], default: Option<Charset>) -> Self {
        let declared = Self::declared(declared_in(message, default), [message]);
        let mut candidates = declared.into_iter().chain([Self(UTF_8)]);
        let valid = candidates.find(|set| set.decode(message).is_some());
        valid.unwrap_or(Self(WINDOWS_1252))
    }

    /// Converts the character set that MSH-18 names to one that a media type can name; `None` for ASCII. Of the sets
    /// with escape sequences, only the Japanese one can be written, and it counts if one of the `samples` uses it.
    fn declared<const N: usize>(declared: Charset, samples: [&[u8]; N]) -> Option<Self> {
        let japanese = Self(ISO_2022_JP);
        let uses_it = |text: &[u8]| text.contains(&ESCAPE) && japanese.decode(text).is_some();
        if declared.reading == ReadingMode::Iso2022 && samples.into_iter().any(uses_it) {
            Some(japanese)
        } else {
            declared.encoding.map(Self)
        }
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

    fn decode(self, text: &[u8]) -> Option<Cow<'_, str>> {
        self.0
            .decode_without_bom_handling_and_without_replacement(text)
    }

    /// Returns `None` if the set lacks one of the characters.
    fn encode(self, text: &str) -> Option<Vec<u8>> {
        if self.0 == WINDOWS_1252
            && let Ok(latin_1) = text.chars().map(u8::try_from).collect()
        {
            return Some(latin_1);
        }
        let (bytes, _, is_unmappable) = self.0.encode(text);
        (!is_unmappable).then(|| bytes.into_owned())
    }

    /// Returns true if each character of `changed` is ASCII or occurs in `original`, with both read in this set.
    fn adds_only_ascii(self, original: &[u8], changed: &[u8]) -> bool {
        let beyond_ascii = |text| -> Option<BTreeSet<char>> {
            Some(
                self.decode(text)?
                    .chars()
                    .filter(|it| !it.is_ascii())
                    .collect(),
            )
        };
        let sets = beyond_ascii(original).zip(beyond_ascii(changed));
        sets.is_some_and(|(original, changed)| changed.is_subset(&original))
    }
}

#[cfg(test)]
mod tests {
    use super::TextError::{NoCharset, Unlabeled, Unwritable};
    use super::*;

    const UTF_8_NAME: &str = "UNICODE UTF-8";
    const LATIN: &[u8] = b"M\xfcller";
    const UTF: &[u8] = "Müller".as_bytes();
    const KANJI: &[u8] = b"\x1b$B;3ED\x1b(B";

    fn message((msh_18, text): (&str, &[u8])) -> Vec<u8> {
        let header = format!("MSH|^~\\&|A|B|C|D|||ORM^O01|1|P|2.5||||||{msh_18}\rPID|");
        [header.as_bytes(), text].concat()
    }

    fn named(label: &str) -> Option<MediaCharset> {
        MediaCharset::of_media_type(&format!("text/plain; Charset=\"{label}\""))
    }

    /// Recodes a result to which the stage has also added an ASCII segment, and returns the text in PID.
    fn recoded(
        request: (&str, &[u8]),
        label: &str,
        result: (&str, &[u8]),
    ) -> Result<Vec<u8>, TextError> {
        let body = [&message(result)[..], b"\rZ"].concat();
        let bytes = recode(&message(request), None, named(label), &body)?;
        Ok(bytes[message((result.0, b"")).len()..bytes.len() - 2].to_vec())
    }

    #[test]
    fn a_message_is_labeled_with_a_set_in_which_its_bytes_are_valid() {
        for (declared, text, label) in [
            ("8859/1", LATIN, "ISO-8859-1"),
            ("8859/2", b"Wa\xb3\xeasa", "ISO-8859-2"),
            (UTF_8_NAME, UTF, "UTF-8"),
            (UTF_8_NAME, LATIN, "ISO-8859-1"),
            ("ASCII", UTF, "UTF-8"),
            ("ASCII", LATIN, "ISO-8859-1"),
            ("ISO IR87", KANJI, "ISO-2022-JP"),
        ] {
            let message = message((declared, text));
            let batch = [&b"FHS|^~\\&\r\nBHS|^~\\&\r\n"[..], &message].concat();
            for payload in [message, batch] {
                assert_eq!(MediaCharset::of_message(&payload, None).label(), label);
            }
        }
    }

    #[test]
    fn a_result_agrees_with_its_msh_18() {
        for (set, sent, label, returned, expected) in [
            (
                "8859/1",
                LATIN,
                "utf-8",
                "ü\u{80}".as_bytes(),
                Ok(&b"\xfc\x80"[..]),
            ),
            (
                "8859/1",
                LATIN,
                "utf-8",
                "ł".as_bytes(),
                Err(Unwritable("ISO-8859-1")),
            ),
            ("8859/1", LATIN, "utf-8", LATIN, Ok(LATIN)),
            ("8859/1", LATIN, "", LATIN, Ok(LATIN)),
            ("8859/1", LATIN, "", UTF, Ok(LATIN)),
            ("8859/1", b"", "latin1", UTF, Ok(LATIN)),
            // The sender's own bytes stay, although they are probably not what its MSH-18 says.
            ("8859/1", UTF, "", UTF, Ok(UTF)),
            ("8859/1", UTF, "", "MÃ¼ller".as_bytes(), Ok(UTF)),
            (UTF_8_NAME, LATIN, "", LATIN, Ok(LATIN)),
            (UTF_8_NAME, UTF, "latin1", LATIN, Ok(UTF)),
            (UTF_8_NAME, UTF, "latin1", UTF, Ok(UTF)),
            (UTF_8_NAME, UTF, "", LATIN, Err(Unlabeled("UTF-8"))),
            (
                "ISO IR87",
                KANJI,
                "utf-8",
                "山".as_bytes(),
                Ok(b"\x1b$B;3\x1b(B"),
            ),
            ("ISO IR87", b"", "iso-2022-jp", KANJI, Ok(KANJI)),
            ("ISO IR87", b"", "utf-8", "山".as_bytes(), Err(NoCharset)),
            // This character of GBK is also valid UTF-8.
            ("GBK", b"", "", b"\xcd\xa8", Err(Unlabeled("GBK"))),
            ("GBK", b"", "gbk", b"\xcd\xa8", Ok(b"\xcd\xa8")),
        ] {
            let result = recoded((set, sent), label, (set, returned));
            assert_eq!(
                result,
                expected.map(Vec::from),
                "{set}, {label}, {returned:?}"
            );
        }
    }

    #[test]
    fn without_a_set_characters_keep_their_bytes_and_only_ascii_is_added() {
        for set in ["", "ASCII", "nonsense"] {
            for sent in [LATIN, UTF] {
                for (label, returned) in [("utf-8", UTF), ("", UTF), ("latin1", LATIN), ("", sent)]
                {
                    assert_eq!(recoded((set, sent), label, (set, returned)).unwrap(), sent);
                }
            }
            for sent in [LATIN, UTF, b""] {
                for (label, added) in [
                    ("utf-8", "µ".as_bytes()),
                    ("", "李".as_bytes()),
                    ("", b"\xb5"),
                ] {
                    assert_eq!(recoded((set, sent), label, (set, added)), Err(NoCharset));
                }
            }
        }
    }

    #[test]
    fn a_stage_may_change_msh_18_but_not_drop_it_from_text_that_needs_it() {
        assert_eq!(
            recoded(("8859/1", LATIN), "latin1", (UTF_8_NAME, LATIN)).unwrap(),
            UTF
        );
        assert_eq!(recoded(("", UTF), "utf-8", ("8859/1", UTF)).unwrap(), LATIN);
        assert_eq!(
            recoded(("8859/1", LATIN), "utf-8", ("", UTF)),
            Err(NoCharset)
        );
        assert_eq!(
            recoded(("8859/1", LATIN), "utf-8", ("", b"M")).unwrap(),
            b"M"
        );
    }

    #[test]
    fn the_result_decides_whether_it_is_converted() {
        let latin = message(("8859/1", LATIN));
        for other in [r#"["ü"]"#, r#"["李"]"#, "MSH-10: ü"] {
            assert_eq!(
                recode(&latin, None, named("utf-8"), other.as_bytes()).unwrap(),
                other.as_bytes()
            );
        }
        let json = r#"["Müller"]"#.as_bytes();
        let text = format!(
            "\u{feff}{}",
            String::from_utf8(message(("8859/1", UTF))).unwrap()
        );
        let utf_16: Vec<_> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for (label, result) in [
            ("utf-8", text.as_bytes()),
            ("", text.as_bytes()),
            ("utf-16le", &utf_16),
        ] {
            assert_eq!(
                recode(json, None, named(label), result).unwrap(),
                latin,
                "{label}"
            );
        }
        assert_eq!(
            recode(json, None, None, &message(("", UTF))),
            Err(NoCharset)
        );
    }
}
