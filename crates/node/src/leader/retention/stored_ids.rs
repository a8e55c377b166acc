//! Removes expired message ids from the store.
//!
//! The rows are sorted by id, not by age, so no range deletion can cover the old ones. Each time another hour of an
//! interface's ids expires, the leader scans all of that interface's rows, and lists the expired ids in its commands.

use super::INTERFACES_PER_QUERY;
use crate::leader::events::Event;
use crate::proposer::{ProposeError, Proposer};
use ordo_core::limits::IDS_FORGOTTEN_AT_ONCE;
use ordo_core::{Command, ForgetIds, InterfaceId, MessageId, Sequence, StoredId};
use ordo_storage::{MachineHandle, StateStore, StoreError, WorkDriver};
use std::collections::BTreeMap;
use uuid::Uuid;

/// Maximum number of rows that are read for one proposal.
const ROWS_AT_ONCE: usize = 50_000;

pub(super) struct IdSweeper {
    store: StateStore,
    /// For each interface, the sequence through which the last complete sweep has removed the expired message ids.
    swept: BTreeMap<InterfaceId, Sequence>,
}

/// An unfinished scan of one interface's stored ids, which resumes at `from`.
struct IdScan {
    interface: InterfaceId,
    expired_through: Sequence,
    from: StoredId,
}

impl IdSweeper {
    pub(super) const fn new(store: StateStore) -> Self {
        Self {
            store,
            swept: BTreeMap::new(),
        }
    }

    pub(super) async fn sweep(
        &mut self,
        proposer: &Proposer,
        machine: &MachineHandle<Event>,
    ) -> Result<(), ProposeError> {
        let now = proposer.clock().now();
        let mut swept = BTreeMap::new();
        let mut after = Some(String::new());
        while let Some(name) = after {
            let chunk = machine.query(move |view| {
                let mut passes = Vec::new();
                let mut last = None;
                for interface in view
                    .state
                    .interfaces_by_name(&name)
                    .take(INTERFACES_PER_QUERY)
                {
                    last = Some(&interface.name);
                    if interface.quarantined().is_none() {
                        passes.push(IdScan {
                            interface: interface.id,
                            expired_through: interface.ids_expired_through(now),
                            from: StoredId::first_of(MessageId(Uuid::nil())),
                        });
                    }
                }
                (passes, last.map(ToString::to_string))
            });
            let (mut passes, last) = chunk.await.map_err(|_| ProposeError::OutcomeUnknown)?;
            after = last;
            swept.extend(
                passes
                    .iter()
                    .map(|pass| (pass.interface, pass.expired_through)),
            );
            passes.retain(|pass| {
                pass.expired_through > self.swept.get(&pass.interface).copied().unwrap_or_default()
            });
            while !passes.is_empty() {
                let (commands, rest) = self
                    .read(passes)
                    .await
                    .ok_or(ProposeError::OutcomeUnknown)?;
                passes = rest;
                if !commands.is_empty() {
                    proposer.propose(commands).await?;
                }
            }
        }
        self.swept = swept;
        Ok(())
    }

    /// Reads the next rows of stored message ids, and returns the commands that remove the expired ids, and the
    /// unfinished scans. Returns `None` if the read fails; the store reports its failures itself.
    async fn read(&self, mut passes: Vec<IdScan>) -> Option<(Vec<Command>, Vec<IdScan>)> {
        let store = self.store.clone();
        let read = move || Some((next_commands(&store, &mut passes).ok()?, passes));
        if self.store.driver() == WorkDriver::Tasks {
            return read();
        }
        tokio::task::spawn_blocking(read).await.ok()?
    }
}

fn next_commands(store: &StateStore, passes: &mut Vec<IdScan>) -> Result<Vec<Command>, StoreError> {
    let mut commands = Vec::new();
    let mut rows_left = ROWS_AT_ONCE;
    let mut ids_left = IDS_FORGOTTEN_AT_ONCE;
    while rows_left > 0
        && ids_left > 0
        && let Some(pass) = passes.pop()
    {
        let interface = pass.interface;
        let mut ids = Vec::new();
        store.each_stored_id(interface, pass.from, &mut |id, sequence| {
            if rows_left == 0 || ids_left == 0 {
                passes.push(IdScan { from: id, ..pass });
                return false;
            }
            rows_left -= 1;
            if sequence <= pass.expired_through {
                ids_left -= 1;
                ids.push(id);
            }
            true
        })?;
        if !ids.is_empty() {
            commands.push(Command::ForgetIds(ForgetIds { interface, ids }));
        }
    }
    Ok(commands)
}
