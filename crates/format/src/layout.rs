//! Aligned text: tables of rows, and lists of named properties.

use comfy_table::{CellAlignment, ColumnConstraint, ContentArrangement, Table, Width, presets};

use crate::escape;

/// The number of spaces between two columns.
const COLUMN_GAP: u16 = 2;

/// An object that prints as a row of a table.
pub trait Row {
    /// The column headings. A heading that begins with `>` marks a right-aligned column.
    const HEADINGS: &'static [&'static str];
    /// Returns the cells of the row, one per heading.
    fn cells(&self) -> Vec<String>;
}

/// An object that prints as a list of named properties.
pub trait Card {
    /// Returns the (name, value) pairs in the order of printing. Pairs with an empty value are not printed.
    fn properties(&self) -> Vec<(&'static str, String)>;
    /// Returns optional text to print below the properties.
    fn below(&self) -> Option<String> {
        None
    }
}

/// Formats rows as a table with headings and without borders.
pub fn table<T: Row>(rows: &[T]) -> String {
    grid(T::HEADINGS, rows.iter().map(Row::cells))
}

/// Formats a table whose headings are known only at run time. A heading that begins with `>` marks a right-aligned
/// column.
pub fn grid(headings: &[impl AsRef<str>], rows: impl Iterator<Item = Vec<String>>) -> String {
    TableInParts::default().format(headings, rows)
}

/// A table that is printed in parts, so that its rows need not be in memory together. A column is as wide as its widest
/// cell so far.
#[derive(Debug, Default)]
pub struct TableInParts {
    /// The widths of the columns without their padding. Empty before the first part.
    widths: Vec<u16>,
}

impl TableInParts {
    /// Formats the next rows. Only the first part has headings.
    pub fn next_part<T: Row>(&mut self, rows: &[T]) -> String {
        self.format(T::HEADINGS, rows.iter().map(Row::cells))
    }

    fn format(
        &mut self,
        headings: &[impl AsRef<str>],
        rows: impl Iterator<Item = Vec<String>>,
    ) -> String {
        let headings = headings.iter().map(AsRef::as_ref);
        let mut table = Table::new();
        table
            .load_style(presets::NOTHING)
            .set_content_arrangement(ContentArrangement::Disabled);
        if self.widths.is_empty() {
            let titles = headings
                .clone()
                .map(|heading| heading.trim_start_matches('>'));
            table.set_header(titles.map(|title| escape::one_line(title).to_uppercase()));
        }
        for row in rows {
            table.add_row(row.iter().map(|cell| escape::one_line(cell)));
        }
        self.widths.resize(headings.len(), 0);
        let needed = table.column_max_content_widths();
        let columns = table.column_iter_mut().zip(headings);
        for (((column, heading), width), needed) in columns.zip(&mut self.widths).zip(needed) {
            column.set_padding((0, COLUMN_GAP));
            if heading.starts_with('>') {
                column.set_cell_alignment(CellAlignment::Right);
            }
            if *width > needed {
                let padded = Width::Fixed(width.saturating_add(COLUMN_GAP));
                column.set_constraint(ColumnConstraint::Absolute(padded));
            }
            *width = needed.max(*width);
        }
        trimmed(&table.to_string())
    }
}

/// Formats (name, value) pairs in two aligned columns, omitting pairs with an empty value.
pub fn properties(properties: &[(&str, String)]) -> String {
    let shown = || properties.iter().filter(|(_, value)| !value.is_empty());
    let width = shown()
        .map(|(name, _)| name.chars().count())
        .max()
        .unwrap_or(0);
    let indent = format!("\n{:width$}  ", "");
    let lines =
        shown().map(|(name, value)| format!("{name:width$}  {}", value.replace('\n', &indent)));
    lines.collect::<Vec<_>>().join("\n")
}

fn trimmed(text: &str) -> String {
    text.lines()
        .map(str::trim_end)
        .collect::<Vec<_>>()
        .join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    struct NamedCount(&'static str, u64);

    impl Row for NamedCount {
        const HEADINGS: &'static [&'static str] = &["name", ">last"];
        fn cells(&self) -> Vec<String> {
            vec![self.0.to_owned(), self.1.to_string()]
        }
    }

    #[test]
    fn tables_are_aligned_and_have_no_trailing_space() {
        let text = table(&[NamedCount("a", 5), NamedCount("longer", 12_345)]);
        assert_eq!(text, "NAME     LAST\na           5\nlonger  12345");
    }

    #[test]
    fn a_later_part_keeps_the_columns_and_has_no_headings() {
        let mut table = TableInParts::default();
        let first = table.next_part(&[NamedCount("longer", 12_345)]);
        assert_eq!(first, "NAME     LAST\nlonger  12345");
        assert_eq!(table.next_part(&[NamedCount("a", 5)]), "a           5");
    }

    #[test]
    fn properties_leave_out_what_is_empty_and_indent_further_lines() {
        let text = properties(&[
            ("name", "a".to_owned()),
            ("reason", String::new()),
            ("stages", "x\ny".to_owned()),
        ]);
        assert_eq!(text, "name    a\nstages  x\n        y");
    }
}
