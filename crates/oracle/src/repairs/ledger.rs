//! The repair test's independent record of the orders that were sent, exempted from the check, and received. Tracks
//! orders, not Ordo's copies.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

pub(super) const DESTINATIONS: [&str; 2] = ["lis", "archive"];
pub(super) const PATIENTS: u8 = 3;

/// A simulated lab order, which is serialized as the message payload.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Order {
    pub(super) number: usize,
    pub(super) patient: u8,
    /// Number of the operator's edit that produced this version; 0 if the order is unedited.
    pub(super) edit: u32,
    pub(super) is_wrong: bool,
}

impl Order {
    pub(super) fn key(self) -> String {
        format!("P{}", self.patient)
    }

    pub(super) fn payload(self) -> Vec<u8> {
        serde_json::json!(self).to_string().into_bytes()
    }

    /// Returns the destinations to which a correct stage routes the order.
    pub(super) fn route(self) -> &'static [&'static str] {
        if self.number % 5 == 4 {
            &DESTINATIONS[..1]
        } else {
            &DESTINATIONS
        }
    }
}

/// How the stage mishandles an order: it produces wrong contents (`Maps`), rejects or filters the order, routes it
/// wrongly, or sets a wrong key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum InjectedStageFault {
    Maps,
    Fails,
    Filters,
    Reroutes,
    Rekeys,
}

#[derive(Default)]
pub(super) struct RepairLedger {
    pub(super) orders: Vec<Order>,
    /// Maps each message origin to the number of its order.
    pub(super) origins: BTreeMap<u64, usize>,
    /// The numbers of the lab orders that the repair test's current incident affects.
    pub(super) suspects: Range<usize>,
    /// The stage's current fault for each order number, and whether that fault affects only copies.
    pub(super) faults: BTreeMap<usize, (InjectedStageFault, bool)>,
    /// For each (order number, destination), the number of the edit that the receiver must end up with.
    pub(super) edits: BTreeMap<(usize, String), u32>,
    /// The (order number, destination) pairs that are exempt from the repair test's check, because the simulated
    /// operator accepted a difference or a warning.
    accepted: BTreeSet<(usize, String)>,
    /// What the simulated receivers hold: for each (destination, patient), the latest version of each lab order, sorted
    /// by when that version arrived.
    books: BTreeMap<(&'static str, u8), Vec<Order>>,
}

impl RepairLedger {
    pub(super) fn receive(&mut self, destination: &'static str, order: Order) {
        let book = self.books.entry((destination, order.patient)).or_default();
        book.retain(|earlier| earlier.number != order.number);
        book.push(order);
    }

    pub(super) fn order_at(&self, origin: u64) -> Option<Order> {
        Some(self.orders[*self.origins.get(&origin)?])
    }

    pub(super) fn accept(&mut self, origin: u64, destination: &str) {
        if let Some(number) = self.origins.get(&origin) {
            self.accepted.insert((*number, destination.to_owned()));
        }
    }

    /// Exempts all orders of a destination from the repair test's check. Used when Ordo reports a difference without
    /// naming the affected order.
    pub(super) fn accept_all(&mut self, destination: &str) {
        self.accepted
            .extend((0..self.orders.len()).map(|number| (number, destination.to_owned())));
    }

    /// Checks that each receiver has each patient's expected lab orders, in order and with the right contents, ignoring
    /// exempt orders. Returns how many of the checked entries belong to the repair test's current incident.
    pub(super) fn judge(&self) -> Result<usize, String> {
        let mut judged = 0;
        for destination in DESTINATIONS {
            let account = |order: &Order| (order.number, destination.to_owned());
            let counts = |order: &&Order| !self.accepted.contains(&account(order));
            for patient in 0..PATIENTS {
                let meant = self.orders.iter().filter(|order| {
                    order.patient == patient && order.route().contains(&destination)
                });
                let expected: Vec<usize> = meant.filter(counts).map(|order| order.number).collect();
                let book: Vec<&Order> = self
                    .books
                    .get(&(destination, patient))
                    .into_iter()
                    .flatten()
                    .filter(counts)
                    .collect();
                let numbers: Vec<usize> = book.iter().map(|order| order.number).collect();
                if numbers != expected {
                    return Err(format!(
                        "{destination} has the orders {numbers:?} of P{patient} instead of {expected:?}"
                    ));
                }
                for order in book {
                    if order.is_wrong
                        || self
                            .edits
                            .get(&account(order))
                            .is_some_and(|edit| *edit != order.edit)
                    {
                        return Err(format!("{destination} ends with {order:?}"));
                    }
                }
                judged += numbers
                    .iter()
                    .filter(|number| self.suspects.contains(number))
                    .count();
            }
        }
        Ok(judged)
    }
}
