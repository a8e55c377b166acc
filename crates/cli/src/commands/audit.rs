//! `ordo audit`: shows what operators did, and verifies that every message is accounted for.

mod export;
mod verify;

use anyhow::{Result, bail};
use ordo_client::Admin;
use ordo_client::proto::{ListAuditRowsRequest, ListAuditRowsResponse};
use ordo_wire::audit::{EXPORT, LIST, READ, SEARCH, SESSIONS, concerns};
use serde_json::json;

use crate::args::{self, Global};
use crate::output::{self, Output};
use crate::views::{AuditRow, InterfaceReconciliation};

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// List the audit trail: who did or read what, when and why.
    List(List),
    /// Verify the audit trail's hash chain, and that every retained sequence is accounted for.
    ///
    /// Prints the problems and one verdict, and exits with status 1 if a check fails.
    /// Where roles are required, this needs the role reader on all interfaces.
    Verify(verify::Args),
    /// Print audit rows as JSON, one per line, for a SIEM or an archive.
    Export(export::Args),
    /// Show or set the time for which audit rows are kept.
    Retention(Retention),
}

#[derive(Debug, clap::Args)]
pub struct Retention {
    /// The new retention, in whole days from 1d to 3660d. Setting it needs an admin. Rows older than this are removed
    /// immediately and cannot be restored.
    #[arg(value_name = "TIME", value_parser = days)]
    days: Option<u32>,
}

#[derive(Debug, clap::Args)]
pub struct List {
    /// List only actions on interfaces whose names start with this prefix, including lists, searches and exports
    /// across interfaces that may have had them.
    #[arg(default_value = "")]
    prefix: String,
    /// List only who may have seen contents: reads, lists, searches and exports, and the sessions of all workers and
    /// consumers.
    #[arg(long)]
    contents: bool,
    /// List only rows after this row number.
    #[arg(long, value_name = "NUMBER", default_value_t = 0)]
    after: u64,
}

pub async fn run(global: &Global, command: Command) -> Result<()> {
    let admin = global.admin()?;
    let output = Output::new(global.output);
    match command {
        Command::List(list) => {
            let rows = rows(&admin, list).await?;
            output.rows(&rows, "no operator actions recorded")
        }
        Command::Export(args) => export::run(&admin, args).await,
        Command::Retention(Retention { days }) => retention(&admin, output, days).await,
        Command::Verify(args) => verify::run(&admin, output, args).await,
    }
}

async fn rows(admin: &Admin, list: List) -> Result<Vec<AuditRow>> {
    let mut rows = Vec::new();
    let mut pages = AuditPager::after(list.after);
    loop {
        let page = pages.next(admin).await?;
        let wanted = page.rows.into_iter();
        let wanted = wanted.filter(|row| {
            let action = row.action.as_str();
            let is_its = concerns(&row.interface, action, &row.detail, &list.prefix);
            if list.contents {
                is_its && [READ, LIST, SEARCH, EXPORT].contains(&action)
                    || SESSIONS.contains(&action)
            } else {
                is_its
            }
        });
        rows.extend(wanted.map(AuditRow::from));
        if !page.more {
            return Ok(rows);
        }
    }
}

/// A cursor for paging through the audit trail.
struct AuditPager {
    /// Number of the last row that the node examined, whether or not the caller may see that row.
    after_number: u64,
    /// The incarnation in which row `after_number` was read. 0 means the current incarnation.
    incarnation: u32,
    is_filtered: bool,
}

impl AuditPager {
    fn after(after_number: u64) -> Self {
        Self {
            after_number,
            incarnation: 0,
            is_filtered: false,
        }
    }

    /// Fetches the next page. Prints a note to standard error when the node starts to omit rows that the caller may not
    /// see.
    async fn next(&mut self, admin: &Admin) -> Result<ListAuditRowsResponse> {
        let request = ListAuditRowsRequest {
            after_number: self.after_number,
            after_incarnation: self.incarnation,
            ..ListAuditRowsRequest::default()
        };
        let page = admin.audit_rows(request).await?;
        if page.filtered && !self.is_filtered {
            output::note(
                "the audit trail is filtered: without the role reader on all interfaces, some rows and details are left out",
            );
        }
        self.advance_past(&page);
        Ok(page)
    }

    fn advance_past(&mut self, page: &ListAuditRowsResponse) {
        let through = page.through_number.max(page.anchor_number);
        self.after_number = self.after_number.max(through);
        self.incarnation = page.incarnation;
        self.is_filtered = page.filtered;
    }
}

async fn retention(admin: &Admin, output: Output, days: Option<u32>) -> Result<()> {
    if let Some(days) = days {
        let previous = admin.set_audit_retention(days).await?;
        return output.done(
            &format!("audit rows are kept for {days} days, previously {previous}"),
            &json!({ "days": days, "previous_days": previous }),
        );
    }
    let request = ListAuditRowsRequest {
        limit: 1,
        ..ListAuditRowsRequest::default()
    };
    let days = admin.audit_rows(request).await?.retention_days;
    output.done(
        &format!("audit rows are kept for {days} days"),
        &json!({ "days": days }),
    )
}

/// Parses a duration that is a whole number of days. The cluster validates the range.
fn days(text: &str) -> Result<u32, String> {
    let hours = args::hours(text)
        .ok()
        .filter(|hours| hours.is_multiple_of(24));
    hours
        .map(|hours| hours / 24)
        .ok_or_else(|| "allowed: whole days from 1d to 3660d".to_owned())
}

/// Prints each interface's counts of sequences by outcome, and fails if any account has a discrepancy.
pub fn print_accounts(output: Output, accounts: &[InterfaceReconciliation]) -> Result<()> {
    let rows: Vec<_> = accounts
        .iter()
        .flat_map(InterfaceReconciliation::rows)
        .collect();
    // A discrepancy takes precedence over a print error, because a closed pipe counts as success.
    let printed = output.rows(&rows, "no interfaces");
    match accounts.iter().find_map(InterfaceReconciliation::problem) {
        Some(problem) => bail!(problem),
        None => printed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paging_advances_over_rows_that_are_left_out() {
        let after = |rows: &[u64], through_number| {
            let row = |&number| ordo_client::proto::AuditRow {
                number,
                ..Default::default()
            };
            let mut pages = AuditPager::after(5);
            pages.advance_past(&ListAuditRowsResponse {
                rows: rows.iter().map(row).collect(),
                through_number,
                ..Default::default()
            });
            pages.after_number
        };
        assert_eq!([after(&[], 9), after(&[6], 9), after(&[], 0)], [9, 9, 5]);
    }

    #[test]
    fn a_retention_is_a_number_of_whole_days() {
        assert_eq!(["365d", "48h"].map(days), [Ok(365), Ok(2)]);
        assert!(["36h", "30", ""].map(days).iter().all(Result::is_err));
    }
}
