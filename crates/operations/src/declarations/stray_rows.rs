//! Detects spreadsheet rows that would be valid interface declarations, but are more likely titles, totals or notes.
//!
//! `Radiology,,,` may be a section title or an interface with default settings. The only clues are the row's position
//! and the style of the other names. Such a row is an error if the layout indicates a title. Otherwise it is accepted
//! with a note, because valid files contain such names too.

/// Words that label a totals row, in lowercase and without punctuation.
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

/// Words that label other aggregate rows, but could also be interface names.
const AGGREGATES: [&str; 7] = ["count", "average", "avg", "mean", "median", "min", "max"];

/// The features of a CSV row that indicate whether it is an interface or a title.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RowFeatures {
    pub(super) style: NameStyle,
    pub(super) has_settings: bool,
    /// True if an empty row lies somewhere above this row, and no row between the two has a name in the same style as
    /// the file's first name.
    pub(super) is_apart: bool,
    /// True if the next row is a header.
    pub(super) is_above_header: bool,
    /// True if the row directly follows an empty row, or the sheet has a title above its first header.
    pub(super) may_be_title: bool,
}

/// The spelling style of a name, which helps to distinguish interface names from titles.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum NameStyle {
    /// A name that contains a slash, like `lab/north`, and is therefore taken for an interface name.
    Path,
    /// A name that is one capitalized word, like `Radiology`.
    Capitalized,
    /// A name that contains no letters, like `2026-01-05` or `---`.
    NoLetters,
    /// A name with only uppercase letters, like `RAD`.
    Upper,
    /// A name with only lowercase letters, like `rad`.
    Lower,
    /// A name in any other style, like `rad-2`.
    #[default]
    Mixed,
}

impl NameStyle {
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

/// The name styles of those rows in a file that are certainly interfaces.
pub(super) struct UsualNameStyles(Vec<NameStyle>);

impl UsualNameStyles {
    pub(super) fn of(rows: impl Iterator<Item = RowFeatures> + Clone) -> Self {
        let mut looks = Vec::new();
        for row in rows.clone() {
            let is_certain = row.style == NameStyle::Path || row.has_settings && !row.is_apart;
            if is_certain && !looks.contains(&row.style) {
                looks.push(row.style);
            }
        }
        if looks.is_empty() {
            looks.extend(rows.take(1).map(|row| row.style));
        }
        Self(looks)
    }

    pub(super) fn has(&self, look: NameStyle) -> bool {
        self.0.contains(&look)
    }

    /// Returns true if the row is more likely a title or a note than an interface.
    pub(super) fn is_suspicious(&self, row: RowFeatures) -> bool {
        let is_bare = !row.has_settings;
        match row.style {
            NameStyle::Path => false,
            look if self.has(look) => is_bare && row.is_above_header && row.may_be_title,
            NameStyle::Capitalized | NameStyle::NoLetters => is_bare || row.is_apart,
            _ => is_bare && (row.is_apart || row.is_above_header),
        }
    }

    /// Returns true if the row is so unlikely to be an interface that it is an error. `is_sorted` says that the file's
    /// names are sorted. An exported file is sorted and has no empty rows, so it is not refused.
    pub(super) fn refuses(&self, row: RowFeatures, is_sorted: bool) -> bool {
        let is_among_paths = self.0 == [NameStyle::Path] && !is_sorted;
        self.is_suspicious(row)
            && !row.has_settings
            && (row.is_apart || row.is_above_header || is_among_paths)
    }
}

/// Returns true if the name labels a totals row, such as `Total`, `sub-total` or `subtotal_lab`.
pub(super) fn is_sum(name: &str) -> bool {
    let word = name.chars().filter(char::is_ascii_alphanumeric);
    let word = word.collect::<String>().to_ascii_lowercase();
    !name.contains('/') && (word.contains("subtotal") || SUMS.contains(&word.as_str()))
}

/// Returns true if the name might label an aggregate row, such as `Average` or `lab/total`.
pub(super) fn may_be_sum(name: &str) -> bool {
    let last = name.rsplit('/').next().unwrap_or(name);
    is_sum(last)
        || AGGREGATES
            .iter()
            .any(|aggregate| aggregate.eq_ignore_ascii_case(last))
}
