//! Reads a list of interfaces, one in each row, as a database or a spreadsheet exports it: with or without a header.

use csv::StringRecord;

use super::csv_file::{SEPARATORS, rows, separator_in};
use super::{FileErrors, Format, INTERFACES_MAX, Lines, decode};
use crate::settings::identifier;

/// Headings of the column of names, without spaces and underscores.
const NAME_HEADINGS: [&str; 6] = [
    "interface",
    "interfaces",
    "interfaceid",
    "interfacename",
    "name",
    "names",
];

/// The rows of a file that have any text.
pub(crate) struct Listed {
    /// The headings as identifiers; empty without a header.
    pub(crate) headings: Vec<String>,
    /// The column of the names: the one with such a heading, or else the first.
    pub(crate) names: usize,
    pub(crate) rows: Vec<ListedRow>,
}

pub(crate) struct ListedRow {
    pub(crate) line: usize,
    cells: StringRecord,
}

impl ListedRow {
    /// A cell without padding and quotation marks; empty beyond the last.
    pub(crate) fn cell(&self, column: usize) -> &str {
        let cell = self.cells.get(column).unwrap_or_default();
        cell.trim().trim_matches(['"', '\''])
    }

    /// The number of cells through the last one with text.
    pub(crate) fn width(&self) -> usize {
        let last = (0..self.cells.len()).rfind(|at| !self.cell(*at).is_empty());
        last.map_or(0, |last| last + 1)
    }
}

/// True for the heading of a column of sequences.
pub(crate) fn is_about_sequences(heading: &str) -> bool {
    ["seq", "checkpoint"].iter().any(|it| heading.contains(it))
}

/// Reads the rows, and reports those without a valid name to `errors`.
pub(crate) fn read(bytes: &[u8], errors: &mut FileErrors) -> Listed {
    let text = decode(bytes, Format::Csv).unwrap_or_else(|text| {
        errors.add(0, "", &text);
        String::new()
    });
    let text = text.replace("\n\u{feff}", "\n");
    let first = text.lines().find(|it| !it.trim().is_empty());
    let first = first.unwrap_or_default();
    // No name has a separator in it.
    let found = first.bytes().find(|it| SEPARATORS.contains(it));
    let (named, lines) = (separator_in(first), Lines::of(&text));
    let all = rows(&text, named.or(found).unwrap_or(b','));
    let all = all.skip(usize::from(named.is_some()));
    let all = all.map(|(offset, cells)| ListedRow {
        line: lines.at(offset),
        cells,
    });
    let mut rows: Vec<_> = all.take(INTERFACES_MAX + 2).collect();

    let heading = |row: &ListedRow, at| identifier(row.cell(at));
    let headings = |row: &ListedRow| Vec::from_iter((0..row.width()).map(|at| heading(row, at)));
    let mut headings = rows.first().map(headings).unwrap_or_default();
    let names = headings
        .iter()
        .position(|it| NAME_HEADINGS.contains(&it.replace('_', "").as_str()));
    let has_number = headings
        .iter()
        .any(|it| it.starts_with(|c: char| c.is_ascii_digit()));
    if !has_number && (names.is_some() || headings.iter().skip(1).any(|it| is_about_sequences(it)))
    {
        rows.remove(0);
    } else {
        headings.clear();
    }
    let names = names.filter(|_| !headings.is_empty()).unwrap_or(0);
    if rows.len() > INTERFACES_MAX {
        errors.add(
            0,
            "",
            &format!("the file has more than {INTERFACES_MAX} interfaces; split it"),
        );
    } else if rows.is_empty() && errors.is_empty() {
        errors.add(0, "", "the file names no interface");
    }
    rows.retain(|row| {
        let valid = ordo_core::validate_interface_name(row.cell(names));
        let report = |error: &_| {
            errors.add(
                row.line,
                "",
                &format!("{error}; if the row is a title or a note, remove it"),
            )
        };
        valid.inspect_err(report).is_ok()
    });
    Listed {
        headings,
        names,
        rows,
    }
}
