//! The fallback for resending and reprocessing below feature level 6, where the calls consider each sequence in
//! isolation and take no repair id.

use std::collections::BTreeSet;

use futures_util::{StreamExt, stream};
use ordo_client::proto::{
    DestinationRepair, MessageStatus, RepairFinding, RepairKind, RepairMessagesRequest,
    RepairMessagesResponse, RepairReason, ReprocessMessagesRequest, ResendMessagesRequest,
};
use ordo_client::{Admin, CallError, MessageSelector, Reason};
use ordo_wire::status::Failure;

use crate::outcome::is_edited_for;
use crate::refused;

pub(super) const WARNING: &str = "The cluster is below feature level 6: earlier repairs and decisions are not considered, \
                                  and running this twice sends twice.";
/// Maximum number of messages to read concurrently.
const READ_AT_ONCE: usize = 16;

/// Emulates the leader's dry run of a repair on the client. In the response, each destination's `origins` holds all the
/// sequences to pass to the resend or reprocess call.
pub(super) async fn plan(
    admin: &Admin,
    mut request: RepairMessagesRequest,
) -> Result<RepairMessagesResponse, CallError> {
    if request.repeat_later || request.kind() == RepairKind::Edit {
        let text = "editing a delivered message, and repeating later ones, need feature level 6; upgrade all nodes, then run \
                    `ordo cluster level raise`";
        return Err(refused(Failure::new(Reason::FeatureLevel, text)));
    }
    let admin = &admin.clone().without_contents();
    let mut named = admin.get_interface(&request.interface).await?.destinations;
    named.retain(|destination| {
        request.destinations.is_empty() || request.destinations.contains(&destination.name)
    });
    let mut response = RepairMessagesResponse::default();
    response
        .destinations
        .extend(named.iter().map(|destination| DestinationRepair {
            name: destination.name.clone(),
            ..Default::default()
        }));
    let selected = request.sequences.len() as u64;
    request.sequences.sort_unstable_by(|a, b| b.cmp(a));
    if request.kind() == RepairKind::Resend {
        add_resends(admin, &request, &mut response).await?;
    } else {
        let done_through = named.iter().map(|destination| destination.checkpoint).min();
        request
            .sequences
            .retain(|sequence| Some(*sequence) <= done_through);
        if !request.sequences.is_empty() {
            response.destinations[0]
                .origins
                .clone_from(&request.sequences);
            execute(admin, &request, &mut response).await?;
        }
    }
    let messages = selected - response.messages;
    response
        .left_out
        .extend((messages > 0).then(|| RepairFinding {
            reason: RepairReason::Unspecified.into(),
            messages,
            sequences: Vec::new(),
        }));
    response.is_finished = response.messages == 0;
    response.preview = format!("{:?}", response.destinations);
    Ok(response)
}

/// Adds to `response` the sequences to resend to each destination: for each origin, the latest selected sequence that
/// the destination accepted without an edit.
async fn add_resends(
    admin: &Admin,
    request: &RepairMessagesRequest,
    response: &mut RepairMessagesResponse,
) -> Result<(), CallError> {
    let reads = stream::iter(request.sequences.clone())
        .map(|sequence| admin.get_message(&request.interface, MessageSelector::Sequence(sequence)));
    let mut reads = reads.buffered(READ_AT_ONCE);
    let mut sent = BTreeSet::new();
    while let Some(message) = reads.next().await {
        let message = match message {
            Err(error) if error.refusal().reason == Reason::UnknownMessage => continue,
            message => message?,
        };
        let before = sent.len();
        for (index, destination) in response.destinations.iter_mut().enumerate() {
            let accepted = (
                &destination.name,
                message.sequence,
                MessageStatus::Delivered,
            );
            if message.outcomes.iter().any(|outcome| {
                (&outcome.destination, outcome.sequence, outcome.status()) == accepted
            }) && !is_edited_for(&message, &destination.name)
                && sent.insert((message.origin, index))
            {
                destination.origins.push(message.sequence);
                destination.messages += 1;
                destination.already_delivered += 1;
            }
        }
        if sent.len() > before {
            response.messages += 1;
        }
    }
    Ok(())
}

/// Executes a plan through the plain resend or reprocess calls, and records their results in `plan`.
pub(super) async fn execute(
    admin: &Admin,
    request: &RepairMessagesRequest,
    plan: &mut RepairMessagesResponse,
) -> Result<(), CallError> {
    if request.kind() == RepairKind::Reprocess {
        let call = ReprocessMessagesRequest {
            interface: request.interface.clone(),
            destinations: plan
                .destinations
                .iter()
                .map(|destination| destination.name.clone())
                .collect(),
            sequences: plan.destinations[0].origins.clone(),
            dry_run: request.dry_run,
        };
        let answer = admin.reprocess_messages(call).await?;
        plan.messages = answer.messages;
        plan.destinations[0].overtaken_by_key = answer.overtaken_by_key;
        for (destination, already_delivered) in
            plan.destinations.iter_mut().zip(answer.already_delivered)
        {
            destination.messages = answer.messages;
            destination.already_delivered = already_delivered;
            destination.first_sequence = answer.first_sequence;
        }
    } else {
        for destination in plan
            .destinations
            .iter_mut()
            .filter(|destination| destination.messages > 0)
        {
            let mut call = ResendMessagesRequest {
                interface: request.interface.clone(),
                destination: destination.name.clone(),
                ..Default::default()
            };
            // Send a single sequence as a range, because nodes before version 0.4 accept only ranges.
            match destination.origins[..] {
                [only] => (call.from_sequence, call.through_sequence) = (only, only),
                _ => call.sequences.clone_from(&destination.origins),
            }
            let answer = admin.resend_messages(call).await?;
            destination.messages = answer.messages;
            destination.first_sequence = answer.first_sequence;
            destination.overtaken_by_key = answer.overtaken_by_key;
            destination.out_of_order = answer.overtaken_by_key;
        }
    }
    plan.is_finished = true;
    Ok(())
}
