//! `ordo interface set-first-sequences`: continues another system's numbering, from a CSV file of its last sequences.

use std::path::PathBuf;

use anyhow::Result;
use ordo_client::Admin;
use ordo_format::Row;
use ordo_operations::controls::PlannedControl;
use ordo_operations::first_sequences::FirstSequences;
use serde::Serialize;

use crate::commands::controls::carry_out;
use crate::commands::expected::ExpectedPlan;
use crate::commands::held::plan_error;
use crate::commands::names::NamesFrom;
use crate::exit::UsageError;
use crate::output::Output;
use crate::{args, input};

#[derive(Debug, clap::Args)]
pub struct SetFirstSequences {
    /// A CSV file with each interface's name and the last sequence that it has used (0 for none), or `-` for standard
    /// input. A header is needed only if there are further columns. The output of sqlplus, sqlcmd or psql is read too.
    file: PathBuf,
    /// The heading of the column that has the last sequences. It is needed if the file has more than one candidate.
    #[arg(long, value_name = "HEADING", value_parser = args::not_blank)]
    column: Option<String>,
    /// Change the interfaces whose names start with this prefix. With this option or --names-from, each selected
    /// interface needs a row, and other rows are ignored. Default: the interfaces of all rows.
    #[arg(long, value_parser = args::not_blank)]
    prefix: Option<String>,
    #[command(flatten)]
    names: NamesFrom,
    /// Show what would change and what the cluster would refuse, without changing anything.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    plan: ExpectedPlan,
}

impl SetFirstSequences {
    pub async fn run(self, admin: &Admin, output: Output) -> Result<()> {
        let file = FirstSequences::read(&input::payload(&self.file)?, self.column.as_deref())
            .map_err(|errors| UsageError(format!("{}: {errors}", self.file.display())))?;
        let interfaces = if self.prefix.is_some() || self.names.is_given() {
            self.names
                .fetch_interfaces(admin, self.prefix.as_deref())
                .await?
        } else {
            file.names().interfaces(admin).await?
        };
        let plan = file.plan(&interfaces).map_err(plan_error)?;
        // If any change would be refused, fall back to a dry run, which lists the refusals, changes nothing and fails.
        let dry_run = self.dry_run || plan.refused() > 0;
        carry_out(admin, output, plan, None, &self.plan, dry_run, Planned).await
    }
}

#[derive(Serialize)]
struct Planned(PlannedControl);

impl Row for Planned {
    const HEADINGS: &'static [&'static str] = &["interface", ">first sequence", "refused because"];

    fn cells(&self) -> Vec<String> {
        let first = self.0.first_sequence.unwrap_or(0).to_string();
        vec![self.0.interface.clone(), first, self.0.refusal.clone()]
    }
}
