//! `ordo dlq export`: prints dead letters with their payloads and history as JSON lines.

use anyhow::Result;
use futures_util::{StreamExt, TryStreamExt, stream};
use ordo_client::{Admin, CallError, Reason};

use super::filter::fetch_dead_letters;
use super::{Export, LISTED_AT_ONCE, read_only_filter};
use crate::commands::{needs_reader, require_interfaces};
use crate::output::Output;
use crate::views::{DeadLetter, DeadLetterRow};

/// Maximum number of dead letters that an export fetches concurrently.
const FETCHED_AT_ONCE: usize = 8;

pub async fn run(admin: &Admin, output: Output, export: Export) -> Result<()> {
    let selection = export
        .interfaces
        .with_filter(read_only_filter(&export.filter));
    if !selection.interface.is_empty() {
        let (found, withheld) = fetch_dead_letters(
            admin,
            &selection.interface,
            &selection.filter,
            0,
            usize::MAX,
        )
        .await?;
        if withheld {
            return Err(denied());
        }
        let found = found
            .into_iter()
            .map(|dead_letter| DeadLetterRow::new(dead_letter, false));
        return export_each(admin, output, found).await;
    }
    require_interfaces(admin, &selection.prefix).await?;
    let mut cursor = String::new();
    loop {
        let page = selection.page(admin, &cursor, LISTED_AT_ONCE, 1).await?;
        export_each(admin, output, page.dead_letters).await?;
        if page.next_cursor.is_empty() {
            return Ok(());
        }
        cursor = page.next_cursor;
    }
}

fn denied() -> anyhow::Error {
    needs_reader("exporting dead letters")
}

async fn export_each(
    admin: &Admin,
    output: Output,
    found: impl IntoIterator<Item = DeadLetterRow>,
) -> Result<()> {
    let fetched = stream::iter(found).map(async |found| {
        let fetched = admin.get_dead_letter(&found.interface, found.sequence, &found.destination);
        match fetched.await {
            Ok(dead_letter) if dead_letter.withheld => Err(denied()),
            Ok(dead_letter) => Ok(Some(dead_letter)),
            Err(error) if is_gone(&error) => Ok(None),
            Err(error) => Err(anyhow::Error::from(error)),
        }
    });
    let mut fetched = fetched.buffered(FETCHED_AT_ONCE);
    while let Some(dead_letter) = fetched.try_next().await? {
        if let Some(dead_letter) = dead_letter {
            output.json_line(&DeadLetter::new(dead_letter, true))?;
        }
    }
    Ok(())
}

fn is_gone(error: &CallError) -> bool {
    matches!(error, CallError::Refused(refusal) if refusal.reason == Reason::UnknownDeadLetter)
}
