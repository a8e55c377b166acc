//! The console actions that retry, skip or discard one message.

use ordo_client::proto::{
    DeadLetter, Decision, DiscardDeadLetterRequest, MessageEdit, MessageStatus, ResolveKeyRequest,
    ResolveMessageRequest,
};
use ordo_client::{Admin, CallError};
use ordo_operations::dead_letters::{PARKED_KEEP_RESULTS, from_original, where_edit_resumes};
use ordo_operations::resend::{RepairOptions, SelectedSequences};
use ordo_operations::stages;

use super::subject::{ActionSubject, SubjectState, Target};
use super::{Outcome, PreparedAction, Preview, counted, nothing_to_do, operator_holds, resend};
use crate::console::{PageFailure, admin_without_contents};
use crate::session::Visitor;

const KEY_IS_HELD: &str = "This message waits for the decision about its key. Retry, edit or skip that key on the \
                           page of holds.";

pub(super) const FROM_ORIGINAL: &str = "A message begins again at the first stage, with the contents that it was ingested \
                                        with. The stages' side effects happen again.";

pub(super) async fn retry_original(
    visitor: &Visitor,
    target: &Target,
) -> Result<PreparedAction, PageFailure> {
    let subject = ActionSubject::find(visitor, target).await?;
    if !matches!(
        subject.state,
        SubjectState::DeadLetter(_) | SubjectState::Key(_)
    ) && !subject.has_failed_in_place()
    {
        return Err(nothing_to_do(format!(
            "{} has no dead letter.",
            subject.name()
        )));
    }
    let mut preview = retry_preview(&subject, "Redrive from the original")?;
    preview.title = format!("Redrive {} from the original", subject.name());
    if subject.has_failed_in_place() {
        preview.effects = vec!["It keeps its own sequence, and so the order.".to_owned()];
    }
    preview.warnings.push(FROM_ORIGINAL.to_owned());
    if matches!(&subject.state, SubjectState::Key(hold) if hold.behind > 0) {
        preview.warnings.push(PARKED_KEEP_RESULTS.to_owned());
    }
    preview.command = subject.command("edit --from-original", Some("redrive --from-original"));
    prepare_retry(visitor, preview, subject, Some(from_original()), Vec::new()).await
}

pub(super) async fn retry(
    visitor: &Visitor,
    target: &Target,
) -> Result<PreparedAction, PageFailure> {
    let subject = ActionSubject::find(visitor, target).await?;
    let verb = match subject.state {
        SubjectState::DeadLetter(_) if !subject.has_failed_in_place() => "Redrive",
        _ => "Retry",
    };
    let mut preview = retry_preview(&subject, verb)?;
    preview.command = subject.command("retry", Some("redrive"));
    prepare_retry(visitor, preview, subject, None, Vec::new()).await
}

/// Prepares the action that runs a message again, with new contents if `edit` is given and a new key if `key` is not
/// empty. The action is a repair, unless it only retries the message in place.
pub(super) async fn prepare_retry(
    visitor: &Visitor,
    mut preview: Preview,
    subject: ActionSubject,
    edit: Option<MessageEdit>,
    key: Vec<u8>,
) -> Result<PreparedAction, PageFailure> {
    let stages_left = match &subject.state {
        SubjectState::DeadLetter(dead_letter) => Some(dead_letter.stages_left.clone()),
        SubjectState::Key(_) => Some(stages_left_of(visitor, &subject).await?),
        SubjectState::Head(..) | SubjectState::Unreleased(_) | SubjectState::Delivered => None,
    };
    let is_edit = edit.as_ref().is_some_and(|edit| !edit.from_original);
    if is_edit && !matches!(subject.state, SubjectState::Unreleased(_)) {
        let stages = stages_left.as_deref().unwrap_or_default();
        preview.effects.push(where_edit_resumes(stages));
    }
    match stages_left {
        // An edit in place is planned too, because the plan sets its key and warns if it undoes another edit.
        Some(stages) if edit.is_some() || !subject.has_failed_in_place() => {
            let selected = SelectedSequences {
                stages_left: stages.into_iter().collect(),
                ..SelectedSequences::dead_letter(
                    &subject.interface,
                    &subject.instance,
                    subject.sequence,
                    &subject.destination,
                )
            };
            let repair = RepairOptions {
                edit,
                key,
                ..RepairOptions::default()
            };
            return resend::redrive(visitor, vec![selected], repair, preview).await;
        }
        Some(stages) => {
            let admin = admin_without_contents(visitor);
            let unserved = stages::unserved(&admin, &subject.interface, &stages).await;
            preview.warnings.extend(unserved);
        }
        None => {}
    }
    let decision = if edit.is_some() {
        Decision::Edit
    } else {
        Decision::Retry
    };
    Ok(decision_action(preview, subject, decision, edit))
}

async fn stages_left_of(
    visitor: &Visitor,
    subject: &ActionSubject,
) -> Result<Vec<String>, CallError> {
    let admin = admin_without_contents(visitor);
    let found = admin.get_dead_letter(&subject.interface, subject.sequence, &subject.destination);
    Ok(found.await?.dead_letter.unwrap_or_default().stages_left)
}

/// Builds the preview for retrying or redriving a message, which says where the message goes.
pub(super) fn retry_preview(subject: &ActionSubject, verb: &str) -> Result<Preview, PageFailure> {
    let mut preview = subject.preview(verb);
    let effect = match &subject.state {
        _ if subject.has_failed_in_place() => {
            "It returns to the stage that failed, under its own sequence. The order is kept."
                .to_owned()
        }
        SubjectState::Unreleased(message) if message.status() == MessageStatus::Pending => {
            "It runs now instead of after its delay. The order is kept.".to_owned()
        }
        SubjectState::Unreleased(_) | SubjectState::Delivered => {
            return Err(has_not_failed(subject));
        }
        SubjectState::Head(destination, _) => {
            if destination.repeats > 0 {
                let text = "An earlier attempt may have reached the receiver, which would then get it twice.";
                preview.warnings.push(text.to_owned());
            }
            format!(
                "It is sent to {} again {}. The order is kept.",
                destination.name,
                operator_holds::when_sent(destination)
            )
        }
        SubjectState::Key(hold) => format!(
            "Its key is no longer held. The message is requeued at the tail, followed by {} and the key's other \
             waiting messages.",
            counted(hold.behind, "parked message")
        ),
        SubjectState::DeadLetter(dead_letter) => {
            check_idle(dead_letter)?;
            "Its sequence was skipped, so it goes to the tail under a new one.".to_owned()
        }
    };
    preview.effects.push(effect);
    Ok(preview)
}

pub(super) async fn skip(
    visitor: &Visitor,
    target: &Target,
) -> Result<PreparedAction, PageFailure> {
    let subject = ActionSubject::find(visitor, target).await?;
    let mut preview = subject.preview("Skip");
    preview.effects = match &subject.state {
        _ if subject.has_failed_in_place() => vec![
            "Consumers get a skip marker in its place, and the messages behind it are released."
                .to_owned(),
        ],
        SubjectState::Head(destination, 0) => vec![format!(
            "It is not sent to {}. No other message waits behind it.",
            destination.name
        )],
        SubjectState::Head(destination, behind) => vec![format!(
            "It is not sent to {}, and delivery continues with the {} behind it.",
            destination.name,
            counted(*behind, "message")
        )],
        SubjectState::Key(hold) => vec![format!(
            "Its key is no longer held. {} and the key's other waiting messages are requeued at the tail in order, \
             without it.",
            counted(hold.behind, "parked message")
        )],
        SubjectState::DeadLetter(_) => {
            let text = format!(
                "{} is skipped already. Redrive or discard its dead letter.",
                subject.name()
            );
            return Err(nothing_to_do(text));
        }
        SubjectState::Unreleased(_) | SubjectState::Delivered => {
            return Err(has_not_failed(&subject));
        }
    };
    let kept = "It is kept as a dead letter. A later redrive delivers it after the messages that went ahead.";
    preview.effects.push(kept.to_owned());
    preview.command = subject.command("skip", None);
    Ok(decision_action(preview, subject, Decision::Skip, None))
}

pub(super) async fn discard(
    visitor: &Visitor,
    target: &Target,
) -> Result<PreparedAction, PageFailure> {
    let subject = ActionSubject::find(visitor, target).await?;
    let dead_letter = match &subject.state {
        SubjectState::DeadLetter(dead_letter) => dead_letter.clone(),
        SubjectState::Key(_) => return Err(nothing_to_do(KEY_IS_HELD)),
        _ => {
            return Err(nothing_to_do(format!(
                "{} has no dead letter.",
                subject.name()
            )));
        }
    };
    check_idle(&dead_letter)?;
    let mut preview = subject.preview("Discard");
    preview.danger = true;
    preview.command = subject.command("", Some("discard"));
    preview.warnings.push("This cannot be undone.".to_owned());
    let effect = "The dead letter is deleted and its message is not delivered. The producer may send a correction.";
    preview.effects.push(effect.to_owned());
    if subject.has_failed_in_place() {
        let effect =
            "Consumers get a skip marker in its place, and the messages behind it are released.";
        preview.effects.push(effect.to_owned());
    }
    Ok(PreparedAction::new(preview, move |admin| async move {
        let result = admin
            .discard_dead_letter_with(discard_request(&dead_letter))
            .await;
        Outcome::of(
            result.map(|()| format!("The dead letter of {} was discarded.", subject.name())),
        )
    }))
}

/// Builds the action that executes `decision`, conditional on the turn or key hold generation with which `subject` was
/// read.
fn decision_action(
    preview: Preview,
    subject: ActionSubject,
    decision: Decision,
    edit: Option<MessageEdit>,
) -> PreparedAction {
    PreparedAction::new(preview, move |admin| async move {
        Outcome::of(decide(&admin, &subject, decision, edit).await)
    })
}

async fn decide(
    admin: &Admin,
    subject: &ActionSubject,
    decision: Decision,
    edit: Option<MessageEdit>,
) -> Result<String, CallError> {
    let interface = subject.interface.clone();
    let destination = subject.destination.clone();
    let name = subject.name();
    let done = match decision {
        Decision::Skip => format!("{name} was skipped"),
        _ if edit.as_ref().is_some_and(|edit| edit.from_original) => {
            format!("{name} is being retried from its original")
        }
        Decision::Edit => format!("{name} is being retried with the new contents"),
        _ => format!("{name} is being retried"),
    };
    match &subject.state {
        SubjectState::Key(hold) => {
            let request = ResolveKeyRequest {
                interface,
                destination,
                generation: hold.generation,
                decision: decision.into(),
                ..ResolveKeyRequest::default()
            };
            let requeued = admin.resolve_key(request).await?;
            Ok(match requeued.messages {
                0 => format!("{done}, and its key is no longer held."),
                count => format!(
                    "{done}, and its key is no longer held. {} went to the tail, from #{} on.",
                    counted(count, "message"),
                    requeued.first_sequence
                ),
            })
        }
        _ => {
            let request = ResolveMessageRequest {
                interface,
                sequence: subject.sequence,
                destination,
                turn: subject.turn(),
                decision: decision.into(),
                edit,
            };
            Ok(match admin.resolve_message(request).await?.released {
                0 => format!("{done}."),
                count => format!("{done}, which released {}.", counted(count, "sequence")),
            })
        }
    }
}

pub(super) fn discard_request(dead_letter: &DeadLetter) -> DiscardDeadLetterRequest {
    DiscardDeadLetterRequest {
        interface: dead_letter.interface.clone(),
        sequence: dead_letter.sequence,
        destination: dead_letter.destination.clone(),
        turn: dead_letter.turn,
    }
}

fn check_idle(dead_letter: &DeadLetter) -> Result<(), PageFailure> {
    match dead_letter.redriven_as {
        0 if dead_letter.parked => Err(nothing_to_do(KEY_IS_HELD)),
        0 => Ok(()),
        sequence => Err(nothing_to_do(format!(
            "This dead letter is already being redriven as #{sequence}."
        ))),
    }
}

fn has_not_failed(subject: &ActionSubject) -> PageFailure {
    nothing_to_do(format!(
        "{} has not failed, or someone has decided about it already.",
        subject.name()
    ))
}
