//! The interfaces of a `[[send]]`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt, stream};
use ordo_client::proto::{DeliveryTryKind, DestinationState, ReceiverHabits};
use ordo_client::{Admin, CallError, PrefixEvent, PrefixSubscription, SubscribeTo};
use ordo_wire::awaited::{learned_habits, merged_habits, receiver_hash};
use tokio::time::sleep;

use super::Shared;
use crate::config::{OutboundConfig, SendConfig};

const PREFIX_LEVEL: u32 = 8;
/// Least time after which an interface of a prefix is idle. With the default `affinity_ms`, that takes a minute.
const IDLE_MIN: Duration = Duration::from_secs(15);
/// Pause before a prefix that was refused is subscribed to again.
const ASKED_EVERY: Duration = Duration::from_secs(10);
/// Interfaces that are resumed at once when the receiver is back before the end of a pause.
const RESUMED_AT_ONCE: usize = 16;

#[derive(Default)]
pub(crate) struct Listing {
    pub(crate) names: BTreeSet<String>,
    /// What any of them knows about the receiver.
    pub(super) habits: ReceiverHabits,
}

/// What a `[[send]]` learns about its interfaces.
pub(crate) enum Found {
    /// Interfaces to subscribe to by name.
    Listed(Listing),
    Prefix(PrefixEvent),
}

/// The options of a subscription to one interface of a `[[send]]`, or to its prefix.
pub(crate) fn options(to: &SendConfig, limits: &OutboundConfig, name: &str) -> SubscribeTo {
    let receiver = to
        .webhook
        .as_ref()
        .map_or_else(|| to.address.clone(), |webhook| webhook.url.receiver());
    let options = SubscribeTo::interface(name)
        .destination(&to.destination)
        .receiver(receiver)
        .relay();
    match to.prefix() {
        Some(_) => options.idle_after(IDLE_MIN.max(2 * limits.affinity)),
        None => options,
    }
}

/// Yields the only interface once, or else the events of a subscription to the prefix. Each time that the cluster refuses
/// that, as below feature level 8, it yields the interfaces that the prefix has now. Never ends.
pub(crate) fn interfaces<'a>(to: &'a SendConfig, shared: &'a Shared) -> BoxStream<'a, Found> {
    let Some(prefix) = to.prefix() else {
        let only = Listing {
            names: [to.interface.clone()].into(),
            ..Listing::default()
        };
        return stream::iter([Found::Listed(only)])
            .chain(stream::pending())
            .boxed();
    };
    let rounds = stream::iter([Duration::ZERO]).chain(stream::repeat(ASKED_EVERY));
    let events = rounds.then(move |pause| async move {
        sleep(pause).await;
        // An older leader would count the subscription as a denied request.
        if let Ok(false) = shared.admin.has_level(PREFIX_LEVEL).await {
            return stream::iter([Err(format!("the feature level is below {PREFIX_LEVEL}"))])
                .boxed();
        }
        let next = |mut subscription: PrefixSubscription| async move {
            let event = subscription.next().await?;
            Some((event.map_err(|error| error.to_string()), subscription))
        };
        stream::unfold(
            shared
                .consumer
                .subscribe_prefix(options(to, &shared.limits, prefix)),
            next,
        )
        .boxed()
    });
    let mut logged = String::new();
    let log = move |event: &Result<PrefixEvent, String>| {
        let news = match event {
            Ok(PrefixEvent::Owned(_)) => "this gateway owns the prefix".to_owned(),
            Ok(PrefixEvent::StandingBy(owner)) => format!("standing by for {owner:?}"),
            Ok(_) => return,
            Err(why) => format!("subscribing to each interface instead of the prefix: {why}"),
        };
        if news != logged {
            tracing::info!(
                interfaces = to.interface,
                destination = to.destination,
                "{news}"
            );
            logged = news;
        }
    };
    let find = move |event| async move {
        if let Ok(event) = event {
            return Found::Prefix(event);
        }
        match list(&shared.admin, prefix, to).await {
            Ok(listing) => Found::Listed(listing),
            Err(error) => {
                // A missing leader is reported elsewhere.
                shared.denials.record(error.refusal(), ASKED_EVERY);
                tracing::debug!(interfaces = to.interface, %error, "could not list the interfaces");
                Found::Prefix(PrefixEvent::StandingBy(String::new()))
            }
        }
    };
    events.flatten().inspect(log).then(find).boxed()
}

async fn list(admin: &Admin, prefix: &str, to: &SendConfig) -> Result<Listing, CallError> {
    let mut listing = Listing::default();
    for interface in admin.all_interfaces(prefix).await? {
        if let Some(state) = interface
            .destinations
            .iter()
            .find(|state| state.name == to.destination)
        {
            let habits =
                learned_habits(state.habits.unwrap_or_default(), receiver_hash(&to.address));
            listing.habits = merged_habits(listing.habits, habits);
            listing.names.insert(interface.name);
        }
    }
    Ok(listing)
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
