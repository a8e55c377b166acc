//! Reports the gaps in a search: the messages and interfaces that the search could not examine.

use super::walk::{Visitor, Walk, WalkPosition};
use ordo_core::{Interface, InterfaceId, Sequence};
use ordo_storage::{StateStore, StoreError};
use ordo_wire::status::Failure;
use ordo_wire::v1::{self, SearchGapKind};
use std::sync::Arc;

/// Maximum number of interface names that a response gives as examples of a search gap (messages that could not be
/// examined).
pub(super) const EXAMPLES_MAX: usize = 5;

/// An interface whose expired records may fall within a search's time range, so that the search may have missed
/// messages.
pub(super) struct ExpiredRecords {
    interface: InterfaceId,
    /// The first sequence whose record has not expired.
    first_kept: Sequence,
    from_ms: u64,
}

impl ExpiredRecords {
    /// Returns `None` if the in-memory state already shows that no expired record was accepted at `from_ms` or later.
    pub(super) fn of(interface: &Interface, from_ms: u64) -> Option<Self> {
        let first_kept = interface.forgotten_through.next();
        if first_kept <= interface.first_sequence || latest_ms(interface) < from_ms {
            return None;
        }
        let from_ms = from_ms.saturating_sub(interface.time_disorder_ms());
        let slot = interface.slot(first_kept);
        let is_earlier = slot
            .and_then(|slot| slot.listed_at(first_kept))
            .is_some_and(|at| at.0 < from_ms);
        (!is_earlier).then_some(Self {
            interface: interface.id,
            first_kept,
            from_ms,
        })
    }

    /// Returns true if the expired records may reach into the time range. They do not if even the first retained record
    /// is earlier than the range.
    pub(super) fn reaches_range(&self, store: &StateStore) -> Result<bool, StoreError> {
        if self.from_ms == 0 {
            return Ok(true);
        }
        let record = store.record(self.interface, self.first_kept)?;
        Ok(record
            .and_then(|record| record.listed_at())
            .is_none_or(|at| at.0 >= self.from_ms))
    }
}

/// Returns an upper bound on the times of the interface's messages, or `u64::MAX` if the interface has not recorded the
/// time of its last message.
pub(super) fn latest_ms(interface: &Interface) -> u64 {
    match interface.last_message_at().0 {
        0 => u64::MAX,
        at_ms => at_ms.saturating_add(interface.time_disorder_ms()),
    }
}

/// Adds the interface `name`, with `messages` unexamined messages, to the entry for `kind` in `gaps`.
pub(super) fn add(gaps: &mut Vec<v1::SearchGap>, kind: SearchGapKind, name: &str, messages: u64) {
    let at = gaps.partition_point(|gap| gap.kind() < kind);
    if gaps.get(at).is_none_or(|gap| gap.kind() != kind) {
        let gap = v1::SearchGap {
            kind: kind.into(),
            ..Default::default()
        };
        gaps.insert(at, gap);
    }
    let gap = &mut gaps[at];
    gap.interfaces += 1;
    gap.messages += messages;
    if gap.examples.len() < EXAMPLES_MAX {
        gap.examples.push(name.to_owned());
    }
}

/// Returns a search gap for the interfaces whose expired records may have been accepted at `from_ms` or later.
/// Considers only the interfaces that `walk`, in its first pass over the interfaces, began to search between `from` and
/// its current position.
pub(super) async fn expired_since(
    walk: &mut Walk,
    from: Option<WalkPosition>,
    from_ms: u64,
) -> Result<Vec<v1::SearchGap>, Failure> {
    type Named = (Arc<str>, ExpiredRecords);
    let visit: Visitor<(u64, Vec<Named>)> = |(from_ms, all), interface, visit| {
        if visit.position.after == Sequence::ZERO {
            let expired = ExpiredRecords::of(interface, *from_ms);
            all.extend(expired.map(|expired| (Arc::clone(&interface.name), expired)));
        }
        None
    };
    let next = std::mem::replace(&mut walk.next, from);
    let until = if walk.is_second_pass {
        None
    } else {
        next.clone()
    };
    let is_entered = |name: &Arc<str>| {
        let until = until.as_ref();
        until.is_none_or(|until| (name, Sequence::ZERO) < (&until.name, until.after))
    };
    let mut all = Vec::new();
    while walk
        .next
        .as_ref()
        .is_some_and(|next| is_entered(&next.name))
    {
        let (_, some) = walk.slice((from_ms, Vec::new()), visit).await?;
        all.extend(some.into_iter().filter(|(name, _)| is_entered(name)));
    }
    walk.next = next;
    let read = move |store: &StateStore| {
        let mut gaps = Vec::new();
        for (name, expired) in all {
            if expired.reaches_range(store)? {
                add(&mut gaps, SearchGapKind::RecordsExpired, &name, 0);
            }
        }
        Ok(gaps)
    };
    walk.reader.read_store(read).await
}
