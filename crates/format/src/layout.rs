//! Aligned text: tables of rows, and lists of named properties.

use comfy_table::{CellAlignment, ContentArrangement, Table, presets};

use crate::escape;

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
    let headings = headings.iter().map(AsRef::as_ref);
    let mut table = Table::new();
    table
        .load_style(presets::NOTHING)
        .set_content_arrangement(ContentArrangement::Disabled);
    table.set_header(
        headings
            .clone()
            .map(|heading| escape::one_line(heading.trim_start_matches('>')).to_uppercase()),
    );
    for (place, heading) in headings.enumerate() {
        let column = table
            .column_mut(place)
            .expect("the header has just made this column");
        column.set_padding((0, 2));
        if heading.starts_with('>') {
            column.set_cell_alignment(CellAlignment::Right);
        }
    }
    for row in rows {
        table.add_row(row.iter().map(|cell| escape::one_line(cell)));
    }
    trimmed(&table.to_string())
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
    fn properties_leave_out_what_is_empty_and_indent_further_lines() {
        let text = properties(&[
            ("name", "a".to_owned()),
            ("reason", String::new()),
            ("stages", "x\ny".to_owned()),
        ]);
        assert_eq!(text, "name    a\nstages  x\n        y");
    }
}
