//! `ordo audit`: what operators did, and whether every message is accounted for.

use anyhow::{Result, bail};
use ordo_client::Admin;
use ordo_client::proto::ListAuditRowsRequest;

use crate::args::Global;
use crate::exit::NotFound;
use crate::output::{self, Output};
use crate::views::{Account, AuditRow};

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// List operator actions: who did what, when and why.
    List(List),
    /// Verify the audit trail's hash chain, and that every retained sequence is accounted for.
    ///
    /// Exits with status 1 if a check fails.
    Verify(Verify),
}

#[derive(Debug, clap::Args)]
pub struct List {
    /// List only actions on interfaces whose names start with this prefix.
    #[arg(default_value = "")]
    prefix: String,
    /// List only rows after this row number.
    #[arg(long, value_name = "NUMBER", default_value_t = 0)]
    after: u64,
}

#[derive(Debug, clap::Args)]
pub struct Verify {
    /// Check only interfaces whose names start with this prefix.
    #[arg(default_value = "")]
    prefix: String,
}

pub async fn run(global: &Global, command: Command) -> Result<()> {
    let (admin, output) = (global.admin()?, Output::new(global.output));
    match command {
        Command::List(list) => {
            let rows = rows(&admin, list).await?;
            output.rows(&rows, "no operator actions recorded")
        }
        Command::Verify(verify) => {
            let checked = admin.verify_audit_rows().await?;
            let interfaces = admin.all_interfaces(&verify.prefix).await?;
            if interfaces.is_empty() && !verify.prefix.is_empty() {
                bail!(NotFound(format!(
                    "no interface name starts with {:?}",
                    verify.prefix
                )));
            }
            let mut accounts = Vec::new();
            for interface in interfaces {
                accounts.push(Account::of(&admin, &interface.name).await?);
            }
            if let Some(number) = checked.broken {
                bail!(
                    "the audit trail is broken at row {number}: rows were modified or are missing"
                );
            }
            tell(output, &accounts)?;
            if output.is_json() {
                return Ok(());
            }
            output::line(&format!("\n{} audit rows verified", checked.rows))
        }
    }
}

async fn rows(admin: &Admin, list: List) -> Result<Vec<AuditRow>> {
    let (mut rows, mut after_number) = (Vec::new(), list.after);
    loop {
        let request = ListAuditRowsRequest {
            after_number,
            ..ListAuditRowsRequest::default()
        };
        let page = admin.audit_rows(request).await?;
        after_number = page.rows.last().map_or(after_number, |last| last.number);
        let wanted = page.rows.into_iter();
        let wanted = wanted.filter(|row| row.interface.starts_with(&list.prefix));
        rows.extend(wanted.map(AuditRow::from));
        if !page.more {
            return Ok(rows);
        }
    }
}

/// Prints accounts, and fails where one is wrong.
pub fn tell(output: Output, accounts: &[Account]) -> Result<()> {
    let rows: Vec<_> = accounts.iter().flat_map(Account::rows).collect();
    // A closed pipe must not hide a problem.
    let printed = output.rows(&rows, "no interfaces");
    match accounts.iter().find_map(Account::problem) {
        Some(problem) => bail!(problem),
        None => printed,
    }
}
