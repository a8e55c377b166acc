//! The interfaces of a `[[send]]`.

use std::collections::BTreeSet;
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
    let of_webhook = to.webhook.as_ref().map(|webhook| webhook.url.receiver());
    let options = SubscribeTo::interface(name)
        .destination(&to.destination)
        .receiver(of_webhook.unwrap_or_else(|| to.address.clone()))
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
        let mut only = Listing::default();
        only.names.insert(to.interface.clone());
        let found = stream::iter([Found::Listed(only)]);
        return found.chain(stream::pending()).boxed();
    };
    let rounds = stream::iter([Duration::ZERO]).chain(stream::repeat(ASKED_EVERY));
    let events = rounds.then(move |pause| async move {
        sleep(pause).await;
        // An older leader would count the subscription as a denied request.
        if let Ok(false) = shared.admin.has_level(PREFIX_LEVEL).await {
            let why = format!("the feature level is below {PREFIX_LEVEL}");
            return stream::iter([Err(why)]).boxed();
        }
        let next = |mut subscription: PrefixSubscription| async move {
            let event = subscription.next().await?;
            Some((event.map_err(|error| error.to_string()), subscription))
        };
        let options = options(to, &shared.limits, prefix);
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
            return Found::Prefix(event);
        }
        match destinations(&shared.admin, prefix, to).await {
            Ok(states) => {
                let mut listing = Listing::default();
                for (name, state) in states {
                    let stored = state.habits.unwrap_or_default();
                    let habits = learned_habits(stored, receiver_hash(&to.address));
                    listing.habits = merged_habits(listing.habits, habits);
                    listing.names.insert(name);
                }
                Found::Listed(listing)
            }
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

/// The interfaces of a prefix that have the table's destination, each with the state of that.
async fn destinations(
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

/// Resumes the interfaces of a prefix that are suspended without having been sent anything. Each call names the turn that
/// was read, so that it can't end a hold that began since.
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
            // It was resumed, answered or deleted meanwhile.
            Ok(_) | Err(CallError::Refused(_)) => Ok(()),
            Err(error) => Err(error),
        }
    };
    let states = stream::iter(destinations(admin, prefix, to).await?).map(Ok);
    states
        .try_for_each_concurrent(RESUMED_AT_ONCE, resume)
        .await
}
