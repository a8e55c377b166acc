//! Proposes a state change on behalf of a call, and converts the outcome to a reply or a failure.

use super::audit::Actor;
use crate::calls::leadership::{proposal_failure, require_leadership};
use crate::context::Context;
use crate::resources::admission::AdmissionPermit;
use ordo_core::{Command, Reply};
use ordo_wire::status::Failure;
pub(crate) use ordo_wire::status::unexpected;
use ordo_wire::v1::Reason;
use std::time::Duration;

/// How long a call waits for its proposed change to be committed and applied.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);

/// Proposes one command and waits for its reply. A refusal becomes an error. If `actor` is given, the change writes an
/// audit row. `permits` reserve the capacity that the command needs.
pub(crate) async fn propose(
    context: &Context,
    actor: Option<&Actor>,
    command: Command,
    permits: Vec<AdmissionPermit>,
) -> Result<Reply, Failure> {
    require_leadership(context).await?;
    let operation = operation_of(&command);
    let command = match actor {
        Some(actor) => actor.with_audit(command),
        None => command,
    };
    let proposed = context.proposer.propose_with(command, permits);
    let proposed = tokio::time::timeout(CHANGE_TIMEOUT, proposed).await;
    let reply = proposed.map_err(|_| {
        let text = format!(
            "no quorum agreed within {} s; the change may still be made",
            CHANGE_TIMEOUT.as_secs()
        );
        Failure::new(Reason::OutcomeUnknown, text)
    })?;
    match reply.map_err(|error| proposal_failure(context, error))? {
        Reply::Refused(refusal) => Err(Failure::from(&refusal)),
        reply => {
            if let Some((action, messages)) = operation {
                context.metrics.count_operator_action(action, messages);
            }
            Ok(reply)
        }
    }
}

/// Returns the metric label of an operator's command, and the number of affected messages. `None` for commands that are
/// not counted.
fn operation_of(command: &Command) -> Option<(&'static str, usize)> {
    Some(match command {
        Command::Resolve(_) => ("resolve", 1),
        Command::ResolveKey(_) => ("resolve_key", 1),
        Command::Cancel(_) => ("cancel", 1),
        Command::RedriveDeadLetter(_) => ("redrive", 1),
        Command::DiscardDeadLetter(_) => ("discard", 1),
        Command::DiscardDeadLetters(command) => ("discard", command.keys.len()),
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
