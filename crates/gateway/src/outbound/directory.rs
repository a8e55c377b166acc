//! Discovers the interfaces that a `[[send]]` has to deliver.

use ordo_wire::FeatureLevel;
use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt, stream};
use ordo_client::proto::{DeliveryTryKind, DestinationState, ReceiverHabits};
use ordo_client::{Admin, CallError, PrefixEvent, PrefixSubscription, SubscribeTo};
use ordo_wire::awaited::{learned_habits, merged_habits, receiver_hash};
use tokio::time::sleep;

use super::SendContext;
use crate::config::{OutboundConfig, SendConfig};

/// The first feature level that supports subscriptions to a prefix.
const PREFIX_LEVEL: u32 = FeatureLevel::PREFIX_SUBSCRIPTIONS.0;
/// Minimum time without a message after which an interface under a prefix counts as idle. The actual time is twice
/// `affinity_ms` if that is longer: a minute by default.
const IDLE_MIN: Duration = Duration::from_secs(15);
/// Pause before subscribing to a prefix again after the cluster has refused the subscription.
const PREFIX_RETRY_PAUSE: Duration = Duration::from_secs(10);
/// Maximum number of concurrent calls that resume suspended interfaces when the receiver is available again.
const RESUME_CONCURRENCY: usize = 16;

/// The interfaces that a `[[send]]` subscribes to by name.
#[derive(Default)]
pub(crate) struct InterfaceListing {
    pub(crate) names: BTreeSet<String>,
    /// The receiver's learned reply behavior, merged from the destinations of all listed interfaces.
    pub(super) habits: ReceiverHabits,
}

/// An event that tells a `[[send]]` which interfaces to deliver.
pub(crate) enum DiscoveryEvent {
    /// Interfaces to subscribe to by name.
    Listed(InterfaceListing),
    Prefix(PrefixEvent),
}

/// Builds the options for subscribing to `name`, which is one interface of a `[[send]]` or its prefix.
pub(crate) fn subscription_options(
    to: &SendConfig,
    limits: &OutboundConfig,
    name: &str,
) -> SubscribeTo {
    let of_webhook = to
        .webhook
        .as_ref()
        .map(|webhook| webhook.url.receiver_name());
    let options = SubscribeTo::interface(name)
        .destination(&to.destination)
        .receiver(of_webhook.unwrap_or_else(|| to.address.clone()))
        .relay();
    match to.prefix() {
        Some(_) => options.idle_after(IDLE_MIN.max(2 * limits.affinity)),
        None => options,
    }
}

/// Returns an endless stream that tells a `[[send]]` which interfaces to deliver.
///
/// A single interface is yielded once. For a prefix, the stream yields the events of a prefix subscription. Whenever
/// that subscription is refused, as below feature level 8, the stream yields a list of the matching interfaces instead.
pub(crate) fn discover_interfaces<'a>(
    to: &'a SendConfig,
    shared: &'a SendContext,
) -> BoxStream<'a, DiscoveryEvent> {
    let Some(prefix) = to.prefix() else {
        let mut only = InterfaceListing::default();
        only.names.insert(to.interface.clone());
        let found = stream::iter([DiscoveryEvent::Listed(only)]);
        return found.chain(stream::pending()).boxed();
    };
    let rounds = stream::iter([Duration::ZERO]).chain(stream::repeat(PREFIX_RETRY_PAUSE));
    let events = rounds.then(move |pause| async move {
        sleep(pause).await;
        // The feature level is checked first, because an older leader would count the subscription as a denied request.
        if let Ok(false) = shared.admin.has_level(PREFIX_LEVEL).await {
            let why = format!("the feature level is below {PREFIX_LEVEL}");
            return stream::iter([Err(why)]).boxed();
        }
        let next = |mut subscription: PrefixSubscription| async move {
            let event = subscription.next().await?;
            Some((event.map_err(|error| error.to_string()), subscription))
        };
        let options = subscription_options(to, &shared.limits, prefix);
        stream::unfold(shared.consumer.subscribe_prefix(options), next).boxed()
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
            let destination = &to.destination;
            tracing::info!(interfaces = to.interface, destination, "{news}");
            logged = news;
        }
    };
    let find = move |event| async move {
        if let Ok(event) = event {
            return DiscoveryEvent::Prefix(event);
        }
        match list_destinations(&shared.admin, prefix, to).await {
            Ok(states) => {
                let mut listing = InterfaceListing::default();
                for (name, state) in states {
                    let stored = state.habits.unwrap_or_default();
                    let habits = learned_habits(stored, receiver_hash(&to.address));
                    listing.habits = merged_habits(listing.habits, habits);
                    listing.names.insert(name);
                }
                DiscoveryEvent::Listed(listing)
            }
            Err(error) => {
                // Record the error only if the cluster denied the gateway's credentials or role. The gateway's health
                // check reports a missing leader.
                shared.denials.record(error.refusal(), PREFIX_RETRY_PAUSE);
                tracing::debug!(interfaces = to.interface, %error, "could not list the interfaces");
                DiscoveryEvent::Prefix(PrefixEvent::StandingBy(String::new()))
            }
        }
    };
    events.flatten().inspect(log).then(find).boxed()
}

/// Lists the interfaces under `prefix` that have the destination of `to`, as pairs of interface name and destination
/// state.
async fn list_destinations(
    admin: &Admin,
    prefix: &str,
    to: &SendConfig,
) -> Result<Vec<(String, DestinationState)>, CallError> {
    let interfaces = admin.all_interfaces(prefix).await?.into_iter();
    let found = interfaces.filter_map(|interface| {
        let mut states = interface.destinations.into_iter();
        let state = states.find(|state| state.name == to.destination)?;
        Some((interface.name, state))
    });
    Ok(found.collect())
}

/// Resumes the destinations under a prefix that are suspended because their message could not be sent to the receiver.
/// Each call carries the turn that was read, so that it cannot end a hold that has begun since.
pub(super) async fn resume_suspended(admin: &Admin, to: &SendConfig) -> Result<(), CallError> {
    let Some(prefix) = to.prefix() else {
        return Ok(());
    };
    let reason = "the receiver is available again";
    let admin = &admin.clone().on_behalf_of("gateway", reason);
    let resume = |(name, state): (String, DestinationState)| async move {
        let last = state.tries.last().map(|tried| tried.kind());
        if state.suspended_ms == 0 || last != Some(DeliveryTryKind::Unavailable) {
            return Ok(());
        }
        match admin
            .resume_delivery(&name, &state.name, Some(state.turn))
            .await
        {
            // A refusal means that the destination was resumed, answered or deleted in the meantime.
            Ok(_) | Err(CallError::Refused(_)) => Ok(()),
            Err(error) => Err(error),
        }
    };
    let states = stream::iter(list_destinations(admin, prefix, to).await?).map(Ok);
    states
        .try_for_each_concurrent(RESUME_CONCURRENCY, resume)
        .await
}
