//! What the subscription to a prefix keeps in place of a grant and its deliveries.

use super::SubscriptionState;
use ordo_wire::v1::{Offer, ReceiverHabits};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};

/// Something that the subscription's handle has not seen yet.
pub(in crate::consumer) enum Notice {
    Owned(ReceiverHabits),
    StandingBy(String),
    Offer(Offer),
}

#[derive(Default)]
pub(in crate::consumer) struct Prefix {
    /// True if the last word of any leader was that this consumer is the owner.
    pub(super) is_owned: bool,
    /// The last change of that.
    change: Option<Notice>,
    offers: VecDeque<Offer>,
    /// The interfaces whose offer is queued or in use, each with a later offer that waits for its end. The leader may offer
    /// a destination again before the handler has noticed that its idle subscription is over.
    in_use: BTreeMap<String, Option<Offer>>,
}

impl Prefix {
    pub(in crate::consumer) fn take_notice(&mut self) -> Option<Notice> {
        self.change
            .take()
            .or_else(|| self.offers.pop_front().map(Notice::Offer))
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
    pub(in crate::consumer) fn notice(&self, notice: Notice) {
        let Some(prefix) = &mut self.state().prefix else {
            return;
        };
        match notice {
            Notice::Offer(offer) => prefix.add(offer),
            Notice::Owned(habits) if prefix.is_owned && habits == ReceiverHabits::default() => {}
            change => {
                prefix.is_owned = matches!(change, Notice::Owned(_));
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
