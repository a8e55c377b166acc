//! The console actions that redrive or discard several dead letters: all that match a filter, or those selected in a
//! list.
//!
//! A redrive of either kind is one repair. A filter may match any number of dead letters to discard, so a
//! [`DeadLetterPlan`] discards them in bulk, interface by interface. The nodes cannot filter by an explicit list, so
//! selected dead letters are discarded one by one, each conditional on the turn that the preview showed.

mod form;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use axum::http::{StatusCode, Uri};
use futures_util::{StreamExt, TryStreamExt, stream};
use ordo_client::proto::{DeadLetter, Role};
use ordo_client::{Admin, CallError};
use ordo_operations::DeadLetterRow;
use ordo_operations::dead_letters::{self, Action as DeadLetterAction, DeadLetterPlan, Effect};
use ordo_operations::resend::{RepairOptions, SelectedSequences};
use serde::Deserialize;

use self::form::DeadLetterRef;
use super::decide::{FROM_ORIGINAL, discard_request};
use super::{
    Outcome, PreparedAction, Preview, ROWS_MAX, Row, counted, nothing_to_do, require_instance,
    resend,
};
use crate::console::dead_letters::Filter;
use crate::console::{EXACT_REASONS_MAX, admin_without_contents, dead_letters_of, require_role};
use crate::console::{PageFailure, number, parse_query};
use crate::places;
use crate::session::Visitor;

/// Maximum number of interfaces on which a preview makes a dry run.
const DRY_RUN_INTERFACES_MAX: usize = 32;
/// Maximum total number of dead letters on the interfaces of a preview's dry run. The first interface is always
/// included.
const DRY_RUN_DEAD_LETTERS_MAX: u64 = 2_000;
/// Maximum number of dead letter groups whose reasons a preview lists.
const REASONS_MAX: usize = 3;
/// Maximum number of concurrent calls while a preview reads the selected dead letters.
const CONCURRENT_CALLS_MAX: usize = 8;

#[derive(Deserialize)]
struct SelectAllQuery {
    all: Option<String>,
}

/// Prepares a redrive or discard of all dead letters that match the filter in the URL.
pub(super) async fn prepare_matching(
    visitor: &Visitor,
    action: DeadLetterAction,
    uri: &Uri,
) -> Result<PreparedAction, PageFailure> {
    let filter: Filter = parse_query(uri)?;
    if filter.is_empty() && parse_query::<SelectAllQuery>(uri)?.all.is_none() {
        return Err(PageFailure::invalid("The address selects no dead letters."));
    }
    let forbidden = || {
        let text = "This needs the role operator on the interfaces of these dead letters.";
        PageFailure::new(StatusCode::FORBIDDEN, text)
    };
    if !visitor.may_somewhere(Role::Operator) {
        return Err(forbidden());
    }
    let _place = places::try_acquire()?;
    let admin = admin_without_contents(visitor);
    let mut plan = DeadLetterPlan::new(&admin, action, filter.selection()?).await?;
    plan.count_reasons(&admin).await?;
    let matching = plan.summary.dead_letters;
    let summary = &mut plan.summary;
    summary
        .interfaces
        .retain(|entry| visitor.may(Role::Operator, &entry.interface));
    summary.dead_letters = summary
        .interfaces
        .iter()
        .map(|entry| entry.dead_letters)
        .sum();
    let total = match (matching, summary.dead_letters) {
        (0, _) => {
            return Err(nothing_to_do(
                "No dead letter matches. Someone may have resolved them already.",
            ));
        }
        (_, 0) => return Err(forbidden()),
        (_, total) => total,
    };
    let mut preview = summary_preview(&plan);
    preview.facts.splice(0..0, filter.facts());
    preview.back = filter.link();
    if total < matching {
        preview.warnings.push(format!(
            "Left out: {} on interfaces where you lack the role operator.",
            counted(matching - total, "dead letter")
        ));
    }
    if action == DeadLetterAction::Redrive {
        let mut selected = SelectedSequences::dead_letters(&admin, &filter.selection()?).await?;
        selected.retain(|selected| visitor.may(Role::Operator, &selected.interface));
        let count = selected
            .iter()
            .map(|selected| selected.sequences.len() as u64);
        let count = count.sum();
        if count == 0 {
            return Err(nothing_to_do(
                "These dead letters are already being redriven, or parked behind a held key.",
            )
            .with_link("Show holds", "/holds"));
        }
        set_title(&mut preview, action, count, total);
        if total == matching {
            preview.command = filter.command("redrive", "");
        }
        return resend::redrive(visitor, selected, RepairOptions::default(), preview).await;
    }
    if total == matching {
        preview.command = filter.confirmed_command("discard", &plan);
    }
    discard_matching(&admin, plan, preview).await
}

/// Completes the preview of a discard with a dry run on the first interfaces, and prepares the discard.
async fn discard_matching(
    admin: &Admin,
    plan: DeadLetterPlan,
    mut preview: Preview,
) -> Result<PreparedAction, PageFailure> {
    let total = plan.summary.dead_letters;
    let mut dead_letters = 0;
    let tried = plan.summary.interfaces.iter().take(DRY_RUN_INTERFACES_MAX);
    let tried = tried.take_while(|entry| {
        dead_letters += entry.dead_letters;
        dead_letters <= DRY_RUN_DEAD_LETTERS_MAX
    });
    let tried = tried.count().max(1);
    let tried = plan.preview(admin, tried).await;
    require_effect(total, tried.total)?;
    if tried.total.examined < total {
        preview.effects.push(format!(
            "The numbers that follow are for the first {} of the {} dead letters.",
            number(tried.total.examined),
            number(total)
        ));
    } else {
        set_title(&mut preview, plan.action, tried.total.changed, total);
    }
    preview.effects.extend(tried.total.lines(messages));
    if let Some(failed) = tried
        .interfaces
        .iter()
        .find(|result| !result.error.is_empty())
    {
        let text = format!(
            "The dry run failed on {}: {}",
            failed.interface, failed.error
        );
        preview.warnings.push(text);
    }
    let done = Arc::new(AtomicU64::new(0));
    let progress = (Arc::clone(&done), total);
    let action = PreparedAction::new(preview, move |admin| async move {
        let advance = move |count| {
            done.fetch_add(count, Ordering::Relaxed);
        };
        let ran = plan.execute(&admin, advance).await;
        let failed = ran
            .interfaces
            .into_iter()
            .filter(|result| !result.error.is_empty());
        let failures = failed.map(|result| Row::failure(result.interface, 0, result.error));
        let is_unknown = ran.unknown > 0;
        result(total, ran.total, is_unknown, failures.collect())
    });
    Ok(PreparedAction { progress, ..action })
}

/// Prepares a redrive or discard of the dead letters selected in `form`. The URL carries the list's filter, for the
/// link back to the list.
pub(super) async fn prepare_selected(
    visitor: &Visitor,
    uri: &Uri,
    form: &[(String, String)],
) -> Result<PreparedAction, PageFailure> {
    let (action, names) = form::parse(form).map_err(PageFailure::invalid)?;
    for (interface, ..) in &names {
        require_role(visitor, Role::Operator, interface)?;
    }
    let count = names.len() as u64;
    let admin = admin_without_contents(visitor);
    let reads = stream::iter(names).map(|name| read(admin.clone(), name));
    let found: Vec<_> = reads.buffered(CONCURRENT_CALLS_MAX).try_collect().await?;
    let mut effect = Effect::default();
    let mut dead_letters = Vec::new();
    for found in found {
        match found {
            Some(found)
                if found.parked || found.holds_key && action == DeadLetterAction::Discard =>
            {
                effect.key_held += 1;
            }
            Some(found) if found.redriven_as == 0 => dead_letters.push(found),
            _ => effect.unavailable += 1,
        }
    }
    effect.examined = count;
    effect.changed = dead_letters.len() as u64;
    require_effect(count, effect)?;
    let mut preview = preview_of(action, effect.changed);
    preview.columns = &["Where", "Reason", ">Turn"];
    preview.rows = dead_letters.iter().map(row).collect();
    preview.back = parse_query::<Filter>(uri)?.link();
    preview.again.clone_from(&preview.back);
    if action == DeadLetterAction::Discard {
        effect.unblocks = dead_letters.iter().filter(|found| found.turn != 0).count() as u64;
        preview.effects.extend(effect.lines(messages));
        return Ok(PreparedAction::new(preview, move |admin| {
            discard(admin, dead_letters)
        }));
    }
    preview.effects.extend(effect.lines(messages));
    let from_original = form
        .iter()
        .any(|(field, value)| field == "action" && value == form::FROM_ORIGINAL);
    if from_original {
        preview.title += " from the original";
        preview.warnings.push(FROM_ORIGINAL.to_owned());
    }
    let mut selected = Vec::new();
    for dead_letter in dead_letters {
        SelectedSequences::of_row(&DeadLetterRow::new(dead_letter, true)).add_to(&mut selected);
    }
    let repair = RepairOptions {
        edit: from_original.then(dead_letters::from_original),
        ..RepairOptions::default()
    };
    resend::redrive(visitor, selected, repair, preview).await
}

/// Fails if the dry run (`effect`) examined all of the `planned` dead letters and would change none of them.
fn require_effect(planned: u64, effect: Effect) -> Result<(), PageFailure> {
    if effect.changed > 0 || effect.examined < planned {
        return Ok(());
    }
    Err(match effect.key_held {
        0 => nothing_to_do("These dead letters are already being redriven, or resolved."),
        _ => nothing_to_do("These dead letters wait for the decision about their key. Retry or skip the hold instead.")
            .with_link("Show holds", "/holds"),
    })
}

fn messages(count: u64) -> String {
    counted(count, "message")
}

/// Names the action in the preview's title and button: it changes `count` of `selected` dead letters.
fn set_title(preview: &mut Preview, action: DeadLetterAction, count: u64, selected: u64) {
    let verb = match action {
        DeadLetterAction::Redrive => "Redrive",
        DeadLetterAction::Discard => "Discard",
    };
    let all = counted(selected, "dead letter");
    preview.title = if count < selected {
        format!("{verb} {} of {all}", number(count))
    } else {
        format!("{verb} {all}")
    };
    preview.verb.clone_from(&preview.title);
}

/// Builds the common part of the preview for an action on `count` dead letters.
fn preview_of(action: DeadLetterAction, count: u64) -> Preview {
    let mut preview = Preview::default();
    set_title(&mut preview, action, count, count);
    let effect = match action {
        DeadLetterAction::Redrive => {
            "A message that is not released keeps its sequence. Any other goes to the tail, and the waiting messages \
             of its key move behind it."
        }
        DeadLetterAction::Discard => {
            preview.danger = true;
            preview.warnings.push("This cannot be undone.".to_owned());
            "The dead letters are deleted and their messages are not delivered."
        }
    };
    preview.effects.push(effect.to_owned());
    preview
}

/// Builds the preview for an action on the dead letters that `plan` has counted, with their reasons and interfaces.
fn summary_preview(plan: &DeadLetterPlan) -> Preview {
    let summary = &plan.summary;
    let mut preview = preview_of(plan.action, summary.dead_letters);
    preview
        .facts
        .push(("Interfaces", number(summary.interfaces.len() as u64)));
    for group in summary.groups.iter().take(REASONS_MAX) {
        let reason = match group.reason.as_str() {
            "" => group.cause.replace('_', " "),
            _ => group.description(),
        };
        let count = counted(group.dead_letters, "dead letter");
        preview
            .facts
            .push(("Reason", format!("{reason} ({count})")));
        let parts = group.split(EXACT_REASONS_MAX).0.iter();
        preview.facts.extend(parts.map(|part| {
            let count = counted(part.count, "dead letter");
            ("Of these", format!("{} ({count})", part.reason))
        }));
    }
    if summary.groups.iter().any(|group| group.reasons.len() > 1) {
        let text = "These dead letters have different reasons. The page of dead letters can act on each exact reason \
                    separately.";
        preview.warnings.push(text.to_owned());
    }
    let named = summary.groups.iter().take(REASONS_MAX);
    let others = summary
        .dead_letters
        .saturating_sub(named.map(|group| group.dead_letters).sum());
    if others > 0 {
        preview
            .facts
            .push(("Other reasons", counted(others, "dead letter")));
    }
    let text = "Messages that fail after this preview was made are left alone.";
    preview.effects.push(text.to_owned());
    preview.columns = &[">Dead letters", ">Through sequence"];
    let rows = summary.interfaces.iter().take(ROWS_MAX).map(|entry| Row {
        interface: entry.interface.clone(),
        sequence: 0,
        cells: vec![
            number(entry.dead_letters),
            entry.through_sequence.to_string(),
        ],
    });
    preview.rows = rows.collect();
    preview.omitted = summary.interfaces.len() - preview.rows.len();
    preview
}

async fn read(admin: Admin, name: DeadLetterRef) -> Result<Option<DeadLetter>, PageFailure> {
    let (name, sequence, destination, shown) = name;
    let interface = admin.get_interface(&name).await?;
    require_instance(&shown, &interface)?;
    let dead_letters = dead_letters_of(&admin, &name, sequence).await?;
    // The action is tied to the instance that was checked, even if the interface was replaced between the two reads.
    let dead_letter = dead_letters
        .into_iter()
        .find(|dead_letter| dead_letter.destination == destination);
    let instance = ordo_operations::instance::of(&interface);
    Ok(dead_letter.map(|dead_letter| DeadLetter {
        instance,
        ..dead_letter
    }))
}

fn row(dead_letter: &DeadLetter) -> Row {
    let place = match dead_letter.destination.as_str() {
        "" => dead_letter.stage.clone(),
        destination => format!("→ {destination}"),
    };
    let turn = match dead_letter.turn {
        0 => "released".to_owned(),
        turn => turn.to_string(),
    };
    Row {
        interface: dead_letter.interface.clone(),
        sequence: dead_letter.sequence,
        cells: vec![place, dead_letter.reason.clone(), turn],
    }
}

/// Discards the dead letters one at a time.
async fn discard(admin: Admin, dead_letters: Vec<DeadLetter>) -> Outcome {
    let mut effect = Effect::default();
    let mut failures = Vec::new();
    let mut is_unreachable = false;
    let mut is_unknown = false;
    for dead_letter in &dead_letters {
        let pinned = admin
            .clone()
            .for_instance(&dead_letter.interface, &dead_letter.instance);
        let error = if is_unreachable {
            "not attempted, because an earlier one failed".to_owned()
        } else if let Err(error) = pinned
            .discard_dead_letter_with(discard_request(dead_letter))
            .await
        {
            is_unreachable = matches!(error, CallError::Unsent(_));
            is_unknown |= matches!(error, CallError::OutcomeUnknown(_));
            error.to_string()
        } else {
            effect.count_discard(dead_letter.turn);
            continue;
        };
        let interface = dead_letter.interface.clone();
        failures.push(Row::failure(interface, dead_letter.sequence, error));
    }
    result(dead_letters.len() as u64, effect, is_unknown, failures)
}

/// Builds the outcome of a discard of `planned` dead letters. `is_unknown` means that some calls had an unknown
/// outcome, so the counts in `effect` are lower bounds.
fn result(planned: u64, effect: Effect, is_unknown: bool, failures: Vec<Row>) -> Outcome {
    let changed = number(effect.changed);
    let planned = counted(planned, "dead letter");
    let at_least = if is_unknown { "At least " } else { "" };
    let mut lines = vec![format!("{at_least}{changed} of {planned} discarded.")];
    lines.extend(effect.lines(messages));
    let outcome = Outcome::of_many(lines.join(" "), effect.changed > 0, failures);
    if is_unknown {
        outcome.partly_unknown()
    } else {
        outcome.with_left_out(effect.key_held + effect.unavailable)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dead_letters_that_are_left_out_or_in_doubt_are_no_success() {
        let effect = |changed, key_held| Effect {
            examined: changed + key_held,
            changed,
            key_held,
            ..Effect::default()
        };
        assert!(require_effect(2, effect(0, 2)).is_err());
        assert!(require_effect(3, effect(0, 2)).is_ok() && require_effect(2, effect(1, 1)).is_ok());
        for (effect, is_unknown, title, text) in [
            (
                effect(2, 0),
                false,
                "Done",
                "2 of 2 dead letters discarded.",
            ),
            (
                effect(1, 1),
                false,
                "Partly done",
                "their key is held: 1 message.",
            ),
            (
                effect(0, 0),
                true,
                "The outcome is partly unknown",
                "At least 0 of 2",
            ),
        ] {
            let outcome = serde_json::json!(result(2, effect, is_unknown, Vec::new()));
            assert_eq!(outcome["title"], title);
            assert!(outcome["text"].to_string().contains(text), "{outcome}");
        }
    }
}
