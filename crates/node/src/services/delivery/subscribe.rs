//! Validates a delivery stream's subscriptions, and forwards them to the leader's dispatcher and releaser.

use super::DeliveryStreamTask;
use crate::access::Caller;
use crate::leader::{ClaimEvent, Event, SubscribeEvent, SubscriptionKey};
use ordo_core::access::{Role, RoleGrant};
use ordo_core::limits::{INTERFACE_NAME_BYTES_MAX, NAME_BYTES_MAX};
use ordo_core::{ConsumerId, PrefixKey, validate_name};
use ordo_wire::request::subscription_of;
use ordo_wire::status::Failure;
use ordo_wire::v1::{self, subscription_state};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Minimum nonzero `idle_ms` of a subscription, which bounds how often the leader has to check a destination.
const IDLE_MS_MIN: u32 = 1_000;

/// A delivery stream's prefix subscriptions, each of which covers all interfaces with a name prefix.
#[derive(Default)]
pub(super) struct PrefixSubscriptions {
    /// The destination and prefix that each subscription requested, by subscription number.
    pub(super) requested: BTreeMap<u32, PrefixKey>,
    /// The caller's role grants at the time the subscriptions were last narrowed to them, for detecting new grants.
    roles: Vec<RoleGrant>,
}

impl DeliveryStreamTask {
    pub(super) const fn key_of(&self, number: u32) -> SubscriptionKey {
        SubscriptionKey {
            session: self.stream.session,
            number,
        }
    }

    pub(super) async fn subscribe(&mut self, subscribe: v1::Subscribe) -> Result<(), Failure> {
        let number = subscribe.subscription;
        let refused = match self.admit(subscribe) {
            Ok(event) => return self.stream.send_event(event, 1).await,
            Err(failure) => failure,
        };
        // Report the refusal directly. Queuing an `Ended` event for the stream would also close an open subscription
        // with the same number.
        let ended = v1::SubscriptionEnded {
            reason: refused.reason.into(),
            text: refused.text,
        };
        self.next.states.push(v1::SubscriptionState {
            subscription: number,
            state: Some(subscription_state::State::Ended(ended)),
        });
        Ok(())
    }

    fn admit(&mut self, mut subscribe: v1::Subscribe) -> Result<Event, Failure> {
        let prefix = subscribe.prefix.take();
        let wants_habits = subscribe.is_relay && !subscribe.knows_habits;
        let mut event = self.event_of(subscribe)?;
        let number = event.key.number;
        let Some(prefix) = prefix else {
            self.stream
                .caller
                .require(Role::Consumer, &event.interface, &event.destination)?;
            self.open(number)?;
            return Ok(Event::Subscribe(event));
        };
        check_claim(&event, &prefix)?;
        let requested = PrefixKey::new(&event.destination, &prefix);
        let mut keys = permitted_prefixes(&self.stream.caller, &requested);
        if keys.is_empty() {
            self.stream
                .caller
                .require(Role::Consumer, &prefix, &event.destination)?;
        }
        if !self.stream.caller.is_enforced() {
            keys = vec![requested.clone()];
        }
        self.open(number)?;
        self.claims.requested.insert(number, requested);
        event.interface = prefix;
        Ok(Event::Claim(Box::new(ClaimEvent {
            subscribe: event,
            keys,
            wants_habits,
        })))
    }

    fn event_of(&self, subscribe: v1::Subscribe) -> Result<SubscribeEvent, Failure> {
        let v1::Subscribe {
            subscription,
            credits,
            credit_bytes,
            is_relay,
            idle_ms,
            stores_positions,
            ..
        } = subscribe;
        if (1..IDLE_MS_MIN).contains(&idle_ms) {
            let text = format!("idle_ms is {idle_ms}; allowed: 0, or at least {IDLE_MS_MIN}");
            return Err(Failure::field("idle_ms", text));
        }
        let wanted = subscription_of(subscribe)?;
        Ok(SubscribeEvent {
            key: self.key_of(subscription),
            interface: wanted.interface,
            destination: wanted.destination,
            consumer: ConsumerId(self.stream.caller.namespaced_id(wanted.consumer.0)),
            name: wanted.name,
            receiver: wanted.receiver,
            credits,
            credit_bytes,
            is_relay,
            idle_after: (idle_ms > 0).then(|| Duration::from_millis(idle_ms.into())),
            position: wanted.position,
            stores_positions,
            last_seen: Arc::clone(&self.last_seen),
            push: self.push.clone(),
        })
    }

    fn open(&mut self, number: u32) -> Result<(), Failure> {
        if self.subscriptions.contains_key(&number) {
            let text = format!("subscription {number} is already open on this stream");
            return Err(Failure::field("subscription", text));
        }
        self.permits.take()?;
        self.subscriptions.insert(number, None);
        Ok(())
    }

    /// Widens the prefix subscriptions to the role grants that the caller has gained. Lost grants need no handling
    /// here, because they end the stream.
    pub(super) async fn follow_roles(&mut self) -> Result<(), Failure> {
        let caller = &self.stream.caller;
        if !caller.is_enforced() || self.claims.roles == caller.grants() {
            return Ok(());
        }
        self.claims.roles = caller.grants().to_vec();
        for (number, requested) in &self.claims.requested {
            let event = Event::ExtendClaim(
                self.key_of(*number),
                permitted_prefixes(&self.stream.caller, requested),
            );
            self.stream.send_event(event, 1).await?;
        }
        Ok(())
    }
}

fn check_claim(event: &SubscribeEvent, prefix: &str) -> Result<(), Failure> {
    if !event.interface.is_empty() || event.position.is_some() {
        return Err(Failure::field(
            "prefix",
            "prefix is given with interface or position; allowed: neither of those",
        ));
    }
    let check = |field, name, bytes_max| {
        validate_name(field, name, bytes_max)
            .map_err(|error| Failure::field(field, error.to_string()))
    };
    if !prefix.is_empty() {
        check("prefix", prefix, INTERFACE_NAME_BYTES_MAX)?;
    }
    check("destination", &event.destination, NAME_BYTES_MAX)
}

/// Narrows a requested prefix to the prefixes within it on which the caller has the role `consumer`.
pub(super) fn permitted_prefixes(caller: &Caller, requested: &PrefixKey) -> Vec<PrefixKey> {
    let (destination, prefix) = requested.parts();
    if caller.has_role(Role::Consumer, prefix, destination) {
        return vec![requested.clone()];
    }
    let within = caller.grants().iter().filter(|grant| {
        grant.prefix.starts_with(prefix) && grant.allows(Role::Consumer, &grant.prefix, destination)
    });
    let keys: BTreeSet<_> = within
        .map(|grant| PrefixKey::new(destination, &grant.prefix))
        .collect();
    keys.into_iter().collect()
}
