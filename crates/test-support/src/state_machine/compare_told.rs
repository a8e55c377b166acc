//! An account of everything that was told: what became of messages, and what operators did.

use super::model::Model;
use super::model_told::Told;
use super::store::Store;
use ordo_core::{AuditHash, InterfaceId, Sequence, State, WatchKind};
use std::collections::{BTreeMap, BTreeSet};

/// What was told so far.
#[derive(Default)]
pub struct Account {
    /// What each destination was done with, by interface and name.
    destinations: BTreeMap<(InterfaceId, String), Ends>,
    /// Origins of which nothing may be delivered any more, to one destination or, without a name, to any.
    over: BTreeSet<(InterfaceId, String, Sequence)>,
    /// Messages that failed, by the name of their interface.
    failed: BTreeSet<(String, Sequence)>,
    /// Hashes of the operators' actions.
    actions: Vec<AuditHash>,
}

#[derive(Default)]
struct Ends {
    last: Sequence,
    delivered: u64,
    skipped: u64,
}

impl Account {
    /// Adds what an entry told, the last one applied: exactly what the model expects, and nothing that contradicts what
    /// was told before.
    pub fn add(&mut self, entry: u64, store: &Store, state: &State, model: &Model) {
        let mut told = store.told(entry);
        for (interface, destination, event) in &told {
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
        told.retain(|(_, _, event)| event.kind != WatchKind::Held);
        for ((_, _, event), expected) in told.iter_mut().zip(&model.told) {
            if expected.is_resend {
                // The first id may be forgotten by then.
                event.message_id = expected.event.message_id;
            }
        }
        let expected = model.told.iter().map(|told| {
            let (interface, destination) = (&told.interface_name, &told.destination);
            (interface.clone(), destination.clone(), told.event)
        });
        assert_eq!(told, expected.collect::<Vec<_>>(), "told by entry {entry}");
        for told in &model.told {
            self.stays_over(told);
            self.end(told);
        }
        self.counts(state);
        self.actions(store, state, model);
    }

    /// Nobody is told that a message is lost, or done, and gets it later.
    fn stays_over(&mut self, told: &Told) {
        if told.is_resend {
            return;
        }
        let of = |name: &str| (told.interface, name.to_owned(), told.event.origin);
        if told.event.kind == WatchKind::Delivered {
            let over = [of(&told.destination), of("")];
            let over = over.iter().any(|there| self.over.contains(there));
            assert!(!over, "{told:?} after its end");
        }
        if !told.event.may_come {
            self.over.insert(of(&told.destination));
        }
    }

    fn end(&mut self, told: &Told) {
        let is_delivered = match told.event.kind {
            WatchKind::Delivered => true,
            WatchKind::Skipped(_) => false,
            _ => return,
        };
        let at = (told.interface, told.destination.clone());
        let ends = self.destinations.entry(at).or_default();
        assert!(ends.last < told.event.sequence, "{told:?} out of order");
        ends.last = told.event.sequence;
        ends.delivered += u64::from(is_delivered);
        ends.skipped += u64::from(!is_delivered);
    }

    /// What was told adds up to what each destination counts. One that goes takes its counters with it.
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
            assert_eq!((ends.delivered, ends.skipped), counted, "told to {name}");
            true
        });
    }

    /// Every action has its row, and the chain holds from the last row that is gone.
    fn actions(&mut self, store: &Store, state: &State, model: &Model) {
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
