//! Finds the rows of a sheet that would be valid interfaces, but are more likely titles, sums or notes.
//!
//! `Radiology,,,` may be a section's title or an interface with default settings. Nothing but its position and the
//! look of the other names tells them apart. Such a row is an error where the layout shows a title, and is otherwise
//! read with a note, because valid files have such names too.

/// Words for a row of sums, without separators.
const SUMS: [&str; 12] = [
    "sum",
    "total",
    "totals",
    "grandtotal",
    "summe",
    "gesamt",
    "gesamtsumme",
    "gesamtergebnis",
    "zwischensumme",
    "totaal",
    "totale",
    "soustotal",
];

/// Words for other calculated rows, which may also be names of interfaces.
const AGGREGATES: [&str; 7] = ["count", "average", "avg", "mean", "median", "min", "max"];

/// A row that names an interface.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Row {
    pub(super) look: Look,
    pub(super) has_settings: bool,
    /// An empty row is above it, and since then no name that is written like the first one of the file.
    pub(super) is_apart: bool,
    /// The next row is a header.
    pub(super) is_above_header: bool,
    /// It is directly under an empty row, or the sheet's first header has a title.
    pub(super) may_be_title: bool,
}

/// How a name is written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Look {
    /// `lab/north`, which only an interface is called.
    Path,
    /// `Radiology`.
    Capitalized,
    /// `2026-01-05` or `---`.
    NoLetters,
    /// `RAD`.
    Upper,
    /// `rad`.
    Lower,
    /// `rad-2`.
    #[default]
    Mixed,
}

impl Look {
    pub(super) fn of(name: &str) -> Self {
        let is_lower = |bytes: &[u8]| bytes.iter().all(u8::is_ascii_lowercase);
        match name.trim_end_matches('.').as_bytes() {
            all if !all.iter().any(u8::is_ascii_alphabetic) => Self::NoLetters,
            all if all.contains(&b'/') => Self::Path,
            all if is_lower(all) => Self::Lower,
            all if all.iter().all(u8::is_ascii_uppercase) => Self::Upper,
            [first, rest @ ..] if first.is_ascii_uppercase() && is_lower(rest) => Self::Capitalized,
            _ => Self::Mixed,
        }
    }
}

/// The looks of the names that are certainly interfaces.
pub(super) struct Usual(Vec<Look>);

impl Usual {
    pub(super) fn of(rows: impl Iterator<Item = Row> + Clone) -> Self {
        let mut looks = Vec::new();
        for row in rows.clone() {
            let is_certain = row.look == Look::Path || row.has_settings && !row.is_apart;
            if is_certain && !looks.contains(&row.look) {
                looks.push(row.look);
            }
        }
        if looks.is_empty() {
            looks.extend(rows.take(1).map(|row| row.look));
        }
        Self(looks)
    }

    pub(super) fn has(&self, look: Look) -> bool {
        self.0.contains(&look)
    }

    /// True if a row is more likely a title or a note.
    pub(super) fn doubts(&self, row: Row) -> bool {
        let is_bare = !row.has_settings;
        match row.look {
            Look::Path => false,
            look if self.has(look) => is_bare && row.is_above_header && row.may_be_title,
            Look::Capitalized | Look::NoLetters => is_bare || row.is_apart,
            _ => is_bare && (row.is_apart || row.is_above_header),
        }
    }

    /// True if a row is too unlikely an interface to be read. An export `is_sorted`, and has no empty rows.
    pub(super) fn refuses(&self, row: Row, is_sorted: bool) -> bool {
        let is_among_paths = self.0 == [Look::Path] && !is_sorted;
        self.doubts(row)
            && !row.has_settings
            && (row.is_apart || row.is_above_header || is_among_paths)
    }
}

/// True for a name such as `Total`, `sub-total` or `subtotal_lab`.
pub(super) fn is_sum(name: &str) -> bool {
    let word = name.chars().filter(char::is_ascii_alphanumeric);
    let word = word.collect::<String>().to_ascii_lowercase();
    !name.contains('/') && (word.contains("subtotal") || SUMS.contains(&word.as_str()))
}

/// True for a name such as `Average` or `lab/total`.
pub(super) fn may_be_sum(name: &str) -> bool {
    let last = name.rsplit('/').next().unwrap_or(name);
    is_sum(last)
        || AGGREGATES
            .iter()
            .any(|aggregate| aggregate.eq_ignore_ascii_case(last))
}
