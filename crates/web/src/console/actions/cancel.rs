//! The console action that cancels a message, for all destinations or for one.

use ordo_client::MessageSelector;
use ordo_client::proto::{CancelMessageRequest, MessageStatus};
use ordo_operations::command::{about, option};
use ordo_operations::instance;

use super::subject::Target;
use super::{Outcome, PreparedAction, Preview, nothing_to_do};
use crate::console::PageFailure;
use crate::console::{admin_without_contents, dead_letters_of, message_link};
use crate::session::Visitor;

pub(super) async fn prepare(
    visitor: &Visitor,
    target: &Target,
) -> Result<PreparedAction, PageFailure> {
    let interface = target.read_interface(visitor).await?;
    let destination = target.destination_in(&interface)?;
    let sequence = target.sequence;
    let sequence =
        sequence.ok_or_else(|| PageFailure::invalid("The address names no sequence."))?;
    let admin = admin_without_contents(visitor);
    let message = admin.get_message(&interface.name, MessageSelector::Sequence(sequence));
    let message = message.await?;
    let dead_letters = dead_letters_of(&admin, &interface.name, sequence).await?;
    let is_kept = dead_letters
        .iter()
        .any(|dead_letter| dead_letter.destination == target.destination);
    let is_open = match destination {
        Some(state) => message.released && sequence > state.checkpoint,
        None => !message.released && message.status() != MessageStatus::Cancelled,
    };
    let mut name = format!("{} #{sequence}", interface.name);
    let instance = instance::of(&interface);
    let options = option("destination", &target.destination) + &instance::option(&instance);
    let command = about("cancel", &interface.name, &format!(" {sequence}"), &options);
    let mut warnings = vec!["This cannot be undone.".to_owned()];
    if let Some(state) = destination {
        name += &format!(" for {}", state.name);
        warnings.push("The message may have reached the receiver already.".to_owned());
    }
    if !is_open && !is_kept {
        return Err(nothing_to_do(format!(
            "{name} cannot be canceled now. A message is canceled for all destinations before its release, and for \
             one destination from then until its acknowledgment."
        )));
    }
    let effects = [
        "It is not delivered, and no dead letter is kept. A skip marker takes its place, so the order of the other \
         messages is kept.",
        "It is canceled even if it has moved to another stage or attempt since this preview.",
    ];
    let preview = Preview {
        title: format!("Cancel {name}"),
        verb: "Cancel the message".to_owned(),
        danger: true,
        back: message_link(&interface.name, sequence),
        interface: interface.name.clone(),
        instance,
        sequence,
        facts: vec![(
            "State",
            ordo_operations::Message::from(message).status_text(),
        )],
        effects: effects.map(str::to_owned).into(),
        warnings,
        command,
        ..Preview::default()
    };
    let request = CancelMessageRequest {
        interface: target.interface.clone(),
        sequence,
        destination: target.destination.clone(),
        ..CancelMessageRequest::default()
    };
    Ok(PreparedAction::new(preview, move |admin| async move {
        let result = admin.cancel_message(request).await;
        Outcome::of(result.map(|answer| {
            if answer.may_have_been_sent {
                format!("{name} is canceled, but may already have reached the receiver.")
            } else {
                format!("{name} is canceled.")
            }
        }))
    }))
}
