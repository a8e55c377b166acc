//! Printing results: aligned tables for people, JSON for programs.

use std::io::{self, IsTerminal, Write};

use anyhow::Result;
use ordo_format::{Card, Row, escape, properties, table};
use serde::Serialize;

use crate::args::OutputFormat;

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

    /// Prints one object.
    pub fn card<T: Card + Serialize>(self, card: &T) -> Result<()> {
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
