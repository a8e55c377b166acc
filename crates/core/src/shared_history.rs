//! The part of a recovered node's log that the old cluster is known to have committed.
//!
//! A recovery also applies the entries after that part, the *log tail*. But a later leader of the old cluster may have
//! committed other entries in their place, so the tail's sequences, edit numbers, log indexes and audit numbers may
//! have had another meaning there.

use crate::command::Command;
use crate::ids::{Incarnation, InterfaceId, Sequence};
use crate::interface::Interface;
use crate::state::State;
use std::collections::BTreeMap;

/// A summary of the state at the last log entry that is known to be committed. A recovery uses the summary to set the
/// branch points.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SharedHistory {
    /// The last log entry that is known to be committed.
    pub log_index: u64,
    /// The number of the last audit row as of `log_index`.
    pub audit_number: u64,
    /// The state of the interfaces as of `log_index`. A [`Restore`](crate::Restore) treats an interface that is missing
    /// here as unchanged since then.
    pub interfaces: BTreeMap<InterfaceId, SharedInterface>,
}

/// An interface's counters at the last log entry that is known to be committed. The default value describes an
/// interface that was created after that entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SharedInterface {
    /// The interface's watermark.
    pub watermark: Sequence,
    /// The interface's last sequence.
    pub last_sequence: Sequence,
    /// Maps each edited origin to its number of edits.
    pub edits: BTreeMap<Sequence, u16>,
}

impl SharedInterface {
    /// Returns the state that all histories of a forked incarnation certainly share. The point of divergence is
    /// unknown, so everything that the incarnation accepted or edited is treated as possibly uncommitted.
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
            // The interface had no message at the last entry known to be committed. The counters must be 0, because the
            // uncommitted entries may lower the first sequence and then add messages.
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

    /// Caps the receiver position in a `Grant` command at the branch point, for a command in the possibly uncommitted
    /// log tail. Returns true if the position was lowered.
    ///
    /// A receiver may have got that position from a newer leader and presented it to a deposed leader, where it would
    /// acknowledge different messages. Answers need no such cap, because a leader sends only what it has committed.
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

    /// Reduces `interfaces` to those that the possibly uncommitted log tail has changed or created. `state` must be the
    /// state after applying that tail.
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
