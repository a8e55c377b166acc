//! `ordo message count`: counts accepted, failed and resent messages by day or hour.

use anyhow::{Result, ensure};
use ordo_client::Admin;
use ordo_operations::counts::{CountBy, CountQuery};

use crate::args;
use crate::exit::UsageError;
use crate::output::{self, Output};

#[derive(Debug, clap::Args)]
pub struct Count {
    #[command(flatten)]
    scope: super::MessageScopeArgs,
    /// The length of a period.
    #[arg(long, value_enum, default_value_t)]
    by: CountBy,
    /// The first day, such as 2026-01-05. Default: six days before the last, or with --by hour the last itself.
    #[arg(long, value_name = "DAY", value_parser = args::not_blank)]
    from: Option<String>,
    /// The last day. Default: today.
    #[arg(long, value_name = "DAY", value_parser = args::not_blank)]
    through: Option<String>,
    /// The time zone, such as Europe/Berlin. Default: that of TZ, or else of this machine.
    #[arg(long, value_name = "NAME", value_parser = args::not_blank)]
    zone: Option<String>,
    /// Print CSV for a spreadsheet.
    #[arg(long)]
    csv: bool,
}

impl Count {
    pub async fn run(self, admin: &Admin, output: Output) -> Result<()> {
        ensure!(
            !(self.csv && output.is_json()),
            UsageError("--csv cannot be used with --output json".to_owned())
        );
        let query = CountQuery {
            interface: self.scope.interface.unwrap_or_default(),
            prefix: self.scope.prefix.unwrap_or_default(),
            by: self.by,
            from: self.from.unwrap_or_default(),
            through: self.through.unwrap_or_default(),
            zone: self.zone.unwrap_or_default(),
        };
        let mut counts = query.run(admin, true).await?;
        if !counts.note.is_empty() {
            output::note(&format!("warning: {}", counts.note));
        }
        if self.csv {
            return output::payload(&counts.csv());
        }
        if output.is_json() {
            return output.done("", &counts);
        }
        counts.periods.push(counts.total);
        output.rows(&counts.periods, "")?;
        output.remark(&format!("time zone: {}", counts.zone))
    }
}
