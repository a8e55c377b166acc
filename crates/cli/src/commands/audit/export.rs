//! `ordo audit export`: streams audit rows as JSON lines, and can resume from a cursor file.

use std::fs::File;
use std::io::{self, Write as _};
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use ordo_client::proto::{self, ListAuditRowsResponse};
use ordo_client::{Admin, CallError, Reason};
use tokio::time::sleep;

use super::AuditPager;
use crate::commands::shutdown::Signals;
use crate::exit::{ConflictError, Exit, NotFoundError, UsageError};
use crate::staged_file::StagedFile;
use crate::views::{AuditCursor, ExportedAuditRow};
use crate::{escape, input, output};

/// Interval at which `--follow` polls the cluster for new rows.
const POLL_EVERY: Duration = Duration::from_millis(500);
const CURSOR_FILE_BYTES_MAX: usize = 64;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Each line has a cursor, which is the row's number, or INCARNATION:NUMBER in a restored cluster. \
                  Without --after or a cursor file, the export starts at the oldest retained row.\n\n\
                  Exits with status 3 if rows after the cursor are no longer kept, and with status 4 if the cursor \
                  is beyond the last row, as it may be for another cluster, or if a restore has lost its row."
)]
pub struct Args {
    /// Start after this cursor. With --cursor-file, this applies only while that file does not exist.
    #[arg(long, value_name = "CURSOR")]
    after: Option<AuditCursor>,
    /// Start after the cursor in this file, if it exists, and update it after each page of rows is written. After a
    /// crash some rows may be written again, but none is missed.
    #[arg(long, value_name = "FILE")]
    cursor_file: Option<PathBuf>,
    /// Keep running and write new rows, also across leader changes and outages, until SIGTERM or SIGINT.
    #[arg(long)]
    follow: bool,
}

pub async fn run(admin: &Admin, args: Args) -> Result<()> {
    let stored = args
        .cursor_file
        .as_deref()
        .map(stored_cursor)
        .transpose()?
        .flatten();
    if let (Some(stored), Some(_)) = (stored, args.after) {
        output::note(&format!(
            "continuing after row {stored} from --cursor-file instead of --after"
        ));
    }
    let export = export(admin, &args, stored.or(args.after));
    if !args.follow {
        return export.await;
    }
    let mut signals = Signals::new()?;
    // There is no await point between writing a page and saving its cursor, so a signal cannot cancel the export
    // between the two.
    tokio::select! {
        failed = export => failed,
        () = signals.recv() => Ok(()),
    }
}

/// Returns true if the error is transient: the cluster is unavailable, or the client is waiting for a renewed token.
fn is_temporary(error: &anyhow::Error) -> bool {
    let renewable = [Reason::CredentialsExpired, Reason::Unauthenticated];
    match error.downcast_ref() {
        Some(CallError::Unsent(last)) if renewable.contains(&last.reason) => true,
        _ => Exit::of(error) == Exit::Unavailable,
    }
}

async fn export(admin: &Admin, args: &Args, mut cursor: Option<AuditCursor>) -> Result<()> {
    let mut pages = AuditPager::after(cursor.map_or(0, |cursor| cursor.number));
    pages.incarnation = cursor.map_or(0, |cursor| cursor.incarnation);
    let mut waits_after = None;
    let mut saved = None;
    loop {
        let page = match pages.next(admin).await {
            Err(error) if args.follow && is_temporary(&error) => {
                let cause = Exit::of(&error);
                if waits_after.replace(cause) != Some(cause) {
                    output::note(&format!("waiting: {error}"));
                }
                sleep(POLL_EVERY).await;
                continue;
            }
            page => page?,
        };
        waits_after = None;
        if let Some(cursor) = cursor {
            check_continuity(cursor.number, &page)?;
        }
        match write(page.rows, pages.incarnation) {
            // Flatten the I/O error to text. Otherwise a closed pipe would count as success, and a supervisor would not
            // restart the export.
            Err(error) if args.follow || args.cursor_file.is_some() => {
                return Err(anyhow!("standard output: {error}"));
            }
            written => written?,
        }
        let reached = AuditCursor::new(pages.incarnation, pages.after_number);
        cursor = Some(reached);
        if let Some(path) = args.cursor_file.as_deref()
            && saved != cursor
        {
            StagedFile::create(path, true)?.commit(&reached.to_string())?;
            saved = cursor;
        }
        match (page.more, args.follow) {
            (true, _) => {}
            (false, true) => sleep(POLL_EVERY).await,
            (false, false) => return Ok(()),
        }
    }
}

/// Reads the cursor file, after checking that it can be overwritten later. Returns `None` if the file does not exist.
fn stored_cursor(path: &Path) -> Result<Option<AuditCursor>> {
    drop(StagedFile::create(path, true)?);
    if !path.exists() {
        return Ok(None);
    }
    let bytes = input::file(path, CURSOR_FILE_BYTES_MAX);
    let bytes = bytes.map_err(|error| UsageError(format!("--cursor-file {error:#}")))?;
    match ordo_wire::text::decode(&bytes)
        .unwrap_or_default()
        .trim()
        .parse()
    {
        Ok(cursor) => Ok(Some(cursor)),
        Err(_) => bail!(UsageError(format!(
            "--cursor-file {path:?} does not contain a row number; correct it, or remove it to start at the oldest row"
        ))),
    }
}

/// Fails if the cursor is beyond the last audit row, or if rows between the cursor and this page have expired.
fn check_continuity(cursor: u64, page: &ListAuditRowsResponse) -> Result<()> {
    if cursor > page.last_number {
        bail!(ConflictError(format!(
            "the cursor {cursor} is beyond the last audit row, {}; check that it belongs to this cluster",
            page.last_number
        )));
    }
    // Rows may expire while the node reads the page, so check the first row as well as `anchor_number`. In a filtered
    // page, a gap before the first row proves nothing.
    let first = if page.filtered {
        None
    } else {
        page.rows.first()
    };
    let gone = first
        .map_or(0, |row| row.number.saturating_sub(1))
        .max(page.anchor_number);
    if cursor < gone {
        bail!(NotFoundError(format!(
            "audit rows {} to {gone} are no longer kept; to accept this gap, continue from the cursor {}",
            cursor + 1,
            AuditCursor::new(page.incarnation, gone)
        )));
    }
    Ok(())
}

/// Writes rows to standard output as JSON lines. If standard output is a regular file, syncs it to disk.
fn write(rows: Vec<proto::AuditRow>, incarnation: u32) -> io::Result<()> {
    if rows.is_empty() {
        return Ok(());
    }
    let mut text = String::new();
    for row in rows {
        let line = serde_json::to_string(&ExportedAuditRow::new(row, incarnation))?;
        text.extend([&*escape::json(&line), "\n"]);
    }
    let mut out = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    out.write_all(text.as_bytes())?;
    if out.metadata()?.is_file() {
        out.sync_data()
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_gap_and_a_cursor_beyond_the_end_are_errors() {
        let check = |cursor, first: Option<u64>, filtered| {
            let row = |number| proto::AuditRow {
                number,
                ..Default::default()
            };
            let page = ListAuditRowsResponse {
                rows: first.map(row).into_iter().collect(),
                anchor_number: 10,
                last_number: 20,
                filtered,
                ..Default::default()
            };
            check_continuity(cursor, &page).map_err(|error| Exit::of(&error))
        };
        assert_eq!(check(10, Some(11), false), Ok(()));
        assert_eq!(check(20, None, false), Ok(()));
        assert_eq!(check(10, Some(15), true), Ok(()));
        assert_eq!(check(10, Some(15), false), Err(Exit::NotFound));
        assert_eq!(check(9, None, true), Err(Exit::NotFound));
        assert_eq!(check(21, None, false), Err(Exit::Conflict));
    }

    #[test]
    fn a_damaged_cursor_file_is_not_taken_for_a_missing_one() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("cursor");
        assert_eq!(stored_cursor(&path).unwrap(), None);
        let with = |text| {
            std::fs::write(&path, text).unwrap();
            stored_cursor(&path).map_err(|error| Exit::of(&error))
        };
        assert_eq!(with("17\r\n"), Ok(Some(AuditCursor::new(1, 17))));
        assert_eq!(with("9:17"), Ok(Some(AuditCursor::new(9, 17))));
        assert_eq!(["", "-1", "x"].map(with), [Err(Exit::Usage); 3]);
    }
}
