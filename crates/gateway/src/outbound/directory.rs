//! The interfaces of a `[[send]]`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt, stream};
use ordo_client::proto::{DeliveryTryKind, DestinationState, ReceiverHabits};
use ordo_client::{Admin, CallError};
use tokio::time::sleep;

use crate::config::SendConfig;
use crate::denials::Denials;

/// Pause between looking for new interfaces.
const ASKED_EVERY: Duration = Duration::from_secs(10);
/// Interfaces that are resumed at once when the receiver is back before the end of a pause.
const RESUMED_AT_ONCE: usize = 16;

#[derive(Default)]
pub(crate) struct Listing {
    pub(crate) names: BTreeSet<String>,
    /// What any of them knows about the receiver.
    pub(super) habits: ReceiverHabits,
}

/// Yields the only interface once, or again and again those of the prefix that have the destination. Never ends.
pub(crate) fn listings<'a>(
    to: &'a SendConfig,
    admin: &'a Admin,
    denials: &'a Denials,
) -> BoxStream<'a, Listing> {
    let Some(prefix) = to.prefix() else {
        let only = Listing {
            names: [to.interface.clone()].into(),
            ..Listing::default()
        };
        return stream::iter([only]).chain(stream::pending()).boxed();
    };
    let next = move |before: Option<usize>| async move {
        if before.is_some() {
            sleep(ASKED_EVERY).await;
        }
        let listing = loop {
            match list(admin, prefix, &to.destination).await {
                Ok(listing) => break listing,
                Err(error) if denials.record(error.refusal(), ASKED_EVERY) => {}
                // A missing leader is reported elsewhere.
                Err(error) => {
                    tracing::debug!(interfaces = to.interface, %error, "could not list the interfaces")
                }
            }
            sleep(ASKED_EVERY).await;
        };
        let count = listing.names.len();
        // The cluster filters the list by the gateway's roles, so a missing role causes no refusal.
        if count == 0 && before != Some(0) {
            tracing::info!(
                interfaces = to.interface,
                destination = to.destination,
                "no interface with this prefix and destination exists, or the gateway has no role for one"
            );
        }
        Some((listing, Some(count)))
    };
    stream::unfold(None, next).boxed()
}

async fn list(admin: &Admin, prefix: &str, destination: &str) -> Result<Listing, CallError> {
    let mut listing = Listing::default();
    for interface in admin.all_interfaces(prefix).await? {
        if let Some(state) = interface
            .destinations
            .iter()
            .find(|state| state.name == destination)
        {
            listing.habits = merged(listing.habits, state.habits.unwrap_or_default());
            listing.names.insert(interface.name);
        }
    }
    Ok(listing)
}

pub(super) fn merged(one: ReceiverHabits, other: ReceiverHabits) -> ReceiverHabits {
    ReceiverHabits {
        answers_unasked: one.answers_unasked.max(other.answers_unasked),
        replies_later: one.replies_later.max(other.replies_later),
    }
}

/// Resumes those of `interfaces` that are suspended without having been sent anything. Each call names the turn that
/// was read, so that it can't end a hold that began since.
pub(super) async fn resume_suspended(
    admin: &Admin,
    to: &SendConfig,
    interfaces: &BTreeSet<Arc<str>>,
) -> Result<(), CallError> {
    let is_suspended = |state: &&DestinationState| {
        let last = state.tries.last().map(|tried| tried.kind());
        state.name == to.destination
            && state.suspended_ms > 0
            && last == Some(DeliveryTryKind::Unavailable)
    };
    let mut suspended = Vec::new();
    for interface in admin
        .all_interfaces(to.prefix().unwrap_or_default())
        .await?
    {
        let state = interface.destinations.iter().find(is_suspended);
        if let Some(state) = state
            && interfaces.contains(interface.name.as_str())
        {
            suspended.push((interface.name, state.turn));
        }
    }
    let resume = |(interface, turn): (String, u32)| async move {
        match admin
            .resume_delivery(&interface, &to.destination, Some(turn))
            .await
        {
            // It was resumed, answered or deleted meanwhile.
            Ok(_) | Err(CallError::Refused(_)) => Ok(()),
            Err(error) => Err(error),
        }
    };
    let suspended = stream::iter(suspended).map(Ok);
    suspended
        .try_for_each_concurrent(RESUMED_AT_ONCE, resume)
        .await
}
