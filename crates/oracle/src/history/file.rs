//! The file format of histories: JSON lines, with a header line that gives the format version and then one event per
//! line.

use std::io::{BufRead, Write};

use serde::{Deserialize, Serialize};

use super::History;

/// Version of the file format.
pub const FORMAT_VERSION: u32 = 1;

/// Reasons why a history can't be read or written.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum HistoryError {
    /// Reading or writing failed.
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// The first line is not the header of a history in this format version.
    #[error("not a history of version {FORMAT_VERSION}")]
    Format,
    /// A line can't be parsed as an event.
    #[error("line {line}: {error}")]
    Line {
        /// The line number, starting at 1.
        line: usize,
        /// The JSON parse error.
        error: serde_json::Error,
    },
}

#[derive(PartialEq, Eq, Serialize, Deserialize)]
struct HistoryFileHeader {
    ordo_history: u32,
}

impl History {
    /// Writes the history as JSON lines: a header with the format version, then one event per line.
    ///
    /// # Errors
    /// Writing fails.
    pub fn write(&self, mut to: impl Write) -> Result<(), HistoryError> {
        let head = HistoryFileHeader {
            ordo_history: FORMAT_VERSION,
        };
        let failed = |error: serde_json::Error| HistoryError::Io(error.into());
        serde_json::to_writer(&mut to, &head).map_err(failed)?;
        writeln!(to)?;
        for event in &self.events {
            serde_json::to_writer(&mut to, event).map_err(failed)?;
            writeln!(to)?;
        }
        to.flush()?;
        Ok(())
    }

    /// Reads a file written by [`History::write`].
    ///
    /// # Errors
    /// Reading fails, or the file is not a history of this version.
    pub fn read(from: impl BufRead) -> Result<Self, HistoryError> {
        let mut lines = from.lines();
        let head = lines.next().ok_or(HistoryError::Format)??;
        match serde_json::from_str::<HistoryFileHeader>(&head) {
            Ok(head) if head.ordo_history == FORMAT_VERSION => {}
            _ => return Err(HistoryError::Format),
        }
        let mut events = Vec::new();
        for (index, line) in lines.enumerate() {
            let event = serde_json::from_str(&line?).map_err(|error| HistoryError::Line {
                line: index + 2,
                error,
            })?;
            events.push(event);
        }
        Ok(Self { events })
    }
}
