//! The state of a prefix subscription. Instead of a grant and deliveries, it has ownership of the prefix, and the
//! leader offers it interfaces to deliver.

use super::SubscriptionState;
use ordo_wire::v1::{Offer, ReceiverHabits};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};

/// An ownership change or offer that has not been returned to the prefix subscription's handle yet.
pub(in crate::consumer) enum PrefixNotice {
    Owned(ReceiverHabits),
    StandingBy(String),
    Offer(Offer),
}

#[derive(Default)]
pub(in crate::consumer) struct PrefixState {
    /// True if the most recent notice from any leader said that this consumer owns the prefix.
    pub(super) is_owned: bool,
    /// The latest ownership change, until the handle takes it.
    change: Option<PrefixNotice>,
    offers: VecDeque<Offer>,
    /// The interfaces, by name, whose offer is queued or in use. The value is a later offer that is held back until the
    /// earlier one ends. The leader may offer a destination again before the handler has noticed that its idle
    /// subscription has ended.
    in_use: BTreeMap<String, Option<Offer>>,
}

impl PrefixState {
    pub(in crate::consumer) fn take_notice(&mut self) -> Option<PrefixNotice> {
        self.change
            .take()
            .or_else(|| self.offers.pop_front().map(PrefixNotice::Offer))
    }

    fn add(&mut self, offer: Offer) {
        match self.in_use.entry(offer.interface.clone()) {
            Entry::Occupied(mut earlier) => *earlier.get_mut() = Some(offer),
            Entry::Vacant(free) => {
                free.insert(None);
                self.offers.push_back(offer);
            }
        }
    }
}

impl SubscriptionState {
    pub(in crate::consumer) fn notice(&self, notice: PrefixNotice) {
        let Some(prefix) = &mut self.state().prefix else {
            return;
        };
        match notice {
            PrefixNotice::Offer(offer) => prefix.add(offer),
            PrefixNotice::Owned(habits)
                if prefix.is_owned && habits == ReceiverHabits::default() => {}
            change => {
                prefix.is_owned = matches!(change, PrefixNotice::Owned(_));
                prefix.change = Some(change);
            }
        }
        self.changed.notify_one();
    }

    pub(in crate::consumer) fn offer_ended(&self, interface: &str) {
        if let Some(prefix) = &mut self.state().prefix
            && let Some(later) = prefix.in_use.remove(interface).flatten()
        {
            prefix.add(later);
            self.changed.notify_one();
        }
    }
}
