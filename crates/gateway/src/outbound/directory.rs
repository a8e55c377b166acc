//! Discovers the interfaces that a `[[send]]` has to deliver.

use std::time::Duration;

use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt, stream};
use ordo_client::proto::{DeliveryTryKind, DestinationState};
use ordo_client::{
    Admin, CallError, ConsumeError, PrefixEvent, PrefixSubscription, Refusal, SubscribeTo,
};
use tokio::time::sleep;

use super::SendContext;
use crate::config::{OutboundConfig, SendConfig};

/// Minimum time without a message after which an interface under a prefix counts as idle. The actual time is twice
/// `affinity_ms` if that is longer: a minute by default.
const IDLE_MIN: Duration = Duration::from_secs(15);
/// Pause before subscribing to a prefix again after the cluster has refused the subscription.
const PREFIX_RETRY_PAUSE: Duration = Duration::from_secs(10);
/// Maximum number of concurrent calls that resume suspended interfaces when the receiver is available again.
const RESUME_CONCURRENCY: usize = 16;

/// An event that tells a `[[send]]` which interfaces to deliver.
pub(crate) enum DiscoveryEvent {
    /// The one interface of a `[[send]]` without a prefix.
    Named(String),
    Prefix(PrefixEvent),
    /// The subscription to the prefix has ended, so this gateway does not own the prefix.
    PrefixEnded,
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
/// the cluster refuses that subscription, the gateway is not ready, and subscribes again after a pause.
pub(crate) fn discover_interfaces<'a>(
    to: &'a SendConfig,
    shared: &'a SendContext,
) -> BoxStream<'a, DiscoveryEvent> {
    let Some(prefix) = to.prefix() else {
        let found = stream::iter([DiscoveryEvent::Named(to.interface.clone())]);
        return found.chain(stream::pending()).boxed();
    };
    let rounds = stream::iter([Duration::ZERO]).chain(stream::repeat(PREFIX_RETRY_PAUSE));
    let events = rounds.then(move |pause| async move {
        sleep(pause).await;
        let next = |mut subscription: PrefixSubscription| async move {
            Some((subscription.next().await?, subscription))
        };
        let options = subscription_options(to, &shared.limits, prefix);
        stream::unfold(shared.consumer.subscribe_prefix(options), next)
    });
    let mut logged = String::new();
    let discover = move |event: Result<PrefixEvent, ConsumeError>| {
        let destination = &to.destination;
        let news = match &event {
            Ok(PrefixEvent::Owned(_)) => "this gateway owns the prefix".to_owned(),
            Ok(PrefixEvent::StandingBy(owner)) => format!("standing by for {owner:?}"),
            Err(ConsumeError::Ended(refusal)) => {
                logged.clear();
                record_refusal(to, shared, refusal);
                String::new()
            }
            _ => String::new(),
        };
        if !news.is_empty() && news != logged {
            tracing::info!(interfaces = to.interface, destination, "{news}");
            logged = news;
        }
        event.map_or(DiscoveryEvent::PrefixEnded, DiscoveryEvent::Prefix)
    };
    events.flatten().map(discover).boxed()
}

/// Logs that the cluster has refused the subscription to the prefix of `to`, and keeps the refusal for `/readyz`.
fn record_refusal(to: &SendConfig, shared: &SendContext, refusal: &Refusal) {
    if !shared.denials.record(refusal, PREFIX_RETRY_PAUSE) {
        let text = format!(
            "the cluster refuses the subscription to destination {:?} of {:?}: {refusal}",
            to.destination, to.interface
        );
        let advice = "messages wait until the cluster accepts it";
        shared
            .prefix_refusals
            .report(text, advice, PREFIX_RETRY_PAUSE);
    }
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
