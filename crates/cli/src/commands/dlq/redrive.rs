//! `ordo dlq redrive` and `ordo dlq edit`.

use anyhow::{Result, bail};
use ordo_client::Admin;
use ordo_client::proto::{
    DeadLetterFilter, RedriveDeadLetterRequest, RedriveDeadLettersRequest,
    RedriveDeadLettersResponse,
};
use ordo_operations::dead_letters::{Action, from_original};
use ordo_operations::resend::RepairPlan;
use serde_json::json;

use super::in_order::{self, OrderedRedriveOptions};
use super::{EditArgs, Redrive, across, name_of, note_left_out, originals};
use crate::commands::planned;
use crate::exit::UsageError;
use crate::output::{self, Output};
use crate::views::{RedriveRow, overtaken};

pub async fn run(admin: &Admin, output: Output, redrive: Redrive) -> Result<()> {
    redrive.selection.check()?;
    redrive
        .selection
        .check_confirmed(redrive.yes || redrive.dry_run)?;
    if redrive.is_repair() {
        return redrive.repair(admin, output).await;
    }
    let admin = &redrive.selection.admin(admin, redrive.dry_run).await?;
    redrive.warn_about_order(admin).await;
    match redrive.selection.sequence {
        Some(sequence) => redrive_one(admin, output, redrive, sequence).await,
        None if redrive.from_original && !redrive.dry_run => {
            originals::redrive(admin, output, &redrive.selection).await
        }
        None if redrive.selection.interface.is_none() => {
            if redrive.limit.is_some() {
                bail!(UsageError("--limit needs an interface's name".to_owned()));
            }
            let selection = &redrive.selection;
            across::change(admin, output, Action::Redrive, selection, redrive.dry_run).await
        }
        None => redrive_many(admin, output, redrive).await,
    }
}

pub async fn edit(admin: &Admin, output: Output, args: EditArgs) -> Result<()> {
    let name = args.name;
    let admin = &args.expected.pin(admin, &name.interface, false).await?;
    let destination = name.destination(admin).await?;
    let interface = &name.interface;
    let sequence = name.sequence;
    let in_order = OrderedRedriveOptions {
        repeat_later: args.repeat_later,
        dry_run: args.dry_run,
        plan: &args.plan,
        key: args.edit.set_key.clone(),
    };
    let edit = args
        .edit
        .apply_to_dead_letter(admin, interface, sequence, &destination)
        .await?;
    let selected = in_order::select_dead_letter(admin, interface, sequence, &destination).await?;
    if in_order.is_repair() {
        args.expected.check(admin, interface).await?;
        return in_order.run(admin, output, selected, Some(edit)).await;
    }
    let forecast = RepairPlan::of_plain_redrive(admin, vec![selected], edit.from_original).await;
    planned::warn(&forecast.risks_without_moves());
    let request = RedriveDeadLetterRequest {
        interface: name.interface,
        sequence,
        destination,
        in_place_only: false,
        edit: Some(edit),
        turn: args.turn.unwrap_or(0),
    };
    redrive_and_print(admin, output, request).await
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
    redrive_and_print(admin, output, request).await
}

/// Redrives one dead letter, and prints whether it was redriven in place or at the tail.
async fn redrive_and_print(
    admin: &Admin,
    output: Output,
    request: RedriveDeadLetterRequest,
) -> Result<()> {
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

/// Previews the redrive of one dead letter. Nodes offer a dry run only for a filter, so this filters by the millisecond
/// of the failure and drops any other matches from the response.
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
    // Only `--group` makes it an error to leave out dead letters with a held key. With other filters, scripts rely on
    // exit status 0.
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
    for warning in ordo_operations::stages::unserved(admin, interface, stages).await {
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
    note_left_out(answer.more, answer.being_redriven, answer.key_held);
    Ok(())
}
