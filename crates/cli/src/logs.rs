//! Sets up logging to standard error, as text or JSON.

use std::io::{self, IsTerminal, Write};

use anyhow::Result;
use tracing::{Level, Metadata};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::format::{DefaultFields, FormatFields, Writer};
use tracing_subscriber::fmt::{self, MakeWriter};

use crate::args::{Global, LogFormat};
use crate::exit::UsageError;
use crate::{escape, stderr, supervisor};

/// Initializes logging. `default` is the filter to use if the user gave none with `--log`.
pub fn init(global: &Global, default: &str) -> Result<()> {
    let filter = global
        .log
        .as_deref()
        .filter(|filter| !filter.is_empty())
        .unwrap_or(default);
    let filter = EnvFilter::try_new(filter)
        .map_err(|error| UsageError(format!("--log: invalid filter {filter:?}: {error}")))?;
    let logs = fmt::fmt()
        .with_env_filter(filter)
        .with_writer(LogLineWriter(global.log_format, Level::INFO));
    match global.log_format {
        LogFormat::Text => logs
            .with_ansi(io::stderr().is_terminal())
            .fmt_fields(EscapedFields)
            .init(),
        LogFormat::Json => logs.json().flatten_event(true).init(),
    }
    Ok(())
}

/// Formats a log event's message and fields with special characters escaped, because they may contain text from
/// clients.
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

/// Writes complete log lines to standard error, in the given format. The level selects the journal priority.
struct LogLineWriter(LogFormat, Level);

impl MakeWriter<'_> for LogLineWriter {
    type Writer = Self;

    fn make_writer(&self) -> Self {
        Self(self.0, self.1)
    }

    fn make_writer_for(&self, event: &Metadata<'_>) -> Self {
        Self(self.0, *event.level())
    }
}

impl Write for LogLineWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(line);
        let text = match self.0 {
            LogFormat::Text => supervisor::with_priority(self.1, &text),
            LogFormat::Json => supervisor::with_priority(self.1, &escape::json(&text)),
        };
        stderr::write(text.as_bytes());
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
