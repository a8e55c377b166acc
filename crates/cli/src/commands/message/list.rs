//! `ordo message list`: lists the messages that match filters, as a table, JSON, CSV or XLSX.

use std::io::{self, IsTerminal, Write};

use anyhow::{Result, anyhow, bail};
use indicatif::{ProgressBar, ProgressStyle};
use ordo_client::Admin;
use ordo_operations::browse::{
    self, EXPORT_ROWS_MAX, MessageListFilter, MessagePaging, Page, PageFetcher, ROWS_DEFAULT,
};
use ordo_operations::command::option;
use ordo_operations::spreadsheet::SpreadsheetFormat;

use super::Filters;
use crate::args;
use crate::commands::shutdown::Signals;
use crate::exit::UsageError;
use crate::output::{self, Output};

#[derive(Debug, clap::Args)]
pub struct List {
    #[command(flatten)]
    scope: super::MessageScopeArgs,
    #[command(flatten)]
    filters: Filters,
    /// Match messages that are meant for this destination, and show only its answers.
    #[arg(long, value_name = "NAME", value_parser = args::not_blank)]
    destination: Option<String>,
    /// Show older or newer messages, or continue a search. Repeat the filters of the command that printed the cursor.
    #[arg(long, value_parser = args::not_blank)]
    cursor: Option<String>,
    /// Maximum number of messages to list, up to 100,000. Default: 100, or 10,000 with --csv or --xlsx.
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=100_000))]
    limit: Option<u32>,
    /// Print CSV for a spreadsheet. If the list is cut off, or some messages could not be examined, the last rows say
    /// so.
    #[arg(long)]
    csv: bool,
    /// Print the same as an XLSX workbook with text cells, in which a spreadsheet keeps 0000563 as it is. Redirect it
    /// to a file.
    #[arg(long, conflicts_with = "csv")]
    xlsx: bool,
}

impl List {
    pub async fn run(&self, admin: &Admin, output: Output) -> Result<()> {
        if let Some(format) = self.format()
            && output.is_json()
        {
            bail!(UsageError(format!(
                "give only one of --{} and --output json",
                format.extension()
            )));
        }
        if self.xlsx && io::stdout().is_terminal() {
            bail!(UsageError(
                "--xlsx prints a binary file; redirect it, as in >messages.xlsx".to_owned()
            ));
        }
        let filter = MessageListFilter {
            prefix: self.scope.prefix.clone().unwrap_or_default(),
            interface: self.scope.interface.clone().unwrap_or_default(),
            destination: self.destination.clone().unwrap_or_default(),
            ..self.filters.filter()?
        };
        let paging = MessagePaging {
            cursor: self.cursor.clone().unwrap_or_default(),
            limit: self.limit.unwrap_or(if self.format().is_some() {
                EXPORT_ROWS_MAX
            } else {
                ROWS_DEFAULT
            }),
            count: true,
            is_export: self.format().is_some(),
        };
        let mut listing = PageFetcher::new(&filter, &paging)?;
        let filled = fill(&mut listing, admin).await;
        let Some(page) = listing.page() else {
            return filled;
        };
        self.print(page, output)?;
        let resume = |cursor: &str| option("cursor", cursor);
        if let Err(error) = filled {
            output::note(&format!(
                "to continue, use{}",
                resume(&page.continue_cursor)
            ));
            return Err(error.context("the list is incomplete"));
        }
        for (cursor, which) in [(&page.newer_cursor, "newer"), (&page.older_cursor, "older")] {
            if !cursor.is_empty() {
                output::note(&format!("for {which} messages, use{}", resume(cursor)));
            }
        }
        Ok(())
    }

    fn format(&self) -> Option<SpreadsheetFormat> {
        (self.csv.then_some(SpreadsheetFormat::Csv))
            .or(self.xlsx.then_some(SpreadsheetFormat::Xlsx))
    }

    fn print(&self, page: &Page, output: Output) -> Result<()> {
        if let Some(format) = self.format() {
            let mut out = io::stdout().lock();
            out.write_all(&page.file(format))?;
            out.flush()?;
        } else if output.is_json() {
            output.done("", page)?;
        } else if page.messages.is_empty() {
            output::line(if page.matches_exact && page.matches == 0 {
                "no matching messages"
            } else {
                "no matching messages in this part of the list"
            })?;
        } else {
            output::line(&page.table(self.scope.interface.is_none()))?;
        }
        if page.matches > 0 {
            output::note(&format!(
                "{}; {} listed",
                page.count_text(),
                page.messages.len()
            ));
        }
        if page.messages.iter().any(|message| message.withheld) {
            output::note("keys and headers are withheld: they need the role `reader`");
        }
        if page.has_row_without_headers() {
            output::note(browse::COLUMN_BEGINS);
        }
        for note in &page.notes {
            output::note(note);
        }
        Ok(())
    }
}

/// Fetches messages until the page is full, the list ends or a signal arrives. Shows a progress bar on a terminal.
async fn fill(listing: &mut PageFetcher, admin: &Admin) -> Result<()> {
    let mut signals = Signals::new()?;
    let template = "{human_pos} of {human_len} messages passed, {msg} found; Ctrl-C stops";
    let bar = ProgressBar::no_length().with_style(ProgressStyle::with_template(template)?);
    let filled = loop {
        let advanced = tokio::select! {
            advanced = listing.advance(admin) => advanced,
            () = signals.recv() => break Err(anyhow!("interrupted")),
        };
        match (advanced, listing.page()) {
            (Ok(true), Some(page)) => {
                bar.set_message(page.messages.len().to_string());
                bar.update(|state| {
                    state.set_len(page.messages_total);
                    state.set_pos(page.messages_passed);
                });
            }
            (Ok(_), _) => break Ok(()),
            (Err(error), _) => break Err(error.into()),
        }
    };
    bar.finish_and_clear();
    filled
}
