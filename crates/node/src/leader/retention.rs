//! Forgets finished messages, and their records, once their retention time is over.
//!
//! The state keeps in memory, by the hour, when that is: nothing is read, and where nothing is due nothing is proposed.
//! What is due is forgotten in small proposals, one after the other, so that work with a deadline gets its turn in
//! between.

mod stored_ids;

use super::events::Event;
use crate::limits::retention_interval;
use crate::proposer::{ProposeError, Proposer};
use ordo_core::{ClusterTime, Command, ForgetFinished, State};
use ordo_storage::{MachineHandle, StateStore};
use std::time::Duration;
use stored_ids::IdSweeper;
use tokio_util::sync::CancellationToken;

/// Delay before a new leader's first look.
const FIRST: Duration = Duration::from_secs(5);
/// Interfaces looked at in one query to the machine.
const INTERFACES: usize = 500;
/// Interfaces in one proposal: for each, some thousand messages are forgotten at most.
const AT_ONCE: usize = 8;

/// Looks now and then for expired messages while this node leads, until `stop` is cancelled.
pub async fn forget_old_records(
    proposer: Proposer,
    machine: MachineHandle<Event>,
    store: StateStore,
    stop: CancellationToken,
) {
    let mut ids = IdSweeper::new(store);
    let first = FIRST.min(retention_interval());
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
                // Another node leads, or none: the next leader looks.
                Err(error) => tracing::debug!(%error, "expired records were not deleted; this will be retried"),
            }
        }
    }
}

/// Forgets everything that has expired.
async fn sweep(proposer: &Proposer, machine: &MachineHandle<Event>) -> Result<(), ProposeError> {
    let now = proposer.clock().now();
    let mut after = String::new();
    loop {
        let name = after.clone();
        let chunk = machine.query(move |view| chunk(view.state, &name, now));
        let chunk = chunk.await.map_err(|_| ProposeError::OutcomeUnknown)?;
        for commands in chunk.commands.chunks(AT_ONCE) {
            let commands = commands.iter().cloned().map(Command::ForgetFinished);
            proposer.propose(commands.collect()).await?;
        }
        match chunk.last {
            // One command forgets a part of what has expired; the rest is found again.
            Some(_) if !chunk.commands.is_empty() => {}
            Some(last) => after = last,
            None => return Ok(()),
        }
    }
}

/// Expired messages of some interfaces.
struct Chunk {
    commands: Vec<ForgetFinished>,
    /// Name of the last interface looked at; `None` when none was left.
    last: Option<String>,
}

/// Looks at the next interfaces by name.
fn chunk(state: &State, after: &str, now: ClusterTime) -> Chunk {
    let mut chunk = Chunk {
        commands: Vec::new(),
        last: None,
    };
    for interface in state.interfaces_by_name(after).take(INTERFACES) {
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
