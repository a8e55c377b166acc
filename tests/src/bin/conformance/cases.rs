//! The cases. After each one, the oracle judges the history of the interfaces that it has declared.

mod access;
mod chains;
mod consumer;
mod failover;
mod orders;
mod prefixes;
mod producer;
mod restore;
mod watch;
mod worker;

use crate::case::{Steps, require};
use anyhow::Result;
use ordo_client::proto::{Message, MessageEventKind};

/// The cluster on which a case runs. There are three, which are in use at the same time.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Lane {
    /// Its cases run concurrently, and leave the nodes alone.
    Shared,
    /// Its cases follow those of `Shared` on the same cluster, because they can stall it or the driver for seconds.
    Heavy,
    /// Its cases run in turn.
    Failover,
    /// Its cases run in turn, and the last one destroys it.
    Disaster,
}

pub struct Definition {
    pub name: &'static str,
    pub lane: Lane,
    pub steps: Steps,
}

macro_rules! cases {
    ($($lane:ident: $module:ident::$name:ident,)*) => {
        &[$(Definition {
            name: stringify!($name),
            lane: Lane::$lane,
            steps: |case| Box::pin($module::$name(case)),
        }),*]
    };
}

pub const ALL: &[Definition] = cases![
    Shared: producer::refusals,
    Shared: producer::back_pressure,
    Shared: producer::drain_producer,
    Shared: worker::worker_outcomes,
    Shared: worker::invalid_outcome,
    Shared: worker::exceptions,
    Shared: worker::concurrency,
    Shared: worker::slow_worker,
    Shared: worker::drain_worker,
    Shared: chains::chains,
    Shared: chains::slow_chain,
    Shared: consumer::consumer_answers,
    Shared: consumer::consumer_outages,
    Shared: consumer::own_rejection,
    Shared: consumer::look_ahead,
    Shared: consumer::breaker,
    Shared: consumer::position,
    Shared: consumer::slow_consumer,
    Shared: consumer::drain_consumer,
    Shared: consumer::takeover,
    Shared: prefixes::prefix_owner,
    Shared: prefixes::idle_destination,
    Shared: prefixes::lost_positions,
    Shared: prefixes::unreadable_store,
    Shared: orders::orders,
    Shared: watch::watch,
    Shared: access::credentials,
    Shared: access::revoked_token,
    Shared: access::rotated_token,
    Shared: access::late_token,
    Heavy: producer::large_payload,
    Heavy: chains::large_chain,
    Failover: failover::leader_kills,
    Failover: failover::frozen_leader,
    Failover: failover::unreachable_leader,
    Disaster: failover::replay,
    Disaster: consumer::grant_deadline,
    Disaster: restore::restore,
];

/// Requires that the cluster's history of a message has such an event, whose reason starts with `reason`.
fn has_event(message: &Message, kind: MessageEventKind, reason: &str) -> Result<()> {
    let mut events = message.events.iter();
    require!(
        events.any(|it| it.kind() == kind && it.reason.starts_with(reason)),
        "outcomes_take_effect",
        "sequence {} has no event {kind:?} with the reason {reason:?}: {:?}",
        message.sequence,
        message.events
    );
    Ok(())
}

/// Returns true if a worker vanished with the message or let its lease expire.
fn was_lost(message: &Message) -> bool {
    use MessageEventKind::{Lost, TimedOut};
    let mut events = message.events.iter();
    events.any(|it| matches!(it.kind(), Lost | TimedOut))
}

/// A reason of more than 1,024 bytes, in which that limit falls inside a character.
fn long_reason() -> String {
    format!("long: {}", "€".repeat(1_000))
}
