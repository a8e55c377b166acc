//! `ordo audit verify`: checks the audit trail's hash chain, and that every retained sequence is accounted for.

use std::time::Duration;

use anyhow::{Result, bail};
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use ordo_client::Admin;
use ordo_operations::InterfaceReconciliation;
use ordo_operations::query::no_such_prefix;
use ordo_wire::units::counted;

use crate::exit::NotFoundError;
use crate::output::{self, Output};

/// Maximum number of problems to print.
const PROBLEMS_MAX: usize = 100;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Check only interfaces whose names start with this prefix.
    #[arg(default_value = "")]
    prefix: String,
    /// Also print the counts of every interface and destination. JSON output always has them.
    #[arg(long)]
    verbose: bool,
}

pub async fn run(admin: &Admin, output: Output, args: Args) -> Result<()> {
    let style =
        |template| ProgressStyle::with_template(template).expect("the template is well formed");
    let bar = ProgressBar::no_length()
        .with_style(style("{spinner} verifying the audit trail"))
        .with_finish(ProgressFinish::AndClear);
    bar.enable_steady_tick(Duration::from_millis(100));
    let checked = admin.verify_audit_rows().await?;
    bar.set_style(style(
        "accounting for messages {wide_bar} {pos}/{len} interfaces",
    ));
    let progress = |done, total| {
        bar.set_length(total);
        bar.set_position(done);
    };
    let accounts = InterfaceReconciliation::fetch_all(admin, &args.prefix, progress).await?;
    bar.finish_and_clear();
    if accounts.is_empty() && !args.prefix.is_empty() {
        bail!(NotFoundError(no_such_prefix(&args.prefix)));
    }
    let mut printed = Ok(());
    if args.verbose || output.is_json() {
        let rows: Vec<_> = accounts
            .iter()
            .flat_map(InterfaceReconciliation::rows)
            .collect();
        // Defer any print error: the CLI exits successfully on a closed pipe, which would hide a failed verification.
        printed = output.rows(&rows, "no interfaces");
    }
    let broken = checked.broken.map(|number| {
        format!("the audit trail is broken at row {number}: rows were modified or are missing")
    });
    let problems: Vec<_> = broken
        .into_iter()
        .chain(accounts.iter().filter_map(InterfaceReconciliation::problem))
        .collect();
    match &problems[..] {
        [] if output.is_json() => printed,
        [] => printed.and_then(|()| {
            output::line(&format!(
                "OK: {} audit rows verified, and {} of {} accounted for",
                checked.rows,
                counted(
                    accounts
                        .iter()
                        .map(InterfaceReconciliation::sequences)
                        .sum(),
                    "sequence"
                ),
                counted(accounts.len() as u64, "interface"),
            ))
        }),
        [only] => bail!("{only}"),
        [first, ..] => {
            // In JSON mode, standard error must contain only the JSON error object, so print no notes.
            let shown = if output.is_json() { 0 } else { PROBLEMS_MAX };
            problems
                .iter()
                .take(shown)
                .for_each(|problem| output::note(problem));
            bail!(
                "verification found {} problems; the first: {first}",
                problems.len()
            )
        }
    }
}
