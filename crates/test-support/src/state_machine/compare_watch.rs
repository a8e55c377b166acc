//! A running record of all watch events and operator actions, which is checked against the model and for consistency.

use super::levels;
use super::model::Model;
use super::model_watch::ExpectedEvent;
use super::store::MapStore;
use ordo_core::{AuditHash, FeatureLevel, InterfaceId, Sequence, State, WatchKind};
use std::collections::{BTreeMap, BTreeSet};

/// A summary of the watch events and audit rows so far.
#[derive(Default)]
pub struct WatchAccount {
    /// Delivery counts, keyed by interface and destination name.
    destinations: BTreeMap<(InterfaceId, String), DeliveryTally>,
    /// Origins that were reported as ended and must not be delivered any more, as (interface, destination name,
    /// origin). An empty name stands for all destinations.
    over: BTreeSet<(InterfaceId, String, Sequence)>,
    /// The messages that were reported as failed, as (interface name, sequence).
    failed: BTreeSet<(String, Sequence)>,
    /// The hashes of the audit rows so far, in order.
    actions: Vec<AuditHash>,
}

#[derive(Default)]
struct DeliveryTally {
    last: Sequence,
    delivered: u64,
    skipped: u64,
}

impl WatchAccount {
    /// Records the watch events of `entry`, the entry applied last. Asserts that they are exactly those that the model
    /// expects, and that they do not contradict earlier events.
    pub fn add(&mut self, entry: u64, store: &MapStore, state: &State, model: &Model) {
        let mut stored = store.watch_events(entry);
        for (interface, destination, event) in &stored {
            let message = (interface.clone(), event.sequence);
            match event.kind {
                WatchKind::Failed(_) => {
                    self.failed.insert(message);
                }
                WatchKind::Held => {
                    let failed = self.failed.contains(&message);
                    assert!(failed || !destination.is_empty(), "{event:?}");
                }
                _ => {}
            }
        }
        stored.retain(|(_, _, event)| event.kind != WatchKind::Held);
        for ((_, _, event), expected) in stored.iter_mut().zip(&model.watch_events) {
            if expected.is_resend {
                // Do not compare the id of a resend, because the state may already have forgotten the producer's id.
                event.message_id = expected.event.message_id;
            }
        }
        let expected = model.watch_events.iter().map(|it| {
            let interface = &it.interface_name;
            let destination = &it.destination;
            (interface.clone(), destination.clone(), it.event)
        });
        assert_eq!(
            stored,
            expected.collect::<Vec<_>>(),
            "reported by entry {entry}"
        );
        for reported in &model.watch_events {
            self.assert_no_delivery_after_end(reported, state.level());
            self.end(reported);
        }
        self.counts(state);
        self.actions(store, state, model);
    }

    /// Asserts that a message is never delivered after an event has reported it as lost or done.
    fn assert_no_delivery_after_end(&mut self, reported: &ExpectedEvent, level: FeatureLevel) {
        if reported.is_resend {
            return;
        }
        let of = |name: &str| (reported.interface, name.to_owned(), reported.event.origin);
        if reported.event.kind == WatchKind::Delivered {
            let over = [of(&reported.destination), of("")];
            let over = over.iter().any(|there| self.over.contains(there));
            assert!(!over, "{reported:?} after its end");
        }
        let is_unreliable = level < levels::COPIES_OUTLIVE_DISCARDS
            && reported.event.kind == WatchKind::Discarded
            && reported.event.origin != reported.event.sequence;
        if !reported.event.may_come && !is_unreliable {
            self.over.insert(of(&reported.destination));
        }
    }

    fn end(&mut self, reported: &ExpectedEvent) {
        let is_delivered = match reported.event.kind {
            WatchKind::Delivered => true,
            WatchKind::Skipped(_) => false,
            _ => return,
        };
        let at = (reported.interface, reported.destination.clone());
        let ends = self.destinations.entry(at).or_default();
        assert!(
            ends.last < reported.event.sequence,
            "{reported:?} out of order"
        );
        ends.last = reported.event.sequence;
        if is_delivered {
            ends.delivered += 1;
        }
        if !is_delivered {
            ends.skipped += 1;
        }
    }

    /// Asserts that the watch events add up to each destination's delivered and skipped counters. Drops the tally of a
    /// destination that was removed.
    fn counts(&mut self, state: &State) {
        self.destinations.retain(|(interface, name), ends| {
            let there = state.interface(*interface).and_then(|interface| {
                let number = interface.config.destination_number(name)?;
                interface.destination(number)
            });
            let Some(there) = there else {
                return false;
            };
            let counted = (there.delivered, there.skipped);
            assert_eq!((ends.delivered, ends.skipped), counted, "events of {name}");
            true
        });
    }

    /// Asserts that every operator action has an audit row, and that the hash chain is intact from the last expired row
    /// on.
    fn actions(&mut self, store: &MapStore, state: &State, model: &Model) {
        let chain = state.audit();
        assert_eq!(chain.last, model.actions, "operators' actions");
        if self.actions.len() as u64 == chain.last {
            return;
        }
        let (mut last, mut hash) = chain.anchor();
        if let Some(gone) = last.checked_sub(1) {
            let gone = usize::try_from(gone).expect("small");
            assert_eq!(hash, self.actions[gone], "anchor of the chain");
        }
        for (number, row) in store.audit() {
            assert_eq!(number, last + 1, "number of an action");
            assert_eq!(row.hash, row.hash_after(&hash, number), "{row:?}");
            (last, hash) = (number, row.hash);
            if number > self.actions.len() as u64 {
                self.actions.push(hash);
            }
        }
        assert_eq!((last, hash), (chain.last, chain.hash), "end of the chain");
    }
}
