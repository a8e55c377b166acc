//! `ordo dlq`: inspects, redrives, edits, discards and exports dead letters.

mod across;
mod discard;
mod export;
mod filter;
pub mod redrive;

use anyhow::Result;
use clap::ArgGroup;
use ordo_client::proto::{self, DeadLetterFilter};

use self::filter::{
    BULK_OPTIONS, DeadLetterFilterArgs, DeadLetterIdArgs, DeadLetterSelectionArgs,
    InterfaceScopeArgs, fetch_dead_letters,
};
use super::edit::Edit;
use super::needs_reader;
use super::planned::OrderArgs;
use crate::args::Global;
use crate::commands::expected::{ExpectedInstance, ExpectedPlan};
use crate::output::{self, Output};
use crate::views::{DeadLetter, DeadLetterRow};

/// Page size for listing dead letters across interfaces.
const LISTED_AT_ONCE: u32 = 1_000;

/// Help text for commands that, without `--turn`, may act on a newer failure than the one that the operator inspected.
const TURN_HELP: &str = "An unreleased message may have been redriven and failed again since you inspected it. \
                           Pass --turn with the value from `ordo dlq show` to act only on the failure that you \
                           saw.";

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Count dead letters by stage or destination, cause and reason. Default: those of all interfaces.
    Summary(Summary),
    /// List the dead letters of one interface or many.
    List(List),
    /// Show a dead letter and its history.
    Show(Show),
    /// Redrive one or more dead letters: in place if the sequence is not released yet, otherwise at the tail.
    Redrive(Redrive),
    /// Redrive a dead letter with a new payload or new headers.
    Edit(EditArgs),
    /// Discard one or more dead letters.
    Discard(Discard),
    /// Print dead letters with payload and history as JSON, one per line.
    Export(Export),
}

#[derive(Debug, clap::Args)]
pub struct Summary {
    #[command(flatten)]
    interfaces: InterfaceScopeArgs,
    #[command(flatten)]
    filter: DeadLetterFilterArgs,
}

#[derive(Debug, clap::Args)]
#[command(group(ArgGroup::new("where").required(true).args(["interface", "prefix", "names_from", "all"])))]
pub struct List {
    #[command(flatten)]
    interfaces: InterfaceScopeArgs,
    #[command(flatten)]
    filter: DeadLetterFilterArgs,
    /// List only sequences after this one.
    #[arg(long, value_name = "SEQUENCE", default_value_t = 0, conflicts_with_all = ["prefix", "names_from", "all"])]
    after: u64,
    /// Maximum number of dead letters to list. Default: all, but 1,000 in a table with --prefix or --all.
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    limit: Option<u32>,
}

#[derive(Debug, clap::Args)]
pub struct Show {
    #[command(flatten)]
    name: DeadLetterIdArgs,
    /// Include the payload. With table output, print only the payload, byte for byte unless the output is a terminal.
    #[arg(long)]
    payload: bool,
}

#[derive(Debug, clap::Args)]
#[command(after_help = TURN_HELP)]
pub struct Redrive {
    #[command(flatten)]
    selection: DeadLetterSelectionArgs,
    /// Fail instead of redriving at the tail.
    #[arg(long, requires = "sequence", conflicts_with_all = ["dry_run", "plan_id"], conflicts_with_all = BULK_OPTIONS)]
    in_place_only: bool,
    /// Begin again at the first stage, with the payload and headers as they were ingested. Needs --keep-original on an
    /// interface whose stages replace payloads.
    #[arg(long)]
    from_original: bool,
    #[command(flatten)]
    order: OrderArgs,
    /// Show what would be sent, and how that affects the order, without changing anything.
    #[arg(long)]
    dry_run: bool,
    /// With an interface's name: maximum number of dead letters to redrive, oldest first. Without it, the command
    /// fails if more than 200,000 match.
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=200_000), conflicts_with = "sequence")]
    limit: Option<u32>,
    /// Confirm that --all without an interface's name selects all interfaces. Not needed with --group or --dry-run.
    #[arg(long)]
    yes: bool,
}

#[derive(Debug, clap::Args)]
#[command(after_help = TURN_HELP)]
pub struct EditArgs {
    #[command(flatten)]
    name: DeadLetterIdArgs,
    /// Act only if the message is still at this turn, as shown by `ordo dlq show`.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    #[arg(conflicts_with_all = ["set_key", "dry_run", "plan_id"])]
    turn: Option<u32>,
    #[command(flatten)]
    edit: Edit,
    #[command(flatten)]
    order: OrderArgs,
    /// Show what would be sent, without changing anything.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    plan: ExpectedPlan,
    #[command(flatten)]
    expected: ExpectedInstance,
}

#[derive(Debug, clap::Args)]
#[command(after_help = TURN_HELP)]
pub struct Discard {
    #[command(flatten)]
    selection: DeadLetterSelectionArgs,
    /// List what would be discarded, without changing anything.
    #[arg(long)]
    dry_run: bool,
    /// Confirm that --all without an interface's name selects all interfaces. Not needed with --group or --dry-run.
    #[arg(long)]
    yes: bool,
}

#[derive(Debug, clap::Args)]
#[command(group(ArgGroup::new("where").required(true).args(["interface", "prefix", "names_from", "all"])))]
pub struct Export {
    #[command(flatten)]
    interfaces: InterfaceScopeArgs,
    #[command(flatten)]
    filter: DeadLetterFilterArgs,
}

pub async fn run(global: &Global, mut command: Command) -> Result<()> {
    let admin = global.admin()?;
    match &mut command {
        Command::Summary(Summary { interfaces, .. })
        | Command::List(List { interfaces, .. })
        | Command::Export(Export { interfaces, .. }) => {
            interfaces.names.keep_with_dead_letters(&admin).await?;
        }
        Command::Redrive(Redrive { selection, .. })
        | Command::Discard(Discard { selection, .. }) => {
            selection.names.keep_with_dead_letters(&admin).await?;
        }
        Command::Show(_) | Command::Edit(_) => {}
    }
    let output = Output::new(global.output);
    match command {
        Command::Summary(Summary { interfaces, filter }) => {
            across::summary(
                &admin,
                output,
                interfaces.with_filter(read_only_filter(&filter)),
            )
            .await
        }
        Command::List(list) => {
            let limit = list.limit.map_or(usize::MAX, |limit| limit as usize);
            let filter = read_only_filter(&list.filter);
            let Some(interface) = &list.interfaces.interface else {
                return across::list(
                    &admin,
                    output,
                    list.interfaces.with_filter(filter),
                    list.limit,
                )
                .await;
            };
            let one_more = limit.saturating_add(1);
            let (mut dead_letters, withheld) =
                fetch_dead_letters(&admin, interface, &filter, list.after, one_more).await?;
            if dead_letters.len() > limit {
                dead_letters.truncate(limit);
                note_cut_off(limit);
            }
            rows(output, dead_letters, withheld)
        }
        Command::Show(show) => {
            let destination = show.name.destination(&admin).await?;
            let DeadLetterIdArgs {
                interface,
                sequence,
                ..
            } = show.name;
            let dead_letter = admin
                .get_dead_letter(&interface, sequence, &destination)
                .await?;
            if show.payload && dead_letter.withheld {
                return Err(needs_reader("reading a payload"));
            }
            if show.payload && !output.is_json() {
                return output::payload(&dead_letter.payload);
            }
            output.card(&DeadLetter::new(dead_letter, show.payload))
        }
        Command::Redrive(args) => redrive::run(&admin, output, args).await,
        Command::Edit(args) => redrive::edit(&admin, output, args).await,
        Command::Discard(args) => discard::run(&admin, output, args).await,
        Command::Export(args) => export::run(&admin, output, args).await,
    }
}

fn note_cut_off(limit: usize) {
    output::note(&format!(
        "more dead letters match; the list was cut off at --limit {limit}"
    ));
}

/// Converts the filter of a read-only command. A blank option only causes a note here, whereas commands that change
/// dead letters refuse it.
fn read_only_filter(filter: &DeadLetterFilterArgs) -> DeadLetterFilter {
    if let Some(option) = filter.blank_option() {
        output::note(&format!("{option} is empty and matches every dead letter"));
    }
    filter.to_proto()
}

fn rows(output: Output, dead_letters: Vec<proto::DeadLetter>, withheld: bool) -> Result<()> {
    let rows: Vec<_> = dead_letters
        .into_iter()
        .map(|dead_letter| DeadLetterRow::new(dead_letter, withheld))
        .collect();
    output.rows(&rows, "no dead letters")
}

/// Identifies the single dead letter that `selection` and `sequence` refer to.
fn name_of(selection: DeadLetterSelectionArgs, sequence: u64) -> DeadLetterIdArgs {
    DeadLetterIdArgs {
        interface: selection.interface.unwrap_or_default(),
        sequence,
        destination: selection.filter.destination,
    }
}

/// Prints notes about dead letters that matched the filter but were not processed.
fn note_left_out(more: bool, being_redriven: u64, key_held: u64) {
    if more {
        eprintln!("more dead letters match");
    }
    if being_redriven > 0 {
        eprintln!(
            "{being_redriven} matching dead letters were left out: they are already being redriven"
        );
    }
    if key_held > 0 {
        eprintln!(
            "{key_held} matching dead letters were left out: their key is held; see `ordo held`"
        );
    }
}

#[cfg(test)]
mod tests {

    use clap::Parser;

    use super::Command;
    use crate::cli::{self, Cli};

    fn parse(line: &str) -> Result<Command, clap::Error> {
        let words = ["ordo", "dlq"].into_iter().chain(line.split(' '));
        match Cli::try_parse_from(words)?.command {
            cli::Command::Dlq(command) => Ok(command),
            _ => panic!("not dlq"),
        }
    }

    #[test]
    fn many_dead_letters_are_changed_only_where_a_filter_or_all_says_so() {
        let is_enough = |line: &str| match parse(line).unwrap() {
            Command::Redrive(redrive) => redrive.selection.check().is_ok(),
            Command::Discard(discard) => discard.selection.check().is_ok(),
            _ => panic!("neither redrive nor discard"),
        };
        for line in [
            "redrive RAD 7",
            "redrive RAD 7 --destination lab --dry-run",
            "redrive RAD 7 --turn 2",
            "discard RAD 7 --turn 2",
            "redrive RAD --stage validate --limit 5",
            "redrive RAD --all --dry-run",
            "discard RAD --cause delivery_rejected --older-than 7d",
            "discard RAD --key hex:ff --reason PID-3",
            "redrive RAD --group 0123456789ab",
            "redrive --prefix lab/",
            "discard --all --group 0123456789ab --dry-run",
        ] {
            assert!(is_enough(line), "{line}");
        }
        assert!(!is_enough("redrive RAD") && !is_enough("discard RAD --dry-run"));
        for option in ["--stage=", "--destination=", "--reason=\t"] {
            for command in ["discard RAD", "redrive RAD", "discard RAD --cause losses"] {
                assert!(!is_enough(&format!("{command} {option}")), "{option}");
            }
        }
        for wrong in [
            "redrive RAD 7 --stage validate",
            "redrive RAD 7 --all",
            "redrive RAD --all --in-place-only",
            "discard RAD --all --turn 2",
            "discard RAD --stage validate --turn 2",
            "redrive RAD --cause bad_luck",
            "discard RAD --older-than long",
            "edit RAD 7",
            "edit RAD 7 --set-key P1 --from-original",
            "redrive --group 0123456789ab",
            "redrive RAD --prefix lab/",
            "discard --prefix=",
            "discard  --all",
            "list",
            "list --all --after 3",
        ] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}
