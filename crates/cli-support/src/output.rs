//! Prints the results of commands, as human-readable tables or as JSON.

use std::io::{self, IsTerminal, Write};

use anyhow::Result;
use ordo_format::{Card, Row, TableInParts, escape, properties};
use serde::Serialize;

use crate::args::OutputFormat;

/// Prints results in the format that `--output` selects.
#[derive(Clone, Copy, Debug)]
pub struct Output {
    format: OutputFormat,
}

impl Output {
    /// Creates a printer that writes to standard output in `format`.
    pub fn new(format: OutputFormat) -> Self {
        Self { format }
    }

    /// Returns true if the output format is JSON.
    pub fn is_json(self) -> bool {
        self.format == OutputFormat::Json
    }

    /// Prints `rows` as a table or a JSON array. In place of an empty table, prints the sentence `nothing`.
    pub fn rows<T: Row + Serialize>(self, rows: &[T], nothing: &str) -> Result<()> {
        let mut list = self.list();
        list.add(rows)?;
        list.end(nothing)
    }

    /// Begins a table or a JSON array whose rows are printed as they arrive.
    pub fn list(self) -> ListOutput {
        ListOutput {
            table: (!self.is_json()).then(TableInParts::default),
            rows: 0,
        }
    }

    /// Prints one object, as a list of properties or as JSON.
    pub fn card<T: Card + Serialize>(self, card: &T) -> Result<()> {
        if self.is_json() {
            return json(card, true);
        }
        line(&properties(&card.properties()))?;
        card.below()
            .map_or(Ok(()), |below| line(&format!("\n{below}")))
    }

    /// Reports a completed action: prints `sentence`, or `object` if the format is JSON.
    pub fn done<T: Serialize>(self, sentence: &str, object: &T) -> Result<()> {
        if self.is_json() {
            json(object, true)
        } else {
            line(sentence)
        }
    }

    /// Prints a sentence about a side effect. The sentence goes to standard output, or to standard error if the format
    /// is JSON, so that the JSON stays valid.
    pub fn remark(self, sentence: &str) -> Result<()> {
        if self.is_json() {
            note(sentence);
            return Ok(());
        }
        line(&escape::one_line(sentence))
    }

    /// Prints one object of a stream as a single line of JSON.
    pub fn json_line<T: Serialize>(self, object: &T) -> Result<()> {
        json(object, false)
    }
}

/// A table or a JSON array that is being printed.
#[derive(Debug)]
pub struct ListOutput {
    /// `None` if the format is JSON.
    table: Option<TableInParts>,
    rows: usize,
}

impl ListOutput {
    /// Returns the number of rows printed so far.
    pub fn rows(&self) -> usize {
        self.rows
    }

    /// Prints the next rows.
    pub fn add<T: Row + Serialize>(&mut self, rows: &[T]) -> Result<()> {
        if rows.is_empty() {
            return Ok(());
        }
        let opening = if self.rows == 0 { '[' } else { ',' };
        self.rows += rows.len();
        if let Some(table) = &mut self.table {
            return line(&table.next_part(rows));
        }
        let array = serde_json::to_string_pretty(rows)?;
        let elements = &array["[".len()..array.len() - "\n]".len()];
        write!(io::stdout().lock(), "{opening}{}", escape::json(elements))?;
        Ok(())
    }

    /// Ends the list. In place of an empty table, prints the sentence `nothing`.
    pub fn end(self, nothing: &str) -> Result<()> {
        match (self.table, self.rows) {
            (Some(_), 0) => line(nothing),
            (Some(_), _) => Ok(()),
            (None, 0) => line("[]"),
            (None, _) => line("\n]"),
        }
    }
}

/// Prints text to standard output, with control characters other than line feeds escaped.
pub fn line(text: &str) -> Result<()> {
    writeln!(io::stdout().lock(), "{}", escape::lines(text))?;
    Ok(())
}

/// Prints one line to standard error, with control characters escaped.
pub fn note(text: &str) {
    // Ignore a failed write: there is nowhere left to report that standard error is closed.
    let _ = writeln!(io::stderr().lock(), "{}", escape::one_line(text));
}

/// Prints a payload unchanged, or with control characters escaped if standard output is a terminal.
pub fn payload(bytes: &[u8]) -> Result<()> {
    let mut out = io::stdout().lock();
    if out.is_terminal() {
        out.write_all(escape::payload(bytes).as_bytes())?;
    } else {
        out.write_all(bytes)?;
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
