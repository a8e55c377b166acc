//! Decides whether calls repeat a finished multipart order.
//!
//! An order id has several versions after a correction, or after the id was reused. Suppose that version 1 has the
//! items soup and tea, and version 2 has fish and wine. In a new order for soup and wine, each call repeats one of the
//! versions, although the whole order repeats neither. `begin` therefore reopens such an order, and `finish` compares
//! the order as a whole.

use super::fingerprint::OrderCall;
use crate::leader::LeaderView;
use crate::queries::StateReader;
use bytes::Bytes;
use ordo_core::{Interface, Lookup, MessageId, Refusal, Sequence};
use ordo_storage::StateStore;
use ordo_wire::status::Failure;
use ordo_wire::v1::Reason;
use std::collections::BTreeSet;

/// The finished versions of one multipart order id that are still known, in memory or in the store.
pub(super) struct OrderVersions {
    order: MessageId,
    stores_ids: bool,
    /// True if different contents under this id would be accepted as a new message, instead of being refused as a
    /// conflict.
    is_reusable: bool,
    in_memory: Vec<Sequence>,
    /// The sequence and fingerprint of each version, newest first.
    fingerprints: Vec<(Sequence, Bytes)>,
    /// The sequence of the newest version in the store's id index.
    pub(super) newest_stored: Option<Sequence>,
}

impl OrderVersions {
    pub(super) async fn read(
        reader: &StateReader,
        name: &str,
        order: MessageId,
    ) -> Result<Self, Failure> {
        let look = move |interface: &Interface, _: &LeaderView<'_>| {
            (
                interface.id,
                interface.all_of(order),
                interface.config.stores_ids(),
                interface.may_be_corrected(order),
            )
        };
        let (interface, in_memory, stores_ids, may_be_corrected) =
            reader.read_interface(name, true, look).await?;
        let read = move |store: &StateStore| {
            let mut sequences = if stores_ids {
                store.uses_of_id(interface, order)?
            } else {
                BTreeSet::new()
            };
            let newest_stored = sequences.last().copied();
            sequences.extend(&in_memory);
            let mut fingerprints = Vec::new();
            for sequence in sequences.into_iter().rev() {
                fingerprints.push((
                    sequence,
                    store.fingerprint(interface, sequence)?.unwrap_or_default(),
                ));
            }
            Ok(Self {
                order,
                stores_ids,
                is_reusable: may_be_corrected || in_memory.is_empty(),
                in_memory,
                fingerprints,
                newest_stored,
            })
        };
        reader.read_store(read).await
    }

    pub(super) fn are_compared_as_a_whole(&self) -> bool {
        self.fingerprints.len() > 1
    }

    /// Returns the sequence of the multipart order's finished version that `call` repeats, when the order is not open.
    /// Fails if the order is unknown or the call conflicts with it.
    pub(super) fn repeated_by(&self, call: &OrderCall) -> Result<u64, Failure> {
        let order = self.order;
        let Some((Sequence(newest), fingerprint)) = self.fingerprints.first() else {
            return Err(Failure::from(&Refusal::UnknownOrder(order)));
        };
        // A `finish` call without a digest gives only the item count. That cannot distinguish a repeat from a new
        // multipart order whose items differ, and were abandoned or lost in a restore.
        let names_no_contents =
            matches!(call, OrderCall::Finish { sha256, .. } if sha256.is_empty());
        if self.is_reusable && names_no_contents {
            let text = format!(
                "order {order} is not open, and this call may or may not repeat sequence {newest}; begin it again"
            );
            return Err(Failure::new(Reason::UnknownOrder, text));
        }
        // Accept only a version of the multipart order that is in memory, if there is one. The order's other calls may
        // have matched that version, so matching an older one here could acknowledge a mix of both.
        let is_current =
            |sequence: &Sequence| self.in_memory.is_empty() || self.in_memory.contains(sequence);
        if let Some(repeated) = self.find(std::slice::from_ref(call)).filter(is_current) {
            return Ok(repeated.0);
        }
        let difference = call.difference(fingerprint).unwrap_or_default();
        let text = format!(
            "order {order} is finished as sequence {newest}, and {difference}; nothing changed. To correct it, discard its \
             dead letter and begin it again"
        );
        Err(Failure::new(Reason::ConflictingItem, text))
    }

    /// Finds the stored version of a multipart order that all `calls` repeat, for apply's duplicate check. The order's
    /// digest cannot be used for this, because it depends on the arrival order of the items.
    pub(super) fn look_up(&self, calls: &[OrderCall]) -> Lookup {
        match self.find(calls) {
            Some(sequence) => Lookup::Found(sequence),
            None if self.stores_ids => Lookup::Absent,
            None => Lookup::Skipped,
        }
    }

    /// Returns the sequence of the multipart order's newest version that all of `calls` repeat.
    pub(super) fn find(&self, calls: &[OrderCall]) -> Option<Sequence> {
        let (sequence, _) = self.fingerprints.iter().find(|(_, fingerprint)| {
            calls
                .iter()
                .all(|call| call.difference(fingerprint).is_none())
        })?;
        Some(*sequence)
    }
}
