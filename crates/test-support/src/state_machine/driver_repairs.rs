//! Variants of the test driver's commands that need feature level 5.

use ordo_core::{Command, Decision, Edit, ReceiverReply, Reprocess, Resolve, ResolveKey};

/// Returns a fixed edit that stands for a message's original, as the leader would read it from the store.
pub fn original() -> Edit {
    Edit {
        payload: "original".into(),
        headers: Vec::new(),
        is_original: true,
    }
}

/// Converts a command to the corresponding variant of feature level 5, such as a resend to a reprocessing. Commands
/// without such a variant are returned unchanged.
pub fn of_level_5(mut command: Command) -> Command {
    match &mut command {
        Command::EndDeliveryHold(end) => end.reason = Some("reason 0".to_owned()),
        Command::Answer(answer) => {
            answer.reply = Some(Box::new(ReceiverReply {
                code: "AR".to_owned(),
                is_absent: answer.sequence.0 % 2 == 0,
                ..ReceiverReply::default()
            }));
        }
        Command::NoteDelivery(note) => note.is_rejection = true,
        Command::RedriveDeadLetter(redrive) => redrive.edit = Some(original()),
        Command::Resolve(Resolve { decision, .. })
        | Command::ResolveKey(ResolveKey { decision, .. }) => {
            if let Decision::Edit(edit) = decision {
                *edit = original();
            }
        }
        Command::Resend(resend) => {
            return Command::Reprocess(Reprocess {
                interface: resend.interface,
                destinations: [resend.destination].into_iter().collect(),
                messages: resend
                    .messages
                    .iter()
                    .map(|it| (it.clone(), original()))
                    .collect(),
            });
        }
        _ => {}
    }
    command
}
