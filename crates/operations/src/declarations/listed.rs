//! Reads a list of interfaces, one per row, as exported from a database or spreadsheet, with or without a header.

use csv::StringRecord;

use super::csv_file::{SEPARATORS, rows, separator_in};
use super::{FileErrors, Format, INTERFACES_MAX, LineIndex, check_decoded, decode, sql_output};
use crate::settings::identifier;

/// Headings that identify the column of interface names, with spaces and underscores removed.
const NAME_HEADINGS: [&str; 6] = [
    "interface",
    "interfaces",
    "interfaceid",
    "interfacename",
    "name",
    "names",
];

/// A parsed list of interfaces: the headings and the nonblank rows.
pub(crate) struct InterfaceListFile {
    /// The headings, normalized to identifiers; empty if the file has no header.
    pub(crate) headings: Vec<String>,
    /// The index of the column with the interface names: the column with a matching heading, or else the only plausible
    /// one.
    pub(crate) names: usize,
    pub(crate) rows: Vec<ListedRow>,
}

pub(crate) struct ListedRow {
    pub(crate) line: usize,
    cells: StringRecord,
}

impl ListedRow {
    /// Returns a cell without surrounding whitespace and quotation marks, or an empty string if the row is too short.
    pub(crate) fn cell(&self, column: usize) -> &str {
        let cell = self.cells.get(column).unwrap_or_default();
        cell.trim().trim_matches(['"', '\''])
    }

    /// Returns the number of cells, not counting trailing empty cells.
    pub(crate) fn width(&self) -> usize {
        let last = (0..self.cells.len()).rfind(|at| !self.cell(*at).is_empty());
        last.map_or(0, |last| last + 1)
    }
}

/// Returns true if a heading suggests a column of sequence numbers.
pub(crate) fn is_about_sequences(heading: &str) -> bool {
    ["seq", "checkpoint"]
        .iter()
        .any(|word| heading.contains(word))
}

fn is_about_names(heading: &str) -> bool {
    NAME_HEADINGS.contains(&heading.replace('_', "").as_str())
}

/// Returns the index of the column with the interface names, or `None` unless exactly one column qualifies.
fn column_of_names(headings: &[String]) -> Option<usize> {
    if headings.len() < 2 {
        return Some(0);
    }
    let is_named = headings.iter().any(|heading| is_about_names(heading));
    let mut columns = (0..headings.len()).filter(|at| {
        if is_named {
            is_about_names(&headings[*at])
        } else {
            !is_about_sequences(&headings[*at])
        }
    });
    let first = columns.next()?;
    columns.next().is_none().then_some(first)
}

/// Parses a list of interfaces. Rows without a valid name are dropped and reported to `errors`.
pub(crate) fn read(bytes: &[u8], errors: &mut FileErrors) -> InterfaceListFile {
    let text = decode(bytes, Format::Csv).unwrap_or_else(|text| {
        errors.add(0, "", &text);
        String::new()
    });
    let table = sql_output::read(&text.replace("\n\u{feff}", "\n"), errors);
    let text = table.csv;
    let first = text.lines().find(|line| !line.trim().is_empty());
    let first = first.unwrap_or_default();
    // Interface names cannot contain separators, so the first separator character in the first line must be the
    // delimiter.
    let found = first
        .bytes()
        .find(|byte| !table.has_header && SEPARATORS.contains(byte));
    let named = separator_in(first);
    let lines = LineIndex::of(&text);
    let all = rows(&text, named.or(found).unwrap_or(b','));
    let all = all.skip(usize::from(named.is_some()));
    let all = all.map(|(offset, cells)| ListedRow {
        line: lines.at(offset),
        cells,
    });
    let mut rows: Vec<_> = all.take(INTERFACES_MAX + 2).collect();

    let heading = |row: &ListedRow, at| identifier(row.cell(at));
    let headings = |row: &ListedRow| {
        (0..row.width())
            .map(|at| heading(row, at))
            .collect::<Vec<_>>()
    };
    let mut headings = rows.first().map(headings).unwrap_or_default();
    let has_number = headings
        .iter()
        .any(|heading| heading.starts_with(|c: char| c.is_ascii_digit()));
    let is_header = !has_number
        && (headings.iter().any(|heading| is_about_names(heading))
            || headings
                .iter()
                .skip(1)
                .any(|heading| is_about_sequences(heading)));
    if (table.has_header || is_header) && !rows.is_empty() {
        let header = rows.remove(0);
        if table.has_header {
            // Keep trailing empty headings, because sqlcmd prints no heading for a computed column.
            headings.resize(header.cells.len(), String::new());
        }
    } else {
        headings.clear();
    }
    let names = column_of_names(&headings).unwrap_or_else(|| {
        let text = format!(
            "the columns are {headings:?}; exactly one must be headed `interface` or `name`"
        );
        errors.add(0, "", &text);
        rows.clear();
        0
    });
    if rows.len() > INTERFACES_MAX {
        errors.add(
            0,
            "",
            &format!("the file has more than {INTERFACES_MAX} interfaces; split it"),
        );
    } else if let Some(count) = table
        .count
        .filter(|count| *count != rows.len() && errors.is_empty())
    {
        let text = format!(
            "the file's row count says {count}, but it has {}; export it again, with the heading `interface`",
            rows.len()
        );
        errors.add(0, "", &text);
    } else if rows.is_empty() && errors.is_empty() {
        errors.add(0, "", "the file names no interface");
    }
    rows.retain(|row| {
        let name = row.cell(names);
        let valid = check_decoded(name).and_then(|()| {
            ordo_core::validate_interface_name(name).map_err(|error| error.to_string())
        });
        let report = |error: &_| {
            errors.add(
                row.line,
                "",
                &format!("{error}; if the row is a title or a note, remove it"),
            )
        };
        valid.inspect_err(report).is_ok()
    });
    InterfaceListFile {
        headings,
        names,
        rows,
    }
}
