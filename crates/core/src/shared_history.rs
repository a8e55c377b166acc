//! The part of a recovered node's log that the old cluster is known to have committed.
//!
//! The entries after it, the *tail*, take effect in a recovery. But a later leader may have committed other ones in
//! their place, so their sequences, edit numbers, log indexes and audit numbers may have had another meaning.

use crate::command::Command;
use crate::ids::{Incarnation, InterfaceId, Sequence};
use crate::interface::Interface;
use crate::state::State;
use std::collections::BTreeMap;

/// Where the state stood before the tail.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SharedHistory {
    /// The last log entry that is known to be committed.
    pub log_index: u64,
    /// The number of the last audit row at that entry.
    pub audit_number: u64,
    /// The interfaces at that entry. A [`Restore`](crate::Restore) takes one that is missing as unchanged since.
    pub interfaces: BTreeMap<InterfaceId, SharedInterface>,
}

/// Where an interface stood before the tail. The default is that of one that the tail created.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SharedInterface {
    /// Its release watermark.
    pub watermark: Sequence,
    /// Its last sequence.
    pub last_sequence: Sequence,
    /// The number of edits of each origin that had any.
    pub edits: BTreeMap<Sequence, u16>,
}

impl SharedInterface {
    /// What all histories of the interface's incarnation share. Nobody knows where they parted, so all that the
    /// incarnation has accepted or edited is treated like a tail.
    pub(crate) fn before_fork(interface: &Interface) -> Self {
        let inherited = |(origin, edits): (&Sequence, &u16)| {
            let mut later = interface.later_edits.get(origin).into_iter().flatten();
            let own = later.find(|(_, incarnation)| *incarnation == interface.incarnation);
            (*origin, own.map_or(*edits, |(first, _)| first - 1))
        };
        let previous = interface.branches().last();
        Self {
            watermark: Sequence::ZERO,
            last_sequence: previous.map_or(Sequence::ZERO, |previous| previous.last_sequence),
            edits: interface.edits.iter().map(inherited).collect(),
        }
    }

    fn of(interface: &Interface) -> Self {
        if !interface.has_had_messages() {
            // The tail may lower its first sequence, and none of the messages after that is shared.
            return Self::default();
        }
        Self {
            watermark: interface.watermark,
            last_sequence: interface.last_sequence,
            edits: interface.edits.clone(),
        }
    }
}

impl SharedHistory {
    /// Captures a state that has applied the log through `log_index`.
    #[must_use]
    pub fn of(state: &State, log_index: u64) -> Self {
        let interfaces = state.interfaces();
        Self {
            log_index,
            audit_number: state.audit.last,
            interfaces: interfaces
                .map(|interface| (interface.id, SharedInterface::of(interface)))
                .collect(),
        }
    }

    /// Lowers the position in a grant of the tail to the branch point, and returns true if it was beyond that.
    ///
    /// A receiver may have brought it from a later leader to a deposed one, where it would acknowledge other messages.
    /// Answers need no such limit: a leader sends only what it has committed.
    pub fn limit_position(&self, current: Incarnation, command: &mut Command) -> bool {
        let Command::Grant(grant) = command else {
            return false;
        };
        let shared = self.interfaces.get(&grant.interface);
        let watermark = shared.map_or(Sequence::ZERO, |shared| shared.watermark);
        let is_beyond = |(incarnation, sequence)| incarnation == current && sequence > watermark;
        let is_beyond = grant.position.is_some_and(is_beyond);
        if is_beyond {
            grant.position = Some((current, watermark));
        }
        is_beyond
    }

    /// Keeps the interfaces that differ in `state`, which has applied the tail, and adds those that the tail created.
    #[must_use]
    pub fn differing_from(mut self, state: &State) -> Self {
        let differing = state.interfaces().filter_map(|interface| {
            let before = self.interfaces.remove(&interface.id).unwrap_or_default();
            (before != SharedInterface::of(interface)).then_some((interface.id, before))
        });
        self.interfaces = differing.collect();
        self
    }
}
