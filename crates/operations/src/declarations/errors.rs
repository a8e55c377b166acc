//! Collects and formats the errors in an input file.

use std::collections::BTreeSet;
use std::fmt;

use ordo_format::escape::one_line;

/// Maximum number of errors to collect before parsing stops.
const COLLECTED_MAX: usize = 1_000;
/// Maximum number of errors to print.
const SHOWN_MAX: usize = 50;
/// Maximum lengths of an error's location and message, in characters. Both may quote the file.
const PLACE_CHARS_MAX: usize = 100;
const TEXT_CHARS_MAX: usize = 500;

/// The errors in a file as `(line, message)`, ordered by line. Duplicates are merged, so an error in a template that is
/// used many times is reported once.
#[derive(Debug, Default)]
pub struct FileErrors(BTreeSet<(usize, String)>);

impl FileErrors {
    /// Adds an error. `line` is 0 for the whole file; `place` names a column or a key, or is empty.
    pub(crate) fn add(&mut self, line: usize, place: &str, text: &str) {
        let place = cut(place, PLACE_CHARS_MAX);
        let text = cut(text, TEXT_CHARS_MAX);
        let sentence = match (line, place.as_str()) {
            (0, _) => text,
            (_, "") => format!("line {line}: {text}"),
            _ => format!("line {line}, {place}: {text}"),
        };
        if !self.is_full() {
            self.0.insert((line, sentence));
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.0.len() >= COLLECTED_MAX
    }
}

impl fmt::Display for FileErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count = self.0.len();
        let at_least = if self.is_full() { "at least " } else { "" };
        if count > 1 {
            write!(f, "{at_least}{count} errors")?;
        }
        let indent = if count > 1 { "\n  " } else { "" };
        for (_, sentence) in self.0.iter().take(SHOWN_MAX) {
            write!(f, "{indent}{sentence}")?;
        }
        if count > SHOWN_MAX {
            write!(f, "{indent}and {at_least}{} more", count - SHOWN_MAX)?;
        }
        Ok(())
    }
}

impl std::error::Error for FileErrors {}

fn cut(text: &str, chars_max: usize) -> String {
    match text.char_indices().nth(chars_max) {
        Some((end, _)) => format!("{}…", one_line(&text[..end])),
        None => one_line(text).into_owned(),
    }
}
