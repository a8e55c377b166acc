//! Deletes finished messages and their records once their retention time is over.
//!
//! The state keeps the expiry times in memory, by the hour, so a sweep reads nothing from the store and proposes
//! nothing unless something has expired. Expired messages are deleted in small consecutive proposals, so that
//! time-critical commands can run in between.

mod stored_ids;

use super::events::Event;
use crate::limits::retention_interval;
use crate::proposer::{ProposeError, Proposer};
use ordo_core::{ClusterTime, Command, ForgetFinished, State};
use ordo_storage::{MachineHandle, StateStore};
use std::time::Duration;
use stored_ids::IdSweeper;
use tokio_util::sync::CancellationToken;

/// Delay before the first sweep for expired messages, and before another try if a sweep failed or this node was not the
/// leader.
const FIRST_SWEEP_DELAY: Duration = Duration::from_secs(5);
/// Maximum number of interfaces examined in one query on the machine thread.
const INTERFACES_PER_QUERY: usize = 500;
/// Maximum number of interfaces in one proposal. Each command deletes at most a few thousand messages.
const INTERFACES_PER_PROPOSAL: usize = 8;

/// Periodically deletes expired ids and messages while this node is the leader, until `stop` is canceled.
pub async fn forget_old_records(
    proposer: Proposer,
    machine: MachineHandle<Event>,
    store: StateStore,
    stop: CancellationToken,
) {
    let mut ids = IdSweeper::new(store);
    let first = FIRST_SWEEP_DELAY.min(retention_interval());
    let mut wait = first;
    loop {
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            () = tokio::time::sleep(wait) => {}
        }
        wait = first;
        if proposer.run().is_none() {
            continue;
        }
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            swept = async { ids.sweep(&proposer, &machine).await?; sweep(&proposer, &machine).await } => match swept {
                Ok(()) => wait = retention_interval(),
                // This node is probably no longer the leader. The next leader will delete the expired records.
                Err(error) => tracing::debug!(%error, "expired records were not deleted; this will be retried"),
            }
        }
    }
}

/// Proposes the deletion of all expired messages, on all interfaces.
async fn sweep(proposer: &Proposer, machine: &MachineHandle<Event>) -> Result<(), ProposeError> {
    let now = proposer.clock().now();
    let mut after = String::new();
    loop {
        let name = after.clone();
        let chunk = machine.query(move |view| find_expired(view.state, &name, now));
        let chunk = chunk.await.map_err(|_| ProposeError::OutcomeUnknown)?;
        for commands in chunk.commands.chunks(INTERFACES_PER_PROPOSAL) {
            let commands = commands.iter().cloned().map(Command::ForgetFinished);
            proposer.propose(commands.collect()).await?;
        }
        match chunk.last {
            // A command deletes only part of an interface's expired messages, so examine the same interfaces again.
            Some(_) if !chunk.commands.is_empty() => {}
            Some(last) => after = last,
            None => return Ok(()),
        }
    }
}

/// The commands that delete the expired messages of one batch of interfaces.
struct ExpiredBatch {
    commands: Vec<ForgetFinished>,
    /// Name of the last interface examined; `None` if no interface was left.
    last: Option<String>,
}

/// Finds expired messages in the next batch of interfaces whose names sort after `after`.
fn find_expired(state: &State, after: &str, now: ClusterTime) -> ExpiredBatch {
    let mut chunk = ExpiredBatch {
        commands: Vec::new(),
        last: None,
    };
    for interface in state.interfaces_by_name(after).take(INTERFACES_PER_QUERY) {
        chunk.last = Some(interface.name.to_string());
        if interface.quarantined().is_some() {
            continue;
        }
        if let Some(through) = state.forgettable(interface, now) {
            chunk.commands.push(ForgetFinished {
                interface: interface.id,
                through,
            });
        }
    }
    chunk
}

#[cfg(test)]
mod tests;
