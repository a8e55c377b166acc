//! `ordo dlq discard`: discards one dead letter, or all that match a filter.

use anyhow::{Context, Result};
use ordo_client::Admin;
use ordo_client::proto::{DiscardDeadLetterRequest, DiscardDeadLettersRequest, RepairKind};
use ordo_operations::resend::{RepairPlan, SelectedSequences};
use serde_json::json;

use super::filter::{DeadLetterIdArgs, DeadLetterSelectionArgs};
use super::redrive::NamedDeadLetter;
use super::{Discard, across, name_of, note_left_out, rows};
use crate::commands::planned;
use crate::output::Output;

pub async fn run(admin: &Admin, output: Output, discard: Discard) -> Result<()> {
    discard.selection.check()?;
    discard
        .selection
        .check_confirmed(discard.yes || discard.dry_run)?;
    let admin = &discard.selection.admin(admin, discard.dry_run).await?;
    // Ignore an error here, because the discard itself reports it.
    if let Ok(selected) = select(admin, &discard.selection).await {
        let plan = RepairPlan::for_warnings(admin, selected, RepairKind::Redrive.into()).await;
        planned::warn(&plan.risks_of_corrections());
    }
    let selection = discard.selection;
    if selection.interface.is_none() {
        return across::discard(admin, output, &selection, discard.dry_run).await;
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

/// Selects the dead letters for the warning about later messages, which a sender's correction would arrive after.
async fn select(
    admin: &Admin,
    selection: &DeadLetterSelectionArgs,
) -> Result<Vec<SelectedSequences>> {
    let matching = selection.to_bulk_selection();
    let Some(sequence) = selection.sequence else {
        return Ok(SelectedSequences::dead_letters(admin, &matching).await?);
    };
    let name = DeadLetterIdArgs {
        interface: matching.interface,
        sequence,
        destination: selection.filter.destination.clone(),
    };
    let dead_letter = NamedDeadLetter {
        destination: name.destination(&admin.clone().without_contents()).await?,
        interface: name.interface,
        sequence,
    };
    Ok(vec![dead_letter.select(admin).await?])
}

async fn discard_many(
    admin: &Admin,
    output: Output,
    selection: DeadLetterSelectionArgs,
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
        note_left_out(answer.more, answer.being_redriven, answer.key_held);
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
    note_left_out(answer.more, answer.being_redriven, answer.key_held);
    if needs_all {
        across::require_no_held_key(answer.key_held)?;
    }
    printed
}
