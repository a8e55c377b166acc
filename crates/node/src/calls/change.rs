//! Proposes a change for any caller.

use super::audit::Actor;
use crate::calls::leadership::{failed, lead};
use crate::context::Context;
use crate::resources::admission::AdmissionPermit;
use ordo_core::{Command, Reply};
use ordo_wire::status::Failure;
pub(crate) use ordo_wire::status::unexpected;
use ordo_wire::v1::Reason;
use std::time::Duration;

/// Time that a change waits for its quorum.
const CHANGED_WITHIN: Duration = Duration::from_secs(10);

/// Proposes one change and waits for its reply. With an `actor` the change leaves an audit row. `permits` cover the
/// capacity that it takes.
pub(crate) async fn propose(
    context: &Context,
    actor: Option<&Actor>,
    command: Command,
    permits: Vec<AdmissionPermit>,
) -> Result<Reply, Failure> {
    lead(context).await?;
    let operation = operation_of(&command);
    let command = match actor {
        Some(actor) => actor.asks_for(command),
        None => command,
    };
    let proposed = context.proposer.propose_with(command, permits);
    let proposed = tokio::time::timeout(CHANGED_WITHIN, proposed).await;
    let reply = proposed.map_err(|_| {
        let text = format!(
            "no quorum agreed within {} s; the change may still be made",
            CHANGED_WITHIN.as_secs()
        );
        Failure::new(Reason::OutcomeUnknown, text)
    })?;
    match reply.map_err(|error| failed(context, error))? {
        Reply::Refused(refusal) => Err(Failure::from(&refusal)),
        reply => {
            if let Some((action, messages)) = operation {
                context.metrics.operated(action, messages);
            }
            Ok(reply)
        }
    }
}

/// What a command does to messages, and to how many, for the metrics.
fn operation_of(command: &Command) -> Option<(&'static str, usize)> {
    Some(match command {
        Command::Resolve(_) => ("resolve", 1),
        Command::ResolveKey(_) => ("resolve_key", 1),
        Command::Cancel(_) => ("cancel", 1),
        Command::RedriveDeadLetter(_) => ("redrive", 1),
        Command::RedriveDeadLetters(command) => ("redrive", command.keys.len()),
        Command::DiscardDeadLetter(_) => ("discard", 1),
        Command::DiscardDeadLetters(command) => ("discard", command.keys.len()),
        Command::Resend(command) => ("resend", command.messages.len()),
        Command::Reprocess(command) => ("reprocess", command.messages.len()),
        Command::RepairMessages(command) if !command.changes.is_empty() => (
            command.action(),
            command.copies().count() + command.redrives().count(),
        ),
        Command::SkipDelivery(_) => ("skip_delivery", 1),
        Command::ResumeDelivery(_) => ("resume_delivery", 1),
        Command::MarkReceived(_) => ("mark_received", 1),
        _ => return None,
    })
}
