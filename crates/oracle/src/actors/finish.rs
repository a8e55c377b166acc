//! Setup and conclusion of a run: creates the interfaces and declares them in the history, and records the cluster's
//! final state.

use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use ordo_client::{Admin, CallError, Cluster, MessageSelector, proto};
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use super::questions::{read_account, read_audit, watch_again};
use crate::history::{EventBody, InterfaceShape, InterfaceStatus, MessageEvent, Traits};
use crate::name::{Digest, Name};
use crate::recorder::EventLog;

/// Maximum number of interfaces that are read concurrently.
const CONCURRENT_READS_MAX: usize = 64;
/// Interval between polls while waiting for an interface to drain.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Why a run's final state could not be read, or was not reached.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FinishError {
    /// A call to the cluster failed.
    #[error(transparent)]
    Call(#[from] CallError),
    /// An interface did not drain before the timeout. The state that was reached has been recorded in the history.
    #[error("after {waited:?} {interface} is not done: {status:?}")]
    NotDone {
        /// The first interface that had not drained.
        interface: Name,
        /// The interface's state at the timeout.
        status: Box<InterfaceStatus>,
        /// The timeout that expired.
        waited: Duration,
    },
}

/// Turns off the circuit breaker and the limit on lost consumers, unless `config` sets them. The actors' scripts and the
/// checks assume that every failed attempt counts, and that a consumer gets each sequence in turn.
#[must_use]
pub fn with_exact_attempts(mut config: proto::InterfaceConfig) -> proto::InterfaceConfig {
    config.breaker_failures.get_or_insert(0);
    if config.destinations.is_empty() {
        config.destinations.push(proto::DestinationConfig {
            name: "default".to_owned(),
            ..Default::default()
        });
    }
    for destination in &mut config.destinations {
        destination.max_losses.get_or_insert(0);
    }
    config
}

/// Creates an interface [with exact attempts](with_exact_attempts), declares it in the history, and returns its
/// configuration with the defaults filled in. If the interface already exists, because the response to an earlier try
/// was lost, the existing configuration is declared.
///
/// # Errors
/// The call failed.
pub async fn declare(
    cluster: &Cluster,
    event_log: &EventLog,
    name: &str,
    config: proto::InterfaceConfig,
) -> Result<InterfaceShape, CallError> {
    let admin = cluster.admin();
    let created = match admin
        .create_interface(name, with_exact_attempts(config))
        .await
    {
        Err(CallError::Refused(refusal)) if refusal.reason == proto::Reason::InterfaceExists => {
            admin.get_interface(name).await
        }
        Err(CallError::OutcomeUnknown(_)) => admin.get_interface(name).await,
        created => created,
    };
    let shape = InterfaceShape::of(&created?);
    event_log.record(EventBody::Interface(shape.clone()));
    Ok(shape)
}

/// Waits for the interfaces to drain, and records the final state that the checks need.
///
/// Waits up to `patience` until every destination has received everything and no key is held. Then records the state of
/// the interfaces, their messages and dead letters, the audit trail, and the events of a watch from the beginning.
/// Returns the cursor of that watch's last event.
///
/// Producers and operators must have stopped, except for [`settle`](super::settle). Workers and consumers must still be
/// running.
///
/// # Errors
/// See [`FinishError`].
pub async fn finish(
    cluster: &Cluster,
    event_log: &EventLog,
    interfaces: &[Name],
    patience: Duration,
) -> Result<String, FinishError> {
    let deadline = Instant::now() + patience;
    let statuses = interfaces
        .iter()
        .map(|interface| wait_until_drained(cluster, interface, deadline));
    let statuses: Vec<InterfaceStatus> = stream::iter(statuses)
        .buffered(CONCURRENT_READS_MAX)
        .try_collect()
        .await?;
    let undone = interfaces
        .iter()
        .zip(statuses)
        .find(|(_, status)| !is_done(status));
    let takings = interfaces
        .iter()
        .map(|interface| record_final_state(cluster, event_log, interface));
    let outcomes: Vec<u64> = stream::iter(takings)
        .buffered(CONCURRENT_READS_MAX)
        .try_collect()
        .await?;
    if let Some((interface, status)) = undone {
        return Err(FinishError::NotDone {
            interface: interface.clone(),
            status: Box::new(status),
            waited: patience,
        });
    }
    read_audit(&cluster.admin(), event_log).await?;
    let cursor = watch_again(cluster, event_log, interfaces, outcomes.iter().sum());
    Ok(cursor.await?)
}

fn is_done(status: &InterfaceStatus) -> bool {
    let last = status.last_sequence;
    let mut destinations = status.destinations.values();
    status.held_keys == 0 && destinations.all(|d| d.checkpoint == last)
}

/// Returns true once the interface's last message is finished. Checkpoints alone do not show that, because outcomes are
/// reported and counted in later log entries.
async fn has_finished(cluster: &Cluster, interface: &Name, status: &InterfaceStatus) -> bool {
    use proto::MessageStatus::{Failed, Filtered, Ready};
    if status.last_sequence == 0 {
        return true;
    }
    let last = MessageSelector::Sequence(status.last_sequence);
    let message = cluster.admin().get_message(interface, last).await;
    message.is_ok_and(|message| !matches!(message.status(), Ready | Failed | Filtered))
}

async fn wait_until_drained(
    cluster: &Cluster,
    interface: &Name,
    deadline: Instant,
) -> Result<InterfaceStatus, CallError> {
    loop {
        let status = cluster.admin().get_interface(interface).await;
        let late = Instant::now() >= deadline;
        match status.as_ref().map(InterfaceStatus::of) {
            Ok(status) if late => return Ok(status),
            Ok(status) if is_done(&status) && has_finished(cluster, interface, &status).await => {
                return Ok(status);
            }
            Err(_) if late => return status.map(|interface| InterfaceStatus::of(&interface)),
            _ => sleep(POLL_INTERVAL).await,
        }
    }
}

/// Records the final state of an interface, its outcome counts by destination, its messages and its dead letters.
/// Returns the number of deliveries and skips, summed over the destinations.
async fn record_final_state(
    cluster: &Cluster,
    event_log: &EventLog,
    interface: &Name,
) -> Result<u64, CallError> {
    let admin = cluster.admin();
    let there = admin.get_interface(interface).await?;
    let destinations = there.destinations.iter();
    let ended = destinations.map(|destination| destination.delivered + destination.skipped);
    let outcomes = ended.sum();
    event_log.record(EventBody::Final {
        interface: interface.clone(),
        status: InterfaceStatus::of(&there),
    });
    read_account(&admin, event_log, interface).await?;
    read_messages(&admin, event_log, interface, there.last_sequence).await?;
    read_dead_letters(&admin, event_log, interface).await?;
    Ok(outcomes)
}

async fn read_messages(
    admin: &Admin,
    event_log: &EventLog,
    interface: &Name,
    last: u64,
) -> Result<(), CallError> {
    for sequence in 1..=last {
        let selector = MessageSelector::Sequence(sequence);
        let message = admin.get_message(interface, selector).await?;
        let events = message.events.iter().map(|event| MessageEvent {
            kind: event.kind().into(),
            place: event.place.as_str().into(),
        });
        event_log.record(EventBody::FinalMessage {
            interface: interface.clone(),
            sequence,
            message_id: uuid_of(&message.message_id),
            status: message.status().into(),
            redrive_of: message.redrive_of,
            events: events.collect(),
        });
        let origin = message.origin;
        let resend_of = message.resend_of;
        let traits = Traits::of(sequence, origin, resend_of, &message.key);
        event_log.record_traits(interface, sequence, traits);
    }
    Ok(())
}

async fn read_dead_letters(
    admin: &Admin,
    event_log: &EventLog,
    interface: &Name,
) -> Result<(), CallError> {
    let mut after = 0;
    loop {
        let page = admin.list_dead_letters(interface, after, 0).await?;
        for dead_letter in &page.dead_letters {
            let sequence = dead_letter.sequence;
            let destination = dead_letter.destination.as_str();
            let whole = admin.get_dead_letter(interface, sequence, destination);
            let name = |text: &str| (!text.is_empty()).then(|| Name::from(text));
            event_log.record(EventBody::FinalDeadLetter {
                interface: interface.clone(),
                sequence,
                destination: name(destination),
                message_id: uuid_of(&dead_letter.message_id),
                stage: name(&dead_letter.stage),
                cause: dead_letter.cause().into(),
                digest: Digest::of(&whole.await?.payload),
                redriven_as: dead_letter.redriven_as,
            });
        }
        if let Some(dead_letter) = page.dead_letters.last()
            && page.more
        {
            after = dead_letter.sequence;
        } else {
            return Ok(());
        }
    }
}

/// Parses a UUID. Malformed bytes give the nil UUID, which no check accepts as a message id.
pub(super) fn uuid_of(bytes: &[u8]) -> Uuid {
    Uuid::from_slice(bytes).unwrap_or_default()
}
