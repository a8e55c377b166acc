//! Log lines, to standard error.

use std::io::{self, IsTerminal, Write};

use anyhow::Result;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt;
use tracing_subscriber::fmt::format::{DefaultFields, FormatFields, Writer};

use crate::args::{Global, LogFormat};
use crate::exit::UsageError;
use crate::{escape, stderr};

/// Starts logging. `default` is the filter if the caller named none.
pub fn init(global: &Global, default: &str) -> Result<()> {
    let filter = global
        .log
        .as_deref()
        .filter(|filter| !filter.is_empty())
        .unwrap_or(default);
    let filter = EnvFilter::try_new(filter)
        .map_err(|error| UsageError(format!("--log: invalid filter {filter:?}: {error}")))?;
    let logs = fmt().with_env_filter(filter);
    match global.log_format {
        LogFormat::Text => logs
            .with_writer(|| Lines(LogFormat::Text))
            .with_ansi(io::stderr().is_terminal())
            .fmt_fields(EscapedFields)
            .init(),
        LogFormat::Json => logs
            .with_writer(|| Lines(LogFormat::Json))
            .json()
            .flatten_event(true)
            .init(),
    }
    Ok(())
}

/// Writes the message and the fields of a line with special characters escaped: they may have text from clients.
struct EscapedFields;

impl<'a> FormatFields<'a> for EscapedFields {
    fn format_fields<R: RecordFields>(
        &self,
        mut writer: Writer<'a>,
        fields: R,
    ) -> std::fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        writer.write_str(&escape::one_line(&text))
    }
}

/// Standard error, for whole lines.
struct Lines(LogFormat);

impl Write for Lines {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        match self.0 {
            LogFormat::Text => stderr::write(line),
            LogFormat::Json => {
                stderr::write(escape::json(&String::from_utf8_lossy(line)).as_bytes())
            }
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
