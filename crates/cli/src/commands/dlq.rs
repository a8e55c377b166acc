//! `ordo dlq`.

mod across;
mod filter;
pub mod in_order;
mod originals;

use anyhow::{Context, Result, bail};
use clap::ArgGroup;
use futures_util::{StreamExt, TryStreamExt, stream};
use ordo_client::proto::{
    DeadLetterFilter, DiscardDeadLetterRequest, DiscardDeadLettersRequest,
    RedriveDeadLetterRequest, RedriveDeadLettersRequest, RedriveDeadLettersResponse,
};
use ordo_client::{Admin, CallError, Reason, proto};
use ordo_model::dead_letters::{Action, from_original};
use ordo_model::resend::RepairPlan;
use serde_json::json;

use self::filter::{Filter, Interfaces, Name, OF_MANY, Selection, all};
use self::in_order::InOrder;
use super::resolve::{Edit, edited_dead_letter};
use super::{needs_reader, planned, require_interfaces};
use crate::args::Global;
use crate::commands::expected::{ExpectedInstance, ExpectedPlan};
use crate::exit::UsageError;
use crate::output::{self, Output};
use crate::views::{DeadLetter, DeadLetterRow, RedriveRow, overtaken};

/// Dead letters fetched at once for an export.
const FETCHED_AT_ONCE: usize = 8;
/// Dead letters listed at once across interfaces.
const LISTED_AT_ONCE: u32 = 1_000;

/// For commands that may be about another failure than the one that the operator has seen.
const OF_ANY_TURN: &str = "An unreleased message may have been redriven and failed again since you inspected it. \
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
    interfaces: Interfaces,
    #[command(flatten)]
    filter: Filter,
}

#[derive(Debug, clap::Args)]
#[command(group(ArgGroup::new("where").required(true).args(["interface", "prefix", "names_from", "all"])))]
pub struct List {
    #[command(flatten)]
    interfaces: Interfaces,
    #[command(flatten)]
    filter: Filter,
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
    name: Name,
    /// Include the payload. With table output, print only the payload, byte for byte unless the output is a terminal.
    #[arg(long)]
    payload: bool,
}

#[derive(Debug, clap::Args)]
#[command(after_help = OF_ANY_TURN)]
pub struct Redrive {
    #[command(flatten)]
    selection: Selection,
    /// Fail instead of redriving at the tail.
    #[arg(long, requires = "sequence", conflicts_with = "dry_run", conflicts_with_all = OF_MANY)]
    in_place_only: bool,
    /// Begin again at the first stage, with the payload and headers as they were ingested. A filter may then select at
    /// most 10,000 dead letters. Needs feature level 5, and --keep-original on an interface whose stages replace payloads.
    #[arg(long, conflicts_with = "limit")]
    from_original: bool,
    /// Keep the order of each key: move its later waiting messages behind the redriven one, and send its later delivered
    /// ones again. The output is then that of `ordo resend`. Needs feature level 7.
    #[arg(long)]
    repeat_later: bool,
    /// Show how the redrive would affect message order, without changing anything.
    #[arg(long)]
    dry_run: bool,
    /// With an interface's name: maximum number of dead letters to redrive, oldest first. Default and
    /// maximum: 10,000.
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=10_000), conflicts_with = "sequence")]
    limit: Option<u32>,
    /// Confirm that --all without an interface's name selects all interfaces. Not needed with --group or --dry-run.
    #[arg(long)]
    yes: bool,
}

#[derive(Debug, clap::Args)]
#[command(after_help = OF_ANY_TURN)]
pub struct EditArgs {
    #[command(flatten)]
    name: Name,
    /// Act only if the message is still at this turn, as shown by `ordo dlq show`.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    #[arg(conflicts_with_all = ["repeat_later", "set_key", "dry_run", "plan_id"])]
    turn: Option<u32>,
    #[command(flatten)]
    edit: Edit,
    /// Keep the order of each key: move its later waiting messages behind the redriven one, and send its later delivered
    /// ones again. The output is then that of `ordo resend`. Needs feature level 7.
    #[arg(long)]
    repeat_later: bool,
    /// Give the message this key, as when the patient was wrong. Needs feature level 7.
    #[arg(long, value_name = "KEY", value_parser = crate::values::key, conflicts_with = "from_original")]
    set_key: Option<bytes::Bytes>,
    /// Show what would be sent, without changing anything. Needs feature level 7.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    plan: ExpectedPlan,
    #[command(flatten)]
    expected: ExpectedInstance,
}

#[derive(Debug, clap::Args)]
#[command(after_help = OF_ANY_TURN)]
pub struct Discard {
    #[command(flatten)]
    selection: Selection,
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
    interfaces: Interfaces,
    #[command(flatten)]
    filter: Filter,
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
            across::summary(&admin, output, interfaces.with(for_reading(&filter))).await
        }
        Command::List(list) => {
            let limit = list.limit.map_or(usize::MAX, |limit| limit as usize);
            let filter = for_reading(&list.filter);
            let Some(interface) = &list.interfaces.interface else {
                return across::list(&admin, output, list.interfaces.with(filter), list.limit)
                    .await;
            };
            let one_more = limit.saturating_add(1);
            let (mut dead_letters, withheld) =
                all(&admin, interface, &filter, list.after, one_more).await?;
            if dead_letters.len() > limit {
                dead_letters.truncate(limit);
                note_cut_off(limit);
            }
            rows(output, dead_letters, withheld)
        }
        Command::Show(show) => {
            let destination = show.name.destination(&admin).await?;
            let Name {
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
        Command::Redrive(redrive) => {
            redrive.selection.check()?;
            redrive
                .selection
                .check_confirmed(redrive.yes || redrive.dry_run)?;
            if redrive.is_repair() {
                return redrive.repair(&admin, output).await;
            }
            let admin = redrive.selection.admin(&admin, redrive.dry_run).await?;
            redrive.confirm(&admin).await?;
            match redrive.selection.sequence {
                Some(sequence) => redrive_one(&admin, output, redrive, sequence).await,
                None if redrive.from_original && !redrive.dry_run => {
                    originals::redrive(&admin, output, &redrive.selection).await
                }
                None if redrive.selection.interface.is_none() => {
                    if redrive.limit.is_some() {
                        bail!(UsageError("--limit needs an interface's name".to_owned()));
                    }
                    let selection = &redrive.selection;
                    across::change(&admin, output, Action::Redrive, selection, redrive.dry_run)
                        .await
                }
                None => redrive_many(&admin, output, redrive).await,
            }
        }
        Command::Edit(EditArgs {
            name,
            turn,
            edit,
            expected,
            repeat_later,
            set_key,
            dry_run,
            plan,
        }) => {
            let admin = expected.pin(&admin, &name.interface, false).await?;
            let destination = name.destination(&admin).await?;
            let interface = &name.interface;
            let sequence = name.sequence;
            let edit = edited_dead_letter(&admin, interface, sequence, &destination, edit).await?;
            let selected = in_order::one(&admin, interface, sequence, &destination).await?;
            let in_order = InOrder {
                repeat_later,
                dry_run,
                plan: &plan,
                key: set_key,
            };
            if in_order.is_wanted() {
                expected.check(&admin, interface).await?;
                return in_order.run(&admin, output, selected, Some(edit)).await;
            }
            let forecast =
                RepairPlan::of_plain_redrive(&admin, vec![selected], edit.from_original).await?;
            planned::confirm(&forecast.risks_without_moves()).await?;
            let request = RedriveDeadLetterRequest {
                interface: name.interface,
                sequence,
                destination,
                in_place_only: false,
                edit: Some(edit),
                turn: turn.unwrap_or(0),
            };
            redriven(&admin, output, request).await
        }
        Command::Discard(discard) => {
            discard.selection.check()?;
            discard
                .selection
                .check_confirmed(discard.yes || discard.dry_run)?;
            let admin = discard.selection.admin(&admin, discard.dry_run).await?;
            self::discard(&admin, output, discard).await
        }
        Command::Export(export) => self::export(&admin, output, export).await,
    }
}

fn note_cut_off(limit: usize) {
    output::note(&format!(
        "more dead letters match; the list was cut off at --limit {limit}"
    ));
}

/// Converts the filter of a command that changes nothing.
fn for_reading(filter: &Filter) -> DeadLetterFilter {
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

/// Names the dead letter of a selection that has a sequence.
fn name_of(selection: Selection, sequence: u64) -> Name {
    Name {
        interface: selection.interface.unwrap_or_default(),
        sequence,
        destination: selection.filter.destination,
    }
}

async fn redrive_one(admin: &Admin, output: Output, redrive: Redrive, sequence: u64) -> Result<()> {
    let turn = redrive.selection.turn.unwrap_or(0);
    let name = name_of(redrive.selection, sequence);
    let destination = name.destination(admin).await?;
    let interface = name.interface;
    if redrive.dry_run {
        return dry_run_of_one(admin, output, &interface, sequence, &destination).await;
    }
    let request = RedriveDeadLetterRequest {
        interface,
        sequence,
        destination,
        in_place_only: redrive.in_place_only,
        edit: redrive.from_original.then(from_original),
        turn,
    };
    redriven(admin, output, request).await
}

/// Redrives a dead letter and says where it is now.
async fn redriven(admin: &Admin, output: Output, request: RedriveDeadLetterRequest) -> Result<()> {
    let name = format!("{} #{}", request.interface, request.sequence);
    let contents = match &request.edit {
        Some(edit) if edit.from_original => ", from its original",
        Some(_) => ", with the new contents",
        None => "",
    };
    let answer = admin.redrive_dead_letter_with(request).await?;
    let mut sentence = if answer.in_place {
        format!("{name} was redriven in place{contents}")
    } else {
        let sequence = answer.sequence;
        format!("{name} was redriven at the tail as #{sequence}{contents}")
    };
    if answer.overtaken_by_key > 0 {
        sentence.push_str(&format!("\n{}", overtaken(answer.overtaken_by_key)));
    }
    let object = json!({
        "in_place": answer.in_place,
        "sequence": answer.sequence,
        "overtaken_by_key": answer.overtaken_by_key,
        "is_order_unknown": answer.is_order_unknown,
    });
    output.done(&sentence, &object)
}

/// A node tells this of all that fit a filter: of one dead letter, by the moment in which it failed.
async fn dry_run_of_one(
    admin: &Admin,
    output: Output,
    interface: &str,
    sequence: u64,
    destination: &str,
) -> Result<()> {
    let call = admin.get_dead_letter(interface, sequence, destination);
    let dead_letter = call.await?.dead_letter.unwrap_or_default();
    let request = RedriveDeadLettersRequest {
        interface: interface.to_owned(),
        filter: Some(DeadLetterFilter {
            destination: destination.to_owned(),
            failed_from_ms: dead_letter.failed_at_ms,
            failed_before_ms: dead_letter.failed_at_ms + 1,
            ..DeadLetterFilter::default()
        }),
        limit: 0,
        dry_run: true,
    };
    let mut answer = admin.redrive_dead_letters(request).await?;
    answer
        .redrives
        .retain(|redrive| redrive.sequence == sequence && redrive.destination == destination);
    if !answer.redrives.is_empty() {
        (answer.being_redriven, answer.key_held) = (0, 0);
    }
    warn_of_unserved(admin, interface, &dead_letter.stages_left).await;
    answer.more = false;
    redrive_rows(output, answer)
}

async fn redrive_many(admin: &Admin, output: Output, redrive: Redrive) -> Result<()> {
    // With other filters, scripts rely on status 0 although some are left out.
    let needs_all = redrive.selection.has_group() && !redrive.dry_run;
    let interface = redrive.selection.interface.unwrap_or_default();
    let request = RedriveDeadLettersRequest {
        interface: interface.clone(),
        filter: Some(redrive.selection.filter.to_proto()),
        limit: redrive.limit.unwrap_or(0),
        dry_run: redrive.dry_run,
    };
    let answer = admin.redrive_dead_letters(request).await?;
    if redrive.dry_run {
        warn_of_unserved(admin, &interface, &answer.stages).await;
    }
    let key_held = answer.key_held;
    let printed = redrive_rows(output, answer);
    if needs_all {
        across::require_no_held_key(key_held)?;
    }
    printed
}

async fn warn_of_unserved(admin: &Admin, interface: &str, stages: &[String]) {
    for warning in ordo_model::stages::unserved(admin, interface, stages).await {
        output::note(&format!("warning: {warning}"));
    }
}

fn redrive_rows(output: Output, answer: RedriveDeadLettersResponse) -> Result<()> {
    let redrives = answer.redrives.iter();
    let out_of_order = redrives
        .filter(|redrive| redrive.overtaken_by_key > 0)
        .count();
    let rows: Vec<_> = answer.redrives.into_iter().map(RedriveRow::from).collect();
    output.rows(&rows, "no dead letters that can be redriven now")?;
    if out_of_order > 0 {
        output.remark(&format!(
            "warning: out of order within a key: later messages with the same key are delivered before {out_of_order} of these"
        ))?;
    }
    if answer.keys_counted_from > 1 {
        let from = answer.keys_counted_from;
        eprintln!("messages with the same key are counted starting at #{from}");
    }
    note_left(answer.more, answer.being_redriven, answer.key_held);
    Ok(())
}

/// Reports what matches and was left out.
fn note_left(more: bool, being_redriven: u64, key_held: u64) {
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

async fn discard(admin: &Admin, output: Output, discard: Discard) -> Result<()> {
    let selection = discard.selection;
    if selection.interface.is_none() {
        return across::change(admin, output, Action::Discard, &selection, discard.dry_run).await;
    }
    let Some(sequence) = selection.sequence else {
        return discard_many(admin, output, selection, discard.dry_run).await;
    };
    let turn = selection.turn.unwrap_or(0);
    let name = name_of(selection, sequence);
    let destination = name.destination(admin).await?;
    let interface = name.interface;
    if discard.dry_run {
        let found = admin
            .get_dead_letter(&interface, sequence, &destination)
            .await?;
        return rows(
            output,
            found.dead_letter.into_iter().collect(),
            found.withheld,
        );
    }
    let sentence = format!("discarded the dead letter of {interface} #{sequence}");
    let object = json!({ "interface": interface, "sequence": sequence, "discarded": true });
    let request = DiscardDeadLetterRequest {
        interface,
        sequence,
        destination,
        turn,
    };
    admin.discard_dead_letter_with(request).await?;
    output.done(&sentence, &object)
}

async fn discard_many(
    admin: &Admin,
    output: Output,
    selection: Selection,
    dry_run: bool,
) -> Result<()> {
    let needs_all = selection.has_group();
    let interface = selection.interface.unwrap_or_default();
    let request = DiscardDeadLettersRequest {
        interface: interface.clone(),
        filter: Some(selection.filter.to_proto()),
        limit: 0,
        dry_run,
    };
    let mut answer = admin.discard_dead_letters(request.clone()).await?;
    if dry_run {
        rows(output, answer.dead_letters, answer.withheld)?;
        note_left(answer.more, answer.being_redriven, answer.key_held);
        return Ok(());
    }
    let mut discarded = answer.dead_letters.len();
    while answer.more && !answer.dead_letters.is_empty() {
        let more = admin.discard_dead_letters(request.clone()).await;
        answer =
            more.with_context(|| format!("failed after discarding {discarded} dead letters"))?;
        discarded += answer.dead_letters.len();
    }
    let object = json!({ "interface": interface, "discarded": discarded });
    let printed = output.done(
        &format!("discarded {discarded} dead letters of {interface}"),
        &object,
    );
    note_left(answer.more, answer.being_redriven, answer.key_held);
    if needs_all {
        across::require_no_held_key(answer.key_held)?;
    }
    printed
}

async fn export(admin: &Admin, output: Output, export: Export) -> Result<()> {
    let selection = export.interfaces.with(for_reading(&export.filter));
    if !selection.interface.is_empty() {
        let (found, withheld) = all(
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
