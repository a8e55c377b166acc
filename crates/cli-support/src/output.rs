//! Prints the results of commands, as human-readable tables or as JSON.

use std::io::{self, IsTerminal, Write};

use anyhow::Result;
use ordo_format::{Card, Row, escape, properties, table};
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
        if self.is_json() {
            return json(&rows, true);
        }
        if rows.is_empty() {
            line(nothing)
        } else {
            line(&table(rows))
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
