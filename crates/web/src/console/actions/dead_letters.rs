//! The console actions that redrive or discard several dead letters: all that match a filter, or those selected in a
//! list.
//!
//! Both kinds have the same preview and result, but make different calls. A filter may match any number of dead
//! letters, so a [`DeadLetterPlan`] changes them in bulk, interface by interface. The nodes cannot filter by an
//! explicit list, so selected dead letters are changed one by one, each conditional on the turn that the preview
//! showed. A redrive of messages with keys runs as a repair instead.

mod form;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use axum::http::{StatusCode, Uri};
use futures_util::{StreamExt, TryStreamExt, stream};
use ordo_client::proto::{DeadLetter, RedriveDeadLetterRequest, Role};
use ordo_client::{Admin, CallError};
use ordo_operations::dead_letters::{self, Action as DeadLetterAction, DeadLetterPlan, Effect};
use ordo_operations::resend::{RepairOptions, SelectedSequences};
use serde::Deserialize;

use self::form::DeadLetterRef;
use super::decide::{FROM_ORIGINAL, discard_request, redrive_request};
use super::forecast::{self, Forecast, KEY_ORDER_UNKNOWN};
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
/// Maximum number of dead letters for which a redrive is planned as a repair, which preserves the order within each
/// key. A larger redrive only gets a warning.
const ORDERED_REDRIVE_MAX: u64 = 10_000;
/// Maximum number of dead letter groups whose reasons a preview lists.
const REASONS_MAX: usize = 3;
/// Maximum number of concurrent calls while a preview reads the selected dead letters.
const CONCURRENT_CALLS_MAX: usize = 8;

/// A dead letter with the predicted effect of redriving it. The forecast is `None` if the dead letter cannot be changed
/// now.
type ExaminedDeadLetter = (DeadLetter, Option<Forecast>);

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
    let mut dead_letters = 0;
    let tried = summary
        .interfaces
        .iter()
        .take(DRY_RUN_INTERFACES_MAX)
        .take_while(|entry| {
            dead_letters += entry.dead_letters;
            dead_letters <= DRY_RUN_DEAD_LETTERS_MAX
        });
    let tried = tried.count().max(1);
    let tried = plan.preview(&admin, tried).await;
    require_effect(total, tried.total)?;
    let mut preview = plan_preview(&plan, &tried);
    preview.warnings.extend(tried.warnings);
    preview.facts.splice(0..0, filter.facts());
    preview.back = filter.link();
    if total < matching {
        preview.warnings.push(format!(
            "Left out: {} on interfaces where you lack the role operator.",
            counted(matching - total, "dead letter")
        ));
    } else {
        let verb = words(action).0.to_lowercase();
        preview.command = filter.confirmed_command(&verb, &plan);
    }
    let may_pass = action == DeadLetterAction::Redrive
        && (tried.total.at_tail > 0 || tried.total.examined < total);
    if may_pass && total > ORDERED_REDRIVE_MAX {
        preview.order_warnings.push(format!(
            "To keep the order within keys, select at most {} dead letters, or \
             use the command line with --repeat-later.",
            number(ORDERED_REDRIVE_MAX)
        ));
    } else if may_pass {
        let mut selection = filter.selection()?;
        selection.filter.as_counted = true;
        let mut selected = SelectedSequences::dead_letters(&admin, &selection).await?;
        selected.retain(|selected| visitor.may(Role::Operator, &selected.interface));
        if let Some(plan) =
            resend::redrive_plan(visitor, selected, RepairOptions::default()).await?
        {
            return resend::redrive(plan, preview);
        }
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
        result(action, total, ran.total, is_unknown, failures.collect())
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
    let examined = examine(admin_without_contents(visitor), names).await?;
    let mut effect = Effect {
        unavailable: count,
        ..Effect::default()
    };
    let mut dead_letters = Vec::new();
    let mut rows = Vec::new();
    let mut has_key_order = true;
    for (dead_letter, redrive) in examined {
        let Some(redrive) = redrive else {
            let is_held = u64::from(dead_letter.redriven_as == 0);
            effect.key_held += is_held;
            effect.unavailable -= is_held;
            continue;
        };
        effect.unavailable -= 1;
        if action == DeadLetterAction::Redrive {
            effect.count_redrive(redrive.in_place, redrive.overtaken_by_key.unwrap_or(0));
            has_key_order &= redrive.overtaken_by_key.is_some();
        } else {
            effect.count_discard(dead_letter.turn);
        }
        rows.push(row(action, &dead_letter, &redrive));
        dead_letters.push(dead_letter);
    }
    if dead_letters.is_empty() {
        return Err(nothing_to_do(
            "None of the selected dead letters can be changed now: they are resolved, are being redriven, or wait \
             for the decision about their key.",
        ));
    }
    effect.examined = dead_letters.len() as u64;
    let mut preview = preview_of(action, effect.examined, effect, has_key_order);
    if !has_key_order {
        preview.order_warnings.push(KEY_ORDER_UNKNOWN.to_owned());
    }
    let from_original = form
        .iter()
        .any(|(field, value)| field == "action" && value == form::FROM_ORIGINAL);
    if from_original {
        preview.title += " from the original";
        preview.warnings.push(FROM_ORIGINAL.to_owned());
    }
    if action == DeadLetterAction::Redrive {
        preview.warnings.extend(
            forecast::unserved_stage_warnings(
                &admin_without_contents(visitor),
                &dead_letters,
                from_original,
            )
            .await?,
        );
    }
    preview.columns = &["Where", "Reason", ">Turn", "Effect"];
    preview.rows = rows;
    preview.back = parse_query::<Filter>(uri)?.link();
    preview.again.clone_from(&preview.back);
    if effect.at_tail > 0 || from_original {
        let mut selected = Vec::new();
        for dead_letter in &dead_letters {
            SelectedSequences::dead_letter(
                &dead_letter.interface,
                &dead_letter.instance,
                dead_letter.sequence,
                &dead_letter.destination,
            )
            .add_to(&mut selected);
        }
        let repair = RepairOptions {
            edit: from_original.then(dead_letters::from_original),
            ..RepairOptions::default()
        };
        if let Some(plan) = resend::redrive_plan(visitor, selected, repair).await? {
            return resend::redrive(plan, preview);
        }
    }
    dead_letters.sort_by_key(|dead_letter| (dead_letter.origin, dead_letter.sequence));
    Ok(PreparedAction::new(preview, move |admin| {
        execute(admin, action, from_original, dead_letters)
    }))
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

/// Returns the verb for `action` and the verb's past participle.
fn words(action: DeadLetterAction) -> (&'static str, &'static str) {
    match action {
        DeadLetterAction::Redrive => ("Redrive", "redriven"),
        DeadLetterAction::Discard => ("Discard", "discarded"),
    }
}

/// Builds the common part of the preview for an action on `count` dead letters. `effect` may cover only the first few
/// of them. If `has_key_order` is false, `effect.overtaken_by_key` may be too low.
fn preview_of(
    action: DeadLetterAction,
    count: u64,
    effect: Effect,
    has_key_order: bool,
) -> Preview {
    let title = format!("{} {}", words(action).0, counted(count, "dead letter"));
    let mut preview = Preview {
        verb: title.clone(),
        title,
        danger: action == DeadLetterAction::Discard,
        ..Preview::default()
    };
    if action == DeadLetterAction::Discard {
        preview.warnings.push("This cannot be undone.".to_owned());
        let text = "The dead letters are deleted and their messages are not delivered.";
        preview.effects.push(text.to_owned());
    }
    if effect.examined < count {
        preview.effects.push(format!(
            "The numbers that follow are for the first {} of the {} dead letters.",
            number(effect.examined),
            number(count)
        ));
    }
    // Leave the messages that arrive out of order within their key out of the list of effects, because they get a
    // warning below.
    let others = Effect {
        overtaken_by_key: 0,
        ..effect
    };
    preview.effects.extend(others.lines(messages));
    if effect.overtaken_by_key > 0 {
        preview.order_warnings.push(format!(
            "Out of order within a key: {} will arrive after later ones with the same key.",
            messages(effect.overtaken_by_key)
        ));
    } else if effect.at_tail > 0
        && effect.examined == count
        && has_key_order
        && effect.unknown_order == 0
    {
        let text = "None of them arrives after a later message with the same key.";
        preview.effects.push(text.to_owned());
    }
    preview
}

fn plan_preview(plan: &DeadLetterPlan, tried: &dead_letters::Outcome) -> Preview {
    let summary = &plan.summary;
    let mut preview = preview_of(plan.action, summary.dead_letters, tried.total, true);
    let left_out = tried.total.key_held + tried.total.unavailable;
    preview.needs_key_decision = tried.total.key_held == summary.dead_letters;
    if tried.total.examined == summary.dead_letters && left_out > 0 && !preview.needs_key_decision {
        let changed = number(summary.dead_letters.saturating_sub(left_out));
        let selected = counted(summary.dead_letters, "dead letter");
        preview.title = format!("{} {changed} of {selected}", words(plan.action).0);
        preview.verb.clone_from(&preview.title);
    }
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

/// Reads those of the named dead letters that still exist, and forecasts a redrive of each. A discard uses the forecast
/// too, because a dead letter that cannot be redriven cannot be discarded either.
async fn examine(
    admin: Admin,
    names: BTreeSet<DeadLetterRef>,
) -> Result<Vec<ExaminedDeadLetter>, PageFailure> {
    let reads = stream::iter(names).map(|name| read(admin.clone(), name));
    let found: Vec<_> = reads.buffered(CONCURRENT_CALLS_MAX).try_collect().await?;
    let found: Vec<_> = found.into_iter().flatten().collect();
    let by_interface = found.chunk_by(|a, b| a.interface == b.interface);
    let by_interface: Vec<_> = by_interface.map(<[DeadLetter]>::to_vec).collect();
    let forecasts = stream::iter(by_interface).map(|dead_letters| {
        let admin = admin.clone();
        async move { forecast::of(&admin, &dead_letters).await }
    });
    let forecasts: Vec<_> = forecasts
        .buffered(CONCURRENT_CALLS_MAX)
        .try_concat()
        .await?;
    Ok(found.into_iter().zip(forecasts).collect())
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

fn row(action: DeadLetterAction, dead_letter: &DeadLetter, redrive: &Forecast) -> Row {
    let effect = match (action, redrive.in_place) {
        (DeadLetterAction::Discard, ..) => "deleted".to_owned(),
        (_, true) => "in place".to_owned(),
        (_, false) => "under a new sequence".to_owned(),
    };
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
        cells: vec![place, dead_letter.reason.clone(), turn, effect],
    }
}

/// Redrives or discards the dead letters one at a time, so that redrives reach the tail in order of origin. After a
/// redrive fails, the remaining redrives on that interface are skipped, because they would overtake the failed one.
async fn execute(
    admin: Admin,
    action: DeadLetterAction,
    from_original: bool,
    dead_letters: Vec<DeadLetter>,
) -> Outcome {
    let mut effect = Effect::default();
    let mut failures = Vec::<Row>::new();
    let mut is_unreachable = false;
    let mut is_unknown = false;
    for dead_letter in &dead_letters {
        let follows_failure = failures
            .iter()
            .any(|row| row.interface == dead_letter.interface);
        let error = if is_unreachable || follows_failure && action == DeadLetterAction::Redrive {
            "not attempted, because an earlier one failed".to_owned()
        } else if let Err(error) =
            change(&admin, action, from_original, dead_letter, &mut effect).await
        {
            is_unreachable = matches!(error, CallError::Unsent(_));
            is_unknown |= matches!(error, CallError::OutcomeUnknown(_));
            error.to_string()
        } else {
            continue;
        };
        let interface = dead_letter.interface.clone();
        failures.push(Row::failure(interface, dead_letter.sequence, error));
    }
    result(
        action,
        dead_letters.len() as u64,
        effect,
        is_unknown,
        failures,
    )
}

async fn change(
    admin: &Admin,
    action: DeadLetterAction,
    from_original: bool,
    dead_letter: &DeadLetter,
    effect: &mut Effect,
) -> Result<(), CallError> {
    let admin = admin
        .clone()
        .for_instance(&dead_letter.interface, &dead_letter.instance);
    match action {
        DeadLetterAction::Discard => {
            admin
                .discard_dead_letter_with(discard_request(dead_letter))
                .await?;
            effect.count_discard(dead_letter.turn);
        }
        DeadLetterAction::Redrive => {
            let request = RedriveDeadLetterRequest {
                edit: from_original.then(dead_letters::from_original),
                ..redrive_request(dead_letter)
            };
            let redriven = admin.redrive_dead_letter_with(request).await?;
            effect.count_redrive(redriven.in_place, redriven.overtaken_by_key);
        }
    }
    Ok(())
}

/// Builds the outcome of an action on `planned` dead letters. `is_unknown` means that some calls had an unknown
/// outcome, so the counts in `effect` are lower bounds.
fn result(
    action: DeadLetterAction,
    planned: u64,
    effect: Effect,
    is_unknown: bool,
    failures: Vec<Row>,
) -> Outcome {
    let changed = number(effect.changed);
    let planned = counted(planned, "dead letter");
    let at_least = if is_unknown { "At least " } else { "" };
    let mut lines = vec![format!(
        "{at_least}{changed} of {planned} {}.",
        words(action).1
    )];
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
    fn a_preview_promises_the_order_of_keys_only_if_it_has_examined_everything() {
        let effect = Effect {
            examined: 20,
            changed: 20,
            at_tail: 20,
            ..Effect::default()
        };
        let effects = |count, effect| {
            preview_of(DeadLetterAction::Redrive, count, effect, true)
                .effects
                .join(" ")
        };
        assert!(effects(20, effect).contains("None of them arrives after"));
        let some = effects(1_500, effect);
        assert!(some.contains("the first 20 of the 1,500") && !some.contains("None of them"));
        let overtaken = Effect {
            overtaken_by_key: 3,
            ..effect
        };
        let preview = preview_of(DeadLetterAction::Redrive, 20, overtaken, true);
        assert!(preview.order_warnings[0].contains("3 messages will arrive after"));
    }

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
            let outcome = serde_json::json!(result(
                DeadLetterAction::Discard,
                2,
                effect,
                is_unknown,
                Vec::new()
            ));
            assert_eq!(outcome["title"], title);
            assert!(outcome["text"].to_string().contains(text), "{outcome}");
        }
    }
}
