//! `ordo resolve` for one held key.

use anyhow::{Result, bail};
use bytes::Bytes;
use ordo_client::proto::{Held, ResolveKeyRequest, ResolveKeyResponse};
use ordo_client::{Admin, proto};
use ordo_operations::dead_letters::PARKED_KEEP_RESULTS;
use serde_json::json;

use super::{Decision, RedriveOptions, for_destination, word};
use crate::commands::dlq::redrive::NamedDeadLetter;
use crate::commands::{needs_reader, planned};
use crate::exit::{ConflictError, NotFoundError, UsageError};
use crate::output::Output;
use crate::values::key_text;
use crate::views::{is_key_hold, is_key_withheld};

pub(super) async fn resolve_key(
    admin: &Admin,
    output: Output,
    held: Held,
    generation: Option<u64>,
    decision: Decision,
    mut redrive: RedriveOptions,
) -> Result<()> {
    let Held {
        interface,
        key,
        destination,
        ..
    } = &held;
    let kind = decision.kind();
    let edit = match decision {
        Decision::Edit(edit) => Some(
            edit.apply_to_dead_letter(admin, interface, held.sequence, destination)
                .await?,
        ),
        Decision::Retry | Decision::Skip | Decision::Bypass => None,
    };
    let is_from_original = edit.as_ref().is_some_and(|edit| edit.from_original);
    if held.behind > 0 && is_from_original {
        planned::warn(&[PARKED_KEEP_RESULTS.to_owned()]);
    }
    // A hold has no origin once its failed message is gone, for example after a cancellation.
    if kind != proto::Decision::Skip && held.origin > 0 {
        if generation.is_some_and(|given| given != held.generation) {
            bail!(ConflictError(format!(
                "the hold is now at generation {}; see `ordo held`",
                held.generation
            )));
        }
        let failed = NamedDeadLetter {
            interface: interface.clone(),
            sequence: held.sequence,
            destination: destination.clone(),
        };
        redrive.repair.edit = edit;
        return failed
            .redrive(admin, output, redrive.repair, redrive.dry_run)
            .await;
    }
    if redrive.dry_run || redrive.repair.plan_id.is_some() {
        bail!(ConflictError(
            "this hold has only parked messages left; retry it without --dry-run and --plan-id"
                .to_owned()
        ));
    }
    let request = ResolveKeyRequest {
        interface: interface.to_owned(),
        key: key.clone(),
        generation: generation.unwrap_or(held.generation),
        decision: kind.into(),
        destination: destination.clone(),
        ..ResolveKeyRequest::default()
    };
    let answer = admin.resolve_key(request).await?;
    let object = json!({
        "interface": interface,
        "key": key_text(key),
        "withheld": is_key_withheld(&held),
        "destination": destination,
        "decision": word(kind),
        "first_sequence": answer.first_sequence,
        "messages": answer.messages,
    });
    output.done(&key_sentence(interface, &held, kind, &answer), &object)
}

/// Finds the current hold of `key` at `destination`. Without a destination, finds the key's hold from a stage failure.
/// If there is none, no hold generation was given and the key has only one hold, falls back to that hold.
pub async fn held_key(
    admin: &Admin,
    interface: &str,
    key: &Bytes,
    destination: Option<&str>,
    has_generation: bool,
) -> Result<Held> {
    let mut holds = admin.all_held(interface).await?;
    holds.retain(|held| held.interface == interface);
    if holds.iter().any(is_key_withheld) {
        return Err(needs_reader("resolving by --key instead of --generation"));
    }
    holds.retain(|held| held.key == *key);
    let named = holds
        .iter()
        .find(|held| held.destination == destination.unwrap_or_default());
    let key = key_text(key);
    match (named, &holds[..]) {
        (Some(held), _) => Ok(held.clone()),
        (None, [only]) if destination.is_none() && !has_generation => Ok(only.clone()),
        (None, [_, ..]) if destination.is_none() => {
            let names: Vec<_> = holds.iter().map(|held| held.destination.as_str()).collect();
            bail!(UsageError(format!(
                "key {key} is held for one or more destinations; choose one of {} with --destination",
                names.join(", ")
            )))
        }
        (None, _) => bail!(NotFoundError(format!(
            "{interface}: key {key} is not held{}",
            for_destination(destination.unwrap_or_default())
        ))),
    }
}

/// Finds a key hold by its generation number, which is unique within the interface.
pub async fn held_generation(
    admin: &Admin,
    interface: &str,
    generation: Option<u64>,
    destination: Option<String>,
) -> Result<Held> {
    let is_meant = |held: &Held| {
        let is_at_destination = destination
            .as_ref()
            .is_none_or(|name| *name == held.destination);
        held.interface == interface
            && is_key_hold(held)
            && Some(held.generation) == generation
            && is_at_destination
    };
    let found = admin.all_held(interface).await?.into_iter().find(is_meant);
    let missing = || {
        NotFoundError(format!(
            "{interface}: no key is held at this generation; see `ordo held`"
        ))
    };
    Ok(found.ok_or_else(missing)?)
}

/// Describes the effect of ending a key hold without its failed message, and which messages were requeued.
pub fn key_sentence(
    interface: &str,
    held: &Held,
    decision: proto::Decision,
    answer: &ResolveKeyResponse,
) -> String {
    let first = answer.first_sequence;
    let failed = held.sequence;
    let about = match decision {
        proto::Decision::Skip => format!("#{failed} was skipped"),
        _ => "its failed message is gone".to_owned(),
    };
    let entered = match answer.messages {
        0 => "no other messages were waiting".to_owned(),
        1 => format!("1 message was requeued at the tail as #{first}"),
        count => format!(
            "{count} messages were requeued at the tail in order, as #{first} to #{}",
            first + count - 1
        ),
    };
    let key = if is_key_withheld(held) {
        format!("of #{failed}")
    } else {
        key_text(&held.key)
    };
    let destination = for_destination(&held.destination);
    format!("{interface}: key {key} is no longer held{destination}: {about}; {entered}")
}
