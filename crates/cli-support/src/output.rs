//! Printing results: aligned tables for people, JSON for programs.

use std::io::{self, IsTerminal, Write};

use anyhow::Result;
use comfy_table::{CellAlignment, ContentArrangement, Table, presets};
use serde::Serialize;

use crate::args::OutputFormat;
use crate::escape;

/// An object that prints as a row of a table.
pub trait Row: Serialize {
    /// Headings of the columns; one that begins with `>` is aligned to the right.
    const HEADINGS: &'static [&'static str];
    /// Cells of the row, one per heading.
    fn cells(&self) -> Vec<String>;
}

/// An object that prints as a list of named properties.
pub trait Card: Serialize {
    /// Names and values in the order of printing; empty values are left out.
    fn properties(&self) -> Vec<(&'static str, String)>;
    /// Text printed below the properties.
    fn below(&self) -> Option<String> {
        None
    }
}

/// Prints results in the chosen format.
#[derive(Clone, Copy, Debug)]
pub struct Output {
    format: OutputFormat,
}

impl Output {
    /// Prints to standard output in that format.
    pub fn new(format: OutputFormat) -> Self {
        Self { format }
    }

    /// Returns true if the output is for programs.
    pub fn is_json(self) -> bool {
        self.format == OutputFormat::Json
    }

    /// Prints several objects of a kind; `nothing` is the sentence for people if there are none.
    pub fn rows<T: Row>(self, rows: &[T], nothing: &str) -> Result<()> {
        if self.is_json() {
            return json(&rows, true);
        }
        if rows.is_empty() {
            line(nothing)
        } else {
            line(&table(rows))
        }
    }

    /// Prints one object.
    pub fn card<T: Card>(self, card: &T) -> Result<()> {
        if self.is_json() {
            return json(card, true);
        }
        line(&properties(&card.properties()))?;
        card.below()
            .map_or(Ok(()), |below| line(&format!("\n{below}")))
    }

    /// Reports an action: with a sentence for people, or an object for programs.
    pub fn done<T: Serialize>(self, sentence: &str, object: &T) -> Result<()> {
        if self.is_json() {
            json(object, true)
        } else {
            line(sentence)
        }
    }

    /// Reports a side effect: with the result for people, on standard error for programs.
    pub fn remark(self, sentence: &str) -> Result<()> {
        if self.is_json() {
            note(sentence);
            return Ok(());
        }
        line(&escape::one_line(sentence))
    }

    /// Prints one of many objects, on a line of its own.
    pub fn json_line<T: Serialize>(self, object: &T) -> Result<()> {
        json(object, false)
    }
}

/// Formats rows under headings, without lines around them.
pub fn table<T: Row>(rows: &[T]) -> String {
    let mut table = Table::new();
    table
        .load_preset(presets::NOTHING)
        .set_content_arrangement(ContentArrangement::Disabled);
    table.set_header(
        T::HEADINGS
            .iter()
            .map(|heading| heading.trim_start_matches('>').to_uppercase()),
    );
    for (place, heading) in T::HEADINGS.iter().enumerate() {
        let column = table
            .column_mut(place)
            .expect("the header has just made this column");
        column.set_padding((0, 2));
        if heading.starts_with('>') {
            column.set_cell_alignment(CellAlignment::Right);
        }
    }
    for row in rows {
        table.add_row(row.cells().iter().map(|cell| escape::one_line(cell)));
    }
    trimmed(&table.to_string())
}

/// Formats names and values, one pair per line.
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

/// Prints text to standard output, with control characters other than line feeds escaped.
pub fn line(text: &str) -> Result<()> {
    writeln!(io::stdout().lock(), "{}", escape::lines(text))?;
    Ok(())
}

/// Prints one line to standard error, with control characters escaped.
pub fn note(text: &str) {
    // There is no other place to report that standard error is closed.
    let _ = writeln!(io::stderr().lock(), "{}", escape::one_line(text));
}

/// Prints a payload: byte for byte, unless standard output is a terminal.
pub fn payload(bytes: &[u8]) -> Result<()> {
    let mut out = io::stdout().lock();
    match out.is_terminal() {
        true => out.write_all(escape::payload(bytes).as_bytes())?,
        false => out.write_all(bytes)?,
    }
    Ok(out.flush()?)
}

fn json<T: Serialize + ?Sized>(value: &T, pretty: bool) -> Result<()> {
    let text = if pretty {
        serde_json::to_string_pretty(value)?
    } else {
        serde_json::to_string(value)?
    };
    writeln!(io::stdout().lock(), "{}", escape::json(&text))?;
    Ok(())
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

    #[derive(Serialize)]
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
