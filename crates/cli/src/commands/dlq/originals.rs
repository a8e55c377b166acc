//! `ordo dlq redrive --from-original` for all dead letters that match a filter.

use anyhow::{Context, Result, bail};
use ordo_client::proto::{DeadLetter, RedriveDeadLetterRequest};
use ordo_client::{Admin, Reason};
use ordo_operations::dead_letters::{Action, DeadLetterPlan, from_original};
use ordo_wire::units::counted;
use serde_json::json;

use super::filter::{DeadLetterSelectionArgs, fetch_dead_letters};
use crate::exit::UsageError;
use crate::output::Output;
use crate::views::overtaken;

const DEAD_LETTERS_MAX: u64 = 10_000;

/// Redrives the matching dead letters from their originals, with one call each, in order of origin. Stops at the first
/// error other than a held key, because later messages would overtake the failed message.
pub async fn redrive(
    admin: &Admin,
    output: Output,
    selection: &DeadLetterSelectionArgs,
) -> Result<()> {
    let matching = selection.to_bulk_selection();
    let filter = matching.filter.clone();
    let plan = DeadLetterPlan::confirmed(
        admin,
        Action::Redrive,
        matching,
        selection.plan.id().as_deref(),
    )
    .await?;
    if plan.summary.dead_letters > DEAD_LETTERS_MAX {
        bail!(UsageError(format!(
            "{} dead letters match; --from-original allows at most {DEAD_LETTERS_MAX}, so narrow the filter",
            plan.summary.dead_letters
        )));
    }
    let mut redriven = 0;
    let mut later = 0;
    let mut being_redriven = 0;
    let mut key_held = 0;
    for target in &plan.summary.interfaces {
        let mut admin = admin
            .clone()
            .for_instance(&target.interface, &target.instance);
        if filter.key.is_empty() {
            admin = admin.without_contents();
        }
        let (mut found, _) = fetch_dead_letters(
            &admin,
            &target.interface,
            &filter,
            0,
            DEAD_LETTERS_MAX as usize,
        )
        .await?;
        found.retain(|dead_letter| {
            dead_letter.sequence <= target.through_sequence
                && dead_letter.failed_at_ms <= target.last_failed_at_ms
        });
        found.sort_by_key(|dead_letter| (dead_letter.origin, dead_letter.sequence));
        for dead_letter in found {
            if dead_letter.redriven_as != 0 {
                being_redriven += 1;
                continue;
            }
            let sequence = dead_letter.sequence;
            match admin.redrive_dead_letter_with(request(dead_letter)).await {
                Err(error) if error.refusal().reason == Reason::Held => key_held += 1,
                answer => {
                    let done = counted(redriven, "dead letter");
                    let failed = || {
                        format!(
                            "stopped at {} #{sequence} after redriving {done}",
                            target.interface
                        )
                    };
                    later += answer.with_context(failed)?.overtaken_by_key;
                    redriven += 1;
                }
            }
        }
    }
    let mut sentence = format!(
        "redrove {} from the original",
        counted(redriven, "dead letter")
    );
    if later > 0 {
        sentence += &format!("\n{}", overtaken(later));
    }
    let object = json!({ "redriven": redriven, "overtaken_by_key": later, "being_redriven": being_redriven, "key_held": key_held });
    let printed = output.done(&sentence, &object);
    super::note_left_out(false, being_redriven, 0);
    super::across::require_no_held_key(key_held)?;
    printed
}

fn request(dead_letter: DeadLetter) -> RedriveDeadLetterRequest {
    RedriveDeadLetterRequest {
        interface: dead_letter.interface,
        sequence: dead_letter.sequence,
        destination: dead_letter.destination,
        in_place_only: false,
        edit: Some(from_original()),
        turn: dead_letter.turn,
    }
}
