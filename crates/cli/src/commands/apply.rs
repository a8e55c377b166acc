//! `ordo apply`: makes the cluster's interfaces match a declaration file.

use std::path::{Path, PathBuf};

use anyhow::Result;
use ordo_operations::changes::{ChangePlan, ChangePlanOptions};
use ordo_operations::declarations::{self, Declarations, Format};
use ordo_wire::units::counted;

use super::expected::ExpectedPlan;
use super::interface::bulk;
use crate::args::{self, Global};
use crate::exit::UsageError;
use crate::input;
use crate::output::{self, Output};

const AFTER_HELP: &str = r#"A TOML file has templates for shared settings, and interfaces:

  [template.lab]
  stages = ["validate", { name = "enrich", max_attempts = 5 }]
  destinations = ["lis"]
  expect_every = "30m"

  [[interface]]
  name = "lab/north"
  template = "lab"
  destination.lis.max_in_flight = 1

A CSV file has a `name` column and one column for each setting. An empty cell means the default:

  name,stages,destinations,expect_every,stage.enrich.max_attempts
  lab/north,validate enrich,lis,30m,5

The settings are the options of `ordo interface create`: {keys}, stage.NAME.KEY and destination.NAME.KEY. A setting that is not named gets its default; hold_key does not change the default of a destination's on_failure. With `safe`, an existing interface keeps the longer retentions and the failure policies that the file does not name. `paused`, `draining` and `managed_by` change only if the file names them. `held` and `first_sequence` (a number, or `pending`) act only when an interface is created, and no file ends an operator hold or switches an interface over. Where the default of an omitted setting would delete stored data, the file is refused without --reset-omitted.

Nothing is changed if the file has an error, or if the cluster would refuse one of the changes."#;

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP.replace("{keys}", &ordo_operations::settings::keys().into_iter().collect::<Vec<_>>().join(", ")))]
pub struct Args {
    /// The file that declares the interfaces, or `-` for standard input.
    file: PathBuf,
    /// The file's format. Default: csv for names that end in .csv, .tsv or .txt, otherwise toml.
    #[arg(long, value_enum)]
    format: Option<Format>,
    /// Show what would change and what the cluster would refuse, without changing anything.
    #[arg(long)]
    dry_run: bool,
    /// Only validate the file and print its interfaces. This needs no cluster.
    #[arg(long, conflicts_with_all = ["dry_run", "prune", "discard", "release_held", "live", "reset_omitted"])]
    check: bool,
    /// The file is responsible only for names that start with this prefix: other names in it are errors, and --prune
    /// deletes no others.
    #[arg(long, value_parser = args::not_blank)]
    prefix: Option<String>,
    /// Delete the interfaces that the file does not declare. Those that have had messages must be drained. Those
    /// that have `managed_by` or a name under `jms-bridge/` are left alone.
    #[arg(long)]
    prune: bool,
    #[command(flatten)]
    plan: ExpectedPlan,
    /// Delete interfaces and remove destinations even if they have undelivered messages or dead letters. Those are
    /// lost.
    #[arg(long)]
    discard: bool,
    /// Allow changes that end a failure hold.
    #[arg(long)]
    release_held: bool,
    /// Add, remove or reorder stages even if there are messages or dead letters. Those keep the stages under which they
    /// were accepted.
    #[arg(long)]
    live: bool,
    /// Reset settings that the file omits to their defaults even if that deletes stored data, such as kept payloads.
    #[arg(long)]
    reset_omitted: bool,
}

pub async fn run(global: &Global, args: Args) -> Result<()> {
    let output = Output::new(global.output);
    let declared = args.read()?;
    if args.check {
        return output.rows(&declared.interfaces, "the file declares no interfaces");
    }
    let options = ChangePlanOptions {
        prefix: args.prefix.unwrap_or_default(),
        prune: args.prune,
        discard: args.discard,
        release_held: args.release_held,
        live: args.live,
        reset_omitted: args.reset_omitted,
    };
    let admin = global.admin()?;
    let current = admin.all_interfaces(&options.prefix).await?;
    let plan = ChangePlan::from_declarations(declared, current, &options)
        .map_err(|error| UsageError(error.to_string()))?;
    args.plan.check(&plan.id())?;
    let report = bulk::carry_out(&admin, &plan, args.dry_run).await?;
    bulk::show(output, &report)?;
    if report.undeclared > 0 {
        output::note(&format!(
            "note: the file does not declare {} of the cluster; only --prune deletes interfaces",
            counted(report.undeclared, "interface")
        ));
    }
    Ok(())
}

impl Args {
    fn read(&self) -> Result<Declarations> {
        let name = if self.file == Path::new("-") {
            "standard input".to_owned()
        } else {
            self.file.display().to_string()
        };
        let bytes = input::payload(&self.file)?;
        let known = self.format.or_else(|| format_of(&self.file));
        let prefix = self.prefix.as_deref().unwrap_or_default();
        let file = declarations::read(&bytes, known.unwrap_or(Format::Toml), prefix).map_err(
            |errors| {
                let assumed = known.map_or(" (read as TOML; use --format csv for CSV)", |_| "");
                UsageError(format!("{name}{assumed}: {errors}"))
            },
        )?;
        for note in &file.notes {
            output::note(&format!("note: {note}"));
        }
        Ok(file)
    }
}

fn format_of(path: &Path) -> Option<Format> {
    match path.extension()?.to_str()?.to_ascii_lowercase().as_str() {
        "toml" => Some(Format::Toml),
        "csv" | "tsv" | "txt" => Some(Format::Csv),
        _ => None,
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn the_examples_in_the_help_declare_the_same_stages() {
        let paragraphs: Vec<&str> = AFTER_HELP.split("\n\n").collect();
        let read = |text: &str, format| {
            let mut file = declarations::read(text.as_bytes(), format, "").unwrap();
            file.interfaces.remove(0).config
        };
        let toml = read(&paragraphs[1..3].join("\n"), Format::Toml);
        assert_eq!(toml.stages[1].max_attempts, 5);
        assert_eq!(toml.stages, read(paragraphs[4], Format::Csv).stages);
    }
}
